//! Adds the rules and correlations of Sigma files as items, which other files can override.

use std::collections::BTreeSet;
use std::sync::Arc;

use rustc_hash::FxHashMap;
use tiercel_alert::Priority;

use super::correlation::{
    COUNT_MAX, CorrelationItem, KEY_FIELDS_MAX, STEPS_MAX, StepItem, reject_unknown_keys, within,
};
use super::decode::{
    ItemError, optional, required, scalar_of, sequence_of, text_of, texts_of, truth_of,
};
use super::item::{RuleItem, SYSCALL};
use super::merge::{MergedItems, Subject};
use super::source::{File, Scalar, SourceText};
use crate::field::FieldRef;
use crate::rule::Examples;
use crate::rule::report::{Code, SigmaReport};
use crate::rule::yaml::Node;
use crate::sigma::{self, Category, LEVELS, SigmaError};

const TYPES: [&str; 4] = ["event_count", "value_count", "temporal", "temporal_ordered"];
const CORRELATION_KEYS: [&str; 7] = [
    "type",
    "rules",
    "group-by",
    "timespan",
    "condition",
    "aliases",
    "generate",
];

/// What a rule from a Sigma file has in addition to others.
#[derive(Debug, Clone)]
pub(crate) struct SigmaItem {
    pub(crate) id: String,
    /// For a correlation, including those of its rules.
    pub(crate) authors: BTreeSet<String>,
    /// As written, whatever overrides say.
    pub(crate) level: Priority,
    /// Whether an override has enabled or disabled it.
    is_switched: bool,
}

impl RuleItem {
    /// Enables or disables the rule for an override, which then also applies to a rule of a Sigma correlation.
    pub(super) fn set_enabled(&mut self, enabled: bool) {
        self.enabled = enabled;
        self.sigma
            .iter_mut()
            .for_each(|sigma| sigma.is_switched = true);
    }
}

/// The documents of all Sigma files so far.
#[derive(Debug, Default)]
pub(crate) struct SigmaItems {
    pub(crate) report: SigmaReport,
    /// By `id` and by `name`.
    documents: FxHashMap<String, Referred>,
    /// Their rules can be in later files. The index is that of their item.
    correlations: Vec<(usize, Arc<File>, Node)>,
}

/// What a correlation finds under a name.
#[derive(Debug, Clone)]
enum Referred {
    Rule(usize, Category),
    /// A rule for this other log source.
    Skipped(String),
    Rejected,
    /// Several documents.
    Ambiguous,
    Correlation,
}

impl From<SigmaError> for ItemError {
    /// Collections of rules have some that need what the agent lacks. That must not prevent a reload of the others.
    fn from(
        SigmaError {
            offset,
            message,
            hint,
            is_unsupported,
        }: SigmaError,
    ) -> Self {
        let code = if is_unsupported {
            Code::UnknownFilter
        } else {
            Code::Validate
        };
        Self {
            code,
            offset,
            message,
            hint: Some(hint),
            exception: None,
        }
    }
}

impl MergedItems {
    pub(super) fn add_sigma(&mut self, file: &Arc<File>, document: &Node) {
        self.reports[file.number].is_sigma = true;
        let subject = Subject::sigma(file, document);
        let referred = self.define_sigma(&subject).unwrap_or_else(|error| {
            self.reject_sigma(&subject, error);
            Referred::Rejected
        });
        for name in BTreeSet::from_iter(
            ["id", "name"]
                .iter()
                .filter_map(|key| document.get(key)?.scalar()),
        ) {
            let entry = self.sigma.documents.entry(name.to_owned());
            entry
                .and_modify(|known| *known = Referred::Ambiguous)
                .or_insert_with(|| referred.clone());
        }
    }

    fn reject_sigma(&mut self, subject: &Subject<'_>, error: ItemError) {
        self.sigma.report.rejected += 1;
        self.report_error(subject, error);
    }

    fn skip_sigma(&mut self, source: &str) {
        *self
            .sigma
            .report
            .other_sources
            .entry(source.to_owned())
            .or_default() += 1;
    }

    fn define_sigma(&mut self, subject: &Subject<'_>) -> Result<Referred, ItemError> {
        let document = subject.node;
        if let Some(filter) = document.get("filter") {
            return Err(ItemError::invalid(
                filter,
                "Sigma filters are not supported",
                "add 'exceptions' with an override",
            ));
        }
        if document.get("correlation").is_some() {
            let mut item = self.sigma_item(subject, String::new(), "")?;
            item.correlation = Some(CorrelationItem::default());
            let index = self.insert_sigma(item);
            self.sigma
                .correlations
                .push((index, subject.file.clone(), document.clone()));
            return Ok(Referred::Correlation);
        }
        let category = match Category::of(required(document, "logsource")?) {
            Ok(category) => category,
            Err(source) => {
                self.skip_sigma(&source);
                return Ok(Referred::Skipped(source));
            }
        };
        let condition = sigma::translate(
            required(document, "detection")?,
            category,
            &subject.file.text,
        )?;
        let item = self.sigma_item(subject, condition, &category.output())?;
        Ok(Referred::Rule(self.insert_sigma(item), category))
    }

    fn sigma_item(
        &mut self,
        subject: &Subject<'_>,
        condition: String,
        output: &str,
    ) -> Result<RuleItem, ItemError> {
        let document = subject.node;
        let text =
            |key| optional(document, key).map_or(Ok(""), |node| scalar_of(node).map(str::trim));
        let title = text_of(required(document, "title")?)?;
        let id = text("id")?.to_owned();
        let numbered = (2_u32..).map(|number| format!("{title} ({number})"));
        let mut names = [title.to_owned()]
            .into_iter()
            .chain((!id.is_empty()).then(|| format!("{title} ({id})")))
            .chain(numbered);
        let name = names
            .find(|name| !self.names.rules.contains_key(name))
            .unwrap_or_default();
        let name = Scalar::new(subject.file, required(document, "title")?).with_value(&name);
        let level = optional(document, "level").map_or(Ok(Priority::Warning), level)?;
        let list = |key| optional(document, key).map_or(Ok(Vec::new()), texts_of);
        let false_positives = list("falsepositives")
            .or_else(|_| text("falsepositives").map(|it| vec![it.to_owned()]))?;
        let false_positives = (!false_positives.is_empty())
            .then(|| format!(" False positives: {}", false_positives.join("; ")));
        let authors = list("author").or_else(|_| text("author").map(|it| vec![it.to_owned()]))?;
        Ok(RuleItem {
            order: self.order(),
            description: format!(
                "{}{}",
                text("description")?,
                false_positives.unwrap_or_default()
            ),
            condition: SourceText::generated(&condition, &name),
            // Formats cannot contain a percent sign.
            output: SourceText::generated(
                &format!("{} | {output}", title.replace('%', "％")),
                &name,
            ),
            name,
            priority: level,
            source: SYSCALL.to_owned(),
            tags: list("tags")?
                .iter()
                .map(|tag| sigma::tag(tag))
                .chain(["sigma".to_owned()])
                .collect(),
            enabled: true,
            warn_event_types: true,
            skip_if_unknown_filter: false,
            exceptions: Vec::new(),
            capture: false,
            capture_duration_ms: 0,
            examples: Examples::default(),
            correlation: None,
            sigma: Some(SigmaItem {
                id,
                authors: authors.into_iter().collect(),
                level,
                is_switched: false,
            }),
        })
    }

    fn insert_sigma(&mut self, item: RuleItem) -> usize {
        self.names
            .rules
            .insert(item.name.value().to_owned(), self.rules.len());
        self.rules.push(item);
        self.rules.len() - 1
    }

    /// Gives the correlations their steps, after all files have been added. Those that get none are removed.
    pub(crate) fn resolve_sigma_correlations(&mut self) {
        let (mut silent, mut generated) = (BTreeSet::new(), BTreeSet::new());
        for (index, file, document) in std::mem::take(&mut self.sigma.correlations) {
            let subject = Subject::sigma(&file, &document);
            match self.resolve_sigma(index, &subject) {
                Ok((rules, true)) => generated.extend(rules),
                Ok((rules, false)) => silent.extend(rules),
                Err(error) => self.reject_sigma(&subject, error),
            }
        }
        for index in silent.difference(&generated) {
            let rule = &mut self.rules[*index];
            rule.enabled &= rule.sigma.as_ref().is_none_or(|sigma| sigma.is_switched);
        }
        self.rules.retain(|item| {
            item.correlation
                .as_ref()
                .is_none_or(|correlation| !correlation.steps.is_empty())
        });
    }

    /// Returns the indexes of the rules of a correlation, and whether they raise alerts of their own.
    fn resolve_sigma(
        &mut self,
        index: usize,
        subject: &Subject<'_>,
    ) -> Result<(Vec<usize>, bool), ItemError> {
        let node = required(subject.node, "correlation")?;
        reject_unknown_keys(node, &CORRELATION_KEYS)?;
        let generate = optional(node, "generate")
            .or(optional(subject.node, "generate"))
            .map_or(Ok(false), truth_of)?;
        let names = required(node, "rules")?;
        let mut rules = Vec::new();
        for name in names.sequence().unwrap_or(std::slice::from_ref(names)) {
            let wrong = |message, hint| ItemError::invalid(name, message, hint);
            match self.sigma.documents.get(text_of(name)?).cloned() {
                // A later file may have replaced the rule.
                Some(Referred::Rule(index, category))
                    if self.rules[index].correlation.is_none() =>
                {
                    rules.push((name, index, category));
                }
                Some(Referred::Skipped(source)) => {
                    self.skip_sigma(&source);
                    return Ok((Vec::new(), generate));
                }
                Some(Referred::Rejected) => {
                    let error = wrong("this rule is not loaded", "its own message says why");
                    return Err(ItemError {
                        code: Code::UnknownFilter,
                        ..error
                    });
                }
                Some(Referred::Correlation | Referred::Rule(..)) => {
                    return Err(wrong("correlations cannot be chained", "name its rules"));
                }
                Some(Referred::Ambiguous) => {
                    return Err(wrong(
                        "several Sigma rules have this name",
                        "use an 'id' that only one has",
                    ));
                }
                None => {
                    return Err(wrong(
                        "no Sigma rule has this 'name' or 'id'",
                        "load its file too",
                    ));
                }
            }
        }
        let correlation = self.sigma_correlation(node, &rules)?;
        let authors = rules
            .iter()
            .flat_map(|(_, index, _)| self.rules[*index].sigma.iter().flat_map(|it| &it.authors));
        let authors: Vec<_> = authors.cloned().collect();
        let item = &mut self.rules[index];
        // A later file may have replaced it, or its steps.
        if let (Some(sigma), Some(empty), Some((.., last))) =
            (&mut item.sigma, &mut item.correlation, rules.last())
            && empty.steps.is_empty()
        {
            sigma.authors.extend(authors);
            if item.output.text().ends_with("| ") {
                item.output.push(
                    &format!("count=%correlation.count {}", last.output()),
                    &item.name,
                );
            }
            let within = if empty.within.is_zero() {
                correlation.within
            } else {
                empty.within
            };
            *empty = CorrelationItem {
                within,
                ..correlation
            };
        }
        Ok((
            rules.into_iter().map(|(_, index, _)| index).collect(),
            generate,
        ))
    }

    fn sigma_correlation(
        &self,
        node: &Node,
        rules: &[(&Node, usize, Category)],
    ) -> Result<CorrelationItem, ItemError> {
        let type_node = required(node, "type")?;
        let kind = text_of(type_node)?;
        if !TYPES.contains(&kind) {
            let hint = format!("supported: {}", TYPES.join(", "));
            return Err(ItemError::invalid(
                type_node,
                format!("unsupported type '{kind}'"),
                &hint,
            ));
        }
        let is_count = kind.ends_with("count");
        if !(if is_count {
            1..=usize::MAX
        } else {
            2..=STEPS_MAX
        })
        .contains(&rules.len())
        {
            let hint = format!(
                "a temporal correlation has 2 to {STEPS_MAX} rules, and the others at least one"
            );
            return Err(ItemError::invalid(
                required(node, "rules")?,
                "wrong number of rules",
                &hint,
            ));
        }
        let step = |(name, index, category): &(&Node, usize, Category)| {
            let distinct = (kind == "value_count")
                .then(|| required(required(node, "condition")?, "field"))
                .transpose()?;
            Ok(StepItem {
                condition: self.rules[*index].with_exceptions(&self.rules[*index].condition),
                by: Some(key_fields(
                    node,
                    optional(node, "group-by"),
                    name,
                    *category,
                )?),
                count: None,
                distinct: key_fields(node, distinct, name, *category)?,
            })
        };
        let mut steps = rules
            .iter()
            .map(step)
            .collect::<Result<Vec<_>, ItemError>>()?;
        if is_count {
            steps = vec![counting_step(node, steps)?];
        } else if let Some(condition) = optional(node, "condition") {
            return Err(ItemError::invalid(
                condition,
                "a temporal correlation needs all its rules",
                "remove 'condition'",
            ));
        }
        Ok(CorrelationItem {
            within: within(required(node, "timespan")?)?,
            is_ordered: kind != "temporal",
            by: None,
            steps,
        })
    }
}

/// Joins the steps of the rules to one that counts all their events.
fn counting_step(correlation: &Node, mut steps: Vec<StepItem>) -> Result<StepItem, ItemError> {
    let condition = required(correlation, "condition")?;
    let comparisons: Vec<_> = condition
        .entries()
        .iter()
        .filter(|(key, _)| key.scalar() != Some("field"))
        .collect();
    let count = match comparisons[..] {
        [(key, number)] if key.scalar() == Some("gte") => text_of(number)?.parse::<usize>().ok(),
        [(key, number)] if key.scalar() == Some("gt") => text_of(number)?
            .parse()
            .ok()
            .map(|it: usize| it.saturating_add(1)),
        _ => None,
    };
    let message = format!("expected 'gt' or 'gte' with a number, for 1 to {COUNT_MAX} events");
    let wrong = || ItemError::invalid(condition, message, "too few events are never detected");
    let count = count
        .filter(|count| (1..=COUNT_MAX).contains(count))
        .ok_or_else(wrong)?;
    let mut joined = steps.remove(0);
    joined.condition.parenthesise();
    for mut step in steps {
        if (&step.by, &step.distinct) != (&joined.by, &joined.distinct) {
            return Err(ItemError::invalid(
                correlation,
                "counted rules must have the same fields",
                "remove 'aliases'",
            ));
        }
        step.condition.parenthesise();
        joined.condition.append_alternative(&step.condition);
    }
    Ok(StepItem {
        count: Some(count),
        ..joined
    })
}

/// Decodes `group-by` or `field` for one rule of a correlation.
fn key_fields(
    correlation: &Node,
    names: Option<&Node>,
    rule: &Node,
    category: Category,
) -> Result<Vec<FieldRef>, ItemError> {
    let names = names.map_or(&[][..], |names| {
        sequence_of(names).unwrap_or(std::slice::from_ref(names))
    });
    if let Some(name) = names.get(KEY_FIELDS_MAX) {
        return Err(ItemError::invalid(
            name,
            "too many fields",
            &format!("the limit is {KEY_FIELDS_MAX}"),
        ));
    }
    let field = |name| {
        let alias =
            optional(correlation, "aliases").and_then(|aliases| aliases.get(Node::scalar(name)?));
        let name = alias.map_or(Ok(name), |alias| required(alias, text_of(rule)?))?;
        Ok(FieldRef::parse(sigma::key_field(category, name)?)
            .expect("Sigma's fields are mapped to existing ones"))
    };
    names.iter().map(field).collect()
}

fn level(node: &Node) -> Result<Priority, ItemError> {
    let found = LEVELS
        .into_iter()
        .find(|(name, _)| node.scalar() == Some(name))
        .map(|(_, priority)| priority);
    found.ok_or_else(|| {
        ItemError::invalid(
            node,
            "unknown level",
            &format!("expected one of {}", LEVELS.map(|it| it.0).join(", ")),
        )
    })
}
