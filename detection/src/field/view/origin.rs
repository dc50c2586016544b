//! Reads the fields `origin.*`.

use super::super::{FieldId, Value};
use crate::event::cgroup::is_managed_by_user;
use crate::event::{Event, Origin, Process, User};

/// Returns the value of a field `origin.*`. Processes in containers have none of these fields,
/// unless a user has started the container without root: that user could name it like any other.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the other fields belong to other classes"
)]
pub(crate) fn origin_value(event: &Event, id: FieldId) -> Option<Value<'_>> {
    let process = &*event.process;
    if process.container.is_some() && !is_managed_by_user(&process.cgroup) {
        return None;
    }

    let origin = process.origin.as_deref()?;
    match id {
        FieldId::OriginKind => Some(Value::text(origin.kind())),
        FieldId::OriginUser => Some(user_name(origin.user()?, process)),
        FieldId::OriginAddress => address(origin, event).map(Value::text),
        FieldId::OriginName => Some(Value::text(origin.name()?)),
        FieldId::OriginEntry => Some(Value::text(origin.entry()?)),
        _ => None,
    }
}

/// Returns the name of the user of an origin, or the ID of a user without a name.
fn user_name<'a>(user: &'a User, process: &'a Process) -> Value<'a> {
    // A name from LDAP can arrive after the login has begun. The process then has it.
    let named = [user, &process.login_user, &process.user]
        .into_iter()
        .find(|known| known.id == user.id && !matches!(&*known.name, "" | "<NA>"));

    match named {
        Some(named) => Value::text(&named.name),
        None => Value::owned(user.id.to_string()),
    }
}

fn address<'a>(origin: &'a Origin, event: &'a Event) -> Option<&'a str> {
    match origin {
        Origin::RemoteLogin { connection, .. } => Some(&connection.address),
        Origin::SharedSession { .. } => event.context.open_logins.as_deref(),
        Origin::LocalLogin { .. } | Origin::Job { .. } | Origin::Service { .. } => None,
    }
}
