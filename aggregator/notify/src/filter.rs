//! Archives that get only some alerts.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tiercel_config::{Document, Located};
use tiercel_detection::Matcher;
use tiercel_detection::search::label;
use tiercel_state::ArchiveAlert;

use crate::{Archive, Batching, DeliveryError, Receiver, RejectedAlert};

/// Parses the matchers of a configuration, and reports errors and unknown labels to `document`.
pub fn read_matchers(texts: &[Located<String>], document: &mut Document) -> Vec<Matcher> {
    let mut matchers = Vec::new();
    for text in texts {
        let matcher = match Matcher::parse(&text.value) {
            Ok(matcher) => matcher,
            Err(error) => {
                document.error(text, error.to_string());
                continue;
            }
        };

        let (label, operator, _) = matcher.parts();
        check_label(text, label, document);

        // The operators that end with `~` take a regular expression. Warn if it spans several
        // lines, because YAML turns each line break into a space.
        if operator.ends_with('~')
            && let Some((_, pattern)) = text.value.split_once('~')
        {
            let start = text.value.len() - pattern.trim_start().len();
            document.warn_of_folding(text, start..text.value.trim_end().len());
        }

        matchers.push(matcher);
    }
    matchers
}

/// Warns of a label that no alert has.
pub fn check_label(at: &Located<String>, name: &str, document: &mut Document) {
    if let Some(hint) = label::hint(name) {
        document.warn(at, format!("unknown label `{name}`"), hint);
    }
}

/// An archive for the alerts that match all matchers.
#[derive(Debug)]
pub(crate) struct FilteredArchive {
    pub(crate) archive: Arc<dyn Archive>,
    pub(crate) matchers: Vec<Matcher>,
}

impl Receiver for FilteredArchive {
    fn target(&self) -> String {
        self.archive.target()
    }

    fn timeout(&self) -> Duration {
        self.archive.timeout()
    }
}

impl Archive for FilteredArchive {
    fn store<'a>(
        &'a self,
        alerts: &'a [ArchiveAlert],
    ) -> BoxFuture<'a, Result<Vec<RejectedAlert>, DeliveryError>> {
        self.archive.store(alerts)
    }

    fn store_out_of_order<'a>(
        &'a self,
        alert: &'a ArchiveAlert,
    ) -> BoxFuture<'a, Result<Vec<RejectedAlert>, DeliveryError>> {
        self.archive.store_out_of_order(alert)
    }

    fn batching(&self) -> Batching {
        self.archive.batching()
    }

    fn take_warning(&self) -> Option<String> {
        self.archive.take_warning()
    }

    fn selects(&self, alert: &ArchiveAlert) -> bool {
        self.matchers
            .iter()
            .all(|matcher| matcher.matches(&alert.alert))
    }

    fn gets_earlier_alerts(&self) -> bool {
        self.archive.gets_earlier_alerts()
    }
}

#[cfg(test)]
mod tests {
    use tiercel_alert::{Alert, Priority};

    use super::*;
    use crate::{examples, testing};

    #[tokio::test]
    async fn archive_gets_only_matching_alerts() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().display();
        let entry =
            format!("matchers: [priority <= error, hostname = web-1], file: {{path: {path}}}");
        let archive = testing::receivers(&entry).archive("test").unwrap().clone();

        // As in syslog, a smaller priority is more severe, so `priority <= error` means an error or
        // worse. Only the second alert matches: the first is not severe enough, and the third has
        // another host.
        let alerts = [
            (1, Priority::Warning, "web-1"),
            (2, Priority::Error, "web-1"),
            (3, Priority::Alert, "db-1"),
        ];
        let alerts = alerts.map(|(sequence, priority, hostname)| {
            let example = examples::archived(sequence);
            let alert = Alert {
                priority,
                hostname: hostname.into(),
                ..Alert::clone(&example.alert)
            };
            ArchiveAlert {
                alert: alert.into(),
                ..example
            }
        });

        // A batch without any matching alert succeeds too.
        crate::store_or_give_up(&*archive, &alerts[..1], false)
            .await
            .unwrap();
        crate::store_or_give_up(&*archive, &alerts, false)
            .await
            .unwrap();

        let stored = std::fs::read_to_string(&file).unwrap();
        let stored: Vec<_> = stored
            .lines()
            .map(|line| crate::ArchiveAlert::from_json(line).unwrap().alert_id)
            .collect();
        assert_eq!(stored, [alerts[1].alert_id]);
    }
}
