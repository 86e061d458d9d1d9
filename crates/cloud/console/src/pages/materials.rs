//! The versions of a key's material, as `ListKeyRotations` returns them.

use casemate_aws_wire::Result;
use serde::Deserialize;
use serde_json::json;

use crate::context::{Context, KMS};
use crate::format::{State, Time};

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Materials {
    pub(super) rotations: Vec<Material>,
    pub(super) next_marker: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Material {
    pub(super) key_material_id: String,
    pub(super) key_material_description: Option<String>,
    pub(super) key_material_state: State,
    import_state: Option<State>,
    pub(super) valid_to: Option<Time>,
    pub(super) rotation_date: Option<Time>,
    pub(super) rotation_type: Option<State>,
}

impl Materials {
    /// Reads the page after `marker`. A key with imported material has only one page.
    pub(super) async fn read(cx: &Context<'_>, id: &str, marker: Option<&str>) -> Result<Self> {
        let input =
            json!({ "KeyId": id, "IncludeKeyMaterial": "ALL_KEY_MATERIAL", "Marker": marker });
        cx.call(KMS, "ListKeyRotations", input).await
    }
}

/// The start of a material's id, which is enough to tell it from the key's other materials.
pub(super) fn short_id(id: &str) -> String {
    format!("{id:.12}")
}

impl Material {
    pub(super) fn name(&self) -> String {
        short_id(&self.key_material_id)
    }

    /// Whether imported material has expired or was deleted.
    pub(super) fn is_missing(&self) -> bool {
        self.import_state.as_ref().is_some_and(|it| it.is("PENDING_IMPORT"))
    }

    /// Whether the key has used this material. The key works only while it has all such materials.
    pub(super) fn is_needed(&self) -> bool {
        self.key_material_state.is("CURRENT") || self.key_material_state.is("NON_CURRENT")
    }
}
