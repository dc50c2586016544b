//! Property tests that run random scripts of commands against the state machine.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::delivery::conversation::SubjectKey;

/// A step in a random script. Agents send their alerts in order, but may retransmit or drop some of
/// them. Notifications are claimed and completed at random.
#[derive(Debug, Clone)]
enum Step {
    Send {
        node: usize,
        rewind: u64,
        items: Vec<String>,
    },
    Direct {
        items: Vec<String>,
    },
    Claim {
        first: u64,
        count: u64,
    },
    Complete {
        id: u64,
        attempt: u32,
        verb: &'static str,
    },
    ExpireClaims {
        id: u64,
        attempt: u32,
    },
    Silence {
        number: u64,
        from: u64,
        length: u64,
        matcher: String,
    },
    ExpireSilence {
        number: u64,
    },
    Acknowledge {
        rule: String,
    },
    Reopen {
        rule: String,
    },
    Resend {
        first: u64,
        count: u64,
    },
    Tick,
}

/// Returns a finding name such as `r1-4`, which is finding 4 of rule `r1`. Findings are spread
/// across three rules.
fn finding_name(number: u8) -> String {
    format!("r{}-{number}", number % 3)
}

/// Generates random steps, each preceded by a delay in milliseconds. See [`super::check`] for the
/// notation.
fn steps() -> impl Strategy<Value = Vec<(u64, Step)>> {
    let suffixes = prop::sample::select(vec![
        "",
        "(critical)",
        "+web-2",
        "+web-2(critical)",
        "+db-7",
    ]);

    // Most batch items are ordinary alerts. The rest exercise inhibition, dropped alerts and
    // invalid alerts.
    let word = prop_oneof![
        8 => (0_u8..12, suffixes, prop::sample::select(vec!["hook", "hook,mail", "chat", "mail,desk", "chat,desk", "pager", "none"]))
            .prop_map(|(rule, suffix, receivers)| format!("{}{suffix}->{receivers}", finding_name(rule))),
        1 => prop::sample::select(vec!["cause", "effect->chat", "both->mail"]).prop_map(str::to_owned),
        1 => (1_u64..9).prop_map(|count| format!("skip:{count}")),
        1 => Just("bad".to_owned()),
    ];
    let items = || prop::collection::vec(word.clone(), 1..12);
    let verbs = prop::sample::select(vec![
        "delivered",
        "failed",
        "timeout",
        "rejected",
        "fail-claim",
    ]);
    let matchers = prop::sample::select(vec![
        "rule=r0",
        "rule=~r[12]",
        "output=r1-4",
        "priority<=warning",
    ]);
    let matchers = matchers.prop_map(str::to_owned);

    // Notification and silence IDs are random, so some won't exist.
    let step = prop_oneof![
        6 => (0_usize..3, 0_u64..6, items()).prop_map(|(node, rewind, items)| Step::Send { node, rewind, items }),
        1 => items().prop_map(|items| Step::Direct { items }),
        3 => (1_u64..80, 1_u64..9).prop_map(|(first, count)| Step::Claim { first, count }),
        4 => (1_u64..80, 1_u32..3, verbs).prop_map(|(id, attempt, verb)| Step::Complete { id, attempt, verb }),
        1 => (1_u64..80, 1_u32..3).prop_map(|(id, attempt)| Step::ExpireClaims { id, attempt }),
        1 => (1_u64..5, 0_u64..900, 0_u64..600, matchers)
            .prop_map(|(number, from, length, matcher)| Step::Silence { number, from, length, matcher }),
        1 => (1_u64..5).prop_map(|number| Step::ExpireSilence { number }),
        1 => (0_u8..12).prop_map(|rule| Step::Acknowledge { rule: finding_name(rule) }),
        1 => (0_u8..12).prop_map(|rule| Step::Reopen { rule: finding_name(rule) }),
        1 => (1_u64..80, 1_u64..9).prop_map(|(first, count)| Step::Resend { first, count }),
        1 => Just(Step::Tick),
    ];
    prop::collection::vec((0_u64..40_000, step), 1..120)
}

/// Converts steps to commands. Also returns the number of alerts that were sent and the number that
/// agents dropped, excluding retransmissions.
fn commands(steps: &[(u64, Step)]) -> (Vec<Command>, u64, u64) {
    let mut now = UnixMillis(0);

    // Apply each command as it is built, because acknowledging or reopening an incident requires
    // the ID that the state assigned to it.
    let mut state = State::default();

    // Track every item sent so far, whether from a node's spool or directly.
    let mut sent: BTreeMap<usize, Vec<String>> = BTreeMap::new();
    let (mut direct, mut commands) = (Vec::new(), Vec::new());
    for (delay_ms, step) in steps {
        now = now.plus_ms(*delay_ms);
        let attempt_arg = |id: &u64, attempt: &u32| format!("{id}/{attempt}");
        let next = match step {
            Step::Send {
                node,
                rewind,
                items,
            } => {
                // Retransmit the node's last `rewind` items, as if an ack was lost.
                let sent = sent.entry(*node).or_default();
                let from = sent.len().saturating_sub(usize::try_from(*rewind).unwrap());
                sent.extend(items.iter().cloned());

                // Sequence numbers start at 1, and a `skip` item consumes one sequence number per
                // dropped alert.
                let first = 1 + sent[..from]
                    .iter()
                    .map(|word| item(word).sequence_count())
                    .sum::<u64>();
                let generation = "1".to_owned();
                let header = [format!("web-{node}"), generation, first.to_string()];
                let words: Vec<&str> = header
                    .iter()
                    .chain(&sent[from..])
                    .map(String::as_str)
                    .collect();
                command(now, "admit", &words)
            }
            Step::Direct { items } => {
                direct.extend(items.iter().cloned());
                command(
                    now,
                    "direct",
                    &items.iter().map(String::as_str).collect::<Vec<_>>(),
                )
            }
            Step::Claim { first, count } => {
                let ids: Vec<String> = (*first..first + count).map(|id| id.to_string()).collect();
                command(
                    now,
                    "claim",
                    &ids.iter().map(String::as_str).collect::<Vec<_>>(),
                )
            }
            Step::Complete { id, attempt, verb } => {
                command(now, verb, &[&attempt_arg(id, attempt)])
            }
            Step::ExpireClaims { id, attempt } => {
                command(now, "expire-claim", &[&attempt_arg(id, attempt)])
            }
            Step::Silence {
                number,
                from,
                length,
                matcher,
            } => {
                let words = [
                    number.to_string(),
                    from.to_string(),
                    (from + length).to_string(),
                    matcher.clone(),
                ];
                command(now, "silence", &words.each_ref().map(String::as_str))
            }
            Step::ExpireSilence { number } => {
                command(now, "expire-silence", &[&number.to_string()])
            }
            Step::Acknowledge { rule } => command_for(&state, now, "acknowledge", &[rule]),
            Step::Reopen { rule } => command_for(&state, now, "reopen", &[rule]),
            Step::Resend { first, count } => {
                let ids: Vec<String> = (*first..first + count).map(|id| id.to_string()).collect();
                command(
                    now,
                    "resend",
                    &ids.iter().map(String::as_str).collect::<Vec<_>>(),
                )
            }
            Step::Tick => command(now, "tick", &[]),
        };
        state.apply(next.clone());
        commands.push(next);
    }

    let (mut alerts, mut dropped) = (0, 0);
    for word in sent.values().flatten().chain(&direct) {
        match item(word) {
            Item::Alert(_) => alerts += 1,
            Item::Skip { count, .. } => dropped += count,
            Item::Invalid { .. } => {}
        }
    }
    (commands, alerts, dropped)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    /// Every alert is counted once, the counters balance after every command, and a replica
    /// restored from a mid-script snapshot reaches an identical state.
    #[test]
    fn replicas_agree_and_nothing_is_lost(steps in steps(), cut in any::<prop::sample::Index>()) {
        let (commands, alerts, _) = commands(&steps);
        let cut = cut.index(commands.len());
        let mut leader = State::default();
        let mut follower = None;
        for (index, command) in commands.into_iter().enumerate() {
            if index == cut {
                follower = Some(snapshot_round_trip(&leader));
            }
            let applied = leader.apply(command.clone());
            prop_assert_eq!(leader.imbalance(), 0);
            if let Some(follower) = &mut follower {
                prop_assert_eq!(follower.apply(command), applied);
            }
        }
        let follower = follower.expect("the cut is within the script");
        prop_assert_eq!(leader.counters().accepted, alerts);
        prop_assert_eq!(leader.render(), follower.render());
        prop_assert_eq!(leader.encode().unwrap(), follower.encode().unwrap());
    }

    /// An alert has the predicted outcome, and its receivers are notified at the predicted time and
    /// no earlier.
    #[test]
    fn predictions_match_outcomes(steps in steps(), rule in 0_u8..12, end in r"(\+|\(critical\))?", receivers in "(hook|chat|desk|pager)(,mail)?") {
        // Predict the outcome of one more alert in a random state, and then admit it.
        let mut state = State::default();
        commands(&steps).0.into_iter().for_each(|command| drop(state.apply(command)));

        // A `+` suffix moves the alert to a new host, web-9.
        let alert = alert(&format!("{}{}", finding_name(rule), end.replace('+', "+web-9")), &receivers);
        let now = state.now().plus_ms(1_000);
        let predicted = state.explain(&alert, &POLICY, now);
        let applied = state.apply(admit(now, vec![Batch { numbering: Numbering::Direct, items: vec![Item::Alert(alert.clone())] }]));
        let record = applied.effects.iter().find_map(|effect| match effect {
            Effect::Record(record) => Some(record),
            Effect::RecordActivity(_) | Effect::NotificationPending { .. } => None,
        });
        let (id, outcome) = (record.unwrap().id, &record.unwrap().outcome);
        prop_assert_eq!(&predicted.outcome, outcome);

        // The alert must not be in the outbox 1ms before the predicted time. It must be there at
        // the predicted time, assuming that the receiver accepts everything instantly.
        for (receiver, at) in predicted.notified_at {
            let has_alert = |state: &State, is_exact: bool| state.outbox.iter().any(|(_, queued)| {
                let is_summarized = queued.subject.key == SubjectKey::RateLimit(alert.rule.clone()) && queued.digest.until == now;
                let is_named = queued.digest.named().any(|entry| {
                    if is_exact { entry.alert_id == id } else { entry.fingerprint == alert.fingerprint }
                });
                queued.receiver == receiver && !queued.is_update() && (is_named || is_summarized)
            });

            let mut later = state.clone();
            if at > now {
                later.apply(Command::Tick { at: UnixMillis(at.0 - 1) });
                prop_assert!(!has_alert(&later, true), "{receiver} before {at}:\n{}", later.render());
            }
            later.apply(Command::Tick { at });
            let earlier: Vec<_> = later.outbox.iter().map(|(id, queued)| (*id, queued.clone())).collect();
            for (id, queued) in earlier {
                if !has_alert(&later, false) {
                    later.outbox.take(id);
                    later.unblock_dependents(&queued, &mut Vec::new());
                }
            }
            // A matching silence that starts in the meantime cancels the notification.
            let is_canceled = later.silences().any(|silence| {
                silence.starts_at > now && silence.starts_at <= at && silence.matchers.all_match(&alert)
            });
            prop_assert!(is_canceled || has_alert(&later, false), "{receiver} at {at}:\n{}", later.render());
        }
    }

    /// Alerts dropped by agents are counted once, regardless of retransmissions.
    #[test]
    fn dropped_alerts_are_counted_once(steps in steps()) {
        let (commands, _, skipped) = commands(&steps);
        let mut state = State::default();
        for command in commands {
            state.apply(command);
        }
        prop_assert_eq!(state.counters().dropped_total(), skipped);
    }
}
