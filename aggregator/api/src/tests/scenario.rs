//! A test harness that runs alerts through the real router, state machine and history.

use tiercel_alert::Alert;
use tiercel_state::{
    Admission, AlertSink as _, AttemptResult, Batch, Completion, Effect, Item, Notification,
    NotificationEvent, Numbering, Owner, Sender, SenderKind, UnixMillis, codec, rfc3339,
};

use super::*;

/// The receiver for all alerts. It gets one message thread per incident group.
pub(super) const PAGER: &str = "pagerduty";

/// The cluster's key for signing action links.
pub(super) const LINK_KEY: LinkKey = LinkKey([7; 32]);

pub(super) struct Scenario {
    /// The alert generator's seed, included in assertion messages.
    pub(super) seed: u64,
    pub(super) server: TestServer,
    /// All notifications that [`PAGER`] has received.
    pub(super) notifications: Vec<Notification>,
    /// The receiver's ID for its messages. Pagers return an empty one.
    pub(super) reference: &'static str,
    config: SharedConfig,
    client: Client,
    log_index: u64,
}

/// Returns a syscall alert that occurred `seconds_ago` seconds before [`NOW`].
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
    /// Starts a server with no alerts. Requests are sent as an admin.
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
            audience: tiercel_state::Audience::People,
            ..Route::root(PAGER.into(), Vec::new())
        });
        Self {
            seed: 0,
            client: server.admin(),
            server,
            notifications: Vec::new(),
            reference: "",
            config,
            log_index: 0,
        }
    }

    /// Processes each alert as if its host's agent had sent it, then flushes the history.
    pub(super) fn send(&mut self, alerts: &[Alert]) {
        for alert in alerts {
            self.admit(
                &testing::agent(&alert.hostname),
                std::slice::from_ref(alert),
            );
        }
        self.flush();
    }

    /// Like [`Self::send`], but as if Falco had posted the alerts to the HTTP input.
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

    /// Applies the alerts as a single Raft log entry at the first alert's timestamp. If an earlier
    /// API request changed the state, the state's clock has already advanced to [`NOW`] and stays
    /// there.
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
        deliver(&mut state, &mut self.notifications, self.reference);
    }

    /// Fires all timers due by `until` and delivers the resulting notifications.
    pub(super) fn run_timers(&mut self, until: UnixMillis) {
        let mut state = self.server.cluster.state.lock().unwrap();

        // A new state's clock starts at the Unix epoch. As in a real cluster, the first command
        // sets it.
        if state.now() == UnixMillis(0) {
            state.apply(Command::Tick { at: until });
        }

        while state.next_due() <= until {
            let at = state.next_due();
            state.apply(Command::Tick { at });
            deliver(&mut state, &mut self.notifications, self.reference);
        }
    }

    /// Flushes the history and checks that the state's counters add up.
    pub(super) fn flush(&self) {
        assert!(self.server.history.flush());
        assert_eq!(self.server.cluster.state.lock().unwrap().imbalance(), 0);
    }

    /// Returns how many times [`PAGER`] was paged about new alerts.
    pub(super) fn page_count(&self) -> usize {
        let is_page = |notification: &&Notification| notification.event == NotificationEvent::Alert;
        self.notifications.iter().filter(is_page).count()
    }

    /// Returns the incidents that match `query`.
    pub(super) async fn incidents(&self, query: &[(&str, &str)]) -> Vec<Value> {
        let page = self
            .get("/incidents", &[query, &[("limit", "1000")]].concat())
            .await;
        items(&page["incidents"]).to_vec()
    }

    /// Returns the only incident with an alert that matches `condition`.
    pub(super) async fn incident(&self, condition: &str) -> Value {
        let mut incidents = self.incidents(&[("condition", condition)]).await;
        assert_eq!(incidents.len(), 1, "{condition}: {incidents:#?}");
        incidents.remove(0)
    }

    pub(super) async fn details(&self, incident: &Value) -> Value {
        self.get(&format!("/incidents/{}", text(&incident["id"])), &[])
            .await
    }

    /// Posts a decision for the incidents, using the revisions they had when they were fetched.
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

    /// Like [`Self::try_decide`], but asserts success and returns the updated incidents.
    pub(super) async fn decide(&self, incidents: &[Value], decision: Value) -> Vec<Value> {
        let (status, response) = self.try_decide(incidents, decision).await;
        assert_eq!(status, StatusCode::OK, "{response}");
        items(&response["incidents"]).to_vec()
    }

    pub(super) async fn resolve(&self, incidents: &[Value], classification: &str) {
        self.decide(
            incidents,
            json!({"action": "resolve", "classification": classification}),
        )
        .await;
    }

    /// Sends subsequent requests as an analyst with this scope.
    pub(super) fn use_scope(&mut self, scope: &str) {
        let [_, (_, token)] = self.server.add_user_with_access(Access {
            role: ClientRole::Analyst,
            scope: scope.into(),
        });
        let headers = [(
            reqwest::header::AUTHORIZATION,
            format!("Bearer {token}").parse().unwrap(),
        )]
        .into_iter()
        .collect();
        let tls = ClientTls::anonymous(&self.server.dir.path().join("ca.pem")).unwrap();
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
        let (status, body) = fetch_json(self.request(Method::GET, path, query)).await;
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
        fetch_json(self.request(Method::POST, path, &[]).json(&body)).await
    }

    /// Returns all alerts that match `query`, following pagination.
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

/// Simulates the [`PAGER`] receiver: appends each due notification to `notifications` and marks it
/// as delivered.
fn deliver(state: &mut State, notifications: &mut Vec<Notification>, reference: &str) {
    let at = state.now();

    // A notification must be claimed before it is sent. The owner is arbitrary.
    let owner = Owner {
        term: 1,
        member_id: 1,
        run_id: 1,
    };

    let count_max = 1;
    while let Some(id) = state.due(&PAGER.into(), at, count_max).pop() {
        state.apply(Command::Claim {
            at,
            owner,
            timeout_ms: 1,
            ids: vec![id],
        });
        notifications.push(state.notification(id).unwrap().unwrap());

        // A reference is the receiver's ID for the message. Any reference, even an empty one,
        // allows the message to be updated later.
        let result = AttemptResult::Delivered {
            reference: Some(reference.into()),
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
pub(super) fn pluck(list: &[Value], pointer: &str) -> Value {
    list.iter()
        .map(|item| item.pointer(pointer).unwrap().clone())
        .collect()
}
