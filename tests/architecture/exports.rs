//! Follows `pub use` from the root crate to the definitions in the lower crates.

use std::collections::BTreeMap;

use syn::{Attribute, Item, ItemUse, UseTree, Visibility};

use crate::sources::{Crate, SourceFile, crates};

/// The library crates, keyed by the name that paths use for them.
pub(crate) struct Libraries(pub(crate) BTreeMap<String, Crate>);

/// A module of a library crate.
#[derive(Clone, Copy)]
pub(crate) struct Module<'a> {
    pub(crate) library: &'a str,
    pub(crate) file: &'a SourceFile,
}

impl Libraries {
    pub(crate) fn read() -> Self {
        let names = ["meshwork_protocol", "meshwork_actors", "crate"].map(String::from);
        Self(names.into_iter().zip(crates()).collect())
    }

    pub(crate) fn module(&self, library: &str, path: &[String]) -> Option<Module<'_>> {
        let (library, sources) = self.0.get_key_value(library)?;
        let file = sources.files.iter().find(|file| file.module == path)?;
        Some(Module { library, file })
    }

    /// Resolves `path`, as written in the module `from`, to the item's defining module and name.
    pub(crate) fn resolve(
        &self,
        from: Module<'_>,
        path: &[String],
    ) -> Option<(Module<'_>, String)> {
        let (name, modules) = path.split_last()?;
        let (library, modules) = match modules.first().map(String::as_str) {
            Some("crate") => (from.library, modules[1..].to_vec()),
            Some("self") => (from.library, [&from.file.module, &modules[1..]].concat()),
            Some("super") => {
                let levels = modules.iter().take_while(|name| *name == "super").count();
                let above = &from.file.module[..from.file.module.len().checked_sub(levels)?];
                (from.library, [above, &modules[levels..]].concat())
            }
            Some(first) if self.0.contains_key(first) => (first, modules[1..].to_vec()),
            _ => (from.library, [&from.file.module, modules].concat()),
        };
        let module = self.module(library, &modules)?;
        if module.file.syntax.items.iter().any(|item| name_of(item).as_ref() == Some(name)) {
            return Some((module, name.clone()));
        }
        let mut uses = exports(module.file);
        // A path with a single segment re-exports another crate.
        uses.retain(|(as_name, to)| as_name == name && to.len() > 1 || as_name == "*");
        uses.into_iter().find_map(|(as_name, mut path)| {
            if as_name == "*" {
                path.push(name.clone());
            }
            self.resolve(module, &path)
        })
    }
}

pub(crate) fn name_of(item: &Item) -> Option<String> {
    let ident = match item {
        Item::Const(item) => &item.ident,
        Item::Enum(item) => &item.ident,
        Item::Fn(item) => &item.sig.ident,
        Item::Struct(item) => &item.ident,
        Item::Trait(item) => &item.ident,
        Item::Type(item) => &item.ident,
        _ => return None,
    };
    Some(ident.to_string())
}

/// Returns the name and path of each `pub use` in a file. A glob has the name `*`.
pub(crate) fn exports(file: &SourceFile) -> Vec<(String, Vec<String>)> {
    exports_where(file, |_| true)
}

/// Returns the exports whose attributes pass `keep`.
pub(crate) fn exports_where(
    file: &SourceFile,
    keep: fn(&[Attribute]) -> bool,
) -> Vec<(String, Vec<String>)> {
    uses(&file.syntax.items, |item| is_public(&item.vis) && keep(&item.attrs))
}

/// Returns the names that the chosen `use` items introduce, each with its path.
pub(crate) fn uses(items: &[Item], keep: impl Fn(&ItemUse) -> bool) -> Vec<(String, Vec<String>)> {
    fn collect(tree: &UseTree, path: &[String], to: &mut Vec<(String, Vec<String>)>) {
        let with = |last: &dyn ToString| [path, &[last.to_string()]].concat();
        match tree {
            UseTree::Path(tree) => collect(&tree.tree, &with(&tree.ident), to),
            UseTree::Name(tree) => to.push((tree.ident.to_string(), with(&tree.ident))),
            UseTree::Rename(tree) => to.push((tree.rename.to_string(), with(&tree.ident))),
            UseTree::Glob(_) => to.push(("*".into(), path.to_vec())),
            UseTree::Group(tree) => tree.items.iter().for_each(|tree| collect(tree, path, to)),
        }
    }
    let mut all = Vec::new();
    for item in items {
        if let Item::Use(item) = item
            && keep(item)
        {
            collect(&item.tree, &[], &mut all);
        }
    }
    all
}

pub(crate) fn is_public(visibility: &Visibility) -> bool {
    matches!(visibility, Visibility::Public(_))
}

pub(crate) fn is_hidden(attributes: &[Attribute]) -> bool {
    let mut lists = attributes.iter().filter_map(|it| it.meta.require_list().ok());
    lists.any(|it| it.path.is_ident("doc") && it.tokens.to_string() == "hidden")
}
