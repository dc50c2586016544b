//! Nodes in one process, each with its own threads, data folder, certificates and sockets.

use std::collections::{BTreeMap, BTreeSet};
use std::net::TcpListener;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use tempfile::TempDir;
use tiercel_aggregator::agents;
use tiercel_aggregator::dispatch::{self, Dispatch, archives};
use tiercel_aggregator::ingest::{self, AlertSubmitter, Parser};
use tiercel_aggregator_config::{Config, CurrentConfig, SharedConfig, sync};
use tiercel_api::AgentCa;
use tiercel_certs::{Ca, DEFAULT_TRUST_DOMAIN, KeyPairFiles, Names, Request, Validity};
use tiercel_history::{History, Retention};
use tiercel_notify::Receivers;
use tiercel_ports::free_address;
use tiercel_raft::{
    Cluster, ClusterConfig, Leadership, Losses, Member, NodeId, Operation, RestoreError,
    RestoreOptions, RestoreSummary, SnapshotTriggers,
};
use tiercel_state::{AlertSink, Author, AuthorKind, Policy, Record, Route, State};
use tiercel_tls::{ClientRole, Credentials, Role, TlsFiles};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::runtime::{Builder, Runtime};
use tokio_util::sync::CancellationToken;

/// Limit for every wait; long, because the machine may be busy.
const TIMEOUT_MAX: Duration = Duration::from_secs(40);

/// Rate limits that no test reaches.
pub(crate) const NO_LIMITS: Policy = Policy {
    dedup_window_ms: 300_000,
    rule_rate_per_minute: 1_000_000,
    rule_burst: 1_000_000,
    summary_interval_ms: 60_000,
};

/// The author of all changes in the tests.
pub(crate) fn ada() -> Author {
    Author::new(AuthorKind::Certificate, "ada")
}

/// Certificates, addresses and data folders of a cluster, and its running nodes.
pub(crate) struct Bench {
    folder: TempDir,
    members: BTreeMap<NodeId, Member>,
    /// Nodes that joined with a join token.
    joined: BTreeSet<NodeId>,
    triggers: SnapshotTriggers,
    /// Shortest and longest election timeout.
    pub(crate) election_timeout: Range<Duration>,
    pub(crate) heartbeat: Duration,
    /// Added to each request between members.
    pub(crate) round_trip: Duration,
    /// Time without a heartbeat after which an agent is offline.
    pub(crate) offline_after: Duration,
    /// Whether nodes have a history. Those with an archive always have one.
    pub(crate) has_history: bool,
    nodes: BTreeMap<NodeId, Node>,
}

/// One running node.
pub(crate) struct Node {
    pub(crate) cluster: Cluster,
    pub(crate) dispatch: Dispatch,
    credentials: Credentials,
    pub(crate) submitter: AlertSubmitter,
    pub(crate) history: Option<Arc<History>>,
    stop: CancellationToken,
    /// `None` after the node has stopped.
    runtime: Option<Runtime>,
}

impl Drop for Node {
    fn drop(&mut self) {
        self.stop.cancel();
        self.runtime
            .take()
            .into_iter()
            .for_each(Runtime::shutdown_background);
    }
}

/// An [`AlertSink`] that discards all records.
struct NoSink;

impl AlertSink for NoSink {
    fn record(&self, _: u64, _: Vec<Record>) {}
}

impl Bench {
    /// Prepares a cluster with this number of nodes, without starting them.
    pub(crate) fn new(nodes: u64) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let authority =
            Ca::create(DEFAULT_TRUST_DOMAIN, Validity::days(SystemTime::now(), 2)).unwrap();
        authority.save(folder.path()).unwrap();
        let members = (1..=nodes).map(|id| (id, new_member())).collect();
        let triggers = SnapshotTriggers::default();
        Self {
            folder,
            members,
            joined: BTreeSet::new(),
            triggers,
            // The timeouts are long, because a vote must be written to two disks within `min - max
            // / 2`, even on a busy machine.
            election_timeout: Duration::from_millis(2200)..Duration::from_millis(3000),
            heartbeat: Duration::from_millis(150),
            round_trip: Duration::ZERO,
            offline_after: Duration::from_secs(60),
            has_history: false,
            nodes: BTreeMap::new(),
        }
    }

    /// Sets the limits at which nodes write snapshots and purge their logs.
    pub(crate) fn with_triggers(mut self, triggers: SnapshotTriggers) -> Self {
        self.triggers = triggers;
        self
    }

    /// Starts all nodes, and waits until they have a leader and the cluster has an ID.
    pub(crate) async fn start_all(&mut self) {
        for id in self.ids() {
            self.start(id).await;
        }
        self.settle().await;
        // A cluster that stops before it has an ID cannot be identified later.
        let has_name = |node: &Node| node.cluster.read(State::cluster_id).is_some();
        wait_until("all to know the name of the cluster", || {
            self.nodes.values().all(has_name).then_some(())
        })
        .await;
    }

    /// Waits until all running nodes agree on the leader, and returns it.
    pub(crate) async fn settle(&self) -> NodeId {
        let leader = self.leader().await;
        let knows = |(id, node): (&NodeId, &Node)| match node.leadership() {
            Leadership::Here { .. } => *id == leader,
            Leadership::Elsewhere { node, .. } => node == leader,
            Leadership::Nowhere => false,
        };
        wait_until("all to know the leader", || {
            self.nodes.iter().all(knows).then_some(leader)
        })
        .await
    }

    /// Starts a node on its data folder.
    pub(crate) async fn start(&mut self, id: NodeId) {
        self.start_with(id, Receivers::default()).await;
    }

    /// Starts a node with these receivers.
    pub(crate) async fn start_with(&mut self, id: NodeId, receivers: Receivers) {
        let config = SharedConfig {
            policy: NO_LIMITS,
            agents_offline_after: self.offline_after,
            receivers,
            ..Route::root("hook".into(), Vec::new()).into()
        };
        self.start_node(id, config.into()).await;
    }

    /// Starts a node with a configuration file, whose changes it submits to the cluster.
    pub(crate) async fn start_with_file(&mut self, id: NodeId) {
        let file = self.config_file(id);
        let config = Config::load(&file).unwrap();
        self.start_node(id, CurrentConfig::new(config.shared.clone()))
            .await;
        let node = self.node(id);
        let _entered = node.runtime.as_ref().unwrap().enter();
        sync::start(&node.cluster, node.config(), &config, &file, &node.stop).unwrap();
    }

    pub(crate) fn config_file(&self, id: NodeId) -> PathBuf {
        self.folder.path().join(format!("aggregator-{id}.yaml"))
    }

    /// Starts a member with all its services, on a runtime of its own so that a test can kill it.
    async fn start_node(&mut self, id: NodeId, current: CurrentConfig) {
        self.wait_for_history_release(id).await;

        // A node has a history if the test asks for one, or if an archive needs it. The history is
        // the sink that gets each accepted alert.
        let has_archive = current.get().receivers.archives().next().is_some();
        let history = (self.has_history || has_archive).then(|| {
            std::fs::create_dir_all(self.data(id)).unwrap();
            Arc::new(History::open(&self.data(id), Retention::default()).unwrap())
        });
        let sink: Arc<dyn AlertSink> = history
            .clone()
            .map_or_else(|| Arc::new(NoSink) as _, |history| history as _);

        let runtime = Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()
            .unwrap();
        let credentials = self.credentials(Role::Aggregator, &format!("aggregator-{id}"));
        let config = self.config(id);
        let cluster = {
            let credentials = credentials.clone();
            // The data folder of a stopped node is locked until its last actor has ended.
            runtime.spawn(async move {
                let since = Instant::now();
                loop {
                    match Cluster::start(&config, &credentials, sink.clone()).await {
                        Ok(cluster) => return cluster,
                        Err(error) => assert!(since.elapsed() < TIMEOUT_MAX, "{error:?}"),
                    }
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
            })
        };
        let cluster = cluster.await.unwrap();

        // Serve the other members and the agents. Ingest gets no history (`None`), so it never
        // defers alerts because the history is behind.
        let submitter = ingest::start(cluster.clone(), Parser::new(current.clone()), None);
        let stop = CancellationToken::new();
        {
            let _entered = runtime.enter();
            let member = &self.members[&id];
            cluster
                .serve_peers(
                    slow_listener(&member.raft, self.round_trip)
                        .into_std()
                        .unwrap(),
                    &credentials,
                    Arc::new(submitter.clone()),
                    // Responds to members that request alerts from the history of this node.
                    {
                        let history = history.as_ref().map(Arc::downgrade).unwrap_or_default();
                        Arc::new(move |request| {
                            let history = history.upgrade().ok_or("it has no history")?;
                            Ok(history.respond(request)?)
                        })
                    },
                    Arc::new(submitter.agent_requests().clone()),
                    Arc::new(|_| None),
                )
                .unwrap();

            // The CA of the test also issues the certificates of agents that join or renew.
            let [certificate, key] = ["ca.pem", "ca.key"].map(|name| self.folder.path().join(name));
            let files = KeyPairFiles {
                certificate: certificate.clone(),
                key,
            };
            let settings = tiercel_aggregator_config::AgentCaSettings {
                files,
                renewal_grace: Duration::from_secs(90 * 24 * 3600),
                kubernetes: None,
            };
            let ca = Some(Arc::new(AgentCa::new(
                &settings,
                certificate,
                DEFAULT_TRUST_DOMAIN,
            )));

            // A node without a history finds no alert of an earlier run.
            let searched = history.clone().unwrap_or_else(|| {
                let empty = tempfile::tempdir_in(self.folder.path()).unwrap().keep();
                Arc::new(History::open_idle(&empty, Default::default()).unwrap().0)
            });
            ingest::serve(
                submitter.clone(),
                searched.replica(tiercel_aggregator::history::Peers(cluster.clone())),
                listener(&member.ingest).into_std().unwrap(),
                &credentials,
                ca.clone(),
                stop.clone(),
            )
            .unwrap();
            agents::start(cluster.clone(), submitter.clone(), ca, stop.clone());
        }

        // Copy missing alerts from the other members, and feed the archives.
        if let Some(history) = &history {
            let _entered = runtime.enter();
            let replica = history.replica(tiercel_aggregator::history::Peers(cluster.clone()));
            let check_interval = Duration::from_secs(1);
            tiercel_aggregator::history::start(
                cluster.clone(),
                replica.clone(),
                check_interval,
                stop.clone(),
            );
            tiercel_aggregator::history::keep_activity(cluster.clone(), history, stop.clone());
            archives::start(cluster.clone(), replica, current.clone());
        }

        let dispatch = dispatch::start(cluster.clone(), current);
        self.nodes.insert(
            id,
            Node {
                cluster,
                dispatch,
                credentials,
                submitter,
                history,
                stop,
                runtime: Some(runtime),
            },
        );
    }

    /// A real member releases its file locks when its process exits. Here, a stopped member holds them
    /// until its last actor has ended.
    async fn wait_for_history_release(&self, id: NodeId) {
        for name in [
            tiercel_history::DIRECTORY,
            tiercel_history::ACTIVITY_DIRECTORY,
        ] {
            if let Ok(directory) = std::fs::File::open(self.data(id).join(name)) {
                wait_until("the history lock", || directory.try_lock().ok()).await;
            }
        }
    }

    /// Adds a learner through a running node: creates a join token, joins with it and starts the
    /// new node.
    pub(crate) async fn add(&mut self, through: NodeId) -> NodeId {
        self.add_with(through, Receivers::default()).await
    }

    /// Invites a new member through the member `through`, lets it join, and starts it with these
    /// receivers. Returns its ID.
    pub(crate) async fn add_with(&mut self, through: NodeId, receivers: Receivers) -> NodeId {
        let expected = self.members.keys().last().unwrap() + 1;
        let name = format!("aggregator-{expected}");
        let member = new_member();
        let Member { raft, ingest, .. } = member.clone();
        let add = Operation::Add {
            name: name.clone(),
            raft,
            ingest,
        };

        // The operation, made by the test user ada, returns a join token. With this token the new
        // node joins and prepares its data folder.
        let token = self
            .node(through)
            .cluster
            .operate(&ada(), add)
            .await
            .unwrap()
            .token
            .unwrap();
        assert_eq!(token.node, expected, "ids go up and are never given twice");
        let node = tiercel_raft::join(
            &self.data(expected),
            &token,
            &self.credentials(Role::Aggregator, &name),
        )
        .await
        .unwrap();
        self.members.insert(node, member);
        self.joined.insert(node);
        self.start_with(node, receivers).await;
        node
    }

    /// Runs an operation through a node as an operator would, and retries until it succeeds.
    pub(crate) async fn operate(&self, through: NodeId, operation: Operation) -> String {
        let since = Instant::now();
        loop {
            match self
                .node(through)
                .cluster
                .operate(&ada(), operation.clone())
                .await
            {
                Ok(outcome) => return outcome.message,
                Err(error) => assert!(since.elapsed() < TIMEOUT_MAX, "{operation:?}: {error:?}"),
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// Replaces the CA and all certificates while the nodes run, as described in
    /// `docs/tasks/certificates.md`.
    pub(crate) fn rotate_certificates(&self) {
        let folder = self.folder.path();
        let trusted = folder.join("ca.pem");
        let validity = Validity::days(SystemTime::now(), 2);
        let old = std::fs::read_to_string(&trusted).unwrap();
        let next = Ca::create(DEFAULT_TRUST_DOMAIN, validity).unwrap();
        let next_files = next.save(&folder.join("next")).unwrap();
        // All nodes first trust both CAs, then present new certificates, and then no longer trust
        // the old CA.
        std::fs::write(&trusted, format!("{}{old}", next.certificate_pem())).unwrap();
        self.refresh_credentials();
        for id in self.nodes.keys() {
            let certificate = self
                .tls_files(Role::Aggregator, &format!("aggregator-{id}"))
                .certificate;
            tiercel_certs::renew(&next, &certificate, Names::default(), validity).unwrap();
        }
        self.refresh_credentials();
        std::fs::write(&trusted, next.certificate_pem()).unwrap();
        std::fs::copy(next_files.key, folder.join("ca.key")).unwrap();
        self.refresh_credentials();
    }

    fn refresh_credentials(&self) {
        for node in self.nodes.values() {
            assert!(node.credentials.refresh().unwrap(), "the change is noticed");
        }
    }

    /// Deletes the data of all nodes, and creates a cluster of one node from a backup.
    pub(crate) async fn restore(&mut self, node: NodeId, backup: &[u8]) {
        for id in self.ids() {
            if self.data(id).exists() {
                self.wipe(id).await;
            }
        }
        let file = self.folder.path().join("backup");
        std::fs::write(&file, backup).unwrap();
        let member = Member {
            name: format!("aggregator-{node}"),
            ..self.members[&node].clone()
        };
        let options = RestoreOptions {
            data: self.data(node),
            node,
            member,
            author: ada(),
            sets_clock_back: false,
        };
        tiercel_raft::restore(&options, &file).unwrap();
    }

    /// Creates a new cluster from the data of one stopped node.
    pub(crate) async fn recover(&mut self, node: NodeId) {
        let since = Instant::now();
        while let Err(error) = self.try_recover(node, &self.ids(), false).await {
            // The data folder of a killed node is locked until its last task has ended.
            assert!(since.elapsed() < TIMEOUT_MAX, "{error:?}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Tries to recover once. `without` lists the lost members, and `log` is true if the log of the
    /// node is lost too.
    pub(crate) async fn try_recover(
        &self,
        node: NodeId,
        without: &[NodeId],
        log: bool,
    ) -> Result<RestoreSummary, RestoreError> {
        self.try_recover_as(&format!("aggregator-{node}"), node, without, log)
            .await
    }

    /// Like [`Self::try_recover`], with the certificate of this name.
    pub(crate) async fn try_recover_as(
        &self,
        name: &str,
        node: NodeId,
        without: &[NodeId],
        log: bool,
    ) -> Result<RestoreSummary, RestoreError> {
        let member = Member {
            name: name.to_owned(),
            ..self.members[&node].clone()
        };
        let options = RestoreOptions {
            data: self.data(node),
            node,
            member,
            author: ada(),
            sets_clock_back: false,
        };
        let credentials = self.credentials(Role::Aggregator, name);
        let losses = Losses {
            members: without.iter().copied().collect(),
            log,
        };
        tiercel_raft::recover(&options, &losses, &credentials, Arc::new(NoSink)).await
    }

    /// Changes a text in the snapshot of a stopped node and corrects the checksum, as if the
    /// snapshot had been written from a wrong state.
    pub(crate) fn falsify_snapshot(&self, id: NodeId, text: &[u8], other: &[u8]) {
        let folder = self.snapshots(id);
        let name = files(&folder)
            .into_iter()
            .find(|name| name.ends_with(".snapshot"))
            .unwrap();
        let mut bytes = std::fs::read(folder.join(&name)).unwrap();
        let place = bytes
            .windows(text.len())
            .position(|window| window == text)
            .unwrap();
        bytes[place..place + text.len()].copy_from_slice(other);
        let checksum = crc32fast::hash(&bytes[12..]);
        bytes[8..12].copy_from_slice(&checksum.to_be_bytes());
        std::fs::write(folder.join(name), bytes).unwrap();
    }

    /// Kills a node: its tasks stop without cleanup. It cannot be started again in this process.
    pub(crate) fn kill(&mut self, id: NodeId) {
        drop(self.nodes.remove(&id).unwrap());
    }

    /// Shuts down a node, and waits until it has written its history and closed its listeners.
    pub(crate) async fn stop(&mut self, id: NodeId) {
        let mut node = self.nodes.remove(&id).unwrap();
        node.stop.cancel();
        node.submitter.drain().await;
        node.dispatch.shutdown().await;

        let runtime = node.runtime.take().unwrap();
        let cluster = node.cluster.clone();
        runtime
            .spawn(async move { cluster.stop().await })
            .await
            .unwrap();

        let history = node.history.take();
        let exit = move || {
            if let Some(history) = history {
                history.close();
            }
            runtime.shutdown_timeout(TIMEOUT_MAX);
        };
        tokio::task::spawn_blocking(exit).await.unwrap();
    }

    /// Deletes the data of a stopped node.
    pub(crate) async fn wipe(&self, id: NodeId) {
        let data = self.data(id);
        wait_until("the folder to be free", || {
            std::fs::remove_dir_all(&data).ok()
        })
        .await;
    }

    /// Returns a running node.
    pub(crate) fn node(&self, id: NodeId) -> &Node {
        &self.nodes[&id]
    }

    /// Returns the IDs of all nodes, running or not.
    pub(crate) fn ids(&self) -> Vec<NodeId> {
        self.members.keys().copied().collect()
    }

    /// Returns the address of a node for agents.
    pub(crate) fn ingest_address(&self, id: NodeId) -> &str {
        &self.members[&id].ingest
    }

    /// Returns the address of a node for other members.
    pub(crate) fn raft_address(&self, id: NodeId) -> &str {
        &self.members[&id].raft
    }

    /// Gives a stopped node new addresses, and returns those for members and for agents.
    pub(crate) fn assign_new_addresses(&mut self, id: NodeId) -> (String, String) {
        let member = new_member();
        self.members.insert(id, member.clone());
        (member.raft, member.ingest)
    }

    /// Waits until a running node is leader and has a quorum.
    pub(crate) async fn leader(&self) -> NodeId {
        wait_until("a leader", || {
            self.nodes
                .iter()
                .find(|(_, node)| node.cluster.leads().is_ok())
                .map(|(id, _)| *id)
        })
        .await
    }

    /// Waits until all running nodes have applied the same state, and returns it encoded.
    pub(crate) async fn agreed_state(&self) -> Vec<u8> {
        wait_until("all nodes to agree", || {
            let mut states = self.nodes.values().map(|node| node.cluster.read(encode));
            let first = states.next()?;
            states.all(|state| state == first).then_some(first)
        })
        .await
    }

    /// Returns the certificate with this name, which is issued on first use.
    pub(crate) fn credentials(&self, role: Role, name: &str) -> Credentials {
        Credentials::load(self.tls_files(role, name), role).unwrap()
    }

    /// Issues a further certificate for an agent, which has expired a week ago.
    pub(crate) fn expired_credentials(&self, name: &str) -> Credentials {
        let (folder, role) = (self.folder.path(), Role::Agent);
        let mut request = request(role, name);
        request.validity.not_after = request.validity.not_before - Duration::from_hours(7 * 24);
        request.validity.not_before -= Duration::from_hours(14 * 24);

        let issued = Ca::load(folder).unwrap().issue(&request).unwrap();
        let pair = issued.save(folder, role, "expired").unwrap();
        let files = TlsFiles {
            ca: folder.join("ca.pem"),
            certificate: pair.certificate,
            key: pair.key,
        };
        Credentials::load(files, role).unwrap()
    }

    /// Issues a certificate for a user of the API.
    pub(crate) fn client(&self, client_role: ClientRole, name: &str) -> Credentials {
        let (folder, role) = (self.folder.path(), Role::Client);
        let request = request(role, name);
        let issued = Ca::load(folder)
            .unwrap()
            .issue_with_role(&request, client_role)
            .unwrap();
        issued.save(folder, role, name).unwrap();
        self.credentials(role, name)
    }

    fn tls_files(&self, role: Role, name: &str) -> TlsFiles {
        let folder = self.folder.path();
        let pair = KeyPairFiles::of(folder, role, name);
        if !pair.certificate.exists() {
            Ca::load(folder)
                .unwrap()
                .issue(&request(role, name))
                .unwrap()
                .save(folder, role, name)
                .unwrap();
        }
        TlsFiles {
            ca: folder.join("ca.pem"),
            certificate: pair.certificate,
            key: pair.key,
        }
    }

    fn config(&self, id: NodeId) -> ClusterConfig {
        ClusterConfig {
            node: id,
            data: self.data(id),
            members: if self.joined.contains(&id) {
                BTreeMap::new()
            } else {
                self.founders()
            },
            bootstrap: !self.joined.contains(&id),
            heartbeat: self.heartbeat,
            election_timeout_min: self.election_timeout.start,
            election_timeout_max: self.election_timeout.end,
            snapshot: self.triggers,
            checksum_interval: Duration::from_secs(1),
        }
    }

    fn founders(&self) -> BTreeMap<NodeId, Member> {
        let is_founder = |id: &NodeId| !self.joined.contains(id);
        self.members
            .iter()
            .filter(|(id, _)| is_founder(id))
            .map(|(id, member)| (*id, member.clone()))
            .collect()
    }

    pub(crate) fn data(&self, id: NodeId) -> PathBuf {
        self.folder.path().join(format!("node-{id}"))
    }

    /// Returns the folder with the snapshots of a node.
    pub(crate) fn snapshots(&self, id: NodeId) -> PathBuf {
        self.data(id).join("snapshots")
    }
}

impl Node {
    /// Returns the shared configuration that this node uses.
    pub(crate) fn config(&self) -> &CurrentConfig {
        self.submitter.parser().config()
    }

    /// Returns the leadership from the view of this node.
    pub(crate) fn leadership(&self) -> Leadership {
        self.cluster.leadership().borrow().clone()
    }
}

/// Runs a test in a runtime that supports actors.
pub(crate) fn run(test: impl Future<Output = ()>) {
    // The aggregator raises its limit too. A thousand agents need more than the usual 1,024 files.
    let (_, hard_limit) = getrlimit(Resource::RLIMIT_NOFILE).expect("failed to get the limit");
    setrlimit(Resource::RLIMIT_NOFILE, hard_limit, hard_limit).expect("failed to raise the limit");

    drop(
        tracing_subscriber::fmt()
            .with_env_filter("warn,openraft=off")
            .with_test_writer()
            .try_init(),
    );
    actix::System::new().block_on(test);
}

fn request(role: Role, name: &str) -> Request {
    let validity = Validity::days(SystemTime::now(), 2);
    Request {
        role,
        name: name.to_owned(),
        dns_names: Vec::new(),
        addresses: Vec::new(),
        validity,
    }
}

/// Polls until `read_state` returns a value, and fails after [`TIMEOUT_MAX`].
pub(crate) async fn wait_until<T>(what: &str, mut read_state: impl FnMut() -> Option<T>) -> T {
    let since = Instant::now();
    loop {
        if let Some(found) = read_state() {
            return found;
        }
        assert!(since.elapsed() < TIMEOUT_MAX, "waited too long for {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Lists the files in a folder.
pub(crate) fn files(folder: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(folder).unwrap();
    entries
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect()
}

/// Returns a member with unused addresses.
fn new_member() -> Member {
    let [raft, ingest] = [(); 2].map(|()| free_address().unwrap().to_string());
    Member::at(raft, ingest)
}

fn listener(address: &str) -> tokio::net::TcpListener {
    let listener = TcpListener::bind(address).unwrap();
    listener.set_nonblocking(true).unwrap();
    tokio::net::TcpListener::from_std(listener).unwrap()
}

/// Returns a listener whose connections have this round-trip time. A proxy listens at `address`,
/// and forwards to the listener with a delay in each direction.
fn slow_listener(address: &str, round_trip: Duration) -> tokio::net::TcpListener {
    if round_trip.is_zero() {
        return listener(address);
    }
    let (proxy, backend) = (listener(address), listener("127.0.0.1:0"));
    let target = backend.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((client, _)) = proxy.accept().await {
            tokio::spawn(async move {
                // Simulate the round trip of the TCP handshake.
                tokio::time::sleep(round_trip).await;
                let Ok(server) = tokio::net::TcpStream::connect(target).await else {
                    return;
                };
                [&client, &server]
                    .iter()
                    .for_each(|socket| drop(socket.set_nodelay(true)));
                let (from_client, to_client) = client.into_split();
                let (from_server, to_server) = server.into_split();
                tokio::join!(
                    delay(from_client, to_server, round_trip / 2),
                    delay(from_server, to_client, round_trip / 2)
                );
            });
        }
    });
    backend
}

async fn delay(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, time: Duration) {
    let (sender, mut parts) = tokio::sync::mpsc::channel(1_024);
    tokio::spawn(async move {
        let mut part = Vec::with_capacity(1 << 16);
        while from.read_buf(&mut part).await.is_ok_and(|bytes| bytes > 0)
            && sender
                .send((Instant::now() + time, part.split_off(0)))
                .await
                .is_ok()
        {}
    });
    while let Some((due, part)) = parts.recv().await {
        tokio::time::sleep_until(due.into()).await;
        if to.write_all(&part).await.is_err() {
            break;
        }
    }
}

pub(crate) fn encode(state: &State) -> Vec<u8> {
    tiercel_state::codec::Stored::to_format(state, tiercel_state::codec::FORMAT).unwrap()
}
