"""A disposable test host with real agents, for running attacks and workloads.

`dev/hosts/hosts.sh` launches the host. `internet.py` runs on the gateway and fakes the internet.
"""

import contextlib
import json
import os
import secrets
import shlex
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass, field
from pathlib import Path

HERE = Path(__file__).resolve().parent
REPOSITORY = HERE.parent.parent
LAUNCHER = REPOSITORY / "dev/hosts/hosts.sh"
AGENT = Path(os.environ.get("TIERCEL_BIN_DIR", REPOSITORY / "target/debug")) / "tiercel-agent"

HOSTNAME = "server"
ADDRESS = "10.77.0.11"
GATEWAY = "10.77.0.1"

# Generous timeouts, because several hosts boot concurrently, possibly during a build.
START_TIMEOUT_SECONDS = 120
SCRIPT_TIMEOUT_SECONDS = 300

# The priorities that the default route sends to a person.
NOTIFYING_PRIORITIES = ["Warning", "Error", "Critical", "Alert", "Emergency"]


@dataclass
class RuleSet:
    """The rules loaded by one agent."""

    name: str
    has_builtin_rules: bool
    files: list[Path] = field(default_factory=list)
    # Dry-run response policies.
    policies: list[dict] = field(default_factory=list)
    # Additional output fields for every alert.
    fields: list[str] = field(default_factory=list)
    # Additional sections of the agent's configuration.
    config: dict = field(default_factory=dict)


class Host:
    """A running test host. Use `boot` to get one."""

    def __init__(self, directory, name, address, init_pid):
        self.directory = directory
        self.name = name
        self.address = address
        self.root = Path(f"/proc/{init_pid}/root")
        self.rule_sets = []

    def run(self, script):
        """Runs a Bash script as root, outside any login. Returns the completed process."""
        command = ["env", "LANG=C.UTF-8", "bash", "-ec", f"cd; {script}"]
        return run_with_timeout([LAUNCHER, self.directory, "run", self.name, *command])

    def must_run(self, script):
        result = self.run(script)
        if result.returncode != 0:
            raise RuntimeError(f"script failed on the test host: {script}\n{result.stdout[-2000:]}")

    def run_over_ssh(self, command):
        """Runs a command as root over SSH from the gateway. Returns the completed process."""
        # Redirect stdio so leftover background processes don't hold the connection open.
        detached = (
            f"({command}) </dev/null >/run/output 2>&1; status=$?; cat /run/output; exit $status"
        )
        destination = f"root@{self.address}"
        return run_with_timeout([LAUNCHER, self.directory, "login", destination, detached])

    def write(self, path, text):
        file = self.root / path.lstrip("/")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)

    def start_agents(self, rule_sets):
        """Starts one agent per rule set and waits until they are all ready."""
        self.rule_sets = rule_sets
        for number, rule_set in enumerate(rule_sets):
            files = [f"/run/agent-{number}/{path.name}" for path in rule_set.files]
            for file, path in zip(files, rule_set.files):
                self.write(file, path.read_text())

            output = {"enabled": True, "format": "json", "path": f"/run/agent-{number}/alerts"}
            config = {
                "rules": {"builtin": rule_set.has_builtin_rules, "files": files},
                "outputs": {"file": output, "stdout": {"enabled": False}},
                "webserver": {"listen": f"127.0.0.1:{8765 + number}"},
                **rule_set.config,
            }
            if rule_set.fields:
                config["rules"]["append_output"] = [
                    {"source": "syscall", "fields": rule_set.fields}
                ]
            if rule_set.policies:
                config["response"] = {
                    "targets": "all",
                    "actions": ["kill"],
                    "policies": rule_set.policies,
                    "directory": f"/run/agent-{number}/response",
                }
            self.write(f"/run/agent-{number}/agent.yaml", json.dumps(config))
            self.must_run(
                f"systemd-run --quiet --unit=agent-{number} "
                f"--property=StateDirectory=agent-{number}"
                f" tiercel-agent run --config /run/agent-{number}/agent.yaml"
            )

        for number, rule_set in enumerate(rule_sets):
            readiness_check = f"curl --silent --fail http://127.0.0.1:{8765 + number}/readyz"
            if not wait_until(lambda: self.run(readiness_check).returncode == 0):
                log = self.run(f"journalctl --unit=agent-{number} --output=cat").stdout
                raise RuntimeError(f"the {rule_set.name} agent is not ready:\n{log}")
            if rule_set.policies:
                fetch_metrics = f"curl --silent http://127.0.0.1:{8765 + number}/metrics"
                self.must_run(fetch_metrics + """ | grep -F 'component="response",state="ok"} 1'""")

    def stop_agents(self):
        """Stops the agents, and returns the alerts for each rule set."""
        # An agent evaluates all captured events before it exits, so there's no need to wait first.
        units = [f"agent-{number}" for number in range(len(self.rule_sets))]
        self.must_run(
            f"systemctl is-active {shlex.join(units)}; systemctl stop {shlex.join(units)}"
        )

        alerts = {}
        for unit, rule_set in zip(units, self.rule_sets):
            file = self.root / f"run/{unit}/alerts"
            lines = file.read_text().splitlines() if file.exists() else []
            alerts[rule_set.name] = list(filter(is_from_test, map(json.loads, lines)))
        return alerts


def is_from_test(alert):
    """Returns False for alerts about an agent, a side effect of running several on one host."""
    return alert["output_fields"].get("proc.exepath") != "/usr/bin/tiercel-agent"


def is_detection(alert):
    """Returns whether an alert comes from a rule or a policy, rather than from the agent itself."""
    return alert["source"] in ("syscall", "response")


def notifies(alert):
    return alert["priority"] in NOTIFYING_PRIORITIES


def combined_rules(alert):
    """Returns the rules whose alerts added up to this alert, if any."""
    return [rule for name, rule in alert["output_fields"].items() if name.endswith(".alert.rule")]


@contextlib.contextmanager
def boot(image, downloads, options=()):
    """Boots a test host with additional systemd-nspawn options, and destroys it afterward.

    The fake internet serves the files in the `downloads` directory.
    """
    directory = Path(tempfile.gettempdir(), f"tiercel-{secrets.token_hex(4)}")

    def run_launcher(*arguments):
        return must_run(LAUNCHER, directory, *arguments)

    try:
        run_launcher("create")
        create_certificate(directory)
        # Make the gateway accept traffic for every address.
        run_launcher("gateway", *"ip route add local default dev lo table main".split())
        run_launcher(
            "serve", "internet", sys.executable, HERE / "internet.py", directory, downloads
        )

        yield add_host(directory, HOSTNAME, ADDRESS, image, options)
    finally:
        run_launcher("destroy")


def add_host(directory, name, address, image, options):
    """Boots a host on the network that `boot` created in `directory`."""
    must_run(LAUNCHER, directory, "add", name, image, address)
    agent = f"--bind-ro={AGENT}:/usr/bin/tiercel-agent"
    must_run(LAUNCHER, directory, "boot", name, agent, *options)
    host = Host(directory, name, address, int(must_run(LAUNCHER, directory, "pid", name)))

    host.write("/etc/resolv.conf", f"nameserver {GATEWAY}\n")
    host.write("/root/.ssh/authorized_keys", (directory / "keys/login.pub").read_text())
    with open(host.root / "etc/ssl/certs/ca-certificates.crt", "a") as ca_bundle:
        ca_bundle.write((directory / "internet.pem").read_text())
    return host


def create_certificate(directory):
    """Creates the TLS certificate for the web servers that tests contact."""
    must_run(
        *"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1".split(),
        *("-subj", "/CN=internet", "-keyout", directory / "internet.key"),
        *("-addext", "subjectAltName=DNS:raw.githubusercontent.com,DNS:github.com,DNS:file.io"),
        *("-out", directory / "internet.pem"),
    )


def run_with_timeout(command):
    """Runs a command with a timeout, merging stderr into stdout."""
    with tempfile.TemporaryFile("w+", errors="replace") as output:
        result = subprocess.run(
            ["timeout", "--kill-after=5", str(SCRIPT_TIMEOUT_SECONDS), *command],
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
        )
        output.seek(0)
        result.stdout = output.read()
        return result


def must_run(*command):
    result = subprocess.run(command, capture_output=True, text=True)
    if result.returncode != 0:
        raise RuntimeError(f"{command[0]} failed: {result.stderr}")
    return result.stdout


def wait_until(condition):
    deadline = time.monotonic() + START_TIMEOUT_SECONDS
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(0.2)
    return True
