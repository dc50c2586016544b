//! Against the mock cluster of librdkafka.

use std::collections::BTreeMap;

use rskafka::client::ClientBuilder;
use rskafka::client::partition::UnknownTopicHandling;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use crate::testing::{Server, archive, certify, command, free_port, store};

const PARTITIONS: i32 = 2;

fn start(port: u16, advertised: u16) -> Option<Server> {
    if !command("python3")
        .args(["-c", "import confluent_kafka"])
        .output()
        .is_ok_and(|output| output.status.success())
    {
        tiercel_skip::skip("confluent-kafka is not installed; `make setup` installs it");
        return None;
    }
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../dev/kafka.py");
    Server::start(
        "python3",
        [
            script,
            &port.to_string(),
            &PARTITIONS.to_string(),
            &advertised.to_string(),
        ],
        port,
    )
}

/// Returns how often each key is in each partition.
///
/// It reads the whole topic `falco`, and asserts that the key of each record is the ID of its
/// alert.
async fn stored(port: u16) -> BTreeMap<(String, i32), usize> {
    let client = ClientBuilder::new(vec![format!("127.0.0.1:{port}")])
        .build()
        .await
        .unwrap();
    let mut stored = BTreeMap::new();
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
                *stored.entry((key, partition)).or_default() += 1;
            }
        }
    }
    stored
}

/// Tests `kafka` against an emulator (the mock cluster of librdkafka, without SASL).
///
/// `store` sends the example alerts with the given numbers. `stored` reads the topic, and counts
/// the records of each alert. `start` gets the port on which the broker listens and the one that it
/// advertises, which are the same here.
#[tokio::test]
async fn repeated_alerts_are_produced_once_with_server() {
    let port = free_port();
    let address = format!("127.0.0.1:{port}");
    let Some(server) = start(port, port) else {
        return;
    };

    // A missing topic is an error after which the alerts are sent again.
    let error = store(
        &*archive("kafka", &format!("brokers: ['{address}'], topic: other")),
        [1],
    )
    .await
    .unwrap_err();
    assert!(error.contains("topic `other` does not exist"), "{error}");

    let [archive, of_next_leader] = [(); 2].map(|()| {
        archive(
            "kafka",
            &format!("brokers: ['{address}'], compression: gzip"),
        )
    });

    // A batch that needs several requests for each partition is stored twice. Then the next leader
    // repeats alerts 3,001 to 3,010 in a longer batch. Each alert must be stored once.
    for _ in 0..2 {
        store(&*archive, 1..=3_000).await.unwrap();
    }
    store(&*archive, 3_001..=3_010).await.unwrap();
    store(&*of_next_leader, 3_001..=3_050).await.unwrap();
    let found = stored(port).await;
    assert_eq!(found.len(), 3_050);
    assert!(found.values().all(|count| *count == 1));

    // The archive fails while the broker is down, and reconnects to a new, empty broker.
    drop(server);
    store(&*archive, [1]).await.unwrap_err();
    let _server = start(port, port).unwrap();
    store(&*archive, [1]).await.unwrap();
    assert_eq!(stored(port).await.len(), 1);
}

/// The mock cluster has no TLS, so `socat` adds it.
#[tokio::test]
async fn connections_to_all_brokers_use_tls_with_server() {
    let directory = tempfile::tempdir().unwrap();
    certify(directory.path());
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
    store(&*archive("kafka", &options), [1]).await.unwrap();
}

/// Plays a broker that rejects the login of one client
/// (https://kafka.apache.org/protocol#sasl_handshake). Returns the last request, which contains the
/// client's first SASL message.
async fn reject_login(listener: TcpListener) -> Vec<u8> {
    let (mut client, _) = listener.accept().await.unwrap();

    // These are the bodies of the three responses, each of which begins with an error code of two
    // bytes.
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

    // Each message begins with its length. A response then repeats the correlation ID of the
    // request, which follows the API key and the version of two bytes each.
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
    let error = store(&*archive("kafka", &options), [1]).await.unwrap_err();
    assert!(error.contains("SaslAuthenticationFailed"), "{error}");
    assert!(String::from_utf8_lossy(&login.await.unwrap()).contains("n=tiercel,r="));
}

#[tokio::test]
async fn token_is_sent_as_in_rfc_7628() {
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

    // These are the expected logins with OAuth and with AWS. The token server builds its token from
    // the grant type, the scope `send` and a serial number. The token for AWS is a signed URL in
    // Base64, of which only the start, `https://kafka.e`, is constant. In the format of the RFC,
    // `n,,` is a header without a user name, and the byte 1 separates the parts.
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

        // The fake broker always rejects the login. Only the message that it has received matters.
        let login = tokio::spawn(reject_login(listener));
        let error = store(&*archive("kafka", &options), [1]).await.unwrap_err();
        assert!(error.contains("SaslAuthenticationFailed"), "{error}");
        let message = String::from_utf8_lossy(&login.await.unwrap()).into_owned();
        assert!(message.contains(expected), "{message:?}");
    }
}
