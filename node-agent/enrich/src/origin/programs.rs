//! Uses executable paths to recognize the programs that affect origins. A process can spoof its
//! name and arguments, but the path comes from the kernel.

use tiercel_alert::SharedSession;
use tiercel_detection::event::file_name;
use tiercel_linux::{ProgramDirectory, may_be_shell};

pub(super) fn is_ssh_server(exe_path: &str) -> bool {
    matches!(file_name(exe_path), "sshd" | "sshd-session" | "sshd-auth")
}

pub(super) fn is_scheduler(exe_path: &str) -> bool {
    matches!(file_name(exe_path), "cron" | "crond" | "anacron")
        && ProgramDirectory::System.contains(exe_path)
}

pub(super) fn is_systemd_executor(exe_path: &str) -> bool {
    file_name(exe_path) == "systemd-executor"
}

pub(super) fn is_shell(exe_path: &str) -> bool {
    may_be_shell(file_name(exe_path)) && ProgramDirectory::System.contains(exe_path)
}

/// Returns whether the program is typically used to launch a daemon.
pub(super) fn is_daemon_launcher(exe_path: &str) -> bool {
    is_shell(exe_path) || file_name(exe_path) == "start-stop-daemon"
}

pub(super) fn terminal_multiplexer(exe_path: &str) -> Option<SharedSession> {
    let program = match file_name(exe_path) {
        "tmux" => SharedSession::Tmux,
        // Some distributions add a version suffix, as in `screen-4.9.1`.
        name if name.trim_end_matches(is_version_char) == "screen" => SharedSession::Screen,
        _ => return None,
    };
    ProgramDirectory::System
        .contains(exe_path)
        .then_some(program)
}

fn is_version_char(character: char) -> bool {
    matches!(character, '0'..='9' | '.' | '-')
}
