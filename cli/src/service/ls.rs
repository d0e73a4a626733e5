//! `service ls`.

use wsw_engine_types::{
    network::Port,
    service::{Service, ServiceSpec},
};

use crate::{
    Session,
    args::Matches,
    client::filter_query,
    errors::Error,
    format::{self, natural, reference, table},
    output, settings,
    spec::port_addresses,
    template::Val,
};

const COLUMNS: table::Columns = table::Columns {
    default: "{{.ID}}\t{{.Name}}\t{{.Mode}}\t{{.Replicas}}\t{{.Image}}\t{{.Ports}}",
    titles: &[
        ("ID", "ID"),
        ("Name", "NAME"),
        ("Mode", "MODE"),
        ("Replicas", "REPLICAS"),
        ("Image", "IMAGE"),
        ("Ports", "PORTS"),
        ("Problem", "PROBLEM"),
    ],
    raw: "id: {{.ID}}\nname: {{.Name}}\nmode: {{.Mode}}\nreplicas: {{.Replicas}}\nimage: {{.Image}}\nports: {{.Ports}}\n",
};

pub async fn run(session: Session, matches: Matches) -> Result<(), Error> {
    let quiet = matches.on("quiet");
    let mut query = filter_query(&matches.filters());
    if !quiet {
        query.push(("status", "true".into()));
    }
    let answer: Vec<Service> = session.client.get("/services", &query).await?;
    print(&answer, &matches)
}

/// Prints services as a list, with the `--format` and `--quiet` of `matches`.
pub fn print(services: &[Service], matches: &Matches) -> Result<(), Error> {
    let mut services: Vec<&Service> = services.iter().collect();
    services.sort_by(|a, b| natural::compare(a.spec().name(), b.spec().name()));
    let mut format = table::choose(
        settings::list_format(matches, "servicesFormat").as_deref(),
        matches.on("quiet"),
        &COLUMNS,
    );
    // Without problems, and for scripts, the output is docker's.
    let first = services.iter().find(|service| service.problem.is_some());
    let first = first.filter(|_| format.ends_with(COLUMNS.default) && output::stdout_is_terminal());
    if first.is_some() {
        format += "\t{{.Problem}}";
    }
    let has_problem = format.contains(".Problem");
    let rows: Vec<Val> = services
        .iter()
        .map(|service| row(service, has_problem))
        .collect();
    output::print(&table::render(&format, &COLUMNS, &rows)?)?;
    if let Some(service) = first {
        output::warn(&format!(
            "\nFor the reason: wsw service why {}",
            service.spec().name()
        ));
    }
    Ok(())
}

fn row(service: &Service, has_problem: bool) -> Val {
    let mode = service.spec().mode();
    let word = [
        (mode.global.is_some(), "global"),
        (mode.replicated.is_some(), "replicated"),
        (mode.replicated_job.is_some(), "replicated job"),
        (mode.global_job.is_some(), "global job"),
    ];
    let word = word
        .iter()
        .find(|(is_set, _)| *is_set)
        .map_or("", |(_, word)| word);
    Val::row(
        "*service.serviceContext",
        [
            ("ID", Val::from(format::short_id(service.id()))),
            ("Name", Val::from(service.spec().name())),
            ("Mode", Val::from(word)),
            ("Replicas", Val::from(replicas(service, word))),
            (
                "Image",
                Val::from(reference::without_digest(
                    service.spec().task().container().image(),
                )),
            ),
            (
                "Ports",
                Val::from(ports(service.spec(), service.endpoint().ports())),
            ),
        ]
        .into_iter()
        .chain(has_problem.then(|| ("Problem", Val::from(service.problem().kind())))),
    )
}

fn replicas(service: &Service, mode: &str) -> String {
    let status = service.service_status();

    let (running, desired, completed) = (status.running(), status.desired(), status.completed());
    match mode {
        "replicated job" => {
            let total = service.spec().mode().replicated_job().total_completions();
            format!("{running}/{desired} ({completed}/{total} completed)")
        }
        "global job" => format!(
            "{running}/{desired} ({completed}/{} completed)",
            desired + completed
        ),
        _ if service.scale_status().is_asleep() => format!("{running}/{desired} (asleep)"),
        _ => match service.spec().task().placement().max_replicas {
            Some(most) if most > 0 && mode == "replicated" => {
                format!("{running}/{desired} (max {most} per node)")
            }
            _ => format!("{running}/{desired}"),
        },
    }
}

/// Consecutively published ports.
struct PortRange<'a> {
    host: String,
    published: (u32, u32),
    target: (u32, u32),
    protocol: &'a str,
}

impl PortRange<'_> {
    fn text(&self) -> String {
        let range = |(first, last): (u32, u32)| {
            if last > first {
                format!("{first}-{last}")
            } else {
                first.to_string()
            }
        };
        format!(
            "{}:{}->{}/{}",
            self.host,
            range(self.published),
            range(self.target),
            self.protocol
        )
    }
}

/// Formats ingress ports; consecutive ones become a range: `*:80-81->80-81/tcp`.
fn ports(spec: &ServiceSpec, ports: &[Port]) -> String {
    let mut open: Vec<(String, &Port)> = Vec::new();
    for port in ports.iter().filter(|port| port.mode() == "ingress") {
        let hosts = port_addresses::hosts(spec, port).unwrap_or_else(|| vec!["*".to_owned()]);
        open.extend(hosts.into_iter().map(|host| (host, port)));
    }
    open.sort_by_key(|(host, port)| (host.clone(), port.protocol().to_owned(), port.published()));

    let mut runs: Vec<PortRange<'_>> = Vec::new();
    for (host, port) in open {
        let (published, target, protocol) = (port.published(), port.target(), port.protocol());
        let follows = runs.last().is_some_and(|run| {
            let is_range = run.target.1 != run.target.0;
            run.host == host
                && run.protocol == protocol
                && published.wrapping_sub(run.published.1) <= 1
                && target.wrapping_sub(run.target.1) <= 1
                && !(is_range && target <= run.target.1)
        });
        match runs.last_mut() {
            Some(run) if follows => (run.published.1, run.target.1) = (published, target),
            _ => runs.push(PortRange {
                host,
                published: (published, published),
                target: (target, target),
                protocol,
            }),
        }
    }
    runs.iter()
        .map(PortRange::text)
        .collect::<Vec<_>>()
        .join(", ")
}

#[cfg(test)]
mod unit {
    use serde_json::json;
    use wsw_engine_types::Decode;

    use super::*;

    #[test]
    fn marks_services_that_sleep() {
        let mut service =
            Service::decode(json!({"ServiceStatus": {"RunningTasks": 0, "DesiredTasks": 0}}));
        assert_eq!(replicas(&service, "replicated"), "0/0");
        service.scale_status = Option::decode(json!({"Replicas": 0, "Asleep": true}));
        assert_eq!(replicas(&service, "replicated"), "0/0 (asleep)");
    }

    #[test]
    fn ports_show_the_addresses_that_they_are_limited_to() {
        let port = |published: u64, target: u64| json!({"Protocol": "tcp", "PublishedPort": published, "TargetPort": target, "PublishMode": "ingress"});
        let spec = ServiceSpec::decode(json!({
            "Labels": {"wsw.publish.81": "127.0.0.1,::1", "wsw.publish.90": "10.0.0.0/8"},
            "EndpointSpec": {"Ports": [port(80, 80), port(81, 81), port(0, 90)]},
        }));
        let open: Vec<Port> = Vec::decode(json!([port(80, 80), port(81, 81), port(30_000, 90)]));
        assert_eq!(
            ports(&spec, &open),
            "*:80->80/tcp, 10.0.0.0/8:30000->90/tcp, 127.0.0.1:81->81/tcp, [::1]:81->81/tcp"
        );
    }

    #[test]
    fn groups_consecutive_ports() {
        let ports = |open: &Vec<Port>| ports(&ServiceSpec::default(), open);
        let port = |published: u64, target: u64, mode: &str| json!({"Protocol": "tcp", "PublishedPort": published, "TargetPort": target, "PublishMode": mode});
        assert_eq!(
            ports(&Vec::decode(json!([port(8080, 80, "ingress")]))),
            "*:8080->80/tcp"
        );
        assert_eq!(
            ports(&Vec::decode(json!([
                port(81, 81, "ingress"),
                port(80, 80, "ingress"),
                port(90, 90, "host")
            ]))),
            "*:80-81->80-81/tcp"
        );
        assert_eq!(
            ports(&Vec::decode(json!([
                port(80, 80, "ingress"),
                port(81, 80, "ingress"),
                port(85, 80, "ingress")
            ]))),
            "*:80-81->80/tcp, *:85->80/tcp"
        );
        assert_eq!(ports(&Vec::new()), "");
    }
}
