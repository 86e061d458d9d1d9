//! The table of KMS operations, and the dispatch of a call to its handler.
//!
//! Each row declares an operation's name, the resource on which it is authorized (`Target`), the
//! keys that it can name (`Reach`), whether it writes (`Effect`), the keys for which a grant can
//! include it (`Grantable`), and its handler. The submodules hold the handlers.

mod access;
mod agreement;
mod aliases;
mod data_keys;
mod deadlines;
mod encryption;
mod external_stores;
mod grants;
mod import;
mod keys;
mod lifecycle;
mod localstack_tags;
mod metadata;
mod open_import;
mod orphans;
mod policies;
#[cfg(test)]
mod reference;
mod regions;
mod rotation;
mod scopes;
mod search;
mod seed;
mod signing;
mod store_checks;
mod store_requests;
mod stores;
mod tags;

use casemate_aws_wire::{Code, Error, Protocol, Result};
use casemate_iam::{Call, Effect, Reply, Service, ServiceInfo};

pub use self::access::exposure::visit_exposed_keys;
pub use self::scopes::action_scopes;
use crate::model::algorithms::{Spec, Usage};
use crate::model::grant::Grantable;
use crate::model::key::Key;
use crate::request::{Reach, Request};
use crate::state::Kms;

/// The resource on which an operation is authorized.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Target {
    Key,
    /// Both the alias and its key.
    Alias,
    /// The principal whose grants are listed.
    Grantee,
    Nothing,
}

struct Operation {
    name: &'static str,
    action: &'static str,
    target: Target,
    reach: Reach,
    effect: Effect,
    grantable: Grantable,
    handler: for<'a> fn(Request<'a>) -> Reply<'a>,
}

macro_rules! operations {
    ($($name:ident $target:ident $reach:ident $effect:ident $grantable:ident $handler:path;)*) => {
        const OPERATIONS: &[Operation] = &[$(Operation {
            name: stringify!($name),
            action: concat!("kms:", stringify!($name)),
            target: Target::$target,
            reach: Reach::$reach,
            effect: Effect::$effect,
            grantable: Grantable::$grantable,
            handler: |request| Box::pin(async move { $handler(&request, request.call.read()?).await }),
        }),*];
    };
}

operations! {
    CancelKeyDeletion                   Key     Own          Write   Never       lifecycle::cancel_deletion;
    ConnectCustomKeyStore               Nothing Own          Write   Never       stores::connect;
    CreateAlias                         Alias   Own          Write   Never       aliases::create;
    CreateCustomKeyStore                Nothing Own          Write   Never       stores::create;
    CreateGrant                         Key     CrossAccount Write   Always      grants::create;
    CreateKey                           Nothing Own          Write   Never       keys::create;
    Decapsulate                         Key     Any          Read    Encapsulate agreement::decapsulate;
    Decrypt                             Key     Any          Read    Encrypt     encryption::decrypt;
    DeleteAlias                         Alias   Own          Write   Never       aliases::delete;
    DeleteCustomKeyStore                Nothing Own          Write   Never       stores::delete;
    DeleteImportedKeyMaterial           Key     Own          Write   Never       import::delete;
    DeriveSharedSecret                  Key     Any          Read    Agree       agreement::derive;
    DescribeCustomKeyStores             Nothing Own          Read    Never       stores::describe;
    DescribeKey                         Key     Any          Read    Always      keys::describe;
    DisableKey                          Key     Own          Write   Never       lifecycle::disable;
    DisableKeyRotation                  Key     Own          Write   Never       rotation::disable;
    DisconnectCustomKeyStore            Nothing Own          Write   Never       stores::disconnect;
    EnableKey                           Key     Own          Write   Never       lifecycle::enable;
    EnableKeyRotation                   Key     Own          Write   Never       rotation::enable;
    Encapsulate                         Key     Any          Read    Encapsulate agreement::encapsulate;
    Encrypt                             Key     Any          Read    Encrypt     encryption::encrypt;
    GenerateDataKey                     Key     Any          Read    Symmetric   data_keys::key::<true>;
    GenerateDataKeyPair                 Key     Any          Read    Symmetric   data_keys::pair::<true>;
    GenerateDataKeyPairWithoutPlaintext Key     Any          Read    Symmetric   data_keys::pair::<false>;
    GenerateDataKeyWithoutPlaintext     Key     Any          Read    Symmetric   data_keys::key::<false>;
    GenerateMac                         Key     Any          Read    Mac         signing::generate_mac;
    GenerateRandom                      Nothing Own          Read    Never       data_keys::random;
    GetKeyLastUsage                     Key     Own          Read    Never       keys::last_usage;
    GetKeyPolicy                        Key     Own          Read    Never       policies::get;
    GetKeyRotationStatus                Key     CrossAccount Read    Never       rotation::status;
    GetParametersForImport              Key     Own          Prepare Never       import::parameters;
    GetPublicKey                        Key     Any          Read    Pair        keys::public_key;
    ImportKeyMaterial                   Key     Own          Write   Never       import::import;
    ListAliases                         Nothing Own          Read    Never       aliases::list;
    ListGrants                          Key     CrossAccount Read    Never       grants::list;
    ListKeyPolicies                     Key     Own          Read    Never       policies::list;
    ListKeyRotations                    Key     Own          Read    Never       rotation::list;
    ListKeys                            Nothing Own          Read    Never       keys::list;
    ListResourceTags                    Key     Own          Read    Never       tags::list;
    ListRetirableGrants                 Grantee Own          Read    Never       grants::list_retirable;
    PutKeyPolicy                        Key     Own          Write   Never       policies::put;
    ReEncrypt                           Key     Any          Read    Encrypt     encryption::re_encrypt;
    ReplicateKey                        Key     Own          Write   Never       regions::replicate;
    RetireGrant                         Key     CrossAccount Write   Always      grants::retire;
    RevokeGrant                         Key     CrossAccount Write   Never       grants::revoke;
    RotateKeyOnDemand                   Key     Own          Write   Never       rotation::on_demand;
    ScheduleKeyDeletion                 Key     Own          Write   Never       lifecycle::schedule_deletion;
    Sign                                Key     Any          Read    Sign        signing::sign;
    TagResource                         Key     Own          Write   Never       tags::add;
    UntagResource                       Key     Own          Write   Never       tags::remove;
    UpdateAlias                         Alias   Own          Write   Never       aliases::update;
    UpdateCustomKeyStore                Nothing Own          Write   Never       stores::update;
    UpdateKeyDescription                Key     Own          Write   Never       keys::update_description;
    UpdatePrimaryRegion                 Key     Own          Write   Never       regions::update_primary;
    Verify                              Key     Any          Read    Sign        signing::verify;
    VerifyMac                           Key     Any          Read    Mac         signing::verify_mac;
}

/// Operations that only the console can call, and that AWS does not have. Each is authorized as the
/// closest action that AWS has.
const CONSOLE_OPERATIONS: &[Operation] = &[
    Operation {
        name: "GetOpenImport",
        action: "kms:GetParametersForImport",
        target: Target::Key,
        reach: Reach::Own,
        effect: Effect::Read,
        grantable: Grantable::Never,
        handler: |request| {
            Box::pin(async move { open_import::get(&request, request.call.read()?).await })
        },
    },
    Operation {
        name: "ListKeyAccess",
        action: "kms:GetKeyPolicy",
        target: Target::Key,
        reach: Reach::Own,
        effect: Effect::Read,
        grantable: Grantable::Never,
        handler: |request| {
            Box::pin(async move { access::list(&request, request.call.read()?).await })
        },
    },
    Operation {
        name: "ListKeyDeadlines",
        action: "kms:ListKeys",
        target: Target::Nothing,
        reach: Reach::Own,
        effect: Effect::Read,
        grantable: Grantable::Never,
        handler: |request| Box::pin(async move { deadlines::list(&request).await }),
    },
    Operation {
        name: "ListOrphanedKeys",
        action: "kms:ListKeys",
        target: Target::Nothing,
        reach: Reach::Own,
        effect: Effect::Read,
        grantable: Grantable::Never,
        handler: |request| {
            Box::pin(async move { orphans::list(&request, request.call.read()?).await })
        },
    },
    Operation {
        name: "ListExposedKeys",
        action: "kms:ListKeys",
        target: Target::Nothing,
        reach: Reach::Own,
        effect: Effect::Read,
        grantable: Grantable::Never,
        handler: |request| {
            Box::pin(async move { access::exposure::list(&request, request.call.read()?).await })
        },
    },
    Operation {
        name: "ValidateAlias",
        action: "kms:CreateAlias",
        target: Target::Alias,
        reach: Reach::Own,
        effect: Effect::Read,
        grantable: Grantable::Never,
        handler: |request| {
            Box::pin(async move { aliases::validate(&request, request.call.read()?).await })
        },
    },
    Operation {
        name: "SearchKeys",
        action: "kms:ListKeys",
        target: Target::Nothing,
        reach: Reach::Own,
        effect: Effect::Read,
        grantable: Grantable::Never,
        handler: |request| {
            Box::pin(async move { search::keys(&request, request.call.read()?).await })
        },
    },
    Operation {
        name: "ValidateKeyPolicy",
        action: "kms:PutKeyPolicy",
        target: Target::Key,
        reach: Reach::Own,
        effect: Effect::Read,
        grantable: Grantable::Never,
        handler: |request| {
            Box::pin(async move { policies::validate(&request, request.call.read()?).await })
        },
    },
];

/// Every IAM action that AWS defines for KMS. `ReEncrypt` is not among them, because it is
/// authorized as `ReEncryptFrom` and `ReEncryptTo`.
#[must_use]
pub fn actions() -> Vec<&'static str> {
    let operations = OPERATIONS.iter().filter(|row| row.name != "ReEncrypt").map(|row| row.action);
    operations
        .chain(["kms:ReEncryptFrom", "kms:ReEncryptTo", "kms:SynchronizeMultiRegionKey"])
        .collect()
}

fn find(name: &str, for_console: bool) -> Option<&'static Operation> {
    let extra = if for_console { CONSOLE_OPERATIONS } else { &[] };
    OPERATIONS.iter().chain(extra).find(|row| row.name == name)
}

/// Whether a grant on `key` can include `operation`. Grants name `ReEncryptFrom` and `ReEncryptTo`
/// instead of `ReEncrypt`.
fn is_grantable(operation: &str, key: &Key) -> bool {
    let name = match operation {
        "ReEncrypt" => return false,
        "ReEncryptFrom" | "ReEncryptTo" => "ReEncrypt",
        name => name,
    };
    find(name, false).is_some_and(|row| row.grantable.on(key.spec, key.usage))
}

/// The operations that use a key of this type, as policies and grants name them.
pub(crate) fn uses(spec: Spec, usage: Usage) -> Vec<&'static str> {
    let is_use = |it: Grantable| it != Grantable::Always && it.on(spec, usage);
    let names = OPERATIONS.iter().filter(|row| is_use(row.grantable)).map(|row| match row.name {
        "ReEncrypt" => &["ReEncryptFrom", "ReEncryptTo"][..],
        _ => std::slice::from_ref(&row.name),
    });
    names.flatten().copied().collect()
}

impl Kms {
    fn admit_operation(&self, call: &Call<'_>) -> Result<&'static Operation> {
        let operation = find(call.operation, call.origin.console);
        let operation = operation.filter(|_| call.input.protocol == Protocol::Json);
        let operation = operation.ok_or_else(|| Error::unknown_operation(call.operation))?;
        if operation.effect != Effect::Read {
            self.write_rate.admit(call.caller)?;
        }
        Ok(operation)
    }
}

impl Service for Kms {
    fn info(&self) -> &'static ServiceInfo {
        &ServiceInfo {
            name: "kms",
            protocol: Protocol::Json,
            target: "TrentService",
            message_member: "message",
            error_codes: &[
                (Code::InternalFailure, Code::KMSInternalException),
                (Code::ServiceUnavailable, Code::DependencyTimeoutException),
            ],
        }
    }

    fn effect(&self, operation: &str) -> Option<Effect> {
        find(operation, true).map(|row| row.effect)
    }

    fn call<'a>(&'a self, call: &'a Call<'a>) -> Reply<'a> {
        match self.admit_operation(call) {
            Ok(&Operation { action, reach, handler, .. }) => {
                handler(Request { kms: self, call, action, reach })
            }
            Err(error) => Box::pin(std::future::ready(Err(error))),
        }
    }
}
