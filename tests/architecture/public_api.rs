//! Checks the public API of `meshwork`: every name that a user can reach, with its signature.
//!
//! The listing follows `pub mod` and `pub use` of the root crate into the lower crates, and shows each item
//! with its public fields, variants, methods and traits. The listing must equal
//! `tests/golden/public_api.txt`, so that every addition and every break shows in a diff.
//! `MESHWORK_BLESS=1 cargo test --test architecture` rewrites that file; record the change in the CHANGELOG.
//!
//! Types that a macro defines, and items of the inline module `prelude`, are listed by name only.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use quote::ToTokens;
use syn::{Attribute, Fields, ImplItem, Item, TraitItem, Type};

use crate::exports::{Libraries, Module, exports, exports_where, is_hidden, is_public, name_of};
use crate::sources::{Crate, SourceFile, is_test, workspace};

const GOLDEN: &str = "tests/golden/public_api.txt";

/// Formats tokens as one line.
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

/// Formats the attributes that are part of the public API.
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
        let name = field.ident.as_ref().map_or_default(|name| format!("{name}: "));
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

/// Returns the public methods and trait implementations of a type, from all files of its crate.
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

/// Adds every public name under `module` to `api`, with its description.
fn list(libraries: &Libraries, module: Module<'_>, at: &str, api: &mut BTreeMap<String, String>) {
    let mut names: Vec<(String, Vec<String>)> = exports(module.file);
    for item in &module.file.syntax.items {
        match item {
            Item::Mod(child) if is_public(&child.vis) && child.content.is_none() => {
                let path = [&module.file.module, &[child.ident.to_string()][..]].concat();
                let below = libraries.module("crate", &path).expect("a module has a file");
                list(libraries, below, &format!("{at}::{}", child.ident), api);
            }
            // The re-exports of an inline module, such as the prelude, are listed by name only.
            Item::Mod(child) if is_public(&child.vis) => {
                let path = format!("{at}::{}", child.ident);
                let names = child.content.as_ref().map(|(_, items)| items.as_slice());
                let shown = names.unwrap_or_default().iter().map(|item| {
                    let mut bare = item.clone();
                    if let Item::Use(item) = &mut bare {
                        item.attrs.clear();
                    }
                    line(&bare) + "\n"
                });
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
        // A derive macro has the same path as its trait.
        let suffix = if path[0] == "meshwork_derive" { " (derive)" } else { "" };
        let public = format!("{at}::{name}{suffix}");
        let Some((home, item_name)) = libraries.resolve(module, &path) else {
            api.insert(public, format!("from {}\n", path.join("::")));
            continue;
        };
        let mut items = home.file.syntax.items.iter();
        let item = items.rfind(|item| name_of(item).as_ref() == Some(&item_name));
        let mut text = String::new();
        for described in item.map_or_default(describe) {
            writeln!(text, "{described}").unwrap();
        }
        for implemented in implementations(&libraries.0[home.library], &item_name) {
            writeln!(text, "{implemented}").unwrap();
        }
        api.insert(public, text);
    }
}

/// Returns the listing of the current public API, with one paragraph for each public name.
fn listing() -> String {
    let libraries = Libraries::read();
    let root = libraries.module("crate", &[]).unwrap();
    let mut api = BTreeMap::new();
    list(&libraries, root, "meshwork", &mut api);
    assert!(api.len() > 100, "only {} names: this test looks in the wrong place", api.len());
    api.iter().map(|(name, about)| format!("{name}\n{about}\n")).collect()
}

#[test]
fn public_api_matches_golden_file() {
    let (text, path) = (&listing(), workspace().join(GOLDEN));
    if std::env::var_os("MESHWORK_BLESS").is_some() {
        std::fs::write(&path, text).unwrap();
    }
    let golden = std::fs::read_to_string(&path).unwrap_or_default();
    let entries = |text: &str| -> BTreeSet<String> {
        text.split("\n\n").map(|entry| entry.trim().to_owned()).collect()
    };
    let (was, is) = (entries(&golden), entries(text));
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

#[test]
fn crate_root_has_few_exports_and_hides_none() {
    let syntax = syn::parse_file(include_str!("../../src/lib.rs")).unwrap();
    let root = &SourceFile { path: "src/lib.rs".into(), module: Vec::new(), syntax };
    let documented = exports_where(root, |attributes| !is_hidden(attributes)).len();
    assert!(documented <= 55, "the root documents {documented} names; move some to their topics");
    let hidden: Vec<_> = exports_where(root, is_hidden).into_iter().map(|(name, _)| name).collect();
    assert!(hidden.is_empty(), "the root hides {hidden:?}; export each from its topic");
}
