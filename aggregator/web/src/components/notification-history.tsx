/** Explains who was notified of an alert, and why: the aggregator's decisions, in their order. */
import { useState } from "preact/hooks";
import { query } from "../api/client";
import { useData } from "../api/data";
import type {
  Alert,
  AlertNotification,
  AlertNotifications,
  Finding,
  RouteTest,
  Step,
} from "../api/types";
import { duration, moment, plural, visible } from "../format";
import { href } from "../url";
import { Loaded } from "./states";
import "./notification-history.css";

/** The text for each step that did not stop the notification. */
const NOT_APPLIED: Record<string, string> = {
  silence: "not silenced",
  acknowledgement: "not acknowledged",
  inhibition: "not inhibited",
  duplicate: "not a duplicate",
  time_interval: "not muted",
  rate_limit: "below the rate limit",
};

/**
 * Shows why an alert was notified or not, and on request how it would be routed now. If the server
 * has no history of its notifications, only the outcome of the alert is shown.
 */
export function NotificationHistory({ alert, finding }: { alert: Alert; finding: Finding | null }) {
  const history = useData<AlertNotifications>(`/v1/alerts/${alert.id}/notifications`);
  const [isTesting, setTesting] = useState(false);

  return (
    <section>
      <h2>
        {alert.outcome.kind === "notified"
          ? "Notification history"
          : `No notification: ${reason(alert)}`}
        <button
          type="button"
          class="link"
          aria-pressed={isTesting}
          onClick={() => setTesting(!isTesting)}
        >
          Test current routing
        </button>
      </h2>
      {history.error?.status === 404 ? (
        <p class="quiet">{outcomeText(alert)}</p>
      ) : (
        <Loaded data={history}>
          {(value) => <Steps history={value} alert={alert} finding={finding} />}
        </Loaded>
      )}
      {isTesting && <CurrentRouting id={alert.id} />}
    </section>
  );
}

function reason({ outcome }: Alert): string {
  return outcome.kind.replaceAll("_", " ").replace("no route", "no matching route");
}

function outcomeText({ outcome }: Alert): string {
  return outcome.kind === "notified"
    ? `Notified ${outcome.receivers.join(", ")}.`
    : "The aggregator sent no notification for this alert.";
}

/**
 * Lists the checks that an alert passed, the checks that decided about it, and its notifications.
 * Of the deciding checks, a route lets the alert through, and any other one suppresses it.
 */
function Steps({
  history,
  alert,
  finding,
}: {
  history: AlertNotifications;
  alert: Alert;
  finding: Finding | null;
}) {
  // `NOT_APPLIED` has the words for each kind of check that did not stop the alert.
  const passed = history.steps
    .filter(({ decided }) => !decided)
    .map(({ kind }) => NOT_APPLIED[kind] ?? kind);
  const otherAlerts = (finding?.alerts ?? 1) - 1;

  return (
    <ul class="steps">
      {passed.length > 0 && (
        <li>
          <i>✓</i>
          <span>{`${alert.duplicates === 0 ? "New finding" : "Known finding"}: ${passed.join(", ")}`}</span>
        </li>
      )}
      {history.steps
        .filter(({ decided }) => decided)
        .map((step) => (
          <li key={step.kind}>
            <i class={step.kind === "route" ? "" : "off"}>{step.kind === "route" ? "✓" : "–"}</i>
            <Decision step={step} />
          </li>
        ))}
      {history.notifications.map((notification) => (
        <Delivery key={notification.id} notification={notification} alert={alert} />
      ))}
      {otherAlerts > 0 && (
        <li class="quiet">
          <i class="off">–</i>
          <span>{`${plural(otherAlerts, "other alert")} of this finding`}</span>
        </li>
      )}
    </ul>
  );
}

function Decision({ step }: { step: Step }) {
  const by = <b>{visible(step.by)}</b>;
  if (step.kind === "route")
    return step.by ? <span>Routed to {by}</span> : <span>No matching route</span>;
  if (step.kind === "silence") {
    return (
      <span>
        Silenced by {by}, <a href={href("/silences")}>show silences</a>
      </span>
    );
  }
  if (step.kind === "acknowledgement") return <span>Acknowledged by {by}</span>;
  if (step.kind === "time_interval") return <span>Muted by the time interval {by}</span>;
  if (step.kind === "rate_limit") return <span>Rate-limited, included in the summary</span>;
  const verb =
    step.kind === "inhibition" ? "Inhibited by another alert" : "Duplicate of an earlier alert";
  return <span>{step.id ? <a href={href(`/alerts/${step.id}`)}>{verb}</a> : verb}</span>;
}

function Delivery({ notification, alert }: { notification: AlertNotification; alert: Alert }) {
  const { receiver, summary, state, attempts } = notification;
  const last = attempts.at(-1);
  const unfinishedMark = state === "failed" ? "✕" : "…";
  const latency = last?.ended_at ? Date.parse(last.ended_at) - Date.parse(alert.received_at) : null;

  return (
    <li>
      <i class={state === "delivered" ? "" : "off"}>
        {state === "delivered" ? "✓" : unfinishedMark}
      </i>
      <span>
        {state === "delivered" ? "Notified" : `Notification ${state}:`} <b>{visible(receiver)}</b>
        {summary && `, ${visible(summary)}`}
        {last?.error && <code class="bad"> {visible(last.error)}</code>}
      </span>
      <span class="latency">{latency !== null && `after ${latencyText(latency)}`}</span>
    </li>
  );
}

function latencyText(ms: number): string {
  return ms < 10_000 ? `${(ms / 1000).toFixed(2)} s` : duration(ms);
}

function CurrentRouting({ id }: { id: string }) {
  const result = useData<RouteTest>(query("/v1/routes/test", { alert: id }));
  return (
    <Loaded data={result} rows={2}>
      {({ outcome, routes, silences }) => (
        <div class="routing">
          <p>
            With the current configuration: <b>{outcome.replaceAll("_", " ")}</b>
            {silences.length > 0 && `, ${plural(silences.length, "matching silence")}`}
          </p>
          {routes.map((route) => (
            <p key={route.receiver + route.path.join()}>
              <b>{route.receiver}</b>{" "}
              <code>{route.path.filter(Boolean).join(" → ") || "default route"}</code>
              {route.notified_at && <span class="dim"> {moment(route.notified_at)}</span>}
            </p>
          ))}
        </div>
      )}
    </Loaded>
  );
}
