//! Aggregates each batch into one counter increment per series.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::BoxFuture;
use tiercel_alert::Alert;
use tiercel_state::ArchiveAlert;

use crate::message::slugify;
use crate::receivers::endpoint::Endpoint;
use crate::{Archive, DeliveryError, Receiver, RejectedAlert};

const BATCH_TIMEOUT: Duration = Duration::from_secs(30);

/// Counts alerts in one metric.
#[derive(Debug)]
pub(super) struct StatsdArchive {
    pub(super) server: Endpoint,
    pub(super) metric: String,
    pub(super) has_tags: bool,
}

impl StatsdArchive {
    fn line(&self, alert: &Alert, count: u64) -> String {
        let metric = &self.metric;
        let priority = alert.priority.name().to_lowercase();
        if !self.has_tags {
            return format!("{metric}.{priority}.{}:{count}|c", slugify(&alert.rule));
        }
        let [rule, source, hostname] =
            [&alert.rule, &alert.source, &alert.hostname].map(|text| sanitize_tag(text));
        format!(
            "{metric}:{count}|c|#rule:{rule},priority:{priority},source:{source},hostname:{hostname}"
        )
    }
}

/// Replaces the protocol's tag, field and metric separators.
fn sanitize_tag(text: &str) -> String {
    text.replace(|c: char| c.is_control() || ",|#".contains(c), "_")
}

impl Receiver for StatsdArchive {
    fn target(&self) -> String {
        self.server.to_string()
    }

    fn timeout(&self) -> Duration {
        BATCH_TIMEOUT
    }
}

impl Archive for StatsdArchive {
    fn store<'a>(
        &'a self,
        alerts: &'a [ArchiveAlert],
    ) -> BoxFuture<'a, Result<Vec<RejectedAlert>, DeliveryError>> {
        Box::pin(async move {
            let mut counts: BTreeMap<_, (&Alert, u64)> = BTreeMap::new();
            for ArchiveAlert { alert, .. } in alerts {
                let series = (&alert.rule, alert.priority, &alert.source, &alert.hostname);
                counts.entry(series).or_insert((&**alert, 0)).1 += 1;
            }

            let lines: Vec<String> = counts
                .into_values()
                .map(|(alert, count)| self.line(alert, count))
                .collect();
            self.server
                .send_datagrams(&lines)
                .await
                .map(|()| Vec::new())
        })
    }
}
