//! Decodes the keys that only correlations have.

use std::ops::RangeInclusive;
use std::time::Duration;

use super::decode::{
    ItemError, duration_of, optional, required, sequence_of, text_of, truth_of, unknown_keys,
};
use super::source::{Scalar, SourceText, Subject};
use crate::correlation::Step;
use crate::event::EventSource;
use crate::field::{FieldId, FieldRef, closest};
use crate::rule::report::Code;
use tiercel_config::yaml::Node;

/// The keys that a correlation has instead of `condition`. An override can only replace them.
pub(super) const KEYS: [&str; 4] = ["within", "steps", "by", "ordered"];
const STEP_KEYS: [&str; 4] = ["condition", "by", "count", "distinct"];

pub(super) const STEPS_MAX: usize = 8;
pub(super) const KEY_FIELDS_MAX: usize = 4;
pub(super) const COUNT_MAX: usize = 1_000;
const WITHIN: RangeInclusive<Duration> = Duration::from_millis(10)..=Duration::from_hours(24);

#[derive(Debug, Clone, Default)]
pub(crate) struct CorrelationItem {
    pub(crate) within: Duration,
    pub(crate) is_ordered: bool,
    /// The `by` of the steps that have no `by` of their own.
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

/// The reason why the steps of a correlation are invalid.
struct Objection {
    /// The index of the invalid step; `None` if the number of steps is wrong.
    step: Option<usize>,
    message: String,
    hint: &'static str,
}

impl CorrelationItem {
    pub(super) fn define(subject: &Subject<'_>, source: &str) -> Result<Self, ItemError> {
        required(subject.node, "within")?;
        required(subject.node, "steps")?;
        let mut correlation = Self {
            is_ordered: true,
            ..Self::default()
        };
        correlation.replace(subject, source)?;
        Ok(correlation)
    }

    /// Overwrites `within`, `ordered`, `by` and `steps` with the values that the YAML item sets,
    /// and checks that the result is a valid correlation.
    pub(super) fn replace(&mut self, subject: &Subject<'_>, source: &str) -> Result<(), ItemError> {
        let item = subject.node;
        let source = EventSource::from_name(source);
        if let Some(node) = optional(item, "within") {
            self.within = within(node)?;
        }

        // If only `within` changes, skip the check of the steps. The check would wrongly fail for a
        // Sigma correlation, which has no steps until all files have been read.
        let changes_only_within = KEYS
            .iter()
            .all(|key| *key == "within" || item.get(key).is_none());
        if changes_only_within {
            return Ok(());
        }

        if let Some(node) = optional(item, "ordered") {
            self.is_ordered = truth_of(node)?;
        }
        if let Some(node) = optional(item, "by") {
            self.by = Some(fields(node, source)?);
        }
        let step_nodes = optional(item, "steps").map(sequence_of).transpose()?;
        if let Some(nodes) = step_nodes {
            self.steps = nodes
                .iter()
                .map(|node| step(subject, node, source))
                .collect::<Result<_, _>>()?;
        }

        let Some(Objection {
            step,
            message,
            hint,
        }) = self.objection()
        else {
            return Ok(());
        };
        // The error points at the invalid step. If there are too many steps, it points at the first
        // surplus one. If there is no such node, it points at the whole item.
        let node = step_nodes.and_then(|nodes| nodes.get(step.unwrap_or(STEPS_MAX)));
        Err(ItemError::invalid(node.unwrap_or(item), message, hint))
    }

    /// Returns the first reason why the steps are invalid, if there is one.
    fn objection(&self) -> Option<Objection> {
        let count = self.steps.len();
        if !(1..=STEPS_MAX).contains(&count) {
            return Some(Objection {
                step: None,
                message: format!("a correlation has 1 to {STEPS_MAX} steps, not {count}"),
                hint: "each step is an item with a 'condition'",
            });
        }

        self.steps.iter().enumerate().find_map(|(index, step)| {
            let (message, hint) = self.objection_to(step, index == 0)?;
            Some(Objection {
                step: Some(index),
                message: format!("step {} {message}", index + 1),
                hint,
            })
        })
    }

    /// Returns a message and a hint if one step of this correlation is invalid. The caller puts
    /// "step N" before the message. `key_of` returns the `by` of the step, or else that of the
    /// correlation.
    fn objection_to(
        &self,
        step: &StepItem,
        is_first: bool,
    ) -> Option<(&'static str, &'static str)> {
        let Some(by) = self.key_of(step) else {
            return Some((
                "has no 'by'",
                "name the fields that related events share, such as [proc.tree]; [] is the whole node",
            ));
        };
        let first_by = self.key_of(&self.steps[0]);
        if first_by.is_some_and(|first_by| first_by.len() != by.len()) {
            return Some((
                "has another number of fields in 'by' than step 1",
                "keys are compared field by field",
            ));
        }

        if step.count.is_some() && !(is_first && self.is_ordered) {
            return Some((
                "cannot have 'count'",
                "only the first step of an ordered correlation counts events",
            ));
        }
        if step.count.is_none() && !step.distinct.is_empty() {
            return Some((
                "has 'distinct' without 'count'",
                "'count' is the number of different values",
            ));
        }
        if step.count.is_none() && self.steps.len() == 1 {
            return Some((
                "needs 'count', because it is the only one",
                "for a single event, write a rule",
            ));
        }

        // `proc.akey` has one value for each ancestor, and is used to find the ancestor for which
        // an earlier step has started a match.
        let ancestor_fields = by
            .iter()
            .chain(&step.distinct)
            .filter(|field| field.id == FieldId::ProcAkey)
            .count();
        let ancestor_fields_max = usize::from(!is_first && self.is_ordered);
        if ancestor_fields > ancestor_fields_max {
            return Some((
                "cannot use proc.akey here",
                "it is allowed once in 'by', after the first step of an ordered correlation",
            ));
        }
        None
    }

    fn key_of<'a>(&'a self, step: &'a StepItem) -> Option<&'a Vec<FieldRef>> {
        step.by.as_ref().or(self.by.as_ref())
    }

    /// Returns the steps without their conditions and stored fields.
    pub(crate) fn keyed_steps(&self) -> impl Iterator<Item = Step> {
        self.steps.iter().map(|step| Step {
            by: self.key_of(step).cloned().unwrap_or_default(),
            count: step.count,
            distinct: step.distinct.clone(),
            ..Step::default()
        })
    }
}

/// Decodes the longest time from the first event of a correlation to the last one.
pub(super) fn within(node: &Node) -> Result<Duration, ItemError> {
    let within = duration_of(node)?;
    if !WITHIN.contains(&within) {
        return Err(ItemError::invalid(
            node,
            "the time must be 10ms to 24h",
            "it is the time from the first event to the last",
        ));
    }
    Ok(within)
}

/// Fails if a correlation has an unknown key. For a plain rule an unknown key is only a warning,
/// because Falco accepts such rules.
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

fn step(
    subject: &Subject<'_>,
    node: &Node,
    source: Option<EventSource>,
) -> Result<StepItem, ItemError> {
    reject_unknown_keys(node, &STEP_KEYS)?;
    let condition = required(node, "condition")?;
    text_of(condition)?;

    Ok(StepItem {
        condition: SourceText::new(Scalar::new(subject.file, condition)),
        by: optional(node, "by")
            .map(|by| fields(by, source))
            .transpose()?,
        count: optional(node, "count").map(count).transpose()?,
        distinct: optional(node, "distinct")
            .map(|distinct| fields(distinct, source))
            .transpose()?
            .unwrap_or_default(),
    })
}

fn count(node: &Node) -> Result<usize, ItemError> {
    match text_of(node)?.parse() {
        Ok(count @ 2..=COUNT_MAX) => Ok(count),
        _ => Err(ItemError::invalid(
            node,
            format!("'count' must be 2 to {COUNT_MAX}"),
            "leave it out for one event",
        )),
    }
}

/// Decodes the fields of `by` or `distinct`. Returns no fields if the source is unknown, because
/// such a correlation is skipped later.
fn fields(node: &Node, source: Option<EventSource>) -> Result<Vec<FieldRef>, ItemError> {
    let nodes = node
        .sequence()
        .filter(|nodes| nodes.len() <= KEY_FIELDS_MAX)
        .ok_or_else(|| {
            ItemError::invalid(
                node,
                format!("expected a list of at most {KEY_FIELDS_MAX} fields"),
                "write [proc.tree, fd.sip]",
            )
        })?;
    let Some(source) = source else {
        return Ok(Vec::new());
    };
    nodes.iter().map(|node| key_field(node, source)).collect()
}

/// Decodes one field of `by` or `distinct`.
fn key_field(node: &Node, source: EventSource) -> Result<FieldRef, ItemError> {
    let name = text_of(node)?;
    let field = FieldRef::parse(name).map_err(|error| {
        let hint = match closest(name) {
            Some(name) => format!("did you mean '{name}'?"),
            None => "'rules list --fields' shows the fields".to_owned(),
        };
        ItemError::invalid(node, error.to_string(), &hint)
    })?;

    if !field.id.is_of(source) {
        let message = format!("events of {} have no field {name}", source.name());
        return Err(ItemError::invalid(
            node,
            message,
            "all steps have one source",
        ));
    }

    // `proc.akey` has one value for each ancestor, but the correlator tries them one by one.
    if !field.has_one_value() && field.id != FieldId::ProcAkey {
        let message = format!("{name} does not have exactly one value");
        return Err(ItemError::invalid(
            node,
            message,
            "use a field like fd.sip or proc.aname[2]",
        ));
    }
    Ok(field)
}
