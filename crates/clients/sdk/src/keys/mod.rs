//! Key management: creating, finding, inspecting and transporting objects.

mod defaults;
pub(crate) mod generate;
mod import;
mod objects;
pub(crate) mod search;
mod search_order;
mod wrap;

use casemate_protocol::messages::Answer;

use crate::{Error, Object, Result};

fn new_object(answer: Answer) -> Result<Object> {
    let Answer::Made(made) = answer else { return Err(Error::UnexpectedReply) };
    Object::from_wire(Some(made))
}
mod spki;
