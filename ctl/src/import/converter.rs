//! Converts settings by the rules of a table, and records what the user still has to do.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde_json::Value;
use tiercel_rest::Secret;

use super::go_template::{Dot, jinja, literal};
use super::labels::{add_label, is_label};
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
    /// The files with secrets to which the result refers.
    secrets: Vec<SecretFile>,
    /// Each reason for not importing a setting, with the paths of the settings that it applies to.
    left_out: Vec<(String, Vec<String>)>,
    /// Paths of all settings that were read, in lower case.
    used: BTreeSet<String>,
    /// Paths of all settings that were looked for, in lower case. The report uses them to name a
    /// single unknown setting, instead of the whole section that contains it.
    known: BTreeSet<String>,
}

/// What to report about settings that no conversion has read.
#[derive(Debug, Clone, Copy)]
pub(super) enum Reason<'a> {
    /// The same text for all settings.
    Text(&'a str),
    /// A mapping with a text for each top-level key, and optionally for `else`.
    ByTopKey(&'a Value),
    /// The setting may be misspelt, so a similar name is suggested.
    Unknown,
}

impl Converter {
    pub(super) fn new(secrets_dir: &Path) -> Self {
        Self {
            secrets_dir: secrets_dir.to_owned(),
            secrets: vec![],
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

    /// Returns a setting as text and marks it as read.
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

    /// Returns the configuration that the values of a Helm chart have at one of these paths, and
    /// reports the other values. A file with none of the paths is itself the configuration.
    pub(super) fn unwrap_chart<'a>(&mut self, file: Section<'a>, paths: &[&str]) -> Section<'a> {
        let Some(config) = paths.iter().find_map(|path| self.take(&file, path)) else {
            return file;
        };
        self.leave_out_rest(&file, Reason::Text("belongs to the Helm chart"));
        Section::root(config.value)
    }

    /// Marks a section as read, with all settings in it.
    pub(super) fn mark(&mut self, section: &Section<'_>) {
        self.used.insert(section.path.to_ascii_lowercase());
    }

    /// Reports that the setting at this path is not imported, or not completely.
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
            // A name that begins with `/` is a shared setting outside of the section.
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

    /// Converts the settings that are in the table `common`, but not in the table `own`.
    pub(super) fn apply_rest(
        &mut self,
        common: &Value,
        own: &Value,
        section: &Section<'_>,
        target: &mut Value,
    ) {
        let rest: Value = rules(common)
            .filter(|(name, _)| own.get(name).is_none())
            .map(|(name, entry)| (name, entry.clone()))
            .collect();
        self.apply(&rest, section, target);
    }

    /// Applies one rule. `is_shared` marks a setting from outside the section, such as
    /// `aws.region`. It is only a default, and never replaces an option that is already set. The
    /// verb of the rule says how the value of the foreign `setting` becomes our `option` in
    /// `target`.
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

        // A Go template or a possible secret must not be copied as it is. It is reported or moved
        // to a file instead.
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

            // Only the first item is set here. The other items get receivers of their own.
            Verb::Each => set(target, option, setting.list().into_iter().next().into()),
            Verb::Path | Verb::Port => self.append(option, verb, setting, target),
            Verb::Host | Verb::Hosts => self.set_hosts(option, verb, setting, target),
            Verb::Map => self.insert_entries(option, setting, target),
            Verb::Template => self.insert_templates(option, setting, target),

            // The setting is a Go template, and `Dot` says what `.` stands for in it.
            Verb::Event => self.set_template(option, setting, Dot::Event, target),
            Verb::Notification => self.set_template(option, setting, Dot::Notification, target),
            Verb::Labels => {
                for field in setting.list() {
                    add_label(target, &field);
                }
            }
            Verb::Secret { about } => self.set_secret_file(option, setting, about, target),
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

        // The path of a URL can be a secret, as in a webhook of Slack. The path is not checked with
        // `Verb::Fill`, whose setting is only inserted into a pattern.
        let is_url = option == "url" && !matches!(verb, Verb::Fill { .. });
        let is_secret = |part: &String| has_credentials(part) || (is_url && has_secret_path(part));
        if !setting.list().iter().any(is_secret) {
            return false;
        }

        // With `Verb::Path`, the setting is only the end of the URL, so it cannot become
        // `url_file`.
        if is_url && verb != Verb::Path {
            let about = "";
            self.set_secret_file("url_file", setting, about, target);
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

    /// Sets an option to the hosts and ports of URLs. A scheme with TLS also sets the option `tls`.
    /// With `Verb::Host` the option gets only the first host, and otherwise the list.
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
                self.leave_out(&setting.path, "the parameters of its URL have no effect");
            }

            // The path of an AMQP URL is the virtual host.
            let (authority, path) = address.split_once('/').unwrap_or((address, ""));
            if !path.is_empty() && scheme.starts_with("amqp") {
                let vhost = percent_encoding::percent_decode_str(path).decode_utf8_lossy();
                set(target, "vhost", vhost.as_ref().into());
            } else if !path.is_empty() {
                self.leave_out(&setting.path, "the path of its URL has no effect");
            }
            if ["ws", "wss"].contains(&scheme) {
                self.leave_out(
                    &setting.path,
                    "WebSocket is not supported; use the plain port",
                );
            }

            let (credentials, host) = authority.rsplit_once('@').unwrap_or(("", authority));
            if !credentials.is_empty() {
                let reason = "write its credentials to `username` and `password_file`";
                self.leave_out(&setting.path, reason);
            }
            hosts.push(host.to_owned());
        }

        if verb == Verb::Host {
            set(target, option, hosts.into_iter().next().into());
        } else {
            set(target, option, hosts.into());
        }
    }

    /// Adds the entries of a setting to an option, and converts their Go templates to Jinja.
    fn insert_templates(&mut self, option: &str, setting: &Section<'_>, target: &mut Value) {
        for (key, value) in setting.entries() {
            match jinja(&value, Dot::Fields) {
                Ok(template) => insert(target, option, &key, template),
                Err(unsupported) => {
                    let path = format!("{}.{key}", setting.path);
                    self.leave_out_template(&path, &unsupported.to_string(), option);
                }
            }
        }
    }

    /// Sets an option to the Go template of a setting, converted to Jinja.
    fn set_template(&mut self, option: &str, setting: &Section<'_>, dot: Dot, target: &mut Value) {
        match jinja(&setting.text(), dot) {
            Ok(template) => set(target, option, template.into()),
            Err(unsupported) => {
                self.leave_out_template(&setting.path, &unsupported.to_string(), option)
            }
        }
    }

    /// Reports a template with its unsupported part, unless that part may contain a secret.
    fn leave_out_template(&mut self, path: &str, unsupported: &str, option: &str) {
        let is_secret = has_credentials(unsupported) || has_token(unsupported, TOKEN_CHARS_MIN);
        let shown = if is_secret { "a text" } else { unsupported };
        let reason = format!(
            "the template has `{shown}`; write it again in the syntax of Jinja, in `{option}`"
        );
        self.leave_out(path, &reason);
    }

    /// Adds the entries of a setting, such as headers or labels, to an option. Entries that may be
    /// secrets are kept out of the result.
    fn insert_entries(&mut self, option: &str, setting: &Section<'_>, target: &mut Value) {
        let is_header = option == "headers";
        for (key, value) in setting.entries() {
            let path = format!("{}.{key}", setting.path);
            let name = key.to_ascii_lowercase();

            // Outside of headers, falcosidekick reads the value `%NAME` from the environment.
            if value.starts_with('%') && !is_header {
                let reason = format!("it is an environment variable; add its value to `{option}`");
                self.leave_out(&path, &reason);
            } else if is_header && name == "authorization" && value.starts_with("Bearer ") {
                // The token goes to a file. The text tells the user what to write into that file.
                let header = Section {
                    path,
                    ..setting.clone()
                };
                self.set_secret_file("bearer_token_file", &header, "(without `Bearer`)", target);
            } else if has_credentials(&value) || may_be_secret(&name, &value, is_header) {
                let reason = format!("it may be a secret; add it to `{option}` yourself");
                self.leave_out(&path, &reason);
            } else if !["labels", "annotations"].contains(&option) {
                insert(target, option, &key, value);
            } else if is_label(&key) {
                // Our labels and annotations are templates, so the text must be escaped.
                insert(target, option, &key, literal(&value));
            } else {
                self.leave_out(&path, "it is not the name of a label");
            }
        }
    }

    /// Moves the secret value of the imported `setting` to a file, and sets `option` in `target` to
    /// the path of that file. The file is only recorded in `self.secrets` here, with `about` as a
    /// remark for the user on the form of its content. Options that come from the same setting
    /// share one file.
    fn set_secret_file(
        &mut self,
        option: &str,
        setting: &Section<'_>,
        about: &str,
        target: &mut Value,
    ) {
        if let Some(file) = self
            .secrets
            .iter()
            .find(|file| file.setting == setting.path)
        {
            return set(target, option, file.path.display().to_string().into());
        }

        let path = self.free_path(&secrets::file_name(&setting.path));
        set(target, option, path.display().to_string().into());
        self.secrets.push(SecretFile {
            path,
            setting: setting.path.clone(),
            about: about.to_owned(),
            content: Secret(secrets::file_content(setting, about)),
        });
    }

    /// Sets an option to the path of a file with this content. The file is named after `path`, the
    /// setting from which the content was derived.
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

    /// Returns whether the result refers to files with secrets.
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

    /// Writes the files with secrets. The report then no longer asks the user to create them.
    pub(super) fn write_secrets(&mut self) -> anyhow::Result<()> {
        for file in self.secrets.drain(..) {
            file.write()?;
        }
        Ok(())
    }

    /// Returns an unused path for a file with a secret. Names can collide if two settings differ
    /// only in punctuation.
    fn free_path(&self, name: &str) -> PathBuf {
        let path = self.secrets_dir.join(name);
        if self.secrets.iter().any(|file| file.path == path) {
            self.free_path(&format!("{name}-2"))
        } else {
            path
        }
    }

    /// Reports all settings of a section that were not read.
    pub(super) fn leave_out_rest(&mut self, section: &Section<'_>, reason: Reason<'_>) {
        let path = section.path.to_ascii_lowercase();
        if is_empty(section.value) || self.used.contains(&path) {
            return;
        }

        // A section is reported as a whole only if none of its settings is known.
        let children = section.children();
        if !children.is_empty() && (path.is_empty() || self.knows_setting_below(&path)) {
            for child in &children {
                self.leave_out_rest(child, reason);
            }
        } else {
            let text = self.explain(&path, reason);
            self.leave_out(&section.path, &text);
        }
    }

    fn knows_setting_below(&self, path: &str) -> bool {
        let settings = self.used.iter().chain(&self.known);
        settings
            .filter_map(|setting| setting.strip_prefix(path))
            .any(|rest| rest.starts_with(['.', '[']))
    }

    /// Returns the text that the report has for an unread setting.
    fn explain(&self, path: &str, reason: Reason<'_>) -> String {
        match reason {
            Reason::Text(text) => text.to_owned(),
            Reason::ByTopKey(texts) => {
                let top_key = path.split(['.', '[']).next().unwrap_or_default();
                let text = texts[top_key].as_str().or(texts["else"].as_str());
                text.unwrap_or("no equivalent").to_owned()
            }
            Reason::Unknown => match self.similar_name(path) {
                Some(name) => format!("unknown value; did you mean {name}?"),
                None => "unknown value".to_owned(),
            },
        }
    }

    /// Returns the known setting in the same section whose name is most similar to this one.
    fn similar_name(&self, path: &str) -> Option<String> {
        let (parent, name) = path.split_at(path.rfind('.').map_or(0, |dot| dot + 1));
        let siblings: Vec<_> = self
            .known
            .iter()
            .filter_map(|known| known.strip_prefix(parent)?.split('.').next())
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

    /// Describes what the user still has to do. The text never contains the value of a setting,
    /// because the value may be a secret.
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
                file.about
            );
            text.push_str(&format!("{}\n", line.trim_end()));
        }

        if !self.left_out.is_empty() {
            text.push_str("Not imported:\n");
        }
        text.extend(self.notes().map(|note| format!("  {note}\n")));
        text
    }
}
