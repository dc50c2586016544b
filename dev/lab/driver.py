"""Drives a lab host through lab.sh, and observes it without relying on its agent."""

import json
import os
import re
import subprocess
import tempfile
import time
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

HERE = Path(__file__).resolve().parent
TIMEOUT_SECONDS = 120
BEACON_URL = "http://203.0.113.80/beacon"
BEACON_SECONDS = 2


def wait_for(what, condition):
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not (result := condition()):
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.5)
    return result


@dataclass
class Lab:
    directory: Path
    variables: dict

    def member(self, number):
        """Returns the same lab, with API requests going to another member."""
        return Lab(self.directory, self.variables | {"TIERCEL_LAB_API_MEMBER": str(number)})

    def run(self, *arguments, stdin=""):
        result = subprocess.run(
            [HERE / "lab.sh", *arguments],
            env=os.environ | self.variables | {"TIERCEL_LAB_DIR": str(self.directory)},
            input=stdin,
            capture_output=True,
            text=True,
            timeout=TIMEOUT_SECONDS,
        )
        assert result.returncode == 0, f"lab.sh {arguments} failed: {result.stdout}{result.stderr}"
        return result.stdout

    def api(self, path, body=None):
        options = ["--json", json.dumps(body)] if body else []
        return json.loads(self.run("api", f"/api/v1/{path}", *options))


@contextmanager
def start_lab(**variables):
    with tempfile.TemporaryDirectory() as directory:
        # Docker needs cgroup v2, because a test host can't write to v1 controllers.
        lab = Lab(Path(directory) / "lab", {"SYSTEMD_NSPAWN_UNIFIED_HIERARCHY": "1"} | variables)
        try:
            lab.run("up")
            yield lab
        finally:
            lab.run("down")


@dataclass(frozen=True, order=True)
class Process:
    pid: int
    parent: int = field(compare=False)
    command: str = field(compare=False)


@dataclass
class Host:
    lab: Lab
    name: str

    def run(self, script):
        return self.lab.run("on", self.name, "bash", "-e", stdin=script)

    def log_in(self, client, script):
        return self.lab.run("login", client, f"deploy@{self.name}", "bash -e", stdin=script)

    def processes(self):
        """Lists the host's processes, except for zombies and the agent's short-lived helpers."""
        rows = (
            line.split(None, 3)
            for line in self.run("ps -ewwo pid=,ppid=,state=,args=").splitlines()
        )
        return {
            Process(int(pid), int(parent), command)
            for pid, parent, state, command in rows
            if state != "Z" and not command.startswith("tiercel-")
        }

    def beacons(self):
        """Returns the sender's name for each request from this host to the attacker's server."""
        log = (self.lab.directory / "log/server.log").read_text()
        return re.findall(rf"GET /beacon/{self.name}/(\S+)", log)

    def wait_for_beacons(self, names, skip=0):
        for name in names:
            wait_for(f"a request from {name}", lambda: name in self.beacons()[skip:])

    def active_senders(self):
        # The server may not have logged a request that was already sent.
        time.sleep(1)
        earlier = len(self.beacons())
        time.sleep(2 * BEACON_SECONDS)
        return set(self.beacons()[earlier:])

    def alerts(self):
        alerts = map(json.loads, self.lab.run("alerts").splitlines())
        return [
            alert for alert in alerts if alert["hostname"] == self.name and alert.get("incident")
        ]

    def restart_agent(self):
        self.run("systemctl restart tiercel-agent")

    def run_reboot_jobs(self):
        self.run("rm /run/crond.reboot; systemctl restart cron")
