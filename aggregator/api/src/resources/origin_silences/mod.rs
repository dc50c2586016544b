//! Derives silences for the rules of incidents that reach no further than the origins of those
//! incidents: a silence for a nightly backup must not hide the same command in a login.
//!
//! The matchers come from the fields of the incidents' alerts in the history. The texts of an
//! [`Origin`] would not do, because they are cut off and combine several fields. Where matchers
//! cannot express an origin exactly, they match less.

mod administration;
mod rule_file;
mod sentence;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use tiercel_alert::{Alert, FieldValue, Origin, OriginKey, OriginKind, Priority};
use tiercel_detection::search::SearchCondition;
use tiercel_detection::search::matcher::Matcher;
use tiercel_history::{Filter, Variant};
use tiercel_rest as rest;
use tiercel_state::Incident;
use tokio::task::spawn_blocking;

pub(crate) use self::sentence::describe;
use super::{incidents, search};
use crate::server::body::TEXT_BYTES_MAX;
use crate::{Api, ApiError};

/// Limit for the silences that one notification link creates. The cluster has room for 1,000.
const SILENCES_MAX: usize = 100;

/// The default silence duration. Its end makes somebody check that the silence is still needed.
const DEFAULT_DAYS: u32 = 30;

const METACHARACTERS: &str = r"\.+*?()|[]{}^$";

/// The number of incidents whose alerts one search reads.
const SEARCHED_MAX: usize = 100;

/// The fields in which an agent names a login, a job or a service.
const ORIGIN: [&str; 4] = [
    "origin.kind",
    "origin.user",
    "origin.address",
    "origin.name",
];

/// Each of these lists has the fields that can name one thing. The first field with a value counts.
const NAMESPACE: [&str; 2] = ["k8s.ns.name", "k8smeta.ns.name"];
const POD: [&str; 2] = ["k8s.pod.name", "k8smeta.pod.name"];
const AUDITED_POD: [&str; 3] = ["ka.target.pod.name", "ka.target.name", "ka.resp.name"];
const PROGRAM: [&str; 2] = ["proc.exepath", "proc.name"];
const CONTAINER: [&str; 3] = [
    "container.name",
    "container.image.repository",
    "container.id",
];

/// The fields of an audit event that say who has asked, and for what kind of object.
const AUDITED_REQUEST: [&str; 3] = [
    "ka.user.name",
    "ka.target.resource",
    "ka.target.subresource",
];
const AUDITED_NAMESPACE: &str = "ka.target.namespace";

/// The five random characters at the end of the name of a pod.
const RANDOM_SUFFIX: &str = "-[bcdfghjklmnpqrstvwxz2456789]{5}";
/// What comes before the random characters in a Deployment or a CronJob: the hash of the pod
/// template, or the scheduled minute.
const GENERATION_SUFFIX: &str = "-([456789bcdf]{6,10}|[0-9]{8,10})";
/// The end of the name of a pod of a StatefulSet.
const ORDINAL_SUFFIX: &str = "-[0-9]{1,4}";

/// A matcher that is not compiled yet, so that it can be compared with others.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Test {
    field: &'static str,
    operator: &'static str,
    value: String,
}

/// What selects some alerts of one origin, on any host.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Selector {
    tests: Vec<Test>,
    /// The field that names the programs, if the silence has to list them.
    program_field: Option<&'static str>,
}

/// The alerts of an incident that have one selector.
#[derive(Debug, Default)]
struct Selected {
    rules: BTreeSet<String>,
    programs: BTreeSet<String>,
    hostnames: BTreeSet<String>,
    alerts: u64,
}

/// What the incidents of one decision have in common.
#[derive(Debug)]
struct Activity {
    selector: Selector,
    /// All hosts, but only the rules and programs that alerted on each of them. Otherwise an attack
    /// on one host would be silenced on the others.
    selected: Selected,
    /// The rules that alerted on any host.
    all_rules: BTreeSet<String>,
    /// Whether some alerts would need another selector, such as a second Kubernetes user.
    has_other_selectors: bool,
}

/// Returns a matcher for the alerts that are severe enough for a user to have noticed them: notices
/// and above. If the user was `shown` a lower priority, the matcher reaches down to that priority.
///
/// Alerts below a notice do not change the revision of their incident. So another sender of a
/// workload could add such alerts unseen, and slip a rule or a user into a silence.
pub(crate) fn noticed(shown: Priority) -> Matcher {
    let least = if shown.is_at_least(Priority::Notice) {
        Priority::Notice
    } else {
        shown
    };
    Matcher::parse(&format!("priority <= {}", least.name())).expect("the matcher is valid")
}

/// Proposes one silence for the incidents' alerts that match the filter. Fails if the incidents have
/// different origins, or if the request doesn't suit their origin.
pub(crate) async fn propose(
    api: &Api,
    incidents: &[Arc<Incident>],
    filter: Filter,
    request: rest::NewSilenceProposal,
) -> Result<rest::SilenceProposal, ApiError> {
    let variants = read_variants(api, incidents, filter.clone()).await?;
    let correlations = read_correlations(api, incidents, filter).await?;

    // The work runs on a blocking thread, because senders control the number of variants, and so
    // can make `derive` slow.
    let incidents = incidents.to_vec();
    spawn_blocking(move || derive(&incidents, variants, &correlations, &request))
        .await
        .map_err(|_| search::STOPPING)?
}

/// Returns the matchers of as many silences as it takes to cover an incident's alerts that match the
/// filter, on any host.
pub(crate) async fn cover(
    api: &Api,
    incident: &Arc<Incident>,
    filter: Filter,
) -> Result<Vec<Vec<Matcher>>, ApiError> {
    let variants = read_variants(api, std::slice::from_ref(incident), filter).await?;
    let variants = Vec::from_iter(variants.into_values().flatten());

    let incident = Arc::clone(incident);
    let derive_all = move || {
        let by_selector = select(&incident, &variants)?;
        if by_selector.len() > SILENCES_MAX {
            return Err(rejected(format!(
                "the incident needs more than {SILENCES_MAX} silences"
            )));
        }
        by_selector
            .iter()
            .map(|(selector, selected)| compile(&selected.rules, &selector.tests_for(selected)))
            .collect()
    };
    spawn_blocking(derive_all)
        .await
        .map_err(|_| search::STOPPING)?
}

/// Returns matchers for the alerts with the same origin fields as `example`, whatever their rule.
pub(crate) fn same_origin(origin: &Origin, example: &Alert) -> Option<Vec<Matcher>> {
    let fields = example.fields.iter().filter_map(|(name, value)| {
        let FieldValue::Text(text) = value else {
            return None;
        };
        Some((&**name, &**text))
    });
    let variant = Variant::of(fields.chain([("source", &*example.source)]));

    let mut tests = Selector::of(origin.kind, &variant)?.tests;
    if has_host(origin) {
        tests.push(any_of("hostname", &[example.hostname.to_string()].into()));
    }
    tests.iter().map(Test::compile).collect()
}

fn derive(
    incidents: &[Arc<Incident>],
    variants: BTreeMap<String, Vec<Variant>>,
    correlations: &BTreeSet<String>,
    request: &rest::NewSilenceProposal,
) -> Result<rest::SilenceProposal, ApiError> {
    let activity = Activity::of(incidents, variants)?;
    let origin = &incidents[0].origin;
    let is_login = origin.kind == OriginKind::Login;

    let routine = BTreeSet::from(administration::RULES.map(str::to_owned));
    let looks_routine = is_login && !routine.is_disjoint(&activity.all_rules);
    let is_administration = request.administration.unwrap_or(looks_routine);
    if is_administration && !is_login {
        let reason = "the origin is not a login";
        return Err(ApiError::parameter(
            "administration",
            reason,
            "leave it out",
        ));
    }
    let rules = if is_administration {
        routine
    } else {
        activity.selected.rules.clone()
    };
    let lacks_program =
        activity.selector.program_field.is_some() && activity.selected.programs.is_empty();
    if rules.is_empty() || lacks_program {
        return Err(rejected(
            "the incidents have no activity in common".to_owned(),
        ));
    }

    let tests = activity.tests(origin, request)?;
    let matchers = compile(&rules, &tests)?;
    let seen = incidents.iter().map(|incident| rest::SeenIncident {
        id: incident.id.to_string(),
        revision: Some(incident.revision),
    });

    Ok(rest::SilenceProposal {
        description: describe(&matchers),
        matchers: matchers.iter().map(ToString::to_string).collect(),
        warnings: activity.warnings(origin, &rules, &matchers),
        // A correlation has no condition to append to.
        rule_file: rule_file::write(&rules, &tests).filter(|_| rules.is_disjoint(correlations)),
        rules: rules.into_iter().collect(),
        administration: is_login.then_some(is_administration),
        hosts: has_host(origin).then(|| activity.selected.hostnames.into_iter().collect()),
        address: is_remote_login(origin).then(|| origin.address.to_string()),
        days: (origin.kind != OriginKind::Job).then_some(DEFAULT_DAYS),
        incidents: seen.collect(),
    })
}

fn compile(rules: &BTreeSet<String>, tests: &[Test]) -> Result<Vec<Matcher>, ApiError> {
    let too_long = |test: &Test| ApiError::Rejected {
        message: format!(
            "the `{}` matcher would exceed {TEXT_BYTES_MAX} bytes",
            test.field
        ),
        hint: match test.field {
            "hostname" => "choose fewer incidents, all hosts, or a host pattern such as web-*",
            _ => "choose fewer incidents, or match part of the value on the Silences page",
        }
        .to_owned(),
    };
    std::iter::once(&any_of("rule", rules))
        .chain(tests)
        .map(|test| test.compile().ok_or_else(|| too_long(test)))
        .collect()
}

fn rejected(message: String) -> ApiError {
    ApiError::Rejected {
        message,
        hint: "choose other incidents, or create a silence on the Silences page".to_owned(),
    }
}

/// Returns the names of the incidents' rules that are correlations.
async fn read_correlations(
    api: &Api,
    incidents: &[Arc<Incident>],
    mut filter: Filter,
) -> Result<BTreeSet<String>, ApiError> {
    let has_steps = SearchCondition::parse("correlation.steps exists");
    filter
        .conditions
        .push(has_steps.expect("the condition is valid"));

    let variants = read_variants(api, incidents, filter).await?;
    let rules = variants.values().flatten().map(|it| it.value("rule"));
    Ok(rules.map(str::to_owned).collect())
}

/// Returns the different combinations of the fields that matchers may test, by the ID of their
/// incident. If the search is incomplete, the silences only match less.
async fn read_variants(
    api: &Api,
    incidents: &[Arc<Incident>],
    filter: Filter,
) -> Result<BTreeMap<String, Vec<Variant>>, ApiError> {
    let common = ["incident", "rule", "hostname", "source", AUDITED_NAMESPACE];
    let fields = [
        &common[..],
        &ORIGIN,
        &NAMESPACE,
        &POD,
        &CONTAINER,
        &PROGRAM,
        &AUDITED_POD,
        &AUDITED_REQUEST,
    ];

    let mut by_incident: BTreeMap<String, Vec<Variant>> = BTreeMap::new();
    for some in incidents.chunks(SEARCHED_MAX) {
        let query = incidents::alerts_of(some, filter.clone());
        let fields = fields.concat();
        let (variants, _) = search::run(api, query, move |history, query| {
            history.variants(query, &fields)
        })
        .await?;

        for variant in variants {
            let id = variant.value("incident").to_owned();
            by_incident.entry(id).or_default().push(variant);
        }
    }
    Ok(by_incident)
}

/// Divides the alerts of one incident by their selectors. Most incidents have only one. The error
/// says why the incident can have no silence.
fn select(
    incident: &Incident,
    variants: &[Variant],
) -> Result<BTreeMap<Selector, Selected>, ApiError> {
    let origin = &incident.origin;
    let error = |reason: &str| rejected(format!("cannot silence {origin}: {reason}"));

    if origin.kind == OriginKind::Overflow {
        return Err(error("its alerts have many different origins"));
    }
    if variants.is_empty() && !incident.priority.is_at_least(Priority::Notice) {
        return Err(error("its alerts are less severe than notices"));
    }
    if variants.is_empty() {
        return Err(error("its alerts are not in the history"));
    }

    let mut by_selector: BTreeMap<Selector, Selected> = BTreeMap::new();
    for variant in variants {
        let selector = Selector::of(origin.kind, variant)
            .ok_or_else(|| error("its alerts do not name their origin"))?;
        let program = selector
            .program_field
            .map(|field| variant.value(field).to_owned());

        let selected = by_selector.entry(selector).or_default();
        selected.rules.insert(variant.value("rule").to_owned());
        selected
            .hostnames
            .insert(variant.value("hostname").to_owned());
        selected.programs.extend(program);
        selected.alerts += variant.alerts;
    }
    Ok(by_selector)
}

fn has_host(origin: &Origin) -> bool {
    !matches!(
        origin.kind,
        OriginKind::Workload | OriginKind::KubernetesUser
    )
}

/// Returns whether the origin is an SSH login, as opposed to a console or a shared tmux session.
fn is_remote_login(origin: &Origin) -> bool {
    origin.kind == OriginKind::Login && origin.name.is_empty() && !origin.address.is_empty()
}

impl Selector {
    fn tests_for(&self, selected: &Selected) -> Vec<Test> {
        let programs = self
            .program_field
            .map(|field| any_of(field, &selected.programs));
        self.tests.iter().cloned().chain(programs).collect()
    }

    fn test_mut(&mut self, field: &str) -> Option<&mut Test> {
        self.tests.iter_mut().find(|test| test.field == field)
    }

    /// Returns the selector for an alert with this kind of origin. It mirrors how
    /// [`Alert::identity`] derives the origin. A missing field must be tested too, because an alert
    /// that has the field belongs to another origin.
    fn of(kind: OriginKind, variant: &Variant) -> Option<Self> {
        let alert = variant.to_alert();
        let is_audit = &*alert.source == "k8s_audit";

        let mut tests = Vec::new();
        let mut same: Vec<&'static str> = Vec::new();
        let mut program_field = None;
        match kind {
            OriginKind::Login | OriginKind::Job | OriginKind::Service => same.extend(ORIGIN),
            OriginKind::Component => same.push("origin.name"),
            OriginKind::Workload => {
                let (pod_field, before) = if is_audit {
                    same.extend(AUDITED_REQUEST);
                    same.push(AUDITED_NAMESPACE);
                    up_to_value(&alert, &AUDITED_POD).split_last()?
                } else {
                    same.push("origin.kind");
                    same.extend(up_to_value(&alert, &NAMESPACE));
                    up_to_value(&alert, &POD).split_last()?
                };
                same.extend(before);
                tests.extend(pod_tests(pod_field, &alert)?);
            }
            OriginKind::KubernetesUser => same.extend(audit_fields(&alert)),
            OriginKind::Container => {
                // A container with a generated name is known by its image, but a named container of
                // that image is another origin. So the name is always tested.
                let is_named = alert.container() == alert.text("container.name");
                same.extend(if is_named {
                    &CONTAINER[..1]
                } else {
                    &CONTAINER[..]
                });
                same.extend(POD);
                same.push("origin.kind");
            }
            OriginKind::Host => {
                // A host is a wide origin, so its silence also names the programs.
                same.push("origin.kind");
                same.extend(CONTAINER.iter().chain(&POD));
                if is_audit {
                    same.extend(audit_fields(&alert));
                }
                program_field = PROGRAM
                    .into_iter()
                    .find(|field| alert.text(field).is_some());
            }
            OriginKind::Overflow => return None,
        }

        let equalities = same.into_iter().chain(["source"]).map(|field| Test {
            field,
            operator: "=",
            value: variant.value(field).to_owned(),
        });
        tests.extend(equalities);
        Some(Self {
            tests,
            program_field,
        })
    }
}

/// Returns the fields up to and including the first one that has a value in the alert.
fn up_to_value(alert: &Alert, fields: &'static [&'static str]) -> &'static [&'static str] {
    let first = fields.iter().position(|field| alert.text(field).is_some());
    first.map_or(fields, |first| &fields[..=first])
}

/// Returns the fields that a silence tests for an audit event that is not about a pod: the user,
/// the kind of object, and the fields that could name a pod. The last ones keep the silence from
/// matching events about a pod, which belong to the origin of its workload.
fn audit_fields(alert: &Alert) -> Vec<&'static str> {
    let may_name_pod = matches!(alert.text("ka.target.resource"), None | Some("pods"));
    let names = if may_name_pod {
        &AUDITED_POD[..]
    } else {
        &AUDITED_POD[..1]
    };
    [&AUDITED_REQUEST, names].concat()
}

/// Returns the tests that accept exactly the names of the pods of the alert's workload. This is the
/// inverse of [`Alert::workload`].
fn pod_tests(field: &'static str, alert: &Alert) -> Option<Vec<Test>> {
    let workload = alert.workload()?;
    let (namespace, _) = alert.own_or_target_pod()?;
    let name = workload.strip_prefix(namespace)?.strip_prefix('/')?;
    Some(workload_tests(field, name))
}

fn workload_tests(field: &'static str, name: &str) -> Vec<Test> {
    // If the name of the workload itself ends like that of a pod, some forms belong to another
    // workload: the pod `db-1` is one of `db`, although `db-1-0` is one of `db-1`.
    let mut suffixes = vec![
        format!("{GENERATION_SUFFIX}{RANDOM_SUFFIX}"),
        ORDINAL_SUFFIX.to_owned(),
    ];
    if is_pod_of(&format!("{name}-bcdfg"), name) {
        suffixes.push(RANDOM_SUFFIX.to_owned());
    }
    let optional = if is_pod_of(name, name) { "?" } else { "" };

    let name = escape(name);
    let generated = Test {
        field,
        operator: "=~",
        value: format!("{name}({}){optional}", suffixes.join("|")),
    };
    // Five digits are a number that a person chose, and not random characters.
    let not_numbered = Test {
        field,
        operator: "!~",
        value: format!("{name}(-.*)?-[0-9]{{5}}"),
    };
    vec![generated, not_numbered]
}

/// Returns whether a pod with this name belongs to the workload with that name.
fn is_pod_of(pod: &str, workload: &str) -> bool {
    let fields = [("k8s.ns.name", "any"), ("k8s.pod.name", pod)];
    let probe = Variant::of(fields).to_alert();
    probe.workload() == Some(format!("any/{workload}"))
}

impl Activity {
    /// Combines the incidents. `variants` holds their alerts by incident ID.
    fn of(
        incidents: &[Arc<Incident>],
        mut variants: BTreeMap<String, Vec<Variant>>,
    ) -> Result<Self, ApiError> {
        let mut by_origin: BTreeMap<OriginKey, (&Incident, Vec<Variant>)> = BTreeMap::new();
        for incident in incidents {
            let (_, own) = by_origin
                .entry(incident.origin.key)
                .or_insert((incident, Vec::new()));
            own.extend(
                variants
                    .remove(&incident.id.to_string())
                    .unwrap_or_default(),
            );
        }

        // A job's command often includes the host name, so it may differ between the incidents.
        let mut job_names = BTreeSet::new();
        let mut combined: Option<Self> = None;
        for (incident, variants) in by_origin.into_values() {
            let mut activity = Self::of_origin(incident, &variants)?;
            if incident.origin.kind == OriginKind::Job {
                let name = activity.selector.test_mut("origin.name");
                job_names.extend(name.map(|test| std::mem::take(&mut test.value)));
            }
            match &mut combined {
                Some(combined) => combined.merge(activity)?,
                None => combined = Some(activity),
            }
        }

        let mut combined = combined.ok_or_else(|| rejected("no incident is given".to_owned()))?;
        if !job_names.is_empty()
            && let Some(test) = combined.selector.test_mut("origin.name")
        {
            *test = any_of("origin.name", &job_names);
        }
        Ok(combined)
    }

    fn of_origin(incident: &Incident, variants: &[Variant]) -> Result<Self, ApiError> {
        let by_selector = select(incident, variants)?;
        let has_other_selectors = by_selector.len() > 1;
        let (selector, selected) = by_selector
            .into_iter()
            .max_by_key(|(_, selected)| selected.alerts)
            .expect("`select` fails if there are no alerts");

        Ok(Self {
            all_rules: selected.rules.clone(),
            selector,
            selected,
            has_other_selectors,
        })
    }

    fn merge(&mut self, other: Self) -> Result<(), ApiError> {
        if self.selector != other.selector {
            return Err(ApiError::Rejected {
                message: "the incidents have different origins".to_owned(),
                hint: "a silence covers one origin, so resolve them separately".to_owned(),
            });
        }

        self.selected
            .rules
            .retain(|it| other.selected.rules.contains(it));
        self.selected
            .programs
            .retain(|it| other.selected.programs.contains(it));
        self.selected.hostnames.extend(other.selected.hostnames);
        self.all_rules.extend(other.all_rules);
        self.has_other_selectors |= other.has_other_selectors;
        Ok(())
    }

    /// Returns the tests for the origin, with the requested addresses and hosts.
    fn tests(
        &self,
        origin: &Origin,
        request: &rest::NewSilenceProposal,
    ) -> Result<Vec<Test>, ApiError> {
        let mut selector = self.selector.clone();
        if let Some(addresses) = &request.addresses {
            let test = selector.test_mut("origin.address");
            let test = test.filter(|_| is_remote_login(origin)).ok_or_else(|| {
                ApiError::parameter(
                    "addresses",
                    "the origin is not an SSH login",
                    "leave it out",
                )
            })?;
            addresses
                .iter()
                .try_for_each(|it| check_address_pattern(it))?;
            *test = any_pattern("origin.address", "addresses", addresses)?;
        }

        let mut tests = selector.tests_for(&self.selected);
        tests.extend(match &request.hosts {
            Some(hosts) if hosts.iter().any(|host| host == "*") => None,
            Some(hosts) => Some(any_pattern("hostname", "hosts", hosts)?),
            None => has_host(origin).then(|| any_of("hostname", &self.selected.hostnames)),
        });
        Ok(tests)
    }

    /// Describes what a silence for these rules leaves out, and why its origin may be weak.
    fn warnings(
        &self,
        origin: &Origin,
        rules: &BTreeSet<String>,
        matchers: &[Matcher],
    ) -> Vec<String> {
        let uncovered = self.all_rules.difference(rules);
        let mut warnings = Vec::from_iter(
            uncovered.map(|rule| format!("\"{rule}\" is not covered and will still alert")),
        );
        if let Some(hosts) = matchers.iter().find(|it| it.parts().0 == "hostname")
            && let Some(host) = self.selected.hostnames.iter().find(|it| !hosts.accepts(it))
        {
            warnings.push(format!("host {host} is not covered and will still alert"));
        }
        if self.has_other_selectors {
            warnings.push("alerts from other users or event sources are not covered".to_owned());
        }

        let is_loopback = origin
            .address
            .parse()
            .is_ok_and(|it: IpAddr| it.is_loopback());
        if origin.kind == OriginKind::Login && (is_loopback || !is_remote_login(origin)) {
            warnings.push(format!(
                "anyone who can log in as {} may be able to use this origin, from any address",
                origin.user
            ));
        }
        if origin.kind == OriginKind::Host && self.selector.program_field.is_some() {
            warnings.push(
                "these alerts have no login, job or service, so anyone who runs the same program is silenced too"
                    .to_owned(),
            );
        }
        warnings
    }
}

/// Returns a test that accepts exactly these values.
fn any_of(field: &'static str, values: &BTreeSet<String>) -> Test {
    let (operator, value) = match Vec::from_iter(values).as_slice() {
        [value] => ("=", (*value).clone()),
        values => (
            "=~",
            Vec::from_iter(values.iter().map(|it| escape(it))).join("|"),
        ),
    };
    Test {
        field,
        operator,
        value,
    }
}

/// Rejects host names, which would never match, and a lone `*`, which would also match logins
/// without an address, such as the console.
fn check_address_pattern(pattern: &str) -> Result<(), ApiError> {
    let is_allowed = |it: char| it.is_ascii_hexdigit() || ".:*".contains(it);
    if pattern.contains(['.', ':']) && pattern.trim().chars().all(is_allowed) {
        return Ok(());
    }

    let hint = "IP addresses, where * matches any text, as in 192.0.2.*";
    Err(ApiError::parameter(
        "addresses",
        format!("invalid address `{pattern}`"),
        hint,
    ))
}

/// Returns a test for the user's patterns in a request parameter. `*` matches any text.
fn any_pattern(
    field: &'static str,
    parameter: &'static str,
    patterns: &[String],
) -> Result<Test, ApiError> {
    let patterns = Vec::from_iter(patterns.iter().map(|pattern| pattern.trim()));
    if patterns.is_empty() || patterns.iter().any(|it| it.is_empty() || it.contains('/')) {
        let hint = "one or more values, where * matches any text, as in web-* or 192.0.2.*";
        return Err(ApiError::parameter(parameter, "empty or invalid", hint));
    }

    let to_regex = |pattern: &str| Vec::from_iter(pattern.split('*').map(escape)).join(".*");
    Ok(Test {
        field,
        operator: "=~",
        value: Vec::from_iter(patterns.into_iter().map(to_regex)).join("|"),
    })
}

/// Escapes a text for a regular expression. Senders choose these texts, and must not be able to
/// widen a silence with them.
fn escape(text: &str) -> String {
    let mut escaped = String::new();
    for character in text.chars() {
        if METACHARACTERS.contains(character) {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}

impl Test {
    /// Returns the matcher, unless it is too long for a silence.
    fn compile(&self) -> Option<Matcher> {
        let matcher = Matcher::of_parts(self.field, self.operator, &self.value).ok()?;
        (matcher.to_string().len() <= TEXT_BYTES_MAX).then_some(matcher)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn alert_in_pod(pod: &str) -> Alert {
        Variant::of([("k8s.ns.name", "shop"), ("k8s.pod.name", pod)]).to_alert()
    }

    /// The names consist of a beginning and up to three of the parts that Kubernetes or people
    /// append. The tests for the workload of each name are tried on all names.
    #[test]
    fn pod_tests_accept_exactly_the_pods_of_the_workload() {
        let parts = [
            "",
            "-0",
            "-1234",
            "-24567",
            "-x7k2p",
            "-676b6c5bbc",
            "-28391040",
            "-proxy",
        ];
        let mut names = BTreeSet::from(["a.b", "axb"].map(str::to_owned));
        for _ in 0..3 {
            let longer = names
                .iter()
                .flat_map(|name| parts.map(|part| format!("{name}{part}")));
            names = longer.collect();
        }
        let alerts: Vec<Alert> = names.iter().map(|name| alert_in_pod(name)).collect();
        let workloads: Vec<_> = alerts.iter().map(Alert::workload).collect();

        // The beginning `axb` is there only to catch an unescaped dot in `a.b`.
        let mut examples = BTreeMap::from_iter(workloads.iter().flatten().zip(&alerts));
        examples.retain(|workload, _| workload.contains('.'));
        for (workload, example) in examples {
            let tests = pod_tests("k8s.pod.name", example).unwrap();
            let matchers: Vec<Matcher> = tests.iter().map(|test| test.compile().unwrap()).collect();

            for (name, other) in names.iter().zip(&workloads) {
                let is_accepted = matchers.iter().all(|matcher| matcher.accepts(name));
                assert_eq!(
                    is_accepted,
                    other.as_ref() == Some(workload),
                    "{name} in {workload}"
                );
            }
        }
    }

    #[test]
    fn list_accepts_only_its_values() {
        let hostnames: BTreeSet<String> = (0..50)
            .map(|number| format!("node-{number}.example.org"))
            .collect();
        let matcher = any_of("hostname", &hostnames).compile().unwrap();
        let accepts = |hostname: &str| matcher.accepts(hostname);

        assert!(hostnames.iter().all(|hostname| accepts(hostname)));
        for other in [
            "",
            "node-50.example.org",
            "node-1-example.org",
            "node-1.example.org.evil",
        ] {
            assert!(!accepts(other), "{other}");
        }
    }
}
