//! Merges a file into those before it, or a service into the one that it extends: mappings by key,
//! lists without repetition, and other values by replacement. `!reset` and `!override` remove the
//! earlier value first.

use std::collections::BTreeMap;

use serde_json::Value;

use super::forms::Form;
use crate::compose::yaml::{OVERRIDE, RESET};

/// Keys that lead to a value.
pub(super) type KeyPath = Vec<String>;

/// Removes the tags from a file. Returns the paths whose earlier values they discard.
pub(super) fn take_tags(value: &mut Value) -> Vec<KeyPath> {
    let mut paths = Vec::new();
    match value {
        Value::Array(items) => {
            items.retain(|item| item.get(RESET).is_none());
            for item in items {
                untag(item);
                take_tags(item);
            }
        }
        Value::Object(map) => map.retain(|key, value| {
            let is_reset = value.get(RESET).is_some();
            if untag(value) || is_reset {
                paths.push(vec![key.clone()]);
            }
            let inner = take_tags(value).into_iter();
            paths.extend(inner.map(|path| [vec![key.clone()], path].concat()));
            !is_reset
        }),
        _ => {}
    }
    paths
}

fn untag(value: &mut Value) -> bool {
    let inner = value.get_mut(OVERRIDE).map(Value::take);
    inner.map(|inner| *value = inner).is_some()
}

pub(super) fn remove(value: &mut Value, path: &[String]) {
    match (path, value.as_object_mut()) {
        ([last], Some(map)) => drop(map.remove(last)),
        ([first, rest @ ..], Some(map)) => map
            .get_mut(first)
            .into_iter()
            .for_each(|it| remove(it, rest)),
        _ => {}
    }
}

/// Merges two normalized values of this form.
pub(super) fn over(form: Form, base: &mut Value, new: Value) {
    match (form, base, new) {
        (Form::Short(_, form), base, new) => over(*form, base, new),
        (Form::Pairs | Form::Environment, Value::Object(base), Value::Object(new)) => {
            base.extend(new)
        }
        (Form::Keys(_) | Form::Named(_) | Form::Any, Value::Object(base), Value::Object(new)) => {
            for (key, new) in new {
                let form = form.of(&key).unwrap_or(Form::Any);
                let is_logging = key == "logging";
                let known = base.entry(key).or_insert(Value::Null);
                let (before, after) = (&known["driver"], &new["driver"]);
                // Another driver has other options.
                if is_logging && before != after && before.is_string() && after.is_string() {
                    *known = Value::Null;
                }
                over(form, known, new);
            }
        }
        (Form::List(..), base @ Value::Array(_), Value::Array(new)) => {
            *base = unique(form, super::items(base).cloned().chain(new).collect());
        }
        (form, _, Value::Null) if !matches!(form, Form::Command) => {}
        (_, base, new) => *base = new,
    }
}

/// Leaves one of the items that mean the same: the last one, at the place of the first.
pub(super) fn unique(form: Form, items: Vec<Value>) -> Value {
    let keys = if let Form::List(_, keys) = form {
        keys
    } else {
        &[]
    };
    let (mut places, mut all) = (BTreeMap::new(), Vec::<Value>::new());
    for item in items {
        let identity: Value = match keys {
            [] => item.clone(),
            // A secret or config is known by its target, if it has one.
            ["source", "target"] => item.get("target").unwrap_or(&item["source"]).clone(),
            keys => keys.iter().map(|key| item[key].clone()).collect(),
        };
        let place = *places.entry(identity.to_string()).or_insert(all.len());
        match all.get_mut(place) {
            Some(earlier) => *earlier = item,
            None => all.push(item),
        }
    }
    all.into()
}
