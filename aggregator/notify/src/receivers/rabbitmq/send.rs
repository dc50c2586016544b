//! Publishes messages and awaits their confirms.

use std::collections::BTreeSet;

use amqprs::callbacks::ChannelCallback;
use amqprs::channel::{BasicPublishArguments, Channel, ConfirmSelectArguments};
use amqprs::connection::{Connection, OpenConnectionArguments};
use amqprs::tls::TlsAdaptor;
use amqprs::{Ack, BasicProperties, Cancel, CloseChannel, DELIVERY_MODE_PERSISTENT, Nack, Return};
use anyhow::{Context as _, bail};
use async_trait::async_trait;
use tokio::sync::mpsc;
use tokio_rustls::TlsConnector;

use crate::RejectedAlert;
use crate::receivers::broker::{Broker, Brokers, Message};

/// Publishes to one exchange.
pub(super) struct Rabbitmq {
    pub(super) brokers: Brokers,
    pub(super) vhost: String,
    pub(super) exchange: String,
    pub(super) is_mandatory: bool,
}

pub(super) struct RabbitmqConnection {
    /// The connection must stay open for as long as the channel is used.
    connection: Connection,
    channel: Channel,
    /// The responses of the broker: at most two for each message of a batch.
    responses: mpsc::Receiver<Response>,
    /// The number of messages published on this channel. Confirms refer to messages by this count.
    published: u64,
}

/// What the broker sends about published messages.
enum Response {
    Confirmed {
        number: u64,
        /// Whether all earlier messages are confirmed too.
        with_earlier: bool,
    },
    Failed(String),
}

impl Broker for Rabbitmq {
    type Connection = RabbitmqConnection;

    fn brokers(&self) -> &Brokers {
        &self.brokers
    }

    async fn connect(&self) -> anyhow::Result<RabbitmqConnection> {
        let server = &self.brokers.addresses[0];
        let (username, password) = self
            .brokers
            .credentials()?
            .unwrap_or_else(|| ("guest".to_owned(), "guest".to_owned()));
        let mut arguments =
            OpenConnectionArguments::new(&server.host, server.port, &username, &password);
        arguments
            .virtual_host(&self.vhost)
            .connection_name("tiercel");
        if let Some(tls) = &self.brokers.tls {
            arguments.tls_adaptor(TlsAdaptor::new(
                TlsConnector::from(tls.clone()),
                server.host.clone(),
            ));
        }

        // RabbitMQ closes a connection with wrong credentials without a reason.
        let hint = "failed to open the connection; if it was closed, check username, password_file and vhost";
        let connection = Connection::open(&arguments).await.context(hint)?;

        let channel = connection.open_channel(None).await?;
        let (sender, responses) = mpsc::channel(RESPONSES_MAX);
        channel.register_callback(Responses(sender)).await?;

        // From now on, the broker confirms each message that is published on this channel.
        channel
            .confirm_select(ConfirmSelectArguments::default())
            .await?;

        Ok(RabbitmqConnection {
            connection,
            channel,
            responses,
            published: 0,
        })
    }

    /// Publishes messages, and waits until the broker has confirmed all of them. The broker refers
    /// to a message by its number on the channel, which `published` counts. No single alert is
    /// rejected: any failure fails the whole batch.
    async fn publish(
        &self,
        connection: &mut RabbitmqConnection,
        messages: Vec<Message>,
    ) -> anyhow::Result<Vec<RejectedAlert>> {
        let RabbitmqConnection {
            connection,
            channel,
            responses,
            published,
        } = connection;

        let mut unconfirmed = BTreeSet::new();
        for Message {
            alert_id,
            received_at,
            subject,
            document,
        } in messages
        {
            let mut properties = BasicProperties::default();
            properties
                .with_app_id("tiercel")
                .with_content_type("application/json")
                .with_delivery_mode(DELIVERY_MODE_PERSISTENT)
                .with_message_id(&alert_id)
                .with_timestamp(received_at.0 / 1_000);
            let mut arguments = BasicPublishArguments::new(&self.exchange, &subject);
            arguments.mandatory(self.is_mandatory);
            channel
                .basic_publish(properties, document.into_bytes(), arguments)
                .await?;

            *published += 1;
            unconfirmed.insert(*published);
        }

        while !unconfirmed.is_empty() {
            let response = tokio::select! {
                response = responses.recv() => response,
                _ = connection.listen_network_io_failure() => None,
            };
            match response {
                Some(Response::Confirmed {
                    number,
                    with_earlier: false,
                }) => {
                    unconfirmed.remove(&number);
                }
                Some(Response::Confirmed {
                    number,
                    with_earlier: true,
                }) => {
                    // Only the messages after `number` remain unconfirmed.
                    unconfirmed = unconfirmed.split_off(&(number + 1));
                }
                Some(Response::Failed(reason)) => bail!(reason),
                None => bail!("the connection was closed"),
            }
        }
        Ok(Vec::new())
    }
}

/// Limit for unread responses. A whole batch is published before any response is read, and each of
/// its alerts can cause two.
const RESPONSES_MAX: usize = 2_048;

/// Forwards the responses of the broker.
struct Responses(mpsc::Sender<Response>);

impl Responses {
    async fn forward(&self, response: Response) {
        // Sending fails only if the batch has already failed and nobody reads the responses.
        drop(self.0.send(response).await);
    }
}

#[async_trait]
impl ChannelCallback for Responses {
    async fn close(
        &mut self,
        _: &Channel,
        close: CloseChannel,
    ) -> Result<(), amqprs::error::Error> {
        self.forward(Response::Failed(format!(
            "the broker closed the channel: {close}"
        )))
        .await;
        Ok(())
    }

    async fn cancel(&mut self, _: &Channel, _: Cancel) -> Result<(), amqprs::error::Error> {
        Ok(())
    }

    async fn flow(&mut self, _: &Channel, is_active: bool) -> Result<bool, amqprs::error::Error> {
        Ok(is_active)
    }

    async fn publish_ack(&mut self, _: &Channel, ack: Ack) {
        self.forward(Response::Confirmed {
            number: ack.delivery_tag(),
            with_earlier: ack.mutiple(),
        })
        .await;
    }

    async fn publish_nack(&mut self, _: &Channel, _: Nack) {
        self.forward(Response::Failed(
            "the broker did not accept a message".to_owned(),
        ))
        .await;
    }

    async fn publish_return(
        &mut self,
        _: &Channel,
        returned: Return,
        _: BasicProperties,
        _: Vec<u8>,
    ) {
        self.forward(Response::Failed(format!(
            "no queue receives a message: {returned}"
        )))
        .await;
    }
}
