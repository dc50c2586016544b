//! Field lookup by name.

use tiercel_alert::Text;

use tiercel_config::most_similar;

use super::catalog::{FIELDS, IDS};
use super::{
    Argument, ArgumentRule, Class, Field, FieldFlags, FieldId, FieldRef, FieldType, Pattern,
};
use crate::event::{EventKind, ParameterType};

/// Minimum Jaro-Winkler similarity for suggesting a field name.
const SIMILARITY_MIN: f64 = 0.88;

/// Largest index allowed in brackets, as in `proc.aname[2]`.
const INDEX_MAX: u32 = 65_535;

/// Fields whose argument follows a dot, as in `evt.arg.flags`.
const DOTTED: [(&str, FieldId); 14] = [
    ("evt.arg", FieldId::EvtArg),
    ("evt.rawarg", FieldId::EvtRawarg),
    ("evt.type.is", FieldId::EvtTypeIs),
    ("evt.abspath", FieldId::EvtAbspath),
    ("thread.cgroup", FieldId::ThreadCgroup),
    ("container.label", FieldId::ContainerLabel),
    ("k8s.pod.label", FieldId::K8sPodLabel),
    ("k8s.rc.label", FieldId::K8sRcLabel),
    ("k8s.rs.label", FieldId::K8sRsLabel),
    ("k8s.svc.label", FieldId::K8sSvcLabel),
    ("k8s.ns.label", FieldId::K8sNsLabel),
    ("k8s.deployment.label", FieldId::K8sDeploymentLabel),
    ("k8smeta.pod.label", FieldId::K8smetaPodLabel),
    ("static", FieldId::Static),
];

/// Fields whose bracketed argument is an index.
const INDEXED: [FieldId; 10] = [
    FieldId::ProcAname,
    FieldId::ProcAexe,
    FieldId::ProcAexepath,
    FieldId::ProcAprogram,
    FieldId::ProcAcmdline,
    FieldId::ProcAargs,
    FieldId::ProcApid,
    FieldId::ProcArgs,
    FieldId::EvtArg,
    FieldId::FdTypes,
];

/// A field name or its argument is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FieldError {
    /// The field does not exist.
    #[error("filter_check called with nonexistent field {0}")]
    Unknown(String),
    /// The required argument is missing.
    #[error("filter error: field '{0}' requires an argument, but none was given")]
    ArgumentMissing(String),
    #[error("filter error: field '{0}' does not take an argument")]
    ArgumentUnexpected(String),
    /// The argument must be a number.
    #[error("filter error: field '{0}' requires a number as its argument, but '{1}' was given")]
    ArgumentNotNumber(String, String),
    /// The argument must be a regular expression.
    #[error(
        "filter error: field '{0}' requires a regular expression as its argument, but '{1}' was given"
    )]
    ArgumentNotPattern(String, String),
    /// No event has this parameter.
    #[error("filter error: unknown event argument {0}")]
    UnknownParameter(String),
    /// No event has this name.
    #[error("filter error: unknown event type {0}")]
    UnknownEvent(String),
    /// `evt.arg` has no parameter name.
    #[error("filter error: evt.arg fields must be expressed explicitly")]
    ParameterNotNamed,
}

impl FieldRef {
    /// Finds the field with this name and bracketed argument.
    pub fn find(name: &str, argument: Option<&str>) -> Result<Self, FieldError> {
        if let Ok(index) = FIELDS.binary_search_by(|field| field.name.cmp(name)) {
            return with_brackets(IDS[index], argument);
        }
        let dotted = DOTTED
            .iter()
            .find_map(|(prefix, id)| Some((*id, name.strip_prefix(prefix)?.strip_prefix('.')?)));
        match (dotted, argument) {
            (Some((id, key)), None) => with_key(id, key),
            (Some(_), Some(_)) => Err(FieldError::ArgumentUnexpected(name.to_owned())),
            (None, _) => Err(FieldError::Unknown(name.to_owned())),
        }
    }

    /// Parses `name`, `name[argument]` or `name.argument`.
    pub fn parse(text: &str) -> Result<Self, FieldError> {
        match text.split_once('[') {
            None => Self::find(text, None),
            Some((name, rest)) => match rest.strip_suffix(']') {
                Some(argument) => Self::find(name, Some(argument.trim_matches(['"', '\'']))),
                None => Err(FieldError::Unknown(text.to_owned())),
            },
        }
    }

    /// Returns the value type. For `evt.rawarg`, this is the parameter's type, or `None` if the
    /// parameter can't be compared.
    pub fn value_type(&self) -> Option<FieldType> {
        let kind = self.field().kind;
        if kind != FieldType::Dynamic {
            return Some(kind);
        }
        let Argument::Key(name) = &self.argument else {
            return None;
        };
        match parameter_type(name)? {
            ParameterType::Signed => Some(FieldType::Signed),
            ParameterType::Unsigned => Some(FieldType::Unsigned),
            ParameterType::AbsoluteTime => Some(FieldType::AbsoluteTime),
            ParameterType::RelativeTime => Some(FieldType::RelativeTime),
            ParameterType::Text => Some(FieldType::Text),
            ParameterType::Bytes => Some(FieldType::Bytes),
            ParameterType::Account | ParameterType::Opaque => None,
        }
    }

    /// Returns whether the field has a single value, so that a condition tests the same value that
    /// an output shows.
    pub(crate) fn is_single_valued(&self) -> bool {
        let field = self.field();
        let matches_any_ancestor = self.argument == Argument::None
            && field.name.starts_with("proc.a")
            && self.id != FieldId::ProcArgs;
        let is_multivalued = self.is_list()
            || matches_any_ancestor
            || self.id == FieldId::ProcTrustedLineage
            || self.id.is_hostname();
        !is_multivalued
            && !field.flags.has(FieldFlags::CONDITION_ONLY)
            && field.kind != FieldType::Network
    }

    pub fn is_list(&self) -> bool {
        self.field().flags.has(FieldFlags::LIST)
    }
}

impl std::fmt::Display for FieldRef {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let name = self.field().name;
        match &self.argument {
            Argument::None => f.write_str(name),
            Argument::Index(index) => write!(f, "{name}[{index}]"),
            Argument::Key(key) if key.is_empty() => f.write_str(name),
            Argument::Key(key) if DOTTED.iter().any(|(_, id)| *id == self.id) => {
                write!(f, "{name}.{key}")
            }
            Argument::Key(key) => write!(f, "{name}[{key}]"),
            Argument::Pattern(pattern) => write!(f, "{name}[{}]", pattern.as_str()),
        }
    }
}

/// Returns the most similar field name, or `None` if no name is close enough to suggest.
pub fn closest(name: &str) -> Option<&'static str> {
    let visible = FIELDS
        .iter()
        .filter(|field| !field.flags.has(FieldFlags::HIDDEN));
    most_similar(name, visible.map(|field| field.name), SIMILARITY_MIN)
}

/// Finds the longest field name that is a prefix of `text`, and returns the field and the match
/// length. Output formats need this because text can directly follow a field: `%proc.nameand` is
/// `proc.name` followed by `and`.
pub fn longest_prefix(text: &str) -> Option<(FieldRef, usize)> {
    let end = text
        .find(|c: char| !(c.is_ascii_alphanumeric() || c == '.' || c == '_'))
        .unwrap_or(text.len());

    // A bracketed argument only applies if the entire name before it matches.
    let end_of_brackets = text
        .get(end..)?
        .strip_prefix('[')
        .and_then(|rest| rest.find(']'))
        .map(|close| end + close + "[]".len());
    if let Some(length) = end_of_brackets
        && let Ok(field) = FieldRef::parse(text.get(..length)?)
    {
        return Some((field, length));
    }

    (1..=end)
        .rev()
        .find_map(|length| Some((FieldRef::find(text.get(..length)?, None).ok()?, length)))
}

/// Validates a field's optional bracketed argument, which is an index (`proc.aname[2]`), a key
/// (`proc.env[HOME]`) or a pattern.
fn with_brackets(id: FieldId, argument: Option<&str>) -> Result<FieldRef, FieldError> {
    let field = id.field();
    match (field.argument, argument) {
        (ArgumentRule::None, Some(_)) => Err(FieldError::ArgumentUnexpected(field.name.to_owned())),
        // `evt.abspath` is valid without `.src` or `.dst`. That form is stored with an empty key.
        (ArgumentRule::Required, None) if id == FieldId::EvtAbspath => with_key(id, ""),
        (ArgumentRule::Required, None) if id == FieldId::EvtArg => {
            Err(FieldError::ParameterNotNamed)
        }
        (ArgumentRule::Required, None) => Err(FieldError::ArgumentMissing(field.name.to_owned())),
        (_, None) => Ok(FieldRef::plain(id)),
        // These fields accept only an index.
        (_, Some(argument)) if INDEXED.contains(&id) || takes_audit_index(field) => {
            let index = argument.parse().ok().filter(|index| *index <= INDEX_MAX);
            let error =
                || FieldError::ArgumentNotNumber(field.name.to_owned(), argument.to_owned());
            Ok(FieldRef {
                id,
                argument: Argument::Index(index.ok_or_else(error)?),
            })
        }
        // Fields such as `container.mount` take either an index or a pattern. `proc.aenv` takes an
        // index or a key. All other fields take a key.
        (_, Some(argument)) => match argument.parse().ok().filter(|index| *index <= INDEX_MAX) {
            Some(index) if takes_index_or_string(id) => Ok(FieldRef {
                id,
                argument: Argument::Index(index),
            }),
            None if takes_index_or_string(id) && id != FieldId::ProcAenv => {
                with_pattern(id, argument)
            }
            _ => with_key(id, argument),
        },
    }
}

/// Returns whether this is a Kubernetes audit field that takes an index. For audit fields, an
/// optional argument is always an index and a required argument is always a key.
fn takes_audit_index(field: &Field) -> bool {
    field.class == Class::KubernetesAudit && field.argument == ArgumentRule::Optional
}

fn takes_index_or_string(id: FieldId) -> bool {
    matches!(
        id,
        FieldId::ContainerMount
            | FieldId::ContainerMountSource
            | FieldId::ContainerMountDest
            | FieldId::ContainerMountMode
            | FieldId::ContainerMountRdwr
            | FieldId::ContainerMountPropagation
            | FieldId::ProcAenv
    )
}

fn with_pattern(id: FieldId, pattern: &str) -> Result<FieldRef, FieldError> {
    let error = || FieldError::ArgumentNotPattern(id.field().name.to_owned(), pattern.to_owned());
    let pattern = Pattern::new(pattern).ok_or_else(error)?;
    Ok(FieldRef {
        id,
        argument: Argument::Pattern(pattern),
    })
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the other fields accept any key"
)]
fn with_key(id: FieldId, key: &str) -> Result<FieldRef, FieldError> {
    match id {
        FieldId::EvtRawarg if parameter_type(key).is_none() => {
            Err(FieldError::UnknownParameter(key.to_owned()))
        }
        FieldId::EvtArg if key.is_empty() => Err(FieldError::ParameterNotNamed),
        FieldId::EvtTypeIs if EventKind::from_name(key).is_none() => {
            Err(FieldError::UnknownEvent(key.to_owned()))
        }
        FieldId::EvtAbspath if !matches!(key, "" | "src" | "dst") => {
            Err(FieldError::Unknown(format!("{}.{key}", id.field().name)))
        }
        _ => Ok(FieldRef {
            id,
            argument: Argument::Key(Text::from(key)),
        }),
    }
}

/// Parameters whose type varies by event. Falco uses the first match in its event table. Our table
/// is ordered differently, so Falco's choices are hard-coded here.
const AMBIGUOUS_TYPES: [(&str, ParameterType); 8] = [
    ("flags", ParameterType::Unsigned),
    ("gid", ParameterType::Account),
    ("id", ParameterType::Unsigned),
    ("key", ParameterType::Signed),
    ("size", ParameterType::Unsigned),
    ("source", ParameterType::Unsigned),
    ("type", ParameterType::Unsigned),
    ("uid", ParameterType::Account),
];

fn parameter_type(name: &str) -> Option<ParameterType> {
    if let Some((_, kind)) = AMBIGUOUS_TYPES
        .iter()
        .find(|(parameter, _)| *parameter == name)
    {
        return Some(*kind);
    }
    let parameters = EventKind::all().flat_map(|kind| kind.schema().parameters);
    parameters
        .into_iter()
        .find(|(parameter, _)| *parameter == name)
        .map(|(_, kind)| *kind)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn catalog_is_sorted_by_name() {
        assert!(FIELDS.windows(2).all(|pair| pair[0].name < pair[1].name));
    }

    #[test]
    fn names_with_arguments_round_trip() {
        for name in [
            "proc.name",
            "proc.aname[2]",
            "evt.arg.flags",
            "evt.arg[1]",
            "evt.rawarg.res",
            "proc.env[PATH]",
            "evt.abspath.src",
            "ka.req.pod.containers.image[0]",
            "ka.uri.param[command]",
            "jevt.value[/requestObject/spec]",
        ] {
            assert_eq!(FieldRef::parse(name).unwrap().to_string(), name);
        }
    }

    #[test]
    fn errors_explain_the_cause() {
        for (name, expected) in [
            ("proc.nam", "nonexistent field proc.nam"),
            ("proc.name[1]", "does not take an argument"),
            ("evt.arg", "must be expressed explicitly"),
            ("proc.aname[x]", "requires a number"),
            ("ka.req.service.ports[x]", "requires a number"),
            ("jevt.value", "requires an argument"),
            ("evt.rawarg.nothing", "unknown event argument nothing"),
            ("evt.type.is.nothing", "unknown event type nothing"),
            ("container.mount", "requires an argument"),
        ] {
            let error = FieldRef::parse(name).unwrap_err().to_string();
            assert!(error.contains(expected), "{name}: {error}");
        }
        assert_eq!(closest("proc.nmae"), Some("proc.name"));
        assert_eq!(closest(&"proc.name".repeat(1_000_000)), None);
    }

    #[test]
    fn matches_longest_field_prefix() {
        let prefix = |text| longest_prefix(text).map(|(field, length)| (field.to_string(), length));
        assert_eq!(prefix("proc.nameand"), Some(("proc.name".into(), 9)));
        assert_eq!(
            prefix("proc.aname[0]and"),
            Some(("proc.aname[0]".into(), 13))
        );
        assert_eq!(prefix("some.field"), None);
    }
}
