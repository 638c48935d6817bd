//! `kubectl get componentstatuses`.

use super::kubectl::Kubectl;
use super::server::Server;
use serde_json::json;

#[tokio::test]
async fn components_are_as_well_as_the_quorum() {
    let server = Server::start().await;
    let scheduler = "/api/v1/componentstatuses/scheduler";
    for (quorum, status) in [(true, "True"), (false, "False")] {
        server.quorum.send_replace(quorum);
        let found = server.get(scheduler).await;
        assert_eq!((found.code, &found.json()["conditions"][0]["status"]), (200, &json!(status)));
        assert!(found.warnings[0].contains("v1 ComponentStatus is deprecated in v1.19+"));
    }
    assert_eq!(server.get("/api/v1/componentstatuses").await.json()["items"].as_array().unwrap().len(), 2);
    assert_eq!(server.get("/api/v1/componentstatuses/none").await.code, 404);
    assert_eq!(server.post("/api/v1/componentstatuses", &json!({})).await.code, 405);
}

#[tokio::test]
async fn kubectl_shows_them_by_their_short_name() {
    let k = Kubectl::start().await;
    let shown = k.run_with(&["get", "cs"], "").await;
    assert_eq!(shown.err, "Warning: v1 ComponentStatus is deprecated in v1.19+\n");
    let rows: Vec<Vec<&str>> = shown.out.lines().map(|line| line.split_whitespace().collect()).collect();
    assert_eq!(rows[0], ["NAME", "STATUS", "MESSAGE", "ERROR"]);
    assert_eq!(rows[2], ["scheduler", "Healthy", "ok"]);
}
