//! Against a real broker. Tansu keeps its topics in memory.

use std::collections::BTreeMap;

use rskafka::client::partition::UnknownTopicHandling;
use rskafka::client::{Client, ClientBuilder};

use crate::testing::{Server, archive, certify, command, free_port, store};

const PARTITIONS: i32 = 2;

fn start(port: u16, advertised: &str, more: &[&str]) -> Option<Server> {
    let (url, advertised) = (format!("tcp://127.0.0.1:{port}"), format!("tcp://{advertised}"));
    let args = ["--listener-url", &url, "--advertised-listener-url", &advertised, "--silent"];
    Server::start("tansu", args.iter().chain(more), port)
}

async fn create_topic(port: u16) -> Client {
    let client = ClientBuilder::new(vec![format!("127.0.0.1:{port}")]).build().await.unwrap();
    client.controller_client().unwrap().create_topic("falco", PARTITIONS, 1, 5_000).await.unwrap();
    client
}

/// Returns how often each key is in each partition.
async fn stored(client: &Client) -> BTreeMap<(String, i32), usize> {
    let mut stored = BTreeMap::new();
    for partition in 0..PARTITIONS {
        let client = client.partition_client("falco", partition, UnknownTopicHandling::Error).await.unwrap();
        let mut offset = 0;
        loop {
            let (records, _) = client.fetch_records(offset, 1..1_000_000, 100).await.unwrap();
            let Some(last) = records.last() else { break };
            offset = last.offset + 1;
            for record in records {
                let key = String::from_utf8(record.record.key.unwrap()).unwrap();
                let document: serde_json::Value = serde_json::from_slice(&record.record.value.unwrap()).unwrap();
                assert_eq!(document["tiercel"]["alert_id"], *key);
                *stored.entry((key, partition)).or_default() += 1;
            }
        }
    }
    stored
}

#[tokio::test]
async fn repeated_alerts_are_produced_once() {
    let port = free_port();
    let address = format!("127.0.0.1:{port}");
    let Some(server) = start(port, &address, &[]) else { return };
    let [archive, of_next_leader] =
        [(); 2].map(|()| archive("kafka", &format!("brokers: ['{address}'], compression: gzip")));
    let error = store(&*archive, [1]).await.unwrap_err();
    assert!(error.contains("topic `falco` does not exist"), "{error}");

    let client = create_topic(port).await;
    // More than one request for each partition.
    for _ in 0..2 {
        store(&*archive, 1..=3_000).await.unwrap();
    }
    store(&*archive, 3_001..=3_010).await.unwrap();
    store(&*of_next_leader, 3_001..=3_050).await.unwrap();
    let found = stored(&client).await;
    assert_eq!(found.len(), 3_050);
    assert!(found.values().all(|count| *count == 1));

    drop(server);
    store(&*archive, [1]).await.unwrap_err();
    let _server = start(port, &address, &[]).unwrap();
    let client = create_topic(port).await;
    store(&*archive, [1]).await.unwrap();
    assert_eq!(stored(&client).await.len(), 1);
}

/// Tansu has no TLS, so `ncat` adds it.
#[tokio::test]
async fn connections_to_all_brokers_use_tls() {
    let directory = tempfile::tempdir().unwrap();
    certify(directory.path());
    let (port, tls_port) = (free_port(), free_port());
    let Some(_server) = start(port, &format!("localhost:{tls_port}"), &[]) else { return };
    let directory = directory.path().display();
    let options = format!(
        "--ssl --ssl-cert {directory}/server.crt --ssl-key {directory}/server.key --listen 127.0.0.1 {tls_port} --keep-open"
    );
    let relay = ["--sh-exec".to_owned(), format!("ncat 127.0.0.1 {port}")];
    let Some(_relay) = Server::start("ncat", options.split(' ').map(str::to_owned).chain(relay), tls_port) else {
        return;
    };
    let broker = format!("tcp://127.0.0.1:{port}");
    let created = command("tansu").args(["topic", "create", "--broker", &broker, "falco"]).status();
    assert!(created.unwrap().success());
    let options = format!("brokers: ['localhost:{tls_port}'], tls: true, ca_file: {directory}/server.crt");
    store(&*archive("kafka", &options), [1]).await.unwrap();
}

#[tokio::test]
async fn wrong_credentials_are_reported() {
    let port = free_port();
    let Some(_server) = start(port, &format!("127.0.0.1:{port}"), &["--authentication"]) else { return };
    let password_file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&password_file, "wrong").unwrap();
    let options = format!(
        "brokers: ['127.0.0.1:{port}'], sasl_mechanism: SCRAM-SHA-512, username: tiercel, password_file: {}",
        password_file.path().display()
    );
    let error = store(&*archive("kafka", &options), [1]).await.unwrap_err();
    assert!(error.contains("Sasl"), "{error}");
}
