//! Combines the agents' answers into one assessment of what is left of an attack.

use std::collections::{BTreeMap, HashSet};

use tiercel_proto::journal::LISTED_MAX;
use tiercel_proto::response::Target;
use tiercel_proto::v1::{self, OriginFields, Relation};
use tiercel_rest::{self as rest, AssessmentStatus, EffectKind};

use crate::attack::{Attack, Site};
use crate::describe::{describe_container, describe_relation, format_time};
use crate::effects;

/// A site's assessment, or why its agent didn't send one.
pub type Answer = Result<v1::Assessment, String>;

/// What a user may see beyond an incident's own processes.
pub trait Viewer {
    /// Returns whether the user may see a process with this origin.
    fn sees_origin(&self, agent: &str, origin: &OriginFields) -> bool;

    /// Returns whether the user may see everything on a node.
    fn sees_node(&self, agent: &str) -> bool;
}

/// Returns the lists and the summary. `answers` has one element per site.
pub fn combine(attack: &Attack, answers: &[Answer], viewer: &impl Viewer) -> rest::Assessment {
    let mut lists = rest::Assessment {
        gaps: attack.gaps.clone(),
        ..rest::Assessment::default()
    };
    for (site, answer) in attack.sites.iter().zip(answers) {
        match answer {
            Ok(answer) => {
                add_answer(&mut lists, site, answer, viewer);
                lists.effects.extend(logins(site, answer, attack, answers));
            }
            Err(reason) => {
                lists
                    .gaps
                    .push(format!("Couldn't check {}: {reason}.", site.agent));
                lists
                    .effects
                    .extend(distinct(&site.known_effects).take(LISTED_MAX));
            }
        }
    }
    lists
        .effects
        .extend(distinct(&attack.effects).take(LISTED_MAX));
    remove_duplicates(&mut lists);

    // Within each class, the agents' order stands.
    lists.tracked.sort_by_key(|process| !process.alerted);
    lists.others.sort_by_key(|process| process.routine);
    lists.effects.sort_by_key(|rest::Effect { kind, .. }| {
        (
            *kind != EffectKind::Login,
            *kind == EffectKind::File,
            *kind == EffectKind::EntryPoint,
        )
    });

    let is_applicable = !attack.sites.is_empty() || !lists.gaps.is_empty();
    (lists.status, lists.summary) = if is_applicable {
        summarize(&lists, answers.iter().any(Result::is_ok))
    } else {
        (AssessmentStatus::NotApplicable, String::new())
    };
    lists
}

fn add_answer(
    lists: &mut rest::Assessment,
    site: &Site,
    answer: &v1::Assessment,
    viewer: &impl Viewer,
) {
    let agent = &*site.agent;
    for process in answer.tracked.iter().take(LISTED_MAX) {
        let list = if process.relation() == Relation::Server {
            &mut lists.servers
        } else {
            &mut lists.tracked
        };
        list.push(describe_process(process, site));
    }

    let (others, hidden): (Vec<_>, Vec<_>) =
        answer.others.iter().take(LISTED_MAX).partition(|process| {
            viewer.sees_origin(agent, &process.origin.clone().unwrap_or_default())
        });
    lists.others.extend(
        others
            .into_iter()
            .map(|process| describe_process(process, site)),
    );
    lists.omitted_routine += u64::from(answer.omitted_routine);

    let (effects, hidden_effects): (Vec<_>, Vec<_>) =
        answer.effects.iter().take(LISTED_MAX).partition(|effect| {
            effect.relation() != Relation::Unrelated || viewer.sees_node(agent)
        });
    lists.effects.extend(
        effects
            .into_iter()
            .map(|effect| effects::from_agent(effect, agent)),
    );

    for (count, items) in [(hidden.len(), NEW_PROCESSES), (hidden_effects.len(), FILES)] {
        let hidden = describe_count(count, items);
        lists
            .gaps
            .extend(hidden.map(|items| format!("Outside your scope on {agent}: {items}.")));
    }
    let gaps = answer.gaps.iter().take(LISTED_MAX);
    lists
        .gaps
        .extend(gaps.map(|gap| format!("On {agent}, {gap}.")));
}

/// Returns a site's connections to an SSH port, and any others that turned out to be logins.
fn logins(
    site: &Site,
    answer: &v1::Assessment,
    attack: &Attack,
    answers: &[Answer],
) -> Vec<rest::Effect> {
    let mut by_server = BTreeMap::new();
    for outgoing in answer.connections.iter().take(LISTED_MAX) {
        let Some(connection) = &outgoing.connection else {
            continue;
        };
        let mut sites = attack.sites.iter().zip(answers);
        let destination = sites.find(|(_, answer)| {
            answer
                .as_ref()
                .is_ok_and(|answer| answer.found_logins.contains(connection))
        });

        let command = &outgoing.command_line;
        let login = |details| rest::Effect {
            kind: EffectKind::Login,
            target: connection.server.clone(),
            hostname: site.agent.to_string(),
            container: None,
            command: command.clone(),
            relation: if outgoing.is_tracked {
                rest::LineageRelation::Descendant
            } else {
                rest::LineageRelation::Inferred
            },
            destination: destination.map(|(site, _)| site.agent.to_string()),
            details,
        };
        if let Some((Site { agent, .. }, _)) = destination {
            let details =
                format!("opened by {command}; what is left of it on {agent} is listed here");
            by_server.insert(&connection.server, login(details));
        } else if outgoing.is_ssh {
            let details = format!("attempted by {command}; check that host yourself");
            by_server
                .entry(&connection.server)
                .or_insert(login(details));
        }
    }
    by_server.into_values().collect()
}

/// A node can have several sites, each of which lists the processes of the others.
fn remove_duplicates(lists: &mut rest::Assessment) {
    lists
        .others
        .sort_by_key(|process| process.relation != rest::LineageRelation::Inferred);
    let mut seen = HashSet::new();
    for list in [&mut lists.tracked, &mut lists.others, &mut lists.servers] {
        list.retain(|process| seen.insert((process.hostname.clone(), process.id.clone())));
    }

    lists.effects = distinct(&lists.effects).collect();

    let mut seen = HashSet::new();
    lists.gaps.retain(|gap| seen.insert(gap.clone()));
}

fn distinct(effects: &[rest::Effect]) -> impl Iterator<Item = rest::Effect> {
    let mut seen = HashSet::new();
    let is_first = move |effect: &&rest::Effect| {
        let container = effect.container.as_ref().map(ToString::to_string);
        let is_secret = effect.kind == EffectKind::Secret;
        seen.insert((
            is_secret,
            effect.hostname.clone(),
            container,
            effect.target.clone(),
        ))
    };
    effects.iter().filter(is_first).cloned()
}

/// A noun's singular and plural.
type Noun = [&'static str; 2];

const NEW_PROCESSES: Noun = ["other new process", "other new processes"];
const FILES: Noun = ["changed file", "changed files"];

fn summarize(lists: &rest::Assessment, has_answer: bool) -> (AssessmentStatus, String) {
    let count = |kind: EffectKind| {
        lists
            .effects
            .iter()
            .filter(|effect| effect.kind == kind)
            .count()
    };
    let other_effects = [
        (count(EffectKind::Secret), ["secret", "secrets"]),
        (count(EffectKind::Address), ["address", "addresses"]),
        (
            count(EffectKind::Service),
            ["local service", "local services"],
        ),
        (
            count(EffectKind::Login),
            ["outgoing login", "outgoing logins"],
        ),
        (
            count(EffectKind::EntryPoint),
            ["entry point", "entry points"],
        ),
    ];
    let files = lists.effects.len() - other_effects.iter().map(|(count, _)| count).sum::<usize>();
    let others = lists
        .others
        .iter()
        .filter(|process| !process.routine)
        .count();
    let counts = [(others, NEW_PROCESSES), (files, FILES)]
        .into_iter()
        .chain(other_effects);
    let items = Vec::from_iter(counts.filter_map(|(count, noun)| describe_count(count, noun)));

    let mut summary = match lists.tracked.len() {
        0 if !has_answer => "It may still be running.".to_owned(),
        0 => "No tracked process is running.".to_owned(),
        1 => "1 tracked process is running.".to_owned(),
        count => format!("{count} tracked processes are running."),
    };
    let verb = if others + lists.effects.len() == 1 {
        "needs"
    } else {
        "need"
    };
    match &items[..] {
        [] => {}
        [only] => summary += &format!(" {only} {verb} review."),
        [first @ .., last] => {
            summary += &format!(" {} and {last} {verb} review.", first.join(", "))
        }
    }
    if !lists.gaps.is_empty() {
        summary += " The check was incomplete.";
    }

    let status = if !lists.tracked.is_empty() {
        AssessmentStatus::Running
    } else if items.is_empty() && lists.gaps.is_empty() {
        AssessmentStatus::NothingFound
    } else {
        AssessmentStatus::NeedsReview
    };
    (status, summary)
}

fn describe_count(count: usize, [singular, plural]: Noun) -> Option<String> {
    match count {
        0 => None,
        1 => Some(format!("1 {singular}")),
        _ => Some(format!("{count} {plural}")),
    }
}

fn describe_process(process: &v1::RunningProcess, site: &Site) -> rest::RunningProcess {
    // A login's processes can only be killed together with the rest of the attack.
    let targets = process.targets.iter().copied().filter(|_| !site.is_login());
    rest::RunningProcess {
        hostname: site.agent.to_string(),
        container: process.container.as_ref().map(describe_container),
        pid: process.pid,
        started_at: format_time(process.started_unix_millis.saturating_mul(1_000)),
        user: process.user.clone(),
        command: process.command_line.clone(),
        sockets: process.sockets.clone(),
        alerted: process.alerted,
        relation: describe_relation(process.relation()),
        evidence: Some(process.evidence.clone()).filter(|text| !text.is_empty()),
        routine: process.is_routine,
        checked: process.is_checked,
        id: format!("{}-{}", process.pid, process.started_boot_nanos),
        targets: targets
            .flat_map(Target::try_from)
            .map(|target| target.name().into())
            .collect(),
    }
}

/// Parses a running process's `id` field into its PID and start time.
pub fn parse_process_id(id: &str) -> Option<(u32, u64)> {
    let (pid, started_boot_nanos) = id.split_once('-')?;
    pid.parse().ok().zip(started_boot_nanos.parse().ok())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    #[track_caller]
    fn check(lists: Value, status: &str, summary: &str) {
        let actual = summarize(&from_value(lists).unwrap(), true);
        assert_eq!((actual.0.as_str(), &*actual.1), (status, summary));
    }

    #[test]
    fn summary_says_what_was_checked_and_what_remains() {
        check(json!({}), "nothing_found", "No tracked process is running.");
        check(
            json!({"gaps": ["x"], "others": [{"routine": true}]}),
            "needs_review",
            "No tracked process is running. The check was incomplete.",
        );
        check(
            json!({"tracked": [{}], "effects": [{"kind": "job"}]}),
            "running",
            "1 tracked process is running. 1 changed file needs review.",
        );
        check(
            json!({"others": [{}, {}], "effects": [{"kind": "file"}, {"kind": "login"}]}),
            "needs_review",
            "No tracked process is running. 2 other new processes, 1 changed file and 1 outgoing \
             login need review.",
        );
    }
}
