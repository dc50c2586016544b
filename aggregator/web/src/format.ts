/** Human-readable formatting for numbers, times and text. */
import { signal } from "@preact/signals";

/** Whether times are shown in UTC instead of the browser's time zone. */
export const isUtc = signal(false);

export function toggleUtc(): void {
  isUtc.value = !isUtc.value;
}

const numberFormat = new Intl.NumberFormat("en");

/** Formats a number, abbreviating millions and billions, as in `1.2 million`. */
export function count(value: number): string {
  if (value < 1e6) return numberFormat.format(value);
  const [unit, name] = value < 1e9 ? [1e6, "million"] : [1e9, "billion"];
  return `${(value / unit).toFixed(value < 100 * unit ? 1 : 0)} ${name}`;
}

/** Describes an amount of uploaded data, such as `2.1 MB sent`. */
export function sent(bytes: number): string {
  const power = Math.min(Math.floor((String(bytes).length - 1) / 3), 3);
  const amount = Math.floor((bytes * 10) / 1000 ** power) / 10;
  return `${amount.toFixed(power && 1)} ${["B", "kB", "MB", "GB"][power]} sent`;
}

/** Formats a count with its noun, such as `1 alert` or `2 alerts`. */
export function plural(value: number, noun: string): string {
  return `${count(value)} ${noun}${value === 1 ? "" : "s"}`;
}

const MINUTE = 60_000;
const HOUR = 60 * MINUTE;
const DAY = 24 * HOUR;

/** Formats a duration, such as `40s`, `4m`, `2h 37m` or `3 days`. */
export function duration(ms: number): string {
  if (ms < MINUTE) return `${Math.max(0, Math.round(ms / 1000))}s`;
  if (ms < HOUR) return `${Math.floor(ms / MINUTE)}m`;
  if (ms < 2 * DAY) {
    const minutes = Math.floor((ms % HOUR) / MINUTE);
    return `${Math.floor(ms / HOUR)}h${minutes ? ` ${minutes}m` : ""}`;
  }
  return `${Math.floor(ms / DAY)} days`;
}

export function age(time: string, now = Date.now()): string {
  return duration(now - Date.parse(time));
}

/** Formatters, cached by options because creating one is slower than rendering a table row. */
const formatters = new Map<string, Intl.DateTimeFormat>();

function formatTime(time: string | number, options: Intl.DateTimeFormatOptions): string {
  const zone = isUtc.value ? { timeZone: "UTC" } : {};
  const key = JSON.stringify([options, zone]);
  const format =
    formatters.get(key) ??
    new Intl.DateTimeFormat("en-US", { hourCycle: "h23", ...options, ...zone });
  formatters.set(key, format);
  return format.format(new Date(time));
}

/** Formats a time as `02:14:07`. */
export function clock(time: string | number): string {
  return formatTime(time, { hour: "2-digit", minute: "2-digit", second: "2-digit" });
}

/** Formats a time as `02:14`. */
export function hourMinute(time: string | number): string {
  return formatTime(time, { hour: "2-digit", minute: "2-digit" });
}

/** Formats a date as `Monday, November 23`. */
export function day(time: string | number): string {
  return formatTime(time, { weekday: "long", day: "numeric", month: "long" });
}

/** Formats a time as `Mon 02:18`. */
export function weekdayTime(time: string | number): string {
  return formatTime(time, { weekday: "short", hour: "2-digit", minute: "2-digit" });
}

/** Formats a time as `Tue, Nov 24 02:18:26`. */
export function dateTime(time: string | number): string {
  const date = formatTime(time, { weekday: "short", day: "numeric", month: "short" });
  return `${date} ${clock(time)}`;
}

/** Formats `time`, omitting the date if it's on the same day as `reference`. */
export function clockOrDateTime(reference: string, time: string): string {
  return day(time) === day(reference) ? clock(time) : dateTime(time);
}

/** Formats a time as `02:14` (today), `Mon 14:02` (within six days) or `Dec 22 14:02`. */
export function shortTime(time: string, now = Date.now()): string {
  if (day(time) === day(now)) return hourMinute(time);
  if (Math.abs(now - Date.parse(time)) < 6 * DAY) return weekdayTime(time);
  return `${formatTime(time, { day: "numeric", month: "short" })} ${hourMinute(time)}`;
}

/** Formats a `datetime-local` value, such as `2026-11-24T02:18`, in the display time zone. */
export function toInputTime(time: number): string {
  const offset = isUtc.value ? 0 : new Date(time).getTimezoneOffset() * MINUTE;
  return new Date(time - offset).toISOString().slice(0, 16);
}

/** The inverse of `toInputTime`. Returns `NaN` for an incomplete value. */
export function fromInputTime(value: string): number {
  return Date.parse(isUtc.value ? `${value}Z` : value);
}

/** Returns the display time zone's name, such as `Berlin` or `UTC`. */
export function zoneName(): string {
  const zone = isUtc.value ? "UTC" : Intl.DateTimeFormat().resolvedOptions().timeZone;
  return (zone.split("/").pop() ?? zone).replaceAll("_", " ");
}

/**
 * Replaces deceptive characters with their code points, because alert text is attacker-controlled.
 * This covers control characters, direction marks, invisible characters, and Cyrillic or Greek
 * letters inside Latin words.
 */
export function sanitize(text: string): string {
  // Fast path for printable ASCII, because the regular expressions below are slow to compile.
  if (/^[ -~]*$/.test(text)) return text;
  return text
    .replace(/[\p{Cc}\p{Cf}\p{Zl}\p{Zp}\p{Co}\u115f\u1160\u3164]/gu, codePoint)
    .replace(/[\p{L}\p{M}]+/gu, (word) =>
      /\p{Script=Latin}/u.test(word)
        ? word.replace(/[\p{Script=Cyrillic}\p{Script=Greek}]/gu, codePoint)
        : word,
    );
}

function codePoint(character: string): string {
  return `‹U+${(character.codePointAt(0) ?? 0).toString(16).toUpperCase().padStart(4, "0")}›`;
}

/** Capitalizes the first letter and replaces underscores with spaces. */
export function humanize(text: string): string {
  return text.charAt(0).toUpperCase() + text.slice(1).replaceAll("_", " ");
}
