//! Properties that hold for every script.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::delivery::conversation::SubjectKey;

/// A step of a random script. Agents send in order, retransmit and skip alerts; notifications are
/// claimed and completed at random.
#[derive(Debug, Clone)]
enum Step {
    Send {
        node: usize,
        back: u64,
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

/// Returns the name of a finding such as `r1-4`. The findings share three rules.
fn name(rule: u8) -> String {
    format!("r{}-{rule}", rule % 3)
}

/// Generates random steps, each with the milliseconds that pass before it. Alerts have the notation
/// of the scripts (see [`super::check`]), and the numbers before `=>` are weights.
fn steps() -> impl Strategy<Value = Vec<(u64, Step)>> {
    // What follows the name of a finding: `+HOST` for another host, and `^` for a critical alert.
    let finding = prop::sample::select(vec!["", "^", "+web-2", "+web-2^", "+db-7"]);

    // One item of a batch. Most are alerts, written `FINDING@RECEIVERS`. The others take part in an
    // inhibition, stand for alerts that the agent dropped (`skip`), or are invalid (`bad`).
    let word = prop_oneof![
        8 => (0_u8..12, finding, prop::sample::select(vec!["hook", "hook,mail", "chat", "mail,desk", "chat,desk", "pager", "none"]))
            .prop_map(|(rule, finding, receivers)| format!("{}{finding}@{receivers}", name(rule))),
        1 => prop::sample::select(vec!["cause", "effect@chat", "both@mail"]).prop_map(str::to_owned),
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

    // The IDs of notifications and silences are guessed, so some steps name unknown ones.
    let step = prop_oneof![
        6 => (0_usize..3, 0_u64..6, items()).prop_map(|(node, back, items)| Step::Send { node, back, items }),
        1 => items().prop_map(|items| Step::Direct { items }),
        3 => (1_u64..80, 1_u64..9).prop_map(|(first, count)| Step::Claim { first, count }),
        4 => (1_u64..80, 1_u32..3, verbs).prop_map(|(id, attempt, verb)| Step::Complete { id, attempt, verb }),
        1 => (1_u64..80, 1_u32..3).prop_map(|(id, attempt)| Step::ExpireClaims { id, attempt }),
        1 => (1_u64..5, 0_u64..900, 0_u64..600, matchers)
            .prop_map(|(number, from, length, matcher)| Step::Silence { number, from, length, matcher }),
        1 => (1_u64..5).prop_map(|number| Step::ExpireSilence { number }),
        1 => (0_u8..12).prop_map(|rule| Step::Acknowledge { rule: name(rule) }),
        1 => (0_u8..12).prop_map(|rule| Step::Reopen { rule: name(rule) }),
        1 => (1_u64..80, 1_u64..9).prop_map(|(first, count)| Step::Resend { first, count }),
        1 => Just(Step::Tick),
    ];
    prop::collection::vec((0_u64..40_000, step), 1..120)
}

/// Converts steps to commands. Also returns the number of alerts and of skipped alerts.
///
/// Each step is written as the words of a line of a script (see [`super::check`]). The two numbers
/// count an item only once, even if it is retransmitted.
fn commands(steps: &[(u64, Step)]) -> (Vec<Command>, u64, u64) {
    let mut now = UnixMillis(0);

    // A decision needs the ID of its incident, which only the state knows.
    let mut state = State::default();

    // All items so far: those that each node has sent, and those that came without a spool.
    let mut sent: BTreeMap<usize, Vec<String>> = BTreeMap::new();
    let (mut direct, mut commands) = (Vec::new(), Vec::new());
    for (passed_ms, step) in steps {
        now = now.plus_ms(*passed_ms);
        let attempt_word = |id: &u64, attempt: &u32| format!("{id}/{attempt}");
        let next = match step {
            Step::Send { node, back, items } => {
                // The batch repeats the last `back` items of its node, as after a lost ack.
                let sent = sent.entry(*node).or_default();
                let from = sent.len().saturating_sub(usize::try_from(*back).unwrap());
                sent.extend(items.iter().cloned());

                // Sequences start at 1, and an item for skipped alerts uses one for each of them.
                let first = 1 + sent[..from]
                    .iter()
                    .map(|word| item(word).sequences())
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
                command(now, verb, &[&attempt_word(id, attempt)])
            }
            Step::ExpireClaims { id, attempt } => {
                command(now, "expire-claim", &[&attempt_word(id, attempt)])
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

    let (mut alerts, mut skipped) = (0, 0);
    for word in sent.values().flatten().chain(&direct) {
        match item(word) {
            Item::Alert(_) => alerts += 1,
            Item::Skip { count, .. } => skipped += count,
            Item::Invalid { .. } => {}
        }
    }
    (commands, alerts, skipped)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    /// Every alert is counted once, the counters balance after every command, and a replica
    /// restored from a snapshot in the middle reaches an identical state.
    #[test]
    fn replicas_agree_and_nothing_is_lost(steps in steps(), cut in any::<prop::sample::Index>()) {
        let (commands, alerts, _) = commands(&steps);
        let cut = cut.index(commands.len());
        let mut leader = State::default();
        let mut follower = None;
        for (index, command) in commands.into_iter().enumerate() {
            if index == cut {
                follower = Some(restored(&leader));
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
        prop_assert_eq!(leader.to_format(FORMAT).unwrap(), follower.to_format(FORMAT).unwrap());
    }

    /// The predicted outcome of an alert is the real one, and its receivers get a notification with
    /// it at the predicted time and not earlier.
    #[test]
    fn predictions_come_true(steps in steps(), rule in 0_u8..12, end in "[+^]?", receivers in "(hook|chat|desk|pager)(,mail)?") {
        // Predict the outcome of one more alert in a random state, and then really admit the alert.
        let mut state = State::default();
        commands(&steps).0.into_iter().for_each(|command| drop(state.apply(command)));

        // `end` varies the alert: `+` moves it to the new host web-9, and `^` makes it critical.
        let alert = alert(&format!("{}{}", name(rule), end.replace('+', "+web-9")), &receivers);
        let now = state.now().plus_ms(1_000);
        let predicted = state.explain(&alert, &POLICY, now);
        let applied = state.apply(admit(now, vec![Batch { numbering: Numbering::Direct, items: vec![Item::Alert(alert.clone())] }]));
        let record = applied.effects.iter().find_map(|effect| match effect {
            Effect::Record(record) => Some(record),
            Effect::RecordActivity(_) | Effect::NotificationPending { .. } => None,
        });
        let (id, outcome) = (record.unwrap().id, &record.unwrap().outcome);
        prop_assert_eq!(&predicted.outcome, outcome);

        // A millisecond before its predicted time, a receiver must have no notification with this
        // alert. At that time it must have one, if it accepts everything at once.
        for (receiver, at) in predicted.notified_at {
            let has_alert = |state: &State, is_exact: bool| state.outbox.iter().any(|(_, row)| {
                let is_summarised = row.subject.key == SubjectKey::Limit(alert.rule.clone()) && row.digest.until == now;
                let is_named = row.digest.named().any(|entry| {
                    if is_exact { entry.alert_id == id } else { entry.fingerprint == alert.fingerprint }
                });
                row.receiver == receiver && !row.is_update() && (is_named || is_summarised)
            });

            let mut later = state.clone();
            if at > now {
                later.apply(Command::Tick { at: UnixMillis(at.0 - 1) });
                prop_assert!(!has_alert(&later, true), "{receiver} before {at}:\n{}", later.render());
            }
            later.apply(Command::Tick { at });
            let earlier: Vec<_> = later.outbox.iter().map(|(id, row)| (*id, row.clone())).collect();
            for (id, row) in earlier {
                if !has_alert(&later, false) {
                    later.outbox.take(id);
                    later.continue_after(&row, &mut Vec::new());
                }
            }
            // A silence that starts in the meantime cancels the notification.
            let is_cancelled = later.silences().any(|silence| {
                silence.starts_at > now && silence.starts_at <= at && silence.matchers.hold(&alert)
            });
            prop_assert!(is_cancelled || has_alert(&later, false), "{receiver} at {at}:\n{}", later.render());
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
