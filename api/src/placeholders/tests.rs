//! Tests of the placeholders in specs, secrets and configs.

use super::*;
use crate::id::PayloadId;
use crate::payload::{DEFAULT_MODE, PayloadData, PayloadFile, PayloadKind};

fn fields(labels: &BTreeMap<String, String>) -> Fields<'_> {
    Fields {
        service: ServiceId::default(),
        service_name: "web",
        service_labels: labels,
        node: NodeId::default(),
        hostname: "host",
        architecture: "x86_64",
        task: TaskId::default(),
        slot: 3,
    }
}

#[test]
fn replaces_known_fields_and_refuses_others() {
    let labels = BTreeMap::from([("tier".to_owned(), "front".to_owned())]);
    let fields = fields(&labels);
    let expanded = |text: &str| fields.expand(text).unwrap();
    assert_eq!(expanded("plain"), "plain");
    assert_eq!(
        expanded("{{.Service.Name}}-{{ .Task.Slot }}-{{.Node.Hostname}}"),
        "web-3-host"
    );
    assert_eq!(
        expanded(
            r#"{{.Service.Labels.tier}} {{index .Service.Labels "tier"}} <{{.Service.Labels.none}}>"#
        ),
        "front front <>"
    );
    assert_eq!(expanded("{{.Task.Name}}"), format!("web.3.{}", fields.task));
    assert_eq!(
        Fields { slot: 0, ..fields }
            .expand("{{.Task.Slot}}")
            .unwrap(),
        fields.node.to_string()
    );
    assert_eq!(
        fields.expand("a{{.Nope}}").unwrap_err(),
        "\"a{{.Nope}}\": {{.Nope}} is no field of a task"
    );
    assert!(
        fields
            .expand("{{.Task.ID")
            .unwrap_err()
            .contains("unclosed action")
    );
}

#[test]
fn expanded_specs_have_a_limited_size() {
    let labels = BTreeMap::from([("x".to_owned(), "x".repeat(1 << 20))]);
    let spec = |env: Vec<String>| ContainerSpec {
        env,
        ..ContainerSpec::default()
    };
    let variable = "A={{.Service.Labels.x}}".to_owned();
    let expanded = |env| spec(env).expanded(&fields(&labels));
    assert_eq!(expanded(vec![variable.clone(); 3]).unwrap().env.len(), 3);
    for env in [
        vec![variable.clone(); 40_000],
        vec![variable.repeat(40_000)],
    ] {
        let error = expanded(env).unwrap_err();
        assert!(error.starts_with("expanding env failed: "));
        assert!(error.ends_with("larger than 4194304 bytes"));
    }
}

/// Payload and its reference; the name is `<target>-1`.
fn payload(kind: PayloadKind, target: &str, data: &[u8]) -> (PayloadRef, Arc<AssignedPayload>) {
    let id = PayloadId::from_bytes([data.len() as u8; 16]);
    let name = format!("{target}-1");
    let file = PayloadFile {
        target: target.into(),
        uid: "0".into(),
        gid: "0".into(),
        mode: DEFAULT_MODE,
    };
    let assigned = AssignedPayload {
        id,
        kind,
        name: name.clone(),
        data: PayloadData::new(data.to_vec()),
        templated: true,
    };
    let reference = PayloadRef {
        kind,
        id,
        name,
        file,
    };
    (reference, Arc::new(assigned))
}

#[test]
fn payloads_may_refer_to_environment_and_payloads() {
    let (references, payloads): (Vec<_>, Vec<_>) = [
        payload(PayloadKind::Secret, "key", b"\xff{{.Nope}}"),
        payload(PayloadKind::Config, "key", b"config"),
        payload(PayloadKind::Config, "large", &vec![b'x'; 1_000_001]),
    ]
    .into_iter()
    .unzip();
    let env = ["A=1", "A=x=y", "AB=2"].map(str::to_owned);
    let labels = BTreeMap::new();
    let fields = PayloadFields {
        task: fields(&labels),
        env: &env,
        references: &references,
        payloads: &payloads,
    };
    let expanded = |text: &str| fields.expand(text.as_bytes());
    for (text, wanted) in [
        (r#"{{env "A"}} {{env "B"}} {{.Task.Slot}}"#, &b"x=y  3"[..]),
        (r#"{{secret "key"}}"#, b"\xff{{.Nope}}"),
        (r#"{{config `key`}} {{ config "key-1" }}"#, b"config config"),
        (
            r#"{{if env "B"}}b{{else if eq (env "AB") "2"}}{{secret "key" | printf "<%s>"}}{{end}}"#,
            b"<\xff{{.Nope}}>",
        ),
        (r#"{{or (env "AB") (secret "none")}}"#, b"2"),
    ] {
        assert_eq!(expanded(text).unwrap(), wanted, "{text}");
    }
    for (text, why) in [
        ("a\nb {{.Nope}}", "line 2: {{.Nope}} is no field of a task"),
        (r#"{{upper "x"}}"#, "line 1: {{upper}} is no known function"),
        ("{{env 1}}", "line 1: {{env}} needs a text in quotes"),
        (
            r#"{{secret (config "key")}}"#,
            "line 1: the task has no such secret",
        ),
        (
            r#"{{range config "key"}}{{end}}"#,
            "line 1: a placeholder has a wrong argument",
        ),
        (
            r#"{{secret "large"}}"#,
            r#"line 1: the task has no secret "large""#,
        ),
        (
            r#"{{secret "p4$$w0rd"}}"#,
            "line 1: the task has no such secret",
        ),
        ("{{p4$$w0rd}}", "line 1: a placeholder is no known function"),
    ] {
        assert_eq!(expanded(text).unwrap_err(), why);
    }
    let many = r#"{{config "large"}}"#.repeat(5);
    assert!(expanded(&many).unwrap_err().contains("is larger than"));
}

#[test]
fn evaluates_the_template_language() {
    let labels = BTreeMap::from([("a.b-c".into(), "1".into()), ("z".into(), "2".into())]);
    for (text, wanted) in [
        (
            r#"{{if eq .Task.Slot "3"}}third{{else}}other{{end}}"#,
            "third",
        ),
        (r#"{{printf "%s-%03d" .Service.Name 0x10}}"#, "web-016"),
        (
            r#"{{join "," .Node.Hostname "b"}} {{urlquery "a b&"}}"#,
            "host,b a+b%26",
        ),
        (
            "{{range $k, $v := .Service.Labels}}{{$k}}={{$v}};{{end}}",
            "a.b-c=1;z=2;",
        ),
        (
            "{{.Service.Labels.a.b-c}}{{with .Node}}{{.Platform.OS}}{{end}}",
            "1linux",
        ),
        ("a \r\n{{- range 3 -}}\t {{.}}{{end}}", "a012"),
        ("a {{- /* }} \" */ -}} b{{ /* two */ }}", "ab"),
        (
            r#"{{"{{"}} {{`}}"`}} {{"\x41\102\u00e9\n"}}"#,
            "{{ }}\" ABé\n",
        ),
    ] {
        assert_eq!(fields(&labels).expand(text).unwrap(), wanted, "{text}");
    }
}

#[test]
fn stack_memory_and_time_are_limited() {
    let labels = BTreeMap::new();
    let nested = |depth| format!("{}x{}", "{{if 1}}".repeat(depth), "{{end}}".repeat(depth));
    assert_eq!(fields(&labels).expand(&nested(100)).unwrap(), "x");
    assert!(
        fields(&labels)
            .expand(r#"{{printf "%.99999f%.99999g" 1.5 1.5}}"#)
            .is_ok()
    );
    for (text, why) in [
        (nested(101), "nested deeper"),
        (
            format!("{{{{{}1{}}}}}", "(".repeat(999), ")".repeat(999)),
            "nested deeper",
        ),
        ("{{range 9000000000000000000}}{{end}}".into(), "steps"),
        (
            "{{$x := `x`}}{{range 99}}{{$x = print $x $x}}{{end}}".into(),
            "steps",
        ),
        (
            format!(
                "{{{{printf `{}`{}}}}}",
                "%999999d".repeat(99),
                " 1".repeat(99)
            ),
            "larger than",
        ),
        (
            format!("{{{{join (printf `%999999d` 1){}}}}}", " 1".repeat(99)),
            "larger than",
        ),
    ] {
        let error = fields(&labels).expand(&text).unwrap_err();
        assert!(error.contains(why), "{error}");
    }
}

proptest::proptest! {
    #[test]
    fn any_bytes_are_restored(bytes: Vec<u8>, text in "[a\u{10fefe}-\u{10ffff}]{0,4}") {
        let bytes = [&bytes, text.as_bytes()].concat();
        assert_eq!(to_bytes(&to_text(&bytes)), bytes);
    }

    #[test]
    fn any_text_is_expanded_or_refused(
        text in r#"(\{\{([}"`*/\\ ()|$.%é0-]|if |range |else|end|printf |slice |:=|\.Service\.Labels\.){0,8}\}\}){0,4}"#
    ) {
        if let Err(error) = fields(&BTreeMap::new()).expand(&text) {
            assert!(error.starts_with(&format!("{text:?}: ")));
        }
    }
}
