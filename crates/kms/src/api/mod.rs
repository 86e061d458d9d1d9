//! The table of operations.

mod agreement;
mod aliases;
mod data_keys;
mod encryption;
mod grants;
mod import;
mod keys;
mod lifecycle;
mod metadata;
mod policies;
mod probe;
#[cfg(test)]
mod reference;
mod regions;
mod rotation;
mod search;
mod seed;
mod signing;
mod stores;
mod tags;

use casemate_aws_wire::{Code, Error, Protocol};
use casemate_iam::{Call, Effect, Reply, Service, ServiceInfo};

use crate::request::{Reach, Request};
use crate::state::Kms;

struct Operation {
    name: &'static str,
    action: &'static str,
    reach: Reach,
    effect: Effect,
    handler: for<'a> fn(&'a Request<'a>) -> Reply<'a>,
}

macro_rules! operations {
    ($($name:ident $reach:ident $effect:ident $handler:path;)*) => {
        const OPERATIONS: &[Operation] = &[$(Operation {
            name: stringify!($name),
            action: concat!("kms:", stringify!($name)),
            reach: Reach::$reach,
            effect: Effect::$effect,
            handler: |request| Box::pin(async move { $handler(request, request.call.read()?).await }),
        }),*];
    };
}

operations! {
    CancelKeyDeletion                   Own          Write   lifecycle::cancel_deletion;
    ConnectCustomKeyStore               Own          Write   stores::connect;
    CreateAlias                         Own          Write   aliases::create;
    CreateCustomKeyStore                Own          Write   stores::create;
    CreateGrant                         CrossAccount Write   grants::create;
    CreateKey                           Own          Write   keys::create;
    Decapsulate                         Any          Read    agreement::decapsulate;
    Decrypt                             Any          Read    encryption::decrypt;
    DeleteAlias                         Own          Write   aliases::delete;
    DeleteCustomKeyStore                Own          Write   stores::delete;
    DeleteImportedKeyMaterial           Own          Write   import::delete;
    DeriveSharedSecret                  Any          Read    agreement::derive;
    DescribeCustomKeyStores             Own          Read    stores::describe;
    DescribeKey                         Any          Read    keys::describe;
    DisableKey                          Own          Write   lifecycle::disable;
    DisableKeyRotation                  Own          Write   rotation::disable;
    DisconnectCustomKeyStore            Own          Write   stores::disconnect;
    EnableKey                           Own          Write   lifecycle::enable;
    EnableKeyRotation                   Own          Write   rotation::enable;
    Encapsulate                         Any          Read    agreement::encapsulate;
    Encrypt                             Any          Read    encryption::encrypt;
    GenerateDataKey                     Any          Read    data_keys::key::<true>;
    GenerateDataKeyPair                 Any          Read    data_keys::pair::<true>;
    GenerateDataKeyPairWithoutPlaintext Any          Read    data_keys::pair::<false>;
    GenerateDataKeyWithoutPlaintext     Any          Read    data_keys::key::<false>;
    GenerateMac                         Any          Read    signing::generate_mac;
    GenerateRandom                      Own          Read    data_keys::random;
    GetKeyLastUsage                     Own          Read    keys::last_usage;
    GetKeyPolicy                        Own          Read    policies::get;
    GetKeyRotationStatus                CrossAccount Read    rotation::status;
    GetParametersForImport              Own          Prepare import::parameters;
    GetPublicKey                        Any          Read    keys::public_key;
    ImportKeyMaterial                   Own          Write   import::import;
    ListAliases                         Own          Read    aliases::list;
    ListGrants                          CrossAccount Read    grants::list;
    ListKeyPolicies                     Own          Read    policies::list;
    ListKeyRotations                    Own          Read    rotation::list;
    ListKeys                            Own          Read    keys::list;
    ListResourceTags                    Own          Read    tags::list;
    ListRetirableGrants                 Own          Read    grants::list_retirable;
    PutKeyPolicy                        Own          Write   policies::put;
    ReEncrypt                           Any          Read    encryption::re_encrypt;
    ReplicateKey                        Own          Write   regions::replicate;
    RetireGrant                         CrossAccount Write   grants::retire;
    RevokeGrant                         CrossAccount Write   grants::revoke;
    RotateKeyOnDemand                   Own          Write   rotation::on_demand;
    ScheduleKeyDeletion                 Own          Write   lifecycle::schedule_deletion;
    Sign                                Any          Read    signing::sign;
    TagResource                         Own          Write   tags::add;
    UntagResource                       Own          Write   tags::remove;
    UpdateAlias                         Own          Write   aliases::update;
    UpdateCustomKeyStore                Own          Write   stores::update;
    UpdateKeyDescription                Own          Write   keys::update_description;
    UpdatePrimaryRegion                 Own          Write   regions::update_primary;
    Verify                              Any          Read    signing::verify;
    VerifyMac                           Any          Read    signing::verify_mac;
}

/// Operations that AWS lacks. Each is authorized as the nearest action that AWS has.
const CONSOLE_OPERATIONS: &[Operation] = &[
    Operation {
        name: "SearchKeys",
        action: "kms:ListKeys",
        reach: Reach::Own,
        effect: Effect::Read,
        handler: |request| {
            Box::pin(async move { search::keys(request, request.call.read()?).await })
        },
    },
    Operation {
        name: "ValidateKeyPolicy",
        action: "kms:PutKeyPolicy",
        reach: Reach::Own,
        effect: Effect::Read,
        handler: |request| {
            Box::pin(async move { policies::validate(request, request.call.read()?).await })
        },
    },
];

fn find(name: &str, for_console: bool) -> Option<&'static Operation> {
    let extra = if for_console { CONSOLE_OPERATIONS } else { &[] };
    OPERATIONS.iter().chain(extra).find(|row| row.name == name)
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
        Box::pin(async move {
            let operation = find(call.operation, call.origin.console);
            let operation = operation.filter(|_| call.input.protocol == Protocol::Json);
            let operation = operation.ok_or_else(|| Error::unknown_operation(call.operation))?;
            if operation.effect != Effect::Read {
                self.write_rate.admit(&call.caller.account)?;
            }
            let Operation { action, reach, handler, .. } = *operation;
            handler(&Request { kms: self, call, action, reach }).await
        })
    }
}
