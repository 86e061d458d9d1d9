//! Fuzzes `casemate_fuzz_properties::xks_reply`.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| casemate_fuzz_properties::xks_reply(input));
