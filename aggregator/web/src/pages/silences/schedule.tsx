/** A silence's schedule: start time, end time and recurrence. */
import { useLayoutEffect, useRef } from "preact/hooks";
import { isIndefinite, NO_END } from "../../api/silences";
import { fromInputTime, toInputTime, zoneName } from "../../format";
import { param, replaceParams } from "../../url";

const HOUR = 3_600_000;
const DURATIONS: [string, number][] = [
  ["30m", HOUR / 2],
  ["2h", 2 * HOUR],
  ["8h", 8 * HOUR],
  ["1 day", 24 * HOUR],
  ["7 days", 168 * HOUR],
];

const selectedDuration = () => Number(param("duration")) || 2 * HOUR;

const selectedStart = () => Date.parse(param("start")) || Date.now();

/** The default lifetime of a recurring silence, so that a forgotten one eventually expires. */
const RECURRING_TTL_MS = 90 * 24 * HOUR;

/**
 * Returns the silence's end time. Its millisecond part comes from the current time. This makes the
 * end time unique enough for the form to look up the silence after a failed request.
 */
export function selectedEnd(): string {
  const defaultEnd = param("every")
    ? Math.max(selectedStart(), Date.now()) + RECURRING_TTL_MS
    : Math.max(selectedStart(), 0) + selectedDuration();
  const end = Date.parse(param("until")) || defaultEnd;
  return new Date(end - (end % 1000) + (Date.now() % 1000)).toISOString();
}

/** Returns the schedule in the API's format. */
export function selectedSchedule() {
  const recurrence = {
    every: param("every"),
    duration: param("period") || `${selectedDuration()}ms`,
  };
  return {
    startsAt: param("start") || undefined,
    endsAt: selectedEnd(),
    recurrence: recurrence.every ? recurrence : undefined,
  };
}

interface TimeInputProps {
  /** A Unix timestamp in milliseconds, or `NaN` for an empty input. */
  time: number;
  onChange: (time: number) => void;
  required?: boolean;
  min?: string;
}

/**
 * A time input that is only overwritten when the formatted `time` changes, to avoid interrupting
 * typing.
 */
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
 * The inputs for a silence's schedule. Values are stored in the `start`, `until`, `duration`
 * (milliseconds) and `every` URL parameters. When editing a recurring silence, `period` holds the
 * existing duration of each occurrence until the user selects a new one.
 */
export function ScheduleFields() {
  const until = Date.parse(param("until"));
  const every = param("every");
  const period = every && param("period");

  // A one-time silence has either an end or a duration, so setting one clears the other.
  const setUntil = (time: number) =>
    time &&
    replaceParams({ until: new Date(time).toISOString(), ...(!every && { duration: null }) });
  const setStart = (time: number) =>
    replaceParams({ start: time ? new Date(time).toISOString() : null });

  // Each occurrence must be shorter than the recurrence interval.
  const durations = DURATIONS.filter(
    ([, value]) => !every || value < 24 * HOUR || (every === "7days" && value < 7 * 24 * HOUR),
  );
  const isSelected = (name: string, value: number) => {
    // `period` is in the API's format, so the label "1 day" corresponds to `1day`.
    if (period) return period === name.replace(" ", "");
    const usesDuration = Boolean(every) || !until;
    return usesDuration && value === selectedDuration();
  };

  return (
    <>
      <div class="schedule">
        <label class="field">
          <span>Start ({zoneName()}, defaults to now)</span>
          <TimeInput time={Date.parse(param("start"))} onChange={setStart} />
        </label>
        <label class="field">
          <span>Repeat</span>
          <select
            value={every}
            onChange={(event) => replaceParams({ every: event.currentTarget.value, period: null })}
          >
            <option value="">Never</option>
            <option value="1day">Every 24 hours</option>
            <option value="7days">Every 7 days</option>
            {!["", "1day", "7days"].includes(every) && <option value={every}>Every {every}</option>}
          </select>
        </label>
      </div>
      <fieldset class="field">
        <legend>{every ? "Duration of each occurrence" : "Duration"}</legend>
        <div class="choice">
          {durations.map(([name, value]) => (
            <button
              key={name}
              type="button"
              aria-pressed={isSelected(name, value)}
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
              aria-pressed={Boolean(until) && !isIndefinite(until)}
              onClick={() =>
                setUntil(
                  isIndefinite(until) ? Date.now() + selectedDuration() : Date.parse(selectedEnd()),
                )
              }
            >
              Until…
            </button>
          )}
          <button
            type="button"
            aria-pressed={isIndefinite(until)}
            onClick={() => replaceParams({ until: isIndefinite(until) ? null : NO_END })}
          >
            No end
          </button>
        </div>
      </fieldset>
      {Boolean(until || every) && !isIndefinite(until) && (
        <label class="field">
          <span>
            {every ? "Repeat until" : "End"} ({zoneName()})
          </span>
          <TimeInput
            time={Date.parse(selectedEnd())}
            onChange={setUntil}
            required
            min={toInputTime(Date.now())}
          />
        </label>
      )}
    </>
  );
}
