//! `/api/v1/agent-tokens`, and how a host joins as an agent with such a token.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use tiercel_rest as rest;
use tiercel_state::{
    AgentState, AgentToken, AgentTokenChange, Author, AuthorKind, Change, UnixMillis, UserAction,
    rfc3339,
};
use tiercel_tls::Role;

use crate::auth::{Principal, new_secret, parse_secret, sha256};
use crate::resources::audit::apply_user_action;
use crate::server::consistency::Consistency;
use crate::server::extract::{Json, Path, UrlQuery};
use crate::server::query;
use crate::{Api, ApiError};

/// Default and limit for the lifetime of a token.
const VALID_DEFAULT: Duration = Duration::from_hours(24);
const VALID_MAX: Duration = Duration::from_hours(366 * 24);

/// Lists valid tokens.
pub(crate) async fn list(
    State(api): State<Arc<Api>>,
    UrlQuery(consistency): UrlQuery<Consistency>,
) -> Result<Json<rest::AgentTokens>, ApiError> {
    consistency.wait(&api).await?;
    let now = api.view.now();
    let mut tokens = Vec::new();
    api.view.read(&mut |state| {
        let valid = state
            .agent_tokens()
            .filter(|(_, token)| now < token.expires_at);
        tokens.extend(valid.map(|(id, token)| rest::AgentToken {
            id: id.to_string(),
            uses: token.uses,
            expires_at: rfc3339(token.expires_at),
        }));
    });
    Ok(Json(rest::AgentTokens { tokens }))
}

/// Creates a token with which hosts join as agents.
pub(crate) async fn create(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Json(rest::NewAgentToken { uses, expires_in }): Json<rest::NewAgentToken>,
) -> Result<Json<rest::TokenAdded>, ApiError> {
    let ca = api.agent_ca.as_ref().ok_or_else(no_ca)?;

    let hint = "a time such as 1h or 30days, at most a year";
    let lifetime = query::parse_duration(
        "expires_in",
        expires_in.as_deref(),
        VALID_DEFAULT,
        VALID_MAX,
        hint,
    )?;
    let expires_at = api.view.now().plus(lifetime);

    // The cluster stores only the hash of the secret. The user gets a token that has the secret and
    // the certificate of the CA.
    let id = format!("{:08x}", rand::random::<u32>());
    let (rest::Secret(secret), hash) = new_secret(&id);
    let token = ca.token(&secret).map_err(|error| {
        tracing::error!(%error, "failed to create agent token");
        ApiError::Internal {
            message: "failed to read the CA certificate",
        }
    })?;

    let uses = uses.map_or(1, NonZeroU32::get);
    let change = AgentTokenChange::Create {
        id: id.into(),
        token: AgentToken {
            hash,
            expires_at,
            uses,
        },
    };
    apply_user_action(&api, &principal, UserAction::ChangeAgentToken(change)).await?;

    Ok(Json(rest::TokenAdded {
        token: rest::Secret(token),
        expires_at: rfc3339(expires_at),
    }))
}

/// Revokes a token. Agents that have joined with it are not affected.
pub(crate) async fn revoke(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Path(id): Path<String>,
) -> Result<Json<rest::Empty>, ApiError> {
    let change = AgentTokenChange::Revoke { id: id.into() };
    apply_user_action(&api, &principal, UserAction::ChangeAgentToken(change)).await?;
    Ok(Json(rest::Empty {}))
}

/// Admits a host with a token as an agent, and issues its certificate.
pub(crate) async fn join(
    State(api): State<Arc<Api>>,
    Json(body): Json<rest::NewAgent>,
) -> Result<Json<rest::AgentAdded>, ApiError> {
    let rest::NewAgent {
        name,
        token: rest::Secret(token),
        signing_request,
    } = body;
    let ca = api.agent_ca.as_ref().ok_or_else(no_ca)?;

    // `action` uses the token, and is committed only after the certificate was issued. `revoked_at`
    // is set if an earlier agent with this name was revoked.
    let (author, action) = check_token(&api, &token, &name).await?;
    let revoked_at = check_name(&api, &name, &token, &author)?;

    let certificate = ca
        .issue(&name, &signing_request, revoked_at)
        .map_err(|error| ApiError::InvalidParameter {
            message: error.to_string(),
            hint: "the `join` command of the agent sends a valid request".to_owned(),
        })?;
    api.view.apply_user_action(author.clone(), action).await??;
    tracing::info!(agent = name, %author, "agent joined");

    let aggregators = api
        .view
        .status()
        .members
        .into_iter()
        .map(|member| member.member.ingest)
        .collect();
    Ok(Json(rest::AgentAdded {
        certificate,
        aggregators,
    }))
}

/// The author in the audit log when an agent joins with the shared token from the configuration.
const SHARED_TOKEN: &str = "agent_ca.token_file";

/// Fails if a host must not join under this name with this token. If an earlier agent with this
/// name was revoked, returns the time of that revocation.
fn check_name(
    api: &Api,
    name: &str,
    token: &str,
    author: &Author,
) -> Result<Option<UnixMillis>, ApiError> {
    let mut revocation = None;
    let mut is_connected = false;
    api.view.read(&mut |state| {
        revocation = state.revocations().get(Role::Agent, name).cloned();
        is_connected = state
            .agents()
            .get(name)
            .is_some_and(|agent| agent.state == AgentState::Connected);
    });

    // A token that is older than the revocation may have been stolen together with the key.
    // `admits` says whether the token is known to be newer. That test differs for the shared token
    // in `agent_ca.token_file`, which `check_token` has marked with a special name of the author.
    let is_shared = author.name.as_ref() == SHARED_TOKEN;
    if let Some(revocation) = &revocation
        && !revocation.admits(&sha256(token), is_shared)
    {
        let message =
            format!("agent {name} is revoked, and this token is not known to be newer than that");
        return Err(ApiError::Forbidden {
            message,
            hint: "`tiercelctl agents token create` creates a new one".to_owned(),
        });
    }

    // Whoever has a token must not be able to replace a running agent unnoticed.
    if is_connected {
        let hint = "stop the agent and wait until `tiercelctl agents list` shows it as stopped or \
                    offline";
        return Err(ApiError::Rejected {
            message: format!("agent {name} is connected"),
            hint: hint.to_owned(),
        });
    }
    Ok(revocation.map(|revocation| revocation.at))
}

/// Verifies a token. Returns the action that admits the agent, and the author of that action.
///
/// The shared token from `agent_ca.token_file` is never used up, so its action only adds an entry
/// to the audit log. For a token that a user has created, the action counts one use.
async fn check_token(
    api: &Api,
    token: &str,
    agent: &str,
) -> Result<(Author, UserAction), ApiError> {
    let shared_token = api.auth.agent_token.as_ref();
    if shared_token.is_some_and(|shared| shared.matches(token)) {
        // The caller checks the revocations next, so they must be up to date.
        api.operations.catch_up().await?;
        let author = Author::new(AuthorKind::Token, SHARED_TOKEN);

        // The entry in the audit log has no values before and after the change.
        let change = Change::new("join agent", agent, "", "");
        return Ok((author, UserAction::Record(change)));
    }

    let rejected = || ApiError::Forbidden {
        message: "unknown, used or expired agent token".to_owned(),
        hint: "`tiercelctl agents token create` creates one".to_owned(),
    };
    let (id, hash) = parse_secret(token).ok_or_else(rejected)?;

    // The token may have been created through another member a moment ago. Anybody can send
    // unknown tokens, so only a few such requests may wait for the leader at the same time.
    let _permit = api.auth.lookups.acquire().await.ok();
    api.operations.catch_up().await?;

    let now = api.view.now();
    let mut is_valid = false;
    api.view.read(&mut |state| {
        let mut tokens = state.agent_tokens();
        is_valid = tokens
            .any(|(known, token)| *known == id && token.hash == hash && now < token.expires_at);
    });
    if !is_valid {
        return Err(rejected());
    }

    let author = Author::new(AuthorKind::Token, id.clone());
    let change = AgentTokenChange::Use {
        id,
        agent: agent.into(),
    };
    Ok((author, UserAction::ChangeAgentToken(change)))
}

fn no_ca() -> ApiError {
    ApiError::NotFound {
        message: "this aggregator issues no certificates to agents".to_owned(),
        hint: "set `agent_ca` in aggregator.yaml on all aggregators, or use \
               `tiercel-certs issue agent NAME`",
    }
}
