/** The timeline of an incident: its commands with their alerts, and its log, ordered by time. */
import { useState } from "preact/hooks";
import { PRIORITIES, priorityClass } from "../../api/alerts";
import type { Command, IncidentDetails, LogEntry, TimelineEntry } from "../../api/types";
import { clock, clockAfter, count, day, plural, title, visible } from "../../format";
import { alertsHref, href } from "../../url";

/** A longer run of commands without an alert shows only its ends, until the user asks for all. */
const QUIET_RUN_MAX = 30;
const QUIET_END = 8;

/** A longer text fills more than three lines. */
const SHOWN_CHARACTERS = 300;

interface Props {
  details: IncidentDetails;
  /** The index of the highlighted process in the process tree. */
  marked: number | null;
  mark: (process: number | null) => void;
}

/**
 * Returns for each command how many commands are hidden from it on. That is 0 for a command that is
 * shown, and the same number for all commands of a hidden run.
 */
export function hiddenRuns(commands: Pick<Command, "findings">[]): number[] {
  const hidden = commands.map(() => 0);
  let start = 0;
  for (let end = 0; end <= commands.length; end++) {
    if (commands[end]?.findings.length === 0) continue;

    const length = end - start;
    if (length > QUIET_RUN_MAX)
      hidden.fill(length - 2 * QUIET_END, start + QUIET_END, end - QUIET_END);
    start = end + 1;
  }
  return hidden;
}

export function Entries({ details, marked, mark }: Props) {
  const [showsAll, setShowsAll] = useState(false);
  const { commands } = details.activity;
  const hidden = showsAll ? [] : hiddenRuns(commands);

  const lines = [
    ...commands.map((command, index) => ({ at: command.time, command, index })),
    ...details.log.map((logged, index) => ({ at: logged.at, logged, index })),
  ];
  lines.sort((left, right) => Date.parse(left.at) - Date.parse(right.at));
  const start = lines[0]?.at ?? "";

  return (
    <ol class="entries">
      {lines.map((line) => {
        if ("logged" in line)
          return <LogLine key={`log ${line.index}`} entry={line.logged} start={start} />;

        // A hidden run is one button, in the place of its first command.
        const hiddenCount = hidden[line.index] ?? 0;
        if (hiddenCount > 0 && hidden[line.index - 1]) return null;
        if (hiddenCount > 0)
          return (
            <li key={line.index} class="folded">
              <button type="button" class="link" onClick={() => setShowsAll(true)}>
                Show {plural(hiddenCount, "more command")} without an alert
              </button>
            </li>
          );

        return (
          <CommandLine
            key={line.index}
            command={line.command}
            details={details}
            marked={marked}
            mark={mark}
          />
        );
      })}
    </ol>
  );
}

/** One command with its findings and with what it did. A command without a finding is grey. */
function CommandLine({ command, details, marked, mark }: Props & { command: Command }) {
  const { incident, timeline, tree } = details;
  const findings = command.findings.flatMap((index) => timeline[index] ?? []);
  const priority = PRIORITIES.find((name) => findings.some(({ alert }) => alert.priority === name));

  // A finding names only the process of its first alert. If no finding names the marked process,
  // that process raised a repeat. Then the findings with the same rule are marked.
  const isRepetition = timeline.every(({ process }) => process !== marked);
  const markedRules = tree.processes[marked ?? -1]?.alerts.map(({ rule }) => rule) ?? [];
  const isMarked = findings.some(
    ({ process, alerts, alert }) =>
      (marked !== null && process === marked) ||
      (alerts > 1 && isRepetition && markedRules.includes(alert.rule)),
  );

  // The remarks after the command. Those that are false or empty are left out.
  const remarks = [
    command.started_earlier && "started earlier",
    command.runs > 1 &&
      `${count(command.runs)} runs until ${clockAfter(command.time, command.last_time)}`,
    command.failure,
    findings.length === 0 && command.user !== incident.origin.user && command.user,
    findings.length === 0 && incident.hostnames.length > 1 && `on ${command.hostname}`,
  ];
  const markOwn = () => mark(findings[0]?.process ?? null);

  return (
    <li
      class={`${priority ? priorityClass(priority) : "without-alert"}${isMarked ? " marked" : ""}`}
      onClick={markOwn}
      onFocusIn={markOwn}
    >
      <time dateTime={command.time} title={`${command.time} (UTC)`}>
        {clock(command.time)}
      </time>
      <div>
        {findings.map((entry) => (
          <Finding key={entry.alert.id} entry={entry} command={command} details={details} />
        ))}
        <p class="command">
          <Shortened text={command.command} title={command.program} />{" "}
          <span class="dim">{visible(remarks.filter(Boolean).join(" · "))}</span>
        </p>
        <Effects command={command} />
      </div>
    </li>
  );
}

/** A command or a list. The end of a very long one is shown when the user asks for it. */
function Shortened({ text, title }: { text: string; title?: string }) {
  const [showsAll, setShowsAll] = useState(false);
  const isCut = !showsAll && text.length > SHOWN_CHARACTERS;

  return (
    <>
      <code title={title && visible(title)}>
        {visible(isCut ? text.slice(0, SHOWN_CHARACTERS) : text)}
      </code>
      {isCut && (
        <button type="button" class="link" onClick={() => setShowsAll(true)}>
          … show all
        </button>
      )}
    </>
  );
}

/** The files, domains and addresses of a command. */
function Effects({ command }: { command: Command }) {
  const lists = [
    ["read", command.secrets],
    ["resolved", command.domains],
    ["connected to", command.connections],
    ["listened on", command.listeners],
    ["wrote", command.written],
  ] as const;
  const used = lists.filter(([, items]) => items.length > 0);
  if (used.length === 0) return null;

  return (
    <p class="effects quiet">
      {used.map(([verb, items]) => (
        <span key={verb}>
          {verb} <Shortened text={items.join(", ")} />{" "}
        </span>
      ))}
      {command.omitted > 0 && `and ${count(command.omitted)} more`}
    </p>
  );
}

interface FindingProps {
  entry: TimelineEntry;
  command: Command;
  details: IncidentDetails;
}

/** One finding, shown by its first alert. `alerts` is the number of its alerts in the incident. */
function Finding({ entry, command, details }: FindingProps) {
  const { alert, alerts, last_time, object, user, silenced } = entry;
  const { incident } = details;
  const selection = silenced ? "outcome = silenced" : `incident = ${incident.id}`;

  // The file or address of the alert is shown unless the command already has it.
  const { secrets, connections, listeners, written } = command;
  const isNamed =
    !object ||
    command.command.includes(object) ||
    [secrets, connections, listeners, written].some((list) => list.includes(object));

  const tactics = alert.tags
    .filter((tag) => tag.startsWith("mitre_"))
    .map((tag) => title(tag.slice("mitre_".length)));
  // The remarks after the name of the rule. Those that are false or empty are left out.
  const about = [
    silenced && "silenced",
    alerts > 1 && `until ${clockAfter(alert.time, last_time)}`,
    user,
    incident.hostnames.length > 1 && `${alerts > 1 ? "first " : ""}on ${alert.hostname}`,
    tactics.join(", "),
  ];

  return (
    <p class={priorityClass(alert.priority)}>
      <span class="priority" title={alert.priority}>
        <span class="vh">{alert.priority}</span>
      </span>
      <a class="rule" href={href(`/alerts/${alert.id}`)}>
        {visible(alert.rule)}
      </a>{" "}
      {!isNamed && <code>{visible(object)} </code>}
      {alerts > 1 && (
        <a
          href={alertsHref(
            `${selection} and fingerprint = ${alert.fingerprint}`,
            silenced ? alert.received_at : incident.first_seen,
          )}
        >
          {count(alerts)} times
        </a>
      )}{" "}
      <span class="dim">{visible(about.filter(Boolean).join(" · "))}</span>
    </p>
  );
}

/**
 * An entry of the log. A decision can be much later than `start`, the beginning of the timeline, so
 * an entry of another day names that day.
 */
function LogLine({ entry: { at, text, author, note }, start }: { entry: LogEntry; start: string }) {
  return (
    <li class="logged">
      <time dateTime={at} title={`${at} (UTC)`}>
        {clock(at)}
      </time>
      <div>
        <span class={author ? "" : "quiet"}>{visible(text)}</span>
        {day(at) !== day(start) && <span class="dim"> on {day(at)}</span>}
        {note && <q>{visible(note)}</q>}
      </div>
    </li>
  );
}
