"""Runs the reviewed Atomic Red Team tests and scores each rule set.

    atomics.py CHECKOUT [--only ID...] [--falco-rules DIRECTORY] [--verbose]

`atomics.yaml` lists the tests. Each runs on its own test host, in a root SSH session.
"""

import argparse
import hashlib
import re
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import yaml
from host import HERE, RuleSet, boot, combined_rules, is_detection, notifies

# Only the tests at this commit have been reviewed. Any other commit could run arbitrary code.
COMMIT = "9f85cf3e54b0cbdd6c702375c555273913eff442"

FALCO_FILES = ["falco_rules.yaml", "falco-incubating_rules.yaml", "falco-sandbox_rules.yaml"]


@dataclass
class Outcome:
    test: dict
    has_effect: bool
    output: str
    alerts: dict

    def detections(self, rule_set):
        return [
            alert
            for alert in self.alerts[rule_set.name]
            if is_detection(alert) and not is_login_noise(alert)
        ]

    def matched_rules(self, rule_set):
        return sorted({alert["rule"] for alert in self.detections(rule_set)})

    def is_relevant(self, alert):
        """Returns whether an alert reports the technique itself rather than a side effect."""
        return any(
            rule in self.test.get("relevant_rules", [])
            for rule in [alert["rule"], *combined_rules(alert)]
        )

    def is_detected(self, rule_set):
        return any(map(self.is_relevant, self.detections(rule_set)))

    def is_notified(self, rule_set):
        return any(
            self.is_relevant(alert) and notifies(alert) for alert in self.detections(rule_set)
        )

    def verdict(self, rule_set):
        if self.is_notified(rule_set):
            return "NOTIFIED"
        if self.is_detected(rule_set):
            return "detected"
        return "other" if self.detections(rule_set) else "-"


def is_login_noise(alert):
    """Returns whether an alert was caused by the harness's SSH login rather than the test."""
    program = alert["output_fields"].get("proc.exepath") or ""
    return program.startswith(("/usr/lib/openssh/", "/usr/sbin/sshd", "/usr/lib/systemd/systemd-"))


def is_in_development_set(test_id):
    """Half of the tests are for rule development. The rest are held out to detect overfitting."""
    return hashlib.sha256(test_id.encode()).digest()[-1] % 2 == 0


def render_script(test, atomics):
    """Returns a test's shell and commands, with its arguments substituted."""
    technique, number = test["id"].split("#")
    text = (atomics / technique / f"{technique}.yaml").read_text()
    definition = yaml.safe_load(text)["atomic_tests"][int(number) - 1]

    defaults = definition.get("input_arguments", {})
    arguments = {name: argument["default"] for name, argument in defaults.items()}
    arguments |= test.get("arguments", {})

    executor = definition["executor"]
    commands = re.sub(r"#\{(\w+)\}", lambda match: str(arguments[match[1]]), executor["command"])
    commands = re.sub(r"\$?PathToAtomicsFolder", "/srv/atomics", commands)
    return test.get("shell", executor["name"]), commands


def run(test, atomics, rule_sets):
    if not is_in_development_set(test["id"]):
        raise RuntimeError(f"{test['id']} is in the holdout set")
    shell, commands = render_script(test, atomics)
    technique = test["id"].split("#")[0]

    with boot("detection", atomics, [f"--bind-ro={atomics}:/mnt"]) as host:
        host.write("/srv/test", commands)
        host.must_run(f"mkdir /srv/atomics; cp -r /mnt/{technique} /srv/atomics")
        host.must_run(test.get("prepare", "true"))

        host.start_agents(rule_sets)
        output = host.run_over_ssh(f"{shell} /srv/test; sleep 0.3").stdout
        alerts = host.stop_agents()

        requests = host.directory / "requests"
        host.write("/run/requests", requests.read_text() if requests.exists() else "")
        has_effect = host.run(test["effect"]).returncode == 0
    return Outcome(test, has_effect, output, alerts)


def print_outcome(outcome, rule_sets, is_verbose):
    verdicts = map(outcome.verdict, rule_sets)
    label = outcome.test["label"] if outcome.has_effect else "NO EFFECT"
    print(
        f"{outcome.test['id']:14} {label:15}",
        *(f"{verdict:14}" for verdict in verdicts),
        flush=True,
    )
    if is_verbose:
        for rule_set in filter(outcome.matched_rules, rule_sets):
            print(f"    {rule_set.name}: {'; '.join(outcome.matched_rules(rule_set))}")
    if not outcome.has_effect:
        print("    " + outcome.output[-600:].strip().replace("\n", "\n    "))


def print_scores(outcomes, rule_sets):
    attacks = [outcome for outcome in outcomes if outcome.test["label"] == "alert"]
    benign_looking = [outcome for outcome in outcomes if outcome.test["label"] != "alert"]

    for rule_set in rule_sets:
        notified = [outcome for outcome in attacks if outcome.is_notified(rule_set)]
        quiet = [
            outcome.test["id"] for outcome in attacks if outcome.verdict(rule_set) == "detected"
        ]
        missed = [outcome.test["id"] for outcome in attacks if not outcome.is_detected(rule_set)]
        reported = [
            outcome.test["id"] for outcome in benign_looking if outcome.matched_rules(rule_set)
        ]
        print(f"\n{rule_set.name}")
        print(f"  notifies a person of {len(notified)} of {len(attacks)} attacks")
        print(f"  detects {len(quiet)} more without notifying: {' '.join(quiet)}")
        print(f"  misses: {' '.join(missed)}")
        print(
            f"  reports {len(reported)} of {len(benign_looking)} benign-looking tests: "
            f"{' '.join(reported)}"
        )


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("checkout", type=Path)
    parser.add_argument("--only", nargs="+", metavar="ID")
    parser.add_argument("--falco-rules", type=Path, metavar="DIRECTORY")
    parser.add_argument("--verbose", action="store_true", help="print the rules that matched")
    options = parser.parse_args()

    git = ["git", "-C", options.checkout, "rev-parse", "HEAD"]
    if subprocess.run(git, capture_output=True, text=True).stdout.strip() != COMMIT:
        sys.exit(f"{options.checkout} must be an Atomic Red Team checkout at commit {COMMIT}")
    atomics = options.checkout.resolve() / "atomics"

    rule_sets = [RuleSet("built-in", True)]
    if options.falco_rules:
        files = [options.falco_rules / name for name in FALCO_FILES]
        rule_sets += [RuleSet("falco-stable", False, files[:1]), RuleSet("falco-all", False, files)]

    tests = yaml.safe_load((HERE / "atomics.yaml").read_text())
    tests = [test for test in tests if not options.only or test["id"] in options.only]
    if not tests:
        sys.exit("no matching tests in atomics.yaml")

    print(f"{'test':14} {'label':15}", *(f"{rule_set.name:14}" for rule_set in rule_sets))
    outcomes = []
    with ThreadPoolExecutor(max_workers=3) as pool:
        for outcome in pool.map(lambda test: run(test, atomics, rule_sets), tests):
            print_outcome(outcome, rule_sets, options.verbose)
            outcomes.append(outcome)

    print_scores([outcome for outcome in outcomes if outcome.has_effect], rule_sets)
    if not all(outcome.has_effect for outcome in outcomes):
        sys.exit("some tests had no effect and were not scored")


main()
