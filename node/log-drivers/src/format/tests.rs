//! The bytes of each format.

use super::*;
use wsw_api::spec::LogDriver;

fn encode(name: &str, options: &[(&str, &str)], text: &[u8]) -> Batch {
    let options = options
        .iter()
        .map(|(key, value)| (key.to_string(), value.to_string()));
    let driver = LogDriver {
        name: name.into(),
        options: options.collect(),
    };
    let receiver = wsw_api::log::driver(Some(&driver))
        .unwrap()
        .receiver
        .unwrap();
    let origin = Origin {
        tag: "web".into(),
        attributes: [("a.b".into(), "1\nMESSAGE=2".into())].into(),
        ..Origin::default()
    };
    let line = LogLine {
        time: Time(86_400 * SECOND + 5_000),
        stream: Stream::Stderr,
        text: text.into(),
    };
    let mut encoder = Encoder::new(&receiver, "node");
    encoder.zone = TimeZone::fixed(jiff::tz::offset(9));
    encoder.add(&origin, &[line]);
    encoder.finish()
}

#[test]
fn syslog_has_the_forms_of_docker() {
    let pid = std::process::id();
    for (format, address, wanted) in [
        (
            "",
            "udp://a",
            format!("<27>Jan  2 09:00:00 web[{pid}]: x\n"),
        ),
        (
            "rfc3164",
            "tcp://a",
            format!("<27>Jan  2 09:00:00 node web[{pid}]: x\n"),
        ),
        (
            "rfc5424",
            "tcp://a",
            format!("<27>1 1970-01-02T00:00:00Z node web {pid} web - x\n"),
        ),
        (
            "rfc5424micro",
            "tcp+tls://a",
            format!("<27>1 1970-01-02T00:00:00.000005Z node web {pid} web - x\n"),
        ),
    ] {
        let length = if address.contains("tls") {
            format!("{} ", wanted.len())
        } else {
            String::new()
        };
        let options = [("syslog-format", format), ("syslog-address", address)];
        assert_eq!(
            String::from_utf8(encode("syslog", &options, b"x\n").data).unwrap(),
            length + &wanted
        );
    }
}

#[test]
fn an_empty_line_makes_no_push() {
    let batch = encode("loki", &[("loki-url", "http://a/loki/api/v1/push")], b"\n");
    assert!(batch.data.is_empty());
}

#[test]
fn a_value_cannot_add_a_field_to_the_journal() {
    let data = encode("journald", &[], b"x\n").data;
    assert!(
        data.ends_with(b"A_B\n\x0b\0\0\0\0\0\0\x001\nMESSAGE=2\n"),
        "{data:?}"
    );
}

#[test]
fn a_long_line_is_cut_between_characters() {
    let text = "€".repeat(MAX_LINE);
    let options = [
        ("gelf-address", "udp://a:1"),
        ("gelf-compression-type", "none"),
    ];
    let batch = encode("gelf", &options, text.as_bytes());
    assert!(batch.messages().all(|it| it.len() <= 1_420));
    let joined = batch
        .messages()
        .flat_map(|it| it.strip_prefix(&[0x1e, 0x0f]).map_or(it, |it| &it[10..]));
    let joined: Vec<u8> = joined.copied().collect();
    let documents = serde_json::Deserializer::from_slice(&joined).into_iter::<Value>();
    let parts = documents.map(|it| it.unwrap()["short_message"].as_str().unwrap().to_owned());
    assert_eq!(parts.collect::<String>(), text);
}
