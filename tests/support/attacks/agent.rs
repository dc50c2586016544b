//! Attacks on the agent itself.

use std::process::Command;
use std::time::Duration;

use serde_json::Value;

use super::report::{AttackResult, Report, measure_delays};
use crate::harness::{Agent, run_with_timeout, wait_for};

const ATTACK_TIMEOUT: Duration = Duration::from_secs(30);
const ALERT_TIMEOUT: Duration = Duration::from_secs(20);

/// The rule that fires when the agent is sent a signal.
pub const SIGNAL_RULE: &str = "Tiercel internal: signal sent to agent";
/// The rule that fires when the agent's process is accessed.
pub const PROCESS_ACCESS_RULE: &str = "Tiercel internal: agent process accessed";
/// The rule that fires when the agent's BPF objects are accessed.
pub const BPF_ACCESS_RULE: &str = "Tiercel internal: agent BPF objects accessed";

/// Python helpers available to every attack. `agent` is the agent's PID, and `ids(key)` returns the
/// IDs of its BPF objects.
const PRELUDE: &str = r"
import ctypes, os, re, sys
agent = int(sys.argv[1])
libc = ctypes.CDLL(None, use_errno=True)
PTRACE, TGKILL, READ_MEMORY, BPF = (117, 131, 270, 280) if os.uname().machine == 'aarch64' else (101, 234, 310, 321)
def call(*arguments):
    return libc.syscall(*[ctypes.c_long(arg) if isinstance(arg, int) else arg for arg in arguments])
def info(fd):
    try: return open(f'/proc/{agent}/fdinfo/{fd}').read()
    except FileNotFoundError: return '' # Closed since it was listed.
def ids(key):
    infos = [info(fd) for fd in os.listdir(f'/proc/{agent}/fd')]
    return [int(value) for text in infos for value in re.findall(rf'^{key}:\s*(\d+)$', text, re.M)]
def words(*values):
    return (ctypes.c_uint32 * 32)(*values)
def read_memory():
    start = int(open(f'/proc/{agent}/maps').readline().split('-')[0], 16)
    buffer = ctypes.create_string_buffer(4)
    local = (ctypes.c_uint64 * 2)(ctypes.addressof(buffer), 4)
    assert call(READ_MEMORY, agent, local, 1, (ctypes.c_uint64 * 2)(start, 4), 1, 0) == 4
def flood(processes, times, noise, attack):
    # Pause the agent so that the ring buffer fills no matter how fast the machine is.
    os.kill(agent, 19)
    try:
        for _ in range(processes):
            if not os.fork():
                for _ in range(times): noise()
                os._exit(0)
            os.wait()
        attack()
    finally:
        os.kill(agent, 18)
def open_map(id=ids('map_id')[0]):
    os.close(call(BPF, 14, words(id), 128))
";

/// An attack on the agent and the alert it must raise.
struct Attack {
    description: &'static str,
    /// A Python program, which runs after [`PRELUDE`].
    program: &'static str,
    rule: &'static str,
    priority: &'static str,
    output_contains: &'static str,
}

impl Attack {
    /// Returns whether an alert reports this attack and attributes it to `attacker_pid`.
    fn is_reported_by(&self, alert: &Value, attacker_pid: u64) -> bool {
        alert["rule"] == self.rule
            && alert["priority"] == self.priority
            && alert["output_fields"]["proc.pid"] == attacker_pid
            && alert["output"]
                .as_str()
                .is_some_and(|output| output.contains(self.output_contains))
    }
}

const ATTACKS: &[Attack] = &[
    Attack {
        description: "stop",
        program: "os.kill(agent, 19); os.kill(agent, 18)",
        rule: SIGNAL_RULE,
        priority: "Critical",
        output_contains: "sent SIGSTOP to the agent",
    },
    Attack {
        description: "ptrace a thread",
        // Try each thread in turn, because a thread may have exited since it was listed.
        program: "assert any(call(PTRACE, 0x4206, int(tid), 0, 0) == 0 for tid in os.listdir(f'/proc/{agent}/task')[::-1])",
        rule: PROCESS_ACCESS_RULE,
        priority: "Critical",
        output_contains: "attached a debugger to the agent",
    },
    Attack {
        description: "process_vm_readv",
        program: "read_memory()",
        rule: PROCESS_ACCESS_RULE,
        priority: "Critical",
        output_contains: "read the agent's memory",
    },
    Attack {
        description: "/proc/<agent>/mem",
        program: "open(f'/proc/{agent}/mem', 'r+b')",
        rule: PROCESS_ACCESS_RULE,
        priority: "Critical",
        output_contains: "opened /proc/<agent>/mem for writing",
    },
    Attack {
        description: "pidfd_getfd",
        program: "assert call(438, os.pidfd_open(agent), 2, 0) >= 0",
        rule: PROCESS_ACCESS_RULE,
        priority: "Critical",
        output_contains: "copied the agent's file descriptor 2",
    },
    Attack {
        description: "enumerate BPF programs",
        program: "for id in ids('prog_id'): assert call(BPF, 13, words(id), 128) >= 0",
        rule: BPF_ACCESS_RULE,
        priority: "Warning",
        output_contains: "opened the agent's BPF program",
    },
    Attack {
        description: "update a BPF map",
        program: r"
for id in ids('map_id'):
    fd = call(BPF, 14, words(id), 128)
    key, value = ctypes.create_string_buffer(64), ctypes.create_string_buffer(65536)
    request = (ctypes.c_uint64 * 16)(fd, ctypes.addressof(key), ctypes.addressof(value), 1 << 40)
    call(BPF, 2, request, 128)",
        rule: BPF_ACCESS_RULE,
        priority: "Critical",
        output_contains: "updated the agent's BPF map",
    },
    Attack {
        description: "read during 2-process flood",
        program: "flood(2, 5000, open_map, read_memory)",
        rule: PROCESS_ACCESS_RULE,
        priority: "Critical",
        output_contains: "read the agent's memory",
    },
    Attack {
        description: "read during 50-process flood",
        program: "flood(50, 30, open_map, read_memory)",
        rule: PROCESS_ACCESS_RULE,
        priority: "Critical",
        output_contains: "read the agent's memory",
    },
    Attack {
        description: "read during failed-call flood",
        program: "flood(50, 30, lambda: call(READ_MEMORY, agent, 1, 1, 1, 1, 0), read_memory)",
        rule: PROCESS_ACCESS_RULE,
        priority: "Critical",
        output_contains: "read the agent's memory",
    },
    Attack {
        description: "copy fd during read flood",
        program: "flood(1, 1500, read_memory, lambda: call(438, os.pidfd_open(agent), 2, 0))",
        rule: PROCESS_ACCESS_RULE,
        priority: "Critical",
        output_contains: "copied the agent's file descriptor",
    },
];

/// Runs all attacks. An attack is considered detected only if its alert identifies the attacking
/// process.
///
/// # Errors
/// Fails if an attack can't be run.
pub fn run(agent: &Agent) -> anyhow::Result<Report> {
    // The index of each attack's alert, or `None` if the attack was missed.
    let mut alert_indexes = Vec::new();
    let alerts = measure_delays(agent, || {
        for attack in ATTACKS {
            let attacker_pid = run_python(agent, attack.program)?;
            let position = wait_for(attack.description, ALERT_TIMEOUT, || {
                agent
                    .alerts()
                    .iter()
                    .position(|alert| attack.is_reported_by(alert, attacker_pid))
            });
            alert_indexes.push(position.ok());
        }
        Ok(agent.alerts())
    })?;

    let results = ATTACKS.iter().zip(alert_indexes).map(|(attack, position)| {
        let alert = position.map(|position| &alerts[position]);
        let alerts_required = 1;
        AttackResult::new(attack.description, attack.rule, alerts_required, alert)
    });
    Ok(Report {
        results: results.collect(),
        alerts,
    })
}

/// Runs a Python program against the agent and returns the program's PID.
///
/// # Errors
/// Fails if the program exits with an error.
pub fn run_python(agent: &Agent, program: &str) -> anyhow::Result<u64> {
    let program = format!("{PRELUDE}\nprint(os.getpid())\n{program}");
    let mut command = Command::new("python3");
    let output = run_with_timeout(
        command
            .args(["-c", &program])
            .arg(agent.daemon().pid().to_string()),
        ATTACK_TIMEOUT,
    )?;
    anyhow::ensure!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(String::from_utf8(output.stdout)?.trim().parse()?)
}
