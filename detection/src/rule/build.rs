//! Builds rules from items: substitutes lists, expands macros, and compiles conditions and outputs.

use std::collections::BTreeSet;
use std::sync::Arc;

use rustc_hash::{FxHashMap, FxHashSet};
use tiercel_alert::{FieldValue, Text};

use super::COMMON_MACROS_FILE;
use super::builder::{Builder, MacroState, Problem};
use super::file::item::RuleItem;
use super::file::merge::MergedItems;
use super::file::source::{Scalar, SourceText};
use super::options::{AddedField, Addition, LoadOptions};
use super::overlaps::OverlappingRules;
use super::report::{Code, Location};
use super::set::{CompiledCondition, Rule};
use super::written::{Definitions, WrittenException, WrittenList, WrittenMacro, WrittenRule};
use crate::condition::ast::{Expression, Literal, Right, Test};
use crate::condition::{
    COPIED_ITEMS_MAX, DEPTH_MAX, Plan, compile, host_names, lint_warnings, parse,
    reject_unavailable_fields, required_kinds, unavailable_field_hint,
};
use crate::correlation::{self, Correlation, Step};
use crate::event::{EventSource, KindSet};
use crate::field::properties::split_step;
use crate::field::{Argument, FieldError, FieldFlags, FieldId, FieldRef, longest_prefix};
use crate::output::Format;
use crate::sigma;

/// Number of event types above which a condition is expensive. Same limit as in Falco.
const EVENT_KINDS_MAX: usize = 100;

/// A condition that is longer than this contains a threat feed, and is not parsed again for lints.
const LINTED_BYTES_MAX: usize = 1 << 20;

/// Added to the output of every rule, so that an alert always identifies its container and pod.
const SUGGESTED_OUTPUT: &str = " container_id=%container.id container_name=%container.name \
     container_image_repository=%container.image.repository container_image_tag=%container.image.tag \
     k8s_pod_name=%k8s.pod.name k8s_ns_name=%k8s.ns.name";

/// Substrings that identify an error message about an unknown name. Such a name may be valid in a
/// newer version of the engine.
const UNKNOWN_MARKS: [&str; 4] = [
    "nonexistent field",
    "invalid formatting token",
    "unknown event type",
    "unknown filter:",
];

/// A valid condition of a rule.
struct Resolved {
    expression: Expression,
    compiled: CompiledCondition,
    fields: Vec<FieldRef>,
}

impl Builder {
    pub(crate) fn new(merged: MergedItems, lints: bool) -> Self {
        let mut builder = Self {
            merged,
            lists: Vec::new(),
            macros: FxHashMap::default(),
            used_macros: FxHashSet::default(),
            written_macros: Vec::new(),
            plan: Plan::default(),
            overlaps: OverlappingRules::default(),
            literal_paths: BTreeSet::new(),
            host_names: BTreeSet::new(),
            warned_places: FxHashSet::default(),
            lints,
        };
        builder.resolve_lists();
        builder.parse_macros();
        builder
    }

    /// Returns the valid rules in order of definition, but the built-in ones last.
    pub(crate) fn build_rules(&mut self, options: &LoadOptions) -> Vec<Rule> {
        let mut items = std::mem::take(&mut self.merged.rules);
        for item in &mut items {
            item.enabled = item.is_enabled_with(options);
        }
        items.sort_by_key(RuleItem::is_builtin);

        let mut rules = Vec::new();
        for item in &items {
            // A rule is wanted if it is severe enough. A more severe priority is a smaller one, so
            // `<=` means "at least as severe". A Sigma rule must also reach the minimum level for
            // Sigma. Its level counts as the more severe (`min`) of the level in its file and its
            // priority, which an override may have raised.
            let sigma_level = item
                .sigma
                .as_ref()
                .map(|sigma| sigma.level.min(item.priority));
            let is_wanted = item.priority <= options.minimum_priority
                && sigma_level.is_none_or(|level| level <= options.minimum_sigma_level);
            let rule = if is_wanted {
                self.build_rule(item, options)
            } else {
                None
            };

            if item.sigma.is_some() {
                let report = &mut self.merged.sigma.report;
                match &rule {
                    Some(_) => report.loaded += 1,
                    None if is_wanted => report.rejected += 1,
                    None => report.below_level += 1,
                }
            }
            rules.extend(rule);
        }

        self.resolve_unused_macros();
        self.warn_unused();
        rules
    }

    /// Returns the macros and lists, each as written and as resolved, for the description of a rule
    /// set. `self.written_macros` and `self.lists` have the same order as the items in
    /// `self.merged`.
    pub(crate) fn definitions(&self) -> Definitions {
        let mut macros = Vec::new();
        for (item, condition) in self.merged.macros.iter().zip(&self.written_macros) {
            let resolved = match self.macros.get(item.name.value()) {
                Some(MacroState::Resolved(body, _)) => Some(body.clone()),
                Some(MacroState::Parsed(_) | MacroState::Resolving | MacroState::Broken) | None => {
                    None
                }
            };
            macros.push(WrittenMacro {
                name: item.name.value().to_owned(),
                condition: condition.clone(),
                resolved,
            });
        }

        let lists = self.merged.lists.iter().zip(&self.lists);
        let lists = lists.map(|(item, (name, resolved))| WrittenList {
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

    /// Builds one rule or correlation. If it is invalid, reports why and returns `None`.
    fn build_rule(&mut self, item: &RuleItem, options: &LoadOptions) -> Option<Rule> {
        // A rule has one condition, and a correlation has one for each step. Each is paired with
        // whether the exceptions of the item apply to it.
        let written = item.conditions();
        let known =
            EventSource::from_name(&item.source).filter(|source| options.sources.contains(source));
        let Some(source) = known else {
            let message = format!("Unknown source {}, skipping", item.source);
            let (first_text, _) = written[0];
            self.report_rule(
                item,
                first_text,
                Problem::new(Code::UnknownSource, 0, message),
            );
            return None;
        };

        let mut conditions = Vec::new();
        for &(text, has_exceptions) in &written {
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

        // Lints parse a condition again, which is too slow for one that contains a threat feed.
        for ((_, text), (written, has_exceptions)) in conditions.iter().zip(written) {
            let is_short_enough = text.text().len() <= LINTED_BYTES_MAX;
            if self.lints && rule.enabled && is_short_enough {
                self.lint(item, written, has_exceptions);
            }
        }
        Some(rule)
    }

    /// Parses a condition, expands its macros, and adds it to the plan.
    fn compile_condition(
        &mut self,
        item: &RuleItem,
        source: EventSource,
        condition: &SourceText,
    ) -> Result<Resolved, Problem> {
        let expression = parse(condition.text(), DEPTH_MAX)
            .map_err(|error| Problem::new(Code::CompileCondition, error.offset, error.message))?;

        // Warnings about generated text are skipped. That text is the translation of a Sigma rule,
        // whose author could not act on them.
        for warning in lint_warnings(&expression) {
            if !condition.is_generated_at(warning.offset) {
                let warning = Problem::new(Code::of(warning.kind), warning.offset, warning.message);
                self.report_rule(item, condition, warning);
            }
        }

        // A rule can use all macros, also those that are defined after it.
        let all_macros_visible = usize::MAX;
        let expression = self
            .resolve(expression, all_macros_visible)
            .map_err(|error| self.explain(&error))?;
        reject_unavailable_fields(&expression, source)?;
        let kinds = required_kinds(&expression)?.intersection(source.kinds());
        let root = match self.overlaps.overlap_with(item) {
            Some(overlap) => {
                let parts = vec![expression.clone(), Expression::Not(overlap.into())];
                compile(&Expression::And(parts), &mut self.plan)?
            }
            None => compile(&expression, &mut self.plan)?,
        };

        // If the condition reads a field with the name of a file, it is later tested again with
        // each other name of that file.
        let mut fields = Vec::new();
        self.plan
            .visit_fields(root, &mut |field| fields.push(field.clone()));
        let compiled = CompiledCondition {
            root,
            kinds,
            reads_name: fields.iter().any(depends_on_name),
        };
        Ok(Resolved {
            expression,
            compiled,
            fields,
        })
    }

    /// Compiles the output of a rule whose conditions are valid, and assembles the rule.
    fn compile_rule(
        &mut self,
        item: &RuleItem,
        source: EventSource,
        conditions: &[(Resolved, SourceText)],
        options: &LoadOptions,
    ) -> Result<Rule, Problem> {
        // `added` are the fields that the option `append_output` adds to the alerts of this rule.
        let (output, format) = self.output(item, source, options)?;
        let added = added_fields(item, source, options)?;

        // Report the warnings about each condition, and collect its paths and host names.
        for (condition, text) in conditions {
            self.use_condition(item, source, condition, text, options);
        }

        let canonical_conditions: Vec<_> = conditions
            .iter()
            .map(|(condition, _)| condition.expression.to_string())
            .collect();
        let correlation = correlation(item, source, &canonical_conditions, &format);

        // Collect the fields that alerts print, and the fields that relate a correlation's events.
        let mut used_fields = format.fields();
        let mut key_fields = Vec::new();
        for step in correlation
            .iter()
            .flat_map(|correlation| &correlation.steps)
        {
            used_fields.extend(step.stored.iter().map(|(_, field)| field.clone()));
            key_fields.extend(step.by.iter().chain(&step.distinct).cloned());
        }
        if item.enabled {
            self.warn_unavailable_fields(item, &used_fields, "the output contains <NA>", options);
            self.warn_unavailable_fields(
                item,
                &key_fields,
                "the correlation never matches",
                options,
            );
        }

        // Add the fields of the conditions and of `append_output`, and check that all are usable.
        used_fields.extend(
            conditions
                .iter()
                .flat_map(|(condition, _)| &condition.fields)
                .cloned(),
        );
        used_fields.extend(added.iter().flat_map(|(_, format)| format.fields()));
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

        // An overlapping rule is a loaded rule of Falco that reports the same thing as this rule. This rule may
        // then stay silent, so the examples in which it must fire are dropped.
        let mut examples = item.examples.clone();
        if self.overlaps.overlap_with(item).is_some() {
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
            // An independent rule fires even if an earlier rule has matched, and hides no later
            // rule.
            is_independent: correlation.is_some() || item.sigma.is_some(),
            is_builtin: item.is_builtin(),
            correlation: correlation.map(Arc::new),
            conditions,
            constants: constants(item),
            fields,
            format,
            added,
            written: written(item),
        })
    }

    /// Reports the warnings about a valid condition, and collects the paths and host names in it,
    /// which the agent has to resolve.
    fn use_condition(
        &mut self,
        item: &RuleItem,
        source: EventSource,
        condition: &Resolved,
        text: &SourceText,
        options: &LoadOptions,
    ) {
        let Resolved {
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
            // The paths in Sigma rules are not collected: most of them are parts of command lines,
            // and the translation has converted them to lower case.
            if item.sigma.is_none() {
                collect_paths(expression, &mut self.literal_paths);
            }
            self.host_names
                .extend(host_names(expression).into_iter().map(Text::from));
        }
    }

    /// Returns the output of a rule with everything that is appended to it, as text and parsed.
    fn output(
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

        // Append the fields that identify the container and the pod, then the texts that the
        // configuration adds to this rule, and the author of a Sigma rule.
        if options.append_output && source == EventSource::Syscall {
            text.push_str(SUGGESTED_OUTPUT);
        }
        for addition in additions(item, options).filter(|addition| !addition.text.is_empty()) {
            text.push(' ');
            text.push_str(&addition.text);
        }
        if item.sigma.is_some() {
            text.push_str(&format!(" author=%{}", sigma::AUTHOR));
        }

        // `given_name` recognises names that are not fields of events, such as `step1.fd.name`.
        let format = parse_format(&text, source, |rest| given_name(item, source, rest))?;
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

    /// Reports the error that makes a rule invalid, at its position in the output, in `condition`
    /// or in a macro. With `skip-if-unknown-filter`, an unknown name is only a warning.
    fn report_rule_error(&mut self, item: &RuleItem, condition: &SourceText, mut error: Problem) {
        let is_in_output = error.code == Code::CompileOutput;
        let is_unknown_name = UNKNOWN_MARKS
            .iter()
            .any(|mark| error.message.contains(mark));
        if is_unknown_name && item.skip_if_unknown_filter {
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

    /// Warns about the macros and lists that nothing refers to.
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

/// Returns the definition of the correlation, if the item is one. `conditions` are the canonical
/// texts of its steps.
fn correlation(
    item: &RuleItem,
    source: EventSource,
    conditions: &[String],
    format: &Format,
) -> Option<Correlation> {
    let written = item.correlation.as_ref()?;
    let mut steps: Vec<_> = written
        .keyed_steps()
        .zip(conditions)
        .map(|(step, condition)| Step {
            condition: condition.clone(),
            ..step
        })
        .collect();

    // Each step stores the fields that the output names as `%stepN.field`.
    for name in format.given_names().collect::<BTreeSet<_>>() {
        if let Some((step, field)) = split_step(name) {
            steps[step]
                .stored
                .extend(FieldRef::parse(field).map(|field| (name.clone(), field)));
        }
    }

    Some(Correlation {
        name: item.name.value().into(),
        source,
        within: written.within,
        is_ordered: written.is_ordered,
        steps,
    })
}

/// Returns the fields that all alerts of a Sigma rule have: its authors and its ID.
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
        (sigma::AUTHOR.into(), text_or_missing(&authors.join(", "))),
        (sigma::ID.into(), text_or_missing(&sigma.id)),
    ]
}

fn text_or_missing(text: &str) -> FieldValue {
    if text.is_empty() {
        FieldValue::Missing
    } else {
        FieldValue::Text(text.into())
    }
}

/// Recognises the names that the output of a correlation or Sigma rule can use besides the fields
/// of events, such as `sigma.id` or `step1.fd.name`. Returns the length of such a name at the start
/// of `text`.
fn given_name(item: &RuleItem, source: EventSource, text: &str) -> Option<usize> {
    let mut names = Vec::new();
    if item.correlation.is_some() {
        names.extend([correlation::COUNT, correlation::DURATION]);
    }
    if item.sigma.is_some() {
        names.extend([sigma::AUTHOR, sigma::ID]);
    }
    if let Some(name) = names.into_iter().find(|name| text.starts_with(name)) {
        return Some(name.len());
    }

    let steps = item.correlation.as_ref()?.steps.len();
    let (_, rest) = split_step(text).filter(|(step, _)| *step < steps)?;
    let (field, length) = longest_prefix(rest)?;
    let is_printable = field.id.is_of(source) && !field.field().flags.has(FieldFlags::FILTER_ONLY);
    is_printable.then_some(text.len() - rest.len() + length)
}

fn written(item: &RuleItem) -> WrittenRule {
    let exceptions = item.exceptions.iter();
    WrittenRule {
        conditions: item
            .conditions()
            .iter()
            .map(|(condition, _)| condition.text().to_owned())
            .collect(),
        output: item.output.text().to_owned(),
        capture: item.capture,
        capture_duration_ms: item.capture_duration_ms,
        exceptions: exceptions
            .map(|exception| WrittenException {
                name: exception.name.clone(),
                tests: exception.tests(),
            })
            .collect(),
    }
}

fn additions<'a>(
    item: &'a RuleItem,
    options: &'a LoadOptions,
) -> impl Iterator<Item = &'a Addition> {
    options
        .additions
        .iter()
        .filter(|addition| addition.applies_to(item.name.value(), &item.source, &item.tags))
}

/// Parses the fields that `append_output` adds to a rule. A formatted field comes with its key.
fn added_fields(
    item: &RuleItem,
    source: EventSource,
    options: &LoadOptions,
) -> Result<Vec<(Option<Text>, Format)>, Problem> {
    let fields = additions(item, options).flat_map(|addition| &addition.fields);
    let parsed = fields.map(|field| match field {
        AddedField::Field(name) => Ok((None, parse_format(&format!("%{name}"), source, |_| None)?)),
        AddedField::Formatted { key, format } => {
            Ok((Some(key.clone()), parse_format(format, source, |_| None)?))
        }
    });
    parsed.collect()
}

/// Parses a format that prints missing fields as `<NA>`. Only fields of the event source are
/// allowed.
fn parse_format(
    text: &str,
    source: EventSource,
    given: impl Fn(&str) -> Option<usize>,
) -> Result<Format, Problem> {
    // The leading `*` makes the format accept missing fields. It shifts the offsets by one.
    let format = Format::parse_with(&format!("*{text}"), given).map_err(|error| Problem {
        hint: error.hint,
        ..Problem::new(
            Code::CompileOutput,
            error.offset.saturating_sub(1),
            error.message,
        )
    })?;

    if let Some(unavailable) = format.fields().iter().find(|field| !field.id.is_of(source)) {
        let offset = text.find(&format!("%{unavailable}")).unwrap_or(0);
        let message = format!("invalid formatting token {unavailable}");
        let hint = unavailable_field_hint(source);
        return Err(Problem::new(Code::CompileOutput, offset, message).with_hint(hint));
    }
    Ok(format)
}

/// Fails for a `static.*` field that is not configured, and for `proc.akey`.
fn check_usable(field: &FieldRef, options: &LoadOptions) -> Result<(), Problem> {
    if field.id == FieldId::ProcAkey {
        let error = Problem::new(
            Code::CompileCondition,
            0,
            "proc.akey is only usable in 'by'",
        );
        return Err(error.with_hint("use proc.key or proc.pkey"));
    }

    let is_named = |(name, _): &(Text, Text)| field.argument == Argument::Key(name.clone());
    if field.id == FieldId::Static && !options.static_fields.iter().any(is_named) {
        let message = FieldError::Unknown(field.to_string()).to_string();
        let error = Problem::new(Code::CompileCondition, 0, message);
        return Err(error.with_hint("add it to static_fields in falco.yaml"));
    }
    Ok(())
}

/// Returns whether the value of a field can differ between the names of a file.
fn depends_on_name(field: &FieldRef) -> bool {
    matches!(
        field.id,
        FieldId::FdName
            | FieldId::FdDirectory
            | FieldId::FdFilename
            | FieldId::FdContainername
            | FieldId::FdContainerdirectory
            | FieldId::EvtArg
    ) || field.id.is_changed_path()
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
                // A list of this size is a threat feed, with too many paths to collect.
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
