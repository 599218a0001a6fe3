//! The ways in which applications read one path.
//!
//! Each [`Quirk`] is one thing that some applications do differently from the normal form. A path
//! has a reading for every combination of the quirks that can change it.

use super::{
    RequestPath, RequestPathError, hex_pair, is_delimiter, is_unreserved, lenient, push_escape,
};

/// No ordinary path is subject to more. Each one doubles the work.
const MAX_QUIRKS: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Quirk {
    /// `%2F` separates segments.
    EncodedSlash,
    /// `\` separates segments.
    Backslash,
    /// `%5C` separates segments.
    EncodedBackslash,
    /// Encoded control characters are removed.
    DropControls,
    /// `//a/b` is the path `/b` on the host `a`.
    DropHost,
    /// `..;a` is a dot segment.
    DropParameters,
    /// Repeated slashes stay.
    KeepEmpty,
    /// Dot segments stay.
    KeepDots,
    /// `%61` is not `a`, and `%2E%2E` is not a dot segment.
    KeepEscapes,
}

/// What applications may take a path for. The first is its normal form.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PathReadings {
    normal: RequestPath,
    others: Vec<RequestPath>,
    has_traversal: bool,
}

impl PathReadings {
    /// The readings of `path`, given without its query. Its normal form is that of
    /// [`RequestPath::parse`], and has escapes for what that refuses.
    ///
    /// # Errors
    /// The path is relative, or its readings cannot be listed.
    pub fn of(path: &str) -> Result<Self, RequestPathError> {
        let bytes = checked(path)?;
        let mut readings = Self::from(read(&bytes, &[]));
        readings.add_quirks(&bytes)?;
        if let Some(decoded) = decode_overlong(&bytes) {
            if decoded.iter().any(|byte| byte.value == 0) {
                return Err(RequestPathError::Unreadable);
            }
            readings.add(read(&decoded, &[]));
            readings.add_quirks(&decoded)?;
        }
        Ok(readings)
    }

    fn add_quirks(&mut self, path: &[PathByte]) -> Result<(), RequestPathError> {
        let quirks = relevant_quirks(path);
        if quirks.len() > MAX_QUIRKS {
            return Err(RequestPathError::Unreadable);
        }
        for subset in 1..1_u32 << quirks.len() {
            let numbered = quirks.iter().enumerate();
            let chosen = numbered.filter(|(at, _)| subset >> at & 1 == 1).map(|(_, quirk)| *quirk);
            self.add(read(path, &chosen.collect::<Vec<_>>()));
        }
        self.has_traversal |=
            quirks.contains(&Quirk::KeepDots) || quirks.contains(&Quirk::DropHost);
        Ok(())
    }

    fn add(&mut self, reading: RequestPath) {
        if reading != self.normal && !self.others.contains(&reading) {
            self.others.push(reading);
        }
    }

    /// The readings that remain if `path` is replaced by its normal form.
    ///
    /// # Errors
    /// As for [`Self::of`].
    pub fn of_normal_form(path: &str) -> Result<Self, RequestPathError> {
        if is_plain(path) {
            return Ok(RequestPath { lenient: lenient(path), text: path.into() }.into());
        }
        Self::of(read(&checked(path)?, &[]).as_str())
    }

    /// The normal form.
    pub fn normal(&self) -> &RequestPath {
        &self.normal
    }

    /// All readings.
    pub fn iter(&self) -> impl Iterator<Item = &RequestPath> {
        std::iter::once(&self.normal).chain(&self.others)
    }

    /// Whether a reading can leave out segments, so that it ends up in another directory.
    pub fn has_traversal(&self) -> bool {
        self.has_traversal
    }
}

impl From<RequestPath> for PathReadings {
    fn from(normal: RequestPath) -> Self {
        Self { normal, others: Vec::new(), has_traversal: false }
    }
}

/// Whether `path` is certainly its own normal form and its only reading.
fn is_plain(path: &str) -> bool {
    path.starts_with('/')
        && path.bytes().all(|byte| is_unreserved(byte) || byte == b'/')
        && !path.contains("//")
        && !path.contains("/.")
}

/// One byte of a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct PathByte {
    value: u8,
    is_encoded: bool,
}

impl PathByte {
    const SLASH: Self = Self { value: b'/', is_encoded: false };
    const SEMICOLON: Self = Self { value: b';', is_encoded: false };

    /// The quirk that makes it a separator, or removes it.
    fn quirk(self) -> Option<Quirk> {
        match (self.value, self.is_encoded) {
            (b'/', true) => Some(Quirk::EncodedSlash),
            (b'\\', false) => Some(Quirk::Backslash),
            (b'\\', true) => Some(Quirk::EncodedBackslash),
            (value, _) if value.is_ascii_control() => Some(Quirk::DropControls),
            _ => None,
        }
    }

    fn is_separator(self, quirks: &[Quirk]) -> bool {
        self == Self::SLASH || self.quirk().is_some_and(|quirk| quirks.contains(&quirk))
    }
}

/// Decodes `path`. A `%` that starts no escape stands for itself.
fn checked(path: &str) -> Result<Vec<PathByte>, RequestPathError> {
    if !path.starts_with('/') {
        return Err(RequestPathError::Relative);
    }
    let mut bytes = Vec::with_capacity(path.len());
    let mut rest = path.as_bytes();
    while let Some((&first, tail)) = rest.split_first() {
        let decoded = if first == b'%' { hex_pair(tail) } else { None };
        if matches!(rest, [b'%', b'u' | b'U', more @ ..] if hex_pair(more).is_some()) {
            return Err(RequestPathError::Unreadable);
        }
        bytes.push(PathByte { value: decoded.unwrap_or(first), is_encoded: decoded.is_some() });
        rest = if decoded.is_some() { &tail[2..] } else { tail };
    }
    let ends_path = |byte: &PathByte| !byte.is_encoded && matches!(byte.value, b'?' | b'#');
    if bytes.iter().any(|byte| byte.value == 0 || ends_path(byte)) {
        return Err(RequestPathError::Unreadable);
    }
    Ok(bytes)
}

/// `path` as old decoders read it, if it has overlong UTF-8 (RFC 3629 section 3). In GBK and
/// Shift JIS, the same bytes are ordinary characters.
fn decode_overlong(path: &[PathByte]) -> Option<Vec<PathByte>> {
    let first = (0..path.len()).find(|&at| overlong_start(&path[at..]).is_some())?;
    let mut decoded = path[..first].to_vec();
    let mut rest = &path[first..];
    while let Some((&byte, tail)) = rest.split_first() {
        let Some((character, length)) = overlong_start(rest) else {
            decoded.push(byte);
            rest = tail;
            continue;
        };
        let text = character.to_string();
        decoded.extend(text.bytes().map(|value| PathByte { value, is_encoded: true }));
        rest = &rest[length..];
    }
    Some(decoded)
}

/// The character and the length of the overlong sequence that `path` starts with.
fn overlong_start(path: &[PathByte]) -> Option<(char, usize)> {
    let first = path.first()?.value;
    let length = first.leading_ones() as usize;
    if !(2..=6).contains(&length) {
        return None;
    }
    let mut code = u32::from(first & (0x7f >> length));
    for byte in path.get(1..length)? {
        if byte.value.leading_ones() != 1 {
            return None;
        }
        code = (code << 6) | u32::from(byte.value & 0x3f);
    }
    let character = char::from_u32(code)?;
    (character.len_utf8() < length).then_some((character, length))
}

/// The quirks that can change how `path` is read.
fn relevant_quirks(path: &[PathByte]) -> Vec<Quirk> {
    let mut quirks = Vec::new();
    for quirk in path.iter().filter_map(|byte| byte.quirk()) {
        if !quirks.contains(&quirk) {
            quirks.push(quirk);
        }
    }
    let visible = without_controls(path, &quirks);
    let finest: Vec<_> = visible.split(|byte| byte.is_separator(&quirks)).skip(1).collect();
    let has_dots = finest.iter().any(|segment| dot_count(without_parameters(segment)).is_some());
    let conditions = [
        (Quirk::DropHost, starts_with_host(&visible, &quirks)),
        (Quirk::DropParameters, has_dots && path.contains(&PathByte::SEMICOLON)),
        (Quirk::KeepEmpty, finest.iter().rev().skip(1).any(|segment| segment.is_empty())),
        (Quirk::KeepDots, has_dots),
        (Quirk::KeepEscapes, path.iter().any(|byte| byte.is_encoded && is_unreserved(byte.value))),
    ];
    quirks.extend(conditions.into_iter().filter(|(_, holds)| *holds).map(|(quirk, _)| quirk));
    quirks
}

/// URL parsers see a host before any escape is decoded.
fn starts_with_host(path: &[PathByte], quirks: &[Quirk]) -> bool {
    path.get(1).is_some_and(|second| !second.is_encoded && second.is_separator(quirks))
}

fn without_controls(path: &[PathByte], quirks: &[Quirk]) -> Vec<PathByte> {
    let drops = quirks.contains(&Quirk::DropControls);
    path.iter().copied().filter(|byte| !(drops && byte.value.is_ascii_control())).collect()
}

fn without_parameters(segment: &[PathByte]) -> &[PathByte] {
    segment.split(|byte| *byte == PathByte::SEMICOLON).next().unwrap_or_default()
}

/// 1 for the segment `.`, and 2 for `..`.
fn dot_count(segment: &[PathByte]) -> Option<usize> {
    let is_dots = matches!(segment.len(), 1 | 2) && segment.iter().all(|byte| byte.value == b'.');
    is_dots.then_some(segment.len())
}

/// What an application with these `quirks` takes `path` for.
fn read(path: &[PathByte], quirks: &[Quirk]) -> RequestPath {
    let has = |quirk| quirks.contains(&quirk);
    let path = without_controls(path, quirks);
    let mut given: Vec<_> = path.split(|byte| byte.is_separator(quirks)).skip(1).collect();
    if has(Quirk::DropHost) && starts_with_host(&path, quirks) {
        let host = given.iter().position(|segment| !segment.is_empty());
        given.drain(..host.map_or(given.len(), |host| host + 1));
    }
    let mut segments: Vec<&[PathByte]> = Vec::new();
    let mut ends_with_slash = false;
    for (at, &whole) in given.iter().enumerate() {
        let segment = if has(Quirk::DropParameters) { without_parameters(whole) } else { whole };
        let is_literal = has(Quirk::KeepDots)
            || has(Quirk::KeepEscapes) && segment.iter().any(|byte| byte.is_encoded);
        let dots = if is_literal { None } else { dot_count(segment) };
        let is_skipped = segment.is_empty() && (at + 1 == given.len() || !has(Quirk::KeepEmpty));
        ends_with_slash = dots.is_some() || is_skipped;
        if dots == Some(2) {
            segments.pop();
        } else if !ends_with_slash {
            segments.push(segment);
        }
    }
    let mut text = String::with_capacity(path.len() + 1);
    for segment in &segments {
        text.push('/');
        for &PathByte { value, is_encoded } in *segment {
            let is_plain = match is_encoded {
                true => is_unreserved(value) && !has(Quirk::KeepEscapes),
                false => is_unreserved(value) || is_delimiter(value),
            };
            if is_plain { text.push(value.into()) } else { push_escape(&mut text, value) }
        }
    }
    if ends_with_slash || segments.is_empty() {
        text.push('/');
    }
    RequestPath { lenient: lenient(&text), text: text.into() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn readings(path: &str) -> String {
        let Ok(all) = PathReadings::of(path) else { return "-".to_owned() };
        all.iter().map(RequestPath::as_str).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_path_has_the_readings_that_applications_give_it() {
        for (path, expected) in [
            ("/a/b/", "/a/b/"),
            ("/a%20b;v=1", "/a%20b;v=1"),
            ("/50%-off/%C0", "/50%25-off/%C0"),
            ("/a/b%2fc", "/a/b%2Fc /a/b/c"),
            ("/a/%7Eb", "/a/~b /a/%7Eb"),
            ("/a/../b", "/b /a/../b"),
            ("/a/..%2Fb", "/a/..%2Fb /b /a/../b"),
            ("/a/..;/b", "/a/..;/b /b /a/../b"),
            ("/a/.%09./b", "/a/.%09./b /b /a/../b"),
            ("/a\\b", "/a%5Cb /a/b"),
            ("/a//../b", "/b /a/b /a/../b /a//../b"),
            ("//a/b", "/a/b /b //a/b"),
            ("/a%00", "-"),
            ("/%u002e", "-"),
            ("/a%C0%AFb", "/a%C0%AFb /a%2Fb /a/b"),
            ("/%C1%AA%CF%B5", "/%C1%AA%CF%B5 /j%CF%B5 /%6A%CF%B5"),
            ("/%E0%83%A9%C3%A9", "/%E0%83%A9%C3%A9 /%C3%A9%C3%A9"),
            ("/a/%F0%80%80%AE./b", "/a/%F0%80%80%AE./b /b /a/../b /a/%2E./b"),
            ("/a%C0%80", "-"),
            ("//a\\..%2F..%5C;", "-"),
        ] {
            assert_eq!(readings(path), expected, "{path}");
        }
    }

    proptest! {
        #[test]
        fn the_normal_form_is_stable_and_the_same_as_the_strict_one(
            path in r"/(/|\.|\.\.|a|B|;|\\|%2[fFeE]|%5c|%61|%0a|%|%20|\|){0,9}"
        ) {
            let Ok(readings) = PathReadings::of_normal_form(&path) else { return Ok(()) };
            let again = PathReadings::of(readings.normal().as_str());
            prop_assert_eq!(again.as_ref(), Ok(&readings));
            if let Ok(strict) = RequestPath::parse(&path) {
                prop_assert_eq!(readings.normal(), &strict);
                prop_assert_eq!(readings.iter().count(), 1);
            }
        }
    }
}
