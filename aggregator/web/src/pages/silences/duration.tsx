/** When a silence starts and ends, and whether it recurs. */
import { useLayoutEffect, useRef } from "preact/hooks";
import { isEndless, NO_END } from "../../api/silences";
import { fromInputTime, toInputTime, zoneName } from "../../format";
import { param, replaceParams } from "../../url";

const HOUR = 3_600_000;
const DURATIONS: [string, number][] = [
  ["30 min", HOUR / 2],
  ["2 h", 2 * HOUR],
  ["8 h", 8 * HOUR],
  ["1 day", 24 * HOUR],
  ["7 days", 168 * HOUR],
];

const chosenLength = () => Number(param("duration")) || 2 * HOUR;

const chosenStart = () => Date.parse(param("start")) || Date.now();

/** A recurring silence without a chosen end lasts this long, so that it is not forgotten for ever. */
const RECURRING_MS = 90 * 24 * HOUR;

/**
 * Returns the end of the silence. It includes the milliseconds of the clock, so it is nearly
 * unique. After a failed request, the form looks for a silence with this end.
 */
export function chosenEnd(): string {
  const defaultEnd = param("every")
    ? Math.max(chosenStart(), Date.now()) + RECURRING_MS
    : Math.max(chosenStart(), 0) + chosenLength();
  const end = Date.parse(param("until")) || defaultEnd;
  return new Date(end - (end % 1000) + (Date.now() % 1000)).toISOString();
}

/** Returns the times as the API takes them. */
export function chosenTimes() {
  const recurrence = { every: param("every"), duration: param("period") || `${chosenLength()}ms` };
  return {
    startsAt: param("start") || undefined,
    endsAt: chosenEnd(),
    recurrence: recurrence.every ? recurrence : undefined,
  };
}

interface TimeInputProps {
  /** The time in milliseconds since 1970, or `NaN` for an empty input. */
  time: number;
  onChange: (time: number) => void;
  required?: boolean;
  min?: string;
}

/** An input for a time. It is overwritten only when `time` changes, so typing is not disturbed. */
function TimeInput({ time, onChange, ...limits }: TimeInputProps) {
  const input = useRef<HTMLInputElement>(null);
  const text = time ? toInputTime(time) : "";
  useLayoutEffect(() => {
    if (input.current && input.current.value !== text) input.current.value = text;
  }, [text]);

  return (
    <input
      ref={input}
      type="datetime-local"
      max="9999-01-01T00:00"
      {...limits}
      onChange={(event) => onChange(fromInputTime(event.currentTarget.value))}
    />
  );
}

/**
 * The inputs for the start, the length and the recurrence of a silence. Their values are parameters
 * of the URL: `start`, `until`, `duration` in milliseconds, and `every` for a recurring silence.
 * `period` has the length of each period of an edited silence, until the user chooses a duration.
 */
export function Duration() {
  const until = Date.parse(param("until"));
  const every = param("every");
  const period = every && param("period");

  // A one-time silence has either an end or a duration, so setting one clears the other.
  const setUntil = (time: number) =>
    time &&
    replaceParams({ until: new Date(time).toISOString(), ...(!every && { duration: null }) });
  const setStart = (time: number) =>
    replaceParams({ start: time ? new Date(time).toISOString() : null });

  // Each period of a recurring silence must be shorter than the interval between the periods.
  // `DURATIONS` has pairs of a label, such as "30 min", and milliseconds.
  const durations = DURATIONS.filter(
    ([, value]) => !every || value < 24 * HOUR || (every === "7days" && value < 7 * 24 * HOUR),
  );
  const isChosen = (name: string, value: number) => {
    // An edited silence has its period as the API writes it: the label "30 min" becomes `30m`.
    if (period) return period === name.replace(" ", "").replace("min", "m");
    const usesDuration = Boolean(every) || !until;
    return usesDuration && value === chosenLength();
  };

  return (
    <>
      <div class="schedule">
        <label class="field">
          <span>Start ({zoneName()}; empty: now)</span>
          <TimeInput time={Date.parse(param("start"))} onChange={setStart} />
        </label>
        <label class="field">
          <span>Recurs</span>
          <select
            value={every}
            onChange={(event) => replaceParams({ every: event.currentTarget.value, period: null })}
          >
            <option value="">Never</option>
            <option value="1day">Every 24 h</option>
            <option value="7days">Every 7 days</option>
            {!["", "1day", "7days"].includes(every) && <option value={every}>Every {every}</option>}
          </select>
        </label>
      </div>
      <fieldset class="field">
        <legend>{every ? "Length of each period" : "Duration"}</legend>
        <div class="choice">
          {durations.map(([name, value]) => (
            <button
              key={name}
              type="button"
              aria-pressed={isChosen(name, value)}
              onClick={() =>
                replaceParams({
                  duration: String(value),
                  period: null,
                  ...(!every && { until: null }),
                })
              }
            >
              {name}
            </button>
          ))}
          {!every && (
            <button
              type="button"
              aria-pressed={Boolean(until) && !isEndless(until)}
              onClick={() =>
                setUntil(isEndless(until) ? Date.now() + chosenLength() : Date.parse(chosenEnd()))
              }
            >
              Until…
            </button>
          )}
          <button
            type="button"
            aria-pressed={isEndless(until)}
            onClick={() => replaceParams({ until: isEndless(until) ? null : NO_END })}
          >
            No end
          </button>
        </div>
      </fieldset>
      {Boolean(until || every) && !isEndless(until) && (
        <label class="field">
          <span>
            {every ? "Recurs until" : "End"} ({zoneName()})
          </span>
          <TimeInput
            time={Date.parse(chosenEnd())}
            onChange={setUntil}
            required
            min={toInputTime(Date.now())}
          />
        </label>
      )}
    </>
  );
}
