//! The `join_tokens` component. Each token has its own checks, so that one can't hide another.

use std::collections::BTreeMap;

use tiercel_health::{Check, CheckId, ComponentKind, State};
use tiercel_raft::Cluster;
use tiercel_state::{
    AgentTokens, EnrollmentRejection, IssuedToken, TokenLimit, UnixMillis, rfc3339,
};

/// Maximum number of problems that are reported at once, which keeps the alert readable.
const PROBLEMS_MAX: usize = 20;

pub(super) fn update(cluster: &Cluster) {
    let now = cluster.now();
    let problems = cluster.read(|state| problems(state.agent_tokens(), now));

    let components = cluster.components();
    components.retain(|id| {
        id.component() != Some(ComponentKind::JoinTokens) || problems.contains_key(id)
    });
    for (id, reason) in problems {
        components.set(id, State::Degraded, &reason);
    }
}

fn problems(tokens: &AgentTokens, now: UnixMillis) -> BTreeMap<CheckId, String> {
    let rejections = tokens.iter().filter_map(|(id, issued)| {
        let reason = describe_rejections(issued, now)?;
        Some((Check::RejectedHosts.of(id), reason))
    });
    let limits = tokens.iter().filter_map(|(id, issued)| {
        let limit = tokens.limit_to_report(issued, now)?;
        Some((Check::TokenLimit.of(id), describe_limit(id, limit, now)))
    });
    rejections.chain(limits).take(PROBLEMS_MAX).collect()
}

fn describe_rejections(issued: &IssuedToken, now: UnixMillis) -> Option<String> {
    let mut hosts = issued.rejected_hosts(now);
    let (name, reason) = hosts.next()?;

    let cause = match reason {
        EnrollmentRejection::InvalidToken => &format!(
            "its join token is {}; give it one from `tiercelctl agents token create`",
            issued.status(now)
        ),
        EnrollmentRejection::WrongCluster => "its `node.cluster` doesn't match its join token",
        EnrollmentRejection::InvalidName => "it needs a valid hostname or `node.name`",
        EnrollmentRejection::NameInUse => {
            "a connected agent has the same name; rename or shut down one of the two hosts"
        }
        EnrollmentRejection::NameRevoked => {
            "the name was revoked, so it needs a join token that was created afterward"
        }
    };
    let others = match hosts.next() {
        Some(_) => "; `tiercelctl agents token list` shows more rejected hosts",
        None => "",
    };
    Some(format!("host {name} can't enroll: {cause}{others}"))
}

fn describe_limit(id: &str, limit: TokenLimit, now: UnixMillis) -> String {
    let problem = match limit {
        TokenLimit::ExpiresAt(at) if now < at => format!("expires at {}", rfc3339(at)),
        TokenLimit::ExpiresAt(at) => format!("expired at {}", rfc3339(at)),
        TokenLimit::RemainingUses(0) => "is used up".to_owned(),
        TokenLimit::RemainingUses(uses) => format!("is almost used up ({uses} left)"),
    };
    format!(
        "this join token {problem}; give new hosts one from `tiercelctl agents token create`, and \
         then run `tiercelctl agents token revoke {id}`"
    )
}
