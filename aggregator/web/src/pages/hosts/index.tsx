/** The Hosts page: a grid of state icons, followed by a table with the unprotected hosts first. */
import { useData } from "../../api/data";
import type { Agent, Agents } from "../../api/types";
import { Loader, Message } from "../../components/states";
import { age, count, plural, sanitize } from "../../format";
import { hostUrl, href, param, replaceParams, setParams } from "../../url";
import {
  type AgentState,
  agentState,
  describeState,
  eventRate,
  mostCommonVersion,
  STATES,
  stateName,
} from "./state";
import { StateIcon } from "./state-icon";
import "./hosts.css";

const REFRESH_MS = 15_000;
/** The maximum number of hosts in the table. */
const ROWS_MAX = 200;

interface Row {
  agent: Agent;
  state: AgentState;
}

export function HostsPage() {
  const agents = useData<Agents>("/v1/agents", REFRESH_MS);
  return (
    <main class="page hosts">
      <Loader data={agents} rows={12}>
        {(value) => (value.coverage.expected === 0 ? <NoHosts /> : <Fleet fleet={value} />)}
      </Loader>
    </main>
  );
}

function NoHosts() {
  return (
    <Message title="No hosts yet">
      <h1 class="sr-only">Hosts</h1>
      <p>This prints the command that adds a host:</p>
      <code>tiercelctl agents token create</code>
    </Message>
  );
}

/** Shows the expected hosts. The search text (`q`) and the `state` filter come from the URL. */
function Fleet({ fleet: { agents: all, coverage, dropped } }: { fleet: Agents }) {
  const agents = all.filter(({ expected }) => expected);
  // Agents that aren't on the most common version count as outdated.
  const fleetVersion = mostCommonVersion(agents);
  const rows = agents.map((agent): Row => ({ agent, state: agentState(agent, fleetVersion) }));
  const byName = rows.toSorted((left, right) =>
    left.agent.name.localeCompare(right.agent.name, "en", { numeric: true }),
  );

  const rate = eventRate(agents);

  const search = param("q");
  const stateFilter = param("state");
  const order = STATES.map(([state]) => state);
  const visibleRows = byName
    .filter(({ agent }) => [agent.name, ...agent.addresses].some((text) => text.includes(search)))
    .filter(({ state }) => !stateFilter || state === stateFilter)
    .sort((left, right) => order.indexOf(left.state) - order.indexOf(right.state));

  return (
    <>
      <div class="page-head">
        <h1>
          {count(coverage.protected)} of {plural(coverage.expected, "host")} protected
        </h1>
        <span class="dim">
          {rate !== null && `${plural(rate, "event")}/s, `}
          {dropped > 0 ? `${plural(dropped, "event")} dropped` : "no events dropped"}
        </span>
        <span class="end">
          <input
            type="search"
            aria-label="Find by name or address"
            placeholder="Find by name or address"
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
            href={href(hostUrl(agent.name))}
            title={`${sanitize(agent.name)}: ${state}`}
            aria-label={`${sanitize(agent.name)}: ${state}`}
            tabIndex={-1}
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
            <th class="name">Host</th>
            <th>Details</th>
            <th class="last-change only-wide">Last change</th>
            <th class="version only-wide">Version</th>
            <th class="kernel only-wide">Kernel</th>
            <th class="rules only-wide">Rules</th>
            <th class="num events only-wide">Events</th>
            <th class="num dropped only-wide">Dropped</th>
          </tr>
        </thead>
        <tbody>
          {visibleRows.slice(0, ROWS_MAX).map((row) => (
            <HostRow key={row.agent.name} row={row} fleetVersion={fleetVersion} />
          ))}
        </tbody>
      </table>
      {visibleRows.length > ROWS_MAX && (
        <p class="quiet">Showing the first {ROWS_MAX} hosts. Search to find others.</p>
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

function HostRow({ row: { agent, state }, fleetVersion }: { row: Row; fleetVersion: string }) {
  const details = describeState(agent, state, fleetVersion) || sanitize(agent.addresses.join(", "));
  const rate = eventRate([agent]);

  return (
    <tr class={state}>
      <td>
        <StateIcon state={state} /> <span class="state-name">{stateName(state)}</span>
      </td>
      <td>
        <a href={href(hostUrl(agent.name))}>{sanitize(agent.name)}</a>
      </td>
      <td class="quiet" title={details}>
        {details}
      </td>
      <td class="quiet only-wide" title={agent.last_heartbeat_at}>
        {age(agent.last_heartbeat_at)} ago
      </td>
      <td class="quiet only-wide">{sanitize(agent.version)}</td>
      <td class="quiet only-wide">{sanitize(agent.kernel)}</td>
      <td class="mono quiet only-wide">
        {agent.rule_bundle ? `v${agent.rule_bundle}` : agent.rules_sha256.slice(0, 6)}
      </td>
      <td class="num quiet only-wide">{rate === null ? "–" : `${count(rate)}/s`}</td>
      <td class="num quiet only-wide">{count(agent.dropped)}</td>
    </tr>
  );
}
