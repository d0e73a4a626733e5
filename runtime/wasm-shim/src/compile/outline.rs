//! Names of a file's own imports and exports, without those of the files that it contains.

use wasmtime::wasmparser::{Parser, Payload, Result};

/// See the module's documentation. The names point into the file.
#[derive(Debug, Default)]
pub struct Outline<'a> {
    /// Of a core module: module and name. Of a component: the name, and an empty text.
    pub imports: Vec<(&'a str, &'a str)>,
    pub exports: Vec<&'a str>,
    /// It has the section in which `wit-bindgen` describes the component that it is to become.
    pub has_component_type: bool,
}

impl<'a> Outline<'a> {
    pub fn read(bytes: &'a [u8]) -> Result<Self> {
        let mut outline = Self::default();
        let mut depth = 0_usize;
        for payload in Parser::new(0).parse_all(bytes) {
            match payload? {
                Payload::ModuleSection { .. } | Payload::ComponentSection { .. } => depth += 1,
                Payload::End(_) => depth = depth.saturating_sub(1),
                payload if depth == 0 => outline.add(payload)?,
                _ => {}
            }
        }
        Ok(outline)
    }

    fn add(&mut self, payload: Payload<'a>) -> Result<()> {
        match payload {
            Payload::ImportSection(section) => {
                for import in section.into_imports() {
                    self.imports.push(import.map(|it| (it.module, it.name))?);
                }
            }
            Payload::ExportSection(section) => {
                for export in section {
                    self.exports.push(export?.name);
                }
            }
            Payload::ComponentImportSection(section) => {
                for import in section {
                    self.imports.push((import?.name.name, ""));
                }
            }
            Payload::ComponentExportSection(section) => {
                for export in section {
                    self.exports.push(export?.name.name);
                }
            }
            Payload::CustomSection(section) => {
                self.has_component_type |= section.name().starts_with("component-type");
            }
            _ => {}
        }
        Ok(())
    }
}
