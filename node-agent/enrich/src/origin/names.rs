//! The texts of origins: the names of logins, jobs and services, and the entry of a service.

use ring::digest::{SHA256, digest};
use tiercel_alert::Text;
use tiercel_detection::event::Process;
use tiercel_detection::event::cgroup::outermost_unit;

use super::programs;

/// Limit for a text of an origin. The cluster keeps no more than this.
const TEXT_BYTES_MAX: usize = 200;

/// The major device number of virtual consoles and serial ports, and the minor number of the first
/// serial port.
const CONSOLE_MAJOR: u32 = 4;
const SERIAL_MINOR_MIN: u32 = 64;

/// Returns the text, or its start and a hash of the whole text if it is too long. The hash is a
/// cryptographic one, so that nobody can write a second command with the name of a silenced job.
///
/// The start ends between two words, because redaction cannot recognise a part of a URL's password.
pub(super) fn bounded(text: &str) -> Text {
    shorten(text, |start| {
        start.rfind(' ').map_or(start.len(), |at| at + 1)
    })
}

/// Joins addresses by commas. A list that is too long is [`bounded`], but only between two addresses.
pub(crate) fn address_list(addresses: &[&str]) -> Text {
    const SEPARATOR: &str = ", ";
    shorten(&addresses.join(SEPARATOR), |start| {
        start.rfind(SEPARATOR).map_or(0, |at| at + SEPARATOR.len())
    })
}

/// Returns the text or, if it is too long, its start followed by a hash of the whole text.
/// `kept_len` gets the longest start that fits, and returns how many bytes of that start are kept.
fn shorten(text: &str, kept_len: impl Fn(&str) -> usize) -> Text {
    if text.len() <= TEXT_BYTES_MAX {
        return text.into();
    }

    let hash = digest(&SHA256, text.as_bytes());
    let hash_start = hash.as_ref().first_chunk().expect("SHA-256 has 32 bytes");
    let suffix = format!("... #{:032x}", u128::from_be_bytes(*hash_start));
    let start = &text[..text.floor_char_boundary(TEXT_BYTES_MAX - suffix.len())];
    format!("{}{suffix}", &start[..kept_len(start)]).into()
}

/// Returns the name of a login without an address: its console, its session, or else the process
/// that has begun it.
pub(super) fn local_login(process: &Process) -> Text {
    match (console(process.tty), session(&process.cgroup)) {
        (Some(console), _) => console.into(),
        (None, Some(session)) => bounded(&format!("session {session}")),
        (None, None) => format!("{} (process {})", process.name, process.key.pid).into(),
    }
}

/// Returns the ID of the session of logind that has this cgroup.
pub(super) fn session(cgroup: &str) -> Option<&str> {
    outermost_unit(cgroup)?
        .strip_prefix("session-")?
        .strip_suffix(".scope")
}

/// Returns the name of a terminal, given its device number, unless it is a pseudo-terminal.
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

/// Returns the name of the job whose first process this is.
pub(super) fn job(process: &Process) -> Text {
    if let Some(command) = shell_command(process) {
        return bounded(command);
    }

    // A crontab can name any program as its shell. The name includes that program, so the same
    // command under another shell is a different job.
    bounded(&format!("{} {}", process.exe_path, process.arguments_text))
}

/// Describes a program that a server has started.
pub(super) fn entry(process: &Process) -> Text {
    if let Some(command) = shell_command(process) {
        return bounded(&format!("command {command}"));
    }

    let path = process.script.as_ref().unwrap_or(&process.exe_path);
    let is_cgi = path.contains("/cgi-bin/") || path.ends_with(".cgi");
    let kind = if is_cgi { "CGI program" } else { "program" };
    bounded(&format!("{kind} {}", programs::file_name(path)))
}

/// Returns the command of `sh -c COMMAND`.
fn shell_command(process: &Process) -> Option<&str> {
    let command = match &*process.arguments {
        [option, command] if &**option == "-c" => command,
        [option, separator, command] if &**option == "-c" && &**separator == "--" => command,
        _ => return None,
    };
    programs::is_shell(&process.exe_path).then_some(command.trim())
}

/// Returns the service of systemd that has this cgroup.
pub(super) fn service_unit(cgroup: &str) -> Option<&str> {
    outermost_unit(cgroup).filter(|unit| unit.ends_with(".service"))
}

/// Returns the name of the timer that starts this service, if such a timer exists.
pub(super) fn timer_unit(service: &str) -> Option<Text> {
    let name = service.strip_suffix(".service")?;
    Some(bounded(&format!("{name}.timer")))
}
