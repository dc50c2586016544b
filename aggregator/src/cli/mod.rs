//! The command-line interface.

mod address;
mod privileges;
mod recovery;
mod setup;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, CommandFactory as _, Parser, Subcommand};
use tiercel_aggregator::app;
use tiercel_aggregator_config::{Config, DEFAULT_PATH, sync};
use tiercel_cli::Generate;
use tiercel_cli::logging::{self, LogFormat};
use tiercel_proto::error::Chain;
use tiercel_raft::{Failure, Losses, MemberId, RestoreMode};
use tiercel_rest::ON_HOLD_HINT;

const EXAMPLES: &str = "\
Examples:
  tiercel-aggregator init --address tiercel.example.org  set up the first member of a cluster
  tiercel-aggregator check --config aggregator.yaml      validate a configuration
  tiercel-aggregator run --config /etc/tiercel/aggregator.yaml
  TIERCEL_AGGREGATOR__LISTEN__API=0.0.0.0:2802 tiercel-aggregator run

Signals: SIGTERM transfers leadership and stops the member; SIGHUP reloads certificates and the configuration.
Exit codes: 0 success, 1 error, 2 invalid command line, 3 this aggregator is no longer a member of the cluster.";

/// Exit code for a removed member. systemd doesn't restart the service in this case, since a
/// restart can't help.
const EXIT_REMOVED: u8 = 3;

/// Exit code for an invalid command line, as in clap.
const EXIT_USAGE: u8 = 2;

/// The Tiercel aggregator: collects alerts from agents and Falco, replicates them across a cluster,
/// and notifies receivers
#[derive(Debug, Parser)]
#[command(name = "tiercel-aggregator", version, after_help = EXAMPLES, arg_required_else_help = true)]
struct Cli {
    #[command(subcommand)]
    command: Command,
    /// Format for logs written to stderr
    #[arg(long, global = true, value_enum, default_value = "text")]
    log_format: LogFormat,
    /// Log level (error, warn, info, debug or trace) or a RUST_LOG filter
    #[arg(
        long,
        global = true,
        env = "RUST_LOG",
        default_value = "info,openraft=error,openraft::replication=off"
    )]
    log_level: String,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Set up this host as the first member of a new cluster: create certificates and a
    /// configuration file, and start the service
    Init(setup::InitArguments),
    /// Run the aggregator until SIGTERM
    Run(ConfigArguments),
    /// Join a cluster using a token from `tiercelctl cluster add`, read from standard input
    Join(JoinArguments),
    /// Create a new single-member cluster from a backup. The data directory must be empty. A new
    /// host is set up as with `init`, which requires an encrypted backup. Without --resume, the
    /// cluster is on hold: it sends nothing and refuses agents, so you can rehearse safely
    Restore(RestoreArguments),
    /// Create a new single-member cluster from this aggregator's data after a permanent loss of
    /// quorum
    Recover(RecoverArguments),
    /// Validate the configuration, certificates and receivers. If you run this as root with the
    /// default configuration file, the check runs as the service user
    Check(ConfigArguments),
    #[command(flatten)]
    Generate(Generate),
}

#[derive(Debug, Args)]
struct ConfigArguments {
    /// Configuration file
    #[arg(long, short, value_name = "FILE", default_value = DEFAULT_PATH)]
    config: PathBuf,
}

impl ConfigArguments {
    /// Call this before loading the configuration, which reads files in `data_dir`.
    fn become_data_dir_owner(&self) -> anyhow::Result<()> {
        privileges::become_owner(&Config::load_data_dir(&self.config)?)
    }

    fn load_as_data_dir_owner(&self) -> anyhow::Result<Config> {
        self.become_data_dir_owner()?;
        let config = Config::load(&self.config)?;

        if self.config == Path::new(DEFAULT_PATH) {
            setup::ensure_not_root(&config.data_dir)?;
        }
        Ok(config)
    }
}

#[derive(Debug, Args)]
struct JoinArguments {
    /// API address of any existing member. If set, this host is set up as with `init` and joins
    /// as a voter. Otherwise, it joins as a learner, which requires an existing certificate and
    /// configuration file
    #[arg(long, value_name = "HOST:PORT", conflicts_with = "config")]
    server: Option<String>,
    #[command(flatten)]
    config: ConfigArguments,
    /// File containing the join token. The token can't be passed as an argument, because other
    /// users could read it
    #[arg(long, value_name = "FILE", default_value = "/dev/stdin")]
    token_file: PathBuf,
}

#[derive(Debug, Args)]
struct RestoreArguments {
    #[command(flatten)]
    config: ConfigArguments,
    /// New DNS name or IP address for this member [default: its previous address]
    #[arg(long, value_name = "HOST", value_parser = setup::check_address)]
    address: Option<String>,
    /// File containing the age secret key for an encrypted backup
    #[arg(long, value_name = "FILE")]
    identity: Option<PathBuf>,
    /// Take the original cluster's place: accept its agents, notify its receivers and write its
    /// scheduled backups. The original members must be stopped
    #[arg(long)]
    resume: bool,
    /// File written by `tiercelctl cluster backup` or a scheduled backup
    backup: PathBuf,
}

#[derive(Debug, Args)]
struct RecoverArguments {
    #[command(flatten)]
    config: ConfigArguments,
    /// New DNS name or IP address for this member [default: its previous address]
    #[arg(long, value_name = "HOST", value_parser = setup::check_address)]
    address: Option<String>,
    /// Confirm that data stored only on the lost members is gone, and that those members will never
    /// be restarted with their old data
    #[arg(long, required = true)]
    force_new_cluster: bool,
    /// Comma-separated IDs of all other voters, which must not be running
    #[arg(long, value_name = "IDS", value_delimiter = ',')]
    lost_members: Vec<MemberId>,
    /// Recover from the latest snapshot alone, if the Raft log is missing or corrupt. Alerts,
    /// silences and other changes since that snapshot are lost
    #[arg(long)]
    lost_log: bool,
    /// Reset cluster time to this machine's clock after bad clocks have pushed it ahead. Alert and
    /// incident timestamps that are in the future are set to the current time
    #[arg(long)]
    set_clock_back: bool,
}

/// Runs the command given by the arguments.
pub(crate) fn main() -> ExitCode {
    // Everything that a member writes is private, unless it is given another mode explicitly.
    tiercel_disk::restrict_umask(0o077);
    tiercel_panic::abort_by_default();

    let cli = Cli::parse();
    if let Err(error) = logging::start(cli.log_format, &cli.log_level) {
        eprintln!("error: {error:#}");
        return ExitCode::from(EXIT_USAGE);
    }

    let result = match cli.command {
        Command::Init(arguments) => setup::init(&arguments),
        Command::Run(arguments) => run(&arguments),
        Command::Join(arguments) => join(&arguments),
        Command::Restore(arguments) => restore(&arguments),
        Command::Recover(arguments) => recover(&arguments),
        Command::Check(arguments) => check(&arguments),
        Command::Generate(generate) => generate.run(Cli::command()).map_err(Into::into),
    };

    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {}", Chain(&*error));

            match error.downcast_ref::<Failure>() {
                Some(Failure::Removed(_)) => ExitCode::from(EXIT_REMOVED),
                Some(Failure::Broken(_)) | None => ExitCode::FAILURE,
            }
        }
    }
}

fn run(arguments: &ConfigArguments) -> anyhow::Result<()> {
    arguments.become_data_dir_owner()?;
    app::run(
        Config::load_for_startup(&arguments.config)?,
        &arguments.config,
    )
}

fn join(arguments: &JoinArguments) -> anyhow::Result<()> {
    if let Some(server) = &arguments.server {
        return setup::join(server, &arguments.token_file);
    }

    // Read the token first, because only root may be able to.
    let token = app::read_join_token(&arguments.token_file)?;
    let member_id = app::join_now(&arguments.config.load_as_data_dir_owner()?, &token)?;
    println!(
        "joined the cluster as member {member_id}; start the aggregator with `tiercel-aggregator run --config {}`",
        arguments.config.config.display()
    );
    Ok(())
}

fn restore(arguments: &RestoreArguments) -> anyhow::Result<()> {
    // Read the files first, because only root may be able to.
    let source = recovery::Source::read(&arguments.backup, arguments.identity.as_deref())?;
    let address = arguments.address.as_deref();
    let mode = if arguments.resume {
        RestoreMode::Resume
    } else {
        RestoreMode::Hold
    };

    let config_file = &arguments.config.config;
    if config_file == Path::new(DEFAULT_PATH) && !config_file.exists() {
        setup::restore(source, address, mode)?;
    } else {
        let config = arguments.config.load_as_data_dir_owner()?;
        let summary = recovery::restore(&config, &source, address, mode)?;
        source.warn_about_different_ca(&config.tls.ca);
        source.warn_about_missing_secrets();
        println!("{}", recovery::describe(&summary));
    }

    println!(
        "\nwarning: hosts that joined after the backup are unknown until they connect, so nothing \
         reports those that are down; compare `tiercelctl agents list` with your inventory"
    );
    if mode == RestoreMode::Hold {
        println!(
            "warning: the restored cluster is on hold, so it sends nothing and refuses agents; \
             {ON_HOLD_HINT}"
        );
    }
    Ok(())
}

fn recover(arguments: &RecoverArguments) -> anyhow::Result<()> {
    anyhow::ensure!(
        arguments.force_new_cluster,
        "--force-new-cluster is required"
    );
    let losses = Losses {
        members: arguments.lost_members.iter().copied().collect(),
        log: arguments.lost_log,
    };
    let config = arguments.config.load_as_data_dir_owner()?;
    let summary = recovery::recover(
        &config,
        &losses,
        arguments.set_clock_back,
        arguments.address.as_deref(),
    )?;
    println!("{}", recovery::describe(&summary));
    Ok(())
}

fn check(arguments: &ConfigArguments) -> anyhow::Result<()> {
    // Check as the service user, because root can read secrets that the service cannot.
    if arguments.config == Path::new(DEFAULT_PATH) && setup::become_service_user()? {
        eprintln!("checking as the tiercel user");
    }

    let config = arguments.load_as_data_dir_owner()?;
    for warning in &config.warnings {
        eprintln!("{warning}\n");
    }
    app::check(&config)?;

    let shared = config.check_shared()?;
    for warning in &shared.warnings {
        eprintln!("{warning}\n");
    }
    if shared.is_file_ignored {
        eprintln!("warning: {}", sync::IGNORED_FILE_WARNING);
    }
    if shared.is_checked {
        println!("shared configuration: ok");
    } else {
        eprintln!(
            "warning: the shared configuration was not checked, because this member has not \
             received a copy from the cluster yet"
        );
    }

    println!("{}: ok", arguments.config.display());
    Ok(())
}
