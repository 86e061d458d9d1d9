//! `check policies`.

use std::path::Path;

use casemate_control_plane::model::Backup;
use casemate_iam::policy::{Policy, PolicyKind};

use crate::backend::Backend;
use crate::error::Result;

pub(super) fn run(config: &Path) -> Result<()> {
    let Backend { database, runtime, .. } = &Backend::open_even_if_handed_over(config)?;
    let (mut examined, mut dead) = (0, 0);
    let mut check = |owner: &str, document: &str, kind| {
        examined += 1;
        for arn in Policy::parse(document, kind).iter().flat_map(Policy::dead_arns) {
            println!("{owner}: {arn}");
            dead += 1;
        }
    };
    runtime.block_on(casemate_iam::visit_policies(database, &mut check))?;
    runtime.block_on(casemate_kms::visit_policies(database, |arn, it| {
        check(arn, it, PolicyKind::Resource);
    }))?;
    for Backup { id, account, region, policy, .. } in runtime.block_on(database.all::<Backup>())? {
        if let Some(document) = policy {
            check(
                &format!("arn:aws:cloudhsm:{region}:{account}:backup/{id}"),
                &document,
                PolicyKind::Resource,
            );
        }
    }
    if dead > 0 {
        return Err(format!(
            "{dead} ARNs in {examined} policies can never match: tell the accounts' owners"
        )
        .into());
    }
    println!("Checked {examined} policies, and found no ARN that can never match.");
    Ok(())
}
