//! Prints fields, event types and rules for `--list`, `--list-events`, `-i`, `-L` and `-l`.

use std::collections::BTreeMap;
use std::io::{self, Write};

use anyhow::bail;
use serde_json::{Value, json};
use tiercel_agent_capture::capturable_kinds;
use tiercel_detection::Rule;
use tiercel_detection::event::{EventKind, EventSource};
use tiercel_detection::field::{ArgumentRule, Class, Field, FieldFlags, FieldId};

use super::arguments::ListFormat;

/// Prints the fields for `source`, or for all sources if `source` is empty. Omits hidden and
/// deprecated fields.
pub(super) fn print_fields(
    out: &mut impl Write,
    source: &str,
    names_only: bool,
    format: ListFormat,
) -> anyhow::Result<()> {
    let source = match (source, EventSource::from_name(source)) {
        ("", _) => None,
        (_, Some(source)) => Some(source),
        (other, None) => bail!("Value for --list must be a valid source type, found '{other}'"),
    };

    let is_listed = |field: &&Field| {
        !field.flags.has(FieldFlags::HIDDEN) && !field.flags.has(FieldFlags::DEPRECATED)
    };
    let field_ids =
        FieldId::all().filter(|id| source.is_none_or(|source| id.is_supported_by(source)));
    let fields: Vec<&Field> = field_ids.map(FieldId::field).filter(is_listed).collect();
    if names_only {
        for field in fields {
            writeln!(out, "{}", field.name)?;
        }
        return Ok(());
    }

    let mut classes: BTreeMap<Class, Vec<&Field>> = BTreeMap::new();
    for field in fields {
        classes.entry(field.class).or_default().push(field);
    }

    match format {
        ListFormat::Json => {
            let classes: Vec<_> = classes
                .iter()
                .map(|(class, fields)| class_json(*class, fields))
                .collect();
            writeln!(out, "{}", json!({"fieldclasses": classes}))?;
        }
        ListFormat::Text => {
            for (class, fields) in classes {
                print_class_text(out, class, &fields)?;
            }
        }
        ListFormat::Markdown => {
            for (class, fields) in classes {
                print_class_markdown(out, class, &fields)?;
            }
        }
    }
    Ok(())
}

fn print_class_text(out: &mut impl Write, class: Class, fields: &[&Field]) -> io::Result<()> {
    writeln!(
        out,
        "-------------------------------\nField Class:  {} ({})\n",
        prefix(fields),
        class.title()
    )?;
    for field in fields {
        writeln!(
            out,
            "{:<30}  ({}) {}",
            field.name, field.type_name, field.description
        )?;
    }
    writeln!(out)
}

fn print_class_markdown(out: &mut impl Write, class: Class, fields: &[&Field]) -> io::Result<()> {
    writeln!(
        out,
        "## Field Class: {} ({})\n",
        prefix(fields),
        class.title()
    )?;
    writeln!(out, "Name | Type | Description\n:----|:-----|:-----------")?;
    for field in fields {
        writeln!(
            out,
            "`{}` | {} | {}",
            field.name, field.type_name, field.description
        )?;
    }
    writeln!(out)
}

/// Returns the class's field name prefix, such as `proc`, taken from its first field.
fn prefix<'a>(fields: &[&'a Field]) -> &'a str {
    fields
        .first()
        .and_then(|field| field.name.split('.').next())
        .unwrap_or_default()
}

fn class_json(class: Class, fields: &[&Field]) -> Value {
    let fields: Vec<_> = fields.iter().map(|field| field_json(field)).collect();
    json!({"name": class.title(), "desc": class.title(), "event_sources": sources(class), "fields": fields})
}

/// Returns the event sources that provide fields in `class`.
fn sources(class: Class) -> Vec<&'static str> {
    let has_class = |source: EventSource| {
        FieldId::all().any(|id| id.field().class == class && id.is_supported_by(source))
    };
    EventSource::ALL
        .into_iter()
        .filter(|source| has_class(*source))
        .map(EventSource::name)
        .collect()
}

fn field_json(field: &Field) -> Value {
    let argument = match field.argument {
        ArgumentRule::None => Value::Null,
        ArgumentRule::Optional => json!({"required": false, "type": ["INDEX", "KEY"]}),
        ArgumentRule::Required => json!({"required": true, "type": ["INDEX", "KEY"]}),
    };
    json!({
        "name": field.name,
        "type": field.type_name,
        "desc": field.description,
        "is_list": field.flags.has(FieldFlags::LIST),
        "argument": argument,
    })
}

/// Prints the event types available in conditions.
pub(super) fn print_events(out: &mut impl Write, format: ListFormat) -> io::Result<()> {
    match format {
        ListFormat::Json => {
            let names: Vec<_> = EventKind::all().map(EventKind::name).collect();
            writeln!(out, "{}", json!({"syscall_events": names}))
        }
        ListFormat::Text => EventKind::all().try_for_each(|kind| writeln!(out, "{}", kind.name())),
        ListFormat::Markdown => {
            writeln!(out, "Name\n:----")?;
            EventKind::all().try_for_each(|kind| writeln!(out, "`{}`", kind.name()))
        }
    }
}

/// Prints the event types that the agent does not capture.
pub(super) fn print_ignored_events(out: &mut impl Write) -> io::Result<()> {
    writeln!(out, "Ignored syscall(s):")?;
    capturable_kinds()
        .complement()
        .iter()
        .try_for_each(|kind| writeln!(out, "- {}", kind.name()))
}

/// Prints rules with their descriptions.
pub(super) fn print_rules<'a>(
    out: &mut impl Write,
    rules: impl Iterator<Item = &'a Rule>,
) -> io::Result<()> {
    writeln!(
        out,
        "{:<50} Description\n{:<50} -----------",
        "Rule", "----"
    )?;
    for rule in rules {
        for (index, line) in wrap(&rule.description).iter().enumerate() {
            writeln!(
                out,
                "{:<50} {line}",
                if index == 0 { &*rule.name } else { "" }
            )?;
        }
    }
    Ok(())
}

/// Wraps text at 110 characters, as Falco does.
fn wrap(text: &str) -> Vec<String> {
    const LINE_CHARACTERS_MAX: usize = 110;
    let mut lines = vec![String::new()];
    for word in text.split_whitespace() {
        let last = lines.last_mut().expect("the list is not empty");
        if last.is_empty() {
            last.push_str(word);
        } else if last.chars().count() + 1 + word.chars().count() <= LINE_CHARACTERS_MAX {
            last.extend([" ", word]);
        } else {
            lines.push(word.to_owned());
        }
    }
    lines
}
