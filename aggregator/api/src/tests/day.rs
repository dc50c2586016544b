//! End-to-end tests with a generated day of alerts, from routing to the API responses. Seeds are
//! random, and are printed on failure.

use std::collections::{BTreeMap, BTreeSet};

use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use tiercel_detection::search::SearchCondition;
use tiercel_loadtest::day::{DayAlert, generate};
use tiercel_state::{Content, NotificationEvent, Sender, SenderKind, UnixMillis, rfc3339};

use super::scenario::{Scenario, alert, each, items, text};
use super::*;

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

/// Generates a day with at least `count` alerts. Returns a server that has processed each alert at
/// the time of that alert, and the list of the generated alerts.
fn generated_day(seed: u64, count: usize) -> (Scenario, Vec<DayAlert>) {
    let alerts = generate(seed, count, NOW.0);
    let mut day = Scenario::new();
    day.seed = seed;

    for (number, day_alert) in (1_usize..).zip(&alerts) {
        let sender = Sender {
            kind: if day_alert.is_from_falco {
                SenderKind::HttpInput
            } else {
                SenderKind::Agent
            },
            name: day_alert.alert.hostname.clone(),
        };
        day.admit(&sender, std::slice::from_ref(&day_alert.alert));

        // Small blocks let a search stop early, because a search always reads a whole block.
        if number.is_multiple_of(400) {
            day.flush();
        }
    }

    day.run_timers(NOW);
    day.flush();
    (day, alerts)
}

/// Returns the first incident of each of the first three incident groups.
async fn first_incidents(day: &Scenario) -> Vec<Value> {
    let queue = day.get("/queue", &[]).await;
    let groups = &items(&queue["groups"])[..3];
    groups
        .iter()
        .map(|group| group["incidents"][0].clone())
        .collect()
}

/// The part of an attack that has one origin.
struct AttackOrigin {
    attack: usize,
    /// The field `origin.kind` of its alerts. Alerts of Falco have none.
    kind: Option<&'static str>,
    /// The beginning of the entry point of its incident.
    entry_point: &'static str,
    /// One message is sent at once for the first alert and for each rise in priority. All other
    /// alerts share one reply.
    messages_max: usize,
}

/// All origins of the four attacks. Only the first three have a critical alert.
const ATTACK_ORIGINS: [AttackOrigin; 6] = [
    AttackOrigin {
        attack: 0,
        kind: Some("service"),
        entry_point: "apache2, CGI program lookup, as www-data",
        messages_max: 2,
    },
    AttackOrigin {
        attack: 1,
        kind: Some("login"),
        entry_point: "login of alice from 198.51.100.30, as root",
        messages_max: 4,
    },
    AttackOrigin {
        attack: 2,
        kind: None,
        entry_point: "sh, as app, in pod checkout-",
        messages_max: 3,
    },
    AttackOrigin {
        attack: 0,
        kind: Some("login"),
        entry_point: "login of deploy from 10.77.0.11, as root",
        messages_max: 3,
    },
    AttackOrigin {
        attack: 0,
        kind: Some("job"),
        entry_point: "scheduled job of www-data: curl ",
        messages_max: 2,
    },
    AttackOrigin {
        attack: 3,
        kind: Some("login"),
        entry_point: "login of deploy from 198.51.100.40, as root",
        messages_max: 2,
    },
];

impl AttackOrigin {
    /// Returns the outputs of the alerts with this origin, in their order.
    fn outputs<'a>(&self, alerts: &'a [DayAlert]) -> Vec<&'a str> {
        alerts
            .iter()
            .filter(|it| it.attack == Some(self.attack))
            .filter(|it| it.alert.text("origin.kind") == self.kind)
            .map(|it| &*it.alert.output)
            .collect()
    }
}

/// Generates a day of harmless alerts with four attacks among them.
#[tokio::test]
async fn critical_attacks_are_the_first_groups_and_each_origin_is_one_story_with_few_messages() {
    for seed in seeds() {
        let alerts_min = 20_000;
        let (day, alerts) = generated_day(seed, alerts_min);
        let queue = day.get("/queue", &[]).await;
        let groups = items(&queue["groups"]);
        let mut reports = Vec::new();
        for group in groups {
            reports.push(day.details(&group["incidents"][0]).await);
        }

        // Each origin of an attack has a group of its own, which is recognised by its entry point.
        let mut positions = Vec::new();
        let mut alerts_checked = 0;
        for origin in &ATTACK_ORIGINS {
            let context = format!("seed {seed}, {}", origin.entry_point);
            let position = reports
                .iter()
                .position(|it| text(&it["entry_point"]).starts_with(origin.entry_point))
                .unwrap_or_else(|| panic!("{context}: there is no such group in {groups:#?}"));
            assert_eq!(groups[position]["total"], 1, "{context}");

            let outputs = origin.outputs(&alerts);
            check_story(&day, &reports[position], &outputs, &context).await;
            let messages = count_messages(&day, &outputs);
            assert!(
                (1..=origin.messages_max).contains(&messages),
                "{context}: {messages} messages"
            );

            positions.push(position);
            alerts_checked += outputs.len();
        }
        let of_attacks = alerts.iter().filter(|it| it.attack.is_some());
        assert_eq!(alerts_checked, of_attacks.count(), "seed {seed}");

        // The origins with a critical alert are the first three groups. The others can be below
        // harmless work that raises errors or critical alerts, but not below harmless warnings.
        assert!(
            positions[..3].iter().all(|position| *position < 3),
            "seed {seed}: {positions:?}"
        );
        let first_harmless_warning = (0..groups.len())
            .find(|it| groups[*it]["priority"] == "Warning" && !positions.contains(it))
            .unwrap();
        assert!(
            positions.iter().all(|it| *it < first_harmless_warning),
            "seed {seed}: {positions:?}, {first_harmless_warning}"
        );

        // The queue counts all open incidents. The day also has a backup that cron has started on
        // 24 hosts. Each run is an incident, but they must share a single group.
        let open = day.get("/incidents", &[("status", "open")]).await;
        assert_eq!(queue["open"]["incidents"], open["total"], "seed {seed}");
        let backups = groups
            .iter()
            .filter(|group| text(&group["name"]).ends_with("/usr/local/sbin/backup-etc"));
        assert!(
            matches!(&*Vec::from_iter(backups), [group] if group["total"] == 24),
            "seed {seed}"
        );
    }
}

/// Checks that the incident of a report has exactly the alerts with these outputs, and that its
/// timeline shows them in their order.
async fn check_story(day: &Scenario, report: &Value, outputs: &[&str], context: &str) {
    let condition = format!("incident = {}", text(&report["incident"]["id"]));
    let alerts = day
        .list_alerts(&[("condition", &condition), ("oldest_first", "true")])
        .await;
    assert_eq!(each(&alerts, "/output"), json!(outputs), "{context}");

    // The timeline has one entry for each finding, which counts the alerts that repeat it.
    let mut findings: Vec<(&Value, u64)> = Vec::new();
    for fingerprint in alerts.iter().map(|it| &it["fingerprint"]) {
        match findings.iter_mut().find(|(it, _)| *it == fingerprint) {
            Some((_, count)) => *count += 1,
            None => findings.push((fingerprint, 1)),
        }
    }
    let shown = items(&report["timeline"])
        .iter()
        .map(|it| (&it["alert"]["fingerprint"], it["alerts"].as_u64().unwrap()));
    assert_eq!(Vec::from_iter(shown), findings, "{context}");
}

/// Returns how many notifications mention an alert with one of these outputs. A notification is
/// about one finding, or about a group with an example for each of its parts.
fn count_messages(day: &Scenario, outputs: &[&str]) -> usize {
    let is_meant = |it: &tiercel_state::Finding| outputs.contains(&&*it.alert.output);
    let messages = day.notifications.iter().filter(|it| match &it.content {
        Content::Finding(finding) => it.event == NotificationEvent::Alert && is_meant(finding),
        Content::Group(group) => group
            .spreads
            .iter()
            .filter_map(|spread| spread.example.as_ref())
            .any(is_meant),
        Content::RateLimitSummary(_) => false,
    });
    messages.count()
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
        let (mut day, generated) = generated_day(seed, alerts_min);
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
                    generated.choose(random).unwrap().alert.time.0 / 1_000_000,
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
            check_findings(&day, &search, &alerts, &context).await;
            check_incidents(&day, &search, &alerts, &context).await;
            check_charts(&day, &search, &alerts, &context).await;
            check_incident(&day, random, &context).await;
        }
    }
}

/// Checks the numbers of findings against `alerts`, which is what the same
/// search lists, newest first.
async fn check_findings(day: &Scenario, search: &[(&str, &str)], alerts: &[Value], context: &str) {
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
            newest["received_at"],
            oldest["received_at"]
        ]);
        let shown = json!([
            finding["alerts"],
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
}

/// Checks the list of incidents and the queue against `alerts`, which is what the same search
/// lists. A search selects incidents, and each of them counts all of its alerts in the scope.
async fn check_incidents(day: &Scenario, search: &[(&str, &str)], alerts: &[Value], context: &str) {
    let in_scope = day.list_alerts(&[]).await;
    let count =
        |alerts: &[Value], id: &Value| alerts.iter().filter(|it| it["incident"] == *id).count();

    let incidents = day.incidents(search).await;
    for incident in &incidents {
        assert_eq!(
            incident["alerts"],
            count(&in_scope, &incident["id"]),
            "{context}"
        );
    }

    // Each incident with a matching warning is listed. With a condition, no incident without a
    // matching alert is.
    let ids = each(&incidents, "/id");
    let is_minor =
        |alert: &Value| ["Notice", "Informational", "Debug"].contains(&text(&alert["priority"]));
    for warning in alerts.iter().filter(|alert| !is_minor(alert)) {
        assert!(items(&ids).contains(&warning["incident"]), "{context}");
    }
    let (_, condition) = search[0];
    if !condition.is_empty() {
        assert!(
            items(&ids).iter().all(|id| count(alerts, id) > 0),
            "{context}"
        );
    }

    // All incidents are open, so the queue has the same ones.
    let queue = day.get("/queue", search).await;
    assert_eq!(queue["open"]["incidents"], incidents.len(), "{context}");
    for group in items(&queue["groups"]) {
        let listed = items(&group["incidents"])
            .iter()
            .map(|it| count(&in_scope, &it["id"]));
        assert_eq!(group["alerts"], listed.sum::<usize>(), "{context}");
    }
}

/// Checks the histogram and the facets against the alerts that searches list. `search` has the
/// parameters `condition`, `since` and `until`, in this order, and `alerts` is its result.
async fn check_charts(day: &Scenario, search: &[(&str, &str)], alerts: &[Value], context: &str) {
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
async fn check_incident(day: &Scenario, random: &mut StdRng, context: &str) {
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
    let in_pod = |(rule, pod, file, seconds_ago): (&str, &str, &str, u64)| {
        let fields = json!({namespace_field: "shop", pod_field: pod, "fd.name": file, "fs.path.written": file});
        alert(seconds_ago, "node-1", "Warning", rule, &fields)
    };

    // Each alert has a rule, a pod, a file and an age in seconds. The pods `cart-0` and
    // `cart-1` belong to the workload `cart`, whose incident is listed first. The workload `db` has
    // used the file `/x` before.
    let alerts = [
        ("a", "db-0", "/x", 3),
        ("a", "cart-0", "/x", 2),
        ("b", "cart-1", "/y", 1),
    ];
    let mut day = Scenario::new();
    day.post_from_falco(&alerts.map(in_pod));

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
    // Even the smallest generated day has three attacks with a critical alert, which are the first
    // three incidents of the queue. Only one of them is in the namespace `shop`. An admin reads
    // their IDs, and all later requests come from an analyst whose scope is that namespace.
    let alerts_min = 0;
    let (mut day, _) = generated_day(seeds().start, alerts_min);
    let incidents = first_incidents(&day).await;
    day.use_scope("k8s.ns.name = shop");

    // For each of the three incidents, all routes agree on whether the user can find it.
    let mut visible = 0;
    for incident in incidents {
        let id = text(&incident["id"]);
        let (read_status, _) =
            answer(day.request(Method::GET, &format!("/incidents/{id}"), &[])).await;
        let acknowledge = json!({"action": "acknowledge"});
        let (write_status, _) = day
            .try_decide(std::slice::from_ref(&incident), acknowledge)
            .await;
        let (proposal_status, _) = day
            .post("/incidents/silence-proposal", json!({"incidents": [id]}))
            .await;
        assert_eq!(proposal_status, read_status);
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
            queue["open"]["groups"],
            queue["acknowledged"]["groups"]
        ]),
        json!([1, 0, 1])
    );
    assert_eq!(queue["groups"][0]["name"], "shop/checkout");
}
