//! Checks the hashes in alerts and rules against `sha256sum`.
//!
//! Each command's last argument is a marker that identifies its alert. Markers that end in `loud`
//! raise a warning, and markers that end in `quiet` raise a notice.

#![expect(clippy::string_slice, reason = "a panic only fails the test")]

use super::*;

const RULES: &str = "
- {rule: Warning, desc: d, priority: WARNING, condition: evt.type = execve and proc.args endswith loud, output: '%proc.args'}
- {rule: Notice, desc: d, priority: NOTICE, condition: evt.type = execve and proc.args endswith quiet, output: '%proc.args'}
- {rule: Listed, desc: d, priority: NOTICE, condition: evt.type = execve and indicator.list exists,
   output: '%indicator.list %indicator.value'}
";

/// Runs a shell from a memfd. The shell then waits for its own alert. The `memfd-loud` marker is
/// hardcoded because passing it as an argument would also raise an alert for Python.
const FROM_MEMFD: &str = "import os
file = os.memfd_create('x')
os.write(file, open('shell', 'rb').read())
os.execv(f'/proc/self/fd/{file}', ['sh', '-c', '. ./wait.sh', 'memfd-loud'])";

/// Waits up to 30 seconds for an alert containing `$1`, which defaults to `$0`.
const WAIT_FOR_ALERT: &str =
    r#"until grep -q "${1:-$0}" alerts.jsonl || [ $((waited += 1)) = 600 ]; do sleep 0.05; done"#;

/// Modifies a file's last byte through mmap. On tmpfs, this doesn't update any timestamps.
const MODIFY_VIA_MMAP: &str = "import mmap, sys
with open(sys.argv[1], 'r+b') as file, mmap.mmap(file.fileno(), 0) as mapped:
    mapped[-1] ^= 1";

/// Starts an agent whose directory contains `shell`, a copy of dash with a line appended to make
/// its hash unique.
fn start(deployment: Deployment, shell: &mut Shell) -> Agent {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir_all(dir.path().join("rules.d")).unwrap();
    fs::create_dir_all(dir.path().join("lists")).unwrap();
    for (name, text) in [
        ("rules.d/hashes.yaml", RULES),
        ("memfd.py", FROM_MEMFD),
        ("change.py", MODIFY_VIA_MMAP),
        ("wait.sh", WAIT_FOR_ALERT),
    ] {
        fs::write(dir.path().join(name), text).unwrap();
    }

    let root = dir.path().display().to_string();
    shell.run(&format!("cd {root}; cp /bin/dash shell; pwd >>shell"));
    let settings = format!("indicators: {{files: [{root}/lists]}}\nhashes: {{alert_timeout: 10s}}");
    Agent::launch(deployment, dir, shell.process.id(), &settings, NO_COMMANDS)
}

fn sha256sum(file: &Path) -> String {
    let output = Command::new("sha256sum").arg(file).output().unwrap();
    String::from_utf8(output.stdout).unwrap()[..64].to_owned()
}

/// Waits for an alert whose `proc.args` ends with `marker`, and returns its fields.
#[track_caller]
fn alert_fields(agent: &Agent, marker: &str) -> Value {
    let find = || {
        let mut alerts = agent.alerts().into_iter();
        alerts.find(|alert| {
            alert["output_fields"]["proc.args"]
                .as_str()
                .is_some_and(|args| args.ends_with(marker))
        })
    };
    agent.wait(marker, || find().is_some());
    find().unwrap()["output_fields"].take()
}

#[test]
fn warning_includes_executable_and_script_hashes() {
    for deployment in deployments() {
        let mut shell = Shell::start();
        let agent = start(deployment, &mut shell);
        let shell_hash = sha256sum(&agent.path("shell"));

        shell.run(
            "cp shell brief; ./brief -c : brief-loud
             cp shell deleted; ./deleted -c 'rm deleted; . ./wait.sh' deleted-loud
             /usr/bin/python3 memfd.py
             printf 'rm $0\\n. ./wait.sh\\n' | tee script >copy; cp shell dash; ./dash script script-loud
             ./shell -c : notice-quiet",
        );

        for marker in ["brief-loud", "deleted-loud", "memfd-loud", "script-loud"] {
            assert_eq!(
                alert_fields(&agent, marker)["proc.exe.sha256"],
                shell_hash,
                "{marker}"
            );
        }
        let script_hash = sha256sum(&agent.path("copy"));
        assert_eq!(
            alert_fields(&agent, "script-loud")["proc.script.sha256"],
            script_hash
        );
        assert_eq!(
            alert_fields(&agent, "notice-quiet")["proc.exe.sha256"],
            Value::Null
        );
    }
}

#[test]
fn script_is_hashed_only_if_its_process_can_open_it() {
    const USER: &str = "setpriv --reuid=65534 --regid=65534 --clear-groups";
    const MEMBER: &str = "setpriv --reuid=65534 --regid=65534 --groups=4242";
    const ROOT_WITHOUT_CAPABILITIES: &str = "setpriv --bounding-set=-all";
    const CONTAINER_ROOT: &str = "setpriv --bounding-set=-all,+dac_override";
    const ROOT_IN_USER_NAMESPACE: &str = "unshare --map-root-user";
    let cases = [
        (USER, "public", true),
        (USER, "private", false),
        (USER, "closed/public", false),
        (USER, "link", false),
        (USER, "shared", false),
        (MEMBER, "shared", true),
        (MEMBER, "denied", false),
        (ROOT_WITHOUT_CAPABILITIES, "private", false),
        (CONTAINER_ROOT, "private", true),
        (ROOT_IN_USER_NAMESPACE, "public", true),
        (ROOT_IN_USER_NAMESPACE, "private", false),
    ];

    for deployment in deployments() {
        let mut shell = Shell::start();
        let agent = start(deployment, &mut shell);
        shell.run(
            "chmod 755 .; echo : >public; chmod 644 public
             mkdir -m 700 closed; cp -p public closed; ln -s closed/public link
             install -m 600 -o 4242 public private
             install -m 640 -g 4242 public shared
             install -m 604 -g 4242 public denied",
        );

        for (number, (launcher, script, can_open)) in cases.into_iter().enumerate() {
            // The script exits at once. Its parent waits until the alert is written and `cat` ends.
            let marker = format!("{number}-loud");
            shell.run(&format!(
                "mkfifo {number}; {launcher} sh -c 'sh {script} {marker}; cat' <{number} & exec 3>{number}"
            ));
            let hash = alert_fields(&agent, &marker)["proc.script.sha256"].take();
            shell.run("exec 3>&-; wait");

            let expected = can_open.then(|| sha256sum(&agent.path("public")));
            assert_eq!(hash.as_str(), expected.as_deref(), "{launcher} sh {script}");
        }
    }
}

#[test]
fn reports_that_scripts_are_unreadable_without_setuid() {
    if !can_capture() {
        return;
    }
    let shell = Shell::start();
    let without_capability = r#"set -- setpriv --bounding-set=-setuid "$@""#;
    let agent = Agent::launch(
        Deployment::Host,
        tempfile::tempdir().unwrap(),
        shell.process.id(),
        NO_EXTRA_CONFIG,
        without_capability,
    );

    agent.wait("the agent reports the missing capability", || {
        agent.get("/readyz").contains("grant the SETUID")
    });
}

#[test]
fn hashes_short_lived_command_that_enters_container() {
    if !can_capture() {
        return;
    }
    let mut shell = Shell::start();
    let agent = start(Deployment::Host, &mut shell);

    // The program exists only in the target mount namespace. As with `docker exec`, none of the
    // command's ancestors can see it.
    shell.run(
        "mkdir inside
         unshare --mount sh -ec 'mount -t tmpfs none inside; cp shell inside; : >ready; sh wait.sh entered' &
         until [ -e ready ]; do sleep 0.05; done
         nsenter --mount --target $! sh -c 'exec $0 -c : entered-loud' $PWD/inside/shell; wait $!",
    );

    let hash = alert_fields(&agent, ": entered-loud")["proc.exe.sha256"].take();
    assert_eq!(hash, sha256sum(&agent.path("shell")));
}

#[test]
fn rehashes_program_modified_through_mmap() {
    if !can_capture() {
        return;
    }
    let mut shell = Shell::start();
    let agent = start(Deployment::Host, &mut shell);

    // The program lives on a tmpfs in a private mount namespace. The trailing `:` keeps the outer
    // shell's arguments from ending in `loud` and matching the rule.
    shell.run(
        "mkdir memory; unshare --mount sh -ec 'mount -t tmpfs none memory; cp shell memory
           memory/shell -c \". ./wait.sh\" before-loud
           /usr/bin/python3 change.py memory/shell; cp memory/shell changed
           memory/shell -c \". ./wait.sh\" after-loud; :'",
    );

    let hash_for = |marker| alert_fields(&agent, marker)["proc.exe.sha256"].take();
    assert_eq!(hash_for("before-loud"), sha256sum(&agent.path("shell")));
    assert_eq!(hash_for("after-loud"), sha256sum(&agent.path("changed")));
    assert_ne!(hash_for("before-loud"), hash_for("after-loud"));
}

#[test]
fn newly_added_indicator_list_matches_first_run() {
    for deployment in deployments() {
        let mut shell = Shell::start();
        let agent = start(deployment, &mut shell);

        shell.run("sha256sum shell >lists/.new; mv lists/.new lists/malware.txt");
        agent.wait("the list is loaded", || {
            agent.read("agent.log").contains("loaded indicator list")
        });
        shell.run("/bin/true; ./shell -c :");

        let fields = agent.nth_alert("Listed", 1)["output_fields"].take();
        assert_eq!(fields["indicator.list"], "malware");
        assert_eq!(fields["indicator.value"], sha256sum(&agent.path("shell")));
    }
}
