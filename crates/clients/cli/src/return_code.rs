//! The errors of other vendors' PKCS#11 libraries, in words.

use cryptoki::error::Error;

/// Names the function and the return code. The library's own text is a paragraph of the standard.
pub(crate) fn describe(error: &Error) -> String {
    let Error::Pkcs11(code, function) = error else { return error.to_string() };
    let mut name = String::from("CKR");
    for letter in format!("{code:?}").chars() {
        if letter.is_ascii_uppercase() {
            name.push('_');
        }
        name.push(letter.to_ascii_uppercase());
    }
    format!("C_{function:?} returned {name}")
}
