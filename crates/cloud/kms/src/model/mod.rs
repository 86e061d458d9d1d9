//! KMS's database records, key specs and algorithms. Nothing here does I/O.
//!
//! Each record has an id, which is unique in its table, and a scope. The scope groups the records
//! that are listed together, such as the keys of one account in one region.

use std::time::Duration;

use casemate_aws_wire::{AccountId, Region};

pub(crate) mod algorithms;
pub(crate) mod deadline;
pub(crate) mod disposal_queue;
pub(crate) mod external;
pub(crate) mod grant;
pub(crate) mod grant_index;
pub(crate) mod key;
pub(crate) mod records;
pub(crate) mod search;
pub(crate) mod writes;

pub(crate) const DAY: Duration = Duration::from_hours(24);

/// Converts a number of days from a request or a record. A negative number counts as zero.
pub(crate) fn days(count: i64) -> Duration {
    DAY * u32::try_from(count.max(0)).unwrap_or(u32::MAX)
}

/// Implements `Record` from a table name and the expressions for id and scope.
macro_rules! record {
    ($type:ty, $table:literal, |$it:ident| id: $id:expr $(, scope: $scope:expr)?) => {
        impl casemate_database::Record for $type {
            const TABLE: &'static str = $table;

            fn id(&self) -> String {
                let $it = self;
                $id
            }

            fn scope(&self) -> String {
                String::new() $(+ &{ let $it = self; $scope })?
            }
        }
    };
}
pub(crate) use record;

/// Joins the parts of a record's id or scope.
pub(crate) fn path(outer: &str, inner: &str) -> String {
    [outer, "/", inner].concat()
}

pub(crate) fn arn(region: &Region, account: &AccountId, resource: &str) -> String {
    format!("arn:aws:kms:{region}:{account}:{resource}")
}

pub(crate) fn root_arn(account: &AccountId) -> String {
    format!("arn:aws:iam::{account}:root")
}

/// The default key policy delegates to the account's IAM policies.
pub(crate) fn default_policy(account: &AccountId) -> serde_json::Value {
    serde_json::json!({
        "Version": "2012-10-17",
        "Id": "key-default-1",
        "Statement": [{
            "Sid": "Enable IAM User Permissions",
            "Effect": "Allow",
            "Principal": { "AWS": root_arn(account) },
            "Action": "kms:*",
            "Resource": "*",
        }],
    })
}
