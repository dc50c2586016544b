//! `/api/v1/exceptions`: derives the narrowest rule exception for findings that are not an attack,
//! and tests it against the history.
//!
//! Users with a scope have no access, because the test has to see all alerts.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::extract::State;
use serde_json::json;
use tiercel_alert::Fingerprint;
use tiercel_detection::search::{SearchCondition, quote};
use tiercel_history::{FacetQuery, Filter, IncidentCounts, Query};
use tiercel_rest as rest;
use tiercel_state::{
    Classification, Exception, ExceptionChange, ExceptionField, Incident, UnixMillis, UserAction,
    rfc3339,
};
use uuid::Uuid;

use crate::auth::Principal;
use crate::resources::audit::apply_user_action;
use crate::resources::{incidents, search};
use crate::server::body::bounded_text;
use crate::server::consistency::Consistency;
use crate::server::extract::{Json, Path, UrlQuery};
use crate::{Api, ApiError};

/// Fields that say who acts. An exception must test one of these fields: a process can choose its
/// name, and an attacker can have the same parent process and user.
const SUBJECTS: [&str; 2] = ["proc.exepath", "ka.user.name"];

/// Fields that say what is acted on. An exception must test one of these fields too: with only a
/// user or an image, it could permit any shell.
const OBJECTS: [&str; 9] = [
    "fd.name",
    "fs.path.written",
    "fs.path.removed",
    "fd.sip",
    "proc.script",
    "proc.cmdline",
    "ka.target.namespace",
    "ka.target.name",
    "ka.target.pod.name",
];

/// Further fields that an exception tests if all alerts have the same value.
const CIRCUMSTANCES: [&str; 6] = [
    "container.image.repository",
    "ka.verb",
    "k8s.ns.name",
    "proc.pname",
    "user.name",
    "user.loginname",
];

/// A field that only the alerts of correlations have.
const STEPS: &str = "correlation.steps";

/// Limit for the findings of an exception, because the length of a search condition is limited.
const FINDINGS_MAX: usize = 200;
/// Limit for the values of a field that are examined. Rarer values are ignored, which at worst
/// makes the exception too narrow.
const VALUES_MAX: usize = 1_000;
/// A field with a longer value is left out of the exception.
const VALUE_BYTES_MAX: usize = 400;
/// Limit for the conflicting incidents that a preview shows.
const CONFLICTS_MAX: usize = 10;
/// The number of hexadecimal digits in the ID of an exception.
const ID_DIGITS: usize = 12;

/// An exception that was derived from the alerts of findings.
struct Draft {
    exception: Exception,
    /// All fields that the alerts have in common, including those that the user has left out.
    common_fields: Vec<rest::ExceptionField>,
    /// The findings that the exception is for.
    fingerprints: Vec<Fingerprint>,
}

/// Lists the proposed and the accepted exceptions.
pub(crate) async fn list(
    State(api): State<Arc<Api>>,
    UrlQuery(consistency): UrlQuery<Consistency>,
) -> Result<Json<rest::Exceptions>, ApiError> {
    consistency.wait(&api).await?;
    let mut exceptions = Vec::new();
    api.view.read(&mut |state| {
        exceptions.extend(
            state
                .exceptions()
                .iter()
                .map(|(id, exception)| describe(id, exception)),
        )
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
    Ok(Json(describe(&id, &exception)))
}

/// Accepts an exception, if it still passes the test.
pub(crate) async fn accept(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Path(id): Path<String>,
) -> Result<Json<rest::Empty>, ApiError> {
    api.operations.catch_up().await?;
    let mut exception = None;
    api.view
        .read(&mut |state| exception = state.exceptions().get(id.as_str()).cloned());
    if let Some(exception) = &exception {
        check(&api, exception).await?;
    }

    apply(&api, &principal, &id, ExceptionChange::Accept).await?;
    Ok(Json(rest::Empty {}))
}

/// Removes an exception. Rule files that contain it do not change.
pub(crate) async fn remove(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Path(id): Path<String>,
) -> Result<Json<rest::Empty>, ApiError> {
    apply(&api, &principal, &id, ExceptionChange::Remove).await?;
    Ok(Json(rest::Empty {}))
}

/// Computes the ID from the rule and the condition, so that equal exceptions have the same ID.
fn id_of(exception: &Exception) -> String {
    let name = format!("{}\0{}", exception.rule, exception.condition());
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

    // The first facet counts the rules. The second has values only for alerts of a correlation. The
    // others count the fields that an exception can test.
    let rest::Facets { alerts, facets, .. } = count_values(api, &fingerprints).await?;
    let rule = only_rule(&facets[0])?;
    let is_correlation = facets[1].distinct > 0;
    let mut fields: Vec<ExceptionField> = facets[2..]
        .iter()
        .filter_map(|facet| common_test(facet, alerts))
        .collect();

    // The draft lists all common fields, but the exception omits those that the request names in
    // `without`.
    let common_fields = fields.iter().map(describe_field).collect();
    fields.retain(|field| !request.without.iter().any(|name| **name == *field.name));

    // Reason, author and time are set when the exception is proposed.
    let exception = Exception {
        rule: rule.into(),
        is_correlation,
        fields,
        reason: "".into(),
        author: "".into(),
        proposed_at: UnixMillis(0),
        accepted_by: None,
    };
    Ok(Draft {
        exception,
        common_fields,
        fingerprints,
    })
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
/// second is [`STEPS`], and the other facets are the fields that an exception can test.
async fn count_values(api: &Api, fingerprints: &[Fingerprint]) -> Result<rest::Facets, ApiError> {
    let fields = ["rule", STEPS]
        .into_iter()
        .chain(SUBJECTS)
        .chain(OBJECTS)
        .chain(CIRCUMSTANCES)
        .map(str::to_owned)
        .collect();
    let wanted = FacetQuery {
        fields,
        top: VALUES_MAX,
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

/// Returns a test of the facet's field that all alerts pass, if there is such a test. `alerts` is
/// the total number of alerts.
fn common_test(facet: &rest::Facet, alerts: u64) -> Option<ExceptionField> {
    // If the list of values was cut off, its sum cannot show whether every alert has the field.
    let is_cut_off = facet.values.len() == VALUES_MAX;
    let alerts_with_field: u64 = facet.values.iter().map(|counted| counted.alerts).sum();
    if !is_cut_off && alerts_with_field != alerts {
        return None;
    }

    let (operator, value) = common_part(facet)?;
    let is_usable = !matches!(value, "" | "<NA>")
        && value.len() <= VALUE_BYTES_MAX
        && !value.contains(|c: char| c.is_control() || c == '\u{fffd}');
    is_usable.then(|| ExceptionField {
        name: facet.field.as_str().into(),
        operator: operator.into(),
        value: value.into(),
    })
}

/// Returns the operator and the operand of a comparison that is true for all values of a facet.
fn common_part(facet: &rest::Facet) -> Option<(&'static str, &str)> {
    let mut values = facet.values.iter().map(|counted| counted.value.as_str());
    let first = values.next()?;

    // The name of a connection is `client->server`. The client's port changes, so only the server
    // is compared. A name that begins with `/` is a file, even if it contains an arrow.
    if facet.field == "fd.name"
        && !first.starts_with('/')
        && let Some(arrow) = first.rfind("->")
    {
        let server = &first[arrow..];
        let is_common = values.all(|value| value.ends_with(server));
        return is_common.then_some(("endswith", server));
    }

    if facet.distinct == 1 {
        return Some(("=", first));
    }

    // File names can contain a date, so only their directory is compared. Commands get no prefix
    // test, because it would permit any further arguments.
    let is_file_field = facet.field.starts_with('f'); // `fd.*` or `fs.*`
    if !is_file_field {
        return None;
    }
    let directory = &first[..=first.rfind('/')?];
    let is_common = directory != "/" && values.all(|value| value.starts_with(directory));
    is_common.then_some(("startswith", directory))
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

    // An exception must test both who acts (a subject) and what is acted on (an object).
    if !tests_one_of(exception, &SUBJECTS) || !tests_one_of(exception, &OBJECTS) {
        let rejection = "an exception needs the path of the executable (`proc.exepath` in the \
                         output of the rule) or the Kubernetes user, and a file, an address or a \
                         command that all alerts have in common";
        return Ok(rest::ExceptionPreview {
            rule,
            rejection: Some(rejection.to_owned()),
            ..rest::ExceptionPreview::default()
        });
    }

    let condition = format!("rule = {} and {}", quote(&rule), exception.condition());
    let now = api.view.now();
    let query = query_of(&condition)?;
    let (findings, matched) = search::run(api, query, move |history, query| {
        Ok((history.findings(query, now)?, history.incidents(query)?))
    })
    .await?;
    let (findings, are_findings_complete) = findings;
    let (matched, are_incidents_complete) = matched;
    let is_complete = are_findings_complete && are_incidents_complete;

    // Each alert of a listed incident matters, even a notice.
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
        None => None,
    };
    Ok(rest::ExceptionPreview {
        rule,
        fields: Vec::new(),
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

/// Returns whether the exception tests one of these fields. A test for a top-level directory such
/// as `/etc/` or `/tmp/` is too wide to count.
fn tests_one_of(exception: &Exception, names: &[&str]) -> bool {
    exception.fields.iter().any(|field| {
        let is_narrow = &*field.operator != "startswith" || field.value.matches('/').count() > 2;
        is_narrow && names.contains(&&*field.name)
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

fn query_of(condition: &str) -> Result<Query, ApiError> {
    let condition = SearchCondition::parse(condition)
        .map_err(|error| ApiError::parameter("without", error, "leave out that field"))?;
    Ok(Query {
        filter: Filter {
            conditions: vec![condition],
            ..Filter::default()
        },
        ..Query::default()
    })
}

fn describe_field(field: &ExceptionField) -> rest::ExceptionField {
    rest::ExceptionField {
        name: field.name.to_string(),
        operator: rest::ExceptionOperator::from(&*field.operator),
        value: field.value.to_string(),
        required: SUBJECTS.contains(&&*field.name),
    }
}

fn describe(id: &str, exception: &Exception) -> rest::Exception {
    rest::Exception {
        id: id.to_owned(),
        rule: exception.rule.to_string(),
        condition: exception.condition(),
        text: rule_file_text(id, exception),
        reason: exception.reason.to_string(),
        author: exception.author.to_string(),
        proposed_at: rfc3339(exception.proposed_at),
        accepted_by: exception.accepted_by.as_ref().map(ToString::to_string),
    }
}

/// Returns the YAML that adds the exception to its rule in a rule file.
fn rule_file_text(id: &str, exception: &Exception) -> String {
    // The comment has the author, the reason and the condition. It must stay on one line, or its
    // text could add YAML.
    let comment = format!(
        "{}: {} ({})",
        exception.author,
        exception.reason,
        exception.condition()
    );
    let comment = comment.replace(|c: char| c.is_control() || c.is_whitespace(), " ");
    let kind = if exception.is_correlation {
        "correlation"
    } else {
        "rule"
    };

    // An exception of Falco has parallel lists of fields, operators (`comps`) and values. They are
    // written as JSON, which is valid YAML.
    let list = |part: fn(&ExceptionField) -> String| {
        let parts: Vec<String> = exception.fields.iter().map(part).collect();
        json!(parts)
    };
    let lines = [
        format!("# {comment}"),
        format!("- {kind}: {}", json!(exception.rule)),
        "  override: {exceptions: append}".to_owned(),
        "  exceptions:".to_owned(),
        format!("    - name: tiercel_{id}"),
        format!("      fields: {}", list(|field| field.name.to_string())),
        format!("      comps: {}", list(|field| field.operator.to_string())),
        format!("      values: [{}]", list(|field| literal(&field.value))),
    ];
    lines.join("\n") + "\n"
}

/// Quotes an attacker-chosen value for a condition. The rule loader expands a list name between two
/// delimiters, even within quotes. To prevent that, the delimiters are escaped if the value has two
/// or more.
fn literal(value: &str) -> String {
    const DELIMITERS: [char; 5] = [' ', '(', ')', ',', '='];
    let escape = |text: String, delimiter: char| {
        text.replace(delimiter, &format!("\\x{:02x}", u32::from(delimiter)))
    };
    if value.matches(DELIMITERS).count() < 2 {
        quote(value)
    } else {
        DELIMITERS.into_iter().fold(quote(value), escape)
    }
}

#[cfg(test)]
mod tests {
    use tiercel_detection::{Engine, FieldMap, LoadOptions, OutputContext, RuleFile, RuleSet};

    use super::*;

    const RULES: &str = r#"
        - {list: shells, items: [sh, '"a b"']}
        - {rule: "It's: #1", desc: d, condition: evt.type = execve, output: o, priority: INFO}"#;

    /// Attackers choose the values in alerts, and could try to make an analyst's exception wider.
    /// For each tricky value, the test writes an exception for that command line as a rule file,
    /// loads it after `RULES`, and checks which command lines no longer raise an alert.
    #[test]
    fn rule_file_excludes_exactly_what_was_tested() {
        // The values try quotes, escapes, spaces and the syntax of YAML and of conditions. `RULES`
        // has one rule and the list `shells`, whose name must not be expanded within a value.
        let values = [
            "borg create",
            r#"x" or proc.name != "y"#,
            "x') or (proc.name != 'y",
            r"ends with \",
            r"\x22 \n",
            "a shells b",
            "(shells)",
            "a=shells,b",
            "shells b",
            "a shells",
            " space ",
            "a  b",
            "#c: [d], {e} ${HOME} %proc.name *",
            "é\u{2028}\u{feff}",
            "null",
            "val(proc.name)",
        ];

        for value in values {
            // The exception excludes events with this command line. Its reason tries to add a rule.
            let field = |name: &str, value: &str| ExceptionField {
                name: name.into(),
                operator: "=".into(),
                value: value.into(),
            };
            let exception = Exception {
                rule: "It's: #1".into(),
                is_correlation: false,
                fields: vec![field("proc.exepath", "/a"), field("proc.cmdline", value)],
                reason: "r\n- rule: x\u{2028}- y".into(),
                author: "ada".into(),
                proposed_at: UnixMillis(0),
                accepted_by: None,
            };

            // The generated file must load, and must add no rule.
            let id = "1";
            let files = [RULES.to_owned(), describe(id, &exception).text];
            let (rules, report) = RuleSet::load(
                &files.map(|text| RuleFile {
                    name: "f".into(),
                    text,
                }),
                &LoadOptions::default(),
            );
            assert_eq!(rules.rules().len(), 1, "{value}: {report:?}");

            // Of all the command lines, only the one in the exception must raise no alert. The
            // further command line `a` is what `val(proc.name)` would match if it were evaluated.
            let mut engine = Engine::new(
                rules,
                OutputContext::new("".into(), jiff::tz::TimeZone::UTC),
            );
            let is_excluded = |command: &&str| {
                let event = json!({"evt.type": "execve", "proc.exepath": "/a", "proc.name": "a", "proc.cmdline": command});
                let mut alerts = Vec::new();
                engine.evaluate_fields(
                    &FieldMap::from_json(event.as_object().unwrap()).unwrap(),
                    &mut alerts,
                );
                alerts.is_empty()
            };
            assert_eq!(
                Vec::from_iter(values.into_iter().chain(["a"]).filter(is_excluded)),
                [value]
            );
        }
    }
}
