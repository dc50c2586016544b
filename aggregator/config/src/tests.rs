//! Each test parses YAML and environment variables, and compares the configuration or all errors.

use expect_test::{expect, expect_file};
use tiercel_state::GroupBy;

use crate::BackupRetention;
use crate::*;

const SMALLEST: &str = "
member: {id: 1}
tls: {ca_file: ca.pem, cert_file: a.pem, key_file: a.key}
route: {receiver: default}
receivers: [{name: default, stdout: {}}]
";

fn parse(text: &str, variables: &[(&str, &str)]) -> Result<Config, ConfigErrors> {
    let variables = variables
        .iter()
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    Config::parse(Path::new("aggregator.yaml"), text, variables)
}

/// `SMALLEST` is a file with only a node ID, the TLS files, a route and its receiver. All values
/// that are checked here are therefore the defaults.
#[test]
fn smallest_configuration_is_one_node_on_loopback() {
    let config = parse(SMALLEST, &[]).unwrap();
    assert_eq!(config.node_name, None, "the name in the certificate");
    assert_eq!(config.listen.ingest, "127.0.0.1:5050");
    assert_eq!(config.listen.api, "127.0.0.1:2802");
    assert!(config.cluster.members.is_empty());
    assert_eq!(
        config.cluster.heartbeat_interval,
        Duration::from_millis(250)
    );
    assert_eq!(
        (
            config.shared.policy.dedup_window_ms,
            config.shared.policy.summary_interval_ms
        ),
        (300_000, 60_000)
    );
    assert_eq!(
        (
            config.shared.policy.rule_rate_per_minute,
            config.shared.policy.rule_burst
        ),
        (60, 60)
    );
    assert_eq!(config.shared.agents_offline_after, Duration::from_secs(60));
    assert_eq!(config.retention, Retention::default());
}

#[test]
fn heartbeat_interval_must_suit_the_default_election_timeout() {
    let text = format!("{SMALLEST}cluster: {{heartbeat_interval: 1s}}\n");
    let errors = parse(&text, &[]).unwrap_err().to_string();
    assert!(
        errors.contains("`election_timeout.min` is 2s, but must be at least 3 heartbeat intervals"),
        "{errors}"
    );
}

#[test]
fn backups_are_kept_by_number_or_age() {
    let keep = |keep: &str| {
        let text = format!("{SMALLEST}backup: {{directory: /backups, keep: {keep}}}\n");
        parse(&text, &[]).map(|config| config.backups.unwrap().keep)
    };
    assert_eq!(keep("3").unwrap(), BackupRetention::Newest(3));
    assert_eq!(
        keep("30d").unwrap(),
        BackupRetention::For(Duration::from_hours(720))
    );
    assert!(
        keep("0")
            .unwrap_err()
            .to_string()
            .contains("expected a number such as 14 or an age such as 30d")
    );
}

#[test]
fn alerts_can_be_searched_in_clickhouse() {
    let parse = |more: &str| {
        parse(
            &format!("{SMALLEST}history: {{backend: clickhouse{more}}}\n"),
            &[],
        )
    };
    let options = parse(", clickhouse: {url: 'http://db:8123', table: alerts}")
        .unwrap()
        .clickhouse
        .unwrap();
    assert_eq!(
        (&*options.table, options.http.url.as_deref()),
        ("alerts", Some("http://db:8123"))
    );
    let error = parse("").unwrap_err().to_string();
    assert!(
        error.contains("`history.clickhouse` is required"),
        "{error}"
    );
    let error = parse(", clickhouse: {table: alerts}")
        .unwrap_err()
        .to_string();
    assert!(error.contains("`url` or `url_file` is required"), "{error}");
}

#[test]
fn tokens_have_a_name_and_a_role() {
    let parse = |tokens: &str| parse(&format!("{SMALLEST}api: {{tokens: [{tokens}]}}\n"), &[]);
    let config =
        parse("{name: ui, role: analyst, token_file: a}, {name: ci, token_file: b}").unwrap();
    assert_eq!(
        config
            .api
            .tokens
            .iter()
            .map(|it| it.role)
            .collect::<Vec<_>>(),
        [ClientRole::Analyst, ClientRole::Viewer]
    );
    let error = parse("{name: ci, token_file: a}, {name: ci, token_file: b}")
        .unwrap_err()
        .to_string();
    assert!(error.contains("token `ci` is listed twice"), "{error}");
}

#[test]
fn identity_provider_needs_tls() {
    for (url, is_valid) in [
        ("https://sso.example", true),
        ("http://localhost:8080", true),
        ("http://localhost.evil.example", false),
        ("http://127.0.0.1@evil.example", false),
        ("sso.example", false),
    ] {
        let text = format!(
            "{SMALLEST}api: {{oidc: {{issuer_url: '{url}', client_id: a, roles: [{{role: viewer}}]}}}}\n"
        );
        let error = parse(&text, &[])
            .err()
            .map(|errors| errors.to_string())
            .unwrap_or_default();
        assert_eq!(
            error.contains("expected an https URL"),
            !is_valid,
            "{url}: {error}"
        );
    }
}

#[test]
fn example_is_valid() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy/config/aggregator.yaml");
    let logs = tempfile::tempdir().unwrap();
    let text = std::fs::read_to_string(&path).unwrap();
    let text = text.replace("/var/log/tiercel/aggregator", logs.path().to_str().unwrap());
    let config = Config::parse(&path, &text, []).unwrap();
    assert_eq!(config.cluster.members.len(), 3);
    assert_eq!(
        (config.shared.router.root.children.len(), config.warnings),
        (2, Vec::new())
    );
}

#[test]
fn schema_is_up_to_date() {
    /// Configuration of `tiercel-aggregator`.
    #[derive(schemars::JsonSchema)]
    #[schemars(title = "aggregator.yaml")]
    #[expect(dead_code, reason = "only its schema is used")]
    struct File {
        #[serde(flatten)]
        node: RawConfig,
        #[serde(flatten)]
        shared: RawSharedConfig,
    }
    let mut schema = schemars::schema_for!(File);
    // A file can omit all shared sections, and `route` with them.
    schema.insert("required".to_owned(), serde_json::json!(["tls"]));
    let schema = serde_json::to_string_pretty(&schema).unwrap();
    expect_file!["../../../deploy/config/aggregator.schema.json"].assert_eq(&(schema + "\n"));
}

#[test]
fn only_a_founder_needs_the_shared_sections() {
    let own = "tls: {ca_file: a, cert_file: b, key_file: c}\n";
    let parse = |text: &str| Config::parse(Path::new("a.yaml"), text, []);

    assert!(parse(own).unwrap().shared.is_absent());
    for more in ["cluster: {bootstrap: true}", "receivers: []"] {
        let errors = parse(&format!("{own}{more}")).unwrap_err().to_string();
        assert!(errors.contains("missing key `route`"), "{errors}");
    }
}

#[test]
fn notifying_receiver_without_a_route_is_a_warning() {
    let text = "
tls: {ca_file: a, cert_file: b, key_file: c}
route: {receiver: top, routes: [{routes: [{receiver: nested}]}]}
watchdog: {receiver: deadman}
receivers:
  - {name: top, stdout: {}}
  - {name: nested, stdout: {}}
  - {name: deadman, stdout: {}}
  - {name: archive, file: {path: /dev/null}}
  - {name: chat, stdout: {}}
";
    let config = Config::parse(Path::new("a.yaml"), text, []).unwrap();

    assert_eq!(config.shared.unused_receivers, ["chat"]);
    let warning = &config.warnings[0].line;
    assert!(
        warning.contains("a.yaml:10:") && warning.contains("`chat`"),
        "{warning}"
    );
}

#[test]
fn environment_overrides_the_file() {
    let variables = [
        ("TIERCEL_AGGREGATOR__LISTEN__API", "0.0.0.0:9"),
        ("TIERCEL_AGGREGATOR__MEMBER__ID", "3"),
        (
            "TIERCEL_AGGREGATOR__RATE_LIMIT",
            "{per_minute: 7, burst: 9}",
        ),
        ("TIERCEL_AGENT__MEMBER__ID", "4"),
    ];
    let config = parse(SMALLEST, &variables).unwrap();
    assert_eq!(config.listen.api, "0.0.0.0:9");
    assert_eq!(config.node_id, Some(3));
    assert_eq!(
        (
            config.shared.policy.rule_rate_per_minute,
            config.shared.policy.rule_burst
        ),
        (7, 9)
    );
}

/// Each section of the file has at least one mistake. One error message lists them all, in the
/// order of their lines. The address of `raft` is a duplicate because it is the default of the API.
#[test]
fn all_errors_are_reported_at_once() {
    let text = r#"member: {id: 9}
listen: {ingest: here, raft: "127.0.0.1:2802"}
tls: {ca_file: ca.pem}
cluster:
  members: [{id: 1, raft: "a:1", ingest: "a:2"}, {id: 1, raft: "b:1", ingest: "b"}]
  heartbeat_interval: 1s
  election_timeout: {min: 2s, max: 1500ms}
dedup: {window: soon}
rate_limit: {per_minute: 0, burst: many}
agents: {offline_after: 10s}
route:
  receiver: defautl
  routes: [{matchers: ["priority <= bad", "rule"], reciever: default}]
receivers: [{name: default, webhook: {uri: x}}]
watchdog: {receiver: nobody}
"#;
    expect![[r#"
        20 errors in the configuration

        error: node 9 is not in `cluster.members`
         --> aggregator.yaml:1:14
          |
        1 | member: {id: 9}
          |              ^

        error: expected host:port, found `here`
         --> aggregator.yaml:2:18
          |
        2 | listen: {ingest: here, raft: "127.0.0.1:2802"}
          |                  ^^^^

        error: another listener has the same address
         --> aggregator.yaml:2:30
          |
        2 | listen: {ingest: here, raft: "127.0.0.1:2802"}
          |                              ^^^^^^^^^^^^^^^^

        error: missing key `tls.cert_file`
         --> aggregator.yaml:3:1
          |
        3 | tls: {ca_file: ca.pem}
          | ^^^

        error: missing key `tls.key_file`
         --> aggregator.yaml:3:1
          |
        3 | tls: {ca_file: ca.pem}
          | ^^^

        error: node 1 is listed twice
         --> aggregator.yaml:5:50
          |
        5 |   members: [{id: 1, raft: "a:1", ingest: "a:2"}, {id: 1, raft: "b:1", ingest: "b"}]
          |                                                  ^

        error: expected host:port, found `b`
         --> aggregator.yaml:5:79
          |
        5 |   members: [{id: 1, raft: "a:1", ingest: "a:2"}, {id: 1, raft: "b:1", ingest: "b"}]
          |                                                                               ^^^

        error: `min` must be at least 3 heartbeat intervals
         --> aggregator.yaml:7:27
          |
        7 |   election_timeout: {min: 2s, max: 1500ms}
          |                           ^^

        error: `min` must be below `max`, or all nodes become candidates at the same time
         --> aggregator.yaml:7:27
          |
        7 |   election_timeout: {min: 2s, max: 1500ms}
          |                           ^^

        error: expected a duration such as 250ms, 5m or 30d, found `soon`
         --> aggregator.yaml:8:17
          |
        8 | dedup: {window: soon}
          |                 ^^^^

        error: expected at least 1, found 0
         --> aggregator.yaml:9:26
          |
        9 | rate_limit: {per_minute: 0, burst: many}
          |                          ^

        error: expected a whole number from 0 to 4294967295, found `many`
         --> aggregator.yaml:9:36
          |
        9 | rate_limit: {per_minute: 0, burst: many}
          |                                    ^^^^

        error: expected 45s to 1day, found 10s
          --> aggregator.yaml:10:25
           |
        10 | agents: {offline_after: 10s}
           |                         ^^^

        error: unknown receiver `defautl`
          --> aggregator.yaml:12:13
           |
        12 |   receiver: defautl
           |             ^^^^^^^
           |
           = help: did you mean `default`?

        error: failed to parse matcher: unknown priority 'bad', expected one of emergency alert critical error warning notice informational debug
          --> aggregator.yaml:13:24
           |
        13 |   routes: [{matchers: ["priority <= bad", "rule"], reciever: default}]
           |                        ^^^^^^^^^^^^^^^^^

        error: failed to parse matcher 'rule': expected a key, one of = != =~ !~ <= >= < > and a value
          --> aggregator.yaml:13:43
           |
        13 |   routes: [{matchers: ["priority <= bad", "rule"], reciever: default}]
           |                                           ^^^^^^

        error: unknown key `reciever`
          --> aggregator.yaml:13:52
           |
        13 |   routes: [{matchers: ["priority <= bad", "rule"], reciever: default}]
           |                                                    ^^^^^^^^
           |
           = help: did you mean `receiver`?

        error: `url` or `url_file` is required
          --> aggregator.yaml:14:29
           |
        14 | receivers: [{name: default, webhook: {uri: x}}]
           |                             ^^^^^^^

        error: unknown key `uri`
          --> aggregator.yaml:14:39
           |
        14 | receivers: [{name: default, webhook: {uri: x}}]
           |                                       ^^^
           |
           = help: did you mean `url_file`?

        error: unknown receiver `nobody`
          --> aggregator.yaml:15:22
           |
        15 | watchdog: {receiver: nobody}
           |                      ^^^^^^
           |
           = help: expected `default`"#]].assert_eq(&parse(text, &[]).unwrap_err().to_string());
}

/// The file uses misspelt and unknown labels in matchers, `group_by`, `equal` and a template. It is
/// valid, but each such label gets a warning. `ct.user` and `ct.id` get none, because they may be
/// fields of a plugin, and `...` stands for all labels.
#[test]
fn labels_that_no_alert_has_are_warnings() {
    let text = r#"member: {id: 1}
tls: {ca_file: ca.pem, cert_file: a.pem, key_file: a.key}
route:
  receiver: chat
  routes:
    - {matchers: ["severity = critical", "proc.nmae = sh", "ct.user = ada"], group_by: [rule, hostnme]}
    - {matchers: ["env = prod"], group_by: ["..."]}
inhibit_rules:
  - {source_matchers: ["alertname = A"], target_matchers: ["tags = T1"], equal: [k8s_ns_name, user.name]}
receivers:
  - name: chat
    webhook:
      url: http://chat
      body: '{"text": {{ output_fields["proc.nmae"] }}, "host": {{ output_fields.hostname }}, "id": {{ output_fields["ct.id"] }}}'
"#;
    let config = parse(text, &[]).unwrap();
    let lines: Vec<_> = config
        .warnings
        .iter()
        .map(|warning| warning.line.as_str())
        .collect();
    expect![[r#"
        aggregator.yaml:6:19: unknown label `severity`; did you mean `priority`?
        aggregator.yaml:6:42: unknown label `proc.nmae`; did you mean `proc.name`?
        aggregator.yaml:6:95: unknown label `hostnme`; did you mean `hostname`?
        aggregator.yaml:7:19: unknown label `env`; expected one of rule, priority, source, hostname, tags or an output field such as proc.name; only alerts of other programs can have this label
        aggregator.yaml:9:24: unknown label `alertname`; did you mean `rule`?
        aggregator.yaml:9:82: unknown label `k8s_ns_name`; did you mean `k8s.ns.name`?
        aggregator.yaml:14:13: unknown output field `hostname`; did you mean `hostname` without `output_fields`?
        aggregator.yaml:14:13: unknown output field `proc.nmae`; did you mean `proc.name`?"#]]
    .assert_eq(&lines.join("\n"));

    // Besides its one-line form, a warning has a long form that shows the place in the file.
    expect![[r#"
        warning: unknown label `severity`
         --> aggregator.yaml:6:19
          |
        6 |     - {matchers: ["severity = critical", "proc.nmae = sh", "ct.user = ada"], group_by: [rule, hostnme]}
          |                   ^^^^^^^^^^^^^^^^^^^^^
          |
          = help: did you mean `priority`?"#]]
    .assert_eq(&config.warnings[0].to_string());

    // A file without such labels has no warnings.
    assert_eq!(parse(SMALLEST, &[]).unwrap().warnings, []);
}

#[test]
#[expect(
    clippy::single_range_in_vec_init,
    reason = "a list of ranges with one element"
)]
fn routes_have_conditions_and_time_intervals() {
    let text = r#"member: {id: 1}
tls: {ca_file: ca.pem, cert_file: a.pem, key_file: a.key}
lists: {shells: [sh, bash]}
time_intervals:
  - name: office
    time_intervals: [{weekdays: ["monday:friday"], times: [{start_time: "09:00", end_time: "17:30"}], location: Europe/Berlin}]
  - {name: summer, time_intervals: [{months: ["june:8", "12"], days_of_month: ["1:5", "-1"], years: ["2026"]}]}
route:
  receiver: chat
  routes:
    - condition: >
        k8s.ns.name = prod
        and proc.name in (shells)
      active_time_intervals: [office]
      mute_time_intervals: [summer]
receivers: [{name: chat, stdout: {}}]
"#;
    let config = parse(text, &[]).unwrap();
    let route = &config.shared.router.root.children[0];
    assert_eq!(
        route.condition.as_ref().unwrap().to_string(),
        "k8s.ns.name = prod and proc.name in (shells)"
    );

    // Times are minutes of the day, so 09:00 to 17:30 is 540 to 1050. Monday is weekday 1, and day
    // -1 is the last day of a month.
    let office = &route.active_time_intervals[0].periods[0];
    assert_eq!(
        (&*office.times, &*office.weekdays),
        (&[540..1050][..], &[1..=5][..])
    );
    let summer = &route.mute_time_intervals[0].periods[0];
    assert_eq!(
        (&*summer.months, &*summer.days_of_month),
        (&[6..=8, 12..=12][..], &[1..=5, -1..=-1][..])
    );

    // Each of six mistakes in the same text is reported at its place.
    let errors = text
        .replace("proc.name in", "proc.nmae in")
        .replace("monday:friday", "friday:monday")
        .replace("17:30", "8:00")
        .replace("Europe/Berlin", "Europe/Berlni")
        .replace("june:8", "june:13")
        .replace("[summer]", "[sumer]");
    expect![[r#"
        6 errors in the configuration

        error: expected `monday` or `monday:friday`, found `friday:monday`
         --> aggregator.yaml:6:34
          |
        6 |     time_intervals: [{weekdays: ["friday:monday"], times: [{start_time: "09:00", end_time: "8:00"}], location: Europe/Berlni}]
          |                                  ^^^^^^^^^^^^^^^

        error: expected a time from 00:00 to 24:00, found `8:00`
         --> aggregator.yaml:6:92
          |
        6 |     time_intervals: [{weekdays: ["friday:monday"], times: [{start_time: "09:00", end_time: "8:00"}], location: Europe/Berlni}]
          |                                                                                            ^^^^^^

        error: unknown time zone `Europe/Berlni`: expected a name such as Europe/Berlin, and the package tzdata
         --> aggregator.yaml:6:112
          |
        6 |     time_intervals: [{weekdays: ["friday:monday"], times: [{start_time: "09:00", end_time: "8:00"}], location: Europe/Berlni}]
          |                                                                                                                ^^^^^^^^^^^^^

        error: expected months such as `may:august` or `5:8`, found `june:13`
         --> aggregator.yaml:7:47
          |
        7 |   - {name: summer, time_intervals: [{months: ["june:13", "12"], days_of_month: ["1:5", "-1"], years: ["2026"]}]}
          |                                               ^^^^^^^^^

        error: unknown field proc.nmae
          --> aggregator.yaml:13:13
           |
        13 |         and proc.nmae in (shells)
           |             ^
           |
           = help: did you mean proc.name?

        error: unknown time interval `sumer`
          --> aggregator.yaml:15:29
           |
        15 |       mute_time_intervals: [sumer]
           |                             ^^^^^
           |
           = help: did you mean `summer`?"#]].assert_eq(&parse(&errors, &[]).unwrap_err().to_string());
}

#[test]
fn changed_keys_are_named() {
    let start = parse(SMALLEST, &[]).unwrap();

    // Replaces `from` by `to` in the smallest valid file. Returns two lists of changed keys,
    // separated by spaces: those of this node, and those of the sections that all members share.
    // The digest of the shared sections must change exactly if one of their keys does.
    let changed = |from: &str, to: &str| {
        let new = parse(&SMALLEST.replace(from, to), &[]).unwrap();
        let shared = start.shared.source.keys.changed(&new.shared.source.keys);
        assert_eq!(
            shared.is_empty(),
            start.shared.digest() == new.shared.digest()
        );
        (start.keys.changed(&new.keys).join(" "), shared.join(" "))
    };
    let keys = |own: &str, shared: &str| (own.to_owned(), shared.to_owned());

    // Comments and spaces change no key.
    assert_eq!(
        changed("\nroute:", "\n# A comment.\nroute:  "),
        keys("", "")
    );

    // Added and removed keys count as changed. `member` belongs to this member, and `route` and `dedup`
    // are shared.
    assert_eq!(
        changed("{receiver: default}", "{receiver: default, routes: []}"),
        keys("", "route.routes")
    );
    assert_eq!(
        changed("{id: 1}", "{name: a}\ndedup: {window: 1m}"),
        keys("member.id member.name", "dedup.window")
    );

    // A changed receiver is reported with its keys, and a new receiver only by its name.
    let replaced = "receivers[default].stdout receivers[default].webhook.url";
    assert_eq!(
        changed("stdout: {}", "webhook: {url: http://a}"),
        keys("", replaced)
    );
    assert_eq!(
        changed(
            "stdout: {}}",
            "stdout: {}}, {name: b, webhook: {url: http://b}}"
        ),
        keys("", "receivers[b]")
    );
}

#[test]
fn shared_sections_are_taken_from_the_file_with_their_comments() {
    let text = "\
# About the file.

# About the node.
member: {id: 1}
dedup: {window: 1m}   # short
tls: {ca_file: ca.pem, cert_file: a.pem, key_file: a.key}

# All alerts
# go to stdout.
route: {receiver: default}
# About the API.
api: {}
receivers:
  - {name: default, stdout: {}}
";

    // Of this file, only `dedup`, `route` and `receivers` are shared by all members.
    let config = parse(text, &[]).unwrap();
    let source = &config.shared.source;
    expect![[r#"
        dedup: {window: 1m}   # short
        # All alerts
        # go to stdout.
        route: {receiver: default}
        receivers:
          - {name: default, stdout: {}}
    "#]]
    .assert_eq(&source.text);

    // Another member that reads the extracted text gets the same configuration.
    let (read, errors, _) = read_shared("version 1", &source.text);
    assert_eq!(
        (read.unwrap().digest(), errors.lines()),
        (config.shared.digest(), Vec::new())
    );

    // If an environment variable overrides a value, the sections are written as JSON instead.
    let variables = [("TIERCEL_AGGREGATOR__DEDUP__WINDOW", "2m")];
    expect![[r#"
        dedup: {"window":"2m"}
        route: {"receiver":"default"}
        receivers: [{"name":"default","stdout":{}}]
    "#]]
    .assert_eq(&parse(text, &variables).unwrap().shared.source.text);
}

/// `read_shared` parses the sections that all members share. It takes a name for messages and the
/// text, and returns the configuration, the errors and the warnings. `notifier` returns the
/// receiver to which this node would send a notification.
#[test]
fn node_without_a_file_uses_the_other_receivers() {
    // This node lacks the file of receiver `b`. That is one error, and receiver `a` still works.
    let text = "route: {receiver: a}\nreceivers:\n  - {name: a, stdout: {}}\n  - {name: b, webhook: {url_file: /nowhere}}\n";
    let (config, errors, _) = read_shared("version 1", text);
    let config = config.unwrap();
    assert!(config.notifier("a").is_some() && config.notifier("b").is_none());

    // A receiver that is no longer configured is replaced by the receiver of the top route.
    let target = config
        .notifier("removed")
        .map(tiercel_notify::Receiver::target);
    assert_eq!(
        target.as_deref(),
        Some("standard output"),
        "that of the top route"
    );
    assert_eq!(errors.lines().len(), 1, "{errors}");

    // A misspelt section is an error too.
    let (_, errors, _) = read_shared(
        "posted",
        "route: {receiver: a}\nrout: {}\nmember: {id: 1}\nreceivers: [{name: a, stdout: {}}]",
    );
    assert!(
        errors.to_string().contains("did you mean `route`?"),
        "{errors}"
    );

    // So is a text above the size limit.
    let (_, errors, _) = read_shared("posted", &format!("{text}# {}\n", "x".repeat(300_000)));
    assert!(
        errors.to_string().contains("expected at most 131072"),
        "{errors}"
    );
}

#[test]
fn routes_inherit_how_they_group() {
    let text = SMALLEST.replace(
        "route: {receiver: default}",
        r#"
route:
  receiver: default
  group_by: [rule]
  group_wait: 30s
  routes:
    - {matchers: ["priority <= critical"], group_wait: 0s, repeat_interval: 1h}
    - {matchers: ["rule = A"], group_by: []}
    - {matchers: ["rule = B"], group_by: ["..."]}
inhibit_rules:
  - {source_matchers: ["rule = A"], target_matchers: ["priority >= notice"], equal: [hostname]}
"#,
    );
    let config = parse(&text, &[]).unwrap();

    // The defaults are 5 minutes for `group_interval` and 4 hours for `repeat_interval`.
    let hour_ms = 3_600_000;
    let group_by = |labels: &[&str], wait_ms, repeat_interval_ms| {
        let labels = labels.iter().map(|label| (*label).into()).collect();
        Some(GroupBy {
            labels,
            wait_ms,
            interval_ms: 300_000,
            repeat_interval_ms,
        })
    };
    assert_eq!(
        config.shared.router.root.group_by,
        group_by(&["rule"], 30_000, 4 * hour_ms)
    );

    // Each child inherits what it does not set. `...` turns grouping off.
    let children: Vec<_> = config
        .shared
        .router
        .root
        .children
        .iter()
        .map(|child| child.group_by.clone())
        .collect();
    assert_eq!(
        children,
        [
            group_by(&["rule"], 0, hour_ms),
            group_by(&[], 30_000, 4 * hour_ms),
            None
        ]
    );

    // The inhibit rule has its defaults too: it lasts 5 minutes, and missing labels are not equal.
    assert_eq!(
        (
            config.shared.router.inhibit_rules[0].for_ms,
            config.shared.router.inhibit_rules[0].equal_if_missing
        ),
        (300_000, false)
    );
}

#[test]
fn regular_expression_that_yaml_has_folded_is_a_warning() {
    // Each case is the YAML of a route, and the expected number of warnings. YAML turns a line
    // break into a space or keeps it, which changes a pattern: the first four cases break one after
    // `|`. The others are harmless, because their breaks are outside of the patterns, escaped with
    // a backslash, or in a value that is no pattern.
    for (route, expected) in [
        ("condition: >\n      proc.name regex \"a|\n      b\"", 1),
        ("condition: |\n      proc.name regex 'a|\n      b'", 1),
        ("matchers:\n    - >-\n      proc.name =~ a|\n      b", 1),
        ("matchers:\n    - proc.name !~ \"é|\n      é\"", 1),
        (
            "condition: >\n      proc.name regex \"a b\" and\n      proc.pname regex\n      \"c d\"",
            0,
        ),
        ("matchers:\n    - >\n      proc.name =~\n      a b\n", 0),
        ("matchers:\n    - \"proc.name =~ a|\\\n      b\"", 0),
        ("matchers:\n    - rule = a\n      b", 0),
    ] {
        let route = format!("route:\n  receiver: default\n  routes:\n  - {route}\n");
        let warnings = parse(
            &SMALLEST.replace("route: {receiver: default}\n", &route),
            &[],
        )
        .unwrap()
        .warnings;
        assert_eq!(warnings.len(), expected, "{route}");
        assert!(
            warnings
                .iter()
                .all(|it| it.to_string().contains("continues in the next line")),
            "{warnings:?}"
        );
    }
}

/// Spoils each key of the example configuration in turn. The errors must point into the file.
#[test]
fn each_key_can_be_removed_misspelt_and_of_the_wrong_type() {
    use serde_json::{Value, json};

    // Collects each key, with the JSON pointer of the object that has the key.
    fn pointers(value: &Value, pointer: &str, found: &mut Vec<(String, String)>) {
        for (key, value) in value.as_object().into_iter().flatten() {
            found.push((pointer.to_owned(), key.clone()));
            pointers(value, &format!("{pointer}/{key}"), found);
        }
        for (index, item) in value.as_array().into_iter().flatten().enumerate() {
            pointers(item, &format!("{pointer}/{index}"), found);
        }
    }

    let example =
        tiercel_config::yaml::parse(include_str!("../../../deploy/config/aggregator.yaml"))
            .unwrap()[0]
            .to_json();
    let mut keys = Vec::new();
    pointers(&example, "", &mut keys);
    assert!(keys.len() > 50, "found only {} keys", keys.len());

    let mut problems = Vec::new();
    for (parent, key) in keys {
        // Parses the example, written as JSON, with this key replaced or, with `None`, removed. The
        // value `WRONG` becomes a nested list, which is the wrong type for every key. Returns the
        // `FILE:LINE:` of that value, and the errors.
        let parse_with = |key_and_value: Option<(&str, Value)>| {
            let mut changed = example.clone();
            let entries = changed
                .pointer_mut(&parent)
                .unwrap()
                .as_object_mut()
                .unwrap();
            entries.remove(&key);
            entries.extend(key_and_value.map(|(key, value)| (key.to_owned(), value)));
            let text = serde_json::to_string_pretty(&changed)
                .unwrap()
                .replace("\"WRONG\"", "[[\"WRONG\"]]");
            let line = text
                .lines()
                .position(|line| line.contains("WRONG"))
                .unwrap_or_default()
                + 1;
            (
                format!("aggregator.yaml:{line}:"),
                parse(&text, &[])
                    .err()
                    .map(|errors| errors.lines())
                    .unwrap_or_default(),
            )
        };

        // A missing key may be fine, but each error about it must name the file.
        let (_, errors_without_key) = parse_with(None);
        problems.extend(
            errors_without_key
                .into_iter()
                .filter(|error| !error.starts_with("aggregator.yaml:")),
        );

        // A wrong type and a misspelt key must each be reported in their line.
        let misspelt = format!("{key}x");
        for name in [key.clone(), misspelt] {
            let (place, errors) = parse_with(Some((&name, json!("WRONG"))));
            if !errors.iter().any(|error| error.starts_with(&place)) {
                problems.push(format!(
                    "{parent}/{name}: expected {place}, found {errors:?}"
                ));
            }
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}
