//! Argo's download routes, in front of a stand-in for a finished workflow and its blobs.

use super::argo_rest::{bytes, send};
use super::server::TOKEN;
use crate::argo::rest_router;
use crate::tokens::{Tokens, User};
use axum::Router;
use axum::extract::Path;
use axum::response::Response;
use axum::routing::get;
use gaggle_model::status::json_response;
use serde_json::json;
use std::io::Read;
use std::sync::Arc;

const WORKFLOW: &str = "/apis/argoproj.io/v1alpha1/namespaces/default/workflows/w";

fn long_name() -> String {
    format!("deep/{}.txt", "n".repeat(200))
}

fn archive(blob: &str) -> Vec<u8> {
    let mut archive = tar::Builder::new(Vec::new());
    let mut add = |path: &str, kind, content: &[u8]| {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(kind);
        header.set_size(content.len() as u64);
        archive.append_data(&mut header, path, content).unwrap();
    };
    if blob.ends_with("file") {
        add("out.txt", tar::EntryType::Regular, b"one file");
    } else {
        add("out/", tar::EntryType::Directory, b"");
        add("out/first", tar::EntryType::Regular, &[7; 1000]);
        add(&format!("out/{}", long_name()), tar::EntryType::Regular, b"long");
        add("pax", tar::EntryType::XHeader, b"16 path=out/a b\n");
        add("out/cut-off", tar::EntryType::Regular, b"extended");
    }
    archive.into_inner().unwrap()
}

async fn download(path: &str) -> Response {
    let stored =
        ["file", "plain-file", "plain-directory"].map(|name| json!({"name": name, "s3": {"key": name}}));
    let inputs =
        json!([{"name": "raw", "raw": {"data": "text"}}, {"name": "far", "s3": {"bucket": "b", "key": "k"}}]);
    let node = json!({"outputs": {"artifacts": stored}, "inputs": {"artifacts": inputs}});
    let workflow = json!({"status": {"nodes": {"w-1": node}}});
    let blob = async |Path(blob): Path<String>| {
        ([("gaggle-archive", if blob.starts_with("plain") { "none" } else { "tar" })], archive(&blob))
    };
    let api = Router::new()
        .route(WORKFLOW, get(move || std::future::ready(json_response(200, &workflow))))
        .route(&format!("{WORKFLOW}/artifacts/{{blob}}"), get(blob));
    let tokens = Tokens::new([(TOKEN.to_owned(), User::default())]);
    send(rest_router(api, Arc::new(tokens)), TOKEN, ("GET", path), "*/*").await
}

#[tokio::test]
async fn an_artifact_is_a_tgz_unless_it_is_one_file_without_an_archive() {
    for name in ["file", "plain-directory"] {
        let response = download(&format!("/artifacts/default/w/w-1/{name}")).await;
        assert_eq!(response.headers()["content-disposition"], format!("attachment; filename=\"{name}.tgz\""));
        let mut unzipped = Vec::new();
        flate2::read::GzDecoder::new(&bytes(response).await[..]).read_to_end(&mut unzipped).unwrap();
        assert_eq!(unzipped, archive(name));
    }
    assert_eq!(bytes(download("/artifacts/default/w/w-1/plain-file").await).await, b"one file");
    assert_eq!(bytes(download("/input-artifacts/default/w/w-1/raw").await).await, b"text");
    assert_eq!(download("/input-artifacts/default/w/w-1/far").await.status(), 501);
    for missing in ["w-2/file", "w-1/raw"] {
        assert_eq!(download(&format!("/artifacts/default/w/{missing}")).await.status(), 404, "{missing}");
    }
}

#[tokio::test]
async fn a_file_is_taken_out_of_a_directory() {
    let file = async |path: &str| {
        download(&format!("/artifact-files/default/workflows/w/w-1/outputs/plain-directory/{path}")).await
    };
    assert_eq!(bytes(file("first").await).await, [7; 1000]);
    assert_eq!(bytes(file(&long_name()).await).await, b"long");
    assert_eq!(bytes(file("a%20b").await).await, b"extended");
    for missing in ["cut-off", "deep", "../out/first"] {
        assert_eq!(file(missing).await.status(), 404, "{missing}");
    }
}
