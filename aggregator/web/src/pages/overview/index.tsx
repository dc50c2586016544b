/** The Overview page: alert trends, the triage queue, monitoring coverage and top values. */

import { useData } from "../../api/data";
import type { Facets, Histogram } from "../../api/types";
import { SearchBar, searchPath, selectRange, TimeRange } from "../../components/search-bar";
import { Loader } from "../../components/states";
import { stepTotals, Timeline, toLayers } from "../../components/timeline";
import { equals, withTerm } from "../../condition";
import { count, humanize, plural, sanitize } from "../../format";
import { href, link, param, setParams, sharedParams } from "../../url";
import { Coverage } from "./coverage";
import { Queue } from "./queue";
import { REFRESH_MS } from "./refresh";
import "./overview.css";

const TOP_LISTS = [
  { field: "rule", title: "Top rules" },
  { field: "hostname", title: "Top hosts" },
  { field: "k8smeta.workload.name", title: "Top workloads" },
  // Falco's alerts name the namespace, but not the workload.
  { field: "k8s.ns.name", title: "Top namespaces" },
];
const TOP_VALUES_MAX = 5;

export function OverviewPage() {
  return (
    <>
      <SearchBar hasRange={false} />
      <div class="split overview">
        <main>
          <AlertTimeline />
          <Queue />
        </main>
        <aside class="side">
          <Coverage />
          <TopLists />
        </aside>
      </div>
    </>
  );
}

/** Returns the user's condition, limited to unsilenced alerts unless the URL asks for all. */
function shownAlerts(): string {
  return param("silenced") ? param("q") : withTerm(param("q"), "outcome != silenced");
}

/** Returns a link to the alerts that are counted on this page and match `term`. */
function filteredAlertsHref(term: string): string {
  return href(
    link("/alerts", { ...sharedParams(), by: "alert", q: withTerm(shownAlerts(), term) }),
  );
}

function SilencedToggle() {
  const condition = withTerm(param("q"), "outcome = silenced");
  const { value } = useData<Histogram>(
    searchPath("/histogram", { condition, steps: 1 }),
    REFRESH_MS,
  );
  const silenced = value ? stepTotals(value).reduce((sum, alerts) => sum + alerts, 0) : 0;
  if (silenced === 0) return null;

  const isIncluded = param("silenced") !== "";
  return (
    <button
      type="button"
      class="link"
      onClick={() => setParams({ silenced: isIncluded ? null : "1" })}
    >
      {isIncluded ? "Hide" : "Show"} {count(silenced)} silenced
    </button>
  );
}

/** Charts alerts over time by priority. Each legend entry links to the matching alerts. */
function AlertTimeline() {
  // With the default 24-hour range, each of the 144 bars covers ten minutes.
  const histogram = useData<Histogram>(
    searchPath("/histogram", { condition: shownAlerts(), steps: 144, baseline: true }),
    REFRESH_MS,
  );

  return (
    <figure class="over-time">
      <Loader data={histogram} rows={3}>
        {(value) => {
          const layers = toLayers(value);
          const total = layers.reduce((sum, layer) => sum + layer.total, 0);
          return (
            <>
              <figcaption>
                <h2>
                  {!value.complete && "At least "}
                  {plural(total, "alert")}
                </h2>
                <SilencedToggle />
                {value.baseline && (
                  <span class="dim only-wide">dashed line: median for the time of day</span>
                )}
                <span class="legend">
                  {layers.map((layer) => (
                    <a
                      key={layer.name}
                      class={layer.name}
                      href={filteredAlertsHref(`priority in (${layer.priorities.join(", ")})`)}
                    >
                      {layer.name === "informational" ? "Info, debug" : humanize(layer.name)}{" "}
                      {count(layer.total)}
                    </a>
                  ))}
                </span>
                <TimeRange />
              </figcaption>
              <Timeline histogram={value} height={64} onSelect={selectRange} />
            </>
          );
        }}
      </Loader>
    </figure>
  );
}

/** Lists the values with the most alerts. The `<i>` element draws each count as a bar. */
function TopLists() {
  const fields = TOP_LISTS.map(({ field }) => field);
  const facets = useData<Facets>(
    searchPath("/facets", { condition: shownAlerts(), field: fields, top: TOP_VALUES_MAX + 1 }),
    REFRESH_MS,
  );

  return (
    <Loader data={facets}>
      {(value) =>
        TOP_LISTS.map(({ field, title }, index) => {
          // Alerts without the field are counted under an empty value.
          const values = value.facets[index]?.values.filter((item) => item.value) ?? [];
          const max = values[0]?.alerts;
          if (!max) return null;

          return (
            <section key={field}>
              <h2>{title}</h2>
              <ul class="top-values">
                {values.slice(0, TOP_VALUES_MAX).map(({ value, alerts }) => (
                  <li key={value}>
                    <a href={filteredAlertsHref(equals(field, value))}>{sanitize(value)}</a>
                    <span>{count(alerts)}</span>
                    <i style={{ width: `${(100 * alerts) / max}%` }} />
                  </li>
                ))}
              </ul>
            </section>
          );
        })
      }
    </Loader>
  );
}
