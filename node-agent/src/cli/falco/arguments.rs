//! Falco's flags.

use std::path::PathBuf;

use clap::{ArgAction, Args, ValueEnum};

/// Falco-compatible command-line flags.
#[derive(Debug, Clone, Args)]
#[command(
    override_usage = "falco [OPTION...]",
    after_help = "The supported falco.yaml settings include rules, outputs, and JSON and time formats. \
         Unsupported keys are ignored. Unless engine.kind is replay or nodriver, tiercel-agent \
         captures events with its own BPF programs."
)]
pub(in super::super) struct Arguments {
    /// Configuration file [default: /etc/falco/falco.yaml if it exists]
    #[arg(short = 'c', value_name = "PATH")]
    pub(super) config: Option<PathBuf>,
    /// Print the configuration JSON schema (not supported)
    #[arg(long)]
    pub(super) config_schema: bool,
    /// Print the rules file JSON schema (not supported)
    #[arg(long)]
    pub(super) rule_schema: bool,
    /// Disable an event source. Can be repeated
    #[arg(long, value_name = "SOURCE", conflicts_with = "enable_source")]
    pub(super) disable_source: Vec<String>,
    /// Enable only this event source. Can be repeated
    #[arg(long, value_name = "SOURCE")]
    pub(super) enable_source: Vec<String>,
    /// Validate the configuration and rules, then exit
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Print the event types that are not captured
    #[arg(short = 'i')]
    pub(super) ignored_events: bool,
    /// Print the names and descriptions of all rules
    #[arg(short = 'L')]
    pub(super) describe_rules: bool,
    /// Print the name and description of one rule
    #[arg(short = 'l', value_name = "RULE")]
    pub(super) describe_rule: Option<String>,
    /// Print the fields available in conditions and outputs, optionally for a single source
    #[arg(long, value_name = "SOURCE", num_args = 0..=1, require_equals = true, default_missing_value = "")]
    pub(super) list: Option<String>,
    /// With --list, print only the field names
    #[arg(short = 'N')]
    pub(super) names_only: bool,
    /// Print the event types available in conditions
    #[arg(long)]
    pub(super) list_events: bool,
    /// Print the built-in plugins
    #[arg(long)]
    pub(super) list_plugins: bool,
    /// Print the properties of a built-in plugin
    #[arg(long, value_name = "NAME")]
    pub(super) plugin_info: Option<String>,
    /// Output format for --list and --list-events
    #[arg(long, value_enum)]
    pub(super) format: Option<ListFormat>,
    /// Same as --format markdown (deprecated)
    #[arg(long)]
    pub(super) markdown: bool,
    /// Stop after this many seconds
    #[arg(short = 'M', value_name = "SECONDS")]
    pub(super) seconds: Option<u64>,
    /// Set a configuration value, as in key.subkey[0]=value. Can be repeated
    #[arg(short = 'o', long = "option", value_name = "KEY=VAL")]
    pub(super) options: Vec<String>,
    /// Append text to every rule's output (deprecated; use append_output in falco.yaml)
    #[arg(short = 'p', long = "print", value_name = "FORMAT")]
    pub(super) print: Option<String>,
    /// Write the process ID to this file
    #[arg(short = 'P', long = "pidfile", value_name = "FILE")]
    pub(super) pidfile: Option<PathBuf>,
    /// Rules file or directory to load instead of the configured rules. Can be repeated
    #[arg(short = 'r', value_name = "PATH")]
    pub(super) rules: Vec<PathBuf>,
    /// Print information for a bug report
    #[arg(long)]
    pub(super) support: bool,
    /// Flush the output after each alert (always enabled)
    #[arg(short = 'U', long = "unbuffered")]
    pub(super) unbuffered: bool,
    /// Validate a rules file and exit. Can be repeated
    #[arg(short = 'V', long = "validate", value_name = "FILE")]
    pub(super) validate: Vec<PathBuf>,
    /// Log debug messages
    #[arg(short = 'v')]
    pub(super) verbose: bool,
    /// Print version information
    #[arg(long, action = ArgAction::SetTrue)]
    pub(super) version: bool,
    /// Print the system page size
    #[arg(long)]
    pub(super) page_size: bool,
}

/// Output format for `--list` and `--list-events`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum ListFormat {
    /// Human-readable text.
    Text,
    /// A Markdown table.
    Markdown,
    /// One JSON object.
    Json,
}

impl Arguments {
    /// Returns the requested list format, defaulting to the alert output format.
    pub(super) fn list_format(&self, json_output: bool) -> ListFormat {
        match self.format {
            Some(format) => format,
            None if self.markdown => ListFormat::Markdown,
            None if json_output => ListFormat::Json,
            None => ListFormat::Text,
        }
    }
}
