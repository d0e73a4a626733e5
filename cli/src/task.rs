//! Table of tasks, and names for the IDs in it; used by `service ps`, `node ps` and `service logs`.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use wsw_engine_types::{Decode, node::Node, service::Service, task::Task};

use super::{
    client::Client,
    errors::Error,
    format::{self, natural, reference, table, time, units},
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

/// Object that a task refers to by its ID.
trait Named: Decode {
    /// Route of the list of these objects.
    const PATH: &str;
    fn id_and_name(&self) -> (&str, &str);
}

impl Named for Node {
    const PATH: &str = "/nodes";
    fn id_and_name(&self) -> (&str, &str) {
        match self.spec().name() {
            "" => (self.id(), self.description().hostname()),
            name => (self.id(), name),
        }
    }
}

impl Named for Service {
    const PATH: &str = "/services";
    fn id_and_name(&self) -> (&str, &str) {
        (self.id(), self.spec().name())
    }
}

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
        self.name::<Node>(id).await
    }

    pub async fn service(&self, id: &str) -> String {
        self.name::<Service>(id).await
    }

    /// Requests the names in a list of tasks at once, if there are many.
    async fn prepare<T: Named>(&self, tasks: &[Task], id: fn(&Task) -> &str) {
        let ids: BTreeSet<&str> = tasks.iter().map(id).collect();
        if self.resolves && ids.len() >= MANY {
            // A name that is not found here is requested by itself.
            let list: Vec<T> = self.client.get(T::PATH, &[]).await.unwrap_or_default();
            self.known.borrow_mut().extend(listed(&list));
        }
    }

    async fn name<T: Named>(&self, id: &str) -> String {
        if !self.resolves || id.is_empty() {
            return id.to_owned();
        }
        let known = self.known.borrow().get(id).cloned();
        if let Some(name) = known {
            return name;
        }
        // Fall back to the ID when the request fails.
        let object: T = self
            .client
            .get(&format!("{}/{id}", T::PATH), &[])
            .await
            .unwrap_or_default();
        let name = Some(object.id_and_name().1)
            .filter(|name| !name.is_empty())
            .unwrap_or(id)
            .to_owned();
        self.known.borrow_mut().insert(id.to_owned(), name.clone());
        name
    }
}

/// IDs and names in a list of objects.
fn listed(list: &[impl Named]) -> Vec<(String, String)> {
    list.iter()
        .map(Named::id_and_name)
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
pub async fn print(tasks: &[Task], names: &Names, view: View<'_>) -> Result<(), Error> {
    names.prepare::<Node>(tasks, Task::node).await;
    names.prepare::<Service>(tasks, Task::service).await;
    let mut named = Vec::with_capacity(tasks.len());
    for task in tasks {
        let service = names.service(task.service()).await;
        let name = match task.slot {
            Some(slot) if slot > 0 => format!("{service}.{slot}"),
            _ => format!("{service}.{}", task.node()),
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
            names.node(task.node()).await,
            view.truncate,
        ));
    }
    output::print(&table::render(&format, &COLUMNS, &rows)?)
}

fn created(task: &Task) -> Option<::time::OffsetDateTime> {
    time::parse(task.created_at())
}

fn row(task: &Task, name: String, node: String, truncate: bool) -> Val {
    let id = task.id();
    let image = task.spec().container().image();
    let status = task.status();
    let ago = units::human_duration(time::since(status.timestamp())).to_lowercase();
    let error = status.err();
    let error = if truncate {
        format::ellipsis(error, ERROR_WIDTH)
    } else {
        error.to_owned()
    };
    let ports: Vec<_> = status
        .ports()
        .ports()
        .iter()
        .map(|port| {
            format!(
                "*:{}->{}/{}",
                port.published(),
                port.target(),
                port.protocol()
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
            ("DesiredState", Val::from(format::pretty(task.desired()))),
            (
                "CurrentState",
                Val::from(format!("{} {ago} ago", format::pretty(status.state()))),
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
    use wsw_engine_types::Decode;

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
        assert_eq!(listed(&Vec::<Node>::decode(nodes)), names);
        assert!(listed(&[Service::default()]).is_empty());
    }
}
