//! The lab of `dev/lab`: three Debian hosts with real agents, and one aggregator.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;
use serde_json::Value;

use super::{Scratch, binary, missing_kernel_support};

/// Time limit for one command of the lab. The start takes 20 s on an idle machine.
const COMMAND_LIMIT: &str = "180s";

/// A running lab, which is removed when this value is dropped. All methods fail if their command of
/// `dev/lab/lab.sh` fails.
#[derive(Debug)]
pub struct Lab {
    scratch: Scratch,
    /// The directory of the programs. It is looked up once, so that the lab can still be removed
    /// while another build replaces them.
    programs: PathBuf,
}

impl Lab {
    /// The addresses of the clients from which people log in.
    pub const A: &str = "192.0.2.10";
    pub const B: &str = "192.0.2.20";
    pub const C: &str = "198.51.100.30";
    pub const D: &str = "198.51.100.40";

    /// The address of the host `web-1`.
    pub const WEB_1: &str = "10.77.0.11";

    /// Returns why the lab cannot run on this machine, if it cannot.
    pub fn missing_requirement() -> Option<String> {
        if !in_repository(".tools/images/lab.recipe").exists() {
            return Some("the image of the lab is missing, run `dev/setup.sh lab`".to_owned());
        }
        missing_kernel_support()
    }

    /// Starts a lab, and waits until its agents are connected.
    pub fn start() -> anyhow::Result<Self> {
        let agent = binary("tiercel-agent")?;
        let programs = agent.parent().context("the agent is in no directory")?;
        let lab = Self {
            scratch: Scratch::new("lab")?,
            programs: programs.to_owned(),
        };
        lab.run(&["up"])?;
        Ok(lab)
    }

    /// Returns the path of `lab.sh`.
    pub fn script() -> PathBuf {
        in_repository("dev/lab/lab.sh")
    }

    /// Runs `lab.sh` with these arguments, and returns its output.
    pub fn run(&self, arguments: &[&str]) -> anyhow::Result<String> {
        let output = Command::new("timeout")
            .arg(COMMAND_LIMIT)
            .arg(Self::script())
            .args(arguments)
            .env("TIERCEL_BIN_DIR", &self.programs)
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

    /// Plays a scenario of `dev/lab/scenarios`, and returns the alerts that it has raised.
    pub fn play(&self, scenario: &str) -> anyhow::Result<Vec<Value>> {
        self.new_alerts(&["scenario", scenario])
    }

    /// Runs a command in a login, such as that of `alice@db-1` from the client `A`. Returns the
    /// alerts that the command has raised.
    pub fn log_in(&self, client: &str, target: &str, command: &str) -> anyhow::Result<Vec<Value>> {
        self.new_alerts(&["login", client, target, command])
    }

    /// Runs `lab.sh` with these arguments, and returns the alerts that were raised meanwhile.
    pub fn new_alerts(&self, arguments: &[&str]) -> anyhow::Result<Vec<Value>> {
        let known = self.alerts()?;
        self.run(arguments)?;
        self.run(&["settle"])?;

        let mut alerts = self.alerts()?;
        alerts.retain(|alert| known.iter().all(|old| old["id"] != alert["id"]));
        Ok(alerts)
    }

    /// Returns all alerts, the oldest first.
    pub fn alerts(&self) -> anyhow::Result<Vec<Value>> {
        self.json_lines(&["alerts"])
    }

    /// Returns the bodies of the requests to the receiver `pagerduty` or `webhook`, in their order.
    pub fn received(&self, receiver: &str) -> anyhow::Result<Vec<Value>> {
        let mut requests = self.json_lines(&["received", receiver])?;
        Ok(requests
            .iter_mut()
            .map(|request| request["body"].take())
            .collect())
    }

    /// Requests a path of the REST API, as an administrator.
    pub fn get(&self, path: &str) -> anyhow::Result<Value> {
        Ok(serde_json::from_str(&self.run(&["api", path])?)?)
    }

    /// Posts JSON to a path of the REST API, as an administrator. An empty response is `null`.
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
    #[expect(clippy::print_stderr, reason = "a destructor cannot return its error")]
    fn drop(&mut self) {
        // If the lab cannot be removed now, keep its scratch directory, which is needed to remove
        // the lab later by hand.
        if let Err(error) = self.run(&["down"]) {
            eprintln!("the lab is still running: {error:#}");
            self.scratch.keep();
        }
    }
}

fn in_repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}
