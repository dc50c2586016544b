//! The commands of SMTP (RFC 5321). The client library builds the mail, but it verifies
//! certificates in another way than our other receivers, and does not say whether a mail may have
//! arrived.

use std::fmt;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufStream};

use crate::receivers::endpoint::Connection;
use crate::receivers::oauth::OAuthTokenSource;

/// Largest reply. RFC 5321 limits a line to 512 bytes, and servers announce about 15 extensions.
const REPLY_BYTES_MAX: u64 = 16 * 1024;

/// How to log in.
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
    let text = fs::read_to_string(file).with_context(|| format!("failed to read {path}"))?;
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
        session.read_reply().await?.require_ok("connection")?;
        Ok(session)
    }

    /// Sends STARTTLS and returns the stream for the handshake. Whatever else the server has sent
    /// without encryption is discarded.
    pub(super) async fn starttls(mut self, hello: &str) -> anyhow::Result<S> {
        self.command(hello).await?.require_ok("EHLO")?;
        self.command("STARTTLS").await?.require_ok("STARTTLS")?;
        Ok(self.stream.into_inner())
    }

    /// Continues after STARTTLS, without a greeting.
    pub(super) fn resume(stream: S) -> Self {
        Self {
            stream: BufStream::new(stream),
        }
    }

    /// Introduces the client and authenticates it.
    pub(super) async fn log_in(
        &mut self,
        hello: &str,
        credentials: Option<&Credentials>,
    ) -> anyhow::Result<()> {
        let extensions = self.command(hello).await?.require_ok("EHLO")?;
        let Some(Credentials { username, secret }) = credentials else {
            return Ok(());
        };
        let password = match secret {
            Secret::PasswordFile(path) => read_password(path)?,
            Secret::Token(source) => {
                return self.log_in_with_token(username, &source.get().await?).await;
            }
        };

        // PLAIN is used unless the server offers only LOGIN. Keywords of SMTP can have any case.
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
                .require_ok("user name")?;
            self.command(&STANDARD.encode(password)).await?
        } else {
            self.command(&format!(
                "AUTH PLAIN {}",
                STANDARD.encode(format!("\0{username}\0{password}"))
            ))
            .await?
        };
        reply.require_ok("user name or password").map(drop)
    }

    /// Logs in with XOAUTH2: https://developers.google.com/workspace/gmail/imap/xoauth2-protocol
    async fn log_in_with_token(&mut self, username: &str, token: &str) -> anyhow::Result<()> {
        let response = STANDARD.encode(format!("user={username}\x01auth=Bearer {token}\x01\x01"));
        // The token is sent on its own line, because it is longer than a command may be.
        self.command("AUTH XOAUTH2")
            .await?
            .require_ok("AUTH XOAUTH2")?;
        let mut reply = self.command(&response).await?;
        // A server that rejects the token first sends a challenge, which needs an empty response.
        if reply.code == 334 {
            reply = self.command("").await?;
        }
        reply.require_ok("user name or token").map(drop)
    }

    pub(super) async fn command(&mut self, command: &str) -> io::Result<Reply> {
        self.stream
            .write_all(format!("{command}\r\n").as_bytes())
            .await?;
        self.stream.flush().await?;
        self.read_reply().await
    }

    /// Sends the mail after `DATA`.
    pub(super) async fn content(&mut self, mail: &[u8]) -> io::Result<Reply> {
        for line in mail.split_inclusive(|byte| *byte == b'\n') {
            if line.starts_with(b".") {
                self.stream.write_all(b".").await?;
            }
            self.stream.write_all(line).await?;
        }
        // The mail ends with a line break, so the dot that ends it is on a line of its own.
        self.command(".").await
    }

    /// Ends the session without waiting for the reply.
    pub(super) async fn quit(&mut self) -> io::Result<()> {
        self.stream.write_all(b"QUIT\r\n").await?;
        self.stream.flush().await
    }

    /// Reads one reply of the server, which can have several lines.
    async fn read_reply(&mut self) -> io::Result<Reply> {
        let mut input = (&mut self.stream).take(REPLY_BYTES_MAX);
        let mut lines = Vec::new();
        loop {
            let mut line = Vec::new();
            input.read_until(b'\n', &mut line).await?;
            if !line.ends_with(b"\n") {
                let reason = if input.limit() == 0 {
                    "the reply of the server is too long"
                } else {
                    "the server closed the connection"
                };
                return Err(io::Error::new(io::ErrorKind::UnexpectedEof, reason));
            }

            // A line is a code of three digits, then `-` if further lines follow or else a space,
            // and then a text.
            let line = String::from_utf8_lossy(&line);
            let parts = line
                .trim_end()
                .split_at_checked(3)
                .and_then(|(code, text)| Some((code.parse().ok()?, text)));
            let Some((code, text)) = parts else {
                return Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    "the server does not use SMTP",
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
    /// Whether the server accepted the command, or asks for its next part.
    pub(super) fn is_positive(&self) -> bool {
        self.code < 400
    }

    /// Whether repeating the command is useless. Code 530, missing authentication, does not count,
    /// because an operator can correct the configuration.
    pub(super) fn is_permanent(&self) -> bool {
        self.code >= 500 && self.code != 530
    }

    /// Returns the reply if it is positive, and otherwise fails because `subject` was rejected.
    fn require_ok(self, subject: &str) -> anyhow::Result<Self> {
        ensure!(self.is_positive(), "the server rejected {subject}: {self}");
        Ok(self)
    }
}

impl fmt::Display for Reply {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} {}", self.code, self.lines.join(" "))
    }
}
