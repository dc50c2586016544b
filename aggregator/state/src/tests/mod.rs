//! State machine tests. Most run a script of commands and compare the output with a snapshot; see
//! [`check`] for the syntax. After every command, the state's counters must account for every
//! alert.

mod agents;
mod changes;
mod conversations;
mod groups;
mod handovers;
mod incidents;
mod lasting;
mod notification_history;
mod outbox;
mod pipeline;
mod properties;
mod quotas;
mod repeats;
mod responses;
mod silences;
mod updates;

use std::fmt::Write as _;
use std::sync::Arc;

use bytes::Bytes;
use expect_test::Expect;
use prost::Message as _;
use tiercel_alert::{
    Alert, Fingerprint, IncidentGroupKey, OriginKey, OriginKind, Priority, RepeatKey, SpreadKey,
    Tactics, Timestamp,
};
use tiercel_proto::envelope::{Generation, Lane, Sequence, SpoolId};
use tiercel_proto::v1;

use super::*;
use crate::codec::FORMAT;

/// A single resource gets a quarter of `rule_burst`, so it can trigger a burst of three
/// notifications.
const POLICY: Policy = Policy {
    dedup_window_ms: 300_000,
    rule_rate_per_minute: 60,
    rule_burst: 12,
    summary_interval_ms: 60_000,
};
const LEADER: Owner = Owner {
    term: 1,
    member_id: 1,
    run_id: 7,
};
const CLAIM_TIMEOUT_MS: u64 = 8_000;

/// Runs a script and compares its output with `expected`. In the output, each command is followed
/// by its indented results.
///
/// Each line of the script is a time in seconds followed by a command:
///
/// - `admit NODE gen=GENERATION seq=FIRST ITEM...` submits a batch from a spool, and
///   `direct ITEM...` submits one without a spool. An item is an [`alert`] with an optional
///   `->RECEIVER,...` suffix, `skip:COUNT` for dropped alerts, or `bad` for an invalid alert.
/// - `claim ID...` starts delivery attempts. Notifications are numbered from 1.
/// - `delivered`, `failed`, `timeout`, `refused` (a retryable rejection) and `rejected` (a
///   permanent rejection) complete the attempt `ID/ATTEMPT`.
/// - `sent ID/ATTEMPT REFERENCE` delivers a message that can be updated later.
/// - `expire-claim ID/ATTEMPT` expires a claim. `fail-claim` is its at-most-once equivalent.
/// - `resend ID...`, `retry RECEIVER` and `watchdog RECEIVER` trigger notifications.
/// - `silence NUMBER FROM UNTIL MATCHER...` and `expire-silence NUMBER` manage silences. Times are
///   in seconds, and matchers can't contain spaces.
/// - `acknowledge ORIGIN`, `reopen ORIGIN` and `resolve ORIGIN CLASSIFICATION` triage the origin's
///   latest incident.
/// - `heartbeat AGENT`, `stopped AGENT`, `missed AGENT STATE` and `remove-agent AGENT` update an
///   agent. `STATE` is the state that the leader last saw.
/// - `tick` advances the clock, and `show` prints the state.
#[track_caller]
fn check(script: &str, expected: Expect) {
    let mut state = State::default();
    let mut output = String::new();
    for line in script
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty())
    {
        run_line(&mut state, line, &mut output);
        assert_eq!(state.imbalance(), 0, "after `{line}`:\n{}", state.render());
    }
    expected.assert_eq(&output);
}

/// Runs one line of a script (see [`check`]), and appends the line and its results to `output`.
fn run_line(state: &mut State, line: &str, output: &mut String) {
    let mut words = line.split_whitespace();
    let at = UnixMillis(
        words
            .next()
            .unwrap()
            .strip_suffix('s')
            .unwrap()
            .parse::<u64>()
            .unwrap()
            * 1000,
    );
    let verb = words.next().unwrap();
    let rest: Vec<&str> = words.collect();
    if verb == "show" {
        output.push_str(&state.render());
        return;
    }

    // Scripts omit the leader's hourly ticks, so don't treat gaps as clock jumps.
    state.expiry_clock.confirm(at);
    let result = state.apply(command_for(state, at, verb, &rest));
    assert!(state.incidents.quotas_are_consistent(), "after `{line}`");
    writeln!(output, "{line}").unwrap();
    describe_result(&result, output);
}

pub(crate) fn ada() -> Author {
    Author::new(AuthorKind::Certificate, "ada")
}

/// Builds the command for a script line. See [`check`] for the syntax.
pub(crate) fn command_for(state: &State, at: UnixMillis, verb: &str, args: &[&str]) -> Command {
    let (decision, note) = match verb {
        "acknowledge" => (Decision::Acknowledge, "mine"),
        "reopen" => (Decision::Reopen, ""),
        "resolve" => {
            let mut classifications = Classification::ALL.into_iter();
            let classification = classifications
                .find(|class| class.name() == args[1])
                .unwrap();
            (Decision::Resolve(Some(classification)), "known")
        }
        _ => return command(at, verb, args),
    };

    let incident = latest_incident(state, args[0]).map(|incident| incident.as_seen());
    decide(at, Vec::from_iter(incident), decision, note)
}

fn decide(at: UnixMillis, incidents: Vec<SeenIncident>, decision: Decision, note: &str) -> Command {
    let action = UserAction::Decide {
        incidents,
        decision,
        note: note.into(),
    };
    Command::UserAction {
        at,
        author: ada(),
        action,
    }
}

fn run_script(state: &mut State, script: &[&str]) {
    for line in script {
        run_line(state, line, &mut String::new());
    }
}

/// Delivers a receiver's due notifications in the worst order that the outbox allows, newest first.
fn deliver_due(state: &mut State, receiver: &str, reference: Option<&str>) -> Vec<Notification> {
    let at = state.now();
    let mut delivered = Vec::new();
    while let Some(id) = state.due(&receiver.into(), at, usize::MAX).pop() {
        state.apply(command(at, "claim", &[&id.to_string()]));
        let notification = state.notification(id).unwrap().unwrap();
        let attempt = format!("{id}/{}", notification.attempt);
        state.apply(match reference {
            Some(reference) => command(at, "sent", &[&attempt, reference]),
            None => command(at, "delivered", &[&attempt]),
        });
        delivered.push(notification);
    }
    assert_eq!(state.imbalance(), 0);
    delivered
}

fn latest_incident<'a>(state: &'a State, origin: &str) -> Option<&'a Arc<Incident>> {
    let matching = state
        .incidents
        .iter()
        .filter(|incident| &*incident.origin.name == origin);
    matching.max_by_key(|incident| (incident.first_at, incident.id))
}

/// Like [`command_for`], but only for commands that don't depend on the state.
pub(crate) fn command(at: UnixMillis, verb: &str, args: &[&str]) -> Command {
    let completion = |result: AttemptResult| {
        let completions = args
            .iter()
            .map(|text| parse_attempt(text))
            .map(|(id, attempt)| Completion {
                id,
                attempt,
                result: result.clone(),
            });
        Command::Complete {
            at,
            owner: LEADER,
            completions: completions.collect(),
        }
    };
    match verb {
        "admit" => admit(at, vec![batch(args)]),
        "direct" => admit(
            at,
            vec![Batch {
                numbering: Numbering::Direct,
                items: items(args),
            }],
        ),
        "claim" => {
            let ids = args
                .iter()
                .map(|id| NotificationId(id.parse().unwrap()))
                .collect();
            Command::Claim {
                at,
                owner: LEADER,
                timeout_ms: CLAIM_TIMEOUT_MS,
                ids,
            }
        }
        "delivered" => completion(AttemptResult::Delivered { reference: None }),
        "sent" => {
            let (id, attempt) = parse_attempt(args[0]);
            let result = AttemptResult::Delivered {
                reference: Some(args[1].into()),
            };
            Command::Complete {
                at,
                owner: LEADER,
                completions: vec![Completion {
                    id,
                    attempt,
                    result,
                }],
            }
        }

        "failed" => completion(retry(at, false, "no route to host")),
        "timeout" => completion(retry(at, true, "timed out")),
        "refused" => completion(AttemptResult::Retry {
            due: at.plus_ms(10_000),
            may_have_arrived: false,
            was_rejected: true,
            error: "400".into(),
        }),
        "rejected" => completion(AttemptResult::Failed {
            reason: FailureReason::Rejected,
            error: "404".into(),
        }),
        "expire-claim" => Command::ExpireClaims {
            at,
            to_retry: args.iter().map(|text| parse_attempt(text)).collect(),
            to_fail: Vec::new(),
        },
        "fail-claim" => Command::ExpireClaims {
            at,
            to_retry: Vec::new(),
            to_fail: args.iter().map(|text| parse_attempt(text)).collect(),
        },
        "resend" => {
            let ids = args
                .iter()
                .map(|id| NotificationId(id.parse().unwrap()))
                .collect();
            Command::UserAction {
                at,
                author: ada(),
                action: UserAction::ResendDeadLetters { ids },
            }
        }
        "retry" => Command::UserAction {
            at,
            author: ada(),
            action: UserAction::RetryNow {
                receiver: args[0].into(),
            },
        },
        "tick" => Command::Tick { at },
        "silence" => Command::UserAction {
            at,
            author: ada(),
            action: UserAction::SetSilence(silence(args)),
        },
        "expire-silence" => Command::UserAction {
            at,
            author: ada(),
            action: UserAction::ExpireSilence {
                id: silence_id(args[0]),
            },
        },
        "heartbeat" => update_agents(
            at,
            args[0],
            AgentChange::Heartbeat(AgentReport {
                version: "1".into(),
                ..AgentReport::default()
            }),
            "online",
        ),
        "stopped" => update_agents(
            at,
            args[0],
            AgentChange::Stopped(crate::StopCause::PowerOff),
            "unused",
        ),
        "missed" => {
            let previous_state = AgentState::ALL
                .into_iter()
                .find(|state| state.name() == args[1])
                .unwrap();
            update_agents(
                at,
                args[0],
                AgentChange::Missed {
                    previous_state,
                    absence: Absence::Offline,
                },
                "offline",
            )
        }
        "watchdog" => Command::SendWatchdog {
            at,
            alert: alert("watchdog", args[0]).into(),
        },
        "remove-agent" => Command::UserAction {
            at,
            author: ada(),
            action: UserAction::RemoveAgent {
                agent: args[0].into(),
            },
        },
        other => panic!("unknown verb {other}"),
    }
}

fn update_agents(at: UnixMillis, agent: &str, change: AgentChange, rule: &str) -> Command {
    agent_update(at, agent, change, agent_alert(agent, rule, "hook"))
}

fn agent_alert(agent: &str, rule: &str, receivers: &str) -> StoredAlert {
    let alert = alert(&format!("agent/{rule}+{agent}"), receivers);
    StoredAlert {
        origin: tiercel_alert::Origin {
            kind: OriginKind::Component,
            ..alert.origin.clone()
        },
        sender: Sender::cluster(),
        is_recovery: rule == "online",
        priority: if rule == "online" {
            Priority::Notice
        } else {
            Priority::Warning
        },
        ..alert
    }
}

fn agent_update(at: UnixMillis, agent: &str, change: AgentChange, alert: StoredAlert) -> Command {
    let update = AgentUpdate {
        agent: agent.into(),
        last_heartbeat_at: at,
        change,
        alert: Some(alert),
    };
    Command::UpdateAgents(AgentUpdates {
        at,
        policy: POLICY,
        updates: vec![update],
    })
}

fn silence(words: &[&str]) -> Silence {
    let [number, from, until, matchers @ ..] = words else {
        panic!("silence NUMBER FROM UNTIL MATCHER...")
    };
    let seconds = |text: &str| UnixMillis(text.parse::<u64>().unwrap() * 1000);
    Silence {
        id: silence_id(number),
        matchers: Matchers::new(matchers.iter().map(|text| text.parse().unwrap()).collect()),
        starts_at: seconds(from),
        ends_at: seconds(until),
        author: "mallory".into(),
        comment: "known".into(),
        updated_at: UnixMillis(0),
        alerts: 0,
        recurrence: None,
    }
}

fn hash(text: &str) -> u128 {
    crate::keys::hash_strings(0, [text])
}

fn silence_id(number: &str) -> uuid::Uuid {
    uuid::Uuid::from_u128(number.parse().unwrap())
}

fn retry(at: UnixMillis, may_have_arrived: bool, error: &str) -> AttemptResult {
    AttemptResult::Retry {
        due: at.plus_ms(10_000),
        may_have_arrived,
        was_rejected: false,
        error: error.into(),
    }
}

fn admit(received_at: UnixMillis, batches: Vec<Batch>) -> Command {
    Command::Admit(Admission {
        received_at,
        policy: POLICY,
        batches,
    })
}

fn batch(words: &[&str]) -> Batch {
    let [node, generation, first, rest @ ..] = words else {
        panic!("admit NODE gen=GENERATION seq=FIRST ITEM...")
    };
    // `web-1=a` is agent `web-1` with spool `a`. For a plain `web-1`, the spool is named after the
    // agent.
    let (node, spool) = node.split_once('=').unwrap_or((node, node));
    let mut id = [0; 16];
    id[..spool.len()].copy_from_slice(spool.as_bytes());
    let numbering = Numbering::Spool {
        node: node.into(),
        spool: SpoolId(id),
        generation: Generation(generation.trim_start_matches("gen=").parse().unwrap()),
        lane: Lane::Important,
        first: Sequence(first.trim_start_matches("seq=").parse().unwrap()),
        previous_time_nanos: None,
    };
    Batch {
        numbering,
        items: items(rest),
    }
}

fn items(words: &[&str]) -> Vec<Item> {
    words.iter().map(|word| item(word)).collect()
}

fn item(word: &str) -> Item {
    match word.split_once(':') {
        Some(("skip", count)) => Item::Skip {
            count: count.parse().unwrap(),
            reason: "spool full".into(),
        },
        Some(_) => panic!("unknown item {word}"),
        None if word == "bad" => Item::Invalid {
            reason: "alert names no rule".into(),
        },
        None => {
            let (rule, receivers) = word.split_once("->").unwrap_or((word, "hook"));
            Item::Alert(alert(rule, receivers))
        }
    }
}

/// Builds an alert from the notation `[ORIGIN/]RULE[-NUMBER][+HOST][(PRIORITY)]`.
///
/// * Each `NUMBER` is a separate finding. `PRIORITY` is `critical` or `notice`, and defaults to a
///   warning. The host defaults to `web-1` and is also the sender.
/// * The origin is named `ORIGIN`, or `ORIGIN+HOST` if a host is given. `ORIGIN` defaults to the
///   finding's name, which gives each finding its own incident.
/// * `+=HOST` leaves the host out of the origin and finding, as with workload replicas.
/// * An `ORIGIN` that starts with `nightly` is unattended work, whose repeats people don't hear of.
///
/// `receivers` is a comma-separated list, `none` for no route, or `muted` for a muted route.
fn alert(notation: &str, receivers: &str) -> StoredAlert {
    let (origin, rule) = notation
        .split_once('/')
        .map_or((None, notation), |(origin, rule)| (Some(origin), rule));
    let finding = rule.split('(').next().unwrap();
    let (activity, host) = finding.split_once('+').unwrap_or((finding, ""));
    let origin = origin.unwrap_or(activity);

    let (kind, origin_name, hostname) = match (host, host.strip_prefix('=')) {
        ("", _) => (OriginKind::Host, origin.to_owned(), "web-1"),
        (_, Some(replica)) => (OriginKind::Workload, origin.to_owned(), replica),
        (_, None) => (OriginKind::Host, format!("{origin}+{host}"), host),
    };
    let resource = if kind == OriginKind::Workload {
        "web-1"
    } else {
        hostname
    };

    let alert = Alert {
        time: Timestamp(0),
        rule: rule.into(),
        priority: if rule.starts_with("critical") || rule.ends_with("(critical)") {
            Priority::Critical
        } else if rule.ends_with("(notice)") {
            Priority::Notice
        } else {
            Priority::Warning
        },
        source: "syscall".into(),
        hostname: hostname.into(),
        output: rule.into(),
        fields: Vec::new(),
        tags: [].into_iter().collect(),
        processes: Vec::new(),
    };
    let name = activity.split('-').next().unwrap();
    StoredAlert {
        time_nanos: 0,
        rule: name.into(),
        priority: alert.priority,
        hostname: alert.hostname.clone(),
        sender: Sender {
            kind: SenderKind::Agent,
            name: alert.hostname.clone(),
        },
        resource: resource.into(),
        pod: "".into(),
        origin: tiercel_alert::Origin {
            key: OriginKey(hash(&origin_name)),
            kind,
            cluster: "".into(),
            host: "".into(),
            user: "".into(),
            address: "".into(),
            name: origin_name.as_str().into(),
            users: [].into(),
            token_workload: "".into(),
        },
        incident_group: IncidentGroupKey(hash(&format!("{origin}/{name}"))),
        tactics: Tactics::default(),
        is_recovery: false,
        outage: None,
        repeat_key: origin
            .starts_with("nightly")
            .then(|| RepeatKey(hash(&format!("{origin_name}/{activity}")))),
        fingerprint: Fingerprint(hash(&format!("{origin_name}/{activity}"))),
        spread_key: SpreadKey(hash(&format!("{origin}/{activity}"))),
        targets: receivers
            .split(',')
            .filter(|name| !["none", "muted"].contains(name))
            .map(target)
            .collect(),
        muted_by: (receivers == "muted").then(|| "night".into()),
        response: None,
        exec: None,
        inhibitions: inhibitions(name).into(),
        body: Bytes::from(v1::Alert::from(&alert).encode_to_vec()),
        processes: Vec::new().into(),
    }
}

/// Builds an alert that an agent raised on its own node.
pub(crate) fn alert_from(node: &str, rule: &str) -> StoredAlert {
    let sender = Sender {
        kind: SenderKind::Agent,
        name: node.into(),
    };
    StoredAlert {
        hostname: node.into(),
        sender,
        resource: node.into(),
        ..alert(rule, "hook")
    }
}

/// Returns the target for a receiver named in a script. `chat` has a single group with a
/// `group_wait` of 10 seconds, a `group_interval` of 1 minute and a `repeat_interval` of 10
/// minutes. `desk` is the same but has no `group_wait`. `pager`, `slack` and `inbox` are read by
/// people, `pagerduty` can also raise a page's priority, and all other receivers are
/// integrations. `tickets` subscribes to incident changes.
fn target(receiver: &str) -> Target {
    let wait_ms = match receiver {
        "chat" => 10_000,
        "desk" => 0,
        "pager" | "slack" | "inbox" => {
            return Target {
                audience: Audience::People,
                ..Target::ungrouped(receiver)
            };
        }
        "pagerduty" => {
            return Target {
                audience: Audience::EscalatingPager,
                ..Target::ungrouped(receiver)
            };
        }
        "tickets" => {
            return Target {
                wants_changes: true,
                ..Target::ungrouped(receiver)
            };
        }
        _ => return Target::ungrouped(receiver),
    };
    let key = GroupKey(if receiver == "chat" { 1 } else { 2 });
    let labels = vec![("source".into(), "syscall".into())];
    let group = Grouping {
        key,
        labels,
        wait_ms,
        interval_ms: 60_000,
        repeat_interval_ms: 600_000,
    };
    Target {
        receiver: receiver.into(),
        audience: Audience::Integrations,
        wants_changes: false,
        group: Some(Arc::new(group)),
    }
}

/// Returns the inhibitions for a rule. `cause` inhibits `effect` for a minute, and `both` is both a
/// source and a target.
fn inhibitions(rule: &str) -> Vec<Inhibition> {
    let inhibition = |source_for_ms, is_target| {
        vec![Inhibition {
            key: InhibitionKey(7),
            source_for_ms,
            is_target,
        }]
    };
    match rule {
        "cause" => inhibition(Some(60_000), false),
        "effect" => inhibition(None, true),
        "both" => inhibition(Some(60_000), true),
        _ => Vec::new(),
    }
}

fn parse_attempt(text: &str) -> (NotificationId, u32) {
    let (id, attempt) = text.split_once('/').unwrap();
    (
        NotificationId(id.parse().unwrap()),
        attempt.parse().unwrap(),
    )
}

/// Appends a command's reply and effects to the script output. Each alert is printed as
/// `SEQUENCE RULE OUTCOME`.
fn describe_result(apply_result: &ApplyResult, output: &mut String) {
    match &apply_result.reply {
        Reply::Admitted(replies) => {
            for reply in replies {
                writeln!(output, "  {reply:?}").unwrap();
            }
        }
        Reply::Claimed(granted) => {
            let granted = granted
                .iter()
                .map(|(id, attempt)| format!("{id}/{attempt}"))
                .collect::<Vec<_>>();
            writeln!(output, "  granted [{}]", granted.join(" ")).unwrap();
        }
        Reply::Done | Reply::UserAction(Ok(())) => {}
        Reply::MembershipChanged(result) => writeln!(output, "  {result:?}").unwrap(),
        Reply::UserAction(Err(error)) => writeln!(output, "  rejected: {error}").unwrap(),
    }
    for effect in &apply_result.effects {
        match effect {
            Effect::Record(record) => {
                let outcome = match &record.outcome {
                    AlertOutcome::Notified { receivers } => {
                        format!("notified {}", receivers.join(" "))
                    }
                    AlertOutcome::Duplicate { of } => {
                        format!("duplicate of {}, seen {}", of.sequence, record.seen)
                    }
                    AlertOutcome::RateLimited => "rate limited".to_owned(),
                    AlertOutcome::NoRoute => "no route".to_owned(),
                    AlertOutcome::Acknowledged { by } => format!("acknowledged by {by}"),
                    AlertOutcome::Inhibited { by } => format!("inhibited by {}", by.sequence),
                    AlertOutcome::Silenced { by, .. } => format!("silenced by {}", by.as_u128()),
                    AlertOutcome::Muted { by } => format!("muted by {by}"),
                };
                writeln!(
                    output,
                    "  {} {} {outcome}",
                    record.id.sequence, record.alert.rule
                )
                .unwrap();
            }
            Effect::RecordActivity(_) => unreachable!("these scripts send no activity"),
            Effect::NotificationPending { receiver } => {
                writeln!(output, "  enqueued for {receiver}").unwrap()
            }
        }
    }
}

fn snapshot_round_trip(state: &State) -> State {
    State::decode(&state.encode().unwrap()).unwrap()
}

/// Delivers notifications until none are due, and returns them.
///
/// Each simulated receiver responds with the reference needed to update its message later. `slack`
/// and `hook` return a message ID based on the notification ID, such as `m7`. `pager` and `chat`
/// return an empty reference, because they identify messages by their [`MessageKey`]. Other
/// receivers can't update their messages and return no reference.
fn deliver_all(state: &mut State) -> Vec<Notification> {
    let mut delivered = Vec::new();
    while let Some(id) = next_due(state) {
        let at = state.now();
        state.apply(command(at, "claim", &[&id.to_string()]));
        let Some(notification) = state.notification(id) else {
            continue;
        };

        let notification = notification.unwrap();
        let reference = reference_for(&notification);
        complete(state, &notification, AttemptResult::Delivered { reference });
        delivered.push(notification);
    }
    delivered
}

fn next_due(state: &State) -> Option<NotificationId> {
    let receivers = state.pending_receivers();
    receivers
        .flat_map(|receiver| state.due(receiver, state.now(), 100))
        .min()
}

fn reference_for(notification: &Notification) -> Option<tiercel_alert::Text> {
    let existing = notification
        .reference
        .clone()
        .or(notification.thread.clone());
    match &*notification.receiver {
        "slack" | "hook" => {
            Some(existing.unwrap_or_else(|| format!("m{}", notification.id).into()))
        }
        "pager" | "pagerduty" | "chat" => Some("".into()),
        _ => None,
    }
}

fn complete(state: &mut State, notification: &Notification, result: AttemptResult) {
    let completion = Completion {
        id: notification.id,
        attempt: notification.attempt,
        result,
    };
    state.apply(Command::Complete {
        at: state.now(),
        owner: LEADER,
        completions: vec![completion],
    });
}
