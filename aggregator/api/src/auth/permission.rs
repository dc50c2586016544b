//! Permissions and the roles that grant them.

use tiercel_tls::ClientRole;

/// The permission that a route requires. Operations are recorded in the audit log unless they
/// require only `Public` or `Read`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub(crate) enum Permission {
    /// No authentication required, for example to log in.
    Public,
    /// Read alerts, agents, receivers, the cluster and the audit log.
    Read,
    /// Change your own password, and create and revoke your own tokens.
    ManageOwnAccount,
    /// Create and expire silences.
    Silence,
    /// Triage and comment on incidents.
    Acknowledge,
    /// Search all agents' journals.
    SearchActivity,
    /// Run the response actions that a node allows (kill, pause, isolate and collect), undo them,
    /// and suspend them.
    Respond,
    /// Submit alerts, like an agent.
    AddAlerts,
    /// Resend or discard dead letters, and test receivers.
    ManageNotifications,
    /// Add, change and remove users, and revoke their tokens.
    ManageUsers,
    /// Remove agents, revoke join tokens, and resume response actions.
    ManageAgents,
    /// Create join tokens for agents and members.
    CreateJoinTokens,
    /// Change and remove members, and transfer leadership.
    ManageMembers,
    /// Revoke the certificates of agents, clients and former members.
    RevokeCertificates,
    /// Read and change the shared configuration, which can contain secrets.
    ManageConfig,
    /// Push, promote and roll back rule bundles.
    ManageRules,
    /// Download the replicated state, and write snapshots.
    Backup,
    /// Enable a new version's features, which locks out older versions.
    FinalizeUpgrade,
}

/// Each role also inherits the permissions of the roles listed before it.
const ROLE_PERMISSIONS: [(ClientRole, &[Permission]); 4] = [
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
            Permission::CreateJoinTokens,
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
        ROLE_PERMISSIONS
            .iter()
            .flat_map(|(_, permissions)| *permissions)
            .copied()
    }

    /// Returns the lowest role that has this permission.
    pub(crate) fn role(self) -> ClientRole {
        let role = ROLE_PERMISSIONS
            .iter()
            .find(|(_, permissions)| permissions.contains(&self));
        role.map_or(ClientRole::Admin, |(role, _)| *role)
    }

    /// Returns the name used in error messages and the web UI.
    pub(crate) fn name(self) -> &'static str {
        self.into()
    }
}
