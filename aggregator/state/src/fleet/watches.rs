//! Watches: indicators from confirmed attacks, which every agent looks out for until they expire.

use serde::{Deserialize, Serialize};
use tiercel_alert::Text;
use tiercel_config::pluralize;
use tiercel_proto::{AlertId, WATCHES_MAX, v1};

use crate::audit::Change;
use crate::error::UserActionError;
use crate::time::{UnixMillis, rfc3339};

/// See [`v1::Watch`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Watch {
    pub value: Text,
    pub incident: AlertId,
    pub expires_at: UnixMillis,
    pub author: Text,
    /// The author's scope.
    pub scope: Text,
    pub exempt_before: Option<UnixMillis>,
}

impl Watch {
    /// Returns whether a user with this scope may see and end the watch.
    pub fn is_visible_to(&self, scope: &str) -> bool {
        scope.is_empty() || scope == &*self.scope
    }

    fn key(&self) -> (AlertId, &str, &str) {
        (self.incident, &self.value, &self.scope)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum WatchChange {
    /// Ends an incident's watches that are visible to `scope`, or only those for `value`.
    End {
        incident: AlertId,
        value: Option<Text>,
        scope: Text,
    },
    /// Starts or renews watches, which have the same incident, scope and expiry time.
    Start(Vec<Watch>),
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Watches {
    /// Based on the time of the last change, so that a restored cluster doesn't reuse a version.
    version: u64,
    /// Expired watches are removed by the next change.
    watches: Vec<Watch>,
}

impl Watches {
    pub fn version(&self) -> u64 {
        self.version
    }

    pub fn active(&self, now: UnixMillis) -> impl Iterator<Item = &Watch> {
        self.watches
            .iter()
            .filter(move |watch| now < watch.expires_at)
    }

    /// Returns the request that brings an agent up to date.
    pub fn to_request(&self) -> v1::agent_request::Kind {
        let watches = self.watches.iter().map(|watch| v1::Watch {
            value: watch.value.to_string(),
            incident: watch.incident.to_string(),
            expires_unix_millis: watch.expires_at.0,
            scope: watch.scope.to_string(),
            exempt_before_unix_millis: watch.exempt_before.unwrap_or_default().0,
        });
        v1::agent_request::Kind::SetWatches(v1::Watches {
            version: self.version,
            watches: watches.collect(),
        })
    }

    pub(crate) fn apply(
        &mut self,
        change: WatchChange,
        now: UnixMillis,
    ) -> Result<Change, UserActionError> {
        let mut watches = Vec::from_iter(self.active(now).cloned());
        let change = match change {
            WatchChange::Start(started) => start(&mut watches, &started)?,
            WatchChange::End {
                incident,
                value,
                scope,
            } => {
                let ended = Vec::from_iter(watches.extract_if(.., |watch| {
                    watch.incident == incident
                        && watch.is_visible_to(&scope)
                        && value.as_ref().is_none_or(|value| *value == watch.value)
                }));
                if ended.is_empty() {
                    return Err(UserActionError::NotFound);
                }
                Change::new("end watches", incident, list_values(&ended), "")
            }
        };

        self.watches = watches;
        self.version = now.0.max(self.version.saturating_add(1));
        Ok(change)
    }
}

fn start(watches: &mut Vec<Watch>, started: &[Watch]) -> Result<Change, UserActionError> {
    let first = started.first().ok_or(UserActionError::NotFound)?;
    for watch in started {
        watches.retain(|existing| existing.key() != watch.key());
        watches.push(watch.clone());
    }

    // Users with a scope always leave room for those without one.
    let scoped = watches.iter().filter(|watch| !watch.scope.is_empty());
    if watches.len() > WATCHES_MAX || scoped.count() > WATCHES_MAX / 2 {
        return Err(UserActionError::TooMany);
    }

    let after = format!(
        "until {}, {}",
        rfc3339(first.expires_at),
        list_values(started)
    );
    Ok(Change::new("start watches", first.incident, "", after))
}

fn list_values(watches: &[Watch]) -> String {
    let values = Vec::from_iter(watches.iter().map(|watch| &*watch.value));
    format!(
        "{}: {}",
        pluralize(values.len(), "indicator"),
        values.join(", ")
    )
}

#[cfg(test)]
mod tests {
    use tiercel_proto::{Generation, Lane, Sequence, SpoolId};

    use super::*;

    const INCIDENT: AlertId = AlertId {
        spool: SpoolId([7; 16]),
        generation: Generation(1),
        lane: Lane::Critical,
        sequence: Sequence(1),
    };
    const NOW: UnixMillis = UnixMillis(1);
    const EXPIRY: UnixMillis = UnixMillis(100);

    fn start_many(count: usize, scope: &str) -> WatchChange {
        let watches = (0..count).map(|number| Watch {
            value: format!("{number}.test").into(),
            incident: INCIDENT,
            expires_at: EXPIRY,
            author: "ada".into(),
            scope: scope.into(),
            exempt_before: None,
        });
        WatchChange::Start(watches.collect())
    }

    #[test]
    fn limit_rejects_the_whole_change_and_reserves_room_for_unscoped_users() {
        let half = WATCHES_MAX / 2;
        let mut watches = Watches::default();
        watches.apply(start_many(half, "a"), NOW).unwrap();
        for change in [start_many(1, "b"), start_many(half + 1, "")] {
            assert_eq!(watches.apply(change, NOW), Err(UserActionError::TooMany));
            assert_eq!(watches.active(NOW).count(), half);
        }

        // Neither renewed nor expired watches take up room.
        watches.apply(start_many(half, ""), NOW).unwrap();
        watches.apply(start_many(half, ""), NOW).unwrap();
        watches.apply(start_many(1, "b"), EXPIRY).unwrap();
    }

    #[test]
    fn scoped_user_ends_only_the_watches_of_that_scope() {
        let end = |scope: &str| WatchChange::End {
            incident: INCIDENT,
            value: None,
            scope: scope.into(),
        };
        let mut watches = Watches::default();
        for scope in ["", "a", "b"] {
            watches.apply(start_many(1, scope), NOW).unwrap();
        }

        assert_eq!(watches.apply(end("c"), NOW), Err(UserActionError::NotFound));
        for (scope, remaining) in [("a", 2), ("", 0)] {
            let version = watches.version();
            watches.apply(end(scope), NOW).unwrap();
            assert_eq!(watches.active(NOW).count(), remaining);
            assert_ne!(watches.version(), version);
        }
    }
}
