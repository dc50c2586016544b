//! Runs the blocking part of a request.

use crate::ApiError;

pub(crate) const SHUTTING_DOWN: ApiError = ApiError::Internal {
    message: "this member is shutting down",
};

/// Runs `work` on the blocking thread pool. As in a handler, a panic fails only the request.
pub(crate) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ApiError> {
    let task = tokio::task::spawn_blocking(|| tiercel_panic::contain("API request", work));
    let result = task.await.map_err(|_| SHUTTING_DOWN)?;
    result.map_err(|_| ApiError::Internal {
        message: "the request caused an internal error",
    })
}
