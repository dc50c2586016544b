//! Connects two Kubernetes clusters with the same node and workload names to one aggregator.

use std::net::SocketAddr;
use std::time::Duration;

use serde_json::{Value, json};
use tiercel_certs::{SigningRequest, split_token};
use tiercel_tests::harness::{
    Agent, AgentSetup, Cluster, ClusterSetup, Host, Pki, Scratch, WebhookReceiver, free_address,
    post, wait_for,
};
use tiercel_tls::{Role, TlsFiles};

use crate::rule_bundles::wait_for_readyz;

const TIMEOUT: Duration = Duration::from_secs(30);

const RULES: &str = "
- rule: Pod created
  desc: A pod was created.
  source: k8s_audit
  condition: ka.verb = create and k8s.cluster.name exists
  output: in %ka.cluster.name (%ka.user.name %ka.target.resource %ka.target.namespace %ka.target.name)
  priority: CRITICAL
";

struct Fleet {
    aggregators: Cluster,
    receiver: WebhookReceiver,
    pki: Pki,
    scratch: Scratch,
}

impl Fleet {
    fn start(name: &str) -> Self {
        let scratch = Scratch::new(name).unwrap();
        scratch.write("rules.yaml", RULES).unwrap();
        let pki = Pki::create(&scratch.join("pki")).unwrap();
        let receiver = WebhookReceiver::start().unwrap();

        let [cert, key] = ["pki/agent-ca.pem", "pki/agent-ca.key"].map(|name| scratch.join(name));
        let settings =
            json!({"agent_ca": {"cert_file": cert, "key_file": key}, "route": {"incidents": true}});
        let setup = ClusterSetup {
            members: 1,
            webhook_url: receiver.url(),
            rate_per_minute: 60,
        };
        let aggregators =
            Cluster::start_on(&[Host::loopback()], scratch.path(), &pki, &setup, &settings)
                .unwrap();
        Self {
            aggregators,
            receiver,
            pki,
            scratch,
        }
    }

    fn post(&self, path: &str, body: &Value) -> Value {
        self.aggregators.post(0, path, body).unwrap()
    }

    /// Enrolls an agent with a new token for `cluster`.
    fn enroll(&self, name: &str, cluster: &str) -> anyhow::Result<TlsFiles> {
        let created = self.post("/api/v1/agent-tokens", &json!({"cluster": cluster}));
        let (token, _) = split_token(created["token"].as_str().unwrap());
        let request = SigningRequest::create()?;
        let body = json!({"name": name, "token": token, "signing_request": request.request_pem});
        let joined = self.aggregators.post(0, "/api/v1/agents", &body)?;

        let files = TlsFiles {
            ca: self.scratch.join("pki/ca.pem"),
            certificate: self.scratch.join(name),
            key: self.scratch.join(name),
        };
        request.save(joined["certificate"].as_str().unwrap(), &files)?;
        Ok(files)
    }

    /// Starts `node-1` with `node.cluster` set, and returns it with its audit webhook's address.
    fn start_agent(&self, cluster: &str, tls: TlsFiles) -> (Agent, SocketAddr) {
        let webhook = free_address().unwrap();
        let setup = AgentSetup {
            rules: vec![self.scratch.join("rules.yaml")],
            scope: Value::Null,
            uplink: Some((self.aggregators.ingest_addresses(), tls)),
        };
        let agent = Agent::start_with(&self.scratch.join(cluster), &setup, |config| {
            config["node"] = json!({"name": "node-1", "cluster": cluster});
            config["capture"] = json!({"source": "none"});
            config["kubernetes_audit"] = json!({"webhook": {"listen": webhook}});
        });
        (agent.unwrap(), webhook)
    }

    /// Reports that a pod was created, and returns the stored alert.
    fn create_pod(&self, webhook: SocketAddr, pod: &str) -> Value {
        let event = json!({
            "kind": "Event", "auditID": pod, "stage": "ResponseComplete", "stageTimestamp": "2027-01-01T00:00:00Z",
            "verb": "create", "user": {"username": "eve"},
            "objectRef": {"resource": "pods", "namespace": "shop", "name": pod},
        });
        assert_eq!(post(webhook, "/k8s-audit", &event).unwrap().0, 200);

        wait_for("the alert", TIMEOUT, || {
            let mut alerts = self.aggregators.history(0).ok()?.into_iter();
            alerts.find(|stored| stored["output_fields"]["ka.target.name"] == pod)
        })
        .unwrap()
    }
}

#[test]
fn clusters_get_separate_incidents_messages_and_silences() {
    let fleet = Fleet::start("two-clusters");
    let enrolled = fleet.enroll("node-1@staging", "staging").unwrap();
    let issued = fleet.pki.issue(Role::Agent, "node-1@prod").unwrap();
    let (_staging_agent, staging) = fleet.start_agent("staging", enrolled);
    let (_prod_agent, prod) = fleet.start_agent("prod", issued);

    let first = fleet.create_pod(staging, "payment-0");
    let second = fleet.create_pod(prod, "payment-1");
    assert_ne!(first["incident"], second["incident"]);
    assert!(second["output"].to_string().contains("in prod ("));

    let queue = fleet.aggregators.get(0, "/api/v1/queue").unwrap();
    let groups = queue["groups"].as_array().unwrap();
    for name in ["staging, shop/payment", "prod, shop/payment"] {
        assert!(groups.iter().any(|group| group["name"] == name), "{queue}");
        wait_for(name, TIMEOUT, || {
            let mut messages = fleet.receiver.deliveries().into_iter();
            messages.find(|message| message.body.to_string().contains(name))
        })
        .unwrap();
    }

    let incidents = json!({"incidents": [first["incident"]]});
    let proposal = fleet.post("/api/v1/incidents/silence-proposal", &incidents);
    let silence = json!({"matchers": proposal["matchers"], "endsAt": "2100-01-01T00:00:00Z"});
    fleet.post("/api/v2/silences", &silence);
    assert_eq!(
        fleet.create_pod(staging, "payment-2")["outcome"]["kind"],
        "silenced"
    );
    assert_eq!(
        fleet.create_pod(prod, "payment-3")["incident"],
        second["incident"]
    );
}

#[test]
fn staging_cannot_claim_to_be_production() {
    let fleet = Fleet::start("wrong-cluster");
    for name in ["node-1@prod", "node-1", "node-1@prod@staging"] {
        let error = fleet.enroll(name, "staging").unwrap_err().to_string();
        assert!(error.contains("a token for cluster staging"), "{error}");
    }

    let certificate = fleet.enroll("node-1@staging", "staging").unwrap();
    let (agent, webhook) = fleet.start_agent("prod", certificate);
    let alert = fleet.create_pod(webhook, "payment-0");
    assert_eq!(alert["hostname"], "node-1@staging");
    for field in ["k8s.cluster.name", "ka.cluster.name"] {
        assert_eq!(alert["output_fields"][field], "staging");
    }

    wait_for_readyz(&agent, "does not match `node.cluster`");
}
