//! Produces batches for all partitions.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use anyhow::Context as _;
use futures::future::{join_all, try_join_all};
use rskafka::BackoffConfig;
use rskafka::chrono::DateTime;
use rskafka::client::error::{Error, ProtocolError};
use rskafka::client::partition::{Compression, OffsetAt, PartitionClient, UnknownTopicHandling};
use rskafka::client::{ClientBuilder, Credentials, OauthBearerCredentials, SaslConfig};
use rskafka::record::Record;

use crate::RejectedAlert;
use crate::receivers::broker::{Broker, Brokers, Message};

/// The limit for the records of one request to a partition. It is below the default of the broker's
/// `message.max.bytes`.
const BATCH_BYTES_MAX: usize = 900_000;

/// Limits of a request that reads stored records. They are the defaults of Kafka's consumers.
const FETCH_BYTES_MAX: i32 = 1 << 20;
const FETCH_WAIT_MS: i32 = 500;

/// Produces to one topic.
pub(super) struct Kafka {
    pub(super) brokers: Brokers,
    pub(super) topic: String,
    pub(super) compression: Compression,
    pub(super) login: Login,
}

pub(super) enum Login {
    /// The SASL mechanism for user name and password. Without a user name, there is no login.
    Password(fn(Credentials) -> SaslConfig),
    Token(OauthBearerCredentials),
}

/// Connections to all partitions of the topic.
pub(super) struct Producer {
    partitions: Vec<PartitionClient>,
    /// The ID of the first alert of the previous batch.
    previous_first_id: Option<String>,
}

impl Broker for Kafka {
    type Connection = Producer;

    fn brokers(&self) -> &Brokers {
        &self.brokers
    }

    /// Logs in, and opens a client for each partition of the topic.
    async fn connect(&self) -> anyhow::Result<Producer> {
        let addresses = self
            .brokers
            .addresses
            .iter()
            .map(ToString::to_string)
            .collect();
        // The client's own retries are turned off, so that it reports errors at once. The archive
        // retries the batch anyway.
        let backoff = BackoffConfig {
            deadline: Some(Duration::ZERO),
            ..BackoffConfig::default()
        };
        let mut builder = ClientBuilder::new(addresses)
            .client_id("tiercel")
            .backoff_config(backoff);
        if let Some(tls) = &self.brokers.tls {
            builder = builder.tls_config(tls.clone());
        }

        match (&self.login, self.brokers.credentials()?) {
            (Login::Token(token), _) => {
                builder = builder.sasl_config(SaslConfig::Oauthbearer(token.clone()))
            }
            (Login::Password(mechanism), Some((username, password))) => {
                builder = builder.sasl_config(mechanism(Credentials::new(username, password)));
            }
            (Login::Password(_), None) => {}
        }
        let client = builder.build().await?;

        let mut topics = client.list_topics().await?.into_iter();
        let topic = topics.find(|topic| topic.name == self.topic && !topic.partitions.is_empty());
        let topic = topic.with_context(|| {
            format!("topic `{}` does not exist, or access is denied", self.topic)
        })?;

        let partitions = topic.partitions.into_iter();
        let partitions = partitions.map(|partition| {
            client.partition_client(&*self.topic, partition, UnknownTopicHandling::Error)
        });
        Ok(Producer {
            partitions: try_join_all(partitions).await?,
            previous_first_id: None,
        })
    }

    /// Distributes messages over the partitions by their subject, and produces those that are not
    /// stored yet. Returns the alerts that are too large for the topic.
    async fn publish(
        &self,
        producer: &mut Producer,
        messages: Vec<Message>,
    ) -> anyhow::Result<Vec<RejectedAlert>> {
        let Producer {
            partitions,
            previous_first_id,
        } = producer;

        // A batch may have been sent before in two cases. The first batch of a connection may
        // follow an error or a change of leader. A batch that starts with the same alert as the
        // previous batch means that the position of the archive was not committed.
        let first_id = messages.first().map(|message| message.alert_id.clone());
        let may_be_repeated = previous_first_id.is_none() || *previous_first_id == first_id;
        *previous_first_id = first_id;

        let mut batches: Vec<Vec<Message>> = partitions.iter().map(|_| Vec::new()).collect();
        for message in messages {
            // librdkafka chooses the partition in the same way by default.
            let partition = crc32fast::hash(message.subject.as_bytes()) as usize % batches.len();
            batches[partition].push(message);
        }

        if may_be_repeated {
            let removals = partitions
                .iter()
                .zip(&mut batches)
                .map(|(partition, batch)| remove_stored(partition, batch));
            join_all(removals).await;
        }

        let batches = partitions
            .iter()
            .zip(&batches)
            .map(|(partition, batch)| self.produce(partition, batch));
        Ok(try_join_all(batches).await?.concat())
    }
}

impl Kafka {
    /// Produces messages to one partition, in order. Returns the messages that are too large for
    /// it.
    async fn produce(
        &self,
        partition: &PartitionClient,
        messages: &[Message],
    ) -> Result<Vec<RejectedAlert>, Error> {
        let mut rejected = Vec::new();

        // This is a stack: a batch that is too large is replaced by its halves, the first on top.
        let mut batches = vec![messages];
        while let Some(batch) = batches.pop() {
            let bytes: usize = batch.iter().map(|message| message.document.len()).sum();
            if batch.len() < 2 || bytes <= BATCH_BYTES_MAX {
                match partition
                    .produce(batch.iter().map(record).collect(), self.compression)
                    .await
                {
                    Ok(_) => continue,
                    Err(Error::ServerError {
                        protocol_error: ProtocolError::MessageTooLarge,
                        ..
                    }) => {}
                    Err(error) => return Err(error),
                }
            }

            // The batch is too large, by our limit or by that of the broker.
            if let [message] = batch {
                rejected.push(message.rejected("larger than max.message.bytes of the topic"));
            } else {
                let (first, second) = batch.split_at(batch.len() / 2);
                batches.extend([second, first]);
            }
        }
        Ok(rejected)
    }
}

/// Removes the messages that are at the end of the partition already. The idempotent producer of
/// Kafka cannot do this, because the next leader is another producer.
async fn remove_stored(partition: &PartitionClient, messages: &mut Vec<Message>) {
    if messages.is_empty() {
        return;
    }
    match last_values(partition, messages.len()).await {
        Ok(stored) => messages.retain(|message| !stored.contains(message.document.as_bytes())),
        // Reading fails if the user lacks the permission, or if another producer uses an unknown
        // compression. All messages are then sent, because a duplicate is better than a loss.
        Err(error) => tracing::debug!(%error, "failed to read the end of a partition"),
    }
}

/// Reads the values of the last `count` records of a partition.
async fn last_values(partition: &PartitionClient, count: usize) -> Result<HashSet<Vec<u8>>, Error> {
    let end = partition.get_offset(OffsetAt::Latest).await?;
    let mut offset = end
        .saturating_sub_unsigned(count as u64)
        .max(partition.get_offset(OffsetAt::Earliest).await?);

    let mut values = HashSet::new();
    while offset < end {
        let (records, _) = partition
            .fetch_records(offset, 1..FETCH_BYTES_MAX, FETCH_WAIT_MS)
            .await?;
        offset = records.last().map_or(end, |last| last.offset + 1);
        values.extend(records.into_iter().filter_map(|stored| stored.record.value));
    }
    Ok(values)
}

fn record(message: &Message) -> Record {
    let received_at = i64::try_from(message.received_at.0)
        .ok()
        .and_then(DateTime::from_timestamp_millis);
    Record {
        key: Some(message.subject.clone().into_bytes()),
        value: Some(message.document.clone().into_bytes()),
        headers: BTreeMap::new(),
        timestamp: received_at.unwrap_or_default(),
    }
}
