//! TCP, TLS and UDP transport for non-HTTP receivers.

use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use anyhow::Context;
use tiercel_http_client::{OptionError, SummarizedError, TlsOptions, describe_tls_error};
use tiercel_tls::HandshakeError;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UdpSocket};
use tokio_rustls::TlsConnector;
#[cfg(feature = "brokers")]
use tokio_rustls::rustls::ClientConfig;

use crate::DeliveryError;

/// Shorter than the delivery timeout, so that a message whose connection attempt hangs is reported
/// as definitely not delivered.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Sending pauses after this many bytes of datagrams. A typical server has a 208 KiB receive buffer
/// and drops datagrams that don't fit.
const BURST_BYTES_MAX: usize = 32 * 1024;
const BURST_PAUSE: Duration = Duration::from_millis(2);

/// How long to wait for an ICMP port unreachable message. This is the only error that UDP reports,
/// and a firewall may block it.
const ICMP_TIMEOUT: Duration = Duration::from_millis(50);

/// A TCP connection, with or without TLS.
pub(super) trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Connection for S {}

/// A server address with an optional TLS configuration.
#[derive(Clone)]
pub(super) struct Endpoint {
    pub(super) host: String,
    pub(super) port: u16,
    tls: Option<TlsConnector>,
}

impl Endpoint {
    /// Parses `host:port`. `key` names the option, for error messages.
    pub(super) fn parse(key: &'static str, text: &str) -> Result<Self, OptionError> {
        let invalid = || OptionError {
            key,
            reason: format!("expected host:port, such as server.example.org:1234, found `{text}`"),
        };

        let (host, port) = text.rsplit_once(':').ok_or_else(invalid)?;
        let port: u16 = port.parse().map_err(|_| invalid())?;
        let host = host.trim_start_matches('[').trim_end_matches(']');
        if host.is_empty() || host.contains(['/', ' ']) || port == 0 {
            return Err(invalid());
        }

        Ok(Self {
            host: host.to_owned(),
            port,
            tls: None,
        })
    }

    /// Configures TLS if `enabled` is true. Otherwise, fails if any TLS option is set.
    pub(super) fn with_tls(
        mut self,
        options: &TlsOptions,
        enabled: bool,
    ) -> Result<Self, OptionError> {
        if enabled {
            self.tls = Some(TlsConnector::from(Arc::new(options.client_config()?)));
        } else if *options != TlsOptions::default() {
            let key = if options.ca_file.is_some() {
                "ca_file"
            } else {
                "cert_file"
            };
            return Err(OptionError {
                key,
                reason: "TLS is disabled; remove this option".to_owned(),
            });
        }
        Ok(self)
    }

    /// Returns the TLS configuration, for client libraries that open their own connections.
    #[cfg(feature = "brokers")]
    pub(super) fn tls_config(&self) -> Option<Arc<ClientConfig>> {
        self.tls.as_ref().map(|tls| tls.config().clone())
    }

    /// Opens a connection without TLS.
    pub(super) async fn connect(&self) -> anyhow::Result<TcpStream> {
        let result = tokio::time::timeout(
            CONNECT_TIMEOUT,
            TcpStream::connect((&*self.host, self.port)),
        )
        .await;
        result
            .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
            .map_err(|error| {
                let message = format!("failed to connect to {self}: {error}");
                SummarizedError::in_own_words(message).into()
            })
    }

    /// Performs the TLS handshake if TLS is enabled.
    pub(super) async fn maybe_start_tls(
        &self,
        stream: TcpStream,
    ) -> anyhow::Result<Box<dyn Connection>> {
        let Some(tls) = &self.tls else {
            return Ok(Box::new(stream));
        };
        let name = self
            .host
            .clone()
            .try_into()
            .with_context(|| format!("invalid hostname `{}`", self.host))?;

        let handshake = tokio::time::timeout(CONNECT_TIMEOUT, tls.connect(name, stream)).await;
        let error = match handshake {
            Ok(Ok(stream)) => return Ok(Box::new(stream)),
            Ok(Err(error)) => HandshakeError::from_io(&error),
            Err(_) => HandshakeError::Timeout,
        };
        let cause = describe_tls_error(&error);
        let message = format!("failed to start TLS with {self}: {cause}");
        Err(SummarizedError::in_own_words(message).into())
    }

    /// Sends one datagram per message.
    pub(super) async fn send_datagrams(&self, messages: &[String]) -> Result<(), DeliveryError> {
        let socket = self
            .open_socket()
            .await
            .map_err(|error| self.send_error(false, error))?;

        let mut burst_bytes = 0;
        for (sent, message) in messages.iter().enumerate() {
            if burst_bytes + message.len() > BURST_BYTES_MAX {
                tokio::time::sleep(BURST_PAUSE).await;
                burst_bytes = 0;
            }
            burst_bytes += message.len();
            socket
                .send(message.as_bytes())
                .await
                .map_err(|error| self.send_error(sent > 0, error))?;
        }

        match tokio::time::timeout(ICMP_TIMEOUT, socket.recv(&mut [0])).await {
            Ok(Err(error)) => Err(self.send_error(messages.len() > 1, error)),
            Ok(Ok(_)) | Err(_) => Ok(()),
        }
    }

    async fn open_socket(&self) -> io::Result<UdpSocket> {
        let mut addresses = tokio::net::lookup_host((&*self.host, self.port)).await?;
        let address = addresses.next().ok_or(io::ErrorKind::HostUnreachable)?;
        let any_address = if address.is_ipv4() {
            "0.0.0.0:0"
        } else {
            "[::]:0"
        };
        let socket = UdpSocket::bind(any_address).await?;
        socket.connect(address).await?;
        Ok(socket)
    }

    pub(super) fn send_error(&self, may_have_arrived: bool, error: io::Error) -> DeliveryError {
        let error = anyhow::Error::new(error).context(format!("failed to send to {self}"));
        DeliveryError::retryable(may_have_arrived, error)
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port, .. } = self;
        if host.contains(':') {
            write!(formatter, "[{host}]:{port}")
        } else {
            write!(formatter, "{host}:{port}")
        }
    }
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, formatter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_requires_host_and_port() {
        for text in ["mail.example.org:587", "10.0.0.1:25", "[2001:db8::1]:6514"] {
            assert_eq!(Endpoint::parse("address", text).unwrap().to_string(), text);
        }
        for text in [
            "mail.example.org",
            ":25",
            "mail:smtp",
            "mail:0",
            "tcp://mail:25",
            "2001:db8::x",
        ] {
            Endpoint::parse("address", text).unwrap_err();
        }
    }
}
