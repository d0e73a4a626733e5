//! What the tags in a user's services mean.

use super::{Team, deploy};
use crate::harness::gateway::Kind;
use crate::harness::{for_each_kind, overlay::tun, require, run};

for_each_kind!(a_service_keeps_the_image_that_was_checked);

fn a_service_keeps_the_image_that_was_checked(kind: Kind) {
    require!(tun());
    let team = Team::of(1, kind);
    let ana = team.user("ana --role deploy --stack shop");
    let (tag, id) = (
        team.image(),
        team.json(&format!("/images/{}/json", team.image()))["Id"].clone(),
    );
    let id = id.as_str().unwrap();
    let exact = format!("{tag}@{id}");
    let container = |service: &str| {
        team.json(&format!("/services/{service}"))["Spec"]["TaskTemplate"]["ContainerSpec"].clone()
    };

    ana.wsw(&team.create("shop_plain", "")).ok();
    assert_eq!(
        container("shop_plain")["Image"],
        format!("{tag}:latest@{id}")
    );
    team.wait_running("shop_plain", 1);

    // A tag of the stack's own repository follows its builds, and an administrator's is left as it is.
    team.line(&format!("tag {tag} shop-app")).ok();
    team.line("stack grant shop --own image:shop-app").ok();
    ana.wsw(&team.create("shop_own", "").replace(tag, "shop-app"))
        .ok();
    assert!(!container("shop_own")["Image"].to_string().contains('@'));
    team.line(&team.create("shop_given", "")).ok();
    ana.wsw("service scale -d shop_given=2").ok();
    assert!(!container("shop_given")["Image"].to_string().contains('@'));

    if kind == Kind::Container {
        let label = "wsw.image-mount./x";
        let mut update = ana.command("service update -d shop_plain --container-label-add");
        run(update.arg(format!("{label}={tag} bin"))).ok();
        assert_eq!(
            container("shop_plain")["Labels"][label],
            format!("{exact} bin")
        );
        let service = format!(
            "{{image: {tag}, labels: {{{label}: {tag}}}, stop_grace_period: 0s, deploy: *fast}}"
        );
        deploy(&ana, "shop", &format!("services: {{web: {service}}}")).ok();
        assert_eq!(container("shop_web")["Labels"][label], exact);
    }
}
