//! The section `response`. It is read on its own, so that a mistake in it disables response and never
//! detection.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_agent_response::{Policy, Protect, ResponderSettings, ResponseConfig, RuleSelector};
use tiercel_config::{Document, Located, Section, TimeSpan};
use tiercel_detection::condition::{Condition, DEPTH_MAX};
use tiercel_detection::field::{Class, FieldFlags, FieldRef};
use tiercel_proto::response::{Action, Target};

use super::values::network;

/// The directory of the responder, unless another one is configured.
pub(super) const DEFAULT_RESPONSE_DIRECTORY: &str = "/var/lib/tiercel/response";

const DURATIONS: std::ops::RangeInclusive<TimeSpan> =
    TimeSpan(Duration::from_secs(1))..=TimeSpan(Duration::from_hours(24));
const DURATION_DEFAULT: TimeSpan = TimeSpan(Duration::from_mins(15));

/// The highest values of `budget.per_hour` and `budget.active`. They are limited because the
/// responder keeps each action in a file.
const PER_HOUR_MAX: usize = 1_000;
const ACTIVE_MAX: usize = 100;

/// The size of the map in `isolation.bpf.c`.
const ALLOWED_NETWORKS_MAX: usize = 256;

/// Stops what has alerted. Without this section, the agent only watches.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawResponse {
    /// With `dry_run`, everything is checked and recorded, and nothing is done. Default: dry_run.
    mode: Option<RawMode>,
    /// The actions that this node permits at all. Default: [collect].
    #[schemars(extend("items" = {"enum": Action::NAMES}))]
    actions: Option<Vec<Located<String>>>,
    /// With `all`, processes of the host can be targets too. Default: containers.
    targets: Option<RawTargets>,
    /// Those of the actions that a person may request through the cluster. Default: none.
    #[schemars(extend("items" = {"enum": Action::NAMES}))]
    manual: Vec<Located<String>>,
    /// Automatic actions. The first policy that matches an alert applies.
    policies: Vec<Located<RawPolicy>>,
    protect: RawProtect,
    budget: RawBudget,
    /// How long a pause or an isolation lasts, at most 24h. Default: 15m.
    duration: Option<Located<TimeSpan>>,
    /// The exceptions from an isolation.
    isolate: RawIsolate,
    /// Where the budget, the active actions and the evidence are kept. Default: /var/lib/tiercel/response.
    directory: Option<Located<PathBuf>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum RawMode {
    Off,
    DryRun,
    Enforce,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum RawTargets {
    Containers,
    All,
}

/// What to do after an alert. It needs either `rule` or `tag`.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
struct RawPolicy {
    /// The exact name of a rule or a correlation.
    rule: Option<String>,
    /// A tag of rules.
    tag: Option<String>,
    /// A condition about the process, its user, its origin or its container.
    when: Option<Located<String>>,
    /// The actions. `collect` is always taken first.
    #[serde(rename = "do")]
    #[schemars(extend("items" = {"enum": Action::NAMES}))]
    actions: Vec<Located<String>>,
    /// What the actions other than `collect` hit. Default: process.
    #[schemars(extend("enum" = Target::NAMES))]
    target: Option<Located<String>>,
    /// Only record what would be done. Default: true.
    dry_run: Option<bool>,
}

/// What is never a target, in addition to the system's own programs.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
struct RawProtect {
    /// Namespaces of Kubernetes. Default: [kube-system].
    namespaces: Option<Vec<String>>,
    /// Paths of programs of the host, without links.
    executables: Vec<Located<String>>,
    /// Images, as in the field `container.image.repository`.
    images: Vec<String>,
}

/// Beyond the budget, actions are dry runs. `collect` does not count.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
struct RawBudget {
    /// Actions in any hour. Default: 10.
    per_hour: Option<Located<usize>>,
    /// Pauses and isolations at a time. Default: 5.
    active: Option<Located<usize>>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
struct RawIsolate {
    /// Addresses and networks that an isolated target can still reach. Loopback always works.
    allow: Vec<Located<String>>,
}

/// What `agent.yaml` says about response.
#[derive(Debug, Clone, Default, PartialEq)]
pub enum ResponseSection {
    #[default]
    Off,
    /// The section has errors, so response is off. Each text describes one error.
    Invalid(Vec<String>),
    On(Box<ResponseConfig>),
}

/// Reads the section from a document that nothing else has been read from. Also returns the directory,
/// which is needed for an undo even if the section is off or invalid.
pub(super) fn read(section: &Section, mut document: Document) -> (ResponseSection, PathBuf) {
    let raw = document.read::<RawResponse>(section);
    let directory = directory(
        raw.as_ref().and_then(|raw| raw.directory.as_ref()),
        &mut document,
    );
    let config = raw.map(|raw| validate(raw, directory.clone(), &mut document));

    let section = match document.finish(config) {
        Ok(Some(config)) => ResponseSection::On(Box::new(config)),
        Ok(None) => ResponseSection::Off,
        Err(errors) => ResponseSection::Invalid(errors.lines()),
    };
    (section, directory)
}

fn directory(given: Option<&Located<PathBuf>>, document: &mut Document) -> PathBuf {
    match given {
        Some(path) if path.value.is_absolute() => return path.value.clone(),
        Some(path) => document.error(path, "expected an absolute path"),
        None => {}
    }
    DEFAULT_RESPONSE_DIRECTORY.into()
}

fn validate(
    raw: RawResponse,
    directory: PathBuf,
    document: &mut Document,
) -> Option<ResponseConfig> {
    let settings = ResponderSettings {
        is_enforced: raw.mode == Some(RawMode::Enforce),
        actions: raw
            .actions
            .map_or(vec![Action::Collect], |names| actions(&names, document)),
        permits_host: raw.targets == Some(RawTargets::All),
        manual: actions(&raw.manual, document),
        protect: protect(raw.protect, document),
        per_hour_max: document.in_range(raw.budget.per_hour, 1..=PER_HOUR_MAX, 10),
        active_max: document.in_range(raw.budget.active, 1..=ACTIVE_MAX, 5),
        duration: document
            .in_range(raw.duration, DURATIONS, DURATION_DEFAULT)
            .0,
        allowed_networks: networks(&raw.isolate.allow, document),
        directory,
    };
    let policies = raw.policies.iter().filter_map(|raw| policy(raw, document));
    let policies = policies.collect();

    (raw.mode != Some(RawMode::Off)).then_some(ResponseConfig { settings, policies })
}

fn actions(names: &[Located<String>], document: &mut Document) -> Vec<Action> {
    let mut actions = Vec::new();
    for name in names {
        match name.value.parse() {
            Ok(action) => actions.push(action),
            Err(_) => document.unknown_name(name, "action", Action::NAMES),
        }
    }
    actions.sort_unstable();
    actions.dedup();
    actions
}

fn protect(raw: RawProtect, document: &mut Document) -> Protect {
    for path in raw
        .executables
        .iter()
        .filter(|path| !path.value.starts_with('/'))
    {
        document.error(path, "expected an absolute path, such as /usr/sbin/nginx");
    }
    Protect {
        namespaces: raw
            .namespaces
            .unwrap_or_else(|| vec!["kube-system".to_owned()]),
        executables: raw.executables.into_iter().map(|path| path.value).collect(),
        images: raw.images,
    }
}

fn networks(texts: &[Located<String>], document: &mut Document) -> Vec<(IpAddr, u8)> {
    if let Some(excess) = texts.get(ALLOWED_NETWORKS_MAX) {
        document.error(
            excess,
            format!("expected at most {ALLOWED_NETWORKS_MAX} networks"),
        );
    }

    let networks = texts.iter().filter_map(|text| network(text, document));
    networks
        .map(|network| (network.network(), network.prefix_len()))
        .collect()
}

fn policy(located: &Located<RawPolicy>, document: &mut Document) -> Option<Policy> {
    let raw = &located.value;
    let actions = actions(&raw.actions, document);
    if raw.actions.is_empty() {
        document.error(
            located,
            "expected `do` with actions, such as `do: [collect, kill]`",
        );
    }
    if let Some(when) = &raw.when {
        check_condition(when, document);
    }

    let target = match &raw.target {
        Some(name) => name.value.parse().ok().or_else(|| {
            document.unknown_name(name, "target", Target::NAMES);
            None
        })?,
        None => Target::Process,
    };
    if let Some(action) = actions
        .iter()
        .find(|it| it.is_reversible() && !it.can_hit(target))
    {
        let message = format!("`{action}` needs `target: container` or `target: login`");
        document.error(located, message);
    }

    let selector = match (&raw.rule, &raw.tag) {
        (Some(name), None) => RuleSelector::Name(name.clone()),
        (None, Some(tag)) => RuleSelector::Tag(tag.clone()),
        (None, None) | (Some(_), Some(_)) => {
            document.error(located, "expected either `rule` or `tag`");
            return None;
        }
    };
    Some(Policy {
        selector,
        when: raw.when.as_ref().map(|when| when.value.clone()),
        actions,
        target,
        is_dry_run: raw.dry_run.unwrap_or(true),
    })
}

fn check_condition(text: &Located<String>, document: &mut Document) {
    let condition = match Condition::compile(&text.value, DEPTH_MAX) {
        Ok(condition) => condition,
        Err(error) => return document.error_at(text, error.offset, error.message, error.hint),
    };

    if let Some(field) = condition.fields().iter().find(|it| !is_usable(it)) {
        let message = format!("a policy cannot test `{}`", field.field().name);
        let help = "test that field in the rule; `when` is about the process, its user, its origin \
            and its container";
        document.error_at(text, 0, message, Some(help.to_owned()));
    }
}

/// Returns whether the condition `when` of a policy may use a field, which must follow from the
/// process table alone. The environment does not, because it is captured only if a rule reads it.
fn is_usable(reference: &FieldRef) -> bool {
    let field = reference.field();
    let is_of_process = matches!(
        field.class,
        Class::Process
            | Class::User
            | Class::Group
            | Class::Origin
            | Class::Container
            | Class::Kubernetes
    );
    is_of_process && !field.flags.has(FieldFlags::LATE) && !field.name.ends_with("env")
}
