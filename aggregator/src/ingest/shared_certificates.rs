//! Detects when two machines share an agent certificate.
//!
//! Heartbeats from two machines alternate between two connections, whereas a reconnecting agent
//! never goes back to an old connection. Each switch back to the previous connection is called a
//! flap. Every member checks the agents that are connected to it, and the leader checks all agents.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use tiercel_alert::Text;
use tiercel_health::{Check, CheckResult, State};
use tiercel_raft::wall_clock;
use tiercel_state::AgentReport;

/// How many flaps it takes to conclude that there are two machines. A single flap could just be a
/// delayed heartbeat.
const FLAPS_MIN: u32 = 3;

/// How long connections and flaps are tracked: 12 heartbeat intervals.
const TRACKING_WINDOW: Duration = Duration::from_mins(2);

/// The maximum number of agents to track, matching the limit on the agent list. Additional agents
/// aren't checked.
const AGENTS_MAX: usize = 100_000;

#[derive(Debug, Default)]
pub(super) struct SharedCertificateDetector {
    by_agent: HashMap<Text, ConnectionHistory>,
    pruned_at: Option<Instant>,
}

/// Recent connections that used one agent's certificate.
#[derive(Debug)]
struct ConnectionHistory {
    /// The address and boot ID of the latest and previous connections.
    connections: [(SocketAddr, Text); 2],
    seen_at: Instant,
    flaps: u32,
    flapped_at: Instant,
    /// The failed check to report. It stays unchanged while the problem persists, because every
    /// change would be written to the Raft log.
    failure: Option<CheckResult>,
}

impl SharedCertificateDetector {
    /// Records which connection a heartbeat arrived on. Adds a failed check to `report` if two
    /// machines are using the certificate.
    pub(super) fn check(
        &mut self,
        agent: &Text,
        address: SocketAddr,
        report: &mut AgentReport,
        now: Instant,
    ) {
        // Periodically evict idle agents. If the table is still full, skip new agents.
        if self.pruned_at.is_none_or(|at| now > at + TRACKING_WINDOW) {
            self.by_agent
                .retain(|_, history| now < history.seen_at + TRACKING_WINDOW);
            self.pruned_at = Some(now);
        }
        if self.by_agent.len() >= AGENTS_MAX && !self.by_agent.contains_key(agent) {
            return;
        }

        let connection = (address, report.boot_id.clone());

        // For a new agent, this connection is both the latest and the previous one.
        let connections = [connection.clone(), connection.clone()];
        let new = ConnectionHistory {
            connections,
            seen_at: now,
            flaps: 0,
            flapped_at: now,
            failure: None,
        };
        let history = self.by_agent.entry(agent.clone()).or_insert(new);
        history.record_heartbeat(connection, now);

        if let Some(failure) = &history.failure {
            report.checks.retain(|check| !check.id.is(Check::Identity));
            report.checks.push(failure.clone());
        }
    }
}

impl ConnectionHistory {
    /// Records a heartbeat from the given address and boot ID.
    fn record_heartbeat(&mut self, connection: (SocketAddr, Text), now: Instant) {
        // Reset after a full window without flaps.
        if now > self.flapped_at + TRACKING_WINDOW {
            self.flaps = 0;
            self.failure = None;
        }
        self.seen_at = now;

        let (address, boot_id) = &connection;
        let [latest, previous] = &mut self.connections;
        let (latest_address, latest_boot_id) = &*latest;
        if latest_address == address {
            return;
        }

        // Two agents can run on the same machine during an upgrade.
        let is_same_machine = latest_address.ip() == address.ip() && latest_boot_id == boot_id;
        let is_previous_connection = previous.0 == *address;
        if is_previous_connection && !is_same_machine {
            self.flaps += 1;
            self.flapped_at = now;
        }
        *previous = std::mem::replace(latest, connection);

        if self.flaps >= FLAPS_MIN && self.failure.is_none() {
            let reason = format!(
                "two machines are using this agent's certificate, from {} and {}; if one is a \
                 clone, give it its own hostname and run a new join command on it; if the key was \
                 stolen, run `tiercelctl revoke agent`",
                previous.0, latest.0
            );
            self.failure = Some(CheckResult {
                id: Check::Identity.into(),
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

    /// Replays one agent's heartbeats five seconds apart, and returns `!` for each one that's
    /// flagged and `.` otherwise. Each letter is a connection. Lowercase letters share one machine,
    /// and each uppercase letter is a different machine with the same boot ID.
    fn replay(heartbeats: &str) -> String {
        let (mut detector, start) = (SharedCertificateDetector::default(), Instant::now());
        let check_heartbeat = |(number, letter): (u64, u8)| {
            // The letter is the port. An uppercase letter is also the last byte of the IP address.
            let host = if letter.is_ascii_uppercase() {
                letter
            } else {
                1
            };
            let address = SocketAddr::from(([10, 0, 0, host], u16::from(letter)));
            let mut report = AgentReport::default();
            detector.check(
                &"web-1".into(),
                address,
                &mut report,
                start + Duration::from_secs(5 * number),
            );
            if report.checks.is_empty() { '.' } else { '!' }
        };
        (0..).zip(heartbeats.bytes()).map(check_heartbeat).collect()
    }

    #[test]
    fn flags_only_repeated_flaps_between_machines() {
        assert_eq!(replay("aaXaXaXa"), ".....!!!");
        assert_eq!(replay("abababab"), "........", "two agents on one node");
        assert_eq!(
            replay("aXYZbUVW"),
            "........",
            "an agent whose address changes"
        );
        assert_eq!(replay("aaXXaXXX"), "........", "a delayed heartbeat");
        assert_eq!(
            replay(&format!("aXaXa{}", "a".repeat(26))),
            format!("....{}..", "!".repeat(25))
        );
    }
}
