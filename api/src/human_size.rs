//! Human-readable sizes, shared by the progress of transfers and the client's tables.

use crate::template::numbers::significant;

const DECIMAL: [&str; 9] = ["B", "kB", "MB", "GB", "TB", "PB", "EB", "ZB", "YB"];
const BINARY: [&str; 9] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB", "ZiB", "YiB"];

fn scaled(mut size: f64, base: f64, units: [&'static str; 9]) -> (f64, &'static str) {
    let mut at = 0;
    while size >= base && at < units.len() - 1 {
        size /= base;
        at += 1;
    }
    (size, units[at])
}

/// Formats a size like "1.5MB": powers of 1000, four digits.
pub fn human_size(size: f64) -> String {
    human_size_digits(size, 4)
}

/// Like [`human_size`], with another number of digits.
pub fn human_size_digits(size: f64, digits: usize) -> String {
    let (size, unit) = scaled(size, 1000.0, DECIMAL);
    format!("{}{unit}", significant(size, digits))
}

/// Formats a size like "512MiB": powers of 1024.
pub fn bytes_size(size: f64) -> String {
    let (size, unit) = scaled(size, 1024.0, BINARY);
    format!("{}{unit}", significant(size, 4))
}
