"""Runs the scripts of `disguises.py` on a test host, each in its own login session.

Reads a JSON list of scripts from stdin, and prints each one's start time, end time and result.
"""

import contextlib
import json
import os
import pwd
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

TIMEOUT_SECONDS = 60


def log_in(account):
    Path("/proc/self/loginuid").write_text(str(account.pw_uid))
    os.setgroups([])
    os.setgid(account.pw_gid)
    os.setuid(account.pw_uid)
    signal.alarm(TIMEOUT_SECONDS)


def run(cleanup, user, script, launcher, parent_directory):
    account = pwd.getpwnam(user)
    # Unique paths keep one run from completing another's correlation.
    name = f"attack-{time.time_ns()}"
    directory = Path(parent_directory, name)
    home = Path("/home", name)
    for path in (home, directory):
        path.mkdir()
        shutil.chown(path, user)
        cleanup.callback(remove, path)
    shutil.copy("/srv/techniques.py", directory)
    (home / "script").write_text(script)

    environment = {"PATH": "/usr/sbin:/usr/bin", "HOME": home, "T": directory}
    start = time.time_ns()
    process = subprocess.Popen(
        ["sh", "-ec", launcher],
        cwd=home,
        env=environment,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        start_new_session=True,
        preexec_fn=lambda: log_in(account),
    )
    process.wait()
    end = time.time_ns()
    failures = (home / "failures").read_text() if (home / "failures").exists() else None

    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    return start, end, failures


def wait_for_agent():
    script = (
        "marker=$(mktemp /run/batch-XXXXXX); until tail -n 500 $0 | grep -q $marker; "
        "do sleep 0.2; done"
    )
    subprocess.run(["sh", "-c", script, "/run/agent-0/alerts"], check=True)


def remove(directory):
    for mount in reversed(Path("/proc/mounts").read_text().splitlines()):
        _, is_inside, rest = mount.split()[1].partition(f"/{directory.name}/")
        if is_inside:
            subprocess.run(
                ["umount", "--lazy", "--no-canonicalize", rest], cwd=directory, check=True
            )
    shutil.rmtree(directory)


with contextlib.ExitStack() as cleanup:
    print(json.dumps([run(cleanup, **script) for script in json.load(sys.stdin)]))
    # The agent inspects some files when it evaluates an event, so keep them until it has caught up.
    wait_for_agent()
