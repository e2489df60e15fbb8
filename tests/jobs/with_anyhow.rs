//! Tests programs whose error type is `anyhow::Error`.

use std::time::Duration;

use anyhow::{Error, anyhow};
use meshwork::AnyError;
use meshwork::prelude::*;
use meshwork::stores::ParseStoreError;
use meshwork::testing::{self, TestMesh};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize, Job)]
#[job(name = "pay")]
struct Pay;

type Wrap = fn(JobError) -> Error;

fn errors() -> [JobError; 4] {
    let hour = Duration::from_hours(1);
    [
        JobError::permanent("no"),
        JobError::snooze(hour, "no"),
        JobError::retry_after(hour, "no"),
        JobError::retry("no"),
    ]
}

fn kind(error: &JobError) -> (bool, bool, Option<Duration>) {
    (error.is_permanent(), error.is_snooze(), error.delay())
}

async fn returned_by_handler(wrap: Wrap, error: JobError) -> JobError {
    let handler = AnyError(move |_: Pay| std::future::ready(Err::<(), _>(wrap(error.clone()))));
    testing::run(handler, &Pay, &testing::context().build()).await.unwrap_err()
}

#[tokio::test]
async fn job_error_keeps_its_kind_inside_an_anyhow_error() {
    let converted: [(Wrap, &str); 4] = [
        (Error::from, "no"),
        (|it| anyhow!(it), "no"),
        (|it| anyhow!(it).context("charge").context("order"), "order: charge: no"),
        (|it| it.into_std().into(), "no"),
    ];
    let attached: [(Wrap, &str); 3] = [
        (Error::msg, "no"),
        (|it| anyhow!("402").context(it), "no: 402"),
        (|it| anyhow!(JobError::permanent("402")).context(it), "no: 402"),
    ];
    for error in errors() {
        assert_eq!(anyhow!(error.clone()).downcast_ref(), Some(&error));
        for (wrap, message) in converted {
            let back = JobError::from(wrap(error.clone()));
            assert_eq!((kind(&back), back.message()), (kind(&error), message));
        }
        for (wrap, message) in converted.into_iter().chain(attached) {
            let back = returned_by_handler(wrap, error.clone()).await;
            assert_eq!((kind(&back), back.message()), (kind(&error), message));
        }
    }
}

#[tokio::test]
async fn job_error_loses_its_kind_if_it_is_formatted_into_another_error() {
    for error in errors() {
        let back =
            returned_by_handler(|it| anyhow!("{it:?} {:#}", anyhow!(it.clone())), error).await;
        assert_eq!(kind(&back), (false, false, None));
    }
}

#[tokio::test]
async fn question_mark_passes_on_a_permanent_error() {
    async fn pay(_: Pay) -> anyhow::Result<()> {
        Ok("x".parse::<u8>().map(drop).map_err(|_| JobError::permanent("declined"))?)
    }
    let test = TestMesh::start(Mesh::builder("a").job(AnyError(pay))).await.unwrap();
    test.mesh().enqueue(Pay).await.unwrap();
    assert_eq!(test.drain().await.dead, ["declined"]);
}

#[test]
fn invalid_store_is_a_typed_error_without_the_password() {
    let parse = |text| -> anyhow::Result<Store> { Ok(Store::parse(text)?) };
    assert!(parse("memory").is_ok() && parse("jobs.db").is_ok());
    for (text, expected) in [
        ("", ParseStoreError::Empty),
        ("${DATABASE_URL}", ParseStoreError::UnexpandedVariable),
        ("sqlite://jobs.db", ParseStoreError::SqliteUrl),
        ("mysql://app:secret@localhost/app", ParseStoreError::UnsupportedScheme("mysql".into())),
        ("app:secret@localhost/app", ParseStoreError::Malformed),
    ] {
        assert_eq!(parse(text).unwrap_err().downcast_ref(), Some(&expected));
        assert_eq!(text.parse::<Store>().err(), Some(expected.to_string()));
    }
}

#[test]
#[cfg(feature = "postgres")]
fn debug_output_of_a_store_omits_the_password() {
    for text in [
        "postgres://app:secret@localhost/shop",
        "postgres://app@localhost/shop?password=secret",
        "host=localhost dbname=shop password=secret",
    ] {
        let shown = format!("{:?}", Store::parse(text).unwrap());
        assert!(shown.contains("shop") && !shown.contains("secret"), "{shown}");
    }
}

#[test]
fn short_sqlite_url_is_refused_by_parse_but_is_a_file_name_for_from_str() {
    for text in ["sqlite:app.db?mode=rwc", "sqlite::memory:", "file:app.db"] {
        assert_eq!(Store::parse(text).unwrap_err(), ParseStoreError::SqliteUrl);
        assert_eq!(format!("{:?}", text.parse::<Store>().unwrap()), format!("Store({text:?})"));
    }
}
