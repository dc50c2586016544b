//! `check`: validates the configuration and the rules.

use std::io::Write as _;

use tiercel_agent::config::{CaptureSource, Config, ResponseSection};
use tiercel_agent_capture::Scope;
use tiercel_agent_uplink::{SavedToken, name_mismatch};
use tiercel_config::pluralize;
use tiercel_tls::{Credentials, HttpsFiles, Role, check_validity};

use super::shared::{ConfigArguments, load_rules, stdout};

/// Prints a summary of the configuration. Returns false if a rule is invalid. Fails if the
/// configuration or a certificate is invalid, or if rules can't be pulled.
pub(super) fn check(arguments: &ConfigArguments) -> anyhow::Result<bool> {
    let out = &mut stdout();
    let config = arguments.load()?;
    check_certificates(&config)?;
    let (loaded, pull_result) = load_rules(&config)?;
    pull_result?;

    let mut diagnostics = loaded.report.errors().chain(loaded.report.warnings());
    if diagnostics.next().is_some() {
        writeln!(out, "{}", loaded.report)?;
    }
    for warning in loaded.warnings() {
        writeln!(out, "warning: {warning}")?;
    }

    let response = match &config.response {
        ResponseSection::Off => "off",
        ResponseSection::Invalid(errors) => {
            anyhow::bail!(
                "the agent would start with response disabled:\n{}",
                errors.join("\n")
            )
        }
        ResponseSection::On(response) => {
            for warning in response.unused_policy_warnings(loaded.rules.rules()) {
                writeln!(out, "warning: {warning}")?;
            }
            if response.settings.is_enforced {
                "enforce"
            } else {
                "dry run"
            }
        }
    };

    let aggregators = config
        .uplink
        .as_ref()
        .map_or("none".to_owned(), |uplink| uplink.aggregators.join(", "));
    writeln!(out, "configuration: ok")?;
    writeln!(out, "  node          {}", config.node_name)?;
    writeln!(out, "  capture       {}", describe_capture(&config))?;
    writeln!(
        out,
        "  rules         {} of {} enabled, {}",
        loaded.report.rules_enabled,
        loaded.report.rules_loaded,
        pluralize(loaded.report.errors().count(), "error")
    )?;
    writeln!(out, "  aggregators   {aggregators}")?;
    if config.response != ResponseSection::Off {
        writeln!(out, "  response      {response}")?;
    }
    if let Some(listen) = config.webserver_listen {
        writeln!(out, "  status server {listen}")?;
    }
    Ok(loaded.report.is_ok())
}

fn check_certificates(config: &Config) -> anyhow::Result<()> {
    // An agent with a join token may not have a certificate yet.
    if let Some(uplink) = &config.uplink
        && uplink.join.is_none()
        && !SavedToken::path(&uplink.tls).exists()
    {
        let credentials = Credentials::load(uplink.tls.clone(), Role::Agent)?;
        credentials.verify(None)?;
        if let Some(mismatch) = name_mismatch(&credentials, &config.node_name) {
            anyhow::bail!(mismatch);
        }
    }
    if let Some(webhook) = &config.kubernetes_audit.webhook
        && let Some(tls) = &webhook.tls
    {
        let files = HttpsFiles::new(&tls.certificate, &tls.key, tls.client_ca.as_deref());
        if let Some(error) = files.error() {
            anyhow::bail!(error);
        }
        check_validity(&tls.certificate, &tls.key)?;
    }
    Ok(())
}

fn describe_capture(config: &Config) -> String {
    let source = match &config.capture.source {
        CaptureSource::Kernel { ring_buffer_size } => {
            format!("kernel, {ring_buffer_size}-byte ring buffer")
        }
        CaptureSource::Recording(path) => format!("capture file {}", path.display()),
        CaptureSource::Disabled => "none".to_owned(),
    };
    match &config.capture.scope {
        Scope::Host => source,
        Scope::Cgroup(path) => format!("{source}, only cgroup {}", path.display()),
        Scope::ProcessTree(pid) => format!("{source}, only process {pid} and its descendants"),
    }
}
