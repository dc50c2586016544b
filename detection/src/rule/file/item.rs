//! Lists, macros and rules as defined in the files, after all redefinitions.

use std::collections::BTreeSet;
use std::sync::Arc;

use tiercel_alert::Priority;

use super::correlation::CorrelationItem;
use super::decode::{ItemError, scalar_of};
use super::exception::Exception;
use super::list::Items;
use super::source::{Scalar, SourceText};
use crate::example::Examples;
use crate::rule::BUILTIN_DIRECTORY;
use crate::rule::options::{LoadOptions, is_enabled};
use crate::rule::report::Code;
use tiercel_config::yaml::Node;

/// The default event source of a rule.
pub(crate) const SYSCALL: &str = "syscall";

/// Position of an item among all items.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Order {
    /// Position of the first definition, which determines the order.
    pub(crate) index: usize,
    /// Position of the last definition. The item can refer only to items defined before that.
    pub(crate) visibility: usize,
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
    /// The rules of Falco that report the same thing: see the module `overlaps`.
    pub(crate) overlaps: Vec<String>,
    pub(crate) correlation: Option<CorrelationItem>,
    pub(crate) sigma: Option<SigmaItem>,
}

/// The data that only a rule from a Sigma file has.
#[derive(Debug, Clone)]
pub(crate) struct SigmaItem {
    pub(crate) id: String,
    /// The authors of the document. A correlation also has the authors of its rules.
    pub(crate) authors: BTreeSet<String>,
    /// The level in the Sigma file. An override of the priority does not change it.
    pub(crate) level: Priority,
    /// Whether an override has enabled or disabled the rule.
    pub(super) is_switched: bool,
}

impl RuleItem {
    /// Returns whether the rule is enabled after the overrides of the configuration.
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

    /// Enables or disables the rule for an override. The override wins over a Sigma correlation,
    /// which otherwise disables the rules that it refers to.
    pub(super) fn set_enabled(&mut self, enabled: bool) {
        self.enabled = enabled;
        if let Some(sigma) = &mut self.sigma {
            sigma.is_switched = true;
        }
    }

    /// Returns the condition of a rule, or the conditions of a correlation's steps. Each is paired
    /// with whether the exceptions of the rule apply to it. They apply only to the conditions that
    /// can complete a match.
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

    /// Returns `condition` with `and not (...)` for each exception of the rule.
    pub(crate) fn with_exceptions(&self, condition: &SourceText) -> SourceText {
        let mut condition = condition.clone();
        let exceptions: Vec<_> = self
            .exceptions
            .iter()
            .filter(|exception| exception.has_values())
            .collect();
        if !exceptions.is_empty() {
            condition.parenthesise();
            for exception in exceptions {
                exception.fold_into(&mut condition);
            }
        }
        condition
    }
}

/// The operation of `override` for a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation {
    Append,
    Replace,
}

/// The keys of `override`.
#[derive(Debug)]
pub(crate) struct Overrides(Vec<(String, Operation)>);

impl Overrides {
    /// Decodes `node`, the value of `override` such as `{condition: append}`, and checks it against
    /// the keys of the item. `item_key` is the key with the name of the item, such as `rule`.
    /// `appendable` and `replaceable` are the keys that allow each operation.
    pub(crate) fn decode(
        node: &Node,
        item: &Node,
        item_key: &str,
        appendable: &[&str],
        replaceable: &[&str],
    ) -> Result<Self, ItemError> {
        let wrong =
            |node: &Node, message: String| Err(ItemError::new(Code::Validate, node, message));

        let mut overrides = Vec::new();
        for (key, value) in node.entries() {
            let name = scalar_of(key)?;
            let operation = match scalar_of(value)? {
                "append" => Operation::Append,
                "replace" => Operation::Replace,
                other => {
                    let message = format!(
                        "Invalid override operation for key '{name}': '{other}'. Allowed values are: append replace"
                    );
                    return wrong(value, message);
                }
            };

            if operation == Operation::Append && !appendable.contains(&name) {
                return wrong(
                    value,
                    format!("Key '{name}' cannot be appended to, use 'replace' instead"),
                );
            }
            if operation == Operation::Replace && !replaceable.contains(&name) {
                return wrong(value, format!("Key '{name}' cannot be replaced"));
            }
            if item.get(name).is_none() {
                let kind = if operation == Operation::Append {
                    "An append"
                } else {
                    "A replace"
                };
                return wrong(
                    value,
                    format!(
                        "{kind} override for '{name}' was specified but '{name}' is not defined"
                    ),
                );
            }

            overrides.push((name.to_owned(), operation));
        }
        let overrides = Self(overrides);

        // Each key of the item that can be overridden needs an entry in `override`.
        for (key, _) in item.entries() {
            let name = scalar_of(key)?;
            let is_overridable = appendable.contains(&name) || replaceable.contains(&name);
            if name != item_key && is_overridable && overrides.of(name).is_none() {
                return wrong(
                    key,
                    format!(
                        "Unexpected key '{name}': no corresponding entry under 'override' is defined."
                    ),
                );
            }
        }
        Ok(overrides)
    }

    pub(crate) fn of(&self, key: &str) -> Option<Operation> {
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
