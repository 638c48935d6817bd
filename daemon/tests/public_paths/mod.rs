//! The released public modules, and the items in those of `gaggle`. Removing one fails to compile.

#![allow(unused_imports, reason = "resolving the imports is the check")]

use gaggle::agent::engine::{
    Attachment as _, ContainerSpec as _, Counters as _, Credentials as _, Docker as _, EndOfInput as _,
    Engine as _, EngineError as _, EngineEvent as _, ExecResult as _, Exit as _, Facts as _, Found as _,
    Image as _, LogQuery as _, Mount as _, Network as _, PAUSE_IMAGE as _, PublishedPort as _,
    PullProgress as _, RunState as _, Running as _, pause_image as _,
};
use gaggle::agent::hold::{
    Heard as _, Hold as _, May as _, START_PATIENCE as _, note_forever as _, noted as _, slept as _,
};
use gaggle::agent::identity::{
    ATTEMPT as _, Attempt as _, CLUSTER as _, CONTAINER as _, MESSAGE_POLICY as _, NODE as _, Observed as _,
    Owner as _, POD_NAME as _, POD_NAMESPACE as _, POD_UID as _, PodId as _, RESTART_COUNT as _, Role as _,
    SINGLE as _, SPEC_HASH as _, VOLUMES as _, attempt_of as _, container_name as _, pod_and_role as _,
    spec_hash as _,
};
use gaggle::agent::offer::{OWNER_APPEARS_WITHIN as _, Offer as _, offer as _};
use gaggle::agent::planner::{
    Action as _, Health as _, Hook as _, ImageIndex as _, Input as _, Memory as _, Plan as _, PodNote as _,
    PostStart as _, clear_away as _, note_for as _, notes_between as _, plan as _, status_of as _,
    with_others as _,
};
use gaggle::agent::spec::{
    ApiPlace as _, Content as _, Context as _, Desktop as _, File as _, Filling as _, ImageWish as _,
    MessageFile as _, Needs as _, Source as _, SpecError as _, SubPath as _, TokenWish as _, VOLUMES as _,
    Volume as _, all_containers as _, as_container as _, container as _, find_container as _,
    is_ephemeral as _, is_sidecar as _, is_volume_of as _, place_of as _, present_volumes as _,
    process_target as _, qos_class as _, sandbox as _, volumes as _,
};
use gaggle::agent::{
    Agent as _, AgentConfig as _, ApiPlace as _, EngineError as _, EngineState as _, Identities as _,
    ImagePeers as _, PodTokens as _, TokenWish as _, heard_file as _, noted as _,
};
use gaggle::api::access::{
    ANONYMOUS as _, AUTHENTICATED as _, Asked as _, Attributes as _, GROUP as _, MASTERS as _, Policy as _,
    UNAUTHENTICATED as _, Verdict as _, authorize as _, check_grants as _, guard as _, is_judged as _,
    is_program as _, verb_of as _,
};
use gaggle::api::apply::{
    ApplyError as _, Author as _, Conflict as _, Conflicts as _, Force as _, Malformed as _, Manager as _,
    Operation as _, Writing as _, note_adoption as _, read as _, unmoved as _, wished as _, write as _,
};
use gaggle::api::auth::{Authenticate as _, Tokens as _, User as _, require_token as _};
use gaggle::api::definition::check::check as _;
use gaggle::api::definition::fill::fill as _;
use gaggle::api::definition::structure::{
    Bound as _, ListType as _, Preset as _, Range as _, Schema as _, Type as _, read as _,
};
use gaggle::api::definition::{
    DEFINITIONS as _, Version as _, fits as _, kinds_of as _, warnings as _, with_identity as _,
};
use gaggle::api::kinds::version::by_priority as _;
use gaggle::api::kinds::{
    Catalogue as _, Entry as _, Field as _, Keeping as _, Kind as _, Kinds as _, Names as _,
    Propagation as _, Scope as _, Selectable as _, Strategy as _, Subresource as _, Twin as _, all as _,
    find as _, group_version as _, group_versions as _,
};
use gaggle::api::patch::strategic::apply as _;
use gaggle::api::patch::{ACCEPTED_OF_DEFINED as _, JsonPatch as _, Patch as _};
use gaggle::api::schema::messages::{
    Field as _, Form as _, Message as _, field as _, message as _, of_body as _,
};
use gaggle::api::schema::rules::{FieldRules as _, TypeRules as _, of as _, short as _};
use gaggle::api::schema::{
    Definitions as _, Describe as _, Elements as _, List as _, Model as _, Node as _, REFERENCE as _,
    Scalar as _, Shape as _, definitions as _, describe as _, of as _, referred as _, warm as _,
};
use gaggle::api::serve::{Visitor as _, alpn as _, serve as _};
use gaggle::api::status::{ApiError as _, Cause as _, json_response as _, warn as _};
use gaggle::api::version::{GIT_VERSION as _, kubernetes_arch as _, of_gaggle as _, version as _};
use gaggle::api::{
    ApiState as _, Authenticate as _, Tokens as _, User as _, require_token as _, router as _,
    router_with as _, serve as _,
};
use gaggle::app::{Milestone as _, now as _, run as _};
use gaggle::boottime::boottime_ms as _;
use gaggle::cli::{LOG_VARIABLE as _, main as _, say as _};
use gaggle::control::{
    ControlState as _, LEAVE_FAILED as _, LeaveRequest as _, NodeStatus as _, StatusReport as _,
    measure as _, routes as _,
};
use gaggle::datadir::{DataDir as _, Remembered as _, write_atomically as _};
use gaggle::documents::{DocumentError as _, Documents as _, Trouble as _, wish_of as _};
use gaggle::exposition::{Kind as _, MEDIA as _, Page as _};
use gaggle::flock::adoption::{
    Ahead as _, Burial as _, CARRIED_BYTES as _, RUNNER_SPEAKS_WITHIN as _, Said as _, adoption as _,
    adopts as _, agree as _, beginning as _, burial as _, conflict_notes as _, differing as _, doc_key as _,
    may_run_already as _, noted as _, object_key as _, outlives as _,
};
use gaggle::flock::eviction::{Eviction as _, NotNow as _, acts as _, tell as _};
use gaggle::flock::{
    Flock as _, FlockConfig as _, FlockDocuments as _, FlockStatus as _, LeaveProgress as _, Part as _,
    ToLeader as _, adopt_forever as _, apply_forever as _, bring_forever as _, compact_forever as _,
    exchange as _, images_by_node as _, node_reports as _, refuse_forever as _, until_evicted as _,
};
use gaggle::guard::{Guard as _, GuardConfig as _, agent_dir as _, run as _};
use gaggle::jsonpath::{JsonPath as _, Template as _, text as _};
use gaggle::kubeconfig::render as _;
use gaggle::moves::{IDLE as _, IDLE_AFTER_END as _, Moves as _, Noted as _};
use gaggle::options::{
    Autonomy as _, CpuMillis as _, DEFAULT_API_PORT as _, DEFAULT_DOCKER_HOST as _, DEFAULT_MAX_PODS as _,
    DEFAULT_PEER_PORT as _, DockerHost as _, Label as _, MAX_PHRASE_BYTES as _, MOST_VOTERS as _,
    MemoryBytes as _, NodeName as _, OptionError as _, PeerAddress as _, Phrase as _, ROOT_DATA_DIR as _,
    Surroundings as _, UpOptions as _, Voters as _, WeakPhrase as _, admin_kubeconfig as _,
    collect_labels as _, parse_api_listen as _, parse_listen as _,
};
use gaggle::owner::{OwnerState as _, Sources as _, watch as _};
use gaggle::pki::{Authority as _, SERVER_NAME as _, ServerCertificate as _};
use gaggle::pods::{
    ByteStream as _, Connection as _, Ended as _, Input as _, LogOptions as _, Output as _, PIECE_BYTES as _,
    PIECES_WAITING as _, PodRef as _, PodStreams as _, Process as _, ProcessOptions as _, Reach as _,
    Stdio as _, StreamError as _, TerminalSize as _,
};
use gaggle::remote::{
    FlockImages as _, FlockPods as _, serve_images as _, serve_logs as _, serve_streams as _,
    serve_usage as _,
};
use gaggle::tokens::{
    AUDIENCE as _, Account as _, AdminToken as _, BoundTo as _, Holder as _, Issued as _, REVOKED as _,
    Revocations as _, SigningKey as _, TokenKeeper as _, last_issue as _, revocation_key as _,
    service_account_groups as _, superseded as _,
};
use gaggle::usage::{CONTAINERS as _, ContainerUsage as _, Measured as _, Usage as _, Usages as _};
use gaggle::wire::{
    OtherVersion as _, other_version as _, read_bytes as _, read_frame as _, write_bytes as _,
    write_frame as _,
};
use gaggle::yaml::to_string as _;
use gaggle_gossip::identity as _;
use gaggle_gossip::intent as _;
use gaggle_gossip::intent::replica as _;
use gaggle_gossip::membership as _;
use gaggle_gossip::transport as _;
use gaggle_sched::admission as _;
use gaggle_sched::admission::amount as _;
use gaggle_sched::admission::quota as _;
use gaggle_sched::allocator as _;
use gaggle_sched::controller as _;
use gaggle_sched::controller::definition as _;
use gaggle_sched::controller::deletion as _;
use gaggle_sched::controller::disruption as _;
use gaggle_sched::controller::identity as _;
use gaggle_sched::controller::names as _;
use gaggle_sched::controller::namespace as _;
use gaggle_sched::controller::node as _;
use gaggle_sched::controller::notes as _;
use gaggle_sched::controller::schedule as _;
use gaggle_sched::controller::selector as _;
use gaggle_sched::controller::serviceaccount as _;
use gaggle_sched::controller::token as _;
use gaggle_sched::electorate as _;
use gaggle_sched::electorate::assembly as _;
use gaggle_sched::electorate::attempts as _;
use gaggle_sched::electorate::founding as _;
use gaggle_sched::electorate::presence as _;
use gaggle_sched::electorate::roster as _;
use gaggle_sched::raft as _;
use gaggle_sched::raft::follow as _;
use gaggle_sched::runner as _;
use gaggle_sched::scheduler as _;
use gaggle_sched::scheduler::hosting as _;
use gaggle_sched::scheduler::quantity as _;
use gaggle_sched::state as _;
use std::any::TypeId;

#[test]
fn moved_types_are_the_same_under_both_paths() {
    assert_eq!(TypeId::of::<gaggle::api::auth::User>(), TypeId::of::<gaggle_api::tokens::User>());
    assert_eq!(TypeId::of::<gaggle::tokens::Account>(), TypeId::of::<gaggle_base::accounts::Account>());
    assert_eq!(TypeId::of::<gaggle::agent::TokenWish>(), TypeId::of::<gaggle_base::accounts::TokenWish>());
}
