//! `wasi:otel`: calls succeed and have no effect, as in a Spin without a collector. So a guest with
//! instrumentation runs unchanged.

use crate::guest::ComponentGuest;
use wasmtime::component::{Linker, Val};

const VERSION: &str = "0.2.0-rc.2";

/// Interface, function, and its result if it has one.
type Function = (&'static str, &'static str, fn() -> Option<Val>);

const FUNCTIONS: [Function; 5] = [
    ("logs", "on-emit", || None),
    ("metrics", "export", || Some(Val::Result(Ok(None)))),
    ("tracing", "on-start", || None),
    ("tracing", "on-end", || None),
    ("tracing", "outer-span-context", || Some(no_span())),
];

pub(super) fn add_to_linker(linker: &mut Linker<ComponentGuest>) -> wasmtime::Result<()> {
    for functions in FUNCTIONS.chunk_by(|one, other| one.0 == other.0) {
        let interface = functions.first().map_or("", |first| first.0);
        let mut instance = linker.instance(&format!("wasi:otel/{interface}@{VERSION}"))?;
        for &(_, name, result) in functions {
            instance.func_new(name, move |_, _, _, results| {
                results
                    .iter_mut()
                    .zip(result())
                    .for_each(|(place, value)| *place = value);
                Ok(())
            })?;
        }
    }
    Ok(())
}

/// OpenTelemetry's context for "no span": its ids are zero.
fn no_span() -> Val {
    let fields = [
        ("trace-id", Val::String("0".repeat(32))),
        ("span-id", Val::String("0".repeat(16))),
        ("trace-flags", Val::Flags(Vec::new())),
        ("is-remote", Val::Bool(false)),
        ("trace-state", Val::List(Vec::new())),
    ];
    Val::Record(fields.map(|(name, value)| (name.to_owned(), value)).into())
}
