//! Amazon SNS receiver.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_alert::{Alert, FieldValue};
use tiercel_http_client::{HttpOptions, Method, OptionError, read_text};

use super::client::{AwsClient, AwsOptions, region_from_arn};
use super::sqs::{MESSAGE_GROUP, escape_noncharacters};
use crate::DeliveryError;
use crate::options::{BuiltReceiver, Context, Mode, ReceiverConfig};
use crate::receivers::batches::{BatchReceiver, Item, ItemError, Service};

/// Publishes alerts to Amazon SNS. FIFO topics use the alert ID as the deduplication ID.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct SnsConfig {
    /// Topic ARN.
    topic_arn: String,
    /// Message format. `json` (default) sends the JSON document. `text` sends the rule output, with
    /// message attributes for filter policies: `priority`, `rule`, `source`, `tags`, `hostname` and
    /// the output fields.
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

    // Default to notifications because most topics have human subscribers.
    const MODES: &'static [Mode] = &[Mode::Notify, Mode::Archive];

    fn build(self, http: HttpOptions, context: &Context<'_>) -> Result<BuiltReceiver, OptionError> {
        let client = self
            .aws
            .client("sns", region_from_arn(&self.topic_arn), None, http)?;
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
    /// Returns the form-encoded body of a `PublishBatch` request. Each entry's ID is its index.
    fn publish_batch_body(&self, items: &[Item]) -> String {
        let mut form = form_urlencoded::Serializer::new(String::new());
        form.extend_pairs([
            ("Action", "PublishBatch"),
            ("Version", "2010-03-31"),
            ("TopicArn", &self.arn),
        ]);

        // Form encoding has no lists, so each key includes a 1-based entry number.
        for (index, item) in items.iter().enumerate() {
            let key =
                |name: &str| format!("PublishBatchRequestEntries.member.{}.{name}", index + 1);
            let is_text = self.format == Format::Text;

            let text = if is_text {
                replace_invalid_xml_chars(&item.alert.output)
            } else {
                escape_noncharacters(&item.json)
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

/// A message attribute that subscribers can filter on.
struct Attribute {
    data_type: &'static str,
    value: String,
}

/// Returns an alert's message attributes by name, omitting any that SNS would reject
/// (https://docs.aws.amazon.com/sns/latest/dg/sns-message-attributes.html).
fn attributes(alert: &Alert) -> BTreeMap<String, Attribute> {
    let fields = alert.fields.iter().map(|(name, value)| {
        let is_number = matches!(value, FieldValue::Signed(_) | FieldValue::Unsigned(_));
        let attribute = Attribute {
            data_type: if is_number { "Number" } else { "String" },
            value: replace_invalid_xml_chars(&value.to_strings().join(",")),
        };

        // SNS doesn't allow brackets in names, so `proc.aname[2]` becomes `proc.aname.2`.
        (name.replace('[', ".").replace(']', ""), attribute)
    });

    let tags = alert.tags.join(",");
    let metadata = [
        ("priority", alert.priority.name()),
        ("rule", &*alert.rule),
        ("source", &*alert.source),
        ("tags", &*tags),
        ("hostname", &*alert.hostname),
    ];
    let metadata = metadata.map(|(name, value)| {
        let attribute = Attribute {
            data_type: "String",
            value: replace_invalid_xml_chars(value),
        };
        (name.to_owned(), attribute)
    });

    fields
        .chain(metadata)
        .filter(|(name, attribute)| !attribute.value.is_empty() && is_valid_attribute_name(name))
        .collect()
}

/// Whether SNS accepts `name`. Attribute names are dot-separated words and can't use a prefix
/// reserved by AWS.
fn is_valid_attribute_name(name: &str) -> bool {
    let is_word_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"_-".contains(&byte);
    let is_word = |part: &str| !part.is_empty() && part.bytes().all(is_word_byte);

    let lowercase = name.to_ascii_lowercase();
    let is_reserved = lowercase.starts_with("aws.") || lowercase.starts_with("amazon.");
    name.split('.').all(is_word) && !is_reserved
}

fn replace_invalid_xml_chars(text: &str) -> String {
    let is_invalid =
        |c: char| c < ' ' && !"\t\n\r".contains(c) || matches!(c, '\u{fffe}' | '\u{ffff}');
    text.replace(is_invalid, "?")
}

impl Service for Topic {
    // https://docs.aws.amazon.com/sns/latest/api/API_PublishBatch.html
    const ITEMS_MAX: usize = 10;
    const BYTES_MAX: usize = 262_144;

    fn target(&self) -> String {
        self.arn.clone()
    }

    /// Publishes the items in one request and returns the failures. `SenderFault` marks a failure
    /// as permanent.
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
                .send(
                    Method::POST,
                    "/",
                    &headers,
                    self.publish_batch_body(items).into_bytes(),
                )
                .await?;

            let text = read_text(response).await?;
            // The `Failed` element has one `member` per rejected entry.
            let failed = xml_element_text(&text, "Failed")
                .unwrap_or_default()
                .split("</member>")
                .filter_map(|entry| {
                    let index = xml_element_text(entry, "Id")?.parse().ok()?;
                    let value = |name| xml_element_text(entry, name).unwrap_or_default();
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

/// Returns the text of the first XML element called `name`. A substring search is enough because
/// the elements that we read have no attributes or comments.
pub(super) fn xml_element_text<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = xml.split_once(&format!("<{name}>"))?;
    Some(rest.split_once(&format!("</{name}>"))?.0)
}
