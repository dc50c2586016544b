//! A file system that hangs stops neither detection nor the exit of the agent.

use nix::sys::signal::Signal;

use super::host::START_CONTAINER;
use super::rules::rule;
use super::*;

/// Mounts the FUSE file system `outer` on top of `inner`, and keeps the shell in the new mount
/// namespace. When the server of `inner` is stopped, the server of `outer` accepts requests but
/// never answers. A process that waits for such an answer survives even SIGKILL.
const MOUNTS: &str = r"
    mkdir -p lower/data inner outer && ln -s data lower/link
    bindfs -f -o attr_timeout=0,entry_timeout=0,suid,dev lower inner >&2 & inner=$!
    until mountpoint -q inner; do sleep 0.05; done
    bindfs -f -o attr_timeout=60,entry_timeout=60,suid,dev inner outer >&2 & outer=$!
    until mountpoint -q outer; do sleep 0.05; done
    trap 'kill -KILL $inner $outer' EXIT
    cd outer";

/// Each kind of call with a path, through a link and relative to the working directory.
const CALLS: &str = r"
    for directory in link $PWD/link; do
        echo >$directory/a; cat $directory/a >/dev/null; chmod 700 $directory/a; chown 0 $directory/a
        mv $directory/a $directory/b; ln $directory/b $directory/c; ln -s b $directory/d; truncate -s0 $directory/b
        mkfifo $directory/e; mkdir $directory/f; rmdir $directory/f; rm $directory/b $directory/c $directory/d $directory/e
        cp /bin/true $directory/program; $directory/program
    done
    echo 'su root -c /bin/true; echo >/ran' >&3
    until [ -e rootfs/ran ]; do sleep 0.05; done";

/// Prepares a test with a FUSE mount that hangs when its server is stopped. Returns a shell on that
/// mount, which has the PID of the server in `$inner`; a directory with rules for an agent; and the
/// directory of the mounts. Returns `None` if the test must be skipped.
fn prepare() -> Option<(Shell, tempfile::TempDir, tempfile::TempDir)> {
    if ["runc", "busybox", "jq", "bindfs"]
        .iter()
        .any(|program| Command::new(program).arg("--help").output().is_err())
    {
        tiercel_skip::skip("needs runc, busybox, jq and bindfs");
        return None;
    }
    if !can_capture() {
        return None;
    }

    // The rule prints fields for which the agent must access the file system of the call.
    let (folder, mounts) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    fs::create_dir(folder.path().join("rules.d")).unwrap();
    let calls = "evt.type in (openat, fchmodat, fchownat, renameat2, linkat, symlinkat, mknodat, mkdir, mkdirat, rmdir, unlinkat, execve)";
    let output = "%fs.path.name %fs.path.written %fs.path.removed %fd.name %proc.cwd %user.name %proc.fdopencount";
    fs::write(
        folder.path().join("rules.d/z.yaml"),
        rule("Call", calls, output),
    )
    .unwrap();

    // The script `MOUNTS` creates the mount in the shell's own mount namespace, and enters it.
    let mut shell = Command::new("unshare");
    shell
        .args(["--mount", "sh"])
        .env_remove("LD_LIBRARY_PATH")
        .current_dir(&mounts)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());
    let mut shell = Shell {
        process: shell.spawn().unwrap(),
    };
    shell.run(MOUNTS);
    Some((shell, folder, mounts))
}

/// The agent accesses the files of others through the process `tiercel-helper` and its workers, and
/// falls back to threads if the helper does not answer. `prepare` returns a shell whose working
/// directory is on a FUSE mount, and a rule that makes the agent look up the path of each call.
#[test]
fn hung_file_system_does_not_stop_detection_without_the_helper() {
    for signal in ["KILL", "STOP"] {
        let Some((mut shell, folder, _mounts)) = prepare() else {
            return;
        };
        let agent = Agent::launch(
            Place::Host,
            folder,
            shell.process.id(),
            NO_SETTINGS,
            NO_COMMANDS,
        );

        // The helper is killed or stopped and its workers are killed. The agent notices that when
        // it looks up the path of the `mkdir`, which contains the symbolic link `link`.
        let find = format!(
            "helper=$(pgrep -P {} tiercel-helper); workers=$(pgrep -P $helper)",
            agent.pid()
        );
        shell.run(&format!(
            "{find}; kill -{signal} $helper; kill -KILL $workers; mkdir link/a"
        ));
        agent.wait("the state names the helper", || {
            agent
                .get("/readyz")
                .contains("tiercel-helper does not answer")
        });

        // Stopping the FUSE server `$inner` makes the file system hang. Pause the agent, so that it
        // sees the rename only afterwards. The later read of `/etc/shadow` must still be an alert.
        agent.signal(Signal::SIGSTOP);
        shell.run("mv link/a link/b; kill -STOP $inner; true </etc/shadow");
        agent.signal(Signal::SIGCONT);
        agent.nth_alert("Shadow read", 1);
        agent.wait("the state names the cause", || {
            agent
                .get("/readyz")
                .contains("a file system does not answer")
        });

        shell.run("kill -CONT $inner");
        assert!(agent.stop().0.success());

        // The helper ends with the agent. If it does not, the output `alive` makes `run` fail.
        shell.run(
            "timeout 20 sh -c \"while grep -qs 'State:.[^Z]' /proc/$helper/status; do sleep 0.1; done\" || echo alive",
        );
    }
}

/// `prepare` returns a shell whose working directory is on a FUSE mount, and the rule `Call`, which
/// makes the agent look up the path of each call. The rule `Shadow read` reports reads of
/// `/etc/shadow`, which is not on that mount.
#[test]
fn hung_file_system_delays_neither_other_alerts_nor_the_exit() {
    let Some((mut shell, folder, _mounts)) = prepare() else {
        return;
    };
    let scope = shell.process.id();
    let agent = Agent::launch(Place::Host, folder, scope, NO_SETTINGS, NO_COMMANDS);

    // The script `CALLS` makes each kind of call with a path on a FUSE mount, on which a container
    // runs too. Stopping the FUSE server `$inner` then makes the mount hang. Pause the agent, so
    // that it sees the calls only afterwards. The read of `/etc/shadow` must still cause an alert.
    agent.signal(Signal::SIGSTOP);
    shell.run(&format!(
        "{START_CONTAINER}{CALLS}\nkill -STOP $inner; true </etc/shadow"
    ));
    let started = Instant::now();
    agent.signal(Signal::SIGCONT);
    agent.nth_alert("Shadow read", 1);
    println!("alert behind all calls after {:?}", started.elapsed());

    // The lookups that have timed out are visible in the alerts, the metrics and the state.
    let calls = agent.alerts_of("Call");
    assert!(
        calls
            .iter()
            .any(|alert| alert["output_fields"]["evt.is_incomplete"] == true),
        "no event is marked"
    );
    for lookup in ["path", "container_accounts"] {
        assert!(
            agent.metric(&format!(
                "tiercel_agent_lookup_timeouts_total{{lookup=\"{lookup}\"}}"
            )) > 0,
            "{lookup}"
        );
    }
    agent.wait("the state names the cause", || {
        agent
            .get("/readyz")
            .contains("a file system does not answer")
    });

    // While the file system still hangs, the agent writes the alert for a second read of
    // `/etc/shadow`, and exits cleanly.
    shell.run("true </etc/shadow");
    let (status, folder) = agent.stop();
    assert!(status.success(), "{status}");
    let alerts = fs::read_to_string(folder.path().join("alerts.jsonl")).unwrap();
    assert_eq!(
        alerts
            .lines()
            .filter(|line| line.contains(r#""rule":"Shadow read""#))
            .count(),
        2
    );

    // A new agent starts and detects, although running processes have their working directory, root
    // and program on the hung file system. It appends to the same file, so its alert is the third.
    let agent = Agent::launch(Place::Host, folder, scope, NO_SETTINGS, NO_COMMANDS);
    shell.run("true </etc/shadow");
    agent.nth_alert("Shadow read", 3);

    // When the file system answers again, the lookups recover. Closing descriptor 3, the input of
    // the container, ends the container.
    shell.run("kill -CONT $inner; exec 3>&-; wait $!");
    agent.wait("the lookups recover", || {
        !agent
            .get("/readyz")
            .contains("a file system does not answer")
    });
}

/// The agent reads `proc.fdopencount` from `/proc` only when a rule needs it, in a worker process
/// named `tiercel-files`. If the worker does not answer in time, the alert must lack the field and
/// be marked with `evt.is_incomplete`. Each `true </etc/hosts` causes one alert.
#[test]
fn alert_is_marked_if_a_field_that_is_read_on_demand_times_out() {
    if !can_capture() {
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    fs::create_dir(folder.path().join("rules.d")).unwrap();
    let count = rule(
        "Count",
        "evt.type = openat and fd.name = /etc/hosts",
        "%proc.fdopencount",
    );
    fs::write(folder.path().join("rules.d/z.yaml"), count).unwrap();
    let mut shell = Shell::start();
    let agent = Agent::launch(
        Place::Host,
        folder,
        shell.process.id(),
        NO_SETTINGS,
        NO_COMMANDS,
    );
    let fields_of_alert = |number| agent.nth_alert("Count", number)["output_fields"].clone();

    // With running workers, the field has a value and the alert is not marked.
    shell.run("true </etc/hosts");
    assert!(
        fields_of_alert(1)["proc.fdopencount"].is_number()
            && fields_of_alert(1)["evt.is_incomplete"].is_null(),
        "{}",
        fields_of_alert(1)
    );

    // Each round causes one alert with running workers and one with stopped workers. The second
    // alert must be marked exactly if it lacks the field. Up to ten rounds are needed, because the
    // periodic lookup of accounts can take the stopped worker, and a new worker then reads the
    // field in time.
    let find_workers = format!(
        "workers=$(pgrep -P $(pgrep -P {} tiercel-helper) tiercel-files)",
        agent.pid()
    );
    let mut alerts = (1..=10).map(|round| {
        shell.run(&format!("{find_workers}; sleep 1; true </etc/hosts"));
        fields_of_alert(2 * round);
        shell.run("kill -STOP $workers; true </etc/hosts");
        let fields = fields_of_alert(2 * round + 1);
        shell.run("kill -CONT $workers");
        assert_eq!(
            fields["proc.fdopencount"].is_null(),
            fields["evt.is_incomplete"] == true,
            "{fields}"
        );
        fields
    });
    assert!(
        alerts.any(|fields| fields["proc.fdopencount"].is_null()),
        "no lookup has timed out"
    );
}

#[test]
fn helper_that_was_slow_is_used_again() {
    let Some((mut shell, folder, _mounts)) = prepare() else {
        return;
    };
    let agent = Agent::launch(
        Place::Host,
        folder,
        shell.process.id(),
        NO_SETTINGS,
        NO_COMMANDS,
    );
    let is_missed = || {
        agent
            .get("/readyz")
            .contains("tiercel-helper does not answer")
    };
    shell.run(&format!(
        "helper=$(pgrep -P {} tiercel-helper)",
        agent.pid()
    ));
    shell.run("kill -STOP $helper; kill -KILL $(pgrep -P $helper); mkdir link/a");
    agent.wait("the state names the helper", is_missed);
    shell.run("kill -CONT $helper; sleep 20; mkdir link/b");
    agent.wait("a process does the lookups", || !is_missed());
}
