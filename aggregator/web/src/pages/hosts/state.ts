/** Derives the agent states and fleet statistics that the UI displays. */
import type { Agent } from "../../api/types";
import { sanitize } from "../../format";

/** Each state and its label, most urgent first. The first five leave a host unprotected. */
export const STATES = [
  ["offline", "offline"],
  ["rejected", "rejected"],
  ["failed", "failed"],
  ["pending", "pending"],
  ["stopped", "stopped"],
  ["degraded", "degraded"],
  ["dropping", "dropping events"],
  ["missing-hook", "missing hook"],
  ["different", "different rules"],
  ["outdated", "outdated"],
  ["healthy", "healthy"],
] as const;

export type AgentState = (typeof STATES)[number][0];

export function stateName(state: AgentState): string {
  return STATES.find(([key]) => key === state)?.[1] ?? state;
}

/** Returns the most urgent state that applies. Agents not running `fleetVersion` are outdated. */
export function agentState(agent: Agent, fleetVersion: string): AgentState {
  if (agent.state !== "connected") return agent.state;
  if (agent.components.some(({ state }) => state === "failed")) return "failed";
  if (agent.components.some(({ state }) => state === "degraded")) return "degraded";
  if (agent.dropped > 0) return "dropping";
  if (agent.missing_hooks.length > 0) return "missing-hook";
  if (agent.differences.length > 0) return "different";
  return agent.version === fleetVersion ? "healthy" : "outdated";
}

export function mostCommonVersion(agents: Agent[]): string {
  const counts = new Map<string, number>();
  for (const { version } of agents) {
    if (version) counts.set(version, (counts.get(version) ?? 0) + 1);
  }
  return [...counts].sort(([, left], [, right]) => right - left)[0]?.[0] ?? "";
}

/**
 * Returns the total events per second across connected agents, or `null` if none has a rate yet.
 */
export function eventRate(agents: Agent[]): number | null {
  const rates = agents
    .filter(({ state }) => state === "connected")
    .flatMap((agent) => agent.events_per_second ?? []);
  return rates.length > 0 ? rates.reduce((sum, rate) => sum + rate) : null;
}

export function describeState(agent: Agent, state: AgentState, fleetVersion: string): string {
  switch (state) {
    case "offline":
      return "No heartbeat. Check the node and its network.";
    case "rejected":
    case "failed":
    case "degraded":
      return sanitize(agent.components.map(({ name, reason }) => `${name}: ${reason}`).join("; "));
    case "dropping":
      return "The ring buffer was full. Increase capture.ring_buffer_size in agent.yaml.";
    case "missing-hook":
      return `Partially monitored due to missing kernel hooks: ${agent.missing_hooks.join(", ")}`;
    case "different":
      return `Has different ${agent.differences.join(" and ")} than most agents`;
    case "outdated":
      return `Most agents run version ${fleetVersion}`;
    case "pending":
      return "Waiting for the agent to connect";
    case "stopped":
      return agent.expected ? "The agent was shut down" : "The ephemeral host has gone";
    case "healthy":
      return "";
  }
}
