//! Opens a URL in the user's browser.

use std::ffi::OsString;
use std::io::Write;
use std::process::{Command, Stdio};
use tempfile::NamedTempFile;

/// Opens `url` if there is a browser. Keep the result until the browser has read it.
///
/// Every user can see command lines, so the browser gets a private file that redirects to `url`.
pub(super) fn open(url: &str) -> Option<NamedTempFile> {
    let program = program()?;
    let mut page = tempfile::Builder::new().prefix("causeway-").suffix(".html").tempfile().ok()?;
    page.write_all(redirecting_page(url).as_bytes()).ok()?;
    let mut command = Command::new(program);
    command.arg(page.path()).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    let mut child = command.spawn().ok()?;
    std::thread::spawn(move || child.wait());
    Some(page)
}

/// A page that continues to `url`, which must not need escaping.
pub(super) fn redirecting_page(url: &str) -> String {
    format!(
        "<!doctype html><meta http-equiv=\"refresh\" content=\"0; url={url}\">\
         <title>Causeway</title><a href=\"{url}\">Open the dashboard</a>\n"
    )
}

fn program() -> Option<OsString> {
    let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty());
    let has_display = variable("DISPLAY").or_else(|| variable("WAYLAND_DISPLAY")).is_some();
    let default =
        if cfg!(target_os = "macos") { Some("open") } else { has_display.then_some("xdg-open") };
    variable("BROWSER").or(default.map(Into::into))
}
