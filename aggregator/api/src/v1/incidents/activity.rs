//! Reads the activity of an incident, and says what of it is missing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use tiercel_alert::{Alert, Text};
use tiercel_detection::search::{SearchCondition, quote};
use tiercel_history::{Backend, HistoryError, Query};
use tiercel_proto::journal::{self, ENTRIES_FIELD};
use tiercel_proto::v1::JournalEntry;
use tiercel_proto::v1::journal_entry::Kind;
use tiercel_rest as rest;
use tiercel_state::{Incident, SenderKind, UnixMillis, rfc3339};
use tokio::task::spawn_blocking;

use super::commands::{self, Alerted, Recorded};
use super::{cleanup, indicators};
use crate::auth::Principal;
use crate::resources::activity::{absence_of, refusal_of, time_text};
use crate::resources::{incidents, search};
use crate::{Api, ApiError};

/// Limits for the activity that one request reads. An agent sends about as much in a busy hour. If
/// an incident has several hosts, each host gets an equal part of these limits, so that one host
/// cannot crowd out the others.
const MESSAGES_MAX: usize = 4_000;
const ENTRIES_MAX: usize = 20_000;
const BYTES_MAX: usize = 8 << 20;

/// Messages that are read at a time.
const PAGE_MESSAGES: usize = 100;

/// The entries that the history has for an incident.
#[derive(Debug, Default)]
struct Stored {
    /// Sorted by time, and without the entries that an agent has sent twice.
    entries: Vec<Recorded>,
    /// The hosts with more than the limits permit, each with the arrival of its first unread message.
    cuts: BTreeMap<Text, UnixMillis>,
    /// Whether the history of this member has a gap in the period.
    has_gap: bool,
}

/// Returns the activity of an incident that the user may see. `alerts` are its known alerts.
pub(super) async fn read(
    api: &Api,
    principal: &Principal,
    incident: &Incident,
    alerts: Vec<Alerted>,
) -> Result<rest::Activity, ApiError> {
    let (stored, mut gaps) = match refusal_of(principal.scope()?.as_ref()) {
        Some(reason) => {
            let gap = format!("Only commands with an alert are shown, because {reason}.");
            (Stored::default(), vec![gap])
        }
        None => read_stored(api, principal, incident, &alerts).await?,
    };

    let origin = incident.origin.clone();
    let join = move || {
        let (commands, omitted) = commands::build(&stored.entries, &alerts);
        if omitted > 0 {
            gaps.push(format!(
                "{omitted} commands without an alert are left out of the middle."
            ));
        }
        rest::Activity {
            indicators: indicators::find(&origin, &stored.entries, &alerts),
            cleanup: cleanup::find(&stored.entries, &alerts),
            commands,
            gaps,
        }
    };
    spawn_blocking(join).await.map_err(|_| search::STOPPING)
}

/// Returns the stored entries of an incident, and a sentence for each reason why others may be missing.
async fn read_stored(
    api: &Api,
    principal: &Principal,
    incident: &Incident,
    alerts: &[Alerted],
) -> Result<(Stored, Vec<String>), ApiError> {
    let query = Query {
        filter: incidents::with_ids(principal.filter()?, [incident.id]),
        since: Some(incident.first_at),
        until: Some(incident.ends_at.plus_ms(1)),
        is_oldest_first: true,
        limit: PAGE_MESSAGES,
        ..Query::default()
    };
    let has_removed = api.history.has_removed_activity(&query);

    let hosts = conditions_of_hosts(incident);
    let stored = search::run_in(api, api.history.activity(), query, move |history, query| {
        Stored::read(history, query, &hosts)
    })
    .await?;

    let mut gaps = describe_gaps(api, incident, alerts, &stored);
    if has_removed {
        gaps.push("The retention has removed activity that arrived in this period.".to_owned());
    }
    Ok((stored, gaps))
}

/// Returns conditions that divide the activity of an incident by its hosts. `None` is all activity.
fn conditions_of_hosts(incident: &Incident) -> Vec<Option<SearchCondition>> {
    let names = Vec::from_iter(
        incident
            .contributors
            .iter()
            .map(|it| quote(&it.sender.name)),
    );
    if names.len() <= 1 {
        return vec![None];
    }

    // With `agents.honor_hostnames`, the name of a host can differ from that of its agent.
    let others = format!("not hostname in ({})", names.join(","));
    let texts = names
        .iter()
        .map(|name| format!("hostname = {name}"))
        .chain([others]);
    texts
        .map(|text| SearchCondition::parse(&text).ok())
        .collect()
}

impl Stored {
    fn read(
        history: &dyn Backend,
        query: &Query,
        hosts: &[Option<SearchCondition>],
    ) -> Result<Self, HistoryError> {
        let mut stored = Self::default();
        for host in hosts {
            let mut query = query.clone();
            query.filter.conditions.extend(host.clone());
            stored.read_part(history, query, hosts.len())?;
        }

        stored
            .entries
            .sort_by(|one, other| order(one).cmp(&order(other)));
        stored
            .entries
            .dedup_by(|one, other| order(one) == order(other));
        Ok(stored)
    }

    /// Adds the entries that match a query, until the limit for messages, entries or bytes is
    /// reached. Each limit is divided by `parts`, because that many calls share it.
    fn read_part(
        &mut self,
        history: &dyn Backend,
        mut query: Query,
        parts: usize,
    ) -> Result<(), HistoryError> {
        let entries_max = self.entries.len() + ENTRIES_MAX / parts;
        let mut messages = 0;
        let mut bytes = 0;

        loop {
            let page = history.query(&query)?;
            self.has_gap |= page.missing.is_some();
            for message in &page.alerts {
                let (hostname, entries) = parse(&message.alert_json);
                let is_full = messages >= MESSAGES_MAX / parts
                    || bytes >= BYTES_MAX / parts
                    || self.entries.len() >= entries_max;
                if is_full {
                    self.cuts.insert(hostname, message.cursor.received_at);
                    return Ok(());
                }

                messages += 1;
                let texts = entries
                    .iter()
                    .flat_map(|it| it.texts().into_iter().chain([&*it.user]));
                bytes += texts.map(str::len).sum::<usize>();
                let on_host = |entry| Recorded {
                    hostname: hostname.clone(),
                    entry,
                };
                self.entries.extend(entries.into_iter().map(on_host));
            }

            query.after = page.next_cursor;
            if query.after.is_none() || query.cancelled.load(Ordering::Relaxed) {
                return Ok(());
            }
        }
    }
}

/// Returns the host and the entries of a stored message.
fn parse(json: &str) -> (Text, Vec<JournalEntry>) {
    let Ok(message) = Alert::from_falco_json(json) else {
        return Default::default();
    };
    let entries = journal::unpack(message.text(ENTRIES_FIELD).unwrap_or_default());
    (message.hostname, entries)
}

/// Returns what sorts entries by time, and is equal only for two copies of the same entry.
fn order(recorded: &Recorded) -> (u64, &str, u32, i32, &str) {
    let JournalEntry {
        time_unix_micros,
        pid,
        kind,
        target,
        ..
    } = &recorded.entry;
    (*time_unix_micros, &recorded.hostname, *pid, *kind, target)
}

/// Returns a sentence for each reason why commands may be missing.
fn describe_gaps(
    api: &Api,
    incident: &Incident,
    alerts: &[Alerted],
    stored: &Stored,
) -> Vec<String> {
    let mut gaps = Vec::new();
    if alerts
        .iter()
        .any(|it| it.sender.kind == SenderKind::HttpInput)
    {
        gaps.push(
            "Alerts from Falco come without other activity, because only Tiercel's agent keeps a journal."
                .to_owned(),
        );
    }

    let has_sent = BTreeSet::from_iter(stored.entries.iter().map(|it| &it.hostname));

    let of_processes = alerts.iter().filter(|it| it.is_of_journaled_process());
    let agents = BTreeMap::from_iter(of_processes.map(|it| (&it.alert.hostname, &it.sender.name)));
    for (host, agent) in agents {
        if let Some(absence) = absence_of(api, agent, incident.ends_at) {
            gaps.push(format!("Later activity on {host} is unknown: {absence}."));
        }
        if !has_sent.contains(host) {
            gaps.push(no_activity_from(host, incident));
        }
    }

    gaps.extend(reported_gaps(&stored.entries));
    if stored.has_gap {
        gaps.push("This member lacks some of the activity that arrived in this period.".to_owned());
    }
    for (host, time) in &stored.cuts {
        let time = rfc3339(*time);
        gaps.push(format!(
            "What {host} has sent from {time} on is too much to show."
        ));
    }
    gaps
}

fn no_activity_from(host: &str, incident: &Incident) -> String {
    if !incident.needs_decision() {
        return format!("{host} sends other activity only after a warning.");
    }
    format!(
        "Only commands with an alert are known of {host}. Its journal is disabled, or its activity \
         has not arrived or is no longer stored."
    )
}

/// Describes the gaps that agents have sent. The gaps of a host with the same cause are one sentence.
fn reported_gaps(entries: &[Recorded]) -> Vec<String> {
    /// Limit for the sentences about one host, whose agent chooses the reasons.
    const OF_HOST_MAX: usize = 6;

    // Reasons with the same cause differ only in their numbers.
    let mut by_cause: BTreeMap<(&Text, String), Vec<&JournalEntry>> = BTreeMap::new();
    for Recorded { hostname, entry } in entries.iter().filter(|it| it.entry.kind() == Kind::Gap) {
        let cause = entry.target.replace(|it: char| it.is_ascii_digit(), "");
        by_cause.entry((hostname, cause)).or_default().push(entry);
    }

    let mut counts: BTreeMap<&Text, usize> = BTreeMap::new();
    let mut sentences = Vec::new();
    for ((host, _), gaps) in by_cause {
        let count = counts.entry(host).or_default();
        *count += 1;
        if *count > OF_HOST_MAX {
            continue;
        }

        let time = time_text(gaps[0].time_unix_micros);
        let again = match gaps.len() {
            1 => String::new(),
            times => format!(" This has happened {times} times."),
        };
        let reason = &gaps[0].target;
        sentences.push(format!(
            "Activity on {host} may be missing before {time}: {reason}.{again}"
        ));
    }
    sentences
}
