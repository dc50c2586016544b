//! The registry of receiver types, which builds receivers from the `receivers` configuration.

use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::sync::Arc;

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::Deserialize;
use serde_json::{Value, json};
use tiercel_config::yaml::{self, Node};
use tiercel_config::{Document, Located, Section};
use tiercel_detection::search::label;
use tiercel_http_client::OptionError;

use crate::filter::{CustomFields, FilteredArchive, read_matchers};
use crate::message::referenced_output_fields;
use crate::options::{
    BuiltReceiver, Context, DeliveryGuarantee, Kind, Mode, ReceiverConfig, built_without,
    properties,
};
use crate::{Receivers, presets, receivers};

/// Returns all receiver types: the native ones, then the presets.
pub(crate) fn kinds() -> impl Iterator<Item = &'static dyn Kind> {
    let native: &[&'static dyn Kind] = &[
        #[cfg(feature = "cloud")]
        &Native::<receivers::aws::CloudWatchLogsConfig>(PhantomData),
        &Native::<receivers::elasticsearch::ElasticsearchConfig>(PhantomData),
        &Native::<receivers::file::FileConfig>(PhantomData),
        #[cfg(feature = "kafka")]
        &Native::<receivers::kafka::KafkaConfig>(PhantomData),
        #[cfg(feature = "cloud")]
        &Native::<receivers::aws::KinesisConfig>(PhantomData),
        #[cfg(feature = "cloud")]
        &Native::<receivers::aws::LambdaConfig>(PhantomData),
        #[cfg(feature = "mqtt")]
        &Native::<receivers::mqtt::MqttConfig>(PhantomData),
        #[cfg(feature = "nats")]
        &Native::<receivers::nats::NatsConfig>(PhantomData),
        &Native::<receivers::policy_report::PolicyReportConfig>(PhantomData),
        #[cfg(feature = "postgresql")]
        &Native::<receivers::postgresql::PostgresqlConfig>(PhantomData),
        #[cfg(feature = "cloud")]
        &Native::<receivers::google::PubSubConfig>(PhantomData),
        #[cfg(feature = "rabbitmq")]
        &Native::<receivers::rabbitmq::RabbitmqConfig>(PhantomData),
        &Native::<receivers::redis::RedisConfig>(PhantomData),
        #[cfg(feature = "cloud")]
        &Native::<receivers::aws::S3Config>(PhantomData),
        #[cfg(feature = "cloud")]
        &Native::<receivers::aws::SecurityLakeConfig>(PhantomData),
        #[cfg(feature = "smtp")]
        &Native::<receivers::smtp::SmtpConfig>(PhantomData),
        #[cfg(feature = "cloud")]
        &Native::<receivers::aws::SnsConfig>(PhantomData),
        &Native::<receivers::splunk::SplunkConfig>(PhantomData),
        #[cfg(feature = "cloud")]
        &Native::<receivers::aws::SqsConfig>(PhantomData),
        &Native::<receivers::statsd::StatsdConfig>(PhantomData),
        &Native::<receivers::stdout::StdoutConfig>(PhantomData),
        #[cfg(feature = "cloud")]
        &Native::<receivers::google::StorageConfig>(PhantomData),
        &Native::<receivers::syslog::SyslogConfig>(PhantomData),
        &Native::<receivers::webhook::WebhookConfig>(PhantomData),
    ];
    native
        .iter()
        .copied()
        .chain(presets::all().iter().map(|preset| preset as &dyn Kind))
}

/// Returns the Cargo feature that a receiver type requires, if any.
fn required_feature(kind: &str) -> Option<&str> {
    match kind {
        "cloudwatch_logs" | "gcp_pubsub" | "gcp_storage" | "kinesis" | "lambda" | "s3"
        | "security_lake" | "sns" | "sqs" => Some("cloud"),
        "kafka" | "mqtt" | "nats" | "postgresql" | "rabbitmq" | "smtp" => Some(kind),
        _ => None,
    }
}

/// Options common to all receiver types.
#[derive(Debug, Deserialize, JsonSchema)]
struct CommonOptions {
    /// Receiver name, referenced by routes and `watchdog`.
    #[schemars(with = "String")]
    name: Located<String>,
    /// Delivery guarantee. Controls whether a notification is retried when it may already have been
    /// delivered. Default: `at_least_once`.
    #[schemars(with = "Option<DeliveryGuarantee>")]
    delivery: Option<Located<DeliveryGuarantee>>,
    /// Whether the receiver gets notifications or every alert. Default: `archive` for files, logs
    /// and databases, otherwise `notify`.
    #[schemars(with = "Option<Mode>")]
    mode: Option<Located<Mode>>,
    /// Whether messages include links to acknowledge the incident or silence the finding. Anyone
    /// who can see a message can use its links. Default: true if `external_url` is set.
    action_links: Option<bool>,
    /// Restricts an archive to alerts that satisfy all of these matchers, such as
    /// `priority <= warning`. Default: all alerts.
    #[schemars(with = "Option<Vec<String>>")]
    matchers: Option<Vec<Located<String>>>,
}

const COMMON_KEYS: [&str; 5] = ["name", "delivery", "mode", "action_links", "matchers"];

/// A receiver type implemented in Rust rather than as a preset. `C` is its configuration type.
struct Native<C>(PhantomData<fn() -> C>);

/// Builds the configured receivers and reports all errors to `document`.
///
/// Also returns the name of every entry, even if it failed to build. `external_url` is the web UI's
/// URL, used in links.
pub fn build(
    document: &mut Document,
    entries: &[Section],
    external_url: Option<&str>,
    custom_fields: &CustomFields,
) -> (Receivers, Vec<String>) {
    let mut receivers = Receivers::default();
    let mut names = Vec::new();
    for entry in entries {
        let Some(CommonOptions {
            name,
            delivery,
            mode,
            action_links,
            matchers,
        }) = document.read(entry)
        else {
            continue;
        };

        if name.value.is_empty() {
            document.error(&name, "expected a name");
        } else if names.contains(&name.value) {
            document.error(&name, format!("receiver `{}` is defined twice", name.value));
        }

        let built = build_entry(document, entry, &name, mode, external_url);
        if let Some((kind, _)) = &built {
            receivers.set_kind(&name.value, kind.name(), kind.is_human_facing());
        }

        match built.and_then(|(_, receiver)| receiver) {
            Some(BuiltReceiver::Notifier(notifier)) => {
                if let Some(matcher) = matchers.iter().flatten().next() {
                    document.error(
                        matcher,
                        "`matchers` only applies to archives; move the matchers to a route for \
                         this receiver",
                    );
                }
                let delivery = delivery.map(|delivery| delivery.value).unwrap_or_default();
                receivers.insert_notifier_with(
                    name.value.clone(),
                    notifier,
                    delivery,
                    action_links.unwrap_or(true),
                );
            }
            Some(BuiltReceiver::Archive(mut archive)) => {
                if let Some(delivery) = delivery {
                    document.error(
                        &delivery,
                        "archives always use at-least-once delivery; remove `delivery`",
                    );
                }
                if let Some(matchers) = matchers {
                    archive = Arc::new(FilteredArchive {
                        archive,
                        matchers: read_matchers(&matchers, custom_fields, document),
                    });
                }
                receivers.insert_archive(name.value.clone(), archive);
            }
            None => {
                let delivery = delivery.map(|delivery| delivery.value).unwrap_or_default();
                receivers.insert_unavailable(name.value.clone(), delivery);
            }
        }

        names.push(name.value);
        warn_about_unknown_fields(document, entry, custom_fields);
    }
    (receivers, names)
}

/// Warns about unknown output fields in templates, since they render as empty strings.
fn warn_about_unknown_fields(
    document: &mut Document,
    entry: &Section,
    custom_fields: &CustomFields,
) {
    for text in document.scalars(entry) {
        for name in referenced_output_fields(&text.value) {
            let hint = if label::COMMON.contains(&name) && !custom_fields.contains(name) {
                Some(format!("did you mean `{name}` without `output_fields`?"))
            } else {
                custom_fields.hint(name)
            };
            if let Some(hint) = hint {
                document.warn(&text, format!("unknown output field `{name}`"), hint);
            }
        }
    }
}

/// Builds an entry's receiver, or returns `None` if its type is missing or unknown. The type is
/// returned even if the build fails, because routing depends on the type and must be the same on
/// all cluster members.
fn build_entry(
    document: &mut Document,
    entry: &Section,
    name: &Located<String>,
    mode: Option<Located<Mode>>,
    external_url: Option<&str>,
) -> Option<(&'static dyn Kind, Option<BuiltReceiver>)> {
    // Besides the common keys, an entry must have exactly one key, which names its type.
    let mut sections: BTreeMap<String, Section> = document.read(entry)?;
    sections.retain(|key, _| !COMMON_KEYS.contains(&key.as_str()));
    let known_keys: Vec<&str> = COMMON_KEYS
        .into_iter()
        .chain(kinds().map(Kind::name))
        .collect();

    let mut found = None;
    for (key, section) in &sections {
        match kinds().find(|kind| kind.name() == key) {
            None => match required_feature(key) {
                Some(feature) => document.error(section, built_without(feature)),
                None => document.unknown_key(section, &known_keys),
            },
            Some(kind) if found.is_none() => found = Some((kind, section)),
            Some(_) => document.error(
                section,
                "a receiver can have only one type; move this to a separate receiver",
            ),
        }
    }
    if sections.is_empty() {
        document.error(
            name,
            format!(
                "receiver `{}` has no type; add one, such as `webhook` or `slack`",
                name.value
            ),
        );
    }
    let (kind, section) = found?;

    if let Some(mode) = mode
        .as_ref()
        .filter(|mode| !kind.modes().contains(&mode.value))
    {
        document.error(
            mode,
            format!(
                "`{}` does not support this mode; remove `mode`",
                kind.name()
            ),
        );
    }

    // The first supported mode is the default.
    let mode = mode
        .map(|mode| mode.value)
        .or(kind.modes().first().copied())?;

    // Building a receiver opens its files.
    if document.is_forbidden(section) {
        return Some((kind, None));
    }

    Some((
        kind,
        kind.build(document, section, &Context { mode, external_url }),
    ))
}

impl<C: ReceiverConfig> Kind for Native<C> {
    fn name(&self) -> &str {
        C::KIND
    }

    fn modes(&self) -> &[Mode] {
        C::MODES
    }

    fn is_human_facing(&self) -> bool {
        C::IS_HUMAN_FACING
    }

    fn build(
        &self,
        document: &mut Document,
        section: &Section,
        context: &Context<'_>,
    ) -> Option<BuiltReceiver> {
        let (config, shared) = document.read_both::<C, C::Shared>(section)?;
        let result = config.build(shared, context);
        result
            .map_err(|OptionError { key, reason }| document.error_in(section, key, reason))
            .ok()
    }

    fn schema(&self, generator: &mut SchemaGenerator) -> Schema {
        let mut schema = C::json_schema(generator);
        let mut shared = C::Shared::json_schema(generator);
        properties(&mut schema).append(properties(&mut shared));
        schema
    }

    fn example(&self) -> &str {
        C::EXAMPLE
    }
}

/// Returns the JSON schema for a `receivers` entry.
pub fn schema(generator: &mut SchemaGenerator) -> Schema {
    let mut schema = CommonOptions::json_schema(generator);
    let kinds = kinds().map(|kind| {
        let mut schema = kind.schema(generator);
        let example = yaml::parse(kind.example()).expect("example should be valid YAML");
        schema.insert(
            "examples".to_owned(),
            example.iter().map(Node::to_json).collect(),
        );
        (kind.name().to_owned(), Value::from(schema))
    });
    properties(&mut schema).extend(kinds);

    schema.insert("additionalProperties".to_owned(), json!(false));
    schema.insert(
        "description".to_owned(),
        json!("A name and exactly one receiver type."),
    );
    schema
}

#[cfg(test)]
mod tests {
    use std::fmt::Write as _;
    use std::fs;
    use std::path::Path;

    use expect_test::{Expect, expect};
    use tiercel_http_client::HttpOptions;

    use super::*;

    #[track_caller]
    fn check(text: &str, expected: Expect) {
        let mut document = Document::parse("receivers.yaml", text, "RECEIVERS__", []);
        let entries: Vec<Section> = document.read(&document.root()).unwrap();
        let (receivers, _) = build(&mut document, &entries, None, &CustomFields::default());
        let result = document.finish(Some(receivers));
        let names = |receivers: Receivers| {
            let notifiers = receivers
                .notifiers()
                .map(|(name, _)| format!("{name} notifies\n"));
            notifiers
                .chain(
                    receivers
                        .archives()
                        .map(|(name, _)| format!("{name} archives\n")),
                )
                .collect()
        };
        expected.assert_eq(&result.map_or_else(|errors| errors.to_string(), names));
    }

    #[test]
    fn required_features_match_cfg_attributes() {
        let source = include_str!("registry.rs");
        let cfg_features = source.lines().filter_map(|line| {
            let rest = line.trim().strip_prefix("#[cfg(feature = \"")?;
            rest.strip_suffix("\")]")
        });
        let features = kinds().filter_map(|kind| required_feature(kind.name()));
        assert_eq!(
            features.collect::<Vec<_>>(),
            cfg_features.collect::<Vec<_>>()
        );
    }

    /// Describes how a receiver type is tested, based on test doc comments of the form "Tests `a`,
    /// `b` against a server."
    fn tested_against(kind: &str) -> String {
        let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
        let dirs = fs::read_dir(source.join("receivers"))
            .unwrap()
            .map(|entry| entry.unwrap().path());
        let files = dirs
            .chain([source.join("presets")])
            .map(|dir| fs::read_to_string(dir.join("tests.rs")));
        let text: String = files.flatten().collect();
        let claims = text
            .lines()
            .filter_map(|line| line.strip_prefix("/// Tests ")?.split_once(" against "));
        let claims = claims.filter(|(kinds, _)| kinds.contains(&format!("`{kind}`")));
        let servers: Vec<_> = claims
            .map(|(_, server)| server.trim_end_matches('.'))
            .collect();
        match kind {
            // These have no third-party service to test against.
            "file" | "stdout" | "webhook" => String::new(),
            _ if servers.is_empty() => " **Experimental:** tested only against a mock.".to_owned(),
            _ => format!(" Tested against {}.", servers.join(" and ")),
        }
    }

    /// Generates `docs/reference/receivers.md` from the registry.
    #[test]
    fn documentation_is_up_to_date() {
        let mut text = "\
# Receivers

This page lists the receiver types for the shared configuration. In `notify` mode, a receiver gets notifications after routing, deduplication,
grouping, silencing and rate limiting. In `archive` mode, it gets every accepted alert. All HTTP receivers accept the same URL,
TLS, proxy, header, credential and timeout options as `webhook`. See also [notifications](../tasks/notifications.md) and [archives](../tasks/archives.md).

Each section notes what the receiver is tested against: a real server, a third-party emulator, or a mock based on the
service's documentation. None of the tests run against a hosted service. A receiver for a third-party service is
[experimental](stability.md#experimental) if it is tested only against a mock.

"
        .to_owned();
        let mut generator = SchemaGenerator::default();
        let mut all: Vec<_> = kinds().collect();
        all.sort_by_key(|kind| kind.name());
        for kind in all {
            let (name, schema) = (kind.name(), kind.schema(&mut generator));
            let description = |value: &Value| {
                value["description"]
                    .as_str()
                    .unwrap_or_default()
                    .replace('\n', " ")
            };
            let modes: Vec<_> = kind
                .modes()
                .iter()
                .map(|mode| format!("{mode:?}").to_lowercase())
                .collect();
            let schema = Value::from(schema);
            let tested = tested_against(name);
            write!(
                text,
                "## {name}\n\n{} Mode: {}.{tested}\n\n",
                description(&schema),
                modes.join(" or ")
            )
            .unwrap();

            // List the shared HTTP options only under `webhook`.
            let shared = HttpOptions::json_schema(&mut generator);
            let is_http = name != "webhook" && schema["properties"].get("url").is_some();
            let is_listed = |key: &str| {
                !is_http
                    || shared
                        .get("properties")
                        .is_none_or(|shared_keys| shared_keys.get(key).is_none())
            };
            for (key, option) in schema["properties"]
                .as_object()
                .into_iter()
                .flatten()
                .filter(|(key, _)| is_listed(key))
            {
                writeln!(text, "* `{key}`: {}", description(option)).unwrap();
            }
            let example = kind.example().replace('\n', "\n    ");
            write!(
                text,
                "\n```yaml\n- name: example\n  {name}:\n    {example}\n```\n\n"
            )
            .unwrap();
        }
        expect_test::expect_file!["../../../docs/reference/receivers.md"]
            .assert_eq(text.trim_end());
    }

    /// Builds a receiver and returns its configuration errors. The options start on line 3.
    fn errors_in(kind: &str, options: &[String]) -> Vec<String> {
        let text = format!("- name: test\n  {kind}:\n    {}\n", options.join("\n    "));
        let mut document = Document::parse("receivers.yaml", &text, "RECEIVERS__", []);
        let entries: Vec<Section> = document.read(&document.root()).unwrap();
        let is_unavailable = build(&mut document, &entries, None, &CustomFields::default())
            .0
            .is_unavailable("test");
        let errors = document.into_errors().lines();
        assert!(
            !is_unavailable || !errors.is_empty(),
            "no receiver and no error:\n{text}"
        );
        assert!(
            errors
                .iter()
                .all(|error| error.split(':').nth(1).unwrap().parse::<u32>().is_ok()),
            "{errors:?}"
        );
        errors
    }

    /// Mutates each receiver type's documented example, one top-level key at a time.
    #[test]
    fn reports_missing_misspelled_and_mistyped_keys() {
        let (mut key_count, mut problems) = (0, Vec::new());
        for kind in kinds() {
            let lines: Vec<String> = kind.example().lines().map(str::to_owned).collect();

            // Each unindented line starts a key.
            for (index, line) in lines
                .iter()
                .enumerate()
                .filter(|(_, line)| line.starts_with(char::is_alphabetic))
            {
                let (key, _) = line.split_once(':').unwrap();

                // The value extends to the next key or the end of the example.
                let end = (index + 1..).find(|next| {
                    lines
                        .get(*next)
                        .is_none_or(|next_line| next_line.starts_with(char::is_alphabetic))
                });
                let replace_key =
                    |new: &[String]| [&lines[..index], new, &lines[end.unwrap()..]].concat();

                // Removing the key must yield a working receiver or an error, which `errors_in`
                // asserts.
                errors_in(kind.name(), &replace_key(&[]));

                // Misspelled keys and type errors must be reported on the key's line.
                for (bad_line, expected) in [
                    (format!("{key}x: a"), "unknown key"),
                    (format!("{key}: [[]]"), "expected"),
                ] {
                    let errors =
                        errors_in(kind.name(), &replace_key(std::slice::from_ref(&bad_line)));

                    // The options start on line 3.
                    let location = format!("receivers.yaml:{}:", index + 3);
                    if !errors
                        .iter()
                        .any(|error| error.starts_with(&location) && error.contains(expected))
                    {
                        problems.push(format!("{}: {bad_line}: {errors:?}", kind.name()));
                    }
                }
                key_count += 1;
            }
        }
        assert!(key_count > 100, "found only {key_count} keys");
        assert!(problems.is_empty(), "{}", problems.join("\n"));

        // A missing required key is reported on the line that names the receiver type.
        let errors = errors_in("s3", &["region: eu-west-1".to_owned()]);
        assert_eq!(errors, ["receivers.yaml:2:3: missing key `[0].s3.bucket`"]);
    }

    #[test]
    fn builds_notifiers_and_archives() {
        check(
            r#"
- {name: a, stdout: {}}
- {name: b, delivery: at_most_once, webhook: {url: http://b/}}
- {name: c, file: {path: c.jsonl}}
- {name: d, mode: notify, file: {path: d.jsonl}}
"#,
            expect![[r#"
                a notifies
                b notifies
                d notifies
                c archives
            "#]],
        );
    }

    /// Every entry is invalid, to check that one error doesn't mask another.
    #[test]
    fn reports_all_errors_with_locations() {
        check(
            r#"
- {name: a}
- {name: b, stdout: {}, file: {path: /dev/null}}
- {name: b, webhok: {}}
- {stdout: {}}
- name: pager
  delivery: twice
  webhook: {ulr: http://pager, secretfile: /x, timeout: 9h}
- {name: c, webhook: {url: pager, basic_auth: {}}}
- {name: d, webhook: {url: http://pager, secret_file: /dev/null}}
- {name: e, file: {path: /nowhere/alerts.jsonl}}
- {name: f, mode: archive, stdout: {}}
- {name: g, delivery: at_most_once, file: {path: g.jsonl}}
- name: h
  webhook: {url: http://chat, title: "{{ rulle }}", body: '{"text": {{ title }}}'}
"#,
            expect![[r#"
                17 errors in the configuration

                error: receiver `a` has no type; add one, such as `webhook` or `slack`
                 --> receivers.yaml:2:10
                  |
                2 | - {name: a}
                  |          ^

                error: a receiver can have only one type; move this to a separate receiver
                 --> receivers.yaml:3:21
                  |
                3 | - {name: b, stdout: {}, file: {path: /dev/null}}
                  |                     ^

                error: receiver `b` is defined twice
                 --> receivers.yaml:4:10
                  |
                4 | - {name: b, webhok: {}}
                  |          ^

                error: unknown key `webhok`
                 --> receivers.yaml:4:13
                  |
                4 | - {name: b, webhok: {}}
                  |             ^^^^^^
                  |
                  = help: did you mean `webhook`?

                error: missing key `[3].name`
                 --> receivers.yaml:5:3
                  |
                5 | - {stdout: {}}
                  |   ^

                error: expected `at_least_once` or `at_most_once`, found `twice`
                 --> receivers.yaml:7:13
                  |
                7 |   delivery: twice
                  |             ^^^^^

                error: `url` or `url_file` is required
                 --> receivers.yaml:8:3
                  |
                8 |   webhook: {ulr: http://pager, secretfile: /x, timeout: 9h}
                  |   ^^^^^^^

                error: unknown key `ulr`
                 --> receivers.yaml:8:13
                  |
                8 |   webhook: {ulr: http://pager, secretfile: /x, timeout: 9h}
                  |             ^^^
                  |
                  = help: expected `secret_file`, `body`, `title`, `text`, `markup`, `incident_changes`, `batch_size`, `google_id_token`, `url`, `url_file`, `ca_file`, `cert_file`, `key_file`, `proxy_url`, `headers`, `basic_auth`, `bearer_token_file` or `timeout`

                error: unknown key `secretfile`
                 --> receivers.yaml:8:32
                  |
                8 |   webhook: {ulr: http://pager, secretfile: /x, timeout: 9h}
                  |                                ^^^^^^^^^^
                  |
                  = help: did you mean `secret_file`?

                error: expected http://host[:port]/path or https://host[:port]/path
                 --> receivers.yaml:9:28
                  |
                9 | - {name: c, webhook: {url: pager, basic_auth: {}}}
                  |                            ^^^^^

                error: missing key `[5].webhook.basic_auth.password_file`
                 --> receivers.yaml:9:35
                  |
                9 | - {name: c, webhook: {url: pager, basic_auth: {}}}
                  |                                   ^^^^^^^^^^

                error: missing key `[5].webhook.basic_auth.username`
                 --> receivers.yaml:9:35
                  |
                9 | - {name: c, webhook: {url: pager, basic_auth: {}}}
                  |                                   ^^^^^^^^^^

                error: /dev/null: expected one secret, or two during a rotation; found 0
                  --> receivers.yaml:10:55
                   |
                10 | - {name: d, webhook: {url: http://pager, secret_file: /dev/null}}
                   |                                                       ^^^^^^^^^

                error: directory /nowhere does not exist
                  --> receivers.yaml:11:26
                   |
                11 | - {name: e, file: {path: /nowhere/alerts.jsonl}}
                   |                          ^^^^^^^^^^^^^^^^^^^^^

                error: `stdout` does not support this mode; remove `mode`
                  --> receivers.yaml:12:19
                   |
                12 | - {name: f, mode: archive, stdout: {}}
                   |                   ^^^^^^^

                error: archives always use at-least-once delivery; remove `delivery`
                  --> receivers.yaml:13:23
                   |
                13 | - {name: g, delivery: at_most_once, file: {path: g.jsonl}}
                   |                       ^^^^^^^^^^^^

                error: unknown variable `rulle`; did you mean `rule`?
                  --> receivers.yaml:15:38
                   |
                15 |   webhook: {url: http://chat, title: "{{ rulle }}", body: '{"text": {{ title }}}'}
                   |                                      ^^^^^^^^^^^^^"#]],
        );
    }
}
