//! A harness that runs several members in one process, each with its own threads, data directory,
//! certificates and sockets.

#![expect(clippy::result_large_err, reason = "openraft defines these errors")]

use std::collections::{BTreeMap, BTreeSet};
use std::net::TcpListener;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant, SystemTime};

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use tempfile::TempDir;
use tiercel_aggregator::agents;
use tiercel_aggregator::dispatch::{self, Dispatch, archives};
use tiercel_aggregator::ingest::{self, AlertSubmitter, Parser};
use tiercel_aggregator::memory::Budget;
use tiercel_aggregator_config::{Config, CurrentConfig, SharedConfig, sync};
use tiercel_api::AgentCa;
use tiercel_certs::{Ca, DEFAULT_TRUST_DOMAIN, KeyPairFiles, Names, Request, Validity};
use tiercel_history::{History, Retention};
use tiercel_notify::Receivers;
use tiercel_ports::free_address;
use tiercel_raft::{
    Cluster, ClusterConfig, Leadership, Losses, Member, MemberId, Operation, PeerHandlers,
    RestoreError, RestoreMode, RestoreOptions, RestoreSummary, SnapshotTriggers,
};
use tiercel_state::{AlertSink, Author, AuthorKind, Policy, Record, Route, State};
use tiercel_tls::{ClientRole, Credentials, Role, TlsFiles};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::runtime::{Builder, Runtime};
use tokio_util::sync::CancellationToken;

/// The timeout for every wait. It is generous because the machine may be busy.
const WAIT_TIMEOUT: Duration = Duration::from_secs(40);

/// Rate limits that no test reaches.
pub(crate) const NO_LIMITS: Policy = Policy {
    dedup_window_ms: 300_000,
    rule_rate_per_minute: 1_000_000,
    rule_burst: 1_000_000,
    summary_interval_ms: 60_000,
};

/// Returns the author of the changes that tests make directly on the cluster.
pub(crate) fn ada() -> Author {
    Author::new(AuthorKind::Certificate, "ada")
}

/// A test cluster's certificates, addresses, data directories and running members.
pub(crate) struct Harness {
    dir: TempDir,
    members: BTreeMap<MemberId, Member>,
    /// Members that were added with a join token.
    joined: BTreeSet<MemberId>,
    triggers: SnapshotTriggers,
    /// Minimum and maximum election timeout.
    pub(crate) election_timeout: Range<Duration>,
    pub(crate) heartbeat: Duration,
    /// Simulated round-trip time between members.
    pub(crate) round_trip: Duration,
    /// Time without a heartbeat after which an agent is offline.
    pub(crate) offline_after: Duration,
    /// Whether the alert history is enabled. It's always enabled for members with an archive
    /// receiver.
    pub(crate) has_history: bool,
    /// The sink of the members that have no history.
    pub(crate) null_sink: Arc<NullSink>,
    running: BTreeMap<MemberId, RunningMember>,
}

pub(crate) struct RunningMember {
    pub(crate) cluster: Cluster,
    pub(crate) dispatch: Dispatch,
    credentials: Credentials,
    pub(crate) submitter: AlertSubmitter,
    pub(crate) history: Option<Arc<History>>,
    stop: CancellationToken,
    /// `None` once the member has stopped.
    runtime: Option<Runtime>,
}

impl Drop for RunningMember {
    fn drop(&mut self) {
        self.stop.cancel();
        self.runtime
            .take()
            .into_iter()
            .for_each(Runtime::shutdown_background);
    }
}

/// An [`AlertSink`] that discards all records.
#[derive(Default)]
pub(crate) struct NullSink {
    /// While this is set, flushes fail, so snapshots can't complete.
    pub(crate) is_failing: AtomicBool,
    pub(crate) flushes: AtomicUsize,
}

impl AlertSink for NullSink {
    fn record(&self, _: u64, _: Vec<Record>) {}

    fn flush(&self) -> bool {
        self.flushes.fetch_add(1, Ordering::Relaxed);
        !self.is_failing.load(Ordering::Relaxed)
    }
}

impl Harness {
    /// Prepares a cluster of `size` members without starting them.
    pub(crate) fn new(size: u64) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let authority =
            Ca::create(DEFAULT_TRUST_DOMAIN, Validity::days(SystemTime::now(), 2)).unwrap();
        authority.save(dir.path()).unwrap();
        let members = (1..=size).map(|id| (id, new_member())).collect();
        let triggers = SnapshotTriggers::default();
        Self {
            dir,
            members,
            joined: BTreeSet::new(),
            triggers,
            // The timeouts are long so that, even on a busy machine, two members can persist a vote
            // in time. The time allowed for a vote is the minimum election timeout minus half the
            // maximum.
            election_timeout: Duration::from_millis(2200)..Duration::from_millis(3000),
            heartbeat: Duration::from_millis(150),
            round_trip: Duration::ZERO,
            offline_after: Duration::from_secs(60),
            has_history: false,
            null_sink: Arc::default(),
            running: BTreeMap::new(),
        }
    }

    /// Sets the thresholds at which members take snapshots and purge their logs.
    pub(crate) fn with_triggers(mut self, triggers: SnapshotTriggers) -> Self {
        self.triggers = triggers;
        self
    }

    /// Starts all members and waits until the cluster has a leader and an ID.
    pub(crate) async fn start_all(&mut self) {
        for id in self.ids() {
            self.start(id).await;
        }
        self.settle().await;
        // Also wait for the cluster ID, because a cluster that stops before it has an ID cannot be
        // identified later.
        let has_cluster_id =
            |member: &RunningMember| member.cluster.read(State::cluster_id).is_some();
        wait_until("all members to have the cluster ID", || {
            self.running.values().all(has_cluster_id).then_some(())
        })
        .await;
    }

    /// Waits until all running members agree on the leader, and returns its ID.
    pub(crate) async fn settle(&self) -> MemberId {
        let leader = self.leader().await;
        let agrees = |(id, running): (&MemberId, &RunningMember)| match running.leadership() {
            Leadership::Local { .. } => *id == leader,
            Leadership::Remote { member_id, .. } => member_id == leader,
            Leadership::Unknown => false,
        };
        wait_until("all members to agree on the leader", || {
            self.running.iter().all(agrees).then_some(leader)
        })
        .await
    }

    /// Starts a member from its data directory.
    pub(crate) async fn start(&mut self, id: MemberId) {
        self.start_with(id, Receivers::default()).await;
    }

    /// Starts a member with the given receivers.
    pub(crate) async fn start_with(&mut self, id: MemberId, receivers: Receivers) {
        let config = SharedConfig {
            policy: NO_LIMITS,
            agents_offline_after: self.offline_after,
            receivers,
            ..Route::root("hook".into(), Vec::new()).into()
        };
        self.start_member(id, config.into()).await;
    }

    /// Starts a member that syncs its configuration file with the cluster.
    pub(crate) async fn start_with_file(&mut self, id: MemberId) {
        let file = self.config_file(id);
        let config = Config::load(&file).unwrap();
        self.start_member(
            id,
            CurrentConfig::new(
                Arc::new(SharedConfig::built_in()),
                config.directories.clone(),
            ),
        )
        .await;
        let member = self.member(id);
        let _entered = member.runtime.as_ref().unwrap().enter();
        sync::start(
            &member.cluster,
            member.config(),
            &config,
            &file,
            &member.stop,
        )
        .unwrap();
    }

    pub(crate) fn config_file(&self, id: MemberId) -> PathBuf {
        self.dir.path().join(format!("aggregator-{id}.yaml"))
    }

    /// Starts a member and all its services on a dedicated runtime, so that a test can kill it.
    async fn start_member(&mut self, id: MemberId, current: CurrentConfig) {
        self.wait_for_history_release(id).await;

        let has_archive = current.get().receivers.archives().next().is_some();
        let history = (self.has_history || has_archive).then(|| {
            std::fs::create_dir_all(self.data_dir(id)).unwrap();
            Arc::new(History::open(&self.data_dir(id), Retention::default()).unwrap())
        });
        let sink: Arc<dyn AlertSink> = history
            .clone()
            .map_or_else(|| self.null_sink.clone() as _, |history| history as _);

        let runtime = Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()
            .unwrap();
        let credentials = self.credentials(Role::Aggregator, &format!("aggregator-{id}"));
        let config = self.config(id);
        let cluster = {
            let credentials = credentials.clone();
            // A stopped member's data directory remains locked until its last actor exits.
            runtime.spawn(async move {
                let started = Instant::now();
                loop {
                    match Cluster::start(&config, &credentials, sink.clone()).await {
                        Ok(cluster) => return cluster,
                        Err(error) => assert!(started.elapsed() < WAIT_TIMEOUT, "{error:?}"),
                    }
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
            })
        };
        let cluster = cluster.await.unwrap();

        // Serve peers and agents. The ingest service isn't given the history, so it never defers
        // alerts when the history lags.
        let submitter = ingest::start(
            cluster.clone(),
            Parser::new(current.clone()),
            None,
            Budget::default(),
        );
        let relay = dispatch::Relay::new(cluster.clone(), current, Default::default());
        let stop = CancellationToken::new();
        {
            let _entered = runtime.enter();
            let member = &self.members[&id];

            // Without a history, lookups of alerts from an agent's previous run find nothing.
            let lookup_history = history.clone().unwrap_or_else(|| {
                let empty = tempfile::tempdir_in(self.dir.path()).unwrap().keep();
                Arc::new(History::open_idle(&empty, Default::default()).unwrap().0)
            });
            let replica =
                lookup_history.replica(tiercel_aggregator::history::Peers(cluster.clone()));
            let activity = lookup_history
                .activity_replica(tiercel_aggregator::history::Peers(cluster.clone()));

            let weak_history = history.as_ref().map(Arc::downgrade).unwrap_or_default();
            let handlers = PeerHandlers {
                forwarding: Arc::new(submitter.clone()),
                history: Arc::new(move |request| {
                    let history = weak_history.upgrade().ok_or("history is disabled")?;
                    Ok(history.respond(request)?)
                }),
                agents: Arc::new(submitter.agent_requests().clone()),
                secrets: Arc::new(|_| None),
                deliveries: Arc::new(dispatch::RelayService::new(
                    relay.clone(),
                    replica.clone(),
                    activity,
                )),
            };
            let peers = slow_listener(&member.raft, self.round_trip).into_std();
            cluster
                .serve_peers(peers.unwrap(), &credentials, handlers)
                .unwrap();

            // The test CA also issues certificates to agents that enroll or renew.
            let [certificate, key] = ["ca.pem", "ca.key"].map(|name| self.dir.path().join(name));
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

            ingest::serve(
                submitter.clone(),
                replica,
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
            history.set_holds(tiercel_history::Holds::none());
            let check_interval = Duration::from_secs(1);
            tiercel_aggregator::history::start(
                cluster.clone(),
                replica.clone(),
                check_interval,
                stop.clone(),
            );
            tiercel_aggregator::history::start_activity_repair(
                cluster.clone(),
                history,
                stop.clone(),
            );
            let activity =
                history.activity_replica(tiercel_aggregator::history::Peers(cluster.clone()));
            archives::start(relay.clone(), replica, activity);
        }

        let dispatch = dispatch::start(relay);
        self.running.insert(
            id,
            RunningMember {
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

    /// Waits until the member's history is unlocked. A real member releases its file locks when its
    /// process exits, but here a stopped member holds them until its last actor exits.
    async fn wait_for_history_release(&self, id: MemberId) {
        for name in [
            tiercel_history::DIRECTORY,
            tiercel_history::ACTIVITY_DIRECTORY,
        ] {
            if let Ok(directory) = std::fs::File::open(self.data_dir(id).join(name)) {
                wait_until("the history lock", || directory.try_lock().ok()).await;
            }
        }
    }

    /// Adds and starts a learner, using a join token from member `via`.
    pub(crate) async fn add(&mut self, via: MemberId) -> MemberId {
        self.add_with(via, Receivers::default()).await
    }

    /// Like [`Self::add`], with the given receivers.
    pub(crate) async fn add_with(&mut self, via: MemberId, receivers: Receivers) -> MemberId {
        let expected = self.members.keys().last().unwrap() + 1;
        let name = format!("aggregator-{expected}");
        let member = new_member();
        let Member { raft, ingest, .. } = member.clone();
        let add = Operation::Add {
            name: name.clone(),
            raft,
            ingest,
            needs_keys: false,
        };

        // Create a join token and use it to initialize the new member's data directory.
        let token = self
            .member(via)
            .cluster
            .operate(&ada(), add)
            .await
            .unwrap()
            .token
            .unwrap();
        assert_eq!(
            token.member_id, expected,
            "member IDs should increase and never be reused"
        );
        let id = tiercel_raft::join(
            &self.data_dir(expected),
            &token,
            &self.credentials(Role::Aggregator, &name),
        )
        .await
        .unwrap();
        self.members.insert(id, member);
        self.joined.insert(id);
        self.start_with(id, receivers).await;
        id
    }

    /// Runs an admin operation on member `via`, retrying until it succeeds.
    pub(crate) async fn operate(&self, via: MemberId, operation: Operation) -> String {
        let started = Instant::now();
        loop {
            match self
                .member(via)
                .cluster
                .operate(&ada(), operation.clone())
                .await
            {
                Ok(outcome) => return outcome.message,
                Err(error) => assert!(started.elapsed() < WAIT_TIMEOUT, "{operation:?}: {error:?}"),
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// Rotates the CA and all certificates without downtime, as described in
    /// `docs/tasks/certificates.md`.
    pub(crate) fn rotate_certificates(&self) {
        let dir = self.dir.path();
        let trusted = dir.join("ca.pem");
        let validity = Validity::days(SystemTime::now(), 2);
        let old = std::fs::read_to_string(&trusted).unwrap();
        let next = Ca::create(DEFAULT_TRUST_DOMAIN, validity).unwrap();
        let next_files = next.save(&dir.join("next")).unwrap();
        // All members first trust both CAs, then present new certificates, and finally drop the old
        // CA.
        std::fs::write(&trusted, format!("{}{old}", next.certificate_pem())).unwrap();
        self.refresh_credentials();
        for id in self.running.keys() {
            let certificate = self
                .tls_files(Role::Aggregator, &format!("aggregator-{id}"))
                .certificate;
            tiercel_certs::renew(&next, &certificate, Names::default(), validity).unwrap();
        }
        self.refresh_credentials();
        std::fs::write(&trusted, next.certificate_pem()).unwrap();
        std::fs::copy(next_files.key, dir.join("ca.key")).unwrap();
        self.refresh_credentials();
    }

    fn refresh_credentials(&self) {
        for member in self.running.values() {
            assert!(
                member.credentials.refresh().unwrap(),
                "the credentials should have changed"
            );
        }
    }

    /// Wipes all members and restores a single-member cluster from a backup.
    pub(crate) async fn restore(&mut self, member_id: MemberId, backup: &[u8]) {
        for id in self.ids() {
            if self.data_dir(id).exists() {
                self.wipe(id).await;
            }
        }
        let member = Member {
            name: format!("aggregator-{member_id}"),
            ..self.members[&member_id].clone()
        };
        let options = RestoreOptions {
            data_dir: self.data_dir(member_id),
            member_id,
            member,
            author: ada(),
            set_clock_back: false,
        };
        tiercel_raft::restore(&options, RestoreMode::Resume, "backup".as_ref(), backup).unwrap();
    }

    /// Creates a new cluster from one stopped member's data.
    pub(crate) async fn recover(&mut self, id: MemberId) {
        let started = Instant::now();
        while let Err(error) = self.try_recover(id, &self.ids(), false).await {
            // A killed member's data directory remains locked until its last task exits.
            assert!(started.elapsed() < WAIT_TIMEOUT, "{error:?}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Makes a single recovery attempt.
    pub(crate) async fn try_recover(
        &self,
        id: MemberId,
        lost_members: &[MemberId],
        is_log_lost: bool,
    ) -> Result<RestoreSummary, RestoreError> {
        self.try_recover_as(&format!("aggregator-{id}"), id, lost_members, is_log_lost)
            .await
    }

    /// Like [`Self::try_recover`], using the certificate for `name`.
    pub(crate) async fn try_recover_as(
        &self,
        name: &str,
        id: MemberId,
        lost_members: &[MemberId],
        is_log_lost: bool,
    ) -> Result<RestoreSummary, RestoreError> {
        let member = Member {
            name: name.to_owned(),
            ..self.members[&id].clone()
        };
        let options = RestoreOptions {
            data_dir: self.data_dir(id),
            member_id: id,
            member,
            author: ada(),
            set_clock_back: false,
        };
        let credentials = self.credentials(Role::Aggregator, name);
        let losses = Losses {
            members: lost_members.iter().copied().collect(),
            log: is_log_lost,
        };
        tiercel_raft::recover(
            &options,
            &losses,
            &credentials,
            Arc::new(NullSink::default()),
        )
        .await
    }

    /// Replaces a byte string in a stopped member's snapshot and fixes the checksum, as if the
    /// snapshot had been taken from a diverged state.
    pub(crate) fn tamper_with_snapshot(&self, id: MemberId, needle: &[u8], replacement: &[u8]) {
        let dir = self.snapshot_dir(id);
        let name = file_names(&dir)
            .into_iter()
            .find(|name| name.ends_with(".snapshot"))
            .unwrap();
        let mut bytes = std::fs::read(dir.join(&name)).unwrap();
        let offset = bytes
            .windows(needle.len())
            .position(|window| window == needle)
            .unwrap();
        bytes[offset..offset + needle.len()].copy_from_slice(replacement);
        let checksum = crc32fast::hash(&bytes[12..]);
        bytes[8..12].copy_from_slice(&checksum.to_be_bytes());
        std::fs::write(dir.join(name), bytes).unwrap();
    }

    /// Kills a member, stopping its tasks without cleanup. It can't be restarted in this process.
    pub(crate) fn kill(&mut self, id: MemberId) {
        drop(self.running.remove(&id).unwrap());
    }

    /// Shuts down a member and waits for it to flush its history and close its listeners.
    pub(crate) async fn stop(&mut self, id: MemberId) {
        let mut member = self.running.remove(&id).unwrap();
        member.stop.cancel();
        member.submitter.drain().await;
        member.dispatch.shutdown().await;

        let runtime = member.runtime.take().unwrap();
        let cluster = member.cluster.clone();
        runtime
            .spawn(async move { cluster.stop().await })
            .await
            .unwrap();

        let history = member.history.take();
        let exit = move || {
            if let Some(history) = history {
                history.close();
            }
            runtime.shutdown_timeout(WAIT_TIMEOUT);
        };
        tokio::task::spawn_blocking(exit).await.unwrap();
    }

    /// Deletes a stopped member's data.
    pub(crate) async fn wipe(&self, id: MemberId) {
        let data = self.data_dir(id);
        wait_until("the data directory to be released", || {
            std::fs::remove_dir_all(&data).ok()
        })
        .await;
    }

    /// Returns a running member.
    pub(crate) fn member(&self, id: MemberId) -> &RunningMember {
        &self.running[&id]
    }

    /// Returns the IDs of all members, running or not.
    pub(crate) fn ids(&self) -> Vec<MemberId> {
        self.members.keys().copied().collect()
    }

    /// Returns the address that agents connect to.
    pub(crate) fn ingest_address(&self, id: MemberId) -> &str {
        &self.members[&id].ingest
    }

    /// Returns the address that peers connect to.
    pub(crate) fn raft_address(&self, id: MemberId) -> &str {
        &self.members[&id].raft
    }

    /// Assigns new Raft and ingest addresses to a stopped member, and returns them.
    pub(crate) fn assign_new_addresses(&mut self, id: MemberId) -> (String, String) {
        let member = new_member();
        self.members.insert(id, member.clone());
        (member.raft, member.ingest)
    }

    /// Waits until a running member is the leader and has a quorum.
    pub(crate) async fn leader(&self) -> MemberId {
        wait_until("a leader", || {
            self.running
                .iter()
                .find(|(_, member)| member.cluster.ensure_leader().is_ok())
                .map(|(id, _)| *id)
        })
        .await
    }

    /// Waits until all running members have the same state, and returns its encoding.
    pub(crate) async fn converged_state(&self) -> Vec<u8> {
        wait_until("all members to converge", || {
            let mut states = self
                .running
                .values()
                .map(|member| member.cluster.read(encode));
            let first = states.next()?;
            states.all(|state| state == first).then_some(first)
        })
        .await
    }

    /// Returns the credentials for `name`, issuing a certificate on first use.
    pub(crate) fn credentials(&self, role: Role, name: &str) -> Credentials {
        Credentials::load(self.tls_files(role, name), role).unwrap()
    }

    /// Issues an additional agent certificate that expired a week ago.
    pub(crate) fn expired_credentials(&self, name: &str) -> Credentials {
        let (dir, role) = (self.dir.path(), Role::Agent);
        let mut request = certificate_request(role, name);
        request.validity.not_after = request.validity.not_before - Duration::from_hours(7 * 24);
        request.validity.not_before -= Duration::from_hours(14 * 24);

        let issued = Ca::load(dir).unwrap().issue(&request).unwrap();
        let pair = issued.save(dir, role, "expired").unwrap();
        let files = TlsFiles {
            ca: dir.join("ca.pem"),
            certificate: pair.certificate,
            key: pair.key,
        };
        Credentials::load(files, role).unwrap()
    }

    /// Issues a certificate for an API client.
    pub(crate) fn client_credentials(&self, client_role: ClientRole, name: &str) -> Credentials {
        let (dir, role) = (self.dir.path(), Role::Client);
        let request = certificate_request(role, name);
        let issued = Ca::load(dir)
            .unwrap()
            .issue_with_role(&request, client_role)
            .unwrap();
        issued.save(dir, role, name).unwrap();
        self.credentials(role, name)
    }

    fn tls_files(&self, role: Role, name: &str) -> TlsFiles {
        let dir = self.dir.path();
        let pair = KeyPairFiles::for_peer(dir, role, name);
        if !pair.certificate.exists() {
            Ca::load(dir)
                .unwrap()
                .issue(&certificate_request(role, name))
                .unwrap()
                .save(dir, role, name)
                .unwrap();
        }
        TlsFiles {
            ca: dir.join("ca.pem"),
            certificate: pair.certificate,
            key: pair.key,
        }
    }

    fn config(&self, id: MemberId) -> ClusterConfig {
        ClusterConfig {
            member_id: id,
            data_dir: self.data_dir(id),
            members: if self.joined.contains(&id) {
                BTreeMap::new()
            } else {
                self.initial_members()
            },
            bootstrap: !self.joined.contains(&id),
            heartbeat: self.heartbeat,
            election_timeout_min: self.election_timeout.start,
            election_timeout_max: self.election_timeout.end,
            snapshot: self.triggers,
            checksum_interval: Duration::from_secs(1),
        }
    }

    fn initial_members(&self) -> BTreeMap<MemberId, Member> {
        let is_initial = |id: &MemberId| !self.joined.contains(id);
        self.members
            .iter()
            .filter(|(id, _)| is_initial(id))
            .map(|(id, member)| (*id, member.clone()))
            .collect()
    }

    pub(crate) fn data_dir(&self, id: MemberId) -> PathBuf {
        self.dir.path().join(format!("node-{id}"))
    }

    pub(crate) fn snapshot_dir(&self, id: MemberId) -> PathBuf {
        self.data_dir(id).join("snapshots")
    }
}

impl RunningMember {
    /// Returns this member's copy of the shared configuration.
    pub(crate) fn config(&self) -> &CurrentConfig {
        self.submitter.parser().config()
    }

    /// Returns this member's view of who the leader is.
    pub(crate) fn leadership(&self) -> Leadership {
        self.cluster.leadership().borrow().clone()
    }
}

/// Runs a test in a runtime that supports actors.
pub(crate) fn run(test: impl Future<Output = ()>) {
    // Raise the open file limit, as the aggregator does. A thousand agents need more than the
    // default of 1,024.
    let (_, hard_limit) =
        getrlimit(Resource::RLIMIT_NOFILE).expect("failed to get the open file limit");
    setrlimit(Resource::RLIMIT_NOFILE, hard_limit, hard_limit)
        .expect("failed to raise the open file limit");

    drop(
        tracing_subscriber::fmt()
            .with_env_filter("warn,openraft=off")
            .with_test_writer()
            .try_init(),
    );
    actix::System::new().block_on(test);
}

fn certificate_request(role: Role, name: &str) -> Request {
    let validity = Validity::days(SystemTime::now(), 2);
    Request {
        role,
        name: name.to_owned(),
        dns_names: Vec::new(),
        addresses: Vec::new(),
        validity,
    }
}

/// Calls `poll` until it returns a value. Panics after [`WAIT_TIMEOUT`].
pub(crate) async fn wait_until<T>(what: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    let started = Instant::now();
    loop {
        if let Some(value) = poll() {
            return value;
        }
        assert!(
            started.elapsed() < WAIT_TIMEOUT,
            "timed out waiting for {what}"
        );
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

pub(crate) fn file_names(dir: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(dir).unwrap();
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

/// Returns a listener with a simulated round-trip time. A proxy listens on `address` and forwards
/// to the listener, adding a delay in each direction.
fn slow_listener(address: &str, round_trip: Duration) -> tokio::net::TcpListener {
    if round_trip.is_zero() {
        return listener(address);
    }
    let (proxy, backend) = (listener(address), listener("127.0.0.1:0"));
    let target = backend.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((client, _)) = proxy.accept().await {
            tokio::spawn(async move {
                // Simulate the TCP handshake's round trip.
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
                    copy_with_delay(from_client, to_server, round_trip / 2),
                    copy_with_delay(from_server, to_client, round_trip / 2)
                );
            });
        }
    });
    backend
}

async fn copy_with_delay(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, latency: Duration) {
    let (sender, mut chunks) = tokio::sync::mpsc::channel(1_024);
    tokio::spawn(async move {
        let mut chunk = Vec::with_capacity(1 << 16);
        while from.read_buf(&mut chunk).await.is_ok_and(|bytes| bytes > 0)
            && sender
                .send((Instant::now() + latency, chunk.split_off(0)))
                .await
                .is_ok()
        {}
    });
    while let Some((due, chunk)) = chunks.recv().await {
        tokio::time::sleep_until(due.into()).await;
        if to.write_all(&chunk).await.is_err() {
            break;
        }
    }
}

pub(crate) fn encode(state: &State) -> Vec<u8> {
    state.encode().unwrap()
}
