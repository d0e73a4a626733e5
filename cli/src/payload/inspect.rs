//! `secret inspect` and `config inspect`.

use base64::{Engine, engine::general_purpose::STANDARD};
use wsw_api::payload::PayloadKind;
use wsw_engine_types::payload::{Config, Secret};

use super::path;
use crate::{
    Session,
    args::Matches,
    errors::Error,
    format::{
        inspect::{Inspection, Inspector},
        pretty, shape, time,
    },
    output,
    template::Val,
};

pub async fn run(session: Session, matches: Matches, kind: PayloadKind) -> Result<(), Error> {
    let format = matches.text_or("format", "");
    if matches.on("pretty") || format == "pretty" {
        return print_pretty(&session, &matches, kind).await;
    }
    if format.starts_with("pretty") {
        return Err(Error::plain(
            "cannot supply extra formatting options to the pretty template",
        ));
    }
    // Here, docker's exit code for an invalid template is that of other errors.
    let inspector = Inspector::new(Some(format));
    let mut inspector = inspector.map_err(|error| Error::Plain(error.to_string()))?;
    for name in &matches.args {
        let found = session.client.get_text(&path(kind, name), &[]).await;
        inspector.add(found.and_then(|text| decoded(kind, text)));
    }
    inspector.finish()
}

fn decoded(kind: PayloadKind, text: String) -> Result<Inspection, Error> {
    let value: Val =
        serde_json::from_str(&text).map_err(|error| Error::Plain(error.to_string()))?;
    let value = match kind {
        PayloadKind::Secret => shape::typed::<Secret>(&value),
        PayloadKind::Config => shape::typed::<Config>(&value),
    };
    Ok(Inspection::Decoded(value, text))
}

async fn print_pretty(
    session: &Session,
    matches: &Matches,
    kind: PayloadKind,
) -> Result<(), Error> {
    let mut shown = Vec::new();
    for name in &matches.args {
        let object = session.client.get(&path(kind, name), &[]).await?;
        shown.extend(describe(kind, &object));
        shown.push(b'\n');
    }
    output::bytes(&shown)
}

/// Describes one object, byte for byte like docker; the content of a config may be any bytes.
fn describe(kind: PayloadKind, object: &Secret) -> Vec<u8> {
    let spec = object.spec();
    let (after_id, after_name, after_time) = match kind {
        PayloadKind::Secret => ("              ", "              ", "        "),
        PayloadKind::Config => ("\t\t\t", "\t\t\t", "            \t"),
    };
    let mut shown = format!(
        "ID:{after_id}{}\nName:{after_name}{}\n",
        object.id(),
        spec.name()
    );
    let labels = spec.labels();
    if !labels.is_empty() {
        shown += "Labels:\n";
    }
    for (name, value) in labels {
        let between = if value.is_empty() { "" } else { "=" };
        shown += &format!(" - {name}{between}{value}\n");
    }
    if kind == PayloadKind::Secret {
        shown += &format!("Driver:            {}\n", spec.driver().name());
    }
    let at = |at: &str| pretty(&time::go_string(at));
    shown += &format!(
        "Created at:{after_time}{}\nUpdated at:{after_time}{}",
        at(object.created_at()),
        at(object.updated_at())
    );
    let mut shown = shown.into_bytes();
    if kind == PayloadKind::Config {
        shown.extend(b"\nData:\n");
        shown.extend(STANDARD.decode(spec.data()).unwrap_or_default());
    }
    shown
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use wsw_engine_types::Decode;

    use super::*;
    use crate::template::Template;

    fn object(data: Value) -> Value {
        json!({
            "ID": "id1", "CreatedAt": "2026-01-02T03:04:05.678Z", "UpdatedAt": "2026-01-02T03:04:06Z",
            "Spec": {"Name": "db", "Labels": {"b": "2", "a": ""}, "Data": data}
        })
    }

    #[test]
    fn describes_both_kinds_like_docker() {
        let secret = "ID:              id1\nName:              db\nLabels:\n - a\n - b=2\nDriver:            \n\
                      Created at:        2026-01-02 03:04:05.678 +0000 utc\nUpdated at:        2026-01-02 03:04:06 +0000 utc";
        assert_eq!(
            describe(PayloadKind::Secret, &Secret::decode(object(Value::Null))),
            secret.as_bytes()
        );
        let config = b"ID:\t\t\tid1\nName:\t\t\tdb\nLabels:\n - a\n - b=2\n\
                       Created at:            \t2026-01-02 03:04:05.678 +0000 utc\nUpdated at:            \t2026-01-02 03:04:06 +0000 utc\n\
                       Data:\nhi\xff\n";
        assert_eq!(
            describe(
                PayloadKind::Config,
                &Secret::decode(object(json!("aGn/Cg==")))
            ),
            config
        );
    }

    #[test]
    fn templates_read_gos_types() {
        let text = object(Value::Null).to_string();
        let Ok(Inspection::Decoded(value, raw)) = decoded(PayloadKind::Secret, text.clone()) else {
            panic!("not decoded");
        };
        assert_eq!(raw, text);
        assert_eq!(
            value.get("CreatedAt").unwrap().to_string(),
            "2026-01-02 03:04:05.678 +0000 UTC"
        );
    }

    #[test]
    fn templates_read_the_content_as_bytes() {
        let rendered = |data: &str, format: &str| {
            let text = object(json!(data)).to_string();
            let Ok(Inspection::Decoded(value, _)) = decoded(PayloadKind::Config, text) else {
                panic!("not decoded");
            };
            Template::parse("", format).unwrap().render(&value)
        };
        for (format, shown) in [
            ("{{printf \"%s\" .Spec.Data}}", "hi"),
            ("{{printf \"%x %q\" .Spec.Data .Spec.Data}}", "6869 \"hi\""),
            ("{{.Spec.Data}} {{len .Spec.Data}}", "[104 105] 2"),
            ("{{range .Spec.Data}}{{.}},{{end}}", "104,105,"),
            ("{{index .Spec.Data 1}} {{slice .Spec.Data 1}}", "105 [105]"),
            ("{{json .Spec.Data}}", "\"aGk=\""),
        ] {
            assert_eq!(rendered("aGk=", format).unwrap(), shown, "{format}");
        }
        let binary = rendered("/w==", "{{printf \"%s\" .Spec.Data}}").unwrap_err();
        assert!(binary.ends_with("the bytes are not UTF-8 text"), "{binary}");
    }
}
