//! Converts Sigma rules and correlations into [`RuleItem`]s, so other files can override them like
//! any other rule.

use std::collections::BTreeSet;
use std::sync::Arc;

use tiercel_alert::Priority;

use super::correlation::{
    COUNT_MAX, CorrelationItem, KEY_FIELDS_MAX, STEPS_MAX, StepItem, decode_within,
    reject_unknown_keys,
};
use super::decode::{
    ItemError, decode_bool, decode_scalar, decode_sequence, decode_string, decode_strings,
    optional, required,
};
use super::item::{DEFAULT_SOURCE, RuleItem, SigmaItem};
use super::merge::MergedItems;
use super::sigma_documents::{DocumentStatus, PendingCorrelation};
use super::source::{File, ItemContext, Scalar, SourceText};
use crate::example::Examples;
use crate::field::FieldRef;
use crate::rule::report::Code;
use crate::sigma::{self, Category, LEVELS, SigmaError};
use tiercel_config::yaml::Node;

const CORRELATION_TYPES: [&str; 4] = ["event_count", "value_count", "temporal", "temporal_ordered"];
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
struct ReferencedRule<'a> {
    /// The name or ID of the rule, as written in the correlation's `rules`.
    name: &'a Node,
    /// The index in [`MergedItems::rules`].
    index: usize,
    category: Category,
}

impl From<SigmaError> for ItemError {
    /// An unsupported rule is only a warning. Public collections include rules that need features
    /// the agent doesn't have, and one unsupported rule must not block a reload.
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
    /// Adds a Sigma document and registers it under its `id` and `name`.
    pub(super) fn add_sigma(&mut self, file: &Arc<File>, document: &Node) {
        self.reports[file.index].is_sigma = true;
        let context = ItemContext::sigma(file, document);
        let status = self.define_sigma(&context).unwrap_or_else(|error| {
            self.reject_sigma(&context, error);
            DocumentStatus::Rejected
        });

        let names: BTreeSet<_> = ["id", "name"]
            .iter()
            .filter_map(|key| document.get(key)?.scalar())
            .collect();
        for name in names {
            let entry = self.sigma.statuses.entry(name.to_owned());
            entry
                .and_modify(|existing| *existing = DocumentStatus::Ambiguous)
                .or_insert_with(|| status.clone());
        }
    }

    fn reject_sigma(&mut self, context: &ItemContext<'_>, error: ItemError) {
        self.sigma.report.rejected += 1;
        self.report_item_error(context, error);
    }

    /// Counts a document that is skipped because its log source is not supported.
    fn skip_sigma(&mut self, source: &str) {
        let skipped = &mut self.sigma.report.other_sources;
        *skipped.entry(source.to_owned()).or_default() += 1;
    }

    /// Adds the item for a Sigma rule or correlation. The returned status is used to resolve
    /// references to the document.
    fn define_sigma(&mut self, context: &ItemContext<'_>) -> Result<DocumentStatus, ItemError> {
        let document = context.node;
        if let Some(filter) = document.get("filter") {
            return Err(ItemError::invalid(
                filter,
                "Sigma filters are not supported",
                "add 'exceptions' with an override",
            ));
        }

        // For a correlation, add a placeholder. Its steps are filled in later because it may
        // reference rules in files that aren't loaded yet.
        if document.get("correlation").is_some() {
            let (condition, output) = (String::new(), "");
            let mut item = self.sigma_item(context, condition, output)?;
            item.correlation = Some(CorrelationItem::default());
            let index = self.insert_sigma(item);
            self.sigma.correlations.push(PendingCorrelation {
                index,
                file: context.file.clone(),
                document: document.clone(),
            });
            return Ok(DocumentStatus::Correlation);
        }

        // An unsupported log source isn't an error. The rule is just counted and skipped.
        let category = match Category::from_logsource(required(document, "logsource")?) {
            Ok(category) => category,
            Err(unsupported) => {
                let source = unsupported.to_string();
                self.skip_sigma(&source);
                return Ok(DocumentStatus::Skipped(source));
            }
        };
        let condition = sigma::translate(
            required(document, "detection")?,
            category,
            &context.file.text,
        )?;
        let item = self.sigma_item(context, condition, &category.output())?;
        Ok(DocumentStatus::Rule(self.insert_sigma(item), category))
    }

    /// Creates a rule item from the metadata of a Sigma document and its translated condition.
    fn sigma_item(
        &mut self,
        context: &ItemContext<'_>,
        condition: String,
        output: &str,
    ) -> Result<RuleItem, ItemError> {
        let document = context.node;
        let title = decode_string(required(document, "title")?)?;
        let id = optional_text(document, "id")?.to_owned();
        let name = self.unique_name(title, &id);
        let name = Scalar::new(context.file, required(document, "title")?).with_value(&name);
        let level = optional(document, "level").map_or(Ok(Priority::Warning), decode_level)?;
        let false_positives = metadata_values(document, "falsepositives");
        let authors = metadata_values(document, "author");
        let order = self.next_order();

        let mut description = optional_text(document, "description")?.to_owned();
        if !false_positives.is_empty() {
            description.push_str(" False positives: ");
            description.push_str(&false_positives.join("; "));
        }
        // An output format can't contain a literal `%`, so substitute the full-width Unicode
        // percent sign.
        let output = format!("{} | {output}", title.replace('%', "％"));

        Ok(RuleItem {
            order,
            description,
            condition: SourceText::generated(&condition, &name),
            output: SourceText::generated(&output, &name),
            name,
            priority: level,
            source: DEFAULT_SOURCE.to_owned(),
            tags: optional_list(document, "tags")?
                .iter()
                .map(|tag| sigma::translate_tag(tag))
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
                has_enabled_override: false,
            }),
        })
    }

    /// Returns a unique rule name: the title, suffixed with the ID or a number if necessary.
    fn unique_name(&self, title: &str, id: &str) -> String {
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

    /// Fills in the steps of Sigma correlations once all files are loaded. Correlations left
    /// without steps are removed.
    pub(crate) fn resolve_sigma_correlations(&mut self) {
        let mut correlation_only = BTreeSet::new();
        let mut standalone = BTreeSet::new();
        for pending in std::mem::take(&mut self.sigma.correlations) {
            let context = ItemContext::sigma(&pending.file, &pending.document);
            match self.resolve_sigma_correlation(pending.index, &context) {
                Ok((rules, true)) => standalone.extend(rules),
                Ok((rules, false)) => correlation_only.extend(rules),
                Err(error) => self.reject_sigma(&context, error),
            }
        }

        // In Sigma, rules used by a correlation don't alert on their own unless a correlation sets
        // `generate: true`. An override that enables the rule takes precedence.
        for index in correlation_only.difference(&standalone) {
            let rule = &mut self.rules[*index];
            rule.enabled &= rule
                .sigma
                .as_ref()
                .is_none_or(|sigma| sigma.has_enabled_override);
        }

        self.rules.retain(|item| {
            item.correlation
                .as_ref()
                .is_none_or(|correlation| !correlation.steps.is_empty())
        });
    }

    /// Fills in the steps of the correlation at `index`. Returns the indexes of the referenced
    /// rules and whether they also alert on their own (`generate`).
    fn resolve_sigma_correlation(
        &mut self,
        index: usize,
        context: &ItemContext<'_>,
    ) -> Result<(Vec<usize>, bool), ItemError> {
        let node = required(context.node, "correlation")?;
        reject_unknown_keys(node, &CORRELATION_KEYS)?;
        let generate = optional(node, "generate")
            .or(optional(context.node, "generate"))
            .map_or(Ok(false), decode_bool)?;

        let Some(rules) = self.resolve_references(required(node, "rules")?)? else {
            return Ok((Vec::new(), generate));
        };
        let correlation = self.decode_sigma_correlation(node, &rules)?;
        self.complete_correlation(index, correlation, &rules);

        Ok((rules.iter().map(|rule| rule.index).collect(), generate))
    }

    /// Looks up the rules that a correlation references. If any of them has an unsupported log
    /// source, counts the correlation as skipped and returns `None`.
    fn resolve_references<'a>(
        &mut self,
        names: &'a Node,
    ) -> Result<Option<Vec<ReferencedRule<'a>>>, ItemError> {
        let mut rules = Vec::new();
        for name in names.sequence().unwrap_or(std::slice::from_ref(names)) {
            let invalid = |message, hint| ItemError::invalid(name, message, hint);
            match self.sigma.statuses.get(decode_string(name)?).cloned() {
                // A later file may have replaced the rule with a correlation.
                Some(DocumentStatus::Rule(index, category))
                    if self.rules[index].correlation.is_none() =>
                {
                    rules.push(ReferencedRule {
                        name,
                        index,
                        category,
                    });
                }
                Some(DocumentStatus::Skipped(source)) => {
                    self.skip_sigma(&source);
                    return Ok(None);
                }
                Some(DocumentStatus::Rejected) => {
                    // The referenced rule already has its own diagnostic. `Code::UnknownFilter`
                    // downgrades this error to a warning, which doesn't block a reload.
                    let error = invalid(
                        "the referenced rule failed to load",
                        "see the message for that rule",
                    );
                    return Err(ItemError {
                        code: Code::UnknownFilter,
                        ..error
                    });
                }
                Some(DocumentStatus::Correlation | DocumentStatus::Rule(..)) => {
                    return Err(invalid(
                        "correlations cannot be chained",
                        "reference the underlying rules directly",
                    ));
                }
                Some(DocumentStatus::Ambiguous) => {
                    return Err(invalid(
                        "multiple Sigma rules have this name",
                        "reference the rule by a unique 'id'",
                    ));
                }
                None => {
                    return Err(invalid(
                        "no Sigma rule has this 'name' or 'id'",
                        "load the file that defines the rule",
                    ));
                }
            }
        }
        Ok(Some(rules))
    }

    /// Stores a decoded correlation in the placeholder item at `index`, and adds the authors of the
    /// referenced rules and the default output for the last rule's category. Overrides from later
    /// files are preserved.
    fn complete_correlation(
        &mut self,
        index: usize,
        mut correlation: CorrelationItem,
        rules: &[ReferencedRule<'_>],
    ) {
        let authors: Vec<_> = rules
            .iter()
            .filter_map(|rule| self.rules[rule.index].sigma.as_ref())
            .flat_map(|sigma| sigma.authors.iter().cloned())
            .collect();

        // The placeholder is a Sigma correlation with no steps. Anything else means that a later
        // file replaced the item or its steps, so leave it alone.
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

            // The placeholder's `within` is initially zero, and an override can't set it to zero.
            let is_within_overridden = !placeholder.within.is_zero();
            if is_within_overridden {
                correlation.within = placeholder.within;
            }
            *placeholder = correlation;
        }
    }

    /// Decodes a Sigma document's `correlation` section, given its resolved rules.
    fn decode_sigma_correlation(
        &self,
        node: &Node,
        rules: &[ReferencedRule<'_>],
    ) -> Result<CorrelationItem, ItemError> {
        let type_node = required(node, "type")?;
        let kind = decode_string(type_node)?;
        if !CORRELATION_TYPES.contains(&kind) {
            let hint = format!("supported: {}", CORRELATION_TYPES.join(", "));
            return Err(ItemError::invalid(
                type_node,
                format!("unsupported type '{kind}'"),
                &hint,
            ));
        }

        // `event_count` and `value_count` combine all their rules into one step that counts events.
        // `temporal` and `temporal_ordered` have one step for each rule.
        let is_count = kind.ends_with("count");
        let rule_count_range = if is_count {
            1..=usize::MAX
        } else {
            2..=STEPS_MAX
        };
        if !rule_count_range.contains(&rules.len()) {
            let hint = format!(
                "temporal correlations need 2 to {STEPS_MAX} rules; other types need at least one"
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
                "a temporal correlation always requires all of its rules to match",
                "remove 'condition'",
            ));
        }

        Ok(CorrelationItem {
            within: decode_within(required(node, "timespan")?)?,
            is_ordered: kind != "temporal",
            by: None,
            steps,
        })
    }

    /// Returns the step for one rule in a Sigma correlation of type `kind`.
    fn sigma_step(
        &self,
        correlation: &Node,
        kind: &str,
        rule: &ReferencedRule<'_>,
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

/// Merges `steps` into a single step that counts events matching any of them.
fn counting_step(correlation: &Node, mut steps: Vec<StepItem>) -> Result<StepItem, ItemError> {
    let count = decode_threshold(required(correlation, "condition")?)?;

    let mut merged = steps.remove(0);
    merged.condition.parenthesize();
    for mut step in steps {
        if (&step.by, &step.distinct) != (&merged.by, &merged.distinct) {
            return Err(ItemError::invalid(
                correlation,
                "all rules in a count correlation must use the same fields",
                "remove 'aliases'",
            ));
        }
        step.condition.parenthesize();
        merged.condition.append_alternative(&step.condition);
    }
    Ok(StepItem {
        count: Some(count),
        ..merged
    })
}

/// Returns the minimum event count for a condition such as `{gte: 5}` or `{gt: 4}`.
fn decode_threshold(condition: &Node) -> Result<usize, ItemError> {
    let comparisons: Vec<_> = condition
        .entries()
        .iter()
        .filter(|(key, _)| key.scalar() != Some("field"))
        .collect();
    let count = match comparisons[..] {
        [(key, number)] if key.scalar() == Some("gte") => {
            decode_string(number)?.parse::<usize>().ok()
        }
        [(key, number)] if key.scalar() == Some("gt") => {
            let bound = decode_string(number)?.parse::<usize>().ok();
            bound.map(|bound| bound.saturating_add(1))
        }
        _ => None,
    };

    if let Some(count @ 1..=COUNT_MAX) = count {
        return Ok(count);
    }
    let message = format!("expected 'gt' or 'gte' with a threshold of 1 to {COUNT_MAX} events");
    Err(ItemError::invalid(
        condition,
        message,
        "alerting when a count falls below a threshold is not supported",
    ))
}

/// Maps the Sigma fields in a correlation's `group-by` or `field` to the native fields of `rule`'s
/// events. `names` is a single name or a list.
fn key_fields(
    correlation: &Node,
    names: Option<&Node>,
    rule: &ReferencedRule<'_>,
) -> Result<Vec<FieldRef>, ItemError> {
    let names = names.map_or(&[][..], |names| {
        decode_sequence(names).unwrap_or(std::slice::from_ref(names))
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
        // The name may be an alias, which the correlation's `aliases` maps to a field for each
        // rule.
        let alias =
            optional(correlation, "aliases").and_then(|aliases| aliases.get(name.scalar()?));
        let name = match alias {
            Some(alias) => required(alias, decode_string(rule.name)?)?,
            None => name,
        };
        let field = sigma::key_field(rule.category, name)?;
        fields.push(FieldRef::parse(field).expect("Sigma fields map to valid fields"));
    }
    Ok(fields)
}

/// Returns a key's trimmed value, or an empty string if the key is missing.
fn optional_text<'a>(document: &'a Node, key: &str) -> Result<&'a str, ItemError> {
    optional(document, key).map_or(Ok(""), |node| decode_scalar(node).map(str::trim))
}

fn optional_list(document: &Node, key: &str) -> Result<Vec<String>, ItemError> {
    optional(document, key).map_or(Ok(Vec::new()), decode_strings)
}

/// Returns the values of a metadata key. Metadata doesn't affect detection, so any YAML structure
/// is accepted.
fn metadata_values(document: &Node, key: &str) -> Vec<String> {
    let Some(node) = optional(document, key) else {
        return Vec::new();
    };
    let items = node.sequence().unwrap_or(std::slice::from_ref(node));
    items.iter().map(stringify).collect()
}

/// Flattens a node into a string. Mappings are included because YAML parses free text with a colon,
/// such as `Note: rare`, as a mapping.
fn stringify(node: &Node) -> String {
    if let Some(text) = node.scalar() {
        return text.to_owned();
    }
    let entries = node.entries().iter();
    let entries = entries.map(|(key, value)| format!("{}: {}", stringify(key), stringify(value)));
    let items = node.sequence().unwrap_or_default().iter().map(stringify);
    Vec::from_iter(entries.chain(items)).join(", ")
}

fn decode_level(node: &Node) -> Result<Priority, ItemError> {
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
