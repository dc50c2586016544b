//! Scripts of attack steps, and the assignment of alerts to steps.
//!
//! After each step the script opens a file named after it in a marker directory. A rule of the
//! harness, loaded before all others, reports these opens and thereby divides the stream of alerts
//! by step.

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
use crate::harness::wait::{run_bounded, wait_for};

/// Time limit for all steps of a script, which mostly sleep.
pub const STEPS_LIMIT: Duration = Duration::from_secs(120);

/// Time limit for the alerts after the last step.
const ALERTS_LIMIT: Duration = Duration::from_secs(20);

/// How long to wait for further alerts after the last marker. By default, the agent delays an alert
/// by up to 500 ms to add the hashes of its files, so that alert can follow the marker.
pub const HASHES_LIMIT: Duration = Duration::from_secs(1);

/// Name of the marker directory.
const MARKS_DIRECTORY: &str = "tiercel-marks";

/// Rule that reports markers.
const MARK_RULE: &str = r"
- rule: Mark
  desc: Divides the alerts of a test by attack step.
  condition: evt.type in (open, openat) and evt.is_open_write = true and fd.directory endswith /tiercel-marks
  output: Mark | name=%fd.filename
  priority: DEBUG
";

/// Marker after the last step.
const LAST_MARK: &str = "end";

/// The pause between a step and its marker, so that the agent has processed all events of the step.
/// A script can choose another pause with the variable `SETTLE`.
const SETTLE_SECONDS: &str = "0.3";

/// ID of the container, as Docker creates them.
const CONTAINER_ID: &str = "8d41f0a6c2b3e59716fa0c3d8e7b92145a6c0e1f2d3b48597a6c8e0d1f2b3c4d";

/// Attack step and the rule that must report it. Other rules may report it too.
#[derive(Debug, Clone)]
pub struct AttackStep {
    pub(crate) name: Cow<'static, str>,
    pub rule: &'static str,
    pub(crate) script: Cow<'static, str>,
    /// How many alerts the rule must raise at least.
    pub(crate) times: usize,
}

impl AttackStep {
    /// Returns name and script.
    #[must_use]
    pub fn script(&self) -> (&str, &str) {
        (&self.name, &self.script)
    }
}

/// Creates a step. The name must not contain spaces.
#[must_use]
pub const fn step(name: &'static str, rule: &'static str, script: &'static str) -> AttackStep {
    repeated_step(name, 1, rule, script)
}

/// Creates a step whose script repeats an attack `times` times. Each repetition must be reported.
pub(crate) const fn repeated_step(
    name: &'static str,
    times: usize,
    rule: &'static str,
    script: &'static str,
) -> AttackStep {
    AttackStep {
        name: Cow::Borrowed(name),
        rule,
        script: Cow::Borrowed(script),
        times,
    }
}

/// Agent that monitors the attack steps of one test.
#[derive(Debug)]
pub struct AttackTest {
    pub agent: Agent,
    pub scope: Scope,
    pub scratch: Scratch,
}

impl AttackTest {
    /// Starts an agent with rule files and additional rules. `matching` is the value of
    /// `rules.matching`: whether the `first` matching rule or `all` of them report an event.
    ///
    /// # Errors
    /// Fails if the agent is not ready in time.
    pub fn start(
        name: &str,
        files: Vec<PathBuf>,
        rules: &str,
        matching: &str,
    ) -> anyhow::Result<Self> {
        let scratch = Scratch::new(name)?;
        let scope = Scope::create(name)?;

        // `MARK_RULE` reports the marker after each step, by which the alerts are assigned to
        // steps.
        let mut all = vec![scratch.write("00-mark.yaml", MARK_RULE)?];
        all.extend(files);
        if !rules.is_empty() {
            all.push(scratch.write("99-test.yaml", rules)?);
        }

        let setup = AgentSetup {
            rules: all,
            scope: scope.section(),
            uplink: None,
        };
        // A step can put a list into the directory `../indicators`.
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
    /// Fails if the steps or the alerts exceed their time limit.
    pub fn run<'a>(
        &self,
        steps: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> anyhow::Result<Vec<Value>> {
        let script = self.scratch.join("actions.sh");
        write_script(&script, steps)?;
        print_errors(&run_bounded(
            self.scope.command(&script).arg(self.scratch.join("steps")),
            STEPS_LIMIT,
        )?);
        self.wait_for_alerts()
    }

    /// Runs steps in a container with all capabilities and these programs, and returns all alerts.
    ///
    /// # Errors
    /// Fails if the steps or the alerts exceed their time limit.
    pub fn run_in_container<'a>(
        &self,
        programs: &[&str],
        steps: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> anyhow::Result<Vec<Value>> {
        let rootfs = Rootfs::build(&self.scratch.join("rootfs"), programs)?;
        rootfs.copy_python()?;
        let script = rootfs.inside(Path::new("/usr/bin/actions.sh"));
        write_script(&script, steps)?;

        // The agent resolves links through the container, which must therefore outlive its backlog.
        let linger = format!("sleep {}\n", ALERTS_LIMIT.as_secs());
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
            let run = threads.spawn(|| container.run(STEPS_LIMIT));
            let waited = wait_for("the container's steps", STEPS_LIMIT, || {
                (run.is_finished() || is_complete(&self.agent.alerts())).then_some(())
            });
            container.stop();
            waited.and(run.join().expect("running a container doesn't panic"))
        })?;
        print_errors(&output);
        self.wait_for_alerts()
    }

    fn wait_for_alerts(&self) -> anyhow::Result<Vec<Value>> {
        let complete = wait_for("the last marker", ALERTS_LIMIT, || {
            is_complete(&self.agent.alerts()).then_some(())
        });
        complete.with_context(|| self.agent.daemon().log_tail())?;

        std::thread::sleep(HASHES_LIMIT);
        Ok(self.agent.alerts())
    }
}

/// Prints the error output of a script, which explains missing alerts.
pub fn print_errors(output: &Output) {
    #[expect(
        clippy::print_stderr,
        reason = "the message is for the person who reads the test run"
    )]
    {
        eprintln!("{}", String::from_utf8_lossy(&output.stderr));
    }
}

/// `named PROGRAM NAME ARGUMENT...` runs a program under another name, so that a rule about `nmap`
/// matches without a scan.
const NAMED: &str =
    r#"named() { local name=$2; cp -f "$(type -P "$1")" "$T/$name"; shift 2; "$T/$name" "$@"; }"#;

/// Writes steps, which are pairs of a name and a script, as one bash script. The argument of that
/// script is a scratch directory, which the steps know as `$T`. `$P1` and `$P2` are free ports.
///
/// # Errors
/// Fails if the file cannot be written.
pub fn write_script<'a>(
    path: &Path,
    steps: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> anyhow::Result<()> {
    let first = free_address()?.port();
    let second = free_address()?.port();
    let mut script = format!(
        "#!/bin/bash\nexport PATH=/usr/sbin:/usr/bin:/sbin:/bin\nT=$1 P1={first} P2={second}\nmkdir -p \"$T/{MARKS_DIRECTORY}\"\n\
         mark() {{ sleep ${{SETTLE:-{SETTLE_SECONDS}}}; : > \"$T/{MARKS_DIRECTORY}/$1\"; }}\n{NAMED}\ncd \"$T\"\nmark start\n"
    );

    for (name, step) in steps {
        writeln!(script, "{step}\nmark {name}")?;
    }
    writeln!(script, "mark {LAST_MARK}")?;

    std::fs::write(path, script).with_context(|| format!("failed to write {}", path.display()))?;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755))
        .context("failed to make the script executable")
}

/// Returns whether the script has finished.
pub fn is_complete(alerts: &[Value]) -> bool {
    alerts.iter().any(|alert| mark(alert) == Some(LAST_MARK))
}

/// Returns the alerts of a step: those between the previous marker and the step's own marker.
pub fn alerts_of<'a>(step: &str, alerts: &'a [Value]) -> Vec<&'a Value> {
    // Of each batch of events, an agent writes the alerts of correlations last. So on a busy machine
    // such an alert can follow the marker of its step.
    let mut in_order = Vec::from_iter(alerts.iter().filter(|alert| alert["source"] == "syscall"));
    in_order.sort_by_key(|alert| alert["time"].as_str());

    let mut own = Vec::new();
    for alert in in_order {
        match mark(alert) {
            Some(name) if name == step => return own,
            Some(_) => own.clear(),
            None => own.push(alert),
        }
    }
    Vec::new()
}

/// Returns the sorted names of the rules that reported a step, including duplicates.
pub fn rules_of<'a>(step: &str, alerts: &'a [Value]) -> Vec<&'a str> {
    let mut rules: Vec<&str> = alerts_of(step, alerts)
        .iter()
        .filter_map(|alert| alert["rule"].as_str())
        .collect();
    rules.sort_unstable();
    rules
}

/// Returns the steps that were not reported by the expected rule.
pub fn missed(steps: &[AttackStep], alerts: &[Value]) -> Vec<String> {
    let mut missed = Vec::new();
    for AttackStep { name, rule, .. } in steps {
        let rules = rules_of(name, alerts);
        if !rules.contains(rule) {
            missed.push(format!("{name}: expected \"{rule}\", got {rules:?}"));
        }
    }
    missed
}

/// Returns the name of the marker that an alert reports, or `None` for any other alert.
fn mark(alert: &Value) -> Option<&str> {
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
        let mark = |name: &str| json!({ "rule": "Mark", "source": "syscall", "output_fields": { "fd.filename": name } });
        let stream = [
            alert("early"),
            mark("start"),
            alert("b"),
            alert("a"),
            mark("A1"),
            mark("A2"),
            mark("end"),
        ];
        assert!(is_complete(&stream) && !is_complete(&stream[..6]));
        assert_eq!(
            ["A1", "A2", "end", "absent"].map(|step| rules_of(step, &stream)),
            [vec!["a", "b"], vec![], vec![], vec![]]
        );
    }

    #[test]
    fn alert_that_is_written_late_belongs_to_the_step_of_its_event() {
        let stream = [
            json!({ "rule": "Mark", "source": "syscall", "time": "2", "output_fields": { "fd.filename": "A1" } }),
            json!({ "rule": "late", "source": "syscall", "time": "1" }),
        ];
        assert_eq!(rules_of("A1", &stream), ["late"]);
    }
}
