//! Generates the field reference, `docs/reference/fields.md`.

use std::fmt::Write as _;

use super::{ArgumentRule, Class, Field, FieldFlags, FieldId};

const INTRODUCTION: &str = "# Fields

You can use these fields in rule conditions and outputs. If an event doesn't have a field, any comparison with that
field is false (and its negation with `not` is true), and outputs show `<NA>`. Unless noted otherwise, values reflect
the time of the event.

`[N]` marks a required index or key, and `[N]?` an optional one. Fields can also have these annotations:

* *list*: has multiple values.
* *condition only*, *output only*: can only be used in conditions or outputs, respectively.
* *suggested*: included in every output.
* *read on demand*: read from the host shortly after the event, when a rule or output uses it. Missing if the process
  has exited.
* *not available*: accepted in rules, but missing from live events.
* *never set*: accepted in rules, but populated by neither Falco nor Tiercel.
";

/// Returns the field reference in Markdown.
pub fn reference() -> String {
    let mut text = INTRODUCTION.to_owned();
    let visible: Vec<&Field> = FieldId::all()
        .map(FieldId::field)
        .filter(|field| !field.flags.has(FieldFlags::HIDDEN))
        .collect();
    let mut classes: Vec<Class> = visible.iter().map(|field| field.class).collect();
    classes.sort();
    classes.dedup();

    for class in classes
        .into_iter()
        .filter(|class| *class != Class::Internal)
    {
        let (initial, rest) = tiercel_alert::split_at_boundary(class.title(), 1);
        text.push_str(&format!(
            "\n## {}{rest}\n\n| Field | Type | Description |\n|---|---|---|\n",
            initial.to_uppercase()
        ));
        for field in visible.iter().filter(|field| field.class == class) {
            let description = field.description.replace('|', "\\|");
            writeln!(
                text,
                "| `{}{}`{} | {} | {description} |",
                field.name,
                argument_suffix(field),
                annotations(field),
                field.type_name
            )
            .expect("writing to a String cannot fail");
        }
    }
    text
}

fn argument_suffix(field: &Field) -> &'static str {
    match field.argument {
        ArgumentRule::None => "",
        ArgumentRule::Optional => "[N]?",
        ArgumentRule::Required => "[N]",
    }
}

fn annotations(field: &Field) -> String {
    let mut annotations = String::new();
    for (flag, label) in [
        (FieldFlags::LIST, "list"),
        (FieldFlags::CONDITION_ONLY, "condition only"),
        (FieldFlags::OUTPUT_ONLY, "output only"),
        (FieldFlags::DEPRECATED, "deprecated"),
        (FieldFlags::SUGGESTED, "suggested"),
        (FieldFlags::ON_DEMAND, "read on demand"),
        (FieldFlags::API, "requires containers.kubernetes_api"),
        (FieldFlags::NOT_LIVE, "not available"),
        (FieldFlags::NEVER_SET, "never set"),
    ] {
        if field.flags.has(flag) {
            annotations.push_str(&format!(" *{label}*"));
        }
    }
    annotations
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Run with `UPDATE_EXPECT=1` to update the file.
    #[test]
    fn reference_is_up_to_date() {
        expect_test::expect_file!["../../../docs/reference/fields.md"].assert_eq(&reference());
    }
}
