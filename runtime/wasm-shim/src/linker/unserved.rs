//! Imports of a component that the shim does not have. Some toolchains import a whole world, whatever
//! the program uses, so these become functions that trap.

use crate::guest::{ComponentGuest, sockets};
use wasmtime::component::{Component, Linker, LinkerInstance, ResourceType, types::ComponentItem};

/// Version of the interfaces of WASI 0.3 that wasmtime-wasi registers.
const WASI_3: &str = "0.3.0";

/// Type of the resources of such imports, of which none is ever created.
struct Absent;

/// Returns the name under which the linker has an interface, or would have it: guests of any WASI 0.2
/// link to the same version, and so do those of any WASI 0.3. Another patch number would hide that one.
pub fn registered(name: &str) -> String {
    for (version, served) in [("@0.2.", sockets::VERSION), ("@0.3.", WASI_3)] {
        if let Some((interface, patch)) = name.split_once(version)
            && (patch.bytes().take_while(|byte| *byte != b'+')).all(|byte| byte.is_ascii_digit())
        {
            return format!("{interface}@{served}");
        }
    }
    name.to_owned()
}

/// Defines everything that a component's interfaces have and the linker lacks.
pub fn define(linker: &mut Linker<ComponentGuest>, component: &Component) -> wasmtime::Result<()> {
    let (engine, ty) = (component.engine(), component.component_type());
    let mut resources = Vec::new();
    for (interface, import) in ty.imports(engine) {
        let ComponentItem::ComponentInstance(items) = import.ty else {
            continue;
        };
        let mut instance = linker.instance(&registered(interface))?;
        for (name, item) in items.exports(engine) {
            // The linker refuses to define a name twice, which keeps what it has.
            let _ = match item.ty {
                ComponentItem::ComponentFunc(ty) => {
                    trap(&mut instance, interface, name, ty.async_())
                }
                // A later mention of a resource is a `use`, and needs no definition.
                ComponentItem::Resource(ty) if !resources.contains(&ty) => {
                    resources.push(ty);
                    instance.resource(name, ResourceType::host::<Absent>(), |_, _| Ok(()))
                }
                _ => Ok(()),
            };
        }
    }
    Ok(())
}

fn trap(
    instance: &mut LinkerInstance<'_, ComponentGuest>,
    interface: &str,
    name: &str,
    is_async: bool,
) -> wasmtime::Result<()> {
    let text = format!("the guest called `{name}` of {interface}, which wsw does not serve");
    let error = move || wasmtime::Error::msg(text.clone());
    if is_async {
        instance.func_new_concurrent(name, move |_, _, _, _| {
            Box::pin(std::future::ready(Err(error())))
        })
    } else {
        instance.func_new(name, move |_, _, _, _| Err(error()))
    }
}
