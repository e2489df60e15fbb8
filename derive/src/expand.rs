//! Turns a type and its attribute into trait implementations.
//!
//! The user's tokens keep their spans, so the compiler reports a type error at the value in the
//! attribute. This file does not use `proc_macro`, so that `tests/architecture` can include it.

use proc_macro2::{Span, TokenStream};
use quote::{ToTokens, quote, quote_spanned};
use syn::meta::ParseNestedMeta;
use syn::parse::Parse;
use syn::spanned::Spanned;
use syn::{Error, Expr, ExprPath, Ident, Item, LitStr, Result, Token, Type};

/// The longest name that a node accepts.
const NAME_BYTES_MAX: usize = 64;

pub(crate) fn job(item: TokenStream) -> Result<TokenStream> {
    let (mut output, mut queue) = (None::<Type>, None);
    let (ident, name) = read_attribute(item, "job", |key, meta| {
        match key {
            "output" => output = Some(meta.value()?.parse()?),
            "queue" => queue = Some(read_name(meta)?),
            _ => return Err(meta.error("unknown key; expected `name`, `output` or `queue`")),
        }
        Ok(())
    })?;
    let output = output.map_or_else(|| quote!(()), ToTokens::into_token_stream);
    let queue = queue.map(|queue| quote!(const QUEUE: &'static str = #queue;));
    Ok(quote! {
        #[automatically_derived]
        impl ::meshwork::Job for #ident {
            const NAME: &'static str = #name;
            #queue
            type Output = #output;
        }
    })
}

pub(crate) fn signal(item: TokenStream) -> Result<TokenStream> {
    let (ident, name) =
        read_attribute(item, "signal", |_, meta| Err(meta.error("unknown key; expected `name`")))?;
    Ok(quote! {
        #[automatically_derived]
        impl ::meshwork::Signal for #ident {
            const NAME: &'static str = #name;
        }
    })
}

pub(crate) fn durable_actor(item: TokenStream) -> Result<TokenStream> {
    let (mut messages, mut format, mut upgrade) = (None, None::<Expr>, None::<ExprPath>);
    let (ident, name) = read_attribute(item, "actor", |key, meta| {
        match key {
            "messages" => messages = Some(read_messages(meta)?),
            "format" => format = Some(meta.value()?.parse()?),
            "upgrade" => upgrade = Some(meta.value()?.parse()?),
            _ => {
                let keys = "`name`, `messages`, `format` or `upgrade`";
                return Err(meta.error(format!("unknown key; expected {keys}")));
            }
        }
        Ok(())
    })?;
    if name.value().contains('/') {
        return Err(Error::new(name.span(), "an actor's name cannot contain `/`"));
    }
    let Some(messages) = messages else {
        let problem = "list the actor's messages, as in `#[actor(messages(Deposit, Withdraw))]`";
        return Err(Error::new(ident.span(), problem));
    };
    if let (Some(upgrade), None) = (&upgrade, &format) {
        let problem = "`upgrade` runs only for a state of a lower format; add `format = 1`";
        return Err(Error::new_spanned(upgrade, problem));
    }
    let format = format.map(|format| quote!(const FORMAT: u32 = #format;));
    let upgrade = upgrade.map(|function| {
        quote_spanned! {located_at(&function)=>
            fn upgrade(format: u32, json: &str) -> ::core::result::Result<Self, ::meshwork::JobError> {
                #function(format, json)
            }
        }
    });
    let messages = messages
        .iter()
        .map(|message| quote_spanned!(located_at(message)=> let list = list.with::<#message>();));
    let list = Ident::new("list", Span::mixed_site());
    Ok(quote! {
        #[automatically_derived]
        impl ::meshwork::DurableActor for #ident {
            const NAME: &'static str = #name;
            #format
            #upgrade
        }

        #[automatically_derived]
        impl ::meshwork::actors::ActorMessages for #ident {
            fn messages() -> ::meshwork::actors::MessageList<Self> {
                let #list = ::meshwork::actors::MessageList::<Self>::new();
                #(#messages)*
                #list
            }
        }
    })
}

/// Returns a span for code whose errors point at `tokens`, but whose variables hide none of the user's names.
fn located_at(tokens: &impl ToTokens) -> Span {
    Span::mixed_site().located_at(tokens.span())
}

/// Returns the type's identifier and its stored name. Passes every other key of `#[attribute(..)]`
/// to `read_key`.
fn read_attribute(
    item: TokenStream,
    attribute: &str,
    mut read_key: impl FnMut(&str, &ParseNestedMeta) -> Result<()>,
) -> Result<(Ident, LitStr)> {
    let (attributes, ident, generics) = match syn::parse2(item)? {
        Item::Struct(it) => (it.attrs, it.ident, it.generics),
        Item::Enum(it) => (it.attrs, it.ident, it.generics),
        other => return Err(Error::new_spanned(other, "expected a struct or an enum")),
    };
    if !generics.params.is_empty() {
        let problem = "all instances of a generic type would be stored under one name; implement \
                       the trait by hand for each of them";
        return Err(Error::new_spanned(generics, problem));
    }
    let (mut name, mut seen) = (None, Vec::new());
    for list in attributes.iter().filter(|it| it.path().is_ident(attribute)) {
        list.parse_nested_meta(|meta| {
            let key = meta.path.to_token_stream().to_string();
            if seen.contains(&key) {
                return Err(meta.error(format!("`{key}` is set twice")));
            } else if key == "name" {
                name = Some(read_name(&meta)?);
            } else {
                read_key(&key, &meta)?;
            }
            seen.push(key);
            Ok(())
        })?;
    }
    let Some(name) = name else {
        let problem = format!(
            "add `#[{attribute}(name = \"…\")]`; the name is stored, so it must stay the same if \
             the type is renamed"
        );
        return Err(Error::new(ident.span(), problem));
    };
    Ok((ident, name))
}

/// Reads `= "name"`. This catches the likely mistakes early, and the node applies the complete rule.
fn read_name(meta: &ParseNestedMeta) -> Result<LitStr> {
    let name: LitStr = meta.value()?.parse()?;
    let text = name.value();
    if !(1..=NAME_BYTES_MAX).contains(&text.len())
        || text.contains(|c: char| c.is_whitespace() || c.is_control())
    {
        let problem =
            format!("a name must be 1 to {NAME_BYTES_MAX} bytes of visible text without spaces");
        return Err(Error::new(name.span(), problem));
    }
    Ok(name)
}

/// Reads `(Type, ..)`.
fn read_messages(meta: &ParseNestedMeta) -> Result<Vec<TokenStream>> {
    let list;
    syn::parenthesized!(list in meta.input);
    let mut messages = Vec::<TokenStream>::new();
    for message in list.parse_terminated(Type::parse, Token![,])? {
        let message = message.into_token_stream();
        if messages.iter().any(|it| it.to_string() == message.to_string()) {
            return Err(Error::new_spanned(message, "this message is listed twice"));
        }
        messages.push(message);
    }
    Ok(messages)
}
