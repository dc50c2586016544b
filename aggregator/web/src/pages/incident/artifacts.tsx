/** An incident's programs, files and addresses: whether each is new, and where else it appears. */
import { useEffect, useRef } from "preact/hooks";
import { query } from "../../api/client";
import { type Data, useData } from "../../api/data";
import type { Artifact, Artifacts as ArtifactsType, IncidentDetails } from "../../api/types";
import { Loader } from "../../components/states";
import { quote } from "../../condition";
import { plural, sanitize, shortTime } from "../../format";
import { alertsHref } from "../../url";

const KINDS = [
  ["program", "Programs"],
  ["file", "Files"],
  ["address", "Addresses"],
] as const;

/** How far before and after the incident the "Context" link searches. */
const CONTEXT_MS = 600_000;

/**
 * Returns whether to highlight an artifact as new. Programs in system directories are excluded,
 * because they usually come from packages even if no earlier alert mentions them.
 */
export function isNotable(artifact: Artifact): boolean {
  return artifact.new && !artifact.packaged;
}

/**
 * Loads an incident's artifacts. Each request searches the entire history, so instead of polling,
 * the hook refetches when the finding count changes.
 */
export function useArtifacts(
  id: string,
  findingCount: number | undefined,
  kind?: string,
): Data<ArtifactsType> {
  const data = useData<ArtifactsType>(query(`/v1/incidents/${id}/artifacts`, { kind }));

  const previousCount = useRef(findingCount);
  useEffect(() => {
    if (previousCount.current !== undefined && previousCount.current !== findingCount)
      data.reload();
    previousCount.current = findingCount;
  }, [findingCount]);

  return data;
}

/** Lists an incident's artifacts and links to all alerts on its hosts around the same time. */
export function Artifacts({
  incident,
  data,
}: Pick<IncidentDetails, "incident"> & { data: Data<ArtifactsType> }) {
  const hosts = `hostname in (${incident.hostnames.map(quote).join(", ")})`;
  const from = new Date(Date.parse(incident.first_seen) - CONTEXT_MS).toISOString();
  const to = new Date(Date.parse(incident.last_seen) + CONTEXT_MS).toISOString();

  return (
    <section class="artifacts labeled">
      <h2>
        Artifacts{" "}
        <span class="dim">
          compared with the alert history by time received
          {data.value?.complete === false && " (partial search)"}; use “Where else?” to include
          activity that didn't trigger an alert
        </span>
      </h2>
      <Loader data={data} rows={3}>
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
              <dt>Context</dt>
              <dd>
                <a href={alertsHref(hosts, from, to)}>
                  All alerts on {sanitize(incident.hostnames.join(", "))}, 10 minutes before and
                  after
                </a>
              </dd>
            </div>
          </dl>
        )}
      </Loader>
    </section>
  );
}

/** Lists artifacts of one kind, with notable ones first. */
function Group({ title, artifacts }: { title: string; artifacts: Artifact[] }) {
  if (artifacts.length === 0) return null;

  const sorted = artifacts.toSorted(
    (left, right) => Number(isNotable(right)) - Number(isNotable(left)),
  );
  return (
    <div>
      <dt>{title}</dt>
      {sorted.map((artifact) => (
        <ArtifactRow key={artifact.value} {...artifact} />
      ))}
    </div>
  );
}

/** Lists the names if all are known, or else returns a count such as `7 other hosts`. */
function namesOrCount(total: number, names: string[], noun: string): string {
  return total > names.length ? plural(total, `other ${noun}`) : sanitize(names.join(", "));
}

/**
 * Shows when an artifact first appeared in an alert and where else it was seen. A `new` artifact
 * first appeared no more than an hour before this incident.
 */
function ArtifactRow(artifact: Artifact) {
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

  const otherLocations = [
    other_hosts > 0 && `on ${namesOrCount(other_hosts, other_hostnames, "host")}`,
    other_workloads > 0 && `in ${namesOrCount(other_workloads, other_workload_names, "workload")}`,
  ].filter(Boolean);
  const since = artifact.new ? "no earlier alerts" : `since ${shortTime(first_seen)}`;

  return (
    <dd>
      <a class="mono" href={alertsHref(condition, first_seen)}>
        {sanitize(value)}
      </a>{" "}
      <span class="quiet">
        {written && "written, "}
        {isNotable(artifact) ? <b class="warn">{since}</b> : since},{" "}
        {otherLocations.length > 0
          ? `${artifact.new ? "later " : ""}also ${otherLocations.join(" and ")}`
          : "no alerts elsewhere"}
      </span>
    </dd>
  );
}
