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

/// Returns the crypto provider that the application has installed.
#[cfg(not(feature = "postgres"))]
pub(super) fn provider() -> Result<Arc<CryptoProvider>, String> {
    CryptoProvider::get_default().cloned().ok_or_else(|| {
        "rustls has no default provider; call `CryptoProvider::install_default` before connecting, \
         or enable meshwork's feature `postgres`"
            .to_owned()
    })
}
