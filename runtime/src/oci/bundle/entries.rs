//! Constructors for the entries of a runtime spec that several modules add.
//!
//! The defaults of `oci-spec` for `Spec`, `Process`, `Root`, `Linux` and `LinuxCapabilities` are those
//! of an example container. Code that starts from one of them sets every field that is not empty.

use crate::oci::bundle::users::User;
use oci_spec::runtime::{self as oci, LinuxDeviceCgroup, LinuxDeviceType, Mount};
use serde::de::DeserializeOwned;
use std::fmt::Display;
use std::path::PathBuf;
use wsw_api::exec::Size;
use wsw_api::runtime::{Error, Result};

pub(crate) fn mount(
    target: impl Into<PathBuf>,
    kind: &str,
    source: impl Into<PathBuf>,
    options: &[impl ToString],
) -> Mount {
    let target = wsw_api::mount::clean(&target.into().to_string_lossy());
    let mut mount = Mount::default();
    mount
        .set_destination(target.into())
        .set_typ(Some(kind.to_owned()))
        .set_source(Some(source.into()))
        .set_options(Some(options.iter().map(ToString::to_string).collect()));
    mount
}

pub(crate) fn bind(
    target: impl Into<PathBuf>,
    source: impl Into<PathBuf>,
    options: &[&str],
) -> Mount {
    mount(target, "bind", source, options)
}

pub(crate) fn has_type(mount: &Mount, kind: &str) -> bool {
    mount.typ().as_deref() == Some(kind)
}

pub(crate) fn has_option(mount: &Mount, option: &str) -> bool {
    mount.options().iter().flatten().any(|own| own == option)
}

/// Rule that allows access to devices. A missing number stands for all.
pub(crate) fn allow_device(
    kind: LinuxDeviceType,
    major: Option<u32>,
    minor: Option<u32>,
    access: &str,
) -> LinuxDeviceCgroup {
    let mut rule = LinuxDeviceCgroup::default();
    rule.set_allow(true)
        .set_typ(Some(kind))
        .set_major(major.map(i64::from))
        .set_minor(minor.map(i64::from))
        .set_access(Some(access.to_owned()));
    rule
}

pub(crate) fn user(ids: &User) -> oci::User {
    let mut user = oci::User::default();
    user.set_uid(ids.uid)
        .set_gid(ids.gid)
        .set_additional_gids(Some(ids.groups.clone()));
    user
}

pub(crate) fn console_size(size: Size) -> Result<oci::Box> {
    let size = oci::BoxBuilder::default()
        .height(size.height)
        .width(size.width);
    size.build().map_err(invalid)
}

/// Finds a constant by its name in the runtime spec, such as `CAP_KILL`.
pub(crate) fn constant<T: DeserializeOwned>(what: &str, name: &str) -> Result<T> {
    serde_json::from_value(name.into())
        .map_err(|_| Error::Invalid(format!("unknown {what}: {name:?}")))
}

/// None for a value that is left out of the spec, because it is zero or empty.
pub(crate) fn non_empty<T: Default + PartialEq>(value: T) -> Option<T> {
    (value != T::default()).then_some(value)
}

/// Converts the error of a builder or of the encoding.
pub(crate) fn invalid(error: impl Display) -> Error {
    Error::Invalid(format!("runtime spec: {error}"))
}
