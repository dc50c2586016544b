/**
 * The queue of the overview: the open incidents of any age, the most severe first, followed by
 * those that somebody has acknowledged. Incidents that differ only in the host share a row.
 */
import { useEffect, useRef, useState } from "preact/hooks";
import { PRIORITIES } from "../../api/alerts";
import { query, revision } from "../../api/client";
import { type Data, useData } from "../../api/data";
import type { Agents, IncidentGroup, Queue as QueueType } from "../../api/types";
import { useDecisionKeys } from "../../components/decisions";
import { subjectOfGroup } from "../../components/decisions/subject";
import { Loaded, Message } from "../../components/states";
import { count, plural, visible } from "../../format";
import { useKeys } from "../../keys";
import { href, link, param } from "../../url";
import { REFRESH_MS } from "./refresh";
import { Row } from "./row";

const SECTIONS = ["open", "acknowledged"] as const;

/** Only this many rows show their new programs, because each needs a search of the history. */
const WITH_ARTIFACTS_MAX = 3;

/** About one screen of rows. These rows are drawn first, so that the page appears quickly. */
const FIRST_ROWS = 20;

/** An incident group, with its place on the page. */
export interface Line {
  /** The key includes the status, so it changes when the row moves to the other section. */
  key: string;
  group: IncidentGroup;
  /** The row has left its section, and is shown only so that the rows below it do not move. */
  isGone?: boolean;
}

function linesOf(queue: QueueType): Line[] {
  return queue.groups.map((group) => ({ key: `${group.status} ${group.key}`, group }));
}

/** Returns whether the current group has an incident or a finding that the shown group lacks. */
function hasNews(shown: IncidentGroup, current: IncidentGroup): boolean {
  const revisions = new Map(shown.incidents.map(({ id, revision }) => [id, revision]));
  return current.incidents.some(({ id, revision }) => revisions.get(id) !== revision);
}

/**
 * Updates the counts and times of the shown lines, but adds, removes and moves none of them. A line
 * with news stays as it is: the news could make it higher, and a decision must not cover what has
 * appeared a moment before the click.
 */
export function keepPlaces(shown: Line[], current: Line[]): Line[] {
  return shown.map((line) => {
    const updated = current.find(({ key }) => key === line.key);
    if (!updated) return { ...line, isGone: true };
    return hasNews(line.group, updated.group) ? { key: line.key, group: line.group } : updated;
  });
}

/**
 * Returns the lines to show. While the pointer or the focus is in the table, lines keep their
 * places, so that a click cannot hit another row than the intended one. Open lines that are new or
 * have news are held back meanwhile, until `showHeld` is called. `section` is the element around
 * the table.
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

  // Only lines that need a decision count as held, not those that are already acknowledged.
  const held = current.filter(
    ({ group }) => group.status === "open" && !lines.some((line) => line.group === group),
  );
  const showHeld = () => {
    shown.current.lines = current;
    rerender(Date.now());
  };
  return { lines, held, showHeld };
}

/** The queue of incidents that wait for a decision, with their counts as heading. */
export function Queue() {
  const queue = useData<QueueType>(query("/v1/queue", { condition: param("q") }), REFRESH_MS);
  const section = useRef<HTMLElement>(null);

  // New lines are held back while the user points at the table, so that its rows do not move.
  const { lines, held, showHeld } = useSteadyLines(queue, section);
  const highestHeld = PRIORITIES.find((priority) =>
    held.some(({ group }) => group.priority === priority),
  );
  useKeys({ ".": showHeld });

  const incidents = queue.value?.open.incidents ?? 0;
  const groupCount = queue.value?.open.groups ?? 0;
  const inProgress = queue.value?.acknowledged.incidents ?? 0;

  useEffect(() => {
    document.title = `${groupCount ? `(${groupCount}) ` : ""}Overview - Tiercel`;
  }, [groupCount]);

  return (
    <section ref={section}>
      <div class="page-head">
        <h1>{queue.value ? plural(incidents, "open incident") : "Queue"}</h1>
        {groupCount < incidents && <span class="quiet">in {plural(groupCount, "group")}</span>}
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
            {held.length} new or changed, {highestHeld?.toLowerCase()}: show <kbd>.</kbd>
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
        No incident with priority warning or higher is open
        {param("q") && " that matches the condition"}.{" "}
        <a href={href("/incidents")}>Past incidents</a> <a href={href("/silences")}>Silences</a>
      </p>
    </Message>
  );
}

/**
 * The table of the queue, with one body for each section. Keys act on the focused row, unless that
 * row has left the queue and only keeps its place (`isGone`).
 */
function Table({ lines, queue }: { lines: Line[]; queue: QueueType }) {
  // The selection is a key and not a position, so that an action cannot apply to another row that
  // has moved to that position.
  const [selected, select] = useState("");
  const cursor = lines.findIndex(({ key }) => key === selected);
  const current = lines[cursor]?.isGone ? undefined : lines[cursor]?.group;

  const move = (by: number) => () => {
    const index = Math.max(0, Math.min(lines.length - 1, cursor + by));
    document.querySelector<HTMLElement>(`.queue [data-index="${index}"]`)?.focus();
  };
  useKeys({ j: move(1), k: move(-1), ArrowDown: move(1), ArrowUp: move(-1) });
  useDecisionKeys(current ? subjectOfGroup(current) : null);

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
      {SECTIONS.map((status) => {
        const sectionLines = lines.filter(
          ({ group }, index) => group.status === status && (isDrawn || index < FIRST_ROWS),
        );
        return (
          <tbody key={status} class={status}>
            {sectionLines.length > 0 && status === "acknowledged" && (
              <tr class="heading">
                <td colSpan={5}>
                  <h2>In progress</h2>
                </td>
              </tr>
            )}
            {sectionLines.map((line) => {
              const index = lines.indexOf(line);
              return (
                <Row
                  key={line.key}
                  group={line.group}
                  isGone={line.isGone ?? false}
                  index={index}
                  showsNewPrograms={isDrawn && index < WITH_ARTIFACTS_MAX}
                  onFocus={() => select(line.key)}
                />
              );
            })}
            <OmittedGroups queue={queue} status={status} />
          </tbody>
        );
      })}
    </table>
  );
}

/** Says how many groups of a section the response has left out, and whose groups these mostly are. */
function OmittedGroups({ queue, status }: { queue: QueueType; status: (typeof SECTIONS)[number] }) {
  const omitted = queue[status].groups - queue.groups.filter((group) => group.status === status).length;
  if (omitted <= 0) return null;

  const senders = queue.omitted.map(({ sender, groups }) => `${sender.name} (${count(groups)})`);
  return (
    <tr class="heading">
      <td colSpan={5}>
        <p class="dim">
          {plural(omitted, "more group")}
          {status === "open" && senders.length > 0 && `, most from ${visible(senders.join(", "))}`}.{" "}
          <a href={href(link("/incidents", { q: param("q"), status, sort: "priority" }))}>
            List all {status} incidents
          </a>
        </p>
      </td>
    </tr>
  );
}
