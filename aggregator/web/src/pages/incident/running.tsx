/** The running processes and open ends of an incident's lineage, queried live from the agents. */
import type { ComponentChildren } from "preact";
import { useEffect, useMemo, useState } from "preact/hooks";
import { inContainer } from "../../api/activity";
import { refreshCount } from "../../api/client";
import type { Data } from "../../api/data";
import { caveats, isOnlyEntryPoint } from "../../api/incidents";
import type { ResponseResult, RunningProcess, RunningProcesses } from "../../api/types";
import { Loader } from "../../components/states";
import { clock, count, sanitize, shortTime } from "../../format";
import {
  HostButtons,
  HostResponseStatus,
  type PendingAction,
  ResponseButtons,
  ResponseDialog,
  ResponseOutcomeNote,
} from "./respond";

const COLLAPSED_ROWS_MAX = 8;

/**
 * The delay between a response action and the next refresh. It allows time for killed processes to
 * exit and for the action to appear in the incident's log.
 */
const SETTLE_DELAY_MS = 1_000;

interface Props {
  id: string;
  data: Data<RunningProcesses>;
  hasMultipleHosts: boolean;
  isExecSession: boolean;
}

export function Running({ id, data, hasMultipleHosts, isExecSession }: Props) {
  const [isExpanded, setExpanded] = useState(false);
  const [pending, setPending] = useState<PendingAction | null>(null);
  const [result, setResult] = useState<ResponseResult | null>(null);
  const listAtResult = useMemo(() => result && data.value, [result]);

  useEffect(() => {
    if (!result) return;
    const timer = setTimeout(() => refreshCount.value++, SETTLE_DELAY_MS);
    return () => clearTimeout(timer);
  }, [result]);

  // An incident about audit events or about Tiercel itself has no processes.
  const { value } = data;
  if (value?.status === "not_applicable") return null;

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
      {result && <ResponseOutcomeNote result={result} />}
      {pending && (
        <ResponseDialog
          incident={id}
          pending={pending}
          onDone={setResult}
          onClose={() => setPending(null)}
        />
      )}
      <Loader data={data} rows={1}>
        {(running) => {
          const { processes, total, hosts_checked, status, response } = running;
          const members = processes.filter((process) => !isOnlyEntryPoint(process));
          const shown = isExpanded ? members : members.slice(0, COLLAPSED_ROWS_MAX);
          return (
            <>
              {hosts_checked > 0 && members.length === 0 && (
                <p class="quiet">
                  {status === "stopped"
                    ? "No running processes."
                    : "No processes were found, but there are open ends."}
                </p>
              )}
              {response.map((host) => (
                <HostButtons
                  key={host.hostname}
                  host={host}
                  showHost={hasMultipleHosts}
                  isExecSession={isExecSession}
                  onSelect={setPending}
                />
              ))}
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
              {shown.length < members.length ? (
                <button type="button" class="link" onClick={() => setExpanded(true)}>
                  Show {count(members.length - shown.length)} more
                </button>
              ) : (
                total > processes.length && (
                  <p class="dim">{count(total - processes.length)} more not shown</p>
                )
              )}
              <OpenEnds descriptions={caveats(running)} />
              <Servers servers={processes.filter(isOnlyEntryPoint)} showHost={hasMultipleHosts} />
              {response.map((host) => (
                <HostResponseStatus
                  key={host.hostname}
                  incident={id}
                  host={host}
                  processes={processes}
                  isOutdated={running === listAtResult}
                  onSelect={setPending}
                  onDone={setResult}
                />
              ))}
            </>
          );
        }}
      </Loader>
    </section>
  );
}

function OpenEnds({ descriptions }: { descriptions: string[] }) {
  if (descriptions.length === 0) return null;

  return (
    <div class="open-ends">
      <b>Open ends</b>
      <ul>
        {descriptions.map((text) => (
          <li key={text}>{sanitize(text)}</li>
        ))}
      </ul>
    </div>
  );
}

function Servers({ servers, showHost }: { servers: RunningProcess[]; showHost: boolean }) {
  if (servers.length === 0) return null;

  const programs = new Set(servers.map(({ command }) => command.split(" ")[0]));
  return (
    <details class="servers quiet">
      <summary>
        Entry point: <code>{sanitize([...programs].join(", "))}</code>. Killing it would interrupt
        the service.
      </summary>
      <ul>
        {servers.map((server) => (
          <ProcessRow
            key={`${server.hostname} ${server.pid}`}
            process={server}
            showHost={showHost}
          />
        ))}
      </ul>
    </details>
  );
}

interface ProcessRowProps {
  process: RunningProcess;
  showHost: boolean;
  /** The response buttons. */
  children?: ComponentChildren;
}

function ProcessRow({ process, showHost, children }: ProcessRowProps) {
  const facts = [
    `PID ${process.pid}`,
    showHost && `on ${process.hostname}`,
    process.user,
    inContainer(process.container),
    `since ${shortTime(process.started_at)}`,
    process.relation === "server" && "entry point",
    process.handoff,
  ];

  return (
    <li class="member">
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
