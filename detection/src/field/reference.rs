//! The field reference, `docs/reference/fields.md`.

use std::fmt::Write as _;

use super::{ArgumentRule, Class, Field, FieldFlags, FieldId};

const INTRODUCTION: &str = "# Fields

Fields for conditions and outputs of rules. If an event does not have a field, every comparison with it is false, and
therefore true after `not`. In outputs a missing field is printed as `<NA>`. A field describes the moment of the
event, unless its mark or description says otherwise.

`[N]` requires an index or a key in brackets, `[N]?` accepts one. Marks: *list* has several values; *condition only*;
*output only*; *suggested* is included in every output; *read on demand* is read from the host when a rule or an output
uses it, shortly after the event, and is missing if the process has exited; *not available* is accepted in rules, but
live events do not have it; *never set* is accepted in rules, but neither Falco nor this agent sets it.
";

/// Returns the field reference in Markdown.
pub fn reference() -> String {
    let mut text = INTRODUCTION.to_owned();
    let listed: Vec<&Field> = FieldId::all()
        .map(FieldId::field)
        .filter(|field| !field.flags.has(FieldFlags::HIDDEN))
        .collect();
    let mut classes: Vec<Class> = listed.iter().map(|field| field.class).collect();
    classes.sort();
    classes.dedup();

    for class in classes
        .into_iter()
        .filter(|class| *class != Class::Internal)
    {
        let title = class.title();
        text.push_str(&format!(
            "\n## {}{}\n\n| field | type | description |\n|---|---|---|\n",
            title[..1].to_uppercase(),
            &title[1..]
        ));
        for field in listed.iter().filter(|field| field.class == class) {
            let description = field.description.replace('|', "\\|");
            writeln!(
                text,
                "| `{}{}`{} | {} | {description} |",
                field.name,
                argument(field),
                marks(field),
                field.type_name
            )
            .expect("writing to a string does not fail");
        }
    }
    text
}

fn argument(field: &Field) -> &'static str {
    match field.argument {
        ArgumentRule::None => "",
        ArgumentRule::Optional => "[N]?",
        ArgumentRule::Required => "[N]",
    }
}

fn marks(field: &Field) -> String {
    let mut marks = String::new();
    for (flag, mark) in [
        (FieldFlags::LIST, "list"),
        (FieldFlags::FILTER_ONLY, "condition only"),
        (FieldFlags::PRINT_ONLY, "output only"),
        (FieldFlags::DEPRECATED, "deprecated"),
        (FieldFlags::SUGGESTED, "suggested"),
        (FieldFlags::LATE, "read on demand"),
        (FieldFlags::API, "needs containers.kubernetes_api"),
        (FieldFlags::UNSET, "not available"),
        (FieldFlags::NEVER, "never set"),
    ] {
        if field.flags.has(flag) {
            marks.push_str(&format!(" *{mark}*"));
        }
    }
    marks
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
