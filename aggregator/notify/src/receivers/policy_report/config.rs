//! Options of `policy_report`.

use std::num::NonZeroUsize;
use std::path::Path;

use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_http_client::{HttpOptions, OptionError};

use super::send::Reports;
use crate::options::{BuiltReceiver, Context, Mode, ReceiverConfig};
use crate::receivers::batches::BatchReceiver;

const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// Keeps the latest alert of each finding in the PolicyReport `falco-policy-report` of its
/// namespace, or else in the ClusterPolicyReport `falco-cluster-policy-report`
/// (`wgpolicyk8s.io/v1alpha2`, whose CRDs must be installed). Without `url`, it uses the cluster
/// and the service account of its pod, which must be allowed to get, create and update both.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct PolicyReportConfig {
    /// The oldest results of a report are removed beyond this number, or beyond 1 MB. Default: 1000.
    max_results: Option<NonZeroUsize>,
}

impl ReceiverConfig for PolicyReportConfig {
    const KIND: &'static str = "policy_report";
    const EXAMPLE: &'static str = "url: https://kubernetes.example.org:6443\nbearer_token_file: /etc/tiercel/secrets/kubernetes-token";
    const MODES: &'static [Mode] = &[Mode::Archive];
    type Shared = HttpOptions;

    fn build(
        self,
        mut http: HttpOptions,
        context: &Context<'_>,
    ) -> Result<BuiltReceiver, OptionError> {
        if http.url.is_none() && http.url_file.is_none() {
            http.url = Some("https://kubernetes.default.svc".to_owned());
            http.ca_file
                .get_or_insert_with(|| Path::new(SERVICE_ACCOUNT).join("ca.crt"));
            http.bearer_token_file
                .get_or_insert_with(|| Path::new(SERVICE_ACCOUNT).join("token"));
        }

        let results_max = self.max_results.map_or(1_000, NonZeroUsize::get);
        Ok(BatchReceiver::build(
            Reports {
                client: http.client(&["content-type"])?,
                results_max,
            },
            context.mode,
        ))
    }
}
