/** The page of agents: a small mark for each agent, then a table with the most urgent ones first. */
import { useState } from "preact/hooks";
import { change, query } from "../../api/client";
import { useData } from "../../api/data";
import { may } from "../../api/session";
import type { Agent, Agents, Histogram } from "../../api/types";
import { Loaded, Message } from "../../components/states";
import { Strip } from "../../components/strip";
import { totalsOf } from "../../components/timeline";
import { equals } from "../../condition";
import { age, count, plural, visible } from "../../format";
import { href, link, param, path, replaceParams, setParams } from "../../url";
import { Mark } from "./mark";
import { type AgentState, commonVersion, describe, eventRate, STATES, stateOf } from "./state";
import "./agents.css";

const REFRESH_MS = 15_000;
/** The most agents that the table shows. */
const ROWS_MAX = 500;
/** The agents in each of these states share one summary row, unless the user searches for them. */
const SUMMARISED: AgentState[] = ["outdated", "healthy"];
/** With at most this many agents, every agent has its own row. */
const SMALL_FLEET = 20;
/** Each trend needs a search of the history, so later rows get a trend only when expanded. */
const TRENDS_MAX = 20;

interface Row {
  agent: Agent;
  state: AgentState;
}

export function AgentsPage() {
  const agents = useData<Agents>("/v1/agents", REFRESH_MS);
  return (
    <main class="page agents">
      <Loaded data={agents} rows={12}>
        {(value) => (value.agents.length === 0 ? <NoAgents /> : <Fleet agents={value.agents} />)}
      </Loaded>
    </main>
  );
}

function NoAgents() {
  return (
    <Message title="No agents yet">
      <h1 class="vh">Agents</h1>
      <p>
        An agent appears here after its first heartbeat. Set uplink.aggregators in its agent.yaml to
        the address of this cluster.
      </p>
    </Message>
  );
}

/**
 * Shows all agents: totals, one mark for each agent, and a table that is sorted by state. The URL
 * has the search text (`q`), the `state` to filter by, and in its path the selected agent.
 */
function Fleet({ agents }: { agents: Agent[] }) {
  // An agent that does not have the most frequent version counts as outdated.
  const version = commonVersion(agents);
  const rows = agents.map((agent): Row => ({ agent, state: stateOf(agent, version) }));
  const byName = rows.toSorted((left, right) =>
    left.agent.name.localeCompare(right.agent.name, "en", { numeric: true }),
  );

  const monitored = rows.filter(
    ({ agent, state }) => agent.state === "connected" && state !== "failed",
  ).length;
  const rate = eventRate(agents);
  const dropped = agents.reduce((sum, agent) => sum + agent.dropped, 0);

  const search = param("q");
  const wanted = param("state");
  const selectedName = path.value.slice("/agents/".length);
  // In a large fleet, some states get one summary row instead of a row for each agent.
  const summarisedStates = agents.length > SMALL_FLEET ? SUMMARISED : [];

  // `STATES` lists the states in the order of the table. An agent in a summarised state gets its
  // own row only if the user filters, searches or has selected it.
  const order = STATES.map(([state]) => state);
  const isListed = ({ agent, state }: Row) => {
    if (!agent.name.includes(search)) return false;
    if (wanted) return state === wanted;
    return !summarisedStates.includes(state) || search !== "" || agent.name === selectedName;
  };
  const shown = rows
    .filter(isListed)
    .sort((left, right) => order.indexOf(left.state) - order.indexOf(right.state));

  return (
    <>
      <div class="page-head">
        <h1>
          {count(monitored)} of {plural(rows.length, "node")} monitored
        </h1>
        <span class="dim">
          {rate !== null && `${plural(rate, "event")}/s, `}
          {dropped > 0 ? `${plural(dropped, "event")} dropped` : "no events dropped"}
        </span>
        <span class="end">
          <input
            type="search"
            aria-label="Find agent"
            placeholder="Find agent"
            value={search}
            onInput={(event) => replaceParams({ q: event.currentTarget.value })}
          />
          <a class="button" href={href("/api/v1/agents")} download="tiercel-agents.json">
            Export
          </a>
        </span>
      </div>
      <div class="fleet">
        {byName.map(({ agent, state }) => (
          <a
            key={agent.name}
            href={href(link(`/agents/${agent.name}`, {}))}
            title={`${agent.name}: ${state}`}
            aria-label={`${agent.name}: ${state}`}
          >
            <Mark state={state} />
          </a>
        ))}
      </div>
      <StateFilter rows={rows} wanted={wanted} />
      <table>
        <thead>
          <tr>
            <th class="state">State</th>
            <th class="name">Agent</th>
            <th class="heartbeat only-wide">Last change</th>
            <th class="only-wide">Details</th>
            <th class="version only-wide">Version</th>
            <th class="kernel only-wide">Kernel</th>
            <th class="rules only-wide">Rules</th>
            <th class="num events only-wide">Events</th>
            <th class="num dropped">Dropped</th>
            <th class="trend only-wide">Alerts, 24 h</th>
          </tr>
        </thead>
        <tbody>
          {shown.slice(0, ROWS_MAX).map((row, index) => (
            <AgentRow
              key={row.agent.name}
              row={row}
              version={version}
              isSelected={row.agent.name === selectedName}
              hasTrend={index < TRENDS_MAX}
            />
          ))}
          {!search &&
            !wanted &&
            summarisedStates.map((state) => (
              <Summary key={state} state={state} rows={rows.filter((row) => row.state === state)} />
            ))}
        </tbody>
      </table>
      {shown.length > ROWS_MAX && (
        <p class="quiet">
          The first {ROWS_MAX} agents are shown. Type a part of a name to find others.
        </p>
      )}
    </>
  );
}

/** Buttons that filter the table by state. Each shows the number of agents in its state. */
function StateFilter({ rows, wanted }: { rows: Row[]; wanted: string }) {
  return (
    <p class="states">
      {STATES.map(([state, name]) => {
        const number = rows.filter((row) => row.state === state).length;
        if (number === 0) return null;
        return (
          <button
            key={state}
            type="button"
            class="link"
            aria-pressed={wanted === state}
            onClick={() => setParams({ state: wanted === state ? null : state })}
          >
            <Mark state={state} />
            <b>{count(number)}</b> {name}
          </button>
        );
      })}
    </p>
  );
}

/** One row for all agents of a state. */
function Summary({ state, rows }: { state: AgentState; rows: Row[] }) {
  const [first] = rows;
  if (!first) return null;
  const versions = [...new Set(rows.map(({ agent }) => agent.version))].join(", ");
  return (
    <tr>
      <td>
        <Mark state={state} /> {state}
      </td>
      <td colSpan={9} class="quiet">
        <a href={href(`/agents?state=${state}`)}>
          {rows.length === 1 ? visible(first.agent.name) : plural(rows.length, "agent")}
        </a>
        , version {versions}
      </td>
    </tr>
  );
}

interface RowProps {
  row: Row;
  version: string;
  isSelected: boolean;
  hasTrend: boolean;
}

/**
 * One agent in the table, with its details if it is expanded. `version` is the most frequent one
 * among all agents, and `isSelected` means that the URL names this agent. A trend needs a search of
 * the history, so a row without `hasTrend` loads it only when expanded.
 */
function AgentRow({ row: { agent, state }, version, isSelected, hasTrend }: RowProps) {
  const [isOpen, open] = useState(isSelected);
  const stateName = STATES.find(([known]) => known === state)?.[1];
  const isExpanded = isOpen || isSelected;
  const rate = eventRate([agent]);

  return (
    <>
      <tr class={state} data-open={isExpanded}>
        <td>
          <Mark state={state} /> <span class="state-name">{stateName}</span>
        </td>
        <td>
          <button
            type="button"
            class="link"
            aria-expanded={isExpanded}
            onClick={() => open(!isOpen)}
          >
            {visible(agent.name)}
          </button>
        </td>
        <td class="quiet only-wide" title={agent.last_heartbeat_at}>
          {age(agent.last_heartbeat_at)} ago
        </td>
        <td class="only-wide" title={describe(agent, state, version)}>
          {describe(agent, state, version)}
        </td>
        <td class="quiet only-wide">{agent.version}</td>
        <td class="quiet only-wide">{visible(agent.kernel)}</td>
        <td class="mono quiet only-wide">
          {agent.rule_bundle ? `v${agent.rule_bundle}` : agent.rules_sha256.slice(0, 6)}
        </td>
        <td class="num quiet only-wide">{rate === null ? "–" : `${count(rate)}/s`}</td>
        <td class={agent.dropped > 0 ? "num" : "num dim"}>{count(agent.dropped)}</td>
        <td class="only-wide">{(hasTrend || isExpanded) && <Trend hostname={agent.name} />}</td>
      </tr>
      {isExpanded && (
        <tr class="details-row">
          <td colSpan={10}>
            <Details agent={agent} />
          </td>
        </tr>
      )}
    </>
  );
}

function Trend({ hostname }: { hostname: string }) {
  const histogram = useData<Histogram>(
    query("/v1/histogram", { hostname, since: "24h", steps: 24 }),
  ).value;
  if (!histogram) return null;

  const hours = totalsOf(histogram);
  const alerts = hours.reduce((sum, number) => sum + number, 0);
  const text = `${histogram.complete ? "" : "at least "}${plural(alerts, "alert")}`;
  return (
    <div role="img" aria-label={text} title={text}>
      <Strip values={hours} />
    </div>
  );
}

/**
 * The counters and the health of one agent, below its row. `agent.events` counts only the evaluated
 * events, so the captured ones are these plus the dropped ones.
 */
function Details({ agent }: { agent: Agent }) {
  return (
    <div class="details">
      <dl class="facts">
        <dt>Events captured</dt>
        <dd>{count(agent.events + agent.dropped)}</dd>
        <dt>Evaluated</dt>
        <dd>{count(agent.events)}</dd>
        <dt class="sum">Dropped</dt>
        <dd class="sum">{count(agent.dropped)}</dd>
        {Object.entries(agent.dropped_by_class).map(([name, dropped]) => (
          <>
            <dt>Dropped: {visible(name).replaceAll("_", " ")}</dt>
            <dd>{count(dropped)}</dd>
          </>
        ))}
      </dl>
      <dl class="facts">
        <dt>Alerts</dt>
        <dd>{count(agent.alerts)}</dd>
        <dt>Missing hooks</dt>
        <dd>{agent.missing_hooks.join(", ") || "none"}</dd>
        <dt>BPF programs</dt>
        <dd class="mono">{agent.bpf_programs_sha256.slice(0, 6)}</dd>
      </dl>
      <div>
        {agent.components.map(({ name, state, reason, since }) => (
          <p key={name} title={since}>
            <strong>{visible(name)}</strong> {state} for {age(since)}: {visible(reason)}
          </p>
        ))}
        <p>
          <a href={href(link("/alerts", { q: equals("hostname", agent.name) }))}>
            Alerts on this node
          </a>
        </p>
        {agent.state !== "connected" && may("manage_agents") && (
          <button
            type="button"
            onClick={() =>
              confirm(`Remove agent ${agent.name}?`) &&
              change(
                `remove agent ${agent.name}`,
                "DELETE",
                `/v1/agents/${encodeURIComponent(agent.name)}`,
              )
            }
          >
            Remove decommissioned agent
          </button>
        )}
      </div>
    </div>
  );
}
