/** The frame of all dialogs that send a decision. */
import type { ComponentChildren } from "preact";
import { useRef } from "preact/hooks";
import { Dialog } from "../dialog";

export const NOTE_LENGTH_MAX = 4000;

interface Props {
  title: string;
  submitLabel: string;
  /** Whether the dialog cannot be submitted yet, because a part of it is still loading. */
  isWaiting?: boolean;
  /** Sends the decision. Returns `null` or `false` if that failed. */
  send: (data: FormData) => Promise<unknown>;
  onClose: () => void;
  children: ComponentChildren;
}

/** The dialog closes only if `send` succeeds, so that a failure does not lose what the user wrote. */
export function DecisionDialog({ title, submitLabel, isWaiting, send, onClose, children }: Props) {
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
        <button type="submit" class="main" disabled={isWaiting}>
          {submitLabel}
        </button>
        <button type="button" onClick={onClose}>
          Cancel
        </button>
      </div>
    </Dialog>
  );
}
