//! Generates the tables in `docs/reference/components.md`.

use std::fmt::Write as _;

use strum::{EnumMessage, IntoEnumIterator as _};

use crate::{Check, ComponentKind, ComponentSpec, OnFailure};

const MARKER: &str = "<!-- This table is generated from libs/health/src/table.rs. -->\n";

fn documentation(variant: impl EnumMessage) -> String {
    let text = variant.get_documentation().unwrap();
    Vec::from_iter(text.split_whitespace()).join(" ")
}

fn differences_from_default(spec: ComponentSpec) -> String {
    let mut notes = Vec::new();
    match spec.on_failure {
        OnFailure::Warn => {}
        OnFailure::NotReady => notes.push("Readiness".to_owned()),
        OnFailure::StepDown => notes.push("Readiness, failover".to_owned()),
        OnFailure::Restart => notes.push("Readiness, restart".to_owned()),
    }
    match spec.alert_after {
        delay if delay == ComponentSpec::default().alert_after => {}
        None => notes.push("No alerts".to_owned()),
        Some(delay) => notes.push(format!("Alerts after {}s", delay.as_secs())),
    }
    if !spec.resolves_automatically {
        notes.push("Never resolved automatically".to_owned());
    }
    notes.join(". ")
}

fn table(kinds: &[ComponentKind]) -> String {
    let mut table = "| Component | Effect | Fix | Checks |\n|---|---|---|---|\n".to_owned();
    for &kind in kinds {
        let checks = Check::iter().filter(|check| check.component() == kind);
        let checks = checks.map(|check| {
            let scope = if check.is_cluster_wide() {
                "(Cluster-wide.) "
            } else {
                ""
            };
            match check.name() {
                name if name == kind.name() => format!("{scope}{}", documentation(check)),
                name => format!("`{name}`: {scope}{}", documentation(check)),
            }
        });

        writeln!(
            table,
            "| `{}` | {} | {} | {} |",
            kind.name(),
            differences_from_default(kind.spec()),
            documentation(kind),
            Vec::from_iter(checks).join("<br>")
        )
        .unwrap();
    }
    table
}

#[test]
fn reference_is_up_to_date() {
    // The components are declared in three groups: the aggregator's, the shared ones and the
    // agent's.
    let all = Vec::from_iter(ComponentKind::iter());
    let groups = all.chunk_by(|_, next| {
        !matches!(
            next,
            ComponentKind::Certificate | ComponentKind::AgentPipeline
        )
    });

    let expected = expect_test::expect_file!["../../../../docs/reference/components.md"];
    let page = expected.data();
    let mut sections = page.split(MARKER);
    let mut generated = sections.next().unwrap().to_owned();
    for group in groups {
        let (_, after_table) = sections.next().unwrap().split_once("|\n\n").unwrap();
        write!(generated, "{MARKER}\n{}\n{after_table}", table(group)).unwrap();
    }
    expected.assert_eq(&generated);
}
