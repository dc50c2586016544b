import type { HealthReport, Status } from "../../api/types";
import { plural } from "../../format";

/** Summarizes the cluster's health by its most serious problem. */
export function headline(report: HealthReport, status: Status | null): string {
  if (status && status.leader === null) return "The cluster has no leader";

  const unavailable = report.members.filter((member) => !member.reachable).length;
  if (unavailable > 0) return `${plural(unavailable, "member")} unavailable`;

  const behind = report.members.filter((member) => !member.up_to_date).length;
  if (behind > 0) return `${plural(behind, "member")} not up to date`;

  const warnings = report.warnings.length;
  if (warnings > 0) return `The cluster has ${plural(warnings, "warning")}`;

  const tolerated = report.voters - report.quorum;
  return tolerated === 0
    ? "The cluster is healthy but can't tolerate a member failure"
    : `The cluster is healthy and can tolerate ${plural(tolerated, "member failure")}`;
}
