//! Tests against a mock Kubernetes API server that uses TLS and accepts a single token and node.

use std::io::{Read, Write};
use std::net::TcpListener;
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use rustls::{ServerConnection, StreamOwned};
use tiercel_certs::{Ca, KeyPairFiles, Request, Validity};
use tiercel_http_client::Url;
use tiercel_tls::{Credentials, Role, ServerTls, TlsFiles};

use super::*;
use crate::containers::ContainerDetails;

const CONTAINER_ID: &str = "3ad7b26ded6d8e7b23da7d48fe889434573036c27ae5a74837233de441c3601e";

const TIMEOUT: Duration = Duration::from_secs(20);

fn pod_json(resource_version: u32, tier: &str) -> String {
    format!(
        r#"{{"metadata": {{"name": "web-0", "namespace": "shop", "uid": "u-1", "resourceVersion": "{resource_version}",
              "labels": {{"tier": "{tier}"}}, "annotations": {{"a": "b"}}}},
            "spec": {{"nodeName": "node-7", "hostPID": true,
              "containers": [{{"name": "web", "image": "shop/web:v2", "securityContext": {{"privileged": true}}}}]}},
            "status": {{"podIP": "10.1.2.3", "containerStatuses": [{{"name": "web", "containerID": "containerd://{CONTAINER_ID}",
              "image": "x", "imageID": "shop/web@sha256:77"}}]}}}}"#
    )
    .replace('\n', " ")
}

/// Starts a mock API server and returns its URL and a channel of received request lines.
/// `responses` lists the expected paths in order, with their response bodies. Any other request
/// gets a 403. Watch connections are kept open.
fn serve(
    tls: Arc<rustls::ServerConfig>,
    responses: Vec<(String, String)>,
) -> (Url, mpsc::Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!(
        "https://localhost:{}",
        listener.local_addr().unwrap().port()
    );
    let (sender, requests) = mpsc::channel();
    thread::spawn(move || {
        let mut open_watches = Vec::new();
        for (expected, body) in responses {
            let (stream, _) = listener.accept().unwrap();
            let mut stream = StreamOwned::new(ServerConnection::new(tls.clone()).unwrap(), stream);
            let mut request = Vec::new();
            let mut byte = [0];
            while !request.ends_with(b"\r\n\r\n") {
                stream.read_exact(&mut byte).unwrap();
                request.push(byte[0]);
            }
            let request = String::from_utf8(request).unwrap();
            let line = request.lines().next().unwrap().to_owned();
            let has_token = request
                .to_lowercase()
                .contains("authorization: bearer secret\r\n");
            let is_expected = line == format!("GET /api/v1/{expected} HTTP/1.1");
            let status = if has_token && is_expected {
                "200 OK"
            } else {
                "403 Forbidden"
            };
            write!(
                stream,
                "HTTP/1.1 {status}\r\nconnection: close\r\n\r\n{body}"
            )
            .unwrap();
            stream.flush().unwrap();
            sender.send(line).unwrap();
            if expected.contains("watch") {
                open_watches.push(stream);
            } else {
                stream.conn.send_close_notify();
                stream.flush().unwrap();
            }
        }
        thread::sleep(TIMEOUT);
    });
    (url.parse().unwrap(), requests)
}

/// Writes `ca.pem` and returns a server config that doesn't require client certificates.
fn server_tls_config(directory: &Path) -> Arc<rustls::ServerConfig> {
    let authority = Ca::create("cluster", Validity::days(SystemTime::now(), 1)).unwrap();
    authority.save(directory).unwrap();
    let request = Request {
        role: Role::Aggregator,
        name: "server".to_owned(),
        dns_names: vec!["localhost".to_owned()],
        addresses: Vec::new(),
        validity: Validity::days(SystemTime::now(), 1),
    };
    let KeyPairFiles { certificate, key } = authority
        .issue(&request)
        .unwrap()
        .save(directory, Role::Aggregator, "server")
        .unwrap();
    let files = TlsFiles {
        ca: directory.join("ca.pem"),
        certificate,
        key,
    };
    let credentials = Credentials::load(files, Role::Aggregator).unwrap();
    Arc::new(ServerTls::new(&credentials, &[Role::Client]).web_config())
}

#[test]
fn reads_node_labels_and_watches_pods() {
    let directory = tempfile::tempdir().unwrap();
    let tls = server_tls_config(directory.path());

    // The pod is listed with `tier: front`, and a watch event changes that to `back`. The watch
    // must start from the list's resource version (5), not the pod's (4).
    let list = format!(
        r#"{{"metadata": {{"resourceVersion": "5"}}, "items": [{}]}}"#,
        pod_json(4, "front")
    );
    let changes = format!(
        "{{\"type\": \"MODIFIED\", \"object\": {}}}\n",
        pod_json(6, "back")
    );
    let watch_query = "&watch=true&allowWatchBookmarks=true&timeoutSeconds=240&resourceVersion=5";
    let path = |query| format!("pods?fieldSelector=spec.nodeName%3Dnode-7{query}");
    let node =
        r#"{"metadata": {"name": "node-7", "labels": {"canary": "true"}}, "spec": {}}"#.to_owned();
    let node = ("nodes/node-7?resourceVersion=0".to_owned(), node);
    let (url, requests) = serve(
        tls,
        vec![node, (path(""), list), (path(watch_query), changes)],
    );
    let token_file = directory.path().join("token");
    std::fs::write(&token_file, "secret\n").unwrap();
    let server = ApiServer {
        url,
        ca_file: directory.path().join("ca.pem"),
        token_file,
        node_name: "node-7".to_owned(),
    };

    let pods = SharedPods::default();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    assert_eq!(
        runtime.block_on(node_labels(&server)).unwrap()["canary"],
        "true"
    );

    // Wait for the label change to show up in the container's metadata.
    let watcher_pods = pods.clone();
    thread::spawn(move || runtime.block_on(watch(server, watcher_pods)));
    for _ in 0..3 {
        requests.recv_timeout(TIMEOUT).unwrap();
    }
    let started = Instant::now();
    let details = loop {
        let details = pods.describe(CONTAINER_ID);
        match details {
            Some(details)
                if details
                    .pod_labels
                    .as_ref()
                    .is_some_and(|labels| &*labels[0].1 == "back") =>
            {
                break details;
            }
            _ => assert!(
                started.elapsed() < TIMEOUT,
                "timed out waiting for the label change: {details:?}"
            ),
        }
        thread::sleep(Duration::from_millis(10));
    };
    assert_eq!(
        (&*details.engine, &*details.name, &*details.image),
        ("containerd", "web", "shop/web:v2")
    );
    assert_eq!(
        (&*details.image_digest, &*details.pod_ip),
        ("sha256:77", "10.1.2.3")
    );
    assert_eq!(
        (details.privileged, details.host_pid, details.host_network),
        (true, true, false)
    );

    // Runtime metadata is matched to its pod by UID.
    let labels = vec![("io.kubernetes.pod.uid".into(), "u-1".into())];
    let mut details = ContainerDetails {
        name: "web".into(),
        labels,
        ..ContainerDetails::default()
    };
    pods.add_pod_metadata(&mut details);
    assert_eq!(
        details.pod_labels,
        Some(vec![("tier".into(), "back".into())]),
        "should use the pod's current labels"
    );

    // Unknown container ID.
    assert_eq!(pods.describe(&CONTAINER_ID.replace('3', "4")), None);
}

#[test]
fn parses_real_bookmark_event() {
    let text = r#"{"type":"BOOKMARK","object":{"kind":"Pod","metadata":{"resourceVersion":"7"},"spec":{"containers":null},"status":{}}}"#;
    let event = serde_json::from_str(text).unwrap();
    assert!(
        matches!(event, super::types::WatchEvent::Bookmark { metadata } if metadata.resource_version == "7")
    );
}
