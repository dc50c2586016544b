//! Posts every alert in order, for integrations such as response engines.

use std::time::{SystemTime, UNIX_EPOCH};

use futures::future::BoxFuture;

use super::destination::Destination;
use super::message::{Request, Signer};
use crate::DeliveryError;
use crate::message::Template;
use crate::receivers::batches::{Item, ItemError, Service, join_documents, stable_uuid};

#[derive(Debug)]
pub(crate) struct AlertWebhook {
    pub(crate) destination: Destination,
    pub(crate) signer: Option<Signer>,
    /// If set, each alert is rendered with this template instead of being sent as the default JSON
    /// document.
    pub(crate) body: Option<Template>,
    /// Alerts per request. If greater than 1, the body is always an array.
    pub(crate) batch_size: usize,
}

impl Service for AlertWebhook {
    /// Below nginx's default body size limit.
    const BYTES_MAX: usize = 900 << 10;
    /// Don't backfill a new webhook, or a response engine would act on last month's attacks.
    const WANTS_BACKFILL: bool = false;

    fn target(&self) -> String {
        self.destination.client.target()
    }

    fn items_max(&self) -> usize {
        self.batch_size
    }

    /// Posts the items in one request, so there are no per-item errors.
    fn send<'a>(
        &'a self,
        items: &'a [Item],
    ) -> BoxFuture<'a, Result<Vec<ItemError>, DeliveryError>> {
        Box::pin(async {
            let render = |item: &Item| match self.body.as_ref().zip(item.archived.as_ref()) {
                Some((body, alert)) => body.render(&alert.to_value()),
                None => Ok(item.json_with_uuid()),
            };
            let bodies = items.iter().map(render).collect::<Result<Vec<_>, _>>();
            let bodies = bodies.map_err(|error| DeliveryError::Permanent {
                source: error.into(),
            })?;

            let body = join_documents(&bodies, self.batch_size);

            // Derive the request ID from the alert IDs so that it is stable across retries.
            let ids: Vec<_> = items.iter().map(|item| &*item.id).collect();
            let id = stable_uuid(&ids.join(","));
            let now = SystemTime::now()
                .duration_since(UNIX_EPOCH)
                .unwrap_or_default()
                .as_secs();
            let Request { headers, body } =
                Request::signed(&id.to_string(), body, self.signer.as_ref(), now);

            self.destination
                .send(self.destination.client.post().headers(headers).body(body))
                .await?;
            Ok(Vec::new())
        })
    }
}
