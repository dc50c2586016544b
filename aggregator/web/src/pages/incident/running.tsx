/** Running processes from an incident's origin, queried live from the agents. */
import type { ComponentChildren } from "preact";
import { useEffect, useState } from "preact/hooks";
import { refreshCount } from "../../api/client";
import { useData } from "../../api/data";
import type { ResponseResult, RunningProcess, RunningProcesses } from "../../api/types";
import { Loader } from "../../components/states";
import { clock, count, sanitize, shortTime } from "../../format";
import { HostResponseStatus, type PendingAction, ResponseButtons, ResponseDialog } from "./respond";

const COLLAPSED_ROWS_MAX = 5;

/**
 * The delay between a response action and the next refresh. It allows time for killed processes to
 * exit and for the action to appear in the incident's log.
 */
const SETTLE_DELAY_MS = 1_000;

export function Running({ id, hasMultipleHosts }: { id: string; hasMultipleHosts: boolean }) {
  const data = useData<RunningProcesses>(`/v1/incidents/${id}/processes`);
  const [isExpanded, setExpanded] = useState(false);
  const [pending, setPending] = useState<PendingAction | null>(null);
  const [result, setResult] = useState<ResponseResult | null>(null);

  useEffect(() => {
    if (!result) return;
    const timer = setTimeout(() => refreshCount.value++, SETTLE_DELAY_MS);
    return () => clearTimeout(timer);
  }, [result]);

  // An incident about audit events or about Tiercel itself has no processes.
  const { value } = data;
  if (value?.hosts_checked === 0 && value.missing.length === 0) return null;

  return (
    <section class="running">
      <h2>
        Still running
        {value && value.hosts_checked > 0 && (
          <span class="dim">checked at {clock(value.checked_at)}</span>
        )}
        <button type="button" class="link" onClick={data.reload}>
          Check again
        </button>
      </h2>
      {result && (
        <p role="status" class={["applied", "undone"].includes(result.result) ? "" : "bad"}>
          Result: {sanitize(result.text)}.
        </p>
      )}
      {pending && (
        <ResponseDialog
          incident={id}
          pending={pending}
          onDone={setResult}
          onClose={() => setPending(null)}
        />
      )}
      <Loader data={data} rows={1}>
        {({ processes, total, hosts_checked, missing, response }) => {
          const shown = isExpanded ? processes : processes.slice(0, COLLAPSED_ROWS_MAX);
          return (
            <>
              {hosts_checked > 0 && total === 0 && (
                <p class="quiet">
                  No running processes from this origin
                  {missing.length > 0 && " on the hosts that were checked"}.
                </p>
              )}
              <ul>
                {shown.map((process) => (
                  <ProcessRow
                    key={`${process.hostname} ${process.pid}`}
                    process={process}
                    showHost={hasMultipleHosts}
                  >
                    {response
                      .filter(({ hostname }) => hostname === process.hostname)
                      .map((host) => (
                        <ResponseButtons
                          key={host.hostname}
                          process={process}
                          host={host}
                          onSelect={setPending}
                        />
                      ))}
                  </ProcessRow>
                ))}
              </ul>
              {shown.length < processes.length ? (
                <button type="button" class="link" onClick={() => setExpanded(true)}>
                  Show {count(processes.length - shown.length)} more
                </button>
              ) : (
                total > shown.length && (
                  <p class="dim">{count(total - shown.length)} more not shown</p>
                )
              )}
              {response.map((host) => (
                <HostResponseStatus
                  key={host.hostname}
                  incident={id}
                  host={host}
                  processes={processes}
                  onDone={setResult}
                />
              ))}
              {missing.map(({ hostname, reason }) => (
                <p key={hostname} class="quiet">
                  Couldn't check {sanitize(hostname)}: {sanitize(reason)}.
                </p>
              ))}
            </>
          );
        }}
      </Loader>
    </section>
  );
}

interface ProcessRowProps {
  process: RunningProcess;
  showHost: boolean;
  /** The response buttons. */
  children: ComponentChildren;
}

function ProcessRow({ process, showHost, children }: ProcessRowProps) {
  const facts = [
    `PID ${process.pid}`,
    showHost && `on ${process.hostname}`,
    process.user,
    `since ${shortTime(process.started_at)}`,
  ];

  return (
    <li>
      <code>{sanitize(process.command)}</code> {process.alerted && <b class="bad">alerted</b>}
      {children}
      <p class="dim">
        {sanitize(facts.filter(Boolean).join(" · "))}
        {process.sockets.map((socket) => (
          <span key={socket}>
            {" · "}
            <code>{sanitize(socket.replace("->", " → "))}</code>
          </span>
        ))}
      </p>
    </li>
  );
}
