//! Converts received alerts to their stored form: each alert is parsed, routed and fingerprinted
//! once.

use metrics::{Counter, counter};
use tiercel_aggregator_config::{CurrentConfig, SharedConfig};
use tiercel_alert::{
    Alert, CLUSTER_FIELD, FieldValue, OMITTED_CONTENT, Text, split_cluster, with_cluster,
};
use tiercel_panic::{contain, plant};
use tiercel_proto::convert::ConvertError;
use tiercel_proto::envelope::{Generation, Lane, Sequence, SpoolId};
use tiercel_proto::error::{ErrorCode, WireError};
use tiercel_proto::response::Record;
use tiercel_proto::v1;
use tiercel_proto::v1::field_value::Kind;
use tiercel_raft::wall_clock;
use tiercel_state::{Batch, Item, Numbering, Sender, SenderKind, StoredAlert, is_reserved};
use tiercel_tls::is_same_host;

use super::metrics::unknown_messages;

/// The maximum length of the message that explains why a batch item is invalid. The message may
/// quote data from the agent.
const REASON_BYTES_MAX: usize = 256;

/// The reasons that an agent can give for skipping a range of alerts. The set is fixed because
/// reasons become keys in replicated counters.
const SKIP_REASONS: [&str; 5] = [
    "over_quota",
    "disk_failed",
    "corrupt",
    "acked_by_previous_cluster",
    "acked_under_previous_id",
];
/// The replacement for unknown skip reasons.
const OTHER_REASON: &str = "other";

/// The maximum number of items per batch.
pub(super) const ITEMS_MAX: usize = 20_000;

/// The maximum number of alerts in a valid skipped range.
const SKIPPED_ALERTS_MAX: u64 = 1 << 40;

/// The highest sequence number that a batch can start with. Prevents overflow even if every item is
/// a maximum-size skipped range.
const SEQUENCE_MAX: u64 = 1 << 62;

/// The output field that preserves an agent's reported hostname if it differs from the agent's
/// name.
const REPORTED_HOSTNAME_FIELD: &str = "tiercel.reported_hostname";

/// Falco's field for the cluster of an audit event.
const AUDIT_CLUSTER_FIELD: &str = "ka.cluster.name";

/// Converts received messages to batches for the log.
#[derive(Debug, Clone)]
pub struct Parser {
    config: CurrentConfig,
    replaced_hostnames: Counter,
    unknown_messages: Counter,
}

impl Parser {
    /// Creates a parser that routes alerts using the current configuration.
    pub fn new(config: impl Into<CurrentConfig>) -> Self {
        Self {
            config: config.into(),
            replaced_hostnames: counter!(
                description: "Alerts received by this member whose hostname was replaced with the agent's \
                     name.",
                "tiercel_aggregator_ingest_replaced_hostnames_total",
            ),
            unknown_messages: unknown_messages(),
        }
    }

    pub fn config(&self) -> &CurrentConfig {
        &self.config
    }

    /// Converts a batch from `agent`, which is the name in the sender's certificate. An invalid
    /// item still consumes a sequence number, so that it doesn't block the alerts after it. Rejects
    /// the batch if its spool ID, lane, first sequence number or item count is invalid.
    pub fn parse_batch(&self, agent: &Text, message: v1::Batch) -> Result<Batch, WireError> {
        let spool = SpoolId::from_slice(&message.spool_id)
            .map_err(|error| invalid_batch(error.to_string()))?;
        if is_reserved(spool) {
            return Err(invalid_batch(format!(
                "spool ID {spool} is reserved for alerts without a spool"
            )));
        }
        let lane = Lane::from_number(message.lane)
            .ok_or_else(|| invalid_batch(format!("invalid lane {}", message.lane)))?;
        if !(Sequence::FIRST.0..=SEQUENCE_MAX).contains(&message.first_sequence) {
            return Err(invalid_batch(format!(
                "invalid sequence number {}",
                message.first_sequence
            )));
        }
        if message.items.is_empty() || message.items.len() > ITEMS_MAX {
            return Err(invalid_batch(format!(
                "batch has {} items, expected 1 to {ITEMS_MAX}",
                message.items.len()
            )));
        }

        let numbering = Numbering::Spool {
            node: agent.clone(),
            spool,
            generation: Generation(message.generation),
            lane,
            first: Sequence(message.first_sequence),
            previous_time_nanos: message.previous_time_unix_nanos,
        };
        let sender = Sender {
            kind: SenderKind::Agent,
            name: agent.clone(),
        };
        let config = self.config.get();
        let items = message
            .items
            .into_iter()
            .map(|item| self.parse_item(item, &sender, &config))
            .collect();
        Ok(Batch { numbering, items })
    }

    /// Converts an alert to its stored form.
    pub fn parse_alert(&self, alert: &Alert, sender: Sender) -> Result<StoredAlert, ConvertError> {
        self.to_stored(alert.into(), sender, &self.config.get())
    }

    fn parse_item(&self, item: v1::Item, sender: &Sender, config: &SharedConfig) -> Item {
        match item.kind {
            Some(v1::item::Kind::Alert(mut message)) => {
                // Records of response actions, such as killing a process, enter the cluster only
                // here. If a record is invalid, its alert is triaged like any other so that the
                // action doesn't go unnoticed.
                let response = message
                    .response
                    .take()
                    .and_then(|record| {
                        Record::try_from(*record)
                            .inspect_err(|_| self.unknown_messages.increment(1))
                            .ok()
                    })
                    .map(Box::new);

                match self.to_stored(message, sender.clone(), config) {
                    // Enough tags can make truncation remove every field.
                    Ok(alert) if &*alert.origin.cluster != split_cluster(&sender.name).1 => {
                        invalid_item("alert is too large to keep its cluster name")
                    }
                    Ok(alert) => Item::Alert(StoredAlert { response, ..alert }),
                    Err(error) => invalid_item(&error.to_string()),
                }
            }
            Some(v1::item::Kind::SkippedRange(skip))
                if (1..=SKIPPED_ALERTS_MAX).contains(&skip.count) =>
            {
                Item::Skip {
                    count: skip.count,
                    reason: skip_reason(&skip.reason).into(),
                }
            }
            Some(v1::item::Kind::SkippedRange(skip)) => {
                invalid_item(&format!("invalid number of skipped alerts: {}", skip.count))
            }
            None => {
                self.unknown_messages.increment(1);
                invalid_item("item is neither an alert nor a skipped range")
            }
        }
    }

    /// If the alert causes a panic, stores it without the details of its event.
    fn to_stored(
        &self,
        message: v1::Alert,
        sender: Sender,
        config: &SharedConfig,
    ) -> Result<StoredAlert, ConvertError> {
        let minimal = v1::Alert {
            time_unix_nanos: message.time_unix_nanos,
            rule: message.rule.clone(),
            priority: message.priority,
            ..v1::Alert::default()
        };
        let route = |message| {
            let item = format_args!("alert from {}", sender.name);
            contain(item, || self.route(message, sender.clone(), config))
        };

        route(message).unwrap_or_else(|_| {
            let output = OMITTED_CONTENT.to_owned();
            route(v1::Alert { output, ..minimal }).unwrap_or(Err(ConvertError::Internal))
        })
    }

    fn route(
        &self,
        mut message: v1::Alert,
        sender: Sender,
        config: &SharedConfig,
    ) -> Result<StoredAlert, ConvertError> {
        plant("ingest", &message);

        if sender.kind == SenderKind::Agent {
            if config.honor_hostnames.contains(&sender.name) {
                let (node, _) = split_cluster(&message.hostname);
                message.hostname = with_cluster(node, split_cluster(&sender.name).1);
            } else {
                self.enforce_hostname(&mut message, &sender.name);
            }
        }
        assign_cluster(&mut message, &sender);

        let custom_data = &config.http_input.custom_data;
        if !custom_data.is_empty() {
            message.truncate();
            let mut alert = Alert::try_from(message)?;
            custom_data.add_to(&mut alert);
            message = (&alert).into();
            // Custom fields can read the cluster, but must not change an agent's.
            assign_cluster(&mut message, &sender);
        }

        config.router.route(message, sender, wall_clock())
    }

    /// Replaces the hostname with the name in the agent's certificate, so that an agent can't
    /// report alerts for other nodes. The original hostname is preserved in a field.
    ///
    /// The domain must match too: `web-1.evil` must not be able to impersonate `web-1`.
    fn enforce_hostname(&self, message: &mut v1::Alert, agent: &Text) {
        if message.hostname == **agent {
            return;
        }
        let reported = std::mem::replace(&mut message.hostname, agent.to_string());
        if !reported.is_empty() {
            let is_other_host = !is_same_host(&reported, agent);
            self.replaced_hostnames.increment(is_other_host.into());
            let value = Some(v1::FieldValue::from(&FieldValue::Text(reported.into())));
            let field = v1::Field {
                name: REPORTED_HOSTNAME_FIELD.to_owned(),
                value,
            };
            // The first of any duplicate fields wins, so the agent can't forge this one.
            message.fields.insert(0, field);
        }
    }
}

/// Takes an agent's cluster from its certificate, whatever the alert claims. An internal alert gets
/// the cluster of the agent that it's about. The HTTP input can't verify anything in an alert, so
/// its senders name their own cluster.
fn assign_cluster(message: &mut v1::Alert, sender: &Sender) {
    let fields = &mut message.fields;
    match sender.kind {
        SenderKind::Agent => {
            let (_, cluster) = split_cluster(&sender.name);
            let is_audit = message.source == "k8s_audit";
            set_field(
                fields,
                AUDIT_CLUSTER_FIELD,
                if is_audit { cluster } else { "" },
            );
            set_field(fields, CLUSTER_FIELD, cluster);
        }
        SenderKind::Cluster => set_field(fields, CLUSTER_FIELD, split_cluster(&message.hostname).1),
        SenderKind::HttpInput => {
            if field_text(fields, CLUSTER_FIELD).is_none()
                && let Some(cluster) = field_text(fields, AUDIT_CLUSTER_FIELD).map(str::to_owned)
            {
                set_field(fields, CLUSTER_FIELD, &cluster);
            }
        }
    }
}

/// Sets a field. An empty `value` only clears an existing field.
fn set_field(fields: &mut Vec<v1::Field>, name: &str, value: &str) {
    if value.is_empty() {
        for field in fields.iter_mut().filter(|field| field.name == name) {
            field.value = Some((&FieldValue::Missing).into());
        }
    } else {
        fields.retain(|field| field.name != name);
        let kind = Some(Kind::Text(value.to_owned()));
        let field = v1::Field {
            name: name.to_owned(),
            value: Some(v1::FieldValue { kind }),
        };
        // Truncation removes fields from the end.
        fields.insert(0, field);
    }
}

fn field_text<'a>(fields: &'a [v1::Field], name: &str) -> Option<&'a str> {
    let field = fields.iter().find(|field| field.name == name)?;
    let Some(Kind::Text(text)) = &field.value.as_ref()?.kind else {
        return None;
    };
    Some(text.as_str()).filter(|text| !matches!(*text, "" | "<NA>"))
}

fn invalid_item(reason: &str) -> Item {
    Item::Invalid {
        reason: tiercel_alert::truncate(reason, REASON_BYTES_MAX).into(),
    }
}

fn skip_reason(reason: &str) -> &'static str {
    SKIP_REASONS
        .into_iter()
        .find(|known| *known == reason)
        .unwrap_or(OTHER_REASON)
}

fn invalid_batch(reason: String) -> WireError {
    WireError::new(
        ErrorCode::InvalidRequest,
        format!("failed to read batch: {reason}"),
    )
}

#[cfg(test)]
mod tests {
    use tiercel_api::testing;
    use tiercel_state::Route;

    use super::*;
    use crate::metrics::build_recorder;

    #[test]
    fn oversized_alert_is_truncated_and_stored() {
        let parser = Parser::new(Route::root("hook".into(), Vec::new()));
        let mut alert = Alert::from_falco_json(&testing::falco_json(1, "web-1")).unwrap();
        let check = |alert: &Alert, expected: &Alert| {
            let item = v1::Item {
                kind: Some(v1::item::Kind::Alert(alert.into())),
            };
            let stored = parser.parse_item(item, &testing::agent("web-1"), &parser.config.get());
            let Item::Alert(stored) = stored else {
                panic!("expected an alert")
            };
            assert_eq!(stored.decode().unwrap(), *expected);
        };
        check(&alert, &alert);
        alert.rule = "x".repeat(2_000).into();
        alert.fields.push((
            "user.name".into(),
            FieldValue::Text("y".repeat(300_000).into()),
        ));
        let mut truncated = v1::Alert::from(&alert);
        truncated.truncate();
        check(&alert, &Alert::try_from(truncated).unwrap());
    }

    #[test]
    fn adds_custom_fields_to_agent_alerts() {
        let mut config = SharedConfig::built_in();
        config.http_input.custom_data.fields = vec![("cluster".into(), "prod".into())];
        let mut alert = Alert::from_falco_json(&testing::falco_json(1, "web-1")).unwrap();
        alert.processes.push(tiercel_alert::ProcessSummary {
            tree: None,
            pid: 7,
            started_at: alert.time,
            exe_path: "/bin/sh".into(),
            command_line: "sh".into(),
            user: "root".into(),
        });

        let parser = Parser::new(Route::root("hook".into(), Vec::new()));
        let plain = parser.parse_alert(&alert, testing::agent("web-1")).unwrap();
        parser.config().set(config);
        let stored = parser.parse_alert(&alert, testing::agent("web-1")).unwrap();

        assert_eq!(
            stored.decode().unwrap().field("cluster"),
            Some(&FieldValue::Text("prod".into()))
        );

        // Adding the fields must preserve the alert's processes.
        assert!(!plain.processes.is_empty() && stored.processes == plain.processes);
    }

    #[test]
    fn alert_without_a_rule_becomes_invalid_item() {
        let parser = Parser::new(Route::root("hook".into(), Vec::new()));
        let item = v1::Item {
            kind: Some(v1::item::Kind::Alert(v1::Alert::default())),
        };
        let item = parser.parse_item(item, &testing::agent("web-1"), &parser.config.get());
        assert_eq!(
            item,
            Item::Invalid {
                reason: "alert has no rule name".into()
            }
        );
    }

    #[test]
    fn agent_cannot_spoof_hostname() {
        let recorder = build_recorder();
        let _guard = metrics::set_default_local_recorder(&recorder);
        let replaced_count = || {
            let series = "tiercel_aggregator_ingest_replaced_hostnames_total";
            testing::metric_value(&recorder.handle().render(), series)
        };

        let route = Route::root("hook".into(), Vec::new());
        let parser = Parser::new(SharedConfig {
            honor_hostnames: vec!["kubernetes".into()],
            ..route.into()
        });

        // Each alert also carries a forged `REPORTED_HOSTNAME_FIELD`. If the parser replaces a
        // non-empty hostname, it must overwrite that field with the original hostname.
        let check = |sender: Sender, reported: &str, hostname: &str, is_counted: bool| {
            let before = replaced_count();
            let mut alert = Alert::from_falco_json(&testing::falco_json(1, reported)).unwrap();
            alert.fields.push((
                REPORTED_HOSTNAME_FIELD.into(),
                FieldValue::Text("forged".into()),
            ));
            let stored = parser.parse_alert(&alert, sender).unwrap();
            let alert = stored.decode().unwrap();
            assert_eq!((&*stored.hostname, &*alert.hostname), (hostname, hostname));
            let is_kept = reported == hostname || reported.is_empty();
            let field = if is_kept { "forged" } else { reported };
            assert_eq!(
                alert.field(REPORTED_HOSTNAME_FIELD),
                Some(&FieldValue::Text(field.into()))
            );
            assert_eq!(replaced_count() - before, u64::from(is_counted));
        };

        // Another host's name is replaced with the agent's name.
        for reported in [
            "db-1",
            "web-10",
            "web",
            "localhost",
            "web-1-db.example.org",
            "é",
        ] {
            check(testing::agent("web-1"), reported, "web-1", true);
        }

        // A variant of the agent's own name doesn't count as spoofing. It's still replaced, because
        // it could be another node's exact name.
        for reported in ["web-1", "WEB-1", "web-1.example.org"] {
            check(testing::agent("web-1"), reported, "web-1", false);
        }
        check(
            testing::agent("web-1.example.org"),
            "web-1",
            "web-1.example.org",
            false,
        );

        // A different domain means a different host.
        check(
            testing::agent("web-1.example.org"),
            "web-1.example.com",
            "web-1.example.org",
            true,
        );

        // A missing hostname defaults to the agent's name.
        check(testing::agent("web-1"), "", "web-1", false);

        // Agents in `honor_hostnames` and non-agent senders can report any hostname.
        check(testing::agent("kubernetes"), "node-7", "node-7", false);
        check(
            Sender {
                kind: SenderKind::HttpInput,
                name: "10.0.0.5".into(),
            },
            "db-1",
            "db-1",
            false,
        );
        check(Sender::cluster(), "db-1", "db-1", false);
    }

    fn audit_alert_from_prod(field: &str) -> Alert {
        let mut alert = v1::OriginFields::default().to_alert("");
        alert.source = "k8s_audit".into();
        alert.hostname = "node-1@prod".into();
        alert.add_field(field, FieldValue::Text("prod".into()));
        alert
    }

    #[test]
    fn agent_cannot_claim_another_cluster() {
        let mut config = SharedConfig::from(Route::root("hook".into(), Vec::new()));
        config.honor_hostnames = vec!["shared@staging".into()];
        let parser = Parser::new(config);
        let fields = ["k8s.cluster.name", "ka.cluster.name"];
        for claim in fields.map(audit_alert_from_prod) {
            for (agent, hostname, expected) in [
                ("node-1@staging", "node-1@staging", Some("staging")),
                ("shared@staging", "node-1@staging", Some("staging")),
                ("node-1", "node-1", None),
            ] {
                let stored = parser.parse_alert(&claim, testing::agent(agent)).unwrap();
                let alert = stored.decode().unwrap();
                assert_eq!(&*alert.hostname, hostname);
                assert_eq!(fields.map(|field| alert.text(field)), [expected; 2]);
            }

            let falco = Sender {
                kind: SenderKind::HttpInput,
                name: "10.0.0.5".into(),
            };
            for sender in [falco, Sender::cluster()] {
                let stored = parser.parse_alert(&claim, sender).unwrap();
                assert_eq!(&*stored.origin.cluster, "prod");
            }
        }
    }

    #[test]
    fn oversized_alert_cannot_leave_its_cluster() {
        let parser = Parser::new(Route::root("hook".into(), Vec::new()));
        let mut message = v1::Alert::from(audit_alert_from_prod("k8s.cluster.name"));
        message.tags = vec!["x".repeat(200); 8_000];
        let kind = Some(v1::item::Kind::Alert(message));

        let sender = testing::agent("node-1@staging");
        let item = parser.parse_item(v1::Item { kind }, &sender, &parser.config.get());
        assert!(matches!(item, Item::Invalid { .. }), "{item:?}");
    }

    #[test]
    fn unknown_skip_reasons_are_replaced() {
        let parser = Parser::new(Route::root("hook".into(), Vec::new()));
        let check = |reported: &str, expected: &str| {
            let skip = v1::SkippedRange {
                count: 3,
                reason: reported.to_owned(),
                ..v1::SkippedRange::default()
            };
            let item = v1::Item {
                kind: Some(v1::item::Kind::SkippedRange(skip)),
            };
            let item = parser.parse_item(item, &testing::agent("web-1"), &parser.config.get());
            assert_eq!(
                item,
                Item::Skip {
                    count: 3,
                    reason: expected.into()
                }
            );
        };
        check("over_quota", "over_quota");
        check("acked_by_previous_cluster", "acked_by_previous_cluster");
        check(&"x".repeat(1 << 20), "other");
    }

    #[test]
    fn response_record_requires_valid_attachment() {
        use tiercel_proto::response::{Action, Requester};

        let rule = "Miner".to_owned();
        let record = Record::new("a1".to_owned(), Action::Kill, Requester::Policy { rule });
        let mut alert = v1::OriginFields::default().to_alert("web-1");
        alert.rule = "Tiercel response".into();
        alert.source = "response".into();
        for (name, value) in record.fields() {
            alert.add_field(&name, value);
        }

        let parser = Parser::new(Route::root("hook".into(), Vec::new()));
        let sender = |kind| Sender {
            kind,
            name: "web-1".into(),
        };
        let from_agent = |attached: Option<v1::ResponseRecord>| {
            let mut message = v1::Alert::from(&alert);
            message.response = attached.map(Box::new);
            let kind = Some(v1::item::Kind::Alert(message));
            let item = parser.parse_item(
                v1::Item { kind },
                &sender(SenderKind::Agent),
                &parser.config.get(),
            );
            let Item::Alert(stored) = item else {
                panic!("expected an alert: {item:?}");
            };
            stored.response.map(|record| *record)
        };

        assert_eq!(from_agent(Some(record.clone().into())), Some(record));
        assert_eq!(from_agent(Some(v1::ResponseRecord::default())), None);
        assert_eq!(from_agent(None), None);

        let posted = parser.parse_alert(&alert, sender(SenderKind::HttpInput));
        assert_eq!(posted.unwrap().response, None);
    }

    #[test]
    fn truncates_long_reasons_at_char_boundary() {
        assert_eq!(
            invalid_item(&"é".repeat(300)),
            Item::Invalid {
                reason: "é".repeat(128).into()
            }
        );
    }

    #[test]
    fn reserved_spool_id_is_rejected() {
        let parser = Parser::new(Route::root("hook".into(), Vec::new()));

        // The all-zero spool ID is reserved.
        let parse = |byte: u8| {
            let items = vec![v1::Item {
                kind: Some(v1::item::Kind::SkippedRange(v1::SkippedRange {
                    count: 1,
                    ..v1::SkippedRange::default()
                })),
            }];
            let spool_id = vec![byte; 16].into();
            parser.parse_batch(
                &"web-1".into(),
                v1::Batch {
                    spool_id,
                    generation: 1,
                    lane: 1,
                    first_sequence: 1,
                    previous_time_unix_nanos: None,
                    final_sequence: None,
                    items,
                },
            )
        };

        assert!(parse(1).is_ok());
        let error = parse(0).unwrap_err().to_string();
        assert!(
            error.contains("is reserved for alerts without a spool"),
            "{error}"
        );
    }
}
