//! A fixture with real agents and a real cluster, for the journal and response tests.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use tiercel_tests::harness::{
    Agent, AgentSetup, Cluster, ClusterSetup, Pki, Scope, Scratch, WebhookReceiver, binary,
    missing_kernel_support, run_with_timeout, skip, wait_for,
};
use tiercel_tls::{Role, TlsFiles};

pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);

/// The `Files` rule never matches. Its purpose is to make the agent capture file opens under
/// `.ssh`, as the built-in rules would.
const RULES: &str = "
- {rule: Alarm, desc: d, condition: evt.type = execve and proc.args startswith alarm, output: o %proc.cmdline, priority: WARNING}
- {rule: Implant, desc: d, condition: evt.type = execve and proc.name = implant, output: o %proc.cmdline, priority: CRITICAL}
- {rule: Files, desc: d, condition: evt.type = openat and fd.name contains /.ssh/ and proc.name = nobody, output: o, priority: DEBUG}
";

/// A cluster and the resources needed to add agents to it.
pub(crate) struct Fleet {
    pub(crate) cluster: Cluster,
    pub(crate) pki: Pki,
    pub(crate) operator: TlsFiles,
    pub(crate) scratch: Scratch,
    _receiver: WebhookReceiver,
}

/// An agent and the scope that it monitors.
pub(crate) struct Node {
    pub(crate) agent: Agent,
    pub(crate) scope: Scope,
}

impl Fleet {
    pub(crate) fn start(name: &str, members: u64) -> Option<Self> {
        if let Some(reason) = missing_kernel_support() {
            skip(name, &reason);
            return None;
        }
        let scratch = Scratch::new(name).unwrap();
        let pki = Pki::create(&scratch.join("pki")).unwrap();
        let receiver = WebhookReceiver::start().unwrap();
        let setup = ClusterSetup {
            members,
            webhook_url: receiver.url(),
            rate_per_minute: 60,
        };

        Some(Self {
            cluster: Cluster::start(scratch.path(), &pki, &setup).unwrap(),
            operator: pki.issue(Role::Client, "ada").unwrap(),
            pki,
            scratch,
            _receiver: receiver,
        })
    }

    /// Starts an agent that connects to `member`, and waits until the cluster lists it.
    pub(crate) fn start_node(&self, name: &str, member: usize, journal: Value) -> Node {
        let test = self.scratch.path().file_name().unwrap().to_string_lossy();
        let scope = Scope::create(&format!("{test}-{name}")).unwrap();
        self.start_node_with(name, member, scope, |config| config["journal"] = journal)
    }

    pub(crate) fn start_node_with(
        &self,
        name: &str,
        member: usize,
        scope: Scope,
        configure: impl FnOnce(&mut Value),
    ) -> Node {
        let identity = self.pki.issue(Role::Agent, name).unwrap();
        let setup = AgentSetup {
            rules: vec![self.scratch.write("rules.yaml", RULES).unwrap()],
            scope: scope.config_section(),
            uplink: Some((vec![self.cluster.ingest_addresses()[member]], identity)),
        };
        let agent = Agent::start_with(&self.scratch.join(name), &setup, |config| {
            config["node"] = json!({ "name": name });
            configure(config);
        })
        .unwrap();

        let get_agent = || self.cluster.get(0, &format!("/api/v1/agents/{name}")).ok();
        wait_for(name, TIMEOUT, get_agent).unwrap();
        Node { agent, scope }
    }

    /// Runs a script in the node's scope, from the test directory.
    pub(crate) fn run(&self, node: &Node, script: &str) {
        let file = self.scratch.write("script.sh", script).unwrap();
        let mut shell = node.scope.command(Path::new("bash"));
        let status = shell.arg(file).current_dir(self.scratch.path()).status();
        assert!(status.unwrap().success());
    }

    /// Runs `tiercelctl` and returns its combined stdout and stderr.
    pub(crate) fn ctl(&self, arguments: &[&str]) -> String {
        let mut command = Command::new(binary("tiercelctl").unwrap());
        command
            .args(arguments)
            .env(
                "TIERCEL_SERVER",
                format!("https://{}", self.cluster.api_addresses()[0]),
            )
            .env("TIERCEL_CA", &self.operator.ca)
            .env("TIERCEL_CERT", &self.operator.certificate)
            .env("TIERCEL_KEY", &self.operator.key);
        let output = run_with_timeout(&mut command, TIMEOUT).unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    }

    /// Waits for an open incident on `host` and returns its ID.
    pub(crate) fn wait_for_incident(&self, host: &str) -> String {
        let path = format!("/api/v1/incidents?status=open&hostname={host}&source=syscall");
        let id = || {
            Some(
                self.cluster.get(0, &path).ok()?["incidents"][0]["id"]
                    .as_str()?
                    .to_owned(),
            )
        };
        wait_for("the incident", TIMEOUT, id).unwrap()
    }
}

/// Returns the value of `key` in each object of a JSON array. The values must be strings.
pub(crate) fn column<'a>(list: &'a Value, key: &str) -> Vec<&'a str> {
    let items = list.as_array().unwrap().iter();
    items.map(|item| item[key].as_str().unwrap()).collect()
}
