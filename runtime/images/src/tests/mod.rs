//! Tests of the image store with real archives: formats, names and invalid input. The compiler is a
//! fake that reads the module's text.

mod admission;
mod code;
mod code_from_managers;
mod corrupted;
mod fake_registry;
mod formats;
mod invalid_archives;
mod large;
mod layers;
mod linux;
mod names;
mod origins;
mod peers;
mod provenance;
mod push;
mod registry;
mod registry_faults;
mod sha512;
mod sharing;
mod sparse;
