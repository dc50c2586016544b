//! `/api/v1/login`: login options and OpenID Connect.

use std::sync::Arc;

use anyhow::Context as _;
use axum::extract::State;
use axum::http::request::Parts;
use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_http_client::Url;
use tiercel_proto::error::Chain;
use tiercel_rest as rest;
use tiercel_state::{AccountChange, Author, AuthorKind, UserAction};

use crate::auth::{
    Oidc, OidcLogin, SsoRejection, cookie, new_oidc_name, new_secret, set_session_cookie,
};
use crate::server::endpoint::Redirect;
use crate::server::extract::{Json, UrlQuery};
use crate::{Api, ApiError};

/// Holds the state of an in-progress login. Unlike the session cookie, it uses `SameSite=Lax`
/// because the browser must send it when the provider redirects back.
const LOGIN_COOKIE: &str = "__Host-tiercel-login";

/// Query parameters for starting a login.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct StartQuery {
    /// Web UI path to return to after login.
    r#return: Option<String>,
}

/// Query parameters sent by the provider.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct Callback {
    /// The `state` value from the authorization request.
    #[serde(default)]
    state: String,
    /// Authorization code.
    #[serde(default)]
    code: String,
    /// The provider's error code if it rejected the login.
    error: Option<String>,
}

/// Lists the available login methods.
pub(crate) async fn options(
    State(api): State<Arc<Api>>,
) -> Result<Json<rest::LoginOptions>, ApiError> {
    Ok(Json(rest::LoginOptions {
        oidc: api.config.get().oidc.as_ref().map(|oidc| oidc.name.clone()),
    }))
}

/// Redirects the browser to the provider.
pub(crate) async fn start(
    State(api): State<Arc<Api>>,
    UrlQuery(start): UrlQuery<StartQuery>,
) -> Result<Redirect, ApiError> {
    let (oidc, base) = provider(&api)?;
    match oidc.start(&base, start.r#return).await {
        Ok((url, login)) => {
            let cookie = login.cookie();
            let cookie = format!(
                "{LOGIN_COOKIE}={cookie}; Path=/; Secure; HttpOnly; SameSite=Lax; Max-Age=600"
            );
            Ok(Redirect {
                location: url.into(),
                cookies: vec![cookie],
            })
        }
        Err(error) => Ok(error_redirect(&base, &error)),
    }
}

/// Starts a session after the provider has authenticated the user.
pub(crate) async fn finish(
    State(api): State<Arc<Api>>,
    request: Parts,
    UrlQuery(callback): UrlQuery<Callback>,
) -> Result<Redirect, ApiError> {
    let (oidc, base) = provider(&api)?;
    let login = cookie(&request.headers, LOGIN_COOKIE).and_then(OidcLogin::from_cookie);
    match log_in(&api, &oidc, &base, login, &callback).await {
        Ok(redirect) => Ok(redirect),
        Err(error) => Ok(error_redirect(&base, &error)),
    }
}

/// Handles the provider's callback by creating a session and redirecting to the page where the
/// login started. `login` comes from the login cookie.
async fn log_in(
    api: &Api,
    oidc: &Oidc,
    base: &Url,
    login: Option<OidcLogin>,
    callback: &Callback,
) -> anyhow::Result<Redirect> {
    if let Some(error) = &callback.error {
        // Anyone can send this string, so escape it to prevent log injection.
        let error = anyhow::anyhow!("the provider returned an error: {error:?}");
        return Err(error.context(SsoRejection::Denied));
    }
    let login = login
        .context("the login was not started in this browser or is more than 10 minutes old")
        .context(SsoRejection::Expired)?;
    let location = format!("{}{}", base.as_str().trim_end_matches('/'), login.return_to);
    let (identity, access) = oidc
        .finish(base, login, &callback.state, &callback.code)
        .await?;

    // Returning users keep the name from their first login.
    api.operations.catch_up().await?;
    let mut existing = None;
    api.view.read(&mut |state| {
        existing = state
            .users()
            .find(|(_, user)| user.has_identity(&identity))
            .map(|(name, _)| name.clone())
    });
    let user = existing.unwrap_or_else(|| new_oidc_name(&identity.name));

    // The secret goes in the cookie, and the cluster stores only its hash. On a first login, this
    // change also creates the user.
    let (secret, session_hash) = new_secret(&user);
    let author = Author::new(AuthorKind::User, user.clone());
    let change = AccountChange::LogInWithOidc {
        user: user.clone(),
        identity,
        access,
        session_hash,
    };
    let result = api
        .view
        .apply_user_action(author, UserAction::ChangeAccount(change))
        .await?;
    result
        .with_context(|| format!("user {user} is disabled or cannot be added"))
        .context(SsoRejection::Disabled)?;

    tracing::info!(user = &*user, "logged in with OpenID Connect");
    Ok(Redirect {
        location,
        cookies: vec![set_session_cookie(Some(&secret)), clear_login_cookie()],
    })
}

/// Redirects to the login page with an error code. The details are logged but not sent to the
/// browser.
fn error_redirect(base: &Url, error: &anyhow::Error) -> Redirect {
    tracing::warn!(error = %Chain(&**error), "OpenID Connect login failed");
    Redirect {
        location: format!("{base}login#error={}", SsoRejection::error_code(error)),
        cookies: vec![clear_login_cookie()],
    }
}

fn clear_login_cookie() -> String {
    format!("{LOGIN_COOKIE}=; Path=/; Secure; HttpOnly; SameSite=Lax; Max-Age=0")
}

/// Returns the OpenID Connect provider and the base URL, which is `external_url` with a trailing
/// slash.
fn provider(api: &Api) -> Result<(Arc<Oidc>, Url), ApiError> {
    let config = api.config.get();
    let url = config
        .external_url
        .as_ref()
        .and_then(|url| format!("{}/", url.trim_end_matches('/')).parse().ok());
    let message = "no OpenID Connect provider is configured".to_owned();
    let not_configured = ApiError::NotFound {
        message,
        hint: "set `oidc` and `external_url` in the shared configuration",
    };
    let url = url
        .filter(|_| config.oidc.is_some())
        .ok_or(not_configured)?;

    let oidc = api.auth.oidc(&config).map_err(|error| {
        tracing::warn!(error = %Chain(&*error), "failed to set up single sign-on");
        ApiError::Internal {
            message: "single sign-on is unavailable on this member",
        }
    })?;
    Ok((oidc, url))
}
