//! The agent under test.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use serde_json::{Value, json};
use tiercel_ports::free_address;
use tiercel_tls::TlsFiles;

use super::binaries::binary;
use super::daemon::Daemon;
use super::http;
use super::pki::tls_section;
use super::wait::wait_for;

/// How long to wait for the BPF programs to attach.
const READY_TIMEOUT: Duration = Duration::from_secs(90);

/// Environment variable with the path to a script that starts the agent in a container. See
/// `dev/kubernetes/test-agent.sh`.
const CONTAINER_SCRIPT_VAR: &str = "TIERCEL_TEST_AGENT";

/// Settings for a test agent.
#[derive(Debug)]
pub struct AgentSetup {
    /// Rule files in load order.
    pub rules: Vec<PathBuf>,
    /// The `capture.scope` section.
    pub scope: Value,
    /// The aggregator addresses and the agent's client certificate, or `None` to keep alerts local.
    pub uplink: Option<(Vec<SocketAddr>, TlsFiles)>,
}

/// A running agent. It writes alerts as JSON to `alerts.jsonl` and as text to stdout.
#[derive(Debug)]
pub struct Agent {
    daemon: Daemon,
    program: PathBuf,
    directory: PathBuf,
    status_address: SocketAddr,
}

impl Agent {
    /// Starts an agent and waits until it is ready.
    ///
    /// # Errors
    /// Fails if the agent is not ready in time; the message contains its log.
    pub fn start(directory: &Path, setup: &AgentSetup) -> anyhow::Result<Self> {
        Self::start_with(directory, setup, |_| ())
    }

    /// Like [`Self::start`], with changes to the configuration.
    ///
    /// # Errors
    /// Fails if the agent is not ready in time; the message contains its log.
    pub fn start_with(
        directory: &Path,
        setup: &AgentSetup,
        configure: impl FnOnce(&mut Value),
    ) -> anyhow::Result<Self> {
        let program = std::env::var_os(CONTAINER_SCRIPT_VAR)
            .map_or_else(|| binary("tiercel-agent"), |path| Ok(path.into()))?;
        Self::start_binary(&program, directory, setup, configure)
    }

    /// Like [`Self::start_with`], but runs a specific agent binary.
    ///
    /// # Errors
    /// Fails if the agent is not ready in time; the message contains its log.
    pub fn start_binary(
        program: &Path,
        directory: &Path,
        setup: &AgentSetup,
        configure: impl FnOnce(&mut Value),
    ) -> anyhow::Result<Self> {
        let status_address = free_address()?;
        std::fs::create_dir_all(directory).context("failed to create the agent directory")?;

        let mut config = build_config(directory, status_address, setup);
        configure(&mut config);
        let config = serde_json::to_string_pretty(&config)
            .context("failed to serialize the configuration")?;
        std::fs::write(directory.join("agent.yaml"), config)
            .context("failed to write agent.yaml")?;

        let mut agent = Self {
            daemon: launch(program, directory)?,
            program: program.to_owned(),
            directory: directory.to_path_buf(),
            status_address,
        };
        agent.wait_ready()?;
        Ok(agent)
    }

    /// Sends SIGKILL.
    ///
    /// # Errors
    /// Fails if the signal cannot be sent.
    pub fn kill(&mut self) -> anyhow::Result<()> {
        self.daemon.kill()
    }

    /// Sends SIGTERM and waits for the agent to exit.
    ///
    /// # Errors
    /// Fails if the agent does not exit in time or exits with an error.
    pub fn terminate(&mut self) -> anyhow::Result<()> {
        let status = self.daemon.terminate()?;
        anyhow::ensure!(
            status.success(),
            "agent exited with {status}{}",
            self.daemon.log_tail()
        );
        Ok(())
    }

    /// Returns whether the process is running.
    pub fn is_running(&mut self) -> bool {
        self.daemon.is_running()
    }

    /// Restarts the agent with the same configuration and waits until it is ready.
    ///
    /// # Errors
    /// Fails if the agent is not ready in time.
    pub fn restart(&mut self) -> anyhow::Result<()> {
        self.daemon = launch(&self.program, &self.directory)?;
        self.wait_ready()
    }

    /// Like [`Self::restart`], but with a different binary from now on.
    ///
    /// # Errors
    /// Fails if the agent is not ready in time.
    pub fn restart_with_binary(&mut self, program: &Path) -> anyhow::Result<()> {
        self.program = program.to_owned();
        self.restart()
    }

    /// Returns the alerts written so far, oldest first. Ignores a partially written last line.
    pub fn alerts(&self) -> Vec<Value> {
        let text = std::fs::read_to_string(self.alerts_file()).unwrap_or_default();
        text.lines()
            .filter_map(|line| serde_json::from_str(line).ok())
            .collect()
    }

    /// Returns the path to the JSON Lines alert file.
    pub fn alerts_file(&self) -> PathBuf {
        self.directory.join("alerts.jsonl")
    }

    /// Returns the text-format alerts that the agent has written to stdout.
    pub fn text_lines(&self) -> Vec<String> {
        self.daemon.output().lines().map(str::to_owned).collect()
    }

    /// Fetches the metrics.
    ///
    /// # Errors
    /// Fails if the agent does not respond.
    pub fn metrics(&self) -> anyhow::Result<String> {
        Ok(http::get(self.status_address, "/metrics")?.1)
    }

    /// Returns the address of the agent's web server, which serves its status and metrics.
    pub fn status_address(&self) -> SocketAddr {
        self.status_address
    }

    /// Returns the underlying process.
    pub fn daemon(&self) -> &Daemon {
        &self.daemon
    }

    fn wait_ready(&mut self) -> anyhow::Result<()> {
        let status_address = self.status_address;
        let daemon = &mut self.daemon;
        let mut has_exited = false;
        let ready = wait_for("the agent to be ready", READY_TIMEOUT, || {
            has_exited = !daemon.is_running();
            let is_ready = http::get(status_address, "/readyz").is_ok_and(|(code, _)| code == 200);
            (is_ready || has_exited).then_some(())
        });

        let log_tail = || self.daemon.log_tail();
        ready.with_context(log_tail)?;
        anyhow::ensure!(!has_exited, "agent exited during startup{}", log_tail());

        if std::env::var_os(CONTAINER_SCRIPT_VAR).is_some() {
            self.daemon.follow_into_container()?;
        }
        Ok(())
    }
}

fn launch(program: &Path, directory: &Path) -> anyhow::Result<Daemon> {
    let config = directory.join("agent.yaml");
    let config = config
        .to_str()
        .context("temporary directory path is not UTF-8")?;
    Daemon::start("agent", program, &["run", "--config", config], directory)
}

fn build_config(directory: &Path, status_address: SocketAddr, setup: &AgentSetup) -> Value {
    let mut config = json!({
        "node": { "name": "web-1" },
        "rules": { "builtin": false, "files": setup.rules, "watch": false },
        "capture": { "source": "kernel", "scope": setup.scope },
        "outputs": {
            "stdout": { "enabled": true, "format": "text" },
            "file": { "enabled": true, "path": directory.join("alerts.jsonl"), "format": "json" },
        },
        "webserver": { "listen": status_address },
    });
    if let Some((aggregators, tls)) = &setup.uplink {
        config["uplink"] = json!({
            "aggregators": aggregators,
            "server_name": "localhost",
            "tls": tls_section(tls),
            "spool": { "directory": directory.join("spool") },
        });
    }
    config
}
