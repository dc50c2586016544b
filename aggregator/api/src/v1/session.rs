//! `/api/v1/session`: login, logout and password changes.

use std::sync::Arc;

use axum::extract::State;
use axum::http::request::Parts;
use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_alert::Text;
use tiercel_rest as rest;
use tiercel_state::{AccountChange, Author, AuthorKind, LoginMethod, UserAction};

use crate::auth::login::{verify_login, verify_password};
use crate::auth::{Permission, Principal, new_secret, parse_secret, read_user, set_session_cookie};
use crate::resources::audit::apply_user_action;
use crate::resources::to_rest;
use crate::server::endpoint::WithCookie;
use crate::server::extract::{Json, UrlQuery};
use crate::{Api, ApiError};

/// Logs in with a password.
pub(crate) async fn log_in(
    State(api): State<Arc<Api>>,
    request: Parts,
    Json(login): Json<rest::Login>,
) -> Result<WithCookie<rest::Session>, ApiError> {
    let rest::Login {
        name,
        password,
        new_password,
    } = login;
    if let Some(new_password) = new_password {
        let verified_login = verify_password(&api, &request, &name, password).await?;
        return replace_password(&api, &request, &name, verified_login, new_password).await;
    }

    let verified_login = verify_login(&api, &request, &name, password).await?;
    start_session(&api, &name, verified_login).await
}

/// Sets a password using a one-time link and starts a session.
pub(crate) async fn log_in_with_link(
    State(api): State<Arc<Api>>,
    request: Parts,
    Json(login): Json<rest::LinkLogin>,
) -> Result<WithCookie<rest::Session>, ApiError> {
    let rest::Secret(link) = login.link;
    api.operations.catch_up().await?;

    let (name, verified_login) = verify_link(&api, &link).ok_or(ApiError::LoginFailed {
        message: "the link is invalid, expired or already used",
    })?;
    replace_password(&api, &request, &name, verified_login, login.password).await
}

/// Verifies a one-time link and returns its user's name and login method.
fn verify_link(api: &Api, link: &str) -> Option<(Text, LoginMethod)> {
    let now = api.view.now();
    let (name, secret_hash) = parse_secret(link)?;
    let login = read_user(api, &name, |user| Some(user.login.clone()))?;

    let is_valid = matches!(
        &login,
        LoginMethod::Link { hash, expires_at } if *hash == secret_hash && now < *expires_at
    );
    is_valid.then_some((name, login))
}

/// Changes the caller's password.
pub(crate) async fn change_password(
    State(api): State<Arc<Api>>,
    principal: Principal,
    request: Parts,
    Json(change): Json<rest::PasswordChange>,
) -> Result<WithCookie<rest::Session>, ApiError> {
    let name = principal.user()?;
    let verified_login = verify_password(&api, &request, name, change.current_password).await?;
    replace_password(&api, &request, name, verified_login, change.password).await
}

/// Returns the caller's identity and permissions.
pub(crate) async fn show(
    State(api): State<Arc<Api>>,
    principal: Principal,
) -> Result<Json<rest::Session>, ApiError> {
    Ok(Json(describe(&api, &principal)))
}

/// Logout options.
#[derive(Debug, Clone, Copy, Deserialize, JsonSchema)]
pub(crate) struct LogoutQuery {
    /// Whether to end all of the user's sessions.
    #[serde(default)]
    everywhere: bool,
}

/// Ends the session cluster-wide.
pub(crate) async fn log_out(
    State(api): State<Arc<Api>>,
    principal: Principal,
    UrlQuery(parameters): UrlQuery<LogoutQuery>,
) -> Result<WithCookie<rest::Empty>, ApiError> {
    let user = principal.user()?.clone();
    let session_hash = principal.secret_hash.filter(|_| !parameters.everywhere);
    let action = UserAction::ChangeAccount(AccountChange::LogOut { user, session_hash });
    apply_user_action(&api, &principal, action).await?;
    Ok(WithCookie(rest::Empty {}, set_session_cookie(None)))
}

/// Sets a new password and starts a session.
async fn replace_password(
    api: &Api,
    request: &Parts,
    name: &str,
    verified_login: LoginMethod,
    password: rest::Secret,
) -> Result<WithCookie<rest::Session>, ApiError> {
    let address = api.auth.client_address(request);
    let hash = api.auth.passwords.hash(address, password).await?;
    let login = LoginMethod::Password(hash);

    let change = AccountChange::SetLogin {
        user: name.into(),
        credential: Some(verified_login),
        login: login.clone(),
    };
    api.view
        .apply_user_action(
            Author::new(AuthorKind::User, name),
            UserAction::ChangeAccount(change),
        )
        .await??;
    start_session(api, name, login).await
}

/// Creates a session for an authenticated user and returns it with its cookie.
async fn start_session(
    api: &Api,
    name: &str,
    verified_login: LoginMethod,
) -> Result<WithCookie<rest::Session>, ApiError> {
    // The secret goes in the cookie. The cluster stores only its hash.
    let (secret, session_hash) = new_secret(name);
    let change = AccountChange::LogIn {
        user: name.into(),
        credential: verified_login,
        session_hash,
    };
    let author = Author::new(AuthorKind::User, name);
    api.view
        .apply_user_action(author.clone(), UserAction::ChangeAccount(change))
        .await??;

    // Wait for this member to apply the login before reading the user's role and scope.
    api.operations.catch_up().await?;
    let access = read_user(api, name, |user| Some(user.access.clone())).unwrap_or_default();
    tracing::info!(user = name, "logged in");

    let principal = Principal {
        author,
        access,
        secret_hash: Some(session_hash),
        certificate: None,
    };
    Ok(WithCookie(
        describe(api, &principal),
        set_session_cookie(Some(&secret)),
    ))
}

fn describe(api: &Api, principal: &Principal) -> rest::Session {
    let Principal { author, access, .. } = principal;
    let permissions = Permission::all().filter(|permission| {
        *permission != Permission::Public && principal.has_permission(*permission)
    });
    let oidc_name = principal
        .user()
        .ok()
        .and_then(|name| read_user(api, name, |user| Some(user.oidc()?.name.clone())));

    rest::Session {
        kind: to_rest::author_kind(author.kind),
        name: author.name.to_string(),
        display_name: oidc_name.as_ref().unwrap_or(&author.name).to_string(),
        role: to_rest::role(access.role),
        permissions: permissions
            .map(|permission| permission.name().to_owned())
            .collect(),
        scope: access.scope.to_string(),
    }
}
