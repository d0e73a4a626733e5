//! The list of all tags of a repository, read page by page.
//!
//! Invariant: at most [`MAX_TAGS`] tags are returned. A longer list is an error, never cut off.

use super::failure::Failure;
use super::http::read_up_to;
use super::session::{MAX_MANIFEST, Session};
use reqwest::header::{HeaderMap, LINK};
use reqwest::{Method, Response, Url};
use std::collections::BTreeSet;
use wsw_api::runtime::Error;

/// Tags that `pull --all-tags` accepts. The largest official repositories have some thousands.
pub(crate) const MAX_TAGS: usize = 10_000;

#[derive(serde::Deserialize)]
struct Page {
    tags: Option<Vec<String>>,
}

impl Session {
    /// Lists all tags of the repository, in the registry's order.
    pub(crate) async fn tags(&self) -> Result<Vec<String>, Failure> {
        let repository = self.repository();
        let (mut tags, mut known) = (Vec::new(), BTreeSet::new());
        let mut next = Some(self.url("tags/list")?);
        while let Some(url) = next {
            let answer = self.send(Method::GET, url, HeaderMap::new()).await?;
            let link = self.next_page(&answer)?;
            let (bytes, whole) =
                read_up_to(answer, MAX_MANIFEST, self.transport().policy.stall).await?;
            let page: Option<Page> = if whole {
                wsw_gojson::from_slice(&bytes).ok()
            } else {
                None
            };
            let page = page.ok_or_else(|| {
                Error::Invalid(format!(
                    "repository {repository}: the registry's list of tags cannot be read"
                ))
            })?;
            let before = tags.len();
            tags.extend(
                page.tags
                    .unwrap_or_default()
                    .into_iter()
                    .filter(|tag| known.insert(tag.clone())),
            );
            if tags.len() > MAX_TAGS {
                return Err(Error::Invalid(format!("repository {repository} has more than {MAX_TAGS} tags; pull those that you need by name")).into());
            }
            // A page without new tags means that the links form a loop.
            next = link.filter(|_| tags.len() > before);
        }
        if tags.is_empty() {
            return Err(Error::NotThere(format!("repository {repository}: it has no tags")).into());
        }
        Ok(tags)
    }

    /// Address of the next page, which must be at the registry itself.
    fn next_page(&self, answer: &Response) -> Result<Option<Url>, Failure> {
        let links = answer
            .headers()
            .get_all(LINK)
            .iter()
            .filter_map(|value| value.to_str().ok());
        links
            .flat_map(|value| value.split(','))
            .find_map(next_of)
            .map(|target| self.named(answer, target))
            .transpose()
    }
}

/// Target of a link `<…>; rel="next"`.
fn next_of(link: &str) -> Option<&str> {
    let (target, parameters) = link.trim().strip_prefix('<')?.split_once('>')?;
    let is_next = |parameter: &str| {
        let (name, value) = parameter.split_once('=')?;
        (name.trim().eq_ignore_ascii_case("rel")
            && value.trim().trim_matches('"').eq_ignore_ascii_case("next"))
        .then_some(())
    };
    parameters.split(';').find_map(is_next).map(|()| target)
}

#[cfg(test)]
mod tests {
    use super::next_of;

    #[test]
    fn reads_only_links_to_the_next_page() {
        assert_eq!(
            next_of(r#"</v2/a/tags/list?last=x&n=2>; rel="next""#),
            Some("/v2/a/tags/list?last=x&n=2")
        );
        assert_eq!(next_of("<x>;title=t; Rel=next"), Some("x"));
        for other in ["", "<x>", r#"<x>; rel="last""#, r#"x; rel="next""#] {
            assert_eq!(next_of(other), None, "{other:?}");
        }
    }
}
