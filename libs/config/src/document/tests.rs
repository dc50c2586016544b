//! Tests for deserialization, environment overrides and error reports.

use std::path::PathBuf;

use expect_test::{Expect, expect};
use serde::Deserialize;

use super::*;
use crate::{ByteSize, TimeSpan};

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[expect(dead_code, reason = "only read by the Debug impl")]
struct Raw {
    mode: Option<Mode>,
    threads: Option<u8>,
    #[serde(default)]
    watch: bool,
    max_size: Option<Located<ByteSize>>,
    interval: Option<Located<TimeSpan>>,
    tls: Option<Tls>,
    #[serde(default)]
    members: Vec<Member>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[expect(dead_code, reason = "only read by the Debug impl")]
struct Tls {
    cert_file: PathBuf,
    key_file: PathBuf,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[expect(dead_code, reason = "only read by the Debug impl")]
struct Member {
    id: u64,
    name: Located<String>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Mode {
    First,
    All,
}

#[track_caller]
fn check(text: &str, variables: &[(&str, &str)], expected: Expect) {
    let variables = variables
        .iter()
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    let mut document = Document::parse("test.yaml", text, "TEST__", variables);
    let raw = document.read::<Raw>(&document.root()).inspect(|raw| {
        let max = ByteSize(1 << 30);
        document.in_range(raw.max_size.clone(), ByteSize(1 << 20)..=max, max);
        raw.members
            .iter()
            .filter(|member| member.name.value.contains(' '))
            .for_each(|member| document.error(&member.name, "name contains a space"));
    });
    match document.finish(raw) {
        Ok(raw) => expected.assert_eq(&format!("{raw:?}")),
        Err(errors) => expected.assert_eq(&errors.to_string()),
    }
}

#[test]
fn reads_file_and_environment() {
    check(
        "mode: all\nmax_size: 500MB\ntls:\nmembers: [{id: 1, name: 010}]\n",
        &[
            ("TEST__TLS", "{cert_file: a, key_file: b}"),
            ("TEST__WATCH", "true"),
            ("TEST__MODE", ""),
            ("OTHER__X", "1"),
        ],
        expect![[
            r#"Raw { mode: Some(All), threads: None, watch: true, max_size: Some(Located { value: ByteSize(524288000), key: "max_size" }), interval: None, tls: Some(Tls { cert_file: "a", key_file: "b" }), members: [Member { id: 1, name: Located { value: "010", key: "members[0].name" } }] }"#
        ]],
    );
}

#[test]
fn reports_all_errors_together() {
    check(
        "\
mode: frist
theads: 3
threads: 256
max_size: 9kB
interval: 5 parsecs
watch: true
watch: false
tls:
  cert_file: [a, b]
members:
  - {id: 1, name: a b}
  - id: one
    name: b c
  - {name: d}
  - {}
",
        &[("TEST__TLS__CA", "x"), ("TEST__MEMBER", "[")],
        expect![[r#"
            16 errors in the configuration

            error: expected `first` or `all`, found `frist`
             --> test.yaml:1:7
              |
            1 | mode: frist
              |       ^^^^^
              |
              = help: did you mean `first`?

            error: unknown key `theads`
             --> test.yaml:2:1
              |
            2 | theads: 3
              | ^^^^^^
              |
              = help: did you mean `threads`?

            error: expected an integer from 0 to 255, found `256`
             --> test.yaml:3:10
              |
            3 | threads: 256
              |          ^^^

            error: expected 1MiB to 1GiB, found 9KiB
             --> test.yaml:4:11
              |
            4 | max_size: 9kB
              |           ^^^

            error: expected a duration such as 250ms, 5m or 30d, found `5 parsecs`
             --> test.yaml:5:11
              |
            5 | interval: 5 parsecs
              |           ^^^^^^^^^

            error: duplicate key `watch`
             --> test.yaml:7:1
              |
            7 | watch: false
              | ^^^^^

            error: missing key `tls.key_file`
             --> test.yaml:8:1
              |
            8 | tls:
              | ^^^

            error: expected a string, found a list
             --> test.yaml:9:14
              |
            9 |   cert_file: [a, b]
              |              ^

            error: name contains a space
              --> test.yaml:11:19
               |
            11 |   - {id: 1, name: a b}
               |                   ^^^

            error: expected a non-negative integer, found `one`
              --> test.yaml:12:9
               |
            12 |   - id: one
               |         ^^^

            error: name contains a space
              --> test.yaml:13:11
               |
            13 |     name: b c
               |           ^^^

            error: missing key `members[2].id`
              --> test.yaml:14:5
               |
            14 |   - {name: d}
               |     ^

            error: missing key `members[3].id`
              --> test.yaml:15:5
               |
            15 |   - {}
               |     ^

            error: missing key `members[3].name`
              --> test.yaml:15:5
               |
            15 |   - {}
               |     ^

            error: unclosed bracket '['
            --> environment variable TEST__MEMBER

            error: unknown key `ca`
            --> environment variable TEST__TLS__CA
             = help: expected `cert_file` or `key_file`"#]],
    );
}

#[test]
fn invalid_yaml_reports_single_error() {
    check(
        "mode: {name: x\ntls: [\n",
        &[],
        expect![[r#"
            1 error in the configuration

            error: while parsing a flow mapping, did not find expected ',' or '}'
             --> test.yaml:2:4
              |
            2 | tls: [
              |    ^"#]],
    );
    let two_documents =
        Document::parse("test.yaml", "mode: wrong\n---\nthreads: 1\n", "TEST__", []);
    let errors = two_documents.finish(Some(())).unwrap_err().to_string();
    assert!(errors.contains("expected one YAML document"), "{errors}");
}

#[test]
fn locates_unknown_key_in_flattened_struct() {
    #[derive(Debug, Deserialize)]
    #[serde(deny_unknown_fields)]
    #[expect(dead_code, reason = "only read by the Debug impl")]
    struct Output {
        enabled: bool,
        #[serde(flatten)]
        tls: Tls,
    }
    let text = "enabled: true\ncert_file: a\nkeyfile: b\nkey_file: c\n";
    let mut document = Document::parse("test.yaml", text, "TEST__", []);
    let output = document.read::<Output>(&document.root());
    let errors = document.finish(output).unwrap_err().to_string();
    assert!(
        errors.contains("unknown key `keyfile`") && errors.contains("test.yaml:3:1"),
        "{errors}"
    );
}
