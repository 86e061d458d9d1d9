//! Locates the programs under test.

use std::path::PathBuf;

/// Which build of the programs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Build {
    /// The default features, as shipped.
    Plain,
    /// With the feature `testing`: crash points, injected bugs and sandbox probes.
    Testing,
    /// The previous release: `tests/support/build-previous-release` builds it.
    Previous,
}

/// Returns the path of a program of the build.
#[must_use]
pub fn program(build: Build, name: &str) -> PathBuf {
    let configured = std::env::var_os("CASEMATE_BIN").map(PathBuf::from);
    // Test executables are in `target/debug/deps`.
    let inferred = std::env::current_exe().ok();
    let inferred = inferred.and_then(|path| Some(path.parent()?.parent()?.to_owned()));
    let directory = configured.or(inferred).unwrap_or_default();
    match build {
        Build::Plain => directory.join(name),
        Build::Testing => directory.join("testing").join(name),
        Build::Previous => directory.join("previous").join(name),
    }
}
