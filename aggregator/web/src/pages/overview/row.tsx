/** One row of the queue: an incident, or several whose origins differ only in the host. */
import { Fragment } from "preact";
import { useState } from "preact/hooks";
import { labelOf, priorityClass } from "../../api/alerts";
import { may } from "../../api/session";
import type { QueueIncident, QueueRow } from "../../api/types";
import { acknowledge, openDialog } from "../../components/decisions";
import { subjectOfRow } from "../../components/decisions/subject";
import { age, count, plural, visible } from "../../format";
import { href, incidentUrl, link, navigate } from "../../url";
import { isRemarkable, useArtifacts } from "../incident/artifacts";

interface Props {
  row: QueueRow;
  /** The row has left the queue, but still keeps its place. */
  isGone: boolean;
  index: number;
  showsNewPrograms: boolean;
  onFocus: () => void;
}

/** The name of the row and the key Enter open its first incident, which is the most severe one. */
export function Row({ row, isGone, index, showsNewPrograms, onFocus }: Props) {
  const firstId = row.incidents[0]?.id ?? "";
  const priority = priorityClass(row.priority);
  const activity = visible(row.activity);

  const undelivered = row.undelivered.length > 0 && `not delivered: ${row.undelivered.join(", ")}`;
  const status = isGone ? "decided" : undelivered || visible(row.assignees.join(", ")) || "open";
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
            {visible(row.name)}
          </a>
          {status !== "open" && <span class={`${statusClass} only-narrow`}>{status}</span>}
          {showsNewPrograms && <NewPrograms id={firstId} findings={row.findings} />}
          <span class="mono quiet" title={activity}>
            {activity}
          </span>
        </div>
        <Rules row={row} />
        {row.total > 1 && <Incidents row={row} />}
      </td>
      <td class="num quiet only-wide">
        {plural(row.findings, "finding")}
        {row.tactics.length > 0 && `, ${plural(row.tactics.length, "tactic")}`}
      </td>
      <td class="num quiet" title={`Last alert received: ${row.last_seen}`}>
        {age(row.last_seen)}
      </td>
      <td class="state only-wide">
        <span class={statusClass}>{status}</span>
        {may("acknowledge") && !isGone && <Buttons row={row} />}
      </td>
    </tr>
  );
}

/** The rules in the order of their first alerts. A rule that some incidents lack has a count. */
function Rules({ row: { rules, rules_total, total } }: { row: QueueRow }) {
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

function Buttons({ row }: { row: QueueRow }) {
  return (
    <div>
      {row.status === "open" && (
        <button type="button" class="main" onClick={() => acknowledge(subjectOfRow(row))}>
          Acknowledge
        </button>
      )}
      <button type="button" onClick={() => openDialog("resolve", subjectOfRow(row))}>
        Resolve…
      </button>
    </div>
  );
}

/** The incidents of a row that has several. */
function Incidents({ row }: { row: QueueRow }) {
  // A row can have hundreds of incidents, so they are rendered only while the list is open.
  const [isOpen, setOpen] = useState(false);

  const [differing, ...alsoDiffering] = row.incidents.filter(
    ({ further_rules }) => further_rules.length > 0,
  );
  const allIncidents = link("/incidents", {
    row: row.key,
    status: row.status,
    from: row.first_seen,
  });

  return (
    <details onToggle={(event) => setOpen(event.currentTarget.open)}>
      <summary>
        {plural(row.total, "incident")}, first {age(row.first_seen)} ago{" "}
        {differing && (
          <span class="warn">
            {visible(differing.place)}{" "}
            {alsoDiffering.length > 0 ? `and ${count(alsoDiffering.length)} more have` : "has"}{" "}
            rules that others lack
          </span>
        )}
      </summary>
      <ul>{isOpen && row.incidents.map((item) => <Item key={item.id} incident={item} />)}</ul>
      {row.total > row.incidents.length && (
        <p class="dim">
          A decision about the row covers only these {count(row.incidents.length)}.{" "}
          <a href={href(allIncidents)}>List all {count(row.total)}</a>
        </p>
      )}
      <div class="only-narrow">{may("acknowledge") && <Buttons row={row} />}</div>
    </details>
  );
}

function Item({ incident: { id, place, last_seen, further_rules } }: { incident: QueueIncident }) {
  const furtherRules = further_rules.map((rule) => visible(labelOf(rule))).join(", ");
  return (
    <li>
      <a href={href(incidentUrl(id))}>{visible(place)}</a> <span class="dim">{age(last_seen)}</span>{" "}
      {furtherRules && <span class="warn">also {furtherRules}</span>}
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
