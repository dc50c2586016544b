/** Previews the alerts and open incidents that a silence would match. */
import type { Data } from "../../api/data";
import type { Preview as PreviewType } from "../../api/types";
import { Loader, Notice } from "../../components/states";
import { Timeline } from "../../components/timeline";
import { count, plural, sanitize } from "../../format";
import { href, incidentUrl, param } from "../../url";

const SHOWN_MAX = 5;

/**
 * The preview covers the last 24 hours and ignores any recurrence schedule. `resources` and
 * `open_incidents` are totals, and the `top_` lists are truncated.
 */
export function Preview({ preview }: { preview: Data<PreviewType> }) {
  return (
    <section class="preview">
      <Loader data={preview}>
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
              {plural(alerts, "alert")} in the last 24 hours
              {param("every") && ", ignoring the schedule"}
            </h3>
            <p class="quiet">
              {plural(notified, "alert")} triggered a notification
              {notified > 0 && ` to ${formatReceivers(receivers)}`}.
            </p>
            {warnings.map((warning) => (
              <p key={warning} class="warn">
                {sanitize(warning)}
              </p>
            ))}
            {alerts > 0 && <Timeline histogram={histogram} height={56} />}
            <dl class="facts">
              {top_resources.slice(0, SHOWN_MAX).map((resource) => (
                <>
                  <dt>{sanitize(resource.resource)}</dt>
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
                  <b>Matches alerts in {plural(open_incidents, "open incident")}:</b>{" "}
                  {top_incidents.slice(0, SHOWN_MAX).map((incident, index) => (
                    <>
                      {index > 0 && "; "}
                      <a href={href(incidentUrl(incident.id))}>{sanitize(incident.name)}</a>
                    </>
                  ))}
                </p>
              </Notice>
            )}
          </>
        )}
      </Loader>
    </section>
  );
}

/** Lists receivers by descending alert count: `pager (12), mail (3)`. */
function formatReceivers(receivers: PreviewType["receivers"]): string {
  const entries = Object.entries(receivers).sort(([, left], [, right]) => right - left);
  return entries.map(([name, alerts]) => `${sanitize(name)} (${count(alerts)})`).join(", ");
}
