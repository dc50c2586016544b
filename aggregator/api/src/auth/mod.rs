//! Request authentication and authorization.

mod failed_logins;
mod first_user;
pub(crate) mod login;
#[cfg_attr(not(feature = "oidc"), path = "no_oidc.rs")]
mod oidc;
mod password;
mod permission;
mod preload;
mod proxy;
mod secret;
mod sso_rejection;
mod token;
mod users;

use std::net::IpAddr;
use std::sync::{Arc, Weak};

use anyhow::Context as _;
use axum::extract::{FromRequestParts, Request, State};
use axum::http::header::{AUTHORIZATION, HOST, ORIGIN};
use axum::http::request::Parts;
use axum::http::{HeaderMap, Method};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use parking_lot::Mutex;
use tiercel_alert::Text;
use tiercel_detection::search::{SearchCondition, SearchError};
use tiercel_http_server::{mark_authenticated, remote_address};
use tiercel_rest::Secret;
use tiercel_state::{Access, AccountChange, Author, AuthorKind, SecretHash, UserAction};
use tiercel_tls::Peer;
use tokio::sync::Semaphore;

use failed_logins::FailedLogins;
pub use first_user::{FirstUser, add_first_user};
pub(crate) use oidc::{Oidc, OidcLogin};
pub(crate) use password::Passwords;
#[cfg(test)]
pub(crate) use password::hash_password;
pub(crate) use permission::Permission;
pub(crate) use preload::ensure_preloaded;
pub use preload::preload_agent_token;
use proxy::TrustedProxies;
pub(crate) use secret::{
    cookie, is_valid_name, new_oidc_name, new_secret, parse_secret, set_session_cookie, sha256,
};
pub(crate) use sso_rejection::SsoRejection;
pub use token::{Token, TokenError};
use users::enabled_access;
pub(crate) use users::read_user;

use tiercel_aggregator_config::{ApiProxy, ApiSettings, SharedConfig};
use tiercel_history::Filter;

use self::login::verify_login;
use super::content_type::is_json;
use super::{Api, ApiError};

/// Maximum number of requests that can wait concurrently for this member to catch up with the
/// leader. A request waits if this member doesn't recognize its token or session.
const LOOKUPS_MAX: usize = 8;

/// Configuration and local state for authenticating requests. Users and their credentials are
/// stored in the replicated state instead.
#[derive(Debug)]
pub struct Authenticator {
    tokens: Vec<Token>,
    /// Hash of the token in `agent_ca.token_file`. The replicated state determines whether the
    /// token is valid.
    pub(crate) agent_token_hash: Option<SecretHash>,
    proxies: TrustedProxies,
    pub(crate) passwords: Passwords,
    pub(crate) failed_logins: FailedLogins,
    /// The single sign-on client, and the configuration that it was created from.
    oidc: Mutex<Option<(Weak<SharedConfig>, Arc<Oidc>)>>,
    pub(crate) lookups: Semaphore,
    /// Allows only one in-flight update of a secret's last-used time.
    last_used_updates: Arc<Semaphore>,
}

impl Authenticator {
    /// Loads the token files. If a token fails to load, it is disabled and the error is appended to
    /// `errors`.
    pub fn load(settings: &ApiSettings, errors: &mut Vec<anyhow::Error>) -> Self {
        let mut tokens = Vec::new();
        for token in &settings.tokens {
            match Token::read(token).context("failed to load `api.tokens`") {
                Ok(token) => tokens.push(token),
                Err(error) => errors.push(error),
            }
        }

        let mut agent_token_hash = None;
        if let Some(path) = &settings.agent_token_file {
            match token::read_join_token_file(path).context("failed to load `agent_ca.token_file`")
            {
                Ok(token) => agent_token_hash = Some(sha256(&token)),
                Err(error) => errors.push(error),
            }
        }

        Self {
            agent_token_hash,
            ..Self::new(tokens, settings.proxy.clone())
        }
    }

    /// Creates an authenticator that accepts the given bearer tokens.
    pub fn new(tokens: Vec<Token>, proxy: ApiProxy) -> Self {
        Self {
            tokens,
            agent_token_hash: None,
            proxies: TrustedProxies(proxy),
            passwords: Passwords::default(),
            failed_logins: FailedLogins::default(),
            oidc: Mutex::default(),
            lookups: Semaphore::new(LOOKUPS_MAX),
            last_used_updates: Arc::new(Semaphore::new(1)),
        }
    }

    /// Returns the single sign-on client. It's cached because creating one loads the trust store,
    /// and anyone can start a login. A rotated `ca_file` activates a new `config`, which replaces
    /// the client.
    pub(crate) fn oidc(&self, config: &Arc<SharedConfig>) -> anyhow::Result<Arc<Oidc>> {
        let source = Arc::downgrade(config);
        let mut cached = self.oidc.lock();
        if let Some((_, oidc)) = cached.as_ref().filter(|(used, _)| used.ptr_eq(&source)) {
            return Ok(oidc.clone());
        }

        let settings = config.oidc.clone().context("`oidc` is not set")?;
        let oidc = Arc::new(Oidc::new(settings)?);
        *cached = Some((source, oidc.clone()));
        Ok(oidc)
    }

    /// Returns the client address, as reported by a trusted proxy if there is one.
    pub(crate) fn client_address(&self, request: &Parts) -> IpAddr {
        self.proxies
            .client_address(remote_address(request).ip(), &request.headers)
    }
}

/// An authenticated caller.
#[derive(Debug, Clone)]
pub(crate) struct Principal {
    /// The identity recorded in the audit log.
    pub(crate) author: Author,
    /// Role and scope.
    pub(crate) access: Access,
    /// Identifies the session or user token, if one was used to authenticate the request.
    pub(crate) secret_hash: Option<SecretHash>,
    /// The client certificate, if it was used to authenticate the request.
    pub(crate) certificate: Option<Peer>,
}

fn is_revoked(api: &Api, peer: &Peer) -> bool {
    let mut is_revoked = false;
    api.view.read(&mut |state| {
        is_revoked = state
            .revocations()
            .contains(&peer.identity, peer.not_before);
    });
    is_revoked
}

impl Principal {
    fn new(kind: AuthorKind, name: impl Into<Text>, access: Access) -> Self {
        Self {
            author: Author::new(kind, name),
            access,
            secret_hash: None,
            certificate: None,
        }
    }

    /// Returns whether the caller has `permission`. Tokens can never create other credentials,
    /// which would survive the revocation of a stolen token.
    pub(crate) fn has_permission(&self, permission: Permission) -> bool {
        let is_allowed_for_tokens = !matches!(
            permission,
            Permission::ManageOwnAccount | Permission::ManageUsers | Permission::CreateJoinTokens
        );
        (is_allowed_for_tokens || self.author.kind != AuthorKind::Token)
            && permission.role() <= self.access.role
    }

    /// Fails if the caller used an API token. `action` completes "API tokens cannot ...".
    pub(crate) fn reject_token(&self, action: &str) -> Result<(), ApiError> {
        if self.author.kind != AuthorKind::Token {
            return Ok(());
        }
        Err(ApiError::Forbidden {
            message: format!("API tokens cannot {action}"),
            hint: "log in, or use a client certificate".to_owned(),
        })
    }

    /// Returns whether the caller can manage other users and their tokens. Scoped callers can't,
    /// because another user's token might grant access to alerts outside the caller's scope.
    pub(crate) fn can_manage_users(&self) -> bool {
        self.has_permission(Permission::ManageUsers) && self.access.scope.is_empty()
    }

    /// Returns the caller's scope as a search condition, or `None` if the caller can see all
    /// alerts.
    pub(crate) fn scope(&self) -> Result<Option<SearchCondition>, ApiError> {
        parse_scope(&self.access.scope).map_err(|error| {
            tracing::error!(
                author = %self.author,
                scope = &*self.access.scope,
                error = %error.message,
                "invalid scope"
            );
            ApiError::Internal {
                message: "the user's scope is invalid; ask an admin to set a new one",
            }
        })
    }

    /// Returns a filter that matches the alerts visible to the caller.
    pub(crate) fn filter(&self) -> Result<Filter, ApiError> {
        Ok(Filter {
            conditions: self.scope()?.into_iter().collect(),
            ..Filter::default()
        })
    }

    /// Returns whether the caller's credentials and permissions are unchanged. Long-running
    /// responses such as streams check this periodically.
    pub(crate) fn is_valid(&self, api: &Api) -> bool {
        let user = self.author.username();
        let access = match (self.secret_hash, self.author.kind) {
            (Some(secret_hash), _) => {
                let now = api.view.now();
                read_user(api, user, |account| {
                    account
                        .authenticate(&secret_hash, now)
                        .map(|found| found.access)
                })
            }
            // The user was authenticated by a proxy.
            (None, AuthorKind::User) => enabled_access(api, user),
            // A certificate is valid until it is revoked, and a token from `api.tokens` is valid
            // until the member restarts.
            (None, _) => {
                return self
                    .certificate
                    .as_ref()
                    .is_none_or(|certificate| !is_revoked(api, certificate));
            }
        };
        access.as_ref() == Some(&self.access)
    }

    /// Rechecks the caller's permissions and returns the author to record for a change.
    /// Authentication happens before the body is read, and the caller could have stalled for a long
    /// time in between.
    pub(crate) fn confirmed_author(&self, api: &Api) -> Result<Author, ApiError> {
        let message = "permissions changed during the request";
        self.is_valid(api)
            .then(|| self.author.clone())
            .ok_or(ApiError::Unauthorized { message })
    }

    /// Rechecks the caller's permissions against the latest state. Call this between committing a
    /// join token and returning it, in case the caller lost access just before the commit.
    pub(crate) async fn confirm_with_leader(&self, api: &Api) -> Result<(), ApiError> {
        api.operations.catch_up().await?;
        self.confirmed_author(api).map(drop)
    }

    /// Returns the username. Fails unless the caller is a logged-in user.
    pub(crate) fn user(&self) -> Result<&Text, ApiError> {
        match self.author.kind {
            AuthorKind::User => Ok(&self.author.name),
            AuthorKind::Certificate
            | AuthorKind::Token
            | AuthorKind::Link
            | AuthorKind::Member
            | AuthorKind::Agent
            | AuthorKind::PagerDuty => Err(ApiError::Rejected {
                message: "this operation requires a logged-in user, not a certificate or token"
                    .to_owned(),
                hint: "log in or specify a user".to_owned(),
            }),
        }
    }
}

/// Parses a scope. An empty scope matches all alerts.
pub(crate) fn parse_scope(text: &str) -> Result<Option<SearchCondition>, SearchError> {
    Some(text)
        .filter(|text| !text.is_empty())
        .map(SearchCondition::parse)
        .transpose()
}

impl<S: Sync> FromRequestParts<S> for Principal {
    type Rejection = ApiError;

    async fn from_request_parts(request: &mut Parts, _: &S) -> Result<Self, ApiError> {
        // `authorize` inserts the principal on every non-public route.
        let principal = request.extensions.get::<Self>().cloned();
        principal.ok_or(ApiError::Internal {
            message: "no principal is available on a public route",
        })
    }
}

/// Middleware for the plain HTTP listener. If `api.proxy.addresses` is set, rejects connections
/// from any other address.
pub(crate) async fn require_proxy(
    State(api): State<Arc<Api>>,
    request: Request,
) -> Result<Request, ApiError> {
    let (head, body) = request.into_parts();

    let peer = remote_address(&head).ip().to_canonical();
    if !api.auth.proxies.allows(peer) {
        return Err(ApiError::Forbidden {
            message: format!("{peer} is not a trusted proxy"),
            hint: "use HTTPS, or add the address to `api.proxy.addresses`".to_owned(),
        });
    }

    Ok(Request::from_parts(head, body))
}

/// Per-route state for [`authorize`].
#[derive(Clone)]
pub(crate) struct Guard {
    pub(crate) api: Arc<Api>,
    pub(crate) permission: Permission,
    /// Whether the route filters by the caller's scope, which makes it available to scoped users.
    pub(crate) is_scope_aware: bool,
}

/// Per-route middleware that attaches the [`Principal`] to the request. Responds with 401 if
/// authentication fails, or 403 if the caller doesn't have the required permission.
pub(crate) async fn authorize(
    State(guard): State<Guard>,
    request: Request,
) -> Result<Request, ApiError> {
    let (mut head, body) = request.into_parts();

    // axum would route HEAD to the GET handler, which might create a backup only to discard it.
    if head.method == Method::HEAD {
        let method = head.method.to_string();
        return Err(ApiError::MethodNotAllowed { method });
    }

    // Cross-site requests must not trigger writes or privileged reads such as backups.
    let is_unprivileged_read = head.method == Method::GET
        && matches!(guard.permission, Permission::Public | Permission::Read);
    if !is_unprivileged_read {
        check_origin(&guard.api, &head)?;
    }

    if guard.permission != Permission::Public {
        let principal = authenticate(&guard.api, &head).await?;
        mark_authenticated(&head);
        check_permission(&principal, guard.permission, guard.is_scope_aware)?;
        head.extensions.insert(principal);
    }

    Ok(Request::from_parts(head, body))
}

fn check_permission(
    principal: &Principal,
    permission: Permission,
    is_scope_aware: bool,
) -> Result<(), ApiError> {
    let name = permission.name();
    let role = permission.role();

    // If the permission is denied even though the role is sufficient, the caller is using a token.
    if !principal.has_permission(permission) && principal.access.role >= role {
        return Err(ApiError::Forbidden {
            message: format!("the `{name}` permission is not available to tokens"),
            hint: "log in, or use a client certificate".to_owned(),
        });
    }

    if !principal.has_permission(permission) {
        return Err(ApiError::Forbidden {
            message: format!("this operation requires the {role} role (`{name}` permission)"),
            hint: format!(
                "ask an admin for the role, or use a certificate from \
                 `tiercel-certs issue client NAME --role {role}`"
            ),
        });
    }

    if !is_scope_aware && !principal.access.scope.is_empty() {
        return Err(ApiError::Forbidden {
            message:
                "this operation is not available to scoped users because it exposes or affects \
                 all alerts"
                    .to_owned(),
            hint: format!("your scope is: {}", principal.access.scope),
        });
    }
    Ok(())
}

/// Identifies the caller on a route that needs no login. A cross-site request is anonymous, so that
/// another site can't act in a user's name.
pub(crate) async fn optional_author(api: &Arc<Api>, request: &Parts) -> Option<Author> {
    if !is_same_origin(api, request) {
        return None;
    }
    Some(authenticate(api, request).await.ok()?.author)
}

/// Identifies the caller. Passwords, tokens and sessions take precedence over the client
/// certificate, because browsers send certificates automatically.
async fn authenticate(api: &Arc<Api>, request: &Parts) -> Result<Principal, ApiError> {
    let address = remote_address(request);

    // A trusted proxy can pass the username in a header.
    if let Some(name) = api.auth.proxies.user(address.ip(), &request.headers) {
        let message = "the user authenticated by the proxy is unknown or disabled";
        return enabled_access(api, name)
            .filter(|_| is_valid_name(name))
            .map(|access| Principal::new(AuthorKind::User, name, access))
            .ok_or(ApiError::Unauthorized { message });
    }

    if let Some((name, password)) = basic_credentials(&request.headers) {
        return authenticate_basic(api, request, name, password).await;
    }

    // Don't fail yet if the bearer token or session cookie is missing or malformed. The request may
    // still have a valid certificate.
    let secret = presented_secret(&request.headers);
    if let Ok(secret) = secret
        && let Some(principal) = find_principal(api, secret).await
    {
        return Ok(principal);
    }

    if let Some(peer) = request.extensions.get::<Peer>()
        && let Some(principal) = authenticate_certificate(api, peer)?
    {
        return Ok(principal);
    }

    // A missing or malformed secret isn't worth logging.
    secret?;
    tracing::warn!(
        peer = address.to_string(),
        path = request.uri.path(),
        "rejected request with an unknown or expired token or session"
    );
    Err(ApiError::Unauthorized {
        message: "unknown or expired token or session",
    })
}

async fn authenticate_basic(
    api: &Arc<Api>,
    request: &Parts,
    name: String,
    password: String,
) -> Result<Principal, ApiError> {
    // API clients can pass a token as the password to avoid an expensive hash on every request.
    if let Some(principal) = find_principal(api, &password).await {
        return Ok(principal);
    }

    verify_login(api, request, &name, Secret(password)).await?;
    let message = "the user is disabled";
    enabled_access(api, &name)
        .map(|access| Principal::new(AuthorKind::User, name, access))
        .ok_or(ApiError::Unauthorized { message })
}

/// Returns `None` if the certificate has no API role, or an error if it has been revoked.
fn authenticate_certificate(api: &Api, peer: &Peer) -> Result<Option<Principal>, ApiError> {
    let name = peer.identity.name();
    if is_revoked(api, peer) {
        tracing::warn!(
            peer = peer.address.to_string(),
            client = name,
            "rejected a revoked certificate"
        );
        return Err(ApiError::Unauthorized {
            message: "the client certificate has been revoked",
        });
    }

    let Some(role) = peer.identity.client_role() else {
        return Ok(None);
    };
    let access = Access {
        role,
        scope: Text::default(),
    };
    Ok(Some(Principal {
        certificate: Some(peer.clone()),
        ..Principal::new(AuthorKind::Certificate, name, access)
    }))
}

/// Returns the basic auth username and password.
fn basic_credentials(headers: &HeaderMap) -> Option<(String, String)> {
    let (scheme, credentials) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    let decoded = BASE64_STANDARD
        .decode(credentials.trim())
        .ok()
        .filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    let (name, password) = std::str::from_utf8(&decoded).ok()?.split_once(':')?;
    Some((name.to_owned(), password.to_owned()))
}

/// Returns the request's bearer token or session cookie.
fn presented_secret(headers: &HeaderMap) -> Result<&str, ApiError> {
    let Some(header) = headers.get(AUTHORIZATION) else {
        let message = "login, client certificate or bearer token required";
        return secret::session_cookie(headers).ok_or(ApiError::Unauthorized { message });
    };
    let token = header.to_str().ok().and_then(|text| {
        let (scheme, token) = text.split_once(' ')?;
        scheme
            .eq_ignore_ascii_case("bearer")
            .then_some(token.trim())
    });
    token.ok_or(ApiError::Unauthorized {
        message: "invalid authorization header: expected `Bearer TOKEN` or `Basic`",
    })
}

/// Looks up a token or session by its secret.
async fn find_principal(api: &Arc<Api>, text: &str) -> Option<Principal> {
    // Tokens from the configuration file have no owner or scope.
    if let Some(token) = api.auth.tokens.iter().find(|token| token.matches(text)) {
        let access = Access {
            role: token.role,
            scope: Text::default(),
        };
        return Some(Principal::new(AuthorKind::Token, &*token.name, access));
    }

    // All other secrets are prefixed with the username. The state stores only their hashes.
    let (user, secret_hash) = parse_secret(text)?;
    let find = |now| {
        read_user(api, &user, |account| {
            account.authenticate(&secret_hash, now)
        })
    };
    let mut found = find(api.view.now());
    if found.is_none() {
        // The secret may have just been created on another member. Anyone can send a bogus secret,
        // so limit how many requests can wait on the leader concurrently.
        let _permit = api.auth.lookups.try_acquire().ok()?;
        api.operations.catch_up().await.ok()?;
        found = find(api.view.now());
    }
    let found = found?;

    let (kind, name) = match found.token_name {
        Some(token) => (AuthorKind::Token, format!("{user}/{token}").into()),
        None => (AuthorKind::User, user.clone()),
    };
    let principal = Principal {
        secret_hash: Some(secret_hash),
        ..Principal::new(kind, name, found.access)
    };

    // Periodically update the last-used time of the session or token.
    if found.should_record_use
        && let Ok(permit) = api.auth.last_used_updates.clone().try_acquire_owned()
    {
        let api = api.clone();
        let author = principal.author.clone();
        // Do this in the background so that reads keep working without a quorum.
        tokio::spawn(async move {
            let change = UserAction::ChangeAccount(AccountChange::Use { user, secret_hash });
            if let Err(error) = api.view.apply_user_action(author, change).await {
                tracing::debug!(%error, "failed to update last-used time of session or token");
            }
            drop(permit);
        });
    }
    Some(principal)
}

/// Protects against cross-site request forgery, in which another site makes the browser send a
/// request with the user's certificate. Non-browser clients send neither `Sec-Fetch-Site` nor
/// `Origin` and are let through. DNS rebinding isn't a concern, because our certificate isn't valid
/// for the attacker's hostname.
fn check_origin(api: &Api, request: &Parts) -> Result<(), ApiError> {
    if !is_same_origin(api, request) {
        return Err(ApiError::Forbidden {
            message: "cross-origin requests are not allowed".to_owned(),
            hint: "use this cluster's web UI; if it is behind a proxy, set `external_url` to the \
                 URL shown in the browser"
                .to_owned(),
        });
    }

    // A cross-site form can send a POST, but not with a JSON content type.
    if request.method == Method::POST && !is_json(&request.headers) {
        return Err(ApiError::invalid_parameter(
            "body",
            "not JSON",
            "set Content-Type to application/json",
        ));
    }
    Ok(())
}

fn is_same_origin(api: &Api, request: &Parts) -> bool {
    match (
        header(request, "sec-fetch-site"),
        header(request, ORIGIN.as_str()),
    ) {
        // `none` means that the user initiated the request, for example from a bookmark.
        (Some(site), _) => matches!(site, "same-origin" | "none"),
        // Over plain HTTP, browsers send `Origin` but not `Sec-Fetch-Site`.
        (None, Some(origin)) => is_our_origin(api, request, origin),
        (None, None) => true,
    }
}

/// Returns whether `origin` matches the request's host or `external_url`.
fn is_our_origin(api: &Api, request: &Parts, origin: &str) -> bool {
    // HTTP/2 carries the host in the URI instead of a header.
    let authority = request.uri.authority().map(|authority| authority.as_str());
    let host = header(request, HOST.as_str()).or(authority);
    if host.is_some() && origin.strip_prefix("https://") == host {
        return true;
    }

    let config = api.config.get();
    let external_url = config.external_url.as_deref();
    let path = external_url.and_then(|url| url.strip_prefix(origin));
    path.is_some_and(|path| path.is_empty() || path.starts_with('/'))
}

/// Returns a header's value, or an empty string if the value isn't ASCII.
fn header<'a>(request: &'a Parts, name: &str) -> Option<&'a str> {
    let value = request.headers.get(name)?;
    Some(value.to_str().unwrap_or_default())
}
