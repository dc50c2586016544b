"""Runs benign workloads on disposable hosts and checks that the built-in rules stay quiet.

README.md describes the checks and how to write a workload.
"""

import argparse
import os
import re
import signal
import sys
import time
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timezone
from pathlib import Path

import yaml
from host import HERE, REPOSITORY, RuleSet, boot, is_detection

IMAGES = (REPOSITORY / ".tools/images").resolve()
LIMIT_RULE = "Tiercel internal: capture limit reached"
PRIORITIES = [
    "Debug",
    "Informational",
    "Notice",
    "Warning",
    "Error",
    "Critical",
    "Alert",
    "Emergency",
]

# `make test-integration` runs these workloads in the small `detection-quick` image.
QUICK_WORKLOADS = (
    "backup build-c build-image configure keys postgresql-backup version-control web-python".split()
)

# A copy of `true` named like a cryptominer. Its alert proves that a quiet agent was still working.
CONTROL_PROGRAM = "/srv/xmrig"
CONTROL_RULE = "Cryptocurrency miner started"

# Some workloads start containers, or use the launcher to boot a nested host.
NESTING_OPTIONS = [
    "--system-call-filter=@keyring",
    f"--bind-ro={REPOSITORY}/dev:/mnt/dev",
    f"--bind-ro={IMAGES}:/mnt/.tools/images",
]
# Force cgroup v2. With v1, container runtimes would find the controllers mounted read-only.
os.environ["SYSTEMD_NSPAWN_UNIFIED_HIERARCHY"] = "1"


def policies_for_critical_rules():
    policies = []
    for file in sorted((REPOSITORY / "detection/rules").glob("[0-9]*.yaml")):
        for item in yaml.safe_load(file.read_text()):
            if item.get("priority") == "CRITICAL" and item.get("enabled", True):
                policies.append({"rule": item.get("rule") or item["correlation"], "do": ["kill"]})
    return policies


# The built-in rules without and with declarations.yaml, which declares trusted automation.
UNDECLARED = RuleSet("undeclared", True, policies=policies_for_critical_rules())
DECLARED = RuleSet("declared", True, [HERE / "declarations.yaml"])


class Workload:
    """A script in the `workloads` directory, and its results."""

    def __init__(self, file):
        self.name = file.stem
        self.path = f"/srv/workloads/{self.name}"
        self.script = (HERE / "functions.sh").read_text() + file.read_text()

        # Parse the script instead of sourcing it: it must never run outside a test host.
        settings = dict(re.findall(r"^(repeatable|tolerated|alerts_max)=(\w+)$", self.script, re.M))
        self.is_repeatable = settings["repeatable"] == "yes"
        self.alerts_max = float(settings.get("alerts_max", "inf"))
        self.tolerated = settings.get("tolerated")
        if self.tolerated not in (None, "Notice", "Warning"):
            sys.exit(f"{file}: `tolerated` must be Notice or Warning")

        self.runs = 0
        self.alerts = defaultdict(list)
        self.problems = []


def run_on_one_host(workloads, options):
    rule_sets = [UNDECLARED]
    if any(workload.tolerated == "Warning" for workload in workloads):
        rule_sets.append(DECLARED)
    if options.rules:
        rule_sets.append(RuleSet("custom", False, options.rules))

    image = "detection-quick" if options.quick else "detection"
    with boot(image, IMAGES / image / "var/cache/mirror", NESTING_OPTIONS) as host:
        host.must_run(f"cp /usr/bin/true {CONTROL_PROGRAM}")
        for workload in workloads:
            host.write(workload.path, workload.script)
            host.must_run(f". {workload.path}; prepare")

        host.start_agents(rule_sets)
        starts = run_workloads(host, workloads, options.minutes)
        collect_alerts(host, starts)

        for workload in workloads:
            workload.problems += check_alerts(workload)
            workload.problems += check_attack(host, workload)
    return workloads


def run_workloads(host, workloads, minutes):
    """Runs the workloads in turn, looping for `minutes` if they are all repeatable and none fails.

    Returns a (start time, workload) pair for each run.
    """
    deadline = time.monotonic() + minutes * 60
    starts = []
    while True:
        for workload in workloads:
            starts.append((now(), workload))
            result = host.run_over_ssh(f"bash -ec '. {workload.path}; run_work'")
            workload.runs += 1
            if result.returncode != 0:
                workload.problems.append(
                    f"exit status {result.returncode}: {result.stdout[-1500:]}"
                )

        can_repeat = all(workload.is_repeatable and not workload.problems for workload in workloads)
        if not can_repeat or time.monotonic() >= deadline:
            return starts


def collect_alerts(host, starts):
    """Stops the agents, and assigns each alert to the workload that was running at the time."""
    end = now()
    host.must_run(CONTROL_PROGRAM)
    alerts = host.stop_agents()

    for rule_set in host.rule_sets:
        rules = {alert["rule"] for alert in alerts[rule_set.name]}
        if rule_set.has_builtin_rules and CONTROL_RULE not in rules:
            raise RuntimeError(f"the {rule_set.name} agent did not report {CONTROL_PROGRAM}")

        for alert in alerts[rule_set.name]:
            is_control = Path(CONTROL_PROGRAM).name in str(alert)
            is_shutdown = alert["time"] > end and not is_detection(alert)
            is_routine_limit = alert["rule"] == LIMIT_RULE and alert["priority"] == "Informational"
            if is_control or is_shutdown or is_routine_limit:
                continue
            candidates = (
                workload for start, workload in reversed(starts) if start <= alert["time"]
            )
            next(candidates, starts[0][1]).alerts[rule_set.name].append(alert)


def now():
    """Returns the time as a string that can be compared with an alert's `time`."""
    return datetime.now(timezone.utc).strftime("%Y-%m-%dT%H:%M:%S.%f")


def check_alerts(workload):
    undeclared = workload.alerts[UNDECLARED.name]
    if any_above(workload.tolerated, undeclared):
        yield f"alerts above {workload.tolerated}" if workload.tolerated else "unexpected alerts"
    if len(undeclared) > workload.alerts_max * workload.runs:
        yield "more alerts than `alerts_max`"
    if any(alert["source"] == "response" for alert in undeclared):
        yield "a response policy matched"
    if any_above("Notice", workload.alerts[DECLARED.name]):
        yield "warnings despite the declarations"


def any_above(priority, alerts):
    """Returns whether any alert exceeds `priority`. Every alert exceeds `None`."""
    tolerated = PRIORITIES[: PRIORITIES.index(priority) + 1] if priority else []
    return any(alert["priority"] not in tolerated for alert in alerts)


def check_attack(host, workload):
    """Runs a workload's attack, if it has one. Returns a problem for each missing alert."""
    expected = host.run(
        f'. {workload.path}; printf "%s\\n" "${{expected_rules[@]}}"'
    ).stdout.splitlines()
    if not any(expected):
        return []

    host.must_run("rm -f /run/agent-*/alerts")
    host.start_agents([DECLARED])
    output = host.run_over_ssh(f"bash -c '. {workload.path}; attack'").stdout
    rules = {alert["rule"] for alert in host.stop_agents()[DECLARED.name]}
    return [
        f"the attack triggered {sorted(rules)} instead of `{rule}`: {output[-500:]}"
        for rule in expected
        if rule not in rules
    ]


def print_result(workload, is_verbose):
    runs = f" ({workload.runs} runs)" if workload.runs > 1 else ""
    print(f"{workload.name}{runs}: {'; '.join(workload.problems) or 'passed'}")

    for name, alerts in workload.alerts.items():
        counts = Counter((alert["priority"], alert["rule"]) for alert in alerts)
        for (priority, rule), count in counts.items():
            print(f"    {name}: {count} x {priority}: {rule}")
            examples = [alert["output"] for alert in alerts if alert["rule"] == rule]
            for output in examples[: 3 if is_verbose or workload.problems else 0]:
                print(f"        {output[:600]}")
    sys.stdout.flush()


def main():
    files = {file.stem: file for file in sorted((HERE / "workloads").glob("*.sh"))}

    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    subset = parser.add_mutually_exclusive_group()
    subset.add_argument(
        "--only", nargs="+", choices=files, metavar="NAME", help="run these workloads"
    )
    subset.add_argument("--quick", action="store_true", help="run the subset that CI runs")
    parser.add_argument(
        "--minutes", type=int, default=0, help="loop repeatable workloads for this long"
    )
    parser.add_argument(
        "--rules", nargs="+", type=Path, metavar="FILE", help="also count these rules' alerts"
    )
    parser.add_argument("--verbose", action="store_true", help="print examples of tolerated alerts")
    options = parser.parse_args()

    names = QUICK_WORKLOADS if options.quick else options.only or files
    workloads = [Workload(files[name]) for name in names]
    groups = [[workload for workload in workloads if workload.is_repeatable]]
    groups += [[workload] for workload in workloads if not workload.is_repeatable]

    # Exit cleanly on SIGTERM. The signal's default action would leave the hosts running.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    with ThreadPoolExecutor(max_workers=3) as pool:
        for group in pool.map(lambda group: run_on_one_host(group, options), filter(None, groups)):
            for workload in group:
                print_result(workload, options.verbose)

    failed = [workload.name for workload in workloads if workload.problems]
    print(f"{len(workloads) - len(failed)} of {len(workloads)} workloads passed")
    if failed:
        sys.exit(f"failed: {' '.join(failed)}")


if __name__ == "__main__":
    main()
