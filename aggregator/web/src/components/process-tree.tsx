/** A tree of the processes that raised alerts, with their ancestors. */
import { useState } from "preact/hooks";
import { labelOf, priorityClass } from "../api/alerts";
import type { ProcessTree as Tree } from "../api/types";
import { visible } from "../format";
import { href } from "../url";
import "./process-tree.css";

/** A tree with more processes than this is collapsed. */
const LINES_MAX = 12;

/**
 * Returns the vertical lines to the left of each process: for each level of indentation, whether
 * the line continues to the next row, because a sibling follows at that level.
 */
export function railsOf({ processes }: Tree): boolean[][] {
  const rails: boolean[][] = [];
  for (const [index, { parent }] of processes.entries()) {
    const above = parent === null ? null : rails[parent];
    const hasSibling = processes.some((other, later) => later > index && other.parent === parent);
    rails.push(above ? [...above, hasSibling] : []);
  }
  return rails;
}

/**
 * Returns for each process whether it stays visible in a collapsed tree. Only processes without
 * alerts in the middle of a chain are hidden, and never an ancestor of the marked process.
 */
export function keptOf({ processes }: Tree, marked: number | null): boolean[] {
  const kept = processes.map(({ alerts, parent }, index) => {
    const children = processes.filter((other) => other.parent === index);
    const isService = parent === null || processes[parent]?.parent === null;
    const isLink = children.length === 1 && children[0]?.alerts.length === 0;
    return alerts.length > 0 || isService || !isLink || processes.length <= LINES_MAX;
  });

  for (let index = marked; index !== null; index = processes[index]?.parent ?? null)
    kept[index] = true;

  // A single process is not hidden, because the line that replaces it would take as much room.
  return kept.map(
    (isKept, index) => isKept || (kept[index - 1] !== false && kept[index + 1] !== false),
  );
}

interface Props {
  tree: Tree;
  marked: number | null;
  /** Called with the ID of the clicked alert and the index of its process. */
  onOpen: (alert: string, process: number) => void;
}

/** Returns the CSS class that draws one level of indentation: ├ (t), └ (l), │ (v) or nothing. */
function railClass(continues: boolean, isInnermost: boolean): string {
  if (isInnermost) return continues ? "t" : "l";
  return continues ? "v" : "";
}

/**
 * Draws processes as a tree with their alerts. Chains without alerts are collapsed at first.
 * `marked` is the index of the highlighted process. The processes are listed in the order of their
 * rows, and `parent` is an index into that list.
 */
export function ProcessTree({ tree, marked, onOpen }: Props) {
  const [isFull, setFull] = useState(false);
  // For each process and level of indentation, whether its vertical line continues downwards.
  const rails = railsOf(tree);
  // For each process, whether it is visible.
  const kept = keptOf(tree, marked).map((isKept) => isKept || isFull);
  const hasSeveralHosts = new Set(tree.processes.map(({ agent }) => agent)).size > 1;

  let previousUser = "";
  return (
    <ol class="tree" tabIndex={0} aria-label="Processes">
      {tree.processes.map((process, index) => {
        // A run of hidden processes is drawn as one button, in the row of its first process.
        const isHidden = !kept[index];
        const isFirstHidden = isHidden && kept[index - 1];
        if (isHidden && !isFirstHidden) return null;

        const indentation = rails[index]?.map((continues, level, { length }) => (
          <i key={level} class={railClass(continues, level === length - 1)} />
        ));

        if (isFirstHidden) {
          const nextKept = kept.indexOf(true, index);
          const hiddenCount = (nextKept === -1 ? kept.length : nextKept) - index;
          return (
            <li key={index}>
              {indentation}
              <button type="button" class="link" onClick={() => setFull(true)}>
                {hiddenCount} processes without alerts
              </button>
            </li>
          );
        }

        // A user is named only if it differs from the user of the previous row or of the parent.
        const parent = process.parent === null ? undefined : tree.processes[process.parent];
        const isOtherUser = process.user !== previousUser || process.user !== parent?.user;
        previousUser = process.user;

        return (
          <li key={index} class={index === marked ? "alerted" : ""}>
            {indentation}
            <div>
              <span class="command" title={visible(process.command || process.exe)}>
                {process.indirect && <abbr title="The processes in between are unknown">… </abbr>}
                {visible(process.command || process.exe)}
                {process.parent === null && hasSeveralHosts && (
                  <span class="dim"> on {visible(process.agent)}</span>
                )}
              </span>
              {process.alerts.map((alert) => (
                <a
                  key={alert.id}
                  class={priorityClass(alert.priority)}
                  href={href(`/alerts/${alert.id}`)}
                  title={visible(alert.rule)}
                  onClick={(event) => {
                    event.preventDefault();
                    onOpen(alert.id, index);
                  }}
                >
                  {visible(labelOf(alert.rule))}
                </a>
              ))}
            </div>
            <span class="pid">
              {process.pid || ""} {isOtherUser && visible(process.user)}
            </span>
          </li>
        );
      })}
    </ol>
  );
}
