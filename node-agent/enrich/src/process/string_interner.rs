//! Deduplicates strings that many processes share: names, executable paths, directories and
//! cgroups.

use rustc_hash::FxHashSet;
use tiercel_alert::Text;
use tiercel_detection::event::Process;

/// Minimum number of strings before unused ones are removed.
const CLEANUP_THRESHOLD_MIN: usize = 1024;

/// Holds at most twice as many strings as were live at the last cleanup, plus
/// [`CLEANUP_THRESHOLD_MIN`].
#[derive(Debug, Default)]
pub(super) struct StringInterner {
    strings: FxHashSet<Text>,
    live_at_cleanup: usize,
}

impl StringInterner {
    /// Replaces a process's strings with interned copies.
    pub(super) fn intern(&mut self, process: &mut Process) {
        for text in [
            &mut process.name,
            &mut process.exe,
            &mut process.exe_path,
            &mut process.cwd,
            &mut process.cgroup,
        ] {
            self.intern_text(text);
        }
    }

    fn intern_text(&mut self, text: &mut Text) {
        if let Some(interned) = self.strings.get(&**text) {
            text.clone_from(interned);
            return;
        }

        if self.strings.len() >= 2 * self.live_at_cleanup + CLEANUP_THRESHOLD_MIN {
            self.strings
                .retain(|interned| Text::strong_count(interned) > 1);
            self.live_at_cleanup = self.strings.len();
        }
        self.strings.insert(text.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_strings_and_drops_unused() {
        let mut interner = StringInterner::default();
        let process = |path: &str| Process {
            exe_path: path.into(),
            ..Process::default()
        };
        let [mut first, mut second] = ["/usr/bin/worker"; 2].map(process);
        interner.intern(&mut first);
        interner.intern(&mut second);
        assert!(Text::ptr_eq(&first.exe_path, &second.exe_path));
        (0..10_000).for_each(|number| interner.intern(&mut process(&format!("/tmp/{number}"))));
        assert!(
            interner.strings.len() <= CLEANUP_THRESHOLD_MIN + 10,
            "{}",
            interner.strings.len()
        );
        assert!(interner.strings.contains("/usr/bin/worker"));
    }
}
