/** The Rules page: bundles and rules. Noisy or inconsistent rules are listed first, for review. */
import { priorityClass } from "../../api/alerts";
import { useData } from "../../api/data";
import { VERDICTS } from "../../api/incidents";
import type { Classification, Rule, RuleBundles, Rules } from "../../api/types";
import { WatchList } from "../../components/decisions/watch-list";
import { Loader, Message, Notice } from "../../components/states";
import { count, plural, sanitize, shortTime } from "../../format";
import { href, link, param, path, replaceParams } from "../../url";
import { BundleDetails, BundleTable, isInUse } from "./bundles";
import { RuleDetails } from "./details";
import "./rules.css";

const REFRESH_MS = 60_000;
const BUNDLES_REFRESH_MS = 5_000;

/** The side panel shows the bundle in the `bundle` parameter, or else the rule in the URL path. */
export function RulesPage() {
  const rules = useData<Rules>("/v1/rules", REFRESH_MS);
  const bundles =
    useData<RuleBundles>("/v1/rule-bundles?consistency=stale", BUNDLES_REFRESH_MS).value?.bundles ??
    [];

  const bundle = bundles.find(({ version }) => String(version) === param("bundle"));
  // Rules may differ between agents while a bundle in use targets only a pool or canary nodes.
  const mayDiffer = bundles.some(
    (other) => isInUse(other) && (other.selector || other.state === "canary"),
  );
  const selected = decodeURIComponent(path.value.slice("/rules/".length));

  return (
    <div class={selected || bundle ? "split rules" : "rules"}>
      <main>
        {bundles.length > 0 && <BundleTable bundles={bundles} selected={bundle} />}
        <WatchList />
        <Loader data={rules} rows={12}>
          {(value) => <RuleTable rules={value} selected={selected} mayDiffer={mayDiffer} />}
        </Loader>
      </main>
      {(selected || bundle) && (
        <aside class="side">
          {bundle ? (
            <BundleDetails key={bundle.version} bundle={bundle} />
          ) : (
            <RuleDetails key={selected} name={selected} />
          )}
        </aside>
      )}
    </div>
  );
}

interface Row {
  rule: Rule;
  /** Why the rule needs review, or "" if it doesn't. */
  note: string;
  /** How the rule differs between agents, or "" if all agents have the same rule. */
  difference: string;
}

function describeDifference(rule: Rule, agents: number): string {
  if (rule.definitions > 1) return `${rule.definitions} different definitions`;
  return rule.agents < agents ? `missing on ${plural(agents - rule.agents, "agent")}` : "";
}

/** Flags a rule for review if most of its incidents were resolved as expected or false positive. */
function reviewNote({ verdicts }: Rule): string {
  const harmless = verdicts.benign + verdicts.false_positive;
  return harmless > verdicts.true_positive ? "mostly not attacks" : "";
}

function headline(rules: number, toReview: number): string {
  if (toReview > 0)
    return `${toReview} of ${plural(rules, "rule")} ${toReview === 1 ? "needs" : "need"} review`;
  return rules > 0 ? plural(rules, "rule") : "Rules";
}

/** Lists the rules that match the search, starting with those that need review. */
function RuleTable({
  rules,
  selected,
  mayDiffer,
}: {
  rules: Rules;
  selected: string;
  /** Whether differences are expected because pools or canary nodes have their own rules. */
  mayDiffer: boolean;
}) {
  const search = param("q").toLowerCase();
  const rows = rules.rules
    .filter(({ name, tags }) => `${name} ${tags.join(" ")}`.toLowerCase().includes(search))
    .map((rule): Row => {
      const difference = describeDifference(rule, rules.agents);
      return {
        rule,
        difference,
        note: (!mayDiffer && difference) || reviewNote(rule),
      };
    });

  const toReview = rows.filter(({ note }) => note);
  const others = rows.filter(({ note }) => !note);
  const groups: [string, Row[]][] = [
    ["Rules with alerts", others.filter(({ rule }) => rule.alerts > 0)],
    ["Rules without recent alerts", others.filter(({ rule }) => rule.alerts === 0)],
  ];
  const render = (row: Row) => (
    <RuleRow key={row.rule.name} row={row} isSelected={row.rule.name === selected} />
  );

  return (
    <>
      <div class="page-head">
        <h1>{headline(rows.length, toReview.length)}</h1>
        <span class="legend">
          <span class="true-positive">attack</span>
          <span class="benign">not an attack</span>
          <span class="false-positive">false positive</span>
        </span>
        <span class="end">
          <input
            type="search"
            aria-label="Find rule"
            placeholder="Find rule"
            value={param("q")}
            onInput={(event) => replaceParams({ q: event.currentTarget.value })}
          />
        </span>
      </div>
      {!rules.complete && (
        <Notice kind="notice">
          <p>
            Some agents haven't reported their rules yet. Agents report them shortly after
            connecting.
          </p>
        </Notice>
      )}
      {rows.length === 0 && (
        <Message title="No rules">
          <p>
            {search
              ? "No rules match this name or tag."
              : "Agents report their rules shortly after connecting. Falco doesn't report its rules."}
          </p>
        </Message>
      )}
      {rows.length > 0 && (
        <table>
          <thead>
            <tr>
              <th class="priority-bar">
                <span class="sr-only">Priority</span>
              </th>
              <th class="name">Rule</th>
              <th class="num alerts">Alerts</th>
              <th class="last only-wide">Last alert</th>
              <th class="verdicts only-wide">Verdicts</th>
              <th class="only-wide">Notes</th>
            </tr>
          </thead>
          <tbody>
            {toReview.map(render)}
            {groups.map(([name, groupRows]) => (
              <>
                {groupRows.length > 0 && (
                  <tr class="group">
                    <td colSpan={6}>
                      <b>{name}</b> <span class="dim">{groupRows.length}, by priority</span>
                    </td>
                  </tr>
                )}
                {groupRows.map(render)}
              </>
            ))}
          </tbody>
        </table>
      )}
    </>
  );
}

function RuleRow({
  row: { rule, note, difference },
  isSelected,
}: {
  row: Row;
  isSelected: boolean;
}) {
  const priority = priorityClass(rule.priority);
  return (
    <tr class={priority} aria-selected={isSelected}>
      <td class="priority-bar" title={priority}>
        <span class="sr-only">{priority}</span>
      </td>
      <td class="rule">
        <a href={href(link(`/rules/${encodeURIComponent(rule.name)}`, {}))}>
          {sanitize(rule.name)}
        </a>
      </td>
      <td class={rule.alerts > 0 ? "num" : "num dim"}>{count(rule.alerts)}</td>
      <td class="quiet only-wide">{rule.last_alert_at && shortTime(rule.last_alert_at)}</td>
      <td class="only-wide">
        <Verdicts verdicts={rule.verdicts} />
      </td>
      <td class="only-wide">
        {note ? (
          <span class="warn">{note}</span>
        ) : (
          <span class="dim">{rule.enabled ? difference : "disabled"}</span>
        )}
      </td>
    </tr>
  );
}

/** A stacked bar of the verdicts on a rule's resolved incidents. */
function Verdicts({ verdicts }: Pick<Rule, "verdicts">) {
  const kinds = Object.keys(VERDICTS) as Classification[];
  if (kinds.every((kind) => verdicts[kind] === 0)) return null;

  const text = kinds.map((kind) => `${VERDICTS[kind]}: ${verdicts[kind]}`).join(", ");
  return (
    <span class="verdict-bar" role="img" aria-label={text} title={text}>
      {kinds.map((kind) => (
        <i key={kind} class={kind.replace("_", "-")} style={{ flexGrow: verdicts[kind] }} />
      ))}
    </span>
  );
}
