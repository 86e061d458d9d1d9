//! Tests of the repository's source and of the manual.

mod documents;
mod reference;
mod tidy;
