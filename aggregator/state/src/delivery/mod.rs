//! Tables for outgoing notifications and archive progress.

mod archive_format;
pub(crate) mod archives;
pub(crate) mod attempt;
pub(crate) mod conversation;
pub(crate) mod conversations;
pub(crate) mod dead_letters;
pub(crate) mod digest;
pub(crate) mod outbox;
