//! Stores texts that many processes share only once: paths of programs and directories, cgroups,
//! names.

use rustc_hash::FxHashSet;
use tiercel_alert::Text;
use tiercel_detection::event::Process;

/// Minimum number of texts before unused ones are removed.
const CLEANUP_MIN: usize = 1024;

/// Shared texts: at most twice as many as were in use at the latest cleanup, plus [`CLEANUP_MIN`].
#[derive(Debug, Default)]
pub(super) struct StringInterner {
    texts: FxHashSet<Text>,
    used: usize,
}

impl StringInterner {
    /// Replaces the texts of a process by the shared ones.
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
        if let Some(known) = self.texts.get(&**text) {
            text.clone_from(known);
            return;
        }

        if self.texts.len() >= 2 * self.used + CLEANUP_MIN {
            self.texts.retain(|known| Text::strong_count(known) > 1);
            self.used = self.texts.len();
        }
        self.texts.insert(text.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_are_shared_and_unused_ones_removed() {
        let mut interner = StringInterner::default();
        let process = |path: &str| Process {
            exe_path: path.into(),
            ..Process::default()
        };
        let [mut one, mut other] = ["/usr/bin/worker"; 2].map(process);
        interner.intern(&mut one);
        interner.intern(&mut other);
        assert!(Text::ptr_eq(&one.exe_path, &other.exe_path));
        (0..10_000).for_each(|number| interner.intern(&mut process(&format!("/tmp/{number}"))));
        assert!(
            interner.texts.len() <= CLEANUP_MIN + 10,
            "{}",
            interner.texts.len()
        );
        assert!(interner.texts.contains("/usr/bin/worker"));
    }
}
