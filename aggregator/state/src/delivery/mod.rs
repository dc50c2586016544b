//! The tables for notifications on their way to a receiver, and the progress of archives.

mod archive_format;
pub(crate) mod archives;
pub(crate) mod attempt;
pub(crate) mod conversation;
pub(crate) mod conversations;
pub(crate) mod dead_letters;
pub(crate) mod digest;
pub(crate) mod outbox;
