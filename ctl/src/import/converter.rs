//! Converts settings by the rules of a table, and remembers what a person has to do.

use std::collections::BTreeSet;
use std::fs::OpenOptions;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use tiercel_rest::Secret;

use super::go_template::{Dot, jinja, literal};
use super::rule::{Rule, Verb};

/// Keys of a table that are not settings: the kind of the receiver, whether it is an archive, options that it always has,
/// and what to check.
const RESERVED: [&str; 4] = ["kind", "archive", "options", "hint"];

const NO_EQUIVALENT: &str = "no equivalent";

/// Words in the names of headers and fields with secrets.
const SECRET_NAMES: [&str; 9] = [
    "api",
    "auth",
    "tok",
    "key",
    "secret",
    "password",
    "cookie",
    "credential",
    "signature",
];

const TOKEN_CHARS_MIN: usize = 20;

/// A part of the source.
#[derive(Debug, Clone)]
pub(super) struct Section<'a> {
    pub(super) root: &'a Value,
    pub(super) value: &'a Value,
    /// For messages, such as `receivers[team-x].slack_configs[0]`. Empty for the root.
    pub(super) path: String,
}

#[derive(Debug)]
pub(super) struct Converter {
    secrets_dir: PathBuf,
    /// Files, with the settings that they get.
    secrets: Vec<(PathBuf, String, String)>,
    /// What these files must contain.
    contents: Vec<Secret>,
    /// Reasons, with the settings that are not converted for them.
    left_out: Vec<(String, Vec<String>)>,
    /// Paths of all settings that were read, in lower case.
    used: BTreeSet<String>,
    /// The same for settings that were looked for, so that an unknown one is named itself, and not its known section.
    known: BTreeSet<String>,
}

impl<'a> Section<'a> {
    pub(super) fn root(root: &'a Value) -> Self {
        Self {
            root,
            value: root,
            path: String::new(),
        }
    }

    /// Returns the part at this path, if it has a value.
    pub(super) fn get(&self, path: &str) -> Option<Self> {
        let found = path.split('.').try_fold(self.value, |value, name| {
            let mut entries = value.as_object()?.iter();
            entries
                .find(|(key, _)| key.eq_ignore_ascii_case(name))
                .map(|(_, value)| value)
        });
        found.filter(|value| !is_empty(value)).map(|value| Self {
            root: self.root,
            value,
            path: self.path_of(path),
        })
    }

    fn path_of(&self, name: &str) -> String {
        if self.path.is_empty() {
            name.to_owned()
        } else {
            format!("{}.{name}", self.path)
        }
    }

    /// Returns the values of a mapping or of a list of mappings.
    pub(super) fn children(&self) -> Vec<Self> {
        let child = |path: String, value| Self {
            root: self.root,
            value,
            path,
        };
        if let Some(entries) = self.value.as_object() {
            return entries
                .iter()
                .map(|(key, value)| child(self.path_of(key), value))
                .collect();
        }
        let items = self
            .value
            .as_array()
            .into_iter()
            .flatten()
            .enumerate()
            .filter(|(_, item)| item.is_object());
        let items = items.map(|(index, item)| {
            let name = item["name"]
                .as_str()
                .map_or_else(|| index.to_string(), str::to_owned);
            child(format!("{}[{name}]", self.path), item)
        });
        items.collect()
    }

    /// Returns the children of the part at this path.
    pub(super) fn items(&self, path: &str) -> Vec<Self> {
        self.get(path)
            .map(|part| part.children())
            .unwrap_or_default()
    }

    pub(super) fn text(&self) -> String {
        text(self.value)
    }

    /// Returns the items of a list, or of a text with commas.
    pub(super) fn list(&self) -> Vec<String> {
        if let Some(items) = self.value.as_array() {
            return items.iter().map(text).collect();
        }
        self.text()
            .split(',')
            .map(|item| item.trim().to_owned())
            .filter(|item| !item.is_empty())
            .collect()
    }

    /// Returns keys and values of a mapping, or of a text such as `a:b,c:d`.
    pub(super) fn entries(&self) -> Vec<(String, String)> {
        if let Some(entries) = self.value.as_object() {
            return entries
                .iter()
                .map(|(key, value)| (key.clone(), text(value)))
                .collect();
        }
        let items = self.list().into_iter();
        items
            .filter_map(|item| {
                item.split_once(':')
                    .map(|(key, value)| (key.trim().into(), value.trim().into()))
            })
            .collect()
    }
}

impl Converter {
    pub(super) fn new(secrets_dir: &Path) -> Self {
        Self {
            secrets_dir: secrets_dir.to_owned(),
            secrets: vec![],
            contents: vec![],
            left_out: vec![],
            used: BTreeSet::new(),
            known: BTreeSet::new(),
        }
    }

    /// Returns a setting and marks it as read.
    pub(super) fn take<'a>(&mut self, section: &Section<'a>, name: &str) -> Option<Section<'a>> {
        self.known
            .insert(section.path_of(name).to_ascii_lowercase());
        let found = section.get(name)?;
        self.mark(&found);
        Some(found)
    }

    /// Returns the configuration in the values of a Helm chart, which is at one of these paths, or the whole file.
    pub(super) fn chart<'a>(&mut self, file: Section<'a>, paths: &[&str]) -> Section<'a> {
        let Some(config) = paths.iter().find_map(|path| self.take(&file, path)) else {
            return file;
        };
        self.leave_out_rest(&file, &json!({"else": "belongs to the Helm chart"}));
        Section::root(config.value)
    }

    /// Marks a part as read, with everything in it.
    pub(super) fn mark(&mut self, section: &Section<'_>) {
        self.used.insert(section.path.to_ascii_lowercase());
    }

    pub(super) fn leave_out(&mut self, path: &str, reason: &str) {
        match self.left_out.iter_mut().find(|(known, _)| known == reason) {
            Some((_, paths)) if paths.iter().any(|known| known == path) => {}
            Some((_, paths)) => paths.push(path.to_owned()),
            None => self
                .left_out
                .push((reason.to_owned(), vec![path.to_owned()])),
        }
    }

    /// Converts all settings of a section that the table contains.
    pub(super) fn apply(&mut self, table: &Value, section: &Section<'_>, target: &mut Value) {
        for (option, value) in table["options"].as_object().into_iter().flatten() {
            set(target, option, value.clone());
        }
        for (name, entry) in rules(table) {
            let shared = name
                .strip_prefix('/')
                .map(|name| (Section::root(section.root), name));
            let is_shared = shared.is_some();
            let (section, name) = shared.unwrap_or_else(|| (section.clone(), name));
            if let Some(setting) = self.take(&section, name) {
                let rule = Rule::for_value(entry, &setting.text());
                self.convert(rule, &setting, target, is_shared);
            }
        }
    }

    /// Converts the settings of a `common` table that the `own` one does not have.
    pub(super) fn apply_rest(
        &mut self,
        common: &Value,
        own: &Value,
        section: &Section<'_>,
        target: &mut Value,
    ) {
        let rest = rules(common).filter(|(name, _)| own.get(name).is_none());
        self.apply(
            &rest.map(|(name, rule)| (name, rule.clone())).collect(),
            section,
            target,
        );
    }

    fn convert(
        &mut self,
        rule: Rule<'_>,
        setting: &Section<'_>,
        target: &mut Value,
        is_shared: bool,
    ) {
        let (option, verb) = match rule {
            Rule::Ignore => return,
            Rule::LeaveOut { reason } => return self.leave_out(&setting.path, reason),
            Rule::Set { option, verb } => (option, verb),
        };
        if is_shared && has(target, option) {
            return;
        }
        if verb.needs_plain_value() && self.divert_template_or_secret(option, verb, setting, target)
        {
            return;
        }

        match verb {
            Verb::Plain | Verb::Copy => set(target, option, setting.value.clone()),
            Verb::Fill { pattern } => {
                let value = pattern.replace("{}", setting.text().trim_end_matches('/'));
                set(target, option, value.into());
            }
            Verb::List => set(target, option, setting.list().into()),
            Verb::Each => set(target, option, setting.list().into_iter().next().into()),
            Verb::Path | Verb::Port => self.append(option, verb, setting, target),
            Verb::Host | Verb::Hosts => self.hosts(option, verb == Verb::Host, setting, target),
            Verb::Map => self.map(option, setting, target),
            Verb::Template => self.templates(option, setting, target),
            Verb::Event => self.message(option, setting, Dot::Event, target),
            Verb::Notification => self.message(option, setting, Dot::Notification, target),
            Verb::Labels => {
                for field in setting.list() {
                    add_label(target, &field);
                }
            }
            Verb::Secret { about } => self.secret(option, setting, about, target),
        }
    }

    /// Keeps a Go template or a possible secret out of the result, and returns whether the setting
    /// was one. A secret URL goes to a file; everything else is reported as not imported.
    fn divert_template_or_secret(
        &mut self,
        option: &str,
        verb: Verb<'_>,
        setting: &Section<'_>,
        target: &mut Value,
    ) -> bool {
        if setting.text().contains("{{") {
            let reason =
                format!("it is a Go template; set `{option}`, in a receiver for each value");
            self.leave_out(&setting.path, &reason);
            return true;
        }

        let is_url = option == "url" && !matches!(verb, Verb::Fill { .. });
        let is_secret = |part: &String| has_credentials(part) || is_url && has_secret_path(part);
        if !setting.list().iter().any(is_secret) {
            return false;
        }

        if is_url && verb != Verb::Path {
            self.secret("url_file", setting, "", target);
        } else {
            let reason = format!("it may be a secret; set `{option}` yourself");
            self.leave_out(&setting.path, &reason);
        }
        true
    }

    /// Appends a path or a port to an option that an earlier rule has set.
    fn append(&mut self, option: &str, verb: Verb<'_>, setting: &Section<'_>, target: &mut Value) {
        let Some(start) = target[option].as_str() else {
            let reason = format!("add it to the value in the file of `{option}_file`");
            return self.leave_out(&setting.path, &reason);
        };

        let end = setting.text();
        let joined = if verb == Verb::Path {
            format!(
                "{}/{}",
                start.trim_end_matches('/'),
                end.trim_start_matches('/')
            )
        } else {
            format!("{start}:{end}")
        };
        set(target, option, joined.into());
    }

    /// Removes schemes, credentials and paths from URLs.
    fn hosts(&mut self, option: &str, is_single: bool, setting: &Section<'_>, target: &mut Value) {
        let mut hosts = Vec::new();
        for url in setting.list() {
            let (scheme, address) = url.split_once("://").unwrap_or(("", &url));
            if ["amqps", "mqtts", "ssl", "tls"].contains(&scheme) {
                set(target, "tls", true.into());
            }
            let address = address.split('/').next().unwrap_or_default();
            let (credentials, host) = address.rsplit_once('@').unwrap_or(("", address));
            if !credentials.is_empty() {
                self.leave_out(
                    &setting.path,
                    "write its credentials to `username` and `password_file`",
                );
            }
            hosts.push(host.to_owned());
        }
        set(
            target,
            option,
            if is_single {
                hosts.into_iter().next().into()
            } else {
                hosts.into()
            },
        );
    }

    fn templates(&mut self, option: &str, setting: &Section<'_>, target: &mut Value) {
        for (key, value) in setting.entries() {
            match jinja(&value, Dot::Fields) {
                Ok(template) => insert(target, option, &key, template),
                Err(name) => {
                    self.leave_out_template(&format!("{}.{key}", setting.path), &name, option)
                }
            }
        }
    }

    fn message(&mut self, option: &str, setting: &Section<'_>, dot: Dot, target: &mut Value) {
        match jinja(&setting.text(), dot) {
            Ok(template) => set(target, option, template.into()),
            Err(name) => self.leave_out_template(&setting.path, &name, option),
        }
    }

    fn leave_out_template(&mut self, path: &str, name: &str, option: &str) {
        let name = if has_credentials(name) || has_token(name, TOKEN_CHARS_MIN) {
            "a text"
        } else {
            name
        };
        self.leave_out(
            path,
            &format!(
                "the template has `{name}`; write it again in the syntax of Jinja, in `{option}`"
            ),
        );
    }

    fn map(&mut self, option: &str, setting: &Section<'_>, target: &mut Value) {
        for (key, value) in setting.entries() {
            let path = format!("{}.{key}", setting.path);
            let is_header = option == "headers";
            let name = key.to_ascii_lowercase();
            if value.starts_with('%') && !is_header {
                self.leave_out(
                    &path,
                    &format!("it is an environment variable; add its value to `{option}`"),
                );
                continue;
            }
            if is_header && name == "authorization" && value.starts_with("Bearer ") {
                let setting = Section {
                    path,
                    ..setting.clone()
                };
                self.secret("bearer_token_file", &setting, "(without `Bearer`)", target);
            } else if has_credentials(&value) || may_be_secret(&name, &value, is_header) {
                self.leave_out(
                    &path,
                    &format!("it may be a secret; add it to `{option}` yourself"),
                );
            } else if !["labels", "annotations"].contains(&option) {
                insert(target, option, &key, value);
            } else if is_label(&key) {
                insert(target, option, &key, literal(&value));
            } else {
                self.leave_out(&path, "it is not the name of a label");
            }
        }
    }

    fn secret(&mut self, option: &str, setting: &Section<'_>, about: &str, target: &mut Value) {
        let known = self
            .secrets
            .iter()
            .find(|(_, path, _)| *path == setting.path)
            .map(|(file, ..)| file.clone());
        let file = known.unwrap_or_else(|| {
            let file = self.free_name(&file_name(&setting.path));
            self.secrets
                .push((file.clone(), setting.path.clone(), about.to_owned()));
            self.contents.push(Secret(secret_content(setting, about)));
            file
        });
        set(target, option, file.display().to_string().into());
    }

    /// Sets an option to the path of a file with this content, which is a part of the setting at `path`.
    pub(super) fn add_secret(
        &mut self,
        option: &str,
        path: &str,
        content: &str,
        target: &mut Value,
    ) {
        self.secret(
            option,
            &Section {
                path: path.to_owned(),
                ..Section::root(&content.into())
            },
            "",
            target,
        );
    }

    /// Returns whether the result refers to files with secrets.
    pub(super) fn has_secrets(&self) -> bool {
        !self.secrets.is_empty()
    }

    #[cfg(test)]
    pub(super) fn secret_contents(&self) -> Vec<String> {
        self.contents
            .iter()
            .map(|Secret(content)| content.clone())
            .collect()
    }

    /// Writes the files with secrets.
    pub(super) fn write_secrets(&mut self) -> anyhow::Result<()> {
        for ((path, ..), Secret(content)) in self.secrets.drain(..).zip(&self.contents) {
            let file = OpenOptions::new()
                .write(true)
                .create(true)
                .truncate(true)
                .mode(0o600)
                .open(&path);
            let written = file.and_then(|mut file| file.write_all(content.as_bytes()));
            written.with_context(|| format!("failed to write {}", path.display()))?;
        }
        Ok(())
    }

    /// Two settings whose names differ only in punctuation need different files.
    fn free_name(&self, name: &str) -> PathBuf {
        let file = self.secrets_dir.join(name);
        let is_taken = self.secrets.iter().any(|(taken, ..)| *taken == file);
        if is_taken {
            self.free_name(&format!("{name}-2"))
        } else {
            file
        }
    }

    /// Lists all settings that were not read. `reasons` has one for each top level, or `else`. With `suggests`, it gets
    /// the most similar name.
    pub(super) fn leave_out_rest(&mut self, section: &Section<'_>, reasons: &Value) {
        let path = section.path.to_ascii_lowercase();
        if is_empty(section.value) || self.used.contains(&path) {
            return;
        }
        let is_below = |used: &String| {
            used.strip_prefix(&path)
                .is_some_and(|rest| rest.starts_with(['.', '[']))
        };
        let children = section.children();
        if !children.is_empty()
            && (path.is_empty() || self.used.iter().chain(&self.known).any(is_below))
        {
            children
                .iter()
                .for_each(|child| self.leave_out_rest(child, reasons));
        } else {
            let top = path.split(['.', '[']).next().unwrap_or_default();
            let reason = reasons[top]
                .as_str()
                .or(reasons["else"].as_str())
                .unwrap_or(NO_EQUIVALENT);
            let similar = self.similar(&path).filter(|_| reasons["suggests"] == true);
            self.leave_out(
                &section.path,
                &format!(
                    "{reason}{}",
                    similar
                        .map(|it| format!("; did you mean {it}?"))
                        .unwrap_or_default()
                ),
            );
        }
    }

    fn similar(&self, path: &str) -> Option<String> {
        let (parent, name) = path.split_at(path.rfind('.').map_or(0, |dot| dot + 1));
        let siblings = self
            .known
            .iter()
            .filter_map(|known| known.strip_prefix(parent)?.split('.').next());
        let siblings: Vec<_> = siblings
            .filter(|sibling| *sibling != name && *sibling != "else")
            .collect();
        tiercel_config::closest(name, &siblings).map(str::to_owned)
    }

    /// Returns a line for each reason why settings were not converted.
    pub(super) fn notes(&self) -> impl Iterator<Item = String> {
        self.left_out
            .iter()
            .map(|(reason, paths)| format!("{}: {reason}", paths.join(", ")))
    }

    /// Describes what a person has to do. Never contains a value, because it may be a secret.
    pub(super) fn report(&self) -> String {
        let mut text = String::new();
        if !self.secrets.is_empty() {
            text.push_str("Create these files, readable only by the aggregator:\n");
        }
        for (file, path, about) in &self.secrets {
            let line = format!("  {}: value of {path} {about}", file.display());
            text.push_str(&format!("{}\n", line.trim_end()));
        }
        if !self.left_out.is_empty() {
            text.push_str("Not imported:\n");
        }
        text.extend(self.notes().map(|note| format!("  {note}\n")));
        text
    }
}

/// Returns a receiver without effect.
pub(super) fn discard(name: &str) -> Value {
    json!({"name": name, "mode": "notify", "file": {"path": "/dev/null"}})
}

/// Returns the settings of a table.
pub(super) fn rules(table: &Value) -> impl Iterator<Item = (&str, &Value)> {
    let entries = table.as_object().into_iter().flatten();
    entries
        .map(|(name, rule)| (name.as_str(), rule))
        .filter(|(name, _)| !RESERVED.contains(name))
}

pub(super) fn set(target: &mut Value, option: &str, value: Value) {
    let place = option.split('.').fold(target, |place, name| {
        if !place.is_object() {
            *place = json!({});
        }
        &mut place[name]
    });
    *place = value;
}

/// Adds an entry to an option. Its key can have dots.
fn insert(target: &mut Value, option: &str, key: &str, value: String) {
    let mut entries = target
        .pointer(&pointer(option))
        .cloned()
        .unwrap_or_default();
    entries[key] = value.into();
    set(target, option, entries);
}

/// Makes an output field a label, with the name that falcosidekick gives it, unless there is one.
pub(super) fn add_label(options: &mut Value, field: &str) {
    let name = field
        .replace(['[', ']'], "")
        .replace(|next: char| !next.is_ascii_alphanumeric(), "_");
    if options["labels"][&name].is_null() && is_label(&name) {
        insert(
            options,
            "labels",
            &name,
            format!("{{{{ output_fields[{}] }}}}", Value::from(field)),
        );
    }
}

fn is_label(name: &str) -> bool {
    let is_word = name
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    is_word && name.starts_with(|first: char| !first.is_ascii_digit())
}

/// Returns whether an option is set, directly or as a file.
pub(super) fn has(target: &Value, option: &str) -> bool {
    let name = option.trim_end_matches("_file");
    [name.to_owned(), format!("{name}_file")]
        .iter()
        .any(|option| target.pointer(&pointer(option)).is_some())
}

fn pointer(option: &str) -> String {
    format!("/{}", option.replace('.', "/"))
}

pub(super) fn text(value: &Value) -> String {
    match value.as_array() {
        None if value.is_null() => String::new(),
        Some(items) => items.iter().map(text).collect::<Vec<_>>().join(","),
        None => value
            .as_str()
            .map_or_else(|| value.to_string(), str::to_owned),
    }
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        // A mapping without values says nothing, as `slack: {webhookurl: ""}`.
        Value::Object(entries) => entries.values().all(is_empty),
        Value::Bool(_) | Value::Number(_) => false,
    }
}

/// Returns the value in the form that the table describes.
fn secret_content(setting: &Section<'_>, about: &str) -> String {
    let text = setting.text();
    if about.contains("Base64") {
        return STANDARD
            .decode(&text)
            .ok()
            .and_then(|bytes| String::from_utf8(bytes).ok())
            .unwrap_or(text);
    }
    if about.contains(".aws/credentials") {
        let provider = setting
            .path
            .rsplit_once('.')
            .map_or("", |(provider, _)| provider);
        let id = Section::root(setting.root)
            .get(&format!("{provider}.accesskeyid"))
            .map(|id| id.text());
        let id = id.unwrap_or_default();
        return format!("[default]\naws_access_key_id = {id}\naws_secret_access_key = {text}\n");
    }
    text.trim_start_matches("Bearer ").to_owned()
}

/// `receivers[team-x].slack_configs[0].api_url` becomes `team-x-slack-api-url`.
fn file_name(path: &str) -> String {
    let path = path
        .replace("receivers[", "")
        .replace("global.", "")
        .replace("_configs[0]", "")
        .replace("_configs", "");
    let words = path
        .split(|next: char| !next.is_ascii_alphanumeric())
        .filter(|word| !word.is_empty());
    words.collect::<Vec<_>>().join("-").to_ascii_lowercase()
}

/// Returns whether a text is a URL with a password or a query.
fn has_credentials(text: &str) -> bool {
    text.split_once("://")
        .is_some_and(|(_, address)| address.contains(['@', '?']))
}

/// For headers, too many are better than one that is printed. Other values are part of each alert anyway.
fn may_be_secret(name: &str, value: &str, is_header: bool) -> bool {
    let signs = [
        SECRET_NAMES.iter().any(|word| name.contains(word)),
        has_token(value, TOKEN_CHARS_MIN),
    ];
    if is_header {
        signs.contains(&true)
    } else {
        !signs.contains(&false)
    }
}

/// Returns whether the path of a URL contains a token, as those of webhooks do. Hyphens often split it.
fn has_secret_path(url: &str) -> bool {
    const LENGTH_MIN: usize = 8;
    let address = url.split_once("://").map_or(url, |(_, address)| address);
    address
        .split_once('/')
        .is_some_and(|(_, path)| has_token(path, LENGTH_MIN))
}

fn has_token(text: &str, length_min: usize) -> bool {
    let mut words = text.split(|next: char| !next.is_ascii_alphanumeric());
    words.any(|word| {
        let has = |kind: fn(&u8) -> bool| word.bytes().any(|next| kind(&next));
        word.len() >= length_min && has(u8::is_ascii_digit) && has(u8::is_ascii_alphabetic)
    })
}
