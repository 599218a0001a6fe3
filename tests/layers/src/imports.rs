//! Resolves the paths in a crate to the modules that define what they name.

use crate::modules::{ModulePath, ModuleTree, each_group, is_punct, type_name};
use proc_macro2::TokenTree;
use quote::ToTokens;
use std::collections::{BTreeMap, BTreeSet};
use syn::visit::Visit;
use syn::{Item, UseTree};

/// Bounds the chain of re-exports that is followed, because glob imports can form loops.
const MAX_REEXPORTS: usize = 8;

/// A module's use of an item that another module of the crate defines.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Import {
    pub(crate) from: ModulePath,
    pub(crate) to: ModulePath,
    pub(crate) name: String,
}

/// The names that are visible in one module, and the paths that its code uses.
#[derive(Default)]
struct Scope {
    defined: BTreeSet<String>,
    imported: BTreeMap<String, Vec<String>>,
    globs: Vec<Vec<String>>,
    paths: Vec<Vec<String>>,
}

impl Scope {
    fn of(items: &[Item]) -> Self {
        let mut scope = Self::default();
        for item in items {
            scope.defined.extend(type_name(item).or_else(|| value_name(item)));
            scope.visit_item(item);
            if !matches!(item, Item::Use(_)) {
                each_group(item.to_token_stream(), &mut |group| scope.paths.extend(paths(group)));
            }
        }
        scope
    }

    fn add_use(&mut self, prefix: &[String], tree: &UseTree) {
        let extended = |ident: &syn::Ident| match ident.to_string() {
            name if name == "self" && !prefix.is_empty() => prefix.to_vec(),
            name => [prefix, &[name]].concat(),
        };
        let (path, alias) = match tree {
            UseTree::Path(path) => return self.add_use(&extended(&path.ident), &path.tree),
            UseTree::Group(group) => {
                return group.items.iter().for_each(|tree| self.add_use(prefix, tree));
            }
            UseTree::Glob(_) => {
                self.globs.push(prefix.to_vec());
                (prefix.to_vec(), None)
            }
            UseTree::Name(name) => (extended(&name.ident), extended(&name.ident).pop()),
            UseTree::Rename(rename) => (extended(&rename.ident), Some(rename.rename.to_string())),
        };
        self.imported.extend(alias.map(|alias| (alias, path.clone())));
        self.paths.push(path);
    }
}

impl Visit<'_> for Scope {
    fn visit_item_use(&mut self, item: &syn::ItemUse) {
        self.add_use(&[], &item.tree);
    }
}

fn value_name(item: &Item) -> Option<String> {
    match item {
        Item::Fn(item) => Some(item.sig.ident.to_string()),
        Item::Const(item) => Some(item.ident.to_string()),
        Item::Static(item) => Some(item.ident.to_string()),
        _ => None,
    }
}

/// The paths with at least two segments among `tokens`.
fn paths(tokens: &[TokenTree]) -> Vec<Vec<String>> {
    let mut found: Vec<Vec<String>> = Vec::new();
    for (index, token) in tokens.iter().enumerate() {
        let TokenTree::Ident(ident) = token else { continue };
        let continues = matches!(
            &tokens[..index],
            [.., TokenTree::Ident(_), a, b] if is_punct(a, ':') && is_punct(b, ':')
        );
        match found.last_mut() {
            Some(path) if continues => path.push(ident.to_string()),
            _ => found.push(vec![ident.to_string()]),
        }
    }
    found.retain(|path| path.len() > 1);
    found
}

/// What a path names.
enum Resolved {
    Module(ModulePath),
    Item(ModulePath, String),
}

struct Resolver(BTreeMap<ModulePath, Scope>);

impl Resolver {
    /// Resolves `path` as written in module `from`; `None` if it leads out of the crate.
    fn resolve(&self, from: &ModulePath, path: &[String], depth: usize) -> Option<Resolved> {
        let mut module = from.clone();
        for (index, name) in path.iter().enumerate() {
            match name.as_str() {
                "crate" => module.clear(),
                "super" => drop(module.pop()),
                "self" => {}
                _ => match self.lookup(&module, name, depth) {
                    Some(Resolved::Module(next)) => module = next,
                    // Items that a macro defines are not in the scope.
                    None if index > 0 => return Some(Resolved::Item(module, name.clone())),
                    other => return other,
                },
            }
        }
        Some(Resolved::Module(module))
    }

    fn lookup(&self, module: &ModulePath, name: &str, depth: usize) -> Option<Resolved> {
        let child = [module.as_slice(), &[name.to_owned()]].concat();
        if self.0.contains_key(&child) {
            return Some(Resolved::Module(child));
        }
        let scope = self.0.get(module)?;
        if scope.defined.contains(name) {
            return Some(Resolved::Item(module.clone(), name.to_owned()));
        }
        let depth = depth.checked_sub(1)?;
        if let Some(path) = scope.imported.get(name) {
            return self.resolve(module, path, depth);
        }
        scope.globs.iter().find_map(|glob| match self.resolve(module, glob, depth.min(1))? {
            Resolved::Module(source) => self.lookup(&source, name, depth),
            Resolved::Item(..) => None,
        })
    }
}

/// All uses of items between the modules of `tree`. Re-exports are followed to the definition.
pub(crate) fn imports(tree: &ModuleTree) -> BTreeSet<Import> {
    let scopes = tree.0.iter().map(|(path, module)| (path.clone(), Scope::of(&module.items)));
    let resolver = Resolver(scopes.collect());
    let mut imports = BTreeSet::new();
    for (from, scope) in &resolver.0 {
        for path in &scope.paths {
            let (to, name) = match resolver.resolve(from, path, MAX_REEXPORTS) {
                Some(Resolved::Item(to, name)) => (to, name),
                Some(Resolved::Module(to)) => (to, "self".to_owned()),
                None => continue,
            };
            imports.insert(Import { from: from.clone(), to, name });
        }
    }
    imports
}
