//! `/api/v1/session`: login and logout.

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

/// Starts a session with a password.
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
        let proved = verify_password(&api, &request, &name, password).await?;
        return replace_password(&api, &request, &name, proved, new_password).await;
    }

    let method = verify_login(&api, &request, &name, password).await?;
    start_session(&api, &name, method).await
}

/// Sets a password with a one-time link, and starts a session.
pub(crate) async fn log_in_with_link(
    State(api): State<Arc<Api>>,
    request: Parts,
    Json(login): Json<rest::LinkLogin>,
) -> Result<WithCookie<rest::Session>, ApiError> {
    let rest::Secret(link) = login.link;
    api.operations.catch_up().await?;

    let (name, proved) = verify_link(&api, &link).ok_or(ApiError::LoginFailed {
        message: "the link is invalid, used or expired",
    })?;
    replace_password(&api, &request, &name, proved, login.password).await
}

/// Returns the name and the login method of the user to whom a valid one-time link belongs.
fn verify_link(api: &Api, link: &str) -> Option<(Text, LoginMethod)> {
    let now = api.view.now();
    let (name, secret) = parse_secret(link)?;
    let login = read_user(api, &name, |user| Some(user.login.clone()))?;

    let is_valid = matches!(
        &login,
        LoginMethod::Link { hash, expires_at } if *hash == secret && now < *expires_at
    );
    is_valid.then_some((name, login))
}

/// Changes the password of the user who sends the request.
pub(crate) async fn change_password(
    State(api): State<Arc<Api>>,
    principal: Principal,
    request: Parts,
    Json(change): Json<rest::PasswordChange>,
) -> Result<WithCookie<rest::Session>, ApiError> {
    let name = principal.user()?;
    let proved = verify_password(&api, &request, name, change.current_password).await?;
    replace_password(&api, &request, name, proved, change.password).await
}

/// Shows who sends the request, and with which permissions.
pub(crate) async fn show(
    State(api): State<Arc<Api>>,
    principal: Principal,
) -> Result<Json<rest::Session>, ApiError> {
    Ok(Json(describe(&api, &principal)))
}

/// Which sessions end.
#[derive(Debug, Clone, Copy, Deserialize, JsonSchema)]
pub(crate) struct LogOut {
    /// End all sessions of the user.
    #[serde(default)]
    everywhere: bool,
}

/// Ends the session on every member.
pub(crate) async fn log_out(
    State(api): State<Arc<Api>>,
    principal: Principal,
    UrlQuery(parameters): UrlQuery<LogOut>,
) -> Result<WithCookie<rest::Empty>, ApiError> {
    let user = principal.user()?.clone();
    let session = principal.secret.filter(|_| !parameters.everywhere);
    let action = UserAction::ChangeAccount(AccountChange::LogOut { user, session });
    apply_user_action(&api, &principal, action).await?;
    Ok(WithCookie(rest::Empty {}, set_session_cookie(None)))
}

/// Sets a new password and starts a session. `proved` is the login method that the user has just
/// passed.
async fn replace_password(
    api: &Api,
    request: &Parts,
    name: &str,
    proved: LoginMethod,
    password: rest::Secret,
) -> Result<WithCookie<rest::Session>, ApiError> {
    let address = api.auth.client_address(request);
    let hash = api.auth.passwords.hash(address, password).await?;
    let login = LoginMethod::Password(hash);

    let change = AccountChange::SetLogin {
        user: name.into(),
        proved: Some(proved),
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

/// Creates a session for a user who has proved a login method, and returns it with its cookie.
async fn start_session(
    api: &Api,
    name: &str,
    proved: LoginMethod,
) -> Result<WithCookie<rest::Session>, ApiError> {
    // The browser gets `secret` as its cookie. The cluster stores only its hash, `session`.
    let (secret, session) = new_secret(name);
    let change = AccountChange::LogIn {
        user: name.into(),
        proved,
        session,
    };
    let author = Author::new(AuthorKind::User, name);
    api.view
        .apply_user_action(author.clone(), UserAction::ChangeAccount(change))
        .await??;

    // Wait until this node has applied the login, before reading the role and scope of the user.
    api.operations.catch_up().await?;
    let access = read_user(api, name, |user| Some(user.access.clone())).unwrap_or_default();
    tracing::info!(user = name, "logged in");

    let principal = Principal {
        author,
        access,
        secret: Some(session),
        certificate: None,
    };
    Ok(WithCookie(
        describe(api, &principal),
        set_session_cookie(Some(&secret)),
    ))
}

fn describe(api: &Api, principal: &Principal) -> rest::Session {
    let Principal { author, access, .. } = principal;
    let permissions = Permission::all()
        .filter(|permission| *permission != Permission::Public && principal.permits(*permission));
    let at_provider = principal
        .user()
        .ok()
        .and_then(|name| read_user(api, name, |user| Some(user.oidc()?.name.clone())));

    rest::Session {
        kind: to_rest::author_kind(author.kind),
        name: author.name.to_string(),
        display_name: at_provider.as_ref().unwrap_or(&author.name).to_string(),
        role: to_rest::role(access.role),
        permissions: permissions
            .map(|permission| permission.name().to_owned())
            .collect(),
        scope: access.scope.to_string(),
    }
}
