/** Fields of an alert, each with its actions. */
import { STEPS } from "../api/alerts";
import type { Alert } from "../api/types";
import { equals, excludes, withTerm } from "../condition";
import { visible } from "../format";
import { param, setParams } from "../url";
import "./fields.css";

/** Longer values are cut. Copying takes the whole value. */
const VALUE_MAX = 400;
/** The tooltip of a value is cut after this many characters. */
const TOOLTIP_MAX = 4000;
/** Fields with these prefixes are listed first, in this order. */
const FIRST = ["proc", "user", "fd", "container", "k8s"];

/** Returns the position of a field's prefix in `FIRST`. All other fields rank last. */
function rank(name: string): number {
  const position = FIRST.indexOf(name.split(".")[0] ?? "");
  return position === -1 ? FIRST.length : position;
}

export function Fields({ alert }: { alert: Alert }) {
  const names = Object.keys(alert.output_fields)
    .filter((name) => alert.output_fields[name] !== null && name !== STEPS)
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

/**
 * One field of an alert. Its buttons change the list of alerts through the URL, in which `q` is the
 * search condition.
 */
function FieldRow({ name, value }: { name: string; value: string }) {
  const columns = param("columns").split(",").filter(Boolean);
  const filter = (term: string) => setParams({ q: withTerm(param("q"), term) });
  const shown = value.length > VALUE_MAX ? `${value.slice(0, VALUE_MAX)}…` : value;

  return (
    <div>
      <dt>{name}</dt>
      <dd title={visible(value.slice(0, TOOLTIP_MAX))}>{visible(shown)}</dd>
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
