//! Copies of modules and components without their code. They have the same imports, exports and
//! types, but compile in a small part of the time.
//!
//! Each function body becomes a single `unreachable`, which is valid for every type. Data segments
//! are left out, because only code refers to them.

use super::input::Error;
use wasmtime::wasmparser::{self, BinaryReader};

/// Magic number and version.
const HEADER: usize = 8;
/// Sections of a core module.
const CUSTOM: u8 = 0;
const CODE: u8 = 10;
const DATA: u8 = 11;
const DATA_COUNT: u8 = 12;
/// Sections of a component that contain another file.
const CORE_MODULE: u8 = 1;
const COMPONENT: u8 = 4;
/// Version field of a core module; components have another one.
const CORE_VERSION: &[u8] = &[1, 0, 0, 0];
/// Size of the body, no locals, `unreachable`, `end`.
const BODY: [u8; 4] = [3, 0, 0, 0x0b];
/// Nested components of a file. Tools create two or three levels; each one copies its content
/// again.
const MAX_DEPTH: usize = 32;

/// Copies a valid module or component.
pub fn skeleton(bytes: &[u8]) -> Result<Vec<u8>, Error> {
    copy(bytes, MAX_DEPTH).map_err(|error| Error::Invalid(error.to_string()))
}

fn copy(bytes: &[u8], depth: usize) -> wasmparser::Result<Vec<u8>> {
    let mut reader = BinaryReader::new(bytes, 0);
    let header = reader.read_bytes(HEADER)?;
    let is_core = header.ends_with(CORE_VERSION);
    let mut out = header.to_vec();
    while !reader.eof() {
        let id = reader.read_u8()?;
        let size = reader.read_var_u32()?;
        let content = reader.read_bytes(usize::try_from(size).unwrap_or(usize::MAX))?;
        match id {
            CUSTOM => {}
            DATA | DATA_COUNT if is_core => {}
            CODE if is_core => section(&mut out, id, &empty_bodies(content)?),
            CORE_MODULE | COMPONENT if !is_core => {
                // Past the limit the original is kept, which only takes longer to compile.
                match depth.checked_sub(1) {
                    Some(depth) => section(&mut out, id, &copy(content, depth)?),
                    None => section(&mut out, id, content),
                }
            }
            _ => section(&mut out, id, content),
        }
    }
    Ok(out)
}

fn empty_bodies(code: &[u8]) -> wasmparser::Result<Vec<u8>> {
    let count = BinaryReader::new(code, 0).read_var_u32()?;
    let mut out = Vec::new();
    write_number(&mut out, count);
    for _ in 0..count {
        out.extend(BODY);
    }
    Ok(out)
}

fn section(out: &mut Vec<u8>, id: u8, content: &[u8]) {
    out.push(id);
    // A copy is never larger than its original, whose size has 32 bits.
    write_number(out, u32::try_from(content.len()).unwrap_or(u32::MAX));
    out.extend(content);
}

/// Writes a number in LEB128: 7 bits per byte, the lowest first.
fn write_number(out: &mut Vec<u8>, mut number: u32) {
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
    use wasmtime::wasmparser::Validator;

    #[test]
    fn copies_are_valid_and_small() {
        let steps = "(i32.store (local.get 0) (local.get 1))".repeat(1_000);
        let module = format!(
            r#"module (import "a" "b" (func $b)) (memory 1) (table 1 funcref) (elem (i32.const 0) $b $f)
            (data $d "{}") (func $f (export "f") (param i32 i32) (result i64) {steps}
                (memory.init $d (i32.const 0) (i32.const 0) (i32.const 1)) (i64.const 1))"#,
            "x".repeat(1_000)
        );
        for wat in [
            format!("({module})"),
            format!("(component (core {module}) (component (core {module})))"),
        ] {
            let bytes = wat::parse_str(&wat).unwrap();
            let copy = skeleton(&bytes).unwrap();
            Validator::new().validate_all(&copy).unwrap();
            assert!(copy.len() < 300, "{}", copy.len());
        }
    }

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
