//! Checks that every recipient and every piece of shared state that an actor holds was supplied and
//! recorded by the wiring.

use std::collections::{BTreeMap, BTreeSet};

use syn::visit::{self, Visit};
use syn::{Item, ItemEnum, ItemMod, ItemStruct, Type, TypePath};

use crate::actors::recorded;
use crate::sources::{crates, is_test};

/// Recipients that the wiring does not supply, as `(file, message, origin)`.
const GIVEN_LATER: [(&str, &str, &str); 8] = [
    ("actors/src/admin/mod.rs", "CancelJobs", "held by the `Mesh` handle, which is not an actor"),
    ("actors/src/admin/mod.rs", "PostSignal", "held by the `Mesh` handle, which is not an actor"),
    (
        "actors/src/jobs/steal_session.rs",
        "OfferArrived",
        "the stealer's own, for the task that reads an offer",
    ),
    ("actors/src/membership/hints.rs", "Transmit", "recorded for each actor that has hints"),
    ("actors/src/membership/hints.rs", "RelayHint", "recorded for each actor that has hints"),
    ("actors/src/runtime/subscribers.rs", "S", "from a message of a subscriber"),
    ("actors/src/store/encrypted.rs", "Describe", "part of the store's handle, which is recorded"),
    (
        "actors/src/transport/linker.rs",
        "LeaseOf",
        "held by shared state, whose holders are recorded",
    ),
];

/// The types of state that actors share directly instead of through messages.
const SHARED: [&str; 6] = ["HashRing", "Identity", "Linker", "LoadCell", "MemberTable", "Metrics"];

/// The actor that a file defines, and the recipients and shared state in the fields of the file's
/// types.
#[derive(Default)]
struct Holder {
    actor: Option<String>,
    /// The message types of the recipients.
    messages: BTreeSet<String>,
    /// The [`SHARED`] types that occur in the fields.
    state: BTreeSet<String>,
    in_field: bool,
}

impl<'ast> Visit<'ast> for Holder {
    fn visit_item(&mut self, item: &'ast Item) {
        match item {
            Item::Impl(item) => {
                let is_actor = item.trait_.as_ref().is_some_and(|(path, ..)| last(path) == "Actor");
                if let (true, Type::Path(actor)) = (is_actor, &*item.self_ty) {
                    self.actor = Some(last(&actor.path));
                }
            }
            Item::Struct(_) | Item::Enum(_) | Item::Mod(_) => visit::visit_item(self, item),
            _ => {}
        }
    }

    fn visit_item_mod(&mut self, item: &'ast ItemMod) {
        if !is_test(&item.attrs) {
            visit::visit_item_mod(self, item);
        }
    }

    fn visit_item_struct(&mut self, item: &'ast ItemStruct) {
        self.in_field = true;
        visit::visit_item_struct(self, item);
        self.in_field = false;
    }

    fn visit_item_enum(&mut self, item: &'ast ItemEnum) {
        self.in_field = true;
        visit::visit_item_enum(self, item);
        self.in_field = false;
    }

    fn visit_type_path(&mut self, item: &'ast TypePath) {
        let name = last(&item.path);
        if self.in_field && name == "Hints" {
            self.messages.extend(["Transmit", "RelayHint"].map(String::from));
        }
        if self.in_field && name == "Arc" {
            let mut state = Innermost::default();
            state.visit_type_path(item);
            if SHARED.contains(&state.0.as_str()) {
                self.state.insert(state.0);
            }
        }
        if self.in_field && (name == "Recipient" || name == "StoreRecipient") {
            let mut message = Innermost::default();
            message.visit_type_path(item);
            self.messages.insert(message.0);
            return;
        }
        visit::visit_type_path(self, item);
    }
}

/// A visitor that finds the name of the innermost type argument.
#[derive(Default)]
struct Innermost(String);

impl<'ast> Visit<'ast> for Innermost {
    fn visit_type_path(&mut self, item: &'ast TypePath) {
        self.0 = last(&item.path);
        visit::visit_type_path(self, item);
    }
}

fn last(path: &syn::Path) -> String {
    path.segments.last().unwrap().ident.to_string()
}

#[test_macros::actix]
#[cfg_attr(not(target_os = "linux"), ignore = "includes the actors of passes")]
async fn wiring_record_lists_every_recipient_of_every_actor() {
    let mut recorded_of: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    let record = recorded().await;
    for edge in &record.edges {
        recorded_of.entry(edge.from).or_default().insert(edge.message);
    }
    let mut found = 0;
    let crates = crates();
    let files = || crates.iter().flat_map(|sources| &sources.files);
    let holder_of = |syntax| {
        let mut holder = Holder::default();
        holder.visit_file(syntax);
        holder
    };
    for file in files().filter(|file| file.path.starts_with("actors/")) {
        let mut holder = holder_of(&file.syntax);
        // A submodule of an actor's file is part of that actor.
        let parent = file.path.rsplit_once('/').map(|(folder, _)| format!("{folder}.rs"));
        let parent = files().find(|file| Some(&file.path) == parent.as_ref());
        holder.actor = holder.actor.or_else(|| holder_of(&parent?.syntax).actor);
        found += holder.messages.len();
        if let Some(actor) = &holder.actor {
            for state in &holder.state {
                let mut shares = record.shares.iter();
                assert!(
                    shares.any(|share| share.holder == actor && share.state == state),
                    "{} holds {state}, which the wiring did not record for {actor}",
                    file.path
                );
            }
        }
        for message in holder.messages {
            let given_later =
                GIVEN_LATER.iter().any(|(path, of, _)| *path == file.path && *of == message);
            let is_recorded = holder
                .actor
                .as_deref()
                .and_then(|actor| recorded_of.get(actor))
                .is_some_and(|messages| messages.contains(message.as_str()));
            assert!(
                is_recorded || given_later,
                "{} holds a Recipient<{message}> that the wiring did not record for {:?}",
                file.path,
                holder.actor
            );
        }
    }
    assert!(found > 40, "only {found} recipients are seen: this test looks in the wrong place");
}
