//! Repeated measurements.

use std::fmt;
use std::time::{Duration, Instant};

/// Durations of the same work, the shortest first.
#[derive(Clone, Debug, Default)]
pub struct Sample {
    sorted: Vec<Duration>,
}

impl Sample {
    /// Takes measurements in any order.
    #[must_use]
    pub fn new(mut times: Vec<Duration>) -> Self {
        times.sort_unstable();
        Self { sorted: times }
    }

    /// Measures `work` with a new input each time. The time to create the input and to drop the result does not count.
    pub fn of<I, O>(times: usize, mut input: impl FnMut() -> I, mut work: impl FnMut(&mut I) -> O) -> Self {
        let mut taken = Vec::with_capacity(times);
        for _ in 0..times {
            let mut given = input();
            let start = Instant::now();
            let out = work(&mut given);
            taken.push(start.elapsed());
            drop(std::hint::black_box(out));
        }
        Self::new(taken)
    }

    /// Divides each duration by `parts`.
    #[must_use]
    pub fn per(self, parts: u32) -> Self {
        Self { sorted: self.sorted.into_iter().map(|time| time / parts.max(1)).collect() }
    }

    /// The shortest.
    #[must_use]
    pub fn min(&self) -> Duration {
        self.sorted.first().copied().unwrap_or_default()
    }

    /// The median.
    #[must_use]
    pub fn median(&self) -> Duration {
        self.sorted.get(self.sorted.len() / 2).copied().unwrap_or_default()
    }

    /// The longest.
    #[must_use]
    pub fn max(&self) -> Duration {
        self.sorted.last().copied().unwrap_or_default()
    }
}

impl fmt::Display for Sample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} / {} / {}", short(self.min()), short(self.median()), short(self.max()))
    }
}

/// A duration with three digits and its unit.
#[must_use]
pub fn short(time: Duration) -> String {
    let seconds = time.as_secs_f64();
    let (value, unit) = match seconds {
        s if s >= 1.0 => (s, "s"),
        s if s >= 1e-3 => (s * 1e3, "ms"),
        s => (s * 1e6, "µs"),
    };
    let digits = if value >= 100.0 { 0 } else { usize::from(value < 10.0) + 1 };
    format!("{value:.digits$} {unit}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_shown_with_three_digits() {
        for (micros, shown) in [(3, "3.00 µs"), (1_234, "1.23 ms"), (56_789, "56.8 ms"), (612_000, "612 ms")] {
            assert_eq!(short(Duration::from_micros(micros)), shown);
        }
        assert_eq!(short(Duration::from_secs(12)), "12.0 s");
    }

    #[test]
    fn minimum_median_and_maximum_do_not_depend_on_the_order() {
        let ms = |list: &[u64]| Sample::new(list.iter().map(|ms| Duration::from_millis(*ms)).collect());
        assert_eq!(ms(&[9, 1, 5]).to_string(), "1.00 ms / 5.00 ms / 9.00 ms");
        assert_eq!(ms(&[]).median(), Duration::ZERO);
    }
}
