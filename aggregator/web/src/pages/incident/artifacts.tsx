/** The programs, files and addresses of an incident: whether each is new, and where else it occurs. */
import { useEffect, useRef } from "preact/hooks";
import { query } from "../../api/client";
import { type Data, useData } from "../../api/data";
import type { Artifact, Artifacts as ArtifactsType, IncidentDetails } from "../../api/types";
import { Loaded } from "../../components/states";
import { quote } from "../../condition";
import { moment, plural, visible } from "../../format";
import { alertsHref } from "../../url";

const KINDS = [
  ["program", "Programs"],
  ["file", "Files"],
  ["address", "Addresses"],
] as const;

/** The link "Around" shows the alerts from this long before the incident to this long after it. */
const AROUND_MS = 600_000;

/**
 * Returns whether an artifact is highlighted as new. Programs in system directories are not: they
 * usually come from packages, even if no earlier alert names them.
 */
export function isRemarkable(artifact: Artifact): boolean {
  const isSystemProgram =
    artifact.kind === "program" && /^\/(usr\/)?(s?bin|lib)/.test(artifact.value);
  return artifact.new && !isSystemProgram;
}

/**
 * Loads the artifacts of an incident. Each request searches the whole history, so the request is
 * repeated only when the number of findings changes.
 */
export function useArtifacts(
  id: string,
  findings: number | undefined,
  kind?: string,
): Data<ArtifactsType> {
  const data = useData<ArtifactsType>(query(`/v1/incidents/${id}/artifacts`, { kind }));

  const known = useRef(findings);
  useEffect(() => {
    if (known.current !== undefined && known.current !== findings) data.reload();
    known.current = findings;
  }, [findings]);

  return data;
}

/**
 * Lists the programs, files and addresses in the alerts of an incident, and links to all alerts of
 * its hosts around that time.
 */
export function Artifacts({
  incident,
  data,
}: Pick<IncidentDetails, "incident"> & { data: Data<ArtifactsType> }) {
  const hosts = `hostname in (${incident.hostnames.map(quote).join(", ")})`;
  const from = new Date(Date.parse(incident.first_seen) - AROUND_MS).toISOString();
  const to = new Date(Date.parse(incident.last_seen) + AROUND_MS).toISOString();

  return (
    <section class="artifacts labelled">
      <h2>
        What its alerts name{" "}
        <span class="dim">
          compared by time of receipt with the alerts in the history
          {data.value?.complete === false && ", of which a part was not searched"}; “Where else?”
          also finds what has raised no alert
        </span>
      </h2>
      <Loaded data={data} rows={3}>
        {({ artifacts }) => (
          <dl>
            {KINDS.map(([kind, title]) => (
              <Group
                key={kind}
                title={title}
                artifacts={artifacts.filter((artifact) => artifact.kind === kind)}
              />
            ))}
            <div>
              <dt>Around</dt>
              <dd>
                <a href={alertsHref(hosts, from, to)}>
                  All alerts of {visible(incident.hostnames.join(", "))}, 10 minutes before and
                  after
                </a>
              </dd>
            </div>
          </dl>
        )}
      </Loaded>
    </section>
  );
}

/** The artifacts of one kind, with the highlighted ones first. */
function Group({ title, artifacts }: { title: string; artifacts: Artifact[] }) {
  if (artifacts.length === 0) return null;

  const sorted = artifacts.toSorted(
    (left, right) => Number(isRemarkable(right)) - Number(isRemarkable(left)),
  );
  return (
    <div>
      <dt>{title}</dt>
      {sorted.map((artifact) => (
        <Line key={artifact.value} {...artifact} />
      ))}
    </div>
  );
}

/** Lists the names if all of them are known. Otherwise returns a count such as `7 other hosts`. */
function namesOrCount(total: number, names: string[], noun: string): string {
  return total > names.length ? plural(total, `other ${noun}`) : visible(names.join(", "));
}

/**
 * Shows one artifact, since when it has been in alerts, and where else it was seen. A `new`
 * artifact first appeared with this incident. It is remarkable unless it is a system program.
 */
function Line(artifact: Artifact) {
  const {
    value,
    written,
    condition,
    first_seen,
    other_hosts,
    other_hostnames,
    other_workloads,
    other_workload_names,
  } = artifact;

  const others = [
    other_hosts > 0 && `on ${namesOrCount(other_hosts, other_hostnames, "host")}`,
    other_workloads > 0 && `in ${namesOrCount(other_workloads, other_workload_names, "workload")}`,
  ].filter(Boolean);
  const since = artifact.new ? "in no earlier alert" : `since ${moment(first_seen)}`;

  return (
    <dd>
      <a class="mono" href={alertsHref(condition, first_seen)}>
        {visible(value)}
      </a>{" "}
      <span class="quiet">
        {written && "written, "}
        {isRemarkable(artifact) ? <b class="warn">{since}</b> : since},{" "}
        {others.length > 0
          ? `${artifact.new ? "later " : ""}also ${others.join(" and ")}`
          : "no alert elsewhere"}
      </span>
    </dd>
  );
}
