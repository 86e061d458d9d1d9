//! Fuzzes `casemate_fuzz_properties::boot_log`.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| casemate_fuzz_properties::boot_log(input));
