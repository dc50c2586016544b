//! Decodes rule definitions, redefinitions, appends and overrides.

use std::time::Duration;

use tiercel_alert::Priority;

use super::correlation::{self, CorrelationItem, reject_unknown_keys};
use super::decode::{
    ItemError, decode_bool, decode_duration, decode_scalar, decode_sequence, decode_string,
    decode_strings, decode_u64, optional, required, unknown_keys,
};
use super::exception::{self, Exception};
use super::item::{DEFAULT_SOURCE, Operation, Order, Overrides, RuleItem};
use super::merge::{MergedItems, nothing_to_append_to};
use super::source::{ItemContext, Scalar, SourceText};
use crate::event::EventSource;
use crate::example::{Example, Examples, RepeatedEvent};
use crate::rule::report::Code;
use tiercel_config::yaml::Node;

const RULE_KEYS: [&str; 17] = [
    "rule",
    "desc",
    "condition",
    "output",
    "priority",
    "source",
    "enabled",
    "tags",
    "warn_evttypes",
    "skip-if-unknown-filter",
    "capture",
    "capture_duration",
    "exceptions",
    "append",
    "override",
    "examples",
    "overlaps",
];
const RULE_APPENDABLE: [&str; 5] = ["condition", "output", "desc", "tags", "exceptions"];
const RULE_REPLACEABLE: [&str; 11] = [
    "condition",
    "output",
    "desc",
    "priority",
    "capture",
    "capture_duration",
    "tags",
    "exceptions",
    "enabled",
    "warn_evttypes",
    "skip-if-unknown-filter",
];

/// Keys that aren't valid in a correlation.
const RULE_ONLY_KEYS: [&str; 6] = [
    "rule",
    "condition",
    "append",
    "capture",
    "capture_duration",
    "overlaps",
];

/// The maximum `repeat` value in an example.
const REPEAT_MAX: u64 = 10_000;

/// The delay between example events that don't set `after`.
const DEFAULT_DELAY: Duration = Duration::from_millis(1);

impl MergedItems {
    /// Adds a rule or correlation, or modifies an existing one. `kind` is `rule` or `correlation`.
    pub(crate) fn add_rule(
        &mut self,
        context: &ItemContext<'_>,
        kind: &'static str,
    ) -> Result<(), ItemError> {
        let item = context.node;
        let order = self.next_order();

        let mut valid_keys = RULE_KEYS.to_vec();
        let mut replaceable = RULE_REPLACEABLE.to_vec();
        if kind == "correlation" {
            valid_keys.retain(|valid| !RULE_ONLY_KEYS.contains(valid));
            valid_keys.push(kind);
            valid_keys.extend(correlation::KEYS);
            replaceable.extend(correlation::KEYS);
            reject_unknown_keys(item, &valid_keys)?;
        }

        // Unknown keys in a correlation were rejected above. In a rule, they only cause a warning.
        let append = self.check_keys_and_decode_append(context, &valid_keys)?;
        let name = decode_string(required(item, kind)?)?.to_owned();
        let existing_index = self.names.rules.get(&name).copied();

        // The item can change an existing rule in three ways: `override`, `append` or `enabled`.
        if let Some(index) = existing_index
            && (append || item.get("override").is_some())
        {
            reject_inapplicable_keys(&self.rules[index], item, kind, &name)?;
        }
        if let Some(overrides) = optional(item, "override") {
            let overrides =
                Overrides::decode(overrides, item, kind, &RULE_APPENDABLE, &replaceable)?;
            let index =
                existing_index.ok_or_else(|| undefined_rule_error(item, overrides.appends()))?;
            return self.override_rule(context, index, order, &overrides);
        }
        if append {
            let index = existing_index.ok_or_else(|| undefined_rule_error(item, append))?;
            return self.append_rule(context, index, order);
        }
        let has_defining_key = ["condition", "output", "desc", "priority"]
            .iter()
            .any(|key| item.get(key).is_some());
        if !has_defining_key && let Some(enabled) = optional(item, "enabled") {
            return self.toggle_rule(context, existing_index, decode_bool(enabled)?);
        }

        // Anything else is a full definition. A redefinition keeps the original rule's position in
        // the rule order.
        let rule = self
            .define_rule(context, kind, order)
            .map_err(|error| with_override_hint(error, item, existing_index.is_some()))?;
        match existing_index {
            None => {
                self.defining_files.insert(name.clone(), context.file.index);
                self.names.rules.insert(name, self.rules.len());
                self.rules.push(rule);
            }
            Some(index) => {
                self.check_same_source(context, index)?;
                let order = Order {
                    index: self.rules[index].order.index,
                    visibility_limit: order.visibility_limit,
                };
                self.rules[index] = RuleItem { order, ..rule };
            }
        }
        Ok(())
    }

    /// Handles an item that only has `enabled`, the deprecated way to enable or disable a rule.
    fn toggle_rule(
        &mut self,
        context: &ItemContext<'_>,
        existing_index: Option<usize>,
        enabled: bool,
    ) -> Result<(), ItemError> {
        let Some(index) = existing_index else {
            let message = "Rule has 'enabled' key but no rule by that name already exists";
            return Err(ItemError::new(Code::Validate, context.node, message));
        };
        let message = "The standalone 'enabled' key usage is deprecated. The correct approach requires also a 'replace' entry under the 'override' key (i.e. 'enabled: replace').";
        self.report_item_error(
            context,
            ItemError::new(Code::DeprecatedItem, context.node, message),
        );
        self.rules[index].set_enabled(enabled);
        Ok(())
    }

    /// Decodes a complete rule or correlation.
    fn define_rule(
        &mut self,
        context: &ItemContext<'_>,
        kind: &str,
        order: Order,
    ) -> Result<RuleItem, ItemError> {
        let item = context.node;
        let source = decode_source(item)?.unwrap_or(DEFAULT_SOURCE).to_owned();

        // Exception fields depend on the source, so they can't be validated for an unknown source.
        let exceptions = if is_known_source(&source) {
            self.decode_exceptions(context)?
        } else {
            Vec::new()
        };
        let flag_or = |key, default| optional(item, key).map_or(Ok(default), decode_bool);
        let correlation = (kind == "correlation")
            .then(|| CorrelationItem::define(context, &source))
            .transpose()?;

        Ok(RuleItem {
            name: Scalar::new(context.file, item.get(kind).unwrap_or(item)),
            order,
            description: decode_string(required(item, "desc")?)?.to_owned(),
            condition: if correlation.is_some() {
                SourceText::default()
            } else {
                self.source_text(context, "condition")?
            },
            output: self.source_text(context, "output")?,
            priority: decode_priority(required(item, "priority")?)?,
            source,
            tags: optional(item, "tags")
                .map(decode_strings)
                .transpose()?
                .unwrap_or_default(),
            enabled: flag_or("enabled", true)?,
            warn_event_types: flag_or("warn_evttypes", true)?,
            // If the file requires a missing plugin, an unknown field may belong to that plugin.
            // Skip the rule with a warning, as if it had set `skip-if-unknown-filter`.
            skip_if_unknown_filter: flag_or("skip-if-unknown-filter", false)?
                || self.file_plugins_missing,
            exceptions,
            capture: flag_or("capture", false)?,
            capture_duration_ms: optional(item, "capture_duration")
                .map(decode_u64)
                .transpose()?
                .unwrap_or_default(),
            examples: self.decode_examples(context, correlation.is_some()),
            overlaps: optional(item, "overlaps")
                .map(decode_strings)
                .transpose()?
                .unwrap_or_default(),
            correlation,
            sigma: None,
        })
    }

    fn check_same_source(&self, context: &ItemContext<'_>, index: usize) -> Result<(), ItemError> {
        match decode_source(context.node)? {
            Some(source) if source != self.rules[index].source => Err(ItemError::new(
                Code::Validate,
                context.node,
                "Rule has been re-defined with a different source",
            )),
            Some(_) | None => Ok(()),
        }
    }

    /// Handles `append: true`, which applies to `condition` and `exceptions`. Other keys are
    /// ignored.
    fn append_rule(
        &mut self,
        context: &ItemContext<'_>,
        index: usize,
        order: Order,
    ) -> Result<(), ItemError> {
        self.check_same_source(context, index)?;
        let has_appendable_key = ["condition", "exceptions"]
            .iter()
            .any(|key| optional(context.node, key).is_some());
        if !has_appendable_key {
            let message = "Appended rule must have exceptions or condition property";
            return Err(ItemError::new(Code::Validate, context.node, message));
        }

        let mut rule = self.rules[index].clone();
        if optional(context.node, "condition").is_some() {
            let appended = self.source_text(context, "condition")?;
            self.lint_appended(context, &appended);
            rule.condition.append(&appended);
        }
        self.append_exceptions(context, &mut rule)?;

        // The rule keeps its position in the rule order.
        rule.order.visibility_limit = order.visibility_limit;
        self.rules[index] = rule;
        Ok(())
    }

    /// Warns if an appended condition starts with `or`, which bypasses the entire original
    /// condition, including its event type checks.
    fn lint_appended(&mut self, context: &ItemContext<'_>, appended: &SourceText) {
        let first_word = appended.text().split_whitespace().next();
        if !first_word.is_some_and(|word| word.eq_ignore_ascii_case("or")) {
            return;
        }

        let node = context.node.get("condition").unwrap_or(context.node);
        let message = "the appended condition starts with 'or', so the rule can match even when the \
             original condition does not";
        let hint = "replace the condition, or append one of the form 'and (A or B)'";
        let lint = ItemError {
            hint: Some(hint.to_owned()),
            ..ItemError::new(Code::LintAppendOr, node, message)
        };
        self.report_item_error(context, lint);
    }

    /// Applies `override` to the rule at `index`. On error, the rule is left unchanged.
    fn override_rule(
        &mut self,
        context: &ItemContext<'_>,
        index: usize,
        order: Order,
        overrides: &Overrides,
    ) -> Result<(), ItemError> {
        self.check_same_source(context, index)?;
        let item = context.node;
        let mut rule = self.rules[index].clone();

        for (key, text) in [
            ("condition", &mut rule.condition),
            ("output", &mut rule.output),
        ] {
            match overrides.operation_for(key) {
                Some(Operation::Append) => {
                    let appended = self.source_text(context, key)?;
                    if key == "condition" {
                        self.lint_appended(context, &appended);
                    }
                    text.append(&appended);
                }
                Some(Operation::Replace) => *text = self.source_text(context, key)?,
                None => {}
            }
        }

        match overrides.operation_for("desc") {
            Some(Operation::Append) => {
                rule.description = format!(
                    "{} {}",
                    rule.description,
                    decode_string(required(item, "desc")?)?
                )
            }
            Some(Operation::Replace) => {
                rule.description = decode_string(required(item, "desc")?)?.to_owned()
            }
            None => {}
        }
        match overrides.operation_for("tags") {
            Some(Operation::Append) => rule.tags.extend(decode_strings(required(item, "tags")?)?),
            Some(Operation::Replace) => rule.tags = decode_strings(required(item, "tags")?)?,
            None => {}
        }
        match overrides.operation_for("exceptions") {
            Some(Operation::Append) => self.append_exceptions(context, &mut rule)?,
            Some(Operation::Replace) => rule.exceptions = self.decode_exceptions(context)?,
            None => {}
        }

        // The remaining keys, such as `priority` and `enabled`, can only be replaced.
        apply_replace_only_keys(&mut rule, item, overrides)?;

        // A `rule` item can override a correlation too, but only a `correlation` item can replace
        // its steps or time window.
        if let Some(correlation) = &mut rule.correlation
            && item.get("correlation").is_some()
        {
            correlation.replace(context, &rule.source)?;
        }

        // The rule keeps its position in the rule order.
        rule.order.visibility_limit = order.visibility_limit;
        self.rules[index] = rule;
        Ok(())
    }

    fn decode_exceptions(
        &mut self,
        context: &ItemContext<'_>,
    ) -> Result<Vec<Exception>, ItemError> {
        let mut exceptions: Vec<Exception> = Vec::new();
        for node in exception_nodes(context.node)? {
            self.warn_unknown_exception_keys(context, node);
            let exception = exception::decode(context.file, node)
                .map_err(|error| with_exception_name(error, node))?;

            if exceptions
                .iter()
                .any(|existing| existing.name == exception.name)
            {
                let message = format!(
                    "Multiple definitions of exception '{}' in the same rule",
                    exception.name
                );
                self.report_item_error(
                    context,
                    ItemError::new(Code::ExceptionNameNotUnique, node, message),
                );
            }
            exceptions.push(exception);
        }
        Ok(exceptions)
    }

    /// Appends the item's exceptions to a rule. If the rule already has an exception with the same
    /// name, the new values are added to that exception.
    fn append_exceptions(
        &mut self,
        context: &ItemContext<'_>,
        rule: &mut RuleItem,
    ) -> Result<(), ItemError> {
        // Exception fields can't be validated for an unknown source.
        if !is_known_source(&rule.source) {
            return Ok(());
        }
        for node in exception_nodes(context.node)? {
            self.warn_unknown_exception_keys(context, node);
            let add_name = |error| with_exception_name(error, node);
            let name = required(node, "name")
                .and_then(decode_string)
                .map_err(add_name)?;

            match rule
                .exceptions
                .iter_mut()
                .find(|exception| exception.name == name)
            {
                Some(existing) => {
                    if let Some(warning) = exception::append(existing, node).map_err(add_name)? {
                        self.report_item_error(context, warning);
                    }
                }
                None => {
                    // A new exception needs both `fields` and `values`.
                    if node.get("fields").is_none() {
                        let message =
                            "Rule exception must have fields property with a list of fields";
                        return Err(add_name(ItemError::new(Code::Validate, node, message)));
                    }
                    required(node, "values").map_err(add_name)?;
                    rule.exceptions
                        .push(exception::decode(context.file, node).map_err(add_name)?);
                }
            }
        }
        Ok(())
    }

    fn warn_unknown_exception_keys(&mut self, context: &ItemContext<'_>, node: &Node) {
        for warning in exception::unknown_keys(node) {
            self.report_item_error(context, warning);
        }
    }

    /// Decodes a rule's examples. Invalid examples are reported but don't disable the rule.
    fn decode_examples(&mut self, context: &ItemContext<'_>, is_correlation: bool) -> Examples {
        let mut examples = Examples::default();
        let Some(node) = optional(context.node, "examples") else {
            return examples;
        };
        for warning in unknown_keys(node, &["fires", "quiet"]) {
            self.report_item_error(context, warning);
        }

        for (key, list) in [
            ("fires", &mut examples.fires),
            ("quiet", &mut examples.quiet),
        ] {
            let Some(items) = optional(node, key) else {
                continue;
            };
            match decode_example_list(items, is_correlation) {
                Ok(decoded) => *list = decoded,
                Err(error) => self.report_item_error(context, error),
            }
        }
        examples
    }
}

/// Fails if `item` is a `correlation` item that sets a key such as `steps` on a plain rule, or if
/// it sets `condition` on a correlation.
fn reject_inapplicable_keys(
    existing: &RuleItem,
    item: &Node,
    kind: &str,
    name: &str,
) -> Result<(), ItemError> {
    let (forbidden_keys, hint) = match existing.correlation {
        Some(_) => (
            &["condition"][..],
            "this is a correlation; add 'exceptions' or replace its 'steps' instead",
        ),
        None if kind == "correlation" => {
            (&correlation::KEYS[..], "this is a rule, not a correlation")
        }
        None => return Ok(()),
    };

    for forbidden_key in forbidden_keys {
        if let Some(node) = item.get(forbidden_key) {
            return Err(ItemError::invalid(
                node,
                format!("'{name}' has no '{forbidden_key}'"),
                hint,
            ));
        }
    }
    Ok(())
}

/// Returns Falco's error for an append or override that targets an undefined rule.
fn undefined_rule_error(item: &Node, appends: bool) -> ItemError {
    let message = if appends {
        nothing_to_append_to("Rule", "<key>", "rule")
    } else {
        "An 'override.<key>: replace' to a rule was requested but no rule by that name already exists".to_owned()
    };
    ItemError::new(Code::Validate, item, message)
}

/// Adds a hint to `error` if an incomplete rule looks like an attempt to modify an existing rule
/// without `override`.
fn with_override_hint(error: ItemError, item: &Node, rule_exists: bool) -> ItemError {
    let has = |key: &&str| item.get(key).is_some();
    let main_key = if has(&"correlation") {
        "steps"
    } else {
        "condition"
    };
    let required = ["desc", main_key, "output", "priority"];
    let is_complete = required.iter().all(has);
    let looks_like_new_rule = !rule_exists && required.iter().any(has);
    if is_complete || looks_like_new_rule {
        return error;
    }

    // Suggest an `override` entry for each of the item's overridable keys, unless the error already
    // has a hint.
    let entries = RULE_REPLACEABLE
        .into_iter()
        .chain(correlation::KEYS)
        .filter(has)
        .map(|key| {
            if RULE_APPENDABLE.contains(&key) {
                format!("{key}: append")
            } else {
                format!("{key}: replace")
            }
        })
        .collect::<Vec<_>>()
        .join(", ");

    let load_order_hint = if rule_exists {
        ""
    } else {
        ", and load the file that defines it first"
    };
    let hint =
        format!("to change an existing rule, add 'override: {{{entries}}}'{load_order_hint}");
    ItemError {
        hint: error.hint.or((!entries.is_empty()).then_some(hint)),
        ..error
    }
}

fn apply_replace_only_keys(
    rule: &mut RuleItem,
    item: &Node,
    overrides: &Overrides,
) -> Result<(), ItemError> {
    // Returns the new value of a key if `override` lists that key.
    let replacement = |key| {
        overrides
            .operation_for(key)
            .map(|_| required(item, key))
            .transpose()
    };
    if let Some(node) = replacement("priority")? {
        rule.priority = decode_priority(node)?;
    }
    if let Some(node) = replacement("enabled")? {
        rule.set_enabled(decode_bool(node)?);
    }
    if let Some(node) = replacement("capture")? {
        rule.capture = decode_bool(node)?;
    }
    if let Some(node) = replacement("capture_duration")? {
        rule.capture_duration_ms = decode_u64(node)?;
    }
    if let Some(node) = replacement("warn_evttypes")? {
        rule.warn_event_types = decode_bool(node)?;
    }
    if let Some(node) = replacement("skip-if-unknown-filter")? {
        rule.skip_if_unknown_filter = decode_bool(node)?;
    }
    Ok(())
}

fn with_exception_name(error: ItemError, exception: &Node) -> ItemError {
    let name = exception
        .get("name")
        .and_then(Node::scalar)
        .unwrap_or_default()
        .to_owned();
    ItemError {
        exception: Some(name),
        ..error
    }
}

fn exception_nodes(item: &Node) -> Result<&[Node], ItemError> {
    optional(item, "exceptions")
        .map(decode_sequence)
        .transpose()
        .map(Option::unwrap_or_default)
}

fn decode_example_list(node: &Node, is_correlation: bool) -> Result<Vec<Example>, ItemError> {
    decode_sequence(node)?
        .iter()
        .map(|item| decode_example(item, is_correlation))
        .collect()
}

/// Decodes an example: one event for a rule, or a list of events for a correlation.
fn decode_example(node: &Node, is_correlation: bool) -> Result<Example, ItemError> {
    let events = if is_correlation {
        node.sequence().ok_or_else(|| {
            let hint = "for example, [{evt.type: openat, ...}, {after: 2s, evt.type: execve, ...}]";
            ItemError::invalid(node, "a correlation example must be a list of events", hint)
        })?
    } else {
        std::slice::from_ref(node)
    };
    events
        .iter()
        .map(|event| decode_example_event(event, is_correlation))
        .collect::<Result<_, _>>()
        .map(Example)
}

/// Decodes one example event and validates its fields and values.
fn decode_example_event(node: &Node, is_correlation: bool) -> Result<RepeatedEvent, ItemError> {
    let error = |message: String| ItemError::new(Code::YamlValidate, node, message);
    let serde_json::Value::Object(mut fields) = node.to_json() else {
        return Err(error(
            "an example must be a map of field names to values".to_owned(),
        ));
    };

    // In a correlation example, `repeat` and `after` aren't event fields, so remove them from
    // `fields`. They set the number of occurrences and the delay since the previous event.
    let mut take_option =
        |key| optional(node, key).filter(|_| is_correlation && fields.remove(key).is_some());
    let repeat = take_option("repeat").map(decode_u64).transpose()?;
    let after = take_option("after").map_or(Ok(DEFAULT_DELAY), decode_duration)?;
    if repeat.is_some_and(|repeat| !(1..=REPEAT_MAX).contains(&repeat)) {
        return Err(error(format!(
            "'repeat' must be between 1 and {REPEAT_MAX}"
        )));
    }
    let event = RepeatedEvent {
        json: serde_json::Value::Object(fields).to_string(),
        repeat,
        after,
    };

    // Repetitions differ only in the number substituted for `$n`, so it's enough to validate the
    // first and last.
    let first_error = [event.events().next(), event.events().next_back()]
        .into_iter()
        .flatten()
        .find_map(Result::err);
    match first_error {
        Some(cause) => Err(error(cause.to_string())),
        None => Ok(event),
    }
}

fn decode_source(item: &Node) -> Result<Option<&str>, ItemError> {
    Ok(optional(item, "source")
        .map(decode_scalar)
        .transpose()?
        .filter(|source| !source.is_empty()))
}

fn is_known_source(name: &str) -> bool {
    EventSource::from_name(name).is_some()
}

fn decode_priority(node: &Node) -> Result<Priority, ItemError> {
    let text = decode_string(node)?;
    Priority::from_name(text).ok_or_else(|| ItemError {
        hint: Some(
            "expected one of EMERGENCY ALERT CRITICAL ERROR WARNING NOTICE INFO DEBUG".to_owned(),
        ),
        ..ItemError::new(
            Code::YamlValidate,
            node,
            format!("Invalid priority '{text}'"),
        )
    })
}
