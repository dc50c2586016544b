//! The command-line interface.

mod check;
mod doctor;
mod falco;
mod join;
mod profile;
mod record;
mod replay;
mod response;
mod rules;
mod run;
mod shared;

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use clap::{CommandFactory as _, Parser, Subcommand};
use tiercel_agent_host::helper;
use tiercel_cli::Generate;
use tiercel_cli::logging::{self, LogFormat};
use tiercel_proto::error::Chain;

use self::shared::{ConfigArguments, is_broken_pipe};

/// Exit code for a command that failed or found errors in its input.
const FAILED: u8 = 1;

/// Exit code for invalid flags. Matches clap's.
const INVALID_USAGE: u8 = 2;

const EXAMPLES: &str = "\
Examples:
  tiercel-agent doctor                               check whether the agent can run on this machine
  tiercel-agent run --config /etc/tiercel/agent.yaml start the agent
  tiercel-agent join --server HOST:2802 <TOKEN_FILE  add this machine to a cluster
  tiercel-agent rules check rules.d/*.yaml           validate rule files
  tiercel-agent rules list --rules                   list the built-in rules
  tiercel-agent record suspicious.tcap --seconds 30  record all events for 30 seconds
  tiercel-agent replay suspicious.tcap --output json print alerts for the recorded events";

/// The Tiercel agent: captures system calls, evaluates them against rules, and sends alerts to the
/// aggregators
#[derive(Debug, Parser)]
#[command(name = "tiercel-agent", version, after_help = EXAMPLES, arg_required_else_help = true)]
struct Cli {
    #[command(subcommand)]
    command: Command,
    /// Format of the logs written to stderr
    #[arg(long, global = true, value_enum, default_value = "text")]
    log_format: LogFormat,
    /// Log level (error, warn, info, debug or trace) or a RUST_LOG-style filter
    #[arg(long, global = true, env = "RUST_LOG", default_value = "info")]
    log_level: String,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run the agent until SIGTERM. SIGHUP reloads the rules
    Run(ConfigArguments),
    /// Validate the configuration, certificates and rules
    Check(ConfigArguments),
    /// Check whether the agent can run on this machine
    Doctor(ConfigArguments),
    /// Add this machine to a cluster: save a join token, start the agent and wait until it connects
    Join(join::Arguments),
    /// Validate, list, test and profile rules
    #[command(subcommand)]
    Rules(rules::Command),
    /// List or undo the pause and isolate actions in effect on this machine
    #[command(subcommand)]
    Response(response::Command),
    /// Record this machine's events to a capture file
    Record(record::Arguments),
    /// Print the alerts for the events in a capture file
    Replay(replay::Arguments),
    /// Run with Falco's flags and configuration. Also available through a symlink named `falco`
    Falco(Box<falco::Arguments>),
    /// Run lookups on behalf of the parent agent process
    #[command(name = helper::COMMAND, hide = true)]
    Helper { role: helper::Role },
    #[command(flatten)]
    Generate(Generate),
}

/// Parses the arguments and runs the command.
pub(crate) fn main() -> ExitCode {
    let arguments = arguments();
    let cli = match Cli::try_parse_from(&arguments) {
        Ok(cli) => cli,
        // Match Falco, which exits with 1 on invalid flags.
        Err(error)
            if error.use_stderr() && arguments.get(1).is_some_and(|command| command == "falco") =>
        {
            eprint!("{}", error.render());
            return ExitCode::from(FAILED);
        }
        Err(error) => error.exit(),
    };

    let has_own_logger = matches!(cli.command, Command::Falco(_));
    if !has_own_logger && let Err(error) = logging::start(cli.log_format, &cli.log_level) {
        eprintln!("error: {error:#}");
        return ExitCode::from(INVALID_USAGE);
    }

    // Several commands read TLS keys, so disable core dumps and require CAP_SYS_PTRACE to access
    // this process's memory.
    if let Err(error) = nix::sys::prctl::set_dumpable(false) {
        eprintln!("warning: failed to disable core dumps: {error}");
    }

    // Our own files get explicit modes. This covers sockets and the `outputs.program` command.
    tiercel_disk::restrict_umask(0o007);
    tiercel_panic::abort_by_default();

    // `Ok(false)` means that the command failed and already printed the reason.
    let result = match cli.command {
        Command::Run(arguments) => run::run(&arguments),
        Command::Check(arguments) => check::check(&arguments),
        Command::Doctor(arguments) => doctor::doctor(&arguments),
        Command::Join(arguments) => join::join(&arguments),
        Command::Rules(command) => rules::run(&command),
        Command::Response(command) => response::run(&command),
        Command::Record(arguments) => record::record(&arguments),
        Command::Replay(arguments) => replay::replay(&arguments),
        Command::Falco(arguments) => falco::run(&arguments),
        Command::Helper { role } => {
            helper::serve(role, tiercel_agent_enrich::LOOKUPS).map(|()| true)
        }
        Command::Generate(generate) => generate
            .run(Cli::command())
            .map(|()| true)
            .map_err(Into::into),
    };

    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(FAILED),
        // The reader closed the pipe, as in `rules list | head`.
        Err(error) if is_broken_pipe(&error) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {}", Chain(&*error));
            ExitCode::from(FAILED)
        }
    }
}

/// Returns the command-line arguments, inserting the `falco` subcommand if the binary was invoked
/// as `falco`.
fn arguments() -> Vec<OsString> {
    let mut arguments: Vec<_> = std::env::args_os().collect();
    let name = arguments
        .first()
        .and_then(|program| Path::new(program).file_name());
    if name.is_some_and(|name| name == "falco") {
        arguments.insert(1, "falco".into());
    }
    arguments
}
