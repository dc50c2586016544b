//! SMTP receiver configuration.

use std::path::PathBuf;

use lettre::message::Mailbox;
use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_http_client::{OptionError, TlsOptions};

use super::mail::{DEFAULT_SUBJECT, MailTemplates};
use super::send::{Encryption, SmtpNotifier};
use super::session::{Credentials, Secret, read_password};
use crate::message::Template;
use crate::options::{BuiltReceiver, Context, ReceiverConfig};
use crate::receivers::endpoint::Endpoint;
use crate::receivers::oauth::OAuthOptions;

/// The implicit TLS port (RFC 8314).
const SUBMISSIONS_PORT: u16 = 465;

/// Sends notifications by email.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct SmtpConfig {
    /// Mail server address, as `host:port`.
    pub(super) smarthost: String,
    /// Sender address, such as `Tiercel <tiercel@example.org>`.
    pub(super) from: String,
    /// Recipient addresses. All recipients get the same email.
    pub(super) to: Vec<String>,
    /// Hostname to send in the EHLO command. Some relays accept only known names. Default: the
    /// local IP address.
    pub(super) hello: Option<String>,
    /// Username, if the server requires authentication.
    pub(super) auth_username: Option<String>,
    /// File that contains the password. Reread for each connection.
    pub(super) auth_password_file: Option<PathBuf>,
    /// OAuth 2.0 client for XOAUTH2 authentication, which Microsoft 365 requires instead of a
    /// password: `token_url`, `client_id`, `client_secret_file`, and optionally `scopes`,
    /// `refresh_token_file` and `ca_file`.
    pub(super) oauth2: Option<OAuthOptions>,
    /// TLS mode. Default: `implicit` for port 465, `starttls` for other ports.
    pub(super) tls: Option<Encryption>,
    /// Subject template. Default: the priority, rule and host. The default subject is the same for
    /// every email about a finding, so email clients show those emails as one thread.
    pub(super) subject: Option<String>,
}

impl ReceiverConfig for SmtpConfig {
    const KIND: &'static str = "smtp";
    const IS_HUMAN_FACING: bool = true;
    const EXAMPLE: &'static str = "smarthost: smtp.example.org:587\nfrom: Tiercel <tiercel@example.org>\nto: [security@example.org]\nauth_username: tiercel\nauth_password_file: /etc/tiercel/secrets/smtp-password";
    type Shared = TlsOptions;

    fn build(self, tls: TlsOptions, context: &Context<'_>) -> Result<BuiltReceiver, OptionError> {
        Ok(BuiltReceiver::Notifier(Box::new(
            self.notifier(&tls, context.external_url)?,
        )))
    }
}

impl SmtpConfig {
    /// Validates the options and builds the receiver.
    pub(super) fn notifier(
        self,
        tls_options: &TlsOptions,
        external_url: Option<&str>,
    ) -> Result<SmtpNotifier, OptionError> {
        let server = Endpoint::parse("smarthost", &self.smarthost)?;
        let default = if server.port == SUBMISSIONS_PORT {
            Encryption::Implicit
        } else {
            Encryption::Starttls
        };
        let encryption = self.tls.unwrap_or(default);
        let server = server.with_tls(tls_options, encryption != Encryption::None)?;

        let credentials = credentials(self.auth_username, self.auth_password_file, self.oauth2)?;
        if credentials.is_some() && encryption == Encryption::None {
            return Err(OptionError {
                key: "tls",
                reason: "authentication requires `starttls` or `implicit`".to_owned(),
            });
        }

        if self.hello.as_ref().is_some_and(|name| {
            name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_graphic())
        }) {
            return Err(OptionError {
                key: "hello",
                reason: "expected a hostname".to_owned(),
            });
        }
        if self.to.is_empty() {
            return Err(OptionError {
                key: "to",
                reason: "expected at least one address".to_owned(),
            });
        }

        let subject = self.subject.as_deref().unwrap_or(DEFAULT_SUBJECT);
        let templates = MailTemplates {
            from: parse_mailbox("from", &self.from)?,
            to: self
                .to
                .iter()
                .map(|address| parse_mailbox("to", address))
                .collect::<Result<_, _>>()?,
            subject: Template::text(subject).map_err(|error| OptionError::new("subject", error))?,
            text: Template::text(include_str!("mail.txt"))
                .expect("built-in template should be valid"),
            html: Template::html(include_str!("mail.html"))
                .expect("built-in template should be valid"),
            external_url: external_url.map(str::to_owned),
        };

        Ok(SmtpNotifier {
            server,
            hello: self.hello,
            encryption,
            credentials,
            templates,
            warning: Default::default(),
        })
    }
}

/// Validates the authentication options. Either all must be unset, or the username must be set
/// along with a password file or an OAuth client. The password file is checked here and reread for
/// each login.
fn credentials(
    username: Option<String>,
    password_file: Option<PathBuf>,
    oauth: Option<OAuthOptions>,
) -> Result<Option<Credentials>, OptionError> {
    let error = |key, reason: &str| OptionError {
        key,
        reason: reason.to_owned(),
    };

    match (username, password_file, oauth) {
        (None, None, None) => Ok(None),
        (Some(username), Some(path), None) => {
            read_password(&path)
                .map_err(|cause| error("auth_password_file", &format!("{cause:#}")))?;
            let secret = Secret::PasswordFile(path);
            Ok(Some(Credentials { username, secret }))
        }
        (Some(username), None, Some(oauth)) => {
            let secret = Secret::Token(oauth.source()?.into());
            Ok(Some(Credentials { username, secret }))
        }
        (_, Some(_), Some(_)) => Err(error("oauth2", "cannot be used with `auth_password_file`")),
        (Some(_), None, None) => Err(error(
            "auth_username",
            "requires `auth_password_file` or `oauth2`",
        )),
        (None, Some(_), None) => Err(error("auth_password_file", "requires `auth_username`")),
        (None, None, Some(_)) => Err(error("oauth2", "requires `auth_username`")),
    }
}

/// Parses an ASCII address. Non-ASCII addresses need the SMTPUTF8 extension, which many servers
/// don't support.
fn parse_mailbox(key: &'static str, text: &str) -> Result<Mailbox, OptionError> {
    let mailbox = text
        .parse::<Mailbox>()
        .ok()
        .filter(|mailbox| mailbox.email.to_string().is_ascii());
    mailbox.ok_or_else(|| OptionError {
        key,
        reason: format!("expected an address such as `Name <name@example.org>`, found `{text}`"),
    })
}
