//! Converts responses to the Go types of docker's client, which `inspect`, `info`, `version` and
//! `events` print.
//!
//! Never: names a field. Fields, their order and the rules of omission are in the schemas of
//! `wsw_engine_types`.

use std::rc::Rc;

use base64::{Engine, engine::general_purpose::STANDARD};
use wsw_engine_types::schema::{Field, GoType, Type};

use crate::template::{Kind, Val};

/// Converts `value` to the Go type of `T`: fields in their order, zero values for absent ones,
/// unknown ones dropped.
pub fn typed<T: GoType>(value: &Val) -> Val {
    convert(T::TYPE, Some(value))
}

fn convert(ty: &Type, value: Option<&Val>) -> Val {
    match (ty, value) {
        (Type::Text, None) => Val::text(""),
        (Type::Integer, None) => Val::Int(0),
        (Type::Float, None) => Val::Float(0.0),
        (Type::Boolean, None) => Val::Bool(false),
        (Type::Duration, None) => Val::Duration(0),
        (Type::Time, None) => time("0001-01-01T00:00:00Z"),
        (Type::TextMap, None) => Val::object(Kind::NilMap, Vec::new()),
        (Type::Bytes, None) => Val::Bytes(Rc::default()),
        (Type::Any | Type::List(_), None) => Val::Nil,
        (Type::Duration, Some(Val::Int(nanos))) => Val::Duration(*nanos),
        (Type::Time, Some(Val::Text(text))) => time(text),
        (Type::Bytes, Some(Val::Text(text))) => STANDARD.decode(text.as_bytes()).map_or_else(
            |_| Val::Text(text.clone()),
            |bytes| Val::Bytes(bytes.into()),
        ),
        (Type::List(of), Some(Val::List(items))) => {
            Val::list(items.iter().map(|item| convert(of, Some(item))).collect())
        }
        (Type::Struct(schema), value) => {
            let fields = schema.fields().map(|field| {
                let found = value.and_then(|value| find(value, field.json));
                (field.name.to_owned(), convert_field(field, found))
            });
            Val::object(Kind::Struct(*schema), fields.collect())
        }
        (_, Some(value)) => value.clone(),
    }
}

fn time(text: &str) -> Val {
    Val::Time(text.into(), super::time::go_string(text).into())
}

fn convert_field(field: &Field, value: Option<&Val>) -> Val {
    match value.filter(|value| **value != Val::Nil) {
        None if field.is_pointer() => Val::Nil,
        value => convert(field.ty, value),
    }
}

/// Finds a member as Go does: without regard to case.
fn find<'a>(value: &'a Val, key: &str) -> Option<&'a Val> {
    let Val::Object(object) = value else {
        return None;
    };
    object.get(key).or_else(|| {
        object
            .fields
            .iter()
            .find(|(name, _)| name.eq_ignore_ascii_case(key))
            .map(|(_, value)| value)
    })
}

#[cfg(test)]
mod tests {
    use wsw_engine_types::service::Service;

    use super::*;
    use crate::template::compact;

    #[test]
    fn prints_gos_field_order_and_zero_values() {
        let value: Val =
            serde_json::from_str(r#"{"Spec":{"Mode":{"Replicated":{"Replicas":0}},"Name":"web","Unknown":1},"ID":"x","Version":{"Index":3}}"#).unwrap();
        assert_eq!(
            compact(&typed::<Service>(&value), true),
            "{\"ID\":\"x\",\"Version\":{\"Index\":3},\"CreatedAt\":\"0001-01-01T00:00:00Z\",\"UpdatedAt\":\"0001-01-01T00:00:00Z\",\
             \"Spec\":{\"Name\":\"web\",\"Labels\":null,\"TaskTemplate\":{\"ForceUpdate\":0},\"Mode\":{\"Replicated\":{\"Replicas\":0}}},\
             \"Endpoint\":{\"Spec\":{}}}"
        );
    }
}
