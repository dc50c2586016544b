//! Trigrams of the path patterns in rules: a BPF program can test many patterns in one pass over a path.

use std::sync::LazyLock;

use tiercel_detection::kernel_filter::PathPatterns;
use tiercel_ebpf::abi::PathTrigrams;

/// Components of common paths. A trigram that occurs here is not selective.
const COMMON: &[u8] = b"/usr/lib/x86_64-linux-gnu/libc.so.6/libstdc++.so/usr/share/locale/en_US.UTF-8/LC_MESSAGES/\
    /usr/local/bin/python3/site-packages/__init__.py/etc/ld.so.cache/etc/nsswitch.conf/etc/passwd/etc/group/etc/hosts\
    /proc/self/stat/proc/meminfo/sys/devices/system/cpu/sys/fs/cgroup/dev/null/dev/tty/var/lib/dpkg/info/var/cache/\
    /home/user/src/main/target/debug/deps/include/linux/node_modules/index.js/package.json/tmp/run/systemd/log/\
    /app/config.yaml/private/archive/";

/// How often each byte occurs in [`COMMON`]. It decides between trigrams that do not occur there.
static BYTE_COUNTS: LazyLock<[usize; 256]> =
    LazyLock::new(|| std::array::from_fn(|byte| COMMON.iter().filter(|known| usize::from(**known) == byte).count()));

/// Three bytes within one path component and its slashes. BPF programs read the components from the leaf to the root,
/// so a trigram cannot span two of them.
type Trigram = [u8; 3];

/// Returns two trigrams for each pattern; every path that matches the pattern contains them. `None` if a pattern is
/// too short, or is not a text comparison.
pub(super) fn of_patterns(patterns: &PathPatterns) -> Option<Vec<[Trigram; 2]>> {
    if patterns.has_top_level() {
        return None;
    }
    let lists = [patterns.exact_texts(), patterns.beginnings(), patterns.endings(), patterns.contained()];
    lists.into_iter().flatten().map(|text| rarest(text.as_bytes())).collect()
}

/// Returns the two trigrams of a text that are rarest in common paths; twice the same if it has only one.
fn rarest(text: &[u8]) -> Option<[Trigram; 2]> {
    // U+FFFD replaces invalid bytes, which the BPF program sees unchanged.
    if text.windows(3).any(|three| three == "\u{fffd}".as_bytes()) {
        return None;
    }
    let candidates = text.windows(3).filter(|three| three[1] != b'/' && !three.contains(&0));
    let count = |part: &[u8]| COMMON.windows(3).filter(|known| *known == part).count();
    let frequency =
        |three: &&[u8]| (count(three), three.iter().map(|byte| BYTE_COUNTS[usize::from(*byte)]).sum::<usize>());
    let first = candidates.clone().min_by_key(frequency)?;
    let second = candidates.rev().filter(|three| *three != first).min_by_key(frequency).unwrap_or(first);
    Some([first.try_into().ok()?, second.try_into().ok()?])
}

/// Adds an alternative that requires both trigrams. The BPF program sees a zero byte instead of a slash around the
/// given path, and within the paths that the kernel walks from leaf to root.
pub(super) fn add(table: &mut PathTrigrams, trigrams: [Trigram; 2], alternative: u32) {
    let forms = |byte| [byte, if byte == b'/' { 0 } else { byte }];
    for ([first, second, third], shift) in trigrams.into_iter().zip([0, u32::BITS]) {
        for bytes in forms(first).into_iter().flat_map(|first| forms(third).map(|third| [0, first, second, third])) {
            // Hash function of `alternatives_of_trigram` in the BPF program.
            let index = u32::from_le_bytes(bytes).wrapping_mul(2_654_435_761) >> 20;
            table.alternatives[index as usize] |= u64::from(alternative) << shift;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rarest_trigrams_are_selected() {
        assert_eq!(rarest(b"/etc/shadow"), Some([*b"dow", *b"had"]));
        assert_eq!(rarest(b"../"), Some([*b"../"; 2]));
        assert_eq!(rarest(b"a/b"), None, "the only trigram spans two components");
        assert_eq!(rarest(b"/"), None);
    }
}
