//! The command line of tiercel-certs.
#![expect(
    clippy::unwrap_used,
    reason = "a test that cannot be set up has failed"
)]

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Output};
use std::time::{Duration, SystemTime};

use tempfile::TempDir;
use tiercel_certs::{Ca, KeyPairFiles, Request, Validity, inspect};
use tiercel_tls::Role;

fn run(dir: &Path, arguments: &str) -> Output {
    let arguments = arguments.split_whitespace();
    Command::new(env!("CARGO_BIN_EXE_tiercel-certs"))
        .args(arguments)
        .current_dir(dir)
        .output()
        .unwrap()
}

#[track_caller]
fn check(dir: &Path, arguments: &str, code: i32, expected: &str) {
    let output = run(dir, arguments);
    let text = String::from_utf8_lossy(if code == 0 {
        &output.stdout
    } else {
        &output.stderr
    })
    .into_owned();
    assert_eq!(output.status.code(), Some(code), "{text}");
    assert!(text.contains(expected), "expected {expected:?} in:\n{text}");
}

fn with_ca() -> TempDir {
    let dir = TempDir::new().unwrap();
    check(
        dir.path(),
        "init --dir pki --trust-domain example.org",
        0,
        "wrote pki/ca.key (secret)",
    );
    dir
}

fn request(role: Role, name: &str, validity: Validity) -> Request {
    Request {
        role,
        name: name.to_owned(),
        dns_names: Vec::new(),
        addresses: Vec::new(),
        validity,
    }
}

#[test]
fn keys_are_readable_by_owner_only() {
    let dir = with_ca();
    check(
        dir.path(),
        "issue agent web-1 --dir pki",
        0,
        "wrote pki/agent-web-1.pem",
    );
    check(
        dir.path(),
        "issue aggregator aggregator-1 --dir pki",
        0,
        "wrote pki/aggregator-1.pem",
    );
    for key in ["pki/ca.key", "pki/agent-web-1.key"] {
        let mode = fs::metadata(dir.path().join(key))
            .unwrap()
            .permissions()
            .mode()
            & 0o777;
        assert_eq!(mode, 0o600, "{key}");
    }
}

#[test]
fn files_are_never_overwritten() {
    let dir = with_ca();
    check(dir.path(), "issue client ops --dir pki", 0, "");
    let before = fs::read(dir.path().join("pki/client-ops.key")).unwrap();
    check(
        dir.path(),
        "issue client ops --dir pki",
        1,
        "pki/client-ops.pem exists already, nothing was written",
    );
    fs::remove_file(dir.path().join("pki/client-ops.pem")).unwrap();
    check(
        dir.path(),
        "issue client ops --dir pki",
        1,
        "pki/client-ops.key exists already, nothing was written",
    );
    check(
        dir.path(),
        "init --dir pki",
        1,
        "pki/ca.pem exists already, nothing was written",
    );
    assert_eq!(
        fs::read(dir.path().join("pki/client-ops.key")).unwrap(),
        before
    );
    assert!(!dir.path().join("pki/client-ops.pem").exists());
}

#[test]
fn client_role_is_part_of_the_identity() {
    let dir = with_ca();
    check(dir.path(), "issue client ada --role admin --dir pki", 0, "");
    check(dir.path(), "renew pki/client-ada.pem --dir pki", 0, "");
    check(
        dir.path(),
        "inspect pki/client-ada.pem",
        0,
        "URI spiffe://example.org/client/admin/ada",
    );
    check(dir.path(), "issue client bob --dir pki", 0, "");
    check(
        dir.path(),
        "inspect pki/client-bob.pem",
        0,
        "role        client, viewer",
    );
    check(
        dir.path(),
        "issue agent web --role admin --dir pki",
        2,
        "--role is only for client certificates",
    );
    check(
        dir.path(),
        "issue client eve --role root --dir pki",
        2,
        "expected viewer, analyst or admin",
    );
}

#[test]
fn aggregator_certificate_includes_loopback_and_requested_names() {
    let dir = with_ca();
    check(
        dir.path(),
        "issue aggregator a1 --dir pki --dns a1.example.org --ip 10.0.0.1 --ip 127.0.0.1",
        0,
        "",
    );
    let names = "URI spiffe://example.org/aggregator/a1, DNS localhost, DNS a1.example.org, \
                 IP 127.0.0.1, IP ::1, IP 10.0.0.1\n";
    check(dir.path(), "inspect pki/aggregator-a1.pem", 0, names);
}

#[test]
fn inspect_fails_when_a_certificate_has_expired() {
    let dir = with_ca();
    let ca = Ca::load(&dir.path().join("pki")).unwrap();
    let now = SystemTime::now();
    let expired = ca
        .issue(&request(Role::Agent, "old", Validity::ended(now, 3)))
        .unwrap();
    expired
        .save(&dir.path().join("pki"), Role::Agent, "old")
        .unwrap();
    let output = run(dir.path(), "inspect pki/agent-old.pem pki/ca.pem");
    let text = String::from_utf8(output.stdout).unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert!(text.contains("(EXPIRED 3 days ago)"), "{text}");
    assert!(
        text.contains("role        CA"),
        "the other files are printed too: {text}"
    );
}

#[test]
fn inspect_warns_30_days_before_expiration() {
    let dir = with_ca();
    check(dir.path(), "issue agent soon --dir pki --days 30", 0, "");
    check(
        dir.path(),
        "inspect pki/agent-soon.pem",
        0,
        "(29 days left, WARNING: renew soon)",
    );
    check(dir.path(), "issue agent later --dir pki --days 32", 0, "");
    check(
        dir.path(),
        "inspect pki/agent-later.pem",
        0,
        "(31 days left)",
    );
}

#[test]
fn days_left_are_negative_after_expiration() {
    let dir = with_ca();
    let inspection = inspect(&dir.path().join("pki/ca.pem")).unwrap();
    let second = Duration::from_secs(1);
    assert_eq!(inspection.days_left(inspection.not_after - second), 0);
    assert_eq!(inspection.days_left(inspection.not_after + second), -1);
    assert!(!inspection.is_expired(inspection.not_after));
    assert!(inspection.is_expired(inspection.not_after + second));
}

#[test]
fn renewal_keeps_identity_and_names_and_replaces_the_key() {
    let dir = with_ca();
    check(
        dir.path(),
        "issue aggregator a1 --dir pki --dns a1.example.org --days 5",
        0,
        "",
    );
    let files = KeyPairFiles::of(&dir.path().join("pki"), Role::Aggregator, "a1");
    let (old, old_key) = (
        inspect(&files.certificate).unwrap(),
        fs::read(&files.key).unwrap(),
    );
    check(
        dir.path(),
        "renew pki/aggregator-a1.pem --dir pki",
        0,
        "wrote pki/aggregator-a1.key (secret)",
    );
    let new = inspect(&files.certificate).unwrap();
    assert_eq!(
        (new.identity, new.dns_names, new.addresses),
        (old.identity, old.dns_names, old.addresses)
    );
    assert!(new.not_after > old.not_after + Duration::from_secs(300 * 86_400));
    assert_ne!(fs::read(&files.key).unwrap(), old_key);
    assert_eq!(
        fs::metadata(&files.key).unwrap().permissions().mode() & 0o777,
        0o600
    );
}

#[test]
fn errors_name_the_cause() {
    let dir = with_ca();
    check(
        dir.path(),
        "issue agent x --dir nowhere",
        1,
        "create a CA with `tiercel-certs init --dir nowhere`",
    );
    check(
        dir.path(),
        "issue agent ../x --dir pki",
        1,
        "invalid name `../x`",
    );
    check(
        dir.path(),
        "issue aggregator x --dir pki --dns 10.0.0.1",
        1,
        "invalid DNS name `10.0.0.1`",
    );
    check(
        dir.path(),
        "init --dir other --trust-domain a/b",
        1,
        "invalid trust domain `a/b`",
    );
    check(
        dir.path(),
        "inspect pki/ca.key",
        1,
        "pki/ca.key: expected a certificate, found PRIVATE KEY",
    );
    check(
        dir.path(),
        "init --dir other --ca-cert pki/ca.pem",
        2,
        "--ca-key",
    );
    check(
        dir.path(),
        "issue agent x --dir pki --days 0",
        2,
        "0 is not in 1..=36500",
    );
    assert!(!dir.path().join("other").exists());
}

/// CAs as other tools create them: script, options of `init`, and the expected reason for a new
/// certificate.
#[test]
fn existing_ca_is_taken_over() {
    let new = "is a new certificate for the same name and key as ca.crt: ";
    for (script, options, reason) in [
        (
            "openssl req -x509 -newkey rsa:2048 -nodes -subj /O=Lab/CN=lab -keyout ca.key -out ca.crt",
            "",
            "trust domain",
        ),
        (
            "openssl genrsa -out ca.key 2048; openssl req -new -key ca.key -subj /C=DE/O=Lab/CN=lab |
                openssl x509 -req -signkey ca.key -out ca.crt",
            "--trust-domain lab",
            "it has X.509 version 1",
        ),
        (
            "openssl req -x509 -newkey ed25519 -nodes -subj /CN=lab -addext basicConstraints=critical,CA:FALSE \
                -keyout ca.key -out ca.crt",
            "--days 100",
            "it does not allow signing certificates",
        ),
        (
            "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=lab -addext subjectAltName=URI:spiffe://lab \
                -keyout ca.key -out ca.crt",
            "",
            "",
        ),
    ] {
        let dir = TempDir::new().unwrap();
        let shell = |script: &str| {
            let output = Command::new("sh").args(["-ec", script]).current_dir(dir.path()).output().unwrap();
            assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
            String::from_utf8(output.stdout).unwrap()
        };
        shell(script);
        let output = run(dir.path(), &format!("init --dir pki --ca-cert ca.crt --ca-key ca.key {options}"));
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.success(), "{text}");
        assert_eq!(text.contains(new), !reason.is_empty(), "{text}");
        assert!(text.contains(reason), "{text}");
        check(dir.path(), "issue aggregator one --dir pki", 0, "wrote pki/aggregator-one.pem");
        // The other tool and its certificates still work.
        shell(
            "openssl req -newkey rsa:2048 -nodes -keyout old.key -subj /CN=old -out old.csr
            openssl x509 -req -in old.csr -CA ca.crt -CAkey ca.key -set_serial 7 -out old.crt
            openssl verify -CAfile pki/ca.pem old.crt pki/aggregator-one.pem",
        );
    }
}

#[test]
fn pair_is_replaced_as_a_unit_with_any_form_of_path() {
    let dir = TempDir::new().unwrap();
    let here = dir.path();
    check(here, "init --dir . --trust-domain example.org", 0, "");
    check(here, "issue aggregator one --dir .", 0, "");
    let files = ["aggregator-one.pem", "aggregator-one.key"].map(|name| here.join(name));
    let read = || {
        files
            .each_ref()
            .map(|file| fs::read_to_string(file).unwrap())
    };
    fs::create_dir(here.join("links")).unwrap();
    for name in ["pem", "key"] {
        std::os::unix::fs::symlink(
            format!("../aggregator-one.{name}"),
            here.join(format!("links/a.{name}")),
        )
        .unwrap();
    }
    fs::set_permissions(&files[1], fs::Permissions::from_mode(0o640)).unwrap();
    for path in [
        "aggregator-one.pem",
        "links/../aggregator-one.pem",
        "links/a.pem",
        files[0].to_str().unwrap(),
    ] {
        let before = read();
        check(here, &format!("renew {path} --dir ."), 0, "");
        assert!(read()[0] != before[0] && read()[1] != before[1], "{path}");
        assert_eq!(
            tiercel_tls::read_key_pair(&files[0], &files[1])
                .unwrap()
                .cert
                .len(),
            1,
            "{path}"
        );
        assert_eq!(
            fs::metadata(&files[1]).unwrap().permissions().mode() & 0o777,
            0o640,
            "{path}"
        );
    }
    for obstacle in ["aggregator-one.key.new", "aggregator-one.pem.new"] {
        let before = read();
        fs::create_dir(here.join(obstacle)).unwrap();
        check(here, "renew aggregator-one.pem --dir .", 1, obstacle);
        assert_eq!(read(), before, "{obstacle}");
        fs::remove_dir(here.join(obstacle)).unwrap();
    }
}
