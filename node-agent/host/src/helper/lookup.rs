//! Functions that a worker can run on behalf of the agent.

use std::time::Instant;

use serde::Serialize;
use serde::de::DeserializeOwned;

/// A function that runs in a worker, taking a request and returning a response.
#[derive(Debug)]
pub struct Lookup<Req, Resp> {
    /// A unique name, used to dispatch requests in the worker and as a metric label.
    pub name: &'static str,
    pub run: fn(Req) -> Resp,
}

/// A type-erased [`Lookup`].
pub trait AnyLookup: Sync {
    fn name(&self) -> &'static str;

    /// Runs the lookup on a serialized request. Returns the serialized response and elapsed time.
    ///
    /// # Errors
    /// Fails if the request has the wrong type.
    fn handle(&self, request: &[u8]) -> anyhow::Result<Vec<u8>>;
}

impl<Req: DeserializeOwned, Resp: Serialize> AnyLookup for Lookup<Req, Resp> {
    fn name(&self) -> &'static str {
        self.name
    }

    fn handle(&self, request: &[u8]) -> anyhow::Result<Vec<u8>> {
        let started = Instant::now();
        let response = (self.run)(postcard::from_bytes(request)?);
        Ok(postcard::to_vec(&(response, started.elapsed()))?)
    }
}
