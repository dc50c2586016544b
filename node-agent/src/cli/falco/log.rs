//! Logging in Falco's `<time>: <message>` format.

use std::fmt;
use std::io;

use tiercel_detection::TimeFormat;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;

use super::settings::Settings;

/// Initializes the global logger.
pub(super) fn start(settings: &Settings, verbose: bool) {
    let level = match settings.log_level.to_ascii_lowercase().as_str() {
        _ if !settings.log_stderr => "off",
        _ if verbose => "debug",
        "emergency" | "alert" | "critical" | "error" => "error",
        "warning" => "warn",
        "debug" => "debug",
        _ => "info",
    };

    // Log only warnings and errors from third-party crates, since their other messages have no
    // equivalent in Falco's log.
    let dependency_level = if level == "off" { "off" } else { "warn" };
    // Targets match by prefix, so `tiercel_agent` covers all agent crates.
    let filter = EnvFilter::new(format!("{dependency_level},tiercel_agent={level}"));
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(io::stderr)
        .with_ansi(false);
    builder
        .with_level(false)
        .with_target(false)
        .with_timer(FalcoTime(settings.time_format))
        .init();
}

/// Formats timestamps as `Wed Nov 25 04:00:29 2026:` in local time, or as
/// `2026-11-25T04:00:29+0000:` in UTC.
struct FalcoTime(TimeFormat);

impl FormatTime for FalcoTime {
    fn format_time(&self, writer: &mut Writer<'_>) -> fmt::Result {
        let now = jiff::Timestamp::now();
        match self.0 {
            TimeFormat::TimeOfDay => {
                let local = jiff::ZonedDateTime::new(now, jiff::tz::TimeZone::system());
                write!(writer, "{}:", local.strftime("%a %b %e %H:%M:%S %Y"))
            }
            TimeFormat::Iso8601 => write!(writer, "{}:", now.strftime("%Y-%m-%dT%H:%M:%S+0000")),
        }
    }
}
