/** The shared wrapper for the dialogs that submit a triage decision or a response action. */
import type { ComponentChildren } from "preact";
import { useRef } from "preact/hooks";
import { Dialog } from "../dialog";

export const NOTE_LENGTH_MAX = 4000;

interface Props {
  title: string;
  submitLabel: string;
  /** Disables the submit button, for example while part of the dialog is still loading. */
  isDisabled?: boolean;
  /** Sends the decision. Resolves to `null` or `false` on failure. */
  send: (data: FormData) => Promise<unknown>;
  onClose: () => void;
  children: ComponentChildren;
}

/** Closes only if `send` succeeds, so that a failure doesn't discard the user's input. */
export function DecisionDialog({ title, submitLabel, isDisabled, send, onClose, children }: Props) {
  const isSending = useRef(false);

  const submit = async (data: FormData) => {
    if (isSending.current) return;

    isSending.current = true;
    if (await send(data)) onClose();
    isSending.current = false;
  };

  return (
    <Dialog title={title} onClose={onClose} onSubmit={submit}>
      {children}
      <div class="buttons">
        <button type="submit" class="main" disabled={isDisabled}>
          {submitLabel}
        </button>
        <button type="button" onClick={onClose}>
          Cancel
        </button>
      </div>
    </Dialog>
  );
}
