//! What the receiver of a stack gets, and where its users may send it.

use super::tests::{grant, world};
use crate::alerts::Message;
use crate::fixture::{World, payload_spec};
use std::sync::Arc;
use wsw_api::alert::settings::{CONFIG, Receiver, Settings};
use wsw_api::automation::STACK;
use wsw_api::control::Write;
use wsw_api::payload::{PayloadKind, VERSION_OF};
use wsw_api::problem::Object;
use wsw_api::time::Time;

fn receiver(secret: &str, stacks: &[&str]) -> Receiver {
    Receiver {
        secret: secret.into(),
        stacks: stacks.iter().map(|it| (*it).to_owned()).collect(),
        ..Receiver::default()
    }
}

#[test]
fn an_address_that_users_choose_needs_tls_and_gets_only_their_alerts() {
    let mut world = World::latest(1);
    world.create_secret("shop_plain", "http://chat.test/a", &[(STACK, "shop")]);
    world.create_secret("shop_hook", "https://chat.test/a", &[(STACK, "shop")]);
    let accepts = |world: &World, secret: &str, stacks: &[&str]| {
        world.store.address_of(&receiver(secret, stacks)).is_ok()
    };
    assert!(accepts(&world, "shop_plain", &[]));

    grant(&mut world, "shop", &[("host", "shop.test")]);
    assert!(accepts(&world, "shop_hook", &["shop"]));
    assert!(!accepts(&world, "shop_plain", &["shop"]));
    assert!(!accepts(&world, "shop_hook", &[]));
    assert!(!accepts(&world, "shop_hook", &["shop", "blog"]));

    let text = "receivers:\n  shop: {format: slack, secret: shop_hook, stacks: [shop]}";
    let (kind, spec) = (PayloadKind::Config, payload_spec(CONFIG, text, &[]).into());
    world.write(Write::CreatePayload { kind, spec }).unwrap();
    let labels = [(STACK, "shop"), (VERSION_OF, "shop_hook")];
    let spec = payload_spec("shop_hook", "http://chat.test/a", &labels).into();
    let kind = PayloadKind::Secret;
    let refusal = world.write(Write::CreatePayload { kind, spec });
    assert!(refusal.unwrap_err().message.contains("https://"));
}

#[test]
fn a_message_for_a_stack_names_no_others() {
    let world = world();
    let mut message = Message::test(&Settings::default(), "chat", Time(0));
    let alert = Arc::make_mut(&mut message.alerts[0]);
    (alert.subject, alert.ended) = (Object::Node.with("node2"), None);
    alert.detail = "affects blog_web, shop_web".into();
    alert.stacks = ["blog".to_owned(), "shop".to_owned()].into();

    let seen = |stacks: &[&str]| (message.clone()).seen_by(&world.store, &receiver("", stacks));
    assert_eq!(seen(&[]), message);
    let own = seen(&["shop"]);
    assert!(!own.text().contains("blog"), "{}", own.text());
    assert_eq!(Vec::from_iter(&own.alerts[0].stacks), ["shop"]);
}
