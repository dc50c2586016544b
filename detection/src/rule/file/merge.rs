//! Merges the definitions, redefinitions, appends and overrides from all files in load order.

use std::sync::Arc;

use rustc_hash::FxHashMap;
use tiercel_panic::{Panicked, plant};

use super::decode::{
    ItemError, decode_bool, decode_list_items, decode_string, optional, required, unknown_keys,
};
use super::item::{ListItem, MacroItem, Order, Overrides, RuleItem};
use super::requirement;
use super::sigma_documents::SigmaDocuments;
use super::source::{File, ItemContext, Scalar, SourceText};
use crate::condition::is_identifier;
use crate::rule::report::{Code, Diagnostic, FileReport, Location};
use crate::rule::{BUILTIN_DIRECTORY, COMMON_MACROS_FILE};
use tiercel_config::yaml::{self, Node, NodeValue};

const LIST_KEYS: [&str; 4] = ["list", "items", "append", "override"];
const MACRO_KEYS: [&str; 4] = ["macro", "condition", "append", "override"];

/// Returns Falco's error message for appending to an undefined item.
pub(crate) fn nothing_to_append_to(kind: &str, key: &str, kind_lowercase: &str) -> String {
    format!(
        "{kind} uses 'append' or 'override.{key}: append' but no {kind_lowercase} by that name already exists"
    )
}

/// The merged items and diagnostics from all files.
#[derive(Debug, Default)]
pub(crate) struct MergedItems {
    pub(crate) reports: Vec<FileReport>,
    /// Diagnostics for items that are valid but suspicious.
    pub(crate) lints: Vec<Diagnostic>,
    pub(crate) lists: Vec<ListItem>,
    pub(crate) macros: Vec<MacroItem>,
    pub(crate) rules: Vec<RuleItem>,
    pub(crate) names: NameIndex,
    /// The index of the file that first defined each Falco-format rule.
    pub(crate) defining_files: FxHashMap<String, usize>,
    pub(crate) sigma: SigmaDocuments,
    /// The most recently loaded `required_engine_version` value.
    pub(crate) engine_version: Option<String>,
    /// The entries of all `required_plugin_versions` items.
    pub(crate) plugin_versions: Vec<serde_json::Value>,
    /// See [`LoadOptions::plugins_missing`](crate::LoadOptions::plugins_missing).
    plugins_missing: bool,
    /// Whether `plugins_missing` is set or the current file requires a plugin that isn't built in.
    /// If so, a rule with an unknown field is skipped with a warning instead of an error.
    pub(crate) file_plugins_missing: bool,
    /// The number of definitions so far, used to assign each item's [`Order`].
    definition_count: usize,
}

/// Maps each name to the item's index in [`MergedItems`].
#[derive(Debug, Default)]
pub(crate) struct NameIndex {
    lists: FxHashMap<String, usize>,
    macros: FxHashMap<String, usize>,
    pub(crate) rules: FxHashMap<String, usize>,
}

impl MergedItems {
    pub(crate) fn new(plugins_missing: bool) -> Self {
        Self {
            plugins_missing,
            ..Self::default()
        }
    }

    /// Adds a file's items and Sigma documents, recording any problems in the file's report.
    pub(crate) fn add_file(&mut self, name: &str, text: &str) {
        plant("rules", &text);

        // An unmet plugin requirement only affects the file that declares it.
        self.file_plugins_missing = self.plugins_missing;
        let file = self.start_report(name, text);

        let documents = match yaml::parse(text) {
            Ok(documents) => documents,
            Err(error) => {
                self.report(
                    &file,
                    error.offset,
                    Code::YamlParse,
                    error.message,
                    None,
                    Vec::new(),
                );
                return;
            }
        };

        for document in &documents {
            match document.sequence() {
                Some(items) => items.iter().for_each(|item| self.add_item(&file, item)),
                None if tiercel_config::sigma::is_document(document) => {
                    self.add_sigma(&file, document)
                }
                None => {
                    let message = "Rules content is not yaml array of objects".to_owned();
                    self.report(
                        &file,
                        document.offset,
                        Code::YamlValidate,
                        message,
                        wrong_file_type_hint(document),
                        Vec::new(),
                    );
                }
            }
        }
    }

    /// Reports an error instead of adding a file's items.
    pub(crate) fn skip_file(&mut self, name: &str, panicked: &Panicked) {
        let file = self.start_report(name, "");
        let message = format!("Failed to load the file: {panicked}");
        let hint =
            "please report this bug; remove rules from the file to find the cause".to_owned();
        self.report(&file, 0, Code::Validate, message, Some(hint), Vec::new());
    }

    fn start_report(&mut self, name: &str, text: &str) -> Arc<File> {
        let file = File::new(name, text, self.reports.len());
        self.reports.push(FileReport {
            name: name.to_owned(),
            ..FileReport::default()
        });
        Arc::new(file)
    }

    /// Adds a diagnostic to its file's report. `enclosing` lists the items that contain the
    /// problem, outermost first.
    pub(crate) fn report(
        &mut self,
        file: &File,
        offset: usize,
        code: Code,
        message: String,
        hint: Option<String>,
        enclosing: Vec<Location>,
    ) {
        let root = Location {
            item_type: "rules content",
            item_name: String::new(),
            position: file.position(0),
        };
        let locations = std::iter::once(root).chain(enclosing).collect();
        let snippet = file.snippet(offset);

        self.push(
            file.index,
            Diagnostic {
                code,
                message,
                locations,
                snippet,
                hint,
                deprecated_field: None,
            },
        );
    }

    /// Records a diagnostic as a lint, an error or a warning, depending on its code.
    pub(crate) fn push(&mut self, file_index: usize, diagnostic: Diagnostic) {
        if diagnostic.code.is_lint() {
            self.lints.push(diagnostic);
            return;
        }
        let report = &mut self.reports[file_index];
        let list = if diagnostic.code.is_error() {
            &mut report.errors
        } else {
            &mut report.warnings
        };
        list.push(diagnostic);
    }

    /// Reports an error or a warning about an item.
    pub(crate) fn report_item_error(&mut self, context: &ItemContext<'_>, error: ItemError) {
        let location = |item_type, item_name, offset| Location {
            item_type,
            item_name,
            position: context.file.position(offset),
        };

        let mut locations = vec![location(context.kind, context.name.clone(), error.offset)];
        if let Some(exception) = error.exception {
            locations.push(location("exception", exception, error.offset));
        }
        self.report(
            context.file,
            error.offset,
            error.code,
            error.message,
            error.hint,
            locations,
        );
    }

    /// Adds one item, inferring its kind from its keys, and reports any errors.
    fn add_item(&mut self, file: &Arc<File>, item: &Node) {
        match &item.value {
            NodeValue::Null => return,
            NodeValue::Mapping(_) => {}
            NodeValue::Scalar(_) | NodeValue::Sequence(_) => {
                let message =
                    "Unexpected element type. Each element should be a yaml associative array."
                        .to_owned();
                let location = Location {
                    item_type: "rules content item",
                    item_name: String::new(),
                    position: file.position(item.offset),
                };
                self.report(
                    file,
                    item.offset,
                    Code::YamlValidate,
                    message,
                    None,
                    vec![location],
                );
                return;
            }
        }

        let new_context = |kind, name_key| ItemContext::new(file, item, kind, name_key);
        let rule_key = ["rule", "correlation"]
            .into_iter()
            .find(|key| item.get(key).is_some());
        let (context, result) = if let Some(version) = item.get("required_engine_version") {
            self.engine_version = version.scalar().map(str::to_owned);
            let result = requirement::check_engine(version);
            (new_context("required_engine_version", None), result)
        } else if let Some(versions) = item.get("required_plugin_versions") {
            let entries = versions.sequence().unwrap_or_default();
            self.plugin_versions
                .extend(entries.iter().map(Node::to_json));
            let result = requirement::check_plugins(versions);
            (new_context("required_plugin_versions", None), result)
        } else if item.get("list").is_some() {
            let context = new_context("list", Some("list"));
            let result = self.add_list(&context);
            (context, result)
        } else if item.get("macro").is_some() {
            let context = new_context("macro", Some("macro"));
            let result = self.add_macro(&context);
            (context, result)
        } else if let Some(key) = rule_key {
            let context = new_context("rule", Some(key));
            let result = self.add_rule(&context, key);
            (context, result)
        } else {
            let error = ItemError::new(Code::UnknownItem, item, "Unknown top level item");
            (new_context("item", None), Err(error))
        };

        if let Err(error) = result {
            // Later rules in this file may use the missing plugin's fields.
            self.file_plugins_missing |= error.code == Code::UnknownPlugin;
            self.report_item_error(&context, error);
        }
    }

    /// Warns about unknown keys and returns whether the item has `append: true`.
    pub(crate) fn check_keys_and_decode_append(
        &mut self,
        context: &ItemContext<'_>,
        known: &[&str],
    ) -> Result<bool, ItemError> {
        for warning in unknown_keys(context.node, known) {
            self.report_item_error(context, warning);
        }

        let append = optional(context.node, "append")
            .map(decode_bool)
            .transpose()?
            .unwrap_or(false);
        if append {
            let key = context.node.get("append").unwrap_or(context.node);
            let message = "'append' key is deprecated. Add an 'append' entry (e.g. 'condition: append') under 'override' instead.";
            self.report_item_error(context, ItemError::new(Code::DeprecatedItem, key, message));
        }
        if append && optional(context.node, "override").is_some() {
            let message = "Keys 'override' and 'append: true' cannot be used together. Add an 'append' entry (e.g. 'condition: append') under 'override' instead.";
            return Err(ItemError::new(Code::Validate, context.node, message));
        }
        Ok(append)
    }

    pub(crate) fn next_order(&mut self) -> Order {
        self.definition_count += 1;
        Order {
            index: self.definition_count,
            visibility_limit: self.definition_count,
        }
    }

    /// Defines, replaces or extends a list.
    fn add_list(&mut self, context: &ItemContext<'_>) -> Result<(), ItemError> {
        let item = context.node;
        let order = self.next_order();
        let has_append_key = self.check_keys_and_decode_append(context, &LIST_KEYS)?;
        let name = decode_string(required(item, "list")?)?.to_owned();

        // An invalid name is only a warning, so the list is still defined.
        if name.contains(['(', ')', '"', '\'', '=', ',']) || name.contains(char::is_whitespace) {
            let message = "List has an invalid name. List names should not contain whitespace, quotes, parentheses, '=' or ','";
            self.report_item_error(
                context,
                ItemError::new(Code::InvalidListName, item, message),
            );
        }

        // `append: true` is the legacy form of `override: {items: append}`.
        let append = override_appends(item, "list", "items")? || has_append_key;
        let items = Arc::new(decode_list_items(required(item, "items")?)?);
        let name_scalar = Scalar::new(context.file, item.get("list").unwrap_or(item));

        if !append && let Some(index) = self.names.lists.get(&name) {
            self.warn_on_name_collision(context, &self.lists[*index].name.clone());
        }

        // A modified list keeps its original position, but can now reference anything defined
        // before the modification.
        match (self.names.lists.get(&name), append) {
            (Some(index), true) => {
                let list = &mut self.lists[*index];
                Arc::make_mut(&mut list.items).append(&items);
                list.order.visibility_limit = order.visibility_limit;
            }
            (Some(index), false) => {
                let list = &mut self.lists[*index];
                let order = Order {
                    index: list.order.index,
                    visibility_limit: order.visibility_limit,
                };
                *list = ListItem {
                    name: name_scalar,
                    order,
                    items,
                    used: false,
                };
            }
            (None, true) => {
                return Err(ItemError::new(
                    Code::Validate,
                    item,
                    nothing_to_append_to("List", "items", "list"),
                ));
            }
            (None, false) => {
                self.names.lists.insert(name, self.lists.len());
                self.lists.push(ListItem {
                    name: name_scalar,
                    order,
                    items,
                    used: false,
                });
            }
        }
        Ok(())
    }

    /// Defines, replaces or extends a macro.
    fn add_macro(&mut self, context: &ItemContext<'_>) -> Result<(), ItemError> {
        let item = context.node;
        let order = self.next_order();
        let has_append_key = self.check_keys_and_decode_append(context, &MACRO_KEYS)?;
        let name = decode_string(required(item, "macro")?)?.to_owned();

        // An invalid name is only a warning, so the macro is still defined.
        if !is_identifier(&name) {
            let message = "Macro has an invalid name. Macro names should match the pattern '[a-zA-Z]+[a-zA-Z0-9_]*'";
            self.report_item_error(
                context,
                ItemError::new(Code::InvalidMacroName, item, message),
            );
        }

        // `append: true` is the legacy form of `override: {condition: append}`.
        let append = override_appends(item, "macro", "condition")? || has_append_key;
        let condition = self.source_text(context, "condition")?;
        let name_scalar = Scalar::new(context.file, item.get("macro").unwrap_or(item));

        if !append && let Some(index) = self.names.macros.get(&name) {
            self.warn_on_name_collision(context, &self.macros[*index].name.clone());
        }

        // A modified macro keeps its original position, but can now reference anything defined
        // before the modification.
        match (self.names.macros.get(&name), append) {
            (Some(index), true) => {
                let existing = &mut self.macros[*index];
                existing.condition.append(&condition);
                existing.order.visibility_limit = order.visibility_limit;
            }
            (Some(index), false) => {
                let existing = &mut self.macros[*index];
                let order = Order {
                    index: existing.order.index,
                    visibility_limit: order.visibility_limit,
                };
                *existing = MacroItem {
                    name: name_scalar,
                    order,
                    condition,
                };
            }
            (None, true) => {
                return Err(ItemError::new(
                    Code::Validate,
                    item,
                    nothing_to_append_to("Macro", "condition", "macro"),
                ));
            }
            (None, false) => {
                self.names.macros.insert(name, self.macros.len());
                self.macros.push(MacroItem {
                    name: name_scalar,
                    order,
                    condition,
                });
            }
        }
        Ok(())
    }

    /// Warns if an item replaces a built-in list or macro without an explicit `override`. The
    /// item's author probably wrote it for Falco and doesn't know that the built-in rules use the
    /// same name.
    fn warn_on_name_collision(&mut self, context: &ItemContext<'_>, existing: &Scalar) {
        let (name, file) = (existing.value(), &existing.file.name);
        let is_builtin = file.starts_with(BUILTIN_DIRECTORY) && !file.ends_with(COMMON_MACROS_FILE);
        // Users are meant to redefine `expected_*`. Redefining `never_true` is harmless because
        // Falco's definition is identical to ours.
        let is_safe_to_replace = name == "never_true" || name.starts_with("expected_");

        if is_builtin && !is_safe_to_replace && context.node.get("override").is_none() {
            let message = format!(
                "'{name}' is already defined in {file}, so this item changes the built-in rules; \
                 rename it, or add 'override' if this is intentional"
            );
            let warning = ItemError::new(Code::ReplacesBuiltin, context.node, message);
            self.report_item_error(context, warning);
        }
    }

    /// Returns the value of a required key, along with its source position.
    pub(crate) fn source_text(
        &self,
        context: &ItemContext<'_>,
        key: &str,
    ) -> Result<SourceText, ItemError> {
        let node = required(context.node, key)?;
        decode_string(node)?;
        Ok(SourceText::new(Scalar::new(context.file, node)))
    }
}

/// Checks the `override` of a list or macro, and returns whether it appends to `value_key`.
fn override_appends(item: &Node, name_key: &str, value_key: &str) -> Result<bool, ItemError> {
    let Some(node) = optional(item, "override") else {
        return Ok(false);
    };
    let overrides = Overrides::decode(node, item, name_key, &[value_key], &[value_key])?;
    Ok(overrides.appends())
}

/// Returns a hint for documents that are commonly mistaken for rule files, such as Helm values.
fn wrong_file_type_hint(document: &Node) -> Option<String> {
    let hint = document.entries().iter().find_map(|(key, _)| match key.scalar()? {
        "customRules" => {
            Some("this looks like a Helm values file; save each entry under 'customRules' as its \
                 own rule file")
        }
        "apiVersion" => Some("this looks like a Kubernetes manifest; save each entry under 'data' as its own rule \
             file"),
        "rules_file" | "rules_files" => Some("this looks like a Falco configuration file; load the rule files it lists instead"),
        "rule" | "macro" | "list" | "correlation" => Some("each item in a rule file must start with '- '"),
        _ => None,
    });
    hint.map(str::to_owned)
}
