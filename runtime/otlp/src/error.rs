//! Errors at the start of the exporter.

/// Why the exporter could not be started.
#[derive(Debug, thiserror::Error)]
pub enum OtlpError {
    /// There are no root certificates to verify the collector with.
    #[error(
        "cannot load root certificates for otlp-endpoint from {from}: {problem}; set otlp-ca-file \
         to a PEM file with the collector's root certificate"
    )]
    Roots {
        /// The file, or the system's store.
        from: String,
        /// What is wrong with it.
        problem: String,
    },
    /// The thread or TLS could not be set up.
    #[error("cannot start the OTLP exporter: {0}")]
    Start(String),
}

impl OtlpError {
    /// The stable reason code.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Roots { .. } => "otlp_roots",
            Self::Start(_) => "otlp_start",
        }
    }
}
