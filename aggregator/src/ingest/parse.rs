//! Converts received alerts to their stored form: each alert is parsed, routed and fingerprinted
//! once.

use std::sync::Arc;

use metrics::{Counter, counter};
use tiercel_aggregator_config::{CurrentConfig, SharedConfig};
use tiercel_alert::{Alert, FieldValue, Text};
use tiercel_proto::convert::ConvertError;
use tiercel_proto::envelope::{Generation, Lane, Sequence, SpoolId};
use tiercel_proto::error::{ErrorCode, WireError};
use tiercel_proto::response::Record;
use tiercel_proto::v1;
use tiercel_raft::wall_clock;
use tiercel_state::{Batch, Item, Numbering, Sender, SenderKind, StoredAlert, is_reserved};
use tiercel_tls::is_same_host;

use super::custom::CustomData;

/// Limit for the reason of an invalid item, which may quote data of the agent.
const REASON_BYTES_MAX: usize = 256;

/// Skip reasons that agents use. They become keys of replicated counters, so only known ones are
/// permitted.
const SKIP_REASONS: [&str; 5] = [
    "over_quota",
    "disk_failed",
    "corrupt",
    "acked_by_previous_cluster",
    "acked_under_previous_id",
];
/// The skip reason that is stored instead of an unknown one.
const OTHER_REASON: &str = "other";

/// Limit for items of a batch.
const ITEMS_MAX: usize = 20_000;

/// Limit for alerts in one skipped range; a larger number is invalid.
const SKIP_MAX: u64 = 1 << 40;

/// Limit for the first sequence, so that sums cannot overflow even if every item is a skipped range
/// of maximum size.
const SEQUENCE_MAX: u64 = 1 << 62;

/// Output field with the host name that an agent reported, if it is not the name of the agent.
const REPORTED_HOSTNAME: &str = "tiercel.reported_hostname";

/// Converts received messages to batches for the log.
#[derive(Debug, Clone)]
pub struct Parser {
    config: CurrentConfig,
    custom: Arc<CustomData>,
    replaced_hostnames: Counter,
}

impl Parser {
    /// Creates a parser that uses the routes of the current configuration.
    pub fn new(config: impl Into<CurrentConfig>) -> Self {
        Self {
            config: config.into(),
            custom: Arc::default(),
            replaced_hostnames: counter!(
                description: "Alerts received by this node whose host name was replaced by the name of their agent.",
                "tiercel_aggregator_ingest_replaced_hostnames_total",
            ),
        }
    }

    /// Adds these fields and tags to each alert, before it is routed.
    pub fn with_custom_data(self, custom: CustomData) -> Self {
        Self {
            custom: Arc::new(custom),
            ..self
        }
    }

    pub(crate) fn custom_data(&self) -> &CustomData {
        &self.custom
    }

    pub fn config(&self) -> &CurrentConfig {
        &self.config
    }

    /// Converts a batch of the agent with this certificate name. Invalid items keep their sequence,
    /// so that the lane does not get stuck. A batch without a valid position is rejected.
    pub fn batch(&self, node: &Text, message: v1::Batch) -> Result<Batch, WireError> {
        let spool =
            SpoolId::from_slice(&message.spool_id).map_err(|error| rejected(error.to_string()))?;
        if is_reserved(spool) {
            return Err(rejected(format!(
                "spool ID {spool} is reserved for alerts without a spool"
            )));
        }
        let lane = Lane::from_number(message.lane)
            .ok_or_else(|| rejected(format!("invalid lane {}", message.lane)))?;
        if !(Sequence::FIRST.0..=SEQUENCE_MAX).contains(&message.first_sequence) {
            return Err(rejected(format!(
                "invalid sequence {}",
                message.first_sequence
            )));
        }
        if message.items.is_empty() || message.items.len() > ITEMS_MAX {
            return Err(rejected(format!(
                "batch has {} items, expected 1 to {ITEMS_MAX}",
                message.items.len()
            )));
        }

        let numbering = Numbering::Spool {
            node: node.clone(),
            spool,
            generation: Generation(message.generation),
            lane,
            first: Sequence(message.first_sequence),
            previous_time_nanos: message.previous_time_unix_nanos,
        };
        let sender = Sender {
            kind: SenderKind::Agent,
            name: node.clone(),
        };
        let config = self.config.get();
        let items = message
            .items
            .into_iter()
            .map(|item| self.item(item, &sender, &config))
            .collect();
        Ok(Batch { numbering, items })
    }

    /// Converts an alert to its stored form.
    pub fn validate(&self, alert: &Alert, sender: Sender) -> Result<StoredAlert, ConvertError> {
        self.stored(alert.into(), sender, &self.config.get())
    }

    fn item(&self, item: v1::Item, sender: &Sender, config: &SharedConfig) -> Item {
        match item.kind {
            Some(v1::item::Kind::Alert(mut message)) => {
                // This is the only place where a record enters the cluster. If it is invalid, its
                // alert is triaged like any other, so that the action doesn't go unnoticed.
                let response = message
                    .response
                    .take()
                    .and_then(|record| Record::try_from(*record).ok())
                    .map(Box::new);

                match self.stored(message, sender.clone(), config) {
                    Ok(alert) => Item::Alert(StoredAlert { response, ..alert }),
                    Err(error) => invalid(&error.to_string()),
                }
            }
            Some(v1::item::Kind::SkippedRange(skip)) if (1..=SKIP_MAX).contains(&skip.count) => {
                Item::Skip {
                    count: skip.count,
                    reason: skip_reason(&skip.reason).into(),
                }
            }
            Some(v1::item::Kind::SkippedRange(skip)) => {
                invalid(&format!("invalid number of skipped alerts: {}", skip.count))
            }
            None => invalid("item is neither an alert nor a skipped range"),
        }
    }

    fn stored(
        &self,
        mut message: v1::Alert,
        sender: Sender,
        config: &SharedConfig,
    ) -> Result<StoredAlert, ConvertError> {
        if sender.kind == SenderKind::Agent && !config.honor_hostnames.contains(&sender.name) {
            self.check_hostname(&mut message, &sender.name);
        }
        if !self.custom.is_empty() {
            message.truncate();
            let mut alert = Alert::try_from(message)?;
            self.custom.add_to(&mut alert);
            message = (&alert).into();
        }

        config.router.route(message, sender, wall_clock())
    }

    /// Replaces the host name by the name in the certificate of the agent, which may not report
    /// alerts of other nodes. The reported name is kept in a field.
    ///
    /// Not even the domain may differ: the agent `web-1.evil` must not speak for `web-1`.
    fn check_hostname(&self, message: &mut v1::Alert, agent: &Text) {
        if message.hostname == **agent {
            return;
        }
        let reported = std::mem::replace(&mut message.hostname, agent.to_string());
        if !reported.is_empty() {
            let is_other_host = !is_same_host(&reported, agent);
            self.replaced_hostnames.increment(is_other_host.into());
            let value = Some(v1::FieldValue::from(&FieldValue::Text(reported.into())));
            let field = v1::Field {
                name: REPORTED_HOSTNAME.to_owned(),
                value,
            };
            // Of two fields with the same name the first is kept, so the agent cannot forge this
            // one.
            message.fields.insert(0, field);
        }
    }
}

fn invalid(reason: &str) -> Item {
    Item::Invalid {
        reason: reason[..reason.floor_char_boundary(REASON_BYTES_MAX)].into(),
    }
}

fn skip_reason(word: &str) -> &'static str {
    SKIP_REASONS
        .into_iter()
        .find(|known| *known == word)
        .unwrap_or(OTHER_REASON)
}

fn rejected(reason: String) -> WireError {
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
    fn alert_of_any_size_is_stored() {
        let parser = Parser::new(Route::root("hook".into(), Vec::new()));
        let mut alert = Alert::from_falco_json(&testing::falco_json(1, "web-1")).unwrap();
        let check = |alert: &Alert, expected: &Alert| {
            let item = v1::Item {
                kind: Some(v1::item::Kind::Alert(alert.into())),
            };
            let stored = parser.item(item, &testing::agent("web-1"), &parser.config.get());
            let Item::Alert(stored) = stored else {
                panic!("alert is lost")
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

    /// `validate` converts an alert to its stored form. The same alert, which has one process, is
    /// converted without custom fields (`plain`) and with one (`stored`).
    #[test]
    fn custom_fields_are_added_to_the_alerts_of_agents() {
        let custom = CustomData {
            fields: vec![("cluster".into(), "prod".into())],
            ..CustomData::default()
        };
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
        let plain = parser.validate(&alert, testing::agent("web-1")).unwrap();
        let stored = parser
            .with_custom_data(custom)
            .validate(&alert, testing::agent("web-1"))
            .unwrap();

        assert_eq!(
            stored.decode().unwrap().field("cluster"),
            Some(&FieldValue::Text("prod".into()))
        );

        // Adding the fields must not lose the processes of the alert.
        assert!(!plain.processes.is_empty() && stored.processes == plain.processes);
    }

    #[test]
    fn alert_without_a_rule_keeps_its_sequence() {
        let parser = Parser::new(Route::root("hook".into(), Vec::new()));
        let item = v1::Item {
            kind: Some(v1::item::Kind::Alert(v1::Alert::default())),
        };
        let item = parser.item(item, &testing::agent("web-1"), &parser.config.get());
        assert_eq!(
            item,
            Item::Invalid {
                reason: "alert has no rule name".into()
            }
        );
    }

    #[test]
    fn agent_reports_only_alerts_of_its_own_node() {
        let recorder = build_recorder();
        let _guard = metrics::set_default_local_recorder(&recorder);
        let replaced = || {
            let series = "tiercel_aggregator_ingest_replaced_hostnames_total";
            testing::sample(&recorder.handle().render(), series)
        };

        let route = Route::root("hook".into(), Vec::new());
        let parser = Parser::new(SharedConfig {
            honor_hostnames: vec!["kubernetes".into()],
            ..route.into()
        });

        // Converts an alert of `sender` with the host name `reported`, and expects that it is
        // stored with `hostname`. The sender also forges the field `REPORTED_HOSTNAME`. If the host
        // name changes, the field must hold the reported name instead. If it `is_replaced` by that
        // of another host, that is counted.
        let check = |sender: Sender, reported: &str, hostname: &str, is_replaced: bool| {
            let before = replaced();
            let mut alert = Alert::from_falco_json(&testing::falco_json(1, reported)).unwrap();
            alert
                .fields
                .push((REPORTED_HOSTNAME.into(), FieldValue::Text("forged".into())));
            let stored = parser.validate(&alert, sender).unwrap();
            let alert = stored.decode().unwrap();
            assert_eq!((&*stored.hostname, &*alert.hostname), (hostname, hostname));
            let is_kept = reported == hostname || reported.is_empty();
            let field = if is_kept { "forged" } else { reported };
            assert_eq!(
                alert.field(REPORTED_HOSTNAME),
                Some(&FieldValue::Text(field.into()))
            );
            assert_eq!(replaced() - before, u64::from(is_replaced));
        };

        // The name of another host is replaced with the name of the agent.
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

        // Another spelling of the agent's own name is no forgery, but is not stored either: it can
        // be the exact name of another node.
        for reported in ["web-1", "WEB-1", "web-1.example.org"] {
            check(testing::agent("web-1"), reported, "web-1", false);
        }
        check(
            testing::agent("web-1.example.org"),
            "web-1",
            "web-1.example.org",
            false,
        );

        // Another domain means another host.
        check(
            testing::agent("web-1.example.org"),
            "web-1.example.com",
            "web-1.example.org",
            true,
        );

        // An alert without a host name gets the name of the agent.
        check(testing::agent("web-1"), "", "web-1", false);

        // Agents in `honor_hostnames` and senders that are not agents may name any host.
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

    #[test]
    fn unknown_skip_reasons_are_replaced() {
        let parser = Parser::new(Route::root("hook".into(), Vec::new()));
        let check = |written: &str, expected: &str| {
            let skip = v1::SkippedRange {
                count: 3,
                reason: written.to_owned(),
                ..v1::SkippedRange::default()
            };
            let item = v1::Item {
                kind: Some(v1::item::Kind::SkippedRange(skip)),
            };
            let item = parser.item(item, &testing::agent("web-1"), &parser.config.get());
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
    fn only_a_valid_attachment_makes_an_alert_a_response_record() {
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
            let item = parser.item(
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

        let posted = parser.validate(&alert, sender(SenderKind::HttpInput));
        assert_eq!(posted.unwrap().response, None);
    }

    #[test]
    fn long_reasons_are_truncated_between_characters() {
        assert_eq!(
            invalid(&"é".repeat(300)),
            Item::Invalid {
                reason: "é".repeat(128).into()
            }
        );
    }

    #[test]
    fn reserved_spool_id_is_rejected() {
        let parser = Parser::new(Route::root("hook".into(), Vec::new()));

        // Parses a valid batch whose spool ID repeats this byte. The ID of all zeros is reserved.
        let parse = |byte: u8| {
            let items = vec![v1::Item {
                kind: Some(v1::item::Kind::SkippedRange(v1::SkippedRange {
                    count: 1,
                    ..v1::SkippedRange::default()
                })),
            }];
            let spool_id = vec![byte; 16].into();
            parser.batch(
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
