//! Users, sessions and API tokens.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cluster::AuthorKind;
use crate::common::Secret;
use crate::string_enum::string_enum;

string_enum! {
    /// The access level of a user or token. From lowest to highest, the roles are `viewer`,
    /// `analyst`, `responder` and `admin`. Each role includes the permissions of the lower roles.
    pub enum Role {
        Viewer = "viewer",
        Analyst = "analyst",
        Responder = "responder",
        Admin = "admin",
    }
}

/// Available login methods other than a password.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LoginOptions {
    /// Name of the OpenID Connect provider, if one is configured. The login flow starts at
    /// `GET /api/v1/login/oidc`.
    pub oidc: Option<String>,
}

/// Logs in with a password.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Login {
    /// The username.
    pub name: String,
    /// The user's current password.
    pub password: Secret,
    /// A new password to set. Required after a `password_change_required` error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub new_password: Option<Secret>,
}

/// The caller's identity and permissions.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Session {
    /// How the caller was authenticated. Only a `user` can change a password or create tokens.
    pub kind: AuthorKind,
    /// The username or certificate name. For a user's API token, this is `USER/TOKEN`. For a token
    /// configured in `api.tokens`, it is the configured name.
    pub name: String,
    /// For single sign-on, the name reported by the provider, which may not be unique. Otherwise,
    /// the same as `name`.
    pub display_name: String,
    /// The caller's role.
    pub role: Role,
    /// Permissions, such as `read` or `silence`.
    pub permissions: Vec<String>,
    /// A condition that limits which alerts the caller can see. Empty if unrestricted.
    pub scope: String,
}

/// Changes the current user's password and revokes their other sessions.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PasswordChange {
    /// The current password.
    pub current_password: Secret,
    /// The new password, at least 12 characters.
    pub password: Secret,
}

/// Sets a password using a one-time link, then logs in.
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
    /// Unique, immutable username. For single sign-on, this is the name that the provider reported
    /// at first login plus a suffix, such as `ada~5f0c2b1e`.
    pub name: String,
    /// The user's role.
    pub role: Role,
    /// A condition that limits which alerts the user can see. Empty if unrestricted.
    pub scope: String,
    /// Whether the user is disabled. Disabled users can't log in, and their tokens are rejected.
    pub disabled: bool,
    /// How the user logs in.
    pub login: LoginMethod,
    /// The user's OpenID Connect identity, if `login` is `oidc`.
    pub oidc: Option<OidcIdentity>,
    /// When the user was created.
    pub created_at: String,
    /// When any of the user's sessions or tokens was last used. May lag by up to 10 minutes.
    pub last_used_at: Option<String>,
    /// Number of sessions the user has.
    pub sessions: usize,
    /// Number of API tokens the user owns.
    pub tokens: usize,
}

string_enum! {
    /// How a user logs in. `link` means that the user hasn't set a password yet. `none` means that
    /// the user can only authenticate with tokens.
    pub enum LoginMethod {
        Password = "password",
        Link = "link",
        Oidc = "oidc",
        None = "none",
    }
}

/// An identity from an OpenID Connect provider.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct OidcIdentity {
    /// The provider's issuer URL.
    pub issuer: String,
    /// The `sub` claim, which identifies the user within the provider.
    pub subject: String,
    /// The user's name as of their last login. Not necessarily unique.
    pub name: String,
}

/// A new user.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewUser {
    /// The username. May contain letters, digits and `. _ - + @`.
    pub name: String,
    /// The user's role.
    pub role: Role,
    /// A condition that limits which alerts the user can see. Leave empty to allow all alerts.
    #[serde(default)]
    pub scope: String,
    /// The initial password. If omitted, the response contains a one-time link to set one.
    pub password: Option<Secret>,
}

/// Updates a user and revokes all of their sessions. Omitted fields are left unchanged.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UserChange {
    /// The user's new role.
    pub role: Option<Role>,
    /// A condition that limits which alerts the user can see. An empty string allows all alerts.
    pub scope: Option<String>,
    /// Whether to block the user from logging in.
    pub disabled: Option<bool>,
}

/// Resets a user's password and revokes all of their sessions.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PasswordReset {
    /// The new password. If omitted, the response contains a one-time link to set one.
    pub password: Option<Secret>,
}

/// A one-time link for setting a password.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PasswordLink {
    /// The link, as a path relative to the web UI's URL. Absent if the request included a password.
    pub link: Option<Secret>,
    /// When the link expires.
    pub expires_at: Option<String>,
}

/// A list of API tokens. Admins see all tokens; other users see only their own.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Tokens {
    /// The tokens, sorted by user and name.
    pub tokens: Vec<Token>,
}

/// An API token. It loses any permissions that its owner loses, but never gains new ones.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Token {
    /// Name of the user who owns the token.
    pub user: String,
    /// The token's name, unique per user.
    pub name: String,
    /// The token's role.
    pub role: Role,
    /// A condition that limits which alerts the token can access. The condition incorporates the
    /// owner's scope. Empty if unrestricted.
    pub scope: String,
    /// When the token was created.
    pub created_at: String,
    /// When the token expires.
    pub expires_at: String,
    /// When the token was last used. May lag by up to 10 minutes.
    pub last_used_at: Option<String>,
}

/// A new API token.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewToken {
    /// The token's name. May contain letters, digits and `. _ - + @`.
    pub name: String,
    /// The user who will own the token. Defaults to the caller. Only admins can create tokens for
    /// other users.
    pub user: Option<String>,
    /// The token's role, which can't exceed its owner's. Default: `viewer`.
    pub role: Option<Role>,
    /// A condition that limits which alerts the token can access. Leave empty to inherit the
    /// owner's scope.
    #[serde(default)]
    pub scope: String,
    /// Time until the token expires, at most `1year`. Default: `90days`.
    pub expires_in: Option<String>,
}

/// A newly created token.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TokenAdded {
    /// The token, which is shown only once.
    pub token: Secret,
    /// When the token expires.
    pub expires_at: String,
}
