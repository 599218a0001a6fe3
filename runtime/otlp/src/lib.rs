//! Exports spans and metrics over OTLP.
