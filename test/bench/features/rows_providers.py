"""Machines that join and people who log in with the token of an IdentityProvider."""

import json
import shutil
from collections.abc import Callable

from features.row import SMALL_CHANGE, Control, Job, Rows, Size
from features.rows_commands import join
from features.scene import Scene, expect
from growth_shapes import Spec, document
from jwt import Issuer

HOSTS: Size = (20, "hosts")
USERS: Size = (20, "users")
GROUPS = 5  # at the usual size; each has a rule for hosts and one for people


class Provider(Scene):
    def build(self) -> None:
        self.machine = self.mesh.host("machine")
        self.issuer, self.groups = Issuer(self.machine.dir, "corp"), self.words(GROUPS * self.scale)
        rules: list[Spec] = [{"when": [{"claim": ["groups"], "values": [group]}]} for group in self.groups]
        spec = {
            "issuer": "corp",
            "audience": "weft",
            "jwks": json.dumps(self.issuer.jwks),
            "hosts": [{**rule, "machineClaim": ["sub"], "services": [name]} for rule, name in zip(rules, self.groups)],
            "operators": [{**rule, "role": "view"} for rule in rules],
        }
        self.apply(document("IdentityProvider", "corp", spec, "weft/v1", namespace="istio-system"))
        self.address = self.weft("address").strip()

    def present(self, name: str, words: str) -> str:
        token = self.issuer.token(aud="weft", sub=name, groups=[self.random.choice(self.groups)])
        (self.machine.dir / "token").write_text(token)
        return self.weft(f"{words} {self.address} --provider corp --id-token-file token", on=self.machine)


def joins(p: Provider, name: str) -> None:
    expect(p.present(name, f"join --name {name}"), name)
    shutil.rmtree(p.machine.state)
    p.machine.state.mkdir()


def logs_in(p: Provider, name: str) -> None:
    expect(p.present(name, "login --token-only"), "weft")


def one_more(p: Provider, enters: Callable[[Provider, str], None], listing: str) -> Job:
    names = p.words(p.size + Job.rounds)
    for name in names[: p.size]:
        enters(p, name)
    p.weft(listing, *names[: p.size])
    return Job(lambda: enters(p, names.pop()), [p.server])


BY_TOKEN: Control[Provider] = Control("join token", join, is_peer=False)

rows = Rows(Provider)
add = rows.add
add("command/provider-login", SMALL_CHANGE, USERS, lambda p: one_more(p, logs_in, "operator list"))
add("command/provider-join", SMALL_CHANGE, HOSTS, lambda p: one_more(p, joins, "get hosts"), BY_TOKEN)
