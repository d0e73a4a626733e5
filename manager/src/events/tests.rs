//! Tests of the events that an entry leads to.

use super::*;
use wsw_api::automation::Scale;
use wsw_api::feature::LATEST_LEVEL;
use wsw_api::id::ClusterId;
use wsw_api::labels::{SCALE_MAX, SCALE_TARGET};
use wsw_api::object::{Cluster, Meta};
use wsw_api::payload::PayloadSpec;
use wsw_api::spec::{Annotations, ClusterSpec, EndpointSpec, ServiceMode, ServiceSpec, TaskSpec};
use wsw_api::trust::{Issuer, JoinTokens};

/// Applies one change and returns the events of the entry.
fn events(store: &mut Store, change: Change) -> Vec<Event> {
    let entry = Entry {
        changes: vec![change],
        ..Entry::default()
    };
    let prior = PriorObjects::before(store, &entry);
    store.apply(store.index() + 1, &entry);
    prior.events(store, &entry)
}

/// The same as text.
fn apply(store: &mut Store, change: Change) -> Vec<String> {
    events(store, change)
        .iter()
        .map(|event| {
            let name = &event.attributes["name"];
            format!("{:?} {:?} {name}", event.kind, event.action)
        })
        .collect()
}

#[test]
fn secrets_and_configs_have_events() {
    let id = PayloadId::from_bytes([1; 16]);
    let named = |name: &str| Annotations {
        name: name.into(),
        ..Annotations::default()
    };
    let describe = |name| Change::DescribePayload {
        id,
        annotations: named(name),
        rollover: false,
    };
    let config = Change::PutPayload(Arc::new(Payload {
        id,
        kind: PayloadKind::Config,
        meta: Meta::default(),
        spec: PayloadSpec {
            annotations: named("site"),
            ..PayloadSpec::default()
        },
        family: "site".into(),
        version: 1,
        rollover: true,
    }));
    let mut store = Store::default();
    assert_eq!(apply(&mut store, config), ["Config Create site"]);
    assert!(apply(&mut store, describe("site")).is_empty());
    assert_eq!(
        apply(&mut store, describe("site.v1")),
        ["Config Update site.v1"]
    );
    let remove = Change::RemovePayload(id);
    assert_eq!(apply(&mut store, remove), ["Config Remove site.v1"]);
}

fn cluster() -> Cluster {
    Cluster {
        id: ClusterId::from_bytes([1; 16]),
        meta: Meta::default(),
        spec: ClusterSpec::default(),
        root_ca: String::new(),
        root_key: String::new(),
        join_tokens: JoinTokens {
            worker: String::new(),
            manager: String::new(),
        },
        incarnation: 0,
        feature_level: LATEST_LEVEL,
        unlock_key: None,
        issuer: Issuer::default(),
        cross_signed: None,
        rotation: None,
        suspended: wsw_api::object::Suspensions::default(),
        backup_keys: wsw_api::object::BackupKeys::default(),
        unrecorded_data: wsw_api::local_data::UnrecordedData::default(),
    }
}

/// A service that follows its load.
fn service(id: ServiceId) -> Service {
    let rule = [(SCALE_MAX, "9"), (SCALE_TARGET, "inflight=20")];
    let labels = rule.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let spec = ServiceSpec {
        annotations: Annotations {
            name: "web".into(),
            labels: labels.into(),
        },
        task: TaskSpec::default(),
        mode: ServiceMode::Replicated { replicas: 1 },
        update: None,
        rollback: None,
        endpoint: EndpointSpec::default(),
        sent: None,
    };
    Service {
        id,
        meta: Meta::default(),
        spec: Arc::new(spec),
        previous_spec: None,
        template: 1,
        previous_template: None,
        ports: Vec::new(),
        update_status: None,
        pending_delete: false,
        job: None,
        vips: Vec::new(),
        images_since: None,
    }
}

#[test]
fn scaling_by_load_has_an_event_with_reason() {
    let id = ServiceId::from_bytes([1; 16]);
    let mut store = Store::default();
    apply(&mut store, Change::PutCluster(Box::new(cluster())));
    let created = apply(&mut store, Change::PutService(Box::new(service(id))));
    assert_eq!(created, ["Service Create web"]);
    let scale = Change::SetScale {
        service: id,
        scale: Some(Scale {
            replicas: 5,
            since: Time(1),
            reason: "100 requests in flight, 20 per replica".into(),
            is_manual: false,
        }),
    };
    let scaled = events(&mut store, scale.clone());
    let wanted = [
        ("name", "web"),
        ("reason", "100 requests in flight, 20 per replica"),
        ("replicas.new", "5"),
        ("replicas.old", "1"),
    ];
    let wanted = wanted.map(|(name, value)| (name.to_owned(), value.to_owned()));
    assert_eq!(scaled.len(), 1);
    assert_eq!(scaled[0].action, Action::Update);
    assert_eq!(scaled[0].attributes, Attributes::from(wanted));
    assert!(events(&mut store, scale).is_empty(), "nothing changed");
}
