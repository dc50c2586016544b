//! Structure-aware fuzzing for the `generated_*` tests.
//!
//! A test passes two functions to [`run`]: one builds an input from a [`Generator`], and the other
//! checks it. The generator records its random choices, and the runner minimizes a failing input by
//! replaying fewer and smaller choices. Choice 0 must therefore be the simplest, and must not
//! recurse.
//!
//! `make test-integration` runs a few cases with fixed seeds. `make fuzz` runs random cases, with a
//! dictionary.

mod language;
mod runner;
mod text;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tiercel_detection::field::FieldId;

pub use runner::run;

/// After this many choices, all others are 0, which ends any recursion.
const CHOICES_MAX: usize = 20_000;

/// The source of randomness for one input.
#[derive(Debug, Default)]
pub struct Generator {
    /// `None` when replaying.
    random: Option<StdRng>,
    choices: Vec<usize>,
    position: usize,
    texts: Vec<String>,
    fields: Vec<(FieldId, String)>,
}

impl Generator {
    fn from_seed(seed: u64) -> Self {
        Self {
            random: Some(StdRng::seed_from_u64(seed)),
            ..Self::default()
        }
    }

    fn from_choices(choices: &[usize]) -> Self {
        Self {
            choices: choices.to_vec(),
            ..Self::default()
        }
    }

    pub fn below(&mut self, limit: usize) -> usize {
        if let Some(random) = self.random.as_mut().filter(|_| self.position < CHOICES_MAX) {
            self.choices.push(random.random_range(0..limit));
        }
        let choice = self
            .choices
            .get(self.position)
            .map_or(0, |choice| choice % limit);
        self.position += 1;
        choice
    }

    pub fn chance(&mut self, percent: usize) -> bool {
        self.below(100) >= 100 - percent
    }

    pub fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())].clone()
    }

    pub fn list<T>(&mut self, mean_length: usize, item: impl Fn(&mut Self) -> T) -> Vec<T> {
        std::iter::from_fn(|| (self.below(mean_length + 1) > 0).then(|| item(self))).collect()
    }

    pub fn non_empty_list<T>(
        &mut self,
        mean_length: usize,
        item: impl Fn(&mut Self) -> T,
    ) -> Vec<T> {
        let mut items = vec![item(self)];
        items.extend(self.list(mean_length - 1, item));
        items
    }
}
