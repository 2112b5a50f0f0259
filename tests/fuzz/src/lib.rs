//! Fuzz targets: for any input, a decoder must return a value or a helpful error.
//!
//! Decoders must not panic, overflow, or use much memory or time. Decoded values are encoded and
//! decoded again, and must stay the same. Random bytes would mostly fail because of their
//! checksums, so most targets can correct them first ([`Input::is_sealed`]).
//!
//! `scripts/fuzz` runs the targets with libFuzzer. The tests of this crate run the seeds, and
//! random changes of them without the guidance of coverage.

mod commands;
mod configuration;
mod cursor;
mod filter;
mod journal;
mod policy_file;
mod proxy;
mod proxy_framing;
mod records;
mod snapshot;
mod wire;

use brama_core::FeatureLevel;

/// A group of decoders.
#[derive(Debug)]
pub struct Target {
    /// The name for `scripts/fuzz`.
    pub name: &'static str,
    /// The initial inputs.
    pub seeds: fn() -> Vec<Vec<u8>>,
    /// Decodes an input. Panics if a check fails.
    pub run: fn(&[u8]),
}

/// All targets.
pub static TARGETS: [Target; 11] = [
    wire::TARGET,
    commands::TARGET,
    records::TARGET,
    journal::TARGET,
    snapshot::TARGET,
    cursor::TARGET,
    filter::TARGET,
    configuration::TARGET,
    policy_file::TARGET,
    proxy::TARGET,
    proxy_framing::TARGET,
];

/// The target with this name.
pub fn target(name: &str) -> Option<&'static Target> {
    TARGETS.iter().find(|target| target.name == name)
}

/// An input whose first byte determines the decoder for the others.
#[derive(Clone, Copy)]
struct Input<'a> {
    kind: u8,
    bytes: &'a [u8],
}

impl<'a> Input<'a> {
    fn read(input: &'a [u8]) -> Option<Self> {
        let (&kind, bytes) = input.split_first()?;
        Some(Self { kind, bytes })
    }

    /// The number of the decoder, out of `kinds`.
    fn kind(self, kinds: u8) -> u8 {
        (self.kind & 0x7f) % kinds
    }

    /// Whether checksums are corrected before decoding.
    fn is_sealed(self) -> bool {
        self.kind >= 0x80
    }
}

/// Creates an input for [`Input::read`].
fn input(kind: u8, is_sealed: bool, bytes: &[u8]) -> Vec<u8> {
    [&[kind | u8::from(is_sealed) << 7], bytes].concat()
}

/// Splits off the first part of an input. Each part but the last has its length before it.
fn split(bytes: &[u8]) -> (&[u8], &[u8]) {
    let Some((length, rest)) = bytes.split_first_chunk() else {
        return (bytes, &[]);
    };
    rest.split_at(rest.len().min(u16::from_le_bytes(*length).into()))
}

/// Creates a part for [`split`].
fn part(bytes: &[u8]) -> Vec<u8> {
    let length = u16::try_from(bytes.len()).expect("a short seed");
    [&length.to_le_bytes(), bytes].concat()
}

/// The recorded bytes of this kind that releases have written, for all feature levels.
fn pinned(kind: &str) -> Vec<Vec<u8>> {
    let levels = 1..=FeatureLevel::NEWEST.number();
    let levels = levels.map(|level| project_file(&format!("crates/core/src/format/pinned/level_{level}")));
    let levels: Vec<String> = levels.collect();
    let lines = levels.iter().flat_map(|level| level.lines());
    let of_kind = lines.filter(|line| line.split(' ').next() == Some(kind));
    let digits = of_kind.filter_map(|line| line.split(' ').next_back());
    digits
        .map(|digits| hex::decode(digits).expect("hexadecimal digits"))
        .collect()
}

/// Reads a file of the project. The seeds are not compiled into this crate, because a package
/// contains only its own files.
fn project_file(path: &str) -> String {
    let path = format!("{}/../../{path}", env!("CARGO_MANIFEST_DIR"));
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// Checks that an error contains a readable message.
fn assert_readable(error: &str) {
    assert!(
        error.chars().filter(|c| c.is_alphabetic()).count() > 5,
        "{error:?}"
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_seed_holds() {
        for target in &TARGETS {
            let seeds = (target.seeds)();
            assert!(!seeds.is_empty(), "{}", target.name);
            for seed in seeds {
                assert!(
                    seed.len() <= 8192,
                    "a seed of {} has {} bytes",
                    target.name,
                    seed.len()
                );
                (target.run)(&seed);
            }
        }
    }

    /// Makes one to four changes. The same `number` gives the same input.
    fn changed(seeds: &[Vec<u8>], number: u64) -> Vec<u8> {
        let mut draws = 0_u64;
        let mut below = |limit: usize| {
            draws += 1;
            xxhash_rust::xxh3::xxh3_64_with_seed(&draws.to_le_bytes(), number) as usize % limit
        };
        let mut input = seeds[below(seeds.len())].clone();
        for _ in 0..=below(4) {
            let at = below(input.len() + 1);
            let end = input.len().min(at + 1 + below(8));
            let other = &seeds[below(seeds.len())];
            let (removed, inserted) = match below(6) {
                0 => (at..input.len(), Vec::new()),
                1 => (at..end, Vec::new()),
                2 => (at..end, vec![[0, 0x7f, 0x80, 0xff][below(4)]; end - at]),
                3 => (
                    at..at,
                    other[below(other.len() + 1)..].iter().take(16).copied().collect(),
                ),
                _ => (at..input.len().min(at + 1), vec![below(256) as u8]),
            };
            input.splice(removed, inserted);
        }
        input
    }

    #[test]
    fn changed_seeds_hold() {
        for target in &TARGETS {
            let seeds = (target.seeds)();
            for number in 0..2000 {
                let input = changed(&seeds, number);
                let result = std::panic::catch_unwind(|| (target.run)(&input));
                assert!(result.is_ok(), "{}: {}", target.name, hex::encode(input));
            }
        }
    }
}
