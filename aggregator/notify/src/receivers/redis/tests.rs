//! Tests against a real Redis server.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use tiercel_proto::AlertId;

use crate::testing::{Server, archive, free_port, store_examples, write_self_signed_cert};

fn start(directory: &Path, port: u16) -> Option<Server> {
    let options = format!(
        "--port 0 --tls-port {port} --bind 127.0.0.1 --dir {directory} --appendonly yes --requirepass right --loglevel warning
         --tls-cert-file {directory}/server.crt --tls-key-file {directory}/server.key --tls-auth-clients no",
        directory = directory.display()
    );
    let server = Server::start("redis-server", options.split_whitespace(), port)?;

    // Redis accepts connections before it has loaded its data, and rejects commands until then.
    let deadline = Instant::now() + Duration::from_secs(30);
    while redis_cli(directory, port, &["DBSIZE"]).contains("LOADING") {
        assert!(Instant::now() < deadline, "Redis is still loading its data");
        std::thread::sleep(Duration::from_millis(20));
    }
    Some(server)
}

fn redis_cli(directory: &Path, port: u16, command: &[&str]) -> String {
    let ca_file = directory.join("server.crt");
    let options = format!(
        "-h localhost -p {port} --tls --cacert {} --no-auth-warning -a right",
        ca_file.display()
    );
    let mut client = Command::new("redis-cli");
    let output = client
        .args(options.split(' '))
        .args(command)
        .output()
        .unwrap();
    String::from_utf8(output.stdout).unwrap()
}

/// Returns the sequence numbers of the alerts in the stream.
fn stored_sequences(directory: &Path, port: u16) -> Vec<String> {
    redis_cli(directory, port, &["XRANGE", "falco", "-", "+"])
        .lines()
        .filter_map(|line| line.parse::<AlertId>().ok())
        .map(|id| id.sequence.to_string())
        .collect()
}

/// Tests `redis` against the real server.
#[tokio::test]
async fn each_alert_is_added_once_despite_failures_with_server() {
    let directory = tempfile::tempdir().unwrap();
    let (directory, port) = (directory.path(), free_port());
    write_self_signed_cert(directory);
    let Some(server) = start(directory, port) else {
        return;
    };
    let password_file = directory.join("password");
    std::fs::write(&password_file, "wrong\n").unwrap();
    let (dir, password_path) = (directory.display(), password_file.display());
    let options = format!(
        "address: 'localhost:{port}', tls: true, ca_file: {dir}/server.crt, password_file: {password_path}"
    );
    let archive = archive("redis", &options);

    // The server rejects a wrong password.
    let error = store_examples(&*archive, [1]).await.unwrap_err();
    assert!(error.contains("WRONGPASS"), "{error}");

    // With the right password, send batches that fully or partly overlap earlier ones.
    std::fs::write(&password_file, "right\n").unwrap();
    for batch in [1..=3, 1..=3, 1..=1, 2..=4, 4..=5] {
        store_examples(&*archive, batch).await.unwrap();
    }

    // Deduplication survives a server restart.
    drop(server);
    store_examples(&*archive, 4..=6).await.unwrap_err();
    let _server = start(directory, port).unwrap();
    store_examples(&*archive, 4..=6).await.unwrap();
    store_examples(&*archive, [7]).await.unwrap();
    assert_eq!(
        stored_sequences(directory, port),
        ["1", "2", "3", "4", "5", "6", "7"]
    );
}
