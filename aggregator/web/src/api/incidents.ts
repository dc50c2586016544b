/** Incident display helpers and finding lookup. */
import { sanitize } from "../format";
import { PRIORITIES, shortRuleName } from "./alerts";
import { get, query } from "./client";
import type { Classification, Finding, Findings, Incident } from "./types";

/** Verdict labels, worded to follow "resolved as". */
export const VERDICTS: Record<Classification, string> = {
  true_positive: "attack",
  benign: "expected",
  false_positive: "false positive",
};

export const EXPIRED_EXPLANATION =
  "An expired incident was removed from the queue without triage because its sender exceeded the incident quota.";

/** Returns whether an incident has left the queue. */
export function isClosed({ status }: Pick<Incident, "status">): boolean {
  return status === "resolved" || status === "expired";
}

/** Returns whether an incident is open but not queued because its priority is below warning. */
export function isBelowTriageThreshold({ status, priority }: Incident): boolean {
  return status === "open" && PRIORITIES.indexOf(priority) > PRIORITIES.indexOf("Warning");
}

/** Formats a status and verdict, such as `open` or `resolved as attack`. */
export function statusText(status: string, classification: Classification | null): string {
  return classification ? `${status} as ${VERDICTS[classification]}` : status;
}

/** Lists an incident's rules on one line, in the order they first fired. */
export function ruleChain({ rules }: Pick<Incident, "rules">): string {
  return rules.map(({ name }) => sanitize(shortRuleName(name))).join(" › ");
}

/** The maximum number of incidents per search, to keep the URL short enough for proxies. */
const BATCH_SIZE_MAX = 80;

/**
 * Fetches up to `search.limit` findings for the incidents. `isComplete` is false if the results
 * were truncated or part of the history wasn't searched.
 */
export async function fetchFindings(
  incidents: { id: string }[],
  search: { limit: number; rule?: string },
  abort?: AbortSignal,
): Promise<{ findings: Finding[]; isComplete: boolean }> {
  const findings: Finding[] = [];
  let isComplete = true;

  for (let start = 0; start < incidents.length; start += BATCH_SIZE_MAX) {
    const limit = search.limit - findings.length;
    if (limit === 0) return { findings, isComplete: false };

    const ids = incidents.slice(start, start + BATCH_SIZE_MAX).map(({ id }) => id);
    const condition = `incident in (${ids.join(",")})`;
    const page = await get<Findings>(query("/v1/findings", { ...search, condition, limit }), abort);
    findings.push(...page.findings);
    isComplete &&= page.complete && !page.next_cursor;
  }
  return { findings, isComplete };
}
