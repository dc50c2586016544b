//! Commits changes and records their authors in the audit log.

use tiercel_state::{Author, Change, UserAction};

use crate::auth::Principal;
use crate::{Api, ApiError};

/// Actions that scripts may repeat frequently are recorded at most once per interval, so they don't
/// crowd out other audit log entries.
const REPEAT_INTERVAL_MS: u64 = 60_000;

/// Records a change that this member made on a user's behalf. Failures are only logged, because the
/// change has already taken effect.
pub(crate) async fn record(api: &Api, author: &Author, change: Change) {
    tracing::info!(
        %author,
        action = &*change.action,
        object = &*change.object,
        after = &*change.after,
        "applied change"
    );

    let result = api
        .view
        .apply_user_action(author.clone(), UserAction::Audit(change))
        .await;
    if let Err(error) = result {
        tracing::warn!(%error, %author, "failed to add a change to the audit log");
    }
}

/// Like [`record`], but a no-op if the log has a recent entry with the same author and action.
pub(crate) async fn record_unless_recent(api: &Api, author: &Author, change: Change) {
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

/// Applies a user action to the replicated state, with the caller as its author.
pub(crate) async fn apply_user_action(
    api: &Api,
    principal: &Principal,
    action: UserAction,
) -> Result<(), ApiError> {
    let author = principal.confirmed_author(api)?;
    api.view.apply_user_action(author, action).await??;
    Ok(())
}
