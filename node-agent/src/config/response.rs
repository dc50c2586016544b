//! The `response` section. It's parsed separately so that an error in it disables only response
//! actions, never detection.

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

/// Policies can't target a lineage, because it includes inferred links.
const POLICY_TARGETS: &[&str] = &["process", "login", "container"];

/// The responder's default state directory.
pub(super) const DEFAULT_RESPONSE_DIRECTORY: &str = "/var/lib/tiercel/response";

const DURATION_RANGE: std::ops::RangeInclusive<TimeSpan> =
    TimeSpan(Duration::from_secs(1))..=TimeSpan(Duration::from_hours(24));
const DURATION_DEFAULT: TimeSpan = TimeSpan(Duration::from_mins(15));

/// Upper bounds for `budget.per_hour` and `budget.active`, needed because the responder stores
/// every action in a file.
const PER_HOUR_MAX: usize = 1_000;
const ACTIVE_MAX: usize = 100;

/// Maximum number of `isolate.allow` entries. Matches the size of the map in `isolation.bpf.c`.
const ALLOWED_NETWORKS_MAX: usize = 256;

/// Response actions, such as killing or isolating the process or container behind an alert. If this
/// section is omitted, the agent only monitors.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawResponse {
    /// In `dry_run` mode, actions are checked and recorded but not performed. Default: dry_run.
    mode: Option<RawMode>,
    /// The actions allowed on this node. Default: [collect].
    #[schemars(extend("items" = {"enum": Action::NAMES}))]
    actions: Option<Vec<Located<String>>>,
    /// Set to `all` to allow actions on host processes as well as containers. Default: containers.
    targets: Option<RawTargets>,
    /// The subset of `actions` that users can request through the cluster. Default: none.
    #[schemars(extend("items" = {"enum": Action::NAMES}))]
    manual: Vec<Located<String>>,
    /// Experimental. Automatic actions. The first policy that matches an alert applies.
    policies: Vec<Located<RawPolicy>>,
    protect: RawProtect,
    budget: RawBudget,
    /// How long a target remains paused or isolated, up to 24h. Default: 15m.
    duration: Option<Located<TimeSpan>>,
    /// Exceptions to network isolation.
    isolate: RawIsolate,
    /// Directory for the budget state, active actions and evidence. Default:
    /// /var/lib/tiercel/response.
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

/// An automatic response to matching alerts. Requires either `rule` or `tag`.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
struct RawPolicy {
    /// The exact name of a rule or a correlation.
    rule: Option<String>,
    /// A rule tag.
    tag: Option<String>,
    /// A condition on the process or its user, origin or container.
    when: Option<Located<String>>,
    /// The actions to take. `collect` always runs first.
    #[serde(rename = "do")]
    #[schemars(extend("items" = {"enum": Action::NAMES}))]
    actions: Vec<Located<String>>,
    /// The target of all actions except `collect`. Default: process.
    #[schemars(extend("enum" = POLICY_TARGETS))]
    target: Option<Located<String>>,
    /// Record the actions without performing them. Default: true.
    dry_run: Option<bool>,
}

/// Workloads and programs that are never targeted. System programs are always protected.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
struct RawProtect {
    /// Kubernetes namespaces. Default: [kube-system].
    namespaces: Option<Vec<String>>,
    /// Host executable paths, with symlinks resolved.
    executables: Vec<Located<String>>,
    /// Container images, matched against `container.image.repository`.
    images: Vec<String>,
}

/// Limits on response actions. Users and policies each have this budget, and one origin can use
/// half of the policies'. Actions over the budget become dry runs. `collect` is exempt.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
struct RawBudget {
    /// Maximum number of actions in any one-hour period. Default: 10.
    per_hour: Option<Located<usize>>,
    /// Maximum number of concurrent pause and isolate actions. Default: 5.
    active: Option<Located<usize>>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
struct RawIsolate {
    /// Addresses and networks that an isolated target can still reach. Loopback is always allowed.
    allow: Vec<Located<String>>,
}

/// The parsed `response` section of `agent.yaml`.
#[derive(Debug, Clone, Default, PartialEq)]
pub enum ResponseSection {
    #[default]
    Off,
    /// Response actions are disabled because of these validation errors.
    Invalid(Vec<String>),
    On(Box<ResponseConfig>),
}

/// Parses the `response` section. `document` must be a separate copy of the configuration, so that
/// errors here don't invalidate the other sections.
///
/// Also returns the state directory, which is needed to undo actions even if the section is
/// disabled or invalid.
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

fn directory(configured: Option<&Located<PathBuf>>, document: &mut Document) -> PathBuf {
    match configured {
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
        allows_host: raw.targets == Some(RawTargets::All),
        manual_actions: actions(&raw.manual, document),
        protect: protect(raw.protect, document),
        per_hour_max: document.in_range(raw.budget.per_hour, 1..=PER_HOUR_MAX, 10),
        active_max: document.in_range(raw.budget.active, 1..=ACTIVE_MAX, 5),
        duration: document
            .in_range(raw.duration, DURATION_RANGE, DURATION_DEFAULT)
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

fn networks(entries: &[Located<String>], document: &mut Document) -> Vec<(IpAddr, u8)> {
    if let Some(excess) = entries.get(ALLOWED_NETWORKS_MAX) {
        document.error(
            excess,
            format!("expected at most {ALLOWED_NETWORKS_MAX} networks"),
        );
    }

    let networks = entries.iter().filter_map(|text| network(text, document));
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
        Some(name) => name
            .value
            .parse::<Target>()
            .ok()
            .filter(|target| *target != Target::Lineage)
            .or_else(|| {
                document.unknown_name(name, "target", POLICY_TARGETS);
                None
            })?,
        None => Target::Process,
    };
    if let Some(action) = actions
        .iter()
        .find(|candidate| candidate.is_reversible() && !candidate.supports_target(target))
    {
        let mut message = format!("`{action}` requires `target: container`");
        if action.supports_target(Target::Login) {
            message += " or `target: login`";
        }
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

    if let Some(field) = condition
        .fields()
        .iter()
        .find(|reference| !is_allowed_in_policy(reference))
    {
        let message = format!("`{}` cannot be used in a policy", field.field().name);
        let help = "use this field in the rule instead; `when` supports only process, user, origin and \
             container fields";
        document.error_at(text, 0, message, Some(help.to_owned()));
    }
}

/// Returns whether a field can be used in a policy's `when` condition. The field must be available
/// from the process table alone. Environment variables are excluded, because they're only captured
/// if a rule reads them.
fn is_allowed_in_policy(reference: &FieldRef) -> bool {
    let field = reference.field();
    let is_process_field = matches!(
        field.class,
        Class::Process
            | Class::User
            | Class::Group
            | Class::Origin
            | Class::Container
            | Class::Kubernetes
    );
    is_process_field && !field.flags.has(FieldFlags::ON_DEMAND) && !field.name.ends_with("env")
}
