//! Selection of rules, and additions to their outputs.

use tiercel_alert::Priority;
use tiercel_detection::rule::{Addition, RuleOverride, Selector};
use tiercel_detection::{LoadOptions, RuleFile, RuleSet};

/// A rule file with the rules A, B and C. Rule C is disabled.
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

fn plain() -> LoadOptions {
    LoadOptions {
        append_output: false,
        ..LoadOptions::default()
    }
}

fn named(enabled: bool, name: &str) -> RuleOverride {
    RuleOverride {
        selector: Selector::Name(name.into()),
        enabled,
    }
}

fn tagged(enabled: bool, tag: &str) -> RuleOverride {
    RuleOverride {
        selector: Selector::Tag(tag.into()),
        enabled,
    }
}

#[test]
fn compat_last_matching_switch_applies() {
    // An override turns rules on or off: `named` selects them by a pattern for the whole name, and
    // `tagged` by a tag. `load` reads a file with `rule_A`, `rule_B` and the disabled `rule_C`. A
    // and B have the tag `common`, and A also has `a tag`. Each case lists overrides, and the
    // letters of the rules that end up enabled.
    let (on, off) = (true, false);
    let cases: [(&[RuleOverride], &str); 13] = [
        (&[], "AB"),
        (&[named(on, "rule_C")], "ABC"),
        (&[named(on, "*")], "ABC"),
        (&[named(on, "rule")], "AB"),
        (&[named(off, "*")], ""),
        (&[named(off, "*"), named(on, "rule_A")], "A"),
        (&[named(on, "rule_A"), named(off, "*")], ""),
        (&[named(on, "*"), named(off, "*C*")], "AB"),
        (&[named(on, "*"), named(off, "*_*")], ""),
        (&[named(off, "*"), named(on, "*ule*C")], "C"),
        (&[tagged(off, "common")], ""),
        (&[tagged(off, "common"), tagged(on, "a tag")], "A"),
        (&[tagged(on, "nothing")], "AB"),
    ];
    for (overrides, expected) in cases {
        let rules = load(&LoadOptions {
            overrides: overrides.to_vec(),
            ..plain()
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
            ..plain()
        });
        assert_eq!(rules.rules().len(), expected, "{priority}");
    }
}

#[test]
fn compat_additions_to_outputs() {
    // An addition appends its text to the output of the rules that have its name, its source and
    // all its tags. `load` reads the rules A, B and C, whose outputs are `out A`, `out B` and `out
    // C`. A and B have the tag `common`, only A has `a tag`, and no rule has the source
    // `k8s_audit`.
    let add = |text: &str| Addition {
        text: text.into(),
        ..Addition::default()
    };
    let tags = |tags: &[&str]| tags.iter().map(|tag| (*tag).to_owned()).collect();
    let additions = vec![
        add("evt.type=%evt.type"),
        Addition {
            rule: Some("rule_B".into()),
            ..add("extra 1")
        },
        Addition {
            tags: tags(&["common"]),
            ..add("extra 2")
        },
        Addition {
            tags: tags(&["common", "a tag"]),
            ..add("extra 3")
        },
        Addition {
            source: Some("k8s_audit".into()),
            ..add("extra 4")
        },
    ];

    // The options of `plain` append nothing else to the outputs.
    let rules = load(&LoadOptions {
        additions,
        ..plain()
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
