//! Checks the list of missing parameters against real events and the manual.

use std::collections::{BTreeMap, BTreeSet};

use tiercel_agent_capture::KernelSource;
use tiercel_agent_enrich::{Enricher, LinuxHost, Options};
use tiercel_detection::event::{EventKind, ParameterValue, kinds};

use crate::harness::{Workload, alert_outputs, capture_with};
use crate::workload::{c_string, call, ptr};

#[test]
fn only_the_listed_parameters_are_missing() {
    let Some(workload) = Workload::start("many event types") else {
        return;
    };
    let mut host = LinuxHost::new();
    let snapshot = host.snapshot().unwrap();
    let mut enricher = Enricher::new(&snapshot, Box::new(host), Options::default());
    let source = KernelSource::open(&workload.options()).unwrap();
    let captured = capture_with(workload, source);

    let mut supplied: BTreeMap<EventKind, BTreeSet<&str>> = BTreeMap::new();
    for event in captured
        .events
        .iter()
        .filter_map(|event| enricher.handle(event))
    {
        let names = event
            .parameters
            .iter()
            .filter(|parameter| !matches!(parameter.value, ParameterValue::Missing))
            .map(|parameter| parameter.name);
        supplied.entry(event.kind).or_default().extend(names);
    }

    for (kind, names) in &supplied {
        let schema = kind.schema().parameters.iter().map(|(name, _)| *name);
        let missing: Vec<_> = schema.filter(|name| !names.contains(name)).collect();
        assert_eq!(missing, kind.missing_parameters(), "{kind:?}");
    }
    for kind in kinds_with_missing_parameters() {
        let exists = cfg!(target_arch = "x86_64") || ![kinds::FORK, kinds::VFORK].contains(&kind);
        assert!(supplied.contains_key(&kind) || !exists, "no {kind:?} event");
    }
}

pub(crate) fn many_event_types() {
    // With this first argument and null pointers, these calls have no effect.
    let invalid = usize::MAX;
    for number in [
        libc::SYS_accept,
        libc::SYS_accept4,
        libc::SYS_execveat,
        libc::SYS_fsconfig,
        libc::SYS_init_module,
        libc::SYS_io_uring_register,
        libc::SYS_io_uring_setup,
        libc::SYS_keyctl,
        libc::SYS_process_vm_readv,
        libc::SYS_process_vm_writev,
        libc::SYS_quotactl,
        libc::SYS_recvmmsg,
        libc::SYS_sendmmsg,
    ] {
        call(number, &[invalid]);
    }

    for scenario in [
        "descriptors",
        "directories",
        "identity",
        #[cfg(target_arch = "x86_64")]
        "legacy forks",
        "mounts",
        "network",
        "open",
        "paths",
        "privileged calls",
        "user namespaces",
    ] {
        Workload::start(scenario).unwrap().run();
    }
}

#[test]
fn manual_lists_the_missing_parameters() {
    let page = include_str!("../../../../docs/reference/falco.md");
    let (_, rest) = page
        .split_once("| Event types | Parameters |\n|---|---|\n")
        .unwrap();
    let names = |cell: &'static str| cell.split('`').skip(1).step_by(2);

    let mut documented = BTreeMap::new();
    for row in rest.lines().take_while(|line| !line.is_empty()) {
        let (event_types, parameters) = row.split_once(" | ").unwrap();
        for event_type in names(event_types) {
            documented.insert(event_type, Vec::from_iter(names(parameters)));
        }
    }

    let listed = kinds_with_missing_parameters()
        .map(|kind| (kind.name(), kind.missing_parameters().to_vec()));
    assert_eq!(documented, BTreeMap::from_iter(listed));
}

#[test]
fn missing_parameters_match_no_comparison() {
    let Some(workload) = Workload::start("user namespaces") else {
        return;
    };
    let condition = "evt.type = clone3 and evt.arg.flags contains CLONE_NEWUSER \
        and not evt.arg.vm_rss exists and not evt.arg.vm_rss != 0";
    assert_eq!(
        alert_outputs(workload, condition, "%evt.arg.vm_rss"),
        ["<NA>"]
    );
}

#[test]
fn bits_that_the_kernel_ignores_do_not_hide_a_call() {
    let Some(workload) = Workload::start("high argument bits") else {
        return;
    };
    let condition =
        "evt.type in (prctl, fcntl) and (evt.arg.arg2_str = renamed or evt.arg.cmd = F_DUPFD)";
    assert_eq!(
        alert_outputs(workload, condition, "%evt.type"),
        ["prctl", "fcntl"]
    );
}

pub(crate) fn high_argument_bits() {
    const IGNORED: usize = 1 << 32;
    let name = c_string("renamed");
    let option = libc::PR_SET_NAME as usize + IGNORED;
    assert_eq!(call(libc::SYS_prctl, &[option, ptr(&name)]), 0);
    let command = libc::F_DUPFD as usize + IGNORED;
    assert_eq!(call(libc::SYS_fcntl, &[0, command, 100]), 100);
}

fn kinds_with_missing_parameters() -> impl Iterator<Item = EventKind> {
    EventKind::all()
        .filter(|kind| !kind.schema().is_generic() && !kind.missing_parameters().is_empty())
}
