//! Presets are declarative receiver types for services that accept JSON over HTTP. Each file in
//! `presets/` describes one service's request using templates.
//!
//! ```yaml
//! about: Sends a push notification.          # shown in the documentation and in editors
//! api: https://example.org/api               # the service's API reference
//! options:                                   # in addition to the common HTTP options
//!   token: {about: Token., secret: true}     # configured as `token_file`
//!   topic: {about: Topic., default: alerts}  # required unless it has a `default`
//! path: /publish                             # default path; use `url` for a fixed endpoint
//! headers: {X-Token: "{{ options.token }}"}
//! human_facing: true                         # send one thread per incident
//! markup: markdown                           # or `html`; determines how values are escaped
//! body: |                                    # see `Message` for variables; archives get `alerts`
//!   {"topic": {{ options.topic }}, "text": {{ text }}}
//! labels: {rule: "{{ rule }}"}               # user-extensible filter; likewise `annotations`
//! error: "{{ response.error }}"              # extracts an error from a 2xx `response` or `text`
//! update: {on: [acknowledged, resolved]}     # if messages can be updated; see `UpdateOptions`
//! example: |-                                # used in the documentation and in tests
//!   url: https://push.example.org
//!   token_file: /etc/tiercel/secrets/token
//! ```

mod activity;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, LazyLock};

use ring::hmac;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::Deserialize;
use serde_json::json;
use tiercel_config::{Document, Located, Section};
use tiercel_http_client::{HttpClient, HttpOptions, OptionError, Url, read_secret};

use self::activity::ArchiveWithActivity;
use crate::Archive;
use crate::message::{
    Globals, Markup, MessageTemplates, Template, UNUSED_OPTION_ERROR, percent_encode,
};
use crate::options::{BuiltReceiver, Context, Kind, Mode, properties};
use crate::receivers::batches::BatchReceiver;
use crate::receivers::webhook::{
    AlertWebhook, Destination, NotificationBody, UpdateOptions, Updates, Webhook,
};

macro_rules! presets {
    ($($name:literal),* $(,)?) => { [$(($name, include_str!(concat!("../../presets/", $name, ".yaml")))),*] };
}

const FILES: &[(&str, &str)] = &presets![
    "alertmanager",
    "alertmanager_webhook",
    "clickhouse",
    "cliq",
    "cloudevents",
    "datadog",
    "datadog_logs",
    "discord",
    "dynatrace",
    "google_chat",
    "google_secops",
    "gotify",
    "grafana",
    "grafana_oncall",
    "influxdb",
    "kafka_rest",
    "loki",
    "mattermost",
    "newrelic",
    "ntfy",
    "openobserve",
    "opsgenie",
    "otlp_logs",
    "otlp_traces",
    "pagerduty",
    "quickwit",
    "rocketchat",
    "slack",
    "splunk_oncall",
    "sumologic",
    "teams",
    "telegram",
    "victorialogs",
    "webex",
    "zincsearch",
];

static PRESETS: LazyLock<Vec<Preset>> =
    LazyLock::new(|| FILES.iter().copied().map(Preset::parse).collect());

/// Returns all presets, sorted by name.
pub(crate) fn all() -> &'static [Preset] {
    &PRESETS
}

/// A receiver type defined in a YAML file.
#[derive(Debug)]
pub(crate) struct Preset {
    name: &'static str,
    file: PresetFile,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct PresetFile {
    about: String,
    /// A link to the service's API reference.
    api: String,
    #[serde(default)]
    mode: PresetMode,
    #[serde(default)]
    options: BTreeMap<String, PresetOption>,
    url: Option<String>,
    path: Option<String>,
    #[serde(default)]
    query: BTreeMap<String, String>,
    /// If set, an archive also gets incident activity, with this query string instead of `query`.
    activity_query: Option<BTreeMap<String, String>>,
    #[serde(default)]
    headers: BTreeMap<String, String>,
    #[serde(default = "default_content_type")]
    content_type: String,
    #[serde(default)]
    human_facing: bool,
    #[serde(default)]
    markup: Markup,
    body: String,
    #[serde(default)]
    labels: BTreeMap<String, String>,
    #[serde(default)]
    annotations: BTreeMap<String, String>,
    #[serde(default)]
    error: String,
    update: Option<UpdateOptions>,
    example: String,
}

fn default_content_type() -> String {
    "application/json".to_owned()
}

#[derive(Debug, Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
enum PresetMode {
    #[default]
    Notify,
    /// An archive that sends a batch of alerts per request.
    Archive,
    /// Sends notifications or, with `mode: archive`, one request per alert. To work in both modes,
    /// the body template may only use the keys of the alert's JSON document.
    Both,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct PresetOption {
    about: String,
    default: Option<String>,
    /// The allowed values. If empty, any value is allowed.
    #[serde(default)]
    values: Vec<String>,
    /// Whether the value is read from a file.
    #[serde(default)]
    secret: bool,
}

/// User-configurable notification templates and their descriptions.
const TEMPLATE_OPTIONS: [(&str, &str); 2] = [
    ("title", "Template for the message title."),
    (
        "text",
        "Template for the message text. Defaults to the rule's output.",
    ),
];

const BODY_DESCRIPTION: &str =
    "Template that overrides the request body. See `aggregator/notify/presets` for the default.";

const MAPPING_DESCRIPTION: &str = "Map of names to value templates, such as `team: '{{ output_fields.team }}'`. Entries are \
     merged with the defaults. Set an empty value to remove a default.";

impl Preset {
    fn parse((name, text): (&'static str, &'static str)) -> Self {
        let mut document = Document::parse(name, text, "", []);
        let file = document.read(&document.root());
        let file = document
            .finish(file)
            .unwrap_or_else(|errors| panic!("invalid built-in preset: {errors}"));
        Self { name, file }
    }

    /// Returns the path of the preset's URL, if the service has a fixed URL.
    #[cfg(test)]
    pub(crate) fn fixed_url_path(&self) -> Option<String> {
        let options = self
            .file
            .options
            .keys()
            .map(|name| (name.clone(), format!("my-{name}")))
            .collect();
        let globals = Globals {
            options,
            ..Globals::default()
        };
        let url = Template::options(self.file.url.as_deref()?, &globals)
            .unwrap()
            .render(&())
            .unwrap();
        Some(Url::parse(&url).unwrap().path().to_owned())
    }

    /// Returns the preset-specific configuration keys and their descriptions.
    fn config_keys(&self) -> Vec<(String, &str)> {
        let used = Template::variables(&self.file.body);
        let templates = TEMPLATE_OPTIONS
            .into_iter()
            .filter(|(name, _)| used.contains(*name));
        let templates = templates.map(|(name, about)| (name.to_owned(), about));
        let options = self
            .file
            .options
            .iter()
            .map(|(name, option)| (option.config_key(name), option.about.as_str()));
        let mappings = self
            .mappings()
            .map(|(name, _)| (name.to_owned(), MAPPING_DESCRIPTION));
        options
            .chain(templates)
            .chain(mappings)
            .chain([("body".to_owned(), BODY_DESCRIPTION)])
            .collect()
    }

    /// Returns the preset's mappings (`labels` and `annotations`, which map names to templates)
    /// with their default entries. Omits any mapping that the preset doesn't define.
    fn mappings(&self) -> impl Iterator<Item = (&'static str, &BTreeMap<String, String>)> {
        let all = [
            ("labels", &self.file.labels),
            ("annotations", &self.file.annotations),
        ];
        all.into_iter().filter(|(_, defaults)| !defaults.is_empty())
    }

    /// Resolves each option from `configured` or its default. If any are missing or invalid,
    /// reports them to `document` and returns `None`.
    fn resolve_options(
        &self,
        document: &mut Document,
        section: &Section,
        configured: &BTreeMap<String, String>,
    ) -> Option<BTreeMap<String, String>> {
        let mut values = BTreeMap::new();
        for (name, option) in &self.file.options {
            let key = option.config_key(name);
            let value = match (configured.get(&key), &option.default) {
                (Some(path), _) if option.secret => {
                    read_secret(Path::new(path)).map_err(|error| error.to_string())
                }
                (Some(value), _) if option.values.is_empty() || option.values.contains(value) => {
                    Ok(value.clone())
                }
                (Some(value), _) => Err(format!(
                    "expected `{}`, found `{value}`",
                    option.values.join("` or `")
                )),
                (None, Some(default)) => Ok(default.clone()),
                (None, None) => {
                    document.error(section, format!("missing key `{key}`: {}", option.about));
                    continue;
                }
            };

            match value {
                Ok(value) => drop(values.insert(name.clone(), value)),
                Err(reason) => document.error_in(section, &key, reason),
            }
        }

        (values.len() == self.file.options.len()).then_some(values)
    }

    /// Builds the HTTP client, using the preset's defaults for the URL, path and headers.
    fn build_client(
        &self,
        mut http: HttpOptions,
        query: &BTreeMap<String, String>,
        globals: &Globals,
    ) -> Result<HttpClient, OptionError> {
        if http.url.is_none() && http.url_file.is_none() {
            http.url = self.fixed_url(globals)?;
        }
        if let Some(mut url) = http.url.as_deref().and_then(|url| Url::parse(url).ok()) {
            if let Some(path) = self.file.path.as_deref().filter(|_| url.path() == "/") {
                url.set_path(&render_with_options("url", path, globals)?);
            }
            http.url = Some(url.to_string());
        }

        for (name, template) in &self.file.headers {
            let value = render_with_options("headers", template, globals)?;
            if !value.is_empty() {
                http.headers.entry(name.clone()).or_insert(value);
            }
        }

        let mut client = http.client(&["content-type"])?;
        let query = query.iter().map(|(name, template)| {
            Ok((name.clone(), render_with_options("url", template, globals)?))
        });
        client.add_query(&query.collect::<Result<_, _>>()?);
        Ok(client)
    }

    /// Returns the service's fixed URL, if it has one. Interpolated options are percent-encoded.
    fn fixed_url(&self, globals: &Globals) -> Result<Option<String>, OptionError> {
        let Some(template) = &self.file.url else {
            return Ok(None);
        };

        let options = globals
            .options
            .iter()
            .map(|(name, value)| (name.clone(), percent_encode(value)))
            .collect();
        let encoded = Globals {
            options,
            ..Globals::default()
        };
        render_with_options("url", template, &encoded).map(Some)
    }

    fn build_destination(
        &self,
        http: HttpOptions,
        query: &BTreeMap<String, String>,
        globals: &Globals,
    ) -> Result<Destination, OptionError> {
        Ok(Destination {
            client: self.build_client(http, query, globals)?,
            content_type: self.file.content_type.clone(),
            id_tokens: None,
            error_template: Some(
                Template::response(&self.file.error)
                    .expect("built-in presets are validated by tests"),
            ),
        })
    }

    /// Builds an archive whose `body` template renders an entire batch.
    fn build_batch_archive(
        &self,
        http: &HttpOptions,
        body: &str,
        globals: &Globals,
    ) -> Result<Arc<dyn Archive>, OptionError> {
        let build = |query| -> Result<_, OptionError> {
            Ok(Webhook {
                destination: self.build_destination(http.clone(), query, globals)?,
                body: Template::archive_batch(body, globals, self.has_text_body())
                    .map_err(|error| OptionError::new("body", error))?,
            })
        };

        let alerts = build(&self.file.query)?;
        let Some(activity_query) = &self.file.activity_query else {
            return Ok(Arc::new(alerts));
        };
        let activity = Arc::new(build(activity_query)?);
        Ok(Arc::new(ArchiveWithActivity { alerts, activity }))
    }

    /// Builds the receiver in the requested mode.
    fn build_receiver(
        &self,
        http: HttpOptions,
        globals: &Globals,
        configured: &BTreeMap<String, String>,
        context: &Context<'_>,
    ) -> Result<BuiltReceiver, OptionError> {
        let source = configured.get("body").unwrap_or(&self.file.body);
        let body_error = |error| OptionError::new("body", error);

        match (self.file.mode, context.mode) {
            (PresetMode::Archive, _) => self
                .build_batch_archive(&http, source, globals)
                .map(BuiltReceiver::Archive),
            // A dual-mode preset's body renders a single alert, so send one request per alert.
            (PresetMode::Both, Mode::Archive) => {
                let destination = self.build_destination(http, &self.file.query, globals)?;
                let body = Some(Template::alert_json(source, globals).map_err(body_error)?);
                Ok(BatchReceiver::build(
                    AlertWebhook {
                        destination,
                        signer: None,
                        body,
                        batch_size: 1,
                    },
                    Mode::Archive,
                ))
            }
            (PresetMode::Notify, _) | (PresetMode::Both, Mode::Notify) => {
                let destination = self.build_destination(http, &self.file.query, globals)?;
                let overrides =
                    TEMPLATE_OPTIONS.map(|(key, _)| configured.get(key).map(String::as_str));
                let templates = MessageTemplates::compile(
                    source,
                    overrides,
                    globals,
                    self.file.markup,
                    context.external_url,
                )?;
                let body = self.notification_body(templates, &globals.options)?;
                Ok(BuiltReceiver::Notifier(Box::new(Webhook {
                    destination,
                    body,
                })))
            }
        }
    }

    fn has_text_body(&self) -> bool {
        self.file.content_type.starts_with("text/")
    }

    /// Whether the `body` template still works without the named filter.
    fn works_without_filter(&self, name: &str, body: &str, globals: &Globals) -> bool {
        let mut globals = globals.clone();
        globals.mappings.remove(name);
        Template::json(body, &globals).is_ok()
            || Template::archive_batch(body, &globals, self.has_text_body()).is_ok()
    }

    /// Combines the templates with two optional features: updates to earlier messages
    /// (`send_resolved`), and the HMAC key that verifies webhook calls from the service
    /// (`webhook_secret`).
    fn notification_body(
        &self,
        templates: MessageTemplates,
        options: &BTreeMap<String, String>,
    ) -> Result<NotificationBody, OptionError> {
        let sends_updates = options
            .get("send_resolved")
            .is_none_or(|value| value == "true");
        let updates = self.file.update.as_ref().filter(|_| sends_updates);
        let updates = updates
            .map(Updates::new)
            .transpose()
            .map_err(|error| OptionError::new("update", error))?;

        let secret = options
            .get("webhook_secret")
            .filter(|secret| !secret.is_empty());
        let webhook_key = secret.map(|secret| hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()));

        Ok(NotificationBody {
            signer: None,
            templates: Some(templates),
            updates,
            wants_changes: false,
            webhook_key,
        })
    }
}

/// Renders a template whose only variable is `options`, attributing any error to `key`.
fn render_with_options(
    key: &'static str,
    source: &str,
    globals: &Globals,
) -> Result<String, OptionError> {
    Template::options(source, globals)
        .and_then(|template| template.render(&()))
        .map_err(|error| OptionError::new(key, error))
}

/// Compiles label or annotation templates, merging `overrides` into the preset's `defaults`.
/// Reports errors to `document`.
fn compile_mapping(
    defaults: &BTreeMap<String, String>,
    overrides: Option<Section>,
    document: &mut Document,
) -> BTreeMap<String, Template> {
    let compile =
        |source| Template::alert_text(source).expect("built-in presets are validated by tests");
    let mut templates: BTreeMap<_, _> = defaults
        .iter()
        .map(|(name, source)| (name.clone(), compile(source)))
        .collect();

    let overrides =
        overrides.and_then(|section| document.read::<BTreeMap<String, Located<String>>>(&section));
    for (name, source) in overrides.unwrap_or_default() {
        let has_valid_chars = name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        let has_valid_start = name.starts_with(|first: char| !first.is_ascii_digit());
        if !has_valid_chars || !has_valid_start {
            document.error(
                &source,
                format!(
                    "invalid name `{name}`: use only letters, digits and `_`, and don't start \
                     with a digit"
                ),
            );
        }

        match Template::alert_text(&source.value) {
            Ok(template) => drop(templates.insert(name, template)),
            Err(error) => document.error(&source, error.to_string()),
        }
    }

    templates
}

impl PresetOption {
    fn config_key(&self, name: &str) -> String {
        if self.secret {
            format!("{name}_file")
        } else {
            name.to_owned()
        }
    }
}

impl Kind for Preset {
    fn name(&self) -> &str {
        self.name
    }

    fn is_human_facing(&self) -> bool {
        self.file.human_facing
    }

    fn modes(&self) -> &[Mode] {
        match self.file.mode {
            PresetMode::Notify => &[Mode::Notify],
            PresetMode::Archive => &[Mode::Archive],
            PresetMode::Both => &[Mode::Notify, Mode::Archive],
        }
    }

    fn build(
        &self,
        document: &mut Document,
        section: &Section,
        context: &Context<'_>,
    ) -> Option<BuiltReceiver> {
        // Separate the common HTTP options from the preset's own keys.
        let keys = self.config_keys();
        let names: Vec<&str> = keys.iter().map(|(name, _)| name.as_str()).collect();
        let (http, mut configured) =
            document.read_with_extra_keys::<HttpOptions>(section, &names)?;

        // Merging labels and annotations removes them from `configured`, so first record which ones
        // were set.
        let overridden: Vec<_> = self
            .mappings()
            .map(|(name, _)| name)
            .filter(|name| configured.contains_key(*name))
            .collect();
        let mappings = self.mappings().map(|(name, defaults)| {
            (
                name,
                Arc::new(compile_mapping(defaults, configured.remove(name), document)),
            )
        });
        let mappings = mappings.collect();

        // All remaining values are strings.
        let configured: BTreeMap<String, String> = configured
            .into_iter()
            .filter_map(|(key, text)| Some((key, document.read(&text)?)))
            .collect();
        let globals = Globals {
            options: self.resolve_options(document, section, &configured)?,
            mappings,
        };

        // The body accesses a mapping through the filter of the same name. If a custom body works
        // without that filter, the mapping has no effect.
        for name in overridden {
            if configured
                .get("body")
                .is_some_and(|body| self.works_without_filter(name, body, &globals))
            {
                document.error_in(
                    section,
                    name,
                    format!("{UNUSED_OPTION_ERROR}; include it with `alert | {name}`"),
                );
            }
        }

        let built = self.build_receiver(http, &globals, &configured, context);
        built
            .map_err(|OptionError { key, reason }| document.error_in(section, key, reason))
            .ok()
    }

    fn schema(&self, generator: &mut SchemaGenerator) -> Schema {
        // Add the shared options to `$defs` so that every preset can reference them.
        generator.subschema_for::<HttpOptions>();
        let mut shared_schema = HttpOptions::json_schema(generator);
        let shared_keys = properties(&mut shared_schema).keys();
        let references = shared_keys.map(|key| {
            (
                key.clone(),
                json!({"$ref": format!("#/$defs/HttpOptions/properties/{key}")}),
            )
        });

        let mut schema = json_schema!({
            "type": "object",
            "description": format!("{} See <{}>.", self.file.about, self.file.api),
            "additionalProperties": false,
        });
        properties(&mut schema).extend(references);

        // Add the preset's own keys. Mappings such as `labels` are objects.
        let options = self.config_keys().into_iter().map(|(name, about)| {
            let is_mapping = self.mappings().any(|(mapping, _)| mapping == name);
            let types = if is_mapping {
                json!("object")
            } else {
                json!(["string", "integer", "boolean"])
            };
            (name, json!({"description": about, "type": types}))
        });
        properties(&mut schema).extend(options);
        schema
    }

    fn example(&self) -> &str {
        &self.file.example
    }
}

#[cfg(test)]
mod tests;
