//! A rendered page without its layout.

use askama::Template;
use casemate_aws_wire::{Error, Result};

use crate::response::{self, render};

/// What goes inside the layout.
pub(super) struct Content {
    pub(super) title: String,
    pub(super) html: String,
    pub(super) status: u16,
    /// Why the page's search was rejected.
    pub(super) error: Option<Error>,
}

impl Content {
    pub(super) fn new(title: &str, template: &impl Template) -> Result<Self> {
        Ok(Self { title: title.into(), html: render(template)?, status: 200, error: None })
    }

    /// Adds the error of a failed search to a page that still shows the search's form.
    pub(super) fn rejecting(self, error: Option<Error>) -> Self {
        Self { error, ..self }
    }

    pub(super) fn failure(error: &Error) -> Result<Self> {
        let content = Self::new(response::headline(error), &Failure { error })?;
        Ok(Self { status: response::status_of(error), ..content })
    }
}

#[derive(Template)]
#[template(path = "unavailable.html")]
struct Failure<'a> {
    error: &'a Error,
}
