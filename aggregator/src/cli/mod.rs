//! The command line.

mod recovery;
mod setup;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, CommandFactory as _, Parser, Subcommand};
use tiercel_aggregator::app;
use tiercel_aggregator::backups::history_of;
use tiercel_aggregator_config::{Config, DEFAULT_PATH, SharedCheck};
use tiercel_cli::Generate;
use tiercel_cli::logging::{self, LogFormat};
use tiercel_history::{Contents, History};
use tiercel_proto::error::Chain;
use tiercel_raft::{Failure, Losses, NodeId, wall_clock};

const EXAMPLES: &str = "\
Examples:
  tiercel-aggregator init --address tiercel.example.org  set up the first member of a cluster
  tiercel-aggregator check --config aggregator.yaml      validate a configuration
  tiercel-aggregator run --config /etc/tiercel/aggregator.yaml
  TIERCEL_AGGREGATOR__LISTEN__API=0.0.0.0:2802 tiercel-aggregator run

Signals: SIGTERM transfers leadership and stops the member, SIGHUP reloads certificates and the configuration.
Exit codes: 0 success, 1 error, 2 invalid command line, 3 this aggregator is no longer a member of the cluster.";

/// Exit code of a removed member. systemd does not restart the node, because a restart cannot help.
const EXIT_REMOVED: u8 = 3;

/// Exit code for an invalid command line, as in clap.
const EXIT_USAGE: u8 = 2;

/// The Tiercel aggregator: stores alerts of agents and Falco in a cluster, and notifies receivers
#[derive(Debug, Parser)]
#[command(name = "tiercel-aggregator", version, after_help = EXAMPLES, arg_required_else_help = true)]
struct Cli {
    #[command(subcommand)]
    command: Command,
    /// Format of the log on stderr
    #[arg(long, global = true, value_enum, default_value = "text")]
    log_format: LogFormat,
    /// Log level: error, warn, info, debug, trace, or a filter as in RUST_LOG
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
    /// Set up this host as the first member of a new cluster: create its certificates and its
    /// configuration, and start the service
    Init(setup::InitArguments),
    /// Run the aggregator until SIGTERM
    Run(ConfigArguments),
    /// Join a cluster with the token of `tiercelctl cluster add`, which is read from standard input
    Join(JoinArguments),
    /// Create a new cluster with one member from a backup. The data directory must be empty
    Restore(RestoreArguments),
    /// Create a new cluster with one member from this aggregator's data, after the quorum was lost
    /// permanently
    Recover(RecoverArguments),
    /// Validate the configuration, its certificates and receivers. Root checks the default file as
    /// the user of the service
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

#[derive(Debug, Args)]
struct JoinArguments {
    /// API address of any member. With it, the command sets up this host as `init` does, and makes
    /// it a voter. Without it, the member needs its certificate and configuration, and becomes a learner
    #[arg(long, value_name = "HOST:PORT", conflicts_with = "config")]
    server: Option<String>,
    #[command(flatten)]
    config: ConfigArguments,
    /// File with the token. It is secret, so it cannot be an argument, which other users can read
    #[arg(long, value_name = "FILE", default_value = "/dev/stdin")]
    token_file: PathBuf,
}

#[derive(Debug, Args)]
struct RestoreArguments {
    #[command(flatten)]
    config: ConfigArguments,
    /// File written by `tiercelctl cluster backup` or a scheduled backup
    backup: PathBuf,
}

#[derive(Debug, Args)]
struct RecoverArguments {
    #[command(flatten)]
    config: ConfigArguments,
    /// Confirm that data of only the lost members is gone, and that they will not be started again
    /// with their old data
    #[arg(long, required = true)]
    force_new_cluster: bool,
    /// IDs of all other voters, separated by commas. None of them may be running
    #[arg(long, value_name = "IDS", value_delimiter = ',')]
    lost_members: Vec<NodeId>,
    /// Use only the latest snapshot, because the log is missing or damaged. Later alerts, silences
    /// and changes are lost
    #[arg(long)]
    lost_log: bool,
    /// Set the time of the cluster back to that of this machine, after wrong clocks have advanced it.
    /// All later times of alerts and incidents become the present time
    #[arg(long)]
    set_clock_back: bool,
}

/// Runs the command given by the arguments.
pub(crate) fn main() -> ExitCode {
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

            // A removed member has its own exit code, so that systemd does not restart it.
            match error.downcast_ref::<Failure>() {
                Some(Failure::Removed(_)) => ExitCode::from(EXIT_REMOVED),
                Some(Failure::Broken(_)) | None => ExitCode::FAILURE,
            }
        }
    }
}

fn run(arguments: &ConfigArguments) -> anyhow::Result<()> {
    app::run(
        Config::load_for_start(&arguments.config)?,
        &arguments.config,
    )
}

fn join(arguments: &JoinArguments) -> anyhow::Result<()> {
    if let Some(server) = &arguments.server {
        return setup::join(server, &arguments.token_file);
    }

    let config_file = &arguments.config.config;
    let node = app::join_now(&Config::load(config_file)?, &arguments.token_file)?;
    println!(
        "joined the cluster as node {node}; start it with `tiercel-aggregator run --config {}`",
        config_file.display()
    );
    Ok(())
}

/// Creates a cluster of one node from a backup. Prints what became of the notifications that were
/// pending in the backup, and how many alerts the restored history has.
fn restore(arguments: &RestoreArguments) -> anyhow::Result<()> {
    let config = Config::load(&arguments.config.config)?;
    let (summary, history) = recovery::restore(&config, &arguments.backup)?;
    println!("{}", recovery::describe(&summary));

    println!("notifications pending in the backup: {}", summary.pending);
    if summary.pending > 0 {
        println!(
            "they are now dead letters; once the cluster runs, send them with \
             `tiercelctl dead-letters resend --reason restored`, or `discard` them"
        );
    }

    match history {
        Some(Contents {
            alerts,
            missing: None,
        }) => println!("alerts in the history: {alerts}"),
        Some(Contents {
            alerts,
            missing: Some(missing),
        }) => {
            println!("alerts in the history: {alerts}; warning: the backup lacks {missing}");
        }
        None => {
            let directory = history_of(&arguments.backup);
            println!(
                "no alerts were restored: there is no directory {}",
                directory.display()
            )
        }
    }

    let expired = History::count_expired(&config.data_dir, config.retention, wall_clock())?;
    if expired > 0 {
        println!(
            "warning: {expired} of these alerts are older than `history.retention_time`, and are removed in 24 hours; \
             to keep them, raise that key before then"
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
    let config = Config::load(&arguments.config.config)?;
    let summary = recovery::recover(&config, &losses, arguments.set_clock_back)?;
    println!("{}", recovery::describe(&summary));
    Ok(())
}

fn check(arguments: &ConfigArguments) -> anyhow::Result<()> {
    // Root can read secrets that the service cannot.
    if arguments.config == Path::new(DEFAULT_PATH) && setup::become_service_user()? {
        eprintln!("checking as the user tiercel");
    }

    let config = Config::load(&arguments.config)?;
    for warning in &config.warnings {
        eprintln!("{warning}\n");
    }
    app::check(&config)?;

    match config.check_shared_in_use()? {
        SharedCheck::InFile => {}
        SharedCheck::NoCopy => eprintln!(
            "warning: routes and receivers are not checked, because this member has no copy of \
             them. It keeps one once it has got them from the cluster"
        ),
        SharedCheck::Valid(warnings) => {
            for warning in warnings {
                eprintln!("{warning}\n");
            }
            println!("routes and receivers of the cluster: ok");
        }
    }
    println!("{}: ok", arguments.config.display());
    Ok(())
}
