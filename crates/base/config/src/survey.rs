//! The test of a file's type. It learns the keys from the type, so it covers a new key unasked.

use serde::de::DeserializeOwned;

use crate::fault::{Fault, Kind, Place};

/// No key takes this.
const WRONG: &str = "nan";
const SECRET: &str = "hunter2";
/// No table has this key, unless it takes any.
const UNKNOWN: &str = "example";
/// Words by which a message describes Rust instead of the file, or only says that a value is wrong.
const JARGON: [&str; 11] =
    ["struct", "enum", "variant", "sequence", "map", "invalid", "u8", "u16", "u32", "u64", "usize"];

/// Gives each key of `T` an empty value and values of wrong types, and returns the keys.
///
/// # Errors
/// The first message that lacks the key or its form, or that repeats the value.
pub fn survey<T: DeserializeOwned>() -> Result<Vec<String>, String> {
    let mut survey = Survey { read: |text| crate::read::<T>(text).err(), keys: Vec::new() };
    survey.table(&Place::default(), "@")?;
    Ok(survey.keys)
}

struct Survey {
    read: fn(&str) -> Option<Fault>,
    keys: Vec<String>,
}

/// In each method, `template` is a document with `@` in the place of what is tried.
impl Survey {
    fn fault_at(&self, key: &str, template: &str, text: &str) -> Option<Fault> {
        let fault = (self.read)(&template.replace('@', text))?;
        (fault.place.as_ref()?.key == key).then_some(fault)
    }

    fn table(&mut self, table: &Place, template: &str) -> Result<(), String> {
        let line = format!("{UNKNOWN} = {WRONG}");
        let names = match self.fault_at(&table.key, template, &line) {
            Some(Fault { kind: Kind::Unknown { known, .. }, .. }) => known,
            _ if self.fault_at(&table.key_of(UNKNOWN), template, &line).is_some() => &[UNKNOWN],
            _ => &[],
        };
        for name in names {
            let place = Place { key: table.key_of(name), ..Place::default() };
            let template = template.replace('@', &format!("{name} = @"));
            self.keys.push(place.key.clone());
            self.value(&place, &template)?;
            let entry = self.fault_at(&place.key, &template, &format!("[{WRONG}]"));
            if entry.and_then(|fault| fault.place).is_some_and(|place| place.is_entry) {
                self.value(&place, &template.replace('@', "[@]"))?;
            }
        }
        Ok(())
    }

    fn value(&mut self, place: &Place, template: &str) -> Result<(), String> {
        let key = &place.key;
        if self.fault_at(key, template, WRONG).is_none() {
            return Err(format!("no error names `{key}`"));
        }
        for value in [WRONG, "''", &format!("'{SECRET}'"), "-1", "true", "[]", "{}"] {
            let Some(fault) = self.fault_at(key, template, value) else { continue };
            let message = fault.to_string();
            let mut words = message.split(|it: char| !it.is_alphanumeric() && it != '_');
            if !message.contains(&format!("`{key}"))
                || matches!(fault.kind, Kind::Missing { form: None, .. })
                || words.any(|word| word == SECRET || JARGON.contains(&word))
            {
                return Err(format!("{key} = {value}: {message}"));
            }
        }
        self.table(place, &template.replace('@', "{ @ }"))
    }
}
