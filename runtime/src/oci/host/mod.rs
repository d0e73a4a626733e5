//! Requirements of containers on the node: binaries, cgroups, AppArmor. Checked once, when the
//! daemon starts.

pub(crate) mod apparmor;
pub mod runtime_probe;
pub(crate) mod runtime_select;
pub(crate) mod tools;
