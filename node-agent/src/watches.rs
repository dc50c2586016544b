//! Parses the cluster's watches and matches them against events.

use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use anyhow::{Context as _, anyhow, ensure};
use prost::Message as _;
use tiercel_alert::{FieldValue, Text, Timestamp};
use tiercel_detection::event::{Event, HashedFile, Origin, Process, kinds};
use tiercel_detection::field::{FieldId, origin_value};
use tiercel_detection::indicators::{IndicatorListBuilder, Indicators};
use tiercel_detection::search::SearchCondition;
use tiercel_linux::is_packaged_program;
use tiercel_proto::{WATCHES_MAX, v1};
use tracing::warn;

/// The rule name in a watch's alerts.
pub(crate) const WATCH_RULE: &str = "Watched indicator seen again";

/// The file in the state directory that preserves the watches across restarts.
pub(crate) const WATCHES_FILE: &str = "watches";

/// No cluster has this version, so saved watches are replaced as soon as the agent connects.
const SAVED_VERSION: u64 = u64::MAX;

const WATCH_BYTES_MAX: usize = 2_048;

#[derive(Debug, Default)]
pub struct Watches {
    pub(crate) version: u64,
    watches: Vec<Watch>,
    /// The indicators of all watches, which rule out most events with a single lookup.
    combined: Indicators,
}

#[derive(Debug)]
pub(crate) struct Watch {
    pub(crate) value: String,
    pub(crate) incident: String,
    pub(crate) scope: Option<SearchCondition>,
    expires_at: Timestamp,
    exempt_before: Option<Timestamp>,
    indicator: Indicators,
}

impl Watches {
    pub(crate) fn parse(message: &v1::Watches) -> anyhow::Result<Self> {
        let watches = message.watches.iter();
        ensure!(
            watches.len() <= WATCHES_MAX,
            "expected at most {WATCHES_MAX} watches"
        );
        Ok(Self {
            version: message.version,
            watches: watches
                .clone()
                .map(Watch::parse)
                .collect::<Result<_, _>>()?,
            combined: indicators(watches)?,
        })
    }

    /// Reads the watches that an earlier run saved.
    pub(crate) fn load(directory: &Path) -> Self {
        let path = directory.join(WATCHES_FILE);
        let bytes = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Self::default(),
            result => result.map_err(anyhow::Error::from),
        };

        let saved = bytes.and_then(|bytes| Self::parse(&v1::Watches::decode(&*bytes)?));
        if let Err(error) = &saved {
            warn!(file = %path.display(), %error, "failed to read the saved watches");
        }
        Self {
            version: SAVED_VERSION,
            ..saved.unwrap_or_default()
        }
    }

    pub(crate) fn any_active(&self, now: Timestamp) -> bool {
        self.watches.iter().any(|watch| now < watch.expires_at)
    }

    pub(crate) fn has_hashes(&self) -> bool {
        self.combined.has_hashes()
    }

    /// Returns each watch that matches the event, and its index.
    pub(crate) fn find(
        &self,
        event: &Event,
        sha256: impl Fn(HashedFile) -> Option<Text>,
    ) -> Vec<(usize, &Watch)> {
        let has_indicator = self.combined.find(event, &sha256).is_some();
        let actors = remote_actors(event);
        if !has_indicator && actors.is_empty() {
            return Vec::new();
        }

        let is_match = |watch: &Watch| {
            let unless_exempt = |file| {
                sha256(file)
                    .filter(|_| file == HashedFile::Script || !watch.exempts(&event.process))
            };
            actors.contains(&watch.value)
                || (has_indicator && watch.indicator.find(event, unless_exempt).is_some())
        };
        let watches = self.watches.iter().enumerate();
        watches
            .filter(|(_, watch)| event.time < watch.expires_at && is_match(watch))
            .collect()
    }
}

impl Watch {
    pub(crate) fn parse(message: &v1::Watch) -> anyhow::Result<Self> {
        ensure!(
            message.encoded_len() <= WATCH_BYTES_MAX,
            "watch is too large"
        );
        let scope = (!message.scope.is_empty()).then(|| SearchCondition::parse(&message.scope));
        let timestamp = |millis: u64| Timestamp(millis.saturating_mul(1_000_000));
        let exempt_before = message.exempt_before_unix_millis;

        Ok(Self {
            value: message.value.clone(),
            incident: message.incident.clone(),
            scope: scope
                .transpose()
                .map_err(|error| anyhow!("invalid scope: {}", error.message))?,
            expires_at: timestamp(message.expires_unix_millis),
            exempt_before: (exempt_before != 0).then(|| timestamp(exempt_before)),
            indicator: indicators([message])?,
        })
    }

    /// Returns whether the executable is a system program that the attacker can only have copied.
    fn exempts(&self, process: &Process) -> bool {
        // An image's files are as new as the pull.
        let predates = |time| process.exe_lower_layer || process.exe_changed_at < time;
        is_packaged_program(&process.exe_path) && self.exempt_before.is_some_and(predates)
    }
}

fn indicators<'a>(watches: impl IntoIterator<Item = &'a v1::Watch>) -> anyhow::Result<Indicators> {
    let mut builder = IndicatorListBuilder::default();
    for v1::Watch { value, .. } in watches {
        let is_login = value.contains('@');
        if !is_login {
            builder
                .add_line(value)
                .with_context(|| format!("invalid indicator `{value}`"))?;
        }
    }
    Ok(Indicators(vec![Arc::new(builder.finish(Text::default()))]))
}

/// Returns the watch values for whoever is behind the event: a login, its address, or a server's
/// client.
fn remote_actors(event: &Event) -> Vec<String> {
    let process = &event.process;
    let mut actors = Vec::from_iter(process.server_client().map(ToString::to_string));
    let Some(Origin::RemoteLogin { connection, .. }) = process.origin.as_deref() else {
        return actors;
    };

    // Report the user's own command instead of the message of the day.
    let is_session_startup = event.kind == kinds::EXECVE
        && event.lineage.iter().any(|ancestor| {
            ancestor.key == connection.server && ancestor.session_id == process.session_id
        });
    let open_logins = None;
    if !is_session_startup
        && let Some(user) = origin_value(process, open_logins, FieldId::OriginUser)
        && let FieldValue::Text(user) = user.to_field_value()
    {
        actors.push(format!("{user}@{}", connection.address));
        actors.push(connection.address.to_string());
    }
    actors
}

#[cfg(test)]
mod tests {
    use tiercel_golden::Output;

    use super::*;

    #[test]
    fn reads_golden_watches() {
        let write = |directory: &Path| {
            let watch = v1::Watch {
                value: "192.0.2.1".to_owned(),
                incident: "7".to_owned(),
                expires_unix_millis: 2,
                scope: "hostname = web-1".to_owned(),
                exempt_before_unix_millis: 1,
            };
            let message = v1::Watches {
                version: 3,
                watches: vec![watch],
            };
            fs::write(directory.join(WATCHES_FILE), message.encode_to_vec()).unwrap();
        };

        tiercel_golden::check("watches", Output::Deterministic, write, |directory| {
            let watch = Watches::load(directory).watches.remove(0);
            assert_eq!([watch.value, watch.incident], ["192.0.2.1", "7"]);
            assert_eq!(watch.expires_at, Timestamp(2_000_000));
            assert!(watch.scope.is_some());
        });
    }
}
