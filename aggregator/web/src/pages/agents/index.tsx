/** The Agents page: a grid of state icons, followed by a table sorted by urgency. */
import { useState } from "preact/hooks";
import { change, query } from "../../api/client";
import { useData } from "../../api/data";
import { can } from "../../api/session";
import type { Agent, Agents, Histogram } from "../../api/types";
import { Sparkline } from "../../components/sparkline";
import { Loader, Message } from "../../components/states";
import { stepTotals } from "../../components/timeline";
import { equals } from "../../condition";
import { age, count, plural, sanitize } from "../../format";
import { href, link, param, path, replaceParams, setParams } from "../../url";
import {
  type AgentState,
  agentState,
  describeState,
  eventRate,
  mostCommonVersion,
  STATES,
} from "./state";
import { StateIcon } from "./state-icon";
import "./agents.css";

const REFRESH_MS = 15_000;
/** The maximum number of agents in the table. */
const ROWS_MAX = 500;
/**
 * In a large fleet, each of these states is collapsed into a summary row unless a search or filter
 * is active.
 */
const COLLAPSED_STATES: AgentState[] = ["outdated", "healthy"];
/** Fleets up to this size are never collapsed. */
const SMALL_FLEET_MAX = 20;
/** Rows past this limit load their alert trend only when expanded, to limit history searches. */
const TRENDS_MAX = 20;

interface Row {
  agent: Agent;
  state: AgentState;
}

export function AgentsPage() {
  const agents = useData<Agents>("/v1/agents", REFRESH_MS);
  return (
    <main class="page agents">
      <Loader data={agents} rows={12}>
        {(value) => (value.agents.length === 0 ? <NoAgents /> : <Fleet agents={value.agents} />)}
      </Loader>
    </main>
  );
}

function NoAgents() {
  return (
    <Message title="No agents yet">
      <h1 class="sr-only">Agents</h1>
      <p>
        An agent appears here after its first heartbeat. Set uplink.aggregators in its agent.yaml to
        the address of this cluster.
      </p>
    </Message>
  );
}

/**
 * Shows fleet totals, the icon grid and the table. The search text (`q`), the `state` filter and
 * the selected agent all come from the URL.
 */
function Fleet({ agents }: { agents: Agent[] }) {
  // Agents that aren't on the most common version count as outdated.
  const fleetVersion = mostCommonVersion(agents);
  const rows = agents.map((agent): Row => ({ agent, state: agentState(agent, fleetVersion) }));
  const byName = rows.toSorted((left, right) =>
    left.agent.name.localeCompare(right.agent.name, "en", { numeric: true }),
  );

  const monitored = rows.filter(
    ({ agent, state }) => agent.state === "connected" && state !== "failed",
  ).length;
  const rate = eventRate(agents);
  const dropped = agents.reduce((sum, agent) => sum + agent.dropped, 0);

  const search = param("q");
  const stateFilter = param("state");
  const selectedName = path.value.slice("/agents/".length);
  const collapsedStates = agents.length > SMALL_FLEET_MAX ? COLLAPSED_STATES : [];

  // An agent in a collapsed state gets its own row only if it's selected or matches the state
  // filter or search.
  const order = STATES.map(([state]) => state);
  const isListed = ({ agent, state }: Row) => {
    if (!agent.name.includes(search)) return false;
    if (stateFilter) return state === stateFilter;
    return !collapsedStates.includes(state) || search !== "" || agent.name === selectedName;
  };
  const visibleRows = rows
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
            <StateIcon state={state} />
          </a>
        ))}
      </div>
      <StateFilter rows={rows} stateFilter={stateFilter} />
      <table>
        <thead>
          <tr>
            <th class="state">State</th>
            <th class="name">Agent</th>
            <th class="last-change only-wide">Last change</th>
            <th class="only-wide">Details</th>
            <th class="version only-wide">Version</th>
            <th class="kernel only-wide">Kernel</th>
            <th class="rules only-wide">Rules</th>
            <th class="num events only-wide">Events</th>
            <th class="num dropped">Dropped</th>
            <th class="trend only-wide">Alerts (24h)</th>
          </tr>
        </thead>
        <tbody>
          {visibleRows.slice(0, ROWS_MAX).map((row, index) => (
            <AgentRow
              key={row.agent.name}
              row={row}
              fleetVersion={fleetVersion}
              isSelected={row.agent.name === selectedName}
              preloadTrend={index < TRENDS_MAX}
            />
          ))}
          {!search &&
            !stateFilter &&
            collapsedStates.map((state) => (
              <SummaryRow
                key={state}
                state={state}
                rows={rows.filter((row) => row.state === state)}
              />
            ))}
        </tbody>
      </table>
      {visibleRows.length > ROWS_MAX && (
        <p class="quiet">Showing the first {ROWS_MAX} agents. Search by name to find others.</p>
      )}
    </>
  );
}

/** Buttons that filter the table by state. Each shows the number of agents in its state. */
function StateFilter({ rows, stateFilter }: { rows: Row[]; stateFilter: string }) {
  return (
    <p class="states">
      {STATES.map(([state, name]) => {
        const total = rows.filter((row) => row.state === state).length;
        if (total === 0) return null;
        return (
          <button
            key={state}
            type="button"
            class="link"
            aria-pressed={stateFilter === state}
            onClick={() => setParams({ state: stateFilter === state ? null : state })}
          >
            <StateIcon state={state} />
            <b>{count(total)}</b> {name}
          </button>
        );
      })}
    </p>
  );
}

/** A summary row for all agents in a state. */
function SummaryRow({ state, rows }: { state: AgentState; rows: Row[] }) {
  const [first] = rows;
  if (!first) return null;
  const versions = [...new Set(rows.map(({ agent }) => agent.version))].join(", ");
  return (
    <tr>
      <td>
        <StateIcon state={state} /> {state}
      </td>
      <td colSpan={9} class="quiet">
        <a href={href(`/agents?state=${state}`)}>
          {rows.length === 1 ? sanitize(first.agent.name) : plural(rows.length, "agent")}
        </a>
        , version {versions}
      </td>
    </tr>
  );
}

interface RowProps {
  row: Row;
  fleetVersion: string;
  isSelected: boolean;
  preloadTrend: boolean;
}

/** An expandable agent row. Without `preloadTrend`, the alert trend loads only on expansion. */
function AgentRow({ row: { agent, state }, fleetVersion, isSelected, preloadTrend }: RowProps) {
  const [isOpen, setOpen] = useState(isSelected);
  const stateName = STATES.find(([key]) => key === state)?.[1];
  const isExpanded = isOpen || isSelected;
  const rate = eventRate([agent]);

  return (
    <>
      <tr class={state} data-open={isExpanded}>
        <td>
          <StateIcon state={state} /> <span class="state-name">{stateName}</span>
        </td>
        <td>
          <button
            type="button"
            class="link"
            aria-expanded={isExpanded}
            onClick={() => setOpen(!isOpen)}
          >
            {sanitize(agent.name)}
          </button>
        </td>
        <td class="quiet only-wide" title={agent.last_heartbeat_at}>
          {age(agent.last_heartbeat_at)} ago
        </td>
        <td class="only-wide" title={describeState(agent, state, fleetVersion)}>
          {describeState(agent, state, fleetVersion)}
        </td>
        <td class="quiet only-wide">{agent.version}</td>
        <td class="quiet only-wide">{sanitize(agent.kernel)}</td>
        <td class="mono quiet only-wide">
          {agent.rule_bundle ? `v${agent.rule_bundle}` : agent.rules_sha256.slice(0, 6)}
        </td>
        <td class="num quiet only-wide">{rate === null ? "–" : `${count(rate)}/s`}</td>
        <td class={agent.dropped > 0 ? "num" : "num dim"}>{count(agent.dropped)}</td>
        <td class="only-wide">{(preloadTrend || isExpanded) && <Trend hostname={agent.name} />}</td>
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

  const hourlyCounts = stepTotals(histogram);
  const alerts = hourlyCounts.reduce((sum, number) => sum + number, 0);
  const text = `${histogram.complete ? "" : "at least "}${plural(alerts, "alert")}`;
  return (
    <div role="img" aria-label={text} title={text}>
      <Sparkline values={hourlyCounts} />
    </div>
  );
}

/**
 * An agent's counters and health. `agent.events` only counts evaluated events, so the captured
 * total adds the dropped ones.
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
            <dt>Dropped: {sanitize(name).replaceAll("_", " ")}</dt>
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
            <strong>{sanitize(name)}</strong> {state} for {age(since)}: {sanitize(reason)}
          </p>
        ))}
        <p>
          <a href={href(link("/alerts", { q: equals("hostname", agent.name) }))}>
            Alerts on this node
          </a>
        </p>
        {agent.state !== "connected" && can("manage_agents") && (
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
