//! Read consistency: whether a request waits for this member to catch up with the leader.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::{Api, ApiError};

#[derive(Debug, Clone, Copy, Default, Deserialize, JsonSchema)]
pub(crate) struct Consistency {
    /// `linearizable` reflects everything committed before the request. `stale` returns this
    /// member's local state without contacting the leader.
    #[serde(default)]
    consistency: ConsistencyLevel,
}

#[derive(Debug, Clone, Copy, Default, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "Consistency")]
enum ConsistencyLevel {
    #[default]
    Linearizable,
    Stale,
}

impl Consistency {
    /// Waits until the local state satisfies the requested consistency level.
    pub(crate) async fn wait(self, api: &Api) -> Result<(), ApiError> {
        match self.consistency {
            ConsistencyLevel::Linearizable => Ok(api.operations.catch_up().await?),
            ConsistencyLevel::Stale => Ok(()),
        }
    }
}
