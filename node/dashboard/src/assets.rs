//! Files of the page, compiled into the binary.
//!
//! Owns: their list. They contain no data of the cluster, so they are served without a login.

/// File of the page.
pub struct Asset {
    pub path: &'static str,
    pub kind: &'static str,
    pub content: &'static str,
}

const SCRIPT: &str = "text/javascript; charset=utf-8";

/// Builds the table from the names of scripts.
macro_rules! assets {
    ($($name:literal)*) => {
        &[
            Asset {
                path: "/",
                kind: "text/html; charset=utf-8",
                content: include_str!("../page/index.html"),
            },
            Asset {
                path: "/style.css",
                kind: "text/css; charset=utf-8",
                content: include_str!("../page/style.css"),
            },
            Asset {
                path: "/icon.svg",
                kind: "image/svg+xml",
                content: include_str!("../page/icon.svg"),
            },
            $(Asset {
                path: concat!("/", $name),
                kind: SCRIPT,
                content: include_str!(concat!("../page/", $name)),
            },)*
        ]
    };
}

static ASSETS: &[Asset] = assets! {
    "actions.js"
    "activity.js"
    "app.js"
    "colors.js"
    "dom.js"
    "format.js"
    "frames.js"
    "keys.js"
    "layout.js"
    "logs.js"
    "map.js"
    "model.js"
    "node.js"
    "nodes.js"
    "overview.js"
    "painter.js"
    "plots.js"
    "problems.js"
    "requests.js"
    "resources.js"
    "service.js"
    "services.js"
    "strip.js"
    "surroundings.js"
    "theme.js"
};

/// Finds a file by its path.
pub fn find(path: &str) -> Option<&'static Asset> {
    ASSETS.iter().find(|asset| asset.path == path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn serves_every_file_of_the_page() {
        let page = find("/").unwrap().content;
        for attribute in ["src=\"", "href=\""] {
            for rest in page.split(attribute).skip(1) {
                let (path, _) = rest.split_once('"').unwrap();
                assert!(find(path).is_some(), "{path}");
            }
        }
    }

    #[test]
    fn serves_every_imported_module() {
        for asset in ASSETS {
            let imports = asset.content.lines().filter_map(|line| {
                let (_, path) = line.split_once(" from \"./")?;
                path.split_once('"').map(|(path, _)| path)
            });
            for import in imports {
                let found = find(&format!("/{import}"));
                assert!(found.is_some(), "{} imports {import}", asset.path);
            }
        }
    }

    #[test]
    fn writes_no_markup_from_scripts() {
        for asset in ASSETS.iter().filter(|asset| asset.kind == SCRIPT) {
            for word in [
                "innerHTML",
                "outerHTML",
                "insertAdjacentHTML",
                "document.write",
                "eval(",
            ] {
                assert!(!asset.content.contains(word), "{}: {word}", asset.path);
            }
        }
    }
}
