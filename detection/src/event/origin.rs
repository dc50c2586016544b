//! Process origins: the login, scheduled job or service behind a process, and its network server.
//!
//! These are plain data types. The agent assigns origins in `enrich/origin`.

use std::net::SocketAddr;
use std::sync::Arc;

use tiercel_alert::{SharedSession, Text, Timestamp};

use super::{ProcessKey, User};

/// Who or what is behind a process (`origin.*`). The origin is inherited on fork and is kept when
/// the process's ancestors exit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Origin {
    /// An SSH login.
    RemoteLogin {
        user: Arc<User>,
        connection: Arc<SshConnection>,
    },
    /// A login with no known client address. `name` distinguishes it from the user's other logins.
    LocalLogin { user: Arc<User>, name: Text },
    /// A session in a program such as tmux, which any of the user's logins can attach to.
    SharedSession {
        user: Arc<User>,
        program: SharedSession,
    },
    /// A scheduled job. `name` is the job's command or its timer unit.
    Job { user: Arc<User>, name: Text },
    Service {
        /// The unit name or, without systemd, the name of the process that init started.
        name: Text,
        /// The entry point through which the service launched this process, such as
        /// `CGI program lookup`.
        entry: Option<Text>,
    },
}

/// An incoming SSH connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SshConnection {
    /// The client's IP address.
    pub address: Text,
    /// The server process that lives as long as the connection.
    pub server: ProcessKey,
    /// `None` if the agent didn't see the connection open.
    pub socket: Option<SshSocket>,
}

/// The details that match an incoming SSH connection to the client that opened it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SshSocket {
    pub client: SocketAddr,
    pub server: SocketAddr,
    pub accepted_at: Timestamp,
}

/// Marks a process that starts services, jobs or logins, each with its own origin. Only root
/// processes can be launchers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Launcher {
    /// A child of init that hasn't executed its service binary yet.
    Init,
    /// A daemon such as cron, which starts jobs.
    Scheduler,
    /// An SSH server, which starts the login session for this connection.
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

    /// Returns whether this is a login or shared session, where a person may be typing the
    /// commands.
    pub fn is_login(&self) -> bool {
        !matches!(self, Self::Job { .. } | Self::Service { .. })
    }

    /// Returns the user who owns the login or job.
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
    pub fn name(&self) -> Option<&str> {
        match self {
            Self::RemoteLogin { .. } => None,
            Self::SharedSession { program, .. } => Some(program.name()),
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

/// The nearest process that accepts connections, among a process and those that it descends from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Server {
    /// The server's script or executable.
    pub program: Text,
    pub role: ServerRole,
    /// Set while the server's only socket is a local one, and it hasn't forked as an unprivileged
    /// user. That is how a FastCGI server starts out, but also how system daemons stay.
    pub is_tentative: bool,
    /// The remote address of the connection that the worker was handling when it forked.
    pub client: Option<Text>,
    /// Set once the process or an ancestor was run by a server. From then on, `client` can't change.
    pub is_client_final: bool,
}

/// How a process relates to its [`Server`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServerRole {
    /// The server itself, or one of its workers.
    Server,
    /// A program that the server ran, directly or through other commands.
    Command,
    /// A program that an installed script ran, such as a step of a monitoring plugin.
    ScriptStep,
}

impl ServerRole {
    pub fn name(self) -> &'static str {
        match self {
            Self::Server => "server",
            Self::Command => "command",
            Self::ScriptStep => "script_step",
        }
    }
}
