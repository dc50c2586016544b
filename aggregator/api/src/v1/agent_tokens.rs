//! `/api/v1/agent-tokens`, and how a host joins as an agent with such a token.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use tiercel_certs::is_service_account_token;
use tiercel_rest as rest;
use tiercel_state::{
    AgentState, AgentToken, AgentTokenChange, Author, AuthorKind, Change, Revocation, SecretHash,
    UnixMillis, UserAction, rfc3339,
};
use tiercel_tls::{Role, is_same_host};

use crate::auth::{Principal, ensure_preloaded, new_secret, sha256};
use crate::resources::audit::apply_user_action;
use crate::server::consistency::Consistency;
use crate::server::extract::{Json, Path, UrlQuery};
use crate::server::query;
use crate::{AgentCa, Api, ApiError, IssueError, IssueTimes, Kubernetes};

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
            .filter(|(_, token)| token.is_valid(now));
        tokens.extend(valid.map(|(id, token)| rest::AgentToken {
            id: id.to_string(),
            uses: token.uses,
            expires_at: token.expires_at.map(rfc3339),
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
            expires_at: Some(expires_at),
            uses: Some(uses),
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

    // `action` records the use of the token. It is committed only after the certificate was issued,
    // so a request that fails before then does not use the token up.
    let Admission {
        proof,
        author,
        action,
    } = check_token(&api, ca, &token, &name).await?;
    let times = IssueTimes {
        barred_at: check_name(&api, &name, &proof)?,
        cluster: api.view.now(),
        wall: api.view.wall_time(),
    };

    let certificate = ca
        .issue(&name, &signing_request, times)
        .map_err(|error| match error {
            IssueError::Request(error) => ApiError::InvalidParameter {
                message: error.to_string(),
                hint: "the `join` command of the agent sends a valid request".to_owned(),
            },
            IssueError::Unusable(error) => {
                tracing::error!(%error, "failed to issue a certificate to an agent");
                ApiError::Unavailable {
                    message:
                        "this member cannot use `agent_ca`; `tiercelctl cluster doctor` shows why"
                            .to_owned(),
                }
            }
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

/// The author in the audit log when an agent joins with its pod's token.
const KUBERNETES: &str = "agent_ca.kubernetes";

/// What a host has shown in order to join.
enum Proof {
    /// A join token with this hash.
    Token(SecretHash),
    /// The token of a pod on a Kubernetes node that was added to its cluster at this time.
    Node { created_at: UnixMillis },
}

impl Proof {
    /// Whether the proof is known to be newer than a revocation, and so cannot have been stolen
    /// together with the key. A compromised node gets fresh tokens for its pods at any time, so the
    /// node itself has to be newer.
    fn is_newer_than(&self, revocation: &Revocation) -> bool {
        match self {
            Self::Token(hash) => revocation.admits(hash),
            Self::Node { created_at } => *created_at > revocation.at,
        }
    }
}

/// A valid token, and the action that admits the agent with it.
struct Admission {
    proof: Proof,
    author: Author,
    action: UserAction,
}

/// Fails if a host must not join under this name, because an agent with the name is revoked or
/// connected. Names that people take for the same host count as the same name: the revoked agent
/// `thief` must not join again as `thief.example.org`. Returns the time at which exactly this name
/// was last revoked or removed.
fn check_name(api: &Api, name: &str, proof: &Proof) -> Result<Option<UnixMillis>, ApiError> {
    let mut barred_at = None;
    let mut revoked = None;
    let mut connected = None;
    api.view.read(&mut |state| {
        barred_at = IssueTimes::barred_at(state, name);
        revoked = state
            .revocations()
            .iter()
            .filter(|((role, other), _)| *role == Role::Agent && is_same_host(name, other))
            .find(|(_, revocation)| !proof.is_newer_than(revocation))
            .map(|((_, other), _)| other.clone());
        connected = state
            .agents()
            .iter()
            .find(|(other, agent)| {
                agent.state == AgentState::Connected && is_same_host(name, other)
            })
            .map(|(other, _)| other.clone());
    });

    if let Some(revoked) = revoked {
        let (what, hint) = match proof {
            Proof::Token(_) => (
                "token",
                "`tiercelctl agents token create` creates a new one",
            ),
            Proof::Node { .. } => ("node", "delete the node in Kubernetes, and install it anew"),
        };
        return Err(ApiError::Forbidden {
            message: format!(
                "agent {revoked} is revoked, and this {what} is not known to be newer than that"
            ),
            hint: hint.to_owned(),
        });
    }

    // Whoever has a token must not be able to replace a running agent unnoticed.
    if let Some(connected) = connected {
        let hint = "stop the agent and wait until `tiercelctl agents list` shows it as stopped or \
                    offline";
        return Err(ApiError::Rejected {
            message: format!("agent {connected} is connected"),
            hint: hint.to_owned(),
        });
    }
    Ok(barred_at)
}

/// Verifies a token. Afterwards this node has applied all revocations.
async fn check_token(
    api: &Api,
    ca: &AgentCa,
    token: &str,
    agent: &str,
) -> Result<Admission, ApiError> {
    // Anybody can send unknown tokens, so only a few such requests may wait for the leader or for
    // Kubernetes at the same time.
    let _permit = api.auth.lookups.acquire().await.ok();
    if let Some(kubernetes) = ca.kubernetes().filter(|_| is_service_account_token(token)) {
        let proof = check_node(kubernetes, token, agent).await?;
        api.operations.catch_up().await?;
        return Ok(Admission {
            proof,
            author: Author::new(AuthorKind::Token, KUBERNETES),
            action: UserAction::Record(Change::new(Change::JOIN_AGENT, agent, "", "")),
        });
    }

    let hash = sha256(token);
    if api.auth.agent_token == Some(hash) {
        ensure_preloaded(api).await?;
    }

    // The token may have been created through another member a moment ago.
    api.operations.catch_up().await?;
    let now = api.view.now();
    let mut id = None;
    api.view.read(&mut |state| {
        id = state
            .agent_tokens()
            .find(|(_, token)| token.hash == hash && token.is_valid(now))
            .map(|(id, _)| id.clone());
    });
    let id = id.ok_or_else(|| ApiError::Forbidden {
        message: "unknown, used, revoked or expired agent token".to_owned(),
        hint: "`tiercelctl agents token create` creates one".to_owned(),
    })?;

    Ok(Admission {
        proof: Proof::Token(hash),
        author: Author::new(AuthorKind::Token, id),
        action: UserAction::ChangeAgentToken(AgentTokenChange::Use {
            hash,
            agent: agent.into(),
        }),
    })
}

/// Verifies that a service account token is that of an agent's pod on the node with this name.
async fn check_node(kubernetes: &Kubernetes, token: &str, name: &str) -> Result<Proof, ApiError> {
    let unavailable = |error: anyhow::Error| {
        tracing::error!(
            error = format!("{error:#}"),
            "failed to ask Kubernetes about a joining agent"
        );
        ApiError::Unavailable {
            message: "failed to ask Kubernetes; the log of the aggregator has the cause".to_owned(),
        }
    };
    let rejected = || ApiError::Forbidden {
        message: format!("the token is not that of an agent's pod on the node {name}"),
        hint: "the name of the agent must be that of its node".to_owned(),
    };

    let node = kubernetes.node_of_token(token).await.map_err(unavailable)?;
    if node.as_deref() != Some(name) {
        return Err(rejected());
    }

    let created_at = kubernetes
        .node_created_at(name)
        .await
        .map_err(unavailable)?;
    Ok(Proof::Node {
        created_at: created_at.ok_or_else(rejected)?,
    })
}

fn no_ca() -> ApiError {
    ApiError::NotFound {
        message: "this aggregator issues no certificates to agents".to_owned(),
        hint: "set `agent_ca` in aggregator.yaml on all aggregators, or use \
               `tiercel-certs issue agent NAME`",
    }
}
