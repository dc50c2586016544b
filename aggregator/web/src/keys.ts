/** Keyboard shortcuts: single keys, which are inactive while a field has the focus. */
import { signal } from "@preact/signals";
import { useEffect, useRef } from "preact/hooks";

export type Shortcuts = Record<string, (event: KeyboardEvent) => void>;

/**
 * Whether single-key shortcuts are on. Users of speech input turn them off, because dictated text
 * would trigger them.
 */
export const areKeysActive = signal(localStorage.getItem("keys") !== "off");

export function toggleKeys(): void {
  areKeysActive.value = !areKeysActive.value;
  localStorage.setItem("keys", areKeysActive.value ? "on" : "off");
}

/** The shortcuts of all mounted components, newest first: an opened alert overrides its list. */
const handlers: { current: Shortcuts }[] = [];

/** Adds shortcuts while a component is mounted. Names are those of `KeyboardEvent.key`, letters in lower case. */
export function useKeys(shortcuts: Shortcuts): void {
  const entry = useRef(shortcuts);
  entry.current = shortcuts;
  useEffect(() => {
    handlers.unshift(entry);
    return () => {
      handlers.splice(handlers.indexOf(entry), 1);
    };
  }, [entry]);
}

/** Time in which the second key of a sequence such as `G A` has to follow. */
const SEQUENCE_MS = 1500;
/** The first key of a sequence that has begun, and when it was pressed. */
let prefix = { key: "", at: 0 };

export function listenForKeys(): void {
  addEventListener("keydown", (event) => {
    // A checkbox takes no text, so shortcuts work right after the user has selected something.
    const isField = (event.target as Element).matches?.(
      "input:not([type=checkbox]), textarea, select, [contenteditable]",
    );
    if (event.ctrlKey || event.metaKey || event.altKey) return;
    const isModal = document.querySelector("dialog[open]") !== null;
    if (isField || isModal || !areKeysActive.value || event.defaultPrevented) return;

    // A sequence such as `g a` takes precedence over its last key alone.
    const key = event.key.length === 1 ? event.key.toLowerCase() : event.key;
    const sequence = event.timeStamp - prefix.at < SEQUENCE_MS ? `${prefix.key} ${key}` : key;
    const handler =
      handlers.find(({ current }) => current[sequence]) ??
      handlers.find(({ current }) => current[key]);
    prefix = key === "g" ? { key, at: event.timeStamp } : { key: "", at: 0 };

    if (!handler) return;
    event.preventDefault();
    (handler.current[sequence] ?? handler.current[key])?.(event);
  });
}
