//! Tests of whole request bodies: daemons tell an absent field from one with its zero value.

use serde_json::{Value, json};

use crate::{
    args::{Outcome, parse},
    client::Host,
    commands,
};

/// Returns the body for a command line, without what depends on the terminal and on proxies.
fn body(line: &str) -> Value {
    let words: Vec<String> = line.split_whitespace().map(String::from).collect();
    let Ok(Outcome::Run { leaf, .. }) = parse(&commands::ROOT, &words) else {
        panic!("not a command: {line}");
    };
    let mut request = super::request(&Host::Tcp(String::new()), &leaf).unwrap();
    request.env = None;
    request.host.as_mut().unwrap().console_size = None;
    json!(request)
}

#[test]
fn omits_zero_values() {
    let line = "create --memory=0 --pids-limit=0 --cpu-shares=0 --oom-kill-disable=false --user= \
        --health-retries=0 app";
    let expected = json!({
        "AttachStderr": true, "AttachStdout": true, "NetworkingConfig": {"EndpointsConfig": {}},
        "HostConfig": {
            "MemorySwappiness": -1, "NetworkMode": "default",
            "RestartPolicy": {"MaximumRetryCount": 0, "Name": "no"},
        },
    });
    assert_eq!(body(line), expected);
}

#[test]
fn sends_zero_values_that_have_a_meaning() {
    let line = "create --init=false --stop-timeout=0 --entrypoint= --memory-swappiness=0 \
        --security-opt=systempaths=unconfined --network=a --network=b app";
    let expected = json!({
        "AttachStderr": true, "AttachStdout": true, "Entrypoint": [""],
        "NetworkingConfig": {"EndpointsConfig": {"a": {}, "b": {}}}, "StopTimeout": 0,
        "HostConfig": {
            "Init": false, "MaskedPaths": [], "MemorySwappiness": 0, "NetworkMode": "a",
            "ReadonlyPaths": [], "RestartPolicy": {"MaximumRetryCount": 0, "Name": "no"},
        },
    });
    assert_eq!(body(line), expected);
}

#[test]
fn puts_limits_into_their_fields() {
    let line = "create --blkio-weight=10 --blkio-weight-device=/dev/a:20 \
        --device-read-bps=/dev/a:1 --device-write-bps=/dev/a:2 \
        --device-read-iops=/dev/a:3 --device-write-iops=/dev/a:0 --cpu-period=5 \
        --cpu-quota=6 --cpu-rt-period=7 --cpu-rt-runtime=8 --cpu-shares=9 --cpus=1 \
        --cpuset-cpus=0 --cpuset-mems=1 --memory=2k --memory-reservation=1k \
        --memory-swap=-1 app";
    let expected = json!({
        "AttachStderr": true, "AttachStdout": true, "NetworkingConfig": {"EndpointsConfig": {}},
        "HostConfig": {
            "BlkioDeviceReadBps": [{"Path": "/dev/a", "Rate": 1}],
            "BlkioDeviceReadIOps": [{"Path": "/dev/a", "Rate": 3}],
            "BlkioDeviceWriteBps": [{"Path": "/dev/a", "Rate": 2}],
            "BlkioDeviceWriteIOps": [{"Path": "/dev/a", "Rate": 0}], "BlkioWeight": 10,
            "BlkioWeightDevice": [{"Path": "/dev/a", "Weight": 20}], "CpuPeriod": 5, "CpuQuota": 6,
            "CpuRealtimePeriod": 7, "CpuRealtimeRuntime": 8, "CpuShares": 9, "CpusetCpus": "0",
            "CpusetMems": "1", "Memory": 2048, "MemoryReservation": 1024, "MemorySwap": -1,
            "MemorySwappiness": -1, "NanoCpus": 1000000000, "NetworkMode": "default",
            "RestartPolicy": {"MaximumRetryCount": 0, "Name": "no"},
        },
    });
    assert_eq!(body(line), expected);
}
