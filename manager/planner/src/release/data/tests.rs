//! Tests of the data that releases keep: its names, its nodes, and the refusals.

use super::{Answer, Hints, Survey, complete, doubts, place, questions};
use crate::fixture::{World, node_id};
use crate::release::tests::{begin, finish, service};
use crate::volumes::{Mounted, node_name};
use wsw_api::control::Write;
use wsw_api::labels::SCOPE;
use wsw_api::local_data::{Content, LocalData, NameDigest};
use wsw_api::object::NodeState;
use wsw_api::spec::{ServiceMode, ServiceSpec, UpdateConfig, UpdateOrder};
use wsw_api::volume::data::Found;

/// Three nodes, with what each has on its disk.
struct Site {
    world: World,
    disks: Vec<(u64, String, Found)>,
    external: Vec<&'static str>,
    hints: Hints,
    warnings: Vec<String>,
    doubts: Vec<String>,
}

fn files() -> Found {
    Found {
        has_files: true,
        ..Found::default()
    }
}

fn replicas(mut spec: ServiceSpec, replicas: u64) -> ServiceSpec {
    spec.mode = ServiceMode::Replicated { replicas };
    spec
}

fn on(mut spec: ServiceSpec, node: &str) -> ServiceSpec {
    spec.task.placement.constraints = vec![format!("node.hostname=={node}")];
    spec
}

fn changed(mut spec: ServiceSpec) -> ServiceSpec {
    spec.task.container.image = "app:2".into();
    spec
}

impl Site {
    fn new(disks: &[(u64, &str, Found)]) -> Self {
        let disks = disks
            .iter()
            .map(|(node, name, found)| (*node, (*name).to_owned(), found.clone()));
        Self {
            world: World::latest(3),
            disks: disks.collect(),
            external: Vec::new(),
            hints: Hints {
                image_volumes: Some(Vec::new()),
                running_volumes: Some(Vec::new()),
                ..Hints::default()
            },
            warnings: Vec::new(),
            doubts: Vec::new(),
        }
    }

    /// Releases the services as a version that kept no data did.
    fn deploy_as_they_are(&mut self, specs: Vec<ServiceSpec>) {
        begin(&mut self.world, specs).unwrap();
        finish(&mut self.world, true);
    }

    /// Releases the services through the first node, and returns the plan's lines.
    fn deploy(&mut self, mut specs: Vec<ServiceSpec>) -> Result<String, String> {
        let view = self.world.store.clone();
        self.warnings.clear();
        for spec in &mut specs {
            let remarks = complete(&view, spec, &self.hints, &|_, _| "earlier".to_owned());
            let warnings = [remarks.warnings, remarks.doubts].concat();
            self.warnings.extend(warnings);
        }
        let mut survey = Survey {
            stack: "app".into(),
            external: self.external.iter().map(|it| (*it).to_owned()).collect(),
            here: Some(node_id(1)),
            ..Survey::default()
        };
        let (data, nodes) = questions(&view, &survey, &specs);
        for node in nodes
            .into_iter()
            .filter(|it| view.node(it).is_some() && !view.is_down(it))
        {
            let has = self.disks.iter().filter(|it| node_id(it.0) == node);
            let has = has.filter_map(|(_, name, found)| {
                Some((
                    data.iter().find(|it| it.name() == name)?.clone(),
                    found.clone(),
                ))
            });
            survey.answers.insert(node, Answer::Has(has.collect()));
        }
        let placed = place(&view, &survey, &mut specs.iter_mut().collect::<Vec<_>>());
        let placed = placed.map_err(|error| error.message)?;
        self.doubts = doubts(&view, (&survey, &placed), &specs, false);
        for (name, node) in placed.claims {
            self.world.write(Write::ClaimVolume { name, node }).unwrap();
        }
        self.warnings.extend(placed.warnings);
        self.deploy_as_they_are(specs);
        let lines = placed.lines.iter().map(|line| {
            let node = line.node.map_or("-".into(), |it| node_name(&view, &it));
            format!("{} {} {node}", line.data.name(), line.fate.as_str())
        });
        Ok(lines.collect::<Vec<_>>().join(", "))
    }

    fn spec(&self, name: &str) -> &ServiceSpec {
        &self
            .world
            .store
            .service_by_name(&format!("app_{name}"))
            .unwrap()
            .spec
    }

    /// Nodes of a service's tasks, by slot.
    fn nodes(&self, name: &str) -> String {
        let view = &self.world.store;
        let service = view.service_by_name(&format!("app_{name}")).unwrap();
        let wanted = view
            .tasks_of_service(&service.id)
            .filter(|it| it.is_runnable());
        let nodes = wanted.map(|it| it.node.map_or("-".into(), |it| node_name(view, &it)));
        nodes.collect::<Vec<_>>().join(" ")
    }

    fn volumes(&self, name: &str, slot: u32) -> Vec<String> {
        let service = self
            .world
            .store
            .service_by_name(&format!("app_{name}"))
            .unwrap();
        Mounted::of_service(&self.world.store, service)
            .unwrap()
            .names(slot)
            .collect()
    }

    #[track_caller]
    fn refuses(&mut self, specs: Vec<ServiceSpec>, parts: &[&str]) {
        let error = self.deploy(specs).unwrap_err();
        assert!(parts.iter().all(|part| error.contains(part)), "{error}");
    }

    fn warns(&self, part: &str) -> bool {
        self.warnings.iter().any(|it| it.contains(part))
    }
}

#[test]
fn replicas_share_one_volume() {
    let mut site = Site::new(&[]);
    let lines = site.deploy(vec![replicas(service("web", &["files"]), 3)]);
    assert_eq!(lines.unwrap(), "files new -");
    assert_eq!(site.nodes("web"), "n1 n1 n1");
}

#[test]
fn scope_node_opts_out() {
    let mut site = Site::new(&[(2, "files", files()), (3, "files", files())]);
    let mut web = replicas(service("web", &["files", "", "/srv/cache"]), 3);
    web.annotations.labels.insert(SCOPE.into(), "node".into());
    let lines = site.deploy(vec![web.clone()]).unwrap();
    assert_eq!(lines, "files per-node -, /srv/cache per-node -");
    assert_eq!(
        (site.nodes("web").as_str(), site.spec("web")),
        ("n1 n2 n3", &web)
    );
}

#[test]
fn replicas_that_cannot_share_a_node_are_refused() {
    let mut web = replicas(service("web", &["files"]), 2);
    web.task.placement.max_replicas = 1;
    Site::new(&[]).refuses(vec![web], &["max_replicas_per_node", "scope=node"]);
}

#[test]
fn only_copy_with_files_is_adopted() {
    for source in ["rows", "/srv/rows"] {
        let mut site = Site::new(&[(1, source, Found::default()), (3, source, files())]);
        let lines = site.deploy(vec![
            service("db", &[source, "logs"]),
            service("tail", &["logs"]),
        ]);
        assert_eq!(lines.unwrap(), format!("{source} kept n3, logs new n3"));
        assert_eq!([site.nodes("db"), site.nodes("tail")], ["n3", "n3"]);
    }
}

#[test]
fn several_copies_need_a_decision() {
    for (source, remedy) in [
        ("rows", "wsw volume claim rows NODE"),
        ("/srv/rows", "node.hostname==NODE"),
    ] {
        let mut site = Site::new(&[(1, source, files()), (3, source, files())]);
        site.refuses(
            vec![service("db", &[source])],
            &["has files on n1 and n3", remedy],
        );
        let lines = site.deploy(vec![on(service("db", &[source]), "n3")]);
        assert_eq!(lines.unwrap(), format!("{source} kept n3"));
    }
}

#[test]
fn constraint_does_not_abandon_a_volume() {
    let mut site = Site::new(&[(3, "rows", files())]);
    site.refuses(
        vec![on(service("db", &["rows"]), "n1")],
        &["n3, where the service cannot run"],
    );
}

#[test]
fn silent_node_may_have_the_data() {
    let mut site = Site::new(&[]);
    site.world.node_status(2, NodeState::Down);
    site.refuses(
        vec![service("db", &["rows"])],
        &["may be on n2", "wsw volume claim rows NODE"],
    );
    let (name, node) = ("rows".to_owned(), node_id(3));
    site.world.write(Write::ClaimVolume { name, node }).unwrap();
    assert_eq!(
        site.deploy(vec![service("db", &["rows"])]).unwrap(),
        "rows new n3"
    );
}

#[test]
fn external_volume_has_to_exist() {
    let mut site = Site::new(&[]);
    site.external.push("rows");
    site.refuses(
        vec![service("db", &["rows"])],
        &["external volume rows not found"],
    );
    site.disks.push((2, "rows".into(), Found::default()));
    assert_eq!(
        site.deploy(vec![service("db", &["rows"])]).unwrap(),
        "rows new n2"
    );
}

#[test]
fn shared_storage_binds_only_where_nodes_lack_it() {
    let nfs = Found {
        is_storage: true,
        ..Found::default()
    };
    let mut site = Site::new(&[(2, "media", nfs.clone())]);
    site.deploy(vec![replicas(service("web", &["media"]), 2)])
        .unwrap();
    assert_eq!(site.nodes("web"), "n2 n2");
    let mut site = Site::new(&[1, 2, 3].map(|node| (node, "media", nfs.clone())));
    assert_eq!(
        site.deploy(vec![service("web", &["media"])]).unwrap(),
        "media shared -"
    );
}

#[test]
fn running_container_of_compose_stops_the_release() {
    let found = Found {
        writers: vec![("app-db-1".into(), "app".into())],
        ..files()
    };
    for source in ["rows", "/srv/rows"] {
        let mut site = Site::new(&[(2, source, found.clone())]);
        site.refuses(
            vec![service("db", &[source])],
            &["app-db-1 on n2", "docker compose down"],
        );
    }
}

#[test]
fn path_keeps_its_services_through_a_rename() {
    let mut site = Site::new(&[(2, "/srv/rows", files())]);
    site.deploy(vec![service("db", &["/srv/rows"])]).unwrap();
    site.disks.push((1, "/srv/rows".into(), files()));
    let mut reader = service("dump", &["/srv/rows/base"]);
    reader.task.container.mounts[0].read_only = true;
    let lines = site.deploy(vec![service("postgres", &["/srv/rows"]), reader]);
    assert_eq!(lines.unwrap(), "/srv/rows kept n2");
    assert_eq!([site.nodes("postgres"), site.nodes("dump")], ["n2", "n2"]);
}

#[test]
fn path_of_a_silent_node_is_not_left_for_that_of_the_client() {
    let mut site = Site::new(&[(2, "/srv/rows", files())]);
    let mut db = service("db", &["/srv/rows"]);
    site.deploy(vec![db.clone()]).unwrap();
    site.world.node_status(2, NodeState::Down);
    crate::kept::pin(&mut db, node_id(3));
    site.refuses(vec![db.clone()], &["may be on n2"]);
    site.deploy(vec![on(db, "n3")]).unwrap();
}

#[test]
fn path_that_a_removed_stack_has_left_on_a_silent_node_is_a_doubt() {
    for (path, stack, content, is_doubt) in [
        ("/srv/rows", "other", Content::Written, true),
        ("/opt/rows", "app", Content::Written, true),
        ("/srv/rows", "app", Content::Unwritten, true),
        ("/srv/rows", "app", Content::Missing, false),
        ("/opt/rows", "other", Content::Written, false),
    ] {
        let mut site = Site::new(&[]);
        site.world.set_node(2, |node| {
            std::sync::Arc::make_mut(&mut node.description).local_data = vec![LocalData {
                name: NameDigest::of(path),
                service: Default::default(),
                stack: Some(stack.to_owned()),
                content,
            }];
        });
        site.world.node_status(2, NodeState::Down);
        let mut db = service("db", &["/srv/rows"]);
        crate::kept::pin(&mut db, node_id(3));

        site.deploy(vec![db.clone()]).unwrap();
        let said = site.doubts.concat();
        assert_eq!(said.contains("in a path on n2"), is_doubt, "{path}: {said}");
        site.deploy(vec![changed(db)]).unwrap();
        assert!(site.doubts.is_empty() && site.warnings.is_empty());
    }
}

#[test]
fn path_of_a_removed_node_needs_a_decision() {
    let mut site = Site::new(&[(2, "/srv/rows", files())]);
    site.deploy(vec![service("db", &["/srv/rows"])]).unwrap();
    let (id, force) = (node_id(2), true);
    site.world.write(Write::RemoveNode { id, force }).unwrap();
    site.refuses(vec![service("db", &["/srv/rows"])], &["which was removed"]);
    let lines = site
        .deploy(vec![on(service("db", &["/srv/rows"]), "n3")])
        .unwrap();
    assert!(
        lines.starts_with("/srv/rows new n3, /srv/rows left "),
        "{lines}"
    );
}

#[test]
fn anonymous_volumes_outlast_updates_and_stop_first() {
    let mut site = Site::new(&[]);
    site.hints.image_volumes = Some(vec!["/var/lib/db/".into(), "/data0".into()]);
    let mut db = replicas(service("db", &[""]), 2);
    db.update = Some(UpdateConfig {
        order: UpdateOrder::StartFirst,
        ..UpdateConfig::default()
    });
    site.deploy(vec![db.clone()]).unwrap();
    let (first, nodes) = (site.volumes("db", 1), site.nodes("db"));
    assert!(first.len() == 2 && first.iter().all(|it| !site.volumes("db", 2).contains(it)));
    assert_eq!(
        site.spec("db").update.unwrap().order,
        UpdateOrder::StopFirst
    );
    // A registry that does not answer takes no volume away.
    (site.hints.image_volumes, site.hints.overlaps.0) = (None, true);
    let lines = site.deploy(vec![changed(db)]).unwrap();
    assert_eq!(lines.matches("kept").count(), 4, "{lines}");
    assert_eq!((site.volumes("db", 1), site.nodes("db")), (first, nodes));
    assert_eq!(
        site.spec("db").update.unwrap().order,
        UpdateOrder::StartFirst
    );
}

#[test]
fn renamed_volume_is_shown_as_left_behind() {
    let mut site = Site::new(&[]);
    site.deploy(vec![service("db", &["rows"])]).unwrap();
    assert_eq!(
        site.deploy(vec![service("db", &["row"])]).unwrap(),
        "row new -, rows left n1"
    );
}

#[test]
fn same_project_gives_the_same_specs() {
    let mut site = Site::new(&[]);
    let stack = || vec![service("db", &["rows", "", "/srv/logs"])];
    site.deploy(stack()).unwrap();
    let first = site.spec("db").clone();
    site.deploy(stack()).unwrap();
    assert_eq!((site.spec("db"), &site.warnings[..]), (&first, &[][..]));
}

#[test]
fn earlier_stack_is_neither_moved_nor_merged() {
    let mut site = Site::new(&[(1, "files", files())]);
    let web = replicas(service("web", &["files", "/srv/logs"]), 2);
    site.deploy_as_they_are(vec![web.clone()]);
    for spec in [web.clone(), changed(web)] {
        site.deploy(vec![spec]).unwrap();
        assert_eq!(site.nodes("web"), "n1 n2");
        assert!(site.warns("wsw volume claim files NODE") && site.warns("own path /srv/logs"));
    }
}

#[test]
fn first_change_adopts_an_earlier_anonymous_volume() {
    let mut site = Site::new(&[(1, "earlier", files())]);
    let db = service("db", &[""]);
    site.deploy_as_they_are(vec![db.clone()]);
    // It stays with the service even if that release fails.
    let mut failing = db.clone();
    failing.task.container.image = "broken".into();
    assert_eq!(site.deploy(vec![failing]).unwrap(), "earlier kept n1");
    assert_eq!(site.spec("db").task.container.image, "app:latest");
    assert_eq!(site.volumes("db", 1), ["earlier"]);
    site.deploy(vec![replicas(db, 2)]).unwrap();
    assert_eq!(site.volumes("db", 1), ["earlier"]);
    assert!(site.volumes("db", 2)[0].starts_with("app_db.data0-"));
}

#[test]
fn deployment_without_a_change_adopts_it_too() {
    let mut site = Site::new(&[(1, "earlier", files())]);
    let db = service("db", &[""]);
    site.deploy_as_they_are(vec![db.clone()]);
    assert_eq!(site.deploy(vec![db]).unwrap(), "earlier kept n1");
    assert_eq!(site.volumes("db", 1), ["earlier"]);
}

#[test]
fn directory_of_the_project_does_not_abandon_a_path() {
    let mut site = Site::new(&[(2, "/srv/rows", files())]);
    let mut app = service("app", &["/srv/rows", "/project/data"]);
    crate::kept::pin(&mut app, node_id(1));
    site.refuses(vec![app], &["n2, where the service cannot run"]);
}

#[test]
fn plan_warns_of_tasks_that_would_wait() {
    let mut site = Site::new(&[(2, "rows", files()), (3, "/srv/logs", files())]);
    let logs = service("logs", &["/srv/logs"]);
    site.deploy(vec![service("db", &["rows"]), logs.clone()])
        .unwrap();
    site.world.node_status(3, NodeState::Down);
    let mut db = on(service("db", &["rows"]), "n1");
    db.mode = ServiceMode::Replicated { replicas: 0 };
    site.deploy(vec![db, logs]).unwrap();
    assert!(site.warns("wsw volume move rows NODE") && site.warns("n3, which is down"));
}

#[test]
fn other_commands_keep_a_named_volume_unless_it_is_a_cache() {
    let mut site = Site::new(&[]);
    let db = service("db", &[""]);
    site.deploy(vec![db.clone()]).unwrap();
    let (mut plain, mut cache) = (db.clone(), db);
    (cache.annotations.labels).insert(SCOPE.into(), "node".into());

    assert_eq!(super::keep_named(site.spec("db"), &mut plain), ["/data0"]);
    let source = |spec: &ServiceSpec| spec.task.container.mounts[0].source.clone();
    assert_eq!(source(&plain), source(site.spec("db")));
    assert!(super::keep_named(site.spec("db"), &mut cache).is_empty());
}
