//! Releases resident pages of this binary.
//!
//! Starting touches code all over a large file, the kernel maps the surroundings of each touched
//! page as well, and everything counts as resident from then on. An idle daemon uses a fraction of
//! it. Pages that are needed again are mapped again from the page cache.

#![allow(unsafe_code)]

use rustix::mm::{Advice, madvise};
use std::collections::BTreeSet;
use std::ffi::c_void;
use std::io;

/// Start and length of a mapping.
type Range = (usize, usize);

/// Unmaps the pages of this binary's code and constants; returns the size of the address space
/// covered, in bytes.
pub fn unmap_unused() -> io::Result<usize> {
    let details = std::fs::read_to_string("/proc/self/smaps")?;
    let found = own(&details, unmap_unused as *const () as usize);
    let maps = std::fs::read_to_string("/proc/self/maps")?;
    if !has_all(&maps, &found) {
        return Err(io::Error::other("/proc/self/smaps has other addresses"));
    }
    for (start, length) in &found {
        // SAFETY: the pages are not writable and identical to the file, so the next access reads
        // the same contents.
        unsafe { madvise(*start as *mut c_void, *length, Advice::LinuxDontNeed) }?;
    }
    Ok(found.iter().map(|(_, length)| length).sum())
}

/// True if the list of mappings contains these. `qemu-user` translates the addresses in this list to
/// those of the emulated binary, but not the ones in `smaps`.
fn has_all(maps: &str, found: &[Range]) -> bool {
    let ranges = maps
        .lines()
        .filter_map(|line| line.split_whitespace().next());
    let known: BTreeSet<Range> = ranges.filter_map(parsed).collect();
    found.iter().all(|range| known.contains(range))
}

/// Mappings of the file that contains `code` which are read-only and unchanged. Relocated constants
/// and a debugger's breakpoints are private pages of the process: their mappings stay. So do mappings
/// without resident pages, for which an emulated kernel reports no changed pages either.
fn own(maps: &str, code: usize) -> Vec<Range> {
    let mut found: Vec<(Range, (&str, &str), bool)> = Vec::new();
    for line in maps.lines() {
        let words: Vec<&str> = line.split_whitespace().collect();
        if let [range, rights, _, device, inode, ..] = words.as_slice()
            && let Some(range) = parsed(range)
        {
            found.push((
                range,
                (device, inode),
                !rights.contains('w') && *inode != "0",
            ));
        } else if let [name, kib, "kB"] = words.as_slice()
            && let Some((_, _, is_clean)) = found.last_mut()
        {
            *is_clean &= match *name {
                "Rss:" => *kib != "0",
                "Anonymous:" => *kib == "0",
                _ => true,
            };
        }
    }
    let file = found
        .iter()
        .find(|((start, length), ..)| (*start..start + length).contains(&code))
        .map(|(_, file, _)| *file);
    found
        .into_iter()
        .filter(|(_, of, is_clean)| *is_clean && Some(*of) == file)
        .map(|(range, ..)| range)
        .collect()
}

/// Parses `55de5e505000-55de61075000`.
fn parsed(range: &str) -> Option<Range> {
    let (start, end) = range.split_once('-')?;
    let [start, end] = [start, end].map(|text| usize::from_str_radix(text, 16).ok());
    Some((start?, end?.checked_sub(start?)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selects_only_clean_pages_of_the_binary() {
        let resident = |range: &str, rights: &str, inode: u32, resident: u32, anonymous: u32| {
            format!(
                "{range} {rights} 00000000 08:01 {inode}      /usr/bin/a b\nSize:  4 kB\nRss: {resident} kB\nAnonymous:     {anonymous} kB\nVmFlags: rd ex mr mw me\n"
            )
        };
        let map = |range: &str, rights: &str, inode: u32, anonymous: u32| {
            resident(range, rights, inode, 4, anonymous)
        };
        let maps = [
            map("1000-2000", "r--p", 7, 0),
            map("2000-5000", "r-xp", 7, 0),
            map("5000-6000", "r--p", 7, 4),
            map("6000-7000", "rw-p", 7, 0),
            map("8000-9000", "r-xp", 8, 0),
            map("9000-a000", "r--p", 0, 0),
            resident("a000-b000", "r--p", 7, 0, 0),
        ];
        assert_eq!(
            own(&maps.concat(), 0x2345),
            [(0x1000, 0x1000), (0x2000, 0x3000)]
        );
        assert_eq!(own(&maps.concat(), 0x100), []);
    }

    #[test]
    fn refuses_addresses_of_an_emulator() {
        let maps = "1000-2000 r--p 00000000 08:01 7 /a\n2000-5000 r-xp 00001000 08:01 7 /a\n";
        assert!(has_all(maps, &[(0x1000, 0x1000), (0x2000, 0x3000)]));
        assert!(!has_all(maps, &[(0x2000, 0x1000), (0x3000, 0x3000)]));
    }

    #[test]
    fn program_continues_after_unmapping() {
        for _ in 0..3 {
            assert!(unmap_unused().unwrap() > 0);
        }
    }
}
