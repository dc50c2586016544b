/** The incident timeline: commands, their alerts and log entries, in chronological order. */
import { useState } from "preact/hooks";
import { combinedRules, PRIORITIES, priorityClass } from "../../api/alerts";
import type { Command, IncidentDetails, LogEntry, TimelineEntry } from "../../api/types";
import { CommandDetails } from "../../components/activity/command";
import { clock, clockOrDateTime, count, day, humanize, plural, sanitize } from "../../format";
import { alertsHref, href } from "../../url";

/** A quiet run is a sequence of commands without alerts. Runs longer than this are collapsed. */
const QUIET_RUN_MAX = 30;
/** The number of commands that remain visible at each end of a collapsed run. */
const QUIET_RUN_CONTEXT = 8;
/** The number of commands that remain visible before the first alert, to keep it on screen. */
const LEAD_IN_MAX = 10;

const PROGRAMS_MAX = 6;

const BACKGROUND_LABELS: Partial<Record<Command["relation"], string>> = {
  unrelated: "background",
  server: "background",
  session_startup: "background",
  runtime: "container runtime",
  probe: "probe or hook",
};

interface Props {
  details: IncidentDetails;
  /** The index of the highlighted process in the process tree. */
  highlighted: number | null;
  highlight: (process: number | null) => void;
}

/** Returns whether a command triggered no alert and is login startup or outside the lineage. */
export function isBackground({
  findings,
  relation,
}: Pick<Command, "findings" | "relation">): boolean {
  return findings.length === 0 && relation in BACKGROUND_LABELS;
}

/** Returns the length of the hidden run that each command belongs to, or 0 if it's visible. */
export function hiddenRuns(commands: Pick<Command, "findings">[]): number[] {
  const hidden = commands.map(() => 0);
  let start = 0;
  for (let end = 0; end <= commands.length; end++) {
    if (commands[end]?.findings.length === 0) continue;

    const length = end - start;
    if (start === 0 && length > LEAD_IN_MAX + 1)
      hidden.fill(length - LEAD_IN_MAX, 0, end - LEAD_IN_MAX);
    else if (length > QUIET_RUN_MAX)
      hidden.fill(
        length - 2 * QUIET_RUN_CONTEXT,
        start + QUIET_RUN_CONTEXT,
        end - QUIET_RUN_CONTEXT,
      );
    start = end + 1;
  }
  return hidden;
}

export function IncidentTimeline({ details, highlighted, highlight }: Props) {
  const [isExpanded, setExpanded] = useState(false);
  const [showsBackground, setShowsBackground] = useState(false);
  const background = details.activity.commands.filter(isBackground);
  const commands = details.activity.commands.filter(
    (command) => showsBackground || !isBackground(command),
  );
  const hidden = isExpanded || showsBackground ? [] : hiddenRuns(commands);

  const rows = [
    ...commands.map((command, index) => ({ at: command.time, command, index })),
    ...joinNotifications(details.log).map((entry, index) => ({ at: entry.at, entry, index })),
  ];
  rows.sort((left, right) => Date.parse(left.at) - Date.parse(right.at));
  const start = rows[0]?.at ?? "";

  return (
    <ol class="entries">
      {background.length > 0 && (
        <li class="collapsed">
          <button type="button" class="link" onClick={() => setShowsBackground(!showsBackground)}>
            {showsBackground ? "Hide" : "Show"} {plural(background.length, "background command")}
          </button>{" "}
          <span class="dim">({describeBackground(background, details)})</span>
        </li>
      )}
      {rows.map((row) => {
        if ("entry" in row)
          return <LogRow key={`log ${row.index}`} entry={row.entry} start={start} />;

        // Replace each hidden run with a single button.
        const hiddenCount = hidden[row.index] ?? 0;
        if (hiddenCount > 0 && hidden[row.index - 1]) return null;
        if (hiddenCount > 0)
          return (
            <li key={row.index} class="collapsed">
              <button type="button" class="link" onClick={() => setExpanded(true)}>
                Show {plural(hiddenCount, "more command")} without alerts
              </button>
            </li>
          );

        return (
          <CommandRow
            key={row.index}
            command={row.command}
            details={details}
            highlighted={highlighted}
            highlight={highlight}
          />
        );
      })}
    </ol>
  );
}

/** Puts the notifications that were delivered in the same second on one row. */
function joinNotifications(log: LogEntry[]): LogEntry[] {
  const joined: LogEntry[] = [];
  for (const entry of log) {
    const last = joined.at(-1);
    if (
      entry.kind === "notified" &&
      last?.kind === "notified" &&
      Date.parse(entry.at) - Date.parse(last.at) < 1_000
    )
      last.text += ` · ${entry.text}`;
    else joined.push({ ...entry });
  }
  return joined;
}

/** Names the programs that ran after the first alert, because the attacker could be behind them. */
function describeBackground(background: Command[], { timeline }: IncidentDetails): string {
  const firstAlert = Date.parse(timeline[0]?.alert.time ?? "");
  const later = background.filter(
    ({ relation, started_earlier, last_time }) =>
      relation === "unrelated" && !started_earlier && Date.parse(last_time) >= firstAlert,
  );
  const probes = background.some(({ relation }) => relation === "probe") ? "probes, " : "";
  if (later.length === 0) return `${probes}startup and other activity without alerts`;

  const programs = [...new Set(later.map(({ command }) => command.split(" ")[0]))];
  const more = programs.length > PROGRAMS_MAX ? ", …" : "";
  return `since the first alert: ${sanitize(programs.slice(0, PROGRAMS_MAX).join(", "))}${more}`;
}

/** A command with its findings and effects. Commands without findings are grayed out. */
function CommandRow({ command, details, highlighted, highlight }: Props & { command: Command }) {
  const { incident, timeline, tree } = details;
  const findings = command.findings.flatMap((index) => timeline[index] ?? []);
  const priority = PRIORITIES.find((name) => findings.some(({ alert }) => alert.priority === name));

  // A finding only references the process behind its first alert. If none references the
  // highlighted process, that process triggered a repeat alert, so match findings by rule instead.
  const isRepeat = timeline.every(({ process }) => process !== highlighted);
  const highlightedRules = tree.processes[highlighted ?? -1]?.alerts.map(({ rule }) => rule) ?? [];
  const isHighlighted = findings.some(
    ({ process, alerts, alert }) =>
      (highlighted !== null && process === highlighted) ||
      (alerts > 1 && isRepeat && highlightedRules.includes(alert.rule)),
  );

  const annotations = [
    findings.length === 0 && (BACKGROUND_LABELS[command.relation] ?? false),
    findings.length === 0 && command.user !== incident.origin.user && command.user,
    findings.length === 0 && incident.hostnames.length > 1 && `on ${command.hostname}`,
  ];
  const highlightProcess = () => highlight(findings[0]?.process ?? null);

  return (
    <li
      class={`${priority ? priorityClass(priority) : "without-alert"}${isHighlighted ? " highlighted" : ""}`}
      onClick={highlightProcess}
      onFocusIn={highlightProcess}
    >
      <time dateTime={command.time} title={`${command.time} (UTC)`}>
        {clock(command.time)}
      </time>
      <div>
        {findings.map((entry) => (
          <Finding key={entry.alert.id} entry={entry} command={command} details={details} />
        ))}
        <CommandDetails command={command} annotations={annotations} />
      </div>
    </li>
  );
}

interface FindingProps {
  entry: TimelineEntry;
  command: Command;
  details: IncidentDetails;
}

/** A finding, represented by its first alert. */
function Finding({ entry, command, details }: FindingProps) {
  const { alert, alerts, last_time, object, user, silenced } = entry;
  const { incident } = details;
  const condition = silenced ? "outcome = silenced" : `incident = ${incident.id}`;

  // Omit the alert's file or address if it's already shown with the command.
  const { secrets, connections, listeners, written } = command;
  const isRedundant =
    !object ||
    command.command.includes(object) ||
    [secrets, connections, listeners, written].some((list) => list.includes(object));

  const tactics = alert.tags
    .filter((tag) => tag.startsWith("mitre_"))
    .map((tag) => humanize(tag.slice("mitre_".length)));
  const reason = combinedRules(alert).join(" + ");
  const annotations = [
    alert.output_fields.flagged_by && `flagged by ${alert.output_fields.flagged_by}`,
    reason && `combines ${reason}`,
    silenced && "silenced",
    alerts > 1 && `until ${clockOrDateTime(alert.time, last_time)}`,
    user,
    incident.hostnames.length > 1 && `${alerts > 1 ? "first " : ""}on ${alert.hostname}`,
    tactics.join(", "),
  ];

  return (
    <p class={`finding ${priorityClass(alert.priority)}`}>
      <span class="priority" title={alert.priority}>
        <span class="sr-only">{alert.priority}</span>
      </span>
      <a class="rule" href={href(`/alerts/${alert.id}`)}>
        {sanitize(alert.rule)}
      </a>{" "}
      {!isRedundant && <code>{sanitize(object)} </code>}
      {alerts > 1 && (
        <a
          href={alertsHref(
            `${condition} and fingerprint = ${alert.fingerprint}`,
            silenced ? alert.received_at : incident.first_seen,
          )}
        >
          {count(alerts)} times
        </a>
      )}{" "}
      <span class="dim">{sanitize(annotations.filter(Boolean).join(" · "))}</span>
    </p>
  );
}

/**
 * A log entry. Decisions can be made long after the timeline's `start`, so entries from a different
 * day include the date.
 */
function LogRow({ entry: { at, text, author, note }, start }: { entry: LogEntry; start: string }) {
  return (
    <li class="log-entry">
      <time dateTime={at} title={`${at} (UTC)`}>
        {clock(at)}
      </time>
      <div>
        <span class={author ? "" : "quiet"}>{sanitize(text)}</span>
        {day(at) !== day(start) && <span class="dim"> on {day(at)}</span>}
        {note && <q>{sanitize(note)}</q>}
      </div>
    </li>
  );
}
