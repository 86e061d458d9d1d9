//! The record of a KMS key.
//!
//! The key's state is not stored, but derived from the other fields. Cancelling a deletion or
//! reconnecting a key store therefore needs no code to restore the earlier state.

use std::collections::BTreeSet;

use casemate_aws_wire::{AccountId, Blob, Code, Error, Region, Result, Tags, UnixMillis, ids};
use casemate_iam::policy::PrincipalIds;
use serde::{Deserialize, Serialize};

use super::algorithms::{Spec, Usage, WrappingAlgorithm};
use super::records::HsmObject;
use super::{arn, days, path, record};
use crate::errors::{ensure, invalid_state, unsupported};
use crate::wire::enumeration;

enumeration! {
    enum Origin {
        Kms = "AWS_KMS", External = "EXTERNAL", CloudHsm = "AWS_CLOUDHSM", Xks = "EXTERNAL_KEY_STORE",
    }
    enum KeyState {
        Enabled = "Enabled", Disabled = "Disabled", Unavailable = "Unavailable",
        PendingImport = "PendingImport", PendingDeletion = "PendingDeletion",
        PendingReplicaDeletion = "PendingReplicaDeletion",
    }
    enum RotationType { Automatic = "AUTOMATIC", OnDemand = "ON_DEMAND" }
    enum ExpirationModel { Expires = "KEY_MATERIAL_EXPIRES", Never = "KEY_MATERIAL_DOES_NOT_EXPIRE" }
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Key {
    pub(crate) id: String,
    pub(crate) account: AccountId,
    pub(crate) region: Region,
    pub(crate) spec: Spec,
    pub(crate) usage: Usage,
    pub(crate) origin: Origin,
    pub(crate) aws_managed: bool,
    pub(crate) store: Option<String>,
    pub(crate) created: UnixMillis,
    pub(crate) description: String,
    pub(crate) policy: String,
    #[serde(default)]
    pub(crate) principal_ids: PrincipalIds,
    pub(crate) tags: Tags,
    pub(crate) aliases: BTreeSet<String>,
    pub(crate) enabled: bool,
    pub(crate) deletion: Option<Deletion>,
    pub(crate) rotation: Option<Rotation>,
    pub(crate) regions: Option<Regions>,
    /// The versions of the key material, oldest first. The last one is current.
    pub(crate) materials: Vec<Material>,
    /// Imported material that the next on-demand rotation makes current.
    pub(crate) pending_material: Option<Material>,
    pub(crate) imports: Vec<ImportParameters>,
    /// The due time of this key's `Timer` record.
    pub(crate) timer: Option<UnixMillis>,
}
record!(Key, "kms_keys", |it| id: path(&it.region, &it.id), scope: path(&it.account, &it.region));

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Deletion {
    pub(crate) window_days: i64,
    /// Unset while a primary key waits for the deletion of its replicas.
    pub(crate) at: Option<UnixMillis>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Rotation {
    pub(crate) period_days: i64,
    pub(crate) next: UnixMillis,
}

impl Rotation {
    pub(crate) const DEFAULT_DAYS: i64 = 365;

    pub(crate) fn starting_now(period_days: i64) -> Self {
        Self { period_days, next: UnixMillis::now() + days(period_days) }
    }
}

/// The regions of a multi-Region key.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Regions {
    pub(crate) primary: Region,
    pub(crate) replicas: BTreeSet<Region>,
}

/// One version of a key's material.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Material {
    pub(crate) id: String,
    /// Unset if imported material was deleted or has not been imported in this region.
    pub(crate) object: Option<HsmObject>,
    /// SubjectPublicKeyInfo; empty for a secret key.
    pub(crate) public_key: Blob,
    pub(crate) description: Option<String>,
    pub(crate) valid_to: Option<UnixMillis>,
    pub(crate) rotated: Option<(UnixMillis, RotationType)>,
}

impl Material {
    pub(crate) fn is_usable(&self) -> bool {
        self.object.is_some() && self.valid_to.is_none_or(|end| UnixMillis::now() < end)
    }

    pub(crate) fn hsm_object(&self) -> Result<&HsmObject> {
        self.object.as_ref().ok_or_else(|| invalid_state("The key material is pending import."))
    }

    /// The same material in a region where it still has to be imported.
    pub(crate) fn awaiting_import(&self) -> Self {
        Self { object: None, valid_to: None, ..self.clone() }
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ImportParameters {
    /// The key pair that unwraps the imported material. The import token is this object's id.
    pub(crate) wrapping_key: HsmObject,
    pub(crate) algorithm: WrappingAlgorithm,
    pub(crate) valid_to: UnixMillis,
}

/// Whether `text` is a UUID, or `mrk-` and 32 hexadecimal digits.
pub(crate) fn is_key_id(text: &str) -> bool {
    let (digits, groups): (_, &[usize]) = match text.strip_prefix("mrk-") {
        Some(digits) => (digits, &[32]),
        None => (text, &[8, 4, 4, 4, 12]),
    };
    digits.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-')
        && digits.split('-').map(str::len).eq(groups.iter().copied())
}

impl Key {
    /// A symmetric key without material.
    pub(crate) fn new(account: &AccountId, region: &Region, policy: String) -> Self {
        Self {
            id: ids::uuid(),
            account: account.clone(),
            region: region.clone(),
            spec: Spec::Symmetric,
            usage: Usage::Encrypt,
            origin: Origin::Kms,
            aws_managed: false,
            store: None,
            created: UnixMillis::now(),
            description: String::new(),
            policy,
            principal_ids: PrincipalIds::default(),
            tags: Tags::new(),
            aliases: BTreeSet::new(),
            enabled: true,
            deletion: None,
            rotation: None,
            regions: None,
            materials: Vec::new(),
            pending_material: None,
            imports: Vec::new(),
            timer: None,
        }
    }

    pub(crate) fn arn(&self) -> String {
        self.arn_in(&self.region)
    }

    pub(crate) fn arn_in(&self, region: &Region) -> String {
        arn(region, &self.account, &path("key", &self.id))
    }

    pub(crate) fn is_replica(&self) -> bool {
        self.regions.as_ref().is_some_and(|regions| regions.primary != self.region)
    }

    pub(crate) fn multi_region_type(&self) -> Option<&'static str> {
        self.regions.as_ref().map(|_| if self.is_replica() { "REPLICA" } else { "PRIMARY" })
    }

    pub(crate) fn current_material(&self) -> Result<&Material> {
        self.materials.last().ok_or_else(|| self.state_error(KeyState::PendingImport))
    }

    pub(crate) fn all_materials(&mut self) -> impl Iterator<Item = &mut Material> {
        self.materials.iter_mut().chain(&mut self.pending_material)
    }

    /// The `ExpirationModel` of `material`, or `None` unless the material is imported and usable.
    pub(crate) fn expiration_model(&self, material: &Material) -> Option<ExpirationModel> {
        let model = material.valid_to.map_or(ExpirationModel::Never, |_| ExpirationModel::Expires);
        (self.origin == Origin::External && material.is_usable()).then_some(model)
    }

    /// The state, assuming that the key's custom key store is connected.
    pub(crate) fn state(&self) -> KeyState {
        let complete = !self.materials.is_empty() && self.materials.iter().all(Material::is_usable);
        match self.deletion {
            Some(Deletion { at: Some(_), .. }) => KeyState::PendingDeletion,
            Some(_) => KeyState::PendingReplicaDeletion,
            None if !complete => KeyState::PendingImport,
            None if self.enabled => KeyState::Enabled,
            None => KeyState::Disabled,
        }
    }

    pub(crate) fn state_error(&self, state: KeyState) -> Error {
        let arn = self.arn();
        let reason = match state {
            KeyState::Disabled => {
                return Error::new(Code::DisabledException, arn + " is disabled.");
            }
            KeyState::Enabled => "enabled",
            KeyState::Unavailable => "unavailable",
            KeyState::PendingImport => "pending import",
            KeyState::PendingDeletion => "pending deletion",
            KeyState::PendingReplicaDeletion => "pending replica deletion",
        };
        invalid_state(format!("{arn} is {reason}."))
    }

    pub(crate) fn require_enabled(&self) -> Result<()> {
        ensure(self.state() == KeyState::Enabled, || self.state_error(self.state()))
    }

    pub(crate) fn require_not_deleting(&self) -> Result<()> {
        ensure(self.deletion.is_none(), || self.state_error(self.state()))
    }

    pub(crate) fn require_origin(&self, allowed: &[Origin]) -> Result<()> {
        ensure(allowed.contains(&self.origin), || {
            let arn = self.arn();
            let origin = self.origin;
            unsupported(format!("{arn} origin is {origin} which is not valid for this operation."))
        })
    }

    pub(crate) fn not_primary(&self) -> Error {
        unsupported(format!("{} is not a multi-region primary key.", self.arn()))
    }

    /// When automatic rotation is due. A disabled key catches up once it is enabled.
    pub(crate) fn next_rotation(&self) -> Option<UnixMillis> {
        let active = self.state() == KeyState::Enabled && !self.is_replica();
        self.rotation.filter(|_| active).map(|rotation| rotation.next)
    }

    /// The time of the key's next deletion, rotation or expiry of material.
    pub(crate) fn next_event(&self) -> Option<UnixMillis> {
        let materials = self.materials.iter().chain(&self.pending_material);
        let deletion = self.deletion.and_then(|deletion| deletion.at);
        materials.filter_map(|it| it.valid_to).chain(deletion).chain(self.next_rotation()).min()
    }

    /// Copies the materials and the rotation schedule from `shared`, which is the same multi-Region
    /// key in another region. Returns this key's former materials that `shared` does not have.
    pub(crate) fn follow(
        &mut self,
        shared: &Self,
        regions: Option<Regions>,
        now: UnixMillis,
    ) -> Vec<Material> {
        let mut own = std::mem::take(&mut self.materials);
        own.extend(self.pending_material.take());

        // Regions share the HSM object of generated material, but each region imports its own copy.
        let mut localize = |shared: &Material| match own.iter().position(|it| it.id == shared.id) {
            Some(index) => Material { rotated: shared.rotated, ..own.swap_remove(index) },
            None if self.origin == Origin::External => shared.awaiting_import(),
            None => shared.clone(),
        };

        self.materials = shared.materials.iter().map(&mut localize).collect();
        self.pending_material = shared.pending_material.as_ref().map(localize);
        (self.regions, self.rotation) = (regions, shared.rotation);
        self.start_deletion_window(now);
        own
    }

    /// Starts the waiting period of a scheduled deletion, unless replicas remain.
    pub(crate) fn start_deletion_window(&mut self, now: UnixMillis) {
        let ready = self.is_replica() || self.regions.iter().all(|it| it.replicas.is_empty());
        if let Some(deletion) = self.deletion.as_mut().filter(|it| ready && it.at.is_none()) {
            deletion.at = Some(now + days(deletion.window_days));
        }
    }
}
