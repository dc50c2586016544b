/** What a section shows instead of its content: an error, placeholders, or why it is empty. */
import type { ComponentChildren } from "preact";
import { useEffect, useState } from "preact/hooks";
import type { Data } from "../api/data";
import "./states.css";

export function Message({ title, children }: { title: string; children?: ComponentChildren }) {
  return (
    <div class="message">
      <h2>{title}</h2>
      {children}
    </div>
  );
}

/** A condition that needs attention, with the action to take. */
export function Notice({
  children,
  kind = "warning",
}: {
  children: ComponentChildren;
  kind?: string;
}) {
  return (
    <div class={`notice-bar ${kind}`} role="status">
      {children}
    </div>
  );
}

/** Grey rows that stand for content while it loads. They appear after 0.3 s, to avoid flicker. */
export function Placeholder({ rows = 6 }: { rows?: number }) {
  const [isShown, show] = useState(false);
  useEffect(() => {
    const timer = setTimeout(() => show(true), 300);
    return () => clearTimeout(timer);
  }, []);
  if (!isShown) return null;

  return (
    <div class="placeholder" role="status" aria-label="Loading">
      {Array.from({ length: rows }, (_, row) => (
        <div key={row}>
          <i />
          <i />
          <i />
        </div>
      ))}
    </div>
  );
}

/**
 * Shows the content of a section as soon as it is loaded, and an error beside the last valid
 * content. Until then it shows a placeholder with this number of `rows`.
 */
export function Loaded<T>({
  data,
  rows,
  children,
}: {
  data: Data<T>;
  rows?: number;
  children: (value: T) => ComponentChildren;
}) {
  const { value, error, isStale, reload } = data;
  return (
    <>
      {error && (
        <Notice kind={error.status === 404 || error.status === 403 ? "notice" : "warning"}>
          <p>
            <b>{error.message}</b> {error.hint}
          </p>
          {error.status !== 403 && (
            <button type="button" class="link" onClick={reload}>
              Retry
            </button>
          )}
        </Notice>
      )}
      {value !== null && <div class={isStale ? "loaded stale" : "loaded"}>{children(value)}</div>}
      {value === null && !error && <Placeholder rows={rows ?? 4} />}
    </>
  );
}
