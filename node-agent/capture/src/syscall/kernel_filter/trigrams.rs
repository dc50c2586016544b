//! Extracts trigrams (three-byte substrings) from the rules' path patterns, so that a BPF program
//! can test many patterns in one pass over a path.

use std::sync::LazyLock;

use tiercel_detection::kernel_filter::PathPatterns;
use tiercel_ebpf::abi::PathTrigrams;

/// Components of common paths. A trigram that occurs here is not selective.
const COMMON_PATHS: &[u8] = b"/usr/lib/x86_64-linux-gnu/libc.so.6/libstdc++.so/usr/share/locale/en_US.UTF-8/LC_MESSAGES/\
    /usr/local/bin/python3/site-packages/__init__.py/etc/ld.so.cache/etc/nsswitch.conf/etc/passwd/etc/group/etc/hosts\
    /proc/self/stat/proc/meminfo/sys/devices/system/cpu/sys/fs/cgroup/dev/null/dev/tty/var/lib/dpkg/info/var/cache/\
    /home/user/src/main/target/debug/deps/include/linux/node_modules/index.js/package.json/tmp/run/systemd/log/\
    /app/config.yaml/private/archive/usr/bin/";

/// How often each byte occurs in [`COMMON_PATHS`]. Used to break ties between equally rare trigrams.
static BYTE_COUNTS: LazyLock<[usize; 256]> = LazyLock::new(|| {
    std::array::from_fn(|byte| {
        COMMON_PATHS
            .iter()
            .filter(|other| usize::from(**other) == byte)
            .count()
    })
});

/// How often each trigram hash occurs in [`COMMON_PATHS`].
static HASH_COUNTS: LazyLock<Vec<usize>> = LazyLock::new(|| {
    let mut counts = vec![0; 1 << HASH_BITS];
    for trigram in COMMON_PATHS.array_windows() {
        counts[hash(*trigram)] += 1;
    }
    counts
});

/// The number of bits that [`hash`] returns.
const HASH_BITS: u32 = 12;

/// Three bytes from one path component and its surrounding slashes. The BPF programs read
/// components from leaf to root, so a trigram can't span two components.
pub(super) type Trigram = [u8; 3];

/// For each pattern, returns two trigrams that a path must contain to match it. Returns `None` if
/// any pattern has no usable trigram, or if the patterns match every direct child of the root
/// directory.
pub(super) fn for_patterns(patterns: &PathPatterns) -> Option<Vec<[Trigram; 2]>> {
    if patterns.has_top_level() {
        return None;
    }
    let lists = [
        patterns.exact_paths(),
        patterns.prefix_patterns(),
        patterns.suffix_patterns(),
        patterns.substring_patterns(),
    ];
    lists
        .into_iter()
        .flatten()
        .map(|text| rarest(text.as_bytes()))
        .collect()
}

/// Returns the two trigrams in `text` that are rarest in common paths. If only one is usable, it is
/// returned twice.
fn rarest(text: &[u8]) -> Option<[Trigram; 2]> {
    // In events, U+FFFD replaces invalid bytes. The BPF program sees the original bytes, so it
    // would miss the paths that match a pattern containing U+FFFD.
    if text
        .windows(3)
        .any(|window| window == "\u{fffd}".as_bytes())
    {
        return None;
    }

    let candidates = text
        .windows(3)
        .filter(|window| window[1] != b'/' && !window.contains(&0));
    let first = candidates.clone().min_by_key(|window| frequency(window))?;
    let second = candidates
        .rev()
        .filter(|window| *window != first)
        .min_by_key(|window| frequency(window))
        .unwrap_or(first);
    Some([first.try_into().ok()?, second.try_into().ok()?])
}

/// Returns how often either trigram's hash occurs in [`COMMON_PATHS`].
pub(super) fn commonness(pair: [Trigram; 2]) -> usize {
    pair.iter().map(|trigram| HASH_COUNTS[hash(*trigram)]).sum()
}

/// Returns how often a trigram's hash occurs in [`COMMON_PATHS`], and how often its bytes do.
fn frequency(trigram: &[u8]) -> (usize, usize) {
    let occurrences = HASH_COUNTS[hash([trigram[0], trigram[1], trigram[2]])];
    let byte_occurrences = trigram
        .iter()
        .map(|byte| BYTE_COUNTS[usize::from(*byte)])
        .sum();
    (occurrences, byte_occurrences)
}

/// Adds a pattern to the table by setting the bits of `mask` in the entries for both of its
/// trigrams.
pub(super) fn add(table: &mut PathTrigrams, trigrams: [Trigram; 2], mask: u32) {
    // The BPF program sees a NUL instead of a slash at both ends of a user-supplied path, and
    // between components when it walks a path from leaf to root. Add both forms.
    let forms = |byte| [byte, if byte == b'/' { 0 } else { byte }];

    // The first trigram uses the lower half of an entry, the second trigram the upper half.
    for ([first, second, third], shift) in trigrams.into_iter().zip([0, u32::BITS]) {
        for first in forms(first) {
            for third in forms(third) {
                table.alternatives[hash([first, second, third])] |= u64::from(mask) << shift;
            }
        }
    }
}

/// Returns a trigram's table index. Must match `match_trigram` in the BPF program.
fn hash([first, second, third]: Trigram) -> usize {
    let product = u32::from_le_bytes([first, second, third, 0]).wrapping_mul(0xc2b2_af00);
    (product >> (u32::BITS - HASH_BITS)) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Falco's default rules search for `../`. That pattern is a single trigram, so a hash
    /// collision with a common trigram would let most paths pass.
    #[test]
    fn parent_directory_does_not_collide_with_common_trigrams() {
        let mut table = PathTrigrams {
            alternatives: [0; 4096],
        };
        add(&mut table, [*b"../"; 2], 1);
        let from_kernel: Vec<u8> = COMMON_PATHS
            .iter()
            .map(|byte| if *byte == b'/' { 0 } else { *byte })
            .collect();
        for window in COMMON_PATHS.windows(3).chain(from_kernel.windows(3)) {
            assert_eq!(
                table.alternatives[hash(window.try_into().unwrap())],
                0,
                "{}",
                window.escape_ascii()
            );
        }
    }

    /// A built-in rule watches reads of `/bin/sh`. Picking both trigrams from `/bin/` would let
    /// reads of every program through.
    #[test]
    fn trigrams_include_short_program_name() {
        for path in [&b"/bin/sh"[..], b"/usr/bin/sh"] {
            assert!(rarest(path).unwrap().contains(b"/sh"));
        }
    }

    #[test]
    fn rarest_trigrams_are_selected() {
        // "had" is just as rare as the selected trigrams, but its hash collides with a common one.
        assert_eq!(rarest(b"/etc/shadow"), Some([*b"dow", *b"ado"]));
        assert_eq!(rarest(b"../"), Some([*b"../"; 2]));
        assert_eq!(
            rarest(b"a/b"),
            None,
            "the only trigram spans two components"
        );
        assert_eq!(rarest(b"/"), None);
    }
}
