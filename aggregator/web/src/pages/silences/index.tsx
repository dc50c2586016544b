/** The Silences page: the silence table and form. */
import { change, query } from "../../api/client";
import { useData } from "../../api/data";
import { can } from "../../api/session";
import { isIndefinite } from "../../api/silences";
import type { Alerts, Silence } from "../../api/types";
import { Loader } from "../../components/states";
import { age, count, duration, plural, sanitize, shortTime, weekdayTime } from "../../format";
import { href, setParams } from "../../url";
import { SilenceForm } from "./form";
import { parseMatcher } from "./matchers";
import "./silences.css";

const REFRESH_MS = 15_000;
/** A silence that still has no matches after this long is probably wrong or no longer needed. */
const UNUSED_AFTER_MS = 3 * 86_400_000;
/** Only this many rows show their last match, because each requires a history search. */
const LAST_MATCHES_MAX = 30;
const LAST_MATCH_REFRESH_MS = 60_000;

export function SilencesPage() {
  const silences = useData<Silence[]>("/v2/silences", REFRESH_MS);
  const active = silences.value?.filter(({ status }) => status.state === "active") ?? [];
  const silenced = active.reduce((sum, { alerts }) => sum + alerts, 0);

  return (
    <div class="split silences">
      <main>
        <div class="page-head">
          <h1>{silences.value ? plural(active.length, "active silence") : "Silences"}</h1>
          <span class="dim">{silenced > 0 && `${plural(silenced, "alert")} silenced`}</span>
        </div>
        <Loader data={silences}>
          {(all) =>
            all.length === 0 ? (
              <p class="empty quiet">
                Silences suppress notifications for matching alerts. The alerts are still kept in
                the history.
              </p>
            ) : (
              <table>
                <thead>
                  <tr>
                    <th>Time left</th>
                    <th>Silence</th>
                    <th class="ends only-wide">Ends</th>
                    <th class="num silenced only-wide">Silenced</th>
                    <th class="last only-wide">Last match</th>
                    <th class="actions">
                      <span class="sr-only">Actions</span>
                    </th>
                  </tr>
                </thead>
                <tbody>
                  {all.map((silence, index) => (
                    <Row
                      key={silence.id}
                      silence={silence}
                      showLastMatch={index < LAST_MATCHES_MAX}
                    />
                  ))}
                </tbody>
              </table>
            )
          }
        </Loader>
      </main>
      <aside class="side">
        <SilenceForm />
      </aside>
    </div>
  );
}

function describeRecurrence({ duration, every }: NonNullable<Silence["recurrence"]>): string {
  const interval = every.replace(/^1day$/, "day").replace(/^7days$/, "week");
  return `for ${duration} every ${interval}`;
}

function Row({ silence, showLastMatch }: { silence: Silence; showLastMatch: boolean }) {
  const { state } = silence.status;
  const start = Date.parse(silence.startsAt);
  const end = Date.parse(silence.endsAt);
  const isUnused =
    state === "active" && silence.alerts === 0 && Date.now() - start > UNUSED_AFTER_MS;
  // A recurring silence is "pending" between occurrences. Treat it as active to show its end time.
  const phase = silence.recurrence && state === "pending" ? "active" : state;
  const endText = describeEnd(phase, start, end);

  return (
    <tr class={state}>
      <td>{state === "active" ? <TimeLeft start={start} end={end} /> : state}</td>
      <td class="matchers">
        <p>{sanitize(silence.description)}</p>
        <p class="quiet">
          {sanitize(silence.comment)} <span class="dim">by {sanitize(silence.createdBy)}</span>
          {silence.recurrence &&
            `, ${describeRecurrence(silence.recurrence)} from ${weekdayTime(start)}`}
          <span class="only-narrow">, {phase === "active" ? `ends ${endText}` : endText}</span>
          {isUnused && <span class="warn"> No matches in {age(silence.startsAt)}</span>}
        </p>
        <details>
          <summary class="quiet">Conditions</summary>
          {silence.matchers.map((matcher) => (
            <MatcherText key={matcher.text} matcher={matcher} />
          ))}
        </details>
      </td>
      <td class="only-wide" title={silence.endsAt}>
        {endText}
      </td>
      <td class="num only-wide">{count(silence.alerts)}</td>
      <td class="quiet only-wide">
        {silence.alerts === 0 ? "never" : showLastMatch && <LastMatch silence={silence} />}
      </td>
      <td class="num">{can("silence") && <Actions silence={silence} />}</td>
    </tr>
  );
}

/** Links to the latest matching alert between the silence's start and end. */
function LastMatch({ silence: { matchers, startsAt, endsAt, status } }: { silence: Silence }) {
  const search = {
    match: matchers.map(({ text }) => text),
    since: startsAt,
    ...(status.state === "expired" && { until: endsAt }),
    limit: 1,
  };
  const interval = status.state === "active" ? LAST_MATCH_REFRESH_MS : undefined;
  const alert = useData<Alerts>(query("/v1/alerts", search), interval).value?.alerts[0];
  return alert ? <a href={href(`/alerts/${alert.id}`)}>{age(alert.received_at)} ago</a> : null;
}

/** A bar that shows how much of a silence's time is left. */
function TimeLeft({ start, end }: { start: number; end: number }) {
  const width = 40 * Math.min(1, Math.max(0.05, (end - Date.now()) / (end - start)));
  return (
    <svg
      class="time-left"
      viewBox="0 0 40 4"
      role="img"
      aria-label={isIndefinite(end) ? "No end" : `${duration(end - Date.now())} left`}
    >
      <path class="track" d="M0 0h40v4H0z" />
      <path d={`M${40 - width} 0H40v4H${40 - width}z`} />
    </svg>
  );
}

function describeEnd(state: string, start: number, end: number): string {
  if (isIndefinite(end))
    return state === "pending" ? `starts ${weekdayTime(start)}` : "when removed";
  if (state === "pending") return `starts ${weekdayTime(start)}, for ${duration(end - start)}`;
  if (state === "expired") return `ended ${shortTime(new Date(end).toISOString())}`;
  return end - Date.now() < 86_400_000
    ? `in ${duration(end - Date.now())}`
    : shortTime(new Date(end).toISOString());
}

function MatcherText({ matcher }: { matcher: Silence["matchers"][number] }) {
  const parts = parseMatcher(matcher.text);
  return (
    <code>
      {parts ? (
        <>
          <i>{parts.name}</i> {parts.operator} {sanitize(parts.value)}
        </>
      ) : (
        sanitize(matcher.text)
      )}
    </code>
  );
}

/** The actions for a silence. Edit and Recreate prefill the form through the URL. */
function Actions({ silence }: { silence: Silence }) {
  const matchers = silence.matchers.map(({ text }) => text);
  if (silence.status.state === "expired") {
    return (
      <button
        type="button"
        class="link"
        onClick={() => setParams({ id: null, new: matchers, comment: silence.comment })}
      >
        Recreate
      </button>
    );
  }

  const { id, comment, startsAt: start, endsAt: until, recurrence } = silence;
  const editParams = {
    id,
    new: matchers,
    comment,
    start,
    until,
    every: recurrence?.every ?? null,
    period: recurrence?.duration ?? null,
  };

  return (
    <>
      <button type="button" class="link" onClick={() => setParams(editParams)}>
        Edit
      </button>{" "}
      <button
        type="button"
        class="link"
        onClick={() => change("expire the silence", "DELETE", `/v2/silence/${silence.id}`)}
      >
        Expire
      </button>
    </>
  );
}
