//! Connections of receivers that do not use HTTP.

use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use anyhow::{Context, anyhow};
use tiercel_http_client::{OptionError, TlsOptions, describe_tls_error};
use tiercel_tls::HandshakeError;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UdpSocket};
use tokio_rustls::TlsConnector;
#[cfg(feature = "brokers")]
use tokio_rustls::rustls::ClientConfig;

use crate::DeliveryError;

/// Time limit for connecting. It expires before the limit of the whole attempt, so that a hanging
/// connection attempt is reported as "nothing was delivered".
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// After this many bytes of datagrams, the sender pauses. The usual receive buffer of a server has
/// 208 KiB, and what does not fit into it is lost.
const BURST_BYTES_MAX: usize = 32 * 1024;
const BURST_PAUSE: Duration = Duration::from_millis(2);

/// How long to wait for the ICMP message with which a host reports that nothing listens on the
/// port. This is the only error that UDP has, and a firewall may suppress it.
const ICMP_TIMEOUT: Duration = Duration::from_millis(50);

/// A TCP connection, with or without TLS.
pub(super) trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Connection for S {}

/// The address of a server, and the configuration of TLS if connections to it use TLS.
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
            reason: format!(
                "expected a host and a port, such as server.example.org:1234, found `{text}`"
            ),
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

    /// Enables TLS with `options` if `is_used`. Otherwise fails if any TLS option is set.
    pub(super) fn with_tls(
        mut self,
        options: &TlsOptions,
        is_used: bool,
    ) -> Result<Self, OptionError> {
        if is_used {
            self.tls = Some(TlsConnector::from(Arc::new(options.client_config()?)));
        } else if *options != TlsOptions::default() {
            let key = if options.ca_file.is_some() {
                "ca_file"
            } else {
                "cert_file"
            };
            return Err(OptionError {
                key,
                reason: "connections do not use TLS; remove this option".to_owned(),
            });
        }
        Ok(self)
    }

    /// The configuration of TLS for clients that open their connections themselves.
    #[cfg(feature = "brokers")]
    pub(super) fn tls_config(&self) -> Option<Arc<ClientConfig>> {
        self.tls.as_ref().map(|tls| tls.config().clone())
    }

    /// Opens a connection without TLS.
    pub(super) async fn connect(&self) -> anyhow::Result<TcpStream> {
        let connected = tokio::time::timeout(
            CONNECT_TIMEOUT,
            TcpStream::connect((&*self.host, self.port)),
        )
        .await;
        connected
            .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
            .with_context(|| format!("failed to connect to {self}"))
    }

    /// Starts TLS on a connection, if it is configured.
    pub(super) async fn encrypt(&self, stream: TcpStream) -> anyhow::Result<Box<dyn Connection>> {
        let Some(tls) = &self.tls else {
            return Ok(Box::new(stream));
        };
        let name = self
            .host
            .clone()
            .try_into()
            .with_context(|| format!("`{}` is not a host name", self.host))?;

        let encrypted = tokio::time::timeout(CONNECT_TIMEOUT, tls.connect(name, stream)).await;
        let error = match encrypted {
            Ok(Ok(stream)) => return Ok(Box::new(stream)),
            Ok(Err(error)) => HandshakeError::of(&error),
            Err(_) => HandshakeError::Timeout,
        };
        Err(anyhow!(
            "failed to start TLS with {self}: {}",
            describe_tls_error(&error)
        ))
    }

    /// Sends each message in a datagram of its own.
    pub(super) async fn send_datagrams(&self, messages: &[String]) -> Result<(), DeliveryError> {
        let socket = self
            .open_socket()
            .await
            .map_err(|error| self.failed(false, error))?;

        let mut burst = 0;
        for (sent, message) in messages.iter().enumerate() {
            if burst + message.len() > BURST_BYTES_MAX {
                tokio::time::sleep(BURST_PAUSE).await;
                burst = 0;
            }
            burst += message.len();
            socket
                .send(message.as_bytes())
                .await
                .map_err(|error| self.failed(sent > 0, error))?;
        }

        match tokio::time::timeout(ICMP_TIMEOUT, socket.recv(&mut [0])).await {
            Ok(Err(error)) => Err(self.failed(messages.len() > 1, error)),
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

    pub(super) fn failed(&self, may_have_arrived: bool, error: io::Error) -> DeliveryError {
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
    fn address_has_a_host_and_a_port() {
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
