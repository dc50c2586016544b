//! Current members, join tokens, and the IDs of removed members.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tiercel_alert::Text;
use uuid::Uuid;

use crate::format::FORMAT;
use crate::{Change, UnixMillis};

/// Limit for unused join tokens; a cluster has only a few members.
const JOINING_MAX: usize = 32;

/// Lifetime of a join token: enough to set up a machine.
const JOIN_TOKEN_VALID_MS: u64 = 24 * 3_600_000;

/// Limit for IDs of removed members. Beyond it the lowest one is evicted.
const DEPARTED_MAX: usize = 1_000;

/// The members in the replicated state. openraft has a list of its own.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    /// The highest ID that was ever assigned.
    last_node: u64,
    members: BTreeSet<u64>,
    departed: BTreeSet<u64>,
    joining: BTreeMap<u64, JoiningMember>,
    /// Clusters from which this one was restored or recovered. Their remaining members must stop.
    ancestors: Vec<Uuid>,
    /// The format of stored and sent data; 0 before the cluster has an ID.
    format: u32,
}

/// A node that has a join token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoiningMember {
    /// The name that its certificate must have.
    pub name: Text,
    /// Where peers will reach it.
    pub raft: Text,
    /// Where agents will reach it.
    pub ingest: Text,
    /// SHA-256 of the token.
    pub token: [u8; 32],
    /// The disk of the node that used the token. Only this node may repeat the request.
    pub disk: Option<Uuid>,
    /// When the token was created.
    pub at: UnixMillis,
}

/// A change of the members or of the format. Each one is in the audit log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MembershipChange {
    /// Creates a join token for a new node ID.
    Add {
        /// The name that its certificate must have.
        name: Text,
        /// Where peers will reach it.
        raft: Text,
        /// Where agents will reach it.
        ingest: Text,
        /// SHA-256 of the token.
        token: [u8; 32],
    },
    /// Uses a join token.
    Join {
        node: u64,
        /// SHA-256 of the token.
        token: [u8; 32],
        name: Text,
        disk: Uuid,
    },
    /// Revokes a join token.
    CancelJoin { node: u64 },
    /// Ends an upgrade: data is stored and sent in the format of the new release.
    RaiseFormat { format: u32 },
}

/// Why a change of the members was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum MembershipError {
    /// The limit for join tokens is reached.
    #[error(
        "{JOINING_MAX} join tokens are unused; revoke one with `tiercelctl cluster remove`, or wait until one expires"
    )]
    TooMany,
    /// The join token does not exist.
    #[error(
        "the join token is unknown, expired or revoked; create one with `tiercelctl cluster add`"
    )]
    Unknown,
    /// The token is not the one that was created for this node ID.
    #[error("the token is wrong")]
    WrongToken,
    #[error("the token was made for a node with another name in its certificate")]
    WrongName,
    #[error(
        "the token was used by another node, or by this one before it lost its disk: make a new one"
    )]
    Used,
}

impl Membership {
    /// Nodes that have a join token and have not joined yet, by ID.
    pub fn joining(&self) -> impl Iterator<Item = (u64, &JoiningMember)> {
        self.joining
            .iter()
            .map(|(node, joining_member)| (*node, joining_member))
    }

    /// Returns the node with this ID, if it has a join token.
    pub fn joining_member(&self, node: u64) -> Option<&JoiningMember> {
        self.joining.get(&node)
    }

    /// Returns the node with this ID, if this is the digest of its token, and the token is neither
    /// used nor expired.
    pub fn invited(&self, node: u64, token: [u8; 32], now: UnixMillis) -> Option<&JoiningMember> {
        let member = self.joining_member(node)?;
        let is_open = member.disk.is_none() && now.since_ms(member.at) < JOIN_TOKEN_VALID_MS;
        (is_open && member.token == token).then_some(member)
    }

    /// Whether the node was removed. IDs are never reused.
    pub fn has_left(&self, node: u64) -> bool {
        self.departed.contains(&node)
    }

    /// Whether this cluster was restored or recovered from the cluster with this ID.
    pub fn continues(&self, cluster: Uuid) -> bool {
        self.ancestors.contains(&cluster)
    }

    /// The clusters from which this one was restored or recovered, the oldest first.
    pub fn ancestors(&self) -> impl Iterator<Item = &Uuid> {
        self.ancestors.iter()
    }

    /// The format of stored and sent data.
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
        self.departed.extend(self.members.difference(&members));
        while self.departed.len() > DEPARTED_MAX {
            self.departed.pop_first();
        }
        self.last_node = self
            .last_node
            .max(members.last().copied().unwrap_or_default());
        self.joining.retain(|node, _| !members.contains(node));
        self.members = members;
    }

    /// Continues as another cluster, with this node as its only member.
    pub(crate) fn start_new_cluster(&mut self, ancestor: Option<Uuid>, member: u64) {
        self.ancestors.extend(ancestor);
        self.set_members([member].into());

        // A token that was open in a backup may have been used or revoked since.
        self.joining.clear();
    }

    /// Applies a change. Returns the ID of the affected node or the new format, and an entry for
    /// the audit log unless nothing has changed.
    pub(crate) fn apply(
        &mut self,
        at: UnixMillis,
        change: MembershipChange,
    ) -> Result<(u64, Option<Change>), MembershipError> {
        self.joining
            .retain(|_, joining_member| at.since_ms(joining_member.at) < JOIN_TOKEN_VALID_MS);

        match change {
            MembershipChange::Add {
                name,
                raft,
                ingest,
                token,
            } => {
                if self.joining.len() >= JOINING_MAX {
                    return Err(MembershipError::TooMany);
                }

                self.last_node += 1;
                let node = self.last_node;
                let change = Change::new(
                    "add member",
                    node,
                    "",
                    format_args!("{name} at {raft}, {ingest} for agents"),
                );
                self.joining.insert(
                    node,
                    JoiningMember {
                        name,
                        raft,
                        ingest,
                        token,
                        disk: None,
                        at,
                    },
                );
                Ok((node, Some(change)))
            }
            MembershipChange::Join {
                node,
                token,
                name,
                disk,
            } => {
                let joining_member = self
                    .joining
                    .get_mut(&node)
                    .ok_or(MembershipError::Unknown)?;
                if joining_member.token != token {
                    return Err(MembershipError::WrongToken);
                }
                if joining_member.name != name {
                    return Err(MembershipError::WrongName);
                }

                // The first request binds the token to its disk. Only that disk may repeat the
                // request.
                match joining_member.disk {
                    Some(known) if known != disk => Err(MembershipError::Used),
                    Some(_) => Ok((node, None)),
                    None => {
                        joining_member.disk = Some(disk);
                        Ok((node, Some(Change::new("join", node, "joining", "learner"))))
                    }
                }
            }
            MembershipChange::CancelJoin { node } => {
                let joining_member = self.joining.remove(&node).ok_or(MembershipError::Unknown)?;
                let before = format!("{}, joining", joining_member.name);
                Ok((node, Some(Change::new("remove member", node, before, ""))))
            }
            MembershipChange::RaiseFormat { format } => {
                let before = self.format();
                // Two concurrent requests can be applied in any order, and the format must not
                // fall.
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

    const HOUR_MS: u64 = 3_600_000;

    fn add(membership: &mut Membership, at: u64) -> u64 {
        let (raft, ingest) = ("four:5051".into(), "four:5050".into());
        let change = MembershipChange::Add {
            name: "four".into(),
            raft,
            ingest,
            token: [7; 32],
        };
        membership.apply(UnixMillis(at), change).unwrap().0
    }

    fn join(
        membership: &mut Membership,
        at: u64,
        node: u64,
        token: u8,
        name: &str,
        disk: u128,
    ) -> Result<(u64, bool), MembershipError> {
        let change = MembershipChange::Join {
            node,
            token: [token; 32],
            name: name.into(),
            disk: Uuid::from_u128(disk),
        };
        membership
            .apply(UnixMillis(at), change)
            .map(|(node, change)| (node, change.is_some()))
    }

    #[test]
    fn only_an_open_token_is_an_invitation() {
        let mut membership = Membership::default();
        let node = add(&mut membership, 0);
        let JoiningMember { token, name, .. } = membership.joining[&node].clone();
        assert!(
            membership
                .invited(node, token, UnixMillis(23 * HOUR_MS))
                .is_some()
        );
        assert!(
            membership
                .invited(node, token, UnixMillis(24 * HOUR_MS))
                .is_none()
        );
        assert!(membership.invited(node, [99; 32], UnixMillis(0)).is_none());

        let mut restored = membership.clone();
        restored.start_new_cluster(None, 7);
        assert!(restored.invited(node, token, UnixMillis(0)).is_none());

        let disk = Uuid::from_u128(1);
        let join = MembershipChange::Join {
            node,
            token,
            name,
            disk,
        };
        membership.apply(UnixMillis(0), join).unwrap();
        assert!(membership.invited(node, token, UnixMillis(0)).is_none());
    }

    #[test]
    fn ids_are_never_given_twice() {
        let mut membership = Membership::default();
        membership.set_members([1, 2, 3].into());
        assert_eq!(add(&mut membership, 0), 4);
        membership
            .apply(UnixMillis(0), MembershipChange::CancelJoin { node: 4 })
            .unwrap();
        assert_eq!(add(&mut membership, 0), 5, "IDs are not reused");
        membership.set_members([1, 2, 3, 5].into());
        membership.set_members([1, 2, 3].into());
        assert!(membership.has_left(5) && !membership.has_left(3));
        assert_eq!(add(&mut membership, 0), 6, "that of a former member too");
    }

    #[test]
    fn token_lets_one_disk_of_one_name_in_for_a_day() {
        // `add` reserves a node ID for a member named "four" with this token. `join` presents a
        // token, a name and a disk ID for that node. The second argument of both is the time in
        // milliseconds.
        let token = 7;
        let wrong_token = 8;
        let [disk, other_disk, late_disk] = [1, 2, 3];
        let mut membership = Membership::default();
        let node = add(&mut membership, 0);
        assert_eq!(
            join(&mut membership, 0, node, wrong_token, "four", disk),
            Err(MembershipError::WrongToken)
        );
        assert_eq!(
            join(&mut membership, 0, node, token, "five", disk),
            Err(MembershipError::WrongName)
        );

        // The first valid request changes the membership (`true`). The same disk may repeat the
        // request, but another disk cannot use the token.
        assert_eq!(
            join(&mut membership, 0, node, token, "four", disk),
            Ok((node, true))
        );
        assert_eq!(
            join(&mut membership, 0, node, token, "four", disk),
            Ok((node, false)),
            "the answer may have been lost"
        );
        assert_eq!(
            join(&mut membership, 0, node, token, "four", other_disk),
            Err(MembershipError::Used)
        );

        // A token that was created in hour 1 has expired in hour 25.
        let late = add(&mut membership, HOUR_MS);
        assert_eq!(
            join(
                &mut membership,
                25 * HOUR_MS,
                late,
                token,
                "four",
                late_disk
            ),
            Err(MembershipError::Unknown)
        );
    }

    #[test]
    fn join_tokens_are_limited() {
        let mut membership = Membership::default();
        for _ in 0..JOINING_MAX {
            add(&mut membership, 0);
        }
        let change = MembershipChange::Add {
            name: "x".into(),
            raft: "x:1".into(),
            ingest: "x:2".into(),
            token: [0; 32],
        };
        assert_eq!(
            membership.apply(UnixMillis(0), change),
            Err(MembershipError::TooMany)
        );
    }
}
