//! Tests that users and files are resolved on the host or in the process's container, regardless of
//! where the agent runs.

use super::rules::rule;
use super::*;

/// A metadata timeout long enough for username lookups to finish even on a busy machine.
const WAIT_FOR_NAMES: &str = "containers: {metadata_timeout: 10s}";

/// Returns a directory with rules that print user and group names.
fn dir_with_rules() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join("rules.d")).unwrap();
    let rules = [
        rule(
            "Names",
            "evt.type = execve and proc.args = names",
            "<%user.name %group.name %user.homedir>",
        ),
        rule(
            "Argument",
            "evt.type in (setuid, setresuid)",
            "<%evt.arg.uid %evt.arg.euid >",
        ),
    ];
    fs::write(dir.path().join("rules.d/names.yaml"), rules.concat()).unwrap();
    dir
}

/// Waits for alert `number` (1-based) from `rule`, and asserts that its output contains `expected`.
#[track_caller]
fn assert_alert_contains(agent: &Agent, rule: &str, number: usize, expected: &str) {
    let alert = agent.nth_alert(rule, number);
    assert!(
        alert["output"].as_str().unwrap().contains(expected),
        "{:?}: expected {expected} in {alert}",
        agent.deployment
    );
}

/// Simulates LDAP with libnss-extrausers, which supplies two users and a group that aren't in
/// `/etc/passwd` or `/etc/group`. `MORE_MOUNTS` exposes them to an agent running in a pod.
#[test]
fn nss_users_are_resolved_on_first_event() {
    const DIRECTORY_SERVICE: &str = r"
        printf 'passwd: files extrausers\ngroup: files extrausers\n' >nsswitch.conf
        mkdir users
        echo alice.ldap:x:61234:61234::/home/alice:/bin/sh >users/passwd
        echo bob_example_org:x:3000000001:600::/b:/bin/sh >>users/passwd
        echo 'domain users:x:61235:' >users/group
        mount --bind nsswitch.conf /etc/nsswitch.conf
        mount --bind users /var/lib/extrausers
        MORE_MOUNTS='/usr /bin /lib /lib64 /var/lib/extrausers'";
    if !Path::new("/var/lib/extrausers").exists() {
        return tiercel_skip::skip("needs libnss-extrausers");
    }
    for deployment in deployments() {
        let mut shell = Shell::start();
        let agent = Agent::launch(
            deployment,
            dir_with_rules(),
            shell.process.id(),
            WAIT_FOR_NAMES,
            DIRECTORY_SERVICE,
        );
        let mut run_as = |uid: u32, gid: u32| {
            shell.run(&format!(
                "setpriv --reuid {uid} --regid {gid} --clear-groups /bin/true names"
            ))
        };

        run_as(61_234, 61_235);
        assert_alert_contains(&agent, "Names", 1, "<alice.ldap domain users /home/alice>");
        assert_alert_contains(&agent, "Argument", 1, " alice.ldap >");
        run_as(3_000_000_001, 0);
        assert_alert_contains(&agent, "Names", 2, "<bob_example_org root /b>");

        // This user isn't in the directory service.
        run_as(61_236, 0);
        assert_alert_contains(&agent, "Names", 3, "<<NA> root");
        if deployment == Deployment::Host {
            // A FIFO with no writer makes the directory service hang. The new user's event waits
            // until its lookup times out, so the cached user's later event overtakes it.
            fs::remove_file(agent.path("users/passwd")).unwrap();
            nix::unistd::mkfifo(&agent.path("users/passwd"), nix::sys::stat::Mode::S_IRWXU)
                .unwrap();
            run_as(61_237, 0);
            run_as(61_234, 0);
            assert_alert_contains(&agent, "Names", 4, "<alice.ldap root");
            assert_alert_contains(&agent, "Names", 5, "<<NA> root");
            assert_eq!(count_lookups(&agent, "failed"), 1);
        }
    }
}

/// Returns the number of name service lookups with the given result.
fn count_lookups(agent: &Agent, result: &str) -> u64 {
    agent.metric(&format!(
        "tiercel_agent_name_lookups_total{{result=\"{result}\"}}"
    ))
}

#[test]
fn ids_in_failed_calls_are_not_looked_up() {
    if !can_capture() {
        return;
    }
    let mut shell = Shell::start();
    let agent = Agent::start_in(dir_with_rules(), shell.process.id(), WAIT_FOR_NAMES);
    // In the Helm chart's container, the agent runs the host's `getent` through `/proc/1/root`. The
    // kernel denies that access if init has more capabilities than the agent.
    let has_getent =
        agent.deployment != Deployment::Chart || Path::new("/proc/1/root/bin/getent").exists();

    // Without `getent`, looking up an unknown user fails.
    let (expected_result, wrong_result) = if has_getent {
        ("unknown", "failed")
    } else {
        ("failed", "unknown")
    };

    // Run `commands`, then trigger an alert as a new unknown user, which costs one lookup. Lookups
    // complete in order, so all earlier lookups have been counted when that alert arrives.
    let mut lookups_after = |commands: &str, number| {
        shell.run(&format!(
            "{commands}; setpriv --reuid 6123{number} /bin/true names"
        ));
        agent.nth_alert("Names", number);
        assert_eq!(
            count_lookups(&agent, wrong_result),
            0,
            "unexpected `{wrong_result}` lookups"
        );
        count_lookups(&agent, expected_result)
    };

    // An unprivileged process tries and fails to switch to 100 different users. This triggers 100
    // alerts, but must not trigger 100 lookups.
    let before = lookups_after(":", 1);
    let after = lookups_after(
        "setpriv --reuid 1 perl -MPOSIX -e 'setuid($_) for 70001..70100'",
        2,
    );
    agent.nth_alert("Argument", 100);
    assert!(
        (1..100).contains(&(after - before)),
        "lookup count went from {before} to {after}"
    );
}

#[test]
fn seccomp_filter_allows_reading_socket_type() {
    if !can_capture() {
        return;
    }
    let (mut shell, dir) = (Shell::start(), dir_with_rules());
    let types = rule(
        "Types",
        "evt.type = openat and fd.name = /dev/full",
        "<%fd.types[5]>",
    );
    fs::write(dir.path().join("rules.d/types.yaml"), types).unwrap();
    let agent = Agent::start_in(dir, shell.process.id(), "");
    assert_eq!(agent.metric("tiercel_agent_seccomp_active"), 1);
    // This process keeps its file descriptors open until the shell's stdin is closed.
    writeln!(
        shell.process.stdin.as_mut().unwrap(),
        "bash -c 'exec 5<>/dev/udp/127.0.0.1/9 6</dev/full; read'"
    )
    .unwrap();
    assert_alert_contains(&agent, "Types", 1, "ipv4");
}

/// The agent runs in a container with its own users and PIDs, and monitors a shell on the host.
#[test]
fn agent_in_pod_resolves_host_users_files_and_processes() {
    if !can_capture() {
        return;
    }
    let mut shell = Shell::start();

    // Replace the agent's view of the host's `/etc/shadow` with an empty, hard-linked file.
    let shadow = "touch shadow; ln shadow link; mount --bind shadow /etc/shadow";
    let agent = Agent::launch(
        Deployment::Pod,
        dir_with_rules(),
        shell.process.id(),
        NO_EXTRA_CONFIG,
        shadow,
    );

    // On the host, UID 1 is `daemon`, whose home directory is `/usr/sbin`.
    shell.run("setpriv --reuid 1 --regid 1 --clear-groups /bin/true names");
    assert_alert_contains(&agent, "Names", 1, "<daemon daemon /usr/sbin>");

    // The agent recognizes a hard link to the host's `/etc/shadow` and resolves the reader's
    // ancestors: the shell and this test binary, whose name starts with `daemon-`.
    shell.run(&format!("cat {}", agent.path("link").display()));
    assert_alert_contains(&agent, "Shadow read", 1, "file=/etc/shadow user=root");
    assert_alert_contains(&agent, "Shadow read", 1, "parent=sh gparent=daemon-");

    // The agent's own reads of host files don't trigger alerts.
    assert!(
        agent
            .alerts()
            .iter()
            .all(|alert| alert["output_fields"]["proc.pid"] != agent.pid().as_raw())
    );

    // Access to the agent's memory is attributed to the host user.
    shell.run(&format!("true </proc/{}/mem", agent.pid()));
    assert_alert_contains(
        &agent,
        "Tiercel internal: agent process accessed",
        1,
        "user root",
    );
}

/// Files named in rules are matched by inode, regardless of the path used to reach them. In an
/// overlay with `xino=off`, files in different layers can share an inode number. Here both layers
/// are fresh tmpfs mounts that number their inodes from scratch, so one of the 40 new upper files
/// collides with `secret` in the lower layer.
#[test]
fn inode_collision_across_overlay_layers_does_not_match() {
    const OVERLAY: &str = "
        mkdir lower upper merged bound
        mount -t tmpfs none lower
        mount -t tmpfs none upper
        mkdir upper/files upper/work
        (cd lower; touch $(seq 20) secret)
        mount -t overlay none -o lowerdir=lower,upperdir=upper/files,workdir=upper/work,xino=off merged";
    const WRITES_AND_READS: &str = r#"
        touch renamed $(seq -f merged/new%g 40)
        collision=$(find merged/new* -inum $(stat -c %i merged/secret))
        ln "$collision" merged/link
        cat merged/link
        unshare --mount sh -c "mount --bind merged bound; cat bound/secret"
        mount --bind merged/secret renamed
        cat renamed merged/secret
        timeout 30 sh -c "until grep -qs \<merged/secret alerts.jsonl; do sleep 0.1; done" "#;
    if !can_capture() {
        return;
    }

    // The script reads the colliding upper file through `link`, then reads the real secret in three
    // ways and waits for the last alert.
    let dir = dir_with_rules();
    let dir_path = dir.path().display().to_string();
    let condition = format!("evt.type = openat and fd.name = {dir_path}/merged/secret");
    fs::write(
        dir.path().join("rules.d/secret.yaml"),
        rule("Secret", &condition, "<%fd.nameraw >"),
    )
    .unwrap();
    let mut shell = Shell::start();
    let agent = Agent::launch(
        Deployment::Host,
        dir,
        shell.process.id(),
        NO_EXTRA_CONFIG,
        OVERLAY,
    );
    shell.run(&format!(
        "nsenter --mount --target {} sh -ec 'cd {dir_path}{WRITES_AND_READS}'",
        agent.pid()
    ));

    // The first three alerts are for the real secret, so `link` didn't trigger one.
    for (number, name) in (1..).zip(["<bound/secret", "<renamed", "<merged/secret"]) {
        assert_alert_contains(&agent, "Secret", number, name);
    }
}

/// Starts a container whose shell reads from the `commands` FIFO. To run a command in the
/// container, write the command to file descriptor 3.
pub(crate) const START_CONTAINER: &str = r#"
    mkdir -p rootfs/bin rootfs/etc
    cp "$(command -v busybox)" rootfs/bin
    for name in sh su sed true sleep; do ln -s busybox rootfs/bin/$name; done
    echo root:x:0:0::/:/bin/sh >rootfs/etc/passwd
    echo root:x:0: >rootfs/etc/group
    id=$(pwd | sha256sum | cut -c-64)
    runc spec
    jq ".process.terminal = false | .root.readonly = false | .linux.cgroupsPath = \"/docker/$id\"
        | .process.capabilities[] += [\"CAP_SETUID\", \"CAP_SETGID\"]" config.json >changed
    mv changed config.json
    mkfifo commands
    runc --root "$PWD/runc" run "$id" <commands >&2 &
    exec 3>commands"#;

#[test]
fn resolves_accounts_added_or_renamed_in_container() {
    if ["runc", "busybox", "jq"]
        .iter()
        .any(|program| Command::new(program).arg("--help").output().is_err())
    {
        return tiercel_skip::skip("needs runc, busybox and jq");
    }
    for deployment in deployments() {
        // There is no container runtime to query, so events must not wait for metadata.
        let mut shell = Shell::start();
        let agent = Agent::launch(
            deployment,
            dir_with_rules(),
            shell.process.id(),
            "containers: {metadata_timeout: 0s}",
            NO_COMMANDS,
        );
        shell.run(&format!("cd {}{START_CONTAINER}", agent.path("").display()));

        // The container starts with `root` as its only user and group. The agent caches accounts
        // for one second, so the last step sleeps until the renamed user's old name expires.
        let steps = [
            (":", "root", "<root root />"),
            (
                "echo newbie:x:4712:4712::/:/bin/sh >>/etc/passwd",
                "newbie",
                "<newbie <NA> />",
            ),
            (
                "echo crew:x:4712: >>/etc/group",
                "newbie",
                "<newbie crew />",
            ),
            (
                "echo app:x:1:0::/bin:/bin/sh >>/etc/passwd",
                "app",
                "<app root /bin>",
            ),
            (
                "sed -i s/newbie/senior/ /etc/passwd; sleep 1.1",
                "senior",
                "<senior crew />",
            ),
        ];
        for (number, (change, user, expected)) in (1..).zip(steps) {
            shell.run(&format!(
                "echo \"{change}; su {user} -c '/bin/true names'\" >&3"
            ));
            assert_alert_contains(&agent, "Names", number, expected);
        }

        // The argument to `su`'s setuid call is resolved in the container, too: UID 1 is `app`
        // there, but `daemon` on the host.
        assert!(
            agent
                .alerts_for("Argument")
                .iter()
                .any(|alert| alert["output_fields"]["evt.arg.uid"] == "app")
        );

        // The container exits when its stdin is closed.
        shell.run("exec 3>&-; wait");
    }
}

/// Usernames are looked up in worker processes spawned by `tiercel-helper`. Lookups must keep
/// working after the workers are killed.
#[test]
fn killed_workers_are_replaced() {
    if !can_capture() {
        return;
    }
    let mut shell = Shell::start();
    let agent = Agent::launch(
        Deployment::Host,
        dir_with_rules(),
        shell.process.id(),
        WAIT_FOR_NAMES,
        NO_COMMANDS,
    );

    // Trigger a lookup for a nonexistent user. At startup, the agent also looks up the users
    // running other tests' processes. Lookups complete in order, so they have all been counted when
    // the alert arrives.
    shell.run("setpriv --reuid 61241 /bin/true names");
    agent.nth_alert("Names", 1);
    let unknown_before = count_lookups(&agent, "unknown");

    // Kill the workers and repeat with another user.
    let workers = format!("$(pgrep -P $(pgrep -P {} tiercel-helper))", agent.pid());
    shell.run(&format!(
        "kill -KILL {workers}; setpriv --reuid 61242 /bin/true names"
    ));
    agent.nth_alert("Names", 2);

    // An `unknown` result shows that a new worker handled the lookup. Without a worker, it would
    // have failed or timed out.
    assert_eq!(count_lookups(&agent, "failed"), 0);
    assert_eq!(count_lookups(&agent, "unknown"), unknown_before + 1);
    assert!(
        !agent
            .get("/metrics")
            .contains("tiercel_agent_lookup_timeouts_total{")
    );
}

#[test]
fn script_path_is_resolved_through_symlinks() {
    if !can_capture() {
        return;
    }
    let (mut shell, dir) = (Shell::start(), dir_with_rules());
    let rule = rule(
        "Script",
        "evt.type = execve and proc.script exists",
        "<%proc.script>",
    );
    fs::write(dir.path().join("rules.d/script.yaml"), rule).unwrap();
    let agent = Agent::launch(
        Deployment::Host,
        dir,
        shell.process.id(),
        NO_EXTRA_CONFIG,
        NO_COMMANDS,
    );

    // The alert reports the script's real path no matter how the script is invoked.
    let directory = agent.path("real").display().to_string();
    shell.run(&format!(
        "mkdir {directory}; cd {directory}; ln -s real ../link; echo '#!/bin/sh' >s; chmod +x s"
    ));
    for (number, command) in (1..).zip([
        "./s",
        "../link/s",
        "sh ../link/s",
        "sh /proc/self/cwd/s",
        "sh <../link/s",
    ]) {
        shell.run(command);
        assert_alert_contains(&agent, "Script", number, &format!("<{directory}/s>"));
    }
}
