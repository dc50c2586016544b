/** An attack's tracked processes, other new processes and lasting effects, live from the agents. */
import type { ComponentChildren } from "preact";
import { useEffect, useMemo, useState } from "preact/hooks";
import { inContainer } from "../../api/activity";
import { refreshCount } from "../../api/client";
import type { Data } from "../../api/data";
import { EFFECT_LABELS } from "../../api/incidents";
import type {
  Assessment,
  Effect,
  KillResult,
  ResponseResult,
  RunningProcess,
} from "../../api/types";
import { Loader } from "../../components/states";
import { clock, count, sanitize, shortTime } from "../../format";
import { KillDialog } from "./kill";
import {
  HostButtons,
  HostResponseStatus,
  type PendingAction,
  permission,
  ResponseButtons,
  ResponseDialog,
  ResponseOutcomeNote,
} from "./respond";
import { isSelected } from "./selection";

const COLLAPSED_ROWS_MAX = 8;

/**
 * The delay between a response action and the next refresh. It allows time for killed processes to
 * exit and for the action to appear in the incident's log.
 */
const SETTLE_DELAY_MS = 1_000;

interface Props {
  id: string;
  data: Data<Assessment>;
  /** The API path for a kill, or `null` while `data` is about other incidents. */
  killPath: string | null;
  isExecSession: boolean;
}

export function WhatIsLeft({ id, data, killPath, isExecSession }: Props) {
  const [pending, setPending] = useState<PendingAction | "kill" | null>(null);
  const [results, setResults] = useState<{ hostname?: string; response: ResponseResult }[]>([]);
  const listAtResult = useMemo(() => results.length > 0 && data.value, [results]);
  const showResponse = (response: ResponseResult) => setResults([{ response }]);
  const showKill = ({ hosts }: KillResult) => setResults(hosts);
  const close = () => setPending(null);

  useEffect(() => {
    if (results.length === 0) return;
    const timer = setTimeout(() => refreshCount.value++, SETTLE_DELAY_MS);
    return () => clearTimeout(timer);
  }, [results]);

  // An incident about audit events or about Tiercel itself has no processes.
  const { value } = data;
  if (value?.status === "not_applicable") return null;

  return (
    <section class="left">
      <h2>
        What is left
        {value && <span class="dim">checked at {clock(value.checked_at)}</span>}
        <button type="button" class="link" onClick={data.reload}>
          Check again
        </button>
      </h2>
      {results.map(({ hostname, response }, index) => (
        <ResponseOutcomeNote key={index} label={hostname} result={response} />
      ))}
      {pending === "kill" && value && killPath && (
        <KillDialog path={killPath} assessment={value} onDone={showKill} onClose={close} />
      )}
      {pending && pending !== "kill" && (
        <ResponseDialog incident={id} pending={pending} onDone={showResponse} onClose={close} />
      )}
      <Loader data={data} rows={1}>
        {(assessment) => {
          const { tracked, others, hosts } = assessment;
          const canKill = hosts.some(
            ({ actions, targets }) =>
              actions.includes("kill") && targets.some(({ kind }) => kind === "lineage"),
          );
          return (
            <>
              {canKill && (
                <p class="host-buttons">
                  <button
                    type="button"
                    class="main"
                    {...permission()}
                    onClick={() => setPending("kill")}
                  >
                    Kill…
                  </button>
                </p>
              )}
              {hosts.map((host) => (
                <HostButtons
                  key={host.hostname}
                  host={host}
                  showHost={hosts.length > 1}
                  isExecSession={isExecSession}
                  onSelect={setPending}
                />
              ))}
              <Lists assessment={assessment} onSelect={setPending} />
              {hosts.map((host) => (
                <HostResponseStatus
                  key={host.hostname}
                  incident={id}
                  host={host}
                  processes={[...tracked, ...others]}
                  isOutdated={assessment === listAtResult}
                  onSelect={setPending}
                  onDone={showResponse}
                />
              ))}
            </>
          );
        }}
      </Loader>
    </section>
  );
}

function Lists({
  assessment,
  onSelect,
}: {
  assessment: Assessment;
  onSelect: (pending: PendingAction) => void;
}) {
  const { tracked, others, omitted_routine, servers, effects, gaps, hosts } = assessment;
  const routine = others.filter((process) => process.routine);
  const row = (process: RunningProcess) => {
    const host = hosts.find(({ hostname }) => hostname === process.hostname);
    return (
      <ProcessRow key={`${process.hostname} ${process.id}`} process={process}>
        {host && process.relation !== "server" && (
          <ResponseButtons process={process} host={host} onSelect={onSelect} />
        )}
      </ProcessRow>
    );
  };

  const processRow = (process: RunningProcess) => ({
    element: row(process),
    isSelected: isSelected(process.hostname, process.command),
  });
  const effectRow = (effect: Effect, index: number) => ({
    element: <EffectRow key={index} effect={effect} />,
    isSelected: isSelected(effect.hostname, effect.target),
  });

  return (
    <>
      <List title="Tracked processes" rows={tracked.map(processRow)} />
      <List
        title="Other new processes"
        rows={others.filter((process) => !process.routine).map(processRow)}
      />
      {routine.length + omitted_routine > 0 && (
        <details class="quiet">
          <summary>
            {count(routine.length + omitted_routine)} routine processes, like those that services
            were already running
          </summary>
          <ul>{routine.map(row)}</ul>
        </details>
      )}
      <List title="Lasting effects" rows={effects.map(effectRow)} />
      {servers.length > 0 && (
        <details class="quiet">
          <summary>The server's own processes. Killing them would interrupt the service.</summary>
          <ul>{servers.map(row)}</ul>
        </details>
      )}
      {gaps.length > 0 && (
        <div class="gaps">
          <b>Not checked</b>
          <ul>
            {gaps.map((gap) => (
              <li key={gap}>{sanitize(gap)}</li>
            ))}
          </ul>
        </div>
      )}
      <p class="dim">
        These lists can't show code inside an older process, most files that untracked processes
        changed, or what the journal missed.
      </p>
    </>
  );
}

interface Row {
  element: ComponentChildren;
  isSelected: boolean;
}

function List({ title, rows }: { title: string; rows: Row[] }) {
  const [isExpanded, setExpanded] = useState(false);
  if (rows.length === 0) return null;

  const shown = rows.filter(
    (row, index) => isExpanded || index < COLLAPSED_ROWS_MAX || row.isSelected,
  );
  return (
    <>
      <h3>{title}</h3>
      <ul>{shown.map(({ element }) => element)}</ul>
      {shown.length < rows.length && (
        <button type="button" class="link" onClick={() => setExpanded(true)}>
          Show {count(rows.length - shown.length)} more
        </button>
      )}
    </>
  );
}

/** `children` are the response buttons. */
function ProcessRow({
  process,
  children,
}: {
  process: RunningProcess;
  children: ComponentChildren;
}) {
  const facts = [
    `PID ${process.pid} on ${process.hostname}`,
    process.user,
    inContainer(process.container),
    `since ${shortTime(process.started_at)}`,
  ];

  return (
    <li class={isSelected(process.hostname, process.command) ? "member selected" : "member"}>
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
      {process.evidence && (
        <p class={process.relation === "inferred" ? "inferred" : "dim"}>
          {sanitize(process.evidence)}
        </p>
      )}
    </li>
  );
}

function EffectRow({ effect: { kind, target, hostname, container, details } }: { effect: Effect }) {
  const facts = [`on ${hostname}`, inContainer(container), details];
  return (
    <li class={isSelected(hostname, target) ? "member selected" : "member"}>
      <span class="quiet">{EFFECT_LABELS[kind]}</span> <code>{sanitize(target)}</code>
      <p class="dim">{sanitize(facts.filter(Boolean).join(" · "))}</p>
    </li>
  );
}
