//! Operations on the cluster.

use futures::future::BoxFuture;
use tiercel_raft::{Cluster, HealthReport, Operation, OperationError, Outcome};
use tiercel_state::{Author, UnixMillis};

/// Operations on the cluster.
pub trait Operations: Send + Sync + 'static {
    /// Runs an operation on the leader.
    fn operate(
        &self,
        author: Author,
        operation: Operation,
    ) -> BoxFuture<'_, Result<Outcome, OperationError>>;

    /// Writes a snapshot on this node; returns its last log entry.
    fn snapshot(&self) -> BoxFuture<'_, Result<u64, OperationError>>;

    /// Returns a backup of the state that this node has applied.
    fn backup(&self) -> BoxFuture<'_, Result<Vec<u8>, OperationError>>;

    /// Queries the health of all members.
    fn check_health(&self) -> BoxFuture<'_, HealthReport>;

    /// Probes the members, and returns what the wall clocks of a majority show.
    fn measure_wall_time(&self) -> BoxFuture<'_, UnixMillis>;

    /// Waits until this node has applied everything that is committed now.
    fn catch_up(&self) -> BoxFuture<'_, Result<(), OperationError>>;
}

impl Operations for Cluster {
    fn operate(
        &self,
        author: Author,
        operation: Operation,
    ) -> BoxFuture<'_, Result<Outcome, OperationError>> {
        Box::pin(async move { Self::operate(self, &author, operation).await })
    }

    fn snapshot(&self) -> BoxFuture<'_, Result<u64, OperationError>> {
        Box::pin(Self::snapshot(self))
    }

    fn backup(&self) -> BoxFuture<'_, Result<Vec<u8>, OperationError>> {
        Box::pin(Self::backup(self))
    }

    fn check_health(&self) -> BoxFuture<'_, HealthReport> {
        Box::pin(Self::check_health(self))
    }

    fn measure_wall_time(&self) -> BoxFuture<'_, UnixMillis> {
        Box::pin(Self::measure_wall_time(self))
    }

    fn catch_up(&self) -> BoxFuture<'_, Result<(), OperationError>> {
        Box::pin(Self::catch_up(self))
    }
}
