//! Types of the versions of Spin's `postgres`.

use super::datum::{Array, Date, Datetime, Datum, Interval, Kind, Range, Time};
use std::io;
use wasmtime::component::{ComponentType, Lift, Lower};

/// One version of the interface.
pub(super) trait Version: 'static {
    type Parameter: Lift + Into<Datum> + 'static;
    type Value: Lower + From<Datum> + 'static;
    /// Of a column's kind and the name of its type.
    type DataType: Lower + for<'a> From<(Kind, &'a str)> + 'static;
    type QueryError: Lower + QueryFailure + 'static;
}

/// Defines a version by its cases, and by those for other types, which later ones give a payload.
macro_rules! version {
    (
        $version:ident in $module:ident, $error:ty,
        $(#[$form:meta])* other $(($text:ty))?, unsupported $(($raw:ident: $bytes:ty))?,
        $($case:ident $wit:literal $ty:ty,)*
    ) => {
        pub(super) struct $version;

        impl Version for $version {
            type Parameter = $module::Parameter;
            type Value = $module::Value;
            type DataType = $module::DataType;
            type QueryError = $error;
        }

        mod $module {
            use super::*;

            #[derive(ComponentType, Lift)]
            #[component(variant)]
            pub(in super::super) enum Parameter {
                $(#[component(name = $wit)] $case($ty),)*
                #[component(name = "db-null")]
                Null,
            }

            #[derive(ComponentType, Lift, Lower)]
            #[component(variant)]
            pub(in super::super) enum Value {
                $(#[component(name = $wit)] $case($ty),)*
                #[component(name = "db-null")]
                Null,
                #[component(name = "unsupported")]
                Unsupported $(($bytes))?,
            }

            #[derive(ComponentType, Lower)]
            $(#[$form])*
            pub(in super::super) enum DataType {
                $(#[component(name = $wit)] $case,)*
                #[component(name = "other")]
                Other $(($text))?,
            }

            impl From<Parameter> for Datum {
                fn from(parameter: Parameter) -> Self {
                    match parameter {
                        $(Parameter::$case(value) => Self::$case(value),)*
                        Parameter::Null => Self::Null,
                    }
                }
            }

            impl From<Datum> for Value {
                fn from(datum: Datum) -> Self {
                    match datum {
                        $(Datum::$case(value) => Self::$case(value),)*
                        Datum::Null => Self::Null,
                        $(Datum::Unsupported($raw) => Self::Unsupported($raw),)?
                        _ => Self::Unsupported $((<$bytes>::new()))?,
                    }
                }
            }

            impl From<(Kind, &str)> for DataType {
                fn from(column: (Kind, &str)) -> Self {
                    match column {
                        $((Kind::$case, _) => Self::$case,)*
                        _ => Self::Other $((<$text>::from(column.1)))?,
                    }
                }
            }
        }
    };
}

version! {
    V2 in second, String, #[derive(Clone, Copy)] #[component(enum)] #[repr(u8)] other, unsupported,
    Boolean "boolean" bool, Int8 "int8" i8, Int16 "int16" i16, Int32 "int32" i32, Int64 "int64" i64,
    Uint8 "uint8" u8, Uint16 "uint16" u16, Uint32 "uint32" u32, Uint64 "uint64" u64,
    Float32 "floating32" f32, Float64 "floating64" f64, Text "str" String, Binary "binary" Vec<u8>,
}

version! {
    V3 in third, String, #[derive(Clone, Copy)] #[component(enum)] #[repr(u8)] other, unsupported,
    Boolean "boolean" bool, Int8 "int8" i8, Int16 "int16" i16, Int32 "int32" i32, Int64 "int64" i64,
    Float32 "floating32" f32, Float64 "floating64" f64, Text "str" String, Binary "binary" Vec<u8>,
    Date "date" Date, Time "time" Time, Datetime "datetime" Datetime, Timestamp "timestamp" i64,
}

version! {
    V4 in fourth, QueryError, #[component(variant)] other(String), unsupported(raw: Vec<u8>),
    Boolean "boolean" bool, Int8 "int8" i8, Int16 "int16" i16, Int32 "int32" i32, Int64 "int64" i64,
    Float32 "floating32" f32, Float64 "floating64" f64, Text "str" String, Binary "binary" Vec<u8>,
    Date "date" Date, Time "time" Time, Datetime "datetime" Datetime, Timestamp "timestamp" i64,
    Uuid "uuid" String, Jsonb "jsonb" Vec<u8>, Decimal "decimal" String,
    RangeInt32 "range-int32" Range<i32>, RangeInt64 "range-int64" Range<i64>, RangeDecimal "range-decimal" Range<String>,
    ArrayInt32 "array-int32" Array<i32>, ArrayInt64 "array-int64" Array<i64>, ArrayDecimal "array-decimal" Array<String>,
    ArrayText "array-str" Array<String>, Interval "interval" Interval,
}

#[derive(ComponentType, Lower)]
#[component(record)]
pub(super) struct Column<D> {
    pub name: String,
    #[component(name = "data-type")]
    pub data_type: D,
}

#[derive(ComponentType, Lower)]
#[component(record)]
pub(super) struct RowSet<D, V> {
    pub columns: Vec<Column<D>>,
    pub rows: Vec<Vec<V>>,
}

wit! {
    variant Error<Q> {
        ConnectionFailed "connection-failed" (String), BadParameter "bad-parameter" (String), QueryFailed "query-failed" (Q),
        ConversionFailed "value-conversion-failed" (String), Other "other" (String)
    }
    variant QueryError { Text "text" (String), Server "db-error" (ServerError) }
}

#[derive(ComponentType, Lift, Lower)]
#[component(record)]
pub(super) struct ServerError {
    #[component(name = "as-text")]
    text: String,
    severity: String,
    code: String,
    message: String,
    detail: Option<String>,
    extras: Vec<(String, String)>,
}

/// Returns the text of an error with its cause.
pub(super) fn explain(error: &tokio_postgres::Error) -> String {
    match std::error::Error::source(error) {
        Some(cause) => format!("{error}: {cause}"),
        None => error.to_string(),
    }
}

/// Payload of `query-failed`.
pub(super) trait QueryFailure {
    fn of(error: &tokio_postgres::Error) -> Self;
}

impl QueryFailure for String {
    fn of(error: &tokio_postgres::Error) -> Self {
        explain(error)
    }
}

impl QueryFailure for QueryError {
    fn of(error: &tokio_postgres::Error) -> Self {
        let Some(own) = error.as_db_error() else {
            return Self::Text(explain(error));
        };
        let extras = [
            ("hint", own.hint()),
            ("schema", own.schema()),
            ("table", own.table()),
            ("column", own.column()),
            ("constraint", own.constraint()),
        ];
        let given = |(name, value): (&str, Option<&str>)| Some((name.into(), value?.into()));
        Self::Server(ServerError {
            text: own.to_string(),
            severity: own.severity().into(),
            code: own.code().code().into(),
            message: own.message().into(),
            detail: own.detail().map(Into::into),
            extras: extras.into_iter().filter_map(given).collect(),
        })
    }
}

impl<Q: QueryFailure> From<tokio_postgres::Error> for Error<Q> {
    fn from(error: tokio_postgres::Error) -> Self {
        Self::QueryFailed(Q::of(&error))
    }
}

impl<Q> From<io::Error> for Error<Q> {
    fn from(error: io::Error) -> Self {
        Self::Other(error.to_string())
    }
}
