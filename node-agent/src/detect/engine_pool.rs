//! Evaluates events on several threads and returns the alerts in the order of the events.
//!
//! An event contains everything that rules read, and rules have no state about earlier events. So
//! any engine can evaluate any event. Events are distributed in chunks, and the calling thread
//! evaluates chunks as well when the other threads are busy. Correlations do have state, so only
//! the engine of the calling thread gets the events that match a step of a correlation (the hits).

use std::num::NonZeroUsize;
use std::thread;

use crossbeam_channel::{Receiver, Sender, TrySendError, bounded, unbounded};
use smallvec::SmallVec;
use tiercel_alert::{Alert, Text, Timestamp};
use tiercel_detection::correlation::{CorrelationCounters, Hit};
use tiercel_detection::event::{AuditEvent, Event};
use tiercel_detection::{Engine, OutputContext, RuleSet};

use super::awaiting_hashes::RaisedAlert;
use super::hit_queue::HitQueue;

/// Events in one chunk: about 50 µs of work, ten times the cost of waking a thread.
const CHUNK_EVENTS: usize = 128;

/// The default limit of threads. Further threads would be idle: enrichment, which is sequential,
/// takes almost as long for an event as the evaluation.
const THREADS_MAX: usize = 4;

/// Returns the number of threads that are useful on this machine.
pub fn default_threads() -> NonZeroUsize {
    let cores = thread::available_parallelism().unwrap_or(NonZeroUsize::MIN);
    cores.min(const { NonZeroUsize::new(THREADS_MAX).expect("it is not zero") })
}

/// Engines with the same rules on one or more threads, including the calling thread.
#[derive(Debug)]
pub struct EnginePool {
    engine: Engine,
    workers: Option<Workers>,
    alerts: Vec<RaisedAlert>,
    hits: HitQueue,
}

/// The threads besides the calling thread. They exit when this value is dropped.
#[derive(Debug)]
struct Workers {
    /// The position of the next chunk in the order of events.
    position: usize,
    /// The events of the next chunk, collected so far.
    next: Vec<Event>,
    queue: Sender<Chunk>,
    /// The same queue, from which the calling thread takes chunks that no worker has started.
    unstarted: Receiver<Chunk>,
    evaluated: Receiver<Evaluated>,
    /// Chunks in the queue or being evaluated.
    pending: usize,
    /// The alerts since the last call of `finish`, each list with the position of its chunk.
    results: Vec<(usize, Vec<RaisedAlert>)>,
    /// Allocations of evaluated chunks, for reuse.
    spare: Vec<Vec<Event>>,
}

#[derive(Debug)]
struct Chunk {
    position: usize,
    events: Vec<Event>,
}

#[derive(Debug)]
struct Evaluated {
    position: usize,
    alerts: Vec<RaisedAlert>,
    /// The hits of correlations, each with the index of its event in `events`.
    hits: Vec<(usize, SmallVec<[Hit; 2]>)>,
    /// The events are returned so that the thread that created them also drops them. The reference
    /// counts of shared data then change on one core only.
    events: Vec<Event>,
}

impl EnginePool {
    /// Starts a pool with this number of threads.
    pub fn new(rules: RuleSet, context: OutputContext, threads: NonZeroUsize) -> Self {
        let engine = Engine::new(rules, context);
        let workers =
            NonZeroUsize::new(threads.get() - 1).map(|count| Workers::start(&engine, count));
        Self {
            engine,
            workers,
            alerts: Vec::new(),
            hits: HitQueue::default(),
        }
    }

    /// Takes over the state of the pool with the previous rules: the partial matches of unchanged
    /// correlations, and the events that are queued for correlation. Call it after
    /// [`EnginePool::finish`] of the previous pool.
    pub fn continue_from(&mut self, mut previous: Self) {
        self.engine.continue_from(&mut previous.engine);
        self.hits.unordered = previous.hits.unordered;

        // The queued hits refer to the previous rules, so their events are evaluated again with the
        // new rules. The resulting alerts are discarded: the previous rules have already raised the
        // alerts for these events.
        while let Some((event, _)) = previous.hits.next(None) {
            let hits = self.engine.evaluate_rules(&event, &mut Vec::new()).into();
            self.hits.add((event, hits));
        }
    }

    /// Returns what has happened to each correlation since the last call.
    pub fn take_correlation_counters(
        &mut self,
    ) -> impl Iterator<Item = (&Text, CorrelationCounters)> {
        self.engine.take_correlation_counters()
    }

    /// Returns the number of events that were correlated out of order.
    pub fn unordered(&self) -> u64 {
        self.hits.unordered
    }

    pub fn rules(&self) -> &RuleSet {
        self.engine.rules()
    }

    /// Adds the next event. It is evaluated before [`EnginePool::finish`] returns.
    #[inline]
    pub fn evaluate(&mut self, event: Event) {
        match &mut self.workers {
            None => match evaluate_rules(&mut self.engine, &event, &mut self.alerts) {
                [] => {}
                hits => self.hits.add((event, hits.into())),
            },
            Some(workers) => workers.add(event, &mut self.engine, &mut self.hits),
        }
    }

    /// Finishes the evaluation of all events, and appends the alerts since the last call: first the
    /// alerts of rules, then those of correlations, each in the order of their events.
    ///
    /// `delayed` is the number of the oldest event that still waits for metadata or a hash.
    /// Correlations get only the events before it.
    pub fn finish(&mut self, delayed: Option<u64>, alerts: &mut Vec<RaisedAlert>) {
        if let Some(workers) = &mut self.workers {
            workers.finish(&mut self.engine, &mut self.hits, &mut self.alerts);
        }
        alerts.append(&mut self.alerts);
        while let Some((event, hits)) = self.hits.next(delayed) {
            let mut raised = Vec::new();
            self.engine.correlate(&event, &hits, &mut raised);
            alerts.extend(
                raised
                    .into_iter()
                    .map(|alert| RaisedAlert::new(alert, &event)),
            );
        }
    }

    /// Evaluates one Kubernetes audit event. There are too few of them to distribute.
    pub fn evaluate_audit_event(
        &mut self,
        event: &AuditEvent,
        now: Timestamp,
        alerts: &mut Vec<Alert>,
    ) {
        self.engine.evaluate_audit_event(event, now, alerts);
    }
}

impl Workers {
    /// Starts `count` threads. Each has its own copy of the engine, and evaluates chunks of events
    /// from a shared queue.
    fn start(engine: &Engine, count: NonZeroUsize) -> Self {
        // One queued chunk per worker keeps all of them busy and limits the memory.
        let (queue, unstarted) = bounded::<Chunk>(count.get());

        // The workers send their results to `evaluated`. Besides the workers, the calling thread
        // takes chunks from `unstarted` too.
        let (results, evaluated) = unbounded();
        for number in 1..=count.get() {
            let mut engine = engine.fork();
            let queue = unstarted.clone();
            let results = results.clone();
            let work = move || {
                for chunk in queue {
                    if results.send(chunk.evaluate(&mut engine)).is_err() {
                        return;
                    }
                }
            };
            thread::Builder::new()
                .name(format!("engine-{number}"))
                .spawn(work)
                .expect("the kernel grants a thread");
        }

        Self {
            position: 0,
            next: Vec::with_capacity(CHUNK_EVENTS),
            queue,
            unstarted,
            evaluated,
            pending: 0,
            results: Vec::new(),
            spare: Vec::new(),
        }
    }

    /// Adds an event to the next chunk. A full chunk is queued for the workers or, if they are all
    /// busy, evaluated with `engine` on the calling thread.
    fn add(&mut self, event: Event, engine: &mut Engine, hits: &mut HitQueue) {
        self.next.push(event);
        if self.next.len() < CHUNK_EVENTS {
            return;
        }

        while let Ok(evaluated) = self.evaluated.try_recv() {
            self.pending -= 1;
            self.collect(evaluated, hits);
        }
        let chunk = self.take_chunk();
        match self.queue.try_send(chunk) {
            Ok(()) => self.pending += 1,
            Err(TrySendError::Full(chunk) | TrySendError::Disconnected(chunk)) => {
                self.collect(chunk.evaluate(engine), hits);
            }
        }
    }

    /// Evaluates or awaits all remaining chunks, and appends the alerts in the order of the events.
    fn finish(&mut self, engine: &mut Engine, hits: &mut HitQueue, alerts: &mut Vec<RaisedAlert>) {
        if !self.next.is_empty() {
            let chunk = self.take_chunk();
            self.collect(chunk.evaluate(engine), hits);
        }
        while let Ok(chunk) = self.unstarted.try_recv() {
            self.pending -= 1;
            self.collect(chunk.evaluate(engine), hits);
        }
        while self.pending > 0 {
            let evaluated = self
                .evaluated
                .recv()
                .expect("a worker exits only with the process");
            self.pending -= 1;
            self.collect(evaluated, hits);
        }

        self.position = 0;
        self.results.sort_unstable_by_key(|(position, _)| *position);
        for (_, mut found) in self.results.drain(..) {
            alerts.append(&mut found);
        }
    }

    fn take_chunk(&mut self) -> Chunk {
        let next = self
            .spare
            .pop()
            .unwrap_or_else(|| Vec::with_capacity(CHUNK_EVENTS));
        let chunk = Chunk {
            position: self.position,
            events: std::mem::replace(&mut self.next, next),
        };
        self.position += 1;
        chunk
    }

    /// Keeps the alerts of an evaluated chunk, and moves its events with hits to the queue.
    fn collect(&mut self, mut evaluated: Evaluated, queue: &mut HitQueue) {
        if !evaluated.alerts.is_empty() {
            self.results.push((evaluated.position, evaluated.alerts));
        }
        let mut hits = evaluated.hits.into_iter().peekable();
        for (index, event) in evaluated.events.drain(..).enumerate() {
            if let Some((_, hits)) = hits.next_if(|(hit_index, _)| *hit_index == index) {
                queue.add((event, hits));
            }
        }
        self.spare.push(evaluated.events);
    }
}

/// Appends the alerts of plain rules for an event, and returns its hits.
#[inline]
fn evaluate_rules<'a>(
    engine: &'a mut Engine,
    event: &Event,
    alerts: &mut Vec<RaisedAlert>,
) -> &'a [Hit] {
    let mut raised = Vec::new();
    let hits = engine.evaluate_rules(event, &mut raised);
    for alert in raised {
        alerts.push(RaisedAlert::new(alert, event));
    }
    hits
}

impl Chunk {
    fn evaluate(self, engine: &mut Engine) -> Evaluated {
        let mut alerts = Vec::new();
        let mut hits = Vec::new();
        for (index, event) in self.events.iter().enumerate() {
            let event_hits = evaluate_rules(engine, event, &mut alerts);
            if !event_hits.is_empty() {
                hits.push((index, event_hits.into()));
            }
        }
        Evaluated {
            position: self.position,
            alerts,
            hits,
            events: self.events,
        }
    }
}
