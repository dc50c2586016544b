//! `/api/v1/views`: saved views of the web UI.

use actix_web::web;
use tiercel_rest as rest;
use tiercel_state::{UserAction, View};
use tiercel_tls::ClientRole;

use crate::auth::Sender;
use crate::resources::audit::apply_user_action;
use crate::server::body::bounded_text;
use crate::server::consistency::Consistency;
use crate::{Api, ApiError};

/// Lists the views of the user, and those that others share. These name what is outside a scope, so users with one get none.
pub(crate) async fn list(
    api: web::Data<Api>,
    principal: Sender,
    consistency: web::Query<Consistency>,
) -> Result<web::Json<rest::Views>, ApiError> {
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
    Ok(web::Json(rest::Views { views }))
}

/// Saves a view, or replaces the one of the user with the same name.
pub(crate) async fn save(
    api: web::Data<Api>,
    principal: Sender,
    name: web::Path<String>,
    posted: web::Json<rest::NewView>,
) -> Result<web::Json<rest::Empty>, ApiError> {
    let rest::NewView { url, shared } = posted.into_inner();
    if shared && (principal.access.role < ClientRole::Analyst || !principal.access.scope.is_empty())
    {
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
    let view = View {
        name: bounded_text("name", name.into_inner())?.into(),
        owner: "".into(),
        url: bounded_text("url", url)?.into(),
        is_shared: shared,
    };
    apply_user_action(&api, &principal, UserAction::SaveView(view)).await?;
    Ok(web::Json(rest::Empty {}))
}

/// Removes a view of the user.
pub(crate) async fn remove(
    api: web::Data<Api>,
    principal: Sender,
    name: web::Path<String>,
) -> Result<web::Json<rest::Empty>, ApiError> {
    apply_user_action(
        &api,
        &principal,
        UserAction::RemoveView {
            name: name.into_inner().into(),
        },
    )
    .await?;
    Ok(web::Json(rest::Empty {}))
}

fn describe(view: &View) -> rest::View {
    rest::View {
        name: view.name.to_string(),
        url: view.url.to_string(),
        shared: view.is_shared,
        owner: view.owner.to_string(),
    }
}
