//! The record of a request or connection, and its views: metrics, reports and taps.
