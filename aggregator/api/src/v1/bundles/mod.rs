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

use self::removals::Removals;
use crate::auth::Principal;
use crate::blocking::run_blocking;
use crate::server::consistency::Consistency;
use crate::server::extract::{Json, Path, UrlQuery};
use crate::{Api, ApiError};

/// Maximum number of failed agents listed per bundle.
const LISTED_FAILURES_MAX: usize = 10;

/// Maximum size of a bundle's comment, and of each of its selectors. Every member keeps them in
/// memory.
const TEXT_BYTES_MAX: usize = 1 << 10;

const STATUS_HINT: &str = "run `tiercelctl rules status` to list bundles";

/// Lists the bundles.
pub(crate) async fn list(
    State(api): State<Arc<Api>>,
    UrlQuery(consistency): UrlQuery<Consistency>,
) -> Result<Json<rest::RuleBundles>, ApiError> {
    consistency.wait(&api).await?;
    let now = api.view.now();
    let mut response = rest::RuleBundles::default();
    api.view.read(&mut |state| {
        let bundles = state.rule_bundles();
        let reports: Vec<_> = bundles.reports(state.agents()).collect();
        response.bundles.extend(
            bundles
                .iter()
                .map(|rollout| to_rest_bundle(rollout, bundles, &reports, now)),
        );
    });
    Ok(Json(response))
}

/// Returns the diff between a bundle and its pool's previous bundle.
pub(crate) async fn diff(
    State(api): State<Arc<Api>>,
    Path(version): Path<u64>,
) -> Result<Json<rest::RuleBundleDiff>, ApiError> {
    let compare = move || {
        let bundle = stored_content(&api, |bundles| bundles.get(version)).ok_or_else(not_found)?;
        let before = stored_content(&api, |bundles| {
            bundles.get(bundles.get(version)?.previous_version?)
        });
        let previous = before.as_ref().map(|before| before.version);
        Ok(rest::RuleBundleDiff {
            version,
            previous,
            diff: content::diff(&before.unwrap_or_default(), &bundle),
        })
    };
    run_blocking(compare).await?.map(Json)
}

/// Validates a bundle and starts its rollout. The agents decide whether to trust the signer,
/// because they hold the list of trusted keys.
pub(crate) async fn push(
    principal: Principal,
    State(api): State<Arc<Api>>,
    Json(body): Json<rest::NewRuleBundle>,
) -> Result<Json<rest::RuleBundleAdded>, ApiError> {
    api.operations.catch_up().await?;

    let dry_run = body.dry_run;
    let task_api = api.clone();
    let (bundle, response) = run_blocking(move || validate(&task_api, &body)).await??;

    if !dry_run && !response.unchanged {
        let conflict_message = "another bundle was pushed concurrently; try again";
        apply(
            &api,
            &principal,
            BundleChange::Push(bundle),
            conflict_message,
        )
        .await?;
    }
    Ok(Json(response))
}

/// Promotes a bundle to its pool without waiting for canary results.
pub(crate) async fn promote(
    principal: Principal,
    State(api): State<Arc<Api>>,
    Path(version): Path<u64>,
) -> Result<Json<rest::Empty>, ApiError> {
    let change = BundleChange::Promote { version };
    let conflict_message = "the bundle has already been promoted or rolled back";
    apply(&api, &principal, change, conflict_message)
        .await
        .map(Json)
}

/// Rolls back a bundle.
pub(crate) async fn rollback(
    principal: Principal,
    State(api): State<Arc<Api>>,
    Path(version): Path<u64>,
    Json(body): Json<rest::Rollback>,
) -> Result<Json<rest::Empty>, ApiError> {
    let change = BundleChange::RollBack {
        version,
        entire_pool: body.pool,
    };
    apply(
        &api,
        &principal,
        change,
        "the bundle has already been rolled back",
    )
    .await
    .map(Json)
}

/// Commits a change. Fails with `conflict_message` if the rollout's state no longer allows the
/// change.
async fn apply(
    api: &Api,
    principal: &Principal,
    change: BundleChange,
    conflict_message: &str,
) -> Result<rest::Empty, ApiError> {
    let rejected = |message: &str, hint: &str| ApiError::Rejected {
        message: message.into(),
        hint: hint.into(),
    };

    let author = principal.confirmed_author(api)?;
    let action = UserAction::ChangeBundles(change);
    match api.view.apply_user_action(author, action).await? {
        Ok(()) => Ok(rest::Empty {}),
        Err(UserActionError::NotFound) => Err(not_found()),
        Err(UserActionError::Outdated) => Err(rejected(conflict_message, STATUS_HINT)),
        Err(UserActionError::TooMany) => Err(rejected(
            "too many pools",
            "remove one with `tiercelctl rules rollback VERSION --pool`",
        )),
        Err(error) => Err(error.into()),
    }
}

fn not_found() -> ApiError {
    ApiError::NotFound {
        message: "bundle version not found".to_owned(),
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

/// Checks that a new bundle can be rolled out to its pool. Returns the bundle to store and a
/// response with the rule test results and the diff. This function blocks.
fn validate(
    api: &Api,
    request: &rest::NewRuleBundle,
) -> Result<(Bundle, rest::RuleBundleAdded), ApiError> {
    let (bundle, content) = parse(request)?;
    let mut validated = content::validate(&content).map_err(|errors| {
        ApiError::InvalidParameter {
        message: format!("invalid bundle:\n{}", errors.join("\n")),
        hint: "no agent rules were changed; pass --builtin if your files extend the built-in rules"
            .to_owned(),
    }
    })?;

    // Skip the rollout if the pool's latest bundle is identical apart from its version.
    let latest = stored_content(api, |bundles| bundles.in_pool(&bundle.selector).next());
    let same_as_latest = latest.filter(|latest| {
        let renumbered = v1::Bundle {
            version: content.version,
            ..latest.clone()
        };
        renumbered == content
    });

    if same_as_latest.is_none() {
        let removals = Removals::find(api, &bundle, content.builtin, &validated.rule_names);
        let warnings = removals.check(request.remove_rules)?;
        validated.results.warnings.extend(warnings);
    }

    // The diff is against the pool's current bundle, or against an empty one if there is none.
    let current =
        stored_content(api, |bundles| bundles.current(&bundle.selector)).unwrap_or_default();
    let response = rest::RuleBundleAdded {
        version: same_as_latest.as_ref().unwrap_or(&content).version,
        unchanged: same_as_latest.is_some(),
        diff: content::diff(&current, &content),
        ..validated.results
    };
    Ok((bundle, response))
}

/// Decodes a posted bundle. Returns the signed form that the cluster stores, and its content.
fn parse(request: &rest::NewRuleBundle) -> Result<(Bundle, v1::Bundle), ApiError> {
    let decode = |name, text| {
        BASE64_STANDARD
            .decode(text)
            .map_err(|error| ApiError::invalid_parameter(name, error, "expected Base64"))
    };
    let signed = v1::SignedBundle {
        content: decode("content", &request.content)?.into(),
        signature: decode("signature", &request.signature)?.into(),
    };

    // This only verifies the signature. Agents decide whether to trust the signer.
    let (content, _signer) = signed.open().map_err(|error| {
        ApiError::invalid_parameter("content", error, "use `tiercelctl rules push`")
    })?;

    check_length("comment", &request.comment)?;
    let bundle = Bundle {
        version: content.version,
        selector: parse_selector("selector", &content.selector)?,
        canary: parse_selector("canary", &content.canary)?,
        canary_period_ms: content.canary_period_seconds.saturating_mul(1000),
        comment: request.comment.as_str().into(),
        content: signed.content,
        signature: signed.signature,
    };
    Ok((bundle, content))
}

/// Parses a selector. Sorts its matchers so that their order doesn't affect which pool the selector
/// identifies.
fn parse_selector(name: &str, inputs: &[String]) -> Result<Matchers, ApiError> {
    check_length(name, &inputs.concat())?;
    let matchers: Result<Vec<_>, _> = inputs.iter().map(|text| Matcher::parse(text)).collect();
    let mut matchers = matchers.map_err(|error| {
        ApiError::invalid_parameter(name, error, "expected a matcher such as pool=gpu")
    })?;
    matchers.sort_by(|left, right| left.parts().cmp(&right.parts()));
    Ok(Matchers::new(matchers))
}

fn check_length(name: &str, text: &str) -> Result<(), ApiError> {
    if text.len() > TEXT_BYTES_MAX {
        return Err(ApiError::invalid_parameter(
            name,
            "too long",
            format!("use at most {TEXT_BYTES_MAX} bytes"),
        ));
    }
    Ok(())
}

fn to_rest_bundle(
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
        at: rfc3339(rollout.pushed_at),
        author: rollout.author.to_string(),
        comment: comment.to_string(),
        agents: reports
            .iter()
            .filter(|(_, report)| report.active == *version)
            .count(),
        failures: failures.take(LISTED_FAILURES_MAX).collect(),
    }
}

/// Summarizes a rollout's progress by naming a failed agent or, if none failed, a pending agent.
fn progress(assigned: &[(&Text, &BundleReport)]) -> String {
    let not_passed = assigned
        .iter()
        .filter(|(_, report)| report.result != BundleResult::Passed)
        .copied();
    let (pending, failed): (Vec<_>, Vec<_>) =
        not_passed.partition(|(_, report)| report.result == BundleResult::Pending);
    let (verb, agents) = if failed.is_empty() {
        ("waiting for", pending)
    } else {
        ("failed on", failed)
    };

    match &agents[..] {
        [] if assigned.is_empty() => "not assigned to any agent".to_owned(),
        [] => String::new(),
        [(agent, _)] => format!("{verb} {agent}"),
        [(agent, _), others @ ..] => format!("{verb} {agent} and {} more", others.len()),
    }
}
