//! Drives the lab in `dev/lab`: three Debian hosts with real agents, and one aggregator.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;
use serde_json::Value;

use super::{Scratch, binary, missing_kernel_support};

/// Timeout for each lab command. Startup takes 20 seconds on an idle machine.
const COMMAND_TIMEOUT: &str = "180s";

/// A running lab, torn down when dropped. Each method fails if the underlying `dev/lab/lab.sh`
/// command fails.
#[derive(Debug)]
pub struct Lab {
    scratch: Scratch,
    /// Resolved once, so that the lab can still be torn down while another build is replacing the
    /// binaries.
    bin_dir: PathBuf,
}

impl Lab {
    /// Client addresses that users log in from.
    pub const CLIENT_A: &str = "192.0.2.10";
    pub const CLIENT_B: &str = "192.0.2.20";
    pub const CLIENT_C: &str = "198.51.100.30";
    pub const CLIENT_D: &str = "198.51.100.40";

    /// The address of the `web-1` host.
    pub const WEB_1: &str = "10.77.0.11";

    /// Returns the reason the lab can't run on this machine, if any.
    pub fn missing_requirement() -> Option<String> {
        if !repository_path(".tools/images/lab.recipe").exists() {
            return Some("the lab image is missing; run `dev/setup.sh lab`".to_owned());
        }
        missing_kernel_support()
    }

    /// Starts a lab, and waits until its agents are connected.
    pub fn start() -> anyhow::Result<Self> {
        let agent = binary("tiercel-agent")?;
        let bin_dir = agent
            .parent()
            .context("the agent binary has no parent directory")?;
        let lab = Self {
            scratch: Scratch::new("lab")?,
            bin_dir: bin_dir.to_owned(),
        };
        lab.run(&["up"])?;
        Ok(lab)
    }

    /// Returns the path of `lab.sh`.
    pub fn script() -> PathBuf {
        repository_path("dev/lab/lab.sh")
    }

    /// Runs `lab.sh` with these arguments, and returns its output.
    pub fn run(&self, arguments: &[&str]) -> anyhow::Result<String> {
        let output = Command::new("timeout")
            .arg(COMMAND_TIMEOUT)
            .arg(Self::script())
            .args(arguments)
            .env("TIERCEL_BIN_DIR", &self.bin_dir)
            .env("TIERCEL_LAB_DIR", self.scratch.join("lab"))
            .output()
            .context("failed to run lab.sh")?;

        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        anyhow::ensure!(
            output.status.success(),
            "lab.sh {arguments:?} failed: {text}{}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(text)
    }

    /// Runs a scenario from `dev/lab/scenarios` and returns the alerts it raised.
    pub fn run_scenario(&self, scenario: &str) -> anyhow::Result<Vec<Value>> {
        self.run_and_collect_alerts(&["scenario", scenario])
    }

    /// Logs in to `target` (such as `alice@db-1`) from `client` (such as `CLIENT_A`), runs a command, and
    /// returns the alerts it raised.
    pub fn log_in(&self, client: &str, target: &str, command: &str) -> anyhow::Result<Vec<Value>> {
        self.run_and_collect_alerts(&["login", client, target, command])
    }

    /// Runs `lab.sh` with the given arguments and returns the alerts raised while it ran.
    pub fn run_and_collect_alerts(&self, arguments: &[&str]) -> anyhow::Result<Vec<Value>> {
        let earlier_alerts = self.alerts()?;
        self.run(arguments)?;
        self.run(&["settle"])?;

        let mut alerts = self.alerts()?;
        alerts.retain(|alert| earlier_alerts.iter().all(|old| old["id"] != alert["id"]));
        Ok(alerts)
    }

    /// Returns all alerts, oldest first.
    pub fn alerts(&self) -> anyhow::Result<Vec<Value>> {
        self.json_lines(&["alerts"])
    }

    /// Returns the request bodies sent to the `pagerduty` or `webhook` receiver, in order.
    pub fn received_bodies(&self, receiver: &str) -> anyhow::Result<Vec<Value>> {
        let mut requests = self.json_lines(&["received", receiver])?;
        Ok(requests
            .iter_mut()
            .map(|request| request["body"].take())
            .collect())
    }

    /// Sends a GET request to the REST API as an admin.
    pub fn get(&self, path: &str) -> anyhow::Result<Value> {
        Ok(serde_json::from_str(&self.run(&["api", path])?)?)
    }

    /// Posts JSON to the REST API as an admin. Returns `null` for an empty response.
    pub fn post(&self, path: &str, body: &Value) -> anyhow::Result<Value> {
        let mut response = self.json_lines(&["api", path, "--json", &body.to_string()])?;
        Ok(response.pop().unwrap_or_default())
    }

    fn json_lines(&self, arguments: &[&str]) -> anyhow::Result<Vec<Value>> {
        let text = self.run(arguments)?;
        let values = serde_json::Deserializer::from_str(&text).into_iter();
        values
            .collect::<Result<_, _>>()
            .context("the output is not JSON")
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        // If teardown fails, keep the temporary directory so that the lab can be removed manually.
        if let Err(error) = self.run(&["down"]) {
            eprintln!("the lab is still running: {error:#}");
            self.scratch.keep();
        }
    }
}

fn repository_path(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}
