//! Moves the passwords of custom key stores to the key that is now in use.

use casemate_database::{Database, Result, Secrets};

use crate::model::records::{SCHEMA, Store};

/// Encrypts every stored password anew, and returns their number.
///
/// # Errors
/// If the database or the service cluster fails. The call can be repeated.
pub async fn reencrypt_secrets(database: &Database, secrets: &Secrets) -> Result<usize> {
    database.migrate(&SCHEMA).await?;
    let mut count = 0;
    for Store { id, account, password, next_password, .. } in database.all().await? {
        for old in next_password.into_iter().chain([password]) {
            let new = secrets.reencrypt(&id, &old).await?;
            // A password that was replaced meanwhile is already under the new key.
            let replace = |store: &mut Store| {
                for field in store.next_password.iter_mut().chain([&mut store.password]) {
                    if *field == old {
                        field.clone_from(&new);
                    }
                }
            };
            database.update_for(&account, &id, replace).await?;
            count += 1;
        }
    }
    Ok(count)
}
