//! Tests every route with every role, and the checks that reject forged requests.

use std::assert_matches;

use actix_web::{HttpMessage, HttpRequest, error};
use meshwork::web::{Access, Role, User, WebError};
use meshwork_test_support::web::TOKEN;
use serde_json::json;

use super::client::NO_JOB;
use super::contract::CONTRACT;
use super::shop::{Account, Shop};

const READ_TOKEN: &str = "look-but-do-not-touch";
const SAME_ORIGIN: &str = "Sec-Fetch-Site: same-origin";
const PAUSE: &str = "POST /queues/q/pause";

async fn login(request: HttpRequest) -> actix_web::Result<Option<User>> {
    actix_rt::task::yield_now().await;
    let Some(Account(name)) = request.extensions().get().cloned() else { return Ok(None) };
    match name.as_str() {
        "ada" => Ok(Some(User::new(name, Role::Operator))),
        "bob" => Ok(Some(User::new(name, Role::Viewer))),
        _ => Err(error::ErrorForbidden("an internal reason")),
    }
}

#[test_macros::actix]
async fn each_route_admits_only_its_permitted_roles() {
    let shop = Shop::start(None, |it| it.read_token(READ_TOKEN).unwrap().or_login(login)).await;
    let browser = shop.anonymous.with(SAME_ORIGIN);
    // Each case ends with the expected error status of a read and of a write. `None` means that the
    // request is allowed.
    for (who, api, refusals) in [
        ("nobody", browser.clone(), [Some(401), Some(401)]),
        ("a customer", browser.with("Cookie: account=eve"), [Some(403), Some(403)]),
        ("the read token", browser.with_token(READ_TOKEN), [None, Some(403)]),
        ("a viewer", browser.with("Cookie: account=bob"), [None, Some(403)]),
        ("the token", browser.with_token(TOKEN), [None, None]),
        ("an operator", browser.with("Cookie: account=ada"), [None, None]),
    ] {
        let routes = CONTRACT.routes.iter().map(|route| (route.as_str(), true));
        for (route, is_api) in routes.chain([("GET /metrics", false)]) {
            let request = route.replace("{id}", NO_JOB).replace("{name}", "none");
            let response = match is_api {
                true => api.send(&request, "").await,
                false => api.raw(&request).await,
            };
            let refusal = Some(response.status).filter(|status| matches!(status, 401 | 403));
            let expected = refusals[usize::from(!route.starts_with("GET"))];
            assert_eq!(refusal, expected, "{who}, {route}: {response:?}");
            assert!(response.status < 500, "{who}, {route}: {response:?}");
            assert!(!response.body.to_string().contains("an internal reason"));
        }
        assert_eq!(api.raw("GET /healthz").await.status, 200, "{who}");
    }

    for (api, role, user) in [
        (browser.with_token(READ_TOKEN), "viewer", None),
        (browser.with_token(TOKEN), "operator", None),
        (browser.with("Cookie: account=bob"), "viewer", Some("bob")),
        // The application's own bearer token must not be rejected as a wrong meshwork token.
        (browser.with("Cookie: account=ada").with_token("a-jwt"), "operator", Some("ada")),
    ] {
        let session = api.ok("GET /session").await;
        assert_eq!(json!([session["role"], session["user"]]), json!([role, user]));
    }
    let refused = browser.with_token("a-guess").send("GET /session", "").await;
    assert!(refused.status == 401 && !refused.head.contains("www-authenticate"), "{refused:?}");
}

#[test_macros::actix]
async fn write_request_requires_a_token_if_the_origin_header_is_missing() {
    let shop = Shop::start(None, |access| access.or_login(login)).await;
    let ada = shop.anonymous.with("Cookie: account=ada");
    for (header, with_token, with_cookie) in [
        ("Accept: */*", 200, 403),
        (SAME_ORIGIN, 200, 200),
        ("Origin: http://localhost", 200, 200),
        ("Origin: http://localhost:81", 403, 403),
        ("Origin: null", 403, 403),
        ("Sec-Fetch-Site: same-site", 403, 403),
        ("Sec-Fetch-Site: cross-site", 403, 403),
        ("Host: other.example", 421, 421),
    ] {
        shop.api.with(header).expect(with_token, PAUSE, "").await;
        ada.with(header).expect(with_cookie, PAUSE, "").await;
    }
}

#[test_macros::actix]
async fn access_control_rejects_anonymous_clients_and_weak_read_tokens() {
    let shop = Shop::start(None, |_| Access::login(login)).await;
    shop.anonymous.expect(401, "GET /overview", "").await;
    shop.anonymous.with("Cookie: account=bob").ok("GET /overview").await;

    let with = |read_token| Access::token(TOKEN).unwrap().read_token(read_token).unwrap_err();
    assert_matches!((with(TOKEN), with("short")), (WebError::SameToken, WebError::Token));
}
