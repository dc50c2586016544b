//! Describes an attack's lasting effects, from an agent's assessment or else from what the cluster has
//! stored.

use tiercel_alert::Alert;
use tiercel_linux::Persistence;
use tiercel_proto::journal::is_secret_file;
use tiercel_proto::v1::journal_entry::Kind;
use tiercel_proto::v1::{self, Relation, effect};
use tiercel_rest::{self as rest, EffectKind};

use crate::describe::{alert_container, describe_container, describe_relation};
use crate::evidence::JournalRecord;

const UNVERIFIED: &str = "; it may no longer exist";

pub(crate) fn from_agent(effect: &v1::Effect, hostname: &str) -> rest::Effect {
    let (kind, verb) = match effect.kind() {
        effect::Kind::File => (classify(&effect.target), "changed"),
        effect::Kind::Program => (EffectKind::Program, "changed"),
        effect::Kind::Secret => (EffectKind::Secret, "read"),
        effect::Kind::Address => (EffectKind::Address, "contacted"),
        effect::Kind::Service => (EffectKind::Service, "used"),
    };

    let mut details = format!("{verb} by {}", effect.command_line);
    details += match effect.relation() {
        Relation::Descendant | Relation::SessionStartup => "",
        Relation::Inferred => ", which is inferred to be involved",
        Relation::Server | Relation::Unrelated | Relation::Runtime | Relation::Probe => {
            ", which may be unrelated"
        }
    };
    if kind == EffectKind::Service {
        details += "; what it stored or did on other hosts isn't listed";
    }
    if effect.similar > 0 {
        details += &format!(", with {} more in its directory", effect.similar);
    }
    if effect.is_unverified {
        details += UNVERIFIED;
    }
    rest::Effect {
        kind,
        target: effect.target.clone(),
        hostname: hostname.to_owned(),
        container: effect.container.as_ref().map(describe_container),
        command: effect.command_line.clone(),
        relation: describe_relation(effect.relation()),
        destination: None,
        details,
    }
}

/// Returns the file that a stored entry's process changed, or the secret that it read.
pub(crate) fn from_entry(
    JournalRecord { hostname, entry }: &JournalRecord,
) -> Option<rest::Effect> {
    let kinds = [
        (Kind::Write, effect::Kind::File),
        (Kind::ReadSecret, effect::Kind::Secret),
    ];
    let (_, kind) = kinds.into_iter().find(|(kind, _)| *kind == entry.kind())?;
    let is_on_node = !entry.node_path.is_empty();
    let effect = v1::Effect {
        kind: kind.into(),
        target: if is_on_node {
            &entry.node_path
        } else {
            &entry.target
        }
        .clone(),
        container: entry.container.clone().filter(|_| !is_on_node),
        command_line: entry.command_line.clone(),
        relation: entry.relation,
        is_unverified: kind == effect::Kind::File,
        similar: 0,
    };
    entry.is_involved().then(|| from_agent(&effect, hostname))
}

/// Returns the file that an alert's process changed, or the secret that it read.
pub(crate) fn from_alert(alert: &Alert) -> Option<rest::Effect> {
    let command = alert.command().unwrap_or("an unknown command");
    if let Some(path) = alert.text("fs.path.written") {
        let kind = classify(alert.text("fs.node_path").unwrap_or(path));
        return Some(locate(
            alert,
            kind,
            path,
            format!("changed by {command}{UNVERIFIED}"),
        ));
    }
    let path = alert.text("fd.name").filter(|path| is_secret_file(path))?;
    Some(locate(
        alert,
        EffectKind::Secret,
        path,
        format!("read by {command}"),
    ))
}

pub(crate) fn setuid_program(alert: &Alert) -> Option<rest::Effect> {
    alert
        .text("evt.arg.mode")
        .filter(|mode| mode.contains("S_ISUID"))?;
    let path = alert.first_text(&[
        "fs.path.written",
        "evt.arg.filename",
        "fs.path.name",
        "fd.name",
    ])?;
    let details = format!("made setuid by {}{UNVERIFIED}", alert.command()?);
    Some(locate(alert, EffectKind::Program, path, details))
}

fn locate(alert: &Alert, kind: EffectKind, path: &str, details: String) -> rest::Effect {
    let node_path = alert.text("fs.node_path");
    rest::Effect {
        kind,
        target: node_path.unwrap_or(path).to_owned(),
        hostname: alert.hostname.to_string(),
        container: alert_container(alert).filter(|_| node_path.is_none()),
        command: alert.command().unwrap_or_default().to_owned(),
        relation: rest::LineageRelation::Descendant,
        destination: None,
        details,
    }
}

fn classify(path: &str) -> EffectKind {
    use Persistence as P;

    match Persistence::from_path(path) {
        Some(P::Key) => EffectKind::Key,
        Some(P::AtJob | P::Crontab | P::PeriodicJob) => EffectKind::Job,
        Some(P::Unit | P::TransientUnit | P::ServiceHook) => EffectKind::Unit,
        Some(P::Account) => EffectKind::Account,
        Some(P::Startup) => EffectKind::Startup,
        Some(P::Program) => EffectKind::Program,
        Some(P::Configuration | P::Directory) => EffectKind::Config,
        None => EffectKind::File,
    }
}
