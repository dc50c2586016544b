//! Plain HTTP for the web UI: proxies have a separate port, and the TLS port redirects to HTTPS.

use std::process::Command;
use std::time::Duration;

use serde_json::json;
use tiercel_tests::harness::{
    Cluster, ClusterSetup, Host, Pki, Scratch, WebhookReceiver, free_address, run_with_timeout,
};

#[test]
fn plain_http_is_proxy_only_and_doctor_reports_config_notes() {
    let scratch = Scratch::new("proxy").unwrap();
    let pki = Pki::create(&scratch.join("pki")).unwrap();
    let webhook = WebhookReceiver::start().unwrap();

    // The API also listens for plain HTTP, with one trusted proxy address.
    let plain = free_address().unwrap();
    let settings = json!({"listen": {"api_http": plain}, "api": {"proxy": {"addresses": ["127.0.0.7"]}}, "notes": ["a note"]});
    let setup = ClusterSetup {
        members: 1,
        webhook: webhook.url(),
        rate_per_minute: 60,
    };
    let cluster =
        Cluster::start_on(&[Host::loopback()], scratch.path(), &pki, &setup, &settings).unwrap();

    // Sends a request from a source address, and returns the status and any redirect URL.
    let request = |from: &str, url: String| {
        let mut curl = Command::new("curl");
        curl.args([
            "-s",
            "--noproxy",
            "*",
            "-o",
            "/dev/null",
            "-w",
            "%{http_code} %{redirect_url}",
            "--interface",
            from,
            &url,
        ]);
        String::from_utf8(
            run_with_timeout(&mut curl, Duration::from_secs(20))
                .unwrap()
                .stdout,
        )
        .unwrap()
    };

    let proxy = "127.0.0.7";
    let untrusted = "127.0.0.8";

    // Only the proxy may use plain HTTP, and the API still requires a login.
    assert_eq!(request(proxy, format!("http://{plain}/")), "200 ");
    assert_eq!(
        request(proxy, format!("http://{plain}/api/v1/status")),
        "401 "
    );
    assert_eq!(request(untrusted, format!("http://{plain}/")), "403 ");

    // Plain HTTP on the TLS port is redirected.
    let tls = cluster.api_addresses()[0];
    assert_eq!(
        request(untrusted, format!("http://{tls}/alerts?a=b")),
        format!("307 https://{tls}/alerts?a=b")
    );

    // The configuration's `notes` show up as `cluster doctor` warnings.
    let warnings = cluster.get(0, "/api/v1/cluster/doctor").unwrap()["warnings"].take();
    assert!(
        warnings.as_array().unwrap().contains(&json!("a note")),
        "{warnings}"
    );
}
