//! Converts templates of Go (https://pkg.go.dev/text/template) to those of Jinja: fields, `if`, `range` and common functions.

use super::alertmanager::label;

/// What `.` is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Dot {
    /// The output fields, in `templatedfields` of falcosidekick.
    Fields,
    /// An alert, in its `messageformat`.
    Event,
    /// A notification of Alertmanager.
    Notification,
    /// One of its alerts, in a loop.
    Alert,
    /// A text in a loop.
    Item,
}

/// The part of a template that has no equivalent.
type Result<T> = std::result::Result<T, String>;

/// Returns the template of Jinja, or the first name that cannot be converted.
pub(super) fn jinja(template: &str, dot: Dot) -> Result<String> {
    let mut converted = String::new();
    // The tag that ends each open block, and what `.` is in it.
    let mut blocks = vec![("", dot)];
    let mut rest = template;
    while let Some((before, after)) = rest.split_once("{{") {
        let (action, after) = after.split_once("}}").ok_or("{{")?;
        let before = if action.starts_with("- ") {
            before.trim_end()
        } else {
            before
        };
        rest = if action.ends_with(" -") {
            after.trim_start()
        } else {
            after
        };
        let action = action.strip_prefix("- ").unwrap_or(action);
        converted.push_str(&literal(before));
        converted.push_str(&tag(
            action.strip_suffix(" -").unwrap_or(action).trim(),
            &mut blocks,
        )?);
    }
    if blocks.len() > 1 {
        Err("a block without `end`".to_owned())
    } else {
        Ok(converted + &literal(rest))
    }
}

/// Returns a template that prints this text.
pub(super) fn literal(text: &str) -> String {
    text.replace("{{", "{{ '{{' }}")
        .replace("{%", "{{ '{%' }}")
        .replace("{#", "{{ '{#' }}")
}

fn tag(action: &str, blocks: &mut Vec<(&str, Dot)>) -> Result<String> {
    let (_, dot) = *blocks.last().ok_or("end")?;
    let (keyword, rest) = action
        .split_once(char::is_whitespace)
        .unwrap_or((action, ""));
    Ok(match (keyword, rest.trim().strip_prefix("if ")) {
        _ if action.starts_with("/*") => String::new(),
        ("if", _) => {
            blocks.push(("endif", dot));
            format!("{{% if {} %}}", expression(rest, dot)?)
        }
        ("else", Some(condition)) => format!("{{% elif {} %}}", expression(condition, dot)?),
        ("else", None) if rest.is_empty() => "{% else %}".to_owned(),
        ("range", _) => {
            let (name, inner) = if rest.contains(".Alerts") {
                ("alert", Dot::Alert)
            } else {
                ("item", Dot::Item)
            };
            let list = expression(rest, dot)?;
            // Go ranges over the values of a mapping, Jinja over its keys.
            if inner == Dot::Item && list != "tags" {
                return Err(action.to_owned());
            }
            blocks.push(("endfor", inner));
            format!("{{% for {name} in {list} %}}")
        }
        ("end", _) if blocks.len() > 1 => {
            format!("{{% {} %}}", blocks.pop().unwrap_or(("", dot)).0)
        }
        _ => format!("{{{{ {} }}}}", expression(action, dot)?),
    })
}

/// Converts a pipeline: the result of each command is the last argument of the next.
fn expression(pipeline: &str, dot: Dot) -> Result<String> {
    let mut result = None;
    for command in words(pipeline)?.split(|word| *word == "|") {
        result = Some(match command {
            [value] if result.is_none() => operand(value, dot)?,
            ["index", mapping, key] if result.is_none() => {
                field(&format!("{mapping}\0{}", text(key)?), dot)?
            }
            ["template", ..] => return Err("template".to_owned()),
            [function, arguments @ ..] => {
                let arguments = arguments
                    .iter()
                    .map(|argument| operand(argument, dot))
                    .chain(result.map(Ok));
                call(function, &arguments.collect::<Result<Vec<_>>>()?)?
            }
            [] => return Err(pipeline.to_owned()),
        });
    }
    result.ok_or_else(|| pipeline.to_owned())
}

/// Splits at `|` and white space outside of quotes and parentheses.
fn words(text: &str) -> Result<Vec<&str>> {
    let (mut words, mut start, mut depth, mut quote, mut is_escaped) =
        (Vec::new(), 0, 0, None, false);
    for (at, next) in text.char_indices() {
        match next {
            _ if is_escaped => {}
            _ if quote == Some(next) => quote = None,
            _ if quote.is_some() => {}
            '"' | '`' => quote = Some(next),
            '(' => depth += 1,
            ')' => depth -= 1,
            _ if depth == 0 && (next == '|' || next.is_whitespace()) => {
                words.extend([&text[start..at], if next == '|' { "|" } else { "" }]);
                start = at + next.len_utf8();
            }
            _ => {}
        }
        is_escaped = next == '\\' && quote == Some('"') && !is_escaped;
    }
    words.push(&text[start..]);
    words.retain(|word| !word.is_empty());
    if depth == 0 && quote.is_none() {
        Ok(words)
    } else {
        Err(text.to_owned())
    }
}

fn call(function: &str, arguments: &[String]) -> Result<String> {
    let compare = |operator: &str| {
        Some(arguments.join(&format!(" {operator} "))).filter(|_| arguments.len() == 2)
    };
    let converted = match (function, arguments) {
        // In falcosidekick it is a number.
        _ if arguments.iter().any(|it| it == "priority")
            && arguments.iter().any(|it| it.parse::<u64>().is_ok()) =>
        {
            return Err(format!("{function} .Priority"));
        }
        ("toUpper", [text]) => Some(format!("{text} | upper")),
        ("toLower", [text]) => Some(format!("{text} | lower")),
        ("title", [text]) => Some(format!("{text} | title")),
        ("trimSpace", [text]) => Some(format!("{text} | trim")),
        ("len", [list]) => Some(format!("{list} | length")),
        ("join", [separator, list]) => Some(format!("{list} | join({separator})")),
        ("not", [value]) => Some(format!("not {value}")),
        ("and" | "or", _) => Some(arguments.join(&format!(" {function} "))),
        ("eq", [value, others @ ..]) if others.len() > 1 => {
            Some(format!("{value} in [{}]", others.join(", ")))
        }
        ("eq", _) => compare("=="),
        ("ne", _) => compare("!="),
        ("gt", _) => compare(">"),
        ("ge", _) => compare(">="),
        ("lt", _) => compare("<"),
        ("le", _) => compare("<="),
        _ => None,
    };
    converted
        .map(|converted| format!("({converted})"))
        .ok_or_else(|| function.to_owned())
}

fn operand(word: &str, dot: Dot) -> Result<String> {
    if let Some(inner) = word
        .strip_prefix('(')
        .and_then(|word| word.strip_suffix(')'))
    {
        expression(inner, dot)
    } else if word.starts_with(['"', '`']) {
        Ok(quoted(&text(word)?))
    } else if word.parse::<u64>().is_ok() || word == "true" || word == "false" {
        Ok(word.to_owned())
    } else {
        field(word, dot)
    }
}

fn text(word: &str) -> Result<String> {
    let raw = word
        .strip_prefix('`')
        .and_then(|word| word.strip_suffix('`'))
        .map(str::to_owned);
    raw.or_else(|| serde_json::from_str(word).ok())
        .ok_or_else(|| word.to_owned())
}

fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// Converts `.Name` or `.Mapping.key`. The key of `index` follows a null character, because it can have dots.
fn field(path: &str, dot: Dot) -> Result<String> {
    let unknown = || path.replace('\0', ".");
    let (names, key) = path
        .split_once('\0')
        .map_or((path, None), |(names, key)| (names, Some(key)));
    let names = names
        .strip_prefix('.')
        .ok_or_else(unknown)?
        .split('.')
        .filter(|name| !name.is_empty());
    let names: Vec<&str> = names.chain(key).collect();
    let of = if dot == Dot::Alert { "alert" } else { "alerts" };
    Ok(match (dot, &names[..]) {
        (Dot::Item, []) => "item".to_owned(),
        (Dot::Fields, [name]) | (Dot::Event, ["OutputFields", name]) => {
            format!("output_fields[{}]", quoted(name))
        }
        (
            Dot::Event,
            [name @ ("Rule" | "Priority" | "Output" | "Time" | "Hostname" | "Source" | "Tags")],
        ) => name.to_ascii_lowercase(),
        (Dot::Notification | Dot::Alert, ["Status"]) => {
            r#"("resolved" if event == "resolved" else "firing")"#.to_owned()
        }
        (Dot::Event, ["Priority", "String"]) => "priority".to_owned(),
        (Dot::Notification, ["Alerts"]) => "alerts".to_owned(),
        (Dot::Notification, ["Alerts", "Firing"]) => {
            r#"([] if event == "resolved" else alerts)"#.to_owned()
        }
        (Dot::Notification, ["Alerts", "Resolved"]) => {
            r#"(alerts if event == "resolved" else [])"#.to_owned()
        }
        (Dot::Notification, ["Receiver"]) => "tiercel.receiver".to_owned(),
        (Dot::Notification, ["ExternalURL"]) => "(external_url | safe)".to_owned(),
        (Dot::Alert, ["GeneratorURL"]) => "(link | safe)".to_owned(),
        (Dot::Alert, ["StartsAt"]) => "alert.tiercel.first_seen".to_owned(),
        (Dot::Notification, ["CommonLabels" | "GroupLabels", name])
        | (Dot::Alert, ["Labels", name]) => match *name {
            "SortedPairs" | "Names" | "Values" | "Remove" => return Err(unknown()),
            "source" => quoted("falco"),
            "severity" => format!("({of} | label(\"severity\"))"),
            _ => format!("({of} | label({}))", quoted(&label(name))),
        },
        // falcosidekick sends these.
        (Dot::Notification, ["CommonAnnotations", name]) | (Dot::Alert, ["Annotations", name]) => {
            match *name {
                "summary" => format!("({of} | label(\"rule\"))"),
                "description" | "info" => format!("({of} | label(\"output\"))"),
                _ => return Err(unknown()),
            }
        }
        _ => return Err(unknown()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_blocks_and_functions_are_converted() {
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
            assert_eq!(jinja(go, Dot::Notification).unwrap_err(), expected, "{go}");
        }
        assert_eq!(jinja("{{ . }}", Dot::Fields).unwrap_err(), ".");
        assert_eq!(jinja("{{ .a | lower }}", Dot::Fields).unwrap_err(), "lower");
        assert_eq!(
            jinja(r#"{{ printf "%s" .a }}"#, Dot::Fields).unwrap_err(),
            "printf"
        );
        assert_eq!(
            jinja("{{ if ge .Priority 5 }}!{{ end }}", Dot::Event).unwrap_err(),
            "ge .Priority"
        );
    }
}
