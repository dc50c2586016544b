/** One rule: the condition and the description. The page never changes rules, which are files. */
import { useState } from "preact/hooks";
import { priorityClass } from "../../api/alerts";
import { query } from "../../api/client";
import { useData } from "../../api/data";
import type { Facets, RuleDefinition, RuleDetails as RuleDetailsType } from "../../api/types";
import { RuleText } from "../../components/rule-text";
import { Loaded } from "../../components/states";
import { equals, tokenize } from "../../condition";
import { plural, title, visible } from "../../format";
import { href, link } from "../../url";

export function RuleDetails({ name }: { name: string }) {
  const rule = useData<RuleDetailsType>(`/v1/rules/${encodeURIComponent(name)}`);
  return (
    <Loaded data={rule}>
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
    </Loaded>
  );
}

interface Props {
  rule: RuleDetailsType;
  definition: RuleDefinition;
  isFirst: boolean;
}

/**
 * One definition of a rule. A rule has several if agents have different versions of it. The name,
 * the recent alerts and the description are shown only with the first one.
 */
function Definition({ rule, definition, isFirst }: Props) {
  const { priority, tags, file, line, agents, agents_total, description } = definition;
  const [isExpanded, expand] = useState(false);

  return (
    <>
      <section class={priorityClass(priority)}>
        {isFirst && <h2 class="title">{visible(rule.name)}</h2>}
        <p class="quiet">
          <span class="priority">{title(priority.toLowerCase())}</span>
          {tags.length > 0 && `, ${visible(tags.join(", "))}`}. On{" "}
          <span title={agents.join(", ")}>
            {agents_total <= 3 ? agents.map(visible).join(", ") : plural(agents_total, "agent")}
          </span>
          .
          <br />
          {visible(file)}:{line}
        </p>
        {isFirst && <LastWeek rule={rule.name} />}
      </section>
      <section>
        <h2>
          Condition
          <button
            type="button"
            class="link"
            aria-pressed={isExpanded}
            onClick={() => expand(!isExpanded)}
          >
            {isExpanded ? "As written" : "Expand macros"}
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

function LastWeek({ rule }: { rule: string }) {
  const q = equals("rule", rule);
  const counted = useData<Facets>(
    query("/v1/facets", { condition: q, since: "7days", field: "rule" }),
  ).value;
  if (!counted) return null;
  return (
    <p>
      <a href={href(link("/alerts", { q, by: "alert", since: "7days" }))}>
        {plural(counted.alerts, "alert")}
      </a>{" "}
      in the last week
    </p>
  );
}

/** Highlights the syntax of a condition. The name of a macro has its definition as a tooltip. */
function Condition({ text, definition }: { text: string; definition: RuleDefinition }) {
  const macros = new Map(definition.macros.map(({ name, condition }) => [name, condition]));

  // White space is collapsed, so a condition becomes one line. A correlation has several steps,
  // each beginning with "step N by", and each of them keeps its own line.
  const lines = text
    .split(/\n(?=step \d by )/)
    .map((line) => visible(line.trim().replace(/\s+/g, " ")));

  return (
    <pre class="rule-condition">
      {tokenize(lines.join("\n")).map((token) => {
        const macro = macros.get(token.text);
        if (macro !== undefined) {
          return (
            <abbr key={token.from} title={visible(macro)}>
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
