//! Logins with a password or a one-time link.

use std::time::{Duration, Instant};

use axum::http::request::Parts;
use tiercel_rest as rest;
use tiercel_state::{LoginMethod, UnixMillis, rfc3339};

use super::password::is_too_short;
use super::secret::{is_name, new_secret};
use super::users::read_user;
use crate::{Api, ApiError};

/// Like [`verify_password`], but rejects a password that only permits setting a new one.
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

/// Checks a password, and returns the login method of its user. Neither the error nor the response
/// time reveals whether the user exists.
pub(crate) async fn verify_password(
    api: &Api,
    request: &Parts,
    name: &str,
    password: rest::Secret,
) -> Result<LoginMethod, ApiError> {
    // Invalid names all count as one name. Otherwise attackers could fill the memory with long
    // names.
    let name = if is_name(name) { name } else { "" };
    let address = api.auth.client_address(request);

    // The attempt counts as failed until `succeeded` is called below.
    let delayed = |retry_after| ApiError::TooManyLogins { retry_after };
    api.auth
        .failed_logins
        .attempt(address, name, Instant::now())
        .map_err(delayed)?;

    api.operations.catch_up().await?;
    let hash = read_user(api, name, |user| match &user.login {
        LoginMethod::Password(hash) if !user.is_disabled => Some(hash.clone()),
        LoginMethod::Password(_)
        | LoginMethod::None
        | LoginMethod::Link { .. }
        | LoginMethod::Oidc(_) => None,
    });

    // Without a hash, `verify` takes the same time and returns false.
    let is_right = api
        .auth
        .passwords
        .verify(address, password, hash.clone())
        .await?;
    let Some(hash) = hash.filter(|_| is_right) else {
        tracing::warn!(%address, user = name, "login failed");
        return Err(ApiError::LoginFailed {
            message: "wrong user name or password",
        });
    };

    api.auth.failed_logins.succeeded(address, name);
    Ok(LoginMethod::Password(hash))
}

/// One-time links expire after this time. A user is expected to get the link on the same day.
const LINK_VALID: Duration = Duration::from_hours(24);

/// Creates a one-time link.
pub(crate) fn new_link(name: &str, now: UnixMillis) -> (LoginMethod, rest::PasswordLink) {
    let (rest::Secret(secret), hash) = new_secret(name);
    let expires_at = now.plus(LINK_VALID);
    // Browsers do not send what follows `#`, so the secret appears in no access log.
    let link = Some(rest::Secret(format!("login#link={secret}")));
    (
        LoginMethod::Link { hash, expires_at },
        rest::PasswordLink {
            link,
            expires_at: Some(rfc3339(expires_at)),
        },
    )
}
