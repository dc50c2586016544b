//! Tests against a real broker over TLS.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use rumqttc::v5::mqttbytes::QoS;
use rumqttc::v5::mqttbytes::v5::Packet;
use rumqttc::v5::{AsyncClient, Event, EventLoop, MqttOptions};

use crate::testing::{Server, archive, free_port, store_examples, write_self_signed_cert};

/// Starts a broker with TLS on `port`, and without TLS on `subscriber_port`.
fn start(directory: &Path, port: u16, subscriber_port: u16) -> Option<Server> {
    let config = directory.join("mosquitto.conf");
    let directory = directory.display();
    let text = format!(
        "listener {subscriber_port} 127.0.0.1\n\
         listener {port} 127.0.0.1\ncertfile {directory}/server.crt\nkeyfile {directory}/server.key\n\
         allow_anonymous false\npassword_file {directory}/users\nuser root\n"
    );
    std::fs::write(&config, text).unwrap();
    Server::start("mosquitto", [Path::new("-c"), &config], port)
}

/// Subscribes to all alerts.
async fn subscribe(port: u16) -> (AsyncClient, EventLoop) {
    let mut options = MqttOptions::new("subscriber", "127.0.0.1", port);
    options.set_credentials("tiercel", "right");
    let (client, mut events) = AsyncClient::new(options, 10);
    client.try_subscribe("falco/#", QoS::AtLeastOnce).unwrap();
    while !matches!(
        events.poll().await.unwrap(),
        Event::Incoming(Packet::SubAck(_))
    ) {}
    (client, events)
}

/// Receives messages and checks their topic.
async fn receive(events: &mut EventLoop, count: usize) {
    let mut received = 0;
    let receive = async {
        while received < count {
            if let Event::Incoming(Packet::Publish(message)) = events.poll().await.unwrap() {
                assert_eq!(message.topic, "falco/warning/read_sensitive_file");
                received += 1;
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(30), receive)
        .await
        .unwrap();
}

/// Tests `mqtt` against a real server (Mosquitto).
#[tokio::test]
async fn alerts_are_acked_by_the_broker_with_server() {
    let directory = tempfile::tempdir().unwrap();
    let (directory, port) = (directory.path(), free_port());
    let subscriber_port = free_port();
    write_self_signed_cert(directory);
    let users = directory.join("users");

    // Ignore errors: `start` skips the test if Mosquitto isn't installed.
    drop(
        Command::new("mosquitto_passwd")
            .args(["-b", "-c"])
            .arg(&users)
            .args(["tiercel", "right"])
            .status(),
    );
    let Some(server) = start(directory, port, subscriber_port) else {
        return;
    };

    // The broker rejects a wrong password.
    let password_file = directory.join("password");
    std::fs::write(&password_file, "wrong\n").unwrap();
    let options = format!(
        "address: 'localhost:{port}', tls: true, ca_file: {}, username: tiercel, password_file: {},
         topic: 'falco/{{{{ priority }}}}/{{{{ rule }}}}'",
        directory.join("server.crt").display(),
        password_file.display()
    );
    let archive = archive("mqtt", &options);
    let error = store_examples(&*archive, [1]).await.unwrap_err();
    assert!(error.contains("NotAuthorized"), "{error}");

    // With the right password, a subscriber receives all 500 alerts.
    std::fs::write(&password_file, "right\n").unwrap();
    let (_client, mut events) = subscribe(subscriber_port).await;
    let (result, ()) = tokio::join!(
        store_examples(&*archive, 1..=500),
        receive(&mut events, 500)
    );
    result.unwrap();

    // The next alert fails while the broker is down and is delivered after a restart.
    drop(server);
    store_examples(&*archive, [501]).await.unwrap_err();
    let _server = start(directory, port, subscriber_port).unwrap();
    let (_client, mut events) = subscribe(subscriber_port).await;
    store_examples(&*archive, [501]).await.unwrap();
    receive(&mut events, 1).await;
}
