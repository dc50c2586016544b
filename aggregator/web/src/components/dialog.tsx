/** A modal dialog with a form. Its buttons are part of the form. */
import type { ComponentChildren } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";
import { changeError } from "../api/client";

interface Props {
  title: string;
  onClose: () => void;
  onSubmit?: (data: FormData) => void;
  children: ComponentChildren;
}

/**
 * A modal dialog with a form. `changeError` says why the last request to change something failed;
 * it is cleared on opening, and then shown inside the dialog.
 */
export function Dialog({ title, onClose, onSubmit, children }: Props) {
  const dialog = useRef<HTMLDialogElement>(null);

  // A layout effect opens the dialog before the next key press, which often begins a note.
  useLayoutEffect(() => {
    const element = dialog.current;
    changeError.value = "";
    element?.showModal();
    // Closing the dialog returns the focus to the element that had it before.
    return () => element?.close();
  }, []);

  // The handler is on `cancel`, because `close` is fired later, when the next key press may already
  // have opened another dialog.
  return (
    <dialog ref={dialog} aria-labelledby="dialog-title" onCancel={onClose}>
      <form
        onSubmit={(event) => {
          event.preventDefault();
          onSubmit?.(new FormData(event.currentTarget));
        }}
      >
        <h2 id="dialog-title">{title}</h2>
        {changeError.value && (
          <p class="bad" role="alert">
            {changeError.value}
          </p>
        )}
        {children}
      </form>
    </dialog>
  );
}
