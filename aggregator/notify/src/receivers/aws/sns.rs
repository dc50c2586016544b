//! Messages of a topic.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_alert::{Alert, FieldValue};
use tiercel_http_client::{HttpOptions, Method, OptionError, read_text};

use super::client::{AwsClient, AwsOptions, region_of};
use super::sqs::{MESSAGE_GROUP, message};
use crate::DeliveryError;
use crate::options::{BuiltReceiver, Context, Mode, ReceiverConfig};
use crate::receivers::batches::{BatchReceiver, Item, ItemError, Service};

/// Publishes alerts to Amazon SNS. FIFO topics get the ID of the alert as deduplication ID.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct SnsConfig {
    /// ARN of the topic.
    topic_arn: String,
    /// `json` (default) is the document. `text` is the output of the rule, with message attributes
    /// for filter policies: `priority`, `rule`, `source`, `tags`, `hostname` and the output fields.
    #[serde(default)]
    format: Format,
    #[serde(flatten)]
    aws: AwsOptions,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
enum Format {
    #[default]
    Json,
    Text,
}

#[derive(Debug)]
struct Topic {
    client: AwsClient,
    arn: String,
    format: Format,
}

impl ReceiverConfig for SnsConfig {
    const KIND: &'static str = "sns";
    const EXAMPLE: &'static str = "topic_arn: arn:aws:sns:eu-central-1:123456789012:alerts";
    type Shared = HttpOptions;

    // Most topics have people as subscribers.
    const MODES: &'static [Mode] = &[Mode::Notify, Mode::Archive];

    fn build(self, http: HttpOptions, context: &Context<'_>) -> Result<BuiltReceiver, OptionError> {
        let client = self
            .aws
            .client("sns", region_of(&self.topic_arn), None, http)?;
        Ok(BatchReceiver::build(
            Topic {
                client,
                arn: self.topic_arn,
                format: self.format,
            },
            context.mode,
        ))
    }
}

impl Topic {
    /// Returns the form of a `PublishBatch` request. The ID of each entry is its index.
    fn form(&self, items: &[Item]) -> String {
        let mut form = form_urlencoded::Serializer::new(String::new());
        form.extend_pairs([
            ("Action", "PublishBatch"),
            ("Version", "2010-03-31"),
            ("TopicArn", &self.arn),
        ]);

        // A form has no lists, so each key contains the number of its entry, counted from 1.
        for (index, item) in items.iter().enumerate() {
            let key =
                |name: &str| format!("PublishBatchRequestEntries.member.{}.{name}", index + 1);
            let is_text = self.format == Format::Text;

            // Both `printable` and `message` replace the characters that SNS rejects.
            let text = if is_text {
                printable(&item.alert.output)
            } else {
                message(&item.json)
            };
            form.append_pair(&key("Id"), &index.to_string())
                .append_pair(&key("Message"), &text);

            if is_text {
                for (number, (name, attribute)) in (1_usize..).zip(&attributes(&item.alert)) {
                    let attribute_key =
                        |part| key(&format!("MessageAttributes.entry.{number}.{part}"));
                    form.append_pair(&attribute_key("Name"), name);
                    form.append_pair(&attribute_key("Value.DataType"), attribute.data_type);
                    form.append_pair(&attribute_key("Value.StringValue"), &attribute.value);
                }
            }

            if self.arn.ends_with(".fifo") {
                form.append_pair(&key("MessageGroupId"), MESSAGE_GROUP);
                form.append_pair(&key("MessageDeduplicationId"), &item.id);
            }
        }

        form.finish()
    }
}

/// A message attribute, by which subscribers can filter.
struct Attribute {
    data_type: &'static str,
    value: String,
}

/// Returns the message attributes of an alert by name, without those that SNS rejects
/// (https://docs.aws.amazon.com/sns/latest/dg/sns-message-attributes.html).
fn attributes(alert: &Alert) -> BTreeMap<String, Attribute> {
    let fields = alert.fields.iter().map(|(name, value)| {
        let is_number = matches!(value, FieldValue::Signed(_) | FieldValue::Unsigned(_));
        let attribute = Attribute {
            data_type: if is_number { "Number" } else { "String" },
            value: printable(&value.texts().join(",")),
        };

        // SNS allows no brackets in names, so `proc.aname[2]` becomes `proc.aname.2`.
        (name.replace('[', ".").replace(']', ""), attribute)
    });

    let tags = alert.tags.join(",");
    let own = [
        ("priority", alert.priority.name()),
        ("rule", &*alert.rule),
        ("source", &*alert.source),
        ("tags", &*tags),
        ("hostname", &*alert.hostname),
    ];
    let own = own.map(|(name, value)| {
        let attribute = Attribute {
            data_type: "String",
            value: printable(value),
        };
        (name.to_owned(), attribute)
    });

    fields
        .chain(own)
        .filter(|(name, attribute)| !attribute.value.is_empty() && is_attribute_name(name))
        .collect()
}

/// Whether SNS accepts a name: words with dots between them, and without a prefix of AWS.
fn is_attribute_name(name: &str) -> bool {
    let is_word_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"_-".contains(&byte);
    let is_word = |part: &str| !part.is_empty() && part.bytes().all(is_word_byte);

    let lower_case = name.to_ascii_lowercase();
    let is_reserved = lower_case.starts_with("aws.") || lower_case.starts_with("amazon.");
    name.split('.').all(is_word) && !is_reserved
}

/// Replaces the characters that XML cannot contain.
fn printable(text: &str) -> String {
    let is_invalid = |letter: char| {
        letter < ' ' && !"\t\n\r".contains(letter) || matches!(letter, '\u{fffe}' | '\u{ffff}')
    };
    text.replace(is_invalid, "?")
}

impl Service for Topic {
    // https://docs.aws.amazon.com/sns/latest/api/API_PublishBatch.html
    const ITEMS_MAX: usize = 10;
    const BYTES_MAX: usize = 262_144;

    fn target(&self) -> String {
        self.arn.clone()
    }

    /// Publishes the items in one request. Returns those that SNS has not accepted. The `Id` of an
    /// entry is the index of its item, and `SenderFault` means that a retry would fail again.
    fn send<'a>(
        &'a self,
        items: &'a [Item],
    ) -> BoxFuture<'a, Result<Vec<ItemError>, DeliveryError>> {
        Box::pin(async {
            let headers = [(
                "content-type",
                "application/x-www-form-urlencoded; charset=utf-8",
            )];
            let response = self
                .client
                .send(Method::POST, "/", &headers, self.form(items).into_bytes())
                .await?;

            let text = read_text(response).await?;
            // The XML element `Failed` has one `member` for each entry that SNS did not accept.
            let failed = element(&text, "Failed")
                .unwrap_or_default()
                .split("</member>")
                .filter_map(|failed| {
                    let index = element(failed, "Id")?.parse().ok()?;
                    let value = |name| element(failed, name).unwrap_or_default();
                    let reason = format!("{}: {}", value("Code"), value("Message"));
                    Some(ItemError {
                        index,
                        reason,
                        retryable: value("SenderFault") != "true",
                    })
                });
            Ok(failed.collect())
        })
    }
}

/// Returns the text of the first XML element called `name`. A plain search suffices, because
/// responses of AWS contain neither attributes nor comments.
pub(super) fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = xml.split_once(&format!("<{name}>"))?;
    Some(rest.split_once(&format!("</{name}>"))?.0)
}
