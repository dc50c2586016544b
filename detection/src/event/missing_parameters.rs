//! The parameters in Falco's schema that live capture doesn't supply.

use super::{EventKind, kinds};

impl EventKind {
    /// Returns the parameters that live events of this kind never have, in Falco's order.
    pub fn missing_parameters(self) -> &'static [&'static str] {
        match self {
            kinds::ACCEPT | kinds::ACCEPT4 => &["queuepct", "queuelen", "queuemax"],
            kinds::CLONE | kinds::CLONE3 | kinds::EXECVE | kinds::FORK | kinds::VFORK => &[
                "fdlimit", "pgft_maj", "pgft_min", "vm_size", "vm_rss", "vm_swap",
            ],
            kinds::EXECVEAT => &[
                "args", "fdlimit", "pgft_maj", "pgft_min", "vm_size", "vm_rss", "vm_swap", "env",
            ],
            kinds::FSCONFIG => &["value_bytebuf", "value_charbuf"],
            kinds::INIT_MODULE => &["img"],
            kinds::IO_URING_REGISTER => &["opcode"],
            kinds::IO_URING_SETUP => &[
                "sq_entries",
                "cq_entries",
                "flags",
                "sq_thread_cpu",
                "sq_thread_idle",
                "features",
            ],
            kinds::KEYCTL => &["operation", "arg2", "arg3", "arg4", "arg5"],
            kinds::PROCESS_VM_READV | kinds::PROCESS_VM_WRITEV => &["data"],
            kinds::QUOTACTL => &[
                "quotafilepath",
                "dqb_bhardlimit",
                "dqb_bsoftlimit",
                "dqb_curspace",
                "dqb_ihardlimit",
                "dqb_isoftlimit",
                "dqb_btime",
                "dqb_itime",
                "dqi_bgrace",
                "dqi_igrace",
                "dqi_flags",
                "quota_fmt_out",
                "cmd",
                "type",
                "id",
                "quota_fmt",
            ],
            kinds::RECVMMSG => &["size", "msgcontrol"],
            kinds::RECVMSG => &["msgcontrol"],
            kinds::SENDMMSG => &["size"],
            _ if self.schema().is_generic() => &["ID", "nativeID"],
            _ => &[],
        }
    }
}
