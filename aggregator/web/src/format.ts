/** Numbers, times and text for people. */
import { signal } from "@preact/signals";

/** Whether times are shown in UTC instead of the time zone of the viewer. */
export const isUtc = signal(false);

export function toggleUtc(): void {
  isUtc.value = !isUtc.value;
}

const integers = new Intl.NumberFormat("en");

/** Formats a number: in full below a million, and otherwise like `1.2 million`. */
export function count(value: number): string {
  if (value < 1e6) return integers.format(value);
  const [unit, name] = value < 1e9 ? [1e6, "million"] : [1e9, "billion"];
  return `${(value / unit).toFixed(value < 100 * unit ? 1 : 0)} ${name}`;
}

/** `1 alert`, `2 alerts`. */
export function plural(value: number, noun: string): string {
  return `${count(value)} ${noun}${value === 1 ? "" : "s"}`;
}

const MINUTE = 60_000;
const HOUR = 60 * MINUTE;
const DAY = 24 * HOUR;

/** Formats a duration like `40 s`, `4 min`, `2 h 37` or `3 days`. */
export function duration(ms: number): string {
  if (ms < MINUTE) return `${Math.max(0, Math.round(ms / 1000))} s`;
  if (ms < HOUR) return `${Math.floor(ms / MINUTE)} min`;
  if (ms < 2 * DAY) {
    const minutes = Math.floor((ms % HOUR) / MINUTE);
    return `${Math.floor(ms / HOUR)} h${minutes ? ` ${String(minutes).padStart(2, "0")}` : ""}`;
  }
  return `${Math.floor(ms / DAY)} days`;
}

export function age(time: string, now = Date.now()): string {
  return duration(now - Date.parse(time));
}

/** A cache of formats by their options. Creating a format takes longer than rendering a table row. */
const formats = new Map<string, Intl.DateTimeFormat>();

function parts(time: string | number, options: Intl.DateTimeFormatOptions): string {
  const zone = isUtc.value ? { timeZone: "UTC" } : {};
  const key = JSON.stringify([options, zone]);
  const format = formats.get(key) ?? new Intl.DateTimeFormat("en-GB", { ...options, ...zone });
  formats.set(key, format);
  return format.format(new Date(time)).replaceAll(",", "");
}

/** `02:14:07` */
export function clock(time: string | number): string {
  return parts(time, { hour: "2-digit", minute: "2-digit", second: "2-digit" });
}

/** `02:14` */
export function hourMinute(time: string | number): string {
  return parts(time, { hour: "2-digit", minute: "2-digit" });
}

/** `Monday 23 November` */
export function day(time: string | number): string {
  return parts(time, { weekday: "long", day: "numeric", month: "long" });
}

/** `Mon 02:18` */
export function weekdayTime(time: string | number): string {
  return parts(time, { weekday: "short", hour: "2-digit", minute: "2-digit" });
}

/** `Tue 24 Nov 02:18:26` */
export function dayClock(time: string | number): string {
  const date = parts(time, { weekday: "short", day: "numeric", month: "short" });
  return `${date} ${clock(time)}`;
}

/** Formats `time` with its date, or without the date if `known` is on the same day. */
export function clockAfter(known: string, time: string): string {
  return day(time) === day(known) ? clock(time) : dayClock(time);
}

/** Formats a time as `02:14` today, as `Mon 14:02` within six days, and else as `22 Dec 14:02`. */
export function moment(time: string, now = Date.now()): string {
  if (day(time) === day(now)) return hourMinute(time);
  if (Math.abs(now - Date.parse(time)) < 6 * DAY) return weekdayTime(time);
  return `${parts(time, { day: "numeric", month: "short" })} ${hourMinute(time)}`;
}

/** `2026-11-24T02:18`: the value of an input for date and time, in the time zone that is shown. */
export function toInputTime(time: number): string {
  const offset = isUtc.value ? 0 : new Date(time).getTimezoneOffset() * MINUTE;
  return new Date(time - offset).toISOString().slice(0, 16);
}

/** The inverse of `toInputTime`; `NaN` for an incomplete value. */
export function fromInputTime(value: string): number {
  return Date.parse(isUtc.value ? `${value}Z` : value);
}

/** Name of the time zone: `Berlin`, `UTC`. */
export function zoneName(): string {
  const zone = isUtc.value ? "UTC" : Intl.DateTimeFormat().resolvedOptions().timeZone;
  return (zone.split("/").pop() ?? zone).replaceAll("_", " ");
}

/**
 * Replaces deceptive characters by their code points, because attackers choose the text of alerts.
 * These are control characters, direction marks, invisible characters, and Cyrillic or Greek letters
 * inside Latin words.
 */
export function visible(text: string): string {
  // Plain ASCII returns early, because the regular expressions below take long to compile.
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

/** First letter in upper case, underscores as spaces. */
export function title(text: string): string {
  return text.charAt(0).toUpperCase() + text.slice(1).replaceAll("_", " ");
}
