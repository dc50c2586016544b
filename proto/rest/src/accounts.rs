//! Users, their sessions and tokens.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cluster::AuthorKind;
use crate::common::Secret;
use crate::string_enum::string_enum;

string_enum! {
    /// Permissions of a user or token. Each role includes the previous ones.
    pub enum Role {
        Viewer = "viewer",
        Analyst = "analyst",
        Responder = "responder",
        Admin = "admin",
    }
}

/// The ways to log in, apart from a password.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LoginOptions {
    /// Name of the OpenID Connect provider, if one is configured. Its login starts at
    /// `GET /api/v1/login/oidc`.
    pub oidc: Option<String>,
}

/// Logs in with a password.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Login {
    /// Name of the user.
    pub name: String,
    /// Current password of the user.
    pub password: Secret,
    /// Replaces the password. Required after the error `password_change_required`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub new_password: Option<Secret>,
}

/// The sender of a request, and what the sender may do.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Session {
    /// How the sender was identified. Only a `user` can change a password and create tokens.
    pub kind: AuthorKind,
    /// Name of the user, or the name in the certificate. For a token it is `USER/TOKEN`, or the
    /// name in `api.tokens`.
    pub name: String,
    /// After single sign-on, the name at the provider, which is not unique. Otherwise the same as
    /// `name`.
    pub display_name: String,
    /// Role of the sender.
    pub role: Role,
    /// Permissions, such as `read` or `silence`.
    pub permissions: Vec<String>,
    /// A condition that limits which alerts the sender sees. Empty if the sender sees all alerts.
    pub scope: String,
}

/// Changes the password of the user who is logged in. All other sessions of that user end.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PasswordChange {
    /// The current password.
    pub current_password: Secret,
    /// The new password, at least 12 characters.
    pub password: Secret,
}

/// Sets a password with a one-time link, and logs in.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LinkLogin {
    /// The part of the link after `#link=`.
    pub link: Secret,
    /// The new password, at least 12 characters.
    pub password: Secret,
}

/// All users.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Users {
    /// The users, sorted by name.
    pub users: Vec<User>,
}

/// A user.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct User {
    /// Unique name, which never changes. For single sign-on, it is the name that the provider had
    /// at the first login, with a suffix: `ada~5f0c2b1e`.
    pub name: String,
    /// Role of the user.
    pub role: Role,
    /// A condition that limits which alerts the user sees. Empty if the user sees all alerts.
    pub scope: String,
    /// Whether the user is disabled: logins and the tokens of the user are then rejected.
    pub disabled: bool,
    /// How the user logs in.
    pub login: LoginMethod,
    /// The person at the provider, if `login` is `oidc`.
    pub oidc: Option<OidcIdentity>,
    /// When the user was created.
    pub created_at: String,
    /// When a session or token of the user was last used. The time can lag by up to 10 minutes.
    pub last_used_at: Option<String>,
    /// Number of sessions of the user.
    pub sessions: usize,
    /// Number of API tokens of the user.
    pub tokens: usize,
}

string_enum! {
    /// How a user logs in. With `link`, the user has yet to set a password. With `none`, only the
    /// tokens of the user are valid.
    pub enum LoginMethod {
        Password = "password",
        Link = "link",
        Oidc = "oidc",
        None = "none",
    }
}

/// A person at an OpenID Connect provider.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct OidcIdentity {
    /// URL of the provider.
    pub issuer: String,
    /// Claim `sub`, which identifies the person at this provider.
    pub subject: String,
    /// Name of the person at the latest login. Several people can have the same name.
    pub name: String,
}

/// A new user.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewUser {
    /// Name of the user: letters, digits and `. _ - + @`.
    pub name: String,
    /// Role of the user.
    pub role: Role,
    /// A condition that limits which alerts the user sees. Empty for all alerts.
    #[serde(default)]
    pub scope: String,
    /// First password of the user. Without it, the response contains a one-time link to set one.
    pub password: Option<Secret>,
}

/// Changes a user. Missing keys stay as they are. All sessions of the user end.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UserChange {
    /// New role of the user.
    pub role: Option<Role>,
    /// A condition that limits which alerts the user sees. Empty for all alerts.
    pub scope: Option<String>,
    /// Whether the user cannot log in.
    pub disabled: Option<bool>,
}

/// Removes the password of a user and ends all sessions of that user.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PasswordReset {
    /// The new password. Without it, the response contains a one-time link to set one.
    pub password: Option<Secret>,
}

/// A one-time link with which a user sets a password.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PasswordLink {
    /// The link, as a path below the URL of the web UI. Absent if the request has set the password.
    pub link: Option<Secret>,
    /// When the link expires.
    pub expires_at: Option<String>,
}

/// API tokens. Admins get all tokens, and other users get their own.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Tokens {
    /// The tokens, sorted by user and name.
    pub tokens: Vec<Token>,
}

/// An API token. It loses the permissions that its user loses, and never gains any.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Token {
    /// Name of the user who owns the token.
    pub user: String,
    /// Name of the token, unique among the tokens of its user.
    pub name: String,
    /// Role of the token.
    pub role: Role,
    /// A condition that limits which alerts the token sees, including the scope of its user. Empty
    /// if the token sees all alerts.
    pub scope: String,
    /// When the token was created.
    pub created_at: String,
    /// When the token expires.
    pub expires_at: String,
    /// When the token was last used. The time can lag by up to 10 minutes.
    pub last_used_at: Option<String>,
}

/// A new API token.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewToken {
    /// Name of the token: letters, digits and `. _ - + @`.
    pub name: String,
    /// The user who will own the token. Default: the sender. Only admins can create tokens for
    /// others.
    pub user: Option<String>,
    /// Role of the token, at most the role of its user. Default: `viewer`.
    pub role: Option<Role>,
    /// A condition that limits which alerts the token sees. Empty for all alerts that its user
    /// sees.
    #[serde(default)]
    pub scope: String,
    /// Time until the token expires, at most `1year`. Default: `90days`.
    pub expires_in: Option<String>,
}

/// Response to a new token.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TokenAdded {
    /// The token, which is shown only once.
    pub token: Secret,
    /// When the token expires.
    pub expires_at: String,
}
