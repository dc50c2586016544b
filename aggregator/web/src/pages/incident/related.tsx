/** The incidents that may be part of the same activity. Those that are selected share a decision. */
import { useState } from "preact/hooks";
import { priorityClass } from "../../api/alerts";
import { isClosed, ruleChainOf, statusText } from "../../api/incidents";
import { may } from "../../api/session";
import type { IncidentDetails, RelatedIncident } from "../../api/types";
import { age, count, plural, visible } from "../../format";
import { href, incidentUrl } from "../../url";

/** This many related incidents are shown until the user asks for all. */
const FIRST_SHOWN = 4;

interface Props {
  details: IncidentDetails;
  /** The IDs of the selected incidents. */
  selected: string[];
  onSelect: (ids: string[]) => void;
}

export function Related({ details: { related, related_total }, selected, onSelect }: Props) {
  const [showsAll, setShowsAll] = useState(false);
  if (related.length === 0) return null;

  // A selected incident is always on the screen, because a decision will apply to it.
  const shown = related.filter(
    ({ incident }, index) => showsAll || index < FIRST_SHOWN || selected.includes(incident.id),
  );
  const undecided = related.flatMap(({ incident }) => (isClosed(incident) ? [] : [incident.id]));
  const toggle = (id: string) =>
    onSelect(selected.includes(id) ? selected.filter((other) => other !== id) : [...selected, id]);

  return (
    <section class="related">
      <h2>
        {plural(related_total, "related incident")}
        {may("acknowledge") && (
          <span class="dim">A decision also applies to those that you select.</span>
        )}
        {may("acknowledge") && undecided.length > 1 && (
          <button
            type="button"
            class="link"
            onClick={() => onSelect(selected.length > 0 ? [] : undecided)}
          >
            {selected.length > 0 ? "Select none" : `Select ${undecided.length} unresolved`}
          </button>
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
        <button type="button" class="link" onClick={() => setShowsAll(true)}>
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
    <li class={`${priorityClass(incident.priority)}${isSelected ? " marked" : ""}`}>
      <input
        type="checkbox"
        aria-label={`Select ${visible(incident.name)}`}
        checked={isSelected}
        disabled={!may("acknowledge")}
        onChange={onToggle}
      />
      <div>
        <span class="priority" title={incident.priority}>
          <span class="vh">{incident.priority}</span>
        </span>
        <a class="rule" href={href(incidentUrl(incident.id))}>
          {visible(incident.name)}
        </a>{" "}
        {visible(reason)}
        <p class="quiet">{ruleChainOf(incident)}</p>
      </div>
      <span class="quiet">
        {statusText(incident.status, incident.classification)} ·{" "}
        {plural(incident.findings, "finding")} · {age(incident.last_seen)} ago
      </span>
    </li>
  );
}
