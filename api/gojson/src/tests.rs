//! Go's rules one by one, and agreement with `serde_json` on all other input.

use super::*;
use proptest::prelude::*;
use serde_json::Value;
use serde_json::json;
use std::collections::BTreeMap;

#[derive(Debug, Default, PartialEq, serde::Deserialize, serde::Serialize)]
#[serde(default)]
struct Sample {
    name: String,
    size: i64,
    labels: BTreeMap<String, String>,
    parts: Vec<Part>,
    main: Option<Part>,
}

#[derive(Debug, Default, PartialEq, serde::Deserialize, serde::Serialize)]
#[serde(default)]
struct Part {
    on: bool,
    kind: u8,
}

#[test]
fn follows_the_rules_of_go() {
    for (given, meaning) in [
        (" null ", "{}"),
        (r#"{"NAME":"a","\u017fize":1}"#, r#"{"name":"a","size":1}"#),
        (
            r#"{"name":null,"size": null,"labels":null,"parts":null}"#,
            "{}",
        ),
        (
            r#"{"parts":[null],"labels":{"a":null}}"#,
            r#"{"parts":[{}],"labels":{"a":""}}"#,
        ),
        (r#"{"name":"a","Name":"b","NAME":null}"#, r#"{"name":"b"}"#),
        (
            r#"{"main":{"on":true},"Main":{"Kind":1}}"#,
            r#"{"main":{"on":true,"kind":1}}"#,
        ),
        (
            r#"{"labels":{"a":"1"},"labels":{"A":"2"}}"#,
            r#"{"labels":{"a":"1","A":"2"}}"#,
        ),
        (r#"{"labels":{"a":"1"},"labels":null,"other":1e999}"#, "{}"),
        (
            r#"{"name":"\ud800\ud83d\ude00\\ud800\udc00"}"#,
            r#"{"name":"\ufffd\ud83d\ude00\\ud800\ufffd"}"#,
        ),
    ] {
        let expected: Sample = serde_json::from_str(meaning).unwrap();
        assert_eq!(from_str::<Sample>(given).unwrap(), expected, "{given}");
    }
    assert_eq!(
        from_slice::<String>(b"\"\xe2\x82\"").unwrap(),
        "\u{fffd}\u{fffd}"
    );
}

#[test]
fn errors_name_the_field_or_the_position() {
    let deep = "[".repeat(100_000);
    for (given, message) in [
        (
            "{\"Parts\":[{},\n{\"kind\":256}]}",
            "parts[1].kind: invalid value: integer `256`, expected u8 at line 2 column 11",
        ),
        (
            r#"["a"]"#,
            "invalid type: sequence, expected an object at line 1 column 0",
        ),
        ("{} x", "trailing characters at line 1 column 4"),
        (&deep, "EOF while parsing a list at line 1 column 100000"),
    ] {
        assert_eq!(from_str::<Sample>(given).unwrap_err().to_string(), message);
    }
}

#[test]
fn normalizes_only_the_named_fields() {
    let mut object = json!({"ENV": 1, "CMD": 2, "Cmd": 3, "other": 4});
    normalize(&mut object, &["Env", "Cmd", "User"]);
    assert_eq!(object, json!({"Env": 1, "Cmd": 3, "other": 4}));
}

proptest! {
    #[test]
    fn reads_what_serde_json_writes(name: String, size: i64, key: String) {
        let labels = [(key, name.clone())].into();
        let sample = Sample { name, size, labels, ..Sample::default() };
        let text = serde_json::to_string_pretty(&sample).unwrap();
        prop_assert_eq!(from_str::<Sample>(&text).unwrap(), sample);
    }

    #[test]
    fn corrupted_input_keeps_its_meaning(changes: [(prop::sample::Index, u8); 2]) {
        let mut bytes = r#"{"name":"é\ud83d\ude00\\\u00e9é","parts":[{"kind":1}]}"#.as_bytes().to_vec();
        for (at, byte) in changes {
            *at.get_mut(&mut bytes) = byte;
        }
        let _ = from_slice::<Sample>(&bytes);
        if let Ok(strict) = serde_json::from_slice::<Value>(&bytes) {
            prop_assert_eq!(from_slice::<Value>(&bytes).unwrap(), strict);
        }
    }
}
