//! Corrupted input for decoders: truncated, changed and duplicated bytes, and JSON with some values
//! replaced.
//!
//! Invariants: all mutations follow from a seed, so that a failure can be repeated; the bytes that
//! made a decoder panic are printed. `WSW_FUZZ_SECONDS=60 cargo test` tries each kind of input
//! for that long; without it a test takes a second or two. `WSW_FUZZ_SEED=7` gives other input.

use serde_json::{Map, Value};
use std::time::{Duration, Instant};

fn number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok()?.parse().ok()
}

/// Numbers the cases of one kind of input: `minimum` of them, and more until `WSW_FUZZ_SECONDS`
/// have passed.
pub fn cases(minimum: usize) -> impl Iterator<Item = usize> {
    let seconds = number("WSW_FUZZ_SECONDS");
    let end = seconds.map(|seconds| Instant::now() + Duration::from_secs(seconds));
    (0..).take_while(move |number| *number < minimum || end.is_some_and(|end| Instant::now() < end))
}

/// Input of a decoder, printed in hexadecimal if the test panics while this value exists.
#[derive(Debug)]
pub struct Input<'a> {
    /// Name of the decoder.
    pub what: &'a str,
    pub bytes: &'a [u8],
}

impl Drop for Input<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let hex: String = self
                .bytes
                .iter()
                .map(|byte| format!("{byte:02x}"))
                .collect();
            println!("{} panicked at these bytes: {hex}", self.what);
        }
    }
}

/// Generator of mutations (SplitMix64).
#[derive(Debug, Clone)]
pub struct Mutator(u64);

impl Mutator {
    /// Starts the sequence of a seed, or another one for each value of `WSW_FUZZ_SEED`.
    pub fn new(seed: u64) -> Self {
        Self(seed ^ number("WSW_FUZZ_SEED").unwrap_or(0).rotate_left(32))
    }

    /// Next pseudorandom number.
    pub fn number(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let z = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// Pseudorandom number below `end`; 0 if `end` is 0.
    pub fn below(&mut self, end: usize) -> usize {
        self.number().checked_rem(end as u64).unwrap_or(0) as usize
    }

    /// Pseudorandom bytes, fewer than `end`.
    pub fn bytes(&mut self, end: usize) -> Vec<u8> {
        (0..self.below(end)).map(|_| self.number() as u8).collect()
    }

    /// Corrupted copy of valid input; one in twenty is made of random bytes.
    pub fn mutant(&mut self, valid: &[u8]) -> Vec<u8> {
        let mut bytes = if self.below(20) == 0 {
            self.bytes(200)
        } else {
            valid.to_vec()
        };
        self.corrupt(&mut bytes);
        bytes
    }

    /// Truncates, duplicates, flips and inserts bytes, up to five changes in all.
    pub fn corrupt(&mut self, bytes: &mut Vec<u8>) {
        for _ in 0..=self.below(4) {
            let at = self.below(bytes.len().max(1));
            match self.below(6) {
                0 => bytes.truncate(at),
                1 => bytes.extend_from_within(at..),
                2 if at < bytes.len() => bytes[at] = self.number() as u8,
                3 if at < bytes.len() => bytes[at] ^= 1 << self.below(8),
                // MessagePack headers of an array, map, string or byte string of four gigabytes.
                4 => drop(bytes.splice(
                    at..at,
                    [
                        [0xdd, 0xdf, 0xdb, 0xc6][self.below(4)],
                        0xff,
                        0xff,
                        0xff,
                        0xff,
                    ],
                )),
                _ => bytes.push(self.number() as u8),
            }
        }
    }

    /// Copy of a JSON value with some values replaced by others of any type, or by values from
    /// elsewhere in it.
    pub fn json(&mut self, valid: &Value) -> Value {
        let mut value = valid.clone();
        for _ in 0..=self.below(3) {
            let positions = count(&value);
            let (at, other) = (self.below(positions), self.below(positions));
            let new = self.value(find(valid, &mut { other }));
            replace(&mut value, &mut { at }, &new);
        }
        value
    }

    fn value(&mut self, elsewhere: Option<&Value>) -> Value {
        match self.below(16) {
            0 => Value::Null,
            1 => Value::Bool(self.below(2) == 0),
            2 => (-1).into(),
            3 => i64::MIN.into(),
            4 => u64::MAX.into(),
            5 => (1_u64 << 53).into(),
            6 => 1e300.into(),
            7 => 0.5.into(),
            8 => "".into(),
            9 => [
                "\0",
                "é\u{202e}\u{1f600}",
                "../../etc",
                "-1",
                "18446744073709551616",
                "a=b=c",
                "%s%n",
                "1e9",
            ][self.below(8)]
            .into(),
            10 => "x".repeat(self.below(5_000)).into(),
            11 => Value::Array(Vec::new()),
            12 => Value::Object(Map::new()),
            13 => (0..40).fold(Value::Null, |inner, _| Value::Array(vec![inner])),
            14 => Value::Array(vec![elsewhere.cloned().unwrap_or_default(); self.below(4)]),
            _ => elsewhere.cloned().unwrap_or_default(),
        }
    }
}

fn parts(value: &Value) -> Vec<&Value> {
    match value {
        Value::Array(list) => list.iter().collect(),
        Value::Object(map) => map.values().collect(),
        _ => Vec::new(),
    }
}

fn count(value: &Value) -> usize {
    1 + parts(value).into_iter().map(count).sum::<usize>()
}

/// Value at a position in depth-first order; the outermost is 0.
fn find<'a>(value: &'a Value, at: &mut usize) -> Option<&'a Value> {
    if *at == 0 {
        return Some(value);
    }
    *at -= 1;
    parts(value).into_iter().find_map(|part| find(part, at))
}

fn replace(value: &mut Value, at: &mut usize, new: &Value) -> bool {
    if *at == 0 {
        *value = new.clone();
        return true;
    }
    *at -= 1;
    match value {
        Value::Array(list) => list.iter_mut().any(|part| replace(part, at, new)),
        Value::Object(map) => map.values_mut().any(|part| replace(part, at, new)),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_seed_repeats_and_reaches_every_position() {
        let valid = json!({"a": [1, {"b": "c"}], "d": null});
        let mutants = |seed| {
            let mut mutator = Mutator::new(seed);
            (0..2_000).map(|_| mutator.json(&valid)).collect::<Vec<_>>()
        };
        let tried = mutants(1);
        assert_eq!(tried, mutants(1));
        assert!(
            tried.iter().any(|value| !value.is_object())
                && tried.iter().any(|value| value["a"][1]["b"].is_number())
        );
        let mut mutator = Mutator::new(2);
        let tried: Vec<_> = (0..500).map(|_| mutator.mutant(b"0123456789")).collect();
        assert!(tried.iter().any(Vec::is_empty) && tried.iter().any(|bytes| bytes.len() > 12));
    }
}
