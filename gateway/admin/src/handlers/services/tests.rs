//! Tests that span filtering and pagination.

mod scale;
