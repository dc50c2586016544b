/** The dialog that kills an attack's processes on all of its hosts. */
import { useState } from "preact/hooks";
import { change } from "../../api/client";
import type { Assessment, KillResult, RunningProcess } from "../../api/types";
import { DecisionDialog } from "../../components/decisions/dialog";
import { count, sanitize } from "../../format";
import { ReasonField, useRequestId } from "./respond";

interface Props {
  path: string;
  assessment: Assessment;
  onDone: (result: KillResult) => void;
  onClose: () => void;
}

export function KillDialog({ path, assessment, onDone, onClose }: Props) {
  // The lists must not change while the user is choosing from them.
  const [{ tracked, others, hosts }] = useState(assessment);
  const processes = [...tracked, ...others];
  const [chosen, setChosen] = useState(processes.filter(({ checked }) => checked));
  const [isSending, setSending] = useState(false);
  const requestId = useRequestId();

  const send = async (data: FormData) => {
    const choices = processes.map((process) => {
      const { hostname, id } = process;
      return { hostname, id, checked: chosen.includes(process) };
    });
    const body = { processes: choices, reason: data.get("reason"), request_id: requestId };
    setSending(true);
    const result = await change<KillResult>("kill", "POST", path, body);
    setSending(false);
    if (result) onDone(result);
    return result;
  };

  const choice = (process: RunningProcess) => (
    <label key={`${process.hostname} ${process.id}`} class="choice-row">
      <input
        type="checkbox"
        checked={chosen.includes(process)}
        onChange={({ currentTarget }) =>
          setChosen(
            currentTarget.checked
              ? [...chosen, process]
              : chosen.filter((item) => item !== process),
          )
        }
      />{" "}
      <code>{sanitize(process.command)}</code>{" "}
      <span class="dim">
        PID {process.pid} on {sanitize(process.hostname)} · {sanitize(process.user)}
        {process.evidence && ` · ${sanitize(process.evidence)}`}
      </span>
    </label>
  );

  return (
    <DecisionDialog
      title="Kill processes"
      submitLabel={`Kill ${count(chosen.length)}`}
      isDisabled={isSending || chosen.length === 0}
      send={send}
      onClose={onClose}
    >
      <div class="field preview choices">
        {tracked.length > 0 && <b>Tracked processes</b>}
        {tracked.map(choice)}
        {others.length > 0 && <b>Other new processes, which may be someone's work or a service</b>}
        {others.map(choice)}
      </div>
      <p class="field quiet" aria-live="polite">
        {isSending
          ? "Waiting for the hosts to verify the effect…"
          : "This also kills whatever they start in the meantime, and cannot be undone. It doesn't remove files or close the entry point."}
      </p>
      {hosts.map(
        ({ hostname, dry_run }) =>
          dry_run && (
            <p key={hostname} class="field warn">
              On {sanitize(hostname)}, this is a dry run because {sanitize(dry_run)}.
            </p>
          ),
      )}
      <ReasonField />
    </DecisionDialog>
  );
}
