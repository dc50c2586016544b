//! Bundles arrive, fail and pass, and the agent restarts.

use tempfile::TempDir;
use tiercel_proto::bundle::SigningKey;
use tiercel_proto::v1::BundleFile;

use super::*;
use crate::config::{Config, RulesConfig};
use crate::rules::loader::Outcome;

/// An agent whose configured rule is `local`.
struct Node {
    folder: TempDir,
    key: SigningKey,
    bundles: Bundles,
    loader: RuleLoader,
    /// The name of the rule that detection has.
    active: String,
}

fn rule(name: &str, keys: &str) -> String {
    format!(
        "- {{rule: {name}, desc: d, condition: evt.type = execve, output: o, priority: INFO, {keys}}}"
    )
}

/// Returns a bundle with the rule `vVERSION`.
fn bundle(version: u64, keys: &str) -> Bundle {
    let files = vec![BundleFile {
        name: "a.yaml".to_owned(),
        text: rule(&format!("v{version}"), keys),
    }];
    Bundle {
        version,
        files,
        canary_period_seconds: 300,
        max_alerts: 100,
        max_cpu_percent: 25,
        ..Bundle::default()
    }
}

fn new_key() -> SigningKey {
    SigningKey::from_pem(&SigningKey::generate_pem()).unwrap()
}

fn second(alerts: u64, cpu_ms: u64, dropped: u64) -> Usage {
    let cpu = Duration::from_millis(cpu_ms);
    Usage {
        elapsed: Duration::from_secs(1),
        alerts: [("R".into(), alerts)].into(),
        cpu,
        dropped,
    }
}

impl Node {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("local.yaml"), rule("local", "")).unwrap();
        Self::start(folder, new_key())
    }

    /// Starts a node with the state in `folder`, which trusts bundles that `key` has signed.
    fn start(folder: TempDir, key: SigningKey) -> Self {
        let directory = folder.path().to_owned();
        let files = vec![directory.join("local.yaml")];
        let rules = RulesConfig {
            files,
            ..Config::parse("", "", [], "host").unwrap().rules
        };
        let mut loader = RuleLoader::new(rules, None, Some(directory.clone()));
        let labels = [("pool".to_owned(), "web".to_owned())].into();
        let public_keys = vec![key.public_key()];
        let mut bundles = Bundles::new(BundlesConfig {
            public_keys,
            labels,
            kubernetes_api: None,
            directory,
        });
        let loaded = bundles
            .start(&mut loader)
            .unwrap_or_else(|| loader.start().unwrap());
        let mut node = Self {
            folder,
            key,
            bundles,
            loader,
            active: loaded.rules.rules()[0].name.to_string(),
        };

        // A node starts no canary period before it has measured its usage for five seconds.
        // `second(0, 0, 0)` is a second without alerts, CPU time or dropped events.
        node.run(5, &second(0, 0, 0));
        node
    }

    fn restart(self) -> Self {
        Self::start(self.folder, self.key)
    }

    /// Returns the reason of the alert, if there is one.
    fn step(&mut self, usage: Usage, wanted: Option<UseBundle>) -> String {
        let Step { rules, failure } = self.bundles.step(usage, wanted, &mut self.loader);
        self.loader.save();
        if let Some(loaded) = rules {
            self.active = loaded.rules.rules()[0].name.to_string();
        }
        failure.unwrap_or_default().1
    }

    fn run(&mut self, seconds: usize, usage: &Usage) -> String {
        (0..seconds)
            .map(|_| self.step(usage.clone(), None))
            .collect()
    }

    fn send(&mut self, bundle: Bundle, needs_canary_period: bool) -> String {
        self.step(
            Usage::default(),
            Some(UseBundle {
                bundle: Some(self.key.sign(bundle).unwrap()),
                needs_canary_period,
            }),
        )
    }
}

#[test]
fn canary_period_fails_if_the_usage_jumps() {
    // Each case has the usage per second before and during the canary period, as `second(alerts, CPU
    // milliseconds, dropped events)`, and the reason of the failure, which is empty if the canary period
    // passes. A limit is that of the bundle plus twice the usage before the canary period. The limits of
    // the bundle are 100 alerts, 15 CPU seconds and 1,000 dropped events per minute. The first two
    // cases stay below their limits, and the others fail in the second in which they exceed one.
    // All alerts belong to the rule `R`.
    for (before, during, expected) in [
        (second(0, 0, 0), second(1, 240, 16), ""),
        (second(50, 400, 900), second(90, 900, 1_500), ""),
        (
            second(0, 0, 0),
            second(2, 0, 0),
            "102 alerts of the rule 'R' in 51 s (limit: 100 per minute, before: 0)",
        ),
        (
            second(1, 0, 0),
            second(900, 0, 0),
            "900 alerts of the rule 'R' in 1 s (limit: 220 per minute, before: 60)",
        ),
        (
            second(0, 0, 0),
            second(0, 1_000, 0),
            "16 CPU seconds in 16 s (limit: 15 per minute, before: 0)",
        ),
        (
            second(0, 0, 0),
            second(0, 0, 600),
            "1200 dropped events in 2 s (limit: 1000 per minute, before: 0)",
        ),
    ] {
        // Version 1 runs for a minute without a canary period. Then version 2 has a canary period of 300 seconds.
        // `run` lets that many seconds pass. Both `run` and `send` return the reason of a failure,
        // or an empty text.
        let mut node = Node::new();
        let (without_canary_period, with_canary_period) = (false, true);
        node.send(bundle(1, ""), without_canary_period);
        node.run(60, &before);
        node.send(bundle(2, ""), with_canary_period);
        assert_eq!(node.run(300, &during), expected);
        assert_eq!(
            node.run(1, &second(9_999, 0, 0)),
            "",
            "the canary period is over"
        );

        // Sending version 2 again causes no new alert, and keeps the result of the canary period.
        assert_eq!(
            (
                node.send(bundle(2, ""), with_canary_period),
                &*node.bundles.status().failure
            ),
            (String::new(), expected)
        );

        // A failed canary period returns to version 1, also after a restart. `active` is the name of the
        // only active rule, which is `v1` or `v2` in these bundles.
        let active = if expected.is_empty() { "v2" } else { "v1" };
        assert_eq!(node.active, active);
        assert_eq!(node.restart().active, active);
    }
}

#[test]
fn failed_canary_period_does_not_raise_the_limits_of_the_next_one() {
    let mut node = Node::new();
    for version in 1..=2 {
        node.send(bundle(version, ""), true);
        assert!(node.run(1, &second(900, 0, 0)).contains("limit: 100 "));
        assert_eq!(node.active, "local");
    }
}

#[test]
fn invalid_bundle_never_becomes_active() {
    let mut node = Node::new();
    let sign = |bundle| node.key.sign(bundle).unwrap();

    // Each case has an invalid bundle and a part of the reason for which it is rejected. `bundle`
    // takes the version, and additional keys for its only rule, which matches every execve. The
    // faults are: an unknown key, content that does not fit the signature, a selector for other
    // nodes (this one has `pool=web`), tags that are not a list, an example that must not match but
    // does, and a disabled rule.
    let cases = [
        (
            new_key().sign(bundle(2, "")).unwrap(),
            "is not in `rules.public_keys`",
        ),
        (
            SignedBundle {
                content: sign(bundle(3, "")).content,
                ..sign(bundle(2, ""))
            },
            "signature",
        ),
        (
            sign(Bundle {
                selector: vec!["pool=db".to_owned()],
                ..bundle(2, "")
            }),
            "for nodes with pool=db",
        ),
        (sign(bundle(2, "tags: 7")), "bundle/a.yaml:1"),
        (
            sign(bundle(2, "examples: {quiet: [{evt.type: execve}]}")),
            "quiet",
        ),
        (sign(bundle(2, "enabled: false")), "no rule is enabled"),
    ];
    for (signed, expected) in cases {
        // The invalid bundle arrives while the valid version 1 is in its canary period.
        let with_canary_period = true;
        node.send(bundle(1, ""), with_canary_period);
        let reason = node.step(
            Usage::default(),
            Some(UseBundle {
                bundle: Some(signed),
                needs_canary_period: false,
            }),
        );

        // The node returns to its configured rule, which is named `local`.
        assert!(reason.contains(expected), "{expected}: {reason}");
        assert_eq!(
            node.active, "local",
            "the canary period of version 1 has ended too"
        );
    }
}

#[test]
fn only_a_clean_shutdown_permits_a_second_canary_period() {
    let mut node = Node::new();
    node.send(bundle(1, ""), true);
    Bundles::end_canary_period(&node.bundles.config);
    node = node.restart();
    assert_eq!(node.send(bundle(1, ""), true), "");
    node = node.restart();
    assert_eq!(
        node.send(bundle(1, ""), true),
        "the agent has crashed or was killed during the canary period"
    );
    assert_eq!(node.active, "local");
}

#[test]
fn saved_bundle_is_verified_again() {
    let mut node = Node::new();
    node.send(bundle(1, ""), false);
    assert_eq!(Node::start(node.folder, new_key()).active, "local");
}

#[test]
fn configured_rules_are_used_only_without_a_bundle() {
    let mut node = Node::new();
    node.send(bundle(1, ""), false);
    assert!(matches!(node.loader.reload(), Outcome::Unchanged));
    fs::remove_file(node.folder.path().join("local.yaml")).unwrap();
    node = node.restart();
    node.step(Usage::default(), Some(UseBundle::default()));
    assert_eq!(node.active, "local", "its last valid version");
    assert!(matches!(node.loader.reload(), Outcome::Failed));
    assert_eq!(node.restart().active, "local");
}
