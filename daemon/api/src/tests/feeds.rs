//! Watches and logs over WebSockets, as dashboards in a browser have them.

use super::server::{Server, TOKEN};
use super::streams::{DEADLINE, Socket, close_code, put_pod};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use futures::{SinkExt, StreamExt};
use serde_json::{Value, json};
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::tungstenite::{Error, Message};

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
const BASE64: &str = "base64.binary.k8s.io";

/// A browser's socket: it can say nothing but where it wants to and which protocols it speaks. With the one agreed on.
async fn browse(server: &Server, path: &str, protocols: &str) -> Result<(Socket, String), Error> {
    let mut request = format!("wss://{}{path}", server.address).into_client_request().unwrap();
    request.headers_mut().insert("sec-websocket-protocol", protocols.parse().unwrap());
    let (socket, answer) = tokio_tungstenite::client_async(request, server.tls().await).await?;
    let agreed = answer.headers()["sec-websocket-protocol"].to_str().unwrap().to_owned();
    Ok((socket, agreed))
}

fn with_token(protocol: &str) -> String {
    format!("base64url.bearer.authorization.k8s.io.{}, {protocol}", URL_SAFE_NO_PAD.encode(TOKEN))
}

/// The next text; `None` at the end.
async fn next(socket: &mut Socket) -> Option<String> {
    loop {
        match tokio::time::timeout(DEADLINE, socket.next()).await.expect("a message")? {
            Ok(Message::Text(text)) => return Some(text.to_string()),
            Ok(Message::Ping(_)) => {}
            Ok(Message::Close(_)) | Err(_) => return None,
            Ok(other) => panic!("{other:?}"),
        }
    }
}

#[tokio::test]
async fn a_browser_watches_event_by_event() {
    let server = Server::start().await;
    server.config_map("a", json!({"color": "red"})).await;
    server.config_map("b", json!({"color": "red"})).await;
    let path = format!("{CONFIG_MAPS}?watch=true");
    let (mut socket, agreed) = browse(&server, &path, &with_token(BASE64)).await.unwrap();
    assert_eq!(agreed, BASE64, "its token is not said back");
    // What it says is nobody's business.
    socket.send(Message::Text("hello?".into())).await.unwrap();
    let mut event = async || {
        let event: Value = serde_json::from_str(&next(&mut socket).await.expect("an event")).unwrap();
        (event["type"].as_str().unwrap().to_owned(), event["object"]["metadata"]["name"].clone())
    };
    assert_eq!(event().await, ("ADDED".to_owned(), json!("a")));
    assert_eq!(event().await, ("ADDED".to_owned(), json!("b")));
    server.delete(&format!("{CONFIG_MAPS}/a")).await;
    assert_eq!(event().await, ("DELETED".to_owned(), json!("a")));
    socket.close(None).await.unwrap();
    while next(&mut socket).await.is_some() {}
}

#[tokio::test]
async fn a_browsers_watch_ends_when_its_time_is_up() {
    let server = Server::start().await;
    let path = format!("{CONFIG_MAPS}?watch=true&timeoutSeconds=1&allowWatchBookmarks=true");
    let (mut socket, _) = browse(&server, &path, &with_token("any")).await.unwrap();
    assert!(next(&mut socket).await.unwrap().contains("BOOKMARK"));
    assert_eq!(close_code(&mut socket).await, 1000);
}

#[tokio::test]
async fn a_browser_reads_logs() {
    let server = Server::start().await;
    put_pod(&server, "web", Some("d1"), json!({}));
    let path = "/api/v1/namespaces/default/pods/web/log?follow=true";
    let (mut socket, _) = browse(&server, path, &with_token(BASE64)).await.unwrap();
    let line = next(&mut socket).await.unwrap();
    let line = base64::engine::general_purpose::STANDARD.decode(line).unwrap();
    assert_eq!(line, b"web main tail=None\n");
    assert_eq!(close_code(&mut socket).await, 1000);
    let (mut socket, _) = browse(&server, path, &with_token("binary.k8s.io")).await.unwrap();
    let message = tokio::time::timeout(DEADLINE, socket.next()).await.unwrap().unwrap().unwrap();
    assert_eq!(message, Message::Binary(b"web main tail=None\n".to_vec().into()));
}

#[tokio::test]
async fn a_browser_without_a_good_token_is_told_so_before_the_protocol_changes() {
    let server = Server::start().await;
    let watch = format!("{CONFIG_MAPS}?watch=true");
    let wrong =
        format!("base64url.bearer.authorization.k8s.io.{}, {BASE64}", URL_SAFE_NO_PAD.encode("wrong"));
    for (path, protocols, code) in [
        (watch.as_str(), wrong, 401),
        (&watch, BASE64.to_owned(), 401),
        ("/api/v1/nothing?watch=true", with_token(BASE64), 404),
        ("/api/v1/namespaces/default/pods/none/log", with_token(BASE64), 404),
    ] {
        let Err(Error::Http(refused)) = browse(&server, path, &protocols).await else {
            panic!("not refused: {path}")
        };
        assert_eq!(refused.status(), code, "{path}");
    }
}
