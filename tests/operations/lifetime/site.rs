//! A simulated multi-machine deployment. Each machine is a directory with its own clock.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::ensure;
use serde_json::{Value, json};
use tiercel_tests::harness::{
    AdjustableClock, Daemon, Scratch, WebhookReceiver, binary, free_address, get, post,
    run_with_timeout, skip, unshare_root_option, wait_for_success, write_aggregator_config,
};

pub(super) const TIMEOUT: Duration = Duration::from_secs(45);

pub(super) const DAY: i64 = 24 * 3_600;

/// The rule that all agents run. Events come from the audit webhook, which needs no privileges.
const RULES: &str = "
- rule: Mark
  desc: A test alert.
  source: k8s_audit
  condition: ka.verb = create
  output: '%ka.target.name'
  priority: CRITICAL
";

/// The host of a member or an agent. It may be powered off.
pub(super) struct Machine {
    pub(super) directory: PathBuf,
    pub(super) clock: AdjustableClock,
    pub(super) config: Value,
    binary_name: &'static str,
    daemon: Option<Daemon>,
}

pub(super) struct Site {
    machines: BTreeMap<String, Machine>,
    /// All member names, including members that are powered off.
    pub(super) members: Vec<String>,
    /// Configuration sections to override on every member.
    config_overrides: Value,
    /// The current CA's directory, relative to the site's root.
    pub(super) ca_dir: String,
    /// The reference clock, which operator commands also use.
    clock: AdjustableClock,
    seconds_ahead: i64,
    pub(super) receiver: WebhookReceiver,
    scratch: Scratch,
}

impl Site {
    /// Starts a cluster with members named `m1`, `m2` and so on. Skips the test and returns `None`
    /// if libfaketime isn't installed.
    pub(super) fn start(member_count: usize, config_overrides: Value) -> Option<Self> {
        let mut site = Self::prepare(member_count, config_overrides)?;
        site.start_members();
        Some(site)
    }

    /// Like [`Self::start`], but leaves the members powered off.
    pub(super) fn prepare(member_count: usize, config_overrides: Value) -> Option<Self> {
        let scratch = Scratch::new("lifetime").unwrap();
        let Some(clock) = AdjustableClock::new(&scratch.join("clock")) else {
            skip("cluster lifetime tests", "libfaketime is not installed");
            return None;
        };
        let mut site = Self {
            machines: BTreeMap::new(),
            members: Vec::new(),
            config_overrides,
            ca_dir: "ca".to_owned(),
            clock,
            seconds_ahead: 0,
            receiver: WebhookReceiver::start().unwrap(),
            scratch,
        };
        site.run("tiercel-certs init --dir ca; cp ca/ca.pem trusted.pem");
        site.run("tiercel-certs issue client ada --role admin --dir ca; cp ca/client-ada.* .");

        let names = Vec::from_iter((1..=member_count).map(|id| format!("m{id}")));
        let mut initial_members = Vec::new();
        for (id, name) in (1..).zip(&names) {
            site.install_member(name);
            let config = &mut site.machine(name).config;
            config["member"]["id"] = json!(id);
            let listen = &config["listen"];
            initial_members
                .push(json!({"id": id, "raft": listen["raft"], "ingest": listen["ingest"]}));
        }
        for name in &names {
            site.machine(name).config["cluster"] =
                json!({"bootstrap": true, "members": initial_members});
        }
        Some(site)
    }

    pub(super) fn start_members(&mut self) {
        for name in self.members.clone() {
            self.machine(&name).power_on();
        }
        self.run_until("tiercelctl cluster wait", "");
        self.run_until("tiercelctl config show", "");
    }

    pub(super) fn machine(&mut self, name: &str) -> &mut Machine {
        self.machines.get_mut(name).unwrap()
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.scratch.join(name)
    }

    /// Returns the address of a member's listener.
    pub(super) fn address(&self, member: &str, listener: &str) -> SocketAddr {
        parse_address(&self.machines[member].config["listen"][listener])
    }

    fn install(&mut self, name: &str, binary_name: &'static str, config: Value) {
        let directory = self.path(name);
        fs::create_dir_all(&directory).unwrap();
        let clock = AdjustableClock::new(&directory.join("clock")).unwrap();
        clock.set(self.seconds_ahead).unwrap();

        let machine = Machine {
            directory,
            clock,
            config,
            binary_name,
            daemon: None,
        };
        self.machines.insert(name.to_owned(), machine);
    }

    /// Sets up a member's machine, leaving out the `cluster` configuration section.
    pub(super) fn install_member(&mut self, name: &str) {
        let file = |file: &str| self.path(name).join(file);
        let [ingest, raft, http_input, api] = [(); 4].map(|()| free_address().unwrap());
        let mut config = json!({
            "member": {"name": name},
            "data_dir": file("data"),
            "directories": {"secrets": ["/"], "outputs": ["/"], "backups": ["/"]},
            "listen": {"ingest": ingest, "raft": raft, "http_input": http_input, "api": api},
            "tls": {
                "ca_file": file("ca.pem"),
                "ca_key_file": file("ca.key"),
                "cert_file": file(&format!("aggregator-{name}.pem")),
                "key_file": file(&format!("aggregator-{name}.key")),
            },
            "agent_ca": {"cert_file": file("agent-ca.pem"), "key_file": file("agent-ca.key")},
            "http_input": {"allow_unauthenticated": true},
            "route": {"receiver": "hook"},
            "receivers": [{"name": "hook", "webhook": {"url": self.receiver.url()}}],
        });
        for (section, value) in self.config_overrides.as_object().into_iter().flatten() {
            config[section] = value.clone();
        }
        if config["backup"].is_object() {
            config["backup"]["directory"] = json!(self.path("backups"));
        }
        self.install(name, "tiercel-aggregator", config);
        self.members.push(name.to_owned());

        let ca_dir = &self.ca_dir;
        self.run(&format!(
            "tiercel-certs issue aggregator {name} --ip 127.0.0.1 --dir {ca_dir}
             cp {ca_dir}/aggregator-{name}.* {ca_dir}/ca.key {ca_dir}/agent-ca.* {name}
             cp trusted.pem {name}/ca.pem"
        ));
    }

    /// Starts a new member as a learner.
    pub(super) fn add_learner(&mut self, name: &str) {
        self.install_member(name);
        let [raft, ingest] = ["raft", "ingest"].map(|listener| self.address(name, listener));
        let add = format!("tiercelctl cluster add {name} --raft {raft} --ingest {ingest}");
        self.run_until(&format!("{add} > {name}/token"), "");

        let token_file = self.path(name).join("token");
        let machine = self.machine(name);
        machine.config["cluster"] = json!({"join": {"token_file": token_file}});
        machine.power_on();
    }

    pub(super) fn add_voter(&mut self, name: &str) {
        self.add_learner(name);
        self.run_until(&format!("tiercelctl cluster promote {name} --wait"), "");
    }

    pub(super) fn replace_member(&mut self, old: &str, new: &str) {
        self.add_learner(new);
        let replace = format!("tiercelctl cluster replace {old} --with {new} --wait");
        self.run_until(&replace, "");
        self.destroy(old);
    }

    /// Destroys a machine without notifying the cluster.
    pub(super) fn destroy(&mut self, name: &str) {
        self.machines.remove(name).unwrap().cut_power();
        self.members.retain(|member| member != name);
    }

    /// Cuts a node's power and drops its packets, so that `m1` never sees its connection close.
    /// The test must have its own network namespace.
    pub(super) fn unplug(&mut self, host: &str) {
        let pid = self.machine(host).daemon().pid();
        let ingest = self.address("m1", "ingest");
        self.run(&format!(
        "port=$(ss -Htnp dst {ingest} | awk '/pid={pid},/ {{ sub(/.*:/, \"\", $4); print $4 }}')
         nft \"add table inet test; add chain inet test in {{ type filter hook input priority 0; }}
              add rule inet test in tcp sport $port drop; add rule inet test in tcp dport $port drop\""
    ));
        self.machine(host).cut_power();
    }

    /// Sets up a node that lists only the first member as its aggregator and hasn't joined yet.
    pub(super) fn install_agent(&mut self, name: &str) {
        let file = |file: &str| self.path(name).join(file);
        let member = &self.members[0];
        let config = json!({
            "node": {"name": name},
            "rules": {"builtin": false, "files": [file("rules.yaml")]},
            "capture": {"source": "none"},
            "kubernetes_audit": {"idle_timeout": "0s", "webhook": {"listen": free_address().unwrap()}},
            "webserver": {"listen": free_address().unwrap()},
            "uplink": {
                "aggregators": [self.address(member, "ingest")],
                "tls": {"ca_file": file("ca.pem"), "cert_file": file("agent.pem"), "key_file": file("agent.pem")},
                "spool": {"directory": file("spool")},
            },
        });
        self.install(name, "tiercel-agent", config);
        fs::write(self.path(name).join("rules.yaml"), RULES).unwrap();
        self.machine(name).write_config();
    }

    /// Runs `tiercel-agent join` on a node and restarts its agent. The command gets a private
    /// `/run`, so that it can't start a service on the test host.
    pub(super) fn start_joining(&mut self, name: &str, token_file: &str) {
        if self.machine(name).daemon.is_some() {
            self.machine(name).shut_down();
        }
        let as_root = unshare_root_option();
        let join = format!(
            "! unshare {as_root} --mount sh -c \"mount -t tmpfs tmpfs /run; tiercel-agent join \
             --server $server --config {name}/config.yaml --token-file {token_file} --timeout 0s\""
        );
        self.run_until(&join, "start or restart the agent");
        self.machine(name).power_on();
    }

    /// Enrolls a node with a new token, and waits for its agent to connect.
    pub(super) fn join(&mut self, name: &str) {
        self.run_until(
            "tiercelctl agents token create -o json | jq -r .token > token",
            "",
        );
        self.start_joining(name, "token");
        self.expect_agent(name, "connected");
    }

    pub(super) fn add_agent(&mut self, name: &str) {
        self.install_agent(name);
        self.join(name);
    }

    /// Makes a running agent raise an alert whose output is `marker`.
    pub(super) fn raise_alert(&self, agent: &str, marker: &str) {
        let webhook =
            parse_address(&self.machines[agent].config["kubernetes_audit"]["webhook"]["listen"]);
        let now = jiff::Timestamp::now() + jiff::SignedDuration::from_secs(self.seconds_ahead);
        let event = json!({
            "kind": "Event",
            "auditID": marker,
            "stage": "ResponseComplete",
            "stageTimestamp": now.to_string(),
            "verb": "create",
            "objectRef": {"resource": "pods", "name": marker},
        });

        let send = || {
            let (status, text) = post(webhook, "/k8s-audit", &event)?;
            ensure!(status == 200, "{status}: {text}");
            Ok(())
        };
        self.wait("the agent to accept an event", send);
    }

    /// Resolves the incidents about `Mark` alerts, so that those alerts can expire a day later.
    pub(super) fn release_evidence(&self) {
        self.run(
            "tiercelctl incidents list --condition 'rule = Mark' --limit 1000 -o json | jq -r .id |
             xargs tiercelctl incidents resolve --classification benign",
        );
    }

    /// Returns the sorted outputs of the `Mark` alerts stored on a member.
    pub(super) fn stored_markers(&self, member: &str) -> anyhow::Result<Vec<String>> {
        let server = self.address(member, "api");
        let search = format!(
            "tiercelctl --server https://{server} alerts list --since 500d --limit 1000 -o json 2> /dev/null |
             jq -r '.. | objects | select(.rule == \"Mark\" and .output) | .output | split(\" \") | last'"
        );
        let mut markers = Vec::from_iter(self.try_run(&search)?.lines().map(str::to_owned));
        markers.sort();
        Ok(markers)
    }

    /// Waits until every running member has exactly one alert for each marker in `expected`, and no
    /// other `Mark` alerts.
    #[track_caller]
    pub(super) fn expect_markers(&self, expected: &BTreeSet<String>) {
        for member in self.running_members() {
            self.wait(&format!("the alerts on {member}"), || {
                let found = self.stored_markers(member)?;
                ensure!(
                    found.iter().eq(expected),
                    "expected {expected:?}, found {found:?}"
                );
                Ok(())
            });
        }
    }

    #[track_caller]
    pub(super) fn expect_agent(&self, name: &str, state: &str) {
        let list = format!("tiercelctl agents list --state {state}");
        self.run_until(
            &format!("{list} | awk '{{ print $1 }}' | grep -Fx {name}"),
            "",
        );
    }

    #[track_caller]
    pub(super) fn expect_no_warnings(&self) {
        self.wait("no warnings", || {
            let report = self.try_run("tiercelctl cluster doctor || true")?;

            // Ignore the fsync warning, because other tests really can slow down the disk.
            let mut warnings = report.lines().filter(|line| line.starts_with("warning:"));
            let is_healthy = warnings.all(|warning| warning.contains("p99 log fsync latency"));
            ensure!(report.contains("quorum:") && is_healthy, "{report}");
            Ok(())
        });
    }

    #[track_caller]
    pub(super) fn expect_warning(&self, text: &str) {
        self.run_until("{ ! tiercelctl cluster doctor; } | grep ^warning:", text);
    }

    /// Waits until the receiver gets a notification that contains `text`.
    #[track_caller]
    pub(super) fn expect_notification(&self, text: &str) {
        self.wait(text, || {
            let deliveries = self.receiver.deliveries();
            let mut bodies = deliveries.iter().map(|delivery| delivery.body.to_string());
            ensure!(
                bodies.any(|body| body.contains(text)),
                "no matching notification"
            );
            Ok(())
        });
    }

    pub(super) fn leader(&self) -> String {
        let status = "tiercelctl cluster status -o json";
        let print_leader =
            format!("{status} | jq -er 'first(.. | objects | select(.leader == true) | .name)'");
        self.run_until(&print_leader, "").trim().to_owned()
    }

    /// Advances all clocks and waits for every process to pick up the change.
    pub(super) fn advance_clocks(&mut self, seconds: i64) {
        self.seconds_ahead += seconds;
        self.clock.set(self.seconds_ahead).unwrap();
        for machine in self.machines.values() {
            machine.clock.set(self.seconds_ahead).unwrap();
        }
        std::thread::sleep(AdjustableClock::PROPAGATION_DELAY);
    }

    /// Jumps ahead by `days` and confirms the jump, which the cluster wouldn't otherwise trust.
    pub(super) fn advance_days(&mut self, days: i64) {
        self.advance_clocks(days * DAY);
        self.run_until("tiercelctl cluster confirm-time", "cluster time is");
    }

    /// Like [`Self::try_run`], but panics on failure.
    #[track_caller]
    pub(super) fn run(&self, commands: &str) -> String {
        self.try_run(commands).unwrap()
    }

    /// Retries shell commands as the operator until they succeed and print `expected`.
    #[track_caller]
    pub(super) fn run_until(&self, commands: &str, expected: &str) -> String {
        self.wait(&format!("`{expected}` from {commands}"), || {
            let output = self.try_run(commands)?;
            ensure!(output.contains(expected), "{output}");
            Ok(output)
        })
    }

    #[track_caller]
    pub(super) fn wait<T>(&self, what: &str, attempt: impl FnMut() -> anyhow::Result<T>) -> T {
        match wait_for_success(what, TIMEOUT, attempt) {
            Ok(result) => result,
            Err(error) => {
                let daemons = self
                    .machines
                    .values()
                    .filter_map(|machine| machine.daemon.as_ref());
                let logs = String::from_iter(daemons.map(Daemon::log_tail));
                panic!("day {}: {error:#}{logs}", self.seconds_ahead / DAY)
            }
        }
    }

    /// Runs shell commands once as the operator and returns their output. The working directory
    /// contains the machine directories, and `$server` is a running member's API address.
    fn try_run(&self, commands: &str) -> anyhow::Result<String> {
        let bin_dir = binary("tiercelctl")?.with_file_name("");
        let member = self.running_members().next();
        let server = member.map(|member| self.address(member, "api").to_string());
        let server = server.unwrap_or_default();

        // libfaketime 0.9.10 passes the shell's semaphore to its children in `FAKETIME_SHARED`, but
        // deletes it when a subshell exits. Later commands would then fail to start.
        let script = format!(
            "exec 2>&1; unset FAKETIME_SHARED; PATH={}:$PATH\n{commands}",
            bin_dir.display()
        );

        let mut shell = Command::new("env");
        shell
            .args(self.clock.environment())
            .args(["bash", "-o", "pipefail", "-ec", &script])
            .current_dir(self.scratch.path())
            .env("server", &server)
            .env("TIERCEL_SERVER", format!("https://{server}"))
            .env("TIERCEL_CA", "trusted.pem")
            .env("TIERCEL_CERT", "client-ada.pem")
            .env("TIERCEL_KEY", "client-ada.key");

        let output = run_with_timeout(&mut shell, TIMEOUT)?;
        let text = String::from_utf8(output.stdout)?;
        ensure!(output.status.success(), "{commands} failed: {text}");
        Ok(text)
    }

    fn running_members(&self) -> impl Iterator<Item = &String> {
        let is_running = |name: &&String| self.machines[*name].daemon.is_some();
        self.members.iter().filter(is_running)
    }
}

impl Machine {
    pub(super) fn write_config(&self) -> PathBuf {
        let file = self.directory.join("config.yaml");
        if self.binary_name == "tiercel-aggregator" {
            write_aggregator_config(&file, &self.config).unwrap();
        } else {
            fs::write(&file, format!("{:#}", self.config)).unwrap();
        }
        file
    }

    pub(super) fn power_on(&mut self) {
        self.power_on_with_wrapper(&[]);
    }

    /// Starts the daemon through a wrapper command, which must exec its remaining arguments.
    pub(super) fn power_on_with_wrapper(&mut self, wrapper: &[&str]) {
        let (program, config) = (binary(self.binary_name).unwrap(), self.write_config());
        let environment = self.clock.environment();

        let mut arguments = Vec::from_iter(environment.iter().map(String::as_str));
        arguments.extend(wrapper);
        arguments.extend([program.to_str().unwrap(), "run", "--config"]);
        arguments.push(config.to_str().unwrap());

        let identity = self.config.get("member").unwrap_or(&self.config["node"]);
        let name = identity["name"].as_str().unwrap();
        let daemon = Daemon::start(name, Path::new("env"), &arguments, &self.directory);
        self.daemon = Some(daemon.unwrap());
    }

    pub(super) fn shut_down(&mut self) {
        self.daemon.take().unwrap().terminate().unwrap();
    }

    pub(super) fn cut_power(&mut self) {
        if let Some(mut daemon) = self.daemon.take() {
            daemon.kill().unwrap();
        }
    }

    pub(super) fn daemon(&mut self) -> &mut Daemon {
        self.daemon.as_mut().unwrap()
    }

    /// Returns the body of an agent's `/readyz` response.
    pub(super) fn agent_health(&self) -> anyhow::Result<String> {
        Ok(get(
            parse_address(&self.config["webserver"]["listen"]),
            "/readyz",
        )?
        .1)
    }
}

/// Returns `count` alert markers: `PREFIX-0`, `PREFIX-1` and so on.
pub(super) fn markers(prefix: &str, count: usize) -> BTreeSet<String> {
    (0..count).map(|n| format!("{prefix}-{n}")).collect()
}

fn parse_address(value: &Value) -> SocketAddr {
    value.as_str().unwrap().parse().unwrap()
}
