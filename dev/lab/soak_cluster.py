"""Starts, stops and measures the members and agents of a soak test."""

import json
import os
import re
import signal
import statistics
import subprocess
from contextlib import suppress
from dataclasses import astuple, dataclass, field
from pathlib import Path
from urllib.parse import urlencode

from driver import Host, Lab, wait_for


def scrape(lab, port, *wrapper):
    """Returns each series, and each metric's sum over its labels."""
    text = lab.run(
        "outside", *wrapper, "curl", "--silent", "--fail", f"http://127.0.0.1:{port}/metrics"
    )
    sums = {}
    for name, labels, value in re.findall(r"^(\w+)(\{.*\})? (\S+)$", text, re.MULTILINE):
        sums[name] = sums.get(name, 0) + float(value)
        if labels:
            sums[name + labels] = float(value)
    return sums


@dataclass(frozen=True)
class Usage:
    resident_mib: float
    # The kernel can reclaim file-backed pages, which would hide a leak in the resident total.
    anonymous_mib: float
    descriptors: int

    def __str__(self):
        return (
            f"{self.resident_mib:.1f} MiB ({self.anonymous_mib:.1f} anonymous), "
            f"{self.descriptors:.0f} fds"
        )

    @staticmethod
    def of(pids):
        """Adds up the usage of the processes, except for those that have just exited."""
        resident = anonymous = descriptors = 0
        for pid in pids:
            with suppress(FileNotFoundError, ProcessLookupError):
                _, pages, shared_pages, *_ = map(
                    int, Path(f"/proc/{pid}/statm").read_text().split()
                )
                resident += pages
                anonymous += pages - shared_pages
                descriptors += len(os.listdir(f"/proc/{pid}/fd"))

        assert resident, "the process is not running"
        page_mib = os.sysconf("SC_PAGESIZE") / 2**20
        return Usage(resident * page_mib, anonymous * page_mib, descriptors)

    @staticmethod
    def median(samples):
        return Usage(*map(statistics.median, zip(*map(astuple, samples))))


def pgrep(*options):
    return [
        int(pid) for pid in subprocess.run(["pgrep", *options], capture_output=True).stdout.split()
    ]


@dataclass
class Member:
    lab: Lab
    number: int
    signals: list = field(default_factory=list)

    @property
    def name(self):
        return f"aggregator-{self.number}"

    def pids(self):
        return pgrep(
            "--full", rf"^\S*/tiercel-aggregator run --config {self.lab.directory}/{self.name}.yaml"
        )

    def stop(self, stop_signal):
        (pid,) = self.pids()
        exits = len(self.exit_statuses())
        os.kill(pid, stop_signal)
        self.signals.append(stop_signal)
        wait_for(f"{self.name} to exit", lambda: len(self.exit_statuses()) > exits)

    def start(self):
        self.lab.run("start-member", str(self.number))

    def log(self):
        return (self.lab.directory / f"log/{self.name}.log").read_text()

    def exit_statuses(self):
        return [
            int(status) for status in re.findall(r"^exit status (\d+)$", self.log(), re.MULTILINE)
        ]

    def expected_exit_statuses(self):
        return [0 if sent == signal.SIGTERM else 128 + sent for sent in self.signals]

    def metrics(self):
        return scrape(self.lab, 2801 + 10 * (self.number - 1))

    def alerts(self, condition=""):
        query = urlencode({"condition": condition} if condition else {})
        return [
            json.loads(line)
            for line in self.lab.run("api", f"/api/v1/alerts/export?{query}").splitlines()
        ]


@dataclass
class Agent:
    host: Host
    signals: list = field(default_factory=list)

    @property
    def name(self):
        return self.host.name

    def init_pid(self):
        nspawn = (self.host.lab.directory / f"hosts/{self.name}/nspawn.pid").read_text().strip()
        (init,) = pgrep("--exact", "--parent", nspawn, "systemd")
        return str(init)

    def pids(self):
        """Lists the agent and its helpers, as seen from this machine."""
        return pgrep("--ns", self.init_pid(), "--nslist", "pid", "^tiercel-")

    def restart(self, stop_signal):
        starts = self.starts()
        self.signals.append(stop_signal)
        if stop_signal == signal.SIGTERM:
            self.host.restart_agent()
        else:
            self.host.run("kill -KILL $(systemctl show --value --property=MainPID tiercel-agent)")
        wait_for(f"the agent on {self.name} to start", lambda: self.starts() > starts)

    def log(self):
        return self.host.run("journalctl --unit tiercel-agent --output cat")

    def starts(self):
        return self.log().count("Started tiercel-agent.service")

    def exit_statuses(self):
        """Lists the exits that systemd considered failures."""
        return re.findall(r"Main process exited, code=\w+, status=(\S+)", self.log())

    def expected_exit_statuses(self):
        return ["9/KILL"] * self.signals.count(signal.SIGKILL)

    def metrics(self):
        # Running curl on the host would change the event counters.
        return scrape(self.host.lab, 8765, "nsenter", "--target", self.init_pid(), "--net")
