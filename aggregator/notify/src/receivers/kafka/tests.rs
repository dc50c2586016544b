//! Tests against librdkafka's mock cluster, and a minimal mock broker for SASL.

use std::collections::BTreeMap;

use rskafka::client::ClientBuilder;
use rskafka::client::partition::UnknownTopicHandling;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use crate::testing::{Server, archive, command, free_port, store_examples, write_self_signed_cert};

const PARTITIONS: i32 = 2;

fn start(port: u16, advertised_port: u16) -> Option<Server> {
    if !command("python3")
        .args(["-c", "import confluent_kafka"])
        .output()
        .is_ok_and(|output| output.status.success())
    {
        tiercel_skip::skip("confluent-kafka is not installed; run `make setup`");
        return None;
    }
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../dev/kafka.py");
    Server::start(
        "python3",
        [
            script,
            &port.to_string(),
            &PARTITIONS.to_string(),
            &advertised_port.to_string(),
        ],
        port,
    )
}

/// Counts the records in the `falco` topic by key and partition. Asserts that each record's key is
/// its alert ID.
async fn record_counts(port: u16) -> BTreeMap<(String, i32), usize> {
    let client = ClientBuilder::new(vec![format!("127.0.0.1:{port}")])
        .build()
        .await
        .unwrap();
    let mut counts = BTreeMap::new();
    for partition in 0..PARTITIONS {
        let client = client
            .partition_client("falco", partition, UnknownTopicHandling::Error)
            .await
            .unwrap();
        let mut offset = 0;
        loop {
            let response_bytes = 1..1_000_000;
            let wait_ms = 100;
            let (records, _) = client
                .fetch_records(offset, response_bytes, wait_ms)
                .await
                .unwrap();
            let Some(last) = records.last() else { break };
            offset = last.offset + 1;
            for record in records {
                let key = String::from_utf8(record.record.key.unwrap()).unwrap();
                let document: serde_json::Value =
                    serde_json::from_slice(&record.record.value.unwrap()).unwrap();
                assert_eq!(document["tiercel"]["alert_id"], *key);
                *counts.entry((key, partition)).or_default() += 1;
            }
        }
    }
    counts
}

/// Tests `kafka` against an emulator (librdkafka's mock cluster, without SASL).
#[tokio::test]
async fn retried_alerts_are_produced_once_with_server() {
    let port = free_port();
    let address = format!("127.0.0.1:{port}");
    let Some(server) = start(port, port) else {
        return;
    };

    // A missing topic is retryable.
    let error = store_examples(
        &*archive("kafka", &format!("brokers: ['{address}'], topic: other")),
        [1],
    )
    .await
    .unwrap_err();
    assert!(error.contains("topic `other` does not exist"), "{error}");

    let [archive, next_leader_archive] = [(); 2].map(|()| {
        archive(
            "kafka",
            &format!("brokers: ['{address}'], compression: gzip"),
        )
    });

    // Store the same batch twice. It is large enough to need several requests per partition. Then
    // store alerts 3,001 to 3,010, which the next leader resends as part of a longer batch. Each
    // alert must be stored once.
    for _ in 0..2 {
        store_examples(&*archive, 1..=3_000).await.unwrap();
    }
    store_examples(&*archive, 3_001..=3_010).await.unwrap();
    store_examples(&*next_leader_archive, 3_001..=3_050)
        .await
        .unwrap();
    let counts = record_counts(port).await;
    assert_eq!(counts.len(), 3_050);
    assert!(counts.values().all(|count| *count == 1));

    // Writes fail while the broker is down. The archive then reconnects to a new, empty broker.
    drop(server);
    store_examples(&*archive, [1]).await.unwrap_err();
    let _server = start(port, port).unwrap();
    store_examples(&*archive, [1]).await.unwrap();
    assert_eq!(record_counts(port).await.len(), 1);
}

/// The mock cluster doesn't support TLS, so `socat` terminates TLS in front of it.
#[tokio::test]
async fn connections_to_all_brokers_use_tls_with_server() {
    let directory = tempfile::tempdir().unwrap();
    write_self_signed_cert(directory.path());
    let (port, tls_port) = (free_port(), free_port());
    let Some(_server) = start(port, tls_port) else {
        return;
    };
    let directory = directory.path().display();
    let listen = format!(
        "OPENSSL-LISTEN:{tls_port},bind=127.0.0.1,reuseaddr,fork,verify=0,cert={directory}/server.crt,key={directory}/server.key"
    );
    let addresses = [listen, format!("TCP:127.0.0.1:{port}")];
    let Some(_relay) = Server::start("socat", addresses, tls_port) else {
        return;
    };
    let options =
        format!("brokers: ['localhost:{tls_port}'], tls: true, ca_file: {directory}/server.crt");
    store_examples(&*archive("kafka", &options), [1])
        .await
        .unwrap();
}

/// Mocks a broker that rejects one client's login
/// (https://kafka.apache.org/protocol#sasl_handshake). Returns the last request, which contains the
/// client's first SASL message.
async fn reject_login(listener: TcpListener) -> Vec<u8> {
    let (mut client, _) = listener.accept().await.unwrap();

    // Each response body starts with a two-byte error code.
    let responses: [&[u8]; 3] = [
        // ApiVersions: version 1 of SaslHandshake (17) and version 0 of SaslAuthenticate (36).
        &[
            0, 0, 3, 0, 17, 0, 1, 0, 1, 0, 0, 36, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0,
        ],
        // SaslHandshake: two mechanisms.
        b"\0\0\0\0\0\x02\0\x0dSCRAM-SHA-512\0\x0bOAUTHBEARER",
        // SaslAuthenticate: SASL_AUTHENTICATION_FAILED.
        &[0, 58, 255, 255, 0, 0, 0, 0],
    ];

    // Messages are length-prefixed. A response echoes the request's correlation ID, which follows
    // the two-byte API key and two-byte version.
    let mut request = Vec::new();
    for response in responses {
        request = vec![0; client.read_u32().await.unwrap() as usize];
        client.read_exact(&mut request).await.unwrap();
        let correlation_id = &request[4..8];
        let length = u32::try_from(correlation_id.len() + response.len())
            .unwrap()
            .to_be_bytes();
        client
            .write_all(&[&length, correlation_id, response].concat())
            .await
            .unwrap();
    }
    request
}

#[tokio::test]
async fn wrong_credentials_are_reported() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let login = tokio::spawn(reject_login(listener));
    let password_file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&password_file, "wrong").unwrap();
    let options = format!(
        "brokers: ['127.0.0.1:{port}'], sasl_mechanism: SCRAM-SHA-512, username: tiercel, password_file: {}",
        password_file.path().display()
    );
    let error = store_examples(&*archive("kafka", &options), [1])
        .await
        .unwrap_err();
    assert!(error.contains("SaslAuthenticationFailed"), "{error}");
    assert!(String::from_utf8_lossy(&login.await.unwrap()).contains("n=tiercel,r="));
}

#[tokio::test]
async fn sends_token_per_rfc_7628() {
    let directory = tempfile::tempdir().unwrap();
    let oauth = crate::testing::serve_oauth(directory.path());
    let credentials = directory.path().join("credentials");
    std::fs::write(
        &credentials,
        "[default]\naws_access_key_id = id\naws_secret_access_key = key\n",
    )
    .unwrap();
    let aws = format!(
        "AWS_MSK_IAM, aws: {{region: eu-west-3, credentials_file: {}}}",
        credentials.display()
    );
    let oauth = format!("OAUTHBEARER, oauth2: {oauth}, sasl_extensions: {{logicalCluster: a}}");

    // The expected OAuth and AWS logins. The token server builds its token from the grant type, the
    // `send` scope and a counter. The AWS token is a base64-encoded signed URL, in which only the
    // `https://kafka.e` prefix is constant. In the RFC's format, `n,,` is a header with no username
    // and `\x01` is the separator.
    let expected = [
        "n,,\x01logicalCluster=a\x01auth=Bearer client_credentials-send-0\x01\x01",
        "auth=Bearer aHR0cHM6Ly9rYWZrYS5l",
    ];
    for (options, expected) in [oauth, aws].into_iter().zip(expected) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let options = format!(
            "brokers: ['{}'], sasl_mechanism: {options}",
            listener.local_addr().unwrap()
        );

        // The mock broker always rejects the login. Only the message it received matters.
        let login = tokio::spawn(reject_login(listener));
        let error = store_examples(&*archive("kafka", &options), [1])
            .await
            .unwrap_err();
        assert!(error.contains("SaslAuthenticationFailed"), "{error}");
        let message = String::from_utf8_lossy(&login.await.unwrap()).into_owned();
        assert!(message.contains(expected), "{message:?}");
    }
}
