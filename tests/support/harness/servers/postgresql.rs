//! A real PostgreSQL server for archive tests.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::Context;
use tiercel_ports::free_address;

use crate::harness::daemon::Daemon;
use crate::harness::wait::{run_with_timeout, wait_for};

/// Debian installs each PostgreSQL version in a subdirectory of this path.
const INSTALL_ROOT: &str = "/usr/lib/postgresql";

/// Command prefix for running as the `postgres` user, since the server refuses to run as root.
const AS_POSTGRES: [&str; 4] = [
    "setpriv",
    "--reuid=postgres",
    "--regid=postgres",
    "--clear-groups",
];

/// Timeout for each operation, including crash recovery.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A passwordless database server on loopback, with `tiercel` as its superuser. Stopped when
/// dropped.
#[derive(Debug)]
pub struct Postgresql {
    bin_dir: PathBuf,
    /// Holds the data and the socket. Owned by the user that the server runs as.
    directory: tempfile::TempDir,
    log_dir: tempfile::TempDir,
    address: SocketAddr,
    daemon: Option<Daemon>,
}

impl Postgresql {
    /// Initializes a database and starts the server. Returns `None` if PostgreSQL is not installed.
    ///
    /// # Errors
    /// Fails if the server does not start.
    pub fn start() -> anyhow::Result<Option<Self>> {
        // Use the installed version that sorts last.
        let versions = fs::read_dir(INSTALL_ROOT).into_iter().flatten().flatten();
        let Some(bin_dir) = versions.map(|version| version.path().join("bin")).max() else {
            return Ok(None);
        };

        let directory =
            tempfile::tempdir().context("failed to create a directory for PostgreSQL")?;
        let log_dir = tempfile::tempdir().context("failed to create a directory for logs")?;
        let mut server = Self {
            bin_dir,
            directory,
            log_dir,
            address: free_address()?,
            daemon: None,
        };

        // When we're root, the server runs as `postgres` and needs to own its directory.
        if nix::unistd::geteuid().is_root() {
            server.run(
                Command::new("chown")
                    .arg("postgres")
                    .arg(server.directory.path()),
            )?;
        }

        let data = server.data_dir();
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

    /// Returns the address that clients connect to.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Kills the server to simulate a crash.
    ///
    /// # Errors
    /// Fails if the signal cannot be sent.
    pub fn kill(&mut self) -> anyhow::Result<()> {
        self.daemon
            .take()
            .map_or(Ok(()), |mut daemon| daemon.kill())
    }

    /// Starts the stopped server and waits until it responds.
    ///
    /// # Errors
    /// Fails if the server does not respond in time.
    pub fn restart(&mut self) -> anyhow::Result<()> {
        let data = self.data_dir().display().to_string();
        let socket_dir = self.directory.path().display().to_string();
        let port = self.address.port().to_string();
        let options = [
            "-D",
            &data,
            "-p",
            &port,
            "-k",
            &socket_dir,
            "-h",
            "127.0.0.1",
        ];

        let command = self.command("postgres");
        let leading_arguments = command.get_args().filter_map(|argument| argument.to_str());
        let arguments: Vec<&str> = leading_arguments.chain(options).collect();
        self.daemon = Some(Daemon::start(
            "postgresql",
            Path::new(command.get_program()),
            &arguments,
            self.log_dir.path(),
        )?);

        wait_for("PostgreSQL", TIMEOUT, || self.query("SELECT 1").ok())?;
        Ok(())
    }

    /// Runs a query and returns one line per row.
    ///
    /// # Errors
    /// Fails if the server does not respond or rejects the statement.
    pub fn query(&self, sql: &str) -> anyhow::Result<String> {
        self.run(self.client().args(["-c", sql]))
    }

    /// Writes a query's results to a file, one line per row.
    ///
    /// # Errors
    /// Fails if the server does not respond or rejects the statement.
    pub fn export(&self, sql: &str, file: &Path) -> anyhow::Result<()> {
        self.run(self.client().args(["-c", sql, "-o"]).arg(file))
            .map(drop)
    }

    /// Runs a SQL file, with each statement in its own transaction.
    ///
    /// # Errors
    /// Fails if any statement fails.
    pub fn execute_file(&self, file: &Path) -> anyhow::Result<()> {
        self.run(
            self.client()
                .args(["-v", "ON_ERROR_STOP=1", "-o", "/dev/null", "-f"])
                .arg(file),
        )
        .map(drop)
    }

    fn client(&self) -> Command {
        let mut client = Command::new(self.bin_dir.join("psql"));
        let port = self.address.port();
        client.args([
            "-qAtX",
            "-d",
            &format!("host=127.0.0.1 port={port} user=tiercel dbname=postgres"),
        ]);
        client
    }

    fn data_dir(&self) -> PathBuf {
        self.directory.path().join("data")
    }

    fn command(&self, program: &str) -> Command {
        let program = self.bin_dir.join(program);
        if !nix::unistd::geteuid().is_root() {
            return Command::new(program);
        }
        let mut command = Command::new(AS_POSTGRES[0]);
        command.args(&AS_POSTGRES[1..]).arg(program);
        command
    }

    fn run(&self, command: &mut Command) -> anyhow::Result<String> {
        let output = run_with_timeout(command.current_dir("/"), TIMEOUT)?;
        anyhow::ensure!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr).trim()
        );
        Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    }
}
