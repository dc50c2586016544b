//! `/api/v1/rule-bundles`: the rules that the cluster distributes to its agents.

mod content;
mod removals;

use std::sync::Arc;

use axum::extract::State;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use tiercel_alert::Text;
use tiercel_detection::Matcher;
use tiercel_proto::v1;
use tiercel_rest as rest;
use tiercel_state::{
    Bundle, BundleChange, BundleReport, BundleResult, Matchers, Rollout, RuleBundles, Stage,
    UnixMillis, UserAction, UserActionError, rfc3339,
};
use tokio::task::spawn_blocking;

use self::removals::Removals;
use crate::auth::Principal;
use crate::resources::search::STOPPING;
use crate::server::consistency::Consistency;
use crate::server::extract::{Json, Path, UrlQuery};
use crate::{Api, ApiError};

/// Limit for the agents that are named for a bundle.
const AGENTS_MAX: usize = 10;

/// Limit for a comment, and for all matchers of a selector. Every member keeps them in memory.
const TEXT_BYTES_MAX: usize = 1 << 10;

const STATUS_HINT: &str = "`tiercelctl rules status` shows the bundles";

/// Lists the bundles.
pub(crate) async fn list(
    State(api): State<Arc<Api>>,
    UrlQuery(query): UrlQuery<Consistency>,
) -> Result<Json<rest::RuleBundles>, ApiError> {
    query.wait(&api).await?;
    let now = api.view.now();
    let mut found = rest::RuleBundles::default();
    api.view.read(&mut |state| {
        let bundles = state.rule_bundles();
        let reports: Vec<_> = bundles.reports(state.agents()).collect();
        found.bundles.extend(
            bundles
                .iter()
                .map(|rollout| describe(rollout, bundles, &reports, now)),
        );
    });
    Ok(Json(found))
}

/// Shows what a bundle has changed for its pool.
pub(crate) async fn diff(
    State(api): State<Arc<Api>>,
    Path(version): Path<u64>,
) -> Result<Json<rest::RuleBundleDiff>, ApiError> {
    let compare = move || {
        let bundle = stored_content(&api, |bundles| bundles.get(version)).ok_or_else(not_found)?;
        let before = stored_content(&api, |bundles| bundles.get(bundles.get(version)?.previous?));
        let previous = before.as_ref().map(|before| before.version);
        Ok(rest::RuleBundleDiff {
            version,
            previous,
            diff: content::diff(&before.unwrap_or_default(), &bundle),
        })
    };
    spawn_blocking(compare)
        .await
        .map_err(|_| STOPPING)?
        .map(Json)
}

/// Validates a bundle and starts its rollout. Only the agents can decide whether to trust its
/// signature, because only they know the trusted keys.
pub(crate) async fn push(
    sender: Principal,
    State(api): State<Arc<Api>>,
    Json(body): Json<rest::NewRuleBundle>,
) -> Result<Json<rest::RuleBundleAdded>, ApiError> {
    api.operations.catch_up().await?;

    let dry_run = body.dry_run;
    let reader = api.clone();
    let (bundle, added) = spawn_blocking(move || validate(&reader, &body))
        .await
        .map_err(|_| STOPPING)??;

    if !dry_run && !added.unchanged {
        let outdated = "another bundle was pushed meanwhile; push again";
        apply(&api, &sender, BundleChange::Push(bundle), outdated).await?;
    }
    Ok(Json(added))
}

/// Promotes a bundle to its pool without the results of its canary nodes.
pub(crate) async fn promote(
    sender: Principal,
    State(api): State<Arc<Api>>,
    Path(version): Path<u64>,
) -> Result<Json<rest::Empty>, ApiError> {
    let change = BundleChange::Promote { version };
    let outdated = "the bundle is already promoted or rolled back";
    apply(&api, &sender, change, outdated).await.map(Json)
}

/// Rolls back a bundle.
pub(crate) async fn rollback(
    sender: Principal,
    State(api): State<Arc<Api>>,
    Path(version): Path<u64>,
    Json(body): Json<rest::Rollback>,
) -> Result<Json<rest::Empty>, ApiError> {
    let change = BundleChange::RollBack {
        version,
        pool: body.pool,
    };
    apply(&api, &sender, change, "the bundle is already rolled back")
        .await
        .map(Json)
}

/// Commits a change. `outdated` is the error message for a change that no longer fits the state of
/// the rollout.
async fn apply(
    api: &Api,
    sender: &Principal,
    change: BundleChange,
    outdated: &str,
) -> Result<rest::Empty, ApiError> {
    let rejected = |message: &str, hint: &str| ApiError::Rejected {
        message: message.into(),
        hint: hint.into(),
    };

    let author = sender.confirmed_author(api)?;
    let action = UserAction::ChangeBundles(change);
    match api.view.apply_user_action(author, action).await? {
        Ok(()) => Ok(rest::Empty {}),
        Err(UserActionError::Unknown) => Err(not_found()),
        Err(UserActionError::Outdated) => Err(rejected(outdated, STATUS_HINT)),
        Err(UserActionError::TooMany) => Err(rejected(
            "there are too many pools",
            "remove one with `tiercelctl rules rollback VERSION --pool`",
        )),
        Err(error) => Err(error.into()),
    }
}

fn not_found() -> ApiError {
    ApiError::NotFound {
        message: "this version is not stored".to_owned(),
        hint: STATUS_HINT,
    }
}

/// Returns the content of a stored bundle.
fn stored_content(
    api: &Api,
    find: impl Fn(&RuleBundles) -> Option<&Rollout>,
) -> Option<v1::Bundle> {
    let mut signed = None;
    api.view.read(&mut |state| {
        signed = find(state.rule_bundles()).map(|rollout| rollout.bundle.signed())
    });
    signed?.open().ok().map(|(bundle, _)| bundle)
}

/// Checks that a new rule bundle can be rolled out to its pool (the agents that its selector
/// matches). Returns the bundle to store, and a response with the test results and the diff. This
/// function blocks.
fn validate(
    api: &Api,
    new: &rest::NewRuleBundle,
) -> Result<(Bundle, rest::RuleBundleAdded), ApiError> {
    let (bundle, content) = parse(new)?;
    let mut checked = content::check(&content).map_err(|errors| ApiError::InvalidParameter {
        message: format!("the bundle is invalid:\n{}", errors.join("\n")),
        hint: "the rules of the agents have not changed; files that extend the built-in rules \
               need --builtin"
            .to_owned(),
    })?;

    // If only the version differs from the latest bundle of the pool, nothing is rolled out.
    let latest = stored_content(api, |bundles| bundles.of_pool(&bundle.selector).next());
    let same_as_latest = latest.filter(|latest| {
        let renumbered = v1::Bundle {
            version: content.version,
            ..latest.clone()
        };
        renumbered == content
    });

    if same_as_latest.is_none() {
        let removals = Removals::find(api, &bundle, content.builtin, &checked.rule_names);
        let warnings = removals.permit(new.remove_rules)?;
        checked.results.warnings.extend(warnings);
    }

    // The diff is against the pool's current bundle, or against an empty one if there is none.
    let current =
        stored_content(api, |bundles| bundles.current(&bundle.selector)).unwrap_or_default();
    let added = rest::RuleBundleAdded {
        version: same_as_latest.as_ref().unwrap_or(&content).version,
        unchanged: same_as_latest.is_some(),
        diff: content::diff(&current, &content),
        ..checked.results
    };
    Ok((bundle, added))
}

/// Decodes a posted bundle. Returns the signed form that the cluster stores, and its content.
fn parse(new: &rest::NewRuleBundle) -> Result<(Bundle, v1::Bundle), ApiError> {
    let decode = |name, text| {
        BASE64_STANDARD
            .decode(text)
            .map_err(|error| ApiError::parameter(name, error, "Base64"))
    };
    let signed = v1::SignedBundle {
        content: decode("content", &new.content)?.into(),
        signature: decode("signature", &new.signature)?.into(),
    };

    // `open` verifies the signature. The agents decide whether they trust the key.
    let (content, _signer) = signed
        .open()
        .map_err(|error| ApiError::parameter("content", error, "use `tiercelctl rules push`"))?;

    check_length("comment", &new.comment)?;
    let bundle = Bundle {
        version: content.version,
        selector: parse_selector("selector", &content.selector)?,
        canary: parse_selector("canary", &content.canary)?,
        canary_period_ms: content.canary_period_seconds.saturating_mul(1000),
        comment: new.comment.as_str().into(),
        content: signed.content,
        signature: signed.signature,
    };
    Ok((bundle, content))
}

/// Parses a selector. The matchers are sorted, so that their order does not affect which pool the
/// selector names.
fn parse_selector(name: &str, texts: &[String]) -> Result<Matchers, ApiError> {
    check_length(name, &texts.concat())?;
    let matchers: Result<Vec<_>, _> = texts.iter().map(|text| Matcher::parse(text)).collect();
    let mut matchers =
        matchers.map_err(|error| ApiError::parameter(name, error, "a matcher such as pool=gpu"))?;
    matchers.sort_by(|left, right| left.parts().cmp(&right.parts()));
    Ok(Matchers::new(matchers))
}

fn check_length(name: &str, text: &str) -> Result<(), ApiError> {
    if text.len() > TEXT_BYTES_MAX {
        return Err(ApiError::parameter(
            name,
            "too long",
            format!("at most {TEXT_BYTES_MAX} bytes"),
        ));
    }
    Ok(())
}

/// Converts the rollout of a bundle for a response. `reports` has, for each agent, which version is
/// assigned to it and which version it runs.
fn describe(
    rollout: &Rollout,
    bundles: &RuleBundles,
    reports: &[(&Text, &BundleReport)],
    now: UnixMillis,
) -> rest::RuleBundle {
    let Bundle {
        version,
        selector,
        canary,
        comment,
        ..
    } = &rollout.bundle;
    let assigned: Vec<_> = reports
        .iter()
        .copied()
        .filter(|(_, report)| report.assigned == *version)
        .collect();

    let is_current = bundles
        .current(selector)
        .is_some_and(|current| current.bundle.version == *version);

    // A promoted bundle is superseded once its pool (the agents that its selector matches) has
    // another current bundle. The message has the progress, or the reason for a rollback.
    let (state, message) = match &rollout.stage {
        Stage::Canary => (rest::RolloutState::Canary, progress(&assigned)),
        Stage::Promoted(_) if !is_current => (rest::RolloutState::Superseded, String::new()),
        Stage::Promoted(_) if rollout.is_in_canary_period(now) => {
            (rest::RolloutState::Verifying, progress(&assigned))
        }
        Stage::Promoted(_) => (rest::RolloutState::Active, progress(&assigned)),
        Stage::RolledBack(reason) => (rest::RolloutState::RolledBack, reason.to_string()),
    };

    let failures = assigned
        .iter()
        .filter_map(|(agent, report)| match &report.result {
            BundleResult::Failed(reason) => Some((agent.to_string(), reason.to_string())),
            BundleResult::Pending | BundleResult::Passed => None,
        });

    rest::RuleBundle {
        version: *version,
        selector: selector.to_string(),
        canary: canary.to_string(),
        state,
        message,
        at: rfc3339(rollout.at),
        author: rollout.author.to_string(),
        comment: comment.to_string(),
        agents: reports
            .iter()
            .filter(|(_, report)| report.active == *version)
            .count(),
        failures: failures.take(AGENTS_MAX).collect(),
    }
}

/// Describes the progress of a rollout. The text names an agent on which the bundle has failed, or
/// else an agent that has not reported a result yet.
fn progress(assigned: &[(&Text, &BundleReport)]) -> String {
    let open = assigned
        .iter()
        .filter(|(_, report)| report.result != BundleResult::Passed)
        .copied();
    let (pending, failed): (Vec<_>, Vec<_>) =
        open.partition(|(_, report)| report.result == BundleResult::Pending);
    let (verb, agents) = if failed.is_empty() {
        ("waiting for", pending)
    } else {
        ("failed on", failed)
    };

    match &agents[..] {
        [] if assigned.is_empty() => "assigned to no agent".to_owned(),
        [] => String::new(),
        [(agent, _)] => format!("{verb} {agent}"),
        [(agent, _), others @ ..] => format!("{verb} {agent} and {} more", others.len()),
    }
}
