//! The REST API client used during setup.

use std::path::PathBuf;

use anyhow::Context as _;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tiercel_certs::KeyPairFiles;
use tiercel_http_client::{HttpClient, HttpOptions, RequestBuilder, read_text};

use super::waiter::Waiter;

/// A blocking client for one member.
pub(super) struct ApiClient<'a> {
    client: HttpClient,
    waiter: &'a Waiter,
}

impl<'a> ApiClient<'a> {
    /// `server` is `host:port`. Without a client certificate, only endpoints that need no
    /// authentication work.
    pub(super) fn new(
        waiter: &'a Waiter,
        server: &str,
        ca_file: PathBuf,
        client_cert: Option<KeyPairFiles>,
    ) -> anyhow::Result<Self> {
        let (cert_file, key_file) = client_cert
            .map(|files| (files.certificate, files.key))
            .unzip();
        let options = HttpOptions {
            url: Some(format!("https://{server}/api/v1")),
            ca_file: Some(ca_file),
            cert_file,
            key_file,
            ..HttpOptions::default()
        };

        Ok(Self {
            client: options.client(&[])?,
            waiter,
        })
    }

    /// `path` is relative to `/api/v1/`.
    pub(super) fn get<T: DeserializeOwned>(&self, path: &str) -> anyhow::Result<T> {
        self.send(self.client.get(self.client.endpoint_url(path)))
    }

    pub(super) fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
    ) -> anyhow::Result<T> {
        self.send(
            self.client
                .post_to(self.client.endpoint_url(path))
                .json(body),
        )
    }

    fn send<T: DeserializeOwned>(&self, request: RequestBuilder) -> anyhow::Result<T> {
        let exchange = async { read_text(self.client.send(request).await?).await };
        let text = self.waiter.block_on(exchange)??;
        serde_json::from_str(&text)
            .context("invalid response; the server does not appear to be an aggregator")
    }
}
