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

// The exit codes of the program.
const SUCCESS: i32 = 0;
const FAILURE: i32 = 1;
const USAGE_ERROR: i32 = 2;

fn run(dir: &Path, arguments: &str) -> Output {
    let arguments = arguments.split_whitespace();
    Command::new(env!("CARGO_BIN_EXE_tiercel-certs"))
        .args(arguments)
        .current_dir(dir)
        .output()
        .unwrap()
}

/// Runs the program in `dir`, and checks its exit code and that it prints `expected`.
#[track_caller]
fn check(dir: &Path, arguments: &str, code: i32, expected: &str) {
    let output = run(dir, arguments);
    let text = String::from_utf8_lossy(if code == SUCCESS {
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
        SUCCESS,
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
        SUCCESS,
        "wrote pki/agent-web-1.pem",
    );
    check(
        dir.path(),
        "issue aggregator aggregator-1 --dir pki",
        SUCCESS,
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

/// `with_ca` returns a temporary directory with a CA in `pki`. `check` runs `tiercel-certs` there,
/// and expects an exit code and a part of the output.
#[test]
fn files_are_never_overwritten() {
    let dir = with_ca();
    check(dir.path(), "issue client ops --dir pki", SUCCESS, "");
    let before = fs::read(dir.path().join("pki/client-ops.key")).unwrap();

    // The same certificate cannot be issued twice.
    check(
        dir.path(),
        "issue client ops --dir pki",
        FAILURE,
        "pki/client-ops.pem exists already, nothing was written",
    );

    // The key alone is an obstacle too, and so is an existing CA.
    fs::remove_file(dir.path().join("pki/client-ops.pem")).unwrap();
    check(
        dir.path(),
        "issue client ops --dir pki",
        FAILURE,
        "pki/client-ops.key exists already, nothing was written",
    );
    check(
        dir.path(),
        "init --dir pki",
        FAILURE,
        "pki/ca.pem exists already, nothing was written",
    );

    // The refused commands have neither changed the key nor written a certificate.
    assert_eq!(
        fs::read(dir.path().join("pki/client-ops.key")).unwrap(),
        before
    );
    assert!(!dir.path().join("pki/client-ops.pem").exists());
}

/// `with_ca` returns a temporary directory with a CA in `pki`. `check` runs `tiercel-certs` there,
/// and expects an exit code and a part of the output. The CA has the trust domain example.org.
#[test]
fn client_role_is_part_of_the_identity() {
    let dir = with_ca();

    // The role survives a renewal.
    check(
        dir.path(),
        "issue client ada --role admin --dir pki",
        SUCCESS,
        "",
    );
    check(
        dir.path(),
        "renew pki/client-ada.pem --dir pki",
        SUCCESS,
        "",
    );
    check(
        dir.path(),
        "inspect pki/client-ada.pem",
        SUCCESS,
        "URI spiffe://example.org/client/admin/ada",
    );

    // The default role is viewer.
    check(dir.path(), "issue client bob --dir pki", SUCCESS, "");
    check(
        dir.path(),
        "inspect pki/client-bob.pem",
        SUCCESS,
        "role        client, viewer",
    );

    // Only clients have such a role, and it must be a known one.
    check(
        dir.path(),
        "issue agent web --role admin --dir pki",
        USAGE_ERROR,
        "--role is only for client certificates",
    );
    check(
        dir.path(),
        "issue client eve --role root --dir pki",
        USAGE_ERROR,
        "expected viewer, analyst, responder or admin",
    );
}

#[test]
fn aggregator_certificate_includes_loopback_and_requested_names() {
    let dir = with_ca();
    check(
        dir.path(),
        "issue aggregator a1 --dir pki --dns a1.example.org --ip 10.0.0.1 --ip 127.0.0.1",
        SUCCESS,
        "",
    );
    let names = "URI spiffe://example.org/aggregator/a1, DNS localhost, DNS a1.example.org, \
                 IP 127.0.0.1, IP ::1, IP 10.0.0.1\n";
    check(dir.path(), "inspect pki/aggregator-a1.pem", SUCCESS, names);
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

/// `with_ca` returns a temporary directory with a CA in `pki`. `check` runs `tiercel-certs` there,
/// and expects an exit code and a part of the output.
#[test]
fn inspect_warns_30_days_before_expiration() {
    let dir = with_ca();

    // The days left are rounded down, so a new certificate for 30 days has 29.
    check(
        dir.path(),
        "issue agent soon --dir pki --days 30",
        SUCCESS,
        "",
    );
    check(
        dir.path(),
        "inspect pki/agent-soon.pem",
        SUCCESS,
        "(29 days left, WARNING: renew soon)",
    );

    // With 31 days left, there is no warning before the closing parenthesis.
    check(
        dir.path(),
        "issue agent later --dir pki --days 32",
        SUCCESS,
        "",
    );
    check(
        dir.path(),
        "inspect pki/agent-later.pem",
        SUCCESS,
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

/// `with_ca` returns a temporary directory with a CA in `pki`. `check` runs `tiercel-certs` there,
/// and expects an exit code and a part of the output.
#[test]
fn renewal_keeps_identity_and_names_and_replaces_the_key() {
    let dir = with_ca();
    check(
        dir.path(),
        "issue aggregator a1 --dir pki --dns a1.example.org --days 5",
        SUCCESS,
        "",
    );
    let files = KeyPairFiles::of(&dir.path().join("pki"), Role::Aggregator, "a1");
    let old = inspect(&files.certificate).unwrap();
    let old_key = fs::read(&files.key).unwrap();

    check(
        dir.path(),
        "renew pki/aggregator-a1.pem --dir pki",
        SUCCESS,
        "wrote pki/aggregator-a1.key (secret)",
    );

    let new = inspect(&files.certificate).unwrap();
    assert_eq!(
        (new.identity, new.dns_names, new.addresses),
        (old.identity, old.dns_names, old.addresses)
    );

    // The old certificate was for 5 days, and the new one has the default of a year. The new key is
    // readable only by its owner.
    assert!(new.not_after > old.not_after + Duration::from_secs(300 * 86_400));
    assert_ne!(fs::read(&files.key).unwrap(), old_key);
    assert_eq!(
        fs::metadata(&files.key).unwrap().permissions().mode() & 0o777,
        0o600
    );
}

/// Each command has one mistake, which its error must name. `with_ca` returns a temporary directory
/// with a CA in `pki`. `check` runs `tiercel-certs` there, and expects an exit code and a part of
/// the output.
#[test]
fn errors_name_the_cause() {
    let dir = with_ca();
    check(
        dir.path(),
        "issue agent x --dir nowhere",
        FAILURE,
        "create a CA with `tiercel-certs init --dir nowhere`",
    );
    check(
        dir.path(),
        "issue agent ../x --dir pki",
        FAILURE,
        "invalid name `../x`",
    );
    check(
        dir.path(),
        "issue aggregator x --dir pki --dns 10.0.0.1",
        FAILURE,
        "invalid DNS name `10.0.0.1`",
    );
    check(
        dir.path(),
        "init --dir other --trust-domain a/b",
        FAILURE,
        "invalid trust domain `a/b`",
    );
    check(
        dir.path(),
        "inspect pki/ca.key",
        FAILURE,
        "pki/ca.key: expected a certificate, found PRIVATE KEY",
    );
    check(
        dir.path(),
        "init --dir other --ca-cert pki/ca.pem",
        USAGE_ERROR,
        "--ca-key",
    );
    check(
        dir.path(),
        "issue agent x --dir pki --days 0",
        USAGE_ERROR,
        "0 is not in 1..=36500",
    );

    // The failed `init` commands have left nothing behind.
    assert!(!dir.path().join("other").exists());
}

/// Each case has a script that creates a CA with `openssl`, further options of `init`, and the
/// reason why `init` must replace the CA's certificate. An empty reason means that the certificate
/// is kept. Only the last CA is usable as it is: it has X.509 version 3, may sign certificates, and
/// names a trust domain in a `spiffe://` URI.
#[test]
fn existing_ca_is_taken_over() {
    let replacement_notice = "is a new certificate for the same name and key as ca.crt: ";
    for (script, options, reason) in [
        (
            "openssl req -x509 -newkey rsa:2048 -nodes -subj /O=Lab/CN=lab -keyout ca.key -out ca.crt",
            "",
            "trust domain",
        ),
        (
            // Since OpenSSL 3.2, version 1 needs an option that older releases do not know.
            "openssl genrsa -out ca.key 2048
            openssl req -x509v1 -config /dev/null -key ca.key -subj /C=DE/O=Lab/CN=lab -out ca.crt ||
                openssl req -new -key ca.key -subj /C=DE/O=Lab/CN=lab |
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

        // Create the CA, take it over, and check that a replacement is reported with its reason.
        shell(script);
        let output = run(dir.path(), &format!("init --dir pki --ca-cert ca.crt --ca-key ca.key {options}"));
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.success(), "{text}");
        assert_eq!(text.contains(replacement_notice), !reason.is_empty(), "{text}");
        assert!(text.contains(reason), "{text}");

        check(
            dir.path(),
            "issue aggregator one --dir pki",
            SUCCESS,
            "wrote pki/aggregator-one.pem",
        );
        // `openssl` can still issue certificates with the old files, and the CA that was taken over
        // verifies both those and ours.
        shell(
            "openssl req -newkey rsa:2048 -nodes -keyout old.key -subj /CN=old -out old.csr
            openssl x509 -req -in old.csr -CA ca.crt -CAkey ca.key -set_serial 7 -out old.crt
            openssl verify -CAfile pki/ca.pem old.crt pki/aggregator-one.pem",
        );

        // A CA without a key ID must keep its serial number. The `openssl verify` above notices a
        // changed number only since OpenSSL 3.2, so compare the numbers directly.
        let describe = |file: &str, option: &str| {
            shell(&format!("openssl x509 -noout -in {file} {option}"))
        };
        if !describe("ca.crt", "-text").contains("Subject Key Identifier") {
            assert_eq!(
                describe("pki/ca.pem", "-serial"),
                describe("ca.crt", "-serial")
            );
        }
    }
}

/// A renewal replaces both the certificate and its key, or neither. `check` runs `tiercel-certs` in
/// a directory, and expects an exit code and a part of the output.
#[test]
fn pair_is_replaced_as_a_unit_with_any_form_of_path() {
    let dir = TempDir::new().unwrap();
    let here = dir.path();
    check(here, "init --dir . --trust-domain example.org", SUCCESS, "");
    check(here, "issue aggregator one --dir .", SUCCESS, "");
    let certificate = here.join("aggregator-one.pem");
    let key = here.join("aggregator-one.key");
    let read = || [&certificate, &key].map(|file| fs::read_to_string(file).unwrap());

    // The pair can also be reached through symbolic links, and its key has an unusual mode.
    fs::create_dir(here.join("links")).unwrap();
    for name in ["pem", "key"] {
        std::os::unix::fs::symlink(
            format!("../aggregator-one.{name}"),
            here.join(format!("links/a.{name}")),
        )
        .unwrap();
    }
    fs::set_permissions(&key, fs::Permissions::from_mode(0o640)).unwrap();

    // With each form of the path, both files are replaced and the key keeps its mode. The
    // certificate file has two certificates during the renewal, but only one afterwards.
    for path in [
        "aggregator-one.pem",
        "links/../aggregator-one.pem",
        "links/a.pem",
        certificate.to_str().unwrap(),
    ] {
        let before = read();
        check(here, &format!("renew {path} --dir ."), SUCCESS, "");
        assert!(read()[0] != before[0] && read()[1] != before[1], "{path}");
        assert_eq!(
            tiercel_tls::read_key_pair(&certificate, &key)
                .unwrap()
                .cert
                .len(),
            1,
            "{path}"
        );
        assert_eq!(
            fs::metadata(&key).unwrap().permissions().mode() & 0o777,
            0o640,
            "{path}"
        );
    }

    // A directory in the place of a temporary file makes the write of the key or of the certificate
    // fail. Both files must then stay as they were.
    for obstacle in ["aggregator-one.key.partial", "aggregator-one.pem.partial"] {
        let before = read();
        fs::create_dir(here.join(obstacle)).unwrap();
        check(here, "renew aggregator-one.pem --dir .", FAILURE, obstacle);
        assert_eq!(read(), before, "{obstacle}");
        fs::remove_dir(here.join(obstacle)).unwrap();
    }
}
