//! Tests against a real server with JetStream and TLS.

use std::path::Path;

use async_nats::ConnectOptions;
use async_nats::jetstream::{self, stream};

use crate::testing::{Server, archive, free_port, store_examples, write_self_signed_cert};

fn start(directory: &Path, port: u16) -> Option<Server> {
    let directory = directory.display();
    let options = format!(
        "--addr 127.0.0.1 --port {port} --jetstream --store_dir {directory}/data --user tiercel --pass right
         --tls --tlscert {directory}/server.crt --tlskey {directory}/server.key"
    );
    Server::start("nats-server", options.split_whitespace(), port)
}

/// Tests `nats` against the real server.
#[tokio::test]
async fn each_alert_is_stored_once_despite_failures_with_server() {
    let directory = tempfile::tempdir().unwrap();
    let (directory, port) = (directory.path(), free_port());
    write_self_signed_cert(directory);
    let Some(server) = start(directory, port) else {
        return;
    };
    let (ca_file, password_file) = (directory.join("server.crt"), directory.join("password"));
    std::fs::write(&password_file, "wrong\n").unwrap();
    let options = format!(
        "servers: ['localhost:{port}'], tls: true, ca_file: {}, username: tiercel, password_file: {}",
        ca_file.display(),
        password_file.display()
    );
    let archive = archive("nats", &options);

    // The server rejects a wrong password.
    let error = store_examples(&*archive, [1]).await.unwrap_err();
    assert!(error.contains("authorization violation"), "{error}");

    // With the right password, the alert still fails because no stream matches its subject.
    std::fs::write(&password_file, "right\n").unwrap();
    let error = store_examples(&*archive, [1]).await.unwrap_err();
    assert!(error.contains("no stream found"), "{error}");

    // Once the stream exists, it deduplicates retries by alert ID.
    let client = ConnectOptions::new()
        .add_root_certificates(ca_file)
        .require_tls(true);
    let client = client.user_and_password("tiercel".to_owned(), "right".to_owned());
    let client = client.connect(format!("localhost:{port}")).await.unwrap();
    let config = stream::Config {
        name: "falco".to_owned(),
        subjects: vec!["falco.>".to_owned()],
        ..Default::default()
    };
    let mut stream = jetstream::new(client).create_stream(config).await.unwrap();
    for _ in 0..2 {
        store_examples(&*archive, 1..=1_000).await.unwrap();
    }
    assert_eq!(stream.info().await.unwrap().state.messages, 1_000);
    let message = stream.get_raw_message(1).await.unwrap();
    assert_eq!(&*message.subject, "falco.warning.read_sensitive_file");

    // Alert 1,000 is still deduplicated after a server restart.
    drop(server);
    store_examples(&*archive, [1_000, 1_001]).await.unwrap_err();
    let _server = start(directory, port).unwrap();
    store_examples(&*archive, [1_000, 1_001]).await.unwrap();
    assert_eq!(stream.info().await.unwrap().state.messages, 1_001);
}
