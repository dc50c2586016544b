//! Reports actor progress, so that health checks can detect a stuck actor.

use std::time::Duration;

use actix::{Actor, AsyncContext as _, Context};
use tiercel_health::{Check, Components};

pub(crate) const INTERVAL: Duration = Duration::from_secs(1);

/// A thread is stuck if it is blocked for this long. A message normally takes milliseconds.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(15);

/// Reports progress as long as the actor is alive and its thread isn't blocked.
pub(crate) fn report<A: Actor<Context = Context<A>>>(
    ctx: &Context<A>,
    components: Components,
    check: Check,
) {
    // Use a task with a weak address, because an actor timer would keep the actor alive after its
    // last address is dropped.
    let actor = ctx.address().downgrade();
    actix::spawn(async move {
        while actor.upgrade().is_some() {
            components.record_progress(check, TIMEOUT);
            tokio::time::sleep(INTERVAL).await;
        }
    });
}
