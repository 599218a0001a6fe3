//! Types for tracing the path of a call and for measuring a link.
