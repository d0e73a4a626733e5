//! Values of rows, from PostgreSQL's binary form.

use super::datum::{Array, Bound, Datum, Error, Interval, Kind, Range};
use bytes::Buf;
use fallible_iterator::FallibleIterator;
use postgres_protocol::types::{self as wire, RangeBound};
use time::{Duration, PrimitiveDateTime, macros::datetime};
use tokio_postgres::types::{self, FromSql, Type};

/// The moment from which PostgreSQL counts.
const EPOCH: PrimitiveDateTime = datetime!(2000-01-01 0:00);

impl Kind {
    pub(super) fn of(ty: &Type) -> Self {
        match *ty {
            Type::BOOL => Self::Boolean,
            Type::CHAR => Self::Int8,
            Type::INT2 => Self::Int16,
            Type::INT4 => Self::Int32,
            Type::INT8 => Self::Int64,
            Type::FLOAT4 => Self::Float32,
            Type::FLOAT8 => Self::Float64,
            Type::TEXT | Type::VARCHAR | Type::BPCHAR | Type::NAME => Self::Text,
            Type::BYTEA => Self::Binary,
            Type::DATE => Self::Date,
            Type::TIME => Self::Time,
            Type::TIMESTAMP | Type::TIMESTAMPTZ => Self::Datetime,
            Type::UUID => Self::Uuid,
            Type::JSON | Type::JSONB => Self::Jsonb,
            Type::NUMERIC => Self::Decimal,
            Type::INTERVAL => Self::Interval,
            Type::INT4_RANGE => Self::RangeInt32,
            Type::INT8_RANGE => Self::RangeInt64,
            Type::NUM_RANGE => Self::RangeDecimal,
            Type::INT4_ARRAY => Self::ArrayInt32,
            Type::INT8_ARRAY => Self::ArrayInt64,
            Type::NUMERIC_ARRAY => Self::ArrayDecimal,
            Type::TEXT_ARRAY | Type::VARCHAR_ARRAY | Type::BPCHAR_ARRAY => Self::ArrayText,
            _ if matches!(ty.kind(), types::Kind::Enum(_)) => Self::Text,
            _ => Self::Other,
        }
    }
}

impl FromSql<'_> for Datum {
    fn from_sql(ty: &Type, mut raw: &[u8]) -> Result<Self, Error> {
        let moment = |since| EPOCH.checked_add(since).ok_or("the date is out of range");
        let micros =
            |raw| Ok::<_, Error>(moment(Duration::microseconds(wire::int8_from_sql(raw)?))?);
        Ok(match Kind::of(ty) {
            Kind::Boolean => Self::Boolean(wire::bool_from_sql(raw)?),
            Kind::Int8 => Self::Int8(wire::char_from_sql(raw)?),
            Kind::Int16 => Self::Int16(wire::int2_from_sql(raw)?),
            Kind::Int32 => Self::Int32(wire::int4_from_sql(raw)?),
            Kind::Int64 => Self::Int64(wire::int8_from_sql(raw)?),
            Kind::Float32 => Self::Float32(wire::float4_from_sql(raw)?),
            Kind::Float64 => Self::Float64(wire::float8_from_sql(raw)?),
            Kind::Text => Self::Text(text(raw)?),
            Kind::Binary => Self::Binary(raw.to_vec()),
            Kind::Date => {
                let at = moment(Duration::days(wire::date_from_sql(raw)?.into()))?;
                Self::Date((at.year(), at.month().into(), at.day()))
            }
            Kind::Time => Self::Time(micros(raw)?.as_hms_nano()),
            Kind::Datetime => {
                let at = micros(raw)?;
                let (hour, minute, second, nanos) = at.as_hms_nano();
                Self::Datetime((
                    at.year(),
                    at.month().into(),
                    at.day(),
                    hour,
                    minute,
                    second,
                    nanos,
                ))
            }
            Kind::Uuid => {
                let digits = hex::encode(wire::uuid_from_sql(raw)?);
                Self::Uuid(
                    [0..8, 8..12, 12..16, 16..20, 20..32]
                        .map(|part| &digits[part])
                        .join("-"),
                )
            }
            // `jsonb` begins with the version of its form.
            Kind::Jsonb => Self::Jsonb(raw.strip_prefix(&[1]).unwrap_or(raw).to_vec()),
            Kind::Decimal => Self::Decimal(decimal(raw)?),
            Kind::Interval => Self::Interval(Interval {
                micros: raw.try_get_i64()?,
                days: raw.try_get_i32()?,
                months: raw.try_get_i32()?,
            }),
            Kind::RangeInt32 => Self::RangeInt32(range(raw, wire::int4_from_sql)?),
            Kind::RangeInt64 => Self::RangeInt64(range(raw, wire::int8_from_sql)?),
            Kind::RangeDecimal => Self::RangeDecimal(range(raw, decimal)?),
            Kind::ArrayInt32 => Self::ArrayInt32(array(raw, wire::int4_from_sql)?),
            Kind::ArrayInt64 => Self::ArrayInt64(array(raw, wire::int8_from_sql)?),
            Kind::ArrayDecimal => Self::ArrayDecimal(array(raw, decimal)?),
            Kind::ArrayText => Self::ArrayText(array(raw, text)?),
            _ => Self::Unsupported(raw.to_vec()),
        })
    }

    fn from_sql_null(_: &Type) -> Result<Self, Error> {
        Ok(Self::Null)
    }

    fn accepts(_: &Type) -> bool {
        true
    }
}

type Decode<T> = fn(&[u8]) -> Result<T, Error>;

fn text(raw: &[u8]) -> Result<String, Error> {
    wire::text_from_sql(raw).map(str::to_owned)
}

/// Lists the elements of all dimensions.
fn array<T>(raw: &[u8], decode: Decode<T>) -> Result<Array<T>, Error> {
    let array = wire::array_from_sql(raw)?;
    array
        .values()
        .map(|raw| raw.map(decode).transpose())
        .collect()
}

fn range<T>(raw: &[u8], decode: Decode<T>) -> Result<Range<T>, Error> {
    let end = |end| match end {
        RangeBound::Inclusive(Some(raw)) => decode(raw).map(|it| Some((it, Bound::Inclusive))),
        RangeBound::Exclusive(Some(raw)) => decode(raw).map(|it| Some((it, Bound::Exclusive))),
        _ => Ok(None),
    };
    match wire::range_from_sql(raw)? {
        wire::Range::Nonempty(lower, upper) => Ok((end(lower)?, end(upper)?)),
        wire::Range::Empty => Err("the interface has no form for an empty range".into()),
    }
}

/// Zeros that the exponent of a decimal may stand for. Ten bytes could otherwise become 130,000.
const MAX_ZEROS: usize = 400;

/// Reads a `numeric`: groups of four digits, with the exponent of the first group.
fn decimal(mut raw: &[u8]) -> Result<String, Error> {
    let (count, weight) = (raw.try_get_u16()?, i32::from(raw.try_get_i16()?));
    let (sign, scale) = (raw.try_get_u16()?, usize::from(raw.try_get_u16()?));
    let sign = match sign {
        0 => "",
        0x4000 => "-",
        0xd000 => return Ok("Infinity".into()),
        0xf000 => return Ok("-Infinity".into()),
        _ => return Ok("NaN".into()),
    };
    let groups = (0..count)
        .map(|_| raw.try_get_u16())
        .collect::<Result<Vec<_>, _>>()?;
    let length = 4 * usize::try_from(weight).unwrap_or(0) + scale;
    if length > 4 * groups.len() + MAX_ZEROS {
        return Err("the exponent of the number is too large".into());
    }
    let digits = |exponent: i32| {
        let group = usize::try_from(weight - exponent)
            .ok()
            .and_then(|at| groups.get(at));
        format!("{:04}", group.unwrap_or(&0))
    };
    let whole: String = (0..=weight.max(0)).rev().map(digits).collect();
    let whole = Some(whole.trim_start_matches('0')).filter(|it| !it.is_empty());
    let fraction = (1..)
        .flat_map(|place| digits(-place).into_bytes())
        .take(scale);
    let fraction: String = fraction.map(char::from).collect();
    let point = if scale > 0 { "." } else { "" };
    Ok(format!("{sign}{}{point}{fraction}", whole.unwrap_or("0")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn numeric(words: &[u16]) -> Vec<u8> {
        words.iter().flat_map(|word| word.to_be_bytes()).collect()
    }

    #[test]
    fn decimals_keep_their_digits() {
        for (words, text) in [
            (&[0, 0, 0, 0][..], "0"),
            (&[3, 1, 0, 2, 1, 2345, 6700], "12345.67"),
            (&[1, 0xfffe, 0x4000, 6, 1200], "-0.000012"),
            (&[1, 2, 0, 1, 5], "500000000.0"),
        ] {
            assert_eq!(decimal(&numeric(words)).unwrap(), text);
        }
        assert!(decimal(&numeric(&[1, 30_000, 0, 0, 1])).is_err());
    }

    #[test]
    fn corrupted_values_are_read_or_refused() {
        let mut mutator = wsw_test_support::corrupt::Mutator::new(1);
        let types = (16..4_000).filter_map(Type::from_oid);
        let types: Vec<_> = types
            .filter(|ty| !matches!(Kind::of(ty), Kind::Other))
            .collect();
        let mut refused = 0;
        for _ in wsw_test_support::corrupt::cases(500) {
            let raw = mutator.mutant(&numeric(&[3, 1, 0, 2, 1, 2345, 6700, 0]));
            refused += types
                .iter()
                .filter(|ty| Datum::from_sql(ty, &raw).is_err())
                .count();
        }
        assert!(refused > 0);
    }
}
