//! Requests to a server on the loopback. A workflow reaches it only as the proxy.

use super::*;
use axum::extract::{Path, Query, Request};
use axum::response::IntoResponse;
use axum::routing::any;

/// `/echo` describes the request, and `/CODE?to=URL` answers with that status and location.
async fn server() -> String {
    let echo = async |request: Request| {
        let (head, body) = request.into_parts();
        let body = axum::body::to_bytes(body, 1000).await.unwrap();
        format!("{} {} {:?} {body:?}", head.method, head.uri, head.headers)
    };
    let status = async |Path(code): Path<u16>, Query(query): Query<Vec<(String, String)>>| {
        let location = query.first().map_or("", |(_, to)| to).to_owned();
        (StatusCode::from_u16(code).unwrap(), [(header::LOCATION, location)]).into_response()
    };
    let cut = async || {
        let failure = futures::stream::once(async {
            tokio::time::sleep(Duration::from_millis(50)).await;
            Err(io::Error::other("cut"))
        });
        axum::body::Body::from_stream(futures::stream::iter([Ok("half")]).chain(failure))
    };
    let router =
        axum::Router::new().route("/echo", any(echo)).route("/cut", any(cut)).route("/{code}", any(status));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(axum::serve(listener, router).into_future());
    address.to_string()
}

async fn post(client: &Client, url: &str, body: &str) -> Result<String, Error> {
    let headers = [("x-token".into(), "secret".into()), ("content-type".into(), "a/b".into())];
    Ok(client.send(request("POST", url, &headers, body.into())?).await?.text().await.unwrap())
}

#[tokio::test]
async fn requests_are_made_as_gos_client_makes_them() {
    let at = server().await;
    let other = server().await;
    let client = Client::new(Origin::User);
    let seen = post(&client, &format!("http://u:p%40@{at}/echo"), "").await.unwrap();
    assert!(seen.contains("Basic dTpwQA==") && seen.contains(r#""content-length": "0""#), "{seen}");
    let seen = post(&client, &format!("http://{at}/307?to=/echo"), "x").await.unwrap();
    assert!(seen.starts_with("POST") && seen.contains("secret") && seen.ends_with(r#"b"x""#), "{seen}");
    let seen = post(&client, &format!("http://{at}/303?to=/echo"), "x").await.unwrap();
    assert!(seen.starts_with("GET") && !seen.contains("content-") && seen.ends_with(r#"b"""#), "{seen}");
    let seen = post(&client, &format!("http://u:p@{at}/308?to=http://{other}/echo"), "x").await.unwrap();
    assert!(seen.contains("a/b") && !seen.contains("secret") && !seen.contains("Basic"), "{seen}");
    let error = post(&client, &format!("http://{at}/307?to="), "").await.unwrap_err();
    assert_eq!(error, Error::Failed("more than 10 redirects".into()));
}

#[tokio::test]
async fn a_workflow_uses_the_proxy_and_follows_no_redirect_to_the_loopback() {
    let at = server().await;
    let proxies = Matcher::builder().http(format!("http://u:p@{at}")).build().into();
    let client = Client { proxies, ..Client::new(Origin::Workflow(None)) };
    let seen = post(&client, "http://192.0.2.1/echo", "").await.unwrap();
    assert!(seen.starts_with("POST http://192.0.2.1/echo") && seen.contains("proxy-authorization"), "{seen}");
    let error = post(&client, &format!("http://192.0.2.1/307?to=http://{at}/echo"), "").await.unwrap_err();
    assert!(matches!(error, Error::Forbidden(_)), "{error}");
}

#[tokio::test]
async fn only_what_may_pass_counts_as_an_outage() {
    let at = server().await;
    // It is bound and does not listen, so it refuses connections.
    let closed = tokio::net::TcpSocket::new_v4().unwrap();
    closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    for (url, is_outage) in [
        (format!("http://{at}/503"), true),
        (format!("http://{at}/429"), true),
        (format!("http://{at}/cut"), true),
        (format!("http://{}", closed.local_addr().unwrap()), true),
        (format!("http://{at}/403"), false),
        (format!("http://{at}/404"), false),
        (format!("https://{at}/echo"), false),
        (format!("ftp://{at}"), false),
    ] {
        let fetched = async { Client::new(Origin::User).download(&url, &[]).await?.try_concat().await };
        let error = fetched.await.unwrap_err();
        assert_eq!(Error::is_outage(&error), is_outage, "{url}: {error}");
    }
}

#[test]
fn messages_show_no_credentials_of_a_url() {
    assert_eq!(redacted("https://u:secret@example.org/a?token=secret"), "https://example.org/a");
    assert_eq!(redacted("http://u:secret@[/"), "(invalid URL)");
}
