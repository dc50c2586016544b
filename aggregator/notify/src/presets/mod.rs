//! Presets: services that take JSON over HTTP. Each is a file in `presets/` with the parts of the
//! request as templates, and a kind of receiver of its own.
//!
//! ```yaml
//! about: Sends a push notification.            # for the documentation and for editors
//! api: https://example.org/api                 # where the service describes the request
//! options:                                     # besides those of every HTTP receiver
//!   token: {about: Token., secret: true}       # `token_file` in the configuration
//!   topic: {about: Topic., default: alerts}    # required without `default`
//! path: /publish                               # if the configured URL has none; or `url` for a service with one address
//! headers: {X-Token: "{{ options.token }}"}
//! people: true                                 # if people read it: an incident is one thread
//! markup: markdown                             # or `html`: texts and values are escaped for it
//! body: |                                      # variables: see `Message`; with `mode: archive`: `alerts`
//!   {"topic": {{ options.topic }}, "text": {{ text }}}
//! labels: {rule: "{{ rule }}"}                 # for the filter of this name; also `annotations`; users can add their own
//! error: "{{ response.error }}"                # what a response with status 2xx reports, if anything; also has `text`
//! update: {on: [acknowledged, resolved]}       # if the service can change what it received: see `UpdateOptions`
//! example: |-                                  # for the documentation; tested
//!   url: https://push.example.org
//!   token_file: /etc/tiercel/secrets/token
//! ```

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, LazyLock};

use ring::hmac;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::Deserialize;
use serde_json::json;
use tiercel_config::{Document, Located, Section};
use tiercel_http_client::{HttpClient, HttpOptions, OptionError, Url, read_secret};

use crate::message::{Globals, Markup, MessageTemplates, Template, UNUSED, percent_encode};
use crate::options::{BuiltReceiver, Context, Kind, Mode, properties};
use crate::receivers::batches::BatchReceiver;
use crate::receivers::webhook::{
    AlertWebhook, Destination, Notifications, UpdateOptions, Updates, Webhook,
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

/// Returns all presets by name.
pub(crate) fn all() -> &'static [Preset] {
    &PRESETS
}

/// A kind of receiver that is described by a file.
#[derive(Debug)]
pub(crate) struct Preset {
    name: &'static str,
    file: PresetFile,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct PresetFile {
    about: String,
    /// The URL of the service's documentation of the request.
    api: String,
    #[serde(default)]
    mode: PresetMode,
    #[serde(default)]
    options: BTreeMap<String, PresetOption>,
    url: Option<String>,
    path: Option<String>,
    #[serde(default)]
    query: BTreeMap<String, String>,
    #[serde(default)]
    headers: BTreeMap<String, String>,
    #[serde(default = "json_type")]
    content_type: String,
    #[serde(default)]
    people: bool,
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

fn json_type() -> String {
    "application/json".to_owned()
}

#[derive(Debug, Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
enum PresetMode {
    #[default]
    Notify,
    /// The preset is an archive that sends many alerts in one request.
    Archive,
    /// The preset sends notifications or, with `mode: archive`, each alert in a request of its own.
    /// Its body may therefore use only the keys of the JSON document.
    Both,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct PresetOption {
    about: String,
    default: Option<String>,
    /// The permitted values. If the list is empty, every value is permitted.
    #[serde(default)]
    values: Vec<String>,
    /// The value is read from a file.
    #[serde(default)]
    secret: bool,
}

/// Templates that people can set for notifications.
const TEXTS: [(&str, &str); 2] = [
    ("title", "Template for the first line."),
    (
        "text",
        "Template for the text. Default: the output of the rule.",
    ),
];

const BODY: &str =
    "Template that replaces the body. The default is in `aggregator/notify/presets`.";

const MAPPING: &str = "Names with templates for their values, such as `team: '{{ output_fields.team }}'`, in addition to the \
    defaults. An empty value removes one.";

impl Preset {
    fn parse((name, text): (&'static str, &'static str)) -> Self {
        let mut document = Document::parse(name, text, "", []);
        let file = document.read(&document.root());
        let file = document
            .finish(file)
            .unwrap_or_else(|errors| panic!("a test reads every preset: {errors}"));
        Self { name, file }
    }

    /// Returns the path of the preset's URL, if the service has a fixed URL.
    #[cfg(test)]
    pub(crate) fn service_path(&self) -> Option<String> {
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
        let service = Template::options(self.file.url.as_deref()?, &globals)
            .unwrap()
            .render(&())
            .unwrap();
        Some(Url::parse(&service).unwrap().path().to_owned())
    }

    /// Keys of the configuration besides those of every HTTP receiver, with their descriptions.
    fn keys(&self) -> Vec<(String, &str)> {
        let used = Template::variables(&self.file.body);
        let texts = TEXTS.into_iter().filter(|(name, _)| used.contains(*name));
        let texts = texts.map(|(name, about)| (name.to_owned(), about));
        let options = self
            .file
            .options
            .iter()
            .map(|(name, option)| (option.key(name), option.about.as_str()));
        let mappings = self.mappings().map(|(name, _)| (name.to_owned(), MAPPING));
        options
            .chain(texts)
            .chain(mappings)
            .chain([("body".to_owned(), BODY)])
            .collect()
    }

    /// Returns `labels` and `annotations` with their default templates, if the preset has any.
    fn mappings(&self) -> impl Iterator<Item = (&'static str, &BTreeMap<String, String>)> {
        let all = [
            ("labels", &self.file.labels),
            ("annotations", &self.file.annotations),
        ];
        all.into_iter().filter(|(_, defaults)| !defaults.is_empty())
    }

    /// Returns the value of each option of the preset, from the configured keys in `given` or from
    /// its default. Returns `None` if any is missing or invalid, which is reported to `document`.
    fn values(
        &self,
        document: &mut Document,
        section: &Section,
        given: &BTreeMap<String, String>,
    ) -> Option<BTreeMap<String, String>> {
        let mut values = BTreeMap::new();
        for (name, option) in &self.file.options {
            let key = option.key(name);
            let value = match (given.get(&key), &option.default) {
                (Some(path), _) if option.secret => {
                    read_secret(Path::new(path)).map_err(|error| error.to_string())
                }
                // `option.values` lists the allowed values. If it is empty, any value is allowed.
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

    /// Builds the HTTP client. The preset supplies what the configuration leaves out: the URL or
    /// its path, headers, and the query.
    fn client(&self, mut http: HttpOptions, globals: &Globals) -> Result<HttpClient, OptionError> {
        if http.url.is_none() && http.url_file.is_none() {
            http.url = self.default_url(globals)?;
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
        let query = self.file.query.iter().map(|(name, template)| {
            Ok((name.clone(), render_with_options("url", template, globals)?))
        });
        client.add_query(&query.collect::<Result<_, _>>()?);
        Ok(client)
    }

    /// Returns the URL of a service that has only one address. Options in it are percent-encoded.
    fn default_url(&self, globals: &Globals) -> Result<Option<String>, OptionError> {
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

    /// Builds the receiver in the mode of `context`. `given` has the configured keys of the preset.
    fn receiver(
        &self,
        http: HttpOptions,
        globals: &Globals,
        given: &BTreeMap<String, String>,
        context: &Context<'_>,
    ) -> Result<BuiltReceiver, OptionError> {
        let destination = Destination {
            client: self.client(http, globals)?,
            content_type: self.file.content_type.clone(),
            id_tokens: None,
            error: Some(Template::response(&self.file.error).expect("a test builds every preset")),
        };
        let source = given.get("body").unwrap_or(&self.file.body);
        let in_body = |error| OptionError::new("body", error);

        match (self.file.mode, context.mode) {
            // A preset that is only an archive has a body for a whole batch.
            (PresetMode::Archive, _) => {
                let body = Template::archive(source, globals, self.is_text()).map_err(in_body)?;
                Ok(BuiltReceiver::Archive(Arc::new(Webhook {
                    destination,
                    body,
                })))
            }
            // A preset that can also notify has a body for one alert, so it sends each alert in a
            // request of its own.
            (PresetMode::Both, Mode::Archive) => {
                let body = Some(Template::archive_one(source, globals).map_err(in_body)?);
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
                let texts = TEXTS.map(|(key, _)| given.get(key).map(String::as_str));
                let templates = MessageTemplates::compile(
                    source,
                    texts,
                    globals,
                    self.file.markup,
                    context.external_url,
                )?;
                let body = self.notifications(templates, &globals.options)?;
                Ok(BuiltReceiver::Notifier(Box::new(Webhook {
                    destination,
                    body,
                })))
            }
        }
    }

    fn is_text(&self) -> bool {
        self.file.content_type.starts_with("text/")
    }

    /// Whether the template `body` still works if the filter `name` does not exist.
    fn works_without_filter(&self, name: &str, body: &str, globals: &Globals) -> bool {
        let mut globals = globals.clone();
        globals.mappings.remove(name);
        Template::json(body, &globals).is_ok()
            || Template::archive(body, &globals, self.is_text()).is_ok()
    }

    /// Combines the templates with two optional features: updates of earlier messages
    /// (`send_resolved`), and the HMAC key that verifies webhook calls from the service
    /// (`webhook_secret`).
    fn notifications(
        &self,
        templates: MessageTemplates,
        options: &BTreeMap<String, String>,
    ) -> Result<Notifications, OptionError> {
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

        Ok(Notifications {
            signer: None,
            templates: Some(templates),
            updates,
            webhook_key,
        })
    }
}

/// Renders a template whose only variable is `options`. An error is reported for the option `key`.
fn render_with_options(
    key: &'static str,
    source: &str,
    globals: &Globals,
) -> Result<String, OptionError> {
    Template::options(source, globals)
        .and_then(|template| template.render(&()))
        .map_err(|error| OptionError::new(key, error))
}

/// Compiles the templates for labels or annotations. The user's entries in `given` extend or
/// replace the `defaults` of the preset, and their errors are reported to `document`.
fn mapping(
    defaults: &BTreeMap<String, String>,
    given: Option<Section>,
    document: &mut Document,
) -> BTreeMap<String, Template> {
    let compile = |source| Template::alert(source).expect("a test builds every preset");
    let mut templates: BTreeMap<_, _> = defaults
        .iter()
        .map(|(name, source)| (name.clone(), compile(source)))
        .collect();

    let given =
        given.and_then(|section| document.read::<BTreeMap<String, Located<String>>>(&section));
    for (name, source) in given.unwrap_or_default() {
        let is_word = name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        let has_valid_start = name.starts_with(|first: char| !first.is_ascii_digit());
        if !is_word || !has_valid_start {
            document.error(
                &source,
                format!("expected a name of letters, digits and `_`, found `{name}`"),
            );
        }

        match Template::alert(&source.value) {
            Ok(template) => drop(templates.insert(name, template)),
            Err(error) => document.error(&source, error.to_string()),
        }
    }

    templates
}

impl PresetOption {
    fn key(&self, name: &str) -> String {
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

    fn is_for_people(&self) -> bool {
        self.file.people
    }

    fn modes(&self) -> &[Mode] {
        match self.file.mode {
            PresetMode::Notify => &[Mode::Notify],
            PresetMode::Archive => &[Mode::Archive],
            PresetMode::Both => &[Mode::Notify, Mode::Archive],
        }
    }

    /// Builds a receiver from its section of the configuration, and reports errors to `document`. A
    /// mapping is a set of named templates, such as `labels` or `annotations`.
    fn build(
        &self,
        document: &mut Document,
        section: &Section,
        context: &Context<'_>,
    ) -> Option<BuiltReceiver> {
        // The section has the options that all HTTP receivers share, and the preset's own keys,
        // which are collected in `given`.
        let keys = self.keys();
        let names: Vec<&str> = keys.iter().map(|(name, _)| name.as_str()).collect();
        let (http, mut given) = document.read_with_further_keys::<HttpOptions>(section, &names)?;

        // The configured labels and annotations are added to those of the preset. This removes them
        // from `given`, so their names are noted first for the check below.
        let overridden: Vec<_> = self
            .mappings()
            .map(|(name, _)| name)
            .filter(|name| given.contains_key(*name))
            .collect();
        let mappings = self.mappings().map(|(name, defaults)| {
            (
                name,
                Arc::new(mapping(defaults, given.remove(name), document)),
            )
        });
        let mappings = mappings.collect();

        // All remaining keys have texts as their values.
        let given: BTreeMap<String, String> = given
            .into_iter()
            .filter_map(|(key, text)| Some((key, document.read(&text)?)))
            .collect();
        let globals = Globals {
            options: self.values(document, section, &given)?,
            mappings,
        };

        // A body prints a mapping with the filter of the same name. If a configured body works
        // without that filter, the configured mapping would have no effect.
        for name in overridden {
            if given
                .get("body")
                .is_some_and(|body| self.works_without_filter(name, body, &globals))
            {
                document.error_in(
                    section,
                    name,
                    format!("{UNUSED}; print it with `alert | {name}`"),
                );
            }
        }

        let built = self.receiver(http, &globals, &given, context);
        built
            .map_err(|OptionError { key, reason }| document.error_in(section, key, reason))
            .ok()
    }

    fn schema(&self, generator: &mut SchemaGenerator) -> Schema {
        // All presets refer to one definition of the shared options. This call adds it to `$defs`.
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
            "description": format!("{} ({})", self.file.about, self.file.api),
            "additionalProperties": false,
        });
        properties(&mut schema).extend(references);

        // The preset's own keys follow. A mapping, such as `labels`, is an object of templates.
        let options = self.keys().into_iter().map(|(name, about)| {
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
