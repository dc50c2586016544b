/**
 * A rule's condition and description. This view is read-only because rules are managed as files.
 */
import { useState } from "preact/hooks";
import { priorityClass } from "../../api/alerts";
import { query } from "../../api/client";
import { useData } from "../../api/data";
import type { Facets, RuleDefinition, RuleDetails as RuleDetailsType } from "../../api/types";
import { RuleText } from "../../components/rule-text";
import { Loader } from "../../components/states";
import { equals, tokenize } from "../../condition";
import { humanize, plural, sanitize } from "../../format";
import { href, link } from "../../url";

export function RuleDetails({ name }: { name: string }) {
  const rule = useData<RuleDetailsType>(`/v1/rules/${encodeURIComponent(name)}`);
  return (
    <Loader data={rule}>
      {(value) => (
        <>
          {value.definitions.map((definition, index) => (
            <Definition
              key={definition.rules_sha256.join()}
              rule={value}
              definition={definition}
              isFirst={index === 0}
            />
          ))}
        </>
      )}
    </Loader>
  );
}

interface Props {
  rule: RuleDetailsType;
  definition: RuleDefinition;
  isFirst: boolean;
}

/**
 * Shows one definition of a rule. There are several if agents run different versions of the rule,
 * and only the first includes the name, recent alerts and description.
 */
function Definition({ rule, definition, isFirst }: Props) {
  const { priority, tags, file, line, agents, agents_total, description } = definition;
  const [isExpanded, setExpanded] = useState(false);

  return (
    <>
      <section class={priorityClass(priority)}>
        {isFirst && <h2 class="title">{sanitize(rule.name)}</h2>}
        <p class="quiet">
          <span class="priority">{humanize(priority.toLowerCase())}</span>
          {tags.length > 0 && `, ${sanitize(tags.join(", "))}`}. On{" "}
          <span title={agents.join(", ")}>
            {agents_total <= 3 ? agents.map(sanitize).join(", ") : plural(agents_total, "agent")}
          </span>
          .
          <br />
          {sanitize(file)}:{line}
        </p>
        {isFirst && <RecentAlerts rule={rule.name} />}
      </section>
      <section>
        <h2>
          Condition
          <button
            type="button"
            class="link"
            aria-pressed={isExpanded}
            onClick={() => setExpanded(!isExpanded)}
          >
            {isExpanded ? "Collapse macros" : "Expand macros"}
          </button>
        </h2>
        <Condition
          text={isExpanded ? definition.expanded_condition : definition.condition}
          definition={definition}
        />
      </section>
      {isFirst && description && (
        <section>
          <h2>Description</h2>
          <p>
            <RuleText text={description} />
          </p>
        </section>
      )}
    </>
  );
}

function RecentAlerts({ rule }: { rule: string }) {
  const q = equals("rule", rule);
  const facets = useData<Facets>(
    query("/v1/facets", { condition: q, since: "7days", field: "rule" }),
  ).value;
  if (!facets) return null;
  return (
    <p>
      <a href={href(link("/alerts", { q, by: "alert", since: "7days" }))}>
        {plural(facets.alerts, "alert")}
      </a>{" "}
      in the last week
    </p>
  );
}

/** A syntax-highlighted condition. Hovering over a macro shows its definition. */
function Condition({ text, definition }: { text: string; definition: RuleDefinition }) {
  const macros = new Map(definition.macros.map(({ name, condition }) => [name, condition]));

  // Collapse whitespace, but keep each correlation step ("step N by") on its own line.
  const lines = text
    .split(/\n(?=step \d by )/)
    .map((line) => sanitize(line.trim().replace(/\s+/g, " ")));

  return (
    <pre class="rule-condition">
      {tokenize(lines.join("\n")).map((token) => {
        const macro = macros.get(token.text);
        if (macro !== undefined) {
          return (
            <abbr key={token.from} title={sanitize(macro)}>
              {token.text}
            </abbr>
          );
        }
        return (
          <span key={token.from} class={token.kind}>
            {token.text}
          </span>
        );
      })}
    </pre>
  );
}
