//! Table of tasks, and names for the IDs in it; used by `service ps`, `node ps` and `service logs`.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use serde_json::Value;

use super::{
    client::Client,
    errors::Error,
    format::{self, natural, reference, table, time, units},
    json::text,
    output,
    template::Val,
};

/// Number of names from which on one list is requested instead of each object.
const MANY: usize = 10;
/// Maximum width of an error in the table.
const ERROR_WIDTH: usize = 30;

pub const COLUMNS: table::Columns = table::Columns {
    default: "{{.ID}}\t{{.Name}}\t{{.Image}}\t{{.Node}}\t{{.DesiredState}}\t{{.CurrentState}}\t{{.Error}}\t{{.Ports}}",
    titles: &[
        ("ID", "ID"),
        ("Name", "NAME"),
        ("Image", "IMAGE"),
        ("Node", "NODE"),
        ("DesiredState", "DESIRED STATE"),
        ("CurrentState", "CURRENT STATE"),
        ("Error", "ERROR"),
        ("Ports", "PORTS"),
    ],
    raw: "id: {{.ID}}\nname: {{.Name}}\nimage: {{.Image}}\nnode: {{.Node}}\ndesired_state: {{.DesiredState}}\ncurrent_state: {{.CurrentState}}\nerror: {{.Error}}\nports: {{.Ports}}\n",
};

/// Reads the name from a node or a service.
type Pick = fn(&Value) -> &str;

/// Names of nodes and services by ID; each is requested once. With `--no-resolve`, the ID is used.
pub struct Names {
    client: Rc<Client>,
    resolves: bool,
    known: RefCell<BTreeMap<String, String>>,
}

impl Names {
    pub fn new(client: Rc<Client>, resolves: bool) -> Names {
        Names {
            client,
            resolves,
            known: RefCell::default(),
        }
    }

    pub async fn node(&self, id: &str) -> String {
        self.name(id, "nodes", node_name).await
    }

    pub async fn service(&self, id: &str) -> String {
        self.name(id, "services", service_name).await
    }

    /// Requests the names in a list of tasks at once, if there are many.
    async fn prepare(&self, tasks: &[Value]) {
        let kinds: [(&str, &str, Pick); 2] = [
            ("NodeID", "/nodes", node_name),
            ("ServiceID", "/services", service_name),
        ];
        for (field, path, pick) in kinds {
            let ids: BTreeSet<&str> = tasks.iter().map(|task| text(&task[field])).collect();
            if !self.resolves || ids.len() < MANY {
                continue;
            }
            // A name that is not found here is requested by itself.
            let list = self.client.get(path, &[]).await.unwrap_or_default();
            self.known.borrow_mut().extend(listed(&list, pick));
        }
    }

    async fn name(&self, id: &str, kind: &str, pick: Pick) -> String {
        if !self.resolves || id.is_empty() {
            return id.to_owned();
        }
        let known = self.known.borrow().get(id).cloned();
        if let Some(name) = known {
            return name;
        }
        // Fall back to the ID when the request fails.
        let object = self
            .client
            .get(&format!("/{kind}/{id}"), &[])
            .await
            .unwrap_or_default();
        let name = Some(pick(&object))
            .filter(|name| !name.is_empty())
            .unwrap_or(id)
            .to_owned();
        self.known.borrow_mut().insert(id.to_owned(), name.clone());
        name
    }
}

fn node_name(node: &Value) -> &str {
    let name = text(&node["Spec"]["Name"]);
    if name.is_empty() {
        text(&node["Description"]["Hostname"])
    } else {
        name
    }
}

fn service_name(service: &Value) -> &str {
    text(&service["Spec"]["Name"])
}

/// IDs and names in a list of objects.
fn listed(list: &Value, pick: Pick) -> Vec<(String, String)> {
    let objects = list.as_array().into_iter().flatten();
    let names = objects.map(|object| (text(&object["ID"]), pick(object)));
    names
        .filter(|(id, name)| !id.is_empty() && !name.is_empty())
        .map(|(id, name)| (id.to_owned(), name.to_owned()))
        .collect()
}

pub struct View<'a> {
    pub format: Option<&'a str>,
    pub quiet: bool,
    pub truncate: bool,
}

/// Prints tasks by name. The newest task of a slot comes first, with its predecessors indented
/// below.
pub async fn print(tasks: &[Value], names: &Names, view: View<'_>) -> Result<(), Error> {
    names.prepare(tasks).await;
    let mut named = Vec::with_capacity(tasks.len());
    for task in tasks {
        let service = names.service(text(&task["ServiceID"])).await;
        let name = match task["Slot"].as_u64() {
            Some(slot) if slot > 0 => format!("{service}.{slot}"),
            _ => format!("{service}.{}", text(&task["NodeID"])),
        };
        named.push((name, task));
    }
    named
        .sort_by(|(a, x), (b, y)| natural::compare(a, b).then_with(|| created(y).cmp(&created(x))));
    let format = table::choose(view.format, view.quiet, &COLUMNS);
    let indent = if table::is_table(&format) {
        " \\_ "
    } else {
        ""
    };
    let mut rows = Vec::with_capacity(named.len());
    let mut previous = "";
    for (name, task) in &named {
        let shown = if name == previous {
            format!("{indent}{name}")
        } else {
            name.clone()
        };
        previous = name;
        rows.push(row(
            task,
            shown,
            names.node(text(&task["NodeID"])).await,
            view.truncate,
        ));
    }
    output::print(&table::render(&format, &COLUMNS, &rows)?)
}

fn created(task: &Value) -> Option<::time::OffsetDateTime> {
    time::parse(text(&task["CreatedAt"]))
}

fn row(task: &Value, name: String, node: String, truncate: bool) -> Val {
    let id = text(&task["ID"]);
    let image = text(&task["Spec"]["ContainerSpec"]["Image"]);
    let status = &task["Status"];
    let ago = units::human_duration(time::since(text(&status["Timestamp"]))).to_lowercase();
    let error = text(&status["Err"]);
    let error = if truncate {
        format::ellipsis(error, ERROR_WIDTH)
    } else {
        error.to_owned()
    };
    let ports: Vec<_> = status["PortStatus"]["Ports"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|port| {
            format!(
                "*:{}->{}/{}",
                port["PublishedPort"].as_u64().unwrap_or(0),
                port["TargetPort"].as_u64().unwrap_or(0),
                text(&port["Protocol"])
            )
        })
        .collect();
    Val::row(
        "*task.taskContext",
        [
            (
                "ID",
                Val::from(if truncate { format::short_id(id) } else { id }),
            ),
            ("Name", Val::from(name)),
            (
                "Image",
                Val::from(if truncate {
                    reference::without_digest(image)
                } else {
                    image.to_owned()
                }),
            ),
            ("Node", Val::from(node)),
            (
                "DesiredState",
                Val::from(format::pretty(text(&task["DesiredState"]))),
            ),
            (
                "CurrentState",
                Val::from(format!(
                    "{} {ago} ago",
                    format::pretty(text(&status["State"]))
                )),
            ),
            (
                "Error",
                Val::from(if error.is_empty() {
                    error
                } else {
                    format!("\"{error}\"")
                }),
            ),
            ("Ports", Val::from(ports.join(","))),
        ],
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn lists_have_the_names_of_single_objects() {
        let nodes = json!([
            {"ID": "a", "Spec": {"Name": "first"}, "Description": {"Hostname": "h1"}},
            {"ID": "b", "Spec": {}, "Description": {"Hostname": "h2"}},
            {"ID": "c"},
        ]);
        let names = [("a", "first"), ("b", "h2")];
        let names = names.map(|(id, name)| (id.to_owned(), name.to_owned()));
        assert_eq!(listed(&nodes, node_name), names);
        assert!(listed(&Value::Null, service_name).is_empty());
    }
}
