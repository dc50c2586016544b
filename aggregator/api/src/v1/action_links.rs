//! `/actions/TOKEN`: the page behind the signed links in notifications. It needs no login, because
//! the link is the permission. GET changes nothing, since mail and chat programs open links to
//! check them.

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
use tiercel_alert::Text;
use tiercel_detection::search::matcher::Matcher;
use tiercel_history::Filter;
use tiercel_notify::{ActionLink, LinkAction, LinkError, escape_html};
use tiercel_state::{Author, AuthorKind, Matchers, NewStatus, Silence, UserAction};
use uuid::Uuid;

use crate::resources::findings::UNTIL_RESOLVED_MS;
use crate::resources::{findings, incidents};
use crate::server::body::bounded_text;
use crate::server::extract::{Path, RawBody};
use crate::{Api, ApiError};

/// How long a link silences a rule.
const SILENCE_DURATION: Duration = Duration::from_secs(2 * 3_600);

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
}

/// Returns the routes of the page.
pub(crate) fn routes() -> Router<Arc<Api>> {
    Router::new().route("/actions/{token}", get(show).post(apply))
}

/// Shows what the link does, and asks for a confirmation.
async fn show(State(api): State<Arc<Api>>, Path(token): Path<String>) -> Response {
    match verify(&api, &token) {
        Ok(link) => {
            let (button, description) = describe(&link.action);
            let form = format!(
                "<form method=\"post\"><label>Your name or a comment \
                 <input name=\"note\" maxlength=\"200\"></label><button>{button}</button></form>"
            );
            page(StatusCode::OK, &description, &form)
        }
        Err(error) => page(StatusCode::FORBIDDEN, &error.to_string(), ""),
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
    let Ok(Confirmation { note }) = serde_urlencoded::from_bytes(&form) else {
        return page(
            StatusCode::BAD_REQUEST,
            "Nothing was changed: the form is invalid.",
            "",
        );
    };

    match commit(&api, &link, note).await {
        Ok(()) => page(StatusCode::OK, "Done. You can close this page.", ""),
        Err(error) => {
            let status = error.status_code();
            page(status, &format!("Nothing was changed: {error}"), "")
        }
    }
}

fn verify(api: &Api, token: &str) -> Result<ActionLink, LinkError> {
    let mut key = None;
    api.view.read(&mut |state| key = state.link_key().cloned());
    ActionLink::verify(token, &key.ok_or(LinkError::Invalid)?, api.view.now())
}

/// Carries out the action of a link in a notification, with the note of the user who confirmed it.
async fn commit(api: &Arc<Api>, link: &ActionLink, note: String) -> Result<(), ApiError> {
    let note: Text = bounded_text("note", note)?.into();
    let status = NewStatus::Acknowledged {
        note: note.clone(),
        idle_timeout_ms: UNTIL_RESOLVED_MS,
    };

    let action = match link.action.clone() {
        LinkAction::Acknowledge { fingerprint, .. } => UserAction::SetStatus {
            fingerprints: vec![fingerprint],
            status,
        },
        LinkAction::AcknowledgeGroup { fingerprints } => UserAction::SetStatus {
            fingerprints: findings::unresolved(api, fingerprints),
            status,
        },
        LinkAction::AcknowledgeIncident { id, root, .. } => {
            // An incident with only one finding is removed when it ends. Its first finding, `root`,
            // is then acknowledged alone.
            let fingerprints = match incidents::get(api, id) {
                Some(incident) => {
                    incidents::fingerprints(api, &incident, Filter::default()).await?
                }
                None => vec![root],
            };
            UserAction::SetStatus {
                fingerprints: findings::unresolved(api, fingerprints),
                status,
            }
        }
        LinkAction::Silence { rule, hostname } => {
            // An empty host name gets no matcher, so the rule is silenced on all hosts.
            let mut matchers = Vec::new();
            for (name, value) in [("rule", rule), ("hostname", hostname)] {
                if !value.is_empty() {
                    let matcher = Matcher::of_parts(name, "=", &value)
                        .map_err(|error| ApiError::parameter("rule", error, "a valid matcher"))?;
                    matchers.push(matcher);
                }
            }

            let now = api.view.now();
            UserAction::SetSilence(Silence {
                id: Uuid::new_v4(),
                matchers: Matchers::new(matchers),
                starts_at: now,
                ends_at: now.plus(SILENCE_DURATION),
                author: Text::default(),
                comment: note,
                updated_at: now,
                alerts: 0,
                recurrence: None,
            })
        }
    };

    let author = Author::new(
        AuthorKind::Link,
        format!("in notification {} to {}", link.notification, link.receiver),
    );
    api.view
        .apply_user_action(author.clone(), action.clone())
        .await??;

    // Findings that already exist are silenced at once, not only with their next alert.
    if let UserAction::SetSilence(silence) = &action {
        findings::silence(api, &author, silence).await;
    }

    let (button, _) = describe(&link.action);
    tracing::info!(%author, action = button, "link in a notification was used");
    Ok(())
}

/// Returns the text of the button and a description, for the page on which a user confirms the
/// action of a link.
fn describe(action: &LinkAction) -> (&'static str, String) {
    let acknowledge = |subject: String| {
        let meaning = "you are working on it. Repetitions are not notified until it is \
                       resolved; new findings are";
        ("Acknowledge", format!("Acknowledge {subject}: {meaning}."))
    };
    match action {
        LinkAction::Acknowledge { rule, resource, .. } => {
            acknowledge(format!("\"{rule}\" on {resource}"))
        }
        LinkAction::AcknowledgeGroup { fingerprints } => acknowledge(format!(
            "the {} findings of this message",
            fingerprints.len()
        )),
        LinkAction::AcknowledgeIncident { name, .. } => {
            acknowledge(format!("the incident in {name}"))
        }
        LinkAction::Silence { rule, hostname } => {
            let hosts = if hostname.is_empty() {
                "all hosts"
            } else {
                hostname
            };
            (
                "Silence for 2 h",
                format!("Silence \"{rule}\" on {hosts}: there are no notifications for 2 hours."),
            )
        }
    }
}

fn page(status: StatusCode, text: &str, form: &str) -> Response {
    let body = PAGE
        .replace("{form}", form)
        .replace("{text}", &escape_html(text));
    let policy = [(CONTENT_SECURITY_POLICY, POLICY.as_str())];
    (status, policy, Html(body)).into_response()
}
