/** Shows what is left of an attack before its incidents are resolved. */
import { useEffect, useState } from "preact/hooks";
import { get } from "../../api/client";
import type { Assessment } from "../../api/types";
import { count, sanitize } from "../../format";
import { Notice } from "../states";
import type { Subject } from "./subject";

/** The maximum number of incidents to check. Those of one group share an assessment. */
const INCIDENTS_MAX = 10;

const SHOWN_MAX = 3;

export function Leftovers({ subject }: { subject: Subject }) {
  // A `null` element is a failed check.
  const [checks, setChecks] = useState<(Assessment | null)[] | null>(null);
  const ids = subject.incidents.slice(0, subject.group ? 1 : INCIDENTS_MAX).map(({ id }) => id);

  useEffect(() => {
    const abort = new AbortController();
    const requests = ids.map((id) =>
      get<Assessment>(`/v1/incidents/${id}/assessment`, abort.signal).catch(() => null),
    );
    Promise.all(requests).then((results) => abort.signal.aborted || setChecks(results));
    return () => abort.abort();
  }, [ids.join()]);

  if (checks === null) return <p class="field dim">Checking what is left…</p>;

  const summaries = new Set(checks.map((check) => check?.summary ?? "It may still be running."));
  if (!subject.group && ids.length < subject.incidents.length)
    summaries.add(`Only the first ${INCIDENTS_MAX} incidents were checked.`);
  summaries.delete("");
  if (summaries.size === 0) return null;

  const processes = checks.flatMap((check) => check?.tracked ?? []);
  const running = [...new Map(processes.map((item) => [`${item.hostname} ${item.id}`, item]))];
  return (
    <Notice kind={running.length > 0 ? "warning" : "notice"}>
      <div class="leftovers">
        <b>{[...summaries].join(" ")}</b>
        {running.slice(0, SHOWN_MAX).map(([key, { hostname, pid, command }]) => (
          <p key={key}>
            PID {pid} on {sanitize(hostname)}: <code>{sanitize(command)}</code>
          </p>
        ))}
        {running.length > SHOWN_MAX && <p>and {count(running.length - SHOWN_MAX)} more</p>}
      </div>
    </Notice>
  );
}
