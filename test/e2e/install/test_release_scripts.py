"""Scripts of earlier releases keep working: the commands of their guides end with the same exit codes, print the same
members of JSON, and ask no new question. harness/release_scripts.py has recorded them with each release's own program.
"""

import pytest
from mesh import Mesh, binary
from release_scripts import RECORDINGS, Script, differences, load, recording
from releases import LAST, LAST_VERSION, RELEASES, program_of

LONG = pytest.mark.takes_long
RECORDED = [tuple(path.stem.split("-", 1)) for path in sorted(RECORDINGS.glob("*.jsonl"))]
CASES = [
    pytest.param(release, story, mesh, marks=() if (story, mesh) == ("last-instance", "new") else LONG)
    for release, story in RECORDED
    for mesh in ("new", "upgraded")
    if mesh == "new" or release == LAST_VERSION
]


@pytest.mark.parametrize("how", ["pipes", "terminal"])
@pytest.mark.parametrize("release, story, mesh", CASES)
def test_a_script_of_a_release_works(release, story, mesh, how, monkeypatch):
    """An upgraded mesh is one that the release has made by its first guide."""
    new = binary()

    def upgrade(script):
        monkeypatch.setenv("WEFT_BIN", new)
        script.upgrade()

    if mesh == "upgraded":
        monkeypatch.setenv("WEFT_BIN", program_of(LAST))
    with Mesh() as m:
        broken = Script(m, how == "terminal").play(load(release, story), upgrade if mesh == "upgraded" else None)
        assert binary() == new
        assert not broken, "\n".join(broken)


def test_another_exit_code_and_a_new_question_are_found():
    story = [step for step in load(LAST_VERSION, "last-instance") if step["page"] == "first-mesh"]
    leave = {"page": "first-mesh", "host": "web", "command": "weft leave", "terminalCode": 99, "asks": False}
    with Mesh() as m:
        (broken,) = Script(m, at_terminal=True).play([*story, leave])
        assert "instead of 99; a new question" in broken


def test_a_member_may_be_added_but_not_removed_or_given_another_type():
    recorded = {"code": 0, "members": [".a:number"]}
    assert not differences(recorded, {"code": 0, "members": [".a:number", ".b:string"]})
    assert differences(recorded, {"code": 0, "members": [".a:string"]}) == ["no .a:number"]


def test_every_release_from_0_8_0_on_is_recorded():
    versions = list(RELEASES)
    assert all(recording(version, "guides").exists() for version in versions[: versions.index("0.8.0") + 1])
