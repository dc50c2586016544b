//! Real servers for the archive benchmark: PostgreSQL, Kafka, MinIO (S3) and OpenSearch.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::Context as _;
use serde_json::{Value, json};
use tiercel_tests::harness::{
    Daemon, Kafka, Postgresql, free_address, get, run_with_timeout, tool, watch_for,
};

/// Timeout for starting a server or reading back its alerts.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Creates the bucket if needed and concatenates its objects into a file.
const READ_BUCKET_SCRIPT: &str = "
import boto3, gzip, sys
s3 = boto3.resource('s3', 'us-east-1', endpoint_url=sys.argv[1], aws_access_key_id='minioadmin', aws_secret_access_key='minioadmin')
bucket = s3.Bucket('falco')
if not bucket.creation_date:
    bucket.create()
with open(sys.argv[2], 'wb') as file:
    for entry in bucket.objects.all():
        file.write(gzip.decompress(entry.get()['Body'].read()))";

const MINIO_DEFAULT_CREDENTIALS: &str =
    "[default]\naws_access_key_id=minioadmin\naws_secret_access_key=minioadmin\n";

/// One server of each kind; stopped when dropped.
pub(super) struct ArchiveServers<'a> {
    pub(super) postgresql: Postgresql,
    pub(super) kafka: Kafka,
    s3: HttpServer,
    opensearch: HttpServer,
    directory: &'a Path,
}

struct HttpServer {
    address: SocketAddr,
    daemon: Daemon,
}

/// Counts of the load generator's alerts in an archive. The cluster's internal alerts are excluded.
pub(super) struct AlertCounts {
    pub(super) alerts: u64,
    pub(super) distinct_ids: u64,
}

impl<'a> ArchiveServers<'a> {
    /// Starts the servers. Returns `None` if any of them is not installed.
    pub(super) fn start(directory: &'a Path) -> anyhow::Result<Option<Self>> {
        std::fs::create_dir_all(directory)?;
        let Some(opensearch) = HttpServer::start_opensearch(directory)? else {
            return Ok(None);
        };
        let Some(s3) = HttpServer::start_minio(directory)? else {
            return Ok(None);
        };
        let Some((postgresql, kafka)) = Postgresql::start()?.zip(Kafka::start(directory)?) else {
            return Ok(None);
        };

        std::fs::write(directory.join("credentials"), MINIO_DEFAULT_CREDENTIALS)?;
        let servers = Self {
            postgresql,
            kafka,
            s3,
            opensearch,
            directory,
        };
        // The first read creates the bucket.
        servers.read_bucket()?;
        Ok(Some(servers))
    }

    /// Returns the receiver configuration for each server.
    pub(super) fn receivers(&self) -> Vec<Value> {
        vec![
            json!({ "name": "database", "postgresql": {
                "address": self.postgresql.address(), "user": "tiercel", "database": "postgres",
            } }),
            json!({ "name": "topic", "kafka": { "brokers": [self.kafka.address()] } }),
            json!({ "name": "bucket", "s3": {
                "url": self.s3.url(), "bucket": "falco", "region": "us-east-1",
                "credentials_file": self.directory.join("credentials"),
            } }),
            json!({ "name": "index", "elasticsearch": { "url": self.opensearch.url() } }),
        ]
    }

    /// Kills PostgreSQL and pauses the other servers. Once resumed, a server still processes the
    /// requests that timed out while it was paused.
    pub(super) fn begin_outage(&mut self) -> anyhow::Result<()> {
        self.postgresql.kill()?;
        self.pausable_daemons()
            .into_iter()
            .try_for_each(Daemon::pause)
    }

    pub(super) fn end_outage(&mut self) -> anyhow::Result<()> {
        self.postgresql.restart()?;
        self.pausable_daemons()
            .into_iter()
            .try_for_each(Daemon::resume)
    }

    fn pausable_daemons(&self) -> [&Daemon; 3] {
        [
            self.kafka.daemon(),
            &self.s3.daemon,
            &self.opensearch.daemon,
        ]
    }

    /// Counts the load generator's alerts on each server. Their rule names start with `Storm`.
    pub(super) fn alert_counts(&self) -> anyhow::Result<[(&'static str, AlertCounts); 4]> {
        let count = |expression| {
            let sql =
                format!("SELECT count({expression}) FROM falco_alerts WHERE rule LIKE 'Storm%'");
            anyhow::Ok(self.postgresql.query(&sql)?.parse()?)
        };

        // OpenSearch counts new documents only after a refresh.
        watch_for("a refresh", TIMEOUT, || {
            get(self.opensearch.address, "/_refresh").ok()
        })?;
        let response: Value =
            serde_json::from_str(&get(self.opensearch.address, "/_count?q=rule:Storm*")?.1)?;
        // Documents are keyed by alert ID, so there are no duplicates.
        let documents = response["count"]
            .as_u64()
            .with_context(|| format!("OpenSearch responded with {response}"))?;

        let postgresql = AlertCounts {
            alerts: count("*")?,
            distinct_ids: count("DISTINCT alert_id")?,
        };
        let opensearch = AlertCounts {
            alerts: documents,
            distinct_ids: documents,
        };
        Ok([
            ("PostgreSQL", postgresql),
            (
                "Kafka",
                AlertCounts::from_documents(&self.kafka.values()?.concat())?,
            ),
            ("S3", AlertCounts::from_documents(&self.read_bucket()?)?),
            ("OpenSearch", opensearch),
        ])
    }

    fn read_bucket(&self) -> anyhow::Result<Vec<u8>> {
        let file = self.directory.join("objects");
        let mut python = Command::new(tool("python3").context("Python is not installed")?);
        let output = run_with_timeout(
            python
                .args(["-c", READ_BUCKET_SCRIPT, &self.s3.url()])
                .arg(&file),
            TIMEOUT,
        )?;
        anyhow::ensure!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(std::fs::read(file)?)
    }
}

impl HttpServer {
    fn start_opensearch(directory: &Path) -> anyhow::Result<Option<Self>> {
        let data = directory.join("opensearch").display().to_string();
        let address = free_address()?;
        let arguments = [&*data, &address.port().to_string()];
        Self::start("opensearch", &arguments, address, "/", directory)
    }

    fn start_minio(directory: &Path) -> anyhow::Result<Option<Self>> {
        let data = directory.join("minio").display().to_string();
        let address = free_address()?;
        let console = free_address()?.to_string();
        let arguments = [
            "server",
            "--quiet",
            "--address",
            &address.to_string(),
            "--console-address",
            &console,
            &data,
        ];
        Self::start(
            "minio",
            &arguments,
            address,
            "/minio/health/cluster",
            directory,
        )
    }

    /// Starts a server and waits for `ready_path` to return 200. Returns `None` if the server is
    /// not installed.
    fn start(
        name: &str,
        arguments: &[&str],
        address: SocketAddr,
        ready_path: &str,
        directory: &Path,
    ) -> anyhow::Result<Option<Self>> {
        let Some(program) = tool(name) else {
            return Ok(None);
        };
        let daemon = Daemon::start(name, &program, arguments, directory)?;
        let is_ready = || {
            get(address, ready_path)
                .ok()
                .filter(|(status, _)| *status == 200)
        };
        watch_for(name, TIMEOUT, is_ready).with_context(|| daemon.log_tail())?;
        Ok(Some(Self { address, daemon }))
    }

    fn url(&self) -> String {
        format!("http://{}", self.address)
    }
}

impl AlertCounts {
    fn from_documents(documents: &[u8]) -> anyhow::Result<Self> {
        let mut ids = Vec::new();
        for document in serde_json::Deserializer::from_slice(documents).into_iter::<Value>() {
            let document = document?;
            if document["rule"]
                .as_str()
                .is_some_and(|rule| rule.starts_with("Storm"))
            {
                ids.push(document["tiercel"]["alert_id"].to_string());
            }
        }
        Ok(Self {
            alerts: ids.len() as u64,
            distinct_ids: BTreeSet::from_iter(ids).len() as u64,
        })
    }
}
