//! Extracts the `origin.*` fields.

use super::super::catalog::other_fields;
use super::super::{FieldId, Value};
use crate::event::cgroup::is_managed_by_user;
use crate::event::{Event, ExecSession, Origin, Process, User};

/// Extracts an `origin.*` field. For processes in a shared session such as tmux, `origin.address`
/// is `open_logins`; see [`EventContext::open_logins`](crate::event::EventContext::open_logins).
///
/// Containerized processes have these fields only in an exec session, or if the container runs under
/// a per-user service manager. In that case the container ID can't be trusted, because the user can
/// name a cgroup to impersonate any container.
pub fn origin_value<'a>(
    process: &'a Process,
    open_logins: Option<&'a str>,
    id: FieldId,
) -> Option<Value<'a>> {
    if process.container.is_some() && !is_managed_by_user(&process.cgroup) {
        return session_value(process.exec_session()?, id);
    }

    let origin = process.origin.as_deref()?;
    match id {
        FieldId::OriginKind => Some(Value::text(origin.kind())),
        FieldId::OriginUser => Some(user_name(origin.user()?, process)),
        FieldId::OriginAddress => address(origin, open_logins).map(Value::text),
        FieldId::OriginName => Some(Value::text(origin.name()?)),
        FieldId::OriginEntry => Some(Value::text(origin.entry()?)),
        // Only exec sessions have the first three, and `key` extracts the last.
        FieldId::OriginHasTty
        | FieldId::OriginIsDebug
        | FieldId::OriginStartTs
        | FieldId::OriginKey => None,
        other_fields!(Origin) => None,
    }
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "an exec session has no other fields"
)]
fn session_value(session: ExecSession<'_>, id: FieldId) -> Option<Value<'_>> {
    let command = session.command;
    Some(match id {
        FieldId::OriginKind => Value::text("exec"),
        FieldId::OriginName => Value::owned(session.name()),
        FieldId::OriginEntry => Value::owned(command.arguments.as_ref()?.join(" ")),
        FieldId::OriginHasTty => Value::Bool(command.has_tty),
        FieldId::OriginIsDebug => Value::Bool(session.is_debug()),
        FieldId::OriginStartTs => Value::Unsigned(command.started_at.0),
        _ => return None,
    })
}

/// Returns `origin.key`. It omits a shared session's addresses, which change as the user logs in and
/// out. Exec sessions have their container's key, because an attack can be split over many of them.
pub(super) fn key(event: &Event) -> Value<'static> {
    let process = &event.process;
    let container = process.container.as_ref();
    let container = container.filter(|_| !is_managed_by_user(&process.cgroup));

    Value::owned(match (container, process.origin.as_deref()) {
        (Some(container), _) => container.full_id.to_string(),
        (None, Some(origin)) => format!(
            "{}:{}:{}",
            origin.kind(),
            origin.user().map_or(0, |user| user.id),
            address(origin, None).or(origin.name()).unwrap_or_default()
        ),
        (None, None) => event.tree().to_string(),
    })
}

/// Returns the origin's username, falling back to the UID.
fn user_name<'a>(user: &'a User, process: &'a Process) -> Value<'a> {
    // An LDAP lookup can finish after the login starts. In that case the origin has no username,
    // but the process's login or effective user might.
    let resolved = [user, &process.login_user, &process.user]
        .into_iter()
        .find(|candidate| candidate.id == user.id && !matches!(&*candidate.name, "" | "<NA>"));

    match resolved {
        Some(resolved) => Value::text(&resolved.name),
        None => Value::owned(user.id.to_string()),
    }
}

fn address<'a>(origin: &'a Origin, open_logins: Option<&'a str>) -> Option<&'a str> {
    match origin {
        Origin::RemoteLogin { connection, .. } => Some(&connection.address),
        Origin::SharedSession { .. } => open_logins,
        Origin::LocalLogin { .. } | Origin::Job { .. } | Origin::Service { .. } => None,
    }
}
