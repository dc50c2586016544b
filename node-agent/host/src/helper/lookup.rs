//! Functions that a worker can run on behalf of the agent.

use std::time::Instant;

use serde::Serialize;
use serde::de::DeserializeOwned;

/// A function from a request `Q` to an answer `A` that a worker can run.
#[derive(Debug)]
pub struct Lookup<Q, A> {
    /// The unique name by which a worker finds the lookup. It is also the label of a metric.
    pub name: &'static str,
    pub run: fn(Q) -> A,
}

/// A [`Lookup`] without its types.
pub trait AnyLookup: Sync {
    fn name(&self) -> &'static str;

    /// Runs the lookup for an encoded request. Returns the answer and the duration of the lookup,
    /// encoded together.
    ///
    /// # Errors
    /// If the request has another type.
    fn answer(&self, request: &[u8]) -> postcard::Result<Vec<u8>>;
}

impl<Q: DeserializeOwned, A: Serialize> AnyLookup for Lookup<Q, A> {
    fn name(&self) -> &'static str {
        self.name
    }

    fn answer(&self, request: &[u8]) -> postcard::Result<Vec<u8>> {
        let started = Instant::now();
        let answer = (self.run)(postcard::from_bytes(request)?);
        postcard::to_stdvec(&(answer, started.elapsed()))
    }
}
