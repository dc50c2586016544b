//! Makes 32-bit system calls. On x86-64, the 64-bit process makes them itself. On arm64, it
//! executes a 32-bit program that makes them.

use super::interface::{Argument, Interface, Step};

/// The size of the argument arena. Memory is never reused.
const ARENA_BYTES: usize = 1 << 20;

/// The 32-bit syscall interface. Pointer arguments are copied to an arena below 4 GiB.
#[derive(Debug)]
pub(crate) struct Compat {
    arena: usize,
    used: usize,
    #[cfg(target_arch = "aarch64")]
    program: super::arm32::Program,
}

impl Compat {
    /// Maps memory below 4 GiB for the arguments, because 32-bit system calls take 32-bit pointers.
    pub(crate) fn new() -> Self {
        #[cfg(target_arch = "x86_64")]
        let (address, placement) = (0, libc::MAP_32BIT);
        #[cfg(target_arch = "aarch64")]
        let (address, placement) = (
            super::arm32::DATA_ADDRESS as usize,
            libc::MAP_FIXED_NOREPLACE,
        );
        // SAFETY: a new private mapping.
        let arena = unsafe {
            let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | placement;
            libc::mmap(
                address as *mut _,
                ARENA_BYTES,
                libc::PROT_READ | libc::PROT_WRITE,
                flags,
                -1,
                0,
            )
        };
        assert_ne!(arena, libc::MAP_FAILED);
        Self {
            arena: arena as usize,
            used: 0,
            #[cfg(target_arch = "aarch64")]
            program: super::arm32::Program::default(),
        }
    }

    pub(crate) fn store(&mut self, bytes: &[u8]) -> u32 {
        assert!(self.used + bytes.len() < ARENA_BYTES);
        let address = self.arena + self.used;
        // SAFETY: the range is inside the mapping, as checked above, and not in use.
        unsafe { (address as *mut u8).copy_from_nonoverlapping(bytes.as_ptr(), bytes.len()) };
        self.used += bytes.len().next_multiple_of(16);
        u32::try_from(address).unwrap()
    }

    fn store_argument(&mut self, argument: &Argument) -> u32 {
        match argument {
            Argument::Number(number) => u32::try_from(number & 0xffff_ffff).unwrap(),
            Argument::Text(text) => self.store(&[text.as_bytes(), b"\0"].concat()),
            Argument::Bytes(bytes) => self.store(bytes),
            Argument::Buffer(bytes) => self.store(&vec![0; *bytes]),
            Argument::Message(data) => {
                let length = u32::try_from(data.len()).unwrap();
                let data = [self.store(data), length].map(u32::to_le_bytes).concat();
                let iovec = self.store(&data);
                self.store(&[0, 0, iovec, 1, 0, 0, 0].map(u32::to_le_bytes).concat())
            }
        }
    }
}

impl Drop for Compat {
    fn drop(&mut self) {
        // SAFETY: no call that uses the arena is in progress.
        unsafe { libc::munmap(self.arena as *mut _, ARENA_BYTES) };
    }
}

impl Interface for Compat {
    fn perform(&mut self, step: &Step) -> Option<i64> {
        if step.compat == 0 {
            return None;
        }
        let mut words = [0u32; 6];
        for (word, argument) in words.iter_mut().zip(&step.arguments) {
            *word = self.store_argument(argument);
        }
        #[cfg(target_arch = "x86_64")]
        return Some(int80(step.compat, words));
        #[cfg(target_arch = "aarch64")]
        return Some(self.program.add(step.compat, words));
    }

    #[cfg(target_arch = "aarch64")]
    fn mark(&mut self, path: &std::path::Path) {
        let path = self.store_argument(&Argument::Text(path.display().to_string()));
        self.program.add(super::arm32::OPEN, [path, 0, 0, 0, 0, 0]);
    }

    #[cfg(target_arch = "aarch64")]
    fn finish(&mut self, directory: &std::path::Path) {
        // SAFETY: `store` initialized this part of the mapping.
        self.program.execute(
            unsafe { std::slice::from_raw_parts(self.arena as *const u8, self.used) },
            directory,
        );
    }
}

#[cfg(target_arch = "x86_64")]
pub(crate) fn int80(number: i64, words: [u32; 6]) -> i64 {
    let mut result = number;
    let [first, second, third, fourth, fifth, sixth] = words.map(u64::from);
    let sixth_word = sixth;
    // SAFETY: all pointers passed to the 32-bit syscall point into the arena. rbx and rbp, which
    // the compiler reserves, are restored, and the other registers that the kernel changes are
    // declared as clobbers.
    unsafe {
        std::arch::asm!(
            "push rbp", "push rbx", "mov rbx, r12", "mov rbp, r13", "int 0x80", "pop rbx", "pop rbp",
            inout("rax") result, in("r12") first, in("rcx") second, in("rdx") third, in("rsi") fourth,
            in("rdi") fifth, in("r13") sixth_word,
            out("r8") _, out("r9") _, out("r10") _, out("r11") _,
        );
    }
    // The kernel returns an `int`.
    i64::from(u32::try_from(result & 0xffff_ffff).unwrap().cast_signed())
}
