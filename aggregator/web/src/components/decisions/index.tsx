/** Buttons, keys and dialogs that acknowledge, resolve, assign, silence and annotate incidents. */
import { signal } from "@preact/signals";
import { changeError, reasonOf } from "../../api/client";
import { may, missingPermission } from "../../api/session";
import { visible } from "../../format";
import { useKeys } from "../../keys";
import { navigate, newSilenceUrl } from "../../url";
import { DecisionDialog, NOTE_LENGTH_MAX } from "./dialog";
import { ResolveDialog } from "./resolve-dialog";
import { proposeSilence } from "./silence-offer";
import { decide, type Subject } from "./subject";
import "./decisions.css";

const DIALOGS = { resolve: ResolveDialog, note: NoteDialog, assign: AssignDialog };

const openedDialog = signal<{ kind: keyof typeof DIALOGS; subject: Subject } | null>(null);

export function openDialog(kind: keyof typeof DIALOGS, subject: Subject) {
  openedDialog.value = { kind, subject };
}

/** Renders the dialog that an action has opened. The app mounts this component once. */
export function DecisionDialogs() {
  if (!openedDialog.value) return null;

  const { kind, subject } = openedDialog.value;
  const OpenedDialog = DIALOGS[kind];
  const close = () => {
    openedDialog.value = null;
  };
  return <OpenedDialog subject={subject} onClose={close} />;
}

/** Acknowledges the incidents, and tells the user if one stays open because it has new findings. */
export async function acknowledge(subject: Subject) {
  const decided = await decide(subject, { action: "acknowledge" });

  const stillOpen = decided?.incidents.find(({ status }) => status === "open");
  if (stillOpen) {
    changeError.value = `New findings have arrived in ${visible(stillOpen.name)}. The incident is assigned to you, but stays open until you acknowledge it again.`;
  }
}

/** Opens the form for a silence, filled in with the rules and the origin of the incidents. */
async function openSilenceForm(subject: Subject) {
  try {
    const { matchers } = await proposeSilence(subject, { administration: false });
    navigate(newSilenceUrl(matchers));
  } catch (error) {
    changeError.value = `Failed to propose a silence: ${visible(reasonOf(error))}`;
  }
}

/** Binds the keys A, R, S and N to the actions on the selected incidents. */
export function useDecisionKeys(subject: Subject | null) {
  useKeys({
    a: () => subject && may("acknowledge") && acknowledge(subject),
    r: () => subject && may("acknowledge") && openDialog("resolve", subject),
    s: () => subject && may("silence") && openSilenceForm(subject),
    n: () => subject && may("acknowledge") && openDialog("note", subject),
  });
}

/**
 * The buttons that act on incidents. `isOpen` says whether one of the incidents is open. Without
 * the permission, a button is disabled and its tooltip says why. The permission "acknowledge"
 * covers all decisions.
 */
export function DecisionButtons({ subject, isOpen }: { subject: Subject; isOpen: boolean }) {
  const denied = missingPermission("acknowledge");
  const permissionProps = { disabled: denied !== undefined, title: denied };
  const number = subject.incidents.length > 1 ? ` ${subject.incidents.length}` : "";

  return (
    <>
      {isOpen ? (
        <button
          type="button"
          class="main"
          {...permissionProps}
          onClick={() => acknowledge(subject)}
        >
          Acknowledge{number} <kbd>A</kbd>
        </button>
      ) : (
        <button
          type="button"
          {...permissionProps}
          onClick={() => decide(subject, { action: "reopen" })}
        >
          Reopen{number}
        </button>
      )}
      <button type="button" {...permissionProps} onClick={() => openDialog("resolve", subject)}>
        Resolve{number}… <kbd>R</kbd>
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
      title={`Note on ${visible(subject.name)}`}
      submitLabel="Add note"
      send={send}
      onClose={onClose}
    >
      <label class="field">
        <span>Note for the timeline of the incident</span>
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
      title={`Assign ${visible(subject.name)}`}
      submitLabel="Assign"
      send={send}
      onClose={onClose}
    >
      <label class="field">
        <span>User name (empty: nobody)</span>
        <input name="assignee" autocapitalize="none" spellcheck={false} />
      </label>
    </DecisionDialog>
  );
}
