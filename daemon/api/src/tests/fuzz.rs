//! Requests as nobody should send them, to everything that is served: objects made by the schemas of their kinds, wrong
//! here and there, and bytes of them changed; patches of each sort; selectors; protobuf. Whatever comes, the answer is one
//! that a client understands, nothing panics, and no small body becomes a large thing.
//!
//! A seed makes all choices. `GAGGLE_FUZZ_SEED` and `GAGGLE_FUZZ_CASES` go on where the tests end.

mod source;

use super::protobuf::{enveloped, sized};
use super::server::Server;
use crate::http::body::{self, Decoded};
use crate::http::query::FieldValidation;
use axum::body::Body;
use axum::http::Request;
use gaggle_model::kinds;
use gaggle_model::schema::{self, Definitions};
use rand::SeedableRng;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use source::{GOOD, Source};
use std::collections::BTreeMap;
use tower::ServiceExt;

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
const CASES: u64 = 1_500;
/// What answers, and all that is kept, may take beside what is there when the first object was read: a bound that doubling
/// anything again and again goes past at once.
const GROWTH_KIB: u64 = 512 << 10;

/// Says what was asked when a test ends with it.
struct Asked(u64, u64, String);

impl Drop for Asked {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("seed {}, case {}: {}", self.0, self.1, self.2);
        }
    }
}

/// The most memory that this process has had so far.
fn max_kib() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
    line.trim().trim_end_matches(" kB").parse().unwrap()
}

fn chosen(variable: &str, otherwise: u64) -> u64 {
    std::env::var(variable).ok().map_or(otherwise, |value| value.parse().expect("a number"))
}

/// Sends it, and tells the code that it was answered with.
async fn is_understood(server: &Server, request: Request<Body>) -> u16 {
    let answer = server.router.clone().oneshot(request).await.unwrap();
    let code = answer.status().as_u16();
    let bytes = axum::body::to_bytes(answer.into_body(), 64 << 20).await.unwrap();
    assert!(
        (200..500).contains(&code) || code == 503 || code == 504,
        "{code}: {}",
        String::from_utf8_lossy(&bytes)
    );
    if code >= 400 {
        let status: Value = serde_json::from_slice(&bytes).expect("an error is a Status");
        assert_eq!((&status["kind"], &status["code"]), (&json!("Status"), &json!(code)), "{status}");
        assert!(status["message"].as_str().is_some_and(|message| !message.is_empty()), "{status}");
    }
    code
}

/// In virtual time, since a request without quorum waits for it.
#[tokio::test(start_paused = true)]
async fn whatever_comes_is_answered_as_clients_understand_it() {
    let (first, cases) = (chosen("GAGGLE_FUZZ_SEED", 1), chosen("GAGGLE_FUZZ_CASES", CASES));
    let server = Server::start().await;
    let Definitions { schemas, kinds, .. } = schema::definitions();
    let mut source = Source { random: StdRng::seed_from_u64(first), schemas, kinds };
    assert_eq!(source.kinds.len(), kinds::all().count(), "every kind has a schema to make objects by");
    let before = max_kib();
    for (path, body) in GOOD {
        assert_eq!(server.call("POST", path, "application/json", body).await.code, 201, "{path}: {body}");
    }
    let mut answers: BTreeMap<(String, u16), u64> = BTreeMap::new();
    for case in 0..cases {
        // Without a quorum now and then: what is kept goes another way.
        server.quorum.send_replace(case % 10 != 9);
        let (told, request) = server.view.read(|store| source.request(store));
        let asked = Asked(first, case, told);
        let method = request.method().to_string();
        let code = is_understood(&server, request).await;
        *answers.entry((method, code)).or_default() += 1;
        drop(asked);
    }
    // Requests that are all refused at the door would show nothing.
    println!("{answers:#?}");
    for (method, code) in [("POST", 201), ("PUT", 200), ("PATCH", 200), ("GET", 200), ("DELETE", 200)] {
        assert!(answers.contains_key(&(method.to_owned(), code)), "no {method} was ever taken: {answers:?}");
    }
    let grown = max_kib() - before;
    assert!(grown < GROWTH_KIB, "{grown} KiB more");
}

#[test]
fn what_was_read_is_the_same_when_it_is_read_again() {
    let (first, cases) = (chosen("GAGGLE_FUZZ_SEED", 1), chosen("GAGGLE_FUZZ_CASES", CASES));
    let Definitions { schemas, kinds, .. } = schema::definitions();
    let mut source = Source { random: StdRng::seed_from_u64(first), schemas, kinds };
    let mut known = 0;
    for case in 0..cases {
        let (kind, schema) = source.kinds[case as usize % source.kinds.len()].clone();
        let object = source.of_kind(kind, &schema);
        let asked = Asked(first, case, object.to_string());
        let read = |value: Value| {
            body::check(kind, Decoded { value, twice: Vec::new() }, FieldValidation::Ignore).ok()
        };
        if let Some((object, _)) = read(object) {
            known += 1;
            assert_eq!(read(object.clone()).unwrap().0, object);
        }
        drop(asked);
    }
    assert!(known > cases / 10, "of {cases} objects {known} could be read");
}

#[tokio::test]
async fn small_bodies_that_become_large_ones_are_refused() {
    let server = Server::start().await;
    server.config_map("a", json!({"color": "red"})).await;
    let before = max_kib();
    let nested =
        |open: &str, close: &str| [open.repeat(400_000), close.repeat(400_000)].concat().into_bytes();
    let names = "bcdefghijk";
    let lists = names
        .chars()
        .zip("abcdefghij".chars())
        .map(|(this, last)| format!("{this}: &{this} [{}]\n", vec![format!("*{last}"); 9].join(", ")));
    let bomb = format!("a: &a [{}]\n{}", ["lol"; 9].join(", "), lists.collect::<String>());
    let doubled = json!(vec![json!({"op": "copy", "from": "", "path": "/data/x"}); 64]);
    // Each copy goes into the innermost object of what has been copied before it.
    let nest = (0..100).fold(json!({}), |inner, _| json!({"a": inner}));
    let into = |copies: usize| format!("/data{}", "/a".repeat(101 << copies));
    let copies = (0..11).map(|copies| json!({"op": "copy", "from": "/data", "path": into(copies)}));
    let deepened: Vec<_> =
        [json!({"op": "replace", "path": "/data", "value": nest})].into_iter().chain(copies).collect();
    let message = (0..2_000).fold(Vec::new(), |inner, _| sized(1, &inner));
    let one = format!("{CONFIG_MAPS}/a");
    for (method, path, media, body) in [
        ("POST", CONFIG_MAPS, "application/json", nested("[", "]")),
        ("POST", CONFIG_MAPS, "application/json", nested("{\"a\":", "}")),
        ("POST", CONFIG_MAPS, "application/yaml", nested("[", "]")),
        ("POST", CONFIG_MAPS, "application/yaml", bomb.clone().into_bytes()),
        ("POST", CONFIG_MAPS, "application/vnd.kubernetes.protobuf", enveloped("v1", "ConfigMap", &message)),
        ("PATCH", &one, "application/apply-patch+yaml", bomb.into_bytes()),
        ("PATCH", &one, "application/json-patch+json", doubled.to_string().into_bytes()),
        ("PATCH", &one, "application/json-patch+json", json!(deepened).to_string().into_bytes()),
        ("PATCH", &one, "application/merge-patch+json", nested("{\"a\":", "}")),
        ("PATCH", &one, "application/strategic-merge-patch+json", nested("{\"a\":", "}")),
    ] {
        let asked = Asked(0, 0, format!("{method} {path} {media}"));
        let answer = server.call(method, path, media, body).await;
        assert!((400..500).contains(&answer.code), "{method} {media}: {} {}", answer.code, answer.json());
        drop(asked);
    }
    let grown = max_kib() - before;
    assert!(grown < GROWTH_KIB, "{grown} KiB more");
}
