//! Chooses the rustls crypto provider for TLS connections.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;

/// Returns the `ring` provider, even if the application has installed a different one.
#[cfg(feature = "postgres")]
#[allow(
    deprecated,
    reason = "ring has no post-quantum key exchange; aws-lc would be a second C library"
)]
pub(super) fn provider() -> Result<Arc<CryptoProvider>, String> {
    Ok(Arc::new(rustls::crypto::ring::default_provider()))
}

/// Returns the crypto provider that the application has installed. If there is none, returns the
/// provider that rustls's Cargo features select.
#[cfg(not(feature = "postgres"))]
#[allow(deprecated, reason = "no other function applies the features of rustls")]
pub(super) fn provider() -> Result<Arc<CryptoProvider>, String> {
    // Only a config builder selects a provider from rustls's Cargo features. The builder panics
    // unless they enable exactly one provider.
    let provider = || rustls::ClientConfig::builder().crypto_provider().clone();
    std::panic::catch_unwind(provider).map_err(|_| {
        "rustls has no default provider; call `CryptoProvider::install_default` before connecting, \
         or enable meshwork's feature `postgres`"
            .to_owned()
    })
}
