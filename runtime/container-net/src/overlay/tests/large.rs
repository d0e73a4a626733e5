//! A table of 1,000 services with 50 tasks each.

use super::*;
use wsw_api::overlay::{PoolRow, ServiceRow};
use wsw_api::{ServiceId, TaskId};

const SERVICES: u32 = 1_000;
const TASKS: u32 = 50;
/// Changes of single tasks, of as many services.
const CHANGES: u32 = 20;

/// Address of a service's VIP (slot 0) or task, in 10.0.0.0/16.
fn address(service: u32, slot: u32) -> Ipv4Addr {
    Ipv4Addr::from_bits(Ipv4Addr::new(10, 0, 2, 0).to_bits() + service * (TASKS + 1) + slot)
}

fn id(number: u32) -> [u8; 16] {
    u128::from(number).to_be_bytes()
}

fn row(service: u32, slot: u32) -> TaskRow {
    let address = address(service, slot);
    TaskRow {
        task: TaskId::from_bytes(id(address.to_bits())),
        service: ServiceId::from_bytes(id(service)),
        name: format!("s{service}.{slot}"),
        ..task(0, 0, &address.to_string())
    }
}

/// Milliseconds of CPU time of this process and of the programs that it has run.
fn cpu_time() -> u32 {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap();
    let fields = stat.rsplit(") ").next().unwrap().split(' ');
    let ticks = fields.skip(11).take(4).map(|it| it.parse::<u32>().unwrap());
    ticks.sum::<u32>() * 10
}

#[test]
fn single_tasks_change_in_a_large_table() {
    require_router!();
    let mut node = Node::new();
    let wide = Arc::new(NetworkRow {
        pools: vec![PoolRow {
            subnet: "10.0.0.0/16".parse().unwrap(),
            gateway: GATEWAY,
        }],
        ..NetworkRow::clone(&network())
    });
    let client = node.connect(3, &wide, host(3));
    let last = address(0, TASKS);
    answer(&node.connect(4, &wide, last), 4);
    let services = (0..SERVICES).map(|number| ServiceRow {
        service: ServiceId::from_bytes(id(number)),
        names: vec![format!("s{number}")],
        ..service(0, &address(number, 0).to_string())
    });
    let tasks = (0..SERVICES).flat_map(|service| (1..=TASKS).map(move |slot| row(service, slot)));
    let mut tasks: Vec<TaskRow> = tasks.collect();
    let local = tasks.iter_mut().find(|row| row.address == last).unwrap();
    (local.node, local.task) = (OWN, task_id(4));
    node.apply(TableChange {
        complete: true,
        networks: vec![wide],
        services: services.collect(),
        tasks,
        ..TableChange::default()
    });
    let mut retire = |rows: Vec<TaskRow>| {
        let stopping = |row| TaskRow {
            serving: false,
            ..row
        };
        node.apply(TableChange {
            tasks: rows.into_iter().map(stopping).collect(),
            ..TableChange::default()
        });
    };
    let before = cpu_time();
    (0..CHANGES).for_each(|service| retire(vec![row(service, 1)]));
    let each = (cpu_time() - before) / CHANGES;
    println!("one task's change: {each} ms of processor time");

    // Only the task of this node is left.
    retire((2..TASKS).map(|slot| row(0, slot)).collect());
    for _ in 0..TASKS {
        assert_eq!(ask(&client, address(0, 0)).unwrap(), "4 10.0.1.3");
    }
}
