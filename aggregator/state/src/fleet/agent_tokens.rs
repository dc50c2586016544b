//! Join tokens for agents. Secrets are stored only as hashes.
//!
//! A token is either created by a user or *preloaded* from a member's configuration. A preloaded
//! token that is revoked or replaced is *retired* and can't be preloaded again.
//!
//! A token is remembered after it stops working, so that the cluster can tell one of its own hosts
//! that can't enroll from a stranger.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};
use tiercel_alert::Text;
use tiercel_config::pluralize;
use tiercel_health::LOSS_WARNING_DURATION;

use crate::accounts::SecretHash;
use crate::alert::StoredAlert;
use crate::audit::{Change, Creator};
use crate::error::UserActionError;
use crate::policy::Policy;
use crate::time::UnixMillis;

/// Maximum number of valid tokens, assuming one per group of hosts being provisioned. As many
/// invalid tokens are remembered.
const TOKENS_MAX: usize = 1_000;

/// Maximum number of retired preloaded tokens. They are never evicted, so preloading fails once the
/// limit is reached.
const RETIRED_MAX: usize = 10_000;

/// The ID of the preloaded token. A cluster has at most one.
const PRELOADED_ID: &str = "preloaded";
/// The ID of the token that the preloaded token replaced.
const PREVIOUS_PRELOADED_ID: &str = "preloaded-previous";

/// Hosts that are installed together enroll within this time. It is the default token lifetime.
const BATCH_MS: u64 = 24 * 3_600_000;

/// A token is reported in the last quarter of its lifetime, but no earlier than this.
const EXPIRY_NOTICE_MAX_MS: u64 = 14 * 24 * 3_600_000;

/// Maximum number of rejected hosts per token, and how often a rejection is recorded for each.
/// Together, they limit the log entries that a token's holder can cause.
const REJECTED_HOSTS_MAX: usize = 10;
const REJECTION_INTERVAL_MS: u64 = 60_000;

/// How long a name conflict lasts before it's reported. A replacement host often boots before its
/// predecessor is gone.
const NAME_CONFLICT_GRACE_MS: u64 = 3 * 60_000;

/// How long an agent can repeat an enrollment whose response it didn't get.
const RETRY_WINDOW_MS: u64 = 10 * 60_000;
/// Maximum number of enrollments that can be repeated. Any others take another use of the token.
const RECENT_ENROLLMENTS_MAX: usize = 1_000;

/// A join token that enrolls agents.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgentToken {
    pub hash: SecretHash,
    /// The Kubernetes cluster that the token enrolls agents in. Empty for agents outside any named
    /// cluster.
    pub cluster: Text,
    /// `None` if the token doesn't expire.
    pub expires_at: Option<UnixMillis>,
    /// `None` if the number of uses is unlimited.
    pub remaining_uses: Option<u32>,
    /// Whether the token's hosts may disappear without being reported.
    pub is_ephemeral: bool,
    /// `None` for the preloaded token.
    pub creator: Option<Creator>,
}

impl fmt::Display for AgentToken {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.cluster.is_empty() {
            write!(formatter, "cluster {}, ", self.cluster)?;
        }
        if self.is_ephemeral {
            formatter.write_str("ephemeral, ")?;
        }
        match self.remaining_uses {
            Some(uses) => formatter.write_str(&pluralize(uses, "use")),
            None => formatter.write_str("unlimited uses"),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AgentTokenChange {
    Create {
        /// The token ID, which is a prefix of the secret.
        id: Text,
        token: AgentToken,
    },
    /// Adds a token with unlimited uses from a member's configuration, and retires the previous
    /// preloaded token. Fails if the cluster already has the token or has retired it.
    Preload { hash: SecretHash },
    /// Revokes a token, or forgets one that is already revoked.
    Revoke { id: Text },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, strum::Display)]
#[strum(serialize_all = "lowercase")]
pub enum TokenStatus {
    Valid,
    #[strum(serialize = "used up")]
    UsedUp,
    Expired,
    Revoked,
}

/// The limit that a token is about to reach, or has reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TokenLimit {
    ExpiresAt(UnixMillis),
    RemainingUses(u32),
}

/// An enrollment under a name that another host has used.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgentReplacement {
    pub agent: Text,
    pub token_hash: SecretHash,
    /// Certificates that start at or before this time stop working. The new one starts later.
    pub replaced_at: UnixMillis,
    /// Raised if the previous host was still expected, and wasn't revoked.
    pub alert: StoredAlert,
    pub policy: Policy,
}

/// Why a host with a token from this cluster couldn't enroll.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum EnrollmentRejection {
    /// The token isn't [`TokenStatus::Valid`].
    InvalidToken,
    /// The token is for another Kubernetes cluster.
    WrongCluster,
    InvalidName,
    /// An agent with this name is connected.
    NameInUse,
    /// The name was revoked after the token was created.
    NameRevoked,
}

/// A token, and what has happened to it since it was created.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct IssuedToken {
    pub token: AgentToken,
    is_revoked: bool,
    /// `None` until a host enrolls.
    usage: Option<Usage>,
    rejected_hosts: BTreeMap<Text, RejectedHost>,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Usage {
    count: u32,
    first_at: UnixMillis,
    last_at: UnixMillis,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct RejectedHost {
    reason: EnrollmentRejection,
    first_at: UnixMillis,
    last_at: UnixMillis,
}

impl RejectedHost {
    fn is_recent(&self, now: UnixMillis) -> bool {
        now < self.last_at.plus(LOSS_WARNING_DURATION)
    }

    fn is_brief_name_conflict(&self) -> bool {
        self.reason == EnrollmentRejection::NameInUse
            && self.last_at.since_ms(self.first_at) < NAME_CONFLICT_GRACE_MS
    }
}

impl IssuedToken {
    fn new(token: AgentToken) -> Self {
        Self {
            token,
            is_revoked: false,
            usage: None,
            rejected_hosts: BTreeMap::new(),
        }
    }

    pub fn status(&self, now: UnixMillis) -> TokenStatus {
        if self.is_revoked {
            TokenStatus::Revoked
        } else if self.token.expires_at.is_some_and(|at| now >= at) {
            TokenStatus::Expired
        } else if self.token.remaining_uses == Some(0) {
            TokenStatus::UsedUp
        } else {
            TokenStatus::Valid
        }
    }

    pub fn is_valid(&self, now: UnixMillis) -> bool {
        self.status(now) == TokenStatus::Valid
    }

    /// Returns whether the token can still yield a certificate. A used-up token can, for an agent
    /// that repeats its enrollment.
    pub(crate) fn allows_retries(&self, now: UnixMillis) -> bool {
        matches!(self.status(now), TokenStatus::Valid | TokenStatus::UsedUp)
    }

    /// Returns the hosts that recently failed to enroll with this token, and haven't enrolled since.
    pub fn rejected_hosts(
        &self,
        now: UnixMillis,
    ) -> impl Iterator<Item = (&Text, EnrollmentRejection)> {
        self.rejected_hosts
            .iter()
            .filter(move |(_, host)| host.is_recent(now) && !host.is_brief_name_conflict())
            .map(|(name, host)| (name, host.reason))
    }

    /// Returns whether a rejection of `agent` should be recorded now.
    pub fn is_rejection_due(&self, agent: &str, now: UnixMillis) -> bool {
        if let Some(host) = self.rejected_hosts.get(agent) {
            return now.since_ms(host.last_at) >= REJECTION_INTERVAL_MS;
        }
        let hosts = self.rejected_hosts.values();
        hosts.filter(|host| host.is_recent(now)).count() < REJECTED_HOSTS_MAX
    }

    fn revoke(&mut self) {
        self.is_revoked = true;
        self.rejected_hosts.clear();
    }

    fn is_single_use(&self) -> bool {
        let used = self.usage.map_or(0, |usage| usage.count);
        self.token
            .remaining_uses
            .map(|uses| uses.saturating_add(used))
            == Some(1)
    }

    fn created_at(&self) -> UnixMillis {
        let creator = self.token.creator.as_ref();
        creator.map_or(UnixMillis(0), |creator| creator.at)
    }

    /// Returns whether the token seems to be for a steady supply of hosts until `time`, as opposed
    /// to one host or one batch.
    fn is_standing_until(&self, time: UnixMillis) -> bool {
        !self.is_single_use()
            && (self.token.is_ephemeral || time.since_ms(self.created_at()) > BATCH_MS)
    }

    fn limit(&self, now: UnixMillis) -> Option<TokenLimit> {
        let usage = self.usage.filter(|_| !self.is_revoked)?;
        let remaining = self.token.remaining_uses?;
        let expires_at = self.token.expires_at?;

        let notice_ms = (expires_at.since_ms(self.created_at()) / 4).min(EXPIRY_NOTICE_MAX_MS);
        let expires_soon = expires_at.since_ms(now) <= notice_ms;
        if expires_soon && remaining > 0 && self.is_standing_until(expires_at) {
            return Some(TokenLimit::ExpiresAt(expires_at));
        }

        let runs_out_soon = remaining <= remaining.saturating_add(usage.count).div_ceil(10);
        (runs_out_soon && self.is_standing_until(usage.last_at))
            .then_some(TokenLimit::RemainingUses(remaining))
    }

    /// Returns whether new hosts have switched from `old` to this token.
    fn supersedes(&self, old: &Self) -> bool {
        let mut usages = self.usage.zip(old.usage).into_iter();
        usages.any(|(new, old)| new.first_at > old.last_at)
            && self.token.cluster == old.token.cluster
            && self.token.is_ephemeral == old.token.is_ephemeral
            && self
                .token
                .expires_at
                .is_none_or(|at| self.is_standing_until(at))
    }
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct AgentTokens {
    by_id: BTreeMap<Text, IssuedToken>,
    /// Preloaded tokens that were revoked or replaced. They're remembered so that a member with an
    /// outdated configuration can't reactivate one by restarting.
    retired: BTreeSet<SecretHash>,
    /// The token and time of each recent enrollment, by agent name.
    recent_enrollments: BTreeMap<Text, (SecretHash, UnixMillis)>,
}

impl AgentTokens {
    /// Iterates over the tokens by ID, including the invalid ones.
    pub fn iter(&self) -> impl Iterator<Item = (&Text, &IssuedToken)> {
        self.by_id.iter()
    }

    pub fn find(&self, hash: &SecretHash) -> Option<(&Text, &IssuedToken)> {
        self.iter().find(|(_, issued)| issued.token.hash == *hash)
    }

    /// Returns whether a token is listed or retired.
    pub fn contains(&self, hash: &SecretHash) -> bool {
        self.retired.contains(hash) || self.find(hash).is_some()
    }

    /// Returns the limit that is about to lock out a token's future hosts. Reaching the limit
    /// doesn't end the warning. Only revoking or superseding the token does.
    pub fn limit_to_report(&self, issued: &IssuedToken, now: UnixMillis) -> Option<TokenLimit> {
        let limit = issued.limit(now)?;
        let is_superseded = self.by_id.values().any(|other| other.supersedes(issued));
        (!is_superseded).then_some(limit)
    }

    /// Returns when `agent` enrolled with this token, if it may still repeat that enrollment.
    pub(crate) fn recently_enrolled_at(
        &self,
        agent: &str,
        hash: &SecretHash,
        now: UnixMillis,
    ) -> Option<UnixMillis> {
        let (_, issued) = self.find(hash)?;
        let (used, at) = self.recent_enrollments.get(agent)?;
        (used == hash && issued.allows_retries(now) && now.since_ms(*at) < RETRY_WINDOW_MS)
            .then_some(*at)
    }

    /// Revokes all tokens. The preloaded token can be preloaded again unless it was retired.
    pub(crate) fn revoke_all(&mut self) {
        self.by_id.remove(PRELOADED_ID);
        self.by_id.values_mut().for_each(IssuedToken::revoke);
        self.recent_enrollments.clear();
    }

    /// Applies a change and describes it for the audit log.
    pub(crate) fn apply(
        &mut self,
        change: AgentTokenChange,
        now: UnixMillis,
    ) -> Result<Change, UserActionError> {
        match change {
            AgentTokenChange::Create { id, token } => {
                let valid = self.by_id.values().filter(|issued| issued.is_valid(now));
                if valid.count() >= TOKENS_MAX {
                    return Err(UserActionError::TooMany);
                }
                self.evict_invalid(now);

                let change = Change::new("create agent token", &id, "", &token);
                self.by_id.insert(id, IssuedToken::new(token));
                Ok(change)
            }
            AgentTokenChange::Preload { hash } => {
                if self.contains(&hash) {
                    return Err(UserActionError::Exists);
                }
                if self.retired.len() >= RETIRED_MAX {
                    return Err(UserActionError::TooMany);
                }

                let token = AgentToken {
                    hash,
                    cluster: Text::default(),
                    expires_at: None,
                    remaining_uses: None,
                    is_ephemeral: false,
                    creator: None,
                };
                let change = Change::new("preload agent token", PRELOADED_ID, "", &token);
                let issued = IssuedToken::new(token);
                if let Some(mut previous) = self.by_id.insert(PRELOADED_ID.into(), issued) {
                    previous.revoke();
                    self.retired.insert(previous.token.hash);
                    self.by_id.insert(PREVIOUS_PRELOADED_ID.into(), previous);
                }
                Ok(change)
            }
            AgentTokenChange::Revoke { id } => {
                let issued = self.by_id.get_mut(&id).ok_or(UserActionError::NotFound)?;
                if &*id == PRELOADED_ID {
                    self.retired.insert(issued.token.hash);
                }

                let change = Change::new("revoke agent token", &id, &issued.token, "");
                if issued.is_revoked {
                    self.by_id.remove(&id);
                } else {
                    issued.revoke();
                }
                Ok(change)
            }
        }
    }

    /// Consumes one of a token's uses, and returns whether the token is ephemeral.
    pub(crate) fn redeem(
        &mut self,
        hash: SecretHash,
        agent: &Text,
        now: UnixMillis,
    ) -> Result<bool, UserActionError> {
        let issued = self.find_mut(&hash).filter(|issued| issued.is_valid(now));
        let issued = issued.ok_or(UserActionError::NotFound)?;

        let token = &mut issued.token;
        token.remaining_uses = token.remaining_uses.map(|uses| uses.saturating_sub(1));
        let is_ephemeral = token.is_ephemeral;
        issued.usage = Some(Usage {
            count: issued
                .usage
                .map_or(1, |usage| usage.count.saturating_add(1)),
            first_at: issued.usage.map_or(now, |usage| usage.first_at),
            last_at: now,
        });

        for issued in self.by_id.values_mut() {
            issued.rejected_hosts.remove(agent);
        }
        self.recent_enrollments
            .retain(|name, (_, at)| name != agent && now.since_ms(*at) < RETRY_WINDOW_MS);
        if self.recent_enrollments.len() < RECENT_ENROLLMENTS_MAX {
            self.recent_enrollments.insert(agent.clone(), (hash, now));
        }
        Ok(is_ephemeral)
    }

    /// Records that a host couldn't enroll, if that [is due](IssuedToken::is_rejection_due).
    pub(crate) fn record_rejection(
        &mut self,
        hash: SecretHash,
        agent: Text,
        reason: EnrollmentRejection,
        now: UnixMillis,
    ) {
        let issued = self.find_mut(&hash);
        let Some(issued) = issued.filter(|issued| issued.is_rejection_due(&agent, now)) else {
            return;
        };

        let hosts = &mut issued.rejected_hosts;
        hosts.retain(|_, host| host.is_recent(now));
        let host = RejectedHost {
            reason,
            first_at: hosts.get(&agent).map_or(now, |host| host.first_at),
            last_at: now,
        };
        hosts.insert(agent, host);
    }

    fn find_mut(&mut self, hash: &SecretHash) -> Option<&mut IssuedToken> {
        let mut tokens = self.by_id.values_mut();
        tokens.find(|issued| issued.token.hash == *hash)
    }

    /// Forgets the oldest invalid tokens over the limit. Single-use tokens go first, so that they
    /// can't push out the token in a machine image.
    fn evict_invalid(&mut self, now: UnixMillis) {
        let mut invalid: Vec<_> = self
            .iter()
            .filter(|(_, issued)| !issued.is_valid(now))
            .map(|(id, issued)| (!issued.is_single_use(), issued.created_at(), id.clone()))
            .collect();
        invalid.sort_unstable();

        for (_, _, id) in invalid.iter().rev().skip(TOKENS_MAX) {
            self.by_id.remove(id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::audit::{Author, AuthorKind};

    const NOW: UnixMillis = UnixMillis(1_000);
    const A: SecretHash = [1; 32];
    const B: SecretHash = [2; 32];

    const HOUR_MS: u64 = 3_600_000;

    fn after_hours(hours: u64) -> UnixMillis {
        NOW.plus_ms(hours * HOUR_MS)
    }

    fn token(hash: SecretHash, uses: u32, hours: u64) -> AgentToken {
        AgentToken {
            hash,
            cluster: Text::default(),
            expires_at: Some(after_hours(hours)),
            remaining_uses: Some(uses),
            is_ephemeral: false,
            creator: Some(Creator {
                author: Author::new(AuthorKind::User, "ada"),
                at: NOW,
            }),
        }
    }

    fn ephemeral(token: AgentToken) -> AgentToken {
        AgentToken {
            is_ephemeral: true,
            ..token
        }
    }

    fn create(tokens: &mut AgentTokens, id: &str, token: AgentToken) {
        let id = id.into();
        let change = AgentTokenChange::Create { id, token };
        tokens.apply(change, NOW).unwrap();
    }

    fn revoke(tokens: &mut AgentTokens, id: &str) {
        let id = id.into();
        tokens.apply(AgentTokenChange::Revoke { id }, NOW).unwrap();
    }

    fn try_join(tokens: &mut AgentTokens, hash: SecretHash, now: UnixMillis) -> bool {
        tokens.redeem(hash, &"web".into(), now).is_ok()
    }

    fn limit_of_a(tokens: &AgentTokens, now: UnixMillis) -> Option<TokenLimit> {
        tokens.limit_to_report(tokens.find(&A).unwrap().1, now)
    }

    fn rejected_count(tokens: &AgentTokens, now: UnixMillis) -> usize {
        tokens.find(&A).unwrap().1.rejected_hosts(now).count()
    }

    fn try_preload(tokens: &mut AgentTokens, hash: SecretHash) -> bool {
        tokens
            .apply(AgentTokenChange::Preload { hash }, NOW)
            .is_ok()
    }

    #[test]
    fn token_is_valid_until_used_up_or_expired() {
        let tokens = &mut AgentTokens::default();
        create(tokens, "a", token(A, 2, 1));
        create(tokens, "b", token(B, 2, 1));

        // Token `a` is used up after two joins.
        assert!(try_join(tokens, A, NOW));
        assert!(try_join(tokens, A, NOW));
        assert!(!try_join(tokens, A, NOW));

        // Token `b` expires with one use left.
        assert!(try_join(tokens, B, NOW));
        assert!(!try_join(tokens, B, after_hours(1)));
    }

    #[test]
    fn revoked_token_cannot_be_preloaded_again() {
        let tokens = &mut AgentTokens::default();
        assert!(try_preload(tokens, A));
        assert!(try_join(tokens, A, NOW) && try_join(tokens, A, UnixMillis(u64::MAX)));

        // The second time, the token is forgotten.
        for _ in 0..2 {
            revoke(tokens, PRELOADED_ID);
            assert!(!try_preload(tokens, A) && !try_join(tokens, A, NOW));
        }
        assert!(tokens.find(&A).is_none());
    }

    #[test]
    fn stale_member_cannot_undo_a_rotation_even_after_a_restore() {
        let tokens = &mut AgentTokens::default();
        assert!(try_preload(tokens, A) && try_preload(tokens, B));
        assert!(!try_preload(tokens, A));
        assert!(!try_join(tokens, A, NOW) && try_join(tokens, B, NOW));

        tokens.revoke_all();
        assert!(!try_join(tokens, B, NOW));
        assert!(!try_preload(tokens, A) && try_preload(tokens, B));
    }

    #[test]
    fn only_tokens_for_future_hosts_are_reported_before_their_limit() {
        let expiry = |hours| Some(TokenLimit::ExpiresAt(after_hours(hours)));
        let uses = |count| Some(TokenLimit::RemainingUses(count));

        // Each case has a token, the hours at which hosts enroll, and the hour of the check.
        let cases: [(_, _, &[u64], _, _); 12] = [
            ("default", token(A, 1, 24), &[0], 23, None),
            ("one host", ephemeral(token(A, 1, 400)), &[99], 399, None),
            ("never used", ephemeral(token(A, 9, 400)), &[], 399, None),
            ("one day's batch", token(A, 9, 24), &[0, 1], 23, None),
            ("finished batch", token(A, 2, 400), &[0, 1], 399, None),
            ("time left", token(A, 9, 400), &[0], 299, None),
            ("expiring", token(A, 9, 400), &[0], 300, expiry(400)),
            ("expired", token(A, 9, 400), &[0], 999, expiry(400)),
            ("a month left", token(A, 9, 8_000), &[0], 7_280, None),
            ("brief", ephemeral(token(A, 9, 4)), &[0], 3, expiry(4)),
            ("running out", token(A, 3, 400), &[0, 99], 99, uses(1)),
            ("used up", ephemeral(token(A, 2, 400)), &[0, 0], 0, uses(0)),
        ];
        for (name, token, enrollments, hour, expected) in cases {
            let tokens = &mut AgentTokens::default();
            create(tokens, "a", token);
            for &hour in enrollments {
                assert!(try_join(tokens, A, after_hours(hour)), "{name}");
            }
            assert_eq!(limit_of_a(tokens, after_hours(hour)), expected, "{name}");
        }
    }

    #[test]
    fn limit_is_reported_until_the_token_is_superseded_or_revoked() {
        let tokens = &mut AgentTokens::default();
        create(tokens, "a", ephemeral(token(A, 99, 8)));
        create(tokens, "b", ephemeral(token(B, 99, 400)));
        create(tokens, "c", token([3; 32], 99, 400));
        let mut is_reported_after_join = |hash, hour| {
            assert!(try_join(tokens, hash, after_hours(hour)));
            limit_of_a(tokens, after_hours(7)).is_some()
        };

        assert!(is_reported_after_join(A, 0));
        assert!(is_reported_after_join([3; 32], 1));
        assert!(!is_reported_after_join(B, 2));

        // Some hosts still use the old token.
        assert!(is_reported_after_join(A, 3));
        assert!(is_reported_after_join(B, 4));

        revoke(tokens, "a");
        assert_eq!(limit_of_a(tokens, after_hours(7)), None);
    }

    #[test]
    fn name_conflict_is_reported_while_it_lasts() {
        let tokens = &mut AgentTokens::default();
        create(tokens, "a", token(A, 9, 24));

        let counts = [0, 1, 2, 3].map(|minute| {
            let now = NOW.plus_ms(minute * 60_000);
            tokens.record_rejection(A, "web".into(), EnrollmentRejection::NameInUse, now);
            rejected_count(tokens, now)
        });
        assert_eq!(counts, [0, 0, 0, 1]);

        // It ends when the host stops trying, or gets in.
        assert_eq!(rejected_count(tokens, after_hours(1)), 0);
        let now = NOW.plus_ms(4 * 60_000);
        assert!(try_join(tokens, A, now));
        assert_eq!(rejected_count(tokens, now), 0);
    }

    #[test]
    fn rejections_are_limited_per_token() {
        let tokens = &mut AgentTokens::default();
        create(tokens, "a", token(A, 9, 0));
        for number in 0..100 {
            let agent = format!("web-{number}").into();
            tokens.record_rejection(A, agent, EnrollmentRejection::InvalidToken, NOW);
        }

        assert_eq!(rejected_count(tokens, NOW), REJECTED_HOSTS_MAX);
        let (_, issued) = tokens.find(&A).unwrap();
        let is_due = |agent, delay_ms| issued.is_rejection_due(agent, NOW.plus_ms(delay_ms));
        assert!(!is_due("web-0", 1) && is_due("web-0", REJECTION_INTERVAL_MS));
        assert!(!is_due("other", REJECTION_INTERVAL_MS) && is_due("other", HOUR_MS));
    }

    #[test]
    fn single_use_tokens_do_not_evict_an_expired_image_token() {
        let tokens = &mut AgentTokens::default();
        create(tokens, "0", token(A, 9, 0));
        for number in 1..TOKENS_MAX + 10 {
            create(tokens, &number.to_string(), token(B, 1, 0));
        }

        assert_eq!(tokens.iter().count(), TOKENS_MAX + 1);
        assert!(tokens.find(&A).is_some());
    }
}
