//! The Alertmanager-compatible `/api/v2/silences` API, plus a preview of the alerts that a silence
//! would match.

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

/// Maximum number of matchers per silence.
const MATCHERS_MAX: usize = 32;
/// Maximum number of rules, resources and incidents listed in a preview.
const PREVIEW_TOP_MAX: usize = 10;
/// Maximum number of rules and receivers counted in a preview.
const PREVIEW_VALUES_MAX: usize = 100_000;
/// The fields that determine an alert's resource.
const RESOURCE_FIELDS: [&str; 11] = [
    "hostname",
    "k8s.cluster.name",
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
/// Number of buckets in the preview histogram: 24 hours in 15-minute steps, plus one because the
/// period isn't aligned to a bucket boundary.
const PREVIEW_BUCKETS: u64 = 97;

/// A silence submitted by a client. Alertmanager clients also send `createdBy`, which is ignored
/// because the author is always the caller.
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

/// A matcher, either as a string in configuration syntax or in Alertmanager's structured form.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
enum PostableMatcher {
    Text(String),
    #[serde(rename_all = "camelCase")]
    Structured {
        name: String,
        value: String,
        #[serde(default)]
        is_regex: bool,
        #[serde(default = "default_true")]
        is_equal: bool,
    },
}

fn default_true() -> bool {
    true
}

/// Query parameters for creating a silence.
#[derive(Debug, Deserialize)]
pub(crate) struct SetParameters {
    /// Accept matchers that match nearly all alerts.
    #[serde(default)]
    force: bool,
}

/// Lists silences, active ones first, sorted by end time.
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
    silences.retain(|silence| filters.iter().all(|filter| matches_filter(silence, filter)));
    silences.sort_by_key(|silence| (sort_rank(silence.state(now)), silence.ends_at, silence.id));

    let response: Vec<_> = silences
        .iter()
        .map(|silence| describe(silence, now))
        .collect();
    Ok(Json(response))
}

/// Returns a silence.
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
    // Handle an invalid body here so that the error uses Alertmanager's format.
    let Json(posted) = posted?;
    if posted.id.is_some() {
        // The silence may have been created on another member.
        Consistency::default().wait(&api).await?;
    }

    let existing = posted.id.map(|id| find(&api, id));
    let mut silence = posted.into_silence(parameters.force)?;
    let now = api.view.now();

    // Changing the matchers would invalidate the silence's match count, so in that case create a
    // new silence and expire the old one instead of updating in place.
    let mut outdated = None;
    if let Some(existing) = existing.transpose()?
        && existing.state(now) != SilenceState::Expired
    {
        if existing.matchers == silence.matchers {
            silence.id = existing.id;
        } else {
            outdated = Some(existing.id);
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
pub(crate) async fn expire(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Path(id): Path<String>,
) -> Result<impl IntoResponse, PlainError> {
    let id = parse_id(&id)?;
    apply_user_action(&api, &principal, UserAction::ExpireSilence { id }).await?;
    tracing::info!(silence = %id, author = %principal.author, "silence expired");
    Ok(Json(rest::Empty {}))
}

/// Previews a silence: reports the alerts in the history that it would match, and the open
/// incidents that contain them.
pub(crate) async fn preview(
    State(api): State<Arc<Api>>,
    principal: Principal,
    UrlQuery(pairs): UrlQuery<Vec<(String, String)>>,
) -> Result<Json<rest::Preview>, ApiError> {
    let now = api.view.now();
    let matchers = query::matchers(&pairs)?;
    let query = query::parse(pairs, &[], now, principal.scope()?)?;
    let warnings = query::warnings(&matchers);

    let selective = Matchers::new(matchers).is_selective();

    let is_open = |incident: &Incident| incident.status == IncidentStatus::Open;
    let mut open = incidents::find(&api, &principal, &query, is_open).await?;
    incidents::sort_by_urgency(&mut open.incidents);

    // The `notified` field lists the receivers that an alert was sent to.
    let until = search::end_time(&api, &query, now);
    let facet_query = FacetQuery {
        fields: ["rule", "outcome", "notified"].map(str::to_owned).into(),
        top: PREVIEW_VALUES_MAX,
        ..FacetQuery::default()
    };
    let with_baseline = false;
    let results =
        search::run_with_backend(&api, api.history.backend(), query, move |history, query| {
            Ok((
                history.facets(query, &facet_query)?,
                history.histogram(query, until, PREVIEW_BUCKETS, with_baseline)?,
                history.variants(query, &RESOURCE_FIELDS)?,
            ))
        });
    let (facets, histogram, (variants, are_variants_complete)) = results.await?;

    let mut top_resources = count_by_resource(&variants);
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
        complete: facets.complete
            && histogram.complete
            && are_variants_complete
            && open.is_complete,
        histogram,
        selective,
        warnings,
    }))
}

/// Returns the alert count for each value of `field`.
fn counts(facets: &rest::Facets, field: &str) -> impl Iterator<Item = (String, u64)> {
    let facet = facets.facets.iter().find(|facet| facet.field == field);
    facet
        .into_iter()
        .flat_map(|facet| &facet.values)
        .map(|value| (value.value.clone(), value.alerts))
}

/// Returns the alert count for each resource, highest first.
fn count_by_resource(variants: &[Variant]) -> Vec<rest::TopResource> {
    let mut by_resource: BTreeMap<String, u64> = BTreeMap::new();
    for variant in variants {
        // Matchers can't match on the sender, so leave it out of the resource name.
        let identity = variant.to_alert().identity("", "");
        *by_resource
            .entry(identity.resource.to_string())
            .or_default() += variant.alerts;
    }

    let mut resources: Vec<_> = by_resource
        .into_iter()
        .map(|(resource, alerts)| rest::TopResource { resource, alerts })
        .collect();
    // The sort is stable, so ties remain in alphabetical order.
    resources.sort_by_key(|resource| Reverse(resource.alerts));
    resources
}

impl PostableSilence {
    /// Validates the request and converts it to a silence with a new ID.
    fn into_silence(self, force: bool) -> Result<Silence, ApiError> {
        if self.matchers.len() > MATCHERS_MAX {
            return Err(ApiError::invalid_parameter(
                "matchers",
                "too many matchers",
                format!("use at most {MATCHERS_MAX}"),
            ));
        }

        let matchers = self
            .matchers
            .into_iter()
            .map(PostableMatcher::parse)
            .collect::<Result<Vec<_>, _>>()?;
        let matchers = Matchers::new(matchers);
        if !matchers.is_selective() && !force {
            return Err(ApiError::invalid_parameter(
                "matchers",
                "would match nearly all alerts",
                "add a matcher such as rule = \"...\", or use ?force=true (tiercelctl: --force)",
            ));
        }

        // Applying the action fills in the author and update time, and replaces a start time of 0
        // with the current time.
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
            let hint = r#"for example, {"every": "1day", "duration": "2h"}"#;
            Err(ApiError::invalid_parameter(
                "recurrence",
                "expected a duration of at least 1s that is shorter than `every`",
                hint,
            ))
        }
    }
}

impl PostableMatcher {
    fn parse(self) -> Result<Matcher, ApiError> {
        match self {
            Self::Text(text) => parse_matcher(&text),
            Self::Structured {
                name,
                value,
                is_regex,
                is_equal,
            } => {
                // Alertmanager has no ordering operators such as `<=`, so both requests and
                // responses encode them as a prefix on an equality matcher's value.
                if is_equal
                    && !is_regex
                    && let Some((prefix, operand)) = value.split_once(' ')
                    && ORDERING_OPERATORS.contains(&prefix)
                {
                    return parse_matcher(&format!("{name} {prefix} {operand}"));
                }

                let operator = match (is_regex, is_equal) {
                    (false, true) => "=",
                    (false, false) => "!=",
                    (true, true) => "=~",
                    (true, false) => "!~",
                };
                Matcher::from_parts(label_name(&name), operator, &value)
                    .map_err(|error| invalid_matcher(&error))
            }
        }
    }
}

/// Operators that Alertmanager doesn't support.
const ORDERING_OPERATORS: [&str; 4] = ["<=", ">=", "<", ">"];

fn parse_matcher(text: &str) -> Result<Matcher, ApiError> {
    if text.len() > TEXT_BYTES_MAX {
        return Err(ApiError::invalid_parameter(
            "matchers",
            "matcher is too long",
            format!("use at most {TEXT_BYTES_MAX} bytes"),
        ));
    }
    Matcher::parse(text).map_err(|error| invalid_matcher(&error))
}

/// Parses an `amtool silence query` filter.
fn parse_filter(text: &str) -> Result<Matcher, ApiError> {
    let filter = parse_matcher(text)?;
    let (name, operator, value) = filter.parts();
    Matcher::from_parts(label_name(name), operator, value).map_err(|error| invalid_matcher(&error))
}

/// Maps Alertmanager's `alertname` label to `rule`.
fn label_name(name: &str) -> &str {
    if name == "alertname" { "rule" } else { name }
}

fn invalid_matcher(error: &tiercel_detection::search::matcher::MatcherError) -> ApiError {
    ApiError::invalid_parameter(
        "matchers",
        error,
        "for example, rule = \"Read sensitive file\" or proc.name =~ \"python.*\"",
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
            let format_ms = |milliseconds| {
                humantime::format_duration(Duration::from_millis(milliseconds)).to_string()
            };
            rest::Recurrence {
                every: format_ms(recurrence.every_ms.get()),
                duration: format_ms(recurrence.duration_ms),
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
    found.ok_or_else(|| not_found(id))
}

/// Returns whether one of the silence's matchers has the same field as `filter` and a value that
/// `filter` accepts.
fn matches_filter(silence: &Silence, filter: &Matcher) -> bool {
    silence.matchers.iter().any(|matcher| {
        let (key, _, value) = matcher.parts();
        filter.parts().0 == key && filter.accepts(value)
    })
}

fn sort_rank(state: SilenceState) -> usize {
    SilenceState::ALL
        .into_iter()
        .position(|candidate| candidate == state)
        .unwrap_or_default()
}

fn parse_id(text: &str) -> Result<Uuid, ApiError> {
    text.parse().map_err(|_| {
        ApiError::invalid_parameter(
            "id",
            format!("invalid silence ID `{text}`"),
            "run `tiercelctl silence list` to find the ID",
        )
    })
}

fn not_found(id: Uuid) -> ApiError {
    ApiError::NotFound {
        message: format!("unknown silence {id}"),
        hint: "run `tiercelctl silence list` to find the ID",
    }
}

/// An error in Alertmanager's format, which is a bare JSON string.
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
    fn parses_ordering_prefix_only_in_equality_matchers() {
        let operator = |is_equal, is_regex| {
            let parts = PostableMatcher::Structured {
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
