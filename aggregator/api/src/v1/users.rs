//! `/api/v1/users` and `/api/v1/tokens`: manages user accounts and their API tokens.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::http::request::Parts;
use tiercel_alert::Text;
use tiercel_rest as rest;
use tiercel_state::{
    Access, AccountChange, ApiToken, LoginMethod, UnixMillis, User, UserAction, rfc3339,
};
use tiercel_tls::ClientRole;

use crate::auth::login::new_link;
use crate::auth::{Principal, is_valid_name, new_secret, parse_scope, read_user};
use crate::resources::audit::apply_user_action;
use crate::resources::sensitive_requests::report_sensitive_request;
use crate::resources::to_rest;
use crate::server::body::bounded_text;
use crate::server::consistency::Consistency;
use crate::server::extract::{Json, Path, UrlQuery};
use crate::server::query;
use crate::{Api, ApiError};

/// Tokens always expire so that a forgotten token doesn't stay valid forever.
const TOKEN_LIFETIME_DEFAULT: Duration = Duration::from_hours(90 * 24);
const TOKEN_LIFETIME_MAX: Duration = Duration::from_hours(366 * 24);

/// Lists the users.
pub(crate) async fn list(
    State(api): State<Arc<Api>>,
    UrlQuery(consistency): UrlQuery<Consistency>,
) -> Result<Json<rest::Users>, ApiError> {
    consistency.wait(&api).await?;
    let now = api.view.now();
    let mut users = Vec::new();
    api.view.read(&mut |state| {
        users.extend(state.users().map(|(name, user)| describe(name, user, now)))
    });
    Ok(Json(rest::Users { users }))
}

/// Adds a user. If no password is provided, returns a one-time link for setting one.
pub(crate) async fn add(
    State(api): State<Arc<Api>>,
    principal: Principal,
    request: Parts,
    Json(body): Json<rest::NewUser>,
) -> Result<Json<rest::PasswordLink>, ApiError> {
    let rest::NewUser {
        name,
        role,
        scope,
        password,
    } = body;
    check_name(&name)?;
    let access = Access {
        role: parse_role(&role)?,
        scope: check_scope(scope)?,
    };

    let (login, link) = initial_login_method(&api, &request, &name, password).await?;
    let action = format!("create user {name} ({access})");
    report_sensitive_request(&api, &principal, &request, &action).await?;

    let change = AccountChange::AddUser {
        user: name.into(),
        access,
        login,
    };
    apply_user_action(&api, &principal, UserAction::ChangeAccount(change)).await?;
    Ok(Json(link))
}

/// Updates a user's role, scope or disabled status.
pub(crate) async fn update(
    State(api): State<Arc<Api>>,
    principal: Principal,
    request: Parts,
    Path(name): Path<String>,
    Json(body): Json<rest::UserChange>,
) -> Result<Json<rest::Empty>, ApiError> {
    let rest::UserChange {
        role,
        scope,
        disabled,
    } = body;

    check_not_self(&principal, &name)?;

    // Omitted fields keep their current values, so this member must be up to date.
    Consistency::default().wait(&api).await?;
    let user =
        read_user(&api, &name, |user| Some(user.clone())).ok_or_else(|| unknown_user(&name))?;
    let access = Access {
        role: role.map_or(Ok(user.access.role), |role| parse_role(&role))?,
        scope: scope.map_or(Ok(user.access.scope), check_scope)?,
    };
    let is_disabled = disabled.unwrap_or(user.is_disabled);

    if !is_disabled {
        let action = format!("give access to user {name} ({access})");
        report_sensitive_request(&api, &principal, &request, &action).await?;
    }

    let change = AccountChange::UpdateUser {
        user: name.into(),
        access,
        is_disabled,
    };
    apply_user_action(&api, &principal, UserAction::ChangeAccount(change)).await?;
    Ok(Json(rest::Empty {}))
}

/// Removes a user along with their sessions and tokens.
pub(crate) async fn remove(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Path(name): Path<String>,
) -> Result<Json<rest::Empty>, ApiError> {
    check_not_self(&principal, &name)?;
    let change = AccountChange::RemoveUser { user: name.into() };
    apply_user_action(&api, &principal, UserAction::ChangeAccount(change)).await?;
    Ok(Json(rest::Empty {}))
}

/// Resets a user's password.
pub(crate) async fn reset_password(
    State(api): State<Arc<Api>>,
    principal: Principal,
    request: Parts,
    Path(name): Path<String>,
    Json(body): Json<rest::PasswordReset>,
) -> Result<Json<rest::PasswordLink>, ApiError> {
    let (login, link) = initial_login_method(&api, &request, &name, body.password).await?;
    let action = format!("reset the password of user {name}");
    report_sensitive_request(&api, &principal, &request, &action).await?;

    let change = AccountChange::SetLogin {
        user: name.into(),
        credential: None,
        login,
    };
    apply_user_action(&api, &principal, UserAction::ChangeAccount(change)).await?;
    Ok(Json(link))
}

/// Lists the tokens that the caller can revoke.
pub(crate) async fn tokens(
    State(api): State<Arc<Api>>,
    principal: Principal,
    UrlQuery(consistency): UrlQuery<Consistency>,
) -> Result<Json<rest::Tokens>, ApiError> {
    consistency.wait(&api).await?;
    let is_admin = principal.can_manage_users();

    let mut tokens = Vec::new();
    api.view.read(&mut |state| {
        let users = state
            .users()
            .filter(|(name, _)| is_admin || principal.user().is_ok_and(|caller| caller == *name));
        tokens.extend(users.flat_map(|(user, account)| {
            // A token's effective access is limited to what both the token and its user allow.
            account.tokens.iter().map(move |(name, token)| rest::Token {
                user: user.to_string(),
                name: name.to_string(),
                role: to_rest::role(account.access.intersect(&token.access).role),
                scope: account.access.intersect(&token.access).scope.to_string(),
                created_at: rfc3339(token.created_at),
                expires_at: rfc3339(token.expires_at),
                last_used_at: token.last_used_at.map(rfc3339),
            })
        }));
    });
    Ok(Json(rest::Tokens { tokens }))
}

/// Creates a token, which never has more permissions than its user. Only an admin with unrestricted
/// scope can create a token for another user.
pub(crate) async fn add_token(
    State(api): State<Arc<Api>>,
    principal: Principal,
    request: Parts,
    Json(body): Json<rest::NewToken>,
) -> Result<Json<rest::TokenAdded>, ApiError> {
    let rest::NewToken {
        name,
        user,
        role,
        scope,
        expires_in,
    } = body;
    check_name(&name)?;
    let user = match user {
        Some(user) => user,
        None => principal.user()?.to_string(),
    };
    check_owner(&principal, &user)?;

    let role = role.map_or(Ok(ClientRole::Viewer), |role| parse_role(&role))?;
    let access = Access {
        role,
        scope: check_scope(scope)?,
    };

    let now = api.view.now();
    let hint = "expected a duration such as 12h or 90days, up to one year";
    let lifetime = query::parse_duration(
        "expires_in",
        expires_in.as_deref(),
        TOKEN_LIFETIME_DEFAULT,
        TOKEN_LIFETIME_MAX,
        hint,
    )?;
    let expires_at = now.plus(lifetime);

    let action = format!("create API token {user}/{name} ({access})");
    report_sensitive_request(&api, &principal, &request, &action).await?;

    let (secret, hash) = new_secret(&user);
    let token = ApiToken {
        hash,
        access,
        created_at: now,
        expires_at,
        last_used_at: None,
    };
    let change = AccountChange::AddToken {
        user: user.into(),
        name: name.into(),
        token,
    };
    apply_user_action(&api, &principal, UserAction::ChangeAccount(change)).await?;
    Ok(Json(rest::TokenAdded {
        token: secret,
        expires_at: rfc3339(expires_at),
    }))
}

/// Revokes a token cluster-wide.
pub(crate) async fn remove_token(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Path((user, name)): Path<(String, String)>,
) -> Result<Json<rest::Empty>, ApiError> {
    check_owner(&principal, &user)?;
    let change = AccountChange::RemoveToken {
        user: user.into(),
        name: name.into(),
    };
    apply_user_action(&api, &principal, UserAction::ChangeAccount(change)).await?;
    Ok(Json(rest::Empty {}))
}

/// Hashes the password or, if there is none, creates a one-time link.
async fn initial_login_method(
    api: &Api,
    request: &Parts,
    name: &str,
    password: Option<rest::Secret>,
) -> Result<(LoginMethod, rest::PasswordLink), ApiError> {
    if let Some(password) = password {
        let address = api.auth.client_address(request);
        let hash = api.auth.passwords.hash(address, password).await?;
        return Ok((LoginMethod::Password(hash), rest::PasswordLink::default()));
    }
    Ok(new_link(name, api.view.now()))
}

fn describe(name: &str, user: &User, now: UnixMillis) -> rest::User {
    rest::User {
        name: name.to_owned(),
        role: to_rest::role(user.access.role),
        scope: user.access.scope.to_string(),
        disabled: user.is_disabled,
        login: to_rest::login_method(&user.login),
        oidc: user.oidc().map(|identity| rest::OidcIdentity {
            issuer: identity.issuer.to_string(),
            subject: identity.subject.to_string(),
            name: identity.name.to_string(),
        }),
        created_at: rfc3339(user.created_at),
        last_used_at: user.last_used_at.map(rfc3339),
        sessions: user.session_count(now),
        tokens: user.tokens.len(),
    }
}

fn check_name(name: &str) -> Result<(), ApiError> {
    let hint = "use 1 to 64 letters, digits and . _ - + @";
    if is_valid_name(name) {
        Ok(())
    } else {
        Err(ApiError::invalid_parameter(
            "name",
            format!("invalid name `{name}`"),
            hint,
        ))
    }
}

/// Prevents users from changing their own account, so the last admin can't accidentally lock
/// everyone out.
fn check_not_self(principal: &Principal, name: &str) -> Result<(), ApiError> {
    if principal.user().is_ok_and(|caller| **caller == *name) {
        let message = "you cannot delete, disable or change your own account".to_owned();
        return Err(ApiError::Rejected {
            message,
            hint: "ask another admin or use an admin certificate".to_owned(),
        });
    }
    Ok(())
}

fn check_owner(principal: &Principal, user: &str) -> Result<(), ApiError> {
    if principal.can_manage_users() || principal.user().is_ok_and(|caller| **caller == *user) {
        return Ok(());
    }
    let hint = "run `tiercelctl token list` to see your tokens; only admins can manage other users' \
         tokens";
    Err(ApiError::NotFound {
        message: format!("you cannot access tokens owned by {user}"),
        hint,
    })
}

fn unknown_user(name: &str) -> ApiError {
    ApiError::NotFound {
        message: format!("unknown user {name}"),
        hint: "run `tiercelctl user list` to see all users",
    }
}

fn parse_role(role: &rest::Role) -> Result<ClientRole, ApiError> {
    role.as_str().parse().map_err(|error| {
        ApiError::invalid_parameter(
            "role",
            error,
            "expected viewer, analyst, responder or admin",
        )
    })
}

fn check_scope(text: String) -> Result<Text, ApiError> {
    let text = bounded_text("scope", text)?;
    parse_scope(&text).map_err(|error| {
        let hint = "use a condition such as k8s.ns.name = shop";
        ApiError::invalid_parameter("scope", error.message, hint)
    })?;
    Ok(text.into())
}
