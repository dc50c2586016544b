//! `/api/v1/login`: ways to log in, and login with OpenID Connect.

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
    Oidc, OidcLogin, SsoRefusal, cookie, new_oidc_name, new_secret, set_session_cookie,
};
use crate::server::endpoint::Redirect;
use crate::server::extract::{Json, UrlQuery};
use crate::{Api, ApiError};

/// The cookie that holds a login in progress. Unlike the session cookie it has `SameSite=Lax`,
/// because the browser must send it when the provider redirects the user back.
const LOGIN_COOKIE: &str = "__Host-tiercel-login";

/// Where to continue after the login.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct Start {
    /// Path of the web UI.
    r#return: Option<String>,
}

/// What the provider returns.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct Callback {
    /// Value from the request to the provider.
    #[serde(default)]
    state: String,
    /// Authorization code.
    #[serde(default)]
    code: String,
    /// Why the provider has rejected the login.
    error: Option<String>,
}

/// Lists the ways to log in.
pub(crate) async fn options(
    State(api): State<Arc<Api>>,
) -> Result<Json<rest::LoginOptions>, ApiError> {
    Ok(Json(rest::LoginOptions {
        oidc: api.auth.oidc.as_ref().map(|oidc| oidc.name().to_owned()),
    }))
}

/// Sends the browser to the provider.
pub(crate) async fn start(
    State(api): State<Arc<Api>>,
    UrlQuery(start): UrlQuery<Start>,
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
        Err(error) => Ok(failed(&base, &error)),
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
    match log_in(&api, oidc, &base, login, &callback).await {
        Ok(redirect) => Ok(redirect),
        Err(error) => Ok(failed(&base, &error)),
    }
}

/// Finishes a single sign-on when the provider sends the browser back. Creates a session, and
/// redirects to the page where the login began. `login` is what the browser has kept since then.
async fn log_in(
    api: &Api,
    oidc: &Oidc,
    base: &Url,
    login: Option<OidcLogin>,
    callback: &Callback,
) -> anyhow::Result<Redirect> {
    if let Some(error) = &callback.error {
        // Anybody can send this text, so it is escaped: it must not look like further log lines.
        let error = anyhow::anyhow!("the provider reports: {error:?}");
        return Err(error.context(SsoRefusal::Denied));
    }
    let login = login
        .context("the browser has not started this login, or more than 10 minutes ago")
        .context(SsoRefusal::Expired)?;
    let location = format!("{}{}", base.as_str().trim_end_matches('/'), login.return_to);
    let (identity, access) = oidc
        .finish(base, login, &callback.state, &callback.code)
        .await?;

    // A returning user keeps the name from the first login.
    api.operations.catch_up().await?;
    let mut known = None;
    api.view.read(&mut |state| {
        known = state
            .users()
            .find(|(_, user)| user.is(&identity))
            .map(|(name, _)| name.clone())
    });
    let user = known.unwrap_or_else(|| new_oidc_name(&identity.name));

    // The browser gets `secret` as its cookie. The cluster stores only its hash, `session`, and
    // adds the user at the first login.
    let (secret, session) = new_secret(&user);
    let author = Author::new(AuthorKind::User, user.clone());
    let change = AccountChange::LogInWithOidc {
        user: user.clone(),
        identity,
        access,
        session,
    };
    let result = api
        .view
        .apply_user_action(author, UserAction::ChangeAccount(change))
        .await?;
    result
        .with_context(|| format!("user {user} is disabled or cannot be added"))
        .context(SsoRefusal::Disabled)?;

    tracing::info!(user = &*user, "logged in with OpenID Connect");
    Ok(Redirect {
        location,
        cookies: vec![set_session_cookie(Some(&secret)), remove_login()],
    })
}

/// Returns to the login page. The page shows the kind of the reason, and the log has the details.
fn failed(base: &Url, error: &anyhow::Error) -> Redirect {
    tracing::warn!(error = %Chain(&**error), "login with OpenID Connect failed");
    Redirect {
        location: format!("{base}login#error={}", SsoRefusal::code_of(error)),
        cookies: vec![remove_login()],
    }
}

fn remove_login() -> String {
    format!("{LOGIN_COOKIE}=; Path=/; Secure; HttpOnly; SameSite=Lax; Max-Age=0")
}

/// Returns the provider and `external_url` with a final slash.
fn provider(api: &Api) -> Result<(&Oidc, Url), ApiError> {
    let url = api
        .config
        .get()
        .external_url
        .as_ref()
        .and_then(|url| format!("{}/", url.trim_end_matches('/')).parse().ok());
    let message = "no OpenID Connect provider is configured".to_owned();
    let missing = ApiError::NotFound {
        message,
        hint: "set `api.oidc` and `external_url`",
    };
    api.auth.oidc.as_ref().zip(url).ok_or(missing)
}
