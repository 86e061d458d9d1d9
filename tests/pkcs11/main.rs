//! Tests of the PKCS#11 module, through its C ABI.

mod attacks;
mod vectors;
