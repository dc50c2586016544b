//! Parsers for the `/etc/passwd` and `/etc/group` formats, which `getent` also uses.

use tiercel_detection::event::User;

use crate::host::Account;

/// Identifies a user or a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum AccountId {
    User(u32),
    Group(u32),
}

impl From<Account> for User {
    fn from(account: Account) -> Self {
        Self {
            id: account.id,
            name: account.name,
            home: account.home,
            shell: account.shell,
        }
    }
}

/// Parses `/etc/passwd`.
pub(crate) fn parse_passwd(text: &str) -> Vec<Account> {
    split_records(text)
        .filter_map(|fields| match fields.as_slice() {
            [name, _, id, _, _, home, shell, ..] => Some(Account {
                id: id.parse().ok()?,
                name: (*name).into(),
                home: (*home).into(),
                shell: (*shell).into(),
            }),
            _ => None,
        })
        .collect()
}

/// Parses `/etc/group`.
pub(crate) fn parse_group(text: &str) -> Vec<Account> {
    split_records(text)
        .filter_map(|fields| match fields.as_slice() {
            [name, _, id, ..] => Some(Account {
                id: id.parse().ok()?,
                name: (*name).into(),
                ..Account::default()
            }),
            _ => None,
        })
        .collect()
}

/// Splits each line into fields, skipping comments and NSS directives (lines that start with `+` or
/// `-`).
fn split_records(text: &str) -> impl Iterator<Item = Vec<&str>> {
    text.lines()
        .filter(|line| !line.starts_with(['+', '-', '#']))
        .map(|line| line.split(':').collect())
}
