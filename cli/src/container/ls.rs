//! `container ls` and `ps`.

use wsw_api::reference::Parts;
use wsw_engine_types::{
    container::{ContainerSummary, MountPoint, PortSummary},
    image::OciPlatform,
};

use crate::{
    Session,
    args::Matches,
    client::filter_query,
    errors::Error,
    format::{self, reference, table, time, units},
    output, settings,
    template::{Kind, PLATFORM, Template, Val},
};

/// Maximum widths of a command and a mount in the table.
const COMMAND_WIDTH: usize = 20;
const MOUNT_WIDTH: usize = 15;

pub const COLUMNS: table::Columns = table::Columns {
    default: "{{.ID}}\t{{.Image}}\t{{.Command}}\t{{.RunningFor}}\t{{.Status}}\t{{.Ports}}\t{{.Names}}",
    titles: &[
        ("ID", "CONTAINER ID"),
        ("Names", "NAMES"),
        ("Image", "IMAGE"),
        ("Command", "COMMAND"),
        ("CreatedAt", "CREATED AT"),
        ("RunningFor", "CREATED"),
        ("Ports", "PORTS"),
        ("State", "STATE"),
        ("Status", "STATUS"),
        ("Size", "SIZE"),
        ("Labels", "LABELS"),
        ("Mounts", "MOUNTS"),
        ("LocalVolumes", "LOCAL VOLUMES"),
        ("Networks", "NETWORKS"),
        ("Platform", "PLATFORM"),
    ],
    raw: "container_id: {{.ID}}\nimage: {{.Image}}\ncommand: {{.Command}}\ncreated_at: {{.CreatedAt}}\nstate: {{- pad .State 1 0}}\nstatus: {{- pad .Status 1 0}}\nnames: {{.Names}}\nlabels: {{- pad .Labels 1 0}}\nports: {{- pad .Ports 1 0}}\n",
};

pub async fn run(session: Session, matches: Matches) -> Result<(), Error> {
    let quiet = matches.on("quiet");
    let given = settings::list_format(&matches, "psFormat").unwrap_or_default();
    let given = given.as_str();
    if !given.is_empty() && quiet {
        output::warn("WARNING: Ignoring custom format, because both --format and --quiet are set.");
    }
    // `{{json .}}` prints all columns, including sizes.
    let mentions_size = || {
        given.contains("{{json .}}")
            || Template::parse("", given).is_ok_and(|template| template.mentions("Size"))
    };
    let asks_for_size = !given.is_empty() && !quiet && !matches.changed("size") && mentions_size();
    let size = matches.on("size") || asks_for_size;
    let last = matches.int("last").unwrap_or(-1);
    let limit = if matches.on("latest") && last == -1 {
        1
    } else {
        last
    };
    let mut query = Vec::new();
    if matches.on("all") {
        query.push(("all", "1".to_owned()));
    }
    if limit > 0 {
        query.push(("limit", limit.to_string()));
    }
    if size {
        query.push(("size", "1".to_owned()));
    }
    query.extend(filter_query(&matches.filters()));
    let containers: Vec<ContainerSummary> = session.client.get("/containers/json", &query).await?;
    let rows: Vec<Val> = containers
        .iter()
        .map(|container| row(container, !matches.on("no-trunc")))
        .collect();
    let format = match given {
        "" | "table" if quiet => "{{.ID}}".into(),
        "" | "table" => format!(
            "table {}{}",
            COLUMNS.default,
            if size { "\t{{.Size}}" } else { "" }
        ),
        _ if quiet => "{{.ID}}".into(),
        "raw" => table::choose(Some("raw"), false, &COLUMNS),
        other => other.to_owned(),
    };
    output::print(&table::render(&format, &COLUMNS, &rows)?)
}

pub fn row(container: &ContainerSummary, truncate: bool) -> Val {
    let id = container.id();
    let created = container.created().cast_signed();
    let command = container.command();
    let command = if truncate {
        format::ellipsis(command, COMMAND_WIDTH)
    } else {
        command.to_owned()
    };
    let networks: Vec<_> = container.network().networks().keys().cloned().collect();
    let mounts = container.mounts();
    let local = mounts
        .iter()
        .filter(|mount| mount.driver() == "local")
        .count();
    Val::row(
        "*formatter.ContainerContext",
        [
            (
                "ID",
                Val::from(if truncate { format::short_id(id) } else { id }),
            ),
            ("Names", Val::from(names(container, truncate))),
            ("Image", Val::from(image(container, truncate))),
            ("Command", Val::from(format!("{command:?}"))),
            ("CreatedAt", Val::from(time::unix_string(created))),
            (
                "RunningFor",
                Val::from(format!(
                    "{} ago",
                    units::human_duration(time::since_unix(created))
                )),
            ),
            ("Ports", Val::from(ports(container.ports()))),
            ("State", Val::from(container.state())),
            ("Status", Val::from(container.status())),
            ("Size", Val::from(size(container))),
            ("Labels", table::label_list(container.labels())),
            (
                "Mounts",
                Val::from(
                    mounts
                        .iter()
                        .map(|mount| mount_name(mount, truncate))
                        .collect::<Vec<_>>()
                        .join(","),
                ),
            ),
            ("LocalVolumes", Val::from(local.to_string())),
            ("Networks", Val::from(networks.join(","))),
            (
                "Platform",
                container
                    .manifest()
                    .platform
                    .as_ref()
                    .map_or(Val::Nil, platform),
            ),
            table::label_field(container.labels()),
        ],
    )
}

fn names(container: &ContainerSummary, truncate: bool) -> String {
    let names: Vec<&str> = container
        .names()
        .iter()
        .map(|name| name.strip_prefix('/').unwrap_or(name))
        .collect();
    match names.iter().find(|name| truncate && !name.contains('/')) {
        Some(own) => (*own).to_owned(),
        None => names.join(","),
    }
}

fn image(container: &ContainerSummary, truncate: bool) -> String {
    let image = container.image();
    if image.is_empty() {
        return "<no image>".into();
    }
    if !truncate {
        return image.to_owned();
    }
    let short = format::short_id(container.image_id());
    if !short.is_empty() && short == format::short_id(image) {
        return short.to_owned();
    }
    match reference::validate(image) {
        Ok(Parts {
            repository,
            tag: Some(tag),
            ..
        }) => format!("{repository}:{tag}"),
        Ok(Parts { repository, .. }) => repository.to_owned(),
        Err(_) => image.to_owned(),
    }
}

fn size(container: &ContainerSummary) -> String {
    let own = units::human_size_digits(container.size_rw() as f64, 3);
    match container.size_root() as f64 {
        whole if whole > 0.0 => format!("{own} (virtual {})", units::human_size_digits(whole, 3)),
        _ => own,
    }
}

fn mount_name(mount: &MountPoint, truncate: bool) -> String {
    let name = match mount.name() {
        "" => mount.source(),
        name => name,
    };
    if truncate {
        format::ellipsis(name, MOUNT_WIDTH)
    } else {
        name.to_owned()
    }
}

/// Consecutive ports with the same address and protocol.
struct Group {
    key: (String, String),
    first: u16,
    last: u16,
}

impl Group {
    fn text(&self) -> String {
        let (address, protocol) = &self.key;
        let range = if self.first == self.last {
            self.first.to_string()
        } else {
            format!("{}-{}", self.first, self.last)
        };
        if address.is_empty() {
            format!("{range}/{protocol}")
        } else {
            format!("{}->{range}/{protocol}", join_host(address, &range))
        }
    }
}

fn join_host(address: &str, port: &str) -> String {
    if address.contains(':') {
        format!("[{address}]:{port}")
    } else {
        format!("{address}:{port}")
    }
}

/// Formats ports like "0.0.0.0:8080->80/tcp, 90/tcp": consecutive ports with equal numbers become
/// ranges; ports mapped to another number follow at the end.
fn ports(ports: &[PortSummary]) -> String {
    let mut ports: Vec<&PortSummary> = ports.iter().collect();
    ports.sort_by_key(|port| (port.private(), port.ip(), port.public(), port.kind()));
    let mut groups: Vec<Group> = Vec::new();
    let (mut shown, mut mapped) = (Vec::new(), Vec::new());
    for port in ports {
        let (address, private, public, protocol) =
            (port.ip(), port.private(), port.public(), port.kind());
        if !address.is_empty() && public != private {
            mapped.push(format!(
                "{}->{private}/{protocol}",
                join_host(address, &public.to_string())
            ));
            continue;
        }
        let key = (address.to_owned(), protocol.to_owned());
        match groups.iter_mut().find(|group| group.key == key) {
            Some(group) if group.last.checked_add(1) == Some(private) => group.last = private,
            Some(group) => {
                shown.push(group.text());
                (group.first, group.last) = (private, private);
            }
            None => groups.push(Group {
                key,
                first: private,
                last: private,
            }),
        }
    }
    shown.extend(groups.iter().map(Group::text));
    shown.extend(mapped);
    shown.join(", ")
}

/// Converts the platform for templates.
fn platform(found: &OciPlatform) -> Val {
    let text = |text: &String| Val::from(text.as_str());
    let list = |texts: &[String]| Val::list(texts.iter().map(text).collect());
    let fields = [
        ("architecture", found.architecture.as_ref().map(text)),
        ("os", found.os.as_ref().map(text)),
        ("os.features", found.os_features.as_deref().map(list)),
        ("os.version", found.os_version.as_ref().map(text)),
        ("variant", found.variant.as_ref().map(text)),
    ];
    let fields = fields
        .into_iter()
        .filter_map(|(key, value)| Some((key.to_owned(), value?)));
    Val::object(Kind::Row(PLATFORM), fields.collect())
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use wsw_engine_types::Decode;

    use super::*;

    #[test]
    fn platform_has_all_fields_in_json() {
        let json = r#"{"architecture":"arm","os":"windows","os.features":["win32k"],"os.version":"10","variant":"v7"}"#;
        let found = OciPlatform::decode(serde_json::from_str(json).unwrap());
        let template = Template::parse("", "{{.}} {{json .}}").unwrap();
        assert_eq!(
            template.render(&platform(&found)).unwrap(),
            format!("windows/arm/v7 {json}")
        );
    }

    #[test]
    fn groups_consecutive_ports() {
        let port = |ip: &str, private: u64, public: u64| json!({"IP": ip, "PrivatePort": private, "PublicPort": public, "Type": "tcp"});
        assert_eq!(
            ports(&Vec::decode(json!([
                port("0.0.0.0", 80, 8080),
                port("", 90, 0),
                port("", 91, 0)
            ]))),
            "90-91/tcp, 0.0.0.0:8080->80/tcp"
        );
        assert_eq!(
            ports(&Vec::decode(json!([
                port("::", 80, 80),
                port("0.0.0.0", 80, 80)
            ]))),
            "0.0.0.0:80->80/tcp, [::]:80->80/tcp"
        );
    }
}
