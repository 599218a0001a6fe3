//! The description of a setting, from which flags, annotations and the reference are built.

type SyntaxCheck = fn(&str) -> Result<(), Box<dyn std::error::Error + Send + Sync>>;

/// What is declared about a setting, apart from its type.
#[derive(Clone, Debug, Default)]
pub struct SettingInfo {
    /// The key in the file. Keys in tables are written `TABLE.KEY`.
    pub key: String,
    /// The doc comment. Its first paragraph is the help of the flag.
    pub doc: &'static str,
    /// The placeholder for the value, such as `DURATION`.
    pub value_name: &'static str,
    /// The default, if there is one.
    pub default: Option<String>,
    /// The valid values, such as `an integer from 1 to 16`.
    pub expected: Option<String>,
    /// The section of the help.
    pub heading: Option<&'static str>,
    /// The environment variable that stands for the flag.
    pub env: Option<&'static str>,
    /// The key whose flag cannot be given together with this one.
    pub conflicts_with: Option<&'static str>,
    /// If the setting is required, what to tell a user who left it out.
    pub required: Option<&'static str>,
    /// Parses the value of a flag and discards the result.
    pub check_syntax: Option<SyntaxCheck>,
    /// Whether most users need it, so that the short help lists it.
    pub is_basic: bool,
    /// Whether the flag may be given several times.
    pub is_repeatable: bool,
    /// Whether the value must never be displayed.
    pub is_secret: bool,
    /// How a pod can set it.
    pub in_pods: PodUse,
}

/// How a pod can change a setting.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PodUse {
    /// With TOML text.
    #[default]
    Toml,
    /// Also with an annotation that is named after the key.
    Annotation,
    /// Not at all, because it must match the pod's volumes, probes or capture rules.
    Reserved,
}

impl SettingInfo {
    /// The help of the flag. The default is appended, unless the text describes it.
    pub fn help(&self) -> String {
        let lines = self.doc.lines().map(str::trim).take_while(|line| !line.is_empty());
        let text = lines.collect::<Vec<_>>().join(" ");
        let text = text.trim_end_matches('.');
        match &self.default {
            Some(default) if !text.contains("[default") => format!("{text} [default: {default}]"),
            _ => text.to_owned(),
        }
    }
}
