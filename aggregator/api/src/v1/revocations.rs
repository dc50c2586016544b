//! `/api/v1/revocations`: certificate revocation for agents, clients and members.

use std::sync::Arc;

use axum::extract::State;
use tiercel_rest as rest;
use tiercel_state::{Author, AuthorKind, Change, NewRevocation, UserAction, rfc3339};
use tiercel_tls::{Identity, Role};

use crate::auth::{Principal, ensure_preloaded};
use crate::resources::audit::apply_user_action;
use crate::resources::to_rest;
use crate::server::consistency::Consistency;
use crate::server::extract::{Json, UrlQuery};
use crate::{Api, ApiError};

const REASON_BYTES_MAX: usize = 1_000;

pub(crate) async fn list(
    State(api): State<Arc<Api>>,
    UrlQuery(consistency): UrlQuery<Consistency>,
) -> Result<Json<rest::Revocations>, ApiError> {
    consistency.wait(&api).await?;
    let mut revocations = Vec::new();
    api.view.read(&mut |state| {
        for ((role, name), revocation) in state.revocations().iter() {
            revocations.push(rest::Revocation {
                role: to_rest::certificate_role(*role),
                name: name.to_string(),
                revoked_at: rfc3339(revocation.at),
                author: revocation.author.to_string(),
                reason: revocation.reason.to_string(),
            });
        }
    });
    Ok(Json(rest::Revocations { revocations }))
}

/// Fails if a current member uses the certificate name, because revoking the certificate would
/// leave an unreachable voter. With the Helm chart, all members share one certificate name, so a
/// revocation would cut off every member.
async fn check_not_current_member(api: &Api, name: &str) -> Result<(), ApiError> {
    api.operations.catch_up().await?;
    let members = api.view.status().members;
    if let Some(member) = members.iter().find(|status| status.member.name == *name) {
        let message = format!(
            "member {} still uses the certificate for {name}",
            member.member_id
        );
        return Err(ApiError::Rejected {
            message,
            hint: "remove or replace the member first".to_owned(),
        });
    }
    Ok(())
}

/// Revokes the certificates with the given role and name. Requires `force` if the cluster has never
/// seen the name.
pub(crate) async fn revoke(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Json(body): Json<rest::NewRevocation>,
) -> Result<Json<rest::Empty>, ApiError> {
    let name = body.name.as_str();
    let role = match body.role {
        rest::CertificateRole::Agent => Role::Agent,
        rest::CertificateRole::Aggregator => Role::Aggregator,
        rest::CertificateRole::Client => Role::Client,
        rest::CertificateRole::Unknown(_) => {
            let hint = "expected agent, aggregator or client";
            return Err(ApiError::invalid_parameter("role", "unknown value", hint));
        }
    };
    match role {
        Role::Aggregator => check_not_current_member(&api, name).await?,
        // A stolen token must not lock out the admins who could revoke it.
        Role::Client => principal.reject_token("revoke client certificates")?,
        Role::Agent => {}
    }

    // The identity is only constructed to validate the name.
    let invalid = |error| {
        ApiError::invalid_parameter(
            "name",
            format!("{error}"),
            "use the name from the certificate",
        )
    };
    Identity::new("any", role, name).map_err(invalid)?;
    if body.reason.len() > REASON_BYTES_MAX {
        return Err(ApiError::invalid_parameter(
            "reason",
            "too long",
            format!("use at most {REASON_BYTES_MAX} bytes"),
        ));
    }

    // A name is known if the cluster has seen or revoked it before. Clients only appear as audit
    // log authors.
    let mut is_known = false;
    api.view.read(&mut |state| {
        let client = Author::new(AuthorKind::Certificate, name);
        let was_logged = |action: &str| {
            state
                .audit_log()
                .any(|entry| &*entry.change.action == action && &*entry.change.object == name)
        };
        let was_seen = match role {
            Role::Agent => state.agents().get(name).is_some() || was_logged(Change::JOIN_AGENT),
            Role::Client => state.audit_log().any(|entry| entry.author == client),
            Role::Aggregator => {
                was_logged(Change::REMOVE_MEMBER) || was_logged(Change::REPLACE_MEMBER)
            }
        };
        is_known = was_seen || state.revocations().get(role, name).is_some();
    });

    // A misspelled name would revoke nothing and leave a stolen certificate valid.
    if !is_known && !body.force {
        let message = format!("{role} {name} not found in the agent list or audit log");
        return Err(ApiError::NotFound {
            message,
            hint: "if the name is correct, use --force",
        });
    }

    // The revocation records all current agent tokens, because they may have been stolen too. Make
    // sure that they include the token from this member's configuration.
    ensure_preloaded(&api).await?;
    let revocation = NewRevocation {
        role,
        name: name.into(),
        reason: body.reason.into(),
    };
    apply_user_action(&api, &principal, UserAction::Revoke(revocation)).await?;
    tracing::info!(%role, name, author = %principal.author, "certificates revoked");
    Ok(Json(rest::Empty {}))
}
