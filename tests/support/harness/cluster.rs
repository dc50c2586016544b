//! Cluster of real aggregators, by default on loopback.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use serde_json::{Value, json};
use tiercel_ports::free_address;
use tiercel_tls::Role;

use super::api::Api;
use super::binaries::binary;
use super::clock::SkewedClock;
use super::daemon::Daemon;
use super::http;
use super::pki::{Pki, tls_section};
use super::wait::{wait_for, wait_for_success};

const PROGRAM: &str = "tiercel-aggregator";

/// Time limit for the first election.
const ELECTION_LIMIT: Duration = Duration::from_secs(30);

/// Configuration of a cluster.
#[derive(Debug)]
pub struct ClusterSetup {
    /// Number of members.
    pub members: u64,
    /// URL of the receiver.
    pub webhook: String,
    /// Rate limit of notifications per rule and minute.
    pub rate_per_minute: u32,
}

/// Host of a member.
#[derive(Debug, Clone)]
pub struct Host {
    pub address: IpAddr,
    /// Network namespace; `None` for the network of this process.
    pub network: Option<PathBuf>,
    /// Directory for data; `None` for the directory of the member.
    pub disk: Option<PathBuf>,
}

/// Listen addresses of a member.
#[derive(Debug, Clone, Copy)]
struct Addresses {
    ingest: SocketAddr,
    raft: SocketAddr,
    http_input: SocketAddr,
    api: SocketAddr,
}

/// Running aggregator.
#[derive(Debug)]
pub struct Node {
    id: u64,
    directory: PathBuf,
    addresses: Addresses,
    host: Host,
    daemon: Daemon,
}

/// Common configuration of all members.
struct Blueprint<'a> {
    directory: &'a Path,
    pki: &'a Pki,
    setup: &'a ClusterSetup,
    settings: &'a Value,
    addresses: Vec<Addresses>,
}

/// Running cluster.
#[derive(Debug)]
pub struct Cluster {
    nodes: Vec<Node>,
    api: Api,
    /// Number of replaced members.
    replacements: u16,
}

impl Cluster {
    /// Starts all members and waits until each one has a leader.
    ///
    /// # Errors
    /// Fails if no leader is elected in time; the message contains the logs.
    pub fn start(directory: &Path, pki: &Pki, setup: &ClusterSetup) -> anyhow::Result<Self> {
        let hosts: Vec<Host> = (0..setup.members).map(|_| Host::loopback()).collect();
        Self::start_on(&hosts, directory, pki, setup, &Value::Null)
    }

    /// Like [`Cluster::start`], with one member per host. `settings` is merged into the
    /// configuration of each member.
    ///
    /// # Errors
    /// Fails if no leader is elected in time; the message contains the logs.
    pub fn start_on(
        hosts: &[Host],
        directory: &Path,
        pki: &Pki,
        setup: &ClusterSetup,
        settings: &Value,
    ) -> anyhow::Result<Self> {
        let addresses = hosts
            .iter()
            .map(Addresses::on)
            .collect::<anyhow::Result<_>>()?;
        let blueprint = Blueprint {
            directory,
            pki,
            setup,
            settings,
            addresses,
        };

        let nodes = (1..)
            .zip(hosts)
            .map(|(id, host)| Node::start(&blueprint, id, host));
        let nodes = nodes.collect::<anyhow::Result<Vec<_>>>()?;

        let api = Api::new(pki.issue(Role::Client, "operator")?)?;
        let cluster = Self {
            nodes,
            api,
            replacements: 0,
        };

        // A member reports the leader role before it accepts proposals, and before its followers
        // know about it. A linearizable read needs both.
        for position in 0..cluster.len() {
            let read = || cluster.get(position, "/api/v1/counters");
            wait_for_success("every member to have a leader", ELECTION_LIMIT, read)
                .with_context(|| cluster.log_tails())?;
        }
        Ok(cluster)
    }

    /// Waits for a leader and returns its position.
    ///
    /// # Errors
    /// Fails if there is none in time.
    pub fn wait_for_leader(&self, limit: Duration) -> anyhow::Result<usize> {
        wait_for("a leader", limit, || self.leader())
    }

    /// Returns the position of the member with role leader.
    pub fn leader(&self) -> Option<usize> {
        self.nodes.iter().position(|node| {
            node.daemon.pid() != 0
                && self
                    .api
                    .get(node.addresses.api, "/api/v1/status")
                    .is_ok_and(|status| status["role"] == "leader")
        })
    }

    fn log_tails(&self) -> String {
        self.nodes
            .iter()
            .map(|node| node.daemon.log_tail())
            .collect()
    }

    /// Returns a member.
    pub fn node(&self, position: usize) -> &Node {
        &self.nodes[position]
    }

    /// Returns a member, to kill or restart it.
    pub fn node_mut(&mut self, position: usize) -> &mut Node {
        &mut self.nodes[position]
    }

    /// Returns the number of members, including stopped ones.
    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    /// Returns whether there are no members, which is never the case.
    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    /// Returns the addresses for agents.
    pub fn ingest_addresses(&self) -> Vec<SocketAddr> {
        self.nodes
            .iter()
            .map(|node| node.addresses.ingest)
            .collect()
    }

    pub fn raft_addresses(&self) -> Vec<SocketAddr> {
        self.nodes.iter().map(|node| node.addresses.raft).collect()
    }

    pub fn api_addresses(&self) -> Vec<SocketAddr> {
        self.nodes.iter().map(|node| node.addresses.api).collect()
    }

    pub fn http_input_addresses(&self) -> Vec<SocketAddr> {
        self.nodes
            .iter()
            .map(|node| node.addresses.http_input)
            .collect()
    }

    /// Fetches a JSON document from the API of a member.
    ///
    /// # Errors
    /// Fails if the response is not JSON.
    pub fn get(&self, position: usize, path: &str) -> anyhow::Result<Value> {
        self.api.get(self.nodes[position].addresses.api, path)
    }

    /// Fetches a document of any kind from the API of a member.
    ///
    /// # Errors
    /// Fails if the member does not respond or rejects the request.
    pub fn fetch(&self, position: usize, path: &str) -> anyhow::Result<Vec<u8>> {
        self.api.fetch(self.nodes[position].addresses.api, path)
    }

    /// Posts a request to the API of a member.
    ///
    /// # Errors
    /// Fails if the member does not respond or rejects the request.
    pub fn post(&self, position: usize, path: &str, document: &Value) -> anyhow::Result<Value> {
        self.api
            .post(self.nodes[position].addresses.api, path, document)
    }

    /// Changes the shared configuration as `tiercelctl config apply` does. `settings` is merged
    /// into the configuration with which the members were started.
    ///
    /// # Errors
    /// Fails if the configuration is invalid; the message contains the reason.
    pub fn apply_config(&self, settings: &Value) -> anyhow::Result<Value> {
        let mut config = self.nodes[0].config()?;
        merge(&mut config, settings);
        self.post(
            0,
            "/api/v1/config",
            &json!({ "text": config.to_string(), "file": "aggregator.yaml" }),
        )
    }

    /// Replaces the member at `position`, which may be dead, with a new node, and deletes the data
    /// of the old node. The requests go to the member at the position `through`.
    ///
    /// # Errors
    /// Fails if a step does not succeed in time.
    pub fn replace(
        &mut self,
        position: usize,
        through: usize,
        pki: &Pki,
        limit: Duration,
    ) -> anyhow::Result<()> {
        self.replacements += 1;
        let name = format!("replacement-{}", self.replacements);
        let old = &self.nodes[position];
        let addresses = Addresses::for_replacement(&old.host, self.replacements)?;
        let request = json!({ "name": name, "raft": addresses.raft, "ingest": addresses.ingest });

        // On a busy machine the request may fail although it was applied. Repeating it is harmless:
        // it only registers a second node that never joins.
        let added = wait_for_success("a join token", limit, || {
            self.post(through, "/api/v1/cluster/members", &request)
        })?;
        let id = added["member"]
            .as_u64()
            .context("the response has no node ID")?;
        let token = added["token"]
            .as_str()
            .context("the response has no join token")?;

        let new = old.start_replacement(id, &name, addresses, token, pki)?;
        let path = format!("/api/v1/cluster/members/{}/replace", old.id);
        // The cluster rejects the replacement until the new node is up to date.
        let replace = || self.post(through, &path, &json!({ "with": id }));
        let replaced = wait_for_success("the new node to become a voter", limit, replace);
        replaced.with_context(|| new.daemon.log_tail())?;

        let mut old = std::mem::replace(&mut self.nodes[position], new);
        old.kill()?;
        std::fs::remove_dir_all(old.data()).context("failed to delete the data of the old node")
    }

    /// Waits until `/readyz` of a member succeeds.
    ///
    /// # Errors
    /// Fails after `limit`, with the reason that the member gives.
    pub fn wait_until_ready(&self, position: usize, limit: Duration) -> anyhow::Result<()> {
        let ready = wait_for_success("a member to be ready", limit, || {
            self.get(position, "/readyz")
        });
        ready
            .map(drop)
            .with_context(|| self.nodes[position].daemon.log_tail())
    }

    /// Fetches the metrics of a member.
    ///
    /// # Errors
    /// Fails if the member does not respond.
    pub fn metrics(&self, position: usize) -> anyhow::Result<String> {
        Ok(http::get(self.nodes[position].addresses.http_input, "/metrics")?.1)
    }

    /// Posts an alert to a member as Falco's http_output does; returns the status code.
    ///
    /// # Errors
    /// Fails if the member does not respond.
    pub fn post_alert(&self, position: usize, alert: &Value) -> anyhow::Result<u16> {
        Ok(http::post(self.nodes[position].addresses.http_input, "/", alert)?.0)
    }

    /// Fetches all alerts in the history of a member, newest first.
    ///
    /// # Errors
    /// Fails if a page cannot be fetched.
    pub fn history(&self, position: usize) -> anyhow::Result<Vec<Value>> {
        self.api.history(self.nodes[position].addresses.api)
    }
}

impl Node {
    /// Writes the configuration of a founding member of the cluster, and starts it. IDs count from
    /// 1, in the order of the addresses in `blueprint`.
    fn start(blueprint: &Blueprint<'_>, id: u64, host: &Host) -> anyhow::Result<Self> {
        let Blueprint {
            pki,
            setup,
            addresses: all,
            ..
        } = blueprint;
        let name = format!("aggregator-{id}");
        let directory = blueprint.directory.join(&name);
        std::fs::create_dir_all(&directory)
            .context("failed to create the directory of an aggregator")?;

        let members = (1..)
            .zip(all)
            .map(|(id, member): (u64, _)| json!({ "id": id, "raft": member.raft, "ingest": member.ingest }));
        let own = all[usize::try_from(id - 1).context("failed to convert an ID")?];
        let mut config = json!({
            "member": { "id": id, "name": name },
            "data_dir": host.disk.as_ref().unwrap_or(&directory).join("data"),
            "listen": own.section(),
            "tls": tls_section(&pki.issue_at(Role::Aggregator, &name, host.address)?),
            "cluster": { "bootstrap": true, "members": members.collect::<Vec<_>>() },
            "rate_limit": { "per_minute": setup.rate_per_minute, "burst": setup.rate_per_minute },
            "route": { "receiver": "hook" },
            "receivers": [{ "name": "hook", "webhook": { "url": setup.webhook } }],
        });
        merge(&mut config, blueprint.settings);
        configure(&directory, &config)?;

        let daemon = launch(&binary(PROGRAM)?, &directory, host, None)?;
        Ok(Self {
            id,
            directory,
            addresses: own,
            host: host.clone(),
            daemon,
        })
    }

    /// Starts a node with the same settings on the same host, which joins with a token.
    fn start_replacement(
        &self,
        id: u64,
        name: &str,
        addresses: Addresses,
        token: &str,
        pki: &Pki,
    ) -> anyhow::Result<Self> {
        let directory = self.directory.with_file_name(name);
        std::fs::create_dir_all(&directory)
            .context("failed to create the directory of an aggregator")?;
        let token_file = directory.join("token");
        std::fs::write(&token_file, token).context("failed to write the join token")?;

        let mut config = self.config()?;
        config["member"] = json!({ "name": name });
        config["data_dir"] = json!(self.host.disk.as_ref().unwrap_or(&directory).join(name));
        config["listen"] = addresses.section();
        config["tls"] = tls_section(&pki.issue_at(Role::Aggregator, name, self.host.address)?);
        let cluster = config["cluster"]
            .as_object_mut()
            .context("the configuration has no cluster")?;
        cluster.retain(|key, _| !["bootstrap", "members", "join"].contains(&key.as_str()));
        cluster.insert("join".to_owned(), json!({ "token_file": token_file }));
        configure(&directory, &config)?;

        let daemon = launch(&binary(PROGRAM)?, &directory, &self.host, None)?;
        Ok(Self {
            id,
            directory,
            addresses,
            host: self.host.clone(),
            daemon,
        })
    }

    fn config(&self) -> anyhow::Result<Value> {
        let text = std::fs::read(self.directory.join("aggregator.yaml"))
            .context("failed to read aggregator.yaml")?;
        serde_json::from_slice(&text).context("failed to parse aggregator.yaml")
    }

    /// Returns the data directory.
    pub fn data(&self) -> PathBuf {
        let configured = self
            .config()
            .ok()
            .and_then(|config| config["data_dir"].as_str().map(PathBuf::from));
        configured.unwrap_or_else(|| self.directory.join("data"))
    }

    /// Sends SIGKILL.
    ///
    /// # Errors
    /// Fails if the signal cannot be sent.
    pub fn kill(&mut self) -> anyhow::Result<()> {
        self.daemon.kill()
    }

    /// Sends SIGTERM and waits for the exit.
    ///
    /// # Errors
    /// Fails if the process does not exit in time.
    pub fn terminate(&mut self) -> anyhow::Result<()> {
        self.daemon.terminate().map(drop)
    }

    /// Restarts the node with its configuration and data.
    ///
    /// # Errors
    /// Fails if the process cannot be started.
    pub fn restart(&mut self) -> anyhow::Result<()> {
        self.restart_at(None)
    }

    /// Like [`Node::restart`], optionally with a skewed clock.
    ///
    /// # Errors
    /// Fails if the process cannot be started.
    pub fn restart_at(&mut self, clock: Option<&SkewedClock>) -> anyhow::Result<()> {
        self.daemon = launch(&binary(PROGRAM)?, &self.directory, &self.host, clock)?;
        Ok(())
    }

    /// Kills the node and starts another release of the program with its configuration and data.
    ///
    /// # Errors
    /// Fails if the process cannot be started.
    pub fn replace_program(&mut self, program: &Path) -> anyhow::Result<()> {
        self.kill()?;
        self.daemon = launch(program, &self.directory, &self.host, None)?;
        Ok(())
    }

    pub fn id(&self) -> u64 {
        self.id
    }

    /// Returns the process, for its log.
    pub fn daemon(&self) -> &Daemon {
        &self.daemon
    }

    /// Returns whether the process is running.
    pub fn is_running(&mut self) -> bool {
        self.daemon.is_running()
    }
}

impl Host {
    /// Returns this machine, on loopback.
    pub fn loopback() -> Self {
        Self {
            address: Ipv4Addr::LOCALHOST.into(),
            network: None,
            disk: None,
        }
    }
}

impl Addresses {
    /// Returns the default ports if the host has its own network namespace, and otherwise free
    /// ports.
    fn on(host: &Host) -> anyhow::Result<Self> {
        Self::for_replacement(host, 0)
    }

    /// Like [`Addresses::on`], but adds `10 * replacements` to the default ports, so that a new
    /// node can run beside the node that it replaces.
    fn for_replacement(host: &Host, replacements: u16) -> anyhow::Result<Self> {
        let [ingest, raft, http_input, api] = match &host.network {
            Some(_) => [5050, 5051, 2801, 2802]
                .map(|port| SocketAddr::new(host.address, port + 10 * replacements)),
            None => [
                free_address()?,
                free_address()?,
                free_address()?,
                free_address()?,
            ],
        };
        Ok(Self {
            ingest,
            raft,
            http_input,
            api,
        })
    }

    /// Returns the section `listen`.
    fn section(&self) -> Value {
        json!({ "ingest": self.ingest, "raft": self.raft, "http_input": self.http_input, "api": self.api })
    }
}

/// Merges settings into a configuration. A section that is an object gains or replaces the given
/// keys; any other section is replaced as a whole.
fn merge(config: &mut Value, settings: &Value) {
    for (section, value) in settings.as_object().into_iter().flatten() {
        match (config[section].as_object_mut(), value.as_object()) {
            (Some(known), Some(more)) => known.extend(more.clone()),
            _ => config[section] = value.clone(),
        }
    }
}

fn configure(directory: &Path, config: &Value) -> anyhow::Result<()> {
    let config =
        serde_json::to_string_pretty(config).context("failed to write the configuration")?;
    std::fs::write(directory.join("aggregator.yaml"), config)
        .context("failed to write aggregator.yaml")
}

/// Starts an aggregator with the configuration in `directory`, on a host and optionally with a
/// skewed clock.
fn launch(
    program: &Path,
    directory: &Path,
    host: &Host,
    clock: Option<&SkewedClock>,
) -> anyhow::Result<Daemon> {
    let config = directory.join("aggregator.yaml");
    let config = config
        .to_str()
        .context("path of the scratch directory is not UTF-8")?;

    let network = host.network.as_deref();
    let Some(clock) = clock else {
        return Daemon::start_in(
            network,
            "aggregator",
            program,
            &["run", "--config", config],
            directory,
        );
    };

    // `env` sets the variables that skew the clock, and then executes the aggregator.
    let environment = clock.environment();
    let mut arguments: Vec<&str> = environment.iter().map(String::as_str).collect();
    arguments.extend([
        program
            .to_str()
            .context("path of the program is not UTF-8")?,
        "run",
        "--config",
        config,
    ]);
    Daemon::start_in(
        network,
        "aggregator",
        Path::new("env"),
        &arguments,
        directory,
    )
}
