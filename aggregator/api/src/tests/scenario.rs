//! A server whose alerts have passed the real routing, state and history.

use tiercel_alert::Alert;
use tiercel_state::{
    Admission, AlertSink as _, AttemptResult, Batch, Completion, Effect, Item, Notification,
    NotificationEvent, Numbering, Owner, Sender, SenderKind, UnixMillis, codec, rfc3339,
};

use super::*;

/// The receiver of all alerts. It gets one thread of messages for each incident group.
pub(super) const PAGER: &str = "pagerduty";

/// The key with which the cluster signs links.
pub(super) const LINK_KEY: LinkKey = LinkKey([7; 32]);

pub(super) struct Scenario {
    /// The seed of the generated alerts, for the messages of failed assertions.
    pub(super) seed: u64,
    pub(super) server: TestServer,
    /// All notifications that [`PAGER`] has received.
    pub(super) notifications: Vec<Notification>,
    config: SharedConfig,
    client: Client,
    log_index: u64,
}

/// Returns an alert about a system call that happened this many seconds before [`NOW`].
pub(super) fn alert(
    seconds_ago: u64,
    hostname: &str,
    priority: &str,
    rule: &str,
    fields: &Value,
) -> Alert {
    let alert = json!({
        "rule": rule, "priority": priority, "hostname": hostname, "source": "syscall", "output": rule,
        "time": rfc3339(UnixMillis(NOW.0 - seconds_ago * 1_000)), "output_fields": fields,
    });
    Alert::from_falco_value(&alert).unwrap()
}

impl Scenario {
    /// Starts a server without alerts. Requests come from an admin.
    pub(super) fn new() -> Self {
        let server = TestServer::with_alerts(0);
        server
            .cluster
            .state
            .lock()
            .unwrap()
            .apply(Command::InitCluster {
                cluster_id: uuid::Uuid::nil(),
                format: codec::FORMAT,
                link_key: LINK_KEY,
            });

        let config = SharedConfig::from(Route {
            incidents: true,
            ..Route::root(PAGER.into(), Vec::new())
        });
        Self {
            seed: 0,
            client: server.admin(),
            server,
            notifications: Vec::new(),
            config,
            log_index: 0,
        }
    }

    /// Processes each alert as if the agent of its host had sent it, and waits for the history.
    pub(super) fn send(&mut self, alerts: &[Alert]) {
        for alert in alerts {
            self.admit(
                &testing::agent(&alert.hostname),
                std::slice::from_ref(alert),
            );
        }
        self.flush();
    }

    /// Like [`Self::send`], for alerts that Falco posts to the HTTP input.
    pub(super) fn post_from_falco(&mut self, alerts: &[Alert]) {
        let sender = Sender {
            kind: SenderKind::HttpInput,
            name: "192.0.2.200".into(),
        };
        for alert in alerts {
            self.admit(&sender, std::slice::from_ref(alert));
        }
        self.flush();
    }

    /// Processes alerts as one entry of the log, at the time of the first alert. If an earlier API
    /// request has changed the state, the clock of the state is already at [`NOW`].
    pub(super) fn admit(&mut self, sender: &Sender, alerts: &[Alert]) {
        let at = UnixMillis(alerts[0].time.0 / 1_000_000);
        self.run_timers(at);

        let items = alerts.iter().map(|alert| {
            let stored = self.config.router.route(alert.into(), sender.clone(), at);
            Item::Alert(stored.unwrap())
        });
        let admission = Admission {
            received_at: at,
            policy: self.config.policy,
            batches: vec![Batch {
                numbering: Numbering::Direct,
                items: items.collect(),
            }],
        };

        let mut state = self.server.cluster.state.lock().unwrap();
        let effects = state.apply(Command::Admit(admission)).effects;
        let records = effects.into_iter().filter_map(|effect| {
            if let Effect::Record(record) = effect {
                Some(record)
            } else {
                None
            }
        });
        self.log_index += 1;
        self.server
            .history
            .record(self.log_index, records.collect());
        deliver(&mut state, &mut self.notifications);
    }

    /// Fires the timers of the state up to this time, and delivers what they cause.
    pub(super) fn run_timers(&mut self, until: UnixMillis) {
        let mut state = self.server.cluster.state.lock().unwrap();

        // The clock of a new state is in 1970. As in a real cluster, the first command sets it.
        if state.now() == UnixMillis(0) {
            state.apply(Command::Tick { at: until });
        }

        while state.next_due() <= until {
            let at = state.next_due();
            state.apply(Command::Tick { at });
            deliver(&mut state, &mut self.notifications);
        }
    }

    /// Writes the history. An imbalance would mean that the counters of the state do not add up.
    pub(super) fn flush(&self) {
        assert!(self.server.history.flush());
        assert_eq!(self.server.cluster.state.lock().unwrap().imbalance(), 0);
    }

    /// Returns the number of notifications with new alerts.
    pub(super) fn pages(&self) -> usize {
        let is_page = |notification: &&Notification| notification.event == NotificationEvent::Alert;
        self.notifications.iter().filter(is_page).count()
    }

    /// Returns the incidents that a search lists.
    pub(super) async fn incidents(&self, query: &[(&str, &str)]) -> Vec<Value> {
        let page = self
            .get("/incidents", &[query, &[("limit", "1000")]].concat())
            .await;
        items(&page["incidents"]).to_vec()
    }

    /// Returns the only incident that has an alert with this condition.
    pub(super) async fn incident(&self, condition: &str) -> Value {
        let mut incidents = self.incidents(&[("condition", condition)]).await;
        assert_eq!(incidents.len(), 1, "{condition}: {incidents:#?}");
        incidents.remove(0)
    }

    /// Returns the page of an incident.
    pub(super) async fn details(&self, incident: &Value) -> Value {
        self.get(&format!("/incidents/{}", text(&incident["id"])), &[])
            .await
    }

    /// Posts a decision about these incidents, at the revisions that they have in the response from
    /// which they were taken.
    pub(super) async fn try_decide(
        &self,
        incidents: &[Value],
        mut decision: Value,
    ) -> (StatusCode, Value) {
        let seen = incidents
            .iter()
            .map(|incident| json!({"id": incident["id"], "revision": incident["revision"]}));
        decision["incidents"] = seen.collect();
        self.post("/incidents/decisions", decision).await
    }

    /// Like [`Self::try_decide`], for a decision that must succeed. Returns the incidents after it.
    pub(super) async fn decide(&self, incidents: &[Value], decision: Value) -> Vec<Value> {
        let (status, decided) = self.try_decide(incidents, decision).await;
        assert_eq!(status, StatusCode::OK, "{decided}");
        items(&decided["incidents"]).to_vec()
    }

    pub(super) async fn resolve(&self, incidents: &[Value], classification: &str) {
        self.decide(
            incidents,
            json!({"action": "resolve", "classification": classification}),
        )
        .await;
    }

    /// Makes further requests as an analyst with this scope.
    pub(super) fn use_scope(&mut self, scope: &str) {
        let [_, (_, token)] = self.server.add_user_with(Access {
            role: ClientRole::Analyst,
            scope: scope.into(),
        });
        let headers = [(
            reqwest::header::AUTHORIZATION,
            format!("Bearer {token}").parse().unwrap(),
        )]
        .into_iter()
        .collect();
        let tls = ClientTls::anonymous(&self.server.folder.path().join("ca.pem")).unwrap();
        self.client = Client::builder()
            .tls_backend_preconfigured(tls.web_config())
            .default_headers(headers)
            .build()
            .unwrap();
    }

    pub(super) fn request(
        &self,
        method: Method,
        path: &str,
        query: &[(&str, &str)],
    ) -> RequestBuilder {
        let url =
            reqwest::Url::parse_with_params(&format!("{}/api/v1{path}", self.server.url), query)
                .unwrap();
        self.client.request(method, url)
    }

    pub(super) async fn get(&self, path: &str, query: &[(&str, &str)]) -> Value {
        let (status, body) = answer(self.request(Method::GET, path, query)).await;
        assert_eq!(
            status,
            StatusCode::OK,
            "seed {}, {path} {query:?}: {body}",
            self.seed
        );
        assert_ne!(
            body["complete"], false,
            "seed {}, {path} {query:?}",
            self.seed
        );
        body
    }

    pub(super) async fn post(&self, path: &str, body: Value) -> (StatusCode, Value) {
        answer(self.request(Method::POST, path, &[]).json(&body)).await
    }

    /// Returns all alerts that a search lists.
    pub(super) async fn list_alerts(&self, query: &[(&str, &str)]) -> Vec<Value> {
        let (mut alerts, mut cursor) = (Vec::new(), Some(String::new()));
        while let Some(next) = cursor {
            let page = self
                .get(
                    "/alerts",
                    &[query, &[("limit", "300"), ("cursor", &next)]].concat(),
                )
                .await;
            alerts.extend(items(&page["alerts"]).iter().cloned());
            cursor = page["next_cursor"].as_str().map(str::to_owned);
        }
        alerts
    }
}

/// Plays the part of the receiver [`PAGER`]: takes each due notification, adds it to
/// `notifications`, and reports it as delivered.
fn deliver(state: &mut State, notifications: &mut Vec<Notification>) {
    let at = state.now();

    // A notification must be claimed before it is sent. The owner of the claim is an arbitrary
    // leader.
    let owner = Owner {
        term: 1,
        node: 1,
        run: 1,
    };

    let count_max = 1;
    while let Some(id) = state.due(&PAGER.into(), at, count_max).pop() {
        state.apply(Command::Claim {
            at,
            owner,
            valid_ms: 1,
            ids: vec![id],
        });
        notifications.push(state.notification(id).unwrap().unwrap());

        // With a reference, even an empty one, the message counts as one that can be updated.
        let result = AttemptResult::Delivered {
            reference: Some("".into()),
        };
        state.apply(Command::Complete {
            at,
            owner,
            completions: vec![Completion {
                id,
                attempt: 1,
                result,
            }],
        });
    }
}

pub(super) fn items(list: &Value) -> &[Value] {
    list.as_array().unwrap()
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

/// Returns the value at a JSON pointer in each item of a list.
pub(super) fn each(list: &[Value], pointer: &str) -> Value {
    list.iter()
        .map(|item| item.pointer(pointer).unwrap().clone())
        .collect()
}
