//! Rate limiting for host lookups.

/// A lookup takes about 0.2ms, so this caps lookups at 2% of a core.
const LOOKUPS_PER_SECOND: u32 = 100;

const SECOND_NS: u64 = 1_000_000_000;

/// A fixed-window rate limiter that enforces [`LOOKUPS_PER_SECOND`].
#[derive(Debug, Default)]
pub(super) struct LookupBudget {
    second: u64,
    count: u32,
}

impl LookupBudget {
    /// Counts one lookup; returns `false` if the limit is exceeded.
    pub(super) fn try_take(&mut self, now_ns: u64) -> bool {
        let second = now_ns / SECOND_NS;
        if second != self.second {
            *self = Self { second, count: 0 };
        }

        self.count += 1;
        self.count <= LOOKUPS_PER_SECOND
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn budget_resets_every_second() {
        let mut budget = LookupBudget::default();
        let granted = |budget: &mut LookupBudget, now_ns| {
            (0..1_000).filter(|_| budget.try_take(now_ns)).count()
        };
        assert_eq!(granted(&mut budget, 5), 100);
        assert_eq!(granted(&mut budget, SECOND_NS - 1), 0);
        assert_eq!(granted(&mut budget, SECOND_NS), 100);
    }
}
