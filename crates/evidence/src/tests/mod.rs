//! Tests of the whole crate. tests/hsm/platform tests TPM evidence against swtpm and tpm2-tools.

mod list;
mod recorded;
mod signed;
mod snp;
