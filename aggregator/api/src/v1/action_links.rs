//! `/actions/TOKEN`: the landing page for signed links in notifications. No login is required,
//! because the link itself grants permission. GET has no side effects, since email and chat clients
//! fetch links to scan them.
//!
//! The page lists what the link will change, and its form posts that list back. This keeps the
//! confirmation from applying to anything that arrived after the page was loaded.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::LazyLock;
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::CONTENT_SECURITY_POLICY;
use axum::http::request::Parts;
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
    Author, AuthorKind, Decision, Incident, IncidentStatus, Matchers, Seen, SeenIncident, Silence,
    UserAction,
};
use uuid::Uuid;

use crate::auth::optional_author;
use crate::resources::incidents::{self, TRIAGE_BATCH_MAX};
use crate::resources::origin_silences;
use crate::server::body::bounded_text;
use crate::server::extract::{Path, RawBody};
use crate::server::query;
use crate::{Api, ApiError};

/// The duration of a silence created from a link.
const SILENCE_DURATION: Duration = Duration::from_secs(2 * 3_600);

/// Maximum number of incidents listed on the page. The rest are summarized as a count.
const LISTED_INCIDENTS_MAX: usize = 20;

const PAGE_TEMPLATE: &str = include_str!("action.html");

/// The page's content security policy, which allows only its inline stylesheet and same-origin form
/// submission.
static PAGE_CSP: LazyLock<String> = LazyLock::new(|| {
    let style = PAGE_TEMPLATE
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

/// The submitted confirmation form.
#[derive(Debug, Deserialize)]
struct Confirmation {
    #[serde(default)]
    note: String,
    /// The [`Target::version`] that the user saw on the page. If a client omits this field, the
    /// action applies to the current state.
    seen: Option<String>,
}

/// The objects that a link currently applies to.
enum Target {
    /// The incidents to acknowledge, most urgent first.
    Incidents(Vec<Arc<Incident>>),
    /// The matchers for each silence to create.
    Silences(Vec<Matchers>),
}

pub(crate) fn routes() -> Router<Arc<Api>> {
    Router::new().route("/actions/{token}", get(show).post(apply))
}

/// Renders the confirmation page.
async fn show(State(api): State<Arc<Api>>, Path(token): Path<String>) -> Response {
    let link = match verify(&api, &token) {
        Ok(link) => link,
        Err(error) => return render_page(StatusCode::FORBIDDEN, &error.to_string(), ""),
    };

    let footer = incident_link(&api, &link.action);
    match Target::resolve(&api, &link.action).await {
        Ok(target) => render_page(
            StatusCode::OK,
            target.explanation(),
            &(target.render_form() + &footer),
        ),
        Err(error) => render_page(
            error.status_code(),
            &format!("This action isn't available: {error}."),
            &footer,
        ),
    }
}

/// Handles the confirmation form.
async fn apply(
    State(api): State<Arc<Api>>,
    Path(token): Path<String>,
    request: Parts,
    RawBody(form): RawBody,
) -> Response {
    let link = match verify(&api, &token) {
        Ok(link) => link,
        Err(error) => return render_page(StatusCode::FORBIDDEN, &error.to_string(), ""),
    };
    let Ok(confirmation) = serde_urlencoded::from_bytes(&form) else {
        return render_page(
            StatusCode::BAD_REQUEST,
            "No changes were made: the form is invalid.",
            "",
        );
    };

    let author = optional_author(&api, &request).await.unwrap_or_else(|| {
        let name = format!(
            "someone in {} (notification {})",
            link.receiver, link.notification
        );
        Author::new(AuthorKind::Link, name)
    });

    let footer = incident_link(&api, &link.action);
    match commit(&api, &link, author, confirmation).await {
        Ok(message) => render_page(StatusCode::OK, message, &footer),
        Err(error) => {
            let status = error.status_code();
            render_page(status, &format!("No changes were made: {error}."), &footer)
        }
    }
}

fn verify(api: &Api, token: &str) -> Result<ActionLink, LinkError> {
    let mut key = None;
    api.view.read(&mut |state| key = state.link_key().cloned());
    ActionLink::verify(token, &key.ok_or(LinkError::Invalid)?, api.view.now())
}

/// Renders a link to the action's most urgent incident, if it has any. The URL is relative because
/// a proxy may add a path prefix.
fn incident_link(api: &Api, action: &LinkAction) -> String {
    let covered = covered_incidents(api, action);
    let most_urgent = covered
        .iter()
        .min_by_key(|incident| (incident.status, Reverse(incident.last_at)));
    most_urgent.map_or_else(String::new, |incident| {
        format!(
            "<p><a href=\"../incidents/{}\">Open the incident</a></p>",
            incident.id
        )
    })
}

fn covered_incidents(api: &Api, action: &LinkAction) -> Vec<Arc<Incident>> {
    let ids = match action {
        LinkAction::Acknowledge { incidents } => incidents.as_slice(),
        LinkAction::Silence { incident, .. } => incident.as_slice(),
        LinkAction::AcknowledgeIncidentGroup {
            incident_group,
            until,
        } => {
            return incidents::select(api, |incident| {
                incident.incident_group == *incident_group && incident.first_at <= *until
            });
        }
    };
    ids.iter()
        .filter_map(|id| incidents::get(api, *id))
        .collect()
}

/// Performs the link's action and returns the message for the result page.
async fn commit(
    api: &Api,
    link: &ActionLink,
    author: Author,
    confirmation: Confirmation,
) -> Result<&'static str, ApiError> {
    let note: Text = bounded_text("note", confirmation.note)?.into();

    api.operations.catch_up().await?;
    let target = Target::resolve(api, &link.action).await?;
    let current_version = target.version();
    let seen_version = confirmation.seen.unwrap_or_else(|| current_version.clone());

    let mut message = "Done.";
    match &target {
        Target::Incidents(incidents) => {
            acknowledge(api, &author, incidents, &seen_version, note).await?;
            if seen_version != current_version {
                message = "Done, but there have been changes since you opened this page. Anything new \
                     is still open. Open the link again to review it.";
            }
        }
        Target::Silences(_) if seen_version != current_version => {
            return Err(rejected("the incident has changed; open the link again"));
        }
        Target::Silences(silences) => {
            for matchers in silences {
                create_silence(api, &author, matchers.clone(), note.clone()).await?;
            }
        }
    }

    tracing::info!(%author, notification = %link.notification, action = target.button_label(), "notification link used");
    Ok(message)
}

/// Acknowledges the incidents that the page displayed, at the displayed revisions. The form can't
/// add incidents that aren't in `allowed`.
async fn acknowledge(
    api: &Api,
    author: &Author,
    allowed: &[Arc<Incident>],
    seen_version: &str,
    note: Text,
) -> Result<(), ApiError> {
    let revisions: HashMap<AlertId, u64> = seen_version
        .split(',')
        .filter_map(|text| {
            let (id, revision) = text.split_once('@')?;
            Some((id.parse().ok()?, revision.parse().ok()?))
        })
        .collect();
    let incidents: Vec<SeenIncident> = allowed
        .iter()
        .filter_map(|incident| {
            Some(SeenIncident {
                id: incident.id,
                seen: Seen::Through(*revisions.get(&incident.id)?),
            })
        })
        .collect();
    if incidents.is_empty() {
        return Err(rejected("the incidents have changed; open the link again"));
    }

    let action = UserAction::Decide {
        incidents,
        decision: Decision::AcknowledgeFromMessage,
        note,
    };
    Ok(api.view.apply_user_action(author.clone(), action).await??)
}

async fn create_silence(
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
    /// Resolves a link's action against the current state. Fails if there is nothing to change.
    async fn resolve(api: &Api, action: &LinkAction) -> Result<Self, ApiError> {
        let mut pending = match action {
            LinkAction::Silence {
                rule,
                hostname,
                priority,
                incident,
            } => {
                let silences = silence_matchers(api, rule, hostname, *priority, *incident).await?;
                return Ok(Self::Silences(silences));
            }
            LinkAction::Acknowledge { .. } | LinkAction::AcknowledgeIncidentGroup { .. } => {
                covered_incidents(api, action)
            }
        };
        pending.retain(|incident| incident.status == IncidentStatus::Open);
        if pending.is_empty() {
            return Err(rejected("this notification's incidents are no longer open"));
        }

        incidents::sort_by_urgency(&mut pending);
        pending.truncate(TRIAGE_BATCH_MAX);
        Ok(Self::Incidents(pending))
    }

    fn button_label(&self) -> &'static str {
        match self {
            Self::Incidents(_) => "Acknowledge",
            Self::Silences(_) => "Silence for 2h",
        }
    }

    fn explanation(&self) -> &'static str {
        match self {
            Self::Incidents(_) => {
                "Acknowledge these incidents to show that you're working on them. Repeat alerts \
                 won't send notifications, but different ones will."
            }
            Self::Silences(_) => "Silence notifications for these alerts for 2 hours.",
        }
    }

    /// Renders the list of changes and the confirmation form as HTML.
    fn render_form(&self) -> String {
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
            self.version(),
            self.button_label()
        )
    }

    /// Returns an HTML-safe string that changes when the target does: either `ID@REVISION` for each
    /// incident, or a hash of the matchers.
    fn version(&self) -> String {
        match self {
            Self::Incidents(incidents) => {
                let entries = incidents
                    .iter()
                    .map(|incident| format!("{}@{}", incident.id, incident.revision));
                Vec::from_iter(entries).join(",")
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

/// Returns one matcher set per silence needed for `rule` on `hostname`, or on all hosts if
/// `hostname` is empty. If `incident` is set, the silences are also limited to its origin.
async fn silence_matchers(
    api: &Api,
    rule: &str,
    hostname: &str,
    notification_priority: Priority,
    incident: Option<AlertId>,
) -> Result<Vec<Matchers>, ApiError> {
    let equals = |field, value| {
        Matcher::from_parts(field, "=", value).map_err(|error| {
            ApiError::invalid_parameter(field, error, "create the silence manually in the web UI")
        })
    };
    let host_matcher = if hostname.is_empty() {
        None
    } else {
        Some(equals("hostname", hostname)?)
    };

    let mut silences = match incident {
        None => vec![vec![equals("rule", rule)?]],
        Some(id) => {
            // Consider only alerts that match the notification. Otherwise, another sender in the
            // same workload could widen the silence, for example to an additional Kubernetes user.
            let mut selection = vec![
                equals("rule", rule)?,
                origin_silences::visible_priority_matcher(notification_priority),
            ];
            selection.extend(host_matcher.clone());
            origin_matchers(api, id, &selection).await?
        }
    };
    for matchers in &mut silences {
        matchers.extend(host_matcher.clone());
    }
    Ok(silences.into_iter().map(Matchers::new).collect())
}

/// Returns the matcher sets needed to silence the incident's alerts that match `selection`. The
/// sets don't restrict the host.
async fn origin_matchers(
    api: &Api,
    id: AlertId,
    selection: &[Matcher],
) -> Result<Vec<Vec<Matcher>>, ApiError> {
    let incident = incidents::get(api, id).ok_or_else(|| incidents::not_found(id))?;
    let filter = Filter {
        conditions: query::conditions(selection)?,
        ..Filter::default()
    };

    origin_silences::covering_matchers(api, &incident, filter).await
}

/// Returns one line per incident with its origin and rules. Incidents beyond
/// [`LISTED_INCIDENTS_MAX`] are summarized in a final line.
fn describe_incidents(incidents: &[Arc<Incident>]) -> Vec<String> {
    let mut lines = Vec::new();
    for incident in incidents.iter().take(LISTED_INCIDENTS_MAX) {
        let rules: Vec<&str> = incident.rules.iter().map(|rule| &*rule.name).collect();
        lines.push(format!("{}: {}", incident.origin, rules.join(", ")));
    }

    if incidents.len() > LISTED_INCIDENTS_MAX {
        lines.push(format!(
            "and {} more",
            incidents.len() - LISTED_INCIDENTS_MAX
        ));
    }
    lines
}

fn rejected(message: &str) -> ApiError {
    ApiError::Rejected {
        message: message.to_owned(),
        hint: "view the incidents in the web UI".to_owned(),
    }
}

fn render_page(status: StatusCode, text: &str, form: &str) -> Response {
    // Use a single replacement, because `text` and `form` include alert data that could itself
    // contain a placeholder such as `{content}`.
    let content = format!("<p>{}</p>\n{form}", escape_html(text));
    let body = PAGE_TEMPLATE.replace("{content}", &content);
    let policy = [(CONTENT_SECURITY_POLICY, PAGE_CSP.as_str())];
    (status, policy, Html(body)).into_response()
}
