/** A command line and its effects, as shown in a session. */
import { useState } from "preact/hooks";
import { inContainer } from "../../api/activity";
import { can } from "../../api/session";
import type { Command } from "../../api/types";
import { clockOrDateTime, count, sanitize, sent } from "../../format";
import { href, link } from "../../url";

/** Commands and lists are truncated to this length, which is roughly three lines. */
const TEXT_LENGTH_MAX = 300;

interface Props {
  command: Command;
  annotations: (string | false)[];
  isRunning?: boolean;
}

export function CommandLine({ command, annotations, isRunning }: Props) {
  const notes = [
    command.started_earlier && "started earlier",
    command.runs > 1 &&
      `${count(command.runs)} runs until ${clockOrDateTime(command.time, command.last_time)}`,
    command.failure,
    ...annotations,
    inContainer(command.container),
  ];
  const title = [command.program, command.pid && `PID ${command.pid}`].filter(Boolean).join(", ");

  return (
    <p class="command">
      <TruncatedText text={command.command} title={title} />{" "}
      {isRunning && <b class="bad">running </b>}
      <span class="dim">{sanitize(notes.filter(Boolean).join(" · "))}</span>
      {command.evidence && <span class="inferred">inferred: {sanitize(command.evidence)}</span>}
    </p>
  );
}

/** Truncates a long command or list, with a button to expand it. */
function TruncatedText({ text, title }: { text: string; title?: string }) {
  const [isExpanded, setExpanded] = useState(false);
  const isTruncated = !isExpanded && text.length > TEXT_LENGTH_MAX;

  return (
    <>
      <code title={title && sanitize(title)}>
        {sanitize(isTruncated ? text.slice(0, TEXT_LENGTH_MAX) : text)}
      </code>
      {isTruncated && (
        <button type="button" class="link" onClick={() => setExpanded(true)}>
          … show all
        </button>
      )}
    </>
  );
}

function describeConnections({ connections, bytes_sent }: Command): string[] {
  const measured = new Map(Object.entries(bytes_sent));
  return [...new Set([...connections, ...measured.keys()])].map((address) => {
    const bytes = measured.get(address);
    return `${address} (${bytes === undefined ? "not measured" : sent(bytes)})`;
  });
}

/** The files, domains and addresses that a command accessed. */
export function CommandEffects({ command }: { command: Command }) {
  const lists = [
    ["read", command.secrets],
    ["resolved", command.domains],
    ["connected to", describeConnections(command)],
    ["listened on", command.listeners],
    ["wrote", command.written],
  ] as const;
  const nonEmpty = lists.filter(([, items]) => items.length > 0);
  if (nonEmpty.length === 0) return null;

  return (
    <p class="effects quiet">
      {nonEmpty.map(([verb, items]) => (
        <span key={verb}>
          {verb} <TruncatedText text={items.join(", ")} />{" "}
        </span>
      ))}
      {can("search_activity") &&
        command.ssh_connections.map((ssh, index, all) => (
          <span key={ssh}>
            <a href={href(link("/activity", { ssh }))} title={sanitize(ssh)}>
              Follow SSH login{all.length > 1 && ` ${index + 1}`}
            </a>{" "}
          </span>
        ))}
      {command.omitted > 0 && `and ${count(command.omitted)} more`}
    </p>
  );
}
