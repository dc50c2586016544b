//! Creates the aggregator's subsystems and wires them together.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use anyhow::Context as _;
use metrics_exporter_prometheus::PrometheusHandle;
use tiercel_aggregator_config::{Config, CurrentConfig, SecretFiles, SharedConfig, sync};
use tiercel_api::{
    AgentCa, Api, Authenticator, ClusterKeys, FirstUser, StreamPermits, add_first_user,
    preload_agent_token,
};
use tiercel_health::{Check, RestartLog, State};
use tiercel_history::{History, Replica};
use tiercel_raft::{Cluster, ClusterConfig, Member, PeerHandlers, SnapshotTriggers};
use tiercel_tls::{Credentials, HttpsFiles};
use tokio::runtime::{Handle, Runtime};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tracing::{error, info};

use super::credentials::Secrets;
use super::data_dir::{MemberIdentity, open_history};
use super::listeners::{Listener, Listeners};
use super::running::Aggregator;
use super::runtimes::Runtimes;
use crate::agents::{self, RULE_DRIFT_GRACE};
use crate::dispatch::archives::{self, Archives};
use crate::dispatch::{CrashGuard, Offloaded, Relay, RelayService};
use crate::http_input::{self, HttpInput};
use crate::ingest::{self, AlertSubmitter, MemorySpool, Parser};
use crate::memory::{self, Budget};
use crate::metrics::{self, Metrics, install_recorder};
use crate::{backups, certificates, dispatch, health, history, retention, watchdog};

/// The subsystems that all others depend on.
struct Core {
    recorder: PrometheusHandle,
    cluster: Cluster,
    history: Arc<History>,
    config: CurrentConfig,
    secrets: SecretFiles,
    submitter: AlertSubmitter,
    relay: Relay,
    /// Stops the agent service and the background tasks.
    stop: CancellationToken,
}

/// Starts the subsystems in dependency order.
pub(super) async fn start(
    config: &Config,
    config_file: &Path,
    secrets: Secrets,
    listeners: Listeners,
    identity: MemberIdentity,
    restarts: &RestartLog,
    runtimes: &Runtimes,
) -> anyhow::Result<Aggregator> {
    let Secrets {
        credentials,
        renewer,
        agent_ca,
        auth,
        first_user,
        http_input_tls,
        errors,
    } = secrets;
    let name = config
        .member_name
        .clone()
        .unwrap_or_else(|| credentials.identity().name().to_owned());
    let settings = cluster_config(config, identity, &listeners);
    let initial = initial_shared_config(config, identity);
    let must_wait_for_version = initial.is_none();
    let initial = Arc::new(initial.unwrap_or_else(SharedConfig::built_in));
    let shared = CurrentConfig::new(initial, config.directories.clone());
    let core = Core::start(config, shared, settings, &credentials, restarts, runtimes).await?;
    errors
        .iter()
        .for_each(|error| core.report_startup_error(error));

    in_runtime(&runtimes.consensus, || {
        core.serve_peers(listeners.raft, &credentials, runtimes.ingest.handle())
    })?;
    in_runtime(&runtimes.ingest, || {
        sync::start(&core.cluster, &core.config, config, config_file, &core.stop)
    })?;
    if must_wait_for_version {
        core.wait_for_version().await?;
    }

    let agent_service = in_runtime(&runtimes.ingest, || {
        core.serve_agents(listeners.ingest, &credentials, agent_ca.clone())
    })?;

    in_runtime(&runtimes.ingest, || {
        certificates::start(
            core.cluster.clone(),
            credentials.clone(),
            renewer,
            agent_ca.clone(),
            http_input_tls.clone(),
            core.stop.clone(),
        );
        core.start_background_tasks(config, agent_ca.clone());
    });
    if let Some(user) = first_user {
        in_runtime(&runtimes.ingest, || {
            core.add_first_user(&name, user, &listeners.api)
        });
    }

    let dispatch = dispatch::start(core.relay.clone());
    let archives = in_runtime(&runtimes.ingest, || core.start_archives());

    let spool = MemorySpool::start(core.submitter.clone());
    let input = core.http_input(config, &spool, &credentials);
    let api = core.api(config, &name, &input, auth, agent_ca);
    let streams = api.streams.clone();

    let preload = preload_agent_token(api.clone());
    let stop = core.stop.clone();
    runtimes
        .ingest
        .spawn(stop.run_until_cancelled_owned(preload));

    let rejections = credentials.rejections();
    let mut api_servers = Vec::new();
    if let Some(listener) = listeners.metrics {
        let server = metrics::serve(listener.socket, rejections.clone(), input.metrics.clone());
        api_servers.push(server.context("failed to start metrics listener")?);
    }

    let http_input = http_input::serve(
        listeners.http_input.socket,
        http_input_tls.map(HttpsFiles::into_shared_config),
        rejections.clone(),
        input,
    )
    .context("failed to start HTTP input")?;

    if let Some(plain) = listeners.api_http {
        let server = tiercel_api::serve_behind_proxy(plain.socket, rejections, api.clone());
        api_servers.push(server.context("failed to start API")?);
    }
    let server = tiercel_api::serve(listeners.api.socket, &credentials, api);
    api_servers.push(server.context("failed to start API")?);

    agents::report_rule_drift(
        core.cluster.clone(),
        core.parser(),
        spool.clone(),
        RULE_DRIFT_GRACE,
        core.stop.clone(),
    );

    info!(member = identity.member_id, name, "aggregator started");
    Ok(Aggregator {
        credentials,
        cluster: core.cluster,
        history: core.history,
        submitter: core.submitter,
        stop: core.stop,
        agent_service,
        archives,
        dispatch,
        spool,
        http_input,
        api: api_servers,
        streams,
    })
}

impl Core {
    /// Opens the history, then starts Raft and alert ingestion.
    async fn start(
        config: &Config,
        shared: CurrentConfig,
        settings: ClusterConfig,
        credentials: &Credentials,
        restarts: &RestartLog,
        runtimes: &Runtimes,
    ) -> anyhow::Result<Self> {
        // The recorder must exist before any component registers its metrics.
        let recorder = install_recorder(runtimes.ingest.handle())?;

        let budget = Budget::for_this_process(config.memory_limit);
        let history = Arc::new(open_history(config)?);
        let cluster =
            start_cluster(settings, credentials, &history, runtimes.consensus.handle()).await?;
        history.set_time(cluster.expiry_time());

        restarts.report(cluster.components());
        let guard = CrashGuard::open(&config.data_dir, restarts.follows_crash());
        let guard = guard.unwrap_or_else(|error| {
            let reason = format!(
                "an alert that crashes this member won't be dead-lettered because the data \
                 directory is unwritable ({error}); fix it and restart"
            );
            let components = cluster.components();
            components.set(Check::Restarts, State::Degraded, &reason);
            CrashGuard::default()
        });

        let secrets = SecretFiles::new(&config.data_dir);
        let is_reload = false;
        sync::activate_current_version(&cluster, &shared, is_reload).await;

        let parser = Parser::new(shared.clone());
        let submitter = ingest::start(cluster.clone(), parser, Some(history.clone()), budget);
        Ok(Self {
            relay: Relay::new(cluster.clone(), shared.clone(), guard),
            recorder,
            cluster,
            history,
            config: shared,
            secrets,
            submitter,
            stop: CancellationToken::new(),
        })
    }

    async fn wait_for_version(&self) -> anyhow::Result<()> {
        tokio::select! {
            biased;
            () = sync::wait_for_version(&self.config) => Ok(()),
            failure = self.cluster.failed() => Err(failure).context("this member cannot continue"),
        }
    }

    /// Records a nonfatal error for a feature that couldn't be started.
    fn report_startup_error(&self, error: &anyhow::Error) {
        let error = format!("{error:#}");
        error!(error, "starting with part of the configuration disabled");
        self.config.status().startup_errors.push(error);
    }

    fn parser(&self) -> Parser {
        self.submitter.parser().clone()
    }

    fn serve_peers(
        &self,
        listener: Listener,
        credentials: &Credentials,
        ingest: &Handle,
    ) -> anyhow::Result<()> {
        let history = self.history.clone();
        let secrets = self.secrets.clone();
        let handlers = PeerHandlers {
            forwarding: Arc::new(self.submitter.clone()),
            history: Arc::new(move |request: &[u8]| Ok(history.respond(request)?)),
            agents: Arc::new(self.submitter.agent_requests().clone()),
            secrets: Arc::new(move |revision| secrets.read_revision(revision)),
            deliveries: Arc::new(Offloaded {
                handler: Arc::new(RelayService::new(
                    self.relay.clone(),
                    self.replica(),
                    self.activity_replica(),
                )),
                runtime: ingest.clone(),
            }),
        };
        self.cluster
            .serve_peers(listener.socket, credentials, handlers)
            .context("failed to start peer service")
    }

    fn serve_agents(
        &self,
        listener: Listener,
        credentials: &Credentials,
        agent_ca: Option<Arc<AgentCa>>,
    ) -> anyhow::Result<JoinHandle<()>> {
        ingest::serve(
            self.submitter.clone(),
            self.replica(),
            listener.socket,
            credentials,
            agent_ca,
            self.stop.clone(),
        )
        .context("failed to start agent service")
    }

    /// Starts scheduled backups, agent and health monitoring, history repair and the watchdog. They
    /// run until shutdown.
    fn start_background_tasks(&self, config: &Config, agent_ca: Option<Arc<AgentCa>>) {
        let Self {
            cluster,
            submitter,
            stop,
            ..
        } = self;

        backups::start(
            cluster.clone(),
            self.history.clone(),
            self.config.clone(),
            ClusterKeys::from_config(config).map(Arc::new),
            stop.clone(),
        );
        agents::start(cluster.clone(), submitter.clone(), agent_ca, stop.clone());
        health::start(
            cluster.clone(),
            self.history.clone(),
            self.parser(),
            stop.clone(),
        );
        history::start(
            cluster.clone(),
            self.replica(),
            config.cluster.checksum_interval,
            stop.clone(),
        );
        history::start_activity_repair(cluster.clone(), &self.history, stop.clone());
        retention::start(
            cluster.clone(),
            self.history.clone(),
            self.config.clone(),
            stop.clone(),
        );
        memory::start(cluster.clone(), submitter.budget, stop.clone());
        dispatch::announce_removals(cluster.clone(), self.parser(), stop.clone());
        watchdog::start(cluster.clone(), self.parser(), stop.clone());
    }

    fn add_first_user(&self, member_name: &str, user: FirstUser, api: &Listener) {
        let address = api.reachable_address();
        let add = add_first_user(
            self.cluster.clone(),
            member_name.to_owned(),
            user,
            self.config.clone(),
            address,
            self.stop.clone(),
        );
        Handle::current().spawn(add);
    }

    fn start_archives(&self) -> Archives {
        archives::start(self.relay.clone(), self.replica(), self.activity_replica())
    }

    fn activity_replica(&self) -> Replica<history::Peers> {
        self.history
            .activity_replica(history::Peers(self.cluster.clone()))
    }

    fn replica(&self) -> Replica<history::Peers> {
        self.history.replica(history::Peers(self.cluster.clone()))
    }

    fn http_input(
        &self,
        config: &Config,
        spool: &MemorySpool,
        credentials: &Credentials,
    ) -> HttpInput {
        let metrics = Metrics {
            recorder: self.recorder.clone(),
            view: Arc::new(self.cluster.clone()),
            history: self.history.clone(),
            config: self.config.clone(),
            inputs: Arc::default(),
            credentials: Some(credentials.clone()),
            cluster: Some(self.cluster.clone()),
            scrape_lock: Arc::default(),
        };
        let tls = config.http_input_tls.as_ref();
        HttpInput {
            spool: Arc::new(spool.clone()),
            parser: self.parser(),
            metrics,
            requires_client_certificate: tls.is_some_and(|tls| tls.client_ca_file.is_some()),
        }
    }

    /// Assembles the REST API's dependencies.
    fn api(
        &self,
        config: &Config,
        member_name: &str,
        input: &HttpInput,
        auth: Arc<Authenticator>,
        agent_ca: Option<Arc<AgentCa>>,
    ) -> Api {
        Api {
            member_name: member_name.into(),
            view: Arc::new(self.cluster.clone()),
            operations: Arc::new(self.cluster.clone()),
            receivers: Arc::new(self.relay.clone()),
            agents: Arc::new(self.submitter.agent_requests().clone()),
            history: self.history.clone(),
            config: self.config.clone(),
            alert_store: input.spool.clone(),
            inputs: input.metrics.inputs.clone(),
            auth,
            agent_ca,
            cluster_keys: ClusterKeys::from_config(config).map(Arc::new),
            secrets: self.secrets.clone(),
            streams: StreamPermits::default(),
            notes: config.notes.as_slice().into(),
        }
    }
}

/// Calls `start` in the context of `runtime`, so that any tasks it spawns run there.
fn in_runtime<T>(runtime: &Runtime, start: impl FnOnce() -> T) -> T {
    let _entered = runtime.enter();
    start()
}

/// Returns the contents of an initial member's `cluster.config_file`, which let it serve health
/// probes before the cluster has formed. The file watcher reports any errors.
fn initial_shared_config(config: &Config, identity: MemberIdentity) -> Option<SharedConfig> {
    let file = config.cluster.config_file.as_ref();
    SharedConfig::load(file.filter(|_| !identity.has_joined)?, &config.directories).ok()
}

/// Builds the Raft configuration. A member that joined an existing cluster ignores
/// `cluster.members`. For any other member, an empty `cluster.members` means a single-member
/// cluster that uses the listeners' addresses.
fn cluster_config(
    config: &Config,
    identity: MemberIdentity,
    listeners: &Listeners,
) -> ClusterConfig {
    let MemberIdentity {
        member_id,
        has_joined,
    } = identity;
    let cluster = &config.cluster;
    let is_single_member = cluster.members.is_empty() && !has_joined;

    let members = if has_joined {
        BTreeMap::new()
    } else if is_single_member {
        let raft = listeners.raft.address.to_string();
        let ingest = listeners.ingest.address.to_string();
        BTreeMap::from([(member_id, Member::at(raft, ingest))])
    } else {
        cluster.members.clone()
    };

    ClusterConfig {
        member_id,
        data_dir: config.data_dir.clone(),
        members,
        bootstrap: cluster.bootstrap && !has_joined,
        heartbeat: cluster.heartbeat_interval,
        election_timeout_min: cluster.election_timeout_min,
        election_timeout_max: cluster.election_timeout_max,
        snapshot: SnapshotTriggers::default(),
        checksum_interval: cluster.checksum_interval,
    }
}

async fn start_cluster(
    settings: ClusterConfig,
    credentials: &Credentials,
    history: &Arc<History>,
    consensus: &Handle,
) -> anyhow::Result<Cluster> {
    let credentials = credentials.clone();
    let sink = history.clone();
    let task = consensus.spawn(async move { Cluster::start(&settings, &credentials, sink).await });
    task.await
        .context("failed to start Raft threads")?
        .context("failed to start Raft")
}
