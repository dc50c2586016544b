/** Which alerts and open incidents a silence would match. */
import type { Data } from "../../api/data";
import type { Preview as PreviewType } from "../../api/types";
import { Loaded, Notice } from "../../components/states";
import { Timeline } from "../../components/timeline";
import { count, plural, visible } from "../../format";
import { href, incidentUrl, param } from "../../url";

const SHOWN_MAX = 5;

/**
 * Shows what a silence would have matched in the last 24 h. The times of a recurring silence
 * (`every` in the URL) are not considered. `resources` and `open_incidents` are counts, and the
 * `top_` lists have their first entries.
 */
export function Preview({ preview }: { preview: Data<PreviewType> }) {
  return (
    <section class="preview">
      <Loaded data={preview}>
        {({
          alerts,
          notified,
          receivers,
          complete,
          histogram,
          resources,
          top_resources,
          open_incidents,
          top_incidents,
          warnings,
        }) => (
          <>
            <h3>
              Preview: matches {!complete && "at least "}
              {plural(alerts, "alert")} in the last 24 h
              {param("every") && ", at any time of the day"}
            </h3>
            <p class="quiet">
              {count(notified)} of them triggered a notification
              {notified > 0 && ` to ${list(receivers)}`}.
            </p>
            {warnings.map((warning) => (
              <p key={warning} class="warn">
                {visible(warning)}
              </p>
            ))}
            {alerts > 0 && <Timeline histogram={histogram} height={56} />}
            <dl class="facts">
              {top_resources.slice(0, SHOWN_MAX).map((resource) => (
                <>
                  <dt>{visible(resource.resource)}</dt>
                  <dd>{count(resource.alerts)}</dd>
                </>
              ))}
            </dl>
            {resources > SHOWN_MAX && (
              <p class="dim">and {plural(resources - SHOWN_MAX, "more resource")}</p>
            )}
            {open_incidents > 0 && (
              <Notice kind="critical">
                <p>
                  <b>Matches alerts of {plural(open_incidents, "open incident")}:</b>{" "}
                  {top_incidents.slice(0, SHOWN_MAX).map((incident, index) => (
                    <>
                      {index > 0 && "; "}
                      <a href={href(incidentUrl(incident.id))}>{visible(incident.name)}</a>
                    </>
                  ))}
                </p>
              </Notice>
            )}
          </>
        )}
      </Loaded>
    </section>
  );
}

/** Lists receivers with their numbers of alerts, the highest first: `pager (12), mail (3)`. */
function list(receivers: PreviewType["receivers"]): string {
  const entries = Object.entries(receivers).sort(([, left], [, right]) => right - left);
  return entries.map(([name, alerts]) => `${visible(name)} (${count(alerts)})`).join(", ");
}
