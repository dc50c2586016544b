/** The condition field and time range picker above alert and incident lists. */
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { searchJournals } from "../api/activity";
import { query } from "../api/client";
import { activityTerm } from "../condition";
import { fromInputTime, toInputTime, weekdayTime, zoneName } from "../format";
import { useKeys } from "../keys";
import { defaultSince, param, setParams, timeRange } from "../url";
import { ActivityMatches } from "./activity/matches";
import { ConditionField } from "./condition";
import { Menu } from "./menu";

interface Props {
  hint?: string;
  error?: string;
  hasRange?: boolean;
  children?: ComponentChildren;
}

export function SearchBar({ hint, error, hasRange = true, children }: Props) {
  const term = activityTerm(param("q"));
  return (
    <>
      <div class="search-bar" role="search">
        <ConditionField
          onSubmit={(text) => searchJournals(activityTerm(text))}
          {...(hint ? { hint } : {})}
          {...(error ? { error } : {})}
        />
        {hasRange && <TimeRange />}
        {children}
      </div>
      {term && <ActivityMatches text={term} />}
    </>
  );
}

const RANGES: [string, string][] = [
  ["1h", "Last hour"],
  ["6h", "Last 6 hours"],
  ["24h", "Last 24 hours"],
  ["7days", "Last 7 days"],
  ["30days", "Last 30 days"],
];

/** Returns the start and end of the selected time range as Unix timestamps in milliseconds. */
function bounds(): [number, number] {
  const { since, until } = timeRange();
  const end = until ? Date.parse(until) : Date.now();

  const age = /^(\d+)(m|h|days?)$/.exec(since);
  if (!age) return [Date.parse(since), end];
  const unit = { m: 60_000, h: 3_600_000 }[age[2] ?? ""] ?? 86_400_000;
  return [end - Number(age[1]) * unit, end];
}

export function selectRange(from: number, to: number): void {
  setParams({ since: null, from: new Date(from).toISOString(), to: new Date(to).toISOString() });
}

/**
 * The time range picker. The URL holds either a relative range (`since`) or an absolute range
 * (`from` and `to`).
 */
export function TimeRange() {
  // Shifts the range by a fraction of its length, clamping the end to the current time.
  const shift = (fraction: number) => {
    const [from, to] = bounds();
    const step = (to - from) * fraction;
    selectRange(from + step, Math.min(Date.now(), to + step));
  };

  // Doubles the range around its midpoint, clamping the end to the current time.
  const zoomOut = () => {
    const [from, to] = bounds();
    selectRange(from - (to - from) / 2, Math.min(Date.now(), to + (to - from) / 2));
  };
  useKeys({ "[": () => shift(-0.5), "]": () => shift(0.5), z: zoomOut });

  const from = param("from");
  const since = param("since") || defaultSince();
  const to = param("to");
  const absolute = from && `${weekdayTime(from)} – ${to ? weekdayTime(to) : "now"}`;

  // Changing the key resets the form when the range or time zone changes.
  const formKey = `${from} ${to} ${since} ${zoneName()}`;

  return (
    <Menu label={absolute || (RANGES.find(([value]) => value === since)?.[1] ?? `Last ${since}`)}>
      {RANGES.map(([value, name]) => (
        <button
          key={value}
          type="button"
          data-close
          aria-pressed={!from && since === value}
          onClick={() =>
            setParams({ since: value === defaultSince() ? null : value, from: null, to: null })
          }
        >
          {name}
        </button>
      ))}
      <button type="button" onClick={() => shift(-0.5)}>
        Earlier <kbd>[</kbd>
      </button>
      <button type="button" onClick={() => shift(0.5)}>
        Later <kbd>]</kbd>
      </button>
      <button type="button" onClick={zoomOut}>
        Zoom out <kbd>Z</kbd>
      </button>
      <CustomRange key={formKey} />
    </Menu>
  );
}

/** A form for an exact start and end. The default end is rounded up to the next minute. */
function CustomRange() {
  // Read the range only once, because a relative range moves with the clock.
  const [[from, to]] = useState(bounds);
  const [start, setStart] = useState(toInputTime(from || Date.now()));

  return (
    <form
      onSubmit={(event) => {
        event.preventDefault();
        selectRange(
          fromInputTime(start),
          fromInputTime(String(new FormData(event.currentTarget).get("to"))),
        );

        // Close the enclosing menu.
        event.currentTarget.closest("details")?.removeAttribute("open");
      }}
    >
      <label class="field">
        <span>From (time received, {zoneName()})</span>
        <input
          type="datetime-local"
          required
          value={start}
          onInput={(event) => setStart(event.currentTarget.value)}
        />
      </label>
      <label class="field">
        <span>To</span>
        <input
          type="datetime-local"
          name="to"
          required
          min={start}
          defaultValue={toInputTime((to || Date.now()) + 59_999)}
        />
      </label>
      <button type="submit" class="main">
        Apply
      </button>
    </form>
  );
}

/** Returns the query parameters for the page's condition and time range, together with `extra`. */
export function searchParams(
  extra: Record<string, string | number | boolean | string[] | undefined> = {},
) {
  return { condition: param("q"), ...timeRange(), ...extra };
}

export const searchPath = (path: string, extra: Parameters<typeof searchParams>[0] = {}) =>
  query(`/v1${path}`, searchParams(extra));
