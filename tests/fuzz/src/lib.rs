//! Runs a parser on random input: a thousand cases in the tests, and more in `make fuzz`. A failure is shrunk.

use std::time::{Duration, Instant};

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::{Config, RngSeed, TestCaseResult, TestRunner};

#[allow(clippy::print_stdout, reason = "what a long run did")]
pub fn fuzz<S: Strategy>(input: &S, holds: impl Fn(S::Value) -> TestCaseResult) -> anyhow::Result<()> {
    let (first, time, began) =
        (switch("FUZZ_SEED", 1)?, Duration::from_secs(switch("FUZZ_SECONDS", 0)?), Instant::now());
    for seed in first..u64::MAX {
        let config =
            Config { cases: 1000, rng_seed: RngSeed::Fixed(seed), failure_persistence: None, ..Config::default() };
        TestRunner::new(config).run(input, &holds).map_err(|error| anyhow::anyhow!("SEED={seed}: {error}"))?;
        if began.elapsed() >= time {
            println!("{},000 cases from SEED={first}", seed - first + 1);
            break;
        }
    }
    Ok(())
}

/// Up to so many of the pieces between the bars.
pub fn text(pieces: &'static str, most: usize) -> impl Strategy<Value = String> {
    vec(select(pieces.split('|').collect::<Vec<_>>()), 0..=most).prop_map(|pieces| pieces.concat())
}

/// A sample in which a few short stretches are replaced by the pieces between the bars.
pub fn damaged(sample: &'static str, pieces: &'static str) -> impl Strategy<Value = Vec<u8>> {
    vec((any::<Index>(), 0..12_usize, text(pieces, 2)), 1..4).prop_map(|changes| {
        let mut bytes = sample.as_bytes().to_vec();
        for (place, length, piece) in changes {
            let start = place.index(bytes.len() + 1);
            bytes.splice(start..bytes.len().min(start + length), piece.bytes());
        }
        bytes
    })
}

#[expect(clippy::disallowed_methods, reason = "`make fuzz` sets these variables")]
fn switch(name: &str, default: u64) -> anyhow::Result<u64> {
    Ok(std::env::var(name).map_or(Ok(default), |text| text.parse())?)
}
