//! An imported Alertmanager configuration behaves like the original, according to `amtool`.

use std::collections::BTreeSet;
use std::process::Command;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _};
use serde_json::{Value, json};
use tiercel_tests::harness::{
    Cluster, ClusterSetup, Host, Pki, Scratch, WebhookReceiver, binary, run_bounded, wait_for,
};

use super::{LIMIT, stdout_and_stderr};

const TREES: usize = 30;
const ALERTS_PER_TREE: usize = 8;
const RECEIVERS: [&str; 5] = ["a", "b", "c", "d", "e"];

const PRIORITIES: [(&str, &str); 5] = [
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

/// Returns a random route of Alertmanager, with up to `depth` levels of routes below it.
fn route(random: &mut StdRng, depth: usize) -> Value {
    let mut route = json!({"matchers": [], "continue": random.random_bool(0.3)});

    // Add up to two matchers. `LABELS` has names of labels, each with some possible values.
    for _ in 0..random.random_range(0..=2) {
        let (name, values) = *LABELS.choose(random).unwrap();
        let [value, other] = [(); 2].map(|()| *values.choose(random).unwrap());
        let pattern = [
            format!("{value}|{other}"),
            format!("{value}.*"),
            ".+".to_owned(),
            format!("(?i){value}"),
        ];
        let pattern = pattern.choose(random).unwrap().as_str();

        // Use the old keys `match` and `match_re`, or one of the four operators of `matchers`.
        match random.random_range(0..6) {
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
    if random.random_bool(0.8) {
        route["receiver"] = (*RECEIVERS.choose(random).unwrap()).into();
    }
    let children = if depth == 0 {
        0
    } else {
        random.random_range(0..=3)
    };
    route["routes"] = (0..children)
        .map(|_| self::route(random, depth - 1))
        .collect();
    route
}

/// Returns an alert of Falco, and the labels that falcosidekick gives it.
fn alert(random: &mut StdRng, hostname: &str) -> (Value, Vec<String>) {
    let (priority, severity) = *PRIORITIES.choose(random).unwrap();
    let rule = *["Read file", "Shell"].choose(random).unwrap();
    let source = *["syscall", "k8s_audit"].choose(random).unwrap();
    let fields = json!({
        "k8s.ns.name": ([Some("shop"), Some("kube-system"), None].choose(random)),
        "proc.name": ([Some("sh"), Some("a.b"), Some("a,b"), None].choose(random)),
        "user.uid": ([Some(0), Some(1000), None].choose(random)),
    });
    let own = json!({
        "severity": severity, "priority": priority, "source": "falco", "eventsource": source, "alertname": rule, "rule": rule,
        "hostname": hostname,
    });

    // The labels are the alert's own properties and its fields that have a value, as `NAME=VALUE`.
    let labels = own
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

/// Imports a configuration of Alertmanager, and starts an aggregator with the result. Returns the
/// cluster and the file with Alertmanager's configuration.
fn start(scratch: &Scratch, config: &Value) -> (Cluster, std::path::PathBuf) {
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
    let [stdout, _] = stdout_and_stderr(run_bounded(&mut import, LIMIT).unwrap());
    let settings = serde_json::from_str(&stdout).unwrap();

    let setup = ClusterSetup {
        members: 1,
        webhook: String::new(),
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
    let random = &mut StdRng::seed_from_u64(seed);

    // One configuration holds many random trees of routes; the host name of an alert selects one.
    // `start` imports this configuration of Alertmanager, and starts an aggregator with the result.
    let trees = (0..TREES).map(|tree| {
        let depth = 2;
        let routes: Vec<_> = (0..4).map(|_| route(random, depth)).collect();
        json!({"match": {"hostname": format!("tree-{tree}")}, "routes": routes})
    });
    let trees: Vec<_> = trees.collect();
    let receivers = RECEIVERS
        .map(|name| json!({"name": name, "webhook_configs": [{"url": "http://127.0.0.1:1"}]}));
    let scratch = Scratch::new("amtool").unwrap();
    let (cluster, file) = start(
        &scratch,
        &json!({"route": {"receiver": "a", "routes": trees}, "receivers": receivers}),
    );

    // For random alerts, the aggregator must select the same receivers as Alertmanager's `amtool`.
    let mut results = BTreeSet::new();
    for tree in (0..TREES).flat_map(|tree| [tree; ALERTS_PER_TREE]) {
        let (alert, labels) = alert(random, &format!("tree-{tree}"));
        let mut amtool = Command::new("amtool");
        amtool
            .args(["config", "routes", "test", "--config.file"])
            .arg(&file)
            .args(labels);
        let [theirs, _] = stdout_and_stderr(run_bounded(&mut amtool, LIMIT).unwrap());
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

    // With more distinct results than receivers, some alert has selected several receivers.
    assert!(
        results.len() > RECEIVERS.len(),
        "the trees are trivial: {results:?}"
    );
}

/// A notification template of Alertmanager must give the same text after its import into Tiercel.
/// The text itself has no meaning: the template only uses many features of Go's template language.
/// `start` imports a configuration of Alertmanager, and starts an aggregator with the result.
#[test]
fn template_gives_the_same_text() {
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
    let (cluster, _) = start(&scratch, &json!({"route": route, "receivers": receivers}));

    // `alerts` collects the same alerts in Alertmanager's form.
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
    let [theirs, _] = stdout_and_stderr(run_bounded(amtool.arg(data), LIMIT).unwrap());
    let message = wait_for("the message", LIMIT, || slack.deliveries().pop()).unwrap();
    assert_eq!(
        message.body["attachments"][0]["blocks"][0]["elements"][0]["text"],
        theirs
    );
}
