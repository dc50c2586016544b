//! End-to-end tests with a generated day of alerts, from routing to the API responses. Seeds are
//! random, and are printed on failure.

use std::collections::{BTreeMap, BTreeSet};

use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use tiercel_detection::search::SearchCondition;
use tiercel_detection::{LoadOptions, RuleFile};
use tiercel_loadtest::day::{DayAlert, generate};
use tiercel_state::{
    Admission, AlertSink as _, AttemptResult, Batch, Completion, Content, Effect, Item,
    Notification, NotificationEvent, Origin, Owner, Sender, SenderKind, UnixMillis, codec, rfc3339,
};

use super::*;

/// A server that has processed a day of alerts, and has delivered all notifications to the receiver
/// `pager`.
struct Day {
    seed: u64,
    server: TestServer,
    alerts: Vec<DayAlert>,
    notifications: Vec<Notification>,
    client: Client,
}

/// Returns `TIERCEL_DAYS` consecutive seeds (default: 1), beginning with `TIERCEL_DAY_SEED`
/// (default: random).
fn seeds() -> std::ops::Range<u64> {
    let variable = |name| {
        std::env::var(name)
            .ok()
            .map(|text: String| text.parse::<u64>().unwrap())
    };
    let first = variable("TIERCEL_DAY_SEED").unwrap_or_else(|| rand::random::<u32>().into());
    first..first + variable("TIERCEL_DAYS").unwrap_or(1)
}

impl Day {
    fn new(seed: u64, count: usize) -> Self {
        Self::of(seed, generate(seed, count, NOW.0))
    }

    /// Alerts of Falco about a shell in an image, each with rule, priority, host, command and file.
    fn with(alerts: &[[&str; 5]]) -> Self {
        let alerts = alerts.iter().map(|[rule, priority, host, command, file]| {
            let fields = json!({
                "proc.exepath": "/bin/sh", "container.image.repository": "nginx", "proc.cmdline": command, "fd.name": file,
            });
            let alert = json!({
                "rule": rule, "priority": priority, "hostname": host, "source": "syscall", "output": rule,
                "time": rfc3339(UnixMillis(NOW.0 - 1_000)), "output_fields": fields,
            });
            DayAlert { alert: tiercel_alert::Alert::from_falco_value(&alert).unwrap(), is_from_falco: true, attack: None }
        });
        Self::of(0, alerts.collect())
    }

    async fn fingerprints(&self, condition: &str) -> Vec<Value> {
        self.list_alerts(&[("condition", condition)])
            .await
            .iter()
            .map(|it| it["fingerprint"].clone())
            .collect()
    }

    /// Returns why there can be no exception for the alerts that match.
    async fn rejection(&self, condition: &str) -> Value {
        let request = json!({"fingerprints": self.fingerprints(condition).await});
        let (status, preview) = self.post("/exceptions/preview", request).await;
        assert_eq!(status, StatusCode::OK, "{preview}");
        preview["rejection"].clone()
    }

    /// Starts a server that has processed these alerts at their own times, and keeps the
    /// notifications that they caused.
    fn of(seed: u64, alerts: Vec<DayAlert>) -> Self {
        let server = TestServer::with_alerts(0);

        // All alerts go to the receiver `pager`, with one thread of messages for each incident.
        let config = SharedConfig::from(Route {
            incidents: true,
            ..Route::root("pager".into(), Vec::new())
        });
        let mut state = server.cluster.state.lock().unwrap();
        state.apply(Command::InitCluster {
            cluster_id: uuid::Uuid::nil(),
            format: codec::FORMAT,
            link_key: LinkKey([0; 32]),
        });

        let mut notifications = Vec::new();

        // Each alert is routed as by the leader, and gets a log entry of its own.
        for (log_index, day_alert) in (1_u64..).zip(&alerts) {
            let alert = &day_alert.alert;
            let time_ns = alert.time.0;
            let at = UnixMillis(time_ns / 1_000_000);
            let kind = if day_alert.is_from_falco {
                SenderKind::HttpInput
            } else {
                SenderKind::Agent
            };
            let stored = config
                .route_alert(
                    alert.into(),
                    Sender {
                        kind,
                        name: alert.hostname.clone(),
                    },
                    at,
                )
                .unwrap();
            let batches = vec![Batch {
                origin: Origin::Direct,
                items: vec![Item::Alert(stored)],
            }];

            // Timers that are due before this alert fire first.
            while state.next_due() < at {
                let at = state.next_due();
                state.apply(Command::Tick { at });
                deliver(&mut state, &mut notifications);
            }

            // The alert is admitted, and its record goes to the history.
            let effects = state
                .apply(Command::Admit(Admission {
                    received_at: at,
                    policy: config.policy,
                    batches,
                }))
                .effects;
            let records = effects.into_iter().filter_map(|effect| {
                if let Effect::Record(record) = effect {
                    Some(record)
                } else {
                    None
                }
            });
            server.history.record(log_index, records.collect());

            // Flush a block after every 400 alerts. Small blocks let a search stop early, because a
            // search always reads at least one whole block.
            if log_index.is_multiple_of(400) {
                assert!(server.history.flush());
            }
            deliver(&mut state, &mut notifications);
        }

        // Time advances to the end of the day. An imbalance would mean that the counters of the
        // state do not add up.
        state.apply(Command::Tick { at: NOW });
        deliver(&mut state, &mut notifications);
        assert!(server.history.flush() && state.imbalance() == 0);
        drop(state);
        Self {
            seed,
            client: server.admin(),
            server,
            alerts,
            notifications,
        }
    }

    /// Makes further requests as an analyst with this scope.
    fn use_scope(&mut self, scope: &str) {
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

    fn request(&self, method: Method, path: &str, query: &[(&str, &str)]) -> RequestBuilder {
        let url =
            reqwest::Url::parse_with_params(&format!("{}/api/v1{path}", self.server.url), query)
                .unwrap();
        self.client.request(method, url)
    }

    async fn get(&self, path: &str, query: &[(&str, &str)]) -> Value {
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

    async fn post(&self, path: &str, body: Value) -> (StatusCode, Value) {
        answer(self.request(Method::POST, path, &[]).json(&body)).await
    }

    /// Returns all alerts that a search lists.
    async fn list_alerts(&self, query: &[(&str, &str)]) -> Vec<Value> {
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

    fn attack(&self, number: usize) -> impl Iterator<Item = &tiercel_alert::Alert> {
        self.alerts
            .iter()
            .filter(move |it| it.attack == Some(number))
            .map(|it| &it.alert)
    }

    /// Returns the IDs of the incidents in the first three rows of the queue.
    async fn first_incidents(&self) -> Vec<String> {
        let queue = self.get("/queue", &[]).await;
        items(&queue["incidents"]["rows"])[..3]
            .iter()
            .map(|row| text(&row["items"][0]["id"]).to_owned())
            .collect()
    }
}

/// Plays the part of the receiver `pager`: takes each due notification, adds it to `notifications`,
/// and reports it as delivered.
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
    while let Some(id) = state.due(&"pager".into(), at, count_max).pop() {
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

fn items(list: &Value) -> &[Value] {
    list.as_array().unwrap()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

/// Generates a day of harmless alerts with three attacks among them. The attacks must be the
/// incidents in the first three rows of the queue, which `first_incidents` returns.
#[tokio::test]
async fn attacks_are_the_first_three_rows_and_each_is_one_story_with_at_most_three_messages() {
    for seed in seeds() {
        let alerts_min = 20_000;
        let day = Day::new(seed, alerts_min);
        let mut reports = Vec::new();
        for id in day.first_incidents().await {
            reports.push(day.get(&format!("/incidents/{id}"), &[]).await);
        }

        // The attacks are numbered, and `day.attack` returns the alerts of one. The report of each
        // is recognised by a part of the sentence that describes its origin.
        for (attack, origin) in [
            (0, "Began in php-fpm8.2 (pid"),
            (1, "as root, in a login of carol from 192.0.2.7."),
            (2, "Began in sh as app."),
        ] {
            let report = reports
                .iter()
                .find(|it| text(&it["origin"]).contains(origin));
            let report = report
                .unwrap_or_else(|| panic!("seed {seed}: attack {attack} is not in {reports:#?}"));

            // The timeline has exactly the alerts of the attack, in their order.
            let shown = Vec::from_iter(
                items(&report["timeline"])
                    .iter()
                    .map(|it| text(&it["alert"]["output"])),
            );
            assert_eq!(
                shown,
                Vec::from_iter(day.attack(attack).map(|it| &*it.output)),
                "seed {seed}"
            );

            // One to three notifications mention an alert of the attack. A notification is about
            // one finding, or about a group with an example for each of its parts.
            let is_of_attack = |it: &tiercel_state::Finding| shown.contains(&&*it.alert.output);
            let messages = day.notifications.iter().filter(|it| match &it.content {
                Content::Finding(finding) => {
                    it.event == NotificationEvent::Alert && is_of_attack(finding)
                }
                Content::Group(group) => group
                    .spreads
                    .iter()
                    .filter_map(|spread| spread.example.as_ref())
                    .any(is_of_attack),
                Content::RateLimitSummary(_) => false,
            });
            let messages = messages.count();
            assert!(
                (1..=3).contains(&messages),
                "seed {seed}: attack {attack} has {messages} messages"
            );
        }

        // The queue counts all open incidents. The day also has more than 15 backups that cron has
        // started. Each is an incident, but they must share a single row.
        let queue = day.get("/queue", &[]).await;
        let open = day.get("/incidents", &[("status", "open")]).await;
        assert_eq!(queue["incidents"]["items"], open["total"], "seed {seed}");
        let backups = items(&queue["incidents"]["rows"])
            .iter()
            .filter(|row| text(&row["items"][0]["name"]).ends_with("service cron"));
        assert!(
            matches!(&*Vec::from_iter(backups), [row] if row["total"].as_u64() > Some(15)),
            "seed {seed}"
        );
    }
}

/// Runs random searches with random scopes. The `check_` functions assert that each count in a
/// response agrees with the alerts that `/alerts` lists. An empty condition or scope selects
/// everything, and is listed twice to be chosen more often.
#[tokio::test]
async fn every_number_is_that_of_the_alerts_that_its_search_lists() {
    const CONDITIONS: [&str; 8] = [
        "",
        "",
        "hostname glob 'web-*'",
        "priority <= warning",
        "proc.aname = sshd",
        "tactic = persistence",
        "cat /etc/shadow",
        "outcome = duplicate",
    ];
    const SCOPES: [&str; 4] = [
        "",
        "",
        "hostname in (web-1, web-2, web-3, db-1, db-2, node-1)",
        "k8s.ns.name in (shop, ci)",
    ];
    for seed in seeds() {
        let alerts_min = 1_000;
        let mut day = Day::new(seed, alerts_min);
        let random = &mut StdRng::seed_from_u64(seed);
        for _ in 0..8 {
            let (scope, condition) = (
                SCOPES.choose(random).unwrap(),
                *CONDITIONS.choose(random).unwrap(),
            );
            day.use_scope(scope);

            // The period begins and ends at times of alerts, where mistakes are likely. These times
            // are in nanoseconds.
            let mut ends = [(); 2].map(|()| {
                rfc3339(UnixMillis(
                    day.alerts.choose(random).unwrap().alert.time.0 / 1_000_000,
                ))
            });
            ends.sort();
            let search = [
                ("condition", condition),
                ("since", &*ends[0]),
                ("until", &*ends[1]),
            ];
            let context = format!("seed {seed}, scope `{scope}`, {search:?}");
            let alerts = day.list_alerts(&search).await;
            check_lists(&day, &search, &alerts, &context).await;
            check_charts(&day, &search, &alerts, &context).await;
            check_incident(&day, random, &context).await;
        }
    }
}

/// Checks the numbers of findings, incidents and the queue against `alerts`, which is what the same
/// search lists, newest first.
async fn check_lists(day: &Day, search: &[(&str, &str)], alerts: &[Value], context: &str) {
    // The same search with `oldest_first` lists the same alerts in reverse.
    let oldest_first = day
        .list_alerts(&[search, &[("oldest_first", "true")]].concat())
        .await;
    assert!(oldest_first.iter().rev().eq(alerts), "{context}");

    // Each finding shows the number, the latest ID, the times and the hosts of its listed alerts.
    let all = [search, &[("limit", "1000")]].concat();
    let findings = day.get("/findings", &all).await;
    for finding in items(&findings["findings"]) {
        let own = Vec::from_iter(
            alerts
                .iter()
                .filter(|it| it["fingerprint"] == finding["fingerprint"]),
        );
        let newest = own[0];
        let oldest = own[own.len() - 1];
        let expected = json!([
            own.len(),
            newest["id"],
            newest["id"],
            newest["received_at"],
            oldest["received_at"]
        ]);
        let shown = json!([
            finding["alerts"],
            finding["latest_id"],
            finding["latest"]["id"],
            finding["last_seen"],
            finding["first_seen"]
        ]);
        assert_eq!(shown, expected, "{context}");
        assert!(
            items(&finding["hostnames"])
                .iter()
                .all(|name| own.iter().any(|it| it["hostname"] == *name)),
            "{context}"
        );
    }

    // There is one finding for each different fingerprint.
    assert_eq!(
        findings["total"],
        BTreeSet::from_iter(alerts.iter().map(|it| text(&it["fingerprint"]))).len(),
        "{context}"
    );

    // Each incident counts only listed alerts.
    for incident in items(&day.get("/incidents", &all).await["incidents"]) {
        assert_eq!(
            incident["alerts"],
            alerts
                .iter()
                .filter(|it| it["incident"] == incident["id"])
                .count(),
            "{context}"
        );
    }

    // So does each row of the queue that has no incidents. Each item of such a row is one finding.
    for row in items(&day.get("/queue", search).await["findings"]["rows"]) {
        let is_in_row = |alert: &&Value| {
            items(&row["items"])
                .iter()
                .any(|it| it["findings"][0]["fingerprint"] == alert["fingerprint"])
        };
        assert_eq!(
            row["alerts"],
            alerts.iter().filter(is_in_row).count(),
            "{context}"
        );
    }
}

/// Checks the histogram and the facets against the alerts that searches list. `search` has the
/// parameters `condition`, `since` and `until`, in this order, and `alerts` is its result.
async fn check_charts(day: &Day, search: &[(&str, &str)], alerts: &[Value], context: &str) {
    // The histogram has, for each priority, a list with the number of alerts in each step of time.
    // Each list adds up to the number of listed alerts with that priority.
    let histogram = day
        .get(
            "/histogram",
            &[search, &[("steps", "7"), ("baseline", "true")]].concat(),
        )
        .await;
    let sum = |steps: &Value| {
        items(steps)
            .iter()
            .map(|it| it.as_u64().unwrap())
            .sum::<u64>()
    };
    let in_histogram = BTreeMap::from_iter(
        histogram["alerts"]
            .as_object()
            .unwrap()
            .iter()
            .map(|(name, steps)| (&**name, sum(steps))),
    );
    let mut listed = BTreeMap::new();
    alerts
        .iter()
        .for_each(|it| *listed.entry(text(&it["priority"])).or_default() += 1);
    assert_eq!(in_histogram, listed, "{context}");

    // The count of a facet's top value is what a search lists if it also requires that value.
    let fields =
        ["rule", "tactic", "priority", "proc.name", "proc.aname"].map(|field| ("field", field));
    for facet in items(
        &day.get("/facets", &[search, &fields, &[("top", "1")]].concat())
            .await["facets"],
    ) {
        for value in items(&facet["values"]) {
            // An empty condition does not parse, and then the term is searched alone.
            let term = format!("{} = {}", text(&facet["field"]), value["value"]);
            let (_, searched) = search[0];
            let since = search[1];
            let until = search[2];
            let condition = SearchCondition::parse_or_words(searched)
                .map_or(term.clone(), |it| format!("{it} and {term}"));
            assert_eq!(
                value["alerts"],
                day.list_alerts(&[("condition", &condition), since, until])
                    .await
                    .len(),
                "{context}, {term}"
            );
        }
    }
}

/// Checks the numbers in the report of a random incident against the alerts that searches list.
async fn check_incident(day: &Day, random: &mut StdRng, context: &str) {
    let incidents = day.get("/incidents", &[("limit", "5")]).await;
    let Some(id) = items(&incidents["incidents"])
        .choose(random)
        .map(|it| text(&it["id"]))
    else {
        return;
    };

    // The incident and each entry of its timeline count the listed alerts.
    let report = day.get(&format!("/incidents/{id}"), &[]).await;
    let alerts = day
        .list_alerts(&[
            ("condition", &format!("incident = {id}")),
            ("since", text(&report["incident"]["first_seen"])),
        ])
        .await;
    assert_eq!(
        (&report["incident"]["alerts"], &report["missing"]),
        (&json!(alerts.len()), &Value::Null),
        "{context}"
    );
    for entry in items(&report["timeline"]) {
        assert_eq!(
            entry["alerts"],
            alerts
                .iter()
                .filter(|it| it["fingerprint"] == entry["alert"]["fingerprint"])
                .count(),
            "{context}"
        );
    }

    // An artifact is a program, file or address of the incident. A search with its condition must
    // give what the artifact reports: the number of alerts, the number of hosts outside of the
    // incident, and the time of the oldest alert, which is listed last.
    let artifacts = day.get(&format!("/incidents/{id}/artifacts"), &[]).await;
    assert!(!items(&artifacts["artifacts"]).is_empty(), "{context}");
    for artifact in items(&artifacts["artifacts"]) {
        let alerts = day
            .list_alerts(&[("condition", text(&artifact["condition"]))])
            .await;
        let mut hosts = BTreeSet::from_iter(alerts.iter().map(|it| text(&it["hostname"])));
        hosts.retain(|name| !items(&report["incident"]["hostnames"]).contains(&json!(name)));
        let listed = json!([
            alerts.len(),
            hosts.len(),
            alerts[alerts.len() - 1]["received_at"]
        ]);
        assert_eq!(
            json!([
                artifact["alerts"],
                artifact["other_hosts"],
                artifact["first_seen"]
            ]),
            listed,
            "{context}, {artifact}"
        );
    }
}

#[tokio::test]
async fn file_in_another_workload_of_the_same_node_is_not_only_here() {
    check_other_workload("k8s.ns.name", "k8s.pod.name").await;
    check_other_workload("k8smeta.ns.name", "k8smeta.pod.name").await;
}

/// Checks that an artifact of an incident, here a file, is not new if another workload on the same
/// node had it earlier. The alerts name their namespace and pod in these fields.
async fn check_other_workload(namespace_field: &str, pod_field: &str) {
    let alert = |(rule, pod, file, ago_ms): (&str, &str, &str, u64)| {
        let alert = json!({
            "rule": rule, "priority": "Warning", "hostname": "node-1", "source": "syscall", "output": rule,
            "time": rfc3339(UnixMillis(NOW.0 - ago_ms)),
            "output_fields": {namespace_field: "shop", pod_field: pod, "fd.name": file, "fs.path.written": file},
        });
        DayAlert {
            alert: tiercel_alert::Alert::from_falco_value(&alert).unwrap(),
            is_from_falco: true,
            attack: None,
        }
    };

    // Each alert has a rule, a pod, a file and an age in milliseconds. The pods `cart-0` and
    // `cart-1` belong to the workload `cart`, whose incident is listed first. The workload `db` has
    // used the file `/x` before.
    let alerts = [
        ("a", "db-0", "/x", 3_000),
        ("a", "cart-0", "/x", 2_000),
        ("b", "cart-1", "/y", 1_000),
    ];
    let unused_seed = 0;
    let day = Day::of(unused_seed, alerts.map(alert).into());

    let incidents = day.get("/incidents", &[]).await;
    let found = day
        .get(
            &format!(
                "/incidents/{}/artifacts",
                text(&incidents["incidents"][0]["id"])
            ),
            &[],
        )
        .await;

    let describe = |it: &Value| {
        json!([
            it["value"],
            it["alerts"],
            it["new"],
            it["other_workload_names"]
        ])
    };

    // `/x` is in two alerts and is not new, because of `db`. `/y` is in one alert and is new.
    assert_eq!(
        Value::from_iter(items(&found["artifacts"]).iter().map(describe)),
        json!([["/x", 2, false, ["shop/db"]], ["/y", 1, true, []]])
    );
}

#[tokio::test]
async fn user_with_a_scope_neither_sees_nor_changes_other_incidents() {
    // Even the smallest generated day has three attacks, which are the first three incidents of the
    // queue. Only one of them is in the namespace `shop`. An admin reads their IDs, and all later
    // requests come from an analyst whose scope is that namespace.
    let alerts_min = 0;
    let mut day = Day::new(seeds().start, alerts_min);
    let ids = day.first_incidents().await;
    day.use_scope("k8s.ns.name = shop");

    // For each of the three incidents, all routes agree on whether the user can find it.
    let mut visible = 0;
    for id in ids {
        let (read_status, _) =
            answer(day.request(Method::GET, &format!("/incidents/{id}"), &[])).await;
        let (write_status, _) = day
            .post(
                &format!("/incidents/{id}/status"),
                json!({"status": "acknowledged"}),
            )
            .await;
        for part in ["artifacts", "export"] {
            assert_eq!(
                day.request(Method::GET, &format!("/incidents/{id}/{part}"), &[])
                    .send()
                    .await
                    .unwrap()
                    .status(),
                read_status
            );
        }
        assert!(
            write_status == read_status
                && [StatusCode::OK, StatusCode::NOT_FOUND].contains(&read_status)
        );
        visible += usize::from(read_status == StatusCode::OK);
    }

    // Only one incident is in the scope. It is now acknowledged, so no open one is left in the
    // queue.
    let queue = day.get("/queue", &[]).await;
    assert_eq!(
        json!([
            visible,
            queue["incidents"]["total"],
            queue["acknowledged"]["total"]
        ]),
        json!([1, 0, 1])
    );
    assert_eq!(
        queue["acknowledged"]["rows"][0]["items"][0]["name"],
        "shop/checkout"
    );
}

#[tokio::test]
async fn user_with_a_scope_cannot_expect_a_finding_that_others_have_too() {
    let mut day = Day::new(seeds().start, 1_000);
    let of_probes = day
        .get(
            "/findings",
            &[("condition", "proc.name = probe"), ("since", "2days")],
        )
        .await;
    let finding = &of_probes["findings"][0];
    let resolve = json!({"fingerprints": [finding["fingerprint"]], "status": "resolved", "classification": "benign"});
    day.use_scope(&format!("hostname = {}", finding["hostnames"][0]));
    assert_eq!(
        day.post("/findings/status", resolve.clone()).await.0,
        StatusCode::CONFLICT
    );
    day.use_scope("k8s.ns.name = kube-system");
    assert_eq!(
        day.post("/findings/status", resolve).await.0,
        StatusCode::OK
    );
}

/// The analyst resolves everything but the attacks as expected, and proposes for each activity the
/// narrowest exception and the widest one.
#[tokio::test]
async fn no_proposed_exception_matches_an_attack() {
    for seed in seeds() {
        // The generated day has three attacks among harmless alerts. `attacks` gets the
        // fingerprints of their findings.
        let alerts_min = 400;
        let day = Day::new(seed, alerts_min);
        let is_attack = |alert: &Value| {
            day.alerts
                .iter()
                .any(|it| it.attack.is_some() && *it.alert.output == *text(&alert["output"]))
        };
        let alerts = day.list_alerts(&[]).await;
        let attacks = BTreeSet::from_iter(
            alerts
                .iter()
                .filter(|it| is_attack(it))
                .map(|it| text(&it["fingerprint"])),
        );

        // Group the findings outside of attacks into activities, by rule, executable and login
        // name.
        let mut activities: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
        for alert in alerts
            .iter()
            .filter(|it| !attacks.contains(text(&it["fingerprint"])))
        {
            let key = json!([
                alert["rule"],
                alert["output_fields"]["proc.exepath"],
                alert["output_fields"]["user.loginname"]
            ]);
            activities
                .entry(key.to_string())
                .or_default()
                .insert(text(&alert["fingerprint"]));
        }

        let benign = Vec::from_iter(activities.values().flatten());
        let resolved = day.post(
            "/findings/status",
            json!({"fingerprints": benign, "status": "resolved", "classification": "benign"}),
        );
        assert_eq!(resolved.await.0, StatusCode::OK);

        // The narrowest exception tests all fields that the alerts of the activity have in common.
        // The widest omits `optional_fields`. A proposal is rejected if it also matches a finding
        // that is "not resolved as expected", which here is a finding of an attack.
        let mut rejected = 0;
        for fingerprints in activities.values() {
            let optional_fields = [
                "k8s.ns.name",
                "proc.cmdline",
                "proc.pname",
                "user.name",
                "user.loginname",
            ];
            for without in [&[][..], &optional_fields] {
                let (status, body) = day
                    .post(
                        "/exceptions",
                        json!({"fingerprints": fingerprints, "without": without, "reason": "r"}),
                    )
                    .await;
                assert!(!status.is_server_error(), "seed {seed}: {body}");
                rejected += usize::from(body.to_string().contains("not resolved as expected"));
            }
        }

        let exceptions = day.get("/exceptions", &[]).await;
        let exceptions = items(&exceptions["exceptions"]);

        // Each activity has two proposals, and most of them succeed. Some must be rejected, because
        // administrators read /etc/shadow and edit files with the same programs as one attacker.
        assert!(
            exceptions.len() > activities.len() && rejected > 0,
            "seed {seed}: {} proposed, {rejected} rejected",
            exceptions.len()
        );

        // No exception that was proposed successfully matches an alert of the three attacks.
        for exception in exceptions {
            let condition = SearchCondition::parse(text(&exception["condition"])).unwrap();
            let hidden = (0..3)
                .flat_map(|number| day.attack(number))
                .find(|it| *it.rule == *text(&exception["rule"]) && condition.holds(it));
            assert_eq!(hidden, None, "seed {seed}: {exception}");
        }
    }
}

#[tokio::test]
async fn image_or_top_directory_is_too_wide_for_an_exception() {
    let day = Day::with(&[
        ["shell", "Warning", "a", "sh -c kill -0 12", ""],
        ["shell", "Warning", "a", "sh -c kill -0 977", ""],
        ["etc", "Warning", "a", "sh hosts", "/etc/hosts"],
        ["etc", "Warning", "a", "sh motd", "/etc/motd"],
        ["log", "Warning", "a", "sh 1", "/var/log/app/1"],
        ["log", "Warning", "a", "sh 2", "/var/log/app/2"],
    ]);
    for wide in ["rule = shell", "rule = etc"] {
        assert!(
            text(&day.rejection(wide).await).contains("that all alerts have in common"),
            "{wide}"
        );
    }
    assert_eq!(day.rejection("rule = log").await, Value::Null);
}

#[tokio::test]
async fn exception_must_not_match_a_notice_of_a_resolved_attack() {
    let day = Day::with(&[
        ["id", "Notice", "a", "sh -c id", ""],
        ["id", "Notice", "b", "sh -c id", ""],
        ["miner", "Critical", "b", "sh x", ""],
    ]);
    let miner = day.fingerprints("rule = miner").await;
    for (classification, is_rejected) in [("true_positive", true), ("benign", false)] {
        let resolve =
            json!({"fingerprints": miner, "status": "resolved", "classification": classification});
        assert_eq!(
            day.post("/findings/status", resolve).await.0,
            StatusCode::OK
        );
        assert_eq!(
            day.rejection("hostname = a").await.is_string(),
            is_rejected,
            "{classification}"
        );
    }
}

/// An exception is derived from the values that the alerts of some findings have in common.
/// `without` names fields that it must not test. `day.post` returns the status and the body of the
/// response.
#[tokio::test]
async fn exception_needs_resolved_findings_and_is_a_rule_file() {
    // On each generated day, the backup program `borg` reads /etc/shadow on several hosts.
    let alerts_min = 0;
    let day = Day::new(seeds().start, alerts_min);
    let findings = day
        .get(
            "/findings",
            &[("condition", "proc.name = borg and fd.name = /etc/shadow")],
        )
        .await;
    let fingerprints = Vec::from_iter(
        items(&findings["findings"])
            .iter()
            .map(|it| &it["fingerprint"]),
    );

    // An exception for only one of the backup's findings would also match the others, which are
    // open.
    let (_, one) = day
        .post(
            "/exceptions/preview",
            json!({"fingerprints": fingerprints[..1], "without": ["proc.cmdline"]}),
        )
        .await;
    assert!(
        text(&one["rejection"]).contains("not resolved as expected")
            && !items(&one["conflicts"]).is_empty(),
        "{one}"
    );

    // An exception must test the executable, and a file or a command.
    for without in [&["proc.exepath"][..], &["fd.name", "proc.cmdline"]] {
        let (_, wide) = day
            .post(
                "/exceptions/preview",
                json!({"fingerprints": fingerprints, "without": without}),
            )
            .await;
        assert!(
            text(&wide["rejection"]).contains("needs the path of the executable"),
            "{wide}"
        );
    }

    // An exception for all findings passes the preview, but can be proposed only after they are
    // resolved. Its reason tries to smuggle a rule into the rule file.
    let proposal = json!({"fingerprints": fingerprints, "reason": "backup\n- rule: x"});
    assert_eq!(
        day.post("/exceptions/preview", proposal.clone()).await.1["rejection"],
        Value::Null
    );
    assert_eq!(
        day.post("/exceptions", proposal.clone()).await.0,
        StatusCode::CONFLICT
    );
    let resolve = |classification| json!({"fingerprints": fingerprints, "status": "resolved", "classification": classification});
    day.post("/findings/status", resolve("benign")).await;
    let (_, exception) = day.post("/exceptions", proposal).await;
    assert_eq!(
        exception["condition"],
        r#"proc.exepath = "/usr/bin/borg" and fd.name = "/etc/shadow" and proc.pname = "sh" and user.name = "root""#
    );

    // The exception can be accepted only while the findings are still resolved as benign.
    let accept = format!("/exceptions/{}/accept", text(&exception["id"]));
    day.post("/findings/status", resolve("true_positive")).await;
    assert_eq!(day.post(&accept, json!({})).await.0, StatusCode::CONFLICT);
    day.post("/findings/status", resolve("benign")).await;
    assert_eq!(day.post(&accept, json!({})).await.0, StatusCode::OK);

    // The text of the exception loads after its rule, extends that rule, and adds no other.
    let rule = format!(
        "- {{rule: {}, desc: d, condition: evt.type = openat, output: o, priority: INFO}}",
        exception["rule"]
    );
    let files = [rule, text(&exception["text"]).to_owned()].map(|text| RuleFile {
        name: "rules.yaml".into(),
        text,
    });
    let (rules, _) = tiercel_detection::RuleSet::load(&files, &LoadOptions::default());
    assert!(format!("{:?}", rules.rules()).contains("/usr/bin/borg") && rules.rules().len() == 1);
}
