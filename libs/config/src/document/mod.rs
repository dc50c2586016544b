//! A configuration file with the environment on top of it, and the errors found in both.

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
use crate::error::{ConfigError, ConfigErrors, ConfigWarning, Place};
use crate::key_hashes::KeyHashes;
use crate::reader::{Child, Located, ReadError, Reader, children, join, text_of};
use crate::yaml::{self, Node, NodeValue};

/// A part of a document that has a place but no type yet.
pub type Section = Located<IgnoredAny>;

/// Some of the top-level keys of a document.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Part {
    /// The keys as they are written, with comments. If environment variables replace any of their
    /// values, this is the same as `values`.
    pub text: String,
    /// The values without formatting and comments.
    pub values: String,
    /// The keys with hashes of their values.
    pub keys: KeyHashes,
}

/// A configuration file with the environment on top of it, and the errors found in both.
#[derive(Debug)]
pub struct Document {
    file: String,
    text: String,
    root: Node,
    /// Each key whose value comes from an environment variable, with the name of that variable.
    variables: Vec<(String, String)>,
    /// The keys that already have an error. The reader treats their values as empty, and reports no
    /// further error for them or for keys below them.
    reported: BTreeSet<String>,
    errors: Vec<ConfigError>,
    warnings: Vec<ConfigError>,
}

impl Document {
    /// Parses the text of a file and puts every variable that starts with `prefix` on top of it:
    /// `PREFIX__OUTPUTS__STDOUT={enabled: true}` replaces `outputs.stdout`. Empty variables are
    /// ignored.
    pub fn parse(
        file: &str,
        text: &str,
        prefix: &str,
        variables: impl IntoIterator<Item = (String, String)>,
    ) -> Self {
        let mut document = Self {
            file: file.to_owned(),
            text: text.to_owned(),
            root: Node::unplaced(NodeValue::Null),
            variables: Vec::new(),
            reported: BTreeSet::new(),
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

        // In sorted order, a variable for a key comes after a variable for its whole section.
        let mut variables: Vec<_> = variables
            .into_iter()
            .filter(|(_, value)| !value.is_empty())
            .collect();
        variables.sort();
        for (variable, value) in variables {
            if let Some(path) = variable.strip_prefix(prefix).map(str::to_ascii_lowercase) {
                document.replace(&path.split("__").collect::<Vec<_>>(), variable, &value);
            }
        }

        document
    }

    /// Reports invalid YAML. This suppresses all further errors, because the meaning of the file is
    /// unknown.
    fn syntax_error(&mut self, offset: usize, message: &str) {
        let place = Place::File {
            start: offset,
            end: offset,
        };
        self.errors.push(ConfigError {
            place,
            message: message.to_owned(),
            help: None,
        });
        self.reported.insert(String::new());
    }

    /// Replaces the value at `path` by the value of an environment variable.
    fn replace(&mut self, path: &[&str], variable: String, value: &str) {
        match environment::parse(value) {
            Ok(value) => {
                environment::replace(&mut self.root, path, value);
                self.variables.push((path.join("."), variable));
            }
            Err(error) => self.errors.push(ConfigError {
                place: Place::Variable(variable),
                message: error.reason().to_owned(),
                help: None,
            }),
        }
    }

    /// The whole document.
    pub fn root(&self) -> Section {
        Located {
            value: IgnoredAny,
            key: String::new(),
        }
    }

    /// Reads a section into a type and reports every error in it. A wrong or missing value reads as
    /// an empty one. Returns `None` if the type does not accept an empty value there.
    pub fn read<T: DeserializeOwned>(&mut self, section: &Section) -> Option<T> {
        // Serde stops at the first error, so the section is read again without each wrong key.
        loop {
            let mut error = match self.read_once(section) {
                Ok(value) => return Some(value),
                Err(error) => error,
            };

            let key = error.key.clone()?;
            let key = self
                .flattened_cause::<T>(section, &key, &error.message)
                .unwrap_or(key);
            error.key = Some(key.clone());
            self.add(error);

            // Give up if the same key fails twice. That happens when a key of a type with `flatten`
            // is missing: serde does not list the keys of such a type, so the reader cannot supply
            // an empty value.
            if !self.reported.insert(key) {
                return None;
            }
        }
    }

    fn read_once<T: DeserializeOwned>(&self, section: &Section) -> Result<T, ReadError> {
        let found = self.find(&section.key);
        let node = (found.key == section.key && !self.reported.contains(&found.key))
            .then_some(found.value);
        Reader {
            node,
            key: section.key.clone(),
            reported: &self.reported,
        }
        .read(PhantomData)
    }

    /// Finds the key that has caused an error of the mapping at `key`.
    ///
    /// For a type with `flatten`, serde blames the whole mapping when one value has the wrong type.
    /// So this hides one key of the mapping at a time, until the error disappears.
    fn flattened_cause<T: DeserializeOwned>(
        &mut self,
        section: &Section,
        key: &str,
        message: &str,
    ) -> Option<String> {
        // Only an error of the form "expected ..., found ..." at an existing key is examined.
        let found = self.find(key);
        if found.key != key || !message.contains(", found ") {
            return None;
        }

        let candidates: Vec<_> = children(found.value, key)
            .into_iter()
            .map(|child| child.key)
            .collect();
        candidates.into_iter().find(|candidate| {
            // Hide the candidate by marking it as reported, and read the section again. A key that
            // is hidden already cannot be the cause.
            if !self.reported.insert(candidate.clone()) {
                return false;
            }
            let next_error = self.read_once::<T>(section).err();
            self.reported.remove(candidate);

            // The candidate is the cause if there is no error now, or only one at an unrelated key.
            let next_key = next_error.and_then(|error| error.key);
            next_key.is_none_or(|next_key| next_key != key && next_key != *candidate)
        })
    }

    /// Reads a section that has the keys of `T` and also `further` keys, whose names are known only
    /// at run time. Returns the value, and the further keys that are present.
    pub fn read_with_further_keys<T: DeserializeOwned + JsonSchema>(
        &mut self,
        section: &Section,
        further: &[&str],
    ) -> Option<(T, BTreeMap<String, Section>)> {
        let own = keys::<T>();
        let further: Vec<String> = further.iter().map(|name| (*name).to_owned()).collect();
        self.check_names(section, further.iter().chain(&own));

        let value = self.read_without(section, &further)?;
        let mut found: BTreeMap<String, Section> = self.read_without(section, &own)?;
        found.retain(|name, _| further.contains(name));
        Some((value, found))
    }

    /// Reads a section whose keys belong to two types, as `serde(flatten)` would, but with the
    /// place of each error.
    pub fn read_both<A, B>(&mut self, section: &Section) -> Option<(A, B)>
    where
        A: DeserializeOwned + JsonSchema,
        B: DeserializeOwned + JsonSchema,
    {
        let first = keys::<A>();
        let second = keys::<B>();
        self.check_names(section, first.iter().chain(&second));
        let own = self.read_without(section, &second);
        own.zip(self.read_without(section, &first))
    }

    /// Reports every key of the section that is not among `known`.
    fn check_names<'a>(&mut self, section: &Section, known: impl Iterator<Item = &'a String>) {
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
            self.reported.insert(key);
        }
    }

    /// Reads the keys of `A` from a section that can also have those of `B`.
    pub fn read_part<A, B>(&mut self, section: &Section) -> Option<A>
    where
        A: DeserializeOwned + JsonSchema,
        B: JsonSchema,
    {
        let own = keys::<A>();
        let others = keys::<B>();
        self.check_names(section, own.iter().chain(&others));
        self.read_without(section, &others)
    }

    /// Reads a section as if it did not have the keys `names`.
    fn read_without<T: DeserializeOwned>(
        &mut self,
        section: &Section,
        names: &[String],
    ) -> Option<T> {
        // Keys that count as reported are invisible to the reader.
        let hidden = names.iter().map(|name| join(&section.key, name));
        let hidden: Vec<_> = hidden
            .filter(|key| self.reported.insert(key.clone()))
            .collect();

        let value = self.read(section);
        self.reported.retain(|key| !hidden.contains(key));
        value
    }

    /// Reports an error of a key in a section, such as `url` or `basic_auth.username`.
    pub fn error_in(&mut self, section: &Section, key: &str, message: impl Into<String>) {
        self.add(ReadError::new(message.into()).at(join(&section.key, key)));
    }

    /// Reports an error of a value that was read.
    pub fn error<T>(&mut self, at: &Located<T>, message: impl Into<String>) {
        self.add(ReadError::new(message.into()).at(at.key.clone()));
    }

    /// Reports an error at an offset in a text that was read, such as a condition.
    pub fn error_at(
        &mut self,
        text: &Located<String>,
        offset: usize,
        message: impl Into<String>,
        help: Option<String>,
    ) {
        let mut place = self.place_of_value(&text.key);

        // Narrow the place to the one character at the offset. That is not possible for an
        // environment variable, or for the range `0..0`, which stands for the whole file. The text
        // as `written` can have quotes and indentation, so the offset must be translated.
        if let Place::File { start, end } = place
            && end > 0
        {
            let written = self.written(text, start);
            let start = start + yaml::offset_in(written, &text.value, offset);
            let character = self.text.get(start..).and_then(|rest| rest.chars().next());
            place = Place::File {
                start,
                end: start + character.map_or(0, char::len_utf8),
            };
        }

        self.errors.push(ConfigError {
            place,
            message: message.into(),
            help,
        });
    }

    /// Reports a value that is valid, but probably a mistake.
    pub fn warn<T>(&mut self, at: &Located<T>, message: String, help: String) {
        self.warnings.push(ConfigError {
            place: self.place_of_value(&at.key),
            message,
            help: Some(help),
        });
    }

    /// Warns if YAML has joined lines within a regular expression. `pattern` is the range of the
    /// expression in the value of `text`. Joining inserts a space, which changes what the
    /// expression matches.
    pub fn warn_of_folding(&mut self, text: &Located<String>, pattern: Range<usize>) {
        let Place::File { start, .. } = self.place_of_value(&text.key) else {
            return;
        };

        // The first and last character of the pattern are located in the file.
        let written = self.written(text, start);
        let last = text
            .value
            .floor_char_boundary(pattern.end.saturating_sub(1));
        let [first, last] =
            [pattern.start, last].map(|offset| yaml::offset_in(written, &text.value, offset));
        let is_split = written
            .get(first..last)
            .is_some_and(|pattern| pattern.contains('\n'));

        // A split alone is no problem: in double quotes, a backslash joins lines without a space.
        let has_white_space = text
            .value
            .get(pattern)
            .is_some_and(|pattern| pattern.contains([' ', '\n']));
        if is_split && has_white_space {
            let place = Place::File {
                start: start + first,
                end: start + first + 1,
            };
            let message =
                "the regular expression continues in the next line, so it contains white space"
                    .to_owned();
            self.warnings.push(ConfigError {
                place,
                message,
                help: Some("write it in one line".to_owned()),
            });
        }
    }

    /// Returns a text as it is written in the file from `start` on, with its quotes and line
    /// breaks.
    fn written(&self, text: &Located<String>, start: usize) -> &str {
        let length = self.find(&text.key).value.length;
        self.text.get(start..start + length).unwrap_or_default()
    }

    /// Returns the warnings so far, in the order of the file.
    pub fn warnings(&mut self) -> Vec<ConfigWarning> {
        self.warnings.sort();
        self.warnings
            .iter()
            .map(|warning| ConfigWarning::new(warning, &self.file, &self.text))
            .collect()
    }

    /// Returns all scalar values in a section, at any depth.
    pub fn texts(&self, section: &Section) -> Vec<Located<String>> {
        let node = self.find(&section.key).value;
        let text = node.scalar().map(|text| Located {
            value: text.to_owned(),
            key: section.key.clone(),
        });
        let below = children(node, &section.key).into_iter();
        let below = below.flat_map(|child| {
            self.texts(&Section {
                value: IgnoredAny,
                key: child.key,
            })
        });
        text.into_iter().chain(below).collect()
    }

    /// Returns the keys with hashes of their values.
    pub fn key_hashes(&self) -> KeyHashes {
        KeyHashes::of(&self.root)
    }

    /// Returns the part of the document whose top-level keys are fields of `T`.
    pub fn part<T: JsonSchema>(&self) -> Part {
        let names = keys::<T>();
        let is_part = |name: &Node| {
            name.scalar()
                .is_some_and(|name| names.iter().any(|part| part == name))
        };
        let entries = self
            .root
            .entries()
            .iter()
            .filter(|(name, _)| is_part(name))
            .cloned()
            .collect();

        // `values` is these entries as lines of `key: JSON`. `written` is their lines in the file,
        // with comments.
        let root = Node::unplaced(NodeValue::Mapping(entries));
        let values = json_lines(&root);
        let written = self.lines(is_part);

        // Prefer the lines as written, but only if parsing them alone gives the same values. The
        // values differ if an environment variable overrides one, or if a YAML alias refers to an
        // anchor outside of these lines.
        let is_self_contained = yaml::parse(&written)
            .is_ok_and(|read| read.iter().map(json_lines).eq([values.clone()]));

        Part {
            text: if is_self_contained {
                written
            } else {
                values.clone()
            },
            values,
            keys: KeyHashes::of(&root),
        }
    }

    /// Returns the lines of some top-level keys, with the comments directly above them.
    fn lines(&self, is_part: impl Fn(&Node) -> bool) -> String {
        let entries = self.root.entries();
        let mut lines = String::new();
        for (index, (name, _)) in entries.iter().enumerate() {
            if !is_part(name) {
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

    /// Returns the offset of the line of a top-level key, or of the comments directly above it.
    fn start_with_comments(&self, name: &Node) -> usize {
        let before = self.text.get(..name.offset).unwrap_or_default();
        let above = &before[..before.rfind('\n').map_or(0, |end| end + 1)];
        let comments = above
            .split_inclusive('\n')
            .rev()
            .take_while(|line| line.starts_with('#'));
        above.len() - comments.map(str::len).sum::<usize>()
    }

    /// Reports that the key of a section is not one of `known`.
    pub fn unknown_key(&mut self, section: &Section, known: &[&str]) {
        let name = section.key.rsplit('.').next().unwrap_or_default();
        self.add(ReadError::unknown_key(name, known).at(section.key.clone()));
    }

    /// Reports a name that is not one of `known`, for example of a receiver.
    pub fn unknown_name(&mut self, name: &Located<String>, kind: &str, known: &[&str]) {
        self.add(ReadError::unknown(kind, &name.value, known).at(name.key.clone()));
    }

    /// Returns the value, or `default` if there is none. Reports a value outside of the range,
    /// which has a start, an inclusive end, or both.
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
                (_, _) => "another value".to_owned(),
            };
            self.error(
                &value,
                format!("expected {expected}, found {}", value.value),
            );
        }
        value.value
    }

    /// Returns the configuration, or all errors in the order of the file.
    pub fn finish<T>(self, config: Option<T>) -> Result<T, ConfigErrors> {
        match config {
            Some(config) if self.errors.is_empty() => Ok(config),
            Some(_) | None => Err(self.into_errors()),
        }
    }

    /// Returns all errors in the order of the file.
    pub fn into_errors(mut self) -> ConfigErrors {
        self.errors.sort();
        ConfigErrors {
            file: self.file,
            text: self.text,
            errors: self.errors,
        }
    }

    /// Records an error, unless it only follows from an error that was reported before.
    fn add(&mut self, error: ReadError) {
        let key = error.key.unwrap_or_default();
        if error.is_consequence
            || self
                .reported
                .iter()
                .any(|reported| contains(reported, &key))
        {
            return;
        }

        let place = self.place(&key, error.is_key_wrong);
        self.errors.push(ConfigError {
            place,
            message: error.message,
            help: error.help,
        });
    }

    fn place_of_value(&self, key: &str) -> Place {
        let is_key_wrong = false;
        self.place(key, is_key_wrong)
    }

    /// Returns the place of a key's value, or of the key itself if `is_key_wrong`. A missing key is
    /// shown at the name of the section that should contain it.
    fn place(&self, key: &str, is_key_wrong: bool) -> Place {
        // The last environment variable that has replaced the key, or a section around it, is the
        // source of the value.
        if let Some((_, variable)) = self
            .variables
            .iter()
            .rfind(|(replaced, _)| contains(replaced, key))
        {
            return Place::Variable(variable.clone());
        }

        // For a missing key, `find` returns the nearest section that exists. If there is none, the
        // range `0..0` stands for the whole file.
        let found = self.find(key);
        if found.key.is_empty() {
            return Place::File { start: 0, end: 0 };
        }

        let node = if is_key_wrong || found.key != key {
            found.name
        } else {
            found.value
        };
        let written = self
            .text
            .get(node.offset..node.offset + node.length)
            .unwrap_or_default();
        let first_line = written.lines().next().unwrap_or_default().trim_end();
        Place::File {
            start: node.offset,
            end: node.offset + first_line.len(),
        }
    }

    /// Returns the entry of a key or, if the key is missing, of its nearest existing ancestor.
    fn find(&self, key: &str) -> Child<'_> {
        let mut found = Child {
            key: String::new(),
            name: &self.root,
            value: &self.root,
        };
        while let Some(child) = children(found.value, &found.key)
            .into_iter()
            .rfind(|child| contains(&child.key, key))
        {
            found = child;
        }
        found
    }
}

/// The entries of a mapping as JSON, which is also YAML.
fn json_lines(root: &Node) -> String {
    root.entries()
        .iter()
        .map(|(name, value)| format!("{}: {}\n", text_of(name), value.to_json()))
        .collect()
}

/// Returns the keys of a type. They are cached, because they come from the type's schema, and
/// generating the schema of all receivers takes much longer than reading a configuration.
fn keys<T: JsonSchema>() -> Vec<String> {
    static KEYS_BY_SCHEMA_ID: Mutex<BTreeMap<Cow<'static, str>, Vec<String>>> =
        Mutex::new(BTreeMap::new());
    let cache = || KEYS_BY_SCHEMA_ID.lock();

    if let Some(keys) = cache().get(&T::schema_id()) {
        return keys.clone();
    }

    // The lock is not held meanwhile, because generating a schema may itself read a document.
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

/// Whether `key` is `outer` or below it.
fn contains(outer: &str, key: &str) -> bool {
    key.strip_prefix(outer)
        .is_some_and(|rest| outer.is_empty() || rest.is_empty() || rest.starts_with(['.', '[']))
}

#[cfg(test)]
mod tests;
