//! A common trait for the ways to make a system call: native, 32-bit and `io_uring`.

use std::path::Path;

use crate::workload::call;

/// A syscall argument.
#[derive(Debug, Clone)]
pub(crate) enum Argument {
    Number(i64),
    /// A pointer to a string.
    Text(String),
    /// A pointer to these bytes.
    Bytes(Vec<u8>),
    /// A pointer to a zeroed buffer of this size.
    Buffer(usize),
    /// A pointer to a `struct msghdr` with this data.
    Message(Vec<u8>),
}

impl From<&str> for Argument {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl From<i32> for Argument {
    fn from(number: i32) -> Self {
        Self::Number(number.into())
    }
}

/// A syscall and its arguments. `compat` is 0 if the syscall has no 32-bit equivalent.
#[derive(Debug, Clone)]
pub(crate) struct Step {
    pub(crate) name: &'static str,
    pub(crate) native_number: i64,
    pub(crate) compat: i64,
    pub(crate) arguments: Vec<Argument>,
}

/// A way of making system calls.
pub(crate) trait Interface {
    /// Makes the system call. Returns `None` if this interface does not support it.
    fn perform(&mut self, step: &Step) -> Option<i64>;

    /// Emits a marker event by trying to open a nonexistent file.
    fn mark(&mut self, path: &Path) {
        std::fs::File::open(path).unwrap_err();
    }

    /// Runs any syscalls that `perform` queued.
    fn finish(&mut self, _directory: &Path) {}
}

/// Owns the memory behind pointer arguments.
#[derive(Debug, Default)]
pub(super) struct Heap {
    allocations: Vec<Vec<u64>>,
}

impl Heap {
    fn store(&mut self, bytes: &[u8]) -> usize {
        let mut allocation = vec![0u64; bytes.len() / 8 + 1];
        for (word, chunk) in allocation.iter_mut().zip(bytes.chunks(8)) {
            let mut word_bytes = [0; 8];
            word_bytes[..chunk.len()].copy_from_slice(chunk);
            *word = u64::from_le_bytes(word_bytes);
        }
        self.allocations.push(allocation);
        self.allocations.last().unwrap().as_ptr() as usize
    }

    /// Stores the arguments and returns the 64-bit register values.
    pub(super) fn store_arguments(&mut self, arguments: &[Argument]) -> [usize; 6] {
        let mut words = [0; 6];
        for (word, argument) in words.iter_mut().zip(arguments) {
            *word = match argument {
                Argument::Number(number) => usize::try_from(number.cast_unsigned()).unwrap(),
                Argument::Text(text) => self.store(&[text.as_bytes(), b"\0"].concat()),
                Argument::Bytes(bytes) => self.store(bytes),
                Argument::Buffer(bytes) => self.store(&vec![0; *bytes]),
                Argument::Message(data) => {
                    let data = [self.store(data), data.len()]
                        .map(usize::to_le_bytes)
                        .concat();
                    let iovec = self.store(&data);
                    self.store(&[0, 0, iovec, 1, 0, 0, 0].map(usize::to_le_bytes).concat())
                }
            };
        }
        words
    }
}

/// Native 64-bit system calls.
#[derive(Debug, Default)]
pub(crate) struct Native {
    heap: Heap,
}

impl Interface for Native {
    fn perform(&mut self, step: &Step) -> Option<i64> {
        Some(call(
            step.native_number,
            &self.heap.store_arguments(&step.arguments),
        ))
    }
}
