//! Converts templates of Go (https://pkg.go.dev/text/template) to those of Jinja: fields, `if`,
//! `range` and common functions.

use super::labels::{field_of_label, is_ambiguous};

/// What the dot stands for in a Go template, as in `{{ .Rule }}`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Dot {
    /// The output fields, in `templatedfields` of falcosidekick.
    Fields,
    /// An alert, in `messageformat` of falcosidekick.
    Event,
    /// A notification of Alertmanager.
    Notification,
    /// An alert of Alertmanager, within `range .Alerts`.
    Alert,
    /// A tag, within `range .Tags`.
    Item,
}

/// An `if` or a `range` whose `end` has not been read yet.
#[derive(Debug, Clone, Copy)]
struct Block {
    /// The Jinja tag that closes the block.
    end_tag: &'static str,
    /// What the dot stands for within the block.
    dot: Dot,
}

/// The part of a template that cannot be converted. It may contain a secret.
#[derive(Debug, thiserror::Error)]
pub(super) enum Unsupported {
    #[error("{{{{")]
    UnclosedAction,
    #[error("a block without `end`")]
    UnclosedBlock,
    /// A malformed pipeline or string.
    #[error("{0}")]
    Syntax(String),
    /// An action, such as `template` or a `range` over a mapping.
    #[error("{0}")]
    Action(String),
    #[error("{0}")]
    Function(String),
    #[error("{0}")]
    Field(String),
    #[error("{function} .Priority")]
    NumericPriority { function: String },
}

type Result<T> = std::result::Result<T, Unsupported>;

/// Converts a Go template to Jinja. The error is the first part that cannot be converted. `dot` is
/// what `.` stands for in the template.
pub(super) fn jinja(template: &str, dot: Dot) -> Result<String> {
    let mut converted = String::new();
    let mut open_blocks = Vec::new();
    let mut rest = template;
    while let Some((mut before, from_action)) = rest.split_once("{{") {
        let (action, after) = from_action
            .split_once("}}")
            .ok_or(Unsupported::UnclosedAction)?;

        // `{{- ` and ` -}}` remove the white space next to the action.
        if action.starts_with("- ") {
            before = before.trim_end();
        }
        rest = if action.ends_with(" -") {
            after.trim_start()
        } else {
            after
        };
        let action = action.strip_prefix("- ").unwrap_or(action);
        let action = action.strip_suffix(" -").unwrap_or(action).trim();

        // `literal` escapes plain text that Jinja would read as its own syntax.
        converted.push_str(&literal(before));
        converted.push_str(&convert_action(action, dot, &mut open_blocks)?);
    }

    if !open_blocks.is_empty() {
        return Err(Unsupported::UnclosedBlock);
    }
    Ok(converted + &literal(rest))
}

/// Returns a Jinja template that prints this text.
pub(super) fn literal(text: &str) -> String {
    text.replace("{{", "{{ '{{' }}")
        .replace("{%", "{{ '{%' }}")
        .replace("{#", "{{ '{#' }}")
}

/// Converts the text between `{{` and `}}` to a Jinja tag, and opens or closes a block. `outer_dot`
/// is what the dot stands for outside of all blocks.
fn convert_action(action: &str, outer_dot: Dot, open_blocks: &mut Vec<Block>) -> Result<String> {
    let is_comment = action.starts_with("/*");
    if is_comment {
        return Ok(String::new());
    }

    let dot = open_blocks.last().map_or(outer_dot, |block| block.dot);
    let (keyword, rest) = action
        .split_once(char::is_whitespace)
        .unwrap_or((action, ""));
    if keyword == "else"
        && let Some(condition) = rest.trim().strip_prefix("if ")
    {
        return Ok(format!("{{% elif {} %}}", expression(condition, dot)?));
    }
    if keyword == "end"
        && let Some(block) = open_blocks.pop()
    {
        return Ok(format!("{{% {} %}}", block.end_tag));
    }

    match keyword {
        "if" => {
            open_blocks.push(Block {
                end_tag: "endif",
                dot,
            });
            Ok(format!("{{% if {} %}}", expression(rest, dot)?))
        }
        "else" if rest.is_empty() => Ok("{% else %}".to_owned()),
        "range" => {
            let list = expression(rest, dot)?;

            // Go binds each item to the dot, while Jinja needs a named variable. Only the alerts
            // and the tags are known to be lists.
            let (variable, dot) = if rest.contains(".Alerts") {
                ("alert", Dot::Alert)
            } else if list == "tags" {
                ("item", Dot::Item)
            } else {
                // This may be a mapping. Go would range over its values, but Jinja over its keys.
                return Err(Unsupported::Action(action.to_owned()));
            };
            open_blocks.push(Block {
                end_tag: "endfor",
                dot,
            });
            Ok(format!("{{% for {variable} in {list} %}}"))
        }
        _ => Ok(format!("{{{{ {} }}}}", expression(action, dot)?)),
    }
}

/// Converts a pipeline: the result of each command is the last argument of the next.
fn expression(pipeline: &str, dot: Dot) -> Result<String> {
    let mut result = None;
    for command in words(pipeline)?.split(|word| *word == "|") {
        let converted = match command {
            [value] if result.is_none() => operand(value, dot)?,
            ["index", mapping, key] if result.is_none() => {
                field(mapping, Some(&unquote(key)?), dot)?
            }
            ["template", ..] => return Err(Unsupported::Action("template".to_owned())),
            [function, operands @ ..] => {
                let mut arguments = Vec::new();
                for word in operands {
                    arguments.push(operand(word, dot)?);
                }
                arguments.extend(result);
                call(function, &arguments)?
            }
            [] => return Err(Unsupported::Syntax(pipeline.to_owned())),
        };
        result = Some(converted);
    }
    result.ok_or_else(|| Unsupported::Syntax(pipeline.to_owned()))
}

/// Splits at `|` and white space outside of quotes and parentheses. Each `|` is a word of its own.
/// Returns the text as the error if a quote or a parenthesis is not matched.
fn words(text: &str) -> Result<Vec<&str>> {
    let mut words = Vec::new();
    let mut word_start = 0;
    let mut open_parentheses = 0;
    let mut open_quote = None;
    let mut is_escaped = false;

    for (at, next) in text.char_indices() {
        match next {
            _ if is_escaped => {}
            _ if open_quote == Some(next) => open_quote = None,
            _ if open_quote.is_some() => {}
            '"' | '`' => open_quote = Some(next),
            '(' => open_parentheses += 1,
            ')' => open_parentheses -= 1,
            _ if open_parentheses == 0 && (next == '|' || next.is_whitespace()) => {
                words.push(&text[word_start..at]);
                if next == '|' {
                    words.push("|");
                }
                word_start = at + next.len_utf8();
            }
            _ => {}
        }
        is_escaped = next == '\\' && open_quote == Some('"') && !is_escaped;
    }
    if open_parentheses != 0 || open_quote.is_some() {
        return Err(Unsupported::Syntax(text.to_owned()));
    }

    words.push(&text[word_start..]);
    words.retain(|word| !word.is_empty());
    Ok(words)
}

/// Converts the call of a function. The arguments are already converted.
fn call(function: &str, arguments: &[String]) -> Result<String> {
    // The priority is a number in falcosidekick, but a name in Tiercel, so a comparison with a
    // number cannot be converted.
    let has_priority = arguments.iter().any(|argument| argument == "priority");
    let has_number = arguments
        .iter()
        .any(|argument| argument.parse::<u64>().is_ok());
    if has_priority && has_number {
        return Err(Unsupported::NumericPriority {
            function: function.to_owned(),
        });
    }

    let converted = match (function, arguments) {
        ("toUpper", [text]) => format!("{text} | upper"),
        ("toLower", [text]) => format!("{text} | lower"),
        ("title", [text]) => format!("{text} | title"),
        ("trimSpace", [text]) => format!("{text} | trim"),
        ("len", [list]) => format!("{list} | length"),
        ("join", [separator, list]) => format!("{list} | join({separator})"),
        ("not", [value]) => format!("not {value}"),
        ("and" | "or", _) => arguments.join(&format!(" {function} ")),

        // Go's `eq` is true if its first argument equals any of the others.
        ("eq", [value, others @ ..]) if others.len() > 1 => {
            format!("{value} in [{}]", others.join(", "))
        }
        ("eq", [left, right]) => format!("{left} == {right}"),
        ("ne", [left, right]) => format!("{left} != {right}"),
        ("gt", [left, right]) => format!("{left} > {right}"),
        ("ge", [left, right]) => format!("{left} >= {right}"),
        ("lt", [left, right]) => format!("{left} < {right}"),
        ("le", [left, right]) => format!("{left} <= {right}"),
        _ => return Err(Unsupported::Function(function.to_owned())),
    };
    Ok(format!("({converted})"))
}

/// Converts a pipeline in parentheses, a literal or a field.
fn operand(word: &str, dot: Dot) -> Result<String> {
    if let Some(inner) = word
        .strip_prefix('(')
        .and_then(|word| word.strip_suffix(')'))
    {
        expression(inner, dot)
    } else if word.starts_with(['"', '`']) {
        Ok(quoted(&unquote(word)?))
    } else if word.parse::<u64>().is_ok() || word == "true" || word == "false" {
        Ok(word.to_owned())
    } else {
        field(word, None, dot)
    }
}

/// Returns the text of a Go string in double quotes or backticks.
fn unquote(word: &str) -> Result<String> {
    let raw = word
        .strip_prefix('`')
        .and_then(|word| word.strip_suffix('`'))
        .map(str::to_owned);
    raw.or_else(|| serde_json::from_str(word).ok())
        .ok_or_else(|| Unsupported::Syntax(word.to_owned()))
}

fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// Converts `.Name` or `.Mapping.key`. `key` is the argument of `index`, which can contain dots.
fn field(path: &str, key: Option<&str>, dot: Dot) -> Result<String> {
    let converted = path.strip_prefix('.').and_then(|path| {
        let names = path.split('.').filter(|name| !name.is_empty());
        let names: Vec<&str> = names.chain(key).collect();
        variable(dot, &names)
    });
    converted.ok_or_else(|| match key {
        Some(key) => Unsupported::Field(format!("{path}.{key}")),
        None => Unsupported::Field(path.to_owned()),
    })
}

/// Returns the Jinja expression for a field path such as `.Labels.rule`, split into `names`.
/// Returns `None` if Tiercel has no equivalent. `dot` is the object at which the path starts.
/// `Fields`, `Event` and `Item` occur in templates of falcosidekick, and `Notification` and `Alert`
/// in those of Alertmanager.
fn variable(dot: Dot, names: &[&str]) -> Option<String> {
    Some(match (dot, names) {
        (Dot::Item, []) => "item".to_owned(),
        (Dot::Fields, [name]) | (Dot::Event, ["OutputFields", name]) => {
            format!("output_fields[{}]", quoted(name))
        }
        (
            Dot::Event,
            [name @ ("Rule" | "Priority" | "Output" | "Time" | "Hostname" | "Source" | "Tags")],
        ) => name.to_ascii_lowercase(),
        (Dot::Event, ["Priority", "String"]) => "priority".to_owned(),

        // In our templates, `event` says why the notification is sent. All its alerts are either
        // resolved or firing.
        (Dot::Notification | Dot::Alert, ["Status"]) => {
            r#"("resolved" if event == "resolved" else "firing")"#.to_owned()
        }
        (Dot::Notification, ["Alerts"]) => "alerts".to_owned(),
        (Dot::Notification, ["Alerts", "Firing"]) => {
            r#"([] if event == "resolved" else alerts)"#.to_owned()
        }
        (Dot::Notification, ["Alerts", "Resolved"]) => {
            r#"(alerts if event == "resolved" else [])"#.to_owned()
        }
        (Dot::Notification, ["Receiver"]) => "tiercel.receiver".to_owned(),
        (Dot::Notification, ["ExternalURL"]) => "(external_url | safe)".to_owned(),
        (Dot::Notification, ["CommonLabels" | "GroupLabels", name]) => label("alerts", name)?,
        (Dot::Notification, ["CommonAnnotations", name]) => annotation("alerts", name)?,

        (Dot::Alert, ["GeneratorURL"]) => "(link | safe)".to_owned(),
        (Dot::Alert, ["StartsAt"]) => "alert.tiercel.first_seen".to_owned(),
        (Dot::Alert, ["Labels", name]) => label("alert", name)?,
        (Dot::Alert, ["Annotations", name]) => annotation("alert", name)?,
        _ => return None,
    })
}

/// Returns the Jinja expression for a label of `subject`, which is `alert` or `alerts`.
fn label(subject: &str, name: &str) -> Option<String> {
    match name {
        // These are methods of the set of labels.
        "SortedPairs" | "Names" | "Values" | "Remove" => None,
        "source" => Some(quoted("falco")),
        "severity" => Some(format!("({subject} | label(\"severity\"))")),
        // The label may stand for a field of Falco or for a custom field. With the wrong guess the
        // template would show nothing, so the template is left out with a note.
        _ if is_ambiguous(name) => None,
        _ => Some(format!(
            "({subject} | label({}))",
            quoted(&field_of_label(name))
        )),
    }
}

/// Returns the Jinja expression for an annotation that falcosidekick sends to Alertmanager.
fn annotation(subject: &str, name: &str) -> Option<String> {
    match name {
        "summary" => Some(format!("({subject} | label(\"rule\"))")),
        "description" | "info" => Some(format!("({subject} | label(\"output\"))")),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_blocks_and_functions_are_converted() {
        // Each case is what the dot stands for, a Go template, and the equivalent in Jinja. In
        // falcosidekick, the dot is either the output fields of an alert or the whole alert
        // (`Event`). In the second case, the comment vanishes with the spaces around it, and the
        // plain text `{%` must be escaped for Jinja.
        for (dot, go, expected) in [
            (
                Dot::Fields,
                r#"{{ or (index . "k8s.ns.name") .team `a"b` }}"#,
                r#"{{ (output_fields["k8s.ns.name"] or output_fields["team"] or "a\"b") }}"#,
            ),
            (Dot::Fields, "a {{- /* b */ -}} {% c", "a{{ '{%' }} c"),
            (
                Dot::Event,
                r#"*{{.Rule|toUpper}}* {{ index .OutputFields "a | b" }}"#,
                r#"*{{ (rule | upper) }}* {{ output_fields["a | b"] }}"#,
            ),
            (
                Dot::Event,
                "{{ range .Tags }}#{{ . }} {{ end }}",
                "{% for item in tags %}#{{ item }} {% endfor %}",
            ),
            (
                Dot::Event,
                r#"{{ if eq .Rule "a" "b" }}1{{ else if .Tags }}2{{ else }}3{{ end }}"#,
                r#"{% if (rule in ["a", "b"]) %}1{% elif tags %}2{% else %}3{% endif %}"#,
            ),
        ] {
            assert_eq!(jinja(go, dot).unwrap(), expected);
        }
    }

    #[test]
    fn what_has_no_equivalent_is_named() {
        // Each case is a Go template of Alertmanager that is malformed or uses something that
        // Tiercel lacks, and the part of it that the error names.
        for (go, expected) in [
            (r#"{{ template "slack.title" . }}"#, "template"),
            (r#"{{ .Status | reReplaceAll "a" "b" }}"#, "reReplaceAll"),
            (
                "{{ range .CommonLabels.SortedPairs }}{{ end }}",
                ".CommonLabels.SortedPairs",
            ),
            ("{{ with .Status }}{{ end }}", "with"),
            (
                "{{ .CommonAnnotations.runbook }}",
                ".CommonAnnotations.runbook",
            ),
            ("{{ if .Status }}", "a block without `end`"),
            ("{{ end }}", "end"),
            ("{{ .Status", "{{"),
            ("{{ }}", ""),
        ] {
            assert_eq!(
                jinja(go, Dot::Notification).unwrap_err().to_string(),
                expected,
                "{go}"
            );
        }

        // The remaining templates are those of falcosidekick, where the dot is the fields or the
        // event. The priority is a number there but a name in Tiercel, so it cannot be compared
        // with 5.
        assert_eq!(jinja("{{ . }}", Dot::Fields).unwrap_err().to_string(), ".");
        assert_eq!(
            jinja("{{ .a | lower }}", Dot::Fields)
                .unwrap_err()
                .to_string(),
            "lower"
        );
        assert_eq!(
            jinja(r#"{{ printf "%s" .a }}"#, Dot::Fields)
                .unwrap_err()
                .to_string(),
            "printf"
        );
        assert_eq!(
            jinja("{{ if ge .Priority 5 }}!{{ end }}", Dot::Event)
                .unwrap_err()
                .to_string(),
            "ge .Priority"
        );
    }
}
