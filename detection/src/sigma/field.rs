//! Maps Sigma log sources and fields to the agent's events and fields.

use tiercel_config::yaml::Node;

use super::SigmaError;

/// A supported log source: a `product: linux` category, or `dns` with no product.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Category {
    ProcessCreation,
    FileEvent,
    NetworkConnection,
    DnsQuery,
}

/// The type of a Sigma field, which determines how its values are compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Type {
    Text,
    /// An executable path. The string is the field that holds the same process's name, such as
    /// `proc.name`.
    Image(&'static str),
    /// A hostname, which is always lowercase and doesn't support transformers.
    Hostname,
    /// A SHA-256 hash, optionally prefixed with the algorithm, as in `SHA256=...`.
    Hash,
    Number,
    Address,
    /// The type of `Initiated`, which is always true because only outbound connections are matched.
    AlwaysTrue,
}

/// The fields common to all categories, as (Sigma name, native name, type).
const PROCESS_FIELDS: [(&str, &str, Type); 13] = [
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
    ("Hashes", "proc.exe.sha256", Type::Hash),
    ("sha256", "proc.exe.sha256", Type::Hash),
];
const FILE_FIELDS: [(&str, &str, Type); 1] = [("TargetFilename", "fs.path.written", Type::Text)];
const NETWORK_FIELDS: [(&str, &str, Type); 4] = [
    ("DestinationHostname", "fd.sip.name", Type::Hostname),
    ("DestinationIp", "fd.sip", Type::Address),
    ("DestinationPort", "fd.sport", Type::Number),
    ("Initiated", "evt.type", Type::AlwaysTrue),
];
/// The fields of both Sysmon's `dns_query` category and the generic `dns` category.
const DNS_FIELDS: [(&str, &str, Type); 4] = [
    ("QueryName", "dns.name", Type::Text),
    ("query", "dns.name", Type::Text),
    ("parent_domain", "dns.domain", Type::Text),
    ("record_type", "dns.type", Type::Text),
];

/// The remaining fields that the Sigma taxonomy defines for these categories.
const UNSUPPORTED_FIELDS: &str = "Company Computer CreationUtcTime Description DestinationIsIpv6 DestinationPortName \
    FileVersion IntegrityLevel LogonGuid OriginalFileName ParentUser Product Protocol QueryResults QueryStatus \
    SourceHostname SourceIp SourceIsIpv6 SourcePort SourcePortName TerminalSessionId UtcTime answer md5 sha1";

/// A `logsource` that the agent has no events for. The `Display` output is the name under which the
/// load report counts the skipped rules.
#[derive(Debug, thiserror::Error)]
pub(crate) enum UnsupportedSource {
    /// A Linux service or category, such as `auditd`.
    #[error("{0}")]
    Linux(String),
    #[error("text logs")]
    TextLogs,
    /// A product other than Linux.
    #[error("{0}")]
    Product(String),
    #[error("no product")]
    NoProduct,
}

impl Category {
    pub(crate) fn from_logsource(logsource: &Node) -> Result<Self, UnsupportedSource> {
        match ["product", "category", "service"]
            .map(|key| logsource.get(key).and_then(Node::scalar))
        {
            [Some("linux"), Some("process_creation"), None] => Ok(Self::ProcessCreation),
            [Some("linux"), Some("file_event"), None] => Ok(Self::FileEvent),
            [Some("linux"), Some("network_connection"), None] => Ok(Self::NetworkConnection),
            [Some("linux"), Some("dns_query"), None] | [None, Some("dns"), None] => {
                Ok(Self::DnsQuery)
            }
            [Some("linux"), _, Some(name)] | [Some("linux"), Some(name), None] => {
                Err(UnsupportedSource::Linux(name.to_owned()))
            }
            [Some("linux"), None, None] => Err(UnsupportedSource::TextLogs),
            [Some(product), ..] => Err(UnsupportedSource::Product(product.to_owned())),
            [None, ..] => Err(UnsupportedSource::NoProduct),
        }
    }

    /// Returns the condition that selects this category's events.
    ///
    /// It says `not evt.failed = true` rather than `evt.failed = false`, and likewise for other
    /// fields, because the negated form also holds when the field is missing. This lets example
    /// events omit those fields. The negations don't prevent kernel filtering.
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
            Self::DnsQuery => "evt.type = dns_query",
        }
    }

    /// Returns the output format for this category, to be appended to the rule title.
    pub(crate) fn output(self) -> String {
        let category_fields = match self {
            Self::ProcessCreation => "",
            Self::FileEvent => "file=%fs.path.written ",
            Self::NetworkConnection => "server=%fd.sip port=%fd.sport ",
            Self::DnsQuery => "query=%dns.name type=%dns.type ",
        };
        format!(
            "{category_fields}user=%user.name uid=%user.uid loginuid=%user.loginuid program=%proc.name command=%proc.cmdline \
             pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd parent=%proc.pname"
        )
    }

    /// Returns the native name and type of a Sigma field. Errors point at `node`.
    pub(super) fn field(self, name: &str, node: &Node) -> Result<(&'static str, Type), SigmaError> {
        let category_fields: &[_] = match self {
            Self::ProcessCreation => &[],
            Self::FileEvent => &FILE_FIELDS,
            Self::NetworkConnection => &NETWORK_FIELDS,
            Self::DnsQuery => &DNS_FIELDS,
        };
        let mappings = PROCESS_FIELDS.iter().chain(category_fields);
        if let Some((_, field, kind)) = mappings
            .clone()
            .find(|(sigma_name, ..)| *sigma_name == name)
        {
            return Ok((*field, *kind));
        }

        let supported: Vec<_> = mappings.map(|(sigma_name, ..)| *sigma_name).collect();
        let unsupported: Vec<_> = UNSUPPORTED_FIELDS.split(' ').collect();
        Err(SigmaError::unknown(
            node,
            "field",
            name,
            &supported,
            &unsupported,
        ))
    }
}

/// Returns the native name of a field that a correlation groups by or counts.
pub(crate) fn key_field(category: Category, node: &Node) -> Result<&'static str, SigmaError> {
    match node.scalar().unwrap_or_default() {
        "Computer" => Ok("evt.hostname"),
        name => category.field(name, node).map(|(field, _)| field),
    }
}
