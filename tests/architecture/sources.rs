//! Loads the workspace's sources: the parsed modules of each crate, and the text of each file by
//! path.

use std::fs;
use std::path::{Path, PathBuf};

use syn::{Attribute, Item};
use walkdir::WalkDir;

/// The root file of each crate that is checked.
const ROOTS: [&str; 3] = ["protocol/src/lib.rs", "actors/src/lib.rs", "src/lib.rs"];

/// The modules of one crate, excluding test modules.
pub(crate) struct Crate {
    pub(crate) files: Vec<SourceFile>,
}

/// A Rust source file, which contains one module and its inline submodules.
pub(crate) struct SourceFile {
    /// The file path, relative to the workspace root.
    pub(crate) path: String,
    /// The module path, relative to the crate root.
    pub(crate) module: Vec<String>,
    pub(crate) syntax: syn::File,
}

/// Parses every crate in [`ROOTS`].
pub(crate) fn crates() -> Vec<Crate> {
    ROOTS.iter().map(|root| read_crate(root)).collect()
}

fn read_crate(root: &str) -> Crate {
    let mut files = Vec::new();
    read_module(Path::new(root), &[], &mut files);
    Crate { files }
}

fn read_module(path: &Path, module: &[String], files: &mut Vec<SourceFile>) {
    let text = read(path);
    let syntax = syn::parse_file(&text).unwrap_or_else(|error| panic!("{path:?}: {error}"));
    let children: Vec<String> = syntax
        .items
        .iter()
        .filter_map(|item| match item {
            Item::Mod(item) if item.content.is_none() && !is_test(&item.attrs) => {
                Some(item.ident.to_string())
            }
            _ => None,
        })
        .collect();
    files.push(SourceFile { path: path.display().to_string(), module: module.to_vec(), syntax });
    let folder = match path.file_stem().and_then(|stem| stem.to_str()) {
        Some("lib" | "main" | "mod") => path.parent().unwrap().to_owned(),
        _ => path.with_extension(""),
    };
    for child in children {
        let file = folder.join(&child).with_extension("rs");
        let file = if workspace().join(&file).exists() {
            file
        } else {
            folder.join(&child).join("mod.rs")
        };
        read_module(&file, &[module, &[child]].concat(), files);
    }
}

/// Returns whether the attributes restrict an item to test builds.
pub(crate) fn is_test(attributes: &[Attribute]) -> bool {
    attributes.iter().any(|attribute| {
        let syn::Meta::List(list) = &attribute.meta else { return false };
        let condition = list.tokens.to_string();
        list.path.is_ident("cfg") && (condition == "test" || condition.starts_with("all (test"))
    })
}

/// Returns the workspace-relative path and the contents of each file with one of these extensions.
/// Skips hidden files and `target`.
pub(crate) fn texts(endings: &[&str]) -> Vec<(String, String)> {
    let kept = |entry: &walkdir::DirEntry| {
        let name = entry.file_name().to_string_lossy();
        entry.depth() == 0 || (!name.starts_with('.') && name != "target")
    };
    let mut texts: Vec<(String, String)> = WalkDir::new(workspace())
        .sort_by_file_name()
        .into_iter()
        .filter_entry(kept)
        .map(|entry| entry.unwrap())
        .filter(|entry| entry.file_type().is_file())
        .filter_map(|entry| {
            let path = entry.path().strip_prefix(workspace()).unwrap();
            let ending = path.extension()?.to_str()?;
            endings.contains(&ending).then(|| (path.display().to_string(), read(path)))
        })
        .collect();
    texts.sort();
    texts
}

fn read(path: &Path) -> String {
    fs::read_to_string(workspace().join(path)).unwrap_or_else(|error| panic!("{path:?}: {error}"))
}

pub(crate) fn workspace() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}
