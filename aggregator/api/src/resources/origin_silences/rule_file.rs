//! Generates a rule file from a proposed silence, for teams that keep their rule tuning in Git.
//!
//! The file appends to each rule's condition instead of using Falco's `exceptions`. An exception
//! can't require a field to be missing, and a missing field is what distinguishes a login from the
//! same user's tmux session.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use uuid::Uuid;

use super::{AUDIT_IMAGE_LIST, Predicate, WORKLOAD};

/// Returns a rule file that changes `rules` to exclude the events that match all `predicates`.
/// Returns `None` unless the predicates select an event source that rule files apply to.
pub(super) fn generate(rules: &BTreeSet<String>, predicates: &[Predicate]) -> Option<String> {
    let source = predicates
        .iter()
        .find(|predicate| predicate.field == "source")?;
    if !matches!(&*source.value, "syscall" | "k8s_audit") {
        return None;
    }
    // Conditions can't compare a list with `=` or `regex`.
    if predicates
        .iter()
        .any(|predicate| predicate.field == AUDIT_IMAGE_LIST)
    {
        return None;
    }

    let comparisons = predicates
        .iter()
        .filter(|predicate| *predicate != source)
        .map(comparison);
    let condition = Vec::from_iter(comparisons).join("\n    and ");
    let (hash, _) = Uuid::new_v5(&Uuid::nil(), condition.as_bytes()).as_u64_pair();
    let name = format!("expected_origin_{hash:016x}");

    let mut lines = vec![
        "# Load this file after the rules that it changes. Unlike a silence, it doesn't expire."
            .to_owned(),
        format!("- macro: {name}"),
        format!("  condition: >\n    ({condition})"),
    ];
    for rule in rules {
        lines.extend([
            format!("\n- rule: {}", serde_json::Value::from(rule.as_str())),
            format!("  condition: and not {name}"),
            "  override: {condition: append}".to_owned(),
        ]);
    }
    Some(lines.join("\n") + "\n")
}

fn comparison(predicate: &Predicate) -> String {
    let field = match predicate.field {
        "hostname" => "evt.hostname",
        field => field,
    };
    let value = quote(&predicate.value);

    match predicate.operator {
        "=~" if field == WORKLOAD => format!("(not {field} exists or {field} regex {value})"),
        "=~" => format!("{field} regex {value}"),
        "!~" => format!("not {field} regex {value}"),
        _ if predicate.value.is_empty() => format!("(not {field} exists or {field} = {value})"),
        _ => format!("{field} = {value}"),
    }
}

/// Quotes an attacker-controlled value so that neither YAML nor the condition parser interprets it.
fn quote(value: &str) -> String {
    // The rule loader expands a list name between two delimiters, even inside quotes.
    const DELIMITERS: [char; 5] = [' ', '(', ')', ',', '='];
    let may_contain_list_name = value.matches(DELIMITERS).count() >= 2;

    let mut escaped = String::new();
    for byte in value.bytes() {
        let character = char::from(byte);
        let is_safe = if DELIMITERS.contains(&character) {
            !may_contain_list_name
        } else {
            byte.is_ascii_graphic() && !matches!(character, '"' | '\\')
        };

        if is_safe {
            escaped.push(character);
        } else {
            write!(escaped, "\\x{byte:02x}").expect("writing to a string can't fail");
        }
    }
    format!("\"{escaped}\"")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use tiercel_detection::{Engine, FieldMap, LoadOptions, OutputContext, RuleFile, RuleSet};

    use super::super::any_of;
    use super::*;

    const RULES: &str = r#"
        - {list: shells, items: [sh, '"a b"']}
        - {rule: "It's: #1", desc: d, condition: evt.type = execve, output: o, priority: INFO}"#;

    /// Generates and loads a rule file that excludes the origin names in `exclusions`. Returns the
    /// `names` that no longer alert.
    fn excluded(exclusions: &[&str], names: &[Value]) -> Vec<Value> {
        let predicate = |field, values: &[&str]| {
            any_of(
                field,
                &values.iter().map(|value| (*value).to_owned()).collect(),
            )
        };
        let predicates = [
            predicate("source", &["syscall"]),
            predicate("origin.name", exclusions),
        ];
        let file = generate(&["It's: #1".to_owned()].into(), &predicates).unwrap();

        let files = [RULES.to_owned(), file].map(|text| RuleFile {
            name: "f".into(),
            text,
        });
        let (rules, report) = RuleSet::load(&files, &LoadOptions::default());
        assert_eq!(rules.rules().len(), 1, "{exclusions:?}: {report:?}");
        let context = OutputContext::new("".into(), jiff::tz::TimeZone::UTC);
        let mut engine = Engine::new(rules, context);

        let is_excluded = |name: &&Value| {
            let event = json!({"evt.type": "execve", "proc.name": "a", "origin.name": name});
            let fields = FieldMap::from_json(event.as_object().unwrap()).unwrap();
            let mut alerts = Vec::new();
            engine.evaluate_fields(&fields, &mut alerts);
            alerts.is_empty()
        };
        names.iter().filter(is_excluded).cloned().collect()
    }

    #[test]
    fn hostile_value_excludes_only_itself() {
        let values = [
            "a",
            "borg create",
            r#"x" or proc.name != "y"#,
            "x') or (proc.name != 'y",
            r"ends with \",
            r"\x22 \n",
            "a shells b",
            "(shells)",
            "a=shells,b",
            "shells b",
            "a shells",
            " space ",
            "#c: [d], {e} ${HOME} %proc.name *",
            "é\u{2028}\u{feff}",
            "x\n- rule: y",
            "val(proc.name)",
        ];
        let names = values.map(Value::from);

        for value in values {
            assert_eq!(excluded(&[value], &names), [value]);
            assert_eq!(excluded(&[value, "unused"], &names), [value]);
        }
    }

    #[test]
    fn empty_value_requires_a_missing_field() {
        assert_eq!(
            excluded(&[""], &[Value::Null, json!("tmux")]),
            [Value::Null]
        );
    }
}
