//! An attacker who controls an alert's text can make a web application firewall in front of a
//! receiver reject the alert. Rejected alerts must not block the delivery of other alerts.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use anyhow::ensure;
use serde_json::json;

use super::site::{Site, markers};

const FORBIDDEN_TEXT: &str = "/etc/passwd";

#[derive(Default)]
struct Firewall {
    is_disabled: bool,
    /// The path and body of each accepted request.
    accepted: Vec<(String, String)>,
}

impl Firewall {
    fn count(&self, path: &str, text: &str) -> usize {
        let is_match =
            |(request_path, body): &&(String, String)| request_path == path && body.contains(text);
        self.accepted.iter().filter(is_match).count()
    }
}

/// Handles one request, responding with `reject_status` if the firewall is enabled and the body
/// contains [`FORBIDDEN_TEXT`].
fn respond(mut stream: &TcpStream, firewall: &Mutex<Firewall>, reject_status: u16) -> Option<()> {
    let mut reader = BufReader::new(stream);
    let lines = (&mut reader).lines().map_while(Result::ok);
    let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
    let path = head.first()?.split(' ').nth(1)?.to_owned();
    let length = head
        .iter()
        .find_map(|line| line.strip_prefix("content-length: "))?;

    let mut body = vec![0; length.parse().ok()?];
    reader.read_exact(&mut body).ok()?;
    let body = String::from_utf8(body).ok()?;

    let mut firewall = firewall.lock().unwrap();
    let mut status = reject_status;
    if firewall.is_disabled || !body.contains(FORBIDDEN_TEXT) {
        firewall.accepted.push((path, body));
        status = 200;
    }
    write!(
        stream,
        "HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: 0\r\n\r\n"
    )
    .ok()
}

fn check_rejected_alerts_do_not_block_others(reject_status: u16) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let firewall = Arc::new(Mutex::new(Firewall::default()));
    let server_firewall = firewall.clone();
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            respond(&stream, &server_firewall, reject_status);
        }
    });

    let settings = json!({
        "external_url": "https://tiercel.example.org",
        "rate_limit": {"per_minute": 600, "burst": 600},
        "route": {"receiver": "pager"},
        "receivers": [
            {"name": "pager", "webhook": {"url": format!("{url}/pager")}},
            {"name": "logs", "mode": "archive", "webhook": {"url": format!("{url}/logs")}},
        ],
    });
    let Some(site) = Site::start(1, settings) else {
        return;
    };

    // Give each alert its own rule and host, so that it gets a separate notification.
    let send = |name: &str, output: &str| {
        let alert = json!({"rule": name, "hostname": name, "output": output, "priority": "Critical", "source": "syscall"});
        let input = site.address("m1", "http_input");
        assert_eq!(
            tiercel_tests::harness::post(input, "/", &alert).unwrap().0,
            200
        );
    };
    let expect_count = |path: &str, text: &str, expected: usize| {
        site.wait(
            &format!("{expected} requests containing {text} at {path}"),
            || {
                let count = firewall.lock().unwrap().count(path, text);
                ensure!(count == expected, "found {count}");
                Ok(())
            },
        );
    };
    markers("refused", 12)
        .iter()
        .for_each(|name| send(name, FORBIDDEN_TEXT));
    markers("other", 5)
        .iter()
        .for_each(|name| send(name, "harmless"));

    expect_count("/pager", "harmless", 5);
    expect_count("/logs", "harmless", 5);
    expect_count("/pager", "notification rejected", 12);
    site.run_until(
        "tiercelctl dead-letters list --receiver logs -o json | jq -s length | grep -x 12",
        "",
    );

    firewall.lock().unwrap().is_disabled = true;
    site.run("tiercelctl dead-letters resend --receiver logs");
    expect_count("/logs", FORBIDDEN_TEXT, 12);
    site.run_until(
        "tiercelctl dead-letters list --receiver logs -o json | jq -s length | grep -x 0",
        "",
    );
}

#[test]
fn alerts_rejected_with_403_do_not_block_others() {
    check_rejected_alerts_do_not_block_others(403);
}

#[test]
fn alerts_rejected_with_500_do_not_block_others() {
    check_rejected_alerts_do_not_block_others(500);
}
