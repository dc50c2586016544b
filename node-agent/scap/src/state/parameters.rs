//! Decodes event parameters.

use tiercel_alert::Text;
use tiercel_detection::event::flags::SIGNALS;
use tiercel_detection::event::{L4Protocol, Parameter, ParameterValue, Parameters};

use super::call::{self, Call, signed};
use super::descriptor::Descriptor;
use super::state_update::absolute_path;
use super::{CaptureState, address};
use crate::file::tables::{self, Format, ParameterKind, ParameterRow};

/// Falco's placeholder for a missing buffer or tuple.
const NULL: &str = "NULL";

/// File descriptor number for the current directory.
const AT_FDCWD: i64 = -100;

/// Returns all parameters in order.
pub(super) fn parameters(state: &CaptureState, call: Call<'_>) -> Parameters {
    let encoded = call.row.parameters.iter().zip(call.event.values.iter());
    encoded
        .map(|(row, bytes)| Parameter {
            name: row.name,
            value: value(state, call, row, bytes),
        })
        .collect()
}

/// Decodes one parameter, using `state` to resolve IDs and file descriptors to names.
fn value(state: &CaptureState, call: Call<'_>, row: &ParameterRow, bytes: &[u8]) -> ParameterValue {
    use ParameterKind::*;
    let number = call::unsigned(bytes);
    let number_u32 = || number.and_then(|number| u32::try_from(number).ok());
    let converted = match row.kind {
        Bytes if bytes.is_empty() => Some(text(NULL)),
        Tuple => Some(text(&tuple_text(bytes))),
        _ if bytes.is_empty() => None,
        Bytes => Some(ParameterValue::Bytes(bytes.into())),
        Text => Some(text(&call::text(bytes))),
        Path => Some(path(state, call, &call::text(bytes), None)),
        RelativePath => {
            let base = row.dirfd_index.and_then(|base| call.number_at(base));
            Some(path(state, call, &call::text(bytes), base))
        }
        TextList => Some(text(&call::split_nul_terminated(bytes).join(" "))),
        Address => address::address(bytes).map(|address| text(&address.to_string())),
        FdList => Some(text(&format_fd_list(state, call, bytes))),
        Dynamic => dynamic(state, call, row, bytes),
        Empty => None,
        Errno => signed(row.kind, bytes).map(ParameterValue::Errno),
        Fd | Fd32 => signed(row.kind, bytes).map(|fd| descriptor(state, call, fd)),
        Pid | Pid32 => signed(row.kind, bytes).map(|pid| process(state, pid)),
        Uid => number_u32().map(|id| ParameterValue::Uid {
            id,
            name: user_name(state, call, id),
        }),
        Gid => number_u32().map(|id| ParameterValue::Gid {
            id,
            name: group_name(state, call, id),
        }),
        Signal => number.map(|number| ParameterValue::Enum(number, SIGNALS)),
        SyscallId => number.map(syscall_id),
        Duration => number.map(duration),
        Bool => number.map(|number| text(if number == 0 { "false" } else { "true" })),
        Flags8 | Flags16 | Flags32 => number.map(|number| match row.value_names {
            Some(names) => ParameterValue::Flags(number, names),
            None => ParameterValue::Unsigned(number),
        }),
        Enum8 | Enum16 | Enum32 => number.map(|number| match row.value_names {
            Some(names) => ParameterValue::Enum(number, names),
            None => ParameterValue::Unsigned(number),
        }),
        Mode => number_u32().map(ParameterValue::Mode),
        I8 | I16 | I32 | I64 | U8 | U16 | U32 | U64 | Time | Port => integer(row, bytes),
        Ipv4 | Ipv6 => ip_address(bytes),
    };
    converted.unwrap_or(ParameterValue::Empty)
}

/// Formats a connection's endpoints. Returns [`NULL`] if they can't be decoded.
pub(super) fn tuple_text(bytes: &[u8]) -> String {
    address::tuple(bytes).map_or_else(|| NULL.to_owned(), |tuple| tuple.to_string())
}

fn text(text: &str) -> ParameterValue {
    ParameterValue::Text(text.into())
}

fn integer(row: &ParameterRow, bytes: &[u8]) -> Option<ParameterValue> {
    let number = call::unsigned(bytes)?;
    Some(match row.format {
        Format::Hex => ParameterValue::Hex(number),
        Format::Octal => ParameterValue::Octal(number),
        // Falco prints 64-bit numbers as signed regardless of their type.
        Format::Decimal => match i64::try_from(number) {
            Ok(_) if signed(row.kind, bytes)? >= 0 => ParameterValue::Unsigned(number),
            _ => ParameterValue::Signed(signed(row.kind, bytes)?),
        },
    })
}

fn ip_address(bytes: &[u8]) -> Option<ParameterValue> {
    let address: std::net::IpAddr = match bytes.len() {
        4 => (*bytes.first_chunk::<4>()?).into(),
        16 => (*bytes.first_chunk::<16>()?).into(),
        _ => return None,
    };
    Some(text(&address.to_string()))
}

/// Creates a path parameter, including the resolved form if the path is relative.
fn path(state: &CaptureState, call: Call<'_>, given: &str, dirfd: Option<i64>) -> ParameterValue {
    let resolved = (!given.is_empty() && !given.starts_with('/'))
        .then(|| absolute_path(state, call, given, dirfd));
    ParameterValue::Path {
        given: given.into(),
        resolved: resolved.map(Text::from),
    }
}

fn find_descriptor<'a>(state: &'a CaptureState, call: Call<'_>, fd: i64) -> Option<&'a Descriptor> {
    state.threads.descriptors(call.event.tid)?.get(fd)
}

fn descriptor(state: &CaptureState, call: Call<'_>, number: i64) -> ParameterValue {
    let found = (number != AT_FDCWD)
        .then(|| find_descriptor(state, call, number))
        .flatten();
    ParameterValue::Fd {
        number,
        kind: found.map(|found| found.kind),
        protocol: found.map_or(L4Protocol::Unknown, Descriptor::reported_l4),
        name: found.map_or_else(Text::default, |found| found.name.clone()),
    }
}

/// Creates a PID parameter, including the process name. PID 0 has no name.
fn process(state: &CaptureState, id: i64) -> ParameterValue {
    let thread = state.threads.get(id).filter(|_| id != 0);
    ParameterValue::Pid {
        id,
        name: thread.map(|thread| thread.name().clone()),
    }
}

fn container_id<'a>(state: &'a CaptureState, call: Call<'_>) -> &'a str {
    let thread = state.threads.get(call.event.tid);
    let container = thread.and_then(|thread| state.containers.for_cgroups(&thread.cgroups));
    container.map_or("", |container| &container.id)
}

fn user_name(state: &CaptureState, call: Call<'_>, id: u32) -> Option<Text> {
    state.accounts.user_name(container_id(state, call), id)
}

fn group_name(state: &CaptureState, call: Call<'_>, id: u32) -> Option<Text> {
    state.accounts.group_name(container_id(state, call), id)
}

/// Creates a syscall ID parameter, used for syscalls that don't have their own event type.
fn syscall_id(code: u64) -> ParameterValue {
    let name = u16::try_from(code)
        .ok()
        .and_then(tables::syscall_name)
        .unwrap_or("unknown");
    ParameterValue::Preformatted {
        raw: code.to_string().into(),
        resolved: name.into(),
    }
}

/// Creates a parameter for a duration in nanoseconds, which is also printed in seconds.
fn duration(ns: u64) -> ParameterValue {
    #[expect(clippy::cast_precision_loss, reason = "only six digits are printed")]
    let seconds = ns as f64 / 1e9;
    ParameterValue::Preformatted {
        raw: ns.to_string().into(),
        resolved: format!("{}s", format_g(seconds)).into(),
    }
}

/// Formats a non-negative number with up to six significant digits, like `%g` in C.
fn format_g(number: f64) -> String {
    let rounded = format!("{number:.5e}");
    let (mantissa, exponent) = rounded
        .split_once('e')
        .expect("scientific notation has an exponent");
    let exponent: i32 = exponent.parse().expect("exponent is an integer");
    match usize::try_from(5 - exponent) {
        Ok(decimals) if exponent >= -4 => {
            trim_trailing_zeros(&format!("{number:.decimals$}")).to_owned()
        }
        _ => format!(
            "{}e{}{:02}",
            trim_trailing_zeros(mantissa),
            if exponent < 0 { '-' } else { '+' },
            exponent.abs()
        ),
    }
}

fn trim_trailing_zeros(text: &str) -> &str {
    if text.contains('.') {
        text.trim_end_matches('0').trim_end_matches('.')
    } else {
        text
    }
}

/// Decodes a value whose first byte selects its type.
fn dynamic(
    state: &CaptureState,
    call: Call<'_>,
    row: &ParameterRow,
    bytes: &[u8],
) -> Option<ParameterValue> {
    let (choice, bytes) = bytes.split_first()?;
    row.dynamic_types
        .get(usize::from(*choice))
        .map(|variant| value(state, call, variant, bytes))
}

/// Returns the file descriptors that the event polls, with their flags.
pub(super) fn polled_descriptors(call: Call<'_>) -> Vec<(i64, u16)> {
    let list_index = call
        .row
        .parameters
        .iter()
        .position(|row| row.kind == ParameterKind::FdList);
    let bytes = list_index.and_then(|index| call.event.values.get(index));
    bytes.map(decode_fd_list).unwrap_or_default()
}

/// Decodes a 16-bit count followed by that many pairs of file descriptor and flags.
fn decode_fd_list(bytes: &[u8]) -> Vec<(i64, u16)> {
    let Some((count, rest)) = bytes.split_first_chunk() else {
        return Vec::new();
    };
    let (entries, _) = rest.as_chunks::<{ size_of::<i64>() + size_of::<u16>() }>();
    entries
        .iter()
        .take(usize::from(u16::from_le_bytes(*count)))
        .filter_map(|entry| decode_fd_entry(entry))
        .collect()
}

fn decode_fd_entry(entry: &[u8]) -> Option<(i64, u16)> {
    let (fd, flags) = entry.split_first_chunk()?;
    Some((
        i64::from_le_bytes(*fd),
        u16::from_le_bytes(*flags.first_chunk()?),
    ))
}

/// Formats a file descriptor list as space-separated `<fd>:<type><flags>` items.
fn format_fd_list(state: &CaptureState, call: Call<'_>, bytes: &[u8]) -> String {
    let format_entry = |(fd, flags): (i64, u16)| {
        let kind = find_descriptor(state, call, fd).map_or("", |found| found.kind.type_char());
        format!("{fd}:{kind}{flags:x}")
    };
    decode_fd_list(bytes)
        .into_iter()
        .map(format_entry)
        .collect::<Vec<_>>()
        .join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// C's `%g` prints six significant digits without trailing zeros, and switches to scientific
    /// notation if the rounded value is below 0.0001 or at least a million.
    #[test]
    fn seconds_format_matches_printf() {
        let printed = [
            0.0,
            1.0,
            0.1,
            0.000_25,
            0.000_012_5,
            123_456.7,
            12_345_678.0,
            999_999.95,
        ]
        .map(format_g);
        assert_eq!(
            printed,
            [
                "0",
                "1",
                "0.1",
                "0.00025",
                "1.25e-05",
                "123457",
                "1.23457e+07",
                "1e+06"
            ]
        );
    }

    #[test]
    fn decodes_truncated_fd_list() {
        let mut bytes = 3_u16.to_le_bytes().to_vec();
        bytes.extend(5_i64.to_le_bytes());
        bytes.extend(1_u16.to_le_bytes());
        bytes.extend([7; 4]);
        assert_eq!(decode_fd_list(&bytes), [(5, 1)]);
        assert_eq!(decode_fd_list(&[1]), []);
    }
}
