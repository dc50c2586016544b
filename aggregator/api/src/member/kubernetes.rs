//! Queries Kubernetes to find out which node a pod runs on and which nodes need an agent.
//!
//! The audit agent moves between nodes, so its service account stands in for its Node object.

use std::collections::BTreeMap;

use anyhow::ensure;
use serde::Deserialize;
use serde_json::{Value, json};
use tiercel_aggregator_config::{KubernetesSettings, ServiceAccount};
use tiercel_alert::{split_cluster, with_cluster};
use tiercel_http_client::{HttpClient, StatusCode, read_text};
use tiercel_state::UnixMillis;

/// The audience of the agents' service account tokens. The API server doesn't accept this audience
/// for its own API, so an aggregator can't use a token to impersonate an agent.
const AUDIENCE: &str = "tiercel";

/// The TokenReview key that holds the pod's node name. Available since Kubernetes 1.30.
const NODE_NAME_KEY: &str = "authentication.kubernetes.io/node-name";

/// The taints that Cluster Autoscaler and Karpenter apply to a node before removing it. A kubelet
/// can't change its own node's taints.
const REMOVAL_TAINTS: [&str; 2] = ["ToBeDeletedByClusterAutoscaler", "karpenter.sh/disrupted"];

/// The label that operators set to `true` on nodes that need no agent.
pub const EXEMPT_LABEL: &str = "tiercel-exempt";

/// Labels of nodes that need no agent. The chart keeps the agents off the virtual nodes too.
const EXEMPTING_LABELS: [(&str, &str); 4] = [
    (EXEMPT_LABEL, "true"),
    ("kubernetes.io/os", "windows"),
    ("eks.amazonaws.com/compute-type", "fargate"),
    ("type", "virtual-kubelet"),
];

/// A Node object takes about 15 KB.
const NODES_PER_PAGE: &str = "250";

/// Whether a node needs an agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeStatus {
    NeedsAgent,
    /// The node's labels say that it needs no agent, or can't run one.
    Exempt,
    /// The node doesn't exist or is being removed.
    Removed,
}

/// A client for the API server configured in `agent_ca.kubernetes`.
#[derive(Debug)]
pub struct Kubernetes {
    settings: KubernetesSettings,
}

#[derive(Debug, Deserialize)]
struct NodePage {
    items: Vec<Node>,
    metadata: PageMetadata,
}

#[derive(Debug, Deserialize)]
struct PageMetadata {
    /// Empty on the last page.
    #[serde(default, rename = "continue")]
    next_page: String,
}

/// The subset of a Node object that we need.
#[derive(Debug, Deserialize)]
struct Node {
    metadata: Metadata,
    #[serde(default)]
    spec: NodeSpec,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    name: String,
    #[serde(default)]
    labels: BTreeMap<String, String>,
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

impl Node {
    fn status(&self) -> NodeStatus {
        let mut taints = self.spec.taints.iter();
        let mut labels = self.metadata.labels.iter();
        if self.metadata.deletion_timestamp.is_some()
            || taints.any(|taint| REMOVAL_TAINTS.contains(&&*taint.key))
        {
            NodeStatus::Removed
        } else if labels.any(|(key, value)| EXEMPTING_LABELS.contains(&(key, value))) {
            NodeStatus::Exempt
        } else {
            NodeStatus::NeedsAgent
        }
    }
}

impl Kubernetes {
    pub(super) fn new(settings: KubernetesSettings) -> Self {
        Self { settings }
    }

    pub(crate) fn cluster(&self) -> &str {
        &self.settings.cluster
    }

    /// Returns the node that runs the token's pod, or `None` if the token isn't valid for the
    /// agents' service account or isn't bound to a pod. Fails if the token review can't be
    /// completed.
    pub(crate) async fn node_for_token(&self, token: &str) -> anyhow::Result<Option<String>> {
        let client = self.client()?;
        let url = client.endpoint_url("apis/authentication.k8s.io/v1/tokenreviews");
        let review = json!({
            "apiVersion": "authentication.k8s.io/v1",
            "kind": "TokenReview",
            "spec": {"token": token, "audiences": [AUDIENCE]},
        });
        let response = client.send(client.post_to(url).json(&review)).await?;
        let review: Value = serde_json::from_str(&read_text(response).await?)?;
        Ok(self.reviewed_node(&review["status"]))
    }

    fn reviewed_node(&self, status: &Value) -> Option<String> {
        // Check the audience in the response too. A Kubernetes authenticator that isn't
        // audience-aware can accept the token without validating the audience.
        if status["authenticated"] != true || status["audiences"] != json!([AUDIENCE]) {
            return None;
        }

        // A token that isn't bound to a pod has no node name, so it can't identify a node.
        let node = status["user"]["extra"][NODE_NAME_KEY][0].as_str()?;
        let user = &status["user"]["username"];
        if *user == self.settings.agent_account.username() {
            return self
                .audit_account_named(node)
                .is_none()
                .then(|| node.to_owned());
        }
        let audit = self.settings.audit_account.as_ref()?;
        (*user == audit.username()).then(|| audit.name.clone())
    }

    fn audit_account_named(&self, name: &str) -> Option<&ServiceAccount> {
        let account = self.settings.audit_account.as_ref();
        account.filter(|account| account.name == name)
    }

    /// Returns when the node was added to the cluster, or `None` if there is no such node.
    pub(crate) async fn node_created_at(&self, name: &str) -> anyhow::Result<Option<UnixMillis>> {
        let Some(node) = self.node(name).await? else {
            return Ok(None);
        };
        let time: jiff::Timestamp = node.metadata.creation_timestamp.parse()?;
        Ok(Some(UnixMillis(time.as_millisecond().try_into()?)))
    }

    /// Returns the status of an agent's node. An agent of another cluster is always needed.
    pub async fn node_status(&self, agent: &str) -> anyhow::Result<NodeStatus> {
        let (name, cluster) = split_cluster(agent);
        if cluster != self.cluster() {
            return Ok(NodeStatus::NeedsAgent);
        }
        let node = self.node(name).await?;
        Ok(node.map_or(NodeStatus::Removed, |node| node.status()))
    }

    /// Returns the agent name for each node that needs an agent.
    pub async fn nodes_that_need_agents(&self) -> anyhow::Result<Vec<String>> {
        let client = self.client()?;
        let mut names = Vec::new();
        let mut next_page = String::new();
        loop {
            let mut url = client.endpoint_url("api/v1/nodes");
            url.query_pairs_mut()
                .append_pair("limit", NODES_PER_PAGE)
                .append_pair("continue", &next_page);
            let response = client.send(client.get(url)).await?;
            let page: NodePage = serde_json::from_str(&read_text(response).await?)?;

            for node in page.items {
                if node.status() == NodeStatus::NeedsAgent {
                    names.push(with_cluster(&node.metadata.name, self.cluster()));
                }
            }
            next_page = page.metadata.next_page;
            if next_page.is_empty() {
                return Ok(names);
            }
        }
    }

    async fn node(&self, name: &str) -> anyhow::Result<Option<Node>> {
        ensure!(!name.contains('/'), "invalid node name");
        let client = self.client()?;
        let url = client.endpoint_url(&match self.audit_account_named(name) {
            Some(account) => format!(
                "api/v1/namespaces/{}/serviceaccounts/{name}",
                account.namespace
            ),
            None => format!("api/v1/nodes/{name}"),
        });

        match client.send(client.get(url)).await {
            Ok(response) => Ok(Some(serde_json::from_str(&read_text(response).await?)?)),
            Err(error) if error.status == Some(StatusCode::NOT_FOUND) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Builds a new client for each request to pick up changes to the credential files. Requests
    /// are rare, so the cost is negligible.
    fn client(&self) -> anyhow::Result<HttpClient> {
        Ok(self.settings.api_server.client(&[])?)
    }
}

#[cfg(test)]
mod tests {
    use tiercel_http_client::HttpOptions;

    use super::*;

    #[test]
    fn audit_agent_and_node_agents_cannot_enroll_as_each_other() {
        let account = |name: &str| ServiceAccount {
            namespace: "tiercel".to_owned(),
            name: name.to_owned(),
        };
        let kubernetes = Kubernetes::new(KubernetesSettings {
            cluster: String::new(),
            agent_account: account("agent"),
            audit_account: Some(account("audit")),
            api_server: HttpOptions::default(),
        });

        for (user, node, expected) in [
            ("tiercel:agent", Some("node-1"), Some("node-1")),
            ("tiercel:agent", Some("audit"), None),
            ("tiercel:audit", Some("node-1"), Some("audit")),
            ("tiercel:audit", None, None),
            ("shop:audit", Some("node-1"), None),
        ] {
            let username = format!("system:serviceaccount:{user}");
            let status = json!({
                "authenticated": true,
                "audiences": [AUDIENCE],
                "user": {"username": username, "extra": {NODE_NAME_KEY: [node]}},
            });
            let name = kubernetes.reviewed_node(&status);
            assert_eq!(name.as_deref(), expected, "{user} on {node:?}");
        }
    }
}
