"""A throw-away Debian 13 with real agents, in which one test or one workload runs.

The machine is a container of systemd-nspawn. It boots the image `.tools/detection` and keeps its
changes in memory. Its network card leads to a second network namespace, in which `internet.py`
stands in for all other hosts. Neither namespace has a route to this machine or beyond.
"""

import contextlib
import json
import os
import secrets
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass, field
from pathlib import Path

HERE = Path(__file__).resolve().parent
REPOSITORY = HERE.parent.parent
IMAGE = REPOSITORY / ".tools/detection"
AGENT = Path(os.environ.get("TIERCEL_BIN_DIR", REPOSITORY / "target/debug")) / "tiercel-agent"

ADDRESS = "10.77.0.11"
GATEWAY = "10.77.0.1"

# The limits are long, because several machines boot at once, perhaps beside a compiler.
BOOT_SECONDS = 120
SCRIPT_SECONDS = 300


@dataclass
class RuleSet:
    """The rules of one agent."""

    name: str
    has_builtin_rules: bool
    files: list[Path] = field(default_factory=list)
    # Policies of response, which are dry runs.
    policies: list[dict] = field(default_factory=list)


class Machine:
    """A booted machine. Use `boot` to get one."""

    def __init__(self, directory, init):
        self.directory = directory
        self.init = init
        self.root = Path(f"/proc/{init}/root")
        self.network = directory.name
        self.rule_sets = []

    def run(self, script):
        """Runs a script of bash as root, without a login. Returns the completed process."""
        environment = ["PATH=/usr/sbin:/usr/bin", "HOME=/root", "LANG=C.UTF-8"]
        enter = ["nsenter", f"--target={self.init}", "--all", "--root", "--wd"]
        return run_script([*enter, "env", "-i", *environment, "bash", "-ec", f"cd; {script}"])

    def must_run(self, script):
        result = self.run(script)
        if result.returncode != 0:
            raise RuntimeError(f"failed in the machine: {script}\n{result.stdout[-2000:]}")

    def log_in(self, command):
        """Runs a command in an SSH login of root from another host. Returns the completed process."""
        options = ["BatchMode=yes", "LogLevel=error", "StrictHostKeyChecking=no"]
        options += ["UserKnownHostsFile=/dev/null"]
        ssh = ["ssh", "-F", "none", "-i", self.directory / "login"]
        ssh += [f"-o{option}" for option in options]

        # Processes that the command leaves behind must not keep the connection open.
        detached = f"({command}) </dev/null >/run/output 2>&1; status=$?; cat /run/output; exit $status"
        outside = ["ip", "netns", "exec", f"{self.network}-internet"]
        return run_script([*outside, *ssh, f"root@{ADDRESS}", detached])

    def write(self, path, text):
        file = self.root / path.lstrip("/")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)

    def start_agents(self, rule_sets):
        """Starts one agent for each set of rules, and waits until all of them are ready."""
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
            }
            if rule_set.policies:
                config["response"] = {
                    "targets": "all",
                    "actions": ["kill"],
                    "policies": rule_set.policies,
                    "directory": f"/run/agent-{number}/response",
                }
            self.write(f"/run/agent-{number}/agent.yaml", json.dumps(config))
            self.must_run(
                f"systemd-run --quiet --unit=agent-{number} --property=StateDirectory=agent-{number}"
                f" tiercel-agent run --config /run/agent-{number}/agent.yaml"
            )

        for number, rule_set in enumerate(rule_sets):
            ready = f"curl --silent --fail http://127.0.0.1:{8765 + number}/readyz"
            if not wait_until(lambda: self.run(ready).returncode == 0):
                log = self.run(f"journalctl --unit=agent-{number} --output=cat").stdout
                raise RuntimeError(f"the agent with the rules {rule_set.name} is not ready:\n{log}")
            if rule_set.policies:
                metrics = f"curl --silent http://127.0.0.1:{8765 + number}/metrics"
                self.must_run(metrics + """ | grep -F 'component="response",state="ok"} 1'""")

    def stop_agents(self):
        """Stops the agents, and returns the alerts about system calls and responses for each set of rules."""
        # An agent evaluates all captured events before it exits.
        units = [f"agent-{number}" for number in range(len(self.rule_sets))]
        self.must_run(f"systemctl is-active {shlex.join(units)}; systemctl stop {shlex.join(units)}")

        alerts = {}
        for unit, rule_set in zip(units, self.rule_sets):
            file = self.root / f"run/{unit}/alerts"
            lines = file.read_text().splitlines() if file.exists() else []
            alerts[rule_set.name] = list(filter(is_about_the_test, map(json.loads, lines)))
        return alerts


def is_about_the_test(alert):
    """The agents of a machine see each other, which the only agent of a real host does not."""
    is_about_an_agent = alert["output_fields"].get("proc.exepath") == "/usr/bin/tiercel-agent"
    return alert["source"] in ("syscall", "response") and not is_about_an_agent


@contextlib.contextmanager
def boot(atomics=None):
    """Boots a machine. It can read the directory `atomics` of Atomic Red Team at /mnt."""
    with contextlib.ExitStack() as cleanup:
        # This name is also that of the machine, its namespaces and its cgroups.
        network = f"tiercel-{secrets.token_hex(4)}"
        directory = Path(tempfile.gettempdir(), network)
        directory.mkdir(mode=0o700)
        cleanup.callback(shutil.rmtree, directory)
        create_network(network, cleanup)
        create_keys(directory)

        internet = [sys.executable, HERE / "internet.py", directory, atomics or directory]
        start(["ip", "netns", "exec", f"{network}-internet", *internet], network, cleanup)
        container = start(nspawn_command(network, atomics), f"{network}-machine", cleanup)

        if not wait_until(lambda: init_of(container)):
            raise RuntimeError("the machine has not started")
        machine = Machine(directory, init_of(container))
        if not wait_until(lambda: machine.run("systemctl is-active ssh.service").returncode == 0):
            raise RuntimeError("the machine has not booted")

        machine.write("/etc/hosts", f"127.0.0.1 localhost\n{ADDRESS} server\n")
        machine.write("/etc/resolv.conf", f"nameserver {GATEWAY}\n")
        machine.write("/root/.ssh/authorized_keys", (directory / "login.pub").read_text())
        with open(machine.root / "etc/ssl/certs/ca-certificates.crt", "a") as trusted:
            trusted.write((directory / "internet.pem").read_text())
        yield machine


def create_network(network, cleanup):
    internet = f"{network}-internet"
    for namespace in network, internet:
        must_run("ip", "netns", "add", namespace)
        cleanup.callback(must_run, "ip", "netns", "delete", namespace)

    for namespace, command in [
        (internet, f"link add machine up type veth peer ens33 netns {network}"),
        (internet, f"address add {GATEWAY}/24 dev machine"),
        (internet, "link set lo up"),
        # Every other address belongs to the stand-in too.
        (internet, "route add local default dev lo table main"),
        (network, "link set lo up"),
        (network, "link set ens33 up"),
        (network, f"address add {ADDRESS}/24 dev ens33"),
        (network, f"route add default via {GATEWAY}"),
    ]:
        must_run("ip", "-n", namespace, *command.split())


def create_keys(directory):
    """Creates the key for logins, and the certificate of the web servers that tests contact."""
    must_run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", directory / "login")
    must_run(
        *"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1".split(),
        *("-subj", "/CN=internet", "-keyout", directory / "internet.key"),
        *("-addext", "subjectAltName=DNS:raw.githubusercontent.com,DNS:github.com,DNS:file.io"),
        *("-out", directory / "internet.pem"),
    )


def nspawn_command(network, atomics):
    command = ["systemd-nspawn", "--quiet", f"--directory={IMAGE}", "--volatile=overlay"]
    command += [f"--machine={network}", "--hostname=server", "--register=no", "--keep-unit"]
    command += ["--console=pipe", f"--network-namespace-path=/run/netns/{network}"]
    command += ["--resolv-conf=off", "--capability=CAP_BPF,CAP_PERFMON,CAP_NET_ADMIN"]
    command += ["--system-call-filter=bpf perf_event_open fanotify_init fanotify_mark"]
    command += [f"--bind-ro={AGENT}:/usr/bin/tiercel-agent"]
    if atomics:
        command += [f"--bind-ro={atomics}:/mnt"]
    return [*command, "--boot"]


def start(command, cgroup, cleanup):
    """Starts a program in a cgroup of its own, whose processes are killed at the cleanup."""
    directories = [hierarchy / cgroup for hierarchy in cgroup_hierarchies()]
    for directory in directories:
        directory.mkdir()

    enter = "".join(f"echo $$ >{directory}/cgroup.procs; " for directory in directories)
    process = subprocess.Popen(
        ["sh", "-ec", enter + 'exec "$@"', "sh", *command],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        start_new_session=True,
    )
    cleanup.callback(process.wait)
    for directory in directories:
        cleanup.callback(wait_until, lambda directory=directory: remove_cgroup(directory))
    return process


def cgroup_hierarchies():
    """Returns the mount points of the cgroup hierarchies in which systemd keeps track of processes."""
    mounts = [line.split() for line in Path("/proc/mounts").read_text().splitlines()]
    return [
        Path(point)
        for _, point, kind, options, *_ in mounts
        if kind == "cgroup2" or (kind == "cgroup" and "name=systemd" in options)
    ]


def remove_cgroup(directory):
    """Kills the processes of a cgroup. Returns whether the cgroup could be removed already."""
    for cgroup, _, _ in os.walk(directory, topdown=False):
        with contextlib.suppress(OSError):
            for pid in Path(cgroup, "cgroup.procs").read_text().split():
                os.kill(int(pid), signal.SIGKILL)
            os.rmdir(cgroup)
    return not directory.exists()


def init_of(container):
    """Returns the PID that the systemd of a container has on this machine, if it runs."""
    command = ["pgrep", "--exact", f"--parent={container.pid}", "systemd"]
    return subprocess.run(command, capture_output=True, text=True).stdout.strip()


def run_script(command):
    """Runs a command with a time limit. The output includes the errors."""
    with tempfile.TemporaryFile("w+", errors="replace") as output:
        result = subprocess.run(
            ["timeout", "--kill-after=5", str(SCRIPT_SECONDS), *command],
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
        raise RuntimeError(f"{command[0]} has failed: {result.stderr}")


def wait_until(condition):
    deadline = time.monotonic() + BOOT_SECONDS
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(0.2)
    return True
