//! Provides the attribute of asynchronous tests.

use proc_macro::TokenStream;
use quote::quote;
use syn::{ItemFn, ReturnType, parse_macro_input};

/// Runs an asynchronous test in a new actix system, like `#[actix::test]`.
///
/// This attribute erases the type of the test's future. Otherwise tokio's `block_on`, which is
/// about a hundred generic functions, would be compiled again for each test.
#[proc_macro_attribute]
pub fn actix(_: TokenStream, item: TokenStream) -> TokenStream {
    let ItemFn { attrs, vis, mut sig, block, .. } = parse_macro_input!(item as ItemFn);
    sig.asyncness = None;
    let output = match &sig.output {
        ReturnType::Default => quote!(()),
        ReturnType::Type(_, output) => quote!(#output),
    };
    TokenStream::from(quote! {
        #[::core::prelude::v1::test]
        #(#attrs)*
        #vis #sig {
            type BoxedTestFuture = ::core::pin::Pin<::std::boxed::Box<dyn ::core::future::Future<Output = #output>>>;
            ::actix::System::new().block_on::<BoxedTestFuture>(::std::boxed::Box::pin(async #block))
        }
    })
}
