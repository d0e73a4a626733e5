//! Commands that print the same with `wsw` as with docker's client, against the same daemon.

use crate::harness::{self, Comparison, Node, WSW, free_tcp_port, guest, guest_path, renamed, run};
use std::path::Path;

/// Commands with the same output in all docker clients.
const SAME_IN_ALL: &[&str] = &[
    "service ls",
    "service ls -q",
    "service ls --filter name=hello",
    "service ls --filter mode=global",
    "service ls --format {{.Name}}:{{.Replicas}}:{{.Image}}:{{.Ports}}",
    "service ls --format table\\t{{.ID}}\\t{{.Name}}",
    "service ps hello",
    "service ps hello infinite_service",
    "service ps -q hello",
    "service ps --no-trunc hello",
    "service ps --no-resolve hello",
    "service ps --filter desired-state=shutdown hello",
    "service ps --format {{.Name}}|{{.Node}}|{{.DesiredState}} hello",
    "service inspect --pretty hello",
    "service inspect --pretty infinite_service",
    "service inspect hello",
    "service inspect --format {{.Spec.Name}} hello infinite_service",
    "service inspect --format {{json .Spec.Mode}} hello",
    "node ls",
    "node ls -q",
    "node ls --filter role=manager",
    "node ls --format {{.Hostname}}|{{.Status}}|{{.Availability}}|{{.ManagerStatus}}|{{.Self}}",
    "node ps",
    "node ps self",
    "node inspect self",
    "node inspect --pretty self",
    "node inspect --format {{.Spec.Role}} self",
    "image ls",
    "image ls -q",
    "image ls --no-trunc",
    "image ls --digests",
    "images",
    "image ls --format {{.Repository}}:{{.Tag}}",
    "history -q tick",
    "history --no-trunc tick",
    "tag tick copy:1",
    "tag nosuch copy:1",
    "save nosuch",
    "image prune -f --filter label=nosuch",
    "ps",
    "ps -q",
    "ps --no-trunc",
    "ps -a",
    "ps --format {{.Names}}|{{.Image}}",
    "ps --filter name=hello",
    "volume ls",
    "volume ls -q",
    "volume ls --filter name=data",
    "volume ls --filter dangling=true",
    "volume ls --filter label=tier",
    "volume ls --filter nosuch=1",
    "volume ls --format {{.Name}}|{{.Driver}}|{{.Scope}}|{{.Mountpoint}}|{{.Labels}}",
    "volume inspect data2",
    "volume inspect --format {{.Mountpoint}} data10 data2",
    "volume rm -f nosuch",
    "volume create data2",
    "volume create a/b",
    "volume create -d nfs other",
    "service inspect --format {{json .Spec.TaskTemplate.ContainerSpec.Mounts}} mounted",
    "service inspect --pretty mounted",
    "service inspect --format {{json .Spec.TaskTemplate.ContainerSpec.Secrets}} mounted",
    "service inspect --format {{json .Spec.TaskTemplate.ContainerSpec.Configs}} mounted",
    "secret ls",
    "secret ls -q",
    "secret ls --filter name=key",
    "secret ls --filter label=tier",
    "secret ls --format {{.ID}}|{{.Name}}|{{.Labels}}",
    "secret inspect key2",
    "secret inspect --pretty key2",
    "secret inspect --format {{.Spec.Name}} key10 key2",
    "config ls",
    "config ls -q",
    "config ls --filter name=key",
    "config ls --filter label=tier",
    "config ls --format {{.ID}}|{{.Name}}|{{.Labels}}",
    "config inspect key2",
    "config inspect --pretty key2",
    "config inspect --format {{.Spec.Name}} key10 key2",
    "config inspect --format {{.Spec.Data}}|{{printf \"%s\" .Spec.Data}} key2",
    "swarm join-token worker",
    "swarm join-token -q worker",
    "swarm join-token manager",
    "service logs --tail 0 infinite_service",
    "inspect nosuch",
    "service ps nosuch",
    "service logs nosuch",
    "service scale hello=x",
    "service ls --filter nosuch=1",
    "service ls --format {{.Nosuch}}",
    "swarm leave",
    "swarm init",
    "events --since 1 --until 2",
];

/// Commands with the same output in the newest client. Older ones differ among themselves: usage
/// lines, prefixes of errors, newer fields.
const SAME_IN_NEWEST: &[&str] = &[
    "volume rm nosuch",
    "volume inspect nosuch",
    "rmi nosuch",
    "service ls --format {{upper .Name}}|{{lower .Name}}|{{title .Mode}}|{{pad .Name 2 3}}|{{truncate .Name 4}}",
    "service ls --format {{join (split .Name \"_\") \"+\"}}|{{len .Name}}|{{printf \"%-20s|%3d\" .Name 7}}",
    "service ls --format {{if eq .Mode \"replicated\"}}yes{{else}}no{{end}}",
    "service ls --format {{range $i, $part := split .Name \"_\"}}{{$i}}={{$part}},{{end}}",
    "service ls --format {{with .Ports}}{{.}}{{else}}none{{end}}{{println .Name}}",
    "service ls --format {{json .}}",
    "service ls --format table {{.Name}}\\t{{lower .Name}}",
    "service ls --format {{index (split .Name \"_\") 5}}",
    "service ls --format {{.NosuchFieldWithAVeryLongName}}",
    "service ls --format {{slice .Name 3 1}}",
    "service ls --format {{index .Name 99}}",
    "service ls --format {{nosuch .Name}}",
    "service ls --format {{.Name",
    "service ls --filter label=tier=back",
    "service ls --filter mode=odd",
    "service ps --filter node=nosuch hello",
    "service ps --filter nosuch=1 hello",
    "service ps --format {{.ID}}|{{.Name}}|{{.Image}}|{{.Error}}|{{.Ports}} hello",
    "node ls --filter nosuch=1",
    "node ls --filter role=boss",
    "node ls --format {{.ID}}|{{.EngineVersion}}|{{.TLSStatus}}",
    "node inspect --format {{json .Description.Platform}} self",
    "node update --availability asleep self",
    "node update --role boss self",
    "node promote nosuch",
    "node demote self",
    "image ls --filter nosuch=1",
    "image ls --format {{.ID}}|{{.Size}}|{{.CreatedSince}}|{{.Digest}}",
    "ps --size",
    "ps --filter label=com.docker.swarm.service.name=hello -q",
    "ps --filter nosuch=1",
    "ps --format {{.ID}}|{{.Command}}|{{.RunningFor}}|{{.Status}}|{{.Size}}|{{.Ports}}|{{.Networks}}|{{.Mounts}}|{{.LocalVolumes}}|{{.State}}",
    "ps --format {{.Label \"com.docker.swarm.service.name\"}}",
    "ps -n 1 --no-trunc",
    "system df",
    "swarm update --task-history-limit x",
    "swarm update --cert-expiry 1s",
    "swarm ca",
    "swarm unlock-key",
    "inspect --type nosuch x",
    "inspect --type service hello",
    "inspect --format {{.ID}} hello",
    "inspect --size hello",
    "network ls",
    "network ls -q",
    "network ls --no-trunc",
    "network ls --format json",
    "network ls --filter driver=overlay --format {{.Name}}|{{.IPv4}}|{{.IPv6}}|{{.Internal}}|{{.Labels}}|{{.CreatedAt}}",
    "network ls --filter nosuch=1",
    "network inspect front",
    "network inspect bridge host none ingress",
    "network inspect --format {{.Driver}} front nosuch",
    "network rm nosuch",
    "network rm -f nosuch",
    "network create",
    "network create front",
    "network create --subnet x -d overlay other",
    "network create --gateway 10.0.0.1 other",
    "network connect front",
    "network prune",
    "inspect --type network front",
    "kill nosuch",
    "kill",
    "stop nosuch",
    "stop --timeout x nosuch",
    "wait nosuch",
    "logs nosuch",
    "top nosuch",
    "port nosuch",
    "port",
    "port a b c",
    "stats --no-stream nosuch",
    "stats --no-stream --format {{.Nosuch}}",
    "container prune -f",
    "container prune",
    "container prune --filter nosuch=1 -f",
    "system prune",
    "system prune -a --volumes --filter label=a=b",
    "system prune --volumes --filter until=1h -f",
    "system df --format {{.Type}}|{{.TotalCount}}|{{.Active}}",
    "ps --filter status=asleep",
    "ps --filter exited=x",
    "ps --filter before=nosuch",
    "ps --filter expose=80",
    "ps --format json",
    "ps --format {{.Names}}|{{.Platform}}",
    "events --since 1h --until 0s --filter type=network --format {{.Action}}",
    "events --format {{.Nosuch}}",
    "events --since x",
    "image inspect tick:latest",
    "service inspect nosuch",
    "service inspect hello nosuch",
    "service rm nosuch",
    "service scale nosuch=1",
    "service scale hello",
    "node inspect nosuch",
    "node rm nosuch",
    "node ps nosuch",
    "image inspect nosuch",
    "image rm nosuch",
    "history tick",
    "tag tick -x",
    "pull nosuch.invalid/UPPER",
    "pull -a tick:latest",
    "history -H=false tick",
    "history nosuch",
    "history --format json tick",
    "image prune -f --filter nosuch=x",
    "push nosuch",
    "pull",
    "push",
    "save",
    "tag tick",
    "service ls --format json",
    "service ps --format json hello",
    "node ls --format json",
    "image ls --format json",
    "service create",
    "service create --nosuch",
    "service create --mount x tick",
    "service create --mount type=bind,target=/b,tmpfs-size=1m tick",
    "service create --mount type=bind,source=/a,target=b tick",
    "service create --mount source=/a,target=/b tick",
    "volume ls --format json",
    "volume update data2",
    "volume prune --filter nosuch=1 -f",
    "secret create",
    "secret create key",
    "secret create key /nosuch",
    "secret create --driver vault key /nosuch",
    "secret inspect nosuch",
    "secret inspect key2 nosuch",
    "secret inspect --format pretty key2",
    "secret inspect --format {{.Spec.Nosuch}} key2",
    "secret ls extra",
    "secret rm",
    "secret rm nosuch key2",
    "config create key",
    "config create key /nosuch",
    "config inspect nosuch",
    "config inspect key2 nosuch",
    "config inspect --format pretty key2",
    "config inspect --format {{.Spec.Nosuch}} key2",
    "config ls extra",
    "config rm",
    "config rm nosuch key10",
    "inspect --type secret key2",
    "inspect --type config key2",
    "service create --secret key2,target tick",
    "service create --config source=key2,odd=1 tick",
    "service create --secret source=key2,target=\"x tick",
    "service create --replicas -1 tick",
    "service create --replicas x tick",
    "service ls extra",
    "service ps",
    "service scale",
    "service nosuch",
    "node nosuch",
    "swarm join-token",
    "swarm join-token boss",
    "nosuch",
    "--nosuch",
];

fn node_with_services() -> Node {
    let node = Node::swarm();
    let port = format!("{}:80", free_tcp_port());
    node.line(&format!(
        "service create --name infinite_service --label tier=back -e A=b {}",
        guest("tick").display()
    ))
    .ok();
    node.line("network create -d overlay --label a=b --subnet 10.9.0.0/24 front")
        .ok();
    let hello = guest_path("hello_http");
    for name in ["data10", "data2"] {
        node.line(&format!(
            "volume create --label tier=back --label b=c {name}"
        ))
        .ok();
    }
    let file = node.directory().join("file");
    std::fs::write(&file, "a: b\n").unwrap();
    for kind in ["secret", "config"] {
        for name in ["key10", "key2"] {
            let file = file.to_string_lossy();
            node.wsw(&[kind, "create", "--label", "tier=back", name, &file])
                .ok();
        }
    }
    let mounts = [
        "--mount",
        "source=data2,target=/data,readonly,volume-nocopy",
        "--mount",
        "type=bind,source=/srv,target=/srv",
        "--secret",
        "source=key2,target=/etc/key,uid=33,mode=0400",
        "--config",
        "key10",
    ];
    node.line_with(
        "service create -d --name mounted --replicas 0 --mount \
         type=tmpfs,target=/tmp,tmpfs-size=1m,tmpfs-mode=700",
        &[&mounts, &[&guest("tick").to_string_lossy()]],
    )
    .ok();
    node.line(&format!(
        "service create --name hello --replicas 3 --limit-memory 64M -p {port} {hello}"
    ))
    .ok();
    node
}

/// Runs every line with both clients against one node.
pub fn compare(docker: &Path, lines: &[&str]) {
    let node = node_with_services();
    let mut comparison = Comparison::new(docker);
    for line in lines {
        comparison.line(&node, line);
    }
    comparison.finish();
}

#[test]
fn output_equals_the_newest_docker_client() {
    let newest = harness::newest_docker();
    compare(&newest, SAME_IN_NEWEST);
}

/// Output formats from docker's configuration file.
#[test]
fn formats_from_config_json_apply() {
    let newest = harness::newest_docker();
    let node = node_with_services();
    let directory = tempfile::tempdir().unwrap();
    let settings = r#"{"psFormat": "{{.Names}}", "servicesFormat": "table {{.Name}}\\t{{.Mode}}", "tasksFormat": "{{.Name}}/{{.Image}}", "nodesFormat": "{{.Hostname}}", "imagesFormat": "{{.Repository}}", "networksFormat": "{{.Name}}={{.Driver}}"}"#;
    let client = |program: &Path, words: &[&str]| {
        run(node
            .client(program, words)
            .env("DOCKER_CONFIG", directory.path()))
    };
    let wsw = |words: &[&str]| client(Path::new(*WSW), words);
    let mut comparison = Comparison::new(&newest);
    std::fs::write(directory.path().join("config.json"), settings).unwrap();
    for words in [
        &["ps"][..],
        &["ps", "-q"],
        &["service", "ls"],
        &["service", "ps", "hello"],
        &["node", "ls"],
        &["images"],
        &["network", "ls"],
        &["node", "ps"],
    ] {
        comparison.run(&words.join(" "), |program| client(program, words));
    }
    comparison.finish();
    assert!(
        wsw(&["network", "ls"])
            .ok()
            .lines()
            .any(|line| line == "front=overlay")
    );
    std::fs::write(directory.path().join("config.json"), "{").unwrap();
    let ours = wsw(&["network", "ls"]);
    assert!(
        ours.err.contains("WARNING: Error parsing config file (")
            && ours.out.contains("NETWORK ID"),
        "{ours}"
    );
}

/// The server's part of `info`; the client's part differs.
#[test]
fn info_equals_docker() {
    let newest = harness::newest_docker();
    let node = node_with_services();
    let server = |text: String| {
        text.split_once("Server:")
            .map(|(_, server)| renamed(server))
            .unwrap_or_default()
    };
    // docker's client lists runtimes in random order.
    let ordered = |line: &str| {
        let mut words: Vec<&str> = line.split(' ').collect();
        if line.starts_with(" Runtimes: ") {
            words.sort_unstable();
        }
        words.join(" ")
    };
    // The time differs between the two runs.
    let lines = |text: String| {
        server(text)
            .lines()
            .filter(|line| !line.contains("System Time"))
            .map(ordered)
            .collect::<Vec<_>>()
    };
    let theirs = lines(run(&mut node.client(&newest, &["info"])).ok());
    assert_eq!(lines(node.wsw(&["info"]).ok()), theirs);
    for part in [
        " Containers: 4",
        "  Running: 4",
        " Swarm: active",
        "  Is Manager: true",
        "  Managers: 1",
        "  Log: fluentd gelf journald json-file local loki none syslog",
    ] {
        assert!(
            theirs.iter().any(|line| line == part),
            "{part:?} in {theirs:#?}"
        );
    }
}

mod long {
    use super::*;

    #[test]
    fn output_equals_all_docker_clients() {
        for docker in harness::docker_clients() {
            compare(&docker, SAME_IN_ALL);
        }
    }
}
