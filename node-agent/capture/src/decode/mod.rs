//! Decodes BPF records into kernel events. Never panics, regardless of input.

mod address;
mod tail;
mod text;

use std::net::IpAddr;

use tiercel_detection::event::kinds;
use tiercel_ebpf::abi;

use self::tail::{Tail, is_truncated};
use self::text::empty;
use super::kernel_event::{
    CgroupChange, Class, CodeFile, Dns, Dup, EntryPoint, ExeLocation, Exec, Exit, Fork,
    KernelEvent, KernelEventData, Network, Open, PathCall, PathChange, Scalar, Upload,
};
use crate::syscall::syscall_kind;

/// Why a record couldn't be decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum DecodeError {
    /// The record is shorter than its fixed-size part.
    #[error("record is too short ({0} bytes)")]
    TooShort(usize),
    #[error("unknown record kind {0}")]
    UnknownKind(u16),
    #[error("unknown record class {0}")]
    UnknownClass(u8),
}

/// Decodes one record.
pub(crate) fn kernel_event(bytes: &[u8]) -> Result<KernelEvent, DecodeError> {
    let header = abi::RecordHeader::read(bytes).ok_or(DecodeError::TooShort(bytes.len()))?;
    let class = class(header.class)?;

    let data = match header.kind {
        abi::RECORD_EXEC => exec(bytes),
        abi::RECORD_LIBRARY => library(bytes),
        abi::RECORD_FORK => fork(bytes),
        abi::RECORD_EXIT => exit(bytes),
        abi::RECORD_OPEN => open(bytes),
        abi::RECORD_NETWORK => network(bytes),
        abi::RECORD_PATH => path(bytes),
        abi::RECORD_DUP => dup(bytes),
        abi::RECORD_SCALAR => scalar(bytes),
        abi::RECORD_PATH_CHANGE => path_change(bytes),
        abi::RECORD_CGROUP => cgroup(bytes),
        abi::RECORD_DNS => dns(bytes),
        abi::RECORD_UPLOAD => upload(bytes),
        other => return Err(DecodeError::UnknownKind(other)),
    }
    .ok_or(DecodeError::TooShort(bytes.len()))?;

    Ok(KernelEvent {
        boot_ns: header.boot_ns,
        cpu: header.cpu,
        class,
        sequence: header.sequence,
        pid: header.pid,
        tid: header.tid,
        started_boot_ns: header.started_boot_ns,
        uid: header.uid,
        gid: header.gid,
        entry_point: entry_point(header.flags),
        data,
    })
}

fn entry_point(flags: u8) -> EntryPoint {
    if flags & abi::HEADER_IO_URING != 0 {
        EntryPoint::IoUring
    } else if flags & abi::HEADER_SOCKETCALL != 0 {
        EntryPoint::Socketcall
    } else if flags & abi::HEADER_COMPAT != 0 {
        EntryPoint::Compat
    } else {
        EntryPoint::Syscall
    }
}

fn class(class: u8) -> Result<Class, DecodeError> {
    match class {
        abi::CLASS_CRITICAL => Ok(Class::Critical),
        abi::CLASS_NORMAL => Ok(Class::Normal),
        abi::CLASS_BULK => Ok(Class::Bulk),
        other => Err(DecodeError::UnknownClass(other)),
    }
}

/// Decodes an exec record. Returns `None` if it is too short.
fn exec(bytes: &[u8]) -> Option<KernelEventData> {
    let record = abi::ExecRecord::read(bytes)?;

    // Strings and lists are stored in the tail, after the record's fixed-size part. The fixed-size
    // part holds only their offsets and lengths.
    let tail = Tail::after::<abi::ExecRecord>(bytes);
    let exe = tail.file(&record.exe).unwrap_or_default();

    Some(KernelEventData::Exec(Box::new(Exec {
        syscall: record.header.syscall.into(),
        result: record.header.result,
        task: tail.task(&record.task),
        filename: tail.text(record.filename),
        exe_path: exe.path,
        arguments: tail.strings(record.arguments),
        environment: tail.strings(record.environment),
        // Failed execs don't record a working directory.
        cwd: if record.header.result < 0 {
            empty()
        } else {
            tail.path(record.cwd)
        },
        exe_device: exe.device,
        exe_inode: exe.inode,
        exe_links: exe.links,
        exe_changed_ns: record.exe_changed_ns,
        exe_modified_ns: record.exe_modified_ns,
        exe_writable: record.flags & abi::EXEC_WRITABLE != 0,
        exe_upper_layer: exe.upper_layer,
        exe_lower_layer: exe.lower_layer,
        exe_from_memfd: record.flags & abi::EXEC_FROM_MEMFD != 0,
        exe_privileged: record.flags & abi::EXEC_PRIVILEGED != 0,
        truncated: is_truncated(record.arguments) || is_truncated(record.environment),
        descriptors: tail.descriptors(&record.descriptors),
        inherited_descriptors: tail.inherited_descriptors(record.inherited),
        exe_generation: record.exe_generation,
        exe_location: exe_location(record.flags),
        exe_original_name: tail.text(record.exe_original_name),
        is_traced: record.flags & abi::EXEC_TRACED != 0,
    })))
}

fn library(bytes: &[u8]) -> Option<KernelEventData> {
    let record = abi::LibraryRecord::read(bytes)?;
    Some(KernelEventData::Library(CodeFile {
        location: exe_location(record.location),
        upper_layer: record.layer == abi::FILE_UPPER_LAYER,
        lower_layer: record.layer == abi::FILE_LOWER_LAYER,
        changed_ns: record.changed_ns,
    }))
}

fn exe_location(flags: u32) -> ExeLocation {
    match flags & (abi::EXEC_ROOT_OWNED | abi::EXEC_USER_MOUNT | abi::EXEC_DETACHED) {
        abi::EXEC_ROOT_OWNED => ExeLocation::RootOwned,
        abi::EXEC_USER_MOUNT => ExeLocation::UserMount,
        abi::EXEC_DETACHED => ExeLocation::Detached,
        _ => ExeLocation::Other,
    }
}

fn fork(bytes: &[u8]) -> Option<KernelEventData> {
    let record = abi::ForkRecord::read(bytes)?;
    let tail = Tail::after::<abi::ForkRecord>(bytes);
    Some(KernelEventData::Fork(Fork {
        syscall: record.header.syscall.into(),
        child: tail.task(&record.child),
        child_pid: record.child_pid,
        child_tid: record.child_tid,
        child_started_boot_ns: record.child_started_boot_ns,
        flags: Some(record.flags),
        child_pid_level: record.child_pid_level,
        connection: abi::SocketObject::read(tail.bytes(record.connection))
            .and_then(|socket| tail.socket(&socket))
            .map(Box::new),
    }))
}

fn exit(bytes: &[u8]) -> Option<KernelEventData> {
    let record = abi::ExitRecord::read(bytes)?;
    Some(KernelEventData::Exit(Exit {
        status: record.code,
        last_thread: record.last_thread != 0,
        reaper_pid: record.reaper_pid,
    }))
}

fn open(bytes: &[u8]) -> Option<KernelEventData> {
    let record = abi::OpenRecord::read(bytes)?;
    let tail = Tail::after::<abi::OpenRecord>(bytes);
    let path = tail.user_path(&record.path);
    Some(KernelEventData::Open(Open {
        syscall: record.header.syscall.into(),
        result: record.header.result,
        directory_fd: path.directory_fd,
        directory: path.directory,
        raw_path: path.raw,
        flags: record.flags,
        mode: record.mode,
        resolve_flags: record.resolve,
        created: record.created != 0,
        file: tail.file(&record.file),
        real_path: (!tail.bytes(record.real_path).is_empty()).then(|| tail.path(record.real_path)),
        file_uncertain: record.uncertain != 0,
        inode_generation: record.generation,
        real_path_unknown: is_truncated(record.real_path),
        truncation_unknown: record.truncation_unknown != 0,
        mount_namespace: record.mount_namespace,
    }))
}

fn network(bytes: &[u8]) -> Option<KernelEventData> {
    let record = abi::NetworkRecord::read(bytes)?;
    let tail = Tail::after::<abi::NetworkRecord>(bytes);
    let is_send = matches!(
        syscall_kind(record.header.syscall.into()),
        Some(kinds::SENDTO | kinds::SENDMSG | kinds::SENDMMSG)
    );
    let address_argument = if is_send {
        address::destination(tail.bytes(record.raw), &record.socket)
    } else {
        address::socket_address(tail.bytes(record.raw))
    };

    Some(KernelEventData::Network(Network {
        syscall: record.header.syscall.into(),
        result: record.header.result,
        fd: record.fd,
        arguments: record.arguments,
        socket: tail.socket(&record.socket),
        address_argument,
        data: tail.bytes(record.data).to_vec(),
        destination_unreadable: is_send && is_truncated(record.raw),
    }))
}

fn path(bytes: &[u8]) -> Option<KernelEventData> {
    let record = abi::PathRecord::read(bytes)?;
    let tail = Tail::after::<abi::PathRecord>(bytes);
    Some(KernelEventData::Path(PathCall {
        syscall: record.header.syscall.into(),
        result: record.header.result,
        arguments: record.arguments,
        first: tail.user_path(&record.first),
        second: (record.second.flags & abi::USER_PATH_PRESENT != 0)
            .then(|| tail.user_path(&record.second)),
        file: tail.file(&record.file),
        text: tail.text(record.text),
        path_unreadable: (record.first.flags | record.second.flags) & abi::USER_PATH_UNREADABLE
            != 0,
        root: (record.root.length != 0).then(|| tail.path(record.root)),
        had_target: record.had_target != 0,
    }))
}

fn dup(bytes: &[u8]) -> Option<KernelEventData> {
    let record = abi::DupRecord::read(bytes)?;
    let tail = Tail::after::<abi::DupRecord>(bytes);
    Some(KernelEventData::Dup(Dup {
        syscall: record.header.syscall.into(),
        result: record.header.result,
        arguments: record.arguments,
        file: tail.file(&record.file),
        socket: tail.socket(&record.socket),
        descriptors: tail.descriptors(&record.descriptors),
    }))
}

fn scalar(bytes: &[u8]) -> Option<KernelEventData> {
    let record = abi::ScalarRecord::read(bytes)?;
    let tail = Tail::after::<abi::ScalarRecord>(bytes);
    Some(KernelEventData::Scalar(Scalar {
        syscall: record.header.syscall.into(),
        result: record.header.result,
        arguments: record.arguments,
        text: tail.text(record.text),
        file: tail.file(&record.file),
        task: (record.task.present != 0).then(|| Box::new(tail.task(&record.task))),
    }))
}

fn path_change(bytes: &[u8]) -> Option<KernelEventData> {
    let record = abi::PathChangeRecord::read(bytes)?;
    let tail = Tail::after::<abi::PathChangeRecord>(bytes);
    Some(KernelEventData::PathChange(PathChange {
        syscall: record.header.syscall.into(),
        result: record.header.result,
        at_exit: record.at_exit.map(|path| tail.text(path)),
        at_entry: record.at_entry.map(|path| tail.text(path)),
    }))
}

fn cgroup(bytes: &[u8]) -> Option<KernelEventData> {
    let record = abi::CgroupRecord::read(bytes)?;
    let path = Tail::after::<abi::CgroupRecord>(bytes).path(record.path);
    Some(KernelEventData::Cgroup(CgroupChange {
        id: record.id,
        path,
        created: record.created != 0,
    }))
}

fn dns(bytes: &[u8]) -> Option<KernelEventData> {
    let record = abi::DnsRecord::read(bytes)?;
    let tail = Tail::after::<abi::DnsRecord>(bytes);
    Some(KernelEventData::Dns(Dns {
        data: tail.bytes(record.message).to_vec(),
        server: IpAddr::from(record.server).to_canonical(),
        is_answer: record.flags & abi::DNS_ANSWER != 0,
        is_over_tcp: record.flags & abi::DNS_OVER_TCP != 0,
        net_namespace: record.net_namespace,
        has_more_messages: record.flags & abi::DNS_MORE_MESSAGES != 0,
    }))
}

fn upload(bytes: &[u8]) -> Option<KernelEventData> {
    let record = abi::UploadRecord::read(bytes)?;
    let tail = Tail::after::<abi::UploadRecord>(bytes);
    Some(KernelEventData::Upload(Upload {
        socket: tail.socket(&record.socket).unwrap_or_default(),
        bytes: record.bytes,
        is_open: record.is_open != 0,
    }))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const KINDS: std::ops::RangeInclusive<u16> = 0..=abi::RECORD_UPLOAD + 1;

    proptest! {
        #[test]
        fn random_bytes_are_decoded_or_rejected(bytes in prop::collection::vec(any::<u8>(), 0..2048)) {
            let decoded = kernel_event(&bytes);
            if bytes.len() < size_of::<abi::RecordHeader>() {
                prop_assert_eq!(decoded.unwrap_err(), DecodeError::TooShort(bytes.len()));
            }
        }

        #[test]
        fn complete_records_of_known_types_are_decoded(
            kind in KINDS,
            class in 0u8..3,
            mut bytes in prop::collection::vec(any::<u8>(), size_of::<abi::ExecRecord>()..4096),
        ) {
            bytes[48..50].copy_from_slice(&kind.to_ne_bytes());
            bytes[54] = class;
            prop_assert_eq!(kernel_event(&bytes).is_ok(), (1..=abi::RECORD_UPLOAD).contains(&kind));
        }

        #[test]
        fn truncated_records_do_not_panic(kind in 1..=abi::RECORD_UPLOAD, length in 0usize..300) {
            let mut bytes = vec![0xffu8; 300];
            bytes[48..50].copy_from_slice(&kind.to_ne_bytes());
            bytes[54] = abi::CLASS_BULK;
            bytes.truncate(length);
            let decoded = kernel_event(&bytes);
            prop_assert!(decoded.is_ok() || matches!(decoded, Err(DecodeError::TooShort(_))));
        }
    }
}
