//! Declares a struct whose fields are settings.

/// Defines a struct with its `Default` and [`Settings`](crate::Settings).
///
/// Each field is followed by its [`Setting`](crate::config::setting::Setting). Its name, with
/// hyphens, is the key. A final `then METHOD;` names a method that gets the section after all
/// fields are read, for rules that involve several of them.
#[macro_export]
macro_rules! settings {
    (
        $(#[$attribute:meta])*
        $struct_vis:vis struct $name:ident {
            $($(#[doc = $doc:literal])+ $vis:vis $field:ident: $type:ty = $setting:expr,)+
        }
        $(then $finish:ident;)?
    ) => {
        $(#[$attribute])*
        #[derive(Clone, Debug, PartialEq)]
        #[allow(rustdoc::broken_intra_doc_links, rustdoc::bare_urls, reason = "help texts")]
        $struct_vis struct $name {
            $($(#[doc = $doc])+ $vis $field: $type,)+
        }

        impl Default for $name {
            fn default() -> Self {
                Self { $($field: $setting.into_default(),)+ }
            }
        }

        impl $crate::Settings for $name {
            fn describe() -> Vec<$crate::config::SettingInfo> {
                let mut all = Vec::new();
                $(
                    let setting: $crate::config::setting::Setting<$type> = $setting;
                    setting.describe(stringify!($field), concat!($($doc, "\n"),+), &mut all);
                )+
                all
            }

            fn read(section: &$crate::ConfigSection) -> Self {
                #[allow(unused_mut, reason = "only some methods change the settings")]
                let mut settings = Self { $($field: $setting.read(stringify!($field), section),)+ };
                $(settings.$finish(section);)?
                settings
            }

            fn effective(&self) -> $crate::config::EffectiveConfig {
                let mut table = Default::default();
                $(
                    let setting: $crate::config::setting::Setting<$type> = $setting;
                    setting.show(stringify!($field), &self.$field, &mut table)?;
                )+
                Ok(table)
            }
        }
    };
}

/// Implements `Serialize` with `Display`, for the types of settings that are written as text.
#[macro_export]
macro_rules! serialize_as_text {
    ($($name:ty),+) => {$(
        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }
    )+};
}
