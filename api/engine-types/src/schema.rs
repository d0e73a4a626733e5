//! Go's view of the types in this crate: how docker's client decodes and prints them.
//!
//! docker decodes a response into Go structs and prints the structs. Fields therefore appear in the
//! order of their declaration, unknown fields vanish, and absent ones show their zero value unless
//! the Go type omits them. A type of this crate that is declared with a Go name
//! (`Service as "swarm.Service" { … }`) carries this knowledge in its field list:
//!
//! | behind the JSON name | Go field | JSON |
//! |---|---|---|
//! | nothing (in `whole!`: `[omit]`) | a value, or a pointer to a struct | omitted when empty |
//! | `[always]` (in `whole!`: nothing) | a value | always written |
//! | `[pointer]` | a pointer to a scalar | omitted when nil, written when zero |
//! | `[nullable]` | a pointer | `null` when nil |
//! | `[unknown]` | none: docker's client drops it | |
//! | `as Duration` | of this type instead of the Rust type | |
//! | `named "HTTPProxy"` | of this name instead of the JSON name | |

use std::{collections::BTreeMap, sync::Arc};

use serde_json::{Map as Object, Value};
use wsw_api::template::{StructType, Val};

/// Go struct.
#[derive(Debug)]
pub struct Schema {
    /// Name with its package, as Go's templates print it in errors.
    pub name: &'static str,
    pub(crate) declared: &'static [Field],
}

/// Field of a Go struct.
#[derive(Debug)]
pub struct Field {
    pub name: &'static str,
    pub json: &'static str,
    pub presence: Presence,
    pub ty: &'static Type,
}

/// Rule that decides whether JSON has the field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Presence {
    /// A value, always written.
    Always,
    /// Omitted when it has the zero value; a struct is a pointer then.
    Omit,
    /// A pointer, omitted when nil.
    Pointer,
    /// A pointer, `null` when nil.
    Nullable,
    /// Not a field of the Go struct.
    Unknown,
}

/// Go type of a field, as far as printing depends on it.
#[derive(Debug)]
pub enum Type {
    Text,
    Integer,
    Float,
    Boolean,
    Duration,
    Time,
    /// `map[string]string`.
    TextMap,
    /// `[]byte`: base64 in JSON.
    Bytes,
    /// Printed as it was received.
    Any,
    Struct(&'static Schema),
    List(&'static Type),
}

/// Rust type with a Go counterpart.
pub trait GoType {
    const TYPE: &'static Type;
}

/// Marks an integer as nanoseconds.
#[derive(Debug)]
pub enum Duration {}
/// Marks a text as an RFC 3339 timestamp.
#[derive(Debug)]
pub enum Time {}
/// Marks a text as base64 of bytes.
#[derive(Debug)]
pub enum Bytes {}
/// Marks a value that is printed as it was received, for example a map of objects.
#[derive(Debug)]
pub enum Any {}

macro_rules! go_types {
    ($($rust:ty => $go:ident),* $(,)?) => {$(
        impl GoType for $rust {
            const TYPE: &'static Type = &Type::$go;
        }
    )*};
}
go_types! {
    String => Text,
    bool => Boolean,
    u16 => Integer,
    u32 => Integer,
    u64 => Integer,
    i64 => Integer,
    BTreeMap<String, String> => TextMap,
    Value => Any,
    Duration => Duration,
    Time => Time,
    Bytes => Bytes,
    Any => Any,
}

impl<T: GoType> GoType for Vec<T> {
    const TYPE: &'static Type = &Type::List(T::TYPE);
}

impl<T: GoType> GoType for Option<T> {
    const TYPE: &'static Type = T::TYPE;
}

impl<T: GoType> GoType for Arc<T> {
    const TYPE: &'static Type = T::TYPE;
}

impl Schema {
    /// Fields of the Go struct, in their order.
    pub fn fields(&self) -> impl Iterator<Item = &'static Field> {
        let declared = self.declared.iter();
        declared.filter(|field| field.presence != Presence::Unknown)
    }
}

impl StructType for Schema {
    fn name(&self) -> &'static str {
        self.name
    }

    fn json_key(&self, index: usize, value: &Val) -> Option<&'static str> {
        let field = self.fields().nth(index)?;
        let is_written = match field.presence {
            Presence::Always | Presence::Nullable => true,
            Presence::Unknown => false,
            Presence::Omit if !field.is_pointer() => value.is_true(),
            Presence::Omit | Presence::Pointer => *value != Val::Nil,
        };
        is_written.then_some(field.json)
    }
}

impl Field {
    /// Returns true if the Go field is a pointer, which is nil when JSON has no value for it.
    pub fn is_pointer(&self) -> bool {
        match self.presence {
            Presence::Pointer | Presence::Nullable => true,
            Presence::Omit => matches!(self.ty, Type::Struct(_)),
            Presence::Always | Presence::Unknown => false,
        }
    }
}

impl Type {
    /// JSON of the zero value.
    fn zero(&self) -> Value {
        match self {
            Type::Text => "".into(),
            Type::Integer | Type::Float | Type::Duration => 0.into(),
            Type::Boolean => false.into(),
            Type::Time => "0001-01-01T00:00:00Z".into(),
            Type::TextMap | Type::Bytes | Type::Any | Type::List(_) => Value::Null,
            Type::Struct(_) => Value::Object(Object::new()),
        }
    }
}

/// JSON of a request body as docker's client writes it: with the fields that Go never omits.
pub fn request<T: GoType + serde::Serialize>(body: &T) -> serde_json::Result<Value> {
    let mut value = serde_json::to_value(body)?;
    complete(&mut value, T::TYPE);
    Ok(value)
}

fn complete(value: &mut Value, ty: &Type) {
    match (value, ty) {
        (Value::Array(items), Type::List(of)) => {
            for item in items {
                complete(item, of);
            }
        }
        (Value::Object(object), Type::Struct(schema)) => {
            for field in schema.fields() {
                let written = match field.presence {
                    Presence::Always => field.ty.zero(),
                    Presence::Nullable => Value::Null,
                    Presence::Omit | Presence::Pointer | Presence::Unknown => {
                        if let Some(value) = object.get_mut(field.json) {
                            complete(value, field.ty);
                        }
                        continue;
                    }
                };
                complete(object.entry(field.json).or_insert(written), field.ty);
            }
        }
        _ => {}
    }
}

/// Implements [`GoType`] for a struct that is declared with a Go name.
macro_rules! go_struct {
    ([] $($fields:tt)*) => {};
    ([$go:literal] $name:ident $default:ident {
        $($json:literal $go_name:tt $rule:tt $printed:tt $ty:tt)*
    }) => {
        impl $crate::schema::GoType for $name {
            const TYPE: &'static $crate::schema::Type =
                &$crate::schema::Type::Struct(&$crate::schema::Schema {
                    name: $go,
                    declared: &[$($crate::schema::Field {
                        name: $crate::schema::go_name!($go_name $json),
                        json: $json,
                        presence: $crate::schema::presence!($rule $default),
                        ty: $crate::schema::go_type!($printed $ty),
                    }),*],
                });
        }
    };
}
pub(crate) use go_struct;

macro_rules! go_name {
    ([] $json:literal) => {
        $json
    };
    ([$name:literal] $json:literal) => {
        $name
    };
}
pub(crate) use go_name;

macro_rules! presence {
    ([] $default:ident) => { $crate::schema::presence!([$default] omit) };
    ([always] $default:ident) => { $crate::schema::Presence::Always };
    ([omit] $default:ident) => { $crate::schema::Presence::Omit };
    ([pointer] $default:ident) => { $crate::schema::Presence::Pointer };
    ([nullable] $default:ident) => { $crate::schema::Presence::Nullable };
    ([unknown] $default:ident) => { $crate::schema::Presence::Unknown };
}
pub(crate) use presence;

macro_rules! go_type {
    ([] [$ty:ty]) => {
        <$ty as $crate::schema::GoType>::TYPE
    };
    ([$printed:ty] [$ty:ty]) => {
        <$printed as $crate::schema::GoType>::TYPE
    };
}
pub(crate) use go_type;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::{ServiceSpec, UpdateConfig};
    use crate::task::{ContainerSpec, Privileges, TaskSpec};
    use serde_json::json;

    #[test]
    fn requests_have_what_go_never_omits() {
        let spec = ServiceSpec {
            task: Some(TaskSpec {
                container: Some(ContainerSpec {
                    privileges: Some(Privileges::default()),
                    ..Default::default()
                }),
                ..Default::default()
            }),
            update: Some(UpdateConfig::default()),
            ..Default::default()
        };
        assert_eq!(
            request(&spec).unwrap(),
            json!({
                "Labels": null,
                "TaskTemplate": {
                    "ContainerSpec": {
                        "Privileges": {"CredentialSpec": null, "SELinuxContext": null, "NoNewPrivileges": false}
                    },
                    "ForceUpdate": 0
                },
                "Mode": {},
                "UpdateConfig": {"Parallelism": 0, "MaxFailureRatio": 0, "Order": ""}
            })
        );
    }
}
