//! Lets unprivileged processes bind ports below 1024, so that a sidecar can listen on port 80 of a
//! virtual address. The setting is per network namespace and also applies to IPv6.

use super::record::{InstallRecord, file_error};
use crate::error::CaptureError;
use crate::plan::UNPRIVILEGED_PORTS;
use std::fs;
use std::path::Path;

/// The description of this item in output.
pub(super) const NAME: &str = "net.ipv4.ip_unprivileged_port_start = 0";
const OPEN: &str = "0";

/// Makes all ports unprivileged and records the previous value.
pub(super) fn open(record: &mut InstallRecord) -> Result<(), CaptureError> {
    let before = read()?;
    // Keep any value that was recorded earlier.
    if before == OPEN {
        return Ok(());
    }
    record.record_port_start(&before)?;
    write(OPEN)
}

/// Restores the previous value, unless it was changed since. Returns whether it did.
pub(super) fn close(record: &InstallRecord) -> Result<bool, CaptureError> {
    match record.port_start() {
        Some(before) if is_open()? => write(before).map(|()| true),
        _ => Ok(false),
    }
}

pub(super) fn is_open() -> Result<bool, CaptureError> {
    Ok(read()? == OPEN)
}

fn read() -> Result<String, CaptureError> {
    let path = Path::new(UNPRIVILEGED_PORTS);
    fs::read_to_string(path).map(|text| text.trim().to_owned()).map_err(file_error("read", path))
}

fn write(value: &str) -> Result<(), CaptureError> {
    let error =
        |source| CaptureError::Sysctl { path: UNPRIVILEGED_PORTS, value: value.to_owned(), source };
    fs::write(UNPRIVILEGED_PORTS, value).map_err(error)
}
