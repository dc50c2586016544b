/** The warning before incidents are resolved although a process that has alerted still runs. */
import { useEffect, useState } from "preact/hooks";
import { get } from "../../api/client";
import type { RunningProcesses } from "../../api/types";
import { count, visible } from "../../format";
import { Notice } from "../states";
import type { Subject } from "./subject";

/** The agents of this many incidents are asked. A large group has the same activity everywhere. */
const CHECKED_MAX = 10;

/** This many processes are named. */
const NAMED_MAX = 3;

export function StillRunning({ subject }: { subject: Subject }) {
  // `null` stands for a check that has failed.
  const [checks, setChecks] = useState<(RunningProcesses | null)[] | null>(null);
  const ids = subject.incidents.slice(0, CHECKED_MAX).map(({ id }) => id);

  useEffect(() => {
    const abort = new AbortController();
    const asked = ids.map((id) =>
      get<RunningProcesses>(`/v1/incidents/${id}/processes`, abort.signal).catch(() => null),
    );
    Promise.all(asked).then((results) => abort.signal.aborted || setChecks(results));
    return () => abort.abort();
  }, [ids.join()]);

  if (checks === null) return <p class="field dim">Checking whether its processes still run…</p>;

  const running = checks.flatMap((check) => check?.processes.filter((it) => it.alerted) ?? []);
  if (running.length > 0)
    return (
      <Notice>
        <div>
          <b>A process that has alerted is still running.</b>
          {running.slice(0, NAMED_MAX).map(({ hostname, pid, command }) => (
            <p key={`${hostname} ${pid}`}>
              <code>{visible(command)}</code>, PID {pid} on {visible(hostname)}
            </p>
          ))}
          {running.length > NAMED_MAX && <p>and {count(running.length - NAMED_MAX)} more</p>}
        </div>
      </Notice>
    );

  const isUnknown =
    ids.length < subject.incidents.length ||
    checks.some((check) => !check?.alerts_complete || check.missing.length > 0);
  return (
    <p class="field dim">
      {isUnknown
        ? "It is not known for all hosts whether a process that has alerted still runs."
        : "No process that has alerted is still running."}
    </p>
  );
}
