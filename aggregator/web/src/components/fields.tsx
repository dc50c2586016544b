/** An alert's fields, with filter, column and copy actions. */
import { STEPS_FIELD } from "../api/alerts";
import type { Alert } from "../api/types";
import { equals, excludes, withTerm } from "../condition";
import { sanitize } from "../format";
import { param, setParams } from "../url";
import "./fields.css";

/** Longer values are truncated for display but copied in full. */
const VALUE_LENGTH_MAX = 400;
const TOOLTIP_LENGTH_MAX = 4000;
/** Fields with these prefixes are listed first, in this order. */
const PREFIX_ORDER = ["proc", "user", "fd", "container", "k8s"];

/** Returns a field's sort rank. Fields with an unlisted prefix sort last. */
function rank(name: string): number {
  const position = PREFIX_ORDER.indexOf(name.split(".")[0] ?? "");
  return position === -1 ? PREFIX_ORDER.length : position;
}

export function Fields({ alert }: { alert: Alert }) {
  const names = Object.keys(alert.output_fields)
    .filter((name) => alert.output_fields[name] !== null && name !== STEPS_FIELD)
    .sort((left, right) => rank(left) - rank(right) || left.localeCompare(right));

  return (
    <section>
      <h2>
        Fields <span class="dim">{names.length}</span>
      </h2>
      <dl class="fields">
        {names.map((name) => (
          <FieldRow key={name} name={name} value={String(alert.output_fields[name])} />
        ))}
      </dl>
    </section>
  );
}

/** A field with buttons to filter the alert list by its value, add it as a column or copy it. */
function FieldRow({ name, value }: { name: string; value: string }) {
  const columns = param("columns").split(",").filter(Boolean);
  const filter = (term: string) => setParams({ q: withTerm(param("q"), term) });
  const text = value.length > VALUE_LENGTH_MAX ? `${value.slice(0, VALUE_LENGTH_MAX)}…` : value;

  return (
    <div>
      <dt>{name}</dt>
      <dd title={sanitize(value.slice(0, TOOLTIP_LENGTH_MAX))}>{sanitize(text)}</dd>
      <dd class="value-actions">
        <button type="button" class="link" onClick={() => filter(equals(name, value))}>
          filter
        </button>
        <button type="button" class="link" onClick={() => filter(excludes(name, value))}>
          exclude
        </button>
        {!columns.includes(name) && (
          <button
            type="button"
            class="link"
            onClick={() => setParams({ columns: [...columns, name].join(",") })}
          >
            add column
          </button>
        )}
        <button type="button" class="link" onClick={() => navigator.clipboard.writeText(value)}>
          copy
        </button>
      </dd>
    </div>
  );
}
