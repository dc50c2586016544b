/** A tree of the processes that triggered alerts, with their ancestors. */
import { useState } from "preact/hooks";
import { inContainer } from "../api/activity";
import { priorityClass, shortRuleName } from "../api/alerts";
import type { ProcessTree as Tree } from "../api/types";
import { sanitize } from "../format";
import { href } from "../url";
import "./process-tree.css";

/** A tree with more processes than this is collapsed. */
const COLLAPSE_THRESHOLD = 12;

/**
 * Computes the indent guides for each process. A guide is true if it continues to the next row
 * because a sibling follows at that level.
 */
export function indentGuides({ processes }: Tree): boolean[][] {
  const guides: boolean[][] = [];
  for (const [index, { parent }] of processes.entries()) {
    const parentGuides = parent === null ? null : guides[parent];
    const hasSibling = processes.some((other, i) => i > index && other.parent === parent);
    guides.push(parentGuides ? [...parentGuides, hasSibling] : []);
  }
  return guides;
}

/**
 * Returns which processes are visible when the tree is collapsed. Only mid-chain processes without
 * alerts are hidden, and ancestors of the highlighted process are always visible.
 */
export function collapsedVisibility({ processes }: Tree, highlighted: number | null): boolean[] {
  const shown = processes.map(({ alerts, parent }, index) => {
    const children = processes.filter((other) => other.parent === index);
    const isNearRoot = parent === null || processes[parent]?.parent === null;
    const isMidChain = children.length === 1 && children[0]?.alerts.length === 0;
    return alerts.length > 0 || isNearRoot || !isMidChain || processes.length <= COLLAPSE_THRESHOLD;
  });

  for (let index = highlighted; index !== null; index = processes[index]?.parent ?? null)
    shown[index] = true;

  // Don't hide a lone process, because its placeholder would take up just as much space.
  return shown.map(
    (isShown, index) => isShown || (shown[index - 1] !== false && shown[index + 1] !== false),
  );
}

interface Props {
  tree: Tree;
  highlighted: number | null;
  /** Called with the clicked alert's ID and process index. */
  onOpen: (alert: string, process: number) => void;
}

/** Returns the CSS class that draws one indent guide: ├, └, │ or nothing. */
function guideClass(continues: boolean, isInnermost: boolean): string {
  if (isInnermost) return continues ? "tee" : "elbow";
  return continues ? "vertical" : "";
}

/**
 * Renders processes and their alerts as a tree. In a large tree, chains without alerts start out
 * collapsed. `tree.processes` is in display order, and `parent` and `highlighted` index into it.
 */
export function ProcessTree({ tree, highlighted, onOpen }: Props) {
  const [isExpanded, setExpanded] = useState(false);
  const guides = indentGuides(tree);
  const shown = collapsedVisibility(tree, highlighted).map((isShown) => isShown || isExpanded);
  const hasMultipleHosts = new Set(tree.processes.map(({ agent }) => agent)).size > 1;
  const containers = tree.processes.map(({ container }) => inContainer(container));
  const hasMultipleContainers = new Set(containers.filter(Boolean)).size > 1;

  let previousUser = "";
  return (
    <ol class="tree" tabIndex={0} aria-label="Processes">
      {tree.processes.map((process, index) => {
        // Replace each run of hidden processes with a single button.
        const isHidden = !shown[index];
        const isFirstHidden = isHidden && shown[index - 1];
        if (isHidden && !isFirstHidden) return null;

        const indentation = guides[index]?.map((continues, level, { length }) => (
          <i key={level} class={guideClass(continues, level === length - 1)} />
        ));

        if (isFirstHidden) {
          const nextShown = shown.indexOf(true, index);
          const hiddenCount = (nextShown === -1 ? shown.length : nextShown) - index;
          return (
            <li key={index}>
              {indentation}
              <button type="button" class="link" onClick={() => setExpanded(true)}>
                {hiddenCount} processes without alerts
              </button>
            </li>
          );
        }

        // Show the user only if it differs from the previous row's or the parent's.
        const parent = process.parent === null ? undefined : tree.processes[process.parent];
        const isDifferentUser = process.user !== previousUser || process.user !== parent?.user;
        previousUser = process.user;

        return (
          <li key={index} class={index === highlighted ? "highlighted" : ""}>
            {indentation}
            <div>
              <span class="command" title={sanitize(process.command || process.exe)}>
                {process.indirect && <abbr title="Intermediate processes are unknown">… </abbr>}
                {sanitize(process.command || process.exe)}
                {process.parent === null && hasMultipleHosts && (
                  <span class="dim"> on {sanitize(process.agent)}</span>
                )}
              </span>
              {hasMultipleContainers && process.container && (
                <span class="dim">{sanitize(inContainer(process.container))}</span>
              )}
              {process.alerts.map((alert) => (
                <a
                  key={alert.id}
                  class={priorityClass(alert.priority)}
                  href={href(`/alerts/${alert.id}`)}
                  title={sanitize(alert.rule)}
                  onClick={(event) => {
                    event.preventDefault();
                    onOpen(alert.id, index);
                  }}
                >
                  {sanitize(shortRuleName(alert.rule))}
                </a>
              ))}
            </div>
            <span class="pid">
              {process.pid || ""} {isDifferentUser && sanitize(process.user)}
            </span>
          </li>
        );
      })}
    </ol>
  );
}
