//! Gives the images that a project builds names of its stack. Names of images are shared by all stacks, so
//! one with grants may not build `postgres:17`, or `app` as every other project does.

use super::{build::mounted, translate::Stack};
use crate::{Session, errors::Error};
use std::collections::BTreeMap;
use wsw_api::{access::Name, labels::IMAGE_MOUNT, reference::Parts};
use wsw_engine_types::access::StackGrants;

pub(super) async fn rename(session: &Session, name: &str, stack: &mut Stack) -> Result<(), Error> {
    let images = stack.builds.iter().flat_map(|build| &build.images);
    let mut foreign: Vec<&String> = images.collect();
    foreign.retain(|image| !Name::of_image(image).has_prefix(name));
    if foreign.is_empty() {
        return Ok(());
    }
    let all: Vec<StackGrants> = match session.client.get("/wsw/grants", &[]).await {
        Err(error) if error.is_not_found() => Vec::new(),
        listed => listed?,
    };
    let Some(own) = all.iter().find(|it| it.stack == name) else {
        return Ok(());
    };
    let owned = own.grants.iter().filter_map(|it| it.strip_prefix("own="));
    let owned: Vec<Name> = owned.flat_map(Name::parse).collect();
    foreign.retain(|image| !owned.iter().any(|it| it.covers(&Name::of_image(image))));
    let renamed = foreign.iter().map(|&it| (it.clone(), of_stack(name, it)));
    let renamed: BTreeMap<String, String> = renamed.collect();
    let services = stack.request.services.iter_mut().flatten();
    let tasks = services.filter_map(|service| service.spec.as_mut()?.task.as_mut());
    let mut running = Vec::new();
    for container in tasks.filter_map(|task| task.container.as_mut()) {
        running.extend(&mut container.image);
        let labels = container.labels.iter_mut().flatten();
        for (_, value) in labels.filter(|it| it.0.starts_with(IMAGE_MOUNT)) {
            let (image, path) = mounted(value);
            if let Some(new) = renamed.get(&image) {
                *value = format!("{new} {path}").trim_end().to_owned();
            }
        }
    }
    let built = stack.builds.iter_mut();
    let built = built.flat_map(|it| it.images.iter_mut().chain(it.contexts.values_mut()));
    for image in running.into_iter().chain(built) {
        if let Some(new) = renamed.get(image) {
            image.clone_from(new);
        }
    }
    Ok(())
}

fn of_stack(stack: &str, image: &str) -> String {
    let name = Name::of_image(image).name.replace(['/', ':'], "-");
    let tag = Parts::split(image).tag.unwrap_or("latest");
    format!("{stack}-{}:{tag}", name.to_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_name_is_the_stacks_and_keeps_the_tag() {
        assert_eq!(of_stack("shop", "postgres:17"), "shop-postgres:17");
        let far = of_stack("shop", "example.com:5000/acme/app:latest");
        assert_eq!(far, "shop-example.com-5000-acme-app:latest");
        assert!(Name::of_image(&far).has_prefix("shop"));
    }
}
