//! Saved views of the web UI.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tiercel_alert::Text;

use crate::{Author, AuthorKind, UserActionError};

/// Limit for the views of one user, so that nobody can use up the room of all.
const VIEWS_PER_OWNER_MAX: usize = 100;

/// Limit for all views.
const VIEWS_MAX: usize = 5_000;

/// A page with its condition, time range and columns.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct View {
    /// Name, unique for its owner.
    pub name: Text,
    /// User who saved it.
    pub owner: Text,
    /// Path and query of the page.
    pub url: Text,
    /// Whether everybody sees it.
    pub is_shared: bool,
}

/// All views by owner and name.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Views(BTreeMap<(Text, Text), View>);

impl Views {
    /// Saves a view and returns the one that it replaces.
    pub(crate) fn save(&mut self, view: View) -> Result<Option<View>, UserActionError> {
        let key = (view.owner.clone(), view.name.clone());
        let is_full = || {
            let own = self
                .0
                .range((view.owner.clone(), Text::default())..)
                .take_while(|((owner, _), _)| *owner == view.owner);
            self.0.len() >= VIEWS_MAX || own.count() >= VIEWS_PER_OWNER_MAX
        };
        if !self.0.contains_key(&key) && is_full() {
            return Err(UserActionError::TooMany);
        }
        Ok(self.0.insert(key, view))
    }

    pub(crate) fn remove(&mut self, owner: Text, name: Text) -> Option<View> {
        self.0.remove(&(owner, name))
    }

    /// Removes the views of a user and of the user's tokens. Otherwise the next user with this name
    /// would get them.
    pub(crate) fn remove_user(&mut self, user: &str) {
        let tokens = Author::new(AuthorKind::Token, format!("{user}/")).to_string();
        self.0
            .retain(|(owner, _), _| **owner != *user && !owner.starts_with(&tokens));
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &View> {
        self.0.values()
    }
}
