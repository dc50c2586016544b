/** Controls for responding to a running process, and the list of active responses. */
import { useEffect, useState } from "preact/hooks";
import { change, changeError, errorMessage, request } from "../../api/client";
import { can, missingPermission } from "../../api/session";
import type {
  HostResponse,
  ResponseAction,
  ResponseResult,
  ResponseTarget,
  RunningProcess,
} from "../../api/types";
import { DecisionDialog } from "../../components/decisions/dialog";
import { clock, count, sanitize } from "../../format";

const REASON_LENGTH_MAX = 100;

/** Each action's label, description and supported targets. */
const ACTIONS: Record<ResponseAction, [string, string, ResponseTarget[]]> = {
  collect: ["Collect", "Copies the program to a directory on the host.", ["process"]],
  isolate: ["Isolate", "Blocks network access until undone or expired.", ["container", "login"]],
  pause: ["Pause", "Freezes all processes until undone or expired.", ["container", "login"]],
  kill: ["Kill", "This cannot be undone.", ["process", "container", "login"]],
};

const TARGET_LABELS: Record<ResponseTarget, string> = {
  process: "This process and its descendants",
  container: "The entire container",
  login: "The entire login session",
};

function availableTargets(action: ResponseAction, process: RunningProcess): ResponseTarget[] {
  // A newer agent may offer actions that this UI doesn't recognize.
  const [, , targets] = ACTIONS[action] ?? ["", "", []];
  return targets.filter((target) => process.targets.includes(target));
}

/** A response action awaiting confirmation. */
export interface PendingAction {
  action: ResponseAction;
  process: RunningProcess;
  host: HostResponse;
}

export function ResponseButtons({
  process,
  host,
  onSelect,
}: Omit<PendingAction, "action"> & { onSelect: (pending: PendingAction) => void }) {
  const actions = host.actions.filter((action) => availableTargets(action, process).length > 0);
  return (
    <span class="respond">
      {actions.map((action) => (
        <button
          key={action}
          type="button"
          class="link"
          aria-label={`${ACTIONS[action][0]} PID ${process.pid}`}
          disabled={!can("respond")}
          title={missingPermission("respond")}
          onClick={() => onSelect({ action, process, host })}
        >
          {ACTIONS[action][0]}
        </button>
      ))}
    </span>
  );
}

interface DialogProps {
  incident: string;
  pending: PendingAction;
  onDone: (result: ResponseResult) => void;
  onClose: () => void;
}

/**
 * Confirms a response action. Submission is disabled until the host reports which processes would
 * be affected.
 */
export function ResponseDialog({ incident, pending, onDone, onClose }: DialogProps) {
  const { action, process, host } = pending;
  const [label, description] = ACTIONS[action];
  const targets = availableTargets(action, process);
  const [target, setTarget] = useState(targets[0]);
  const [preview, setPreview] = useState<ResponseResult | null>(null);

  // The host acts only once per request ID, so reusing the ID makes it safe to retry on error.
  const [requestId] = useState(() => crypto.getRandomValues(new Uint32Array(2)).join("-"));
  const path = `/v1/incidents/${incident}/responses`;
  const body = { hostname: process.hostname, process: process.id, action, target };

  useEffect(() => {
    const { signal, abort } = abortable();
    setPreview(null);
    request<ResponseResult>("POST", path, { ...body, preview: true }, signal).then(
      setPreview,
      (error) => {
        if (!signal.aborted) changeError.value = `Failed to query the host: ${errorMessage(error)}`;
      },
    );
    return abort;
  }, [target]);

  const send = async (data: FormData) => {
    const payload = { ...body, reason: data.get("reason"), request_id: `${requestId}-${target}` };
    const result = await change<ResponseResult>(action, "POST", path, payload);
    if (result) onDone(result);
    return result;
  };

  return (
    <DecisionDialog
      title={`${label} on ${sanitize(process.hostname)}`}
      submitLabel={host.dry_run ? `${label} (dry run)` : label}
      isDisabled={preview?.result !== "would_apply"}
      send={send}
      onClose={onClose}
    >
      {targets.length > 1 && (
        <fieldset class="field">
          <legend class="sr-only">Target</legend>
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
          <Preview preview={preview} description={description} />
        ) : (
          <p class="dim">Querying the host…</p>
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

function Preview({ preview, description }: { preview: ResponseResult; description: string }) {
  const { result, text, commands, processes, warning } = preview;
  if (result !== "would_apply") return <p class="bad">The host {sanitize(text)}.</p>;

  return (
    <>
      <p>
        The host {sanitize(text)}. This affects {count(processes)}{" "}
        {processes === 1 ? "process" : "processes"}:
      </p>
      <ul>
        {commands.map((command, index) => (
          <li key={index}>
            <code>{sanitize(command)}</code>
          </li>
        ))}
        {processes > commands.length && (
          <li class="dim">and {count(processes - commands.length)} more</li>
        )}
      </ul>
      <p class="quiet">
        {description} {warning && sanitize(warning)}
      </p>
    </>
  );
}

/** Shows a host's active pauses and isolations, and any restrictions on responding there. */
export function HostResponseStatus({
  incident,
  host,
  processes,
  onDone,
}: Pick<DialogProps, "incident" | "onDone"> & { host: HostResponse; processes: RunningProcess[] }) {
  const hostname = sanitize(host.hostname);
  const undo = async (id: string) => {
    const path = `/v1/incidents/${incident}/responses/undo`;
    const result = await change<ResponseResult>("undo", "POST", path, {
      hostname: host.hostname,
      id,
    });
    if (result) onDone(result);
  };
  const restriction = describeRestriction(host, processes);

  return (
    <>
      {host.active.map(({ id, action, target, requester, expires_at }) => (
        <p key={id} class="active-action">
          <b>{action === "pause" ? "Paused" : "Isolated"}:</b> {sanitize(target)} on {hostname}{" "}
          <span class="dim">
            by {sanitize(requester)}, until {clock(expires_at)}
          </span>{" "}
          <button
            type="button"
            disabled={!can("respond")}
            title={missingPermission("respond")}
            onClick={() => undo(id)}
          >
            Undo
          </button>
        </p>
      ))}
      {restriction && (
        <p class="dim">
          {hostname}: {restriction}
        </p>
      )}
    </>
  );
}

/** Explains why response actions are unavailable or limited on a host, and how to enable them. */
function describeRestriction(host: HostResponse, processes: RunningProcess[]) {
  const hostProcesses = processes.filter(({ hostname }) => hostname === host.hostname);
  if (hostProcesses.length === 0) return null;
  if (host.error) return `${sanitize(host.error)}.`;

  if (host.actions.length === 0)
    return (
      <>
        to stop processes from here, set <code>response.mode</code>, <code>actions</code> and{" "}
        <code>manual</code> in its <code>agent.yaml</code>. See the response guide in the manual.
      </>
    );
  if (hostProcesses.every(({ targets }) => targets.length === 0))
    return (
      <>
        only containers can be stopped unless <code>response.targets</code> is <code>all</code>.
      </>
    );
  return host.dry_run && `actions are dry runs because ${sanitize(host.dry_run)}.`;
}
