/** Controls for acknowledging, resolving, assigning, silencing and annotating incidents. */
import { signal } from "@preact/signals";
import { changeError, errorMessage } from "../../api/client";
import { can, missingPermission } from "../../api/session";
import { sanitize } from "../../format";
import { useKeys } from "../../keys";
import { navigate, newSilenceUrl } from "../../url";
import { DecisionDialog, NOTE_LENGTH_MAX } from "./dialog";
import { ResolveDialog } from "./resolve-dialog";
import { proposeSilence } from "./silence-offer";
import { decide, type Subject } from "./subject";
import { WatchDialog } from "./watch-offer";
import "./decisions.css";

const DIALOGS = {
  resolve: ResolveDialog,
  note: NoteDialog,
  assign: AssignDialog,
  watch: WatchDialog,
};

const activeDialog = signal<{ kind: keyof typeof DIALOGS; subject: Subject } | null>(null);

export function openDialog(kind: keyof typeof DIALOGS, subject: Subject) {
  activeDialog.value = { kind, subject };
}

/** Renders the active decision dialog. The app mounts this component once. */
export function DecisionDialogs() {
  if (!activeDialog.value) return null;

  const { kind, subject } = activeDialog.value;
  const ActiveDialog = DIALOGS[kind];
  const close = () => {
    activeDialog.value = null;
  };
  return <ActiveDialog subject={subject} onClose={close} />;
}

/** Acknowledges the incidents and warns if any remain open because of new findings. */
export async function acknowledge(subject: Subject) {
  const result = await decide(subject, { action: "acknowledge" });

  const stillOpen = result?.incidents.find(({ status }) => status === "open");
  if (stillOpen) {
    changeError.value = `There are new alerts in ${sanitize(stillOpen.name)}. The incident is assigned to you but remains open until you acknowledge it again.`;
  }
}

/** Opens the silence form, prefilled with the incidents' rules and origin. */
async function openSilenceForm(subject: Subject) {
  try {
    const { matchers } = await proposeSilence(subject, { administration: false });
    navigate(newSilenceUrl(matchers));
  } catch (error) {
    changeError.value = `Failed to propose a silence: ${sanitize(errorMessage(error))}`;
  }
}

/** Binds the A, R, S and N shortcuts to the selected incidents. */
export function useDecisionKeys(subject: Subject | null) {
  useKeys({
    a: () => subject && can("acknowledge") && acknowledge(subject),
    r: () => subject && can("acknowledge") && openDialog("resolve", subject),
    s: () => subject && can("silence") && openSilenceForm(subject),
    n: () => subject && can("acknowledge") && openDialog("note", subject),
  });
}

/**
 * The triage buttons, which all require the `acknowledge` permission. `statuses` has the status of
 * each incident.
 */
export function DecisionButtons({ subject, statuses }: { subject: Subject; statuses: string[] }) {
  const hasOpen = statuses.includes("open");
  const isAcknowledged = statuses.includes("acknowledged");
  const deniedReason = missingPermission("acknowledge");
  const permissionProps = { disabled: deniedReason !== undefined, title: deniedReason };
  const countSuffix = subject.incidents.length > 1 ? ` ${subject.incidents.length}` : "";

  return (
    <>
      {hasOpen ? (
        <button
          type="button"
          class="main"
          {...permissionProps}
          onClick={() => acknowledge(subject)}
        >
          Acknowledge{countSuffix} <kbd>A</kbd>
        </button>
      ) : (
        <button
          type="button"
          {...permissionProps}
          onClick={() => decide(subject, { action: "reopen" })}
        >
          {isAcknowledged ? "Unacknowledge" : "Reopen"}
          {countSuffix}
        </button>
      )}
      <button type="button" {...permissionProps} onClick={() => openDialog("resolve", subject)}>
        Resolve{countSuffix}… <kbd>R</kbd>
      </button>
      <button type="button" {...permissionProps} onClick={() => openDialog("note", subject)}>
        Note <kbd>N</kbd>
      </button>
    </>
  );
}

interface DialogProps {
  subject: Subject;
  onClose: () => void;
}

function NoteDialog({ subject, onClose }: DialogProps) {
  const send = (data: FormData) =>
    decide(subject, { action: "comment", note: String(data.get("note")) });

  return (
    <DecisionDialog
      title={`Note on ${sanitize(subject.name)}`}
      submitLabel="Add note"
      send={send}
      onClose={onClose}
    >
      <label class="field">
        <span>Note for the incident's log</span>
        <textarea name="note" rows={3} required maxLength={NOTE_LENGTH_MAX} />
      </label>
    </DecisionDialog>
  );
}

function AssignDialog({ subject, onClose }: DialogProps) {
  const send = (data: FormData) =>
    decide(subject, { action: "assign", assignee: String(data.get("assignee")).trim() });

  return (
    <DecisionDialog
      title={`Assign ${sanitize(subject.name)}`}
      submitLabel="Assign"
      send={send}
      onClose={onClose}
    >
      <label class="field">
        <span>Username (leave empty to unassign)</span>
        <input name="assignee" autocapitalize="none" spellcheck={false} />
      </label>
    </DecisionDialog>
  );
}
