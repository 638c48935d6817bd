"""Fills most of a node's small disk, and frees it again."""

from browser import gaggle, run, sh, until

WARNING = "the disks for shared volumes are"


def warns_of_a_crowded_disk(browser):
    sh("head -c 68M /dev/urandom > large")
    gaggle("volume create data")
    gaggle("volume put large data:")
    browser.see(WARNING, "The largest users: default/data (68.00 MiB)", "gaggle volume results --prune")
    browser.look("crowded")
    browser.click("Volumes")
    browser.see(WARNING, "1 item")
    gaggle("volume rm data:large")
    until("the warning to go", lambda: WARNING not in browser.text())


run(warns_of_a_crowded_disk)
