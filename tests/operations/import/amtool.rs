//! An imported Alertmanager configuration behaves like the original. Alertmanager's `amtool`
//! provides the expected results.

use std::collections::BTreeSet;
use std::process::Command;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _};
use serde_json::{Value, json};
use tiercel_tests::harness::{
    Cluster, ClusterSetup, Host, Pki, Scratch, WebhookReceiver, binary, run_with_timeout, wait_for,
};

use super::{TIMEOUT, expect_success};

const ROUTING_TREES: usize = 30;
const ALERTS_PER_TREE: usize = 8;
const RECEIVERS: [&str; 5] = ["a", "b", "c", "d", "e"];

const PRIORITY_TO_SEVERITY: [(&str, &str); 5] = [
    ("Emergency", "critical"),
    ("Critical", "critical"),
    ("Error", "warning"),
    ("Warning", "warning"),
    ("Notice", "information"),
];

/// Labels for random matchers. Some of their values occur in the test alerts, and some do not.
const LABELS: [(&str, &[&str]); 9] = [
    (
        "severity",
        &["critical", "warning", "information", "error", "Critical"],
    ),
    ("priority", &["Critical", "Error", "Notice", "critical"]),
    ("source", &["falco", "syscall"]),
    ("eventsource", &["syscall", "k8s_audit", "falco"]),
    ("alertname", &["Read file", "Shell", "shell"]),
    ("rule", &["Read file", "Shell", "Read"]),
    ("k8s_ns_name", &["shop", "kube-system", ""]),
    ("proc_name", &["sh", "a.b", "a,b", ""]),
    ("user_uid", &["0", "1000", ""]),
];

/// Returns a random Alertmanager route with up to `depth` levels of child routes.
fn random_route(rng: &mut StdRng, depth: usize) -> Value {
    let mut route = json!({"matchers": [], "continue": rng.random_bool(0.3)});

    // Add up to two matchers.
    for _ in 0..rng.random_range(0..=2) {
        let (name, values) = *LABELS.choose(rng).unwrap();
        let [value, other] = [(); 2].map(|()| *values.choose(rng).unwrap());
        let pattern = [
            format!("{value}|{other}"),
            format!("{value}.*"),
            ".+".to_owned(),
            format!("(?i){value}"),
        ];
        let pattern = pattern.choose(rng).unwrap().as_str();

        // Use the legacy `match` or `match_re` key, or one of the four `matchers` operators.
        match rng.random_range(0..6) {
            0 => route["match"][name] = value.into(),
            1 => route["match_re"][name] = pattern.into(),
            kind => {
                let (operator, value) = [
                    ("=", value),
                    ("!=", value),
                    ("=~", pattern),
                    ("!~", pattern),
                ][kind - 2];
                route["matchers"]
                    .as_array_mut()
                    .unwrap()
                    .push(format!("{name}{operator}\"{value}\"").into());
            }
        }
    }

    // Some routes inherit their receiver.
    if rng.random_bool(0.8) {
        route["receiver"] = (*RECEIVERS.choose(rng).unwrap()).into();
    }
    let children = if depth == 0 {
        0
    } else {
        rng.random_range(0..=3)
    };
    route["routes"] = (0..children)
        .map(|_| self::random_route(rng, depth - 1))
        .collect();
    route
}

/// Returns a random Falco alert and the labels that falcosidekick would give it.
fn random_alert(rng: &mut StdRng, hostname: &str) -> (Value, Vec<String>) {
    let (priority, severity) = *PRIORITY_TO_SEVERITY.choose(rng).unwrap();
    let rule = *["Read file", "Shell"].choose(rng).unwrap();
    let source = *["syscall", "k8s_audit"].choose(rng).unwrap();
    let fields = json!({
        "k8s.ns.name": ([Some("shop"), Some("kube-system"), None].choose(rng)),
        "proc.name": ([Some("sh"), Some("a.b"), Some("a,b"), None].choose(rng)),
        "user.uid": ([Some(0), Some(1000), None].choose(rng)),
    });
    let properties = json!({
        "severity": severity, "priority": priority, "source": "falco", "eventsource": source, "alertname": rule, "rule": rule,
        "hostname": hostname,
    });

    // Format the alert's properties and non-null fields as `NAME=VALUE` labels.
    let labels = properties
        .as_object()
        .into_iter()
        .chain(fields.as_object())
        .flatten()
        .filter(|(_, value)| !value.is_null());
    let labels = labels
        .map(|(name, value)| format!("{}={value}", name.replace('.', "_")))
        .collect();
    let alert = json!({
        "rule": rule, "priority": priority, "source": source, "hostname": hostname, "output": "x", "output_fields": fields,
    });
    (alert, labels)
}

/// Imports an Alertmanager configuration and starts an aggregator with the result. Returns the
/// cluster and the path to the Alertmanager configuration file.
fn import_and_start(scratch: &Scratch, config: &Value) -> (Cluster, std::path::PathBuf) {
    let file = scratch
        .write("alertmanager.yml", &config.to_string())
        .unwrap();
    let mut import = Command::new(binary("tiercelctl").unwrap());
    import
        .args([
            "config",
            "import",
            "alertmanager",
            "--output",
            "json",
            "--secrets-dir",
        ])
        .arg(scratch.path())
        .arg(&file);
    let [stdout, _] = expect_success(run_with_timeout(&mut import, TIMEOUT).unwrap());
    let settings = serde_json::from_str(&stdout).unwrap();

    let setup = ClusterSetup {
        members: 1,
        webhook_url: String::new(),
        rate_per_minute: 600,
    };
    let pki = Pki::create(&scratch.join("pki")).unwrap();
    (
        Cluster::start_on(&[Host::loopback()], scratch.path(), &pki, &setup, &settings).unwrap(),
        file,
    )
}

#[test]
fn random_routes_select_the_same_receivers() {
    if !tiercel_skip::has_program("amtool") {
        return;
    }
    let seed =
        std::env::var("TIERCEL_SEED").map_or_else(|_| rand::random(), |seed| seed.parse().unwrap());
    let rng = &mut StdRng::seed_from_u64(seed);

    // One configuration holds many random routing trees. An alert's hostname selects the tree.
    let trees = (0..ROUTING_TREES).map(|tree| {
        let depth = 2;
        let routes: Vec<_> = (0..4).map(|_| random_route(rng, depth)).collect();
        json!({"match": {"hostname": format!("tree-{tree}")}, "routes": routes})
    });
    let trees: Vec<_> = trees.collect();
    let receivers = RECEIVERS
        .map(|name| json!({"name": name, "webhook_configs": [{"url": "http://127.0.0.1:1"}]}));
    let scratch = Scratch::new("amtool").unwrap();
    let (cluster, file) = import_and_start(
        &scratch,
        &json!({"route": {"receiver": "a", "routes": trees}, "receivers": receivers}),
    );

    // For random alerts, the aggregator must select the same receivers as Alertmanager's `amtool`.
    let mut results = BTreeSet::new();
    for tree in (0..ROUTING_TREES).flat_map(|tree| [tree; ALERTS_PER_TREE]) {
        let (alert, labels) = random_alert(rng, &format!("tree-{tree}"));
        let mut amtool = Command::new("amtool");
        amtool
            .args(["config", "routes", "test", "--config.file"])
            .arg(&file)
            .args(labels);
        let [theirs, _] = expect_success(run_with_timeout(&mut amtool, TIMEOUT).unwrap());
        let ours = cluster.post(0, "/api/v1/routes/test", &alert).unwrap();
        let ours = ours["routes"]
            .as_array()
            .unwrap()
            .iter()
            .map(|route| route["receiver"].as_str().unwrap());
        let theirs: BTreeSet<_> = theirs.trim().split(',').collect();
        assert_eq!(
            ours.collect::<BTreeSet<_>>(),
            theirs,
            "TIERCEL_SEED={seed}\n{alert}\n{:#}",
            trees[tree]
        );
        results.insert(format!("{theirs:?}"));
    }

    // If there are more distinct results than receivers, at least one alert matched multiple
    // receivers.
    assert!(
        results.len() > RECEIVERS.len(),
        "the trees are trivial: {results:?}"
    );
}

/// An Alertmanager notification template must render the same text after it's imported. The text is
/// arbitrary; the template just exercises many Go template features.
#[test]
fn imported_template_renders_the_same_text() {
    if !tiercel_skip::has_program("amtool") {
        return;
    }
    let template = r#"[{{ .Status | toUpper }}{{ if eq .Status "firing" }}:{{ .Alerts.Firing | len }}{{ end }}] {{ .Receiver }}
{{ .GroupLabels.alertname }} in {{ .CommonLabels.k8s_ns_name | title }} on {{ or .CommonLabels.hostname "several" }}
{{- /* the alerts */}}
{{ range .Alerts -}}
  {{ if eq .Labels.severity "critical" "page" }}!{{ else if ne .Labels.proc_name "" }}?{{ else }}.{{ end }} {{ .Annotations.description }}
  {{- if and (index .Labels "user_uid") (not .Labels.fd_name) }} by {{ .Labels.user_uid }}{{ end }} ({{ .Labels.source }}, {{ toLower .Labels.priority }})
{{ end }}{{ if gt (len .Alerts.Resolved) 0 }}resolved{{ end }}{{ .CommonAnnotations.summary }}"#;

    // The aggregator renders the imported template for two alerts, and sends the text to Slack.
    let scratch = Scratch::new("templates").unwrap();
    let slack = WebhookReceiver::start().unwrap();
    scratch.write("chat-slack-api-url", &slack.url()).unwrap();
    let route = json!({"receiver": "chat", "group_by": ["alertname"], "group_wait": "5s"});
    let receivers =
        json!([{"name": "chat", "slack_configs": [{"api_url": slack.url(), "text": template}]}]);
    let (cluster, _) = import_and_start(&scratch, &json!({"route": route, "receivers": receivers}));

    // Post the two alerts, and build their equivalents in Alertmanager's format for `amtool`.
    let mut alerts = Vec::new();
    for (host, priority, severity, program) in [
        ("a", "Critical", "critical", "sh"),
        ("b", "Warning", "warning", "cat"),
    ] {
        let fields = json!({"k8s.ns.name": "shop", "proc.name": program, "user.uid": 0});
        let alert = json!({"rule": "Shell", "priority": priority, "hostname": host, "output": program, "output_fields": fields});
        assert_eq!(cluster.post_alert(0, &alert).unwrap(), 200);
        let labels = json!({"severity": severity, "priority": priority, "source": "falco", "proc_name": program, "user_uid": "0"});
        alerts.push(
            json!({"status": "firing", "labels": labels, "annotations": {"description": program}}),
        );
    }

    // Alertmanager's `amtool` must render the same text.
    let data = json!({
        "status": "firing", "receiver": "chat", "alerts": alerts, "groupLabels": {"alertname": "Shell"},
        "commonLabels": {"k8s_ns_name": "shop"}, "commonAnnotations": {"summary": "Shell"},
    });
    let data = scratch.write("data.json", &data.to_string()).unwrap();
    let mut amtool = Command::new("amtool");
    amtool.args([
        "template",
        "render",
        "--template.glob=/dev/null",
        "--template.text",
        template,
        "--template.data",
    ]);
    let [theirs, _] = expect_success(run_with_timeout(amtool.arg(data), TIMEOUT).unwrap());
    let message = wait_for("the message", TIMEOUT, || slack.deliveries().pop()).unwrap();
    assert_eq!(
        message.body["attachments"][0]["blocks"][0]["elements"][0]["text"],
        theirs
    );
}
