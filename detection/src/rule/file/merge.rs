//! Merges the items of all files: definitions, redefinitions, appends and overrides, in order.

use std::sync::Arc;

use rustc_hash::FxHashMap;

use super::decode::{ItemError, items_of, optional, required, text_of, truth_of, unknown_keys};
use super::item::{ListItem, MacroItem, Order, Overrides, RuleItem};
use super::requirement;
use super::sigma_documents::SigmaItems;
use super::source::{File, Scalar, SourceText, Subject};
use crate::condition::is_identifier;
use crate::rule::report::{Code, Diagnostic, FileReport, Location};
use crate::rule::{BUILTIN_DIRECTORY, COMMON_MACROS_FILE};
use tiercel_config::yaml::{self, Node, NodeValue};

const LIST_KEYS: [&str; 4] = ["list", "items", "append", "override"];
const MACRO_KEYS: [&str; 4] = ["macro", "condition", "append", "override"];

/// Returns Falco's error message for an append to a missing item.
pub(crate) fn nothing_to_append_to(kind: &str, key: &str, article: &str) -> String {
    format!(
        "{kind} uses 'append' or 'override.{key}: append' but no {article} by that name already exists"
    )
}

/// The items of all files, with the errors and warnings.
#[derive(Debug, Default)]
pub(crate) struct MergedItems {
    pub(crate) reports: Vec<FileReport>,
    /// Valid items that are probably wrong.
    pub(crate) lints: Vec<Diagnostic>,
    pub(crate) lists: Vec<ListItem>,
    pub(crate) macros: Vec<MacroItem>,
    pub(crate) rules: Vec<RuleItem>,
    pub(crate) names: Names,
    /// For each rule of Falco's format, the index of the file that has defined it first.
    pub(crate) first_files: FxHashMap<String, usize>,
    pub(crate) sigma: SigmaItems,
    /// The last `required_engine_version`.
    pub(crate) engine_version: Option<String>,
    /// The entries of every `required_plugin_versions`.
    pub(crate) plugin_versions: Vec<serde_json::Value>,
    /// See [`LoadOptions::lacks_plugins`](crate::LoadOptions::lacks_plugins).
    lacks_plugins: bool,
    /// Whether `lacks_plugins` is set, or the current file requires a plugin that is not built in.
    pub(crate) file_lacks_plugins: bool,
    /// The number of definitions so far, from which each item gets its [`Order`].
    next: usize,
}

/// Index of each item by name.
#[derive(Debug, Default)]
pub(crate) struct Names {
    lists: FxHashMap<String, usize>,
    macros: FxHashMap<String, usize>,
    pub(crate) rules: FxHashMap<String, usize>,
}

impl MergedItems {
    pub(crate) fn new(lacks_plugins: bool) -> Self {
        Self {
            lacks_plugins,
            ..Self::default()
        }
    }

    /// Adds the items and the Sigma documents of one file. Problems go to the report of the file.
    pub(crate) fn add_file(&mut self, name: &str, text: &str) {
        // While `file_lacks_plugins` is set, a rule with an unknown field is skipped with a warning
        // instead of an error. A file that requires a missing plugin sets the flag only for its own
        // rules, so each file starts again with the value from the load options.
        self.file_lacks_plugins = self.lacks_plugins;
        let file = Arc::new(File::new(name, text, self.reports.len()));
        self.reports.push(FileReport {
            name: name.to_owned(),
            ..FileReport::default()
        });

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
                        wrapper_hint(document),
                        Vec::new(),
                    );
                }
            }
        }
    }

    /// Adds a diagnostic to the report of its file. `inner` are the items that contain the problem,
    /// from the outermost to the innermost.
    pub(crate) fn report(
        &mut self,
        file: &File,
        offset: usize,
        code: Code,
        message: String,
        hint: Option<String>,
        inner: Vec<Location>,
    ) {
        let whole = Location {
            item_type: "rules content",
            item_name: String::new(),
            position: file.position(0),
        };
        let locations = std::iter::once(whole).chain(inner).collect();
        let snippet = file.snippet(offset);

        self.push(
            file.number,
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

    /// Stores a diagnostic as a lint, or as an error or a warning of the file with this index.
    pub(crate) fn push(&mut self, file: usize, diagnostic: Diagnostic) {
        if diagnostic.code.is_lint() {
            self.lints.push(diagnostic);
            return;
        }
        let report = &mut self.reports[file];
        let list = if diagnostic.code.is_error() {
            &mut report.errors
        } else {
            &mut report.warnings
        };
        list.push(diagnostic);
    }

    /// Reports an error or a warning about an item.
    pub(crate) fn report_error(&mut self, subject: &Subject<'_>, error: ItemError) {
        let location = |item_type, item_name, offset| Location {
            item_type,
            item_name,
            position: subject.file.position(offset),
        };

        let mut locations = vec![location(subject.kind, subject.name.clone(), error.offset)];
        if let Some(exception) = error.exception {
            locations.push(location("exception", exception, error.offset));
        }
        self.report(
            subject.file,
            error.offset,
            error.code,
            error.message,
            error.hint,
            locations,
        );
    }

    /// Adds one item of a file, whose kind is recognised by its keys, and reports its errors.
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

        // A subject is the item with the words that messages use for it: its kind, and its name,
        // which is the value of `name_key`.
        let subject = |kind, name_key| Subject::new(file, item, kind, name_key);
        let rule_key = ["rule", "correlation"]
            .into_iter()
            .find(|key| item.get(key).is_some());
        let (subject, result) = if let Some(version) = item.get("required_engine_version") {
            self.engine_version = version.scalar().map(str::to_owned);
            let result = requirement::check_engine(version);
            (subject("required_engine_version", None), result)
        } else if let Some(versions) = item.get("required_plugin_versions") {
            let entries = versions.sequence().unwrap_or_default();
            self.plugin_versions
                .extend(entries.iter().map(Node::to_json));
            let result = requirement::check_plugins(versions);
            (subject("required_plugin_versions", None), result)
        } else if item.get("list").is_some() {
            let subject = subject("list", Some("list"));
            let result = self.add_list(&subject);
            (subject, result)
        } else if item.get("macro").is_some() {
            let subject = subject("macro", Some("macro"));
            let result = self.add_macro(&subject);
            (subject, result)
        } else if let Some(key) = rule_key {
            let subject = subject("rule", Some(key));
            let result = self.add_rule(&subject, key);
            (subject, result)
        } else {
            let error = ItemError::new(Code::UnknownItem, item, "Unknown top level item");
            (subject("item", None), Err(error))
        };

        if let Err(error) = result {
            // After a missing plugin, later rules of this file may use fields that are unknown.
            self.file_lacks_plugins |= error.code == Code::UnknownPlugin;
            self.report_error(&subject, error);
        }
    }

    /// Warns about keys that are not `known`, and returns whether the item has `append: true`.
    pub(crate) fn check_keys_and_append(
        &mut self,
        subject: &Subject<'_>,
        known: &[&str],
    ) -> Result<bool, ItemError> {
        for warning in unknown_keys(subject.node, known) {
            self.report_error(subject, warning);
        }

        let append = optional(subject.node, "append")
            .map(truth_of)
            .transpose()?
            .unwrap_or(false);
        if append {
            let key = subject.node.get("append").unwrap_or(subject.node);
            let message = "'append' key is deprecated. Add an 'append' entry (e.g. 'condition: append') under 'override' instead.";
            self.report_error(subject, ItemError::new(Code::DeprecatedItem, key, message));
        }
        if append && optional(subject.node, "override").is_some() {
            let message = "Keys 'override' and 'append: true' cannot be used together. Add an 'append' entry (e.g. 'condition: append') under 'override' instead.";
            return Err(ItemError::new(Code::Validate, subject.node, message));
        }
        Ok(append)
    }

    pub(crate) fn next_order(&mut self) -> Order {
        self.next += 1;
        Order {
            index: self.next,
            visibility: self.next,
        }
    }

    /// Defines a list, or replaces or extends the existing list of that name.
    fn add_list(&mut self, subject: &Subject<'_>) -> Result<(), ItemError> {
        let item = subject.node;
        let order = self.next_order();
        let has_append_key = self.check_keys_and_append(subject, &LIST_KEYS)?;
        let name = text_of(required(item, "list")?)?.to_owned();

        // An invalid name is only a warning, so the list is still defined.
        if name.contains(['(', ')', '"', '\'', '=', ',']) || name.contains(char::is_whitespace) {
            let message = "List has an invalid name. List names should not contain blanks, quotes, parentheses, '=' or ','";
            self.report_error(
                subject,
                ItemError::new(Code::InvalidListName, item, message),
            );
        }

        // The item appends with `override: {items: append}`, or with the older `append: true`.
        let append = override_appends(item, "list", "items")? || has_append_key;
        let items = Arc::new(items_of(required(item, "items")?)?);
        let located_name = Scalar::new(subject.file, item.get("list").unwrap_or(item));

        if !append && let Some(index) = self.names.lists.get(&name) {
            self.warn_of_name_clash(subject, &self.lists[*index].name.clone());
        }

        // A changed list keeps the position of its first definition (`index`). It can refer to the
        // items that are defined before this change (`visibility`).
        match (self.names.lists.get(&name), append) {
            (Some(index), true) => {
                let list = &mut self.lists[*index];
                Arc::make_mut(&mut list.items).append(&items);
                list.order.visibility = order.visibility;
            }
            (Some(index), false) => {
                let list = &mut self.lists[*index];
                let order = Order {
                    index: list.order.index,
                    visibility: order.visibility,
                };
                *list = ListItem {
                    name: located_name,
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
                    name: located_name,
                    order,
                    items,
                    used: false,
                });
            }
        }
        Ok(())
    }

    /// Defines a macro, or replaces or extends the existing macro of that name.
    fn add_macro(&mut self, subject: &Subject<'_>) -> Result<(), ItemError> {
        let item = subject.node;
        let order = self.next_order();
        let has_append_key = self.check_keys_and_append(subject, &MACRO_KEYS)?;
        let name = text_of(required(item, "macro")?)?.to_owned();

        // An invalid name is only a warning, so the macro is still defined.
        if !is_identifier(&name) {
            let message = "Macro has an invalid name. Macro names should match the pattern '[a-zA-Z]+[a-zA-Z0-9_]*'";
            self.report_error(
                subject,
                ItemError::new(Code::InvalidMacroName, item, message),
            );
        }

        // The item appends with `override: {condition: append}`, or with the older `append: true`.
        let append = override_appends(item, "macro", "condition")? || has_append_key;
        let condition = self.text(subject, "condition")?;
        let located_name = Scalar::new(subject.file, item.get("macro").unwrap_or(item));

        if !append && let Some(index) = self.names.macros.get(&name) {
            self.warn_of_name_clash(subject, &self.macros[*index].name.clone());
        }

        // A changed macro keeps the position of its first definition (`index`). It can refer to the
        // items that are defined before this change (`visibility`).
        match (self.names.macros.get(&name), append) {
            (Some(index), true) => {
                let known = &mut self.macros[*index];
                known.condition.append(&condition);
                known.order.visibility = order.visibility;
            }
            (Some(index), false) => {
                let known = &mut self.macros[*index];
                let order = Order {
                    index: known.order.index,
                    visibility: order.visibility,
                };
                *known = MacroItem {
                    name: located_name,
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
                    name: located_name,
                    order,
                    condition,
                });
            }
        }
        Ok(())
    }

    /// Warns if an item replaces a list or a macro of the built-in rules without saying so. Its author
    /// has probably written it for Falco, and does not know that the name is taken.
    fn warn_of_name_clash(&mut self, subject: &Subject<'_>, existing: &Scalar) {
        let (name, file) = (existing.value(), &existing.file.name);
        let is_builtin = file.starts_with(BUILTIN_DIRECTORY) && !file.ends_with(COMMON_MACROS_FILE);
        // Users are meant to redefine `expected_*`. Redefining `never_true` is
        // harmless, because Falco's rules define that macro as the built-in rules do.
        let is_meant_to_be_replaced = name == "never_true" || name.starts_with("expected_");

        if is_builtin && !is_meant_to_be_replaced && subject.node.get("override").is_none() {
            let message = format!(
                "'{name}' is defined in {file}, so this item changes the built-in rules; rename it, or confirm the change with 'override'"
            );
            let warning = ItemError::new(Code::ReplacesBuiltin, subject.node, message);
            self.report_error(subject, warning);
        }
    }

    /// Returns the text of a required key, with its position in the file.
    pub(crate) fn text(&self, subject: &Subject<'_>, key: &str) -> Result<SourceText, ItemError> {
        let node = required(subject.node, key)?;
        text_of(node)?;
        Ok(SourceText::new(Scalar::new(subject.file, node)))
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

/// Returns a hint if a document is of a kind that people mistake for a rule file, such as the
/// values of a Helm chart.
fn wrapper_hint(document: &Node) -> Option<String> {
    let hint = document.entries().iter().find_map(|(key, _)| match key.scalar()? {
        "customRules" => {
            Some("these are values of a Helm chart; a rule file is the text below a name in 'customRules'")
        }
        "apiVersion" => Some("this is a Kubernetes object; a rule file is the text below a name in its 'data'"),
        "rules_file" | "rules_files" => Some("this is a configuration of Falco; load the files that it names"),
        "rule" | "macro" | "list" | "correlation" => Some("each item of a rule file begins with '- '"),
        _ => None,
    });
    hint.map(str::to_owned)
}
