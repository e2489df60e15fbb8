//! The typed messages of singletons, and their JSON form.

use actix::{Actor, Addr, Context, Handler, Message};
use futures_util::future::LocalBoxFuture;
use meshwork_protocol::durable::singleton::limits::MESSAGE_BYTES_MAX;
use meshwork_protocol::durable::singleton::wire::Reply;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// An actix message that any node can send to a [`Singleton`](crate::Singleton).
///
/// The message and its reply travel as JSON, of at most 1 MiB each.
///
/// # Examples
///
/// ```
/// #[derive(actix::Message, serde::Serialize, serde::Deserialize)]
/// #[rtype(result = "Option<u64>")]
/// struct LatestPrice(String);
///
/// impl meshwork::SingletonMessage for LatestPrice {
///     const NAME: &'static str = "latest_price";
/// }
/// ```
pub trait SingletonMessage:
    Message<Result: Serialize + DeserializeOwned + Send> + Serialize + DeserializeOwned + Send + 'static
{
    /// Identifies the type between nodes. It must be unique among the messages of one singleton.
    const NAME: &'static str;
}

pub(crate) fn encode(value: &impl Serialize) -> Result<String, String> {
    let json = serde_json::to_string(value).map_err(|error| error.to_string())?;
    match json.len() {
        ..=MESSAGE_BYTES_MAX => Ok(json),
        bytes => Err(format!(
            "its JSON has {bytes} bytes, but at most {MESSAGE_BYTES_MAX} are allowed; send a \
             reference to the data instead"
        )),
    }
}

pub(crate) fn decode<T: DeserializeOwned>(json: &str) -> Result<T, String> {
    serde_json::from_str(json)
        .map_err(|error| format!("{error}; both nodes must agree on its type"))
}

/// Passes a message to the actor, and returns its reply.
pub(crate) fn forward<A, M>(actor: Addr<A>, json: String) -> LocalBoxFuture<'static, Reply>
where
    A: Actor<Context = Context<A>> + Handler<M>,
    M: SingletonMessage,
{
    Box::pin(async move {
        let message: M = match decode(&json) {
            Ok(message) => message,
            Err(reason) => return Reply::InvalidMessage(reason),
        };
        let Ok(reply) = actor.send(message).await else { return Reply::Interrupted };
        encode(&reply).map_or_else(Reply::InvalidReply, Reply::Handled)
    })
}
