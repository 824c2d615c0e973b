"""Debian's Chromium in a host of the mesh, and `weft console` for it. The commands of a tab are those of browser.js."""

import json
import subprocess

from mesh import HARNESS, PATIENCE, Failed, binary, wait_until

SETTLED = ("show", "scope", "link", "-tentative")


class Browser:
    def __init__(self, host, modules):
        # Chromium aborts its requests when an address appears, as the link-local one of a new host does.
        wait_until("addresses are settled", lambda: "inet6" in host.run("ip", "address", *SETTLED).stdout)
        env = {"NODE_PATH": str(modules / "node_modules"), "HOME": str(host.dir)}
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        self.process = host.start("browser", "node", HARNESS / "browser.js", env=env, **pipes)

    def send(self, *command):
        p = self.process.popen
        p.stdin.write(json.dumps(command).encode() + b"\n")
        p.stdin.flush()
        answer = json.loads(p.stdout.readline() or json.dumps({"failed": f"it has ended: {self.process.text()}"}))
        if "failed" in answer:
            raise Failed(f"{str(command[1:])[:300]}: {answer['failed']}")
        return answer["result"]

    def tab(self, **options):
        options = {"patience": PATIENCE, "viewport": {"width": 1440, "height": 900}, **options}
        return Tab(self, self.send(None, "open", options))

    def close(self):
        self.process.popen.stdin.close()
        self.process.popen.wait(2 * PATIENCE)


class Tab:
    def __init__(self, browser, number):
        self.browser, self.number = browser, number

    def __getattr__(self, name):
        return lambda *args: self.browser.send(self.number, name, *args)

    def sign_in(self, link):
        self.goto(link)
        self.wait(".view[data-state=ready]")
        return self

    def show(self, address, state="ready"):
        """Open the view at this address anew, and wait until it is loaded."""
        self.evaluate(
            f"""new Promise((done) => {{
                addEventListener("hashchange", () => done(), {{once: true}});
                history.replaceState(null, "", "#/");
                location.hash = {json.dumps(address)};
            }})"""
        )
        self.wait(f".view[data-state={state}]")

    def press_button(self, name, within="main"):
        self.click(f"{within} >> role=button[name={json.dumps(name, ensure_ascii=False)}]")

    def follow(self, name, within="main"):
        self.click(f"{within} >> role=link[name={json.dumps(name, ensure_ascii=False)}]")

    def sees(self, text, within="body"):
        self.wait(f"{within}:has-text({json.dumps(text, ensure_ascii=False)})")


class Console:
    """`weft console` on a host, with the link that it has printed."""

    started = 0

    def __init__(self, host, *flags, **process):
        Console.started += 1
        self.process = host.start(f"console-{Console.started}", binary(), "console", *flags, **process)
        self.link = wait_until(
            "weft console prints a link",
            lambda: next((x for x in self.process.text().splitlines() if x.startswith("http://")), None),
        )
        self.origin = self.link.split("/console/")[0]

    def stop(self):
        self.process.stop()
