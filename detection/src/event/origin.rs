//! The origin of a process: the login, scheduled job or service that is behind it.
//!
//! These types are only data. The agent decides where a new origin begins, in `enrich/origin`.

use std::sync::Arc;

use tiercel_alert::Text;

use super::{ProcessKey, User};

/// Who or what is behind a process (`origin.*`). A process inherits the origin of the process that
/// has forked it, and keeps that origin when its parents exit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Origin {
    /// A login over SSH.
    RemoteLogin {
        user: Arc<User>,
        connection: Arc<SshConnection>,
    },
    /// A login without a known address. The name tells it apart from other logins of the user.
    LocalLogin { user: Arc<User>, name: Text },
    /// A program such as tmux, which runs commands for every login of its user.
    SharedSession { user: Arc<User>, program: Text },
    /// A scheduled job. The name is its command or its timer unit.
    Job { user: Arc<User>, name: Text },
    Service {
        /// The unit. Without systemd, this is the name of the process that init has started.
        name: Text,
        /// What the service has started for this process, such as `CGI program lookup`.
        entry: Option<Text>,
    },
}

/// A connection that an SSH server has accepted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SshConnection {
    /// The IP address of the client.
    pub address: Text,
    /// The process of the server that runs for as long as the connection is open.
    pub server: ProcessKey,
}

/// Marks a process that starts services, jobs or logins, each of which gets an origin of its own.
/// Only processes of root become launchers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Launcher {
    /// A child of init that has not yet executed the program of its service.
    Init,
    /// A daemon such as cron, which starts jobs.
    Scheduler,
    /// An SSH server, which starts the login of this connection.
    SshServer(Arc<SshConnection>),
}

impl Origin {
    /// Returns the value of `origin.kind`.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::RemoteLogin { .. } | Self::LocalLogin { .. } | Self::SharedSession { .. } => {
                "login"
            }
            Self::Job { .. } => "job",
            Self::Service { .. } => "service",
        }
    }

    /// Returns whether a person may be typing the commands.
    pub fn is_login(&self) -> bool {
        !matches!(self, Self::Job { .. } | Self::Service { .. })
    }

    /// Returns the user of a login or of a job.
    pub fn user(&self) -> Option<&Arc<User>> {
        match self {
            Self::RemoteLogin { user, .. }
            | Self::LocalLogin { user, .. }
            | Self::SharedSession { user, .. }
            | Self::Job { user, .. } => Some(user),
            Self::Service { .. } => None,
        }
    }

    /// Returns the value of `origin.name`.
    pub fn name(&self) -> Option<&Text> {
        match self {
            Self::RemoteLogin { .. } => None,
            Self::SharedSession { program, .. } => Some(program),
            Self::LocalLogin { name, .. } | Self::Job { name, .. } | Self::Service { name, .. } => {
                Some(name)
            }
        }
    }

    /// Returns the value of `origin.entry`.
    pub fn entry(&self) -> Option<&Text> {
        match self {
            Self::Service { entry, .. } => entry.as_ref(),
            Self::RemoteLogin { .. }
            | Self::LocalLogin { .. }
            | Self::SharedSession { .. }
            | Self::Job { .. } => None,
        }
    }
}
