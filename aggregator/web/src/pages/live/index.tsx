/** Live: alerts as they arrive, newest last. */
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { activityOf, priorityClass, resourceOf } from "../../api/alerts";
import { change } from "../../api/client";
import { may } from "../../api/session";
import { useStream } from "../../api/stream";
import { Dialog } from "../../components/dialog";
import { SearchBar } from "../../components/search-bar";
import { Message } from "../../components/states";
import { Strip } from "../../components/strip";
import { excludes, withTerm } from "../../condition";
import { clock, count, plural, title, visible } from "../../format";
import { useKeys } from "../../keys";
import { href, link, param, setParams } from "../../url";
import { type Line, Lines } from "./lines";
import { Rates } from "./rates";
import "./live.css";

/** Updates are applied at most four times a second, in one render. */
const RENDER_MS = 250;
/** Height of a line in pixels, as in live.css. */
const LINE_HEIGHT = 27;
/** Lines that are rendered above and below the visible ones. */
const OVERSCAN = 10;

export function LivePage() {
  const received = useRef(new Lines());
  const rates = useRef(new Rates());
  const [lines, setLines] = useState<Line[]>([]);
  const [pausedAt, pause] = useState<number | null>(null);
  const [isMarking, mark] = useState(false);
  const [skippedAt, setSkippedAt] = useState<number | null>(null);
  const [unseen, setUnseen] = useState(0);
  const log = useRef<HTMLDivElement>(null);
  const [top, setTop] = useState(0);
  const hasNews = useRef(false);
  /** Alerts since the page was paused. */
  const arrived = useRef(0);
  const add = (alerts: number) => {
    hasNews.current = true;
    arrived.current += alerts;
  };
  const clear = () => {
    received.current = new Lines();
    setLines([]);
    setSkippedAt(null);
  };
  const state = useStream(param("q"), {
    alert: (alert) => {
      received.current.addAlert(alert);
      rates.current.add(alert, 1);
      add(1);
    },
    duplicate: ({ fingerprint, alerts }) => {
      received.current.addDuplicates(fingerprint, alerts);
      rates.current.addDuplicates(fingerprint, alerts);
      add(alerts);
    },
    note: (note) => {
      received.current.addNote(note);
      add(0);
    },
    reload: () => setSkippedAt(Date.now()),
  });
  useEffect(() => {
    clear();
    rates.current = new Rates();
  }, [param("q")]);
  useEffect(() => {
    const timer = setInterval(() => {
      if (!hasNews.current) return;
      hasNews.current = false;
      if (pausedAt === null) setLines([...received.current.all]);
      else setUnseen(arrived.current);
    }, RENDER_MS);
    return () => clearInterval(timer);
  }, [pausedAt]);
  useLayoutEffect(() => {
    if (pausedAt === null && log.current) log.current.scrollTop = log.current.scrollHeight;
  }, [lines, pausedAt]);

  const toggle = () => {
    pause(pausedAt === null ? Date.now() : null);
    setUnseen(0);
    arrived.current = 0;
    hasNews.current = true;
  };
  useKeys({ " ": toggle, m: () => may("acknowledge") && mark(true) });
  const onScroll = ({ currentTarget }: { currentTarget: HTMLElement }) => {
    const { scrollTop, scrollHeight, clientHeight } = currentTarget;
    setTop(scrollTop);
    if (pausedAt === null && scrollTop + clientHeight < scrollHeight - LINE_HEIGHT) toggle();
  };
  const rendered = Math.ceil((log.current?.clientHeight ?? 0) / LINE_HEIGHT) + 2 * OVERSCAN;
  const first = Math.max(0, pausedAt === null ? lines.length - rendered : Math.floor(top / LINE_HEIGHT) - OVERSCAN);
  const total = rates.current.total();
  return (
    <>
      <SearchBar hint={`${plural(total, "new alert")} in 5 minutes`} hasRange={false} />
      <div class="split live">
        <main>
          <h1 class="vh">Live</h1>
          <div
            class="log"
            role="log"
            aria-live="off"
            aria-label="Live alerts, newest last"
            tabIndex={0}
            ref={log}
            onScroll={onScroll}
          >
            {lines.length === 0 && (
              <Message title="Waiting for alerts">
                <p>New alerts appear here as they arrive. To trigger one, run this on a monitored node:</p>
                <code>cat /etc/shadow</code>
              </Message>
            )}
            <ol style={{ height: `${lines.length * LINE_HEIGHT}px`, paddingTop: `${first * LINE_HEIGHT}px` }}>
              {lines.slice(first, first + rendered).map((line) => (
                <LogLine key={line.key} line={line} />
              ))}
            </ol>
          </div>
          <div class="log-state">
            <p>
              {pausedAt === null ? (
                <>
                  <i class={state === "open" ? "dot" : "dot off"} />
                  <b>{{ open: "Following.", connecting: "Connecting.", failed: "Not connected." }[state]}</b>{" "}
                  <span class="quiet only-wide">
                    {rates.current.perSecond()} alerts/s. Duplicates are merged into the first line.
                  </span>
                </>
              ) : (
                <b>{`Paused since ${clock(pausedAt)}, ${plural(unseen, "new alert")}.`}</b>
              )}{" "}
              {skippedAt !== null && (
                <b class="warn" role="status">
                  Alerts were skipped, last at {clock(skippedAt)}; search for them on the page Alerts.
                </b>
              )}
            </p>
            {may("acknowledge") && (
              <button type="button" onClick={() => mark(true)}>
                Mark <kbd>M</kbd>
              </button>
            )}
            <button type="button" onClick={clear}>
              Clear
            </button>
            <button type="button" class="main" onClick={toggle}>
              {pausedAt === null ? "Pause" : "Follow"} <kbd>Space</kbd>
            </button>
          </div>
        </main>
        <aside class="side">
          <LastMinutes rates={rates.current} />
        </aside>
      </div>
      {isMarking && <Marker onClose={() => mark(false)} />}
    </>
  );
}

function LogLine({ line }: { line: Line }) {
  if (line.kind === "note") {
    const { at, author, text } = line.note;
    return (
      <li class="mark">
        <span class="mono">{clock(at)}</span> <b>{visible(author)}</b> {visible(text)}
      </li>
    );
  }
  const { alert } = line;
  const { kind } = alert.outcome;
  const resource = resourceOf(alert);
  const suppressed = ["silenced", "acknowledged", "inhibited", "muted"].includes(kind) ? ` ${kind}` : "";
  return (
    <li class={priorityClass(alert.priority)}>
      <span class="level" title={alert.priority} />
      <time dateTime={alert.time}>
        {clock(alert.time)}
        <small>{alert.time.slice(19, 23)}</small>
      </time>
      <span class="host">{visible(alert.hostname)}</span>
      <a class="rule" href={href(link(`/alerts/${alert.id}`, {}))}>
        {visible(alert.rule)}
      </a>
      <span class="activity" title={visible(alert.output)}>
        {visible(activityOf(alert))}
      </span>
      <span class="resource">{resource !== alert.hostname && visible(resource)}</span>
      <span class="n">
        {line.count > 1 && `×${count(line.count)}`}
        {suppressed}
      </span>
    </li>
  );
}

function LastMinutes({ rates }: { rates: Rates }) {
  return (
    <>
      <section>
        <h2>
          Last 5 minutes <span class="dim">on this page</span>
        </h2>
        <ul class="rates">
          {rates.byPriority().map(({ name, values, total }) => (
            <li key={name} class={name}>
              {name === "informational" ? "Info, debug" : title(name)} <span>{count(total)}</span>
              <Strip values={values} width={228} height={14} />
            </li>
          ))}
        </ul>
      </section>
      <section>
        <h2>
          Top sources <span class="dim">alerts/s</span>
        </h2>
        <ul class="top-sources">
          {rates.topSources().map(({ source, term, perSecond }) => (
            <li key={source}>
              <span>{visible(source)}</span>
              <span>{perSecond}</span>
              <button
                type="button"
                class="link"
                onClick={() => setParams({ q: withTerm(param("q"), excludes(...term)) })}
              >
                exclude
              </button>
            </li>
          ))}
        </ul>
      </section>
    </>
  );
}

function Marker({ onClose }: { onClose: () => void }) {
  const submit = async (data: FormData) => {
    if (await change("add the marker", "POST", "/v1/notes", { about: "shift", text: String(data.get("text")) }))
      onClose();
  };
  return (
    <Dialog title="Add a marker" onClose={onClose} onSubmit={submit}>
      <label class="field">
        <span>Note, visible to everybody on this page and kept with the handover notes</span>
        <input name="text" required maxLength={4000} />
      </label>
      <button type="submit" class="main">
        Mark
      </button>
    </Dialog>
  );
}
