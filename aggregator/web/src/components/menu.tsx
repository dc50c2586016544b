/** A button with a dropdown panel. */
import type { ComponentChildren } from "preact";
import { useEffect, useRef } from "preact/hooks";
import "./menu.css";

/** The panel closes when the user clicks a link or a `data-close` element inside it. */
export function Menu({
  label,
  children,
}: {
  label: ComponentChildren;
  children: ComponentChildren;
}) {
  const details = useRef<HTMLDetailsElement>(null);

  // Close on Escape or an outside click.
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
