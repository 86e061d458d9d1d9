//! Copies keys and users between clones: clusters restored from a backup of the same cluster.

use casemate_protocol::Role;
use casemate_protocol::messages::{
    Answer, Ask, ExportReplica, NamedUser, NumberedAsk, ReplicaSubject,
};

use super::connection::Admin;
use super::error::AdminError;
use super::users::{self, User};
use crate::Object;

/// An encrypted key or user, which one clone can import within ten minutes.
#[derive(Debug)]
pub struct Replica(Vec<u8>);

impl Admin {
    /// Exports a token object for `destination`. An admin may export any, a crypto user their own.
    ///
    /// # Errors
    /// If the clusters are not clones, or the caller may not export the object.
    pub fn export_key(&self, key: &Object, destination: &Self) -> Result<Replica, AdminError> {
        let session = || AdminError::Invalid("a session key cannot be replicated".to_owned());
        let subject = Some(ReplicaSubject::Key(key.reference().ok_or_else(session)?));
        let request =
            ExportReplica { destination: self.incarnation_of_clone(destination)?, subject };
        self.export(key.to_wire().ask(|_| NumberedAsk::Export(request)))
    }

    /// Exports a user for `destination`, with their password and their MFA and quorum keys.
    ///
    /// # Errors
    /// If the clusters are not clones, or the caller is not an admin.
    pub fn export_user(
        &self,
        name: &str,
        role: Role,
        destination: &Self,
    ) -> Result<Replica, AdminError> {
        let user = NamedUser { user: name.to_owned(), role: role.number() };
        let (destination, subject) =
            (self.incarnation_of_clone(destination)?, Some(ReplicaSubject::User(user)));
        self.export(Ask::ExportReplica(ExportReplica { destination, subject }))
    }

    /// Imports a key. If the cluster already has it, returns that key unchanged.
    ///
    /// # Errors
    /// If its owner or a user that it is shared with is missing, or the caller is neither its owner nor an admin.
    pub fn import_key(&self, replica: Replica) -> Result<Object, AdminError> {
        let Answer::Made(made) = self.call(Ask::ImportReplica(replica.0))? else {
            return Err(AdminError::UNEXPECTED);
        };
        Object::from_wire(Some(made)).or(Err(AdminError::UNEXPECTED))
    }

    /// Imports a user. If the cluster already has them, returns them unchanged.
    ///
    /// # Errors
    /// If the caller is not an admin, or a different user has the same name.
    pub fn import_user(&self, replica: Replica) -> Result<User, AdminError> {
        match self.call(Ask::ImportReplica(replica.0))? {
            Answer::User(user) => Ok(users::decode(user)),
            _ => Err(AdminError::UNEXPECTED),
        }
    }

    fn incarnation_of_clone(&self, destination: &Self) -> Result<Vec<u8>, AdminError> {
        let (source, destination) = (self.raw_status()?, destination.raw_status()?);
        if source.cluster != destination.cluster {
            let cause = "the clusters are not clones: neither descends from a backup of the other";
            return Err(AdminError::Conflict(cause.to_owned()));
        }
        Ok(destination.incarnation)
    }

    fn export(&self, ask: Ask) -> Result<Replica, AdminError> {
        match self.call(ask)? {
            Answer::Replica(replica) => Ok(Replica(replica)),
            _ => Err(AdminError::UNEXPECTED),
        }
    }
}
