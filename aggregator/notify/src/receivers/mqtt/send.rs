//! Publishes messages and waits for their acks.
//!
//! `rumqttc` is used only as a packet codec. Its client can't use a connection that we opened, and
//! its TLS support depends on an old `rustls-webpki` with known vulnerabilities.

use std::collections::BTreeSet;

use anyhow::{Context as _, bail, ensure};
use futures::{SinkExt as _, TryStreamExt as _};
use rumqttc::v5::mqttbytes::v5::{
    Codec, Connect, ConnectReturnCode, Login, Packet, PubAckReason, Publish,
};
use rumqttc::v5::mqttbytes::{QoS, valid_topic};
use tokio::net::TcpStream;
use tokio_util::codec::Framed;
use uuid::Uuid;

use crate::RejectedAlert;
use crate::receivers::broker::{Broker, Brokers, IDLE_MAX, Message};
use crate::receivers::endpoint::Connection;

/// Maximum number of unacked messages. The broker may set a lower limit, such as Mosquitto's
/// default of 20.
const UNACKED_MAX: u16 = 100;

/// Longest client ID that all brokers must accept.
const CLIENT_ID_LENGTH_MAX: usize = 23;

/// Upper bound on the size of a message's header and topic.
const OVERHEAD_BYTES: usize = 300;

/// Maximum incoming packet size. The broker sends only acks and reason strings.
const INCOMING_BYTES_MAX: u32 = 10 * 1024;

/// An MQTT publisher.
pub(super) struct Mqtt {
    pub(super) brokers: Brokers,
}

/// An established broker connection.
pub(super) struct MqttConnection {
    packets: Packets,
    /// The size of the largest packet that the broker accepts.
    packet_bytes_max: usize,
    /// The lower of [`UNACKED_MAX`] and the broker's limit.
    unacked_max: u16,
    unacked_packet_ids: BTreeSet<u16>,
}

type Packets = Framed<Box<dyn Connection>, Codec>;

impl Broker for Mqtt {
    type Connection = MqttConnection;

    fn brokers(&self) -> &Brokers {
        &self.brokers
    }

    async fn connect(&self) -> anyhow::Result<MqttConnection> {
        let login = self.brokers.credentials()?;
        let login = login.map(|(username, password)| Login::new(username, password));

        let server = &self.brokers.addresses[0];
        let stream = TcpStream::connect((&*server.host, server.port)).await?;
        MqttConnection::handshake(server.maybe_start_tls(stream).await?, login).await
    }

    async fn publish(
        &self,
        connection: &mut MqttConnection,
        messages: Vec<Message>,
    ) -> anyhow::Result<Vec<RejectedAlert>> {
        let mut rejected = Vec::new();
        for message in messages {
            if message.document.len() + OVERHEAD_BYTES <= connection.packet_bytes_max {
                connection.send(message).await?;
            } else {
                rejected.push(message.rejection("exceeds the broker's maximum packet size"));
            }
        }

        while !connection.unacked_packet_ids.is_empty() {
            connection.receive_ack().await?;
        }
        Ok(rejected)
    }
}

impl MqttConnection {
    /// Logs in on a new connection and reads the broker's limits from the CONNACK.
    async fn handshake(stream: Box<dyn Connection>, login: Option<Login>) -> anyhow::Result<Self> {
        let codec = Codec {
            max_incoming_size: Some(INCOMING_BYTES_MAX),
            max_outgoing_size: None,
        };
        let mut packets = Framed::new(stream, codec);

        let mut client_id = format!("tiercel{}", Uuid::new_v4().simple());
        client_id.truncate(CLIENT_ID_LENGTH_MAX);
        let connect = Connect {
            client_id,
            // We don't send pings, so the keepalive must outlast our idle timeout.
            keep_alive: (2 * IDLE_MAX).as_secs().try_into()?,
            clean_start: true,
            properties: None,
        };
        let last_will = None;
        packets
            .send(Packet::Connect(connect, last_will, login))
            .await?;

        let Packet::ConnAck(ack) = receive(&mut packets).await? else {
            bail!("expected CONNACK from the broker");
        };
        ensure!(
            ack.code == ConnectReturnCode::Success,
            "the broker rejected the connection: {:?}",
            ack.code
        );

        let limits = ack.properties.as_ref();
        let packet_bytes_max = limits
            .and_then(|limits| limits.max_packet_size?.try_into().ok())
            .unwrap_or(usize::MAX);
        let unacked_max = limits
            .and_then(|limits| limits.receive_max)
            .map_or(UNACKED_MAX, |limit| limit.clamp(1, UNACKED_MAX));
        Ok(Self {
            packets,
            packet_bytes_max,
            unacked_max,
            unacked_packet_ids: BTreeSet::new(),
        })
    }

    /// Sends a message with QoS 1. Waits for an ack first if too many messages are unacked.
    async fn send(&mut self, message: Message) -> anyhow::Result<()> {
        let topic = message.subject;
        ensure!(valid_topic(&topic), "topic `{topic}` contains a wildcard");

        let packet_id = loop {
            match (1..=self.unacked_max).find(|id| !self.unacked_packet_ids.contains(id)) {
                Some(unused_id) => break unused_id,
                None => self.receive_ack().await?,
            }
        };
        self.unacked_packet_ids.insert(packet_id);

        let mut publish = Publish::new(topic, QoS::AtLeastOnce, message.document, None);
        publish.pkid = packet_id;
        Ok(self.packets.send(Packet::Publish(publish)).await?)
    }

    /// Waits for the next ack. Fails if the ack is for an unknown message or reports a rejection.
    async fn receive_ack(&mut self) -> anyhow::Result<()> {
        let ack = loop {
            if let Packet::PubAck(ack) = receive(&mut self.packets).await? {
                break ack;
            }
        };

        ensure!(
            self.unacked_packet_ids.remove(&ack.pkid),
            "the broker acknowledged an unknown message"
        );
        ensure!(
            matches!(
                ack.reason,
                PubAckReason::Success | PubAckReason::NoMatchingSubscribers
            ),
            "the broker rejected a message: {:?}",
            ack.reason
        );
        Ok(())
    }
}

/// Returns the next packet, or an error if the broker disconnects.
async fn receive(packets: &mut Packets) -> anyhow::Result<Packet> {
    let packet = packets.try_next().await?;
    let packet = packet.context("the broker closed the connection")?;
    if let Packet::Disconnect(disconnect) = packet {
        let code = disconnect.reason_code;
        match disconnect.properties.and_then(|props| props.reason_string) {
            Some(reason) => bail!("the broker closed the connection: {code:?}, {reason:?}"),
            None => bail!("the broker closed the connection: {code:?}"),
        }
    }
    Ok(packet)
}
