//! Converts a condition to tests for the BPF programs. The tests are necessary but not sufficient:
//! every event that can match the condition passes them.

use tiercel_alert::Text;

use crate::condition::ast::Modifier;
use crate::condition::compare::{COPIED_ITEMS_MAX, Comparison, Relation, TextTest};
use crate::condition::patterns::path_prefix::PrefixSet;
use crate::condition::predicate::{Check, Predicate, Quantified};
use crate::condition::program::{Link, Operation, Program};
use crate::condition::transform::Source;
use crate::event::flags::{
    BPF_COMMANDS, CHMOD_MODE, CLONE_FLAGS, FILE_FLAGS, PTRACE_REQUESTS, SOCKET_FAMILIES,
};
use crate::event::{EventKind, FlagTable, kinds};
use crate::field::{Argument, FieldId, FieldRef, Value, access, result_text};
use crate::kernel_filter::{
    DESCRIPTOR_KINDS, KernelTest, PROTOCOLS, PathPatterns, PathSubject, Quantity, Ranges, Terms,
};

/// The result of a system call that fails with the highest error number of Linux, `EHWPOISON`.
const ERRNO_MIN: i64 = -133;

/// A constant part of a glob counts as selective enough from this length on.
const LITERAL_BYTES_MIN: usize = 4;

/// Parameters that contain a path.
const PATH_PARAMETERS: [&str; 8] = [
    "path", "name", "filename", "pathname", "oldpath", "newpath", "linkpath", "target",
];

/// Returns terms of which at least one is true for every matching event of the kind.
pub(crate) fn kernel_prefilter(program: &Program, kind: EventKind, link: Link) -> Terms {
    let negated = link.is_negated();
    match program.operation(link) {
        Operation::Always if negated => Terms::none(),
        Operation::Always => Terms::all(),
        Operation::All(..) if negated => {
            let opposites = program.opposites_of_alternatives(link).iter();
            opposites.fold(Terms::none(), |terms, opposite| {
                terms.or(kernel_prefilter(program, kind, opposite.not()))
            })
        }
        Operation::All(..) => {
            let parts = program.conjuncts(&link).iter();
            parts.fold(Terms::all(), |terms, part| {
                terms.and(&kernel_prefilter(program, kind, *part))
            })
        }
        Operation::Test(test) => of_predicate(kind, program.plan.test(test), negated),
        // `Any` does not occur here: only programs that evaluate events batch their tests.
        Operation::Any(..) => Terms::all(),
    }
}

/// Returns the kernel tests for one test of a condition, or for its negation. Every event that can
/// match must pass them. `Terms::all()` lets every event pass, and is the answer if the kernel
/// cannot decide. `Terms::none()` lets no event pass.
fn of_predicate(kind: EventKind, predicate: &Predicate, negated: bool) -> Terms {
    let Source::Field(field) = &predicate.source else {
        return Terms::all();
    };
    let of_one = |quantified: &Quantified| of_quantified(kind, field, quantified, negated);

    match &predicate.check {
        Check::Single(quantified) => of_one(quantified),
        // `list` has one comparison for each constant. "Exactly one of" implies "any of", so it
        // gets the same tests. A negation turns "any of" into "all of", and the reverse.
        Check::Each(modifier, list) => match (modifier, negated) {
            (Modifier::AnyOf | Modifier::OneOf, false) | (Modifier::AllOf, true)
                if !list.is_empty() =>
            {
                list.iter().fold(Terms::none(), |terms, quantified| {
                    terms.or(of_one(quantified))
                })
            }
            (Modifier::AllOf, false) | (Modifier::AnyOf, true) => {
                list.iter().fold(Terms::all(), |terms, quantified| {
                    terms.and(&of_one(quantified))
                })
            }
            // What remains is an empty list, or the negation of "exactly one of".
            (Modifier::AnyOf | Modifier::OneOf | Modifier::AllOf, _) => Terms::all(),
        },
        Check::Exists | Check::Values(..) => Terms::all(),
    }
}

fn of_quantified(
    kind: EventKind,
    field: &FieldRef,
    quantified: &Quantified,
    negated: bool,
) -> Terms {
    // The kernel cannot test that all values of a field match.
    if quantified.every {
        return Terms::all();
    }
    of_comparison(kind, field, &quantified.comparison, negated)
}

/// Returns the kernel tests for the comparison of a field with constants. For a field with few
/// possible values, the comparison is tried with each of them. `Terms::all()` lets every event
/// pass, which is the result if the kernel cannot decide.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the BPF programs cannot test the other fields"
)]
fn of_comparison(
    kind: EventKind,
    field: &FieldRef,
    comparison: &Comparison,
    negated: bool,
) -> Terms {
    // `number` builds the test that a quantity of the event is in a set. `results` and
    // `matching_indexes` build that set from the possible values for which `holds` is true.
    let holds = |value: &Value<'_>| comparison.holds(value) != negated;

    // For a quantity that is true or false, the kernel uses 1 and 0.
    let only_true = || Ranges::new([(1, 1)]);

    match field.id {
        FieldId::EvtRawres => of_numbers(Quantity::Result, comparison, negated),
        FieldId::EvtRes => number(
            Quantity::Result,
            results(|result| holds(&result_text(result))),
        ),
        FieldId::EvtFailed => number(
            Quantity::Result,
            results(|result| holds(&Value::Bool(result < 0))),
        ),
        FieldId::FdNum => of_numbers(Quantity::Descriptor, comparison, negated),
        FieldId::FdType => number(
            Quantity::DescriptorKind,
            matching_indexes(&DESCRIPTOR_KINDS, |fd| holds(&Value::text(fd.name()))),
        ),
        FieldId::FdTypechar => number(
            Quantity::DescriptorKind,
            matching_indexes(&DESCRIPTOR_KINDS, |fd| holds(&Value::text(fd.character()))),
        ),
        FieldId::FdL4proto => number(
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
            of_numbers(Quantity::Port, comparison, negated)
        }
        // If the comparison fails for `false`, only events that change the name can match.
        FieldId::FdNameChanged if !negated && !holds(&Value::Bool(false)) => {
            number(Quantity::Renamed, only_true())
        }
        FieldId::UserUid => of_numbers(Quantity::User, comparison, negated),
        // The kernel knows only whether a process is in a container. Processes outside containers
        // have the ID `host`. If the comparison fails for that ID, the kernel can require a
        // container.
        FieldId::ContainerId if !holds(&Value::text("host")) => {
            number(Quantity::Contained, only_true())
        }
        FieldId::EvtIsOpenRead
        | FieldId::EvtIsOpenWrite
        | FieldId::EvtIsOpenExec
        | FieldId::EvtIsOpenCreate => of_access(
            kind,
            field.id,
            holds(&Value::Bool(true)),
            holds(&Value::Bool(false)),
        ),
        // The kernel can require that a path matches a pattern, but not that it does not match.
        FieldId::FdName if !negated => of_path(PathSubject::Descriptor, comparison),
        // For an open, the written path is the path of the descriptor.
        FieldId::FsPathWritten
            if !negated && matches!(kind, kinds::OPEN | kinds::OPENAT | kinds::OPENAT2) =>
        {
            of_path(PathSubject::Descriptor, comparison)
        }
        FieldId::FdNameraw if !negated => of_path(PathSubject::Given, comparison),
        FieldId::FdDirectory if !negated => of_directory(comparison),
        FieldId::FdFilename if !negated => of_file_name(comparison),
        FieldId::EvtArg => of_argument(kind, &field.argument, comparison, negated),
        FieldId::EvtRawarg => of_raw_argument(kind, &field.argument, comparison, negated),
        _ => Terms::all(),
    }
}

/// Returns the test that a quantity is in the ranges, or no test if the ranges contain everything.
fn number(quantity: Quantity, ranges: Ranges) -> Terms {
    if ranges == Ranges::all() {
        Terms::all()
    } else {
        Terms::test(KernelTest::Number(quantity, ranges))
    }
}

/// Returns the system call results for which `holds` is true. Success is tested once, with the
/// result 0. Unknown error numbers are always included.
fn results(holds: impl Fn(i64) -> bool) -> Ranges {
    let successes = holds(0).then_some((0, i64::MAX));
    let failures = (ERRNO_MIN..0)
        .filter(|result| holds(*result))
        .map(|result| (result, result));
    Ranges::new(failures.chain(successes).chain([(i64::MIN, ERRNO_MIN - 1)]))
}

/// Returns the indexes of the items for which the test is true.
fn matching_indexes<T>(items: &[T], holds: impl Fn(&T) -> bool) -> Ranges {
    let found = (0..).zip(items).filter(|(_, item)| holds(item));
    Ranges::new(found.map(|(place, _)| (place, place)))
}

/// Returns the kernel test for the comparison of a quantity with integers. A quantity is a number
/// that the kernel knows about an event, and the test is the ranges in which that number must be.
/// `Terms::all()` is no test: it lets every event pass.
fn of_numbers(quantity: Quantity, comparison: &Comparison, negated: bool) -> Terms {
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the other comparisons are not for integers"
    )]
    let ranges = match comparison {
        Comparison::Signed(relation, constant) => Some(related(*relation, *constant, negated)),
        Comparison::SignedIn(set) => Some(listed(set.iter().copied(), negated)),
        // The ranges are signed. A large unsigned value is negative there, so all negative numbers
        // pass. A constant that does not fit into `i64` gives no test.
        Comparison::Unsigned(relation, constant) => i64::try_from(*constant)
            .ok()
            .map(|constant| with_negatives(&related(*relation, constant, negated))),
        Comparison::UnsignedIn(set) => {
            let numbers: Result<Vec<i64>, _> =
                set.iter().map(|number| i64::try_from(*number)).collect();
            numbers
                .ok()
                .map(|numbers| with_negatives(&listed(numbers.into_iter(), negated)))
        }
        _ => None,
    };

    match ranges {
        Some(ranges) => number(quantity, ranges),
        None => Terms::all(),
    }
}

/// Adds all negative numbers, which an unsigned comparison treats as large numbers.
fn with_negatives(ranges: &Ranges) -> Ranges {
    ranges.union(&Ranges::new([(i64::MIN, -1)]))
}

fn listed(numbers: impl Iterator<Item = i64>, negated: bool) -> Ranges {
    if negated {
        Ranges::all_but(numbers)
    } else {
        Ranges::new(numbers.map(|number| (number, number)))
    }
}

/// Returns the numbers that are in this relation to the constant, or all others if `negated`.
fn related(relation: Relation, constant: i64, negated: bool) -> Ranges {
    let below = constant.checked_sub(1).map(|last| (i64::MIN, last));
    let above = constant.checked_add(1).map(|first| (first, i64::MAX));
    let equal = Some((constant, constant));

    let relation = if negated {
        relation.opposite()
    } else {
        relation
    };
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

/// Returns the terms for the `evt.is_open_*` fields, which are false for other kinds of events.
/// The two flags say whether the comparison holds if the field is true, and if it is false.
fn of_access(kind: EventKind, id: FieldId, holds_if_true: bool, holds_if_false: bool) -> Terms {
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
    let flags = |any| any_bit("flags", any);
    let mode = || any_bit("mode", access::MODE_EXECUTE);
    match (id, kind) {
        (FieldId::EvtIsOpenExec, kinds::CREAT) => mode(),
        (FieldId::EvtIsOpenExec, kinds::OPEN | kinds::OPENAT | kinds::OPENAT2) => {
            flags(access::CREATE | access::TEMPORARY).and(&mode())
        }
        (FieldId::EvtIsOpenRead, _) if is_open => flags(access::READ),
        (FieldId::EvtIsOpenWrite, _) if is_open => flags(access::WRITE),
        (FieldId::EvtIsOpenCreate, _) if is_open => flags(access::CREATED | access::TEMPORARY),
        _ => Terms::none(),
    }
}

/// Returns the test that a numeric parameter has one of the bits.
fn any_bit(parameter: &'static str, any: u64) -> Terms {
    Terms::test(KernelTest::Bits {
        parameter,
        table: None,
        any,
    })
}

/// Returns the test that a path matches the patterns, or no test if there are none or too many.
fn paths(subject: PathSubject, patterns: Option<PathPatterns>) -> Terms {
    let small = patterns.filter(PathPatterns::is_small);
    small.map_or_else(Terms::all, |patterns| {
        Terms::test(KernelTest::Path(subject, patterns))
    })
}

fn text(bytes: &[u8]) -> Option<Text> {
    std::str::from_utf8(bytes).ok().map(Into::into)
}

/// Converts the texts. Returns `None` if one of them is not UTF-8, or if there are too many.
fn texts<'a>(set: impl Iterator<Item = &'a [u8]>) -> Option<Vec<Text>> {
    set.enumerate()
        .map(|(index, item)| text(item).filter(|_| index < COPIED_ITEMS_MAX))
        .collect()
}

/// Returns the kernel test for the comparison of a path with constants. `subject` says which path
/// of the event is meant. If the comparison gives no patterns that the path must match,
/// `Terms::all()` lets every event pass.
fn of_path(subject: PathSubject, comparison: &Comparison) -> Terms {
    let Comparison::Text(test) = comparison else {
        return Terms::all();
    };

    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the other tests do not require a certain text"
    )]
    let patterns = match test {
        TextTest::Order(Relation::Equal, path) => {
            text(path).map(|path| PathPatterns::exact([path]))
        }
        TextTest::In(set) => texts(set.iter()).map(PathPatterns::exact),
        TextTest::StartsWith(start) => text(start).map(|start| PathPatterns::prefixes([start])),
        TextTest::EndsWith(end) => text(end).map(|end| PathPatterns::suffixes([end])),
        TextTest::Contains(finder) => text(finder.needle()).map(PathPatterns::part),
        TextTest::Glob(glob) => {
            // Require one literal part of the glob. All parts of at least `LITERAL_BYTES_MIN` bytes
            // tie, and `max_by_key` then takes the last: the end of a path is more selective than
            // its start.
            let literal = glob
                .literals()
                .into_iter()
                .max_by_key(|literal| literal.len().min(LITERAL_BYTES_MIN));

            // A part of a single byte, such as `/`, would let almost every path pass.
            literal
                .and_then(|literal| text(&literal))
                .filter(|literal| literal.len() > 1)
                .map(PathPatterns::part)
        }
        // `pmatch` treats `/a//b` like `/a/b`, so a prefix test works only on the normalised path.
        TextTest::PathMatch(set) if subject == PathSubject::Descriptor => path_prefixes(set),
        _ => None,
    };

    paths(subject, patterns)
}

/// Returns the beginnings of all matching paths; `None` if they are not restricted.
fn path_prefixes(set: &PrefixSet) -> Option<PathPatterns> {
    let beginnings = set.literal_beginnings();
    let starts = texts(beginnings.iter().map(Vec::as_slice))?;
    starts
        .iter()
        .all(|start| start.len() > 1)
        .then(|| PathPatterns::prefixes(starts))
}

/// Returns the terms for `fd.directory`. As in Falco, the directory of names without a slash is the
/// root; these are not filtered.
fn of_directory(comparison: &Comparison) -> Terms {
    let Comparison::Text(test) = comparison else {
        return Terms::all();
    };

    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the other tests do not require a certain start"
    )]
    let patterns = match test {
        TextTest::Order(Relation::Equal, path) => {
            texts([&**path].into_iter()).and_then(directories)
        }
        TextTest::In(set) => texts(set.iter()).and_then(directories),
        TextTest::StartsWith(start) => text(start)
            .filter(|start| start.len() > 1)
            .map(|start| PathPatterns::prefixes([start])),
        TextTest::PathMatch(set) => path_prefixes(set),
        _ => None,
    };

    paths(PathSubject::Descriptor, patterns)
}

/// Returns patterns for the paths of the files in these directories.
fn directories(directories: Vec<Text>) -> Option<PathPatterns> {
    let (root, others): (Vec<Text>, Vec<Text>) = directories
        .into_iter()
        .partition(|directory| &**directory == "/");
    if others.iter().any(|directory| directory.is_empty()) {
        return None;
    }
    let others = PathPatterns::prefixes(others);
    if root.is_empty() {
        Some(others)
    } else {
        others.union(&PathPatterns::top_level())
    }
}

/// Returns the terms for `fd.filename`: the path must end with the name.
fn of_file_name(comparison: &Comparison) -> Terms {
    let Comparison::Text(test) = comparison else {
        return Terms::all();
    };

    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the other tests do not require a certain end"
    )]
    let ends = match test {
        TextTest::Order(Relation::Equal, name) => texts([&**name].into_iter()),
        TextTest::In(set) => texts(set.iter()),
        TextTest::EndsWith(end) => texts([&**end].into_iter()),
        _ => None,
    };

    let plain = ends.filter(|ends| ends.iter().all(|end| !end.is_empty() && !end.contains('/')));
    paths(PathSubject::Descriptor, plain.map(PathPatterns::suffixes))
}

/// How the text of a parameter is derived from its number.
enum Encoding {
    /// The names of the set bits.
    Bits(&'static FlagTable),
    /// The name of the value.
    Choice(&'static FlagTable),
}

/// Returns the encoding of parameters that are common in rules. Other parameters, and those whose
/// events use a different encoding, are not filtered.
fn encoding(kind: EventKind, parameter: &str) -> Option<Encoding> {
    Some(match (kind, parameter) {
        (kinds::OPEN | kinds::OPENAT | kinds::OPENAT2 | kinds::OPEN_BY_HANDLE_AT, "flags") => {
            Encoding::Bits(FILE_FLAGS)
        }
        (kinds::CHMOD | kinds::FCHMOD | kinds::FCHMODAT, "mode") => Encoding::Bits(CHMOD_MODE),
        (kinds::CLONE | kinds::CLONE3 | kinds::FORK | kinds::VFORK | kinds::UNSHARE, "flags")
        | (kinds::SETNS, "nstype") => Encoding::Bits(CLONE_FLAGS),
        (kinds::SOCKET, "domain") => Encoding::Choice(SOCKET_FAMILIES),
        (kinds::PTRACE, "request") => Encoding::Choice(PTRACE_REQUESTS),
        (kinds::BPF, "cmd") => Encoding::Choice(BPF_COMMANDS),
        _ => return None,
    })
}

/// Returns the kernel test for a comparison of `evt.arg`, the text of a parameter.
fn of_argument(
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

    // The text of a parameter is the names of its set bits (`Bits`), or the name of its value
    // (`Choice`). `table` has the numbers for these names, which is what the kernel sees.
    match encoding(kind, name) {
        // The kernel can require a set bit or a matching path, but not the opposite. For a negated
        // test, `Terms::all()` therefore lets every event pass.
        Some(Encoding::Bits(table)) if !negated => of_bits(name, table, test),
        Some(Encoding::Bits(_)) => Terms::all(),
        Some(Encoding::Choice(table)) => number(
            Quantity::Choice(name, table),
            choices(table, comparison, negated),
        ),
        None if PATH_PARAMETERS.contains(&name) && !negated => {
            of_path(PathSubject::Parameter(name), comparison)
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

/// Returns the numbers whose names match, and all numbers without a name.
fn choices(table: &FlagTable, comparison: &Comparison, negated: bool) -> Ranges {
    let values = table
        .rows
        .iter()
        .filter_map(|(value, _)| i64::try_from(*value).ok());
    let excluded = values.filter(|value| {
        let text = Value::owned(names_of(table, *value));
        comparison.holds(&text) == negated
    });
    Ranges::all_but(excluded)
}

/// Returns the names of a value in the table, joined with `|`.
fn names_of(table: &FlagTable, value: i64) -> String {
    let names = table
        .rows
        .iter()
        .filter(|(row, _)| i64::try_from(*row) == Ok(value))
        .map(|(_, name)| *name);
    names.collect::<Vec<_>>().join("|")
}

/// Returns the kernel test for a parameter whose text is the names of its set bits, such as
/// `O_CREAT|O_WRONLY`. The text can only match if a bit is set whose name contains one of the
/// constants. If that is not certain, `Terms::all()` lets every event pass.
fn of_bits(name: &'static str, table: &'static FlagTable, test: &TextTest) -> Terms {
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the other tests do not require a certain flag"
    )]
    let needles: Vec<&[u8]> = match test {
        TextTest::Contains(finder) => vec![finder.needle()],
        TextTest::Order(Relation::Equal, names) => vec![names],
        TextTest::In(set) => set.iter().collect(),
        TextTest::StartsWith(names) | TextTest::EndsWith(names) => vec![names],
        _ => return Terms::all(),
    };

    // `mask` returns the bits whose names contain a constant. It returns `None` if the constant
    // could also match without these bits, for example across two names.
    let masks: Option<Vec<u64>> = needles
        .into_iter()
        .map(|needle| mask(table, needle))
        .collect();
    let Some(masks) = masks else {
        return Terms::all();
    };

    let any = masks.into_iter().fold(0, |all, mask| all | mask);
    Terms::test(KernelTest::Bits {
        parameter: name,
        table: Some(table),
        any,
    })
}

/// Returns the mask of the flags whose names contain `needle`. Returns `None` if `needle` could
/// match with none of these flags set: across two names, in a number, or in the name of a flag
/// whose value is 0.
fn mask(table: &FlagTable, needle: &[u8]) -> Option<u64> {
    let needle = std::str::from_utf8(needle).ok()?;
    let can_match_without_name = needle.is_empty()
        || needle.contains('|')
        || needle.bytes().all(|byte| byte.is_ascii_digit());
    if can_match_without_name {
        return None;
    }

    let mut rows = table.rows.iter().filter(|(_, name)| name.contains(needle));
    rows.try_fold(0, |all, (bits, _)| (*bits != 0).then_some(all | bits))
}

fn of_raw_argument(
    kind: EventKind,
    argument: &Argument,
    comparison: &Comparison,
    negated: bool,
) -> Terms {
    match schema_parameter(kind, argument) {
        Some(name) => of_numbers(Quantity::Parameter(name), comparison, negated),
        None => Terms::all(),
    }
}
