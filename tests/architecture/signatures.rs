//! Checks that `meshwork` exports every workspace type that appears in a documented signature.
//!
//! The lint `unnameable_types` cannot check this, because the lower crates export everything.
//! Types are compared by name, so one that shares its name with an exported type is missed.

use std::collections::BTreeSet;

use syn::visit::{self, Visit};
use syn::{Attribute, ImplItem, Item, Type, Visibility};

use crate::exports::{Libraries, Module, is_hidden, is_public, name_of, uses};
use crate::sources::{SourceFile, is_test};

fn is_shown(visibility: &Visibility, attributes: &[Attribute]) -> bool {
    is_public(visibility) && !is_hidden(attributes) && !is_test(attributes)
}

fn is_documented(item: &Item) -> bool {
    match item {
        Item::Const(it) => is_shown(&it.vis, &it.attrs),
        Item::Enum(it) => is_shown(&it.vis, &it.attrs),
        Item::Fn(it) => is_shown(&it.vis, &it.attrs),
        Item::Mod(it) => is_shown(&it.vis, &it.attrs),
        Item::Struct(it) => is_shown(&it.vis, &it.attrs),
        Item::Trait(it) => is_shown(&it.vis, &it.attrs),
        Item::Type(it) => is_shown(&it.vis, &it.attrs),
        _ => false,
    }
}

/// A documented item's original name and its defining module. The module is `None` if a macro
/// defines the item.
type Page<'a> = (String, Option<Module<'a>>);

fn documented<'a>(libraries: &'a Libraries, module: Module<'a>, items: &[Item]) -> Vec<Page<'a>> {
    let mut found = Vec::new();
    for (_, path) in uses(items, |it| is_shown(&it.vis, &it.attrs)) {
        found.push(match libraries.resolve(module, &path) {
            Some((home, name)) => (name, Some(home)),
            None => (path.last().unwrap().clone(), None),
        });
    }
    for item in items.iter().filter(|item| is_documented(item)) {
        found.extend(name_of(item).map(|name| (name, Some(module))));
        let Item::Mod(child) = item else { continue };
        if let Some((_, inline)) = &child.content {
            found.extend(documented(libraries, module, inline));
        } else {
            let path = [&module.file.module, &[child.ident.to_string()][..]].concat();
            let below = libraries.module("crate", &path).unwrap();
            found.extend(documented(libraries, below, &below.file.syntax.items));
        }
    }
    found
}

/// The paths of the types that rustdoc shows in an item.
#[derive(Default)]
struct ShownTypes(BTreeSet<Vec<String>>);

impl Visit<'_> for ShownTypes {
    fn visit_type_path(&mut self, it: &syn::TypePath) {
        if it.qself.is_none() {
            self.0.insert(it.path.segments.iter().map(|it| it.ident.to_string()).collect());
        }
        visit::visit_type_path(self, it);
    }

    fn visit_item_struct(&mut self, it: &syn::ItemStruct) {
        let fields = it.fields.iter().filter(|field| is_shown(&field.vis, &field.attrs));
        fields.for_each(|field| self.visit_type(&field.ty));
    }

    fn visit_variant(&mut self, it: &syn::Variant) {
        if !is_hidden(&it.attrs) {
            self.visit_fields(&it.fields);
        }
    }

    fn visit_trait_item_fn(&mut self, it: &syn::TraitItemFn) {
        if !is_hidden(&it.attrs) {
            self.visit_signature(&it.sig);
        }
    }

    fn visit_impl_item(&mut self, it: &ImplItem) {
        match it {
            ImplItem::Fn(it) if is_shown(&it.vis, &it.attrs) => self.visit_signature(&it.sig),
            ImplItem::Const(it) if is_shown(&it.vis, &it.attrs) => self.visit_type(&it.ty),
            _ => {}
        }
    }

    fn visit_block(&mut self, _: &syn::Block) {}
}

fn definition<'a>(file: &'a SourceFile, name: &str) -> Option<&'a Item> {
    file.syntax.items.iter().find(|item| name_of(item).is_some_and(|it| it == name))
}

/// Returns the original name of a type, or `None` if it is an alias or comes from outside the
/// workspace. Aliases need no export, because rustdoc expands unexported ones.
fn our_type(libraries: &Libraries, module: Module<'_>, path: &[String]) -> Option<String> {
    let imports = uses(&module.file.syntax.items, |_| true);
    let import = imports.iter().find(|(name, _)| *name == path[0]);
    let path = import.map_or(path.to_vec(), |(_, full)| [full, &path[1..]].concat());
    if let Some((home, name)) = libraries.resolve(module, &path) {
        return (!matches!(definition(home.file, &name), Some(Item::Type(_)))).then_some(name);
    }
    let is_ours = libraries.0.contains_key(&path[0]) || ["self", "super"].contains(&&*path[0]);
    path.last().filter(|_| is_ours).cloned()
}

/// Returns the name of the page on which rustdoc would show a definition or an inherent `impl` block.
fn page_of(item: &Item) -> Option<String> {
    let Item::Impl(it) = item else { return name_of(item).filter(|_| is_documented(item)) };
    let Type::Path(of) = &*it.self_ty else { return None };
    let is_shown = it.trait_.is_none() && !is_hidden(&it.attrs) && !is_test(&it.attrs);
    of.path.segments.last().filter(|_| is_shown).map(|last| last.ident.to_string())
}

/// Returns our types in the documented signatures of a module, each with the item and file that use
/// it.
fn used_types(
    libraries: &Libraries,
    module: Module<'_>,
    pages: &[Page<'_>],
) -> Vec<(String, String)> {
    let (file, mut used) = (module.file, Vec::new());
    for item in &file.syntax.items {
        let Some(name) = page_of(item) else { continue };
        let mut homes = pages.iter().filter(|(it, _)| *it == name).filter_map(|(_, home)| *home);
        let is_exported = match definition(file, &name) {
            Some(_) => homes.any(|home| home.file.path == file.path),
            None => homes.any(|home| home.library == module.library),
        };
        if is_exported {
            let mut types = ShownTypes::default();
            types.visit_item(item);
            let ours = types.0.iter().filter_map(|path| our_type(libraries, module, path));
            used.extend(ours.map(|it| (it, format!("{name} in {}", file.path))));
        }
    }
    used
}

#[test]
fn every_type_in_a_documented_signature_is_exported() {
    let libraries = Libraries::read();
    let root = libraries.module("crate", &[]).unwrap();
    let pages = documented(&libraries, root, &root.file.syntax.items);
    let mut used = BTreeSet::new();
    for (library, sources) in &libraries.0 {
        for file in &sources.files {
            used.extend(used_types(&libraries, Module { library, file }, &pages));
        }
    }
    assert!(used.len() > 300, "only {} uses: this test looks in the wrong place", used.len());
    let names: BTreeSet<_> = pages.into_iter().map(|(name, _)| name).collect();
    used.retain(|(name, _)| !names.contains(name));
    assert!(used.is_empty(), "export these types, or hide the items that name them: {used:#?}");
}
