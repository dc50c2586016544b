//! Tracks the users and groups in a `.scap` file, for the host and for each container.

use std::sync::Arc;

use rustc_hash::FxHashMap;
use tiercel_alert::Text;
use tiercel_detection::event::User;

use crate::file::Metadata;

/// Falco's placeholder name for an unknown ID.
const UNKNOWN: &str = "<NA>";

/// Users and groups, keyed by container ID (empty for the host) and UID or GID.
#[derive(Debug, Default)]
pub(super) struct Accounts {
    users: FxHashMap<(Text, u32), Arc<User>>,
    groups: FxHashMap<(Text, u32), Arc<User>>,
}

impl Accounts {
    /// Loads the host's users and groups from the capture metadata.
    pub(super) fn new(metadata: &Metadata) -> Self {
        let mut accounts = Self::default();
        for user in &metadata.users {
            accounts.add_user("", user.uid, &user.name, &user.home, &user.shell);
        }
        for group in &metadata.groups {
            accounts.add_group("", group.gid, &group.name);
        }
        accounts
    }

    pub(super) fn add_user(
        &mut self,
        container: &str,
        id: u32,
        name: &str,
        home: &str,
        shell: &str,
    ) {
        let user = User {
            id,
            name: name.into(),
            home: home.into(),
            shell: shell.into(),
        };
        self.users.insert((container.into(), id), Arc::new(user));
    }

    pub(super) fn add_group(&mut self, container: &str, id: u32, name: &str) {
        let group = User {
            id,
            name: name.into(),
            ..User::default()
        };
        self.groups.insert((container.into(), id), Arc::new(group));
    }

    pub(super) fn remove_user(&mut self, container: &str, id: u32) {
        self.users.remove(&(container.into(), id));
    }

    pub(super) fn remove_group(&mut self, container: &str, id: u32) {
        self.groups.remove(&(container.into(), id));
    }

    /// Returns the name of a user, if it is known.
    pub(super) fn user_name(&self, container: &str, id: u32) -> Option<Text> {
        self.users
            .get(&(container.into(), id))
            .map(|user| user.name.clone())
    }

    /// Returns the name of a group, if it is known.
    pub(super) fn group_name(&self, container: &str, id: u32) -> Option<Text> {
        self.groups
            .get(&(container.into(), id))
            .map(|group| group.name.clone())
    }

    /// Returns the user with this ID, or a placeholder if the ID is unknown. ID 0 defaults to
    /// `root`.
    pub(super) fn user(&self, container: &str, id: u32) -> Arc<User> {
        if let Some(user) = self.users.get(&(container.into(), id)) {
            return Arc::clone(user);
        }
        Arc::new(User {
            id,
            name: if id == 0 { "root" } else { UNKNOWN }.into(),
            home: if id == 0 { "/root" } else { UNKNOWN }.into(),
            shell: UNKNOWN.into(),
        })
    }

    /// Returns the group with this ID, or a placeholder if the ID is unknown. ID 0 defaults to
    /// `root`.
    pub(super) fn group(&self, container: &str, id: u32) -> Arc<User> {
        if let Some(group) = self.groups.get(&(container.into(), id)) {
            return Arc::clone(group);
        }
        let name = if id == 0 { "root" } else { UNKNOWN };
        Arc::new(User {
            id,
            name: name.into(),
            ..User::default()
        })
    }
}
