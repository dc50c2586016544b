/** Warns before resolving an incident if a process that triggered an alert is still running. */
import { useEffect, useState } from "preact/hooks";
import { get } from "../../api/client";
import type { RunningProcesses } from "../../api/types";
import { count, sanitize } from "../../format";
import { Notice } from "../states";
import type { Subject } from "./subject";

/** The maximum number of incidents to check. A large group has similar activity on every host. */
const INCIDENTS_MAX = 10;

/** The maximum number of processes to list. */
const SHOWN_MAX = 3;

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

  const running = checks.flatMap(
    (check) => check?.processes.filter((process) => process.alerted) ?? [],
  );
  if (running.length > 0)
    return (
      <Notice>
        <div>
          <b>A process that triggered an alert is still running.</b>
          {running.slice(0, SHOWN_MAX).map(({ hostname, pid, command }) => (
            <p key={`${hostname} ${pid}`}>
              <code>{sanitize(command)}</code>, PID {pid} on {sanitize(hostname)}
            </p>
          ))}
          {running.length > SHOWN_MAX && <p>and {count(running.length - SHOWN_MAX)} more</p>}
        </div>
      </Notice>
    );

  const isInconclusive =
    ids.length < subject.incidents.length ||
    checks.some((check) => !check?.alerts_complete || check.missing.length > 0);
  return (
    <p class="field dim">
      {isInconclusive
        ? "Couldn't confirm that all processes that triggered alerts have exited."
        : "All processes that triggered alerts have exited."}
    </p>
  );
}
