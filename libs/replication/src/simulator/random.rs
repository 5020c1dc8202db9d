//! Random numbers that depend on the seed alone.

/// A generator of random numbers (`SplitMix64`).
#[derive(Clone, Debug)]
pub struct Random(u64);

impl Random {
    /// Begins a sequence. Each part of a history has its own, so that a removed step changes little of the rest.
    pub const fn new(seed: u64, part: u64) -> Self {
        Self(seed ^ part.wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(17))
    }

    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let z = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// Returns a number from `from` on and below `to`.
    pub fn range(&mut self, from: i64, to: i64) -> i64 {
        let width = to.abs_diff(from).max(1);
        from.saturating_add_unsigned(self.next() % width)
    }

    /// Returns true `permille` times out of 1,000.
    pub fn chance(&mut self, permille: i64) -> bool {
        self.range(0, 1_000) < permille
    }

    /// Returns one of the items.
    pub fn pick<T: Copy>(&mut self, items: &[T]) -> Option<T> {
        let index = self.next() % (items.len() as u64).max(1);
        items.get(usize::try_from(index).ok()?).copied()
    }
}
