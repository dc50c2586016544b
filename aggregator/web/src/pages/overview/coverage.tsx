/**
 * Shows agent, receiver and cluster health, so that users can tell whether "no alerts" really means
 * "no attack".
 */

import { useData } from "../../api/data";
import { clusterStatus } from "../../api/status";
import type { Agents, Receivers } from "../../api/types";
import { age, count, sanitize } from "../../format";
import { href } from "../../url";
import { type AgentState, agentState } from "../hosts/state";
import { isFailing } from "../receivers/state";
import { REFRESH_MS } from "./refresh";

/** The maximum number of agents to list per state. */
const NAMES_MAX = 3;

function AgentsInState({
  label,
  state,
  agents,
}: {
  label: string;
  state: AgentState;
  agents: Agents | null;
}) {
  // Compare each agent with its own version so that none counts as outdated.
  const matching =
    agents?.agents.filter((agent) => agentState(agent, agent.version) === state) ?? [];
  if (matching.length === 0) return null;

  const names = matching.slice(0, NAMES_MAX).map(({ name }) => sanitize(name));
  if (matching.length > NAMES_MAX) names.push(`${matching.length - NAMES_MAX} more`);

  return (
    <>
      <dt>{label}</dt>
      <dd>
        <a class="bad" href={href("/hosts")}>
          {names.join(", ")}
        </a>
      </dd>
    </>
  );
}

/** Summarizes whether alerts can be detected and delivered. */
export function Coverage() {
  const agents = useData<Agents>("/v1/agents?limit=100", REFRESH_MS).value;
  // Fetch connected agents separately, because stopped agents sort ahead of them in the full list
  // and could use up the limit.
  const connected = useData<Agents>("/v1/agents?state=connected&limit=100", REFRESH_MS).value;
  const receivers = useData<Receivers>("/v1/receivers", REFRESH_MS).value?.receivers;
  const status = clusterStatus.value;

  const dropped = agents?.dropped ?? 0;
  const pending = receivers?.reduce((sum, receiver) => sum + receiver.pending, 0) ?? 0;
  // ISO timestamps sort chronologically as strings.
  const oldest = receivers?.flatMap(({ oldest_at }) => oldest_at ?? []).sort()[0];
  const healthy = receivers?.filter((receiver) => !isFailing(receiver)).length;

  return (
    <section>
      <h2>Coverage</h2>
      <dl class="facts">
        {agents && (
          <>
            <dt>Hosts protected</dt>
            <dd>
              {agents.coverage.expected > 0 ? (
                `${count(agents.coverage.protected)} of ${count(agents.coverage.expected)}`
              ) : (
                <a class="warn" href={href("/hosts")}>
                  Add a host
                </a>
              )}
            </dd>
            {agents.coverage.unlisted_clusters.length > 0 && (
              <>
                <dt>Nodes not listed</dt>
                <dd title="In these clusters, only nodes that have enrolled are counted.">
                  {sanitize(agents.coverage.unlisted_clusters.join(", "))}
                </dd>
              </>
            )}
            <AgentsInState label="Offline" state="offline" agents={agents} />
            <AgentsInState label="Rejected" state="rejected" agents={agents} />
            <AgentsInState label="Failed" state="failed" agents={connected} />
            <AgentsInState label="Degraded" state="degraded" agents={connected} />
            <dt>Events dropped</dt>
            <dd>{dropped > 0 ? <a href={href("/hosts")}>{count(dropped)}</a> : "0"}</dd>
          </>
        )}
        {receivers && (
          <>
            <dt>Receivers healthy</dt>
            <dd>
              <a href={href("/receivers")}>
                {healthy} of {receivers.length}
              </a>
            </dd>
            <dt>Notifications pending</dt>
            <dd>
              {count(pending)}
              {oldest && `, oldest ${age(oldest)}`}
            </dd>
          </>
        )}
        {status && (
          <>
            <dt>Cluster members</dt>
            <dd>
              <a
                href={href("/cluster")}
              >{`${status.members.length}${status.leader === null ? ", no leader" : ""}`}</a>
            </dd>
          </>
        )}
      </dl>
    </section>
  );
}
