/**
 * The queue of the overview: open incidents and findings of any age that need a decision, followed
 * by those that somebody has acknowledged.
 */
import { useEffect, useRef, useState } from "preact/hooks";
import { activityOf, knownField, labelOf, PRIORITIES, priorityClass } from "../../api/alerts";
import { query, revision } from "../../api/client";
import { type Data, useData } from "../../api/data";
import { may } from "../../api/session";
import type { Agents, QueueRow, Queue as QueueType } from "../../api/types";
import {
  openDialog,
  type Subject,
  setStatus,
  useFindingKeys,
} from "../../components/finding-actions";
import { Loaded, Message } from "../../components/states";
import { age, plural, visible } from "../../format";
import { useKeys } from "../../keys";
import { href, link, navigate, param } from "../../url";
import { isRemarkable, useArtifacts } from "../incident/artifacts";
import { REFRESH_MS } from "./refresh";

const SECTIONS = [
  ["incidents", "Incidents"],
  ["findings", "Other findings"],
  ["acknowledged", "In progress"],
] as const;

/** Only this many rows show their new programs, because each needs a search of the history. */
const WITH_ARTIFACTS_MAX = 3;

/** About one screen of rows. These rows are drawn first, so that the page appears quickly. */
const FIRST_ROWS = 20;

/** A row of the queue, with its place on the page. */
export interface Line {
  /** The key includes the section, so it changes when the row moves to another section. */
  key: string;
  section: (typeof SECTIONS)[number][0];
  row: QueueRow;
  /** The row has left its section, and is shown only so that the rows below it do not move. */
  isGone?: boolean;
}

function linesOf(queue: QueueType): Line[] {
  return SECTIONS.flatMap(([section]) =>
    queue[section].rows.map((row) => ({ key: `${section} ${row.key}`, section, row })),
  );
}

/** Updates the content of the shown lines, but adds, removes and moves none of them. */
export function keepPlaces(shown: Line[], current: Line[]): Line[] {
  return shown.map(
    (line) => current.find(({ key }) => key === line.key) ?? { ...line, isGone: true },
  );
}

/**
 * Returns the lines to show. While the pointer or the focus is in the table, lines keep their
 * places, so that a click cannot hit another row than the intended one. New open lines are held
 * back meanwhile, until `showHeld` is called. A line is a row of the queue with its key and
 * section. `section` is the element around the table.
 */
function useSteadyLines(queue: Data<QueueType>, section: { current: HTMLElement | null }) {
  // What the previous render showed. `revision` counts the changes that the user has made.
  const shown = useRef({
    lines: [] as Line[],
    value: queue.value,
    revision: revision.value,
    path: queue.loadedPath,
  });
  const [, rerender] = useState(0);
  const current = queue.value ? linesOf(queue.value) : [];

  // A response that the user caused, by a decision or a new condition, is shown at once.
  const isNewResponse = shown.current.value !== queue.value;
  const hasUserActed =
    shown.current.revision !== revision.value || shown.current.path !== queue.loadedPath;
  const isRequested = isNewResponse && hasUserActed;
  const isInUse = section.current?.querySelector("tbody:hover, tbody:focus-within") && !isRequested;
  const lines = isInUse ? keepPlaces(shown.current.lines, current) : current;

  // The revision advances only with the response to a change, so `hasUserActed` holds until then.
  shown.current = {
    lines,
    value: queue.value,
    revision: isRequested ? revision.value : shown.current.revision,
    path: queue.loadedPath,
  };

  // Only new lines that need a decision count as held, not those that are already acknowledged.
  const held = current.filter(
    (line) => line.section !== "acknowledged" && !lines.some(({ key }) => key === line.key),
  );
  const showHeld = () => {
    shown.current.lines = current;
    rerender(Date.now());
  };
  return { lines, held, showHeld };
}

/** The queue of incidents and findings that wait for a decision, with their counts as heading. */
export function Queue() {
  const queue = useData<QueueType>(query("/v1/queue", { condition: param("q") }), REFRESH_MS);
  const section = useRef<HTMLElement>(null);

  // New lines are held back while the user points at the table, so that its rows do not move.
  const { lines, held, showHeld } = useSteadyLines(queue, section);
  const highestHeld = PRIORITIES.find((priority) =>
    held.some(({ row }) => row.priority === priority),
  );
  useKeys({ ".": showHeld });

  // One row can stand for several incidents or findings with the same activity. `items` counts
  // these, and `total` counts the rows.
  const incidents = queue.value?.incidents.items ?? 0;
  const findings = queue.value?.findings.items ?? 0;
  const rowCount = queue.value ? queue.value.incidents.total + queue.value.findings.total : 0;
  const inProgress = queue.value?.acknowledged.items ?? 0;

  useEffect(() => {
    document.title = `${rowCount ? `(${rowCount}) ` : ""}Overview - Tiercel`;
  }, [rowCount]);

  return (
    <section ref={section}>
      <div class="page-head">
        <h1>
          {queue.value
            ? `${plural(incidents, "incident")}, ${plural(findings, "other finding")}`
            : "Queue"}
        </h1>
        {rowCount < incidents + findings && <span class="quiet">in {plural(rowCount, "row")}</span>}
        {inProgress > 0 && (
          <button
            type="button"
            class="link"
            onClick={() => document.querySelector("tbody.acknowledged")?.scrollIntoView()}
          >
            {inProgress} in progress
          </button>
        )}
        {queue.value?.complete === false && (
          <span class="warn">A part of the history was not searched.</span>
        )}
        {held.length > 0 && (
          <button type="button" class="link bad" onClick={showHeld}>
            {held.length} new, {highestHeld?.toLowerCase()}: show <kbd>.</kbd>
          </button>
        )}
      </div>
      <Loaded data={queue} rows={8}>
        {(value) => (lines.length === 0 ? <Empty /> : <Table lines={lines} queue={value} />)}
      </Loaded>
    </section>
  );
}

function Empty() {
  const counts = useData<Agents>("/v1/agents?limit=1", REFRESH_MS).value?.counts;
  if (!param("q") && counts && Object.values(counts).every((count) => count === 0)) {
    return (
      <Message title="No agents">
        <p>
          Nothing is monitored, unless Falco sends its alerts here. This prints the command that
          adds a host:
        </p>
        <code>tiercelctl agents token create</code>
      </Message>
    );
  }

  return (
    <Message title="Nothing needs a decision">
      <p>
        No finding with priority warning or higher is open
        {param("q") && " that matches the condition"}. <a href={href("/silences")}>Silences</a>{" "}
        <a href={href("/alerts")}>Alerts</a>
      </p>
    </Message>
  );
}

/**
 * Returns the findings to which an action on a row applies, and a name for them. The `items` of a
 * row are the similar incidents, or the findings of one rule in several places, that it stands for.
 */
function subjectOf({ kind, items, rules, latest }: QueueRow): Subject {
  // Incidents at different times can have the same findings, so duplicates are removed.
  const listed = items.flatMap((item) => item.findings);
  const byFingerprint = new Map(listed.map((finding) => [finding.fingerprint, finding]));
  const findings = [...byFingerprint.values()];
  const { id = "", name = "" } = items[0] ?? {};

  if (kind === "incident") {
    // These incidents list only some of their findings. An action loads the others, using the
    // search condition of the page.
    const largeIncidents = items
      .filter((item) => item.has_more_findings)
      .map((item) => ({ ...item, condition: param("q") }));
    return {
      name: items.length > 1 ? `${plural(items.length, "incident")} such as ${name}` : name,
      findings,
      incident: id,
      largeIncidents,
    };
  }

  const where = items.length > 1 ? `in ${plural(items.length, "place")}` : `on ${name}`;
  return {
    name: `${rules[0] ?? ""} ${where}`,
    findings,
    latest,
  };
}

const pageOf = (row: QueueRow, id: string) =>
  row.kind === "incident" ? `/incidents/${id}` : link("/alerts", { since: "30days", open: id });

/**
 * The table of the queue, with one body for each section. Keys act on the focused row, unless that
 * row has left the queue and only keeps its place (`isGone`).
 */
function Table({ lines, queue }: { lines: Line[]; queue: QueueType }) {
  // The selection is a key and not a position, so that an action cannot apply to another row that
  // has moved to that position.
  const [selected, select] = useState("");
  const cursor = lines.findIndex(({ key }) => key === selected);
  const current = lines[cursor]?.isGone ? undefined : lines[cursor]?.row;

  const move = (by: number) => () => {
    const index = Math.max(0, Math.min(lines.length - 1, cursor + by));
    document.querySelector<HTMLElement>(`.queue [data-index="${index}"]`)?.focus();
  };
  useKeys({ j: move(1), k: move(-1), ArrowDown: move(1), ArrowUp: move(-1) });
  useFindingKeys(current ? subjectOf(current) : null);

  // The first render shows only FIRST_ROWS rows. The other rows follow in a second render.
  const [isDrawn, setDrawn] = useState(false);
  useEffect(() => setDrawn(true), []);

  return (
    <table class="queue" aria-label="Queue">
      <colgroup>
        <col class="g" />
        <col />
        <col class="size" />
        <col class="age" />
        <col class="state" />
      </colgroup>
      {SECTIONS.map(([section, heading]) => {
        const sectionLines = lines.filter(
          (line, index) => line.section === section && (isDrawn || index < FIRST_ROWS),
        );
        const more = queue[section].total - queue[section].rows.length;
        return (
          <tbody key={section} class={section}>
            {sectionLines.length > 0 && section !== "incidents" && (
              <tr class="heading">
                <td colSpan={5}>
                  <h2>{heading}</h2>
                </td>
              </tr>
            )}
            {sectionLines.map((line) => (
              <Row
                key={line.key}
                line={line}
                index={lines.indexOf(line)}
                isDrawn={isDrawn}
                onFocus={() => select(line.key)}
              />
            ))}
            {more > 0 && (
              <tr class="heading">
                <td colSpan={5} class="dim">
                  {plural(more, "more row")} of lower rank. Decide about these, or narrow the
                  condition.
                </td>
              </tr>
            )}
          </tbody>
        );
      })}
    </table>
  );
}

interface RowProps {
  line: Line;
  index: number;
  isDrawn: boolean;
  onFocus: () => void;
}

/**
 * One row of the queue. It stands for `row.total` similar incidents or findings, and names the
 * first of them. `isGone` marks a row that has left the queue but still keeps its place. `isDrawn`
 * is false during the first render of the table, which must be fast.
 */
function Row({ line: { row, isGone }, index, isDrawn, onFocus }: RowProps) {
  const { id = "", name = "", findings = [], has_more_findings = false } = row.items[0] ?? {};
  const isIncident = row.kind === "incident";
  const priority = priorityClass(row.priority);
  const activity = visible(activityOf(row.latest));
  const login = knownField(row.latest, "user.loginname");
  const page = pageOf(row, id);

  const undelivered = row.undelivered.length > 0 && `not delivered: ${row.undelivered.join(", ")}`;
  const status = isGone ? "decided" : undelivered || visible(row.owner ?? "open");
  const statusClass = undelivered ? "bad" : "quiet";

  return (
    <tr
      class={isGone ? `${priority} gone` : priority}
      tabIndex={-1}
      data-index={index}
      onFocusIn={onFocus}
      onKeyDown={(event) =>
        event.key === "Enter" && event.target === event.currentTarget && navigate(page)
      }
    >
      <td class="g" title={priority}>
        <span class="vh">{priority}</span>
      </td>
      <td class="what">
        <div>
          <a class="rule" href={href(page)}>
            {visible(isIncident ? name : (row.rules[0] ?? ""))}
          </a>
          {isIncident && row.total > 1 && <span class="quiet">and {row.total - 1} more</span>}
          {status !== "open" && <span class={`${statusClass} only-narrow`}>{status}</span>}
          {isIncident && isDrawn && index < WITH_ARTIFACTS_MAX && (
            <NewPrograms id={id} findings={findings.length} />
          )}
          {!isIncident && row.total === 1 && <span class="quiet">{visible(name)}</span>}
          {!isIncident && login && <span class="quiet">login {visible(login)}</span>}
          {row.latest && (
            <span class="mono quiet" title={activity}>
              {activity}
            </span>
          )}
        </div>
        {isIncident && (
          <p class="quiet">{row.rules.map((rule) => visible(labelOf(rule))).join(" › ")}</p>
        )}
        {row.total > 1 && <Items row={row} />}
      </td>
      <td class="num quiet only-wide">
        {isIncident
          ? `${has_more_findings ? ">" : ""}${plural(findings.length, "finding")}, ${plural(row.tactics.length, "tactic")}`
          : plural(row.alerts, "alert")}
      </td>
      <td class="num quiet" title={`Last alert received: ${row.last_seen}`}>
        {age(row.last_seen)}
      </td>
      <td class="state only-wide">
        <span class={statusClass}>{status}</span>
        {may("acknowledge") && !isGone && <Buttons row={row} />}
      </td>
    </tr>
  );
}

function Buttons({ row }: { row: QueueRow }) {
  return (
    <div>
      {!row.owner && (
        <button
          type="button"
          class="main"
          onClick={() => setStatus(subjectOf(row), "acknowledged")}
        >
          Acknowledge
        </button>
      )}
      <button type="button" onClick={() => openDialog("resolve", subjectOf(row))}>
        Resolve…
      </button>
    </div>
  );
}

/** The items of a row that stands for the same activity on several resources or at several times. */
function Items({ row }: { row: QueueRow }) {
  const places = new Set(row.items.map(({ name }) => name)).size;
  const times = places < row.total ? `${plural(row.total, "time")} ` : "";
  // A row can have hundreds of items, so they are rendered only while the list is open.
  const [isOpen, setOpen] = useState(false);
  return (
    <details onToggle={(event) => setOpen(event.currentTarget.open)}>
      <summary>{`${times}in ${plural(places, "place")}, first ${age(row.first_seen)} ago`}</summary>
      <ul>
        {(isOpen ? row.items : []).map(({ id, name, last_seen }) => (
          <li key={id}>
            <a href={href(pageOf(row, id))}>{visible(name)}</a>{" "}
            <span class="dim">{age(last_seen)}</span>
          </li>
        ))}
      </ul>
      <div class="only-narrow">{may("acknowledge") && <Buttons row={row} />}</div>
    </details>
  );
}

function NewPrograms({ id, findings }: { id: string; findings: number }) {
  const data = useArtifacts(id, findings, "program");
  const found = data.value?.artifacts.filter(isRemarkable) ?? [];
  return found.length > 0 ? (
    <span class="warn">
      new: {found.map(({ value }) => visible(value.replace(/.*\//, ""))).join(", ")}
    </span>
  ) : null;
}
