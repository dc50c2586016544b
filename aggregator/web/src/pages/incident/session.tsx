/** The session view: an incident's commands, indented by parent, with their alerts and effects. */
import { Fragment } from "preact";
import { useState } from "preact/hooks";
import { findCommand } from "../../api/activity";
import { combinedRules, priorityClass } from "../../api/alerts";
import type { Command, IncidentDetails, RunningProcess, TimelineEntry } from "../../api/types";
import { CommandEffects, CommandLine } from "../../components/activity/command";
import { clock, clockOrDateTime, count, plural, sanitize } from "../../format";
import { alertsHref, href } from "../../url";
import { isSelected } from "./selection";

/** A quiet run is a sequence of commands without alerts. Runs longer than this are collapsed. */
const QUIET_RUN_MAX = 30;
/** The number of commands that remain visible at each end of a collapsed run. */
const QUIET_RUN_CONTEXT = 8;
/** The number of commands that remain visible before the first alert, to keep it on screen. */
const LEAD_IN_MAX = 10;

const PROGRAMS_MAX = 6;
const HOSTS_MAX = 3;
const ANCESTORS_MAX = 12;
const ANCESTOR_LENGTH_MAX = 40;

const BACKGROUND_LABELS: Partial<Record<Command["relation"], string>> = {
  unrelated: "background",
  server: "background",
  session_startup: "background",
  runtime: "container runtime",
  probe: "probe or hook",
};

interface Row {
  command: Command;
  depth: number;
  /** For a row at the top level, the command lines of its ancestors, oldest first. */
  ancestors: string[];
}

/** Returns whether a command triggered no alert and is login startup or outside the lineage. */
export function isBackground({
  findings,
  relation,
}: Pick<Command, "findings" | "relation">): boolean {
  return findings.length === 0 && relation in BACKGROUND_LABELS;
}

/** Returns the commands that are shown in depth-first order, each under its nearest shown ancestor. */
export function toRows(commands: Command[], isShown: (command: Command) => boolean): Row[] {
  const children = new Map<Command | undefined, Row[]>();
  for (const command of commands.filter(isShown)) {
    let ancestors = command.ancestors;
    let parent = commands[command.parent ?? -1];
    for (; parent && !isShown(parent); parent = commands[parent.parent ?? -1]) {
      const name = parent.relation === "session_startup" ? [] : [parent.command];
      if (ancestors.length < ANCESTORS_MAX)
        ancestors = [...parent.ancestors, ...name, ...ancestors];
    }

    const siblings = children.get(parent) ?? [];
    siblings.push({ command, depth: 0, ancestors: parent ? [] : ancestors });
    children.set(parent, siblings);
  }

  const descend = (parent: Command | undefined, depth: number): Row[] =>
    (children.get(parent) ?? []).flatMap((row) => [
      { ...row, depth },
      ...descend(row.command, depth + 1),
    ]);
  return descend(undefined, 0);
}

/** Keeps a distant ancestor's long command line from pushing the nearer ones out of view. */
function shorten(command: string): string {
  return command.length > ANCESTOR_LENGTH_MAX
    ? `${command.slice(0, ANCESTOR_LENGTH_MAX)}…`
    : command;
}

/** Returns the length of the hidden run that each row belongs to, or 0 if it's visible. */
export function hiddenRuns(isNotable: boolean[]): number[] {
  const hidden = isNotable.map(() => 0);
  let start = 0;
  for (let end = 0; end <= isNotable.length; end++) {
    if (isNotable[end] === false) continue;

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

export function Session({
  details,
  running,
}: {
  details: IncidentDetails;
  running: RunningProcess[];
}) {
  const { incident, activity } = details;
  const [isExpanded, setExpanded] = useState(false);
  const [showsBackground, setShowsBackground] = useState(false);
  const background = activity.commands.filter(isBackground);
  const rows = toRows(activity.commands, (command) => showsBackground || !isBackground(command));

  const alive = running.map((process) => findCommand(activity.commands, process));

  const notable = new Set<Command | undefined>(alive);
  for (const command of activity.commands.toReversed()) {
    if (command.findings.length > 0 || isSelected(command.hostname, command.command))
      notable.add(command);
    if (notable.has(command)) notable.add(activity.commands[command.parent ?? -1]);
  }
  const hidden =
    isExpanded || showsBackground
      ? []
      : hiddenRuns(rows.map(({ command }) => notable.has(command)));

  let lastAncestry = "";
  return (
    <section class="session">
      <h2>
        Session on {sanitize(incident.hostnames.slice(0, HOSTS_MAX).join(", ") || incident.name)}
        {incident.hostnames.length > HOSTS_MAX && ", …"}
        <a href={alertsHref(`incident = ${incident.id}`, incident.first_seen)}>
          {plural(incident.alerts, "alert")}
        </a>
      </h2>
      <ol class="entries">
        {rows.map(({ command, depth, ancestors }, index) => {
          // Replace each hidden run with a single button.
          const hiddenCount = hidden[index] ?? 0;
          if (hiddenCount > 0 && hidden[index - 1]) return null;
          if (hiddenCount > 0)
            return (
              <li key={index} class="collapsed">
                <button type="button" class="link" onClick={() => setExpanded(true)}>
                  Show {plural(hiddenCount, "more command")} without alerts
                </button>
              </li>
            );

          const ancestry = sanitize([...new Set(ancestors)].join(" › "));
          const isNewAncestry = ancestry !== "" && ancestry !== lastAncestry;
          if (depth === 0) lastAncestry = ancestry;
          return (
            <Fragment key={index}>
              {isNewAncestry && (
                <li class="ancestry dim" title={ancestry}>
                  <code>{sanitize([...new Set(ancestors)].map(shorten).join(" › "))}</code>
                </li>
              )}
              <CommandRow
                command={command}
                depth={depth + Number(lastAncestry !== "")}
                isRunning={alive.includes(command)}
                details={details}
              />
            </Fragment>
          );
        })}
        {background.length > 0 && (
          <li class="collapsed">
            <button type="button" class="link" onClick={() => setShowsBackground(!showsBackground)}>
              {showsBackground ? "Hide" : "Show"} {plural(background.length, "background command")}
            </button>{" "}
            <span class="dim">({describeBackground(background, details)})</span>
          </li>
        )}
      </ol>
      {activity.gaps.map((gap) => (
        <p key={gap} class="gap quiet">
          {sanitize(gap)}
        </p>
      ))}
    </section>
  );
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

interface CommandProps {
  command: Command;
  depth: number;
  isRunning: boolean;
  details: IncidentDetails;
}

/** A command with its findings and effects. Commands without findings are grayed out. */
function CommandRow({ command, depth, isRunning, details }: CommandProps) {
  const { incident, timeline, activity } = details;
  const findings = command.findings.flatMap((index) => timeline[index] ?? []);
  const parent = activity.commands[command.parent ?? -1];
  const evidence = command.evidence === parent?.evidence ? null : command.evidence;
  const annotations = [
    findings.length === 0 && (BACKGROUND_LABELS[command.relation] ?? false),
    (command.user !== parent?.user || isBackground(parent)) && command.user,
    incident.hostnames.length > 1 && `on ${command.hostname}`,
  ];
  const classes = [
    findings.length === 0 && "without-alert",
    isSelected(command.hostname, command.command) && "selected",
  ];

  return (
    <li
      class={classes.filter(Boolean).join(" ")}
      aria-level={depth + 1}
      style={{ "--depth": depth }}
    >
      <time dateTime={command.time} title={`${command.time} (UTC)`}>
        {clock(command.time)}
      </time>
      <div>
        <CommandLine
          command={{ ...command, evidence }}
          annotations={annotations}
          isRunning={isRunning}
        />
        {findings.map((entry) => (
          <Finding key={entry.alert.id} entry={entry} command={command} details={details} />
        ))}
        <CommandEffects command={command} />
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

  const reason = combinedRules(alert).join(" + ");
  const annotations = [
    alert.output_fields.flagged_by && `reported by ${alert.output_fields.flagged_by}`,
    reason && `combines ${reason}`,
    silenced && "silenced",
    alerts > 1 && `until ${clockOrDateTime(alert.time, last_time)}`,
    user !== command.user && user,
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
