//! Services come back as they were sent, and free what they no longer use: the same requests on wsw
//! and on dockerd.

use crate::harness::differential::{Difference, Engine, Results, compare};
use crate::harness::{Root, free_tcp_port, require};
use serde_json::{Value, json};

/// Members of `ContainerSpec`, of `TaskTemplate` and of the spec itself.
const SPECS: &[[&str; 3]] = &[
    ["", "", ""],
    [
        r#""Privileges":{},"DNSConfig":{},"Healthcheck":{},"#,
        "",
        "",
    ],
    [
        r#""Privileges":{"SELinuxContext":{"Disable":true}},"#,
        "",
        "",
    ],
    [
        r#""Privileges":{"SELinuxContext":{},"Seccomp":{},"AppArmor":{"Mode":"default"}},"#,
        "",
        "",
    ],
    [
        r#""StopGracePeriod":0,"Init":false,"DNSConfig":{"Search":["a"]},"#,
        "",
        "",
    ],
    [
        r#""Mounts":[{"Type":"volume","Target":"/a"},{"Type":"tmpfs","Target":"/b","TmpfsOptions":{}}],"#,
        "",
        "",
    ],
    [
        r#""Env":["A={{if .Task.Slot}}{{printf `%s` (join `,` `a`)}}{{end}}"],"#,
        "",
        "",
    ],
    [r#""Env":["A={{upper `a`}}"],"#, "", ""],
    [r#""CapabilityAdd":["net_admin"],"#, "", ""],
    [
        "",
        r#""Resources":{},"RestartPolicy":{},"Placement":{},"#,
        "",
    ],
    ["", r#""Resources":{"Limits":{"Pids":-1}},"#, ""],
    ["", r#""Resources":{"Reservations":{}},"#, ""],
    [
        "",
        r#""RestartPolicy":{"Condition":"any","Delay":5000000000,"Window":0},"#,
        "",
    ],
    ["", r#""RestartPolicy":{"Condition":"none"},"#, ""],
    [
        "",
        r#""Placement":{"Preferences":[{"Spread":{"SpreadDescriptor":"zone"}}]},"#,
        "",
    ],
    [
        "",
        "",
        r#""UpdateConfig":{},"RollbackConfig":{"Monitor":5000000000},"EndpointSpec":{},"#,
    ],
];

/// Commands of which only the success is compared.
const ROTATION: &[&str] = &[
    "config create old Cargo.toml",
    "config create new Cargo.toml",
    "network create -d overlay back",
    "service create -d --no-resolve-image --name user --replicas 0 --config old --network back busybox",
    "config rm old",
    "network rm back",
    "service update -d --config-rm old --config-add new --network-rm back user",
    "config rm old",
    "network rm back",
    "config rm new",
    "service inspect user",
    "network create -d overlay front",
    "service update -d --network-add front user",
    "service update -d --network-rm front user",
    "network rm front",
    "service rollback -d user",
];

const DIFFERENCES: &[Difference<'_>] = &[
    Difference {
        case: "15 service rollback -d user",
        wsw: "not found",
        reason: "no task could start without the network",
    },
    Difference {
        case: r#"spec "CapabilityAdd":["net_admin"],"#,
        wsw: "CAP_NET_ADMIN",
        reason: "capabilities are checked and stored by their full names",
    },
];

/// Removes the members that are `null`, which Go reads like absent ones.
fn without_nulls(value: &mut Value) {
    if let Some(members) = value.as_object_mut() {
        members.retain(|_, member| !member.is_null());
        members.values_mut().for_each(without_nulls);
    }
}

fn cases(engine: &Engine) -> Results {
    let addr = format!("127.0.0.1:{}", free_tcp_port());
    engine
        .docker(&[
            "swarm",
            "init",
            "--listen-addr",
            &addr,
            "--advertise-addr",
            &addr,
        ])
        .ok();
    let mut results = Results::new();
    for (number, [container, task, spec]) in SPECS.iter().enumerate() {
        let task_template =
            format!(r#"{{{task}"ContainerSpec":{{{container}"Image":"absent:1"}}}}"#);
        let mode = json!({"Replicated": {"Replicas": 0}});
        let body =
            format!(r#"{{{spec}"Name":"s{number}","Mode":{mode},"TaskTemplate":{task_template}}}"#);
        let created = engine.api("POST", "/services/create", &[], body.as_bytes());
        let [plain, full] = [false, true].map(|defaults| {
            let path = format!("/services/s{number}?insertDefaults={defaults}");
            engine.api("GET", &path, &[], b"").json()["Spec"].take()
        });
        let mut result = json!({"status": created.status, "plain": plain, "defaults": full});
        without_nulls(&mut result);
        results.insert(format!("spec {container}{task}{spec}"), result);
    }
    for (number, line) in ROTATION.iter().enumerate() {
        let run = engine.docker(&line.split(' ').collect::<Vec<_>>());
        results.insert(
            format!("{number:02} {line}"),
            json!({"code": run.code, "message": run.err}),
        );
    }
    results
}

#[test]
fn services_are_stored_as_by_dockerd() {
    require!(Root);
    compare("services", DIFFERENCES, cases);
}
