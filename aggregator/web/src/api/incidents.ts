/** What all pages show of an incident, and the search for its findings. */
import { visible } from "../format";
import { labelOf, PRIORITIES } from "./alerts";
import { get, query } from "./client";
import type { Classification, Finding, Findings, Incident } from "./types";

/** The words for each verdict. They follow "resolved as". */
export const VERDICTS: Record<Classification, string> = {
  true_positive: "attack",
  benign: "expected",
  false_positive: "false positive",
};

export const EXPIRED_EXPLANATION =
  "An expired incident has left the queue without a decision, because its sender had more incidents than the cluster keeps for one sender.";

/** Returns whether an incident has left the queue. */
export function isClosed({ status }: Pick<Incident, "status">): boolean {
  return status === "resolved" || status === "expired";
}

/** Returns whether an incident is open but not in the queue, because it has no warning. */
export function needsNoDecision({ status, priority }: Incident): boolean {
  return status === "open" && PRIORITIES.indexOf(priority) > PRIORITIES.indexOf("Warning");
}

/** Describes a status together with its verdict, such as `open` or `resolved as attack`. */
export function statusText(status: string, classification: Classification | null): string {
  return classification ? `${status} as ${VERDICTS[classification]}` : status;
}

/** Lists the rules of an incident in one line, in the order of their first alerts. */
export function ruleChainOf({ rules }: Pick<Incident, "rules">): string {
  return rules.map(({ name }) => visible(labelOf(name))).join(" › ");
}

/** The most incidents in one search. With more, the URL could be too long for a proxy. */
const SEARCHED_INCIDENTS_MAX = 80;

/**
 * Returns findings of these incidents, at most `search.limit` of them. `isComplete` is false if
 * there are more, or if a part of the history was not searched.
 */
export async function findingsOf(
  incidents: { id: string }[],
  search: { limit: number; rule?: string },
  abort?: AbortSignal,
): Promise<{ findings: Finding[]; isComplete: boolean }> {
  const findings: Finding[] = [];
  let isComplete = true;

  for (let start = 0; start < incidents.length; start += SEARCHED_INCIDENTS_MAX) {
    const limit = search.limit - findings.length;
    if (limit === 0) return { findings, isComplete: false };

    const ids = incidents.slice(start, start + SEARCHED_INCIDENTS_MAX).map(({ id }) => id);
    const condition = `incident in (${ids.join(",")})`;
    const page = await get<Findings>(query("/v1/findings", { ...search, condition, limit }), abort);
    findings.push(...page.findings);
    isComplete &&= page.complete && !page.next_cursor;
  }
  return { findings, isComplete };
}
