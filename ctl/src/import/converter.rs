//! Table-driven conversion of settings, with a report of the remaining manual steps.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde_json::Value;
use tiercel_rest::Secret;

use super::go_template::{Dot, escape_jinja, to_jinja};
use super::labels::{add_label, is_valid_label};
use super::options::{has, insert, set};
use super::rule::{Rule, Verb, rules};
use super::secrets::{
    self, SecretFile, TOKEN_CHARS_MIN, has_credentials, has_secret_path, has_token, may_be_secret,
};
use super::section::{Section, is_empty};

/// Converts settings, and tracks them so that each one is either converted or reported.
#[derive(Debug)]
pub(super) struct Converter {
    secrets_dir: PathBuf,
    /// Secret files referenced by the converted configuration.
    secrets: Vec<SecretFile>,
    /// Paths of the settings to list in the report, grouped by reason.
    paths_by_reason: Vec<(String, Vec<String>)>,
    /// Lowercase paths of all settings that were read.
    read_paths: BTreeSet<String>,
    /// Lowercase paths of all settings that were looked up, whether or not the input contains them.
    /// This lets the report point to a single unknown setting instead of its entire section.
    known_paths: BTreeSet<String>,
}

/// The reason to report for settings that were never read.
#[derive(Debug, Clone, Copy)]
pub(super) enum Reason<'a> {
    /// The same message for all settings.
    Text(&'a str),
    /// A map from top-level key to message, with an optional `else` fallback.
    ByTopKey(&'a Value),
    /// The setting may be misspelled, so suggest a similar name.
    Unknown,
}

impl Converter {
    pub(super) fn new(secrets_dir: &Path) -> Self {
        Self {
            secrets_dir: secrets_dir.to_owned(),
            secrets: vec![],
            paths_by_reason: vec![],
            read_paths: BTreeSet::new(),
            known_paths: BTreeSet::new(),
        }
    }

    /// Returns a setting and marks it as read.
    pub(super) fn take<'a>(&mut self, section: &Section<'a>, name: &str) -> Option<Section<'a>> {
        self.known_paths
            .insert(section.full_path(name).to_ascii_lowercase());
        let setting = section.get(name)?;
        self.mark_read(&setting);
        Some(setting)
    }

    /// Returns a setting as a string and marks it as read.
    pub(super) fn take_text(&mut self, section: &Section<'_>, name: &str) -> Option<String> {
        Some(self.take(section, name)?.text())
    }

    /// Returns a setting as a list and marks it as read.
    pub(super) fn take_list(&mut self, section: &Section<'_>, name: &str) -> Option<Vec<String>> {
        Some(self.take(section, name)?.list())
    }

    /// Returns whether a setting is `true` and marks it as read.
    pub(super) fn take_flag(&mut self, section: &Section<'_>, name: &str) -> bool {
        self.take_text(section, name)
            .is_some_and(|text| text == "true")
    }

    /// Extracts the configuration from Helm values, using the first of `paths` that exists, and
    /// reports the remaining values. Returns the entire file if no path exists.
    pub(super) fn unwrap_chart<'a>(&mut self, file: Section<'a>, paths: &[&str]) -> Section<'a> {
        let Some(config) = paths.iter().find_map(|path| self.take(&file, path)) else {
            return file;
        };
        self.skip_unread(&file, Reason::Text("only applies to the Helm chart"));
        Section::root(config.value)
    }

    /// Marks a section and everything in it as read.
    pub(super) fn mark_read(&mut self, section: &Section<'_>) {
        self.read_paths.insert(section.path.to_ascii_lowercase());
    }

    /// Reports that the setting at `path` was skipped, or was imported with a caveat.
    pub(super) fn report_setting(&mut self, path: &str, reason: &str) {
        match self
            .paths_by_reason
            .iter_mut()
            .find(|(existing, _)| existing == reason)
        {
            Some((_, paths)) if paths.iter().any(|existing| existing == path) => {}
            Some((_, paths)) => paths.push(path.to_owned()),
            None => self
                .paths_by_reason
                .push((reason.to_owned(), vec![path.to_owned()])),
        }
    }

    /// Converts every setting in `section` that has a rule in `table`.
    pub(super) fn apply(&mut self, table: &Value, section: &Section<'_>, target: &mut Value) {
        for (option, value) in table["options"].as_object().into_iter().flatten() {
            set(target, option, value.clone());
        }

        for (name, entry) in rules(table) {
            // A rule name with a leading `/` refers to a shared setting outside the section.
            let shared_name = name.strip_prefix('/');
            let setting = match shared_name {
                Some(name) => self.take(&Section::root(section.root), name),
                None => self.take(section, name),
            };
            if let Some(setting) = setting {
                let rule = Rule::for_value(entry, &setting.text());
                self.convert(rule, &setting, target, shared_name.is_some());
            }
        }
    }

    /// Applies the rules in `common` that `overrides` doesn't replace.
    pub(super) fn apply_common(
        &mut self,
        common: &Value,
        overrides: &Value,
        section: &Section<'_>,
        target: &mut Value,
    ) {
        let rest: Value = rules(common)
            .filter(|(name, _)| overrides.get(name).is_none())
            .map(|(name, entry)| (name, entry.clone()))
            .collect();
        self.apply(&rest, section, target);
    }

    /// Applies one rule. A shared setting, such as `aws.region`, only provides a default and never
    /// replaces an option that is already set.
    fn convert(
        &mut self,
        rule: Rule<'_>,
        setting: &Section<'_>,
        target: &mut Value,
        is_shared: bool,
    ) {
        let (option, verb) = match rule {
            Rule::Ignore => return,
            Rule::Skip { reason } => return self.report_setting(&setting.path, reason),
            Rule::Set { option, verb } => (option, verb),
        };
        if is_shared && has(target, option) {
            return;
        }

        // Don't copy Go templates or potential secrets into an option that needs a plain value.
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

            // Use the first item. The caller creates a separate receiver for each remaining item.
            Verb::Each => set(target, option, setting.list().into_iter().next().into()),
            Verb::Path | Verb::Port => self.append(option, verb, setting, target),
            Verb::Host | Verb::Hosts => self.set_hosts(option, verb, setting, target),
            Verb::Map => self.insert_entries(option, setting, target),
            Verb::Template => self.insert_templates(option, setting, target),

            Verb::Event => self.set_template(option, setting, Dot::Event, target),
            Verb::Labels => {
                for field in setting.list() {
                    add_label(target, &field);
                }
            }
            Verb::Secret { note } => self.set_secret_file(option, setting, note, target),
        }
    }

    /// Moves a secret URL to a file, and skips Go templates and other potential secrets. Returns
    /// `false` if the setting is safe to copy.
    fn divert_template_or_secret(
        &mut self,
        option: &str,
        verb: Verb<'_>,
        setting: &Section<'_>,
        target: &mut Value,
    ) -> bool {
        if setting.text().contains("{{") {
            let reason = format!(
                "Go templates are not supported here; add a receiver for each value of \
                     `{option}`"
            );
            self.report_setting(&setting.path, &reason);
            return true;
        }

        // URL paths can be secret, as in Slack webhooks. This doesn't apply to `Verb::Fill`, where
        // the setting is only substituted into a pattern.
        let is_url = option == "url" && !matches!(verb, Verb::Fill { .. });
        let is_secret = |part: &String| has_credentials(part) || (is_url && has_secret_path(part));
        if !setting.list().iter().any(is_secret) {
            return false;
        }

        // With `Verb::Path`, the setting is only a URL suffix, so it can't be used as `url_file`.
        if is_url && verb != Verb::Path {
            let note = "";
            self.set_secret_file("url_file", setting, note, target);
        } else {
            let reason = format!("may contain a secret; set `{option}` manually");
            self.report_setting(&setting.path, &reason);
        }
        true
    }

    /// Appends a path or port to an option set by an earlier rule.
    fn append(&mut self, option: &str, verb: Verb<'_>, setting: &Section<'_>, target: &mut Value) {
        let Some(base) = target[option].as_str() else {
            let reason = format!("append this value to the contents of `{option}_file`");
            return self.report_setting(&setting.path, &reason);
        };

        let suffix = setting.text();
        let joined = if verb == Verb::Path {
            format!(
                "{}/{}",
                base.trim_end_matches('/'),
                suffix.trim_start_matches('/')
            )
        } else {
            format!("{base}:{suffix}")
        };
        set(target, option, joined.into());
    }

    /// Sets `option` to the `host:port` of each URL, or only the first for `Verb::Host`. Also
    /// enables `tls` if the scheme implies it.
    fn set_hosts(
        &mut self,
        option: &str,
        verb: Verb<'_>,
        setting: &Section<'_>,
        target: &mut Value,
    ) {
        let mut hosts = Vec::new();
        for url in setting.list() {
            let (scheme, address) = url.split_once("://").unwrap_or(("", &url));
            if ["amqps", "mqtts", "ssl", "tls"].contains(&scheme) {
                set(target, "tls", true.into());
            }

            let (address, query) = address.split_once('?').unwrap_or((address, ""));
            if !query.is_empty() {
                self.report_setting(&setting.path, "URL query parameters are ignored");
            }

            // The path of an AMQP URL is the virtual host.
            let (authority, path) = address.split_once('/').unwrap_or((address, ""));
            if !path.is_empty() && scheme.starts_with("amqp") {
                let vhost = percent_encoding::percent_decode_str(path).decode_utf8_lossy();
                set(target, "vhost", vhost.as_ref().into());
            } else if !path.is_empty() {
                self.report_setting(&setting.path, "the URL path is ignored");
            }
            if ["ws", "wss"].contains(&scheme) {
                self.report_setting(
                    &setting.path,
                    "WebSocket is not supported; use the broker's native port",
                );
            }

            let (credentials, host) = authority.rsplit_once('@').unwrap_or(("", authority));
            if !credentials.is_empty() {
                let reason = "move the URL credentials to `username` and `password_file`";
                self.report_setting(&setting.path, reason);
            }
            hosts.push(host.to_owned());
        }

        if verb == Verb::Host {
            set(target, option, hosts.into_iter().next().into());
        } else {
            set(target, option, hosts.into());
        }
    }

    /// Adds the setting's entries to `option`, converting Go templates to Jinja.
    fn insert_templates(&mut self, option: &str, setting: &Section<'_>, target: &mut Value) {
        for (key, value) in setting.entries() {
            match to_jinja(&value, Dot::Fields) {
                Ok(template) => insert(target, option, &key, template),
                Err(unsupported) => {
                    let path = format!("{}.{key}", setting.path);
                    self.skip_template(&path, &unsupported.to_string(), option);
                }
            }
        }
    }

    /// Converts the setting's Go template to Jinja and stores it in `option`.
    fn set_template(&mut self, option: &str, setting: &Section<'_>, dot: Dot, target: &mut Value) {
        match to_jinja(&setting.text(), dot) {
            Ok(template) => set(target, option, template.into()),
            Err(unsupported) => self.skip_template(&setting.path, &unsupported.to_string(), option),
        }
    }

    /// Reports an unsupported template, quoting the offending part unless it may contain a secret.
    fn skip_template(&mut self, path: &str, unsupported: &str, option: &str) {
        let is_secret = has_credentials(unsupported) || has_token(unsupported, TOKEN_CHARS_MIN);
        let snippet = if is_secret { "<redacted>" } else { unsupported };
        let reason =
            format!("cannot convert `{snippet}`; rewrite the template in Jinja and set `{option}`");
        self.report_setting(path, &reason);
    }

    /// Adds the setting's entries, such as headers or labels, to `option`. Omits potential secrets.
    fn insert_entries(&mut self, option: &str, setting: &Section<'_>, target: &mut Value) {
        let is_header = option == "headers";
        for (key, value) in setting.entries() {
            let path = format!("{}.{key}", setting.path);
            let name = key.to_ascii_lowercase();

            // falcosidekick expands `%NAME` from the environment, except in headers.
            if value.starts_with('%') && !is_header {
                let reason =
                    format!("refers to an environment variable; add its value to `{option}`");
                self.report_setting(&path, &reason);
            } else if is_header && name == "authorization" && value.starts_with("Bearer ") {
                let header = Section {
                    path,
                    ..setting.clone()
                };
                self.set_secret_file("bearer_token_file", &header, "(without `Bearer`)", target);
            } else if has_credentials(&value) || may_be_secret(&name, &value, is_header) {
                let reason = format!("may contain a secret; add it to `{option}` manually");
                self.report_setting(&path, &reason);
            } else if !["labels", "annotations"].contains(&option) {
                insert(target, option, &key, value);
            } else if is_valid_label(&key) {
                // Our labels and annotations are templates, so the text must be escaped.
                insert(target, option, &key, escape_jinja(&value));
            } else {
                self.report_setting(&path, "invalid label name");
            }
        }
    }

    /// Registers a secret file for `setting` and points `option` at it, without writing the file
    /// yet. `note` is shown to the user to describe what the file must contain. Options derived
    /// from the same setting share a file.
    fn set_secret_file(
        &mut self,
        option: &str,
        setting: &Section<'_>,
        note: &str,
        target: &mut Value,
    ) {
        if let Some(file) = self
            .secrets
            .iter()
            .find(|file| file.setting == setting.path)
        {
            return set(target, option, file.path.display().to_string().into());
        }

        let path = self.unused_path(&secrets::file_name(&setting.path));
        set(target, option, path.display().to_string().into());
        self.secrets.push(SecretFile {
            path,
            setting: setting.path.clone(),
            note: note.to_owned(),
            content: Secret(secrets::file_content(setting, note)),
        });
    }

    /// Registers a secret file with `content` and points `option` at it. The file is named after
    /// the source setting at `path`.
    pub(super) fn add_secret(
        &mut self,
        option: &str,
        path: &str,
        content: &str,
        target: &mut Value,
    ) {
        let content = Value::from(content);
        let setting = Section {
            path: path.to_owned(),
            ..Section::root(&content)
        };
        self.set_secret_file(option, &setting, "", target);
    }

    /// Returns whether the converted configuration references any secret files.
    pub(super) fn has_secrets(&self) -> bool {
        !self.secrets.is_empty()
    }

    #[cfg(test)]
    pub(super) fn secret_contents(&self) -> Vec<String> {
        self.secrets
            .iter()
            .map(|file| file.content.0.clone())
            .collect()
    }

    /// Writes the secret files and removes them from the report.
    pub(super) fn write_secrets(&mut self) -> anyhow::Result<()> {
        for file in self.secrets.drain(..) {
            file.write()?;
        }
        Ok(())
    }

    /// Returns an unused path for a secret file. Names can collide if two settings differ only in
    /// punctuation.
    fn unused_path(&self, name: &str) -> PathBuf {
        let path = self.secrets_dir.join(name);
        if self.secrets.iter().any(|file| file.path == path) {
            self.unused_path(&format!("{name}-2"))
        } else {
            path
        }
    }

    /// Reports all unread settings in `section`.
    pub(super) fn skip_unread(&mut self, section: &Section<'_>, reason: Reason<'_>) {
        let path = section.path.to_ascii_lowercase();
        if is_empty(section.value) || self.read_paths.contains(&path) {
            return;
        }

        // A section is reported as a whole only if none of its settings is known.
        let children = section.children();
        if !children.is_empty() && (path.is_empty() || self.has_known_setting_under(&path)) {
            for child in &children {
                self.skip_unread(child, reason);
            }
        } else {
            let text = self.explain(&path, reason);
            self.report_setting(&section.path, &text);
        }
    }

    fn has_known_setting_under(&self, path: &str) -> bool {
        let settings = self.read_paths.iter().chain(&self.known_paths);
        settings
            .filter_map(|setting| setting.strip_prefix(path))
            .any(|rest| rest.starts_with(['.', '[']))
    }

    /// Returns the message to report for an unread setting.
    fn explain(&self, path: &str, reason: Reason<'_>) -> String {
        match reason {
            Reason::Text(text) => text.to_owned(),
            Reason::ByTopKey(messages) => {
                let top_key = path.split(['.', '[']).next().unwrap_or_default();
                let text = messages[top_key].as_str().or(messages["else"].as_str());
                text.unwrap_or("no equivalent").to_owned()
            }
            Reason::Unknown => match self.similar_name(path) {
                Some(name) => format!("unknown value; did you mean {name}?"),
                None => "unknown value".to_owned(),
            },
        }
    }

    /// Returns the known sibling setting with the most similar name.
    fn similar_name(&self, path: &str) -> Option<String> {
        let (parent, name) = path.split_at_checked(path.rfind('.').map_or(0, |dot| dot + 1))?;
        let siblings: Vec<_> = self
            .known_paths
            .iter()
            .filter_map(|known| known.strip_prefix(parent)?.split('.').next())
            .filter(|sibling| *sibling != name && *sibling != "else")
            .collect();
        tiercel_config::closest(name, &siblings).map(str::to_owned)
    }

    /// Returns the reported settings, one line per reason.
    pub(super) fn notes(&self) -> impl Iterator<Item = String> {
        self.paths_by_reason
            .iter()
            .map(|(reason, paths)| format!("{}: {reason}", paths.join(", ")))
    }

    /// Lists the remaining manual steps. Secrets are identified by setting name, never by value.
    pub(super) fn report(&self) -> String {
        let mut text = String::new();
        if !self.secrets.is_empty() {
            text.push_str("Create these files, readable only by the aggregator:\n");
        }
        for file in &self.secrets {
            let line = format!(
                "  {}: value of {} {}",
                file.path.display(),
                file.setting,
                file.note
            );
            text.push_str(&format!("{}\n", line.trim_end()));
        }

        if !self.paths_by_reason.is_empty() {
            text.push_str("Not imported:\n");
        }
        text.extend(self.notes().map(|note| format!("  {note}\n")));
        text
    }
}
