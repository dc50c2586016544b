/** A queue row for an incident group: similar incidents on one or more hosts or workloads. */
import { useState } from "preact/hooks";
import { priorityClass, shortRuleName } from "../../api/alerts";
import { can } from "../../api/session";
import type { IncidentGroup, QueueIncident } from "../../api/types";
import { acknowledge, openDialog } from "../../components/decisions";
import { subjectFromGroup } from "../../components/decisions/subject";
import { age, count, dateTime, plural, sanitize } from "../../format";
import { href, incidentUrl, link, navigate } from "../../url";

interface Props {
  group: IncidentGroup;
  /** The group left this section of the queue, but its row is kept as a placeholder. */
  isGone: boolean;
  index: number;
  onFocus: () => void;
}

/** Clicking the sentence or pressing Enter opens the group's most severe incident. */
export function Row({ group, isGone, index, onFocus }: Props) {
  const firstId = group.incidents[0]?.id ?? "";
  const priority = priorityClass(group.priority);

  const undelivered =
    group.undelivered.length > 0 && `not delivered: ${group.undelivered.join(", ")}`;
  const assignees = sanitize(group.assignees.join(", "));
  const status = isGone ? "triaged" : undelivered || assignees || group.status;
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
      <td class="only-wide">
        <span class="priority">{group.priority}</span>
      </td>
      <td class="description">
        <span class="priority only-narrow">{group.priority} </span>
        <a class="sentence" href={href(incidentUrl(firstId))}>
          {sanitize(group.summary || group.rule)}
        </a>
        <p class="quiet">
          <b class="where">{sanitize(group.name)}</b> · {sanitize(group.rule)}
          {status !== "open" && <span class={`${statusClass} only-narrow`}> · {status}</span>}
        </p>
        {group.total > 1 && <Incidents group={group} />}
      </td>
      <td class="num quiet only-wide" title={`Since ${dateTime(group.first_seen)}`}>
        {plural(group.alerts, "alert")}
      </td>
      <td class="num quiet" title={`Last alert received: ${group.last_seen}`}>
        {age(group.last_seen)}
      </td>
      <td class="state only-wide">
        <span class={statusClass}>{status}</span>
        {can("acknowledge") && !isGone && <Buttons group={group} />}
      </td>
    </tr>
  );
}

function Buttons({ group }: { group: IncidentGroup }) {
  return (
    <div>
      {group.status === "open" && (
        <button type="button" class="main" onClick={() => acknowledge(subjectFromGroup(group))}>
          Acknowledge
        </button>
      )}
      <button type="button" onClick={() => openDialog("resolve", subjectFromGroup(group))}>
        Resolve…
      </button>
    </div>
  );
}

/** An expandable list of a group's incidents. */
function Incidents({ group }: { group: IncidentGroup }) {
  // A group can have hundreds of incidents, so they are rendered only while the list is open.
  const [isOpen, setOpen] = useState(false);

  const [outlier, ...otherOutliers] = group.incidents.filter(
    ({ additional_rules }) => additional_rules.length > 0,
  );
  const allIncidentsUrl = link("/incidents", {
    group: group.key,
    status: group.status,
    from: group.first_seen,
  });

  return (
    <details onToggle={(event) => setOpen(event.currentTarget.open)}>
      <summary>
        {plural(group.total, "incident")}, first {age(group.first_seen)} ago{" "}
        {outlier && (
          <span class="warn">
            {sanitize(outlier.location)}{" "}
            {otherOutliers.length > 0 ? `and ${count(otherOutliers.length)} more have` : "has"}{" "}
            additional rule matches
          </span>
        )}
      </summary>
      <ul>{isOpen && group.incidents.map((item) => <Item key={item.id} incident={item} />)}</ul>
      {group.total > group.incidents.length && (
        <p class="dim">
          Group actions only apply to the {plural(group.incidents.length, "incident")} above.{" "}
          <a href={href(allIncidentsUrl)}>View all {count(group.total)}</a>
        </p>
      )}
      <div class="only-narrow">{can("acknowledge") && <Buttons group={group} />}</div>
    </details>
  );
}

function Item({
  incident: { id, location, last_seen, additional_rules },
}: {
  incident: QueueIncident;
}) {
  const additionalRules = additional_rules.map((rule) => sanitize(shortRuleName(rule))).join(", ");
  return (
    <li>
      <a href={href(incidentUrl(id))}>{sanitize(location)}</a>{" "}
      <span class="dim">{age(last_seen)}</span>{" "}
      {additionalRules && <span class="warn">also {additionalRules}</span>}
    </li>
  );
}
