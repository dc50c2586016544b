//! `/api/v1/agent-tokens`: join tokens and agent enrollment.

use std::net::IpAddr;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::http::request::Parts;
use metrics::counter;
use tiercel_alert::{Alert, FieldValue, InternalRule, Priority, Text, split_cluster};
use tiercel_certs::is_service_account_token;
use tiercel_rest as rest;
use tiercel_state::{
    AgentReplacement, AgentState, AgentToken, AgentTokenChange, Author, AuthorKind, Change,
    Creator, EnrollmentRejection, ReportedOutage, Revocation, SecretHash, Sender, UnixMillis,
    UserAction, UserActionError, internal_alert, rfc3339,
};
use tiercel_tls::{Identity, Role, check_cluster_name, is_same_host};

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

/// How far a replacement's certificate is backdated, for hosts with slow clocks. Every other
/// certificate is backdated further, so the previous host's starts earlier.
const REPLACEMENT_BACKDATE_MS: u64 = 60_000;

/// Lists the tokens that are valid, or that the `join_tokens` component reports.
pub(crate) async fn list(
    State(api): State<Arc<Api>>,
    UrlQuery(consistency): UrlQuery<Consistency>,
) -> Result<Json<rest::AgentTokens>, ApiError> {
    consistency.wait(&api).await?;
    let now = api.view.now();
    let mut tokens = Vec::new();
    api.view.read(&mut |state| {
        let all = state.agent_tokens();
        let listed = all.iter().filter(|(_, issued)| {
            issued.is_valid(now)
                || issued.rejected_hosts(now).next().is_some()
                || all.limit_to_report(issued, now).is_some()
        });
        tokens.extend(listed.map(|(id, issued)| {
            let rejected_hosts = issued.rejected_hosts(now);
            rest::AgentToken {
                id: id.to_string(),
                cluster: issued.token.cluster.to_string(),
                uses: issued.token.remaining_uses,
                expires_at: issued.token.expires_at.map(rfc3339),
                ephemeral: issued.token.is_ephemeral,
                status: issued.status(now).to_string(),
                rejected_hosts: rejected_hosts.map(|(name, _)| name.to_string()).collect(),
            }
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
        ephemeral,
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
            is_ephemeral: ephemeral,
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
    request: Parts,
    Json(body): Json<rest::NewAgent>,
) -> Result<Json<rest::AgentAdded>, ApiError> {
    let client = api.auth.client_address(&request).to_canonical();
    let certificate = enroll(&api, &body, client).await.inspect_err(|_| {
        counter!(
            description: "Failed requests to enroll an agent, including those with an unknown token.",
            "tiercel_aggregator_enrollments_failed_total",
        )
        .increment(1);
    })?;

    let members = api.view.status().members.into_iter();
    Ok(Json(rest::AgentAdded {
        certificate,
        aggregators: members.map(|member| member.member.ingest).collect(),
    }))
}

/// Returns the new agent's certificate.
async fn enroll(api: &Api, body: &rest::NewAgent, client: IpAddr) -> Result<String, ApiError> {
    let ca = api.agent_ca.as_ref().ok_or_else(no_ca)?;
    let enrollment = verify_token(api, ca, &body.token.0, &body.name).await?;

    let mut times = IssueTimes {
        invalidated_at: None,
        cluster: api.view.now(),
        wall: api.view.wall_time(),
    };
    let mut checked = None;
    api.view.read(&mut |state| {
        times.invalidated_at = IssueTimes::invalidated_at(state, &body.name);
        checked = Some(enrollment.check(state, times));
    });

    let action = match checked.expect("`read` calls the closure") {
        Ok(Plan::Add) => UserAction::EnrollAgent {
            agent: body.name.as_str().into(),
            token_hash: enrollment.credential.token_hash(),
        },
        Ok(Plan::Repeat) => {
            UserAction::AuditOnce(Change::new("repeat agent join", &body.name, "", ""))
        }
        Ok(Plan::Replace { token_hash, at }) => {
            times.invalidated_at = Some(at);
            let config = api.config.get();
            let alert = enrollment.replacement_alert(client, times.cluster);
            let mut alert = config
                .router
                .route((&alert).into(), Sender::cluster(), times.cluster)
                .expect("the alert has a rule and a priority");
            // The new host must not be able to resolve the incident by leaving.
            alert.outage = Some(Box::new(ReportedOutage {
                member: None,
                checks: Vec::new(),
                resolves_automatically: false,
            }));

            UserAction::ReplaceAgent(Box::new(AgentReplacement {
                agent: body.name.as_str().into(),
                token_hash,
                replaced_at: at,
                alert,
                policy: config.policy,
            }))
        }
        Ok(Plan::Defer) => return Err(concurrent_enrollment()),
        Err((reason, error)) => {
            enrollment.record_rejection(api, reason, client).await;
            return Err(error);
        }
    };
    let certificate = issue(ca, body, times)?;

    // Commit only after issuing the certificate, so that a failed request doesn't use up the token.
    let author = enrollment.author;
    match api.view.apply_user_action(author.clone(), action).await? {
        Ok(()) => tracing::info!(agent = body.name, %author, "agent joined"),
        Err(UserActionError::NotFound) => return Err(invalid_token()),
        Err(UserActionError::Outdated) => return Err(concurrent_enrollment()),
        Err(error) => return Err(error.into()),
    }
    Ok(certificate)
}

fn issue(ca: &AgentCa, body: &rest::NewAgent, times: IssueTimes) -> Result<String, ApiError> {
    ca.issue(&body.name, &body.signing_request, times)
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
        })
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
    fn token_hash(&self) -> Option<SecretHash> {
        match self {
            Self::JoinToken(hash) => Some(*hash),
            Self::PodToken { .. } => None,
        }
    }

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

/// A request with a credential that the cluster recognizes, although it may no longer be valid.
struct Enrollment<'a> {
    name: &'a str,
    credential: Credential,
    /// The Kubernetes cluster that the credential is for.
    cluster: Text,
    /// The credential's name in the audit log.
    author: Author,
}

/// What to do with an acceptable request.
enum Plan {
    Add,
    /// Issue another certificate without using the token again, because the first response was
    /// probably lost. If it wasn't, the `identity` component reports the two hosts.
    Repeat,
    /// Invalidate the certificates that start by this time.
    Replace {
        token_hash: SecretHash,
        at: UnixMillis,
    },
    /// The previous host's certificate is too new to invalidate.
    Defer,
}

/// A rejection as it is recorded, and as the host sees it.
type Rejection = (EnrollmentRejection, ApiError);

impl Enrollment<'_> {
    fn check(&self, state: &tiercel_state::State, times: IssueTimes) -> Result<Plan, Rejection> {
        let Credential::JoinToken(token_hash) = self.credential else {
            return self.check_name(state).map(|()| Plan::Add);
        };

        let is_repeated = state.is_repeated_enrollment(self.name, &token_hash, times.cluster);
        let token = state.agent_tokens().find(&token_hash);
        if !is_repeated && !token.is_some_and(|(_, issued)| issued.is_valid(times.cluster)) {
            return Err((EnrollmentRejection::InvalidToken, invalid_token()));
        }
        self.check_name(state)?;

        if is_repeated {
            return Ok(Plan::Repeat);
        }
        if !state.is_known_agent(self.name) {
            return Ok(Plan::Add);
        }

        // Never postdate the certificate, or a revocation right afterward wouldn't cover it.
        let now = times.cluster.min(times.wall);
        let earliest = state.revocations().next_replacement_at(self.name);
        if earliest.is_some_and(|at| at.plus_ms(1_000) > now) {
            return Ok(Plan::Defer);
        }
        let backdated = UnixMillis(now.0.saturating_sub(REPLACEMENT_BACKDATE_MS));
        let at = backdated.max(earliest.max(times.invalidated_at).unwrap_or(backdated));
        Ok(Plan::Replace { token_hash, at })
    }

    fn check_name(&self, state: &tiercel_state::State) -> Result<(), Rejection> {
        let name = self.name;
        check_cluster(name, &self.cluster)
            .map_err(|error| (EnrollmentRejection::WrongCluster, error))?;
        check_syntax(name).map_err(|error| (EnrollmentRejection::InvalidName, error))?;
        check_not_revoked(state, name, &self.credential)
            .map_err(|error| (EnrollmentRejection::NameRevoked, error))?;
        check_not_connected(state, name).map_err(|error| (EnrollmentRejection::NameInUse, error))
    }

    /// Logs the rejection of a join token's holder and records it for the `join_tokens` component,
    /// unless that would be too frequent.
    async fn record_rejection(&self, api: &Api, reason: EnrollmentRejection, client: IpAddr) {
        let Some(token_hash) = self.credential.token_hash() else {
            return;
        };
        // The name ends up in notifications, so it can't be arbitrary text.
        let agent = check_syntax(self.name).map_or("(invalid name)", |()| self.name);

        let now = api.view.now();
        let mut is_due = false;
        api.view.read(&mut |state| {
            let token = state.agent_tokens().find(&token_hash);
            is_due = token.is_some_and(|(_, issued)| issued.is_rejection_due(agent, now));
        });
        if !is_due {
            return;
        }

        let author = self.author.clone();
        tracing::warn!(agent, %author, %client, ?reason, "rejected enrollment");
        let action = UserAction::RejectEnrollment {
            agent: agent.into(),
            token_hash,
            reason,
        };
        // If this fails, the host's next attempt is recorded.
        api.view.apply_user_action(author, action).await.ok();
    }

    fn replacement_alert(&self, client: IpAddr, now: UnixMillis) -> Alert {
        let name = self.name;
        let token = &self.author.name;
        let message = format!(
            "A host at {client} enrolled as {name} with join token {token}, and the previous \
             host's certificate no longer works. If you didn't replace or reinstall {name}, revoke \
             the token and run `tiercelctl revoke agent {name}`."
        );

        let text = |name: &str, value: &str| (Text::from(name), FieldValue::Text(value.into()));
        Alert {
            hostname: name.into(),
            fields: vec![
                text("agent.name", name),
                text("origin.name", "enrollment"),
                text("request.author", &self.author.to_string()),
                text("request.source", &client.to_string()),
            ],
            ..internal_alert(
                InternalRule::AgentReplaced,
                Priority::Warning,
                &message,
                now,
            )
        }
    }
}

fn check_syntax(name: &str) -> Result<(), ApiError> {
    let hint = "change the hostname or set `node.name`";
    Identity::new("any", Role::Agent, name)
        .map(drop)
        .map_err(|error| ApiError::invalid_parameter("name", error, hint))
}

/// Rejects a revoked name unless `credential` is newer than the revocation. Names that appear to
/// refer to the same host are treated as equal, so `thief` can't rejoin as `thief.example.org`.
fn check_not_revoked(
    state: &tiercel_state::State,
    name: &str,
    credential: &Credential,
) -> Result<(), ApiError> {
    // Naming the aggregators' Kubernetes cluster must not let its revoked nodes back in.
    let former_name = match credential {
        Credential::JoinToken(_) => name,
        Credential::PodToken { .. } => split_cluster(name).0,
    };
    let revoked = state
        .revocations()
        .iter()
        .filter(|((role, other), _)| {
            *role == Role::Agent && (is_same_host(name, other) || is_same_host(former_name, other))
        })
        .find(|(_, revocation)| !credential.is_newer_than(revocation));
    let Some(((_, revoked), _)) = revoked else {
        return Ok(());
    };

    let (kind, hint) = match credential {
        Credential::JoinToken(_) => (
            "token",
            "run `tiercelctl agents token create` to get a new token",
        ),
        Credential::PodToken { .. } => ("node", "delete the node from Kubernetes and reinstall it"),
    };
    Err(ApiError::Forbidden {
        message: format!("agent {revoked} was revoked, and this {kind} may predate the revocation"),
        hint: hint.to_owned(),
    })
}

/// Keeps a token holder from replacing or imitating a running agent.
fn check_not_connected(state: &tiercel_state::State, name: &str) -> Result<(), ApiError> {
    let connected = state
        .agents()
        .iter()
        .find(|(other, agent)| agent.state == AgentState::Connected && is_same_host(name, other));
    let Some((connected, _)) = connected else {
        return Ok(());
    };

    Err(ApiError::Rejected {
        message: format!("agent {connected} is already connected"),
        hint: "give this host a unique hostname or `node.name`, or shut down the other host"
            .to_owned(),
    })
}

/// Looks up a join token or verifies a pod token. Also catches up with the leader, so that later
/// checks see all revocations.
async fn verify_token<'a>(
    api: &Api,
    ca: &AgentCa,
    token: &str,
    name: &'a str,
) -> Result<Enrollment<'a>, ApiError> {
    // Anyone can send a bogus token, so limit how many requests can wait on the leader or
    // Kubernetes concurrently.
    let _permit = api.auth.lookups.acquire().await.ok();
    if let Some(kubernetes) = ca.kubernetes().filter(|_| is_service_account_token(token)) {
        let (node, _) = split_cluster(name);
        let credential = verify_pod_token(kubernetes, token, node).await?;
        api.operations.catch_up().await?;
        return Ok(Enrollment {
            name,
            credential,
            cluster: kubernetes.cluster().into(),
            author: Author::new(AuthorKind::Token, KUBERNETES_AUTHOR),
        });
    }

    let hash = sha256(token);
    if api.auth.agent_token_hash == Some(hash) {
        ensure_preloaded(api).await?;
    }

    // The token may have just been created on another member.
    api.operations.catch_up().await?;
    let mut found = None;
    api.view.read(&mut |state| {
        let token = state.agent_tokens().find(&hash);
        found = token.map(|(id, issued)| Enrollment {
            name,
            credential: Credential::JoinToken(hash),
            cluster: issued.token.cluster.clone(),
            author: Author::new(AuthorKind::Token, id.clone()),
        });
    });
    found.ok_or_else(invalid_token)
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

fn invalid_token() -> ApiError {
    ApiError::Forbidden {
        message: "unknown, used, revoked or expired agent token".to_owned(),
        hint: "run `tiercelctl agents token create` to get a new token".to_owned(),
    }
}

fn concurrent_enrollment() -> ApiError {
    ApiError::Unavailable {
        message: "another host has just enrolled under this name; try again".to_owned(),
    }
}

fn no_ca() -> ApiError {
    ApiError::NotFound {
        message: "this aggregator is not configured to issue agent certificates".to_owned(),
        hint: "set `agent_ca` in aggregator.yaml on all aggregators, or use \
               `tiercel-certs issue agent NAME`",
    }
}
