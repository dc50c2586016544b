//! All fields with type, argument, restrictions and description. Sorted by name.

use super::attributes::{ArgumentRule, Class, FieldFlags, FieldType};

/// A row of the catalogue.
#[derive(Debug)]
pub struct Field {
    pub name: &'static str,
    pub class: Class,
    pub kind: FieldType,
    /// Falco's name of the type.
    pub type_name: &'static str,
    /// Whether the field takes an argument.
    pub argument: ArgumentRule,
    /// Restrictions.
    pub flags: FieldFlags,
    pub description: &'static str,
}

impl FieldId {
    /// Returns whether the field is the path that a call has written, removed or linked to.
    pub fn is_changed_path(self) -> bool {
        matches!(
            self,
            Self::FsPathWritten | Self::FsPathRemoved | Self::FsPathLinked
        )
    }

    /// Returns whether the field describes the standard streams of the process.
    pub fn is_about_streams(self) -> bool {
        matches!(
            self,
            Self::FdTypes | Self::ProcScript | Self::ProcScriptSha256 | Self::ProcProgram
        ) || self.field().name.starts_with("proc.std")
    }

    /// Returns the row of the field in the catalogue.
    pub fn field(self) -> &'static Field {
        &ROWS[self as usize]
    }

    /// Returns whether the value is a host name. An address can have several.
    pub fn is_host_name(self) -> bool {
        matches!(
            self,
            Self::FdCipName | Self::FdSipName | Self::FdLipName | Self::FdRipName
        )
    }

    /// Returns whether the value is the hash of a file.
    pub fn is_hash(self) -> bool {
        matches!(self, Self::ProcExeSha256 | Self::ProcScriptSha256)
    }

    /// Returns all fields, sorted by name.
    pub fn all() -> impl Iterator<Item = Self> {
        IDS.iter().copied()
    }
}

/// Defines the IDs of the fields and their rows.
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

        pub(super) static ROWS: &[Field] = &[$(Field {
            name: $name,
            class: Class::$class,
            kind: FieldType::$kind,
            type_name: $type_name,
            argument: ArgumentRule::$argument,
            flags: FieldFlags(0)$(.with(FieldFlags::$flag))*,
            description: $description,
        }),*];
    };
}

// Sorted by name.
fields! {
    AlertContains "alert.contains": Internal Text "CHARBUF" Required [HIDDEN FILTER_ONLY] "internal: text that an alert contains";
    AlertLabel "alert.label": Internal Text "CHARBUF" Required [HIDDEN FILTER_ONLY] "internal: label of an alert as text";
    AlertLabelNumber "alert.label_number": Internal Double "DOUBLE" Required [HIDDEN FILTER_ONLY] "internal: label of an alert as a number";
    AlertNumber "alert.number": Internal Double "DOUBLE" Required [HIDDEN FILTER_ONLY] "internal: property of an alert as a number";
    AlertText "alert.text": Internal Text "CHARBUF" Required [HIDDEN FILTER_ONLY] "internal: property of an alert as text";
    ContainerCniJson "container.cni.json": Container Text "CHARBUF" None [UNSET] "result of the CNI plugin as JSON";
    ContainerDuration "container.duration": Container RelativeTime "RELTIME" None [] "nanoseconds since container.start_ts";
    ContainerFullId "container.full_id": Container Text "CHARBUF" None [] "full container ID; host outside containers";
    ContainerHealthcheck "container.healthcheck": Container Text "CHARBUF" None [NEVER] "not reported by container runtimes";
    ContainerHostIpc "container.host_ipc": Container Bool "BOOL" None [] "whether the container uses the IPC namespace of the host";
    ContainerHostNetwork "container.host_network": Container Bool "BOOL" None [] "whether the container uses the network namespace of the host";
    ContainerHostPid "container.host_pid": Container Bool "BOOL" None [] "whether the container uses the PID namespace of the host";
    ContainerId "container.id": Container Text "CHARBUF" None [SUGGESTED] "first 12 characters of the container ID; host outside containers";
    ContainerImage "container.image": Container Text "CHARBUF" None [] "image with its tag";
    ContainerImageDigest "container.image.digest": Container Text "CHARBUF" None [] "image digest";
    ContainerImageId "container.image.id": Container Text "CHARBUF" None [] "image ID";
    ContainerImageRepository "container.image.repository": Container Text "CHARBUF" None [SUGGESTED] "image without tag and digest";
    ContainerImageTag "container.image.tag": Container Text "CHARBUF" None [SUGGESTED] "image tag";
    ContainerIp "container.ip": Container Text "CHARBUF" None [] "first IPv4 address of the container";
    ContainerLabel "container.label": Container Text "CHARBUF" Required [] "a label, by key";
    ContainerLabels "container.labels": Container Text "CHARBUF" None [] "all labels as key:value, separated by commas";
    ContainerLivenessProbe "container.liveness_probe": Container Text "CHARBUF" None [NEVER] "not reported by container runtimes";
    ContainerMount "container.mount": Container Text "CHARBUF" Required [] "a mount, by index or by a regular expression for its source";
    ContainerMountDest "container.mount.dest": Container Text "CHARBUF" Required [] "destination of a mount, by index or by a regular expression for its source";
    ContainerMountMode "container.mount.mode": Container Text "CHARBUF" Required [] "mode of a mount, selected as in container.mount";
    ContainerMountPropagation "container.mount.propagation": Container Text "CHARBUF" Required [] "propagation of a mount, selected as in container.mount";
    ContainerMountRdwr "container.mount.rdwr": Container Text "CHARBUF" Required [] "whether a mount is writable, selected as in container.mount";
    ContainerMountSource "container.mount.source": Container Text "CHARBUF" Required [] "source of a mount, by index or by a regular expression for its destination";
    ContainerMounts "container.mounts": Container Text "CHARBUF" None [] "all mounts as source:destination:mode:writable:propagation, separated by commas";
    ContainerName "container.name": Container Text "CHARBUF" None [SUGGESTED] "container name; host outside containers";
    ContainerPrivileged "container.privileged": Container Bool "BOOL" None [] "whether the container is privileged";
    ContainerReadinessProbe "container.readiness_probe": Container Text "CHARBUF" None [NEVER] "not reported by container runtimes";
    ContainerStartTs "container.start_ts": Container AbsoluteTime "ABSTIME" None [] "start time of the first process in the PID namespace, nanoseconds since the epoch";
    ContainerType "container.type": Container Text "CHARBUF" None [] "container engine: docker, podman, cri-o, containerd, lxc, ...; host outside containers";
    DnsAddresses "dns.addresses": Dns Text "CHARBUF" None [LIST] "IPv4 and IPv6 addresses in an answer, also those behind a CNAME";
    DnsDomain "dns.domain": Dns Text "CHARBUF" None [] "last two labels of dns.name, or three below a suffix such as co.uk";
    DnsIsRepeated "dns.is_repeated": Dns Bool "BOOL" None [] "whether another process has asked for the same name in the ten seconds before this query, as a client of a resolver does";
    DnsName "dns.name": Dns Text "CHARBUF" None [] "name in the question, in lower case and without the final dot; unusual bytes are written as in zone files";
    DnsRcode "dns.rcode": Dns Text "CHARBUF" None [] "result of an answer: NOERROR, NXDOMAIN, SERVFAIL, REFUSED, ...";
    DnsServer "dns.server": Dns Address "IPADDR" None [] "address of the server";
    DnsServerIsConfigured "dns.server.is_configured": Dns Bool "BOOL" None [] "whether the server is in the resolv.conf of the host or container, or in dns.resolvers of the agent";
    DnsType "dns.type": Dns Text "CHARBUF" None [] "type in the question: A, AAAA, TXT, ..., or TYPE and a number";
    EvtAbspath "evt.abspath": Event Text "CHARBUF" Required [] "absolute path argument; .src and .dst select one of two";
    EvtArg "evt.arg": Event Text "CHARBUF" Required [] "a parameter by name (evt.arg.flags) or index (evt.arg[1]) as text, resolved if possible";
    EvtArgs "evt.args": Event Text "CHARBUF" None [] "all parameters as name=value, with the resolved value in parentheses";
    EvtAround "evt.around": Event Unsigned "UINT64" Required [FILTER_ONLY NO_RIGHT NO_TRANSFORM] "whether the event is within a number of milliseconds of the time in brackets";
    EvtAsynctype "evt.asynctype": Event Text "CHARBUF" None [] "name of an event that is not a system call: path_changed, and those in captures";
    EvtBuffer "evt.buffer": Event Bytes "BYTEBUF" None [] "first bytes of the data that was read or written";
    EvtBuflen "evt.buflen": Event Unsigned "UINT64" None [] "number of bytes in evt.buffer";
    EvtBuflenFile "evt.buflen.file": Event Unsigned "UINT64" None [HIDDEN UNSET] "internal";
    EvtBuflenFileIn "evt.buflen.file.in": Event Unsigned "UINT64" None [HIDDEN UNSET] "internal";
    EvtBuflenFileOut "evt.buflen.file.out": Event Unsigned "UINT64" None [HIDDEN UNSET] "internal";
    EvtBuflenIn "evt.buflen.in": Event Unsigned "UINT64" None [HIDDEN UNSET] "internal";
    EvtBuflenNet "evt.buflen.net": Event Unsigned "UINT64" None [HIDDEN UNSET] "internal";
    EvtBuflenNetIn "evt.buflen.net.in": Event Unsigned "UINT64" None [HIDDEN UNSET] "internal";
    EvtBuflenNetOut "evt.buflen.net.out": Event Unsigned "UINT64" None [HIDDEN UNSET] "internal";
    EvtBuflenOut "evt.buflen.out": Event Unsigned "UINT64" None [HIDDEN UNSET] "internal";
    EvtCategory "evt.category": Event Text "CHARBUF" None [] "category of the event: file, net, memory, process, signal, user, time, IPC, IO-read, ...";
    EvtCount "evt.count": Event Unsigned "UINT32" None [] "always 1, for sums";
    EvtCountError "evt.count.error": Event Unsigned "UINT32" None [] "1 if the call failed";
    EvtCountErrorFile "evt.count.error.file": Event Unsigned "UINT32" None [] "1 if a file call failed";
    EvtCountErrorMemory "evt.count.error.memory": Event Unsigned "UINT32" None [] "1 if a memory call failed";
    EvtCountErrorNet "evt.count.error.net": Event Unsigned "UINT32" None [] "1 if a socket call failed";
    EvtCountErrorOther "evt.count.error.other": Event Unsigned "UINT32" None [] "1 if another call failed";
    EvtCountExit "evt.count.exit": Event Unsigned "UINT32" None [] "1 for every completed call";
    EvtCountProcinfo "evt.count.procinfo": Event Unsigned "UINT32" None [HIDDEN NEVER] "internal";
    EvtCountThreadinfo "evt.count.threadinfo": Event Unsigned "UINT32" None [HIDDEN NEVER] "internal";
    EvtCpu "evt.cpu": Event Signed "INT16" None [] "number of the CPU";
    EvtDatetime "evt.datetime": Event Text "CHARBUF" None [] "date and time of day with nanoseconds, in the time zone of the node";
    EvtDatetimeS "evt.datetime.s": Event Text "CHARBUF" None [] "date and time of day, in the time zone of the node";
    EvtDeltatime "evt.deltatime": Event RelativeTime "RELTIME" None [] "nanoseconds since the previous event";
    EvtDeltatimeNs "evt.deltatime.ns": Event RelativeTime "RELTIME" None [] "evt.deltatime without whole seconds";
    EvtDeltatimeS "evt.deltatime.s": Event RelativeTime "RELTIME" None [] "whole seconds since the previous event";
    EvtDir "evt.dir": Event Text "CHARBUF" None [DEPRECATED] "always <, because events are recorded at the end of a call";
    EvtFailed "evt.failed": Event Bool "BOOL" None [] "whether the call returned an error";
    EvtHostname "evt.hostname": Event Text "CHARBUF" None [] "name of the node";
    EvtInfo "evt.info": Event Text "CHARBUF" None [] "same as evt.args";
    EvtInfraDockerContainerId "evt.infra.docker.container.id": Event Text "CHARBUF" None [HIDDEN NEVER] "internal";
    EvtInfraDockerContainerImage "evt.infra.docker.container.image": Event Text "CHARBUF" None [HIDDEN NEVER] "internal";
    EvtInfraDockerContainerName "evt.infra.docker.container.name": Event Text "CHARBUF" None [HIDDEN NEVER] "internal";
    EvtInfraDockerName "evt.infra.docker.name": Event Text "CHARBUF" None [HIDDEN NEVER] "internal";
    EvtIoDir "evt.io_dir": Event Text "CHARBUF" None [] "read or write, for events that do either";
    EvtIsAsync "evt.is_async": Event Bool "BOOL" None [] "whether the event was injected and does not come from the kernel";
    EvtIsIncomplete "evt.is_incomplete": Event Bool "BOOL" None [] "whether a lookup for the event timed out, so that names can be missing; added to the alerts of such events";
    EvtIsIo "evt.is_io": Event Bool "BOOL" None [] "whether the event reads from or writes to a descriptor";
    EvtIsIoRead "evt.is_io_read": Event Bool "BOOL" None [] "whether the event reads from a descriptor";
    EvtIsIoWrite "evt.is_io_write": Event Bool "BOOL" None [] "whether the event writes to a descriptor";
    EvtIsOpenCreate "evt.is_open_create": Event Bool "BOOL" None [] "whether the call created the file that it opened";
    EvtIsOpenExec "evt.is_open_exec": Event Bool "BOOL" None [] "whether a file was created with execute permission";
    EvtIsOpenRead "evt.is_open_read": Event Bool "BOOL" None [] "whether a file was opened for reading; also true for failed attempts";
    EvtIsOpenWrite "evt.is_open_write": Event Bool "BOOL" None [] "whether a file was opened for writing; also true for failed attempts";
    EvtIsSyslog "evt.is_syslog": Event Bool "BOOL" None [] "whether the event writes to /dev/log";
    EvtIsWait "evt.is_wait": Event Bool "BOOL" None [] "whether the call waits";
    EvtLatency "evt.latency": Event RelativeTime "RELTIME" None [DEPRECATED NEVER] "not available: only the end of a call is recorded";
    EvtLatencyHuman "evt.latency.human": Event Text "CHARBUF" None [DEPRECATED NEVER] "see evt.latency";
    EvtLatencyNs "evt.latency.ns": Event RelativeTime "RELTIME" None [DEPRECATED NEVER] "see evt.latency";
    EvtLatencyQuantized "evt.latency.quantized": Event Unsigned "UINT64" None [HIDDEN DEPRECATED NEVER] "see evt.latency";
    EvtLatencyS "evt.latency.s": Event RelativeTime "RELTIME" None [DEPRECATED NEVER] "see evt.latency";
    EvtNum "evt.num": Event Unsigned "UINT64" None [] "sequence number of the event in this agent, starting at 1";
    EvtOutputtime "evt.outputtime": Event Text "CHARBUF" None [PRINT_ONLY] "time as at the beginning of outputs";
    EvtPlugininfo "evt.plugininfo": Event Text "CHARBUF" None [] "the whole event as JSON, only for Kubernetes audit events";
    EvtPluginname "evt.pluginname": Event Text "CHARBUF" None [] "k8saudit for Kubernetes audit events";
    EvtRawarg "evt.rawarg": Event Dynamic "DYN" Required [NO_RIGHT NO_TRANSFORM] "a parameter by name (evt.rawarg.res) with its own type";
    EvtRawres "evt.rawres": Event Signed "INT64" None [] "result of the call";
    EvtRawtime "evt.rawtime": Event AbsoluteTime "ABSTIME" None [] "time in nanoseconds since the epoch";
    EvtRawtimeNs "evt.rawtime.ns": Event AbsoluteTime "ABSTIME" None [] "evt.rawtime without whole seconds";
    EvtRawtimeS "evt.rawtime.s": Event AbsoluteTime "ABSTIME" None [] "time in whole seconds since the epoch";
    EvtReltime "evt.reltime": Event RelativeTime "RELTIME" None [] "nanoseconds since the first event";
    EvtReltimeNs "evt.reltime.ns": Event RelativeTime "RELTIME" None [] "evt.reltime without whole seconds";
    EvtReltimeS "evt.reltime.s": Event RelativeTime "RELTIME" None [] "whole seconds since the first event";
    EvtRes "evt.res": Event Text "CHARBUF" None [] "SUCCESS, or the name of the error";
    EvtSource "evt.source": Event Text "CHARBUF" None [] "event source: syscall or k8s_audit";
    EvtTime "evt.time": Event Text "CHARBUF" None [] "time of day with nanoseconds, in the time zone of the node";
    EvtTimeIso8601 "evt.time.iso8601": Event Text "CHARBUF" None [] "ISO 8601 time in UTC with nanoseconds";
    EvtTimeS "evt.time.s": Event Text "CHARBUF" None [] "time of day, in the time zone of the node";
    EvtTrust "evt.trust": Event Text "CHARBUF" None [] "kernel if all paths and addresses that rules test were read from kernel objects, otherwise user";
    EvtType "evt.type": Event Text "CHARBUF" None [] "name of the system call or other event";
    EvtTypeIs "evt.type.is": Event Unsigned "UINT32" Required [] "1 if the event has the type that follows (evt.type.is.open), otherwise 0";
    EvtVia "evt.via": Event Text "CHARBUF" None [] "kernel interface: syscall, io_uring or compat (32-bit)";
    EvtWaitLatency "evt.wait_latency": Event RelativeTime "RELTIME" None [DEPRECATED NEVER] "see evt.latency";
    FdCip "fd.cip": Descriptor Address "IPADDR" None [] "client address";
    FdCipName "fd.cip.name": Descriptor Text "CHARBUF" None [NO_RIGHT NO_TRANSFORM] "name for which DNS has returned the client address";
    FdCnet "fd.cnet": Descriptor Network "IPNET" None [NO_RIGHT NO_TRANSFORM] "whether the client address is in a network";
    FdConnected "fd.connected": Descriptor Bool "BOOL" None [] "whether the socket is connected or connecting";
    FdContainerdirectory "fd.containerdirectory": Descriptor Text "CHARBUF" None [] "container ID, a colon and fd.directory";
    FdContainername "fd.containername": Descriptor Text "CHARBUF" None [] "container ID, a colon and fd.name";
    FdCport "fd.cport": Descriptor Port "PORT" None [] "client port";
    FdCproto "fd.cproto": Descriptor Text "CHARBUF" None [] "service name of the client port";
    FdDev "fd.dev": Descriptor Signed "INT32" None [] "device number of the file system";
    FdDevMajor "fd.dev.major": Descriptor Signed "INT32" None [] "major device number of the file system";
    FdDevMinor "fd.dev.minor": Descriptor Signed "INT32" None [] "minor device number of the file system";
    FdDirectory "fd.directory": Descriptor Text "CHARBUF" None [] "fd.name without its last component";
    FdFilename "fd.filename": Descriptor Text "CHARBUF" None [] "last component of fd.name, for files";
    FdIno "fd.ino": Descriptor Signed "INT64" None [] "inode number of the file";
    FdIp "fd.ip": Descriptor Address "IPADDR" None [FILTER_ONLY NO_RIGHT NO_TRANSFORM] "client or server address";
    FdIsLowerLayer "fd.is_lower_layer": Descriptor Bool "BOOL" None [] "whether the file is in a lower layer of an overlay";
    FdIsServer "fd.is_server": Descriptor Bool "BOOL" None [] "whether the process has the server end";
    FdIsUpperLayer "fd.is_upper_layer": Descriptor Bool "BOOL" None [] "whether the file is in the upper layer of an overlay";
    FdL4proto "fd.l4proto": Descriptor Text "CHARBUF" None [] "tcp, udp, icmp or raw; `<NA>` for other sockets";
    FdLip "fd.lip": Descriptor Address "IPADDR" None [] "local address";
    FdLipName "fd.lip.name": Descriptor Text "CHARBUF" None [NO_RIGHT NO_TRANSFORM] "name of the local address; only with dns.resolve_names_in_rules";
    FdLnet "fd.lnet": Descriptor Network "IPNET" None [NO_RIGHT NO_TRANSFORM] "whether the local address is in a network";
    FdLport "fd.lport": Descriptor Port "PORT" None [] "local port";
    FdLproto "fd.lproto": Descriptor Text "CHARBUF" None [] "service name of the local port";
    FdName "fd.name": Descriptor Text "CHARBUF" None [] "path of a file, or both ends of a connection";
    FdNameChanged "fd.name_changed": Descriptor Bool "BOOL" None [] "whether the event changed fd.name: a UDP socket used a new peer";
    FdNameraw "fd.nameraw": Descriptor Text "CHARBUF" None [] "path as the program passed it";
    FdNet "fd.net": Descriptor Network "IPNET" None [FILTER_ONLY NO_RIGHT NO_TRANSFORM] "whether the client or server address is in a network";
    FdNum "fd.num": Descriptor Signed "INT64" None [] "descriptor number; -1 if the call that should have created it failed";
    FdPort "fd.port": Descriptor Port "PORT" None [FILTER_ONLY NO_RIGHT NO_TRANSFORM] "client or server port";
    FdProto "fd.proto": Descriptor Port "PORT" None [FILTER_ONLY NO_RIGHT NO_TRANSFORM] "service name of the client or server port";
    FdRip "fd.rip": Descriptor Address "IPADDR" None [] "remote address";
    FdRipName "fd.rip.name": Descriptor Text "CHARBUF" None [NO_RIGHT NO_TRANSFORM] "name for which DNS has returned the remote address";
    FdRnet "fd.rnet": Descriptor Network "IPNET" None [NO_RIGHT NO_TRANSFORM] "whether the remote address is in a network";
    FdRport "fd.rport": Descriptor Port "PORT" None [] "remote port";
    FdRproto "fd.rproto": Descriptor Text "CHARBUF" None [] "service name of the remote port";
    FdSip "fd.sip": Descriptor Address "IPADDR" None [] "server address";
    FdSipName "fd.sip.name": Descriptor Text "CHARBUF" None [NO_RIGHT NO_TRANSFORM] "name for which DNS has returned the server address";
    FdSnet "fd.snet": Descriptor Network "IPNET" None [NO_RIGHT NO_TRANSFORM] "whether the server address is in a network";
    FdSockfamily "fd.sockfamily": Descriptor Text "CHARBUF" None [] "ip or unix";
    FdSport "fd.sport": Descriptor Port "PORT" None [] "server port";
    FdSproto "fd.sproto": Descriptor Text "CHARBUF" None [] "service name of the server port";
    FdType "fd.type": Descriptor Text "CHARBUF" None [] "file, directory, ipv4, ipv6, unix, pipe, event, signalfd, eventpoll, inotify, timerfd, netlink, bpf, io_uring, memfd, pidfd, ...";
    FdTypechar "fd.typechar": Descriptor Text "CHARBUF" None [] "fd.type as one character";
    FdTypes "fd.types": Descriptor Text "CHARBUF" Optional [NO_RIGHT LIST LATE] "types of all open descriptors, or of one by number; descriptors 0 to 2 as in proc.stdin.type; if the process has exited, 3 to 63 as at its exec";
    FdUid "fd.uid": Descriptor Text "CHARBUF" None [] "thread ID followed by the descriptor number";
    FdlistCips "fdlist.cips": Poll Text "CHARBUF" None [UNSET] "client addresses of the descriptors of poll";
    FdlistCports "fdlist.cports": Poll Text "CHARBUF" None [UNSET] "client ports of the descriptors of poll";
    FdlistNames "fdlist.names": Poll Text "CHARBUF" None [UNSET] "names of the descriptors of poll";
    FdlistNums "fdlist.nums": Poll Text "CHARBUF" None [UNSET] "numbers of the descriptors of poll";
    FdlistSips "fdlist.sips": Poll Text "CHARBUF" None [UNSET] "server addresses of the descriptors of poll";
    FdlistSports "fdlist.sports": Poll Text "CHARBUF" None [UNSET] "server ports of the descriptors of poll";
    FsKey "fs.key": Path Text "CHARBUF" None [] "identity of the file that was opened or executed: device, inode and its generation; a rename keeps it";
    FsPathLinked "fs.path.linked": Path Text "CHARBUF" None [] "path that a new hard or symbolic link refers to; also tested normalised and with links resolved";
    FsPathName "fs.path.name": Path Text "CHARBUF" None [] "path of a successful call with one path";
    FsPathNameraw "fs.path.nameraw": Path Text "CHARBUF" None [] "that path as the program passed it";
    FsPathRemoved "fs.path.removed": Path Text "CHARBUF" None [] "path that a successful call removed or renamed; also tested normalised and with links resolved";
    FsPathSource "fs.path.source": Path Text "CHARBUF" None [] "source path of a successful call with two paths";
    FsPathSourceraw "fs.path.sourceraw": Path Text "CHARBUF" None [] "that path as the program passed it";
    FsPathTarget "fs.path.target": Path Text "CHARBUF" None [] "target path of a successful call with two paths";
    FsPathTargetraw "fs.path.targetraw": Path Text "CHARBUF" None [] "that path as the program passed it";
    FsPathWritten "fs.path.written": Path Text "CHARBUF" None [] "path that a successful call opened for writing, truncated, created, or made the new name of a file; also tested normalised and with links resolved";
    GroupGid "group.gid": Group Unsigned "UINT32" None [] "effective group ID";
    GroupName "group.name": Group Text "CHARBUF" None [] "name of the effective group";
    IndicatorList "indicator.list": Indicator Text "CHARBUF" None [LATE] "name of the first list of indicators that contains the domain, the remote address or the hash of the event";
    IndicatorValue "indicator.value": Indicator Text "CHARBUF" None [LATE] "the domain, address, network or hash in that list";
    JevtObj "jevt.obj": Json Text "CHARBUF" None [] "the whole event as indented JSON";
    JevtRawtime "jevt.rawtime": Json Text "CHARBUF" None [] "time in nanoseconds since the epoch";
    JevtTime "jevt.time": Json Text "CHARBUF" None [] "same as evt.time, for old rules";
    JevtTimeIso8601 "jevt.time.iso8601": Json Text "CHARBUF" None [] "same as evt.time.iso8601, for old rules";
    JevtValue "jevt.value": Json Text "CHARBUF" Required [] "value at a JSON pointer ([/requestObject/spec]); strings without quotes, other values as JSON";
    JsonObj "json.obj": Json Text "CHARBUF" None [] "the whole event as indented JSON";
    JsonRawtime "json.rawtime": Json Text "CHARBUF" None [] "time in nanoseconds since the epoch";
    JsonValue "json.value": Json Text "CHARBUF" Required [] "value at a JSON pointer ([/requestObject/spec]); strings without quotes, other values as JSON";
    K8sDeploymentId "k8s.deployment.id": Container Text "CHARBUF" None [NEVER] "replaced by the k8smeta fields";
    K8sDeploymentLabel "k8s.deployment.label": Container Text "CHARBUF" Required [NEVER] "replaced by the k8smeta fields";
    K8sDeploymentLabels "k8s.deployment.labels": Container Text "CHARBUF" None [NEVER] "replaced by the k8smeta fields";
    K8sDeploymentName "k8s.deployment.name": Container Text "CHARBUF" None [NEVER] "replaced by the k8smeta fields";
    K8sNsId "k8s.ns.id": Container Text "CHARBUF" None [NEVER] "replaced by the k8smeta fields";
    K8sNsLabel "k8s.ns.label": Container Text "CHARBUF" Required [NEVER] "replaced by the k8smeta fields";
    K8sNsLabels "k8s.ns.labels": Container Text "CHARBUF" None [NEVER] "replaced by the k8smeta fields";
    K8sNsName "k8s.ns.name": Container Text "CHARBUF" None [SUGGESTED] "namespace of the pod";
    K8sPodCniJson "k8s.pod.cni.json": Container Text "CHARBUF" None [UNSET] "result of the CNI plugin for the pod as JSON";
    K8sPodFullSandboxId "k8s.pod.full_sandbox_id": Container Text "CHARBUF" None [] "full ID of the pod sandbox";
    K8sPodId "k8s.pod.id": Container Text "CHARBUF" None [] "same as k8s.pod.uid";
    K8sPodIp "k8s.pod.ip": Container Text "CHARBUF" None [] "IPv4 address of the pod";
    K8sPodLabel "k8s.pod.label": Container Text "CHARBUF" Required [] "a label of the pod, by key";
    K8sPodLabels "k8s.pod.labels": Container Text "CHARBUF" None [] "all labels of the pod as key:value, separated by commas";
    K8sPodName "k8s.pod.name": Container Text "CHARBUF" None [SUGGESTED] "name of the pod";
    K8sPodSandboxId "k8s.pod.sandbox_id": Container Text "CHARBUF" None [] "first 12 characters of the ID of the pod sandbox";
    K8sPodUid "k8s.pod.uid": Container Text "CHARBUF" None [] "UID of the pod";
    K8sRcId "k8s.rc.id": Container Text "CHARBUF" None [NEVER] "replaced by the k8smeta fields";
    K8sRcLabel "k8s.rc.label": Container Text "CHARBUF" Required [NEVER] "replaced by the k8smeta fields";
    K8sRcLabels "k8s.rc.labels": Container Text "CHARBUF" None [NEVER] "replaced by the k8smeta fields";
    K8sRcName "k8s.rc.name": Container Text "CHARBUF" None [NEVER] "replaced by the k8smeta fields";
    K8sRsId "k8s.rs.id": Container Text "CHARBUF" None [NEVER] "replaced by the k8smeta fields";
    K8sRsLabel "k8s.rs.label": Container Text "CHARBUF" Required [NEVER] "replaced by the k8smeta fields";
    K8sRsLabels "k8s.rs.labels": Container Text "CHARBUF" None [NEVER] "replaced by the k8smeta fields";
    K8sRsName "k8s.rs.name": Container Text "CHARBUF" None [NEVER] "replaced by the k8smeta fields";
    K8sSvcId "k8s.svc.id": Container Text "CHARBUF" None [NEVER] "replaced by the k8smeta fields";
    K8sSvcLabel "k8s.svc.label": Container Text "CHARBUF" Required [NEVER] "replaced by the k8smeta fields";
    K8sSvcLabels "k8s.svc.labels": Container Text "CHARBUF" None [NEVER] "replaced by the k8smeta fields";
    K8sSvcName "k8s.svc.name": Container Text "CHARBUF" None [NEVER] "replaced by the k8smeta fields";
    K8smetaCronjobName "k8smeta.cronjob.name": Kubernetes Text "CHARBUF" None [API] "name of the cron job";
    K8smetaDaemonsetName "k8smeta.daemonset.name": Kubernetes Text "CHARBUF" None [API] "name of the daemon set";
    K8smetaDeploymentLabel "k8smeta.deployment.label": Kubernetes Text "CHARBUF" Required [API] "a label, by key, of the deployment";
    K8smetaDeploymentLabels "k8smeta.deployment.labels": Kubernetes Text "CHARBUF" None [LIST API] "all labels of the deployment";
    K8smetaDeploymentName "k8smeta.deployment.name": Kubernetes Text "CHARBUF" None [API] "name of the deployment";
    K8smetaDeploymentUid "k8smeta.deployment.uid": Kubernetes Text "CHARBUF" None [API] "UID of the deployment";
    K8smetaJobName "k8smeta.job.name": Kubernetes Text "CHARBUF" None [API] "name of the job";
    K8smetaNsLabel "k8smeta.ns.label": Kubernetes Text "CHARBUF" Required [API] "a label, by key, of the namespace";
    K8smetaNsLabels "k8smeta.ns.labels": Kubernetes Text "CHARBUF" None [LIST API] "all labels of the namespace";
    K8smetaNsName "k8smeta.ns.name": Kubernetes Text "CHARBUF" None [] "name of the namespace";
    K8smetaNsUid "k8smeta.ns.uid": Kubernetes Text "CHARBUF" None [API] "UID of the namespace";
    K8smetaPodIp "k8smeta.pod.ip": Kubernetes Text "CHARBUF" None [] "address of the pod";
    K8smetaPodLabel "k8smeta.pod.label": Kubernetes Text "CHARBUF" Required [] "a label, by key, of the pod";
    K8smetaPodLabels "k8smeta.pod.labels": Kubernetes Text "CHARBUF" None [LIST] "all labels of the pod";
    K8smetaPodName "k8smeta.pod.name": Kubernetes Text "CHARBUF" None [] "name of the pod";
    K8smetaPodUid "k8smeta.pod.uid": Kubernetes Text "CHARBUF" None [] "UID of the pod";
    K8smetaRcLabel "k8smeta.rc.label": Kubernetes Text "CHARBUF" Required [API] "a label, by key, of the replication controller";
    K8smetaRcLabels "k8smeta.rc.labels": Kubernetes Text "CHARBUF" None [LIST API] "all labels of the replication controller";
    K8smetaRcName "k8smeta.rc.name": Kubernetes Text "CHARBUF" None [API] "name of the replication controller";
    K8smetaRcUid "k8smeta.rc.uid": Kubernetes Text "CHARBUF" None [API] "UID of the replication controller";
    K8smetaRsLabel "k8smeta.rs.label": Kubernetes Text "CHARBUF" Required [API] "a label, by key, of the replica set";
    K8smetaRsLabels "k8smeta.rs.labels": Kubernetes Text "CHARBUF" None [LIST API] "all labels of the replica set";
    K8smetaRsName "k8smeta.rs.name": Kubernetes Text "CHARBUF" None [API] "name of the replica set";
    K8smetaRsUid "k8smeta.rs.uid": Kubernetes Text "CHARBUF" None [API] "UID of the replica set";
    K8smetaStatefulsetName "k8smeta.statefulset.name": Kubernetes Text "CHARBUF" None [API] "name of the stateful set";
    K8smetaSvcLabel "k8smeta.svc.label": Kubernetes Text "CHARBUF" Required [LIST UNSET] "a label, by key, of the services (from the Kubernetes metadata collector)";
    K8smetaSvcLabels "k8smeta.svc.labels": Kubernetes Text "CHARBUF" None [LIST UNSET] "all labels of the services (from the Kubernetes metadata collector)";
    K8smetaSvcName "k8smeta.svc.name": Kubernetes Text "CHARBUF" None [LIST UNSET] "name of the services (from the Kubernetes metadata collector)";
    K8smetaSvcUid "k8smeta.svc.uid": Kubernetes Text "CHARBUF" None [LIST UNSET] "UID of the services (from the Kubernetes metadata collector)";
    K8smetaWorkloadKind "k8smeta.workload.kind": Kubernetes Text "CHARBUF" None [API] "kind of the topmost owner of the pod, such as Deployment or CronJob, or Pod if it has none; added to every alert";
    K8smetaWorkloadName "k8smeta.workload.name": Kubernetes Text "CHARBUF" None [API] "name of that owner; added to every alert";
    KaAuditid "ka.auditid": KubernetesAudit Text "CHARBUF" None [] "ID of the request, the same for all its stages";
    KaAuthDecision "ka.auth.decision": KubernetesAudit Text "CHARBUF" None [] "whether the request was authorized: allow or forbid";
    KaAuthOpenshiftDecision "ka.auth.openshift.decision": KubernetesAudit Text "CHARBUF" None [] "authentication decision of OpenShift";
    KaAuthOpenshiftUsername "ka.auth.openshift.username": KubernetesAudit Text "CHARBUF" None [] "user name in the authentication decision of OpenShift";
    KaAuthReason "ka.auth.reason": KubernetesAudit Text "CHARBUF" None [] "reason for ka.auth.decision";
    KaClusterName "ka.cluster.name": KubernetesAudit Text "CHARBUF" None [UNSET] "name of the cluster; not part of audit events";
    KaImpuserName "ka.impuser.name": KubernetesAudit Text "CHARBUF" None [] "impersonated user";
    KaReqBindingRole "ka.req.binding.role": KubernetesAudit Text "CHARBUF" None [] "role of the binding";
    KaReqBindingSubjectHasName "ka.req.binding.subject.has_name": KubernetesAudit Text "CHARBUF" Required [] "always true, for old rules";
    KaReqBindingSubjects "ka.req.binding.subjects": KubernetesAudit Text "CHARBUF" None [LIST] "subjects of the binding as JSON objects";
    KaReqBindingSubjectsGroupNames "ka.req.binding.subjects.group_names": KubernetesAudit Text "CHARBUF" None [LIST] "groups among the subjects of the binding";
    KaReqBindingSubjectsServiceaccountNames "ka.req.binding.subjects.serviceaccount_names": KubernetesAudit Text "CHARBUF" None [LIST] "service accounts among the subjects of the binding";
    KaReqBindingSubjectsServiceaccountNsNames "ka.req.binding.subjects.serviceaccount_ns_names": KubernetesAudit Text "CHARBUF" None [LIST] "service accounts among the subjects of the binding, as namespace:name";
    KaReqBindingSubjectsUserNames "ka.req.binding.subjects.user_names": KubernetesAudit Text "CHARBUF" None [LIST] "users among the subjects of the binding";
    KaReqConfigmapName "ka.req.configmap.name": KubernetesAudit Text "CHARBUF" None [] "name of the config map";
    KaReqConfigmapObj "ka.req.configmap.obj": KubernetesAudit Text "CHARBUF" None [] "data of the config map as JSON";
    KaReqContainerHostNetwork "ka.req.container.host_network": KubernetesAudit Text "CHARBUF" None [] "same as ka.req.pod.host_network";
    KaReqContainerImage "ka.req.container.image": KubernetesAudit Text "CHARBUF" None [] "image of the first container";
    KaReqContainerImageRepository "ka.req.container.image.repository": KubernetesAudit Text "CHARBUF" None [] "image of the first container without tag and digest";
    KaReqContainerPrivileged "ka.req.container.privileged": KubernetesAudit Text "CHARBUF" None [] "whether any container is privileged";
    KaReqPodContainersAddCapabilities "ka.req.pod.containers.add_capabilities": KubernetesAudit Text "CHARBUF" Optional [LIST] "capabilities added to the containers, or to one by index";
    KaReqPodContainersAllowPrivilegeEscalation "ka.req.pod.containers.allow_privilege_escalation": KubernetesAudit Text "CHARBUF" Optional [LIST] "allowPrivilegeEscalation of the containers, or of one by index";
    KaReqPodContainersArgs "ka.req.pod.containers.args": KubernetesAudit Text "CHARBUF" Optional [LIST] "arguments of the containers, or of one by index";
    KaReqPodContainersCommand "ka.req.pod.containers.command": KubernetesAudit Text "CHARBUF" Optional [LIST] "commands of the containers, or of one by index";
    KaReqPodContainersEffRunAsGroup "ka.req.pod.containers.eff_run_as_group": KubernetesAudit Text "CHARBUF" Optional [LIST] "effective group IDs of the containers, or of one by index: set for the container, for the pod, or 0";
    KaReqPodContainersEffRunAsUser "ka.req.pod.containers.eff_run_as_user": KubernetesAudit Text "CHARBUF" Optional [LIST] "effective user IDs of the containers, or of one by index: set for the container, for the pod, or 0";
    KaReqPodContainersHostPort "ka.req.pod.containers.host_port": KubernetesAudit Text "CHARBUF" Optional [LIST] "host ports of the containers, or of one by index; container ports without a host port";
    KaReqPodContainersImage "ka.req.pod.containers.image": KubernetesAudit Text "CHARBUF" Optional [LIST] "images of the containers, or of one by index";
    KaReqPodContainersImageRepository "ka.req.pod.containers.image.repository": KubernetesAudit Text "CHARBUF" Optional [LIST] "images of the containers, or of one by index, without tag and digest";
    KaReqPodContainersName "ka.req.pod.containers.name": KubernetesAudit Text "CHARBUF" Optional [LIST] "names of the containers, or of one by index";
    KaReqPodContainersPrivileged "ka.req.pod.containers.privileged": KubernetesAudit Text "CHARBUF" Optional [LIST] "whether the containers, or one by index, are privileged";
    KaReqPodContainersProcMount "ka.req.pod.containers.proc_mount": KubernetesAudit Text "CHARBUF" Optional [LIST] "procMount of the containers, or of one by index";
    KaReqPodContainersReadOnlyFs "ka.req.pod.containers.read_only_fs": KubernetesAudit Text "CHARBUF" Optional [LIST] "whether the root file systems of the containers, or of one by index, are read-only";
    KaReqPodContainersRunAsGroup "ka.req.pod.containers.run_as_group": KubernetesAudit Text "CHARBUF" Optional [LIST] "group IDs set for the containers, or for one by index";
    KaReqPodContainersRunAsUser "ka.req.pod.containers.run_as_user": KubernetesAudit Text "CHARBUF" Optional [LIST] "user IDs set for the containers, or for one by index";
    KaReqPodEphemeralContainersAddCapabilities "ka.req.pod.ephemeralContainers.add_capabilities": KubernetesAudit Text "CHARBUF" Optional [LIST] "as ka.req.pod.containers.add_capabilities, for the ephemeral containers";
    KaReqPodEphemeralContainersAllowPrivilegeEscalation "ka.req.pod.ephemeralContainers.allow_privilege_escalation": KubernetesAudit Text "CHARBUF" Optional [LIST] "as ka.req.pod.containers.allow_privilege_escalation, for the ephemeral containers";
    KaReqPodEphemeralContainersArgs "ka.req.pod.ephemeralContainers.args": KubernetesAudit Text "CHARBUF" Optional [LIST] "as ka.req.pod.containers.args, for the ephemeral containers";
    KaReqPodEphemeralContainersCommand "ka.req.pod.ephemeralContainers.command": KubernetesAudit Text "CHARBUF" Optional [LIST] "as ka.req.pod.containers.command, for the ephemeral containers";
    KaReqPodEphemeralContainersEffRunAsGroup "ka.req.pod.ephemeralContainers.eff_run_as_group": KubernetesAudit Text "CHARBUF" Optional [LIST] "as ka.req.pod.containers.eff_run_as_group, for the ephemeral containers";
    KaReqPodEphemeralContainersEffRunAsUser "ka.req.pod.ephemeralContainers.eff_run_as_user": KubernetesAudit Text "CHARBUF" Optional [LIST] "as ka.req.pod.containers.eff_run_as_user, for the ephemeral containers";
    KaReqPodEphemeralContainersImage "ka.req.pod.ephemeralContainers.image": KubernetesAudit Text "CHARBUF" Optional [LIST] "as ka.req.pod.containers.image, for the ephemeral containers";
    KaReqPodEphemeralContainersImageRepository "ka.req.pod.ephemeralContainers.image.repository": KubernetesAudit Text "CHARBUF" Optional [LIST] "as ka.req.pod.containers.image.repository, for the ephemeral containers";
    KaReqPodEphemeralContainersName "ka.req.pod.ephemeralContainers.name": KubernetesAudit Text "CHARBUF" Optional [LIST] "as ka.req.pod.containers.name, for the ephemeral containers";
    KaReqPodEphemeralContainersPrivileged "ka.req.pod.ephemeralContainers.privileged": KubernetesAudit Text "CHARBUF" Optional [LIST] "as ka.req.pod.containers.privileged, for the ephemeral containers";
    KaReqPodEphemeralContainersProcMount "ka.req.pod.ephemeralContainers.proc_mount": KubernetesAudit Text "CHARBUF" Optional [LIST] "as ka.req.pod.containers.proc_mount, for the ephemeral containers";
    KaReqPodEphemeralContainersReadOnlyFs "ka.req.pod.ephemeralContainers.read_only_fs": KubernetesAudit Text "CHARBUF" Optional [LIST] "as ka.req.pod.containers.read_only_fs, for the ephemeral containers";
    KaReqPodEphemeralContainersRunAsGroup "ka.req.pod.ephemeralContainers.run_as_group": KubernetesAudit Text "CHARBUF" Optional [LIST] "as ka.req.pod.containers.run_as_group, for the ephemeral containers";
    KaReqPodEphemeralContainersRunAsUser "ka.req.pod.ephemeralContainers.run_as_user": KubernetesAudit Text "CHARBUF" Optional [LIST] "as ka.req.pod.containers.run_as_user, for the ephemeral containers";
    KaReqPodFsGroup "ka.req.pod.fs_group": KubernetesAudit Text "CHARBUF" None [] "group ID of the volumes of the pod";
    KaReqPodHostIpc "ka.req.pod.host_ipc": KubernetesAudit Text "CHARBUF" None [] "whether the pod uses the IPC namespace of the node";
    KaReqPodHostNetwork "ka.req.pod.host_network": KubernetesAudit Text "CHARBUF" None [] "whether the pod uses the network namespace of the node";
    KaReqPodHostPid "ka.req.pod.host_pid": KubernetesAudit Text "CHARBUF" None [] "whether the pod uses the PID namespace of the node";
    KaReqPodInitContainersAddCapabilities "ka.req.pod.initContainers.add_capabilities": KubernetesAudit Text "CHARBUF" Optional [LIST] "as ka.req.pod.containers.add_capabilities, for the init containers";
    KaReqPodInitContainersAllowPrivilegeEscalation "ka.req.pod.initContainers.allow_privilege_escalation": KubernetesAudit Text "CHARBUF" Optional [LIST] "as ka.req.pod.containers.allow_privilege_escalation, for the init containers";
    KaReqPodInitContainersArgs "ka.req.pod.initContainers.args": KubernetesAudit Text "CHARBUF" Optional [LIST] "as ka.req.pod.containers.args, for the init containers";
    KaReqPodInitContainersCommand "ka.req.pod.initContainers.command": KubernetesAudit Text "CHARBUF" Optional [LIST] "as ka.req.pod.containers.command, for the init containers";
    KaReqPodInitContainersEffRunAsGroup "ka.req.pod.initContainers.eff_run_as_group": KubernetesAudit Text "CHARBUF" Optional [LIST] "as ka.req.pod.containers.eff_run_as_group, for the init containers";
    KaReqPodInitContainersEffRunAsUser "ka.req.pod.initContainers.eff_run_as_user": KubernetesAudit Text "CHARBUF" Optional [LIST] "as ka.req.pod.containers.eff_run_as_user, for the init containers";
    KaReqPodInitContainersHostPort "ka.req.pod.initContainers.host_port": KubernetesAudit Text "CHARBUF" Optional [LIST] "as ka.req.pod.containers.host_port, for the init containers";
    KaReqPodInitContainersImage "ka.req.pod.initContainers.image": KubernetesAudit Text "CHARBUF" Optional [LIST] "as ka.req.pod.containers.image, for the init containers";
    KaReqPodInitContainersImageRepository "ka.req.pod.initContainers.image.repository": KubernetesAudit Text "CHARBUF" Optional [LIST] "as ka.req.pod.containers.image.repository, for the init containers";
    KaReqPodInitContainersName "ka.req.pod.initContainers.name": KubernetesAudit Text "CHARBUF" Optional [LIST] "as ka.req.pod.containers.name, for the init containers";
    KaReqPodInitContainersPrivileged "ka.req.pod.initContainers.privileged": KubernetesAudit Text "CHARBUF" Optional [LIST] "as ka.req.pod.containers.privileged, for the init containers";
    KaReqPodInitContainersProcMount "ka.req.pod.initContainers.proc_mount": KubernetesAudit Text "CHARBUF" Optional [LIST] "as ka.req.pod.containers.proc_mount, for the init containers";
    KaReqPodInitContainersReadOnlyFs "ka.req.pod.initContainers.read_only_fs": KubernetesAudit Text "CHARBUF" Optional [LIST] "as ka.req.pod.containers.read_only_fs, for the init containers";
    KaReqPodInitContainersRunAsGroup "ka.req.pod.initContainers.run_as_group": KubernetesAudit Text "CHARBUF" Optional [LIST] "as ka.req.pod.containers.run_as_group, for the init containers";
    KaReqPodInitContainersRunAsUser "ka.req.pod.initContainers.run_as_user": KubernetesAudit Text "CHARBUF" Optional [LIST] "as ka.req.pod.containers.run_as_user, for the init containers";
    KaReqPodRunAsGroup "ka.req.pod.run_as_group": KubernetesAudit Text "CHARBUF" None [] "group ID of the pod";
    KaReqPodRunAsUser "ka.req.pod.run_as_user": KubernetesAudit Text "CHARBUF" None [] "user ID of the pod";
    KaReqPodSupplementalGroups "ka.req.pod.supplemental_groups": KubernetesAudit Text "CHARBUF" None [LIST] "supplemental group IDs of the pod";
    KaReqPodVolumesFlexvolumeDriver "ka.req.pod.volumes.flexvolume_driver": KubernetesAudit Text "CHARBUF" Optional [LIST] "flexvolume drivers of the volumes, or of one by index";
    KaReqPodVolumesHostpath "ka.req.pod.volumes.hostpath": KubernetesAudit Text "CHARBUF" Optional [LIST] "host paths of the volumes, or of one by index";
    KaReqPodVolumesVolumeType "ka.req.pod.volumes.volume_type": KubernetesAudit Text "CHARBUF" Optional [LIST] "types of the volumes, or of one by index";
    KaReqRoleRules "ka.req.role.rules": KubernetesAudit Text "CHARBUF" None [LIST] "rules of the role as JSON objects";
    KaReqRoleRulesApiGroups "ka.req.role.rules.apiGroups": KubernetesAudit Text "CHARBUF" Optional [LIST] "API groups in the rules of the role, or in one by index";
    KaReqRoleRulesNonResourceURLs "ka.req.role.rules.nonResourceURLs": KubernetesAudit Text "CHARBUF" Optional [LIST] "URLs in the rules of the role, or in one by index";
    KaReqRoleRulesResources "ka.req.role.rules.resources": KubernetesAudit Text "CHARBUF" Optional [LIST] "resources in the rules of the role, or in one by index";
    KaReqRoleRulesVerbs "ka.req.role.rules.verbs": KubernetesAudit Text "CHARBUF" Optional [LIST] "verbs in the rules of the role, or in one by index";
    KaReqServicePorts "ka.req.service.ports": KubernetesAudit Text "CHARBUF" Optional [LIST] "ports of the service as JSON objects, or one by index";
    KaReqServiceType "ka.req.service.type": KubernetesAudit Text "CHARBUF" None [] "type of the service";
    KaReqVolumeHostpath "ka.req.volume.hostpath": KubernetesAudit Text "CHARBUF" Required [] "whether a volume mounts this host path; with a final *, a path that begins with it";
    KaRespName "ka.resp.name": KubernetesAudit Text "CHARBUF" None [] "name of the object in the response";
    KaResponseCode "ka.response.code": KubernetesAudit Text "CHARBUF" None [] "HTTP status code of the response";
    KaResponseReason "ka.response.reason": KubernetesAudit Text "CHARBUF" None [] "reason of a failed request";
    KaSecurityPodViolations "ka.security.pod.violations": KubernetesAudit Text "CHARBUF" None [] "violations found by the audit mode of pod security";
    KaSourceips "ka.sourceips": KubernetesAudit Text "CHARBUF" Optional [LIST] "client and proxy addresses of the request, or one by index";
    KaStage "ka.stage": KubernetesAudit Text "CHARBUF" None [] "stage of the request: RequestReceived, ResponseStarted, ResponseComplete or Panic";
    KaTargetName "ka.target.name": KubernetesAudit Text "CHARBUF" None [] "name of the object";
    KaTargetNamespace "ka.target.namespace": KubernetesAudit Text "CHARBUF" None [] "namespace of the object";
    KaTargetPodName "ka.target.pod.name": KubernetesAudit Text "CHARBUF" None [] "name of the pod, also if the server generated it";
    KaTargetResource "ka.target.resource": KubernetesAudit Text "CHARBUF" None [] "resource type as in API paths: pods, secrets, ...";
    KaTargetSubresource "ka.target.subresource": KubernetesAudit Text "CHARBUF" None [] "subresource: exec, log, status, ...";
    KaUri "ka.uri": KubernetesAudit Text "CHARBUF" None [] "path and query of the request";
    KaUriParam "ka.uri.param": KubernetesAudit Text "CHARBUF" Required [] "a query parameter, by name";
    KaUserGroups "ka.user.groups": KubernetesAudit Text "CHARBUF" None [LIST] "groups of the user";
    KaUserName "ka.user.name": KubernetesAudit Text "CHARBUF" None [] "user who made the request";
    KaUseragent "ka.useragent": KubernetesAudit Text "CHARBUF" None [] "user agent of the client";
    KaValidationsAdmissionPolicyFailure "ka.validations.admission.policy.failure": KubernetesAudit Text "CHARBUF" None [] "failed validating admission policies";
    KaVerb "ka.verb": KubernetesAudit Text "CHARBUF" None [] "verb of the request: get, list, watch, create, update, patch, delete, ...";
    OriginAddress "origin.address": Origin Text "CHARBUF" None [] "address of the client of an SSH login; below tmux, screen or systemd --user, the addresses of all open SSH logins of the user, sorted and separated by a comma and a space";
    OriginEntry "origin.entry": Origin Text "CHARBUF" None [] "what the server of a service has started for the process: CGI program NAME, program NAME or command COMMAND";
    OriginKind "origin.kind": Origin Text "CHARBUF" None [] "what is behind the process: login, job or service";
    OriginName "origin.name": Origin Text "CHARBUF" None [] "unit of a service; command or timer unit of a job; tmux, screen or systemd --user below these programs; console or session of a login without an address";
    OriginUser "origin.user": Origin Text "CHARBUF" None [] "user of a login or a job, also after sudo; the ID if the user has no name";
    ProcAargs "proc.aargs": Process Text "CHARBUF" Optional [] "arguments of an ancestor: [1] is the parent";
    ProcAcmdline "proc.acmdline": Process Text "CHARBUF" Optional [NO_RIGHT NO_TRANSFORM] "name and arguments of an ancestor: [1] is the parent; without an index any ancestor";
    ProcAenv "proc.aenv": Process Text "CHARBUF" Optional [NO_RIGHT NO_TRANSFORM] "environment of an ancestor: [1] is the parent";
    ProcAexe "proc.aexe": Process Text "CHARBUF" Optional [NO_RIGHT NO_TRANSFORM] "first argument of an ancestor: [1] is the parent; without an index any ancestor";
    ProcAexepath "proc.aexepath": Process Text "CHARBUF" Optional [NO_RIGHT NO_TRANSFORM] "executable path of an ancestor: [1] is the parent; without an index any ancestor";
    ProcAkey "proc.akey": Process Text "CHARBUF" None [NO_RIGHT NO_TRANSFORM] "only in `by` of a correlation: proc.key of the process and of each ancestor, also of those that have exited";
    ProcAname "proc.aname": Process Text "CHARBUF" Optional [NO_RIGHT NO_TRANSFORM] "name of an ancestor: [0] is the process itself, [1] the parent; without an index any ancestor";
    ProcApid "proc.apid": Process Signed "INT64" Optional [NO_RIGHT NO_TRANSFORM] "PID of an ancestor: [1] is the parent; without an index any ancestor";
    ProcAprogram "proc.aprogram": Process Text "CHARBUF" Optional [NO_RIGHT NO_TRANSFORM] "proc.program of an ancestor: [1] is the parent; without an index any ancestor";
    ProcArgs "proc.args": Process Text "CHARBUF" Optional [] "arguments without the first, or one by index";
    ProcCmdlenargs "proc.cmdlenargs": Process Unsigned "UINT64" None [] "total length of the arguments without the first, in bytes";
    ProcCmdline "proc.cmdline": Process Text "CHARBUF" None [] "name and arguments";
    ProcCmdnargs "proc.cmdnargs": Process Unsigned "UINT64" None [] "number of arguments without the first";
    ProcCommandline "proc.commandline": Process Text "CHARBUF" None [] "all arguments including the first, separated by spaces (CommandLine in Sigma)";
    ProcCwd "proc.cwd": Process Text "CHARBUF" None [] "current directory with a trailing slash";
    ProcDirectory "proc.directory": Process Text "CHARBUF" None [] "current directory without a trailing slash";
    ProcDuration "proc.duration": Process RelativeTime "RELTIME" None [] "nanoseconds since the start of the process";
    ProcEnv "proc.env": Process Text "CHARBUF" Optional [] "environment, or one variable by name";
    ProcExe "proc.exe": Process Text "CHARBUF" None [] "first argument of the command line";
    ProcExeSha256 "proc.exe.sha256": Process Text "CHARBUF" None [LATE] "SHA-256 of the executable in lower case; the event waits briefly for it";
    ProcExeIno "proc.exe_ino": Process Signed "INT64" None [] "inode number of the executable";
    ProcExeInoCtime "proc.exe_ino.ctime": Process AbsoluteTime "ABSTIME" None [] "change time of the executable, nanoseconds since the epoch";
    ProcExeInoCtimeDurationPidnsStart "proc.exe_ino.ctime_duration_pidns_start": Process AbsoluteTime "ABSTIME" None [] "nanoseconds from the start of the PID namespace to the change time of the executable";
    ProcExeInoCtimeDurationProcStart "proc.exe_ino.ctime_duration_proc_start": Process AbsoluteTime "ABSTIME" None [] "nanoseconds from the change time of the executable to the start of the process";
    ProcExeInoMtime "proc.exe_ino.mtime": Process AbsoluteTime "ABSTIME" None [] "modification time of the executable, nanoseconds since the epoch";
    ProcExecCount "proc.exec_count": Process Unsigned "UINT32" None [] "programs that the process has started since its fork, or since the start of the agent";
    ProcExeline "proc.exeline": Process Text "CHARBUF" None [] "command line with the first argument";
    ProcExepath "proc.exepath": Process Text "CHARBUF" None [] "path of the executable as resolved by the kernel";
    ProcFdlimit "proc.fdlimit": Process Signed "INT64" None [LATE] "maximum number of open descriptors";
    ProcFdopencount "proc.fdopencount": Process Unsigned "UINT64" None [LATE] "number of open descriptors; for execve at the time of the event";
    ProcFdusage "proc.fdusage": Process Double "DOUBLE" None [LATE] "open descriptors in percent of the maximum";
    ProcHasUnexplainedPrivileges "proc.has_unexplained_privileges": Process Bool "BOOL" None [] "whether the process has capabilities that no executable or system call can have granted";
    ProcIsArgsTruncated "proc.is_args_truncated": Process Bool "BOOL" None [] "whether the arguments fill the 4096 bytes that are captured";
    ProcIsContainerHealthcheck "proc.is_container_healthcheck": Container Bool "BOOL" None [NEVER] "not reported by container runtimes";
    ProcIsContainerLivenessProbe "proc.is_container_liveness_probe": Container Bool "BOOL" None [NEVER] "not reported by container runtimes";
    ProcIsContainerReadinessProbe "proc.is_container_readiness_probe": Container Bool "BOOL" None [NEVER] "not reported by container runtimes";
    ProcIsExeDeleted "proc.is_exe_deleted": Process Bool "BOOL" None [] "whether the executable had no name in a file system when it was started";
    ProcIsExeFromMemfd "proc.is_exe_from_memfd": Process Bool "BOOL" None [] "whether the executable is anonymous memory (memfd)";
    ProcIsExeLowerLayer "proc.is_exe_lower_layer": Process Bool "BOOL" None [] "whether the executable is in a lower layer of an overlay: part of the image";
    ProcIsExeUpperLayer "proc.is_exe_upper_layer": Process Bool "BOOL" None [] "whether the executable is in the upper layer of an overlay: not part of the image";
    ProcIsExeWritable "proc.is_exe_writable": Process Bool "BOOL" None [] "whether the user of the process can write to the executable";
    ProcIsPgidLeader "proc.is_pgid_leader": Process Bool "BOOL" None [] "whether the process leads its process group, by host PIDs";
    ProcIsSidLeader "proc.is_sid_leader": Process Bool "BOOL" None [] "whether the process leads its session";
    ProcIsVpgidLeader "proc.is_vpgid_leader": Process Bool "BOOL" None [] "whether the process leads its process group";
    ProcKey "proc.key": Process Text "CHARBUF" None [] "identity of the process until the host reboots: PID and start in clock ticks; an exec keeps it";
    ProcLoginshellid "proc.loginshellid": Process Signed "INT64" None [] "PID of the oldest ancestor whose name ends in sh";
    ProcName "proc.name": Process Text "CHARBUF" None [] "process name, at most 15 bytes";
    ProcNchilds "proc.nchilds": Process Unsigned "UINT64" None [LATE] "number of threads without the first; for execve at the time of the event";
    ProcNthreads "proc.nthreads": Process Unsigned "UINT64" None [LATE] "number of threads; for execve at the time of the event";
    ProcPcmdline "proc.pcmdline": Process Text "CHARBUF" None [] "name and arguments of the parent";
    ProcPcommandline "proc.pcommandline": Process Text "CHARBUF" None [] "proc.commandline of the parent";
    ProcPexe "proc.pexe": Process Text "CHARBUF" None [] "first argument of the parent";
    ProcPexepath "proc.pexepath": Process Text "CHARBUF" None [] "executable path of the parent";
    ProcPgid "proc.pgid": Process Signed "INT64" None [] "process group ID on the host";
    ProcPgidExe "proc.pgid.exe": Process Text "CHARBUF" None [] "first argument of the process group leader, found by its host PID";
    ProcPgidExepath "proc.pgid.exepath": Process Text "CHARBUF" None [] "executable path of the process group leader, found by its host PID";
    ProcPgidName "proc.pgid.name": Process Text "CHARBUF" None [] "name of the process group leader, found by its host PID";
    ProcPid "proc.pid": Process Signed "INT64" None [] "PID on the host";
    ProcPidTs "proc.pid.ts": Process RelativeTime "RELTIME" None [] "start time of the process, nanoseconds since the epoch";
    ProcPidnsInitStartTs "proc.pidns_init_start_ts": Process Unsigned "UINT64" None [] "start time of the first process in the PID namespace, nanoseconds since the epoch";
    ProcPkey "proc.pkey": Process Text "CHARBUF" None [] "proc.key of the process that has forked this one, also after that has exited";
    ProcPname "proc.pname": Process Text "CHARBUF" None [] "name of the parent";
    ProcPpid "proc.ppid": Process Signed "INT64" None [] "PID of the parent on the host";
    ProcPpidDuration "proc.ppid.duration": Process RelativeTime "RELTIME" None [] "nanoseconds since the start of the parent";
    ProcPpidTs "proc.ppid.ts": Process RelativeTime "RELTIME" None [] "start time of the parent, nanoseconds since the epoch";
    ProcProgram "proc.program": Process Text "CHARBUF" None [] "proc.script if an installed shell or interpreter runs it, otherwise proc.exepath; the environment can make a shell run other code before its script";
    ProcPvpid "proc.pvpid": Process Signed "INT64" None [] "PID of the parent in its PID namespace";
    ProcScript "proc.script": Process Text "CHARBUF" None [] "absolute path of the script that the process runs: by #!, as argument of a shell or interpreter, or as its standard input; not scripts that are piped, sourced or imported";
    ProcScriptSha256 "proc.script.sha256": Process Text "CHARBUF" None [LATE] "SHA-256 of proc.script in lower case; the event waits briefly for it";
    ProcSid "proc.sid": Process Signed "INT64" None [] "session ID in the PID namespace of the process";
    ProcSidExe "proc.sid.exe": Process Text "CHARBUF" None [] "first argument of the session leader";
    ProcSidExepath "proc.sid.exepath": Process Text "CHARBUF" None [] "executable path of the session leader";
    ProcSname "proc.sname": Process Text "CHARBUF" None [] "name of the session leader";
    ProcStderrName "proc.stderr.name": Process Text "CHARBUF" None [LATE] "name of descriptor 2 after the last exec or dup; read on demand only if neither was captured";
    ProcStderrType "proc.stderr.type": Process Text "CHARBUF" None [LATE] "type of descriptor 2 after the last exec or dup; read on demand only if neither was captured";
    ProcStdinName "proc.stdin.name": Process Text "CHARBUF" None [LATE] "name of descriptor 0 after the last exec or dup; read on demand only if neither was captured";
    ProcStdinType "proc.stdin.type": Process Text "CHARBUF" None [LATE] "type of descriptor 0 after the last exec or dup; read on demand only if neither was captured";
    ProcStdoutName "proc.stdout.name": Process Text "CHARBUF" None [LATE] "name of descriptor 1 after the last exec or dup; read on demand only if neither was captured";
    ProcStdoutType "proc.stdout.type": Process Text "CHARBUF" None [LATE] "type of descriptor 1 after the last exec or dup; read on demand only if neither was captured";
    ProcTree "proc.tree": Process Text "CHARBUF" None [] "proc.key of the first process of its tree: of a service, a job of a service, a login, or a command in a container";
    ProcTty "proc.tty": Process Unsigned "UINT32" None [] "device number of the controlling terminal, 0 if there is none";
    ProcVmrss "proc.vmrss": Process Unsigned "UINT64" None [LATE] "resident memory in kB";
    ProcVmsize "proc.vmsize": Process Unsigned "UINT64" None [LATE] "virtual memory in kB";
    ProcVmswap "proc.vmswap": Process Unsigned "UINT64" None [LATE] "swapped memory in kB";
    ProcVpgid "proc.vpgid": Process Signed "INT64" None [] "process group ID in the PID namespace of the process";
    ProcVpgidExe "proc.vpgid.exe": Process Text "CHARBUF" None [] "first argument of the process group leader";
    ProcVpgidExepath "proc.vpgid.exepath": Process Text "CHARBUF" None [] "executable path of the process group leader";
    ProcVpgidName "proc.vpgid.name": Process Text "CHARBUF" None [] "name of the process group leader";
    ProcVpid "proc.vpid": Process Signed "INT64" None [] "PID in its PID namespace";
    Static "static": Event Text "CHARBUF" Required [] "a value of static_fields in falco.yaml (static.cluster)";
    SyscallType "syscall.type": Event Text "CHARBUF" None [] "same as evt.type, but only for system calls";
    ThreadCapEffective "thread.cap_effective": Process Text "CHARBUF" None [] "effective capabilities, by name";
    ThreadCapInheritable "thread.cap_inheritable": Process Text "CHARBUF" None [] "inheritable capabilities, by name";
    ThreadCapPermitted "thread.cap_permitted": Process Text "CHARBUF" None [] "permitted capabilities, by name";
    ThreadCgroup "thread.cgroup": Process Text "CHARBUF" Required [] "cgroup of the thread under one controller (thread.cgroup.cpu)";
    ThreadCgroups "thread.cgroups": Process Text "CHARBUF" None [] "cgroup of the thread";
    ThreadCpu "thread.cpu": Process Double "DOUBLE" None [LATE] "CPU usage in percent";
    ThreadCpuSystem "thread.cpu.system": Process Double "DOUBLE" None [LATE] "CPU usage in kernel mode in percent";
    ThreadCpuUser "thread.cpu.user": Process Double "DOUBLE" None [LATE] "CPU usage in user mode in percent";
    ThreadExectime "thread.exectime": Process RelativeTime "RELTIME" None [UNSET] "CPU time of the last time slice, only for context switches";
    ThreadIsmain "thread.ismain": Process Bool "BOOL" None [] "whether it is the first thread of its process";
    ThreadNametid "thread.nametid": Process Text "CHARBUF" None [HIDDEN] "internal";
    ThreadPfmajor "thread.pfmajor": Process Unsigned "UINT64" None [LATE] "number of page faults that read from disk";
    ThreadPfminor "thread.pfminor": Process Unsigned "UINT64" None [LATE] "number of page faults that did not read from disk";
    ThreadTid "thread.tid": Process Signed "INT64" None [] "thread ID on the host";
    ThreadTotexectime "thread.totexectime": Process RelativeTime "RELTIME" None [UNSET] "total CPU time, only for context switches";
    ThreadVmrss "thread.vmrss": Process Unsigned "UINT64" None [LATE] "resident memory in kB, for the first thread of a process";
    ThreadVmrssB "thread.vmrss.b": Process Unsigned "UINT64" None [HIDDEN UNSET] "internal";
    ThreadVmsize "thread.vmsize": Process Unsigned "UINT64" None [LATE] "virtual memory in kB, for the first thread of a process";
    ThreadVmsizeB "thread.vmsize.b": Process Unsigned "UINT64" None [HIDDEN UNSET] "internal";
    ThreadVtid "thread.vtid": Process Signed "INT64" None [] "thread ID in its PID namespace";
    UserHomedir "user.homedir": User Text "CHARBUF" None [] "home directory of the effective user";
    UserLoginname "user.loginname": User Text "CHARBUF" None [] "name of the login user";
    UserLoginuid "user.loginuid": User Signed "INT64" None [] "ID of the login user, which does not change after login; -1 without a login";
    UserName "user.name": User Text "CHARBUF" None [] "name of the effective user";
    UserShell "user.shell": User Text "CHARBUF" None [] "login shell of the effective user";
    UserUid "user.uid": User Unsigned "UINT32" None [] "effective user ID";
    UtilCnt "util.cnt": Internal Unsigned "UINT64" None [UNSET] "internal";
}
