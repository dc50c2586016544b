//! Users, sessions and tokens. Passwords and secrets are stored only as hashes.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use tiercel_alert::Text;
use tiercel_tls::ClientRole;

use super::{Change, UnixMillis, UserActionError};

/// The number of users is limited because every member keeps all users and their sessions in
/// memory.
const USERS_MAX: usize = 10_000;
/// Each browser and CLI login uses one session. At the limit, the least recently used session is
/// evicted.
const SESSIONS_PER_USER_MAX: usize = 20;
const TOKENS_PER_USER_MAX: usize = 50;
/// When a user's scope changes, the old scope is added to the scope condition of each of their
/// tokens. A token is revoked if its condition exceeds this size.
const TOKEN_SCOPE_BYTES_MAX: usize = 4096;

/// In practice, this timeout makes users log in once a day.
const SESSION_IDLE_TIMEOUT_MS: u64 = 12 * 3_600_000;
/// The maximum session lifetime, regardless of activity.
const SESSION_AGE_MAX_MS: u64 = 7 * 24 * 3_600_000;

/// The minimum interval between updates to a session's or token's last-used time, since each update
/// costs a Raft log entry.
const RECORD_USE_INTERVAL_MS: u64 = 600_000;

/// The SHA-256 hash of a secret. Secrets are random, so the hash can't be brute-forced.
pub type SecretHash = [u8; 32];

/// A password hash in PHC format. It's redacted from logs because weak passwords could be cracked.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PasswordHash(pub Text);

impl fmt::Debug for PasswordHash {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("PasswordHash(..)")
    }
}

/// The permissions of a user or token.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Access {
    pub role: ClientRole,
    /// The condition that alerts must match to be visible. Empty means all alerts.
    pub scope: Text,
}

impl Access {
    /// Returns the lower of the two roles and the intersection of the scopes.
    pub fn intersect(&self, other: &Self) -> Self {
        let scope = match (&*self.scope, &*other.scope) {
            (scope, "") | ("", scope) => scope.into(),
            (left, right) => format!("({left}) and ({right})").into(),
        };
        Self {
            role: self.role.min(other.role),
            scope,
        }
    }
}

impl fmt::Display for Access {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scope = if self.scope.is_empty() {
            "all alerts"
        } else {
            &*self.scope
        };
        write!(formatter, "{}: {scope}", self.role)
    }
}

/// How a user logs in.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum LoginMethod {
    /// The user can't log in, but their tokens still work.
    None,
    Password(PasswordHash),
    /// A one-time link for setting a password.
    Link {
        /// Hash of the secret in the link.
        hash: SecretHash,
        /// When the link expires.
        expires_at: UnixMillis,
    },
    /// Single sign-on through the OpenID Connect provider.
    Oidc(OidcIdentity),
}

/// A user at an OpenID Connect provider, uniquely identified by issuer and subject.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OidcIdentity {
    pub issuer: Text,
    pub subject: Text,
    /// The name as of the last login. For display only, because it may be user-controlled.
    pub name: Text,
}

impl fmt::Display for OidcIdentity {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "subject {:?} from {} with name {:?}",
            &*self.subject, self.issuer, &*self.name
        )
    }
}

impl LoginMethod {
    /// Returns the name used in the REST API.
    pub fn name(&self) -> &'static str {
        self.into()
    }
}

/// A person or program that uses the API.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    /// The user's role and scope.
    pub access: Access,
    /// How the user logs in.
    pub login: LoginMethod,
    /// Whether the user's logins and tokens are rejected.
    pub is_disabled: bool,
    /// When the user was added.
    pub created_at: UnixMillis,
    /// The last recorded use of any session or token.
    pub last_used_at: Option<UnixMillis>,
    /// Tokens by name.
    pub tokens: BTreeMap<Text, ApiToken>,
    sessions: BTreeMap<SecretHash, Session>,
}

/// A token for programmatic access.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiToken {
    pub hash: SecretHash,
    /// The requested access, intersected with all of the user's past permissions. The user's
    /// current permissions are applied on each use.
    pub access: Access,
    pub created_at: UnixMillis,
    /// When the token expires.
    pub expires_at: UnixMillis,
    /// The last recorded use.
    pub last_used_at: Option<UnixMillis>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Session {
    created_at: UnixMillis,
    last_used_at: UnixMillis,
}

impl Session {
    fn expires_at(&self) -> UnixMillis {
        self.last_used_at
            .plus_ms(SESSION_IDLE_TIMEOUT_MS)
            .min(self.created_at.plus_ms(SESSION_AGE_MAX_MS))
    }
}

/// A valid session or token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Authenticated {
    /// `None` for a session.
    pub token_name: Option<Text>,
    /// The effective permissions.
    pub access: Access,
    /// Whether this use should be recorded with [`AccountChange::Use`].
    pub should_record_use: bool,
}

impl User {
    fn new(access: Access, login: LoginMethod, now: UnixMillis) -> Self {
        Self {
            access,
            login,
            is_disabled: false,
            created_at: now,
            last_used_at: None,
            tokens: BTreeMap::new(),
            sessions: BTreeMap::new(),
        }
    }

    pub fn oidc(&self) -> Option<&OidcIdentity> {
        if let LoginMethod::Oidc(identity) = &self.login {
            Some(identity)
        } else {
            None
        }
    }

    /// Returns whether this account belongs to the given OIDC identity.
    pub fn has_identity(&self, identity: &OidcIdentity) -> bool {
        self.oidc()
            .is_some_and(|own| own.issuer == identity.issuer && own.subject == identity.subject)
    }

    /// Returns the number of unexpired sessions.
    pub fn session_count(&self, now: UnixMillis) -> usize {
        self.sessions
            .values()
            .filter(|session| now < session.expires_at())
            .count()
    }

    /// Looks up the session or token with this secret hash. Returns `None` if it's unknown or
    /// expired, or if the user is disabled.
    pub fn authenticate(&self, secret_hash: &SecretHash, now: UnixMillis) -> Option<Authenticated> {
        if self.is_disabled {
            return None;
        }

        if let Some(session) = self.sessions.get(secret_hash)
            && now < session.expires_at()
        {
            return Some(Authenticated {
                token_name: None,
                access: self.access.clone(),
                should_record_use: should_record_use(Some(session.last_used_at), now),
            });
        }

        let (name, token) = self
            .tokens
            .iter()
            .find(|(_, token)| token.hash == *secret_hash && now < token.expires_at)?;
        Some(Authenticated {
            token_name: Some(name.clone()),
            access: self.access.intersect(&token.access),
            should_record_use: should_record_use(token.last_used_at, now),
        })
    }

    /// Changes the permissions and ends all sessions. Tokens never gain permissions.
    fn set_access(&mut self, access: Access) {
        self.sessions.clear();

        // Cap each token at the user's old permissions. If the scope is unchanged, there's no need
        // to copy it, because the user's scope always applies to the token.
        let scope = if access.scope == self.access.scope {
            "".into()
        } else {
            self.access.scope.clone()
        };
        let previous = Access {
            role: self.access.role,
            scope,
        };
        for token in self.tokens.values_mut() {
            token.access = previous.intersect(&token.access);
        }
        self.tokens
            .retain(|_, token| token.access.scope.len() <= TOKEN_SCOPE_BYTES_MAX);

        self.access = access;
    }

    fn can_log_in(&self, now: UnixMillis) -> bool {
        match &self.login {
            LoginMethod::Password(_) | LoginMethod::Oidc(_) => true,
            LoginMethod::Link { expires_at, .. } => now < *expires_at,
            LoginMethod::None => false,
        }
    }

    /// Adds an API token, whose role must not exceed the user's. Expired tokens are removed first
    /// to free up their names and slots.
    fn add_token(
        &mut self,
        name: Text,
        token: ApiToken,
        now: UnixMillis,
    ) -> Result<(), UserActionError> {
        if token.access.role > self.access.role {
            return Err(UserActionError::ExceedsRole);
        }

        self.tokens.retain(|_, token| now < token.expires_at);
        if self.tokens.contains_key(&name) {
            return Err(UserActionError::Exists);
        }
        if self.tokens.len() >= TOKENS_PER_USER_MAX {
            return Err(UserActionError::TooMany);
        }

        let token = ApiToken {
            created_at: now,
            last_used_at: None,
            ..token
        };
        self.tokens.insert(name, token);
        Ok(())
    }

    fn add_session(&mut self, session_hash: SecretHash, now: UnixMillis) {
        self.sessions
            .retain(|_, session| now < session.expires_at());
        if self.sessions.len() >= SESSIONS_PER_USER_MAX {
            let oldest = self
                .sessions
                .iter()
                .min_by_key(|(_, session)| session.last_used_at)
                .map(|(hash, _)| *hash);
            if let Some(hash) = oldest {
                self.sessions.remove(&hash);
            }
        }

        self.sessions.insert(
            session_hash,
            Session {
                created_at: now,
                last_used_at: now,
            },
        );
        self.last_used_at = Some(now);
    }

    fn record_use(&mut self, secret_hash: &SecretHash, now: UnixMillis) {
        self.last_used_at = Some(now);
        if let Some(session) = self.sessions.get_mut(secret_hash) {
            session.last_used_at = now;
        }
        if let Some(token) = self
            .tokens
            .values_mut()
            .find(|token| token.hash == *secret_hash)
        {
            token.last_used_at = Some(now);
        }
    }
}

fn should_record_use(last_used_at: Option<UnixMillis>, now: UnixMillis) -> bool {
    last_used_at.is_none_or(|last| now.since_ms(last) >= RECORD_USE_INTERVAL_MS)
}

impl fmt::Display for User {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = if self.is_disabled { "disabled " } else { "" };
        write!(formatter, "{state}{}", self.access)
    }
}

/// A change to a user, session or token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccountChange {
    /// Adds the first user as an admin, or replaces that user's setup link if it has expired.
    /// Rejected if any user can already log in.
    AddFirstUser { user: Text, login: LoginMethod },
    AddUser {
        user: Text,
        access: Access,
        login: LoginMethod,
    },
    /// Changes a user's permissions and ends their sessions.
    UpdateUser {
        user: Text,
        access: Access,
        /// Whether the user's logins and tokens are rejected.
        is_disabled: bool,
    },
    /// Removes a user along with their sessions and tokens.
    RemoveUser { user: Text },
    /// Changes a user's login method and ends their sessions. Rejected for OIDC users.
    SetLogin {
        user: Text,
        /// The password or link that the user presented, or `None` for an admin reset. The change
        /// is rejected if the credential has since been replaced.
        credential: Option<LoginMethod>,
        login: LoginMethod,
    },
    /// Starts a session.
    LogIn {
        user: Text,
        /// The password or link that the user presented. The login is rejected if the credential
        /// has since been replaced.
        credential: LoginMethod,
        session_hash: SecretHash,
    },
    /// Ends one or all sessions.
    LogOut {
        user: Text,
        /// The session to end, or `None` for all sessions.
        session_hash: Option<SecretHash>,
    },
    /// Adds a token. Rejected if its role exceeds the user's.
    AddToken {
        user: Text,
        /// The token name.
        name: Text,
        token: ApiToken,
    },
    RemoveToken {
        user: Text,
        /// The token name.
        name: Text,
    },
    /// Records the use of a session or token.
    Use { user: Text, secret_hash: SecretHash },
    /// Starts a session for a user authenticated through OpenID Connect, creating or updating the
    /// user as needed.
    LogInWithOidc {
        user: Text,
        /// The login is rejected if `user` belongs to a different identity, or if this identity
        /// already has another account.
        identity: OidcIdentity,
        /// The permissions derived from the user's groups.
        access: Access,
        session_hash: SecretHash,
    },
}

/// All users by name.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Accounts(BTreeMap<Text, User>);

impl Accounts {
    pub(super) fn iter(&self) -> impl Iterator<Item = (&Text, &User)> {
        self.0.iter()
    }

    pub(super) fn get(&self, user: &str) -> Option<&User> {
        self.0.get(user)
    }

    /// Applies a change and returns its audit log entry, or `None` for [`AccountChange::Use`].
    pub(super) fn apply(
        &mut self,
        change: AccountChange,
        now: UnixMillis,
    ) -> Result<Option<Change>, UserActionError> {
        let change = match change {
            AccountChange::AddFirstUser { user, login } => {
                if self.0.values().any(|account| account.can_log_in(now)) {
                    return Err(UserActionError::Exists);
                }
                let access = Access {
                    role: ClientRole::Admin,
                    scope: Text::default(),
                };

                // The user may already exist with an expired setup link.
                self.0.remove(&user);
                self.add(user, User::new(access, login, now))?
            }
            AccountChange::AddUser {
                user,
                access,
                login,
            } => self.add(user, User::new(access, login, now))?,
            AccountChange::UpdateUser {
                user,
                access,
                is_disabled,
            } => {
                let account = self.user_mut(&user)?;
                let before = account.to_string();
                account.set_access(access);
                account.is_disabled = is_disabled;
                Change::new("update user", user, before, account)
            }
            AccountChange::RemoveUser { user } => {
                let removed = self.0.remove(&user).ok_or(UserActionError::NotFound)?;
                Change::new("delete user", user, removed, "")
            }
            AccountChange::SetLogin {
                user,
                credential,
                login,
            } => {
                let account = self.user_mut(&user)?;
                if account.oidc().is_some() {
                    return Err(UserActionError::UsesOidc);
                }
                let is_stale = credential
                    .is_some_and(|credential| credential != account.login || account.is_disabled);
                if is_stale {
                    return Err(UserActionError::Outdated);
                }
                let before = std::mem::replace(&mut account.login, login);
                account.sessions.clear();
                Change::new("change password", user, before.name(), account.login.name())
            }
            AccountChange::LogIn {
                user,
                credential,
                session_hash,
            } => {
                let account = self.user_mut(&user)?;
                if credential != account.login || account.is_disabled {
                    return Err(UserActionError::Outdated);
                }
                account.add_session(session_hash, now);
                Change::new("log in", user, "", "")
            }
            AccountChange::LogInWithOidc {
                user,
                identity,
                access,
                session_hash,
            } => {
                let account = self.log_in_with_oidc(&user, &identity, access, session_hash, now)?;
                Change::new(
                    "log in",
                    user,
                    "",
                    format_args!("{identity}; {}", account.access),
                )
            }
            AccountChange::LogOut { user, session_hash } => {
                let account = self.user_mut(&user)?;
                match session_hash {
                    Some(hash) => drop(account.sessions.remove(&hash)),
                    None => account.sessions.clear(),
                }
                Change::new("log out", user, "", "")
            }
            AccountChange::AddToken { user, name, token } => {
                let change = Change::new(
                    "create token",
                    format_args!("{user}/{name}"),
                    "",
                    &token.access,
                );
                self.user_mut(&user)?.add_token(name, token, now)?;
                change
            }
            AccountChange::RemoveToken { user, name } => {
                let removed = self
                    .user_mut(&user)?
                    .tokens
                    .remove(&name)
                    .ok_or(UserActionError::NotFound)?;
                Change::new(
                    "revoke token",
                    format_args!("{user}/{name}"),
                    removed.access,
                    "",
                )
            }
            AccountChange::Use { user, secret_hash } => {
                self.user_mut(&user)?.record_use(&secret_hash, now);
                return Ok(None);
            }
        };
        Ok(Some(change))
    }

    /// Ends all sessions. This is needed after restoring a backup, which may include the sessions
    /// of users who were later disabled.
    pub(super) fn end_sessions(&mut self) {
        self.0.values_mut().for_each(|user| user.sessions.clear());
    }

    /// Clamps the creation times, which tell a join token's creator from a newer namesake.
    pub(super) fn set_clock_back(&mut self, now: UnixMillis) {
        for user in self.0.values_mut() {
            user.created_at = user.created_at.min(now);
        }
    }

    fn add(&mut self, name: Text, user: User) -> Result<Change, UserActionError> {
        if self.0.contains_key(&name) {
            return Err(UserActionError::Exists);
        }
        if self.0.len() >= USERS_MAX {
            return Err(UserActionError::TooMany);
        }
        let change = Change::new("create user", &name, "", &user);
        self.0.insert(name, user);
        Ok(change)
    }

    /// Starts a session for an OIDC user. The first login creates the user, and every login updates
    /// their permissions and name.
    fn log_in_with_oidc(
        &mut self,
        user: &Text,
        identity: &OidcIdentity,
        access: Access,
        session_hash: SecretHash,
        now: UnixMillis,
    ) -> Result<&User, UserActionError> {
        // Allow only one account per identity. Two concurrent first logins may have picked
        // different names.
        let has_other_account = self
            .0
            .iter()
            .any(|(name, account)| account.has_identity(identity) && name != user);
        if has_other_account {
            return Err(UserActionError::Outdated);
        }

        let login = LoginMethod::Oidc(identity.clone());
        if !self.0.contains_key(user) {
            self.add(user.clone(), User::new(access.clone(), login.clone(), now))?;
        }

        let account = self.user_mut(user)?;

        // Don't let the provider take over someone else's account with the same name.
        if !account.has_identity(identity) || account.is_disabled {
            return Err(UserActionError::Outdated);
        }

        if account.access != access {
            account.set_access(access);
        }
        account.login = login;
        account.add_session(session_hash, now);
        Ok(account)
    }

    fn user_mut(&mut self, name: &str) -> Result<&mut User, UserActionError> {
        self.0.get_mut(name).ok_or(UserActionError::NotFound)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: UnixMillis = UnixMillis(1_000_000_000);
    const SECRET_HASH: SecretHash = [1; 32];

    fn password(text: &str) -> LoginMethod {
        LoginMethod::Password(PasswordHash(text.into()))
    }

    /// Creates the user `ada` with a session whose hash is `SECRET_HASH` and an API token whose
    /// hash is `[2; 32]`. Both the user and the token are scoped.
    fn accounts() -> Accounts {
        let mut accounts = Accounts::default();
        let user = Text::from("ada");
        let access = |role, scope: &str| Access {
            role,
            scope: scope.into(),
        };
        let token = ApiToken {
            hash: [2; 32],
            access: access(ClientRole::Analyst, "hostname = web-1"),
            created_at: NOW,
            expires_at: NOW.plus_ms(1_000),
            last_used_at: None,
        };
        let changes = [
            AccountChange::AddUser {
                user: user.clone(),
                access: access(
                    ClientRole::Analyst,
                    "k8s.ns.name = shop or k8s.ns.name = pay",
                ),
                login: password("first"),
            },
            AccountChange::LogIn {
                user: user.clone(),
                credential: password("first"),
                session_hash: SECRET_HASH,
            },
            AccountChange::AddToken {
                user,
                name: "ci".into(),
                token,
            },
        ];
        for change in changes {
            accounts.apply(change, NOW).unwrap();
        }
        accounts
    }

    #[test]
    fn sessions_end_on_logout_or_account_change() {
        let user = Text::from("ada");
        let access = Access::default();

        // Each of these changes ends the session but leaves the token valid.
        let token_hash = [2; 32];
        for change in [
            AccountChange::UpdateUser {
                user: user.clone(),
                access,
                is_disabled: false,
            },
            AccountChange::SetLogin {
                user: user.clone(),
                credential: None,
                login: password("second"),
            },
            AccountChange::LogOut {
                user: user.clone(),
                session_hash: Some(SECRET_HASH),
            },
            AccountChange::LogOut {
                user: user.clone(),
                session_hash: None,
            },
        ] {
            let mut accounts = accounts();
            assert!(
                accounts
                    .get("ada")
                    .unwrap()
                    .authenticate(&SECRET_HASH, NOW)
                    .is_some()
            );
            accounts.apply(change.clone(), NOW).unwrap();
            let user = accounts.get("ada").unwrap();
            assert_eq!(user.authenticate(&SECRET_HASH, NOW), None, "{change:?}");
            assert!(
                user.authenticate(&token_hash, NOW).is_some(),
                "the token should still be valid after {change:?}"
            );
        }

        // Disabling the user also invalidates the token.
        let mut accounts = accounts();
        let disable = AccountChange::UpdateUser {
            user,
            access: Access::default(),
            is_disabled: true,
        };
        accounts.apply(disable, NOW).unwrap();
        assert_eq!(
            accounts.get("ada").unwrap().authenticate(&token_hash, NOW),
            None
        );
    }

    #[test]
    fn session_expires_when_idle_or_after_a_week() {
        let mut accounts = accounts();
        let is_valid = |accounts: &Accounts, at| {
            accounts
                .get("ada")
                .unwrap()
                .authenticate(&SECRET_HASH, at)
                .is_some()
        };

        // An idle session times out.
        assert!(!is_valid(&accounts, NOW.plus_ms(SESSION_IDLE_TIMEOUT_MS)));

        // An active session lasts until its maximum age.
        let mut now = NOW;
        while now.since_ms(NOW) < SESSION_AGE_MAX_MS {
            assert!(is_valid(&accounts, now));
            accounts
                .apply(
                    AccountChange::Use {
                        user: "ada".into(),
                        secret_hash: SECRET_HASH,
                    },
                    now,
                )
                .unwrap();
            now = now.plus_ms(SESSION_IDLE_TIMEOUT_MS / 2);
        }
        assert!(!is_valid(&accounts, now));
    }

    #[test]
    fn token_is_limited_by_user_permissions() {
        let user = accounts().get("ada").unwrap().clone();
        let token = user.authenticate(&[2; 32], NOW).unwrap();
        assert_eq!(token.access.role, ClientRole::Analyst);
        assert_eq!(
            &*token.access.scope,
            "(k8s.ns.name = shop or k8s.ns.name = pay) and (hostname = web-1)"
        );
        assert_eq!(
            user.authenticate(&[2; 32], NOW.plus_ms(1_000)),
            None,
            "expired"
        );
    }

    #[test]
    fn token_never_gains_permissions() {
        let mut accounts = accounts();

        let token_hash = [2; 32];
        let mut token_access_after = |role, scope: &str| {
            let access = Access {
                role,
                scope: scope.into(),
            };
            accounts
                .apply(
                    AccountChange::UpdateUser {
                        user: "ada".into(),
                        access,
                        is_disabled: false,
                    },
                    NOW,
                )
                .unwrap();
            accounts
                .get("ada")
                .unwrap()
                .authenticate(&token_hash, NOW)
                .map(|token| token.access.to_string())
        };

        // When the user becomes an unscoped admin, the token keeps its original role and is still
        // limited by both its own scope and the user's old one.
        let original_scope = "(k8s.ns.name = shop or k8s.ns.name = pay) and (hostname = web-1)";
        assert_eq!(
            token_access_after(ClientRole::Admin, "").unwrap(),
            format!("analyst: {original_scope}")
        );

        // The token loses permissions when its user does, and never regains them.
        for (role, scope) in [
            (ClientRole::Viewer, "rule = a"),
            (ClientRole::Admin, "rule = a"),
            (ClientRole::Admin, ""),
        ] {
            assert_eq!(
                token_access_after(role, scope).unwrap(),
                format!("viewer: (rule = a) and ({original_scope})")
            );
        }

        // Each scope change lengthens the token's scope. After 200 or more changes, it exceeds the
        // size limit and the token is revoked.
        let revoked_after = (0..300).position(|number| {
            token_access_after(ClientRole::Admin, &format!("rule = {number}")).is_none()
        });
        assert!(revoked_after > Some(200), "{revoked_after:?}");
    }

    #[test]
    fn rejects_login_with_old_password() {
        let mut accounts = accounts();
        let change = AccountChange::SetLogin {
            user: "ada".into(),
            credential: None,
            login: password("second"),
        };
        accounts.apply(change, NOW).unwrap();
        let log_in = AccountChange::LogIn {
            user: "ada".into(),
            credential: password("first"),
            session_hash: SECRET_HASH,
        };
        assert_eq!(accounts.apply(log_in, NOW), Err(UserActionError::Outdated));
    }

    #[test]
    fn issuer_and_subject_have_exactly_one_account() {
        let mut accounts = accounts();
        let mut log_in = |user: &str, issuer: &str, subject: &str| {
            let identity = OidcIdentity {
                issuer: issuer.into(),
                subject: subject.into(),
                name: "ada".into(),
            };
            let access = Access::default();
            accounts
                .apply(
                    AccountChange::LogInWithOidc {
                        user: user.into(),
                        identity,
                        access,
                        session_hash: SECRET_HASH,
                    },
                    NOW,
                )
                .is_ok()
        };

        // The account `ada` already exists and has a password.
        assert!(
            !log_in("ada", "one", "1"),
            "the provider must not take over an existing account"
        );

        // The first login creates an account, which only the same issuer and subject can use.
        assert!(log_in("ada~1", "one", "1") && log_in("ada~1", "one", "1"));
        assert!(!log_in("ada~1", "one", "2") && !log_in("ada~1", "two", "1"));

        // The same identity can't create a second account, but the same subject from another issuer
        // can.
        assert!(
            !log_in("ada~2", "one", "1"),
            "concurrent first logins must not create two accounts"
        );
        assert!(log_in("ada~2", "two", "1"));
    }

    #[test]
    fn adds_first_user_only_if_no_user_can_log_in() {
        let add = |expires_at| AccountChange::AddFirstUser {
            user: "admin".into(),
            login: LoginMethod::Link {
                hash: SECRET_HASH,
                expires_at,
            },
        };
        let mut accounts = Accounts::default();
        accounts.apply(add(NOW.plus_ms(1)), NOW).unwrap();
        assert_eq!(
            accounts.apply(add(NOW.plus_ms(9)), NOW),
            Err(UserActionError::Exists)
        );
        accounts.apply(add(NOW.plus_ms(9)), NOW.plus_ms(1)).unwrap();
        assert_eq!(accounts.iter().count(), 1);
    }

    #[test]
    fn session_count_is_limited() {
        let mut user = accounts().get("ada").unwrap().clone();
        for number in 0..=u8::try_from(SESSIONS_PER_USER_MAX).unwrap() {
            user.add_session([number; 32], NOW.plus_ms(u64::from(number)));
        }
        assert_eq!(user.session_count(NOW), SESSIONS_PER_USER_MAX);
        assert!(
            user.authenticate(&[0; 32], NOW).is_none(),
            "the oldest session should be evicted"
        );
    }
}
