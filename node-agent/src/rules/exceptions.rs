//! The exceptions from the cluster, which are a layer over whatever rules the node has.
//!
//! An exception is tested against the finished alert, just as it was tested against the alerts in
//! the history when the analyst checked it. So it changes no rule, and it excludes exactly the kind
//! of alerts that the analyst has seen.

use std::collections::BTreeSet;
use std::fs;
use std::sync::{Arc, OnceLock};

use anyhow::{Context as _, ensure};
use arc_swap::ArcSwap;
use metrics::Counter;
use prost::Message as _;
use rustc_hash::FxHashMap;
use tiercel_alert::{Alert, Redactor, Timestamp};
use tiercel_detection::AlertFilter;
use tiercel_detection::search::SearchCondition;
use tiercel_proto::bundle::PublicKey;
use tiercel_proto::exception::checksum;
use tiercel_proto::v1::{ExceptionsStatus, SignedException, UseExceptions};
use tiercel_tls::Credentials;
use tracing::{info, warn};

use super::saved_file::SavedFile;
use crate::config::BundlesConfig;
use crate::health::report_problem;
use crate::metrics::counter_with;

/// The file with the exceptions that were received last, a [`UseExceptions`].
const SAVED_FILE: &str = "rule-exceptions";

/// The exceptions that are in force. Clones share them.
#[derive(Debug, Clone)]
pub struct ActiveExceptions {
    by_rule: Arc<ArcSwap<FxHashMap<String, Vec<ActiveException>>>>,
    redactor: Option<Redactor>,
}

#[derive(Debug)]
struct ActiveException {
    /// The rule, the condition and the expiry, for people. A change of this text raises an alert.
    description: String,
    condition: SearchCondition,
    expires_at: Option<Timestamp>,
    excluded: Counter,
}

/// The descriptions of the exceptions that have come into force, and of those that have ended.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ExceptionChanges {
    pub(super) added: Vec<String>,
    pub(super) removed: Vec<String>,
}

impl ActiveExceptions {
    /// Begins without exceptions. `redactor` is the one that masks the alerts of the agent.
    pub fn new(redactor: Option<Redactor>) -> Self {
        Self {
            by_rule: Arc::default(),
            redactor,
        }
    }

    fn descriptions(&self) -> BTreeSet<String> {
        let by_rule = self.by_rule.load();
        let all = by_rule.values().flatten();
        all.map(|exception| exception.description.clone()).collect()
    }
}

/// Only the alerts of rules pass this filter, so no exception hides an alert about the agent itself.
impl AlertFilter for ActiveExceptions {
    fn excludes(&self, alert: &Alert) -> bool {
        let by_rule = self.by_rule.load();
        let Some(of_rule) = by_rule.get(&*alert.rule) else {
            return false;
        };

        // Exceptions were written for the alerts in the history, which are masked.
        let mut masked = alert.clone();
        if let Some(redactor) = &self.redactor {
            redactor.redact(&mut masked);
        }

        let matching = of_rule.iter().find(|exception| {
            exception.expires_at.is_none_or(|end| alert.time < end)
                && exception.condition.holds(&masked)
        });
        matching
            .inspect(|exception| exception.excluded.increment(1))
            .is_some()
    }
}

/// Verifies the exceptions from the cluster, and keeps them on disk.
#[derive(Debug)]
pub struct Exceptions {
    public_keys: Vec<PublicKey>,
    saved_file: SavedFile,
    /// The certificate has the name by which the cluster knows this agent.
    credentials: Arc<OnceLock<Credentials>>,
    active: ActiveExceptions,
    status: ExceptionsStatus,
}

impl Exceptions {
    /// Starts with the exceptions of the previous run, so that a restart raises no excluded alerts.
    pub fn start(
        config: &BundlesConfig,
        credentials: Arc<OnceLock<Credentials>>,
        active: ActiveExceptions,
    ) -> Self {
        let mut exceptions = Self {
            public_keys: config.public_keys.clone(),
            saved_file: SavedFile::new(&config.directory, SAVED_FILE),
            credentials,
            active,
            status: ExceptionsStatus::default(),
        };

        // An exception can be limited to certain hosts, and the name of this host is in its
        // certificate. Without a certificate, the agent waits until the cluster sends the
        // exceptions again.
        let saved = fs::read(exceptions.saved_file.path()).unwrap_or_default();
        if exceptions.credentials.get().is_some()
            && let Ok(saved) = UseExceptions::decode(&*saved)
        {
            exceptions.activate(&saved);
        }
        exceptions
    }

    /// Returns the status for heartbeats.
    pub fn status(&self) -> ExceptionsStatus {
        self.status.clone()
    }

    /// Replaces the exceptions by those that the cluster has sent.
    pub(super) fn replace(&mut self, wanted: &UseExceptions) -> ExceptionChanges {
        let before = self.active.descriptions();
        self.activate(wanted);

        // The old file is removed first, which works even on a full disk. So if the write fails, a
        // restart does not bring an old exception back.
        self.saved_file.save(None);
        self.saved_file.save(Some(wanted.encode_to_vec()));

        let rejected = self.status.rejected.len();
        let in_force = wanted.exceptions.len() - rejected;
        info!(in_force, rejected, "received exceptions");

        let after = self.active.descriptions();
        ExceptionChanges {
            added: after.difference(&before).cloned().collect(),
            removed: before.difference(&after).cloned().collect(),
        }
    }

    /// Saves the exceptions if that has failed before.
    pub(super) fn retry_saving(&mut self) {
        self.saved_file.retry();
    }

    fn activate(&mut self, wanted: &UseExceptions) {
        let mut by_rule: FxHashMap<String, Vec<ActiveException>> = FxHashMap::default();
        let mut rejected = Vec::new();
        let mut first_problem = None;
        for signed in &wanted.exceptions {
            match self.verify(signed) {
                Ok((rule, exception)) => by_rule.entry(rule).or_default().push(exception),
                Err(error) => {
                    let problem = format!("the exception {} is not in force: {error:#}", signed.id);
                    warn!("{problem}");
                    first_problem.get_or_insert(problem);
                    rejected.push(signed.id.clone());
                }
            }
        }

        self.active.by_rule.store(Arc::new(by_rule));
        report_problem("exceptions", first_problem);
        self.status = ExceptionsStatus {
            checksum: checksum(wanted.exceptions.iter().map(|signed| &*signed.signature)),
            rejected,
        };
    }

    /// Returns an exception with the name of its rule, if a trusted key has signed it for this node.
    fn verify(&self, signed: &SignedException) -> anyhow::Result<(String, ActiveException)> {
        let (exception, key) = signed.open()?;
        ensure!(
            self.public_keys.contains(&key),
            "its key {key} is not in `rules.public_keys`"
        );

        let credentials = self
            .credentials
            .get()
            .context("the agent has no certificate")?;
        let name = credentials.identity().name().to_owned();
        ensure!(
            exception.hosts.is_empty() || exception.hosts.contains(&name),
            "it is signed for other hosts than {name}"
        );

        let expires_at = exception.expires_unix_millis;
        let mut description = format!("{}: {}", exception.rule, exception.condition);
        if let Some(millis) = expires_at {
            let end = jiff::Timestamp::from_millisecond(millis.try_into()?)?;
            description.push_str(&format!(" (until {end})"));
        }

        let active = ActiveException {
            description,
            condition: SearchCondition::parse(&exception.condition)?,
            expires_at: expires_at.map(|millis| Timestamp(millis.saturating_mul(1_000_000))),
            excluded: counter_with(
                "tiercel_agent_alerts_excepted_total",
                "Alerts that an exception from the cluster has excluded, by rule.",
                &[("rule", exception.rule.clone())],
            ),
        };
        Ok((exception.rule, active))
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use tiercel_certs::{Ca, Request, Validity};
    use tiercel_detection::{Engine, FieldMap, LoadOptions, OutputContext, RuleFile, RuleSet};
    use tiercel_proto::bundle::SigningKey;
    use tiercel_proto::v1::Exception;
    use tiercel_tls::{Role, TlsFiles};

    use super::*;

    /// The agent `web-1`, and the key that it trusts.
    struct Node {
        config: BundlesConfig,
        credentials: Arc<OnceLock<Credentials>>,
        key: SigningKey,
        _directory: tempfile::TempDir,
    }

    fn new_key() -> SigningKey {
        SigningKey::from_pem(&SigningKey::generate_pem()).unwrap()
    }

    impl Node {
        fn new() -> Self {
            let directory = tempfile::tempdir().unwrap();
            let validity = || Validity::days(SystemTime::now(), 1);
            let authority = Ca::create("test", validity()).unwrap();
            let request = Request {
                role: Role::Agent,
                name: "web-1".to_owned(),
                dns_names: Vec::new(),
                addresses: Vec::new(),
                validity: validity(),
            };
            let issued = authority.issue(&request).unwrap();
            let pair = issued.save(directory.path(), Role::Agent, "web-1").unwrap();
            let files = TlsFiles {
                ca: authority.save(directory.path()).unwrap().certificate,
                certificate: pair.certificate,
                key: pair.key,
            };

            let key = new_key();
            Self {
                config: BundlesConfig {
                    public_keys: vec![key.public_key()],
                    labels: Default::default(),
                    kubernetes_api: None,
                    directory: directory.path().to_owned(),
                },
                credentials: Arc::new(Credentials::load(files, Role::Agent).unwrap().into()),
                key,
                _directory: directory,
            }
        }

        fn start(&self) -> Exceptions {
            let active = ActiveExceptions::new(None);
            Exceptions::start(&self.config, self.credentials.clone(), active)
        }

        /// Starts the agent, and sends it one exception.
        fn receive(&self, exception: Exception, key: &SigningKey) -> Exceptions {
            let mut exceptions = self.start();
            exceptions.replace(&UseExceptions {
                exceptions: vec![SignedException::new("1".to_owned(), exception, key)],
            });
            exceptions
        }
    }

    fn for_tar() -> Exception {
        Exception {
            rule: "Read".to_owned(),
            condition: "proc.name = tar".to_owned(),
            ..Exception::default()
        }
    }

    /// Returns whether an alert from 10 seconds after the epoch is excluded.
    fn is_excluded(exceptions: &Exceptions, rule: &str, program: &str) -> bool {
        let alert = serde_json::json!({
            "rule": rule, "priority": "Warning", "output": "o",
            "time": "1970-01-01T00:00:10Z", "output_fields": {"proc.name": program},
        });
        exceptions
            .active
            .excludes(&Alert::from_falco_json(&alert.to_string()).unwrap())
    }

    #[test]
    fn exception_excludes_only_matching_alerts_of_its_rule_also_after_a_restart() {
        let node = Node::new();
        let received = node.receive(for_tar(), &node.key);
        let restarted = node.start();
        assert_eq!(restarted.status(), received.status());

        for exceptions in [received, restarted] {
            assert!(is_excluded(&exceptions, "Read", "tar"));
            assert!(!is_excluded(&exceptions, "Read", "cat"));
            assert!(!is_excluded(&exceptions, "Write", "tar"));
        }
    }

    #[test]
    fn full_disk_brings_no_removed_exception_back_and_delays_a_new_one() {
        let node = Node::new();
        let mut exceptions = node.receive(for_tar(), &node.key);
        let for_cp = Exception {
            condition: "proc.name = cp".to_owned(),
            ..for_tar()
        };

        // The agent writes a temporary file first. Each write to /dev/full fails with ENOSPC.
        let temporary = exceptions.saved_file.path().with_added_extension("partial");
        std::os::unix::fs::symlink("/dev/full", &temporary).unwrap();
        exceptions.replace(&UseExceptions {
            exceptions: vec![SignedException::new("2".to_owned(), for_cp, &node.key)],
        });
        assert!(is_excluded(&exceptions, "Read", "cp"));
        assert!(!is_excluded(&node.start(), "Read", "tar"));

        fs::remove_file(temporary).unwrap();
        exceptions.retry_saving();
        assert!(is_excluded(&node.start(), "Read", "cp"));
    }

    #[test]
    fn excluded_alert_does_not_hide_a_later_rule() {
        let node = Node::new();
        let exceptions = node.receive(for_tar(), &node.key);
        let context = OutputContext {
            filter: Some(Arc::new(exceptions.active)),
            ..OutputContext::new("web-1".into(), jiff::tz::TimeZone::UTC)
        };
        let file = RuleFile {
            name: "rules.yaml".into(),
            text: "
                - {rule: Read, desc: d, condition: evt.type = open, output: by %proc.name, priority: ERROR}
                - {rule: Later, desc: d, condition: evt.type = open, output: o, priority: ERROR}"
                .into(),
        };
        let (rules, _) = RuleSet::load(&[file], &LoadOptions::default());
        let mut engine = Engine::new(rules, context);

        for (program, expected) in [("cat", "Read"), ("tar", "Later")] {
            let event = format!(r#"{{"evt.type": "open", "proc.name": "{program}"}}"#);
            let mut alerts = Vec::new();
            engine.evaluate_fields(&FieldMap::parse(&event).unwrap(), &mut alerts);
            assert_eq!(
                Vec::from_iter(alerts.iter().map(|it| &*it.rule)),
                [expected]
            );
        }
    }

    #[test]
    fn exception_expires_without_the_cluster() {
        let node = Node::new();
        for (millis, is_in_force) in [(10_001, true), (10_000, false)] {
            let expiring = Exception {
                expires_unix_millis: Some(millis),
                ..for_tar()
            };
            let exceptions = node.receive(expiring, &node.key);
            assert_eq!(is_excluded(&exceptions, "Read", "tar"), is_in_force);
        }
    }

    #[test]
    fn loss_of_the_expiry_is_a_change() {
        let node = Node::new();
        let expiring = Exception {
            expires_unix_millis: Some(10_000),
            ..for_tar()
        };
        let mut exceptions = node.receive(expiring, &node.key);

        let changes = exceptions.replace(&UseExceptions {
            exceptions: vec![SignedException::new("2".to_owned(), for_tar(), &node.key)],
        });
        assert_eq!(changes.added, ["Read: proc.name = tar"]);
        assert_eq!(
            changes.removed,
            ["Read: proc.name = tar (until 1970-01-01T00:00:10Z)"]
        );
    }

    #[test]
    fn cluster_can_neither_sign_an_exception_nor_move_it_to_another_host() {
        let node = Node::new();
        let for_other_host = Exception {
            hosts: vec!["web-2".to_owned()],
            ..for_tar()
        };

        for exceptions in [
            node.receive(for_tar(), &new_key()),
            node.receive(for_other_host, &node.key),
        ] {
            assert!(!is_excluded(&exceptions, "Read", "tar"));
            assert_eq!(exceptions.status().rejected, ["1"]);
        }
    }
}
