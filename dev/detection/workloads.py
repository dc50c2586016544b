"""Runs ordinary work with real tools, and checks that the default rules stay quiet.

    workloads.py [--only NAME...] [--verbose]

Each script in `workloads` runs in a machine of its own, under two agents. The first has the default
rules alone, and must raise no error or worse. It has a dry-run policy for each critical rule, which
must never apply. The second also has `declarations.yaml`, and must raise no warning or worse.
README.md describes the functions that a script defines.
"""

import argparse
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import yaml
from machine import HERE, REPOSITORY, RuleSet, boot

MIRROR = REPOSITORY / ".tools/images/detection/var/cache/mirror"
PRIORITIES = ["Emergency", "Alert", "Critical", "Error", "Warning", "Notice", "Informational", "Debug"]


def policies_for_critical_rules():
    policies = []
    for file in sorted((REPOSITORY / "detection/rules").glob("[0-9]*.yaml")):
        for item in yaml.safe_load(file.read_text()):
            if item.get("priority") == "CRITICAL" and item.get("enabled", True):
                policies.append({"rule": item.get("rule") or item["correlation"], "do": ["kill"]})
    return policies


UNDECLARED = RuleSet("undeclared", True, policies=policies_for_critical_rules())
DECLARED = RuleSet("declared", True, [HERE / "declarations.yaml"])


def at_least(priority, alerts):
    severe = PRIORITIES[: PRIORITIES.index(priority) + 1]
    return [alert for alert in alerts if alert["priority"] in severe]


def run(script, rule_sets):
    """Runs a workload. Returns its alerts for each set of rules, and what has gone wrong."""
    with boot("detection", MIRROR) as machine:
        machine.write("/srv/workload", (HERE / "functions.sh").read_text() + script.read_text())
        machine.must_run(". /srv/workload; prepare")

        machine.start_agents(rule_sets)
        result = machine.log_in("bash -ec '. /srv/workload; work'")
        alerts = machine.stop_agents()

        problems = []
        if result.returncode != 0:
            problems.append(f"the work has failed: {result.stdout[-1500:]}")
        if at_least("Error", alerts[UNDECLARED.name]):
            problems.append("errors without declarations")
        if any(alert["source"] == "response" for alert in alerts[UNDECLARED.name]):
            problems.append("a policy for a critical rule has matched")
        if at_least("Warning", alerts.get(DECLARED.name, [])):
            problems.append("warnings in spite of the declarations")
        if DECLARED in rule_sets:
            problems += intrude(machine)
    return alerts, problems


def intrude(machine):
    """Runs the intrusion of a workload, if it has one. Returns the alerts that are missing."""
    expected = machine.run('. /srv/workload; printf "%s\\n" "${reported[@]}"').stdout.splitlines()
    if not any(expected):
        return []

    machine.must_run("rm -f /run/agent-*/alerts")
    machine.start_agents([DECLARED])
    output = machine.log_in("bash -c '. /srv/workload; intrude'").stdout
    rules = {alert["rule"] for alert in machine.stop_agents()[DECLARED.name]}
    return [
        f"the intruder has not raised `{rule}`, but {sorted(rules)}: {output[-500:]}"
        for rule in expected
        if rule not in rules
    ]


def print_alerts(name, alerts, is_verbose):
    for (priority, rule), count in Counter((it["priority"], it["rule"]) for it in alerts).items():
        print(f"    {name}: {count} x {priority}: {rule}")
        examples = [alert["output"] for alert in alerts if alert["rule"] == rule]
        for output in examples[: 3 if is_verbose else 0]:
            print(f"        {output.partition(' | ')[2][:420]}")


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--only", nargs="+", metavar="NAME")
    parser.add_argument("--verbose", action="store_true", help="print examples of the alerts")
    options = parser.parse_args()

    scripts = sorted((HERE / "workloads").glob("*.sh"))
    scripts = [script for script in scripts if not options.only or script.stem in options.only]
    if not scripts:
        sys.exit("there is no such workload")

    failed = []
    with ThreadPoolExecutor(max_workers=3) as pool:
        results = pool.map(lambda script: run(script, [UNDECLARED, DECLARED]), scripts)
        for script, (alerts, problems) in zip(scripts, results):
            print(f"{script.stem}: {'; '.join(problems) or 'passed'}", flush=True)
            for name in alerts:
                print_alerts(name, alerts[name], options.verbose)
            if problems:
                failed.append(script.stem)

    print(f"{len(scripts) - len(failed)} of {len(scripts)} workloads have passed")
    if failed:
        sys.exit(f"failed: {' '.join(failed)}")


main()
