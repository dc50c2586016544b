//! Tests for rule selection and appended output.

use tiercel_alert::Priority;
use tiercel_detection::rule::{OutputAddition, RuleOverride, Selector};
use tiercel_detection::{LoadOptions, RuleFile, RuleSet};

const RULES: &str = "
- {rule: rule_A, desc: d, condition: evt.type = open, output: out A, priority: INFO, tags: [common, 'a tag']}
- {rule: rule_B, desc: d, condition: evt.type = open, output: out B, priority: DEBUG, tags: [common]}
- {rule: rule_C, desc: d, condition: evt.type = open, output: out C, priority: ERROR, enabled: false, tags: [c]}
";

fn load(options: &LoadOptions) -> RuleSet {
    let files = [RuleFile {
        name: "rules.yaml".into(),
        text: RULES.into(),
    }];
    let (rules, report) = RuleSet::load(&files, options);
    assert!(report.is_ok(), "{report}");
    rules
}

fn base_options() -> LoadOptions {
    LoadOptions {
        append_output: false,
        ..LoadOptions::default()
    }
}

fn by_name(enabled: bool, name: &str) -> RuleOverride {
    RuleOverride {
        selector: Selector::Name(name.into()),
        enabled,
    }
}

fn by_tag(enabled: bool, tag: &str) -> RuleOverride {
    RuleOverride {
        selector: Selector::Tag(tag.into()),
        enabled,
    }
}

#[test]
fn compat_last_matching_override_wins() {
    // The expected value is the last letter of each enabled rule's name.
    let (on, off) = (true, false);
    let cases: [(&[RuleOverride], &str); 13] = [
        (&[], "AB"),
        (&[by_name(on, "rule_C")], "ABC"),
        (&[by_name(on, "*")], "ABC"),
        (&[by_name(on, "rule")], "AB"),
        (&[by_name(off, "*")], ""),
        (&[by_name(off, "*"), by_name(on, "rule_A")], "A"),
        (&[by_name(on, "rule_A"), by_name(off, "*")], ""),
        (&[by_name(on, "*"), by_name(off, "*C*")], "AB"),
        (&[by_name(on, "*"), by_name(off, "*_*")], ""),
        (&[by_name(off, "*"), by_name(on, "*ule*C")], "C"),
        (&[by_tag(off, "common")], ""),
        (&[by_tag(off, "common"), by_tag(on, "a tag")], "A"),
        (&[by_tag(on, "nothing")], "AB"),
    ];
    for (overrides, expected) in cases {
        let rules = load(&LoadOptions {
            overrides: overrides.to_vec(),
            ..base_options()
        });
        let enabled = rules.rules().iter().filter(|rule| rule.enabled);
        let letters: String = enabled
            .filter_map(|rule| rule.name.chars().last())
            .collect();
        assert_eq!(letters, expected, "{overrides:?}");
    }
}

#[test]
fn compat_rules_below_the_minimum_priority_are_not_loaded() {
    for (priority, expected) in [
        ("debug", 3),
        ("informational", 2),
        ("INFO", 2),
        ("error", 1),
        ("critical", 0),
    ] {
        let minimum_priority = Priority::from_name(priority).unwrap();
        let rules = load(&LoadOptions {
            minimum_priority,
            ..base_options()
        });
        assert_eq!(rules.rules().len(), expected, "{priority}");
    }
}

#[test]
fn compat_append_output() {
    // An addition applies only to rules that match its `rule`, its `source` and all of its `tags`.
    let addition = |text: &str| OutputAddition {
        text: text.into(),
        ..OutputAddition::default()
    };
    let tags = |tags: &[&str]| tags.iter().map(|tag| (*tag).to_owned()).collect();
    let output_additions = vec![
        addition("evt.type=%evt.type"),
        OutputAddition {
            rule: Some("rule_B".into()),
            ..addition("extra 1")
        },
        OutputAddition {
            tags: tags(&["common"]),
            ..addition("extra 2")
        },
        OutputAddition {
            tags: tags(&["common", "a tag"]),
            ..addition("extra 3")
        },
        OutputAddition {
            source: Some("k8s_audit".into()),
            ..addition("extra 4")
        },
    ];

    let rules = load(&LoadOptions {
        output_additions,
        ..base_options()
    });
    let outputs: Vec<&str> = rules
        .rules()
        .iter()
        .map(|rule| rule.output.as_str())
        .collect();
    assert_eq!(
        outputs,
        [
            "out A evt.type=%evt.type extra 2 extra 3",
            "out B evt.type=%evt.type extra 1 extra 2",
            "out C evt.type=%evt.type",
        ]
    );
}
