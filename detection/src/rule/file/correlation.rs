//! Decodes and validates the YAML keys that are specific to correlations.

use std::ops::RangeInclusive;
use std::time::Duration;

use super::decode::{
    ItemError, decode_bool, decode_duration, decode_sequence, decode_string, optional, required,
    unknown_keys,
};
use super::source::{ItemContext, Scalar, SourceText};
use crate::correlation::Step;
use crate::event::EventSource;
use crate::field::{FieldId, FieldRef, closest};
use crate::rule::report::Code;
use tiercel_config::yaml::Node;

/// The keys that a correlation uses instead of `condition`. Overrides can replace them but can't
/// append to them.
pub(super) const KEYS: [&str; 4] = ["within", "steps", "by", "ordered"];
const STEP_KEYS: [&str; 4] = ["condition", "by", "count", "distinct"];

pub(super) const STEPS_MAX: usize = 8;
pub(super) const KEY_FIELDS_MAX: usize = 4;
pub(super) const COUNT_MAX: usize = 1_000;
const WITHIN_RANGE: RangeInclusive<Duration> = Duration::from_millis(10)..=Duration::from_hours(24);

#[derive(Debug, Clone, Default)]
pub(crate) struct CorrelationItem {
    pub(crate) within: Duration,
    pub(crate) is_ordered: bool,
    /// The default for steps that don't set their own `by`.
    pub(super) by: Option<Vec<FieldRef>>,
    pub(crate) steps: Vec<StepItem>,
}

#[derive(Debug, Clone)]
pub(crate) struct StepItem {
    pub(crate) condition: SourceText,
    pub(super) by: Option<Vec<FieldRef>>,
    pub(super) count: Option<usize>,
    pub(super) distinct: Vec<FieldRef>,
}

/// A validation error in a correlation's steps.
struct StepError {
    /// The index of the invalid step; `None` if the number of steps is wrong.
    step: Option<usize>,
    message: String,
    hint: &'static str,
}

impl CorrelationItem {
    pub(super) fn define(context: &ItemContext<'_>, source: &str) -> Result<Self, ItemError> {
        required(context.node, "within")?;
        required(context.node, "steps")?;
        let mut correlation = Self {
            is_ordered: true,
            ..Self::default()
        };
        correlation.replace(context, source)?;
        Ok(correlation)
    }

    /// Applies the item's `within`, `ordered`, `by` and `steps` keys, if present, and validates the
    /// result.
    pub(super) fn replace(
        &mut self,
        context: &ItemContext<'_>,
        source: &str,
    ) -> Result<(), ItemError> {
        let item = context.node;
        let source = EventSource::from_name(source);
        if let Some(node) = optional(item, "within") {
            self.within = decode_within(node)?;
        }

        // Skip step validation unless `ordered`, `by` or `steps` changes. Validation would fail
        // spuriously for a Sigma correlation, which has no steps until all files are read.
        let changes_only_within = KEYS
            .iter()
            .all(|key| *key == "within" || item.get(key).is_none());
        if changes_only_within {
            return Ok(());
        }

        if let Some(node) = optional(item, "ordered") {
            self.is_ordered = decode_bool(node)?;
        }
        if let Some(node) = optional(item, "by") {
            self.by = Some(decode_key_fields(node, source)?);
        }
        let step_nodes = optional(item, "steps").map(decode_sequence).transpose()?;
        if let Some(nodes) = step_nodes {
            self.steps = nodes
                .iter()
                .map(|node| decode_step(context, node, source))
                .collect::<Result<_, _>>()?;
        }

        let Some(StepError {
            step,
            message,
            hint,
        }) = self.first_error()
        else {
            return Ok(());
        };
        // Point at the invalid step or the first step over the limit, falling back to the whole
        // item.
        let node = step_nodes.and_then(|nodes| nodes.get(step.unwrap_or(STEPS_MAX)));
        Err(ItemError::invalid(node.unwrap_or(item), message, hint))
    }

    fn first_error(&self) -> Option<StepError> {
        let count = self.steps.len();
        if !(1..=STEPS_MAX).contains(&count) {
            return Some(StepError {
                step: None,
                message: format!(
                    "a correlation must have 1 to {STEPS_MAX} steps, but this one has {count}"
                ),
                hint: "each step is a list item with a 'condition'",
            });
        }

        self.steps.iter().enumerate().find_map(|(index, step)| {
            let (message, hint) = self.step_error(step, index == 0)?;
            Some(StepError {
                step: Some(index),
                message: format!("step {} {message}", index + 1),
                hint,
            })
        })
    }

    /// Returns a message and a hint if `step` is invalid. The caller prefixes the message with
    /// "step N".
    fn step_error(&self, step: &StepItem, is_first: bool) -> Option<(&'static str, &'static str)> {
        let Some(by) = self.effective_by(step) else {
            return Some((
                "is missing 'by'",
                "list the fields that related events share, such as [proc.tree], or use [] to \
                 correlate across the whole node",
            ));
        };
        let first_by = self.effective_by(&self.steps[0]);
        if first_by.is_some_and(|first_by| first_by.len() != by.len()) {
            return Some((
                "must have the same number of 'by' fields as step 1",
                "the 'by' fields of different steps are compared by position",
            ));
        }

        if step.count.is_some() && !(is_first && self.is_ordered) {
            return Some((
                "cannot have 'count'",
                "only the first step of an ordered correlation can count events",
            ));
        }
        if step.count.is_none() && !step.distinct.is_empty() {
            return Some((
                "has 'distinct' without 'count'",
                "set 'count' to the required number of distinct values",
            ));
        }
        if step.count.is_none() && self.steps.len() == 1 {
            return Some((
                "needs 'count' because it is the only step",
                "to match a single event, use a rule instead",
            ));
        }

        // `proc.akey` has one value per ancestor, so it can't be the key of a new partial match. It
        // can only be used to look up a partial match that an earlier step started.
        let ancestor_fields = by
            .iter()
            .chain(&step.distinct)
            .filter(|field| field.id == FieldId::ProcAkey)
            .count();
        let ancestor_fields_max = usize::from(!is_first && self.is_ordered);
        if ancestor_fields > ancestor_fields_max {
            return Some((
                "cannot use proc.akey here",
                "proc.akey can appear once in 'by', and only after the first step of an ordered \
                 correlation",
            ));
        }
        None
    }

    fn effective_by<'a>(&'a self, step: &'a StepItem) -> Option<&'a Vec<FieldRef>> {
        step.by.as_ref().or(self.by.as_ref())
    }

    /// Converts the steps to [`Step`]s with only `by`, `count` and `distinct` set.
    pub(crate) fn keyed_steps(&self) -> impl Iterator<Item = Step> {
        self.steps.iter().map(|step| Step {
            by: self.effective_by(step).cloned().unwrap_or_default(),
            count: step.count,
            distinct: step.distinct.clone(),
            ..Step::default()
        })
    }
}

/// Decodes the time window: the maximum time between a correlation's first and last events.
pub(super) fn decode_within(node: &Node) -> Result<Duration, ItemError> {
    let within = decode_duration(node)?;
    if !WITHIN_RANGE.contains(&within) {
        return Err(ItemError::invalid(
            node,
            "the time window must be between 10ms and 24h",
            "the window is the maximum time between the first and last events",
        ));
    }
    Ok(within)
}

/// Fails if a correlation or one of its steps has an unknown key. In a plain rule, an unknown key
/// is only a warning because Falco accepts it.
pub(super) fn reject_unknown_keys(node: &Node, known: &[&str]) -> Result<(), ItemError> {
    let Some(warning) = unknown_keys(node, known).into_iter().next() else {
        return Ok(());
    };
    let message = warning.message.replace(" Key will be ignored.", "");
    let hint = warning
        .hint
        .or_else(|| Some(format!("expected one of {}", known.join(", "))));
    Err(ItemError {
        code: Code::Validate,
        message,
        hint,
        ..warning
    })
}

fn decode_step(
    context: &ItemContext<'_>,
    node: &Node,
    source: Option<EventSource>,
) -> Result<StepItem, ItemError> {
    reject_unknown_keys(node, &STEP_KEYS)?;
    let condition = required(node, "condition")?;
    decode_string(condition)?;

    Ok(StepItem {
        condition: SourceText::new(Scalar::new(context.file, condition)),
        by: optional(node, "by")
            .map(|by| decode_key_fields(by, source))
            .transpose()?,
        count: optional(node, "count").map(decode_count).transpose()?,
        distinct: optional(node, "distinct")
            .map(|distinct| decode_key_fields(distinct, source))
            .transpose()?
            .unwrap_or_default(),
    })
}

fn decode_count(node: &Node) -> Result<usize, ItemError> {
    match decode_string(node)?.parse() {
        Ok(count @ 1..=COUNT_MAX) => Ok(count),
        _ => Err(ItemError::invalid(
            node,
            format!("'count' must be between 1 and {COUNT_MAX}"),
            "omit 'count' to match a single event",
        )),
    }
}

/// Decodes a `by` or `distinct` list. Returns an empty list for an unknown source, since the
/// correlation will be skipped anyway.
fn decode_key_fields(node: &Node, source: Option<EventSource>) -> Result<Vec<FieldRef>, ItemError> {
    let nodes = node
        .sequence()
        .filter(|nodes| nodes.len() <= KEY_FIELDS_MAX)
        .ok_or_else(|| {
            ItemError::invalid(
                node,
                format!("expected a list of at most {KEY_FIELDS_MAX} fields"),
                "for example, [proc.tree, fd.sip]",
            )
        })?;
    let Some(source) = source else {
        return Ok(Vec::new());
    };
    nodes
        .iter()
        .map(|node| decode_key_field(node, source))
        .collect()
}

fn decode_key_field(node: &Node, source: EventSource) -> Result<FieldRef, ItemError> {
    let name = decode_string(node)?;
    let field = FieldRef::parse(name).map_err(|error| {
        let hint = match closest(name) {
            Some(name) => format!("did you mean '{name}'?"),
            None => "run 'rules list --fields' to see the available fields".to_owned(),
        };
        ItemError::invalid(node, error.to_string(), &hint)
    })?;

    if !field.id.is_supported_by(source) {
        let message = format!("{} events have no {name} field", source.name());
        return Err(ItemError::invalid(
            node,
            message,
            "all steps must use the same source",
        ));
    }

    // `proc.akey` has one value per ancestor, but is allowed because the correlator tries each
    // value in turn.
    if !field.is_single_valued() && field.id != FieldId::ProcAkey {
        let message = format!("{name} is not a single-valued field");
        return Err(ItemError::invalid(
            node,
            message,
            "use a field like fd.sip or proc.aname[2]",
        ));
    }
    Ok(field)
}
