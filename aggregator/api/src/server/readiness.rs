//! `/readyz`: whether the node can serve, with all conditions.

use std::sync::Arc;

use axum::Json;
use axum::extract::{self, Request};
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse as _, Response};
use serde_json::{Value, json};
use tiercel_health::Component;
use tiercel_raft::{ClusterStatus, Health, Role, describe_component};

use crate::{Api, ApiError, ClusterView};

/// Limit for committed entries that are not applied. A busy node applies this number within a
/// second.
const LAG_ENTRIES_MAX: u64 = 10_000;

/// The disk check fails if the free space is below both of these limits, because writes of the log
/// will soon fail. The percentage alone would stop a node that has 200 GB of 10 TB left.
const DISK_FREE_MIN_PERCENT: u64 = 2;
const DISK_FREE_MIN_BYTES: u64 = 1 << 30;
/// Below this free disk space, the check warns.
const DISK_FREE_LOW_PERCENT: u64 = 15;

/// Below this remaining lifetime of the certificate, the check warns. The node still serves,
/// because otherwise load balancers would remove all nodes before the certificates expire.
const CERTIFICATE_LOW_MS: u64 = 7 * 24 * 3_600_000;

/// Paths that a quarantined node serves.
const PATHS_IN_QUARANTINE: [&str; 2] = ["/api/v1/status", "/api/v1/cluster/doctor"];

/// One condition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Check {
    pub(crate) name: String,
    pub(crate) state: State,
    /// Description for people.
    pub(crate) detail: String,
}

/// State of a condition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum State {
    Ok,
    /// The node can serve, but needs attention.
    Warn,
    /// The node cannot serve.
    Fail,
}

impl State {
    fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Warn => "warn",
            Self::Fail => "fail",
        }
    }
}

/// Returns all conditions.
pub(crate) fn checks(view: &dyn ClusterView) -> Vec<Check> {
    let status = view.status();
    let health = view.health();
    let mut checks = vec![
        divergence(&health),
        leader(&status),
        member(&status, &health),
        applied(&status),
        disk(&health),
        certificate(&health),
    ];
    checks.extend(health.components.iter().map(component));
    checks
}

/// Returns the reason why the node cannot serve.
pub(crate) fn fault(view: &dyn ClusterView) -> Option<String> {
    checks(view)
        .into_iter()
        .find(|check| check.state == State::Fail)
        .map(|check| check.detail)
}

/// Middleware: a quarantined node serves only its health, because its state is wrong.
pub(crate) async fn require_no_quarantine(
    extract::State(api): extract::State<Arc<Api>>,
    request: Request,
) -> Result<Request, ApiError> {
    match api.view.quarantine_reason() {
        Some(reason) if !PATHS_IN_QUARANTINE.contains(&request.uri().path()) => {
            Err(ApiError::Unavailable {
                message: in_quarantine(&reason),
            })
        }
        Some(_) | None => Ok(request),
    }
}

/// Returns 200 or 503, and all conditions. `?exclude=disk` in the URL ignores a condition.
pub fn answer(view: &dyn ClusterView, url: &Uri) -> Response {
    let excluded: Vec<&str> = url
        .query()
        .unwrap_or_default()
        .split('&')
        .filter_map(|pair| pair.strip_prefix("exclude="))
        .collect();
    let checks = checks(view)
        .into_iter()
        .filter(|check| !excluded.contains(&&*check.name))
        .collect::<Vec<_>>();

    let fault = checks.iter().find(|check| check.state == State::Fail);
    let mut document = json!({"status": if fault.is_some() { "not ready" } else { "ok" }});
    if let Some(fault) = fault {
        document["reason"] = fault.detail.as_str().into();
    }
    document["checks"] = checks
        .iter()
        .map(|check| (check.name.clone(), check_json(check)))
        .collect();

    let status = match fault {
        Some(_) => StatusCode::SERVICE_UNAVAILABLE,
        None => StatusCode::OK,
    };
    (status, Json(document)).into_response()
}

fn check_json(check: &Check) -> Value {
    json!({"state": check.state.name(), "detail": check.detail})
}

fn in_quarantine(reason: &str) -> String {
    format!("this node is quarantined: {reason}")
}

fn divergence(health: &Health) -> Check {
    let (state, detail) = match &health.quarantine {
        Some(reason) => (State::Fail, in_quarantine(reason)),
        None => (State::Ok, "no quorum reports a different state".to_owned()),
    };
    Check {
        name: "state".to_owned(),
        state,
        detail,
    }
}

fn leader(status: &ClusterStatus) -> Check {
    let (state, detail) = match (status.role, status.leader) {
        (Role::Stopping, _) => (State::Fail, "the node is stopping".to_owned()),
        (Role::Leader | Role::Follower | Role::Candidate | Role::Learner, None) => {
            let detail = match status.last_quorum_contact_ms {
                Some(ms) => format!("no quorum for {} s: start the other members", ms / 1000),
                None => "this node knows no leader".to_owned(),
            };
            (State::Fail, detail)
        }
        (Role::Leader | Role::Follower | Role::Candidate | Role::Learner, Some(leader)) => {
            (State::Ok, format!("node {leader} is the leader"))
        }
    };
    Check {
        name: "leader".to_owned(),
        state,
        detail,
    }
}

fn member(status: &ClusterStatus, health: &Health) -> Check {
    let is_member = status
        .members
        .iter()
        .any(|member| member.node == status.node);
    let (state, detail) = match (is_member, health.is_known) {
        (true, true) => (State::Ok, "this node is a member"),
        (true, false) => (
            State::Fail,
            "the node has just started and is verifying its membership",
        ),
        (false, _) => (State::Fail, "this node is not a member of a cluster yet"),
    };
    Check {
        name: "member".to_owned(),
        state,
        detail: detail.to_owned(),
    }
}

fn applied(status: &ClusterStatus) -> Check {
    let behind = status
        .last_log_index
        .unwrap_or_default()
        .saturating_sub(status.applied_index.unwrap_or_default());
    let state = if behind > LAG_ENTRIES_MAX {
        State::Fail
    } else {
        State::Ok
    };
    Check {
        name: "applied".to_owned(),
        state,
        detail: format!("{behind} log entries are not applied yet"),
    }
}

fn disk(health: &Health) -> Check {
    let Some(disk) = health.disk else {
        return Check {
            name: "disk".to_owned(),
            state: State::Warn,
            detail: "free disk space is unknown".to_owned(),
        };
    };

    let percent = disk.free_bytes.saturating_mul(100) / disk.total_bytes.max(1);
    let state = match percent {
        DISK_FREE_LOW_PERCENT.. => State::Ok,
        ..DISK_FREE_MIN_PERCENT if disk.free_bytes < DISK_FREE_MIN_BYTES => State::Fail,
        _ => State::Warn,
    };
    Check {
        name: "disk".to_owned(),
        state,
        detail: format!(
            "{percent} % of the disk is free ({} MiB)",
            disk.free_bytes >> 20
        ),
    }
}

fn certificate(health: &Health) -> Check {
    let left_ms = health.certificate_ends_at.since_ms(health.now);
    let hours = left_ms / 3_600_000;
    let left = if hours < 48 {
        format!("{hours} hours")
    } else {
        format!("{} days", hours / 24)
    };
    let expiry = format!("the certificate of this node expires in {left}");

    let (state, detail) = match &health.certificate_error {
        Some(error) => (State::Fail, error.clone()),
        None if left_ms < CERTIFICATE_LOW_MS => (State::Warn, expiry),
        None => (State::Ok, expiry),
    };
    Check {
        name: "certificate".to_owned(),
        state,
        detail,
    }
}

fn component(component: &Component) -> Check {
    let state = match component.state {
        tiercel_health::State::Ok => State::Ok,
        tiercel_health::State::Failed if component.is_fatal() => State::Fail,
        tiercel_health::State::Degraded | tiercel_health::State::Failed => State::Warn,
    };

    // The error of a receiver ends with the remote response, which can quote alerts. That response
    // is left out, because `/readyz` needs no login.
    let mut public = component.clone();
    if component.receiver().is_some()
        && let Some((start, _)) = component.reason.split_once(": ")
    {
        public.reason = start.to_owned();
    }
    let detail = describe_component(None, &public);

    Check {
        name: component.name.clone(),
        state,
        detail,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{self, FakeCluster};
    use tiercel_raft::DiskSpace;

    fn states(health: Health) -> Vec<(&'static str, &'static str)> {
        let cluster = FakeCluster::new();
        *cluster.health.lock().unwrap() = health;
        checks(&*cluster)
            .into_iter()
            .map(|check| (&*check.name.leak(), check.state.name()))
            .collect()
    }

    /// Returns the name and the state of the check with this name.
    fn state_of(name: &str, health: Health) -> (&'static str, &'static str) {
        let mut states = states(health).into_iter();
        states.find(|(known, _)| *known == name).unwrap()
    }

    /// A readiness check with the state `fail` takes the node out of service, and one with `warn`
    /// does not. `component` converts a component to its check, and `state_of` returns the name and
    /// the state of one check for a node with the given health.
    #[test]
    fn only_stuck_actors_take_a_node_out_of_service() {
        // One component fails at a time. The dispatcher and the batcher are actors, so their
        // checks fail. The checks of other components only warn.
        for (name, expected) in [
            ("dispatcher", "fail"),
            ("batcher", "fail"),
            ("history", "warn"),
            ("receiver/a", "warn"),
        ] {
            let reason = "https://a returned 400: cannot parse /etc/shadow".to_owned();
            let failed = Component {
                name: name.to_owned(),
                state: tiercel_health::State::Failed,
                reason,
                since_ms: 0,
            };

            // The error of a receiver can quote an alert, so only that reason is not shown.
            assert_eq!(
                component(&failed).detail.contains("shadow"),
                name != "receiver/a"
            );
            assert_eq!(
                state_of(
                    name,
                    Health {
                        components: vec![failed],
                        ..testing::health()
                    }
                ),
                (name, expected)
            );
        }
    }

    /// Each readiness check reacts to its own value in the health of the node. `states` returns the
    /// name and the state of all checks, and `state_of` those of one check.
    #[test]
    fn each_condition_is_seen_by_itself() {
        let good = testing::health();
        let all_ok = [
            "state",
            "leader",
            "member",
            "applied",
            "disk",
            "certificate",
            "config",
        ]
        .map(|name| (name, "ok"));
        assert_eq!(states(good.clone()), all_ok);

        // Each case makes one value unhealthy. The disk check fails below both 2 % and 1 GiB of
        // free space, and warns below 15 %. So it fails with 1 of 100 bytes, and only warns with 4
        // of 250 GiB.
        let disk = Some(DiskSpace {
            free_bytes: 1,
            total_bytes: 100,
        });
        assert_eq!(
            state_of(
                "disk",
                Health {
                    disk,
                    ..good.clone()
                }
            ),
            ("disk", "fail")
        );
        let disk = Some(DiskSpace {
            free_bytes: 4 << 30,
            total_bytes: 250 << 30,
        });
        assert_eq!(
            state_of(
                "disk",
                Health {
                    disk,
                    ..good.clone()
                }
            ),
            ("disk", "warn")
        );

        // An invalid certificate makes its check fail.
        assert_eq!(
            state_of(
                "certificate",
                Health {
                    certificate_error: Some("expired".to_owned()),
                    ..good.clone()
                }
            ),
            ("certificate", "fail")
        );

        // A certificate that ends in an hour causes a warning.
        let soon = good.now.plus_ms(3_600_000);
        assert_eq!(
            state_of(
                "certificate",
                Health {
                    certificate_ends_at: soon,
                    ..good.clone()
                }
            ),
            ("certificate", "warn")
        );

        // A node fails if it is quarantined, or if it has not verified its membership (`is_known`).
        let quarantine = Some("it differs".to_owned());
        assert_eq!(
            state_of(
                "state",
                Health {
                    quarantine,
                    ..good.clone()
                }
            ),
            ("state", "fail")
        );
        assert_eq!(
            state_of(
                "member",
                Health {
                    is_known: false,
                    ..good
                }
            ),
            ("member", "fail")
        );
    }
}
