//! Deserializes a configuration file, collecting all errors instead of stopping at the first.
//!
//! Values are addressed by their full key, such as `tls.cert_file` or `members[0].name`. The root's
//! key is the empty string.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::marker::PhantomData;
use std::ops::{Bound, Range, RangeBounds};

use parking_lot::Mutex;
use schemars::{JsonSchema, SchemaGenerator};
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_saphyr::DuplicateKeyPolicy;

use crate::environment;
use crate::error::{ConfigError, ConfigErrors, ConfigWarning, Location};
use crate::key_hashes::KeyHashes;
use crate::reader::{Child, Located, ReadError, Reader, children, join_key, scalar_or_empty};
use crate::yaml::{self, Node, NodeValue};

/// A subtree of a document that hasn't been deserialized yet.
pub type Section = Located<IgnoredAny>;

/// A subset of a document's top-level keys, with their values.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Part {
    /// The source text, including comments. Falls back to `values` if the source text alone doesn't
    /// produce the same values. Always an unindented block mapping, so keys can be added as lines.
    pub text: String,
    /// The keys and values as `key: JSON` lines, without the original formatting and comments.
    pub values: String,
    /// A hash of each key's value.
    pub key_hashes: KeyHashes,
}

/// A configuration file with its environment overrides and accumulated errors.
#[derive(Debug)]
pub struct Document {
    file: String,
    text: String,
    root: Node,
    /// The keys set by environment variables, as `(key, variable name)` pairs.
    variables: Vec<(String, String)>,
    /// The keys to hide during deserialization, usually because they already have an error. Their
    /// values are treated as empty, and additional errors for these keys and their descendants are
    /// suppressed.
    hidden_keys: BTreeSet<String>,
    forbidden_keys: Vec<String>,
    errors: Vec<ConfigError>,
    warnings: Vec<ConfigError>,
}

impl Document {
    /// Parses a file's contents, then applies each environment variable that starts with `prefix`
    /// as an override. For example, `PREFIX__OUTPUTS__STDOUT={enabled: true}` replaces
    /// `outputs.stdout`. Empty variables are ignored.
    pub fn parse(
        file: &str,
        text: &str,
        prefix: &str,
        variables: impl IntoIterator<Item = (String, String)>,
    ) -> Self {
        let mut document = Self {
            file: file.to_owned(),
            text: text.to_owned(),
            root: Node::synthetic(NodeValue::Null),
            variables: Vec::new(),
            hidden_keys: BTreeSet::new(),
            forbidden_keys: Vec::new(),
            errors: Vec::new(),
            warnings: Vec::new(),
        };

        match yaml::parse_with(text, DuplicateKeyPolicy::PassThrough) {
            Ok(mut documents) => {
                if let Some(second) = documents.get(1) {
                    document.syntax_error(
                        second.offset,
                        "expected one YAML document; remove the `---` before this line",
                    );
                }
                if !documents.is_empty() {
                    document.root = documents.swap_remove(0);
                }
            }
            Err(error) => document.syntax_error(error.offset, error.reason()),
        }

        // Sort so that a key's override is applied after any override of its enclosing section.
        let mut variables: Vec<_> = variables
            .into_iter()
            .filter(|(_, value)| !value.is_empty())
            .collect();
        variables.sort();
        for (variable, value) in variables {
            if let Some(path) = variable.strip_prefix(prefix).map(str::to_ascii_lowercase) {
                document.apply_override(&path.split("__").collect::<Vec<_>>(), variable, &value);
            }
        }

        document
    }

    /// Reports invalid YAML and suppresses all later errors, because the file can't be interpreted.
    fn syntax_error(&mut self, offset: usize, message: &str) {
        let location = Location::File {
            start: offset,
            end: offset,
        };
        self.errors.push(ConfigError {
            location,
            message: message.to_owned(),
            help: None,
        });
        self.hidden_keys.insert(String::new());
    }

    /// Overrides the value at `path` with an environment variable.
    fn apply_override(&mut self, path: &[&str], variable: String, value: &str) {
        match environment::parse(value) {
            Ok(value) => {
                environment::replace(&mut self.root, path, value);
                self.variables.push((path.join("."), variable));
            }
            Err(error) => self.errors.push(ConfigError {
                location: Location::Variable(variable),
                message: error.reason().to_owned(),
                help: None,
            }),
        }
    }

    /// Returns the name of the file.
    pub fn file(&self) -> &str {
        &self.file
    }

    /// Returns the section for the entire document.
    pub fn root(&self) -> Section {
        Located {
            value: IgnoredAny,
            key: String::new(),
        }
    }

    /// Deserializes a section and reports all of its errors. Invalid and missing values are
    /// replaced with empty placeholders. Returns `None` if `T` rejects a placeholder.
    pub fn read<T: DeserializeOwned>(&mut self, section: &Section) -> Option<T> {
        // Serde stops at the first error, so hide the offending key and retry.
        loop {
            let mut error = match self.read_once(section) {
                Ok(value) => return Some(value),
                Err(error) => error,
            };

            let key = error.key.clone()?;
            let key = self
                .find_invalid_flattened_key::<T>(section, &key, &error.message)
                .unwrap_or(key);
            error.key = Some(key.clone());
            self.add_error(error);

            // Give up if the same key fails twice. This happens when a type with `flatten` is
            // missing a key: serde doesn't list that type's fields, so the reader can't supply an
            // empty value.
            if !self.hidden_keys.insert(key) {
                return None;
            }
        }
    }

    fn read_once<T: DeserializeOwned>(&self, section: &Section) -> Result<T, ReadError> {
        let nearest = self.find(&section.key);
        let node = (nearest.key == section.key && !self.hidden_keys.contains(&nearest.key))
            .then_some(nearest.value);
        Reader {
            node,
            key: section.key.clone(),
            hidden_keys: &self.hidden_keys,
        }
        .read(PhantomData)
    }

    /// Finds the entry that caused an error in the mapping at `key`.
    ///
    /// For a type with `flatten`, serde blames the entire mapping when one value has the wrong
    /// type. To find that value, this method hides each key in turn and checks whether the error
    /// disappears.
    fn find_invalid_flattened_key<T: DeserializeOwned>(
        &mut self,
        section: &Section,
        key: &str,
        message: &str,
    ) -> Option<String> {
        // Consider only "expected ..., found ..." errors on keys that exist.
        let nearest = self.find(key);
        if nearest.key != key || !message.contains(", found ") {
            return None;
        }

        let candidates: Vec<_> = children(nearest.value, key)
            .into_iter()
            .map(|child| child.key)
            .collect();
        candidates.into_iter().find(|candidate| {
            // Hide the candidate and retry. A key that is already hidden can't be the cause.
            if !self.hidden_keys.insert(candidate.clone()) {
                return false;
            }
            let next_error = self.read_once::<T>(section).err();
            self.hidden_keys.remove(candidate);

            // The candidate is the cause if the retry succeeds or fails on an unrelated key.
            let next_key = next_error.and_then(|error| error.key);
            next_key.is_none_or(|next_key| next_key != key && next_key != *candidate)
        })
    }

    /// Reads a section that has the keys of `T` plus `extra` keys that are known only at run time.
    /// Returns the value and any extra keys that are present.
    pub fn read_with_extra_keys<T: DeserializeOwned + JsonSchema>(
        &mut self,
        section: &Section,
        extra: &[&str],
    ) -> Option<(T, BTreeMap<String, Section>)> {
        let struct_keys = cached_keys::<T>();
        let extra: Vec<String> = extra.iter().map(|name| (*name).to_owned()).collect();
        self.report_unknown_keys(section, extra.iter().chain(&struct_keys));

        let value = self.read_without(section, &extra)?;
        let mut extra_sections: BTreeMap<String, Section> =
            self.read_without(section, &struct_keys)?;
        extra_sections.retain(|name, _| extra.contains(name));
        Some((value, extra_sections))
    }

    /// Reads a section whose keys are split between two types. Like `serde(flatten)`, but preserves
    /// error locations.
    pub fn read_both<A, B>(&mut self, section: &Section) -> Option<(A, B)>
    where
        A: DeserializeOwned + JsonSchema,
        B: DeserializeOwned + JsonSchema,
    {
        let a_keys = cached_keys::<A>();
        let b_keys = cached_keys::<B>();
        self.report_unknown_keys(section, a_keys.iter().chain(&b_keys));
        let a_value = self.read_without(section, &b_keys);
        a_value.zip(self.read_without(section, &a_keys))
    }

    fn report_unknown_keys<'a>(
        &mut self,
        section: &Section,
        known: impl Iterator<Item = &'a String>,
    ) {
        let known: Vec<&str> = known.map(String::as_str).collect();
        let entries = children(self.find(&section.key).value, &section.key).into_iter();
        let unknown = entries.filter(|entry| {
            entry
                .name
                .scalar()
                .is_none_or(|name| !known.contains(&name))
        });

        for key in unknown.map(|entry| entry.key).collect::<Vec<_>>() {
            self.unknown_key(
                &Section {
                    value: IgnoredAny,
                    key: key.clone(),
                },
                &known,
            );
            self.hidden_keys.insert(key);
        }
    }

    /// Reports each top-level key that is a field of `T`, which describes a different file.
    pub fn reject_keys_of<T: JsonSchema>(&mut self, place: &str, help: &str) {
        for key in cached_keys::<T>() {
            self.reject_key(&key, place, help);
        }
    }

    /// If `key` is set, reports that it belongs in `place`. Later reads skip the key.
    pub fn reject_key(&mut self, key: &str, place: &str, help: &str) {
        if self.find(key).key != key {
            return;
        }

        let mut variables = self.variables.iter();
        let is_key_error = true;
        let location = match variables.find(|(nested, _)| is_same_or_ancestor(key, nested)) {
            Some((_, variable)) => Location::Variable(variable.clone()),
            None => self.locate(key, is_key_error),
        };

        self.errors.push(ConfigError {
            location,
            message: format!("`{key}` belongs in {place}"),
            help: Some(help.to_owned()),
        });
        self.hidden_keys.insert(key.to_owned());
    }

    /// Reads a section, ignoring the keys in `names`.
    fn read_without<T: DeserializeOwned>(
        &mut self,
        section: &Section,
        names: &[String],
    ) -> Option<T> {
        let hidden = names.iter().map(|name| join_key(&section.key, name));
        let hidden: Vec<_> = hidden
            .filter(|key| self.hidden_keys.insert(key.clone()))
            .collect();

        let value = self.read(section);
        self.hidden_keys.retain(|key| !hidden.contains(key));
        value
    }

    /// Reports an error for a key within a section, such as `url` or `basic_auth.username`.
    pub fn error_in(&mut self, section: &Section, key: &str, message: impl Into<String>) {
        self.add_error(ReadError::new(message.into()).at(join_key(&section.key, key)));
    }

    /// Reports an error for a deserialized value.
    pub fn error<T>(&mut self, at: &Located<T>, message: impl Into<String>) {
        self.add_error(ReadError::new(message.into()).at(at.key.clone()));
    }

    /// Reports an error at an offset within a string value, such as a condition.
    pub fn error_at(
        &mut self,
        text: &Located<String>,
        offset: usize,
        message: impl Into<String>,
        help: Option<String>,
    ) {
        let mut location = self.locate_value(&text.key);

        // Narrow the location to the character at `offset`, unless the location is an environment
        // variable or the entire file (`0..0`). The source may include quotes and indentation, so
        // the offset in the value has to be translated to an offset in the file.
        if let Location::File { start, end } = location
            && end > 0
        {
            let source = self.source_text(text, start);
            let start = start + yaml::offset_in_source(source, &text.value, offset);
            let character = self.text.get(start..).and_then(|rest| rest.chars().next());
            location = Location::File {
                start,
                end: start + character.map_or(0, char::len_utf8),
            };
        }

        self.errors.push(ConfigError {
            location,
            message: message.into(),
            help,
        });
    }

    /// Warns about a value that is valid but probably unintended.
    pub fn warn<T>(&mut self, at: &Located<T>, message: String, help: String) {
        self.warnings.push(ConfigError {
            location: self.locate_value(&at.key),
            message,
            help: Some(help),
        });
    }

    /// Warns if YAML folded a line break inside a regex. Folding inserts a space, which changes
    /// what the regex matches. `pattern` is the regex's range within `text.value`.
    pub fn warn_if_folded(&mut self, text: &Located<String>, pattern: Range<usize>) {
        let Location::File { start, .. } = self.locate_value(&text.key) else {
            return;
        };

        // Locate the pattern's first and last characters in the file.
        let source = self.source_text(text, start);
        let last = text
            .value
            .floor_char_boundary(pattern.end.saturating_sub(1));
        let [first, last] =
            [pattern.start, last].map(|offset| yaml::offset_in_source(source, &text.value, offset));
        let is_split = source
            .get(first..last)
            .is_some_and(|pattern| pattern.contains('\n'));

        // A line break can be harmless: in double quotes, a backslash joins lines without a space.
        let has_whitespace = text
            .value
            .get(pattern)
            .is_some_and(|pattern| pattern.contains([' ', '\n']));
        if is_split && has_whitespace {
            let location = Location::File {
                start: start + first,
                end: start + first + 1,
            };
            let message =
                "regular expression spans multiple lines, which inserts whitespace into it"
                    .to_owned();
            self.warnings.push(ConfigError {
                location,
                message,
                help: Some("put it on a single line".to_owned()),
            });
        }
    }

    /// Returns the source of the string value at `start`, including quotes and line breaks.
    fn source_text(&self, text: &Located<String>, start: usize) -> &str {
        let length = self.find(&text.key).value.length;
        self.text.get(start..start + length).unwrap_or_default()
    }

    /// Returns the warnings collected so far, in file order.
    pub fn warnings(&mut self) -> Vec<ConfigWarning> {
        self.warnings.sort();
        self.warnings
            .iter()
            .map(|warning| ConfigWarning::new(warning, &self.file, &self.text))
            .collect()
    }

    /// Returns all scalar values in a section, at any depth.
    pub fn scalars(&self, section: &Section) -> Vec<Located<String>> {
        let mut scalars = Vec::new();
        collect_scalars(&self.root, "", &section.key, &mut scalars);
        scalars
    }

    /// Reports an error for a value that must not be used, even to look for more errors.
    pub fn forbid<T>(&mut self, at: &Located<T>, message: impl Into<String>) {
        self.error(at, message);
        self.forbidden_keys.push(at.key.clone());
    }

    /// Returns whether a section is or contains a [forbidden](Self::forbid) value.
    pub fn is_forbidden<T>(&self, section: &Located<T>) -> bool {
        self.forbidden_keys
            .iter()
            .any(|key| is_same_or_ancestor(&section.key, key))
    }

    /// Returns a hash of each key's value.
    pub fn key_hashes(&self) -> KeyHashes {
        KeyHashes::new(&self.root)
    }

    /// Returns the part of the document whose top-level keys are fields of `T`.
    pub fn part<T: JsonSchema>(&self) -> Part {
        let names = cached_keys::<T>();
        let is_selected = |name: &Node| {
            name.scalar()
                .is_some_and(|name| names.iter().any(|key| key == name))
        };
        let entries = self
            .root
            .entries()
            .iter()
            .filter(|(name, _)| is_selected(name))
            .cloned()
            .collect();

        let root = Node::synthetic(NodeValue::Mapping(entries));
        let values = json_lines(&root);
        let source = self.source_lines(is_selected);

        // Prefer the source lines, but only if they parse to the same values on their own. They
        // won't if an environment variable overrides a value or a YAML alias refers to an anchor
        // elsewhere in the file.
        let is_self_contained = yaml::parse(&source)
            .is_ok_and(|documents| documents.iter().map(json_lines).eq([values.clone()]));
        let is_block_mapping = root.entries().iter().all(|(name, _)| {
            let before = self.text.get(..name.offset).unwrap_or_default();
            before.is_empty() || before.ends_with('\n')
        });

        Part {
            text: if is_self_contained && is_block_mapping {
                source
            } else {
                values.clone()
            },
            values,
            key_hashes: KeyHashes::new(&root),
        }
    }

    /// Returns the source lines of the selected top-level keys, including their leading comments.
    fn source_lines(&self, is_selected: impl Fn(&Node) -> bool) -> String {
        let entries = self.root.entries();
        let mut lines = String::new();
        for (index, (name, _)) in entries.iter().enumerate() {
            if !is_selected(name) {
                continue;
            }

            let start = self.start_with_comments(name);
            let end = match entries.get(index + 1) {
                Some((next, _)) => self.start_with_comments(next),
                None => self.text.len(),
            };
            lines.push_str(self.text.get(start..end).unwrap_or_default().trim_end());
            lines.push('\n');
        }
        lines
    }

    /// Returns the offset at which a top-level key starts, including its leading comments.
    fn start_with_comments(&self, name: &Node) -> usize {
        let before = self.text.get(..name.offset).unwrap_or_default();
        let above = before.trim_end_matches(|character| character != '\n');
        let comments = above
            .split_inclusive('\n')
            .rev()
            .take_while(|line| line.starts_with('#'));
        above.len() - comments.map(str::len).sum::<usize>()
    }

    /// Reports that a section's key isn't in `known`.
    pub fn unknown_key(&mut self, section: &Section, known: &[&str]) {
        let name = section.key.rsplit('.').next().unwrap_or_default();
        self.add_error(ReadError::unknown_key(name, known).at(section.key.clone()));
    }

    /// Reports a name, such as a receiver name, that isn't in `known`.
    pub fn unknown_name(&mut self, name: &Located<String>, kind: &str, known: &[&str]) {
        self.add_error(ReadError::unknown(kind, &name.value, known).at(name.key.clone()));
    }

    /// Returns the value, or `default` if it is unset. Reports an error if the value is outside
    /// `range`, whose bounds must be inclusive or unbounded.
    pub fn in_range<T: PartialOrd + Display>(
        &mut self,
        value: Option<Located<T>>,
        range: impl RangeBounds<T>,
        default: T,
    ) -> T {
        let Some(value) = value else { return default };
        if !range.contains(&value.value) {
            let expected = match (range.start_bound(), range.end_bound()) {
                (Bound::Included(min), Bound::Included(max)) => format!("{min} to {max}"),
                (Bound::Included(min), _) => format!("at least {min}"),
                (_, Bound::Included(max)) => format!("at most {max}"),
                (_, _) => "a different value".to_owned(),
            };
            self.error(
                &value,
                format!("expected {expected}, found {}", value.value),
            );
        }
        value.value
    }

    /// Returns `config` if it's present and no errors were reported. Otherwise returns all errors
    /// in file order.
    pub fn finish<T>(self, config: Option<T>) -> Result<T, ConfigErrors> {
        match config {
            Some(config) if self.errors.is_empty() => Ok(config),
            Some(_) | None => Err(self.into_errors()),
        }
    }

    /// Returns all errors in file order.
    pub fn into_errors(mut self) -> ConfigErrors {
        self.errors.sort();
        ConfigErrors {
            file: self.file,
            text: self.text,
            errors: self.errors,
        }
    }

    /// Records an error, unless it was caused by one that has already been reported.
    fn add_error(&mut self, error: ReadError) {
        let key = error.key.unwrap_or_default();
        if error.is_cascading
            || self
                .hidden_keys
                .iter()
                .any(|hidden_key| is_same_or_ancestor(hidden_key, &key))
        {
            return;
        }

        let location = self.locate(&key, error.is_key_error);
        self.errors.push(ConfigError {
            location,
            message: error.message,
            help: error.help,
        });
    }

    fn locate_value(&self, key: &str) -> Location {
        let is_key_error = false;
        self.locate(key, is_key_error)
    }

    /// Returns the location of a key's value, or of the key itself if `is_key_error` is set. For a
    /// missing key, returns the location of the enclosing section's name.
    fn locate(&self, key: &str, is_key_error: bool) -> Location {
        // The value comes from the last environment variable that overrode the key or one of its
        // ancestors.
        if let Some((_, variable)) = self
            .variables
            .iter()
            .rfind(|(overridden_key, _)| is_same_or_ancestor(overridden_key, key))
        {
            return Location::Variable(variable.clone());
        }

        // For a missing key, `find` returns the nearest existing ancestor. If that is the root,
        // point to the entire file.
        let nearest = self.find(key);
        if nearest.key.is_empty() {
            return Location::File { start: 0, end: 0 };
        }

        let node = if is_key_error || nearest.key != key {
            nearest.name
        } else {
            nearest.value
        };
        let source = self
            .text
            .get(node.offset..node.offset + node.length)
            .unwrap_or_default();
        let first_line = source.lines().next().unwrap_or_default().trim_end();
        Location::File {
            start: node.offset,
            end: node.offset + first_line.len(),
        }
    }

    /// Returns the entry for `key`, falling back to its nearest existing ancestor.
    fn find(&self, key: &str) -> Child<'_> {
        let mut nearest = Child {
            key: String::new(),
            name: &self.root,
            value: &self.root,
        };
        while let Some(child) = children(nearest.value, &nearest.key)
            .into_iter()
            .rfind(|child| is_same_or_ancestor(&child.key, key))
        {
            nearest = child;
        }
        nearest
    }
}

/// Collects the scalars under `node` that belong to `section`. This walks the tree instead of
/// looking up keys, because `a.b: 1` and `a: {b: 2}` have the same key and both must be found.
fn collect_scalars(node: &Node, key: &str, section: &str, scalars: &mut Vec<Located<String>>) {
    let is_inside = is_same_or_ancestor(section, key);
    if is_inside && let Some(text) = node.scalar() {
        scalars.push(Located {
            value: text.to_owned(),
            key: key.to_owned(),
        });
    }

    if is_inside || is_same_or_ancestor(key, section) {
        for child in children(node, key) {
            collect_scalars(child.value, &child.key, section, scalars);
        }
    }
}

/// Formats a mapping as `key: JSON` lines, which are valid YAML.
fn json_lines(root: &Node) -> String {
    root.entries()
        .iter()
        .map(|(name, value)| format!("{}: {}\n", scalar_or_empty(name), value.to_json()))
        .collect()
}

/// Returns a type's keys, as listed in its schema. The result is cached because generating the
/// schemas for all receivers takes much longer than reading a configuration.
fn cached_keys<T: JsonSchema>() -> Vec<String> {
    static KEYS_BY_SCHEMA_ID: Mutex<BTreeMap<Cow<'static, str>, Vec<String>>> =
        Mutex::new(BTreeMap::new());
    let cache = || KEYS_BY_SCHEMA_ID.lock();

    if let Some(keys) = cache().get(&T::schema_id()) {
        return keys.clone();
    }

    // Don't hold the lock here: generating a schema may itself read a document.
    let keys = keys_in_schema::<T>();
    cache().insert(T::schema_id(), keys.clone());
    keys
}

fn keys_in_schema<T: JsonSchema>() -> Vec<String> {
    let schema = SchemaGenerator::default().into_root_schema_for::<T>();
    let properties = schema
        .get("properties")
        .and_then(|properties| properties.as_object());
    properties
        .into_iter()
        .flat_map(|properties| properties.keys().cloned())
        .collect()
}

fn is_same_or_ancestor(ancestor: &str, key: &str) -> bool {
    key.strip_prefix(ancestor)
        .is_some_and(|rest| ancestor.is_empty() || rest.is_empty() || rest.starts_with(['.', '[']))
}

#[cfg(test)]
mod tests;
