//! Reads a report, adds alerts, and writes it back.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::anyhow;
use futures::future::BoxFuture;
use serde_json::{Value, json};
use tiercel_http_client::{HttpClient, Method, RequestError, SummarizedError, read_text};
use tokio::time::Instant;

use super::report;
use crate::receivers::batches::{Item, ItemError, Service, into_retryable};
use crate::{Batching, DeliveryError};

const API_VERSION: &str = "wgpolicyk8s.io/v1alpha2";

/// How long one delivery attempt may spend updating namespace reports before it defers the
/// remaining namespaces to the next attempt. If the whole attempt timed out instead, the retry
/// would start over from the first namespace.
const NAMESPACES_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug)]
pub(super) struct ReportWriter {
    pub(super) client: HttpClient,
    pub(super) results_max: usize,
}

impl ReportWriter {
    /// Adds alerts to a namespace's report, or to the cluster report if `namespace` is `None`.
    ///
    /// Returns false if the namespace doesn't exist, is terminating, or has exhausted its quota.
    async fn add(&self, namespace: Option<&str>, items: &[&Item]) -> Result<bool, DeliveryError> {
        let (kind, path, name) = match namespace {
            Some(namespace) => (
                "PolicyReport",
                format!("namespaces/{namespace}/policyreports"),
                "falco-policy-report",
            ),
            None => (
                "ClusterPolicyReport",
                "clusterpolicyreports".to_owned(),
                "falco-cluster-policy-report",
            ),
        };
        let collection_url = self
            .client
            .endpoint_url(&format!("apis/{API_VERSION}/{path}"));
        let report_url = self
            .client
            .endpoint_url(&format!("apis/{API_VERSION}/{path}/{name}"));

        // The errors constructed below all leave the report unchanged.
        let may_have_arrived = false;

        // Update the report if it exists, or create it otherwise.
        let existing = self.client.send(self.client.get(report_url.clone())).await;
        let (mut report, request) = match existing {
            Ok(response) => {
                let report = serde_json::from_str(&read_text(response).await?)
                    .ok()
                    .filter(|report: &Value| report["kind"] == kind);
                let Some(report) = report else {
                    let error = anyhow!("{} did not return a {kind}", self.target());
                    return Err(DeliveryError::retryable(may_have_arrived, error));
                };
                (report, self.client.request(Method::PUT, report_url))
            }
            Err(error) if is_not_found(&error) => {
                let metadata =
                    json!({"name": name, "labels": {"app.kubernetes.io/managed-by": "tiercel"}});
                let report = json!({"apiVersion": API_VERSION, "kind": kind, "metadata": metadata});
                (report, self.client.post_to(collection_url))
            }
            Err(error) => return Err(into_retryable(error)),
        };

        report::add_results(&mut report, items, self.results_max);
        let request = request
            .header("content-type", "application/json")
            .body(report.to_string());

        match self.client.send(request).await {
            Ok(_) => Ok(true),
            Err(error)
                if namespace.is_some()
                    && (is_not_found(&error) || namespace_rejects_new_objects(&error)) =>
            {
                Ok(false)
            }
            Err(error) if is_not_found(&error) => Err(DeliveryError::retryable(
                may_have_arrived,
                SummarizedError {
                    summary: format!("{}; install the CRDs for {API_VERSION}", error.summary),
                    message: format!("{error}; install the CRDs for {API_VERSION}"),
                },
            )),
            // This includes a conflict with another writer.
            Err(error) => Err(into_retryable(error)),
        }
    }
}

fn is_not_found(error: &RequestError) -> bool {
    error.status.is_some_and(|status| status == 404)
}

fn namespace_rejects_new_objects(error: &RequestError) -> bool {
    ["unable to create new content", "exceeded quota"]
        .iter()
        .any(|reason| error.to_string().contains(reason))
}

impl Service for ReportWriter {
    const BYTES_MAX: usize = usize::MAX;

    fn target(&self) -> String {
        self.client.target()
    }

    /// Delays alerts to batch them, because each report update writes up to a megabyte to etcd.
    fn batching(&self) -> Batching {
        Batching {
            interval: Duration::from_secs(10),
            ..Batching::default()
        }
    }

    /// Adds each item to its namespace's report. Items left over when time runs out are returned as
    /// retryable.
    fn send<'a>(
        &'a self,
        items: &'a [Item],
    ) -> BoxFuture<'a, Result<Vec<ItemError>, DeliveryError>> {
        Box::pin(async {
            let started = Instant::now();
            let mut by_namespace: BTreeMap<Option<String>, Vec<usize>> = BTreeMap::new();
            for (index, item) in items.iter().enumerate() {
                by_namespace
                    .entry(report::namespace(&item.alert))
                    .or_default()
                    .push(index);
            }

            // Alerts without a usable namespace go to the cluster report.
            let mut for_cluster_report = by_namespace.remove(&None).unwrap_or_default();
            let mut deferred = Vec::new();
            for (namespace, indexes) in by_namespace {
                if started.elapsed() > NAMESPACES_TIMEOUT {
                    deferred.extend(indexes);
                    continue;
                }

                let is_namespace_usable = self
                    .add(namespace.as_deref(), &select(items, &indexes))
                    .await?;
                if !is_namespace_usable {
                    for_cluster_report.extend(indexes);
                }
            }
            if !for_cluster_report.is_empty() {
                self.add(None, &select(items, &for_cluster_report)).await?;
            }

            let reason = "the API server is too slow to update reports in this many namespaces";
            Ok(deferred
                .into_iter()
                .map(|index| ItemError {
                    index,
                    reason: reason.to_owned(),
                    retryable: true,
                })
                .collect())
        })
    }
}

fn select<'a>(items: &'a [Item], indexes: &[usize]) -> Vec<&'a Item> {
    indexes.iter().map(|index| &items[*index]).collect()
}
