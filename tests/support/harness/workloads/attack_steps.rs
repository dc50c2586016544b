//! Runs scripted attack steps and attributes alerts to them.
//!
//! The steps are combined into one shell script. After each step, the script opens a marker file
//! named after the step. An extra rule, loaded before all others, raises an alert for each marker,
//! and these alerts separate one step's alerts from the next.

use std::borrow::Cow;
use std::fmt::Write as _;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Output;
use std::time::Duration;

use anyhow::Context;
use serde_json::{Value, json};
use tiercel_ports::free_address;

use crate::harness::agent::{Agent, AgentSetup};
use crate::harness::container::{Container, Rootfs};
use crate::harness::scope::Scope;
use crate::harness::scratch::Scratch;
use crate::harness::wait::{run_with_timeout, wait_for};

/// Timeout for a whole script. Most of its time is spent sleeping.
pub const STEPS_TIMEOUT: Duration = Duration::from_secs(120);

/// How long to wait for alerts after the last step.
const ALERTS_TIMEOUT: Duration = Duration::from_secs(20);

/// How long to wait for late alerts after the last marker. By default, the agent holds an alert for
/// up to 500ms while it hashes files, so the alert can arrive after the marker.
pub const HASH_GRACE_PERIOD: Duration = Duration::from_secs(1);

const MARKER_DIRECTORY: &str = "tiercel-marks";

/// Rule that reports markers.
const MARKER_RULE: &str = r"
- rule: Mark
  desc: Splits test alerts by attack step.
  condition: evt.type in (open, openat) and evt.is_open_write = true and fd.directory endswith /tiercel-marks
  output: Mark | name=%fd.filename
  priority: DEBUG
";

/// Marker after the last step.
const LAST_MARKER: &str = "end";

/// Delay between a step and its marker, so that the agent has time to process the step's events.
/// Scripts can override the delay by setting `SETTLE`.
const SETTLE_SECONDS: &str = "0.3";

/// A Docker-style container ID.
const CONTAINER_ID: &str = "8d41f0a6c2b3e59716fa0c3d8e7b92145a6c0e1f2d3b48597a6c8e0d1f2b3c4d";

/// An attack step and the rule that must detect it. Other rules may also match.
#[derive(Debug, Clone)]
pub struct AttackStep {
    pub(crate) name: Cow<'static, str>,
    pub rule: &'static str,
    pub(crate) script: Cow<'static, str>,
    pub(crate) alerts_min: usize,
}

impl AttackStep {
    /// Returns the step's name and script.
    #[must_use]
    pub fn name_and_script(&self) -> (&str, &str) {
        (&self.name, &self.script)
    }
}

/// Creates a step. The name must not contain spaces.
#[must_use]
pub const fn step(name: &'static str, rule: &'static str, script: &'static str) -> AttackStep {
    repeated_step(name, 1, rule, script)
}

/// Creates a step whose script repeats an attack. Every repetition must raise an alert.
pub(crate) const fn repeated_step(
    name: &'static str,
    alerts_min: usize,
    rule: &'static str,
    script: &'static str,
) -> AttackStep {
    AttackStep {
        name: Cow::Borrowed(name),
        rule,
        script: Cow::Borrowed(script),
        alerts_min,
    }
}

/// An agent that monitors one test's attack steps.
#[derive(Debug)]
pub struct AttackTest {
    pub agent: Agent,
    pub scope: Scope,
    pub scratch: Scratch,
}

impl AttackTest {
    /// Starts an agent with the given rule files and additional inline rules. `matching` sets
    /// `rules.matching`, and is either `first` or `all`.
    ///
    /// # Errors
    /// Fails if the agent is not ready in time.
    pub fn start(
        name: &str,
        files: Vec<PathBuf>,
        inline_rules: &str,
        matching: &str,
    ) -> anyhow::Result<Self> {
        let scratch = Scratch::new(name)?;
        let scope = Scope::create(name)?;

        let mut rule_files = vec![scratch.write("00-mark.yaml", MARKER_RULE)?];
        rule_files.extend(files);
        if !inline_rules.is_empty() {
            rule_files.push(scratch.write("99-test.yaml", inline_rules)?);
        }

        let setup = AgentSetup {
            rules: rule_files,
            scope: scope.config_section(),
            uplink: None,
        };
        // Steps can add indicator lists to `../indicators`.
        let indicators = scratch.join("indicators");
        std::fs::create_dir(&indicators)?;
        let agent = Agent::start_with(&scratch.join("agent"), &setup, |config| {
            config["rules"]["matching"] = matching.into();
            config["indicators"]["files"] = json!([indicators]);
        })?;
        Ok(Self {
            agent,
            scope,
            scratch,
        })
    }

    /// Runs steps on the host and returns all alerts.
    ///
    /// # Errors
    /// Fails if the steps time out or their alerts don't arrive in time.
    pub fn run<'a>(
        &self,
        steps: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> anyhow::Result<Vec<Value>> {
        let script = self.scratch.join("actions.sh");
        write_script(&script, steps)?;
        print_stderr(&run_with_timeout(
            self.scope.command(&script).arg(self.scratch.join("steps")),
            STEPS_TIMEOUT,
        )?);
        self.wait_for_alerts()
    }

    /// Runs steps in a container that has all capabilities and the given programs, and returns all
    /// alerts.
    ///
    /// # Errors
    /// Fails if the steps time out or their alerts don't arrive in time.
    pub fn run_in_container<'a>(
        &self,
        programs: &[&str],
        steps: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> anyhow::Result<Vec<Value>> {
        let rootfs = Rootfs::build(&self.scratch.join("rootfs"), programs)?;
        rootfs.copy_python()?;
        let script = rootfs.host_path(Path::new("/usr/bin/actions.sh"));
        write_script(&script, steps)?;

        // The agent resolves symlinks in the container's filesystem, so keep the container alive
        // until the agent has caught up.
        let linger = format!("sleep {}\n", ALERTS_TIMEOUT.as_secs());
        std::fs::write(&script, std::fs::read_to_string(&script)? + &linger)?;

        let command = ["/usr/bin/actions.sh", "/tmp/steps"];
        let container = Container::prepare(
            &self.scratch.join("bundle"),
            CONTAINER_ID,
            &rootfs,
            &self.scope,
            &command,
        )?;
        let output = std::thread::scope(|threads| {
            let run = threads.spawn(|| container.run(STEPS_TIMEOUT));
            let wait_result = wait_for("the container's steps", STEPS_TIMEOUT, || {
                (run.is_finished() || is_complete(&self.agent.alerts())).then_some(())
            });
            container.stop();
            wait_result.and(run.join().expect("running a container doesn't panic"))
        })?;
        print_stderr(&output);
        self.wait_for_alerts()
    }

    fn wait_for_alerts(&self) -> anyhow::Result<Vec<Value>> {
        let wait_result = wait_for("the last marker", ALERTS_TIMEOUT, || {
            is_complete(&self.agent.alerts()).then_some(())
        });
        wait_result.with_context(|| self.agent.daemon().log_tail())?;

        std::thread::sleep(HASH_GRACE_PERIOD);
        Ok(self.agent.alerts())
    }
}

/// Prints a script's stderr, to help diagnose missing alerts.
pub fn print_stderr(output: &Output) {
    {
        eprintln!("{}", String::from_utf8_lossy(&output.stderr));
    }
}

/// Defines the shell function `named PROGRAM NAME ARGUMENT...`, which runs a program under another
/// name, for example to trigger an `nmap` rule without running a scan.
const NAMED_FUNCTION: &str =
    r#"named() { local name=$2; cp -f "$(type -P "$1")" "$T/$name"; shift 2; "$T/$name" "$@"; }"#;

/// Combines (name, script) steps into one Bash script. The script takes a temporary directory as
/// its argument, which steps can use as `$T`. `$P1` and `$P2` are free ports.
///
/// # Errors
/// Fails if the file cannot be written.
pub fn write_script<'a>(
    path: &Path,
    steps: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> anyhow::Result<()> {
    let first_port = free_address()?.port();
    let second_port = free_address()?.port();
    let mut script = format!(
        "#!/bin/bash\nexport PATH=/usr/sbin:/usr/bin:/sbin:/bin\nT=$1 P1={first_port} P2={second_port}\nmkdir -p \"$T/{MARKER_DIRECTORY}\"\n\
         mark() {{ sleep ${{SETTLE:-{SETTLE_SECONDS}}}; : > \"$T/{MARKER_DIRECTORY}/$1\"; }}\n{NAMED_FUNCTION}\ncd \"$T\"\nmark start\n"
    );

    for (name, step) in steps {
        writeln!(script, "{step}\nmark {name}")?;
    }
    writeln!(script, "mark {LAST_MARKER}")?;

    std::fs::write(path, script).with_context(|| format!("failed to write {}", path.display()))?;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755))
        .context("failed to make the script executable")
}

/// Returns whether the script has finished.
pub fn is_complete(alerts: &[Value]) -> bool {
    alerts
        .iter()
        .any(|alert| marker_name(alert) == Some(LAST_MARKER))
}

/// Returns the syscall alerts between the previous marker and this step's marker.
pub fn step_alerts<'a>(step: &str, alerts: &'a [Value]) -> Vec<&'a Value> {
    // Sort by event time. The agent writes correlation alerts last in each batch, so on a busy
    // machine they can appear after their step's marker.
    let mut in_order = Vec::from_iter(alerts.iter().filter(|alert| alert["source"] == "syscall"));
    in_order.sort_by_key(|alert| alert["time"].as_str());

    let mut since_marker = Vec::new();
    for alert in in_order {
        match marker_name(alert) {
            Some(name) if name == step => return since_marker,
            Some(_) => since_marker.clear(),
            None => since_marker.push(alert),
        }
    }
    Vec::new()
}

/// Returns the sorted names of the rules that reported a step, including duplicates.
pub fn step_rules<'a>(step: &str, alerts: &'a [Value]) -> Vec<&'a str> {
    let mut rules: Vec<&str> = step_alerts(step, alerts)
        .iter()
        .filter_map(|alert| alert["rule"].as_str())
        .collect();
    rules.sort_unstable();
    rules
}

/// Returns a description of each step that its expected rule didn't report.
pub fn missed_steps(steps: &[AttackStep], alerts: &[Value]) -> Vec<String> {
    let mut missed = Vec::new();
    for AttackStep { name, rule, .. } in steps {
        let rules = step_rules(name, alerts);
        if !rules.contains(rule) {
            missed.push(format!("{name}: expected \"{rule}\", got {rules:?}"));
        }
    }
    missed
}

/// Returns the name of the marker that an alert reports, or `None` for any other alert.
fn marker_name(alert: &Value) -> Option<&str> {
    (alert["rule"] == "Mark")
        .then(|| alert["output_fields"]["fd.filename"].as_str())
        .flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alerts_belong_to_the_next_marker() {
        let alert = |rule: &str| json!({ "rule": rule, "source": "syscall" });
        let marker = |name: &str| json!({ "rule": "Mark", "source": "syscall", "output_fields": { "fd.filename": name } });
        let stream = [
            alert("early"),
            marker("start"),
            alert("b"),
            alert("a"),
            marker("A1"),
            marker("A2"),
            marker("end"),
        ];
        assert!(is_complete(&stream) && !is_complete(&stream[..6]));
        assert_eq!(
            ["A1", "A2", "end", "absent"].map(|step| step_rules(step, &stream)),
            [vec!["a", "b"], vec![], vec![], vec![]]
        );
    }

    #[test]
    fn late_alert_is_attributed_by_event_time() {
        let stream = [
            json!({ "rule": "Mark", "source": "syscall", "time": "2", "output_fields": { "fd.filename": "A1" } }),
            json!({ "rule": "late", "source": "syscall", "time": "1" }),
        ];
        assert_eq!(step_rules("A1", &stream), ["late"]);
    }
}
