//! Docker's JSON types, as docker 20.10 to 28 read and write them: for the server, and for the client,
//! which builds its requests with them, reads responses with [`Decode`] and prints them by their
//! [`schema`].
//!
//! Owns: field names and their order (moby's, since `docker inspect` prints our bytes). Every field
//! is optional: Go clients send `null` or nothing for a zero value, and moby omits most of those
//! from its responses. A method with the field's name returns its value, or else the zero value:
//! `service.spec().task().container().image()`.
//! Never: meaning, which is the conversions' task. (`bollard-stubs` has these types too, but with
//! unordered maps, without `PreviousSpec`, and with enumerations that hide which value was refused.)

pub mod access;
pub mod client;
pub mod container;
pub mod create;
mod decode;
pub mod diagnosis;
pub mod exec;
mod human_duration;
pub use wsw_api::human_size;
pub mod image;
pub mod keyvalue;
pub mod mount;
pub mod network;
pub mod node;
pub mod payload;
pub mod release;
pub mod route;
pub mod schema;
pub mod service;
pub mod source;
pub mod stats;
pub mod swarm;
pub mod system;
pub mod task;
pub mod volume;

pub use decode::{Decode, Field};
pub use human_duration::human_duration;

/// Declares structs of responses: every field is an [`Option`] under its name in Docker's JSON, and
/// omitted when `None`. What follows the JSON name is explained in [`schema`].
macro_rules! answers {
    ($($(#[$doc:meta])* $name:ident $(as $go:literal)? {
        $($field:ident: $ty:ty = $json:literal $(named $go_name:literal)? $([$rule:ident])? $(as $printed:ty)?),* $(,)?
    })*) => {$(
        $(#[$doc])*
        #[derive(Debug, Clone, Default, PartialEq, serde::Serialize)]
        pub struct $name {
            $(#[serde(rename = $json, skip_serializing_if = "Option::is_none")] pub $field: Option<$ty>,)*
        }
        $crate::decode::readable! { $name { $($field: $ty = $json),* } }
        $crate::schema::go_struct! { [$($go)?] $name omit {
            $($json [$($go_name)?] [$($rule)?] [$($printed)?] [$ty])*
        } }
    )*};
}
pub(crate) use answers;

/// Declares structs of responses that Docker always sends whole: an unset field has the zero value
/// of its type, which is `null` for an [`Option`]. Fields that Docker omits when they are empty have
/// a serde attribute.
macro_rules! whole {
    ($($(#[$doc:meta])* $name:ident $(as $go:literal)? {
        $($(#[$attribute:meta])* $field:ident: $ty:ty = $json:literal $(named $go_name:literal)? $([$rule:ident])? $(as $printed:ty)?),* $(,)?
    })*) => {$(
        $(#[$doc])*
        #[derive(Debug, Clone, Default, PartialEq, serde::Serialize)]
        pub struct $name {
            $($(#[$attribute])* #[serde(rename = $json)] pub $field: $ty,)*
        }
        $crate::decode::readable! { $name { $($field: $ty = $json),* } }
        $crate::schema::go_struct! { [$($go)?] $name always {
            $($json [$($go_name)?] [$($rule)?] [$($printed)?] [$ty])*
        } }
    )*};
}
pub(crate) use whole;

/// Like [`answers`], for requests too, which `wsw_gojson` reads. (A derived `Deserialize` is
/// several times as much code.)
macro_rules! model {
    ($($(#[$doc:meta])* $name:ident $(as $go:literal)? {
        $($field:ident: $ty:ty = $json:literal $(named $go_name:literal)? $([$rule:ident])? $(as $printed:ty)?),* $(,)?
    })*) => {$(
        $crate::answers! { $(#[$doc])* $name $(as $go)? {
            $($field: $ty = $json $(named $go_name)? $([$rule])? $(as $printed)?),*
        } }

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                struct Object;
                impl<'de> serde::de::Visitor<'de> for Object {
                    type Value = $name;
                    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                        f.write_str("an object")
                    }
                    #[allow(unused_mut, unused_variables)] // structs without fields
                    fn visit_map<A: serde::de::MapAccess<'de>>(self, mut map: A) -> Result<$name, A::Error> {
                        let mut out = $name::default();
                        while let Some(key) = map.next_key::<String>()? {
                            $(if key == $json {
                                out.$field = map.next_value()?;
                                continue;
                            })*
                            map.next_value::<serde::de::IgnoredAny>()?;
                        }
                        Ok(out)
                    }
                }
                deserializer.deserialize_struct(stringify!($name), &[$($json),*], Object)
            }
        }
    )*};
}
pub(crate) use model;

/// Declares enums that are texts in JSON. The variant `Other` keeps a text of a later version.
macro_rules! words {
    ($($(#[$doc:meta])* $name:ident { $($variant:ident = $word:literal),* $(,)? })*) => {$(
        $(#[$doc])*
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub enum $name {
            $($variant,)*
            Other(String),
        }

        impl $name {
            pub fn as_str(&self) -> &str {
                match self {
                    $(Self::$variant => $word,)*
                    Self::Other(text) => text,
                }
            }
        }

        impl From<&str> for $name {
            fn from(text: &str) -> Self {
                match text {
                    $($word => Self::$variant,)*
                    _ => Self::Other(text.to_owned()),
                }
            }
        }

        impl Default for $name {
            fn default() -> Self {
                Self::Other(String::new())
            }
        }

        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(self.as_str())
            }
        }

        impl $crate::Decode for $name {
            fn try_decode(value: serde_json::Value) -> Option<Self> {
                value.as_str().map(Self::from)
            }
        }

        impl $crate::Field for $name {
            type Ref<'a> = &'a Self;
            fn view(&self) -> &Self {
                self
            }
            fn zero<'a>() -> Self::Ref<'a> {
                const { &Self::Other(String::new()) }
            }
        }

        impl $crate::schema::GoType for $name {
            const TYPE: &'static $crate::schema::Type = &$crate::schema::Type::Text;
        }
    )*};
}
pub(crate) use words;

/// Field that wsw has no values for: always `null` or an empty list.
pub type Nothing = Option<Vec<String>>;

/// Labels, options and other maps of texts, in a stable order.
pub type Map = std::collections::BTreeMap<String, String>;

/// Field that wsw does not support, kept as received: a value that is set is refused by name.
pub type Unserved = serde_json::Value;

model! {
    /// An object without fields.
    Empty {}
    /// Version of an object; an update must name the current one.
    Version as "swarm.Version" { index: u64 = "Index" }
    /// Operating system and CPU architecture.
    Platform as "swarm.Platform" { architecture: String = "Architecture", os: String = "OS" }
    /// Driver of logs, a volume or a secret, and its options.
    Driver as "swarm.Driver" { name: String = "Name", options: Map = "Options" }
}
answers! {
    /// Response of `POST …/create`.
    Created { id: String = "ID", warnings: Option<Vec<String>> = "Warnings" }
}
whole! {
    /// Response of `POST …/update`: `null` without warnings.
    Updated { warnings: Option<Vec<String>> = "Warnings" }
}

impl Version {
    pub fn of(index: u64) -> Option<Self> {
        Some(Self { index: Some(index) })
    }
}
