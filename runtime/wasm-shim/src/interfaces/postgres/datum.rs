//! Values of all versions of the interface, and their form as parameters.
//!
//! Parameters are sent as text, so the server converts each to the type that the statement needs. They
//! never become part of the statement.

use bytes::BytesMut;
use std::fmt::Display;
use tokio_postgres::types::{Format, IsNull, ToSql, Type, to_sql_checked};
use wasmtime::component::{ComponentType, Lift, Lower};

pub(super) type Error = Box<dyn std::error::Error + Send + Sync>;
/// Year, month, day.
pub(super) type Date = (i32, u8, u8);
/// Hour, minute, second, nanosecond.
pub(super) type Time = (u8, u8, u8, u32);
pub(super) type Datetime = (i32, u8, u8, u8, u8, u8, u32);
/// Lower and upper bound; none where it is infinite.
pub(super) type Range<T> = (Option<(T, Bound)>, Option<(T, Bound)>);
pub(super) type Array<T> = Vec<Option<T>>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ComponentType, Lift, Lower)]
#[component(enum)]
#[repr(u8)]
pub(super) enum Bound {
    #[component(name = "inclusive")]
    Inclusive,
    #[component(name = "exclusive")]
    Exclusive,
}

#[derive(Debug, PartialEq, Eq, ComponentType, Lift, Lower)]
#[component(record)]
pub(super) struct Interval {
    pub micros: i64,
    pub days: i32,
    pub months: i32,
}

macro_rules! kinds {
    ($($case:ident($ty:ty),)*) => {
        /// A parameter, or a value of a row.
        #[derive(Debug, PartialEq)]
        pub(super) enum Datum {
            $($case($ty),)*
            Null,
            /// In PostgreSQL's binary form.
            Unsupported(Vec<u8>),
        }

        /// Type of a column.
        #[derive(Debug, Clone, Copy)]
        #[allow(dead_code, reason = "some kinds are those of parameters only")]
        pub(super) enum Kind {
            $($case,)*
            Other,
        }
    };
}

kinds! {
    Boolean(bool), Int8(i8), Int16(i16), Int32(i32), Int64(i64), Uint8(u8), Uint16(u16), Uint32(u32), Uint64(u64),
    Float32(f32), Float64(f64), Text(String), Binary(Vec<u8>), Date(Date), Time(Time), Datetime(Datetime),
    Timestamp(i64), Uuid(String), Jsonb(Vec<u8>), Decimal(String), Interval(Interval),
    RangeInt32(Range<i32>), RangeInt64(Range<i64>), RangeDecimal(Range<String>),
    ArrayInt32(Array<i32>), ArrayInt64(Array<i64>), ArrayDecimal(Array<String>), ArrayText(Array<String>),
}

/// Quotes an element of an array, or a bound of a range.
fn quoted(element: impl Display) -> String {
    format!(
        "\"{}\"",
        element
            .to_string()
            .replace('\\', "\\\\")
            .replace('"', "\\\"")
    )
}

fn array<T: Display>(elements: &[Option<T>]) -> String {
    let element = |element: &Option<T>| element.as_ref().map_or("NULL".into(), quoted);
    format!(
        "{{{}}}",
        elements.iter().map(element).collect::<Vec<_>>().join(",")
    )
}

fn range<T: Display>((lower, upper): &Range<T>) -> String {
    let end = |end: &Option<(T, Bound)>, [inclusive, exclusive]: [char; 2]| match end {
        Some((value, Bound::Inclusive)) => (quoted(value), inclusive),
        Some((value, Bound::Exclusive)) => (quoted(value), exclusive),
        None => (String::new(), exclusive),
    };
    let ((lower, open), (upper, close)) = (end(lower, ['[', '(']), end(upper, [']', ')']));
    format!("{open}{lower},{upper}{close}")
}

fn date(&(year, month, day): &Date) -> String {
    format!("{year:04}-{month:02}-{day:02}")
}

fn time(&(hour, minute, second, nanos): &Time) -> String {
    format!("{hour:02}:{minute:02}:{second:02}.{nanos:09}")
}

impl Datum {
    fn text(&self) -> Result<Option<String>, Error> {
        Ok(Some(match self {
            Self::Null | Self::Unsupported(_) => return Ok(None),
            Self::Boolean(value) => value.to_string(),
            Self::Int8(value) => value.to_string(),
            Self::Int16(value) => value.to_string(),
            Self::Int32(value) => value.to_string(),
            Self::Int64(value) => value.to_string(),
            Self::Uint8(value) => value.to_string(),
            Self::Uint16(value) => value.to_string(),
            Self::Uint32(value) => value.to_string(),
            Self::Uint64(value) => value.to_string(),
            Self::Float32(value) => value.to_string(),
            Self::Float64(value) => value.to_string(),
            Self::Text(text) | Self::Uuid(text) | Self::Decimal(text) => text.clone(),
            Self::Binary(bytes) => format!("\\x{}", hex::encode(bytes)),
            Self::Jsonb(bytes) => String::from_utf8(bytes.clone())?,
            Self::Date(value) => date(value),
            Self::Time(value) => time(value),
            &Self::Datetime((year, month, day, hour, minute, second, nanos)) => {
                format!(
                    "{} {}+00",
                    date(&(year, month, day)),
                    time(&(hour, minute, second, nanos))
                )
            }
            Self::Timestamp(seconds) => time::OffsetDateTime::from_unix_timestamp(*seconds)?
                .format(&time::format_description::well_known::Rfc3339)?,
            Self::Interval(Interval {
                micros,
                days,
                months,
            }) => {
                format!("{months} months {days} days {micros} microseconds")
            }
            Self::RangeInt32(bounds) => range(bounds),
            Self::RangeInt64(bounds) => range(bounds),
            Self::RangeDecimal(bounds) => range(bounds),
            Self::ArrayInt32(elements) => array(elements),
            Self::ArrayInt64(elements) => array(elements),
            Self::ArrayDecimal(elements) | Self::ArrayText(elements) => array(elements),
        }))
    }
}

impl ToSql for Datum {
    fn to_sql(&self, _: &Type, out: &mut BytesMut) -> Result<IsNull, Error> {
        let Some(text) = self.text()? else {
            return Ok(IsNull::Yes);
        };
        out.extend_from_slice(text.as_bytes());
        Ok(IsNull::No)
    }

    fn accepts(_: &Type) -> bool {
        true
    }

    fn encode_format(&self, _: &Type) -> Format {
        Format::Text
    }

    to_sql_checked!();
}
