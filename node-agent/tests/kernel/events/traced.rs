//! System calls whose first argument a tracer replaces. On arm64, the kernel keeps reporting the
//! original argument to BPF programs.

use crate::harness::script_alert_outputs;

/// The child names descriptors 100 and 102, and its parent substitutes 101 and 103.
const SCRIPT: &str = r#"mkdir decoy real; touch decoy/key real/key
cp /bin/true decoy/tool; cp /bin/true real/tool
python3 -c '
import ctypes, os, signal
TRACEME, SYSCALL, GETREGSET, SETREGSET, GENERAL_REGISTERS = 0, 24, 0x4204, 0x4205, 1
FIRST_ARGUMENT = {"x86_64": 14, "aarch64": 0}[os.uname().machine]
ptrace = ctypes.CDLL(None).ptrace
for number, path in enumerate(["decoy", "real", "decoy/tool", "real/tool"], 100):
    os.dup2(os.open(path, os.O_PATH), number)

if (child := os.fork()) == 0:
    ptrace(TRACEME, 0, None, None)
    os.kill(os.getpid(), signal.SIGSTOP)
    os.open("key", os.O_RDONLY, dir_fd=100)
    os.execve(102, ["tool"], {})

registers = (ctypes.c_uint64 * 34)()
vector = (ctypes.c_size_t * 2)(ctypes.addressof(registers), ctypes.sizeof(registers))
while os.WIFSTOPPED(os.waitpid(child, 0)[1]):
    ptrace(GETREGSET, child, GENERAL_REGISTERS, vector)
    if registers[FIRST_ARGUMENT] in (100, 102):
        registers[FIRST_ARGUMENT] += 1
        ptrace(SETREGSET, child, GENERAL_REGISTERS, vector)
    ptrace(SYSCALL, child, None, None)
'"#;

#[test]
fn tracer_cannot_disguise_opened_files_or_programs() {
    let cases = [
        (
            "evt.type = openat and evt.is_open_read = true and proc.name startswith python and fd.filename = key",
            "%fd.name",
            "/real/key",
        ),
        (
            "evt.type in (execve, execveat) and proc.exepath endswith /tool",
            "%proc.exepath",
            "/real/tool",
        ),
    ];
    for (condition, field, expected) in cases {
        let Some(paths) = script_alert_outputs(SCRIPT, condition, field) else {
            return;
        };
        assert!(
            matches!(&paths[..], [path] if path.ends_with(expected)),
            "{condition}: {paths:?}"
        );
    }
}
