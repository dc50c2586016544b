//! Users, their sessions and tokens.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cluster::AuthorKind;
use crate::string_enum::string_enum;

/// A password, a token or a one-time link. It is not shown in logs.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Secret(..)")
    }
}

string_enum! {
    /// Permissions of a user or token. Each role includes the previous ones.
    pub enum Role {
        Viewer = "viewer",
        Analyst = "analyst",
        Admin = "admin",
    }
}

/// Ways to log in.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LoginOptions {
    /// Name of the OpenID Connect provider, if one is configured. Its login starts at `GET /api/v1/login/oidc`.
    pub oidc: Option<String>,
}

/// Logs in with a password.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Login {
    /// Name of the user.
    pub name: String,
    /// Password.
    pub password: Secret,
    /// Replaces the password. Required after the error `password_change_required`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub new_password: Option<Secret>,
}

/// The sender of a request and what he may do.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Session {
    /// `user`, `certificate` or `token`. Only a `user` can change his password and create tokens.
    pub kind: AuthorKind,
    /// Name of the user or in the certificate; for tokens `USER/TOKEN`, or the name in `api.tokens`.
    pub name: String,
    /// Name at the provider after single sign-on, otherwise the same as `name`. It is not unique.
    pub display_name: String,
    /// `viewer`, `analyst` or `admin`.
    pub role: Role,
    /// Permissions, such as `read` or `silence`.
    pub permissions: Vec<String>,
    /// Condition that all visible alerts match; empty for all alerts.
    pub scope: String,
}

/// Changes the password of the user who is logged in. All his other sessions end.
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
    /// Sorted by name.
    pub users: Vec<User>,
}

/// A user.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct User {
    /// Unique name, which never changes. After single sign-on, the first name at the provider with a suffix: `ada~5f0c2b1e`.
    pub name: String,
    /// `viewer`, `analyst` or `admin`.
    pub role: Role,
    /// Condition that all alerts visible to the user match; empty for all alerts.
    pub scope: String,
    /// Whether the user cannot log in. His tokens are invalid, too.
    pub disabled: bool,
    /// How the user logs in: `password`, `link` (has to set a password), `oidc`, or `none` (only tokens).
    pub login: LoginMethod,
    /// The person at the provider, if `login` is `oidc`.
    pub oidc: Option<OidcIdentity>,
    /// Creation time.
    pub created_at: String,
    /// Latest use of a session or token, at most 10 minutes old.
    pub last_used_at: Option<String>,
    /// Number of sessions.
    pub sessions: usize,
    /// Number of tokens.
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
    /// Name at the latest login. It is not unique.
    pub name: String,
}

/// A new user.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewUser {
    /// Letters, digits and `. _ - + @`.
    pub name: String,
    /// `viewer`, `analyst` or `admin`.
    pub role: Role,
    /// Condition that all alerts visible to the user match; empty for all alerts.
    #[serde(default)]
    pub scope: String,
    /// First password. Default: the response contains a one-time link to set it.
    pub password: Option<Secret>,
}

/// Changes a user. Missing keys stay as they are. All sessions of the user end.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UserChange {
    /// `viewer`, `analyst` or `admin`.
    pub role: Option<Role>,
    /// Condition that all alerts visible to the user match; empty for all alerts.
    pub scope: Option<String>,
    /// Whether the user cannot log in.
    pub disabled: Option<bool>,
}

/// Removes the password of a user and ends all his sessions.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PasswordReset {
    /// The new password. Default: the response contains a one-time link to set it.
    pub password: Option<Secret>,
}

/// One-time link with which a user sets his password.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PasswordLink {
    /// Path below the URL of the web UI; `None` if the password was set.
    pub link: Option<Secret>,
    /// Expiration.
    pub expires_at: Option<String>,
}

/// Tokens: all for admins, the own ones for others.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Tokens {
    /// Sorted by user and name.
    pub tokens: Vec<Token>,
}

/// An API token. It loses the permissions that its user loses, and never gains any.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Token {
    /// User.
    pub user: String,
    /// Name, unique for each user.
    pub name: String,
    /// `viewer`, `analyst` or `admin`.
    pub role: Role,
    /// Condition that all alerts visible with the token match, including the scopes of its user; empty for all alerts.
    pub scope: String,
    /// Creation time.
    pub created_at: String,
    /// Expiration.
    pub expires_at: String,
    /// Latest use, at most 10 minutes old.
    pub last_used_at: Option<String>,
}

/// A new API token.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewToken {
    /// Letters, digits and `. _ - + @`.
    pub name: String,
    /// User. Default: the sender. Only admins can create tokens for others.
    pub user: Option<String>,
    /// `viewer`, `analyst` or `admin`, at most the role of the user. Default: `viewer`.
    pub role: Option<Role>,
    /// Condition that all alerts visible with the token match; empty for all alerts of the user.
    #[serde(default)]
    pub scope: String,
    /// Time until it expires, at most `1year`. Default: `90days`.
    pub expires_in: Option<String>,
}

/// Response to a new token.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TokenAdded {
    /// The token, which is shown only once.
    pub token: Secret,
    /// Expiration.
    pub expires_at: String,
}
