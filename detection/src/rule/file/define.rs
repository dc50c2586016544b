//! Decodes the rules of a file: definitions, redefinitions, appends and overrides.

use std::time::Duration;

use tiercel_alert::Priority;

use super::correlation::{self, CorrelationItem, reject_unknown_keys};
use super::decode::{
    ItemError, duration_of, number_of, optional, required, scalar_of, sequence_of, text_of,
    texts_of, truth_of, unknown_keys,
};
use super::exception::{self, Exception};
use super::item::{Operation, Order, Overrides, RuleItem, SYSCALL};
use super::merge::{MergedItems, nothing_to_append_to};
use super::source::{Scalar, SourceText, Subject};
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

/// Keys of rules that correlations do not have.
const ONLY_OF_RULES: [&str; 6] = [
    "rule",
    "condition",
    "append",
    "capture",
    "capture_duration",
    "overlaps",
];

/// Limit for `repeat` in an example.
const REPEAT_MAX: u64 = 10_000;

/// The time between the events of an example, unless `after` sets it.
const AFTER: Duration = Duration::from_millis(1);

impl MergedItems {
    /// Adds a rule or a correlation, or changes an existing one. `key` is `rule` or `correlation`.
    pub(crate) fn add_rule(
        &mut self,
        subject: &Subject<'_>,
        key: &'static str,
    ) -> Result<(), ItemError> {
        let item = subject.node;
        let order = self.next_order();

        let mut valid_keys = RULE_KEYS.to_vec();
        let mut replaceable = RULE_REPLACEABLE.to_vec();
        if key == "correlation" {
            valid_keys.retain(|valid| !ONLY_OF_RULES.contains(valid));
            valid_keys.push(key);
            valid_keys.extend(correlation::KEYS);
            replaceable.extend(correlation::KEYS);
            reject_unknown_keys(item, &valid_keys)?;
        }

        // An unknown key is an error in a correlation, but only a warning in a rule. `append` is
        // true if the item has `append: true`.
        let append = self.check_keys_and_append(subject, &valid_keys)?;
        let name = text_of(required(item, key)?)?.to_owned();
        let existing_index = self.names.rules.get(&name).copied();

        // The item can change an existing rule in three ways: `override`, `append` or `enabled`.
        if let Some(index) = existing_index
            && (append || item.get("override").is_some())
        {
            reject_keys_of_other_kind(&self.rules[index], item, key, &name)?;
        }
        if let Some(overrides) = optional(item, "override") {
            let overrides =
                Overrides::decode(overrides, item, key, &RULE_APPENDABLE, &replaceable)?;
            let index =
                existing_index.ok_or_else(|| no_rule_to_change(item, overrides.appends()))?;
            return self.override_rule(subject, index, order, &overrides);
        }
        if append {
            let index = existing_index.ok_or_else(|| no_rule_to_change(item, append))?;
            return self.append_rule(subject, index, order);
        }
        let has_defining_key = ["condition", "output", "desc", "priority"]
            .iter()
            .any(|key| item.get(key).is_some());
        if !has_defining_key && let Some(enabled) = optional(item, "enabled") {
            return self.toggle_rule(subject, existing_index, truth_of(enabled)?);
        }

        // Otherwise the item is a whole definition. A redefinition keeps the place of the old one
        // in the order of rules (`index`). `visibility` is the position of the last definition.
        let rule = self
            .define_rule(subject, key, order)
            .map_err(|error| with_override_hint(error, item, existing_index.is_some()))?;
        match existing_index {
            None => {
                self.first_files.insert(name.clone(), subject.file.number);
                self.names.rules.insert(name, self.rules.len());
                self.rules.push(rule);
            }
            Some(index) => {
                self.check_same_source(subject, index)?;
                let order = Order {
                    index: self.rules[index].order.index,
                    visibility: order.visibility,
                };
                self.rules[index] = RuleItem { order, ..rule };
            }
        }
        Ok(())
    }

    /// Handles an item that only has `enabled`, the deprecated way to enable or disable a rule.
    fn toggle_rule(
        &mut self,
        subject: &Subject<'_>,
        known: Option<usize>,
        enabled: bool,
    ) -> Result<(), ItemError> {
        let Some(index) = known else {
            let message = "Rule has 'enabled' key but no rule by that name already exists";
            return Err(ItemError::new(Code::Validate, subject.node, message));
        };
        let message = "The standalone 'enabled' key usage is deprecated. The correct approach requires also a 'replace' entry under the 'override' key (i.e. 'enabled: replace').";
        self.report_error(
            subject,
            ItemError::new(Code::DeprecatedItem, subject.node, message),
        );
        self.rules[index].set_enabled(enabled);
        Ok(())
    }

    /// Decodes a complete rule or correlation. `key` is `rule` or `correlation`.
    fn define_rule(
        &mut self,
        subject: &Subject<'_>,
        key: &str,
        order: Order,
    ) -> Result<RuleItem, ItemError> {
        let item = subject.node;
        let source = source(item)?.unwrap_or(SYSCALL).to_owned();

        // The fields of exceptions depend on the source, so they cannot be checked if it is
        // unknown.
        let exceptions = if is_known_source(&source) {
            self.exceptions(subject)?
        } else {
            Vec::new()
        };
        let flag_or = |key, default| optional(item, key).map_or(Ok(default), truth_of);
        let correlation = (key == "correlation")
            .then(|| CorrelationItem::define(subject, &source))
            .transpose()?;

        Ok(RuleItem {
            name: Scalar::new(subject.file, item.get(key).unwrap_or(item)),
            order,
            description: text_of(required(item, "desc")?)?.to_owned(),
            condition: if correlation.is_some() {
                SourceText::default()
            } else {
                self.text(subject, "condition")?
            },
            output: self.text(subject, "output")?,
            priority: priority(required(item, "priority")?)?,
            source,
            tags: optional(item, "tags")
                .map(texts_of)
                .transpose()?
                .unwrap_or_default(),
            enabled: flag_or("enabled", true)?,
            warn_event_types: flag_or("warn_evttypes", true)?,
            // If a plugin is missing, an unknown field may belong to it. The rule is then skipped
            // with a warning, as if it had set this key.
            skip_if_unknown_filter: flag_or("skip-if-unknown-filter", false)?
                || self.file_lacks_plugins,
            exceptions,
            capture: flag_or("capture", false)?,
            capture_duration_ms: optional(item, "capture_duration")
                .map(number_of)
                .transpose()?
                .unwrap_or_default(),
            examples: self.examples(subject, correlation.is_some()),
            overlaps: optional(item, "overlaps")
                .map(texts_of)
                .transpose()?
                .unwrap_or_default(),
            correlation,
            sigma: None,
        })
    }

    fn check_same_source(&self, subject: &Subject<'_>, index: usize) -> Result<(), ItemError> {
        match source(subject.node)? {
            Some(source) if source != self.rules[index].source => Err(ItemError::new(
                Code::Validate,
                subject.node,
                "Rule has been re-defined with a different source",
            )),
            Some(_) | None => Ok(()),
        }
    }

    /// Handles `append: true`, which applies to condition and exceptions. Other keys are ignored.
    fn append_rule(
        &mut self,
        subject: &Subject<'_>,
        index: usize,
        order: Order,
    ) -> Result<(), ItemError> {
        self.check_same_source(subject, index)?;
        let adds = ["condition", "exceptions"]
            .iter()
            .any(|key| optional(subject.node, key).is_some());
        if !adds {
            let message = "Appended rule must have exceptions or condition property";
            return Err(ItemError::new(Code::Validate, subject.node, message));
        }

        let mut rule = self.rules[index].clone();
        if optional(subject.node, "condition").is_some() {
            let appended = self.text(subject, "condition")?;
            self.lint_appended(subject, &appended);
            rule.condition.append(&appended);
        }
        self.append_exceptions(subject, &mut rule)?;

        // The rule keeps its place in the order of rules. `visibility` records the position of its
        // last change among all items of the files.
        rule.order.visibility = order.visibility;
        self.rules[index] = rule;
        Ok(())
    }

    /// Warns about an appended `or`: it is an alternative to the whole original condition,
    /// including its event types.
    fn lint_appended(&mut self, subject: &Subject<'_>, appended: &SourceText) {
        let first_word = appended.text().split_whitespace().next();
        if !first_word.is_some_and(|word| word.eq_ignore_ascii_case("or")) {
            return;
        }

        let node = subject.node.get("condition").unwrap_or(subject.node);
        let message = "the appended condition begins with 'or': the rule matches even if the original condition does not";
        let hint = "replace the condition, or append 'and' with the alternatives in parentheses";
        let lint = ItemError {
            hint: Some(hint.to_owned()),
            ..ItemError::new(Code::LintAppendOr, node, message)
        };
        self.report_error(subject, lint);
    }

    /// Applies `override` to the rule with this index. The rule stays unchanged after an error.
    fn override_rule(
        &mut self,
        subject: &Subject<'_>,
        index: usize,
        order: Order,
        overrides: &Overrides,
    ) -> Result<(), ItemError> {
        self.check_same_source(subject, index)?;
        let item = subject.node;
        let mut rule = self.rules[index].clone();

        for (key, text) in [
            ("condition", &mut rule.condition),
            ("output", &mut rule.output),
        ] {
            match overrides.of(key) {
                Some(Operation::Append) => {
                    let appended = self.text(subject, key)?;
                    if key == "condition" {
                        self.lint_appended(subject, &appended);
                    }
                    text.append(&appended);
                }
                Some(Operation::Replace) => *text = self.text(subject, key)?,
                None => {}
            }
        }

        match overrides.of("desc") {
            Some(Operation::Append) => {
                rule.description =
                    format!("{} {}", rule.description, text_of(required(item, "desc")?)?)
            }
            Some(Operation::Replace) => {
                rule.description = text_of(required(item, "desc")?)?.to_owned()
            }
            None => {}
        }
        match overrides.of("tags") {
            Some(Operation::Append) => rule.tags.extend(texts_of(required(item, "tags")?)?),
            Some(Operation::Replace) => rule.tags = texts_of(required(item, "tags")?)?,
            None => {}
        }
        match overrides.of("exceptions") {
            Some(Operation::Append) => self.append_exceptions(subject, &mut rule)?,
            Some(Operation::Replace) => rule.exceptions = self.exceptions(subject)?,
            None => {}
        }

        // The remaining keys, such as `priority` and `enabled`, can only be replaced.
        replace_plain_keys(&mut rule, item, overrides)?;

        // An item with the key `rule` can also change a correlation, but only an item with the key
        // `correlation` can replace its steps or its time.
        if let Some(correlation) = &mut rule.correlation
            && item.get("correlation").is_some()
        {
            correlation.replace(subject, &rule.source)?;
        }

        // The rule keeps its place in the order of rules. `visibility` records the position of its
        // last change among all items of the files.
        rule.order.visibility = order.visibility;
        self.rules[index] = rule;
        Ok(())
    }

    fn exceptions(&mut self, subject: &Subject<'_>) -> Result<Vec<Exception>, ItemError> {
        let mut exceptions: Vec<Exception> = Vec::new();
        for node in exception_nodes(subject.node)? {
            self.warn_exception_keys(subject, node);
            let exception = exception::decode(subject.file, node)
                .map_err(|error| name_exception(error, node))?;

            if exceptions.iter().any(|known| known.name == exception.name) {
                let message = format!(
                    "Multiple definitions of exception '{}' in the same rule",
                    exception.name
                );
                self.report_error(
                    subject,
                    ItemError::new(Code::ExceptionNameNotUnique, node, message),
                );
            }
            exceptions.push(exception);
        }
        Ok(exceptions)
    }

    /// Adds the exceptions of the item to a rule. If the rule already has an exception with the
    /// same name, that exception gets the values.
    fn append_exceptions(
        &mut self,
        subject: &Subject<'_>,
        rule: &mut RuleItem,
    ) -> Result<(), ItemError> {
        // The fields of exceptions cannot be checked for an unknown source.
        if !is_known_source(&rule.source) {
            return Ok(());
        }
        for node in exception_nodes(subject.node)? {
            self.warn_exception_keys(subject, node);
            let in_exception = |error| name_exception(error, node);
            let name = required(node, "name")
                .and_then(text_of)
                .map_err(in_exception)?;

            match rule
                .exceptions
                .iter_mut()
                .find(|exception| exception.name == name)
            {
                Some(known) => {
                    if let Some(warning) = exception::append(known, node).map_err(in_exception)? {
                        self.report_error(subject, warning);
                    }
                }
                None => {
                    // A new exception needs both `fields` and `values`.
                    if node.get("fields").is_none() {
                        let message =
                            "Rule exception must have fields property with a list of fields";
                        return Err(in_exception(ItemError::new(Code::Validate, node, message)));
                    }
                    required(node, "values").map_err(in_exception)?;
                    rule.exceptions
                        .push(exception::decode(subject.file, node).map_err(in_exception)?);
                }
            }
        }
        Ok(())
    }

    fn warn_exception_keys(&mut self, subject: &Subject<'_>, node: &Node) {
        for warning in exception::unknown_keys(node) {
            self.report_error(subject, warning);
        }
    }

    /// Decodes the examples of a rule. Errors in them are reported, but do not disable the rule.
    fn examples(&mut self, subject: &Subject<'_>, is_correlation: bool) -> Examples {
        let mut examples = Examples::default();
        let Some(node) = optional(subject.node, "examples") else {
            return examples;
        };
        for warning in unknown_keys(node, &["fires", "quiet"]) {
            self.report_error(subject, warning);
        }

        for (key, list) in [
            ("fires", &mut examples.fires),
            ("quiet", &mut examples.quiet),
        ] {
            let Some(items) = optional(node, key) else {
                continue;
            };
            match example_list(items, is_correlation) {
                Ok(decoded) => *list = decoded,
                Err(error) => self.report_error(subject, error),
            }
        }
        examples
    }
}

/// Fails if an item that changes `existing` uses keys of the wrong kind. A plain rule has no keys
/// such as `steps`, and a correlation has no `condition`. `key` is `rule` or `correlation`, as
/// written in the item.
fn reject_keys_of_other_kind(
    existing: &RuleItem,
    item: &Node,
    key: &str,
    name: &str,
) -> Result<(), ItemError> {
    let (forbidden_keys, hint) = match existing.correlation {
        Some(_) => (
            &["condition"][..],
            "it is a correlation: add 'exceptions', or replace its 'steps'",
        ),
        None if key == "correlation" => (&correlation::KEYS[..], "it is a rule"),
        None => return Ok(()),
    };

    for misfit in forbidden_keys {
        if let Some(node) = item.get(misfit) {
            return Err(ItemError::invalid(
                node,
                format!("'{name}' has no '{misfit}'"),
                hint,
            ));
        }
    }
    Ok(())
}

/// Returns Falco's error for an item that appends to, or replaces keys of, an unknown rule.
fn no_rule_to_change(item: &Node, appends: bool) -> ItemError {
    let message = if appends {
        nothing_to_append_to("Rule", "<key>", "rule")
    } else {
        "An 'override.<key>: replace' to a rule was requested but no rule by that name already exists".to_owned()
    };
    ItemError::new(Code::Validate, item, message)
}

/// Adds a hint to the error of an incomplete rule that is probably meant to change an existing one,
/// but lacks `override`. `rule_exists` says whether a rule of that name has been defined.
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

    // Suggest an entry of `override` for each key that the item has. A hint that the error already
    // has is kept.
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

/// Replaces the keys that do not support `append`.
fn replace_plain_keys(
    rule: &mut RuleItem,
    item: &Node,
    overrides: &Overrides,
) -> Result<(), ItemError> {
    // Returns the new value of a key if `override` lists that key.
    let replaced = |key| overrides.of(key).map(|_| required(item, key)).transpose();
    if let Some(node) = replaced("priority")? {
        rule.priority = priority(node)?;
    }
    if let Some(node) = replaced("enabled")? {
        rule.set_enabled(truth_of(node)?);
    }
    if let Some(node) = replaced("capture")? {
        rule.capture = truth_of(node)?;
    }
    if let Some(node) = replaced("capture_duration")? {
        rule.capture_duration_ms = number_of(node)?;
    }
    if let Some(node) = replaced("warn_evttypes")? {
        rule.warn_event_types = truth_of(node)?;
    }
    if let Some(node) = replaced("skip-if-unknown-filter")? {
        rule.skip_if_unknown_filter = truth_of(node)?;
    }
    Ok(())
}

/// Adds the name of the exception that contains the error.
fn name_exception(error: ItemError, exception: &Node) -> ItemError {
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
        .map(sequence_of)
        .transpose()
        .map(Option::unwrap_or_default)
}

fn example_list(node: &Node, is_correlation: bool) -> Result<Vec<Example>, ItemError> {
    sequence_of(node)?
        .iter()
        .map(|item| example(item, is_correlation))
        .collect()
}

/// Decodes an example: one event for a rule, or a list of events for a correlation.
fn example(node: &Node, is_correlation: bool) -> Result<Example, ItemError> {
    let events = if is_correlation {
        node.sequence().ok_or_else(|| {
            let hint = "write [{evt.type: openat, ...}, {after: 2s, evt.type: execve, ...}]";
            ItemError::invalid(
                node,
                "an example of a correlation must be a list of events",
                hint,
            )
        })?
    } else {
        std::slice::from_ref(node)
    };
    events
        .iter()
        .map(|event| example_event(event, is_correlation))
        .collect::<Result<_, _>>()
        .map(Example)
}

/// Decodes one event of an example, and checks that its fields and values are valid.
fn example_event(node: &Node, is_correlation: bool) -> Result<RepeatedEvent, ItemError> {
    let error = |message: String| ItemError::new(Code::YamlValidate, node, message);
    let serde_json::Value::Object(mut fields) = node.to_json() else {
        return Err(error(
            "an example must be a map of fields and values".to_owned(),
        ));
    };

    // In an example of a correlation, `repeat` and `after` are not fields of the event. They say
    // how often the event occurs, and how long after the previous one, and are removed from
    // `fields`.
    let mut take_option =
        |key| optional(node, key).filter(|_| is_correlation && fields.remove(key).is_some());
    let repeat = take_option("repeat").map(number_of).transpose()?;
    let after = take_option("after").map_or(Ok(AFTER), duration_of)?;
    if repeat.is_some_and(|repeat| !(1..=REPEAT_MAX).contains(&repeat)) {
        return Err(error(format!("'repeat' must be 1 to {REPEAT_MAX}")));
    }
    let event = RepeatedEvent {
        json: serde_json::Value::Object(fields).to_string(),
        repeat,
        after,
    };

    // Repetitions differ only in their number, which replaces `$n` in the values. So only the first
    // and the last one are checked.
    let invalid = [event.events().next(), event.events().next_back()]
        .into_iter()
        .flatten()
        .find_map(Result::err);
    match invalid {
        Some(cause) => Err(error(cause.to_string())),
        None => Ok(event),
    }
}

fn source(item: &Node) -> Result<Option<&str>, ItemError> {
    Ok(optional(item, "source")
        .map(scalar_of)
        .transpose()?
        .filter(|source| !source.is_empty()))
}

fn is_known_source(name: &str) -> bool {
    EventSource::from_name(name).is_some()
}

fn priority(node: &Node) -> Result<Priority, ItemError> {
    let text = text_of(node)?;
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
