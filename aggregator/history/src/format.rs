//! The format versions of blocks and the series file.
//!
//! A history format has the number of the [cluster format](tiercel_state::codec) that introduced
//! it, and isn't written until the cluster has been finalized to that number. See
//! `tests/support/upgrade/next-release/history-format.patch` for how to add one.

use std::io;

/// Every released format, oldest first. Never remove one: blocks aren't converted, and evidence can
/// outlive any number of upgrades.
const FORMATS: &[u32] = &[7];

/// Returns the newest format that all members can read.
pub(crate) fn for_cluster(cluster_format: u32) -> u32 {
    let newest = FORMATS.iter().rfind(|format| **format <= cluster_format);
    *newest.unwrap_or(&FORMATS[0])
}

/// Returns the previous release's format, which is safe to write before the cluster's is known.
pub(crate) fn initial() -> u32 {
    for_cluster(tiercel_state::codec::FORMAT - 1)
}

/// Fails if this release can't read `format`. The error doesn't count as corruption, so the data is
/// left alone.
pub(crate) fn check(format: u32) -> io::Result<()> {
    if FORMATS.contains(&format) {
        return Ok(());
    }

    let newest = FORMATS[FORMATS.len() - 1];
    let reason = if format > newest {
        format!("but this release only supports formats up to {newest}; install a newer release")
    } else {
        "which no release supports; move the directory elsewhere to start without it".to_owned()
    };
    Err(io::Error::other(format!("found format {format}, {reason}")))
}
