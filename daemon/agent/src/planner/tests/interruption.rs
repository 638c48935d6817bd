//! Work that was cut off from outside.

use super::*;

fn work(policy: &str) -> World {
    let mut world = World::new(containers(&["a"], policy));
    world.make_it_a_jobs();
    world.rest();
    world.wait(60);
    world
}

fn end_sandbox(world: &mut World) {
    world.end(|observed| observed.role == Role::Sandbox, 137);
}

fn is_disrupted(status: &PodStatus) -> bool {
    let mut conditions = status.conditions.iter().flatten();
    conditions.any(|one| one.type_ == "DisruptionTarget" && one.status == "True")
}

#[test]
fn what_ended_with_its_engine_was_disrupted_however_its_program_ended() {
    for (policy, code) in [("Never", 137), ("Never", 0), ("OnFailure", 143), ("OnFailure", 0)] {
        let mut world = work(policy);
        // Docker gives the program time to end; a sandbox takes none.
        end_sandbox(&mut world);
        world.wait(10);
        world.exit("a", code);
        // The first time the group does not know of it yet.
        for _ in 0..2 {
            let status = world.rest();
            assert_eq!(
                (status.phase.as_deref(), is_disrupted(&status)),
                (Some("Failed"), true),
                "{policy} {code}"
            );
        }
        assert_eq!((world.starts.len(), world.sandboxes()), (1, 0));
        assert_eq!(world.observed.len(), 1, "its log stays");
    }
}

/// After a power cut Docker notes all ends when it is back, in any order.
#[test]
fn a_daemon_that_was_off_as_well_sees_what_was_disrupted() {
    let mut world = work("Never");
    world.exit("a", 255);
    world.wait(3);
    end_sandbox(&mut world);
    world.memory = Memory::new(world.now);
    world.may = May::Keep;
    assert!(is_disrupted(&world.rest()));
}

#[test]
fn what_ended_by_itself_is_over_whatever_becomes_of_its_sandbox() {
    // The daemon was not there to see it.
    let mut unseen = work("Never");
    unseen.exit("a", 0);
    unseen.wait(3600);
    end_sandbox(&mut unseen);
    unseen.memory = Memory::new(unseen.now);
    // It was, and the sandbox is being removed.
    let mut seen = work("Never");
    seen.exit("a", 0);
    seen.memory.status = Some(seen.plan().status);
    end_sandbox(&mut seen);
    for mut world in [unseen, seen] {
        let status = world.rest();
        assert_eq!((status.phase.as_deref(), is_disrupted(&status)), (Some("Succeeded"), false));
    }
}

#[test]
fn a_pod_that_was_killed_because_no_leader_was_heard_is_left_to_its_job() {
    let mut world = work("OnFailure");
    world.may = May::Stop;
    world.rest();
    world.may = May::Run;
    let status = world.rest();
    assert_eq!((status.phase.as_deref(), is_disrupted(&status)), (Some("Failed"), true));
    assert_eq!(world.starts.len(), 1);
}

#[test]
fn a_pod_that_was_to_be_killed_and_was_not_ends_as_its_program_does() {
    let mut world = work("Never");
    world.may = May::Stop;
    let told = world.plan().status;
    assert!(is_disrupted(&told));
    // The group has it, the kill failed, and a leader is heard again.
    (world.memory.status, world.pod.status) = (Some(told.clone()), Some(told));
    world.may = May::Run;
    assert!(!is_disrupted(&world.rest()));
    world.exit("a", 0);
    assert_eq!(world.rest().phase.as_deref(), Some("Succeeded"));
}

#[test]
fn a_pod_whose_engine_went_before_it_had_begun_begins_anew_in_place() {
    let mut world = World::new(containers(&["a"], "Never"));
    world.make_it_a_jobs();
    world.images = ImageIndex::pulled(&[]);
    world.pulls_fail = true;
    world.rest();
    end_sandbox(&mut world);
    let status = world.rest();
    assert_eq!((status.phase.as_deref(), is_disrupted(&status)), (Some("Pending"), false));
}

#[test]
fn a_bare_pod_that_was_cut_off_never_succeeds() {
    for (policy, code, phase) in [
        ("Never", 0, "Failed"),
        ("Never", 137, "Failed"),
        ("OnFailure", 0, "Failed"),
        ("OnFailure", 137, "Running"),
        ("Always", 0, "Running"),
    ] {
        let mut world = World::at_rest(containers(&["a"], policy));
        world.wait(60);
        end_sandbox(&mut world);
        world.exit("a", code);
        world.rest();
        world.wait(60);
        let status = world.rest();
        let has_failed = phase == "Failed";
        assert_eq!(
            (status.phase.as_deref(), status.reason.is_some(), is_disrupted(&status)),
            (Some(phase), has_failed, has_failed),
            "{policy} {code}"
        );
    }
}

#[test]
fn work_that_is_deleted_with_its_node_fails_although_it_exits_with_0() {
    for (cause, phase) in [("DeletionByTaintManager", "Failed"), ("EvictionByEvictionAPI", "Succeeded")] {
        let mut world = work("Never");
        let condition = json!({"type": "DisruptionTarget", "status": "True", "reason": cause, "message": "it is leaving"});
        let conditions = world.pod.status.get_or_insert_default().conditions.get_or_insert_default();
        conditions.push(serde_json::from_value(condition).unwrap());
        world.delete();
        world.exit("a", 0);
        let status = world.plan().status;
        assert_eq!(status.phase.as_deref(), Some(phase));
        assert_eq!(status.message.is_some_and(|text| text.ends_with("it is leaving")), phase == "Failed");
    }
}
