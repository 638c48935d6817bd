//! Whether a desktop is well, as probes and people ask.

use super::server::Server;

#[tokio::test]
async fn each_check_has_a_path_and_all_are_told_to_who_wants_to_know() {
    let server = Server::start().await;
    let server = &server;
    let ask = async |path: &str| {
        let answer = server.get(path).await;
        (answer.code, String::from_utf8(answer.body).unwrap())
    };
    let well = |text: &str| (200, text.to_owned());
    for path in ["/healthz", "/livez/ping", "/readyz/ping", "/readyz/quorum", "/readyz?exclude=quorum"] {
        assert_eq!(ask(path).await, well("ok"), "{path}");
    }
    assert_eq!(ask("/livez?verbose").await, well("[+]ping ok\nlivez check passed\n"));
    let excluded = "[+]ping ok\n[+]quorum excluded: ok\nwarn: some health checks cannot be excluded: no matches for \
                    \"etcd\"\nreadyz check passed\n";
    assert_eq!(ask("/readyz?verbose&exclude=quorum&exclude=etcd").await, well(excluded));
    assert_eq!(server.get("/livez/etcd").await.code, 404);

    server.quorum.send_replace(false);
    let (code, why) = ask("/readyz").await;
    assert!(
        why.starts_with("[+]ping ok\n[-]quorum failed: ") && why.ends_with("readyz check failed\n"),
        "{why}"
    );
    assert_eq!((code, ask("/readyz/quorum").await.0), (500, 500));
    for path in ["/livez", "/readyz/ping", "/readyz?exclude=quorum"] {
        assert_eq!(ask(path).await, well("ok"), "{path}");
    }
}
