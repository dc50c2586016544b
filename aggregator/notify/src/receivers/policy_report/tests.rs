//! Tests against real and mock Kubernetes API servers.

use std::fs;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::http::StatusCode;
use axum::response::IntoResponse as _;
use expect_test::expect;
use serde_json::{Value, json};
use tiercel_alert::{FieldValue, Fingerprint};
use tiercel_http_client::{HttpOptions, Method};
use tiercel_state::ArchiveAlert;

use crate::examples;
use crate::testing::{self, Server, free_port};

fn start(directory: &Path, port: u16) -> Option<[Server; 2]> {
    testing::write_self_signed_cert(directory);
    fs::write(directory.join("token"), "secret").unwrap();
    fs::write(directory.join("users"), "secret,tiercel,1").unwrap();
    let (path, client_port, peer_port) = (directory.display(), free_port(), free_port());
    let options = format!(
        "--data-dir={path}/etcd --log-level=error --unsafe-no-fsync --listen-peer-urls=http://127.0.0.1:{peer_port} \
         --listen-client-urls=http://127.0.0.1:{client_port} --advertise-client-urls=http://127.0.0.1:{client_port}"
    );
    let etcd = Server::start("etcd", options.split(' '), client_port)?;
    let options = format!(
        "--etcd-servers=http://127.0.0.1:{client_port} --bind-address=127.0.0.1 --secure-port={port} \
         --advertise-address=192.0.2.1 --endpoint-reconciler-type=none --token-auth-file={path}/users \
         --tls-cert-file={path}/server.crt --tls-private-key-file={path}/server.key --service-account-issuer=test \
         --service-account-key-file={path}/server.crt --service-account-signing-key-file={path}/server.key"
    );
    Some([
        Server::start("kube-apiserver", options.split(' '), port)?,
        etcd,
    ])
}

/// Returns a schemaless CRD. The official CRDs have a schema, but we don't vendor them.
fn crd(kind: &str, scope: &str) -> Value {
    let plural = format!("{}s", kind.to_lowercase());
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    let versions = json!([{"name": "v1alpha2", "served": true, "storage": true, "schema": schema}]);
    let spec = json!({"group": "wgpolicyk8s.io", "scope": scope, "names": {"kind": kind, "plural": plural}, "versions": versions});
    json!({"metadata": {"name": format!("{plural}.wgpolicyk8s.io")}, "spec": spec})
}

fn alert(sequence: u64, fingerprint: u128, namespace: &str) -> ArchiveAlert {
    let mut alert = ArchiveAlert {
        fingerprint: Fingerprint(fingerprint),
        ..examples::archived(sequence)
    };
    let fields = [
        ("k8s.ns.name", namespace.to_owned()),
        ("k8s.pod.name", format!("pod-{sequence}")),
    ];
    Arc::make_mut(&mut alert.alert).fields = fields
        .map(|(name, value)| (name.into(), FieldValue::Text(value.into())))
        .into();
    alert
}

/// Retries `step` until it succeeds, because the API server needs time to start and to load new
/// CRDs.
async fn eventually<T, E: std::fmt::Debug>(step: impl AsyncFn() -> Result<T, E>) -> T {
    for _ in 0..600 {
        if let Ok(value) = step().await {
            return value;
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    step().await.unwrap()
}

/// Tests `policy_report` against the real server.
#[tokio::test]
async fn keeps_existing_results_and_deduplicates_findings_with_server() {
    let (directory, port) = (tempfile::tempdir().unwrap(), free_port());
    let Some(_servers) = start(directory.path(), port) else {
        return;
    };
    let [ca, token] = ["server.crt", "token"].map(|name| directory.path().join(name));
    let mut options = json!({"url": format!("https://localhost:{port}"), "ca_file": ca, "bearer_token_file": token, "timeout": "30s"});
    let client = serde_json::from_value::<HttpOptions>(options.clone())
        .unwrap()
        .client(&[])
        .unwrap();

    let api_request = async |method: Method, path: &str, body: Value| {
        let request = || {
            client
                .request(method.clone(), client.endpoint_url(path))
                .json(&body)
        };
        eventually(async || client.send(request()).await)
            .await
            .json::<Value>()
            .await
            .unwrap()
    };

    // Create two namespaces and leave `deleted` terminating.
    for name in ["shop", "deleted"] {
        api_request(
            Method::POST,
            "api/v1/namespaces",
            json!({"metadata": {"name": name}}),
        )
        .await;
    }
    api_request(Method::DELETE, "api/v1/namespaces/deleted", json!({})).await;

    // Each report keeps only its three newest results.
    options["max_results"] = 3.into();
    let store = async |alerts: &[ArchiveAlert]| {
        testing::archive_from_json("policy_report", &options)
            .store(alerts)
            .await
    };

    // Writes fail until the CRDs are installed.
    let error = store(&[alert(1, 1, "shop")]).await.unwrap_err().to_string();
    assert!(error.contains("install the CRDs"), "{error}");

    for (kind, scope) in [
        ("PolicyReport", "Namespaced"),
        ("ClusterPolicyReport", "Cluster"),
    ] {
        api_request(
            Method::POST,
            "apis/apiextensions.k8s.io/v1/customresourcedefinitions",
            crd(kind, scope),
        )
        .await;
    }

    // The `shop` report already has a label and two results from another tool.
    let reports = "apis/wgpolicyk8s.io/v1alpha2/namespaces/shop/policyreports";
    let results = json!([{"rule": "oldest", "result": "fail"}, {"rule": "from falcosidekick", "result": "fail"}]);
    let metadata = json!({"name": "falco-policy-report", "labels": {"team": "shop"}});
    let existing = json!({"apiVersion": "wgpolicyk8s.io/v1alpha2", "kind": "PolicyReport", "metadata": metadata, "results": results});
    api_request(Method::POST, reports, existing).await;

    // Alert 3 replaces alert 1 because they belong to the same finding. Alerts 4 to 6 have no
    // usable namespace, so they go to the cluster report.
    let alerts = [
        (1, 1, "shop"),
        (2, 2, "shop"),
        (3, 1, "shop"),
        (4, 4, "gone"),
        (5, 5, "deleted"),
        (6, 6, "../a"),
    ];
    let alerts =
        alerts.map(|(sequence, fingerprint, namespace)| alert(sequence, fingerprint, namespace));
    for _ in 0..2 {
        assert_eq!(eventually(async || store(&alerts).await).await, []);
    }
    let mut text = String::new();
    for path in [reports, "apis/wgpolicyk8s.io/v1alpha2/clusterpolicyreports"] {
        let report = &api_request(Method::GET, path, json!({})).await["items"][0];
        let name = |result: &Value| {
            result["properties"]
                .get("k8s.pod.name")
                .unwrap_or(&result["rule"])
                .to_string()
        };
        let names: Vec<_> = report["results"]
            .as_array()
            .unwrap()
            .iter()
            .map(name)
            .collect();
        text += &format!(
            "{} {} {}\n{}\n",
            report["metadata"]["labels"],
            report["summary"],
            names.join(" "),
            report["results"][2]
        );
    }

    // Two lines per report: its labels, summary and results, then its last result. Alert `n`
    // appears as `pod-n`. `max_results` evicted the `oldest` result. The cluster report is ordered
    // by namespace: `../a`, `deleted`, `gone`.
    expect![[r#"
        {"team":"shop"} {"error":0,"fail":1,"pass":0,"skip":0,"warn":2} "from falcosidekick" "pod-2" "pod-3"
        {"category":"SI - System and Information Integrity","message":"10:33:53.419063181: Warning Sensitive file opened (file=/etc/shadow)","policy":"syscall","properties":{"hostname":"web-1","k8s.ns.name":"shop","k8s.pod.name":"pod-3","tiercel.fingerprint":"00000000000000000000000000000001"},"resources":[{"apiVersion":"v1","kind":"Pod","name":"pod-3","namespace":"shop"}],"result":"warn","rule":"Read sensitive file","severity":"medium","source":"Falco","timestamp":{"nanos":419063181,"seconds":1795430033}}
        {"app.kubernetes.io/managed-by":"tiercel"} {"error":0,"fail":0,"pass":0,"skip":0,"warn":3} "pod-6" "pod-5" "pod-4"
        {"category":"SI - System and Information Integrity","message":"10:33:53.419063181: Warning Sensitive file opened (file=/etc/shadow)","policy":"syscall","properties":{"hostname":"web-1","k8s.ns.name":"gone","k8s.pod.name":"pod-4","tiercel.fingerprint":"00000000000000000000000000000004"},"resources":[{"apiVersion":"v1","kind":"Pod","name":"pod-4","namespace":"gone"}],"result":"warn","rule":"Read sensitive file","severity":"medium","source":"Falco","timestamp":{"nanos":419063181,"seconds":1795430033}}
    "#]].assert_eq(&text);

    // Three warnings with huge outputs still fit, and replace the three earlier results. The API
    // server escapes each `<` as six bytes.
    let large = [7, 8, 9].map(|sequence| {
        let mut alert = alert(sequence, sequence.into(), "shop");
        Arc::make_mut(&mut alert.alert).output = "<".repeat(200_000).into();
        alert
    });
    assert_eq!(store(&large).await.unwrap(), []);
    assert_eq!(
        api_request(Method::GET, reports, json!({})).await["items"][0]["summary"]["warn"],
        3
    );
}

#[tokio::test]
async fn retry_resumes_at_deferred_namespaces() {
    let (written, report_written) = (
        Arc::new(Mutex::new(Vec::new())),
        Arc::new(tokio::sync::Notify::new()),
    );
    let (namespaces, on_write) = (written.clone(), report_written.clone());
    let url = testing::serve(0, move |request, _| {
        if request.method == "GET" {
            return StatusCode::NOT_FOUND.into_response();
        }

        // The path is `/apis/GROUP/VERSION/namespaces/NAMESPACE/policyreports`.
        namespaces
            .lock()
            .unwrap()
            .push(request.uri.path().split('/').nth(5).unwrap().to_owned());
        on_write.notify_one();
        StatusCode::CREATED.into_response()
    });
    let archive = testing::archive("policy_report", &format!("url: '{url}', timeout: 60s"));

    let alerts = [alert(1, 1, "a"), alert(2, 2, "b"), alert(3, 3, "c")];

    // While the first report is being written, advance the clock past the attempt's 20-second
    // budget.
    let advance_clock = async {
        report_written.notified().await;
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(21)).await;
        tokio::time::resume();
    };
    let (first_attempt, ()) = tokio::join!(archive.store(&alerts), advance_clock);
    assert!(first_attempt.unwrap_err().to_string().contains("too slow"));

    // The second attempt writes only the deferred reports.
    assert_eq!(archive.store(&alerts).await.unwrap(), []);
    assert_eq!(*written.lock().unwrap(), ["a", "b", "c"]);
}
