//! Lowers a condition to tests that the BPF programs can run. The result is a set of [`Terms`],
//! where a term is a conjunction of tests. An event passes if it satisfies any term.
//!
//! Every event that can match the condition passes, but other events may pass too. Anything the
//! kernel can't evaluate becomes `Terms::all()`, which passes every event.

use tiercel_alert::Text;

use crate::condition::ast::Modifier;
use crate::condition::compare::{COPIED_ITEMS_MAX, Comparison, Relation, TextTest};
use crate::condition::patterns::path_prefix::PrefixSet;
use crate::condition::predicate::{Check, Predicate, QuantifiedComparison};
use crate::condition::program::{Link, Program, Step};
use crate::condition::transform::Source;
use crate::event::flags::{
    BPF_COMMANDS, CHMOD_MODE, CLONE_FLAGS, FILE_FLAGS, PTRACE_REQUESTS, SOCKET_FAMILIES,
};
use crate::event::{EventKind, FlagTable, kinds};
use crate::field::{Argument, FieldId, FieldRef, Value, access, result_text};
use crate::kernel_filter::{
    DESCRIPTOR_KINDS, KernelTest, PROTOCOLS, PathPatterns, PathSubject, Quantity, Ranges, Terms,
};

/// The syscall return value for the highest Linux errno, `EHWPOISON`.
const ERRNO_MIN: i64 = -133;

/// The length at which a literal part of a glob pattern counts as selective. Shorter literals are
/// used only if the pattern has none this long.
const LITERAL_BYTES_MIN: usize = 4;

/// Parameters that contain a path.
const PATH_PARAMETERS: [&str; 8] = [
    "path", "name", "filename", "pathname", "oldpath", "newpath", "linkpath", "target",
];

/// Lowers the condition at `link` for events of the given `kind`.
pub(crate) fn kernel_prefilter(program: &Program, kind: EventKind, link: Link) -> Terms {
    let negated = link.is_negated();
    match program.step(link) {
        Step::Always if negated => Terms::none(),
        Step::Always => Terms::all(),
        Step::All(..) if negated => {
            let negated_alternatives = program.negated_alternatives(link).iter();
            negated_alternatives.fold(Terms::none(), |terms, part| {
                terms.or(kernel_prefilter(program, kind, part.not()))
            })
        }
        Step::All(..) => {
            let parts = program.conjuncts(&link).iter();
            parts.fold(Terms::all(), |terms, part| {
                terms.and(&kernel_prefilter(program, kind, *part))
            })
        }
        Step::Test(test) => lower_predicate(kind, program.plan.test(test), negated),
        // `Any` represents a batch of tests. It doesn't occur here, because the programs compiled
        // for kernel filtering aren't batched.
        Step::Any(..) => Terms::all(),
    }
}

/// Returns the same terms as `not evt.failed = true`, so that the two merge.
pub(crate) fn successful_calls() -> Terms {
    range_test(Quantity::Result, matching_results(|result| result >= 0))
}

/// Lowers a single predicate or its negation.
fn lower_predicate(kind: EventKind, predicate: &Predicate, negated: bool) -> Terms {
    let Source::Field(field) = &predicate.source else {
        return Terms::all();
    };
    let lower =
        |quantified: &QuantifiedComparison| lower_quantified(kind, field, quantified, negated);

    match &predicate.check {
        Check::Single(quantified) => lower(quantified),
        // "Exactly one of" implies "any of", so both lower to the same tests. Negation swaps "any
        // of" and "all of".
        Check::Each(modifier, list) => match (modifier, negated) {
            (Modifier::AnyOf | Modifier::OneOf, false) | (Modifier::AllOf, true)
                if !list.is_empty() =>
            {
                list.iter().fold(Terms::none(), |terms, quantified| {
                    terms.or(lower(quantified))
                })
            }
            (Modifier::AllOf, false) | (Modifier::AnyOf, true) => {
                list.iter().fold(Terms::all(), |terms, quantified| {
                    terms.and(&lower(quantified))
                })
            }
            // Either an empty list or a negated "exactly one of".
            (Modifier::AnyOf | Modifier::OneOf | Modifier::AllOf, _) => Terms::all(),
        },
        Check::Exists | Check::Values(..) => Terms::all(),
    }
}

fn lower_quantified(
    kind: EventKind,
    field: &FieldRef,
    quantified: &QuantifiedComparison,
    negated: bool,
) -> Terms {
    // The kernel cannot test that all values of a field match.
    if quantified.all_must_match {
        return Terms::all();
    }
    lower_comparison(kind, field, &quantified.comparison, negated)
}

/// Lowers a comparison between a field and constants. If the field has few possible values,
/// evaluates the comparison against each value.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the BPF programs cannot test the other fields"
)]
fn lower_comparison(
    kind: EventKind,
    field: &FieldRef,
    comparison: &Comparison,
    negated: bool,
) -> Terms {
    let holds = |value: &Value<'_>| comparison.holds(value) != negated;

    // The kernel represents booleans as 0 and 1.
    let only_true = || Ranges::new([(1, 1)]);

    match field.id {
        FieldId::EvtRawres => lower_integer(Quantity::Result, comparison, negated),
        FieldId::EvtRes => range_test(
            Quantity::Result,
            matching_results(|result| holds(&result_text(result))),
        ),
        FieldId::EvtFailed => range_test(
            Quantity::Result,
            matching_results(|result| holds(&Value::Bool(result < 0))),
        ),
        FieldId::FdNum => lower_integer(Quantity::Descriptor, comparison, negated),
        FieldId::FdType => range_test(
            Quantity::DescriptorKind,
            matching_indexes(&DESCRIPTOR_KINDS, |fd| holds(&Value::text(fd.name()))),
        ),
        FieldId::FdTypechar => range_test(
            Quantity::DescriptorKind,
            matching_indexes(&DESCRIPTOR_KINDS, |fd| holds(&Value::text(fd.type_char()))),
        ),
        FieldId::FdL4proto => range_test(
            Quantity::Protocol,
            matching_indexes(&PROTOCOLS, |protocol| holds(&Value::text(protocol.name()))),
        ),
        // A negated test also matches an event without ports, which the kernel test would reject.
        FieldId::FdPort
        | FieldId::FdSport
        | FieldId::FdCport
        | FieldId::FdLport
        | FieldId::FdRport
            if !negated =>
        {
            lower_integer(Quantity::Port, comparison, negated)
        }
        // If the comparison fails for `false`, only events that change the file descriptor's name
        // can match.
        FieldId::FdNameChanged if !negated && !holds(&Value::Bool(false)) => {
            range_test(Quantity::NameChanged, only_true())
        }
        FieldId::UserUid => lower_integer(Quantity::User, comparison, negated),
        // The kernel knows whether a process is in a container, but not the container ID. Host
        // processes have the ID `host`, so if the comparison fails for `host`, only processes in
        // containers can match.
        FieldId::ContainerId if !holds(&Value::text("host")) => {
            range_test(Quantity::InContainer, only_true())
        }
        FieldId::EvtIsOpenRead
        | FieldId::EvtIsOpenWrite
        | FieldId::EvtIsOpenTruncate
        | FieldId::EvtIsOpenExec
        | FieldId::EvtIsOpenCreate => lower_access(
            kind,
            field.id,
            holds(&Value::Bool(true)),
            holds(&Value::Bool(false)),
        ),
        // The kernel doesn't support negated path patterns.
        FieldId::FdName if !negated => lower_path(PathSubject::Descriptor, comparison),
        // For opens, the written path is the file descriptor's path.
        FieldId::FsPathWritten
            if !negated && matches!(kind, kinds::OPEN | kinds::OPENAT | kinds::OPENAT2) =>
        {
            lower_path(PathSubject::Descriptor, comparison)
        }
        FieldId::FdNameraw if !negated => lower_path(PathSubject::Given, comparison),
        FieldId::FdDirectory if !negated => lower_directory(comparison),
        FieldId::FdFilename if !negated => lower_filename(comparison),
        FieldId::EvtArg => lower_argument(kind, &field.argument, comparison, negated),
        FieldId::EvtRawarg => lower_raw_argument(kind, &field.argument, comparison, negated),
        _ => Terms::all(),
    }
}

/// Tests that `quantity` is within `ranges`. Omits the test if the ranges cover every value.
fn range_test(quantity: Quantity, ranges: Ranges) -> Terms {
    if ranges == Ranges::all() {
        Terms::all()
    } else {
        Terms::test(KernelTest::Number(quantity, ranges))
    }
}

/// Returns the syscall results for which `holds` is true. The result 0 stands in for all successes,
/// and unknown errnos are always included.
fn matching_results(holds: impl Fn(i64) -> bool) -> Ranges {
    let successes = holds(0).then_some((0, i64::MAX));
    let failures = (ERRNO_MIN..0)
        .filter(|result| holds(*result))
        .map(|result| (result, result));
    Ranges::new(failures.chain(successes).chain([(i64::MIN, ERRNO_MIN - 1)]))
}

/// Returns the indexes of the items for which `holds` is true.
fn matching_indexes<T>(items: &[T], holds: impl Fn(&T) -> bool) -> Ranges {
    let matching = (0..).zip(items).filter(|(_, item)| holds(item));
    Ranges::new(matching.map(|(index, _)| (index, index)))
}

/// Lowers an integer comparison to a range test on `quantity`.
fn lower_integer(quantity: Quantity, comparison: &Comparison, negated: bool) -> Terms {
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the other comparisons don't apply to integers"
    )]
    let ranges = match comparison {
        Comparison::Signed(relation, constant) => {
            Some(relation_ranges(*relation, *constant, negated))
        }
        Comparison::SignedIn(set) => Some(set_ranges(set.iter().copied(), negated)),
        // Ranges are signed, so large unsigned values appear negative and must all pass. If a
        // constant overflows `i64`, every event passes.
        Comparison::Unsigned(relation, constant) => i64::try_from(*constant)
            .ok()
            .map(|constant| with_negatives(&relation_ranges(*relation, constant, negated))),
        Comparison::UnsignedIn(set) => {
            let numbers: Result<Vec<i64>, _> =
                set.iter().map(|number| i64::try_from(*number)).collect();
            numbers
                .ok()
                .map(|numbers| with_negatives(&set_ranges(numbers.into_iter(), negated)))
        }
        _ => None,
    };

    match ranges {
        Some(ranges) => range_test(quantity, ranges),
        None => Terms::all(),
    }
}

/// Adds all negative numbers, which an unsigned comparison treats as large numbers.
fn with_negatives(ranges: &Ranges) -> Ranges {
    ranges.union(&Ranges::new([(i64::MIN, -1)]))
}

fn set_ranges(numbers: impl Iterator<Item = i64>, negated: bool) -> Ranges {
    if negated {
        Ranges::all_but(numbers)
    } else {
        Ranges::new(numbers.map(|number| (number, number)))
    }
}

/// Returns the numbers that satisfy `relation` with `constant`, or their complement if `negated`.
fn relation_ranges(relation: Relation, constant: i64, negated: bool) -> Ranges {
    let below = constant.checked_sub(1).map(|last| (i64::MIN, last));
    let above = constant.checked_add(1).map(|first| (first, i64::MAX));
    let equal = Some((constant, constant));

    let relation = if negated { relation.negate() } else { relation };
    let parts = match relation {
        Relation::Equal => [equal, None],
        Relation::NotEqual => [below, above],
        Relation::Less => [below, None],
        Relation::LessEqual => [below, equal],
        Relation::Greater => [above, None],
        Relation::GreaterEqual => [above, equal],
    };
    Ranges::new(parts.into_iter().flatten())
}

/// Lowers a test on one of the `evt.is_open_*` fields, which are false for events other than opens.
fn lower_access(kind: EventKind, id: FieldId, holds_if_true: bool, holds_if_false: bool) -> Terms {
    if holds_if_false {
        return Terms::all();
    }
    if !holds_if_true {
        return Terms::none();
    }

    let is_open = matches!(
        kind,
        kinds::OPEN | kinds::OPENAT | kinds::OPENAT2 | kinds::OPEN_BY_HANDLE_AT
    );
    let flags = |mask| any_bit("flags", mask);
    let mode = || any_bit("mode", access::MODE_EXECUTE);
    match (id, kind) {
        (FieldId::EvtIsOpenExec, kinds::CREAT) => mode(),
        (FieldId::EvtIsOpenExec, kinds::OPEN | kinds::OPENAT | kinds::OPENAT2) => {
            flags(access::CREATE | access::TEMPORARY).and(&mode())
        }
        (FieldId::EvtIsOpenRead, _) if is_open => flags(access::READ),
        (FieldId::EvtIsOpenWrite, _) if is_open => flags(access::WRITE),
        (FieldId::EvtIsOpenTruncate, _) if is_open => flags(access::TRUNCATE),
        (FieldId::EvtIsOpenCreate, _) if is_open => flags(access::CREATED | access::TEMPORARY),
        _ => Terms::none(),
    }
}

/// Tests that a numeric parameter has any of the bits in `mask` set.
fn any_bit(parameter: &'static str, mask: u64) -> Terms {
    Terms::test(KernelTest::Bits {
        parameter,
        table: None,
        mask,
    })
}

/// Tests that a path matches `patterns`. Omits the test if the patterns are missing or too large.
fn path_test(subject: PathSubject, patterns: Option<PathPatterns>) -> Terms {
    let usable = patterns.filter(PathPatterns::is_within_limits);
    usable.map_or_else(Terms::all, |patterns| {
        Terms::test(KernelTest::Path(subject, patterns))
    })
}

fn decode(bytes: &[u8]) -> Option<Text> {
    std::str::from_utf8(bytes).ok().map(Into::into)
}

/// Returns `None` if there are too many items or any of them isn't valid UTF-8.
fn decode_all<'a>(set: impl Iterator<Item = &'a [u8]>) -> Option<Vec<Text>> {
    set.enumerate()
        .map(|(index, item)| decode(item).filter(|_| index < COPIED_ITEMS_MAX))
        .collect()
}

/// Lowers a string comparison on the path selected by `subject`.
fn lower_path(subject: PathSubject, comparison: &Comparison) -> Terms {
    let Comparison::Text(test) = comparison else {
        return Terms::all();
    };

    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the other tests don't require a specific substring"
    )]
    let patterns = match test {
        TextTest::Order(Relation::Equal, path) => {
            decode(path).map(|path| PathPatterns::exact([path]))
        }
        TextTest::In(set) => decode_all(set.iter()).map(PathPatterns::exact),
        TextTest::StartsWith(start) => {
            decode(start).map(|start| PathPatterns::from_prefixes([start]))
        }
        TextTest::EndsWith(end) => decode(end).map(|end| PathPatterns::from_suffixes([end])),
        TextTest::Contains(finder) => decode(finder.needle()).map(PathPatterns::from_substring),
        TextTest::Glob(glob) => {
            // Require one of the glob's literals. The end of a path is more selective than the
            // start, so prefer the last literal that is long enough: capping the length at
            // `LITERAL_BYTES_MIN` makes those literals tie, and `max_by_key` returns the last
            // maximum.
            let literal = glob
                .literals()
                .into_iter()
                .max_by_key(|literal| literal.len().min(LITERAL_BYTES_MIN));

            // A single byte, such as `/`, would match almost every path.
            literal
                .and_then(|literal| decode(&literal))
                .filter(|literal| literal.len() > 1)
                .map(PathPatterns::from_substring)
        }
        // `pmatch` treats `/a//b` like `/a/b`, so a prefix test only works on normalized paths.
        TextTest::PathMatch(set) if subject == PathSubject::Descriptor => path_prefixes(set),
        _ => None,
    };

    path_test(subject, patterns)
}

/// Returns prefixes that cover all matching paths, or `None` if they wouldn't be selective.
fn path_prefixes(set: &PrefixSet) -> Option<PathPatterns> {
    let literals = set.literal_prefixes();
    let prefixes = decode_all(literals.iter().map(Vec::as_slice))?;
    prefixes
        .iter()
        .all(|prefix| prefix.len() > 1)
        .then(|| PathPatterns::from_prefixes(prefixes))
}

/// Lowers a test on `fd.directory`. As in Falco, a name without a slash counts as being in the root
/// directory. The kernel doesn't filter out such names.
fn lower_directory(comparison: &Comparison) -> Terms {
    let Comparison::Text(test) = comparison else {
        return Terms::all();
    };

    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the other tests don't require a specific prefix"
    )]
    let patterns = match test {
        TextTest::Order(Relation::Equal, path) => {
            decode_all([&**path].into_iter()).and_then(directory_patterns)
        }
        TextTest::In(set) => decode_all(set.iter()).and_then(directory_patterns),
        TextTest::StartsWith(start) => decode(start)
            .filter(|start| start.len() > 1)
            .map(|start| PathPatterns::from_prefixes([start])),
        TextTest::PathMatch(set) => path_prefixes(set),
        _ => None,
    };

    path_test(PathSubject::Descriptor, patterns)
}

/// Returns patterns that match the files in `directories`.
fn directory_patterns(directories: Vec<Text>) -> Option<PathPatterns> {
    let (root, others): (Vec<Text>, Vec<Text>) = directories
        .into_iter()
        .partition(|directory| &**directory == "/");
    if others.iter().any(|directory| directory.is_empty()) {
        return None;
    }
    let others = PathPatterns::from_prefixes(others);
    if root.is_empty() {
        Some(others)
    } else {
        others.union(&PathPatterns::top_level())
    }
}

/// Lowers a test on `fd.filename` to a path suffix test.
fn lower_filename(comparison: &Comparison) -> Terms {
    let Comparison::Text(test) = comparison else {
        return Terms::all();
    };

    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the other tests don't require a specific suffix"
    )]
    let suffixes = match test {
        TextTest::Order(Relation::Equal, name) => decode_all([&**name].into_iter()),
        TextTest::In(set) => decode_all(set.iter()),
        TextTest::EndsWith(end) => decode_all([&**end].into_iter()),
        _ => None,
    };

    let plain = suffixes.filter(|suffixes| {
        suffixes
            .iter()
            .all(|suffix| !suffix.is_empty() && !suffix.contains('/'))
    });
    path_test(
        PathSubject::Descriptor,
        plain.map(PathPatterns::from_suffixes),
    )
}

/// How a numeric parameter is rendered as a string.
enum Encoding {
    /// The names of the set bits.
    Bits(&'static FlagTable),
    /// The name of the value.
    Enum(&'static FlagTable),
}

/// Returns the encoding of `parameter` in events of this `kind`. Covers only the parameters that
/// rules commonly use, and returns `None` for the rest.
fn encoding(kind: EventKind, parameter: &str) -> Option<Encoding> {
    Some(match (kind, parameter) {
        (kinds::OPEN | kinds::OPENAT | kinds::OPENAT2 | kinds::OPEN_BY_HANDLE_AT, "flags") => {
            Encoding::Bits(FILE_FLAGS)
        }
        (kinds::CHMOD | kinds::FCHMOD | kinds::FCHMODAT, "mode") => Encoding::Bits(CHMOD_MODE),
        (kinds::CLONE | kinds::CLONE3 | kinds::FORK | kinds::VFORK | kinds::UNSHARE, "flags")
        | (kinds::SETNS, "nstype") => Encoding::Bits(CLONE_FLAGS),
        (kinds::SOCKET, "domain") => Encoding::Enum(SOCKET_FAMILIES),
        (kinds::PTRACE, "request") => Encoding::Enum(PTRACE_REQUESTS),
        (kinds::BPF, "cmd") => Encoding::Enum(BPF_COMMANDS),
        _ => return None,
    })
}

/// Lowers a test on `evt.arg`, the string form of a parameter.
fn lower_argument(
    kind: EventKind,
    argument: &Argument,
    comparison: &Comparison,
    negated: bool,
) -> Terms {
    let Some(name) = schema_parameter(kind, argument) else {
        return Terms::all();
    };
    let Comparison::Text(test) = comparison else {
        return Terms::all();
    };

    // Rules compare names, but the kernel only sees numbers. `table` maps between the two.
    match encoding(kind, name) {
        // The kernel doesn't support negated bit or path tests.
        Some(Encoding::Bits(table)) if !negated => lower_bits(name, table, test),
        Some(Encoding::Bits(_)) => Terms::all(),
        Some(Encoding::Enum(table)) => range_test(
            Quantity::EnumParameter(name, table),
            matching_enum_values(table, comparison, negated),
        ),
        None if PATH_PARAMETERS.contains(&name) && !negated => {
            lower_path(PathSubject::Parameter(name), comparison)
        }
        None => Terms::all(),
    }
}

fn schema_parameter(kind: EventKind, argument: &Argument) -> Option<&'static str> {
    let mut names = kind.schema().parameters.iter().map(|(name, _)| *name);
    match argument {
        Argument::Key(name) => names.find(|known| *known == &**name),
        Argument::Index(_) | Argument::None | Argument::Pattern(_) => None,
    }
}

/// Returns the values whose names match, plus all unnamed values.
fn matching_enum_values(table: &FlagTable, comparison: &Comparison, negated: bool) -> Ranges {
    let values = table
        .rows
        .iter()
        .filter_map(|(value, _)| i64::try_from(*value).ok());
    let excluded = values.filter(|value| {
        let text = Value::owned(value_names(table, *value));
        comparison.holds(&text) == negated
    });
    Ranges::all_but(excluded)
}

/// Returns the names of a value in the table, joined with `|`.
fn value_names(table: &FlagTable, value: i64) -> String {
    let names = table
        .rows
        .iter()
        .filter(|(candidate, _)| i64::try_from(*candidate) == Ok(value))
        .map(|(_, name)| *name);
    names.collect::<Vec<_>>().join("|")
}

/// Lowers a test on a flag string such as `O_CREAT|O_WRONLY`, by requiring a flag whose name
/// contains one of the constants. Omits the test if the string could match without such a flag.
fn lower_bits(name: &'static str, table: &'static FlagTable, test: &TextTest) -> Terms {
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the other tests don't require a specific flag"
    )]
    let needles: Vec<&[u8]> = match test {
        TextTest::Contains(finder) => vec![finder.needle()],
        TextTest::Order(Relation::Equal, names) => vec![names],
        TextTest::In(set) => set.iter().collect(),
        TextTest::StartsWith(names) | TextTest::EndsWith(names) => vec![names],
        _ => return Terms::all(),
    };

    let masks: Option<Vec<u64>> = needles
        .into_iter()
        .map(|needle| flag_mask(table, needle))
        .collect();
    let Some(masks) = masks else {
        return Terms::all();
    };

    let any = masks.into_iter().fold(0, |all, mask| all | mask);
    Terms::test(KernelTest::Bits {
        parameter: name,
        table: Some(table),
        mask: any,
    })
}

/// Returns the mask of the flags whose names contain `needle`. Returns `None` if `needle` could
/// match even though none of these flags is set: it could span two names, be part of a number, or
/// appear in the name of a flag whose value is 0.
fn flag_mask(table: &FlagTable, needle: &[u8]) -> Option<u64> {
    let needle = std::str::from_utf8(needle).ok()?;
    let can_match_without_name = needle.is_empty()
        || needle.contains('|')
        || needle.bytes().all(|byte| byte.is_ascii_digit());
    if can_match_without_name {
        return None;
    }

    let mut flags = table.rows.iter().filter(|(_, name)| name.contains(needle));
    flags.try_fold(0, |all, (bits, _)| (*bits != 0).then_some(all | bits))
}

fn lower_raw_argument(
    kind: EventKind,
    argument: &Argument,
    comparison: &Comparison,
    negated: bool,
) -> Terms {
    match schema_parameter(kind, argument) {
        Some(name) => lower_integer(Quantity::Parameter(name), comparison, negated),
        None => Terms::all(),
    }
}
