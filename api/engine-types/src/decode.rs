//! Reads responses, for a client of any version of wsw's or Docker's daemon.
//!
//! Invariant: decoding never fails. Unknown fields are dropped, and a field that is `null` or does
//! not fit its type counts as absent, so that no command breaks on a field that it does not use.
//! Never: reads requests, where a wrong value is an error.

use std::{collections::BTreeMap, sync::Arc};

use serde_json::Value;

/// Response, or part of one.
pub trait Decode: Default {
    /// Converts a value; `None` if it has another type.
    fn try_decode(value: Value) -> Option<Self>;

    /// Converts a value; one of another type gives the zero value.
    fn decode(value: Value) -> Self {
        Self::try_decode(value).unwrap_or_default()
    }
}

/// Type of a field with a getter.
pub trait Field: 'static {
    /// Result of the getter: a number, or a reference to anything else.
    type Ref<'a>;

    /// Returns the value.
    fn view(&self) -> Self::Ref<'_>;

    /// Returns Go's zero value, which stands for an absent field.
    fn zero<'a>() -> Self::Ref<'a>;
}

macro_rules! scalars {
    ($($ty:ty),*) => {$(
        impl Decode for $ty {
            fn try_decode(value: Value) -> Option<Self> {
                serde_json::from_value(value).ok()
            }
        }

        impl Field for $ty {
            type Ref<'a> = Self;
            fn view(&self) -> Self {
                *self
            }
            fn zero<'a>() -> Self::Ref<'a> {
                Self::default()
            }
        }
    )*};
}
scalars!(bool, u8, u16, u32, u64, i32, i64);

macro_rules! borrowed {
    ($([$($item:ident)?] $ty:ty => $target:ty = $zero:expr;)*) => {$(
        impl<$($item: 'static)?> Field for $ty {
            type Ref<'a> = &'a $target;
            fn view(&self) -> &$target {
                self
            }
            fn zero<'a>() -> Self::Ref<'a> {
                $zero
            }
        }
    )*};
}
borrowed! {
    [] String => str = "";
    [] Value => Value = &Value::Null;
    [T] Vec<T> => [T] = &[];
    [T] [T; 2] => [T] = &[];
    [T] BTreeMap<String, T> => Self = const { &BTreeMap::new() };
}

impl<T: Field> Field for Option<T> {
    type Ref<'a> = T::Ref<'a>;
    fn view(&self) -> T::Ref<'_> {
        self.as_ref().map_or_else(T::zero, T::view)
    }
    fn zero<'a>() -> Self::Ref<'a> {
        T::zero()
    }
}

impl<T: Field> Field for Arc<T> {
    type Ref<'a> = T::Ref<'a>;
    fn view(&self) -> T::Ref<'_> {
        T::view(self)
    }
    fn zero<'a>() -> Self::Ref<'a> {
        T::zero()
    }
}

impl Decode for String {
    fn try_decode(value: Value) -> Option<Self> {
        match value {
            Value::String(text) => Some(text),
            _ => None,
        }
    }
}

impl Decode for Value {
    fn try_decode(value: Value) -> Option<Self> {
        (!value.is_null()).then_some(value)
    }
}

impl<T: Decode> Decode for Vec<T> {
    fn try_decode(value: Value) -> Option<Self> {
        let Value::Array(items) = value else {
            return None;
        };
        Some(items.into_iter().map(T::decode).collect())
    }
}

impl<T: Decode> Decode for [T; 2] {
    fn try_decode(value: Value) -> Option<Self> {
        Vec::<T>::try_decode(value)?.try_into().ok()
    }
}

impl<T: Decode> Decode for BTreeMap<String, T> {
    fn try_decode(value: Value) -> Option<Self> {
        let Value::Object(members) = value else {
            return None;
        };
        // `collect` would add a sorting routine for each `T` to the binary.
        let mut map = Self::new();
        map.extend(
            members
                .into_iter()
                .map(|(key, value)| (key, T::decode(value))),
        );
        Some(map)
    }
}

impl<T: Decode> Decode for Option<T> {
    fn try_decode(value: Value) -> Option<Self> {
        T::try_decode(value).map(Some)
    }
}

impl<T: Decode> Decode for Arc<T> {
    fn try_decode(value: Value) -> Option<Self> {
        T::try_decode(value).map(Arc::new)
    }
}

/// Implements [`Decode`], [`Field`] and the getters for a struct.
macro_rules! readable {
    ($name:ident { $($field:ident: $ty:ty = $json:literal),* }) => {
        impl $name {$(
            pub fn $field(&self) -> <$ty as $crate::Field>::Ref<'_> {
                $crate::Field::view(&self.$field)
            }
        )*}

        impl $crate::Field for $name {
            type Ref<'a> = &'a Self;
            fn view(&self) -> &Self {
                self
            }
            fn zero<'a>() -> Self::Ref<'a> {
                static ZERO: std::sync::OnceLock<Box<$name>> = std::sync::OnceLock::new();
                ZERO.get_or_init(Box::default)
            }
        }

        impl $crate::Decode for $name {
            #[allow(unused_variables)] // structs without fields
            fn try_decode(mut value: serde_json::Value) -> Option<Self> {
                let members = value.as_object_mut()?;
                Some(Self { $($field: $crate::decode::take(members, $json)),* })
            }
        }
    };
}
pub(crate) use readable;

/// Decodes one member of an object.
pub(crate) fn take<T: Decode>(members: &mut serde_json::Map<String, Value>, name: &str) -> T {
    members
        .get_mut(name)
        .map_or_else(T::default, |value| T::decode(value.take()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{service::Service, stats::Stats, system::Info, task::Task};

    #[test]
    fn null_and_missing_fields_read_as_zero() {
        let info = Info::decode(json!({"Name": "a", "Labels": null, "NCPU": null, "New": [1]}));
        assert_eq!((info.name(), info.cpus()), ("a", 0));
        assert!(info.labels().is_empty());
        assert!(info.swarm().cluster().spec().labels().is_empty());
        assert!(Vec::<Task>::decode(Value::Null).is_empty());
    }

    #[test]
    fn empty_values_differ_from_absent_ones() {
        let mode = json!({"Global": {}, "GlobalJob": null, "Replicated": {"Replicas": 0}});
        let service = Service::decode(json!({"Spec": {"Mode": mode}}));
        let mode = service.spec().mode();
        assert!(mode.global.is_some() && mode.global_job.is_none());
        assert_eq!(mode.replicated().replicas, Some(0));
    }

    /// dockerd reports negative exit codes, and more statistics with cgroups v1.
    #[test]
    fn mistyped_fields_do_not_affect_others() {
        let status = json!({"State": "failed", "ContainerStatus": {"ExitCode": -1}});
        let task = Task::decode(json!({"Status": status}));
        assert_eq!(task.status().state(), "failed");
        assert_eq!(task.status().container().exit_code, None);
        let list = json!([{"op": "Read", "value": 7}]);
        let block = json!({"io_serviced_recursive": list, "io_service_bytes_recursive": list});
        let stats = Stats::decode(json!({"blkio_stats": block}));
        assert_eq!(stats.block().bytes()[0].value(), 7);
    }
}
