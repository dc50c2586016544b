/**
 * Chooses what the attack map shows. Everything that could be drawn becomes a candidate, and the most
 * important ones are kept. The lists below the map remain complete.
 */
import { findCommand, inContainer } from "../../api/activity";
import { combinedRules, PRIORITIES, shortRuleName } from "../../api/alerts";
import { EFFECT_LABELS, ORIGIN_LABELS } from "../../api/incidents";
import type {
  Assessment,
  Command,
  Container,
  Effect,
  IncidentDetails,
  RunningProcess,
} from "../../api/types";
import { plural, sent } from "../../format";
import { rowKey } from "./selection";

const NODES_MAX = 15;
const HOSTS_MAX = 3;
/** These keep one kind of node from crowding out the others. */
const LIMITS = { client: 1, entry: 3, running: 4, command: 4, file: 4, address: 2 };

/** A loop can take three processes, which would all look alike. */
const TRACKED_PER_HOST_MAX = 2;

/** The sentence names the client, the entry point and about this many other things. */
const SENTENCE_NODES_MAX = 2;

export interface MapNode {
  id: string;
  kind: keyof typeof LIMITS;
  /** Absent for clients and addresses. */
  place?: { hostname: string; container: Container | null };
  label: string;
  note: string;
  /** The priority of the command's most severe alert. */
  priority?: string;
  /** Whether Tiercel only infers that the node is part of the attack. */
  isInferred?: boolean;
  /** Whether the node only exists to keep an earlier drawing up to date. */
  isSpare?: boolean;
  /** The key of the rows that a click selects. */
  row: string;
  /** For each incoming edge, the IDs or rows that it can start at. The first one that is drawn is used. */
  sources: string[][];
  /** The same for an edge that is needed only if there is no other. */
  fallback?: string[];
}

export interface MapGraph {
  nodes: MapNode[];
  edges: { from: string; to: string }[];
  /** All nodes by ID, including those that aren't drawn. */
  candidates: Map<string, MapNode>;
  omittedHosts: string[];
  /** Whether the map would show more than the incident's sentence. */
  isUseful: boolean;
}

type Lists = Pick<Assessment, "tracked" | "others" | "effects">;

const entryId = (hostname: string) => `entry ${hostname}`;

export function buildGraph(details: IncidentDetails, assessment: Lists | null): MapGraph {
  const lists = assessment ?? { tracked: [], others: [], effects: [] };
  const inside = [...processNodes(details, lists), ...fileNodes(lists.effects)];
  const hosts = listHosts(details, lists, inside);

  const all = [
    ...clientNodes(details),
    ...hosts.map((hostname) => entryNode(hostname, details, lists, inside)),
    ...takeTurns(
      inside.filter(({ isSpare }) => !isSpare),
      hosts.slice(0, HOSTS_MAX),
    ),
    ...addressNodes(details, lists),
  ];
  const nodes = select(all);

  const detailCount = nodes.filter(({ kind }) => kind !== "client" && kind !== "entry").length;
  const hasProcess = details.activity.commands.some(({ pid }) => pid !== null);
  const isRunning = nodes.some(({ kind }) => kind === "running");
  const isUseful =
    hasProcess && (hosts.length > 1 || isRunning || detailCount > SENTENCE_NODES_MAX);

  // An effect names its author by row, because a file on the node doesn't say which pod changed it.
  const processes = nodes.filter(({ kind }) => kind === "running" || kind === "command");
  const drawn = new Map([
    ...processes.map(({ row, id }) => [row, id] as const),
    ...nodes.map(({ id }) => [id, id] as const),
  ]);
  const edges = nodes.flatMap(({ id, sources, fallback = [] }) => {
    const firstDrawn = (keys: string[]) =>
      keys.map((key) => drawn.get(key)).find((from) => from && from !== id) ?? [];
    const starts = new Set(sources.flatMap(firstDrawn));
    return (starts.size > 0 ? [...starts] : [fallback].flatMap(firstDrawn)).map((from) => ({
      from,
      to: id,
    }));
  });
  const candidates = new Map([...inside, ...all].map((node) => [node.id, node]));
  return { nodes, edges, candidates, omittedHosts: hosts.slice(HOSTS_MAX), isUseful };
}

/** Keeps the first nodes of each kind. If those are too many, the most numerous kind gives way. */
function select(all: MapNode[]): MapNode[] {
  const byKind = Object.entries(LIMITS).map(([kind, limit]) =>
    all.filter((node) => node.kind === kind).slice(0, limit),
  );
  while (byKind.flat().length > NODES_MAX) {
    const longest = Math.max(...byKind.map(({ length }) => length));
    byKind.findLast(({ length }) => length === longest)?.pop();
  }
  return byKind.flat();
}

/** Alternates between the hosts, so that a busy one can't hide the others. */
function takeTurns(nodes: MapNode[], hosts: string[]): MapNode[] {
  const queues = Map.groupBy(
    nodes.filter(({ place }) => hosts.includes(place?.hostname ?? "")),
    ({ kind, place }) => `${kind} ${place?.hostname}`,
  );
  return [...queues.values()]
    .flatMap((queue) => queue.map((node, turn) => ({ node, turn })))
    .sort((left, right) => left.turn - right.turn)
    .map(({ node }) => node);
}

/** Returns the incident's own hosts, then those that it logged in to, then those of related incidents. */
function listHosts({ incident }: IncidentDetails, { effects }: Lists, inside: MapNode[]): string[] {
  const reached = effects.flatMap(({ kind, hostname, destination }) =>
    kind === "entry_point" ? [hostname] : destination ? [hostname, destination] : [],
  );
  const others = inside.flatMap(({ place }) => place?.hostname ?? []);
  return [...new Set([...incident.hostnames, ...reached, ...others])];
}

function clientNodes({ incident, clients, related }: IncidentDetails): MapNode[] {
  const [address, ...others] = incident.origin.address ? [incident.origin.address] : clients;
  if (!address) return [];

  const source = related.find(({ relation }) => relation === "login_source")?.incident.origin.host;
  const note = others.length > 0 ? `and ${plural(others.length, "more client")}` : "client";
  return [
    { id: "client", kind: "client", label: address, note: source ?? note, row: "", sources: [] },
  ];
}

function entryNode(
  hostname: string,
  { incident, activity }: IncidentDetails,
  { effects }: Lists,
  inside: MapNode[],
): MapNode {
  const { kind, name, user } = incident.origin;
  const first = activity.commands.find((item) => item.hostname === hostname && isInvolved(item));
  const container = (first ?? inside.find(({ place }) => place?.hostname === hostname)?.place)
    ?.container;
  const logins = effects.filter(({ destination }) => destination === hostname);
  const node = {
    id: entryId(hostname),
    kind: "entry" as const,
    place: { hostname, container: container ?? null },
    row: rowKey(hostname, first?.command ?? ""),
    sources: logins.map(authorIds),
  };

  const isOwn = incident.hostnames.includes(hostname);
  const [login] = logins;
  if (login && !isOwn) {
    return {
      ...node,
      label: "SSH login",
      note: `from ${login.hostname}`,
      row: rowKey(login.hostname, login.target),
      isInferred: login.relation === "inferred",
    };
  }

  if (!isOwn) {
    const entry = effects.find(
      (effect) => effect.kind === "entry_point" && effect.hostname === hostname,
    );
    return { ...node, label: entry?.target ?? hostname, note: "related incident" };
  }

  node.sources.push(["client"]);
  if (kind === "login") return { ...node, label: `login as ${user}`, note: "entry point" };
  if (kind === "exec") return { ...node, label: "exec session", note: `by ${user || "someone"}` };
  return {
    ...node,
    label: name || hostname,
    note: name ? `entry point: ${ORIGIN_LABELS[kind].toLowerCase()}` : "entry point unknown",
  };
}

function isInvolved({ relation, findings }: Command): boolean {
  return findings.length > 0 || relation === "descendant" || relation === "inferred";
}

function processId({ hostname, container, command }: Command | RunningProcess): string {
  return `${inContainer(container)} process ${rowKey(hostname, command)}`;
}

/** Returns the IDs of a command's ancestors, nearest first, followed by its host's entry point. */
function ancestorIds(hostname: string, command: Command | undefined, all: Command[]): string[] {
  const ids = [];
  for (let next = all[command?.parent ?? -1]; next; next = all[next.parent ?? -1])
    ids.push(processId(next));
  return [...ids, entryId(hostname)];
}

function authorIds({ hostname, command }: Pick<Effect, "hostname" | "command">): string[] {
  return [rowKey(hostname, command), entryId(hostname)];
}

/** Returns the running processes, and then one command for each rule, most severe first. */
function processNodes({ activity, timeline }: IncidentDetails, lists: Lists): MapNode[] {
  const { commands } = activity;
  const nodes = new Map<string, MapNode>();
  const add = (process: Command | RunningProcess, note: string) => {
    const { hostname, container, command, relation } = process;
    const isCommand = "findings" in process;
    const row = isCommand ? process : findCommand(commands, process);
    const node: MapNode = nodes.get(processId(process)) ?? {
      id: processId(process),
      kind: isCommand ? "command" : "running",
      place: { hostname, container },
      label: command,
      note,
      isInferred: relation === "inferred",
      row: rowKey(hostname, command),
      sources: [ancestorIds(hostname, row, commands)],
    };
    nodes.set(node.id, node);
    return node;
  };

  for (const tracked of Map.groupBy(lists.tracked, ({ hostname }) => hostname).values()) {
    for (const [index, process] of tracked.entries())
      add(process, "running").isSpare ??= index >= TRACKED_PER_HOST_MAX && !process.alerted;
  }
  for (const process of lists.others.filter(({ relation }) => relation === "inferred"))
    add(process, "running, looks involved");

  // An escalation only repeats what other alerts say.
  const alerts = commands
    .flatMap((command) => command.findings.map((index) => ({ command, ...timeline[index] })))
    .flatMap(({ command, alert, silenced }) => (alert && !silenced ? [{ command, alert }] : []))
    .filter(({ alert }) => combinedRules(alert).length === 0)
    .sort((a, b) => PRIORITIES.indexOf(a.alert.priority) - PRIORITIES.indexOf(b.alert.priority));
  const byRule = Map.groupBy(alerts, ({ command, alert }) => rowKey(command.hostname, alert.rule));
  for (const [first] of byRule.values()) {
    if (!first) continue;
    const node = add(first.command, shortRuleName(first.alert.rule));
    node.priority ??= first.alert.priority;
  }
  return [...nodes.values()];
}

/** Returns the secrets that the attack read, and the files that could bring it back. */
function fileNodes(effects: Effect[]): MapNode[] {
  const files = effects.filter(
    ({ kind, relation }) =>
      !["entry_point", "login", "address", "service", "file"].includes(kind) &&
      relation !== "unrelated",
  );
  files.sort((a, b) => Number(a.relation === "inferred") - Number(b.relation === "inferred"));
  return files.map((effect) => {
    const { kind, target, hostname, container, relation } = effect;
    return {
      id: `${kind} ${rowKey(hostname, target)}`,
      kind: "file",
      place: { hostname, container },
      label: target,
      note: `${EFFECT_LABELS[kind]}, ${kind === "secret" ? "read" : "changed"}`,
      isInferred: relation !== "descendant",
      row: rowKey(hostname, target),
      sources: [authorIds(effect)],
    };
  });
}

/** Returns the addresses that the attack contacted, those that received the most data first. */
function addressNodes({ activity }: IncidentDetails, { effects }: Lists): MapNode[] {
  const { commands, indicators } = activity;
  const addresses = indicators
    .filter(({ kind, routine }) => kind === "address" && !routine)
    .sort((left, right) => (right.bytes_sent ?? 0) - (left.bytes_sent ?? 0));

  return addresses.flatMap(({ value, bytes_sent }): MapNode | [] => {
    const hasAddress = (socket: string) => socket.replace(/^\[|]?:\d+$/g, "") === value;
    const isHost = effects.some(({ target, destination }) => destination && hasAddress(target));
    const callers = commands.filter(
      (command) =>
        isInvolved(command) &&
        [...command.connections, ...Object.keys(command.bytes_sent)].some(hasAddress),
    );
    const [first] = callers;
    if (isHost || !first) return [];

    return {
      id: `address ${value}`,
      kind: "address",
      label: value,
      note: bytes_sent ? sent(bytes_sent) : "contacted",
      row: rowKey(first.hostname, first.command),
      sources: callers.map((caller) => [processId(caller)]),
      fallback: ancestorIds(first.hostname, first, commands),
    };
  });
}
