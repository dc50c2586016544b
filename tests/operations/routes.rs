//! Routes select the same receivers as Alertmanager's. Its `amtool` provides the expected results.

use std::collections::BTreeSet;
use std::process::Command;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};
use tiercel_tests::harness::{Cluster, ClusterSetup, Host, Pki, Scratch, run_with_timeout};

const TIMEOUT: Duration = Duration::from_secs(20);

const ROUTING_TREES: usize = 30;
const ALERTS_PER_TREE: usize = 8;
const RECEIVERS: [&str; 5] = ["a", "b", "c", "d", "e"];

/// Labels for random matchers. Some of their values occur in the test alerts, and some do not.
const LABELS: [(&str, &[&str]); 5] = [
    ("source", &["syscall", "k8s_audit", "falco"]),
    ("rule", &["Read file", "Shell", "shell", "Read"]),
    ("k8s.ns.name", &["shop", "kube-system", ""]),
    ("proc.name", &["sh", "a.b", "a,b", ""]),
    ("user.uid", &["0", "1000", ""]),
];

/// Returns a random route with up to `depth` levels of child routes.
fn random_route(rng: &mut StdRng, depth: usize) -> Value {
    let matchers: Vec<_> = (0..rng.random_range(0..=2))
        .map(|_| random_matcher(rng))
        .collect();
    let mut route = json!({"matchers": matchers, "continue": rng.random_bool(0.3)});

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
        .map(|_| random_route(rng, depth - 1))
        .collect();
    route
}

fn random_matcher(rng: &mut StdRng) -> String {
    let (name, values) = *LABELS.choose(rng).unwrap();
    let [value, other] = [(); 2].map(|()| *values.choose(rng).unwrap());
    let patterns = [
        format!("{value}|{other}"),
        format!("{value}.*"),
        ".+".to_owned(),
        format!("(?i){value}"),
    ];
    let pattern = patterns.choose(rng).unwrap().as_str();

    let comparisons = [
        ("=", value),
        ("!=", value),
        ("=~", pattern),
        ("!~", pattern),
    ];
    let (operator, operand) = comparisons.choose(rng).unwrap();
    format!("{name} {operator} \"{operand}\"")
}

/// Returns a random alert and its labels as `NAME=VALUE`.
fn random_alert(rng: &mut StdRng, hostname: &str) -> (Value, Vec<String>) {
    let mut alert = json!({
        "rule": (["Read file", "Shell"].choose(rng)),
        "source": (["syscall", "k8s_audit"].choose(rng)),
        "hostname": hostname,
    });
    let fields = json!({
        "k8s.ns.name": ([Some("shop"), Some("kube-system"), None].choose(rng)),
        "proc.name": ([Some("sh"), Some("a.b"), Some("a,b"), None].choose(rng)),
        "user.uid": ([Some(0), Some(1000), None].choose(rng)),
    });
    let labels = [&alert, &fields]
        .into_iter()
        .flat_map(|object| object.as_object().unwrap())
        .filter(|(_, value)| !value.is_null())
        .map(|(name, value)| with_alertmanager_labels(&format!("{name}={value}")))
        .collect();

    alert["priority"] = "Warning".into();
    alert["output"] = "x".into();
    alert["output_fields"] = fields;
    (alert, labels)
}

/// Renames the labels in `text`, because Alertmanager doesn't allow dots in their names.
fn with_alertmanager_labels(text: &str) -> String {
    LABELS.iter().fold(text.to_owned(), |text, (name, _)| {
        text.replace(name, &name.replace('.', "_"))
    })
}

fn start_cluster(scratch: &Scratch, route: &Value) -> Cluster {
    let receivers =
        RECEIVERS.map(|name| json!({"name": name, "webhook": {"url": "http://127.0.0.1:1"}}));
    let settings = json!({"route": route, "receivers": receivers});
    let setup = ClusterSetup {
        members: 1,
        webhook_url: String::new(),
        rate_per_minute: 600,
    };
    let pki = Pki::create(&scratch.join("pki")).unwrap();
    Cluster::start_on(&[Host::loopback()], scratch.path(), &pki, &setup, &settings).unwrap()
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
        json!({"matchers": [format!("hostname = tree-{tree}")], "routes": routes})
    });
    let trees: Vec<_> = trees.collect();
    let route = json!({"receiver": "a", "routes": trees});

    let scratch = Scratch::new("amtool").unwrap();
    let cluster = start_cluster(&scratch, &route);
    let config = json!({"route": route, "receivers": RECEIVERS.map(|name| json!({"name": name}))});
    let config = with_alertmanager_labels(&config.to_string());
    let file = scratch.write("alertmanager.yml", &config).unwrap();

    let mut results = BTreeSet::new();
    for tree in (0..ROUTING_TREES).flat_map(|tree| [tree; ALERTS_PER_TREE]) {
        let (alert, labels) = random_alert(rng, &format!("tree-{tree}"));
        let mut amtool = Command::new("amtool");
        amtool
            .args(["config", "routes", "test", "--config.file"])
            .arg(&file)
            .args(labels);
        let output = run_with_timeout(&mut amtool, TIMEOUT).unwrap();
        assert!(output.status.success(), "{output:?}");
        let theirs = String::from_utf8(output.stdout).unwrap();
        let theirs: BTreeSet<_> = theirs.trim().split(',').collect();

        let ours = cluster.post(0, "/api/v1/routes/test", &alert).unwrap();
        let ours = ours["routes"]
            .as_array()
            .unwrap()
            .iter()
            .map(|route| route["receiver"].as_str().unwrap());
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
