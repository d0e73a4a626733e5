//! Requests of the commands for containers, which must be those of docker's client, and refusals of bad
//! flags.

use crate::harness::{Comparison, Node, WSW, newest_docker, run};
use crate::stack_requests::{bare, recorder};
use serde_json::Value;
use std::path::Path;
use std::process::Command;

/// Command lines whose requests are compared. Arguments are separated by single spaces.
const REQUESTS: &[&str] = &[
    "create image",
    "create --name x -it -e A=1 -e NOSUCH_VARIABLE --entrypoint sh image -c ls",
    "create --entrypoint= --rm --init=false --no-healthcheck image",
    "create -a stdin --stop-timeout 3 --stop-signal HUP image",
    "create -p 80-81 -p 8000-8010:80 -p 127.0.0.1:5000-5001:90-91/udp -p [::1]:8:8 -P --expose 99 image",
    "create -p published=8080,target=80 --expose 5-6/udp image",
    "create -v /a:/b:ro -v /anonymous --tmpfs /t:size=1m --tmpfs /u --volumes-from z:ro image",
    "create -v ./relative:/r image",
    "create --mount type=bind,src=/x,dst=/y,ro --mount type=tmpfs,target=/t,tmpfs-size=1m image",
    "create --network host --pid host --ipc private --uts host --userns host --cgroupns host image",
    "create --network none --platform linux/arm64 image:2",
    "create --network container:z image",
    "create --network a --ip 10.0.0.9 --network-alias q --link db:dd --link-local-ip 10.1.1.2 image",
    "create --network name=a,alias=b,ip=10.0.0.9,driver-opt=k=v,gw-priority=3 --network c image",
    "create --network bridge --link db --mac-address 92:d0:c6:0a:29:33 image",
    "create --gpus all --device /dev/null --device /dev/zero:/dev/z:r --device vendor.com/gpu=0 image",
    "create --gpus device=0,capabilities=utility --device-cgroup-rule c\u{a0}1:3\u{a0}mr image",
    "create --health-cmd true --health-interval 5s --health-retries 3 --health-start-period 1m image",
    "create --cpus 1.5 -m 64m --memory-swap -1 --memory-swappiness 5 --pids-limit -1 --shm-size 1m image",
    "create -c 5 --cpu-quota 10 --cpu-period 20 --cpuset-cpus 0-1 --cpuset-mems 0 --memory-reservation 5m image",
    "create --blkio-weight 100 --blkio-weight-device /dev/a:100 --device-read-bps /dev/a:1m --device-write-iops /dev/a:7 image",
    "create --ulimit nofile=1:2 --ulimit nproc=5 --sysctl net.core.somaxconn=5 --oom-kill-disable -m 5m image",
    "create --security-opt no-new-privileges --security-opt seccomp=unconfined --security-opt apparmor=x image",
    "create --security-opt systempaths=unconfined --privileged --cap-add ALL --cap-drop CHOWN --read-only image",
    "create --log-driver local --log-opt max-size=5m --storage-opt size=1G --runtime runc --cgroup-parent p image",
    "create --dns 10.0.0.1 --dns-search . --dns-option ndots:1 --add-host a=10.0.0.1 --add-host b:host-gateway image",
    "create --restart on-failure:3 --oom-score-adj 5 --annotation a=b -l c=d -l e --group-add g -u 5:6 -w /w -h n --domainname d image",
    "update -m 5m --restart always --cpus 2 a",
    "update --pids-limit 0 --cpuset-cpus 1 a b",
    "rename a b",
    "restart -s HUP -t 3 a",
    "stop a",
    "start a b",
    "commit -a me -m text -c CMD=x -p=false a image:tag",
    "commit a",
    "network connect --alias a --alias b --ip 10.0.0.9 --link d:e --driver-opt a=b --gw-priority 4 n c",
    "network disconnect -f n c",
];

/// Command lines that are refused with the same text and exit code, most of them before a request.
const REFUSED: &[&str] = &[
    "create -p a x",
    "create -p 1.2.3:80:80 x",
    "create -p 1-2:3-6 x",
    "create -p 80/x x",
    "create --expose a x",
    "create -v :/a x",
    "create --restart on-failure:x x",
    "create --rm --restart always x",
    "create --pid x x",
    "create --uts x x",
    "create --userns x x",
    "create --cgroupns x x",
    "create --device a:b:c:d x",
    "create --device /dev/null:/x:q x",
    "create --device-cgroup-rule x x",
    "create --gpus x x",
    "create --gpus a=b x",
    "create --link a:b:c x",
    "create --no-healthcheck --health-cmd x x",
    "create --health-retries -1 x",
    "create --health-interval -1s x",
    "create --memory-swappiness 200 x",
    "create --blkio-weight 99999 x",
    "create --blkio-weight-device /dev/x:1 x",
    "create --device-read-bps /dev/x:q x",
    "create --device-read-iops x:1 x",
    "create --storage-opt x x",
    "create --log-driver none --log-opt a=b x",
    "create --security-opt a x",
    "create --security-opt seccomp=/nosuch x",
    "create --mac-address x x",
    "create --network a --network a x",
    "create --network host --network b x",
    "create --network host --network-alias b x",
    "create --network name=a,alias=b --network-alias c x",
    "create --network name=a,x=y x",
    "create --env-file /nosuch x",
    "create --label-file /nosuch x",
    "create --sysctl a x",
    "create --dns-search a..b x",
    "create --pull x x",
    "create --attach x x",
    "create",
    "run",
    "run -p a x",
    "run --pull x x",
    "run -d -a stdin x",
    "run -it x",
    "run x/UP",
    "start -a a b",
    "start nosuch",
    "rename a",
    "update a",
    "update -m 5m nosuch",
    "commit",
    "commit a UP",
    "diff nosuch",
    "export nosuch",
    "import /nosuch",
    "network connect --driver-opt a a b",
];

/// Sorts the environment, which docker sends in a random order.
fn with_sorted_env(mut body: Value) -> Value {
    if let Some(variables) = body.get_mut("Env").and_then(Value::as_array_mut) {
        variables.sort_by_key(Value::to_string);
    }
    body
}

#[test]
fn both_clients_send_the_same() {
    let (docker, directory) = (newest_docker(), tempfile::tempdir().unwrap());
    let sent_by = |program: &Path, line: &str, socket: &str| {
        let (host, sent) = recorder(directory.path(), socket);
        // A no-break space stands for a space within a word.
        let words = line.split(' ').map(|word| word.replace('\u{a0}', " "));
        let words: Vec<String> = ["-H".to_owned(), host].into_iter().chain(words).collect();
        let mut command = Command::new(program);
        command.args(words).current_dir(directory.path());
        command.env("DOCKER_CONFIG", directory.path());
        run(command.env_remove("DOCKER_HOST").env_remove("WSW_HOST")).ok();
        let requests = sent
            .try_iter()
            .map(|(path, body)| (path, with_sorted_env(bare(body))));
        requests.collect::<Vec<(String, Value)>>()
    };
    let mut differences = Vec::new();
    for (number, line) in REQUESTS.iter().enumerate() {
        let theirs = sent_by(&docker, line, &format!("d{number}"));
        let ours = sent_by(Path::new(*WSW), line, &format!("w{number}"));
        assert!(!theirs.is_empty(), "{line}: docker sends nothing");
        if theirs != ours {
            differences.push(format!("{line}\n docker {theirs:?}\n wsw    {ours:?}"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn refusals_equal_docker() {
    let node = Node::start();
    let mut comparison = Comparison::new(&newest_docker()).once();
    for line in REFUSED {
        comparison.line(&node, line);
    }
    comparison.finish();
}
