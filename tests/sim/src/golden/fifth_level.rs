//! Fields that the fifth feature level added to stored objects.

use super::networks::network_spec;
use super::objects::{network, service, template};
use std::sync::Arc;
use wsw_api::entry::{Change, Entry};
use wsw_api::mount::Propagation;
use wsw_api::spec::TaskSpec;

fn put_template(change: impl FnOnce(&mut TaskSpec)) -> Change {
    let mut template = template();
    change(Arc::make_mut(&mut template.spec));
    Change::PutTemplate(Arc::new(template))
}

pub fn entries() -> [(&'static str, Entry); 4] {
    let (mut service, mut network) = (Box::new(service()), Box::new(network()));
    Arc::make_mut(&mut service.spec).sent = Some(0x1_0005);
    network.spec.config_from = "lan".into();
    let on_node = put_template(|task| task.networks[0].on_node = Some(Box::new(network_spec())));
    let propagation = put_template(|task| {
        task.container.mounts[0].bind.as_mut().unwrap().propagation = Propagation::Rslave;
    });
    let entry = |change| Entry {
        changes: vec![change],
        ..Entry::default()
    };
    [
        ("log.sent-parts", entry(Change::PutService(service))),
        ("log.config-from", entry(Change::PutNetwork(network))),
        ("log.node-network", entry(on_node)),
        ("log.bind-propagation", entry(propagation)),
    ]
}
