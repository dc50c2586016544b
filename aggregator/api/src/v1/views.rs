//! `/api/v1/views`: saved views of the web UI.

use std::sync::Arc;

use axum::extract::State;
use tiercel_rest as rest;
use tiercel_state::{UserAction, View};
use tiercel_tls::ClientRole;

use crate::auth::Principal;
use crate::resources::audit::apply_user_action;
use crate::server::body::bounded_text;
use crate::server::consistency::Consistency;
use crate::server::extract::{Json, Path, UrlQuery};
use crate::{Api, ApiError};

/// Lists the views of the user, and the views that others share. Users with a scope get no shared
/// views, because a view can name what is outside of their scope.
pub(crate) async fn list(
    State(api): State<Arc<Api>>,
    principal: Principal,
    UrlQuery(consistency): UrlQuery<Consistency>,
) -> Result<Json<rest::Views>, ApiError> {
    consistency.wait(&api).await?;
    let user = principal.author.to_string();
    let sees_shared = principal.access.scope.is_empty();

    let mut views = Vec::new();
    api.view.read(&mut |state| {
        views.extend(
            state
                .views()
                .filter(|view| (view.is_shared && sees_shared) || *view.owner == *user)
                .map(describe),
        );
    });
    views.sort_by(|left: &rest::View, right| left.name.cmp(&right.name));
    Ok(Json(rest::Views { views }))
}

/// Saves a view. If the user already has a view with this name, it is replaced.
pub(crate) async fn save(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Path(name): Path<String>,
    Json(rest::NewView { url, shared }): Json<rest::NewView>,
) -> Result<Json<rest::Empty>, ApiError> {
    let may_share =
        principal.access.role >= ClientRole::Analyst && principal.access.scope.is_empty();
    if shared && !may_share {
        return Err(ApiError::Forbidden {
            message: "only analysts and admins without a scope can share views".to_owned(),
            hint: "save it without sharing, and send its link to others".to_owned(),
        });
    }

    // Others open a shared view with a click, so it must not lead to another site.
    // Browsers ignore control characters and read `\` as `/`.
    if !url.starts_with('/')
        || url.starts_with("//")
        || url.contains(|c: char| c.is_control() || c == '\\')
    {
        return Err(ApiError::parameter(
            "url",
            "not a page of the web UI",
            "a path such as /alerts?q=...",
        ));
    }

    // The owner is set when the action is applied.
    let view = View {
        name: bounded_text("name", name)?.into(),
        owner: "".into(),
        url: bounded_text("url", url)?.into(),
        is_shared: shared,
    };
    apply_user_action(&api, &principal, UserAction::SaveView(view)).await?;
    Ok(Json(rest::Empty {}))
}

/// Removes a view of the user.
pub(crate) async fn remove(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Path(name): Path<String>,
) -> Result<Json<rest::Empty>, ApiError> {
    let action = UserAction::RemoveView { name: name.into() };
    apply_user_action(&api, &principal, action).await?;
    Ok(Json(rest::Empty {}))
}

fn describe(view: &View) -> rest::View {
    rest::View {
        name: view.name.to_string(),
        url: view.url.to_string(),
        shared: view.is_shared,
        owner: view.owner.to_string(),
    }
}
