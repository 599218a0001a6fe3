//! Parses the production modules of a crate. Items under `#[cfg(test)]` are left out.

use proc_macro2::{TokenStream, TokenTree};
use quote::ToTokens;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};
use syn::{Attribute, Item};

/// The path of a module below its crate root, such as `["links", "session"]`.
pub type ModulePath = Vec<String>;

/// One module of a crate.
pub struct Module {
    /// The file that contains it.
    pub file: PathBuf,
    /// Its items, without submodules and tests.
    pub items: Vec<Item>,
}

/// A source file cannot be read or parsed.
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    /// The file cannot be read.
    #[error("cannot read {0:?}: {1}")]
    Read(PathBuf, io::Error),
    /// The file is not valid Rust.
    #[error("cannot parse {0:?}: {1}")]
    Parse(PathBuf, syn::Error),
}

/// The modules of one library or binary.
#[derive(Default)]
pub struct ModuleTree(pub BTreeMap<ModulePath, Module>);

impl ModuleTree {
    /// Reads the library and the binary of the crate in `directory`, whichever exist.
    ///
    /// # Errors
    /// A source file cannot be read or parsed.
    pub fn of_crate(directory: &Path) -> Result<Vec<Self>, SourceError> {
        let sources = directory.join("src");
        let roots = ["lib.rs", "main.rs"].map(|name| sources.join(name));
        let read = |root: PathBuf| {
            let mut tree = Self::default();
            tree.add(&sources, Vec::new(), &root, parse(&root)?.items)?;
            Ok(tree)
        };
        roots.into_iter().filter(|root| root.exists()).map(read).collect()
    }

    fn add(
        &mut self,
        sources: &Path,
        path: ModulePath,
        file: &Path,
        items: Vec<Item>,
    ) -> Result<(), SourceError> {
        let mut own = Vec::new();
        for item in items.into_iter().filter(|item| !is_test_only(item)) {
            let Item::Mod(module) = item else {
                own.push(item);
                continue;
            };
            let child = [path.as_slice(), &[module.ident.to_string()]].concat();
            if let Some((_, items)) = module.content {
                self.add(sources, child, file, items)?;
            } else {
                let file = sources.join(child.join("/")).with_extension("rs");
                self.add(sources, child, &file, parse(&file)?.items)?;
            }
        }
        self.0.insert(path, Module { file: file.to_owned(), items: own });
        Ok(())
    }
}

/// Parses one source file.
///
/// # Errors
/// The file cannot be read or is not valid Rust.
pub fn parse(file: &Path) -> Result<syn::File, SourceError> {
    let text = fs::read_to_string(file).map_err(|e| SourceError::Read(file.to_owned(), e))?;
    syn::parse_file(&text).map_err(|error| SourceError::Parse(file.to_owned(), error))
}

fn is_test_only(item: &Item) -> bool {
    let attributes = |input: syn::parse::ParseStream<'_>| {
        let attributes = Attribute::parse_outer(input)?;
        input.parse::<TokenStream>()?;
        Ok(attributes)
    };
    let attributes = syn::parse::Parser::parse2(attributes, item.to_token_stream());
    attributes.unwrap_or_default().iter().any(|attribute| {
        let list = attribute.meta.require_list();
        list.is_ok_and(|list| list.path.is_ident("cfg") && list.tokens.to_string() == "test")
    })
}

/// Calls `visit` with `tokens` and with the content of every group nested in them. Unlike a syntax
/// tree visitor, this also sees the arguments of macros.
pub(crate) fn each_group(tokens: TokenStream, visit: &mut impl FnMut(&[TokenTree])) {
    let tokens: Vec<TokenTree> = tokens.into_iter().collect();
    visit(&tokens);
    for token in tokens {
        if let TokenTree::Group(group) = token {
            each_group(group.stream(), visit);
        }
    }
}

/// Whether `token` is the punctuation character `wanted`.
pub(crate) fn is_punct(token: &TokenTree, wanted: char) -> bool {
    matches!(token, TokenTree::Punct(punct) if punct.as_char() == wanted)
}

/// The name of the struct, enum, trait or type alias that `item` defines.
pub(crate) fn type_name(item: &Item) -> Option<String> {
    let name = match item {
        Item::Struct(item) => &item.ident,
        Item::Enum(item) => &item.ident,
        Item::Trait(item) => &item.ident,
        Item::Type(item) => &item.ident,
        _ => return None,
    };
    Some(name.to_string())
}

#[cfg(test)]
impl ModuleTree {
    /// A crate whose modules are all inline in `source`.
    pub(crate) fn of_source(source: &str) -> Self {
        let mut tree = Self::default();
        let items = syn::parse_file(source).unwrap().items;
        tree.add(Path::new("src"), Vec::new(), Path::new("lib.rs"), items).unwrap();
        tree
    }
}
