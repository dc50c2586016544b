//! Makes a call through a random syscall interface, while another thread may change its arguments.

use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::thread;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::{Truth, mark};
use crate::syscall_interfaces::{Argument, Compat, Interface as _, Native, Ring, Step};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Via {
    Syscall,
    Compat,
    IoUring,
}

pub(super) struct Caller {
    pub(super) random: StdRng,
    /// The current call's position in its round.
    pub(super) index: usize,
    pub(super) via: Via,
    /// Also holds the arguments for the other interfaces.
    compat: Compat,
    ring: Option<Ring>,
    /// The bytes that the second thread can change: an address, and the bits to flip.
    races: Vec<(usize, u8)>,
    paths: Vec<String>,
}

pub(super) fn is_kernel_at_least(major: u8, minor: u8) -> bool {
    procfs::KernelVersion::from_str(
        &nix::sys::utsname::uname()
            .unwrap()
            .release()
            .to_string_lossy(),
    )
    .unwrap()
        >= procfs::KernelVersion::new(major, minor, 0)
}

impl Caller {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            random: StdRng::seed_from_u64(seed),
            index: 0,
            via: Via::Syscall,
            compat: Compat::new(),
            // The sensor can't see io_uring on older kernels.
            ring: Ring::plain().filter(|_| is_kernel_at_least(5, 19)),
            races: Vec::new(),
            paths: Vec::new(),
        }
    }

    /// Picks the next call's interface.
    pub(super) fn begin(&mut self, index: usize) {
        self.index = index;
        self.races.clear();
        self.paths.clear();
        self.via = match self.random.random_range(0..4) {
            0 if cfg!(target_arch = "x86_64") => Via::Compat,
            1 if self.ring.is_some() => Via::IoUring,
            _ => Via::Syscall,
        };
    }

    pub(super) fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        *choices.choose(&mut self.random).unwrap()
    }

    /// Stores an argument and returns its address. `races` lists offsets and the bits to flip there.
    pub(super) fn store(&mut self, bytes: &[u8], races: &[(usize, u8)]) -> i64 {
        let address = self.compat.store(bytes);
        let located = |&(offset, bits)| (address as usize + offset, bits);
        self.races.extend(races.iter().map(located));
        address.into()
    }

    /// Stores a path that ends in 0 or 1. The second thread switches between the two.
    pub(super) fn store_path(&mut self, path: &str) -> i64 {
        self.paths.push(path.to_owned());
        self.store(format!("{path}\0").as_bytes(), &[(path.len() - 1, 1)])
    }

    /// Stores pointer-sized integers. `races` counts in those.
    pub(super) fn store_words(&mut self, words: &[i64], races: &[(usize, u8)]) -> i64 {
        let size = if self.via == Via::Compat { 4 } else { 8 };
        let bytes = words
            .iter()
            .flat_map(|word| word.to_le_bytes().into_iter().take(size));
        let races = races.iter().map(|&(index, bits)| (index * size, bits));
        self.store(&Vec::from_iter(bytes), &Vec::from_iter(races))
    }

    /// Makes a syscall and returns its result. io_uring falls back to the syscall if it has no
    /// equivalent.
    pub(super) fn call(
        &mut self,
        name: &'static str,
        native_number: i64,
        compat: i64,
        arguments: &[i64],
    ) -> (i64, Truth) {
        let step = Step {
            name,
            native_number,
            compat,
            arguments: arguments.iter().copied().map(Argument::Number).collect(),
        };
        self.race(name, |caller| {
            let result = match caller.via {
                Via::Syscall => None,
                Via::Compat => caller.compat.perform(&step),
                Via::IoUring => caller.ring.as_mut().unwrap().perform(&step),
            };
            result.unwrap_or_else(|| {
                caller.via = Via::Syscall;
                Native::default().perform(&step).unwrap()
            })
        })
    }

    /// Runs `action`, half of the time while a second thread changes one of the stored arguments.
    pub(super) fn race(
        &mut self,
        name: &str,
        action: impl FnOnce(&mut Self) -> i64,
    ) -> (i64, Truth) {
        let race = self.races.choose(&mut self.random).copied();
        let race = race.filter(|_| self.random.random());
        let (is_racing, is_done) = (AtomicBool::new(false), AtomicBool::new(false));

        mark(self.index);
        let result = thread::scope(|scope| {
            if let Some((address, bits)) = race {
                let (is_racing, is_done) = (&is_racing, &is_done);
                scope.spawn(move || flip(address, bits, is_racing, is_done));
                while !is_racing.load(Ordering::Relaxed) {
                    thread::yield_now();
                }
            }
            let result = action(self);
            is_done.store(true, Ordering::Relaxed);
            result
        });

        let mut truth = Truth {
            kind: name.to_owned(),
            description: format!("{:?} {:?} = {result}", self.via, self.paths),
            matches_rules: result >= 0,
            was_raced: race.is_some(),
            ..Truth::default()
        };
        truth.set("evt.failed", result < 0);
        (result, truth)
    }
}

fn flip(address: usize, bits: u8, is_racing: &AtomicBool, is_done: &AtomicBool) {
    // SAFETY: the byte is in the caller's arena, which only the kernel reads during the call.
    let byte = unsafe { AtomicU8::from_ptr(address as *mut u8) };
    is_racing.store(true, Ordering::Relaxed);
    while !is_done.load(Ordering::Relaxed) {
        // With one CPU, the odd count leaves the byte changed whenever the call sleeps.
        for _ in 0..501 {
            byte.fetch_xor(bits, Ordering::Relaxed);
        }
        thread::yield_now();
    }
}
