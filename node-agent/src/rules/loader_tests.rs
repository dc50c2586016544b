//! Tests for rule file changes at runtime and across restarts.

use std::fs;
use std::process::Command;

use tempfile::TempDir;
use tiercel_agent_capture::capturable_kinds;
use tiercel_agent_response::Enforcement;
use tiercel_alert::Priority;
use tiercel_detection::RuleFile;

use super::HighWaterMark;
use super::files::PulledRules;
use super::loader::{Outcome, RuleLoader};
use crate::config::{Config, RulesConfig};

/// Defines `rule NAME CONDITION [KEYS]` for the shell commands that change the files.
const SHELL_FUNCTIONS: &str =
    r#"rule() { echo "- {rule: $1, desc: d, condition: '$2', output: o, priority: INFO, $3}"; }"#;

/// A fixture with `rules/a.yaml`, `rules/b.yaml` and a state directory.
struct Node {
    dir: TempDir,
    config: RulesConfig,
}

impl Node {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let rules = dir.path().join("rules");
        fs::create_dir(&rules).unwrap();
        let config = RulesConfig {
            files: vec![rules],
            builtin: false,
            ..Config::parse("", "", [], "host").unwrap().rules
        };
        let node = Self { dir, config };
        node.run(
            "(echo '- {list: shells, items: [sh]}'; echo '- {macro: exec, condition: evt.type = execve}'
              rule A1 'exec and proc.name in (shells)'; rule A2 'evt.type = open') >a.yaml
             rule B exec >b.yaml",
        );
        node
    }

    fn run(&self, commands: &str) {
        let mut shell = Command::new("sh");
        shell
            .args(["-ec", &format!("{SHELL_FUNCTIONS}\n{commands}")])
            .current_dir(&self.config.files[0]);
        assert!(shell.status().unwrap().success());
    }

    fn loader(&self) -> RuleLoader {
        RuleLoader::new(
            self.config.clone(),
            Some(capturable_kinds()),
            Some(self.dir.path().join("state")),
        )
    }

    fn start(&self) -> RuleLoader {
        let mut loader = self.loader();
        loader.start().unwrap();
        loader.save();
        loader
    }
}

/// Returns the active rules, the inactive ones, and the files that are not loaded.
fn state(loader: &RuleLoader) -> String {
    let status = loader.status();
    let active = status
        .inventory
        .active
        .iter()
        .map(|(name, _)| name.to_string());
    let inactive = status
        .inventory
        .inactive
        .iter()
        .map(|(name, reason)| format!("{name}={reason:?}"));
    let files = status
        .file_states()
        .into_iter()
        .filter(|(_, state)| *state != "loaded");
    let files = files.map(|(name, state)| format!("{}={state}", name.rsplit('/').next().unwrap()));
    active
        .chain(inactive)
        .chain(files)
        .collect::<Vec<_>>()
        .join(" ")
}

fn changes(loader: &mut RuleLoader) -> String {
    let Some(changes) = loader.take_changes() else {
        return String::new();
    };
    let lists: Vec<_> = changes
        .lists()
        .map(|(kind, names)| format!("{kind} {}", names.join(" ")))
        .collect();
    format!("{}: {}", changes.priority().name(), lists.join(", "))
}

#[test]
fn last_valid_version_of_a_file_survives_reloads_and_restarts() {
    const ALL_PREVIOUS: &str =
        "rules=previous_version a.yaml=previous_version b.yaml=previous_version";

    // `b.yaml` uses a macro from `a.yaml`, so losing that macro invalidates both files.
    for (command, expected) in [
        (
            "echo '   x: [' >>a.yaml",
            "a.yaml=previous_version b.yaml=previous_version",
        ),
        (
            "sed -i s/proc.name/proc.nmae/ a.yaml",
            "a.yaml=previous_version",
        ),
        (r"printf '\377' >>b.yaml", "b.yaml=previous_version"),
        ("rm a.yaml", "b.yaml=previous_version"),
        ("rm -r ../rules", ALL_PREVIOUS),
        ("cd ..; rm -r rules; mkfifo rules", ALL_PREVIOUS),
        ("cd ..; rm -r rules; ln -s /dev/zero rules", ALL_PREVIOUS),
    ] {
        let node = Node::new();
        let mut running = node.start();
        node.run(command);
        assert!(matches!(running.reload(), Outcome::Failed), "{command}");

        // All three rules stay active and unchanged, both in the running agent and after two
        // restarts.
        for mut loader in [running, node.start(), node.start()] {
            assert_eq!(state(&loader), format!("A1 A2 B {expected}"), "{command}");
            assert_eq!(changes(&mut loader), "", "{command}");
        }
    }
}

#[test]
fn startup_loads_valid_files_despite_invalid_ones() {
    let node = Node::new();
    node.start();
    node.run("echo '[' >b.yaml; rule C exec >c.yaml; (rule D1 exec; rule D2 typo) >d.yaml");
    assert_eq!(
        state(&node.start()),
        "A1 A2 B C D1 D2=Invalid b.yaml=previous_version d.yaml=rejected"
    );
}

#[test]
fn restoring_file_clears_errors() {
    let node = Node::new();
    let mut loader = node.start();
    node.run("mv b.yaml b; echo '[' >b.yaml");
    assert!(matches!(loader.reload(), Outcome::Failed));
    node.run("mv b b.yaml");
    assert!(matches!(loader.reload(), Outcome::Unchanged));
    assert_eq!(state(&loader), "A1 A2 B");
}

#[test]
fn missing_file_without_saved_version_fails_startup() {
    let node = Node::new();
    node.start();
    node.run("echo corrupt >../state/rules-1.json; rm -r ../rules");
    assert!(node.loader().start().is_err());
}

#[test]
fn reports_skipped_files_except_falco_defaults() {
    let mut node = Node::new();
    node.config.skip_missing = true;
    node.config.files.extend([
        "/no/such.yaml".into(),
        "/etc/falco/falco_rules.local.yaml".into(),
    ]);
    assert_eq!(state(&node.start()), state(&Node::new().start()));
    let component = tiercel_agent_host::health::components()
        .checks()
        .into_iter()
        .find(|check| check.id.is(tiercel_health::Check::RuleFiles))
        .unwrap();
    assert_eq!(
        component.reason,
        "skipped missing rule files: /no/such.yaml"
    );
}

#[test]
fn inactive_rules_have_a_reason() {
    let node = Node::new();
    node.run(
        "(rule C exec 'enabled: false'; rule D 'evt.type = getcwd'; rule E 'ka.verb = get' 'source: k8s_audit'
          rule F 'x = 1' 'source: okta'; rule G 'new.field = 1' 'skip-if-unknown-filter: true') >c.yaml",
    );
    assert_eq!(
        state(&node.start()),
        "A1 A2 B C=Disabled D=NotCaptured E=NoSource F=NoSource G=UnknownField"
    );
}

#[test]
fn reports_changes_on_reload_and_restart() {
    // A1 uses the `shells` list, and A1 and B both use the `exec` macro. Losing a rule is critical;
    // any other change is a warning.
    for (change, expected) in [
        (
            "rule Harmless exec >b.yaml",
            "Critical: added Harmless, removed B",
        ),
        (": >b.yaml", "Critical: removed B"),
        ("ln -sf nowhere b.yaml", "Critical: removed B"),
        (
            "echo '- {rule: A2, enabled: false}' >c.yaml",
            "Critical: removed A2",
        ),
        // The agent does not capture getcwd, so the rule cannot match.
        (
            "rule B 'evt.type = getcwd' >b.yaml",
            "Critical: removed B, inactive B",
        ),
        (
            "echo '- {list: shells, items: [none]}' >c.yaml",
            "Warning: changed A1",
        ),
        (
            "echo '- {macro: exec, condition: and proc.pid = 0, append: true}' >c.yaml",
            "Warning: changed A1 B",
        ),
        (
            "rule B exec 'exceptions: [{name: e, fields: proc.name, values: [nc]}]' >b.yaml",
            "Warning: changed B",
        ),
        ("sed -i s/INFO/DEBUG/ b.yaml", "Warning: changed B"),
        // Renaming the file reorders the rules, which affects the first match.
        ("mv b.yaml 0.yaml", "Warning: changed B A1 A2"),
        ("echo '# comment' >>a.yaml", ""),
    ] {
        let node = Node::new();
        let mut running = node.start();
        assert_eq!(changes(&mut running), "");
        node.run(change);
        assert!(matches!(running.reload(), Outcome::Loaded(_)), "{change}");
        assert_eq!(changes(&mut running), expected, "{change}");

        // The reload wasn't saved, so the first restart reports the change again. The second
        // doesn't.
        assert_eq!(changes(&mut node.start()), expected, "{change}");
        assert_eq!(changes(&mut node.start()), "", "{change}");
    }
}

#[test]
fn reports_rules_removed_by_config_change() {
    let mut node = Node::new();
    let before = node.start();
    node.config.options.minimum_priority = Priority::Critical;
    let mut after = node.start();
    assert_eq!(changes(&mut after), "Critical: removed A1 A2 B");
    assert_ne!(
        before.status().inventory.sha256,
        after.status().inventory.sha256
    );
}

#[test]
fn replacing_fallback_rules_is_not_reported_as_removal() {
    let node = Node::new();
    node.run("rule A 'evt.type = open' >a.yaml; rm b.yaml");
    let mut loader = node.loader().with_pulled(PulledRules::Missing);
    loader.start().unwrap();

    let text = "- {rule: Pulled, desc: d, condition: evt.type = execve, output: o, priority: INFO}";
    let pulled = RuleFile {
        name: "pulled.yaml".into(),
        text: text.into(),
    };
    loader.use_pulled(PulledRules::Files(vec![pulled]));
    assert_eq!(changes(&mut loader), "Warning: added Pulled");
}

#[test]
fn policies_are_enforced_only_on_complete_rules() {
    for (change, pulled, is_enforced) in [
        ("echo '[]' >b.yaml", PulledRules::NotConfigured, true),
        // The saved version replaces an invalid file, but a new file has none.
        ("echo '- [' >b.yaml", PulledRules::NotConfigured, true),
        ("echo '- [' >c.yaml", PulledRules::NotConfigured, false),
        ("rm b.yaml", PulledRules::NotConfigured, false),
        (": >b.yaml", PulledRules::NotConfigured, false),
        (": >../known-rules.json", PulledRules::NotConfigured, false),
        (
            "rm -r ../known-rules.json $PWD",
            PulledRules::NotConfigured,
            false,
        ),
        (":", PulledRules::Pending, false),
        (":", PulledRules::Missing, false),
    ] {
        let mut node = Node::new();
        node.config.skip_missing = true;
        let enforces_at_startup = |pulled| {
            let mark = HighWaterMark::read(node.dir.path(), false);
            let mut loader = node
                .loader()
                .with_pulled(pulled)
                .with_high_water_mark(Some(mark));
            let loaded = loader.start().unwrap();
            loader.save();
            loaded.enforcement == Enforcement::IMMEDIATE
        };

        assert!(enforces_at_startup(PulledRules::NotConfigured));
        node.run(change);
        assert_eq!(enforces_at_startup(pulled), is_enforced, "{change}");
    }
}
