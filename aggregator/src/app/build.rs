//! Creates the parts of the node and connects them.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use anyhow::Context as _;
use metrics_exporter_prometheus::PrometheusHandle;
use tiercel_aggregator_config::{Config, CurrentConfig, SecretFiles, sync};
use tiercel_api::{
    AgentCa, Api, Authenticator, ClusterKeys, FirstUser, StreamPermits, Token, add_first_user,
    preload_agent_token,
};
use tiercel_history::{Backend, ClickHouse, History, Replica};
use tiercel_raft::{Cluster, ClusterConfig, Member, SnapshotTriggers};
use tiercel_tls::{Credentials, HttpsFiles};
use tokio::runtime::{Handle, Runtime};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tracing::{error, info};

use super::credentials::Secrets;
use super::data_dir::{NodeIdentity, open_history};
use super::listeners::{Listener, Listeners};
use super::running::Node;
use super::runtimes::Runtimes;
use crate::agents::{self, RULE_DRIFT_GRACE};
use crate::dispatch::archives::{self, Archives};
use crate::http_input::{self, HttpInput};
use crate::ingest::{self, AlertSubmitter, CustomData, MemorySpool, Parser};
use crate::metrics::{Metrics, install_recorder};
use crate::{backups, certificates, dispatch, health, history, watchdog};

/// The parts of the node that all other parts use.
struct Core {
    recorder: PrometheusHandle,
    cluster: Cluster,
    history: Arc<History>,
    config: CurrentConfig,
    secrets: SecretFiles,
    submitter: AlertSubmitter,
    /// Stops the service for agents and the background tasks.
    stop: CancellationToken,
}

/// Starts the parts in the order in which they depend on each other. `file` is the configuration
/// file.
pub(super) async fn start(
    config: &Config,
    file: &Path,
    secrets: Secrets,
    listeners: Listeners,
    identity: NodeIdentity,
    runtimes: &Runtimes,
) -> anyhow::Result<Node> {
    let Secrets {
        credentials,
        renewal,
        agent_ca,
        auth,
        first_user,
        http_input_tls,
        http_input_token,
        errors,
    } = secrets;
    let name = config
        .node_name
        .clone()
        .unwrap_or_else(|| credentials.identity().name().to_owned());
    let settings = cluster_config(config, identity, &listeners);
    let core = Core::start(config, settings, &credentials, runtimes).await?;
    errors.iter().for_each(|error| core.start_without(error));

    // `within` makes the tasks that a part spawns run on the given runtime.
    within(&runtimes.consensus, || {
        core.serve_peers(listeners.raft, &credentials)
    })?;
    tokio::select! {
        biased;
        () = sync::wait_for_routes(&core.cluster, &core.config, &core.secrets) => {}
        failure = core.cluster.failed() => return Err(failure).context("this node cannot continue"),
    }
    let agents = within(&runtimes.ingest, || {
        core.serve_agents(listeners.ingest, &credentials, agent_ca.clone())
    })?;

    within(&runtimes.ingest, || {
        certificates::start(
            core.cluster.clone(),
            credentials.clone(),
            renewal,
            agent_ca.clone(),
            http_input_tls.clone(),
            core.stop.clone(),
        );
        core.start_background_tasks(config, file, agent_ca.clone())
    })?;
    if let Some(user) = first_user {
        within(&runtimes.ingest, || {
            core.add_first_user(&name, user, &listeners.api)
        });
    }

    let dispatch = dispatch::start(core.cluster.clone(), core.config.clone());
    let archives = within(&runtimes.ingest, || core.start_archives());

    let spool = MemorySpool::start(core.submitter.clone());
    let input = core.http_input(config, &spool, &credentials, http_input_token);
    let api = core.api(config, &name, &input, auth, agent_ca);
    let streams = api.streams.clone();

    let preload = preload_agent_token(api.clone());
    let stop = core.stop.clone();
    runtimes
        .ingest
        .spawn(stop.run_until_cancelled_owned(preload));

    let rejections = credentials.rejections();
    let http_input = http_input::serve(
        listeners.http_input.listener,
        http_input_tls.map(HttpsFiles::into_shared_config),
        rejections.clone(),
        input,
    )
    .context("failed to start HTTP input")?;

    let mut api_servers = Vec::new();
    if let Some(plain) = listeners.api_http {
        let server = tiercel_api::serve_proxies(plain.listener, rejections, api.clone());
        api_servers.push(server.context("failed to start API")?);
    }
    let server = tiercel_api::serve(listeners.api.listener, &credentials, api);
    api_servers.push(server.context("failed to start API")?);

    agents::report_rule_drift(
        core.cluster.clone(),
        core.parser(),
        spool.clone(),
        RULE_DRIFT_GRACE,
        core.stop.clone(),
    );

    info!(node = identity.node, name, "aggregator started");
    Ok(Node {
        credentials,
        cluster: core.cluster,
        history: core.history,
        submitter: core.submitter,
        stop: core.stop,
        agents,
        archives,
        dispatch,
        spool,
        http_input,
        api: api_servers,
        streams,
    })
}

impl Core {
    /// Opens the history, starts the Raft node, and starts the ingestion of alerts.
    async fn start(
        config: &Config,
        settings: ClusterConfig,
        credentials: &Credentials,
        runtimes: &Runtimes,
    ) -> anyhow::Result<Self> {
        // The recorder must exist before any component registers its metrics.
        let recorder = install_recorder(runtimes.ingest.handle())?;

        let history = Arc::new(open_history(config)?);
        let cluster =
            start_cluster(settings, credentials, &history, runtimes.consensus.handle()).await?;
        history.set_time(cluster.expiry_time());

        let secrets = SecretFiles::new(&config.data_dir);
        let custom = custom_data(config);
        // The shared settings from the file apply only until the cluster has stored a version of
        // them.
        let config = CurrentConfig::new(config.shared.clone());
        let is_reload = false;
        sync::use_version(&cluster, &config, is_reload).await;

        let parser = Parser::new(config.clone()).with_custom_data(custom);
        let submitter = ingest::start(cluster.clone(), parser, Some(history.clone()));
        Ok(Self {
            recorder,
            cluster,
            history,
            config,
            secrets,
            submitter,
            stop: CancellationToken::new(),
        })
    }

    /// Reports a part that the node runs without.
    fn start_without(&self, error: &anyhow::Error) {
        let error = format!("{error:#}");
        error!(error, "starting without a part of the configuration");
        self.config.status().start_errors.push(error);
    }

    fn parser(&self) -> Parser {
        self.submitter.parser().clone()
    }

    fn serve_peers(&self, listener: Listener, credentials: &Credentials) -> anyhow::Result<()> {
        let history = self.history.clone();
        let respond = Arc::new(move |request: &[u8]| Ok(history.respond(request)?));
        let forwarding = Arc::new(self.submitter.clone());
        let agents = Arc::new(self.submitter.agent_requests().clone());
        let secrets = self.secrets.clone();
        let read_secret = Arc::new(move |name: &str| secrets.read(name));
        self.cluster
            .serve_peers(
                listener.listener,
                credentials,
                forwarding,
                respond,
                agents,
                read_secret,
            )
            .context("failed to serve the other members")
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
            listener.listener,
            credentials,
            agent_ca,
            self.stop.clone(),
        )
        .context("failed to serve agents")
    }

    /// Starts the tasks that run beside ingestion until the node stops: scheduled backups, the
    /// monitors of agents and of health, the repair of the history, the watchdog, the report about
    /// times without a quorum, and the synchronisation of the configuration `file` with the
    /// cluster.
    fn start_background_tasks(
        &self,
        config: &Config,
        file: &Path,
        agent_ca: Option<Arc<AgentCa>>,
    ) -> anyhow::Result<()> {
        let Self {
            cluster,
            submitter,
            stop,
            ..
        } = self;

        if let Some(schedule) = config.backups.clone() {
            backups::start(
                cluster.clone(),
                self.history.clone(),
                schedule,
                stop.clone(),
            );
        }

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
        history::keep_activity(cluster.clone(), &self.history, stop.clone());
        watchdog::start(cluster.clone(), self.parser(), stop.clone());
        sync::start(cluster, &self.config, config, file, stop)
    }

    fn add_first_user(&self, node_name: &str, user: FirstUser, api: &Listener) {
        let address = api.reachable_address();
        let add = add_first_user(
            self.cluster.clone(),
            node_name.to_owned(),
            user,
            self.config.clone(),
            address,
            self.stop.clone(),
        );
        Handle::current().spawn(add);
    }

    fn start_archives(&self) -> Archives {
        archives::start(self.cluster.clone(), self.replica(), self.config.clone())
    }

    fn replica(&self) -> Replica<history::Peers> {
        self.history.replica(history::Peers(self.cluster.clone()))
    }

    fn http_input(
        &self,
        config: &Config,
        spool: &MemorySpool,
        credentials: &Credentials,
        token: Option<Token>,
    ) -> HttpInput {
        let metrics = Metrics {
            recorder: self.recorder.clone(),
            view: Arc::new(self.cluster.clone()),
            history: self.history.clone(),
            config: self.config.clone(),
            inputs: Arc::default(),
            spool: Some(spool.clone()),
            credentials: Some(credentials.clone()),
            cluster: Some(self.cluster.clone()),
            turn: Arc::default(),
        };
        HttpInput {
            spool: Arc::new(spool.clone()),
            parser: self.parser(),
            redactor: config.http_input_redactor.clone(),
            token,
            metrics,
        }
    }

    /// Collects what the REST API needs from this node. Searches use ClickHouse if it is
    /// configured, and otherwise the local history.
    fn api(
        &self,
        config: &Config,
        node_name: &str,
        input: &HttpInput,
        auth: Arc<Authenticator>,
        agent_ca: Option<Arc<AgentCa>>,
    ) -> Api {
        let clickhouse = config.clickhouse.as_ref().and_then(|options| {
            ClickHouse::new(options, Handle::current())
                .context("failed to use ClickHouse, so searches use the history of this node")
                .inspect_err(|error| self.start_without(error))
                .ok()
        });
        let backend: Arc<dyn Backend> = match clickhouse {
            Some(clickhouse) => Arc::new(clickhouse),
            None => self.history.backend(),
        };

        Api {
            node_name: node_name.into(),
            view: Arc::new(self.cluster.clone()),
            operations: Arc::new(self.cluster.clone()),
            agents: Arc::new(self.submitter.agent_requests().clone()),
            history: self.history.clone(),
            backend,
            config: self.config.clone(),
            spool: input.spool.clone(),
            inputs: input.metrics.inputs.clone(),
            auth,
            agent_ca,
            cluster_keys: ClusterKeys::of(config).map(Arc::new),
            secrets: self.secrets.clone(),
            streams: StreamPermits::default(),
            notes: config.notes.as_slice().into(),
        }
    }
}

/// Calls `start` so that the tasks that it spawns run on this runtime.
fn within<T>(runtime: &Runtime, start: impl FnOnce() -> T) -> T {
    let _entered = runtime.enter();
    start()
}

fn custom_data(config: &Config) -> CustomData {
    CustomData {
        fields: config
            .custom_fields
            .iter()
            .map(|(name, value)| (name.as_str().into(), value.as_str().into()))
            .collect(),
        templated_fields: config.templated_fields.clone(),
        tags: config
            .custom_tags
            .iter()
            .map(|tag| tag.as_str().into())
            .collect(),
        bracket_replacer: config.bracket_replacer.clone(),
    }
}

/// Returns the Raft settings of this node. A node that has joined a cluster ignores
/// `cluster.members`. Any other node without that list is a cluster of one at its actual listen
/// addresses.
fn cluster_config(config: &Config, identity: NodeIdentity, listeners: &Listeners) -> ClusterConfig {
    let NodeIdentity { node, has_joined } = identity;
    let cluster = &config.cluster;
    let is_alone = cluster.members.is_empty() && !has_joined;

    let members = if has_joined {
        BTreeMap::new()
    } else if is_alone {
        let raft = listeners.raft.address.to_string();
        let ingest = listeners.ingest.address.to_string();
        BTreeMap::from([(node, Member::at(raft, ingest))])
    } else {
        cluster.members.clone()
    };

    ClusterConfig {
        node,
        data: config.data_dir.clone(),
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
    let starting =
        consensus.spawn(async move { Cluster::start(&settings, &credentials, sink).await });
    starting
        .await
        .context("failed to start Raft threads")?
        .context("failed to start Raft")
}
