//! Builds display names for logins, jobs, services and service entry points.

use ring::digest::{SHA256, digest};
use tiercel_alert::Text;
use tiercel_detection::event::cgroup::outermost_unit;
use tiercel_detection::event::{Process, file_name};

use super::programs;

/// Maximum length of an origin string. The cluster doesn't store more than this.
const TEXT_BYTES_MAX: usize = 200;

/// The major device number of virtual consoles and serial ports, and the minor number of the first
/// serial port.
const CONSOLE_MAJOR: u32 = 4;
const SERIAL_MINOR_MIN: u32 = 64;

/// Truncates an overlong string and appends a hash of the original. The hash is cryptographic so
/// that an attacker can't craft a command that collides with a silenced job.
///
/// Truncates at a word boundary if possible. If a URL were cut in the middle of its password,
/// secret redaction would no longer recognize the password.
pub(super) fn truncate(text: &str) -> Text {
    truncate_with(text, |prefix| {
        prefix.rfind(' ').map_or(prefix.len(), |at| at + 1)
    })
}

/// Joins addresses with commas. An overlong list is truncated as in [`truncate`], but at an address
/// boundary.
pub(crate) fn address_list(addresses: &[&str]) -> Text {
    const SEPARATOR: &str = ", ";
    truncate_with(&addresses.join(SEPARATOR), |prefix| {
        prefix.rfind(SEPARATOR).map_or(0, |at| at + SEPARATOR.len())
    })
}

/// Truncates an overlong string and appends a hash of the original. `kept_len` receives the longest
/// prefix that fits and returns how many bytes to keep.
fn truncate_with(text: &str, kept_len: impl Fn(&str) -> usize) -> Text {
    if text.len() <= TEXT_BYTES_MAX {
        return text.into();
    }

    let hash = digest(&SHA256, text.as_bytes());
    let hash_prefix = hash
        .as_ref()
        .first_chunk()
        .expect("a SHA-256 digest is 32 bytes");
    let suffix = format!("... #{:032x}", u128::from_be_bytes(*hash_prefix));
    let prefix = tiercel_alert::truncate(text, TEXT_BYTES_MAX - suffix.len());
    let kept = tiercel_alert::truncate(prefix, kept_len(prefix));
    format!("{kept}{suffix}").into()
}

/// Names a local login after its console, its session or, failing that, the process that started
/// it.
pub(super) fn local_login(process: &Process) -> Text {
    match (console(process.tty), session(&process.cgroup)) {
        (Some(console), _) => console.into(),
        (None, Some(session)) => truncate(&format!("session {session}")),
        (None, None) => format!("{} (process {})", process.name, process.key.pid).into(),
    }
}

/// Extracts the logind session ID from a cgroup path.
pub(super) fn session(cgroup: &str) -> Option<&str> {
    outermost_unit(cgroup)?
        .strip_prefix("session-")?
        .strip_suffix(".scope")
}

/// Maps a terminal's device number to its name. Returns `None` for pseudo-terminals.
fn console(device: u32) -> Option<String> {
    let major = device >> 8;
    let minor = device & 0xff;
    if major != CONSOLE_MAJOR {
        return None;
    }

    Some(match minor.checked_sub(SERIAL_MINOR_MIN) {
        Some(port) => format!("ttyS{port}"),
        None => format!("tty{minor}"),
    })
}

/// Names a job after its first process.
pub(super) fn job(process: &Process) -> Text {
    if let Some(command) = shell_command(process) {
        return truncate(command);
    }

    // A crontab can use any program as its shell. Include the program so that the same command
    // under another shell is a different job.
    truncate(&format!("{} {}", process.exe_path, process.arguments_text))
}

/// Names a service entry point after its command or program.
pub(super) fn entry_point(process: &Process) -> Text {
    if let Some(command) = shell_command(process) {
        return truncate(&format!("command {command}"));
    }

    let path = process.script.as_ref().unwrap_or(&process.exe_path);
    let is_cgi = path.contains("/cgi-bin/") || path.ends_with(".cgi");
    let kind = if is_cgi { "CGI program" } else { "program" };
    truncate(&format!("{kind} {}", file_name(path)))
}

/// Extracts the command from `sh -c COMMAND`.
fn shell_command(process: &Process) -> Option<&str> {
    let command = match &*process.arguments {
        [option, command] if &**option == "-c" => command,
        [option, separator, command] if &**option == "-c" && &**separator == "--" => command,
        _ => return None,
    };
    programs::is_shell(&process.exe_path).then_some(command.trim())
}

/// Extracts the systemd service name from a cgroup path.
pub(super) fn service_unit(cgroup: &str) -> Option<&str> {
    outermost_unit(cgroup).filter(|unit| unit.ends_with(".service"))
}

/// Returns the timer name that corresponds to a service. The timer may not exist.
pub(super) fn timer_unit(service: &str) -> Option<Text> {
    let name = service.strip_suffix(".service")?;
    Some(truncate(&format!("{name}.timer")))
}
