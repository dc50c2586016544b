//! Decodes the keys that only correlations have.

use std::ops::RangeInclusive;
use std::time::Duration;

use super::decode::{
    ItemError, duration_of, optional, required, sequence_of, text_of, truth_of, unknown_keys,
};
use super::merge::Subject;
use super::source::{Scalar, SourceText};
use crate::correlation::Step;
use crate::event::EventSource;
use crate::field::{FieldId, FieldRef, closest};
use crate::rule::report::Code;
use crate::rule::yaml::Node;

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
    /// The key of the steps that have none of their own.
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

    /// Replaces the keys that the item has, and checks that all fit together.
    pub(super) fn replace(&mut self, subject: &Subject<'_>, source: &str) -> Result<(), ItemError> {
        let (item, source) = (subject.node, EventSource::from_name(source));
        self.within = optional(item, "within").map_or(Ok(self.within), within)?;
        // The time fits any steps, and a Sigma correlation gets its own only later.
        if KEYS
            .iter()
            .all(|key| *key == "within" || item.get(key).is_none())
        {
            return Ok(());
        }
        self.is_ordered = optional(item, "ordered").map_or(Ok(self.is_ordered), truth_of)?;
        self.by = optional(item, "by")
            .map(|by| fields(by, source))
            .transpose()?
            .or(self.by.take());
        let nodes = optional(item, "steps").map(sequence_of).transpose()?;
        if let Some(nodes) = nodes {
            self.steps = nodes
                .iter()
                .map(|node| step(subject, node, source))
                .collect::<Result<_, _>>()?;
        }
        let Some((step, message, hint)) = self.objection() else {
            return Ok(());
        };
        Err(ItemError::invalid(
            nodes.and_then(|nodes| nodes.get(step)).unwrap_or(item),
            message,
            hint,
        ))
    }

    /// Returns the index of a step that does not fit, a message and a hint.
    fn objection(&self) -> Option<(usize, String, &'static str)> {
        if !(1..=STEPS_MAX).contains(&self.steps.len()) {
            let message = format!(
                "a correlation has 1 to {STEPS_MAX} steps, not {}",
                self.steps.len()
            );
            return Some((
                STEPS_MAX,
                message,
                "each step is an item with a 'condition'",
            ));
        }
        self.steps.iter().enumerate().find_map(|(index, step)| {
            let (message, hint) = self.objection_to(step, index == 0)?;
            Some((index, format!("step {} {message}", index + 1), hint))
        })
    }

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
        let ancestors = by
            .iter()
            .chain(&step.distinct)
            .filter(|field| field.id == FieldId::ProcAkey)
            .count();
        Some(
            if self
                .key_of(&self.steps[0])
                .is_some_and(|first| first.len() != by.len())
            {
                (
                    "has another number of fields in 'by' than step 1",
                    "keys are compared field by field",
                )
            } else if step.count.is_some() && !(is_first && self.is_ordered) {
                (
                    "cannot have 'count'",
                    "only the first step of an ordered correlation counts events",
                )
            } else if step.count.is_none() && !step.distinct.is_empty() {
                (
                    "has 'distinct' without 'count'",
                    "'count' is the number of different values",
                )
            } else if step.count.is_none() && self.steps.len() == 1 {
                (
                    "needs 'count', because it is the only one",
                    "for a single event, write a rule",
                )
            } else if ancestors > usize::from(!is_first && self.is_ordered) {
                (
                    "cannot use proc.akey here",
                    "it is allowed once in 'by', after the first step of an ordered correlation",
                )
            } else {
                return None;
            },
        )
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

pub(super) fn within(node: &Node) -> Result<Duration, ItemError> {
    let error = || {
        ItemError::invalid(
            node,
            "the time must be 10ms to 24h",
            "it is the time from the first event to the last",
        )
    };
    Some(duration_of(node)?)
        .filter(|within| WITHIN.contains(within))
        .ok_or_else(error)
}

/// Fails for an unknown key. Rules only have a warning for it, because Falco accepts them.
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
    let count = |node| {
        let count = text_of(node)?
            .parse()
            .ok()
            .filter(|count| (2..=COUNT_MAX).contains(count));
        count.ok_or_else(|| {
            ItemError::invalid(
                node,
                format!("'count' must be 2 to {COUNT_MAX}"),
                "leave it out for one event",
            )
        })
    };
    Ok(StepItem {
        condition: SourceText::new(Scalar::new(subject.file, condition)),
        by: optional(node, "by")
            .map(|by| fields(by, source))
            .transpose()?,
        count: optional(node, "count").map(count).transpose()?,
        distinct: optional(node, "distinct")
            .map(|it| fields(it, source))
            .transpose()?
            .unwrap_or_default(),
    })
}

/// Decodes `by` or `distinct`. A correlation of an unknown source is skipped later.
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
    let field = |node| {
        let name = text_of(node)?;
        let (message, hint) = match FieldRef::parse(name) {
            Err(error) => match closest(name) {
                Some(name) => (error.to_string(), format!("did you mean '{name}'?")),
                None => (
                    error.to_string(),
                    "'rules list --fields' shows the fields".to_owned(),
                ),
            },
            Ok(field) if !field.id.is_of(source) => (
                format!("events of {} have no field {name}", source.name()),
                "all steps have one source".to_owned(),
            ),
            Ok(field) if !field.has_one_value() && field.id != FieldId::ProcAkey => (
                format!("{name} does not have exactly one value"),
                "use a field like fd.sip or proc.aname[2]".to_owned(),
            ),
            Ok(field) => return Ok(field),
        };
        Err(ItemError::invalid(node, message, &hint))
    };
    nodes.iter().map(field).collect()
}
