/** The buttons and the dialog with which a person stops a running process, and the active actions. */
import { useEffect, useState } from "preact/hooks";
import { change, changeError, reasonOf, request } from "../../api/client";
import { may, missingPermission } from "../../api/session";
import type {
  HostResponse,
  ResponseAction,
  ResponseResult,
  ResponseTarget,
  RunningProcess,
} from "../../api/types";
import { DecisionDialog } from "../../components/decisions/dialog";
import { clock, count, visible } from "../../format";

const REASON_LENGTH_MAX = 100;

/** Each action with its label, its effect, and the targets that it can hit. */
const ACTIONS: Record<ResponseAction, [string, string, ResponseTarget[]]> = {
  collect: ["Collect", "Copies the program to a directory on the host.", ["process"]],
  isolate: ["Isolate", "Cuts the network until you undo it or it expires.", ["container", "login"]],
  pause: [
    "Pause",
    "Freezes all processes until you undo it or it expires.",
    ["container", "login"],
  ],
  kill: ["Kill", "This cannot be undone.", ["process", "container", "login"]],
};

const TARGET_LABELS: Record<ResponseTarget, string> = {
  process: "This process and its descendants",
  container: "Its container",
  login: "Its whole login",
};

function targetsOf(action: ResponseAction, process: RunningProcess): ResponseTarget[] {
  // An agent of a later release can offer an action that this page does not know.
  const [, , targets] = ACTIONS[action] ?? ["", "", []];
  return targets.filter((target) => process.targets.includes(target));
}

/** What the user has chosen to do. */
export interface Intent {
  action: ResponseAction;
  process: RunningProcess;
  host: HostResponse;
}

export function ResponseButtons({
  process,
  host,
  onChoose,
}: Omit<Intent, "action"> & { onChoose: (intent: Intent) => void }) {
  const actions = host.actions.filter((action) => targetsOf(action, process).length > 0);
  return (
    <span class="respond">
      {actions.map((action) => (
        <button
          key={action}
          type="button"
          class="link"
          aria-label={`${ACTIONS[action][0]} PID ${process.pid}`}
          disabled={!may("respond")}
          title={missingPermission("respond")}
          onClick={() => onChoose({ action, process, host })}
        >
          {ACTIONS[action][0]}
        </button>
      ))}
    </span>
  );
}

interface DialogProps {
  incident: string;
  intent: Intent;
  onDone: (result: ResponseResult) => void;
  onClose: () => void;
}

/** The node itself says what it would hit, before the user can confirm. */
export function ResponseDialog({ incident, intent, onDone, onClose }: DialogProps) {
  const { action, process, host } = intent;
  const [label, effect] = ACTIONS[action];
  const targets = targetsOf(action, process);
  const [target, setTarget] = useState(targets[0]);
  const [preview, setPreview] = useState<ResponseResult | null>(null);

  // If the user submits again after an error, the same ID keeps the node from acting twice.
  const [requestId] = useState(() => crypto.getRandomValues(new Uint32Array(2)).join("-"));
  const path = `/v1/incidents/${incident}/responses`;
  const body = { hostname: process.hostname, process: process.id, action, target };

  useEffect(() => {
    const { signal, abort } = abortable();
    setPreview(null);
    request<ResponseResult>("POST", path, { ...body, preview: true }, signal).then(
      setPreview,
      (error) => {
        if (!signal.aborted) changeError.value = `Failed to ask the host: ${reasonOf(error)}`;
      },
    );
    return abort;
  }, [target]);

  const send = async (data: FormData) => {
    const sent = { ...body, reason: data.get("reason"), request_id: `${requestId}-${target}` };
    const result = await change<ResponseResult>(action, "POST", path, sent);
    if (result) onDone(result);
    return result;
  };

  return (
    <DecisionDialog
      title={`${label} on ${visible(process.hostname)}`}
      submitLabel={host.dry_run ? `${label} (dry run)` : label}
      isWaiting={preview?.result !== "would_apply"}
      send={send}
      onClose={onClose}
    >
      {targets.length > 1 && (
        <fieldset class="field">
          <legend class="vh">Target</legend>
          {targets.map((choice) => (
            <label key={choice} class="choice-row">
              <input
                type="radio"
                name="target"
                checked={choice === target}
                onChange={() => setTarget(choice)}
              />{" "}
              {TARGET_LABELS[choice]}
            </label>
          ))}
        </fieldset>
      )}
      <div class="field preview" aria-live="polite">
        {preview ? (
          <Preview preview={preview} effect={effect} />
        ) : (
          <p class="dim">Asking the host…</p>
        )}
      </div>
      <label class="field">
        Reason
        <input name="reason" required maxLength={REASON_LENGTH_MAX} autoComplete="off" />
      </label>
    </DecisionDialog>
  );
}

function abortable() {
  const controller = new AbortController();
  return { signal: controller.signal, abort: () => controller.abort() };
}

function Preview({ preview, effect }: { preview: ResponseResult; effect: string }) {
  const { result, text, commands, processes, warning } = preview;
  if (result !== "would_apply") return <p class="bad">The host {visible(text)}.</p>;

  return (
    <>
      <p>
        The host {visible(text)}. That is {count(processes)}{" "}
        {processes === 1 ? "process" : "processes"}:
      </p>
      <ul>
        {commands.map((command, index) => (
          <li key={index}>
            <code>{visible(command)}</code>
          </li>
        ))}
        {processes > commands.length && (
          <li class="dim">and {count(processes - commands.length)} more</li>
        )}
      </ul>
      <p class="quiet">
        {effect} {warning && visible(warning)}
      </p>
    </>
  );
}

/** The pauses and isolations on a host, and what keeps a person from acting there. */
export function HostState({
  incident,
  host,
  processes,
  onDone,
}: Pick<DialogProps, "incident" | "onDone"> & { host: HostResponse; processes: RunningProcess[] }) {
  const hostname = visible(host.hostname);
  const undo = async (id: string) => {
    const path = `/v1/incidents/${incident}/responses/undo`;
    const result = await change<ResponseResult>("undo", "POST", path, {
      hostname: host.hostname,
      id,
    });
    if (result) onDone(result);
  };
  const limit = limitOf(host, processes);

  return (
    <>
      {host.active.map(({ id, action, target, requester, expires_at }) => (
        <p key={id} class="active-action">
          <b>{action === "pause" ? "Paused" : "Isolated"}:</b> {visible(target)} on {hostname}{" "}
          <span class="dim">
            by {visible(requester)}, until {clock(expires_at)}
          </span>{" "}
          <button
            type="button"
            disabled={!may("respond")}
            title={missingPermission("respond")}
            onClick={() => undo(id)}
          >
            Undo
          </button>
        </p>
      ))}
      {limit && (
        <p class="dim">
          {hostname}: {limit}
        </p>
      )}
    </>
  );
}

/** Says why nothing or less can be done about the processes of a host, and how to change that. */
function limitOf(host: HostResponse, processes: RunningProcess[]) {
  const own = processes.filter(({ hostname }) => hostname === host.hostname);
  if (own.length === 0) return null;
  if (host.error) return `${visible(host.error)}.`;

  if (host.actions.length === 0)
    return (
      <>
        to stop processes from here, set <code>response.mode</code>, <code>actions</code> and{" "}
        <code>manual</code> in its <code>agent.yaml</code>. The chapter “Response” of the manual
        shows how.
      </>
    );
  if (own.every(({ targets }) => targets.length === 0))
    return (
      <>
        only containers can be stopped, unless its <code>response.targets</code> is <code>all</code>
        .
      </>
    );
  return host.dry_run && `actions are dry runs, because ${visible(host.dry_run)}.`;
}
