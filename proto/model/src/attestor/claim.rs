//! The value of a token claim or other attested attribute.

crate::text::text_type!(
    /// 1 to 512 visible ASCII characters, such as a URL.
    ClaimValue,
    "claim",
    |s| (1..=512).contains(&s.len()) && s.bytes().all(|byte| byte.is_ascii_graphic()),
    "use 1 to 512 ASCII characters without spaces"
);
