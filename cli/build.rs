//! Translates the examples of `wsw example` to binary modules.

use std::error::Error;
use std::path::Path;

const EXAMPLES: [(&str, &str); 2] = [
    ("hello", include_str!("src/example/hello.wat")),
    ("tick", include_str!("src/example/tick.wat")),
];

fn main() -> Result<(), Box<dyn Error>> {
    // The sources are part of this script, so it needs to run only after it was compiled. Without any
    // such line cargo would run it, and compile the crate, whenever a file has a new time.
    println!("cargo::rerun-if-env-changed=OUT_DIR");
    let out = std::env::var("OUT_DIR")?;
    for (name, source) in EXAMPLES {
        let program = wat::parse_str(source)?;
        std::fs::write(Path::new(&out).join(name).with_extension("wasm"), program)?;
    }
    Ok(())
}
