//! Routes a request to a page of one region, and renders the layout around the page.
//!
//! Each page has a module, which renders the page for a GET and turns a submitted form into an API
//! call. A form always posts to the page that shows it. After a success the browser is usually
//! redirected, and after a failure the page is shown again with the error.

mod access;
mod advice;
mod aliases;
mod audience;
mod backups;
mod cluster;
mod clusters;
mod content;
mod documents;
mod events;
mod grants;
mod home;
mod identities;
mod import;
mod key;
mod key_metadata;
mod key_store;
mod key_stores;
mod keys;
mod materials;
mod members;
mod orphans;
mod other_regions;
mod permissions;
mod policy;
mod role;
mod rotation;
mod store_keys;
mod trial;
mod usage;
mod user;

use askama::Template;
use casemate_aws_wire::{Error, Result};
use serde_json::Value;

use self::content::Content;
use self::key::Tab;
use self::orphans::Orphans;
use self::store_keys::StoreKeys;
use self::usage::Dependents;
use crate::action::{Confirmation, Outcome, Stake, unknown_action};
use crate::complaint::Complaint;
use crate::context::Context;
use crate::notices;
use crate::response::{self, Response, not_found};

/// The navigation menu: the title of each group, with the paths and titles of its sections.
const NAVIGATION: [(&str, &[(&str, &str)]); 5] = [
    ("", &[("home", "Home")]),
    ("KMS", &[("keys", "Keys"), ("aliases", "Aliases"), ("key-stores", "Custom key stores")]),
    ("CloudHSM", &[("clusters", "Clusters"), ("backups", "Backups")]),
    ("IAM", &[("users", "Users"), ("roles", "Roles")]),
    ("Audit", &[("events", "Event history")]),
];

/// Returns `path` if it names a section of the menu, and `home` otherwise.
pub(crate) fn section(path: &str) -> &'static str {
    let mut paths = NAVIGATION.iter().flat_map(|(_, sections)| *sections).map(|(path, _)| *path);
    paths.find(|known| *known == path).unwrap_or("home")
}

#[derive(Template)]
#[template(path = "layout.html")]
struct Layout<'a> {
    cx: &'a Context<'a>,
    navigation: &'a [(&'a str, &'a [(&'a str, &'a str)])],
    section: &'a str,
    content: &'a Content,
    notice: Option<&'a str>,
    error: Option<(&'a Error, Complaint)>,
}

#[derive(Template)]
#[template(path = "confirm.html")]
struct Question<'a> {
    cx: &'a Context<'a>,
    question: &'a Confirmation,
    dependents: Option<Dependents>,
    orphans: Option<Orphans>,
    stores: Option<Result<Vec<StoreKeys>>>,
}

impl Question<'_> {
    /// Whether the page warns that a key may be still in use, may lose its last administrator,
    /// or may lose its key store. No control gets the focus then, because on a phone that would
    /// scroll the warning out of sight.
    fn has_warning(&self) -> bool {
        self.dependents.as_ref().is_some_and(|it| it.usage.is_recent() || it.usage.last.is_err())
            || self.orphans.as_ref().is_some_and(|it| !it.is_clear())
            || self.stores.as_ref().is_some_and(|it| !it.as_ref().is_ok_and(Vec::is_empty))
    }
}

async fn ask(cx: &Context<'_>, question: &Confirmation) -> Result<Content> {
    let mut page = Question { cx, question, dependents: None, orphans: None, stores: None };
    match &question.stake {
        Some(Stake::Key(id)) => page.dependents = Some(Dependents::read(cx, id).await),
        Some(Stake::Principal(kind, name)) => {
            page.orphans = Some(Orphans::read(cx, kind, name).await);
        }
        Some(Stake::KeyStore(id)) => page.stores = Some(StoreKeys::read(cx, id).await),
        None => {}
    }
    Content::new(question.verb, &page)
}

#[derive(Clone, Copy)]
enum Page<'a> {
    Home,
    Clusters,
    NewCluster,
    Cluster(&'a str),
    Csr(&'a str),
    Backups,
    Keys,
    NewKey,
    Key(&'a str, Tab),
    PublicKey(&'a str),
    AccessList(&'a str),
    Aliases,
    KeyStores,
    KeyStore(&'a str),
    NewKeyStore,
    NewExternalKeyStore,
    Users,
    User,
    Roles,
    Role,
    Events,
    EventsCsv,
}

impl<'a> Page<'a> {
    fn parse(path: &'a str) -> Option<Self> {
        let plain = path.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-/".contains(&byte));
        let segments: Vec<_> = path.split('/').collect();
        Some(match segments[..] {
            _ if !plain => return None,
            ["" | "home"] => Self::Home,
            ["clusters"] => Self::Clusters,
            ["clusters", "new"] => Self::NewCluster,
            ["clusters", id] => Self::Cluster(id),
            ["clusters", id, "csr"] => Self::Csr(id),
            ["backups"] => Self::Backups,
            ["keys"] => Self::Keys,
            ["keys", "new"] => Self::NewKey,
            ["keys", id] => Self::Key(id, Tab::Overview),
            ["keys", id, "public-key"] => Self::PublicKey(id),
            ["keys", id, "access", "csv"] => Self::AccessList(id),
            ["keys", id, tab] => Self::Key(id, Tab::parse(tab)?),
            ["aliases"] => Self::Aliases,
            ["key-stores"] => Self::KeyStores,
            ["key-stores", "new"] => Self::NewKeyStore,
            ["key-stores", "new", "external"] => Self::NewExternalKeyStore,
            ["key-stores", id] => Self::KeyStore(id),
            ["users"] => Self::Users,
            // The name is in the query, because a user can be called `..`.
            ["users", "details"] => Self::User,
            ["roles"] => Self::Roles,
            ["roles", "details"] => Self::Role,
            ["events"] => Self::Events,
            ["events", "csv"] => Self::EventsCsv,
            _ => return None,
        })
    }

    async fn submit(self, cx: &Context<'_>) -> Result<Outcome> {
        let action = match self {
            Self::NewCluster => clusters::action(cx),
            Self::Cluster(id) => cluster::action(cx, id).await,
            Self::Backups => backups::action(cx).await,
            Self::NewKey => return keys::create(cx).await,
            Self::Key(id, Tab::Overview) => key::action(cx, id).await,
            Self::Key(id, Tab::Access) => access::action(cx, id).await,
            Self::Key(id, Tab::Policy) => return policy::submit(cx, id).await,
            Self::Key(id, Tab::Import) => return import::submit(cx, id).await,
            Self::Key(id, Tab::Trial) => return trial::submit(cx, id).await,
            Self::Key(id, Tab::Grants) => grants::action(cx, id).await,
            Self::Key(id, Tab::Rotation) => rotation::action(cx, id).await,
            Self::Aliases => aliases::action(cx, cx.form.text("key")).await,
            Self::NewKeyStore | Self::NewExternalKeyStore => key_stores::action(cx),
            Self::KeyStore(id) => key_store::action(cx, id).await,
            Self::Users => Ok(identities::creation(cx.form.text("name"))),
            Self::User => user::action(cx),
            Self::Role => role::action(cx),
            Self::Home
            | Self::Clusters
            | Self::Csr(_)
            | Self::Keys
            | Self::KeyStores
            | Self::PublicKey(_)
            | Self::AccessList(_)
            | Self::Roles
            | Self::Events
            | Self::EventsCsv => Err(unknown_action()),
        };
        action?.perform(cx).await
    }

    /// Renders the page. `reply` is the API's reply to a submitted form if the page is to show it,
    /// and null otherwise.
    async fn show(self, cx: &Context<'_>, reply: &Value) -> Result<Content> {
        match self {
            Self::Home => home::show(cx).await,
            Self::Clusters => clusters::list(cx).await,
            Self::NewCluster => clusters::form(cx).await,
            Self::Cluster(id) | Self::Csr(id) => cluster::show(cx, id).await,
            Self::Backups => backups::list(cx).await,
            Self::Keys => keys::list(cx).await,
            Self::NewKey => keys::form(cx).await,
            Self::Key(id, tab) => key::show(cx, id, tab, reply).await,
            Self::PublicKey(id) => key::show(cx, id, Tab::Overview, reply).await,
            Self::AccessList(_) => Err(not_found()),
            Self::Aliases => aliases::list(cx).await,
            Self::KeyStores => key_stores::list(cx).await,
            Self::KeyStore(id) => key_store::show(cx, id).await,
            Self::NewKeyStore => key_stores::form(cx).await,
            Self::NewExternalKeyStore => key_stores::external_form(cx),
            Self::Users => identities::users(cx).await,
            Self::User => user::show(cx, reply).await,
            Self::Roles => identities::roles(cx).await,
            Self::Role => role::show(cx).await,
            Self::Events | Self::EventsCsv => events::list(cx).await,
        }
    }
}

/// Serves a page. `path` is the part of the URL's path after `/console/REGION/`.
pub(crate) async fn serve(cx: &Context<'_>, path: &str) -> Result<Response> {
    let (mut notice, mut error) = (None, None);
    let content = match Page::parse(path) {
        None => Err(not_found()),
        Some(Page::Csr(id)) if !cx.is_post => match cluster::csr(cx, id).await {
            Ok(download) => return Ok(download),
            Err(error) => Err(error),
        },
        Some(Page::PublicKey(id)) if !cx.is_post => match key::public_key(cx, id).await {
            Ok(download) => return Ok(download),
            Err(error) => Err(error),
        },
        Some(Page::EventsCsv) if !cx.is_post => match events::download(cx).await {
            Ok(download) => return Ok(download),
            Err(error) => Err(error),
        },
        Some(Page::AccessList(id)) if !cx.is_post => match audience::download(cx, id).await {
            Ok(download) => return Ok(download),
            Err(error) => Err(error),
        },
        Some(page) if cx.is_post => match page.submit(cx).await {
            Ok(Outcome::Done(location, operation)) => {
                return Ok(response::redirect(&notices::announce(cx, &location, operation)));
            }
            Ok(Outcome::Ask(question)) => ask(cx, &question).await,
            Ok(Outcome::Reply(reply)) => page.show(cx, &reply).await,
            Err(failure) => {
                error = Some(failure);
                page.show(cx, &Value::Null).await
            }
        },
        Some(page) => {
            notice = notices::read(cx);
            page.show(cx, &Value::Null).await
        }
    };

    let content = content.or_else(|error| Content::failure(&error))?;
    let error = error.as_ref().or(content.error.as_ref());
    let status = error.map_or(content.status, response::status_of);
    let section = section(path.split('/').next().unwrap_or_default());

    let sent = if cx.is_post { cx.form } else { cx.query };
    let error = error.map(|it| (it, Complaint::new(it, |name| sent.verbatim(name).is_some())));
    let navigation = &NAVIGATION;
    response::html(status, &Layout { cx, navigation, section, content: &content, notice, error })
}
