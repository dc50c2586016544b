//! Tests for the `tiercel-certs` CLI.
#![expect(clippy::unwrap_used, reason = "setup failures should fail the test")]

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Output};
use std::time::{Duration, SystemTime};

use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256};
use tempfile::TempDir;
use tiercel_certs::{Ca, KeyPairFiles, Request, Validity, inspect};
use tiercel_tls::Role;

// Exit codes.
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

/// Runs `tiercel-certs` in `dir`, and asserts that it exits with `code` and prints `expected`.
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

fn temp_dir_with_ca() -> TempDir {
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
    let dir = temp_dir_with_ca();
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

#[test]
fn new_keys_use_p256() {
    let dir = temp_dir_with_ca();
    check(dir.path(), "issue agent web-1 --dir pki", SUCCESS, "");
    let read = |path| fs::read_to_string(dir.path().join(path)).unwrap();

    for key in ["pki/ca.key", "pki/agent-web-1.key"] {
        let algorithm = KeyPair::from_pem(&read(key)).unwrap().algorithm();
        assert_eq!(algorithm, &PKCS_ECDSA_P256_SHA256, "{key}");
    }
}

#[test]
fn files_are_never_overwritten() {
    let dir = temp_dir_with_ca();
    check(dir.path(), "issue client ops --dir pki", SUCCESS, "");
    let before = fs::read(dir.path().join("pki/client-ops.key")).unwrap();

    // The same certificate cannot be issued twice.
    check(
        dir.path(),
        "issue client ops --dir pki",
        FAILURE,
        "pki/client-ops.pem already exists, so nothing was written",
    );

    // A leftover key or an existing CA also blocks the command.
    fs::remove_file(dir.path().join("pki/client-ops.pem")).unwrap();
    check(
        dir.path(),
        "issue client ops --dir pki",
        FAILURE,
        "pki/client-ops.key already exists, so nothing was written",
    );
    check(
        dir.path(),
        "init --dir pki",
        FAILURE,
        "pki/ca.pem already exists, so nothing was written",
    );

    // The failed commands didn't change the key or write a certificate.
    assert_eq!(
        fs::read(dir.path().join("pki/client-ops.key")).unwrap(),
        before
    );
    assert!(!dir.path().join("pki/client-ops.pem").exists());
}

#[test]
fn client_role_is_part_of_the_identity() {
    let dir = temp_dir_with_ca();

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

    // `--role` applies only to clients and must name a known role.
    check(
        dir.path(),
        "issue agent web --role admin --dir pki",
        USAGE_ERROR,
        "--role applies only to client certificates",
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
    let dir = temp_dir_with_ca();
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
    let dir = temp_dir_with_ca();
    let ca = Ca::load(&dir.path().join("pki")).unwrap();
    let now = SystemTime::now();
    let expired = ca
        .issue(&request(Role::Agent, "old", Validity::expired(now, 3)))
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
        "the remaining files should still be printed: {text}"
    );
}

#[test]
fn inspect_warns_30_days_before_expiration() {
    let dir = temp_dir_with_ca();

    // Days are rounded down, so a new 30-day certificate has 29 left.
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

    // There is no warning with 31 days left.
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
fn days_left_is_negative_after_expiration() {
    let dir = temp_dir_with_ca();
    let inspection = inspect(&dir.path().join("pki/ca.pem")).unwrap();
    let second = Duration::from_secs(1);
    assert_eq!(inspection.days_left(inspection.not_after - second), 0);
    assert_eq!(inspection.days_left(inspection.not_after + second), -1);
    assert!(!inspection.is_expired(inspection.not_after));
    assert!(inspection.is_expired(inspection.not_after + second));
}

#[test]
fn renewal_keeps_identity_and_names_and_replaces_the_key() {
    let dir = temp_dir_with_ca();
    check(
        dir.path(),
        "issue aggregator a1 --dir pki --dns a1.example.org --days 5",
        SUCCESS,
        "",
    );
    let files = KeyPairFiles::for_peer(&dir.path().join("pki"), Role::Aggregator, "a1");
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

    // The old certificate was valid for 5 days, and the new one gets the one-year default. The new
    // key is readable only by its owner.
    assert!(new.not_after > old.not_after + Duration::from_secs(300 * 86_400));
    assert_ne!(fs::read(&files.key).unwrap(), old_key);
    assert_eq!(
        fs::metadata(&files.key).unwrap().permissions().mode() & 0o777,
        0o600
    );
}

#[test]
fn errors_name_the_cause() {
    let dir = temp_dir_with_ca();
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

    // The failed `init` commands left nothing behind.
    assert!(!dir.path().join("other").exists());
}

/// Each case has an `openssl` script that creates a CA, extra `init` options, and the expected
/// reason for reissuing the CA certificate (empty if it is kept). Only the last CA is usable as is:
/// it uses X.509 version 3, can sign certificates, and has a trust domain in a `spiffe://` URI.
#[test]
fn imports_existing_ca() {
    let reissue_notice = "reissued ca.crt as pki/ca.pem with the same name and key: ";
    for (script, options, reason) in [
        (
            "openssl req -x509 -newkey rsa:2048 -nodes -subj /O=Lab/CN=lab -keyout ca.key -out ca.crt",
            "",
            "trust domain",
        ),
        (
            // OpenSSL 3.2 and later need `-x509v1` to create a version 1 certificate. Older
            // releases don't support that option and use the fallback.
            "openssl genrsa -out ca.key 2048
            openssl req -x509v1 -config /dev/null -key ca.key -subj /C=DE/O=Lab/CN=lab -out ca.crt ||
                openssl req -new -key ca.key -subj /C=DE/O=Lab/CN=lab |
                openssl x509 -req -signkey ca.key -out ca.crt",
            "--trust-domain lab",
            "the certificate uses X.509 version 1",
        ),
        (
            "openssl req -x509 -newkey ed25519 -nodes -subj /CN=lab -addext basicConstraints=critical,CA:FALSE \
                -keyout ca.key -out ca.crt",
            "--days 100",
            "the certificate cannot sign other certificates",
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

        // Create and import the CA, and check that any reissue is reported with its reason.
        shell(script);
        let output = run(dir.path(), &format!("init --dir pki --ca-cert ca.crt --ca-key ca.key {options}"));
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.success(), "{text}");
        assert_eq!(text.contains(reissue_notice), !reason.is_empty(), "{text}");
        assert!(text.contains(reason), "{text}");

        check(
            dir.path(),
            "issue aggregator one --dir pki",
            SUCCESS,
            "wrote pki/aggregator-one.pem",
        );
        // `openssl` can still issue certificates with the original CA files. Those certificates and
        // the ones from `tiercel-certs` all verify against the imported CA.
        shell(
            "openssl req -newkey rsa:2048 -nodes -keyout old.key -subj /CN=old -out old.csr
            openssl x509 -req -in old.csr -CA ca.crt -CAkey ca.key -set_serial 7 -out old.crt
            openssl verify -CAfile pki/ca.pem old.crt pki/aggregator-one.pem",
        );

        // A CA without a key ID must keep its serial number. `openssl verify` detects a change only
        // in OpenSSL 3.2 and later, so compare the numbers directly.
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

#[test]
fn renewal_is_atomic_for_any_path_form() {
    let dir = TempDir::new().unwrap();
    let root = dir.path();
    check(root, "init --dir . --trust-domain example.org", SUCCESS, "");
    check(root, "issue aggregator one --dir .", SUCCESS, "");
    let certificate = root.join("aggregator-one.pem");
    let key = root.join("aggregator-one.key");
    let read = || [&certificate, &key].map(|file| fs::read_to_string(file).unwrap());

    // Add symlinks to both files, and give the key a nondefault mode.
    fs::create_dir(root.join("links")).unwrap();
    for name in ["pem", "key"] {
        std::os::unix::fs::symlink(
            format!("../aggregator-one.{name}"),
            root.join(format!("links/a.{name}")),
        )
        .unwrap();
    }
    fs::set_permissions(&key, fs::Permissions::from_mode(0o640)).unwrap();

    // However the path is written, both files are replaced and the key keeps its mode. The
    // certificate file holds two certificates during the renewal, but only one afterward.
    for path in [
        "aggregator-one.pem",
        "links/../aggregator-one.pem",
        "links/a.pem",
        certificate.to_str().unwrap(),
    ] {
        let before = read();
        check(root, &format!("renew {path} --dir ."), SUCCESS, "");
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

    // A directory at the temporary file's path makes the write fail. Neither file may change.
    for blocked_path in ["aggregator-one.key.partial", "aggregator-one.pem.partial"] {
        let before = read();
        fs::create_dir(root.join(blocked_path)).unwrap();
        check(
            root,
            "renew aggregator-one.pem --dir .",
            FAILURE,
            blocked_path,
        );
        assert_eq!(read(), before, "{blocked_path}");
        fs::remove_dir(root.join(blocked_path)).unwrap();
    }
}
