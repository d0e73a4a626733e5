//! Text files that users write: reads the encodings of common editors and shells, and replaces
//! files atomically.
//!
//! Owns: reading stack files, environment files, settings and certificates.
//! Never: guesses the meaning of invalid bytes; the error names their line.

use std::fmt;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use wsw_archive::{AtomicFile, Durability};

use super::{errors::os_text, platform};

/// Size limit, above every handwritten or generated text file (100,000 variables of 100 bytes are
/// 10 MB).
const LARGEST: u64 = 16 << 20;
/// Maximum length of a chain of symbolic links, like the kernel's.
const MOST_LINKS: usize = 40;

/// Reason why a file cannot be read as text.
#[derive(Debug)]
pub enum Unreadable {
    Io(io::Error),
    TooLarge,
    /// First invalid line, counted from 1.
    NotText(usize),
}

impl fmt::Display for Unreadable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Unreadable::Io(error) => f.write_str(&os_text(error)),
            Unreadable::TooLarge => write!(f, "larger than {} MiB", LARGEST >> 20),
            Unreadable::NotText(line) => write!(
                f,
                "invalid utf8 bytes at line {line}: save the file as UTF-8"
            ),
        }
    }
}

impl From<io::Error> for Unreadable {
    fn from(error: io::Error) -> Self {
        Unreadable::Io(error)
    }
}

/// Reads a file without its byte order mark.
pub fn read(path: impl AsRef<Path>) -> Result<String, Unreadable> {
    read_from(File::open(path)?)
}

/// Reads a text from `source`.
pub fn read_from(source: impl Read) -> Result<String, Unreadable> {
    let mut bytes = Vec::new();
    source.take(LARGEST + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > LARGEST {
        return Err(Unreadable::TooLarge);
    }
    decode(bytes)
}

/// Decodes UTF-8, or the UTF-16 that Windows PowerShell and Notepad write. Without a byte order
/// mark, UTF-16 is recognized by the zero byte beside the first character.
pub fn decode(bytes: Vec<u8>) -> Result<String, Unreadable> {
    match bytes.as_slice() {
        [0xef, 0xbb, 0xbf, text @ ..] => utf8(text.to_vec()),
        [0xff, 0xfe, text @ ..] => utf16(text, u16::from_le_bytes),
        [0xfe, 0xff, text @ ..] => utf16(text, u16::from_be_bytes),
        [1..=255, 0, ..] => utf16(&bytes, u16::from_le_bytes),
        [0, 1..=255, ..] => utf16(&bytes, u16::from_be_bytes),
        _ => utf8(bytes),
    }
}

fn utf8(bytes: Vec<u8>) -> Result<String, Unreadable> {
    String::from_utf8(bytes).map_err(|error| {
        let good = &error.as_bytes()[..error.utf8_error().valid_up_to()];
        Unreadable::NotText(1 + good.iter().filter(|byte| **byte == b'\n').count())
    })
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, Unreadable> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let mut text = String::with_capacity(bytes.len());
    for decoded in char::decode_utf16(pairs.iter().map(|pair| unit(*pair))) {
        text.push(decoded.map_err(|_| Unreadable::NotText(last_line(&text)))?);
    }
    if rest.is_empty() {
        Ok(text)
    } else {
        Err(Unreadable::NotText(last_line(&text)))
    }
}

fn last_line(text: &str) -> usize {
    1 + text.matches('\n').count()
}

/// Replaces a file atomically. Follows symbolic links; keeps owner and mode; a new file is readable
/// by its owner only.
pub fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    let target = behind_links(path)?;
    let directory = target
        .parent()
        .filter(|directory| !directory.as_os_str().is_empty())
        .unwrap_or(Path::new("."));
    let name = target.file_name().ok_or(io::ErrorKind::IsADirectory)?;
    platform::create_private_directory(directory)?;
    let temp = directory.join(format!(
        ".{}.{:08x}",
        name.to_string_lossy(),
        rand::random::<u32>()
    ));
    let new = AtomicFile::create_new(temp, 0o600)?;
    new.file().write_all(content)?;
    if let Ok(before) = fs::metadata(&target) {
        platform::keep_access(&before, new.file())?;
    }
    new.commit(&target, Durability::Content).map(drop)
}

/// Resolves a chain of links; the target may be missing.
fn behind_links(path: &Path) -> io::Result<PathBuf> {
    let mut resolved = path.to_owned();
    for _ in 0..MOST_LINKS {
        let Ok(next) = fs::read_link(&resolved) else {
            return Ok(resolved);
        };
        resolved = resolved.parent().unwrap_or(Path::new("")).join(next);
    }
    Err(io::Error::other("too many levels of symbolic links"))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};

    use super::*;

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn decodes_all_encodings_to_the_same_text() {
        let text = "a: é\r\nb: 🦀\n";
        let with_mark = format!("\u{feff}{text}");
        for bytes in [
            text.as_bytes().to_vec(),
            with_mark.as_bytes().to_vec(),
            utf16(&with_mark, u16::to_le_bytes),
            utf16(&with_mark, u16::to_be_bytes),
            utf16(text, u16::to_le_bytes),
            utf16(text, u16::to_be_bytes),
        ] {
            assert_eq!(decode(bytes.clone()).unwrap(), text, "{bytes:x?}");
        }
        assert_eq!(decode(Vec::new()).unwrap(), "");
    }

    #[test]
    fn reports_the_line_of_an_invalid_byte() {
        let line_of = |bytes: &[u8]| match decode(bytes.to_vec()) {
            Err(Unreadable::NotText(line)) => line,
            other => panic!("{bytes:x?}: {other:?}"),
        };
        assert_eq!(line_of(b"A=1\nB=\xe9t\xe9\n"), 2);
        assert_eq!(line_of(b"\xe9"), 1);
        let mut broken = utf16("\u{feff}a\nb\nc", u16::to_le_bytes);
        broken.push(b'x');
        assert_eq!(line_of(&broken), 3);
        assert_eq!(
            line_of(&[0xff, 0xfe, b'a', 0, b'\n', 0, 0x00, 0xd8, b'b', 0]),
            2
        );
    }

    #[test]
    fn replacing_keeps_links_and_mode() {
        let directory = tempfile::tempdir().unwrap();
        let at = |name: &str| directory.path().join(name);
        fs::create_dir(at("real")).unwrap();
        fs::write(at("real/file"), "old").unwrap();
        fs::set_permissions(at("real/file"), fs::Permissions::from_mode(0o640)).unwrap();
        symlink("real/file", at("one")).unwrap();
        symlink(at("one"), at("two")).unwrap();
        replace(&at("two"), b"new").unwrap();
        assert_eq!(fs::read(at("real/file")).unwrap(), b"new");
        assert_eq!(fs::metadata(at("real/file")).unwrap().mode() & 0o777, 0o640);
        assert!(at("one").is_symlink() && at("two").is_symlink());
        // Missing targets are created, also behind a link.
        symlink("later/file", at("dangling")).unwrap();
        replace(&at("dangling"), b"first").unwrap();
        assert_eq!(
            fs::metadata(at("later/file")).unwrap().mode() & 0o777,
            0o600
        );
        assert_eq!(
            fs::read_dir(at("real")).unwrap().count() + fs::read_dir(at("later")).unwrap().count(),
            2,
            "a temporary file is left"
        );
        symlink("loop", at("loop")).unwrap();
        assert!(replace(&at("loop"), b"x").is_err());
        assert!(replace(directory.path(), b"x").is_err());
    }
}
