//! Fuzzes `casemate_fuzz_properties::custody_report`.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| casemate_fuzz_properties::custody_report(input));
