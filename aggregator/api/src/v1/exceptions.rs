//! `/api/v1/exceptions`: the narrowest exception for findings that are no attack, tested against
//! the history.
//!
//! Users with a scope have no access: the test has to see all alerts.

use std::collections::HashSet;
use std::sync::Arc;

use axum::extract::State;
use serde_json::json;
use tiercel_alert::{Fingerprint, Priority};
use tiercel_detection::search::{SearchCondition, quote};
use tiercel_history::{FacetQuery, Filter, Query};
use tiercel_rest as rest;
use tiercel_state::{
    Exception, ExceptionChange, ExceptionField, FindingStatus, UnixMillis, UserAction, rfc3339,
};
use uuid::Uuid;

use crate::auth::Principal;
use crate::resources::audit::apply_user_action;
use crate::resources::findings::{self, Entry, Order, parse_fingerprint};
use crate::resources::search;
use crate::server::body::bounded_text;
use crate::server::consistency::Consistency;
use crate::server::extract::{Json, Path, UrlQuery};
use crate::{Api, ApiError};

/// Who acts. An exception needs one of them, because a process chooses its name, and an attacker
/// has parents and users too.
const SUBJECTS: [&str; 2] = ["proc.exepath", "ka.user.name"];

/// What it does. An exception needs one of them too: with only a user or an image, it could permit
/// any shell.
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

/// What else an exception tests.
const CIRCUMSTANCES: [&str; 6] = [
    "container.image.repository",
    "ka.verb",
    "k8s.ns.name",
    "proc.pname",
    "user.name",
    "user.loginname",
];

/// Only alerts of correlations have it.
const STEPS: &str = "correlation.steps";

/// Limit for the findings of an exception: their condition has a limit.
const FINDINGS_MAX: usize = 200;
/// Of a field with more values, the most frequent ones count. At worst the exception is too narrow.
const VALUES_MAX: usize = 1_000;
/// A field with a longer value is left out.
const VALUE_BYTES_MAX: usize = 400;
const CONFLICTS_MAX: usize = 10;

/// Lists the proposed and the accepted exceptions.
pub(crate) async fn list(
    State(api): State<Arc<Api>>,
    UrlQuery(consistency): UrlQuery<Consistency>,
) -> Result<Json<rest::Exceptions>, ApiError> {
    consistency.wait(&api).await?;
    let mut exceptions = Vec::new();
    api.view.read(&mut |state| {
        exceptions.extend(state.exceptions().iter().map(|(id, it)| describe(id, it)))
    });
    exceptions.sort_by(|left, right| left.proposed_at.cmp(&right.proposed_at));
    Ok(Json(rest::Exceptions { exceptions }))
}

/// Tests an exception, as if its findings were resolved as expected.
pub(crate) async fn preview(
    State(api): State<Arc<Api>>,
    Json(posted): Json<rest::NewException>,
) -> Result<Json<rest::ExceptionPreview>, ApiError> {
    let (exception, fields, own) = derive(&api, &posted).await?;
    Ok(Json(rest::ExceptionPreview {
        fields,
        ..test(&api, &exception, &own).await?
    }))
}

/// Proposes an exception for findings that are resolved as expected, if it passes the test.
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
    let (exception, ..) = derive(&api, &posted).await?;
    let exception = Exception {
        reason: bounded_text("reason", posted.reason.clone())?.into(),
        ..exception
    };
    let name = format!("{}\0{}", exception.rule, exception.condition());
    let id = Uuid::new_v5(&Uuid::nil(), name.as_bytes())
        .simple()
        .to_string()[..12]
        .to_owned();
    change(
        &api,
        &principal,
        &id,
        Some(&exception),
        ExceptionChange::Propose(exception.clone()),
    )
    .await?;
    let proposed = Exception {
        author: principal.author.to_string().into(),
        proposed_at: api.view.now(),
        ..exception
    };
    Ok(Json(describe(&id, &proposed)))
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
    change(
        &api,
        &principal,
        &id,
        exception.as_ref(),
        ExceptionChange::Accept,
    )
    .await
}

/// Removes an exception. Rule files that contain it do not change.
pub(crate) async fn remove(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Path(id): Path<String>,
) -> Result<Json<rest::Empty>, ApiError> {
    change(&api, &principal, &id, None, ExceptionChange::Remove).await
}

async fn change(
    api: &Api,
    principal: &Principal,
    id: &str,
    tested: Option<&Exception>,
    change: ExceptionChange,
) -> Result<Json<rest::Empty>, ApiError> {
    if let Some(exception) = tested
        && let Some(message) = test(api, exception, &[]).await?.rejection
    {
        return Err(ApiError::Rejected {
            message,
            hint: "POST /api/v1/exceptions/preview shows what it matches".to_owned(),
        });
    }
    apply_user_action(
        api,
        principal,
        UserAction::ChangeException {
            id: id.into(),
            change,
        },
    )
    .await?;
    Ok(Json(rest::Empty {}))
}

/// Returns the requested exception, all fields of the narrowest one, and the findings.
async fn derive(
    api: &Api,
    request: &rest::NewException,
) -> Result<(Exception, Vec<rest::ExceptionField>, Vec<Fingerprint>), ApiError> {
    let own = request
        .fingerprints
        .iter()
        .map(|text| parse_fingerprint(text))
        .collect::<Result<Vec<_>, _>>()?;
    if !(1..=FINDINGS_MAX).contains(&own.len()) {
        return Err(ApiError::parameter(
            "fingerprints",
            format!("{} are given", own.len()),
            format!("1 to {FINDINGS_MAX}"),
        ));
    }
    api.operations.catch_up().await?;
    let texts: Vec<String> = own.iter().map(Fingerprint::to_string).collect();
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
    let query = query_of(&format!("fingerprint in ({})", texts.join(",")))?;
    let rest::Facets { alerts, facets, .. } =
        search::run(api, query, move |it, query| it.facets(query, &wanted)).await?;
    let rule = match &*facets[0].values {
        [rule] => rule.value.as_str().into(),
        [] => {
            return Err(ApiError::NotFound {
                message: "the history has no alert of these findings".to_owned(),
                hint: "see GET /api/v1/findings",
            });
        }
        _ => {
            return Err(ApiError::parameter(
                "fingerprints",
                "the findings have several rules",
                "the findings of one rule",
            ));
        }
    };
    let mut fields: Vec<ExceptionField> = facets[2..]
        .iter()
        .filter_map(|facet| common(facet, alerts))
        .collect();
    let is_required = |field: &ExceptionField| SUBJECTS.contains(&&*field.name);
    let narrowest = Vec::from_iter(fields.iter().map(|it| rest::ExceptionField {
        name: it.name.to_string(),
        operator: rest::ExceptionOperator::from(&*it.operator),
        value: it.value.to_string(),
        required: is_required(it),
    }));
    fields.retain(|field| !request.without.iter().any(|name| **name == *field.name));
    let (reason, author, proposed_at) = ("".into(), "".into(), UnixMillis(0));
    let exception = Exception {
        rule,
        is_correlation: facets[1].distinct > 0,
        fields,
        reason,
        author,
        proposed_at,
        accepted_by: None,
    };
    Ok((exception, narrowest, own))
}

/// Returns the test that all of the alerts pass, if there is one.
fn common(facet: &rest::Facet, alerts: u64) -> Option<ExceptionField> {
    let values = || facet.values.iter().map(|it| it.value.as_str());
    let is_in_all = facet.values.len() == VALUES_MAX
        || facet.values.iter().map(|it| it.alerts).sum::<u64>() == alerts;
    let first = values().next().filter(|_| is_in_all)?;
    let (operator, value) = match first
        .rfind("->")
        .filter(|_| facet.field == "fd.name" && !first.starts_with('/'))
    {
        // The port of the client changes.
        Some(at) => (
            "endswith",
            Some(&first[at..]).filter(|server| values().all(|it| it.ends_with(server)))?,
        ),
        None if facet.distinct == 1 => ("=", first),
        // Files with a date in their names. The beginning of a command would permit any end.
        None if facet.field.starts_with('f') => {
            let directory = &first[..=first.rfind('/')?];
            (
                "startswith",
                Some(directory)
                    .filter(|it| it.len() > 1 && values().all(|value| value.starts_with(it)))?,
            )
        }
        None => return None,
    };
    let is_usable = !matches!(value, "" | "<NA>")
        && value.len() <= VALUE_BYTES_MAX
        && !value.contains(|it: char| it.is_control() || it == '\u{fffd}');
    is_usable.then(|| ExceptionField {
        name: facet.field.as_str().into(),
        operator: operator.into(),
        value: value.into(),
    })
}

/// Searches the history for what the exception would remove. The `own` findings may still be open.
async fn test(
    api: &Api,
    exception: &Exception,
    own: &[Fingerprint],
) -> Result<rest::ExceptionPreview, ApiError> {
    let rule = exception.rule.to_string();
    // All of /etc/ or /tmp/ is no object.
    let is_narrow = |field: &&ExceptionField| {
        &*field.operator != "startswith" || field.value.matches('/').count() > 2
    };
    let has_one_of = |names: &[&str]| {
        exception
            .fields
            .iter()
            .filter(is_narrow)
            .any(|it| names.contains(&&*it.name))
    };
    if !has_one_of(&SUBJECTS) || !has_one_of(&OBJECTS) {
        let rejection = "an exception needs the path of the executable (`proc.exepath` in the output of the rule) or the \
                         Kubernetes user, and a file, an address or a command that all alerts have in common";
        return Ok(rest::ExceptionPreview {
            rule,
            rejection: Some(rejection.to_owned()),
            ..rest::ExceptionPreview::default()
        });
    }
    let (condition, now) = (
        format!("rule = {} and {}", quote(&rule), exception.condition()),
        api.view.now(),
    );
    let (matched, is_complete) = search::run(api, query_of(&condition)?, move |it, query| {
        it.findings(query, now)
    })
    .await?;
    let mut suspected = HashSet::new();
    api.view.read(&mut |state| {
        let is_attack = |fingerprint| {
            state
                .tracked_finding(fingerprint)
                .is_some_and(|it| it.is_resolved_as_attack())
        };
        let incidents = state.incidents().filter(|it| {
            state.status_of_incident(&it.findings, now) <= FindingStatus::Acknowledged
                || it.findings.iter().any(|it| is_attack(it.fingerprint))
        });
        suspected.extend(
            incidents
                .flat_map(|it| &it.findings)
                .map(|it| it.fingerprint),
        );
    });
    let is_conflict = |(fingerprint, finding, status): &Entry| {
        let is_assumed = own.contains(fingerprint) && *status != Some(FindingStatus::Resolved);
        let matters = finding.priority <= Priority::Warning
            || finding.decision.is_some()
            || suspected.contains(fingerprint);
        matters && finding.expectation().is_none() && !is_assumed
    };
    let mut conflicts = findings::select(api, |fingerprint, _| matched.contains_key(&fingerprint));
    conflicts.retain(is_conflict);
    findings::sort_by(&mut conflicts, Order::Priority);
    let rejection = match conflicts.first() {
        Some((_, it, _)) => Some(format!(
            "it also matches a finding on {} that is not resolved as expected ({} in all)",
            it.resource,
            conflicts.len()
        )),
        None => (!is_complete).then(|| "a part of the history could not be searched".to_owned()),
    };
    Ok(rest::ExceptionPreview {
        rule,
        fields: Vec::new(),
        condition,
        alerts: matched.values().map(|it| it.alerts).sum(),
        findings: matched.len(),
        conflicts: conflicts
            .iter()
            .take(CONFLICTS_MAX)
            .map(|entry| findings::describe(entry, now))
            .collect(),
        rejection,
    })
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

fn describe(id: &str, exception: &Exception) -> rest::Exception {
    let Exception {
        rule,
        is_correlation,
        fields,
        reason,
        author,
        proposed_at,
        accepted_by,
    } = exception;
    let list = |part: fn(&ExceptionField) -> String| json!(Vec::from_iter(fields.iter().map(part)));
    // JSON is YAML.
    let text = format!(
        "# {}\n- {}: {}\n  override: {{exceptions: append}}\n  exceptions:\n    - name: tiercel_{id}\n      fields: {}\n      comps: {}\n      values: [{}]\n",
        format!("{author}: {reason} ({})", exception.condition())
            .replace(|it: char| it.is_control() || it.is_whitespace(), " "),
        if *is_correlation {
            "correlation"
        } else {
            "rule"
        },
        json!(rule),
        list(|it| it.name.to_string()),
        list(|it| it.operator.to_string()),
        list(|it| literal(&it.value)),
    );
    rest::Exception {
        id: id.to_owned(),
        rule: rule.to_string(),
        condition: exception.condition(),
        text,
        reason: reason.to_string(),
        author: author.to_string(),
        proposed_at: rfc3339(*proposed_at),
        accepted_by: accepted_by.as_ref().map(ToString::to_string),
    }
}

/// Returns a value as a string in a condition. Attackers choose it, and rule files replace the
/// names of lists even within quotes, if they are between two of these delimiters.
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

    /// Attackers choose the values, and could try to make an analyst's exception wider.
    #[test]
    fn rule_file_excludes_exactly_what_was_tested() {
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
            let files = [RULES.to_owned(), describe("1", &exception).text];
            let (rules, report) = RuleSet::load(
                &files.map(|text| RuleFile {
                    name: "f".into(),
                    text,
                }),
                &LoadOptions::default(),
            );
            assert_eq!(rules.rules().len(), 1, "{value}: {report:?}");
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
