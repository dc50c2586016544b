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

/// The number of batches of a `.tcap` file that exist at the same time. The reader waits when all
/// batches are filled.
const BATCHES: usize = 8;

/// The result of a replay.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Replayed {
    /// Events that were read. In older `.scap` files, most enter events are merged into their exit
    /// events, and are not counted separately.
    pub events: u64,
    /// Events that are missing in a `.tcap` file.
    pub dropped: u64,
}

/// Evaluates a `.tcap` or `.scap` file on at most this number of threads, and passes the alerts to
/// `output` in the order of their events.
///
/// # Errors
/// If `output` fails, or the file is damaged. The alerts before the damage in a `.scap` file are
/// passed first.
pub fn replay(
    path: &Path,
    rules: RuleSet,
    threads: NonZeroUsize,
    mut output: impl FnMut(Alert) -> anyhow::Result<()>,
) -> anyhow::Result<Replayed> {
    if scap::is_scap(path)? {
        replay_scap(path, rules, &mut output)
    } else {
        replay_tcap(path, rules, threads, &mut output)
    }
}

type Output<'a> = &'a mut dyn FnMut(Alert) -> anyhow::Result<()>;

/// Evaluates the rules for the events of a recording of this agent, and passes the alerts to
/// `output`.
fn replay_tcap(
    path: &Path,
    rules: RuleSet,
    threads: NonZeroUsize,
    output: Output<'_>,
) -> anyhow::Result<Replayed> {
    let Input {
        mut source,
        enricher,
        context,
        ..
    } = Input::recording(path)?;
    let mut detector = Detector::new(enricher, rules, context);

    // `read` fills the batch, and returns whether more events follow. With several threads,
    // `read_ahead` calls it while the previous batch is evaluated.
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

    Ok(Replayed {
        events: detector.counters().received,
        dropped: source.drops().dropped(),
    })
}

/// Replays a `.scap` file on one thread: passing an event to another core would cost as much as
/// decoding or evaluating it.
fn replay_scap(path: &Path, rules: RuleSet, output: Output<'_>) -> anyhow::Result<Replayed> {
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
    Ok(Replayed { events, dropped: 0 })
}

/// Calls `read` and then `evaluate` for each batch, until `read` returns false or either fails.
///
/// With several threads, `read` runs on a thread of its own. That thread gets the used batches
/// back, because memory is freed faster by the thread that has allocated it.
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
        let (to_evaluation, filled) = crossbeam_channel::bounded(BATCHES);
        let (to_reader, used) = crossbeam_channel::bounded(BATCHES);
        let reader = scope.spawn(move || {
            // The reader fills `BATCHES` new batches, and after that the ones that come back.
            for mut batch in std::iter::repeat_with(Vec::new).take(BATCHES).chain(used) {
                let has_more = read(&mut batch);
                if to_evaluation.send(batch).is_err() || !has_more? {
                    break;
                }
            }
            Ok(())
        });

        for batch in filled {
            evaluate(&batch)?;
            // This fails only if the reader has finished.
            drop(to_reader.send(batch));
        }
        reader.join().expect("a panic ends the process")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Passes the batches `[1]`, `[2]`, ... through `read_ahead`. Reading fails at the batch
    /// `last_read`, and evaluation at `last_evaluated`. `expected` is the resulting error.
    #[track_caller]
    fn check(last_read: usize, last_evaluated: usize, expected: &str) {
        for threads in [1, 2] {
            let mut number = 0;
            let read = |batch: &mut Vec<usize>| {
                number += 1;
                *batch = vec![number];
                anyhow::ensure!(number < last_read, "damaged");
                Ok(true)
            };
            let mut evaluated = Vec::new();
            let result = read_ahead(NonZeroUsize::new(threads).unwrap(), read, |batch| {
                evaluated.extend_from_slice(batch);
                anyhow::ensure!(evaluated.len() < last_evaluated, "closed");
                Ok(())
            });
            assert_eq!(result.unwrap_err().to_string(), expected);
            assert_eq!(
                evaluated,
                (1..=last_read.min(last_evaluated)).collect::<Vec<_>>()
            );
        }
    }

    #[test]
    fn events_before_damage_are_evaluated_in_order() {
        check(100, usize::MAX, "damaged");
    }

    #[test]
    fn failing_output_stops_the_reader() {
        check(usize::MAX, 100, "closed");
    }
}
