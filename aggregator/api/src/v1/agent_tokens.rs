//! `/api/v1/agent-tokens`: join tokens and agent enrollment.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::http::request::Parts;
use tiercel_alert::split_cluster;
use tiercel_certs::is_service_account_token;
use tiercel_rest as rest;
use tiercel_state::{
    AgentState, AgentToken, AgentTokenChange, Author, AuthorKind, Creator, Revocation, SecretHash,
    UnixMillis, UserAction, rfc3339,
};
use tiercel_tls::{Role, check_cluster_name, is_same_host};

use crate::auth::{Principal, ensure_preloaded, new_secret, sha256};
use crate::resources::audit::apply_user_action;
use crate::resources::sensitive_requests::report_sensitive_request;
use crate::server::consistency::Consistency;
use crate::server::extract::{Json, Path, UrlQuery};
use crate::server::query;
use crate::{AgentCa, Api, ApiError, IssueError, IssueTimes, Kubernetes};

/// Default and maximum token lifetime.
const LIFETIME_DEFAULT: Duration = Duration::from_hours(24);
const LIFETIME_MAX: Duration = Duration::from_hours(366 * 24);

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
            cluster: token.cluster.to_string(),
            uses: token.remaining_uses,
            expires_at: token.expires_at.map(rfc3339),
        }));
    });
    Ok(Json(rest::AgentTokens { tokens }))
}

/// Creates a join token for enrolling agents.
pub(crate) async fn create(
    State(api): State<Arc<Api>>,
    principal: Principal,
    request: Parts,
    Json(rest::NewAgentToken {
        cluster,
        uses,
        expires_in,
    }): Json<rest::NewAgentToken>,
) -> Result<Json<rest::TokenAdded>, ApiError> {
    let ca = api.agent_ca.as_ref().ok_or_else(no_ca)?;
    if let Some(Err(error)) = cluster.as_deref().map(check_cluster_name) {
        return Err(ApiError::invalid_parameter(
            "cluster",
            error,
            "use a name such as prod-eu",
        ));
    }

    let hint = "use a duration of up to a year, such as 1h or 30days";
    let lifetime = query::parse_duration(
        "expires_in",
        expires_in.as_deref(),
        LIFETIME_DEFAULT,
        LIFETIME_MAX,
        hint,
    )?;
    let now = api.view.now();
    let expires_at = now.plus(lifetime);

    report_sensitive_request(&api, &principal, &request, "create an agent join token").await?;

    // The cluster stores only the secret's hash. The returned token contains the secret and the CA
    // certificate.
    let id = format!("{:08x}", rand::random::<u32>());
    let (rest::Secret(secret), hash) = new_secret(&id);
    let token = ca.join_token(&secret).map_err(|error| {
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
            cluster: cluster.unwrap_or_default().into(),
            expires_at: Some(expires_at),
            remaining_uses: Some(uses),
            creator: Some(Creator {
                author: principal.author.clone(),
                at: now,
            }),
        },
    };
    apply_user_action(&api, &principal, UserAction::ChangeAgentToken(change)).await?;
    principal.confirm_with_leader(&api).await?;

    Ok(Json(rest::TokenAdded {
        token: rest::Secret(token),
        expires_at: rfc3339(expires_at),
    }))
}

/// Revokes a token. Agents that already enrolled with it aren't affected.
pub(crate) async fn revoke(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Path(id): Path<String>,
) -> Result<Json<rest::Empty>, ApiError> {
    let change = AgentTokenChange::Revoke { id: id.into() };
    apply_user_action(&api, &principal, UserAction::ChangeAgentToken(change)).await?;
    Ok(Json(rest::Empty {}))
}

/// Enrolls a host as an agent and issues its certificate.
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

    let Enrollment { credential, author } = verify_token(&api, ca, &token, &name).await?;
    let times = IssueTimes {
        invalidated_at: check_name(&api, &name, &credential)?,
        cluster: api.view.now(),
        wall: api.view.wall_time(),
    };

    let certificate = ca
        .issue(&name, &signing_request, times)
        .map_err(|error| match error {
            IssueError::Request(error) => ApiError::InvalidParameter {
                message: error.to_string(),
                hint: "use `tiercel-agent join` to send a valid request".to_owned(),
            },
            IssueError::Unusable(error) => {
                tracing::error!(%error, "failed to issue a certificate to an agent");
                ApiError::Unavailable {
                    message:
                        "this member cannot use `agent_ca`; run `tiercelctl cluster doctor` for \
                         details"
                            .to_owned(),
                }
            }
        })?;

    // Commit only after issuing the certificate, so that a failed request doesn't use up the token.
    let action = UserAction::EnrollAgent {
        agent: name.as_str().into(),
        token_hash: match credential {
            Credential::JoinToken(hash) => Some(hash),
            Credential::PodToken { .. } => None,
        },
    };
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

/// The author recorded in the audit log when an agent enrolls with its pod's service account token.
const KUBERNETES_AUTHOR: &str = "agent_ca.kubernetes";

/// The credential that a host presented to enroll.
enum Credential {
    /// A join token with this hash.
    JoinToken(SecretHash),
    /// The service account token of an agent pod on a Kubernetes node.
    PodToken { node_created_at: UnixMillis },
}

impl Credential {
    /// Returns whether the credential is known to postdate the revocation. Such a credential can't
    /// have been stolen along with the revoked agent's key. For a pod token, the node itself must
    /// be newer than the revocation, because a compromised node can always get fresh pod tokens.
    fn is_newer_than(&self, revocation: &Revocation) -> bool {
        match self {
            Self::JoinToken(hash) => revocation.allows_token(hash),
            Self::PodToken { node_created_at } => *node_created_at > revocation.at,
        }
    }
}

/// A verified credential and its name in the audit log.
struct Enrollment {
    credential: Credential,
    author: Author,
}

/// Rejects a name that belongs to a connected agent, or to a revoked agent unless `credential` is
/// newer than the revocation. Names that appear to refer to the same host are treated as equal, so
/// the revoked agent `thief` can't rejoin as `thief.example.org`.
///
/// Returns the time at which this exact name was last revoked or removed, if any.
fn check_name(
    api: &Api,
    name: &str,
    credential: &Credential,
) -> Result<Option<UnixMillis>, ApiError> {
    // Naming the aggregators' Kubernetes cluster must not let its revoked nodes back in.
    let former_name = match credential {
        Credential::JoinToken(_) => name,
        Credential::PodToken { .. } => split_cluster(name).0,
    };

    let mut invalidated_at = None;
    let mut revoked = None;
    let mut connected = None;
    api.view.read(&mut |state| {
        invalidated_at = IssueTimes::invalidated_at(state, name);
        revoked = state
            .revocations()
            .iter()
            .filter(|((role, other), _)| {
                *role == Role::Agent
                    && (is_same_host(name, other) || is_same_host(former_name, other))
            })
            .find(|(_, revocation)| !credential.is_newer_than(revocation))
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
        let (kind, hint) = match credential {
            Credential::JoinToken(_) => (
                "token",
                "run `tiercelctl agents token create` to get a new token",
            ),
            Credential::PodToken { .. } => {
                ("node", "delete the node from Kubernetes and reinstall it")
            }
        };
        return Err(ApiError::Forbidden {
            message: format!(
                "agent {revoked} was revoked, and this {kind} may predate the revocation"
            ),
            hint: hint.to_owned(),
        });
    }

    // A token holder must not be able to silently replace a running agent.
    if let Some(connected) = connected {
        tracing::warn!(agent = name, %connected, "rejected enrollment under a connected agent's name");
        let hint = "give this host a unique hostname or `node.name`, or stop the other agent and \
                    wait until `tiercelctl agents list` shows it as stopped or offline";
        return Err(ApiError::Rejected {
            message: format!("agent {connected} is already connected"),
            hint: hint.to_owned(),
        });
    }
    Ok(invalidated_at)
}

/// Verifies a join token or pod token. Also catches up with the leader, so that later checks see
/// all revocations.
async fn verify_token(
    api: &Api,
    ca: &AgentCa,
    token: &str,
    agent: &str,
) -> Result<Enrollment, ApiError> {
    // Anyone can send a bogus token, so limit how many requests can wait on the leader or
    // Kubernetes concurrently.
    let _permit = api.auth.lookups.acquire().await.ok();
    if let Some(kubernetes) = ca.kubernetes().filter(|_| is_service_account_token(token)) {
        let (node, _) = split_cluster(agent);
        let credential = verify_pod_token(kubernetes, token, node).await?;
        check_cluster(agent, kubernetes.cluster())?;
        api.operations.catch_up().await?;
        return Ok(Enrollment {
            credential,
            author: Author::new(AuthorKind::Token, KUBERNETES_AUTHOR),
        });
    }

    let hash = sha256(token);
    if api.auth.agent_token_hash == Some(hash) {
        ensure_preloaded(api).await?;
    }

    // The token may have just been created on another member.
    api.operations.catch_up().await?;
    let now = api.view.now();
    let mut found = None;
    api.view.read(&mut |state| {
        found = state
            .agent_tokens()
            .find(|(_, token)| token.hash == hash && token.is_valid(now))
            .map(|(id, token)| (id.clone(), token.cluster.clone()));
    });
    let (id, cluster) = found.ok_or_else(|| ApiError::Forbidden {
        message: "unknown, used, revoked or expired agent token".to_owned(),
        hint: "run `tiercelctl agents token create` to get a new token".to_owned(),
    })?;
    check_cluster(agent, &cluster)?;

    Ok(Enrollment {
        credential: Credential::JoinToken(hash),
        author: Author::new(AuthorKind::Token, id),
    })
}

fn check_cluster(agent: &str, token_cluster: &str) -> Result<(), ApiError> {
    if split_cluster(agent).1 == token_cluster {
        return Ok(());
    }

    let message = match token_cluster {
        "" => format!("cannot enroll {agent} with a token that has no cluster"),
        _ => format!("cannot enroll {agent} with a token for cluster {token_cluster}"),
    };
    Err(ApiError::Forbidden {
        message,
        hint: "`node.cluster` in agent.yaml (`clusterName` in Helm) must match the token"
            .to_owned(),
    })
}

/// Verifies that a service account token belongs to an agent pod on the named node.
async fn verify_pod_token(
    kubernetes: &Kubernetes,
    token: &str,
    node_name: &str,
) -> Result<Credential, ApiError> {
    let unavailable = |error: anyhow::Error| {
        tracing::error!(
            error = format!("{error:#}"),
            "failed to verify enrolling agent with Kubernetes"
        );
        ApiError::Unavailable {
            message: "failed to query Kubernetes; check the aggregator's log for details"
                .to_owned(),
        }
    };
    let rejected = || ApiError::Forbidden {
        message: format!("the token does not belong to an agent pod on node {node_name}"),
        hint: "the agent name must match the node name".to_owned(),
    };

    let node = kubernetes
        .node_for_token(token)
        .await
        .map_err(unavailable)?;
    if node.as_deref() != Some(node_name) {
        return Err(rejected());
    }

    let created_at = kubernetes
        .node_created_at(node_name)
        .await
        .map_err(unavailable)?;
    Ok(Credential::PodToken {
        node_created_at: created_at.ok_or_else(rejected)?,
    })
}

fn no_ca() -> ApiError {
    ApiError::NotFound {
        message: "this aggregator is not configured to issue agent certificates".to_owned(),
        hint: "set `agent_ca` in aggregator.yaml on all aggregators, or use \
               `tiercel-certs issue agent NAME`",
    }
}
