//! Serializer that writes a struct as a map from field numbers to values, and everything else as
//! `rmp_serde` does.
//!
//! It needs no counterpart: a derived `Deserialize` accepts the position of a field for its name.

use rmp::encode::{write_array_len, write_map_len};
use rmp_serde::encode::Error;
use serde::ser::{self, Serialize, Serializer};
use std::io::Write;

type Result<T = ()> = std::result::Result<T, Error>;
type Name = &'static str;

pub(super) struct Numbered<W>(rmp_serde::Serializer<W>);

impl<W: Write> Numbered<W> {
    pub(super) fn new(out: W) -> Self {
        Self(rmp_serde::Serializer::new(out))
    }

    /// Begins a variant with content: a map whose only key is the variant's name.
    fn variant(&mut self, name: Name) -> Result<&mut Self> {
        self.serialize_map(Some(1))?.serialize_str(name)?;
        Ok(self)
    }
}

fn length(len: Option<usize>) -> Result<u32> {
    let len = len.and_then(|len| len.try_into().ok());
    len.ok_or(Error::UnknownLength)
}

/// Passes values that contain no struct on to `rmp_serde`.
macro_rules! forward {
    ($($method:ident($($argument:ident: $type:ty),*);)*) => {$(
        fn $method(self, $($argument: $type),*) -> Result {
            self.0.$method($($argument),*)
        }
    )*};
}

impl<'a, W: Write> Serializer for &'a mut Numbered<W> {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Fields<'a, W>;
    type SerializeStructVariant = Fields<'a, W>;

    forward! {
        serialize_bool(value: bool);
        serialize_i8(value: i8);
        serialize_i16(value: i16);
        serialize_i32(value: i32);
        serialize_i64(value: i64);
        serialize_i128(value: i128);
        serialize_u8(value: u8);
        serialize_u16(value: u16);
        serialize_u32(value: u32);
        serialize_u64(value: u64);
        serialize_u128(value: u128);
        serialize_f32(value: f32);
        serialize_f64(value: f64);
        serialize_char(value: char);
        serialize_str(value: &str);
        serialize_bytes(value: &[u8]);
        serialize_none();
        serialize_unit();
        serialize_unit_struct(name: Name);
        serialize_unit_variant(name: Name, index: u32, variant: Name);
    }

    fn is_human_readable(&self) -> bool {
        false
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result {
        value.serialize(self)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: Name, value: &T) -> Result {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: Name,
        _: u32,
        variant: Name,
        value: &T,
    ) -> Result {
        value.serialize(self.variant(variant)?)
    }

    fn serialize_seq(self, len: Option<usize>) -> Result<Self> {
        write_array_len(self.0.get_mut(), length(len)?)?;
        Ok(self)
    }

    fn serialize_tuple(self, len: usize) -> Result<Self> {
        self.serialize_seq(Some(len))
    }

    fn serialize_tuple_struct(self, _: Name, len: usize) -> Result<Self> {
        self.serialize_tuple(len)
    }

    fn serialize_tuple_variant(self, _: Name, _: u32, variant: Name, len: usize) -> Result<Self> {
        self.variant(variant)?.serialize_tuple(len)
    }

    fn serialize_map(self, len: Option<usize>) -> Result<Self> {
        write_map_len(self.0.get_mut(), length(len)?)?;
        Ok(self)
    }

    fn serialize_struct(self, _: Name, len: usize) -> Result<Fields<'a, W>> {
        let out = self.serialize_map(Some(len))?;
        Ok(Fields { out, number: 0 })
    }

    fn serialize_struct_variant(
        self,
        name: Name,
        _: u32,
        variant: Name,
        len: usize,
    ) -> Result<Fields<'a, W>> {
        self.variant(variant)?.serialize_struct(name, len)
    }
}

/// Implements a collection whose elements follow each other.
macro_rules! elements {
    ($collection:ident: $($method:ident),*) => {
        impl<W: Write> ser::$collection for &mut Numbered<W> {
            type Ok = ();
            type Error = Error;

            $(fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Result {
                value.serialize(&mut **self)
            })*

            fn end(self) -> Result {
                Ok(())
            }
        }
    };
}

elements!(SerializeSeq: serialize_element);
elements!(SerializeTuple: serialize_element);
elements!(SerializeTupleStruct: serialize_field);
elements!(SerializeTupleVariant: serialize_field);
elements!(SerializeMap: serialize_key, serialize_value);

/// A struct that is being written.
pub(super) struct Fields<'a, W> {
    out: &'a mut Numbered<W>,
    /// Number of the next field.
    number: u32,
}

macro_rules! fields {
    ($collection:ident) => {
        impl<W: Write> ser::$collection for Fields<'_, W> {
            type Ok = ();
            type Error = Error;

            fn serialize_field<T: Serialize + ?Sized>(&mut self, _: Name, value: &T) -> Result {
                self.out.serialize_u32(self.number)?;
                self.number += 1;
                value.serialize(&mut *self.out)
            }

            fn skip_field(&mut self, _: Name) -> Result {
                self.number += 1;
                Ok(())
            }

            fn end(self) -> Result {
                Ok(())
            }
        }
    };
}

fields!(SerializeStruct);
fields!(SerializeStructVariant);
