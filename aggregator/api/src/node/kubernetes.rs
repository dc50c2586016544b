//! Asks Kubernetes on which node a pod runs, and whether a node still exists.

use anyhow::ensure;
use serde::Deserialize;
use serde_json::{Value, json};
use tiercel_aggregator_config::KubernetesSettings;
use tiercel_http_client::{HttpClient, StatusCode, read_text};
use tiercel_state::UnixMillis;

/// The audience of the agents' tokens. The API server accepts no such token for its own requests, so
/// an aggregator cannot use one to act as an agent.
const AUDIENCE: &str = "tiercel";

/// The key in a TokenReview with the node of the token's pod, since Kubernetes 1.30.
const NODE_NAME_KEY: &str = "authentication.kubernetes.io/node-name";

/// The taints with which Cluster Autoscaler and Karpenter mark a node that they are about to remove.
/// A kubelet cannot change the taints of its node.
const REMOVAL_TAINTS: [&str; 2] = ["ToBeDeletedByClusterAutoscaler", "karpenter.sh/disrupted"];

/// The API server of the cluster in `agent_ca.kubernetes`.
#[derive(Debug)]
pub struct Kubernetes {
    settings: KubernetesSettings,
}

/// What is needed of a Node object.
#[derive(Debug, Deserialize)]
struct Node {
    metadata: Metadata,
    #[serde(default)]
    spec: NodeSpec,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    creation_timestamp: String,
    deletion_timestamp: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
struct NodeSpec {
    #[serde(default)]
    taints: Vec<Taint>,
}

#[derive(Debug, Deserialize)]
struct Taint {
    key: String,
}

impl Kubernetes {
    pub(super) fn new(settings: KubernetesSettings) -> Self {
        Self { settings }
    }

    /// Returns the node on which the pod with this token runs, or `None` if the token is not a valid
    /// one of the agents' service account. Fails if Kubernetes cannot tell.
    pub(crate) async fn node_of_token(&self, token: &str) -> anyhow::Result<Option<String>> {
        let client = self.client()?;
        let url = client.url_below("apis/authentication.k8s.io/v1/tokenreviews");
        let review = json!({
            "apiVersion": "authentication.k8s.io/v1",
            "kind": "TokenReview",
            "spec": {"token": token, "audiences": [AUDIENCE]},
        });
        let response = client.send(client.post_to(url).json(&review)).await?;
        let review: Value = serde_json::from_str(&read_text(response).await?)?;

        // The audience in the response is checked too. An authenticator of Kubernetes that does not
        // support audiences can accept the token without confirming the requested audience.
        let status = &review["status"];
        let is_agent = status["authenticated"] == true
            && status["audiences"] == json!([AUDIENCE])
            && status["user"]["username"] == *self.settings.agent_user;
        if !is_agent {
            return Ok(None);
        }

        // A token that is not bound to a pod names no node, and proves nothing.
        let node = status["user"]["extra"][NODE_NAME_KEY][0].as_str();
        Ok(node.map(str::to_owned))
    }

    /// Returns when the node was added to the cluster, or `None` if there is no such node.
    pub(crate) async fn node_created_at(&self, name: &str) -> anyhow::Result<Option<UnixMillis>> {
        let Some(node) = self.node(name).await? else {
            return Ok(None);
        };
        let time: jiff::Timestamp = node.metadata.creation_timestamp.parse()?;
        Ok(Some(UnixMillis(time.as_millisecond().try_into()?)))
    }

    /// Returns whether the node was removed from the cluster, or is being removed.
    pub async fn is_node_removed(&self, name: &str) -> anyhow::Result<bool> {
        Ok(self.node(name).await?.is_none_or(|node| {
            let mut taints = node.spec.taints.iter();
            node.metadata.deletion_timestamp.is_some()
                || taints.any(|taint| REMOVAL_TAINTS.contains(&&*taint.key))
        }))
    }

    async fn node(&self, name: &str) -> anyhow::Result<Option<Node>> {
        ensure!(!name.contains('/'), "invalid name of a node");
        let client = self.client()?;
        let url = client.url_below(&format!("api/v1/nodes/{name}"));

        match client.send(client.get(url)).await {
            Ok(response) => Ok(Some(serde_json::from_str(&read_text(response).await?)?)),
            Err(error) if error.status == Some(StatusCode::NOT_FOUND) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Requests are rare, so each gets a client with the current files.
    fn client(&self) -> anyhow::Result<HttpClient> {
        Ok(self.settings.api_server.client(&[])?)
    }
}
