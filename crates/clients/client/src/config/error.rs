//! Errors in finding and reading `casemate.toml`.

/// Why there is no usable configuration.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// No file exists in any of the searched places.
    #[error("no configuration: set CASEMATE_CONFIG, or create one of {}", .searched.join(", "))]
    NotFound {
        /// The places, in order.
        searched: Vec<String>,
    },
    /// The file cannot be read.
    #[error("{path} cannot be read: {cause}")]
    Unreadable {
        /// The file.
        path: String,
        /// The operating system's error.
        cause: std::io::Error,
    },
    /// The file is invalid.
    #[error("{path} is invalid: {cause}")]
    Wrong {
        /// The file.
        path: String,
        /// The line or key, and what is wrong with it.
        cause: String,
    },
}
