/** Controls for responding to an incident's processes, and the list of active responses. */
import type { ComponentChildren } from "preact";
import { useEffect, useState } from "preact/hooks";
import { change, changeError, errorMessage, request } from "../../api/client";
import { can, missingPermission } from "../../api/session";
import type {
  HostResponse,
  NamedTarget,
  ResponseAction,
  ResponseResult,
  ResponseTarget,
  RunningProcess,
  TargetProcess,
} from "../../api/types";
import { DecisionDialog } from "../../components/decisions/dialog";
import { clock, count, sanitize } from "../../format";

const REASON_LENGTH_MAX = 100;

/** Each action's label, description and supported targets. */
const ACTIONS: Record<ResponseAction, [string, string, ResponseTarget[]]> = {
  collect: ["Collect", "Copies the program to a directory on the host.", ["process"]],
  isolate: ["Isolate", "Blocks network access until undone or expired.", ["container"]],
  pause: ["Pause", "Freezes all processes until undone or expired.", ["container", "login"]],
  kill: ["Kill", "This cannot be undone.", ["process", "container", "login"]],
};

/** A response action awaiting confirmation. */
export interface PendingAction {
  action: ResponseAction;
  label: string;
  target: NamedTarget;
  host: HostResponse;
  /** The ID of the active action to extend. */
  extends?: string;
}

interface ButtonsProps {
  host: HostResponse;
  onSelect: (pending: PendingAction) => void;
}

export function permission() {
  return { disabled: !can("respond"), title: missingPermission("respond") };
}

function TargetButtons({ target, host, onSelect }: ButtonsProps & { target: NamedTarget }) {
  // A newer agent may offer actions that this UI doesn't recognize.
  const actions = host.actions.filter((action) => ACTIONS[action]?.[2].includes(target.kind));
  return (
    <span class="respond">
      {actions.map((action) => {
        const [label] = ACTIONS[action];
        return (
          <button
            key={action}
            type="button"
            class="link"
            aria-label={`${label} ${sanitize(target.description)}`}
            {...permission()}
            onClick={() => onSelect({ action, label, target, host })}
          >
            {label}
          </button>
        );
      })}
    </span>
  );
}

export function ResponseButtons({ process, ...props }: ButtonsProps & { process: RunningProcess }) {
  if (!process.targets.includes("process")) return null;
  const description = `PID ${process.pid}`;
  return (
    <TargetButtons target={{ kind: "process", process: process.id, description }} {...props} />
  );
}

/** The buttons for a host's login and containers. */
export function HostButtons({
  host,
  showHost,
  isExecSession,
  onSelect,
}: ButtonsProps & { showHost: boolean; isExecSession: boolean }) {
  const targets = host.targets.filter(({ kind }) => kind !== "lineage");
  if (targets.length === 0 || host.actions.every((action) => action === "collect")) return null;
  const loginLabel = isExecSession ? "Session only" : "Login only";

  return (
    <p class="host-buttons">
      {showHost && <b>{sanitize(host.hostname)}</b>}
      {targets.map((target) => (
        <span key={target.process ?? target.kind}>
          <span class="dim">
            {target.kind === "login" ? loginLabel : sanitize(target.description)}:
          </span>
          <TargetButtons target={target} host={host} onSelect={onSelect} />
        </span>
      ))}
    </p>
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
  const { action, label, target, host } = pending;
  const [isSending, setSending] = useState(false);
  const [preview, setPreview] = useState<ResponseResult | null>(null);

  const requestId = useRequestId();
  const path = `/v1/incidents/${incident}/responses`;
  const body = {
    hostname: host.hostname,
    process: target.process,
    action,
    target: target.kind,
    extends: pending.extends,
  };

  useEffect(() => {
    const { signal, abort } = abortable();
    request<ResponseResult>("POST", path, { ...body, preview: true }, signal).then(
      setPreview,
      (error) => {
        if (!signal.aborted) changeError.value = `Failed to query the host: ${errorMessage(error)}`;
      },
    );
    return abort;
  }, []);

  const send = async (data: FormData) => {
    const payload = { ...body, reason: data.get("reason"), request_id: requestId };
    setSending(true);
    const result = await change<ResponseResult>(action, "POST", path, payload);
    setSending(false);
    if (result) onDone(result);
    return result;
  };

  return (
    <DecisionDialog
      title={`${label} on ${sanitize(host.hostname)}`}
      submitLabel={host.dry_run ? `${label} (dry run)` : label}
      isDisabled={isSending || preview?.result !== "would_apply"}
      send={send}
      onClose={onClose}
    >
      <div class="field preview" aria-live="polite">
        {preview ? (
          <Preview preview={preview} description={ACTIONS[action][1]} />
        ) : (
          <p class="dim">Querying the host…</p>
        )}
        {isSending && <p class="dim">Waiting for the host to verify the effect…</p>}
      </div>
      <ReasonField />
    </DecisionDialog>
  );
}

/** A host acts only once per request ID, so reusing the ID makes it safe to retry on error. */
export function useRequestId(): string {
  return useState(() => crypto.getRandomValues(new Uint32Array(2)).join("-"))[0];
}

export function ReasonField() {
  return (
    <label class="field">
      Reason
      <input name="reason" required autoFocus maxLength={REASON_LENGTH_MAX} autoComplete="off" />
    </label>
  );
}

function abortable() {
  const controller = new AbortController();
  return { signal: controller.signal, abort: () => controller.abort() };
}

function Preview({ preview, description }: { preview: ResponseResult; description: string }) {
  const { result, text, affected, processes, warning } = preview;
  if (result !== "would_apply") return <p class="bad">Not possible: {sanitize(text)}.</p>;

  return (
    <>
      <p>
        The host {sanitize(text)}. This affects {count(processes)}{" "}
        {processes === 1 ? "process" : "processes"}:
      </p>
      <ProcessList processes={affected}>
        {processes > affected.length && (
          <li class="dim">and {count(processes - affected.length)} more</li>
        )}
      </ProcessList>
      <Leftovers result={preview} />
      {warning && (
        <p>
          <b>{sanitize(warning)}</b>
        </p>
      )}
      <p class="quiet">{description}</p>
    </>
  );
}

function ProcessList({
  processes,
  children,
}: {
  processes: TargetProcess[];
  children?: ComponentChildren;
}) {
  return (
    <ul>
      {processes.map(({ pid, command }) => (
        <li key={pid}>
          <code>{sanitize(command)}</code> <span class="dim">PID {pid}</span>
        </li>
      ))}
      {children}
    </ul>
  );
}

function Leftovers({ result: { survivors, caveats } }: { result: ResponseResult }) {
  if (survivors.length + caveats.length === 0) return null;
  return (
    <>
      <p>Not covered:</p>
      <ProcessList processes={survivors}>
        {caveats.map((text) => (
          <li key={text}>{sanitize(text)}</li>
        ))}
      </ProcessList>
    </>
  );
}

export function ResponseOutcomeNote({
  result,
  label = "Result",
}: {
  result: ResponseResult;
  label?: string;
}) {
  return (
    <div role="status" class="outcome">
      <p class={["applied", "gone", "undone"].includes(result.result) ? "" : "bad"}>
        {sanitize(label)}: {sanitize(result.text)}.
      </p>
      {result.result === "incomplete" && <Leftovers result={result} />}
    </div>
  );
}

interface StatusProps extends ButtonsProps, Pick<DialogProps, "incident" | "onDone"> {
  processes: RunningProcess[];
  /** Whether `host` predates the last action, which may have replaced an active one. */
  isOutdated: boolean;
}

/** Shows a host's active pauses and isolations, and any restrictions on responding there. */
export function HostResponseStatus({
  incident,
  host,
  processes,
  isOutdated,
  onDone,
  onSelect,
}: StatusProps) {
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
  const buttonState = isOutdated ? { disabled: true } : permission();

  return (
    <>
      {host.active.map(({ id, action, target, requester, expires_at }) => (
        <p key={id} class="active-action">
          <b>{action === "pause" ? "Paused" : "Isolated"}:</b> {sanitize(target.description)} on{" "}
          {hostname}{" "}
          <span class="dim">
            by {sanitize(requester)}, until {clock(expires_at)}.{" "}
            {target.kind === "login" ? "New sessions aren't" : "A replacement isn't"} covered.
          </span>{" "}
          {host.actions.includes(action) && (
            <button
              type="button"
              {...buttonState}
              onClick={() => onSelect({ action, label: "Extend", target, host, extends: id })}
            >
              Extend…
            </button>
          )}{" "}
          <button type="button" {...buttonState} onClick={() => undo(id)}>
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
  if (host.targets.length === 0 && hostProcesses.every(({ targets }) => targets.length === 0))
    return (
      <>
        only containers can be stopped unless <code>response.targets</code> is <code>all</code>.
      </>
    );
  return host.dry_run && `actions are dry runs because ${sanitize(host.dry_run)}.`;
}
