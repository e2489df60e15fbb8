//! What users of `meshwork` may name, with signatures, held against a golden file: nothing becomes
//! public, goes, or changes by accident.
//!
//! Follows `pub mod` and `pub use` of the root crate into the lower crates, and lists each item with
//! its public fields, variants, methods and traits. `MESHWORK_BLESS=1 cargo test --test architecture`
//! rewrites the file; the change then belongs into the CHANGELOG.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use quote::ToTokens;
use syn::{Attribute, Fields, ImplItem, Item, TraitItem, Type, UseTree, Visibility};

use crate::sources::{Crate, SourceFile, crates, is_test};

const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/public_api.txt");

/// The libraries, by the name that a path begins with.
struct Libraries(BTreeMap<String, Crate>);

/// A module of one of them.
#[derive(Clone, Copy)]
struct Module<'a> {
    library: &'a str,
    file: &'a SourceFile,
}

impl Libraries {
    fn read() -> Self {
        let names = ["meshwork_protocol", "meshwork_actors", "crate"].map(String::from);
        Self(names.into_iter().zip(crates()).collect())
    }

    fn module(&self, library: &str, path: &[String]) -> Option<Module<'_>> {
        let (library, sources) = self.0.get_key_value(library)?;
        let file = sources.files.iter().find(|file| file.module == path)?;
        Some(Module { library, file })
    }

    /// Follows `path`, as a file writes it, to the module and the name of its item.
    fn resolve(&self, from: Module<'_>, path: &[String]) -> Option<(Module<'_>, String)> {
        let (name, modules) = path.split_last()?;
        let (library, modules) = match modules.first().map(String::as_str) {
            Some("crate") => (from.library, modules[1..].to_vec()),
            Some("self") => (from.library, [&from.file.module, &modules[1..]].concat()),
            Some("super") => {
                let above = from.file.module.split_last().map(|(_, above)| above.to_vec())?;
                (from.library, [above, modules[1..].to_vec()].concat())
            }
            Some(first) if self.0.contains_key(first) => (first, modules[1..].to_vec()),
            _ => (from.library, [&from.file.module, modules].concat()),
        };
        let module = self.module(library, &modules)?;
        if module.file.syntax.items.iter().any(|item| name_of(item).as_ref() == Some(name)) {
            return Some((module, name.clone()));
        }
        let mut uses = exports(module.file);
        // A name alone is another crate.
        uses.retain(|(as_name, to)| as_name == name && to.len() > 1 || as_name == "*");
        uses.into_iter().find_map(|(as_name, mut path)| {
            if as_name == "*" {
                path.push(name.clone());
            }
            self.resolve(module, &path)
        })
    }
}

fn name_of(item: &Item) -> Option<String> {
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

/// The names that a file makes public of others', and the paths that they stand for; `*` for all.
fn exports(file: &SourceFile) -> Vec<(String, Vec<String>)> {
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
    for item in &file.syntax.items {
        if let Item::Use(item) = item
            && is_public(&item.vis)
        {
            collect(&item.tree, &[], &mut all);
        }
    }
    all
}

fn is_public(visibility: &Visibility) -> bool {
    matches!(visibility, Visibility::Public(_))
}

/// Tokens as one line.
fn line(tokens: &impl ToTokens) -> String {
    let mut text = tokens.to_token_stream().to_string();
    for (spaced, close) in [
        (" :: ", "::"),
        (" : ", ": "),
        (" , ", ", "),
        (" (", "("),
        ("( ", "("),
        (" )", ")"),
        (" < ", "<"),
        (" > ", "> "),
        (" >", ">"),
        ("< ", "<"),
        ("& ", "&"),
        (" ,", ","),
        (" ;", ";"),
        (" .", "."),
        ("[ ", "["),
        (" ]", "]"),
        (",>", ">"),
        (" ?", "?"),
    ] {
        text = text.replace(spaced, close);
    }
    text.trim().into()
}

/// The attributes that are part of what a user may rely on.
fn attributes(all: &[Attribute]) -> String {
    let kept = all.iter().filter(|it| {
        ["derive", "non_exhaustive", "must_use"].iter().any(|name| it.path().is_ident(name))
    });
    kept.map(|it| format!("{} ", line(it))).collect()
}

fn fields(fields: &Fields) -> String {
    let mut private = false;
    let mut shown: Vec<String> = Vec::new();
    for field in fields {
        if !is_public(&field.vis) {
            private = true;
            continue;
        }
        let name = field.ident.as_ref().map(|name| format!("{name}: ")).unwrap_or_default();
        shown.push(format!("pub {name}{}", line(&field.ty)));
    }
    if private {
        shown.push("..".into());
    }
    format!("{{ {} }}", shown.join(", "))
}

fn describe(item: &Item) -> Vec<String> {
    match item {
        Item::Struct(it) => {
            let (attributes, generics) = (attributes(&it.attrs), line(&it.generics));
            vec![format!("{attributes}struct {}{generics} {}", it.ident, fields(&it.fields))]
        }
        Item::Enum(it) => {
            let head = format!("{}enum {}{}", attributes(&it.attrs), it.ident, line(&it.generics));
            let variants = it.variants.iter().map(|variant| {
                let mut bare = variant.clone();
                bare.attrs.clear();
                bare.fields.iter_mut().for_each(|field| field.attrs.clear());
                format!("    {}", line(&bare))
            });
            std::iter::once(head).chain(variants).collect()
        }
        Item::Trait(it) => {
            let bounds = line(&it.supertraits);
            let head = format!("trait {}{}: {bounds}", it.ident, line(&it.generics));
            let items = it.items.iter().map(|item| match item {
                TraitItem::Fn(item) => {
                    let provided = if item.default.is_some() { " { .. }" } else { "" };
                    format!("    {}{provided}", line(&item.sig))
                }
                TraitItem::Type(item) => {
                    let mut bare = item.clone();
                    bare.attrs.clear();
                    format!("    {}", line(&bare))
                }
                TraitItem::Const(item) => format!("    const {}: {}", item.ident, line(&item.ty)),
                _ => "    ?".into(),
            });
            std::iter::once(head).chain(items).collect()
        }
        Item::Fn(it) => vec![line(&it.sig)],
        Item::Const(it) => vec![format!("const {}: {}", it.ident, line(&it.ty))],
        Item::Type(it) => {
            vec![format!("type {}{} = {}", it.ident, line(&it.generics), line(&it.ty))]
        }
        _ => Vec::new(),
    }
}

/// The public methods of a type, and the traits that are written for it, anywhere in its library.
fn implementations(sources: &Crate, name: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for item in sources.files.iter().flat_map(|file| &file.syntax.items) {
        let Item::Impl(item) = item else { continue };
        let Type::Path(of) = &*item.self_ty else { continue };
        let is_it = of.path.segments.last().is_some_and(|last| last.ident == name);
        if !is_it || is_test(&item.attrs) {
            continue;
        }
        if let Some((of_trait, _)) = &item.trait_ {
            found.insert(format!("    impl {}", line(of_trait)));
            continue;
        }
        for item in &item.items {
            match item {
                ImplItem::Fn(item) if is_public(&item.vis) && !is_test(&item.attrs) => {
                    found.insert(format!("    pub {}", line(&item.sig)));
                }
                ImplItem::Const(item) if is_public(&item.vis) => {
                    found.insert(format!("    pub const {}: {}", item.ident, line(&item.ty)));
                }
                _ => {}
            }
        }
    }
    found
}

/// Every public name of the root crate below `module`, with what is said of it.
fn list(libraries: &Libraries, module: Module<'_>, at: &str, api: &mut BTreeMap<String, String>) {
    let mut names: Vec<(String, Vec<String>)> = exports(module.file);
    for item in &module.file.syntax.items {
        match item {
            Item::Mod(child) if is_public(&child.vis) && child.content.is_none() => {
                let path = [&module.file.module, &[child.ident.to_string()][..]].concat();
                let below = libraries.module("crate", &path).expect("a module has a file");
                list(libraries, below, &format!("{at}::{}", child.ident), api);
            }
            // What the prelude shows again is listed by its names alone.
            Item::Mod(child) if is_public(&child.vis) => {
                let path = format!("{at}::{}", child.ident);
                let names = child.content.as_ref().map(|(_, items)| items.as_slice());
                let shown = names.unwrap_or_default().iter().map(|item| line(item) + "\n");
                api.insert(path, shown.collect());
            }
            _ => {}
        }
        let visibility = match item {
            Item::Const(item) => &item.vis,
            Item::Enum(item) => &item.vis,
            Item::Fn(item) => &item.vis,
            Item::Struct(item) => &item.vis,
            Item::Trait(item) => &item.vis,
            Item::Type(item) => &item.vis,
            _ => continue,
        };
        if is_public(visibility)
            && let Some(name) = name_of(item)
        {
            names.push((name.clone(), vec!["self".into(), name]));
        }
    }
    for (name, path) in names {
        let public = format!("{at}::{name}");
        let Some((home, item_name)) = libraries.resolve(module, &path) else {
            api.insert(public, format!("from {}\n", path.join("::")));
            continue;
        };
        let mut items = home.file.syntax.items.iter();
        let item = items.rfind(|item| name_of(item).as_ref() == Some(&item_name));
        let mut text = String::new();
        for described in item.map(describe).unwrap_or_default() {
            writeln!(text, "{described}").unwrap();
        }
        for implemented in implementations(&libraries.0[home.library], &item_name) {
            writeln!(text, "{implemented}").unwrap();
        }
        api.insert(public, text);
    }
}

#[test]
fn the_public_api_is_as_it_was() {
    let libraries = Libraries::read();
    let root = libraries.module("crate", &[]).unwrap();
    let mut api = BTreeMap::new();
    list(&libraries, root, "meshwork", &mut api);
    assert!(api.len() > 100, "only {} names: this test looks in the wrong place", api.len());
    let text: String = api.iter().map(|(name, about)| format!("{name}\n{about}\n")).collect();
    if std::env::var_os("MESHWORK_BLESS").is_some() {
        std::fs::write(GOLDEN, &text).unwrap();
    }
    let golden = std::fs::read_to_string(GOLDEN).unwrap_or_default();
    let entries = |text: &str| -> BTreeSet<String> {
        text.split("\n\n").map(|entry| entry.trim().to_owned()).collect()
    };
    let (was, is) = (entries(&golden), entries(&text));
    let gone: Vec<String> = was.difference(&is).map(|entry| format!("- {entry}\n")).collect();
    let new: Vec<String> = is.difference(&was).map(|entry| format!("+ {entry}\n")).collect();
    assert!(
        gone.is_empty() && new.is_empty(),
        "the public API has changed; if that is meant, say so in the CHANGELOG, and rewrite \
         {GOLDEN} with MESHWORK_BLESS=1:\n{}{}",
        gone.concat(),
        new.concat()
    );
}
