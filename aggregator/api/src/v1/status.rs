//! `GET /api/v1/status`, `/counters` and load balancer health checks.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use serde_json::json;
use tiercel_alert::Text;
use tiercel_raft::{Lag, PeerStatus};
use tiercel_rest::{
    Component, ComponentState, Counters, History, JoiningMember, LocalMember, Member,
    NotificationCounters, RejectedAlert, Status,
};
use tiercel_state::{UnixMillis, rfc3339};

use crate::auth::Principal;
use crate::resources::alerts::sender;
use crate::resources::components::describe;
use crate::resources::to_rest;
use crate::server::consistency::Consistency;
use crate::server::extract::{Json, UrlQuery};
use crate::server::readiness;
use crate::{Api, ApiError, Rejection, ReplicatedCounters};

/// Returns the status of this member, its cluster and its history. Never waits for the leader.
pub(crate) async fn status(
    State(api): State<Arc<Api>>,
    principal: Principal,
) -> Result<Json<Status>, ApiError> {
    let status = api.view.status();
    let not_ready = readiness::unready_reason(&*api.view);
    let local_member = LocalMember {
        id: status.member_id,
        name: api.member_name.to_string(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
    };
    let role = to_rest::raft_role(status.role);
    let ready = not_ready.is_none();
    let health = api.view.health();
    let components = health
        .all_components(status.member_id)
        .into_iter()
        .map(|(member_id, component)| describe(member_id, &component));

    if !principal.access.scope.is_empty() {
        // Scoped users only see which kinds of components are unhealthy. Receiver names, reasons
        // and the remaining fields are cluster-wide information.
        let components = components
            .filter(|component| component.state != ComponentState::Ok)
            .map(redact)
            .collect();
        return Ok(Json(Status {
            member: local_member,
            role,
            leader: status.leader,
            ready,
            components,
            ..Status::default()
        }));
    }

    let history = api.history.stats();
    let lag = |member_id| {
        if member_id == status.member_id {
            return status.lag;
        }
        let peer = health.peers.get(&member_id);
        peer.map_or(Lag::Unknown, PeerStatus::lag)
    };
    let members = status.members.into_iter().map(|member| Member {
        id: member.member_id,
        name: member.member.name,
        raft: member.member.raft,
        ingest: member.member.ingest,
        voter: member.is_voter,
        leader: status.leader == Some(member.member_id),
        match_index: member.match_index,
        up_to_date: lag(member.member_id).is_up_to_date(),
        lag_ms: lag(member.member_id).as_millis(),
    });
    let joining = status
        .joining
        .iter()
        .map(|(member_id, member)| JoiningMember {
            id: *member_id,
            name: member.name.to_string(),
            raft: member.raft.to_string(),
            ingest: member.ingest.to_string(),
        });

    Ok(Json(Status {
        member: local_member,
        cluster_id: status.cluster_id.map(|id| id.to_string()),
        external_url: api.config.get().external_url.clone(),
        role,
        leader: status.leader,
        term: status.term,
        last_log_index: status.last_log_index,
        applied_index: status.applied_index,
        snapshot_index: status.snapshot_index,
        last_quorum_contact_ms: status.last_quorum_contact_ms,
        members: members.collect(),
        joining: joining.collect(),
        ready,
        not_ready,
        history: History {
            alerts: history.totals.alerts,
            bytes: history.totals.bytes,
            newest_at: history.totals.head.map(|head| rfc3339(head.received_at)),
            missing: history.totals.missing,
            queued: history.queued_alerts as u64,
            dropped: history.dropped_alerts,
            evicted: history.evicted_alerts,
            top_sender: history.top_sender.as_ref().map(sender),
        },
        counters: describe_counters(&api.view.replicated_counters(), status.applied_index),
        rejected_alerts: api
            .inputs
            .recent_rejections()
            .into_iter()
            .map(describe_rejection)
            .collect(),
        components: components.collect(),
    }))
}

/// Hides a component's reason and reduces its name to its kind.
fn redact(component: Component) -> Component {
    Component {
        name: component.kind.clone().unwrap_or_default(),
        reason: "ask an administrator".to_owned(),
        ..component
    }
}

fn describe_rejection((at, sender, rejection): (UnixMillis, Text, Rejection)) -> RejectedAlert {
    RejectedAlert {
        at: rfc3339(at),
        sender: sender.to_string(),
        rule: rejection.rule,
        hostname: rejection.hostname,
        reason: to_rest::rejection_reason(rejection.reason),
        message: rejection.message,
        alerts: rejection.alerts,
    }
}

/// Returns the cluster-wide counters.
pub(crate) async fn counters(
    State(api): State<Arc<Api>>,
    UrlQuery(query): UrlQuery<Consistency>,
) -> Result<Json<Counters>, ApiError> {
    query.wait(&api).await?;
    Ok(Json(describe_counters(
        &api.view.replicated_counters(),
        api.view.status().applied_index,
    )))
}

/// Liveness check.
pub(crate) async fn healthz() -> impl IntoResponse {
    Json(json!({"status": "ok"}))
}

/// Readiness check.
pub(crate) async fn readyz(State(api): State<Arc<Api>>, url: axum::http::Uri) -> Response {
    readiness::respond_with_status(&*api.view, &url)
}

/// Converts the counters to their REST representation. `accepted` equals `notified` plus all
/// `suppressed` values. The `routed` and `notifications` breakdowns also sum to their totals.
fn describe_counters(totals: &ReplicatedCounters, applied_index: Option<u64>) -> Counters {
    let counters = &totals.counters;
    Counters {
        as_of: rfc3339(totals.as_of),
        applied_index,
        accepted: counters.accepted,
        retransmitted: counters.retransmitted,
        invalid: counters.invalid,
        acked_by_previous_cluster: counters.acked_by_previous_cluster,
        notified: counters.notified,
        suppressed: by_name(counters.suppressed()),
        dropped: by_name(
            counters
                .dropped
                .iter()
                .map(|(reason, count)| (&**reason, *count)),
        ),
        rejected_batches: by_name(counters.rejected_batches()),
        routed: by_name(
            [
                ("total", counters.routed),
                ("waiting", totals.waiting_alerts),
            ]
            .into_iter()
            .chain(counters.routed_by_outcome()),
        ),
        notifications: NotificationCounters {
            total: counters.notifications,
            delivered: counters.delivered,
            failed: by_name(
                counters
                    .failed
                    .iter()
                    .map(|(reason, count)| (reason.name(), *count)),
            ),
            canceled: counters.canceled,
            resent: counters.resent,
            pending: totals
                .backlogs
                .iter()
                .map(|backlog| backlog.pending + backlog.sending)
                .sum(),
            attempts: counters.attempts,
            retries: counters.retries,
            result_unknown: counters.result_unknown,
        },
        imbalance: totals.imbalance,
    }
}

fn by_name<'a>(counts: impl IntoIterator<Item = (&'a str, u64)>) -> BTreeMap<String, u64> {
    counts
        .into_iter()
        .map(|(name, count)| (name.to_owned(), count))
        .collect()
}
