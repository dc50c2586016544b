/** A button that opens a small panel below it. */
import type { ComponentChildren } from "preact";
import { useEffect, useRef } from "preact/hooks";
import "./menu.css";

/**
 * A button with a drop-down panel. A click on a link in the panel, or on an element with
 * `data-close`, closes it.
 */
export function Menu({
  label,
  children,
}: {
  label: ComponentChildren;
  children: ComponentChildren;
}) {
  const details = useRef<HTMLDetailsElement>(null);

  // Escape or a click outside of the menu closes the panel.
  useEffect(() => {
    const close = (event: Event) => {
      const isInside =
        event.type === "pointerdown" && details.current?.contains(event.target as Node);
      const isOtherKey = event instanceof KeyboardEvent && event.key !== "Escape";
      if (!details.current?.open || isInside || isOtherKey) return;

      details.current.open = false;
      if (event instanceof KeyboardEvent) details.current.querySelector("summary")?.focus();
    };

    addEventListener("pointerdown", close);
    addEventListener("keydown", close);
    return () => {
      removeEventListener("pointerdown", close);
      removeEventListener("keydown", close);
    };
  }, []);

  return (
    <details class="menu" ref={details}>
      <summary class="button">{label}</summary>
      <div
        class="panel"
        onClick={(event) => {
          const isChoice = (event.target as Element).closest("[data-close], a");
          if (isChoice && details.current) details.current.open = false;
        }}
      >
        {children}
      </div>
    </details>
  );
}
