//! Current members, join tokens, and the IDs of removed members.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tiercel_alert::Text;
use uuid::Uuid;

use crate::audit::{Author, Change, Creator};
use crate::error::UserActionError;
use crate::format::FORMAT;
use crate::time::UnixMillis;

/// The maximum number of joining members, and therefore of unused join tokens. A cluster has only a
/// few members.
const JOINING_MAX: usize = 32;

/// The lifetime of a join token, long enough to set up a machine.
const JOIN_TOKEN_TTL_MS: u64 = 24 * 3_600_000;

/// The number of removed member IDs to keep. The lowest is evicted first.
const REMOVED_MAX: usize = 1_000;

/// The replicated state's view of the membership. openraft keeps its own list.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    /// The highest ID that was ever assigned.
    last_id: u64,
    members: BTreeSet<u64>,
    removed: BTreeSet<u64>,
    joining: BTreeMap<u64, JoiningMember>,
    /// The clusters that this one was restored or recovered from. Any member that's still running
    /// in one of those clusters must shut down.
    ancestors: Vec<Uuid>,
    /// The storage and wire format version, or 0 until the cluster has an ID.
    format: u32,
}

/// A prospective member that has been issued a join token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoiningMember {
    /// The name that the member's certificate must have.
    pub name: Text,
    /// The address that peers connect to.
    pub raft: Text,
    /// The address that agents connect to.
    pub ingest: Text,
    /// The join token's SHA-256 hash.
    pub token_hash: [u8; 32],
    /// Whether the token can still be exchanged for the cluster's keys.
    pub needs_keys: bool,
    /// The disk ID of the member that redeemed the token. Only that member can retry the join
    /// request.
    pub disk: Option<Uuid>,
    pub creator: Creator,
}

impl JoiningMember {
    fn has_expired(&self, now: UnixMillis) -> bool {
        now.since_ms(self.creator.at) >= JOIN_TOKEN_TTL_MS
    }
}

/// A membership or format change. Every change is recorded in the audit log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MembershipChange {
    /// Creates a join token for a new member ID, and revokes any earlier token for the same name.
    Add {
        /// The name that the member's certificate must have.
        name: Text,
        /// The address that peers connect to.
        raft: Text,
        /// The address that agents connect to.
        ingest: Text,
        token_hash: [u8; 32],
        /// Whether the token can be exchanged for the cluster's keys.
        needs_keys: bool,
    },
    /// Redeems a join token.
    Join {
        member_id: u64,
        token_hash: [u8; 32],
        name: Text,
        disk: Uuid,
    },
    /// Revokes a join token.
    CancelJoin { member_id: u64 },
    /// Finalizes an upgrade by switching to the new release's format.
    RaiseFormat { format: u32 },
}

/// Why a membership change was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum MembershipError {
    #[error(
        "there are already {JOINING_MAX} unused join tokens; revoke one with `tiercelctl cluster \
         remove`, or wait for one to expire"
    )]
    TooManyTokens,
    #[error(
        "the join token is unknown, expired or revoked; create one with `tiercelctl cluster add`"
    )]
    UnknownToken,
    /// The token doesn't match the one issued for this member ID.
    #[error("invalid join token")]
    WrongToken,
    #[error("the join token was issued for a different certificate name")]
    WrongName,
    #[error(
        "the join token was already used, either by another member or by this one before it lost \
         its data; create a new token"
    )]
    UsedToken,
}

impl Membership {
    /// Members that have a join token but haven't joined yet, by ID.
    pub fn joining(&self) -> impl Iterator<Item = (u64, &JoiningMember)> {
        self.joining
            .iter()
            .map(|(id, joining_member)| (*id, joining_member))
    }

    /// Returns the joining member with this ID.
    pub fn joining_member(&self, id: u64) -> Option<&JoiningMember> {
        self.joining.get(&id)
    }

    /// Returns the joining member with this ID if its token matches `token_hash` and can still be
    /// exchanged for the cluster's keys.
    pub fn verify_token(
        &self,
        id: u64,
        token_hash: [u8; 32],
        now: UnixMillis,
    ) -> Option<&JoiningMember> {
        let member = self.joining_member(id)?;
        let is_usable = member.disk.is_none() && !member.has_expired(now);
        (is_usable && member.needs_keys && member.token_hash == token_hash).then_some(member)
    }

    /// Records that a token was exchanged for the keys. The member can still use it to join.
    pub(crate) fn redeem_for_keys(
        &mut self,
        id: u64,
        token_hash: [u8; 32],
        now: UnixMillis,
    ) -> Result<(), UserActionError> {
        self.verify_token(id, token_hash, now)
            .ok_or(UserActionError::NotFound)?;
        self.joining
            .entry(id)
            .and_modify(|member| member.needs_keys = false);
        Ok(())
    }

    /// Returns whether the member was removed. IDs are never reused.
    pub fn was_removed(&self, id: u64) -> bool {
        self.removed.contains(&id)
    }

    /// Whether this cluster was restored or recovered from the cluster with this ID.
    pub fn descends_from(&self, cluster: Uuid) -> bool {
        self.ancestors.contains(&cluster)
    }

    /// The clusters that this one was restored or recovered from, oldest first.
    pub fn ancestors(&self) -> impl Iterator<Item = &Uuid> {
        self.ancestors.iter()
    }

    /// The storage and wire format version.
    pub(crate) fn format(&self) -> u32 {
        if self.format == 0 {
            FORMAT
        } else {
            self.format
        }
    }

    pub(crate) fn set_format(&mut self, format: u32) {
        self.format = format;
    }

    pub(crate) fn set_members(&mut self, members: BTreeSet<u64>) {
        self.removed.extend(self.members.difference(&members));
        while self.removed.len() > REMOVED_MAX {
            self.removed.pop_first();
        }
        self.last_id = self
            .last_id
            .max(members.last().copied().unwrap_or_default());
        self.joining.retain(|id, _| !members.contains(id));
        self.members = members;
    }

    /// Starts a new cluster whose only member is `member_id`.
    pub(crate) fn start_new_cluster(&mut self, ancestor: Option<Uuid>, member_id: u64) {
        self.ancestors.extend(ancestor);
        self.set_members([member_id].into());
        // A new host starts with the first ID, which the old cluster may have removed.
        self.removed.remove(&member_id);

        // Tokens may have been used or revoked since the backup.
        self.joining.clear();
    }

    /// Applies a change. Returns the affected member ID or the new format version, plus an audit
    /// log entry if anything changed.
    pub(crate) fn apply(
        &mut self,
        at: UnixMillis,
        author: &Author,
        change: MembershipChange,
    ) -> Result<(u64, Option<Change>), MembershipError> {
        self.joining.retain(|_, member| !member.has_expired(at));

        match change {
            MembershipChange::Add {
                name,
                raft,
                ingest,
                token_hash,
                needs_keys,
            } => {
                self.joining.retain(|_, earlier| earlier.name != name);
                if self.joining.len() >= JOINING_MAX {
                    return Err(MembershipError::TooManyTokens);
                }

                self.last_id += 1;
                let member_id = self.last_id;
                let change = Change::new(
                    "add member",
                    member_id,
                    "",
                    format_args!("{name} at {raft}, {ingest} for agents"),
                );
                self.joining.insert(
                    member_id,
                    JoiningMember {
                        name,
                        raft,
                        ingest,
                        token_hash,
                        needs_keys,
                        disk: None,
                        creator: Creator {
                            author: author.clone(),
                            at,
                        },
                    },
                );
                Ok((member_id, Some(change)))
            }
            MembershipChange::Join {
                member_id,
                token_hash,
                name,
                disk,
            } => {
                let joining_member = self
                    .joining
                    .get_mut(&member_id)
                    .ok_or(MembershipError::UnknownToken)?;
                if joining_member.token_hash != token_hash {
                    return Err(MembershipError::WrongToken);
                }
                if joining_member.name != name {
                    return Err(MembershipError::WrongName);
                }

                // The first request binds the token to a disk ID. Retries must use the same one.
                match joining_member.disk {
                    Some(bound) if bound != disk => Err(MembershipError::UsedToken),
                    Some(_) => Ok((member_id, None)),
                    None => {
                        joining_member.disk = Some(disk);
                        Ok((
                            member_id,
                            Some(Change::new("join", member_id, "joining", "learner")),
                        ))
                    }
                }
            }
            MembershipChange::CancelJoin { member_id } => {
                let joining_member = self
                    .joining
                    .remove(&member_id)
                    .ok_or(MembershipError::UnknownToken)?;
                let before = format!("joining as member {member_id}");
                let change = Change::new(Change::REMOVE_MEMBER, joining_member.name, before, "");
                Ok((member_id, Some(change)))
            }
            MembershipChange::RaiseFormat { format } => {
                let before = self.format();
                // Concurrent requests can be applied in any order, and the version must never
                // decrease.
                self.format = before.max(format);
                let change = Change::new("finalize upgrade", "format", before, self.format);
                Ok((self.format.into(), Some(change)))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::ada;

    const HOUR_MS: u64 = 3_600_000;

    fn add_member(membership: &mut Membership, at: u64) -> u64 {
        add_named_member(membership, "four", at)
    }

    fn add_named_member(membership: &mut Membership, name: &str, at: u64) -> u64 {
        let (raft, ingest) = ("four:5051".into(), "four:5050".into());
        let change = MembershipChange::Add {
            name: name.into(),
            raft,
            ingest,
            token_hash: [7; 32],
            needs_keys: true,
        };
        membership.apply(UnixMillis(at), &ada(), change).unwrap().0
    }

    fn join(
        membership: &mut Membership,
        at: u64,
        member_id: u64,
        token: u8,
        name: &str,
        disk: u128,
    ) -> Result<(u64, bool), MembershipError> {
        let change = MembershipChange::Join {
            member_id,
            token_hash: [token; 32],
            name: name.into(),
            disk: Uuid::from_u128(disk),
        };
        membership
            .apply(UnixMillis(at), &ada(), change)
            .map(|(member_id, change)| (member_id, change.is_some()))
    }

    #[test]
    fn accepts_only_unused_unexpired_tokens() {
        let mut membership = Membership::default();
        let member_id = add_member(&mut membership, 0);
        let JoiningMember {
            token_hash, name, ..
        } = membership.joining[&member_id].clone();
        assert!(
            membership
                .verify_token(member_id, token_hash, UnixMillis(23 * HOUR_MS))
                .is_some()
        );
        assert!(
            membership
                .verify_token(member_id, token_hash, UnixMillis(24 * HOUR_MS))
                .is_none()
        );
        assert!(
            membership
                .verify_token(member_id, [99; 32], UnixMillis(0))
                .is_none()
        );

        let mut restored = membership.clone();
        restored.start_new_cluster(None, 7);
        assert!(
            restored
                .verify_token(member_id, token_hash, UnixMillis(0))
                .is_none()
        );

        let disk = Uuid::from_u128(1);
        let join = MembershipChange::Join {
            member_id,
            token_hash,
            name,
            disk,
        };
        membership.apply(UnixMillis(0), &ada(), join).unwrap();
        assert!(
            membership
                .verify_token(member_id, token_hash, UnixMillis(0))
                .is_none()
        );
    }

    #[test]
    fn token_yields_keys_once_and_still_admits_the_member() {
        let mut membership = Membership::default();
        let id = add_member(&mut membership, 0);

        let results = [(); 2].map(|()| membership.redeem_for_keys(id, [7; 32], UnixMillis(0)));

        assert_eq!(results, [Ok(()), Err(UserActionError::NotFound)]);
        assert_eq!(join(&mut membership, 0, id, 7, "four", 1), Ok((id, true)));
    }

    #[test]
    fn new_token_replaces_the_earlier_one_for_the_same_name() {
        let mut membership = Membership::default();
        let [_, other, retry] =
            ["four", "five", "four"].map(|name| add_named_member(&mut membership, name, 0));

        assert!(membership.joining().map(|(id, _)| id).eq([other, retry]));
    }

    #[test]
    fn restored_member_can_have_a_removed_id() {
        let mut membership = Membership::default();
        membership.set_members([1, 2].into());
        membership.set_members([2].into());

        membership.start_new_cluster(None, 1);

        assert!(!membership.was_removed(1) && membership.was_removed(2));
    }

    #[test]
    fn ids_are_never_reused() {
        let mut membership = Membership::default();
        membership.set_members([1, 2, 3].into());
        assert_eq!(add_member(&mut membership, 0), 4);
        membership
            .apply(
                UnixMillis(0),
                &ada(),
                MembershipChange::CancelJoin { member_id: 4 },
            )
            .unwrap();
        assert_eq!(add_member(&mut membership, 0), 5, "IDs are not reused");
        membership.set_members([1, 2, 3, 5].into());
        membership.set_members([1, 2, 3].into());
        assert!(membership.was_removed(5) && !membership.was_removed(3));
        assert_eq!(
            add_member(&mut membership, 0),
            6,
            "a former member's ID is not reused"
        );
    }

    #[test]
    fn token_is_bound_to_name_and_disk_and_expires() {
        let token = 7;
        let wrong_token = 8;
        let [disk, other_disk, late_disk] = [1, 2, 3];
        let mut membership = Membership::default();
        let member_id = add_member(&mut membership, 0);
        assert_eq!(
            join(&mut membership, 0, member_id, wrong_token, "four", disk),
            Err(MembershipError::WrongToken)
        );
        assert_eq!(
            join(&mut membership, 0, member_id, token, "five", disk),
            Err(MembershipError::WrongName)
        );

        // Only the first valid request changes the membership. The same disk can retry, but a
        // different disk can't use the token.
        assert_eq!(
            join(&mut membership, 0, member_id, token, "four", disk),
            Ok((member_id, true))
        );
        assert_eq!(
            join(&mut membership, 0, member_id, token, "four", disk),
            Ok((member_id, false)),
            "a retry should succeed, since the response may have been lost"
        );
        assert_eq!(
            join(&mut membership, 0, member_id, token, "four", other_disk),
            Err(MembershipError::UsedToken)
        );

        // Tokens expire after 24 hours.
        let late_id = add_member(&mut membership, HOUR_MS);
        assert_eq!(
            join(
                &mut membership,
                25 * HOUR_MS,
                late_id,
                token,
                "four",
                late_disk
            ),
            Err(MembershipError::UnknownToken)
        );
    }

    #[test]
    fn join_tokens_are_limited() {
        let mut membership = Membership::default();
        for number in 0..JOINING_MAX {
            add_named_member(&mut membership, &number.to_string(), 0);
        }
        let change = MembershipChange::Add {
            name: "x".into(),
            raft: "x:1".into(),
            ingest: "x:2".into(),
            token_hash: [0; 32],
            needs_keys: false,
        };
        assert_eq!(
            membership.apply(UnixMillis(0), &ada(), change),
            Err(MembershipError::TooManyTokens)
        );
    }
}
