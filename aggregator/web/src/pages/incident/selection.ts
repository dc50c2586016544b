/** The rows that the user selected by clicking the attack map. */
import { signal } from "@preact/signals";

export const selectedRow = signal("");

/** Identifies the rows about a command line, file or address on a host. */
export function rowKey(hostname: string, text: string): string {
  return JSON.stringify([hostname, text]);
}

export function isSelected(hostname: string, text: string): boolean {
  return selectedRow.value === rowKey(hostname, text);
}
