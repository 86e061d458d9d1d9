//! Tests of the whole crate. tests/hsm/platform tests TPM evidence against swtpm and tpm2-tools.

mod boot;
mod list;
mod makers;
mod recorded;
mod signed;
mod snp;
