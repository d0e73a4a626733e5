//! Sections of modules and components as bytes, for copies that change a few of them.

use wasmtime::wasmparser::{BinaryReader, Result};

/// Magic number and version.
const HEADER: usize = 8;
/// Version field of a core module; components have another one.
const CORE_VERSION: &[u8] = &[1, 0, 0, 0];
/// Sections of a core module.
pub const CUSTOM: u8 = 0;
pub const MEMORY: u8 = 5;
pub const GLOBAL: u8 = 6;
pub const CODE: u8 = 10;
pub const DATA: u8 = 11;
pub const DATA_COUNT: u8 = 12;
/// Sections of a component that contain another file.
pub const CORE_MODULE: u8 = 1;
pub const COMPONENT: u8 = 4;
/// Nested components of a file. Tools create two or three levels; each one copies its content
/// again.
pub const MAX_DEPTH: usize = 32;

/// The id and the content of each section of a file. Stop at the first error.
pub struct Sections<'a> {
    pub header: &'a [u8],
    reader: BinaryReader<'a>,
}

impl<'a> Sections<'a> {
    pub fn read(bytes: &'a [u8]) -> Result<Self> {
        let mut reader = BinaryReader::new(bytes, 0);
        let header = reader.read_bytes(HEADER)?;
        Ok(Self { header, reader })
    }

    pub fn is_core(&self) -> bool {
        self.header.ends_with(CORE_VERSION)
    }

    fn take_one(&mut self) -> Result<(u8, &'a [u8])> {
        let (id, size) = (self.reader.read_u8()?, self.reader.read_var_u32()?);
        let size = usize::try_from(size).unwrap_or(usize::MAX);
        Ok((id, self.reader.read_bytes(size)?))
    }
}

impl<'a> Iterator for Sections<'a> {
    type Item = Result<(u8, &'a [u8])>;

    fn next(&mut self) -> Option<Self::Item> {
        (!self.reader.eof()).then(|| self.take_one())
    }
}

pub fn section(out: &mut Vec<u8>, id: u8, content: &[u8]) {
    out.push(id);
    // Files and their copies are far smaller than 4 GiB.
    write_number(out, u32::try_from(content.len()).unwrap_or(u32::MAX));
    out.extend_from_slice(content);
}

/// Writes a number in LEB128: 7 bits per byte, the lowest first.
pub fn write_number(out: &mut Vec<u8>, mut number: u32) {
    loop {
        let [low, ..] = number.to_le_bytes();
        number >>= 7;
        if number == 0 {
            out.push(low & 0x7f);
            return;
        }
        out.push(low | 0x80);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_written_as_read() {
        for number in [0, 1, 127, 128, 16_384, u32::MAX] {
            let mut out = Vec::new();
            write_number(&mut out, number);
            let mut reader = BinaryReader::new(&out, 0);
            assert_eq!(reader.read_var_u32().unwrap(), number);
            assert!(reader.eof());
        }
    }
}
