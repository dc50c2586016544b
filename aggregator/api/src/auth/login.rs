//! Password and one-time link logins.

use std::time::{Duration, Instant};

use axum::http::request::Parts;
use tiercel_rest as rest;
use tiercel_state::{LoginMethod, UnixMillis, rfc3339};

use super::password::is_too_short;
use super::secret::{is_valid_name, new_secret};
use super::users::read_user;
use crate::{Api, ApiError};

/// Like [`verify_password`], but also fails if the password is too short and must be changed first.
pub(crate) async fn verify_login(
    api: &Api,
    request: &Parts,
    name: &str,
    password: rest::Secret,
) -> Result<LoginMethod, ApiError> {
    let must_change = is_too_short(&password);
    let method = verify_password(api, request, name, password).await?;
    if must_change {
        Err(ApiError::PasswordChangeRequired)
    } else {
        Ok(method)
    }
}

/// Verifies a password and returns the user's login method. Neither the error nor the response time
/// reveals whether the user exists.
pub(crate) async fn verify_password(
    api: &Api,
    request: &Parts,
    name: &str,
    password: rest::Secret,
) -> Result<LoginMethod, ApiError> {
    // Track all invalid names under one key, so an attacker can't exhaust memory with long names.
    let name = if is_valid_name(name) { name } else { "" };
    let address = api.auth.client_address(request);

    // The attempt counts as a failure until `reset` is called below.
    let rate_limit_error = |retry_after| ApiError::TooManyLogins { retry_after };
    api.auth
        .failed_logins
        .attempt(address, name, Instant::now())
        .map_err(rate_limit_error)?;

    api.operations.catch_up().await?;
    let hash = read_user(api, name, |user| match &user.login {
        LoginMethod::Password(hash) if !user.is_disabled => Some(hash.clone()),
        LoginMethod::Password(_)
        | LoginMethod::None
        | LoginMethod::Link { .. }
        | LoginMethod::Oidc(_) => None,
    });

    // If there is no hash, `verify` takes just as long and returns false.
    let is_correct = api
        .auth
        .passwords
        .verify(address, password, hash.clone())
        .await?;
    let Some(hash) = hash.filter(|_| is_correct) else {
        tracing::warn!(%address, user = name, "login failed");
        return Err(ApiError::LoginFailed {
            message: "invalid username or password",
        });
    };

    api.auth.failed_logins.reset(address, name);
    Ok(LoginMethod::Password(hash))
}

/// How long a one-time link is valid. Users are expected to receive their link on the day it is
/// created.
const LINK_LIFETIME: Duration = Duration::from_hours(24);

/// Creates a one-time link. Returns the login method to store and the link to give to the user.
pub(crate) fn new_link(name: &str, now: UnixMillis) -> (LoginMethod, rest::PasswordLink) {
    let (rest::Secret(secret), hash) = new_secret(name);
    let expires_at = now.plus(LINK_LIFETIME);
    // Browsers don't send the URL fragment, which keeps the secret out of access logs.
    let link = Some(rest::Secret(format!("login#link={secret}")));
    (
        LoginMethod::Link { hash, expires_at },
        rest::PasswordLink {
            link,
            expires_at: Some(rfc3339(expires_at)),
        },
    )
}
