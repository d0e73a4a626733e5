//! What the newest docker and buildx of conda-forge do beyond `differential_everyday`, whose dockerd is
//! older. Requires root.

use crate::harness::containers::{INFINITE, infinite};
use crate::harness::{
    Node, Registry, Root, Setup, conda_program, has_conda_programs, link_plugins, require, run,
    until_value,
};
use serde_json::Value;

#[test]
fn new_functions_work() {
    require!(Root, has_conda_programs());
    let client = conda_program("docker");
    // The registry is on loopback, which needs no exception from the daemon's proxy.
    let node = Node::swarm_with(Setup {
        env: vec![("NO_PROXY".into(), String::new())],
        ..Setup::default()
    });
    let (registry, project) = (Registry::with_login(), node.directory().join("project"));
    let plugins = [conda_program("docker-buildx")];
    link_plugins(&node.directory().join("docker"), &plugins);
    std::fs::create_dir(&project).unwrap();
    std::fs::write(
        project.join("Dockerfile"),
        format!("FROM {INFINITE}\nRUN echo built >/note"),
    )
    .unwrap();
    let docker = |line: &str| {
        let words: Vec<&str> = line.split(' ').collect();
        run(node.client(&client, &words).current_dir(&project))
    };
    docker(&format!("load -i {}", infinite(node.directory()).display())).ok();

    let (host, image) = (registry.host(), format!("{}/app:1", registry.host()));
    let push = format!("build --load --push -t {image} .");
    assert!(docker(&push).failed().contains("failed to push"));
    docker(&format!("login -u wendy -p s3cret-pass {host}")).ok();
    docker(&push).ok();
    docker(&format!("rmi {image}")).ok();
    assert_eq!(
        docker(&format!("run --rm {image} cat /note")).ok(),
        "built\n"
    );

    // That driver speaks gRPC on the socket itself, and has the image sent to the client, which loads it.
    let socket = node.directory().join("s");
    docker(&format!(
        "buildx create --name direct --driver remote unix://{}",
        socket.display()
    ))
    .ok();
    docker("buildx build --builder direct --load -t loaded .").ok();
    docker("build -o type=oci,dest=../packed.tar -t packed .").ok();
    docker("image inspect packed").failed();
    docker("load -i ../packed.tar").ok();
    for image in ["loaded", "packed"] {
        assert_eq!(
            docker(&format!("run --rm {image} cat /note")).ok(),
            "built\n"
        );
    }

    let blobs = std::fs::read_dir(node.data_root().join("images/blobs/sha256")).unwrap();
    let blobs = blobs.map(|it| it.unwrap().path());
    let layer = blobs.max_by_key(|it| it.metadata().unwrap().len()).unwrap();
    let whole = std::fs::read(&layer).unwrap();
    std::fs::write(&layer, &whole[..whole.len() / 2]).unwrap();
    docker("build -o type=oci,dest=../short.tar .").failed();
    std::fs::write(&layer, whole).unwrap();

    let cache = || docker("buildx du --format {{.ID}}").ok();
    let before = cache();
    docker("buildx prune -af --max-used-space 10GB").ok();
    assert!(!before.is_empty() && cache() == before, "{before}");

    let swap = "--limit-memory 64m --memory-swap 16m --memory-swappiness 10";
    docker(&format!(
        "service create -d --no-resolve-image --name web {swap} {INFINITE}"
    ))
    .ok();
    docker("service update -d --label-add a=b web").ok();
    let shown = docker("service inspect -f {{.Spec.TaskTemplate.Resources.SwapBytes}} web").ok();
    assert_eq!(shown, format!("{}\n", 16 << 20));
    let (task, _) = node.wait_running("web", 1).pop_first().unwrap();
    let spec = std::fs::read(node.directory().join(format!("e/oci/b/{task}/config.json"))).unwrap();
    let spec: Value = serde_json::from_slice(&spec).unwrap();
    let swap = &spec["linux"]["resources"]["memory"]["swap"];
    assert_eq!(*swap == 80 << 20, node.json("/info")["SwapLimit"], "{swap}");

    for line in [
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
    let status = &node.json("/networks/back")["Status"]["IPAM"]["Subnets"]["172.28.77.0/24"];
    assert_eq!(
        *status,
        serde_json::json!({"IPsInUse": 4, "DynamicIPsAvailable": 252})
    );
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
