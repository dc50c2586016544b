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
];

const AROUND_MS = 600_000;

/** What packages have installed is new only to the history. */
export const isRemarkable = (it: Artifact) =>
  it.new && !(it.kind === "program" && /^\/(usr\/)?(s?bin|lib)/.test(it.value));

/** Each request searches the whole history, so it is repeated only when the number of findings changes. */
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

export function Artifacts({
  incident,
  data,
}: Pick<IncidentDetails, "incident"> & { data: Data<ArtifactsType> }) {
  const shifted = (time: string, by: number) => new Date(Date.parse(time) + by).toISOString();
  const hosts = `hostname in (${incident.hostnames.map(quote).join(", ")})`;
  return (
    <section class="artifacts">
      <h2>
        What it touched{" "}
        <span class="dim">
          compared by time of receipt with the alerts in the history
          {data.value?.complete === false && ", of which a part was not searched"}
        </span>
      </h2>
      <Loaded data={data} rows={3}>
        {({ artifacts }) => (
          <dl>
            {KINDS.filter(([kind]) => artifacts.some((it) => it.kind === kind)).map(
              ([kind, name]) => (
                <div key={kind}>
                  <dt>{name}</dt>
                  {artifacts
                    .filter((it) => it.kind === kind)
                    .sort((left, right) => Number(isRemarkable(right)) - Number(isRemarkable(left)))
                    .map((it) => (
                      <Line key={it.value} {...it} />
                    ))}
                </div>
              ),
            )}
            <div>
              <dt>Around</dt>
              <dd>
                <a
                  href={alertsHref(
                    hosts,
                    shifted(incident.first_seen, -AROUND_MS),
                    shifted(incident.last_seen, AROUND_MS),
                  )}
                >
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
  const list = (total: number, names: string[], kind: string) =>
    total > names.length ? plural(total, `other ${kind}`) : visible(names.join(", "));
  const others = [
    other_hosts > 0 && `on ${list(other_hosts, other_hostnames, "host")}`,
    other_workloads > 0 && `in ${list(other_workloads, other_workload_names, "workload")}`,
  ].filter(Boolean);
  const since = artifact.new ? "in no earlier alert" : `since ${moment(first_seen)}`;
  return (
    <dd>
      <a class="mono" href={alertsHref(condition, first_seen)}>
        {visible(value)}
      </a>{" "}
      <span class="quiet">
        {written && "written, "}
        {isRemarkable(artifact) ? <b class="warn">first seen</b> : since},{" "}
        {others.length > 0
          ? `${artifact.new ? "later " : ""}also ${others.join(" and ")}`
          : "only here"}
      </span>
    </dd>
  );
}
