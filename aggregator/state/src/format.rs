//! The number of the stored format; [`codec`](crate::codec) describes how to add one.

/// The newest format that this release reads and writes.
pub const FORMAT: u32 = 4;

/// Since this format, accounts from single sign-on have issuer and subject, and tokens never gain permissions.
pub(crate) const ACCOUNTS_FORMAT: u32 = 3;

/// Since this format, a finding that was resolved as an attack is open and notified again with its next alert.
pub(crate) const RETURNING_ATTACKS_FORMAT: u32 = 3;

/// Since this format, messages about groups are stored and updated.
pub(crate) const GROUP_MESSAGES_FORMAT: u32 = 3;

/// Since this format, receivers hear of a second node that has a finding.
pub(crate) const FURTHER_NODES_FORMAT: u32 = 3;

/// Since this format, the reports of agents have the states of their components.
pub const AGENT_HEALTH_FORMAT: u32 = 3;

/// Since this format, certificates can be revoked.
pub const REVOCATIONS_FORMAT: u32 = 3;

/// Since this format, there are incidents, exceptions and recurring silences, and a finding that was resolved as expected
/// triggers no notifications.
pub const INCIDENTS_FORMAT: u32 = 4;
