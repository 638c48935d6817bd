"""Every page on one node, as the administrator and with lesser roles."""

import json
import os
import pathlib
import tempfile

from browser import background, dashboard, gaggle, run, sh, until
from selenium.webdriver.common.keys import Keys

HERE = pathlib.Path(__file__).parent
MARKUP = "<img src=x onerror=window.ran=1><b>bold"
FILE_NAME = f"{MARKUP} é%41#?.html"
SCRIPT = "<script>window.ran = top.ran = 1</script>"


def stays_text(browser):
    assert not browser.js("return window.ran ?? document.querySelector('main :is(b, script, iframe, img[src=x])')")


def signs_in_by_link(browser):
    browser.see("1 of 1", "No more nodes may fail", "Leader")
    browser.see("Ready", "CPU cores", "Memory", within="[aria-label='Node d1']")
    assert "key" not in browser.driver.current_url
    browser.click("Workflows")
    browser.see("No workflows", "gaggle workflow submit")
    browser.look("empty")


def says_why_things_wait(browser):
    gaggle(f"apply -f '{HERE / 'tour.yaml'}'")
    browser.click("Workloads")
    browser.see("0 of 1 ready", "Insufficient cpu", within="[aria-label=Controllers]")
    browser.see("Deployment greedy", within="[aria-label=Autoscalers]")
    browser.look("workloads")
    browser.click("Services")
    browser.see("No ready pod has the labels app=greedy")
    browser.look("services")


def shows_the_owners_state(browser):
    sharing = {"type": "Sharing", "status": "False", "reason": "Paused", "message": "Paused until 18:00"}
    node = {"metadata": {"name": "pc9"}, "status": {"conditions": [sharing]}}
    script = """
        const [{ NodeCard }, { h, render }] = await Promise.all(["pages/cluster", "vendor/htm-preact"].map(f => import(`/dashboard/${f}.js`)));
        const card = document.createElement("div");
        render(h(NodeCard, { name: "pc9", node: arguments[0], pods: [] }), card);
        return card.textContent;
    """
    assert "Not shared: pausedPaused until 18:00" in browser.js(script, node)
    node["metadata"]["annotations"] = {"gaggle.dev/asleep": ""}
    assert "Asleep" in browser.js(script, node)


def submits_and_follows_a_workflow(browser):
    browser.click("Workflows")
    browser.click("Submit a workflow")
    example = browser.find("textarea").get_attribute("value")
    browser.find("textarea").send_keys(Keys.CONTROL, "a", Keys.NULL, Keys.DELETE)
    browser.click("Submit to default")
    browser.see("The manifest is empty", within="[role=alert]")
    browser.find("textarea").send_keys(example + "      imaje: x")
    browser.click("Submit to default")
    browser.see("imaje", within="[role=alert]")
    browser.look("submit")
    browser.find("select[name=source]").send_keys("Template tour")
    browser.find(".form input:not([type=file])").send_keys(Keys.CONTROL, "a", Keys.NULL, MARKUP)
    browser.click("Submit to default")
    browser.see("write", "20 of 20 done", "wait", within=".graph")
    assert browser.js("return ['.box', '.edge', '.lane rect'].map(s => document.querySelectorAll(s).length)") == [
        3,
        3,
        1,
    ]
    browser.find(".box", "write").send_keys(Keys.ENTER)
    browser.see(MARKUP, within=".log")
    browser.see(MARKUP, within=".values")
    stays_text(browser)
    browser.look("task")
    browser.driver.switch_to.active_element.send_keys(Keys.ESCAPE)
    until("the task to close", lambda: not browser.text(".selection"))
    browser.click("Tasks")
    browser.find("input[type=search]").send_keys("many(19")
    browser.see("1 succeeded", within=".subheading")
    browser.look("tasks")


def opens_an_artifact(browser):
    browser.click("Artifacts")
    browser.click("/out")
    assert browser.image_width() == 90
    browser.look("artifact")
    browser.click("out/1-2-3")
    browser.see("49-50.txt", "a long name")


def stops_and_retries(browser):
    browser.click("Graph")
    browser.click("Stop")
    browser.driver.switch_to.alert.accept()
    browser.see("Failed", within="h1")
    browser.look("failed")
    browser.click("Retry")
    browser.see("Suspended", within="h1")
    browser.click("write")
    browser.click("tour-", ".facts a")
    browser.see(MARKUP, "Recent events", "busybox")
    browser.look("pod")


def collapses_only_large_fan_outs(browser):
    gaggle(f"workflow submit '{HERE / 'shapes.yaml'}'")
    browser.go("/workflows/default/shapes")
    browser.see("Succeeded", within="h1")
    browser.see("14 of 14 done", "7 of 7 done", within=".graph")
    boxes = sorted(browser.text(".box strong").split())
    assert boxes == ["flaky", "nested", "never", "pair(0:a)", "pair(1:b)", "pause"], boxes
    assert "failed" not in browser.text(".facts"), "an attempt that was retried is no failure"
    browser.click("flaky")
    browser.see("flaky(0)", "Failed", "flaky(1)", within=".selection")
    browser.look("shapes")


def keeps_files_inert(browser):
    os.makedirs("upload/sub")
    pathlib.Path("upload", FILE_NAME).write_text(SCRIPT)
    svg = f'<svg xmlns="http://www.w3.org/2000/svg" width="70" height="70">{SCRIPT}<rect width="70" height="70"/></svg>'
    pathlib.Path("upload/plot.svg").write_text(svg)
    gaggle("volume create data")
    gaggle("volume put upload/ data:")
    browser.click("Volumes")
    browser.see("181 B")
    browser.look("volumes")
    browser.click("data")
    assert browser.image_width() == 70 and browser.find("img.plot").get_attribute("src").startswith("data:")
    stays_text(browser)
    browser.look("directory")
    browser.click(FILE_NAME)
    browser.see(SCRIPT, within="pre")
    stays_text(browser)
    browser.click("Download")
    saved = until("the download", lambda: list(pathlib.Path("downloads").glob("*é*.html")))
    assert saved[0].read_text() == SCRIPT
    refusal = browser.js("try { document.body.innerHTML = '' } catch (error) { return error.name }")
    assert refusal == "TypeError" and browser.driver.get_log("browser"), "the policy forbids innerHTML"


def shows_a_map_run(browser):
    files = [f"Run2012B_DoubleMuParked_0000000000{index}.root" for index in range(4)]
    for index, file in enumerate(files):
        pathlib.Path(file).write_text(str(index))
    line = 'printf "10%%\\r100%%\\n" >&2; grep -v 3 {input} && until [ -e /gaggle/stored/go ]; do sleep 1; done'
    command = f"map --image busybox --cpu 100m --name '{MARKUP}' -o out {' '.join(files)}"
    name = gaggle(f"{command} --detach -- sh -c '{line}'").split()[-1]
    browser.go(f"/workflows/default/{name}")
    browser.see("1 failed, 3 running", within=".facts")
    browser.click(files[1])
    until("the live log", lambda: browser.text(".log").strip() == "100%")
    gaggle(f"volume put {files[0]} gaggle-map:inputs/go")
    browser.see("Succeeded", "d1", within=".selection")
    browser.see(f"1 of 4 tasks failed: {files[3]}", "3 succeeded, 1 failed")
    gaggle(f"workflow delete {name}")

    gaggle(f"{command} -- sh -c '{line}'; [ $? = 1 ]")
    browser.click("Workflows")
    browser.find("input[type=search]").send_keys("grep ADMIN")
    browser.see("1 workflow", MARKUP, "grep -v 3 {input}", "3 of 4", "1 of 4 tasks failed")
    assert browser.js("return [...document.querySelectorAll('td .bar i')].map(i => i.className)") == ["good", "bad"]
    browser.look("map-list")
    browser.click(MARKUP)
    browser.see("3 up to date, 1 failed", "grep -v 3 {input}", *files)
    browser.click(files[3], ".notice a")
    browser.see("Error (exit code 1)", "100%", "Run time", within=".selection")
    browser.find("input[type=search]").send_keys("0002.root")
    browser.see("1 listed")
    browser.click("Open", "td a")
    browser.see(f"Result: {files[2]}", "Up to date", within=".selection")
    until("the result", lambda: browser.text(f"pre[aria-label='{files[2]}']").strip() == "2")
    until("the log's last state", lambda: browser.text(".log").strip() == "100%")
    assert browser.js("return [...document.querySelectorAll('.table')].every(t => t.scrollWidth <= t.clientWidth)")
    stays_text(browser)
    browser.look("map-task")
    browser.click("Pods")
    browser.click("worker(0)")
    browser.see("Run time", within=".selection")
    browser.driver.back()
    browser.driver.back()
    assert browser.find("input[type=search]").get_attribute("value") == "0002.root"
    browser.click("Workflows")
    browser.click(MARKUP)
    browser.click("Delete")
    browser.driver.switch_to.alert.accept()
    until("the run to leave the list", lambda: "shapes" in browser.text() and MARKUP not in browser.text())


def resumes_a_run_and_names_its_result(browser):
    pathlib.Path(".a b").write_text("x" * 5000)
    name = gaggle("map --image busybox --cpu 100m -o dots --detach '.a b' -- sh -c 'cat {input}'").split()[-1]
    browser.click("Cluster")
    browser.click(name, "[aria-label='Recent runs'] a")
    browser.click("Open", "td a")
    browser.see(".a b", within="td")
    name = gaggle("map --image busybox --cpu 100m -o dots -e V=1 --detach --param n=999 -- sleep {n}").split()[-1]
    gaggle(f"workflow suspend {name}")
    browser.go(f"/workflows/default/{name}")
    browser.see("Suspended", within="h1")
    browser.click("Resume")
    browser.see("Running", within="h1")
    gaggle(f"workflow terminate {name}")
    browser.see("To retry, repeat the command")
    gaggle("delete workflows -l gaggle.dev/map")


def a_viewer_changes_nothing(browser):
    gaggle("kubeconfig --user ann --role view > ann.kubeconfig")
    with dashboard("ann.kubeconfig") as (process, link):
        browser.open(link)
        browser.see("ann", "1 of 1", "Insufficient cpu")
        browser.look("viewer")
        browser.click("Workflows")
        browser.see("21 of 22")
        browser.look("workflows")
        assert "Submit" not in browser.text()
        browser.click("tour-")
        browser.click("write")
        browser.see("Read-only")
        browser.see(MARKUP, within=".log")
        assert "Stop" not in browser.text("button")
        assert browser.status_of("/api/v1/namespaces/default/pods") == 200
        assert browser.status_of("/api/v1/namespaces/default/secrets/password") == 403
        assert browser.status_of("/apis/argoproj.io/v1alpha1/namespaces/default/workflows", "DELETE") == 403
        browser.go("/volumes/default/data")
        browser.see("Your role does not allow this")
        browser.look("forbidden")
        browser.click("Cluster")
        browser.see("1 of 1")
        process.kill()
        browser.see("Disconnected", "run it again")
        browser.look("disconnected")


def the_link_is_needed(browser):
    address = browser.link.split("#")[0].replace("127.0.0.1", "localhost")
    browser.open(address + "#key=0123")
    browser.see("no longer valid", "gaggle dashboard")
    assert browser.status_of("/api/v1/pods") == 401
    browser.look("no-link")


def sudo_opens_the_users_own_browser(_):
    """The stand-in for a browser signs in twice with the link on its command line."""
    with tempfile.TemporaryDirectory(dir="/run") as directory:
        os.chmod(directory, 0o777)
        opener, result = pathlib.Path(directory, "browser"), pathlib.Path(directory, "result")
        sign_in = 'curl -s --noproxy "*" -X POST -H "Authorization: Bearer ${1#*=}" "${1%#*}dashboard/session"'
        opener.write_text(f'#!/bin/sh\necho "[$(id -u), \\"$1\\", $({sign_in}), $({sign_in})]" > {result}\n')
        opener.chmod(0o755)
        with background(f'env SUDO_UID=65534 BROWSER={opener} gaggle dashboard --kubeconfig "$KUBECONFIG"') as (
            _,
            link,
        ):
            uid, given, first, second = json.loads(until("the browser", lambda: result.exists() and result.read_text()))
    secret = link.split("=")[1]
    assert (uid, first["token"], second["code"]) == (65534, secret, 401) and secret not in given


def a_forwarded_port_asks_for_a_token(browser):
    gaggle("kubeconfig --user ben --role edit -n default > ben.kubeconfig")
    # What remains is a role as kubectl grants it.
    gaggle("delete clusterrolebinding gaggle-user:ben:gaggle:aggregate-to-view")
    token = sh("kubectl --kubeconfig ben.kubeconfig config view --raw --minify -o jsonpath='{..token}'")
    with background("kubectl -n argo port-forward svc/argo-server 12746:2746"):
        browser.open("https://localhost:12746")
        browser.find("input").send_keys("wrong", Keys.ENTER)
        browser.see("The token is wrong")
        browser.look("sign-in")
        browser.find("input").send_keys(Keys.CONTROL, "a", Keys.NULL, token, Keys.ENTER)
        browser.see("ben", "1 of 1", "Insufficient cpu")
        assert browser.status_of("/gaggle/v1/status") == 403
        browser.look("one-namespace")
        browser.click("Workflows")
        browser.see("tour-")
        gaggle("workflow delete --all")
        browser.see("No workflows")
        gaggle("kubeconfig --revoke ben")
        browser.see("Sign in to gaggle", "revoked")
        browser.driver.refresh()
        browser.see("Sign in to gaggle", "revoked")


run(
    signs_in_by_link,
    says_why_things_wait,
    shows_the_owners_state,
    submits_and_follows_a_workflow,
    opens_an_artifact,
    stops_and_retries,
    collapses_only_large_fan_outs,
    keeps_files_inert,
    shows_a_map_run,
    resumes_a_run_and_names_its_result,
    a_viewer_changes_nothing,
    the_link_is_needed,
    sudo_opens_the_users_own_browser,
    a_forwarded_port_asks_for_a_token,
)
