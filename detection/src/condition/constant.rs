//! Parses a condition's constants according to the field type.

use std::net::IpAddr;

use aho_corasick::AhoCorasick;
use ipnet::IpNet;

use super::compare::{Comparison, Relation, TextTest};
use super::patterns::glob::Glob;
use super::patterns::path_prefix::PrefixSet;
use super::patterns::posix;
use super::syntax::ast::{Literal, Operator};
use super::transform::Source;
use super::{CompileError, label};
use crate::event::path;
use crate::field::{FieldId, FieldType, port_names};

/// Maximum compiled regex size, so that a rule file can't exhaust memory.
const REGEX_BYTES_MAX: usize = 1 << 20;

/// Parses `literals` and builds a comparison between `source` and the parsed constants.
pub(crate) fn parse_constants(
    source: &Source,
    field_type: FieldType,
    operator: Operator,
    literals: &[Literal],
) -> Result<Comparison, CompileError> {
    // Label comparisons, as used in route and silence matchers, follow Alertmanager's semantics
    // instead of Falco's.
    if let Source::Field(field) = source
        && matches!(field.id, FieldId::AlertLabel | FieldId::AlertLabelNumber)
        && let Some(literal) = literals.first()
    {
        return label::comparison(operator, literal);
    }

    // Both are `None` for list operators such as `in`, whose constants become a set.
    let single = literals.first().filter(|_| !operator.takes_list());
    let single_with_relation = single.zip(Relation::from_operator(operator));

    // Addresses and networks always become a list. With `!=`, the value must not be in it.
    let should_contain = operator != Operator::NotEqual;

    Ok(match field_type {
        FieldType::Text | FieldType::Dynamic | FieldType::Bytes => {
            let is_text = !matches!(field_type, FieldType::Bytes);
            Comparison::Text(text_test(operator, literals, is_text)?)
        }
        FieldType::Signed => match single_with_relation {
            Some((literal, relation)) => Comparison::Signed(relation, parse_signed(literal)?),
            None => Comparison::SignedIn(parse_each(literals, parse_signed)?),
        },
        FieldType::Unsigned | FieldType::AbsoluteTime | FieldType::RelativeTime => {
            let parse = |literal: &Literal| parse_unsigned(literal, bit_width(source));
            match single_with_relation {
                Some((literal, relation)) => Comparison::Unsigned(relation, parse(literal)?),
                None => Comparison::UnsignedIn(parse_each(literals, parse)?),
            }
        }
        FieldType::Port => match single_with_relation {
            Some((literal, relation)) => Comparison::Unsigned(relation, parse_port(literal)?),
            None => Comparison::UnsignedIn(parse_each(literals, parse_port)?),
        },
        FieldType::Double => match single_with_relation {
            Some((literal, relation)) => Comparison::Float(relation, parse_float(literal)?),
            None => Comparison::FloatIn(parse_each(literals, parse_float)?),
        },
        FieldType::Bool => match single {
            Some(literal) if operator == Operator::Equal => Comparison::Bool(parse_bool(literal)?),
            // The operator is `!=`.
            Some(literal) => Comparison::Bool(!parse_bool(literal)?),
            None => Comparison::BoolIn(parse_each(literals, parse_bool)?),
        },
        FieldType::Address => {
            let mut addresses: Vec<IpAddr> = parse_each(literals, parse_address)?;
            addresses.sort_unstable();
            Comparison::Address(addresses, should_contain)
        }
        FieldType::Network => {
            Comparison::Network(disjoint_networks(source, literals)?, should_contain)
        }
    })
}

fn parse_each<T, C: FromIterator<T>>(
    literals: &[Literal],
    parse: impl Fn(&Literal) -> Result<T, CompileError>,
) -> Result<C, CompileError> {
    literals.iter().map(parse).collect()
}

/// Parses and sorts networks, dropping any that are contained in another.
fn disjoint_networks(source: &Source, literals: &[Literal]) -> Result<Vec<IpNet>, CompileError> {
    let mut networks: Vec<IpNet> = parse_each(literals, parse_network)?;
    // As in Falco, `fd.net` only uses the first network in a list.
    if matches!(source, Source::Field(field) if field.id == FieldId::FdNet) {
        networks.truncate(1);
    }

    for network in &mut networks {
        *network = network.trunc();
    }
    networks.sort_unstable();
    networks.dedup_by(|later, earlier| earlier.contains(&*later));
    Ok(networks)
}

/// Builds a string test, or a byte test if `is_text` is false.
fn text_test(
    operator: Operator,
    literals: &[Literal],
    is_text: bool,
) -> Result<TextTest, CompileError> {
    if is_text && let Some(literal) = literals.iter().find(|literal| literal.bytes.contains(&0)) {
        return Err(CompileError::new(
            literal.offset,
            "filter error: a string value cannot contain a NUL byte",
        ));
    }

    if operator == Operator::PathMatch {
        // Matching recurses once per component.
        let is_too_long = |literal: &&Literal| literal.bytes.len() > path::BYTES_MAX;
        if let Some(literal) = literals.iter().find(is_too_long) {
            let message = format!("path is longer than {} bytes", path::BYTES_MAX);
            return Err(CompileError::new(literal.offset, message));
        }

        let paths = literals.iter().map(Literal::text);
        return Ok(TextTest::PathMatch(PrefixSet::new(paths)));
    }
    if operator.takes_list() {
        let strings = literals.iter().map(|literal| literal.bytes[..].into());
        return Ok(TextTest::In(strings.collect()));
    }

    let Some(literal) = literals.first() else {
        return Err(CompileError::new(0, "filter error: missing value"));
    };
    let bytes = || literal.bytes.clone().into_boxed_slice();
    let finder = |bytes: &[u8]| Box::new(memchr::memmem::Finder::new(bytes).into_owned());
    if let Some(relation) = Relation::from_operator(operator) {
        return Ok(TextTest::Order(relation, bytes()));
    }

    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the other operators are handled above"
    )]
    Ok(match operator {
        Operator::Contains => TextTest::Contains(finder(&literal.bytes)),
        Operator::IgnoreCaseContains => {
            TextTest::IgnoreCaseContains(Box::new(case_insensitive_finder(literal)?))
        }
        Operator::BytesContain => TextTest::Contains(finder(&decode_hex(literal)?)),
        Operator::BytesStartWith => TextTest::StartsWith(decode_hex(literal)?.into()),
        Operator::StartsWith => TextTest::StartsWith(bytes()),
        Operator::EndsWith => TextTest::EndsWith(bytes()),
        Operator::Glob | Operator::IgnoreCaseGlob => {
            let fold_case = operator == Operator::IgnoreCaseGlob;
            TextTest::Glob(Glob::new(&literal.bytes, fold_case))
        }
        Operator::RegexContains => TextTest::Regex(perl_regex(literal)?),
        // Only `Regex` and `RegexDotAll` remain.
        _ => TextTest::Regex(posix_regex(literal, operator == Operator::RegexDotAll)?),
    })
}

fn case_insensitive_finder(literal: &Literal) -> Result<AhoCorasick, CompileError> {
    let result = AhoCorasick::builder()
        .ascii_case_insensitive(true)
        .build([&literal.bytes]);
    result.map_err(|error| CompileError::new(literal.offset, format!("filter error: {error}")))
}

/// Compiles an `rcontains` pattern, which uses Perl syntax and is unanchored.
fn perl_regex(literal: &Literal) -> Result<regex::bytes::Regex, CompileError> {
    let mut builder = regex::bytes::RegexBuilder::new(&literal.text());
    builder.size_limit(REGEX_BYTES_MAX);

    // In Unicode mode, a pattern such as `\w{30}` exceeds the size limit. Fall back to ASCII mode.
    let result = builder
        .build()
        .or_else(|error| builder.unicode(false).build().map_err(|_| error));
    result.map_err(|error| {
        CompileError::new(
            literal.offset,
            format!("filter error: invalid regex: {error}"),
        )
    })
}

/// Compiles a `regex` pattern, which uses POSIX syntax. As in Falco, the entire string must match,
/// and `^` and `$` also match at line breaks.
fn posix_regex(
    literal: &Literal,
    dot_matches_newline: bool,
) -> Result<regex::bytes::Regex, CompileError> {
    let invalid = |message: &str| {
        CompileError::new(
            literal.offset,
            format!("filter error: invalid regex: {message}"),
        )
    };
    let pattern = posix::translate(&literal.text()).map_err(|error| CompileError {
        hint: error.hint.map(str::to_owned),
        ..invalid(&error.message)
    })?;

    let anchored = format!("\\A(?:{pattern})\\z");
    let mut builder = regex::bytes::RegexBuilder::new(&anchored);
    builder
        .multi_line(true)
        .dot_matches_new_line(dot_matches_newline);
    builder
        .size_limit(REGEX_BYTES_MAX)
        .build()
        .map_err(|error| invalid(&error.to_string()))
}

fn decode_hex(literal: &Literal) -> Result<Vec<u8>, CompileError> {
    let digit = |byte: u8| {
        char::from(byte)
            .to_digit(16)
            .and_then(|digit| u8::try_from(digit).ok())
    };
    let pairs = literal.bytes.chunks(2).map(|pair| match pair {
        [high, low] => Some(digit(*high)? << 4 | digit(*low)?),
        _ => None,
    });
    let bytes: Option<Vec<u8>> = pairs.collect();
    let message = "filter error: bcontains and bstartswith operator support hex strings only";
    bytes
        .filter(|bytes| !bytes.is_empty())
        .ok_or_else(|| CompileError::new(literal.offset, message))
}

fn invalid(literal: &Literal, expected: &str) -> CompileError {
    CompileError::new(
        literal.offset,
        format!("filter error: '{}' is not {expected}", literal.text()),
    )
}

fn parse_signed(literal: &Literal) -> Result<i64, CompileError> {
    literal
        .text()
        .parse()
        .map_err(|_| invalid(literal, "a decimal number"))
}

/// Returns the bit width of an unsigned field in Falco.
fn bit_width(source: &Source) -> u32 {
    match source {
        Source::Field(field) if field.field().type_name == "UINT32" => u32::BITS,
        Source::Field(_) | Source::Constant(_) | Source::List(_) | Source::Apply(_) => u64::BITS,
    }
}

/// Parses an unsigned integer. As with `scanf`, negative numbers wrap around at `bits` bits.
fn parse_unsigned(literal: &Literal, bits: u32) -> Result<u64, CompileError> {
    let text = literal.text();
    let parsed = match text.strip_prefix('-') {
        Some(digits) => digits
            .parse::<u64>()
            .map(|number| number.wrapping_neg() & (u64::MAX >> (u64::BITS - bits))),
        None => text.parse(),
    };
    parsed.map_err(|_| invalid(literal, "a decimal number"))
}

fn parse_float(literal: &Literal) -> Result<f64, CompileError> {
    parse_signed(literal)?
        .to_string()
        .parse()
        .map_err(|_| invalid(literal, "a decimal number"))
}

fn parse_bool(literal: &Literal) -> Result<bool, CompileError> {
    literal
        .text()
        .parse()
        .map_err(|_| invalid(literal, "'true' or 'false'"))
}

fn parse_port(literal: &Literal) -> Result<u64, CompileError> {
    let text = literal.text();
    let number = || text.parse::<u16>().ok();
    let port = if text.is_empty() {
        Some(0)
    } else {
        number().or_else(|| port_names::port(&text))
    };
    port.map(u64::from)
        .ok_or_else(|| invalid(literal, "a port number or well-known service name"))
}

fn parse_address(literal: &Literal) -> Result<IpAddr, CompileError> {
    let parsed = literal.text().parse::<IpAddr>();
    parsed
        .map(|address| address.to_canonical())
        .map_err(|_| invalid(literal, "an IP address"))
}

fn parse_network(literal: &Literal) -> Result<IpNet, CompileError> {
    literal
        .text()
        .parse()
        .map_err(|_| invalid(literal, "a network in CIDR notation"))
}
