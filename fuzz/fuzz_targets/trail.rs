//! Fuzzes `casemate_fuzz_properties::trail`.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| casemate_fuzz_properties::trail(input));
