//! Tests that no events are dropped between the source and a slow detector, even when capture
//! stops.

#![expect(clippy::unwrap_used, reason = "test helpers fail the test")]

use std::io::Write as _;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use actix::prelude::*;
use tiercel_agent_capture::actor::{CaptureActor, DropCounts, KernelEventBatch, StopCapture};
use tiercel_agent_capture::kernel_event::{EntryPoint, Exit, KernelEventData};
use tiercel_agent_capture::{
    CapabilityMatrix, Class, ClassDrops, DropReport, KernelEvent, Progress, ReadResult, Source,
    SourceError,
};
use tiercel_agent_host::shutdown::{ShutdownSignal, StopReason};

/// Long enough for a machine under load.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Yields numbered events in batches, then either fails or goes idle.
struct NumberedEvents {
    next: u64,
    last: u64,
    batch_size: u64,
    fails: bool,
    capabilities: CapabilityMatrix,
}

impl NumberedEvents {
    fn up_to(last: u64, batch_size: u64) -> Self {
        Self {
            next: 1,
            last,
            batch_size,
            fails: false,
            capabilities: CapabilityMatrix::default(),
        }
    }
}

impl Source for NumberedEvents {
    fn next_batch(&mut self, batch: &mut Vec<KernelEvent>) -> Result<ReadResult, SourceError> {
        let end = self.last.min(self.next + self.batch_size - 1);
        let kernel_events = (self.next..=end).map(kernel_event);
        let before = batch.len();
        batch.extend(kernel_events);
        self.next = end + 1;
        if self.fails && self.next > self.last {
            return Err(SourceError::Read(std::io::Error::other("read error")));
        }
        let progress = if self.next <= self.last {
            Progress::More
        } else {
            Progress::CaughtUp
        };
        Ok(ReadResult {
            events: batch.len() - before,
            progress,
        })
    }

    fn poll_interval(&self) -> Duration {
        Duration::from_millis(1)
    }

    fn drops(&mut self) -> DropReport {
        let class_drops = ClassDrops {
            class: Class::Bulk,
            cpu: 0,
            captured: self.last + 3,
            dropped: 3,
            rate_limited: 0,
        };
        DropReport {
            classes: vec![class_drops],
            ..DropReport::default()
        }
    }

    fn capabilities(&self) -> &CapabilityMatrix {
        &self.capabilities
    }
}

/// A source that wakes the capture actor through a file descriptor. Its poll interval is an hour,
/// so polling never happens during a test.
struct WakingSource {
    produced: Arc<AtomicU64>,
    read: u64,
    wake: UnixStream,
    capabilities: CapabilityMatrix,
}

impl Source for WakingSource {
    fn next_batch(&mut self, batch: &mut Vec<KernelEvent>) -> Result<ReadResult, SourceError> {
        let produced = self.produced.load(Ordering::Acquire);
        batch.extend((self.read + 1..=produced).map(kernel_event));
        let events = usize::try_from(produced - self.read).unwrap();
        self.read = produced;
        Ok(ReadResult {
            events,
            progress: Progress::CaughtUp,
        })
    }

    fn poll_interval(&self) -> Duration {
        Duration::from_secs(3600)
    }

    fn wake_descriptors(&self) -> Vec<BorrowedFd<'_>> {
        vec![self.wake.as_fd()]
    }

    fn drops(&mut self) -> DropReport {
        DropReport::default()
    }

    fn capabilities(&self) -> &CapabilityMatrix {
        &self.capabilities
    }
}

fn kernel_event(sequence: u64) -> KernelEvent {
    KernelEvent {
        boot_ns: sequence,
        cpu: 0,
        class: Class::Bulk,
        sequence,
        pid: 1,
        tid: 1,
        started_boot_ns: 0,
        uid: 0,
        gid: 0,
        entry_point: EntryPoint::Syscall,
        data: KernelEventData::Exit(Exit::default()),
    }
}

/// The events and drop counts that the detector received.
#[derive(Debug, Default, Clone)]
struct Received(Arc<Mutex<(Vec<u64>, Option<DropReport>)>>);

/// Processes one batch at a time, sleeping after each. Its mailbox holds one more batch.
struct SlowDetector {
    received: Received,
    delay: Duration,
}

impl Actor for SlowDetector {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.set_mailbox_capacity(1);
    }
}

impl Handler<KernelEventBatch> for SlowDetector {
    type Result = ();

    fn handle(&mut self, KernelEventBatch(batch): KernelEventBatch, ctx: &mut Self::Context) {
        self.received
            .0
            .lock()
            .unwrap()
            .0
            .extend(batch.iter().map(|kernel_event| kernel_event.sequence));
        ctx.wait(actix::clock::sleep(self.delay).into_actor(self));
    }
}

impl Handler<DropCounts> for SlowDetector {
    type Result = ();

    fn handle(&mut self, DropCounts(report): DropCounts, _: &mut Self::Context) {
        self.received.0.lock().unwrap().1 = Some(report);
    }
}

/// Connects `source` to a slow detector through the capture actor, and runs `test`.
fn with_stages<W, F>(source: impl Source + 'static, test: W)
where
    W: FnOnce(Addr<CaptureActor>, Received, ShutdownSignal) -> F,
    F: Future<Output = ()>,
{
    System::new().block_on(async {
        let (shutdown_signal, failure) = ShutdownSignal::new().unwrap();
        let received = Received::default();
        let detector = SlowDetector {
            received: received.clone(),
            delay: Duration::from_millis(2),
        }
        .start();
        let (batches, drops) = (detector.clone().recipient(), detector.clone().recipient());
        let capture = CaptureActor::new(Box::new(source), batches, drops, failure).start();
        test(capture, received, shutdown_signal).await;
    });
}

async fn wait_until(condition: impl Fn() -> bool) {
    let polling = tokio::time::timeout(TIMEOUT, async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    });
    polling.await.expect("timed out waiting for the condition");
}

#[test]
fn slow_detector_receives_every_event_in_order() {
    with_stages(
        NumberedEvents::up_to(500, 10),
        |_capture, received, _shutdown_signal| async move {
            wait_until(|| received.0.lock().unwrap().0.len() == 500).await;
            assert!(received.0.lock().unwrap().0.iter().copied().eq(1..=500));
        },
    );
}

#[test]
fn stopping_capture_forwards_the_remaining_events_and_the_drop_counts() {
    with_stages(
        NumberedEvents::up_to(300, 10),
        |capture, received, _shutdown_signal| async move {
            wait_until(|| !received.0.lock().unwrap().0.is_empty()).await;
            capture.send(StopCapture).await.unwrap();
            let (numbers, drops) = received.0.lock().unwrap().clone();
            assert!(
                numbers.iter().copied().eq(1..=300),
                "{} events",
                numbers.len()
            );
            assert_eq!(drops.map(|report| report.dropped()), Some(3));
            wait_until(|| !capture.connected()).await;
        },
    );
}

#[test]
fn source_failure_stops_agent() {
    let source = NumberedEvents {
        fails: true,
        ..NumberedEvents::up_to(20, 10)
    };
    with_stages(
        source,
        |_capture, received, mut shutdown_signal| async move {
            let stop = tokio::time::timeout(TIMEOUT, shutdown_signal.wait(None))
                .await
                .expect("the failure was not reported");
            assert_eq!(
                stop,
                StopReason::Failure("the event source failed".to_owned())
            );
            wait_until(|| received.0.lock().unwrap().0.len() == 20).await;
        },
    );
}

#[test]
fn readable_descriptor_wakes_capture_before_the_poll_interval() {
    let (mut trigger, wake) = UnixStream::pair().unwrap();
    let produced = Arc::new(AtomicU64::new(0));
    let source = WakingSource {
        produced: Arc::clone(&produced),
        read: 0,
        wake,
        capabilities: CapabilityMatrix::default(),
    };
    with_stages(source, |_capture, received, _shutdown_signal| async move {
        for (number, expected) in [(2, vec![1, 2]), (3, vec![1, 2, 3])] {
            produced.store(number, Ordering::Release);
            trigger.write_all(b"!").unwrap();
            wait_until(|| received.0.lock().unwrap().0 == expected).await;
        }
    });
}
