//! `/api/v2/silences` as in Alertmanager, for its tools, and a preview of the alerts that a silence
//! matches.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use serde::Deserialize;
use tiercel_alert::Text;
use tiercel_detection::search::matcher::Matcher;
use tiercel_history::{FacetQuery, Variant};
use tiercel_rest as rest;
use tiercel_state::{
    Incident, IncidentStatus, Matchers, Recurrence, Silence, SilenceState, UnixMillis, UserAction,
    rfc3339,
};
use uuid::Uuid;

use crate::auth::Principal;
use crate::resources::audit::apply_user_action;
use crate::resources::{incidents, origin_silences, search, to_rest};
use crate::server::body::{TEXT_BYTES_MAX, bounded_text, parse_time};
use crate::server::consistency::Consistency;
use crate::server::extract::{Json, Path, UrlQuery};
use crate::server::query;
use crate::{Api, ApiError};

/// Limit for the matchers of a silence.
const MATCHERS_MAX: usize = 32;
/// Limit for the rules, resources and incidents in a preview.
const PREVIEW_TOP_MAX: usize = 10;
/// Limit for the rules and the receivers that a preview counts.
const PREVIEW_VALUES_MAX: usize = 100_000;
/// The fields from which the resource of an alert is derived.
const RESOURCE_FIELDS: [&str; 10] = [
    "hostname",
    "k8s.ns.name",
    "k8smeta.ns.name",
    "k8s.pod.name",
    "k8smeta.pod.name",
    "k8smeta.workload.name",
    "k8smeta.deployment.name",
    "container.name",
    "container.image.repository",
    "container.id",
];
/// The number of steps in the histogram of a preview: 96 steps of 15 minutes for 24 hours, and one
/// more because the period begins and ends in the middle of a step.
const PREVIEW_STEPS: u64 = 97;

/// A silence as a client writes it. `createdBy`, which Alertmanager's clients send, is ignored: the
/// author is the sender.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PostableSilence {
    /// ID of the silence to update.
    id: Option<Uuid>,
    matchers: Vec<PostableMatcher>,
    /// Default: now.
    starts_at: Option<String>,
    ends_at: String,
    #[serde(default)]
    comment: String,
    recurrence: Option<rest::Recurrence>,
}

/// A matcher: text as in the configuration, or the four parts that Alertmanager's clients send.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
enum PostableMatcher {
    Text(String),
    #[serde(rename_all = "camelCase")]
    Parts {
        name: String,
        value: String,
        #[serde(default)]
        is_regex: bool,
        #[serde(default = "yes")]
        is_equal: bool,
    },
}

fn yes() -> bool {
    true
}

/// Query parameters of a new silence.
#[derive(Debug, Deserialize)]
pub(crate) struct SetParameters {
    /// Accept matchers that match nearly all alerts.
    #[serde(default)]
    force: bool,
}

/// Lists silences: active ones first, sorted by their end.
pub(crate) async fn list(
    State(api): State<Arc<Api>>,
    UrlQuery(pairs): UrlQuery<Vec<(String, String)>>,
    UrlQuery(consistency): UrlQuery<Consistency>,
) -> Result<impl IntoResponse, PlainError> {
    consistency.wait(&api).await?;
    let filters = pairs
        .iter()
        .filter(|(name, _)| name == "filter")
        .map(|(_, text)| parse_filter(text));
    let filters = filters.collect::<Result<Vec<_>, _>>()?;

    let now = api.view.now();
    let mut silences = silences(&api);
    silences.retain(|silence| filters.iter().all(|filter| has(silence, filter)));
    silences.sort_by_key(|silence| (position(silence.state(now)), silence.ends_at, silence.id));

    let described: Vec<_> = silences
        .iter()
        .map(|silence| describe(silence, now))
        .collect();
    Ok(Json(described))
}

/// Shows one silence.
pub(crate) async fn show(
    State(api): State<Arc<Api>>,
    Path(id): Path<String>,
    UrlQuery(consistency): UrlQuery<Consistency>,
) -> Result<impl IntoResponse, PlainError> {
    consistency.wait(&api).await?;
    let silence = find(&api, parse_id(&id)?)?;
    Ok(Json(describe(&silence, api.view.now())))
}

/// Creates or updates a silence.
pub(crate) async fn set(
    State(api): State<Arc<Api>>,
    principal: Principal,
    UrlQuery(parameters): UrlQuery<SetParameters>,
    posted: Result<Json<PostableSilence>, ApiError>,
) -> Result<impl IntoResponse, PlainError> {
    // The error of an invalid body is returned from here, so that it has Alertmanager's format.
    let Json(posted) = posted?;
    if posted.id.is_some() {
        // The silence may have been created through another node.
        Consistency::default().wait(&api).await?;
    }

    // A request with an ID updates that silence. `check` converts the request to a silence with a
    // new ID.
    let replaced = posted.id.map(|id| find(&api, id));
    let mut silence = posted.check(parameters.force)?;
    let now = api.view.now();

    // A silence is updated in place only if its matchers stay the same, because its count of
    // matched alerts would otherwise be wrong. With other matchers, the old silence expires and a
    // new one is created.
    let mut outdated = None;
    if let Some(replaced) = replaced.transpose()?
        && replaced.state(now) != SilenceState::Expired
    {
        if replaced.matchers == silence.matchers {
            silence.id = replaced.id;
        } else {
            outdated = Some(replaced.id);
        }
    }

    apply_user_action(&api, &principal, UserAction::SetSilence(silence.clone())).await?;
    if let Some(id) = outdated {
        apply_user_action(&api, &principal, UserAction::ExpireSilence { id }).await?;
    }

    let id = silence.id;
    let until = rfc3339(silence.ends_at);
    tracing::info!(
        silence = %id,
        author = %principal.author,
        matchers = %silence.matchers,
        until,
        "silence set"
    );
    let matchers: Vec<Matcher> = silence.matchers.iter().cloned().collect();
    Ok(Json(rest::SilenceAdded {
        silence_id: id.to_string(),
        warnings: query::warnings(&matchers),
    }))
}

/// Expires a silence.
pub(crate) async fn end(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Path(id): Path<String>,
) -> Result<impl IntoResponse, PlainError> {
    let id = parse_id(&id)?;
    apply_user_action(&api, &principal, UserAction::ExpireSilence { id }).await?;
    tracing::info!(silence = %id, author = %principal.author, "silence expired");
    Ok(Json(rest::Empty {}))
}

/// Shows what a silence with these matchers would match: the alerts in the history, and the open
/// incidents that have such an alert.
pub(crate) async fn preview(
    State(api): State<Arc<Api>>,
    principal: Principal,
    UrlQuery(pairs): UrlQuery<Vec<(String, String)>>,
) -> Result<Json<rest::Preview>, ApiError> {
    let now = api.view.now();
    let matchers = query::matchers(&pairs)?;
    let query = query::parse(pairs, &[], now, principal.scope()?)?;
    let warnings = query::warnings(&matchers);

    // Matchers are selective unless they match nearly all alerts.
    let selective = Matchers::new(matchers).are_selective();

    let is_open = |incident: &Incident| incident.status == IncidentStatus::Open;
    let mut open = incidents::find(&api, &principal, &query, is_open).await?;
    incidents::sort_by_urgency(&mut open.incidents);

    // The field `notified` has the receivers that got an alert.
    let until = search::end(&api, &query, now);
    let wanted = FacetQuery {
        fields: ["rule", "outcome", "notified"].map(str::to_owned).into(),
        top: PREVIEW_VALUES_MAX,
        ..FacetQuery::default()
    };
    let with_baseline = false;
    let counted = search::run_in(&api, api.history.backend(), query, move |history, query| {
        Ok((
            history.facets(query, &wanted)?,
            history.histogram(query, until, PREVIEW_STEPS, with_baseline)?,
            history.variants(query, &RESOURCE_FIELDS)?,
        ))
    });
    let (facets, histogram, (places, are_places_complete)) = counted.await?;

    let mut top_resources = count_by_resource(&places);
    let resources = top_resources.len();
    top_resources.truncate(PREVIEW_TOP_MAX);

    let top_rules = counts(&facets, "rule")
        .take(PREVIEW_TOP_MAX)
        .map(|(rule, alerts)| rest::TopRule { rule, alerts });
    Ok(Json(rest::Preview {
        alerts: facets.alerts,
        notified: counts(&facets, "outcome")
            .filter(|(outcome, _)| outcome == "notified")
            .map(|(_, alerts)| alerts)
            .sum(),
        receivers: counts(&facets, "notified").collect(),
        rules: counts(&facets, "rule").count(),
        top_rules: top_rules.collect(),
        resources,
        top_resources,
        open_incidents: open.incidents.len(),
        top_incidents: open
            .incidents
            .iter()
            .take(PREVIEW_TOP_MAX)
            .map(|incident| incidents::describe(incident))
            .collect(),
        complete: facets.complete && histogram.complete && are_places_complete && open.is_complete,
        histogram,
        selective,
        warnings,
    }))
}

/// Returns the values of a field, each with its number of alerts.
fn counts(facets: &rest::Facets, field: &str) -> impl Iterator<Item = (String, u64)> {
    let facet = facets.facets.iter().find(|facet| facet.field == field);
    facet
        .into_iter()
        .flat_map(|facet| &facet.values)
        .map(|value| (value.value.clone(), value.alerts))
}

/// Returns the resources of the counted alerts, the one with the most alerts first.
fn count_by_resource(places: &[Variant]) -> Vec<rest::TopResource> {
    let mut by_resource: BTreeMap<String, u64> = BTreeMap::new();
    for place in places {
        // The arguments for the sender are empty: matchers cannot test the sender, so the preview
        // names each resource without its sender.
        let identity = place.to_alert().identity("", "");
        *by_resource
            .entry(identity.resource.to_string())
            .or_default() += place.alerts;
    }

    let mut resources: Vec<_> = by_resource
        .into_iter()
        .map(|(resource, alerts)| rest::TopResource { resource, alerts })
        .collect();
    // The sort is stable, so resources with the same number of alerts stay in alphabetical order.
    resources.sort_by_key(|resource| Reverse(resource.alerts));
    resources
}

impl PostableSilence {
    /// Validates the request and converts it to a silence with a new ID.
    fn check(self, force: bool) -> Result<Silence, ApiError> {
        if self.matchers.len() > MATCHERS_MAX {
            return Err(ApiError::parameter(
                "matchers",
                "too many",
                format!("at most {MATCHERS_MAX}"),
            ));
        }

        let matchers = self
            .matchers
            .into_iter()
            .map(PostableMatcher::parse)
            .collect::<Result<Vec<_>, _>>()?;
        let matchers = Matchers::new(matchers);
        if !matchers.are_selective() && !force {
            return Err(ApiError::parameter(
                "matchers",
                "they match nearly all alerts",
                "add a matcher such as rule = \"...\", or use ?force=true (tiercelctl: --force)",
            ));
        }

        // The author and the time of the update are set when the action is applied. A start time of
        // 0 then becomes the current time.
        Ok(Silence {
            id: Uuid::new_v4(),
            matchers,
            starts_at: self
                .starts_at
                .map_or(Ok(UnixMillis(0)), |text| parse_time("startsAt", &text))?,
            ends_at: parse_time("endsAt", &self.ends_at)?,
            author: Text::default(),
            comment: bounded_text("comment", self.comment)?.into(),
            updated_at: UnixMillis(0),
            alerts: 0,
            recurrence: self.recurrence.as_ref().map(parse_recurrence).transpose()?,
        })
    }
}

fn parse_recurrence(
    rest::Recurrence { every, duration }: &rest::Recurrence,
) -> Result<Recurrence, ApiError> {
    let parse = |text| {
        humantime::parse_duration(text)
            .ok()
            .and_then(|duration| u64::try_from(duration.as_millis()).ok())
    };
    match (parse(every).and_then(NonZeroU64::new), parse(duration)) {
        (Some(every_ms), Some(duration_ms)) if (1_000..every_ms.get()).contains(&duration_ms) => {
            Ok(Recurrence {
                every_ms,
                duration_ms,
            })
        }
        _ => {
            let hint = r#"such as {"every": "1day", "duration": "2h"}"#;
            Err(ApiError::parameter(
                "recurrence",
                "expected a duration of at least 1s that is shorter than `every`",
                hint,
            ))
        }
    }
}

impl PostableMatcher {
    /// Converts a matcher, which is either a text or has the separate parts that Alertmanager uses.
    fn parse(self) -> Result<Matcher, ApiError> {
        match self {
            Self::Text(text) => parse_matcher(&text),
            Self::Parts {
                name,
                value,
                is_regex,
                is_equal,
            } => {
                // Alertmanager has no operators such as `<=`, so clients send them at the start of
                // the value of an equality. Responses do the same.
                if is_equal
                    && !is_regex
                    && let Some((order, _)) = value.split_once(' ')
                    && ORDERING_OPERATORS.contains(&order)
                {
                    return parse_matcher(&format!("{name} {order} {}", &value[order.len()..]));
                }

                let operator = match (is_regex, is_equal) {
                    (false, true) => "=",
                    (false, false) => "!=",
                    (true, true) => "=~",
                    (true, false) => "!~",
                };
                Matcher::of_parts(label_name(&name), operator, &value)
                    .map_err(|error| bad_matcher(&error))
            }
        }
    }
}

/// Operators that Alertmanager does not have.
const ORDERING_OPERATORS: [&str; 4] = ["<=", ">=", "<", ">"];

fn parse_matcher(text: &str) -> Result<Matcher, ApiError> {
    if text.len() > TEXT_BYTES_MAX {
        return Err(ApiError::parameter(
            "matchers",
            "one is too long",
            format!("at most {TEXT_BYTES_MAX} bytes"),
        ));
    }
    Matcher::parse(text).map_err(|error| bad_matcher(&error))
}

/// Parses a filter of `amtool silence query`.
fn parse_filter(text: &str) -> Result<Matcher, ApiError> {
    let filter = parse_matcher(text)?;
    let (name, operator, value) = filter.parts();
    Matcher::of_parts(label_name(name), operator, value).map_err(|error| bad_matcher(&error))
}

/// Translates Alertmanager's label `alertname` to `rule`.
fn label_name(name: &str) -> &str {
    if name == "alertname" { "rule" } else { name }
}

fn bad_matcher(error: &tiercel_detection::search::matcher::MatcherError) -> ApiError {
    ApiError::parameter(
        "matchers",
        error,
        "such as rule = \"Read sensitive file\", proc.name =~ \"python.*\"",
    )
}

fn describe_matcher(matcher: &Matcher) -> rest::Matcher {
    let (name, operator, value) = matcher.parts();
    rest::Matcher {
        name: name.to_owned(),
        value: if ORDERING_OPERATORS.contains(&operator) {
            format!("{operator} {value}")
        } else {
            value.to_owned()
        },
        is_regex: operator.ends_with('~'),
        is_equal: !operator.starts_with('!'),
        text: matcher.to_string(),
    }
}

fn describe(silence: &Silence, now: UnixMillis) -> rest::Silence {
    rest::Silence {
        id: silence.id.to_string(),
        status: rest::SilenceStatus {
            state: to_rest::silence_state(silence.state(now)),
        },
        matchers: silence.matchers.iter().map(describe_matcher).collect(),
        description: origin_silences::describe(silence.matchers.iter()),
        starts_at: rfc3339(silence.starts_at),
        ends_at: rfc3339(silence.ends_at),
        updated_at: rfc3339(silence.updated_at),
        created_by: silence.author.to_string(),
        comment: silence.comment.to_string(),
        alerts: silence.alerts,
        recurrence: silence.recurrence.map(|recurrence| {
            let text = |milliseconds| {
                humantime::format_duration(Duration::from_millis(milliseconds)).to_string()
            };
            rest::Recurrence {
                every: text(recurrence.every_ms.get()),
                duration: text(recurrence.duration_ms),
            }
        }),
    }
}

fn silences(api: &Api) -> Vec<Silence> {
    let mut silences = Vec::new();
    api.view
        .read(&mut |state| silences.extend(state.silences().cloned()));
    silences
}

fn find(api: &Api, id: Uuid) -> Result<Silence, ApiError> {
    let found = silences(api).into_iter().find(|silence| silence.id == id);
    found.ok_or_else(|| no_silence(id))
}

/// Returns whether the silence has a matcher for this field with a value that the filter accepts.
fn has(silence: &Silence, filter: &Matcher) -> bool {
    silence.matchers.iter().any(|matcher| {
        let (key, _, value) = matcher.parts();
        filter.parts().0 == key && filter.accepts(value)
    })
}

fn position(state: SilenceState) -> usize {
    SilenceState::ALL
        .into_iter()
        .position(|known| known == state)
        .unwrap_or_default()
}

fn parse_id(text: &str) -> Result<Uuid, ApiError> {
    text.parse().map_err(|_| {
        ApiError::parameter(
            "id",
            format!("`{text}` is not the ID of a silence"),
            "`tiercelctl silence list` shows the IDs",
        )
    })
}

fn no_silence(id: Uuid) -> ApiError {
    ApiError::NotFound {
        message: format!("unknown silence {id}"),
        hint: "`tiercelctl silence list` shows the IDs",
    }
}

/// An error in the format of Alertmanager: a JSON string.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub(crate) struct PlainError(#[from] ApiError);

impl IntoResponse for PlainError {
    fn into_response(self) -> Response {
        let Self(error) = self;
        let text = format!("{error}; {}", error.hint());
        (error.status_code(), Json(text)).into_response()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_equality_can_have_an_ordering_operator_in_its_value() {
        let operator = |is_equal, is_regex| {
            let parts = PostableMatcher::Parts {
                name: "user.uid".to_owned(),
                value: "< 1000".to_owned(),
                is_regex,
                is_equal,
            };
            let matcher = parts.parse().ok()?;
            Some(matcher.parts().1.to_owned())
        };

        assert_eq!(operator(true, false).as_deref(), Some("<"));
        assert_ne!(operator(false, false).as_deref(), Some("<"));
        assert_ne!(operator(true, true).as_deref(), Some("<"));
    }
}
