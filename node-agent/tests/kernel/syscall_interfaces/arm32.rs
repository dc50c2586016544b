//! A 32-bit Arm program that makes a list of system calls.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use crate::workload::{c_string, call, ptr};

/// The address of the data that pointer arguments refer to. The headers and code occupy the
/// preceding 64 KiB.
pub(super) const DATA_ADDRESS: u32 = 0x1001_0000;
const FILE_ADDRESS: u32 = 0x1000_0000;

pub(super) const OPEN: i64 = 5;
const EXIT_GROUP: i64 = 248;
const ACCEPT4: i64 = 366;
/// Placeholder for the descriptor that `accept4` returns. The program substitutes the descriptor
/// wherever this value is the first argument of a call.
const ACCEPTED_FD: i64 = 0x1000;

/// The size of the ELF header and one program header.
const HEADERS_BYTES: u32 = 84;
/// Machine code that loops over the syscall list, which is stored right after the code. Each
/// iteration loads the registers and makes one syscall.
const CODE: [u32; 8] = [
    0xe28f_8018, // adr r8, list
    0xe8b8_00ff, // next: ldm r8!, {r0-r7}
    0xe350_0a01, // cmp r0, #ACCEPTED_FD
    0x01a0_0009, // moveq r0, r9
    0xef00_0000, // svc 0
    0xe356_0001, // cmp r6, #1
    0x01a0_9000, // moveq r9, r0
    0xeaff_fff8, // b next
];

/// Registers r0 to r7 for each call.
#[derive(Debug, Default)]
pub(super) struct Program(Vec<u32>);

impl Program {
    /// Queues a call. The real result isn't known yet, so this returns [`ACCEPTED_FD`] for `accept4`
    /// and 0 otherwise.
    pub(super) fn add(&mut self, number: i64, arguments: [u32; 6]) -> i64 {
        self.0.extend(
            arguments
                .into_iter()
                .chain([(number == ACCEPT4).into(), number.try_into().unwrap()]),
        );
        if number == ACCEPT4 { ACCEPTED_FD } else { 0 }
    }

    /// Writes the program as a 32-bit ELF file, with `data` at [`DATA_ADDRESS`], and replaces this
    /// process with it. The program inherits the descriptors.
    pub(super) fn execute(&mut self, data: &[u8], directory: &Path) {
        self.add(EXIT_GROUP, [0; 6]);
        let size = DATA_ADDRESS - FILE_ADDRESS + u32::try_from(data.len()).unwrap();

        // ELF header for an Arm EABI version 5 executable.
        let header = [
            0x464c_457f, // "\x7fELF"
            0x1_0101,    // 32-bit, little-endian, version 1
            0,
            0,
            0x28_0002, // type and machine
            1,
            FILE_ADDRESS + HEADERS_BYTES, // entry point
            52,                           // program header offset
            0,
            0x500_0000, // EABI version
        ];
        // The ELF header ends with its own size and the program header size and count.
        let header_end = [32 << 16 | 52, 1, 0];
        // A single loadable (1), read-write-execute (7) segment covers the whole file.
        let segment = [1, 0, FILE_ADDRESS, FILE_ADDRESS, size, size, 7, 0x1_0000];

        let words = [&header[..], &header_end, &segment, &CODE, &self.0].concat();

        let mut file: Vec<u8> = words.into_iter().flat_map(u32::to_le_bytes).collect();
        file.resize((DATA_ADDRESS - FILE_ADDRESS) as usize, 0);
        let path = directory.join("arm32");
        fs::write(&path, [&file, data].concat()).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();

        // Clear the close-on-exec flags.
        (0..64).for_each(|fd| _ = call(libc::SYS_fcntl, &[fd, libc::F_SETFD as usize, 0]));
        let path = c_string(path);
        call(
            libc::SYS_execve,
            &[ptr(&path), [ptr(&path), 0].as_ptr() as usize, 0],
        );
        panic!(
            "failed to start a 32-bit program: {}",
            std::io::Error::last_os_error()
        );
    }
}
