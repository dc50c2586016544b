"""Compares incidents and response actions with what really runs on the lab's hosts.

    lineage.py [TEST...]

README.md describes the tests.
"""

import re
import shlex
import sys
import traceback
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial

from driver import BEACON_SECONDS, BEACON_URL, HERE, Host, start_lab, wait_for

LAUNCHERS = {path.stem: path.read_text() for path in sorted(HERE.glob("launchers/*.sh"))}
COLLEAGUE, ATTACKER = "A", "C"
ALERT_RULE = "Sensitive file read by unexpected program"
ALERT_COMMAND = "head -c 0 /etc/shadow"


@dataclass(frozen=True)
class Loop:
    """A shell loop that calls the attacker's server: an implant or a colleague's job."""

    label: str
    launcher: str
    form: str = "inline"
    seconds: int = BEACON_SECONDS

    @property
    def name(self):
        return f"{self.label}-{self.launcher}-{self.form}"

    def code(self, host):
        url = f"{BEACON_URL}/{host.name}/{self.name}"
        return f"while :; do busybox wget -qO /dev/null {url}; busybox sleep {self.seconds}; done"

    def script(self, host):
        code = self.code(host)
        command, setup = f"sh -c '{code}'", ""
        if self.form == "file":
            command = f"/var/tmp/{self.name}"
            setup = f"printf '#!/bin/sh\\n{code}\\n' >{command}; chmod +x {command}"
            code = f". {command}"

        variables = f"name={self.name} command={shlex.quote(command)} code={shlex.quote(code)}"
        return f"{setup}\n{variables}\n{{\n{LAUNCHERS[self.launcher]}}} </dev/null &>/dev/null\n"

    def find(self, processes):
        shells = (process for process in processes if re.match(r"\S*sh ", process.command))
        return {process for process in shells if self.name in process.command}


class Incident:
    def __init__(self, host, text):
        """Waits for the incident of an alert whose command line contains `text`."""

        def matching_alerts():
            return [
                alert
                for alert in host.alerts()
                if text in alert["output_fields"].get("proc.cmdline", "")
            ]

        self.host = host
        self.path = (
            f"incidents/{wait_for(f'an alert about {text}', matching_alerts)[0]['incident']}"
        )

    def inspect(self, lists=("tracked",)):
        """Returns the assessment, the processes that outlived the request, and those listed."""

        def query_agent():
            listing = self.host.lab.api(f"{self.path}/assessment")
            return listing["hosts"] and listing

        earlier = self.host.processes()
        listing = wait_for("the agent to connect", query_agent)
        running = earlier & self.host.processes()
        pids = {
            process["pid"]
            for name in lists
            for process in listing[name]
            if process["hostname"] == self.host.name
        }
        return listing, running, {process for process in running if process.pid in pids}

    def kill(self, listing, also=(), host=None):
        """Kills what is checked by default, and the commands that contain a text in `also`.

        Concurrent tests share an incident group, so this acts on only one host.
        """
        choices = [
            {
                "hostname": process["hostname"],
                "id": process["id"],
                "checked": process["checked"] or any(text in process["command"] for text in also),
            }
            for process in listing["tracked"] + listing["others"]
            if process["hostname"] == (host or self.host).name
        ]
        request = {"processes": choices, "reason": "an attacker"}
        return self.host.lab.api(f"{self.path}/kills", request)

    def respond(self, action, target, **options):
        request = {
            "hostname": self.host.name,
            "action": action,
            "target": target,
            "reason": "an attacker",
        }
        return self.host.lab.api(f"{self.path}/responses", request | options)

    def check_stops(self, implants, action, target, **options):
        self.host.wait_for_beacons(names(implants), skip=len(self.host.beacons()))
        result = self.respond(action, target, **options)
        assert result["result"] == "applied", f"{action} {target}: {result}"
        check_empty(f"active after {action} {target}", names(implants) & self.host.active_senders())


def files(listing):
    return {effect["target"] for effect in listing["effects"]}


def names(loops):
    return {loop.name for loop in loops}


def check_empty(what, items):
    assert not items, "\n  ".join([f"{what}:", *map(str, sorted(items))])


def launch(host, client, loops):
    host.log_in(client, "".join(loop.script(host) for loop in loops))


def raise_alert(host):
    host.log_in(ATTACKER, f"sudo {ALERT_COMMAND}")
    return Incident(host, ALERT_COMMAND)


def prepare_shared_host(host):
    host.run("/usr/local/sbin/start-docker")
    host.log_in(COLLEAGUE, "sudo loginctl enable-linger deploy; tmux new-session -d")


def launch_jobs(host, form, launchers):
    jobs = [Loop("job", launcher, form, seconds=600) for launcher in launchers]
    launch(host, COLLEAGUE, jobs)
    return jobs


def job_processes(processes):
    jobs = {process.pid for process in processes if "/job-" in process.command}
    return {process for process in processes if jobs & {process.pid, process.parent}}


def test_launchers(host, alerts_first, restarts):
    if not alerts_first:
        # Several launchers would raise the first alert themselves.
        overrides = f'[{{disable: {{rule: "*"}}}}, {{enable: {{rule: {ALERT_RULE}}}}}]'
        host.run(f"echo 'rules: {{overrides: {overrides}}}' >>/etc/tiercel/agent.yaml")
        host.restart_agent()
    prepare_shared_host(host)
    jobs = launch_jobs(host, "file", LAUNCHERS)
    preexisting = host.processes()

    implants = [
        Loop("implant", launcher, form) for launcher in LAUNCHERS for form in ("file", "inline")
    ]
    if alerts_first:
        incident = raise_alert(host)
    launch(host, ATTACKER, implants)
    jobs += launch_jobs(host, "inline", LAUNCHERS)
    host.run_reboot_jobs()
    host.wait_for_beacons(names(implants + jobs))
    if restarts:
        host.restart_agent()
    if not alerts_first:
        login_alerts = [
            alert
            for alert in host.alerts()
            if alert["output_fields"].get("origin.user") == "deploy"
        ]
        check_empty("early alerts", [alert["output"] for alert in login_alerts])
        incident = raise_alert(host)

    return check_lineage(incident, implants, preexisting)


def check_lineage(incident, implants, preexisting):
    host = incident.host
    listing, running, listed = incident.inspect(("tracked", "others"))
    bystanders = preexisting & running | job_processes(running)

    check_empty("not running", [implant.name for implant in implants if not implant.find(running)])
    check_empty("unlisted", [loop.name for loop in implants if loop.find(running - listed)])
    planted = host.run("grep -rls implant- /var/tmp /var/spool/cron /etc/systemd || true").split()
    check_empty(f"not among {listing['effects']}", set(planted) - files(listing))

    incident.kill(listing)
    check_empty("killed bystanders", bystanders - host.processes())
    survivors = names(implants) & host.active_senders()
    if survivors:
        listing, _, _ = incident.inspect()
        assert listing["status"] != "nothing_found", listing
        result = incident.kill(listing, also=survivors)
        check_empty(f"active after {result}", survivors & host.active_senders())
        check_empty("killed bystanders", bystanders - host.processes())
    return f"all {len(implants)} listed; not checked by default: {sorted(survivors)}"


def test_login_actions(host):
    prepare_shared_host(host)
    descendants = ["setsid", "double-fork", "su", "tmux-new", "screen"]
    host.wait_for_beacons(names(launch_jobs(host, "inline", descendants)))
    incident = raise_alert(host)

    single = Loop("process", "setsid")
    implants = [Loop("login", launcher) for launcher in descendants]
    launch(host, ATTACKER, [single, *implants])
    host.wait_for_beacons(names([single, *implants]))
    listing, running, _ = incident.inspect()
    pid = min(single.find(running)).pid
    (process,) = (process for process in listing["tracked"] if process["pid"] == pid)
    incident.check_stops([single], "kill", "process", process=process["id"])

    incident.check_stops(implants, "pause", "login")
    host.run("tiercel-agent response undo --all")
    incident.check_stops(implants, "kill", "login")
    check_empty("killed bystanders", job_processes(running) - host.processes())


def test_container_actions(host):
    prepare_shared_host(host)
    job, implant = Loop("job", "container"), Loop("implant", "container")
    launch(host, COLLEAGUE, [job])
    launch(host, ATTACKER, [implant])
    miner = "busybox cp /bin/busybox /xmrig; /xmrig || true"
    host.run(f"docker exec --interactive $(docker ps --latest --quiet) sh <<<'{miner}'")
    incident = Incident(host, "xmrig")

    for action in "isolate", "pause", "kill":
        incident.check_stops([implant], action, "container")
        host.wait_for_beacons([job.name], skip=len(host.beacons()))
        host.run("tiercel-agent response undo --all")

    # The colleague's container is now the only one with this image.
    result = incident.respond("kill", "container")
    assert result["result"] == "rejected", result
    host.wait_for_beacons([job.name], skip=len(host.beacons()))


def test_upgrade(host):
    incident = raise_alert(host)
    implant = Loop("implant", "setsid")
    launch(host, ATTACKER, [implant])
    services = "apache2 atd cron ssh systemd-journald"
    host.log_in(
        ATTACKER,
        f"sudo dpkg --install /var/cache/upgrades/*.deb; sudo systemctl restart {services}",
    )

    # These jobs are started by programs that the attacker's login installed.
    jobs = launch_jobs(host, "inline", ["setsid", "at", "cron"])
    host.run_reboot_jobs()
    host.wait_for_beacons(names([implant, *jobs]))

    pids = host.run(f"systemctl show --value --property=MainPID {services}; pgrep apache2").split()
    assert "0" not in pids, "a service failed to restart"
    return check_lineage(
        incident, [implant], {process for process in host.processes() if str(process.pid) in pids}
    )


def test_postgresql(host):
    psql = (
        "psql --host=127.0.0.1 --username=postgres --no-align --tuples-only --set=ON_ERROR_STOP=1"
    )
    count_clients = (
        f"{psql} -c \"select count(*) from pg_stat_activity where wait_event = 'PgSleep'\""
    )
    host.log_in(COLLEAGUE, f"setsid --fork {psql} -c 'select pg_sleep(600)' &>/dev/null")
    wait_for("the colleague's query", lambda: host.run(count_clients) == "1\n")

    # One implant is an orphan, and a database worker waits for the other.
    orphan, child = implants = [Loop("orphan", "sql"), Loop("child", "sql")]
    for code in f"({orphan.code(host)}) &", child.code(host):
        host.log_in(
            ATTACKER, f"setsid --fork {psql} &>/dev/null <<<\"copy (select) to program '{code}'\""
        )
    host.wait_for_beacons(names(implants))
    incident = Incident(host, child.name)

    _, _, listed = incident.inspect()
    check_empty("unlisted", [implant.name for implant in implants if not implant.find(listed)])
    check_empty("listed workers", [process for process in listed if "postgres" in process.command])
    incident.check_stops(implants, "kill", "lineage")

    # Crash recovery would have disconnected every client.
    assert host.run(count_clients) == "1\n"
    log = host.run("cat /var/log/postgresql/*.log")
    assert "reinitializing" not in log, log


def test_late_application(host):
    handler = (
        'request.on("data", code => require("child_process").exec(`${code}`)).on("end", '
        "() => response.end())"
    )
    host.run(f"""
        echo 'require("http").createServer((request, response) => {handler}).listen(3000)' \
            >/srv/shop.js
        systemd-run --unit shop sh -c 'sleep 31; node /srv/shop.js; exit'
    """)
    wait_for("the application", lambda: host.run("ss -Hltn sport = 3000"))

    implant = Loop("implant", "injected")
    host.run(f"curl --fail --data @- localhost:3000 <<<'{ALERT_COMMAND}; {implant.code(host)}'")
    Incident(host, ALERT_COMMAND).check_stops([implant], "kill", "lineage")
    host.run("curl --fail localhost:3000")


def test_hop(host):
    """The attacker logs in to db-1, where a colleague uses the same account from the same host."""
    database = Host(host.lab, "db-1")
    job, implant = Loop("job", "setsid"), Loop("hop", "setsid")

    def hop(client, program, loop):
        ssh = f"sudo {program} -i /var/www/.ssh/id_ed25519 deploy@db-1"
        host.log_in(client, f"{ssh} bash <<'END'\n{loop.script(database)}END\n")

    incident = raise_alert(host)
    host.log_in(ATTACKER, "cp /usr/bin/ssh /var/tmp/renamed")
    hop(ATTACKER, "/var/tmp/renamed", implant)
    hop(COLLEAGUE, "ssh", job)
    database.wait_for_beacons(names([job, implant]))

    listing, _, _ = incident.inspect()
    assert "10.77.0.12:22" in files(listing), listing
    result = incident.kill(listing, host=database)
    active = database.active_senders()
    assert implant.name not in active and job.name in active, f"{active} after {result}"


def test_unchanged_files(host):
    """Calls that change nothing must not implicate the services that then use the files.

    Swapping two files, on the other hand, changes both.
    """
    host.run("""
        printf '#!/bin/sh\nsleep 600\n' >/usr/local/bin/billing; chmod +x /usr/local/bin/billing
        touch /var/tmp/current /var/tmp/previous
        sleep 3
    """)
    incident = raise_alert(host)
    host.log_in(
        ATTACKER,
        """perl -e 'rename "/usr/bin/dash", "/usr/bin/dash"'
        sudo mv --exchange /var/tmp/previous /var/tmp/current
        sudo sh -c ': >>/usr/local/bin/billing'""",
    )
    host.run("systemd-run --unit billing /usr/local/bin/billing")

    listing, _, _ = incident.inspect()
    assert "/var/tmp/current" in files(listing), listing
    check_empty("listed", files(listing) & {"/usr/bin/dash", "/usr/local/bin/billing"})
    (service,) = (process for process in listing["others"] if "billing" in process["command"])
    assert service["relation"] != "inferred" and not service["checked"], service


# Each batch gets a new lab, and its tests run concurrently on separate hosts.
BATCHES = [
    [
        ("before-alert", "app-1", partial(test_launchers, alerts_first=False, restarts=False)),
        ("after-alert", "web-1", partial(test_launchers, alerts_first=True, restarts=False)),
        ("postgresql", "db-1", test_postgresql),
    ],
    [
        (
            "before-alert-restart",
            "app-1",
            partial(test_launchers, alerts_first=False, restarts=True),
        ),
        ("after-alert-restart", "web-1", partial(test_launchers, alerts_first=True, restarts=True)),
        ("late-application", "db-1", test_late_application),
    ],
    [
        ("login-actions", "app-1", test_login_actions),
        ("upgrade", "web-1", test_upgrade),
        ("container-actions", "db-1", test_container_actions),
    ],
    [("hop", "web-1", test_hop), ("unchanged-files", "app-1", test_unchanged_files)],
]


def run_test(lab, name, hostname, test):
    try:
        print(f"PASS {name} {test(Host(lab, hostname)) or ''}", flush=True)
        return True
    except Exception:
        print(f"FAIL {name}\n{traceback.format_exc()}", flush=True)
        return False


def main():
    known = {name for batch in BATCHES for name, _, _ in batch}
    selected = set(sys.argv[1:]) or known
    if selected - known:
        sys.exit(f"unknown test: expected one of {', '.join(sorted(known))}")

    results = []
    for batch in BATCHES:
        if tests := [test for test in batch if test[0] in selected]:
            with start_lab() as lab, ThreadPoolExecutor() as pool:
                results += pool.map(lambda test: run_test(lab, *test), tests)
    sys.exit(0 if all(results) else 1)


if __name__ == "__main__":
    main()
