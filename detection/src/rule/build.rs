//! Builds rules from items: substitutes lists, expands macros, and compiles conditions and outputs.

use std::collections::BTreeSet;
use std::sync::Arc;

use rustc_hash::{FxHashMap, FxHashSet};
use tiercel_alert::Text;

use super::availability::MacroPosition;
use super::describe::{Definitions, WrittenException, WrittenList, WrittenMacro, WrittenRule};
use super::file::item::RuleItem;
use super::file::list::Items;
use super::file::merge::MergedItems;
use super::file::source::{File, Scalar, SourceText};
use super::options::{AddedField, Addition, is_enabled};
use super::report::{Code, Diagnostic, Location};
use super::resolve::MacroState;
use super::{LoadOptions, Rule};
use crate::condition::ast::{Expression, Literal, Right, Test};
use crate::condition::{
    COPIED_ITEMS_MAX, CompileError, DEPTH_MAX, Plan, compile, host_names, lint_warnings, parse,
    reject_unavailable_fields, required_kinds, unavailable_field_hint,
};
use crate::event::EventSource;
use crate::field::{Argument, FieldError, FieldFlags, FieldId, FieldRef};
use crate::output::Format;

/// Number of event types above which a condition is expensive. Same limit as in Falco.
const EVENT_KINDS_MAX: usize = 100;

/// Longer conditions contain a threat feed, and are not parsed again for the lints.
const LINTED_BYTES_MAX: usize = 1 << 20;

/// Added to the output of every rule, so that an alert always identifies its container and pod.
const SUGGESTED_OUTPUT: &str = " container_id=%container.id container_name=%container.name \
     container_image_repository=%container.image.repository container_image_tag=%container.image.tag \
     k8s_pod_name=%k8s.pod.name k8s_ns_name=%k8s.ns.name";

/// Parts of error messages for names that a newer engine version may know.
const UNKNOWN_MARKS: [&str; 4] =
    ["nonexistent field", "invalid formatting token", "unknown event type", "unknown filter:"];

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
            item.enabled = is_enabled(&options.switches, item.name.value(), &item.tags, item.enabled);
        }
        let wanted = items.into_iter().filter(|item| item.priority.number() <= options.minimum_priority.number());
        let rules = wanted.filter_map(|item| self.rule(item, options)).collect();
        self.resolve_rest();
        self.warn_unused();
        rules
    }

    /// Returns the macros and lists, for `describe`.
    pub(crate) fn definitions(&self) -> Definitions {
        let macros = self.merged.macros.iter().zip(&self.written_macros).map(|(item, condition)| {
            let resolved = match self.macros.get(item.name.value()) {
                Some(MacroState::Resolved(body, _)) => Some(body.clone()),
                Some(MacroState::Parsed(_) | MacroState::Resolving | MacroState::Broken) | None => None,
            };
            WrittenMacro { name: item.name.value().to_owned(), condition: condition.clone(), resolved }
        });
        let lists = self.merged.lists.iter().zip(&self.lists).map(|(item, (name, resolved))| WrittenList {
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

    pub(crate) fn report_macro(&mut self, index: usize, text: &SourceText, code: Code, offset: usize, message: String) {
        let name = self.merged.macros[index].name.clone();
        self.report("macro", &name, text, code, offset, message, None);
    }

    #[expect(clippy::too_many_arguments, reason = "each is a part of one diagnostic")]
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
            Location { item_type: kind, item_name: name.value().to_owned(), position: name.position() },
            Location { item_type: "condition expression", item_name: String::new(), position: file.position(place) },
        ];
        self.merged.report(&file, place, code, message, hint, locations);
    }

    fn rule(&mut self, item: RuleItem, options: &LoadOptions) -> Option<Rule> {
        let known = EventSource::from_name(&item.source).filter(|source| options.sources.contains(source));
        let Some(source) = known else {
            let message = format!("Unknown source {}, skipping", item.source);
            self.report("rule", &item.name, &item.condition, Code::UnknownSource, 0, message, None);
            return None;
        };
        let mut condition = item.condition.clone();
        let exceptions: Vec<_> = item.exceptions.iter().filter(|exception| exception.has_values()).collect();
        if !exceptions.is_empty() {
            condition.parenthesise();
            exceptions.iter().for_each(|exception| exception.fold_into(&mut condition));
        }
        let condition = self.substitute_lists(condition);
        match self.compile_rule(&item, source, &condition, options) {
            Ok(rule) => {
                if self.lints && rule.enabled && condition.text().len() <= LINTED_BYTES_MAX {
                    self.lint(&item);
                }
                Some(rule)
            }
            Err(error) => {
                self.report_rule_error(&item, &condition, error);
                None
            }
        }
    }

    fn compile_rule(
        &mut self,
        item: &RuleItem,
        source: EventSource,
        condition: &SourceText,
        options: &LoadOptions,
    ) -> Result<Rule, RuleError> {
        let expression = parse(condition.text(), DEPTH_MAX).map_err(|error| RuleError {
            code: Code::CompileCondition,
            offset: error.offset,
            macro_name: None,
            message: error.message,
            hint: None,
        })?;
        for warning in lint_warnings(&expression) {
            let code = Code::of(warning.kind);
            self.report("rule", &item.name, condition, code, warning.offset, warning.message, None);
        }
        let expression = self.resolve(expression, usize::MAX).map_err(|error| {
            let (code, offset, message, hint) = self.explain(&error);
            RuleError { code, offset, macro_name: None, message, hint }
        })?;
        reject_unavailable_fields(&expression, source).map_err(condition_error)?;
        let kinds = required_kinds(&expression).map_err(condition_error)?.intersection(source.kinds());
        let root = compile(&expression, &mut self.plan).map_err(condition_error)?;
        let (output, format) = self.output(item, source, options)?;
        let added = added_fields(item, source, options)?;
        if kinds.len() > EVENT_KINDS_MAX && item.warn_event_types {
            let message =
                "Rule matches too many evt.type values. This has a significant performance penalty.".to_owned();
            self.report("rule", &item.name, condition, Code::NoEventType, 0, message, None);
        }
        if item.enabled {
            self.warn_unavailable(item, condition, &expression, &format, options);
        }
        if item.enabled && source == EventSource::Syscall {
            collect_paths(&expression, &mut self.literal_paths);
            self.host_names.extend(host_names(&expression).into_iter().map(Text::from));
        }
        let mut used = Vec::new();
        self.plan.visit_fields(root, &mut |field| used.push(field.clone()));
        let reads_name = used.iter().any(depends_on_name);
        used.extend(added.iter().map(|(_, format)| format).chain([&format]).flat_map(Format::fields));
        used.iter().try_for_each(|field| check_static(field, options))?;
        let fields = used.iter().map(|field| field.id).collect();
        let mut tags: Vec<Text> = item.tags.iter().map(|tag| tag.as_str().into()).collect();
        tags.sort();
        tags.dedup();
        Ok(Rule {
            name: item.name.value().into(),
            description: item.description.clone(),
            condition: expression.to_string(),
            output,
            priority: item.priority,
            source: item.source.as_str().into(),
            tags: tags.into(),
            enabled: item.enabled,
            kinds,
            examples: item.examples.clone(),
            position: item.name.position(),
            root,
            reads_name,
            fields,
            format,
            added,
            written: written(item),
        })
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
            let message = "%container.info is deprecated and no longer useful, and will be dropped".to_owned();
            self.report_output(item, Code::DeprecatedItem, message, None, None);
        }
        if options.append_output && source == EventSource::Syscall {
            text.push_str(SUGGESTED_OUTPUT);
        }
        for addition in additions(item, options).filter(|addition| !addition.text.is_empty()) {
            text.push(' ');
            text.push_str(&addition.text);
        }
        let format = parse_format(&text, source)?;
        for field in format.fields().iter().filter(|field| field.field().flags.has(FieldFlags::DEPRECATED)) {
            let name = field.field().name;
            let message = format!("usage of deprecated field '{name}' has been detected in the rule output");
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

    #[expect(clippy::too_many_arguments, reason = "each is a part of one diagnostic")]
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
        let location = |item_type, item_name, position| Location { item_type, item_name, position };
        let locations = vec![
            location("rules content", String::new(), file.position(0)),
            location("rule", item.name.value().to_owned(), item.name.position()),
            location("output", String::new(), file.position(place)),
        ];
        let snippet = file.snippet(place);
        self.merged.push(file.number, Diagnostic { code, message, locations, snippet, hint, deprecated_field });
    }

    fn report_rule_error(&mut self, item: &RuleItem, condition: &SourceText, error: RuleError) {
        let unknown = UNKNOWN_MARKS.iter().any(|mark| error.message.contains(mark));
        let code = if unknown && item.skip_if_unknown_filter { Code::UnknownFilter } else { error.code };
        if error.code == Code::CompileOutput {
            let (file, place) = item.output.place(error.offset);
            self.push_output(item, &file, place, code, error.message, error.hint, None);
            return;
        }
        let body = error.macro_name.as_ref().and_then(|name| {
            self.merged.macros.iter().find(|item| item.name.value() == &**name).map(|item| item.condition.clone())
        });
        let text = body.as_ref().unwrap_or(condition);
        self.report("rule", &item.name, text, code, error.offset, error.message, error.hint);
    }

    fn warn_unused(&mut self) {
        let macros = self.merged.macros.iter().filter(|item| !self.used_macros.contains(item.name.value()));
        let macros = macros.map(|item| (Code::UnusedMacro, "macro", item.name.clone()));
        let lists = self.merged.lists.iter().filter(|list| !list.used);
        let lists = lists.map(|list| (Code::UnusedList, "list", list.name.clone()));
        for (code, kind, name) in macros.chain(lists).collect::<Vec<_>>() {
            let title = if kind == "macro" { "Macro" } else { "List" };
            let message = format!("{title} not referred to by any other rule/macro/list");
            let position = name.position();
            let location = Location { item_type: kind, item_name: name.value().to_owned(), position: position.clone() };
            self.merged.report(&name.file, position.offset, code, message, None, vec![location]);
        }
    }
}

fn written(item: &RuleItem) -> WrittenRule {
    let exceptions = item.exceptions.iter();
    WrittenRule {
        condition: item.condition.text().to_owned(),
        output: item.output.text().to_owned(),
        capture: item.capture,
        capture_duration_ms: item.capture_duration_ms,
        exceptions: exceptions.map(|it| WrittenException { name: it.name.clone(), tests: it.tests() }).collect(),
    }
}

fn additions<'a>(item: &'a RuleItem, options: &'a LoadOptions) -> impl Iterator<Item = &'a Addition> {
    options.additions.iter().filter(|addition| addition.applies_to(item.name.value(), &item.source, &item.tags))
}

fn added_fields(
    item: &RuleItem,
    source: EventSource,
    options: &LoadOptions,
) -> Result<Vec<(Option<Text>, Format)>, RuleError> {
    let fields = additions(item, options).flat_map(|addition| &addition.fields);
    let parsed = fields.map(|field| match field {
        AddedField::Field(name) => Ok((None, parse_format(&format!("%{name}"), source)?)),
        AddedField::Formatted { key, format } => Ok((Some(key.clone()), parse_format(format, source)?)),
    });
    parsed.collect()
}

/// Parses a format that prints missing fields as `<NA>`. Only fields of the event source are allowed.
fn parse_format(text: &str, source: EventSource) -> Result<Format, RuleError> {
    let output_error =
        |offset, message, hint| RuleError { code: Code::CompileOutput, offset, macro_name: None, message, hint };
    let format = Format::parse(&format!("*{text}"))
        .map_err(|error| output_error(error.offset.saturating_sub(1), error.message, error.hint))?;
    match format.fields().iter().find(|field| !field.id.is_of(source)) {
        None => Ok(format),
        Some(unavailable) => {
            let token = format!("%{unavailable}");
            let message = format!("invalid formatting token {unavailable}");
            Err(output_error(text.find(&token).unwrap_or(0), message, Some(unavailable_field_hint(source))))
        }
    }
}

/// Fails for a `static.*` field that is not configured.
fn check_static(field: &FieldRef, options: &LoadOptions) -> Result<(), RuleError> {
    let is_named = |(name, _): &(Text, Text)| field.argument == Argument::Key(name.clone());
    if field.id != FieldId::Static || options.static_fields.iter().any(is_named) {
        return Ok(());
    }
    let message = FieldError::Unknown(field.to_string()).to_string();
    let hint = Some("add it to static_fields in falco.yaml".to_owned());
    Err(RuleError { code: Code::CompileCondition, offset: 0, macro_name: None, message, hint })
}

fn condition_error(error: CompileError) -> RuleError {
    let CompileError { offset, macro_name, message, hint } = error;
    RuleError { code: Code::CompileCondition, offset, macro_name, message, hint }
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
        Expression::And(parts) | Expression::Or(parts) => parts.iter().for_each(|part| collect_paths(part, paths)),
        Expression::Not(part) => collect_paths(part, paths),
        Expression::Expanded(_, body) => collect_paths(body, paths),
        Expression::Macro(..) => {}
        Expression::Check(check) => {
            let literals: &[Literal] = match &check.test {
                Test::Compare { right: Right::Literal(literal), .. } => std::slice::from_ref(literal),
                Test::Compare { right: Right::List(items), .. } if items.len() > COPIED_ITEMS_MAX => &[],
                Test::Compare { right: Right::List(items), .. } => items,
                Test::Compare { right: Right::Field(_) | Right::Transformer(_), .. } | Test::Exists => &[],
            };
            paths.extend(literals.iter().map(Literal::text).filter(|text| text.starts_with('/')).map(Text::from));
        }
    }
}
