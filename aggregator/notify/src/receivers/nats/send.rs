//! Publishes messages and awaits their acks.

use std::path::PathBuf;

use anyhow::Context as _;
use async_nats::jetstream::context::PublishErrorKind;
use async_nats::jetstream::message::PublishMessage;
use async_nats::{Client, ConnectOptions, client, jetstream};
use tokio_rustls::rustls::ClientConfig;

use crate::RejectedAlert;
use crate::receivers::broker::{Broker, Brokers, Message};

/// A NATS publisher.
pub(super) struct Nats {
    pub(super) brokers: Brokers,
    pub(super) use_jetstream: bool,
    pub(super) credentials_file: Option<PathBuf>,
}

impl Broker for Nats {
    type Connection = Client;

    fn brokers(&self) -> &Brokers {
        &self.brokers
    }

    async fn connect(&self) -> anyhow::Result<Client> {
        // Limit reconnects, because we replace the client after an error. The old client's
        // background task would otherwise keep reconnecting forever.
        let mut options = ConnectOptions::new()
            .name("tiercel")
            .max_reconnects(1_usize);
        if let Some(tls) = &self.brokers.tls {
            options = options
                .require_tls(true)
                .tls_client_config(ClientConfig::clone(tls));
        }
        if let Some((username, password)) = self.brokers.credentials()? {
            options = options.user_and_password(username, password);
        }
        if let Some(path) = &self.credentials_file {
            options = options
                .credentials_file(path)
                .await
                .context("failed to read credentials_file")?;
        }

        let servers: Vec<String> = self
            .brokers
            .addresses
            .iter()
            .map(ToString::to_string)
            .collect();
        Ok(options.connect(servers).await?)
    }

    /// Publishes messages and returns the alerts that are too large for the server. With
    /// `JetStream`, also waits for each ack. Core NATS has no acks.
    async fn publish(
        &self,
        client: &mut Client,
        messages: Vec<Message>,
    ) -> anyhow::Result<Vec<RejectedAlert>> {
        let mut rejected = Vec::new();
        let jetstream = jetstream::new(client.clone());
        let mut acks = Vec::new();

        for message in messages {
            let publish = PublishMessage::build().message_id(&message.alert_id);
            let publish = publish.payload(message.document.clone().into());

            if self.use_jetstream {
                match jetstream
                    .send_publish(message.subject.clone(), publish)
                    .await
                {
                    Ok(ack) => acks.push((message.subject, ack)),
                    Err(error) if error.kind() == PublishErrorKind::MaxPayloadExceeded => {
                        rejected.push(message.rejection(error));
                    }
                    Err(error) => return Err(error.into()),
                }
            } else {
                let publish = publish.outbound_message(message.subject.clone());
                let headers = publish.headers.unwrap_or_default();
                match client
                    .publish_with_headers(publish.subject, headers, publish.payload)
                    .await
                {
                    Ok(()) => {}
                    Err(error) if error.kind() == client::PublishErrorKind::MaxPayloadExceeded => {
                        rejected.push(message.rejection(error));
                    }
                    Err(error) => return Err(error.into()),
                }
            }
        }

        client.flush().await?;
        for (subject, ack) in acks {
            ack.await.with_context(|| format!("subject `{subject}`"))?;
        }
        Ok(rejected)
    }
}
