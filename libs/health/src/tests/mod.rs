//! Tests of the registry and the generated reference.

mod reference;

use super::*;

fn state_after(components: &Components, seconds: u64) -> State {
    components.checks_at(Instant::now() + Duration::from_secs(seconds))[0].state
}

#[test]
fn stalled_component_fails() {
    let components = Components::default();
    components.record_progress(Check::Dispatcher, Duration::from_secs(100));
    components.set(Check::Dispatcher, State::Ok, "");
    assert_eq!(
        [0, 101].map(|seconds| state_after(&components, seconds)),
        [State::Ok, State::Failed]
    );
    components.record_progress(Check::Dispatcher, Duration::from_secs(1000));
    assert_eq!(state_after(&components, 101), State::Ok);
}

#[test]
fn recovery_from_a_stall_resets_the_timestamp() {
    let components = Components::default();
    components.record_progress(Check::Disk, Duration::ZERO);
    let stalled_at = components.all()[0].since_ms;
    std::thread::sleep(Duration::from_millis(2));

    components.record_progress(Check::Disk, Duration::from_secs(100));
    assert!(components.all()[0].since_ms > stalled_at);
}

#[test]
fn warning_overrides_ok_but_not_failed() {
    let components = Components::default();
    components.warn(Check::Backups, "dropped an alert", LOSS_WARNING_DURATION);
    components.set(Check::Backups, State::Ok, "");
    assert_eq!(
        [0, 901].map(|seconds| state_after(&components, seconds)),
        [State::Degraded, State::Ok]
    );
    components.set(Check::Backups, State::Failed, "403");
    assert_eq!(state_after(&components, 0), State::Failed);
}

#[test]
fn timestamp_changes_only_with_state() {
    let components = Components::default();
    let failed = CheckResult {
        id: Check::Disk.into(),
        state: State::Failed,
        reason: "403".to_owned(),
        since_ms: 7,
    };
    components.overwrite(failed.clone());
    components.set(Check::Disk, State::Failed, "500");
    assert_eq!(
        components.checks(),
        [CheckResult {
            reason: "500".to_owned(),
            ..failed
        }]
    );
    components.set(Check::Disk, State::Ok, "");
    assert!(components.all()[0].since_ms > 7);
}
