//! Tests of the runtime spec: defaults as with Docker, and the settings of standalone containers.

use super::*;
use crate::process_spec::tests::{request, standalone};
use serde_json::{Value, json};
use std::sync::Arc;
use wsw_api::spec::ContainerSpec;

/// The spec as a runtime reads it.
fn config(request: &TaskRequest, image: &Image, inputs: BundleInputs<'_>) -> Result<Value> {
    runtime_spec(request, image, inputs).map(|spec| json!(spec))
}

fn destination(mount: &Value) -> &str {
    mount["destination"].as_str().unwrap()
}

fn made(container: ContainerSpec, image: &Image) -> Result<Value> {
    config(&request(container), image, inputs())
}

fn inputs() -> BundleInputs<'static> {
    BundleInputs {
        user: User::default(),
        root: "rootfs".into(),
        mounts: vec![mount("/dev/shm", "tmpfs", "tmpfs", &["rw"])],
        files: Path::new("/b"),
        netns: Some("/n/1".into()),
        shares_network: false,
        joined: BTreeMap::new(),
        devices: Devices::default(),
        init: Some("/usr/bin/tini-static".into()),
        cgroup: "/wsw/x/1".into(),
        limits: KernelLimits::default(),
        ulimits: &[],
        kernel: "6.1",
        apparmor: Some("wsw-default"),
        masked: &[],
        service_options: HostOptions::default(),
    }
}

#[test]
fn paths_of_the_machine_are_masked_too() {
    let request = request(ContainerSpec {
        args: vec!["true".into()],
        ..ContainerSpec::default()
    });
    let inputs = BundleInputs {
        masked: &["/sys/devices/system/cpu/cpu0/thermal_throttle".to_owned()],
        ..inputs()
    };
    let spec = config(&request, &Image::default(), inputs).unwrap();
    let masked = spec["linux"]["maskedPaths"].as_array().unwrap();
    assert_eq!(masked.len(), MASKED_PATHS.len() + 1);
}

#[test]
fn container_on_host_network_has_no_own_namespace() {
    let mut request = request(ContainerSpec {
        args: vec!["true".into()],
        ..ContainerSpec::default()
    });
    Arc::make_mut(&mut request.spec).host_network = true;
    let inputs = BundleInputs {
        netns: None,
        ..inputs()
    };
    let spec = config(&request, &Image::default(), inputs).unwrap();
    let namespaces = spec["linux"]["namespaces"].as_array().unwrap();
    assert!(
        namespaces
            .iter()
            .all(|namespace| namespace["type"] != "network")
    );
    assert_eq!(spec["hostname"], "host");
    assert_eq!(spec["linux"]["sysctl"], serde_json::json!({}));
}

#[test]
fn builds_the_same_spec_as_docker() {
    let image = Image {
        cmd: vec!["sh".into()],
        env: vec!["PATH=/bin".into()],
        ..Image::default()
    };
    let container = ContainerSpec {
        hostname: "{{.Service.Name}}-{{.Task.Slot}}".into(),
        env: vec!["NODE={{.Node.Hostname}}".into()],
        ..ContainerSpec::default()
    };
    let container = crate::process_spec::expanded(&request(container))
        .unwrap()
        .spec
        .container
        .clone();
    let spec = made(container, &image).unwrap();
    assert_eq!(
        (spec["hostname"].as_str(), &spec["process"]["args"]),
        (Some("web-3"), &json!([confine::INIT, "--", "sh"]))
    );
    let env = spec["process"]["env"].as_array().unwrap();
    assert!(
        env.contains(&json!("PATH=/bin"))
            && env.contains(&json!("NODE=host"))
            && env.contains(&json!("HOSTNAME=web-3")),
        "{env:?}"
    );
    assert_eq!(
        spec["process"]["capabilities"]["effective"]
            .as_array()
            .unwrap()
            .len(),
        14
    );
    assert_eq!(
        spec["linux"]["namespaces"][4],
        json!({"type": "network", "path": "/n/1"})
    );
    let shm = spec["mounts"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|mount| mount["destination"] == "/dev/shm")
        .count();
    assert_eq!(shm, 1, "a mount of the user's replaces ours");
    assert_eq!(spec["process"]["apparmorProfile"], "wsw-default");
    let seccomp = &spec["linux"]["seccomp"]["syscalls"];
    assert!(seccomp.as_array().is_some_and(|rules| rules.len() > 5));
}

#[test]
fn read_only_root_makes_default_files_read_only() {
    let of = |read_only| {
        let container = ContainerSpec {
            args: vec!["true".into()],
            read_only,
            ..ContainerSpec::default()
        };
        let spec = made(container, &Image::default()).unwrap();
        let read_only = spec["mounts"].as_array().unwrap().iter().filter(|mount| {
            mount["options"]
                .as_array()
                .is_some_and(|all| all.contains(&json!("ro")))
        });
        read_only
            .map(|mount| destination(mount).to_owned())
            .collect::<Vec<_>>()
    };
    assert_eq!(of(false), ["/sys", confine::INIT, "/sys/fs/cgroup"]);
    assert_eq!(
        of(true),
        [
            "/sys",
            "/etc/hosts",
            "/etc/hostname",
            "/etc/resolv.conf",
            confine::INIT,
            "/sys/fs/cgroup"
        ]
    );
    let (dev, pts) = (
        entries::bind("/dev/", "/a", &[]),
        entries::bind("/dev/pts", "/a", &[]),
    );
    assert!(replaces(&dev, &pts) && !replaces(&pts, &dev));
}

#[test]
fn apparmor_can_be_disabled_per_container() {
    let confinement = wsw_api::confine::Confinement {
        apparmor_disabled: true,
        ..Default::default()
    };
    let container = ContainerSpec {
        args: vec!["true".into()],
        confinement,
        ..ContainerSpec::default()
    };
    assert_eq!(
        made(container, &Image::default()).unwrap()["process"].get("apparmorProfile"),
        None
    );
}

#[test]
fn requires_a_command_if_the_image_has_none() {
    assert_eq!(
        made(ContainerSpec::default(), &Image::default())
            .unwrap_err()
            .to_string(),
        "no command specified"
    );
    let container = ContainerSpec {
        args: vec!["true".into()],
        hostname: String::new(),
        ..ContainerSpec::default()
    };
    let spec = made(container, &Image::default()).unwrap();
    assert_eq!(spec["hostname"].as_str().unwrap().len(), 12);
}

fn command_of(host: HostOptions, inputs: BundleInputs<'_>) -> Value {
    let container = ContainerSpec {
        args: vec!["true".into()],
        ..ContainerSpec::default()
    };
    config(&standalone(container, host), &Image::default(), inputs).unwrap()
}

#[test]
fn has_no_defaults_of_the_library() {
    let spec = command_of(HostOptions::default(), inputs());
    for (part, expected) in [
        ("", "hostname linux mounts ociVersion process root"),
        ("/process/capabilities", "bounding effective permitted"),
        (
            "/linux",
            "cgroupsPath maskedPaths namespaces readonlyPaths resources seccomp sysctl",
        ),
        ("/linux/resources", "devices"),
    ] {
        let fields = spec.pointer(part).unwrap().as_object().unwrap();
        let mut names: Vec<_> = fields.keys().map(String::as_str).collect();
        names.sort_unstable();
        assert_eq!(names.join(" "), expected);
    }
    assert_eq!(spec["process"]["rlimits"], json!([]));
    assert_eq!(spec["process"]["noNewPrivileges"], false);
    assert_eq!(spec["root"]["readonly"], false);
}

#[test]
fn privileged_container_is_not_confined() {
    let host = HostOptions {
        privileged: true,
        ..HostOptions::default()
    };
    let spec = command_of(host, inputs());
    assert_eq!(spec["linux"].get("seccomp"), None);
    assert_eq!(spec["process"].get("apparmorProfile"), None);
    assert_eq!(spec["linux"]["maskedPaths"], json!([]));
    assert_eq!(spec["linux"]["readonlyPaths"], json!([]));
    let rules = spec["linux"]["resources"]["devices"].as_array().unwrap();
    assert_eq!(rules.last(), Some(&json!({"allow": true, "access": "rwm"})));
    let mounts = spec["mounts"].as_array().unwrap();
    let is_read_only = |mount: &&Value| {
        let options = mount["options"].as_array();
        options.is_some_and(|all| all.contains(&json!("ro")))
    };
    let read_only = mounts.iter().filter(is_read_only).map(destination);
    assert_eq!(read_only.collect::<Vec<_>>(), [confine::INIT]);
}

#[test]
fn block_devices_have_the_limits_of_the_kernel() {
    let rates = json!([{"major": 8, "minor": 0, "rate": 7}]);
    let mut inputs = inputs();
    inputs.devices.weights = serde_json::from_value(json!([{"weight": 5}])).unwrap();
    inputs.devices.read_bytes = serde_json::from_value(rates.clone()).unwrap();
    inputs.limits.missing.block_weight = true;
    let spec = command_of(HostOptions::default(), inputs);
    assert_eq!(
        spec["linux"]["resources"]["blockIO"],
        json!({"throttleReadBpsDevice": rates})
    );
}

#[test]
fn joins_namespaces_of_node_and_containers() {
    let host = HostOptions {
        ipc: Namespace::Container("x".into()),
        pid: Namespace::Host,
        uts: Namespace::Host,
        domain: "example.org".into(),
        ..HostOptions::default()
    };
    let inputs = BundleInputs {
        joined: BTreeMap::from([("ipc", PathBuf::from("/proc/7/ns/ipc"))]),
        shares_network: true,
        ..inputs()
    };
    let spec = command_of(host, inputs);
    assert_eq!(
        spec["linux"]["namespaces"],
        json!([
            {"type": "ipc", "path": "/proc/7/ns/ipc"},
            {"type": "mount"},
            {"type": "network", "path": "/n/1"},
        ])
    );
    assert_eq!(spec.get("hostname"), None);
    assert_eq!(spec["linux"]["sysctl"], json!({}));
}

#[test]
fn memory_is_shared_only_with_ipc() {
    let has_shm = |ipc: Namespace| {
        let host = HostOptions {
            ipc,
            ..HostOptions::default()
        };
        let inputs = BundleInputs {
            mounts: Vec::new(),
            ..inputs()
        };
        let spec = command_of(host, inputs);
        let mut mounts = spec["mounts"].as_array().unwrap().iter();
        mounts.any(|mount| mount["destination"] == "/dev/shm")
    };
    assert!(has_shm(Namespace::Private) && !has_shm(Namespace::WithoutMemory));
}

#[test]
fn shared_mounts_need_a_shared_root() {
    let bind = |option: &str| vec![entries::bind("/a", "/a", &["rbind", option])];
    assert_eq!(root_propagation(&bind("rprivate")), None);
    assert_eq!(root_propagation(&bind("rslave")), Some("rslave"));
    assert_eq!(root_propagation(&bind("rshared")), Some("shared"));
}
