/** Ancestors of the process that raised an alert, and its descendants that raised others. */
import { priorityClass } from "../api/alerts";
import type { ProcessTree as Tree } from "../api/types";
import { visible } from "../format";
import { href, setParams } from "../url";
import "./process-tree.css";

/** Longer trees are collapsed in the middle. */
const LINES_MAX = 12;

/** Returns for each process and each of its levels whether the line of that level continues below. */
export function railsOf({ processes }: Tree): boolean[][] {
  const rails: boolean[][] = [];
  for (const [index, { parent }] of processes.entries()) {
    const above = parent === null ? null : rails[parent];
    const hasSibling = processes.some((other, later) => later > index && other.parent === parent);
    rails.push(above ? [...above, hasSibling] : []);
  }
  return rails;
}

/** Returns the name of a rule without who did it and where, which the tree and its alert show. */
export function labelOf(rule: string): string {
  return rule.replace(/ (by (an?|unexpected) .*|(in|from) (a )?container)$/i, "");
}

export function ProcessTree({ tree, isFull }: { tree: Tree; isFull: boolean }) {
  const rails = railsOf(tree);
  const { processes } = tree;
  const alerted = tree.alerted ?? 0;
  const isShown = (index: number) =>
    isFull ||
    processes.length <= LINES_MAX ||
    index < 3 ||
    Math.abs(index - alerted) < 3 ||
    index >= processes.length - 4;
  let user = "";
  return (
    <ol class="tree">
      {processes.map((process, index) => {
        if (!isShown(index)) {
          const isFirst = isShown(index - 1);
          const hidden = processes.slice(index).findIndex((_, next) => isShown(index + next));
          return isFirst && <li key={index} class="dim">{`… ${hidden} more processes`}</li>;
        }
        const isOtherUser = process.user !== user;
        user = process.user;
        return (
          <li key={index} class={index === tree.alerted ? "alerted" : ""}>
            {rails[index]?.map((continues, level, { length }) => (
              <i key={level} class={level === length - 1 ? (continues ? "t" : "l") : continues ? "v" : ""} />
            ))}
            <span class="command" title={visible(process.command || process.exe)}>
              {visible(process.command || process.exe)}
            </span>
            {process.alerts.map((alert) => (
              <a
                key={alert.id}
                class={priorityClass(alert.priority)}
                href={href(`/alerts/${alert.id}`)}
                title={visible(alert.rule)}
                onClick={(event) => {
                  event.preventDefault();
                  setParams({ open: alert.id });
                }}
              >
                {visible(labelOf(alert.rule))}
              </a>
            ))}
            <span class="pid">
              {process.pid || ""} {isOtherUser && visible(process.user)}
            </span>
          </li>
        );
      })}
    </ol>
  );
}
