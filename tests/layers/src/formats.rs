//! Describes the fields of serialized types as one format version has them.

use syn::{Attribute, Field, Fields, Item};

/// How a type is encoded for other releases, which determines how a new field is marked.
#[derive(Clone, Copy)]
pub enum FieldEncoding {
    /// By position.
    Bincode,
    /// By name.
    Json,
}

impl FieldEncoding {
    /// The version in the field's `Since` marker.
    fn since(self, field: &Field) -> Option<u16> {
        let marker = match self {
            Self::Bincode => " with = \"Since::<",
            Self::Json => " skip_serializing_if = \"Since::<",
        };
        arguments(&field.attrs, "serde").split_once(marker)?.1.split_once('>')?.0.parse().ok()
    }
}

/// The arguments of all attributes called `name`, each preceded by a space.
fn arguments(attributes: &[Attribute], name: &str) -> String {
    let lists = attributes.iter().filter_map(|attribute| attribute.meta.require_list().ok());
    lists.filter(|list| list.path.is_ident(name)).map(|list| format!(" {}", list.tokens)).collect()
}

/// One line for a serialized struct, or for each variant of a serialized enum: its name and its
/// fields up to `version`, such as `Catalog: revision routes@2`.
pub fn field_layouts(item: &Item, encoding: FieldEncoding, version: u16) -> Vec<String> {
    let is_serialized = |attributes: &[Attribute]| {
        arguments(attributes, "derive").contains("Serialize")
            && !arguments(attributes, "serde").contains(" into =")
    };
    let line = |name: String, fields: &Fields| {
        let written = fields.iter().filter(|field| arguments(&field.attrs, "serde") != " skip");
        let fields = written.filter_map(|field| {
            let name = field.ident.as_ref().map_or_else(|| "_".to_owned(), ToString::to_string);
            match encoding.since(field) {
                Some(since) => (since <= version).then(|| format!(" {name}@{since}")),
                None => Some(format!(" {name}")),
            }
        });
        format!("{name}:{}", fields.collect::<String>())
    };
    match item {
        Item::Struct(item) if is_serialized(&item.attrs) => {
            vec![line(item.ident.to_string(), &item.fields)]
        }
        Item::Enum(item) if is_serialized(&item.attrs) => {
            let variants = item.variants.iter().enumerate();
            variants
                .map(|(at, one)| line(format!("{}.{at}.{}", item.ident, one.ident), &one.fields))
                .collect()
        }
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::FieldEncoding::{Bincode, Json};
    use super::*;

    #[test]
    fn only_the_right_marker_with_a_later_version_hides_a_field() {
        for (encoding, marker, layout) in [
            (Bincode, "default", "A: a b"),
            (Bincode, "skip", "A: a"),
            (Bincode, r#"with = "Since::<3>""#, "A: a b@3"),
            (Bincode, r#"with = "Since::<4>""#, "A: a"),
            (Bincode, r#"skip_serializing_if = "Since::<4>::omit""#, "A: a b"),
            (Json, r#"default, skip_serializing_if = "Since::<4>::omit""#, "A: a"),
            (Json, r#"skip_serializing_if = "Option::is_none""#, "A: a b"),
            (Json, r#"with = "Since::<4>""#, "A: a b"),
        ] {
            let item =
                format!("#[derive(Serialize)] struct A {{ a: u8, #[serde({marker})] b: u8 }}");
            assert_eq!(field_layouts(&syn::parse_str(&item).unwrap(), encoding, 3), [layout]);
        }
    }
}
