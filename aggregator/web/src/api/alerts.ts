/** Helpers for reading alert fields, summarizing alerts and building silence matchers. */
import { equals } from "../condition";
import type { Alert } from "./types";

export const PRIORITIES = [
  "Emergency",
  "Alert",
  "Critical",
  "Error",
  "Warning",
  "Notice",
  "Informational",
  "Debug",
];

/** The priorities that the UI counts as critical. */
export const CRITICAL_PRIORITIES = ["Critical", "Alert", "Emergency"];

/** Returns an alert's output field as a string, or "" if the field is missing. */
export function field(alert: Alert | null | undefined, name: string): string {
  const value = alert?.output_fields[name];
  return value === null || value === undefined ? "" : String(value);
}

/** Returns the value of the first field that is neither empty nor Falco's `<NA>`. */
export function firstField(alert: Alert | null | undefined, ...names: string[]): string {
  return names.map((name) => field(alert, name)).find((value) => value && value !== "<NA>") ?? "";
}

/** The field that lists a correlation's steps, each as a timestamp and an event description. */
export const STEPS_FIELD = "correlation.steps";

/**
 * Parses a correlation alert's steps, or returns an empty array for other alerts. Any sender can
 * set the field, so it may be malformed.
 */
export function correlationSteps(alert: Alert): { time: string; event: string }[] {
  const steps: unknown = alert.output_fields[STEPS_FIELD];
  return (Array.isArray(steps) ? steps : []).map(String).map((step) => {
    const [time = "", ...words] = step.split(" ");
    return Number.isNaN(Date.parse(time))
      ? { time: alert.time, event: step }
      : { time, event: words.join(" ") };
  });
}

/** For a correlation of alerts, returns the rules that raised them. */
export function combinedRules(alert: Alert): string[] {
  return correlationSteps(alert)
    .map((_, index) => field(alert, `step${index + 1}.alert.rule`))
    .filter(Boolean);
}

/** Returns `namespace/workload` for a pod alert, or the hostname otherwise. */
export function resourceName(alert: Alert): string {
  const namespace = field(alert, "k8s.ns.name");
  const pod = field(alert, "k8s.pod.name");
  return namespace && pod ? `${namespace}/${workloadName(pod)}` : alert.hostname;
}

/** Strips the generated suffixes that Kubernetes appends to a workload's pod names. */
function workloadName(pod: string): string {
  return pod
    .replace(/-[a-f0-9]{7,10}-[a-z0-9]{5}$/, "")
    .replace(/-(?=[a-z0-9]*\d)[a-z0-9]{5}$/, "");
}

/**
 * Summarizes an alert as `command → file`, or `program → address` for a connection. Returns only
 * the command if it already contains the file or address. Without any of those, returns the rules
 * that an escalation combines, or else the alert's output.
 */
export function describeActivity(alert: Alert | null | undefined): string {
  if (!alert) return "";

  const command = field(alert, "proc.cmdline") || field(alert, "proc.name");
  const file = firstField(
    alert,
    "fs.path.written",
    "fs.path.removed",
    "fd.name",
    "fs.path.name",
    "fd.sip",
  );

  if (!command && !file) {
    const combined = combinedRules(alert).join(" + ");
    if (combined) return combined;

    const [, text = ""] = alert.output.split(`${alert.rule} | `);
    return (text || alert.output).slice(0, 200);
  }

  if (!file || command.includes(file)) return command;
  if (field(alert, "fd.type").startsWith("ipv") || file.includes("->")) {
    return `${field(alert, "proc.name") || command} → ${file.split("->").pop()}`;
  }
  return command ? `${command} → ${file}` : file;
}

/** Returns the notified receivers, or the reason the alert was suppressed. */
export function describeOutcome(alert: Alert): string {
  const { outcome } = alert;
  return outcome.kind === "notified"
    ? outcome.receivers.join(", ")
    : outcome.kind.replaceAll("_", " ");
}

/** The fields that distinguish origins on the same host. */
const ORIGIN_FIELDS = ["origin.kind", "origin.user", "origin.address", "origin.name"];

/**
 * Returns silence matchers for the alert's rule, resource, origin and program. The resource is
 * matched by Kubernetes namespace if available, or else by host and container.
 */
export function silenceMatchers(alert: Alert): string[] {
  const namespace = firstField(alert, "k8s.ns.name");
  const container = firstField(alert, "container.name");
  const resource = namespace
    ? { "k8s.ns.name": namespace }
    : { hostname: alert.hostname, "container.name": container === "host" ? "" : container };
  const origin = Object.fromEntries(ORIGIN_FIELDS.map((name) => [name, field(alert, name)]));

  const values = {
    rule: alert.rule,
    ...resource,
    ...origin,
    "proc.name": field(alert, "proc.name"),
  };
  return Object.entries(values).flatMap(([name, value]) => (value ? [equals(name, value)] : []));
}

/** Returns the CSS class that sets a priority's colors. */
export function priorityClass(priority: string): string {
  return priority.toLowerCase();
}

/** Strips suffixes such as "in container", which are clear from context. */
export function shortRuleName(rule: string): string {
  return rule.replace(/ (by (an? )?unexpected .*|(in|from) (a )?container)$/i, "");
}
