//! `/api/v1/revocations`, and how the certificates of agents, clients and members are revoked.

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

/// Fails for a current member, which would remain a voter that nobody talks to. With the Helm chart,
/// all members share one certificate name, so revoking it would cut off all of them.
async fn require_former_member(api: &Api, name: &str) -> Result<(), ApiError> {
    api.operations.catch_up().await?;
    let members = api.view.status().members;
    if let Some(member) = members.iter().find(|known| known.member.name == *name) {
        let message = format!(
            "node {} is a member with the certificate of {name}",
            member.node
        );
        return Err(ApiError::Rejected {
            message,
            hint: "remove or replace it first".to_owned(),
        });
    }
    Ok(())
}

/// Revokes the certificates with this role and name. An unknown name requires `force`.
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
            let hint = "agent, aggregator or client";
            return Err(ApiError::parameter("role", "unknown value", hint));
        }
    };
    if role == Role::Aggregator {
        require_former_member(&api, name).await?;
    }

    // Creating an identity only checks that the name is valid, so its first argument is arbitrary.
    let invalid =
        |error| ApiError::parameter("name", format!("{error}"), "the name in the certificate");
    Identity::new("any", role, name).map_err(invalid)?;
    if body.reason.len() > REASON_BYTES_MAX {
        return Err(ApiError::parameter(
            "reason",
            "too long",
            format!("at most {REASON_BYTES_MAX} bytes"),
        ));
    }

    // A name is known if the cluster has seen it or has revoked it before. Clients are seen only as
    // authors in the audit log.
    let mut is_known = false;
    api.view.read(&mut |state| {
        let client = Author::new(AuthorKind::Certificate, name);
        let is_join =
            |change: &Change| &*change.action == Change::JOIN_AGENT && &*change.object == name;
        let was_seen = match role {
            Role::Agent => {
                state.agents().get(name).is_some()
                    || state.audit_log().any(|entry| is_join(&entry.change))
            }
            Role::Client => state.audit_log().any(|entry| entry.author == client),
            // The audit log has an entry for the removal of a member, which ends with its name.
            Role::Aggregator => state
                .audit_log()
                .any(|entry| entry.change.object.ends_with(&format!(" ({name})"))),
        };
        is_known = was_seen || state.revocations().get(role, name).is_some();
    });

    // A misspelt name would revoke nothing, and a stolen certificate would stay valid.
    if !is_known && !body.force {
        let message = format!("neither the list of agents nor the audit log has the {role} {name}");
        return Err(ApiError::NotFound {
            message,
            hint: "if the name is right, use --force",
        });
    }

    // The revocation records all current agent tokens, because they may have been stolen too.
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
