//! Tests against other people's vectors, and of constant time.

mod implicit_rejection;
mod timing;
mod wycheproof;
