/** What lists show of an alert: where it happened, and what was done. */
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

/** Returns an output field of an alert as text, or "" if the field is missing. */
export function field(alert: Alert | null | undefined, name: string): string {
  const value = alert?.output_fields[name];
  return value === null || value === undefined ? "" : String(value);
}

/** Returns the first value of the named fields that is not empty and not Falco's `<NA>`. */
export function knownField(alert: Alert | null | undefined, ...names: string[]): string {
  return names.map((name) => field(alert, name)).find((value) => value && value !== "<NA>") ?? "";
}

/** The field in which a correlation lists its steps, each as a time and a description of the event. */
export const STEPS = "correlation.steps";

/**
 * Returns the steps of a correlation's alert, or none for the alert of an ordinary rule. Any sender
 * can set the field, so its value may have any form.
 */
export function stepsOf(alert: Alert): { time: string; event: string }[] {
  const steps: unknown = alert.output_fields[STEPS];
  return (Array.isArray(steps) ? steps : []).map(String).map((step) => {
    const [time = "", ...words] = step.split(" ");
    return Number.isNaN(Date.parse(time))
      ? { time: alert.time, event: step }
      : { time, event: words.join(" ") };
  });
}

/** Returns `namespace/workload` for an alert from a pod, and otherwise the name of the host. */
export function resourceOf(alert: Alert): string {
  const namespace = field(alert, "k8s.ns.name");
  const pod = field(alert, "k8s.pod.name");
  return namespace && pod ? `${namespace}/${workloadOf(pod)}` : alert.hostname;
}

/** Removes the hashes that a ReplicaSet adds to the names of its pods. */
function workloadOf(pod: string): string {
  return pod
    .replace(/-[a-f0-9]{7,10}-[a-z0-9]{5}$/, "")
    .replace(/-(?=[a-z0-9]*\d)[a-z0-9]{5}$/, "");
}

/**
 * Describes in one line what happened: `command → file`, or `program → address` for a connection.
 * The file is left out if the command already names it.
 */
export function activityOf(alert: Alert | null | undefined): string {
  if (!alert) return "";

  const command = field(alert, "proc.cmdline") || field(alert, "proc.name");
  const file = knownField(
    alert,
    "fs.path.written",
    "fs.path.removed",
    "fd.name",
    "fs.path.name",
    "fd.sip",
  );

  if (!command && !file) {
    const [, text = ""] = alert.output.split(`${alert.rule} | `);
    return (text || alert.output).slice(0, 200);
  }

  if (!file || command.includes(file)) return command;
  if (field(alert, "fd.type").startsWith("ipv") || file.includes("->")) {
    return `${field(alert, "proc.name") || command} → ${file.split("->").pop()}`;
  }
  return command ? `${command} → ${file}` : file;
}

/** Returns the receivers that were notified of an alert, or the reason why none was. */
export function outcomeOf(alert: Alert): string {
  const { outcome } = alert;
  return outcome.kind === "notified"
    ? outcome.receivers.join(", ")
    : outcome.kind.replaceAll("_", " ");
}

/** The fields that tell the origins on one host apart. */
const ORIGIN_FIELDS = ["origin.kind", "origin.user", "origin.address", "origin.name"];

/**
 * Returns the matchers that silence alerts like this one: its rule, its place, its origin and its
 * program. The place is the Kubernetes namespace if there is one, and otherwise the host and the
 * container.
 */
export function silenceMatchers(alert: Alert): string[] {
  const namespace = knownField(alert, "k8s.ns.name");
  const container = knownField(alert, "container.name");
  const place = namespace
    ? { "k8s.ns.name": namespace }
    : { hostname: alert.hostname, "container.name": container === "host" ? "" : container };
  const origin = Object.fromEntries(ORIGIN_FIELDS.map((name) => [name, field(alert, name)]));

  const values = { rule: alert.rule, ...place, ...origin, "proc.name": field(alert, "proc.name") };
  return Object.entries(values).flatMap(([name, value]) => (value ? [equals(name, value)] : []));
}

/** Class for the colours of a priority. */
export function priorityClass(priority: string): string {
  return priority.toLowerCase();
}

/** Shortens the name of a rule by endings such as "in container", which the page shows anyway. */
export function labelOf(rule: string): string {
  return rule.replace(/ (by (an? )?unexpected .*|(in|from) (a )?container)$/i, "");
}
