/** The facet sidebar, which offers the top values of common alert fields as filters. */
import { useData } from "../api/data";
import type { Facet, Facets as FacetsType } from "../api/types";
import { equals, excludes, withTerm } from "../condition";
import { count, humanize, sanitize } from "../format";
import { param, setParams } from "../url";
import { searchPath } from "./search-bar";
import { Loader } from "./states";
import "./facets.css";

const TITLES: Record<string, string> = {
  rule: "Rule",
  hostname: "Host",
  "proc.pname": "Parent process",
  "user.loginname": "Login user",
  "k8s.ns.name": "Namespace",
  "proc.name": "Program",
  tactic: "Attack stage",
};
const REFRESH_MS = 30_000;
const FACETS_MAX = 5;

export function Facets() {
  const facets = useData<FacetsType>(
    searchPath("/facets", { field: Object.keys(TITLES), top: 5 }),
    REFRESH_MS,
  );
  // The condition field already reports invalid conditions.
  if (facets.error?.status === 404 || facets.error?.status === 400) return null;

  return (
    <section class="facets" aria-label="Top values">
      <Loader data={facets} rows={12}>
        {(value) =>
          topFacets(value).map((facet) => (
            <FacetValues key={facet.field} facet={facet} total={value.alerts} />
          ))
        }
      </Loader>
    </section>
  );
}

/**
 * Picks the best filters: the fields whose top values cover the most alerts. Fields with only one
 * value are skipped.
 */
function topFacets({ facets, alerts }: FacetsType): Facet[] {
  const coverage = (facet: Facet) =>
    facet.values.reduce((sum, value) => sum + value.alerts, 0) / Math.max(1, alerts);
  return facets
    .filter((facet) => facet.distinct > 1)
    .sort((left, right) => coverage(right) - coverage(left))
    .slice(0, FACETS_MAX);
}

/**
 * Lists a field's values with their counts and filter buttons. The `<i>` element draws each value's
 * share of `total` as a bar.
 */
function FacetValues({ facet, total }: { facet: Facet; total: number }) {
  const addFilter = (term: string) => setParams({ q: withTerm(param("q"), term), open: null });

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
              title={sanitize(value)}
              onClick={() => addFilter(equals(facet.field, value))}
            >
              {(facet.field === "tactic" ? humanize(value) : sanitize(value)) || "none"}
            </button>
            <button
              type="button"
              class="link exclude"
              aria-label={`Exclude ${value}`}
              onClick={() => addFilter(excludes(facet.field, value))}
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
