//! Tests of the client side of Wasm shims with a real ttrpc server and a real handover socket in
//! this process.

mod calls;
mod choice;
pub(crate) mod fixture;
mod guests;
