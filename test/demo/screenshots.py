"""Takes the screenshots of the console in docs/pictures, with generated data; `make pictures` runs it."""

import math

import npm
from browser import Browser, Console
from generated_api import Model, Row, generated_api, hosts_of
from mesh import ROOT, Mesh


class SmallShop(Model):
    """A healthy shop, except that version 2 of the ledger has failed since the last revision."""

    CALLS = {  # for each instance: calls a second, and their milliseconds
        ("shop/web", "shop/catalog"): (31, 4),
        ("shop/web", "shop/search"): (12, 25),
        ("shop/web", "shop/cart"): (9, 2),
        ("shop/web", "shop/orders"): (3, 25),
        ("shop/catalog", "shop/images"): (18, 2),
        ("shop/cart", "shop/stock"): (6, 4),
        ("shop/orders", "shop/stock"): (2, 4),
        ("shop/orders", "payments/ledger"): (2, 10),
    }

    def __init__(self):
        super().__init__()
        self.services = sorted({key for pair in self.CALLS for key in pair})
        self.failing, self.ended, self.rows = [("shop/orders", "payments/ledger")], ("shop/web", "shop/search"), []
        for pair, (rate, ms) in self.CALLS.items():
            for i, (host, instance) in enumerate(zip(*map(hosts_of, pair))):
                place = (*pair, "v2" if i == 2 else "v1", host, instance, "")
                since = self.began if pair in self.failing and i == 2 else math.inf
                self.rows += [
                    Row(*place, "200", "", rate, ms, 0, since),
                    Row(*place, "503", "the application refused the connection", rate, ms, since, math.inf),
                ]

    def findings(self, query):
        answer = super().findings(query)
        return answer | {"items": [item for item in answer["items"] if item["active"]]}


VIEWS = [
    (SmallShop(), {"console": "#/map"}),
    (Model(), {"console-service": "#/services/payments/ledger", "console-services": "#/services"}),
]

with Mesh() as m:
    laptop = m.host("laptop")
    browser = Browser(laptop, npm.install(npm.BROWSER_MODULES, npm.BROWSER_WHERE))
    for number, (model, views) in enumerate(VIEWS):
        socket = laptop.dir / f"api{number}.sock"
        with generated_api(socket, model):
            console = Console(laptop, "--socket", socket)
            tab = browser.tab(timezoneId="UTC").sign_in(console.link)
            for name, address in views.items():
                tab.show(address)
                tab.screenshot(str(ROOT / f"docs/pictures/{name}.png"), False)
            console.stop()
    browser.close()
