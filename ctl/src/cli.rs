//! Command line.

use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand, ValueEnum};
use tiercel_cli::Generate;

const EXAMPLES: &str = "\
Examples:
  export TIERCEL_CA=ca.pem TIERCEL_CERT=client-ada.pem TIERCEL_KEY=client-ada.key
  tiercelctl alerts list --priority warning --since 1h
  tiercelctl alerts tail --rule 'Read sensitive*' --hostname 'web-*'
  tiercelctl alerts show 00112233445566778899aabbccddeeff/7/1/42
  tiercelctl -o json alerts list --text /etc/shadow | jq .output_fields
  tiercelctl silence add 'rule = Read sensitive file' 'proc.name = backup' --duration 2h --comment 'nightly backup'
  tiercelctl route test 00112233445566778899aabbccddeeff/7/1/42
  tiercelctl agents list --state offline
  tiercelctl agents token create | ssh root@web-2 sh
  tiercelctl rules push rules.d --builtin --signing-key rules.key --canary canary=true --wait
  tiercelctl config import falcosidekick config.yaml > receivers.yaml
  tiercelctl user add ada --role analyst
  tiercelctl token create ci --user ada --expires-in 30days > token
  tiercelctl --server https://aggregator-2:2802 cluster status
  tiercelctl cluster add aggregator-4 --raft four:5051 --ingest four:5050 > token
  tiercelctl cluster replace aggregator-1 --with aggregator-4 --wait --timeout 10m

Command groups can be written in singular or plural: `agent list`, `agents list`.";

/// Manage a Tiercel cluster: alerts, agents, silences, receivers and members.
#[derive(Debug, Parser)]
#[command(name = "tiercelctl", version, after_help = EXAMPLES, propagate_version = true, arg_required_else_help = true)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) connection: Connection,

    /// Output format: a table, also with further columns, or one JSON or YAML document for each item.
    #[arg(long, short, global = true, value_enum, default_value_t = Format::Table, env = "TIERCEL_OUTPUT")]
    pub(crate) output: Format,

    #[command(subcommand)]
    pub(crate) command: Command,
}

/// Node to connect to, and credentials.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Connection")]
pub(crate) struct Connection {
    /// API address of any member of the cluster.
    #[arg(long, global = true, env = "TIERCEL_SERVER", default_value = "https://127.0.0.1:2802", value_name = "URL")]
    pub(crate) server: String,

    /// CA certificate of the cluster (PEM).
    #[arg(long, global = true, env = "TIERCEL_CA", value_name = "FILE")]
    pub(crate) ca: Option<PathBuf>,

    /// Client certificate with role client (PEM).
    #[arg(long, global = true, env = "TIERCEL_CERT", value_name = "FILE")]
    pub(crate) cert: Option<PathBuf>,

    /// Private key of the client certificate (PEM).
    #[arg(long, global = true, env = "TIERCEL_KEY", value_name = "FILE")]
    pub(crate) key: Option<PathBuf>,

    /// File with a bearer token, used instead of a client certificate.
    #[arg(long, global = true, env = "TIERCEL_TOKEN_FILE", value_name = "FILE")]
    pub(crate) token_file: Option<PathBuf>,
}

/// Output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// Table for people.
    Table,
    /// Table with all columns.
    Wide,
    /// JSON for programs.
    Json,
    /// YAML.
    Yaml,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List, show, add and remove agents.
    #[command(subcommand, alias = "agent")]
    Agents(AgentsCommand),
    /// Search, show and follow alerts.
    #[command(subcommand, alias = "alert")]
    Alerts(AlertsCommand),
    /// Show and change the members of the cluster; back up its state.
    #[command(subcommand, alias = "clusters")]
    Cluster(ClusterCommand),
    /// List and test receivers, and retry their notifications.
    #[command(subcommand, alias = "receivers")]
    Receiver(ReceiverCommand),
    /// Show the rules of the agents, and distribute new ones.
    #[command(subcommand, alias = "rule")]
    Rules(RulesCommand),
    /// Manage silences.
    #[command(subcommand, alias = "silences")]
    Silence(SilenceCommand),
    /// Acknowledge findings.
    #[command(subcommand, alias = "acks")]
    Ack(AcknowledgeCommand),
    /// List, resolve and reopen findings.
    #[command(subcommand, alias = "finding")]
    Findings(FindingsCommand),
    /// List routes, and test the routing of an alert.
    #[command(subcommand, alias = "routes")]
    Route(RouteCommand),
    /// List pending and failed notifications; resend failed ones.
    #[command(subcommand, alias = "notification")]
    Notifications(NotificationsCommand),
    /// Show and change the configuration that all aggregators share, and import that of other programs.
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Manage users of the web UI and the API.
    #[command(subcommand, alias = "users")]
    User(UserCommand),
    /// Manage API tokens for programs.
    #[command(subcommand, alias = "tokens")]
    Token(TokenCommand),
    /// Log in with a password or with --token-file. Later commands need no credentials.
    Login(LoginArguments),
    /// End the session of `login`.
    Logout,
    #[command(flatten)]
    Generate(Generate),
}

/// Values of `--role`.
const ROLES: [&str; 3] = ["viewer", "analyst", "admin"];

#[derive(Debug, Subcommand)]
pub(crate) enum UserCommand {
    /// Add a user and print a one-time link to set the password.
    Add(NewUserArguments),
    /// List users.
    List,
    /// Reject logins and tokens of a user, and end all sessions.
    Disable {
        /// Name of the user.
        name: String,
    },
    /// Accept logins and tokens of a disabled user again.
    Enable {
        /// Name of the user.
        name: String,
    },
    /// Delete a user with all sessions and tokens.
    Delete {
        /// Name of the user.
        name: String,
    },
    /// Remove the password of a user, end all sessions, and print a one-time link to set a new password.
    ResetPassword {
        /// Name of the user.
        name: String,
        /// File with the new password, instead of a link.
        #[arg(long, value_name = "FILE")]
        password_file: Option<PathBuf>,
    },
    /// Change the role of a user. All sessions end.
    SetRole {
        /// Name of the user.
        name: String,
        /// New role.
        #[arg(value_parser = ROLES)]
        role: String,
        /// New scope: condition that all visible alerts match; '' for all alerts.
        #[arg(long, value_name = "CONDITION")]
        scope: Option<String>,
    },
}

#[derive(Debug, Clone, Args)]
pub(crate) struct NewUserArguments {
    /// Name: letters, digits and . _ - + @.
    pub(crate) name: String,

    /// Role.
    #[arg(long, default_value = "viewer", value_parser = ROLES)]
    pub(crate) role: String,

    /// Condition that all visible alerts match, such as 'k8s.ns.name = shop' [default: all alerts].
    #[arg(long, value_name = "CONDITION", default_value = "", hide_default_value = true)]
    pub(crate) scope: String,

    /// File with the password, instead of a link.
    #[arg(long, value_name = "FILE")]
    pub(crate) password_file: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum TokenCommand {
    /// Create a token and print it.
    Create(NewTokenArguments),
    /// List your tokens; admins see all.
    List,
    /// Revoke tokens.
    Revoke {
        /// Tokens as USER/NAME, as shown by `token list`.
        #[arg(required = true)]
        tokens: Vec<String>,
    },
}

#[derive(Debug, Clone, Args)]
pub(crate) struct NewTokenArguments {
    /// Name: letters, digits and . _ - + @.
    pub(crate) name: String,

    /// User whose permissions limit those of the token [default: the user who has logged in].
    #[arg(long)]
    pub(crate) user: Option<String>,

    /// Role.
    #[arg(long, default_value = "viewer", value_parser = ROLES)]
    pub(crate) role: String,

    /// Condition that all visible alerts match, such as 'k8s.ns.name = shop' [default: all alerts of the user].
    #[arg(long, value_name = "CONDITION", default_value = "", hide_default_value = true)]
    pub(crate) scope: String,

    /// Time until the token expires, at most a year.
    #[arg(long, default_value = "90days", value_name = "DURATION")]
    pub(crate) expires_in: String,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct LoginArguments {
    /// Name of the user; not needed with --token-file.
    pub(crate) name: Option<String>,

    /// File with the password [default: ask].
    #[arg(long, value_name = "FILE")]
    pub(crate) password_file: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Print the shared sections of aggregator.yaml that the cluster uses.
    Show {
        /// Number of an earlier version.
        #[arg(value_name = "VERSION")]
        number: Option<u64>,
    },
    /// Show what `apply` would change.
    Diff {
        /// An aggregator.yaml, or its shared sections; - for standard input.
        file: PathBuf,
    },
    /// Apply the shared sections of a file to all aggregators.
    Apply {
        /// An aggregator.yaml, or its shared sections; - for standard input.
        file: PathBuf,
        /// Only validate the file and show what would change.
        #[arg(long)]
        dry_run: bool,
    },
    /// List the versions, with their authors and changed keys.
    History,
    /// Apply an earlier version again. The last 10 are stored.
    Rollback {
        /// Number of the version. Default: the one before the current version.
        #[arg(value_name = "VERSION")]
        number: Option<u64>,
        /// Only show what would change.
        #[arg(long)]
        dry_run: bool,
    },
    /// Convert a configuration to a part of aggregator.yaml, or Falco's Helm values to those of Tiercel, and list what has
    /// no equivalent. Secrets are not printed.
    Import(ImportArguments),
}

#[derive(Debug, Clone, Args)]
pub(crate) struct ImportArguments {
    /// Program that the file belongs to.
    pub(crate) source: ImportSource,

    /// alertmanager.yml or values.yaml; for falcosidekick its YAML file, environment variables (NAME=value, or a directory
    /// with a file for each) or the values of a Helm chart; - for standard input.
    pub(crate) file: PathBuf,

    /// Directory for files with secrets, on the aggregators.
    #[arg(long, default_value = "/etc/tiercel/secrets", value_name = "DIRECTORY")]
    pub(crate) secrets_dir: PathBuf,

    /// aggregator.yaml to add the result to.
    #[arg(long, value_name = "FILE")]
    pub(crate) base: Option<PathBuf>,

    /// Write aggregator.yaml and the files with secrets to this directory, instead of printing.
    #[arg(long, value_name = "DIRECTORY", conflicts_with = "secrets_dir")]
    pub(crate) output_dir: Option<PathBuf>,
}

/// Program whose configuration can be imported.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum ImportSource {
    /// Values of Falco's Helm chart.
    FalcoValues,
    /// falcosidekick.
    Falcosidekick,
    /// Prometheus Alertmanager.
    Alertmanager,
}

#[derive(Debug, Subcommand)]
pub(crate) enum AcknowledgeCommand {
    /// Acknowledge the finding of an alert: no notifications until it has been inactive for the idle timeout.
    Add(AcknowledgeArguments),
    /// List acknowledged findings.
    List,
    /// Remove acknowledgements: the next alerts of these findings trigger notifications again.
    Remove {
        /// Fingerprints, as shown by `ack list`.
        #[arg(required = true)]
        fingerprints: Vec<String>,
    },
}

#[derive(Debug, Clone, Args)]
pub(crate) struct AcknowledgeArguments {
    /// ID of any alert of the finding, as shown by `alerts list --ids`.
    pub(crate) alert: String,

    /// Note for other operators.
    #[arg(long, short, default_value = "")]
    pub(crate) note: String,

    /// Remove the acknowledgement after the finding had no alerts for this time.
    #[arg(long, default_value = "1h", value_name = "DURATION")]
    pub(crate) idle_timeout: String,
}

#[derive(Debug, Subcommand)]
pub(crate) enum FindingsCommand {
    /// List findings of the last 30 days, those with the highest priority first.
    List(FindingsArguments),
    /// Resolve findings: they are open again if they get worse or much more frequent.
    Resolve(ResolveArguments),
    /// Reopen acknowledged and resolved findings.
    Reopen {
        /// Fingerprints, as shown by `findings list`.
        #[arg(required = true)]
        fingerprints: Vec<String>,
    },
}

#[derive(Debug, Clone, Args)]
pub(crate) struct FindingsArguments {
    /// Only findings with this status.
    #[arg(long, value_parser = ["open", "acknowledged", "silenced", "resolved"])]
    pub(crate) status: Option<String>,

    /// Only findings with an alert that matches this condition, such as 'proc.name = cat and priority <= warning'.
    #[arg(long)]
    pub(crate) condition: Option<String>,

    /// Maximum number of findings, up to 1,000.
    #[arg(long, default_value_t = 100)]
    pub(crate) limit: u32,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct ResolveArguments {
    /// Fingerprints, as shown by `findings list`.
    #[arg(required = true)]
    pub(crate) fingerprints: Vec<String>,

    /// An attack, a permitted activity, or a wrong rule.
    #[arg(long, value_parser = ["true_positive", "benign", "false_positive"])]
    pub(crate) classification: String,

    /// Note for other operators.
    #[arg(long, short, default_value = "")]
    pub(crate) note: String,
}

#[derive(Debug, Subcommand)]
pub(crate) enum RouteCommand {
    /// List routes in the order of evaluation, with the alerts of the last 24 h that each one selects now.
    List,
    /// Show which receivers would get an alert now, or what suppresses it.
    Test(RouteTestArguments),
}

#[derive(Debug, Clone, Args)]
#[group(required = true, multiple = false)]
pub(crate) struct RouteTestArguments {
    /// ID of an alert in the history.
    pub(crate) alert: Option<String>,

    /// File with an alert in Falco's JSON format; - for standard input.
    #[arg(long)]
    pub(crate) file: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum NotificationsCommand {
    /// List pending and failed notifications.
    List(NotificationsArguments),
    /// Send failed notifications again.
    Resend(ResendArguments),
    /// Send or discard the notifications that are held after a restore from a backup.
    Held {
        /// `send` marks them as possible duplicates; `discard` counts them as cancelled.
        #[arg(value_parser = ["send", "discard"])]
        policy: String,
    },
}

#[derive(Debug, Clone, Args)]
pub(crate) struct NotificationsArguments {
    /// Only notifications to this receiver.
    #[arg(long)]
    pub(crate) receiver: Option<String>,

    /// Only failed notifications.
    #[arg(long)]
    pub(crate) failed: bool,
}

#[derive(Debug, Clone, Args)]
#[group(required = true, multiple = false)]
pub(crate) struct ResendArguments {
    /// IDs, as shown by `notifications list`.
    pub(crate) ids: Vec<u64>,

    /// All failed notifications.
    #[arg(long)]
    pub(crate) all: bool,

    /// All failed notifications to this receiver.
    #[arg(long)]
    pub(crate) receiver: Option<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum AgentsCommand {
    /// List agents: offline ones first, then those that differ from the others.
    List {
        /// Only agents in this state.
        #[arg(long, value_parser = ["offline", "stopped", "connected"])]
        state: Option<String>,
    },
    /// Show one agent.
    Show {
        /// Name in the certificate of the agent.
        name: String,
    },
    /// Remove decommissioned agents. A running agent registers again.
    Remove {
        /// Names in the certificates of the agents.
        #[arg(required = true)]
        names: Vec<String>,
    },
    /// Manage the tokens with which hosts join as agents.
    #[command(subcommand, alias = "tokens")]
    Token(AgentTokenCommand),
}

#[derive(Debug, Subcommand)]
pub(crate) enum AgentTokenCommand {
    /// Create a token and print the command to run on the new host.
    Create {
        /// How many hosts can join.
        #[arg(long, default_value = "1")]
        uses: NonZeroU32,
        /// Time until the token expires, at most a year.
        #[arg(long, default_value = "24h", value_name = "DURATION")]
        expires_in: String,
    },
    /// List valid tokens.
    List,
    /// Revoke tokens. Agents that have joined with them are not affected.
    Revoke {
        /// IDs, as shown by `agents token list`.
        #[arg(required = true)]
        ids: Vec<String>,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum RulesCommand {
    /// List rules: their agents and alerts, and whether agents have different definitions.
    List,
    /// Show a rule with its condition and macros.
    Show {
        /// Name of the rule.
        name: String,
    },
    /// Create a key that signs rule bundles, and print its public key.
    Keygen {
        /// File for the private key. If it exists, only its public key is printed.
        file: PathBuf,
    },
    /// Validate and sign rule files, and distribute them as a bundle that replaces the rules of the agents.
    Push(PushArguments),
    /// List the rule bundles and the progress of their rollouts.
    Status,
    /// Show what a rule bundle has changed for its pool.
    Diff {
        /// Version of the bundle.
        #[arg(value_name = "VERSION")]
        number: u64,
    },
    /// Release a rule bundle to its pool without waiting for the canary nodes.
    Release {
        /// Version of the bundle.
        #[arg(value_name = "VERSION")]
        number: u64,
    },
    /// Withdraw a rule bundle, so that its agents use the previous one.
    Rollback {
        /// Version of the bundle to withdraw.
        #[arg(value_name = "VERSION")]
        number: u64,
        /// Withdraw all bundles of its pool.
        #[arg(long)]
        pool: bool,
    },
}

#[derive(Debug, Args)]
pub(crate) struct PushArguments {
    /// Directories, rule files, manifests of ConfigMaps (`-` for standard input), and artifacts such as `falco-rules:5` or
    /// `oci://HOST/NAME:TAG`, in the order of loading.
    #[arg(required_unless_present = "builtin", value_name = "SOURCE")]
    pub(crate) sources: Vec<String>,

    /// Load the built-in rules of the agent before the sources.
    #[arg(long)]
    pub(crate) builtin: bool,

    /// Private key from `rules keygen`.
    #[arg(long, env = "TIERCEL_SIGNING_KEY", required_unless_present = "dry_run", value_name = "FILE")]
    pub(crate) signing_key: Option<PathBuf>,

    /// Labels of the nodes in the pool, such as `pool=gpu,zone=~eu-.*`. Default: all nodes that are in no other pool.
    #[arg(long, value_delimiter = ',', value_name = "MATCHERS")]
    pub(crate) selector: Vec<String>,

    /// Labels of the nodes that must pass the trial before the others get the bundle.
    #[arg(long, value_delimiter = ',', value_name = "MATCHERS")]
    pub(crate) canary: Vec<String>,

    /// How long each agent checks the limits; `0s` disables the trial.
    #[arg(long, default_value = "5m", value_parser = humantime::parse_duration, value_name = "DURATION")]
    pub(crate) trial: Duration,

    /// Limit for additional alerts of one rule on one node in a minute.
    #[arg(long, default_value_t = 100, value_name = "NUMBER")]
    pub(crate) max_alerts: u32,

    /// Limit for additional CPU usage of an agent in a minute, in percent of one core.
    #[arg(long, default_value_t = 25, value_name = "PERCENT")]
    pub(crate) max_cpu: u32,

    /// Comment, such as a commit ID.
    #[arg(long, value_name = "TEXT")]
    pub(crate) comment: Option<String>,

    /// Only validate the rules and show the changes.
    #[arg(long)]
    pub(crate) dry_run: bool,

    /// Wait until the rollout ends, and fail if the bundle is withdrawn.
    #[arg(long, conflicts_with = "dry_run")]
    pub(crate) wait: bool,

    #[command(flatten)]
    pub(crate) registry: RegistryArguments,
}

#[derive(Debug, Default, Args)]
#[command(next_help_heading = "Registry of all oci:// sources")]
pub(crate) struct RegistryArguments {
    /// User name.
    #[arg(long, requires = "registry_password_file", value_name = "NAME")]
    pub(crate) registry_user: Option<String>,

    /// File with the password or access token.
    #[arg(long, requires = "registry_user", value_name = "FILE")]
    pub(crate) registry_password_file: Option<PathBuf>,

    /// CA certificates to trust instead of those of the system (PEM).
    #[arg(long, value_name = "FILE")]
    pub(crate) registry_ca: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum AlertsCommand {
    /// List alerts, newest first.
    List(ListArguments),
    /// Show one alert with all fields, and which processes started its process.
    Show {
        /// Alert ID, as shown by `alerts list --ids`.
        id: String,
    },
    /// Print new alerts as they arrive, until interrupted.
    Tail(TailArguments),
}

#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Show members, log positions and counters.
    Status,
    /// Wait until there is a leader and all members are reachable and up to date, so that the next one can be stopped.
    Wait {
        /// Fail after this time.
        #[arg(long, default_value = "2m", value_parser = humantime::parse_duration, value_name = "DURATION")]
        timeout: Duration,
    },
    /// Register a new member and print its join token, which is valid for one day.
    Add {
        /// Name in the certificate of the node.
        name: String,
        /// Address for other members.
        #[arg(long, value_name = "HOST:PORT")]
        raft: String,
        /// Address for agents.
        #[arg(long, value_name = "HOST:PORT")]
        ingest: String,
    },
    /// Make a learner a voter.
    Promote {
        /// Name or ID.
        node: String,
        #[command(flatten)]
        change: ChangeArguments,
    },
    /// Remove a member permanently, or revoke a join token.
    Remove {
        /// Name or ID.
        node: String,
        /// Remove the member even if too few others are reachable. The cluster may lose its quorum.
        #[arg(long)]
        force: bool,
    },
    /// Replace a voter with a learner in one step.
    Replace {
        /// Name or ID of the member to remove.
        node: String,
        /// Name or ID of the learner.
        #[arg(long, value_name = "NODE")]
        with: String,
        #[command(flatten)]
        change: ChangeArguments,
    },
    /// Change the addresses of a member. It keeps its ID, data and vote.
    Update {
        /// Name or ID.
        node: String,
        /// New address for other members.
        #[arg(long, value_name = "HOST:PORT")]
        raft: String,
        /// New address for agents.
        #[arg(long, value_name = "HOST:PORT")]
        ingest: String,
        /// Change the addresses even if too few members are reachable. The cluster may lose its quorum.
        #[arg(long)]
        force: bool,
    },
    /// Transfer leadership to another voter.
    TransferLeadership {
        /// Name or ID [default: the voter with the most recent log].
        node: Option<String>,
    },
    /// Enable the features of the new version after all members have been upgraded. Prevents a downgrade.
    FinalizeUpgrade,
    /// Write a snapshot on the connected node, so that it can truncate its log.
    Snapshot,
    /// Back up the replicated state to a file and verify it.
    Backup {
        /// New file; existing files are not overwritten.
        file: PathBuf,
        /// Back up the state of the connected node without a quorum. Recent changes may be missing.
        #[arg(long)]
        stale: bool,
    },
    /// Verify a backup file. Needs no connection.
    VerifyBackup {
        /// Backup file.
        file: PathBuf,
    },
    /// Check latency, clocks, disks, certificates, versions and quorum of all members. Exits with 1 if there are warnings.
    Doctor,
    /// Show the audit log, newest entry first.
    Audit {
        /// Only changes by this user, certificate or token.
        #[arg(long, value_name = "NAME")]
        by: Option<String>,
        /// Only changes since an RFC 3339 time, or an age such as 15m or 7days.
        #[arg(long, value_name = "TIME")]
        since: Option<String>,
    },
}

#[derive(Debug, Clone, Args)]
pub(crate) struct ChangeArguments {
    /// Wait until the learner has joined and is up to date.
    #[arg(long)]
    pub(crate) wait: bool,

    /// Stop waiting after this time.
    #[arg(long, requires = "wait", default_value = "10m", value_parser = humantime::parse_duration, value_name = "DURATION")]
    pub(crate) timeout: Duration,

    /// Apply the change even if too few members are reachable. The cluster may lose its quorum.
    #[arg(long)]
    pub(crate) force: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ReceiverCommand {
    /// List receivers with their pending and delivered notifications.
    List,
    /// Send a test notification from the connected node, and show the response.
    Test {
        /// Name of the receiver.
        name: String,
    },
    /// Send pending notifications now, without waiting for the next attempt.
    Retry {
        /// Name of the receiver.
        name: String,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum SilenceCommand {
    /// Add a silence, after showing which alerts of the last 24 h it would have matched.
    Add(SilenceArguments),
    /// List active and pending silences.
    List {
        /// Include expired silences.
        #[arg(long)]
        all: bool,
    },
    /// Expire silences now.
    Expire {
        /// IDs, as shown by `silence list`.
        #[arg(required = true)]
        ids: Vec<String>,
    },
}

#[derive(Debug, Clone, Args)]
pub(crate) struct SilenceArguments {
    /// Matchers; an alert must match all of them. Format: FIELD OPERATOR VALUE, operators = != =~ !~ < <= > >=.
    #[arg(required = true, value_name = "MATCHER")]
    pub(crate) matchers: Vec<String>,

    /// Duration of the silence.
    #[arg(long, default_value = "1h", value_parser = humantime::parse_duration, value_name = "DURATION")]
    pub(crate) duration: Duration,

    /// Reason for the silence.
    #[arg(long, short, default_value = "")]
    pub(crate) comment: String,

    /// Show the matching alerts of the last 24 h without adding the silence.
    #[arg(long)]
    pub(crate) preview: bool,

    /// Accept matchers that match nearly all alerts.
    #[arg(long)]
    pub(crate) force: bool,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct ListArguments {
    #[command(flatten)]
    pub(crate) filters: Filters,

    /// Maximum number of alerts.
    #[arg(long, short = 'n', default_value_t = 50, value_name = "N")]
    pub(crate) limit: usize,

    /// Show alert IDs, for `alerts show`.
    #[arg(long)]
    pub(crate) ids: bool,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct TailArguments {
    #[command(flatten)]
    pub(crate) filters: Filters,

    /// Number of recent alerts to print first.
    #[arg(long, short = 'n', default_value_t = 10, value_name = "N")]
    pub(crate) lines: usize,

    /// Polling interval.
    #[arg(long, default_value = "2s", value_parser = parse_interval, value_name = "DURATION")]
    pub(crate) interval: Duration,
}

/// Filters for alerts; an alert must match all of them.
#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Filters")]
pub(crate) struct Filters {
    /// Condition as in rules, such as 'proc.name = cat and priority <= warning'.
    #[arg(long)]
    pub(crate) condition: Option<String>,

    /// Rule name; * matches any text, case is ignored.
    #[arg(long)]
    pub(crate) rule: Option<String>,

    /// Minimum priority.
    #[arg(long, value_parser = PRIORITIES)]
    pub(crate) priority: Option<String>,

    /// Host name; * matches any text.
    #[arg(long)]
    pub(crate) hostname: Option<String>,

    /// Event source, such as syscall or k8s_audit.
    #[arg(long)]
    pub(crate) source: Option<String>,

    /// Text anywhere in the alert.
    #[arg(long)]
    pub(crate) text: Option<String>,

    /// Matcher as in routes and silences, such as 'proc.name = cat'; can be repeated.
    #[arg(long = "match", value_name = "MATCHER")]
    pub(crate) matchers: Vec<String>,

    /// Fingerprint of a finding.
    #[arg(long)]
    pub(crate) fingerprint: Option<String>,

    /// Only newer alerts: an RFC 3339 time, or an age such as 15m or 7days.
    #[arg(long, value_name = "TIME")]
    pub(crate) since: Option<String>,

    /// Only older alerts: an RFC 3339 time, or an age.
    #[arg(long, value_name = "TIME")]
    pub(crate) until: Option<String>,
}

const PRIORITIES: [&str; 8] =
    ["emergency", "alert", "critical", "error", "warning", "notice", "informational", "debug"];

impl Filters {
    /// Returns the query parameters.
    pub(crate) fn parameters(&self) -> Vec<(&'static str, String)> {
        let pairs = [
            ("condition", &self.condition),
            ("rule", &self.rule),
            ("priority", &self.priority),
            ("hostname", &self.hostname),
            ("source", &self.source),
            ("text", &self.text),
            ("fingerprint", &self.fingerprint),
            ("since", &self.since),
            ("until", &self.until),
        ];
        let matchers = self.matchers.iter().map(|matcher| ("match", matcher.clone()));
        pairs.into_iter().filter_map(|(name, value)| Some((name, value.clone()?))).chain(matchers).collect()
    }
}

/// Shortest polling interval; faster polling only loads the node.
const INTERVAL_MIN: Duration = Duration::from_millis(100);

fn parse_interval(text: &str) -> Result<Duration, String> {
    let interval =
        humantime::parse_duration(text).map_err(|error| format!("{error}; expected a duration such as 2s"))?;
    if interval < INTERVAL_MIN {
        return Err(format!("expected at least {INTERVAL_MIN:?}"));
    }
    Ok(interval)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    fn parses(arguments: &str) -> bool {
        Cli::try_parse_from(["tiercelctl"].into_iter().chain(arguments.split(' '))).is_ok()
    }

    #[test]
    fn command_definition_is_valid() {
        Cli::command().debug_assert();
    }

    #[test]
    fn filters_become_query_parameters() {
        let arguments = ["tiercelctl", "alerts", "list", "--rule", "Read*", "--priority", "error", "--since", "1h"];
        let Command::Alerts(AlertsCommand::List(list)) = Cli::parse_from(arguments).command else {
            panic!("not a list")
        };
        let expected = [("rule", "Read*"), ("priority", "error"), ("since", "1h")];
        assert_eq!(list.filters.parameters(), expected.map(|(name, value)| (name, value.to_owned())));
    }

    #[test]
    fn invalid_values_are_rejected() {
        assert!(!parses("alerts list --priority loud"));
        assert!(!parses("alerts tail --interval 1ms"));
        assert!(parses("alerts tail --interval 500ms"));
        assert!(!parses("cluster promote aggregator-4 --timeout 1m"));
        assert!(parses("cluster promote aggregator-4"));
        assert!(parses("cluster promote aggregator-4 --wait --timeout 1m"));
        assert!(parses("login ada") && parses("login --token-file t") && parses("-o yaml cluster audit --by ada"));
    }

    #[test]
    fn groups_accept_singular_and_plural() {
        let commands = [
            "agent list",
            "alert list",
            "receiver list",
            "silence list",
            "ack list",
            "finding list",
            "notification list",
            "user list",
            "token list",
        ];
        for command in commands {
            let plural = command.replacen(' ', "s ", 1);
            assert!(parses(command) && parses(&plural), "{command}, {plural}");
        }
    }
}
