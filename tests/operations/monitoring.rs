//! Tests for the Prometheus alerts and Grafana dashboards. Every alert must fire in its test case,
//! and every query must return data.

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use regex::Regex;
use serde_json::{Value, json};
use tiercel_tests::harness::{
    Agent, AgentSetup, Cluster, ClusterSetup, Daemon, Host, Pki, Scratch, WebhookReceiver,
    builtin_rules_dir, free_address, get, metric_sum, missing_kernel_support, run_with_timeout,
    skip, wait_for,
};
use tiercel_tls::Role;

const PROMTOOL_TIMEOUT: Duration = Duration::from_secs(60);
const METRICS_TIMEOUT: Duration = Duration::from_secs(30);
const QUERIES_TIMEOUT: Duration = Duration::from_secs(120);

fn prometheus_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/prometheus")
}

/// Returns two sets of metrics whose names match `pattern`: all that the alerting rules use, and
/// only those that the rules pass to `increase`.
fn used_metrics(pattern: &str) -> [BTreeSet<String>; 2] {
    let rules = fs::read_to_string(prometheus_dir().join("tiercel-rules.yaml")).unwrap();
    let expression_end = Regex::new("labels:|record:").unwrap();
    let expressions: String = rules
        .split("expr:")
        .skip(1)
        .map(|rule| expression_end.split(rule).next().unwrap())
        .collect();
    let names = |pattern: String| -> BTreeSet<String> {
        let regex = Regex::new(&pattern).unwrap();
        let names: BTreeSet<_> = regex
            .captures_iter(&expressions)
            .map(|captures| captures[1].to_owned())
            .collect();
        assert!(!names.is_empty(), "{regex}");
        names
    };
    [
        names(format!(r"\b({pattern})\b")),
        names(format!(r"\bincrease\(({pattern})\b")),
    ]
}

/// Returns the referenced metrics that a `/metrics` page doesn't declare. A metric used with
/// `increase` also counts as missing if it has no initial sample.
fn missing_metrics(
    page: &str,
    [referenced, used_with_increase]: &[BTreeSet<String>; 2],
) -> Vec<String> {
    let is_declared = |name: &&String| {
        let family = name.strip_suffix("_bucket").unwrap_or(name);
        page.contains(&format!("# TYPE {family} "))
    };
    let has_sample = |name: &&String| {
        page.lines()
            .any(|line| line.split(['{', ' ']).next() == Some(name))
    };
    let undeclared = referenced.iter().filter(|name| !is_declared(name));
    undeclared
        .chain(used_with_increase.iter().filter(|name| !has_sample(name)))
        .cloned()
        .collect()
}

/// Every Prometheus alert in `deploy/prometheus` needs a passing test case, a section in
/// `docs/reference/alerts.md`, and a link to that section.
#[test]
fn every_alert_has_a_test_case_and_a_runbook() {
    let mut promtool = Command::new("promtool");
    promtool
        .args(["test", "rules"])
        .arg(prometheus_dir().join("tiercel-rules.test.yaml"));
    let output = run_with_timeout(&mut promtool, PROMTOOL_TIMEOUT).unwrap();
    let text = [output.stdout, output.stderr]
        .map(|text| String::from_utf8_lossy(&text).into_owned())
        .concat();
    assert!(output.status.success(), "{text}");

    let tests = fs::read_to_string(prometheus_dir().join("tiercel-rules.test.yaml")).unwrap();
    let rules = fs::read_to_string(prometheus_dir().join("tiercel-rules.yaml")).unwrap();
    let alerts: Vec<&str> = rules
        .lines()
        .filter_map(|line| line.trim().strip_prefix("- alert: "))
        .collect();
    let runbooks =
        fs::read_to_string(prometheus_dir().join("../../docs/reference/alerts.md")).unwrap();
    assert!(!alerts.is_empty());
    for alert in alerts {
        assert!(
            tests.contains(&format!("alertname=\"{alert}\"")),
            "no test case for {alert}"
        );
        assert!(
            runbooks.contains(&format!("\n## {alert}\n")),
            "no runbook for {alert}"
        );
        assert!(
            rules.contains(&format!(
                "runbook_url: docs/reference/alerts.md#{}\n",
                alert.to_lowercase()
            )),
            "no link for {alert}"
        );
    }
}

/// Metrics and labels required by Grafana dashboard 11914 and the Falco and falcosidekick
/// dashboards.
const THIRD_PARTY_DASHBOARD_METRICS: [(&str, &[&str]); 16] = [
    ("falco_events", &["rule", "k8s_ns_name", "k8s_pod_name"]),
    ("falcosecurity_falco_cpu_usage_ratio", &["namespace", "pod"]),
    ("falcosecurity_falco_memory_rss_bytes", &["pod"]),
    ("falcosecurity_falco_memory_vsz_bytes", &["pod"]),
    ("falcosecurity_falco_n_evts_total", &["pod"]),
    (
        "falcosecurity_falco_outputs_queue_num_drops_total",
        &["pod"],
    ),
    (
        "falcosecurity_falco_rules_matches_total",
        &["rule_name", "source", "priority", "namespace", "pod"],
    ),
    ("falcosecurity_falco_version_info", &["version", "pod"]),
    (
        "falcosecurity_falcosidekick_falco_events_total",
        &["rule", "source", "priority", "namespace", "pod"],
    ),
    (
        "falcosecurity_falcosidekick_outputs_total",
        &["destination", "status"],
    ),
    (
        "falcosecurity_scap_engine_name_info",
        &["engine_name", "pod"],
    ),
    ("falcosecurity_scap_n_drops_cpu_total", &["pod"]),
    (
        "falcosecurity_scap_n_drops_full_threadtable_total",
        &["pod"],
    ),
    ("falcosecurity_scap_n_drops_scratch_map_total", &["pod"]),
    ("falcosecurity_scap_n_drops_total", &["pod"]),
    ("falcosecurity_scap_n_evts_total", &["pod"]),
];

/// Returns the Prometheus queries that must have data for all dashboards to work.
fn dashboard_queries() -> Vec<String> {
    // Start with the queries for the third-party dashboards.
    let mut queries = vec!["rate(falco_events[5m]) > 0".to_owned()];
    for (metric, labels) in THIRD_PARTY_DASHBOARD_METRICS {
        queries.extend(
            labels
                .iter()
                .map(|label| format!("{metric}{{{label}!=\"\"}}")),
        );
    }
    for dir in ["enter", "exit"] {
        for drop in [
            "clone_fork",
            "connect",
            "dir_file",
            "execve",
            "open",
            "other_interest",
        ] {
            queries.push(format!(
                "falcosecurity_scap_n_drops_buffer_total{{dir=\"{dir}\", drop=\"{drop}\"}}"
            ));
        }
    }

    // Our own dashboards have queries in their panels and variables. `label_values(metric, label)`
    // exists only in Grafana, so replace it with a query for series that have the label.
    let label_values = Regex::new(r"^label_values\((\w+), (\w+)\)$").unwrap();
    for file in fs::read_dir(prometheus_dir().join("../helm/tiercel/dashboards")).unwrap() {
        let dashboard: Value =
            serde_json::from_slice(&fs::read(file.unwrap().path()).unwrap()).unwrap();
        let panels = dashboard["panels"].as_array().unwrap().iter();
        let targets = panels
            .filter_map(|panel| panel["targets"].as_array())
            .flatten();
        queries.extend(targets.map(|target| target["expr"].as_str().unwrap().to_owned()));
        let variables = dashboard["templating"]["list"].as_array().unwrap().iter();
        let variables =
            variables.filter_map(|variable| label_values.captures(variable["query"].as_str()?));
        queries.extend(
            variables.map(|captures| format!("{}{{{}!=\"\"}}", &captures[1], &captures[2])),
        );
    }

    // Replace Grafana's interval variables with fixed durations, and other variables with a
    // wildcard.
    let variable = Regex::new(r"\$\w+").unwrap();
    let intervals = [
        ("$__rate_interval", "20s"),
        ("$__interval", "20s"),
        ("$__range", "1m"),
    ];
    let substitute_variables = |query: String| {
        let query = intervals
            .iter()
            .fold(query, |query, (name, value)| query.replace(name, value));
        variable.replace_all(&query, ".*").into_owned()
    };
    queries.into_iter().map(substitute_variables).collect()
}

fn has_data(prometheus: SocketAddr, query: &str) -> bool {
    let encoded: String = query.bytes().map(|byte| format!("%{byte:02X}")).collect();
    match get(prometheus, &format!("/api/v1/query?query={encoded}")) {
        Ok((200, body)) => {
            let response: Value = serde_json::from_str(&body).unwrap();
            response["data"]["result"]
                .as_array()
                .is_some_and(|series| !series.is_empty())
        }
        Ok((400, body)) => panic!("{query}: {body}"),
        // Prometheus is starting.
        Ok(_) | Err(_) => false,
    }
}

/// Starts a cluster with five receivers: one works, one rejects notifications, one is unreachable,
/// one hangs, and one is an archive.
fn start_cluster(
    scratch: &Scratch,
    pki: &Pki,
    webhook: &WebhookReceiver,
    [prometheus, hanging_server]: [SocketAddr; 2],
) -> Cluster {
    let setup = ClusterSetup {
        members: 3,
        webhook_url: webhook.url(),
        rate_per_minute: 600,
    };
    let settings = json!({
        "backup": { "interval": "1h", "directory": scratch.path(), "keep": 1 },
        "route": { "receiver": "working", "routes": [
            { "matchers": ["priority = critical"], "receiver": "rejecting", "continue": true },
            { "matchers": ["priority = critical"], "receiver": "hanging" },
            { "matchers": ["priority = error"], "receiver": "unreachable" },
        ]},
        "receivers": [
            { "name": "working", "webhook": { "url": webhook.url() } },
            // Prometheus responds with status 400, because the request contains no query.
            { "name": "rejecting", "webhook": { "url": format!("http://{prometheus}/api/v1/query") } },
            // Requests to this receiver time out, so their outcome is unknown. With `at_most_once`,
            // the notifications are marked as failed instead of being retried.
            { "name": "hanging", "delivery": "at_most_once", "webhook": { "url": format!("http://{hanging_server}/"), "timeout": "1s" } },
            { "name": "unreachable", "webhook": { "url": "http://127.0.0.1:9/" } },
            { "name": "archive", "mode": "archive", "file": { "path": scratch.join("archive.jsonl") } },
        ],
    });
    let hosts = [Host::loopback(), Host::loopback(), Host::loopback()];
    Cluster::start_on(&hosts, &scratch.join("cluster"), pki, &setup, &settings).unwrap()
}

/// Starts a Prometheus server that scrapes the cluster and the agent every second and evaluates our
/// alerting rules. Targets get the labels that they would have in Kubernetes.
fn start_prometheus(
    scratch: &Scratch,
    listen: SocketAddr,
    cluster: &Cluster,
    agent: &Agent,
) -> Daemon {
    let job = |name: &str, targets: Vec<SocketAddr>| {
        let labels = json!({ "namespace": "tiercel", "pod": name });
        json!({ "job_name": name, "static_configs": [{ "targets": targets, "labels": labels }] })
    };
    let config = json!({
        "global": { "scrape_interval": "1s", "evaluation_interval": "1s" },
        "rule_files": [prometheus_dir().join("tiercel-rules.yaml")],
        "scrape_configs": [job("aggregator", cluster.http_input_addresses()), job("agent", vec![agent.status_address()])],
    });
    let config = scratch
        .write("prometheus.yaml", &config.to_string())
        .unwrap();
    let arguments = [
        format!("--config.file={}", config.display()),
        format!(
            "--storage.tsdb.path={}",
            scratch.join("prometheus").display()
        ),
        format!("--web.listen-address={listen}"),
    ];
    let arguments = arguments.each_ref().map(String::as_str);
    Daemon::start(
        "prometheus",
        Path::new("prometheus"),
        &arguments,
        scratch.path(),
    )
    .unwrap()
}

/// Triggers an agent alert, alerts for each receiver, and a rejected connection.
fn trigger_alerts(cluster: &Cluster, number: usize) {
    run_with_timeout(Command::new("cat").arg("/etc/shadow"), METRICS_TIMEOUT).unwrap();
    for priority in ["Critical", "Error", "Notice"] {
        let fields = json!({ "k8s.ns.name": "shop", "k8s.pod.name": "payment-1" });
        let alert = json!({
            // Use a new rule name each time, because a rule's first alert triggers a notification
            // immediately.
            "rule": format!("Rule {number}"), "priority": priority, "source": "syscall", "hostname": "node-1",
            "output": "Something happened", "output_fields": fields, "time": jiff::Timestamp::now().to_string(),
        });
        assert_eq!(cluster.post_alert(0, &alert).unwrap(), 200);
    }
    // The aggregator rejects this connection, because it does not use TLS.
    drop(get(cluster.ingest_addresses()[0], "/"));
}

#[test]
fn alerts_and_dashboards_find_their_metrics() {
    const TEST: &str = "alerts_and_dashboards_find_their_metrics";
    let scratch = Scratch::new("monitoring").unwrap();
    let pki = Pki::create(&scratch.join("pki")).unwrap();
    let webhook = WebhookReceiver::start().unwrap();

    // The receivers fail in different ways so that the failure metrics have data.
    let prometheus = free_address().unwrap();
    let hanging_server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let cluster = start_cluster(
        &scratch,
        &pki,
        &webhook,
        [prometheus, hanging_server.local_addr().unwrap()],
    );

    // The aggregator and the agent must export every metric that our alerting rules use.
    let page = cluster.metrics(0).unwrap();
    assert_eq!(
        missing_metrics(&page, &used_metrics(r"tiercel_aggregator_\w+")),
        [""; 0],
        "{page}"
    );

    // Check that the metrics recorder is installed before Raft starts. Otherwise, the Raft metrics
    // would stay empty.
    for metric in [
        "tiercel_aggregator_raft_leader_changes_total",
        "tiercel_aggregator_raft_log_fsync_duration_seconds_count",
    ] {
        wait_for(metric, METRICS_TIMEOUT, || {
            (metric_sum(&cluster.metrics(0).unwrap(), metric) > 0).then_some(())
        })
        .unwrap();
    }
    assert!(page.contains(r#"fsync_duration_seconds_bucket{le="0.0005"}"#));

    if let Some(reason) = missing_kernel_support() {
        return skip(TEST, &reason);
    }
    let uplink = Some((
        cluster.ingest_addresses(),
        pki.issue(Role::Agent, "web-1").unwrap(),
    ));
    let scope = json!({ "process_tree": std::process::id() });
    let agent = Agent::start(
        &scratch.join("agent"),
        &AgentSetup {
            rules: vec![builtin_rules_dir()],
            scope,
            uplink,
        },
    )
    .unwrap();
    let used = used_metrics(r"tiercel_agent_\w+");
    // Wait, because some metrics only appear after their first periodic update.
    wait_for("the agent's metrics", METRICS_TIMEOUT, || {
        missing_metrics(&agent.metrics().unwrap(), &used)
            .is_empty()
            .then_some(())
    })
    .unwrap_or_else(|error| {
        panic!(
            "{error}: {:?}",
            missing_metrics(&agent.metrics().unwrap(), &used)
        )
    });

    // Trigger alerts until a real Prometheus server has data for every dashboard query.
    let _prometheus = start_prometheus(&scratch, prometheus, &cluster, &agent);
    let mut without_data = dashboard_queries();
    let mut numbers = 0..;
    let result = wait_for("data for all dashboards", QUERIES_TIMEOUT, || {
        trigger_alerts(&cluster, numbers.next().unwrap());
        without_data.retain(|query| !has_data(prometheus, query));
        without_data.is_empty().then_some(())
    });
    result.unwrap_or_else(|error| panic!("{error}:\n{}", without_data.join("\n")));
}

/// All members count the same alerts, and dashboards sum over all targets, so only one scraped
/// member may export the Falco-compatible event counters. A single alert must always sum to 1.
#[test]
fn only_one_scraped_member_exports_event_counters() {
    let scratch = Scratch::new("one-exporter").unwrap();
    let pki = Pki::create(&scratch.join("pki")).unwrap();
    let webhook = WebhookReceiver::start().unwrap();
    let setup = ClusterSetup {
        members: 3,
        webhook_url: webhook.url(),
        rate_per_minute: 600,
    };
    let mut cluster = Cluster::start(scratch.path(), &pki, &setup).unwrap();
    let alert = json!({"rule": "R", "priority": "Notice", "output": "o", "time": jiff::Timestamp::now().to_string()});
    assert_eq!(cluster.post_alert(0, &alert).unwrap(), 200);
    for member in 0..3 {
        wait_for("the history", METRICS_TIMEOUT, || {
            cluster.history(member).ok()?.pop()
        })
        .unwrap();
    }

    // Scrapes `members` in order, and returns each event counter's sum across them.
    let sum = |cluster: &Cluster, members: &[usize]| {
        let pages: String = members
            .iter()
            .map(|member| cluster.metrics(*member).unwrap())
            .collect();
        [
            "falco_events",
            "falcosecurity_falcosidekick_falco_events_total",
        ]
        .map(|name| metric_sum(&pages, name))
    };

    // The first member to be scraped, a follower, becomes the exporter. It remains the only
    // exporter when the others are scraped too.
    let leader = cluster.leader().unwrap();
    let [first, second] = [1, 2].map(|step| (leader + step) % 3);
    for members in [&[first][..], &[second, first], &[leader, second, first]] {
        assert_eq!(sum(&cluster, members), [1, 1], "{members:?}");
    }

    // Behind a load balancer, all members are scraped at one address and count as one target, so
    // each member must export the counters. The `Host` header makes the leader see the same address
    // as `first`.
    let mut curl = Command::new("curl");
    curl.args([
        "-s",
        "--noproxy",
        "*",
        "-H",
        &format!("Host: {}", cluster.http_input_addresses()[first]),
    ]);
    let page = run_with_timeout(
        curl.arg(format!(
            "{}/metrics",
            cluster.http_input_addresses()[leader]
        )),
        METRICS_TIMEOUT,
    );
    assert_eq!(
        metric_sum(
            &String::from_utf8(page.unwrap().stdout).unwrap(),
            "falco_events"
        ),
        1
    );

    // The sum remains correct when members fail.
    cluster.member_mut(leader).kill().unwrap();
    assert_eq!(
        sum(&cluster, &[second, first]),
        [1, 1],
        "during the election"
    );
    cluster.member_mut(leader).restart().unwrap();
    cluster.wait_until_ready(leader, METRICS_TIMEOUT).unwrap();
    assert_eq!(
        sum(&cluster, &[leader, second, first]),
        [1, 1],
        "after the election"
    );
    cluster.member_mut(first).kill().unwrap();
    assert_eq!(
        sum(&cluster, &[leader, second]),
        [1, 1],
        "after the exporter was killed"
    );
}
