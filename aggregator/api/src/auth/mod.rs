//! Authentication and authorization of requests.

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
mod sso_refusal;
mod token;
mod users;

use std::net::IpAddr;
use std::sync::Arc;

use anyhow::Context as _;
use axum::extract::{FromRequestParts, Request, State};
use axum::http::header::{AUTHORIZATION, HOST, ORIGIN};
use axum::http::request::Parts;
use axum::http::{HeaderMap, Method};
use base64::prelude::{BASE64_STANDARD, Engine as _};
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
use proxy::Proxies;
pub(crate) use secret::{
    cookie, is_name, new_oidc_name, new_secret, parse_secret, set_session_cookie, sha256,
};
pub(crate) use sso_refusal::SsoRefusal;
pub use token::{Token, TokenError};
use users::enabled_access;
pub(crate) use users::read_user;

use tiercel_aggregator_config::{ApiProxy, ApiSettings};
use tiercel_history::Filter;

use self::login::verify_login;
use super::content_type::is_json;
use super::{Api, ApiError};

/// Limit for the requests that wait for the leader at the same time because their secret is unknown
/// to this node.
const LOOKUPS_MAX: usize = 8;

/// Ways to authenticate, besides client certificates and the users in the replicated state.
#[derive(Debug)]
pub struct Authenticator {
    tokens: Vec<Token>,
    /// Hash of the token in `agent_ca.token_file`. Only the replicated state says whether it is valid.
    pub(crate) agent_token: Option<SecretHash>,
    proxy: Proxies,
    pub(crate) passwords: Passwords,
    pub(crate) failed_logins: FailedLogins,
    pub(crate) oidc: Option<Oidc>,
    pub(crate) lookups: Semaphore,
    /// At most one use of a secret is recorded at a time.
    uses: Arc<Semaphore>,
}

impl Authenticator {
    /// Reads the files with tokens and certificates. A token or an OpenID Connect provider that
    /// fails to load is left out, so nobody can authenticate with it. Its error is added to
    /// `errors`.
    pub fn load(settings: &ApiSettings, errors: &mut Vec<anyhow::Error>) -> Self {
        let tokens = settings.tokens.iter().filter_map(|token| {
            let read = Token::read(token).context("failed to load `api.tokens`");
            read.map_err(|error| errors.push(error)).ok()
        });
        let tokens = tokens.collect();

        let agent_token = settings.agent_token_file.as_ref().and_then(|path| {
            let read =
                token::read_join_token_file(path).context("failed to load `agent_ca.token_file`");
            Some(sha256(&read.map_err(|error| errors.push(error)).ok()?))
        });

        let oidc = settings.oidc.clone().and_then(|oidc| {
            let loaded = Oidc::new(oidc).context("failed to load `api.oidc`");
            loaded.map_err(|error| errors.push(error)).ok()
        });
        Self {
            agent_token,
            oidc,
            ..Self::new(tokens, settings.proxy.clone())
        }
    }

    /// Creates an authenticator with these bearer tokens.
    pub fn new(tokens: Vec<Token>, proxy: ApiProxy) -> Self {
        Self {
            tokens,
            agent_token: None,
            proxy: Proxies(proxy),
            passwords: Passwords::default(),
            failed_logins: FailedLogins::default(),
            oidc: None,
            lookups: Semaphore::new(LOOKUPS_MAX),
            uses: Arc::new(Semaphore::new(1)),
        }
    }

    /// Returns the client address by which logins are rate-limited.
    pub(crate) fn client_address(&self, request: &Parts) -> IpAddr {
        self.proxy
            .client_address(remote_address(request).ip(), &request.headers)
    }
}

/// The authenticated sender of a request.
#[derive(Debug, Clone)]
pub(crate) struct Principal {
    /// Name and kind, as in the audit log.
    pub(crate) author: Author,
    /// Role and scope.
    pub(crate) access: Access,
    /// Hash of the secret of a session, or of a token of a user.
    pub(crate) secret: Option<SecretHash>,
    /// The client certificate, if it has authenticated the request.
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
            secret: None,
            certificate: None,
        }
    }

    /// Whether the sender has a permission. Tokens cannot manage accounts: a stolen token must not
    /// create a token or a user that would remain after the stolen token is revoked.
    pub(crate) fn permits(&self, permission: Permission) -> bool {
        let is_for_tokens = !matches!(
            permission,
            Permission::ManageOwnAccount | Permission::ManageUsers
        );
        (is_for_tokens || self.author.kind != AuthorKind::Token)
            && permission.role() <= self.access.role
    }

    /// Whether the sender can manage the tokens of other users. A sender with a scope cannot,
    /// because the tokens of other users could see all alerts.
    pub(crate) fn manages_users(&self) -> bool {
        self.permits(Permission::ManageUsers) && self.access.scope.is_empty()
    }

    /// Returns the condition that all alerts in the response must match.
    pub(crate) fn scope(&self) -> Result<Option<SearchCondition>, ApiError> {
        parse_scope(&self.access.scope).map_err(|error| {
            tracing::error!(
                author = %self.author,
                scope = &*self.access.scope,
                error = %error.message,
                "invalid scope"
            );
            ApiError::Internal {
                message: "the scope of the user is invalid; an admin can set a new one",
            }
        })
    }

    /// Returns the filter for alerts that the sender may see.
    pub(crate) fn filter(&self) -> Result<Filter, ApiError> {
        Ok(Filter {
            conditions: self.scope()?.into_iter().collect(),
            ..Filter::default()
        })
    }

    /// Whether the sender's credentials and permissions are unchanged. Long responses, such as
    /// streams, check this repeatedly.
    pub(crate) fn is_valid(&self, api: &Api) -> bool {
        let user = self.author.person();
        let access = match (self.secret, self.author.kind) {
            (Some(secret), _) => {
                let now = api.view.now();
                read_user(api, user, |known| {
                    known.authenticate(&secret, now).map(|found| found.access)
                })
            }
            // A proxy has authenticated the user.
            (None, AuthorKind::User) => enabled_access(api, user),
            // A certificate is valid until it is revoked, and a token from `api.tokens` is valid
            // until the node restarts.
            (None, _) => {
                return self
                    .certificate
                    .as_ref()
                    .is_none_or(|certificate| !is_revoked(api, certificate));
            }
        };
        access.as_ref() == Some(&self.access)
    }

    /// Returns the author for a change, after checking the permissions again. The sender was
    /// authenticated before the body was read, and could have delayed the body for a long time.
    pub(crate) fn confirmed_author(&self, api: &Api) -> Result<Author, ApiError> {
        let message = "the permissions have changed during the request";
        self.is_valid(api)
            .then(|| self.author.clone())
            .ok_or(ApiError::Unauthorized { message })
    }

    /// Returns the name of the user. Fails if the sender is not a user who has logged in.
    pub(crate) fn user(&self) -> Result<&Text, ApiError> {
        match self.author.kind {
            AuthorKind::User => Ok(&self.author.name),
            AuthorKind::Certificate
            | AuthorKind::Token
            | AuthorKind::Link
            | AuthorKind::Member
            | AuthorKind::Agent
            | AuthorKind::PagerDuty => Err(ApiError::Rejected {
                message: "this requires a login: certificates and tokens are not users".to_owned(),
                hint: "log in, or name the user".to_owned(),
            }),
        }
    }
}

/// Parses a scope; an empty one includes all alerts.
pub(crate) fn parse_scope(text: &str) -> Result<Option<SearchCondition>, SearchError> {
    Some(text)
        .filter(|text| !text.is_empty())
        .map(SearchCondition::parse)
        .transpose()
}

impl<S: Sync> FromRequestParts<S> for Principal {
    type Rejection = ApiError;

    async fn from_request_parts(request: &mut Parts, _: &S) -> Result<Self, ApiError> {
        // `authorize` adds the principal to all routes that are not public.
        let principal = request.extensions.get::<Self>().cloned();
        principal.ok_or(ApiError::Internal {
            message: "a public route has asked for the principal",
        })
    }
}

/// The middleware of the listener without TLS. If `api.proxy.addresses` is set, it rejects all
/// other clients.
pub(crate) async fn require_proxy(
    State(api): State<Arc<Api>>,
    request: Request,
) -> Result<Request, ApiError> {
    let (head, body) = request.into_parts();

    let peer = remote_address(&head).ip().to_canonical();
    if !api.auth.proxy.admits(peer) {
        return Err(ApiError::Forbidden {
            message: format!("this port is for proxies, and {peer} is none"),
            hint: "use HTTPS, or add it to api.proxy.addresses".to_owned(),
        });
    }

    Ok(Request::from_parts(head, body))
}

/// What [`authorize`] needs to know about a route.
#[derive(Clone)]
pub(crate) struct Guard {
    pub(crate) api: Arc<Api>,
    pub(crate) permission: Permission,
    /// Whether users who may see only some alerts can use the route.
    pub(crate) obeys_scope: bool,
}

/// The middleware of each route. It adds the [`Principal`] to a request, or rejects the request
/// with 401, or with 403 if the permission is missing.
pub(crate) async fn authorize(
    State(guard): State<Guard>,
    request: Request,
) -> Result<Request, ApiError> {
    let (mut head, body) = request.into_parts();

    // axum would pass HEAD to the handler of GET, which may create a backup that nobody receives.
    if head.method == Method::HEAD {
        let method = head.method.to_string();
        return Err(ApiError::MethodNotAllowed { method });
    }

    // A page of another site must not cause changes, or reads that need a higher permission, such
    // as a backup.
    let only_reads = head.method == Method::GET
        && matches!(guard.permission, Permission::Public | Permission::Read);
    if !only_reads {
        check_origin(&guard.api, &head)?;
    }

    if guard.permission != Permission::Public {
        let principal = authenticate(&guard.api, &head).await?;
        mark_authenticated(&head);
        check_permission(&principal, guard.permission, guard.obeys_scope)?;
        head.extensions.insert(principal);
    }

    Ok(Request::from_parts(head, body))
}

/// Fails if the sender may not use a route that requires `permission`. `obeys_scope` says whether
/// the route limits itself to the sender's scope.
fn check_permission(
    principal: &Principal,
    permission: Permission,
    obeys_scope: bool,
) -> Result<(), ApiError> {
    let name = permission.name();
    let role = permission.role();

    // If the role is high enough, the permission is lacking because the sender uses a token.
    if !principal.permits(permission) && principal.access.role >= role {
        return Err(ApiError::Forbidden {
            message: format!("tokens do not have permission `{name}`"),
            hint: "log in, or use a client certificate".to_owned(),
        });
    }

    if !principal.permits(permission) {
        return Err(ApiError::Forbidden {
            message: format!("this requires role {role} (permission `{name}`)"),
            hint: format!(
                "ask an admin for the role, or use a certificate from \
                 `tiercel-certs issue client NAME --role {role}`"
            ),
        });
    }

    if !obeys_scope && !principal.access.scope.is_empty() {
        return Err(ApiError::Forbidden {
            message: "users with a scope cannot use this, because it shows all alerts or changes \
                      their handling"
                .to_owned(),
            hint: format!("the scope is: {}", principal.access.scope),
        });
    }
    Ok(())
}

/// Returns who has sent a request. Secrets are tried before the client certificate, because a
/// browser sends its certificate without being asked.
async fn authenticate(api: &Arc<Api>, request: &Parts) -> Result<Principal, ApiError> {
    let address = remote_address(request);

    // A trusted proxy can name the user in a header.
    if let Some(name) = api.auth.proxy.user(address.ip(), &request.headers) {
        let message = "the proxy has authenticated an unknown or disabled user";
        return enabled_access(api, name)
            .filter(|_| is_name(name))
            .map(|access| Principal::new(AuthorKind::User, name, access))
            .ok_or(ApiError::Unauthorized { message });
    }

    if let Some((name, password)) = basic_credentials(&request.headers) {
        return authenticate_basic(api, request, name, password).await;
    }

    // The secret is a bearer token or a session cookie. An error means that the request has none,
    // or a malformed one. A certificate can still authenticate such a request.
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

    // If the request has no secret at all, return that error without logging it.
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
    // Programs can use a token as the password, which needs no expensive hash for each request.
    if let Some(principal) = find_principal(api, &password).await {
        return Ok(principal);
    }

    verify_login(api, request, &name, Secret(password)).await?;
    let message = "the user is disabled";
    enabled_access(api, &name)
        .map(|access| Principal::new(AuthorKind::User, name, access))
        .ok_or(ApiError::Unauthorized { message })
}

/// Returns `None` if the certificate has no role for the API, and fails if it is revoked.
fn authenticate_certificate(api: &Api, peer: &Peer) -> Result<Option<Principal>, ApiError> {
    let name = peer.identity.name();
    if is_revoked(api, peer) {
        tracing::warn!(
            peer = peer.address.to_string(),
            client = name,
            "rejected a revoked certificate"
        );
        return Err(ApiError::Unauthorized {
            message: "the client certificate is revoked",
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

/// Returns the name and password of basic authentication.
fn basic_credentials(headers: &HeaderMap) -> Option<(String, String)> {
    let (scheme, credentials) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    let decoded = BASE64_STANDARD
        .decode(credentials.trim())
        .ok()
        .filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    let (name, password) = std::str::from_utf8(&decoded).ok()?.split_once(':')?;
    Some((name.to_owned(), password.to_owned()))
}

/// Returns the bearer token or the cookie of a request.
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

/// Finds the token or session with a secret.
async fn find_principal(api: &Arc<Api>, text: &str) -> Option<Principal> {
    // Tokens from the configuration file belong to no user, and have no scope.
    if let Some(token) = api.auth.tokens.iter().find(|token| token.matches(text)) {
        let access = Access {
            role: token.role,
            scope: Text::default(),
        };
        return Some(Principal::new(AuthorKind::Token, &*token.name, access));
    }

    // All other secrets begin with the name of their user. The state has only their hashes.
    let (user, secret) = parse_secret(text)?;
    let find = |now| read_user(api, &user, |known| known.authenticate(&secret, now));
    let mut found = find(api.view.now());
    if found.is_none() {
        // The secret may have been created through another member a moment ago. Anybody can send
        // unknown secrets, so only a few such requests may wait for the leader at the same time.
        let _permit = api.auth.lookups.try_acquire().ok()?;
        api.operations.catch_up().await.ok()?;
        found = find(api.view.now());
    }
    let found = found?;

    // `found.token` is the name of the token, or `None` for a session.
    let (kind, name) = match found.token {
        Some(token) => (AuthorKind::Token, format!("{user}/{token}").into()),
        None => (AuthorKind::User, user.clone()),
    };
    let principal = Principal {
        secret: Some(secret),
        ..Principal::new(kind, name, found.access)
    };

    // From time to time, the cluster records that the session or token is still in use. The
    // permit `recording` allows one such change at a time.
    if found.is_use_due
        && let Ok(recording) = api.auth.uses.clone().try_acquire_owned()
    {
        let api = api.clone();
        let author = principal.author.clone();
        // The request does not wait for this change, so that users can still read without a quorum.
        tokio::spawn(async move {
            let change = UserAction::ChangeAccount(AccountChange::Use { user, secret });
            if let Err(error) = api.view.apply_user_action(author, change).await {
                tracing::debug!(%error, "failed to record the use of a session or token");
            }
            drop(recording);
        });
    }
    Some(principal)
}

/// Protects against cross-site request forgery: a page of another site can make a browser send a
/// request with the user's certificate. Clients other than browsers send neither `Sec-Fetch-Site`
/// nor `Origin`, and pass. DNS rebinding needs no check, because our certificate does not have the
/// attacker's host name.
fn check_origin(api: &Api, request: &Parts) -> Result<(), ApiError> {
    let is_same_origin = match (
        header(request, "sec-fetch-site"),
        header(request, ORIGIN.as_str()),
    ) {
        // The value `none` means that no page has caused the request, as with a bookmark.
        (Some(site), _) => matches!(site, "same-origin" | "none"),
        // To a proxy without TLS, browsers send only the header `Origin`.
        (None, Some(origin)) => is_our_origin(api, request, origin),
        (None, None) => true,
    };
    if !is_same_origin {
        return Err(ApiError::Forbidden {
            message: "the request comes from a page of another origin".to_owned(),
            hint: "use the web UI of this cluster; behind a proxy, set external_url to the URL in \
                   the browser"
                .to_owned(),
        });
    }

    // A form of another site can send a POST, but not with this content type.
    if request.method == Method::POST && !is_json(&request.headers) {
        return Err(ApiError::parameter(
            "body",
            "not JSON",
            "send content-type application/json",
        ));
    }
    Ok(())
}

/// Whether an origin is the host that the request was sent to, or the host of `external_url`.
fn is_our_origin(api: &Api, request: &Parts, origin: &str) -> bool {
    // HTTP/2 has the host in the URL instead of a header.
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

/// Returns the value of a header. A value that is not ASCII is returned as an empty text.
fn header<'a>(request: &'a Parts, name: &str) -> Option<&'a str> {
    let value = request.headers.get(name)?;
    Some(value.to_str().unwrap_or_default())
}
