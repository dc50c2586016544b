use std::path::Path;

use expect_test::{Expect, expect};
use serde_json::Value;

use super::ImportSource::{self, FalcoValues, Falcosidekick};
use super::converter::Converter;
use super::{Input, yaml};

fn convert(
    source: ImportSource,
    text: &str,
    converter: &mut Converter,
) -> anyhow::Result<serde_json::Value> {
    super::convert(source, Input::Text(text.to_owned()), None, converter)
}

/// A realistic-looking API token.
const SECRET: &str = "xoxb0123456789abcdef0123";

/// Imports `text` and snapshots the configuration and the report, separated by `---`. Replaces
/// `SECRET` in `text` with a token and asserts that the token doesn't leak into the output.
#[track_caller]
fn check(source: ImportSource, text: &str, expected: Expect) {
    let mut converter = Converter::new(Path::new("/secrets"));
    let config = convert(source, &text.replace("SECRET", SECRET), &mut converter).unwrap();
    let result = yaml(&config).unwrap() + "---\n" + &converter.report();
    assert!(!result.contains(SECRET), "{result}");
    expected.assert_eq(&result);
}

#[test]
fn converts_falco_values() {
    // Things to note in the snapshot:
    // - The configured CRI socket comes first, followed by Falco's four defaults.
    // - No rules are pulled, because `rules_files` only lists the `customRules` directory.
    // - The password and the Slack URL are moved to files.
    // - The custom list name is copied even though it looks like a secret.
    // - Only the misspelled `jsonOutput` is reported. Values such as `tty` need no conversion.
    check(
        FalcoValues,
        "
tty: true
driver: {kind: modern_ebpf, loader: {enabled: false}}
resources: {limits: {memory: 2Gi}}
customRules: {custom.yaml: '- list: tokens2345678901234567890'}
collectors: {containerEngine: {engines: {cri: {sockets: [/run/k3s.sock]}}, hooks: [start]}}
networkPolicy: {enabled: false}
falco: {grpc: {enabled: true, unixSocketPath: ''}, stdout_output: {enabled: false}, json_output: true, jsonOutput: true, priority: notice, rules_files: [/etc/falco/rules.d]}
falcosidekick: {enabled: true, replicaCount: 1, webui: {user: 'admin:admin'}, config: {slack: {webhookurl: https://hooks.slack.com/services/SECRET}}}
falcoctl: {artifact: {install: {enabled: false}}}
",
        expect![[r#"
            falcoName: falco
            agent:
              resources:
                limits:
                  memory: 2Gi
              config:
                outputs:
                  grpc:
                    enabled: true
                    listen: "[::]:5060"
                  stdout:
                    format: json
                    enabled: false
                rules:
                  minimum_priority: notice
                  files:
                    - /etc/tiercel/rules.d
                  pull:
                    artifacts: []
                    files: []
                containers:
                  sockets:
                    cri:
                      - /run/k3s.sock
                      - /run/containerd/containerd.sock
                      - /run/k3s/containerd/containerd.sock
                      - /run/crio/crio.sock
                      - /run/host-containerd/containerd.sock
            sidekickService:
              enabled: true
            rules: both
            aggregator:
              config:
                api:
                  admin_name: admin
                  admin_password_file: /secrets/falcosidekick-webui-user
                route:
                  receiver: slack
                receivers:
                  - name: slack
                    slack:
                      url_file: /secrets/slack-webhookurl
              secretName: tiercel-receivers
            customRules:
              custom.yaml: "- list: tokens2345678901234567890"
            networkPolicy:
              enabled: false
            ---
            Create these files, readable only by the aggregator:
              /secrets/falcosidekick-webui-user: value of falcosidekick.webui.user
              /secrets/slack-webhookurl: value of slack.webhookurl
            Not imported:
              falco.jsonOutput: unknown value; did you mean json_output?
        "#]],
    );
}

#[test]
fn reports_ignored_falco_values() {
    // The output has an `agent` section even though the input has no agent settings: enabling
    // falcosidekick turns on JSON output, and `pull` gets the Falco chart's defaults.
    check(
        FalcoValues,
        "
rbac: {create: false}
falco: {grpc: {enabeld: true}}
falcosidekick:
  enabled: true
  webui: {ingress: {hosts: [{host: a.example.org}, {host: b.example.org}], tls: [{secretName: tls}]}}
",
        expect![[r#"
            falcoName: falco
            sidekickService:
              enabled: true
            ingress:
              host: a.example.org
              tls:
                - secretName: tls
            agent:
              config:
                outputs:
                  stdout:
                    format: json
                rules:
                  files: []
                  pull:
                    on_startup: true
                    interval: 168h
                    artifacts:
                      - falco-rules:5
                    files:
                      - falco_rules.yaml
            rules: both
            ---
            Not imported:
              falcosidekick.webui.ingress.hosts: the web UI is only served at / on the first host
              rbac.create: the chart creates its own service accounts and roles
              falco.grpc.enabeld: unknown value; did you mean enabled?
        "#]],
    );
}

#[test]
fn falcosidekick_defaults_are_not_reported() {
    let table = super::parse(include_str!("falcosidekick.yaml")).unwrap();
    let outputs = table["outputs"]
        .as_object()
        .unwrap()
        .keys()
        .filter(|name| !name.contains('.'));
    let text: String = outputs
        .map(|name| format!("{name}: {{minimumpriority: debug}}\n"))
        .collect();
    let mut converter = Converter::new(Path::new("/secrets"));
    super::convert(
        Falcosidekick,
        Input::Text(text + "mutualtlsfilespath: /etc/certs"),
        None,
        &mut converter,
    )
    .unwrap();
    assert_eq!(converter.notes().collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn reports_full_path_of_unknown_value() {
    // Each input has either a misspelled key or a scalar where a section is expected.
    for (source, text, expected) in [
        (
            FalcoValues,
            "falco: {grpc: true}",
            "falco.grpc: unknown value",
        ),
        (
            Falcosidekick,
            "tlsserver: {dploy: true}",
            "tlsserver.dploy: no equivalent",
        ),
        (Falcosidekick, "tlsserver: true", "tlsserver: no equivalent"),
    ] {
        let mut converter = Converter::new(Path::new("/secrets"));
        convert(source, text, &mut converter).unwrap();
        assert!(
            converter.report().contains(&format!("  {expected}")),
            "{text}: {}",
            converter.report()
        );
    }
}

#[test]
fn minimum_priority_becomes_route() {
    // Loki and the webhook are archives and have no route, so Loki's matcher goes on the receiver.
    // `discard` catches alerts below Slack's minimum priority. Teams is disabled because it has no
    // URL.
    check(
        Falcosidekick,
        "
slack: {webhookurl: https://hooks.slack.com/services/SECRET, minimumpriority: critical, footer: x, color: red}
teams: {webhookurl: '', outputformat: facts}
loki: {hostport: http://loki:3100, minimumpriority: error, checkcert: false}
webhook: {address: 'http://soar:8080/falco', customHeaders: {X-Team: security, X-Api-Key: abc}}
",
        expect![[r#"
            route:
              receiver: discard
              routes:
                - receiver: slack
                  matchers:
                    - priority <= critical
                  continue: true
            receivers:
              - name: slack
                slack:
                  url_file: /secrets/slack-webhookurl
              - name: loki
                loki:
                  url: http://loki:3100
                matchers:
                  - priority <= error
              - name: webhook
                webhook:
                  url: http://soar:8080/falco
                  headers:
                    X-Team: security
                mode: archive
              - name: discard
                mode: notify
                file:
                  path: /dev/null
            http_input:
              allow_unauthenticated: true
            ---
            Create these files, readable only by the aggregator:
              /secrets/slack-webhookurl: value of slack.webhookurl
            Not imported:
              slack.footer: messages link to the web UI instead if `external_url` is set
              loki.checkcert: certificates are always verified; set `ca_file` to the CA or server certificate
              webhook.customheaders.X-Api-Key: may contain a secret; add it to `headers` manually
              teams: disabled in falcosidekick
              slack.color: no equivalent
        "#]],
    );
}

#[test]
fn accepts_env_variables_and_helm_values() {
    // Environment variables. CloudWatch is an archive and needs no route. Elasticsearch is disabled
    // because it has no address.
    check(
        Falcosidekick,
        "
# outputs
export TELEGRAM_TOKEN='SECRET'
TELEGRAM_CHATID=-100123
TELEGRAM_MINIMUMPRIORITY=info
AWS_REGION=eu-central-1
AWS_CLOUDWATCHLOGS_LOGGROUP=/falco
ELASTICSEARCH_BATCHING_ENABLED=true
CUSTOMFIELDS=cluster:prod,region:eu,owner:%OWNER
TEMPLATEDFIELDS=team:{{ or .team \"none\" }},page:{{ if .a }}b{{ end }}
LISTENPORT=2805
HOME=/root
",
        expect![[r#"
            http_input:
              custom_fields:
                cluster: prod
                region: eu
              templated_fields:
                team: "{{ (output_fields[\"team\"] or \"none\") }}"
                page: "{% if output_fields[\"a\"] %}b{% endif %}"
              allow_unauthenticated: true
            listen:
              http_input: 0.0.0.0:2805
            route:
              receiver: discard
              routes:
                - receiver: telegram
                  matchers:
                    - priority <= informational
                  continue: true
            receivers:
              - name: telegram
                telegram:
                  token_file: /secrets/telegram-token
                  chat_id: "-100123"
              - name: aws-cloudwatchlogs
                cloudwatch_logs:
                  log_group: /falco
                  region: eu-central-1
              - name: discard
                mode: notify
                file:
                  path: /dev/null
            ---
            Create these files, readable only by the aggregator:
              /secrets/telegram-token: value of telegram.token
            Not imported:
              HOME: unknown variable
              customfields.owner: refers to an environment variable; add its value to `http_input.custom_fields`
              elasticsearch: disabled in falcosidekick
        "#]],
    );

    // Helm values. Only `falcosidekick.config` is converted. Each Alertmanager address becomes a
    // receiver that uses the certificates in `mutualtlsfilespath`.
    check(
        Falcosidekick,
        "
replicaCount: 2
falcosidekick:
  enabled: true
  webui: {replicaCount: 1}
  config:
    customtags: a,b
    mutualtlsfilespath: /certs
    alertmanager: {hostport: 'http://am-1:9093,http://am-2:9093/', endpoint: /alerts, mutualtls: true, minimumpriority: notice}
    tlsserver: {deploy: false, certfile: /etc/certs/server/server.crt}
",
        expect![[r#"
            http_input:
              custom_tags:
                - a
                - b
              allow_unauthenticated: true
            route:
              receiver: discard
              routes:
                - receiver: alertmanager
                  matchers:
                    - priority <= notice
                  continue: true
                - receiver: alertmanager-2
                  matchers:
                    - priority <= notice
                  continue: true
            receivers:
              - name: alertmanager
                alertmanager:
                  annotations:
                    summary: "{{ rule }}"
                  url: http://am-1:9093/alerts
                  cert_file: /certs/client.crt
                  key_file: /certs/client.key
                  ca_file: /certs/ca.crt
              - name: alertmanager-2
                alertmanager:
                  annotations:
                    summary: "{{ rule }}"
                  url: http://am-2:9093/alerts
                  cert_file: /certs/client.crt
                  key_file: /certs/client.key
                  ca_file: /certs/ca.crt
              - name: discard
                mode: notify
                file:
                  path: /dev/null
            ---
            Not imported:
              replicaCount, falcosidekick.enabled, falcosidekick.webui: only applies to the Helm chart
              tlsserver: disabled in falcosidekick
              alertmanager: the only fields sent as labels are k8s_ns_name, k8s_pod_name, container_name and custom fields; if your routes use others, add them to `labels`
        "#]],
    );
}

#[test]
fn protocol_settings_are_converted_or_reported() {
    let text =
        "{kafka: {hostport: 'a:1', clientid: b}, kafkarest: {address: 'http://c', version: 1}}";
    let mut converter = Converter::new(Path::new("/secrets"));
    convert(Falcosidekick, text, &mut converter).unwrap();

    let report = converter.report();
    assert!(
        report.contains("kafka.clientid") && report.contains("kafkarest.version"),
        "{report}"
    );
}

#[test]
fn rejects_malformed_input() {
    for text in [
        "",
        "- a",
        "a: [",
        "a: b\n---\na: c",
        "SLACK_WEBHOOKURL=x\nfoo bar",
        "TZ=UTC",
    ] {
        convert(
            Falcosidekick,
            text,
            &mut Converter::new(Path::new("/secrets")),
        )
        .unwrap_err();
    }
}

#[test]
fn rejects_file_without_known_settings() {
    for text in [
        "rules: []",
        "kind: Deployment",
        "services: {web: {image: falcosecurity/falcosidekick-ui}}",
    ] {
        convert(
            Falcosidekick,
            text,
            &mut Converter::new(Path::new("/secrets")),
        )
        .unwrap_err();
    }
}

#[test]
fn talon_is_an_archive() {
    let text = "talon: {address: 'http://talon:2803'}";
    let config = convert(
        Falcosidekick,
        text,
        &mut Converter::new(Path::new("/secrets")),
    )
    .unwrap();
    assert_eq!(config["receivers"][0]["mode"], "archive");
}

#[test]
fn broker_url_parts_are_converted_or_reported() {
    check(
        Falcosidekick,
        "
rabbitmq: {url: 'amqp://rabbit:5672/security%2Feu?heartbeat=5', queue: falco}
mqtt: {broker: 'ws://broker:8083/mqtt', topic: falco}
",
        expect![[r#"
            route:
              receiver: discard
              routes: []
            receivers:
              - name: rabbitmq
                rabbitmq:
                  vhost: security/eu
                  address: rabbit:5672
                  routing_key: falco
              - name: mqtt
                mqtt:
                  address: broker:8083
                  topic: falco
              - name: discard
                mode: notify
                file:
                  path: /dev/null
            http_input:
              allow_unauthenticated: true
            ---
            Not imported:
              rabbitmq.url: URL query parameters are ignored
              mqtt.broker: the URL path is ignored
              mqtt.broker: WebSocket is not supported; use the broker's native port
        "#]],
    );
}

#[test]
fn settings_are_preserved_or_reported() {
    // Every setting must be converted or reported unless it already matches Tiercel's behavior. The
    // importer itself adds Alertmanager's `summary` and syslog's `app_name`.
    check(
        Falcosidekick,
        "
aws: {useirsa: true, rolearn: 'arn:aws:iam::111122223333:role/archive', region: eu-west-1, s3: {bucket: alerts}}
alertmanager: {hostport: 'http://am:9093', expiresafter: 0}
elasticsearch: {hostport: 'http://es:9200', createindextemplate: false, minimumpriority: info}
syslog: {host: siem, port: 514, protocol: tcp}
",
        expect![[r#"
            route:
              receiver: alertmanager
            receivers:
              - name: alertmanager
                alertmanager:
                  annotations:
                    summary: "{{ rule }}"
                  url: http://am:9093
              - name: elasticsearch
                elasticsearch:
                  url: http://es:9200
                  create_index_template: false
                matchers:
                  - priority <= informational
              - name: syslog
                syslog:
                  app_name: Falco
                  address: siem:514
                  framing: line_break
              - name: aws-s3
                s3:
                  bucket: alerts
                  region: eu-west-1
            http_input:
              allow_unauthenticated: true
            ---
            Not imported:
              alertmanager.expiresafter: alerts resolve an hour after their last notification; see `resolve_timeout`
              alertmanager: the only fields sent as labels are k8s_ns_name, k8s_pod_name, container_name and custom fields; if your routes use others, add them to `labels`
              syslog: messages use an RFC 5424 header with the alert's hostname, and the local0 facility instead of kern
              aws.useirsa: annotate the aggregator service account with eks.amazonaws.com/role-arn and add the account to the role's trust policy
              aws.s3: alerts are batched into compressed JSON Lines objects named PREFIX/YYYY/MM/DD/HH/ID.json.gz
        "#]],
    );
}

/// Returns the location of every scalar in `value`, both as it appears in reports
/// (`slack.channel`) and as a JSON pointer. `name` and `pointer` give the location of `value`
/// itself.
fn leaves(value: &Value, name: &str, pointer: &str) -> Vec<(String, String)> {
    let mut found = Vec::new();
    match value {
        Value::Object(entries) => {
            for (key, child) in entries {
                let name = format!("{name}.{key}");
                let pointer = format!("{pointer}/{key}");
                found.extend(leaves(child, name.trim_start_matches('.'), &pointer));
            }
        }
        Value::Array(items) => {
            for (index, item) in items.iter().enumerate() {
                // Reports identify list items by `name`, if present.
                let label = item["name"]
                    .as_str()
                    .map_or(index.to_string(), str::to_owned);
                let name = format!("{name}[{label}]");
                let pointer = format!("{pointer}/{index}");
                found.extend(leaves(item, name.trim_start_matches('.'), &pointer));
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {
            found.push((name.to_owned(), pointer.to_owned()));
        }
    }
    found
}

/// Mutates each value in a large example file, and checks that either the output changes or the
/// report mentions the setting.
#[test]
fn no_setting_is_silently_ignored() {
    // A hint is a general note about a whole receiver, so it doesn't count as reporting a setting.
    let hints: Vec<_> = include_str!("falcosidekick.yaml")
        .lines()
        .filter_map(|line| line.split_once("hint: "))
        .collect();

    let mut silently_ignored = Vec::new();
    let text = include_str!("../../../tests/operations/import/falcosidekick.yaml");
    let import = |file: &Value| {
        let mut converter = Converter::new(Path::new("/secrets"));
        let config = convert(Falcosidekick, &file.to_string(), &mut converter).unwrap();
        (
            (config, converter.secret_contents()),
            converter.report().to_lowercase(),
        )
    };
    let file = super::parse(text).unwrap();

    let all_leaves = leaves(&file, "", "");
    assert!(
        all_leaves.len() > 150,
        "found only {} leaves",
        all_leaves.len()
    );

    for (name, pointer) in all_leaves {
        let mut mutated = file.clone();
        // For speed, import only this leaf's section. Also keep Rocket.Chat, the output
        // that uses the client certificate settings.
        let is_needed =
            |key: &String| key == "rocketchat" || pointer.split('/').nth(1) == Some(key);
        mutated
            .as_object_mut()
            .unwrap()
            .retain(|key, _| is_needed(key));
        let (result_before, report_before) = import(&mutated);

        let leaf = mutated.pointer_mut(&pointer).unwrap();
        *leaf = match &*leaf {
            Value::Bool(value) => (!value).into(),
            Value::Number(number) => (number.as_i64().unwrap() + 1).into(),
            // Mutate the end of the string, because some URL schemes are equivalent.
            Value::String(text) => {
                let index = text
                    .rfind(|c: char| c.is_ascii_alphanumeric())
                    .unwrap_or_default();
                let (before, after) = text.split_at_checked(index).unwrap();
                format!("{before}z{after}").into()
            }
            Value::Null | Value::Array(_) | Value::Object(_) => panic!("{name} has no value"),
        };

        // Values that match Tiercel's behavior aren't reported, so the setting may appear in
        // only one of the two reports.
        let (result, report) = import(&mutated);
        let report = report + &report_before;
        let notes = report.lines().filter(|line| {
            !hints
                .iter()
                .any(|(_, hint)| line.ends_with(&hint.trim_matches('"').to_lowercase()))
        });

        // Notes have the form `NAME, NAME: REASON`, and may name the leaf or an enclosing
        // section.
        let mut reported_names = notes
            .filter_map(|note| note.trim().split_once(": "))
            .flat_map(|(names, _)| names.split(", "));
        let name = name.to_lowercase();
        let is_reported = reported_names.any(|reported| {
            name.strip_prefix(reported)
                .is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
        });
        if result == result_before && !is_reported {
            silently_ignored.push(name);
        }
    }
    assert_eq!(silently_ignored, Vec::<String>::new());
}

#[test]
fn preserves_falcosidekick_labels_and_formats() {
    // Downstream systems must see the same labels and formats as before. The cluster, broker and
    // bucket names are kept even though they look like secrets. Loki, S3, Lambda and Kafka are
    // archives and get no routes. The importer itself adds Alertmanager's `summary`, SNS's `format`
    // and Lambda's `batch_size`.
    check(
        Falcosidekick,
        "
customfields: {cluster: prod0123456789abcdef0123}
loki: {hostport: 'http://loki:3100', extralabels: 'proc.name,proc.aname[2]'}
alertmanager: {hostport: 'http://am:9093', extralabels: 'cluster:other'}
slack: {webhookurl: 'http://slack', messageformat: 'Alert: *{{ .Rule }}*'}
mattermost: {webhookurl: 'http://mattermost', messageformat: '{{ printf \"%s\" .Rule }}'}
kafka: {hostport: 'a1b2c3d4e5f6a1b2c3d4e5f6-1.elb.amazonaws.com:9092'}
aws:
  lambda: {functionname: respond}
  sns: {topicarn: 'arn:aws:sns:eu-west-1:111122223333:alerts'}
  s3: {bucket: alerts20260101123456789000000001}
",
        expect![[r#"
            http_input:
              custom_fields:
                cluster: prod0123456789abcdef0123
              allow_unauthenticated: true
            route:
              receiver: slack
              routes:
                - receiver: slack
                  continue: true
                - receiver: mattermost
                  continue: true
                - receiver: alertmanager
                  continue: true
                - receiver: aws-sns
                  continue: true
            receivers:
              - name: slack
                slack:
                  url_file: /secrets/slack-webhookurl
                  title: "Alert: *{{ rule }}*"
              - name: mattermost
                mattermost:
                  url_file: /secrets/mattermost-webhookurl
              - name: alertmanager
                alertmanager:
                  annotations:
                    summary: "{{ rule }}"
                  url: http://am:9093
                  labels:
                    cluster: other
              - name: loki
                loki:
                  url: http://loki:3100
                  labels:
                    proc_name: "{{ output_fields[\"proc.name\"] }}"
                    proc_aname2: "{{ output_fields[\"proc.aname[2]\"] }}"
                    cluster: "{{ output_fields[\"cluster\"] }}"
              - name: aws-s3
                s3:
                  bucket: alerts20260101123456789000000001
              - name: aws-sns
                sns:
                  format: text
                  topic_arn: arn:aws:sns:eu-west-1:111122223333:alerts
              - name: aws-lambda
                lambda:
                  batch_size: 1
                  function_name: respond
              - name: kafka
                kafka:
                  brokers:
                    - a1b2c3d4e5f6a1b2c3d4e5f6-1.elb.amazonaws.com:9092
            ---
            Create these files, readable only by the aggregator:
              /secrets/slack-webhookurl: value of slack.webhookurl
              /secrets/mattermost-webhookurl: value of mattermost.webhookurl
            Not imported:
              mattermost.messageformat: cannot convert `printf`; rewrite the template in Jinja and set `title`
              alertmanager: the only fields sent as labels are k8s_ns_name, k8s_pod_name, container_name and custom fields; if your routes use others, add them to `labels`
              aws.s3: alerts are batched into compressed JSON Lines objects named PREFIX/YYYY/MM/DD/HH/ID.json.gz
              aws.sns: the topic receives deduplicated, grouped notifications; to feed an integration, set `mode: archive` and remove the receiver's route
        "#]],
    );
}

#[test]
fn accepts_multiline_variable() {
    let variables = [
        ("GCP_STORAGE_BUCKET", "b"),
        ("GCP_CREDENTIALS", "{\n  \"a\": 1\n}\n"),
    ];
    let input = Input::Variables(
        variables
            .map(|(name, value)| (name.into(), value.into()))
            .into(),
    );
    let mut converter = Converter::new(Path::new("/secrets"));
    super::convert(Falcosidekick, input, None, &mut converter).unwrap();
    assert_eq!(converter.secret_contents(), ["{\n  \"a\": 1\n}"]);
}

#[test]
fn skips_invalid_labels_and_prefers_output_setting_to_shared_one() {
    let file = "
customfields: {source: prod, 1st: a}
alertmanager: {hostport: 'http://am', extralabels: 'a:{{b,c-d:e'}
aws: {region: eu-west-1, externalid: a, securitylake: {bucket: b, region: us-east-1, prefix: c, accountid: 1}}";
    let mut converter = Converter::new(Path::new("/secrets"));
    let receivers = convert(Falcosidekick, file, &mut converter).unwrap()["receivers"].take();
    assert_eq!(
        receivers[0]["alertmanager"]["labels"].to_string(),
        r#"{"a":"{{ '{{' }}b"}"#
    );
    let lake = r#"{"bucket":"b","region":"us-east-1","prefix":"c","account_id":"1"}"#;
    assert_eq!(receivers[1]["security_lake"].to_string(), lake);
    assert!(
        ["aws.externalid", "extralabels.c-d"]
            .iter()
            .all(|key| converter.report().contains(key))
    );
}

#[test]
fn reports_sidekick_config_that_is_not_a_mapping() {
    let values = "falcosidekick: {enabled: true, config: text}";
    let mut converter = Converter::new(Path::new("/secrets"));

    convert(FalcoValues, values, &mut converter).unwrap();

    assert!(converter.report().contains("expected a mapping"));
}
