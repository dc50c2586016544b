//! A hung filesystem must not block detection or agent shutdown.

use nix::sys::signal::Signal;

use super::host::START_CONTAINER;
use super::rules::rule;
use super::*;

/// Stacks the `outer` FUSE filesystem on `inner` and changes into `outer`. While the `inner` server
/// is stopped, the `outer` server accepts requests but never responds. A process blocked on one of
/// these requests survives even SIGKILL.
const MOUNTS: &str = r"
    mkdir -p lower/data inner outer && ln -s data lower/link
    bindfs -f -o attr_timeout=0,entry_timeout=0,suid,dev lower inner >&2 & inner=$!
    until mountpoint -q inner; do sleep 0.05; done
    bindfs -f -o attr_timeout=60,entry_timeout=60,suid,dev inner outer >&2 & outer=$!
    until mountpoint -q outer; do sleep 0.05; done
    trap 'kill -KILL $inner $outer' EXIT
    cd outer";

/// Makes a variety of path-based syscalls through a symlink, using both relative and absolute
/// paths, and then runs a command in the container started by `START_CONTAINER`.
const PATH_SYSCALLS: &str = r"
    for directory in link $PWD/link; do
        echo >$directory/a; cat $directory/a >/dev/null; chmod 700 $directory/a; chown 0 $directory/a
        mv $directory/a $directory/b; ln $directory/b $directory/c; ln -s b $directory/d; truncate -s0 $directory/b
        mkfifo $directory/e; mkdir $directory/f; rmdir $directory/f; rm $directory/b $directory/c $directory/d $directory/e
        cp /bin/true $directory/program; $directory/program
    done
    echo 'su root -c /bin/true; echo >/ran' >&3
    until [ -e rootfs/ran ]; do sleep 0.05; done";

/// Sets up a FUSE mount that hangs when its server is stopped. Returns `None` if the test must be
/// skipped.
///
/// The tuple holds a shell on the mount (with the server's PID in `$inner`), an agent directory
/// with rules, and the directory that contains the mounts.
fn set_up_fuse_mount() -> Option<(Shell, tempfile::TempDir, tempfile::TempDir)> {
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

    // These output fields force the agent to access the filesystem that the syscall touched.
    let (dir, mounts) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    fs::create_dir(dir.path().join("rules.d")).unwrap();
    let calls = "evt.type in (openat, fchmodat, fchownat, renameat2, linkat, symlinkat, mknodat, mkdir, mkdirat, rmdir, unlinkat, execve)";
    let output = "%fs.path.name %fs.path.written %fs.path.removed %fd.name %proc.cwd %user.name %proc.fdopencount";
    fs::write(
        dir.path().join("rules.d/z.yaml"),
        rule("Call", calls, output),
    )
    .unwrap();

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
    Some((shell, dir, mounts))
}

/// The agent accesses other processes' files through `tiercel-helper` and its workers, and falls
/// back to threads if the helper is unresponsive.
#[test]
fn hung_filesystem_does_not_block_detection_without_helper() {
    for signal in ["KILL", "STOP"] {
        let Some((mut shell, dir, _mounts)) = set_up_fuse_mount() else {
            return;
        };
        let agent = Agent::launch(
            Deployment::Host,
            dir,
            shell.process.id(),
            NO_EXTRA_CONFIG,
            NO_COMMANDS,
        );

        // Kill or stop the helper, and kill its workers. The agent notices when it resolves the
        // symlink in the `mkdir` path.
        let find_pids = format!(
            "helper=$(pgrep -P {} tiercel-helper); workers=$(pgrep -P $helper)",
            agent.pid()
        );
        shell.run(&format!(
            "{find_pids}; kill -{signal} $helper; kill -KILL $workers; mkdir link/a"
        ));
        agent.wait("/readyz reports the unresponsive helper", || {
            agent
                .get("/readyz")
                .contains("tiercel-helper is not responding")
        });

        // Pause the agent so that it doesn't see the next `mkdir` until the filesystem is hung. The
        // subsequent read of `/etc/shadow` must still trigger an alert.
        agent.signal(Signal::SIGSTOP);
        shell.run("mkdir link/b; kill -STOP $inner; true </etc/shadow");
        agent.signal(Signal::SIGCONT);
        agent.nth_alert("Shadow read", 1);
        agent.wait("/readyz reports the hung filesystem", || {
            agent
                .get("/readyz")
                .contains("a filesystem is not responding")
        });

        shell.run("kill -CONT $inner");
        assert!(agent.stop().0.success());

        // The helper must exit with the agent. If it doesn't, this command prints `alive`, and
        // `Shell::run` fails on the unexpected output.
        shell.run(
            "timeout 20 sh -c \"while grep -qs 'State:.[^Z]' /proc/$helper/status; do sleep 0.1; done\" || echo alive",
        );
    }
}

#[test]
fn hung_filesystem_does_not_delay_other_alerts_or_shutdown() {
    let Some((mut shell, dir, _mounts)) = set_up_fuse_mount() else {
        return;
    };
    let scope = shell.process.id();
    let agent = Agent::launch(Deployment::Host, dir, scope, NO_EXTRA_CONFIG, NO_COMMANDS);

    // Start a container and make syscalls on the FUSE mount, then hang the mount. The agent is
    // paused so that it only sees the syscalls afterward. Reading `/etc/shadow`, which is on
    // another mount, must still trigger an alert.
    agent.signal(Signal::SIGSTOP);
    shell.run(&format!(
        "{START_CONTAINER}{PATH_SYSCALLS}\nkill -STOP $inner; true </etc/shadow"
    ));
    let started = Instant::now();
    agent.signal(Signal::SIGCONT);
    agent.nth_alert("Shadow read", 1);
    println!(
        "alert queued behind all syscalls arrived after {:?}",
        started.elapsed()
    );

    // Lookup timeouts show up in alerts, metrics and `/readyz`.
    let calls = agent.alerts_for("Call");
    assert!(
        calls
            .iter()
            .any(|alert| alert["output_fields"]["evt.is_incomplete"] == true),
        "no event is marked incomplete"
    );
    for lookup in ["path", "container_accounts"] {
        assert!(
            agent.metric(&format!(
                "tiercel_agent_lookup_timeouts_total{{lookup=\"{lookup}\"}}"
            )) > 0,
            "{lookup}"
        );
    }
    agent.wait("/readyz reports the hung filesystem", || {
        agent
            .get("/readyz")
            .contains("a filesystem is not responding")
    });

    // With the filesystem still hung, the agent alerts on a second read and exits cleanly.
    shell.run("true </etc/shadow");
    let (status, dir) = agent.stop();
    assert!(status.success(), "{status}");
    let alerts = fs::read_to_string(dir.path().join("alerts.jsonl")).unwrap();
    assert_eq!(
        alerts
            .lines()
            .filter(|line| line.contains(r#""rule":"Shadow read""#))
            .count(),
        2
    );

    // A new agent starts and detects events even though some processes have their working
    // directory, root and executable on the hung filesystem. The new agent appends to the same
    // `alerts.jsonl`, so its alert is the third.
    let agent = Agent::launch(Deployment::Host, dir, scope, NO_EXTRA_CONFIG, NO_COMMANDS);
    shell.run("true </etc/shadow");
    agent.nth_alert("Shadow read", 3);

    // Lookups recover once the filesystem responds again. Closing file descriptor 3 stops the
    // container.
    shell.run("kill -CONT $inner; exec 3>&-; wait $!");
    agent.wait("the lookups recover", || {
        !agent
            .get("/readyz")
            .contains("a filesystem is not responding")
    });
}

/// `proc.fdopencount` is read from `/proc` on demand by a `tiercel-files` worker. If the worker
/// times out, the alert must omit the field and set `evt.is_incomplete`.
#[test]
fn on_demand_field_timeout_marks_alert_incomplete() {
    if !can_capture() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join("rules.d")).unwrap();
    let count = rule(
        "Count",
        "evt.type = openat and fd.name = /etc/hosts",
        "%proc.fdopencount",
    );
    fs::write(dir.path().join("rules.d/z.yaml"), count).unwrap();
    let mut shell = Shell::start();
    let agent = Agent::launch(
        Deployment::Host,
        dir,
        shell.process.id(),
        NO_EXTRA_CONFIG,
        NO_COMMANDS,
    );
    let alert_fields = |number| agent.nth_alert("Count", number)["output_fields"].clone();

    // While the workers are running, the field is set and the alert is complete.
    shell.run("true </etc/hosts");
    assert!(
        alert_fields(1)["proc.fdopencount"].is_number()
            && alert_fields(1)["evt.is_incomplete"].is_null(),
        "{}",
        alert_fields(1)
    );

    // Each round triggers one alert with the workers running and one with them stopped. The second
    // alert must be marked incomplete if and only if the field is missing. Try up to ten rounds,
    // because the agent's periodic account lookup can occupy a stopped worker first, in which case
    // a new worker reads the field in time.
    let find_workers = format!(
        "workers=$(pgrep -P $(pgrep -P {} tiercel-helper) tiercel-files)",
        agent.pid()
    );
    let mut alerts = (1..=10).map(|round| {
        shell.run(&format!("{find_workers}; sleep 1; true </etc/hosts"));
        alert_fields(2 * round);
        shell.run("kill -STOP $workers; true </etc/hosts");
        let fields = alert_fields(2 * round + 1);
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
        "no lookup timed out"
    );
}

#[test]
fn helper_is_reused_after_it_recovers() {
    let Some((mut shell, dir, _mounts)) = set_up_fuse_mount() else {
        return;
    };
    let agent = Agent::launch(
        Deployment::Host,
        dir,
        shell.process.id(),
        NO_EXTRA_CONFIG,
        NO_COMMANDS,
    );
    let is_unresponsive = || {
        agent
            .get("/readyz")
            .contains("tiercel-helper is not responding")
    };
    shell.run(&format!(
        "helper=$(pgrep -P {} tiercel-helper)",
        agent.pid()
    ));
    shell.run("kill -STOP $helper; kill -KILL $(pgrep -P $helper); mkdir link/a");
    agent.wait("/readyz reports the unresponsive helper", is_unresponsive);
    shell.run("kill -CONT $helper; sleep 20; mkdir link/b");
    agent.wait("the helper handles lookups again", || !is_unresponsive());
}
