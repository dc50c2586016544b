use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use super::*;
use crate::config::{GrpcOutput, TlsFiles};

/// Generates X.509 v1 certificates without SANs, as many Falco guides do.
const CERTIFICATE_SCRIPT: &str = "
    openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=ca -keyout ca.key -out ca.crt
    for name in server client; do
        openssl req -newkey rsa:2048 -nodes -subj /CN=localhost -keyout $name.key -out $name.csr
        openssl x509 -req -in $name.csr -CA ca.crt -CAkey ca.key -CAcreateserial -out $name.crt
    done";

#[test]
fn falco_client_reads_alerts_with_openssl_certificates() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let python = root.join(".tools/bin/python");
    if !root.join(".tools/bin/python-grpc-tools-protoc").exists() {
        return tiercel_skip::skip("grpcio-tools is not installed; `make setup` installs it");
    }

    let dir = tempfile::tempdir().unwrap();
    let openssl = Command::new("sh")
        .args(["-ec", CERTIFICATE_SCRIPT])
        .current_dir(&dir)
        .output()
        .unwrap();
    assert!(
        openssl.status.success(),
        "{}",
        String::from_utf8_lossy(&openssl.stderr)
    );
    let file = |name: &str| dir.path().join(name);
    let address = tiercel_ports::free_address().unwrap();
    let tls = TlsFiles {
        ca: file("ca.crt"),
        certificate: file("server.crt"),
        key: file("server.key"),
    };
    let grpc = GrpcOutput::Tcp { address, tls };
    let mut outputs = Outputs::start(&OutputsConfig {
        grpc: vec![grpc],
        ..OutputsConfig::default()
    })
    .unwrap();
    outputs.try_send(&[alert("one"), alert("two")]);

    // The Python client prints one line per step. It first connects without a client certificate,
    // then reconnects with the certificate to fetch the version and the queued alerts.
    let mut client = Command::new(python)
        .arg(root.join("node-agent/src/outputs/tests/grpc_client.py"))
        .args([
            root.join("proto/proto"),
            dir.path().to_owned(),
            PathBuf::from(address.port().to_string()),
        ])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(client.stdout.take().unwrap())
        .lines()
        .map(Result::unwrap);
    assert_eq!(lines.next().unwrap(), "without certificate: UNAVAILABLE");
    assert_eq!(
        lines.next().unwrap(),
        format!("version: {}", env!("CARGO_PKG_VERSION"))
    );
    assert_eq!(lines.next().unwrap(), "get: one, two");

    // A subscribed client receives new alerts.
    assert_eq!(lines.next().unwrap(), "subscribed");
    outputs.try_send(&[alert("three")]);
    assert_eq!(
        lines.next().unwrap(),
        "sub: three, Some rule, NOTICE, syscall, web-1, 1 s"
    );
    assert!(client.wait().unwrap().success());
    assert!(outputs.finish(test_deadline()));
}
