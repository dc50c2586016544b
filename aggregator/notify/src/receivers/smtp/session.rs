//! A minimal SMTP client (RFC 5321). We use `lettre` only to build messages, because its transport
//! verifies certificates differently from our other receivers and doesn't report whether a failed
//! email may have arrived.

use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use tiercel_http_client::SummarizedError;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufStream};

use crate::receivers::endpoint::Connection;
use crate::receivers::oauth::OAuthTokenSource;

/// Maximum reply size. RFC 5321 limits a line to 512 bytes. The EHLO reply has one line per
/// extension, and servers advertise about 15 extensions.
const REPLY_BYTES_MAX: u64 = 16 * 1024;

/// SMTP AUTH credentials.
#[derive(Debug)]
pub(super) struct Credentials {
    pub(super) username: String,
    pub(super) secret: Secret,
}

#[derive(Debug)]
pub(super) enum Secret {
    PasswordFile(PathBuf),
    Token(Box<OAuthTokenSource>),
}

pub(super) fn read_password(file: &Path) -> anyhow::Result<String> {
    let path = file.display();
    let text =
        tiercel_disk::read_to_string(file).with_context(|| format!("failed to read {path}"))?;
    let password = text.trim_end_matches(['\r', '\n']);
    ensure!(!password.is_empty(), "{path} is empty");
    Ok(password.to_owned())
}

/// A connection to a server that has sent its greeting.
pub(super) struct Session<S> {
    stream: BufStream<S>,
}

/// The reply to a command.
#[derive(Debug)]
pub(super) struct Reply {
    code: u16,
    lines: Vec<String>,
}

impl<S: Connection> Session<S> {
    /// Reads the greeting.
    pub(super) async fn start(stream: S) -> anyhow::Result<Self> {
        let mut session = Self {
            stream: BufStream::new(stream),
        };
        session.read_reply().await?.require_ok("the connection")?;
        Ok(session)
    }

    /// Sends STARTTLS and returns the stream for the handshake. Any buffered plaintext from the
    /// server is discarded.
    pub(super) async fn starttls(mut self, ehlo_command: &str) -> anyhow::Result<S> {
        self.command(ehlo_command).await?.require_ok("EHLO")?;
        self.command("STARTTLS").await?.require_ok("STARTTLS")?;
        Ok(self.stream.into_inner())
    }

    /// Continues after STARTTLS, without a greeting.
    pub(super) fn resume(stream: S) -> Self {
        Self {
            stream: BufStream::new(stream),
        }
    }

    /// Sends EHLO, then authenticates if there are credentials.
    pub(super) async fn log_in(
        &mut self,
        ehlo_command: &str,
        credentials: Option<&Credentials>,
    ) -> anyhow::Result<()> {
        let extensions = self.command(ehlo_command).await?.require_ok("EHLO")?;
        let Some(Credentials { username, secret }) = credentials else {
            return Ok(());
        };
        let password = match secret {
            Secret::PasswordFile(path) => read_password(path)?,
            Secret::Token(source) => {
                return self.log_in_with_token(username, &source.get().await?).await;
            }
        };

        // Use PLAIN unless the server offers only LOGIN. SMTP keywords are case-insensitive.
        let mechanisms = extensions
            .lines
            .iter()
            .map(|line| line.to_ascii_uppercase())
            .find(|line| line.starts_with("AUTH"))
            .unwrap_or_default();
        let supports = |name| {
            mechanisms
                .split([' ', '='])
                .any(|mechanism| mechanism == name)
        };
        let reply = if supports("LOGIN") && !supports("PLAIN") {
            self.command("AUTH LOGIN").await?.require_ok("AUTH LOGIN")?;
            self.command(&STANDARD.encode(username))
                .await?
                .require_ok("the username")?;
            self.command(&STANDARD.encode(password)).await?
        } else {
            self.command(&format!(
                "AUTH PLAIN {}",
                STANDARD.encode(format!("\0{username}\0{password}"))
            ))
            .await?
        };
        reply.require_ok("the username or password").map(drop)
    }

    /// Logs in with XOAUTH2: https://developers.google.com/workspace/gmail/imap/xoauth2-protocol
    async fn log_in_with_token(&mut self, username: &str, token: &str) -> anyhow::Result<()> {
        let response = STANDARD.encode(format!("user={username}\x01auth=Bearer {token}\x01\x01"));
        // Send the token on its own line, because it can exceed the command length limit.
        self.command("AUTH XOAUTH2")
            .await?
            .require_ok("AUTH XOAUTH2")?;
        let mut reply = self.command(&response).await?;
        // A server that rejects the token first sends a challenge, which needs an empty response.
        if reply.code == 334 {
            reply = self.command("").await?;
        }
        reply.require_ok("the username or token").map(drop)
    }

    pub(super) async fn command(&mut self, command: &str) -> io::Result<Reply> {
        self.stream
            .write_all(format!("{command}\r\n").as_bytes())
            .await?;
        self.stream.flush().await?;
        self.read_reply().await
    }

    /// Sends the message, applying dot-stuffing. Call this after `DATA`.
    pub(super) async fn send_message(&mut self, mail: &[u8]) -> io::Result<Reply> {
        for line in mail.split_inclusive(|byte| *byte == b'\n') {
            if line.starts_with(b".") {
                self.stream.write_all(b".").await?;
            }
            self.stream.write_all(line).await?;
        }
        // The message ends with a newline, so the terminating dot is on its own line.
        self.command(".").await
    }

    /// Ends the session without waiting for the reply.
    pub(super) async fn quit(&mut self) -> io::Result<()> {
        self.stream.write_all(b"QUIT\r\n").await?;
        self.stream.flush().await
    }

    /// Reads one reply, which may span multiple lines.
    async fn read_reply(&mut self) -> io::Result<Reply> {
        let mut input = (&mut self.stream).take(REPLY_BYTES_MAX);
        let mut lines = Vec::new();
        loop {
            let mut line = Vec::new();
            input.read_until(b'\n', &mut line).await?;
            if !line.ends_with(b"\n") {
                let reason = if input.limit() == 0 {
                    "the server's reply is too long"
                } else {
                    "the server closed the connection"
                };
                return Err(io::Error::new(io::ErrorKind::UnexpectedEof, reason));
            }

            // Each line is a three-digit code, a separator (`-` if more lines follow, otherwise a
            // space) and text.
            let line = String::from_utf8_lossy(&line);
            let parts = line
                .trim_end()
                .split_at_checked(3)
                .and_then(|(code, text)| Some((code.parse().ok()?, text)));
            let Some((code, text)) = parts else {
                return Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    "the server sent an invalid SMTP reply",
                ));
            };

            lines.push(text.get(1..).unwrap_or_default().to_owned());
            if !text.starts_with('-') {
                return Ok(Reply { code, lines });
            }
        }
    }
}

impl Reply {
    /// Whether the server accepted the command or is waiting for more input.
    pub(super) fn is_positive(&self) -> bool {
        self.code < 400
    }

    /// Whether retrying is pointless. Excludes 530 (authentication required), since an operator can
    /// fix the configuration.
    pub(super) fn is_permanent(&self) -> bool {
        self.code >= 500 && self.code != 530
    }

    /// Converts a negative reply to an error that includes `description`.
    fn require_ok(self, description: &str) -> anyhow::Result<Self> {
        ensure!(self.is_positive(), self.rejection(description));
        Ok(self)
    }

    pub(super) fn rejection(&self, description: &str) -> SummarizedError {
        let summary = format!("the server rejected {description}: {}", self.code);
        let message = format!("{summary} {}", self.lines.join(" "));
        SummarizedError { summary, message }
    }
}
