//! Builds rules from the items in rule files: substitutes lists, expands macros, and compiles
//! conditions and outputs.

use std::collections::BTreeSet;
use std::sync::Arc;

use rustc_hash::{FxHashMap, FxHashSet};
use tiercel_alert::{FieldValue, Text};

use super::COMMON_MACROS_FILE;
use super::builder::{Builder, MacroState, OverlappingRules, Problem};
use super::definitions::{
    Definitions, ExceptionDefinition, ListDefinition, MacroDefinition, RuleDefinition,
};
use super::file::item::RuleItem;
use super::file::merge::MergedItems;
use super::file::source::{Scalar, SourceText};
use super::options::{AdditionalField, LoadOptions, OutputAddition};
use super::report::{Code, Location};
use super::set::{CompiledCondition, Rule};
use crate::condition::ast::{Expression, Literal, Right, Test};
use crate::condition::{
    COPIED_ITEMS_MAX, DEPTH_MAX, Plan, compile, hostnames, lint_warnings, parse,
    reject_unavailable_fields, required_kinds, unavailable_field_hint,
};
use crate::correlation::{self, Correlation, Step};
use crate::event::{EventSource, KindSet};
use crate::field::properties::split_step;
use crate::field::{Argument, FieldError, FieldFlags, FieldId, FieldRef, longest_prefix};
use crate::output::Format;
use crate::sigma;

/// Conditions that match more event types than this are considered expensive. Falco uses the same
/// limit.
const EVENT_KINDS_MAX: usize = 100;

/// Conditions longer than this are assumed to contain a threat feed and aren't linted.
const LINTED_BYTES_MAX: usize = 1 << 20;

/// Appended to rule outputs so that alerts identify the container and pod.
const SUGGESTED_OUTPUT: &str = " container_id=%container.id container_name=%container.name \
     container_image_repository=%container.image.repository container_image_tag=%container.image.tag \
     k8s_pod_name=%k8s.pod.name k8s_ns_name=%k8s.ns.name";

/// A rule condition that compiled successfully.
struct ResolvedCondition {
    expression: Expression,
    compiled: CompiledCondition,
    fields: Vec<FieldRef>,
    matches_alerts: bool,
}

impl Builder {
    pub(crate) fn new(merged: MergedItems, run_lints: bool) -> Self {
        let mut builder = Self {
            merged,
            lists: Vec::new(),
            macros: FxHashMap::default(),
            used_macros: FxHashSet::default(),
            raw_macro_conditions: Vec::new(),
            plan: Plan::default(),
            overlaps: OverlappingRules::default(),
            literal_paths: BTreeSet::new(),
            hostnames: BTreeSet::new(),
            reported_macro_warnings: FxHashSet::default(),
            run_lints,
        };
        builder.resolve_lists();
        builder.parse_macros();
        builder
    }

    /// Returns the valid rules that meet the minimum priority and Sigma level. They are in
    /// definition order, with built-in rules last.
    pub(crate) fn build_rules(&mut self, options: &LoadOptions) -> Vec<Rule> {
        let mut items = std::mem::take(&mut self.merged.rules);
        for item in &mut items {
            item.enabled = item.is_enabled_with(options);
        }
        items.sort_by_key(RuleItem::is_builtin);

        let mut rules = Vec::new();
        for item in &items {
            // More severe priorities sort first, so `<=` means "at least as severe". A Sigma rule
            // must also meet the minimum Sigma level. An override may have raised its priority, so
            // use the more severe of its level and its priority.
            let sigma_level = item
                .sigma
                .as_ref()
                .map(|sigma| sigma.level.min(item.priority));
            let meets_threshold = item.priority <= options.minimum_priority
                && sigma_level.is_none_or(|level| level <= options.minimum_sigma_level);
            let rule = if meets_threshold {
                self.build_rule(item, options)
            } else {
                None
            };

            if item.sigma.is_some() {
                let report = &mut self.merged.sigma.report;
                match &rule {
                    Some(_) => report.loaded += 1,
                    None if meets_threshold => report.rejected += 1,
                    None => report.below_level += 1,
                }
            }
            rules.extend(rule);
        }

        self.resolve_unused_macros();
        self.warn_unused();
        rules
    }

    /// Returns the original and resolved forms of each macro and list, for describing the rule set.
    /// Relies on the builder's macros and lists being in the same order as the items in
    /// `self.merged`.
    pub(crate) fn definitions(&self) -> Definitions {
        let mut macros = Vec::new();
        for (item, condition) in self.merged.macros.iter().zip(&self.raw_macro_conditions) {
            let resolved = match self.macros.get(item.name.value()) {
                Some(MacroState::Resolved(body, _)) => Some(body.clone()),
                Some(MacroState::Parsed(_) | MacroState::Resolving | MacroState::Failed) | None => {
                    None
                }
            };
            macros.push(MacroDefinition {
                name: item.name.value().to_owned(),
                condition: condition.clone(),
                resolved,
            });
        }

        let lists = self.merged.lists.iter().zip(&self.lists);
        let lists = lists.map(|(item, (name, resolved))| ListDefinition {
            name: name.clone(),
            items: item.items.clone(),
            resolved: resolved.clone(),
        });

        Definitions {
            macros,
            lists: lists.collect(),
            engine_version: self.merged.engine_version.clone(),
            plugin_versions: self.merged.plugin_versions.clone(),
        }
    }

    /// Builds a rule or correlation. If it is invalid, reports the error and returns `None`.
    fn build_rule(&mut self, item: &RuleItem, options: &LoadOptions) -> Option<Rule> {
        // A rule has one condition, and a correlation has one per step.
        let raw_conditions = item.conditions();
        let enabled_source =
            EventSource::from_name(&item.source).filter(|source| options.sources.contains(source));
        let Some(source) = enabled_source else {
            let message = format!("Unknown source {}, skipping", item.source);
            let (first_text, _) = raw_conditions[0];
            self.report_rule(
                item,
                first_text,
                Problem::new(Code::UnknownSource, 0, message),
            );
            return None;
        };

        let mut conditions = Vec::new();
        for &(text, has_exceptions) in &raw_conditions {
            let text = if has_exceptions {
                item.with_exceptions(text)
            } else {
                text.clone()
            };
            let text = self.substitute_lists(text);
            match self.compile_condition(item, source, &text) {
                Ok(condition) => conditions.push((condition, text)),
                Err(error) => {
                    self.report_rule_error(item, &text, error);
                    return None;
                }
            }
        }

        let rule = match self.compile_rule(item, source, &conditions, options) {
            Ok(rule) => rule,
            Err(error) => {
                let (_, first_text) = &conditions[0];
                self.report_rule_error(item, first_text, error);
                return None;
            }
        };

        // Linting reparses the condition, which is too slow if it contains a threat feed.
        for ((_, text), (raw, has_exceptions)) in conditions.iter().zip(raw_conditions) {
            let is_short_enough = text.text().len() <= LINTED_BYTES_MAX;
            if self.run_lints && rule.enabled && is_short_enough {
                self.lint(item, raw, has_exceptions);
            }
        }
        Some(rule)
    }

    /// Parses a condition, expands its macros, and compiles it into the evaluation plan that all
    /// rules share.
    fn compile_condition(
        &mut self,
        item: &RuleItem,
        source: EventSource,
        condition: &SourceText,
    ) -> Result<ResolvedCondition, Problem> {
        let expression = parse(condition.text(), DEPTH_MAX)
            .map_err(|error| Problem::new(Code::CompileCondition, error.offset, error.message))?;

        // Skip warnings in text generated from a Sigma rule, since the author can't act on them.
        for warning in lint_warnings(&expression) {
            if !condition.is_generated_at(warning.offset) {
                let warning = Problem::new(
                    Code::from_lint_warning(warning.kind),
                    warning.offset,
                    warning.message,
                );
                self.report_rule(item, condition, warning);
            }
        }

        // A rule can use any macro, including ones defined after it.
        let all_macros_visible = usize::MAX;
        let expression = self
            .resolve(expression, all_macros_visible)
            .map_err(|error| self.macro_problem(&error))?;
        reject_unavailable_fields(&expression, source)?;
        let kinds = required_kinds(&expression)?.intersection(source.kinds());
        let as_written = compile(&expression, &mut self.plan)?;
        let root = match self.overlaps.suppression_for(item) {
            Some(overlap) => {
                let no_overlap = compile(&Expression::Not(overlap.into()), &mut self.plan)?;
                self.plan.all(vec![as_written, no_overlap])
            }
            None => as_written,
        };

        // A condition that reads a filename field is reevaluated for each of the file's aliases.
        let mut fields = Vec::new();
        self.plan
            .visit_fields(root, &mut |field| fields.push(field.clone()));
        let matches_alerts = fields.iter().any(|field| field.id.describes_alert());
        let compiled = CompiledCondition {
            root,
            as_written,
            kinds: if matches_alerts {
                KindSet::EMPTY
            } else {
                kinds
            },
            reads_file_name: fields.iter().any(depends_on_file_name),
        };
        Ok(ResolvedCondition {
            expression,
            compiled,
            fields,
            matches_alerts,
        })
    }

    /// Compiles the output and assembles the rule from its compiled conditions.
    fn compile_rule(
        &mut self,
        item: &RuleItem,
        source: EventSource,
        conditions: &[(ResolvedCondition, SourceText)],
        options: &LoadOptions,
    ) -> Result<Rule, Problem> {
        let alert_steps = count_alert_steps(item, conditions)?;
        let (output, format) = self.compile_output(item, source, options)?;
        let extra_fields = parse_extra_fields(item, source, options)?;

        for (condition, text) in conditions {
            self.register_condition(item, source, condition, text, options);
        }

        let canonical_conditions: Vec<_> = conditions
            .iter()
            .map(|(condition, _)| condition.expression.to_string())
            .collect();
        let correlation = correlation(item, source, &canonical_conditions, &format, alert_steps);

        // Collect the output fields and the correlation key fields.
        let mut used_fields = format.fields();
        let mut key_fields = Vec::new();
        for step in correlation
            .iter()
            .flat_map(|correlation| &correlation.steps)
        {
            used_fields.extend(step.stored_fields.iter().map(|(_, field)| field.clone()));
            key_fields.extend(step.by.iter().chain(&step.distinct).cloned());
        }
        if item.enabled {
            self.warn_unavailable_fields(item, &used_fields, "the output will show <NA>", options);
            self.warn_unavailable_fields(
                item,
                &key_fields,
                "the correlation never matches",
                options,
            );
        }

        // Add the condition and `append_output` fields to the output fields, then validate them
        // all.
        used_fields.extend(
            conditions
                .iter()
                .flat_map(|(condition, _)| &condition.fields)
                .cloned(),
        );
        used_fields.extend(extra_fields.iter().flat_map(|(_, format)| format.fields()));
        for field in &used_fields {
            check_usable(field, options)?;
        }
        let fields = used_fields
            .iter()
            .chain(&key_fields)
            .map(|field| field.id)
            .collect();

        let conditions: Vec<_> = conditions
            .iter()
            .map(|(condition, _)| condition.compiled)
            .collect();

        // If an overlapping Falco rule is loaded, it may alert instead of this rule, so drop the
        // examples that require this rule to fire.
        let mut examples = item.examples.clone();
        if self.overlaps.suppression_for(item).is_some() {
            examples.fires.clear();
        }

        Ok(Rule {
            name: item.name.value().into(),
            description: item.description.clone(),
            condition: match &correlation {
                Some(correlation) => {
                    correlation.describe(canonical_conditions.iter().map(String::as_str))
                }
                // A plain rule has exactly one condition.
                None => canonical_conditions.concat(),
            },
            output,
            priority: item.priority,
            source: item.source.as_str().into(),
            tags: sorted_tags(item),
            enabled: item.enabled,
            kinds: conditions.iter().fold(KindSet::EMPTY, |kinds, condition| {
                kinds.union(condition.kinds)
            }),
            examples,
            position: item.name.position(),
            // An independent rule fires even if an earlier rule matched, and doesn't shadow later
            // rules.
            is_independent: correlation.is_some() || item.sigma.is_some(),
            is_builtin: item.is_builtin(),
            correlation: correlation.map(Arc::new),
            conditions,
            constants: constants(item),
            fields,
            format,
            extra_fields,
            definition: rule_definition(item),
        })
    }

    /// Reports a valid condition's warnings, and collects the paths and hostnames that the agent
    /// needs to resolve.
    fn register_condition(
        &mut self,
        item: &RuleItem,
        source: EventSource,
        condition: &ResolvedCondition,
        text: &SourceText,
        options: &LoadOptions,
    ) {
        let ResolvedCondition {
            expression,
            compiled,
            ..
        } = condition;
        if compiled.kinds.len() > EVENT_KINDS_MAX && item.warn_event_types {
            let message = "Rule matches too many evt.type values. This has a significant performance penalty.";
            self.report_rule(item, text, Problem::new(Code::NoEventType, 0, message));
        }
        if item.enabled {
            self.warn_unavailable(item, text, expression, options);
        }

        if item.enabled && source == EventSource::Syscall {
            // Don't collect paths from Sigma rules. Most of those paths are command-line fragments,
            // and they were lowercased when the rule was translated to a condition.
            if item.sigma.is_none() {
                collect_paths(expression, &mut self.literal_paths);
            }
            self.hostnames
                .extend(hostnames(expression).into_iter().map(Text::from));
        }
    }

    /// Returns the rule's full output, including appended text, both as a string and as a parsed
    /// format.
    fn compile_output(
        &mut self,
        item: &RuleItem,
        source: EventSource,
        options: &LoadOptions,
    ) -> Result<(String, Format), Problem> {
        let mut text = item.output.text().to_owned();
        if text.contains("%container.info") {
            text = text.replace("%container.info", "").trim().to_owned();
            let message = "%container.info is deprecated and no longer useful, and will be dropped";
            self.report_output(item, Problem::new(Code::DeprecatedItem, 0, message), None);
        }

        // Append the container and pod fields, any configured additions, and the Sigma rule's
        // author.
        if options.append_output && source == EventSource::Syscall {
            text.push_str(SUGGESTED_OUTPUT);
        }
        for addition in additions(item, options).filter(|addition| !addition.text.is_empty()) {
            text.push(' ');
            text.push_str(&addition.text);
        }
        if item.sigma.is_some() {
            text.push_str(&format!(" author=%{}", sigma::AUTHOR_FIELD));
        }

        let format = parse_format(&text, source, |rest| variable_name_len(item, source, rest))?;
        for field in format
            .fields()
            .iter()
            .filter(|field| field.field().flags.has(FieldFlags::DEPRECATED))
        {
            let name = field.field().name;
            let message =
                format!("usage of deprecated field '{name}' has been detected in the rule output");
            self.report_output(
                item,
                Problem::new(Code::DeprecatedItem, 0, message),
                Some(name),
            );
        }
        Ok((text, format))
    }

    /// Reports a rule error at its position in the output, in `condition` or in a macro. With
    /// `skip-if-unknown-filter`, errors about unknown names are downgraded to warnings.
    fn report_rule_error(&mut self, item: &RuleItem, condition: &SourceText, mut error: Problem) {
        let is_in_output = error.code == Code::CompileOutput;
        if error.is_unknown_name && item.skip_if_unknown_filter {
            error.code = Code::UnknownFilter;
        }

        if is_in_output {
            self.report_output(item, error, None);
            return;
        }
        let in_macro = error
            .macro_name
            .as_ref()
            .and_then(|name| self.find_macro(name));
        let macro_text = in_macro.map(|item| item.condition.clone());
        self.report_rule(item, macro_text.as_ref().unwrap_or(condition), error);
    }

    /// Warns about unreferenced macros and lists.
    fn warn_unused(&mut self) {
        let macros = self.merged.macros.iter().map(|item| &item.name);
        let macros: Vec<_> = macros
            .filter(|name| !self.used_macros.contains(name.value()))
            .cloned()
            .collect();
        for name in macros {
            self.report_unused(Code::UnusedMacro, "macro", &name);
        }

        let lists = self.merged.lists.iter().filter(|list| !list.used);
        let lists: Vec<_> = lists.map(|list| list.name.clone()).collect();
        for name in lists {
            self.report_unused(Code::UnusedList, "list", &name);
        }
    }

    fn report_unused(&mut self, code: Code, kind: &'static str, name: &Scalar) {
        if name.file.name.ends_with(COMMON_MACROS_FILE) {
            return;
        }

        let title = if kind == "macro" { "Macro" } else { "List" };
        let message = format!("{title} not referred to by any other rule/macro/list");
        let position = name.position();
        let offset = position.offset;
        let location = Location {
            item_type: kind,
            item_name: name.value().to_owned(),
            position,
        };
        self.merged
            .report(&name.file, offset, code, message, None, vec![location]);
    }
}

fn sorted_tags(item: &RuleItem) -> Arc<[Text]> {
    let mut tags: Vec<Text> = item.tags.iter().map(|tag| tag.as_str().into()).collect();
    tags.sort();
    tags.dedup();
    tags.into()
}

/// Counts a correlation's leading steps that match alerts. Fails if the item uses `alert.*` fields
/// anywhere else.
fn count_alert_steps(
    item: &RuleItem,
    conditions: &[(ResolvedCondition, SourceText)],
) -> Result<usize, Problem> {
    let matches_alerts =
        |(condition, _): &(ResolvedCondition, SourceText)| condition.matches_alerts;
    let count = conditions
        .iter()
        .filter(|step| matches_alerts(step))
        .count();
    let is_valid = match &item.correlation {
        Some(correlation) if correlation.is_ordered => {
            conditions[..count].iter().all(matches_alerts)
        }
        Some(_) => count == 0 || count == conditions.len(),
        None => count == 0,
    };

    if !is_valid {
        let message = "alert fields require a correlation that tests one in every step or, if \
                       it's ordered, in its first steps";
        return Err(Problem::new(Code::CompileCondition, 0, message));
    }
    Ok(count)
}

/// Builds the item's correlation, if it has one. `conditions` holds each step's canonical
/// condition.
fn correlation(
    item: &RuleItem,
    source: EventSource,
    conditions: &[String],
    format: &Format,
    alert_steps: usize,
) -> Option<Correlation> {
    let definition = item.correlation.as_ref()?;
    let mut steps: Vec<_> = definition
        .keyed_steps()
        .zip(conditions)
        .map(|(step, condition)| Step {
            condition: condition.clone(),
            ..step
        })
        .collect();

    for (index, step) in steps[..alert_steps].iter_mut().enumerate() {
        let name = format!("step{}.alert.rule", index + 1);
        step.stored_fields
            .push((name.into(), FieldRef::plain(FieldId::AlertRule)));
    }

    // Each step stores the fields that the output references as `%stepN.field`.
    for name in format.variable_names().collect::<BTreeSet<_>>() {
        if let Some((step, field)) = split_step(name) {
            steps[step]
                .stored_fields
                .extend(FieldRef::parse(field).map(|field| (name.clone(), field)));
        }
    }

    Some(Correlation {
        name: item.name.value().into(),
        source,
        within: definition.within,
        is_ordered: definition.is_ordered,
        alert_steps,
        steps,
    })
}

/// Returns the constant fields attached to a Sigma rule's alerts: its authors and ID.
fn constants(item: &RuleItem) -> Vec<(Text, FieldValue)> {
    let Some(sigma) = &item.sigma else {
        return Vec::new();
    };
    let authors: Vec<_> = sigma
        .authors
        .iter()
        .map(String::as_str)
        .filter(|author| !author.is_empty())
        .collect();
    vec![
        (
            sigma::AUTHOR_FIELD.into(),
            text_or_missing(&authors.join(", ")),
        ),
        (sigma::ID_FIELD.into(), text_or_missing(&sigma.id)),
    ]
}

fn text_or_missing(text: &str) -> FieldValue {
    if text.is_empty() {
        FieldValue::Missing
    } else {
        FieldValue::Text(text.into())
    }
}

/// Returns the length of the output variable at the start of `text`, if any. Correlations and Sigma
/// rules have variables such as `step1.fd.name` and `sigma.id`.
fn variable_name_len(item: &RuleItem, source: EventSource, text: &str) -> Option<usize> {
    let mut names = Vec::new();
    if item.correlation.is_some() {
        names.extend([correlation::COUNT_FIELD, correlation::DURATION_FIELD]);
    }
    if item.sigma.is_some() {
        names.extend([sigma::AUTHOR_FIELD, sigma::ID_FIELD]);
    }
    if let Some(name) = names.into_iter().find(|name| text.starts_with(name)) {
        return Some(name.len());
    }

    let step_count = item.correlation.as_ref()?.steps.len();
    let (_, rest) = split_step(text).filter(|(step, _)| *step < step_count)?;
    let (field, length) = longest_prefix(rest)?;
    let is_printable =
        field.id.is_supported_by(source) && !field.field().flags.has(FieldFlags::CONDITION_ONLY);
    is_printable.then_some(text.len() - rest.len() + length)
}

fn rule_definition(item: &RuleItem) -> RuleDefinition {
    let exceptions = item.exceptions.iter();
    RuleDefinition {
        conditions: item
            .conditions()
            .iter()
            .map(|(condition, _)| condition.text().to_owned())
            .collect(),
        output: item.output.text().to_owned(),
        capture: item.capture,
        capture_duration_ms: item.capture_duration_ms,
        exceptions: exceptions
            .map(|exception| ExceptionDefinition {
                name: exception.name.clone(),
                field_operators: exception.field_operators(),
            })
            .collect(),
    }
}

fn additions<'a>(
    item: &'a RuleItem,
    options: &'a LoadOptions,
) -> impl Iterator<Item = &'a OutputAddition> {
    options
        .output_additions
        .iter()
        .filter(|addition| addition.applies_to(item.name.value(), &item.source, &item.tags))
}

/// Parses the extra fields that `append_output` adds to a rule's alerts. Returns `(key, format)`
/// pairs, where `key` is `None` for a plain field, which is stored under its own name.
fn parse_extra_fields(
    item: &RuleItem,
    source: EventSource,
    options: &LoadOptions,
) -> Result<Vec<(Option<Text>, Format)>, Problem> {
    let fields = additions(item, options).flat_map(|addition| &addition.fields);
    let parsed = fields.map(|field| match field {
        AdditionalField::Field(name) => {
            Ok((None, parse_format(&format!("%{name}"), source, |_| None)?))
        }
        AdditionalField::Formatted { key, format } => {
            Ok((Some(key.clone()), parse_format(format, source, |_| None)?))
        }
    });
    parsed.collect()
}

/// Parses a format that prints missing fields as `<NA>`. Rejects fields that `source` doesn't
/// support.
fn parse_format(
    text: &str,
    source: EventSource,
    match_variable: impl Fn(&str) -> Option<usize>,
) -> Result<Format, Problem> {
    // The leading `*` allows missing fields, but shifts error offsets by one.
    let format =
        Format::parse_with(&format!("*{text}"), match_variable).map_err(|error| Problem {
            hint: error.hint,
            is_unknown_name: error.is_unknown_name,
            ..Problem::new(
                Code::CompileOutput,
                error.offset.saturating_sub(1),
                error.message,
            )
        })?;

    if let Some(unavailable) = format
        .fields()
        .iter()
        .find(|field| !field.id.is_supported_by(source))
    {
        let offset = text.find(&format!("%{unavailable}")).unwrap_or(0);
        let message = format!("invalid formatting token {unavailable}");
        return Err(Problem {
            hint: Some(unavailable_field_hint(source)),
            is_unknown_name: true,
            ..Problem::new(Code::CompileOutput, offset, message)
        });
    }
    Ok(format)
}

/// Rejects unconfigured `static.*` fields, and `proc.akey`, which is only valid in a correlation's
/// `by`.
fn check_usable(field: &FieldRef, options: &LoadOptions) -> Result<(), Problem> {
    if field.id == FieldId::ProcAkey {
        let error = Problem::new(
            Code::CompileCondition,
            0,
            "proc.akey can only be used in 'by'",
        );
        return Err(error.with_hint("use proc.key or proc.pkey"));
    }

    let matches_key = |(name, _): &(Text, Text)| field.argument == Argument::Key(name.clone());
    if field.id == FieldId::Static && !options.static_fields.iter().any(matches_key) {
        let message = FieldError::Unknown(field.to_string()).to_string();
        let error = Problem {
            is_unknown_name: true,
            ..Problem::new(Code::CompileCondition, 0, message)
        };
        return Err(error.with_hint("add it to static_fields in falco.yaml"));
    }
    Ok(())
}

/// Returns whether a field's value can differ between a file's aliases.
fn depends_on_file_name(field: &FieldRef) -> bool {
    matches!(
        field.id,
        FieldId::FdName
            | FieldId::FdDirectory
            | FieldId::FdFilename
            | FieldId::FdContainername
            | FieldId::FdContainerdirectory
            | FieldId::EvtArg
    ) || field.id.is_path_argument()
}

/// Collects the absolute paths in a condition.
fn collect_paths(expression: &Expression, paths: &mut BTreeSet<Text>) {
    match expression {
        Expression::And(parts) | Expression::Or(parts) => {
            parts.iter().for_each(|part| collect_paths(part, paths))
        }
        Expression::Not(part) => collect_paths(part, paths),
        Expression::Expanded(_, body) => collect_paths(body, paths),
        Expression::Macro(..) => {}
        Expression::Check(check) => {
            let Test::Compare { right, .. } = &check.test else {
                return;
            };
            let literals: &[Literal] = match right {
                Right::Literal(literal) => std::slice::from_ref(literal),
                // A list this large is a threat feed, which has too many paths to collect.
                Right::List(items) if items.len() > COPIED_ITEMS_MAX => &[],
                Right::List(items) => items,
                Right::Field(_) | Right::Transformer(_) => &[],
            };
            paths.extend(
                literals
                    .iter()
                    .map(Literal::text)
                    .filter(|text| text.starts_with('/'))
                    .map(Text::from),
            );
        }
    }
}
