//! DNS message parsing (RFC 1035) for the `dns.*` fields.
//!
//! An attacker controls both ends of a DNS tunnel and could evade a strict parser with malformed
//! messages. To prevent this, each message is stripped down to the parts that rules use before it
//! is parsed.

use std::fmt::Write as _;
use std::net::IpAddr;

use simple_dns::{Name, Packet, TYPE};
use tiercel_alert::Text;

const HEADER_BYTES: usize = 12;

/// Over TCP, each message has a length prefix.
const TCP_PREFIX_BYTES: usize = 2;

/// Answer records beyond this limit are ignored.
const RECORDS_MAX: u16 = 64;

/// Response code names, indexed by number (IANA, "DNS RCODEs").
#[rustfmt::skip]
const RCODES: [&str; 16] = [
    "NOERROR", "FORMERR", "SERVFAIL", "NXDOMAIN", "NOTIMP", "REFUSED", "YXDOMAIN", "YXRRSET",
    "NXRRSET", "NOTAUTH", "NOTZONE", "DSOTYPENI", "RCODE12", "RCODE13", "RCODE14", "RCODE15",
];

/// Second-level labels under which many country code TLDs register domains, such as the `co` in
/// `example.co.uk`.
const SECOND_LEVEL_LABELS: [&str; 8] = ["ac", "co", "com", "edu", "gov", "ne", "net", "org"];

/// The payload of a packet sent to or received from port 53.
#[derive(Debug, Clone, Copy)]
pub struct DnsPacket<'a> {
    pub data: &'a [u8],
    pub server: IpAddr,
    /// Whether the packet is expected to be an answer, because the process received it rather than
    /// sent it.
    pub is_answer: bool,
    pub is_over_tcp: bool,
}

/// A query sent or an answer received by a process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DnsMessage {
    /// The queried name, in lowercase and without the trailing dot. Dots within labels, backslashes
    /// and unprintable bytes are escaped as `\DDD` (decimal).
    pub name: Text,
    /// The query type, such as `AAAA`.
    pub record_type: Text,
    /// The response code, such as `NXDOMAIN`; `None` for a query.
    pub rcode: Option<&'static str>,
    /// The addresses in the answer.
    pub addresses: Vec<IpAddr>,
    pub server: IpAddr,
    /// Whether the server is a configured resolver. Not set by the parser.
    pub is_server_configured: bool,
    /// Whether another process recently queried the same name. Not set by the parser.
    pub is_repeated: bool,
}

impl DnsPacket<'_> {
    /// Parses a standard single-question query or its answer, and returns `None` for anything else.
    /// A truncated answer yields the addresses from its complete records.
    pub fn parse(&self) -> Option<DnsMessage> {
        tiercel_panic::contain("DNS packet", || self.parse_framed()).ok()?
    }

    fn parse_framed(&self) -> Option<DnsMessage> {
        if self.is_over_tcp
            && let Some(message) = self.parse_message(self.data.get(TCP_PREFIX_BYTES..)?)
        {
            return Some(message);
        }
        // Some programs send the length prefix in a separate TCP segment.
        self.parse_message(self.data)
    }

    fn parse_message(&self, message: &[u8]) -> Option<DnsMessage> {
        let header: &[u8; HEADER_BYTES] = message.first_chunk()?;
        let is_answer = header[2] & 0x80 != 0;
        let opcode = header[2] >> 3 & 0xf;
        let question_count = u16::from_be_bytes([header[4], header[5]]);
        if is_answer != self.is_answer || opcode != 0 || question_count != 1 {
            return None;
        }

        let type_offset = end_of_name(message, HEADER_BYTES)?;
        let record_type = read_u16(message, type_offset)?;
        let question_end = type_offset + 4;

        // `Packet::parse` rejects reserved flags and unknown query types or classes, so give it a
        // copy rewritten as an `A` query with no flags or records.
        let mut sanitized = message.get(..question_end)?.to_vec();
        sanitized[2..4].fill(0);
        sanitized[6..HEADER_BYTES].fill(0);
        sanitized[type_offset..].copy_from_slice(&[0, 1, 0, 1]);
        let packet = Packet::parse(&sanitized).ok()?;

        let answer_count = if is_answer { read_u16(header, 6)? } else { 0 };
        Some(DnsMessage {
            name: format_name(&packet.questions.first()?.qname).into(),
            record_type: type_name(record_type).into(),
            rcode: is_answer.then(|| RCODES[usize::from(header[3] & 0xf)]),
            addresses: parse_addresses(&message[question_end..], answer_count),
            server: self.server,
            is_server_configured: false,
            is_repeated: false,
        })
    }
}

impl DnsMessage {
    /// Returns the registered domain. This is a heuristic; an exact result would require the Public
    /// Suffix List.
    pub fn domain(&self) -> &str {
        let mut labels = self.name.rsplit('.');
        let is_country = labels.next().is_some_and(|tld| tld.len() == 2);
        let has_two_label_suffix = labels
            .next()
            .is_some_and(|second| is_country && SECOND_LEVEL_LABELS.contains(&second));

        let kept_dots = if has_two_label_suffix { 2 } else { 1 };
        let dot = self.name.rmatch_indices('.').nth(kept_dots);
        dot.and_then(|(dot, _)| self.name.get(dot + 1..))
            .unwrap_or(&self.name)
    }
}

fn read_u16(data: &[u8], position: usize) -> Option<u16> {
    Some(u16::from_be_bytes(*data.get(position..)?.first_chunk()?))
}

/// Returns the offset just past the name at `position`. A name is a sequence of length-prefixed
/// labels, terminated by an empty label or a two-byte compression pointer.
fn end_of_name(message: &[u8], mut position: usize) -> Option<usize> {
    loop {
        match *message.get(position)? {
            0 => return Some(position + 1),
            0xc0.. => return Some(position + 2),
            length => position += 1 + usize::from(length),
        }
    }
}

fn format_name(name: &Name<'_>) -> String {
    let mut text = String::new();
    for label in name.as_bytes() {
        if !text.is_empty() {
            text.push('.');
        }
        for byte in label {
            if byte.is_ascii_graphic() && !matches!(byte, b'.' | b'\\') {
                text.push(byte.to_ascii_lowercase().into());
            } else {
                write!(text, "\\{byte:03}").expect("writing to a String cannot fail");
            }
        }
    }
    text
}

/// Returns the record type name as `dig` prints it.
fn type_name(number: u16) -> String {
    match (number, TYPE::from(number)) {
        (251, _) => "IXFR".to_owned(),
        (252, _) => "AXFR".to_owned(),
        (255, _) => "ANY".to_owned(),
        (_, TYPE::Unknown(_)) => format!("TYPE{number}"),
        (_, known) => format!("{known:?}"),
    }
}

/// Collects addresses from the answer records, stopping at the first truncated record.
///
/// Records are parsed by hand because `Packet::parse` follows compression pointers in their names.
/// With a long pointer chain, parsing a single message would take a millisecond.
fn parse_addresses(mut records: &[u8], count: u16) -> Vec<IpAddr> {
    let mut addresses = Vec::new();
    for _ in 0..count.min(RECORDS_MAX) {
        let Some((record_type, data, rest)) = split_record(records) else {
            break;
        };
        records = rest;

        if let (TYPE::A, Ok(ipv4)) = (record_type, <[u8; 4]>::try_from(data)) {
            addresses.push(ipv4.into());
        } else if let (TYPE::AAAA, Ok(ipv6)) = (record_type, <[u8; 16]>::try_from(data)) {
            addresses.push(IpAddr::from(ipv6).to_canonical());
        }
    }
    addresses
}

/// Returns the first record's type and data, and the remaining bytes. A record's name is followed
/// by its type (2 bytes), class (2), TTL (4) and data length (2).
fn split_record(records: &[u8]) -> Option<(TYPE, &[u8], &[u8])> {
    let fields = records.get(end_of_name(records, 0)?..)?;
    let length = usize::from(read_u16(fields, 8)?);
    let (data, rest) = fields.get(10..)?.split_at_checked(length)?;
    Some((TYPE::from(read_u16(fields, 0)?), data, rest))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// An answer for `WWW.Example.test`: a CNAME to `cdn.example.test`, which resolves to 192.0.2.7
    /// and 192.0.2.8.
    const ANSWER: &[u8] = b"\x12\x34\x81\x80\0\x01\0\x03\0\0\0\0\
        \x03WWW\x07Example\x04test\0\0\x01\0\x01\
        \xc0\x0c\0\x05\0\x01\0\0\0\x3c\0\x06\x03cdn\xc0\x10\
        \xc0\x2e\0\x01\0\x01\0\0\0\x3c\0\x04\xc0\0\x02\x07\
        \xc0\x2e\0\x01\0\x01\0\0\0\x3c\0\x04\xc0\0\x02\x08";

    const QUERY_HEADER: &[u8] = b"\x12\x34\x01\0\0\x01\0\0\0\0\0\0";

    fn parse(data: &[u8], is_answer: bool, is_over_tcp: bool) -> Option<DnsMessage> {
        let packet = DnsPacket {
            data,
            server: [127, 0, 0, 53].into(),
            is_answer,
            is_over_tcp,
        };
        packet.parse()
    }

    fn query(question: &[u8]) -> DnsMessage {
        parse(&[QUERY_HEADER, question].concat(), false, false).unwrap()
    }

    #[test]
    fn cname_answer_keeps_queried_name() {
        let answer = parse(ANSWER, true, false).unwrap();
        assert_eq!(&*answer.name, "www.example.test");
        assert_eq!(&*answer.record_type, "A");
        assert_eq!(answer.rcode, Some("NOERROR"));
        assert_eq!(
            answer.addresses,
            [IpAddr::from([192, 0, 2, 7]), IpAddr::from([192, 0, 2, 8])]
        );
    }

    #[test]
    fn tcp_length_prefix_is_optional() {
        let expected = parse(ANSWER, true, false);
        assert_eq!(parse(&[b"\0\x54", ANSWER].concat(), true, true), expected);
        assert_eq!(parse(ANSWER, true, true), expected);
    }

    #[test]
    fn parses_truncated_answer() {
        let answer = parse(&ANSWER[..40], true, false).unwrap();
        assert_eq!(&*answer.name, "www.example.test");
        assert!(answer.addresses.is_empty());

        let without_last_byte = parse(&ANSWER[..ANSWER.len() - 1], true, false).unwrap();
        assert_eq!(without_last_byte.addresses, [IpAddr::from([192, 0, 2, 7])]);
    }

    #[test]
    fn answer_with_too_many_records_keeps_its_name() {
        let last_record = &ANSWER[ANSWER.len() - 16..];
        let mut data = ANSWER.to_vec();
        data.extend(last_record.repeat(62));
        data[7] = 65;

        let answer = parse(&data, true, false).unwrap();
        assert_eq!(&*answer.name, "www.example.test");
        assert_eq!(answer.addresses.len(), 63, "the first record is a CNAME");
    }

    #[test]
    fn ignores_outgoing_answer() {
        assert_eq!(parse(ANSWER, false, false), None);
    }

    #[test]
    fn parses_malformed_query() {
        // Sets the reserved flag and has an unknown type, an unknown class and bogus record counts.
        let malformed =
            b"\x12\x34\x01\x40\0\x01\0\x09\0\x09\0\x09\x04evil\x04test\0\xfe\x01\x12\x34";
        let query = parse(malformed, false, false).unwrap();
        assert_eq!(&*query.name, "evil.test");
        assert_eq!(&*query.record_type, "TYPE65025");
        assert_eq!(query.rcode, None);
    }

    #[test]
    fn escapes_dots_and_unprintable_bytes_in_labels() {
        let query = query(b"\x0ba.good.test\x02\n\xff\0\0\x10\0\x01");
        assert_eq!(&*query.name, r"a\046good\046test.\010\255");
        assert_eq!(&*query.record_type, "TXT");
    }

    #[test]
    fn extracts_registered_domain() {
        for (name, domain) in [
            ("a.b.example.org", "example.org"),
            ("www.example.co.uk", "example.co.uk"),
            ("www.co.test", "co.test"),
            ("co.uk", "co.uk"),
            ("localhost", "localhost"),
            ("", ""),
        ] {
            let message = DnsMessage {
                name: name.into(),
                ..query(b"\0\0\x01\0\x01")
            };
            assert_eq!(message.domain(), domain);
        }
    }

    proptest! {
        #[test]
        fn corrupt_answer_has_printable_name(
            changes in prop::collection::vec((0..ANSWER.len(), any::<u8>()), 1..6),
        ) {
            let mut corrupt = ANSWER.to_vec();
            for (position, byte) in changes {
                corrupt[position] = byte;
            }
            if let Some(answer) = parse(&corrupt, true, false) {
                prop_assert!(answer.name.bytes().all(|byte| byte.is_ascii_graphic()));
            }
        }
    }
}
