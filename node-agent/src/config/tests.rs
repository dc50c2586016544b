//! Tests for configuration parsing and validation.

use expect_test::{expect, expect_file};

use super::*;

fn parse(text: &str) -> Result<Config, ConfigErrors> {
    Config::parse("agent.yaml", text, [], "web-1")
}

/// Asserts that each configuration fails with exactly one error containing the expected substring.
#[track_caller]
fn check_errors(cases: &[(&str, &str)]) {
    for (text, expected) in cases {
        let errors = parse(text).unwrap_err().to_string();
        assert!(
            errors.starts_with("1 error ") && errors.contains(expected),
            "{text}: {errors}"
        );
    }
}

#[test]
fn example_config_matches_defaults() {
    let example = include_str!("../../../deploy/config/agent.yaml");
    let certificates = regex::Regex::new("/etc/tiercel/certs/[^ ,\n]+").unwrap();
    let example = parse(&certificates.replace_all(example, "/dev/null")).unwrap();
    let default = parse("").unwrap();
    assert_eq!(example.uplink.as_ref().unwrap().spool.max_size, 512 << 20);

    // The journal is off without an uplink, so add one to compare the journal defaults.
    let uplink = "uplink: {aggregators: ['a:1'], tls: {ca_file: /dev/null, cert_file: /dev/null, key_file: /dev/null}}";
    assert!(example.journal.is_some());
    assert_eq!(example.journal, parse(uplink).unwrap().journal);

    assert_eq!(
        Config {
            uplink: None,
            journal: None,
            key_hashes: default.key_hashes.clone(),
            ..example
        },
        default
    );
    assert_eq!(
        (default.node_name.as_str(), default.threads),
        ("web-1", None)
    );
}

#[test]
fn schema_is_up_to_date() {
    let schema = serde_json::to_string_pretty(&schemars::schema_for!(raw::RawConfig)).unwrap();
    expect_file!["../../../deploy/config/agent.schema.json"].assert_eq(&(schema + "\n"));
}

#[test]
fn kubernetes_node_labels_do_not_require_pod_access() {
    let text = "node: {kubernetes_labels: true, labels: {canary: true}}
uplink: {aggregators: ['one:5050'], tls: {ca_file: /dev/null, cert_file: a, key_file: b}}
rules: {public_keys: [KEY]}";
    check_errors(&[(text, "tiercelctl rules keygen")]);
    let config = parse(&text.replace("KEY", &format!("{}=", "A".repeat(43)))).unwrap();
    let bundles = config.bundles.unwrap();
    assert_eq!(
        format!("{:?}", bundles.labels),
        r#"{"canary": "true", "hostname": "web-1"}"#
    );
    assert_eq!(
        (
            &*bundles.kubernetes_api.unwrap().node_name,
            config.containers.kubernetes_api
        ),
        ("web-1", None)
    );
}

#[test]
fn rejects_ineffective_rule_settings() {
    check_errors(&[
        (
            "rules: {pull: {mirror: harbor.example.org}}",
            "expected `artifacts`",
        ),
        (
            "rules: {pull: {artifacts: [falco-rules], mirror: 'https://harbor'}}",
            "without a scheme",
        ),
        (
            "rules: {overrides: [{disable: {}}]}",
            "with `rule` or `tag`",
        ),
    ]);
    assert_eq!(
        parse("rules: {pull: {artifacts: [], interval: 1h}}")
            .unwrap()
            .rules
            .pull,
        None
    );
}

#[test]
fn reports_all_errors_together() {
    let text = "\
rules: {matching: frist, minimum_priorty: debug}
capture:
  ring_buffer_size: 9MiB
  scope: {process_tree: 0}
uplink:
  aggregators: [\"one:5050\", two]
outputs:
  file: {enabled: maybe}
  program: {enabled: true, timeout: 2h}
";
    let variables = [(
        "TIERCEL_AGENT__RULES__WATCH".to_owned(),
        "perhaps".to_owned(),
    )];
    let errors = Config::parse("agent.yaml", text, variables, "web-1").unwrap_err();
    expect![[r#"
        10 errors in the configuration

        error: expected `first` or `all`, found `frist`
         --> agent.yaml:1:19
          |
        1 | rules: {matching: frist, minimum_priorty: debug}
          |                   ^^^^^
          |
          = help: did you mean `first`?

        error: unknown key `minimum_priorty`
         --> agent.yaml:1:26
          |
        1 | rules: {matching: frist, minimum_priorty: debug}
          |                          ^^^^^^^^^^^^^^^
          |
          = help: did you mean `minimum_priority`?

        error: expected a power of two, such as 8MiB
         --> agent.yaml:3:21
          |
        3 |   ring_buffer_size: 9MiB
          |                     ^^^^

        error: expected at least 1, found 0
         --> agent.yaml:4:25
          |
        4 |   scope: {process_tree: 0}
          |                         ^

        error: `uplink.tls` is required; `tiercel-certs issue agent NAME` creates the files
         --> agent.yaml:6:17
          |
        6 |   aggregators: ["one:5050", two]
          |                 ^^^^^^^^^^

        error: expected host:port, found `two`
         --> agent.yaml:6:29
          |
        6 |   aggregators: ["one:5050", two]
          |                             ^^^

        error: expected true or false, found `maybe`
         --> agent.yaml:8:19
          |
        8 |   file: {enabled: maybe}
          |                   ^^^^^

        error: `command` is required if the output is enabled
         --> agent.yaml:9:22
          |
        9 |   program: {enabled: true, timeout: 2h}
          |                      ^^^^

        error: expected 1ms to 1m, found 2h
         --> agent.yaml:9:37
          |
        9 |   program: {enabled: true, timeout: 2h}
          |                                     ^^

        error: expected true or false, found `perhaps`
        --> environment variable TIERCEL_AGENT__RULES__WATCH"#]]
    .assert_eq(&errors.to_string());
}

#[test]
fn environment_overrides_the_file() {
    let text = "webserver: {listen: 127.0.0.1:1}\nrules: {files: [/etc/a]}\n";
    let variables = [
        ("WEBSERVER__LISTEN", "127.0.0.1:9"),
        ("RULES__FILES", "[/etc/b, /etc/c]"),
    ];
    let variables =
        variables.map(|(name, value)| (format!("TIERCEL_AGENT__{name}"), value.to_owned()));
    let config = Config::parse("agent.yaml", text, variables, "web-1").unwrap();
    assert_eq!(config.webserver_listen.unwrap().port(), 9);
    assert_eq!(
        config.rules.files,
        [PathBuf::from("/etc/b"), PathBuf::from("/etc/c")]
    );
}

#[test]
fn parses_and_validates_outputs() {
    let text = "\
outputs:
  syslog: {enabled: true}
  program: {enabled: true, command: 'logger -t alerts'}
  http: {enabled: true, url: 'http://127.0.0.1:2801/', timeout: 2s, format: text}
  grpc: {enabled: true, socket: /run/second.sock}
";

    let outputs = parse(text).unwrap().outputs;
    let timeout = Duration::from_secs(5);
    let command = "logger -t alerts".to_owned();
    assert_eq!(
        outputs.syslog,
        Some(SyslogOutput {
            socket: "/dev/log".into(),
            format: Format::Text
        })
    );
    assert_eq!(
        outputs.program,
        Some(ProgramOutput {
            command,
            keep_alive: false,
            timeout,
            format: Format::Json
        })
    );
    let options = HttpOptions {
        url: Some("http://127.0.0.1:2801/".to_owned()),
        timeout: Some("2s".to_owned()),
        ..HttpOptions::default()
    };
    assert_eq!(
        outputs.http,
        Some(HttpOutput {
            options,
            format: Format::Text
        })
    );

    // `socket` is served in addition to `listen`, which defaults to Falco's socket.
    assert_eq!(
        outputs.grpc,
        ["/run/falco/falco.sock", "/run/second.sock"].map(|path| GrpcOutput::Unix(path.into()))
    );

    check_errors(&[
        (
            "outputs: {http: {enabled: true, url: 'ftp://x/'}}",
            "expected http://host[:port]/path or https://",
        ),
        (
            "outputs: {http: {enabled: true, url: 'http://x/', ca_file: /none.pem}}",
            "failed to read certificate /none.pem",
        ),
        (
            "outputs: {http: {enabled: true}}",
            "`url` or `url_file` is required",
        ),
        ("outputs: {http: {urll: 'http://x/'}}", "unknown key `urll`"),
        (
            "outputs: {grpc: {enabled: true, listen: \"0.0.0.0:5060\"}}",
            "requires `tls` with `client_ca_file`",
        ),
        (
            "outputs: {syslog: {path: /dev/log}}",
            "expected `enabled`, `socket`, `format` or `fallback_after`",
        ),
    ]);
}

#[test]
fn parses_and_validates_audit_webhook() {
    let webhook =
        "kubernetes_audit: {file: /var/log/audit.log, webhook: {listen: \"127.0.0.1:9765\"}}";
    let config = parse(webhook).unwrap();
    assert_eq!(config.kubernetes_audit.webhook.unwrap().path, "/k8s-audit");
    assert!(config.rules.with_audit_rules);
    check_errors(&[
        (
            "kubernetes_audit: {webhook: {path: /x}}",
            "missing key `kubernetes_audit.webhook.listen`",
        ),
        (
            "kubernetes_audit: {webhook: {listen: '0.0.0.0:1'}}",
            "could forge audit events",
        ),
        (
            "kubernetes_audit: {webhook: {listen: '[::]:1', tls: {cert_file: /dev/null, key_file: /dev/null}}}",
            "could forge audit events",
        ),
        (
            "kubernetes_audit: {webhook: {listen: here}}",
            "expected address:port, found `here`",
        ),
        (
            "kubernetes_audit: {webhook: {listen: \"127.0.0.1:1\", path: x}}",
            "expected a path such as /k8s-audit",
        ),
        (
            "kubernetes_audit: {webhook: {listen: \"127.0.0.1:1\", tls: {key_file: /dev/null}}}",
            "missing key `kubernetes_audit.webhook.tls.cert_file`",
        ),
    ]);
}

#[test]
fn fallback_after_selects_a_single_output() {
    let with_outputs = |outputs: &str| {
        let tls = "tls: {ca_file: /dev/null, cert_file: /dev/null, key_file: /dev/null}";
        format!("uplink: {{aggregators: [\"one:5050\"], {tls}}}\noutputs: {{{outputs}}}")
    };
    let fallback = |text: &str| parse(&with_outputs(text)).unwrap().uplink.unwrap().fallback;

    // The fallback output no longer receives every alert; the others still do.
    let syslog = SyslogOutput {
        socket: "/dev/log".into(),
        format: Format::Text,
    };
    let output = OutputsConfig {
        syslog: Some(syslog),
        ..OutputsConfig::default()
    };
    let config = FallbackConfig {
        after: Duration::from_secs(60),
        output,
    };
    let both = "syslog: {enabled: true, fallback_after: 60s}, stdout: {enabled: true}";
    assert_eq!(fallback(both), Some(config));
    let outputs = parse(&with_outputs(both)).unwrap().outputs;
    assert_eq!((outputs.syslog, outputs.stdout), (None, Some(Format::Text)));
    assert_eq!(
        fallback("syslog: {enabled: false, fallback_after: 5m}"),
        None,
        "the output is disabled"
    );
    let http = fallback("http: {enabled: true, url: 'http://localhost', fallback_after: 5m}");
    assert!(http.unwrap().output.http.is_some());

    // A program output spawns processes even when it's the fallback.
    assert!(
        !parse(&with_outputs("syslog: {enabled: true, fallback_after: 1m}"))
            .unwrap()
            .spawns_processes()
    );
    assert!(
        parse(&with_outputs(
            "program: {enabled: true, fallback_after: 1m, command: cat}"
        ))
        .unwrap()
        .spawns_processes()
    );

    check_errors(&[
        (
            &with_outputs("stdout: {enabled: true, fallback_after: 60}"),
            "expected a duration such as",
        ),
        (
            &with_outputs("stdout: {enabled: true, fallback_after: 0s}"),
            "expected 1s to 1day, found 0s",
        ),
        (
            &with_outputs(
                "stdout: {enabled: true, fallback_after: 1m}, syslog: {enabled: true, fallback_after: 1m}",
            ),
            "only one output can be the fallback",
        ),
        (
            &with_outputs("syslog: {fallback_after: 1m}"),
            "has no effect without `enabled: true`",
        ),
        (
            &with_outputs("file: {enabled: true, fallback_after: 1m}"),
            "`path` is required if the output is enabled",
        ),
        (
            "outputs: {stdout: {enabled: true, fallback_after: 1m}}",
            "has no effect without `uplink.aggregators`",
        ),
        (
            "uplink: {aggregators: [\"a:1\"]}",
            "`uplink.tls` is required",
        ),
    ]);
}

#[test]
fn container_metadata_is_configurable() {
    let text = "\
containers:
  metadata_timeout: 0s
  sockets: {docker: [], cri: /x.sock, podman_rootless: false}
  kubernetes_api: {enabled: true}
";

    let containers = parse(text).unwrap().containers;
    assert_eq!(
        (containers.metadata_timeout, containers.label_max_len),
        (Duration::ZERO, 100)
    );
    assert_eq!(
        (
            containers.sockets.docker.len(),
            containers.sockets.podman_rootless
        ),
        (0, false)
    );
    assert_eq!(containers.sockets.cri, [PathBuf::from("/x.sock")]);

    // The defaults are the in-cluster API address, the service account token, and the hostname as
    // the node name.
    let server = containers.kubernetes_api.unwrap();
    assert_eq!(
        (server.url.as_str(), &*server.node_name),
        ("https://kubernetes.default.svc/", "web-1")
    );
    assert_eq!(
        server.token_file,
        PathBuf::from("/var/run/secrets/kubernetes.io/serviceaccount/token")
    );

    check_errors(&[
        (
            "containers: {metadata_timeout: 1h}",
            "expected 0s to 10s, found 1h",
        ),
        (
            "containers: {sockets: {cri: [x.sock]}}",
            "expected an absolute path",
        ),
        (
            "containers: {kubernetes_api: {enabled: true, url: \"http://api\"}}",
            "expected https://host",
        ),
    ]);
}

#[test]
fn response_errors_are_nonfatal_and_include_line_numbers() {
    let response = |text: &str| {
        let text = format!("node: {{name: web-1}}\nresponse:\n  {text}\n");
        Config::parse("agent.yaml", &text, [], "host")
            .unwrap()
            .response
    };
    assert_eq!(response("mode: off"), ResponseSection::Off);
    assert!(matches!(response("{}"), ResponseSection::On(config) if !config.settings.is_enforced));

    for (text, expected) in [
        ("mode: enforced", "enforce"),
        ("action: [kill]", "actions"),
        ("[kill]", "expected"),
        ("duration: 25h", "found"),
        ("budget: {per_hour: 0}", "expected 1 to 1000"),
        (
            "isolate: {allow: [dns]}",
            "expected an address or a network",
        ),
        (
            "protect: {executables: [nginx]}",
            "expected an absolute path",
        ),
        ("policies: [{do: [kill]}]", "either `rule` or `tag`"),
        ("policies: [{rule: a}]", "expected `do`"),
        (
            "policies: [{rule: a, do: [pause]}]",
            "requires `target: container`",
        ),
        (
            "policies: [{rule: a, do: [kill], when: fd.name = /a}]",
            "`fd.name` cannot be used",
        ),
        (
            "policies: [{rule: a, do: [kill], when: not proc.env contains A}]",
            "`proc.env` cannot be used",
        ),
        (
            "policies: [{rule: a, do: [kill], when: proc.nam = a}]",
            "proc.name",
        ),
    ] {
        let ResponseSection::Invalid(errors) = response(text) else {
            panic!("{text} should be rejected");
        };
        assert!(
            errors[0].starts_with("agent.yaml:3:") && errors[0].contains(expected),
            "{text}: {errors:?}"
        );
    }
}
