//! Tests against local SMTP servers.

use std::fs;
use std::path::Path;
use std::process::Command;

use expect_test::expect;
use tempfile::TempDir;
use tiercel_http_client::TlsOptions;
use tiercel_state::{Content, Notification};

use super::SmtpConfig;
use super::send::{Encryption, SmtpNotifier};
use crate::testing::{Server, free_port, get, write_self_signed_cert};
use crate::{DeliveryError, Notifier, examples};

const EXTERNAL_URL: Option<&str> = Some("https://tiercel.example.org");

/// Debian installs `aiosmtpd` for the system Python.
const PYTHON: &str = "/usr/bin/python3";

fn start(directory: &Path, port: u16, tls: &str) -> Option<Server> {
    let import = Command::new(PYTHON)
        .args(["-c", "import aiosmtpd"])
        .output();
    if !import.is_ok_and(|output| output.status.success()) {
        tiercel_skip::skip("python3-aiosmtpd is not installed; run `make setup`");
        return None;
    }
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/src/receivers/smtp/server.py");
    Server::start(
        PYTHON,
        [script, directory.to_str().unwrap(), &port.to_string(), tls],
        port,
    )
}

/// Creates a temporary directory with a self-signed certificate and a password file.
fn fixture_dir() -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    write_self_signed_cert(directory.path());
    fs::write(directory.path().join("password"), "secret\n").unwrap();
    directory
}

fn config(port: u16, to: &[&str]) -> SmtpConfig {
    SmtpConfig {
        smarthost: format!("localhost:{port}"),
        from: "Tiercel <tiercel@example.org>".to_owned(),
        to: to.iter().map(|address| (*address).to_owned()).collect(),
        tls: Some(Encryption::None),
        ..SmtpConfig::default()
    }
}

fn plaintext_notifier(port: u16, to: &[&str]) -> SmtpNotifier {
    config(port, to)
        .notifier(&TlsOptions::default(), EXTERNAL_URL)
        .unwrap()
}

/// Returns a received email by its zero-based index. The first line lists the recipients.
fn received_email(directory: &Path, index: usize) -> String {
    fs::read_to_string(directory.join(format!("{index}.eml"))).unwrap()
}

fn finding_with_text(output: &str) -> Notification {
    let mut notification = examples::finding();
    let Content::Finding(finding) = &mut notification.content else {
        unreachable!("the example is a finding")
    };
    let alert = tiercel_alert::Alert {
        output: output.into(),
        rule: output.into(),
        ..(*finding.alert).clone()
    };
    finding.alert = alert.into();
    notification
}

#[tokio::test]
async fn threads_emails_by_finding_with_server() {
    let (directory, port) = (fixture_dir(), free_port());
    let Some(_server) = start(directory.path(), port, "none") else {
        return;
    };
    let notifier = plaintext_notifier(
        port,
        &["security@example.org", "On call <oncall@example.org>"],
    );

    // Send two notifications for the same finding, each with its own key.
    let repeat = Notification {
        key: uuid::Uuid::from_u128(0x5678),
        ..examples::finding()
    };
    notifier.deliver(&examples::finding()).await.unwrap();
    notifier.deliver(&repeat).await.unwrap();

    let [first, second] = [0, 1].map(|index| received_email(directory.path(), index));
    let header = |mail: &str, name: &str| {
        let line = mail
            .lines()
            .find_map(|line| line.strip_prefix(name))
            .unwrap_or_default();
        line.trim_start_matches(": ").to_owned()
    };

    // The threading headers match, but each email has its own `Message-ID`, which is built from the
    // notification key (0x1234 for the first email).
    for name in ["Subject", "In-Reply-To", "References"] {
        assert!(!header(&first, name).is_empty(), "{first}");
        assert_eq!(header(&first, name), header(&second, name));
    }
    assert_eq!(
        header(&first, "Message-ID"),
        "<00000000-0000-0000-0000-000000001234@example.org>"
    );
    assert_ne!(header(&first, "Message-ID"), header(&second, "Message-ID"));

    // Skip lines that vary between runs.
    let headers: Vec<_> = first.lines().take_while(|line| !line.is_empty()).collect();
    let headers: Vec<_> = headers
        .into_iter()
        .filter(|line| !line.starts_with("Date") && !line.contains("boundary"))
        .collect();
    expect![[r#"
        security@example.org oncall@example.org
        From: Tiercel <tiercel@example.org>
        Subject: Warning priority: Read sensitive file on web-1
        Message-ID: <00000000-0000-0000-0000-000000001234@example.org>
        In-Reply-To: <cea4e0d0-14f8-55ac-b3e9-47e1ad971fc6@example.org>
        References: <cea4e0d0-14f8-55ac-b3e9-47e1ad971fc6@example.org>
        Auto-Submitted: auto-generated
        To: security@example.org, "On call" <oncall@example.org>
        MIME-Version: 1.0
        Content-Type: multipart/alternative;"#]]
    .assert_eq(&headers.join("\n"));
}

#[tokio::test]
async fn ehlo_uses_configured_hostname_with_server() {
    let (directory, port) = (fixture_dir(), free_port());
    let notifier = |hello: &str| {
        let config = SmtpConfig {
            hello: Some(hello.to_owned()),
            ..config(port, &["security@example.org"])
        };
        config.notifier(&TlsOptions::default(), EXTERNAL_URL)
    };
    assert_eq!(notifier("a\r\nQUIT").unwrap_err().key, "hello");
    let Some(_server) = start(directory.path(), port, "none") else {
        return;
    };
    notifier("tiercel.example.org")
        .unwrap()
        .deliver(&examples::finding())
        .await
        .unwrap();
    assert_eq!(
        fs::read_to_string(directory.path().join("0.hello")).unwrap(),
        "tiercel.example.org"
    );
}

#[tokio::test]
async fn prevents_injection_via_alert_text_with_server() {
    let (directory, port) = (fixture_dir(), free_port());
    let Some(_server) = start(directory.path(), port, "none") else {
        return;
    };

    // Try to inject headers, SMTP commands, HTML and control characters.
    let attacks = [
        "x\r\nBcc: victim@example.org\r\n\r\nbody",
        "x\r\n.\r\nMAIL FROM:<forged@example.org>\r\n",
        "x\n.\nQUIT\n",
        "<script>alert(1)</script><img src=x>",
        "é\u{2028}\u{0}\u{1b}[31m",
    ];
    for (index, attack) in attacks.into_iter().enumerate() {
        plaintext_notifier(port, &["security@example.org"])
            .deliver(&finding_with_text(attack))
            .await
            .unwrap();
        let mail = received_email(directory.path(), index);

        // A complete email ends with the `--` of its closing MIME boundary.
        let (headers, body) = mail.split_once("\r\n\r\n").unwrap();
        assert!(headers.starts_with("security@example.org\r\n"), "{headers}");
        assert!(
            !headers.contains("\r\nBcc") && headers.contains("multipart/alternative"),
            "{headers}"
        );
        let (_, html) = body.split_once("text/html").unwrap();
        assert!(
            !html.contains("<script") && !html.contains("<img"),
            "{html}"
        );
        assert!(body.trim_end().ends_with("--"), "truncated email: {body}");
    }

    // The five emails are numbered from 0, so `5.eml` would be a sixth.
    assert!(
        !directory.path().join("5.eml").exists(),
        "an alert injected an extra email"
    );
}

/// An email counts as sent if the server accepts the message for at least one recipient. Otherwise,
/// it is retried if the server is down or any rejection is temporary (4xx), and fails permanently
/// if all rejections are 5xx.
#[tokio::test]
async fn reply_code_determines_retry_with_server() {
    let (directory, port) = (fixture_dir(), free_port());
    let unreachable = plaintext_notifier(port, &["security@example.org"])
        .deliver(&examples::finding())
        .await
        .unwrap_err();
    let mut results = format!("no server: {}\n", describe_error(&unreachable, port));
    let Some(_server) = start(directory.path(), port, "none") else {
        return;
    };

    // The test server rejects the recipient `reject@` and defers `defer@`. It also rejects any
    // message that contains `TOO LARGE`.
    for (name, to, notification) in [
        (
            "some rejected",
            &[
                "reject@example.org",
                "defer@example.org",
                "security@example.org",
            ][..],
            examples::finding(),
        ),
        ("all rejected", &["reject@example.org"], examples::finding()),
        (
            "one deferred",
            &["reject@example.org", "defer@example.org"],
            examples::finding(),
        ),
        (
            "content",
            &["security@example.org"],
            finding_with_text("TOO LARGE"),
        ),
    ] {
        let result = plaintext_notifier(port, to).deliver(&notification).await;
        results += &format!(
            "{name}: {}\n",
            result.map_or_else(|error| describe_error(&error, port), |_| "sent".to_owned())
        );
    }
    expect![[r#"
        no server: retry, may_have_arrived=false: failed to connect to localhost:PORT: Connection refused (os error 111)
        some rejected: sent
        all rejected: permanent: the server rejected recipient reject@example.org: 550 5.1.1 unknown user
        one deferred: retry, may_have_arrived=false: the server rejected recipient defer@example.org: 451 4.7.1 try again later
        content: permanent: the server rejected the message: 552 5.3.4 message too large
    "#]].assert_eq(&results);
}

fn describe_error(error: &DeliveryError, port: u16) -> String {
    let kind = match error {
        DeliveryError::Retryable {
            may_have_arrived, ..
        } => format!("retry, may_have_arrived={may_have_arrived}"),
        DeliveryError::Permanent { .. } => "permanent".to_owned(),
    };
    format!("{kind}: {error}").replace(&port.to_string(), "PORT")
}

/// The test server has a self-signed certificate and a single user, `tiercel`. A wrong user and an
/// unknown CA are both retryable, because an operator can fix them.
#[tokio::test]
async fn connections_are_encrypted_and_authenticated_with_server() {
    let mut results = String::new();
    for (name, encryption) in [
        ("starttls", Encryption::Starttls),
        ("implicit", Encryption::Implicit),
    ] {
        let (directory, port) = (fixture_dir(), free_port());
        let Some(_server) = start(directory.path(), port, name) else {
            return;
        };
        let ca_file = Some(directory.path().join("server.crt"));
        let notifier = |tls: &TlsOptions, username: &str| {
            let config = SmtpConfig {
                tls: Some(encryption),
                auth_username: Some(username.to_owned()),
                auth_password_file: Some(directory.path().join("password")),
                ..config(port, &["security@example.org"])
            };
            config.notifier(tls, None).unwrap()
        };
        let with_ca = TlsOptions {
            ca_file,
            ..TlsOptions::default()
        };
        for (case, notifier) in [
            ("valid", notifier(&with_ca, "tiercel")),
            ("wrong user", notifier(&with_ca, "falcon")),
            ("unknown CA", notifier(&TlsOptions::default(), "tiercel")),
        ] {
            let result = notifier.deliver(&examples::finding()).await;
            let result =
                result.map_or_else(|error| describe_error(&error, port), |_| "sent".to_owned());
            results += &format!("{name}, {case}: {result}\n");
        }
        assert!(received_email(directory.path(), 0).contains("Read sensitive file"));
    }
    expect![[r#"
        starttls, valid: sent
        starttls, wrong user: retry, may_have_arrived=false: the server rejected the username or password: 535 5.7.8 Authentication credentials invalid
        starttls, unknown CA: retry, may_have_arrived=false: failed to start TLS with localhost:PORT: certificate was issued by an unknown CA; add the CA or the certificate itself to ca_file
        implicit, valid: sent
        implicit, wrong user: retry, may_have_arrived=false: the server rejected the username or password: 535 5.7.8 Authentication credentials invalid
        implicit, unknown CA: retry, may_have_arrived=false: failed to start TLS with localhost:PORT: certificate was issued by an unknown CA; add the CA or the certificate itself to ca_file
    "#]].assert_eq(&results);
}

/// Tests `smtp` against a real server (Mailpit).
///
/// The alert text has a non-ASCII character that must be encoded, and a tag that must be escaped
/// only in the HTML part.
#[tokio::test]
async fn mailpit_decodes_email_with_server() {
    let (directory, port, api_port) = (fixture_dir(), free_port(), free_port());
    fs::write(directory.path().join("users"), "tiercel:secret\n").unwrap();
    let options = format!(
        "--smtp 127.0.0.1:{port} --listen 127.0.0.1:{api_port} --database {0}/mails --disable-version-check \
         --smtp-tls-cert {0}/server.crt --smtp-tls-key {0}/server.key --smtp-require-starttls --smtp-auth-file {0}/users",
        directory.path().display()
    );
    let Some(_server) = Server::start("mailpit", options.split(' '), port) else {
        return;
    };
    let config = SmtpConfig {
        tls: Some(Encryption::Starttls),
        auth_username: Some("tiercel".to_owned()),
        auth_password_file: Some(directory.path().join("password")),
        ..config(port, &["security@example.org"])
    };
    let tls = TlsOptions {
        ca_file: Some(directory.path().join("server.crt")),
        ..TlsOptions::default()
    };
    config
        .notifier(&tls, EXTERNAL_URL)
        .unwrap()
        .deliver(&finding_with_text("Geöffnet <a>"))
        .await
        .unwrap();

    // Mailpit's API port may open later than its SMTP port.
    while tokio::net::TcpStream::connect(("127.0.0.1", api_port))
        .await
        .is_err()
    {
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
    let mail = get(format!("http://127.0.0.1:{api_port}/api/v1/message/latest"))
        .await
        .unwrap();
    let mail: serde_json::Value = serde_json::from_str(&mail).unwrap();
    assert_eq!(mail["To"][0]["Address"], "security@example.org");
    assert_eq!(mail["Subject"], "Warning priority: Geöffnet <a> on web-1");
    assert!(
        mail["Text"].as_str().unwrap().contains("Geöffnet <a>"),
        "{mail}"
    );
    assert!(
        mail["HTML"]
            .as_str()
            .unwrap()
            .contains("Geöffnet &lt;a&gt;"),
        "{mail}"
    );
}

/// Set `TIERCEL_MAIL_PREVIEW` to a directory to save each example's HTML for viewing in a browser.
#[test]
fn html_contains_the_message() {
    let notifier = plaintext_notifier(25, &["security@example.org"]);
    for (index, notification) in examples::all().iter().enumerate() {
        let message = crate::message::Message::new(notification, EXTERNAL_URL);
        let html = notifier.templates.html.render(&message).unwrap();
        assert!(
            html.contains(&message.title)
                && html.contains(message.color)
                && html.contains(">Open</a>"),
            "{html}"
        );
        let backticks = serde_json::json!(message)["summary"]
            .to_string()
            .matches('`')
            .count();
        assert_eq!(
            (html.matches("</code>").count(), html.contains('`')),
            (backticks / 2, false),
            "{html}"
        );
        if let Some(preview_dir) = std::env::var_os("TIERCEL_MAIL_PREVIEW") {
            fs::write(Path::new(&preview_dir).join(format!("{index}.html")), html).unwrap();
        }
    }
}

#[tokio::test]
async fn caches_and_refreshes_oauth_token_with_server() {
    let (directory, port) = (fixture_dir(), free_port());
    let Some(_server) = start(directory.path(), port, "starttls") else {
        return;
    };
    let tls = TlsOptions {
        ca_file: Some(directory.path().join("server.crt")),
        ..TlsOptions::default()
    };
    let notifier = |oauth: &serde_json::Value| {
        let oauth2 = Some(serde_json::from_value(oauth.clone()).unwrap());
        let config = SmtpConfig {
            auth_username: Some("ada".to_owned()),
            oauth2,
            tls: None,
            ..config(port, &["a@b.org"])
        };
        config.notifier(&tls, EXTERNAL_URL).unwrap()
    };
    let last_login = || fs::read_to_string(directory.path().join("xoauth2")).unwrap();

    // A mock token consists of the grant type, the `send` scope and a counter. Both emails use the
    // token with counter 0, which shows that it was cached.
    let mut oauth = crate::testing::serve_oauth(directory.path());
    let app_notifier = notifier(&oauth);
    for _ in 0..2 {
        app_notifier.deliver(&examples::finding()).await.unwrap();
        assert_eq!(
            last_login(),
            "user=ada\x01auth=Bearer client_credentials-send-0\x01\x01"
        );
    }

    // With a refresh token, the mock token server issues an access token that contains the refresh
    // token's text. The mail server rejects any token that contains `expired`.
    let refresh_token_file = directory.path().join("refresh-token");
    fs::write(&refresh_token_file, "expired").unwrap();
    oauth["refresh_token_file"] = refresh_token_file.to_str().into();
    let error = async || {
        notifier(&oauth)
            .deliver(&examples::finding())
            .await
            .unwrap_err()
            .to_string()
    };
    assert!(
        error()
            .await
            .starts_with("the server rejected the username or token: 535"),
        "{}",
        error().await
    );
    assert!(
        last_login().contains("Bearer refresh_tokenexpired-send-"),
        "{}",
        last_login()
    );

    // The token server rejects a wrong client secret.
    fs::write(directory.path().join("client-secret"), "wrong").unwrap();
    assert!(
        error()
            .await
            .contains("401 Unauthorized: {\"error\":\"invalid_client\"}"),
        "{}",
        error().await
    );
}

#[tokio::test]
async fn rejected_recipient_is_a_warning_with_server() {
    let (directory, port) = (fixture_dir(), free_port());
    let Some(_server) = start(directory.path(), port, "none") else {
        return;
    };
    let notifier = plaintext_notifier(port, &["reject@example.org", "oncall@example.org"]);
    notifier.deliver(&examples::finding()).await.unwrap();
    assert!(
        notifier
            .take_warning()
            .unwrap()
            .contains("recipient reject@example.org: 550")
    );
    assert_eq!(notifier.take_warning(), None);
}
