//! Tests message formatting and framing, and delivery to a real rsyslog server.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use expect_test::expect;
use tempfile::TempDir;
use tiercel_alert::{Alert, FieldValue};
use tiercel_http_client::TlsOptions;
use tiercel_state::ArchiveAlert;

use super::message::{Facility, Format, MessageFormatter};
use super::send::{Protocol, Syslog};
use crate::receivers::endpoint::Endpoint;
use crate::testing::{Server, free_port, write_self_signed_cert};
use crate::{Archive, DeliveryError, Notifier, examples};

/// Starts rsyslog with a UDP, TCP or TLS input. It logs each message's facility, severity,
/// timestamp, host, program and text.
fn start(directory: &TempDir, port: u16, protocol: Protocol) -> Option<Server> {
    let path = directory.path().display();
    let input = match protocol {
        // Also listen on TCP, because `Server::start` waits for a TCP connection.
        Protocol::Udp => format!(
            "module(load=\"imudp\")\ninput(type=\"imudp\" rcvbufSize=\"8m\" address=\"127.0.0.1\" port=\"{port}\")\nmodule(load=\"imtcp\")\ninput(type=\"imtcp\" address=\"127.0.0.1\" port=\"{port}\")"
        ),
        Protocol::Tcp => format!(
            "module(load=\"imtcp\")\ninput(type=\"imtcp\" address=\"127.0.0.1\" port=\"{port}\")"
        ),
        Protocol::Tls => format!(
            "global(defaultNetstreamDriver=\"ossl\" defaultNetstreamDriverCAFile=\"{path}/server.crt\" defaultNetstreamDriverCertFile=\"{path}/server.crt\" defaultNetstreamDriverKeyFile=\"{path}/server.key\")\nmodule(load=\"imtcp\" streamDriver.name=\"ossl\" streamDriver.mode=\"1\" streamDriver.authMode=\"anon\")\ninput(type=\"imtcp\" address=\"127.0.0.1\" port=\"{port}\")"
        ),
    };
    let template = "%syslogfacility-text%.%syslogseverity-text% %timestamp:::date-rfc3339% %hostname% %app-name% %msg%\\n";
    let text = format!(
        "global(workDirectory=\"{path}\" maxMessageSize=\"64k\")\n{input}\ntemplate(name=\"line\" type=\"string\" string=\"{template}\")\n*.* action(type=\"omfile\" file=\"{path}/messages\" template=\"line\")\n"
    );
    fs::write(directory.path().join("rsyslog.conf"), text).unwrap();
    let [config, pid_file] = ["rsyslog.conf", "pid"].map(|name| directory.path().join(name));
    Server::start(
        "rsyslogd",
        [
            "-n".as_ref(),
            "-f".as_ref(),
            config.as_os_str(),
            "-i".as_ref(),
            pid_file.as_os_str(),
        ],
        port,
    )
}

fn dir_with_cert() -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    write_self_signed_cert(directory.path());
    directory
}

fn syslog(directory: &TempDir, port: u16, protocol: Protocol) -> Syslog {
    let is_tls = protocol == Protocol::Tls;
    let ca_file = is_tls.then(|| directory.path().join("server.crt"));
    let options = TlsOptions {
        ca_file,
        ..TlsOptions::default()
    };
    let server = Endpoint::parse("address", &format!("localhost:{port}"))
        .unwrap()
        .with_tls(&options, is_tls)
        .unwrap();
    Syslog {
        server,
        protocol,
        framing: super::send::Framing::OctetCounting,
        formatter: MessageFormatter {
            facility: Facility::Local0,
            app_name: "tiercel".to_owned(),
            format: Format::Json,
        },
    }
}

async fn wait_for_messages(directory: &Path, count: usize) -> Vec<String> {
    let deadline = Instant::now() + Duration::from_secs(20);
    loop {
        let text = fs::read_to_string(directory.join("messages")).unwrap_or_default();
        let lines: Vec<_> = text
            .lines()
            .filter(|line| line.contains(" tiercel "))
            .map(str::to_owned)
            .collect();
        if lines.len() >= count || Instant::now() > deadline {
            return lines;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Tests `syslog` against a real server (rsyslog).
#[tokio::test]
async fn all_protocols_deliver_and_survive_restart_with_server() {
    for protocol in [Protocol::Udp, Protocol::Tcp, Protocol::Tls] {
        let (directory, port) = (dir_with_cert(), free_port());
        let syslog = syslog(&directory, port, protocol);
        let batch: Vec<ArchiveAlert> = (1..=1000).map(examples::archived).collect();

        // The server isn't running yet.
        let error = syslog.store(&batch).await.unwrap_err();
        assert!(
            matches!(error, DeliveryError::Retryable { .. }),
            "{protocol:?}: {error}"
        );

        // Once the server is up, every alert arrives intact and in order.
        let Some(server) = start(&directory, port, protocol) else {
            return;
        };
        assert_eq!(syslog.store(&batch).await.unwrap(), []);
        let lines = wait_for_messages(directory.path(), batch.len()).await;
        assert_eq!(lines.len(), batch.len(), "{protocol:?}");
        for (alert, line) in batch.iter().zip(&lines) {
            let id = format!("\"alert_id\":\"{}\"", alert.alert_id);
            assert!(
                line.contains(&id) && line.ends_with("}}"),
                "{protocol:?}: {line}"
            );
        }

        // Sending fails while the server is down and recovers after a restart.
        drop(server);
        syslog.store(&batch[..1]).await.unwrap_err();
        let Some(_server) = start(&directory, port, protocol) else {
            return;
        };
        syslog.deliver(&examples::finding()).await.unwrap();
        assert_eq!(
            wait_for_messages(directory.path(), batch.len() + 1)
                .await
                .len(),
            batch.len() + 1,
            "{protocol:?}"
        );
    }
}

#[tokio::test]
async fn rejects_alert_too_large_for_udp() {
    let alert = examples::archived(1);
    let oversized = Alert {
        output: "x".repeat(70_000).into(),
        ..(*alert.alert).clone()
    };
    let oversized = ArchiveAlert {
        alert: oversized.into(),
        ..alert
    };
    let rejected = syslog(&dir_with_cert(), free_port(), Protocol::Udp)
        .store(std::slice::from_ref(&oversized))
        .await
        .unwrap();
    assert_eq!(rejected.len(), 1);
    assert_eq!(rejected[0].alert_id, oversized.alert_id.to_string());
}

#[test]
fn alert_text_cannot_inject_fields() {
    let alert = examples::archived(1).alert;

    // The text contains CEF separators, and the hostname tries to start a new syslog message.
    let text = "a|b\\c=d\ne";
    let alert = Alert {
        rule: text.into(),
        hostname: "web 1\n<0>".into(),
        output: text.into(),
        fields: vec![
            ("proc.args[1]".into(), FieldValue::Text(text.into())),
            ("proc.name".into(), FieldValue::Text("sh".into())),
        ],
        ..(*alert).clone()
    };

    let json = MessageFormatter {
        facility: Facility::Authpriv,
        app_name: "tiercel".to_owned(),
        format: Format::Json,
    }
    .render(&alert, "id", "{}".to_owned());
    let cef = MessageFormatter {
        facility: Facility::Local7,
        app_name: "Falco".to_owned(),
        format: Format::Cef,
    }
    .render(&alert, "id", String::new())
    .replace(env!("CARGO_PKG_VERSION"), "VERSION");

    // Both formats stay on one line, with separators escaped or replaced. The PRI value is the
    // facility (10 for `authpriv`, 23 for `local7`) times 8, plus the severity (4 for a warning).
    // The three dashes are unused syslog fields.
    expect![[r#"
        <84>1 2026-11-23T10:33:53.419Z web_1_<0> tiercel - - - {}
        <188>1 2026-11-23T10:33:53.419Z web_1_<0> Falco - - - CEF:0|Tiercel|Tiercel|VERSION|a\|b\\c=d e|a\|b\\c=d e|5|externalId=id start=1795430033419 cat=syscall dvchost=web 1\n<0> msg=a|b\\c\=d\ne tags=T1555,host proc_args_1_=a|b\\c\=d\ne sproc=sh"#]].assert_eq(&format!("{json}\n{cef}"));
}

#[tokio::test]
async fn supports_line_break_framing() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let options = format!(
        "address: '{}', framing: line_break",
        listener.local_addr().unwrap()
    );
    let archive = crate::testing::archive("syslog", &options);
    let receive = async {
        let mut text = String::new();
        tokio::io::AsyncReadExt::read_to_string(&mut listener.accept().await.unwrap().0, &mut text)
            .await
            .unwrap();
        text
    };
    let alerts = [1, 2].map(crate::examples::archived);
    let (result, text) = tokio::join!(archive.store(&alerts), receive);
    assert_eq!(result.unwrap(), []);
    let lines: Vec<_> = text
        .split_inclusive('\n')
        .map(|line| line.starts_with('<') && line.ends_with("}\n"))
        .collect();
    assert_eq!(lines, [true, true], "{text}");
}
