//! `/api/v1/cluster/...`: members, backups and health.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::State;
use axum::http::Uri;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue};
use tiercel_config::pluralize;
use tiercel_raft::{Backup, JoinToken, Member, MemberId, Operation, OperationError};
use tiercel_rest::{
    API_PORT, BACKUP_WARNING_HEADER, ClusterChange, ConfirmedTime, MemberAddresses, MemberHealth,
    MemberKeys, MemberKeysRequest, MembershipOptions, NewMember, Replacement, Snapshot,
    TimeConfirmation, TransferTarget,
};
use tiercel_state::{
    Author, AuthorKind, Change, KeyGrant, KeyHandover, UnixMillis, UserAction, rfc3339,
};
use tiercel_tls::Identity;

use crate::auth::Principal;
use crate::blocking::run_blocking;
use crate::resources::audit;
use crate::resources::sensitive_requests::report_sensitive_request;
use crate::resources::to_rest;
use crate::server::consistency::Consistency;
use crate::server::extract::{Json, Path, UrlQuery};
use crate::{Api, ApiError, BackupFile, ClusterKeys};

pub(crate) async fn add(
    principal: Principal,
    State(api): State<Arc<Api>>,
    request: Parts,
    Json(member): Json<NewMember>,
) -> Result<Json<ClusterChange>, ApiError> {
    let NewMember {
        name,
        raft,
        ingest,
        needs_keys,
    } = member;
    if Identity::new("any", tiercel_tls::Role::Aggregator, &name).is_err() {
        return Err(ApiError::invalid_parameter(
            "name",
            format!("invalid name `{name}`"),
            "use the name from the member's certificate",
        ));
    }
    check_addresses(&raft, &ingest)?;
    let keys = needs_keys.then(|| cluster_keys(&api)).transpose()?;

    let action = format!("create a join token for member {name}");
    report_sensitive_request(&api, &principal, &request, &action).await?;

    let operation = Operation::Add {
        name,
        raft,
        ingest,
        needs_keys,
    };
    let Json(mut response) = run_operation(&principal, &api, operation).await?;
    principal.confirm_with_leader(&api).await?;

    if let (Some(keys), Some(token)) = (keys, &mut response.token) {
        *token = keys
            .append_ca_to_token(token)
            .map_err(|error| key_read_error(&error))?;
    }
    Ok(Json(response))
}

/// Returns both CA keys to a host that presents a join token created with `needs_keys`. This works
/// once per token and raises an alert.
pub(crate) async fn keys(
    State(api): State<Arc<Api>>,
    request: Parts,
    Json(body): Json<MemberKeysRequest>,
) -> Result<Json<MemberKeys>, ApiError> {
    let rejected = || ApiError::Forbidden {
        message: "unknown, used or expired join token".to_owned(),
        hint: "each token works once, and only while its creator is an admin; run `tiercelctl \
               cluster add HOST` to get a new one"
            .to_owned(),
    };
    let token: JoinToken = body.token.0.parse().map_err(|_| rejected())?;

    // Anyone can send a bogus token, so limit how many of these requests wait on the leader.
    let _permit = api.auth.lookups.acquire().await.ok();
    api.operations.catch_up().await?;
    let now = api.view.now();
    let mut joining_member = None;
    api.view.read(&mut |state| {
        joining_member = state
            .membership()
            .verify_token(token.member_id, token.secret_hash(), now)
            .cloned();
    });
    let member = joining_member.ok_or_else(rejected)?;

    let keys = cluster_keys(&api)?
        .read_for(&member)
        .map_err(|error| key_read_error(&error))?;

    // The token is checked again when the handover is applied, so only one request can succeed.
    let author = Author::new(AuthorKind::Member, &*member.name);
    let grant = KeyGrant::Member {
        member_id: token.member_id,
        token_hash: token.secret_hash(),
    };
    let client = Some(api.auth.client_address(&request));
    let config = api.config.get();
    let handover = KeyHandover::new(grant, &author, client, &config.router, config.policy, now);
    api.view
        .apply_user_action(author, UserAction::HandOverKeys(handover.into()))
        .await?
        .map_err(|_| rejected())?;
    Ok(Json(keys))
}

fn cluster_keys(api: &Api) -> Result<&ClusterKeys, ApiError> {
    api.cluster_keys
        .as_deref()
        .ok_or_else(|| ApiError::Rejected {
            message:
                "this member cannot set up a new host because `tls.ca_key_file` or `agent_ca` is \
                 not configured"
                    .to_owned(),
            hint: "issue a certificate for the new member and add it with --raft and --ingest"
                .to_owned(),
        })
}

fn key_read_error(error: &anyhow::Error) -> ApiError {
    tracing::error!(
        error = format!("{error:#}"),
        "failed to read the keys for a new member"
    );
    ApiError::Internal {
        message: "failed to read the cluster keys",
    }
}

fn check_addresses(raft: &str, ingest: &str) -> Result<(), ApiError> {
    let hint = "use an address that other hosts can reach";
    for (key, address) in [("raft", raft), ("ingest", ingest)] {
        tiercel_raft::check_address(address)
            .map_err(|error| ApiError::invalid_parameter(key, error.to_string(), hint))?;
        if Member::at(address, address).has_wildcard_address() {
            let message = format!("`{address}` is a wildcard address");
            return Err(ApiError::invalid_parameter(key, message, hint));
        }
    }
    Ok(())
}

pub(crate) async fn remove(
    principal: Principal,
    State(api): State<Arc<Api>>,
    Path(member_id): Path<MemberId>,
    UrlQuery(query): UrlQuery<MembershipOptions>,
) -> Result<Json<ClusterChange>, ApiError> {
    let force = query.force;
    run_operation(&principal, &api, Operation::Remove { member_id, force }).await
}

pub(crate) async fn promote(
    principal: Principal,
    State(api): State<Arc<Api>>,
    Path(member_id): Path<MemberId>,
    Json(MembershipOptions { force }): Json<MembershipOptions>,
) -> Result<Json<ClusterChange>, ApiError> {
    run_operation(&principal, &api, Operation::Promote { member_id, force }).await
}

pub(crate) async fn replace(
    principal: Principal,
    State(api): State<Arc<Api>>,
    Path(member_id): Path<MemberId>,
    Json(body): Json<Replacement>,
) -> Result<Json<ClusterChange>, ApiError> {
    let operation = Operation::Replace {
        old: member_id,
        new: body.with,
        force: body.force,
    };
    run_operation(&principal, &api, operation).await
}

pub(crate) async fn change_address(
    principal: Principal,
    State(api): State<Arc<Api>>,
    request: Parts,
    Path(member_id): Path<MemberId>,
    Json(body): Json<MemberAddresses>,
) -> Result<Json<ClusterChange>, ApiError> {
    // Password links and join commands carry secrets to this address.
    report_sensitive_request(&api, &principal, &request, "change a member's address").await?;
    check_addresses(&body.raft, &body.ingest)?;
    let operation = Operation::ChangeAddresses {
        member_id,
        raft: body.raft,
        ingest: body.ingest,
        force: body.force,
    };
    run_operation(&principal, &api, operation).await
}

pub(crate) async fn transfer(
    principal: Principal,
    State(api): State<Arc<Api>>,
    Json(body): Json<TransferTarget>,
) -> Result<Json<ClusterChange>, ApiError> {
    run_operation(
        &principal,
        &api,
        Operation::TransferLeadership { to: body.to },
    )
    .await
}

pub(crate) async fn finalize_upgrade(
    principal: Principal,
    State(api): State<Arc<Api>>,
) -> Result<Json<ClusterChange>, ApiError> {
    run_operation(&principal, &api, Operation::FinalizeUpgrade).await
}

/// Ends a restored cluster's hold, so that it takes the original cluster's place.
pub(crate) async fn resume(
    principal: Principal,
    State(api): State<Arc<Api>>,
) -> Result<Json<ClusterChange>, ApiError> {
    audit::apply_user_action(&api, &principal, UserAction::ResumeCluster).await?;
    Ok(Json(ClusterChange {
        message: "the cluster accepts agents and sends notifications".to_owned(),
        member: None,
        token: None,
    }))
}

/// Confirms that the members' clocks are correct after a clock jump, so that cluster time and
/// retention use the new time immediately.
pub(crate) async fn confirm_time(
    principal: Principal,
    State(api): State<Arc<Api>>,
    Json(body): Json<TimeConfirmation>,
) -> Result<Json<ConfirmedTime>, ApiError> {
    const SKEW_MS_MAX: u64 = 60_000;

    let client_time = body.time.parse::<jiff::Timestamp>().map_err(|error| {
        ApiError::invalid_parameter(
            "time",
            error.to_string(),
            "expected a timestamp such as 2026-11-23T10:33:20Z",
        )
    })?;
    let wall_time = api.operations.measure_wall_time().await;
    if client_time
        .as_millisecond()
        .abs_diff(wall_time.0.cast_signed())
        > SKEW_MS_MAX
    {
        return Err(ApiError::Rejected {
            message: format!(
                "the members' clocks read {}, but yours reads {client_time}",
                rfc3339(wall_time)
            ),
            hint: "fix whichever clocks are wrong".to_owned(),
        });
    }

    // If the members' clocks were set back, cluster time is ahead of them. Confirming now would
    // make retention use the wrong time.
    let cluster_time = api.view.now();
    if cluster_time.since_ms(wall_time) > SKEW_MS_MAX {
        return Err(ApiError::Rejected {
            message: format!(
                "cluster time ({}) is ahead of the members' clocks",
                rfc3339(cluster_time)
            ),
            hint: "wait for the clocks to catch up, or recover the cluster with `--set-clock-back`"
                .to_owned(),
        });
    }

    audit::apply_user_action(
        &api,
        &principal,
        UserAction::ConfirmTime { time: wall_time },
    )
    .await?;
    Ok(Json(ConfirmedTime {
        time: rfc3339(api.view.now()),
    }))
}

pub(crate) async fn snapshot(
    principal: Principal,
    State(api): State<Arc<Api>>,
) -> Result<Json<Snapshot>, ApiError> {
    let index = api.operations.snapshot().await?;

    let change = Change::new(
        "write snapshot",
        &api.member_name,
        "",
        format_args!("entry {index}"),
    );
    audit::record(&api, &principal.author, change).await;

    let message = format!("wrote a snapshot up to log entry {index}");
    Ok(Json(Snapshot {
        message,
        snapshot_index: index,
    }))
}

pub(crate) async fn backup(
    principal: Principal,
    State(api): State<Arc<Api>>,
    request: Parts,
    UrlQuery(consistency): UrlQuery<Consistency>,
) -> Result<(HeaderMap, Bytes), ApiError> {
    consistency.wait(&api).await?;
    let file = create_backup(api.clone()).await?;

    // Password hashes and the key that signs action links would outlive a token or session.
    if !Backup::is_encrypted(&file.bytes) {
        if principal.author.kind == AuthorKind::Token {
            return Err(ApiError::Forbidden {
                message: "API tokens can download only encrypted backups".to_owned(),
                hint: "set `backup.recipients`, log in, or use a client certificate".to_owned(),
            });
        }
        report_sensitive_request(&api, &principal, &request, "download an unencrypted backup")
            .await?;
    }

    let change = Change::new(
        "download backup",
        &api.member_name,
        "",
        format_args!("{} bytes", file.bytes.len()),
    );
    audit::record_unless_recent(&api, &principal.author, change).await;

    let mut headers = HeaderMap::new();
    for warning in file.warnings() {
        let warning = warning.replace(char::is_control, " ");
        let value = HeaderValue::try_from(warning).expect("only control characters are invalid");
        headers.append(BACKUP_WARNING_HEADER, value);
    }
    Ok((headers, file.bytes.into()))
}

async fn create_backup(api: Arc<Api>) -> Result<BackupFile, ApiError> {
    let state = api.operations.backup().await?;
    let task = run_blocking(move || {
        let keys = api.cluster_keys.as_deref();
        BackupFile::create(state, &*api.view, &api.config.directories(), keys)
    });

    let result = task.await?;
    result.map_err(|error| ApiError::Rejected {
        message: format!("failed to create the backup: {error:#}"),
        hint: "try another member, and run `tiercelctl cluster doctor`".to_owned(),
    })
}

/// Returns one warning for each check that is unhealthy on any agents, with an example.
fn agent_check_warnings(state: &tiercel_state::State) -> impl Iterator<Item = String> {
    let mut by_check = BTreeMap::new();
    for (name, check) in state.agents().unhealthy_checks() {
        let (_, _, count) = by_check
            .entry(&check.id)
            .or_insert((name, &check.reason, 0));
        *count += 1;
    }

    by_check.into_iter().map(|(id, (name, reason, count))| {
        let (component, agents) = (id.component_name(), pluralize(count, "agent"));
        format!("{component} of {agents}, including {name}: {reason}")
    })
}

/// Returns a warning if any connected agent runs a different release than this member.
fn agent_release_warning(state: &tiercel_state::State) -> Option<String> {
    let release = env!("CARGO_PKG_VERSION");
    let count = state
        .agents()
        .iter()
        .filter(|(_, agent)| agent.state == tiercel_state::AgentState::Connected)
        .filter(|(_, agent)| !["", release].contains(&&*agent.report.version))
        .count();

    let agents = if count == 1 { "agent is" } else { "agents are" };
    (count > 0).then(|| {
        format!(
            "{count} {agents} not running release {release}; check `tiercelctl agents list` and \
             complete the upgrade"
        )
    })
}

/// Returns a warning for each usable agent join token whose creator is no longer an admin.
fn orphaned_token_warnings(state: &tiercel_state::State, now: UnixMillis) -> Vec<String> {
    let mut warnings = Vec::new();
    for (id, issued) in state.agent_tokens().iter() {
        if let Some(creator) = &issued.token.creator
            && issued.is_valid(now)
            && !state.is_still_admin(creator)
        {
            warnings.push(format!(
                "agent join token {id} still works, but its creator, {}, was disabled, removed, \
                 demoted or revoked; revoke the token with `tiercelctl agents token revoke {id}`",
                creator.author
            ));
        }
    }
    warnings
}

/// Runs a health check on every member.
pub(crate) async fn doctor(
    State(api): State<Arc<Api>>,
) -> Result<Json<tiercel_rest::HealthReport>, ApiError> {
    let (report, external_url_warning) =
        tokio::join!(api.operations.check_health(), check_external_url(&api));
    let members = report.members.iter().map(|(member_id, peer_status)| {
        // These values are known even if the member did not respond.
        let health = MemberHealth {
            id: *member_id,
            voter: report.voters.contains(member_id),
            reachable: peer_status.response.is_ok(),
            round_trip_us: u64::try_from(peer_status.round_trip.as_micros()).unwrap_or(u64::MAX),
            clock_skew_ms: peer_status.clock_skew_ms,
            ..MemberHealth::default()
        };
        match &peer_status.response {
            Ok(peer_info) => MemberHealth {
                name: Some(peer_info.name.clone()),
                version: Some(peer_info.version.clone()),
                certificate_expires_at: Some(rfc3339(peer_info.certificate_expires_at)),
                applied_index: peer_info.applied_index,
                up_to_date: peer_info.lag.is_up_to_date(),
                lag_ms: peer_info.lag.as_millis(),
                log_write_p50_us: Some(peer_info.fsync.p50_us),
                log_write_p99_us: Some(peer_info.fsync.p99_us),
                log_write_trend_us: peer_info
                    .disk_trend
                    .iter()
                    .map(|hour| hour.write_us)
                    .collect(),
                disk_used_percent: peer_info.disk_trend.last().map(|hour| hour.used_percent),
                disk_used_trend_percent: peer_info
                    .disk_trend
                    .iter()
                    .map(|hour| hour.used_percent)
                    .collect(),
                agents: peer_info.agents,
                ..health
            },
            Err(error) => MemberHealth {
                error: Some(error.to_string()),
                ..health
            },
        }
    });

    // Include this member's configuration notes in the warnings.
    let mut warnings = [&report.warnings[..], &api.notes].concat();
    warnings.extend(external_url_warning);
    let now = api.view.now();
    let mut coverage = tiercel_rest::Coverage::default();
    api.view.read(&mut |state| {
        coverage = to_rest::coverage(state);
        warnings.extend(agent_release_warning(state));
        warnings.extend(agent_check_warnings(state));
        warnings.extend(orphaned_token_warnings(state, now));
    });
    warnings.extend_from_slice(&api.config.get().routing_warnings);

    Ok(Json(tiercel_rest::HealthReport {
        reported_by: report.reported_by,
        members: members.collect(),
        voters: report.voters.len(),
        quorum: report.quorum,
        coverage,
        warnings,
    }))
}

/// Returns a warning if `external_url` leads to a member that was removed or has moved. Tests only
/// URLs with the API's default port, because members often can't reach a proxy or Ingress.
async fn check_external_url(api: &Api) -> Option<String> {
    let url: Uri = api.config.get().external_url.as_ref()?.parse().ok()?;
    let host = url.host().filter(|_| url.port_u16() == Some(API_PORT))?;

    // A current member that is down has its own warning.
    let members = api.view.status().members;
    let bare_host = host.trim_matches(['[', ']']);
    if members
        .iter()
        .any(|member| member.member.hosts().contains(&bare_host))
    {
        return None;
    }

    let address = format!("{host}:{API_PORT}");
    let error = tiercel_raft::check_reachable(&address).await.err()?;
    Some(format!(
        "`external_url` points to {address}, which is not a member and is unreachable: {error}; \
         update the shared configuration so that links in notifications work"
    ))
}

async fn run_operation(
    principal: &Principal,
    api: &Api,
    operation: Operation,
) -> Result<Json<ClusterChange>, ApiError> {
    let author = principal.confirmed_author(api)?;
    let outcome = api.operations.operate(author, operation).await?;
    Ok(Json(ClusterChange {
        message: outcome.message,
        member: outcome.member_id,
        token: outcome.token.map(|token| token.to_string()),
    }))
}

impl From<OperationError> for ApiError {
    fn from(error: OperationError) -> Self {
        match error {
            OperationError::Rejected { reason, hint } => Self::Rejected {
                message: reason,
                hint,
            },
            OperationError::Unavailable { reason } => Self::Unavailable { message: reason },
            OperationError::Unknown => Self::UnknownOutcome,
        }
    }
}
