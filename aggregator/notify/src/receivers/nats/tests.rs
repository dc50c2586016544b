//! Against a real server with JetStream and TLS.

use std::path::Path;

use async_nats::ConnectOptions;
use async_nats::jetstream::{self, stream};

use crate::testing::{Server, archive, certify, free_port, store};

fn start(directory: &Path, port: u16) -> Option<Server> {
    let directory = directory.display();
    let options = format!(
        "--addr 127.0.0.1 --port {port} --jetstream --store_dir {directory}/data --user tiercel --pass right
         --tls --tlscert {directory}/server.crt --tlskey {directory}/server.key"
    );
    Server::start("nats-server", options.split_whitespace(), port)
}

/// Tests `nats` against the real server.
///
/// `store` sends the example alerts with the given numbers. Each is a warning of the rule "Read
/// sensitive file", which gives its subject. The server recognizes duplicates by the alert ID.
#[tokio::test]
async fn each_alert_is_stored_once_despite_failures_with_server() {
    let directory = tempfile::tempdir().unwrap();
    let (directory, port) = (directory.path(), free_port());
    certify(directory);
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

    // The server refuses the wrong password.
    let error = store(&*archive, [1]).await.unwrap_err();
    assert!(error.contains("authorization violation"), "{error}");

    // With the right password, the alert still fails because no stream stores its subject.
    std::fs::write(&password_file, "right\n").unwrap();
    let error = store(&*archive, [1]).await.unwrap_err();
    assert!(error.contains("no stream found"), "{error}");

    // Once the stream exists, a batch that is sent twice is stored once.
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
        store(&*archive, 1..=1_000).await.unwrap();
    }
    assert_eq!(stream.info().await.unwrap().state.messages, 1_000);
    let message = stream.get_raw_message(1).await.unwrap();
    assert_eq!(&*message.subject, "falco.warning.read_sensitive_file");

    // After a restart of the server, alert 1,000 is still recognized as a duplicate.
    drop(server);
    store(&*archive, [1_000, 1_001]).await.unwrap_err();
    let _server = start(directory, port).unwrap();
    store(&*archive, [1_000, 1_001]).await.unwrap();
    assert_eq!(stream.info().await.unwrap().state.messages, 1_001);
}
