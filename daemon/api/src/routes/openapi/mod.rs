//! OpenAPI: what can be asked, and what every kind looks like.
//!
//! kubectl reads here whether the server validates fields, how lists are merged when it applies an object again, and
//! what it explains.

mod components;
mod gnostic;
mod paths;
mod version_2;

use crate::http::negotiate::Form;
use crate::http::query::Query;
use crate::http::version::GIT_VERSION;
use crate::state::ApiState;
use axum::body::{Body, Bytes};
use axum::extract::{Path, State};
use axum::http::{HeaderMap, HeaderName, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use flate2::Compression;
use flate2::read::{GzDecoder, GzEncoder};
use futures::stream;
use gaggle_model::kinds::{self, Catalogue, Kind, group_version};
use gaggle_model::review_kinds;
use gaggle_model::schema::{self, Definitions};
use gaggle_model::status::{ApiError, json_response};
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{Cursor, Read};
use std::sync::{Arc, LazyLock, OnceLock};

/// How long a document that is asked for with its hash may be kept: another version has another hash.
const FOR_EVER: &str = "public, immutable, max-age=31536000";
const ASK_AGAIN: &str = "no-cache, private";
const PIECE_BYTES: usize = 64 << 10;

/// `GET /openapi/v3`
pub(crate) async fn index(State(state): State<ApiState>) -> Result<Response, ApiError> {
    let documents = All::of(&state).await?;
    let paths: Map<String, Value> = documents
        .iter()
        .map(|(name, document)| {
            let url = format!("/openapi/v3/{name}?hash={}", document.hash);
            (name.clone(), json!({"serverRelativeURL": url}))
        })
        .collect();
    Ok(json_response(200, &json!({"paths": paths})))
}

/// `GET /openapi/v3/api/v1` and `GET /openapi/v3/apis/GROUP/VERSION`
pub(crate) async fn group_document(
    State(state): State<ApiState>,
    Path(wanted): Path<String>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    // Who takes nothing but protobuf has to hear that there is none.
    Form::of_json(&headers, "")?;
    let documents = All::of(&state).await?;
    let document = documents.get(wanted.as_str()).ok_or_else(ApiError::no_such_path)?;
    let query = Query::of(&uri)?;
    let asked = query.text("hash");
    if !asked.is_empty() && asked != document.hash {
        // The index was another desktop's, of another version.
        let location = format!("/openapi/v3/{wanted}?hash={}", document.hash);
        return Ok((StatusCode::MOVED_PERMANENTLY, [(header::LOCATION, location)]).into_response());
    }
    sent(document, if asked.is_empty() { ASK_AGAIN } else { FOR_EVER }, &headers).await
}

/// A document as a client takes it; nothing of it where the client has it already. `lasting`: how long it may be kept.
async fn sent(document: &Document, lasting: &str, headers: &HeaderMap) -> Result<Response, ApiError> {
    let tag = format!("\"{}\"", document.hash);
    let is_known = listed(headers, header::IF_NONE_MATCH).any(|known| known == tag);
    let about = [
        (header::ETAG, tag.as_str()),
        (header::CACHE_CONTROL, lasting),
        (header::VARY, "Accept, Accept-Encoding"),
        (header::CONTENT_TYPE, document.media),
    ];
    if is_known {
        return Ok((StatusCode::NOT_MODIFIED, about).into_response());
    }
    if listed(headers, header::ACCEPT_ENCODING).any(|encoding| encoding == "gzip") {
        return Ok((about, [(header::CONTENT_ENCODING, "gzip")], document.packed.clone()).into_response());
    }
    Ok((about, Body::from_stream(stream::iter(pieces(document.packed.clone())))).into_response())
}

/// What was packed, a piece at a time: some megabytes would wait for each client that asks and does not read.
fn pieces(packed: Bytes) -> impl Iterator<Item = std::io::Result<Bytes>> {
    let mut text = GzDecoder::new(Cursor::new(packed));
    std::iter::from_fn(move || {
        let mut piece = Vec::with_capacity(PIECE_BYTES);
        let read = text.by_ref().take(PIECE_BYTES as u64).read_to_end(&mut piece);
        read.map(|length| (length > 0).then(|| piece.into())).transpose()
    })
}

/// What a header lists, without parameters.
fn listed(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    let values = headers.get_all(name).iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).map(|one| one.split(';').next().unwrap_or_default().trim())
}

/// `GET /openapi/v2`: everything in one document, as JSON; as protobuf, without the paths.
pub(crate) async fn in_version_2(
    State(state): State<ApiState>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let is_binary = listed(&headers, header::ACCEPT).any(|media| media == V2_ASKED);
    let documents = All::of(&state).await?;
    let wanted = if is_binary { All::gnostic } else { All::version_2 };
    let made = tokio::task::spawn_blocking(move || {
        wanted(&documents);
        documents
    });
    let documents = made.await.map_err(ApiError::internal)?;
    sent(wanted(&documents), ASK_AGAIN, &headers).await
}

/// How clients ask for version 2 as protobuf. A media type has no "@", and Go refuses one in an answer, so that it is answered
/// without.
const V2_ASKED: &str = "application/com.github.proto-openapi.spec.v2@v1.0+protobuf";
const V2_ANSWERED: &str = "application/com.github.proto-openapi.spec.v2.v1.0+protobuf";
const TITLE: &str = "Kubernetes";

fn path_of(group: &str, version: &str) -> String {
    let prefix = if group.is_empty() { "api" } else { "apis" };
    format!("{prefix}/{}", group_version(group, version))
}

/// One group-version's document, and what tells it from another one.
struct Document {
    media: &'static str,
    /// Compressed, as most clients take it: in the open all of them are some megabytes.
    packed: Bytes,
    hash: String,
}

impl Document {
    fn new(document: &Value) -> Self {
        Self::written("application/json", document.to_string().as_bytes())
    }

    fn written(media: &'static str, bytes: &[u8]) -> Self {
        let hash = Sha256::digest(bytes).iter().take(16).map(|byte| format!("{byte:02X}")).collect();
        Self { media, packed: packed(bytes), hash }
    }

    fn read(&self) -> Value {
        let text = unpacked(&self.packed).unwrap_or_default();
        serde_json::from_slice(&text).unwrap_or_default()
    }
}

/// Documents of version 3.
pub(crate) struct Documents {
    /// By their path below `/openapi/v3`.
    by_path: BTreeMap<String, Document>,
    /// These and those of Kubernetes' own kinds in one of version 2, made when somebody asks first.
    version_2: OnceLock<Document>,
    /// The same as protobuf, without the paths.
    gnostic: OnceLock<Document>,
}

/// Those of Kubernetes' own kinds, made when somebody asks first: it takes a moment, and nobody may ever ask this desktop.
static OF_TABLE: LazyLock<Documents> = LazyLock::new(|| {
    let definitions = schema::definitions();
    let mut all = kinds::group_versions(kinds::all());
    let of_reviews: BTreeSet<_> =
        review_kinds::ALL.iter().map(|review| (review.group, review_kinds::VERSION)).collect();
    all.extend(of_reviews);
    Documents::of(all.into_iter().map(|group_version| (group_version, document(&definitions, group_version))))
});

/// The schemas beside the kinds, for documents that have none of Kubernetes' kinds.
static AROUND: LazyLock<Map<String, Value>> = LazyLock::new(|| {
    let names = components::AROUND.iter().copied().chain([components::OBJECT_META, components::SCALE]);
    components::closure(&schema::definitions(), names)
});

/// The OpenAPI documents of the groups that people defined.
fn defined_documents(catalogue: &Catalogue) -> &Documents {
    let cached = catalogue.documents().get_or_init(|| Box::new(Documents::of_defined(catalogue)));
    cached.downcast_ref().expect("only this function fills the cache")
}

impl Documents {
    fn of<'a>(all: impl Iterator<Item = ((&'a str, &'a str), Value)>) -> Self {
        let documents =
            all.map(|((group, version), document)| (path_of(group, version), Document::new(&document)));
        Self { by_path: documents.collect(), version_2: OnceLock::new(), gnostic: OnceLock::new() }
    }

    /// Those of the groups that people defined.
    pub(crate) fn of_defined(catalogue: &Catalogue) -> Self {
        let all = kinds::group_versions(catalogue.defined()).into_iter();
        Self::of(all.map(|group_version| (group_version, defined_document(catalogue, group_version))))
    }
}

/// All documents, of one moment.
struct All(Arc<Catalogue>);

impl All {
    /// Made where it holds nobody up.
    async fn of(state: &ApiState) -> Result<Self, ApiError> {
        let kinds = state.kinds.clone();
        let all = tokio::task::spawn_blocking(move || {
            let catalogue = kinds.now();
            LazyLock::force(&OF_TABLE);
            defined_documents(&catalogue);
            Self(catalogue)
        });
        all.await.map_err(ApiError::internal)
    }

    fn iter(&self) -> impl Iterator<Item = (&String, &Document)> {
        OF_TABLE.by_path.iter().chain(&defined_documents(&self.0).by_path)
    }

    fn get(&self, name: &str) -> Option<&Document> {
        OF_TABLE.by_path.get(name).or_else(|| defined_documents(&self.0).by_path.get(name))
    }

    fn version_2(&self) -> &Document {
        let documents = self.iter().map(|(_, document)| document.read());
        defined_documents(&self.0).version_2.get_or_init(|| Document::new(&version_2::document(documents)))
    }

    fn gnostic(&self) -> &Document {
        let written = || Document::written(V2_ANSWERED, &gnostic::document(&self.version_2().read()));
        defined_documents(&self.0).gnostic.get_or_init(written)
    }
}

fn packed(text: &[u8]) -> Bytes {
    let mut packed = Vec::new();
    GzEncoder::new(text, Compression::default()).read_to_end(&mut packed).map_or_else(
        |error| {
            // Reading from memory does not fail.
            tracing::error!(%error, "an OpenAPI document could not be compressed");
            Bytes::new()
        },
        |_| packed.into(),
    )
}

fn unpacked(packed: &[u8]) -> std::io::Result<Vec<u8>> {
    let mut text = Vec::new();
    GzDecoder::new(packed).read_to_end(&mut text)?;
    Ok(text)
}

fn document(definitions: &Definitions, (group, version): (&str, &str)) -> Value {
    let served: Vec<_> =
        definitions.kinds.iter().filter(|(kind, _)| kind.group == group && kind.version == version).collect();
    let reviews: Vec<_> = definitions
        .reviews
        .iter()
        .filter(|(review, _)| review.group == group && version == review_kinds::VERSION)
        .collect();
    let parts = [components::SCALE, components::EVICTION, components::BINDING, components::TOKEN_REQUEST];
    let names = served.iter().map(|(_, name)| name).chain(reviews.iter().map(|(_, name)| name));
    let around = components::AROUND.iter().copied();
    let mut schemas = components::closure(definitions, names.map(String::as_str).chain(around).chain(parts));
    let kinds = definitions.kinds.iter().map(|(kind, name)| (name.as_str(), identity_of(kind)));
    let asked = definitions.reviews.iter().map(|(review, name)| {
        (name.as_str(), components::identity(review.group, review_kinds::VERSION, review.kind))
    });
    components::identify(&mut schemas, kinds.chain(asked), (group, version));
    let mut document = whole(schemas, served.into_iter().map(|(kind, name)| (*kind, name.as_str())));
    for (review, name) in reviews {
        document["paths"][review.route()] = paths::of_review(review, name);
    }
    document
}

fn identity_of(kind: &Kind) -> Value {
    components::identity(&kind.group, &kind.version, &kind.kind)
}

fn defined_document(catalogue: &Catalogue, (group, version): (&str, &str)) -> Value {
    let mut schemas = AROUND.clone();
    let served = catalogue.defined().filter(|kind| kind.group == group && kind.version == version);
    let served: Vec<(&Kind, String)> = served
        .filter_map(|kind| {
            let published = kind.definition()?.published();
            Some((&**kind, components::add_defined(&mut schemas, kind, published)))
        })
        .collect();
    let kinds = || served.iter().map(|(kind, name)| (*kind, name.as_str()));
    let identities = kinds().map(|(kind, name)| (name, identity_of(kind)));
    components::identify(&mut schemas, identities, (group, version));
    whole(schemas, kinds())
}

/// The document of these schemas, with the paths and lists of the kinds.
fn whole<'a>(mut schemas: Map<String, Value>, kinds: impl Iterator<Item = (&'a Kind, &'a str)>) -> Value {
    let mut paths = Map::new();
    for (kind, name) in kinds {
        components::add_list(&mut schemas, kind, name);
        paths::add(&mut paths, kind, name);
    }
    json!({"openapi": "3.0.0", "info": {"title": TITLE, "version": GIT_VERSION},
        "paths": paths, "components": {"schemas": schemas}})
}
