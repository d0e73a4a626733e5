//! Copies of modules and components without their code. They have the same imports, exports and
//! types, but compile in a small part of the time.
//!
//! Each function body becomes a single `unreachable`, which is valid for every type. Data segments
//! are left out, because only code refers to them.

use super::input::Error;
use super::sections::{CODE, COMPONENT, CORE_MODULE, CUSTOM, DATA, DATA_COUNT, MAX_DEPTH};
use super::sections::{Sections, section, write_number};
use wasmtime::wasmparser::{self, BinaryReader};

/// Size of the body, no locals, `unreachable`, `end`.
const BODY: [u8; 4] = [3, 0, 0, 0x0b];

/// Copies a valid module or component.
pub fn skeleton(bytes: &[u8]) -> Result<Vec<u8>, Error> {
    copy(bytes, MAX_DEPTH).map_err(|error| Error::Invalid(error.to_string()))
}

fn copy(bytes: &[u8], depth: usize) -> wasmparser::Result<Vec<u8>> {
    let sections = Sections::read(bytes)?;
    let (is_core, mut out) = (sections.is_core(), sections.header.to_vec());
    for found in sections {
        let (id, content) = found?;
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
}
