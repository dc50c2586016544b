/**
 * Single-key shortcuts, which are disabled while a dialog is open or a form field other than a
 * checkbox has focus.
 */
import { signal } from "@preact/signals";
import { useEffect, useRef } from "preact/hooks";

export type Shortcuts = Record<string, (event: KeyboardEvent) => void>;

/**
 * Whether single-key shortcuts are enabled. They can be turned off because dictation software would
 * trigger them by accident.
 */
export const areShortcutsEnabled = signal(localStorage.getItem("keys") !== "off");

export function toggleShortcuts(): void {
  areShortcutsEnabled.value = !areShortcutsEnabled.value;
  localStorage.setItem("keys", areShortcutsEnabled.value ? "on" : "off");
}

/**
 * Shortcuts for all mounted components, newest first, so that the alert panel's shortcuts override
 * the list's.
 */
const handlers: { current: Shortcuts }[] = [];

/**
 * Registers shortcuts while a component is mounted. Keys are `KeyboardEvent.key` values, with
 * letters in lowercase.
 */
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

/** The timeout for the second key in a sequence such as `G A`. */
const SEQUENCE_TIMEOUT_MS = 1500;
/** The first key of the pending sequence, and when it was pressed. */
let prefix = { key: "", at: 0 };

export function listenForKeys(): void {
  addEventListener("keydown", (event) => {
    // Checkboxes don't accept text, so keep shortcuts working right after the user checks one.
    const isField = (event.target as Element).matches?.(
      "input:not([type=checkbox]), textarea, select, [contenteditable]",
    );
    if (event.ctrlKey || event.metaKey || event.altKey) return;
    const isModal = document.querySelector("dialog[open]") !== null;
    if (isField || isModal || !areShortcutsEnabled.value || event.defaultPrevented) return;

    // A sequence such as `g a` takes precedence over its last key alone.
    const key = event.key.length === 1 ? event.key.toLowerCase() : event.key;
    const sequence =
      event.timeStamp - prefix.at < SEQUENCE_TIMEOUT_MS ? `${prefix.key} ${key}` : key;
    const handler =
      handlers.find(({ current }) => current[sequence]) ??
      handlers.find(({ current }) => current[key]);
    prefix = key === "g" ? { key, at: event.timeStamp } : { key: "", at: 0 };

    if (!handler) return;
    event.preventDefault();
    (handler.current[sequence] ?? handler.current[key])?.(event);
  });
}
