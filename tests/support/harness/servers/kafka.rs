//! A Kafka broker for archive tests, backed by librdkafka's mock cluster.

use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context;
use futures::future::try_join_all;
use rskafka::chrono::DateTime;
use rskafka::client::ClientBuilder;
use rskafka::client::partition::{Compression, OffsetAt, PartitionClient, UnknownTopicHandling};
use rskafka::record::Record;
use tiercel_ports::free_address;
use tokio::runtime::Runtime;

use crate::harness::binaries::tool;
use crate::harness::daemon::Daemon;
use crate::harness::wait::wait_for;

const TOPIC: &str = "falco";

/// The broker keeps only the last 5 MB of each partition, so a 140,000-alert benchmark needs many
/// partitions.
const PARTITIONS: i32 = 64;

/// Size of each message that [`Kafka::produce`] sends. A JSON-encoded alert is about this size.
const MESSAGE_BYTES: usize = 1_000;

/// How long to wait for the broker to accept connections.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(30);

/// An in-memory broker on loopback, stopped when dropped.
#[derive(Debug)]
pub struct Kafka {
    address: SocketAddr,
    partitions: Vec<PartitionClient>,
    runtime: Runtime,
    daemon: Daemon,
}

impl Kafka {
    /// Starts a broker with a `falco` topic. Returns `None` if `dev/setup.sh` hasn't installed the
    /// broker.
    ///
    /// # Errors
    /// Fails if the broker does not start.
    pub fn start(directory: &Path) -> anyhow::Result<Option<Self>> {
        let Some(python) = tool("python3") else {
            return Ok(None);
        };

        let address = free_address()?;
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../dev/kafka.py");
        let arguments = [script, &address.port().to_string(), &PARTITIONS.to_string()];
        let daemon = Daemon::start("kafka", &python, &arguments, directory)?;
        wait_for("the broker", STARTUP_TIMEOUT, || {
            TcpStream::connect(address).ok()
        })
        .with_context(|| daemon.log_tail())?;

        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()?;
        let partitions = runtime.block_on(connect(address, PARTITIONS))?;
        Ok(Some(Self {
            address,
            partitions,
            runtime,
            daemon,
        }))
    }

    /// Returns the address that clients connect to.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the number of messages in the topic.
    ///
    /// # Errors
    /// Fails if the broker does not respond.
    pub fn message_count(&self) -> anyhow::Result<u64> {
        let end_offsets = try_join_all(
            self.partitions
                .iter()
                .map(|partition| partition.get_offset(OffsetAt::Latest)),
        );
        Ok(self
            .runtime
            .block_on(end_offsets)?
            .into_iter()
            .sum::<i64>()
            .try_into()?)
    }

    /// Returns the process.
    pub fn daemon(&self) -> &Daemon {
        &self.daemon
    }

    /// Returns the values of all messages.
    ///
    /// # Errors
    /// Fails if the broker does not respond or has already discarded a partition's oldest messages.
    pub fn values(&self) -> anyhow::Result<Vec<Vec<u8>>> {
        let mut values = Vec::new();
        for partition in &self.partitions {
            let end = self
                .runtime
                .block_on(partition.get_offset(OffsetAt::Latest))?;
            let mut offset = 0;
            while offset < end {
                let (records, _) =
                    self.runtime
                        .block_on(partition.fetch_records(offset, 1..4 << 20, 500))?;
                offset = records
                    .last()
                    .context("the broker returned no message")?
                    .offset
                    + 1;
                values.extend(
                    records
                        .into_iter()
                        .map(|fetched| fetched.record.value.unwrap_or_default()),
                );
            }
        }
        Ok(values)
    }

    /// Sends `message_count` messages, split evenly across `connection_count` concurrent
    /// connections. Each connection sends one message at a time. Returns the throughput in messages
    /// per second.
    ///
    /// # Errors
    /// Fails if the broker rejects a message.
    pub fn produce(&self, message_count: u64, connection_count: u64) -> anyhow::Result<f64> {
        let message = Record {
            key: None,
            value: Some(vec![b'-'; MESSAGE_BYTES]),
            headers: BTreeMap::new(),
            timestamp: DateTime::default(),
        };
        self.runtime.block_on(async {
            let partitions =
                try_join_all((0..connection_count).map(|_| connect(self.address, 1))).await?;

            let started_at = Instant::now();
            let count = message_count / connection_count;
            try_join_all(
                partitions
                    .iter()
                    .flatten()
                    .map(|partition| produce(partition, &message, count)),
            )
            .await?;
            Ok((count * connection_count) as f64 / started_at.elapsed().as_secs_f64())
        })
    }
}

/// Opens one connection, and returns a client for each of the first `partition_count` partitions.
async fn connect(
    address: SocketAddr,
    partition_count: i32,
) -> anyhow::Result<Vec<PartitionClient>> {
    let client = ClientBuilder::new(vec![address.to_string()])
        .build()
        .await?;
    let clients = (0..partition_count)
        .map(|partition| client.partition_client(TOPIC, partition, UnknownTopicHandling::Retry));
    Ok(try_join_all(clients).await?)
}

async fn produce(partition: &PartitionClient, message: &Record, count: u64) -> anyhow::Result<()> {
    for _ in 0..count {
        partition
            .produce(vec![message.clone()], Compression::NoCompression)
            .await?;
    }
    Ok(())
}
