//! Commits changes with their author, for the audit log.

use tiercel_state::{Author, Change, UserAction};

use crate::auth::Principal;
use crate::{Api, ApiError};

/// Actions that scripts may repeat at short intervals are recorded once in this time, so that they
/// do not displace other entries of the audit log.
const REPEAT_INTERVAL_MS: u64 = 60_000;

/// Adds a change that this node has made for a user to the audit log. A failure is only logged,
/// because the change is already made.
pub(crate) async fn record(api: &Api, author: &Author, change: Change) {
    tracing::info!(
        %author,
        action = &*change.action,
        object = &*change.object,
        after = &*change.after,
        "changed"
    );

    let recorded = api
        .view
        .apply_user_action(author.clone(), UserAction::Record(change))
        .await;
    if let Err(error) = recorded {
        tracing::warn!(%error, %author, "failed to add a change to the audit log");
    }
}

/// Like [`record`], unless the log already contains a recent entry for the same action of this
/// user.
pub(crate) async fn record_once(api: &Api, author: &Author, change: Change) {
    let now = api.view.now();
    let mut is_recorded = false;
    api.view.read(&mut |state| {
        let mut recent = state
            .audit_log()
            .take_while(|entry| now.since_ms(entry.at) < REPEAT_INTERVAL_MS);
        is_recorded =
            recent.any(|entry| entry.author == *author && entry.change.action == change.action);
    });
    if !is_recorded {
        record(api, author, change).await;
    }
}

/// Applies a user's action to the replicated state, with the sender of the request as its author.
pub(crate) async fn apply_user_action(
    api: &Api,
    principal: &Principal,
    action: UserAction,
) -> Result<(), ApiError> {
    let author = principal.confirmed_author(api)?;
    api.view.apply_user_action(author, action).await??;
    Ok(())
}
