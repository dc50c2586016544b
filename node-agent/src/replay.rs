//! Evaluates capture files as fast as possible.

use std::num::NonZeroUsize;
use std::path::Path;
use std::thread;

use jiff::tz::TimeZone;
use tiercel_agent_capture::Progress;
use tiercel_alert::Alert;
use tiercel_detection::{Engine, OutputContext, RuleSet};

use crate::detect::Detector;
use crate::input::Input;
use crate::scap;

/// Maximum number of event batches in flight between the reader thread and the evaluating thread.
/// The reader blocks at this limit.
const BATCHES_MAX: usize = 8;

/// The result of a replay.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReplayStats {
    /// Events that were read. In older `.scap` files, most enter events are merged into their exit
    /// events, and are not counted separately.
    pub events: u64,
    /// Events dropped while recording a `.tcap` file.
    pub dropped: u64,
}

/// Evaluates a `.tcap` or `.scap` file on up to `threads` threads, passing alerts to `output` in
/// event order.
///
/// # Errors
/// If `output` fails or the file is corrupt. For a `.scap` file, alerts up to the point of
/// corruption are still emitted.
pub fn replay(
    path: &Path,
    rules: RuleSet,
    threads: NonZeroUsize,
    mut output: impl FnMut(Alert) -> anyhow::Result<()>,
) -> anyhow::Result<ReplayStats> {
    if scap::is_scap(path)? {
        replay_scap(path, rules, &mut output)
    } else {
        replay_tcap(path, rules, threads, &mut output)
    }
}

type Output<'a> = &'a mut dyn FnMut(Alert) -> anyhow::Result<()>;

fn replay_tcap(
    path: &Path,
    rules: RuleSet,
    threads: NonZeroUsize,
    output: Output<'_>,
) -> anyhow::Result<ReplayStats> {
    let Input {
        mut source,
        enricher,
        context,
        ..
    } = Input::recording(path)?;
    let mut detector = Detector::new(enricher, rules, context);

    let read = |batch: &mut Vec<_>| {
        batch.clear();
        Ok(source.next_batch(batch)?.progress != Progress::Finished)
    };
    read_ahead(threads, read, |batch| {
        detector
            .handle(batch)
            .into_iter()
            .try_for_each(&mut *output)
    })?;

    Ok(ReplayStats {
        events: detector.counters().received,
        dropped: source.drops().dropped(),
    })
}

/// Replays a `.scap` file on one thread: passing an event to another core would cost as much as
/// decoding or evaluating it.
fn replay_scap(path: &Path, rules: RuleSet, output: Output<'_>) -> anyhow::Result<ReplayStats> {
    let (hostname, records) = scap::read(path, &rules)?;
    let context = OutputContext::new(hostname.into(), TimeZone::system());
    let mut engine = Engine::new(rules, context);

    let mut alerts = Vec::new();
    let mut events = 0;
    for record in records {
        events += 1;
        if let (_, Some(event)) = &record? {
            engine.evaluate(event, &mut alerts);
            alerts.drain(..).try_for_each(&mut *output)?;
        }
    }
    Ok(ReplayStats { events, dropped: 0 })
}

/// Calls `read` and then `evaluate` for each batch, until `read` returns false or either fails.
///
/// With multiple threads, `read` runs on its own thread. Used batches are sent back to it, because
/// memory is cheaper to free on the thread that allocated it.
fn read_ahead<T: Send>(
    threads: NonZeroUsize,
    mut read: impl FnMut(&mut Vec<T>) -> anyhow::Result<bool> + Send,
    mut evaluate: impl FnMut(&[T]) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    if threads == NonZeroUsize::MIN {
        let mut batch = Vec::new();
        loop {
            // The events before a read error are still evaluated.
            let has_more = read(&mut batch);
            evaluate(&batch)?;
            if !has_more? {
                return Ok(());
            }
        }
    }

    thread::scope(|scope| {
        let (filled_tx, filled_rx) = crossbeam_channel::bounded(BATCHES_MAX);
        let (used_tx, used_rx) = crossbeam_channel::bounded(BATCHES_MAX);
        let reader = scope.spawn(move || {
            // Start with `BATCHES_MAX` new batches, then recycle the used ones.
            for mut batch in std::iter::repeat_with(Vec::new)
                .take(BATCHES_MAX)
                .chain(used_rx)
            {
                let has_more = read(&mut batch);
                if filled_tx.send(batch).is_err() || !has_more? {
                    break;
                }
            }
            Ok(())
        });

        for batch in filled_rx {
            evaluate(&batch)?;
            // This fails only if the reader has finished.
            drop(used_tx.send(batch));
        }
        reader.join().expect("panics abort the process")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Feeds the batches `[1]`, `[2]`, ... through `read_ahead` until reading or evaluation fails.
    #[track_caller]
    fn check(read_fails_at: usize, evaluation_fails_at: usize, expected_error: &str) {
        for threads in [1, 2] {
            let mut number = 0;
            let read = |batch: &mut Vec<usize>| {
                number += 1;
                *batch = vec![number];
                anyhow::ensure!(number < read_fails_at, "corrupt");
                Ok(true)
            };
            let mut evaluated = Vec::new();
            let result = read_ahead(NonZeroUsize::new(threads).unwrap(), read, |batch| {
                evaluated.extend_from_slice(batch);
                anyhow::ensure!(evaluated.len() < evaluation_fails_at, "closed");
                Ok(())
            });
            assert_eq!(result.unwrap_err().to_string(), expected_error);
            assert_eq!(
                evaluated,
                (1..=read_fails_at.min(evaluation_fails_at)).collect::<Vec<_>>()
            );
        }
    }

    #[test]
    fn evaluates_events_before_read_error_in_order() {
        check(100, usize::MAX, "corrupt");
    }

    #[test]
    fn failing_output_stops_the_reader() {
        check(usize::MAX, 100, "closed");
    }
}
