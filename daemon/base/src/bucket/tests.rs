//! Keys and failures, against a mock of S3. The end-to-end suite `workflows` has a real server.

use super::*;
use axum::http::{StatusCode, Uri};

const KEYS: [(&str, u64); 7] =
    [("d/", 0), ("d//b", 1), ("d/a", 1), ("d/empty", 0), ("d/logs/", 0), ("d/sub", 0), ("d/sub/c", 1)];

/// Every object holds its own path.
async fn bucket(origin: Origin) -> Bucket {
    let answer = async |uri: Uri| match uri.path() {
        "/b" | "/b/" => {
            let entry = |(key, size)| {
                format!(
                    "<Contents><Key>{key}</Key><Size>{size}</Size><LastModified>2020-01-01T00:00:00Z</LastModified></Contents>"
                )
            };
            (StatusCode::OK, format!("<ListBucketResult>{}</ListBucketResult>", KEYS.map(entry).concat()))
        }
        "/b/busy" => (StatusCode::SERVICE_UNAVAILABLE, "<Error><Code>SlowDown</Code></Error>".into()),
        "/b/secret" => (StatusCode::FORBIDDEN, String::new()),
        path => (StatusCode::OK, path.into()),
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap()).parse().unwrap();
    tokio::spawn(axum::serve(listener, axum::Router::new().fallback(answer)).into_future());
    let credential = AwsCredential { key_id: "id".into(), secret_key: "key".into(), token: None };
    Bucket(s3_store("b", "region", endpoint, credential, Client::new(origin)).unwrap())
}

#[tokio::test]
async fn folder_markers_are_skipped_and_a_double_slash_is_kept() {
    let bucket = bucket(Origin::User).await;
    assert_eq!(bucket.list("d").await.unwrap(), ["d//b", "d/a", "d/empty", "d/sub/c"]);
    let (_, content) = bucket.get("d//b").await.unwrap().unwrap();
    assert_eq!(content.try_concat().await.unwrap(), b"/b/d//b");
}

#[tokio::test]
async fn objects_have_sizes_and_times_and_are_deleted_one_by_one() {
    let bucket = bucket(Origin::User).await;
    let objects = bucket.objects("d").await.unwrap();
    let object = objects.iter().find(|object| object.key == "d/a").unwrap();
    assert_eq!((object.size, object.modified), (1, SystemTime::UNIX_EPOCH + Duration::from_secs(1577836800)));
    bucket.delete("d/a").await.unwrap();
    let error = bucket.delete("secret").await.unwrap_err();
    assert!(error.to_string().contains("403 Forbidden"), "{error}");
}

#[tokio::test]
async fn a_busy_server_is_an_outage_and_a_refusal_is_not() {
    let bucket = bucket(Origin::User).await;
    for error in [bucket.get("busy").await.err(), bucket.put("busy", 1, &b"x"[..]).await.err()] {
        let error = error.unwrap();
        assert!(web::Error::is_outage(&error), "{error}");
        assert!(error.to_string().ends_with("answered 503 Service Unavailable (SlowDown)"), "{error}");
    }
    assert!(!web::Error::is_outage(&bucket.get("secret").await.err().unwrap()));
}

#[tokio::test]
async fn a_workflow_has_no_bucket_on_the_loopback() {
    let error = bucket(Origin::Workflow(None)).await.list("d").await.unwrap_err();
    assert!(error.to_string().contains("loopback") && !web::Error::is_outage(&error), "{error}");
}
