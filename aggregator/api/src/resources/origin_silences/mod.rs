//! Derives silences from incidents. A silence covers the incidents' rules, but only for their
//! origin: silencing a nightly backup must not hide the same command in a login session.
//!
//! The matchers are built from the incidents' variants, which are the distinct combinations of
//! alert field values in the history. The strings in an [`Origin`] aren't suitable, because they
//! are truncated and combine several fields. When matchers can't express an origin exactly, they
//! err on the side of matching too little.

mod administration;
mod rule_file;
mod sentence;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use tiercel_alert::{
    Alert, CLOUD_ID_FIELDS, CLOUD_USER_FIELDS, CLUSTER_FIELD, FieldValue, Origin, OriginKey,
    OriginKind, Priority,
};
use tiercel_detection::search::SearchCondition;
use tiercel_detection::search::matcher::Matcher;
use tiercel_history::{Filter, Variant};
use tiercel_rest as rest;
use tiercel_state::Incident;

pub(crate) use self::sentence::describe;
use super::{incidents, search};
use crate::blocking::run_blocking;
use crate::server::body::TEXT_BYTES_MAX;
use crate::{Api, ApiError};

/// Maximum number of silences that one notification link can create. The cluster holds up to 1,000
/// silences in total.
const SILENCES_MAX: usize = 100;

/// The default silence duration. Expiration forces someone to check that the silence is still
/// needed.
const DEFAULT_DAYS: u32 = 30;
/// Few exec sessions last longer than this, and their silences are useless afterward.
const EXEC_SESSION_DAYS: u32 = 1;

const METACHARACTERS: &str = r"\.+*?()|[]{}^$";

/// Maximum number of incidents per history search.
const SEARCH_BATCH_MAX: usize = 100;

/// The fields that an agent uses to identify a login, job or service.
const ORIGIN: [&str; 4] = [
    "origin.kind",
    "origin.user",
    "origin.address",
    "origin.name",
];

/// Each of these lists contains alternative fields for the same thing. The first nonempty field
/// wins.
const NAMESPACE: [&str; 2] = ["k8s.ns.name", "k8smeta.ns.name"];
const POD: [&str; 2] = ["k8s.pod.name", "k8smeta.pod.name"];
const AUDIT_POD: [&str; 3] = ["ka.target.pod.name", "ka.target.name", "ka.resp.name"];
const PROGRAM: [&str; 2] = ["proc.exepath", "proc.name"];
const IMAGE: &str = "container.image.repository";
const CONTAINER: [&str; 3] = ["container.name", IMAGE, "container.id"];

/// The audit event fields that say who made a request, where, and for what.
const AUDIT_REQUEST: [&str; 6] = [
    "ka.user.name",
    "ka.impuser.name",
    "ka.target.namespace",
    "ka.target.resource",
    "ka.target.subresource",
    "ka.req.workload.images",
];
/// The list in which Falco's audit rules report a pod's images.
const AUDIT_IMAGE_LIST: &str = "ka.req.pod.containers.image";

const WORKLOAD: &str = "k8smeta.workload.name";

/// The five random characters at the end of a pod name.
const RANDOM_SUFFIX: &str = "-[bcdfghjklmnpqrstvwxz2456789]{5}";
/// The part before the random suffix: a Deployment's pod template hash or a CronJob's scheduled
/// minute.
const GENERATION_SUFFIX: &str = "-([456789bcdf]{6,10}|[0-9]{8,10})";
/// The ordinal at the end of a StatefulSet pod name.
const ORDINAL_SUFFIX: &str = "-[0-9]{1,4}";

/// An uncompiled matcher that can be compared and sorted.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Predicate {
    field: &'static str,
    operator: &'static str,
    value: String,
}

/// Selects a subset of one origin's alerts, regardless of host.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Selector {
    predicates: Vec<Predicate>,
    /// The field that identifies the program, if the silence must be limited to specific programs.
    program_field: Option<&'static str>,
}

/// Builds the selector for an alert from an origin of the given kind.
type Select = fn(OriginKind, &Variant) -> Option<Selector>;

/// A summary of the alerts in an incident that share a selector.
#[derive(Debug, Default)]
struct Selection {
    rules: BTreeSet<String>,
    programs: BTreeSet<String>,
    hostnames: BTreeSet<String>,
    alerts: u64,
}

/// The activity that all the selected incidents have in common.
#[derive(Debug)]
struct Activity {
    selector: Selector,
    /// Contains every host, but only the rules and programs that alerted on all of the hosts.
    /// Otherwise, an attack on one host would be silenced on the others.
    selection: Selection,
    /// The rules that alerted on any host.
    all_rules: BTreeSet<String>,
    /// Whether some alerts would need another selector, for example because they come from a second
    /// Kubernetes user.
    has_other_selectors: bool,
}

/// Returns a matcher for the alerts that the user can be assumed to have seen: those at or above
/// notice priority or `displayed_priority`, whichever is less severe.
///
/// Alerts below notice priority don't bump an incident's revision, so they can arrive unnoticed.
/// Without this matcher, another sender in the same workload could use them to sneak a rule or user
/// into a silence.
pub(crate) fn visible_priority_matcher(displayed_priority: Priority) -> Matcher {
    let threshold = if displayed_priority.is_at_least(Priority::Notice) {
        Priority::Notice
    } else {
        displayed_priority
    };
    Matcher::parse(&format!("priority <= {}", threshold.name())).expect("the matcher is valid")
}

/// Proposes a single silence for the incidents' alerts that match `filter`. Fails if the incidents
/// have different origins or the requested options don't apply to the origin.
pub(crate) async fn propose(
    api: &Api,
    incidents: &[Arc<Incident>],
    filter: Filter,
    request: rest::NewSilenceProposal,
) -> Result<rest::SilenceProposal, ApiError> {
    let variants = read_variants(api, incidents, filter.clone()).await?;
    let correlations = read_correlations(api, incidents, filter).await?;

    // Use a blocking thread, because senders control the number of variants and can make
    // `derive_proposal` slow.
    let incidents = incidents.to_vec();
    run_blocking(move || derive_proposal(&incidents, variants, &correlations, &request)).await?
}

/// Returns one matcher list for each silence needed to cover the incident's alerts that match
/// `filter`, on any host in its Kubernetes cluster.
pub(crate) async fn covering_matchers(
    api: &Api,
    incident: &Arc<Incident>,
    filter: Filter,
) -> Result<Vec<Vec<Matcher>>, ApiError> {
    let variants = read_variants(api, std::slice::from_ref(incident), filter).await?;
    let variants = Vec::from_iter(variants.into_values().flatten());

    let incident = Arc::clone(incident);
    let derive_all = move || {
        let by_selector = group_by_selector(&incident, &variants, Selector::new)?;
        if by_selector.len() > SILENCES_MAX {
            return Err(rejected(format!(
                "the incident needs more than {SILENCES_MAX} silences"
            )));
        }
        by_selector
            .iter()
            .map(|(selector, selection)| {
                compile(&selection.rules, &selector.predicates_for(selection))
            })
            .collect()
    };
    run_blocking(derive_all).await?
}

/// Returns matchers for alerts with the same origin fields as `example`, regardless of rule.
pub(crate) fn same_origin_matchers(origin: &Origin, example: &Alert) -> Option<Vec<Matcher>> {
    let fields = example.fields.iter().filter_map(|(name, value)| {
        let FieldValue::Text(text) = value else {
            return None;
        };
        Some((&**name, &**text))
    });
    let variant = Variant::from_fields(fields.chain([("source", &*example.source)]));

    let mut predicates = Selector::new(origin.kind, &variant)?.predicates;
    if origin.kind == OriginKind::KubernetesUser {
        predicates.retain(|predicate| {
            matches!(
                predicate.field,
                "ka.user.name" | "ka.impuser.name" | CLUSTER_FIELD
            )
        });
    }
    if has_host(origin) {
        predicates.push(any_of("hostname", &[example.hostname.to_string()].into()));
    }
    predicates.iter().map(Predicate::compile).collect()
}

fn derive_proposal(
    incidents: &[Arc<Incident>],
    variants: BTreeMap<String, Vec<Variant>>,
    correlations: &BTreeSet<String>,
    request: &rest::NewSilenceProposal,
) -> Result<rest::SilenceProposal, ApiError> {
    let activity = Activity::from_incidents(incidents, variants)?;
    let origin = &incidents[0].origin;
    let is_login = origin.kind == OriginKind::Login;
    let is_exec_session = origin.kind == OriginKind::ExecSession;
    let days = if is_exec_session {
        EXEC_SESSION_DAYS
    } else {
        DEFAULT_DAYS
    };

    let administration_rules = BTreeSet::from(administration::RULES.map(str::to_owned));
    let looks_like_administration =
        is_login && !administration_rules.is_disjoint(&activity.all_rules);
    let is_administration = request.administration.unwrap_or(looks_like_administration);
    if is_administration && !is_login {
        let reason = "the incident didn't start with a login";
        return Err(ApiError::invalid_parameter(
            "administration",
            reason,
            "omit this parameter",
        ));
    }
    let rules = if is_administration {
        administration_rules
    } else {
        activity.selection.rules.clone()
    };
    let is_program_missing =
        activity.selector.program_field.is_some() && activity.selection.programs.is_empty();
    if rules.is_empty() || is_program_missing {
        return Err(rejected(
            "the incidents have no activity in common".to_owned(),
        ));
    }

    let predicates = activity.predicates(origin, request)?;
    let matchers = compile(&rules, &predicates)?;
    let seen_incidents = incidents.iter().map(|incident| rest::SeenIncident {
        id: incident.id.to_string(),
        revision: Some(incident.revision),
    });

    Ok(rest::SilenceProposal {
        description: describe(&matchers),
        matchers: matchers.iter().map(ToString::to_string).collect(),
        warnings: activity.warnings(origin, &rules, &matchers),
        // The generated rule file appends to each rule's condition, but correlation rules have no
        // top-level condition.
        rule_file: rule_file::generate(&rules, &predicates)
            .filter(|_| rules.is_disjoint(correlations) && !is_exec_session),
        rules: rules.into_iter().collect(),
        administration: is_login.then_some(is_administration),
        hosts: has_host(origin).then(|| activity.selection.hostnames.into_iter().collect()),
        address: is_remote_login(origin).then(|| origin.address.to_string()),
        days: (origin.kind != OriginKind::Job).then_some(days),
        incidents: seen_incidents.collect(),
    })
}

fn compile(rules: &BTreeSet<String>, predicates: &[Predicate]) -> Result<Vec<Matcher>, ApiError> {
    let too_long = |predicate: &Predicate| ApiError::Rejected {
        message: format!(
            "the `{}` matcher would exceed {TEXT_BYTES_MAX} bytes",
            predicate.field
        ),
        hint: match predicate.field {
            "hostname" => "choose fewer incidents, all hosts, or a host pattern such as web-*",
            _ => "choose fewer incidents, or match part of the value on the Silences page",
        }
        .to_owned(),
    };
    std::iter::once(&any_of("rule", rules))
        .chain(predicates)
        .map(|predicate| predicate.compile().ok_or_else(|| too_long(predicate)))
        .collect()
}

fn rejected(message: String) -> ApiError {
    ApiError::Rejected {
        message,
        hint: "choose other incidents, or create a silence on the Silences page".to_owned(),
    }
}

/// Returns the names of the correlation rules in the incidents.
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
    let rules = variants
        .values()
        .flatten()
        .map(|variant| variant.value("rule"));
    Ok(rules.map(str::to_owned).collect())
}

/// Returns the distinct combinations of matchable field values, by incident ID. An incomplete
/// search is safe, because it only makes the silences narrower.
async fn read_variants(
    api: &Api,
    incidents: &[Arc<Incident>],
    filter: Filter,
) -> Result<BTreeMap<String, Vec<Variant>>, ApiError> {
    let common = [
        "incident",
        "rule",
        "hostname",
        "source",
        CLUSTER_FIELD,
        AUDIT_IMAGE_LIST,
    ];
    let fields = [
        &common[..],
        &ORIGIN,
        &NAMESPACE,
        &POD,
        &[WORKLOAD],
        &CONTAINER,
        &PROGRAM,
        &AUDIT_POD,
        &AUDIT_REQUEST,
        &CLOUD_USER_FIELDS,
        &CLOUD_ID_FIELDS,
    ];

    let mut by_incident: BTreeMap<String, Vec<Variant>> = BTreeMap::new();
    for batch in incidents.chunks(SEARCH_BATCH_MAX) {
        let query = incidents::alerts_query(batch, filter.clone());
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

/// Groups an incident's alerts by selector. Most incidents need only one selector. Fails if the
/// incident can't be silenced.
fn group_by_selector(
    incident: &Incident,
    variants: &[Variant],
    select: Select,
) -> Result<BTreeMap<Selector, Selection>, ApiError> {
    let origin = &incident.origin;
    let error = |reason: &str| rejected(format!("cannot silence {origin}: {reason}"));

    if origin.kind == OriginKind::Overflow {
        return Err(error("its alerts come from many different places"));
    }
    if variants.is_empty() && !incident.priority.is_at_least(Priority::Notice) {
        return Err(error("its alerts are below notice priority"));
    }
    if variants.is_empty() {
        return Err(error("its alerts are not in the history"));
    }

    let mut by_selector: BTreeMap<Selector, Selection> = BTreeMap::new();
    for variant in variants {
        let selector = select(origin.kind, variant)
            .ok_or_else(|| error("its alerts don't name a login, job, service or workload"))?;
        let program = selector
            .program_field
            .map(|field| variant.value(field).to_owned());

        let selection = by_selector.entry(selector).or_default();
        selection.rules.insert(variant.value("rule").to_owned());
        selection
            .hostnames
            .insert(variant.value("hostname").to_owned());
        selection.programs.extend(program);
        selection.alerts += variant.alerts;
    }
    Ok(by_selector)
}

fn has_host(origin: &Origin) -> bool {
    !matches!(
        origin.kind,
        OriginKind::Workload | OriginKind::KubernetesUser | OriginKind::CloudUser
    )
}

/// Returns whether the origin is an SSH login, as opposed to a console or a shared tmux session.
fn is_remote_login(origin: &Origin) -> bool {
    origin.kind == OriginKind::Login && origin.name.is_empty() && !origin.address.is_empty()
}

impl Selector {
    fn predicates_for(&self, selection: &Selection) -> Vec<Predicate> {
        let programs = self
            .program_field
            .map(|field| any_of(field, &selection.programs));
        self.predicates.iter().cloned().chain(programs).collect()
    }

    fn predicate_mut(&mut self, field: &str) -> Option<&mut Predicate> {
        self.predicates
            .iter_mut()
            .find(|predicate| predicate.field == field)
    }

    /// Builds the selector for an alert, mirroring how [`Alert::identity`] derives the origin. If
    /// the alert is missing an identifying field, the selector requires that field to be empty,
    /// because an alert that has it belongs to a different origin.
    fn new(kind: OriginKind, variant: &Variant) -> Option<Self> {
        let alert = variant.to_alert();
        let is_audit = &*alert.source == "k8s_audit";

        let mut predicates = Vec::new();
        let mut exact_fields: Vec<&'static str> = Vec::new();
        let mut program_field = None;
        match kind {
            OriginKind::Login | OriginKind::Job | OriginKind::Service => {
                exact_fields.extend(ORIGIN)
            }
            // A session's user is inferred, often after its alerts, so it can't select them.
            OriginKind::ExecSession => {
                exact_fields.extend(["origin.kind", "origin.name", "k8s.ns.name"]);
            }
            OriginKind::Component => exact_fields.push("origin.name"),
            OriginKind::KubernetesUser if alert.target_pod().is_none() => {
                exact_fields.extend(audit_fields(&alert))
            }
            OriginKind::Workload | OriginKind::KubernetesUser => {
                let (pod_field, preceding_fields) = if is_audit {
                    exact_fields.extend(AUDIT_REQUEST);
                    through_first_present(&alert, &AUDIT_POD).split_last()?
                } else {
                    exact_fields.push("origin.kind");
                    exact_fields.extend(through_first_present(&alert, &NAMESPACE));
                    through_first_present(&alert, &POD).split_last()?
                };
                exact_fields.extend(preceding_fields);
                predicates.extend(pod_predicates(pod_field, &alert)?);
            }
            OriginKind::CloudUser => {
                exact_fields.extend(through_first_present(&alert, &CLOUD_USER_FIELDS));
                exact_fields.extend(through_first_present(&alert, &CLOUD_ID_FIELDS));
                exact_fields.push("origin.kind");
            }
            OriginKind::Container => {
                exact_fields.extend(match alert.container() {
                    name if name == alert.text("container.name") => &CONTAINER[..1],
                    // The name was generated, and the next run will have another.
                    image if image == alert.text(IMAGE) => &[IMAGE],
                    _ => &CONTAINER[..],
                });
                exact_fields.extend(POD);
                exact_fields.push("origin.kind");
            }
            OriginKind::Host => {
                // A host is a broad origin, so also limit the silence to specific programs.
                exact_fields.push("origin.kind");
                exact_fields.extend(CONTAINER.iter().chain(&POD));
                if is_audit {
                    exact_fields.extend(audit_fields(&alert));
                }
                if alert.may_have_cloud_user() {
                    exact_fields.extend(CLOUD_USER_FIELDS);
                }
                program_field = PROGRAM
                    .into_iter()
                    .find(|field| alert.text(field).is_some());
            }
            OriginKind::Overflow => return None,
        }
        if let Some(images) = alert.text(AUDIT_IMAGE_LIST) {
            let images = images.split(", ").map(str::to_owned).collect();
            predicates.push(any_of(AUDIT_IMAGE_LIST, &images));
        }

        predicates.extend(equalities(variant, exact_fields));
        Some(Self {
            predicates,
            program_field,
        })
    }

    /// Selects every container of the alert's image in its namespace, whatever its name.
    fn for_image(kind: OriginKind, variant: &Variant) -> Option<Self> {
        let is_container = matches!(kind, OriginKind::Workload | OriginKind::Container);
        if !is_container || variant.value(IMAGE).is_empty() {
            return Self::new(kind, variant);
        }
        Some(Self {
            predicates: equalities(variant, vec![IMAGE, "k8s.ns.name", "origin.kind"]),
            program_field: None,
        })
    }
}

/// Returns predicates that require the variant's values for `fields`, its cluster and its source.
fn equalities(variant: &Variant, fields: Vec<&'static str>) -> Vec<Predicate> {
    let fields = fields.into_iter().chain([CLUSTER_FIELD, "source"]);
    let equality = |field| Predicate {
        field,
        operator: "=",
        value: variant.value(field).to_owned(),
    };
    fields.map(equality).collect()
}

/// Returns the fields up to and including the first one that has a value in the alert, or all of
/// them if none has a value.
fn through_first_present(
    alert: &Alert,
    fields: &'static [&'static str],
) -> &'static [&'static str] {
    let first = fields.iter().position(|field| alert.text(field).is_some());
    first.map_or(fields, |first| &fields[..=first])
}

/// Returns the fields to match for an audit event that doesn't target a pod: [`AUDIT_REQUEST`]
/// and the pod name fields. The pod name fields are empty here, so matching on them excludes
/// events that do target a pod. Those have other origins.
fn audit_fields(alert: &Alert) -> Vec<&'static str> {
    let may_name_pod = matches!(alert.text("ka.target.resource"), None | Some("pods"));
    let names = if may_name_pod {
        &AUDIT_POD[..]
    } else {
        &AUDIT_POD[..1]
    };
    [&AUDIT_REQUEST, names].concat()
}

/// Returns predicates that match exactly the pods in the alert's workload. This is the inverse
/// of [`Alert::workload`].
fn pod_predicates(field: &'static str, alert: &Alert) -> Option<Vec<Predicate>> {
    let workload = alert.workload()?;
    let (namespace, _) = alert.own_or_target_pod()?;
    let name = workload.strip_prefix(namespace)?.strip_prefix('/')?;
    if alert.corrected_workload().is_some() {
        return Some(vec![any_of(WORKLOAD, &[name.to_owned()].into())]);
    }

    let mut predicates = workload_predicates(field, name);
    predicates.extend(POD.contains(&field).then(|| no_other_workload(name)));
    Some(predicates)
}

/// Also matches alerts that are raised before the agent knows the pod's owner.
fn no_other_workload(name: &str) -> Predicate {
    Predicate {
        field: WORKLOAD,
        operator: "=~",
        value: format!("({})?", escape(name)),
    }
}

fn workload_predicates(field: &'static str, name: &str) -> Vec<Predicate> {
    // If the workload name itself looks like a pod name, some of the pod names derived from it
    // belong to a different workload. For example, pod `db-1-0` belongs to workload `db-1`, but pod
    // `db-1` belongs to workload `db`.
    let mut suffixes = vec![
        format!("{GENERATION_SUFFIX}{RANDOM_SUFFIX}"),
        ORDINAL_SUFFIX.to_owned(),
    ];
    if belongs_to_workload(&format!("{name}-bcdfg"), name) {
        suffixes.push(RANDOM_SUFFIX.to_owned());
    }
    let optional = if belongs_to_workload(name, name) {
        "?"
    } else {
        ""
    };

    let name = escape(name);
    let generated = Predicate {
        field,
        operator: "=~",
        value: format!("{name}({}){optional}", suffixes.join("|")),
    };
    // Treat a five-digit suffix as a hand-picked number, not as random characters.
    let not_numbered = Predicate {
        field,
        operator: "!~",
        value: format!("{name}(-.*)?-[0-9]{{5}}"),
    };
    vec![generated, not_numbered]
}

fn belongs_to_workload(pod: &str, workload: &str) -> bool {
    let fields = [("k8s.ns.name", "any"), ("k8s.pod.name", pod)];
    let probe = Variant::from_fields(fields).to_alert();
    probe.workload() == Some(format!("any/{workload}"))
}

impl Activity {
    /// Returns the activity that the incidents have in common. `variants` is keyed by incident ID.
    fn from_incidents(
        incidents: &[Arc<Incident>],
        mut variants: BTreeMap<String, Vec<Variant>>,
    ) -> Result<Self, ApiError> {
        let mut by_origin: BTreeMap<OriginKey, (&Incident, Vec<Variant>)> = BTreeMap::new();
        for incident in incidents {
            let (_, origin_variants) = by_origin
                .entry(incident.origin.key)
                .or_insert((incident, Vec::new()));
            origin_variants.extend(
                variants
                    .remove(&incident.id.to_string())
                    .unwrap_or_default(),
            );
        }

        // Containers and pods with different names can still have an image in common.
        let first_name = incidents.first().map(|incident| &incident.origin.name);
        let has_one_name = incidents
            .iter()
            .all(|incident| Some(&incident.origin.name) == first_name);
        let select = if has_one_name {
            Selector::new
        } else {
            Selector::for_image
        };

        // A job's name is its command, which often includes the hostname, and each exec session
        // has its own name. Collect the names separately so that the incidents can be merged.
        let mut names = BTreeSet::new();
        let mut combined: Option<Self> = None;
        for (incident, variants) in by_origin.into_values() {
            let mut activity = Self::for_origin(incident, &variants, select)?;
            if matches!(
                incident.origin.kind,
                OriginKind::Job | OriginKind::ExecSession
            ) {
                let name = activity.selector.predicate_mut("origin.name");
                names.extend(name.map(|predicate| std::mem::take(&mut predicate.value)));
            }
            match &mut combined {
                Some(combined) => combined.merge(activity)?,
                None => combined = Some(activity),
            }
        }

        let mut combined = combined.ok_or_else(|| rejected("no incidents specified".to_owned()))?;
        if !names.is_empty()
            && let Some(predicate) = combined.selector.predicate_mut("origin.name")
        {
            *predicate = any_of("origin.name", &names);
        }
        Ok(combined)
    }

    fn for_origin(
        incident: &Incident,
        variants: &[Variant],
        select: Select,
    ) -> Result<Self, ApiError> {
        let by_selector = group_by_selector(incident, variants, select)?;
        let has_other_selectors = by_selector.len() > 1;
        let (selector, selection) = by_selector
            .into_iter()
            .max_by_key(|(_, selection)| selection.alerts)
            .expect("`group_by_selector` fails if there are no alerts");

        Ok(Self {
            all_rules: selection.rules.clone(),
            selector,
            selection,
            has_other_selectors,
        })
    }

    fn merge(&mut self, other: Self) -> Result<(), ApiError> {
        if self.selector != other.selector {
            return Err(ApiError::Rejected {
                message: "the incidents started in different ways".to_owned(),
                hint: "a silence covers one login, job or service, so resolve them separately"
                    .to_owned(),
            });
        }

        self.selection
            .rules
            .retain(|rule| other.selection.rules.contains(rule));
        self.selection
            .programs
            .retain(|program| other.selection.programs.contains(program));
        self.selection.hostnames.extend(other.selection.hostnames);
        self.all_rules.extend(other.all_rules);
        self.has_other_selectors |= other.has_other_selectors;
        Ok(())
    }

    /// Returns the predicates for the origin, using the requested addresses and hosts.
    fn predicates(
        &self,
        origin: &Origin,
        request: &rest::NewSilenceProposal,
    ) -> Result<Vec<Predicate>, ApiError> {
        let mut selector = self.selector.clone();
        if let Some(addresses) = &request.addresses {
            let predicate = selector.predicate_mut("origin.address");
            let predicate = predicate
                .filter(|_| is_remote_login(origin))
                .ok_or_else(|| {
                    ApiError::invalid_parameter(
                        "addresses",
                        "the incident didn't start with an SSH login",
                        "omit this parameter",
                    )
                })?;
            addresses
                .iter()
                .try_for_each(|address| check_address_pattern(address))?;
            *predicate = any_pattern("origin.address", "addresses", addresses)?;
        }

        let mut predicates = selector.predicates_for(&self.selection);
        predicates.extend(match &request.hosts {
            Some(hosts) if hosts.iter().any(|host| host == "*") => None,
            Some(hosts) => Some(any_pattern("hostname", "hosts", hosts)?),
            None => has_host(origin).then(|| any_of("hostname", &self.selection.hostnames)),
        });
        Ok(predicates)
    }

    /// Returns warnings about alerts that the silence doesn't cover and origins that are easy to
    /// impersonate.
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
        if let Some(hosts) = matchers
            .iter()
            .find(|matcher| matcher.parts().0 == "hostname")
            && let Some(host) = self
                .selection
                .hostnames
                .iter()
                .find(|host| !hosts.accepts(host))
        {
            warnings.push(format!("host {host} is not covered and will still alert"));
        }
        if self.has_other_selectors {
            warnings.push(
                "alerts from other users, images or event sources are not covered".to_owned(),
            );
        }

        let is_loopback = origin
            .address
            .parse()
            .is_ok_and(|address: IpAddr| address.is_loopback());
        if origin.kind == OriginKind::Login && (is_loopback || !is_remote_login(origin)) {
            warnings.push(format!(
                "anyone who can log in as {} may be able to use this session, from any address",
                origin.user
            ));
        }
        if origin.kind == OriginKind::ExecSession {
            warnings.extend(
                [
                    "this user's other sessions will still alert",
                    "anyone who attaches to a debug container shares its session",
                    "if the agent can't read pod specs, anyone who runs the same noninteractive \
                 command in this container is silenced too",
                ]
                .map(str::to_owned),
            );
        }
        if matchers
            .iter()
            .any(|matcher| matcher.parts().0 == AUDIT_IMAGE_LIST)
        {
            warnings.push(
                "a pod with any of these images is silenced, even if it has others".to_owned(),
            );
        }
        if origin.kind == OriginKind::Host && self.selector.program_field.is_some() {
            warnings.push(
                "these alerts have no login, job or service, so anyone who runs the same program is silenced too"
                    .to_owned(),
            );
        }
        if origin.kind == OriginKind::Host && !matches!(&*origin.name, "" | "internal") {
            warnings.push(
                "these alerts have no known user field, so the silence covers everybody".to_owned(),
            );
        }
        warnings
    }
}

/// Returns a predicate that matches exactly these values.
fn any_of(field: &'static str, values: &BTreeSet<String>) -> Predicate {
    let (operator, value) = match Vec::from_iter(values).as_slice() {
        [value] => ("=", (*value).clone()),
        values => (
            "=~",
            Vec::from_iter(values.iter().map(|value| escape(value))).join("|"),
        ),
    };
    Predicate {
        field,
        operator,
        value,
    }
}

/// Checks that `pattern` looks like an IP address with optional wildcards. A hostname would never
/// match, and a lone `*` would also match logins without an address, such as console logins.
fn check_address_pattern(pattern: &str) -> Result<(), ApiError> {
    let is_allowed = |c: char| c.is_ascii_hexdigit() || ".:*".contains(c);
    if pattern.contains(['.', ':']) && pattern.trim().chars().all(is_allowed) {
        return Ok(());
    }

    let hint = "use IP addresses with optional * wildcards, such as 192.0.2.*";
    Err(ApiError::invalid_parameter(
        "addresses",
        format!("invalid address `{pattern}`"),
        hint,
    ))
}

/// Builds a predicate from the wildcard patterns in a request parameter.
fn any_pattern(
    field: &'static str,
    parameter: &'static str,
    patterns: &[String],
) -> Result<Predicate, ApiError> {
    let patterns = Vec::from_iter(patterns.iter().map(|pattern| pattern.trim()));
    if patterns.is_empty()
        || patterns
            .iter()
            .any(|pattern| pattern.is_empty() || pattern.contains('/'))
    {
        let hint =
            "specify one or more values with optional * wildcards, such as web-* or 192.0.2.*";
        return Err(ApiError::invalid_parameter(
            parameter,
            "empty or invalid",
            hint,
        ));
    }

    let to_regex = |pattern: &str| Vec::from_iter(pattern.split('*').map(escape)).join(".*");
    Ok(Predicate {
        field,
        operator: "=~",
        value: Vec::from_iter(patterns.into_iter().map(to_regex)).join("|"),
    })
}

/// Escapes regex metacharacters. Senders control alert field values and must not be able to use
/// them to widen a silence.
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

impl Predicate {
    /// Compiles the predicate. Returns `None` if it is too long for a silence.
    fn compile(&self) -> Option<Matcher> {
        let matcher = Matcher::from_parts(self.field, self.operator, &self.value).ok()?;
        (matcher.to_string().len() <= TEXT_BYTES_MAX).then_some(matcher)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn alert_in_pod(pod: &str) -> Alert {
        Variant::from_fields([("k8s.ns.name", "shop"), ("k8s.pod.name", pod)]).to_alert()
    }

    /// Generates pod names with up to three suffixes, then checks each workload's predicates
    /// against every name.
    #[test]
    fn pod_predicates_match_exactly_one_workload() {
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

        // The `axb` prefix exists only to catch an unescaped dot in `a.b`.
        let mut examples = BTreeMap::from_iter(workloads.iter().flatten().zip(&alerts));
        examples.retain(|workload, _| workload.contains('.'));
        for (workload, example) in examples {
            let predicates = pod_predicates("k8s.pod.name", example).unwrap();
            let matchers: Vec<Matcher> = predicates
                .iter()
                .map(|predicate| predicate.compile().unwrap())
                .collect();

            for ((name, alert), other) in names.iter().zip(&alerts).zip(&workloads) {
                let is_accepted = matchers.iter().all(|matcher| {
                    matcher.accepts(alert.text(matcher.parts().0).unwrap_or_default())
                });
                assert_eq!(
                    is_accepted,
                    other.as_ref() == Some(workload),
                    "{name} in {workload}"
                );
            }
        }
    }

    #[test]
    fn reported_workload_overrides_the_pod_name() {
        let pods = [
            ("db-0", "db"),
            ("db-1", ""),
            ("db-2", "db-2"),
            ("x", "db-2"),
        ]
        .map(|(pod, workload)| {
            Variant::from_fields([
                ("k8s.ns.name", "shop"),
                ("k8s.pod.name", pod),
                (WORKLOAD, workload),
            ])
        });
        let covered = |example: &Variant| {
            let predicates = pod_predicates("k8s.pod.name", &example.to_alert()).unwrap();
            pods.each_ref().map(|pod| {
                predicates.iter().all(|predicate| {
                    predicate
                        .compile()
                        .unwrap()
                        .accepts(pod.value(predicate.field))
                })
            })
        };

        assert_eq!(covered(&pods[0]), [true, true, false, false]);
        assert_eq!(covered(&pods[1]), [true, true, false, false]);
        assert_eq!(covered(&pods[2]), [false, false, true, true]);
    }

    #[test]
    fn any_of_matches_only_listed_values() {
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
