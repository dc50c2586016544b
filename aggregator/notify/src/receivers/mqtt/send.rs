//! Publishes messages and awaits their acks.

use anyhow::bail;
use rumqttc::v5::mqttbytes::QoS;
use rumqttc::v5::mqttbytes::v5::{Packet, PubAckReason};
use rumqttc::v5::{AsyncClient, Event, EventLoop, MqttOptions};
use rumqttc::{TlsConfiguration, Transport};
use uuid::Uuid;

use crate::RejectedAlert;
use crate::receivers::broker::{Broker, Brokers, IDLE_MAX, Message};

/// The most messages that wait for their acks at once. Brokers have their own limit, usually 20
/// (Mosquitto) or more.
const UNACKED_MAX: usize = 100;

/// Longest client ID that all brokers must accept.
const CLIENT_ID_LENGTH_MAX: usize = 23;

/// The most bytes that header and topic add to the document of a message.
const OVERHEAD_BYTES: usize = 300;

/// Publishes to topics.
pub(super) struct Mqtt {
    pub(super) brokers: Brokers,
}

/// A connection, which makes progress only while it is polled.
pub(super) struct MqttConnection {
    client: AsyncClient,
    events: EventLoop,
    /// The size of the largest packet that the broker accepts.
    packet_bytes_max: usize,
}

impl Broker for Mqtt {
    type Connection = MqttConnection;

    fn brokers(&self) -> &Brokers {
        &self.brokers
    }

    async fn connect(&self) -> anyhow::Result<MqttConnection> {
        let server = &self.brokers.addresses[0];
        let mut client_id = format!("tiercel{}", Uuid::new_v4().simple());
        client_id.truncate(CLIENT_ID_LENGTH_MAX);
        let mut options = MqttOptions::new(client_id, &server.host, server.port);

        // The connection is not polled between two batches, so it sends no pings in that time.
        options.set_keep_alive(2 * IDLE_MAX);
        if let Some((username, password)) = self.brokers.credentials()? {
            options.set_credentials(username, password);
        }
        if let Some(tls) = &self.brokers.tls {
            options.set_transport(Transport::tls_with_config(TlsConfiguration::Rustls(
                tls.clone(),
            )));
        }

        // The broker announces its limit for packets when it accepts the connection.
        let (client, mut events) = AsyncClient::new(options, UNACKED_MAX);
        loop {
            if let Event::Incoming(Packet::ConnAck(ack)) = events.poll().await? {
                let limit = ack
                    .properties
                    .and_then(|properties| properties.max_packet_size);
                let packet_bytes_max = limit
                    .and_then(|limit| limit.try_into().ok())
                    .unwrap_or(usize::MAX);
                return Ok(MqttConnection {
                    client,
                    events,
                    packet_bytes_max,
                });
            }
        }
    }

    async fn publish(
        &self,
        connection: &mut MqttConnection,
        messages: Vec<Message>,
    ) -> anyhow::Result<Vec<RejectedAlert>> {
        let MqttConnection {
            client,
            events,
            packet_bytes_max,
        } = connection;
        let is_accepted =
            |message: &Message| message.document.len() + OVERHEAD_BYTES <= *packet_bytes_max;
        let (messages, rejected): (Vec<_>, Vec<_>) = messages.into_iter().partition(is_accepted);

        for batch in messages.chunks(UNACKED_MAX) {
            for message in batch {
                client.try_publish(
                    &*message.subject,
                    QoS::AtLeastOnce,
                    false,
                    message.document.clone(),
                )?;
            }

            let mut acked = 0;
            while acked < batch.len() {
                let Event::Incoming(Packet::PubAck(ack)) = events.poll().await? else {
                    continue;
                };
                if !matches!(
                    ack.reason,
                    PubAckReason::Success | PubAckReason::NoMatchingSubscribers
                ) {
                    bail!("the broker rejected a message: {:?}", ack.reason);
                }
                acked += 1;
            }
        }

        Ok(rejected
            .iter()
            .map(|message| message.rejected("larger than the broker accepts"))
            .collect())
    }
}
