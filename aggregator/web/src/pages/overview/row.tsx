/** One incident group: an incident, or several whose origins differ only in the host. */
import { Fragment } from "preact";
import { useState } from "preact/hooks";
import { labelOf, priorityClass } from "../../api/alerts";
import { may } from "../../api/session";
import type { IncidentGroup, QueueIncident } from "../../api/types";
import { acknowledge, openDialog } from "../../components/decisions";
import { subjectOfGroup } from "../../components/decisions/subject";
import { age, count, plural, visible } from "../../format";
import { href, incidentUrl, link, navigate } from "../../url";
import { isRemarkable, useArtifacts } from "../incident/artifacts";

interface Props {
  group: IncidentGroup;
  /** The group has left the queue, but still keeps its place. */
  isGone: boolean;
  index: number;
  showsNewPrograms: boolean;
  onFocus: () => void;
}

/** The name of the group and the key Enter open its first incident, which is the most severe one. */
export function Row({ group, isGone, index, showsNewPrograms, onFocus }: Props) {
  const firstId = group.incidents[0]?.id ?? "";
  const priority = priorityClass(group.priority);
  const activity = visible(group.activity);

  const undelivered = group.undelivered.length > 0 && `not delivered: ${group.undelivered.join(", ")}`;
  const status = isGone ? "decided" : undelivered || visible(group.assignees.join(", ")) || "open";
  const statusClass = undelivered ? "bad" : "quiet";

  return (
    <tr
      class={isGone ? `${priority} gone` : priority}
      tabIndex={-1}
      data-index={index}
      onFocusIn={onFocus}
      onKeyDown={(event) =>
        event.key === "Enter" &&
        event.target === event.currentTarget &&
        navigate(incidentUrl(firstId))
      }
    >
      <td class="g" title={priority}>
        <span class="vh">{priority}</span>
      </td>
      <td class="what">
        <div>
          <a class="rule" href={href(incidentUrl(firstId))}>
            {visible(group.name)}
          </a>
          {status !== "open" && <span class={`${statusClass} only-narrow`}>{status}</span>}
          {showsNewPrograms && <NewPrograms id={firstId} findings={group.findings} />}
          <span class="mono quiet" title={activity}>
            {activity}
          </span>
        </div>
        <Rules group={group} />
        {group.total > 1 && <Incidents group={group} />}
      </td>
      <td class="num quiet only-wide">
        {plural(group.findings, "finding")}
        {group.tactics.length > 0 && `, ${plural(group.tactics.length, "tactic")}`}
      </td>
      <td class="num quiet" title={`Last alert received: ${group.last_seen}`}>
        {age(group.last_seen)}
      </td>
      <td class="state only-wide">
        <span class={statusClass}>{status}</span>
        {may("acknowledge") && !isGone && <Buttons group={group} />}
      </td>
    </tr>
  );
}

/** The rules in the order of their first alerts. A rule that some incidents lack has a count. */
function Rules({ group: { rules, rules_total, total } }: { group: IncidentGroup }) {
  return (
    <p class="quiet">
      {rules.map(({ name, incidents }, index) => (
        <Fragment key={name}>
          {index > 0 && " › "}
          {visible(labelOf(name))}
          {incidents < total && (
            <span class="part">{` (${count(incidents)} of ${count(total)})`}</span>
          )}
        </Fragment>
      ))}
      {rules_total > rules.length && `, and ${plural(rules_total - rules.length, "more rule")}`}
    </p>
  );
}

function Buttons({ group }: { group: IncidentGroup }) {
  return (
    <div>
      {group.status === "open" && (
        <button type="button" class="main" onClick={() => acknowledge(subjectOfGroup(group))}>
          Acknowledge
        </button>
      )}
      <button type="button" onClick={() => openDialog("resolve", subjectOfGroup(group))}>
        Resolve…
      </button>
    </div>
  );
}

/** The incidents of a group that has several. */
function Incidents({ group }: { group: IncidentGroup }) {
  // A group can have hundreds of incidents, so they are rendered only while the list is open.
  const [isOpen, setOpen] = useState(false);

  const [differing, ...alsoDiffering] = group.incidents.filter(
    ({ additional_rules }) => additional_rules.length > 0,
  );
  const allIncidents = link("/incidents", {
    group: group.key,
    status: group.status,
    from: group.first_seen,
  });

  return (
    <details onToggle={(event) => setOpen(event.currentTarget.open)}>
      <summary>
        {plural(group.total, "incident")}, first {age(group.first_seen)} ago{" "}
        {differing && (
          <span class="warn">
            {visible(differing.location)}{" "}
            {alsoDiffering.length > 0 ? `and ${count(alsoDiffering.length)} more have` : "has"}{" "}
            rules that others lack
          </span>
        )}
      </summary>
      <ul>{isOpen && group.incidents.map((item) => <Item key={item.id} incident={item} />)}</ul>
      {group.total > group.incidents.length && (
        <p class="dim">
          A decision about the group covers only these {count(group.incidents.length)}.{" "}
          <a href={href(allIncidents)}>List all {count(group.total)}</a>
        </p>
      )}
      <div class="only-narrow">{may("acknowledge") && <Buttons group={group} />}</div>
    </details>
  );
}

function Item({ incident: { id, location, last_seen, additional_rules } }: { incident: QueueIncident }) {
  const additionalRules = additional_rules.map((rule) => visible(labelOf(rule))).join(", ");
  return (
    <li>
      <a href={href(incidentUrl(id))}>{visible(location)}</a> <span class="dim">{age(last_seen)}</span>{" "}
      {additionalRules && <span class="warn">also {additionalRules}</span>}
    </li>
  );
}

function NewPrograms({ id, findings }: { id: string; findings: number }) {
  const data = useArtifacts(id, findings, "program");
  const found = data.value?.artifacts.filter(isRemarkable) ?? [];
  return found.length > 0 ? (
    <span class="warn">
      new: {found.map(({ value }) => visible(value.replace(/.*\//, ""))).join(", ")}
    </span>
  ) : null;
}
