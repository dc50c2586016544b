//! The offline `restore` and `recover` commands, which create a new single-member cluster.

use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, bail};
use tiercel_aggregator::app::{
    FIRST_MEMBER_ID, carry_over_history, find_owner, load_credentials, open_history,
    prepare_data_dir, runtime,
};
use tiercel_aggregator::backups::history_dir;
use tiercel_aggregator_config::{Config, SecretFiles, read_retention};
use tiercel_config::pluralize;
use tiercel_history::{CopySummary, History, Retention};
use tiercel_raft::{
    Backup, Losses, Member, MemberId, RestoreMode, RestoreOptions, RestoreSummary, wall_clock,
};
use tiercel_state::{Author, AuthorKind};

use super::address::with_port;

/// The backup to restore.
pub(super) struct Source {
    pub(super) path: PathBuf,
    pub(super) backup: Backup,
    /// The directory that holds the backup's alerts, if there is one.
    pub(super) history: Option<PathBuf>,
}

impl Source {
    /// Reads a backup, and decrypts it in memory if necessary.
    pub(super) fn read(path: &Path, identity_file: Option<&Path>) -> anyhow::Result<Self> {
        let name = path.display();
        let mut bytes = Vec::new();
        tiercel_disk::open(path)
            .and_then(|mut file| file.read_to_end(&mut bytes))
            .with_context(|| format!("failed to read backup {name}"))?;

        let backup = match (Backup::is_encrypted(&bytes), identity_file) {
            (true, Some(file)) => {
                let identity =
                    tiercel_disk::read(file).context("failed to read the --identity file")?;
                Backup::decrypt(&bytes, &identity)
                    .with_context(|| format!("failed to decrypt {name}"))?
            }
            (true, None) => bail!("{name} is encrypted; set --identity to its age secret key file"),
            (false, Some(_)) => bail!("{name} is not an encrypted backup; omit --identity"),
            (false, None) => Backup {
                state: bytes,
                ..Backup::default()
            },
        };

        Ok(Self {
            path: path.to_owned(),
            backup,
            history: Some(history_dir(path)).filter(|directory| directory.is_dir()),
        })
    }

    /// Warns if this host was set up for another cluster, for example by `init`.
    pub(super) fn warn_about_different_ca(&self, ca_file: &Path) {
        let Some(saved) = self.backup.ca_files.get("ca.pem") else {
            return;
        };
        match tiercel_disk::read(ca_file) {
            Ok(installed) if *saved == installed => {}
            Ok(_) => println!(
                "warning: {} differs from the backup's CA, so agents may be unable to connect; to \
                 restore the CA too, run this command on a host that has not been set up",
                ca_file.display()
            ),
            Err(error) => println!(
                "warning: failed to compare {} with the backup's CA: {error}",
                ca_file.display()
            ),
        }
    }

    /// Lists the backup's secrets that this host still lacks.
    pub(super) fn warn_about_missing_secrets(&self) {
        for path in self.backup.secrets.keys().filter(|path| !path.exists()) {
            println!(
                "warning: {path:?} was not restored; extract it from the backup with `age \
                 --decrypt` and `tar`, and install it yourself"
            );
        }
    }
}

/// Restores the state, uploaded secrets and history into the configured data directory as a new
/// cluster, and prints what was restored.
pub(super) fn restore(
    config: &Config,
    source: &Source,
    host: Option<&str>,
    mode: RestoreMode,
) -> anyhow::Result<RestoreSummary> {
    prepare_data_dir(config)?;

    // Set the cluster's clock back if it's ahead of this machine's. The backup isn't modified, so
    // nothing is lost if this machine's clock turns out to be wrong.
    let options = RestoreOptions {
        set_clock_back: true,
        ..restore_options(config, config.member_id.unwrap_or(FIRST_MEMBER_ID), host)?
    };
    let summary = tiercel_raft::restore(&options, mode, &source.path, &source.backup.state)
        .context("failed to restore")?;

    let uploads = SecretFiles::new(&config.data_dir);
    for (path, secret) in &source.backup.secrets {
        uploads
            .restore(&summary.secrets, path, secret)
            .context("restored the state, but not the secrets; empty data_dir before retrying")?;
    }

    let retention = restored_retention(&summary)?;
    let history = source
        .history
        .as_deref()
        .map(|directory| {
            History::restore(directory, summary.end_cursor, &config.data_dir, retention)
        })
        .transpose();
    let history = history
        .context("restored the state, but not the history; empty data_dir before retrying")?;

    History::set_clock_back(&config.data_dir, summary.end_cursor.received_at)?;
    carry_over_history(config, summary.end_cursor.received_at)?;

    print_restored(config, source, &summary, history)?;
    Ok(summary)
}

/// Prints a summary of the backup's pending notifications and alert history.
fn print_restored(
    config: &Config,
    source: &Source,
    summary: &RestoreSummary,
    history: Option<CopySummary>,
) -> anyhow::Result<()> {
    println!(
        "notifications pending in the backup: {}",
        summary.pending_notifications
    );
    if summary.pending_notifications > 0 {
        println!(
            "pending notifications were dead-lettered; once the cluster is running, resend them \
             with `tiercelctl dead-letters resend --reason restored` or discard them with \
             `tiercelctl dead-letters discard --reason restored`"
        );
    }
    if summary.silences > 0 {
        println!(
            "warning: restored {}, even if ended after the backup; review `tiercelctl silence list`",
            pluralize(summary.silences, "silence")
        );
    }

    match history {
        Some(CopySummary {
            alerts,
            missing: None,
        }) => println!("alerts in the history: {alerts}"),
        Some(CopySummary {
            alerts,
            missing: Some(missing),
        }) => {
            println!("alerts in the history: {alerts}; warning: the backup is missing {missing}");
        }
        None => {
            let directory = history_dir(&source.path);
            println!(
                "no alerts were restored: directory {} does not exist",
                directory.display()
            )
        }
    }

    let retention = restored_retention(summary)?;
    let expired = History::count_expired(&config.data_dir, retention, wall_clock())?;
    if expired > 0 {
        println!(
            "warning: {expired} of these alerts are older than `history.retention_time` and will \
             be deleted in 24 hours unless their incident is unresolved or confirmed; to keep \
             them, increase that setting before then"
        );
    }
    Ok(())
}

/// Returns the retention limits in the restored shared configuration.
fn restored_retention(summary: &RestoreSummary) -> anyhow::Result<Retention> {
    let text = summary
        .config
        .as_ref()
        .and_then(|version| version.text.as_deref());
    read_retention(text.unwrap_or("{}")).context("failed to read the backup's `history` settings")
}

/// Creates a new cluster from this member's data.
pub(super) fn recover(
    config: &Config,
    losses: &Losses,
    set_clock_back: bool,
    host: Option<&str>,
) -> anyhow::Result<RestoreSummary> {
    let member_id = if losses.log {
        config.member_id.unwrap_or(FIRST_MEMBER_ID)
    } else {
        let owner = find_owner(config)?;
        owner.and_then(|owner| owner.member_id).context(
            "this aggregator has never been a cluster member: check data_dir, or use \
                 `restore` with a backup",
        )?
    };
    let options = RestoreOptions {
        set_clock_back,
        ..restore_options(config, member_id, host)?
    };
    let credentials = load_credentials(&config.tls)?;
    let history = Arc::new(open_history(config)?);

    let recovery = tiercel_raft::recover(&options, losses, &credentials, history.clone());
    let result = runtime("recover", 1)?.block_on(recovery);
    history.close();
    let summary = result.context("failed to recover")?;
    drop(history);

    if set_clock_back {
        History::set_clock_back(&config.data_dir, summary.end_cursor.received_at)?;
    }
    carry_over_history(config, summary.end_cursor.received_at)?;
    Ok(summary)
}

/// Describes the new cluster and the next steps.
pub(super) fn describe(summary: &RestoreSummary) -> String {
    let last = summary.last_log_index.unwrap_or_default();
    format!(
        "created cluster {} from the state at log index {last}, with this member at {}; start it \
         with `run`, then add others with `tiercelctl cluster add`, each with an empty data \
         directory",
        summary.cluster_id, summary.member.ingest
    )
}

/// Builds the options for a cluster with just this member. `host` overrides the configured
/// addresses. If those are wildcards, as after `init`, the member keeps its previous addresses.
fn restore_options(
    config: &Config,
    member_id: MemberId,
    host: Option<&str>,
) -> anyhow::Result<RestoreOptions> {
    let identity = load_credentials(&config.tls)?.identity();
    let listen = Member::at(&config.listen.raft, &config.listen.ingest);
    // Look up the addresses by the configured `member.id` first. The Helm chart lists them by pod
    // number, which differs from `member_id` if the member joined under another ID.
    let mut member = config
        .cluster
        .members
        .get(&config.member_id.unwrap_or(member_id))
        .cloned()
        .unwrap_or(listen);

    if let Some(host) = host {
        for address in [&mut member.raft, &mut member.ingest] {
            let (_, port) = address.rsplit_once(':').unwrap_or_default();
            *address = with_port(host, port.parse()?);
        }
    }

    let member = Member {
        name: identity.name().to_owned(),
        ..member
    };
    Ok(RestoreOptions {
        data_dir: config.data_dir.clone(),
        member_id,
        member,
        author: Author::new(AuthorKind::Member, identity.name()),
        set_clock_back: false,
    })
}
