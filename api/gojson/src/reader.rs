//! The deserializer. `serde_json` splits an object or array into the texts of its values, and reads
//! the scalars. A text is scanned once for each level of the target type above it.

use crate::fields::is_field;
use serde::Deserialize;
use serde::de::value::StrDeserializer;
use serde::de::{DeserializeSeed, Deserializer, Error as _, MapAccess, SeqAccess, Visitor};
use serde_json::{Error, Result, value::RawValue};
use std::cell::RefCell;
use std::{fmt, iter, vec};

/// Where the value is that was refused.
#[derive(Default)]
pub(crate) struct Trace {
    pub path: String,
    /// Address of its text; none for the document itself.
    pub address: Option<usize>,
}

impl Trace {
    /// Adds the next outer level.
    fn prepend(&mut self, step: &str, value: &RawValue) {
        self.path.insert_str(0, step);
        self.address.get_or_insert(value.get().as_ptr().addr());
    }
}

/// One value of a document.
pub(crate) struct Reader<'a> {
    value: &'a RawValue,
    /// Later objects for the same field.
    merged: Vec<&'a RawValue>,
    trace: &'a RefCell<Trace>,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(value: &'a RawValue, trace: &'a RefCell<Trace>) -> Self {
        Self {
            value,
            merged: Vec::new(),
            trace,
        }
    }

    fn is_null(&self) -> bool {
        self.value.get() == "null"
    }

    /// Takes another value for the same field.
    fn repeat(&mut self, next: Self) {
        let (old, new) = (self.value.get(), next.value.get());
        if old.starts_with('{') && new.starts_with('{') {
            self.merged.push(next.value);
        } else if !next.is_null() || old.starts_with(['{', '[']) {
            *self = next;
        }
    }

    /// Returns the members of an object. Each of `fields` appears once, under its exact name.
    fn members(self, fields: &[&str]) -> Result<Members<'a>> {
        let (mut known, mut other) = (Vec::<(String, Self)>::new(), Vec::new());
        let first = Some(self.value).filter(|_| !self.is_null());
        for object in first.into_iter().chain(self.merged) {
            for (key, value) in object.deserialize_map(Split)? {
                let value = Self::new(value, self.trace);
                let exact = fields.iter().find(|name| **name == key);
                let folded = || fields.iter().find(|name| is_field(&key, name));
                let Some(name) = exact.or_else(folded) else {
                    other.push((key, value));
                    continue;
                };
                match known.iter_mut().find(|(seen, _)| seen == name) {
                    Some((_, earlier)) => earlier.repeat(value),
                    None => known.push(((*name).to_owned(), value)),
                }
            }
        }
        known.append(&mut other);
        Ok(Members {
            rest: known.into_iter(),
            current: None,
        })
    }
}

macro_rules! scalars {
    ($($($method:ident)* => $visit:ident($zero:expr);)*) => {$($(
        fn $method<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value> {
            if self.is_null() { visitor.$visit($zero) } else { self.value.$method(visitor) }
        }
    )*)*};
}

impl<'a> Deserializer<'a> for Reader<'a> {
    type Error = Error;

    scalars! {
        deserialize_bool => visit_bool(false);
        deserialize_str deserialize_string => visit_borrowed_str("");
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 => visit_i64(0);
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 => visit_u64(0);
        deserialize_f32 deserialize_f64 => visit_f64(0.0);
    }

    serde::forward_to_deserialize_any! {
        <V: Visitor<'a>>
        char bytes byte_buf unit unit_struct tuple tuple_struct identifier
    }

    fn deserialize_any<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value> {
        self.value.deserialize_any(visitor)
    }

    fn deserialize_ignored_any<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_unit()
    }

    fn deserialize_option<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value> {
        if self.is_null() {
            visitor.visit_none()
        } else {
            visitor.visit_some(self)
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'a>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value> {
        let items = Option::<Vec<&RawValue>>::deserialize(self.value)?;
        visitor.visit_seq(Items {
            rest: items.unwrap_or_default().into_iter().enumerate(),
            trace: self.trace,
        })
    }

    fn deserialize_map<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_map(self.members(&[])?)
    }

    fn deserialize_struct<V: Visitor<'a>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        visitor.visit_map(self.members(fields)?)
    }

    fn deserialize_enum<V: Visitor<'a>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        self.value.deserialize_enum(name, variants, visitor)
    }
}

/// Splits an object into its members, in their order and with repeated keys.
struct Split;

impl<'a> Visitor<'a> for Split {
    type Value = Vec<(String, &'a RawValue)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(self, mut map: A) -> std::result::Result<Self::Value, A::Error> {
        iter::from_fn(|| map.next_entry().transpose()).collect()
    }
}

struct Members<'a> {
    rest: vec::IntoIter<(String, Reader<'a>)>,
    current: Option<(String, Reader<'a>)>,
}

impl<'a> MapAccess<'a> for Members<'a> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'a>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        self.current = self.rest.next();
        let member = self.current.as_ref();
        member
            .map(|(key, _)| seed.deserialize(StrDeserializer::new(key)))
            .transpose()
    }

    fn next_value_seed<S: DeserializeSeed<'a>>(&mut self, seed: S) -> Result<S::Value> {
        let member = self.current.take();
        let (key, value) = member.ok_or_else(|| Error::custom("a value without a key"))?;
        let (trace, text) = (value.trace, value.value);
        seed.deserialize(value)
            .inspect_err(|_| trace.borrow_mut().prepend(&format!(".{key}"), text))
    }
}

struct Items<'a> {
    rest: iter::Enumerate<vec::IntoIter<&'a RawValue>>,
    trace: &'a RefCell<Trace>,
}

impl<'a> SeqAccess<'a> for Items<'a> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'a>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        let Some((index, value)) = self.rest.next() else {
            return Ok(None);
        };
        seed.deserialize(Reader::new(value, self.trace))
            .map(Some)
            .inspect_err(|_| {
                self.trace
                    .borrow_mut()
                    .prepend(&format!("[{index}]"), value)
            })
    }
}
