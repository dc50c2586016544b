/** The ten states in which the page shows an agent, the most urgent first. */
import type { Agent } from "../../api/types";
import { visible } from "../../format";

export const STATES = [
  ["offline", "offline"],
  ["rejected", "rejected"],
  ["failed", "failed"],
  ["degraded", "degraded"],
  ["dropping", "dropping events"],
  ["missing-hook", "missing hook"],
  ["different", "different rules"],
  ["outdated", "outdated"],
  ["stopped", "stopped"],
  ["healthy", "healthy"],
] as const;

export type AgentState = (typeof STATES)[number][0];

/** Returns the most urgent state that applies. An agent with another `version` is outdated. */
export function stateOf(agent: Agent, version: string): AgentState {
  if (agent.state !== "connected") return agent.state;
  if (hasFailed(agent)) return "failed";
  if (agent.components.some(({ state }) => state === "degraded")) return "degraded";
  if (agent.dropped > 0) return "dropping";
  if (agent.missing_hooks.length > 0) return "missing-hook";
  if (agent.differences.length > 0) return "different";
  return agent.version === version ? "healthy" : "outdated";
}

/** Returns whether a component has failed. Capture is left out: missing hooks are their own state. */
function hasFailed(agent: Agent): boolean {
  return agent.components.some(({ name, state }) => state === "failed" && name !== "capture");
}

/** Returns the most frequent version. */
export function commonVersion(agents: Agent[]): string {
  const counts = new Map<string, number>();
  for (const { version } of agents) counts.set(version, (counts.get(version) ?? 0) + 1);
  return [...counts].sort(([, left], [, right]) => right - left)[0]?.[0] ?? "";
}

/** Returns the events per second of the connected agents, or `null` if none has a rate yet. */
export function eventRate(agents: Agent[]): number | null {
  const rates = agents
    .filter(({ state }) => state === "connected")
    .flatMap((agent) => agent.events_per_second ?? []);
  return rates.length > 0 ? rates.reduce((sum, rate) => sum + rate) : null;
}

export function describe(agent: Agent, state: AgentState, version: string): string {
  switch (state) {
    case "offline":
      return "No heartbeat. Check the node and its network.";
    case "rejected":
    case "failed":
    case "degraded":
      return visible(agent.components.map(({ name, reason }) => `${name}: ${reason}`).join("; "));
    case "dropping":
      return "The ring buffer was full. Raise capture.ring_buffer_size in agent.yaml.";
    case "missing-hook":
      return `Not monitored, because the kernel lacks a hook: ${agent.missing_hooks.join(", ")}`;
    case "different":
      return `Other ${agent.differences.join(" and ")} than most agents`;
    case "outdated":
      return `Most agents have version ${version}`;
    case "stopped":
      return "Clean shutdown";
    case "healthy":
      return "";
  }
}
