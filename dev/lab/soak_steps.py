"""Soak test steps. Each checks its own effect, and records what the final checks must find."""

import random
import re
import shlex
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from signal import SIGKILL, SIGTERM

from driver import Host, wait_for
from lineage import ALERT_RULE, ATTACKER, COLLEAGUE, Incident, Loop, check_empty, launch
from soak_cluster import Agent, Member

WORK = ["administration", "backup", "deployment", "timer", "tmux"]
INTRUSIONS = [
    "database-takeover",
    "implant",
    "long-intrusion",
    "malicious-package",
    "quiet-intruder",
    "stolen-key",
    "web-shell",
]
PROBES_PER_BURST = 10


def probe_command(marker):
    """Returns a command that raises exactly one alert."""
    return f"grep -qv {marker} /etc/shadow"


def probe_markers(alerts):
    commands = (
        alert["output_fields"]["proc.cmdline"] for alert in alerts if alert["rule"] == ALERT_RULE
    )
    return [
        match[1]
        for command in commands
        if (match := re.fullmatch(probe_command(r"(\S+)"), command))
    ]


class Soak:
    def __init__(self, lab, seed):
        self.lab = lab
        self.random = random.Random(seed)
        self.members = [Member(lab.member(number), number) for number in (1, 2, 3)]
        self.agents = [Agent(Host(lab, name)) for name in ("web-1", "db-1", "app-1")]

        # A restart would hide a leak, so one member and one agent run throughout.
        self.steady_member, *self.restartable_members = self.members
        self.steady_agent, *self.restartable_agents = self.agents

        self.step_number = 0
        self.probes = []
        self.quiet_commands = []

    def steps(self):
        """Yields the steps in shuffled rounds, so that every part of a run has a similar load."""
        steps = [("work", partial(self.run_scenario, name)) for name in WORK]
        steps += [("intrusion", partial(self.run_scenario, name)) for name in INTRUSIONS]
        steps += [
            ("response", partial(self.kill_implant, target))
            for target in ("process", "login", "lineage")
        ]
        steps += 2 * [
            ("alert search", self.search_alerts),
            ("journal search", self.search_journals),
        ]
        steps += 2 * [("configuration change", self.move_receiver)]
        for stop_signal in SIGTERM, SIGKILL:
            steps += [
                (f"agent {stop_signal.name}", partial(self.restart_agent, stop_signal)),
                (f"follower {stop_signal.name}", partial(self.restart_follower, stop_signal)),
                (f"leader {stop_signal.name}", partial(self.restart_leader, stop_signal)),
            ]
        steps += [("quorum loss", self.lose_quorum)]

        while True:
            for step in self.random.sample(steps, len(steps)):
                self.step_number += 1
                yield step

    def marker(self, kind):
        return f"{kind}-{self.step_number:05}"

    def probe(self, agent, markers, client=COLLEAGUE):
        script = "".join(f"{probe_command(marker)}; sleep 0.2\n" for marker in markers)
        agent.host.log_in(client, f"sudo sh -e <<<{shlex.quote(script)}")
        self.probes += markers

    def send_burst(self, agent):
        prefix = self.marker(f"probe-{agent.name}")
        self.probe(agent, [f"{prefix}-{index}" for index in range(PROBES_PER_BURST)])

    @contextmanager
    def alerts_in_flight(self):
        with ThreadPoolExecutor() as pool:
            bursts = pool.map(self.send_burst, self.agents)
            time.sleep(self.random.uniform(0.5, 2))
            yield
            list(bursts)

    def run_scenario(self, name):
        self.lab.run("scenario", name)

    def kill_implant(self, target):
        agent = self.random.choice(self.agents)
        host = Host(self.random.choice(self.members).lab, agent.name)
        marker = self.marker("implant")
        implant, job = Loop(marker, "setsid"), Loop(self.marker("job"), "setsid")
        launch(host, COLLEAGUE, [job])
        launch(host, ATTACKER, [implant])

        try:
            host.wait_for_beacons([implant.name, job.name])
            self.probe(agent, [marker], ATTACKER)
            incident = Incident(host, probe_command(marker))
            listing, _, listed = incident.inspect()
            assert implant.find(listed), f"{implant.name} is not listed: {listing}"

            pid = min(implant.find(listed)).pid
            (process,) = (process for process in listing["tracked"] if process["pid"] == pid)
            result = incident.respond(
                "kill", target, **({"process": process["id"]} if target == "process" else {})
            )

            # Restarts leave gaps, which make a kill incomplete.
            assert result["result"] in ("applied", "incomplete"), result
            remaining = host.processes()
            check_empty(f"running after {result}", implant.find(remaining))
            assert job.find(remaining), f"the colleague's job was killed: {result}"
        finally:
            host.run(f"pkill --full '{implant.name}|{job.name}' || true")

    def search_alerts(self):
        agent, member = self.random.choice(self.agents), self.random.choice(self.members)
        self.send_burst(agent)

        prefix = f"probe-{agent.name}-"
        condition = f'proc.cmdline contains "{prefix}"'
        expected = sorted(marker for marker in self.probes if marker.startswith(prefix))
        wait_for(
            f"results for {condition}",
            lambda: sorted(probe_markers(member.alerts(condition))) == expected,
        )

        for page in "alerts", "findings", "histogram", "incidents", "queue":
            member.lab.api(page)

    def search_journals(self):
        agent, member = self.random.choice(self.agents), self.random.choice(self.members)
        latest = self.marker("quiet"), agent.name
        agent.host.log_in(COLLEAGUE, f"/usr/bin/true {latest[0]}")
        self.quiet_commands.append(latest)

        def hosts_with(text):
            result = member.lab.api("activity/search", {"text": text})
            return None if result["missing"] else [match["hostname"] for match in result["matches"]]

        for text, hostname in latest, self.random.choice(self.quiet_commands):
            wait_for(f"{text} in the journal of {hostname}", lambda: hosts_with(text) == [hostname])

    def move_receiver(self):
        marker = self.marker("reroute")
        version = self.lab.api("config")["version"]
        path, draft = self.lab.directory / "shared.yaml", self.lab.directory / "shared.draft"
        draft.write_text(re.sub(r"/reroute-\w+", f"/{marker}", path.read_text()))
        draft.replace(path)
        for member in self.members:
            wait_for(
                f"{member.name} to reload",
                lambda: member.lab.api("config")["active_version"] > version,
            )

        self.probe(self.random.choice(self.agents), [marker])
        wait_for(
            f"a notification at /{marker}",
            lambda: probe_command(marker) in self.lab.run("received", marker),
        )

    def restart_agent(self, stop_signal):
        agent = self.random.choice(self.restartable_agents)
        self.send_burst(agent)

        # SIGKILL loses the events that the agent hasn't evaluated yet.
        if stop_signal == SIGKILL:
            self.lab.run("settle")
        agent.restart(stop_signal)

    def restart_follower(self, stop_signal):
        self.transfer_leadership(self.steady_member)
        self.restart_member(self.random.choice(self.restartable_members), stop_signal)

    def restart_leader(self, stop_signal):
        member = self.random.choice(self.restartable_members)
        self.transfer_leadership(member)
        self.restart_member(member, stop_signal)

    def transfer_leadership(self, member):
        if self.lab.api("status")["leader"] != member.number:
            self.lab.run(
                "outside", "tiercelctl", "cluster", "transfer-leadership", str(member.number)
            )
        wait_for(
            f"{member.name} to lead", lambda: self.lab.api("status")["leader"] == member.number
        )

    def restart_member(self, member, stop_signal):
        with self.alerts_in_flight():
            member.stop(stop_signal)
        time.sleep(self.random.uniform(0, 5))
        self.start_members([member])

    def lose_quorum(self):
        """Kills two members, and then an agent whose alerts are only in its spool."""
        agent = self.random.choice(self.restartable_agents)
        for member in self.restartable_members:
            member.stop(SIGKILL)

        try:
            self.send_burst(agent)
            pending = "tiercel_agent_spool_alerts_pending"
            wait_for(
                "the alerts to be spooled", lambda: agent.metrics()[pending] >= PROBES_PER_BURST
            )
            agent.restart(SIGKILL)
        finally:
            self.start_members(self.restartable_members)

    def start_members(self, members):
        for member in members:
            member.start()
        self.lab.run("outside", "tiercelctl", "cluster", "wait", "--timeout", "100s")
