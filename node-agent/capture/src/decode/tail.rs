//! Decodes the variable-length part of a record (its strings and paths) and the fixed-size structs
//! that point into it.

use tiercel_detection::event::path::GAP;
use tiercel_ebpf::abi::{self, Span};

use super::address::{endpoint, socket_address, v4, v6};
use super::text::{empty, lossy, until_nul};
use crate::kernel_event::{
    Address, FileObject, InheritedDescriptor, OpenDescriptors, SocketObject, TaskIdentity, Text,
    UserPath,
};

pub(super) fn is_truncated(span: Span) -> bool {
    span.length & abi::SPAN_TRUNCATED != 0
}

/// The bytes after a record's fixed-size part. Out-of-bounds spans are treated as empty.
pub(super) struct Tail<'a>(&'a [u8]);

impl<'a> Tail<'a> {
    /// Returns the bytes that follow a leading `Record`.
    pub(super) fn after<Record>(bytes: &'a [u8]) -> Self {
        Self(bytes.get(size_of::<Record>()..).unwrap_or_default())
    }

    pub(super) fn bytes(&self, span: Span) -> &'a [u8] {
        let start = usize::from(span.offset);
        let length = usize::from(span.length & !abi::SPAN_TRUNCATED);
        self.0.get(start..start + length).unwrap_or_default()
    }

    pub(super) fn text(&self, span: Span) -> Text {
        lossy(self.bytes(span))
    }

    /// Splits NUL-terminated strings. If the span is truncated, the last string may be incomplete.
    pub(super) fn strings(&self, span: Span) -> Vec<Text> {
        let bytes = self.bytes(span);
        if bytes.is_empty() {
            return Vec::new();
        }
        bytes
            .strip_suffix(b"\0")
            .unwrap_or(bytes)
            .split(|byte| *byte == 0)
            .map(lossy)
            .collect()
    }

    /// Builds an absolute path from components stored in leaf-to-root order. In a truncated path,
    /// an empty component marks the gap.
    pub(super) fn path(&self, span: Span) -> Text {
        let bytes = self.bytes(span);
        let names = bytes.strip_suffix(b"\0").unwrap_or(bytes);
        if names.is_empty() && !is_truncated(span) {
            return "/".into();
        }

        let mut path = Vec::with_capacity(names.len() + 1);
        for name in names.rsplit(|byte| *byte == 0) {
            if name.is_empty() && is_truncated(span) {
                path.extend_from_slice(GAP.as_bytes());
            } else {
                path.push(b'/');
                path.extend_from_slice(name);
            }
        }
        lossy(&path)
    }

    /// Decodes a file and its path. Returns `None` if the file is absent from the record.
    pub(super) fn file(&self, file: &abi::FileObject) -> Option<FileObject> {
        if file.flags & abi::FILE_PRESENT == 0 {
            return None;
        }

        // Files without a path get names in the style of `/proc/PID/fd`, such as `pipe:[4711]` for
        // a pipe. `FILE_ROOTLESS` marks a file that isn't part of any directory tree, such as a
        // memfd.
        let rootless = file.flags & abi::FILE_ROOTLESS != 0;
        let path = match pseudo_prefix(file.filesystem_magic) {
            Some(prefix) => format!("{prefix}:[{}]", file.inode).into(),
            None if rootless => self.rootless_name(file),
            None => self.path(file.path),
        };

        Some(FileObject {
            path,
            deleted: file.flags & abi::FILE_DELETED != 0,
            truncated: is_truncated(file.path),
            device: file.device,
            inode: file.inode,
            links: file.links,
            mode: file.mode,
            filesystem_magic: file.filesystem_magic,
            upper_layer: file.flags & abi::FILE_UPPER_LAYER != 0,
            lower_layer: file.flags & abi::FILE_LOWER_LAYER != 0,
            // On overlayfs, this identifies the underlying file in its layer.
            underlying_file: abi::FileIdentity::read(self.bytes(file.layer))
                .map(|file| (file.device, file.inode)),
        })
    }

    /// Returns the name of a file outside a directory tree, as in `/proc/PID/fd`.
    fn rootless_name(&self, file: &abi::FileObject) -> Text {
        let name = until_nul(self.bytes(file.path));
        let prefix = if file.filesystem_magic == ANON_INODE_MAGIC {
            "anon_inode:"
        } else {
            ""
        };
        format!("{prefix}{}", String::from_utf8_lossy(name)).into()
    }

    /// Decodes a process's standard streams and its descriptor count. Returns `None` if they are
    /// absent from the record.
    pub(super) fn descriptors(
        &self,
        descriptors: &abi::Descriptors,
    ) -> Option<Box<OpenDescriptors>> {
        let streams = descriptors.streams.map(|span| self.bytes(span));
        if streams[0].is_empty() {
            return None;
        }

        Some(Box::new(OpenDescriptors {
            files: streams.map(|bytes| self.file(&stream_as_file(bytes)?)),
            sockets: streams.map(|bytes| self.socket(&abi::SocketObject::read(bytes)?)),
            count: descriptors.count,
        }))
    }

    pub(super) fn inherited_descriptors(&self, span: abi::Span) -> Vec<InheritedDescriptor> {
        self.bytes(span)
            .chunks(size_of::<abi::InheritedDescriptor>())
            .filter_map(inherited_descriptor)
            .collect()
    }

    pub(super) fn user_path(&self, path: &abi::UserPath) -> UserPath {
        let is_bad_descriptor = path.directory.length == abi::SPAN_TRUNCATED;
        let has_directory = path.flags & abi::USER_PATH_RELATIVE != 0 && !is_bad_descriptor;
        UserPath {
            directory_fd: path.directory_fd,
            directory: if has_directory {
                self.path(path.directory)
            } else {
                empty()
            },
            raw: self.text(path.raw),
        }
    }

    pub(super) fn task(&self, task: &abi::TaskIdentity) -> TaskIdentity {
        TaskIdentity {
            parent_pid: task.parent_pid,
            parent_started_boot_ns: task.parent_started_boot_ns,
            virtual_pid: task.virtual_pid,
            virtual_tid: task.virtual_tid,
            session_id: task.session_id,
            process_group_id: task.group_id,
            virtual_process_group_id: task.virtual_group_id,
            tty: task.tty,
            login_uid: task.login_uid,
            uid: task.uid,
            gid: task.gid,
            capabilities: [task.cap_permitted, task.cap_effective, task.cap_inheritable],
            namespaces: [
                task.pid_namespace,
                task.mount_namespace,
                task.net_namespace,
                task.user_namespace,
            ],
            pid_namespace_started_boot_ns: task.pid_namespace_started_boot_ns,
            cgroup: self.path(task.cgroup),
            name: lossy(until_nul(&task.name)),
        }
    }

    /// Decodes a socket and its endpoints. Returns `None` if the socket is absent from the record.
    pub(super) fn socket(&self, socket: &abi::SocketObject) -> Option<SocketObject> {
        if socket.present == 0 {
            return None;
        }

        let (local, remote) = match i32::from(socket.family) {
            libc::AF_INET => (
                endpoint(v4(socket.local_address), socket.local_port),
                endpoint(v4(socket.remote_address), socket.remote_port),
            ),
            libc::AF_INET6 => (
                endpoint(v6(socket.local_address), socket.local_port),
                endpoint(v6(socket.remote_address), socket.remote_port),
            ),
            libc::AF_UNIX => (
                Some(self.unix_address(socket.unix_local)),
                // `unix_peer` is the peer's kernel address, or 0 if there is no peer.
                (socket.unix_peer != 0).then(|| self.unix_address(socket.unix_remote)),
            ),
            _ => (None, None),
        };

        Some(SocketObject {
            family: socket.family,
            kind: socket.kind,
            protocol: socket.protocol,
            state: if socket.protocol == IPPROTO_TCP {
                socket.state
            } else {
                0
            },
            local,
            remote,
            inode: socket.inode,
            unix_pointers: [socket.unix_self, socket.unix_peer],
        })
    }

    fn unix_address(&self, span: Span) -> Address {
        socket_address(self.bytes(span)).unwrap_or(Address::Unix(empty()))
    }
}

/// Reads a standard stream as a file. Returns `None` if the stream is a socket, which is
/// recognizable by the size of its struct.
fn stream_as_file(bytes: &[u8]) -> Option<abi::FileObject> {
    abi::FileObject::read(bytes).filter(|file| size_of_val(file) == bytes.len())
}

fn inherited_descriptor(bytes: &[u8]) -> Option<InheritedDescriptor> {
    let descriptor = abi::InheritedDescriptor::read(bytes)?;
    Some(InheritedDescriptor {
        number: descriptor.number,
        mode: descriptor.mode,
        family: descriptor.family,
        name: lossy(until_nul(&descriptor.name)),
    })
}

const IPPROTO_TCP: u16 = 6;
/// `ANON_INODE_FS_MAGIC` from `linux/magic.h`.
const ANON_INODE_MAGIC: u32 = 0x0904_1934;

/// Returns the name prefix for pseudo-filesystems whose files are identified only by inode number.
/// The magic numbers are from `linux/magic.h`.
fn pseudo_prefix(filesystem_magic: u32) -> Option<&'static str> {
    match filesystem_magic {
        0x5049_5045 => Some("pipe"),
        0x534f_434b => Some("socket"),
        0x6e73_6673 => Some("ns"),
        0x5049_4446 => Some("pidfd"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_components_are_reversed() {
        let tail = Tail(b"shadow\0etc\0");
        assert_eq!(
            &*tail.path(Span {
                offset: 0,
                length: 11
            }),
            "/etc/shadow"
        );
        assert_eq!(
            &*tail.path(Span {
                offset: 0,
                length: 0
            }),
            "/"
        );
        assert_eq!(
            &*tail.path(Span {
                offset: 9,
                length: 11
            }),
            "/",
            "an out-of-bounds span is empty"
        );
    }

    #[test]
    fn truncated_path_has_a_gap() {
        let tail = Tail(b"prog\0bin\0usr\0");
        assert_eq!(
            &*tail.path(Span {
                offset: 0,
                length: 13
            }),
            "/usr/bin/prog"
        );
        assert_eq!(
            &*Tail(b"prog\0\0bin\0usr\0").path(Span {
                offset: 0,
                length: 14 | abi::SPAN_TRUNCATED
            }),
            format!("/usr/bin{GAP}/prog")
        );
    }

    #[test]
    fn empty_arguments_are_kept() {
        let tail = Tail(b"sh\0\0-c\0");
        let arguments = tail.strings(Span {
            offset: 0,
            length: 7,
        });
        assert_eq!(
            arguments.iter().map(|text| &**text).collect::<Vec<_>>(),
            ["sh", "", "-c"]
        );
    }
}
