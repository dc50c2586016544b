//! Tests plain HTTP access to the web UI. Trusted proxies use a separate port, and a plain HTTP
//! request to the TLS port is redirected to HTTPS.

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
    let http_address = free_address().unwrap();
    let settings = json!({"listen": {"api_http": http_address}, "api": {"proxy": {"addresses": ["127.0.0.7"]}}, "notes": ["a note"]});
    let setup = ClusterSetup {
        members: 1,
        webhook_url: webhook.url(),
        rate_per_minute: 60,
    };
    let cluster =
        Cluster::start_on(&[Host::loopback()], scratch.path(), &pki, &setup, &settings).unwrap();

    // Returns the response status, followed by the redirect URL if there is one.
    let request = |source_ip: &str, url: String| {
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
            source_ip,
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
    assert_eq!(request(proxy, format!("http://{http_address}/")), "200 ");
    assert_eq!(
        request(proxy, format!("http://{http_address}/api/v1/status")),
        "401 "
    );
    assert_eq!(
        request(untrusted, format!("http://{http_address}/")),
        "403 "
    );

    // Plain HTTP on the TLS port is redirected.
    let https_address = cluster.api_addresses()[0];
    assert_eq!(
        request(untrusted, format!("http://{https_address}/alerts?a=b")),
        format!("307 https://{https_address}/alerts?a=b")
    );

    // The configuration's `notes` show up as `cluster doctor` warnings.
    let warnings = cluster.get(0, "/api/v1/cluster/doctor").unwrap()["warnings"].take();
    assert!(
        warnings.as_array().unwrap().contains(&json!("a note")),
        "{warnings}"
    );
}
