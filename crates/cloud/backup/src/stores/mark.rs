//! The signed mark with which a store names its successor.

use casemate_aws_wire::UnixMillis;
use casemate_recovery::histories::{Move, Successor};
use serde::{Deserialize, Serialize};

use crate::catalog::{Catalog, Claims};
use crate::object::Header;
use crate::ship::chain::Writer;
use crate::{Result, layout};

/// It names both stores, because a copy of the store has the mark too.
#[derive(Serialize, Deserialize)]
struct Cursor {
    from: String,
    /// `None` withdraws the previous mark.
    to: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    server: Option<String>,
}

impl Cursor {
    /// Release 0.8.0 reads only `to`, and would withdraw a mark that has its own URL there.
    fn new(from: &str, to: Option<&Successor>) -> Self {
        let name = |to: &Successor| if to.url == from { to.to_string() } else { to.url.clone() };
        Self { from: from.into(), to: to.map(name), server: to.and_then(|it| it.server.clone()) }
    }

    fn successor(&self) -> Option<Successor> {
        let (to, server) = (self.to.clone()?, self.server.clone());
        let same_url = Successor { url: self.from.clone(), server: server.clone() };
        Some(if same_url.to_string() == to { same_url } else { Successor { url: to, server } })
    }
}

/// What the newest mark says.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Marked {
    No,
    Moved(Move),
    /// Names the object and its fault.
    Unverified(String),
}

impl Catalog {
    pub(crate) fn mark(&self, claims: &Claims) -> Result<Marked> {
        if claims.last_move == 0 {
            return Ok(Marked::No);
        }
        let name = layout::move_mark(claims.last_move);
        let header = match self.find(&name)? {
            Ok(mark) => mark.header,
            Err(fault) => return Ok(Marked::Unverified(format!("{name} {fault}"))),
        };
        let cursor: Cursor = serde_json::from_str(&header.cursor.unwrap_or_default())?;
        let (to, from) = (cursor.successor(), cursor.from);
        Ok(to.map_or(Marked::No, |to| Marked::Moved(Move { from, to, time: header.time })))
    }
}

/// Supersedes the newest mark among `claims`, and fails if another writer has done that.
pub(crate) fn write(
    writer: &Writer,
    claims: &Claims,
    to: Option<&Successor>,
    time: UnixMillis,
) -> Result<()> {
    let name = layout::move_mark(claims.last_move + 1);
    let cursor = Some(serde_json::to_string(&Cursor::new(writer.catalog.store.url(), to))?);
    let header = Header { name: name.clone(), time, cursor, ..Header::default() };
    writer.put(&name, writer.identity.seal(header, &[], false)?.bytes.into())
}
