//! The startup scan finds existing processes, whatever state they are in.

use super::rules::rule;
use super::*;

/// Starts one process for each state given as an argument. On SIGUSR1, each process opens a file
/// named after its state.
const SPAWN_SCRIPT: &str = r#"
import ctypes, os, signal, sys, threading, time
libc = ctypes.PyDLL(None)
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])

def open_file_on_signal(state):
    signal.sigwait([signal.SIGUSR1])
    os.open(f"state-{state}", os.O_CREAT)
    os._exit(0)

def fork_with_lower_pid():
    target_pid = ctypes.c_int(next(pid for pid in range(os.getppid() - 1, 1, -1) if not os.path.exists(f"/proc/{pid}")))
    arguments = (ctypes.c_uint64 * 11)(0, 0, 0, 0, signal.SIGCHLD, 0, 0, 0, ctypes.addressof(target_pid), 1, 0)
    return libc.syscall(435, arguments, ctypes.c_size_t(88))

children = {}
for state in sys.argv[1:]:
    children[state] = fork_with_lower_pid() if state == "lower" else os.fork()
    if children[state] == 0:
        if state in ["thread", "headless"]:
            threading.Thread(target=open_file_on_signal, args=[state]).start()
            if state == "headless":
                ctypes.CDLL(None).pthread_exit(None)
            time.sleep(60)
        elif state == "traced":
            libc.ptrace(0, 0, None, None)
        elif state == "undumpable":
            libc.prctl(4, 0)
        elif state == "renamed":
            libc.prctl(15, b"a) Z 1 (\n\xff")
        elif state == "parent" and os.fork() == 0:
            os._exit(0)
        open_file_on_signal(state)
time.sleep(0.5)
os.kill(children["stopped"], signal.SIGSTOP)
open("ready", "w")
signal.sigtimedwait([signal.SIGUSR1], 60)
os.kill(children["stopped"], signal.SIGCONT)
for child in children.values():
    os.kill(child, signal.SIGUSR1)
    os.waitpid(child, 0)
"#;

#[test]
fn scan_finds_processes_in_every_state() {
    // A `headless` process has lost its main thread, a `parent` process has a zombie child, and a
    // `lower` process has a lower PID than its parent.
    let states = [
        "sleeping",
        "stopped",
        "traced",
        "thread",
        "headless",
        "undumpable",
        "renamed",
        "parent",
        "lower",
    ];
    for deployment in deployments() {
        let (mut shell, dir) = (Shell::start(), tempfile::tempdir().unwrap());
        fs::write(dir.path().join("states.py"), SPAWN_SCRIPT).unwrap();
        fs::create_dir(dir.path().join("rules.d")).unwrap();
        let output = "%fd.filename %proc.exepath %proc.args %proc.cwd %user.name %proc.aname[2]";
        let rule = rule(
            "State",
            "evt.type = openat and fd.filename startswith state-",
            output,
        );
        fs::write(dir.path().join("rules.d/states.yaml"), rule).unwrap();

        // The agent starts after the processes, so it never sees their forks and execs.
        let (dir_path, arguments) = (
            dir.path().display().to_string(),
            format!("states.py {}", states.join(" ")),
        );
        shell.run(&format!(
            "cd {dir_path}; /usr/bin/python3 {arguments} & until [ -e ready ]; do sleep 0.1; done"
        ));
        let agent = Agent::launch(
            deployment,
            dir,
            shell.process.id(),
            NO_EXTRA_CONFIG,
            NO_COMMANDS,
        );

        // Each alert must include the process's executable, arguments, working directory, user and
        // grandparent. The processes are children of the script, so their grandparent is `sh`.
        shell.run("kill -USR1 $!; wait");
        let python = Path::new("/usr/bin/python3").canonicalize().unwrap();
        for (number, state) in (1..).zip(states) {
            let alert = agent.nth_alert("State", number);
            let expected = format!(
                "state-{state} {} {arguments} {dir_path}/ root sh",
                python.display()
            );
            assert!(
                alert["output"].as_str().unwrap().contains(&expected),
                "{deployment:?}: expected `{expected}` in {alert}"
            );
        }
    }
}
