/** A modal dialog that wraps its content, including the buttons, in a form. */
import type { ComponentChildren } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";
import { changeError } from "../api/client";

interface Props {
  title: string;
  onClose: () => void;
  onSubmit?: (data: FormData) => void;
  children: ComponentChildren;
}

/** Clears `changeError` when it opens and displays any later error inline. */
export function Dialog({ title, onClose, onSubmit, children }: Props) {
  const dialog = useRef<HTMLDialogElement>(null);

  // Use a layout effect so that the dialog is open before the user starts typing a note.
  useLayoutEffect(() => {
    const element = dialog.current;
    changeError.value = "";
    element?.showModal();
    // Closing the dialog restores the previous focus.
    return () => element?.close();
  }, []);

  // Handle `cancel` rather than `close`, which fires so late that the next keystroke may have
  // already opened another dialog.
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
