/** Incident display helpers and finding lookup. */
import { plural, sanitize } from "../format";
import { PRIORITIES } from "./alerts";
import { get, query } from "./client";
import type { Classification, Effect, Finding, Findings, Incident } from "./types";

/** Verdict labels, worded to follow "resolved as". */
export const VERDICTS: Record<Classification, string> = {
  true_positive: "attack",
  benign: "not an attack",
  false_positive: "false positive",
};

export const ORIGIN_LABELS: Record<Incident["origin"]["kind"], string> = {
  login: "Login",
  job: "Scheduled job",
  service: "Service",
  workload: "Kubernetes workload",
  exec: "Exec session",
  container: "Container",
  kubernetes_user: "Kubernetes user",
  cloud_user: "Cloud user",
  host: "No known login, job or service",
  component: "Tiercel component",
  overflow: "Various",
};

export const EFFECT_LABELS: Record<Effect["kind"], string> = {
  entry_point: "Entry point",
  login: "SSH login",
  address: "Address",
  service: "Local service",
  secret: "Secret",
  key: "SSH key",
  job: "Job",
  unit: "Unit",
  account: "Account",
  startup: "Startup",
  program: "Program",
  config: "Config",
  file: "File",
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

/** Names an incident's most severe rule, and counts the others. */
export function describeRules({ rules, priority }: Pick<Incident, "rules" | "priority">): string {
  const name = sanitize((rules.find((rule) => rule.priority === priority) ?? rules[0])?.name ?? "");
  return rules.length > 1 ? `${name}, and ${plural(rules.length - 1, "more rule")}` : name;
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
