//! Partitions alerts and produces them in batches.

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

/// Maximum size of one produce request to a partition. This is below the broker's default
/// `message.max.bytes`.
const BATCH_BYTES_MAX: usize = 900_000;

/// Fetch request limits, matching the Kafka consumer defaults.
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
    /// The SASL mechanism for password authentication. Authentication is skipped if no username is
    /// set.
    Password(fn(Credentials) -> SaslConfig),
    Token(OauthBearerCredentials),
}

/// Connections to all partitions of the topic.
pub(super) struct Producer {
    partitions: Vec<PartitionClient>,
    /// The first alert ID in the previous batch.
    previous_first_id: Option<String>,
}

impl Broker for Kafka {
    type Connection = Producer;

    fn brokers(&self) -> &Brokers {
        &self.brokers
    }

    /// Authenticates and opens a client for each partition of the topic.
    async fn connect(&self) -> anyhow::Result<Producer> {
        let addresses = self
            .brokers
            .addresses
            .iter()
            .map(ToString::to_string)
            .collect();
        // Disable the client's retries so that errors surface immediately. The archive retries the
        // batch anyway.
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

    /// Partitions messages by key and produces any that aren't already stored. Returns the alerts
    /// that are too large for the topic.
    async fn publish(
        &self,
        producer: &mut Producer,
        messages: Vec<Message>,
    ) -> anyhow::Result<Vec<RejectedAlert>> {
        let Producer {
            partitions,
            previous_first_id,
        } = producer;

        // A batch may be a retry in two cases:
        // - It's the first batch on this connection, so it may follow an error or a Raft leader
        //   change.
        // - It starts with the same alert as the previous batch, which means that the archive's
        //   progress wasn't committed to the Raft log.
        let first_id = messages.first().map(|message| message.alert_id.clone());
        let may_be_retry = previous_first_id.is_none() || *previous_first_id == first_id;
        *previous_first_id = first_id;

        let mut batches: Vec<Vec<Message>> = partitions.iter().map(|_| Vec::new()).collect();
        for message in messages {
            // Matches librdkafka's default partitioner.
            let partition = crc32fast::hash(message.subject.as_bytes()) as usize % batches.len();
            batches[partition].push(message);
        }

        if may_be_retry {
            let removals = partitions
                .iter()
                .zip(&mut batches)
                .map(|(partition, batch)| drop_already_stored(partition, batch));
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
    /// Produces messages to one partition, in order. Returns the alerts that are too large for the
    /// topic.
    async fn produce(
        &self,
        partition: &PartitionClient,
        messages: &[Message],
    ) -> Result<Vec<RejectedAlert>, Error> {
        let mut rejected = Vec::new();

        // Used as a stack: an oversized batch is split in two, with the first half on top.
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

            // The batch exceeds either our limit or the broker's.
            if let [message] = batch {
                rejected.push(message.rejection("exceeds the topic's max.message.bytes"));
            } else {
                let (first, second) = batch.split_at(batch.len() / 2);
                batches.extend([second, first]);
            }
        }
        Ok(rejected)
    }
}

/// Drops messages that are already at the tail of the partition. Kafka's idempotent producer
/// wouldn't help here: after a Raft leader change, the retry comes from another member, which is a
/// different producer.
async fn drop_already_stored(partition: &PartitionClient, messages: &mut Vec<Message>) {
    if messages.is_empty() {
        return;
    }
    match last_values(partition, messages.len()).await {
        Ok(stored) => messages.retain(|message| !stored.contains(message.document.as_bytes())),
        // The read fails if we don't have read permission, or if another producer uses an
        // unsupported codec. Send everything, since duplicates are better than lost alerts.
        Err(error) => tracing::debug!(%error, "failed to read partition tail"),
    }
}

/// Reads the values of a partition's last `count` records.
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
