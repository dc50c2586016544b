//! Syslog receiver configuration.

use std::sync::Arc;

use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_http_client::{OptionError, TlsOptions};

use super::message::{Facility, Format, MessageFormatter};
use super::send::{Framing, Protocol, Syslog};
use crate::options::{BuiltReceiver, Context, Mode, ReceiverConfig};
use crate::receivers::endpoint::Endpoint;

/// Sends syslog messages (RFC 5424), for example to a SIEM.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct SyslogConfig {
    /// Server address, as `host:port`. The standard port is 514 for UDP and TCP, or 6514 for TLS.
    address: String,
    /// Transport protocol. UDP can silently lose messages. Default: `tcp`.
    #[serde(default)]
    protocol: Protocol,
    /// Message framing for TCP and TLS (RFC 6587). Default: `octet_counting`.
    framing: Option<Framing>,
    /// Message format. Default: `json`, the same document that `webhook` and `file` use.
    #[serde(default)]
    format: Format,
    /// Syslog facility. The severity comes from the alert's priority. Default: `local0`.
    #[serde(default)]
    facility: Facility,
    /// The APP-NAME field, also known as the tag or program name. Default: `tiercel`.
    app_name: Option<String>,
}

impl ReceiverConfig for SyslogConfig {
    const KIND: &'static str = "syslog";
    const EXAMPLE: &'static str = "address: siem.example.org:6514\nprotocol: tls\nformat: cef";
    type Shared = TlsOptions;
    const MODES: &'static [Mode] = &[Mode::Archive, Mode::Notify];

    fn build(self, tls: TlsOptions, context: &Context<'_>) -> Result<BuiltReceiver, OptionError> {
        let Self {
            address,
            protocol,
            framing,
            format,
            facility,
            app_name,
        } = self;

        // RFC 5424 limits APP-NAME to 48 printable ASCII characters.
        let app_name = app_name.unwrap_or_else(|| "tiercel".to_owned());
        if !(1..=48).contains(&app_name.len())
            || !app_name.bytes().all(|byte| byte.is_ascii_graphic())
        {
            return Err(OptionError {
                key: "app_name",
                reason: "expected 1 to 48 printable ASCII characters with no spaces".to_owned(),
            });
        }
        if protocol == Protocol::Udp && framing.is_some() {
            return Err(OptionError {
                key: "framing",
                reason: "has no effect with UDP; remove it".to_owned(),
            });
        }

        let server =
            Endpoint::parse("address", &address)?.with_tls(&tls, protocol == Protocol::Tls)?;
        let framing = framing.unwrap_or(Framing::OctetCounting);
        let syslog = Syslog {
            server,
            protocol,
            framing,
            formatter: MessageFormatter {
                facility,
                app_name,
                format,
            },
        };

        Ok(match context.mode {
            Mode::Archive => BuiltReceiver::Archive(Arc::new(syslog)),
            Mode::Notify => BuiltReceiver::Notifier(Box::new(syslog)),
        })
    }
}
