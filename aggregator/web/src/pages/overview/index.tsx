/** The Overview page: the triage queue, an alert chart and monitoring coverage. */

import { type Data, useData } from "../../api/data";
import type { Facets, Histogram } from "../../api/types";
import { SearchBar, searchPath, selectRange, TimeRange } from "../../components/search-bar";
import { Loader } from "../../components/states";
import { Timeline, toLayers } from "../../components/timeline";
import { equals, withTerm } from "../../condition";
import { count, humanize, plural, sanitize } from "../../format";
import { href, link, param, sharedParams } from "../../url";
import { Coverage } from "./coverage";
import { Queue } from "./queue";
import { REFRESH_MS } from "./refresh";
import "./overview.css";

export function OverviewPage() {
  const facets = useData<Facets>(searchPath("/facets", { field: "rule", top: 8 }), REFRESH_MS);
  return (
    <>
      <SearchBar hasRange={false} />
      <div class="split overview">
        <main>
          <Queue />
          <AlertTimeline />
        </main>
        <aside class="side">
          <Coverage />
          <NoisiestRules facets={facets} />
        </aside>
      </div>
    </>
  );
}

/** Returns a link to the alerts that match both the current condition and `term`. */
function filteredAlertsHref(term: string): string {
  return href(link("/alerts", { ...sharedParams(), by: "alert", q: withTerm(param("q"), term) }));
}

/** Charts alerts over time by priority. Each legend entry links to the matching alerts. */
function AlertTimeline() {
  // With the default 24-hour range, each of the 144 bars covers ten minutes.
  const histogram = useData<Histogram>(
    searchPath("/histogram", { steps: 144, baseline: true }),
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
              <Timeline histogram={value} height={84} onSelect={selectRange} />
            </>
          );
        }}
      </Loader>
    </figure>
  );
}

/** Lists the rules with the most alerts. The `<i>` element draws each count as a bar. */
function NoisiestRules({ facets }: { facets: Data<Facets> }) {
  return (
    <section>
      <h2>
        Noisiest rules <span class="dim">in the selected time range</span>
      </h2>
      <Loader data={facets}>
        {({ facets }) => {
          // Only the rule facet was requested. Its values are sorted by count, descending.
          const rules = facets[0]?.values ?? [];
          const max = rules[0]?.alerts ?? 1;
          return (
            <ul class="noisiest">
              {rules.map(({ value, alerts }) => (
                <li key={value}>
                  <a href={filteredAlertsHref(equals("rule", value))}>{sanitize(value)}</a>
                  <span>{count(alerts)}</span>
                  <i style={{ width: `${(100 * alerts) / max}%` }} />
                </li>
              ))}
              {rules.length === 0 && <li class="dim">No alerts in this time range</li>}
            </ul>
          );
        }}
      </Loader>
    </section>
  );
}
