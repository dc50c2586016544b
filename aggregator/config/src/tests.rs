//! Configuration parsing and validation tests.

use expect_test::{expect, expect_file};
use tiercel_state::GroupBy;

use crate::BackupRetention;
use crate::*;

const LOCAL_EXAMPLE: &str = include_str!("../../../deploy/config/aggregator.yaml");
const SHARED_EXAMPLE: &str = include_str!("../../../deploy/config/shared.yaml");

const MINIMAL: &str = "
member: {id: 1}
tls: {ca_file: ca.pem, cert_file: a.pem, key_file: a.key}
";

const SHARED: &str = "
route: {receiver: default}
receivers: [{name: default, stdout: {}}]
";

const CLICKHOUSE: &str = "
route: {receiver: default}
receivers: [{name: default, stdout: {}}, {name: db, clickhouse: {url: 'http://db:8123'}}]
";

fn parse_shared(text: &str) -> Result<SharedConfig, ConfigErrors> {
    SharedConfig::parse("shared.yaml", text, &any_directory())
}

fn any_directory() -> Arc<Directories> {
    let text = format!("{MINIMAL}directories: {{secrets: [/], outputs: [/], backups: [/]}}");
    parse(&text, &[]).unwrap().directories
}

fn parse(text: &str, variables: &[(&str, &str)]) -> Result<Config, ConfigErrors> {
    let variables = variables
        .iter()
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    Config::parse(Path::new("aggregator.yaml"), text, variables)
}

#[test]
fn defaults_to_single_member_on_loopback() {
    let config = parse(MINIMAL, &[]).unwrap();
    assert_eq!(
        config.member_name, None,
        "the name should come from the certificate"
    );
    assert_eq!(config.listen.ingest, "127.0.0.1:5050");
    assert_eq!(config.listen.api, "127.0.0.1:2802");
    assert!(config.cluster.members.is_empty());
    assert_eq!(
        config.cluster.heartbeat_interval,
        Duration::from_millis(250)
    );

    let config = SharedConfig::built_in();
    assert_eq!(
        (
            config.policy.dedup_window_ms,
            config.policy.summary_interval_ms
        ),
        (300_000, 60_000)
    );
    assert_eq!(
        (config.policy.rule_rate_per_minute, config.policy.rule_burst),
        (60, 60)
    );
    assert_eq!(config.agents_offline_after, Duration::from_secs(60));
    assert_eq!(config.retention, Retention::default());
}

#[test]
fn checks_heartbeat_interval_against_default_election_timeout() {
    let text = format!("{MINIMAL}cluster: {{heartbeat_interval: 1s}}\n");
    let errors = parse(&text, &[]).unwrap_err().to_string();
    assert!(
        errors.contains("`election_timeout.min` is 2s, but must be at least 3 heartbeat intervals"),
        "{errors}"
    );
}

#[test]
fn backup_needs_valid_recipients_and_a_directory_for_its_schedule() {
    for (section, expected) in [
        ("{recipients: [age1x]}", "expected an age public key"),
        ("{interval: 1h}", "missing key `directory`"),
    ] {
        let errors = parse_shared(&format!("{SHARED}backup: {section}\n")).unwrap_err();
        assert!(errors.to_string().contains(expected), "{errors}");
    }
}

#[test]
fn backup_retention_is_a_count_or_an_age() {
    let keep = |keep: &str| {
        let text = format!("{SHARED}backup: {{directory: /backups, keep: {keep}}}\n");
        parse_shared(&text).map(|config| config.backups.unwrap().keep)
    };
    assert_eq!(keep("3").unwrap(), BackupRetention::Newest(3));
    assert_eq!(
        keep("30d").unwrap(),
        BackupRetention::MaxAge(Duration::from_hours(720))
    );
    assert!(
        keep("0")
            .unwrap_err()
            .to_string()
            .contains("expected a number such as 14 or an age such as 30d")
    );
}

#[test]
fn clickhouse_backend_needs_a_receiver_for_all_alerts() {
    let filtered = CLICKHOUSE.replace("name: db,", "name: db, matchers: ['rule = Shell'],");
    for receivers in [SHARED, &filtered] {
        let history = "history: {backend: clickhouse, clickhouse: {url: 'http://db:8123'}}";
        let error = parse_shared(&format!("{receivers}{history}\n"))
            .unwrap_err()
            .to_string();
        assert!(error.contains("add a `clickhouse` receiver"), "{error}");
    }
}

#[test]
fn parses_clickhouse_backend() {
    let parse = |extra: &str| {
        parse_shared(&format!(
            "{CLICKHOUSE}history: {{backend: clickhouse{extra}}}\n"
        ))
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
    let parse = |tokens: &str| parse(&format!("{MINIMAL}api: {{tokens: [{tokens}]}}\n"), &[]);
    let config =
        parse("{name: ui, role: analyst, token_file: a}, {name: ci, token_file: b}").unwrap();
    assert_eq!(
        config
            .api
            .tokens
            .iter()
            .map(|token| token.role)
            .collect::<Vec<_>>(),
        [ClientRole::Analyst, ClientRole::Viewer]
    );
    let error = parse("{name: ci, token_file: a}, {name: ci, token_file: b}")
        .unwrap_err()
        .to_string();
    assert!(error.contains("token `ci` is listed twice"), "{error}");
}

#[test]
fn remote_oidc_issuer_requires_tls() {
    for (url, is_valid) in [
        ("https://sso.example", true),
        ("http://localhost:8080", true),
        ("http://localhost.evil.example", false),
        ("http://127.0.0.1@evil.example", false),
        ("sso.example", false),
    ] {
        let text = format!(
            "{SHARED}oidc: {{issuer_url: '{url}', client_id: a, roles: [{{role: viewer}}]}}\n"
        );
        let error = parse_shared(&text)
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
fn examples_are_valid() {
    let config = parse(LOCAL_EXAMPLE, &[]).unwrap();
    assert_eq!(
        (config.cluster.members.len(), config.warnings),
        (3, Vec::new())
    );

    let logs = tempfile::tempdir().unwrap();
    let text = SHARED_EXAMPLE.replace("/var/log/tiercel/aggregator", logs.path().to_str().unwrap());
    let config = parse_shared(&text).unwrap();
    assert_eq!(
        (config.router.root.children.len(), config.warnings),
        (2, Vec::new())
    );

    // A compromised node can forge a container ID, but not another node's hostname.
    assert!(
        config.router.inhibit_rules[0]
            .equal
            .contains(&"hostname".into())
    );
}

#[test]
fn schema_is_up_to_date() {
    /// The settings that all members of a cluster share.
    #[derive(schemars::JsonSchema)]
    #[schemars(title = "shared.yaml")]
    #[expect(dead_code, reason = "only its schema is used")]
    struct SharedFile {
        #[serde(flatten)]
        version: RawBaseVersion,
        #[serde(flatten)]
        settings: RawSharedConfig,
    }

    let [local, shared] = [
        schemars::schema_for!(RawConfig),
        schemars::schema_for!(SharedFile),
    ]
    .map(|schema| serde_json::to_string_pretty(&schema).unwrap() + "\n");
    expect_file!["../../../deploy/config/aggregator.schema.json"].assert_eq(&local);
    expect_file!["../../../deploy/config/shared.schema.json"].assert_eq(&shared);
}

#[test]
fn clients_and_chart_know_every_shared_key() {
    let schema = schemars::schema_for!(RawSharedConfig).to_value();
    let mut keys = Vec::from_iter(schema["properties"].as_object().unwrap().keys().cloned());
    keys.sort();

    assert_eq!(keys, tiercel_rest::SHARED_CONFIG_KEYS);
    let chart = include_str!("../../../deploy/helm/tiercel/templates/aggregator.yaml");
    assert!(chart.contains(&keys.join("\" \"")));
}

#[test]
fn misplaced_keys_say_where_they_belong() {
    let text = format!("{MINIMAL}external_url: https://a\napi: {{oidc: {{}}}}");
    let local = parse(&text, &[("TIERCEL_AGGREGATOR__DEDUP__WINDOW", "1m")]).unwrap_err();
    assert!(
        local
            .lines()
            .iter()
            .all(|line| line.contains("config apply"))
    );

    let text = format!("{SHARED}data_dir: /data\nhttp_input: {{tls: {{}}}}");
    let lines = [local.lines(), parse_shared(&text).unwrap_err().lines()].concat();
    let messages = Vec::from_iter(lines.iter().filter_map(|line| line.split(';').next()));
    expect![[r#"
        aggregator.yaml:4:1: `external_url` belongs in the shared configuration
        aggregator.yaml:5:7: `api.oidc` belongs in the shared configuration, as `oidc`
        environment variable TIERCEL_AGGREGATOR__DEDUP__WINDOW: `dedup` belongs in the shared configuration
        shared.yaml:4:1: `data_dir` belongs in aggregator.yaml
        shared.yaml:5:14: `http_input.tls` belongs in aggregator.yaml, as `http_input_tls`"#]]
    .assert_eq(&messages.join("\n"));
}

#[test]
fn http_input_is_open_only_on_request() {
    for (section, is_open) in [
        ("", false),
        ("http_input: {custom_tags: [a]}", false),
        ("http_input: {allow_unauthenticated: false}", false),
        ("http_input: {allow_unauthenticated: true}", true),
        (
            "http_input: {allow_unauthenticated: true, token_file: /missing}",
            false,
        ),
    ] {
        let text = format!("{SHARED}{section}");
        let (config, _) = read_shared("shared.yaml", &text, &any_directory());
        assert_eq!(
            config.unwrap().http_input.auth.allows(None),
            is_open,
            "{section}"
        );
    }
}

#[test]
fn http_input_is_closed_while_its_token_is_unusable() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("token");
    let text = format!("{SHARED}http_input: {{token_file: {}}}", file.display());

    for (token, is_usable) in [
        (None, false),
        (Some(""), false),
        (Some("short"), false),
        (Some("0123456789abcdef"), true),
    ] {
        if let Some(token) = token {
            std::fs::write(&file, token).unwrap();
        }
        let (config, errors) = read_shared("shared.yaml", &text, &any_directory());
        let auth = config.unwrap().http_input.auth;

        assert_eq!(errors.lines().is_empty(), is_usable, "{errors}");
        assert_eq!((auth.allows(token), auth.allows(None)), (is_usable, false));
    }
}

#[test]
fn forbidden_paths_disable_their_features() {
    let token = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&token, "0123456789abcdef").unwrap();
    let text = format!(
        "{SHARED}http_input: {{token_file: {}}}
backup: {{directory: /etc}}
oidc: {{issuer_url: 'https://a', client_id: a, client_secret_file: /etc/passwd, roles: []}}",
        token.path().display()
    );

    let config = read_shared("shared.yaml", &text, &Directories::default())
        .0
        .unwrap();
    assert!(matches!(config.http_input.auth, InputAuth::Closed));
    assert_eq!((config.backups, config.oidc), (None, None));
}

#[test]
fn reads_retention_without_the_secrets() {
    let text = "receivers: [{name: a, slack: {url_file: /missing}}]\nhistory: {retention_time: 9h}";
    assert_eq!(
        read_retention(text).unwrap().age_max,
        Duration::from_hours(9)
    );
}

#[test]
fn warns_about_unused_receiver() {
    let text = "
route: {receiver: top, routes: [{routes: [{receiver: nested, matchers: [rule = A]}]}]}
watchdog: {receiver: deadman}
receivers:
  - {name: top, stdout: {}}
  - {name: nested, stdout: {}}
  - {name: deadman, stdout: {}}
  - {name: archive, file: {path: /dev/null}}
  - {name: chat, stdout: {}}
";
    let config = parse_shared(text).unwrap();

    assert_eq!(config.unused_receivers, ["chat"]);
    let warning = &config.warnings[0].line;
    assert!(
        warning.contains("shared.yaml:9:") && warning.contains("`chat`"),
        "{warning}"
    );
}

/// Parses the children of a root route to `log`. Every route that names no receiver goes there too.
fn parse_routes(routes: &str) -> SharedConfig {
    let text = format!(
        "route: {{receiver: log, routes: [{routes}]}}
receivers: [{{name: log, stdout: {{}}}}, {{name: pager, stdout: {{}}}}]"
    );
    parse_shared(&text).unwrap()
}

#[test]
fn warns_about_route_that_makes_later_ones_unreachable() {
    let config = parse_routes("{continue: false}, {receiver: pager}, {receiver: log}");

    let lines = Vec::from_iter(config.warnings.iter().map(|warning| &*warning.line));
    assert!(lines[0].starts_with("shared.yaml:1:"), "{lines:?}");
    assert_eq!(
        config.routing_warnings,
        [
            "`route.routes[0]` makes the later routes to `pager`, `log` unreachable",
            "receiver `pager` gets no alerts because no route reaches it"
        ]
    );
}

#[test]
fn route_is_unreachable_only_if_earlier_routes_take_all_of_its_alerts() {
    let is_reachable = |earlier: &str, later: &str| {
        let config = parse_routes(&format!("{earlier}, {{receiver: pager, {later}}}"));
        config.unused_receivers.is_empty()
    };

    for (earlier, later) in [
        (
            "{matchers: [priority <= error]}",
            "matchers: [priority <= alert]",
        ),
        ("{matchers: [rule = A]}", "matchers: [hostname = a, rule=A]"),
        (
            "{matchers: [hostname =~ web.*]}",
            "matchers: [hostname = web-1]",
        ),
        ("{condition: proc.name = sh}", "condition: proc.name = sh"),
        (
            "{matchers: [priority < error]}, {matchers: [priority >= error]}",
            "continue: true",
        ),
    ] {
        assert!(!is_reachable(earlier, later), "{earlier} before {later}");
    }

    for (earlier, later) in [
        ("{continue: true}", "continue: true"),
        (
            "{matchers: [priority <= alert]}",
            "matchers: [priority <= error]",
        ),
        (
            "{matchers: [hostname = a, rule = A]}",
            "matchers: [rule = A]",
        ),
        (
            "{matchers: [hostname = web-1]}",
            "matchers: [hostname =~ web.*]",
        ),
        ("{matchers: [tags != a]}", "matchers: [tags = b]"),
        ("{condition: proc.name = sh}", "condition: proc.name = bash"),
    ] {
        assert!(is_reachable(earlier, later), "{earlier} before {later}");
    }
}

#[test]
fn child_that_matches_everything_leaves_its_parent_unused() {
    let config = parse_routes("{receiver: pager, continue: true}");
    assert_eq!(config.unused_receivers, ["log"]);
}

#[test]
fn environment_overrides_the_file() {
    let variables = [
        ("TIERCEL_AGGREGATOR__LISTEN__API", "0.0.0.0:9"),
        ("TIERCEL_AGGREGATOR__MEMBER__ID", "3"),
        (
            "TIERCEL_AGGREGATOR__CLUSTER__ELECTION_TIMEOUT",
            "{min: 7s, max: 9s}",
        ),
        ("TIERCEL_AGENT__MEMBER__ID", "4"),
    ];
    let config = parse(MINIMAL, &variables).unwrap();
    assert_eq!(config.listen.api, "0.0.0.0:9");
    assert_eq!(config.member_id, Some(3));
    assert_eq!(
        (
            config.cluster.election_timeout_min.as_secs(),
            config.cluster.election_timeout_max.as_secs()
        ),
        (7, 9)
    );
}

/// Every section has at least one error, and all are reported in line order. The `raft` address
/// collides with the API's default address.
#[test]
fn reports_all_errors() {
    let text = r#"member: {id: 9}
listen: {ingest: here, raft: "127.0.0.1:2802"}
tls: {ca_file: ca.pem}
cluster:
  members: [{id: 1, raft: "a:1", ingest: "a:2"}, {id: 1, raft: "b:1", ingest: "b"}]
  heartbeat_interval: 1s
  election_timeout: {min: 2s, max: 1500ms}
"#;
    expect![[r#"
        9 errors in the configuration

        error: member 9 is not in `cluster.members`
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

        error: member 1 is listed twice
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

        error: `min` must be less than `max`, or all members would start elections at the same time
         --> aggregator.yaml:7:27
          |
        7 |   election_timeout: {min: 2s, max: 1500ms}
          |                           ^^"#]]
    .assert_eq(&parse(text, &[]).unwrap_err().to_string());
}

#[test]
fn reports_all_shared_errors() {
    let text = r#"dedup: {window: soon}
rate_limit: {per_minute: 0, burst: many}
agents: {offline_after: 10s}
route:
  receiver: defautl
  routes: [{matchers: ["priority <= bad", "rule"], reciever: default}]
receivers: [{name: default, webhook: {uri: x}}]
watchdog: {receiver: nobody}
"#;
    expect![[r#"
        11 errors in the configuration

        error: expected a duration such as 250ms, 5m or 30d, found `soon`
         --> shared.yaml:1:17
          |
        1 | dedup: {window: soon}
          |                 ^^^^

        error: expected at least 1, found 0
         --> shared.yaml:2:26
          |
        2 | rate_limit: {per_minute: 0, burst: many}
          |                          ^

        error: expected an integer from 0 to 4294967295, found `many`
         --> shared.yaml:2:36
          |
        2 | rate_limit: {per_minute: 0, burst: many}
          |                                    ^^^^

        error: expected 45s to 1day, found 10s
         --> shared.yaml:3:25
          |
        3 | agents: {offline_after: 10s}
          |                         ^^^

        error: unknown receiver `defautl`
         --> shared.yaml:5:13
          |
        5 |   receiver: defautl
          |             ^^^^^^^
          |
          = help: did you mean `default`?

        error: failed to parse matcher: unknown priority 'bad', expected one of emergency alert critical error warning notice informational debug
         --> shared.yaml:6:24
          |
        6 |   routes: [{matchers: ["priority <= bad", "rule"], reciever: default}]
          |                        ^^^^^^^^^^^^^^^^^

        error: failed to parse matcher 'rule': expected a key, an operator (= != =~ !~ <= >= < >) and a value
         --> shared.yaml:6:43
          |
        6 |   routes: [{matchers: ["priority <= bad", "rule"], reciever: default}]
          |                                           ^^^^^^

        error: unknown key `reciever`
         --> shared.yaml:6:52
          |
        6 |   routes: [{matchers: ["priority <= bad", "rule"], reciever: default}]
          |                                                    ^^^^^^^^
          |
          = help: did you mean `receiver`?

        error: `url` or `url_file` is required
         --> shared.yaml:7:29
          |
        7 | receivers: [{name: default, webhook: {uri: x}}]
          |                             ^^^^^^^

        error: unknown key `uri`
         --> shared.yaml:7:39
          |
        7 | receivers: [{name: default, webhook: {uri: x}}]
          |                                       ^^^
          |
          = help: did you mean `url_file`?

        error: unknown receiver `nobody`
         --> shared.yaml:8:22
          |
        8 | watchdog: {receiver: nobody}
          |                      ^^^^^^
          |
          = help: expected `default`"#]].assert_eq(&parse_shared(text).unwrap_err().to_string());
}

/// `ct.user` and `ct.id` don't trigger warnings because they may be plugin fields.
/// `group_by: ["..."]` is also fine, because it means all labels.
#[test]
fn custom_fields_are_known_labels() {
    let text = r#"
http_input:
  custom_fields: {environment: staging}
  templated_fields: {team: "{{ rule }}"}
route:
  receiver: chat
  routes: [{matchers: ["environment = staging"], group_by: [team]}]
inhibit_rules:
  - {source_matchers: ["team = a"], target_matchers: ["team = b"], equal: [environment]}
receivers:
  - {name: chat, webhook: {url: "http://chat"}}
  - name: loki
    matchers: ["environment = staging"]
    loki: {url: "http://loki", labels: {environment: '{{ output_fields["environment"] }}'}}
"#;
    assert_eq!(parse_shared(text).unwrap().warnings, []);
}

#[test]
fn warns_about_unknown_labels() {
    let text = r#"
version: 1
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
    let config = parse_shared(text).unwrap();
    let lines: Vec<_> = config
        .warnings
        .iter()
        .map(|warning| warning.line.as_str())
        .collect();
    expect![[r#"
        shared.yaml:6:19: unknown label `severity`; did you mean `priority`?
        shared.yaml:6:42: unknown label `proc.nmae`; did you mean `proc.name`?
        shared.yaml:6:95: unknown label `hostnme`; did you mean `hostname`?
        shared.yaml:7:19: unknown label `env`; expected one of rule, priority, source, hostname, tags or an output field such as proc.name; only third-party alerts can have this label
        shared.yaml:9:24: unknown label `alertname`; did you mean `rule`?
        shared.yaml:9:82: unknown label `k8s_ns_name`; did you mean `k8s.ns.name`?
        shared.yaml:14:13: unknown output field `hostname`; did you mean `hostname` without `output_fields`?
        shared.yaml:14:13: unknown output field `proc.nmae`; did you mean `proc.name`?"#]]
    .assert_eq(&lines.join("\n"));

    // The long form of a warning includes a source snippet.
    expect![[r#"
        warning: unknown label `severity`
         --> shared.yaml:6:19
          |
        6 |     - {matchers: ["severity = critical", "proc.nmae = sh", "ct.user = ada"], group_by: [rule, hostnme]}
          |                   ^^^^^^^^^^^^^^^^^^^^^
          |
          = help: did you mean `priority`?"#]]
    .assert_eq(&config.warnings[0].to_string());

    assert_eq!(parse_shared(SHARED).unwrap().warnings, []);
}

#[test]
#[expect(
    clippy::single_range_in_vec_init,
    reason = "the list intentionally contains a single range"
)]
fn routes_have_conditions_and_time_intervals() {
    let text = r#"
version: 1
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
    let config = parse_shared(text).unwrap();
    let route = &config.router.root.children[0];
    assert_eq!(
        route.condition.as_ref().unwrap().to_string(),
        "k8s.ns.name = prod and proc.name in (shells)"
    );

    // Times are minutes since midnight, so 09:00 to 17:30 is 540 to 1050. Monday is weekday 1, and
    // day -1 is the last day of the month.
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

    // Each of these six errors is reported at its own location.
    let invalid = text
        .replace("proc.name in", "proc.nmae in")
        .replace("monday:friday", "friday:monday")
        .replace("17:30", "8:00")
        .replace("Europe/Berlin", "Europe/Berlni")
        .replace("june:8", "june:13")
        .replace("[summer]", "[sumer]");
    expect![[r#"
        6 errors in the configuration

        error: expected weekdays such as `monday` or `monday:friday`, found `friday:monday`
         --> shared.yaml:6:34
          |
        6 |     time_intervals: [{weekdays: ["friday:monday"], times: [{start_time: "09:00", end_time: "8:00"}], location: Europe/Berlni}]
          |                                  ^^^^^^^^^^^^^^^

        error: expected a time from 00:00 to 24:00, found `8:00`
         --> shared.yaml:6:92
          |
        6 |     time_intervals: [{weekdays: ["friday:monday"], times: [{start_time: "09:00", end_time: "8:00"}], location: Europe/Berlni}]
          |                                                                                            ^^^^^^

        error: unknown time zone `Europe/Berlni`; use a name such as Europe/Berlin and make sure that tzdata is installed
         --> shared.yaml:6:112
          |
        6 |     time_intervals: [{weekdays: ["friday:monday"], times: [{start_time: "09:00", end_time: "8:00"}], location: Europe/Berlni}]
          |                                                                                                                ^^^^^^^^^^^^^

        error: expected months such as `may:august` or `5:8`, found `june:13`
         --> shared.yaml:7:47
          |
        7 |   - {name: summer, time_intervals: [{months: ["june:13", "12"], days_of_month: ["1:5", "-1"], years: ["2026"]}]}
          |                                               ^^^^^^^^^

        error: unknown field proc.nmae
          --> shared.yaml:13:13
           |
        13 |         and proc.nmae in (shells)
           |             ^
           |
           = help: did you mean proc.name?

        error: unknown time interval `sumer`
          --> shared.yaml:15:29
           |
        15 |       mute_time_intervals: [sumer]
           |                             ^^^^^
           |
           = help: did you mean `summer`?"#]].assert_eq(&parse_shared(&invalid).unwrap_err().to_string());
}

#[test]
fn reports_changed_keys() {
    let (old_local, old_shared) = (parse(MINIMAL, &[]).unwrap(), parse_shared(SHARED).unwrap());

    // Returns the per-machine and shared keys affected by an edit. The shared digest must change if
    // and only if a shared key does.
    let changed = |from: &str, to: &str| {
        let local = parse(&MINIMAL.replace(from, to), &[]).unwrap();
        let shared = parse_shared(&SHARED.replace(from, to)).unwrap();

        let shared_keys = Changes::between(&old_shared, &shared).keys;
        assert_eq!(
            shared_keys.is_empty(),
            old_shared.digest() == shared.digest()
        );
        (
            old_local.key_hashes.changed(&local.key_hashes).join(" "),
            shared_keys.join(" "),
        )
    };
    let keys = |local: &str, shared: &str| (local.to_owned(), shared.to_owned());

    // Comments and whitespace are ignored.
    assert_eq!(
        changed("\nroute:", "\n# A comment.\nroute:  "),
        keys("", "")
    );

    // Added and removed keys count as changes.
    assert_eq!(
        changed("{receiver: default}", "{receiver: default, routes: []}"),
        keys("", "route.routes")
    );
    assert_eq!(
        changed("{id: 1}", "{name: a}"),
        keys("member.id member.name", "")
    );
    assert_eq!(
        changed("route:", "dedup: {window: 1m}\nroute:"),
        keys("", "dedup.window")
    );

    // A modified receiver is reported key by key, and a new receiver only by name.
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
fn stored_text_has_comments_but_no_version() {
    let text = "\
# About the file.

version: 7
dedup: {window: 1m}   # short

# All alerts
# go to stdout.
route: {receiver: default}
receivers:
  - {name: default, stdout: {}}
";

    let config = parse_shared(text).unwrap();
    assert_eq!(config.base_version, Some(7));
    let source = &config.source;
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
    let (parsed, errors) = read_shared("version 1", &source.text, &any_directory());
    assert_eq!(
        (parsed.unwrap().digest(), errors.lines()),
        (config.digest(), Vec::new())
    );

    // Other styles are converted, so that `config show` can prepend the `version` line.
    let text = "{route: {receiver: default}, receivers: [{name: default, stdout: {}}]}";
    expect![[r#"
        route: {"receiver":"default"}
        receivers: [{"name":"default","stdout":{}}]
    "#]]
    .assert_eq(&parse_shared(text).unwrap().source.text);
}

#[test]
fn shared_config_reports_errors_and_keeps_usable_receivers() {
    // The file for `b` is missing, but `a` still works.
    let text = "route: {receiver: a}\nreceivers:\n  - {name: a, stdout: {}}\n  - {name: b, webhook: {url_file: /nowhere}}\n";
    let (config, errors) = read_shared("version 1", text, &any_directory());
    let config = config.unwrap();
    assert!(config.notifier("a").is_some() && config.notifier("b").is_none());

    // A removed receiver falls back to the root route's receiver.
    let target = config
        .notifier("removed")
        .map(tiercel_notify::Receiver::target);
    assert_eq!(
        target.as_deref(),
        Some("standard output"),
        "should fall back to the root route's receiver"
    );
    assert_eq!(errors.lines().len(), 1, "{errors}");

    // A misspelled section is an error.
    let (_, errors) = read_shared(
        "posted",
        "route: {receiver: a}\nrout: {}\nreceivers: [{name: a, stdout: {}}]",
        &any_directory(),
    );
    assert!(
        errors.to_string().contains("did you mean `route`?"),
        "{errors}"
    );

    // An oversized configuration is an error.
    let (_, errors) = read_shared(
        "posted",
        &format!("{text}# {}\n", "x".repeat(300_000)),
        &any_directory(),
    );
    assert!(
        errors.to_string().contains("expected at most 131072"),
        "{errors}"
    );
}

#[test]
fn routes_inherit_grouping_settings() {
    let text = SHARED.replace(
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
    let config = parse_shared(&text).unwrap();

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
        config.router.root.group_by,
        group_by(&["rule"], 30_000, 4 * hour_ms)
    );

    // Children inherit unset values. `...` disables grouping.
    let children: Vec<_> = config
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

    // By default, inhibition lasts 5 minutes and missing labels don't count as equal.
    assert_eq!(
        (
            config.router.inhibit_rules[0].for_ms,
            config.router.inhibit_rules[0].equal_if_missing
        ),
        (300_000, false)
    );
}

#[test]
fn warns_about_line_break_in_regex() {
    // YAML either keeps a line break or folds it into a space, and either way the regex changes.
    // The first four cases have a line break inside a regex. In the rest, the line break is
    // harmless because it is outside the regex, escaped, or in a non-regex value.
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
        let warnings = parse_shared(&SHARED.replace("route: {receiver: default}\n", &route))
            .unwrap()
            .warnings;
        assert_eq!(warnings.len(), expected, "{route}");
        assert!(
            warnings
                .iter()
                .all(|warning| warning.to_string().contains("spans multiple lines")),
            "{warnings:?}"
        );
    }
}

#[test]
fn locates_missing_misspelled_and_wrongly_typed_keys() {
    let keys = check_locations("aggregator.yaml", LOCAL_EXAMPLE, |text| {
        parse(text, &[]).err()
    }) + check_locations("shared.yaml", SHARED_EXAMPLE, |text| {
        parse_shared(text).err()
    });
    assert!(keys > 50, "found only {keys} keys");
}

/// Breaks each key in an example in turn and checks the error locations. Returns the key count.
fn check_locations(
    file: &str,
    example: &str,
    find_errors: fn(&str) -> Option<ConfigErrors>,
) -> usize {
    use serde_json::{Value, json};

    // Collects every key along with its parent object's JSON pointer.
    fn collect_keys(value: &Value, pointer: &str, found: &mut Vec<(String, String)>) {
        for (key, value) in value.as_object().into_iter().flatten() {
            found.push((pointer.to_owned(), key.clone()));
            collect_keys(value, &format!("{pointer}/{key}"), found);
        }
        for (index, item) in value.as_array().into_iter().flatten().enumerate() {
            collect_keys(item, &format!("{pointer}/{index}"), found);
        }
    }

    let example = tiercel_config::yaml::parse(example).unwrap()[0].to_json();
    let mut keys = Vec::new();
    collect_keys(&example, "", &mut keys);
    let key_count = keys.len();

    let mut problems = Vec::new();
    for (parent, key) in keys {
        // Parses the example with this key replaced by `key_and_value`, or with the key removed if
        // `key_and_value` is `None`. The placeholder value `WRONG` is replaced by a nested list,
        // which no key accepts. Returns the placeholder's `FILE:LINE:` location and the errors.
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
                format!("{file}:{line}:"),
                find_errors(&text)
                    .map(|errors| errors.lines())
                    .unwrap_or_default(),
            )
        };

        // The key may be optional, but any resulting error must name the file.
        let (_, errors_without_key) = parse_with(None);
        problems.extend(
            errors_without_key
                .into_iter()
                .filter(|error| !error.starts_with(file)),
        );

        // Wrong types and misspelled keys must be reported on the offending line.
        let misspelled = format!("{key}x");
        for name in [key.clone(), misspelled] {
            let (location, errors) = parse_with(Some((&name, json!("WRONG"))));
            if !errors.iter().any(|error| error.starts_with(&location)) {
                problems.push(format!(
                    "{parent}/{name}: expected {location}, found {errors:?}"
                ));
            }
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
    key_count
}

#[test]
fn generated_configuration_errors_have_locations() {
    let generate = |g: &mut tiercel_generate::Generator| {
        let example = g.pick(&[SHARED_EXAMPLE, LOCAL_EXAMPLE, CLICKHOUSE]);
        let mut value = tiercel_config::yaml::parse(example).unwrap()[0].to_json();
        g.mutate_json(90, &mut value);
        let text = if g.chance(30) {
            example
        } else {
            &format!("{value:#}")
        };
        g.mutate_text(40, text)
    };
    tiercel_generate::run(300, generate, |text| {
        let local = Config::parse(Path::new("generated.yaml"), text, []).err();
        let shared = SharedConfig::parse("generated.yaml", text, &Directories::default()).err();

        for errors in local.into_iter().chain(shared) {
            let (rendered, lines) = (errors.to_string(), errors.lines());
            let have_locations = lines.iter().all(|line| line.starts_with("generated.yaml:"));
            assert!(!lines.is_empty() && have_locations, "{rendered}");
        }
        tiercel_config::yaml::parse(text).is_ok()
    });
}
