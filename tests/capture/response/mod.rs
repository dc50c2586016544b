//! Response with real agents and real processes. Each agent sees only what its test has started, and the
//! responder acts only on what the agent sees.

#![expect(clippy::unwrap_used, reason = "tests panic on errors")]

mod containers;
mod hostile_aggregator;
mod people;
mod policies;

use std::fs;
use std::path::Path;
use std::process::{Child, Command};

use serde_json::{Value, json};
use tiercel_tests::harness::{
    Agent, AgentSetup, Scope, Scratch, binary, missing_kernel_support, relaunch_outside_login,
    run_bounded, skip, wait_for,
};

use crate::fleet::{Fleet, LIMIT};

const ALL_ACTIONS: [&str; 4] = ["collect", "isolate", "pause", "kill"];

const RULES: &str = "
- rule: Alarm
  desc: d
  condition: >
    evt.type = execve and (proc.args endswith alarm and proc.name != unshare or proc.is_exe_from_memfd = true)
    or evt.type = openat and fd.name endswith /marker and proc.name = dash
    or evt.type = openat and fd.name endswith /python-marker
  output: o %proc.cmdline %container.id
  priority: WARNING
";

/// Returns a section `response` that permits everything, with some keys replaced.
fn permitting_all(scratch: &Scratch, changes: Value) -> Value {
    let mut section = json!({
        "mode": "enforce",
        "targets": "all",
        "actions": ALL_ACTIONS,
        "manual": ALL_ACTIONS,
        "budget": { "per_hour": 1000 },
        "directory": scratch.join("response"),
    });
    section
        .as_object_mut()
        .unwrap()
        .extend(changes.as_object().unwrap().clone());
    section
}

/// An agent without a cluster, and the processes that it sees.
struct Host {
    agent: Agent,
    scope: Scope,
    children: Vec<Child>,
    scratch: Scratch,
}

impl Host {
    /// Starts an agent, or returns `None` if the test must be skipped. `configure` can change the
    /// agent's configuration, which at first permits every action and has no policy.
    fn start(test: &str, configure: impl FnOnce(&mut Value)) -> Option<Self> {
        if let Some(why) = missing_kernel_support() {
            skip(test, &why);
            return None;
        }
        let scratch = Scratch::new(test).unwrap();
        let scope = Scope::create(test).unwrap();
        let setup = AgentSetup {
            rules: vec![scratch.write("rules.yaml", RULES).unwrap()],
            scope: scope.section(),
            uplink: None,
        };
        let agent = Agent::start_with(&scratch.join("agent"), &setup, |config| {
            config["response"] = permitting_all(&scratch, json!({}));
            configure(config);
        });
        Some(Self {
            agent: agent.unwrap(),
            scope,
            children: Vec::new(),
            scratch,
        })
    }

    /// Starts a script of bash where the agent sees it, and returns its PID.
    fn spawn(&mut self, script: &str) -> u32 {
        let file = self
            .scratch
            .write(&format!("script-{}.sh", self.children.len()), script)
            .unwrap();
        // Name bash by its full path, because a search in PATH would cause failed execs. The agent
        // would then read the process from /proc, where it may already have become the suspect
        // program, and would raise an alert for each failed exec.
        let mut shell = self.scope.command(Path::new("/bin/bash"));
        let child = shell
            .arg(file)
            .current_dir(self.scratch.path())
            .spawn()
            .unwrap();
        self.children.push(child);
        self.children.last().unwrap().id()
    }

    /// Returns the PID that a script writes to a file.
    fn pid_in(&self, file: &str) -> u32 {
        let read = || {
            fs::read_to_string(self.scratch.join(file))
                .ok()?
                .trim()
                .parse()
                .ok()
        };
        wait_for(file, LIMIT, read).unwrap()
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        // The agent undoes its pauses when it stops.
        drop(self.agent.terminate());
        if let Scope::Cgroup { directory, .. } = &self.scope {
            drop(fs::write(directory.join("cgroup.kill"), "1"));
        }
        for child in &mut self.children {
            drop(child.kill());
            drop(child.wait());
        }
    }
}

/// Returns the fields of the records in the local output of an agent.
fn records(agent: &Agent) -> Vec<Value> {
    let alerts = agent
        .alerts()
        .into_iter()
        .filter(|it| it["source"] == "response");
    alerts
        .map(|mut alert| alert["output_fields"].take())
        .collect()
}

/// Waits for a record with this action and result, and with a text in its target or its detail.
#[track_caller]
fn wait_for_record(agent: &Agent, action: &str, result: &str, text: &str) -> Value {
    let is_wanted = |it: &Value| {
        let texts = format!("{} {}", it["response.target"], it["response.detail"]);
        it["response.action"] == action && it["response.result"] == result && texts.contains(text)
    };
    wait_for(text, LIMIT, || records(agent).into_iter().find(is_wanted)).unwrap_or_else(|_| {
        panic!(
            "no {action} {result} `{text}` in {:#?}{}",
            records(agent),
            agent.daemon().log_tail()
        )
    })
}

fn is_running(pid: u32) -> bool {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat"));
    stat.is_ok_and(|stat| !stat.contains(") Z ") && !stat.contains(") T "))
}

#[track_caller]
fn wait_for_end(pid: u32) {
    let stat = || fs::read_to_string(format!("/proc/{pid}/stat")).ok();
    let has_ended = || {
        stat()
            .is_none_or(|stat| stat.contains(") Z "))
            .then_some(())
    };
    wait_for("the end of the process", LIMIT, has_ended).unwrap();
}

/// Returns the PID of the responder of an agent, if it has one.
fn responder_of(agent: &Agent) -> Option<u32> {
    let parent = agent.daemon().pid().to_string();
    let found = output_of("pgrep", &["--parent", &parent, "tiercel-respond"]);
    found.trim().parse().ok()
}

fn kill_responder(agent: &Agent) {
    let pid = nix::unistd::Pid::from_raw(responder_of(agent).unwrap().cast_signed());
    nix::sys::signal::kill(pid, nix::sys::signal::SIGKILL).unwrap();
}

/// Returns all that a program prints.
fn output_of(program: impl AsRef<Path>, arguments: &[&str]) -> String {
    let output = run_bounded(Command::new(program.as_ref()).args(arguments), LIMIT).unwrap();
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

/// Runs `tiercel-agent` with these arguments and the configuration file of `agent`, and returns its
/// output.
fn run_agent(agent: &Agent, arguments: &[&str]) -> String {
    let config = agent.alerts_file().with_file_name("agent.yaml");
    let arguments = [arguments, &["--config", config.to_str().unwrap()]].concat();
    output_of(binary("tiercel-agent").unwrap(), &arguments)
}

/// Waits until an incident lists a running process with this command line, and returns it.
#[track_caller]
fn running_process(fleet: &Fleet, incident: &str, command: &str) -> Value {
    let path = format!("/api/v1/incidents/{incident}/processes");
    let find = || {
        let running = fleet.cluster.get(0, &path).ok()?;
        running["processes"]
            .as_array()?
            .iter()
            .find(|it| it["command"] == command)
            .cloned()
    };
    wait_for(command, LIMIT, find).unwrap_or_else(|_| panic!("{:#?}", fleet.cluster.get(0, &path)))
}

fn request(process: &Value, action: &str, target: &str) -> Value {
    json!({
        "hostname": process["hostname"],
        "process": process["id"],
        "action": action,
        "target": target,
        "reason": "a test",
    })
}
