//! Detects that two machines use the certificate of one agent.
//!
//! The heartbeats of two machines alternate between two connections, whereas an agent that
//! reconnects never returns to an old connection. Each member checks its own agents, and the leader
//! also checks the agents of all other members.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use tiercel_alert::Text;
use tiercel_health::{Component, State};
use tiercel_raft::wall_clock;
use tiercel_state::AgentReport;

/// The component of the agent that is marked as failed when its certificate is shared.
pub(crate) const IDENTITY_COMPONENT: &str = "identity";

/// How often heartbeats must return to the previous connection to prove that there are two
/// machines. A single return can be a heartbeat that the network has delayed.
const RETURNS_MIN: u32 = 3;

/// Connections and their changes are forgotten after this time: twelve heartbeats.
const REMEMBERED: Duration = Duration::from_mins(2);

/// Limit for tracked agents, the same as for the list of agents. Further agents are not checked.
const AGENTS_MAX: usize = 100_000;

#[derive(Debug, Default)]
pub(super) struct CertificateUses {
    by_agent: HashMap<Text, Uses>,
    cleaned_at: Option<Instant>,
}

/// The recent connections with the certificate of one agent.
#[derive(Debug)]
struct Uses {
    /// Address and boot ID of the latest connection, and of the one before.
    connections: [(SocketAddr, Text); 2],
    seen_at: Instant,
    /// How often a heartbeat came from the previous connection instead of the latest one.
    returns: u32,
    returned_at: Instant,
    /// The failed component. It is not updated while the problem lasts, because each change would
    /// be written to the log.
    fault: Option<Component>,
}

impl CertificateUses {
    /// Records the connection of a heartbeat. If two machines use the certificate, it adds a failed
    /// component to `report`.
    pub(super) fn check(
        &mut self,
        agent: &Text,
        address: SocketAddr,
        report: &mut AgentReport,
        now: Instant,
    ) {
        // From time to time, remove the agents without a heartbeat in the period `REMEMBERED`. If
        // the table is still full, a new agent is not checked.
        if self.cleaned_at.is_none_or(|at| now > at + REMEMBERED) {
            self.by_agent
                .retain(|_, uses| now < uses.seen_at + REMEMBERED);
            self.cleaned_at = Some(now);
        }
        if self.by_agent.len() >= AGENTS_MAX && !self.by_agent.contains_key(agent) {
            return;
        }

        let connection = (address, report.boot_id.clone());

        // For a new agent, this connection is both the latest and the previous one.
        let connections = [connection.clone(), connection.clone()];
        let new = Uses {
            connections,
            seen_at: now,
            returns: 0,
            returned_at: now,
            fault: None,
        };
        let uses = self.by_agent.entry(agent.clone()).or_insert(new);
        uses.record_heartbeat(connection, now);

        if let Some(fault) = &uses.fault {
            report
                .components
                .retain(|component| component.name != IDENTITY_COMPONENT);
            report.components.push(fault.clone());
        }
    }
}

impl Uses {
    /// Records a heartbeat from this address and boot ID. A reconnecting agent does not return to
    /// its previous connection, so repeated returns prove that two machines share the certificate.
    fn record_heartbeat(&mut self, connection: (SocketAddr, Text), now: Instant) {
        // The suspicion ends when there has been no return for the period `REMEMBERED`.
        if now > self.returned_at + REMEMBERED {
            self.returns = 0;
            self.fault = None;
        }
        self.seen_at = now;

        let (address, boot_id) = &connection;
        let [latest, previous] = &mut self.connections;
        let (latest_address, latest_boot_id) = &*latest;
        if latest_address == address {
            return;
        }

        // During an update, two agents can run on one machine.
        let is_same_machine = latest_address.ip() == address.ip() && latest_boot_id == boot_id;
        let is_previous_connection = previous.0 == *address;
        if is_previous_connection && !is_same_machine {
            self.returns += 1;
            self.returned_at = now;
        }
        *previous = std::mem::replace(latest, connection);

        if self.returns >= RETURNS_MIN && self.fault.is_none() {
            let reason = format!(
                "two machines use its certificate at the same time, from {} and {}; if its key is stolen, run \
                 `tiercelctl revoke agent`",
                previous.0, latest.0
            );
            self.fault = Some(Component {
                name: IDENTITY_COMPONENT.to_owned(),
                state: State::Failed,
                reason,
                since_ms: wall_clock().0,
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plays heartbeats of one agent, five seconds apart, and returns `!` for each heartbeat with a
    /// fault and `.` for the others. Each letter names the connection of a heartbeat. All small
    /// letters are on one machine, and each capital letter is another machine with the same boot
    /// ID.
    fn faults(heartbeats: &str) -> String {
        let (mut uses, start) = (CertificateUses::default(), Instant::now());
        let fault = |(number, letter): (u64, u8)| {
            // The letter is the port. A capital letter is also the last byte of the IP address.
            let host = if letter.is_ascii_uppercase() {
                letter
            } else {
                1
            };
            let address = SocketAddr::from(([10, 0, 0, host], u16::from(letter)));
            let mut report = AgentReport::default();
            uses.check(
                &"web-1".into(),
                address,
                &mut report,
                start + Duration::from_secs(5 * number),
            );
            if report.components.is_empty() {
                '.'
            } else {
                '!'
            }
        };
        (0..).zip(heartbeats.bytes()).map(fault).collect()
    }

    #[test]
    fn only_two_machines_that_keep_alternating_are_a_fault() {
        assert_eq!(faults("aaXaXaXa"), ".....!!!");
        assert_eq!(faults("abababab"), "........", "two agents on one node");
        assert_eq!(
            faults("aXYZbUVW"),
            "........",
            "an agent whose address changes"
        );
        assert_eq!(faults("aaXXaXXX"), "........", "a delayed heartbeat");
        assert_eq!(
            faults(&format!("aXaXa{}", "a".repeat(26))),
            format!("....{}..", "!".repeat(25))
        );
    }
}
