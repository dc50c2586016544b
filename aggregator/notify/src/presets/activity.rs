//! An archive that also stores incident activity, separately from the alerts.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tiercel_state::ArchiveAlert;

use crate::message::Template;
use crate::receivers::webhook::Webhook;
use crate::{Archive, DeliveryError, Receiver, RejectedAlert};

#[derive(Debug)]
pub(super) struct ArchiveWithActivity {
    pub(super) alerts: Webhook<Template>,
    pub(super) activity: Arc<dyn Archive>,
}

impl Receiver for ArchiveWithActivity {
    fn target(&self) -> String {
        self.alerts.target()
    }

    fn timeout(&self) -> Duration {
        self.alerts.timeout()
    }
}

impl Archive for ArchiveWithActivity {
    fn store<'a>(
        &'a self,
        alerts: &'a [ArchiveAlert],
    ) -> BoxFuture<'a, Result<Vec<RejectedAlert>, DeliveryError>> {
        self.alerts.store(alerts)
    }

    fn take_warning(&self) -> Option<String> {
        self.alerts.take_warning()
    }

    fn activity(&self) -> Option<Arc<dyn Archive>> {
        Some(Arc::clone(&self.activity))
    }
}
