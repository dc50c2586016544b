//! `/actions/TOKEN`: the page behind the signed links in notifications. It needs no login, because
//! the link is the permission. GET changes nothing, since mail and chat programs open links to
//! check them.
//!
//! The page lists what the link will change, and its form posts that list back. So the confirmation
//! does not reach what has arrived after the page was shown.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::LazyLock;
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::CONTENT_SECURITY_POLICY;
use axum::response::Html;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use tiercel_alert::{Priority, Text};
use tiercel_detection::search::matcher::Matcher;
use tiercel_history::Filter;
use tiercel_notify::{ActionLink, LinkAction, LinkError, escape_html};
use tiercel_proto::AlertId;
use tiercel_state::{
    Author, AuthorKind, Decision, Incident, IncidentStatus, Matchers, SeenIncident, Silence,
    UserAction,
};
use uuid::Uuid;

use crate::resources::incidents::{self, DECIDED_MAX};
use crate::resources::origin_silences;
use crate::server::body::bounded_text;
use crate::server::extract::{Path, RawBody};
use crate::server::query;
use crate::{Api, ApiError};

/// How long a link silences a rule.
const SILENCE_DURATION: Duration = Duration::from_secs(2 * 3_600);

/// Limit for the incidents that the page names. It counts the others.
const NAMED_MAX: usize = 20;

const PAGE: &str = include_str!("action.html");

/// The content security policy of the page. It permits the page's style, and submitting the form to
/// the same URL.
static POLICY: LazyLock<String> = LazyLock::new(|| {
    let style = PAGE
        .split("<style>")
        .nth(1)
        .and_then(|rest| rest.split("</style>").next())
        .unwrap_or_default();
    let digest = STANDARD.encode(ring::digest::digest(
        &ring::digest::SHA256,
        style.as_bytes(),
    ));

    format!(
        "default-src 'none'; style-src 'sha256-{digest}'; form-action 'self'; \
         base-uri 'none'; frame-ancestors 'none'"
    )
});

/// The form of the page.
#[derive(Debug, Deserialize)]
struct Confirmation {
    #[serde(default)]
    note: String,
    /// What the page has shown, as [`Target::seen`] writes it. A script that posts without it acts
    /// on whatever is there.
    seen: Option<String>,
}

/// What a link would change now.
enum Target {
    /// The incidents to acknowledge, the most urgent first.
    Incidents(Vec<Arc<Incident>>),
    /// The matchers of each silence to create.
    Silences(Vec<Matchers>),
}

/// Returns the routes of the page.
pub(crate) fn routes() -> Router<Arc<Api>> {
    Router::new().route("/actions/{token}", get(show).post(apply))
}

/// Shows what the link does, and asks for a confirmation.
async fn show(State(api): State<Arc<Api>>, Path(token): Path<String>) -> Response {
    let link = match verify(&api, &token) {
        Ok(link) => link,
        Err(error) => return page(StatusCode::FORBIDDEN, &error.to_string(), ""),
    };

    match Target::of(&api, &link.action).await {
        Ok(target) => page(StatusCode::OK, target.explanation(), &target.form()),
        Err(error) => page(
            error.status_code(),
            &format!("Nothing can be changed: {error}."),
            "",
        ),
    }
}

/// Applies the action of the link after the user has confirmed it.
async fn apply(
    State(api): State<Arc<Api>>,
    Path(token): Path<String>,
    RawBody(form): RawBody,
) -> Response {
    let link = match verify(&api, &token) {
        Ok(link) => link,
        Err(error) => return page(StatusCode::FORBIDDEN, &error.to_string(), ""),
    };
    let Ok(confirmation) = serde_urlencoded::from_bytes(&form) else {
        return page(
            StatusCode::BAD_REQUEST,
            "Nothing was changed: the form is invalid.",
            "",
        );
    };

    match commit(&api, &link, confirmation).await {
        Ok(result) => page(StatusCode::OK, result, ""),
        Err(error) => {
            let status = error.status_code();
            page(status, &format!("Nothing was changed: {error}."), "")
        }
    }
}

fn verify(api: &Api, token: &str) -> Result<ActionLink, LinkError> {
    let mut key = None;
    api.view.read(&mut |state| key = state.link_key().cloned());
    ActionLink::verify(token, &key.ok_or(LinkError::Invalid)?, api.view.now())
}

/// Carries out the action of a link, and returns the text for the page with the result.
async fn commit(
    api: &Api,
    link: &ActionLink,
    confirmation: Confirmation,
) -> Result<&'static str, ApiError> {
    let note: Text = bounded_text("note", confirmation.note)?.into();
    let author = Author::new(
        AuthorKind::Link,
        format!("in notification {} to {}", link.notification, link.receiver),
    );

    api.operations.catch_up().await?;
    let target = Target::of(api, &link.action).await?;
    let current = target.seen();
    let seen = confirmation.seen.unwrap_or_else(|| current.clone());

    let mut result = "Done. You can close this page.";
    match &target {
        Target::Incidents(incidents) => {
            acknowledge(api, &author, incidents, &seen, note).await?;
            if seen != current {
                result = "Done. Something has changed since you opened the page, and what is new \
                          remains open. Open the link again to see it.";
            }
        }
        Target::Silences(_) if seen != current => {
            return Err(rejected("the incident has changed; open the link again"));
        }
        Target::Silences(silences) => {
            for matchers in silences {
                silence(api, &author, matchers.clone(), note.clone()).await?;
            }
        }
    }

    tracing::info!(%author, action = target.button(), "link in a notification was used");
    Ok(result)
}

/// Acknowledges those of the link's incidents that the page has shown, at the revisions that it has
/// shown. The form cannot add other incidents.
async fn acknowledge(
    api: &Api,
    author: &Author,
    permitted: &[Arc<Incident>],
    seen: &str,
    note: Text,
) -> Result<(), ApiError> {
    let revisions: HashMap<AlertId, u64> = seen
        .split(',')
        .filter_map(|text| {
            let (id, revision) = text.split_once('@')?;
            Some((id.parse().ok()?, revision.parse().ok()?))
        })
        .collect();
    let incidents: Vec<SeenIncident> = permitted
        .iter()
        .filter_map(|incident| {
            Some(SeenIncident {
                id: incident.id,
                revision: Some(*revisions.get(&incident.id)?),
            })
        })
        .collect();
    if incidents.is_empty() {
        return Err(rejected("the incidents have changed; open the link again"));
    }

    let action = UserAction::Decide {
        incidents,
        decision: Decision::Acknowledge,
        note,
    };
    Ok(api.view.apply_user_action(author.clone(), action).await??)
}

async fn silence(
    api: &Api,
    author: &Author,
    matchers: Matchers,
    comment: Text,
) -> Result<(), ApiError> {
    let now = api.view.now();
    let action = UserAction::SetSilence(Silence {
        id: Uuid::new_v4(),
        matchers,
        starts_at: now,
        ends_at: now.plus(SILENCE_DURATION),
        author: Text::default(),
        comment,
        updated_at: now,
        alerts: 0,
        recurrence: None,
    });
    Ok(api.view.apply_user_action(author.clone(), action).await??)
}

impl Target {
    /// Finds out what the action of a link would change now. Fails if that is nothing.
    async fn of(api: &Api, action: &LinkAction) -> Result<Self, ApiError> {
        let mut waiting = match action {
            LinkAction::Silence {
                rule,
                hostname,
                priority,
                incident,
            } => {
                let silences = silences(api, rule, hostname, *priority, *incident).await?;
                return Ok(Self::Silences(silences));
            }
            LinkAction::Acknowledge { incidents } => incidents
                .iter()
                .filter_map(|id| incidents::get(api, *id))
                .filter(|incident| !incident.status.is_closed())
                .collect(),
            LinkAction::AcknowledgeIncidentGroup {
                incident_group,
                until,
            } => incidents::select(api, |incident| {
                incident.incident_group == *incident_group
                    && incident.status == IncidentStatus::Open
                    && incident.first_at <= *until
            }),
        };
        if waiting.is_empty() {
            return Err(rejected("no incident of this message is open any more"));
        }

        incidents::sort_by_urgency(&mut waiting);
        waiting.truncate(DECIDED_MAX);
        Ok(Self::Incidents(waiting))
    }

    fn button(&self) -> &'static str {
        match self {
            Self::Incidents(_) => "Acknowledge",
            Self::Silences(_) => "Silence for 2 h",
        }
    }

    fn explanation(&self) -> &'static str {
        match self {
            Self::Incidents(_) => {
                "Acknowledge: you are working on what is listed here. Its repetitions notify \
                 nobody, but a new finding does."
            }
            Self::Silences(_) => "Silence: for 2 hours, nobody is notified about these alerts.",
        }
    }

    /// Returns the HTML with the list of what will be changed, and the form that confirms it.
    fn form(&self) -> String {
        let lines = match self {
            Self::Incidents(incidents) => describe_incidents(incidents),
            Self::Silences(silences) => silences.iter().map(ToString::to_string).collect(),
        };
        let items: String = lines
            .iter()
            .map(|line| format!("<li>{}</li>", escape_html(line)))
            .collect();

        format!(
            "<ul>{items}</ul><form method=\"post\">\
             <input type=\"hidden\" name=\"seen\" value=\"{}\">\
             <label>Your name or a comment <input name=\"note\" maxlength=\"200\"></label>\
             <button>{}</button></form>",
            self.seen(),
            self.button()
        )
    }

    /// Returns a text that identifies what the page shows: each incident as `ID@REVISION`, or a
    /// hash of the matchers. The text needs no escapes in HTML.
    fn seen(&self) -> String {
        match self {
            Self::Incidents(incidents) => {
                let texts = incidents
                    .iter()
                    .map(|incident| format!("{}@{}", incident.id, incident.revision));
                Vec::from_iter(texts).join(",")
            }
            Self::Silences(silences) => {
                let text: String = silences
                    .iter()
                    .map(|matchers| format!("{matchers}\n"))
                    .collect();
                hex::encode(ring::digest::digest(&ring::digest::SHA256, text.as_bytes()))
            }
        }
    }
}

/// Returns the matchers of the silences for a rule on a host, or on all hosts if `hostname` is
/// empty. With an incident, the silences are also limited to its origin. `priority` is that of the
/// link's message.
async fn silences(
    api: &Api,
    rule: &str,
    hostname: &str,
    priority: Priority,
    incident: Option<AlertId>,
) -> Result<Vec<Matchers>, ApiError> {
    let equals = |field, value| {
        Matcher::of_parts(field, "=", value)
            .map_err(|error| ApiError::parameter(field, error, "a valid matcher"))
    };
    let on_host = if hostname.is_empty() {
        None
    } else {
        Some(equals("hostname", hostname)?)
    };

    let mut silences = match incident {
        None => vec![vec![equals("rule", rule)?]],
        Some(id) => {
            // Only alerts like those of the message count. Otherwise another sender of a workload
            // could widen the silence, for example to a further Kubernetes user.
            let mut like_message = vec![equals("rule", rule)?, origin_silences::noticed(priority)];
            like_message.extend(on_host.clone());
            origin_matchers(api, id, &like_message).await?
        }
    };
    for matchers in &mut silences {
        matchers.extend(on_host.clone());
    }
    Ok(silences.into_iter().map(Matchers::new).collect())
}

/// Returns the matchers of the silences for the selected alerts of an incident, on any host.
async fn origin_matchers(
    api: &Api,
    id: AlertId,
    selection: &[Matcher],
) -> Result<Vec<Vec<Matcher>>, ApiError> {
    let incident = incidents::get(api, id).ok_or_else(|| incidents::not_found(id))?;
    let selected = Filter {
        conditions: query::conditions(selection)?,
        ..Filter::default()
    };

    origin_silences::cover(api, &incident, selected).await
}

/// Returns one line for each of the first incidents, with its origin and its rules.
fn describe_incidents(incidents: &[Arc<Incident>]) -> Vec<String> {
    let mut lines = Vec::new();
    for incident in incidents.iter().take(NAMED_MAX) {
        let rules: Vec<&str> = incident.rules.iter().map(|rule| &*rule.name).collect();
        lines.push(format!("{}: {}", incident.origin, rules.join(", ")));
    }

    if incidents.len() > NAMED_MAX {
        lines.push(format!(
            "and {} less urgent incidents",
            incidents.len() - NAMED_MAX
        ));
    }
    lines
}

fn rejected(message: &str) -> ApiError {
    ApiError::Rejected {
        message: message.to_owned(),
        hint: "the web UI shows the incidents".to_owned(),
    }
}

fn page(status: StatusCode, text: &str, form: &str) -> Response {
    // `text` and `form` contain texts from alerts, which could include a placeholder such as
    // `{content}`. So both are inserted into the page by a single replacement.
    let content = format!("<p>{}</p>\n{form}", escape_html(text));
    let body = PAGE.replace("{content}", &content);
    let policy = [(CONTENT_SECURITY_POLICY, POLICY.as_str())];
    (status, policy, Html(body)).into_response()
}
