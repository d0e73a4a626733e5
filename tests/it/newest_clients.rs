//! A short walk with the newest docker, Compose and buildx of conda-forge. Requires root.

use crate::harness::containers::{INFINITE, infinite};
use crate::harness::{
    Node, Prerequisite, Registry, Root, Setup, conda_program, link_plugins, require, run,
    until_value,
};
use serde_json::Value;

/// Without a build: the buildx of conda-forge does not know its version, so Compose refuses it.
const COMPOSE: &str = "name: shop
services:
  web:
    image: eon01/infinite
    volumes: ['files:/data']
    healthcheck: {test: 'true', interval: 100ms}
volumes: {files: {}}
";

#[test]
fn everyday_commands_work() {
    let client = conda_program("docker");
    require!(
        Root,
        Prerequisite::Path(client.clone(), "run scripts/setup")
    );
    // The registry is on loopback, which needs no exception from the daemon's proxy.
    let node = Node::swarm_with(Setup {
        env: vec![("NO_PROXY".into(), String::new())],
        ..Setup::default()
    });
    let (registry, project) = (Registry::with_login(), node.directory().join("project"));
    let plugins = ["docker-buildx", "docker-compose"].map(conda_program);
    link_plugins(&node.directory().join("docker"), &plugins);
    std::fs::create_dir(&project).unwrap();
    std::fs::write(
        project.join("Dockerfile"),
        format!("FROM {INFINITE}\nRUN echo built >/note"),
    )
    .unwrap();
    std::fs::write(project.join("compose.yaml"), COMPOSE).unwrap();
    let docker = |line: &str| {
        let words: Vec<&str> = line.split(' ').collect();
        run(node.client(&client, &words).current_dir(&project))
    };
    docker(&format!("load -i {}", infinite(node.directory()).display())).ok();

    let (host, image) = (registry.host(), format!("{}/app:1", registry.host()));
    let push = format!("build --push -t {image} .");
    assert!(docker(&push).failed().contains("failed to push"));
    docker(&format!("login -u wendy -p s3cret-pass {host}")).ok();
    docker(&push).ok();
    docker(&format!("rmi {image}")).ok();
    assert_eq!(
        docker(&format!("run --rm {image} cat /note")).ok(),
        "built\n"
    );

    for line in [
        &format!("service create -d --no-resolve-image --name web {INFINITE}"),
        "service update -d --env-add A=1 web",
        "service scale -d web=2",
        "service rollback -d web",
        "service ps web",
        "service rm web",
        "node ls",
        "compose up -d --wait",
        "compose exec -T web ls /data",
        "compose down -v",
        "images",
        "system df",
        "network create --subnet 172.28.77.0/24 back",
        &format!(
            "create --name box --cpus 0.05 --network back {INFINITE} sh -c while(true)do(true)done"
        ),
        "network connect --alias store back box",
        "start box",
    ] {
        docker(line).ok();
    }
    let gateway = node
        .line("network inspect -f {{json .IPAM.Config}} back")
        .ok();
    assert!(!gateway.contains("172.28.77.1"), "{gateway}");
    let stats = || {
        let answer = node.api(
            "GET",
            "/containers/box/stats?stream=false&one-shot=true",
            &[],
        );
        serde_json::from_str::<Value>(&answer.body).unwrap()
    };
    until_value("a throttled container", stats, |it| {
        it["cpu_stats"]["throttling_data"]["throttled_periods"].as_u64() > Some(0)
            && it["memory_stats"]["stats"]["rss"].as_u64() > Some(0)
    });
    docker("rm -f box").ok();
}
