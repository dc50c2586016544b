/**
 * Shows which agents, receivers and cluster members do not work, so that the reader can tell whether
 * "no alerts" means "no attack".
 */

import { useData } from "../../api/data";
import { clusterStatus } from "../../api/status";
import type { Agents, Receivers } from "../../api/types";
import { age, count, visible } from "../../format";
import { href } from "../../url";
import { type AgentState, stateOf } from "../agents/state";
import { isFailing } from "../receivers/state";
import { REFRESH_MS } from "./refresh";

/** Names of agents that the page lists for each state. */
const NAMES_MAX = 3;

/** A row with the names of the agents that are in one state. */
function Names({
  label,
  state,
  agents,
}: {
  label: string;
  state: AgentState;
  agents: Agents | null;
}) {
  // Each agent is compared with its own version, so that none counts as outdated here.
  const found = agents?.agents.filter((agent) => stateOf(agent, agent.version) === state) ?? [];
  if (found.length === 0) return null;

  const names = found.slice(0, NAMES_MAX).map(({ name }) => visible(name));
  if (found.length > NAMES_MAX) names.push(`${found.length - NAMES_MAX} more`);

  return (
    <>
      <dt>{label}</dt>
      <dd>
        <a class="bad" href={href("/agents")}>
          {names.join(", ")}
        </a>
      </dd>
    </>
  );
}

/** Sums up whether alerts can get through: the states of agents, receivers and the cluster. */
export function Coverage() {
  const agents = useData<Agents>("/v1/agents?limit=100", REFRESH_MS).value;
  // Connected agents need their own request: in the full list, stopped agents come before them and
  // could use up the limit.
  const connected = useData<Agents>("/v1/agents?state=connected&limit=100", REFRESH_MS).value;
  const receivers = useData<Receivers>("/v1/receivers", REFRESH_MS).value?.receivers;
  const status = clusterStatus.value;

  // `counts` has the number of agents in each state. ISO times sort as texts, so `oldest` is the
  // time of the oldest pending notification.
  const dropped = agents?.dropped ?? 0;
  const total = Object.values(agents?.counts ?? {}).reduce((sum, number) => sum + number, 0);
  const pending = receivers?.reduce((sum, receiver) => sum + receiver.pending, 0) ?? 0;
  const oldest = receivers?.flatMap(({ oldest_at }) => oldest_at ?? []).sort()[0];
  const healthy = receivers?.filter((receiver) => !isFailing(receiver)).length;

  return (
    <section>
      <h2>Coverage</h2>
      <dl class="facts">
        {agents && (
          <>
            <dt>Agents connected</dt>
            <dd>
              {total > 0 ? (
                `${count(agents.counts.connected ?? 0)} of ${count(total)}`
              ) : (
                <a class="warn" href={href("/agents")}>
                  none: add one
                </a>
              )}
            </dd>
            <Names label="Offline" state="offline" agents={agents} />
            <Names label="Rejected" state="rejected" agents={agents} />
            <Names label="Failed" state="failed" agents={connected} />
            <Names label="Degraded" state="degraded" agents={connected} />
            <dt>Events dropped</dt>
            <dd>{dropped > 0 ? <a href={href("/agents")}>{count(dropped)}</a> : "0"}</dd>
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
