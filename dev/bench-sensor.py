#!/usr/bin/env python3
"""Measures the agent's overhead on other processes, its resource usage and its alert latency.

Requires root. Each agent runs with its default configuration and a journal, but monitors only this
script and its descendants. Because a VM's speed drifts, the agents and the bare machine take turns
in many short rounds, and each ratio compares two runs from the same round. The workloads, including
both clients and servers, share one CPU. The agent may use any CPU.
"""

import argparse
import collections
import contextlib
import csv
import datetime
import functools
import http.client
import json
import os
import random
import re
import select
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

WORKLOADS = ["redis", "nginx", "build", "getppid", "open", "connect", "udp", "exec"]
ON_WORKLOAD_CPU = ["taskset", "--cpu-list", str(max(os.sched_getaffinity(0)))]
# Debian's default page. A fixed path keeps the kernel filter's verdict the same in every run.
PAGE = "/index.nginx-debian.html"
RUN_MS = 250
REDIS_REQUESTS = 10_000
BUILD_FILES = 12
IDLE_SECONDS = 10
IDLE_PROCESSES = 10_000
LATENCY_SAMPLES = 70
TIMEOUT_SECONDS = 60

# Commands that raise one alert each, and the rules that they trigger. The first reads no data.
TRIGGERS = {
    "open": (["head", "--bytes=0", "/etc/shadow"], "Sensitive file read by unexpected program"),
    "exec": (["true", "bench-marker"], "Marker"),
}
MARKER_RULE = """
- rule: Marker
  desc: The benchmark ran its marker command.
  condition: evt.type = execve and proc.name = "true" and proc.args = bench-marker
  output: Marker
  priority: CRITICAL
"""

NGINX_CONFIG = """
daemon off;
master_process off;
pid nginx.pid;
events {}
http {
    access_log off;
    sendfile on;
    server { listen 127.0.0.1:%d; root /var/www/html; }
}
"""


def output_of(command):
    return subprocess.check_output(command, text=True, timeout=TIMEOUT_SECONDS)


@contextlib.contextmanager
def running(command, **options):
    with subprocess.Popen(command, **options) as process:
        try:
            yield process
        finally:
            process.terminate()
            try:
                process.communicate(timeout=TIMEOUT_SECONDS)
            finally:
                process.kill()


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


def wait_for_start(process, probe):
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while process.poll() is None and time.monotonic() < deadline:
        with contextlib.suppress(ConnectionError):
            return probe()
        time.sleep(0.01)
    raise RuntimeError(f"failed to start {process.args}")


def http_get(port, path):
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_SECONDS)
    with contextlib.closing(connection):
        connection.request("GET", path)
        response = connection.getresponse()
        if response.status != 200:
            raise ConnectionError(f"{path} returned {response.status}")
        return response.read().decode()


def sum_field(name, text):
    """Sums a field of a /proc file, or all series of a metric."""
    return sum(map(float, re.findall(rf"^{name}(?::|{{.*}})?\s+(\S+)", text, re.MULTILINE)))


# Workloads. Each is a function that runs briefly and returns the time per operation in nanoseconds.


def start_redis(servers):
    port = free_port()
    command = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", ""]
    server = servers.enter_context(running(ON_WORKLOAD_CPU + command, stdout=subprocess.DEVNULL))
    wait_for_start(server, lambda: socket.create_connection(("127.0.0.1", port)).close())
    options = ["-p", str(port), "-n", str(REDIS_REQUESTS), "--csv"]
    client = [*ON_WORKLOAD_CPU, "redis-benchmark", *options]
    output_of([*client, "-t", "set"])

    def run():
        rows = list(csv.reader(output_of([*client, "-t", "get"]).splitlines()))
        return 1e9 / float(rows[-1][1])

    return run


def start_nginx(servers):
    port = free_port()
    Path("nginx.conf").write_text(NGINX_CONFIG % port)
    command = ["nginx", "-p", os.getcwd(), "-c", "nginx.conf"]
    server = servers.enter_context(running(ON_WORKLOAD_CPU + command))
    wait_for_start(server, lambda: http_get(port, PAGE))
    client = [
        *ON_WORKLOAD_CPU,
        "wrk",
        "--threads=1",
        "--connections=16",
        f"http://127.0.0.1:{port}{PAGE}",
    ]

    def run():
        # wrk accepts only whole seconds, but it also reports its results when interrupted.
        with subprocess.Popen(client, stdout=subprocess.PIPE, text=True) as wrk:
            time.sleep(RUN_MS / 1000)
            wrk.send_signal(signal.SIGINT)
            report = wrk.stdout.read()
        if wrk.returncode or "Non-2xx" in report or "Socket errors" in report:
            raise RuntimeError(f"wrk failed: {report}")
        return 1e9 / sum_field("Requests/sec", report)

    return run


def prepare_build():
    """Unlike the other workloads, the build uses every CPU, so it competes with the agent."""
    for number in range(BUILD_FILES):
        Path(f"unit{number}.c").write_text(
            f'#include <stdio.h>\nvoid unit{number}(void) {{ puts("{number}"); }}\n'
        )
    command = ["make", "--always-make", f"--jobs={os.cpu_count()}", "CFLAGS=-O2"]
    command += [f"unit{number}.o" for number in range(BUILD_FILES)]

    def run():
        started = time.monotonic_ns()
        output_of(command)
        return (time.monotonic_ns() - started) / BUILD_FILES

    return run


def run_loop(operation):
    command = ["./repeat", operation, str(RUN_MS), f"/var/www/html{PAGE}"]
    _quartile, mean, _count = output_of(ON_WORKLOAD_CPU + command).split()
    return float(mean)


def prepare_workload(name, servers):
    if name == "redis":
        return start_redis(servers)
    if name == "nginx":
        return start_nginx(servers)
    if name == "build":
        return prepare_build()
    return functools.partial(run_loop, name)


@contextlib.contextmanager
def idle_processes():
    command = ["./repeat", "idle", str(IDLE_PROCESSES)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as parent:
        if not parent.stdout.readline():
            raise RuntimeError("failed to start the idle processes")
        yield


def read_process_tree(pid, pattern):
    """Reads the matching /proc files of a process and its descendants, keyed by path."""
    contents = {}
    for path in Path(f"/proc/{pid}").glob(pattern):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            contents[path] = path.read_text()
    for path in Path(f"/proc/{pid}/task").glob("*/children"):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            for child in path.read_text().split():
                contents |= read_process_tree(child, pattern)
    return contents


class Agent:
    """A running agent. All measurements include its helper processes."""

    def __init__(self, process, port):
        self.process = process
        self.port = port

    def read_proc(self, pattern):
        return read_process_tree(self.process.pid, pattern)

    def cpu_ns_by_thread(self):
        files = self.read_proc("task/*/schedstat")
        return collections.Counter({path: int(text.split()[0]) for path, text in files.items()})

    def wakeups_by_thread(self):
        files = self.read_proc("task/*/status")
        return collections.Counter(
            {path: sum_field("voluntary_ctxt_switches", text) for path, text in files.items()}
        )

    def pss_mib(self):
        return (
            sum(sum_field("Pss", text) for text in self.read_proc("smaps_rollup").values()) / 1024
        )

    def bpf_maps_mib(self):
        files = self.read_proc("fdinfo/*").values()
        sizes = {
            sum_field("map_id", text): sum_field("memlock", text)
            for text in files
            if "map_type:" in text
        }
        return sum(sizes.values()) / 2**20

    def warm_up(self):
        """Has the agent hash the workloads' executables, which it does only once, and go idle."""
        for program in ["taskset", "redis-benchmark", "wrk", "./repeat", "true"]:
            with contextlib.suppress(FileNotFoundError):
                subprocess.run([program, "--version"], capture_output=True, timeout=TIMEOUT_SECONDS)
        subprocess.run(
            "make --always-make unit0.o", shell=True, capture_output=True, timeout=TIMEOUT_SECONDS
        )

        deadline = time.monotonic() + TIMEOUT_SECONDS
        while time.monotonic() < deadline:
            cpu_before = self.cpu_ns_by_thread()
            time.sleep(0.25)
            if (self.cpu_ns_by_thread() - cpu_before).total() < 20_000_000:
                return
        raise RuntimeError("the agent never went idle")

    def alert_latency_ms(self, trigger):
        """Raises an alert, and returns the time from its event until the agent prints it."""
        command, rule = TRIGGERS[trigger]
        alerts = self.process.stdout
        with subprocess.Popen(command):
            if select.select([alerts], [], [], TIMEOUT_SECONDS)[0]:
                received_at = time.time()
                alert = json.loads(alerts.readline())
                if alert["rule"] != rule:
                    raise RuntimeError(f"unexpected alert: {alert['output']}")
                return (received_at - parse_timestamp(alert["time"])) * 1000
        raise RuntimeError(f"the agent missed an {trigger} event")


def parse_timestamp(text):
    seconds, _, fraction = text.removesuffix("Z").partition(".")
    return datetime.datetime.fromisoformat(f"{seconds}+00:00").timestamp() + float(f"0.{fraction}")


class Results:
    """The measurements for one agent binary."""

    def __init__(self, binary):
        self.binary = Path(binary).resolve()
        self.samples = collections.defaultdict(list)
        self.latencies_ms = collections.defaultdict(list)
        self.hooks = set()
        self.dropped_events = 0

    def cells(self):
        cells = {
            "syscall hook": ", ".join(sorted(self.hooks)),
            "dropped events": f"{self.dropped_events:.0f}",
        }
        cells |= {name: summarize(values) for name, values in self.samples.items()}
        for trigger, values in self.latencies_ms.items():
            p99 = statistics.quantiles(values, n=100, method="inclusive")[-1]
            cells[f"{trigger} to alert, ms"] = summarize(values)
            cells[f"{trigger} to alert, p99 of {len(values)}, ms"] = f"{p99:.2f}"
        return cells


@contextlib.contextmanager
def running_agent(results):
    with (
        tempfile.TemporaryDirectory(dir=os.getcwd()) as directory,
        tempfile.TemporaryFile("w+") as log,
    ):
        port = free_port()
        config = {
            "rules": {"files": [f"{directory}/rules/marker.yaml"]},
            # This costs one map lookup per event, but a cgroup scope takes several kernel reads.
            "capture": {"scope": {"process_tree": os.getpid()}},
            # Without an aggregator, the journal is enabled only if it has a JSON file.
            "journal": {
                "directory": f"{directory}/journal",
                "json_file": f"{directory}/journal.jsonl",
            },
            "outputs": {"stdout": {"enabled": True, "format": "json"}},
            "webserver": {"listen": f"127.0.0.1:{port}"},
        }
        Path(directory, "rules").mkdir()
        Path(directory, "rules/marker.yaml").write_text(MARKER_RULE)
        Path("agent.yaml").write_text(json.dumps(config))

        started = time.monotonic()
        command = [results.binary, "run", "--config", Path("agent.yaml").resolve()]
        try:
            # Buffering would hide alerts from select().
            with running(command, stdout=subprocess.PIPE, stderr=log, bufsize=0) as process:
                wait_for_start(process, lambda: http_get(port, "/readyz"))
                results.samples["startup, s"].append(time.monotonic() - started)
                agent = Agent(process, port)
                yield agent

                # An agent that misses events would look cheap.
                agent.alert_latency_ms("open")
                metrics = http_get(port, "/metrics")
        except Exception:
            log.seek(0)
            sys.stderr.writelines(log.readlines()[-10:])
            raise

        results.hooks.update(re.findall(r'hook_state{hook="sys_exit",state="(\w+)"} 1', metrics))
        results.dropped_events += sum_field("tiercel_agent_events_dropped_total", metrics)


def time_with_agent(results, workloads):
    times_ns = {}
    with running_agent(results) as agent:
        agent.warm_up()
        for name, run in workloads.items():
            cpu_before = agent.cpu_ns_by_thread()
            started = time.monotonic_ns()
            times_ns[name] = run()
            elapsed_ns = time.monotonic_ns() - started
            cpu_ns = (agent.cpu_ns_by_thread() - cpu_before).total()
            results.samples[f"agent CPU during {name}, % of a core"].append(
                100 * cpu_ns / elapsed_ns
            )
        results.samples["PSS after the workloads, MiB"].append(agent.pss_mib())
    return times_ns


def time_without_agent(workloads):
    # The kernel frees the previous agent's programs and maps in the background.
    time.sleep(0.5)
    return {name: run() for name, run in workloads.items()}


def measure_overhead(agents, workloads, rounds):
    turns = collections.deque([None, *agents])
    for number in range(rounds):
        print(f"workload round {number + 1} of {rounds}", file=sys.stderr)
        times_ns = {
            turn: time_with_agent(turn, workloads) if turn else time_without_agent(workloads)
            for turn in turns
        }
        turns.rotate()

        bare_ns = times_ns[None]
        for results in agents:
            for name in workloads:
                results.samples[f"{name}, time relative to no agent"].append(
                    times_ns[results][name] / bare_ns[name]
                )
            for name in workloads:
                results.samples[f"{name} with no agent, µs"].append(bare_ns[name] / 1000)


def measure_idle_agent(results):
    samples = results.samples
    with running_agent(results) as agent:
        time.sleep(3)
        cpu_before = agent.cpu_ns_by_thread()
        wakeups_before = agent.wakeups_by_thread()
        time.sleep(IDLE_SECONDS)
        cpu_seconds = (agent.cpu_ns_by_thread() - cpu_before).total() / 1e9
        wakeups = (agent.wakeups_by_thread() - wakeups_before).total()

        samples["idle CPU, % of a core"].append(100 * cpu_seconds / IDLE_SECONDS)
        samples["idle wakeups per second"].append(wakeups / IDLE_SECONDS)
        samples["idle PSS, MiB"].append(agent.pss_mib())
        samples["BPF maps, MiB"].append(agent.bpf_maps_mib())

        for trigger in list(TRIGGERS) * LATENCY_SAMPLES:
            # Let the agent go idle. A fixed delay could synchronize with one of its timers.
            time.sleep(random.uniform(0.025, 0.075))
            results.latencies_ms[trigger].append(agent.alert_latency_ms(trigger))

        with idle_processes():
            # Events are evaluated in order, so this waits until the agent has seen every fork.
            agent.alert_latency_ms("exec")
            samples[f"PSS with {IDLE_PROCESSES:,} processes, MiB"].append(agent.pss_mib())


def summarize(values):
    if len(values) == 1:
        return f"{values[0]:.2f}"
    lower, median, upper = statistics.quantiles(values, method="inclusive")
    return f"{median:.2f} ({lower:.2f} to {upper:.2f})"


def print_table(agents):
    print(f"Linux {os.uname().release}, {os.cpu_count()} CPUs")
    columns = []
    for number, results in enumerate(agents, 1):
        print(f"agent {number}: {results.binary}")
        columns.append({"median (quartiles)": f"agent {number}"} | results.cells())

    print()
    for name in columns[0]:
        print(f"{name:<40}", *(f"{column[name]:>30}" for column in columns))


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("agents", nargs="+", type=Results, metavar="AGENT", help="an agent binary")
    parser.add_argument("--workloads", nargs="+", choices=WORKLOADS, default=WORKLOADS)
    parser.add_argument(
        "--rounds", type=int, default=18, help="rounds of workloads (default: %(default)s)"
    )
    parser.add_argument(
        "--idle-rounds",
        type=int,
        default=3,
        help="rounds of idle, memory and latency tests (default: %(default)s)",
    )
    arguments = parser.parse_args()
    source = Path(__file__).resolve().parent / "kernels/repeat.c"
    signal.signal(signal.SIGTERM, signal.default_int_handler)

    # The built-in rules treat programs and files in /tmp as suspicious.
    with tempfile.TemporaryDirectory(prefix="bench-sensor-", dir="/var/cache") as directory:
        os.chdir(directory)
        output_of(["cc", "-O2", "-static", "-o", "repeat", source])

        if arguments.rounds:
            with contextlib.ExitStack() as servers:
                workloads = {name: prepare_workload(name, servers) for name in arguments.workloads}
                measure_overhead(arguments.agents, workloads, arguments.rounds)

        turns = collections.deque(arguments.agents)
        for number in range(arguments.idle_rounds):
            print(f"idle round {number + 1} of {arguments.idle_rounds}", file=sys.stderr)
            for results in turns:
                measure_idle_agent(results)
            turns.rotate()

    print_table(arguments.agents)
    if any(results.dropped_events for results in arguments.agents):
        sys.exit("these results are invalid because an agent dropped events")


if __name__ == "__main__":
    main()
