//! Exceptions of rules.

use std::sync::Arc;

use super::decode::{ItemError, optional, required, sequence_of, text_of, texts_of};
use super::list::quote;
use super::source::{File, Scalar, SourceText};
use crate::condition::ast::Operand;
use crate::condition::{parse_operand, parse_operator};
use crate::field::FieldRef;
use crate::rule::report::Code;
use tiercel_config::yaml::{Node, NodeValue};

/// Valid keys of an exception.
const KEYS: [&str; 4] = ["name", "fields", "comps", "values"];

#[derive(Debug, Clone)]
pub(crate) struct Exception {
    pub(crate) name: String,
    scalar: Scalar,
    shape: Shape,
    values: Vec<Vec<Member>>,
}

/// The fields of an exception.
#[derive(Debug, Clone)]
enum Shape {
    /// Several fields, each with its operator. Each value is a tuple with one member per field.
    Tuple(Vec<(String, String)>),
    /// One field and its operator. All values together are one list for that field.
    Single(String, String),
}

/// A member of a tuple.
#[derive(Debug, Clone)]
enum Member {
    Scalar(String),
    List(Vec<String>),
}

pub(crate) fn decode(file: &Arc<File>, node: &Node) -> Result<Exception, ItemError> {
    let name = required(node, "name")?;
    let fields = required(node, "fields")?;
    let comparisons = optional(node, "comps");
    let shape = match &fields.value {
        NodeValue::Sequence(_) => tuple(fields, comparisons)?,
        NodeValue::Null | NodeValue::Scalar(_) | NodeValue::Mapping(_) => {
            single(fields, comparisons)?
        }
    };
    let mut exception = Exception {
        name: text_of(name)?.to_owned(),
        scalar: Scalar::new(file, name),
        shape,
        values: Vec::new(),
    };
    exception.add_values(node)?;
    Ok(exception)
}

/// Adds the values of `node` to an exception with the same name. Returns a warning if there are
/// none.
pub(crate) fn append(
    exception: &mut Exception,
    node: &Node,
) -> Result<Option<ItemError>, ItemError> {
    if node.get("fields").is_some() || node.get("comps").is_some() {
        let message = "Can not append exception fields/comps to existing exception, only values";
        return Err(ItemError::new(Code::Validate, node, message));
    }
    if optional(node, "values").is_none() {
        return Ok(Some(ItemError::new(
            Code::AppendNoValues,
            node,
            "Overriding/appending exception with no values",
        )));
    }
    exception.add_values(node)?;
    Ok(None)
}

/// Returns warnings about unknown keys.
pub(crate) fn unknown_keys(node: &Node) -> Vec<ItemError> {
    super::decode::unknown_keys(node, &KEYS)
}

impl Exception {
    pub(crate) fn has_values(&self) -> bool {
        !self.values.is_empty()
    }

    fn add_values(&mut self, node: &Node) -> Result<(), ItemError> {
        let Some(values) = optional(node, "values") else {
            return Ok(());
        };
        match &self.shape {
            Shape::Single(..) => {
                let items = texts_of(values)?;
                self.values
                    .extend(items.into_iter().map(|item| vec![Member::Scalar(item)]));
            }
            Shape::Tuple(fields) => {
                for value in sequence_of(values)? {
                    let members = sequence_of(value)?;
                    if members.len() != fields.len() {
                        let message = "Fields and values lists must have equal length";
                        return Err(ItemError::new(Code::Validate, value, message));
                    }
                    let members = members.iter().map(member).collect::<Result<_, _>>()?;
                    self.values.push(members);
                }
            }
        }
        Ok(())
    }

    /// Returns the fields with their operators.
    pub(crate) fn tests(&self) -> Vec<(String, String)> {
        match &self.shape {
            Shape::Single(field, comparison) => vec![(field.clone(), comparison.clone())],
            Shape::Tuple(fields) => fields.clone(),
        }
    }

    /// Returns a condition for each value.
    pub(crate) fn alternatives(&self) -> Vec<SourceText> {
        let texts = self.values.iter().map(|members| match &self.shape {
            Shape::Single(field, comparison) => {
                let items: Vec<String> = members.iter().map(|member| member.text(false)).collect();
                format!("({field} {comparison} ({}))", items.join(", "))
            }
            Shape::Tuple(fields) => tuple_text(fields, members),
        });
        texts
            .map(|text| {
                let mut source = SourceText::default();
                source.push(&text, &self.scalar);
                source
            })
            .collect()
    }

    /// Appends ` and not (...)` to the condition of the rule.
    pub(crate) fn fold_into(&self, condition: &mut SourceText) {
        let test = match &self.shape {
            Shape::Single(field, comparison) => {
                let items: Vec<String> = self
                    .values
                    .iter()
                    .flatten()
                    .map(|member| member.text(false))
                    .collect();
                format!("({field} {comparison} ({}))", items.join(", "))
            }
            Shape::Tuple(fields) => {
                let tuples: Vec<String> = self
                    .values
                    .iter()
                    .map(|members| tuple_text(fields, members))
                    .collect();
                format!("({})", tuples.join(" or "))
            }
        };
        condition.push(&format!(" and not {test}"), &self.scalar);
    }
}

/// Returns whether the right side of an operator is a list, as with `in` or `startswith anyof`.
fn takes_list(comparison: &str) -> bool {
    parse_operator(comparison)
        .is_some_and(|(operator, modifier)| operator.takes_list() || modifier.is_some())
}

/// Returns the condition for one value of an exception with several fields.
fn tuple_text(fields: &[(String, String)], members: &[Member]) -> String {
    let tests = fields
        .iter()
        .zip(members)
        .map(|((field, comparison), member)| {
            format!(
                "{field} {comparison} {}",
                member.text(takes_list(comparison))
            )
        });
    format!("({})", tests.collect::<Vec<_>>().join(" and "))
}

impl Member {
    /// Writes the member as the right side of a comparison.
    fn text(&self, wants_list: bool) -> String {
        match self {
            Self::List(items) => format!(
                "({})",
                items
                    .iter()
                    .map(|item| quote(item))
                    .collect::<Vec<_>>()
                    .join(", ")
            ),
            Self::Scalar(text) if wants_list && text.starts_with('(') => text.clone(),
            Self::Scalar(text) if wants_list => format!("({})", quote(text)),
            Self::Scalar(text) => quote(text),
        }
    }
}

fn member(node: &Node) -> Result<Member, ItemError> {
    match node.sequence() {
        Some(_) => texts_of(node).map(Member::List),
        None => super::decode::scalar_of(node).map(|text| Member::Scalar(text.to_owned())),
    }
}

/// Decodes `fields` and `comps` of an exception with a list of fields, and pairs each field with
/// its comparison operator from `comps`. The default operator is `=`.
fn tuple(fields: &Node, comparisons: Option<&Node>) -> Result<Shape, ItemError> {
    let names = texts_of(fields)?;
    let comparisons_texts = match comparisons {
        Some(node) => texts_of(node)?,
        None => vec!["=".to_owned(); names.len()],
    };
    if names.len() != comparisons_texts.len() {
        let message = "Fields and comps lists must have equal length";
        return Err(ItemError::new(
            Code::Validate,
            comparisons.unwrap_or(fields),
            message,
        ));
    }

    let mut pairs = Vec::new();
    for (name, comparison) in names.iter().zip(&comparisons_texts) {
        let name = field_name(fields, name)?;
        let comparison = comparison.trim();
        if parse_operator(comparison).is_none() {
            let message = format!("'{comparison}' is not a supported comparison operator");
            return Err(ItemError::new(
                Code::Validate,
                comparisons.unwrap_or(fields),
                message,
            ));
        }
        pairs.push((name, comparison.to_owned()));
    }
    Ok(Shape::Tuple(pairs))
}

/// Decodes `fields` and `comps` of an exception with a single field. `comps` defaults to `in`.
fn single(field: &Node, comparison: Option<&Node>) -> Result<Shape, ItemError> {
    let name = field_name(field, text_of(field)?)?;
    let Some(node) = comparison else {
        return Ok(Shape::Single(name, "in".to_owned()));
    };

    let text = text_of(node)?;
    if !takes_list(text) {
        let message = "When fields is a single value, comps must be one of (in, pmatch, intersects), or a string operator with a modifier";
        return Err(ItemError::new(Code::Validate, node, message));
    }
    Ok(Shape::Single(name, text.to_owned()))
}

/// Checks a field name or transformer.
fn field_name(node: &Node, text: &str) -> Result<String, ItemError> {
    let text = text.trim();
    let known = match parse_operand(text) {
        Some((Operand::Field(field), length)) => {
            length == text.len() && FieldRef::find(&field.name, field.argument.as_deref()).is_ok()
        }
        Some((Operand::Transformer(transformer), length)) => {
            length == text.len()
                && crate::condition::source_of(&Operand::Transformer(transformer)).is_ok()
        }
        None => false,
    };

    if !known {
        let message = format!("'{text}' is not a supported filter field");
        return Err(ItemError {
            hint: crate::field::closest(text).map(|name| format!("did you mean '{name}'?")),
            ..ItemError::new(Code::Validate, node, message)
        });
    }
    Ok(text.to_owned())
}
