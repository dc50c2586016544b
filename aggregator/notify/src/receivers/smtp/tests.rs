//! Mails as a server receives them.

use std::fs;
use std::path::Path;
use std::process::Command;

use expect_test::expect;
use tempfile::TempDir;
use tiercel_http_client::TlsOptions;
use tiercel_state::{Content, Notification};

use super::SmtpConfig;
use super::send::{Encryption, SmtpNotifier};
use crate::testing::{Server, certify, free_port, get};
use crate::{DeliveryError, Notifier, examples};

const LINK: Option<&str> = Some("https://tiercel.example.org");

/// The Python for which Debian's package installs the server library.
const PYTHON: &str = "/usr/bin/python3";

fn start(directory: &Path, port: u16, tls: &str) -> Option<Server> {
    let import = Command::new(PYTHON)
        .args(["-c", "import aiosmtpd"])
        .output();
    if !import.is_ok_and(|output| output.status.success()) {
        tiercel_skip::skip("python3-aiosmtpd is not installed; `make setup` installs it");
        return None;
    }
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/src/receivers/smtp/server.py");
    Server::start(
        PYTHON,
        [script, directory.to_str().unwrap(), &port.to_string(), tls],
        port,
    )
}

/// A folder with a self-signed certificate and the password.
fn directory() -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    certify(directory.path());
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

fn plain(port: u16, to: &[&str]) -> SmtpNotifier {
    config(port, to)
        .notifier(&TlsOptions::default(), LINK)
        .unwrap()
}

/// A mail, with its recipients in the first line.
fn read(directory: &Path, number: usize) -> String {
    fs::read_to_string(directory.join(format!("{number}.eml"))).unwrap()
}

fn with_output(output: &str) -> Notification {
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

/// The test server runs without encryption (`none`), and `plain` builds a notifier that sends to
/// it. `read` returns the mails that the server has received, which are numbered from 0.
#[tokio::test]
async fn notifications_of_a_finding_are_one_conversation_with_server() {
    let (directory, port) = (directory(), free_port());
    let Some(_server) = start(directory.path(), port, "none") else {
        return;
    };
    let notifier = plain(
        port,
        &["security@example.org", "On call <oncall@example.org>"],
    );

    // The same finding is notified twice. Each notification has its own key.
    let again = Notification {
        key: uuid::Uuid::from_u128(0x5678),
        ..examples::finding()
    };
    notifier.deliver(&examples::finding()).await.unwrap();
    notifier.deliver(&again).await.unwrap();

    let [first, second] = [0, 1].map(|number| read(directory.path(), number));
    let header = |mail: &str, name: &str| {
        let line = mail
            .lines()
            .find_map(|line| line.strip_prefix(name))
            .unwrap_or_default();
        line.trim_start_matches(": ").to_owned()
    };

    // The headers that form a conversation are the same, but each mail has its own ID. That ID is
    // the key of the notification, which is 0x1234 in the example.
    for name in ["Subject", "In-Reply-To", "References"] {
        assert!(!header(&first, name).is_empty(), "{first}");
        assert_eq!(header(&first, name), header(&second, name));
    }
    assert_eq!(
        header(&first, "Message-ID"),
        "<00000000-0000-0000-0000-000000001234@example.org>"
    );
    assert_ne!(header(&first, "Message-ID"), header(&second, "Message-ID"));

    // The test server writes the recipients before the headers. Lines that vary are left out.
    let head: Vec<_> = first.lines().take_while(|line| !line.is_empty()).collect();
    let head: Vec<_> = head
        .into_iter()
        .filter(|line| !line.starts_with("Date") && !line.contains("boundary"))
        .collect();
    expect![[r#"
        security@example.org oncall@example.org
        From: Tiercel <tiercel@example.org>
        Subject: Warning: Read sensitive file on web-1
        Message-ID: <00000000-0000-0000-0000-000000001234@example.org>
        In-Reply-To: <cea4e0d0-14f8-55ac-b3e9-47e1ad971fc6@example.org>
        References: <cea4e0d0-14f8-55ac-b3e9-47e1ad971fc6@example.org>
        Auto-Submitted: auto-generated
        To: security@example.org, "On call" <oncall@example.org>
        MIME-Version: 1.0
        Content-Type: multipart/alternative;"#]]
    .assert_eq(&head.join("\n"));
}

#[tokio::test]
async fn greeting_has_the_configured_name_with_server() {
    let (directory, port) = (directory(), free_port());
    let notifier = |hello: &str| {
        let config = SmtpConfig {
            hello: Some(hello.to_owned()),
            ..config(port, &["security@example.org"])
        };
        config.notifier(&TlsOptions::default(), LINK)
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

/// `with_output` makes each attack the rule and the output of an alert, and `plain` builds a
/// notifier without encryption. `read` returns the mail with this number from the test server.
#[tokio::test]
async fn texts_of_alerts_stay_texts_with_server() {
    let (directory, port) = (directory(), free_port());
    let Some(_server) = start(directory.path(), port, "none") else {
        return;
    };

    // The texts try to add a header, to end the mail and send commands, to add HTML, and to use
    // control characters.
    let attacks = [
        "x\r\nBcc: victim@example.org\r\n\r\nbody",
        "x\r\n.\r\nMAIL FROM:<forged@example.org>\r\n",
        "x\n.\nQUIT\n",
        "<script>alert(1)</script><img src=x>",
        "é\u{2028}\u{0}\u{1b}[31m",
    ];
    for (number, attack) in attacks.into_iter().enumerate() {
        plain(port, &["security@example.org"])
            .deliver(&with_output(attack))
            .await
            .unwrap();
        let mail = read(directory.path(), number);

        // The test server writes the recipients before the headers. A complete mail ends with `--`,
        // the end of its last MIME boundary.
        let (head, body) = mail.split_once("\r\n\r\n").unwrap();
        assert!(head.starts_with("security@example.org\r\n"), "{head}");
        assert!(
            !head.contains("\r\nBcc") && head.contains("multipart/alternative"),
            "{head}"
        );
        let (_, html) = body.split_once("text/html").unwrap();
        assert!(
            !html.contains("<script") && !html.contains("<img"),
            "{html}"
        );
        assert!(
            body.trim_end().ends_with("--"),
            "the mail is incomplete: {body}"
        );
    }

    // The five mails are numbered from 0, so `5.eml` would be a sixth.
    assert!(
        !directory.path().join("5.eml").exists(),
        "an alert has sent a mail of its own"
    );
}

/// `plain` builds a notifier without encryption for the given recipients. A mail counts as sent if
/// any recipient is accepted. Otherwise it is retried if the server is down or any of its replies
/// is temporary (4xx), and fails for good if all are permanent (5xx).
#[tokio::test]
async fn a_reply_decides_about_the_next_attempt_with_server() {
    let (directory, port) = (directory(), free_port());
    let unreachable = plain(port, &["security@example.org"])
        .deliver(&examples::finding())
        .await
        .unwrap_err();
    let mut results = format!("no server: {}\n", describe(&unreachable, port));
    let Some(_server) = start(directory.path(), port, "none") else {
        return;
    };

    // The test server rejects `reject@` for good, `defer@` for now, and a mail with `TOO LARGE`.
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
            with_output("TOO LARGE"),
        ),
    ] {
        let result = plain(port, to).deliver(&notification).await;
        results += &format!(
            "{name}: {}\n",
            result.map_or_else(|error| describe(&error, port), |_| "sent".to_owned())
        );
    }
    expect![[r#"
        no server: retry, may_have_arrived=false: failed to connect to localhost:PORT: Connection refused (os error 111)
        some rejected: sent
        all rejected: permanent: the server rejected recipient reject@example.org: 550 5.1.1 unknown user
        one deferred: retry, may_have_arrived=false: the server rejected recipient defer@example.org: 451 4.7.1 try again later
        content: permanent: the server rejected mail: 552 5.3.4 message too large
    "#]].assert_eq(&results);
}

fn describe(error: &DeliveryError, port: u16) -> String {
    let kind = match error {
        DeliveryError::Retryable {
            may_have_arrived, ..
        } => format!("retry, may_have_arrived={may_have_arrived}"),
        DeliveryError::Permanent { .. } => "permanent".to_owned(),
    };
    format!("{kind}: {error}").replace(&port.to_string(), "PORT")
}

/// The test server has a self-signed certificate, and knows only the user `tiercel`. A wrong user
/// and an unknown CA both lead to a retry, because an operator can correct them. Only the valid
/// case sends a mail, which `read` finds as number 0.
#[tokio::test]
async fn connections_are_encrypted_and_authenticated_with_server() {
    let mut results = String::new();
    for (name, encryption) in [
        ("starttls", Encryption::Starttls),
        ("implicit", Encryption::Implicit),
    ] {
        let (directory, port) = (directory(), free_port());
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
        let trusting = TlsOptions {
            ca_file,
            ..TlsOptions::default()
        };
        for (case, notifier) in [
            ("valid", notifier(&trusting, "tiercel")),
            ("wrong user", notifier(&trusting, "falcon")),
            ("unknown CA", notifier(&TlsOptions::default(), "tiercel")),
        ] {
            let result = notifier.deliver(&examples::finding()).await;
            let result = result.map_or_else(|error| describe(&error, port), |_| "sent".to_owned());
            results += &format!("{name}, {case}: {result}\n");
        }
        assert!(read(directory.path(), 0).contains("Read sensitive file"));
    }
    expect![[r#"
        starttls, valid: sent
        starttls, wrong user: retry, may_have_arrived=false: the server rejected user name or password: 535 5.7.8 Authentication credentials invalid
        starttls, unknown CA: retry, may_have_arrived=false: failed to start TLS with localhost:PORT: certificate was issued by an unknown CA; add it, or the certificate itself, to ca_file
        implicit, valid: sent
        implicit, wrong user: retry, may_have_arrived=false: the server rejected user name or password: 535 5.7.8 Authentication credentials invalid
        implicit, unknown CA: retry, may_have_arrived=false: failed to start TLS with localhost:PORT: certificate was issued by an unknown CA; add it, or the certificate itself, to ca_file
    "#]].assert_eq(&results);
}

/// Tests `smtp` against a real server (Mailpit).
///
/// `with_output` makes a text the rule and the output of the example alert. This text has a letter
/// that must be encoded in a mail, and a tag that must be escaped only in the HTML part.
#[tokio::test]
async fn mailpit_decodes_the_mail_with_server() {
    let (directory, port, api_port) = (directory(), free_port(), free_port());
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
        .notifier(&tls, LINK)
        .unwrap()
        .deliver(&with_output("Geöffnet <a>"))
        .await
        .unwrap();

    // Mailpit opens the port of its API independently of its SMTP port.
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
    assert_eq!(mail["Subject"], "Warning: Geöffnet <a> on web-1");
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

/// Writes the HTML of all examples to `TIERCEL_MAIL_PREVIEW`, to look at them in a browser.
#[test]
fn html_contains_the_message() {
    let notifier = plain(25, &["security@example.org"]);
    for (number, notification) in examples::all().iter().enumerate() {
        let message = crate::message::Message::new(notification, LINK);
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
        if let Some(folder) = std::env::var_os("TIERCEL_MAIL_PREVIEW") {
            fs::write(Path::new(&folder).join(format!("{number}.html")), html).unwrap();
        }
    }
}

#[tokio::test]
async fn token_is_kept_and_renewed_with_server() {
    let (directory, port) = (directory(), free_port());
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
        config.notifier(&tls, LINK).unwrap()
    };
    let login = || fs::read_to_string(directory.path().join("xoauth2")).unwrap();

    // A token consists of the grant type, the scope `send` and a serial number. Two mails use token
    // 0, so the token is kept. `login` returns what the mail server has received last.
    let mut oauth = crate::testing::serve_oauth(directory.path());
    let application = notifier(&oauth);
    for _ in 0..2 {
        application.deliver(&examples::finding()).await.unwrap();
        assert_eq!(
            login(),
            "user=ada\x01auth=Bearer client_credentials-send-0\x01\x01"
        );
    }

    // With a refresh token, the receiver requests another token. That one contains the refresh
    // token, and the mail server rejects every token that contains `expired`.
    let refresh_token = directory.path().join("refresh-token");
    fs::write(&refresh_token, "expired").unwrap();
    oauth["refresh_token_file"] = refresh_token.to_str().into();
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
            .starts_with("the server rejected user name or token: 535"),
        "{}",
        error().await
    );
    assert!(
        login().contains("Bearer refresh_tokenexpired-send-"),
        "{}",
        login()
    );

    // With a wrong client secret, the token server issues no token.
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
    let (directory, port) = (directory(), free_port());
    let Some(_server) = start(directory.path(), port, "none") else {
        return;
    };
    let notifier = plain(port, &["reject@example.org", "oncall@example.org"]);
    notifier.deliver(&examples::finding()).await.unwrap();
    assert!(
        notifier
            .take_warning()
            .unwrap()
            .contains("recipient reject@example.org: 550")
    );
    assert_eq!(notifier.take_warning(), None);
}
