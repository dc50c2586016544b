//! Users with their sessions and tokens. Only hashes of passwords and secrets are stored.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use tiercel_alert::Text;
use tiercel_tls::ClientRole;

use super::{Change, UnixMillis, UserActionError};

/// Limit for users. Every member keeps them in memory, with all their sessions.
const USERS_MAX: usize = 10_000;
/// Limit for the sessions of a user: one for each browser and command line. Beyond it, the session
/// that has been unused for longest ends.
const SESSIONS_PER_USER_MAX: usize = 20;
/// Limit for the tokens of a user.
const TOKENS_PER_USER_MAX: usize = 50;
/// Limit for the scope of a token, which grows with each change of the scope of its user. Beyond
/// it, the token is revoked.
const TOKEN_SCOPE_BYTES_MAX: usize = 4096;

/// A session ends after this time without requests: the user logs in once a day.
const SESSION_IDLE_MS: u64 = 12 * 3_600_000;
/// A session ends after this time in any case.
const SESSION_AGE_MAX_MS: u64 = 7 * 24 * 3_600_000;

/// The use of a session or token is recorded at most this often, because each time needs an entry
/// in the Raft log.
const USE_INTERVAL_MS: u64 = 600_000;

/// SHA-256 of a random secret, from which the secret cannot be guessed.
pub type SecretHash = [u8; 32];

/// Hash of a password in PHC format. It is not shown in logs, because weak passwords can be guessed
/// from it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PasswordHash(pub Text);

impl fmt::Debug for PasswordHash {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("PasswordHash(..)")
    }
}

/// What a user or a token may do.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Access {
    pub role: ClientRole,
    /// Condition that all visible alerts match; empty for all alerts.
    pub scope: Text,
}

impl Access {
    /// Returns the access that both permit: the lower role, and the alerts in both scopes.
    pub fn and(&self, other: &Self) -> Self {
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
        let all = if self.scope.is_empty() {
            "all alerts"
        } else {
            &*self.scope
        };
        write!(formatter, "{}: {all}", self.role)
    }
}

/// How a user logs in.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum LoginMethod {
    /// The user cannot log in. Only the tokens of the user are valid.
    None,
    Password(PasswordHash),
    /// With a one-time link, to set a password.
    Link {
        /// Hash of the secret in the link.
        hash: SecretHash,
        /// Expiration.
        expires_at: UnixMillis,
    },
    /// With the OpenID Connect provider.
    Oidc(OidcIdentity),
}

/// A person at an OpenID Connect provider. Issuer and subject identify the account.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OidcIdentity {
    pub issuer: Text,
    pub subject: Text,
    /// The name at the latest login. It is only for display, because the person may be able to
    /// choose it.
    pub name: Text,
}

impl fmt::Display for OidcIdentity {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "subject {:?} of {} with name {:?}",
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
    /// Permissions.
    pub access: Access,
    /// How the user logs in.
    pub login: LoginMethod,
    /// Whether login and tokens are rejected.
    pub is_disabled: bool,
    /// When the user was added.
    pub created_at: UnixMillis,
    /// Latest recorded use of a session or token.
    pub last_used_at: Option<UnixMillis>,
    /// Tokens by name.
    pub tokens: BTreeMap<Text, ApiToken>,
    sessions: BTreeMap<SecretHash, Session>,
}

/// A token for programs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiToken {
    pub hash: SecretHash,
    /// The requested access, limited by all earlier permissions of the user. The current
    /// permissions limit it further when the token is used.
    pub access: Access,
    pub created_at: UnixMillis,
    /// Expiration.
    pub expires_at: UnixMillis,
    /// Latest recorded use.
    pub last_used_at: Option<UnixMillis>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Session {
    created_at: UnixMillis,
    last_used_at: UnixMillis,
}

impl Session {
    fn ends_at(&self) -> UnixMillis {
        self.last_used_at
            .plus_ms(SESSION_IDLE_MS)
            .min(self.created_at.plus_ms(SESSION_AGE_MAX_MS))
    }
}

/// A valid session or token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Authenticated {
    /// Name of the token; `None` for a session.
    pub token: Option<Text>,
    /// Permissions.
    pub access: Access,
    /// Whether this use should be recorded with [`AccountChange::Use`].
    pub is_use_due: bool,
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

    /// Whether this is the account of a person at a provider.
    pub fn is(&self, person: &OidcIdentity) -> bool {
        self.oidc()
            .is_some_and(|own| own.issuer == person.issuer && own.subject == person.subject)
    }

    /// Returns the number of sessions that have not ended.
    pub fn sessions_len(&self, now: UnixMillis) -> usize {
        self.sessions
            .values()
            .filter(|session| now < session.ends_at())
            .count()
    }

    /// Returns the permissions of the session or token with this secret.
    pub fn authenticate(&self, secret: &SecretHash, now: UnixMillis) -> Option<Authenticated> {
        if self.is_disabled {
            return None;
        }

        if let Some(session) = self.sessions.get(secret)
            && now < session.ends_at()
        {
            return Some(Authenticated {
                token: None,
                access: self.access.clone(),
                is_use_due: is_use_due(Some(session.last_used_at), now),
            });
        }

        let (name, token) = self
            .tokens
            .iter()
            .find(|(_, token)| token.hash == *secret && now < token.expires_at)?;
        Some(Authenticated {
            token: Some(name.clone()),
            access: self.access.and(&token.access),
            is_use_due: is_use_due(token.last_used_at, now),
        })
    }

    /// Changes the permissions and ends all sessions. Tokens never gain permissions.
    fn set_access(&mut self, access: Access) {
        self.sessions.clear();

        // Limit each token to the user's old permissions, so that it cannot gain any. An unchanged
        // scope need not be copied, because the user's scope applies to the token anyway.
        let scope = if access.scope == self.access.scope {
            "".into()
        } else {
            self.access.scope.clone()
        };
        let earlier = Access {
            role: self.access.role,
            scope,
        };
        for token in self.tokens.values_mut() {
            token.access = earlier.and(&token.access);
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

    /// Adds an API token, which must not have a higher role than this user. Expired tokens are
    /// removed first, so that they block neither a name nor room.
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

    fn add_session(&mut self, secret: SecretHash, now: UnixMillis) {
        self.sessions.retain(|_, session| now < session.ends_at());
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
            secret,
            Session {
                created_at: now,
                last_used_at: now,
            },
        );
        self.last_used_at = Some(now);
    }

    fn record_use(&mut self, secret: &SecretHash, now: UnixMillis) {
        self.last_used_at = Some(now);
        if let Some(session) = self.sessions.get_mut(secret) {
            session.last_used_at = now;
        }
        if let Some(token) = self.tokens.values_mut().find(|token| token.hash == *secret) {
            token.last_used_at = Some(now);
        }
    }
}

fn is_use_due(last_used_at: Option<UnixMillis>, now: UnixMillis) -> bool {
    last_used_at.is_none_or(|last| now.since_ms(last) >= USE_INTERVAL_MS)
}

impl fmt::Display for User {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = if self.is_disabled { "disabled " } else { "" };
        write!(formatter, "{state}{}", self.access)
    }
}

/// A change of a user, a session or a token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccountChange {
    /// Adds the first user as an admin, or replaces the expired link of that user. Rejected if
    /// anybody can log in.
    AddFirstUser { user: Text, login: LoginMethod },
    AddUser {
        user: Text,
        /// Permissions.
        access: Access,
        login: LoginMethod,
    },
    /// Changes what a user may do, and ends the sessions of the user.
    UpdateUser {
        user: Text,
        /// Permissions.
        access: Access,
        /// Whether login and tokens are rejected.
        is_disabled: bool,
    },
    /// Removes a user with all sessions and tokens.
    RemoveUser { user: Text },
    /// Changes how a user logs in, and ends the sessions of the user.
    SetLogin {
        user: Text,
        /// The password or link that the user has presented, or `None` if an admin resets the
        /// password. The change is rejected if the user has another login method by now.
        proved: Option<LoginMethod>,
        login: LoginMethod,
    },
    /// Starts a session.
    LogIn {
        user: Text,
        /// The password or link that the user has presented. The login is rejected if the user has
        /// another login method by now.
        proved: LoginMethod,
        session: SecretHash,
    },
    /// Ends one or all sessions.
    LogOut {
        user: Text,
        /// Hash of the secret of the session; `None` for all.
        session: Option<SecretHash>,
    },
    /// Adds a token. Rejected if its role is above that of the user.
    AddToken {
        user: Text,
        /// Name of the token.
        name: Text,
        token: ApiToken,
    },
    RemoveToken {
        user: Text,
        /// Name of the token.
        name: Text,
    },
    /// Records the use of a session or token.
    Use { user: Text, secret: SecretHash },
    /// Starts a session of a user that the OpenID Connect provider has authenticated. Adds and
    /// updates the user.
    LogInWithOidc {
        user: Text,
        /// The person. The login is rejected if `user` belongs to another person, or if this person
        /// already has another account.
        identity: OidcIdentity,
        /// Permissions, from the groups of the user.
        access: Access,
        session: SecretHash,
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

    /// Applies a change. Returns its entry for the audit log, or `None` for [`AccountChange::Use`].
    pub(super) fn apply(
        &mut self,
        change: AccountChange,
        now: UnixMillis,
    ) -> Result<Option<Change>, UserActionError> {
        // The arguments of `Change::new` are the action, its object, and the object before and
        // after. `proved` is the password or link that the user has presented, which may have been
        // replaced before this change was committed.
        let change = match change {
            AccountChange::AddFirstUser { user, login } => {
                if self.0.values().any(|known| known.can_log_in(now)) {
                    return Err(UserActionError::Exists);
                }
                let access = Access {
                    role: ClientRole::Admin,
                    scope: Text::default(),
                };

                // The user may already exist, with a link for the first login that has expired.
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
                let known = self.find(&user)?;
                let before = known.to_string();
                known.set_access(access);
                known.is_disabled = is_disabled;
                Change::new("update user", user, before, known)
            }
            AccountChange::RemoveUser { user } => {
                let removed = self.0.remove(&user).ok_or(UserActionError::Unknown)?;
                Change::new("delete user", user, removed, "")
            }
            AccountChange::SetLogin {
                user,
                proved,
                login,
            } => {
                let known = self.find(&user)?;
                if known.oidc().is_some() {
                    return Err(UserActionError::UsesOidc);
                }
                let is_proof_outdated =
                    proved.is_some_and(|proved| proved != known.login || known.is_disabled);
                if is_proof_outdated {
                    return Err(UserActionError::Outdated);
                }
                let before = std::mem::replace(&mut known.login, login);
                known.sessions.clear();
                Change::new("change password", user, before.name(), known.login.name())
            }
            AccountChange::LogIn {
                user,
                proved,
                session,
            } => {
                let known = self.find(&user)?;
                if proved != known.login || known.is_disabled {
                    return Err(UserActionError::Outdated);
                }
                known.add_session(session, now);
                Change::new("log in", user, "", "")
            }
            AccountChange::LogInWithOidc {
                user,
                identity,
                access,
                session,
            } => {
                let known = self.log_in_with_oidc(&user, &identity, access, session, now)?;
                Change::new(
                    "log in",
                    user,
                    "",
                    format_args!("{identity}; {}", known.access),
                )
            }
            AccountChange::LogOut { user, session } => {
                let known = self.find(&user)?;
                match session {
                    Some(session) => drop(known.sessions.remove(&session)),
                    None => known.sessions.clear(),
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
                self.find(&user)?.add_token(name, token, now)?;
                change
            }
            AccountChange::RemoveToken { user, name } => {
                let removed = self
                    .find(&user)?
                    .tokens
                    .remove(&name)
                    .ok_or(UserActionError::Unknown)?;
                Change::new(
                    "revoke token",
                    format_args!("{user}/{name}"),
                    removed.access,
                    "",
                )
            }
            AccountChange::Use { user, secret } => {
                self.find(&user)?.record_use(&secret, now);
                return Ok(None);
            }
        };
        Ok(Some(change))
    }

    /// Ends all sessions. A state from a backup does not know which users were disabled since.
    pub(super) fn end_sessions(&mut self) {
        self.0.values_mut().for_each(|user| user.sessions.clear());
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

    /// Starts a session for a user of an OIDC provider. The first login adds the user, and every
    /// login updates the user's permissions and name.
    fn log_in_with_oidc(
        &mut self,
        user: &Text,
        identity: &OidcIdentity,
        access: Access,
        session: SecretHash,
        now: UnixMillis,
    ) -> Result<&User, UserActionError> {
        // A person has only one account. Two first logins at once may have chosen different names.
        let has_other_account = self
            .0
            .iter()
            .any(|(name, known)| known.is(identity) && name != user);
        if has_other_account {
            return Err(UserActionError::Outdated);
        }

        let login = LoginMethod::Oidc(identity.clone());
        if !self.0.contains_key(user) {
            self.add(user.clone(), User::new(access.clone(), login.clone(), now))?;
        }

        let known = self.find(user)?;

        // The name may belong to another person, whose account the provider must not take over.
        if !known.is(identity) || known.is_disabled {
            return Err(UserActionError::Outdated);
        }

        if known.access != access {
            known.set_access(access);
        }
        known.login = login;
        known.add_session(session, now);
        Ok(known)
    }

    fn find(&mut self, name: &str) -> Result<&mut User, UserActionError> {
        self.0.get_mut(name).ok_or(UserActionError::Unknown)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: UnixMillis = UnixMillis(1_000_000_000);
    const SECRET: SecretHash = [1; 32];

    fn password(text: &str) -> LoginMethod {
        LoginMethod::Password(PasswordHash(text.into()))
    }

    /// The user `ada` with the session `SECRET`, and with an API token whose hash is `[2; 32]`.
    /// Both the user and the token have a scope: a search that limits which alerts they may see.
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
                proved: password("first"),
                session: SECRET,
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
    fn sessions_end_when_user_or_password_changes() {
        let user = Text::from("ada");
        let access = Access::default();

        // `accounts()` gives the user the session `SECRET` and an API token with this hash. Each of
        // these changes ends the session, but leaves the token valid.
        let token = [2; 32];
        for change in [
            AccountChange::UpdateUser {
                user: user.clone(),
                access,
                is_disabled: false,
            },
            AccountChange::SetLogin {
                user: user.clone(),
                proved: None,
                login: password("second"),
            },
            AccountChange::LogOut {
                user: user.clone(),
                session: Some(SECRET),
            },
            AccountChange::LogOut {
                user: user.clone(),
                session: None,
            },
        ] {
            let mut accounts = accounts();
            assert!(
                accounts
                    .get("ada")
                    .unwrap()
                    .authenticate(&SECRET, NOW)
                    .is_some()
            );
            accounts.apply(change.clone(), NOW).unwrap();
            let user = accounts.get("ada").unwrap();
            assert_eq!(user.authenticate(&SECRET, NOW), None, "{change:?}");
            assert!(
                user.authenticate(&token, NOW).is_some(),
                "tokens stay valid: {change:?}"
            );
        }

        // Disabling the user makes the token invalid too.
        let mut accounts = accounts();
        let disable = AccountChange::UpdateUser {
            user,
            access: Access::default(),
            is_disabled: true,
        };
        accounts.apply(disable, NOW).unwrap();
        assert_eq!(accounts.get("ada").unwrap().authenticate(&token, NOW), None);
    }

    /// `accounts()` has the user `ada`, whose session `SECRET` began at `NOW`.
    #[test]
    fn session_expires_without_use_and_after_a_week() {
        let mut accounts = accounts();
        let is_valid = |accounts: &Accounts, at| {
            accounts
                .get("ada")
                .unwrap()
                .authenticate(&SECRET, at)
                .is_some()
        };

        // An unused session ends after the idle time.
        assert!(!is_valid(&accounts, NOW.plus_ms(SESSION_IDLE_MS)));

        // A session that is used regularly lasts until its maximum age.
        let mut now = NOW;
        while now.since_ms(NOW) < SESSION_AGE_MAX_MS {
            assert!(is_valid(&accounts, now));
            accounts
                .apply(
                    AccountChange::Use {
                        user: "ada".into(),
                        secret: SECRET,
                    },
                    now,
                )
                .unwrap();
            now = now.plus_ms(SESSION_IDLE_MS / 2);
        }
        assert!(!is_valid(&accounts, now));
    }

    #[test]
    fn token_cannot_do_more_than_its_user() {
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
    fn token_never_gains_rights() {
        let mut accounts = accounts();

        // Gives the user this role and scope, and returns the rights that the user's token has
        // then, or `None` if the token was revoked. `accounts()` creates the token with this hash.
        let token = [2; 32];
        let mut set = |role, scope: &str| {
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
                .authenticate(&token, NOW)
                .map(|token| token.access.to_string())
        };

        // The token was created by an analyst with a scope, and has a scope of its own. It keeps
        // all these limits when the user becomes an admin without a scope.
        let first = "(k8s.ns.name = shop or k8s.ns.name = pay) and (hostname = web-1)";
        assert_eq!(
            set(ClientRole::Admin, "").unwrap(),
            format!("analyst: {first}")
        );

        // The token loses rights with its user, and does not get them back.
        for (role, scope) in [
            (ClientRole::Viewer, "rule = a"),
            (ClientRole::Admin, "rule = a"),
            (ClientRole::Admin, ""),
        ] {
            assert_eq!(
                set(role, scope).unwrap(),
                format!("viewer: (rule = a) and ({first})")
            );
        }

        // Each new scope of the user makes the scope of the token longer. After more than 200
        // changes the scope exceeds its size limit, and the token is revoked.
        let revoked = (0..300)
            .position(|number| set(ClientRole::Admin, &format!("rule = {number}")).is_none());
        assert!(revoked > Some(200), "{revoked:?}");
    }

    #[test]
    fn proof_of_a_changed_password_is_rejected() {
        let mut accounts = accounts();
        let change = AccountChange::SetLogin {
            user: "ada".into(),
            proved: None,
            login: password("second"),
        };
        accounts.apply(change, NOW).unwrap();
        let log_in = AccountChange::LogIn {
            user: "ada".into(),
            proved: password("first"),
            session: SECRET,
        };
        assert_eq!(accounts.apply(log_in, NOW), Err(UserActionError::Outdated));
    }

    /// `log_in(USER, ISSUER, SUBJECT)` logs in to the account USER through single sign-on, and
    /// returns whether that succeeds. Issuer and subject identify a person. `ada~1` and `ada~2` are
    /// just other account names.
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
                        session: SECRET,
                    },
                    NOW,
                )
                .is_ok()
        };

        // The account `ada` already exists and has a password.
        assert!(
            !log_in("ada", "one", "1"),
            "the provider cannot take over a user"
        );

        // The first login creates an account, which only the same issuer and subject can use.
        assert!(log_in("ada~1", "one", "1") && log_in("ada~1", "one", "1"));
        assert!(!log_in("ada~1", "one", "2") && !log_in("ada~1", "two", "1"));

        // The same issuer and subject get no second account, but another issuer does.
        assert!(
            !log_in("ada~2", "one", "1"),
            "two first logins at the same time"
        );
        assert!(log_in("ada~2", "two", "1"));
    }

    #[test]
    fn first_user_is_added_only_while_nobody_can_log_in() {
        let add = |expires_at| AccountChange::AddFirstUser {
            user: "admin".into(),
            login: LoginMethod::Link {
                hash: SECRET,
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
    fn number_of_sessions_is_limited() {
        let mut user = accounts().get("ada").unwrap().clone();
        for number in 0..=u8::try_from(SESSIONS_PER_USER_MAX).unwrap() {
            user.add_session([number; 32], NOW.plus_ms(u64::from(number)));
        }
        assert_eq!(user.sessions_len(NOW), SESSIONS_PER_USER_MAX);
        assert!(
            user.authenticate(&[0; 32], NOW).is_none(),
            "the oldest one ended"
        );
    }
}
