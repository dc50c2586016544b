//! Tests for bundle verification, canary periods and restarts.

use std::path::Path;
use std::time::SystemTime;

use tempfile::TempDir;
use tiercel_agent_response::Enforcement;
use tiercel_golden::Output;
use tiercel_proto::bundle::SigningKey;
use tiercel_proto::v1::BundleFile;

use super::*;
use crate::config::{Config, RulesConfig};
use crate::rules::HighWaterMark;
use crate::rules::loader::Outcome;

/// An agent with a single configured rule named `local`.
struct Node {
    dir: TempDir,
    key: SigningKey,
    bundles: Bundles,
    loader: RuleLoader,
    active_rule: String,
    enforcement: Enforcement,
}

fn rule(name: &str, extra_keys: &str) -> String {
    format!(
        "- {{rule: {name}, desc: d, condition: evt.type = execve, output: o, priority: INFO, {extra_keys}}}"
    )
}

/// Returns a bundle with a single rule named `v{version}`.
fn bundle(version: u64, extra_keys: &str) -> Bundle {
    let files = vec![BundleFile {
        name: "a.yaml".to_owned(),
        text: rule(&format!("v{version}"), extra_keys),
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

fn usage_per_second(alerts: u64, cpu_ms: u64, dropped: u64) -> Usage {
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
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("local.yaml"), rule("local", "")).unwrap();
        Self::start(dir, new_key())
    }

    /// Starts a node that keeps its state in `dir` and trusts `key`.
    fn start(dir: TempDir, key: SigningKey) -> Self {
        let directory = dir.path().to_owned();
        let files = vec![directory.join("local.yaml")];
        let rules = RulesConfig {
            files,
            ..Config::parse("", "", [], "host").unwrap().rules
        };
        let mut loader = RuleLoader::new(rules, None, Some(directory.clone()))
            .with_high_water_mark(Some(HighWaterMark::read(&directory, true)));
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
            dir,
            key,
            bundles,
            loader,
            active_rule: loaded.rules.rules()[0].name.to_string(),
            enforcement: loaded.enforcement,
        };

        // A canary period needs a five-second baseline.
        node.run_seconds(5, &usage_per_second(0, 0, 0));
        node
    }

    fn enforces_policies(&self) -> bool {
        matches!(self.enforcement, Enforcement::From(start) if start <= SystemTime::now())
    }

    fn restart(self) -> Self {
        Self::start(self.dir, self.key)
    }

    /// Returns the reason if a bundle failed during this step, or an empty string otherwise.
    fn step(&mut self, usage: Usage, request: Option<UseBundle>) -> String {
        let Step { rules, failure } = self.bundles.step(usage, request, &mut self.loader);
        self.loader.save();
        if let Some(loaded) = rules {
            self.active_rule = loaded.rules.rules()[0].name.to_string();
            self.enforcement = loaded.enforcement;
        }
        failure.unwrap_or_default().1
    }

    fn run_seconds(&mut self, seconds: usize, usage: &Usage) -> String {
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
fn canary_period_fails_on_usage_spike() {
    // The bundle allows 100 alerts, 15 CPU seconds and 1,000 dropped events per minute on top of
    // twice the baseline. The first two cases pass; the rest fail as soon as they cross a limit.
    for (baseline_usage, canary_usage, expected) in [
        (usage_per_second(0, 0, 0), usage_per_second(1, 240, 16), ""),
        (
            usage_per_second(50, 400, 900),
            usage_per_second(90, 900, 1_500),
            "",
        ),
        (
            usage_per_second(0, 0, 0),
            usage_per_second(2, 0, 0),
            "102 alerts from rule 'R' in 51s (limit: 100 per minute, baseline: 0)",
        ),
        (
            usage_per_second(1, 0, 0),
            usage_per_second(900, 0, 0),
            "900 alerts from rule 'R' in 1s (limit: 220 per minute, baseline: 60)",
        ),
        (
            usage_per_second(0, 0, 0),
            usage_per_second(0, 1_000, 0),
            "16 CPU seconds in 16s (limit: 15 per minute, baseline: 0)",
        ),
        (
            usage_per_second(0, 0, 0),
            usage_per_second(0, 0, 600),
            "1200 dropped events in 2s (limit: 1000 per minute, baseline: 0)",
        ),
    ] {
        // Establish a one-minute baseline with version 1, then run version 2's 300-second canary
        // period.
        let mut node = Node::new();
        let (without_canary_period, with_canary_period) = (false, true);
        node.send(bundle(1, ""), without_canary_period);
        node.run_seconds(60, &baseline_usage);
        node.send(bundle(2, ""), with_canary_period);
        assert_eq!(node.run_seconds(300, &canary_usage), expected);
        assert_eq!(
            node.run_seconds(1, &usage_per_second(9_999, 0, 0)),
            "",
            "the canary period is over"
        );

        // Resending version 2 neither raises another alert nor changes the result.
        assert_eq!(
            (
                node.send(bundle(2, ""), with_canary_period),
                &*node.bundles.status().failure
            ),
            (String::new(), expected)
        );

        // A failure rolls back to version 1, and the result survives a restart.
        let active = if expected.is_empty() { "v2" } else { "v1" };
        assert_eq!(node.active_rule, active);
        assert_eq!(node.restart().active_rule, active);
    }
}

#[test]
fn failed_canary_period_does_not_raise_baseline() {
    let mut node = Node::new();
    for version in 1..=2 {
        node.send(bundle(version, ""), true);
        assert!(
            node.run_seconds(1, &usage_per_second(900, 0, 0))
                .contains("limit: 100 ")
        );
        assert_eq!(node.active_rule, "local");
    }
}

#[test]
fn invalid_bundle_never_becomes_active() {
    let mut node = Node::new();
    let sign = |bundle| node.key.sign(bundle).unwrap();

    // The cases are, in order: an untrusted key, a signature mismatch, a selector for another pool,
    // malformed tags, a failing example and no enabled rules.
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
        (sign(bundle(2, "enabled: false")), "no rules are enabled"),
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

        // The node falls back to its configured rule.
        assert!(reason.contains(expected), "{expected}: {reason}");
        assert_eq!(
            node.active_rule, "local",
            "version 1's canary period should be canceled too"
        );
    }
}

#[test]
fn retries_canary_period_only_after_clean_shutdown() {
    let mut node = Node::new();
    node.send(bundle(1, ""), true);
    Bundles::clear_canary_marker(&node.bundles.config);
    node = node.restart();
    assert_eq!(node.send(bundle(1, ""), true), "");
    node = node.restart();
    assert_eq!(
        node.send(bundle(1, ""), true),
        "the agent crashed or was killed during the canary period"
    );
    assert_eq!(node.active_rule, "local");
}

#[test]
fn saved_bundle_is_verified_on_restart() {
    let mut node = Node::new();
    node.send(bundle(1, ""), false);
    assert_eq!(Node::start(node.dir, new_key()).active_rule, "local");
}

#[test]
fn configured_rules_are_used_only_without_a_bundle() {
    let mut node = Node::new();
    node.send(bundle(1, ""), false);
    assert!(matches!(node.loader.reload(), Outcome::Unchanged));
    fs::remove_file(node.dir.path().join("local.yaml")).unwrap();
    node = node.restart();
    node.step(Usage::default(), Some(UseBundle::default()));
    assert_eq!(
        node.active_rule, "local",
        "should use the last valid version"
    );
    assert!(matches!(node.loader.reload(), Outcome::Failed));
    assert_eq!(node.restart().active_rule, "local");
}

#[test]
fn unsigned_choices_never_leave_policies_enforced() {
    let for_pool = |version| Bundle {
        selector: vec!["pool=web".to_owned()],
        canary_period_seconds: 0,
        ..bundle(version, "")
    };
    let reused_version = Bundle {
        version: 2,
        ..for_pool(1)
    };
    let wider_pool = Bundle {
        selector: Vec::new(),
        ..for_pool(3)
    };
    let waived_canary = Bundle {
        canary_period_seconds: 300,
        ..for_pool(3)
    };

    for choice in [
        None,
        Some(for_pool(1)),
        Some(reused_version),
        Some(wider_pool),
        Some(waived_canary),
    ] {
        let mut node = Node::new();
        assert!(!node.enforces_policies());
        node.send(for_pool(2), false);
        node = node.restart();
        assert!(node.enforces_policies());

        match choice.clone() {
            Some(bundle) => node.send(bundle, false),
            None => node.step(Usage::default(), Some(UseBundle::default())),
        };
        assert!(!node.enforces_policies(), "{choice:?}");
        node = node.restart();
        assert!(!node.enforces_policies(), "{choice:?}");

        node.send(for_pool(4), false);
        assert!(node.enforces_policies());
        assert!(!Node::start(node.dir, new_key()).enforces_policies());
    }
}

#[test]
fn reads_golden_rule_bundle() {
    let write = |directory: &Path| {
        let mut node = Node::new();
        assert_eq!(node.send(bundle(7, ""), false), "");
        for name in [ACCEPTED_FILE, "known-rules.json"] {
            fs::copy(node.dir.path().join(name), directory.join(name)).unwrap();
        }
        fs::write(
            directory.join("public-key"),
            node.key.public_key().to_string(),
        )
        .unwrap();
    };

    tiercel_golden::check("rule-bundle", Output::Variable, write, |directory| {
        let public_key = fs::read_to_string(directory.join("public-key")).unwrap();
        let mut bundles = Bundles::new(BundlesConfig {
            public_keys: vec![public_key.parse().unwrap()],
            labels: Labels::new(),
            kubernetes_api: None,
            directory: directory.to_owned(),
        });
        let loaded = bundles.start(&mut Node::new().loader).unwrap();
        assert_eq!(&*loaded.rules.rules()[0].name, "v7");

        let mut mark = HighWaterMark::read(directory, true);
        let older = mark.add_bundle(&bundle(6, ""), false);
        assert!(matches!(older, Enforcement::Withheld(_)));
        let same = mark.add_bundle(&bundles.accepted.unwrap().bundle, false);
        assert!(matches!(same, Enforcement::From(_)));
    });
}
