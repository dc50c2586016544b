/** A typical day's alerts, used as fixtures for page tests and screenshots. */
import type { TestAlert } from "./session";

/** Priority, rule, host, namespace and pod, command, tactic, and number of alerts. */
const FINDINGS: [string, string, string, string, string, string, number][] = [
  [
    "Critical",
    "New binary executed in a container",
    "web-3",
    "shop/checkout",
    "/tmp/.x/kworkerd -t 2",
    "execution",
    1,
  ],
  [
    "Error",
    "Connection to a mining pool port",
    "web-3",
    "shop/checkout",
    "/tmp/.x/kworkerd -t 2",
    "impact",
    6,
  ],
  [
    "Error",
    "System binary removed or renamed",
    "build-7",
    "",
    "mv /usr/bin/ld /usr/bin/ld.orig",
    "persistence",
    5,
  ],
  [
    "Warning",
    "Unexpected outbound connection",
    "web-3",
    "shop/checkout",
    "/tmp/.x/kworkerd -t 2",
    "exfiltration",
    41,
  ],
  [
    "Warning",
    "File under /etc modified",
    "edge-2",
    "",
    "vim /etc/nginx/conf.d/limits.conf",
    "persistence",
    4,
  ],
  ["Warning", "Process traced with ptrace", "db-2", "", "gdb -p 1881", "credential_access", 1],
  [
    "Notice",
    "Interactive shell in a container",
    "db-1",
    "payments/ledger",
    "bash",
    "execution",
    19,
  ],
  ["Notice", "Scheduled job changed", "build-7", "", "crontab /tmp/crontab.Xk2a", "persistence", 2],
  [
    "Notice",
    "Network reconnaissance tool started",
    "jump-1",
    "",
    "nmap -sT 10.20.0.0/24",
    "discovery",
    2,
  ],
  [
    "Notice",
    "Privileged container started",
    "web-5",
    "kube-system/node-probe",
    "runc init",
    "execution",
    42,
  ],
  [
    "Notice",
    "Interpreter listening on an unusual port",
    "ci-4",
    "ci/render",
    "python3 -m http.server",
    "execution",
    17,
  ],
  [
    "Informational",
    "Payload decoded in a container",
    "ci-4",
    "ci/render",
    "base64 -d tpl.b64",
    "defense_evasion",
    60,
  ],
];

/** 200 alerts across 12 findings. */
export const DAY_ALERTS: TestAlert[] = FINDINGS.flatMap(
  ([priority, rule, hostname, pod, command, tactic, count]) => {
    const [namespace = "", name = ""] = pod.split("/");
    const podFields: Record<string, string> = pod
      ? { "k8s.ns.name": namespace, "k8s.pod.name": name, "container.name": name }
      : {};
    const program = command.split(" ")[0]?.split("/").pop() ?? "";
    const fields = {
      "proc.cmdline": command,
      "proc.name": program,
      "proc.pname": "bash",
      "user.name": "root",
      ...podFields,
    };
    return Array.from({ length: count }, () => ({
      priority,
      rule,
      hostname,
      fields,
      tags: [`mitre_${tactic}`],
    }));
  },
);
