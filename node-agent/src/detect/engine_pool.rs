//! Evaluates events in parallel and returns the alerts in event order.
//!
//! Events are self-contained and ordinary rules are stateless, so any engine can evaluate any
//! event. Events are distributed to worker threads in chunks, and the calling thread also evaluates
//! chunks when the workers are busy.
//!
//! Correlations (rules that match a sequence of events) are stateful. A *hit* is a match between an
//! event and one step of a correlation, and all hits go to the calling thread's engine.

use std::num::NonZeroUsize;
use std::thread;

use crossbeam_channel::{Receiver, Sender, TrySendError, bounded, unbounded};
use smallvec::SmallVec;
use tiercel_alert::{Alert, Text, Timestamp};
use tiercel_detection::correlation::{CorrelationCounters, Hit};
use tiercel_detection::event::{AuditEvent, Event};
use tiercel_detection::{Engine, OutputContext, RuleSet};

use super::hit_queue::HitQueue;
use super::pending_hashes::RaisedAlert;

/// Events per chunk. This is about 50 µs of work, or ten times the cost of waking a thread.
const CHUNK_EVENTS: usize = 128;

/// Additional threads would sit idle, because enrichment is sequential and takes almost as long per
/// event as evaluation.
const DEFAULT_THREADS_MAX: usize = 4;

/// Returns the default number of evaluation threads for this machine.
pub fn default_threads() -> NonZeroUsize {
    let cores = thread::available_parallelism().unwrap_or(NonZeroUsize::MIN);
    cores
        .min(const { NonZeroUsize::new(DEFAULT_THREADS_MAX).expect("the thread limit is nonzero") })
}

/// A pool of rule engines that share a rule set, with one engine per thread, including the calling
/// thread.
#[derive(Debug)]
pub struct EnginePool {
    engine: Engine,
    workers: Option<Workers>,
    alerts: Vec<RaisedAlert>,
    hits: HitQueue,
}

/// The worker threads, which exit when this struct is dropped.
#[derive(Debug)]
struct Workers {
    /// The next chunk's position in event order.
    next_position: usize,
    /// The chunk that is being filled.
    next_chunk: Vec<Event>,
    queue: Sender<Chunk>,
    /// Lets the calling thread steal queued chunks from the workers.
    queue_receiver: Receiver<Chunk>,
    result_receiver: Receiver<ChunkResult>,
    chunks_in_flight: usize,
    /// Alerts since the last call to `finish`, tagged with their chunk's position.
    alerts_by_chunk: Vec<(usize, Vec<RaisedAlert>)>,
    /// Buffers from evaluated chunks, kept for reuse.
    spare_buffers: Vec<Vec<Event>>,
}

#[derive(Debug)]
struct Chunk {
    position: usize,
    events: Vec<Event>,
}

#[derive(Debug)]
struct ChunkResult {
    position: usize,
    alerts: Vec<RaisedAlert>,
    /// Correlation hits, each with its event's index in `events`.
    hits: Vec<(usize, SmallVec<[Hit; 2]>)>,
    /// Sent back so that the events are dropped on the thread that created them, which keeps
    /// reference count updates on a single core.
    events: Vec<Event>,
}

impl EnginePool {
    /// Starts a pool with the given number of threads.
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

    /// Takes over the previous pool's state after a rule reload: the partial matches of unchanged
    /// correlations, and the events queued for correlation. Call [`EnginePool::finish`] on the
    /// previous pool first.
    pub fn continue_from(&mut self, mut previous: Self) {
        self.engine.continue_from(&mut previous.engine);
        self.hits.out_of_order = previous.hits.out_of_order;

        // The queued hits refer to the old rules, so reevaluate their events against the new rules.
        // Discard the resulting alerts, since the old rules already alerted on these events.
        while let Some((event, _)) = previous.hits.pop_ready(None) {
            let hits = self.engine.evaluate_rules(&event, &mut Vec::new()).into();
            self.hits.add((event, hits));
        }
    }

    /// Returns each correlation's counters since the last call.
    pub fn take_correlation_counters(
        &mut self,
    ) -> impl Iterator<Item = (&Text, CorrelationCounters)> {
        self.engine.take_correlation_counters()
    }

    /// Returns the number of events that were correlated out of order.
    pub fn out_of_order(&self) -> u64 {
        self.hits.out_of_order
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

    /// Finishes evaluating all events and appends the alerts raised since the last call. Rule
    /// alerts come before correlation alerts, and both are in event order.
    ///
    /// `oldest_delayed` is the sequence number of the oldest event that is still waiting for
    /// metadata or a hash. Only earlier events are correlated.
    pub fn finish(&mut self, oldest_delayed: Option<u64>, alerts: &mut Vec<RaisedAlert>) {
        if let Some(workers) = &mut self.workers {
            workers.finish(&mut self.engine, &mut self.hits, &mut self.alerts);
        }
        alerts.append(&mut self.alerts);
        while let Some((event, hits)) = self.hits.pop_ready(oldest_delayed) {
            let mut raised = Vec::new();
            self.engine.correlate(&event, &hits, &mut raised);
            alerts.extend(
                raised
                    .into_iter()
                    .map(|alert| RaisedAlert::new(alert, &event)),
            );
        }
    }

    /// Evaluates one Kubernetes audit event. These are too infrequent to be worth parallelizing.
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
        // One queued chunk per worker keeps them all busy while bounding memory use.
        let (queue, queue_receiver) = bounded::<Chunk>(count.get());

        let (results, result_receiver) = unbounded();
        for number in 1..=count.get() {
            let mut engine = engine.fork();
            let queue = queue_receiver.clone();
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
                .expect("failed to spawn an engine thread");
        }

        Self {
            next_position: 0,
            next_chunk: Vec::with_capacity(CHUNK_EVENTS),
            queue,
            queue_receiver,
            result_receiver,
            chunks_in_flight: 0,
            alerts_by_chunk: Vec::new(),
            spare_buffers: Vec::new(),
        }
    }

    /// Adds an event to the next chunk. A full chunk is queued for the workers or, if they are all
    /// busy, evaluated with `engine` on the calling thread.
    fn add(&mut self, event: Event, engine: &mut Engine, hits: &mut HitQueue) {
        self.next_chunk.push(event);
        if self.next_chunk.len() < CHUNK_EVENTS {
            return;
        }

        while let Ok(result) = self.result_receiver.try_recv() {
            self.chunks_in_flight -= 1;
            self.collect(result, hits);
        }
        let chunk = self.take_chunk();
        match self.queue.try_send(chunk) {
            Ok(()) => self.chunks_in_flight += 1,
            Err(TrySendError::Full(chunk) | TrySendError::Disconnected(chunk)) => {
                self.collect(chunk.evaluate(engine), hits);
            }
        }
    }

    /// Evaluates or waits for all remaining chunks, and appends the alerts in event order.
    fn finish(&mut self, engine: &mut Engine, hits: &mut HitQueue, alerts: &mut Vec<RaisedAlert>) {
        if !self.next_chunk.is_empty() {
            let chunk = self.take_chunk();
            self.collect(chunk.evaluate(engine), hits);
        }
        while let Ok(chunk) = self.queue_receiver.try_recv() {
            self.chunks_in_flight -= 1;
            self.collect(chunk.evaluate(engine), hits);
        }
        while self.chunks_in_flight > 0 {
            let result = self
                .result_receiver
                .recv()
                .expect("engine workers exited unexpectedly");
            self.chunks_in_flight -= 1;
            self.collect(result, hits);
        }

        self.next_position = 0;
        self.alerts_by_chunk
            .sort_unstable_by_key(|(position, _)| *position);
        for (_, mut chunk_alerts) in self.alerts_by_chunk.drain(..) {
            alerts.append(&mut chunk_alerts);
        }
    }

    fn take_chunk(&mut self) -> Chunk {
        let next = self
            .spare_buffers
            .pop()
            .unwrap_or_else(|| Vec::with_capacity(CHUNK_EVENTS));
        let chunk = Chunk {
            position: self.next_position,
            events: std::mem::replace(&mut self.next_chunk, next),
        };
        self.next_position += 1;
        chunk
    }

    /// Stores an evaluated chunk's alerts and queues any events with hits for correlation.
    fn collect(&mut self, mut result: ChunkResult, queue: &mut HitQueue) {
        if !result.alerts.is_empty() {
            self.alerts_by_chunk.push((result.position, result.alerts));
        }
        let mut hits = result.hits.into_iter().peekable();
        for (index, event) in result.events.drain(..).enumerate() {
            if let Some((_, hits)) = hits.next_if(|(hit_index, _)| *hit_index == index) {
                queue.add((event, hits));
            }
        }
        self.spare_buffers.push(result.events);
    }
}

/// Appends an event's rule alerts and returns its correlation hits.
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
    fn evaluate(self, engine: &mut Engine) -> ChunkResult {
        let mut alerts = Vec::new();
        let mut hits = Vec::new();
        for (index, event) in self.events.iter().enumerate() {
            let event_hits = evaluate_rules(engine, event, &mut alerts);
            if !event_hits.is_empty() {
                hits.push((index, event_hits.into()));
            }
        }
        ChunkResult {
            position: self.position,
            alerts,
            hits,
            events: self.events,
        }
    }
}
