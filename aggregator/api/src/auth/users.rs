//! Reads users from the replicated state.

use tiercel_state::{Access, User};

use crate::Api;

/// Calls `read` with the named user. Returns `None` if the user doesn't exist.
pub(crate) fn read_user<T>(api: &Api, name: &str, read: impl Fn(&User) -> Option<T>) -> Option<T> {
    let mut found = None;
    api.view
        .read(&mut |state| found = state.user(name).and_then(&read));
    found
}

/// Returns a user's permissions, or `None` if the user is unknown or disabled.
pub(super) fn enabled_access(api: &Api, name: &str) -> Option<Access> {
    read_user(api, name, |user| {
        (!user.is_disabled).then(|| user.access.clone())
    })
}
