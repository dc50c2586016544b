//! Output format strings, such as `file=%fd.name gparent=%proc.aname[2]`.

use tiercel_alert::{FieldValue, Text, split_at_boundary, truncate};

use crate::condition::ast::{Argument, Operand, Transformer};
use crate::condition::{CompileError, Source, compile_operand, parse_operand};
use crate::field::{FieldFlags, FieldId, FieldRef, Fields, closest, longest_prefix};

/// Maximum field width, as in `%10proc.name`.
const WIDTH_MAX: usize = 4096;

/// An error parsing a format string.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct FormatError {
    /// Byte offset of the error.
    pub offset: usize,
    pub message: String,
    /// A suggested fix.
    pub hint: Option<String>,
    /// Whether the error is about a field that a newer engine might support.
    pub is_unknown_name: bool,
}

/// A parsed format string.
#[derive(Debug, Clone)]
pub struct Format {
    tokens: Vec<Token>,
    /// Whether missing fields are printed as `<NA>`. If false, a missing field suppresses the
    /// entire output.
    allow_missing: bool,
}

#[derive(Debug, Clone)]
enum Token {
    Text(String),
    Value {
        /// The key in the alert's `output_fields`.
        key: Text,
        source: Source,
        width: Option<usize>,
        /// If `source` is a transformer such as `toupper(proc.name)`, its input fields, which are
        /// also included in `output_fields`.
        fields: Vec<(Text, FieldRef)>,
    },
    /// A caller-supplied value that isn't an event field, such as `step1.fd.name`.
    Variable(Text),
}

/// A rendered format string: the text and the field values in order of appearance.
#[derive(Debug, Clone, PartialEq)]
pub struct RenderedOutput {
    pub text: String,
    /// Key-value pairs for `output_fields`.
    pub fields: Vec<(Text, FieldValue)>,
}

impl Format {
    /// Parses a format string. With a leading `*`, missing fields are printed as `<NA>`. Without
    /// it, a missing field suppresses the entire output.
    pub fn parse(text: &str) -> Result<Self, FormatError> {
        Self::parse_with(text, |_| None)
    }

    /// Parses a format string that can also contain variables, such as `step1.fd.name`.
    /// `match_variable` returns the length of the variable name at the start of its input, if any.
    /// Pass the variables' values to [`Self::render_with`].
    pub(crate) fn parse_with(
        text: &str,
        match_variable: impl Fn(&str) -> Option<usize>,
    ) -> Result<Self, FormatError> {
        let mut tokens = Vec::new();
        let mut rest = text.strip_prefix('*').unwrap_or(text);
        while let Some((literal, value)) = rest.split_once('%') {
            if !literal.is_empty() {
                tokens.push(Token::Text(literal.to_owned()));
            }

            let percent_offset = text.len() - value.len() - 1;
            let (token, length) = match match_variable(value) {
                Some(length) => (Token::Variable(truncate(value, length).into()), length),
                None => parse_value(value)
                    .map_err(|cause| format_error(percent_offset, value, cause))?,
            };
            tokens.push(token);
            (_, rest) = split_at_boundary(value, length);
        }
        if !rest.is_empty() {
            tokens.push(Token::Text(rest.to_owned()));
        }

        tokens.shrink_to_fit();
        Ok(Self {
            tokens,
            allow_missing: text.starts_with('*'),
        })
    }

    /// Renders the format for an event. Returns `None` if a field is missing and the format has no
    /// leading `*`.
    pub fn render<F: Fields>(&self, fields: &F) -> Option<RenderedOutput> {
        self.render_with(fields, &[])
    }

    /// Like [`Self::render`], but also substitutes variables.
    pub(crate) fn render_with<F: Fields>(
        &self,
        fields: &F,
        variables: &[(Text, FieldValue)],
    ) -> Option<RenderedOutput> {
        let mut rendered = RenderedOutput {
            text: String::new(),
            fields: Vec::new(),
        };

        for token in &self.tokens {
            match token {
                Token::Text(text) => rendered.text.push_str(text),
                Token::Variable(name) => {
                    let value = variables
                        .iter()
                        .find(|(variable, _)| variable == name)
                        .map_or(&FieldValue::Missing, |(_, value)| value);
                    rendered.text.push_str(&value.to_string());
                }
                Token::Value {
                    key,
                    source,
                    width,
                    fields: transformer_fields,
                } => {
                    let value = source.value(fields);
                    if value.is_none() && !self.allow_missing {
                        return None;
                    }
                    let value = value.map_or(FieldValue::Missing, |value| value.to_field_value());
                    push_padded(&mut rendered.text, &value.to_string(), *width);

                    // Record the value and, for a transformer, its input fields.
                    rendered
                        .fields
                        .push((key.clone(), output_value(source, value, fields)));
                    for (key, field) in transformer_fields {
                        let value = fields
                            .value(field)
                            .map_or(FieldValue::Missing, |value| value.to_field_value());
                        rendered.fields.push((key.clone(), value));
                    }
                }
            }
        }
        Some(rendered)
    }

    /// Returns the variables used in the format. See [`Self::parse_with`].
    pub(crate) fn variable_names(&self) -> impl Iterator<Item = &Text> {
        self.tokens.iter().filter_map(|token| {
            if let Token::Variable(name) = token {
                Some(name)
            } else {
                None
            }
        })
    }

    /// Returns all fields in the format string.
    pub fn fields(&self) -> Vec<FieldRef> {
        let mut fields = Vec::new();
        for token in &self.tokens {
            if let Token::Value { source, .. } = token {
                source.visit_fields(&mut |field| fields.push(field.clone()));
            }
        }
        fields
    }
}

/// Returns an error for the token after the percent sign at `offset`.
fn format_error(offset: usize, rest: &str, cause: Option<CompileError>) -> FormatError {
    let token = rest.split(char::is_whitespace).next().unwrap_or_default();
    let name = token
        .split(|c: char| !(c.is_ascii_alphanumeric() || c == '.' || c == '_'))
        .next()
        .unwrap_or_default();

    let is_correlation_variable = name.starts_with("step") || name.starts_with("correlation.");
    let hint = if is_correlation_variable {
        let hint = "%correlation.count, %correlation.duration and %stepN.FIELD are only available in \
             correlations, and N must be an existing step";
        Some(hint.to_owned())
    } else {
        closest(name).map(|name| format!("did you mean '%{name}'?"))
    };

    FormatError {
        offset,
        is_unknown_name: cause.as_ref().is_none_or(|cause| cause.is_unknown_name),
        message: cause.map_or_else(
            || format!("invalid formatting token {token}"),
            |cause| cause.message,
        ),
        hint,
    }
}

/// Returns the value for `output_fields`. Event times are converted to nanoseconds since the epoch;
/// other values are unchanged.
fn output_value<F: Fields>(source: &Source, value: FieldValue, fields: &F) -> FieldValue {
    match source {
        Source::Field(field) if is_event_time(field.id) => FieldValue::Unsigned(fields.time().0),
        Source::Field(_) | Source::Constant(_) | Source::List(_) | Source::Apply(_) => value,
    }
}

fn is_event_time(id: FieldId) -> bool {
    matches!(
        id,
        FieldId::EvtTime
            | FieldId::EvtTimeS
            | FieldId::EvtTimeIso8601
            | FieldId::EvtDatetime
            | FieldId::EvtDatetimeS
    )
}

/// Appends `text`, truncated or space-padded to `width` bytes.
fn push_padded(line: &mut String, text: &str, width: Option<usize>) {
    // As in Falco, a width of 0 disables truncation and padding.
    let Some(width) = width.filter(|width| *width > 0) else {
        return line.push_str(text);
    };
    let text = truncate(text, width);
    line.push_str(text);
    line.extend(std::iter::repeat_n(' ', width - text.len()));
}

/// Parses the token after a `%`: an optional width followed by a field or transformer. Returns the
/// token and its length. `Err(None)` indicates an error with no specific message, such as a syntax
/// error or an unknown field.
fn parse_value(text: &str) -> Result<(Token, usize), Option<CompileError>> {
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    let (number, rest) = split_at_boundary(text, digits);
    let width = match number {
        "" => None,
        number => match number.parse() {
            Ok(width @ 0..=WIDTH_MAX) => Some(width),
            _ => return Err(None),
        },
    };

    // Text can directly follow a field, as in `%proc.nameand`, so the condition parser is only used
    // for transformers.
    let (operand, length) = match parse_operand(rest) {
        Some((Operand::Transformer(transformer), length)) => {
            (Operand::Transformer(transformer), length)
        }
        Some((Operand::Field(_), _)) | None => {
            return parse_field(rest, width).map(|(token, length)| (token, digits + length));
        }
    };

    let source = compile_operand(&operand).map_err(Some)?;
    let mut fields = Vec::new();
    source.visit_fields(&mut |field| fields.push((Text::from(field.to_string()), field.clone())));
    let token = Token::Value {
        key: operand_key(&operand).into(),
        source,
        width,
        fields,
    };
    Ok((token, digits + length))
}

/// Parses the longest field name at the start of `text`.
fn parse_field(text: &str, width: Option<usize>) -> Result<(Token, usize), Option<CompileError>> {
    let (field, length) = longest_prefix(text).ok_or(None)?;
    if field.field().flags.has(FieldFlags::CONDITION_ONLY) {
        let message = format!("field '{field}' can only be used in conditions");
        return Err(Some(CompileError::new(0, message)));
    }
    let token = Token::Value {
        key: truncate(text, length).into(),
        source: Source::Field(field),
        width,
        fields: Vec::new(),
    };
    Ok((token, length))
}

/// Returns the `output_fields` key for a transformed value: the expression without spaces or
/// quotes.
fn operand_key(operand: &Operand) -> String {
    match operand {
        Operand::Field(field) => field.to_string(),
        Operand::Transformer(transformer) => transformer_key(transformer),
    }
}

fn transformer_key(transformer: &Transformer) -> String {
    let arguments: Vec<String> = transformer.arguments.iter().map(argument_key).collect();
    let selector = transformer
        .selector
        .as_ref()
        .map(|letter| format!("[{letter}]"))
        .unwrap_or_default();
    format!(
        "{}({}){selector}",
        transformer.function.name(),
        arguments.join(",")
    )
}

fn argument_key(argument: &Argument) -> String {
    match argument {
        Argument::Field(field) => field.to_string(),
        Argument::Transformer(transformer) => transformer_key(transformer),
        Argument::Literal(literal) => literal.text().into_owned(),
        Argument::List(items) => format!(
            "({})",
            items.iter().map(argument_key).collect::<Vec<_>>().join(",")
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::example::FieldMap;

    #[track_caller]
    fn check(format: &str, expected: &str, keys: &[&str]) {
        let fields = FieldMap::parse(
            r#"{"proc.name":"init","thread.tid":1,"proc.aname[0]":"init","proc.apid[0]":1,
                "evt.arg.path":"/test/dir","evt.arg[1]":"/test/dir","fd.types":["file","ipv4"]}"#,
        )
        .unwrap();
        let rendered = Format::parse(format).unwrap().render(&fields);
        assert_eq!(
            rendered.as_ref().map(|output| output.text.as_str()),
            Some(expected).filter(|text| *text != "(dropped)")
        );
        let names: Vec<_> = rendered
            .iter()
            .flat_map(|output| &output.fields)
            .map(|(name, _)| name.to_string())
            .collect();
        assert_eq!(names, keys, "{format}");
    }

    #[test]
    fn formats_are_rendered_as_in_falco() {
        // A number after `%` sets the width. The longest field name wins, so text can directly
        // follow a field.
        check("start %proc.name end", "start init end", &["proc.name"]);
        check("start %2proc.name end", "start in end", &["proc.name"]);
        check(
            "start %10proc.name end",
            "start init       end",
            &["proc.name"],
        );
        check(
            "start%proc.nameand%thread.tidend",
            "startinitand1end",
            &["proc.name", "thread.tid"],
        );

        // A missing field suppresses the entire output unless the format starts with `*`.
        check("%evt.asynctype", "(dropped)", &[]);
        check(
            "*start %proc.name %evt.asynctype end",
            "start init <NA> end",
            &["proc.name", "evt.asynctype"],
        );

        check(
            "%0thread.tid %00proc.name",
            "1 init",
            &["thread.tid", "proc.name"],
        );
        check(
            "%0toupper(proc.name)",
            "INIT",
            &["toupper(proc.name)", "proc.name"],
        );
        check("start end", "start end", &[]);
        check(
            "start%proc.aname[0]and%proc.apid[0]end",
            "startinitand1end",
            &["proc.aname[0]", "proc.apid[0]"],
        );

        // The output fields include both the transformer and its inputs.
        check(
            "%toupper(evt.arg[1])",
            "/TEST/DIR",
            &["toupper(evt.arg[1])", "evt.arg[1]"],
        );
        check(
            "%tolower( toupper( proc.name ) )",
            "init",
            &["tolower(toupper(proc.name))", "proc.name"],
        );
        check(
            "%2toupper(proc.name)",
            "IN",
            &["toupper(proc.name)", "proc.name"],
        );
        check(
            "%join(\"->\", (proc.name, evt.arg.path))",
            "init->/test/dir",
            &[
                "join(->,(proc.name,evt.arg.path))",
                "proc.name",
                "evt.arg.path",
            ],
        );

        // The event has no value for `proc.aname`. Lists are printed in parentheses.
        check("*%proc.aname", "<NA>", &["proc.aname"]);
        check("%fd.types", "(file,ipv4)", &["fd.types"]);
    }

    #[test]
    fn rejects_same_formats_as_falco() {
        for format in [
            "%some.field",
            "%a",
            "% end",
            "end %",
            "%some_transformer(proc.aname)",
            "%val(proc.name)",
            "%(proc.aname)",
            "%toupper(proc.aname",
            "%toupper(tolower)",
            "%toupper(val(proc.aname))",
            "%touper(",
            "%toupper(evt.num)",
            "%toupper (proc.name)",
            "%fd.ip",
        ] {
            assert!(Format::parse(format).is_err(), "{format}");
        }
    }
}
