//! The field catalog: every field's type, argument, restrictions and description, sorted by name.

use super::attributes::{ArgumentRule, Class, FieldFlags, FieldType};

/// A catalog entry.
#[derive(Debug)]
pub struct Field {
    pub name: &'static str,
    pub class: Class,
    pub kind: FieldType,
    /// Falco's name for the type.
    pub type_name: &'static str,
    /// Whether the field takes an argument.
    pub argument: ArgumentRule,
    /// Usage restrictions and other properties.
    pub flags: FieldFlags,
    pub description: &'static str,
}

impl FieldId {
    /// Returns whether the field is a path that a syscall wrote to, removed or linked to.
    pub fn is_changed_path(self) -> bool {
        matches!(
            self,
            Self::FsPathWritten | Self::FsPathRemoved | Self::FsPathLinked
        )
    }

    /// Returns whether the field holds a path argument that is also tested with symlinks resolved.
    pub fn is_path_argument(self) -> bool {
        self.is_changed_path()
            || matches!(
                self,
                Self::FsNodePath | Self::FsPathName | Self::FsPathSource | Self::FsPathTarget
            )
    }

    /// Returns whether the field depends on the process's standard streams.
    pub fn depends_on_stdio(self) -> bool {
        matches!(
            self,
            Self::FdTypes | Self::ProcScript | Self::ProcScriptSha256 | Self::ProcProgram
        ) || self.field().name.starts_with("proc.std")
            || self.describes_download()
    }

    pub fn describes_download(self) -> bool {
        self.field().name.starts_with("proc.download.")
    }

    pub fn describes_trust(self) -> bool {
        matches!(
            self,
            Self::ProcIsEntrypoint
                | Self::ProcIsInstalled
                | Self::ProcTrustedProgram
                | Self::ProcTrustedLineage
        )
    }

    pub fn describes_server(self) -> bool {
        self.field().name.starts_with("proc.server.")
    }

    /// Returns whether the field is set only for a correlation step that matches alerts.
    pub fn describes_alert(self) -> bool {
        matches!(
            self,
            Self::AlertPriority | Self::AlertRule | Self::AlertTags
        )
    }

    /// Returns the field's catalog entry.
    pub fn field(self) -> &'static Field {
        &FIELDS[self as usize]
    }

    /// Returns whether the value is a hostname. An address can have multiple hostnames.
    pub fn is_hostname(self) -> bool {
        matches!(
            self,
            Self::FdCipName | Self::FdSipName | Self::FdLipName | Self::FdRipName
        )
    }

    /// Returns whether the value is a file hash.
    pub fn is_hash(self) -> bool {
        matches!(self, Self::ProcExeSha256 | Self::ProcScriptSha256)
    }

    /// Returns all fields, sorted by name.
    pub fn all() -> impl Iterator<Item = Self> {
        IDS.iter().copied()
    }
}

/// Defines the field IDs and their catalog entries.
macro_rules! fields {
    ($(
        $id:ident $name:literal: $class:ident $kind:ident $type_name:literal $argument:ident [$($flag:ident)*]
        $description:literal;
    )*) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
        #[repr(u16)]
        pub enum FieldId {
            $($id,)*
        }

        pub(super) static IDS: &[FieldId] = &[$(FieldId::$id),*];

        pub(super) static FIELDS: &[Field] = &[$(Field {
            name: $name,
            class: Class::$class,
            kind: FieldType::$kind,
            type_name: $type_name,
            argument: ArgumentRule::$argument,
            flags: FieldFlags(0)$(.with(FieldFlags::$flag))*,
            description: $description,
        }),*];

        /// A pattern for the fields that the extractor of the `$own` class doesn't have to handle.
        /// Extractors use it instead of `_`, so that a field without a case doesn't compile.
        macro_rules! other_fields {
            ($own:ident) => {
                $($crate::field::catalog::other_field!($own $class [$($flag)*] $id))|*
            };
        }
        pub(super) use other_fields;
    };
}

/// Expands to a pattern for `$id`, unless the field needs a case in the extractor of the `$own`
/// class. A pattern can't be empty, so those expand to a field that no extractor handles.
#[rustfmt::skip]
macro_rules! other_field {
    ($own:ident $class:ident [NEVER_SET $($flag:ident)*] $id:ident) => { FieldId::$id };
    ($own:ident $class:ident [BY_NAME $($flag:ident)*] $id:ident) => { FieldId::$id };
    (Event Event $($rest:tt)*) => { FieldId::AlertText };
    (Process Process $($rest:tt)*) => { FieldId::AlertText };
    (User User $($rest:tt)*) => { FieldId::AlertText };
    (User Group $($rest:tt)*) => { FieldId::AlertText };
    (Origin Origin $($rest:tt)*) => { FieldId::AlertText };
    (Descriptor Descriptor $($rest:tt)*) => { FieldId::AlertText };
    (Dns Dns $($rest:tt)*) => { FieldId::AlertText };
    (Indicator Indicator $($rest:tt)*) => { FieldId::AlertText };
    (Path Path $($rest:tt)*) => { FieldId::AlertText };
    (Poll Poll $($rest:tt)*) => { FieldId::AlertText };
    (Container Container $($rest:tt)*) => { FieldId::AlertText };
    (KubernetesAudit KubernetesAudit $($rest:tt)*) => { FieldId::AlertText };
    (Json Json $($rest:tt)*) => { FieldId::AlertText };
    ($own:ident $class:ident $flags:tt $id:ident) => { FieldId::$id };
}
pub(super) use other_field;

// Sorted by name.
fields! {
    AlertContains "alert.contains": Internal Text "CHARBUF" Required [HIDDEN CONDITION_ONLY] "internal: full-text search of an alert";
    AlertLabel "alert.label": Internal Text "CHARBUF" Required [HIDDEN CONDITION_ONLY] "internal: alert label as a string";
    AlertLabelNumber "alert.label_number": Internal Double "DOUBLE" Required [HIDDEN CONDITION_ONLY] "internal: alert label as a number";
    AlertNumber "alert.number": Internal Double "DOUBLE" Required [HIDDEN CONDITION_ONLY] "internal: alert property as a number";
    AlertPriority "alert.priority": Event Text "CHARBUF" None [] "in a correlation step, the alert's priority, capitalized: Notice, Warning, ...";
    AlertRule "alert.rule": Event Text "CHARBUF" None [] "in a correlation step, the name of the rule that raised the alert";
    AlertTags "alert.tags": Event Text "CHARBUF" None [LIST] "in a correlation step, the tags of the rule that raised the alert";
    AlertText "alert.text": Internal Text "CHARBUF" Required [HIDDEN CONDITION_ONLY] "internal: alert property as a string";
    ContainerCniJson "container.cni.json": Container Text "CHARBUF" None [NOT_LIVE] "CNI plugin result as JSON";
    ContainerDuration "container.duration": Container RelativeTime "RELTIME" None [] "nanoseconds since container.start_ts";
    ContainerFullId "container.full_id": Container Text "CHARBUF" None [] "full container ID, or `host` outside a container";
    ContainerHealthcheck "container.healthcheck": Container Text "CHARBUF" None [NEVER_SET] "not reported by container runtimes";
    ContainerHostIpc "container.host_ipc": Container Bool "BOOL" None [] "whether the container shares the host's IPC namespace";
    ContainerHostNetwork "container.host_network": Container Bool "BOOL" None [] "whether the container shares the host's network namespace";
    ContainerHostPid "container.host_pid": Container Bool "BOOL" None [] "whether the container shares the host's PID namespace";
    ContainerId "container.id": Container Text "CHARBUF" None [SUGGESTED] "first 12 characters of the container ID, or `host` outside a container";
    ContainerImage "container.image": Container Text "CHARBUF" None [] "image name and tag";
    ContainerImageDigest "container.image.digest": Container Text "CHARBUF" None [] "image digest";
    ContainerImageId "container.image.id": Container Text "CHARBUF" None [] "image ID";
    ContainerImageRepository "container.image.repository": Container Text "CHARBUF" None [SUGGESTED] "image name without the tag or digest";
    ContainerImageTag "container.image.tag": Container Text "CHARBUF" None [SUGGESTED] "image tag";
    ContainerIp "container.ip": Container Text "CHARBUF" None [] "container's primary IPv4 address";
    ContainerLabel "container.label": Container Text "CHARBUF" Required [] "container label with the given key";
    ContainerLabels "container.labels": Container Text "CHARBUF" None [] "container labels as comma-separated key:value pairs";
    ContainerLivenessProbe "container.liveness_probe": Container Text "CHARBUF" None [NEVER_SET] "not reported by container runtimes";
    ContainerMount "container.mount": Container Text "CHARBUF" Required [] "mount selected by index or by a regular expression that matches its source";
    ContainerMountDest "container.mount.dest": Container Text "CHARBUF" Required [] "mount destination, selected as in container.mount";
    ContainerMountMode "container.mount.mode": Container Text "CHARBUF" Required [] "mount mode, selected as in container.mount";
    ContainerMountPropagation "container.mount.propagation": Container Text "CHARBUF" Required [] "mount propagation mode, selected as in container.mount";
    ContainerMountRdwr "container.mount.rdwr": Container Text "CHARBUF" Required [] "whether a mount is writable, selected as in container.mount";
    ContainerMountSource "container.mount.source": Container Text "CHARBUF" Required [] "source of the mount selected by index or by a regular expression that matches its \
         destination";
    ContainerMounts "container.mounts": Container Text "CHARBUF" None [] "all mounts as source:destination:mode:writable:propagation, separated by commas";
    ContainerName "container.name": Container Text "CHARBUF" None [SUGGESTED] "container name, or `host` outside a container";
    ContainerPrivileged "container.privileged": Container Bool "BOOL" None [] "whether the container is privileged";
    ContainerReadinessProbe "container.readiness_probe": Container Text "CHARBUF" None [NEVER_SET] "not reported by container runtimes";
    ContainerStartTs "container.start_ts": Container AbsoluteTime "ABSTIME" None [] "start time of the PID namespace's init process, in nanoseconds since the epoch";
    ContainerType "container.type": Container Text "CHARBUF" None [] "container engine (docker, podman, cri-o, containerd, lxc, ...), or `host` outside a \
         container";
    DnsAddresses "dns.addresses": Dns Text "CHARBUF" None [LIST] "IPv4 and IPv6 addresses in the answer, including those reached through a CNAME";
    DnsDomain "dns.domain": Dns Text "CHARBUF" None [] "last two labels of dns.name, or the last three under a suffix such as co.uk";
    DnsIsRepeated "dns.is_repeated": Dns Bool "BOOL" None [] "whether another process queried the same name in the previous 10 seconds, as happens \
         when a resolver forwards a client's query";
    DnsName "dns.name": Dns Text "CHARBUF" None [] "queried name, in lowercase and without the trailing dot; special bytes are escaped as in \
         zone files";
    DnsRcode "dns.rcode": Dns Text "CHARBUF" None [] "response code: NOERROR, NXDOMAIN, SERVFAIL, REFUSED, ...";
    DnsServer "dns.server": Dns Address "IPADDR" None [] "DNS server address";
    DnsServerIsConfigured "dns.server.is_configured": Dns Bool "BOOL" None [] "whether the server is listed in the host's or container's resolv.conf, or in the agent's \
         dns.resolvers setting";
    DnsType "dns.type": Dns Text "CHARBUF" None [] "query type: A, AAAA, TXT, ..., or TYPE followed by a number";
    EvtAbspath "evt.abspath": Event Text "CHARBUF" Required [] "absolute path argument; use .src or .dst for syscalls that take two paths";
    EvtArg "evt.arg": Event Text "CHARBUF" Required [] "parameter selected by name (evt.arg.flags) or index (evt.arg[1]), as a string and \
         resolved if possible";
    EvtArgs "evt.args": Event Text "CHARBUF" None [] "all parameters as name=value, with the resolved value in parentheses";
    EvtAround "evt.around": Event Unsigned "UINT64" Required [CONDITION_ONLY NO_FIELD_COMPARISON NO_TRANSFORM] "whether the event is within N milliseconds of a timestamp, written as \
         evt.around[TIMESTAMP]=N";
    EvtAsynctype "evt.asynctype": Event Text "CHARBUF" None [] "name of a non-syscall event: path_changed, or an async event from a capture file";
    EvtBuffer "evt.buffer": Event Bytes "BYTEBUF" None [] "first bytes of the data that was read or written";
    EvtBuflen "evt.buflen": Event Unsigned "UINT64" None [] "number of bytes in evt.buffer";
    EvtBuflenFile "evt.buflen.file": Event Unsigned "UINT64" None [HIDDEN NOT_LIVE] "internal";
    EvtBuflenFileIn "evt.buflen.file.in": Event Unsigned "UINT64" None [HIDDEN NOT_LIVE] "internal";
    EvtBuflenFileOut "evt.buflen.file.out": Event Unsigned "UINT64" None [HIDDEN NOT_LIVE] "internal";
    EvtBuflenIn "evt.buflen.in": Event Unsigned "UINT64" None [HIDDEN NOT_LIVE] "internal";
    EvtBuflenNet "evt.buflen.net": Event Unsigned "UINT64" None [HIDDEN NOT_LIVE] "internal";
    EvtBuflenNetIn "evt.buflen.net.in": Event Unsigned "UINT64" None [HIDDEN NOT_LIVE] "internal";
    EvtBuflenNetOut "evt.buflen.net.out": Event Unsigned "UINT64" None [HIDDEN NOT_LIVE] "internal";
    EvtBuflenOut "evt.buflen.out": Event Unsigned "UINT64" None [HIDDEN NOT_LIVE] "internal";
    EvtCategory "evt.category": Event Text "CHARBUF" None [] "event category: file, net, memory, process, signal, user, time, IPC, IO-read, ...";
    EvtCount "evt.count": Event Unsigned "UINT32" None [] "always 1; useful for counting events";
    EvtCountError "evt.count.error": Event Unsigned "UINT32" None [] "1 if the syscall failed";
    EvtCountErrorFile "evt.count.error.file": Event Unsigned "UINT32" None [] "1 if a file syscall failed";
    EvtCountErrorMemory "evt.count.error.memory": Event Unsigned "UINT32" None [] "1 if a memory syscall failed";
    EvtCountErrorNet "evt.count.error.net": Event Unsigned "UINT32" None [] "1 if a socket syscall failed";
    EvtCountErrorOther "evt.count.error.other": Event Unsigned "UINT32" None [] "1 if any other syscall failed";
    EvtCountExit "evt.count.exit": Event Unsigned "UINT32" None [] "1 for every completed syscall";
    EvtCountProcinfo "evt.count.procinfo": Event Unsigned "UINT32" None [NEVER_SET HIDDEN] "internal";
    EvtCountThreadinfo "evt.count.threadinfo": Event Unsigned "UINT32" None [NEVER_SET HIDDEN] "internal";
    EvtCpu "evt.cpu": Event Signed "INT16" None [] "CPU that the event occurred on";
    EvtDatetime "evt.datetime": Event Text "CHARBUF" None [] "date and time with nanoseconds, in the node's time zone";
    EvtDatetimeS "evt.datetime.s": Event Text "CHARBUF" None [] "date and time, in the node's time zone";
    EvtDeltatime "evt.deltatime": Event RelativeTime "RELTIME" None [] "nanoseconds since the previous event";
    EvtDeltatimeNs "evt.deltatime.ns": Event RelativeTime "RELTIME" None [] "fractional part of evt.deltatime, in nanoseconds";
    EvtDeltatimeS "evt.deltatime.s": Event RelativeTime "RELTIME" None [] "whole seconds since the previous event";
    EvtDir "evt.dir": Event Text "CHARBUF" None [DEPRECATED] "always <, because events are recorded on syscall exit";
    EvtFailed "evt.failed": Event Bool "BOOL" None [] "whether the syscall returned an error";
    EvtHostname "evt.hostname": Event Text "CHARBUF" None [] "node name";
    EvtInfo "evt.info": Event Text "CHARBUF" None [] "same as evt.args";
    EvtInfraDockerContainerId "evt.infra.docker.container.id": Event Text "CHARBUF" None [NEVER_SET HIDDEN] "internal";
    EvtInfraDockerContainerImage "evt.infra.docker.container.image": Event Text "CHARBUF" None [NEVER_SET HIDDEN] "internal";
    EvtInfraDockerContainerName "evt.infra.docker.container.name": Event Text "CHARBUF" None [NEVER_SET HIDDEN] "internal";
    EvtInfraDockerName "evt.infra.docker.name": Event Text "CHARBUF" None [NEVER_SET HIDDEN] "internal";
    EvtIoDir "evt.io_dir": Event Text "CHARBUF" None [] "I/O direction: read or write";
    EvtIsAsync "evt.is_async": Event Bool "BOOL" None [] "whether the event was injected rather than generated by the kernel";
    EvtIsIncomplete "evt.is_incomplete": Event Bool "BOOL" None [] "whether a lookup timed out, so names may be missing; added to affected alerts \
         automatically, and to alerts that rest on unknown data";
    EvtIsIo "evt.is_io": Event Bool "BOOL" None [] "whether the event reads from or writes to a descriptor";
    EvtIsIoRead "evt.is_io_read": Event Bool "BOOL" None [] "whether the event reads from a descriptor";
    EvtIsIoWrite "evt.is_io_write": Event Bool "BOOL" None [] "whether the event writes to a descriptor";
    EvtIsOpenCreate "evt.is_open_create": Event Bool "BOOL" None [] "whether the syscall created the file that it opened";
    EvtIsOpenExec "evt.is_open_exec": Event Bool "BOOL" None [] "whether a file was created with execute permission";
    EvtIsOpenRead "evt.is_open_read": Event Bool "BOOL" None [] "whether a file was opened for reading; also true for failed attempts";
    EvtIsOpenTruncate "evt.is_open_truncate": Event Bool "BOOL" None [] "whether a file was opened with O_TRUNC, which empties it even \
         without write access; also true for failed attempts";
    EvtIsOpenWrite "evt.is_open_write": Event Bool "BOOL" None [] "whether a file was opened for writing; also true for failed attempts";
    EvtIsSyslog "evt.is_syslog": Event Bool "BOOL" None [] "whether the event writes to /dev/log";
    EvtIsTracingFork "evt.is_tracing_fork": Event Bool "BOOL" None [] "whether a ptrace call targets a child that still runs the caller's executable, \
         as when a debugger starts a program";
    EvtIsWait "evt.is_wait": Event Bool "BOOL" None [] "whether the syscall makes the thread wait";
    EvtLatency "evt.latency": Event RelativeTime "RELTIME" None [NEVER_SET DEPRECATED] "not available, because only syscall exits are recorded";
    EvtLatencyHuman "evt.latency.human": Event Text "CHARBUF" None [NEVER_SET DEPRECATED] "see evt.latency";
    EvtLatencyNs "evt.latency.ns": Event RelativeTime "RELTIME" None [NEVER_SET DEPRECATED] "see evt.latency";
    EvtLatencyQuantized "evt.latency.quantized": Event Unsigned "UINT64" None [NEVER_SET HIDDEN DEPRECATED] "see evt.latency";
    EvtLatencyS "evt.latency.s": Event RelativeTime "RELTIME" None [NEVER_SET DEPRECATED] "see evt.latency";
    EvtNum "evt.num": Event Unsigned "UINT64" None [] "per-agent event sequence number, starting at 1";
    EvtOutputtime "evt.outputtime": Event Text "CHARBUF" None [OUTPUT_ONLY] "timestamp in the format used at the start of outputs";
    EvtPlugininfo "evt.plugininfo": Event Text "CHARBUF" None [] "the whole event as JSON, only for Kubernetes audit events";
    EvtPluginname "evt.pluginname": Event Text "CHARBUF" None [] "k8saudit for Kubernetes audit events";
    EvtRawarg "evt.rawarg": Event Dynamic "DYN" Required [NO_FIELD_COMPARISON NO_TRANSFORM] "parameter selected by name (evt.rawarg.res), in its native type";
    EvtRawres "evt.rawres": Event Signed "INT64" None [] "syscall return value";
    EvtRawtime "evt.rawtime": Event AbsoluteTime "ABSTIME" None [] "time in nanoseconds since the epoch";
    EvtRawtimeNs "evt.rawtime.ns": Event AbsoluteTime "ABSTIME" None [] "fractional part of evt.rawtime, in nanoseconds";
    EvtRawtimeS "evt.rawtime.s": Event AbsoluteTime "ABSTIME" None [] "time in whole seconds since the epoch";
    EvtReltime "evt.reltime": Event RelativeTime "RELTIME" None [] "nanoseconds since the first event";
    EvtReltimeNs "evt.reltime.ns": Event RelativeTime "RELTIME" None [] "fractional part of evt.reltime, in nanoseconds";
    EvtReltimeS "evt.reltime.s": Event RelativeTime "RELTIME" None [] "whole seconds since the first event";
    EvtRes "evt.res": Event Text "CHARBUF" None [] "SUCCESS or the errno name";
    EvtSource "evt.source": Event Text "CHARBUF" None [] "event source: syscall or k8s_audit";
    EvtTime "evt.time": Event Text "CHARBUF" None [] "time of day with nanoseconds, in the node's time zone";
    EvtTimeIso8601 "evt.time.iso8601": Event Text "CHARBUF" None [] "ISO 8601 time in UTC with nanoseconds";
    EvtTimeS "evt.time.s": Event Text "CHARBUF" None [] "time of day, in the node's time zone";
    EvtTrust "evt.trust": Event Text "CHARBUF" None [] "`kernel` if every path and address that rules test was read from kernel objects, \
         otherwise `user`";
    EvtType "evt.type": Event Text "CHARBUF" None [] "name of the system call or other event";
    EvtTypeIs "evt.type.is": Event Unsigned "UINT32" Required [] "1 if the event has the given type (evt.type.is.open), otherwise 0";
    EvtVia "evt.via": Event Text "CHARBUF" None [] "kernel interface: syscall, io_uring or compat (32-bit)";
    EvtWaitLatency "evt.wait_latency": Event RelativeTime "RELTIME" None [NEVER_SET DEPRECATED] "see evt.latency";
    FdCip "fd.cip": Descriptor Address "IPADDR" None [] "client address";
    FdCipName "fd.cip.name": Descriptor Text "CHARBUF" None [NO_FIELD_COMPARISON NO_TRANSFORM] "DNS name that resolved to the client address";
    FdCnet "fd.cnet": Descriptor Network "IPNET" None [NO_FIELD_COMPARISON NO_TRANSFORM] "whether the client address is in the given network";
    FdConnected "fd.connected": Descriptor Bool "BOOL" None [] "whether the socket is connected or connecting";
    FdContainerdirectory "fd.containerdirectory": Descriptor Text "CHARBUF" None [] "container ID and fd.directory, separated by a colon";
    FdContainername "fd.containername": Descriptor Text "CHARBUF" None [] "container ID and fd.name, separated by a colon";
    FdCport "fd.cport": Descriptor Port "PORT" None [] "client port";
    FdCproto "fd.cproto": Descriptor Text "CHARBUF" None [] "client port, as a string";
    FdDev "fd.dev": Descriptor Signed "INT32" None [] "filesystem's device number";
    FdDevMajor "fd.dev.major": Descriptor Signed "INT32" None [] "filesystem's major device number";
    FdDevMinor "fd.dev.minor": Descriptor Signed "INT32" None [] "filesystem's minor device number";
    FdDirectory "fd.directory": Descriptor Text "CHARBUF" None [] "fd.name without its last component";
    FdFilename "fd.filename": Descriptor Text "CHARBUF" None [] "last component of fd.name, for files";
    FdIno "fd.ino": Descriptor Signed "INT64" None [] "inode number of the file";
    FdIp "fd.ip": Descriptor Address "IPADDR" None [CONDITION_ONLY NO_FIELD_COMPARISON NO_TRANSFORM] "client or server address";
    FdIsLowerLayer "fd.is_lower_layer": Descriptor Bool "BOOL" None [] "whether the file is in a lower layer of an overlay";
    FdIsServer "fd.is_server": Descriptor Bool "BOOL" None [] "whether the process is the server side of the connection";
    FdIsUpperLayer "fd.is_upper_layer": Descriptor Bool "BOOL" None [] "whether the file is in the upper layer of an overlay";
    FdL4proto "fd.l4proto": Descriptor Text "CHARBUF" None [] "tcp, udp, icmp or raw; `<NA>` for other sockets";
    FdLip "fd.lip": Descriptor Address "IPADDR" None [] "local address";
    FdLipName "fd.lip.name": Descriptor Text "CHARBUF" None [NO_FIELD_COMPARISON NO_TRANSFORM] "DNS name that resolved to the local address; requires dns.resolve_names_in_rules";
    FdLnet "fd.lnet": Descriptor Network "IPNET" None [NO_FIELD_COMPARISON NO_TRANSFORM] "whether the local address is in the given network";
    FdLport "fd.lport": Descriptor Port "PORT" None [] "local port";
    FdLproto "fd.lproto": Descriptor Text "CHARBUF" None [] "local port, as a string";
    FdName "fd.name": Descriptor Text "CHARBUF" None [] "file path, or a connection's two endpoints";
    FdNameChanged "fd.name_changed": Descriptor Bool "BOOL" None [] "whether the event changed fd.name, which happens when a UDP socket switches peers";
    FdNameraw "fd.nameraw": Descriptor Text "CHARBUF" None [] "path as the program passed it";
    FdNet "fd.net": Descriptor Network "IPNET" None [CONDITION_ONLY NO_FIELD_COMPARISON NO_TRANSFORM] "whether the client or server address is in the given network";
    FdNum "fd.num": Descriptor Signed "INT64" None [] "descriptor number; -1 if the syscall that should have created it failed";
    FdPort "fd.port": Descriptor Port "PORT" None [CONDITION_ONLY NO_FIELD_COMPARISON NO_TRANSFORM] "client or server port";
    FdProto "fd.proto": Descriptor Port "PORT" None [CONDITION_ONLY NO_FIELD_COMPARISON NO_TRANSFORM] "client or server port";
    FdRip "fd.rip": Descriptor Address "IPADDR" None [] "remote address";
    FdRipName "fd.rip.name": Descriptor Text "CHARBUF" None [NO_FIELD_COMPARISON NO_TRANSFORM] "DNS name that resolved to the remote address";
    FdRnet "fd.rnet": Descriptor Network "IPNET" None [NO_FIELD_COMPARISON NO_TRANSFORM] "whether the remote address is in the given network";
    FdRport "fd.rport": Descriptor Port "PORT" None [] "remote port";
    FdRproto "fd.rproto": Descriptor Text "CHARBUF" None [] "remote port, as a string";
    FdSip "fd.sip": Descriptor Address "IPADDR" None [] "server address";
    FdSipName "fd.sip.name": Descriptor Text "CHARBUF" None [NO_FIELD_COMPARISON NO_TRANSFORM] "DNS name that resolved to the server address";
    FdSnet "fd.snet": Descriptor Network "IPNET" None [NO_FIELD_COMPARISON NO_TRANSFORM] "whether the server address is in the given network";
    FdSockfamily "fd.sockfamily": Descriptor Text "CHARBUF" None [] "ip or unix";
    FdSport "fd.sport": Descriptor Port "PORT" None [] "server port";
    FdSproto "fd.sproto": Descriptor Text "CHARBUF" None [] "server port, as a string";
    FdType "fd.type": Descriptor Text "CHARBUF" None [] "file, directory, ipv4, ipv6, unix, pipe, event, signalfd, eventpoll, inotify, timerfd, netlink, bpf, io_uring, memfd, pidfd, ...";
    FdTypechar "fd.typechar": Descriptor Text "CHARBUF" None [] "fd.type as one character";
    FdTypes "fd.types": Descriptor Text "CHARBUF" Optional [NO_FIELD_COMPARISON LIST ON_DEMAND] "types of all open descriptors, or the type of the given descriptor; descriptors 0 to 2 \
         behave like proc.stdin.type; if the process has exited, descriptors 3 to 63 reflect their \
         state at exec time";
    FdUid "fd.uid": Descriptor Text "CHARBUF" None [] "thread ID followed by the descriptor number";
    FdlistCips "fdlist.cips": Poll Text "CHARBUF" None [NOT_LIVE] "client addresses of the polled file descriptors";
    FdlistCports "fdlist.cports": Poll Text "CHARBUF" None [NOT_LIVE] "client ports of the polled file descriptors";
    FdlistNames "fdlist.names": Poll Text "CHARBUF" None [NOT_LIVE] "names of the polled file descriptors";
    FdlistNums "fdlist.nums": Poll Text "CHARBUF" None [NOT_LIVE] "numbers of the polled file descriptors";
    FdlistSips "fdlist.sips": Poll Text "CHARBUF" None [NOT_LIVE] "server addresses of the polled file descriptors";
    FdlistSports "fdlist.sports": Poll Text "CHARBUF" None [NOT_LIVE] "server ports of the polled file descriptors";
    FsChange "fs.change": Path Text "CHARBUF" None [] "what the event did to an older file: removed, rewritten, or replaced by a file \
         with another name. Files that the same login, job, service or container created in the last hour aren't older";
    FsKey "fs.key": Path Text "CHARBUF" None [] "unique ID of the opened or executed file (device, inode and inode generation); stable \
         across renames";
    FsNodePath "fs.node_path": Path Text "CHARBUF" None [] "path on the node of a file that a container opened or wrote, unless it's in the container's own \
         files or volumes; added to every alert";
    FsPathLinked "fs.path.linked": Path Text "CHARBUF" None [] "target of a new hard link or symlink; also matched after symlink resolution";
    FsPathName "fs.path.name": Path Text "CHARBUF" None [] "path argument of a successful single-path syscall; also matched after symlink resolution";
    FsPathNameraw "fs.path.nameraw": Path Text "CHARBUF" None [] "fs.path.name as the program passed it";
    FsPathRemoved "fs.path.removed": Path Text "CHARBUF" None [] "path that a successful syscall removed or renamed; also matched after symlink resolution";
    FsPathSource "fs.path.source": Path Text "CHARBUF" None [] "source path of a successful two-path syscall; also matched after symlink resolution";
    FsPathSourceraw "fs.path.sourceraw": Path Text "CHARBUF" None [] "fs.path.source as the program passed it";
    FsPathTarget "fs.path.target": Path Text "CHARBUF" None [] "target path of a successful two-path syscall; also matched after symlink resolution";
    FsPathTargetraw "fs.path.targetraw": Path Text "CHARBUF" None [] "fs.path.target as the program passed it";
    FsPathWritten "fs.path.written": Path Text "CHARBUF" None [] "path that a successful syscall created, truncated or opened for writing, or the new path \
         in a rename or link; also matched after symlink resolution";
    GroupGid "group.gid": Group Unsigned "UINT32" None [] "effective group ID";
    GroupName "group.name": Group Text "CHARBUF" None [] "effective group name";
    IndicatorList "indicator.list": Indicator Text "CHARBUF" None [ON_DEMAND] "name of the first indicator list that contains the event's domain, remote address or hash";
    IndicatorValue "indicator.value": Indicator Text "CHARBUF" None [ON_DEMAND] "matching domain, address, network or hash from the indicator list";
    JevtObj "jevt.obj": Json Text "CHARBUF" None [] "the whole event as indented JSON";
    JevtRawtime "jevt.rawtime": Json Text "CHARBUF" None [] "time in nanoseconds since the epoch";
    JevtTime "jevt.time": Json Text "CHARBUF" None [] "same as evt.time; kept for legacy rules";
    JevtTimeIso8601 "jevt.time.iso8601": Json Text "CHARBUF" None [] "same as evt.time.iso8601; kept for legacy rules";
    JevtValue "jevt.value": Json Text "CHARBUF" Required [] "value at a JSON pointer ([/requestObject/spec]); strings without quotes, other values as JSON";
    JsonObj "json.obj": Json Text "CHARBUF" None [] "the whole event as indented JSON";
    JsonRawtime "json.rawtime": Json Text "CHARBUF" None [] "time in nanoseconds since the epoch";
    JsonValue "json.value": Json Text "CHARBUF" Required [] "value at a JSON pointer ([/requestObject/spec]); strings without quotes, other values as JSON";
    K8sClusterName "k8s.cluster.name": Event Text "CHARBUF" None [] "Kubernetes cluster name, from node.cluster in agent.yaml";
    K8sDeploymentId "k8s.deployment.id": Container Text "CHARBUF" None [NEVER_SET] "replaced by the k8smeta fields";
    K8sDeploymentLabel "k8s.deployment.label": Container Text "CHARBUF" Required [NEVER_SET] "replaced by the k8smeta fields";
    K8sDeploymentLabels "k8s.deployment.labels": Container Text "CHARBUF" None [NEVER_SET] "replaced by the k8smeta fields";
    K8sDeploymentName "k8s.deployment.name": Container Text "CHARBUF" None [NEVER_SET] "replaced by the k8smeta fields";
    K8sNsId "k8s.ns.id": Container Text "CHARBUF" None [NEVER_SET] "replaced by the k8smeta fields";
    K8sNsLabel "k8s.ns.label": Container Text "CHARBUF" Required [NEVER_SET] "replaced by the k8smeta fields";
    K8sNsLabels "k8s.ns.labels": Container Text "CHARBUF" None [NEVER_SET] "replaced by the k8smeta fields";
    K8sNsName "k8s.ns.name": Container Text "CHARBUF" None [SUGGESTED] "pod namespace";
    K8sPodCniJson "k8s.pod.cni.json": Container Text "CHARBUF" None [NOT_LIVE] "pod's CNI plugin result as JSON";
    K8sPodFullSandboxId "k8s.pod.full_sandbox_id": Container Text "CHARBUF" None [] "full pod sandbox ID";
    K8sPodId "k8s.pod.id": Container Text "CHARBUF" None [] "same as k8s.pod.uid";
    K8sPodIp "k8s.pod.ip": Container Text "CHARBUF" None [] "pod IPv4 address";
    K8sPodLabel "k8s.pod.label": Container Text "CHARBUF" Required [] "pod label with the given key";
    K8sPodLabels "k8s.pod.labels": Container Text "CHARBUF" None [] "pod labels as comma-separated key:value pairs";
    K8sPodName "k8s.pod.name": Container Text "CHARBUF" None [SUGGESTED] "pod name";
    K8sPodSandboxId "k8s.pod.sandbox_id": Container Text "CHARBUF" None [] "first 12 characters of the pod sandbox ID";
    K8sPodUid "k8s.pod.uid": Container Text "CHARBUF" None [] "pod UID";
    K8sRcId "k8s.rc.id": Container Text "CHARBUF" None [NEVER_SET] "replaced by the k8smeta fields";
    K8sRcLabel "k8s.rc.label": Container Text "CHARBUF" Required [NEVER_SET] "replaced by the k8smeta fields";
    K8sRcLabels "k8s.rc.labels": Container Text "CHARBUF" None [NEVER_SET] "replaced by the k8smeta fields";
    K8sRcName "k8s.rc.name": Container Text "CHARBUF" None [NEVER_SET] "replaced by the k8smeta fields";
    K8sRsId "k8s.rs.id": Container Text "CHARBUF" None [NEVER_SET] "replaced by the k8smeta fields";
    K8sRsLabel "k8s.rs.label": Container Text "CHARBUF" Required [NEVER_SET] "replaced by the k8smeta fields";
    K8sRsLabels "k8s.rs.labels": Container Text "CHARBUF" None [NEVER_SET] "replaced by the k8smeta fields";
    K8sRsName "k8s.rs.name": Container Text "CHARBUF" None [NEVER_SET] "replaced by the k8smeta fields";
    K8sSvcId "k8s.svc.id": Container Text "CHARBUF" None [NEVER_SET] "replaced by the k8smeta fields";
    K8sSvcLabel "k8s.svc.label": Container Text "CHARBUF" Required [NEVER_SET] "replaced by the k8smeta fields";
    K8sSvcLabels "k8s.svc.labels": Container Text "CHARBUF" None [NEVER_SET] "replaced by the k8smeta fields";
    K8sSvcName "k8s.svc.name": Container Text "CHARBUF" None [NEVER_SET] "replaced by the k8smeta fields";
    K8smetaCronjobName "k8smeta.cronjob.name": Kubernetes Text "CHARBUF" None [API] "CronJob name";
    K8smetaDaemonsetName "k8smeta.daemonset.name": Kubernetes Text "CHARBUF" None [API] "DaemonSet name";
    K8smetaDeploymentLabel "k8smeta.deployment.label": Kubernetes Text "CHARBUF" Required [API] "Deployment label with the given key";
    K8smetaDeploymentLabels "k8smeta.deployment.labels": Kubernetes Text "CHARBUF" None [LIST API] "all Deployment labels";
    K8smetaDeploymentName "k8smeta.deployment.name": Kubernetes Text "CHARBUF" None [API] "Deployment name";
    K8smetaDeploymentUid "k8smeta.deployment.uid": Kubernetes Text "CHARBUF" None [API] "Deployment UID";
    K8smetaJobName "k8smeta.job.name": Kubernetes Text "CHARBUF" None [API] "Job name";
    K8smetaNsLabel "k8smeta.ns.label": Kubernetes Text "CHARBUF" Required [API] "namespace label with the given key";
    K8smetaNsLabels "k8smeta.ns.labels": Kubernetes Text "CHARBUF" None [LIST API] "all namespace labels";
    K8smetaNsName "k8smeta.ns.name": Kubernetes Text "CHARBUF" None [] "namespace name";
    K8smetaNsUid "k8smeta.ns.uid": Kubernetes Text "CHARBUF" None [API] "namespace UID";
    K8smetaPodIp "k8smeta.pod.ip": Kubernetes Text "CHARBUF" None [] "pod IP address";
    K8smetaPodLabel "k8smeta.pod.label": Kubernetes Text "CHARBUF" Required [] "pod label with the given key";
    K8smetaPodLabels "k8smeta.pod.labels": Kubernetes Text "CHARBUF" None [LIST] "all pod labels";
    K8smetaPodName "k8smeta.pod.name": Kubernetes Text "CHARBUF" None [] "pod name";
    K8smetaPodUid "k8smeta.pod.uid": Kubernetes Text "CHARBUF" None [] "pod UID";
    K8smetaRcLabel "k8smeta.rc.label": Kubernetes Text "CHARBUF" Required [API] "ReplicationController label with the given key";
    K8smetaRcLabels "k8smeta.rc.labels": Kubernetes Text "CHARBUF" None [LIST API] "all ReplicationController labels";
    K8smetaRcName "k8smeta.rc.name": Kubernetes Text "CHARBUF" None [API] "ReplicationController name";
    K8smetaRcUid "k8smeta.rc.uid": Kubernetes Text "CHARBUF" None [API] "ReplicationController UID";
    K8smetaRsLabel "k8smeta.rs.label": Kubernetes Text "CHARBUF" Required [API] "ReplicaSet label with the given key";
    K8smetaRsLabels "k8smeta.rs.labels": Kubernetes Text "CHARBUF" None [LIST API] "all ReplicaSet labels";
    K8smetaRsName "k8smeta.rs.name": Kubernetes Text "CHARBUF" None [API] "ReplicaSet name";
    K8smetaRsUid "k8smeta.rs.uid": Kubernetes Text "CHARBUF" None [API] "ReplicaSet UID";
    K8smetaStatefulsetName "k8smeta.statefulset.name": Kubernetes Text "CHARBUF" None [API] "StatefulSet name";
    K8smetaSvcLabel "k8smeta.svc.label": Kubernetes Text "CHARBUF" Required [LIST NOT_LIVE] "service labels with the given key (from the Kubernetes metadata collector)";
    K8smetaSvcLabels "k8smeta.svc.labels": Kubernetes Text "CHARBUF" None [LIST NOT_LIVE] "all service labels (from the Kubernetes metadata collector)";
    K8smetaSvcName "k8smeta.svc.name": Kubernetes Text "CHARBUF" None [LIST NOT_LIVE] "service names (from the Kubernetes metadata collector)";
    K8smetaSvcUid "k8smeta.svc.uid": Kubernetes Text "CHARBUF" None [LIST NOT_LIVE] "service UIDs (from the Kubernetes metadata collector)";
    K8smetaWorkloadKind "k8smeta.workload.kind": Kubernetes Text "CHARBUF" None [API] "kind of the pod's top-level owner, such as Deployment or CronJob, or Pod for a \
         standalone pod; added to every alert if the pod has an owner";
    K8smetaWorkloadName "k8smeta.workload.name": Kubernetes Text "CHARBUF" None [API] "name of the pod's top-level owner; added to every alert if the pod has one";
    KaAuditid "ka.auditid": KubernetesAudit Text "CHARBUF" None [] "request ID, shared by all stages of the request";
    KaAuthDecision "ka.auth.decision": KubernetesAudit Text "CHARBUF" None [] "whether the request was authorized: allow or forbid";
    KaAuthOpenshiftDecision "ka.auth.openshift.decision": KubernetesAudit Text "CHARBUF" None [] "OpenShift authentication decision";
    KaAuthOpenshiftUsername "ka.auth.openshift.username": KubernetesAudit Text "CHARBUF" None [] "username in the OpenShift authentication decision";
    KaAuthReason "ka.auth.reason": KubernetesAudit Text "CHARBUF" None [] "reason for ka.auth.decision";
    KaClientNet "ka.client.net": KubernetesAudit Network "IPNET" None [NO_FIELD_COMPARISON NO_TRANSFORM] "whether the address that connected to the API server is in the given network";
    KaClusterName "ka.cluster.name": KubernetesAudit Text "CHARBUF" None [] "same as k8s.cluster.name";
    KaImpuserName "ka.impuser.name": KubernetesAudit Text "CHARBUF" None [] "impersonated user";
    KaReqBindingRole "ka.req.binding.role": KubernetesAudit Text "CHARBUF" None [] "role that the binding grants";
    KaReqBindingSubjectHasName "ka.req.binding.subject.has_name": KubernetesAudit Text "CHARBUF" Required [] "always true; kept for legacy rules";
    KaReqBindingSubjects "ka.req.binding.subjects": KubernetesAudit Text "CHARBUF" None [LIST] "binding subjects as JSON objects";
    KaReqBindingSubjectsGroupNames "ka.req.binding.subjects.group_names": KubernetesAudit Text "CHARBUF" None [LIST] "names of the binding's group subjects";
    KaReqBindingSubjectsServiceaccountNames "ka.req.binding.subjects.serviceaccount_names": KubernetesAudit Text "CHARBUF" None [LIST] "names of the binding's service account subjects";
    KaReqBindingSubjectsServiceaccountNsNames "ka.req.binding.subjects.serviceaccount_ns_names": KubernetesAudit Text "CHARBUF" None [LIST] "binding's service account subjects, as namespace:name";
    KaReqBindingSubjectsUserNames "ka.req.binding.subjects.user_names": KubernetesAudit Text "CHARBUF" None [LIST] "names of the binding's user subjects";
    KaReqConfigmapName "ka.req.configmap.name": KubernetesAudit Text "CHARBUF" None [] "ConfigMap name";
    KaReqConfigmapObj "ka.req.configmap.obj": KubernetesAudit Text "CHARBUF" None [] "ConfigMap data as JSON";
    KaReqContainerHostNetwork "ka.req.container.host_network": KubernetesAudit Text "CHARBUF" None [] "same as ka.req.pod.host_network";
    KaReqContainerImage "ka.req.container.image": KubernetesAudit Text "CHARBUF" None [] "first container's image";
    KaReqContainerImageRepository "ka.req.container.image.repository": KubernetesAudit Text "CHARBUF" None [] "first container's image, without the tag or digest";
    KaReqContainerPrivileged "ka.req.container.privileged": KubernetesAudit Text "CHARBUF" None [] "whether any container is privileged";
    KaReqExecCommand "ka.req.exec.command": KubernetesAudit Text "CHARBUF" None [] "command and arguments of an exec request";
    KaReqPodContainersAddCapabilities "ka.req.pod.containers.add_capabilities": KubernetesAudit Text "CHARBUF" Optional [BY_NAME LIST] "capabilities added to each container; an index selects one container";
    KaReqPodContainersAllowPrivilegeEscalation "ka.req.pod.containers.allow_privilege_escalation": KubernetesAudit Text "CHARBUF" Optional [BY_NAME LIST] "each container's allowPrivilegeEscalation setting; an index selects one container";
    KaReqPodContainersArgs "ka.req.pod.containers.args": KubernetesAudit Text "CHARBUF" Optional [BY_NAME LIST] "each container's arguments; an index selects one container";
    KaReqPodContainersCommand "ka.req.pod.containers.command": KubernetesAudit Text "CHARBUF" Optional [BY_NAME LIST] "each container's command; an index selects one container";
    KaReqPodContainersEffRunAsGroup "ka.req.pod.containers.eff_run_as_group": KubernetesAudit Text "CHARBUF" Optional [BY_NAME LIST] "each container's effective group ID, falling back to the pod's setting and then to 0; an \
         index selects one container";
    KaReqPodContainersEffRunAsUser "ka.req.pod.containers.eff_run_as_user": KubernetesAudit Text "CHARBUF" Optional [BY_NAME LIST] "each container's effective user ID, falling back to the pod's setting and then to 0; an \
         index selects one container";
    KaReqPodContainersHostPort "ka.req.pod.containers.host_port": KubernetesAudit Text "CHARBUF" Optional [BY_NAME LIST] "each container's host ports, using containerPort where hostPort is unset; an index \
         selects one container";
    KaReqPodContainersImage "ka.req.pod.containers.image": KubernetesAudit Text "CHARBUF" Optional [BY_NAME LIST] "each container's image; an index selects one container";
    KaReqPodContainersImageRepository "ka.req.pod.containers.image.repository": KubernetesAudit Text "CHARBUF" Optional [BY_NAME LIST] "each container's image, without the tag or digest; an index selects one container";
    KaReqPodContainersName "ka.req.pod.containers.name": KubernetesAudit Text "CHARBUF" Optional [BY_NAME LIST] "each container's name; an index selects one container";
    KaReqPodContainersPrivileged "ka.req.pod.containers.privileged": KubernetesAudit Text "CHARBUF" Optional [BY_NAME LIST] "whether each container is privileged; an index selects one container";
    KaReqPodContainersProcMount "ka.req.pod.containers.proc_mount": KubernetesAudit Text "CHARBUF" Optional [BY_NAME LIST] "each container's procMount setting; an index selects one container";
    KaReqPodContainersReadOnlyFs "ka.req.pod.containers.read_only_fs": KubernetesAudit Text "CHARBUF" Optional [BY_NAME LIST] "whether each container's root filesystem is read-only; an index selects one container";
    KaReqPodContainersRunAsGroup "ka.req.pod.containers.run_as_group": KubernetesAudit Text "CHARBUF" Optional [BY_NAME LIST] "each container's runAsGroup setting; an index selects one container";
    KaReqPodContainersRunAsUser "ka.req.pod.containers.run_as_user": KubernetesAudit Text "CHARBUF" Optional [BY_NAME LIST] "each container's runAsUser setting; an index selects one container";
    KaReqPodEphemeralContainersAddCapabilities "ka.req.pod.ephemeralContainers.add_capabilities": KubernetesAudit Text "CHARBUF" Optional [BY_NAME LIST] "same as ka.req.pod.containers.add_capabilities, but for ephemeral containers";
    KaReqPodEphemeralContainersAllowPrivilegeEscalation "ka.req.pod.ephemeralContainers.allow_privilege_escalation": KubernetesAudit Text "CHARBUF" Optional [BY_NAME LIST] "same as ka.req.pod.containers.allow_privilege_escalation, but for ephemeral containers";
    KaReqPodEphemeralContainersArgs "ka.req.pod.ephemeralContainers.args": KubernetesAudit Text "CHARBUF" Optional [BY_NAME LIST] "same as ka.req.pod.containers.args, but for ephemeral containers";
    KaReqPodEphemeralContainersCommand "ka.req.pod.ephemeralContainers.command": KubernetesAudit Text "CHARBUF" Optional [BY_NAME LIST] "same as ka.req.pod.containers.command, but for ephemeral containers";
    KaReqPodEphemeralContainersEffRunAsGroup "ka.req.pod.ephemeralContainers.eff_run_as_group": KubernetesAudit Text "CHARBUF" Optional [BY_NAME LIST] "same as ka.req.pod.containers.eff_run_as_group, but for ephemeral containers";
    KaReqPodEphemeralContainersEffRunAsUser "ka.req.pod.ephemeralContainers.eff_run_as_user": KubernetesAudit Text "CHARBUF" Optional [BY_NAME LIST] "same as ka.req.pod.containers.eff_run_as_user, but for ephemeral containers";
    KaReqPodEphemeralContainersImage "ka.req.pod.ephemeralContainers.image": KubernetesAudit Text "CHARBUF" Optional [BY_NAME LIST] "same as ka.req.pod.containers.image, but for ephemeral containers";
    KaReqPodEphemeralContainersImageRepository "ka.req.pod.ephemeralContainers.image.repository": KubernetesAudit Text "CHARBUF" Optional [BY_NAME LIST] "same as ka.req.pod.containers.image.repository, but for ephemeral containers";
    KaReqPodEphemeralContainersName "ka.req.pod.ephemeralContainers.name": KubernetesAudit Text "CHARBUF" Optional [BY_NAME LIST] "same as ka.req.pod.containers.name, but for ephemeral containers";
    KaReqPodEphemeralContainersPrivileged "ka.req.pod.ephemeralContainers.privileged": KubernetesAudit Text "CHARBUF" Optional [BY_NAME LIST] "same as ka.req.pod.containers.privileged, but for ephemeral containers";
    KaReqPodEphemeralContainersProcMount "ka.req.pod.ephemeralContainers.proc_mount": KubernetesAudit Text "CHARBUF" Optional [BY_NAME LIST] "same as ka.req.pod.containers.proc_mount, but for ephemeral containers";
    KaReqPodEphemeralContainersReadOnlyFs "ka.req.pod.ephemeralContainers.read_only_fs": KubernetesAudit Text "CHARBUF" Optional [BY_NAME LIST] "same as ka.req.pod.containers.read_only_fs, but for ephemeral containers";
    KaReqPodEphemeralContainersRunAsGroup "ka.req.pod.ephemeralContainers.run_as_group": KubernetesAudit Text "CHARBUF" Optional [BY_NAME LIST] "same as ka.req.pod.containers.run_as_group, but for ephemeral containers";
    KaReqPodEphemeralContainersRunAsUser "ka.req.pod.ephemeralContainers.run_as_user": KubernetesAudit Text "CHARBUF" Optional [BY_NAME LIST] "same as ka.req.pod.containers.run_as_user, but for ephemeral containers";
    KaReqPodFsGroup "ka.req.pod.fs_group": KubernetesAudit Text "CHARBUF" None [] "group ID that owns the pod's volumes (fsGroup)";
    KaReqPodHostIpc "ka.req.pod.host_ipc": KubernetesAudit Text "CHARBUF" None [] "whether the pod shares the node's IPC namespace";
    KaReqPodHostNetwork "ka.req.pod.host_network": KubernetesAudit Text "CHARBUF" None [] "whether the pod shares the node's network namespace";
    KaReqPodHostPid "ka.req.pod.host_pid": KubernetesAudit Text "CHARBUF" None [] "whether the pod shares the node's PID namespace";
    KaReqPodInitContainersAddCapabilities "ka.req.pod.initContainers.add_capabilities": KubernetesAudit Text "CHARBUF" Optional [BY_NAME LIST] "same as ka.req.pod.containers.add_capabilities, but for init containers";
    KaReqPodInitContainersAllowPrivilegeEscalation "ka.req.pod.initContainers.allow_privilege_escalation": KubernetesAudit Text "CHARBUF" Optional [BY_NAME LIST] "same as ka.req.pod.containers.allow_privilege_escalation, but for init containers";
    KaReqPodInitContainersArgs "ka.req.pod.initContainers.args": KubernetesAudit Text "CHARBUF" Optional [BY_NAME LIST] "same as ka.req.pod.containers.args, but for init containers";
    KaReqPodInitContainersCommand "ka.req.pod.initContainers.command": KubernetesAudit Text "CHARBUF" Optional [BY_NAME LIST] "same as ka.req.pod.containers.command, but for init containers";
    KaReqPodInitContainersEffRunAsGroup "ka.req.pod.initContainers.eff_run_as_group": KubernetesAudit Text "CHARBUF" Optional [BY_NAME LIST] "same as ka.req.pod.containers.eff_run_as_group, but for init containers";
    KaReqPodInitContainersEffRunAsUser "ka.req.pod.initContainers.eff_run_as_user": KubernetesAudit Text "CHARBUF" Optional [BY_NAME LIST] "same as ka.req.pod.containers.eff_run_as_user, but for init containers";
    KaReqPodInitContainersHostPort "ka.req.pod.initContainers.host_port": KubernetesAudit Text "CHARBUF" Optional [BY_NAME LIST] "same as ka.req.pod.containers.host_port, but for init containers";
    KaReqPodInitContainersImage "ka.req.pod.initContainers.image": KubernetesAudit Text "CHARBUF" Optional [BY_NAME LIST] "same as ka.req.pod.containers.image, but for init containers";
    KaReqPodInitContainersImageRepository "ka.req.pod.initContainers.image.repository": KubernetesAudit Text "CHARBUF" Optional [BY_NAME LIST] "same as ka.req.pod.containers.image.repository, but for init containers";
    KaReqPodInitContainersName "ka.req.pod.initContainers.name": KubernetesAudit Text "CHARBUF" Optional [BY_NAME LIST] "same as ka.req.pod.containers.name, but for init containers";
    KaReqPodInitContainersPrivileged "ka.req.pod.initContainers.privileged": KubernetesAudit Text "CHARBUF" Optional [BY_NAME LIST] "same as ka.req.pod.containers.privileged, but for init containers";
    KaReqPodInitContainersProcMount "ka.req.pod.initContainers.proc_mount": KubernetesAudit Text "CHARBUF" Optional [BY_NAME LIST] "same as ka.req.pod.containers.proc_mount, but for init containers";
    KaReqPodInitContainersReadOnlyFs "ka.req.pod.initContainers.read_only_fs": KubernetesAudit Text "CHARBUF" Optional [BY_NAME LIST] "same as ka.req.pod.containers.read_only_fs, but for init containers";
    KaReqPodInitContainersRunAsGroup "ka.req.pod.initContainers.run_as_group": KubernetesAudit Text "CHARBUF" Optional [BY_NAME LIST] "same as ka.req.pod.containers.run_as_group, but for init containers";
    KaReqPodInitContainersRunAsUser "ka.req.pod.initContainers.run_as_user": KubernetesAudit Text "CHARBUF" Optional [BY_NAME LIST] "same as ka.req.pod.containers.run_as_user, but for init containers";
    KaReqPodRunAsGroup "ka.req.pod.run_as_group": KubernetesAudit Text "CHARBUF" None [] "pod's runAsGroup setting";
    KaReqPodRunAsUser "ka.req.pod.run_as_user": KubernetesAudit Text "CHARBUF" None [] "pod's runAsUser setting";
    KaReqPodSupplementalGroups "ka.req.pod.supplemental_groups": KubernetesAudit Text "CHARBUF" None [LIST] "pod's supplemental group IDs";
    KaReqPodVolumesFlexvolumeDriver "ka.req.pod.volumes.flexvolume_driver": KubernetesAudit Text "CHARBUF" Optional [LIST] "each volume's FlexVolume driver; an index selects one volume";
    KaReqPodVolumesHostpath "ka.req.pod.volumes.hostpath": KubernetesAudit Text "CHARBUF" Optional [LIST] "each volume's host path; an index selects one volume";
    KaReqPodVolumesVolumeType "ka.req.pod.volumes.volume_type": KubernetesAudit Text "CHARBUF" Optional [LIST] "each volume's type; an index selects one volume";
    KaReqRoleRules "ka.req.role.rules": KubernetesAudit Text "CHARBUF" None [LIST] "role's rules as JSON objects";
    KaReqRoleRulesApiGroups "ka.req.role.rules.apiGroups": KubernetesAudit Text "CHARBUF" Optional [LIST] "API groups in the role's rules; an index selects one rule";
    KaReqRoleRulesNonResourceURLs "ka.req.role.rules.nonResourceURLs": KubernetesAudit Text "CHARBUF" Optional [LIST] "non-resource URLs in the role's rules; an index selects one rule";
    KaReqRoleRulesResources "ka.req.role.rules.resources": KubernetesAudit Text "CHARBUF" Optional [LIST] "resources in the role's rules; an index selects one rule";
    KaReqRoleRulesVerbs "ka.req.role.rules.verbs": KubernetesAudit Text "CHARBUF" Optional [LIST] "verbs in the role's rules; an index selects one rule";
    KaReqServicePorts "ka.req.service.ports": KubernetesAudit Text "CHARBUF" Optional [LIST] "service ports as JSON objects; an index selects one port";
    KaReqServiceType "ka.req.service.type": KubernetesAudit Text "CHARBUF" None [] "service type";
    KaReqVolumeHostpath "ka.req.volume.hostpath": KubernetesAudit Text "CHARBUF" Required [] "whether a volume mounts the given host path; a trailing * matches by prefix";
    KaReqWorkloadHostDirectories "ka.req.workload.host_directories": KubernetesAudit Text "CHARBUF" None [LIST] "ka.req.workload.host_paths and their parent directories up to depth 4, ignoring read-only mounts of time zones, CA certificates and the host's identity";
    KaReqWorkloadHostPaths "ka.req.workload.host_paths": KubernetesAudit Text "CHARBUF" None [LIST] "normalized host paths in the pod spec or template that the request creates or changes";
    KaReqWorkloadImages "ka.req.workload.images": KubernetesAudit Text "CHARBUF" None [] "images in the pod spec or template, without tags or digests, sorted and separated by commas";
    KaReqWorkloadPrivileges "ka.req.workload.privileges": KubernetesAudit Text "CHARBUF" None [LIST] "which of hostIPC, hostNetwork, hostPID and privileged the pod spec or template enables";
    KaRespName "ka.resp.name": KubernetesAudit Text "CHARBUF" None [] "object name in the response";
    KaResponseCode "ka.response.code": KubernetesAudit Text "CHARBUF" None [] "HTTP response status code";
    KaResponseReason "ka.response.reason": KubernetesAudit Text "CHARBUF" None [] "reason the request failed";
    KaSecurityPodViolations "ka.security.pod.violations": KubernetesAudit Text "CHARBUF" None [] "Pod Security violations reported in audit mode";
    KaSourceips "ka.sourceips": KubernetesAudit Text "CHARBUF" Optional [LIST] "client and proxy addresses; an index selects one address";
    KaStage "ka.stage": KubernetesAudit Text "CHARBUF" None [] "request stage: RequestReceived, ResponseStarted, ResponseComplete or Panic";
    KaTargetName "ka.target.name": KubernetesAudit Text "CHARBUF" None [] "target object name";
    KaTargetNamespace "ka.target.namespace": KubernetesAudit Text "CHARBUF" None [] "target object namespace";
    KaTargetPodName "ka.target.pod.name": KubernetesAudit Text "CHARBUF" None [] "target pod name, even if generated by the server";
    KaTargetResource "ka.target.resource": KubernetesAudit Text "CHARBUF" None [] "resource type, as it appears in API paths: pods, secrets, ...";
    KaTargetSubresource "ka.target.subresource": KubernetesAudit Text "CHARBUF" None [] "subresource: exec, log, status, ...";
    KaUri "ka.uri": KubernetesAudit Text "CHARBUF" None [] "request path and query string";
    KaUriParam "ka.uri.param": KubernetesAudit Text "CHARBUF" Required [] "query parameter with the given name";
    KaUserGroups "ka.user.groups": KubernetesAudit Text "CHARBUF" None [LIST] "groups that the user belongs to";
    KaUserName "ka.user.name": KubernetesAudit Text "CHARBUF" None [] "user who made the request";
    KaUserPodName "ka.user.pod.name": KubernetesAudit Text "CHARBUF" None [] "name of the pod that the user's service account token was issued to; added to every alert";
    KaUserPodUid "ka.user.pod.uid": KubernetesAudit Text "CHARBUF" None [] "UID of the pod that the user's service account token was issued to";
    KaUseragent "ka.useragent": KubernetesAudit Text "CHARBUF" None [] "client's user agent";
    KaValidationsAdmissionPolicyFailure "ka.validations.admission.policy.failure": KubernetesAudit Text "CHARBUF" None [] "failed validating admission policies";
    KaVerb "ka.verb": KubernetesAudit Text "CHARBUF" None [] "request verb: get, list, watch, create, update, patch, delete, ...";
    OriginAddress "origin.address": Origin Text "CHARBUF" None [] "SSH client address; under tmux, screen or systemd --user, the addresses of all the \
         user's active SSH logins, sorted and separated by a comma and a space";
    OriginEntry "origin.entry": Origin Text "CHARBUF" None [] "entry point through which a service launched the process: `CGI program NAME`, `program \
         NAME` or `command COMMAND`; for an exec session, its command, if that was captured in full";
    OriginHasTty "origin.has_tty": Origin Bool "BOOL" None [] "whether the exec session started with a terminal";
    OriginIsDebug "origin.is_debug": Origin Bool "BOOL" None [] "whether the exec session is an ephemeral container, as created by `kubectl debug`";
    OriginKey "origin.key": Origin Text "CHARBUF" None [] "opaque ID of the login, job, service or container, for use in a correlation's `by`";
    OriginKind "origin.kind": Origin Text "CHARBUF" None [] "origin type: login, job, service or exec";
    OriginName "origin.name": Origin Text "CHARBUF" None [] "unit name for a service; command or timer unit for a job; `tmux`, `screen` or `systemd \
         --user` for processes running under those programs; console or session name for a login \
         with no address; opaque ID for an exec session";
    OriginStartTs "origin.start_ts": Origin RelativeTime "RELTIME" None [] "exec session start time, in nanoseconds since the epoch";
    OriginUser "origin.user": Origin Text "CHARBUF" None [] "user who owns the login or job, unaffected by sudo; the UID if the user has no name";
    ProcAargs "proc.aargs": Process Text "CHARBUF" Optional [] "ancestor's arguments ([1] is the parent)";
    ProcAcmdline "proc.acmdline": Process Text "CHARBUF" Optional [NO_FIELD_COMPARISON NO_TRANSFORM] "ancestor's name and arguments ([1] is the parent); matches any ancestor if the index is \
         omitted";
    ProcAenv "proc.aenv": Process Text "CHARBUF" Optional [NO_FIELD_COMPARISON NO_TRANSFORM] "ancestor's environment ([1] is the parent)";
    ProcAexe "proc.aexe": Process Text "CHARBUF" Optional [NO_FIELD_COMPARISON NO_TRANSFORM] "ancestor's argv[0] ([1] is the parent); matches any ancestor if the index is omitted";
    ProcAexepath "proc.aexepath": Process Text "CHARBUF" Optional [NO_FIELD_COMPARISON NO_TRANSFORM] "ancestor's executable path ([1] is the parent); matches any ancestor if the index is \
         omitted";
    ProcAkey "proc.akey": Process Text "CHARBUF" None [NO_FIELD_COMPARISON NO_TRANSFORM] "proc.key of the process and all its ancestors, including exited ones; only valid in a \
         correlation's `by`";
    ProcAname "proc.aname": Process Text "CHARBUF" Optional [NO_FIELD_COMPARISON NO_TRANSFORM] "ancestor's name ([0] is the process itself, [1] is the parent); matches any ancestor if \
         the index is omitted";
    ProcApid "proc.apid": Process Signed "INT64" Optional [NO_FIELD_COMPARISON NO_TRANSFORM] "ancestor's PID ([1] is the parent); matches any ancestor if the index is omitted";
    ProcAprogram "proc.aprogram": Process Text "CHARBUF" Optional [NO_FIELD_COMPARISON NO_TRANSFORM] "ancestor's proc.program ([1] is the parent); matches any ancestor if the index is omitted";
    ProcArgs "proc.args": Process Text "CHARBUF" Optional [] "arguments, excluding argv[0]; an index selects one argument";
    ProcCmdlenargs "proc.cmdlenargs": Process Unsigned "UINT64" None [] "total length of the arguments in bytes, excluding argv[0]";
    ProcCmdline "proc.cmdline": Process Text "CHARBUF" None [] "process name and arguments";
    ProcCmdnargs "proc.cmdnargs": Process Unsigned "UINT64" None [] "number of arguments, excluding argv[0]";
    ProcCommandline "proc.commandline": Process Text "CHARBUF" None [] "all arguments including argv[0], separated by spaces (CommandLine in Sigma)";
    ProcCwd "proc.cwd": Process Text "CHARBUF" None [] "current directory as of the last exec or chdir, with symlinks resolved and a trailing slash";
    ProcDirectory "proc.directory": Process Text "CHARBUF" None [] "current directory without a trailing slash";
    ProcDownloadChannel "proc.download.channel": Process Text "CHARBUF" None [] "if the event causes downloaded content to run, how it was passed on: file, pipe or substitution";
    ProcDownloadCmdline "proc.download.cmdline": Process Text "CHARBUF" None [] "command line of the process that downloaded the content, at most 512 bytes";
    ProcDownloadIsPublic "proc.download.is_public": Process Bool "BOOL" None [] "whether the process that downloaded the content had connected to a public address";
    ProcDownloadName "proc.download.name": Process Text "CHARBUF" None [] "proc.real_name of the process that downloaded the content";
    ProcDownloadPath "proc.download.path": Process Text "CHARBUF" None [] "path of the downloaded executable or script";
    ProcDuration "proc.duration": Process RelativeTime "RELTIME" None [] "nanoseconds since the process started";
    ProcEnv "proc.env": Process Text "CHARBUF" Optional [] "all environment variables, or the one with the given name";
    ProcExe "proc.exe": Process Text "CHARBUF" None [] "first command-line argument (argv[0])";
    ProcExeSha256 "proc.exe.sha256": Process Text "CHARBUF" None [ON_DEMAND] "executable's SHA-256 hash in lowercase hex; the event is held briefly while the hash is \
         computed";
    ProcExeIno "proc.exe_ino": Process Signed "INT64" None [] "inode number of the executable";
    ProcExeInoCtime "proc.exe_ino.ctime": Process AbsoluteTime "ABSTIME" None [] "executable's ctime, in nanoseconds since the epoch";
    ProcExeInoCtimeDurationPidnsStart "proc.exe_ino.ctime_duration_pidns_start": Process AbsoluteTime "ABSTIME" None [] "nanoseconds from the start of the PID namespace to the executable's ctime";
    ProcExeInoCtimeDurationProcStart "proc.exe_ino.ctime_duration_proc_start": Process AbsoluteTime "ABSTIME" None [] "nanoseconds from the executable's ctime to the start of the process";
    ProcExeInoMtime "proc.exe_ino.mtime": Process AbsoluteTime "ABSTIME" None [] "executable's mtime, in nanoseconds since the epoch";
    ProcExecCount "proc.exec_count": Process Unsigned "UINT32" None [] "number of execs since the process was forked or the agent started";
    ProcExeline "proc.exeline": Process Text "CHARBUF" None [] "full command line, including argv[0]";
    ProcExepath "proc.exepath": Process Text "CHARBUF" None [] "executable path, as resolved by the kernel";
    ProcFdlimit "proc.fdlimit": Process Signed "INT64" None [ON_DEMAND] "open file descriptor limit";
    ProcFdopencount "proc.fdopencount": Process Unsigned "UINT64" None [ON_DEMAND] "number of open file descriptors; for execve, the number at the time of the event";
    ProcFdusage "proc.fdusage": Process Double "DOUBLE" None [ON_DEMAND] "open file descriptors as a percentage of the limit";
    ProcHasEnteredNode "proc.has_entered_node": Process Bool "BOOL" None [] "whether a container's process, or an ancestor, joined the node's mount namespace or chrooted into the node";
    ProcHasUnexplainedPrivileges "proc.has_unexplained_privileges": Process Bool "BOOL" None [] "whether the process has capabilities that no executable or syscall could have granted";
    ProcIsArgsTruncated "proc.is_args_truncated": Process Bool "BOOL" None [] "whether the arguments reached the 4096-byte capture limit";
    ProcIsContainerHealthcheck "proc.is_container_healthcheck": Container Bool "BOOL" None [NEVER_SET] "not reported by container runtimes";
    ProcIsContainerInit "proc.is_container_init": Process Bool "BOOL" None [] "whether the process is PID 1 in its namespace, or the first process of a container that shares one";
    ProcIsContainerLivenessProbe "proc.is_container_liveness_probe": Container Bool "BOOL" None [NEVER_SET] "not reported by container runtimes";
    ProcIsContainerReadinessProbe "proc.is_container_readiness_probe": Container Bool "BOOL" None [NEVER_SET] "not reported by container runtimes";
    ProcIsEntrypoint "proc.is_entrypoint": Process Bool "BOOL" None [] "whether the process is a container's startup script, or a command-line tool that the script runs \
        and that hasn't used the network";
    ProcIsExeDeleted "proc.is_exe_deleted": Process Bool "BOOL" None [] "whether the executable was already unlinked when it was executed";
    ProcIsExeFromMemfd "proc.is_exe_from_memfd": Process Bool "BOOL" None [] "whether the executable is anonymous memory (memfd)";
    ProcIsExeLowerLayer "proc.is_exe_lower_layer": Process Bool "BOOL" None [] "whether the executable is in a lower overlay layer, meaning that it is part of the image";
    ProcIsExeUpperLayer "proc.is_exe_upper_layer": Process Bool "BOOL" None [] "whether the executable is in the upper overlay layer, meaning that it is not part of the \
         image";
    ProcIsExeWritable "proc.is_exe_writable": Process Bool "BOOL" None [] "whether the process's user can write to the executable";
    ProcIsInstalled "proc.is_installed": Process Bool "BOOL" None [] "whether the executable, its libraries and any script are installed: on the host, only root can \
         change them; in a container, they are unmodified files from the image";
    ProcIsPgidLeader "proc.is_pgid_leader": Process Bool "BOOL" None [] "whether the process is a process group leader, based on host PIDs";
    ProcIsSidLeader "proc.is_sid_leader": Process Bool "BOOL" None [] "whether the process is a session leader";
    ProcIsVpgidLeader "proc.is_vpgid_leader": Process Bool "BOOL" None [] "whether the process is a process group leader";
    ProcKey "proc.key": Process Text "CHARBUF" None [] "process identifier (PID and start time in clock ticks); unique until reboot and stable \
         across execs";
    ProcLoginshellid "proc.loginshellid": Process Signed "INT64" None [] "PID of the oldest ancestor whose name ends in sh";
    ProcName "proc.name": Process Text "CHARBUF" None [] "process name, at most 15 bytes";
    ProcNchilds "proc.nchilds": Process Unsigned "UINT64" None [ON_DEMAND] "number of threads, excluding the main thread; for execve, the number at the time of the \
         event";
    ProcNthreads "proc.nthreads": Process Unsigned "UINT64" None [ON_DEMAND] "number of threads; for execve, the number at the time of the event";
    ProcPcmdline "proc.pcmdline": Process Text "CHARBUF" None [] "parent's name and arguments";
    ProcPcommandline "proc.pcommandline": Process Text "CHARBUF" None [] "parent's proc.commandline";
    ProcPexe "proc.pexe": Process Text "CHARBUF" None [] "parent's argv[0]";
    ProcPexepath "proc.pexepath": Process Text "CHARBUF" None [] "parent's executable path";
    ProcPgid "proc.pgid": Process Signed "INT64" None [] "process group ID on the host";
    ProcPgidExe "proc.pgid.exe": Process Text "CHARBUF" None [] "process group leader's argv[0], based on host PIDs";
    ProcPgidExepath "proc.pgid.exepath": Process Text "CHARBUF" None [] "process group leader's executable path, based on host PIDs";
    ProcPgidName "proc.pgid.name": Process Text "CHARBUF" None [] "process group leader's name, based on host PIDs";
    ProcPid "proc.pid": Process Signed "INT64" None [] "PID on the host";
    ProcPidTs "proc.pid.ts": Process RelativeTime "RELTIME" None [] "process start time, in nanoseconds since the epoch";
    ProcPidnsInitStartTs "proc.pidns_init_start_ts": Process Unsigned "UINT64" None [] "start time of the PID namespace's init process, in nanoseconds since the epoch";
    ProcPkey "proc.pkey": Process Text "CHARBUF" None [] "proc.key of the process that forked this one, even if it has exited";
    ProcPname "proc.pname": Process Text "CHARBUF" None [] "parent's name";
    ProcPpid "proc.ppid": Process Signed "INT64" None [] "parent's PID on the host";
    ProcPpidDuration "proc.ppid.duration": Process RelativeTime "RELTIME" None [] "nanoseconds since the parent started";
    ProcPpidTs "proc.ppid.ts": Process RelativeTime "RELTIME" None [] "parent's start time, in nanoseconds since the epoch";
    ProcProgram "proc.program": Process Text "CHARBUF" None [] "proc.script if run by a system-installed shell or interpreter, otherwise proc.exepath; \
         note that environment variables can make a shell run other code before the script";
    ProcPvpid "proc.pvpid": Process Signed "INT64" None [] "parent's PID in its own PID namespace";
    ProcRealName "proc.real_name": Process Text "CHARBUF" None [] "name of the executable, applet or installed script, regardless of links and argv[0]; at most 15 bytes, \
         and without an interpreter's version";
    ProcScript "proc.script": Process Text "CHARBUF" None [] "absolute path of the script being run through a shebang, a shell or interpreter \
         argument, or stdin; excludes piped, sourced and imported scripts";
    ProcScriptSha256 "proc.script.sha256": Process Text "CHARBUF" None [ON_DEMAND] "SHA-256 hash of proc.script in lowercase hex; the event is held briefly while the hash \
         is computed";
    ProcServerClient "proc.server.client": Process Text "CHARBUF" None [] "IP address of the client, for a command that a server's worker started and its descendants; \
         set only if the worker had one thread and exactly one accepted connection";
    ProcServerProgram "proc.server.program": Process Text "CHARBUF" None [] "proc.program of the network server that the process is, or descends from";
    ProcServerRole "proc.server.role": Process Text "CHARBUF" None [] "server for a network server and its workers, script_step for what an installed script runs below \
         it, and command for its other descendants";
    ProcSid "proc.sid": Process Signed "INT64" None [] "session ID in the process's PID namespace";
    ProcSidExe "proc.sid.exe": Process Text "CHARBUF" None [] "session leader's argv[0]";
    ProcSidExepath "proc.sid.exepath": Process Text "CHARBUF" None [] "session leader's executable path";
    ProcSname "proc.sname": Process Text "CHARBUF" None [] "session leader's name";
    ProcStderrName "proc.stderr.name": Process Text "CHARBUF" None [ON_DEMAND] "name of stderr as of the last exec or dup; read on demand only if neither was captured";
    ProcStderrType "proc.stderr.type": Process Text "CHARBUF" None [ON_DEMAND] "type of stderr as of the last exec or dup; read on demand only if neither was captured";
    ProcStdinName "proc.stdin.name": Process Text "CHARBUF" None [ON_DEMAND] "name of stdin as of the last exec or dup; read on demand only if neither was captured";
    ProcStdinType "proc.stdin.type": Process Text "CHARBUF" None [ON_DEMAND] "type of stdin as of the last exec or dup; read on demand only if neither was captured";
    ProcStdoutName "proc.stdout.name": Process Text "CHARBUF" None [ON_DEMAND] "name of stdout as of the last exec or dup; read on demand only if neither was captured";
    ProcStdoutType "proc.stdout.type": Process Text "CHARBUF" None [ON_DEMAND] "type of stdout as of the last exec or dup; read on demand only if neither was captured";
    ProcTree "proc.tree": Process Text "CHARBUF" None [] "proc.key of the process tree's root: a service, a job started by a service, a login or a \
         container command";
    ProcTrustedLineage "proc.trusted_lineage": Process Text "CHARBUF" None [NO_FIELD_COMPARISON NO_TRANSFORM] "matches the current or first proc.trusted_program of the \
         process or any ancestor";
    ProcTrustedProgram "proc.trusted_program": Process Text "CHARBUF" None [] "proc.program, if it is installed and was either started by root or gained privileges, as a \
         setuid program does";
    ProcTty "proc.tty": Process Unsigned "UINT32" None [] "device number of the controlling terminal, 0 if there is none";
    ProcVmrss "proc.vmrss": Process Unsigned "UINT64" None [ON_DEMAND] "resident memory in kB";
    ProcVmsize "proc.vmsize": Process Unsigned "UINT64" None [ON_DEMAND] "virtual memory in kB";
    ProcVmswap "proc.vmswap": Process Unsigned "UINT64" None [ON_DEMAND] "swapped memory in kB";
    ProcVpgid "proc.vpgid": Process Signed "INT64" None [] "process group ID in the process's PID namespace";
    ProcVpgidExe "proc.vpgid.exe": Process Text "CHARBUF" None [] "process group leader's argv[0]";
    ProcVpgidExepath "proc.vpgid.exepath": Process Text "CHARBUF" None [] "process group leader's executable path";
    ProcVpgidName "proc.vpgid.name": Process Text "CHARBUF" None [] "process group leader's name";
    ProcVpid "proc.vpid": Process Signed "INT64" None [] "PID in the process's PID namespace";
    Static "static": Event Text "CHARBUF" Required [] "value from static_fields in falco.yaml (static.cluster)";
    SyscallType "syscall.type": Event Text "CHARBUF" None [] "same as evt.type, but only for system calls";
    ThreadCapEffective "thread.cap_effective": Process Text "CHARBUF" None [] "effective capabilities, by name";
    ThreadCapInheritable "thread.cap_inheritable": Process Text "CHARBUF" None [] "inheritable capabilities, by name";
    ThreadCapPermitted "thread.cap_permitted": Process Text "CHARBUF" None [] "permitted capabilities, by name";
    ThreadCgroup "thread.cgroup": Process Text "CHARBUF" Required [] "thread's cgroup for the given controller (thread.cgroup.cpu)";
    ThreadCgroups "thread.cgroups": Process Text "CHARBUF" None [] "thread's cgroup";
    ThreadCpu "thread.cpu": Process Double "DOUBLE" None [ON_DEMAND] "CPU usage as a percentage";
    ThreadCpuSystem "thread.cpu.system": Process Double "DOUBLE" None [ON_DEMAND] "kernel-mode CPU usage as a percentage";
    ThreadCpuUser "thread.cpu.user": Process Double "DOUBLE" None [ON_DEMAND] "user-mode CPU usage as a percentage";
    ThreadExectime "thread.exectime": Process RelativeTime "RELTIME" None [NOT_LIVE] "CPU time of the last time slice, only for context switches";
    ThreadIsmain "thread.ismain": Process Bool "BOOL" None [] "whether this is the process's main thread";
    ThreadNametid "thread.nametid": Process Text "CHARBUF" None [HIDDEN] "internal";
    ThreadPfmajor "thread.pfmajor": Process Unsigned "UINT64" None [ON_DEMAND] "number of major page faults";
    ThreadPfminor "thread.pfminor": Process Unsigned "UINT64" None [ON_DEMAND] "number of minor page faults";
    ThreadTid "thread.tid": Process Signed "INT64" None [] "thread ID on the host";
    ThreadTotexectime "thread.totexectime": Process RelativeTime "RELTIME" None [NOT_LIVE] "total CPU time, only for context switches";
    ThreadVmrss "thread.vmrss": Process Unsigned "UINT64" None [ON_DEMAND] "resident memory in kB; main thread only";
    ThreadVmrssB "thread.vmrss.b": Process Unsigned "UINT64" None [HIDDEN NOT_LIVE] "internal";
    ThreadVmsize "thread.vmsize": Process Unsigned "UINT64" None [ON_DEMAND] "virtual memory in kB; main thread only";
    ThreadVmsizeB "thread.vmsize.b": Process Unsigned "UINT64" None [HIDDEN NOT_LIVE] "internal";
    ThreadVtid "thread.vtid": Process Signed "INT64" None [] "thread ID in the process's PID namespace";
    UserHomedir "user.homedir": User Text "CHARBUF" None [] "effective user's home directory";
    UserLoginname "user.loginname": User Text "CHARBUF" None [] "login user's name";
    UserLoginuid "user.loginuid": User Signed "INT64" None [] "login user ID, which does not change after login; -1 if there is no login";
    UserName "user.name": User Text "CHARBUF" None [] "effective user's name";
    UserShell "user.shell": User Text "CHARBUF" None [] "effective user's login shell";
    UserUid "user.uid": User Unsigned "UINT32" None [] "effective user ID";
    UtilCnt "util.cnt": Internal Unsigned "UINT64" None [NOT_LIVE] "internal";
}
