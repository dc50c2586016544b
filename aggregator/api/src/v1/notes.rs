//! `/api/v1/notes`: notes about alerts, hosts and the shift. A note about an incident is a
//! decision, and is kept in the log of that incident.

use std::sync::Arc;

use axum::extract::State;
use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_rest as rest;
use tiercel_state::{Note, NoteSubject, UnixMillis, UserAction};

use crate::auth::Principal;
use crate::resources::audit::apply_user_action;
use crate::resources::notes::describe;
use crate::server::body::bounded_text;
use crate::server::consistency::Consistency;
use crate::server::extract::{Json, UrlQuery};
use crate::{Api, ApiError};

/// Limit for the notes in a response.
const NOTES_MAX: usize = 500;

/// Query of the list.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct ListQuery {
    /// Only notes about this kind of subject.
    #[schemars(extend("enum" = ["alert", "host", "shift"]))]
    about: Option<String>,
    /// ID of the alert, or name of the host.
    subject: Option<String>,
}

/// Lists notes, the newest first.
pub(crate) async fn list(
    State(api): State<Arc<Api>>,
    UrlQuery(query): UrlQuery<ListQuery>,
    UrlQuery(consistency): UrlQuery<Consistency>,
) -> Result<Json<rest::Notes>, ApiError> {
    consistency.wait(&api).await?;

    let about = query.about.as_deref();
    let subject = query.subject.as_deref();
    let is_wanted = |note: &rest::Note| {
        about.is_none_or(|about| about == note.about.as_str())
            && subject.is_none_or(|subject| subject == note.subject)
    };

    let mut notes = Vec::new();
    api.view.read(&mut |state| {
        let newest_first = state.notes().rev().map(describe);
        notes.extend(newest_first.filter(is_wanted).take(NOTES_MAX));
    });
    Ok(Json(rest::Notes { notes }))
}

/// Adds a note.
pub(crate) async fn add(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Json(posted): Json<rest::NewNote>,
) -> Result<Json<rest::Empty>, ApiError> {
    let rest::NewNote {
        about,
        subject,
        text,
    } = posted;
    if text.trim().is_empty() {
        return Err(ApiError::parameter("text", "empty", "the text of the note"));
    }
    let text = bounded_text("text", text)?.into();

    let subject = match about {
        rest::NoteSubjectKind::Alert => {
            let id = subject.parse();
            NoteSubject::Alert(
                id.map_err(|error| ApiError::parameter("subject", error, "the ID of an alert"))?,
            )
        }
        rest::NoteSubjectKind::Host => NoteSubject::Host(bounded_text("subject", subject)?.into()),
        rest::NoteSubjectKind::Shift => NoteSubject::Shift,
        rest::NoteSubjectKind::Unknown(about) => {
            return Err(ApiError::parameter(
                "about",
                format!("`{about}` is unknown"),
                "alert, host or shift",
            ));
        }
    };

    // The author and the time are set when the action is applied.
    let note = Note {
        subject,
        author: "".into(),
        at: UnixMillis(0),
        text,
    };
    apply_user_action(&api, &principal, UserAction::AddNote(note)).await?;
    Ok(Json(rest::Empty {}))
}
