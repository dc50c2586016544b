//! The fields that an exception can test, and how narrow these tests must be.

use tiercel_alert::MASK;
use tiercel_rest::{self as rest, ExceptionOperator};
use tiercel_state::{Exception, ExceptionField};

use crate::ApiError;

/// Fields that say who acts. An exception must test one of these fields: a process can choose its
/// name, and an attacker can have the same parent process and user.
pub(super) const SUBJECTS: [&str; 2] = ["proc.exepath", "ka.user.name"];

/// Fields that say what is acted on. An exception must test one of these fields too: with only a
/// user or an image, it could permit any shell.
pub(super) const OBJECTS: [&str; 13] = [
    "fd.name",
    "fs.path.written",
    "fs.path.removed",
    "fd.sip",
    "dns.name",
    "dns.domain",
    "dns.server",
    "indicator.value",
    "proc.script",
    "proc.cmdline",
    "ka.target.namespace",
    "ka.target.name",
    "ka.target.pod.name",
];

/// Further fields that an exception tests if all alerts have the same value.
pub(super) const CIRCUMSTANCES: [&str; 6] = [
    "container.image.repository",
    "ka.verb",
    "k8s.ns.name",
    "proc.pname",
    "user.name",
    "user.loginname",
];

/// Limit for the values of a field that are examined. Rarer values are ignored, which at worst
/// makes the exception too narrow.
pub(super) const EXAMINED_VALUES_MAX: usize = 1_000;
/// Limit for the values that one test lists.
const LISTED_VALUES_MAX: usize = 20;
/// A field with a longer value is left out of the exception.
const VALUE_BYTES_MAX: usize = 400;

/// Returns a test of the facet's field that all alerts pass, if there is such a test. `alerts` is
/// the total number of alerts.
pub(super) fn common_test(facet: &rest::Facet, alerts: u64) -> Option<ExceptionField> {
    // If the list of values was cut off, its sum cannot show whether every alert has the field.
    let is_cut_off = facet.values.len() == EXAMINED_VALUES_MAX;
    let alerts_with_field: u64 = facet.values.iter().map(|counted| counted.alerts).sum();
    if !is_cut_off && alerts_with_field != alerts {
        return None;
    }

    let mut values = Vec::from_iter(facet.values.iter().map(|counted| counted.value.as_str()));
    values.sort_unstable();
    let (operator, values) = common_part(&facet.field, values)?;

    values
        .iter()
        .all(|value| is_usable(value))
        .then(|| ExceptionField {
            name: facet.field.as_str().into(),
            operator: operator.as_str().into(),
            values: values.into_iter().map(Into::into).collect(),
        })
}

/// Returns the operator and the operands of a comparison that is true for all values of a field.
fn common_part<'a>(field: &str, values: Vec<&'a str>) -> Option<(ExceptionOperator, Vec<&'a str>)> {
    let first = *values.first()?;

    // The name of a connection is `client->server`. The client's port changes, so only the server
    // is compared. A name that begins with `/` is a file, even if it contains an arrow.
    if field == "fd.name"
        && !first.starts_with('/')
        && let Some(arrow) = first.rfind("->")
    {
        let server = &first[arrow..];
        let is_common = values.iter().all(|value| value.ends_with(server));
        return is_common.then_some((ExceptionOperator::EndsWith, vec![server]));
    }

    if values.len() == 1 {
        return Some((ExceptionOperator::Equals, values));
    }

    // File names can contain a date, so only their directory is compared.
    if let Some(slash) = first.rfind('/')
        && is_narrow_prefix(field, &first[..=slash])
        && values
            .iter()
            .all(|value| value.starts_with(&first[..=slash]))
    {
        return Some((ExceptionOperator::StartsWith, vec![&first[..=slash]]));
    }

    // A command that has differed each time will differ again, so a list of commands is of no use.
    let can_be_listed = field != "proc.cmdline" && !CIRCUMSTANCES.contains(&field);
    (can_be_listed && values.len() <= LISTED_VALUES_MAX)
        .then_some((ExceptionOperator::Equals, values))
}

fn is_usable(value: &str) -> bool {
    !matches!(value, "" | "<NA>")
        && value.len() <= VALUE_BYTES_MAX
        && !value.contains(|c: char| c.is_control() || c == '\u{fffd}')
}

/// Returns whether the beginning of a value says enough about what is acted on. A top-level
/// directory such as `/etc/` is too wide, and the beginning of a command permits any arguments.
fn is_narrow_prefix(field: &str, prefix: &str) -> bool {
    let is_file = field == "fd.name" || field.starts_with("fs.path.");
    let directories = prefix.split_terminator('/').filter(|name| !name.is_empty());
    is_file && prefix.matches('/').count() > 2 && directories.count() >= 2
}

/// Checks a test that a user has written.
pub(super) fn edited(edit: &rest::ExceptionField) -> Result<ExceptionField, ApiError> {
    let name = edit.name.as_str();
    let invalid = |problem: &str, hint: String| {
        Err(ApiError::parameter(
            "edits",
            format!("`{name}` {problem}"),
            hint,
        ))
    };

    let known = [&SUBJECTS[..], &OBJECTS, &CIRCUMSTANCES].concat();
    if !known.contains(&name) {
        return invalid("cannot be tested", format!("one of {}", known.join(", ")));
    }

    let values_max = if edit.operator == ExceptionOperator::Equals {
        LISTED_VALUES_MAX
    } else if [ExceptionOperator::StartsWith, ExceptionOperator::EndsWith].contains(&edit.operator)
    {
        1
    } else {
        return invalid(
            "has an unknown operator",
            "=, startswith or endswith".to_owned(),
        );
    };
    if !(1..=values_max).contains(&edit.values.len()) {
        let hint = format!("1 to {LISTED_VALUES_MAX} values with =, and one with other operators");
        return invalid(&format!("has {} values", edit.values.len()), hint);
    }
    if !edit.values.iter().all(|value| is_usable(value)) {
        let hint = format!("1 to {VALUE_BYTES_MAX} bytes of printable text");
        return invalid("has an invalid value", hint);
    }

    Ok(ExceptionField {
        name: name.into(),
        operator: edit.operator.as_str().into(),
        values: edit
            .values
            .iter()
            .map(|value| value.as_str().into())
            .collect(),
    })
}

/// Returns why an exception is too wide, if it is. It must test both who acts and what is acted on.
pub(super) fn too_wide(exception: &Exception) -> Option<&'static str> {
    let tests_one_of = |names: &[&str]| {
        let mut narrow = exception.fields.iter().filter(|field| is_narrow(field));
        narrow.any(|field| names.contains(&&*field.name))
    };

    if !tests_one_of(&SUBJECTS) {
        Some(
            "an exception needs the exact path of the executable (`proc.exepath` in the output of the \
             rule) or the Kubernetes user",
        )
    } else if !tests_one_of(&OBJECTS) {
        Some(
            "an exception needs exact files, addresses or commands without masked secrets, or a \
             directory that is at least as deep as /var/log/",
        )
    } else {
        None
    }
}

fn is_narrow(field: &ExceptionField) -> bool {
    let name = &*field.name;
    field.values.iter().all(|value| match &*field.operator {
        // A value with a masked secret is not narrow. The mask can hide more than a password, such
        // as the real server of a URL.
        "=" => !value.contains(MASK),
        "startswith" => is_narrow_prefix(name, value),
        // A test of the end of a value is narrow only for a connection. Its name has the form
        // `client->server`, so the end `->server` names the whole server.
        _ => name == "fd.name" && value.starts_with("->"),
    })
}

pub(super) fn describe(field: &ExceptionField) -> rest::ExceptionField {
    rest::ExceptionField {
        name: field.name.to_string(),
        operator: ExceptionOperator::from(&*field.operator),
        values: field.values.iter().map(ToString::to_string).collect(),
        required: SUBJECTS.contains(&&*field.name),
    }
}
