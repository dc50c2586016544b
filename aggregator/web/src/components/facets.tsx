/** The facets beside the list of alerts: the most frequent values of a few fields, as filters. */
import { useData } from "../api/data";
import type { Facet, Facets as FacetsType } from "../api/types";
import { equals, excludes, withTerm } from "../condition";
import { count, title, visible } from "../format";
import { param, setParams } from "../url";
import { alertsPath } from "./search-bar";
import { Loaded } from "./states";
import "./facets.css";

const TITLES: Record<string, string> = {
  rule: "Rule",
  hostname: "Host",
  "proc.pname": "Parent process",
  "user.loginname": "Login user",
  "k8s.ns.name": "Namespace",
  "proc.name": "Program",
  tactic: "Tactic",
};
const REFRESH_MS = 30_000;
const SHOWN_MAX = 5;

export function Facets() {
  const facets = useData<FacetsType>(
    alertsPath("/facets", { field: Object.keys(TITLES), top: 5 }),
    REFRESH_MS,
  );
  // The condition field shows why a condition is invalid.
  if (facets.error?.status === 404 || facets.error?.status === 400) return null;

  return (
    <section class="facets" aria-label="Most frequent values">
      <Loaded data={facets} rows={12}>
        {(value) =>
          mostUseful(value).map((facet) => (
            <Values key={facet.field} facet={facet} total={value.alerts} />
          ))
        }
      </Loaded>
    </section>
  );
}

/** Selects the fields that filter best: those that most alerts have, with more than one value. */
function mostUseful({ facets, alerts }: FacetsType): Facet[] {
  const coverage = (facet: Facet) =>
    facet.values.reduce((sum, value) => sum + value.alerts, 0) / Math.max(1, alerts);
  return facets
    .filter((facet) => facet.distinct > 1)
    .sort((left, right) => coverage(right) - coverage(left))
    .slice(0, SHOWN_MAX);
}

/**
 * Lists the values of one field with their counts. A click filters by a value or excludes it. The
 * `<i>` element is a bar for the value's share of all `total` alerts.
 */
function Values({ facet, total }: { facet: Facet; total: number }) {
  // Adds a term to the search condition, `q` in the URL, and closes the opened alert.
  const apply = (term: string) => setParams({ q: withTerm(param("q"), term), open: null });

  return (
    <section>
      <h2>
        {TITLES[facet.field] ?? facet.field} <span class="dim">{count(facet.distinct)}</span>
      </h2>
      <ul>
        {facet.values.map(({ value, alerts }) => (
          <li key={value}>
            <button
              type="button"
              class="link value"
              title={visible(value)}
              onClick={() => apply(equals(facet.field, value))}
            >
              {(facet.field === "tactic" ? title(value) : visible(value)) || "none"}
            </button>
            <button
              type="button"
              class="link exclude"
              aria-label={`Exclude ${value}`}
              onClick={() => apply(excludes(facet.field, value))}
            >
              exclude
            </button>
            <span class="num">{count(alerts)}</span>
            <i style={{ width: `${(100 * alerts) / Math.max(1, total)}%` }} />
          </li>
        ))}
      </ul>
    </section>
  );
}
