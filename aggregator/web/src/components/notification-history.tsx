/** Explains step by step which receivers were notified about an alert, and why. */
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
import { duration, plural, sanitize, shortTime } from "../format";
import { href } from "../url";
import { Loader } from "./states";
import "./notification-history.css";

/** Labels for the steps that didn't suppress the notification. */
const PASSED_LABELS: Record<string, string> = {
  silence: "not silenced",
  acknowledgment: "not acknowledged",
  inhibition: "not inhibited",
  duplicate: "not a duplicate",
  time_interval: "not muted",
  rate_limit: "below the rate limit",
};

/**
 * Shows why an alert did or didn't trigger a notification, and optionally how it would be routed
 * now. Falls back to the alert's outcome if the server has no notification history for it.
 */
export function NotificationHistory({ alert, finding }: { alert: Alert; finding: Finding | null }) {
  const history = useData<AlertNotifications>(`/v1/alerts/${alert.id}/notifications`);
  const [isTesting, setTesting] = useState(false);

  return (
    <section>
      <h2>
        {alert.outcome.kind === "notified"
          ? "Notification history"
          : `No notification: ${suppressionReason(alert)}`}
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
        <Loader data={history}>
          {(value) => <Steps history={value} alert={alert} finding={finding} />}
        </Loader>
      )}
      {isTesting && <CurrentRouting id={alert.id} />}
    </section>
  );
}

function suppressionReason({ outcome }: Alert): string {
  return outcome.kind.replaceAll("_", " ").replace("no route", "no matching route");
}

function outcomeText({ outcome }: Alert): string {
  return outcome.kind === "notified"
    ? `Notified ${outcome.receivers.join(", ")}.`
    : "No notification was sent for this alert.";
}

/**
 * Lists the steps that an alert passed, the steps that decided its outcome, and its notifications.
 * Except for routing, a step that decides the outcome always suppresses the notification.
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
  const passed = history.steps
    .filter(({ decided }) => !decided)
    .map(({ kind }) => PASSED_LABELS[kind] ?? kind);
  const otherAlerts = (finding?.alerts ?? 1) - 1;

  return (
    <ul class="steps">
      {passed.length > 0 && (
        <li>
          <i>✓</i>
          <span>{`${alert.duplicates === 0 ? "First of its kind" : "Repeat"}: ${passed.join(", ")}`}</span>
        </li>
      )}
      {history.steps
        .filter(({ decided }) => decided)
        .map((step) => (
          <li key={step.kind}>
            <i class={step.kind === "route" ? "" : "off"}>{step.kind === "route" ? "✓" : "–"}</i>
            <DecidingStep step={step} />
          </li>
        ))}
      {history.notifications.map((notification) => (
        <Delivery key={notification.id} notification={notification} alert={alert} />
      ))}
      {otherAlerts > 0 && (
        <li class="quiet">
          <i class="off">–</i>
          <span>{`${plural(otherAlerts, "other alert")} like this one`}</span>
        </li>
      )}
    </ul>
  );
}

function DecidingStep({ step }: { step: Step }) {
  const by = <b>{sanitize(step.by)}</b>;
  if (step.kind === "route")
    return step.by ? <span>Routed to {by}</span> : <span>No matching route</span>;
  if (step.kind === "silence") {
    return (
      <span>
        Silenced by {by}. <a href={href("/silences")}>View silences</a>
      </span>
    );
  }
  if (step.kind === "acknowledgment") return <span>Acknowledged by {by}</span>;
  if (step.kind === "time_interval") return <span>Muted by time interval {by}</span>;
  if (step.kind === "rate_limit") return <span>Rate-limited, included in the summary</span>;
  const label =
    step.kind === "inhibition" ? "Inhibited by another alert" : "Duplicate of an earlier alert";
  return <span>{step.id ? <a href={href(`/alerts/${step.id}`)}>{label}</a> : label}</span>;
}

function Delivery({ notification, alert }: { notification: AlertNotification; alert: Alert }) {
  const { receiver, summary, state, attempts } = notification;
  const lastAttempt = attempts.at(-1);
  const undeliveredIcon = state === "failed" ? "✕" : "…";
  const latency = lastAttempt?.ended_at
    ? Date.parse(lastAttempt.ended_at) - Date.parse(alert.received_at)
    : null;

  return (
    <li>
      <i class={state === "delivered" ? "" : "off"}>
        {state === "delivered" ? "✓" : undeliveredIcon}
      </i>
      <span>
        {state === "delivered" ? "Notified" : `Notification ${state}:`} <b>{sanitize(receiver)}</b>
        {summary && `, ${sanitize(summary)}`}
        {lastAttempt?.error && <code class="bad"> {sanitize(lastAttempt.error)}</code>}
      </span>
      <span class="latency">{latency !== null && `after ${latencyText(latency)}`}</span>
    </li>
  );
}

function latencyText(ms: number): string {
  return ms < 10_000 ? `${(ms / 1000).toFixed(2)}s` : duration(ms);
}

function CurrentRouting({ id }: { id: string }) {
  const result = useData<RouteTest>(query("/v1/routes/test", { alert: id }));
  return (
    <Loader data={result} rows={2}>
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
              {route.notified_at && <span class="dim"> {shortTime(route.notified_at)}</span>}
            </p>
          ))}
        </div>
      )}
    </Loader>
  );
}
