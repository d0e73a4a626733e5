//! Values of templates, with Go's rules for truth, length and printing.

use std::{fmt, rc::Rc};

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};

use super::numbers;

/// Type of a platform: an object in JSON, `os/architecture[/variant]` in text.
pub const PLATFORM: &str = "formatter.Platform";

/// Declaration of a Go struct.
pub trait StructType: fmt::Debug + Sync {
    /// Name with its package.
    fn name(&self) -> &'static str;
    /// Key of a field in JSON; none if JSON omits the field with this value.
    fn json_key(&self, index: usize, value: &Val) -> Option<&'static str>;
}

/// Type of an object: determines how missing fields, printing and JSON behave.
#[derive(Debug, Clone, Copy)]
pub enum Kind {
    /// Go map: every key may be read; prints sorted.
    Map,
    /// Go map that is nil: empty, but `null` in JSON.
    NilMap,
    /// Go struct; reading an unknown field is an error.
    Struct(&'static dyn StructType),
    /// Row of a list (docker's "context"): a struct whose JSON has sorted keys.
    Row(&'static str),
    /// Column titles of a table.
    Header,
}

impl PartialEq for Kind {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Kind::Map, Kind::Map)
            | (Kind::NilMap, Kind::NilMap)
            | (Kind::Header, Kind::Header) => true,
            (Kind::Struct(a), Kind::Struct(b)) => a.name() == b.name(),
            (Kind::Row(a), Kind::Row(b)) => a == b,
            _ => false,
        }
    }
}

#[derive(Debug, Clone, PartialEq)]
pub struct Object {
    pub kind: Kind,
    pub fields: Vec<(String, Val)>,
}

#[derive(Debug, Clone, PartialEq, Default)]
pub enum Val {
    #[default]
    Nil,
    /// Key that the map does not have.
    Missing,
    Bool(bool),
    Int(i64),
    Uint(u64),
    Float(f64),
    Text(Rc<str>),
    /// RFC 3339 text as received, and as Go prints it.
    Time(Rc<str>, Rc<str>),
    /// Duration in nanoseconds.
    Duration(i64),
    /// Go's `[]byte`; nil when empty.
    Bytes(Rc<[u8]>),
    List(Rc<Vec<Val>>),
    Object(Rc<Object>),
}

impl Object {
    pub fn get(&self, key: &str) -> Option<&Val> {
        self.fields
            .iter()
            .find(|(name, _)| name == key)
            .map(|(_, value)| value)
    }

    /// Returns the fields sorted by key, as Go iterates over a map.
    pub fn sorted(&self) -> Vec<&(String, Val)> {
        let mut fields: Vec<_> = self.fields.iter().collect();
        fields.sort_by(|a, b| a.0.cmp(&b.0));
        fields
    }
}

impl Val {
    pub fn text(text: impl Into<Rc<str>>) -> Val {
        Val::Text(text.into())
    }

    pub fn list(items: Vec<Val>) -> Val {
        Val::List(Rc::new(items))
    }

    pub fn object(kind: Kind, fields: Vec<(String, Val)>) -> Val {
        Val::Object(Rc::new(Object { kind, fields }))
    }

    /// Builds a row of a list from its columns.
    pub fn row<'a>(
        type_name: &'static str,
        fields: impl IntoIterator<Item = (&'a str, Val)>,
    ) -> Val {
        Val::object(
            Kind::Row(type_name),
            fields
                .into_iter()
                .map(|(name, value)| (name.to_owned(), value))
                .collect(),
        )
    }

    pub fn get(&self, key: &str) -> Option<&Val> {
        match self {
            Val::Object(object) => object.get(key),
            _ => None,
        }
    }

    /// Reports whether the value is not Go's zero value.
    pub fn is_true(&self) -> bool {
        match self {
            Val::Nil | Val::Missing => false,
            Val::Bool(value) => *value,
            Val::Int(value) | Val::Duration(value) => *value != 0,
            Val::Uint(value) => *value != 0,
            Val::Float(value) => *value != 0.0,
            Val::Text(text) => !text.is_empty(),
            Val::Time(..) => true,
            Val::Bytes(bytes) => !bytes.is_empty(),
            Val::List(items) => !items.is_empty(),
            Val::Object(object) => {
                !matches!(object.kind, Kind::Map | Kind::NilMap) || !object.fields.is_empty()
            }
        }
    }

    /// Approximate number of bytes when it is printed.
    pub(super) fn size(&self) -> usize {
        match self {
            Val::List(items) => items.iter().map(Val::size).sum(),
            Val::Object(object) => object
                .fields
                .iter()
                .map(|(key, value)| key.len() + value.size())
                .sum(),
            other => other.len().unwrap_or_default() + 1,
        }
    }

    pub(super) fn len(&self) -> Option<usize> {
        match self {
            Val::Text(text) => Some(text.len()),
            Val::Bytes(bytes) => Some(bytes.len()),
            Val::List(items) => Some(items.len()),
            Val::Object(object) if matches!(object.kind, Kind::Map | Kind::NilMap) => {
                Some(object.fields.len())
            }
            _ => None,
        }
    }

    pub fn type_name(&self) -> &'static str {
        match self {
            Val::Nil | Val::Missing => "nil",
            Val::Bool(_) => "bool",
            Val::Int(_) => "int64",
            Val::Uint(_) => "uint64",
            Val::Float(_) => "float64",
            Val::Text(_) => "string",
            Val::Time(..) => "time.Time",
            Val::Duration(_) => "time.Duration",
            Val::Bytes(_) => "[]uint8",
            Val::List(_) => "[]interface {}",
            Val::Object(object) => match object.kind {
                Kind::Struct(schema) => schema.name(),
                Kind::Row(name) => name,
                Kind::Map | Kind::NilMap => "map[string]interface {}",
                Kind::Header => "formatter.SubHeaderContext",
            },
        }
    }
}

impl fmt::Display for Val {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Val::Nil => f.write_str("<nil>"),
            Val::Missing => f.write_str("<no value>"),
            Val::Bool(value) => write!(f, "{value}"),
            Val::Int(value) => write!(f, "{value}"),
            Val::Uint(value) => write!(f, "{value}"),
            Val::Float(value) => f.write_str(&numbers::shortest(*value)),
            Val::Text(text) => f.write_str(text),
            Val::Time(_, text) => f.write_str(text),
            Val::Duration(nanos) => f.write_str(&numbers::duration(*nanos)),
            Val::Bytes(bytes) => {
                let numbers: Vec<_> = bytes.iter().map(u8::to_string).collect();
                write!(f, "[{}]", numbers.join(" "))
            }
            Val::List(items) => {
                let items: Vec<_> = items.iter().map(Val::to_string).collect();
                write!(f, "[{}]", items.join(" "))
            }
            Val::Object(object) => match object.kind {
                Kind::Map | Kind::NilMap | Kind::Header => {
                    let pairs: Vec<_> = object
                        .sorted()
                        .iter()
                        .map(|(key, value)| format!("{key}:{value}"))
                        .collect();
                    write!(f, "map[{}]", pairs.join(" "))
                }
                Kind::Row(PLATFORM) => {
                    let parts = ["os", "architecture", "variant"]
                        .into_iter()
                        .filter_map(|key| object.get(key))
                        .map(Val::to_string);
                    f.write_str(&parts.collect::<Vec<_>>().join("/"))
                }
                Kind::Struct(_) | Kind::Row(_) => {
                    let values: Vec<_> = object
                        .fields
                        .iter()
                        .map(|(_, value)| value.to_string())
                        .collect();
                    write!(f, "{{{}}}", values.join(" "))
                }
            },
        }
    }
}

impl From<&str> for Val {
    fn from(text: &str) -> Self {
        Val::text(text)
    }
}

impl From<String> for Val {
    fn from(text: String) -> Self {
        Val::text(text)
    }
}

impl From<bool> for Val {
    fn from(value: bool) -> Self {
        Val::Bool(value)
    }
}

impl From<i64> for Val {
    fn from(value: i64) -> Self {
        Val::Int(value)
    }
}

/// Deserializes any JSON; objects keep the order of their keys.
impl<'de> Deserialize<'de> for Val {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct AnyValue;

        impl<'de> Visitor<'de> for AnyValue {
            type Value = Val;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("any JSON value")
            }

            fn visit_bool<E>(self, value: bool) -> Result<Val, E> {
                Ok(Val::Bool(value))
            }

            fn visit_i64<E>(self, value: i64) -> Result<Val, E> {
                Ok(Val::Int(value))
            }

            fn visit_u64<E>(self, value: u64) -> Result<Val, E> {
                Ok(i64::try_from(value).map_or(Val::Uint(value), Val::Int))
            }

            fn visit_f64<E>(self, value: f64) -> Result<Val, E> {
                Ok(Val::Float(value))
            }

            fn visit_str<E>(self, value: &str) -> Result<Val, E> {
                Ok(Val::text(value))
            }

            fn visit_unit<E>(self) -> Result<Val, E> {
                Ok(Val::Nil)
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Val, A::Error> {
                let mut items = Vec::new();
                while let Some(item) = seq.next_element()? {
                    items.push(item);
                }
                Ok(Val::list(items))
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Val, A::Error> {
                let mut fields = Vec::new();
                while let Some(entry) = map.next_entry()? {
                    fields.push(entry);
                }
                Ok(Val::object(Kind::Map, fields))
            }
        }

        deserializer.deserialize_any(AnyValue)
    }
}
