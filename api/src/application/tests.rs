//! Routes, variables and advice of applications.

use super::*;
use crate::spec::ContainerSpec;
use proptest::prelude::*;

fn with_routes(patterns: &[&str]) -> Result<Application, String> {
    let route = |pattern: &&str| Route {
        pattern: (*pattern).to_owned(),
        target: Target::Component(0),
    };
    let application = Application {
        components: vec![Component::default()],
        routes: patterns.iter().map(route).collect(),
        ..Application::default()
    };
    application.checked()
}

#[test]
fn most_specific_route_wins() {
    let patterns = ["/...", "/a/...", "/a/:id", "/a/new", "/a", "/:kind/list"];
    let application = with_routes(&patterns).unwrap();
    for (path, pattern, rest) in [
        ("/", "/...", "/"),
        ("/ab", "/...", "/ab"),
        ("/a", "/a", ""),
        ("/a/", "/a", ""),
        ("/a/new", "/a/new", ""),
        ("/a/list", "/a/:id", ""),
        ("/a/7/photo/", "/a/...", "/7/photo/"),
        ("/b/list", "/:kind/list", ""),
    ] {
        let found = routes::find(&application.routes, path).unwrap();
        assert_eq!((found.route.pattern.as_str(), found.rest), (pattern, rest));
    }
    let found = routes::find(&application.routes, "/a/7").unwrap();
    assert_eq!(found.parameters, [("id", "7")]);
    let application = with_routes(&["/a"]).unwrap();
    assert_eq!(routes::find(&application.routes, "/a/b"), None);
}

#[test]
fn bad_routes_are_refused() {
    for (patterns, words) in [
        (&["/u/:id", "/x", "/u/:name/"][..], "match the same paths"),
        (&["/...", "/*"], "match the same paths"),
        (&["/.../a"], "only its last segment"),
        (&["/:a b"], "a parameter is a whole segment"),
        (&["/a\n"], "control character"),
    ] {
        let error = with_routes(patterns).unwrap_err();
        assert!(error.contains(words), "{error}");
    }
}

#[test]
fn variables_are_declared_and_set() {
    let with = |text: &str| {
        let mut application = with_routes(&[]).unwrap();
        application.variables.insert("db_key".into(), None);
        let own = &mut application.components[0].variables;
        own.insert("url".into(), text.into());
        application.checked()
    };
    assert!(with("{{ other }}").unwrap_err().contains("\"other\""));
    assert!(with("{{ db_key").unwrap_err().contains("not closed"));
    let application = with("a:{{db_key}}@b").unwrap();
    let mut container = ContainerSpec::default();
    let error = application.check_variables(&container).unwrap_err();
    assert!(error.contains("SPIN_VARIABLE_DB_KEY"), "{error}");
    container.env.push("SPIN_VARIABLE_DB_KEY=".into());
    assert_eq!(application.check_variables(&container), Ok(()));
    assert!(variables::is_set_by("db_key", "/run/secrets/DB-key"));
}

#[test]
fn advice_names_a_valid_allow_list() {
    let mut application = with_routes(&[]).unwrap();
    let hosts = [
        "https://a.example",
        "*://*.b.example:*",
        "redis://c:7000",
        "http://x.spin.internal",
    ];
    application.components[0].hosts = hosts.map(str::to_owned).into();
    let [advice] = &application.missing_labels(&ContainerSpec::default())[..] else {
        panic!("one label is missing");
    };
    let (_, list) = advice.split_once("wsw.wasm.allow-outbound=").unwrap();
    assert_eq!(list, "*.b.example,a.example:443,c:7000");
    assert!(crate::outbound::Outbound::parse(list).is_ok());
}

proptest! {
    #[test]
    fn order_of_the_manifest_does_not_matter(
        mut patterns in prop::collection::vec("(/(a|b|:x|:y|\\.\\.\\.|é|)){0,3}", 1..6),
        path in "(/(a|b|c|é|)){1,4}",
    ) {
        let winner = |patterns: &[String]| {
            let patterns: Vec<&str> = patterns.iter().map(String::as_str).collect();
            let application = with_routes(&patterns).ok()?;
            Some(routes::find(&application.routes, &path).map(|found| found.route.clone()))
        };
        let first = winner(&patterns);
        patterns.reverse();
        prop_assert_eq!(winner(&patterns), first);
    }

    #[test]
    fn values_are_never_expanded_again(text in "[a{} é]{0,12}") {
        if let Ok(expanded) = variables::expand(&text, |_| "{{x}}".into()) {
            let count = variables::used(&text).unwrap().len();
            prop_assert_eq!(expanded.matches("{{x}}").count(), count);
        }
    }
}
