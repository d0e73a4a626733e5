//! A context as the tar file that `docker context import` reads and `docker context export` writes.

use super::files::{Context, Keys, META};
use std::io::{self, Read};

/// Size of an archive; one with a certificate has a few kilobytes.
const MAX_BYTES: u64 = 10 << 20;
const KEYS: &str = "tls/docker/";

impl Context {
    pub fn pack(&self, name: &str) -> io::Result<Vec<u8>> {
        let meta = self.meta(name);
        let keys = self.keys.files();
        let keys = keys.map(|(file, text)| (format!("{KEYS}{file}"), text));
        let mut archive = tar::Builder::new(Vec::new());
        for (path, text) in [(META.to_owned(), meta.as_str())].into_iter().chain(keys) {
            let mut header = tar::Header::new_ustar();
            header.set_entry_type(tar::EntryType::Regular);
            header.set_mode(0o600);
            header.set_size(text.len() as u64);
            archive.append_data(&mut header, path, text.as_bytes())?;
        }
        archive.into_inner()
    }

    /// Reads the files that it knows. No path of the archive becomes one on disk.
    pub fn unpack(source: impl Read) -> io::Result<Self> {
        let mut bytes = Vec::new();
        source.take(MAX_BYTES).read_to_end(&mut bytes)?;
        let why = match bytes.as_slice() {
            [] => "it is empty",
            [0xff, 0xfe, ..] => "a shell has saved it as text; redirect the output as bytes",
            _ => "it is not a context in a tar file",
        };
        let found = Self::read_entries(&bytes).ok().flatten();
        found.ok_or_else(|| io::Error::other(why))
    }

    fn read_entries(bytes: &[u8]) -> io::Result<Option<Self>> {
        let (mut context, mut keys) = (None, Keys::default());
        // Docker ends its archive with the last byte of a file.
        let padded = bytes.chain(&[0; 1_024][..]);
        for entry in tar::Archive::new(padded).entries()? {
            let mut entry = entry?;
            if entry.raw_file_position().saturating_add(entry.size()) > bytes.len() as u64 {
                return Ok(None);
            }
            let path = entry.path()?.to_string_lossy().into_owned();
            let path = path.trim_start_matches("./");
            let mut text = String::new();
            let target = match path.strip_prefix(KEYS) {
                Some("ca.pem") => &mut keys.authority,
                Some("cert.pem") => &mut keys.certificate,
                Some("key.pem") => &mut keys.key,
                None if path == META => &mut text,
                _ => continue,
            };
            target.clear();
            entry.read_to_string(target)?;
            context = context.or_else(|| Some(Self::from_meta(text.as_bytes()).ok()?.1));
        }
        let is_paired = keys.certificate.is_empty() == keys.key.is_empty();
        let context = context.filter(|_| is_paired);
        Ok(context.map(|context| Self { keys, ..context }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn context() -> Context {
        Context {
            host: "tcp://far.test:2376".into(),
            description: "ana".into(),
            is_unverified: false,
            keys: Keys {
                authority: "A".into(),
                certificate: "C".into(),
                key: "K".repeat(600),
            },
        }
    }

    #[test]
    fn reads_what_it_writes_and_refuses_a_part_of_it() {
        let packed = context().pack("ana").unwrap();
        assert_eq!(Context::unpack(packed.as_slice()).unwrap(), context());
        let unpadded = &packed[..7 * 512 + 600];
        assert_eq!(Context::unpack(unpadded).unwrap(), context());
        // Within the key, and before it.
        for length in [0, 100, 6 * 512, 7 * 512 + 9] {
            assert!(Context::unpack(&packed[..length]).is_err(), "{length}");
        }
    }

    proptest! {
        #[test]
        fn damaged_archives_do_not_panic(at in 0..4_096_usize, byte: u8) {
            let mut packed = context().pack("ana").unwrap();
            packed[at] = byte;
            let _ = Context::unpack(packed.as_slice());
        }
    }
}
