//! The pages of one region, and the layout around them. A form posts to the page that shows it.

mod aliases;
mod backups;
mod cluster;
mod clusters;
mod content;
mod events;
mod grants;
mod key;
mod key_metadata;
mod key_stores;
mod keys;
mod policy;
mod rotation;

use askama::Template;
use casemate_aws_wire::{Error, Result};

use self::content::Content;
use self::key::Tab;
use crate::action::{self, Confirmation, Outcome, unknown_action};
use crate::context::Context;
use crate::response::{self, Response, not_found};

/// The navigation: each group with its sections' paths and titles.
const NAVIGATION: [(&str, &[(&str, &str)]); 3] = [
    ("CloudHSM", &[("clusters", "Clusters"), ("backups", "Backups")]),
    ("KMS", &[("keys", "Keys"), ("aliases", "Aliases"), ("key-stores", "Custom key stores")]),
    ("Audit", &[("events", "Event history")]),
];

/// The section with this path, or else the first.
pub(crate) fn section(path: &str) -> &'static str {
    let mut paths = NAVIGATION.iter().flat_map(|(_, sections)| *sections).map(|(path, _)| *path);
    paths.find(|known| *known == path).unwrap_or("clusters")
}

#[derive(Template)]
#[template(path = "layout.html")]
struct Layout<'a> {
    cx: &'a Context<'a>,
    navigation: &'a [(&'a str, &'a [(&'a str, &'a str)])],
    section: &'a str,
    content: &'a Content,
    notice: Option<&'a str>,
    error: Option<&'a Error>,
}

#[derive(Template)]
#[template(path = "confirm.html")]
struct Question<'a> {
    cx: &'a Context<'a>,
    question: &'a Confirmation,
}

#[derive(Clone, Copy)]
enum Page<'a> {
    Clusters,
    NewCluster,
    Cluster(&'a str),
    Csr(&'a str),
    Backups,
    Keys,
    NewKey,
    Key(&'a str, Tab),
    Aliases,
    KeyStores,
    NewKeyStore,
    NewExternalKeyStore,
    Events,
}

impl<'a> Page<'a> {
    fn parse(path: &'a str) -> Option<Self> {
        let plain = path.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-/".contains(&byte));
        let segments: Vec<_> = path.split('/').collect();
        Some(match segments[..] {
            _ if !plain => return None,
            ["" | "clusters"] => Self::Clusters,
            ["clusters", "new"] => Self::NewCluster,
            ["clusters", id] => Self::Cluster(id),
            ["clusters", id, "csr"] => Self::Csr(id),
            ["backups"] => Self::Backups,
            ["keys"] => Self::Keys,
            ["keys", "new"] => Self::NewKey,
            ["keys", id] => Self::Key(id, Tab::Overview),
            ["keys", id, "policy"] => Self::Key(id, Tab::Policy),
            ["keys", id, "grants"] => Self::Key(id, Tab::Grants),
            ["keys", id, "rotation"] => Self::Key(id, Tab::Rotation),
            ["aliases"] => Self::Aliases,
            ["key-stores"] => Self::KeyStores,
            ["key-stores", "new"] => Self::NewKeyStore,
            ["key-stores", "new", "external"] => Self::NewExternalKeyStore,
            ["events"] => Self::Events,
            _ => return None,
        })
    }

    async fn submit(self, cx: &Context<'_>) -> Result<Outcome> {
        let action = match self {
            Self::NewCluster => clusters::action(cx),
            Self::Cluster(id) => cluster::action(cx, id),
            Self::Backups => backups::action(cx),
            Self::NewKey => return keys::create(cx).await,
            Self::Key(id, Tab::Overview) => key::action(cx, id),
            Self::Key(id, Tab::Policy) => policy::action(cx, id),
            Self::Key(id, Tab::Grants) => grants::action(cx, id),
            Self::Key(id, Tab::Rotation) => rotation::action(cx, id),
            Self::Aliases => aliases::action(cx),
            Self::KeyStores | Self::NewKeyStore | Self::NewExternalKeyStore => {
                key_stores::action(cx)
            }
            Self::Clusters | Self::Csr(_) | Self::Keys | Self::Events => Err(unknown_action()),
        };
        action?.perform(cx).await
    }

    async fn show(self, cx: &Context<'_>) -> Result<Content> {
        match self {
            Self::Clusters => clusters::list(cx).await,
            Self::NewCluster => clusters::form(cx).await,
            Self::Cluster(id) | Self::Csr(id) => cluster::show(cx, id).await,
            Self::Backups => backups::list(cx).await,
            Self::Keys => keys::list(cx).await,
            Self::NewKey => keys::form(cx).await,
            Self::Key(id, tab) => key::show(cx, id, tab).await,
            Self::Aliases => aliases::list(cx).await,
            Self::KeyStores => key_stores::list(cx).await,
            Self::NewKeyStore => key_stores::form(cx).await,
            Self::NewExternalKeyStore => key_stores::external_form(cx),
            Self::Events => events::list(cx).await,
        }
    }
}

/// `path` is what follows the region.
pub(crate) async fn serve(cx: &Context<'_>, path: &str) -> Result<Response> {
    let (mut notice, mut error) = (None, None);
    let content = match Page::parse(path) {
        None => Err(not_found()),
        Some(Page::Csr(id)) if !cx.is_post => match cluster::csr(cx, id).await {
            Ok(download) => return Ok(download),
            Err(error) => Err(error),
        },
        Some(page) if cx.is_post => match page.submit(cx).await {
            Ok(Outcome::Redirect(location)) => return Ok(response::redirect(&location)),
            Ok(Outcome::Ask(question)) => {
                Content::new(question.verb, &Question { cx, question: &question })
            }
            Ok(Outcome::Notice(text)) => {
                notice = text;
                page.show(cx).await
            }
            Err(failure) => {
                error = Some(failure);
                page.show(cx).await
            }
        },
        Some(page) => {
            notice = action::notice(cx.query.text("done"));
            page.show(cx).await
        }
    };
    let content = content.or_else(|error| Content::failure(&error))?;
    let status = error.as_ref().map_or(content.status, response::status_of);
    let section = section(path.split('/').next().unwrap_or_default());
    let (navigation, error) = (&NAVIGATION, error.as_ref());
    response::html(status, &Layout { cx, navigation, section, content: &content, notice, error })
}
