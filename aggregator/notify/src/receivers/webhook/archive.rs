//! Posts every alert in order, for programs such as response engines.

use std::time::{SystemTime, UNIX_EPOCH};

use futures::future::BoxFuture;

use super::destination::Destination;
use super::message::{Request, Signer};
use crate::DeliveryError;
use crate::message::{Template, parse};
use crate::receivers::batches::{Item, ItemError, Service, documents, uuid};

#[derive(Debug)]
pub(crate) struct AlertWebhook {
    pub(crate) destination: Destination,
    pub(crate) signer: Option<Signer>,
    /// A template whose result is sent instead of the JSON document of each alert.
    pub(crate) body: Option<Template>,
    /// Alerts in one request. With more than one, the body is always an array.
    pub(crate) batch_size: usize,
}

impl Service for AlertWebhook {
    /// This is below the default limit of nginx for a body.
    const BYTES_MAX: usize = 900 << 10;
    /// A new webhook gets no earlier alerts: a response engine would act on the attacks of last
    /// month.
    const GETS_EARLIER_ALERTS: bool = false;

    fn target(&self) -> String {
        self.destination.client.target()
    }

    fn items_max(&self) -> usize {
        self.batch_size
    }

    /// Posts the items in one request. They succeed or fail together, so the list of failed items
    /// is always empty.
    fn send<'a>(
        &'a self,
        items: &'a [Item],
    ) -> BoxFuture<'a, Result<Vec<ItemError>, DeliveryError>> {
        Box::pin(async {
            let render = |item: &Item| match &self.body {
                Some(body) => body.render(&parse(&item.json)),
                None => Ok(item.json_with_uuid()),
            };
            let bodies = items.iter().map(render).collect::<Result<Vec<_>, _>>();
            let bodies = bodies.map_err(|error| DeliveryError::Permanent {
                source: error.into(),
            })?;

            // The body is a JSON array, or the only document if `batch_size` is 1.
            let body = documents(&bodies, self.batch_size);

            // The ID of the request derives from its alerts, so a repeated request has the same ID.
            let ids: Vec<_> = items.iter().map(|item| &*item.id).collect();
            let id = uuid(&ids.join(","));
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
