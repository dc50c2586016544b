"""Runs work, intrusions and restarts in a three-member lab, then checks for losses and leaks.

README.md describes the steps and the checks.
"""

import argparse
import shutil
import sys
import time
import traceback
from collections import Counter, defaultdict
from functools import partial

from driver import HERE, start_lab
from soak_checks import CHECKS, check_agent_balance, check_levels_off
from soak_cluster import Usage
from soak_steps import Soak

OUTPUT = HERE.parents[1] / "target/soak"
STEP_SECONDS_MIN = 10
SETTLE_SECONDS = 60


def eventually(check):
    """Retries a check, because counters and receivers disagree while an alert is in flight."""
    deadline = time.monotonic() + SETTLE_SECONDS
    while True:
        try:
            return check()
        except AssertionError:
            if time.monotonic() > deadline:
                raise
            time.sleep(3)


def run_steps(soak, minutes):
    counts, failures, usage = Counter(), Counter(), defaultdict(list)
    steps = soak.steps()
    # Later helpers come and go. If they piled up, so would the agent's descriptors for them.
    steady_pids = {
        process.name: process.pids() for process in (soak.steady_member, soak.steady_agent)
    }
    start = time.monotonic()

    while (elapsed := time.monotonic() - start) < 60 * minutes:
        kind, step = next(steps)
        counts[kind] += 1
        try:
            step()
            # A restart resets an agent's counters, so check them as the run goes.
            for agent in soak.restartable_agents:
                eventually(partial(check_agent_balance, agent))
        except Exception:
            failures[kind] += 1
            print(traceback.format_exc(), flush=True)

        time.sleep(max(0, start + elapsed + STEP_SECONDS_MIN - time.monotonic()))
        for name, pids in steady_pids.items():
            usage[name].append(Usage.of(pids))
        latest = "  ".join(f"{name} {samples[-1]}" for name, samples in usage.items())
        print(f"{elapsed:4.0f} s  {soak.step_number:3} {kind:20}  {latest}", flush=True)

    return counts, failures, usage


def check_steps(counts, failures):
    assert not failures, f"failed steps: {dict(failures)}"
    return ", ".join(f"{count} {kind}" for kind, count in sorted(counts.items()))


def report(name, check):
    try:
        print(f"PASS {name:19} {check()}", flush=True)
        return True
    except Exception as error:
        print(f"FAIL {name:19} {type(error).__name__}: {error}", flush=True)
        return False


def save_evidence(soak):
    shutil.rmtree(OUTPUT, ignore_errors=True)
    shutil.copytree(soak.lab.directory / "log", OUTPUT)
    shutil.copy(soak.lab.directory / "received.jsonl", OUTPUT)
    for agent in soak.agents:
        (OUTPUT / f"agent-{agent.name}.log").write_text(agent.log())
    (OUTPUT / "alerts.jsonl").write_text(soak.lab.run("alerts"))
    print(f"The logs and alerts are in {OUTPUT}.")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=float, default=120)
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()

    with start_lab(
        TIERCEL_LAB_MEMBERS="3", TIERCEL_LAB_ROUTING=str(HERE / "soak-routing.yaml")
    ) as lab:
        soak = Soak(lab, options.seed)
        try:
            counts, failures, usage = run_steps(soak, options.minutes)
            results = [report("steps", partial(check_steps, counts, failures))]
            results += [
                report(name, partial(eventually, partial(check, soak)))
                for name, check in CHECKS.items()
            ]
            results += [
                report(f"{name} usage", partial(check_levels_off, usage[name])) for name in usage
            ]
        finally:
            save_evidence(soak)
    sys.exit(0 if all(results) else 1)


if __name__ == "__main__":
    main()
