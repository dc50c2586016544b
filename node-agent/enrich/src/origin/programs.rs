//! Uses executable paths to recognize the programs that affect origins. A process can spoof its
//! name and arguments, but the path comes from the kernel.

use tiercel_detection::event::file_name;

/// Directories where only root can install programs.
const SYSTEM_DIRECTORIES: [&str; 4] = ["/usr/", "/bin/", "/sbin/", "/nix/store/"];

const SHELLS: [&str; 5] = ["sh", "dash", "bash", "ash", "busybox"];

/// Returns whether the path is in a directory where only root can install programs.
pub fn is_system_binary(exe_path: &str) -> bool {
    SYSTEM_DIRECTORIES
        .iter()
        .any(|directory| exe_path.starts_with(directory))
}

pub(super) fn is_ssh_server(exe_path: &str) -> bool {
    matches!(file_name(exe_path), "sshd" | "sshd-session" | "sshd-auth")
}

pub(super) fn is_scheduler(exe_path: &str) -> bool {
    matches!(file_name(exe_path), "cron" | "crond" | "anacron") && is_system_binary(exe_path)
}

pub(super) fn is_systemd_executor(exe_path: &str) -> bool {
    file_name(exe_path) == "systemd-executor"
}

pub(super) fn is_shell(exe_path: &str) -> bool {
    SHELLS.contains(&file_name(exe_path)) && is_system_binary(exe_path)
}

/// Returns whether the program is typically used to launch a daemon.
pub(super) fn is_daemon_launcher(exe_path: &str) -> bool {
    is_shell(exe_path) || file_name(exe_path) == "start-stop-daemon"
}

/// Returns `tmux` or `screen` if the executable is one of the two.
pub(super) fn terminal_multiplexer(exe_path: &str) -> Option<&'static str> {
    let program = match file_name(exe_path) {
        "tmux" => "tmux",
        // Some distributions add a version suffix, as in `screen-4.9.1`.
        name if name.trim_end_matches(is_version_char) == "screen" => "screen",
        _ => return None,
    };
    is_system_binary(exe_path).then_some(program)
}

fn is_version_char(character: char) -> bool {
    matches!(character, '0'..='9' | '.' | '-')
}
