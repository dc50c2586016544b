//! The items of a rule file (lists, macros and rules) before compilation, and the `override` key
//! that modifies them.

use std::collections::BTreeSet;
use std::sync::Arc;

use tiercel_alert::Priority;

use super::correlation::CorrelationItem;
use super::decode::{ItemError, decode_scalar};
use super::exception::Exception;
use super::list::Items;
use super::source::{Scalar, SourceText};
use crate::example::Examples;
use crate::rule::BUILTIN_DIRECTORY;
use crate::rule::options::{LoadOptions, is_enabled};
use crate::rule::report::Code;
use tiercel_config::yaml::Node;

/// The event source of a rule that doesn't set `source`.
pub(crate) const DEFAULT_SOURCE: &str = "syscall";

/// An item's position in the load order.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Order {
    /// The position of the first definition, by which items are sorted.
    pub(crate) index: usize,
    /// The position of the latest definition, append or override. The item can only reference items
    /// defined before this point.
    pub(crate) visibility_limit: usize,
}

#[derive(Debug, Clone)]
pub(crate) struct ListItem {
    pub(crate) name: Scalar,
    pub(crate) order: Order,
    pub(crate) items: Arc<Items>,
    pub(crate) used: bool,
}

#[derive(Debug, Clone)]
pub(crate) struct MacroItem {
    pub(crate) name: Scalar,
    pub(crate) order: Order,
    pub(crate) condition: SourceText,
}

#[derive(Debug, Clone)]
pub(crate) struct RuleItem {
    pub(crate) name: Scalar,
    pub(crate) order: Order,
    pub(crate) description: String,
    /// Empty for a correlation.
    pub(crate) condition: SourceText,
    pub(crate) output: SourceText,
    pub(crate) priority: Priority,
    pub(crate) source: String,
    pub(crate) tags: Vec<String>,
    pub(crate) enabled: bool,
    pub(crate) warn_event_types: bool,
    pub(crate) skip_if_unknown_filter: bool,
    pub(crate) exceptions: Vec<Exception>,
    pub(crate) capture: bool,
    pub(crate) capture_duration_ms: u64,
    pub(crate) examples: Examples,
    /// The Falco rules that detect the same activity. See the `overlaps` module.
    pub(crate) overlaps: Vec<String>,
    pub(crate) correlation: Option<CorrelationItem>,
    pub(crate) sigma: Option<SigmaItem>,
}

/// Metadata specific to Sigma rules.
#[derive(Debug, Clone)]
pub(crate) struct SigmaItem {
    pub(crate) id: String,
    /// The Sigma document's authors. For a correlation, this includes the authors of the rules it
    /// references.
    pub(crate) authors: BTreeSet<String>,
    /// The level from the Sigma file, unaffected by priority overrides.
    pub(crate) level: Priority,
    /// Whether an override explicitly enabled or disabled the rule.
    pub(super) has_enabled_override: bool,
}

impl RuleItem {
    /// Returns whether the rule is enabled once the configured overrides are applied.
    pub(crate) fn is_enabled_with(&self, options: &LoadOptions) -> bool {
        is_enabled(
            &options.overrides,
            self.name.value(),
            &self.tags,
            self.enabled,
        )
    }

    pub(crate) fn is_builtin(&self) -> bool {
        self.name.file.name.starts_with(BUILTIN_DIRECTORY)
    }

    /// Applies an `enabled` override. This takes precedence over a Sigma correlation, which
    /// normally disables the rules it references.
    pub(super) fn set_enabled(&mut self, enabled: bool) {
        self.enabled = enabled;
        if let Some(sigma) = &mut self.sigma {
            sigma.has_enabled_override = true;
        }
    }

    /// Returns a rule's condition or a correlation's step conditions, each paired with whether
    /// exceptions apply to it. Exceptions only apply to conditions that can complete a match.
    pub(crate) fn conditions(&self) -> Vec<(&SourceText, bool)> {
        let Some(CorrelationItem {
            steps, is_ordered, ..
        }) = &self.correlation
        else {
            return vec![(&self.condition, true)];
        };
        (1..)
            .zip(steps)
            .map(|(number, step)| (&step.condition, number == steps.len() || !is_ordered))
            .collect()
    }

    /// Returns `condition` with `and not (...)` appended for each exception that has values.
    pub(crate) fn with_exceptions(&self, condition: &SourceText) -> SourceText {
        let mut condition = condition.clone();
        let exceptions: Vec<_> = self
            .exceptions
            .iter()
            .filter(|exception| exception.has_values())
            .collect();
        if !exceptions.is_empty() {
            condition.parenthesize();
            for exception in exceptions {
                exception.append_to(&mut condition);
            }
        }
        condition
    }
}

/// How an override modifies a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation {
    Append,
    Replace,
}

/// The entries under an item's `override` key.
#[derive(Debug)]
pub(crate) struct Overrides(Vec<(String, Operation)>);

impl Overrides {
    /// Decodes an `override` mapping such as `{condition: append}` and validates it against the
    /// item's keys. `item_key` is the key that holds the item's name, such as `rule`.
    pub(crate) fn decode(
        node: &Node,
        item: &Node,
        item_key: &str,
        appendable: &[&str],
        replaceable: &[&str],
    ) -> Result<Self, ItemError> {
        let invalid =
            |node: &Node, message: String| Err(ItemError::new(Code::Validate, node, message));

        let mut overrides = Vec::new();
        for (key, value) in node.entries() {
            let name = decode_scalar(key)?;
            let operation = match decode_scalar(value)? {
                "append" => Operation::Append,
                "replace" => Operation::Replace,
                other => {
                    let message = format!(
                        "Invalid override operation for key '{name}': '{other}'. Allowed values are: append replace"
                    );
                    return invalid(value, message);
                }
            };

            if operation == Operation::Append && !appendable.contains(&name) {
                return invalid(
                    value,
                    format!("Key '{name}' cannot be appended to, use 'replace' instead"),
                );
            }
            if operation == Operation::Replace && !replaceable.contains(&name) {
                return invalid(value, format!("Key '{name}' cannot be replaced"));
            }
            if item.get(name).is_none() {
                let kind = if operation == Operation::Append {
                    "An append"
                } else {
                    "A replace"
                };
                return invalid(
                    value,
                    format!(
                        "{kind} override for '{name}' was specified but '{name}' is not defined"
                    ),
                );
            }

            overrides.push((name.to_owned(), operation));
        }
        let overrides = Self(overrides);

        // Every overridable key in the item needs an entry under `override`.
        for (key, _) in item.entries() {
            let name = decode_scalar(key)?;
            let is_overridable = appendable.contains(&name) || replaceable.contains(&name);
            if name != item_key && is_overridable && overrides.operation_for(name).is_none() {
                return invalid(
                    key,
                    format!(
                        "Unexpected key '{name}': no corresponding entry under 'override' is defined."
                    ),
                );
            }
        }
        Ok(overrides)
    }

    pub(crate) fn operation_for(&self, key: &str) -> Option<Operation> {
        self.0
            .iter()
            .find(|(name, _)| name == key)
            .map(|(_, operation)| *operation)
    }

    /// Returns whether any key is appended to.
    pub(crate) fn appends(&self) -> bool {
        self.0
            .iter()
            .any(|(_, operation)| *operation == Operation::Append)
    }
}
