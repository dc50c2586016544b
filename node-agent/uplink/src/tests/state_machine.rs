//! Scripted state machine tests.
//!
//! Each script line has the form `TIME EVENT`, and the snapshot lists the resulting commands. The
//! configured aggregators are `a:1` and `b:1`. Each lane (`critical`, `important` and `rest`) can
//! have four batches in flight.

use std::time::{Duration, Instant};

use expect_test::{Expect, expect};
use tiercel_proto::{Generation, Lane, Sequence, SpoolId};

use crate::addresses::{Addresses, rank};
use crate::spool::StreamId;
use crate::state_machine::{Command, Input, Jitter, StateMachine};

/// The state machine with a fake spool that supplies endless batches of ten alerts for the `unsent`
/// lanes.
struct Harness {
    machine: StateMachine,
    start: Instant,
    unsent: [bool; 3],
    next_sequences: [u64; 3],
    output: String,
}

/// Creates a state machine that ranks the addresses alphabetically.
fn new_machine(configured: &[&str], now: Instant) -> StateMachine {
    let is_alphabetical =
        |seed: &u64| ["a:1", "b:1", "c:1", "d:1"].is_sorted_by_key(|address| rank(*seed, address));
    let seed = (0..u64::MAX).find(is_alphabetical).unwrap();

    let configured = configured.iter().map(ToString::to_string).collect();
    let addresses = Addresses::new(configured, Vec::new(), seed);
    StateMachine::new(addresses, Jitter::from_bits(0), now)
}

fn stream(lane: Lane) -> StreamId {
    StreamId {
        spool: SpoolId([7; 16]),
        generation: Generation(1),
        lane,
    }
}

fn parse_lane(word: &str) -> Lane {
    Lane::ALL
        .into_iter()
        .find(|lane| lane.name() == word)
        .unwrap()
}

impl Harness {
    /// Runs one script line. These events take arguments:
    ///
    /// - `unsent LANE...`: sets the lanes that have alerts to send
    /// - `disconnected JITTER_PERCENT`: 0 selects the shortest backoff
    /// - `ack LANE SEQUENCE`
    /// - `members ADDRESS...`
    /// - `probed ADDRESS`
    /// - `rejected LANE PAUSE_MS [EXPECTED_SEQUENCE]`
    fn run(&mut self, line: &str) {
        let words: Vec<_> = line.split_whitespace().collect();
        let milliseconds: u64 = words[0].strip_suffix("ms").unwrap().parse().unwrap();
        let now = self.start + Duration::from_millis(milliseconds);
        let number = |index: usize| words[index].parse::<u64>().unwrap();
        let input = match words[1] {
            "tick" => return self.tick(milliseconds, now),
            "unsent" => {
                self.unsent = Lane::ALL.map(|lane| words[2..].contains(&lane.name()));
                return self.tick(milliseconds, now);
            }
            "connected" => Input::Connected,
            "disconnected" => {
                // The argument is a percentage of the backoff range.
                let bits = u16::try_from(u64::from(u16::MAX) * number(2) / 100).unwrap();
                Input::Disconnected {
                    jitter: Jitter::from_bits(bits),
                }
            }
            "ack" => Input::Acked {
                stream: stream(parse_lane(words[2])),
                through: Sequence(number(3)),
            },
            "rejected" => Input::Rejected {
                lane: parse_lane(words[2]),
                stream: None,
                pause: Duration::from_millis(number(3)),
                expected: words.get(4).map(|word| Sequence(word.parse().unwrap())),
            },
            "members" => Input::Members {
                addresses: words[2..].iter().map(ToString::to_string).collect(),
            },
            "probed" => Input::ProbeSucceeded {
                address: words[2].to_owned(),
            },
            "replaced" => Input::ClusterReplaced,
            word => panic!("unknown event {word}"),
        };
        let commands = self.machine.handle(input, now);
        self.execute(milliseconds, commands, now);
    }

    fn tick(&mut self, milliseconds: u64, now: Instant) {
        loop {
            let commands = self.machine.handle(
                Input::Tick {
                    unsent: self.unsent,
                },
                now,
            );
            if commands.is_empty() {
                return;
            }
            self.execute(milliseconds, commands, now);
        }
    }

    /// Records each command in the output and simulates the spool.
    fn execute(&mut self, milliseconds: u64, commands: Vec<Command>, now: Instant) {
        for command in commands {
            let line = match command {
                Command::Connect { address } => format!("connect {address}"),
                Command::Disconnect { reason } => format!("disconnect: {reason}"),
                Command::Probe { address } => format!("probe {address}"),
                Command::SendHeartbeat => "heartbeat".to_owned(),
                Command::Ack { stream, through } => format!("ack {} {through}", stream.lane),
                Command::RewindToExpected { stream, sequence } => {
                    format!("expect {} {sequence}", stream.lane)
                }
                Command::Rewind(lane) => {
                    self.next_sequences[lane.index()] = 1;
                    format!("rewind {lane}")
                }
                Command::Send(lane) => {
                    let first = self.next_sequences[lane.index()];
                    self.next_sequences[lane.index()] = first + 10;
                    let sent = Input::Sent {
                        stream: stream(lane),
                        end: Sequence(first + 10),
                    };
                    assert_eq!(self.machine.handle(sent, now), []);
                    format!("send {lane} {first}..{}", first + 10)
                }
            };
            self.output += &format!("{milliseconds}ms {line}\n");
        }
    }
}

#[track_caller]
fn check(script: &str, expected: Expect) {
    let start = Instant::now();
    let machine = new_machine(&["a:1", "b:1"], start);
    let mut harness = Harness {
        machine,
        start,
        unsent: [false; 3],
        next_sequences: [1; 3],
        output: String::new(),
    };
    script
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty())
        .for_each(|line| harness.run(line));
    expected.assert_eq(&harness.output);
}

#[test]
fn urgent_lane_is_sent_first_and_the_window_is_limited() {
    check(
        "0ms tick
         5ms connected
         5ms unsent critical rest",
        expect![[r#"
            0ms connect a:1
            5ms heartbeat
            5ms send critical 1..11
            5ms send critical 11..21
            5ms send critical 21..31
            5ms send critical 31..41
            5ms send rest 1..11
            5ms send rest 11..21
            5ms send rest 21..31
            5ms send rest 31..41
        "#]],
    );
}

#[test]
fn discovered_members_are_tried_along_with_configured_addresses() {
    // The second member list replaces the first, so `c:1` is never tried.
    check(
        "0ms tick
         1ms connected
         2ms members a:1 b:1 c:1
         3ms members d:1 a:1
         4ms disconnected 0
       999ms tick
      1000ms disconnected 0
      9000ms tick
      9001ms disconnected 0
     30000ms tick",
        expect![[r#"
            0ms connect a:1
            4ms rewind critical
            4ms rewind important
            4ms rewind rest
            999ms connect b:1
            1000ms rewind critical
            1000ms rewind important
            1000ms rewind rest
            9000ms connect d:1
            9001ms rewind critical
            9001ms rewind important
            9001ms rewind rest
            30000ms connect a:1
        "#]],
    );
}

#[test]
fn replaced_cluster_is_disconnected() {
    check(
        "0ms tick
         1ms connected
         1ms replaced
         2ms unsent critical
         3ms disconnected 0
       999ms tick",
        expect![[r#"
            0ms connect a:1
            1ms disconnect: aggregator belongs to a cluster that was replaced by a recovered or restored one
            3ms rewind critical
            3ms rewind important
            3ms rewind rest
            999ms connect b:1
        "#]],
    );
}

#[test]
fn ack_opens_the_window_by_whole_batches() {
    check(
        "0ms tick
         0ms connected
         0ms unsent critical
         9ms ack critical 10
         9ms tick
        10ms ack critical 25
        10ms tick",
        expect![[r#"
            0ms connect a:1
            0ms heartbeat
            0ms send critical 1..11
            0ms send critical 11..21
            0ms send critical 21..31
            0ms send critical 31..41
            9ms ack critical 10
            9ms send critical 41..51
            10ms ack critical 25
            10ms send critical 51..61
        "#]],
    );
}

#[test]
fn disconnect_triggers_failover_and_retransmission() {
    // The shortest backoff is 250ms, so the agent connects to the next address at 257ms and resends
    // the same batches.
    check(
        "0ms tick
         0ms connected
         0ms unsent important
         7ms disconnected 0
       200ms tick
       257ms tick
       260ms connected
       260ms tick",
        expect![[r#"
            0ms connect a:1
            0ms heartbeat
            0ms send important 1..11
            0ms send important 11..21
            0ms send important 21..31
            0ms send important 31..41
            7ms rewind critical
            7ms rewind important
            7ms rewind rest
            257ms connect b:1
            260ms heartbeat
            260ms send important 1..11
            260ms send important 11..21
            260ms send important 21..31
            260ms send important 31..41
        "#]],
    );
}

#[test]
fn reconnect_delay_grows_to_a_limit_and_an_ack_resets_it() {
    let start = Instant::now();
    let mut machine = new_machine(&["a:1"], start);
    let mut now = start;
    let mut delays = Vec::new();

    // Connects, optionally receives an ack, disconnects, and records the backoff with maximum
    // jitter.
    let mut fail = |machine: &mut StateMachine, is_acked: bool| {
        machine.handle(Input::Tick { unsent: [true; 3] }, now);
        machine.handle(Input::Connected, now);
        if is_acked {
            machine.handle(
                Input::Acked {
                    stream: stream(Lane::Rest),
                    through: Sequence(1),
                },
                now,
            );
        }
        machine.handle(
            Input::Disconnected {
                jitter: Jitter::from_bits(u16::MAX),
            },
            now,
        );
        delays.push((machine.next_tick(now) - now).as_millis());
        now = machine.next_tick(now);
    };

    // With maximum jitter, the backoff starts at 3 × 250ms and triples with each failure, up to
    // 30s. An ack resets it.
    for _ in 0..7 {
        fail(&mut machine, false);
    }
    fail(&mut machine, true);
    assert_eq!(delays, [750, 2250, 6750, 20250, 30000, 30000, 30000, 750]);
}

#[test]
fn every_address_is_retried_within_the_delay_limit() {
    let mut now = Instant::now();
    let mut machine = new_machine(&["a:1", "b:1", "c:1"], now);
    let mut delays = Vec::new();
    for _ in 0..5 {
        machine.handle(Input::Tick { unsent: [true; 3] }, now);
        let jitter = Jitter::from_bits(u16::MAX);
        machine.handle(Input::Disconnected { jitter }, now);
        delays.push((machine.next_tick(now) - now).as_millis());
        now = machine.next_tick(now);
    }
    assert_eq!(delays, [750, 2250, 6750, 10_000, 10_000]);
}

#[test]
fn rejected_lane_is_paused_and_the_others_continue() {
    // The first rejection pauses `rest` until 303ms, and the second doesn't extend the pause.
    // Meanwhile, an ack lets `critical` send another batch.
    check(
        "0ms tick
         0ms connected
         0ms unsent critical rest
         3ms rejected rest 300
         4ms rejected rest 300
         5ms ack critical 10
         5ms tick
       302ms tick
       303ms tick",
        expect![[r#"
            0ms connect a:1
            0ms heartbeat
            0ms send critical 1..11
            0ms send critical 11..21
            0ms send critical 21..31
            0ms send critical 31..41
            0ms send rest 1..11
            0ms send rest 11..21
            0ms send rest 21..31
            0ms send rest 31..41
            3ms rewind rest
            5ms ack critical 10
            5ms send critical 41..51
            303ms send rest 1..11
            303ms send rest 11..21
            303ms send rest 21..31
            303ms send rest 31..41
        "#]],
    );
}

#[test]
fn expected_sequence_is_applied_before_the_lane_resumes() {
    check(
        "0ms tick
         0ms connected
         0ms unsent important
         1ms rejected important 0 21
         2ms unsent",
        expect![[r#"
            0ms connect a:1
            0ms heartbeat
            0ms send important 1..11
            0ms send important 11..21
            0ms send important 21..31
            0ms send important 31..41
            1ms expect important 21
            1ms rewind important
        "#]],
    );
}

#[test]
fn ignores_expected_sequence_for_batches_sent_before_last_ack() {
    // The ack at 1ms covers the first batch and leaves three in flight. The next three rejections
    // (two at 2ms, one at 61ms) are treated as responses to those batches, so their expected
    // sequence number may be stale and is ignored. Only the rejection at 121ms belongs to a batch
    // sent after the ack and produces an `expect` command.
    check(
        "0ms tick
         0ms connected
         0ms unsent important
         1ms unsent
         1ms ack important 10
         2ms rejected important 0 1
         2ms rejected important 0 1
         60ms unsent important
         60ms unsent
         61ms rejected important 0 1
         120ms unsent important
         120ms unsent
         121ms rejected important 0 1",
        expect![[r#"
            0ms connect a:1
            0ms heartbeat
            0ms send important 1..11
            0ms send important 11..21
            0ms send important 21..31
            0ms send important 31..41
            1ms ack important 10
            2ms rewind important
            60ms send important 1..11
            60ms send important 11..21
            60ms send important 21..31
            60ms send important 31..41
            61ms rewind important
            120ms send important 1..11
            120ms send important 11..21
            120ms send important 21..31
            120ms send important 31..41
            121ms expect important 1
            121ms rewind important
        "#]],
    );
}

#[test]
fn disconnects_after_ack_timeout() {
    // Nothing is acked, so the agent disconnects once, after exactly 20s, and tries the next
    // address 250ms later.
    check(
        "0ms tick
         0ms connected
         0ms unsent critical
     19999ms tick
     20000ms tick
     20001ms tick
     20001ms disconnected 0
     20251ms tick",
        expect![[r#"
            0ms connect a:1
            0ms heartbeat
            0ms send critical 1..11
            0ms send critical 11..21
            0ms send critical 21..31
            0ms send critical 31..41
            19999ms heartbeat
            20000ms disconnect: no ack within 20s
            20001ms rewind critical
            20001ms rewind important
            20001ms rewind rest
            20251ms connect b:1
        "#]],
    );
}

#[test]
fn aggregator_that_only_rejects_is_disconnected() {
    // The agent caps the requested 60s pause at 10s. Rejections don't count as progress, so the ack
    // timeout still fires after 20s.
    check(
        "0ms tick
         0ms connected
         0ms unsent rest
         1ms rejected rest 60000
     10002ms unsent rest
     10003ms rejected rest 60000
     20000ms tick",
        expect![[r#"
            0ms connect a:1
            0ms heartbeat
            0ms send rest 1..11
            0ms send rest 11..21
            0ms send rest 21..31
            0ms send rest 31..41
            1ms rewind rest
            10002ms heartbeat
            10002ms send rest 1..11
            10002ms send rest 11..21
            10002ms send rest 21..31
            10002ms send rest 31..41
            10003ms rewind rest
            20000ms disconnect: no ack within 20s
        "#]],
    );
}

#[test]
fn idle_connection_stays_open_and_sends_heartbeats() {
    check(
        "0ms tick
         0ms connected
         0ms tick
      9999ms tick
     10000ms tick
     60000ms tick
     60001ms unsent critical
     79999ms tick",
        expect![[r#"
            0ms connect a:1
            0ms heartbeat
            10000ms heartbeat
            60000ms heartbeat
            60001ms send critical 1..11
            60001ms send critical 11..21
            60001ms send critical 21..31
            60001ms send critical 31..41
            79999ms heartbeat
        "#]],
    );
}

#[test]
fn agent_moves_to_its_preferred_member_once_that_responds() {
    // The first probe fails. The agent ignores a response while it has unacked batches.
    check(
        "0ms tick
         0ms disconnected 0
       250ms tick
      1000ms connected
      1000ms members a:1 b:1
     31000ms tick
     90999ms tick
     91000ms unsent rest
     91001ms probed a:1
     91002ms ack rest 40
     91003ms probed a:1",
        expect![[r#"
            0ms connect a:1
            0ms rewind critical
            0ms rewind important
            0ms rewind rest
            250ms connect b:1
            31000ms probe a:1
            31000ms heartbeat
            90999ms heartbeat
            91000ms probe a:1
            91000ms send rest 1..11
            91000ms send rest 11..21
            91000ms send rest 21..31
            91000ms send rest 31..41
            91002ms ack rest 40
            91003ms connect a:1
        "#]],
    );
}

#[test]
fn idle_connection_counts_as_contact_only_if_it_stays_open() {
    let start = Instant::now();
    let at = |second| start + Duration::from_secs(second);
    let mut machine = new_machine(&["a:1"], start);
    machine.handle(Input::Connected, at(100));

    machine.handle(Input::Tick { unsent: [false; 3] }, at(101));
    assert_eq!(machine.last_contact_at(), start);

    machine.handle(Input::Tick { unsent: [false; 3] }, at(105));
    assert_eq!(machine.last_contact_at(), at(105));
}
