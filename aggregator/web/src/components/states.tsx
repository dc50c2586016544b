/** Error, loading and empty states. */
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

/** A callout for a problem that needs attention, optionally with an action. */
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

/** Skeleton rows for loading content. They appear after a short delay to avoid flicker. */
export function Placeholder({ rows = 6 }: { rows?: number }) {
  const [isShown, setShown] = useState(false);
  useEffect(() => {
    const timer = setTimeout(() => setShown(true), 300);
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
 * Renders a placeholder until the data loads, then the content. Errors appear above the last
 * successfully loaded content.
 */
export function Loader<T>({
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
