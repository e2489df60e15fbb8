//! Builds the import graph of a crate's files. It includes every `use`, and every path in a body, a
//! signature or a macro's arguments. Re-exports are followed to the file that defines the item.
//!
//! `mod x;` and `pub use x::Y` do not count as imports, so a parent may declare and re-export
//! children that depend on it.

use std::collections::{BTreeMap, BTreeSet};

use proc_macro2::{TokenStream, TokenTree};
use syn::visit::{self, Visit};
use syn::{Item, ItemMod, ItemUse, Macro, UseTree, Visibility};

use crate::sources::{Crate, is_test};

/// A path of modules and items from the root of the crate.
type Segments = Vec<String>;

/// The target of a name in a module's scope.
#[derive(Clone, Debug)]
enum Named {
    /// An item of this module.
    Item,
    /// A child module.
    Module,
    /// A name that was imported, from elsewhere in the crate.
    Imported(Segments),
    /// A name that was imported from another crate.
    Foreign,
}

#[derive(Default)]
struct Scope {
    /// The index of the module's file in [`Crate::files`].
    file: usize,
    names: BTreeMap<String, Named>,
    /// The targets of the module's glob imports.
    globs: Vec<Segments>,
}

/// The import graph of one crate's files.
pub(crate) struct Imports {
    /// The files that each file imports. All indices refer to [`Crate::files`].
    pub(crate) of: Vec<BTreeSet<usize>>,
}

impl Imports {
    pub(crate) fn new(sources: &Crate) -> Self {
        let mut scopes = BTreeMap::new();
        for (file, source) in sources.files.iter().enumerate() {
            declare(&mut scopes, file, &source.module, &source.syntax.items);
        }
        let of = sources.files.iter().enumerate().map(|(file, source)| {
            let mut collector = Collector {
                scopes: &scopes,
                module: source.module.clone(),
                found: BTreeSet::new(),
            };
            collector.visit_file(&source.syntax);
            collector.found.remove(&file);
            collector.found
        });
        Self { of: of.collect() }
    }
}

/// Records the scope of a module and of its inline submodules.
fn declare(scopes: &mut BTreeMap<Segments, Scope>, file: usize, module: &[String], items: &[Item]) {
    let mut scope = Scope { file, ..Scope::default() };
    for item in items {
        let (name, named) = match item {
            Item::Const(item) => (&item.ident, Named::Item),
            Item::Enum(item) => (&item.ident, Named::Item),
            Item::Fn(item) => (&item.sig.ident, Named::Item),
            Item::Static(item) => (&item.ident, Named::Item),
            Item::Struct(item) => (&item.ident, Named::Item),
            Item::Trait(item) => (&item.ident, Named::Item),
            Item::Type(item) => (&item.ident, Named::Item),
            Item::Union(item) => (&item.ident, Named::Item),
            Item::Macro(syn::ItemMacro { ident: Some(name), .. }) => (name, Named::Item),
            Item::Mod(item) if !is_test(&item.attrs) => {
                if let Some((_, items)) = &item.content {
                    let inner = [module, &[item.ident.to_string()]].concat();
                    declare(scopes, file, &inner, items);
                }
                (&item.ident, Named::Module)
            }
            _ => continue,
        };
        scope.names.insert(name.to_string(), named);
    }
    for item in items {
        let Item::Use(item) = item else { continue };
        if is_test(&item.attrs) {
            continue;
        }
        let mut leaves = Vec::new();
        flatten(&item.tree, &mut Vec::new(), &mut leaves);
        for (path, name) in leaves {
            let target = absolute(module, &path, |name| scope.names.contains_key(name));
            match (target, name) {
                (target, Some(name)) => {
                    let named = target.map_or(Named::Foreign, Named::Imported);
                    scope.names.entry(name).or_insert(named);
                }
                (Some(target), None) => scope.globs.push(target),
                (None, None) => {}
            }
        }
    }
    scopes.insert(module.to_vec(), scope);
}

/// Collects the path and local name of each leaf of a `use` tree. A glob has no name.
fn flatten(tree: &UseTree, path: &mut Segments, leaves: &mut Vec<(Segments, Option<String>)>) {
    match tree {
        UseTree::Path(tree) => {
            path.push(tree.ident.to_string());
            flatten(&tree.tree, path, leaves);
            path.pop();
        }
        UseTree::Name(tree) if tree.ident == "self" => {
            leaves.push((path.clone(), path.last().cloned()));
        }
        UseTree::Name(tree) => {
            let name = tree.ident.to_string();
            leaves.push(([path.as_slice(), std::slice::from_ref(&name)].concat(), Some(name)));
        }
        UseTree::Rename(tree) => {
            let mut path = path.clone();
            if tree.ident != "self" {
                path.push(tree.ident.to_string());
            }
            leaves.push((path, Some(tree.rename.to_string())));
        }
        UseTree::Glob(_) => leaves.push((path.clone(), None)),
        UseTree::Group(group) => {
            for tree in &group.items {
                flatten(tree, path, leaves);
            }
        }
    }
}

/// Makes `path` relative to the crate root. Returns `None` if it refers to another crate.
fn absolute(
    module: &[String],
    path: &[String],
    is_local: impl Fn(&str) -> bool,
) -> Option<Segments> {
    let mut base = module.to_vec();
    let mut rest = path;
    match path.first()?.as_str() {
        "crate" => {
            base.clear();
            rest = &path[1..];
        }
        "self" => rest = &path[1..],
        "super" => {
            while rest.first().is_some_and(|segment| segment == "super") {
                base.pop();
                rest = &rest[1..];
            }
        }
        first if is_local(first) => {}
        _ => return None,
    }
    base.extend_from_slice(rest);
    Some(base)
}

struct Collector<'a> {
    scopes: &'a BTreeMap<Segments, Scope>,
    module: Segments,
    found: BTreeSet<usize>,
}

impl Collector<'_> {
    /// Records the file that defines `path`, if that file is in this crate.
    fn follow(&mut self, path: &[String]) {
        let scope = self.scopes.get(&self.module);
        let is_local = |name: &str| scope.is_some_and(|scope| scope.names.contains_key(name));
        let Some(target) = absolute(&self.module, path, is_local) else { return };
        if let Some(file) = self.file_of(&target, 0) {
            self.found.insert(file);
        }
    }

    /// Returns the file that defines the item at `path`, or `None` if `path` names a module.
    fn file_of(&self, path: &[String], depth: usize) -> Option<usize> {
        assert!(depth < 32, "re-exports in a circle: {path:?}");
        for (at, name) in path.iter().enumerate() {
            let scope = self.scopes.get(&path[..at])?;
            match scope.names.get(name) {
                Some(Named::Module) => {}
                Some(Named::Item) => return Some(scope.file),
                Some(Named::Foreign) => return None,
                Some(Named::Imported(target)) => {
                    let target = [target.as_slice(), &path[at + 1..]].concat();
                    return self.file_of(&target, depth + 1);
                }
                None => {
                    let through_globs = scope.globs.iter().find_map(|glob| {
                        let target = [glob.as_slice(), &path[at..]].concat();
                        self.file_of(&target, depth + 1)
                    });
                    return through_globs;
                }
            }
        }
        None
    }

    /// Records the paths in a macro's unparsed arguments.
    fn follow_tokens(&mut self, tokens: TokenStream) {
        let mut path: Segments = Vec::new();
        let mut colons = 0;
        for token in tokens {
            match token {
                TokenTree::Ident(ident) => {
                    if colons != 2 {
                        self.follow(&std::mem::take(&mut path));
                    }
                    path.push(ident.to_string());
                    colons = 0;
                }
                TokenTree::Punct(punct) if punct.as_char() == ':' && colons < 2 => colons += 1,
                other => {
                    self.follow(&std::mem::take(&mut path));
                    colons = 0;
                    if let TokenTree::Group(group) = other {
                        self.follow_tokens(group.stream());
                    }
                }
            }
        }
        self.follow(&path);
    }
}

impl<'ast> Visit<'ast> for Collector<'_> {
    fn visit_item(&mut self, item: &'ast Item) {
        let attributes = match item {
            Item::Fn(item) => &item.attrs,
            Item::Impl(item) => &item.attrs,
            Item::Use(item) => &item.attrs,
            _ => return visit::visit_item(self, item),
        };
        if !is_test(attributes) {
            visit::visit_item(self, item);
        }
    }

    fn visit_item_mod(&mut self, item: &'ast ItemMod) {
        if is_test(&item.attrs) || item.content.is_none() {
            return;
        }
        self.module.push(item.ident.to_string());
        visit::visit_item_mod(self, item);
        self.module.pop();
    }

    fn visit_item_use(&mut self, item: &'ast ItemUse) {
        if !matches!(item.vis, Visibility::Inherited) {
            return;
        }
        let mut leaves = Vec::new();
        flatten(&item.tree, &mut Vec::new(), &mut leaves);
        for (path, _) in leaves {
            self.follow(&path);
        }
    }

    fn visit_path(&mut self, path: &'ast syn::Path) {
        let segments: Segments =
            path.segments.iter().map(|segment| segment.ident.to_string()).collect();
        self.follow(&segments);
        visit::visit_path(self, path);
    }

    fn visit_macro(&mut self, item: &'ast Macro) {
        self.visit_path(&item.path);
        self.follow_tokens(item.tokens.clone());
    }
}
