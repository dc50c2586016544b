//! Adds the rules and correlations of Sigma files as items, which other files can override.

use std::collections::BTreeSet;
use std::sync::Arc;

use tiercel_alert::Priority;

use super::correlation::{
    COUNT_MAX, CorrelationItem, KEY_FIELDS_MAX, STEPS_MAX, StepItem, reject_unknown_keys, within,
};
use super::decode::{
    ItemError, optional, required, scalar_of, sequence_of, text_of, texts_of, truth_of,
};
use super::item::{RuleItem, SYSCALL, SigmaItem};
use super::merge::MergedItems;
use super::sigma_documents::{PendingCorrelation, Referred};
use super::source::{File, Scalar, SourceText, Subject};
use crate::example::Examples;
use crate::field::FieldRef;
use crate::rule::report::Code;
use crate::sigma::{self, Category, LEVELS, SigmaError};
use tiercel_config::yaml::Node;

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

/// A rule that a Sigma correlation refers to.
struct ReferredRule<'a> {
    /// The name or ID of the rule, as written in the correlation's `rules`.
    name: &'a Node,
    /// The index in [`MergedItems::rules`].
    index: usize,
    category: Category,
}

impl From<SigmaError> for ItemError {
    /// An unsupported rule becomes a warning, not an error. Public collections contain rules that
    /// need what the agent lacks, and these must not prevent a reload of the other rules.
    fn from(error: SigmaError) -> Self {
        let code = if error.is_unsupported {
            Code::UnknownFilter
        } else {
            Code::Validate
        };
        Self {
            code,
            offset: error.offset,
            message: error.message,
            hint: Some(error.hint),
            exception: None,
        }
    }
}

impl MergedItems {
    /// Adds one document of a Sigma file, and registers it under its `id` and its `name`.
    pub(super) fn add_sigma(&mut self, file: &Arc<File>, document: &Node) {
        self.reports[file.number].is_sigma = true;
        let subject = Subject::sigma(file, document);
        let referred = self.define_sigma(&subject).unwrap_or_else(|error| {
            self.reject_sigma(&subject, error);
            Referred::Rejected
        });

        let names: BTreeSet<_> = ["id", "name"]
            .iter()
            .filter_map(|key| document.get(key)?.scalar())
            .collect();
        for name in names {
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

    /// Counts a document that is skipped because its log source is not supported.
    fn skip_sigma(&mut self, source: &str) {
        let skipped = &mut self.sigma.report.other_sources;
        *skipped.entry(source.to_owned()).or_default() += 1;
    }

    /// Adds the item for a Sigma rule or correlation, and returns what the document has become.
    /// Sigma correlations use this result when they refer to the document by its name.
    fn define_sigma(&mut self, subject: &Subject<'_>) -> Result<Referred, ItemError> {
        let document = subject.node;
        if let Some(filter) = document.get("filter") {
            return Err(ItemError::invalid(
                filter,
                "Sigma filters are not supported",
                "add 'exceptions' with an override",
            ));
        }

        // A correlation gets its steps later, because its rules can be in later files.
        if document.get("correlation").is_some() {
            let (condition, output) = (String::new(), "");
            let mut item = self.sigma_item(subject, condition, output)?;
            item.correlation = Some(CorrelationItem::default());
            let index = self.insert_sigma(item);
            self.sigma.correlations.push(PendingCorrelation {
                index,
                file: subject.file.clone(),
                document: document.clone(),
            });
            return Ok(Referred::Correlation);
        }

        // The category is the kind of events, such as `process_creation`. A rule for a log source
        // that the agent does not have is counted and skipped, which is no error.
        let category = match Category::of(required(document, "logsource")?) {
            Ok(category) => category,
            Err(unsupported) => {
                let source = unsupported.to_string();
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

    /// Creates a rule item from the metadata of a Sigma document and its translated condition.
    fn sigma_item(
        &mut self,
        subject: &Subject<'_>,
        condition: String,
        output: &str,
    ) -> Result<RuleItem, ItemError> {
        let document = subject.node;
        let title = text_of(required(document, "title")?)?;
        let id = optional_text(document, "id")?.to_owned();
        let name = self.unused_name(title, &id);
        let name = Scalar::new(subject.file, required(document, "title")?).with_value(&name);
        let level = optional(document, "level").map_or(Ok(Priority::Warning), level)?;
        let false_positives = remarks(document, "falsepositives");
        let authors = remarks(document, "author");
        let order = self.next_order();

        let mut description = optional_text(document, "description")?.to_owned();
        if !false_positives.is_empty() {
            description.push_str(" False positives: ");
            description.push_str(&false_positives.join("; "));
        }
        // An output format cannot contain a literal `%`, so the title gets the full-width Unicode
        // percent sign instead.
        let output = format!("{} | {output}", title.replace('%', "％"));

        Ok(RuleItem {
            order,
            description,
            condition: SourceText::generated(&condition, &name),
            output: SourceText::generated(&output, &name),
            name,
            priority: level,
            source: SYSCALL.to_owned(),
            tags: optional_list(document, "tags")?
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
            overlaps: Vec::new(),
            correlation: None,
            sigma: Some(SigmaItem {
                id,
                authors: authors.into_iter().collect(),
                level,
                is_switched: false,
            }),
        })
    }

    /// Returns a name that no rule has yet: the title, or else the title with the ID or a number.
    fn unused_name(&self, title: &str, id: &str) -> String {
        let with_id = (!id.is_empty()).then(|| format!("{title} ({id})"));
        let numbered = (2_u32..).map(|number| format!("{title} ({number})"));
        std::iter::once(title.to_owned())
            .chain(with_id)
            .chain(numbered)
            .find(|name| !self.names.rules.contains_key(name))
            .unwrap_or_default()
    }

    fn insert_sigma(&mut self, item: RuleItem) -> usize {
        self.names
            .rules
            .insert(item.name.value().to_owned(), self.rules.len());
        self.rules.push(item);
        self.rules.len() - 1
    }

    /// Gives the Sigma correlations their steps, after all files have been added. A correlation
    /// that gets no steps is removed.
    pub(crate) fn resolve_sigma_correlations(&mut self) {
        let mut silent = BTreeSet::new();
        let mut generated = BTreeSet::new();
        for pending in std::mem::take(&mut self.sigma.correlations) {
            let subject = Subject::sigma(&pending.file, &pending.document);
            match self.resolve_sigma(pending.index, &subject) {
                Ok((rules, true)) => generated.extend(rules),
                Ok((rules, false)) => silent.extend(rules),
                Err(error) => self.reject_sigma(&subject, error),
            }
        }

        // In Sigma, the rules of a correlation raise no alerts of their own, unless a correlation
        // has `generate: true`. An override that enables such a rule wins.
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

    /// Gives the correlation with this index its steps. Returns the indexes of the rules that it
    /// refers to, and whether these rules also raise alerts of their own (`generate`).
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

        let Some(rules) = self.resolve_references(required(node, "rules")?)? else {
            return Ok((Vec::new(), generate));
        };
        let correlation = self.sigma_correlation(node, &rules)?;
        self.complete_correlation(index, correlation, &rules);

        Ok((rules.iter().map(|rule| rule.index).collect(), generate))
    }

    /// Finds the rules that a correlation names. If one of them has an unsupported log source,
    /// counts the correlation as skipped and returns `None`.
    fn resolve_references<'a>(
        &mut self,
        names: &'a Node,
    ) -> Result<Option<Vec<ReferredRule<'a>>>, ItemError> {
        let mut rules = Vec::new();
        for name in names.sequence().unwrap_or(std::slice::from_ref(names)) {
            let wrong = |message, hint| ItemError::invalid(name, message, hint);
            match self.sigma.documents.get(text_of(name)?).cloned() {
                // A later file may have replaced the rule with a correlation.
                Some(Referred::Rule(index, category))
                    if self.rules[index].correlation.is_none() =>
                {
                    rules.push(ReferredRule {
                        name,
                        index,
                        category,
                    });
                }
                Some(Referred::Skipped(source)) => {
                    self.skip_sigma(&source);
                    return Ok(None);
                }
                Some(Referred::Rejected) => {
                    // The named rule has an error of its own. `Code::UnknownFilter` makes this one
                    // a warning, which does not prevent a reload.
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
        Ok(Some(rules))
    }

    /// Stores a decoded correlation in the item that was reserved for it, and adds the authors and
    /// the output of its rules. Whatever a later file has overridden is kept.
    fn complete_correlation(
        &mut self,
        index: usize,
        mut correlation: CorrelationItem,
        rules: &[ReferredRule<'_>],
    ) {
        let authors: Vec<_> = rules
            .iter()
            .filter_map(|rule| self.rules[rule.index].sigma.as_ref())
            .flat_map(|sigma| sigma.authors.iter().cloned())
            .collect();

        // The reserved item is a Sigma correlation without steps. If it no longer is, a later file
        // has replaced the whole item or its steps, and the item is left as it is.
        let item = &mut self.rules[index];
        if let Some(sigma) = &mut item.sigma
            && let Some(placeholder) = &mut item.correlation
            && placeholder.steps.is_empty()
            && let Some(last) = rules.last()
        {
            sigma.authors.extend(authors);

            // Unless it was overridden, the output so far is only `<title> | `.
            let has_default_output = item.output.text().ends_with("| ");
            if has_default_output {
                let output = format!("count=%correlation.count {}", last.category.output());
                item.output.push(&output, &item.name);
            }

            // The placeholder starts with a `within` of zero, which no override can set.
            let is_within_overridden = !placeholder.within.is_zero();
            if is_within_overridden {
                correlation.within = placeholder.within;
            }
            *placeholder = correlation;
        }
    }

    /// Decodes the `correlation` of a Sigma document, whose rules have already been found.
    fn sigma_correlation(
        &self,
        node: &Node,
        rules: &[ReferredRule<'_>],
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

        // `event_count` and `value_count` combine all their rules into one step that counts events.
        // `temporal` and `temporal_ordered` have one step for each rule.
        let is_count = kind.ends_with("count");
        let allowed_rules = if is_count {
            1..=usize::MAX
        } else {
            2..=STEPS_MAX
        };
        if !allowed_rules.contains(&rules.len()) {
            let hint = format!(
                "a temporal correlation has 2 to {STEPS_MAX} rules, and the others at least one"
            );
            return Err(ItemError::invalid(
                required(node, "rules")?,
                "wrong number of rules",
                &hint,
            ));
        }

        let mut steps = rules
            .iter()
            .map(|rule| self.sigma_step(node, kind, rule))
            .collect::<Result<Vec<_>, _>>()?;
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

    /// Returns the step for one rule of a Sigma correlation of the type `kind`.
    fn sigma_step(
        &self,
        correlation: &Node,
        kind: &str,
        rule: &ReferredRule<'_>,
    ) -> Result<StepItem, ItemError> {
        let distinct = if kind == "value_count" {
            Some(required(required(correlation, "condition")?, "field")?)
        } else {
            None
        };
        let group_by = optional(correlation, "group-by");

        let item = &self.rules[rule.index];
        Ok(StepItem {
            condition: item.with_exceptions(&item.condition),
            by: Some(key_fields(correlation, group_by, rule)?),
            count: None,
            distinct: key_fields(correlation, distinct, rule)?,
        })
    }
}

/// Joins the steps of all rules of a correlation into one step, which counts the events of any.
fn counting_step(correlation: &Node, mut steps: Vec<StepItem>) -> Result<StepItem, ItemError> {
    let count = threshold(required(correlation, "condition")?)?;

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

/// Returns the number of events that `condition: {gte: 5}` or `condition: {gt: 4}` asks for.
fn threshold(condition: &Node) -> Result<usize, ItemError> {
    let comparisons: Vec<_> = condition
        .entries()
        .iter()
        .filter(|(key, _)| key.scalar() != Some("field"))
        .collect();
    let count = match comparisons[..] {
        [(key, number)] if key.scalar() == Some("gte") => text_of(number)?.parse::<usize>().ok(),
        [(key, number)] if key.scalar() == Some("gt") => {
            let bound = text_of(number)?.parse::<usize>().ok();
            bound.map(|bound| bound.saturating_add(1))
        }
        _ => None,
    };

    if let Some(count @ 1..=COUNT_MAX) = count {
        return Ok(count);
    }
    let message = format!("expected 'gt' or 'gte' with a number, for 1 to {COUNT_MAX} events");
    Err(ItemError::invalid(
        condition,
        message,
        "too few events are never detected",
    ))
}

/// Returns our fields for the Sigma fields in `names`, which is the value of `group-by` or `field`
/// of a correlation: one name or a list. `rule` is the rule whose events have these fields.
fn key_fields(
    correlation: &Node,
    names: Option<&Node>,
    rule: &ReferredRule<'_>,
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

    let mut fields = Vec::new();
    for name in names {
        // A name can be an alias. The correlation's `aliases` then map it to a field for each rule.
        let alias =
            optional(correlation, "aliases").and_then(|aliases| aliases.get(name.scalar()?));
        let name = match alias {
            Some(alias) => required(alias, text_of(rule.name)?)?,
            None => name,
        };
        let field = sigma::key_field(rule.category, name)?;
        fields.push(FieldRef::parse(field).expect("Sigma's fields are mapped to existing ones"));
    }
    Ok(fields)
}

/// Returns the trimmed text of a key, which is empty if the key is missing.
fn optional_text<'a>(document: &'a Node, key: &str) -> Result<&'a str, ItemError> {
    optional(document, key).map_or(Ok(""), |node| scalar_of(node).map(str::trim))
}

fn optional_list(document: &Node, key: &str) -> Result<Vec<String>, ItemError> {
    optional(document, key).map_or(Ok(Vec::new()), texts_of)
}

/// Returns the texts of a key that does not affect detection, and so may have any form.
fn remarks(document: &Node, key: &str) -> Vec<String> {
    let Some(node) = optional(document, key) else {
        return Vec::new();
    };
    let items = node.sequence().unwrap_or(std::slice::from_ref(node));
    items.iter().map(remark).collect()
}

/// Returns the text of a remark. YAML reads a remark with a colon, such as `Note: rare`, as a mapping.
fn remark(node: &Node) -> String {
    if let Some(text) = node.scalar() {
        return text.to_owned();
    }
    let entries = node.entries().iter();
    let entries = entries.map(|(key, value)| format!("{}: {}", remark(key), remark(value)));
    let items = node.sequence().unwrap_or_default().iter().map(remark);
    Vec::from_iter(entries.chain(items)).join(", ")
}

fn level(node: &Node) -> Result<Priority, ItemError> {
    for (name, priority) in LEVELS {
        if node.scalar() == Some(name) {
            return Ok(priority);
        }
    }
    let hint = format!(
        "expected one of {}",
        LEVELS.map(|(name, _)| name).join(", ")
    );
    Err(ItemError::invalid(node, "unknown level", &hint))
}
