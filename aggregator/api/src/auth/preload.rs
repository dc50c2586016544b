//! Preloads the agent join token from `agent_ca.token_file` into the replicated state.

use std::time::Duration;

use tiercel_state::{AgentTokenChange, Author, AuthorKind, UserAction, UserActionError};
use tracing::{info, warn};

use crate::{Api, ApiError};

/// Delay between attempts while the cluster has no leader.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Preloads this member's agent token, if it has one. Retries until the cluster can commit.
pub async fn preload_agent_token(api: Api) {
    let Some(hash) = api.auth.agent_token_hash else {
        return;
    };
    while ensure_preloaded(&api).await.is_err() || api.operations.catch_up().await.is_err() {
        tokio::time::sleep(RETRY_INTERVAL).await;
    }

    api.view.read(&mut |state| {
        let found = state.agent_tokens().find(&hash);
        if !found.is_some_and(|(_, issued)| issued.is_valid(state.now())) {
            warn!(
                "the token in `agent_ca.token_file` was revoked or replaced and can no longer \
                 enroll agents; write a new token to the file and restart, or remove the setting"
            );
        }
    });
}

/// Commits this member's agent token unless the cluster already has a record of it. Handlers that
/// depend on the token also call this, because a request can arrive before [`preload_agent_token`]
/// finishes.
pub(crate) async fn ensure_preloaded(api: &Api) -> Result<(), ApiError> {
    let Some(hash) = api.auth.agent_token_hash else {
        return Ok(());
    };
    let mut is_known = false;
    api.view
        .read(&mut |state| is_known = state.agent_tokens().contains(&hash));
    if is_known {
        return Ok(());
    }

    let author = Author::new(AuthorKind::Member, &*api.member_name);
    let action = UserAction::ChangeAgentToken(AgentTokenChange::Preload { hash });
    match api.view.apply_user_action(author, action).await? {
        Ok(()) => info!("preloaded the token in `agent_ca.token_file`"),
        // Another member won the race.
        Err(UserActionError::Exists) => {}
        Err(error) => warn!(%error, "failed to preload the token in `agent_ca.token_file`"),
    }
    Ok(())
}
