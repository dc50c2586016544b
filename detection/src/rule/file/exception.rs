//! Decodes rule exceptions and converts them to conditions.

use std::sync::Arc;

use super::decode::{
    ItemError, decode_sequence, decode_string, decode_strings, optional, required,
};
use super::list::quote;
use super::source::{File, Scalar, SourceText};
use crate::condition::ast::Operand;
use crate::condition::{parse_operand, parse_operator};
use crate::field::FieldRef;
use crate::rule::report::Code;
use tiercel_config::yaml::{Node, NodeValue};

/// The keys allowed in an exception.
const KEYS: [&str; 4] = ["name", "fields", "comps", "values"];

#[derive(Debug, Clone)]
pub(crate) struct Exception {
    pub(crate) name: String,
    name_scalar: Scalar,
    shape: Shape,
    values: Vec<Vec<Element>>,
}

/// An exception's fields and their comparison operators.
#[derive(Debug, Clone)]
enum Shape {
    /// A list of (field, operator) pairs. Each value is a tuple with one element per field.
    Tuple(Vec<(String, String)>),
    /// A single field and operator. The values form one list to compare the field against.
    Single(String, String),
}

/// One element of a value tuple.
#[derive(Debug, Clone)]
enum Element {
    Scalar(String),
    List(Vec<String>),
}

pub(crate) fn decode(file: &Arc<File>, node: &Node) -> Result<Exception, ItemError> {
    let name = required(node, "name")?;
    let fields = required(node, "fields")?;
    let comps = optional(node, "comps");
    let shape = match &fields.value {
        NodeValue::Sequence(_) => decode_tuple(fields, comps)?,
        NodeValue::Null | NodeValue::Scalar(_) | NodeValue::Mapping(_) => {
            decode_single(fields, comps)?
        }
    };
    let mut exception = Exception {
        name: decode_string(name)?.to_owned(),
        name_scalar: Scalar::new(file, name),
        shape,
        values: Vec::new(),
    };
    exception.add_values(node)?;
    Ok(exception)
}

/// Appends the values in `node` to an existing exception. Returns a warning if there are no values.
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
                let items = decode_strings(values)?;
                self.values
                    .extend(items.into_iter().map(|item| vec![Element::Scalar(item)]));
            }
            Shape::Tuple(fields) => {
                for value in decode_sequence(values)? {
                    let elements = decode_sequence(value)?;
                    if elements.len() != fields.len() {
                        let message = "Fields and values lists must have equal length";
                        return Err(ItemError::new(Code::Validate, value, message));
                    }
                    let elements = elements
                        .iter()
                        .map(decode_element)
                        .collect::<Result<_, _>>()?;
                    self.values.push(elements);
                }
            }
        }
        Ok(())
    }

    pub(crate) fn field_operators(&self) -> Vec<(String, String)> {
        match &self.shape {
            Shape::Single(field, operator) => vec![(field.clone(), operator.clone())],
            Shape::Tuple(fields) => fields.clone(),
        }
    }

    /// Returns a condition for each value.
    pub(crate) fn value_conditions(&self) -> Vec<SourceText> {
        let conditions = self.values.iter().map(|elements| match &self.shape {
            Shape::Single(field, operator) => {
                let items: Vec<String> = elements
                    .iter()
                    .map(|element| element.to_operand(false))
                    .collect();
                format!("({field} {operator} ({}))", items.join(", "))
            }
            Shape::Tuple(fields) => tuple_condition(fields, elements),
        });
        conditions
            .map(|text| {
                let mut source = SourceText::default();
                source.push(&text, &self.name_scalar);
                source
            })
            .collect()
    }

    /// Appends ` and not (...)` to the rule's condition.
    pub(crate) fn append_to(&self, condition: &mut SourceText) {
        let exception_condition = match &self.shape {
            Shape::Single(field, operator) => {
                let items: Vec<String> = self
                    .values
                    .iter()
                    .flatten()
                    .map(|element| element.to_operand(false))
                    .collect();
                format!("({field} {operator} ({}))", items.join(", "))
            }
            Shape::Tuple(fields) => {
                let tuples: Vec<String> = self
                    .values
                    .iter()
                    .map(|elements| tuple_condition(fields, elements))
                    .collect();
                format!("({})", tuples.join(" or "))
            }
        };
        condition.push(
            &format!(" and not {exception_condition}"),
            &self.name_scalar,
        );
    }
}

/// Returns whether the operator's right-hand side is a list, as with `in` or `startswith anyof`.
fn takes_list(operator_text: &str) -> bool {
    parse_operator(operator_text)
        .is_some_and(|(operator, modifier)| operator.takes_list() || modifier.is_some())
}

/// Returns the condition for one value of a multi-field exception.
fn tuple_condition(fields: &[(String, String)], elements: &[Element]) -> String {
    let comparisons = fields
        .iter()
        .zip(elements)
        .map(|((field, operator), element)| {
            format!(
                "{field} {operator} {}",
                element.to_operand(takes_list(operator))
            )
        });
    format!("({})", comparisons.collect::<Vec<_>>().join(" and "))
}

impl Element {
    /// Formats the element as the right-hand side of a comparison.
    fn to_operand(&self, as_list: bool) -> String {
        match self {
            Self::List(items) => format!(
                "({})",
                items
                    .iter()
                    .map(|item| quote(item))
                    .collect::<Vec<_>>()
                    .join(", ")
            ),
            Self::Scalar(text) if as_list && text.starts_with('(') => text.clone(),
            Self::Scalar(text) if as_list => format!("({})", quote(text)),
            Self::Scalar(text) => quote(text),
        }
    }
}

fn decode_element(node: &Node) -> Result<Element, ItemError> {
    match node.sequence() {
        Some(_) => decode_strings(node).map(Element::List),
        None => super::decode::decode_scalar(node).map(|text| Element::Scalar(text.to_owned())),
    }
}

/// Pairs each field of a multi-field exception with its operator from `comps`, which defaults to
/// `=`.
fn decode_tuple(fields: &Node, comps: Option<&Node>) -> Result<Shape, ItemError> {
    let names = decode_strings(fields)?;
    let operators = match comps {
        Some(node) => decode_strings(node)?,
        None => vec!["=".to_owned(); names.len()],
    };
    if names.len() != operators.len() {
        let message = "Fields and comps lists must have equal length";
        return Err(ItemError::new(
            Code::Validate,
            comps.unwrap_or(fields),
            message,
        ));
    }

    let mut pairs = Vec::new();
    for (name, operator) in names.iter().zip(&operators) {
        let name = validate_field(fields, name)?;
        let operator = operator.trim();
        if parse_operator(operator).is_none() {
            let message = format!("'{operator}' is not a supported comparison operator");
            return Err(ItemError::new(
                Code::Validate,
                comps.unwrap_or(fields),
                message,
            ));
        }
        pairs.push((name, operator.to_owned()));
    }
    Ok(Shape::Tuple(pairs))
}

/// Pairs the field of a single-field exception with its operator from `comps`, which defaults to
/// `in`.
fn decode_single(field: &Node, comps: Option<&Node>) -> Result<Shape, ItemError> {
    let name = validate_field(field, decode_string(field)?)?;
    let Some(node) = comps else {
        return Ok(Shape::Single(name, "in".to_owned()));
    };

    let text = decode_string(node)?;
    if !takes_list(text) {
        let message = "When fields is a single value, comps must be one of (in, pmatch, intersects), or a string operator with a modifier";
        return Err(ItemError::new(Code::Validate, node, message));
    }
    Ok(Shape::Single(name, text.to_owned()))
}

/// Validates and trims a field name or transformer.
fn validate_field(node: &Node, text: &str) -> Result<String, ItemError> {
    let text = text.trim();
    let is_valid = match parse_operand(text) {
        Some((Operand::Field(field), length)) => {
            length == text.len() && FieldRef::find(&field.name, field.argument.as_deref()).is_ok()
        }
        Some((Operand::Transformer(transformer), length)) => {
            length == text.len()
                && crate::condition::compile_operand(&Operand::Transformer(transformer)).is_ok()
        }
        None => false,
    };

    if !is_valid {
        let message = format!("'{text}' is not a supported filter field");
        return Err(ItemError {
            hint: crate::field::closest(text).map(|name| format!("did you mean '{name}'?")),
            ..ItemError::new(Code::Validate, node, message)
        });
    }
    Ok(text.to_owned())
}
