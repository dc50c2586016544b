//! Identifies the process that accessed the agent, using data captured in the kernel and enriched
//! from /proc.

use tiercel_agent_enrich::containers::container_id_in_path;
use tiercel_agent_enrich::{Host, LinuxHost, ScannedProcess};
use tiercel_agent_host::internal_alert::{number, text};
use tiercel_alert::{FieldValue, Text};
use tiercel_ebpf::self_protection::Actor;
use tiercel_linux::ContainerRuntime;

/// A clock tick in /proc: USER_HZ is 100 on all supported architectures.
const TICK_NS: u64 = 10_000_000;

/// The host's init process, which starts and stops services.
const INIT_PID: u32 = 1;

/// A process that accessed the agent.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct OffendingProcess {
    pub(super) pid: u32,
    pub(super) parent_pid: u32,
    /// The path of the executable, or only its file name if the process has exited.
    pub(super) executable: Text,
    pub(super) name: Text,
    pub(super) parent_name: Text,
    pub(super) command_line: Text,
    pub(super) uid: u32,
    pub(super) user: Text,
    /// The audit user ID, or `u32::MAX` outside a login session.
    pub(super) login_uid: u32,
    pub(super) container: Option<Text>,
}

/// Decodes a NUL-terminated string.
pub(super) fn from_nul_terminated(bytes: &[u8]) -> Text {
    let end = bytes
        .iter()
        .position(|byte| *byte == 0)
        .unwrap_or(bytes.len());
    String::from_utf8_lossy(&bytes[..end]).into()
}

impl OffendingProcess {
    /// Converts the data captured by the BPF program.
    pub(super) fn from_kernel(actor: &Actor) -> Self {
        let arguments = actor
            .arguments
            .split(|byte| *byte == 0)
            .filter(|argument| !argument.is_empty());
        let arguments: Vec<_> = arguments.map(String::from_utf8_lossy).collect();
        Self {
            pid: actor.pid,
            parent_pid: actor.parent_pid,
            executable: from_nul_terminated(&actor.program),
            name: from_nul_terminated(&actor.name),
            parent_name: from_nul_terminated(&actor.parent_name),
            command_line: arguments.join(" ").into(),
            uid: actor.uid,
            login_uid: actor.login_uid,
            ..Self::default()
        }
    }

    /// Returns a process with only its PID filled in.
    pub(super) fn unknown(pid: u32) -> Self {
        Self {
            pid,
            login_uid: u32::MAX,
            ..Self::default()
        }
    }

    /// Adds data from /proc if the process is still running. `started_boot_ns` guards against PID
    /// reuse; `None` skips that check.
    pub(super) fn enrich(&mut self, started_boot_ns: Option<u64>, host: &mut LinuxHost) {
        let is_same_process = |process: &ScannedProcess| {
            started_boot_ns.is_none_or(|started| started / TICK_NS == process.start_ticks)
        };
        if let Some(process) = host.process(self.pid).filter(is_same_process) {
            self.update(process);
        }

        // An empty name means the process is unknown and `uid` is just a placeholder.
        if self.name.is_empty() {
            return;
        }
        self.user = host
            .user_name(self.uid)
            .unwrap_or_else(|| self.uid.to_string().into());
    }

    fn update(&mut self, process: ScannedProcess) {
        // An exiting process is still in /proc, but has lost its executable and its arguments.
        if !process.exe_path.is_empty() {
            self.executable = process.exe_path;
        }
        if !process.arguments.is_empty() {
            self.command_line = process.arguments.join(" ").into();
        }

        self.container = container_id_in_path(&process.cgroup).map(Into::into);
        self.name = process.name;
        self.parent_pid = process.parent_pid;
        self.uid = process.uid;
        self.login_uid = process.login_uid;
    }

    /// Returns whether the process manages the agent: init, the agent's parent or its container
    /// runtime.
    pub(super) fn is_manager(&self, own_parent_pid: u32) -> bool {
        let file_name = self.executable.rsplit('/').next().unwrap_or_default();
        // An OCI runtime sends the signal from a child of the agent's parent.
        let is_runtime = own_parent_pid != INIT_PID
            && self.parent_pid == own_parent_pid
            && ContainerRuntime::from_name(file_name) == Some(ContainerRuntime::Oci);
        self.pid == INIT_PID || self.pid == own_parent_pid || is_runtime
    }

    /// Returns the alert fields, using Falco's field names.
    pub(super) fn fields(&self) -> Vec<(Text, FieldValue)> {
        let mut fields = vec![number("proc.pid", self.pid)];
        if !self.name.is_empty() {
            fields.extend([
                text("proc.name", &self.name),
                text("proc.exepath", &self.executable),
                text("proc.cmdline", &self.command_line),
                number("proc.ppid", self.parent_pid),
                text("user.name", &self.user),
                number("user.uid", self.uid),
            ]);
        }
        if self.login_uid != u32::MAX && !self.name.is_empty() {
            fields.push(number("user.loginuid", self.login_uid));
        }
        if !self.parent_name.is_empty() {
            fields.push(text("proc.pname", &self.parent_name));
        }
        fields.extend(self.container.iter().map(|id| text("container.id", id)));
        fields
    }
}

impl std::fmt::Display for OffendingProcess {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match (self.name.is_empty(), &self.container) {
            (true, _) => write!(f, "process {}", self.pid),
            (false, None) => write!(
                f,
                "{} (process {}, user {})",
                self.name, self.pid, self.user
            ),
            (false, Some(id)) => write!(
                f,
                "{} (process {}, user {}, container {id})",
                self.name, self.pid, self.user
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recognizes_exiting_runtime() {
        let shim_pid = 50;
        let mut runc = OffendingProcess {
            executable: "runc".into(),
            command_line: "runc kill".into(),
            ..OffendingProcess::unknown(60)
        };

        runc.update(ScannedProcess {
            parent_pid: shim_pid,
            ..ScannedProcess::default()
        });

        assert!(runc.is_manager(shim_pid));
        assert_eq!(&*runc.command_line, "runc kill");
    }
}
