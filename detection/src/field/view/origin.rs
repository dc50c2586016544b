//! Reads the fields `origin.*`.

use super::super::{FieldId, Value};
use crate::event::cgroup::is_managed_by_user;
use crate::event::{Origin, Process, User};

/// Returns the value of a field `origin.*`. Processes in containers have none of these fields. The
/// exception is a container below the service manager of a user, because that user could give its
/// cgroup the name of any other container. `open_logins` is
/// [`EventContext::open_logins`](crate::event::EventContext::open_logins).
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the other fields belong to other classes"
)]
pub fn origin_value<'a>(
    process: &'a Process,
    open_logins: Option<&'a str>,
    id: FieldId,
) -> Option<Value<'a>> {
    if process.container.is_some() && !is_managed_by_user(&process.cgroup) {
        return None;
    }

    let origin = process.origin.as_deref()?;
    match id {
        FieldId::OriginKind => Some(Value::text(origin.kind())),
        FieldId::OriginUser => Some(user_name(origin.user()?, process)),
        FieldId::OriginAddress => address(origin, open_logins).map(Value::text),
        FieldId::OriginName => Some(Value::text(origin.name()?)),
        FieldId::OriginEntry => Some(Value::text(origin.entry()?)),
        _ => None,
    }
}

/// Returns the name of the user of an origin, or the ID of a user without a name.
fn user_name<'a>(user: &'a User, process: &'a Process) -> Value<'a> {
    // A user name from LDAP can arrive after the login has begun. The origin then lacks the name,
    // but the login user or the user of the process may have it.
    let named = [user, &process.login_user, &process.user]
        .into_iter()
        .find(|known| known.id == user.id && !matches!(&*known.name, "" | "<NA>"));

    match named {
        Some(named) => Value::text(&named.name),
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
