//! A cluster member without Raft: the real inputs, state, history and API, driven step by step.

use std::net::TcpListener;
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde_json::Value;
use tempfile::TempDir;
use tiercel_aggregator_config::{ApiProxy, ApiToken, SecretFiles, SharedConfig};
use tiercel_api::testing::{self, FakeCluster, NOW};
use tiercel_api::{Api, Authenticator, StoreAlerts, Token};
use tiercel_history::{History, Members};
use tiercel_http_server::RunningServer;
use tiercel_raft::ProposeError;
use tiercel_state::{
    Admission, AgentChange, AgentUpdate, AgentUpdates, AlertSink as _, ArchiveAlert, ArchiveCursor,
    AttemptResult, Batch, Command, Completion, Effect, Item, LinkKey, Notification, Numbering,
    Owner, State, StoredAlert, UnixMillis, codec,
};
use tiercel_tls::{ClientRole, Rejections};

use super::{AGENT, Input};
use crate::http_input::{self, HttpInput};
use crate::ingest::{Parser, activity, heartbeats};
use crate::metrics::Metrics;

const TOKEN: &str = "0123456789abcdef0123456789abcdef";

/// Notifications for these receivers are only collected.
const CONFIG: &str = "
http_input: {allow_unauthenticated: true, templated_fields: {title: '{{ rule }} {{ output_fields }}'}}
rate_limit: {per_minute: 1, burst: 1, summary_interval: 1m}
route:
  receiver: people
  routes:
    - {receiver: people, matchers: ['priority <= warning'], continue: true}
    - {receiver: people, matchers: ['priority >= warning'], group_by: [rule, proc.name], continue: true}
    - {receiver: integration}
inhibit_rules: [{source_matchers: ['priority = critical'], target_matchers: ['priority = debug'], equal: [user.name]}]
receivers:
  - {name: people, discord: {url: 'http://127.0.0.1:1'}}
  - {name: integration, webhook: {url: 'http://127.0.0.1:1', incident_changes: true}}
";

pub(super) struct Member {
    pub(super) cluster: Arc<FakeCluster>,
    pub(super) notifications: Vec<Notification>,
    history: Arc<History>,
    parser: Parser,
    spool: Arc<Spool>,
    client: reqwest::Client,
    input_url: String,
    api_url: String,
    servers: [RunningServer; 2],
    now: UnixMillis,
    log_index: u64,
    _directory: TempDir,
}

#[derive(Default)]
struct Spool(Mutex<Vec<StoredAlert>>);

impl StoreAlerts for Spool {
    fn store(&self, alerts: Vec<StoredAlert>) -> BoxFuture<'_, Result<(), ProposeError>> {
        self.0.lock().extend(alerts);
        Box::pin(async { Ok(()) })
    }
}

struct NoPeers;

impl Members for NoPeers {
    type Error = &'static str;

    fn others(&self) -> Vec<u64> {
        Vec::new()
    }

    async fn request(&self, _: u64, _: Bytes) -> Result<Bytes, Self::Error> {
        Err("no such member")
    }

    async fn blocking<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        work()
    }
}

pub(super) fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    (listener, address)
}

impl Member {
    pub(super) fn start() -> Self {
        let cluster = FakeCluster::new();
        let (directory, history) = testing::history(0);
        let config = SharedConfig::parse("shared.yaml", CONFIG, &Default::default());
        let parser = Parser::new(config.unwrap_or_else(|errors| panic!("{errors}")));
        let spool = Arc::new(Spool::default());
        let input = HttpInput {
            spool: spool.clone(),
            parser: parser.clone(),
            metrics: Metrics::fake(&cluster, history.clone(), Default::default()),
            requires_client_certificate: false,
        };

        let token_file = directory.path().join("token");
        std::fs::write(&token_file, TOKEN).unwrap();
        let token = ApiToken {
            name: "ada".to_owned(),
            role: ClientRole::Admin,
            token_file,
        };
        let proxy = ApiProxy {
            addresses: vec!["127.0.0.1/32".parse().unwrap()],
            user_header: None,
        };
        let api = Api {
            member_name: "aggregator-1".into(),
            view: cluster.clone(),
            operations: cluster.clone(),
            agents: cluster.clone(),
            receivers: Arc::new(parser.config().clone()),
            history: history.clone(),
            config: parser.config().clone(),
            alert_store: spool.clone(),
            inputs: input.metrics.inputs.clone(),
            auth: Arc::new(Authenticator::new(
                vec![Token::read(&token).unwrap()],
                proxy,
            )),
            agent_ca: None,
            cluster_keys: None,
            secrets: SecretFiles::new(directory.path()),
            streams: Default::default(),
            notes: Arc::default(),
        };

        let [(input_listener, input_address), (api_listener, api_address)] = [listen(), listen()];
        tiercel_tls::install_provider();
        let mut member = Self {
            cluster,
            notifications: Vec::new(),
            history,
            parser,
            spool,
            client: reqwest::Client::builder()
                .tls_certs_only([])
                .no_proxy()
                .build()
                .unwrap(),
            input_url: format!("http://{input_address}"),
            api_url: format!("http://{api_address}/api/v1"),
            servers: [
                http_input::serve(input_listener, None, Rejections::default(), input).unwrap(),
                tiercel_api::serve_behind_proxy(api_listener, Rejections::default(), api).unwrap(),
            ],
            now: UnixMillis(NOW.0 - 3_000_000),
            log_index: 0,
            _directory: directory,
        };
        member.apply(Command::InitCluster {
            cluster_id: uuid::Uuid::nil(),
            format: codec::FORMAT,
            link_key: LinkKey([7; 32]),
        });
        member
    }

    pub(super) async fn receive(&mut self, input: &Input) {
        match input.clone() {
            Input::Post(body) => {
                let response = self
                    .client
                    .post(&self.input_url)
                    .body(body)
                    .send()
                    .await
                    .unwrap();
                assert!(!response.status().is_server_error(), "{response:?}");
                let alerts = std::mem::take(&mut *self.spool.0.lock());
                let items = alerts.into_iter().map(Item::Alert).collect();
                self.admit(Batch {
                    numbering: Numbering::Direct,
                    items,
                });
            }
            Input::Agent {
                mut batch,
                activity,
                heartbeat,
            } => {
                batch.spool_id = [self.log_index.to_be_bytes(), [0xab; 8]].concat().into();
                self.admit(self.parser.parse_batch(&AGENT.into(), batch).unwrap());

                let alert = activity::wrap_in_alert(&self.parser, &AGENT.into(), activity);
                let items = alert.into_iter().map(Item::Alert).collect();
                self.admit(Batch {
                    numbering: Numbering::Activity,
                    items,
                });

                let updates = vec![AgentUpdate {
                    agent: AGENT.into(),
                    last_heartbeat_at: self.now,
                    change: AgentChange::Heartbeat(heartbeats::report(
                        &Default::default(),
                        &heartbeat,
                    )),
                    alert: None,
                }];
                let policy = self.parser.config().get().policy;
                self.apply(Command::UpdateAgents(AgentUpdates {
                    at: self.now,
                    policy,
                    updates,
                }));
            }
            Input::Wait { millis } => self.now = self.now.plus_ms(millis).min(NOW),
        }
        self.notify();
    }

    fn admit(&mut self, batch: Batch) {
        let policy = self.parser.config().get().policy;
        self.apply(Command::Admit(Admission {
            received_at: self.now,
            policy,
            batches: vec![batch],
        }));
    }

    fn apply(&mut self, command: Command) {
        // Members apply what they decode from the log.
        let command = Command::decode(&command.encode(codec::FORMAT).unwrap()).unwrap();
        let (mut records, mut activity) = (Vec::new(), Vec::new());
        for effect in self.cluster.state.lock().unwrap().apply(command).effects {
            match effect {
                Effect::Record(record) => records.push(record),
                Effect::RecordActivity(record) => activity.push(record),
                Effect::NotificationPending { .. } => {}
            }
        }

        self.log_index += 1;
        self.history.record(self.log_index, records);
        self.history.record_activity(self.log_index, activity);
    }

    /// Fires the timers that are due, and claims and completes the notifications.
    pub(super) fn notify(&mut self) {
        let at = self.now.max(self.read(State::now));
        self.apply(Command::Tick { at });

        let owner = Owner {
            term: 1,
            member_id: 1,
            run_id: 1,
        };
        for receiver in ["people".into(), "integration".into()] {
            while let Some(id) = self.read(|state| state.due(&receiver, at, 1).pop()) {
                self.apply(Command::Claim {
                    at,
                    owner,
                    timeout_ms: 1,
                    ids: vec![id],
                });
                let notification = self.read(|state| state.notification(id));
                self.notifications.push(notification.unwrap().unwrap());

                let result = AttemptResult::Delivered {
                    reference: Some("1".into()),
                };
                let completions = vec![Completion {
                    id,
                    attempt: 1,
                    result,
                }];
                self.apply(Command::Complete {
                    at,
                    owner,
                    completions,
                });
            }
        }
    }

    pub(super) fn read<T>(&self, read: impl FnOnce(&State) -> T) -> T {
        read(&self.cluster.state.lock().unwrap())
    }

    /// Returns the alerts and the activity as archives get them, and checks that none are missing.
    pub(super) async fn archived(&self) -> [Vec<ArchiveAlert>; 2] {
        assert!(self.history.flush());
        let replicas = [
            self.history.replica(NoPeers),
            self.history.activity_replica(NoPeers),
        ];
        let mut feeds = [Vec::new(), Vec::new()];
        for (replica, alerts) in replicas.iter().zip(&mut feeds) {
            let mut after = Some(ArchiveCursor::default());
            while let Some(cursor) = after {
                let page = replica.read_after(cursor, 1_000).await.unwrap();
                alerts.extend(page.alerts);
                after = page.through;
            }
        }

        let expected = self.read(|state| [state.counters().accepted, state.counters().activity]);
        assert_eq!(feeds.each_ref().map(|alerts| alerts.len() as u64), expected);
        feeds
    }

    /// Returns the response body, or `None` if the API rejects the request as invalid.
    pub(super) async fn get(&self, path: &str, query: &[(&str, &str)]) -> Option<String> {
        // The server closes the connection if the URL is too long.
        let query = query.iter().filter(|(_, value)| value.len() < 4_000);
        let url = reqwest::Url::parse_with_params(&format!("{}{path}", self.api_url), query);
        send(self.client.get(url.unwrap())).await
    }

    pub(super) async fn post(&self, path: &str, body: Value) -> Option<String> {
        send(
            self.client
                .post(format!("{}{path}", self.api_url))
                .json(&body),
        )
        .await
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        for server in &self.servers {
            server.stop().now_or_never();
        }
        self.history.close();
    }
}

async fn send(request: reqwest::RequestBuilder) -> Option<String> {
    let response = request.bearer_auth(TOKEN).send().await.unwrap();
    let (status, url) = (response.status(), response.url().clone());
    let body = response.text().await.unwrap();
    assert!(!status.is_server_error(), "{url}: {status}: {body}");
    status.is_success().then_some(body)
}
