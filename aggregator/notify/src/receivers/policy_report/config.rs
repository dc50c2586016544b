//! Policy report receiver configuration.

use std::num::NonZeroUsize;
use std::path::Path;

use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_http_client::{HttpOptions, OptionError};

use super::send::ReportWriter;
use crate::options::{BuiltReceiver, Context, Mode, ReceiverConfig};
use crate::receivers::batches::BatchReceiver;

const SERVICE_ACCOUNT_DIR: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// Records each finding's latest alert in a PolicyReport named `falco-policy-report` in the alert's
/// namespace. Alerts without a usable namespace go to a ClusterPolicyReport named
/// `falco-cluster-policy-report`. The `wgpolicyk8s.io/v1alpha2` CRDs must be installed. If `url` is
/// not set, the receiver uses the in-cluster API server and the pod's service account, which needs
/// permission to get, create and update both kinds of report.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct PolicyReportConfig {
    /// Maximum number of results per report. The oldest results are removed when a report exceeds
    /// this number or 1 MB. Default: 1000.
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
            // With its own CA and a proxy, a configuration could intercept the pod's token.
            if http.ca_file.is_some() && http.bearer_token_file.is_none() {
                return Err(OptionError::new(
                    "ca_file",
                    "cannot be used with the pod's service account; set `bearer_token_file` too",
                ));
            }

            http.url = Some("https://kubernetes.default.svc".to_owned());
            http.ca_file
                .get_or_insert_with(|| Path::new(SERVICE_ACCOUNT_DIR).join("ca.crt"));
            http.bearer_token_file
                .get_or_insert_with(|| Path::new(SERVICE_ACCOUNT_DIR).join("token"));
        }

        let results_max = self.max_results.map_or(1_000, NonZeroUsize::get);
        Ok(BatchReceiver::build(
            ReportWriter {
                client: http.client(&["content-type"])?,
                results_max,
            },
            context.mode,
        ))
    }
}
