//! Sigma's log sources and fields, as events and fields of the agent.

use tiercel_config::yaml::Node;

use super::SigmaError;

/// A supported log source of `product: linux`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Category {
    ProcessCreation,
    FileEvent,
    NetworkConnection,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Type {
    Text,
    /// The path of an executable, with the field that has the name by which it was started.
    Image(&'static str),
    Number,
    Address,
    /// `Initiated`: all connections are outgoing ones.
    True,
}

const PROCESS: [(&str, &str, Type); 11] = [
    ("Image", "proc.exepath", Type::Image("proc.name")),
    ("ParentImage", "proc.pexepath", Type::Image("proc.pname")),
    ("CommandLine", "proc.commandline", Type::Text),
    ("ParentCommandLine", "proc.pcommandline", Type::Text),
    ("CurrentDirectory", "proc.directory", Type::Text),
    ("User", "user.name", Type::Text),
    ("LogonId", "user.loginuid", Type::Number),
    ("ProcessId", "proc.pid", Type::Number),
    ("ParentProcessId", "proc.ppid", Type::Number),
    ("ProcessGuid", "proc.key", Type::Text),
    ("ParentProcessGuid", "proc.pkey", Type::Text),
];
const FILE: [(&str, &str, Type); 1] = [("TargetFilename", "fs.path.written", Type::Text)];
const NETWORK: [(&str, &str, Type); 3] = [
    ("DestinationIp", "fd.sip", Type::Address),
    ("DestinationPort", "fd.sport", Type::Number),
    ("Initiated", "evt.type", Type::True),
];

/// The other fields of these categories in Sigma's taxonomy.
const UNSUPPORTED: &str = "Company Computer CreationUtcTime Description DestinationHostname DestinationIsIpv6 \
    DestinationPortName FileVersion Hashes IntegrityLevel LogonGuid OriginalFileName ParentUser Product Protocol \
    SourceHostname SourceIp SourceIsIpv6 SourcePort SourcePortName TerminalSessionId UtcTime";

impl Category {
    /// Returns the category of a `logsource`, or else a name for it.
    pub(crate) fn of(logsource: &Node) -> Result<Self, String> {
        match ["product", "category", "service"]
            .map(|key| logsource.get(key).and_then(Node::scalar))
        {
            [Some("linux"), Some("process_creation"), None] => Ok(Self::ProcessCreation),
            [Some("linux"), Some("file_event"), None] => Ok(Self::FileEvent),
            [Some("linux"), Some("network_connection"), None] => Ok(Self::NetworkConnection),
            [Some("linux"), category, service] => {
                Err(service.or(category).unwrap_or("text logs").to_owned())
            }
            [product, ..] => Err(product.unwrap_or("no product").to_owned()),
        }
    }

    /// Returns the condition for its events. The kernel can test the negations, and examples need not set their fields.
    pub(super) fn condition(self) -> &'static str {
        match self {
            Self::ProcessCreation => "evt.type in (execve, execveat) and not evt.failed = true",
            Self::FileEvent => {
                "((evt.type in (open, openat, openat2, open_by_handle_at) and not evt.is_open_write = false) \
                 or evt.type in (creat, rename, renameat, renameat2, link, linkat, symlink, symlinkat, mkdir, mkdirat, \
                 mknod, mknodat, truncate)) and not evt.failed = true and fs.path.written exists"
            }
            Self::NetworkConnection => {
                "evt.type = connect and not fd.type = unix and (fd.sip exists or fd.sport exists)"
            }
        }
    }

    /// Returns the output of its rules, after the title.
    pub(crate) fn output(self) -> String {
        let object = match self {
            Self::ProcessCreation => "",
            Self::FileEvent => "file=%fs.path.written ",
            Self::NetworkConnection => "server=%fd.sip port=%fd.sport ",
        };
        format!(
            "{object}user=%user.name uid=%user.uid loginuid=%user.loginuid program=%proc.name command=%proc.cmdline \
             pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd parent=%proc.pname"
        )
    }

    /// Returns our name and the type of a field. `node` is the position for an error.
    pub(super) fn field(self, name: &str, node: &Node) -> Result<(&'static str, Type), SigmaError> {
        let own: &[_] = match self {
            Self::ProcessCreation => &[],
            Self::FileEvent => &FILE,
            Self::NetworkConnection => &NETWORK,
        };
        let found = PROCESS
            .iter()
            .chain(own)
            .find(|row| row.0 == name)
            .map(|(_, field, kind)| (*field, *kind));
        found.ok_or_else(|| {
            let supported: Vec<_> = PROCESS.iter().chain(own).map(|row| row.0).collect();
            SigmaError::unknown(
                node,
                "field",
                name,
                &supported,
                &Vec::from_iter(UNSUPPORTED.split(' ')),
            )
        })
    }
}

/// Returns our name of a field by which a correlation groups or counts.
pub(crate) fn key_field(category: Category, node: &Node) -> Result<&'static str, SigmaError> {
    match node.scalar().unwrap_or_default() {
        "Computer" => Ok("evt.hostname"),
        name => category.field(name, node).map(|(field, _)| field),
    }
}
