/**
 * The triage queue: open incidents, most severe first, followed by acknowledged ones. Incidents
 * with the same activity on different hosts or workloads are grouped into one row.
 */
import { useEffect, useRef, useState } from "preact/hooks";
import { PRIORITIES } from "../../api/alerts";
import { query, refreshCount } from "../../api/client";
import { type Data, useData } from "../../api/data";
import type { IncidentGroup, Queue as QueueType } from "../../api/types";
import { useDecisionKeys } from "../../components/decisions";
import { subjectFromGroup } from "../../components/decisions/subject";
import { Loader, Message } from "../../components/states";
import { count, plural, sanitize } from "../../format";
import { useKeys } from "../../keys";
import { href, link, param } from "../../url";
import { FirstSteps, useFirstSteps } from "./first-steps";
import { REFRESH_MS } from "./refresh";
import { Row } from "./row";

const SECTIONS = ["open", "acknowledged"] as const;

/** About one screenful of rows, rendered first for a fast initial paint. */
const INITIAL_ROWS = 20;

/** An incident group as displayed in the queue. */
export interface QueueRow {
  /** The key includes the status, so it changes when the row moves to the other section. */
  key: string;
  group: IncidentGroup;
  /** The group left this section, but its row is kept so that the rows below don't shift. */
  isGone?: boolean;
}

function toRows(queue: QueueType): QueueRow[] {
  return queue.groups.map((group) => ({ key: `${group.status} ${group.key}`, group }));
}

/** Returns whether `current` has an incident or finding that isn't in `shown`. */
function hasUnseenChanges(shown: IncidentGroup, current: IncidentGroup): boolean {
  const revisions = new Map(shown.incidents.map(({ id, revision }) => [id, revision]));
  return current.incidents.some(({ id, revision }) => revisions.get(id) !== revision);
}

/**
 * Updates counts and times without adding, removing or reordering rows. A row with unseen changes
 * is left as is: updating it could make it taller, and a decision must not cover findings that
 * appeared just before the click.
 */
export function updateInPlace(shown: QueueRow[], current: QueueRow[]): QueueRow[] {
  return shown.map((row) => {
    const updated = current.find(({ key }) => key === row.key);
    if (!updated) return { ...row, isGone: true };
    return hasUnseenChanges(row.group, updated.group)
      ? { key: row.key, group: row.group }
      : updated;
  });
}

/**
 * Returns the rows to display. While the table inside `section` is hovered or focused, rows keep
 * their positions so that a click can't land on the wrong row. During that time, new or changed
 * open rows are held back until `showHeld` is called.
 */
function useStableRows(queue: Data<QueueType>, section: { current: HTMLElement | null }) {
  // State from the previous render.
  const shown = useRef({
    rows: [] as QueueRow[],
    value: queue.value,
    refreshCount: refreshCount.value,
    path: queue.loadedPath,
  });
  const [, rerender] = useState(0);
  const current = queue.value ? toRows(queue.value) : [];

  // Apply a response immediately if the user triggered it with a decision or a new condition.
  const isNewResponse = shown.current.value !== queue.value;
  const hasUserActed =
    shown.current.refreshCount !== refreshCount.value || shown.current.path !== queue.loadedPath;
  const isUserTriggered = isNewResponse && hasUserActed;
  const isFrozen =
    section.current?.querySelector("tbody:hover, tbody:focus-within") && !isUserTriggered;
  const rows = isFrozen ? updateInPlace(shown.current.rows, current) : current;

  // Keep the old refresh count until the response arrives, so that `hasUserActed` is still true.
  shown.current = {
    rows,
    value: queue.value,
    refreshCount: isUserTriggered ? refreshCount.value : shown.current.refreshCount,
    path: queue.loadedPath,
  };

  // Only count open rows, because acknowledged rows don't need triage.
  const heldRows = current.filter(
    ({ group }) => group.status === "open" && !rows.some((row) => row.group === group),
  );
  const showHeld = () => {
    shown.current.rows = current;
    rerender(Date.now());
  };
  return { rows, heldRows, showHeld };
}

/** The incidents awaiting triage, with their counts in the heading. */
export function Queue() {
  const queue = useData<QueueType>(query("/v1/queue", { condition: param("q") }), REFRESH_MS);
  const section = useRef<HTMLElement>(null);

  const { rows, heldRows, showHeld } = useStableRows(queue, section);
  const heldPriority = PRIORITIES.find((priority) =>
    heldRows.some(({ group }) => group.priority === priority),
  );
  useKeys({ ".": showHeld });

  const openCount = queue.value?.open.incidents ?? 0;
  const groupCount = queue.value?.open.groups ?? 0;
  const inProgressCount = queue.value?.acknowledged.incidents ?? 0;

  useEffect(() => {
    document.title = `${groupCount ? `(${groupCount}) ` : ""}Overview - Tiercel`;
  }, [groupCount]);

  return (
    <section ref={section}>
      <div class="page-head">
        <h1>{queue.value ? plural(openCount, "open incident") : "Queue"}</h1>
        {groupCount < openCount && <span class="quiet">in {plural(groupCount, "group")}</span>}
        {inProgressCount > 0 && (
          <button
            type="button"
            class="link"
            onClick={() => document.querySelector("tbody.acknowledged")?.scrollIntoView()}
          >
            {inProgressCount} in progress
          </button>
        )}
        {queue.value?.complete === false && (
          <span class="warn">Some alerts were deleted or not searched.</span>
        )}
        {heldRows.length > 0 && (
          <button type="button" class="link bad" onClick={showHeld}>
            Show {heldRows.length} new or changed ({heldPriority?.toLowerCase()}) <kbd>.</kbd>
          </button>
        )}
      </div>
      <Loader data={queue} rows={8}>
        {(value) => (rows.length === 0 ? <EmptyQueue /> : <Table rows={rows} queue={value} />)}
      </Loader>
    </section>
  );
}

function EmptyQueue() {
  const steps = useFirstSteps();
  if (steps && !param("q")) return <FirstSteps steps={steps} />;

  return (
    <Message title={param("q") ? "No matching alerts to triage" : "Nothing to triage"}>
      <p>
        No open incidents with warning priority or higher
        {param("q") && " have a matching alert"}. <a href={href("/incidents")}>Past incidents</a>{" "}
        <a href={href("/silences")}>Silences</a>
      </p>
    </Message>
  );
}

/**
 * The queue table, with one `<tbody>` per section. Shortcuts apply to the focused row, unless its
 * group has left that section.
 */
function Table({ rows, queue }: { rows: QueueRow[]; queue: QueueType }) {
  // Track the selection by key, so that an action can't hit a row that moved into the same slot.
  const [selected, select] = useState("");
  const cursor = rows.findIndex(({ key }) => key === selected);
  const current = rows[cursor]?.isGone ? undefined : rows[cursor]?.group;

  const move = (delta: number) => () => {
    const index = Math.max(0, Math.min(rows.length - 1, cursor + delta));
    document.querySelector<HTMLElement>(`.queue [data-index="${index}"]`)?.focus();
  };
  useKeys({ j: move(1), k: move(-1), ArrowDown: move(1), ArrowUp: move(-1) });
  useDecisionKeys(current ? subjectFromGroup(current) : null);

  // Defer rows beyond `INITIAL_ROWS` to a second render.
  const [isMounted, setMounted] = useState(false);
  useEffect(() => setMounted(true), []);

  return (
    <table class="queue" aria-label="Queue">
      <colgroup>
        <col class="level" />
        <col />
        <col class="size" />
        <col class="age" />
        <col class="state" />
      </colgroup>
      {SECTIONS.map((status) => {
        const sectionRows = rows.filter(
          ({ group }, index) => group.status === status && (isMounted || index < INITIAL_ROWS),
        );
        return (
          <tbody key={status} class={status}>
            {sectionRows.length > 0 && status === "acknowledged" && (
              <tr class="heading">
                <td colSpan={5}>
                  <h2>In progress</h2>
                </td>
              </tr>
            )}
            {sectionRows.map((row) => {
              const index = rows.indexOf(row);
              return (
                <Row
                  key={row.key}
                  group={row.group}
                  isGone={row.isGone ?? false}
                  index={index}
                  onFocus={() => select(row.key)}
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

/**
 * Shows how many groups the response omitted from a section, and the top senders of omitted open
 * groups.
 */
function OmittedGroups({ queue, status }: { queue: QueueType; status: (typeof SECTIONS)[number] }) {
  const omitted =
    queue[status].groups - queue.groups.filter((group) => group.status === status).length;
  if (omitted <= 0) return null;

  const senders = queue.omitted.map(({ sender, groups }) => `${sender.name} (${count(groups)})`);
  return (
    <tr class="heading">
      <td colSpan={5}>
        <p class="dim">
          {plural(omitted, "more group")}
          {status === "open" &&
            senders.length > 0 &&
            `, mostly from ${sanitize(senders.join(", "))}`}
          .{" "}
          <a href={href(link("/incidents", { q: param("q"), status, sort: "priority" }))}>
            View all {status} incidents
          </a>
        </p>
      </td>
    </tr>
  );
}
