//! Stencils: components without their program, so that one compilation serves all programs of an interpreter.
//!
//! The tools for JavaScript and Python load the program into an interpreter, and store its memory and its globals
//! as the initial state of a component. A changed line changes only that state. The stencil has marks in its
//! place, and its artefact becomes that of the component when they are overwritten. Cranelift's cache of single
//! functions would still translate and hash all of them, and any module could write any of its entries.
//!
//! Owns: the knowledge of where wasmtime keeps both in an artefact. The tests check it for each new version.
//! Invariants: only the memory's content and the values of mutable globals are overwritten, on which no code
//! depends. An artefact that does not have each mark exactly once is refused.

use super::sections::{COMPONENT, CORE_MODULE, DATA, DATA_COUNT, GLOBAL, MAX_DEPTH, MEMORY};
use super::sections::{Sections, section, write_number};
use object::{Object, ObjectSection};
use std::ops::Range;
use wasmtime::wasmparser::{
    BinaryReader, ConstExpr, DataKind, GlobalSectionReader, MemoryType, Operator, Parser, Payload,
    TypeRef,
};
use wsw_api::shim::MIN_STENCIL_DATA;

const PAGE: usize = 64 << 10;
/// The initial size of a memory is part of its code. It is rounded up to this, so that few changes affect it.
const MEMORY_STEP: usize = 1 << 20;
/// A memory that is more than this many times its data stays as it is: the artefact would contain all of it.
const MAX_SPARSENESS: usize = 8;
/// Size of all images of a component.
const MAX_IMAGES: usize = 128 << 20;
/// Globals that get a mark. Python's shared libraries have some hundreds.
const MAX_GLOBALS: usize = 1 << 16;

/// Beginning of an image in the stencil, before its number.
const IMAGE_MARK: &[u8] = b"wsw memory image";
/// An image begins at a multiple of this within its section, so that it can be mapped.
const IMAGE_ALIGNMENT: usize = 4 << 10;
/// Value of the first global in the stencil. It takes five bytes, which is room for any other.
const GLOBAL_MARK: u32 = 0x2a57_0000;
const GLOBAL_BYTES: usize = 5;
/// Sections of an artefact with the images, and with the values of globals.
const ELF_DATA: &str = ".rodata.wasm";
const ELF_INFO: &str = ".wasmtime.info";

const I32_CONST: u8 = 0x41;
const END: u8 = 0x0b;

/// What a component has in place of its stencil's marks.
#[derive(Default)]
pub struct State {
    /// Whole content of each large memory.
    images: Vec<Vec<u8>>,
    globals: Vec<i32>,
}

/// Returns the stencil of a component and its state; nothing for a file without a large memory.
pub fn split(bytes: &[u8]) -> Option<(Vec<u8>, State)> {
    let mut state = State::default();
    let stencil = state.component(bytes, MAX_DEPTH)?;
    (!state.images.is_empty()).then_some((stencil, state))
}

impl State {
    fn component(&mut self, bytes: &[u8], depth: usize) -> Option<Vec<u8>> {
        let sections = Sections::read(bytes).ok().filter(|it| !it.is_core())?;
        let mut out = sections.header.to_vec();
        for found in sections {
            let (id, content) = found.ok()?;
            let changed = match id {
                CORE_MODULE => Some(self.module(content)?),
                COMPONENT => Some(self.component(content, depth.checked_sub(1)?)?),
                _ => None,
            };
            section(&mut out, id, changed.as_deref().unwrap_or(content));
        }
        Some(out)
    }

    /// The stencil is not valid if the code names a data segment other than the first.
    fn module(&mut self, bytes: &[u8]) -> Option<Vec<u8>> {
        let room = MAX_IMAGES - self.images.iter().map(Vec::len).sum::<usize>();
        let (image, sections) = (Image::read(bytes, room), Sections::read(bytes).ok()?);
        let mut out = sections.header.to_vec();
        for found in sections {
            let (id, content) = found.ok()?;
            let changed = match (id, &image) {
                (GLOBAL, _) => Some(self.mark_globals(content)?),
                (MEMORY, Some(image)) => Some(image.memory_section()?),
                (DATA_COUNT, Some(_)) => Some(vec![1]),
                (DATA, Some(image)) => Some(image.data_section(self.images.len())?),
                _ => None,
            };
            section(&mut out, id, changed.as_deref().unwrap_or(content));
        }
        self.images.extend(image.map(|it| it.content));
        Some(out)
    }

    fn mark_globals(&mut self, content: &[u8]) -> Option<Vec<u8>> {
        let (mut out, mut copied) = (Vec::new(), 0);
        for global in GlobalSectionReader::new(BinaryReader::new(content, 0)).ok()? {
            let global = global.ok()?;
            let is_marked = global.ty.mutable && self.globals.len() < MAX_GLOBALS;
            if let Some(value) = constant(&global.init_expr).filter(|_| is_marked) {
                let place = global.init_expr.get_binary_reader().range();
                out.extend_from_slice(content.get(copied..place.start)?);
                out.push(I32_CONST);
                write_number(&mut out, GLOBAL_MARK + self.globals.len() as u32);
                out.push(END);
                copied = place.end;
                self.globals.push(value);
            }
        }
        out.extend_from_slice(content.get(copied..)?);
        Some(out)
    }

    /// Turns the artefact of the stencil into that of the component.
    pub fn fill(&self, artefact: &mut [u8]) -> Option<()> {
        let [data, info] = [ELF_DATA, ELF_INFO].map(|name| elf_section(artefact, name));
        self.fill_globals(artefact.get_mut(info?)?)?;
        self.fill_images(artefact.get_mut(data?)?)
    }

    fn fill_globals(&self, info: &mut [u8]) -> Option<()> {
        let first = stored(GLOBAL_MARK.cast_signed());
        let mut places = vec![Vec::new(); self.globals.len()];
        for (at, window) in info.windows(GLOBAL_BYTES).enumerate() {
            // All marks end alike.
            if window[GLOBAL_BYTES - 2..] == first[GLOBAL_BYTES - 2..]
                && let Some(number) = mark_number(window)
                && let Some(own) = places.get_mut(number)
            {
                own.push(at);
            }
        }
        for (value, own) in self.globals.iter().zip(places) {
            let [at] = own[..] else { return None };
            info[at..at + GLOBAL_BYTES].copy_from_slice(&stored(*value));
        }
        Some(())
    }

    fn fill_images(&self, data: &mut [u8]) -> Option<()> {
        let mut places = Vec::new();
        for (number, image) in self.images.iter().enumerate() {
            let marked = placeholder(number, image.len());
            let starts = (0..data.len()).step_by(IMAGE_ALIGNMENT);
            let found = starts.filter(|at| data[*at..].starts_with(&marked));
            let [at] = Vec::from_iter(found)[..] else {
                return None;
            };
            places.push(at);
        }
        for (image, at) in self.images.iter().zip(places) {
            data[at..at + image.len()].copy_from_slice(image);
        }
        Some(())
    }
}

/// The only memory of a module, with its data in place.
struct Image {
    content: Vec<u8>,
    /// In pages.
    maximum: Option<u64>,
}

impl Image {
    fn read(module: &[u8], room: usize) -> Option<Self> {
        let (mut memories, mut segments) = (Vec::new(), Vec::new());
        for payload in Parser::new(0).parse_all(module) {
            match payload.ok()? {
                Payload::ImportSection(imports) => {
                    let mut kinds = imports.into_imports().map_while(Result::ok);
                    if kinds.any(|it| matches!(it.ty, TypeRef::Memory(_))) {
                        return None;
                    }
                }
                Payload::MemorySection(all) => memories.extend(all.into_iter().take(2)),
                Payload::DataSection(all) => {
                    for segment in all {
                        let segment = segment.ok()?;
                        let DataKind::Active { offset_expr, .. } = segment.kind else {
                            return None;
                        };
                        let offset = constant(&offset_expr)?.cast_unsigned();
                        segments.push((usize::try_from(offset).ok()?, segment.data));
                    }
                }
                _ => {}
            }
        }
        match memories[..] {
            [Ok(memory)] => Self::new(memory, &segments, room),
            _ => None,
        }
    }

    fn new(memory: MemoryType, segments: &[(usize, &[u8])], room: usize) -> Option<Self> {
        let initial = usize::try_from(memory.initial).ok()?.checked_mul(PAGE)?;
        let size = initial.checked_next_multiple_of(MEMORY_STEP)?;
        let data: usize = segments.iter().map(|(_, bytes)| bytes.len()).sum();
        let is_plain = !memory.memory64 && !memory.shared && memory.page_size_log2.is_none();
        let fits = size <= room && (memory.maximum).is_none_or(|it| it >= (size / PAGE) as u64);
        if !is_plain || !fits || (data as u64) < MIN_STENCIL_DATA || data < size / MAX_SPARSENESS {
            return None;
        }
        let mut content = vec![0; size];
        for (offset, bytes) in segments {
            // Data beyond the memory makes the module fail at its start, and has to go on doing so.
            let place = content[..initial].get_mut(*offset..offset.checked_add(bytes.len())?)?;
            place.copy_from_slice(bytes);
        }
        let maximum = memory.maximum;
        Some(Self { content, maximum })
    }

    fn memory_section(&self) -> Option<Vec<u8>> {
        let mut out = vec![1, u8::from(self.maximum.is_some())];
        let initial = (self.content.len() / PAGE) as u64;
        for pages in [initial].into_iter().chain(self.maximum) {
            write_number(&mut out, pages.try_into().ok()?);
        }
        Some(out)
    }

    /// One active segment at the offset 0.
    fn data_section(&self, number: usize) -> Option<Vec<u8>> {
        let mut out = vec![1, 0, I32_CONST, 0, END];
        write_number(&mut out, self.content.len().try_into().ok()?);
        out.extend_from_slice(&placeholder(number, self.content.len()));
        Some(out)
    }
}

/// Content of a memory in the stencil. wasmtime would cut zeros off its ends.
fn placeholder(number: usize, size: usize) -> Vec<u8> {
    let (mark, mut content) = ([IMAGE_MARK, &[number as u8]].concat(), vec![0; size]);
    content[..mark.len()].copy_from_slice(&mark);
    content[size - 1] = 1;
    content
}

fn constant(expression: &ConstExpr<'_>) -> Option<i32> {
    let mut operators = expression.get_operators_reader();
    match (operators.read().ok()?, operators.read().ok()?) {
        (Operator::I32Const { value }, Operator::End) => Some(value),
        _ => None,
    }
}

fn elf_section(artefact: &[u8], name: &str) -> Option<Range<usize>> {
    let file = object::File::parse(artefact).ok()?;
    let (start, size) = file.section_by_name(name)?.file_range()?;
    Some(start.try_into().ok()?..start.checked_add(size)?.try_into().ok()?)
}

/// A global's value in an artefact: postcard's zigzag encoding, padded to its greatest length.
fn stored(value: i32) -> [u8; GLOBAL_BYTES] {
    let zigzag = ((value << 1) ^ (value >> 31)).cast_unsigned();
    std::array::from_fn(|index| {
        let more = if index + 1 < GLOBAL_BYTES { 0x80 } else { 0 };
        (zigzag >> (7 * index)) as u8 & 0x7f | more
    })
}

/// Returns the number of the global whose mark these bytes are.
fn mark_number(bytes: &[u8]) -> Option<usize> {
    let value = BinaryReader::new(bytes, 0).read_var_u32().ok()? >> 1;
    let number = value.checked_sub(GLOBAL_MARK)?;
    (stored(value.cast_signed()) == bytes).then_some(number as usize)
}

#[cfg(test)]
mod tests;
