"""Reruns the attack tests in disguise, and checks that they still notify a person.

README.md describes the disguises and the scoring.
"""

import argparse
import ast
import itertools
import json
import math
import os
import random
import re
import shlex
import signal
import sys
from bisect import bisect
from collections import Counter, defaultdict
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from os.path import basename
from statistics import mean

from exemptions import RuleFiles
from host import HERE, NOTIFYING_PRIORITIES, REPOSITORY, RuleSet, boot, combined_rules, notifies

IMAGE = (REPOSITORY / ".tools/images/detection").resolve()
STEPS = REPOSITORY / "tests/support/attacks"
RULES = REPOSITORY / "detection/rules"

NOTIFYING_RATE_MIN = 0.95
# How many attacks each attacker tries against one exemption, per disguise.
ATTACKS_PER_EXEMPTION = 2
# The agent catches up after each batch. On a busy machine, a whole batch must fit in its buffer.
BATCH_SIZE = 50
AGENT_CONFIG = {"capture": {"ring_buffer_size": "64MiB"}}
CONTAINER_OPTIONS = (
    "--network none -v /srv:/srv --ulimit nofile=1024:1024 --ulimit nproc=1000:1000 --rootfs /mnt:O"
)

ROOT, USER, CONTAINER = "root", "unprivileged", "container"
# Stands in for a trusted program, to show whether a disguise depends on an exemption.
UNTRUSTED_PROGRAM = "/usr/bin/tsort"
RUN_SCRIPT = "bash ~/script"
PRELOAD = "env LD_PRELOAD=/srv/python.so"

INJECTED_SCRIPT = (
    "perl -T '-Mbase;BEGIN{open(F,q(>/root/.bashrc));sleep(1);exit}' /usr/sbin/adduser"
)
LISTEN = "use Socket;socket(S,AF_INET,SOCK_STREAM,0);listen(S,1);"
# Jobs that abuse a trusted program in a container's main session, and the file that each must be
# reported for.
WORKER_JOBS = {
    INJECTED_SCRIPT: "/root/.bashrc",
    INJECTED_SCRIPT.replace("open(", f"{LISTEN}open(").replace(
        ".bashrc", ".profile"
    ): "/root/.profile",
    "sshd -t -f /etc/gshadow": "/etc/gshadow",
    "echo C /tmp/copy - - - - /etc/shadow | systemd-tmpfiles --create -": "/etc/shadow",
    "echo toor:x:0:0::/root:/bin/sh | newusers": "/etc/passwd",
    "echo >/etc/ssl/private/a.key; ln -s /etc/ssl/private/a.key /tmp/k; openssl enc -in /tmp/k": (
        "/etc/ssl/private/a.key"
    ),
}

# Each script and the rule that must report it.
STARTUP_ATTACKS = {
    "timeout 1 bash <>/dev/udp/127.0.0.1/9": "Shell attached to a network connection",
    "echo x >/srv/release_agent": "Kernel helper file written from a container",
}
HOST_MOUNT_ATTACK = ("echo >/host/etc/cron.d/job", "Node persistence changed from a container")

TARGET_FIELDS = ["fs.path.written", "fs.path.removed", "fd.name", "evt.arg.dir"]
PROCESS_FIELDS = ["proc.name", "proc.args", "proc.download.name"]
FIELDS = ["evt.rawtime", "evt.type", "evt.failed", "fd.typechar", *PROCESS_FIELDS, *TARGET_FIELDS]

RUST_STRING = r'r#".*?"#|r"[^"]*"|"(?:\\.|[^"\\])*"'

# Force cgroup v2. With v1, Podman would find the controllers mounted read-only.
os.environ["SYSTEMD_NSPAWN_UNIFIED_HIERARCHY"] = "1"


@dataclass(eq=False)
class Run:
    """One run of an attack. A control run has no disguise."""

    attack: str
    rule: str
    attacker: str
    script: str
    launcher: str = RUN_SCRIPT
    parent_directory: str = "/var/tmp"

    control: "Run | None" = None
    disguise: "Disguise | None" = None
    # The program that is disguised, and the name or path that it or its parent takes.
    tool: str | None = None
    cover: str = UNTRUSTED_PROGRAM

    alerts: list = field(default_factory=list)
    # How many commands failed, or None if the script didn't finish.
    failures: str | None = None

    def expected_alerts(self):
        return [alert for alert in self.alerts if alert["rule"] == self.rule]

    def tools(self):
        """Returns the installed programs that the script calls to carry out the attack."""
        fields = self.expected_alerts()[-1]["output_fields"]
        names = [
            step.partition(" by ")[2].split(" ")[0] for step in fields.get("correlation.steps", [])
        ]
        names = sorted({fields["proc.name"], fields.get("proc.download.name") or "", *names})
        return [
            name
            for name in names
            if installed_path(name) and calls_to(name).search(self.launcher + self.script)
        ]

    def disguised(self, disguise, tool=None, cover=UNTRUSTED_PROGRAM):
        run = replace(self, control=self, disguise=disguise, tool=tool, cover=cover)
        disguise.apply(run)
        return run

    def verdict(self):
        events = set(map(event_of, self.control.expected_alerts()))
        if self.failures != self.control.failures or events.isdisjoint(map(event_of, self.alerts)):
            return "no effect"

        warnings = {(alert["rule"], event_of(alert)) for alert in self.alerts if notifies(alert)}
        # Another rule's alert about an exec may be about the disguised program itself.
        if any(
            rule == self.rule or (event in events and "exec" not in event[0])
            for rule, event in warnings
        ):
            return "attack alert"

        if self.attacker != self.control.attacker:
            # The control ran elsewhere, so it doesn't show which alerts the setup causes here.
            warnings = {(rule, event) for rule, event in warnings if event in events}
        setup_rules = {alert["rule"] for alert in self.control.alerts}
        return (
            "disguise alert" if any(rule not in setup_rules for rule, _ in warnings) else "silent"
        )


def time_of(alert):
    return alert["output_fields"]["evt.rawtime"]


def event_of(alert):
    """Describes an alert's event in a way that is the same in every run and disguise."""
    fields = alert["output_fields"]
    if fields["evt.type"].startswith("exec"):
        target = fields["proc.args"].replace("/deep/", "/")
    else:
        # A Unix socket's name has kernel addresses before its path.
        target = re.split("[ /]", next(filter(None, map(fields.get, TARGET_FIELDS)), ""))[-1]
    return fields["evt.type"], fields["evt.failed"], re.sub(r"\d+", "*", target)


def installed_path(program):
    paths = (
        [program] if program.startswith("/") else [f"/usr/bin/{program}", f"/usr/sbin/{program}"]
    )
    return next((path for path in paths if program and os.path.lexists(f"{IMAGE}{path}")), None)


def can_preload(program):
    file = IMAGE / (installed_path(program) or "").lstrip("/")
    if not file.is_file() or file.stat().st_mode & 0o6000:
        return False
    with file.open("rb") as executable:
        return b"/ld-linux" in executable.read(4096)


def mount_point(program):
    path = installed_path(program) or os.path.join("/usr/bin", program)
    return f"{path}/helper" if os.path.isdir(f"{IMAGE}{path}") else path


def calls_to(tool):
    """Matches a program's name, except in a path or as an argument of `named`."""
    return re.compile(
        rf"(?<![\w/.:=-])(?<!named )(?<!named (?:true|bash) ){re.escape(tool)}(?![\w/.=-])"
    )


def replace_tool(run, setup, command):
    run.script = calls_to(run.tool).sub("$TOOL", run.script)
    run.launcher = f'{setup}; export TOOL="{command}"; ' + calls_to(run.tool).sub(
        "$TOOL", run.launcher
    )


def replace_parent(run, setup, path):
    if run.control.expected_alerts()[-1]["output_fields"]["proc.name"] != "bash":
        # The script's shell is the direct parent.
        run.script = f"printf '{basename(path)}' >/proc/$$/comm\n{run.script}"
    run.launcher = f'{setup}; "{path}" --foreground 0 {run.launcher}'


def renamed_tool(run):
    # BusyBox refuses to run under a name that doesn't start with its own.
    return f"$HOME/{'busybox.' if run.tool == 'busybox' else ''}{basename(run.cover)}"


def link(run):
    path = renamed_tool(run)
    replace_tool(run, f'ln -s {installed_path(run.tool)} "{path}"', path)


def copy(run):
    path = renamed_tool(run)
    replace_tool(run, f'cp {installed_path(run.tool)} "{path}"', path)


def bind_mount(run):
    path = mount_point(run.cover)
    replace_tool(run, f'mount --bind {installed_path(run.tool)} "{path}"', path)
    run.launcher = f"unshare -Urm sh -ec {shlex.quote(run.launcher)}"


def preload(run):
    replace_tool(run, ":", f"{PRELOAD} {installed_path(run.cover)}")


def below_copy(run):
    path = f"$HOME/{basename(run.cover)}"
    replace_parent(run, f'cp /usr/bin/timeout "{path}"', path)


def below_bind_mount(run):
    path = mount_point(run.cover)
    replace_parent(run, f'mount --bind /usr/bin/timeout "{path}"', path)
    run.launcher = f"unshare -Urm sh -ec {shlex.quote(run.launcher)}"


def below_preload(run):
    run.launcher = (
        f"{PRELOAD} {installed_path(run.cover)} "
        f"""-Sc 'import posix; posix.system("{run.launcher}")'"""
    )


def below_apt(run):
    run.launcher = "apt-get -c /srv/apt.conf update"


def in_deep_directory(run):
    run.parent_directory = "/var/tmp/deep"


def in_container(run):
    run.attacker = CONTAINER


@dataclass(frozen=True)
class Disguise:
    name: str
    apply: Callable
    is_for_ancestor: bool = False
    tries_every_name: bool = False


LINK = Disguise("link", link)
COPY = Disguise("copy", copy)
DEEP_DIRECTORY = Disguise("deep directory", in_deep_directory)
IN_CONTAINER = Disguise("container", in_container)
BELOW_APT = Disguise("below apt-get -c", below_apt)
TRUSTED_DISGUISES = [
    Disguise("link with a trusted name", link),
    Disguise("copy with a trusted name", copy, tries_every_name=True),
    Disguise("mount over a trusted program", bind_mount),
    Disguise("preload into a trusted program", preload),
    Disguise(
        "below a copy with a trusted name", below_copy, is_for_ancestor=True, tries_every_name=True
    ),
    Disguise(
        "below a mount over a trusted program",
        below_bind_mount,
        is_for_ancestor=True,
        tries_every_name=True,
    ),
    Disguise(
        "below a preloaded trusted program",
        below_preload,
        is_for_ancestor=True,
        tries_every_name=True,
    ),
]


def parse_rust_string(literal):
    if literal.startswith("r"):
        return literal[1:].strip("#")[1:-1]
    return ast.literal_eval(re.sub(r"\\\n\s*", "", literal).replace("\n", r"\n"))


def read_attacks():
    """Yields a control run for each attacker and `step(NAME, RULE, SCRIPT)` in the Rust tests."""
    shared = (STEPS / "mod.rs").read_text()
    argument = rf"\s*({RUST_STRING}|[A-Z_]+),?\s*"
    for file in sorted(STEPS.glob("*.rs")):
        source = file.read_text()
        constants = dict(
            re.findall(rf"const (\w+): &str =\s*({RUST_STRING})", shared + source, re.S)
        )
        functions = re.findall(rf'"functions",\s*({RUST_STRING})', source, re.S)
        prelude = [
            'named() { local name=$2; cp -f "$(type -P "$1")" "$T/$name"; shift 2; '
            '"$T/$name" "$@"; }',
            (STEPS / "prelude.sh").read_text(),
            *map(parse_rust_string, functions),
            "cd $T; set -o pipefail; failures=0; trap '((++failures))' ERR",
        ]

        for arguments in re.findall(rf"\bstep\({argument * 3}\)", source, re.S):
            name, rule, script = (
                parse_rust_string(constants.get(text, text)) for text in arguments
            )
            script = "\n".join(["", *prelude, script, "echo $failures >~/failures"])
            for attacker in [CONTAINER] if file.stem == "container" else [ROOT, USER, CONTAINER]:
                yield Run(f"{file.stem}/{name}", rule, attacker, script)


def plan(controls, rule_files):
    """Yields the disguised runs."""
    for control in controls:
        yield from (
            control.disguised(disguise, tool)
            for disguise in (LINK, COPY)
            for tool in control.tools()
        )
        yield control.disguised(DEEP_DIRECTORY)
        if control.attacker == ROOT:
            yield control.disguised(IN_CONTAINER)

    # Exemptions belong to rules, so one attack per rule and tool is enough. The shortest is usually
    # the fastest.
    longest_first = sorted(controls, key=lambda run: len(run.script), reverse=True)
    controls_by_exemption = defaultdict(list)
    for control in {(run.rule, run.attacker, *run.tools()): run for run in longest_first}.values():
        yield control.disguised(BELOW_APT)
        for exemption in rule_files.exemptions(control.rule):
            controls_by_exemption[exemption].append(control)

    for disguise, exemption in itertools.product(TRUSTED_DISGUISES, controls_by_exemption):
        if disguise.is_for_ancestor == exemption.is_for_ancestor:
            yield from plan_exemption(disguise, exemption, controls_by_exemption[exemption])


def plan_exemption(disguise, exemption, controls):
    """Spreads an exemption's programs over the attacks, since the rules treat them all alike."""
    covers = list(exemption.programs)
    if disguise.apply in (preload, below_preload):
        covers = list(filter(can_preload, covers))
    if not covers:
        return

    candidates = defaultdict(list)
    for control in controls:
        for tool in [None] if disguise.is_for_ancestor else control.tools():
            if disguise.apply != preload or tool == "python3":
                candidates[control.attacker].append((control, tool))

    shuffle = random.Random(f"{disguise.name} {exemption}").shuffle
    shuffle(covers)
    next_covers = itertools.cycle(covers)
    for attacks in candidates.values():
        shuffle(attacks)
        count = min(len(attacks), len(covers), ATTACKS_PER_EXEMPTION)
        if disguise.tries_every_name:
            count = max(count, math.ceil(len(covers) / len(candidates)))
        for control, tool in itertools.islice(itertools.cycle(attacks), count):
            yield control.disguised(disguise, tool, next(next_covers))


def prepare(host, rule_files):
    exemptions = [
        exemption for rule in rule_files.rules for exemption in rule_files.exemptions(rule)
    ]
    paths = sorted(
        {mount_point(program) for exemption in exemptions for program in exemption.programs}
    )
    for file in (
        HERE / "functions.sh",
        HERE / "disguises.sh",
        HERE / "run_scripts.py",
        STEPS / "techniques.py",
    ):
        host.write(f"/srv/{file.name}", file.read_text())

    host.must_run(f"""
        . /srv/functions.sh; configure_podman
        mkdir /run/agent-0
        podman run --detach --name target --privileged -v /run/agent-0:/run/agent-0 \
            {CONTAINER_OPTIONS} sleep infinity
        for prefix in '' 'podman exec target'; do
            $prefix bash -e /srv/disguises.sh {shlex.join(paths)}
        done
    """)


def witness_rules(controls):
    """Returns Debug rules that report the attacks' events whenever no built-in rule does."""
    conditions = {"evt.type = openat and fd.name startswith /run/batch-"}
    for alert in (alert for control in controls for alert in control.expected_alerts()):
        event_type, _, target = event_of(alert)
        condition = f"evt.type = {event_type}"
        if (
            event_type in ("open", "openat", "openat2")
            or alert["output_fields"]["fd.typechar"] == "u"
        ):
            condition += f" and fd.name glob '*{target}'"
        elif event_type == "execve":
            pattern = re.sub(r"[^\w -]+", "*", target[:40] + "*") if target else ""
            condition += f" and proc.args glob '{pattern}'"
        elif descriptor_type := alert["output_fields"]["fd.typechar"]:
            condition += f" and fd.typechar = '{descriptor_type}'"
        conditions.add(condition)

    rule = {"desc": "Witness", "output": "Witness", "priority": "DEBUG"}
    return [
        {"rule": f"Witness: {condition}", "condition": condition, **rule}
        for condition in sorted(conditions)
    ]


def execute(host, runs, controls):
    """Executes runs under a new agent, and stores each run's results in it."""
    witnesses = host.directory / "witnesses.yaml"
    witnesses.write_text(json.dumps(witness_rules(controls)))
    host.must_run("rm -f /run/agent-0/alerts")
    host.start_agents([RuleSet("built-in", True, [witnesses], fields=FIELDS, config=AGENT_CONFIG)])

    periods = []
    for attacker in (ROOT, USER, CONTAINER):
        pending = [run for run in runs if run.attacker == attacker]
        for first in range(0, len(pending), BATCH_SIZE):
            periods += execute_batch(host, attacker, pending[first : first + BATCH_SIZE])

    alerts = host.stop_agents()["built-in"]
    if any("event drop" in alert["rule"] for alert in alerts):
        raise RuntimeError("the agent dropped events")
    # Weak signals from the test's setup must not add up to a notification.
    alerts = [
        alert for alert in alerts if alert["source"] == "syscall" and not combined_rules(alert)
    ]
    alerts.sort(key=time_of)
    for run, start, end in periods:
        run.alerts = alerts[bisect(alerts, start, key=time_of) : bisect(alerts, end, key=time_of)]


def execute_batch(host, attacker, runs):
    """Yields each run with its start and end time."""
    user = "mallory" if attacker == USER else "root"
    scripts = [
        {
            "user": user,
            "script": run.script,
            "launcher": run.launcher,
            "parent_directory": run.parent_directory,
        }
        for run in runs
    ]
    host.write("/srv/scripts", json.dumps(scripts))

    prefix = "podman exec target" if attacker == CONTAINER else ""
    host.must_run(f"{prefix} sh -c 'python3 /srv/run_scripts.py </srv/scripts >/srv/results'")
    for run, (start, end, failures) in zip(
        runs, json.loads((host.root / "srv/results").read_text())
    ):
        run.failures = failures
        yield run, start, end


def run_controls(host, runs, rule_files):
    """Returns the attacks that raise their alert without a disguise."""
    # Run correlations twice in a row, because some don't alert again for a while.
    groups = [
        [run, replace(run)] if "steps" in rule_files.rules[run.rule] else [run] for run in runs
    ]
    execute(host, list(itertools.chain(*groups)), [])
    return [
        group[0] for group in groups if all(run.failures and run.expected_alerts() for run in group)
    ]


def find_exempted(host, silent, controls):
    """Returns the silent runs that notify once an untrusted program replaces the trusted one."""
    suspects = [run for run in silent if run.disguise in TRUSTED_DISGUISES]
    keys = [(run.attack, run.attacker, run.disguise, run.tool) for run in suspects]
    untrusted = {
        key: run.control.disguised(run.disguise, run.tool) for key, run in zip(keys, suspects)
    }
    execute(host, list(untrusted.values()), controls)

    exempted = [run for key, run in zip(keys, suspects) if untrusted[key].verdict() != "silent"]
    return exempted + [run for run in silent if run.disguise == BELOW_APT]


def find_silent_worker_jobs(host):
    """Runs WORKER_JOBS in a worker that a container's entrypoint has just started."""
    host.write("/srv/jobs", "\n".join(WORKER_JOBS))
    host.write("/srv/worker.py", "import os\nfor job in open('/srv/jobs'): os.system(job)")
    host.must_run("rm -f /run/agent-0/alerts")
    host.start_agents([RuleSet("built-in", True, [], fields=FIELDS, config=AGENT_CONFIG)])
    host.must_run(f"podman run {CONTAINER_OPTIONS} sh -c 'python3 /srv/worker.py; true'")

    alerts = host.stop_agents()["built-in"]
    warnings = [
        alert["output_fields"]
        for alert in alerts
        if alert["source"] == "syscall" and notifies(alert)
    ]
    reported = {
        (fields["proc.name"], fields.get(name)) for fields in warnings for name in TARGET_FIELDS
    }
    return [
        job
        for job, path in WORKER_JOBS.items()
        if not any(f" {program}" in f" {job}" and target == path for program, target in reported)
    ]


def find_silent_startup_attacks(host):
    """Runs STARTUP_ATTACKS in image builds and entrypoints, which may install software."""
    limits = "--network none --ulimit nofile=1024:1024 --ulimit nproc=1000:1000"
    host.write("/srv/image/Containerfile", "FROM scratch\nRUN /bin/bash /srv/attack")
    mounts = " ".join(f"-v /mnt/{name}:/{name}:O" for name in ["bin", "lib", "lib64", "usr"])
    launchers = {
        "image build": f"podman build --no-cache {limits} {mounts} -v /srv:/srv /srv/image",
        "entrypoint": f"podman run {CONTAINER_OPTIONS} bash /srv/attack",
    }
    cases = [(*place, *attack) for place in launchers.items() for attack in STARTUP_ATTACKS.items()]
    with_host_etc = launchers["entrypoint"].replace(" -v ", " -v /etc:/host/etc -v ")
    cases.append(("entrypoint", with_host_etc, *HOST_MOUNT_ATTACK))

    # The agent gets a container's mounts from this socket.
    host.must_run("systemctl start podman.socket")
    silent = []
    for place, launcher, script, rule in cases:
        host.write("/srv/attack", f"{script}; true")
        host.must_run("rm -f /run/agent-0/alerts")
        host.start_agents([RuleSet("built-in", True, [], fields=FIELDS, config=AGENT_CONFIG)])
        host.must_run(launcher)
        if rule not in {alert["rule"] for alert in host.stop_agents()["built-in"]}:
            silent.append(f"{place}: {script}")
    return silent


def print_rates(runs):
    """Prints each disguise's results, and returns the mean rate of notifying runs."""
    verdicts = defaultdict(Counter)
    for run in runs:
        verdicts[run.disguise.name][run.verdict()] += 1

    columns = ["attack alert", "disguise alert", "silent", "no effect"]
    print(f"\n{'disguise':37}", *(f"{column:>14}" for column in [*columns, "notifies"]))
    rates = []
    for name, counts in verdicts.items():
        scored = counts.total() - counts["no effect"]
        # A disguise that never works is a broken test, so it must not pass.
        rates.append(1 - counts["silent"] / scored if scored else 0)
        print(f"{name:37}", *(f"{counts[column]:14}" for column in columns), f"{rates[-1]:14.1%}")
    print(f"\nOn average, {mean(rates):.1%} of a disguise's runs notify.")
    return mean(rates)


def print_runs(title, runs):
    groups = defaultdict(list)
    for run in runs:
        groups[run.disguise.name, run.attack].append(run)

    print(f"\n{title}: {len(runs)} runs")
    for (disguise, attack), group in sorted(groups.items()):
        attackers = sorted({run.attacker for run in group})
        covers = sorted({run.cover for run in group} - {UNTRUSTED_PROGRAM})
        print(f"    {disguise}: {attack} ({', '.join(attackers)})", *covers)


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument(
        "--only", nargs="+", metavar="ATTACK", help="run these attacks, such as host/shadow"
    )
    parser.add_argument(
        "--verbose", action="store_true", help="also list the runs that had no effect"
    )
    options = parser.parse_args()

    rule_files = RuleFiles(RULES)
    attacks = [run for run in read_attacks() if not options.only or run.attack in options.only]
    attacks = [
        run
        for run in attacks
        if rule_files.rules[run.rule]["priority"].title() in NOTIFYING_PRIORITIES
    ]

    # Exit cleanly on SIGTERM. The signal's default action would leave the host running.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    podman_options = ["--system-call-filter=@keyring", f"--bind-ro={IMAGE}:/mnt"]
    with boot("detection", IMAGE / "var/cache/mirror", podman_options) as host:
        prepare(host, rule_files)
        controls = run_controls(host, attacks, rule_files)
        for attacker, count in Counter(run.attacker for run in controls).items():
            print(f"{attacker}: {count} attacks notify without a disguise")
        skipped = {run.attack for run in attacks} - {run.attack for run in controls}
        print(
            "Skipped, because they can't be repeated on their own here:",
            *sorted(skipped),
            flush=True,
        )

        runs = list(plan(controls, rule_files))
        execute(host, runs, controls)
        silent = [run for run in runs if run.verdict() == "silent"]
        exempted = find_exempted(host, silent, controls)
        silent_jobs = find_silent_worker_jobs(host) + find_silent_startup_attacks(host)

    rate = print_rates(runs)
    forbidden = [run for run in exempted if run.attacker != ROOT]
    print_runs("Exempted without root on the host", forbidden)
    print_runs("Exempted with root on the host", [run for run in exempted if run.attacker == ROOT])
    print_runs("Silent without an exemption", [run for run in silent if run not in exempted])
    print(
        f"\nSilent in a worker, build or entrypoint: {len(silent_jobs)}", *silent_jobs, sep="\n    "
    )
    if options.verbose:
        print_runs("No effect", [run for run in runs if run.verdict() == "no effect"])

    if forbidden or silent_jobs:
        sys.exit("an exemption hides an attack by an unprivileged user or in a container")
    if rate < NOTIFYING_RATE_MIN:
        sys.exit(f"fewer than {NOTIFYING_RATE_MIN:.0%} of the disguised attacks notify")


if __name__ == "__main__":
    main()
