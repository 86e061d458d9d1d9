//! The page on the audit logs is written by hand, so this checks that it omits no operation.

use casemate_protocol::messages::AuditOperation;

#[test]
fn the_page_names_every_operation_that_is_not_a_key_use() {
    let page = super::source("docs/reference/audit-logs.md");
    let key_uses = AuditOperation::Sign.number()..=AuditOperation::BackUp.number();

    let mut missing = AuditOperation::ALL.to_vec();
    missing.retain(|(operation, name)| {
        !key_uses.contains(&operation.number()) && !page.contains(&format!("`{name}`"))
    });
    assert!(missing.is_empty(), "docs/reference/audit-logs.md lacks {missing:?}");
}
