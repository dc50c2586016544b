//! Buffers agent heartbeats until this member can forward them to the leader.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use metrics::{Counter, counter};
use parking_lot::Mutex;
use tiercel_alert::Text;
use tiercel_health::{CheckId, CheckResult, State};
use tiercel_proto::v1;
use tiercel_state::{AgentReport, HeartbeatReport, Presence};

use super::shared_certificates::SharedCertificateDetector;

/// The maximum number of agents with a pending heartbeat. Excess heartbeats are dropped and
/// counted. Each agent sends a new one every 10 seconds.
const HEARTBEATS_MAX: usize = 100_000;

/// How long this member can go without a leader before it disconnects its agents so that they fail
/// over. This matches the agents' ack timeout, and is short enough for them to reconnect before
/// they're considered offline.
const CUT_OFF_AFTER: Duration = Duration::from_secs(20);

/// Limits on the strings in an [`AgentReport`] and on its `missing_hooks` and `not_monitored` lists.
/// Every member keeps these reports in memory.
const TEXT_BYTES_MAX: usize = 128;
const MISSING_MAX: usize = 32;

/// Limits on an agent's unhealthy checks.
const CHECKS_MAX: usize = 12;
const REASON_BYTES_MAX: usize = 640;

/// The maximum number of event classes in a report's drop counts. Agents have five classes.
const CLASSES_MAX: usize = 8;

/// The maximum number of addresses per node. Agents report up to eight each for IPv4 and IPv6.
const ADDRESSES_MAX: usize = 16;

/// The states of hooks that are needed but not attached.
const MISSING_HOOK_STATES: [&str; 2] = ["failed", "unsupported"];

/// The latest heartbeat from each agent.
#[derive(Debug)]
pub struct HeartbeatBuffer(Mutex<PendingHeartbeats>);

#[derive(Debug)]
struct PendingHeartbeats {
    heartbeats: BTreeMap<Text, LastHeartbeat>,
    last_leader_contact: Instant,
    dropped: Counter,
    shared_certificates: SharedCertificateDetector,
}

#[derive(Debug)]
struct LastHeartbeat {
    at: Instant,
    report: AgentReport,
    presence: Presence,
    address: Option<SocketAddr>,
}

impl HeartbeatBuffer {
    pub(super) fn new(now: Instant) -> Self {
        let shared_certificates = SharedCertificateDetector::default();
        Self(Mutex::new(PendingHeartbeats {
            heartbeats: BTreeMap::new(),
            last_leader_contact: now,
            dropped: counter!(
                description: "Heartbeats dropped by this member because too many were waiting to be sent \
                     to the leader.",
                "tiercel_aggregator_ingest_heartbeats_dropped_total",
            ),
            shared_certificates,
        }))
    }

    /// Adds heartbeats, keeping only the latest from each agent.
    pub fn record(&self, heartbeats: Vec<HeartbeatReport>, now: Instant) {
        let mut pending = self.0.lock();
        for mut heartbeat in heartbeats {
            if let Some(address) = heartbeat.address {
                pending.shared_certificates.check(
                    &heartbeat.agent,
                    address,
                    &mut heartbeat.report,
                    now,
                );
            }

            let age = Duration::from_millis(heartbeat.age_ms);
            let last = LastHeartbeat {
                at: now.checked_sub(age).unwrap_or(now),
                report: heartbeat.report,
                presence: heartbeat.presence,
                address: heartbeat.address,
            };
            pending.add(heartbeat.agent, last);
        }
    }

    /// Removes and returns all heartbeats.
    pub fn take(&self, now: Instant) -> Vec<HeartbeatReport> {
        let heartbeats = std::mem::take(&mut self.0.lock().heartbeats);
        heartbeats
            .into_iter()
            .map(|(agent, last)| {
                let age_ms = now.saturating_duration_since(last.at).as_millis();
                HeartbeatReport {
                    agent,
                    age_ms: u64::try_from(age_ms).unwrap_or(u64::MAX),
                    report: last.report,
                    presence: last.presence,
                    address: last.address,
                }
            })
            .collect()
    }

    /// Records that this member reached the leader or is the leader.
    pub fn record_leader_contact(&self, now: Instant) {
        self.0.lock().last_leader_contact = now;
    }

    /// Returns whether this member has been without a leader for so long that its agents should
    /// connect to another member.
    pub(super) fn is_cut_off(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.0.lock().last_leader_contact) >= CUT_OFF_AFTER
    }
}

impl LastHeartbeat {
    /// Returns whether this heartbeat supersedes `other`. The newer one wins, except that a
    /// certificate rejection always loses to a regular heartbeat. This keeps an attacker with a
    /// revoked certificate from displacing the real agent's heartbeats.
    fn replaces(&self, other: &Self) -> bool {
        (!self.presence.is_rejected(), self.at) >= (!other.presence.is_rejected(), other.at)
    }
}

impl PendingHeartbeats {
    fn add(&mut self, agent: Text, heartbeat: LastHeartbeat) {
        let is_full = self.heartbeats.len() >= HEARTBEATS_MAX;
        match self.heartbeats.entry(agent) {
            Entry::Occupied(mut existing) if heartbeat.replaces(existing.get()) => {
                existing.insert(heartbeat);
            }
            Entry::Occupied(_) => {}
            Entry::Vacant(_) if is_full => self.dropped.increment(1),
            Entry::Vacant(entry) => {
                entry.insert(heartbeat);
            }
        }
    }
}

/// Builds an agent report from the stream's `Hello` and the latest heartbeat, truncating strings
/// and lists to their limits.
pub(super) fn report(hello: &v1::Hello, heartbeat: &v1::Heartbeat) -> AgentReport {
    // The capabilities list each BPF hook as `NAME=STATE`.
    let missing_hooks = heartbeat
        .capabilities
        .iter()
        .filter_map(|capability| capability.split_once('='))
        .filter(|(_, state)| MISSING_HOOK_STATES.contains(state))
        .map(|(name, _)| name);

    AgentReport {
        version: truncate(&hello.agent_version),
        kernel: truncate(&hello.kernel_release),
        boot_id: truncate(&hello.boot_id),
        rules_sha256: truncate(&heartbeat.rules_sha256),
        rules_description_sha256: truncate(&heartbeat.rules_description_sha256),
        bpf_programs_sha256: truncate(&heartbeat.bpf_programs_sha256),
        missing_hooks: missing_hooks.take(MISSING_MAX).map(truncate).collect(),
        not_monitored: heartbeat
            .not_monitored
            .iter()
            .take(MISSING_MAX)
            .map(|name| truncate(name))
            .collect(),
        events: heartbeat.events_total,
        dropped: heartbeat.lost_total,
        dropped_by_class: heartbeat
            .dropped_by_class
            .iter()
            .take(CLASSES_MAX)
            .map(|drops| (truncate(&drops.class), drops.dropped))
            .collect(),
        alerts: heartbeat.alerts_total,
        checks: heartbeat
            .checks
            .iter()
            .take(CHECKS_MAX)
            .map(check_result)
            .collect(),
        addresses: addresses(heartbeat),
    }
}

/// Returns a heartbeat's valid addresses, in the same format as `origin.address`.
fn addresses(heartbeat: &v1::Heartbeat) -> Vec<Text> {
    heartbeat
        .addresses
        .iter()
        .take(ADDRESSES_MAX)
        .filter_map(|text| text.parse::<IpAddr>().ok())
        .map(|address| address.to_canonical().to_string().into())
        .collect()
}

fn check_result(message: &v1::Check) -> CheckResult {
    let reason = &message.reason;
    CheckResult {
        id: CheckId {
            name: truncate(&message.name).to_string(),
            subject: truncate(&message.subject).to_string(),
        },
        state: if message.has_failed {
            State::Failed
        } else {
            State::Degraded
        },
        reason: tiercel_alert::truncate(reason, REASON_BYTES_MAX).to_owned(),
        since_ms: message.since_unix_millis,
    }
}

fn truncate(text: &str) -> Text {
    tiercel_alert::truncate(text, TEXT_BYTES_MAX).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn heartbeat(agent: &str, age_ms: u64, is_stopping: bool) -> HeartbeatReport {
        HeartbeatReport {
            agent: agent.into(),
            age_ms,
            report: AgentReport::default(),
            presence: if is_stopping {
                Presence::Stopping(tiercel_state::StopCause::Unspecified)
            } else {
                Presence::Running
            },
            address: None,
        }
    }

    #[test]
    fn latest_heartbeat_is_kept_regardless_of_order() {
        let buffer = HeartbeatBuffer::new(Instant::now());
        let now = Instant::now() + Duration::from_secs(60);
        buffer.record(
            vec![
                heartbeat("web-1", 1_000, false),
                heartbeat("web-2", 0, false),
            ],
            now,
        );
        buffer.record(vec![heartbeat("web-1", 3_000, true)], now);
        let later = now + Duration::from_secs(1);
        assert_eq!(
            buffer.take(later),
            [
                heartbeat("web-1", 2_000, false),
                heartbeat("web-2", 1_000, false)
            ]
        );
        assert_eq!(buffer.take(later), []);
    }

    #[test]
    fn member_is_cut_off_without_leader_contact() {
        let start = Instant::now();
        let buffer = HeartbeatBuffer::new(start);
        assert!(!buffer.is_cut_off(start + CUT_OFF_AFTER / 2));
        assert!(buffer.is_cut_off(start + CUT_OFF_AFTER));
        buffer.record_leader_contact(start + CUT_OFF_AFTER);
        assert!(!buffer.is_cut_off(start + CUT_OFF_AFTER));
    }

    #[test]
    fn report_validates_and_limits_addresses() {
        let mut addresses = vec!["::ffff:10.0.0.5".to_owned(), "web-1".to_owned()];
        addresses.extend((0..100).map(|number| format!("10.1.0.{number}")));
        let heartbeat = v1::Heartbeat {
            addresses,
            ..v1::Heartbeat::default()
        };

        let report = report(&v1::Hello::default(), &heartbeat);

        assert_eq!(
            report.addresses[..2],
            ["10.0.0.5".into(), "10.1.0.0".into()]
        );
        assert!(report.addresses.len() <= ADDRESSES_MAX);
    }

    #[test]
    fn report_lists_missing_hooks_and_truncates_strings() {
        let capabilities = [
            "sys_exit=tp_btf",
            "io_uring=failed",
            "exec=not_needed",
            "ring=unsupported",
        ]
        .map(str::to_owned)
        .into();
        let heartbeat = v1::Heartbeat {
            capabilities,
            rules_sha256: "é".repeat(100),
            ..v1::Heartbeat::default()
        };
        let report = report(
            &v1::Hello {
                agent_version: "1".to_owned(),
                ..v1::Hello::default()
            },
            &heartbeat,
        );
        assert_eq!(
            (&*report.version, &report.missing_hooks[..]),
            ("1", &["io_uring".into(), "ring".into()][..])
        );
        assert_eq!(report.rules_sha256.len(), TEXT_BYTES_MAX);
    }
}
