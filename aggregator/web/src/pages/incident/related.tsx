/** Incidents that may be part of the same activity, and can be triaged together. */
import { useState } from "preact/hooks";
import { priorityClass } from "../../api/alerts";
import { describeRules, statusText } from "../../api/incidents";
import { can } from "../../api/session";
import type { IncidentDetails, RelatedIncident } from "../../api/types";
import { age, count, plural, sanitize } from "../../format";
import { href, incidentUrl } from "../../url";

const COLLAPSED_ROWS_MAX = 4;

interface Props {
  details: IncidentDetails;
  /** The IDs of the selected incidents. */
  selected: string[];
  onSelect: (ids: string[]) => void;
}

export function Related({ details: { related, related_total }, selected, onSelect }: Props) {
  const [isExpanded, setExpanded] = useState(false);
  if (related.length === 0) return null;

  // Always show selected incidents, because decisions apply to them.
  const shown = related.filter(
    ({ incident }, index) =>
      isExpanded || index < COLLAPSED_ROWS_MAX || selected.includes(incident.id),
  );
  const toggle = (id: string) =>
    onSelect(selected.includes(id) ? selected.filter((other) => other !== id) : [...selected, id]);

  return (
    <section class="related">
      <h2>
        {plural(related_total, "related incident")}
        {can("acknowledge") && (
          <span class="dim">Select incidents to check, stop and triage them with this one.</span>
        )}
      </h2>
      <ul>
        {shown.map((item) => (
          <Item
            key={item.incident.id}
            item={item}
            isSelected={selected.includes(item.incident.id)}
            onToggle={() => toggle(item.incident.id)}
          />
        ))}
      </ul>
      {shown.length < related.length ? (
        <button type="button" class="link" onClick={() => setExpanded(true)}>
          Show {related.length - shown.length} more
        </button>
      ) : (
        related_total > related.length && (
          <p class="dim">Only the first {count(related.length)} are listed.</p>
        )
      )}
    </section>
  );
}

interface ItemProps {
  item: RelatedIncident;
  isSelected: boolean;
  onToggle: () => void;
}

function Item({ item: { incident, reason }, isSelected, onToggle }: ItemProps) {
  return (
    <li class={`${priorityClass(incident.priority)}${isSelected ? " highlighted" : ""}`}>
      <input
        type="checkbox"
        aria-label={`Select ${sanitize(incident.name)}`}
        checked={isSelected}
        disabled={!can("acknowledge")}
        onChange={onToggle}
      />
      <div>
        <span class="priority" title={incident.priority}>
          <span class="sr-only">{incident.priority}</span>
        </span>
        <a class="rule" href={href(incidentUrl(incident.id))}>
          {sanitize(incident.name)}
        </a>{" "}
        {sanitize(reason)}
        <p class="quiet" title={describeRules(incident)}>
          {statusText(incident.status, incident.classification)} · {age(incident.last_seen)} ago ·{" "}
          {describeRules(incident)}
        </p>
      </div>
    </li>
  );
}
