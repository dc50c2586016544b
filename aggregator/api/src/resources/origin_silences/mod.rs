//! Derives silences for the rules of incidents that reach no further than the origins of those
//! incidents: a silence for a nightly backup must not hide the same command in a login.
//!
//! The matchers come from the fields of the incidents' alerts in the history. The texts of an
//! [`Origin`] would not do, because they are cut off and combine several fields. Where matchers
//! cannot express an origin exactly, they match less.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tiercel_alert::{Alert, Origin, OriginKind, Priority};
use tiercel_detection::search::matcher::Matcher;
use tiercel_history::{Filter, Variant};
use tiercel_state::Incident;
use tokio::task::spawn_blocking;

use super::{incidents, search};
use crate::server::body::TEXT_BYTES_MAX;
use crate::{Api, ApiError};

/// Limit for the silences of one proposal. The cluster has room for 1,000.
const SILENCES_MAX: usize = 100;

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

/// The hosts on which proposed silences apply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Hosts {
    OfIncidents,
    All,
}

#[derive(Debug, Default)]
pub(crate) struct Proposal {
    pub(crate) silences: Vec<ProposedSilence>,
    /// Why some incidents get no silence.
    pub(crate) omissions: Vec<String>,
}

#[derive(Debug)]
pub(crate) struct ProposedSilence {
    pub(crate) description: String,
    pub(crate) matchers: Vec<Matcher>,
}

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
}

/// A silence without its hosts. Incidents share a silence only if they have the same rules and
/// programs, so that what has happened on one host is not silenced on the others.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Activity {
    /// The origin without its host, as text.
    origin: String,
    /// Whether the host is a part of the origin.
    has_host: bool,
    selector: Selector,
    rules: BTreeSet<String>,
    programs: BTreeSet<String>,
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

/// Proposes silences for those alerts of the incidents that match the filter.
pub(crate) async fn propose(
    api: &Api,
    incidents: &[Arc<Incident>],
    filter: Filter,
    hosts: Hosts,
) -> Result<Proposal, ApiError> {
    let variants = read_variants(api, incidents, filter).await?;

    // The work runs on a blocking thread, because senders control the number of variants, and so
    // can make `derive` slow.
    let incidents = incidents.to_vec();
    spawn_blocking(move || derive(&incidents, &variants, hosts))
        .await
        .map_err(|_| search::STOPPING)?
}

/// Derives the silences from the variants of the alerts of each incident.
fn derive(
    incidents: &[Arc<Incident>],
    variants: &BTreeMap<String, Vec<Variant>>,
    hosts: Hosts,
) -> Result<Proposal, ApiError> {
    let mut proposal = Proposal::default();

    let mut hosts_by_activity: BTreeMap<Activity, BTreeSet<String>> = BTreeMap::new();
    for incident in incidents {
        let own = variants
            .get(&incident.id.to_string())
            .map_or(&[][..], Vec::as_slice);
        match select(incident, own) {
            Ok(by_selector) => {
                for (selector, selected) in by_selector {
                    let activity = Activity {
                        origin: incident.origin.describe(),
                        has_host: has_host(&incident.origin),
                        selector,
                        rules: selected.rules,
                        programs: selected.programs,
                    };
                    let hostnames = hosts_by_activity.entry(activity).or_default();
                    hostnames.extend(selected.hostnames);
                }
            }
            Err(reason) => {
                let origin = &incident.origin;
                proposal
                    .omissions
                    .push(format!("no silence for {origin}: {reason}"));
            }
        }
    }

    check_count(hosts_by_activity.len())?;
    for (activity, hostnames) in &hosts_by_activity {
        let is_limited = activity.has_host && hosts == Hosts::OfIncidents;
        let description = activity.describe(is_limited.then_some(hostnames));
        match activity.matchers(is_limited.then_some(hostnames)) {
            Some(silences) => {
                let silences = silences.into_iter().map(|matchers| ProposedSilence {
                    description: description.clone(),
                    matchers,
                });
                proposal.silences.extend(silences);
            }
            None => proposal.omissions.push(format!(
                "no silence for {description}: it would need too many or too long matchers"
            )),
        }
        check_count(proposal.silences.len())?;
    }
    Ok(proposal)
}

fn check_count(silences: usize) -> Result<(), ApiError> {
    if silences > SILENCES_MAX {
        return Err(ApiError::Rejected {
            message: format!("these incidents need more than {SILENCES_MAX} silences"),
            hint: "choose fewer incidents, or write a wider silence yourself".to_owned(),
        });
    }
    Ok(())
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
) -> Result<BTreeMap<Selector, Selected>, &'static str> {
    let origin = &incident.origin;
    if origin.kind == OriginKind::Overflow {
        return Err("its alerts have many different origins");
    }
    if variants.is_empty() && !incident.priority.is_at_least(Priority::Notice) {
        return Err("its alerts are less severe than notices");
    }
    if variants.is_empty() {
        return Err("its alerts are not in the history");
    }

    let mut by_selector: BTreeMap<Selector, Selected> = BTreeMap::new();
    for variant in variants {
        let selector =
            Selector::of(origin.kind, variant).ok_or("its alerts do not name their origin")?;
        let program = selector
            .program_field
            .map(|field| variant.value(field).to_owned());

        let selected = by_selector.entry(selector).or_default();
        selected.rules.insert(variant.value("rule").to_owned());
        selected
            .hostnames
            .insert(variant.value("hostname").to_owned());
        selected.programs.extend(program);
    }
    Ok(by_selector)
}

fn has_host(origin: &Origin) -> bool {
    !matches!(
        origin.kind,
        OriginKind::Workload | OriginKind::KubernetesUser
    )
}

impl Selector {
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
    Some(vec![generated, not_numbered])
}

/// Returns whether a pod with this name belongs to the workload with that name.
fn is_pod_of(pod: &str, workload: &str) -> bool {
    let fields = [("k8s.ns.name", "any"), ("k8s.pod.name", pod)];
    let probe = Variant::of(fields).to_alert();
    probe.workload() == Some(format!("any/{workload}"))
}

impl Activity {
    /// Describes the silence for these hosts, or for all hosts if `hostnames` is `None`.
    fn describe(&self, hostnames: Option<&BTreeSet<String>>) -> String {
        let rules = match Vec::from_iter(&self.rules).as_slice() {
            [rule] => format!("\"{rule}\""),
            rules => format!("{} rules", rules.len()),
        };
        let programs = match Vec::from_iter(&self.programs).as_slice() {
            [] => String::new(),
            [program] => format!(" of {program}"),
            programs => format!(" of {} programs", programs.len()),
        };
        let origin = match self.origin.as_str() {
            "" => String::new(),
            origin => format!(" from {origin}"),
        };
        let hosts = match hostnames.map(Vec::from_iter).as_deref() {
            None => "all hosts".to_owned(),
            Some([hostname]) => (*hostname).clone(),
            Some(hostnames) => format!("{} hosts", hostnames.len()),
        };
        format!("{rules}{programs}{origin}, on {hosts}")
    }

    /// Returns the matchers of the silence for these hosts, or for all hosts if `hostnames` is
    /// `None`. A list that is too long for one matcher is divided among several silences. Returns
    /// `None` if that needs too many silences, or if a single matcher is still too long.
    fn matchers(&self, hostnames: Option<&BTreeSet<String>>) -> Option<Vec<Vec<Matcher>>> {
        // Each silence takes one test from each of these lists.
        let mut choices = vec![any_of("rule", &self.rules)];
        choices.extend(self.selector.tests.iter().map(|test| vec![test.clone()]));
        choices.extend(
            self.selector
                .program_field
                .map(|field| any_of(field, &self.programs)),
        );
        choices.extend(hostnames.map(|hostnames| any_of("hostname", hostnames)));

        let mut silences = vec![Vec::new()];
        for tests in choices {
            if silences.len() * tests.len() > SILENCES_MAX {
                return None;
            }

            let mut longer = Vec::new();
            for test in tests {
                let matcher = test.compile()?;
                for silence in &silences {
                    longer.push([silence.as_slice(), std::slice::from_ref(&matcher)].concat());
                }
            }
            silences = longer;
        }
        Some(silences)
    }
}

/// Returns tests that together accept exactly these values, each short enough for a matcher.
fn any_of(field: &'static str, values: &BTreeSet<String>) -> Vec<Test> {
    // The text of a matcher doubles each backslash of its pattern.
    const PATTERN_BYTES_MAX: usize = TEXT_BYTES_MAX / 2 - 32;

    if let [value] = Vec::from_iter(values).as_slice() {
        return vec![Test {
            field,
            operator: "=",
            value: (*value).clone(),
        }];
    }

    let mut tests: Vec<Test> = Vec::new();
    for pattern in values.iter().map(|value| escape(value)) {
        match tests.last_mut() {
            Some(test) if test.value.len() + pattern.len() < PATTERN_BYTES_MAX => {
                test.value.push('|');
                test.value.push_str(&pattern);
            }
            Some(_) | None => tests.push(Test {
                field,
                operator: "=~",
                value: pattern,
            }),
        }
    }
    tests
}

/// Escapes a text for a regular expression. Senders choose these texts, and must not be able to
/// widen a silence with them.
fn escape(text: &str) -> String {
    let mut escaped = String::new();
    for character in text.chars() {
        if r"\.+*?()|[]{}^$".contains(character) {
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
    fn long_list_is_divided_and_accepts_only_its_values() {
        let hostnames: BTreeSet<String> = (0..500)
            .map(|number| format!("node-{number}.example.org"))
            .collect();
        let tests = any_of("hostname", &hostnames);
        let matchers: Vec<Matcher> = tests.iter().map(|test| test.compile().unwrap()).collect();
        let accepts = |hostname: &str| matchers.iter().any(|matcher| matcher.accepts(hostname));

        assert!(hostnames.iter().all(|hostname| accepts(hostname)));
        for other in [
            "",
            "node-500.example.org",
            "node-1-example.org",
            "node-1.example.org.evil",
        ] {
            assert!(!accepts(other), "{other}");
        }
    }
}
