//! Alerts and their order must not depend on the number of evaluation threads.

use std::num::NonZeroUsize;
use std::path::Path;

use jiff::tz::TimeZone;
use proptest::prelude::*;
use proptest::test_runner::TestRunner;
use tiercel_agent::detect::EnginePool;
use tiercel_alert::Alert;
use tiercel_detection::{
    Event, LoadOptions, Matching, OutputContext, RuleFile, RuleSet, TimeFormat,
};

use super::alerts::falco_rules;
use super::{capture_dir, captures, fixture, for_each_event};

/// Rules that match about a third of all events, to expose any reordering.
const NOISY_RULES: &str = "
- rule: File opened
  desc: a test
  condition: evt.type in (open, openat, openat2)
  output: opened (number=%evt.num file=%fd.name parent=%proc.pname)
  priority: INFO
- rule: Program started
  desc: a test
  condition: evt.type in (execve, clone, clone3, fork, vfork, procexit)
  output: '%evt.type (number=%evt.num command=%proc.cmdline parents=%proc.aname[1] %proc.aname[2])'
  priority: NOTICE
";

const CORRELATIONS: &str = "
- correlation: Opened after a start
  desc: a test
  within: 1s
  steps:
    - {condition: evt.type = execve, by: [proc.key]}
    - {condition: 'evt.type in (open, openat)', by: [proc.akey]}
  output: '%step1.evt.num %evt.num'
  priority: INFO
- correlation: Several files
  desc: a test
  within: 10ms
  by: [proc.key]
  steps: [{condition: 'evt.type in (open, openat)', count: 2, distinct: [fd.name]}]
  output: '%evt.num'
  priority: INFO
- correlation: Any order
  desc: a test
  within: 1s
  ordered: false
  by: [proc.key]
  steps: [{condition: evt.type = close}, {condition: 'evt.type in (open, openat)'}]
  output: '%step1.evt.num %step2.evt.num'
  priority: INFO
";

fn rules(data_dir: Option<&Path>, text: &str) -> RuleSet {
    let mut files = data_dir.map(falco_rules).unwrap_or_default();
    files.push(RuleFile {
        name: "frequent.yaml".to_owned(),
        text: text.to_owned(),
    });
    let (rules, report) = RuleSet::load(
        &files,
        &LoadOptions {
            matching: Matching::All,
            ..LoadOptions::default()
        },
    );
    assert!(report.is_ok(), "{report}");
    rules
}

fn context() -> OutputContext {
    OutputContext {
        time_format: TimeFormat::Iso8601,
        ..OutputContext::new("golden".into(), TimeZone::UTC)
    }
}

/// Evaluates the events in batches of the given lengths, repeating the last length.
fn evaluate(events: &[Event], rules: &RuleSet, lengths: &[usize], threads: usize) -> Vec<Alert> {
    let mut engines = EnginePool::new(
        rules.clone(),
        context(),
        NonZeroUsize::new(threads).unwrap(),
    );
    let (mut alerts, mut rest) = (Vec::new(), events);
    for length in lengths
        .iter()
        .chain(std::iter::repeat(lengths.last().unwrap()))
    {
        let (batch, remaining) = rest.split_at((*length).min(rest.len()));
        batch
            .iter()
            .for_each(|event| engines.evaluate(event.clone()));
        engines.finish(None, &mut alerts);
        if remaining.is_empty() {
            break;
        }
        rest = remaining;
    }
    alerts.into_iter().map(|raised| raised.alert).collect()
}

#[test]
fn alerts_do_not_depend_on_threads_or_batches() {
    let Some(dir) = capture_dir() else { return };
    check(
        &dir,
        &rules(
            fixture(&dir, "../rules").map(|_| dir.as_path()),
            NOISY_RULES,
        ),
    );
}

/// Correlations are tested separately from plain rules. Within a batch, correlation alerts come
/// last, so the combined order would depend on batch lengths.
#[test]
fn correlation_alerts_do_not_depend_on_threads_or_batches() {
    let Some(dir) = capture_dir() else { return };
    check(&dir, &rules(None, CORRELATIONS));
}

#[test]
fn hits_awaiting_delayed_event_survive_reload() {
    let Some(dir) = capture_dir() else { return };
    let events = &stream(&dir)[..8_000];
    let expected = evaluate(events, &rules(None, CORRELATIONS), &[events.len()], 1);
    let pool = |text: &str| EnginePool::new(rules(None, text), context(), NonZeroUsize::MIN);
    let (mut old_pool, mut alerts) = (pool(CORRELATIONS), Vec::new());
    events[1..]
        .iter()
        .for_each(|event| old_pool.evaluate(event.clone()));
    old_pool.finish(Some(events[0].number), &mut alerts);
    assert!(alerts.is_empty() && !expected.is_empty());
    let mut new_pool = pool(&format!(
        "- {{rule: r, desc: d, condition: evt.num = 0, output: o, priority: INFO}}{CORRELATIONS}"
    ));
    new_pool.continue_from(old_pool);
    new_pool.evaluate(events[0].clone());
    new_pool.finish(None, &mut alerts);
    let alerts = Vec::from_iter(alerts.into_iter().map(|raised| raised.alert));
    assert!(
        alerts == expected,
        "alerts differ: got {}, expected {}",
        alerts.len(),
        expected.len()
    );
}

/// Returns all captures as one stream, with an event every millisecond.
fn stream(dir: &Path) -> Vec<Event> {
    let mut events: Vec<Event> = Vec::new();
    captures(dir)
        .values()
        .for_each(|capture| for_each_event(capture, |event| events.push(event.clone())));
    (1..)
        .zip(&mut events)
        .for_each(|(number, event)| (event.number, event.time.0) = (number, number * 1_000_000));
    events
}

/// Asserts that random batch lengths and 1, 2 or 4 threads produce the same alerts as one batch on
/// one thread.
fn check(dir: &Path, rules: &RuleSet) {
    let events = stream(dir);
    let one_thread = 1;
    let expected = evaluate(&events, rules, &[events.len()], one_thread);
    assert!(expected.len() > 100, "{} alerts", expected.len());

    let lengths = prop::collection::vec(1usize..5_000, 1..6);
    let mut runner = TestRunner::new(ProptestConfig {
        cases: 12,
        failure_persistence: None,
        ..ProptestConfig::default()
    });
    let outcome = runner.run(
        &(lengths, prop::sample::select(vec![1, 2, 4])),
        |(lengths, threads)| {
            let actual = evaluate(&events, rules, &lengths, threads);
            prop_assert!(
                actual == expected,
                "alerts differ: got {}, expected {}",
                actual.len(),
                expected.len()
            );
            Ok(())
        },
    );
    outcome.unwrap();
    println!(
        "threads: {} alerts for {} events, identical with 1, 2 and 4 threads",
        expected.len(),
        events.len()
    );
}
