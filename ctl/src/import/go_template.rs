//! Converts Go templates (https://pkg.go.dev/text/template) to Jinja. Supports fields, `if`,
//! `range` and common functions.

/// What the dot (`.`) refers to in a Go template, as in `{{ .Rule }}`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Dot {
    /// The output fields, in falcosidekick's `templatedfields`.
    Fields,
    /// An alert, in falcosidekick's `messageformat`.
    Event,
    /// A tag, within `range .Tags`.
    Tag,
}

/// An open `if` or `range` block.
#[derive(Debug, Clone, Copy)]
struct Block {
    /// The Jinja tag that closes the block.
    end_tag: &'static str,
    /// The value of dot inside the block.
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
    /// An unsupported action, such as `template` or a `range` over a map.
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

/// Converts a Go template to Jinja. Fails on the first unsupported construct.
pub(super) fn to_jinja(template: &str, dot: Dot) -> Result<String> {
    let mut converted = String::new();
    let mut open_blocks = Vec::new();
    let mut rest = template;
    while let Some((mut before, from_action)) = rest.split_once("{{") {
        let (action, after) = from_action
            .split_once("}}")
            .ok_or(Unsupported::UnclosedAction)?;

        // `{{- ` and ` -}}` trim adjacent whitespace.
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

        converted.push_str(&escape_jinja(before));
        converted.push_str(&convert_action(action, dot, &mut open_blocks)?);
    }

    if !open_blocks.is_empty() {
        return Err(Unsupported::UnclosedBlock);
    }
    Ok(converted + &escape_jinja(rest))
}

/// Escapes `text` so that Jinja renders it verbatim.
pub(super) fn escape_jinja(text: &str) -> String {
    text.replace("{{", "{{ '{{' }}")
        .replace("{%", "{{ '{%' }}")
        .replace("{#", "{{ '{#' }}")
}

/// Converts the text between `{{` and `}}` to a Jinja tag, updating `open_blocks`.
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
        return Ok(format!(
            "{{% elif {} %}}",
            convert_pipeline(condition, dot)?
        ));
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
            Ok(format!("{{% if {} %}}", convert_pipeline(rest, dot)?))
        }
        "else" if rest.is_empty() => Ok("{% else %}".to_owned()),
        "range" => {
            // Only the tags are known to be a list. Anything else could be a map, where Go iterates
            // over the values but Jinja iterates over the keys.
            if convert_pipeline(rest, dot)? != "tags" {
                return Err(Unsupported::Action(action.to_owned()));
            }

            open_blocks.push(Block {
                end_tag: "endfor",
                dot: Dot::Tag,
            });
            Ok("{% for item in tags %}".to_owned())
        }
        _ => Ok(format!("{{{{ {} }}}}", convert_pipeline(action, dot)?)),
    }
}

/// Converts a pipeline: the result of each command is the last argument of the next.
fn convert_pipeline(pipeline: &str, dot: Dot) -> Result<String> {
    let mut result = None;
    for command in split_words(pipeline)?.split(|word| *word == "|") {
        let converted = match command {
            [value] if result.is_none() => convert_operand(value, dot)?,
            ["index", mapping, key] if result.is_none() => {
                convert_field(mapping, Some(&unquote(key)?), dot)?
            }
            ["template", ..] => return Err(Unsupported::Action("template".to_owned())),
            [function, operands @ ..] => {
                let mut arguments = Vec::new();
                for word in operands {
                    arguments.push(convert_operand(word, dot)?);
                }
                arguments.extend(result);
                convert_call(function, &arguments)?
            }
            [] => return Err(Unsupported::Syntax(pipeline.to_owned())),
        };
        result = Some(converted);
    }
    result.ok_or_else(|| Unsupported::Syntax(pipeline.to_owned()))
}

/// Splits on `|` and whitespace outside quotes and parentheses, keeping each `|` as a separate
/// word. Fails on unbalanced quotes or parentheses.
fn split_words(text: &str) -> Result<Vec<&str>> {
    let mut words = Vec::new();
    let mut word_start = 0;
    let mut open_parentheses = 0;
    let mut open_quote = None;
    let mut is_escaped = false;

    for (offset, c) in text.char_indices() {
        match c {
            _ if is_escaped => {}
            _ if open_quote == Some(c) => open_quote = None,
            _ if open_quote.is_some() => {}
            '"' | '`' => open_quote = Some(c),
            '(' => open_parentheses += 1,
            ')' => open_parentheses -= 1,
            _ if open_parentheses == 0 && (c == '|' || c.is_whitespace()) => {
                words.extend(text.get(word_start..offset));
                if c == '|' {
                    words.push("|");
                }
                word_start = offset + c.len_utf8();
            }
            _ => {}
        }
        is_escaped = c == '\\' && open_quote == Some('"') && !is_escaped;
    }
    if open_parentheses != 0 || open_quote.is_some() {
        return Err(Unsupported::Syntax(text.to_owned()));
    }

    words.extend(text.get(word_start..));
    words.retain(|word| !word.is_empty());
    Ok(words)
}

/// Converts a function call whose arguments have already been converted.
fn convert_call(function: &str, arguments: &[String]) -> Result<String> {
    // The priority is a number in falcosidekick but a string in Tiercel, so a comparison with a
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

/// Converts a parenthesized pipeline, a literal or a field.
fn convert_operand(word: &str, dot: Dot) -> Result<String> {
    if let Some(inner) = word
        .strip_prefix('(')
        .and_then(|word| word.strip_suffix(')'))
    {
        convert_pipeline(inner, dot)
    } else if word.starts_with(['"', '`']) {
        Ok(quote(&unquote(word)?))
    } else if word.parse::<u64>().is_ok() || word == "true" || word == "false" {
        Ok(word.to_owned())
    } else {
        convert_field(word, None, dot)
    }
}

/// Parses a double-quoted or backtick-quoted Go string.
fn unquote(word: &str) -> Result<String> {
    let raw = word
        .strip_prefix('`')
        .and_then(|word| word.strip_suffix('`'))
        .map(str::to_owned);
    raw.or_else(|| serde_json::from_str(word).ok())
        .ok_or_else(|| Unsupported::Syntax(word.to_owned()))
}

fn quote(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// Converts a field reference such as `.Rule` or `.Priority.String`. For a call such as
/// `index .OutputFields "proc.name"`, `key` is the second argument, whose dots are literal.
fn convert_field(path: &str, key: Option<&str>, dot: Dot) -> Result<String> {
    let converted = path.strip_prefix('.').and_then(|path| {
        let names = path.split('.').filter(|name| !name.is_empty());
        let names: Vec<&str> = names.chain(key).collect();
        field_expression(dot, &names)
    });
    converted.ok_or_else(|| match key {
        Some(key) => Unsupported::Field(format!("{path}.{key}")),
        None => Unsupported::Field(path.to_owned()),
    })
}

/// Returns the Jinja expression for a field path relative to `dot`, such as `["Rule"]`,
/// or `None` if Tiercel has no equivalent.
fn field_expression(dot: Dot, names: &[&str]) -> Option<String> {
    Some(match (dot, names) {
        (Dot::Tag, []) => "item".to_owned(),
        (Dot::Fields, [name]) | (Dot::Event, ["OutputFields", name]) => {
            format!("output_fields[{}]", quote(name))
        }
        (
            Dot::Event,
            [name @ ("Rule" | "Priority" | "Output" | "Time" | "Hostname" | "Source" | "Tags")],
        ) => name.to_ascii_lowercase(),
        (Dot::Event, ["Priority", "String"]) => "priority".to_owned(),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn converts_fields_blocks_and_functions() {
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
            assert_eq!(to_jinja(go, dot).unwrap(), expected);
        }
    }

    #[test]
    fn error_names_unsupported_construct() {
        for (go, expected) in [
            (r#"{{ template "slack.title" . }}"#, "template"),
            (r#"{{ .Rule | reReplaceAll "a" "b" }}"#, "reReplaceAll"),
            ("{{ range .OutputFields }}{{ end }}", ".OutputFields"),
            ("{{ range .Rule }}{{ end }}", "range .Rule"),
            ("{{ with .Rule }}{{ end }}", "with"),
            ("{{ .Runbook }}", ".Runbook"),
            ("{{ if .Rule }}", "a block without `end`"),
            ("{{ end }}", "end"),
            ("{{ .Rule", "{{"),
            ("{{ }}", ""),
        ] {
            assert_eq!(
                to_jinja(go, Dot::Event).unwrap_err().to_string(),
                expected,
                "{go}"
            );
        }

        assert_eq!(
            to_jinja("{{ . }}", Dot::Fields).unwrap_err().to_string(),
            "."
        );
        assert_eq!(
            to_jinja("{{ .a | lower }}", Dot::Fields)
                .unwrap_err()
                .to_string(),
            "lower"
        );
        assert_eq!(
            to_jinja(r#"{{ printf "%s" .a }}"#, Dot::Fields)
                .unwrap_err()
                .to_string(),
            "printf"
        );
        assert_eq!(
            to_jinja("{{ if ge .Priority 5 }}!{{ end }}", Dot::Event)
                .unwrap_err()
                .to_string(),
            "ge .Priority"
        );
    }
}
