//! The local system log: one datagram for each alert, as syslog(3) sends it.

use std::io;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::time::Duration;

use jiff::tz::TimeZone;
use tiercel_alert::Alert;

use super::worker::{Failure, LineWriter};

/// How long one attempt waits for a log daemon that does not read.
const SEND_TIMEOUT: Duration = Duration::from_secs(1);

/// `LOG_USER`, the default facility of syslog(3).
const FACILITY: u8 = 1;

/// The tag of the log lines.
const IDENTITY: &str = "tiercel-agent";

/// The socket of the system log.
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

    /// Sends the datagram to the path. The socket is never connected, because a restarted log
    /// daemon has a new socket at the same path.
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

/// Formats a message as in RFC 3164, without the host name, which local sockets omit. Falco's
/// priorities have the numbers of the severities of syslog.
pub(super) fn datagram(alert: &Alert, line: &str, process_id: u32, time_zone: &TimeZone) -> String {
    let timestamp =
        jiff::Timestamp::from_nanosecond(i128::from(alert.time.0)).unwrap_or(jiff::Timestamp::MAX);
    let time = jiff::ZonedDateTime::new(timestamp, time_zone.clone()).strftime("%b %e %H:%M:%S");
    format!(
        "<{}>{time} {IDENTITY}[{process_id}]: {line}",
        FACILITY * 8 + alert.priority.number()
    )
}

#[cfg(test)]
mod tests {
    use tiercel_alert::Priority;

    use super::super::tests::alert;
    use super::*;

    #[test]
    fn datagram_contains_facility_severity_time_and_sender() {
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
