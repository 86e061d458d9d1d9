//! Masking key rotation, on an admin's request or after an HSM is removed.

use casemate_protocol::messages::{Ask, Empty};

use crate::application::{Application, NoAnswer};
use crate::network::OPERATOR;
use crate::world::World;

impl World {
    /// Returns the newest version of the masking key that an HSM has.
    #[must_use]
    pub fn masking_key(&self) -> u32 {
        let servers = self.nodes().into_iter().filter_map(|node| self.server(node));
        let versions = servers.filter_map(|server| Some(server.status()?.masking_key_version));
        versions.max().unwrap_or(0)
    }

    /// Requests a rotation as the admin.
    ///
    /// # Errors
    /// The text of the rejection.
    pub async fn request_rotation(&self) -> Result<(), String> {
        let before = self.masking_key();
        let mut admin = Application::new(self, OPERATOR, Some(Self::admin()), self.random());
        match admin.call(Ask::RotateMaskingKey(Empty {})).await {
            Ok(_) => self.expect_masking_key_after(before),
            Err(NoAnswer::Unknown) => {}
            Err(NoAnswer::Refused(error)) => return Err(error.to_string()),
        }
        Ok(())
    }
}
