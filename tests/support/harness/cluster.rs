//! A cluster of real aggregators, running on loopback by default.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use serde_json::{Map, Value, json};
use tiercel_ports::free_address;
use tiercel_tls::Role;

use super::api::Api;
use super::binaries::binary;
use super::clock::SkewedClock;
use super::daemon::Daemon;
use super::http;
use super::pki::{Pki, tls_section};
use super::wait::{wait_for, wait_for_success};

const BINARY_NAME: &str = "tiercel-aggregator";

const LOCAL_FILE: &str = "aggregator.yaml";
const SHARED_FILE: &str = "shared.yaml";
const SHARED_SCHEMA: &str = include_str!("../../../deploy/config/shared.schema.json");

const FIRST_ELECTION_TIMEOUT: Duration = Duration::from_secs(30);

/// Settings for a test cluster.
#[derive(Debug)]
pub struct ClusterSetup {
    /// Number of members.
    pub members: u64,
    /// The receiver to which all notifications are routed by default.
    pub webhook_url: String,
    /// Maximum notifications per rule per minute.
    pub rate_per_minute: u32,
}

/// The host that a member runs on.
#[derive(Debug, Clone)]
pub struct Host {
    pub address: IpAddr,
    /// The path to the host's network namespace, or `None` to use the current namespace.
    pub network_namespace: Option<PathBuf>,
    /// Where to store data, or `None` to use the member's own directory.
    pub disk: Option<PathBuf>,
}

/// A member's listen addresses.
#[derive(Debug, Clone, Copy)]
struct Addresses {
    ingest: SocketAddr,
    raft: SocketAddr,
    http_input: SocketAddr,
    api: SocketAddr,
}

/// A running aggregator.
#[derive(Debug)]
pub struct Member {
    id: u64,
    directory: PathBuf,
    addresses: Addresses,
    host: Host,
    daemon: Daemon,
}

/// The inputs from which each initial member's configuration is generated.
struct MemberTemplate<'a> {
    directory: &'a Path,
    pki: &'a Pki,
    setup: &'a ClusterSetup,
    settings: &'a Value,
    addresses: Vec<Addresses>,
}

/// A running cluster.
#[derive(Debug)]
pub struct Cluster {
    members: Vec<Member>,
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

    /// Like [`Cluster::start`], with one member per host. `settings` is merged into each member's
    /// configuration.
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
            .map(Addresses::for_host)
            .collect::<anyhow::Result<_>>()?;
        let template = MemberTemplate {
            directory,
            pki,
            setup,
            settings,
            addresses,
        };

        let members = (1..)
            .zip(hosts)
            .map(|(id, host)| Member::start(&template, id, host));
        let members = members.collect::<anyhow::Result<Vec<_>>>()?;

        let api = Api::new(pki.issue(Role::Client, "operator")?)?;
        let cluster = Self {
            members,
            api,
            replacements: 0,
        };

        // Waiting for a member to report the leader role isn't enough, because it may not accept
        // proposals yet, and its followers may not know about it. Instead, wait until a
        // linearizable read succeeds on each member.
        for index in 0..cluster.len() {
            let read = || {
                let response = cluster.get(index, "/api/v1/config/versions")?;
                anyhow::ensure!(response["versions"][0].is_object(), "no configuration yet");
                Ok(())
            };
            wait_for_success(
                "every member to have a leader",
                FIRST_ELECTION_TIMEOUT,
                read,
            )
            .with_context(|| cluster.log_tails())?;
        }
        Ok(cluster)
    }

    /// Waits for a leader and returns its index.
    pub fn wait_for_leader(&self, timeout: Duration) -> anyhow::Result<usize> {
        wait_for("a leader", timeout, || self.leader())
    }

    /// Returns the index of the current leader.
    pub fn leader(&self) -> Option<usize> {
        self.members.iter().position(|member| {
            member.daemon.pid() != 0
                && self
                    .api
                    .get(member.addresses.api, "/api/v1/status")
                    .is_ok_and(|status| status["role"] == "leader")
        })
    }

    fn log_tails(&self) -> String {
        self.members
            .iter()
            .map(|member| member.daemon.log_tail())
            .collect()
    }

    /// Returns the member at `index`.
    pub fn member(&self, index: usize) -> &Member {
        &self.members[index]
    }

    /// Returns a mutable reference to the member at `index`.
    pub fn member_mut(&mut self, index: usize) -> &mut Member {
        &mut self.members[index]
    }

    /// Returns the number of members, including stopped ones.
    pub fn len(&self) -> usize {
        self.members.len()
    }

    /// Always returns `false`, because a cluster has at least one member.
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Returns the addresses that agents connect to.
    pub fn ingest_addresses(&self) -> Vec<SocketAddr> {
        self.members
            .iter()
            .map(|member| member.addresses.ingest)
            .collect()
    }

    pub fn raft_addresses(&self) -> Vec<SocketAddr> {
        self.members
            .iter()
            .map(|member| member.addresses.raft)
            .collect()
    }

    pub fn api_addresses(&self) -> Vec<SocketAddr> {
        self.members
            .iter()
            .map(|member| member.addresses.api)
            .collect()
    }

    pub fn http_input_addresses(&self) -> Vec<SocketAddr> {
        self.members
            .iter()
            .map(|member| member.addresses.http_input)
            .collect()
    }

    /// Fetches a JSON document from a member's API.
    ///
    /// # Errors
    /// Fails if the member does not respond, rejects the request, or returns invalid JSON.
    pub fn get(&self, index: usize, path: &str) -> anyhow::Result<Value> {
        self.api.get(self.members[index].addresses.api, path)
    }

    /// Fetches a raw response body from a member's API.
    ///
    /// # Errors
    /// Fails if the member does not respond or rejects the request.
    pub fn fetch(&self, index: usize, path: &str) -> anyhow::Result<Vec<u8>> {
        self.api.fetch(self.members[index].addresses.api, path)
    }

    /// Posts a JSON document to a member's API.
    ///
    /// # Errors
    /// Fails if the member does not respond or rejects the request.
    pub fn post(&self, index: usize, path: &str, document: &Value) -> anyhow::Result<Value> {
        self.api
            .post(self.members[index].addresses.api, path, document)
    }

    /// Merges `settings` into every member's configuration, and applies the shared file without
    /// waiting for the members to notice it.
    ///
    /// # Errors
    /// Fails if the configuration is invalid; the message contains the reason.
    pub fn apply_config(&self, settings: &Value) -> anyhow::Result<Value> {
        let mut shared = self.members[0].read_file(SHARED_FILE)?;
        merge(&mut shared, settings);
        let text = format!("{shared:#}");
        let preview = self.post(
            0,
            "/api/v1/config",
            &json!({ "text": text, "dry_run": true }),
        )?;

        for member in &self.members {
            std::fs::write(member.directory.join(SHARED_FILE), &text)?;
        }
        let request = json!({ "owner": "file", "base_version": preview["version"] });
        self.post(0, "/api/v1/config/owner", &request)
    }

    /// Replaces the member at `index`, which may be dead, and deletes its data. API requests go to
    /// the member at index `via`.
    ///
    /// # Errors
    /// Fails if any step times out.
    pub fn replace(
        &mut self,
        index: usize,
        via: usize,
        pki: &Pki,
        timeout: Duration,
    ) -> anyhow::Result<()> {
        self.replacements += 1;
        let name = format!("replacement-{}", self.replacements);
        let old = &self.members[index];
        let addresses = Addresses::for_replacement(&old.host, self.replacements)?;
        let request = json!({ "name": name, "raft": addresses.raft, "ingest": addresses.ingest });

        // On a busy machine, the request may report a failure even though it was applied. Retrying
        // is harmless: it only registers an extra member that never joins.
        let response = wait_for_success("a join token", timeout, || {
            self.post(via, "/api/v1/cluster/members", &request)
        })?;
        let id = response["member"]
            .as_u64()
            .context("the response has no member ID")?;
        let token = response["token"]
            .as_str()
            .context("the response has no join token")?;

        let new = old.start_replacement(id, &name, addresses, token, pki)?;
        let path = format!("/api/v1/cluster/members/{}/replace", old.id);
        // The cluster rejects the replacement until the new member has caught up.
        let replace = || self.post(via, &path, &json!({ "with": id }));
        let replaced = wait_for_success("the new member to become a voter", timeout, replace);
        replaced.with_context(|| new.daemon.log_tail())?;

        let mut old = std::mem::replace(&mut self.members[index], new);
        old.kill()?;
        std::fs::remove_dir_all(old.data_dir()).context("failed to delete the old member's data")
    }

    /// Waits until a member's `/readyz` check passes.
    ///
    /// # Errors
    /// Fails after `timeout`, with the end of the member's log.
    pub fn wait_until_ready(&self, index: usize, timeout: Duration) -> anyhow::Result<()> {
        let ready = wait_for_success("a member to be ready", timeout, || {
            self.get(index, "/readyz")
        });
        ready
            .map(drop)
            .with_context(|| self.members[index].daemon.log_tail())
    }

    /// Fetches a member's metrics.
    ///
    /// # Errors
    /// Fails if the member does not respond.
    pub fn metrics(&self, index: usize) -> anyhow::Result<String> {
        Ok(http::get(self.members[index].addresses.http_input, "/metrics")?.1)
    }

    /// Posts an alert to a member the way Falco's `http_output` does, and returns the status code.
    ///
    /// # Errors
    /// Fails if the member does not respond.
    pub fn post_alert(&self, index: usize, alert: &Value) -> anyhow::Result<u16> {
        Ok(http::post(self.members[index].addresses.http_input, "/", alert)?.0)
    }

    /// Fetches a member's full alert history, newest first.
    ///
    /// # Errors
    /// Fails if a page cannot be fetched.
    pub fn history(&self, index: usize) -> anyhow::Result<Vec<Value>> {
        self.api.history(self.members[index].addresses.api)
    }
}

impl Member {
    /// Configures and starts one of the cluster's initial members. IDs start at 1 and follow the
    /// order of the addresses in `template`.
    fn start(template: &MemberTemplate<'_>, id: u64, host: &Host) -> anyhow::Result<Self> {
        let MemberTemplate {
            pki,
            setup,
            addresses: all_addresses,
            ..
        } = template;
        let name = format!("aggregator-{id}");
        let directory = template.directory.join(&name);
        std::fs::create_dir_all(&directory).context("failed to create the aggregator directory")?;

        let members = (1..)
            .zip(all_addresses)
            .map(|(id, member): (u64, _)| json!({ "id": id, "raft": member.raft, "ingest": member.ingest }));
        let own_addresses =
            all_addresses[usize::try_from(id - 1).context("failed to convert an ID")?];
        let mut config = json!({
            "member": { "id": id, "name": name },
            "data_dir": host.disk.as_ref().unwrap_or(&directory).join("data"),
            "directories": { "secrets": ["/"], "outputs": ["/"], "backups": ["/"] },
            "listen": own_addresses.listen_section(),
            "tls": tls_section(&pki.issue_for_ip(Role::Aggregator, &name, host.address)?),
            "cluster": { "bootstrap": true, "members": members.collect::<Vec<_>>() },
            "http_input": { "allow_unauthenticated": true },
            "rate_limit": { "per_minute": setup.rate_per_minute, "burst": setup.rate_per_minute },
            "route": { "receiver": "hook" },
            "receivers": [{ "name": "hook", "webhook": { "url": setup.webhook_url } }],
        });
        merge(&mut config, template.settings);
        write_aggregator_config(&directory.join(LOCAL_FILE), &config)?;

        let daemon = launch(&binary(BINARY_NAME)?, &directory, host, None)?;
        Ok(Self {
            id,
            directory,
            addresses: own_addresses,
            host: host.clone(),
            daemon,
        })
    }

    /// Starts a new member on the same host with the same settings, using `token` to join.
    fn start_replacement(
        &self,
        id: u64,
        name: &str,
        addresses: Addresses,
        token: &str,
        pki: &Pki,
    ) -> anyhow::Result<Self> {
        let directory = self.directory.with_file_name(name);
        std::fs::create_dir_all(&directory).context("failed to create the aggregator directory")?;
        let token_file = directory.join("token");
        std::fs::write(&token_file, token).context("failed to write the join token")?;

        let mut config = self.config()?;
        config["member"] = json!({ "name": name });
        config["data_dir"] = json!(self.host.disk.as_ref().unwrap_or(&directory).join(name));
        config["listen"] = addresses.listen_section();
        config["tls"] =
            tls_section(&pki.issue_for_ip(Role::Aggregator, name, self.host.address)?);
        let cluster = config["cluster"]
            .as_object_mut()
            .context("the configuration has no `cluster` section")?;
        cluster.retain(|key, _| !["bootstrap", "members", "join"].contains(&key.as_str()));
        cluster.insert("join".to_owned(), json!({ "token_file": token_file }));
        write_aggregator_config(&directory.join(LOCAL_FILE), &config)?;

        let daemon = launch(&binary(BINARY_NAME)?, &directory, &self.host, None)?;
        Ok(Self {
            id,
            directory,
            addresses,
            host: self.host.clone(),
            daemon,
        })
    }

    fn config(&self) -> anyhow::Result<Value> {
        let mut config = self.read_file(LOCAL_FILE)?;
        merge(&mut config, &self.read_file(SHARED_FILE)?);
        Ok(config)
    }

    fn read_file(&self, name: &str) -> anyhow::Result<Value> {
        let text = std::fs::read(self.directory.join(name))
            .with_context(|| format!("failed to read {name}"))?;
        serde_json::from_slice(&text).with_context(|| format!("failed to parse {name}"))
    }

    /// Returns the data directory.
    pub fn data_dir(&self) -> PathBuf {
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

    /// Sends SIGTERM and waits for the process to exit.
    ///
    /// # Errors
    /// Fails if the process does not exit in time.
    pub fn terminate(&mut self) -> anyhow::Result<()> {
        self.daemon.terminate().map(drop)
    }

    /// Restarts the member with its existing configuration and data.
    ///
    /// # Errors
    /// Fails if the process cannot be started.
    pub fn restart(&mut self) -> anyhow::Result<()> {
        self.restart_with_clock(None)
    }

    /// Like [`Self::restart`], optionally with a skewed clock.
    ///
    /// # Errors
    /// Fails if the process cannot be started.
    pub fn restart_with_clock(&mut self, clock: Option<&SkewedClock>) -> anyhow::Result<()> {
        self.daemon = launch(&binary(BINARY_NAME)?, &self.directory, &self.host, clock)?;
        Ok(())
    }

    /// Kills the member and restarts it with a different binary, keeping its configuration and
    /// data.
    ///
    /// # Errors
    /// Fails if the process cannot be started.
    pub fn replace_binary(&mut self, program: &Path) -> anyhow::Result<()> {
        self.kill()?;
        self.daemon = launch(program, &self.directory, &self.host, None)?;
        Ok(())
    }

    pub fn id(&self) -> u64 {
        self.id
    }

    /// Returns the underlying process.
    pub fn daemon(&self) -> &Daemon {
        &self.daemon
    }

    /// Returns whether the process is running.
    pub fn is_running(&mut self) -> bool {
        self.daemon.is_running()
    }
}

impl Host {
    /// Returns a host that uses the local loopback interface.
    pub fn loopback() -> Self {
        Self {
            address: Ipv4Addr::LOCALHOST.into(),
            network_namespace: None,
            disk: None,
        }
    }
}

impl Addresses {
    /// Uses the default ports if the host has its own network namespace, and free ports otherwise.
    fn for_host(host: &Host) -> anyhow::Result<Self> {
        Self::for_replacement(host, 0)
    }

    /// Like [`Self::for_host`], but adds `10 * replacements` to the default ports so that a new
    /// member can run alongside the one it replaces.
    fn for_replacement(host: &Host, replacements: u16) -> anyhow::Result<Self> {
        let [ingest, raft, http_input, api] = match &host.network_namespace {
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

    fn listen_section(&self) -> Value {
        json!({ "ingest": self.ingest, "raft": self.raft, "http_input": self.http_input, "api": self.api })
    }
}

/// Merges `settings` into `config`. A top-level section that is an object in both is merged key by
/// key, and any other section is replaced.
fn merge(config: &mut Value, settings: &Value) {
    for (section, value) in settings.as_object().into_iter().flatten() {
        match (config[section].as_object_mut(), value.as_object()) {
            (Some(existing), Some(overrides)) => existing.extend(overrides.clone()),
            _ => config[section] = value.clone(),
        }
    }
}

/// Writes the per-machine settings in `config` to `file`. The rest goes to an adjacent
/// `shared.yaml`, which becomes `cluster.config_file`.
///
/// # Errors
/// Fails if a file cannot be written.
pub fn write_aggregator_config(file: &Path, config: &Value) -> anyhow::Result<()> {
    let schema: Value = serde_json::from_str(SHARED_SCHEMA)?;
    let sections = config.as_object().cloned().unwrap_or_default();
    let (shared, local): (Map<_, _>, Map<_, _>) = sections
        .into_iter()
        .partition(|(key, _)| schema["properties"].get(key).is_some());

    let shared_file = file.with_file_name(SHARED_FILE);
    let mut local = Value::from(local);
    local["cluster"]["config_file"] = json!(shared_file);

    for (path, config) in [(&*shared_file, Value::from(shared)), (file, local)] {
        std::fs::write(path, format!("{config:#}"))
            .with_context(|| format!("failed to write {}", path.display()))?;
    }
    Ok(())
}

/// Starts an aggregator on `host` with the configuration in `directory` and an optional skewed
/// clock.
fn launch(
    program: &Path,
    directory: &Path,
    host: &Host,
    clock: Option<&SkewedClock>,
) -> anyhow::Result<Daemon> {
    let config = directory.join(LOCAL_FILE);
    let config = config
        .to_str()
        .context("temporary directory path is not UTF-8")?;

    let network_namespace = host.network_namespace.as_deref();
    let Some(clock) = clock else {
        return Daemon::start_in(
            network_namespace,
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
        program.to_str().context("binary path is not UTF-8")?,
        "run",
        "--config",
        config,
    ]);
    Daemon::start_in(
        network_namespace,
        "aggregator",
        Path::new("env"),
        &arguments,
        directory,
    )
}
