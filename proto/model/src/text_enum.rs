//! Enums whose variants each have a stable text, such as reasons and states.

/// An enum that [`text_enum!`](crate::text_enum!) defines.
pub trait TextEnum: Copy + Eq {
    /// The stable text.
    fn as_str(self) -> &'static str;

    /// The variant with this text, if this release has one.
    fn from_text(text: &str) -> Option<Self>;
}

/// Defines an enum from lines of the form `Variant = "text",`. Fields that other releases write
/// hold it as [`MaybeKnown`](crate::MaybeKnown).
#[macro_export]
macro_rules! text_enum {
    (
        $(#[$meta:meta])*
        $vis:vis enum $name:ident { $($(#[$doc:meta])* $variant:ident = $text:literal,)* }
    ) => {
        $(#[$meta])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        $vis enum $name {
            $($(#[$doc])* #[doc = concat!("Written as `", $text, "`.")] $variant,)*
        }

        impl $name {
            /// Every variant, in order.
            $vis const ALL: &[Self] = &[$(Self::$variant),*];

            /// The stable text.
            $vis const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $text,)*
                }
            }

            /// The variant with this text, if this release has one.
            $vis fn from_text(text: &str) -> Option<Self> {
                match text {
                    $($text => Some(Self::$variant),)*
                    _ => None,
                }
            }
        }

        impl $crate::TextEnum for $name {
            fn as_str(self) -> &'static str {
                $name::as_str(self)
            }

            fn from_text(text: &str) -> Option<Self> {
                $name::from_text(text)
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.pad(self.as_str())
            }
        }
    };
}
