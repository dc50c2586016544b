//! Checks `proc.real_name`, `proc.is_installed` and `proc.trusted_program` against disguised
//! programs.

use super::rules::rule;
use super::*;

/// Commands that open `/dev/full` once, and the expected fields. The working directory is
/// temporary, and `$USER_NS` runs a command as `nobody` in new user and mount namespaces.
const CASES: &str = r#"
    head -c0 /dev/full                                                => head true /usr/bin/head
    $NOBODY head -c0 /dev/full                                        => head true <NA>
    ln -s /usr/bin/head docker; ./docker -c0 /dev/full                => head true /usr/bin/head
    cp /usr/bin/head head; ./head -c0 /dev/full                       => head false <NA>
    ln head hard; ./hard -c0 /dev/full                                => head false <NA>
    $LOADER ./docker -c0 /dev/full                                    => head false <NA>
    echo ': </dev/full' >passwd; bash passwd                          => bash false <NA>
    perl -e '$0 = "runc"; open F, "/dev/full"'                        => perl true /usr/bin/perl
    LD_PRELOAD=$LIBC head -c0 /dev/full                               => head true /usr/bin/head
    LD_PRELOAD=./libc.so.6 head -c0 /dev/full                         => head false <NA>
    LD_LIBRARY_PATH=. head -c0 /dev/full                              => head false <NA>
    LD_LIBRARY_PATH=. env -i head -c0 /dev/full                       => head true /usr/bin/head
    $USER_NS "mount -B libc.so.6 $LIBC; head -c0 /dev/full"           => head false <NA>
    /usr/bin/python3 -c "$TRACE" head -c0 /dev/full                   => head true /usr/bin/head
    $NOBODY /usr/bin/python3 -c "$TRACE" head -c0 /dev/full           => head false <NA>
    $USER_NS 'head -c0 /dev/full'                                     => head true <NA>
    $USER_NS 'mount -B /usr/bin/head /usr/bin/id; id -c0 /dev/full'   => head false <NA>
    $USER_NS 'mount -B . /usr/sbin; /usr/sbin/head -c0 /dev/full'     => head false <NA>
    in_opt '/opt/head -c0 /dev/full'                                  => head true /opt/head
    in_opt 'chown nobody /opt/head; /opt/head -c0 /dev/full'          => head false <NA>
    in_opt 'chmod g+w /opt; /opt/head -c0 /dev/full'                  => head false <NA>
    in_opt 'chmod u+s /opt/head; $NOBODY /opt/head -c0 /dev/full'     => head true /opt/head
    in_opt 'bash /opt/passwd'                                         => passwd true /opt/passwd
    in_opt 'chown nobody /opt; bash /opt/passwd'                      => bash false <NA>"#;

/// `in_opt` keeps its private `/opt` mounted until the agent has reported case number `$N`.
const PRELUDE: &str = r#"
    mkdir -m 777 files; cd files; chmod 755 ..
    export NOBODY='setpriv --reuid nobody --clear-groups'
    USER_NS="$NOBODY unshare -rm sh -c"
    LOADER=$(ldd /usr/bin/head | grep -o '/[^ ]*/ld-[^ ]*')
    LIBC=$(ldd /usr/bin/head | grep -o '/[^ ]*/libc.so.6'); install -o nobody $LIBC .
    TRACE='import ctypes, os, sys
ptrace, TRACEME, DETACH = ctypes.CDLL(None).ptrace, 0, 17
if not os.fork():
    ptrace(TRACEME, 0, None, None)
    os.execvp(sys.argv[1], sys.argv[1:])
ptrace(DETACH, os.wait()[0], None, None)
os.wait()'
    in_opt() {
        timeout 60 unshare -m sh -c "mount -t tmpfs -o mode=755 none /opt; cp head passwd /opt; $1
            until [ \$(grep -c Mark ../alerts.jsonl) -ge $N ]; do sleep 0.05; done"
    }"#;

fn launch(deployment: Deployment, shell: &Shell) -> Agent {
    let dir = tempfile::tempdir().unwrap();
    let mark = rule(
        "Mark",
        "evt.type = openat and fd.name = /dev/full",
        "<%proc.real_name %proc.is_installed %proc.trusted_program>",
    );
    fs::create_dir(dir.path().join("rules.d")).unwrap();
    fs::write(dir.path().join("rules.d/mark.yaml"), mark).unwrap();
    Agent::launch(
        deployment,
        dir,
        shell.process.id(),
        NO_EXTRA_CONFIG,
        NO_COMMANDS,
    )
}

#[test]
fn disguises_change_neither_name_nor_trust() {
    for deployment in deployments() {
        let mut shell = Shell::start();
        let agent = launch(deployment, &shell);
        shell.run(&format!("cd {}{PRELUDE}", agent.path("").display()));

        for (number, case) in CASES.lines().enumerate().skip(1) {
            let (command, expected) = case.split_once(" => ").unwrap();
            shell.run(&format!("N={number}; {command}"));

            let output = agent.nth_alert("Mark", number)["output"].to_string();
            assert!(
                output.contains(&format!("<{expected}>")),
                "{deployment:?}: {case}: {output}"
            );
        }
    }
}

#[test]
fn identifies_programs_that_predate_the_agent() {
    for deployment in deployments() {
        let dir = tempfile::tempdir().unwrap();
        let mut shell = Shell::start();
        shell.run(&format!(
            "cd {}; mkfifo 1 2; ln -s /usr/bin/head link; cp /usr/bin/head copy
             timeout 300 ./link -qc1 1 /dev/full >/dev/null &
             timeout 300 ./copy -qc1 2 /dev/full >/dev/null &
             exec 5>1 6>2",
            dir.path().display()
        ));
        let agent = launch(deployment, &shell);

        for (number, command, expected) in [
            (1, "echo >&5", "<head true /usr/bin/head>"),
            (2, "echo >&6", "<copy false <NA>>"),
        ] {
            shell.run(command);
            let output = agent.nth_alert("Mark", number)["output"].to_string();
            assert!(output.contains(expected), "{deployment:?}: {output}");
        }
    }
}
