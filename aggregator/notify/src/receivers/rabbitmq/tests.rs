//! Tests against a real RabbitMQ broker.

use std::path::Path;
use std::time::Duration;

use amqprs::channel::{BasicGetArguments, Channel, QueueDeclareArguments};
use amqprs::connection::{Connection, OpenConnectionArguments};

use crate::testing::{Server, archive, free_port, store_examples};

/// The path to the actual server script. Debian's wrapper on `PATH` would switch to another user.
const SERVER_PATH: &str = "/usr/lib/rabbitmq/bin/rabbitmq-server";

fn start(directory: &Path, port: u16, epmd_port: u16) -> Option<Server> {
    let (directory, dist_port) = (directory.display(), free_port());
    let environment = format!(
        "HOME={directory} ERL_EPMD_PORT={epmd_port} RABBITMQ_NODENAME=test{port}@localhost RABBITMQ_DIST_PORT={dist_port}
         RABBITMQ_NODE_IP_ADDRESS=127.0.0.1 RABBITMQ_NODE_PORT={port} RABBITMQ_CONF_ENV_FILE=/dev/null
         RABBITMQ_MNESIA_BASE={directory}/data RABBITMQ_LOG_BASE={directory}/log RABBITMQ_PID_FILE={directory}/pid
         RABBITMQ_ENABLED_PLUGINS_FILE={directory}/plugins RABBITMQ_CONFIG_FILE={directory}/rabbitmq
         RUNNING_UNDER_SYSTEMD=1"
    );
    Server::start(
        "env",
        environment.split_whitespace().chain([SERVER_PATH]),
        port,
    )
}

async fn open_channel(port: u16) -> (Connection, Channel) {
    let connection = Connection::open(&OpenConnectionArguments::new(
        "127.0.0.1",
        port,
        "guest",
        "guest",
    ))
    .await
    .unwrap();
    let channel = connection.open_channel(None).await.unwrap();
    (connection, channel)
}

/// Tests `rabbitmq` against the real server.
#[tokio::test]
async fn alerts_are_confirmed_by_the_broker_with_server() {
    if !Path::new(SERVER_PATH).exists() {
        tiercel_skip::skip("rabbitmq-server is not installed; run `make setup`");
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let (directory, port, epmd_port) = (directory.path(), free_port(), free_port());
    let password_file = directory.join("password");
    std::fs::write(&password_file, "wrong").unwrap();
    let options = format!(
        "address: '127.0.0.1:{port}', username: guest, password_file: {}",
        password_file.display()
    );
    let archive = archive("rabbitmq", &options);

    // The broker isn't running yet.
    store_examples(&*archive, [1]).await.unwrap_err();

    // RabbitMQ needs the Erlang port mapper, `epmd`.
    let epmd_options = ["-port", &epmd_port.to_string(), "-address", "127.0.0.1"];
    let _epmd = Server::start("epmd", epmd_options, epmd_port).unwrap();
    let server = start(directory, port, epmd_port).unwrap();

    // Warm up the broker. Its first connection is slow, and the archive could time out.
    let (_connection, channel) = open_channel(port).await;

    // Delivery first fails because the password is wrong, and then because there is no queue.
    let error = store_examples(&*archive, [1]).await.unwrap_err();
    assert!(error.contains("check username, password_file"), "{error}");
    std::fs::write(&password_file, "guest").unwrap();
    let error = store_examples(&*archive, [1]).await.unwrap_err();
    assert!(
        error.contains("message was not routed to any queue"),
        "{error}"
    );

    // RabbitMQ can forget a durable queue if it is killed right after the queue is declared.
    channel
        .queue_declare(QueueDeclareArguments::durable_client_named("falco"))
        .await
        .unwrap();
    tokio::time::sleep(Duration::from_secs(3)).await;

    // With a queue, 1,000 alerts are confirmed. The next alert fails while the broker is down.
    store_examples(&*archive, 1..=1_000).await.unwrap();
    drop(server);
    store_examples(&*archive, [1_001]).await.unwrap_err();

    // After a restart, the queue has all confirmed alerts in order.
    let _server = start(directory, port, epmd_port).unwrap();
    let (_connection, channel) = open_channel(port).await;
    store_examples(&*archive, [1_001]).await.unwrap();
    for sequence in 1..=1_001 {
        let message = channel
            .basic_get(BasicGetArguments::new("falco").no_ack(true).finish())
            .await
            .unwrap();
        let (_, properties, _) = message.unwrap();
        let id = properties.message_id().unwrap();
        assert!(id.ends_with(&format!("-{sequence}")), "{id}");
    }
}
