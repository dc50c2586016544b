/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * The records that the programs emit. abi.rs mirrors them field by field, and a test checks the
 * layouts against the object's BTF.
 *
 * A record is a fixed-size part followed by a variable-length tail. A span is a byte range in the
 * tail.
 */
#pragma once

#include "kernel.h"

enum record_kind {
	RECORD_EXEC = 1,
	RECORD_FORK = 2,
	RECORD_EXIT = 3,
	RECORD_OPEN = 4,
	RECORD_NETWORK = 5,
	RECORD_PATH = 6,
	RECORD_DUP = 7,
	RECORD_SCALAR = 8,
	RECORD_PATH_CHANGE = 9,
	RECORD_CGROUP = 10,
	RECORD_DNS = 11,
	RECORD_LIBRARY = 12,
	RECORD_UPLOAD = 13,
};

/* Set in a span's length if the data was truncated or couldn't be read in full. */
#define SPAN_TRUNCATED 0x8000

struct span {
	u16 offset;
	u16 length;
};

#define HEADER_COMPAT 1
#define HEADER_IO_URING 2
/* The arguments came from user memory, through the 32-bit socketcall(2). */
#define HEADER_SOCKETCALL 4

struct record_header {
	u64 boot_ns;
	u64 sequence;
	u64 started_boot_ns;
	s64 result;
	u32 pid;
	u32 tid;
	u32 uid;
	u32 gid;
	u16 kind;
	u16 syscall;
	u16 cpu;
	u8 class;
	u8 flags;
};

struct task_identity {
	u64 parent_started_boot_ns;
	u64 pid_namespace_started_boot_ns;
	u64 cap_permitted;
	u64 cap_effective;
	u64 cap_inheritable;
	u32 parent_pid;
	u32 virtual_pid;
	u32 virtual_tid;
	u32 session_id;
	u32 group_id;
	u32 virtual_group_id;
	u32 tty;
	u32 login_uid;
	u32 uid;
	u32 gid;
	u32 pid_namespace;
	u32 mount_namespace;
	u32 net_namespace;
	u32 user_namespace;
	/* NUL-terminated path components, leaf first. */
	struct span cgroup;
	u32 present;
	char name[16];
};

#define FILE_PRESENT 1
#define FILE_DELETED 2
/*
 * The file isn't in any directory tree (a pipe, memfd or anonymous inode). Its path is a single
 * component with no slash.
 */
#define FILE_ROOTLESS 4
#define FILE_UPPER_LAYER 8
#define FILE_LOWER_LAYER 16
/* The file is outside its mount's root, so the path is relative to the filesystem root. */
#define FILE_OUTSIDE 32

struct file_object {
	u64 device;
	u64 inode;
	u32 links;
	u32 mode;
	u32 filesystem_magic;
	u32 flags;
	/* NUL-terminated path components, leaf first. */
	struct span path;
	/*
	 * The `file_identity` of the file underlying an overlayfs file. Empty on other filesystems.
	 */
	struct span layer;
};

struct file_identity {
	u64 device;
	u64 inode;
};

#define USER_PATH_PRESENT 1
#define USER_PATH_RELATIVE 2
/* Only set in a `path_record`. */
#define USER_PATH_UNREADABLE 4

struct user_path {
	s32 directory_fd;
	u32 flags;
	struct span raw;
	/* NUL-terminated path components, leaf first. */
	struct span directory;
};

struct socket_object {
	u64 inode;
	u64 unix_self;
	u64 unix_peer;
	u16 family;
	u16 kind;
	u16 protocol;
	u8 state;
	u8 present;
	/* Host byte order. */
	u16 local_port;
	u16 remote_port;
	/* A raw sockaddr_un. */
	struct span unix_local;
	struct span unix_remote;
	u32 padding;
	u8 local_address[16];
	u8 remote_address[16];
};

#define STANDARD_STREAMS 3

/* A process's file descriptors. All zero if they weren't captured. */
struct descriptors {
	/* A `file_object` or a `socket_object`, depending on the span's length. */
	struct span streams[STANDARD_STREAMS];
	u32 count;
};

/* Type information for a file descriptor other than the standard streams. */
struct inherited_descriptor {
	u16 number;
	u16 mode;
	u16 family;
	u8 name[14];
};

#define EXEC_WRITABLE 1
#define EXEC_FROM_MEMFD 2
/* The file granted privileges: setuid, setgid or capabilities. */
#define EXEC_PRIVILEGED 4
/* At most one of these three is set. See ownership.h. */
#define EXEC_ROOT_OWNED 8
#define EXEC_USER_MOUNT 16
#define EXEC_DETACHED 32
/* Another process controls this one with ptrace. */
#define EXEC_TRACED 64

struct exec_record {
	struct record_header header;
	struct task_identity task;
	struct file_object exe;
	u64 exe_changed_ns;
	u64 exe_modified_ns;
	struct span filename;
	struct span arguments;
	struct span environment;
	struct span cwd;
	u32 flags;
	struct span inherited;
	struct descriptors descriptors;
	u32 exe_generation;
	struct span exe_original_name;
};

struct library_record {
	struct record_header header;
	u64 changed_ns;
	/* EXEC_ROOT_OWNED, EXEC_USER_MOUNT or 0. */
	u32 location;
	/* FILE_UPPER_LAYER, FILE_LOWER_LAYER or 0. */
	u32 layer;
};

struct fork_record {
	struct record_header header;
	struct task_identity child;
	u64 child_started_boot_ns;
	u32 child_pid;
	u32 child_tid;
	u32 child_pid_level;
	u32 flags;
	struct span connection;
	u32 padding;
};

struct exit_record {
	struct record_header header;
	s32 code;
	u32 reaper_pid;
	u32 last_thread;
	u32 padding;
};

struct open_record {
	struct record_header header;
	struct user_path path;
	u32 flags;
	u32 mode;
	u32 resolve;
	u32 created;
	struct file_object file;
	/* Components of the file's real path, leaf first. See real_path.h. */
	struct span real_path;
	/* Set if another thread may have replaced the descriptor before `file` was read. */
	u32 uncertain;
	u32 generation;
	/* Set if the file is empty, and only user memory says whether O_TRUNC emptied it. */
	u32 truncation_unknown;
	/* The namespace of the file's mount, which can differ from the process's. */
	u32 mount_namespace;
	u32 padding;
};

struct network_record {
	struct record_header header;
	u64 arguments[6];
	s32 fd;
	/* A raw sockaddr. */
	struct span raw;
	struct span data;
	u32 padding;
	struct socket_object socket;
};

struct path_record {
	struct record_header header;
	u64 arguments[6];
	struct user_path first;
	struct user_path second;
	struct file_object file;
	struct span text;
	/* The process's root directory: NUL-terminated path components, leaf first. */
	struct span root;
	/* Set if a rename is known to have replaced a file. See rename_target.h. */
	u32 had_target;
	u32 padding;
};

struct dup_record {
	struct record_header header;
	u64 arguments[6];
	struct file_object file;
	struct socket_object socket;
	struct descriptors descriptors;
};

struct scalar_record {
	struct record_header header;
	u64 arguments[6];
	struct file_object file;
	struct task_identity task;
	struct span text;
	u32 padding;
};

/* Paths that changed between syscall entry and exit. */
struct path_change_record {
	struct record_header header;
	struct span at_exit[2];
	struct span at_entry[2];
};

/* A process, as listed by process_iter. */
struct running_process {
	u64 started_boot_ns;
	/* 0 if the process has no executable. */
	u64 exe_inode;
	u32 pid;
	u32 parent_pid;
	/* FILE_UPPER_LAYER, FILE_LOWER_LAYER and FILE_DELETED. */
	u32 exe_flags;
	u32 padding;
};

/* Creation or removal of a cgroup directory. The header describes the calling task. */
struct cgroup_record {
	struct record_header header;
	u64 id;
	/* NUL-terminated path components, leaf first. */
	struct span path;
	u32 created;
};

/* Set for received messages, and clear for sent messages. */
#define DNS_ANSWER 1
#define DNS_OVER_TCP 2
/* The packet has more messages, which weren't captured. */
#define DNS_MORE_MESSAGES 4

/* A DNS message. The header describes the task that connected or sent to the server. */
struct dns_record {
	struct record_header header;
	/* An IPv6 or IPv4-mapped address. */
	u8 server[16];
	struct span message;
	u32 net_namespace;
	u32 flags;
	u32 padding;
};

/* Data sent on an outbound TCP connection. The header identifies the process that opened it. */
struct upload_record {
	struct record_header header;
	struct socket_object socket;
	/* Since the connection's previous record. */
	u64 bytes;
	u32 is_open;
	u32 padding;
};

/* References every record type so that they all appear in the object's BTF. */
union any_record {
	struct file_identity identity;
	struct exec_record exec;
	struct library_record library;
	struct fork_record fork;
	struct exit_record exit;
	struct open_record open;
	struct network_record network;
	struct path_record path;
	struct dup_record dup;
	struct scalar_record scalar;
	struct path_change_record changed;
	struct running_process running;
	struct cgroup_record cgroup;
	struct dns_record dns;
	struct upload_record upload;
};
