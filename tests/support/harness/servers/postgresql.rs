//! A real PostgreSQL server for tests of archives.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::Context;
use tiercel_ports::free_address;

use crate::harness::daemon::Daemon;
use crate::harness::wait::{run_bounded, wait_for};

/// Where Debian has the programs, below a directory for each version.
const PROGRAMS: &str = "/usr/lib/postgresql";

/// Runs a program as the user of the server, which refuses to run as root.
const AS_POSTGRES: [&str; 4] = [
    "setpriv",
    "--reuid=postgres",
    "--regid=postgres",
    "--clear-groups",
];

/// Time limit of each step, such as the recovery after a kill.
const TIME_LIMIT: Duration = Duration::from_secs(60);

/// Database server on loopback without passwords, whose superuser is `tiercel`; stopped when
/// dropped.
#[derive(Debug)]
pub struct Postgresql {
    programs: PathBuf,
    /// The directory with the data and the socket. It belongs to the user of the server.
    directory: tempfile::TempDir,
    logs: tempfile::TempDir,
    address: SocketAddr,
    daemon: Option<Daemon>,
}

impl Postgresql {
    /// Creates a database and starts its server; `None` if PostgreSQL is not installed.
    ///
    /// # Errors
    /// Fails if the server does not start.
    pub fn start() -> anyhow::Result<Option<Self>> {
        // `PROGRAMS` has a directory for each installed version. Take the last one by name.
        let versions = fs::read_dir(PROGRAMS).into_iter().flatten().flatten();
        let Some(programs) = versions.map(|version| version.path().join("bin")).max() else {
            return Ok(None);
        };

        let directory =
            tempfile::tempdir().context("failed to create a directory for PostgreSQL")?;
        let logs = tempfile::tempdir().context("failed to create a directory for logs")?;
        let mut server = Self {
            programs,
            directory,
            logs,
            address: free_address()?,
            daemon: None,
        };

        // PostgreSQL refuses to run as root, so it then runs as the user `postgres`.
        if nix::unistd::geteuid().is_root() {
            server.run(
                Command::new("chown")
                    .arg("postgres")
                    .arg(server.directory.path()),
            )?;
        }

        let data = server.data();
        server.run(
            server
                .command("initdb")
                .args([
                    "-U",
                    "tiercel",
                    "-A",
                    "trust",
                    "-E",
                    "UTF8",
                    "--locale=C",
                    "-D",
                ])
                .arg(data),
        )?;

        server.restart()?;
        Ok(Some(server))
    }

    /// Returns the address for clients.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Kills the server, like a crash of its machine.
    ///
    /// # Errors
    /// Fails if the signal cannot be sent.
    pub fn kill(&mut self) -> anyhow::Result<()> {
        self.daemon
            .take()
            .map_or(Ok(()), |mut daemon| daemon.kill())
    }

    /// Starts the server again and waits until it responds.
    ///
    /// # Errors
    /// Fails if it does not respond in time.
    pub fn restart(&mut self) -> anyhow::Result<()> {
        let data = self.data().display().to_string();
        let sockets = self.directory.path().display().to_string();
        let port = self.address.port().to_string();
        let options = ["-D", &data, "-p", &port, "-k", &sockets, "-h", "127.0.0.1"];

        let command = self.command("postgres");
        let program = command.get_args().filter_map(|argument| argument.to_str());
        let arguments: Vec<&str> = program.chain(options).collect();
        self.daemon = Some(Daemon::start(
            "postgresql",
            Path::new(command.get_program()),
            &arguments,
            self.logs.path(),
        )?);

        wait_for("PostgreSQL", TIME_LIMIT, || self.query("SELECT 1").ok())?;
        Ok(())
    }

    /// Runs SQL and returns the rows as lines.
    ///
    /// # Errors
    /// Fails if the server does not respond or rejects the statement.
    pub fn query(&self, sql: &str) -> anyhow::Result<String> {
        self.run(self.client().args(["-c", sql]))
    }

    /// Writes the rows of a query to a file, as lines.
    ///
    /// # Errors
    /// Fails if the server does not respond or rejects the statement.
    pub fn export(&self, sql: &str, file: &Path) -> anyhow::Result<()> {
        self.run(self.client().args(["-c", sql, "-o"]).arg(file))
            .map(drop)
    }

    /// Runs each statement of a file in a transaction of its own.
    ///
    /// # Errors
    /// Fails if a statement fails.
    pub fn execute(&self, file: &Path) -> anyhow::Result<()> {
        self.run(
            self.client()
                .args(["-v", "ON_ERROR_STOP=1", "-o", "/dev/null", "-f"])
                .arg(file),
        )
        .map(drop)
    }

    fn client(&self) -> Command {
        let mut client = Command::new(self.programs.join("psql"));
        let port = self.address.port();
        client.args([
            "-qAtX",
            "-d",
            &format!("host=127.0.0.1 port={port} user=tiercel dbname=postgres"),
        ]);
        client
    }

    fn data(&self) -> PathBuf {
        self.directory.path().join("data")
    }

    fn command(&self, program: &str) -> Command {
        let program = self.programs.join(program);
        if !nix::unistd::geteuid().is_root() {
            return Command::new(program);
        }
        let mut command = Command::new(AS_POSTGRES[0]);
        command.args(&AS_POSTGRES[1..]).arg(program);
        command
    }

    fn run(&self, command: &mut Command) -> anyhow::Result<String> {
        let output = run_bounded(command.current_dir("/"), TIME_LIMIT)?;
        anyhow::ensure!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr).trim()
        );
        Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    }
}
