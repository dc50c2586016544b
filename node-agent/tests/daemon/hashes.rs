//! Hashes in alerts and rules, compared with those of `sha256sum`.

use super::*;

const RULES: &str = "
- {rule: Warning, desc: d, priority: WARNING, condition: evt.type = execve and proc.args endswith loud, output: '%proc.args'}
- {rule: Notice, desc: d, priority: NOTICE, condition: evt.type = execve and proc.args endswith quiet, output: '%proc.args'}
- {rule: Listed, desc: d, priority: NOTICE, condition: evt.type = execve and indicator.list exists,
   output: '%indicator.list %indicator.value'}
";

/// Runs a copy of a shell from a memfd. That shell waits for the alert of its own start. The mark
/// `memfd-loud` is in this script, because as an argument it would also raise an alert about Python.
const FROM_MEMFD: &str = "import os
file = os.memfd_create('x')
os.write(file, open('shell', 'rb').read())
os.execv(f'/proc/self/fd/{file}', ['sh', '-c', '. ./wait.sh', 'memfd-loud'])";

/// Waits until there is an alert that contains `$0` or `$1`, for half a minute at most.
const WAIT: &str =
    r#"until grep -q "${1:-$0}" alerts.jsonl || [ $((waited += 1)) = 600 ]; do sleep 0.05; done"#;

/// Changes the last byte of a file through a mapping. On tmpfs, that changes none of its times.
const CHANGE: &str = "import mmap, sys
with open(sys.argv[1], 'r+b') as file, mmap.mmap(file.fileno(), 0) as mapped:
    mapped[-1] ^= 1";

/// Starts an agent. Its directory contains the program `shell`: a copy of dash with a line
/// appended, so that no other file has the same hash.
fn start(place: Place, shell: &mut Shell) -> Agent {
    let folder = tempfile::tempdir().unwrap();
    fs::create_dir_all(folder.path().join("rules.d")).unwrap();
    fs::create_dir_all(folder.path().join("lists")).unwrap();
    for (name, text) in [
        ("rules.d/hashes.yaml", RULES),
        ("memfd.py", FROM_MEMFD),
        ("change.py", CHANGE),
        ("wait.sh", WAIT),
    ] {
        fs::write(folder.path().join(name), text).unwrap();
    }

    let shown = folder.path().display().to_string();
    shell.run(&format!("cd {shown}; cp /bin/dash shell; pwd >>shell"));
    let settings =
        format!("indicators: {{files: [{shown}/lists]}}\nhashes: {{alert_timeout: 10s}}");
    Agent::launch(place, folder, shell.process.id(), &settings, NO_COMMANDS)
}

fn sha256sum(file: &Path) -> String {
    let output = Command::new("sha256sum").arg(file).output().unwrap();
    String::from_utf8(output.stdout).unwrap()[..64].to_owned()
}

/// Waits for the alert of the program whose arguments end with `mark`, and returns its fields.
#[track_caller]
fn fields_of(agent: &Agent, mark: &str) -> Value {
    let find = || {
        let mut alerts = agent.alerts().into_iter();
        alerts.find(|alert| {
            alert["output_fields"]["proc.args"]
                .as_str()
                .is_some_and(|it| it.ends_with(mark))
        })
    };
    agent.wait(mark, || find().is_some());
    find().unwrap()["output_fields"].take()
}

#[test]
fn warning_has_the_hashes_of_its_program_and_script() {
    for place in places() {
        let mut shell = Shell::start();
        let agent = start(place, &mut shell);
        let of_shell = sha256sum(&agent.path("shell"));

        shell.run(
            "cp shell brief; ./brief -c : brief-loud
             cp shell deleted; ./deleted -c 'rm deleted; . ./wait.sh' deleted-loud
             /usr/bin/python3 memfd.py
             printf 'rm $0\\n. ./wait.sh\\n' | tee script >copy; cp shell dash; ./dash script script-loud
             ./shell -c : notice-quiet",
        );

        for mark in ["brief-loud", "deleted-loud", "memfd-loud", "script-loud"] {
            assert_eq!(
                fields_of(&agent, mark)["proc.exe.sha256"],
                of_shell,
                "{mark}"
            );
        }
        let of_script = sha256sum(&agent.path("copy"));
        assert_eq!(
            fields_of(&agent, "script-loud")["proc.script.sha256"],
            of_script
        );
        assert_eq!(
            fields_of(&agent, "notice-quiet")["proc.exe.sha256"],
            Value::Null
        );
    }
}

#[test]
fn short_command_that_has_entered_a_container_has_its_hash() {
    if !can_capture() {
        return;
    }
    let mut shell = Shell::start();
    let agent = start(Place::Host, &mut shell);

    // The command runs a program that exists only in the mount namespace that `nsenter` enters. As
    // with `docker exec`, no ancestor of the command can see that program.
    shell.run(
        "mkdir inside
         unshare --mount sh -ec 'mount -t tmpfs none inside; cp shell inside; : >ready; sh wait.sh entered' &
         until [ -e ready ]; do sleep 0.05; done
         nsenter --mount --target $! sh -c 'exec $0 -c : entered-loud' $PWD/inside/shell; wait $!",
    );

    let hash = fields_of(&agent, ": entered-loud")["proc.exe.sha256"].take();
    assert_eq!(hash, sha256sum(&agent.path("shell")));
}

#[test]
fn program_that_was_changed_through_a_mapping_has_its_new_hash() {
    if !can_capture() {
        return;
    }
    let mut shell = Shell::start();
    let agent = start(Place::Host, &mut shell);

    // The program is on tmpfs, in a mount namespace of its own. The rule matches arguments that end
    // with `loud`, so the final `:` keeps the outer shell from matching too.
    shell.run(
        "mkdir memory; unshare --mount sh -ec 'mount -t tmpfs none memory; cp shell memory
           memory/shell -c \". ./wait.sh\" before-loud
           /usr/bin/python3 change.py memory/shell; cp memory/shell changed
           memory/shell -c \". ./wait.sh\" after-loud; :'",
    );

    let hash_at = |mark| fields_of(&agent, mark)["proc.exe.sha256"].take();
    assert_eq!(hash_at("before-loud"), sha256sum(&agent.path("shell")));
    assert_eq!(hash_at("after-loud"), sha256sum(&agent.path("changed")));
    assert_ne!(hash_at("before-loud"), hash_at("after-loud"));
}

#[test]
fn first_run_of_a_program_is_found_in_a_list_that_was_added_later() {
    for place in places() {
        let mut shell = Shell::start();
        let agent = start(place, &mut shell);

        shell.run("sha256sum shell >lists/.new; mv lists/.new lists/malware.txt");
        agent.wait("the list is loaded", || {
            agent
                .read("agent.log")
                .contains("loaded a list of indicators")
        });
        shell.run("/bin/true; ./shell -c :");

        let fields = agent.nth_alert("Listed", 1)["output_fields"].take();
        assert_eq!(fields["indicator.list"], "malware");
        assert_eq!(fields["indicator.value"], sha256sum(&agent.path("shell")));
    }
}
