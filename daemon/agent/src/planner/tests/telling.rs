//! Conditions and notes.

use super::*;

#[test]
fn conditions_of_others_stay_and_times_move_only_with_the_status() {
    let mut world = World::new(containers(&["a"], "Always"));
    let gate =
        json!([{"type": "PodScheduled", "status": "True"}, {"type": "example.com/gate", "status": "True"}]);
    world.pod.status.as_mut().unwrap().conditions = serde_json::from_value(gate).unwrap();
    world.rest();
    world.wait(50);
    let status = world.rest();
    assert_eq!(condition(&status, "example.com/gate"), "True");
    let ready = status.conditions.unwrap().into_iter().find(|condition| condition.type_ == "Ready").unwrap();
    assert_eq!(ready.last_transition_time.unwrap().0, at(0));
}

#[test]
fn what_others_note_while_a_status_is_on_its_way_stays() {
    let mut world = World::new(containers(&["a"], "Always"));
    let composed = world.rest();
    let evicted = json!({"conditions": [
        {"type": "Ready", "status": "False"}, {"type": "DisruptionTarget", "status": "True"}
    ]});
    let status = with_others(composed.clone(), serde_json::from_value(evicted).ok().as_ref());
    assert_eq!(condition(&status, "DisruptionTarget"), "True");
    assert_eq!(condition(&status, "Ready"), condition(&composed, "Ready"), "that is the agent's to say");
    assert_eq!(with_others(status.clone(), Some(&status)), status);
}

#[test]
fn a_pod_that_has_ended_is_no_longer_held() {
    let held = json!({"conditions": [{"type": "gaggle.dev/IdentityHeld", "status": "True"}]});
    let held = serde_json::from_value(held).ok();
    let mut world = World::new(containers(&["a"], "Never"));
    let running = with_others(world.rest(), held.as_ref());
    assert_eq!(condition(&running, "gaggle.dev/IdentityHeld"), "True");
    world.exit("a", 0);
    let ended = world.rest();
    assert_eq!(with_others(ended.clone(), held.as_ref()), ended);
}

#[test]
fn a_pod_is_not_ready_before_its_sidecars_are() {
    let mut spec = containers(&["main"], "Always");
    let probe = json!({"tcpSocket": {"port": 80}});
    spec["initContainers"] =
        json!([{"name": "proxy", "image": "app:1", "restartPolicy": "Always", "readinessProbe": probe}]);
    let mut world = World::new(spec);
    let status = world.rest();
    assert_eq!((status.phase.as_deref(), condition(&status, "Ready")), (Some("Running"), "False"));
    let id = world.id_of("proxy");
    world.memory.health.insert(id, Health { started: true, ready: true, failed: None });
    assert_eq!(condition(&world.rest(), "Ready"), "True");
}

#[test]
fn every_container_tells_of_its_last_state_also_where_there_was_none() {
    let mut spec = containers(&["main"], "Always");
    spec["initContainers"] = json!([{"name": "first", "image": "app:1"}]);
    spec["ephemeralContainers"] = json!([{"name": "probe", "image": "app:1"}]);
    let mut world = World::new(spec);
    for ended in ["", "first"] {
        world.exit(ended, 0);
        let status = serde_json::to_value(world.rest()).unwrap();
        for field in ["initContainerStatuses", "containerStatuses", "ephemeralContainerStatuses"] {
            let container = &status[field][0];
            assert_eq!(container["lastState"], json!({}), "{field}");
            for always in ["state", "image", "imageID", "ready", "restartCount"] {
                assert!(container.get(always).is_some(), "{field}: {always}");
            }
        }
    }
}

#[test]
fn an_image_is_told_as_what_it_can_be_pulled_as() {
    let mut world = World::new(containers(&["main"], "Always"));
    assert_eq!(container(&world.rest(), "main").image_id, "docker://sha256:app", "no registry has it");
    let digests = vec!["lab/app@sha256:01".into(), "app@sha256:00".into()];
    let image = Image { id: "sha256:app".into(), names: vec!["app:1".into()], digests, bytes: 1 };
    world.images = ImageIndex::pulled(&[image]);
    let told = "docker-pullable://app@sha256:00";
    assert_eq!(container(&world.rest(), "main").image_id, told);
    // What the engine has lost was told before.
    world.images = ImageIndex::default();
    world.observed.retain(|observed| observed.role == Role::Sandbox);
    assert_eq!(container(&world.plan().status, "main").image_id, told);
}

#[test]
fn notes_tell_of_back_offs_once() {
    let mut world = World::at_rest(containers(&["a"], "Always"));
    world.exit("a", 1);
    let before = world.rest();
    world.exit("a", 1);
    let after = world.rest();
    let notes = notes_between(Some(&before), &after);
    assert_eq!(
        notes,
        [PodNote::warning("BackOff", "Back-off restarting failed container a in pod web_default(u1)")]
    );
    assert_eq!(notes_between(Some(&after), &after), []);
}
