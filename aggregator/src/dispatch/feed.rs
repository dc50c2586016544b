//! The kinds of records that an archive stores.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tiercel_alert::Text;
use tiercel_health::{Check, CheckId};
use tiercel_notify::{Archive, Receivers};

/// What a worker sends to its archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Feed {
    Alerts,
    Activity,
}

impl Feed {
    /// Returns `None` if the receiver doesn't exist or doesn't store this feed.
    pub(super) fn archive(self, receivers: &Receivers, name: &str) -> Option<Arc<dyn Archive>> {
        let archive = receivers.archive(name)?;
        match self {
            Self::Alerts => Some(Arc::clone(archive)),
            Self::Activity => archive.activity(),
        }
    }

    pub(super) fn cursor_name(self, receiver: &str) -> Text {
        match self {
            Self::Alerts => receiver.into(),
            Self::Activity => format!("activity_archive/{receiver}").into(),
        }
    }

    pub(super) fn health_check(self, receiver: &str) -> CheckId {
        match self {
            Self::Alerts => Check::Receiver.of(receiver),
            Self::Activity => Check::ActivityArchive.of(receiver),
        }
    }
}
