//! Builds rules from items: substitutes lists, expands macros, and compiles conditions and outputs.

use std::collections::BTreeSet;
use std::sync::Arc;

use rustc_hash::{FxHashMap, FxHashSet};
use tiercel_alert::{FieldValue, Text};

use super::availability::MacroPosition;
use super::describe::{Definitions, WrittenException, WrittenList, WrittenMacro, WrittenRule};
use super::file::item::RuleItem;
use super::file::list::Items;
use super::file::merge::MergedItems;
use super::file::source::{File, Scalar, SourceText};
use super::options::{AddedField, Addition, is_enabled};
use super::report::{Code, Diagnostic, Location};
use super::resolve::MacroState;
use super::{CompiledCondition, LoadOptions, Rule};
use crate::condition::ast::{Expression, Literal, Right, Test};
use crate::condition::{
    COPIED_ITEMS_MAX, CompileError, DEPTH_MAX, Plan, compile, host_names, lint_warnings, parse,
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

/// Longer conditions contain a threat feed, and are not parsed again for the lints.
const LINTED_BYTES_MAX: usize = 1 << 20;

/// Added to the output of every rule, so that an alert always identifies its container and pod.
const SUGGESTED_OUTPUT: &str = " container_id=%container.id container_name=%container.name \
     container_image_repository=%container.image.repository container_image_tag=%container.image.tag \
     k8s_pod_name=%k8s.pod.name k8s_ns_name=%k8s.ns.name";

/// Parts of error messages for names that a newer engine version may know.
const UNKNOWN_MARKS: [&str; 4] = [
    "nonexistent field",
    "invalid formatting token",
    "unknown event type",
    "unknown filter:",
];

/// Builds rules, and holds the lists and macros that they refer to.
pub(crate) struct Builder {
    pub(crate) merged: MergedItems,
    pub(crate) lists: Vec<(String, Arc<Items>)>,
    pub(crate) macros: FxHashMap<Arc<str>, MacroState>,
    pub(crate) used_macros: FxHashSet<Arc<str>>,
    /// The conditions of the macros as written, before lists are substituted.
    pub(crate) written_macros: Vec<String>,
    plan: Plan,
    literal_paths: BTreeSet<Text>,
    host_names: BTreeSet<Text>,
    /// Positions in macros that already have a warning.
    pub(crate) warned_places: FxHashSet<MacroPosition>,
    /// Whether to run the lints.
    lints: bool,
}

/// A valid condition of a rule.
struct Resolved {
    expression: Expression,
    compiled: CompiledCondition,
    fields: Vec<FieldRef>,
}

/// An error in a rule, with its position in the text of the rule or of a macro.
struct RuleError {
    code: Code,
    offset: usize,
    macro_name: Option<Arc<str>>,
    message: String,
    hint: Option<String>,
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
            literal_paths: BTreeSet::new(),
            host_names: BTreeSet::new(),
            warned_places: FxHashSet::default(),
            lints,
        };
        builder.resolve_lists();
        builder.parse_macros();
        builder
    }

    /// Returns the valid rules in order of definition.
    pub(crate) fn rules(&mut self, options: &LoadOptions) -> Vec<Rule> {
        let mut items = std::mem::take(&mut self.merged.rules);
        for item in &mut items {
            item.enabled = is_enabled(
                &options.switches,
                item.name.value(),
                &item.tags,
                item.enabled,
            );
        }
        let mut rules = Vec::new();
        for item in &items {
            let level = item
                .sigma
                .as_ref()
                .map(|sigma| sigma.level.min(item.priority));
            let is_wanted = item.priority <= options.minimum_priority
                && level.is_none_or(|level| level <= options.minimum_sigma_level);
            let rule = if is_wanted {
                self.rule(item, options)
            } else {
                None
            };
            let report = &mut self.merged.sigma.report;
            let counter = match &rule {
                Some(_) => &mut report.loaded,
                None if is_wanted => &mut report.rejected,
                None => &mut report.below_level,
            };
            *counter += usize::from(level.is_some());
            rules.extend(rule);
        }
        self.resolve_rest();
        self.warn_unused();
        rules
    }

    /// Returns the macros and lists, for `describe`.
    pub(crate) fn definitions(&self) -> Definitions {
        let macros =
            self.merged
                .macros
                .iter()
                .zip(&self.written_macros)
                .map(|(item, condition)| {
                    let resolved = match self.macros.get(item.name.value()) {
                        Some(MacroState::Resolved(body, _)) => Some(body.clone()),
                        Some(
                            MacroState::Parsed(_) | MacroState::Resolving | MacroState::Broken,
                        )
                        | None => None,
                    };
                    WrittenMacro {
                        name: item.name.value().to_owned(),
                        condition: condition.clone(),
                        resolved,
                    }
                });
        let lists = self
            .merged
            .lists
            .iter()
            .zip(&self.lists)
            .map(|(item, (name, resolved))| WrittenList {
                name: name.clone(),
                items: item.items.clone(),
                resolved: resolved.clone(),
            });
        Definitions {
            macros: macros.collect(),
            lists: lists.collect(),
            engine_version: self.merged.engine_version.clone(),
            plugin_versions: self.merged.plugin_versions.clone(),
        }
    }

    pub(crate) fn finish(self) -> (MergedItems, Plan, BTreeSet<Text>, BTreeSet<Text>) {
        (self.merged, self.plan, self.literal_paths, self.host_names)
    }

    pub(crate) fn report_macro(
        &mut self,
        index: usize,
        text: &SourceText,
        code: Code,
        offset: usize,
        message: String,
    ) {
        let name = self.merged.macros[index].name.clone();
        self.report("macro", &name, text, code, offset, message, None);
    }

    #[expect(
        clippy::too_many_arguments,
        reason = "each is a part of one diagnostic"
    )]
    pub(crate) fn report(
        &mut self,
        kind: &'static str,
        name: &Scalar,
        text: &SourceText,
        code: Code,
        offset: usize,
        message: String,
        hint: Option<String>,
    ) {
        let (file, place) = text.place(offset);
        let locations = vec![
            Location {
                item_type: kind,
                item_name: name.value().to_owned(),
                position: name.position(),
            },
            Location {
                item_type: "condition expression",
                item_name: String::new(),
                position: file.position(place),
            },
        ];
        self.merged
            .report(&file, place, code, message, hint, locations);
    }

    fn rule(&mut self, item: &RuleItem, options: &LoadOptions) -> Option<Rule> {
        let written = item.conditions();
        let known =
            EventSource::from_name(&item.source).filter(|source| options.sources.contains(source));
        let Some(source) = known else {
            let message = format!("Unknown source {}, skipping", item.source);
            self.report(
                "rule",
                &item.name,
                written[0].0,
                Code::UnknownSource,
                0,
                message,
                None,
            );
            return None;
        };
        let mut conditions = Vec::new();
        for &(text, has_exceptions) in &written {
            let text = self.substitute_lists(if has_exceptions {
                item.with_exceptions(text)
            } else {
                text.clone()
            });
            let condition = self.compile_condition(item, source, &text);
            conditions.push((
                condition
                    .map_err(|error| self.report_rule_error(item, &text, error))
                    .ok()?,
                text,
            ));
        }
        let rule = self.compile_rule(item, source, &conditions, options);
        let rule = rule
            .map_err(|error| self.report_rule_error(item, &conditions[0].1, error))
            .ok()?;
        for ((_, text), (written, has_exceptions)) in conditions.iter().zip(written) {
            if self.lints && rule.enabled && text.text().len() <= LINTED_BYTES_MAX {
                self.lint(item, written, has_exceptions);
            }
        }
        Some(rule)
    }

    fn compile_condition(
        &mut self,
        item: &RuleItem,
        source: EventSource,
        condition: &SourceText,
    ) -> Result<Resolved, RuleError> {
        let expression = parse(condition.text(), DEPTH_MAX).map_err(|error| RuleError {
            code: Code::CompileCondition,
            offset: error.offset,
            macro_name: None,
            message: error.message,
            hint: None,
        })?;
        for warning in lint_warnings(&expression)
            .into_iter()
            .filter(|it| !condition.is_generated_at(it.offset))
        {
            let code = Code::of(warning.kind);
            self.report(
                "rule",
                &item.name,
                condition,
                code,
                warning.offset,
                warning.message,
                None,
            );
        }
        let expression = self.resolve(expression, usize::MAX).map_err(|error| {
            let (code, offset, message, hint) = self.explain(&error);
            RuleError {
                code,
                offset,
                macro_name: None,
                message,
                hint,
            }
        })?;
        reject_unavailable_fields(&expression, source).map_err(condition_error)?;
        let kinds = required_kinds(&expression)
            .map_err(condition_error)?
            .intersection(source.kinds());
        let root = compile(&expression, &mut self.plan).map_err(condition_error)?;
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

    fn compile_rule(
        &mut self,
        item: &RuleItem,
        source: EventSource,
        conditions: &[(Resolved, SourceText)],
        options: &LoadOptions,
    ) -> Result<Rule, RuleError> {
        let (output, format) = self.output(item, source, options)?;
        let added = added_fields(item, source, options)?;
        conditions.iter().for_each(|(condition, text)| {
            self.use_condition(item, source, condition, text, options)
        });
        let canonical: Vec<_> = conditions
            .iter()
            .map(|(condition, _)| condition.expression.to_string())
            .collect();
        let correlation = correlation(item, source, &canonical, &format);
        let steps = || {
            correlation
                .iter()
                .flat_map(|correlation| &correlation.steps)
        };
        let keys: Vec<_> = steps()
            .flat_map(|step| step.by.iter().chain(&step.distinct))
            .cloned()
            .collect();
        let mut used = format.fields();
        used.extend(
            steps()
                .flat_map(|step| &step.stored)
                .map(|(_, field)| field.clone()),
        );
        if item.enabled {
            self.warn_unavailable_fields(item, &used, "the output contains <NA>", options);
            self.warn_unavailable_fields(item, &keys, "the correlation never matches", options);
        }
        used.extend(
            conditions
                .iter()
                .flat_map(|(condition, _)| &condition.fields)
                .cloned(),
        );
        used.extend(added.iter().flat_map(|(_, format)| format.fields()));
        used.iter()
            .try_for_each(|field| check_usable(field, options))?;
        let fields = used.iter().chain(&keys).map(|field| field.id).collect();
        let conditions: Vec<_> = conditions
            .iter()
            .map(|(condition, _)| condition.compiled)
            .collect();
        let mut tags: Vec<Text> = item.tags.iter().map(|tag| tag.as_str().into()).collect();
        tags.sort();
        tags.dedup();
        Ok(Rule {
            name: item.name.value().into(),
            description: item.description.clone(),
            condition: match &correlation {
                Some(correlation) => correlation.describe(canonical.iter().map(String::as_str)),
                None => canonical.concat(),
            },
            output,
            priority: item.priority,
            source: item.source.as_str().into(),
            tags: tags.into(),
            enabled: item.enabled,
            kinds: conditions.iter().fold(KindSet::EMPTY, |kinds, condition| {
                kinds.union(condition.kinds)
            }),
            examples: item.examples.clone(),
            position: item.name.position(),
            is_independent: correlation.is_some() || item.sigma.is_some(),
            correlation: correlation.map(Arc::new),
            conditions,
            constants: constants(item),
            fields,
            format,
            added,
            written: written(item),
        })
    }

    /// Warns about a condition of a valid rule, and collects what it needs from the host.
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
            let message =
                "Rule matches too many evt.type values. This has a significant performance penalty.".to_owned();
            self.report(
                "rule",
                &item.name,
                text,
                Code::NoEventType,
                0,
                message,
                None,
            );
        }
        if item.enabled {
            self.warn_unavailable(item, text, expression, options);
        }
        if item.enabled && source == EventSource::Syscall {
            // The paths of Sigma rules are mostly parts of command lines, and in lower case.
            if item.sigma.is_none() {
                collect_paths(expression, &mut self.literal_paths);
            }
            self.host_names
                .extend(host_names(expression).into_iter().map(Text::from));
        }
    }

    fn output(
        &mut self,
        item: &RuleItem,
        source: EventSource,
        options: &LoadOptions,
    ) -> Result<(String, Format), RuleError> {
        let mut text = item.output.text().to_owned();
        if text.contains("%container.info") {
            text = text.replace("%container.info", "").trim().to_owned();
            let message = "%container.info is deprecated and no longer useful, and will be dropped"
                .to_owned();
            self.report_output(item, Code::DeprecatedItem, message, None, None);
        }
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
        let format = parse_format(&text, source, |rest| given_name(item, source, rest))?;
        for field in format
            .fields()
            .iter()
            .filter(|field| field.field().flags.has(FieldFlags::DEPRECATED))
        {
            let name = field.field().name;
            let message =
                format!("usage of deprecated field '{name}' has been detected in the rule output");
            self.report_output(item, Code::DeprecatedItem, message, None, Some(name));
        }
        Ok((text, format))
    }

    pub(crate) fn report_output(
        &mut self,
        item: &RuleItem,
        code: Code,
        message: String,
        hint: Option<String>,
        deprecated_field: Option<&'static str>,
    ) {
        let (file, place) = item.output.place(0);
        self.push_output(item, &file, place, code, message, hint, deprecated_field);
    }

    #[expect(
        clippy::too_many_arguments,
        reason = "each is a part of one diagnostic"
    )]
    fn push_output(
        &mut self,
        item: &RuleItem,
        file: &File,
        place: usize,
        code: Code,
        message: String,
        hint: Option<String>,
        deprecated_field: Option<&'static str>,
    ) {
        let location = |item_type, item_name, position| Location {
            item_type,
            item_name,
            position,
        };
        let locations = vec![
            location("rules content", String::new(), file.position(0)),
            location("rule", item.name.value().to_owned(), item.name.position()),
            location("output", String::new(), file.position(place)),
        ];
        let snippet = file.snippet(place);
        self.merged.push(
            file.number,
            Diagnostic {
                code,
                message,
                locations,
                snippet,
                hint,
                deprecated_field,
            },
        );
    }

    fn report_rule_error(&mut self, item: &RuleItem, condition: &SourceText, error: RuleError) {
        let unknown = UNKNOWN_MARKS
            .iter()
            .any(|mark| error.message.contains(mark));
        let code = if unknown && item.skip_if_unknown_filter {
            Code::UnknownFilter
        } else {
            error.code
        };
        if error.code == Code::CompileOutput {
            let (file, place) = item.output.place(error.offset);
            self.push_output(item, &file, place, code, error.message, error.hint, None);
            return;
        }
        let body = error.macro_name.as_ref().and_then(|name| {
            self.merged
                .macros
                .iter()
                .find(|item| item.name.value() == &**name)
                .map(|item| item.condition.clone())
        });
        let text = body.as_ref().unwrap_or(condition);
        self.report(
            "rule",
            &item.name,
            text,
            code,
            error.offset,
            error.message,
            error.hint,
        );
    }

    fn warn_unused(&mut self) {
        let macros = self
            .merged
            .macros
            .iter()
            .filter(|item| !self.used_macros.contains(item.name.value()));
        let macros = macros.map(|item| (Code::UnusedMacro, "macro", item.name.clone()));
        let lists = self.merged.lists.iter().filter(|list| !list.used);
        let lists = lists.map(|list| (Code::UnusedList, "list", list.name.clone()));
        for (code, kind, name) in macros.chain(lists).collect::<Vec<_>>() {
            let title = if kind == "macro" { "Macro" } else { "List" };
            let message = format!("{title} not referred to by any other rule/macro/list");
            let position = name.position();
            let location = Location {
                item_type: kind,
                item_name: name.value().to_owned(),
                position: position.clone(),
            };
            self.merged.report(
                &name.file,
                position.offset,
                code,
                message,
                None,
                vec![location],
            );
        }
    }
}

fn correlation(
    item: &RuleItem,
    source: EventSource,
    conditions: &[String],
    format: &Format,
) -> Option<Correlation> {
    let written = item.correlation.as_ref()?;
    let steps = written
        .keyed_steps()
        .zip(conditions)
        .map(|(step, it)| Step {
            condition: it.clone(),
            ..step
        });
    let mut steps: Vec<_> = steps.collect();
    for name in format.given_names().collect::<BTreeSet<_>>() {
        if let Some((step, field)) = split_step(name) {
            steps[step]
                .stored
                .extend(FieldRef::parse(field).map(|field| (name.clone(), field)));
        }
    }
    let name = item.name.value().into();
    Some(Correlation {
        name,
        source,
        within: written.within,
        is_ordered: written.is_ordered,
        steps,
    })
}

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
    let value = |text: &str| {
        if text.is_empty() {
            FieldValue::Missing
        } else {
            FieldValue::Text(text.into())
        }
    };
    vec![
        (sigma::AUTHOR.into(), value(&authors.join(", "))),
        (sigma::ID.into(), value(&sigma.id)),
    ]
}

/// Returns the length of a name at the start of the text that is not a field of events, if the output may use it.
fn given_name(item: &RuleItem, source: EventSource, text: &str) -> Option<usize> {
    let of_correlation = item
        .correlation
        .iter()
        .flat_map(|_| [correlation::COUNT, correlation::DURATION]);
    let mut names =
        of_correlation.chain(item.sigma.iter().flat_map(|_| [sigma::AUTHOR, sigma::ID]));
    names
        .find(|name| text.starts_with(name))
        .map(str::len)
        .or_else(|| {
            let steps = item.correlation.as_ref()?.steps.len();
            let (_, rest) = split_step(text).filter(|(step, _)| *step < steps)?;
            let (field, length) = longest_prefix(rest)?;
            let is_printable =
                field.id.is_of(source) && !field.field().flags.has(FieldFlags::FILTER_ONLY);
            is_printable.then_some(text.len() - rest.len() + length)
        })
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
            .map(|it| WrittenException {
                name: it.name.clone(),
                tests: it.tests(),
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

fn added_fields(
    item: &RuleItem,
    source: EventSource,
    options: &LoadOptions,
) -> Result<Vec<(Option<Text>, Format)>, RuleError> {
    let fields = additions(item, options).flat_map(|addition| &addition.fields);
    let parsed = fields.map(|field| match field {
        AddedField::Field(name) => Ok((None, parse_format(&format!("%{name}"), source, |_| None)?)),
        AddedField::Formatted { key, format } => {
            Ok((Some(key.clone()), parse_format(format, source, |_| None)?))
        }
    });
    parsed.collect()
}

/// Parses a format that prints missing fields as `<NA>`. Only fields of the event source are allowed.
fn parse_format(
    text: &str,
    source: EventSource,
    given: impl Fn(&str) -> Option<usize>,
) -> Result<Format, RuleError> {
    let output_error = |offset, message, hint| RuleError {
        code: Code::CompileOutput,
        offset,
        macro_name: None,
        message,
        hint,
    };
    let format = Format::parse_with(&format!("*{text}"), given)
        .map_err(|error| output_error(error.offset.saturating_sub(1), error.message, error.hint))?;
    match format.fields().iter().find(|field| !field.id.is_of(source)) {
        None => Ok(format),
        Some(unavailable) => {
            let token = format!("%{unavailable}");
            let message = format!("invalid formatting token {unavailable}");
            Err(output_error(
                text.find(&token).unwrap_or(0),
                message,
                Some(unavailable_field_hint(source)),
            ))
        }
    }
}

/// Fails for a `static.*` field that is not configured, and for `proc.akey`.
fn check_usable(field: &FieldRef, options: &LoadOptions) -> Result<(), RuleError> {
    if field.id == FieldId::ProcAkey {
        let (message, hint) = (
            "proc.akey is only usable in 'by'".to_owned(),
            Some("use proc.key or proc.pkey".to_owned()),
        );
        return Err(RuleError {
            code: Code::CompileCondition,
            offset: 0,
            macro_name: None,
            message,
            hint,
        });
    }
    let is_named = |(name, _): &(Text, Text)| field.argument == Argument::Key(name.clone());
    if field.id != FieldId::Static || options.static_fields.iter().any(is_named) {
        return Ok(());
    }
    let message = FieldError::Unknown(field.to_string()).to_string();
    let hint = Some("add it to static_fields in falco.yaml".to_owned());
    Err(RuleError {
        code: Code::CompileCondition,
        offset: 0,
        macro_name: None,
        message,
        hint,
    })
}

fn condition_error(error: CompileError) -> RuleError {
    let CompileError {
        offset,
        macro_name,
        message,
        hint,
    } = error;
    RuleError {
        code: Code::CompileCondition,
        offset,
        macro_name,
        message,
        hint,
    }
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
            let literals: &[Literal] = match &check.test {
                Test::Compare {
                    right: Right::Literal(literal),
                    ..
                } => std::slice::from_ref(literal),
                Test::Compare {
                    right: Right::List(items),
                    ..
                } if items.len() > COPIED_ITEMS_MAX => &[],
                Test::Compare {
                    right: Right::List(items),
                    ..
                } => items,
                Test::Compare {
                    right: Right::Field(_) | Right::Transformer(_),
                    ..
                }
                | Test::Exists => &[],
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
