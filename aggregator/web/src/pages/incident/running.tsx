/** The processes of an incident's origin that run now. The agents are asked each time. */
import type { ComponentChildren } from "preact";
import { useEffect, useState } from "preact/hooks";
import { revision } from "../../api/client";
import { useData } from "../../api/data";
import type { ResponseResult, RunningProcess, RunningProcesses } from "../../api/types";
import { Loaded } from "../../components/states";
import { clock, count, moment, plural, visible } from "../../format";
import { HostState, type Intent, ResponseButtons, ResponseDialog } from "./respond";

/** This many processes are shown until the user asks for all. */
const FIRST_SHOWN = 5;

/** After this time, killed processes have exited, and the record of a response has reached the log. */
const SETTLED_MS = 1_000;

export function Running({ id, hasSeveralHosts }: { id: string; hasSeveralHosts: boolean }) {
  const data = useData<RunningProcesses>(`/v1/incidents/${id}/processes`);
  const [showsAll, setShowsAll] = useState(false);
  const [intent, setIntent] = useState<Intent | null>(null);
  const [result, setResult] = useState<ResponseResult | null>(null);

  useEffect(() => {
    if (!result) return;
    const timer = setTimeout(() => revision.value++, SETTLED_MS);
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
          Result: {visible(result.text)}.
        </p>
      )}
      {intent && (
        <ResponseDialog
          incident={id}
          intent={intent}
          onDone={setResult}
          onClose={() => setIntent(null)}
        />
      )}
      <Loaded data={data} rows={1}>
        {({ processes, total, hosts_checked, missing, response }) => {
          const shown = showsAll ? processes : processes.slice(0, FIRST_SHOWN);
          return (
            <>
              {hosts_checked > 0 && total === 0 && (
                <p class="quiet">
                  No process of this origin runs{missing.length > 0 && " on the other hosts"}.
                </p>
              )}
              <ul>
                {shown.map((process) => (
                  <Line
                    key={`${process.hostname} ${process.pid}`}
                    process={process}
                    namesHost={hasSeveralHosts}
                  >
                    {response
                      .filter(({ hostname }) => hostname === process.hostname)
                      .map((host) => (
                        <ResponseButtons
                          key={host.hostname}
                          process={process}
                          host={host}
                          onChoose={setIntent}
                        />
                      ))}
                  </Line>
                ))}
              </ul>
              {shown.length < processes.length ? (
                <button type="button" class="link" onClick={() => setShowsAll(true)}>
                  Show {count(processes.length - shown.length)} more
                </button>
              ) : (
                total > shown.length && (
                  <p class="dim">{plural(total - shown.length, "further one")} not listed</p>
                )
              )}
              {response.map((host) => (
                <HostState
                  key={host.hostname}
                  incident={id}
                  host={host}
                  processes={processes}
                  onDone={setResult}
                />
              ))}
              {missing.map(({ hostname, reason }) => (
                <p key={hostname} class="quiet">
                  Not known for {visible(hostname)}: {visible(reason)}.
                </p>
              ))}
            </>
          );
        }}
      </Loaded>
    </section>
  );
}

interface LineProps {
  process: RunningProcess;
  namesHost: boolean;
  /** The buttons. */
  children: ComponentChildren;
}

function Line({ process, namesHost, children }: LineProps) {
  const facts = [
    `PID ${process.pid}`,
    namesHost && `on ${process.hostname}`,
    process.user,
    `since ${moment(process.started_at)}`,
  ];

  return (
    <li>
      <code>{visible(process.command)}</code> {process.alerted && <b class="bad">has alerted</b>}
      {children}
      <p class="dim">
        {visible(facts.filter(Boolean).join(" · "))}
        {process.sockets.map((socket) => (
          <span key={socket}>
            {" · "}
            <code>{visible(socket.replace("->", " → "))}</code>
          </span>
        ))}
      </p>
    </li>
  );
}
