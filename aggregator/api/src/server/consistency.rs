//! Whether a request waits until this member has the latest state.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::{Api, ApiError};

#[derive(Debug, Clone, Copy, Default, Deserialize, JsonSchema)]
pub(crate) struct Consistency {
    /// `linearizable` includes everything that was committed before the request. `stale` returns
    /// the state of this member without contacting the leader.
    #[serde(default)]
    consistency: Wanted,
}

#[derive(Debug, Clone, Copy, Default, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "Consistency")]
enum Wanted {
    #[default]
    Linearizable,
    Stale,
}

impl Consistency {
    /// Waits until the member can respond.
    pub(crate) async fn wait(self, api: &Api) -> Result<(), ApiError> {
        match self.consistency {
            Wanted::Linearizable => Ok(api.operations.catch_up().await?),
            Wanted::Stale => Ok(()),
        }
    }
}
