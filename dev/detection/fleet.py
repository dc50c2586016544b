"""Runs an ordinary fleet for six simulated days, and counts the notifications that people get.

README.md describes the fleet and the method.
"""

import argparse
import json
import signal
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from host import (
    AGENT,
    GATEWAY,
    HERE,
    LAUNCHER,
    START_TIMEOUT_SECONDS,
    RuleSet,
    add_host,
    boot,
    must_run,
    run_with_timeout,
    wait_until,
)
from workloads import CONTROL_PROGRAM, IMAGES, NESTING_OPTIONS

# The scripts in `fleet` that each host runs unattended.
SCRIPTS = {
    "server": ["containers", "applications", "jobs", "pods"],
    "builder": ["ci", "jobs", "pods"],
}
HOST_OPTIONS = [
    *NESTING_OPTIONS,
    f"--bind-ro={IMAGES}/boto3/usr/lib/python3/dist-packages:/mnt/sdk",
]

DAY_SECONDS = 24 * 3600
# Longer than the aggregator holds findings for a reply.
BATCH_SECONDS = 6 * 60

# This service poses as a cryptominer on the last day, to prove that people can still be notified.
CONTROL_UNIT = "control"

# Only the receivers' bodies are customized, to tell what each message is about.
BODY = """{"key": {{ key }}, "is_reply": {% if thread %}true{% else %}false{% endif %},
  "rule": {{ rule }}, "priority": {{ priority }}, "tiercel": {{ tiercel }}}"""
CHAT_PATH = "/chat.postMessage"
PAGER_PATH = "/pager"


def run_until_success(command):
    deadline = time.monotonic() + START_TIMEOUT_SECONDS
    while (result := run_with_timeout(command)).returncode != 0:
        if time.monotonic() > deadline:
            raise RuntimeError(f"{command} failed: {result.stdout}")
        time.sleep(0.2)
    return result.stdout


class Aggregator:
    """A one-member cluster on the gateway, with its own clock, and its receivers."""

    def __init__(self, directory):
        self.directory = directory
        self.certs = directory / "certs"
        self.seconds_ahead = 0
        self.paged_keys = set()
        self.received = directory / "received"
        self.received.touch()

        libraries = list(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))
        self.clock = directory / "clock"
        self.clock.write_text("+0s\n")
        self.with_clock = [
            *("env", f"LD_PRELOAD={libraries[0]}", f"FAKETIME_TIMESTAMP_FILE={self.clock}"),
            *("FAKETIME_CACHE_DURATION=1", "FAKETIME_DONT_FAKE_MONOTONIC=1"),
            *("NO_FAKE_STAT=1", "FAKETIME_DISABLE_SHM=1"),
        ]

    def start(self):
        directory, certs = self.directory, self.certs
        requests = ["init", "issue aggregator one", "issue client admin --role admin"]
        for request in requests + [f"issue agent {name}" for name in SCRIPTS]:
            must_run(AGENT.with_name("tiercel-certs"), *request.split(), "--dir", certs)

        secret = directory / "keys/receivers"
        secret.write_text("not-a-secret")
        url = "http://127.0.0.1:8080"
        chat = {"url": url + CHAT_PATH, "bearer_token_file": secret, "channel": "#security"}
        pager = {"url": url + PAGER_PATH, "routing_key_file": secret}
        shared = {
            "route": {
                "receiver": "log",
                "routes": [
                    {"receiver": "pager", "matchers": ["priority <= critical"], "continue": True},
                    {"receiver": "chat", "matchers": ["priority <= warning"], "continue": True},
                    {"receiver": "log"},
                ],
            },
            "receivers": [
                {"name": "chat", "slack": {**chat, "body": BODY}},
                {"name": "pager", "pagerduty": {**pager, "body": BODY}},
                {"name": "log", "stdout": {}},
            ],
        }
        addresses = {"raft": "127.0.0.1:5051", "ingest": f"{GATEWAY}:5050"}
        config = {
            "member": {"id": 1, "name": "one"},
            "data_dir": directory / "data",
            "directories": {"secrets": [secret.parent]},
            "listen": {**addresses, "api": "127.0.0.1:2802"},
            "tls": {
                "ca_file": certs / "ca.pem",
                "cert_file": certs / "aggregator-one.pem",
                "key_file": certs / "aggregator-one.key",
            },
            "cluster": {
                "bootstrap": True,
                "config_file": directory / "shared.yaml",
                "members": [{"id": 1, **addresses}],
            },
        }
        (directory / "shared.yaml").write_text(json.dumps(shared, default=str))
        (directory / "member.yaml").write_text(json.dumps(config, default=str))

        serve = [LAUNCHER, directory, "serve"]
        must_run(*serve, "receivers", sys.executable, HERE / "fleet/receivers.py", self.received)
        command = [
            AGENT.with_name("tiercel-aggregator"),
            "run",
            "--config",
            directory / "member.yaml",
        ]
        must_run(*serve, "aggregator", *self.with_clock, *command)
        self.control("config show")

    def control(self, arguments):
        """Retries a tiercelctl command until it succeeds. Returns its output."""
        command = [LAUNCHER, self.directory, "gateway", *self.with_clock]
        command += [AGENT.with_name("tiercelctl"), "--ca", self.certs / "ca.pem"]
        command += ["--cert", self.certs / "client-admin.pem"]
        command += ["--key", self.certs / "client-admin.key", *arguments.split()]
        return run_until_success(command)

    def advance_clock(self, seconds):
        self.seconds_ahead += seconds
        partial = self.clock.with_suffix(".partial")
        partial.write_text(f"+{self.seconds_ahead}s\n")
        partial.rename(self.clock)
        # This fails until the aggregator has reread the file.
        self.control("cluster confirm-time")

    def wait_for_deliveries(self):
        def is_idle():
            rows = self.control("receiver list").splitlines()[1:]
            return all(row.split()[2:4] == ["ok", "0"] for row in rows)

        # Give the timers a moment to fire.
        time.sleep(1)
        if not wait_until(is_idle):
            raise RuntimeError(f"undelivered notifications:\n{self.control('receiver list')}")

    def take_messages(self):
        """Returns the threads, replies and pages since the last call, as (kind, message) pairs."""
        messages = []
        for message in map(json.loads, self.received.read_text().splitlines()):
            # Edits to a chat message and additions to an open page don't notify anyone.
            if message["path"] == CHAT_PATH:
                messages.append(("reply" if message["is_reply"] else "thread", message))
            elif message["path"] == PAGER_PATH and message["key"] not in self.paged_keys:
                self.paged_keys.add(message["key"])
                messages.append(("page", message))
        self.received.write_text("")
        return messages


def call(script, function):
    """Returns a Bash command that calls a function in one of the fleet's scripts."""
    scripts = "/mnt/dev/detection/fleet"
    return f"set -eo pipefail; . {scripts}/functions.sh; . {scripts}/{script}.sh; {function}"


def prepare(host, certs):
    for script in ["podman", *SCRIPTS[host.name]]:
        host.must_run(call(script, "prepare"))
    host.write("/etc/tiercel/ca.pem", (certs / "ca.pem").read_text())
    for suffix in ("pem", "key"):
        text = (certs / f"agent-{host.name}.{suffix}").read_text()
        host.write(f"/etc/tiercel/agent.{suffix}", text)
    host.must_run(f"chmod 600 /etc/tiercel/agent.key; cp /usr/bin/true {CONTROL_PROGRAM}")


def add_instance_role(directory):
    """Makes the fake internet answer at 169.254.169.254 as the EC2 metadata service does."""
    credentials = dict.fromkeys(["AccessKeyId", "SecretAccessKey", "Token"], "example-only")
    credentials["Expiration"] = "2099-01-01T00:00:00Z"
    url = "http://169.254.169.254/latest/meta-data/iam/security-credentials/"
    for path, text in [("", "shop"), ("shop", json.dumps(credentials))]:
        must_run(LAUNCHER, directory, "gateway", "curl", "-fsSX", "PUT", "-d", text, url + path)


def work_for_a_day(host, is_last_day):
    tls = {
        "ca_file": "/etc/tiercel/ca.pem",
        "cert_file": "/etc/tiercel/agent.pem",
        "key_file": "/etc/tiercel/agent.key",
    }
    uplink = {"aggregators": [f"{GATEWAY}:5050"], "server_name": "localhost", "tls": tls}
    # On a busy test machine, Podman can take seconds to name a new container.
    config = {"uplink": uplink, "containers": {"metadata_timeout": "10s"}}
    # The agent's clock doesn't move, so a new agent keeps correlations from spanning days.
    host.start_agents([RuleSet("built-in", True, config=config)])

    with ThreadPoolExecutor() as pool:
        results = pool.map(host.must_run, [call(script, "work") for script in SCRIPTS[host.name]])
        if host.name == "server":
            login = [LAUNCHER, host.directory, "login", f"ann@{host.address}"]
            must_run(*login, call("administrator", "work"))
        list(results)
    if is_last_day:
        host.must_run(f"systemd-run --wait --unit={CONTROL_UNIT} {CONTROL_PROGRAM}")

    # Give the agent a moment to evaluate the latest events.
    time.sleep(1)
    is_delivered = """curl --silent http://127.0.0.1:8765/metrics |
        awk '/^tiercel_agent_spool_alerts_pending/ { seen = 1; n += $2 } END { exit !seen || n }'"""
    if not wait_until(lambda: host.run(is_delivered).returncode == 0):
        raise RuntimeError(f"the agent on {host.name} didn't deliver its alerts")
    host.stop_agents()


def origin(message):
    return message["tiercel"].get("thread", {}).get("name", "no origin")


def findings(message):
    return message["tiercel"].get("findings", [message])


def cause(message):
    if all(item["rule"].startswith("Tiercel internal:") for item in findings(message)):
        return "internal"
    if origin(message).endswith(f"service {CONTROL_UNIT}"):
        return "control"
    return "administrator" if "login by ann" in origin(message) else "unattended"


def print_messages(messages):
    for kind, message in sorted(messages, key=lambda pair: (cause(pair[1]), origin(pair[1]))):
        print(f"    {cause(message)} {kind}: {origin(message)}")
        for rule in sorted({f"{item['priority']}: {item['rule']}" for item in findings(message)}):
            print(f"        {rule}")


def simulate(days, is_verbose):
    """Returns each day's counts, by (cause, kind)."""
    mirror = IMAGES / "detection/var/cache/mirror"
    with boot("detection", mirror, HOST_OPTIONS) as server, ThreadPoolExecutor() as pool:
        directory = server.directory
        hosts = [server, add_host(directory, "builder", "10.77.0.12", "detection", HOST_OPTIONS)]
        aggregator = Aggregator(directory)
        aggregator.start()
        add_instance_role(directory)
        server.must_run(call("administrator", "prepare"))
        list(pool.map(lambda host: prepare(host, aggregator.certs), hosts))

        counts = []
        for day in range(1, days + 1):
            print(f"Day {day}", flush=True)
            if day > 1:
                aggregator.advance_clock(DAY_SECONDS - BATCH_SECONDS)
            list(pool.map(lambda host: work_for_a_day(host, day == days), hosts))
            aggregator.wait_for_deliveries()
            aggregator.advance_clock(BATCH_SECONDS)
            aggregator.wait_for_deliveries()

            messages = aggregator.take_messages()
            counts.append(Counter((cause(message), kind) for kind, message in messages))
            print_messages(pair for pair in messages if is_verbose or cause(pair[1]) == "internal")
        return counts


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--days", type=int, default=6, help="the number of days (default: 6)")
    parser.add_argument(
        "--verbose", action="store_true", help="list each message's origin and rules"
    )
    options = parser.parse_args()

    # Exit cleanly on SIGTERM. The signal's default action would leave the hosts running.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    counts = simulate(options.days, options.verbose)

    print(f"\n{'':5}{'Unattended work':25}Administrator\nDay{'  Threads  Replies  Pages' * 2}")
    for day, count in enumerate(counts, 1):
        columns = [
            f"{count[who, 'thread']:9}{count[who, 'reply']:9}{count[who, 'page']:7}"
            for who in ("unattended", "administrator")
        ]
        print(f"{day:3}{''.join(columns)}")
    total = sum(counts, Counter())
    excluded = sum(number for (who, _), number in total.items() if who == "internal")
    print(f"Excluded: {excluded} internal messages, which the clock jumps can cause.")

    problems = []
    if not total["control", "thread"]:
        problems.append(f"nobody was notified about {CONTROL_PROGRAM}")
    if total["unattended", "page"] or total["administrator", "page"]:
        problems.append("ordinary work raised a critical alert")
    if any(count["unattended", "thread"] for count in counts[1:]):
        problems.append("unattended work started threads after the first day")
    if problems:
        sys.exit(f"failed: {'; '.join(problems)}")


if __name__ == "__main__":
    main()
