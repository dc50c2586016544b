//! Names for the optional parts of the agent protocol. Both sides announce theirs when a stream
//! opens, because either may run a newer release.

/// [`Activity`](crate::v1::Activity) and its ack.
pub const ACTIVITY: &str = "activity";

/// Returns this release's capabilities.
pub fn supported() -> Vec<String> {
    [ACTIVITY].map(String::from).into()
}
