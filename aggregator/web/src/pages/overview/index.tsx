/** The start page: the queue of decisions, a chart of the alerts, and the state of monitoring. */

import { type Data, useData } from "../../api/data";
import type { Facets, Histogram } from "../../api/types";
import { alertsPath, SearchBar, selectRange, TimeRange } from "../../components/search-bar";
import { Loaded } from "../../components/states";
import { layersOf, Timeline } from "../../components/timeline";
import { equals, withTerm } from "../../condition";
import { count, plural, title, visible } from "../../format";
import { href, link, param, sharedParams } from "../../url";
import { Coverage } from "./coverage";
import { Queue } from "./queue";
import { REFRESH_MS } from "./refresh";
import "./overview.css";

export function OverviewPage() {
  const facets = useData<Facets>(alertsPath("/facets", { field: "rule", top: 8 }), REFRESH_MS);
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

/** Returns a link to the alerts that match the current condition and also `term`. */
function alertsWith(term: string): string {
  return href(link("/alerts", { ...sharedParams(), by: "alert", q: withTerm(param("q"), term) }));
}

/**
 * The chart of alerts over time. Each layer is one class of priorities, and its entry in the legend
 * links to those alerts.
 */
function AlertTimeline() {
  // For the default range of 24 h, each of the 144 bars stands for ten minutes.
  const histogram = useData<Histogram>(
    alertsPath("/histogram", { steps: 144, baseline: true }),
    REFRESH_MS,
  );

  return (
    <figure class="over-time">
      <Loaded data={histogram} rows={3}>
        {(value) => {
          const layers = layersOf(value);
          const total = layers.reduce((sum, layer) => sum + layer.total, 0);
          return (
            <>
              <figcaption>
                <h2>
                  {!value.complete && "At least "}
                  {plural(total, "alert")}
                </h2>
                {value.baseline && (
                  <span class="dim only-wide">dashed: median for this hour of the day</span>
                )}
                <span class="legend">
                  {layers.map((layer) => (
                    <a
                      key={layer.name}
                      class={layer.name}
                      href={alertsWith(`priority in (${layer.priorities.join(", ")})`)}
                    >
                      {layer.name === "informational" ? "Info, debug" : title(layer.name)}{" "}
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
      </Loaded>
    </figure>
  );
}

/** Lists the rules with the most alerts. The `<i>` element is a bar for each count. */
function NoisiestRules({ facets }: { facets: Data<Facets> }) {
  return (
    <section>
      <h2>
        Noisiest rules <span class="dim">in the time range of the chart</span>
      </h2>
      <Loaded data={facets}>
        {({ facets }) => {
          // The only facet is that of the rules, with the most frequent rule first.
          const rules = facets[0]?.values ?? [];
          const most = rules[0]?.alerts ?? 1;
          return (
            <ul class="noisiest">
              {rules.map(({ value, alerts }) => (
                <li key={value}>
                  <a href={alertsWith(equals("rule", value))}>{visible(value)}</a>
                  <span>{count(alerts)}</span>
                  <i style={{ width: `${(100 * alerts) / most}%` }} />
                </li>
              ))}
              {rules.length === 0 && <li class="dim">No alerts in this time range</li>}
            </ul>
          );
        }}
      </Loaded>
    </section>
  );
}
