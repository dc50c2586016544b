//! Joins a cluster: the new node sends its join token to any member and is admitted as a learner.

use std::path::Path;
use std::time::Duration;

use tiercel_tls::{ClientTls, Credentials};
use tracing::{info, warn};

use crate::data_directory::check_log_exists;
use crate::log::{LOG_FILE, LogError, LogOwner, assign_log, log_owner};
use crate::membership::admin::OPERATION_TIMEOUT;
use crate::protocol::join_token::{JoinRequest, JoinToken};
use crate::protocol::operation::{OperationError, Outcome};
use crate::protocol::types::NodeId;
use crate::protocol::wire::encode;
use crate::transport::peers::{call, client};

/// How many times all addresses in the join token are tried.
const ROUNDS_MAX: usize = 30;
const ROUND_PAUSE: Duration = Duration::from_secs(1);

/// Why a node did not become a member.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The log in the data directory cannot be used.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The data directory cannot be created.
    #[error("failed to create data folder")]
    Folder(#[source] std::io::Error),
    /// The cluster rejected the node, for example because the join token is invalid.
    #[error("the cluster rejected this node: {0}")]
    Rejected(String),
    /// No member admitted the node in time.
    #[error("failed to reach any member of the cluster: {0}")]
    Unreachable(String),
}

/// Returns whether this data directory has a log, without opening the log.
pub fn has_log(data: &Path) -> bool {
    data.join(LOG_FILE).exists()
}

/// Returns the owner of the log in this data directory, or `None` if there is no log yet. Fails if
/// the log is lost.
pub fn owner_of(data: &Path) -> Result<Option<LogOwner>, LogError> {
    check_log_exists(data)?;
    if has_log(data) {
        log_owner(&data.join(LOG_FILE)).map(Some)
    } else {
        Ok(None)
    }
}

/// Joins the cluster with this data directory and returns the node ID. If the node is already a
/// member, the join token is ignored.
pub async fn join(
    data: &Path,
    token: &JoinToken,
    credentials: &Credentials,
) -> Result<NodeId, JoinError> {
    std::fs::create_dir_all(data).map_err(JoinError::Folder)?;
    let path = data.join(LOG_FILE);

    // Opening a new log creates its disk ID. It gets a node ID only after the node has joined.
    let LogOwner { node, disk, .. } = log_owner(&path)?;
    if let Some(node) = node {
        info!(node, "this node is already a member, join token ignored");
        return Ok(node);
    }

    let request = JoinRequest {
        node: token.node,
        token: token.digest(),
        disk,
    };
    let outcome = ask(token, &request, &ClientTls::new(credentials)).await?;
    info!(
        node = token.node,
        outcome = outcome.message,
        "joined the cluster"
    );

    assign_log(&path, token.node)?;
    Ok(token.node)
}

/// Sends the join request to the members in the token, one after the other and in several rounds,
/// until a member admits or rejects the node.
async fn ask(
    token: &JoinToken,
    request: &JoinRequest,
    tls: &ClientTls,
) -> Result<Outcome, JoinError> {
    let mut last_error = "the join token contains no addresses".to_owned();
    for _ in 0..ROUNDS_MAX {
        for address in &token.through {
            let answer = match (client(tls, address), encode(request)) {
                (Ok(mut client), Ok(body)) => {
                    call(OPERATION_TIMEOUT, body, |request| client.join(request)).await
                }
                (Err(error), _) => return Err(JoinError::Unreachable(error.to_string())),
                (_, Err(error)) => Err(error),
            };

            // The outer result is that of the call, and the inner one is the member's decision.
            last_error = match answer {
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
        tokio::time::sleep(ROUND_PAUSE).await;
    }
    Err(JoinError::Unreachable(last_error))
}
