//! The real servers of the archive benchmark: PostgreSQL, Kafka, MinIO for S3, and OpenSearch.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::Context as _;
use serde_json::{Value, json};
use tiercel_tests::harness::{
    Daemon, Kafka, Postgresql, free_address, get, run_bounded, tool, watch_for,
};

/// Time limit of the start of a server, and of reading all its alerts.
const TIME_LIMIT: Duration = Duration::from_secs(120);

/// Creates the bucket if it is missing, and writes the content of all its objects to a file.
const READ_BUCKET: &str = "
import boto3, gzip, sys
s3 = boto3.resource('s3', 'us-east-1', endpoint_url=sys.argv[1], aws_access_key_id='minioadmin', aws_secret_access_key='minioadmin')
bucket = s3.Bucket('falco')
if not bucket.creation_date:
    bucket.create()
with open(sys.argv[2], 'wb') as file:
    for entry in bucket.objects.all():
        file.write(gzip.decompress(entry.get()['Body'].read()))";

/// The account of a new MinIO server.
const CREDENTIALS: &str =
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

/// How many alerts of the load an archive has. The cluster's own alerts are archived too, but are
/// not counted here.
pub(super) struct Stored {
    pub(super) alerts: u64,
    pub(super) distinct_ids: u64,
}

impl<'a> ArchiveServers<'a> {
    /// Starts the servers; `None` if one is not installed.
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

        std::fs::write(directory.join("credentials"), CREDENTIALS)?;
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

    /// Returns a receiver for each server.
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

    /// Kills PostgreSQL and pauses the other servers. When a paused server continues, it still
    /// processes the requests that have timed out meanwhile.
    pub(super) fn begin_outage(&mut self) -> anyhow::Result<()> {
        self.postgresql.kill()?;
        self.paused().into_iter().try_for_each(Daemon::pause)
    }

    pub(super) fn end_outage(&mut self) -> anyhow::Result<()> {
        self.postgresql.restart()?;
        self.paused().into_iter().try_for_each(Daemon::resume)
    }

    fn paused(&self) -> [&Daemon; 3] {
        [
            self.kafka.daemon(),
            &self.s3.daemon,
            &self.opensearch.daemon,
        ]
    }

    /// Counts the alerts of the load in each server. The names of their rules begin with `Storm`.
    pub(super) fn stored(&self) -> anyhow::Result<[(&'static str, Stored); 4]> {
        let count = |what| {
            let sql = format!("SELECT count({what}) FROM falco_alerts WHERE rule LIKE 'Storm%'");
            anyhow::Ok(self.postgresql.query(&sql)?.parse()?)
        };

        // OpenSearch counts new documents only after a refresh.
        watch_for("a refresh", TIME_LIMIT, || {
            get(self.opensearch.address, "/_refresh").ok()
        })?;
        let found: Value =
            serde_json::from_str(&get(self.opensearch.address, "/_count?q=rule:Storm*")?.1)?;
        // The ID of a document is the ID of its alert, so all documents are distinct.
        let documents = found["count"]
            .as_u64()
            .with_context(|| format!("OpenSearch responded with {found}"))?;

        let postgresql = Stored {
            alerts: count("*")?,
            distinct_ids: count("DISTINCT alert_id")?,
        };
        let opensearch = Stored {
            alerts: documents,
            distinct_ids: documents,
        };
        Ok([
            ("PostgreSQL", postgresql),
            ("Kafka", Stored::count(&self.kafka.values()?.concat())?),
            ("S3", Stored::count(&self.read_bucket()?)?),
            ("OpenSearch", opensearch),
        ])
    }

    fn read_bucket(&self) -> anyhow::Result<Vec<u8>> {
        let file = self.directory.join("objects");
        let mut python = Command::new(tool("python3").context("Python is not installed")?);
        let output = run_bounded(
            python.args(["-c", READ_BUCKET, &self.s3.url()]).arg(&file),
            TIME_LIMIT,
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

    /// Starts a program, and waits until it serves the path `ready`. Returns `None` if the program
    /// is not installed.
    fn start(
        name: &str,
        arguments: &[&str],
        address: SocketAddr,
        ready: &str,
        directory: &Path,
    ) -> anyhow::Result<Option<Self>> {
        let Some(program) = tool(name) else {
            return Ok(None);
        };
        let daemon = Daemon::start(name, &program, arguments, directory)?;
        let is_ready = || {
            get(address, ready)
                .ok()
                .filter(|(status, _)| *status == 200)
        };
        watch_for(name, TIME_LIMIT, is_ready).with_context(|| daemon.log_tail())?;
        Ok(Some(Self { address, daemon }))
    }

    fn url(&self) -> String {
        format!("http://{}", self.address)
    }
}

impl Stored {
    fn count(documents: &[u8]) -> anyhow::Result<Self> {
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
