/** When a new silence ends: after one of the usual durations, or at a chosen time. */
import { fromInputTime, toInputTime, zoneName } from "../../format";
import { param, setParams } from "../../url";

const HOUR = 3_600_000;
const DURATIONS: [string, number][] = [
  ["30 min", HOUR / 2],
  ["2 h", 2 * HOUR],
  ["8 h", 8 * HOUR],
  ["1 day", 24 * HOUR],
  ["7 days", 168 * HOUR],
];

const chosenLength = () => Number(param("duration")) || 2 * HOUR;

/** Returns the end. Its milliseconds are the current ones, by which the form finds its silence after a failure. */
export function chosenEnd(): string {
  const until = Date.parse(param("until"));
  return new Date(until ? until + (Date.now() % 1000) : Date.now() + chosenLength()).toISOString();
}

export function Duration() {
  const until = Date.parse(param("until"));
  const setUntil = (time: number) => time && setParams({ until: new Date(time).toISOString(), duration: null }, true);
  return (
    <>
      <fieldset class="field">
        <legend>Duration</legend>
        <div class="choice">
          {DURATIONS.map(([name, value]) => (
            <button
              key={name}
              type="button"
              aria-pressed={!until && value === chosenLength()}
              onClick={() => setParams({ duration: String(value), until: null }, true)}
            >
              {name}
            </button>
          ))}
          <button type="button" aria-pressed={Boolean(until)} onClick={() => setUntil(Date.parse(chosenEnd()))}>
            Until…
          </button>
        </div>
      </fieldset>
      {Boolean(until) && (
        <label class="field">
          <span>End ({zoneName()})</span>
          <input
            type="datetime-local"
            required
            min={toInputTime(Date.now())}
            max="9999-01-01T00:00"
            key={zoneName()}
            defaultValue={toInputTime(until)}
            onChange={(event) => setUntil(fromInputTime(event.currentTarget.value))}
          />
        </label>
      )}
    </>
  );
}
