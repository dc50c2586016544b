//! Tests that every format can be read and that stored types don't change accidentally.

use std::fmt::Write as _;
use std::fs;
use std::path::PathBuf;

use serde_reflection::{Samples, Tracer, TracerConfig};
use tiercel_health::{Check, CheckResult};
use tiercel_proto::envelope::Lane;
use tiercel_proto::response::{self, Action, Outcome, Requester};
use tiercel_tls::ClientRole;
use uuid::Uuid;

use super::*;
use crate::apply::delivery_log::LoggedSubject;
use crate::delivery::conversation::{Purpose, SubjectKey};
use crate::delivery::conversations::Timer;
use crate::delivery::outbox::DeliveryState;
use crate::fleet::rule_bundles::tests::command;
use crate::suppress::rate_limits::BucketKind;
use crate::tests::ada;
use crate::triage::incident::RULES_MAX;
use crate::*;

/// Set this environment variable to regenerate the current format's fixtures.
const WRITE_ENV: &str = "TIERCEL_WRITE_FORMAT";

fn fixture_path(format: u32, name: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join(format!("tests/formats/v{format}/{name}"))
}

/// Reads a fixture. If [`WRITE_ENV`] is set and `format` is the current format, regenerates the
/// fixture first.
fn fixture(format: u32, name: &str, generate: impl FnOnce() -> Vec<u8>) -> Vec<u8> {
    let path = fixture_path(format, name);
    if format == FORMAT && std::env::var_os(WRITE_ENV).is_some() {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, generate()).unwrap();
    }
    fs::read(&path).unwrap_or_else(|error| panic!("{}: {error}; {}", path.display(), hint()))
}

fn hint() -> String {
    format!(
        "if format {FORMAT} has been released, add a new format as described in \
         aggregator/state/src/codec/mod.rs; otherwise, run `{WRITE_ENV}=1 cargo nextest run -p \
         tiercel-state codec`"
    )
}

fn tracer_config() -> TracerConfig {
    TracerConfig::default()
        .default_borrowed_bytes_value(&[0; 16])
        // Some numbers must be nonzero, and a small value would collide with a notification ID.
        .default_u64_value(1_000)
        .default_string_value("rule=x".to_owned())
}

/// Returns a sample of each enum variant.
fn variants<T: DeserializeOwned>() -> Vec<T> {
    Tracer::new(tracer_config())
        .trace_type(&Samples::new())
        .unwrap()
        .1
}

/// Returns commands that populate the state's collections, followed by one command of each variant.
fn commands() -> Vec<Command> {
    // This uses the script syntax from `crate::tests`. The details don't matter as long as no
    // collection ends up empty.
    let script = "
        1 admit web-1 gen=1 seq=1 shell cause effect skip:2 bad storm-1 storm-2 storm-3 storm-4 group->chat,desk
        2 direct known->mail quiet lost->mail
        3 claim 1 2 3 4 5
        4 rejected 1/1
        4 sent 5/1 C1
        4 failed 2/1
        5 silence 1 5 900 rule=quiet
        6 heartbeat web-1
        6 stopped web-2
        6 heartbeat web-9
        6 remove-agent web-9
        7 watchdog hook
        7 push 1
        7 push 2 gpu=yes canary=yes
        7 push 3
        7 flooded web-1 3
        8 admit web-1 gen=1 seq=11 quiet shell group-2->chat,desk
        11 tick
        11 claim 11
        11 sent 11/1 G1
        11 admit web-1 gen=1 seq=14 ssh/a->pager ssh/b->pager nightly/c->pager";
    let lines = script
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty());
    let scripted = lines.map(|line| {
        let words: Vec<_> = line.split_whitespace().collect();
        command(
            UnixMillis(words[0].parse::<u64>().unwrap() * 1000),
            words[1],
            &words[2..],
        )
    });

    // The script syntax doesn't support the following commands.
    let at = UnixMillis(8_000);
    let through = ArchiveCursor {
        received_at: at,
        log_index: 1,
        offset: 2,
        number: 3,
    };
    let batch = ArchivedBatch {
        removed_through: 0,
        receiver: "audit".into(),
        after: None,
        through,
        archived: 2,
        rejected: vec![tiercel_proto::AlertId {
            spool: tiercel_proto::SpoolId([7; 16]),
            generation: tiercel_proto::Generation(1),
            lane: tiercel_proto::Lane::Critical,
            sequence: tiercel_proto::Sequence(3),
        }],
    };

    let advance_archive = Command::AdvanceArchive { at, batch };
    let config = NewConfig {
        text: "route: {}".into(),
        digest: 1,
        changed_keys: vec!["route".to_owned()],
        source: crate::ConfigSource::File {
            member_id: 1,
            path: "shared.yaml".into(),
        },
    };
    let apply_config = Command::UserAction {
        at,
        author: ada(),
        action: UserAction::ApplyConfig(config),
    };

    let token = AgentToken {
        hash: [1; 32],
        cluster: "prod".into(),
        expires_at: Some(UnixMillis(u64::MAX)),
        remaining_uses: Some(2),
        is_ephemeral: true,
        creator: Some(Creator { author: ada(), at }),
    };
    let token = UserAction::ChangeAgentToken(AgentTokenChange::Create {
        id: "1a2b3c4d".into(),
        token,
    });
    let create_token = Command::UserAction {
        at,
        author: ada(),
        action: token,
    };

    // A heartbeat with a failed component.
    let mut unhealthy = command(UnixMillis(12_000), "heartbeat", &["web-3"]);
    if let Command::UpdateAgents(agents) = &mut unhealthy
        && let AgentChange::Heartbeat(report) = &mut agents.updates[0].change
    {
        let state = tiercel_health::State::Failed;
        report.checks.push(CheckResult {
            id: Check::Detect.into(),
            state,
            reason: "stalled".into(),
            since_ms: 9,
        });
    }

    // A recurring silence.
    let mut nightly = command(
        UnixMillis(12_000),
        "silence",
        &["2", "20", "900", "rule=backup"],
    );
    if let Command::UserAction {
        action: UserAction::SetSilence(silence),
        ..
    } = &mut nightly
    {
        silence.recurrence = Some(Recurrence {
            every_ms: 100_000.try_into().unwrap(),
            duration_ms: 9,
        });
    }

    // The script's first alert opened an incident.
    let incident = replay(FORMAT, scripted.clone().take(1))
        .incidents()
        .next()
        .map(|incident| incident.as_seen());
    let action = UserAction::Decide {
        incidents: Vec::from_iter(incident),
        decision: Decision::Acknowledge,
        note: "mine".into(),
    };
    let acknowledge = Command::UserAction {
        at,
        author: ada(),
        action,
    };

    // More rules than an incident can hold.
    let rules: Vec<String> = (0..=RULES_MAX)
        .map(|rule| format!("s/r{rule}->none"))
        .collect();
    let flood = command(
        at,
        "direct",
        &Vec::from_iter(rules.iter().map(String::as_str)),
    );

    let mut pause = command(at, "direct", &["shell"]);
    if let Command::Admit(admission) = &mut pause
        && let Item::Alert(alert) = &mut admission.batches[0].items[0]
    {
        let rule = "shell".to_owned();
        alert.response = Some(Box::new(response::Record {
            outcome: Outcome::Applied,
            ..response::Record::new("1".to_owned(), Action::Pause, Requester::Policy { rule })
        }));
    }

    let mut exec = command(at, "direct", &["shell"]);
    if let Command::Admit(admission) = &mut exec
        && let Item::Alert(alert) = &mut admission.batches[0].items[0]
    {
        alert.exec = variants().pop();
        alert.outage = Some(Box::new(ReportedOutage {
            member: Some(2),
            checks: vec![(Check::Disk.into(), tiercel_health::State::Failed)],
            resolves_automatically: true,
        }));
    }

    let others = [
        exec,
        pause,
        acknowledge,
        flood,
        advance_archive,
        apply_config,
        create_token,
        unhealthy,
        nightly,
    ]
    .into_iter();
    scripted.chain(others).chain(generated_commands()).collect()
}

/// Returns one command of each variant.
fn generated_commands() -> impl Iterator<Item = Command> {
    let at = UnixMillis(8_000);
    let membership_changes = variants()
        .into_iter()
        .map(move |change| Command::ChangeMembership {
            at,
            author: ada(),
            change,
        });
    let accounts = variants().into_iter().map(UserAction::ChangeAccount);
    // The second preloaded token retires the first.
    let preloads = [[2; 32], [3; 32]].map(|hash| AgentTokenChange::Preload { hash });
    let agent_tokens = preloads
        .into_iter()
        .chain(variants())
        .map(UserAction::ChangeAgentToken);
    let bundles = variants().into_iter().map(UserAction::ChangeBundles);
    let nested_actions = accounts
        .chain(agent_tokens)
        .chain(bundles)
        .chain(variants().into_iter().map(UserAction::ChangeWatches))
        .map(move |action| Command::UserAction {
            at,
            author: ada(),
            action,
        });
    let actions = variants()
        .into_iter()
        .map(move |action| Command::UserAction {
            at,
            author: ada(),
            action,
        });

    membership_changes
        .chain(nested_actions)
        .chain(actions)
        .chain(variants())
}

fn state() -> State {
    replay(FORMAT, commands())
}

fn replay(format: u32, commands: impl IntoIterator<Item = Command>) -> State {
    let mut state = State::default();
    state.apply(Command::InitCluster {
        cluster_id: Uuid::from_u128(1),
        format,
        link_key: LinkKey([7; 32]),
    });
    let cluster = Uuid::from_u128(2);
    state.start_new_cluster(&NewCluster {
        cluster,
        member_id: 1,
        at: UnixMillis(1),
        author: ada(),
        action: "restore",
        set_clock_back: false,
    });
    state.set_members([1, 2, 3].into());
    state.set_members([1, 2].into());
    for command in commands {
        state.apply(command);
    }
    state
}

/// Returns a format's sample state.
fn stored_state(format: u32) -> Vec<u8> {
    fixture(format, "state", || state().encode().unwrap())
}

/// Returns a format's sample commands.
fn stored_commands(format: u32) -> Vec<Encoded> {
    let bytes = fixture(format, "commands", || {
        let encode = |command: &Command| command.encode(FORMAT).unwrap();
        tiercel_codec::encode(&Vec::from_iter(commands().iter().map(encode))).unwrap()
    });
    tiercel_codec::decode(&bytes).unwrap()
}

/// Compressed bytes may differ between versions of zstd.
fn decompressed(encoded: &Encoded) -> Vec<u8> {
    match encoded.raw_length {
        Some(length) => zstd::bulk::decompress(&encoded.bytes, length).unwrap(),
        None => encoded.bytes.to_vec(),
    }
}

#[test]
fn reads_every_format() {
    for format in FIRST_FORMAT..=FORMAT {
        let mut text = State::decode(&stored_state(format)).unwrap().render();
        for command in stored_commands(format) {
            writeln!(text, "{:?}", Command::decode(&command).unwrap()).unwrap();
        }
        fixture(format, "expected.txt", || text.clone().into_bytes());
        expect_test::expect_file![fixture_path(format, "expected.txt")].assert_eq(&text);
    }
}

/// The encoding must be exact, because members running different releases compare checksums of the
/// encoded state.
#[test]
fn fixtures_round_trip_byte_for_byte() {
    for format in FIRST_FORMAT..=FORMAT {
        let state = stored_state(format);
        assert_eq!(State::decode(&state).unwrap().encode().unwrap(), state);
        for stored in stored_commands(format) {
            let encoded = Command::decode(&stored).unwrap().encode(format).unwrap();
            assert_eq!(decompressed(&encoded), decompressed(&stored));
        }
    }
}

/// The generated commands set every optional field, so this catches an addition that isn't marked
/// with its format.
#[test]
fn additions_stay_out_of_older_formats() {
    for format in FIRST_FORMAT..=FORMAT {
        let stored = Vec::from_iter(stored_commands(format).iter().map(decompressed));
        for command in generated_commands() {
            match command.encode(format) {
                Ok(encoded) => assert!(
                    stored.contains(&decompressed(&encoded)),
                    "format {format} doesn't have {command:?}; {}",
                    hint()
                ),
                Err(error) => assert!(format < FORMAT, "{error}"),
            }
        }
    }
}

/// Replaying commands must yield the same state as loading a snapshot, because members take their
/// snapshots at different log positions.
#[test]
fn replay_matches_snapshot_in_every_format() {
    for format in FIRST_FORMAT..=FORMAT {
        let commands = stored_commands(format);
        let decode = |encoded| Command::decode(encoded).unwrap();
        let replayed = replay(format, commands.iter().map(decode));
        let loaded = State::decode(&stored_state(format)).unwrap();

        // Include the fields that `format` omits. Finalizing would expose a difference in them.
        let encode = |state: &State| tiercel_codec::encode(state).unwrap();
        assert!(encode(&replayed) == encode(&loaded), "format {format}");
    }
}

#[test]
fn formats_before_the_first_release_are_rejected() {
    for format in 0..FIRST_FORMAT {
        let encoded = Encoded {
            format,
            bytes: Bytes::new(),
            raw_length: None,
        };
        let error = Command::decode(&encoded).unwrap_err().to_string();
        assert!(
            error.starts_with(&format!("found format {format}, "))
                && error.contains(&format!("needs format {FIRST_FORMAT} or later"))
                && error.ends_with("start with an empty `data_dir`"),
            "{error}"
        );
    }
}

#[test]
fn compresses_large_command_and_rejects_wrong_length() {
    let mut admissions = commands().into_iter().filter_map(|command| {
        let Command::Admit(admission) = command else {
            return None;
        };
        (!admission.batches.is_empty()).then_some(admission)
    });
    let mut admission = admissions.next().unwrap();
    admission.batches = vec![admission.batches[0].clone(); 1_000];
    let command = Command::Admit(admission);

    let mut encoded = command.encode(FORMAT).unwrap();

    assert!(encoded.bytes().len() * 10 < encoded.raw_length());
    assert!(Command::decode(&encoded).unwrap() == command);
    encoded.raw_length = Some(encoded.raw_length() - 1);
    assert!(matches!(
        Command::decode(&encoded),
        Err(CodecError::Compression(_))
    ));
}

/// Describes each stored type's layout: the names, order and types of its fields and variants.
fn type_layouts() -> String {
    let (mut tracer, samples) = (Tracer::new(tracer_config()), Samples::new());
    macro_rules! trace {
        ($($stored:ty),* $(,)?) => { $(tracer.trace_type::<$stored>(&samples).unwrap();)* };
    }
    // Trace enums first, because the tracer explores all variants only for the top-level type.
    trace!(
        AuthorKind,
        ClientRole,
        tiercel_tls::Role,
        LoginMethod,
        AccountChange,
        AgentTokenChange,
        crate::EnrollmentRejection,
        SenderKind,
        BucketKind,
        Lane,
        crate::exec::ExecKind,
        Numbering,
        Item,
        FailureReason,
        AttemptResult,
        MembershipChange,
        Classification,
        Decision,
        IncidentStatus,
        IncidentEvent,
        tiercel_alert::OriginKind,
        Audience,
        Stage,
        BundleResult,
        crate::ConfigOwner,
        crate::ConfigSource,
        BundleChange,
        WatchChange,
        crate::KeyGrant,
        UserAction
    );
    trace!(tiercel_health::State, std::net::SocketAddr);
    trace!(
        tiercel_proto::response::Action,
        tiercel_proto::response::Outcome,
        tiercel_proto::response::Requester
    );
    trace!(
        AgentState,
        crate::Seen,
        crate::StopCause,
        crate::Absence,
        crate::Presence,
        AgentChange,
        LoggedSubject,
        SubjectKey,
        Timer,
        NotificationEvent,
        Purpose,
        DeliveryState,
        Command,
        State,
        HeartbeatReport
    );
    let registry = tracer.registry().expect("every enum is in the lists above");
    registry.iter().fold(String::new(), |text, (name, format)| {
        format!("{text}{name}: {format:?}\n")
    })
}

#[test]
fn stored_types_change_only_with_the_format() {
    let types = type_layouts();
    assert!(
        !types.contains("Option(Option(") && !types.contains("Option(Unit)"),
        "the encoding can't distinguish `Some(None)` or `Some(())` from `None`"
    );
    let bytes = fixture(FORMAT, "types.txt", || types.clone().into_bytes());
    let expected = String::from_utf8(bytes).unwrap();
    let changed: Vec<_> = types
        .lines()
        .filter(|line| !expected.lines().any(|known| known == *line))
        .collect();
    assert!(
        types == expected,
        "stored types changed, which breaks existing format {FORMAT} data; {}\n{changed:#?}",
        hint()
    );
}

#[test]
fn sample_fills_every_collection() {
    let text = format!("{:#?}", state());
    // The state's fields are indented by 4 spaces, and their nested collections by 8.
    let is_empty = |line: &&str| {
        (line.ends_with("{},") || line.ends_with("[],")) && line.find(|c| c != ' ') <= Some(8)
    };

    // Populating `overflows` would take 25,000 findings, too many for a fixture. The quota tests
    // cover restoring a state with an overflow incident.
    assert_eq!(
        text.lines().filter(is_empty).collect::<Vec<_>>(),
        ["        overflows: {},"],
        "populate these collections in `commands`"
    );
}
