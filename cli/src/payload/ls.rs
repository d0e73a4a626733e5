//! `secret ls` and `config ls`.

use wsw_api::payload::PayloadKind;
use wsw_engine_types::payload::Secret;

use super::list_path;
use crate::{
    Session,
    args::Matches,
    client::filter_query,
    errors::Error,
    format::{natural, table, time, units},
    output, settings,
    template::{Kind, Val},
};

const SECRETS: table::Columns = table::Columns {
    default: "{{.ID}}\t{{.Name}}\t{{.Driver}}\t{{.CreatedAt}}\t{{.UpdatedAt}}",
    titles: &[
        ("ID", "ID"),
        ("Name", "NAME"),
        ("Driver", "DRIVER"),
        ("CreatedAt", "CREATED"),
        ("UpdatedAt", "UPDATED"),
        ("Labels", "LABELS"),
    ],
    raw: "",
};
const CONFIGS: table::Columns = table::Columns {
    default: "{{.ID}}\t{{.Name}}\t{{.CreatedAt}}\t{{.UpdatedAt}}",
    titles: &[
        ("ID", "ID"),
        ("Name", "NAME"),
        ("CreatedAt", "CREATED"),
        ("UpdatedAt", "UPDATED"),
        ("Labels", "LABELS"),
    ],
    raw: "",
};

pub async fn run(session: Session, matches: Matches, kind: PayloadKind) -> Result<(), Error> {
    let query = filter_query(&matches.filters());
    let answer: Vec<Secret> = session.client.get(&list_path(kind), &query).await?;
    let (columns, setting) = match kind {
        PayloadKind::Secret => (&SECRETS, "secretFormat"),
        PayloadKind::Config => (&CONFIGS, "configFormat"),
    };
    let format = settings::list_format(&matches, setting);
    let format = table::choose(format.as_deref(), matches.on("quiet"), columns);
    output::print(&table::render(&format, columns, &rows(kind, &answer))?)
}

fn rows(kind: PayloadKind, answer: &[Secret]) -> Vec<Val> {
    let mut objects: Vec<&Secret> = answer.iter().collect();
    objects.sort_by(|a, b| natural::compare(a.spec().name(), b.spec().name()));
    objects
        .into_iter()
        .map(|object| row(kind, object))
        .collect()
}

fn row(kind: PayloadKind, object: &Secret) -> Val {
    let spec = object.spec();

    let ago = |at: &str| {
        let since = time::since(at);
        Val::from(format!("{} ago", units::human_duration(since)))
    };
    let mut fields = vec![
        ("ID", Val::from(object.id())),
        ("Name", Val::from(spec.name())),
        ("CreatedAt", ago(object.created_at())),
        ("UpdatedAt", ago(object.updated_at())),
        ("Labels", table::label_list(spec.labels())),
        table::label_field(spec.labels()),
    ];
    let type_name = match kind {
        PayloadKind::Secret => {
            fields.push(("Driver", Val::from(spec.driver().name())));
            "*secret.secretContext"
        }
        PayloadKind::Config => "*config.configContext",
    };
    let fields = fields
        .into_iter()
        .map(|(name, value)| (name.to_owned(), value));
    Val::object(Kind::Row(type_name), fields.collect())
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use wsw_engine_types::Decode;

    use super::*;

    fn shown(kind: PayloadKind, columns: &table::Columns, format: Option<&str>) -> String {
        let listed = Vec::decode(json!([
            {"ID": "id10", "CreatedAt": "2001-01-01T00:00:00Z", "UpdatedAt": "2001-01-01T00:00:00Z", "Spec": {"Name": "db10", "Labels": null}},
            {"ID": "id2", "CreatedAt": "2001-01-01T00:00:00Z", "UpdatedAt": "2001-01-01T00:00:00Z", "Spec": {"Name": "db2", "Labels": {"b": "2", "a": ""}}}
        ]));
        let format = table::choose(format, false, columns);
        table::render(&format, columns, &rows(kind, &listed)).unwrap()
    }

    #[test]
    fn lists_with_dockers_columns() {
        let titles = |text: String| {
            let line = text.lines().next().unwrap().to_owned();
            line.split_whitespace().collect::<Vec<_>>().join(" ")
        };
        assert_eq!(
            titles(shown(PayloadKind::Secret, &SECRETS, None)),
            "ID NAME DRIVER CREATED UPDATED"
        );
        assert_eq!(
            titles(shown(PayloadKind::Config, &CONFIGS, None)),
            "ID NAME CREATED UPDATED"
        );
    }

    #[test]
    fn sorts_names_by_number_and_labels_by_name() {
        let format = "{{.Name}}|{{.Labels}}|{{.Label \"b\"}}|{{.Driver}}";
        assert_eq!(
            shown(PayloadKind::Secret, &SECRETS, Some(format)),
            "db2|a=,b=2|2|\ndb10|||\n"
        );
    }
}
