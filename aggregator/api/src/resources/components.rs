//! Converts component health to its REST representation.

use tiercel_health::Component;
use tiercel_raft::MemberId;
use tiercel_rest as rest;
use tiercel_state::{UnixMillis, rfc3339};

use crate::resources::to_rest;

pub(crate) fn describe(member: Option<MemberId>, component: &Component) -> rest::Component {
    rest::Component {
        name: component.name.clone(),
        kind: component.kind.map(|kind| kind.name().to_owned()),
        member,
        state: to_rest::component_state(component.state),
        reason: component.reason.clone(),
        since: rfc3339(UnixMillis(component.since_ms)),
    }
}
