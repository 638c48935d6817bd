"""A member of the lab watches a run of `gaggle map`, while the test that runs this cuts the power of d3 and then of d2."""

from browser import dashboard, gaggle, run, until

MAP = "map --image busybox --detach -o out"
CARD = "[aria-label='Node d3']"


def a_member_sees_a_lost_node_and_lost_quorum(browser):
    gaggle("kubeconfig --user ann --role edit -n default > ann.kubeconfig")
    # What remains is the role of a login.
    gaggle("delete clusterrolebinding gaggle-user:ann:gaggle:aggregate-to-view")
    cpus = int(gaggle("get node d3 -o 'jsonpath={.status.allocatable.cpu}'"))
    line = "echo on $GAGGLE_NODE >&2; [ $GAGGLE_NODE != d3 ] && until [ -e /gaggle/stored/go ]; do sleep 1; done || sleep 999"
    name = gaggle(f"{MAP} --cpu {cpus * 600}m --param n=1..3 -- sh -c '{line}; echo {{n}}'").split()[-1]
    with dashboard("ann.kubeconfig") as (_, link):
        browser.open(link)
        browser.see("3 of 3")
        browser.click(name, "[aria-label='Recent runs'] a")
        browser.see("3 running", within=".facts")
        print("kill d3")

        def is_waiting():
            assert "failed" not in browser.text("main").lower()
            return "2 running, 1 pending" in browser.text(".facts")

        until("the task of d3 to wait for a place", is_waiting)
        browser.see("Work on d3 was lost", within=".notice")
        browser.look("run-after-loss")
        browser.click("Cluster")
        browser.see("Not ready", "Check its power", within=CARD)
        browser.see("2 of 3")
        browser.look("member-node-lost")
        gaggle("volume put ann.kubeconfig gaggle-map:inputs/go")
        browser.click(name, "[aria-label='Recent runs'] a")
        browser.see("3 succeeded", "Work on d3 was lost")

        name = gaggle(f"{MAP} --cpu 100m --param n=999 -- sleep {{n}}").split()[-1]
        browser.click("Cluster")
        browser.see("Running", within="[aria-label='Recent runs']")
        browser.click(name, "[aria-label='Recent runs'] a")
        browser.see("1 running", within=".facts")
        browser.click("Cluster")
        print("kill d2")
        browser.see("No quorum", within="[role=alert]")
        browser.look("member-no-quorum")
        browser.click(name, "[aria-label='Recent runs'] a")
        browser.click("Stop")
        browser.driver.switch_to.alert.accept()
        browser.see("Stopping once the cluster has quorum")
        print("boot d2")
        browser.see("Failed", within="h1", seconds=120)


run(a_member_sees_a_lost_node_and_lost_quorum)
