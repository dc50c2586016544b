//! Runs a check on generated inputs, and minimizes the first input that fails.

use std::fmt::Debug;
use std::panic::{self, AssertUnwindSafe};
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::time::{Duration, Instant};

use crate::Generator;

/// A case that takes longer than this is considered hung.
const CASE_TIMEOUT: Duration = Duration::from_secs(60);
const SHRINK_TIMEOUT: Duration = Duration::from_secs(20);

/// Checks `case_count` fixed inputs, or random inputs for `TIERCEL_FUZZ_SECONDS` if that is set.
/// `TIERCEL_FUZZ_SEED` sets the first seed and prints each input, which helps after an abort.
///
/// `check` returns whether the input was valid enough to get past the first parser.
///
/// # Panics
///
/// Panics if `check` panics, even inside `tiercel_panic::contain`, or if few inputs are valid.
pub fn run<T: Debug>(
    case_count: u64,
    generate: impl Fn(&mut Generator) -> T,
    check: impl Fn(&T) -> bool,
) {
    let duration = variable("TIERCEL_FUZZ_SECONDS").map(Duration::from_secs);
    let replay_seed = variable("TIERCEL_FUZZ_SEED");
    let first_seed = replay_seed.unwrap_or(duration.map_or(0, |_| rand::random::<u64>() / 2));
    eprintln!("starting with TIERCEL_FUZZ_SEED={first_seed}");

    let started = Instant::now();
    let (mut cases, mut valid) = (0, 0);
    while duration.map_or(cases < case_count, |duration| started.elapsed() < duration) {
        let seed = first_seed + cases;
        let mut generator = Generator::from_seed(seed);
        let input = generate(&mut generator);
        if replay_seed.is_some() {
            eprintln!("seed {seed}: {input:?}");
        }

        let Some(is_valid) = try_check(seed, || check(&input)) else {
            let choices = shrink(generator.choices, |choices| {
                let input = generate(&mut Generator::from_choices(choices));
                try_check(seed, || check(&input)).is_none()
            });
            let input = generate(&mut Generator::from_choices(&choices));
            try_check(seed, || check(&input));
            panic!("failed with TIERCEL_FUZZ_SEED={seed}; minimized input: {input:?}");
        };
        cases += 1;
        valid += u64::from(is_valid);
    }

    eprintln!(
        "ran {cases} cases in {:.1?}; {valid} were valid",
        started.elapsed()
    );
    assert!(
        valid * 4 >= cases,
        "too few inputs are valid; update the generator"
    );
}

fn variable(name: &str) -> Option<u64> {
    let value = std::env::var(name).ok()?;
    Some(
        value
            .parse()
            .unwrap_or_else(|_| panic!("{name} must be a number")),
    )
}

/// Returns `None` if `check` panics, and aborts the process if it hangs.
fn try_check(seed: u64, check: impl FnOnce() -> bool) -> Option<bool> {
    let (_running, finished) = sync_channel::<()>(0);
    std::thread::spawn(move || {
        if finished.recv_timeout(CASE_TIMEOUT) == Err(RecvTimeoutError::Timeout) {
            eprintln!("timed out with TIERCEL_FUZZ_SEED={seed}");
            std::process::abort();
        }
    });

    let result = panic::catch_unwind(AssertUnwindSafe(check)).ok();
    let contained = tiercel_panic::take_contained();
    result.filter(|_| contained.count == 0)
}

/// Removes and zeroes runs of choices for as long as the input still fails.
fn shrink(mut choices: Vec<usize>, fails: impl Fn(&[usize]) -> bool) -> Vec<usize> {
    let hook = panic::take_hook();
    panic::set_hook(Box::new(|_| {}));

    let deadline = Instant::now() + SHRINK_TIMEOUT;
    for length in [1024, 256, 64, 16, 8, 4, 3, 2, 1].repeat(2) {
        let mut end = choices.len();
        while end > 0 && Instant::now() < deadline {
            let start = end.saturating_sub(length);
            let removed = [&choices[..start], &choices[end..]].concat();
            let zeroed = [&choices[..start], &vec![0; end - start], &choices[end..]].concat();
            let mut candidates = [removed, zeroed].into_iter();
            let simpler = candidates.find(|candidate| *candidate != choices && fails(candidate));
            choices = simpler.unwrap_or(choices);
            end = start;
        }
    }

    panic::set_hook(hook);
    choices
}
