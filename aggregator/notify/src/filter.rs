//! Parses configured matchers and uses them to filter the alerts that an archive receives.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tiercel_config::{Document, Located};
use tiercel_detection::Matcher;
use tiercel_detection::search::label;
use tiercel_state::ArchiveAlert;

use crate::{Archive, Batching, DeliveryError, Receiver, RejectedAlert};

/// The names of the custom fields that the configuration adds to every alert.
#[derive(Debug, Default)]
pub struct CustomFields(pub Vec<String>);

impl CustomFields {
    pub(crate) fn contains(&self, name: &str) -> bool {
        self.0.iter().any(|custom| custom == name)
    }

    /// Returns a hint if `name` is neither a custom field nor a known alert label.
    pub(crate) fn hint(&self, name: &str) -> Option<String> {
        label::hint(name).filter(|_| !self.contains(name))
    }
}

/// Parses configured matchers, reporting errors and unknown labels to `document`.
pub fn read_matchers(
    sources: &[Located<String>],
    custom_fields: &CustomFields,
    document: &mut Document,
) -> Vec<Matcher> {
    let mut matchers = Vec::new();
    for source in sources {
        let matcher = match Matcher::parse(&source.value) {
            Ok(matcher) => matcher,
            Err(error) => {
                document.error(source, error.to_string());
                continue;
            }
        };

        let (label, operator, _) = matcher.parts();
        check_label(source, label, custom_fields, document);

        // Warn about multiline regexes, because YAML folds each line break into a space.
        if operator.ends_with('~')
            && let Some((_, pattern)) = source.value.split_once('~')
        {
            let start = source.value.len() - pattern.trim_start().len();
            document.warn_if_folded(source, start..source.value.trim_end().len());
        }

        matchers.push(matcher);
    }
    matchers
}

/// Warns if `name` isn't a known alert label.
pub fn check_label(
    location: &Located<String>,
    name: &str,
    custom_fields: &CustomFields,
    document: &mut Document,
) {
    if let Some(hint) = custom_fields.hint(name) {
        document.warn(location, format!("unknown label `{name}`"), hint);
    }
}

/// An archive that only receives alerts that satisfy every matcher. It gets no incident activity,
/// which lacks most of the fields that matchers use.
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

    fn wants_backfill(&self) -> bool {
        self.archive.wants_backfill()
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

        // As in syslog, `priority <= error` means error or worse. Only the second alert matches:
        // the first isn't severe enough, and the third is from a different host.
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

        // A batch with no matching alerts still succeeds.
        crate::store_or_skip(&*archive, &alerts[..1], false)
            .await
            .unwrap();
        crate::store_or_skip(&*archive, &alerts, false)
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
