//! Permissions, and the roles that have them.

use tiercel_tls::ClientRole;

/// What a route requires. Everything except `Public` and `Read` is in the audit log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub(crate) enum Permission {
    /// The route needs no authentication, as for a login.
    Public,
    /// Read alerts, agents, receivers, the cluster and the audit log.
    Read,
    /// Change one's own password, and create and revoke one's own tokens.
    ManageOwnAccount,
    /// Create and expire silences.
    Silence,
    /// Decide about incidents, and comment on them.
    Acknowledge,
    /// Search the journals of all agents.
    SearchActivity,
    /// Kill, pause, isolate and collect as far as a node permits that, undo it, and suspend response.
    Respond,
    /// Add alerts, as agents do.
    AddAlerts,
    /// Resend or discard dead letters, and test receivers.
    ManageNotifications,
    /// Add, change and remove users, and revoke their tokens.
    ManageUsers,
    /// Remove agents, create the tokens with which hosts join, and resume response.
    ManageAgents,
    /// Add, change and remove members, and choose the leader.
    ManageMembers,
    /// Revoke the certificates of agents, clients and former members.
    RevokeCertificates,
    /// Read and change the shared configuration, which can contain secrets.
    ManageConfig,
    /// Push, promote and roll back rule bundles.
    ManageRules,
    /// Download the replicated state, and write snapshots.
    Backup,
    /// Enable what a new version adds, which excludes older versions.
    FinalizeUpgrade,
}

/// The permissions that each role has in addition to the permissions of the role before it.
const ADDED: [(ClientRole, &[Permission]); 4] = [
    (
        ClientRole::Viewer,
        &[
            Permission::Public,
            Permission::Read,
            Permission::ManageOwnAccount,
        ],
    ),
    (
        ClientRole::Analyst,
        &[
            Permission::Silence,
            Permission::Acknowledge,
            Permission::SearchActivity,
            Permission::AddAlerts,
            Permission::ManageNotifications,
        ],
    ),
    (ClientRole::Responder, &[Permission::Respond]),
    (
        ClientRole::Admin,
        &[
            Permission::ManageUsers,
            Permission::ManageAgents,
            Permission::ManageMembers,
            Permission::RevokeCertificates,
            Permission::ManageConfig,
            Permission::ManageRules,
            Permission::Backup,
            Permission::FinalizeUpgrade,
        ],
    ),
];

impl Permission {
    pub(crate) fn all() -> impl Iterator<Item = Self> {
        ADDED.iter().flat_map(|(_, added)| *added).copied()
    }

    /// Returns the lowest role that has this permission.
    pub(crate) fn role(self) -> ClientRole {
        let role = ADDED.iter().find(|(_, added)| added.contains(&self));
        role.map_or(ClientRole::Admin, |(role, _)| *role)
    }

    /// Returns the name for errors and for the web UI.
    pub(crate) fn name(self) -> &'static str {
        self.into()
    }
}
