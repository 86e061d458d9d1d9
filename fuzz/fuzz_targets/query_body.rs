//! Fuzzes `casemate_fuzz_properties::query_body`.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| casemate_fuzz_properties::query_body(input));
