/** The page for one host: its agent, its incidents and its recent alerts. */
import { describeActivity, priorityClass } from "../../api/alerts";
import { change, query } from "../../api/client";
import { useData } from "../../api/data";
import { statusText } from "../../api/incidents";
import { can } from "../../api/session";
import type { Agent, Findings, Histogram, HostResponse, Incidents } from "../../api/types";
import { Loader } from "../../components/states";
import { Timeline } from "../../components/timeline";
import { equals } from "../../condition";
import { age, count, sanitize, shortTime } from "../../format";
import { findingUrl, href, incidentUrl, link, navigate, path } from "../../url";
import { agentState, describeState, stateName } from "./state";
import { StateIcon } from "./state-icon";
import "./hosts.css";

const REFRESH_MS = 15_000;
const ROWS_MAX = 10;

const agentPath = (name: string) => `/v1/agents/${encodeURIComponent(name)}`;

export function HostPage() {
  // The key resets the data when the user opens another host.
  const name = path.value.slice("/hosts/".length);
  return <Host key={name} name={name} />;
}

function Host({ name }: { name: string }) {
  const agent = useData<Agent>(agentPath(name), REFRESH_MS);

  return (
    <div class="split host">
      <main>
        <h1>{sanitize(name)}</h1>
        {agent.value && <Health agent={agent.value} />}
        <HostIncidents hostname={name} />
        <RecentAlerts hostname={name} />
      </main>
      <aside class="side">
        <h2>Agent</h2>
        <Loader data={agent}>{(value) => <AgentFacts agent={value} />}</Loader>
      </aside>
    </div>
  );
}

function Health({ agent }: { agent: Agent }) {
  const state = agentState(agent, agent.version);
  return (
    <div class={state}>
      <StateIcon state={state} /> <span class="state-name">{stateName(state)}</span>{" "}
      {agent.components.length === 0 && (
        <span class="quiet">{describeState(agent, state, agent.version)}</span>
      )}
      {agent.components.map(({ name, state, reason, since }) => (
        <p key={name} title={since}>
          <b>{sanitize(name)}</b> {state} for {age(since)}: {sanitize(reason)}
        </p>
      ))}
    </div>
  );
}

function HostIncidents({ hostname }: { hostname: string }) {
  const search = { hostname, since: "30days", limit: ROWS_MAX };
  const incidents = useData<Incidents>(query("/v1/incidents", search), REFRESH_MS);

  return (
    <section>
      <h2>
        Incidents{" "}
        <a href={href(link("/incidents", { q: equals("hostname", hostname) }))}>View all</a>
      </h2>
      <Loader data={incidents}>
        {(value) => (
          <ul class="host-rows">
            {value.incidents.map(({ id, name, priority, last_seen, status, classification }) => (
              <li key={id} class={priorityClass(priority)}>
                <span class="priority">{priority}</span>
                <span>
                  <a href={href(incidentUrl(id))}>{sanitize(name)}</a>
                  <br />
                  <span class="quiet">{statusText(status, classification)}</span>
                </span>
                <span class="quiet">{shortTime(last_seen)}</span>
              </li>
            ))}
            {value.total === 0 && <li class="dim">None in the last 30 days</li>}
          </ul>
        )}
      </Loader>
    </section>
  );
}

function RecentAlerts({ hostname }: { hostname: string }) {
  const search = { hostname, since: "24h" };
  const histogram = useData<Histogram>(
    query("/v1/histogram", { ...search, steps: 96 }),
    REFRESH_MS,
  );
  const latest = useData<Findings>(
    query("/v1/findings", { ...search, sort: "last_seen", limit: ROWS_MAX }),
    REFRESH_MS,
  );

  return (
    <section>
      <h2>
        Recent activity{" "}
        <a href={href(link("/alerts", { q: equals("hostname", hostname) }))}>View all alerts</a>
      </h2>
      <Loader data={histogram}>{(value) => <Timeline histogram={value} height={56} />}</Loader>
      <Loader data={latest}>
        {({ findings }) => (
          <ul class="host-rows">
            {findings.map(({ fingerprint, priority, rule, last_seen, latest }) => (
              <li key={fingerprint} class={priorityClass(priority)}>
                <span class="priority">{priority}</span>
                <span>
                  <a href={href(findingUrl(fingerprint))}>{sanitize(rule)}</a>
                  <code class="quiet">{sanitize(describeActivity(latest))}</code>
                </span>
                <span class="quiet">{shortTime(last_seen)}</span>
              </li>
            ))}
            {findings.length === 0 && <li class="dim">No alerts in the last 24 hours</li>}
          </ul>
        )}
      </Loader>
    </section>
  );
}

function describeResponse({ enabled, actions, dry_run, error }: HostResponse): string {
  if (error) return `unknown: ${error}`;
  if (!enabled) return "off";
  if (dry_run) return `dry run, because ${dry_run}`;
  return actions.length > 0 ? `on; users can ${actions.join(", ")}` : "on, for policies only";
}

function AgentFacts({ agent }: { agent: Agent }) {
  // The agent itself answers this request, so it isn't polled.
  const response = useData<HostResponse>(`${agentPath(agent.name)}/response`);
  const facts = [
    ["Addresses", agent.addresses.join(", ")],
    ["Kernel", agent.kernel],
    ["Version", agent.version],
    ["Rules", agent.rule_bundle ? `bundle ${agent.rule_bundle}` : "local files"],
    ["Rules checksum", agent.rules_sha256.slice(0, 6)],
    ["BPF checksum", agent.bpf_programs_sha256.slice(0, 6)],
    ["Response", response.value ? describeResponse(response.value) : response.error?.message],
    ["Missing hooks", agent.missing_hooks.join(", ") || "none"],
    ["Events evaluated", count(agent.events)],
    ["Events dropped", count(agent.dropped)],
    ...Object.entries(agent.dropped_by_class).map(([name, dropped]) => [
      `Dropped: ${name.replaceAll("_", " ")}`,
      count(dropped),
    ]),
  ];

  const remove = async () => {
    if (!confirm(`Remove ${agent.name}?`)) return;
    if (await change(`remove ${agent.name}`, "DELETE", agentPath(agent.name))) navigate("/hosts");
  };

  return (
    <>
      <dl class="facts">
        {facts.map(([name = "", value]) => (
          <>
            <dt>{sanitize(name)}</dt>
            <dd>{sanitize(value || "–")}</dd>
          </>
        ))}
      </dl>
      {agent.state !== "connected" && can("manage_agents") && (
        <button type="button" onClick={remove}>
          Remove decommissioned host
        </button>
      )}
    </>
  );
}
