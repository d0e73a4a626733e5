//! Content of a new secret or config: the bytes of a file or of standard input, unchanged.

use std::{
    fs::File,
    io::{self, Read},
};

use wsw_api::payload::PayloadKind;

use crate::errors::os_text;

/// Reads the file that a command names, or standard input for `-`. Errors have docker's texts.
pub fn read(kind: PayloadKind, name: &str) -> Result<Vec<u8>, String> {
    let (source, read) = match name {
        "" => return Err(format!("{} file is required", kind.as_str())),
        "-" => {
            let read = limited(kind, io::stdin().lock());
            let read = read.map_err(|error| format!("read /dev/stdin: {}", os_text(&error)));
            ("STDIN", read)
        }
        path => (path, of_file(kind, path)),
    };
    match read {
        Err(why) => Err(format!("error reading from {source}: {why}")),
        Ok(bytes) if bytes.is_empty() => Err(format!("error reading from {source}: data is empty")),
        Ok(bytes) => Ok(bytes),
    }
}

/// Reads a file; the error names its path.
pub fn of_file(kind: PayloadKind, path: &str) -> Result<Vec<u8>, String> {
    let file = File::open(path).map_err(|error| format!("open {path}: {}", os_text(&error)))?;
    limited(kind, file).map_err(|error| format!("read {path}: {}", os_text(&error)))
}

/// Reads at most twice the permitted size: the daemon refuses larger content, and a device or pipe
/// may be endless.
fn limited(kind: PayloadKind, source: impl Read) -> io::Result<Vec<u8>> {
    let most = 2 * kind.max_bytes() as u64;
    let mut bytes = Vec::new();
    source.take(most).read_to_end(&mut bytes)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_bytes_unchanged() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().to_str().unwrap();
        // Neither a byte order mark nor UTF-16 nor a final line break is changed.
        for bytes in [
            &b"\xef\xbb\xbfa\r\n"[..],
            b"\xff\xfea\x00\n\x00",
            b"\x00\x80\xff\n\n",
        ] {
            std::fs::write(path, bytes).unwrap();
            assert_eq!(read(PayloadKind::Secret, path).unwrap(), bytes);
        }
    }

    #[test]
    fn refuses_missing_and_empty_content() {
        let directory = tempfile::tempdir().unwrap();
        let at = |name: &str| directory.path().join(name).to_str().unwrap().to_owned();
        std::fs::write(at("empty"), "").unwrap();
        let refused = |name: &str| read(PayloadKind::Config, name).unwrap_err();
        assert_eq!(refused(""), "config file is required");
        let (missing, empty) = (at("missing"), at("empty"));
        assert_eq!(
            refused(&missing),
            format!("error reading from {missing}: open {missing}: no such file or directory")
        );
        assert_eq!(
            refused(&empty),
            format!("error reading from {empty}: data is empty")
        );
    }

    #[test]
    fn stops_reading_an_endless_source() {
        let read = limited(PayloadKind::Secret, io::repeat(1)).unwrap();
        assert_eq!(read.len(), 2 * PayloadKind::Secret.max_bytes());
    }
}
