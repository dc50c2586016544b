//! Ring buffer wakeups. The reader in these tests has no fallback timer, so a lost wakeup fails the
//! test instead of delaying an event.

use std::io::{Read as _, Write as _};
use std::os::fd::OwnedFd;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::buffer::spare_capacity;
use rustix::event::{Timespec, epoll};
use tiercel_agent_capture::kernel_event::KernelEventData;
use tiercel_agent_capture::{
    KernelOptions, KernelSource, Progress, RequiredSyscalls, Scope, Source,
};

use crate::harness::{TIMEOUT, missing_requirement, skip};

/// Opens a file as many times as each input line says.
const SCRIPT: &str =
    "echo; while read -r n; do while [ $((n -= 1)) -ge 0 ]; do : </dev/null; done; done";

struct Reader {
    shell: Child,
    source: KernelSource,
    epoll: OwnedFd,
}

impl Reader {
    fn start(wake_bytes: u32) -> Option<Self> {
        if let Some(reason) = missing_requirement() {
            skip(format!("wakeups: {reason}"));
            return None;
        }
        let mut shell = Command::new("sh")
            .args(["-c", SCRIPT])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        shell.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();

        let options = KernelOptions {
            wake_bytes,
            syscalls: RequiredSyscalls::all(),
            scope: Scope::ProcessTree(shell.id()),
            ..KernelOptions::default()
        };
        let source = KernelSource::open(&options).unwrap();

        // A level-triggered wait would see unread records even if their wakeup was lost.
        let epoll = epoll::create(epoll::CreateFlags::CLOEXEC).unwrap();
        let flags = epoll::EventFlags::IN | epoll::EventFlags::ET;
        for ring in source.wake_descriptors() {
            epoll::add(&epoll, ring, epoll::EventData::new_u64(0), flags).unwrap();
        }
        Some(Self {
            shell,
            source,
            epoll,
        })
    }

    fn is_woken_within(&self, timeout: Duration) -> bool {
        let timeout = Timespec::try_from(timeout).unwrap();
        let mut ready: Vec<epoll::Event> = Vec::with_capacity(3);
        epoll::wait(&self.epoll, spare_capacity(&mut ready), Some(&timeout)).unwrap();
        !ready.is_empty()
    }

    /// Reads until the source no longer needs polling, and returns the number of opens. Never
    /// sleeps, so that it races with the writer as often as possible.
    fn poll(&mut self) -> usize {
        let deadline = Instant::now() + TIMEOUT;
        let mut events = Vec::new();
        while self.source.next_batch(&mut events).unwrap().progress == Progress::More
            || self.source.needs_polling()
        {
            assert!(Instant::now() < deadline, "polling never stopped");
        }
        events.retain(|event| matches!(event.data, KernelEventData::Open(_)));
        events.len()
    }

    /// Has the shell open a file `count` times, and checks that every open arrives.
    #[track_caller]
    fn check_opens(&mut self, count: usize) {
        // Use up any leftover wakeups, which could stand in for a lost one.
        while self.is_woken_within(Duration::ZERO) {
            assert_eq!(self.poll(), 0);
        }
        writeln!(self.shell.stdin.as_mut().unwrap(), "{count}").unwrap();

        let mut received = 0;
        while received < count {
            assert!(
                self.is_woken_within(TIMEOUT),
                "no wakeup after {received} of {count} opens"
            );
            received += self.poll();
        }
        assert_eq!(received, count);
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        drop(self.shell.stdin.take());
        self.shell.wait().unwrap();
    }
}

#[test]
fn isolated_event_after_silence_wakes_the_reader() {
    let Some(mut reader) = Reader::start(KernelOptions::default().wake_bytes) else {
        return;
    };
    for _ in 0..5 {
        std::thread::sleep(Duration::from_millis(100));
        reader.check_opens(1);
    }
}

#[test]
fn isolated_event_after_a_burst_wakes_the_reader() {
    for wake_bytes in [KernelOptions::default().wake_bytes, 0] {
        let Some(mut reader) = Reader::start(wake_bytes) else {
            return;
        };
        for burst in (1..=100).chain([1_000]) {
            reader.check_opens(burst);
            reader.check_opens(1);
        }
    }
}
