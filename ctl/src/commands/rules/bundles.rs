//! The rule bundle commands: `rules keygen`, `push`, `status`, `diff`, `promote` and `rollback`.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use clap::Args;
use tiercel_proto::bundle::SigningKey;
use tiercel_proto::v1::Bundle;
use tiercel_rest::{
    Empty, NewRuleBundle, Rollback, RolloutState, RuleBundle, RuleBundleAdded, RuleBundleDiff,
    RuleBundles,
};

use super::sources;
use super::sources::RegistryArguments;
use crate::client::{Client, RequestError};
use crate::import;
use crate::output::{Output, lines, message, warn};
use crate::table::Table;

const BUNDLES: &str = "/api/v1/rule-bundles";

/// The polling interval for `--wait`.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The extra time that `--wait` allows on top of the canary period, which runs twice: first on the
/// canary nodes, then on the other nodes.
const WAIT_MARGIN: Duration = Duration::from_secs(300);

#[derive(Debug, Args)]
pub(crate) struct PushArguments {
    /// Rule sources, in load order: directories, rule files, ConfigMap manifests (`-` for standard
    /// input), or artifacts such as `falco-rules:5` and `oci://HOST/NAME:TAG`.
    #[arg(required_unless_present = "builtin", value_name = "SOURCE")]
    sources: Vec<String>,

    /// Load the agent's built-in rules before the sources.
    #[arg(long)]
    builtin: bool,

    /// Private key from `rules keygen`.
    #[arg(
        long,
        env = "TIERCEL_SIGNING_KEY",
        required_unless_present = "dry_run",
        value_name = "FILE"
    )]
    signing_key: Option<PathBuf>,

    /// Label selector for the pool of nodes that get the bundle, such as `pool=gpu,zone=~eu-.*`
    /// [default: all nodes that aren't in another pool].
    #[arg(long, value_delimiter = ',', value_name = "MATCHERS")]
    selector: Vec<String>,

    /// Label selector for the canary nodes, which must pass the canary period before other nodes
    /// get the bundle.
    #[arg(long, value_delimiter = ',', value_name = "MATCHERS")]
    canary: Vec<String>,

    /// How long each agent monitors the new bundle against limits such as --max-alerts and
    /// --max-cpu; `0s` disables the canary period.
    #[arg(long, default_value = "5m", value_parser = humantime::parse_duration, value_name = "DURATION")]
    canary_period: Duration,

    /// Maximum increase in alerts per minute for any one rule on a node during the canary period.
    #[arg(long, default_value_t = 100, value_name = "NUMBER")]
    max_alerts: u32,

    /// Maximum increase in an agent's CPU usage during the canary period, as a percentage of one
    /// core averaged over a minute.
    #[arg(long, default_value_t = 25, value_name = "PERCENT")]
    max_cpu: u32,

    /// Comment, such as a commit ID.
    #[arg(long, value_name = "TEXT")]
    comment: Option<String>,

    /// Push the bundle even if it removes rules that are currently in use.
    #[arg(long)]
    remove_rules: bool,

    /// Validate the rules and show the changes without pushing.
    #[arg(long)]
    dry_run: bool,

    /// Wait for the rollout to finish, and fail if the bundle is rolled back.
    #[arg(long, conflicts_with = "dry_run")]
    wait: bool,

    #[command(flatten)]
    registry: RegistryArguments,
}

/// Creates a signing key unless the file exists, and prints its public key.
pub(super) fn keygen(file: &Path, output: &mut Output) -> anyhow::Result<()> {
    if !file.exists() {
        tiercel_disk::create_new(file, tiercel_disk::PRIVATE_FILE_MODE)
            .and_then(|mut key_file| key_file.write_all(SigningKey::generate_pem().as_bytes()))
            .with_context(|| format!("failed to write {}", file.display()))?;
        message(&format!(
            "created {}; add its public key to `rules.public_keys` on each agent",
            file.display()
        ));
    }

    let public_key = read_key(file)?.public_key().to_string();
    output.document(&public_key, |key| lines(key))
}

/// Signs the rules and submits them to the cluster, which validates them.
pub(super) async fn push(
    client: &Client,
    arguments: &PushArguments,
    output: &mut Output,
) -> anyhow::Result<()> {
    let key = match &arguments.signing_key {
        Some(file) => read_key(file)?,
        // Only a dry run can omit the key. A temporary key is enough for validation.
        None => SigningKey::from_pem(&SigningKey::generate_pem())?,
    };
    let files = sources::read(&arguments.sources, &arguments.registry).await?;
    let latest_version = fetch_bundles(client)
        .await?
        .first()
        .map_or(0, |latest| latest.version);

    let signed = key.sign(Bundle {
        files,
        version: latest_version + 1,
        selector: arguments.selector.clone(),
        canary: arguments.canary.clone(),
        builtin: arguments.builtin,
        canary_period_seconds: arguments.canary_period.as_secs(),
        max_alerts: arguments.max_alerts,
        max_cpu_percent: arguments.max_cpu,
        ..Bundle::default()
    })?;
    let request = NewRuleBundle {
        content: BASE64_STANDARD.encode(signed.content),
        signature: BASE64_STANDARD.encode(signed.signature),
        comment: arguments.comment.clone().unwrap_or_default(),
        dry_run: arguments.dry_run,
        remove_rules: arguments.remove_rules,
    };

    let added: RuleBundleAdded = client.post(BUNDLES, &request).await?;
    warn(&added.warnings);
    output.document(&added, |added| lines(&describe(added, arguments.dry_run)))?;

    if arguments.wait {
        let canary_periods = arguments.canary_period.saturating_mul(2);
        wait(
            client,
            added.version,
            canary_periods.saturating_add(WAIT_MARGIN),
        )
        .await?;
    }
    Ok(())
}

/// Lists the bundles and warns about any agents where a bundle failed, unless that bundle has been
/// rolled back.
pub(super) async fn status(client: &Client, output: &mut Output) -> anyhow::Result<()> {
    let bundles = fetch_bundles(client).await?;
    output.list(&bundles, table, "no rule bundles")?;

    for bundle in &bundles {
        if bundle.state == RolloutState::RolledBack {
            continue;
        }
        let version = bundle.version;
        for (agent, reason) in &bundle.failures {
            warn(&[format!("version {version} failed on {agent}: {reason}")]);
        }
    }
    Ok(())
}

pub(super) async fn diff(client: &Client, version: u64, output: &mut Output) -> anyhow::Result<()> {
    let response: RuleBundleDiff = client
        .get(&format!("{BUNDLES}/{version}/diff"), &[])
        .await?;
    output.document(&response, |response| lines(&response.diff))
}

/// Promotes a bundle to all nodes in its pool.
pub(super) async fn promote(
    client: &Client,
    version: u64,
    output: &mut Output,
) -> anyhow::Result<()> {
    let response: Empty = client
        .post(&format!("{BUNDLES}/{version}/promote"), &Empty {})
        .await?;
    output.document(&response, |_| vec![format!("promoted version {version}")])
}

/// Rolls back a bundle, or every bundle in its pool.
pub(super) async fn rollback(
    client: &Client,
    version: u64,
    pool: bool,
    output: &mut Output,
) -> anyhow::Result<()> {
    let response: Empty = client
        .post(&format!("{BUNDLES}/{version}/rollback"), &Rollback { pool })
        .await?;
    let others = if pool {
        " and all other bundles in its pool"
    } else {
        ""
    };
    output.document(&response, |_| {
        vec![format!("rolled back version {version}{others}")]
    })
}

fn read_key(file: &Path) -> anyhow::Result<SigningKey> {
    SigningKey::from_pem(&import::read(file)?)
        .with_context(|| format!("invalid signing key {}", file.display()))
}

async fn fetch_bundles(client: &Client) -> Result<Vec<RuleBundle>, RequestError> {
    client
        .get(BUNDLES, &[])
        .await
        .map(|RuleBundles { bundles }| bundles)
}

fn describe(added: &RuleBundleAdded, dry_run: bool) -> String {
    let RuleBundleAdded {
        version,
        rules,
        examples,
        diff,
        ..
    } = added;
    let stats = format!("rules enabled: {rules}, examples passed: {examples}");
    if added.unchanged {
        format!("no changes since version {version}")
    } else if dry_run {
        format!("{diff}the bundle is valid ({stats})")
    } else {
        format!("pushed version {version} ({stats})")
    }
}

/// Reports rollout progress until the rollout finishes. Failed requests are retried, because a
/// rollout continues through a leader election.
async fn wait(client: &Client, version: u64, timeout: Duration) -> anyhow::Result<()> {
    message(&format!(
        "waiting up to {} for version {version} to roll out (agents must have the public key in \
         `rules.public_keys`)",
        humantime::format_duration(timeout)
    ));

    let started_at = Instant::now();
    let mut last_progress = String::new();
    while started_at.elapsed() < timeout {
        tokio::time::sleep(POLL_INTERVAL).await;
        let bundles = fetch_bundles(client)
            .await
            .inspect_err(|error| warn(&[error.to_string()]))
            .unwrap_or_default();
        let Some(bundle) = bundles.into_iter().find(|bundle| bundle.version == version) else {
            continue;
        };

        let RuleBundle {
            state,
            message: details,
            agents,
            ..
        } = &bundle;
        ensure!(
            *state != RolloutState::RolledBack,
            "version {version} was rolled back: {details}"
        );
        ensure!(
            *state != RolloutState::Superseded,
            "version {version} was superseded by a later one"
        );

        let progress = format!("state: {state}, agents updated: {agents}\n  {details}");
        if progress != last_progress {
            message(progress.trim_end());
            last_progress = progress;
        }

        // The rollout is finished once the bundle is active and at least one agent has reported
        // success or failure.
        if *state == RolloutState::Active && (*agents > 0 || !bundle.failures.is_empty()) {
            ensure!(
                bundle.failures.is_empty(),
                "version {version} {details}; run `tiercelctl rules status` for details"
            );
            return Ok(());
        }
    }

    let timeout = humantime::format_duration(timeout);
    bail!(
        "the rollout did not finish within {timeout}; check the agents' labels and \
         `rules.public_keys`"
    )
}

fn table(bundles: &[RuleBundle]) -> Table {
    let mut table = Table::new(&[
        "VERSION",
        "POOL",
        "STATE",
        "AGENTS",
        "PUSHED AT",
        "AUTHOR",
        "MESSAGE",
    ])
    .with_wide_columns(&["CANARY", "COMMENT"]);

    for bundle in bundles {
        let pool = if bundle.selector.is_empty() {
            "default"
        } else {
            &bundle.selector
        };
        table.row(&[
            &bundle.version.to_string(),
            pool,
            bundle.state.as_str(),
            &bundle.agents.to_string(),
            &bundle.at,
            &bundle.author,
            &bundle.message,
            &bundle.canary,
            &bundle.comment,
        ]);
    }
    table
}
