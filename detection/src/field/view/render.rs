//! Formats event parameters as Falco does: raw (`-2`), resolved (`ENOENT`), or both.

use std::borrow::Cow;
use std::fmt::Write as _;

use smallvec::SmallVec;

use super::super::Value;
use super::super::value::printable;
use super::errno;
use crate::event::flags::CHMOD_MODE;
use crate::event::{FlagTable, L4Protocol, Parameter, ParameterValue};

/// The special descriptor that refers to the current directory.
const AT_FDCWD: i64 = -100;

/// Formats all parameters as `name=raw(resolved)`.
pub(super) fn format_all(parameters: &[Parameter]) -> String {
    let mut text = String::new();
    for (index, parameter) in parameters.iter().enumerate() {
        if index > 0 {
            text.push(' ');
        }
        let raw = raw(&parameter.value);
        text.push_str(parameter.name);
        text.push('=');
        text.push_str(&raw);

        // Falco prints a resolved path even if it is the same as the raw path.
        let is_path = matches!(parameter.value, ParameterValue::Path { .. });
        if let Some(resolved) = resolved(&parameter.value)
            && !resolved.is_empty()
            && (resolved != raw || is_path)
        {
            text.push('(');
            text.push_str(&resolved);
            text.push(')');
        }
    }
    text
}

/// Returns the resolved form, falling back to the raw form.
fn text(value: &ParameterValue) -> Cow<'_, str> {
    resolved(value)
        .filter(|resolved| !resolved.is_empty())
        .unwrap_or_else(|| raw(value))
}

/// Returns the value used in comparisons and outputs: bytes for data buffers, and text otherwise.
pub(super) fn to_value(value: &ParameterValue) -> Value<'_> {
    if let ParameterValue::Bytes(bytes) = value {
        Value::Bytes(Cow::Borrowed(bytes))
    } else {
        Value::Text(text(value))
    }
}

/// Like [`to_value`], but formats common types into `scratch` to avoid allocating.
pub(super) fn to_value_in<'a>(value: &'a ParameterValue, scratch: &'a mut Scratch) -> Value<'a> {
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the other values are already text, or rare in conditions"
    )]
    let result = match value {
        ParameterValue::Flags(bits, table) => {
            scratch.write_names_or_number(*bits, iter_flag_names(*bits, table))
        }
        ParameterValue::Enum(number, table) => {
            scratch.write_names_or_number(*number, iter_enum_names(*number, table))
        }
        ParameterValue::Signed(number) => write!(scratch, "{number}"),
        ParameterValue::Errno(number) if *number >= 0 => write!(scratch, "{number}"),
        ParameterValue::Unsigned(number) => write!(scratch, "{number}"),
        ParameterValue::Hex(number) => write!(scratch, "{number:X}"),
        ParameterValue::Octal(number) => write!(scratch, "{}{number:o}", leading_zero(*number)),
        // As in Falco, a descriptor with a known type is formatted like `<f>/etc/passwd`.
        ParameterValue::Fd {
            number: 0..,
            kind: Some(kind),
            protocol,
            name,
        } => {
            write!(
                scratch,
                "<{}{}>{name}",
                kind.type_char(),
                protocol_char(*protocol)
            )
        }
        ParameterValue::Fd {
            number: number @ 0..,
            kind: None,
            ..
        } => write!(scratch, "{number}"),
        ParameterValue::Pid { id, name } if name.as_deref().is_none_or(str::is_empty) => {
            write!(scratch, "{id}")
        }
        // The guard ensures that there is at least one name, so the numeric fallback is never used.
        ParameterValue::Mode(mode) if mode & 0o7777 != 0 => {
            scratch.write_names_or_number(0, iter_mode_names((*mode).into()))
        }
        _ => return to_value(value),
    };

    result.expect("writing to a scratch buffer cannot fail");
    Value::text(scratch.as_str())
}

/// A stack buffer for formatting one value.
#[derive(Default)]
pub(super) struct Scratch(SmallVec<[u8; SCRATCH_BYTES]>);

/// Large enough for all of a syscall's flag names. Longer strings spill to the heap.
const SCRATCH_BYTES: usize = 256;

impl Scratch {
    /// Writes the names separated by `|`, or the number if there are none.
    fn write_names_or_number(
        &mut self,
        number: u64,
        names: impl Iterator<Item = &'static str>,
    ) -> std::fmt::Result {
        for name in names {
            if !self.0.is_empty() {
                self.write_char('|')?;
            }
            self.write_str(name)?;
        }
        if self.0.is_empty() {
            write!(self, "{number}")
        } else {
            Ok(())
        }
    }

    fn as_str(&self) -> &str {
        std::str::from_utf8(&self.0).expect("buffer contains only valid UTF-8")
    }
}

impl std::fmt::Write for Scratch {
    fn write_str(&mut self, text: &str) -> std::fmt::Result {
        self.0.extend_from_slice(text.as_bytes());
        Ok(())
    }
}

/// Returns the value in its native type, or `None` if that type can't be compared.
pub(super) fn native(value: &ParameterValue) -> Option<Value<'_>> {
    Some(match value {
        ParameterValue::Signed(number) | ParameterValue::Errno(number) => Value::Signed(*number),
        ParameterValue::Fd { number, .. } | ParameterValue::Pid { id: number, .. } => {
            Value::Signed(*number)
        }
        ParameterValue::Unsigned(number)
        | ParameterValue::Flags(number, _)
        | ParameterValue::Enum(number, _) => Value::Unsigned(*number),
        ParameterValue::Hex(number) | ParameterValue::Octal(number) => Value::Unsigned(*number),
        ParameterValue::Mode(mode) => Value::Unsigned((*mode).into()),
        ParameterValue::Uid { id, .. } | ParameterValue::Gid { id, .. } => {
            Value::Unsigned((*id).into())
        }
        ParameterValue::Path { given: text, .. } | ParameterValue::Text(text) => Value::text(text),
        ParameterValue::Bytes(bytes) => Value::Bytes(Cow::Borrowed(bytes)),
        ParameterValue::Preformatted { .. } | ParameterValue::Empty | ParameterValue::Missing => {
            return None;
        }
    })
}

/// Octal numbers have a leading zero, as in C.
fn leading_zero(number: u64) -> &'static str {
    if number == 0 { "" } else { "0" }
}

/// Formats a parameter's raw kernel value, such as an errno number.
fn raw(value: &ParameterValue) -> Cow<'_, str> {
    match value {
        ParameterValue::Empty | ParameterValue::Missing => Cow::Borrowed("<NA>"),
        ParameterValue::Signed(number) | ParameterValue::Errno(number) => number.to_string().into(),
        ParameterValue::Fd { number, .. } | ParameterValue::Pid { id: number, .. } => {
            number.to_string().into()
        }
        ParameterValue::Unsigned(number)
        | ParameterValue::Flags(number, _)
        | ParameterValue::Enum(number, _) => number.to_string().into(),
        ParameterValue::Uid { id: u32::MAX, .. } | ParameterValue::Gid { id: u32::MAX, .. } => {
            Cow::Borrowed("-1")
        }
        ParameterValue::Uid { id, .. } | ParameterValue::Gid { id, .. } => id.to_string().into(),
        ParameterValue::Hex(number) => format!("{number:X}").into(),
        ParameterValue::Octal(number) => format!("{}{number:o}", leading_zero(*number)).into(),
        ParameterValue::Mode(mode) => format!("{mode:o}").into(),
        ParameterValue::Path { given, .. } => Cow::Borrowed(given),
        ParameterValue::Preformatted { raw, .. } => Cow::Borrowed(raw),
        ParameterValue::Text(text) => Cow::Borrowed(text),
        ParameterValue::Bytes(bytes) => printable(bytes).into(),
    }
}

/// Formats a parameter's resolved form, such as an errno name, if it has one.
fn resolved(value: &ParameterValue) -> Option<Cow<'_, str>> {
    match value {
        ParameterValue::Empty
        | ParameterValue::Missing
        | ParameterValue::Signed(_)
        | ParameterValue::Unsigned(_) => None,
        ParameterValue::Hex(_) | ParameterValue::Octal(_) => None,
        ParameterValue::Text(_) | ParameterValue::Bytes(_) => None,
        ParameterValue::Preformatted { resolved, .. } => Some(Cow::Borrowed(resolved)),
        ParameterValue::Errno(number) => errno_name(*number),
        ParameterValue::Fd {
            number: AT_FDCWD, ..
        } => Some(Cow::Borrowed("AT_FDCWD")),
        ParameterValue::Fd { number, .. } if *number < 0 => errno_name(*number),
        // As in Falco, a descriptor is prefixed with its type code: `<f>/etc/passwd`.
        ParameterValue::Fd {
            kind,
            protocol,
            name,
            ..
        } => kind
            .map(|kind| format!("<{}{}>{name}", kind.type_char(), protocol_char(*protocol)).into()),
        ParameterValue::Pid { name, .. } => name.as_deref().map(Cow::Borrowed),
        // An ID of -1 means no user or group.
        ParameterValue::Uid { id: u32::MAX, .. } | ParameterValue::Gid { id: u32::MAX, .. } => {
            Some(Cow::Borrowed("<NONE>"))
        }
        ParameterValue::Uid { name, .. } | ParameterValue::Gid { name, .. } => {
            Some(Cow::Borrowed(name.as_deref().unwrap_or("<NA>")))
        }
        ParameterValue::Flags(value, table) => Some(flag_names(*value, table).into()),
        ParameterValue::Enum(value, table) => Some(enum_names(*value, table).into()),
        ParameterValue::Mode(mode) => Some(mode_names((*mode).into()).into()),
        ParameterValue::Path { resolved, .. } => resolved.as_deref().map(Cow::Borrowed),
    }
}

fn errno_name<'a>(number: i64) -> Option<Cow<'a, str>> {
    if number >= 0 {
        return None;
    }
    errno::name(number.saturating_neg()).map(Cow::Borrowed)
}

fn protocol_char(protocol: L4Protocol) -> &'static str {
    match protocol {
        L4Protocol::Tcp => "t",
        L4Protocol::Udp => "u",
        L4Protocol::Icmp => "i",
        L4Protocol::Raw => "r",
        L4Protocol::Unknown => "",
    }
}

/// Returns the names of the set flags in table order. Each match consumes its bits, so `O_RDWR`
/// suppresses `O_RDONLY`. A zero-valued flag only matches 0.
fn flag_names(value: u64, table: &FlagTable) -> String {
    iter_flag_names(value, table).collect::<Vec<_>>().join("|")
}

fn iter_flag_names(value: u64, table: &FlagTable) -> impl Iterator<Item = &'static str> {
    let mut remaining = value;
    table.rows.iter().filter_map(move |(bits, name)| {
        let is_set = if *bits == 0 {
            value == 0
        } else {
            remaining & bits == *bits
        };
        if is_set {
            remaining &= !bits;
        }
        is_set.then_some(*name)
    })
}

fn enum_names(value: u64, table: &FlagTable) -> String {
    iter_enum_names(value, table).collect::<Vec<_>>().join("|")
}

fn iter_enum_names(value: u64, table: &FlagTable) -> impl Iterator<Item = &'static str> {
    table
        .rows
        .iter()
        .filter(move |(row_value, _)| *row_value == value)
        .map(|(_, name)| *name)
}

/// Returns the names of the permission bits in table order.
fn mode_names(mode: u64) -> String {
    iter_mode_names(mode).collect::<Vec<_>>().join("|")
}

fn iter_mode_names(mode: u64) -> impl Iterator<Item = &'static str> {
    let mut remaining = mode & 0o7777;
    CHMOD_MODE.rows.iter().filter_map(move |(bit, name)| {
        let is_set = remaining & bit != 0;
        remaining &= !bit;
        is_set.then_some(*name)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event::FdKind;
    use crate::event::flags::{BPF_COMMANDS, FILE_FLAGS, SOCKET_FAMILIES};

    fn parameter(name: &'static str, value: ParameterValue) -> Parameter {
        Parameter { name, value }
    }

    #[test]
    fn lowest_return_value_has_no_errno_name() {
        assert_eq!(errno_name(i64::MIN), None);
    }

    #[test]
    fn socket_event_is_formatted_as_in_falco() {
        let fd = ParameterValue::Fd {
            number: 3,
            kind: Some(FdKind::Unknown),
            protocol: L4Protocol::Unknown,
            name: "".into(),
        };
        let parameters = [
            parameter("fd", fd),
            parameter("domain", ParameterValue::Enum(17, SOCKET_FAMILIES)),
            parameter("type", ParameterValue::Unsigned(3)),
            parameter("proto", ParameterValue::Unsigned(768)),
            parameter("flags", ParameterValue::Flags(0, FILE_FLAGS)),
        ];
        assert_eq!(
            format_all(&parameters),
            "fd=3(<o>) domain=17(AF_PACKET) type=3 proto=768 flags=0(O_NONE)"
        );
    }

    #[test]
    fn prints_flags_in_table_order_without_overlap() {
        assert_eq!(
            flag_names(0x4106, FILE_FLAGS),
            "O_TRUNC|O_CREAT|O_WRONLY|O_F_CREATED"
        );
        assert_eq!(flag_names(0x1003, FILE_FLAGS), "O_RDWR|O_CLOEXEC");
        assert_eq!(
            enum_names(10, BPF_COMMANDS),
            "BPF_PROG_TEST_RUN|BPF_PROG_RUN"
        );
        assert_eq!(mode_names(0o711), "S_IXOTH|S_IXGRP|S_IXUSR|S_IWUSR|S_IRUSR");
    }

    #[test]
    fn ids_and_results_resolve_to_names() {
        let uid = |id, name: Option<&str>| {
            format_all(&[parameter(
                "uid",
                ParameterValue::Uid {
                    id,
                    name: name.map(Into::into),
                },
            )])
        };
        assert_eq!(uid(5, None), "uid=5(<NA>)");
        assert_eq!(uid(5, Some("test")), "uid=5(test)");
        assert_eq!(uid(u32::MAX, None), "uid=-1(<NONE>)");
        assert_eq!(
            format_all(&[parameter("res", ParameterValue::Errno(-2))]),
            "res=-2(ENOENT)"
        );
        let cwd = ParameterValue::Fd {
            number: -100,
            kind: None,
            protocol: L4Protocol::Unknown,
            name: "".into(),
        };
        assert_eq!(
            format_all(&[parameter("dirfd", cwd)]),
            "dirfd=-100(AT_FDCWD)"
        );
    }
}
