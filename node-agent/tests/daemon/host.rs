//! Users and files are those of the host and of each container, wherever the agent runs.

use super::rules::rule;
use super::*;

/// A long metadata timeout, so that even on a busy machine, events wait for their user names.
const WAIT_FOR_NAMES: &str = "containers: {metadata_timeout: 10s}";

/// Returns a directory with rules that print names.
fn with_rules() -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    fs::create_dir(folder.path().join("rules.d")).unwrap();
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
    fs::write(folder.path().join("rules.d/names.yaml"), rules.concat()).unwrap();
    folder
}

/// Waits for the alert of `rule` with this number (the first is 1), and asserts that its output
/// contains `expected`.
#[track_caller]
fn check_alert(agent: &Agent, rule: &str, number: usize, expected: &str) {
    let alert = agent.nth_alert(rule, number);
    assert!(
        alert["output"].as_str().unwrap().contains(expected),
        "{:?}: no {expected} in {alert}",
        agent.place
    );
}

/// The shell script `DIRECTORY_SERVICE` imitates LDAP with libnss-extrausers: it adds two users and
/// a group that are not in `/etc/passwd` and `/etc/group`. `MORE_MOUNTS` makes them visible if the
/// agent runs in a pod. `check_alert` waits for the n-th alert of a rule, and asserts that its
/// output contains a text.
#[test]
fn users_of_the_name_service_are_named_in_their_first_event() {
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
    for place in places() {
        let mut shell = Shell::start();
        let agent = Agent::launch(
            place,
            with_rules(),
            shell.process.id(),
            WAIT_FOR_NAMES,
            DIRECTORY_SERVICE,
        );
        let mut run_as = |uid: u32, gid: u32| {
            shell.run(&format!(
                "setpriv --reuid {uid} --regid {gid} --clear-groups /bin/true names"
            ))
        };

        // The rule `Names` prints `<USER GROUP HOME>`. The rule `Argument` prints the target user
        // of a setuid call.
        run_as(61_234, 61_235);
        check_alert(&agent, "Names", 1, "<alice.ldap domain users /home/alice>");
        check_alert(&agent, "Argument", 1, " alice.ldap >");
        run_as(3_000_000_001, 0);
        check_alert(&agent, "Names", 2, "<bob_example_org root /b>");

        // The directory service does not know this user, so the name is printed as `<NA>`.
        run_as(61_236, 0);
        check_alert(&agent, "Names", 3, "<<NA> root");
        if place == Place::Host {
            // A named pipe without a writer makes the directory service hang. The event of a new
            // user waits in vain for its name, so the later event of the cached user overtakes it.
            fs::remove_file(agent.path("users/passwd")).unwrap();
            nix::unistd::mkfifo(&agent.path("users/passwd"), nix::sys::stat::Mode::S_IRWXU)
                .unwrap();
            run_as(61_237, 0);
            run_as(61_234, 0);
            check_alert(&agent, "Names", 4, "<alice.ldap root");
            check_alert(&agent, "Names", 5, "<<NA> root");
            assert_eq!(count_lookups(&agent, "failed"), 1);
        }
    }
}

/// Returns how many lookups in the name service have ended with this result.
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
    let agent = Agent::start_in(with_rules(), shell.process.id(), WAIT_FOR_NAMES);
    // In the Helm chart's container, the agent runs the host's `getent` through `/proc/1/root`. The
    // kernel denies that access if init has more capabilities than the agent.
    let has_getent = agent.place != Place::Chart || Path::new("/proc/1/root/bin/getent").exists();

    // Without `getent`, the lookup of an unknown user fails.
    let (expected_result, wrong_result) = if has_getent {
        ("unknown", "failed")
    } else {
        ("failed", "unknown")
    };

    // Runs the commands, and then a program that causes alert `number` of the rule `Names`. The
    // program runs as a new unknown user, 61231 or 61232, which costs one lookup. Returns the
    // number of lookups so far. Lookups are answered in their order, so all earlier ones are
    // counted when that alert arrives.
    let mut lookups_after = |commands: &str, number| {
        shell.run(&format!(
            "{commands}; setpriv --reuid 6123{number} /bin/true names"
        ));
        agent.nth_alert("Names", number);
        assert_eq!(
            count_lookups(&agent, wrong_result),
            0,
            "lookups with the result `{wrong_result}`"
        );
        count_lookups(&agent, expected_result)
    };

    // The first call runs no command (`:`), and only takes the count. In the second call, an
    // unprivileged process fails to switch to 100 different users. That causes 100 alerts of the
    // rule `Argument`, which matches every setuid call, but must not cause 100 lookups.
    let before = lookups_after(":", 1);
    let after = lookups_after(
        "setpriv --reuid 1 perl -MPOSIX -e 'setuid($_) for 70001..70100'",
        2,
    );
    agent.nth_alert("Argument", 100);
    assert!(
        (1..100).contains(&(after - before)),
        "{before} lookups, then {after}"
    );
}

#[test]
fn seccomp_filter_permits_reading_the_type_of_a_socket() {
    if !can_capture() {
        return;
    }
    let (mut shell, folder) = (Shell::start(), with_rules());
    let types = rule(
        "Types",
        "evt.type = openat and fd.name = /dev/full",
        "<%fd.types[5]>",
    );
    fs::write(folder.path().join("rules.d/types.yaml"), types).unwrap();
    let agent = Agent::start_in(folder, shell.process.id(), "");
    assert_eq!(agent.metric("tiercel_agent_seccomp_active"), 1);
    // This process keeps its descriptors open until the standard input of the shell is closed.
    writeln!(
        shell.process.stdin.as_mut().unwrap(),
        "bash -c 'exec 5<>/dev/udp/127.0.0.1/9 6</dev/full; read'"
    )
    .unwrap();
    check_alert(&agent, "Types", 1, "ipv4");
}

/// The agent runs in a container with its own users and PIDs, and monitors a shell on the host.
/// `check_alert` waits for the n-th alert of a rule, and asserts that its output contains a text.
#[test]
fn agent_in_a_pod_knows_the_users_files_and_processes_of_the_host() {
    if !can_capture() {
        return;
    }
    let mut shell = Shell::start();

    // These commands replace the host's `/etc/shadow`, as the agent sees it, with an empty file
    // that has the hard link `link`.
    let shadow = "touch shadow; ln shadow link; mount --bind shadow /etc/shadow";
    let agent = Agent::launch(
        Place::Pod,
        with_rules(),
        shell.process.id(),
        NO_SETTINGS,
        shadow,
    );

    // The rule `Names` matches `/bin/true names` and prints `<USER GROUP HOME>`. On the host, user
    // 1 is `daemon` with the home directory `/usr/sbin`.
    shell.run("setpriv --reuid 1 --regid 1 --clear-groups /bin/true names");
    check_alert(&agent, "Names", 1, "<daemon daemon /usr/sbin>");

    // A hard link to the host's `/etc/shadow` is recognised, and the reader's ancestors are known:
    // the shell, and this test program, whose name starts with `daemon-`.
    shell.run(&format!("cat {}", agent.path("link").display()));
    check_alert(&agent, "Shadow read", 1, "file=/etc/shadow user=root");
    check_alert(&agent, "Shadow read", 1, "parent=sh gparent=daemon-");

    // The agent's own reads of the host's files cause no alert.
    assert!(
        agent
            .alerts()
            .iter()
            .all(|alert| alert["output_fields"]["proc.pid"] != agent.pid().as_raw())
    );

    // An access to the agent's memory is reported with the user of the host.
    shell.run(&format!("true </proc/{}/mem", agent.pid()));
    check_alert(
        &agent,
        "Tiercel internal: agent process accessed",
        1,
        "user root",
    );
}

/// The agent recognises a file that a rule names by its inode, whichever path leads to it. In an
/// overlay with `xino=off`, files of different layers can have the same inode number. `OVERLAY`
/// builds such an overlay from two fresh tmpfs, which both count their inodes from the start, so
/// one of the 40 new upper files gets the number of the lower file `secret`.
#[test]
fn files_of_another_layer_with_the_same_inode_number_are_other_files() {
    const OVERLAY: &str = "
        mkdir lower upper merged bound
        mount -t tmpfs none lower
        mount -t tmpfs none upper
        mkdir upper/files upper/work
        (cd lower; touch $(seq 20) secret)
        mount -t overlay none -o lowerdir=lower,upperdir=upper/files,workdir=upper/work,xino=off merged";
    const WRITES_AND_READS: &str = r#"
        touch renamed $(seq -f merged/new%g 40)
        twin=$(find merged/new* -inum $(stat -c %i merged/secret))
        ln "$twin" merged/link
        cat merged/link
        unshare --mount sh -c "mount --bind merged bound; cat bound/secret"
        mount --bind merged/secret renamed
        cat renamed merged/secret
        timeout 30 sh -c "until grep -qs \<merged/secret alerts.jsonl; do sleep 0.1; done" "#;
    if !can_capture() {
        return;
    }

    // The rule names `secret`, and prints `<` and the path as the program gave it. The script
    // `WRITES_AND_READS` finds the upper file with the same inode number, and reads it as `link`.
    // It then reads the real secret in three ways, and waits for the last alert.
    let folder = with_rules();
    let shown = folder.path().display().to_string();
    let condition = format!("evt.type = openat and fd.name = {shown}/merged/secret");
    fs::write(
        folder.path().join("rules.d/secret.yaml"),
        rule("Secret", &condition, "<%fd.nameraw >"),
    )
    .unwrap();
    let mut shell = Shell::start();
    let agent = Agent::launch(
        Place::Host,
        folder,
        shell.process.id(),
        NO_SETTINGS,
        OVERLAY,
    );
    shell.run(&format!(
        "nsenter --mount --target {} sh -ec 'cd {shown}{WRITES_AND_READS}'",
        agent.pid()
    ));

    // The first three alerts are for the real secret, so `link` has caused none.
    for (number, name) in (1..).zip(["<bound/secret", "<renamed", "<merged/secret"]) {
        check_alert(&agent, "Secret", number, name);
    }
}

/// Starts a container with a shell that reads commands from the named pipe `commands`, open as
/// descriptor 3.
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
fn accounts_that_a_container_adds_or_renames_are_named() {
    if ["runc", "busybox", "jq"]
        .iter()
        .any(|program| Command::new(program).arg("--help").output().is_err())
    {
        return tiercel_skip::skip("needs runc, busybox and jq");
    }
    for place in places() {
        // No container runtime answers the agent here, so events must not wait for metadata. The
        // script `START_CONTAINER` starts a container whose only user and group is `root`.
        let mut shell = Shell::start();
        let agent = Agent::launch(
            place,
            with_rules(),
            shell.process.id(),
            "containers: {metadata_timeout: 0s}",
            NO_COMMANDS,
        );
        shell.run(&format!("cd {}{START_CONTAINER}", agent.path("").display()));

        // Each step has a command that changes the container's accounts (`:` changes nothing), the
        // user who then runs a program, and the `<USER GROUP HOME>` in the alert of the rule
        // `Names`. `<NA>` is a group without a name. Descriptor 3 leads to the container's shell.
        // The agent reads the accounts again once they are a second old, so the last step sleeps
        // until the old name of the renamed user has expired.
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
            check_alert(&agent, "Names", number, expected);
        }

        // The rule `Argument` reports the setuid calls of `su`. Their argument has the name from
        // the container too: user 1 is `app` there, but `daemon` on the host.
        assert!(
            agent
                .alerts_of("Argument")
                .iter()
                .any(|alert| alert["output_fields"]["evt.arg.uid"] == "app")
        );

        // Closing its input ends the container.
        shell.run("exec 3>&-; wait");
    }
}

/// The agent looks up the names of users in worker processes, which are children of its child
/// `tiercel-helper`. A lookup must still succeed after these workers were killed.
#[test]
fn killed_helpers_are_replaced() {
    if !can_capture() {
        return;
    }
    let mut shell = Shell::start();
    let agent = Agent::launch(
        Place::Host,
        with_rules(),
        shell.process.id(),
        WAIT_FOR_NAMES,
        NO_COMMANDS,
    );

    // Run a program as a user that does not exist. The rule `Names` reports that program, and needs
    // the name of the user. At its start, the agent also looks up the users of other tests'
    // processes. Lookups are answered in their order, so those are counted when the alert arrives.
    shell.run("setpriv --reuid 61241 /bin/true names");
    agent.nth_alert("Names", 1);
    let unknown_before = count_lookups(&agent, "unknown");

    // Kill the workers, and do the same with another user.
    let workers = format!("$(pgrep -P $(pgrep -P {} tiercel-helper))", agent.pid());
    shell.run(&format!(
        "kill -KILL {workers}; setpriv --reuid 61242 /bin/true names"
    ));
    agent.nth_alert("Names", 2);

    // The result `unknown` is the right answer, so a new worker has done the lookup. Without a
    // worker, the lookup would have failed or timed out.
    assert_eq!(count_lookups(&agent, "failed"), 0);
    assert_eq!(count_lookups(&agent, "unknown"), unknown_before + 1);
    assert!(
        !agent
            .get("/metrics")
            .contains("tiercel_agent_lookup_timeouts_total{")
    );
}

#[test]
fn script_is_known_behind_links() {
    if !can_capture() {
        return;
    }
    let (mut shell, folder) = (Shell::start(), with_rules());
    let rule = rule(
        "Script",
        "evt.type = execve and proc.script exists",
        "<%proc.script>",
    );
    fs::write(folder.path().join("rules.d/script.yaml"), rule).unwrap();
    let agent = Agent::launch(
        Place::Host,
        folder,
        shell.process.id(),
        NO_SETTINGS,
        NO_COMMANDS,
    );

    // The script is `real/s`, and `link` points to `real`. However the script is started, the alert
    // has its real path. `check_alert` waits for the alert with this number, and looks for the path
    // in its output.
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
        check_alert(&agent, "Script", number, &format!("<{directory}/s>"));
    }
}
