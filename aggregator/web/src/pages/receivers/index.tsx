/** The Receivers page: delivery health, routes, configuration versions and dead letters. */
import { useState } from "preact/hooks";
import { change } from "../../api/client";
import { useData } from "../../api/data";
import { missingPermission } from "../../api/session";
import type { Notifications, Receiver, Receivers, ReceiverTest } from "../../api/types";
import { Sparkline } from "../../components/sparkline";
import { Loader } from "../../components/states";
import { age, count, plural, sanitize, shortTime } from "../../format";
import { href, link, path } from "../../url";
import { ConfigVersions } from "./config-versions";
import { DeadLetters, resend } from "./dead-letters";
import { RouteTest } from "./route-test";
import { Routes } from "./routes";
import { isFailing } from "./state";
import "./receivers.css";

const REFRESH_MS = 10_000;

/** A receiver's details are expanded if it's failing or named in the URL path. */
export function ReceiversPage() {
  const receivers = useData<Receivers>("/v1/receivers", REFRESH_MS);
  const all = receivers.value?.receivers ?? [];
  const healthy = all.filter((receiver) => !isFailing(receiver)).length;
  const pendingCount = all.reduce((sum, { pending }) => sum + pending, 0);
  const selected = path.value.slice("/receivers/".length);

  return (
    <main class="page receivers">
      <div class="page-head">
        <h1>
          {receivers.value
            ? `${healthy} of ${plural(all.length, "receiver")} healthy`
            : "Receivers"}
        </h1>
        <span class="dim">{plural(pendingCount, "notification")} pending</span>
      </div>
      <Loader data={receivers}>
        {({ receivers: list }) => (
          <table>
            <thead>
              <tr>
                <th class="state">State</th>
                <th class="name">Receiver</th>
                <th class="kind only-wide">Type</th>
                <th class="only-wide">Address</th>
                <th class="num pending">Pending</th>
                <th class="oldest only-wide">Oldest</th>
                <th class="trend only-wide">Last 24h</th>
                <th class="num delivered only-wide">Delivered</th>
                <th class="num latency only-wide">Latency p99</th>
                <th class="only-wide">Last error</th>
                <th class="num test">
                  <span class="sr-only">Action</span>
                </th>
              </tr>
            </thead>
            <tbody>
              {list.map((receiver) => (
                <ReceiverRow
                  key={receiver.name}
                  receiver={receiver}
                  isOpen={isFailing(receiver) || receiver.name === selected}
                />
              ))}
            </tbody>
          </table>
        )}
      </Loader>
      <div class="columns">
        <div>
          <Routes />
          <RouteTest />
          <ConfigVersions />
        </div>
        <DeadLetters />
      </div>
    </main>
  );
}

/**
 * A receiver row, followed by optional test result and details rows. Archives store every alert
 * instead of receiving notifications, so they have no trend or test button.
 */
function ReceiverRow({ receiver, isOpen }: { receiver: Receiver; isOpen: boolean }) {
  const isUnhealthy = isFailing(receiver);
  const isArchive = receiver.mode === "archive";

  const deniedReason = missingPermission("manage_notifications");
  const [test, setTest] = useState<ReceiverTest | "running" | null>(null);

  const sendTest = async () => {
    setTest("running");
    setTest(
      await change<ReceiverTest>("test the receiver", "POST", `${receiverPath(receiver)}/test`, {}),
    );
  };

  return (
    <>
      <tr data-open={isOpen || test !== null}>
        <td class={isUnhealthy ? "bad" : "good"}>
          {isUnhealthy ? `✕ ${receiver.health?.state}` : "✓ OK"}
        </td>
        <td>
          <a class="name" href={href(link(`/receivers/${receiver.name}`, {}))}>
            {sanitize(receiver.name)}
          </a>
        </td>
        <td class="quiet only-wide">{receiver.kind}</td>
        <td class="quiet only-wide" title={receiver.target}>
          {sanitize(receiver.target)}
        </td>
        <td class="num">{count(receiver.pending + receiver.sending)}</td>
        <td class="quiet only-wide">{receiver.oldest_at && age(receiver.oldest_at)}</td>
        <td class="only-wide">{!isArchive && <Sparkline values={receiver.trend} />}</td>
        <td
          class="num only-wide"
          title={isArchive ? "Since the archive was added" : "In the last 24 hours"}
        >
          {count(isArchive ? receiver.archived : receiver.delivered)}
        </td>
        <td class="num quiet only-wide">
          {receiver.latency_p99_ms !== null && `${(receiver.latency_p99_ms / 1000).toFixed(2)}s`}
        </td>
        <td
          class={`mono only-wide ${isUnhealthy ? "bad" : "dim"}`}
          title={receiver.last_error ?? ""}
        >
          {receiver.last_error && sanitize(receiver.last_error)}
        </td>
        <td class="num">
          {!isArchive && (
            <button
              type="button"
              class="link"
              disabled={deniedReason !== undefined || test === "running"}
              title={deniedReason ?? "Send a test notification"}
              onClick={sendTest}
            >
              Test
            </button>
          )}
        </td>
      </tr>
      {test !== null && (
        <tr class="details-row">
          <td />
          <td colSpan={10} role="status">
            <TestResult test={test} />
          </td>
        </tr>
      )}
      {isOpen && (
        <tr class="details-row">
          <td />
          <td colSpan={10}>
            <ReceiverDetails receiver={receiver} />
          </td>
        </tr>
      )}
    </>
  );
}

const receiverPath = ({ name }: Receiver) => `/v1/receivers/${encodeURIComponent(name)}`;

function TestResult({ test }: { test: ReceiverTest | "running" }) {
  if (test === "running") return <span class="quiet">Sending a test notification…</span>;
  return (
    <>
      {test.members.map((result) => (
        <div key={result.member}>
          <MemberResult result={result} />
        </div>
      ))}
    </>
  );
}

function MemberResult({ result }: { result: ReceiverTest["members"][number] }) {
  const { member, delivered, skipped, duration_ms, reference, error } = result;
  if (skipped) {
    return (
      <span class="quiet">
        Not tested on {sanitize(member)}: {sanitize(error ?? "")}
      </span>
    );
  }
  if (!delivered) {
    return (
      <>
        <b class="bad">Test failed</b> after {count(duration_ms)} ms on {sanitize(member)}:{" "}
        <code>{sanitize(error ?? "")}</code>
      </>
    );
  }
  return (
    <>
      <b class="good">Test delivered</b> by {sanitize(member)} in {count(duration_ms)} ms
      {reference && ` as ${sanitize(reference)}`}
    </>
  );
}

/**
 * Shows a receiver's last error and first five pending notifications, and counts the delivery
 * attempts made by the member that serves the UI.
 */
function ReceiverDetails({ receiver }: { receiver: Receiver }) {
  const pending = useData<Notifications>(
    `/v1/notifications?receiver=${encodeURIComponent(receiver.name)}`,
    REFRESH_MS,
  );
  const { local_attempts, last_error, last_error_at } = receiver;
  const deniedReason = missingPermission("manage_notifications");

  return (
    <div class="details">
      <dl class="facts">
        <dt>Delivered by this member</dt>
        <dd>{count(local_attempts.delivered)}</dd>
        <dt>Retryable failures</dt>
        <dd>{count(local_attempts.retryable)}</dd>
        <dt>Permanent failures</dt>
        <dd>{count(local_attempts.permanent)}</dd>
      </dl>
      <div class="pending">
        {last_error && (
          <p>
            <span class="dim">{last_error_at && shortTime(last_error_at)}</span>{" "}
            <code>{sanitize(last_error)}</code>
          </p>
        )}
        {pending.value?.notifications
          .filter(({ state }) => state === "pending")
          .slice(0, 5)
          .map((notification) => (
            <p key={notification.id}>
              {sanitize(notification.summary)}{" "}
              <span class="dim">{`${plural(notification.attempts, "attempt")}, next ${shortTime(notification.at)}`}</span>
            </p>
          ))}
        {isFailing(receiver) && (
          <>
            <p class="quiet">
              Pending notifications are retried for up to 24 hours, then become dead letters.
            </p>
            <button
              type="button"
              class="main"
              disabled={deniedReason !== undefined}
              title={deniedReason}
              onClick={() => resend({ receiver: receiver.name })}
            >
              Retry now and resend dead letters
            </button>
          </>
        )}
      </div>
    </div>
  );
}
