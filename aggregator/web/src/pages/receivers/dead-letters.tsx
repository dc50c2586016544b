/** Undeliverable notifications and archive alerts, with actions to resend or discard them. */
import { change } from "../../api/client";
import { useData } from "../../api/data";
import { missingPermission } from "../../api/session";
import type { DeadLetter, DeadLetters as List } from "../../api/types";
import { Loader } from "../../components/states";
import { count, plural, sanitize, shortTime } from "../../format";
import { href } from "../../url";

const REFRESH_MS = 10_000;
const SHOWN_MAX = 100;

type Selection = { all: true } | { receiver: string; ids?: string[] };

export const resend = (selection: Selection) =>
  change("resend dead letters", "POST", "/v1/dead-letters/resend", selection);

export function DeadLetters() {
  const list = useData<List>("/v1/dead-letters", REFRESH_MS);
  const total = list.value?.total ?? 0;

  return (
    <section class="dead-letters">
      <h2>
        Dead letters <span class="dim">no longer retried</span>
        {total > 1 && <Actions selection={{ all: true }} size={total} />}
      </h2>
      <Loader data={list}>
        {({ dead_letters }) =>
          total === 0 ? (
            <p class="quiet">No dead letters.</p>
          ) : (
            <table>
              <thead>
                <tr>
                  <th class="failed">Failed</th>
                  <th class="receiver only-wide">Receiver</th>
                  <th>Subject and last error</th>
                  <th class="num attempts only-wide">Attempts</th>
                  <th class="action">
                    <span class="sr-only">Action</span>
                  </th>
                </tr>
              </thead>
              <tbody>
                {dead_letters.slice(0, SHOWN_MAX).map((deadLetter) => (
                  <Row key={`${deadLetter.receiver}/${deadLetter.id}`} deadLetter={deadLetter} />
                ))}
              </tbody>
            </table>
          )
        }
      </Loader>
      {total > SHOWN_MAX && <p class="quiet">{count(total - SHOWN_MAX)} more not shown.</p>}
    </section>
  );
}

function Row({ deadLetter: { id, receiver, reason, notification } }: { deadLetter: DeadLetter }) {
  return (
    <tr>
      <td class="quiet" title={notification?.at}>
        {notification && shortTime(notification.at)}
      </td>
      <td class="only-wide">{sanitize(receiver)}</td>
      <td>
        {notification ? (
          sanitize(notification.summary)
        ) : (
          <a href={href(`/alerts/${id}`)}>Alert {id}</a>
        )}
        <code>{sanitize(notification?.error ?? reason)}</code>
      </td>
      <td class="num only-wide">{notification?.attempts}</td>
      <td class="num">
        <Actions selection={{ receiver, ids: [id] }} size={1} />
      </td>
    </tr>
  );
}

function Actions({ selection, size }: { selection: Selection; size: number }) {
  const deniedReason = missingPermission("manage_notifications");
  const button = (label: string, onClick: () => void) => (
    <button
      type="button"
      class="link"
      disabled={deniedReason !== undefined}
      title={deniedReason}
      onClick={onClick}
    >
      {"all" in selection ? `${label} all` : label}
    </button>
  );
  const discard = () =>
    confirm(`Discard ${plural(size, "dead letter")}? This cannot be undone.`) &&
    change("discard dead letters", "POST", "/v1/dead-letters/discard", selection);

  return (
    <>
      {button("Resend", () => resend(selection))} {button("Discard", discard)}
    </>
  );
}
