//! Applies and saves the watches that the cluster sends.

use std::time::Instant;

use actix::Recipient;
use prost::Message as _;
use tiercel_proto::v1;
use tokio::runtime::Handle;
use tokio::sync::Mutex;
use tokio::time::timeout_at;

use super::RequestError;
use crate::config::{CaptureSource, Config};
use crate::detect::actor::SetWatches;
use crate::rules::SavedFile;
use crate::watches::{WATCHES_FILE, Watches};

#[derive(Debug)]
pub(super) struct WatchUpdater {
    detect: Recipient<SetWatches>,
    /// Locked during an update, so that the saved watches are the active ones.
    file: Mutex<Option<SavedFile>>,
    is_capturing: bool,
}

impl WatchUpdater {
    pub(super) fn new(config: &Config, detect: Recipient<SetWatches>) -> Self {
        let file = config
            .state_directory()
            .map(|directory| SavedFile::new(&directory, WATCHES_FILE));
        Self {
            detect,
            file: Mutex::new(file),
            is_capturing: matches!(config.capture.source, CaptureSource::Kernel { .. }),
        }
    }

    pub(super) fn update(
        &self,
        message: &v1::Watches,
        deadline: Instant,
    ) -> Result<(), RequestError> {
        let watches = Watches::parse(message).map_err(RequestError::InvalidWatches)?;
        let update = async {
            let mut file = self.file.lock().await;
            if let Some(file) = file.as_mut() {
                file.save((!message.watches.is_empty()).then(|| message.encode_to_vec()));
            }
            self.detect.send(SetWatches(watches)).await
        };

        match Handle::current().block_on(async { timeout_at(deadline.into(), update).await }) {
            Ok(Ok(())) if self.is_capturing => Ok(()),
            Ok(Ok(())) => Err(RequestError::NotCapturing),
            Ok(Err(_)) | Err(_) => Err(RequestError::Busy),
        }
    }
}
