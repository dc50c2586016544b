//! Joins a cluster. A new member sends its join token to any existing member and is admitted as a
//! learner.

use std::path::Path;
use std::time::Duration;

use tiercel_tls::{ClientTls, Credentials};
use tracing::{info, warn};

use crate::data_directory::check_log_exists;
use crate::log::{LOG_FILE, LogError, LogOwner, assign_log, log_owner};
use crate::membership::admin::OPERATION_TIMEOUT;
use crate::protocol::join_token::{JoinRequest, JoinToken};
use crate::protocol::operation::{OperationError, Outcome};
use crate::protocol::types::MemberId;
use crate::protocol::wire::encode;
use crate::transport::peers::{call, client};

/// How many times to try each address in the join token.
const ATTEMPTS_MAX: usize = 30;
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// An error joining a cluster.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The log in the data directory cannot be used.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The data directory cannot be created.
    #[error("failed to create data directory")]
    DataDir(#[source] std::io::Error),
    /// The cluster rejected the request, for example because the join token is invalid.
    #[error("the cluster rejected this member: {0}")]
    Rejected(String),
    /// No member accepted the request in time.
    #[error("failed to reach any cluster member: {0}")]
    Unreachable(String),
}

/// Returns whether this data directory has a log, without opening the log.
pub fn has_log(data_dir: &Path) -> bool {
    data_dir.join(LOG_FILE).exists()
}

/// Returns the owner of the log in this data directory, or `None` if there is no log yet. Fails if
/// the log was lost.
pub fn data_dir_owner(data_dir: &Path) -> Result<Option<LogOwner>, LogError> {
    check_log_exists(data_dir)?;
    if has_log(data_dir) {
        log_owner(&data_dir.join(LOG_FILE)).map(Some)
    } else {
        Ok(None)
    }
}

/// Joins the cluster and returns the member ID. Ignores the token if the data directory already
/// belongs to a member.
pub async fn join(
    data_dir: &Path,
    token: &JoinToken,
    credentials: &Credentials,
) -> Result<MemberId, JoinError> {
    std::fs::create_dir_all(data_dir).map_err(JoinError::DataDir)?;
    let path = data_dir.join(LOG_FILE);

    // Creating the log generates its disk ID. The member ID is stored only after the join succeeds.
    let LogOwner {
        member_id, disk_id, ..
    } = log_owner(&path)?;
    if let Some(member_id) = member_id {
        info!(
            member = member_id,
            "already a cluster member, ignoring join token"
        );
        return Ok(member_id);
    }

    let request = JoinRequest {
        member_id: token.member_id,
        token_hash: token.secret_hash(),
        disk_id,
    };
    let outcome = request_join(token, &request, &ClientTls::new(credentials)).await?;
    info!(
        member = token.member_id,
        outcome = outcome.message,
        "joined the cluster"
    );

    assign_log(&path, token.member_id)?;
    Ok(token.member_id)
}

/// Sends the join request to each of the token's addresses in turn, retrying until a member accepts
/// or rejects it or the attempts run out.
async fn request_join(
    token: &JoinToken,
    request: &JoinRequest,
    tls: &ClientTls,
) -> Result<Outcome, JoinError> {
    let mut last_error = "the join token contains no addresses".to_owned();
    for _ in 0..ATTEMPTS_MAX {
        for address in &token.addresses {
            let response = match (client(tls, address), encode(request)) {
                (Ok(mut client), Ok(body)) => {
                    call(OPERATION_TIMEOUT, body, |request| client.join(request)).await
                }
                (Err(error), _) => return Err(JoinError::Unreachable(error.to_string())),
                (_, Err(error)) => Err(error),
            };

            // The outer result is the RPC status, and the inner one is the member's decision.
            last_error = match response {
                Ok(Ok(outcome)) => return Ok(outcome),
                Ok(Err(OperationError::Rejected { reason, hint })) => {
                    return Err(JoinError::Rejected(format!("{reason}; {hint}")));
                }
                Ok(Err(error @ (OperationError::Unavailable { .. } | OperationError::Unknown))) => {
                    error.to_string()
                }
                Err(error) => error.to_string(),
            };
            warn!(
                address,
                error = last_error,
                "failed to join through this member, trying the next one"
            );
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
    Err(JoinError::Unreachable(last_error))
}
