//! Names of fields, which match in any case.

use serde_json::Value;

/// Returns true if a key of a document names a field, whose name is ASCII.
pub fn is_field(key: &str, name: &str) -> bool {
    // Unicode's case folding maps these two other letters to ASCII.
    let fold = |letter: char| match letter {
        '\u{17f}' => 's',
        '\u{212a}' => 'k',
        other => other.to_ascii_lowercase(),
    };
    key.chars().map(fold).eq(name.chars().map(fold))
}

/// Returns a field of an untyped object; `null` if it is absent.
pub fn field<'a>(object: &'a Value, name: &str) -> &'a Value {
    let mut members = object.as_object().into_iter().flatten();
    let other_case = || members.find_map(|(key, value)| is_field(key, name).then_some(value));
    object.get(name).or_else(other_case).unwrap_or(&Value::Null)
}

/// Gives these fields of an untyped object their exact names.
pub fn normalize(object: &mut Value, names: &[&str]) {
    for name in names {
        let value = field(object, name).clone();
        if let Some(members) = object.as_object_mut().filter(|_| !value.is_null()) {
            members.retain(|key, _| !is_field(key, name));
            members.insert((*name).to_owned(), value);
        }
    }
}
