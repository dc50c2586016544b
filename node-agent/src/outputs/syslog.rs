//! The syslog output, which sends one datagram per alert, like syslog(3).

use std::io;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::time::Duration;

use jiff::tz::TimeZone;
use tiercel_alert::Alert;

use super::worker::{Failure, LineWriter};

/// Per-attempt timeout, in case the log daemon stops reading.
const SEND_TIMEOUT: Duration = Duration::from_secs(1);

/// `LOG_USER`, the default syslog(3) facility.
const FACILITY: u8 = 1;

const TAG: &str = "tiercel-agent";

/// A client for the local syslog socket.
pub(super) struct Syslog {
    socket: UnixDatagram,
    path: PathBuf,
}

impl Syslog {
    pub(super) fn new(path: &Path) -> io::Result<Self> {
        let socket = UnixDatagram::unbound()?;
        socket.set_write_timeout(Some(SEND_TIMEOUT))?;
        Ok(Self {
            socket,
            path: path.to_owned(),
        })
    }
}

impl LineWriter for Syslog {
    const IS_LOCAL: bool = true;

    fn check(&mut self) -> io::Result<()> {
        self.path.metadata().map(drop)
    }

    /// Sends one datagram. The socket is left unconnected, because a restarted log daemon binds a
    /// new socket at the same path.
    async fn deliver(&mut self, datagram: &str) -> Result<(), Failure> {
        match self.socket.send_to(datagram.as_bytes(), &self.path) {
            Ok(_) => Ok(()),
            Err(error) if error.raw_os_error() == Some(libc::EMSGSIZE) => {
                Err(Failure::Permanent(error.into()))
            }
            Err(error) => Err(error.into()),
        }
    }
}

/// Formats an RFC 3164 message without the hostname, which is omitted on local sockets. Falco's
/// priority numbers match the syslog severities.
pub(super) fn datagram(alert: &Alert, line: &str, process_id: u32, time_zone: &TimeZone) -> String {
    let timestamp =
        jiff::Timestamp::from_nanosecond(i128::from(alert.time.0)).unwrap_or(jiff::Timestamp::MAX);
    let time = jiff::ZonedDateTime::new(timestamp, time_zone.clone()).strftime("%b %e %H:%M:%S");
    format!(
        "<{}>{time} {TAG}[{process_id}]: {line}",
        FACILITY * 8 + alert.priority.number()
    )
}

#[cfg(test)]
mod tests {
    use tiercel_alert::Priority;

    use super::super::tests::alert;
    use super::*;

    #[test]
    fn datagram_contains_facility_severity_time_and_tag() {
        let mut alert = alert("the line");
        for (priority, number) in [
            (Priority::Emergency, 8),
            (Priority::Notice, 13),
            (Priority::Debug, 15),
        ] {
            alert.priority = priority;
            let expected = format!("<{number}>Jan  1 00:00:01 tiercel-agent[7]: the line");
            assert_eq!(datagram(&alert, "the line", 7, &TimeZone::UTC), expected);
        }
    }
}
