//! `/api/v1/exceptions`: derives the narrowest rule exception for findings that are not an attack,
//! tests it against the history, and takes the signature that puts it in force.
//!
//! Users with a scope have no access, because the test has to see all alerts.

mod fields;
mod rule_file;

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::extract::State;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use tiercel_alert::{Fingerprint, Text};
use tiercel_detection::search::{SearchCondition, quote};
use tiercel_history::{FacetQuery, Filter, IncidentCounts, Query};
use tiercel_proto::v1;
use tiercel_rest as rest;
use tiercel_state::{
    Classification, Exception, ExceptionChange, ExceptionField, ExceptionSignature, Incident,
    Reach, UnixMillis, UserAction, rfc3339,
};
use uuid::Uuid;

use self::fields::{CIRCUMSTANCES, EXAMINED_VALUES_MAX, OBJECTS, SUBJECTS};
use crate::auth::Principal;
use crate::resources::audit::apply_user_action;
use crate::resources::{incidents, search};
use crate::server::body::{bounded_text, parse_time};
use crate::server::consistency::Consistency;
use crate::server::extract::{Json, Path, UrlQuery};
use crate::{Api, ApiError};

/// A field that only the alerts of correlations have.
const STEPS: &str = "correlation.steps";

/// The names of Tiercel's alerts about itself begin with this text. Agents apply no exception to them.
const INTERNAL_RULES: &str = "Tiercel internal:";

/// Limit for the findings of an exception, because the length of a search condition is limited.
const FINDINGS_MAX: usize = 200;
/// Limit for the hosts of an exception.
const HOSTS_MAX: usize = 100;
/// Limit for the condition of an exception, together with its hosts.
const CONDITION_BYTES_MAX: usize = 8 << 10;
/// Limit for the conflicting incidents that a preview shows.
const CONFLICTS_MAX: usize = 10;
/// The number of hexadecimal digits in the ID of an exception.
const ID_DIGITS: usize = 12;

/// An exception that was derived from the alerts of findings.
struct Draft {
    exception: Exception,
    /// All fields that the alerts have in common, including those that the user has left out.
    common_fields: Vec<rest::ExceptionField>,
    /// The hosts of the alerts; empty if there are too many for an exception.
    seen_on: Vec<String>,
    /// The findings that the exception is for.
    fingerprints: Vec<Fingerprint>,
}

/// Lists the proposed and the accepted exceptions.
pub(crate) async fn list(
    State(api): State<Arc<Api>>,
    UrlQuery(consistency): UrlQuery<Consistency>,
) -> Result<Json<rest::Exceptions>, ApiError> {
    consistency.wait(&api).await?;
    let now = api.view.now();
    let mut exceptions = Vec::new();
    api.view.read(&mut |state| {
        for (id, exception, reach) in state.exceptions().with_reach(state.agents(), now) {
            exceptions.push(describe(id, exception, reach, now));
        }
    });
    exceptions.sort_by(|left, right| left.proposed_at.cmp(&right.proposed_at));
    Ok(Json(rest::Exceptions { exceptions }))
}

/// Tests an exception, as if the incidents of its findings were resolved as expected.
pub(crate) async fn preview(
    State(api): State<Arc<Api>>,
    Json(posted): Json<rest::NewException>,
) -> Result<Json<rest::ExceptionPreview>, ApiError> {
    let draft = derive(&api, &posted).await?;
    let mut preview = test(&api, &draft.exception, &draft.fingerprints).await?;
    preview.fields = draft.common_fields;
    preview.seen_on = draft.seen_on;
    Ok(Json(preview))
}

/// Proposes an exception for findings whose incidents are resolved as expected. Fails if the
/// exception would also hide a possible attack in the history.
pub(crate) async fn propose(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Json(posted): Json<rest::NewException>,
) -> Result<Json<rest::Exception>, ApiError> {
    if posted.reason.trim().is_empty() {
        return Err(ApiError::parameter(
            "reason",
            "empty",
            "why this activity is normal",
        ));
    }

    // `derive` builds the exception from what the alerts of the findings have in common, and
    // `check` tests it against the history.
    let mut exception = derive(&api, &posted).await?.exception;
    exception.reason = bounded_text("reason", posted.reason)?.into();
    check(&api, &exception).await?;

    let id = id_of(&exception);
    apply(
        &api,
        &principal,
        &id,
        ExceptionChange::Propose(exception.clone()),
    )
    .await?;

    // The state has set the author and the time in its own copy. The response shows them too.
    exception.author = principal.author.to_string().into();
    exception.proposed_at = api.view.now();
    Ok(Json(describe(
        &id,
        &exception,
        Reach::default(),
        exception.proposed_at,
    )))
}

/// Accepts an exception, if it still passes the test.
pub(crate) async fn accept(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Path(id): Path<String>,
) -> Result<Json<rest::Empty>, ApiError> {
    find_and_check(&api, &id).await?;
    apply(&api, &principal, &id, ExceptionChange::Accept).await?;
    Ok(Json(rest::Empty {}))
}

/// Accepts an exception if it still passes the test, and stores its signature, with which the
/// cluster sends it to the agents. Only the agents can decide whether to trust that signature.
pub(crate) async fn sign(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Path(id): Path<String>,
    Json(posted): Json<rest::ExceptionSignature>,
) -> Result<Json<rest::Empty>, ApiError> {
    let decode = |name, text: &str| {
        let bytes = BASE64_STANDARD.decode(text);
        bytes.map_err(|error| ApiError::parameter(name, error, "Base64"))
    };
    let signed = v1::SignedException {
        id: id.clone(),
        content: decode("content", &posted.content)?.into(),
        signature: decode("signature", &posted.signature)?.into(),
    };

    let exception = find_and_check(&api, &id).await?;
    let is_this_exception = |(opened, _)| exception.is_described_by(&opened);
    if !signed.open().is_ok_and(is_this_exception) {
        let hint = "what `tiercelctl rules exceptions sign` sends";
        return Err(ApiError::parameter(
            "signature",
            "it is not for this exception",
            hint,
        ));
    }

    let signature = ExceptionSignature {
        content: signed.content,
        signature: signed.signature,
    };
    apply(&api, &principal, &id, ExceptionChange::Sign(signature)).await?;
    Ok(Json(rest::Empty {}))
}

/// Returns a stored exception if it passes the test against the history, and has not expired.
async fn find_and_check(api: &Api, id: &str) -> Result<Exception, ApiError> {
    api.operations.catch_up().await?;
    let mut found = None;
    api.view
        .read(&mut |state| found = state.exceptions().get(id).cloned());
    let exception = found.ok_or(ApiError::NotFound {
        message: "no exception has this ID".to_owned(),
        hint: "`tiercelctl rules exceptions list` shows the exceptions",
    })?;

    check(api, &exception).await?;
    Ok(exception)
}

/// Removes an exception, also from the agents. Rule files that contain it do not change.
pub(crate) async fn remove(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Path(id): Path<String>,
) -> Result<Json<rest::Empty>, ApiError> {
    apply(&api, &principal, &id, ExceptionChange::Remove).await?;
    Ok(Json(rest::Empty {}))
}

/// Computes the ID from what the exception excludes, so that equal exceptions have the same ID.
fn id_of(exception: &Exception) -> String {
    let name = format!(
        "{}\0{:?}",
        search_condition(exception),
        exception.expires_at
    );
    let uuid = Uuid::new_v5(&Uuid::nil(), name.as_bytes());
    uuid.simple().to_string()[..ID_DIGITS].to_owned()
}

/// Fails if the exception does not pass the test against the history.
async fn check(api: &Api, exception: &Exception) -> Result<(), ApiError> {
    match test(api, exception, &[]).await?.rejection {
        Some(message) => Err(ApiError::Rejected {
            message,
            hint: "POST /api/v1/exceptions/preview shows what it matches".to_owned(),
        }),
        None => Ok(()),
    }
}

async fn apply(
    api: &Api,
    principal: &Principal,
    id: &str,
    change: ExceptionChange,
) -> Result<(), ApiError> {
    let action = UserAction::ChangeException {
        id: id.into(),
        change,
    };
    apply_user_action(api, principal, action).await
}

/// Derives an exception from what all alerts of the requested findings have in common.
async fn derive(api: &Api, request: &rest::NewException) -> Result<Draft, ApiError> {
    let fingerprints = parse_fingerprints(&request.fingerprints)?;
    api.operations.catch_up().await?;

    // The first facet counts the rules. The second has values only for alerts of a correlation, and
    // the third counts the hosts. The others count the fields that an exception can test.
    let rest::Facets { alerts, facets, .. } = count_values(api, &fingerprints).await?;
    let rule = only_rule(&facets[0])?;
    let is_correlation = facets[1].distinct > 0;
    let mut fields: Vec<ExceptionField> = facets[3..]
        .iter()
        .filter_map(|facet| fields::common_test(facet, alerts))
        .collect();

    let mut seen_on = Vec::from_iter(facets[2].values.iter().map(|host| host.value.clone()));
    seen_on.sort_unstable();
    if seen_on.len() > HOSTS_MAX {
        seen_on.clear();
    }

    // The draft lists all common fields as they are. The exception has the changes of the user.
    let common_fields = fields.iter().map(fields::describe).collect();
    for edit in &request.edits {
        let edited = fields::edited(edit)?;
        match fields.iter_mut().find(|field| field.name == edited.name) {
            Some(field) => *field = edited,
            None => fields.push(edited),
        }
    }
    fields.retain(|field| !request.without.iter().any(|name| **name == *field.name));

    // Reason, author and time are set when the exception is proposed.
    let exception = Exception {
        rule: rule.into(),
        is_correlation,
        fields,
        hosts: parse_hosts(&request.hosts)?,
        expires_at: request
            .expires_at
            .as_deref()
            .map(|text| parse_time("expires_at", text))
            .transpose()?,
        reason: "".into(),
        author: "".into(),
        proposed_at: UnixMillis(0),
        accepted_by: None,
        signed: None,
    };
    Ok(Draft {
        exception,
        common_fields,
        seen_on,
        fingerprints,
    })
}

/// Returns the hosts of an exception, sorted and without duplicates.
fn parse_hosts(names: &[String]) -> Result<Vec<Text>, ApiError> {
    let hosts = BTreeSet::from_iter(names.iter().map(String::as_str));
    let is_name = |name: &&str| !name.is_empty() && !name.contains(char::is_control);
    if hosts.len() > HOSTS_MAX || !hosts.iter().all(is_name) {
        let hint = format!("at most {HOSTS_MAX} names, as on the page Agents");
        return Err(ApiError::parameter(
            "hosts",
            "these are not names of hosts",
            hint,
        ));
    }
    Ok(hosts.into_iter().map(Text::from).collect())
}

fn parse_fingerprint(text: &str) -> Result<Fingerprint, ApiError> {
    text.parse().map_err(|_| {
        let hint = "32 hexadecimal digits, as in GET /api/v1/findings";
        ApiError::parameter(
            "fingerprints",
            format!("`{text}` is not a fingerprint"),
            hint,
        )
    })
}

fn parse_fingerprints(texts: &[String]) -> Result<Vec<Fingerprint>, ApiError> {
    let fingerprints = texts
        .iter()
        .map(|text| parse_fingerprint(text))
        .collect::<Result<Vec<_>, _>>()?;
    if !(1..=FINDINGS_MAX).contains(&fingerprints.len()) {
        return Err(ApiError::parameter(
            "fingerprints",
            format!("{} are given", fingerprints.len()),
            format!("1 to {FINDINGS_MAX}"),
        ));
    }
    Ok(fingerprints)
}

/// Counts the values of fields in the alerts of these findings. The first facet is the rule, the
/// second is [`STEPS`], the third is the host, and the other facets are the fields that an exception can test.
async fn count_values(api: &Api, fingerprints: &[Fingerprint]) -> Result<rest::Facets, ApiError> {
    let fields = ["rule", STEPS, "hostname"]
        .into_iter()
        .chain(SUBJECTS)
        .chain(OBJECTS)
        .chain(CIRCUMSTANCES)
        .map(str::to_owned)
        .collect();
    let wanted = FacetQuery {
        fields,
        top: EXAMINED_VALUES_MAX,
        ..FacetQuery::default()
    };

    let texts: Vec<String> = fingerprints.iter().map(Fingerprint::to_string).collect();
    let query = query_of(&format!("fingerprint in ({})", texts.join(",")))?;
    search::run(api, query, move |history, query| {
        history.facets(query, &wanted)
    })
    .await
}

/// Returns the rule of the alerts. Fails unless they have exactly one rule.
fn only_rule(rules: &rest::Facet) -> Result<&str, ApiError> {
    match &*rules.values {
        [rule] => Ok(rule.value.as_str()),
        [] => Err(ApiError::NotFound {
            message: "the history has no alert of these findings".to_owned(),
            hint: "see GET /api/v1/findings",
        }),
        _ => Err(ApiError::parameter(
            "fingerprints",
            "the findings have several rules",
            "the findings of one rule",
        )),
    }
}

/// Searches the history for the alerts that the exception would hide, and rejects the exception if
/// they could be part of an attack. `own` are the findings that the exception is for. They are
/// treated as expected activity in incidents that have no verdict yet.
async fn test(
    api: &Api,
    exception: &Exception,
    own: &[Fingerprint],
) -> Result<rest::ExceptionPreview, ApiError> {
    let rule = exception.rule.to_string();

    let now = api.view.now();
    if let Some(rejection) = defect(exception, now) {
        return Ok(rest::ExceptionPreview {
            rule,
            rejection: Some(rejection.to_owned()),
            ..rest::ExceptionPreview::default()
        });
    }

    let condition = search_condition(exception);
    let query = query_of(&condition)?;
    let (findings, matched) = search::run(api, query, move |history, query| {
        Ok((history.findings(query, now)?, history.incidents(query)?))
    })
    .await?;
    let (findings, are_findings_complete) = findings;
    let (matched, are_incidents_complete) = matched;
    let is_complete = are_findings_complete && are_incidents_complete;

    // Any alert that the exception would hide in a listed incident can be a conflict, even if the
    // alert is only a notice.
    let own: BTreeSet<Fingerprint> = own.iter().copied().collect();
    let mut conflicts = incidents::select(api, |incident| {
        let counts = matched.get(&incident.id);
        counts.is_some_and(|counts| is_conflict(incident, counts, &own))
    });
    incidents::sort_by_urgency(&mut conflicts);

    let rejection = match conflicts.first() {
        Some(worst) => Some(format!(
            "it also matches an incident that is not resolved as expected: {} ({} in all)",
            worst.origin,
            conflicts.len()
        )),
        None if !is_complete => Some("a part of the history could not be searched".to_owned()),
        // Only a preview passes `own` findings, and so only a preview must match an alert. An
        // exception that was already proposed stays valid after its alerts have expired.
        None if findings.is_empty() && !own.is_empty() => Some("it matches no alert".to_owned()),
        None => None,
    };
    Ok(rest::ExceptionPreview {
        rule,
        fields: Vec::new(),
        seen_on: Vec::new(),
        condition,
        alerts: findings.values().map(|counts| counts.alerts).sum(),
        findings: findings.len(),
        conflicts: conflicts
            .iter()
            .take(CONFLICTS_MAX)
            .map(|incident| incidents::describe(incident))
            .collect(),
        rejection,
    })
}

/// Returns whether an exception must not hide these alerts of an incident: the incident is an
/// attack, or it has no verdict and the alerts include findings that the exception is not for.
fn is_conflict(incident: &Incident, hidden: &IncidentCounts, own: &BTreeSet<Fingerprint>) -> bool {
    match incident.classification {
        Some(Classification::TruePositive) => true,
        Some(Classification::Benign | Classification::FalsePositive) => false,
        None => hidden
            .rules
            .values()
            .any(|rule| !rule.findings.is_subset(own)),
    }
}

/// Returns the condition that finds the alerts which an exception excludes.
fn search_condition(exception: &Exception) -> String {
    let mut condition = format!(
        "rule = {} and {}",
        quote(&exception.rule),
        exception.condition()
    );
    if !exception.hosts.is_empty() {
        let hosts = Vec::from_iter(exception.hosts.iter().map(|host| quote(host)));
        condition.push_str(&format!(" and hostname in ({})", hosts.join(", ")));
    }
    condition
}

/// Returns why an exception is impossible, whatever the history contains.
fn defect(exception: &Exception, now: UnixMillis) -> Option<&'static str> {
    if exception.rule.starts_with(INTERNAL_RULES) {
        Some("alerts about Tiercel itself can only be silenced")
    } else if exception.has_expired(now) {
        Some("it has expired")
    } else if search_condition(exception).len() > CONDITION_BYTES_MAX {
        Some("it has too many values and hosts")
    } else {
        fields::too_wide(exception)
    }
}

fn query_of(condition: &str) -> Result<Query, ApiError> {
    let condition = SearchCondition::parse(condition).map_err(|error| {
        ApiError::parameter("edits", error, "another value, or that field in `without`")
    })?;
    Ok(Query {
        filter: Filter {
            conditions: vec![condition],
            ..Filter::default()
        },
        ..Query::default()
    })
}

fn describe(id: &str, exception: &Exception, reach: Reach, now: UnixMillis) -> rest::Exception {
    let state = if exception.has_expired(now) {
        rest::ExceptionState::Expired
    } else if exception.signed.is_some() {
        rest::ExceptionState::Signed
    } else if exception.accepted_by.is_some() {
        rest::ExceptionState::Accepted
    } else {
        rest::ExceptionState::Proposed
    };

    rest::Exception {
        id: id.to_owned(),
        state,
        rule: exception.rule.to_string(),
        condition: exception.condition(),
        hosts: exception.hosts.iter().map(ToString::to_string).collect(),
        expires_at: exception.expires_at.map(rfc3339),
        nodes: reach.nodes,
        nodes_in_force: reach.in_force,
        text: rule_file::text(id, exception),
        reason: exception.reason.to_string(),
        author: exception.author.to_string(),
        proposed_at: rfc3339(exception.proposed_at),
        accepted_by: exception.accepted_by.as_ref().map(ToString::to_string),
    }
}
