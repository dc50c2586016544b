//! Publishes messages and waits for publisher confirms.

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
    /// Broker responses, at most two per message.
    responses: mpsc::Receiver<Response>,
    /// The number of messages published on this channel, which is also the latest delivery tag.
    published: u64,
}

/// A broker response to published messages.
enum Response {
    Confirmed {
        delivery_tag: u64,
        /// Whether all earlier messages are confirmed too.
        multiple: bool,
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

        // On bad credentials, RabbitMQ closes the connection without giving a reason.
        let hint = "failed to open the connection; if the broker closed it, check username, \
             password_file and vhost";
        let connection = Connection::open(&arguments).await.context(hint)?;

        let channel = connection.open_channel(None).await?;
        let (sender, responses) = mpsc::channel(RESPONSES_MAX);
        channel.register_callback(ResponseForwarder(sender)).await?;

        // Enable publisher confirms.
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

    /// Publishes messages and waits for all confirms. Any failure fails the whole batch, so no
    /// alert is rejected individually.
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
                    delivery_tag,
                    multiple: false,
                }) => {
                    unconfirmed.remove(&delivery_tag);
                }
                Some(Response::Confirmed {
                    delivery_tag,
                    multiple: true,
                }) => {
                    // Only messages after `delivery_tag` remain unconfirmed.
                    unconfirmed = unconfirmed.split_off(&(delivery_tag + 1));
                }
                Some(Response::Failed(reason)) => bail!(reason),
                None => bail!("the connection was closed"),
            }
        }
        Ok(Vec::new())
    }
}

/// The capacity of the `responses` queue. A whole batch is published before any response is read,
/// and each alert can produce two responses.
const RESPONSES_MAX: usize = 2_048;

struct ResponseForwarder(mpsc::Sender<Response>);

impl ResponseForwarder {
    async fn forward(&self, response: Response) {
        // This fails only if the receiving half was dropped, which means that the batch has already
        // failed.
        drop(self.0.send(response).await);
    }
}

#[async_trait]
impl ChannelCallback for ResponseForwarder {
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
            delivery_tag: ack.delivery_tag(),
            multiple: ack.mutiple(),
        })
        .await;
    }

    async fn publish_nack(&mut self, _: &Channel, _: Nack) {
        self.forward(Response::Failed("the broker rejected a message".to_owned()))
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
            "message was not routed to any queue: {returned}"
        )))
        .await;
    }
}
