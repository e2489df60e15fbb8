//! Stops an axum service as the manual shows, while browsers hold streams open.

use std::assert_matches;
use std::future::IntoFuture;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::body::Body;
use futures_util::stream::{BoxStream, StreamExt};
use meshwork::live::{LiveError, Topic};
use meshwork::monitoring::JobEvent;
use meshwork::prelude::*;
use meshwork::{Delivery, DurableActor, Tenant};
use meshwork_protocol::live::subject::Subject;
use meshwork_test_support::wait::{LIMIT, eventually};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// Serves both as an actor and as a job that waits for a message on a topic.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Listen;

impl Job for Listen {
    const NAME: &'static str = "listen";
    type Output = ();
}

impl DurableActor for Listen {
    const NAME: &'static str = "listener";
}

fn lines<T: std::fmt::Debug>(
    stream: impl futures_util::Stream<Item = T> + Send + 'static,
) -> BoxStream<'static, String> {
    stream.map(|it| format!("data: {it:?}\n\n")).boxed()
}

#[tokio::test]
async fn stopping_the_server_ends_response_streams_but_not_the_subscriptions_of_jobs() {
    let heard = Arc::new(Mutex::new(None));
    let sink = heard.clone();
    let listen = move |_: Listen, cx: JobContext| {
        let sink = sink.clone();
        async move {
            let news = cx.mesh()?.subscribe_to(&Topic::<u8>::new("news")).await.unwrap();
            let delivery = news.skip(1).next().await;
            *sink.lock().unwrap() = delivery;
            Ok::<_, JobError>(())
        }
    };
    let node = Mesh::builder("a")
        .store(Store::memory())
        .status_socket(None)
        .lease_term(Duration::from_secs(6));
    let mesh = node.job(listen).start_on_own_thread().await.unwrap();
    let (job, topic) =
        (mesh.enqueue(Enqueue::new(&Listen)).await.unwrap(), Topic::<u8>::new("news"));
    let subject = Subject::Topic(Tenant::default_tenant(), "news".into());
    eventually("the handler subscribes", async || mesh.live().is_wanted(&subject)).await;
    let streams = [
        lines(mesh.subscribe_to(&topic).await.unwrap()),
        lines(mesh.watch_actor::<Listen>(&Tenant::default_tenant(), "key").await.unwrap()),
        lines(mesh.output::<u8, _>(&job, 0)),
        lines(mesh.follow(&job)),
        lines(mesh.events()),
    ];
    let job_events = mesh.job_events(8);
    let body = Body::from_stream(futures_util::stream::select_all(streams).map(Ok::<_, !>));
    let body = Arc::new(Mutex::new(Some(body)));
    let respond = move || std::future::ready(body.lock().unwrap().take().unwrap());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (stop, stopping) = tokio::sync::oneshot::channel::<()>();
    let server = axum::serve(listener, axum::Router::new().route("/", axum::routing::get(respond)))
        .with_graceful_shutdown(async { _ = stopping.await });
    let browser = async {
        let (mut socket, mut response) =
            (TcpStream::connect(address).await.unwrap(), String::new());
        socket.write_all(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n").await.unwrap();
        socket.read_u8().await.unwrap();
        assert!(mesh.drain_node(&meshwork::NodeId::new("a").unwrap()).await.unwrap());
        socket.read_to_string(&mut response).await.unwrap();
        assert!(response.ends_with("\r\n0\r\n\r\n"), "{response}");
        assert_eq!(response.matches("Err(Stopped)").count(), 2, "{response}");
        assert_eq!(mesh.subscribe_to(&topic).await.err(), Some(LiveError::Stopped));
        mesh.publish(&topic, &7).await.unwrap();
    };
    let (served, ()) =
        tokio::join!(mesh.serve(server.into_future(), async move || drop(stop), LIMIT), browser);
    assert_matches!(served, Ok((Some(Ok(())), _)), "the server has not finished");
    assert_eq!(*heard.lock().unwrap(), Some(Delivery::Event(7)));
    let has_ended = job_events
        .any(|it| std::future::ready(matches!(it, Delivery::Event(JobEvent::Ended { .. }))));
    assert!(tokio::time::timeout(LIMIT, has_ended).await.unwrap(), "the job's end is not reported");
}
