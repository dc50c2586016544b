//! Writes an exception as an item of a rule file, for Falco and for agents without signing keys.

use serde_json::{Value, json};
use tiercel_alert::Text;
use tiercel_detection::search::quote;
use tiercel_state::{Exception, ExceptionField};

/// Returns the YAML that adds the exception to its rule; `None` if the exception expires, which a
/// rule file cannot express.
pub(super) fn text(id: &str, exception: &Exception) -> Option<String> {
    if exception.expires_at.is_some() {
        return None;
    }

    // The comment has the author, the reason and the condition. It must stay on one line, or its
    // text could add YAML.
    let comment = format!(
        "{}: {} ({})",
        exception.author,
        exception.reason,
        exception.condition()
    );
    let comment = comment.replace(|c: char| c.is_control() || c.is_whitespace(), " ");
    let kind = if exception.is_correlation {
        "correlation"
    } else {
        "rule"
    };

    let hosts = (!exception.hosts.is_empty()).then(|| ExceptionField {
        name: "evt.hostname".into(),
        operator: "=".into(),
        values: exception.hosts.clone(),
    });

    // An exception of Falco has parallel lists of fields, operators (`comps`) and values. They are
    // written as JSON, which is valid YAML.
    let list = |part: fn(&ExceptionField) -> Value| {
        Value::from_iter(exception.fields.iter().chain(&hosts).map(part))
    };
    let lines = [
        format!("# {comment}"),
        format!("- {kind}: {}", json!(exception.rule)),
        "  override: {exceptions: append}".to_owned(),
        "  exceptions:".to_owned(),
        format!("    - name: tiercel_{id}"),
        format!("      fields: {}", list(|field| json!(field.name))),
        format!(
            "      comps: {}",
            list(|field| json!(field.operator_for_values()))
        ),
        format!("      values: [{}]", list(|field| operand(&field.values))),
    ];
    Some(lines.join("\n") + "\n")
}

fn operand(values: &[Text]) -> Value {
    match values {
        [value] => json!(literal(value)),
        several => several.iter().map(|value| literal(value)).collect(),
    }
}

/// Quotes an attacker-chosen value for a condition. The rule loader expands a list name between two
/// delimiters, even within quotes. To prevent that, the delimiters are escaped if the value has two
/// or more.
fn literal(value: &str) -> String {
    const DELIMITERS: [char; 5] = [' ', '(', ')', ',', '='];
    let escape = |text: String, delimiter: char| {
        text.replace(delimiter, &format!("\\x{:02x}", u32::from(delimiter)))
    };
    if value.matches(DELIMITERS).count() < 2 {
        quote(value)
    } else {
        DELIMITERS.into_iter().fold(quote(value), escape)
    }
}

#[cfg(test)]
mod tests {
    use tiercel_detection::{Engine, FieldMap, LoadOptions, OutputContext, RuleFile, RuleSet};
    use tiercel_state::UnixMillis;

    use super::*;

    const RULES: &str = r#"
        - {list: shells, items: [sh, '"a b"']}
        - {rule: "It's: #1", desc: d, condition: evt.type = execve, output: o, priority: INFO}"#;

    /// Attackers choose the values in alerts, and could try to make an analyst's exception wider.
    /// For each tricky value, the test writes an exception for that command line as a rule file,
    /// loads it after `RULES`, and checks which command lines no longer raise an alert.
    #[test]
    fn rule_file_excludes_exactly_what_was_tested() {
        // The values try quotes, escapes, spaces and the syntax of YAML and of conditions. `RULES`
        // has one rule and the list `shells`, whose name must not be expanded within a value.
        let values = [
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
            "a  b",
            "#c: [d], {e} ${HOME} %proc.name *",
            "é\u{2028}\u{feff}",
            "null",
            "val(proc.name)",
        ];

        // Each value is tried alone, and in a list with another one.
        for (value, listed) in values
            .into_iter()
            .flat_map(|value| [(value, 1), (value, 2)])
        {
            // The exception excludes events with this command line. Its reason tries to add a rule.
            let field = |name: &str, value: &str| ExceptionField {
                name: name.into(),
                operator: "=".into(),
                values: [value, "unused"][..listed]
                    .iter()
                    .map(|it| (*it).into())
                    .collect(),
            };
            let exception = Exception {
                rule: "It's: #1".into(),
                is_correlation: false,
                fields: vec![field("proc.exepath", "/a"), field("proc.cmdline", value)],
                hosts: Vec::new(),
                expires_at: None,
                reason: "r\n- rule: x\u{2028}- y".into(),
                author: "ada".into(),
                proposed_at: UnixMillis(0),
                accepted_by: None,
                signed: None,
            };

            // The generated file must load, and must add no rule.
            let id = "1";
            let files = [RULES.to_owned(), text(id, &exception).unwrap()];
            let (rules, report) = RuleSet::load(
                &files.map(|text| RuleFile {
                    name: "f".into(),
                    text,
                }),
                &LoadOptions::default(),
            );
            assert_eq!(rules.rules().len(), 1, "{value}: {report:?}");

            // Of all the command lines, only the one in the exception must raise no alert. The
            // further command line `a` is what `val(proc.name)` would match if it were evaluated.
            let mut engine = Engine::new(
                rules,
                OutputContext::new("".into(), jiff::tz::TimeZone::UTC),
            );
            let is_excluded = |command: &&str| {
                let event = json!({"evt.type": "execve", "proc.exepath": "/a", "proc.name": "a", "proc.cmdline": command});
                let mut alerts = Vec::new();
                engine.evaluate_fields(
                    &FieldMap::from_json(event.as_object().unwrap()).unwrap(),
                    &mut alerts,
                );
                alerts.is_empty()
            };
            assert_eq!(
                Vec::from_iter(values.into_iter().chain(["a"]).filter(is_excluded)),
                [value]
            );
        }
    }
}
