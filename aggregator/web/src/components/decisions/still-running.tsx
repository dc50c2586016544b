/** Warns before resolving an incident whose lineage is still running or has open ends. */
import { useEffect, useState } from "preact/hooks";
import { get } from "../../api/client";
import { caveats, isOnlyEntryPoint } from "../../api/incidents";
import type { RunningProcesses } from "../../api/types";
import { count, plural, sanitize } from "../../format";
import { Notice } from "../states";
import type { Subject } from "./subject";

/** The maximum number of incidents to check. A large group has similar activity on every host. */
const INCIDENTS_MAX = 10;

/** The maximum number of processes, and of open ends, to list. */
const SHOWN_MAX = 4;

export function StillRunning({ subject }: { subject: Subject }) {
  // A `null` element is a failed check.
  const [checks, setChecks] = useState<(RunningProcesses | null)[] | null>(null);
  const ids = subject.incidents.slice(0, INCIDENTS_MAX).map(({ id }) => id);

  useEffect(() => {
    const abort = new AbortController();
    const requests = ids.map((id) =>
      get<RunningProcesses>(`/v1/incidents/${id}/processes`, abort.signal).catch(() => null),
    );
    Promise.all(requests).then((results) => abort.signal.aborted || setChecks(results));
    return () => abort.abort();
  }, [ids.join()]);

  if (checks === null) return <p class="field dim">Checking for running processes…</p>;

  // Related incidents can share processes and open ends.
  const processes = checks
    .flatMap((check) => check?.processes ?? [])
    .filter((process) => !isOnlyEntryPoint(process));
  const running = [...new Map(processes.map((item) => [`${item.hostname} ${item.id}`, item]))];
  const openEnds = [
    ...new Set(
      checks.flatMap((check) =>
        check ? caveats(check) : "The check for running processes failed.",
      ),
    ),
  ];
  if (ids.length < subject.incidents.length)
    openEnds.unshift(`Only the first ${INCIDENTS_MAX} incidents were checked.`);

  const isOver = checks.every(
    (check) => check?.status === "stopped" || check?.status === "not_applicable",
  );
  if (isOver && openEnds.length === 0)
    return <p class="field dim">No running processes or open ends were found.</p>;

  return (
    <Notice kind={running.length > 0 ? "warning" : "notice"}>
      <div>
        <b>
          {running.length > 0
            ? `${count(running.length)} ${running.length === 1 ? "process is" : "processes are"} still running.`
            : "Couldn't confirm that it has stopped."}
        </b>
        {running.slice(0, SHOWN_MAX).map(([key, { hostname, pid, command }]) => (
          <p key={key}>
            <code>{sanitize(command)}</code>, PID {pid} on {sanitize(hostname)}
          </p>
        ))}
        {running.length > SHOWN_MAX && <p>and {count(running.length - SHOWN_MAX)} more</p>}
        {openEnds.slice(0, SHOWN_MAX).map((text) => (
          <p key={text}>{sanitize(text)}</p>
        ))}
        {openEnds.length > SHOWN_MAX && (
          <p>and {plural(openEnds.length - SHOWN_MAX, "more open end")}</p>
        )}
      </div>
    </Notice>
  );
}
