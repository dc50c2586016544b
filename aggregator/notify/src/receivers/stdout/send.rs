//! Writes and flushes lines.

use std::fmt;
use std::time::Duration;

use anyhow::Context;
use futures::future::BoxFuture;
use tiercel_alert::Text;
use tiercel_state::Notification;
use tokio::io::{AsyncWrite, AsyncWriteExt, Stdout};
use tokio::sync::Mutex;

use crate::message::document;
use crate::{DeliveryError, Notifier, Receiver};

/// Writes block while the pipe is full, so they need a timeout.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// Writes one line at a time.
pub(crate) struct StdoutNotifier<W = Stdout> {
    writer: Mutex<W>,
    timeout: Duration,
}

impl StdoutNotifier {
    pub(crate) fn new() -> Self {
        Self::with_writer(tokio::io::stdout(), WRITE_TIMEOUT)
    }
}

impl<W: AsyncWrite + Unpin + Send> StdoutNotifier<W> {
    pub(super) fn with_writer(writer: W, timeout: Duration) -> Self {
        Self {
            writer: Mutex::new(writer),
            timeout,
        }
    }

    async fn write(&self, line: &str) -> anyhow::Result<()> {
        let mut writer = self.writer.lock().await;
        writer
            .write_all(line.as_bytes())
            .await
            .context("failed to write to standard output")?;
        writer
            .flush()
            .await
            .context("failed to flush standard output")
    }
}

impl<W> fmt::Debug for StdoutNotifier<W> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("StdoutNotifier")
    }
}

impl<W: AsyncWrite + Unpin + Send> Receiver for StdoutNotifier<W> {
    fn target(&self) -> String {
        "standard output".to_owned()
    }

    fn timeout(&self) -> Duration {
        self.timeout
    }
}

impl<W: AsyncWrite + Unpin + Send> Notifier for StdoutNotifier<W> {
    fn deliver<'a>(
        &'a self,
        notification: &'a Notification,
    ) -> BoxFuture<'a, Result<Option<Text>, DeliveryError>> {
        Box::pin(async move {
            let line = document::render(notification) + "\n";
            match tokio::time::timeout(self.timeout, self.write(&line)).await {
                Ok(result) => result
                    .map(|()| None)
                    .map_err(|error| DeliveryError::retryable(true, error)),
                Err(elapsed) => Err(DeliveryError::retryable(
                    true,
                    anyhow::Error::new(elapsed).context("timed out writing to standard output"),
                )),
            }
        })
    }
}
