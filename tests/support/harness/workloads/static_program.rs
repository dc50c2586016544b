//! Builds static programs that do nothing but make syscalls. With no loader or libraries, the exact
//! number of syscalls is known.
//!
//! Each program is x86-64 machine code in a single-segment ELF file.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use anyhow::Context;
use nix::libc;

const LOAD_ADDRESS: u64 = 0x40_0000;
/// Size of the ELF header plus one program header.
const HEADER_BYTES: u64 = 64 + 56;
/// Prefix and opcode of `mov register, immediate` for each syscall argument register: rdi, rsi,
/// rdx, r10, r8, r9.
const MOVE_ARGUMENT: [[u8; 2]; 6] = [
    [0x48, 0xbf],
    [0x48, 0xbe],
    [0x48, 0xba],
    [0x49, 0xba],
    [0x49, 0xb8],
    [0x49, 0xb9],
];

/// A builder for a program that exits with status 0.
#[derive(Debug, Default)]
pub struct StaticProgram {
    data: Vec<u8>,
    code: Code,
}

/// Machine code. It's placed after the data, so data addresses are known up front.
#[derive(Debug, Default)]
struct Code(Vec<u8>);

impl StaticProgram {
    /// Adds bytes to the program's data and returns their 8-byte-aligned address.
    pub fn add_bytes(&mut self, bytes: &[u8]) -> u64 {
        let address = LOAD_ADDRESS + HEADER_BYTES + self.data.len() as u64;
        self.data.extend(bytes);
        self.data.resize(self.data.len().next_multiple_of(8), 0);
        address
    }

    /// Adds a null-terminated string and returns its address.
    pub fn add_string(&mut self, text: &str) -> u64 {
        self.add_bytes(&[text.as_bytes(), &[0]].concat())
    }

    /// Adds a null-terminated pointer array, as used by `execve`, and returns its address.
    pub fn add_pointer_array(&mut self, addresses: &[u64]) -> u64 {
        let terminated = addresses
            .iter()
            .chain(&[0])
            .flat_map(|address| address.to_le_bytes());
        self.add_bytes(&terminated.collect::<Vec<_>>())
    }

    /// Emits a syscall.
    pub fn syscall(&mut self, number: libc::c_long, arguments: &[u64]) {
        for (move_argument, value) in MOVE_ARGUMENT.iter().zip(arguments) {
            self.code.move_immediate(*move_argument, *value);
        }
        // mov rax, number; syscall
        self.code
            .move_immediate([0x48, 0xb8], number.unsigned_abs());
        self.code.0.extend([0x0f, 0x05]);
    }

    /// Emits code that waits for a byte on standard input.
    pub fn wait_for_start(&mut self) {
        let buffer = self.add_bytes(&[0; 8]);
        self.syscall(libc::SYS_read, &[0, buffer, 1]);
    }

    /// Emits a loop that runs `body` the given number of times.
    pub fn repeat(&mut self, times: u64, body: impl FnOnce(&mut Self)) {
        // push rbx; mov rbx, times; body; dec rbx; jnz to the body; pop rbx
        self.code.0.push(0x53);
        self.code.move_immediate([0x48, 0xbb], times);
        let start = self.code.0.len();
        body(self);
        self.code.0.extend([0x48, 0xff, 0xcb, 0x0f, 0x85]);
        self.code.push_displacement(start);
        self.code.0.push(0x5b);
    }

    /// Emits a fork whose child executes `body` and exits.
    pub fn fork(&mut self, body: impl FnOnce(&mut Self)) {
        // 57 is fork on x86-64. libc has no constant for it when this crate is built for arm64.
        self.syscall(57, &[]);

        // test rax, rax; jnz past the child. The displacement is patched below.
        self.code
            .0
            .extend([0x48, 0x85, 0xc0, 0x0f, 0x85, 0, 0, 0, 0]);
        let child_start = self.code.0.len();

        body(self);
        self.syscall(libc::SYS_exit_group, &[0]);

        let child_length =
            u32::try_from(self.code.0.len() - child_start).expect("child code is short");
        self.code.0[child_start - 4..child_start].copy_from_slice(&child_length.to_le_bytes());
    }

    /// Emits code that waits for one child to exit. With `WNOHANG`, it only reaps a child that has
    /// already exited.
    pub fn wait_for_child(&mut self, options: libc::c_int) {
        self.syscall(
            libc::SYS_wait4,
            &[u64::MAX, 0, u64::from(options.unsigned_abs()), 0],
        );
    }

    /// Writes the program to an executable file.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn write(mut self, path: &Path) -> anyhow::Result<()> {
        self.syscall(libc::SYS_exit_group, &[0]);
        let entry = LOAD_ADDRESS + HEADER_BYTES + self.data.len() as u64;
        let file_size = HEADER_BYTES + (self.data.len() + self.code.0.len()) as u64;
        let file = [header(entry, file_size), self.data, self.code.0].concat();
        fs::write(path, file).with_context(|| format!("failed to write {}", path.display()))?;
        fs::set_permissions(path, fs::Permissions::from_mode(0o755))
            .context("failed to make the program executable")
    }
}

impl Code {
    fn move_immediate(&mut self, opcode: [u8; 2], value: u64) {
        self.0.extend(opcode);
        self.0.extend(value.to_le_bytes());
    }

    /// Appends the relative displacement back to `target`.
    fn push_displacement(&mut self, target: usize) {
        let back = i32::try_from(self.0.len() + 4 - target).expect("loop code is short");
        self.0.extend((-back).to_le_bytes());
    }
}

/// Returns the ELF header and the program header for a single RWX segment.
fn header(entry: u64, file_size: u64) -> Vec<u8> {
    let mut header = vec![0x7f, b'E', b'L', b'F', 2, 1, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    // An executable for x86-64, version 1.
    header.extend([2, 0, 0x3e, 0, 1, 0, 0, 0]);
    // Entry point, offset of the program header, no sections.
    [entry, 64, 0]
        .iter()
        .for_each(|word| header.extend(word.to_le_bytes()));
    // No flags; sizes of ELF header and program header; one program header; no section headers.
    header.extend([0, 0, 0, 0, 64, 0, 56, 0, 1, 0, 0, 0, 0, 0, 0, 0]);
    // PT_LOAD; readable, writable, executable.
    header.extend([1, 0, 0, 0, 7, 0, 0, 0]);
    [0, LOAD_ADDRESS, LOAD_ADDRESS, file_size, file_size, 0x1000]
        .iter()
        .for_each(|word| header.extend(word.to_le_bytes()));
    header
}

#[cfg(all(test, target_arch = "x86_64"))]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn program_makes_exact_number_of_calls() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("program");
        let mut program = StaticProgram::default();
        let parent = program.add_string("p");
        let child = program.add_string("c");
        program.repeat(2, |program| {
            program.repeat(3, |program| {
                program.syscall(libc::SYS_write, &[1, parent, 1])
            });
            program.fork(|program| program.syscall(libc::SYS_write, &[1, child, 1]));
            program.wait_for_child(0);
        });
        program.write(&path).unwrap();
        let output = Command::new(&path).output().unwrap();
        assert!(output.status.success(), "{}", output.status);
        assert_eq!(String::from_utf8_lossy(&output.stdout), "pppcpppc");
    }
}
